"""Clients that ask for too much, and one that does not. Each function is one visit to the node at a port."""

import contextlib
import random
import socket
import time
from collections.abc import Iterable
from typing import Any

MIB = 1 << 20
# The keys that fill the cache.
FILL = 300_000
Command = tuple[object, ...]


class Error(str):
    """An error reply."""


def packed(commands: Iterable[Command]) -> bytes:
    lists = ([word if isinstance(word, bytes) else str(word).encode() for word in it] for it in commands)
    return b"".join(b"*%d\r\n" % len(it) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in it) for it in lists)


class Client(contextlib.AbstractContextManager["Client"]):
    """A connection that can leave its replies unread, and never retries."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 60)
        self.replies = self.socket.makefile("rb")

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.socket.close()

    def send(self, commands: Iterable[Command]) -> int:
        listed = list(commands)
        self.socket.sendall(packed(listed))
        return len(listed)

    def read(self) -> object:
        line = self.replies.readline()
        kind, rest = line[:1], line[1:-2]
        if not line.endswith(b"\n"):
            raise ConnectionResetError
        if kind in b"+-":
            return (Error if kind == b"-" else str)(rest.decode())
        if kind == b":" or rest == b"-1":
            return int(rest) if kind == b":" else None
        return self.replies.read(int(rest) + 2)[:-2] if kind == b"$" else [self.read() for _ in range(int(rest))]

    def all(self, commands: Iterable[Command]) -> list[Any]:
        return [self.read() for _ in range(self.send(commands))]

    def __call__(self, *words: object) -> object:
        return self.all([words])[0]

    def subscribe(self, count: int) -> None:
        for first in range(0, count, 5000):
            self.send([("SUBSCRIBE", *(f"user:{n}" for n in range(first, first + 5000)))])
            for _ in range(5000):
                if isinstance(self.read(), Error):
                    return


def behave(port: int) -> list[str]:
    """Returns its errors."""
    errors: list[str] = []
    with Client(port) as client:
        for _ in range(100):
            key = f"own:{random.randrange(1000)}"
            errors += [it for it in (client("SET", key, "v" * 100), client("GET", key)) if isinstance(it, Error)]
            time.sleep(0.02)
    return errors


def stop_reading(port: int) -> None:
    with contextlib.ExitStack() as stack:
        stack.enter_context(Client(port))("SETRANGE", "page", 99_999, "x")
        for command in [("GET", "page")] * 50 + [("MGET", *["page"] * 10)] * 10:
            stack.enter_context(Client(port)).send([command] * 500)
        time.sleep(10)


def stop_sending(port: int) -> None:
    with contextlib.ExitStack() as stack:
        for _ in range(50):
            stack.enter_context(Client(port)).socket.sendall(b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" + bytes(6 * MIB))
        time.sleep(10)


def take_long_values(port: int) -> None:
    with Client(port) as client:
        for n in range(200):
            client("SETRANGE", f"job:{n}", MIB - 1, "x")
        for _ in range(client.send(("GETDEL", f"job:{n}") for n in range(200))):
            client.read()


def abandon_sessions(port: int) -> None:
    with Client(port) as client:
        for _ in range(400):
            client("SETRANGE", "document", MIB - 1, "x")
            client("ONCE", client("SESSION", "OPEN"), 1, 1, "GETEX", "document", "EX", 1000)


def match_patterns(port: int) -> None:
    with Client(port) as subscriber, Client(port) as writer:
        subscriber("PSUBSCRIBE", *(f"__keyspace@0__:user:{n}:*" for n in range(1000)))
        writer("MSET", *(word for n in range(10_000) for word in (f"item:{n}", "v")))


def leave_many_channels(port: int) -> None:
    with Client(port) as client:
        client.subscribe(300_000)


def guess_passwords(port: int) -> None:
    for _ in range(50):
        with contextlib.suppress(OSError), Client(port) as client:
            client.all([("AUTH", "app", "outdated")] * 1000)


def fill_and_delete(port: int) -> None:
    with Client(port) as client:
        for first in range(0, FILL, 1000):
            client.all(("SET", f"cache:{n}", bytes(1000), "EX", 3600) for n in range(first, first + 1000))
        client("FLUSHALL")


def overwrite(port: int) -> None:
    with Client(port) as client:
        for _ in range(6000):
            client("SET", "one", bytes(100_000))


def send_large_commands(port: int) -> None:
    with Client(port) as client:
        client.all([("MULTI",), *(("ZADD", f"day:{n % 4}", n, n) for n in range(200_000)), ("EXEC",)])
        client("ZUNIONSTORE", "week", 4, *(f"day:{n}" for n in range(4)))
        client("EVAL", "for n = 1, 200000 do redis.call('set', 'done:' .. n, n) end", 0)
        client("DEL", *(f"done:{n}" for n in range(200_000)))
        client.all([("SET", "report", bytes(40 * MIB)), ("MGET", "report", "report"), ("GETDEL", "report")])


def send_garbage(port: int) -> None:
    with Client(port) as client:
        client.socket.sendall(b"*x\r\n")
        for _ in range(1000):
            client.socket.sendall(bytes(MIB))


GREEDY = [
    stop_reading, stop_sending, take_long_values, abandon_sessions, match_patterns, leave_many_channels,
    guess_passwords, fill_and_delete, overwrite, send_large_commands, send_garbage,
]  # fmt: skip
