"""What the programs in Python share. harness.py says how they are run."""

import os
import sys
import time
from collections.abc import Callable, Iterator

from redis import Redis, Sentinel

URL = os.environ["REDIS_URL"] or None
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ["SENTINELS"].split()]
PRIMARY = "jobs"


def primary() -> Redis:
    return Sentinel(SENTINELS).master_for(PRIMARY)


def record(number: int) -> None:
    with open("jobs", "a") as file:
        file.write(f"{number}\n")


def numbers() -> Iterator[int]:
    for line in sys.stdin:
        yield from range(*map(int, line.split()))


def produce(enqueue: Callable[[int], object]) -> None:
    for number in numbers():
        try:
            enqueue(number)
            record(number)
        except Exception as error:
            print(f"error: job {number}: {error!r}")
            time.sleep(0.1)
