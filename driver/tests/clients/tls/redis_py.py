"""redis-py, as tls.py wants it."""

import sys

import redis

mode, url, *files = sys.argv[1:]
options = dict(zip(["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"], files, strict=False))
client = (redis.RedisCluster if mode == "cluster" else redis.Redis).from_url(url, **options)
client.set("key", sys.stdin.read())
print(client.get("key").decode())
