"""A queue of plain pipelines, which are too long for one packet. redis-py repeats all of one that loses its end."""

import sys
import time
from urllib.parse import urlparse

from common import URL, primary, record
from redis import Redis

url = urlparse(URL or "")
client = Redis(url.hostname, url.port, ssl=url.scheme == "rediss") if URL else primary()
pipeline = client.pipeline(transaction=False)

while sys.argv[1:] == ["work"]:
    for _ in range(100):
        pipeline.lpop("jobs")
    for job in filter(None, pipeline.execute()):
        record(int(job))
    time.sleep(0.01)

for line in sys.stdin:
    numbers = range(*map(int, line.split()))
    for number in numbers:
        pipeline.rpush("jobs", f"{number:1000}")
    pipeline.execute()
    for number in numbers:
        record(number)
