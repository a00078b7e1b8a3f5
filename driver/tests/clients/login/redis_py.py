"""redis-py, as operations/test_users.py wants it."""

import sys

import redis

way, url, user, password = sys.argv[1:]
login = {} if way == "url" else {"username": user, "password": password}
print(redis.from_url(url, protocol=3 if way == "hello" else 2, decode_responses=True, **login).acl_whoami())
