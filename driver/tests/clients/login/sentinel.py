"""redis-py in Sentinel mode: sentinel.py PASSWORD PORT... Increments a counter for each line of its input."""

import sys

from redis import Sentinel
from redis.backoff import ConstantBackoff
from redis.retry import Retry

password, *ports = sys.argv[1:]
sentinels = Sentinel([("127.0.0.1", int(port)) for port in ports], sentinel_kwargs={"password": password})
client = sentinels.master_for("shop", password=password, retry=Retry(ConstantBackoff(0.1), 100))
for _ in sys.stdin:
    print(client.incr("n"), flush=True)
