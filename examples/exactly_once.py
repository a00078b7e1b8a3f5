"""Counts to 1,000, and each step runs exactly once, whatever happens to connections and nodes.

usage: exactly_once.py PORT [PORT ...]      needs redis-py
"""

import sys
import time
import uuid

import redis
from redis.exceptions import ClusterDownError, ConnectionError, TimeoutError, TryAgainError


class Session:
    """Writes that run exactly once, sent one after the other."""

    def __init__(self, ports: list[int]) -> None:
        self.nodes = [redis.Redis(port=port, socket_timeout=5) for port in ports]
        self.number = 0
        # If the reply is lost, the same name returns the same session.
        self.id = self._send("SESSION", "OPEN", uuid.uuid4().hex)

    def write(self, *command: str | int) -> object:
        self.number += 1
        # The second number says that the replies to all earlier writes have arrived.
        return self._send("ONCE", self.id, self.number, self.number, *command)

    def close(self) -> None:
        self._send("SESSION", "CLOSE", self.id)

    def _send(self, *command: object) -> object:
        while True:
            try:
                return self.nodes[0].execute_command(*command)
            except (ConnectionError, TimeoutError, ClusterDownError, TryAgainError):
                pass
            except redis.ResponseError as error:
                if not str(error).startswith(("UNDETERMINED", "MISCONF")):
                    raise
            # The write is still open. To redis-py, LOADING is a ConnectionError too.
            self.nodes.append(self.nodes.pop(0))
            time.sleep(0.05)


session = Session([int(port) for port in sys.argv[1:]])
session.write("SET", "counter", 0)
for _ in range(1000):
    last = session.write("INCR", "counter")
session.close()
print(last)
