"""Nodes with an HTTP port, and what the tests of this directory do with them."""

import contextlib
import http.client
import itertools
import os
import re
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cluster import BINARY, Cluster, free_ports

RETRY = ("-TRYAGAIN", "-CLUSTERDOWN", "-UNDETERMINED", "-LOADING")


def amount(brief: int, full: int) -> int:
    """The size of a long test. `run.sh brief` chooses the smaller one."""
    return brief if os.environ.get("TEST_BRIEF") else full


def until(condition: Callable[[], Any], seconds: float = 30) -> Any:
    """Waits for a true value, and returns it."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            if found := condition():
                return found
        time.sleep(0.02)
    raise AssertionError("waited too long")


def quorate(*words: object, code: int = 0, stdin: bytes = b"", **variables: str) -> str:
    """Runs the command, checks its exit code, and returns all that it printed."""
    line, environment = [BINARY, *map(str, words)], os.environ | variables
    done = subprocess.run(line, input=stdin, capture_output=True, env=environment, timeout=120)
    said = (done.stdout + done.stderr).decode(errors="replace")
    assert done.returncode == code, said
    return said


class Client:
    """A connection that never retries. Status and error replies are text with their first byte."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self.file = self.socket.makefile("rb")

    def __call__(self, line: str, *more: object) -> Any:
        words = [word if isinstance(word, bytes) else str(word).encode() for word in (*line.split(), *more)]
        self.socket.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
        return self.reply()

    def reply(self) -> Any:
        line = self.file.readline().decode(errors="replace").rstrip()
        match line[:1]:
            case "":
                raise ConnectionResetError
            case ":":
                return int(line[1:])
            case "$":
                return None if line == "$-1" else self.file.read(int(line[1:]) + 2)[:-2]
            case "*":
                return [self.reply() for _ in range(int(line[1:]))]
        return line

    def is_closed(self) -> bool:
        """Waits for the next byte or the end."""
        return self.file.read(1) == b""


class Nodes(Cluster):
    """Waits by /readyz, so it needs no password."""

    def __init__(self, count: int = 3, *flags: str) -> None:
        super().__init__(count, "--segment-bytes=1MiB", f"--election-timeout-ms={500 if count > 1 else 100}", *flags)
        ports = iter(free_ports(4 * (count + 1)))
        kinds = ({i: next(ports) for i in range(1, count + 2)} for _ in range(4))
        self.client, self.peer, self.http, self.sentinel = kinds
        self.variables: list[str] = []

    def __exit__(self, *error: object) -> None:
        if any(error):
            print(*map(self.log, self.processes), sep="\n")
        super().__exit__()

    def host(self, i: int) -> tuple[str, list[str]]:
        own = [f"QUORATE_LISTEN_HTTP=127.0.0.1:{self.http[i]}", *(each.format(i=i) for each in self.variables)]
        return "127.0.0.1", ["env", *own]

    def await_ready(self, i: int) -> None:
        until(lambda: re.search("phase (forming|running)", self.get(i, "/readyz")[1]))

    def whole_log(self, i: int) -> str:
        return Path(self.dir, f"n{i}.log").read_text()

    def get(self, i: int, path: str) -> tuple[int, str]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.http[i], timeout=30)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def ready(self, *ids: int) -> None:
        until(lambda: all(self.get(i, "/readyz")[0] == 200 for i in ids))

    def metric(self, i: int, name: str) -> float:
        lines = until(lambda: [it for it in self.get(i, "/metrics")[1].splitlines() if it.startswith(name + " ")])
        return float(lines[0].split()[1])

    def leader(self) -> int:
        self.ready(*self.alive())
        return until(lambda: [i for i in self.alive() if self.metric(i, "quorate_raft_is_leader")])[0]

    def await_voters(self, count: int) -> None:
        self.leader()
        until(lambda: len(re.findall(r"\b(voter|leader)\b", self.run("member", "list"))) == count)

    def stop(self, i: int) -> None:
        self.processes[i].terminate()
        assert self.processes[i].wait(30) == 0

    def connect(self, i: int = 1, login: str = "") -> Client:
        client = Client(self.client[i])
        assert not login or client(f"AUTH {login}") == "+OK"
        return client

    def run(self, *words: object, **more: Any) -> str:
        return quorate(*words, "--connect", ",".join(f"127.0.0.1:{self.client[i]}" for i in self.ids), **more)

    def digest(self) -> str:
        """Waits until all nodes have the same."""
        return until(lambda: len(found := {self.info(i)["digest"] for i in self.ids}) == 1 and found.pop())


@contextlib.contextmanager
def restored(backup: Path, count: int = 3) -> Iterator[Nodes]:
    with contextlib.ExitStack() as stack:
        nodes = stack.push(Nodes(count))
        peer, client = nodes.address(1).split("/")
        quorate(
            "snapshot", "restore", backup, "--into", nodes.data_dir(1), "--id=1", "--peer", peer, "--client", client
        )
        for i in nodes.ids:
            nodes.start(i)
        nodes.await_voters(count)
        yield nodes


class Writers:
    """Clients that send `command` with a new name each time, and go to the next node after a failure."""

    def __init__(self, nodes: Nodes, count: int, command: str = "SET {0} {0}") -> None:
        self.nodes, self.command, self.stops = nodes, command, False
        self.done: list[str] = []
        self.retried: list[str] = []
        self.failed: list[str] = []
        self.threads = [threading.Thread(target=self.write, args=[n]) for n in range(count)]

    def __enter__(self) -> "Writers":
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stops = True
        for thread in self.threads:
            thread.join()
        assert not self.failed, self.failed[:5]

    def go_on(self, count: int) -> None:
        goal = len(self.done) + count
        until(lambda: len(self.done) >= goal)

    def write(self, number: int) -> None:
        client, ids = None, itertools.islice(itertools.cycle(self.nodes.ids), number, None)
        for name in itertools.takewhile(
            lambda _: not (self.stops or self.failed), map(f"{number}.{{}}".format, itertools.count())
        ):
            for _ in range(300):
                try:
                    client = client or self.nodes.connect(next(ids))
                    reply = client(self.command.format(name))
                except OSError:
                    reply = "-TRYAGAIN the connection is lost"
                if not reply.startswith(RETRY):
                    break
                self.retried.append(name)
                client = None
                time.sleep(0.05)
            if reply == "+OK":
                self.done.append(name)
            else:
                self.failed.append(reply)


def missing(client: Client, names: list[str]) -> list[str]:
    """Those of the writers' keys that are not there."""
    values = [value for at in range(0, len(names), 5000) for value in client("MGET", *names[at : at + 5000])]
    return [name for name, value in zip(names, values, strict=True) if value != name.encode()]
