#!/usr/bin/env python3
"""Measures three processes of the example `groups`. Usage: groups.py PATH_OF_THE_EXAMPLE [idle] [kill] [writes]

idle    10,000 groups that have each had a write: their messages, processor time and memory in ten seconds. Then half
        of the groups are removed. Fails if a group sends a message.
kill    Kills a host of 10,000 groups that have just had a write, and measures how long it takes until every group has
        answered the next write. Then restarts the host, and at last all three. Fails if a write is lost.
writes  256 or 4,096 writes are in flight, spread over 1, 100 or 10,000 groups. The cases take turns, three times.
"""

import contextlib
import os
import random
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import count, takewhile
from pathlib import Path

HOSTS = (1, 2, 3)
GROUPS = int(os.environ.get("GROUPS_COUNT", 10_000))


def wait(what: str, is_reached: Callable[[], bool]) -> float:
    began = time.monotonic()
    while not is_reached():
        assert time.monotonic() < began + 120, f"waited in vain for {what}"
        time.sleep(0.1)
    return time.monotonic() - began


def free_ports() -> Iterator[int]:
    """Ports below the range of outgoing connections, which could otherwise take the port of a killed host."""
    for port in random.sample(range(20_000, 30_000), 1_000):
        with contextlib.suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield port


class Hosts(contextlib.ExitStack):
    """Three hosts with the groups from 0 to `groups - 1`, and one client of each."""

    def __init__(self, groups: int) -> None:
        super().__init__()
        self.root, ports = Path(self.enter_context(tempfile.TemporaryDirectory())), free_ports()
        self.ports, self.peers = {i: next(ports) for i in HOSTS}, [f"127.0.0.1:{next(ports)}" for _ in HOSTS]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.sockets: dict[int, socket.socket] = {}
        self.leaders = [group % 3 + 1 for group in range(groups)]
        # The number of writes that each group has acknowledged, and that it may have run besides.
        self.done, self.unknown = [0] * groups, [0] * groups
        self.callback(self.kill_all)
        for i in HOSTS:
            subprocess.run([sys.argv[1], "init", self.root / str(i), str(i), "3"], check=True)
            self.start(i)
        time.sleep(0.5)
        self.ask_all(f"create 0 {groups - 1}")
        self.write(range(groups))

    def start(self, i: int) -> None:
        def connect() -> bool:
            with contextlib.suppress(ConnectionRefusedError):
                self.sockets[i] = socket.create_connection(("127.0.0.1", self.ports[i]))
                self.sockets[i].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return i in self.sockets

        arguments = [str(self.root / str(i)), f"127.0.0.1:{self.ports[i]}", *self.peers]
        self.processes[i] = subprocess.Popen([sys.argv[1], "run", *arguments])
        wait("a host", connect)

    def kill(self, i: int) -> None:
        self.processes[i].kill()
        self.processes.pop(i).wait()
        self.sockets.pop(i).close()

    def kill_all(self) -> None:
        for i in list(self.processes):
            self.kill(i)

    def ask_all(self, line: str) -> list[str]:
        for connection in self.sockets.values():
            connection.sendall(f"{line}\n".encode())
        return [connection.recv(1000).decode().strip() for connection in self.sockets.values()]

    def stats(self, name: str) -> list[int]:
        return [int(words[words.index(name) + 1]) for words in map(str.split, self.ask_all("stats"))]

    def fall_asleep(self) -> float:
        return wait("sleep", lambda: self.stats("asleep") == self.stats("groups"))

    def processor_seconds(self) -> list[float]:
        return [int(Path(f"/proc/{it.pid}/schedstat").read_text().split()[0]) / 1e9 for it in self.processes.values()]

    def peak_mib(self) -> int:
        texts = (Path(f"/proc/{it.pid}/status").read_text() for it in self.processes.values())
        return max(int(text.split("VmHWM:")[1].split()[0]) for text in texts) >> 10

    def write(self, groups: Iterable[int], window: int = 256) -> None:
        """Adds 1 to each of `groups`, and repeats that until it is acknowledged."""
        todo, retries, in_flight = iter(groups), deque[tuple[float, int]](), 0
        rests = dict.fromkeys(self.sockets.values(), b"")
        while True:
            lines: dict[int, list[bytes]] = {i: [] for i in self.sockets}
            while in_flight < window:
                group = retries.popleft()[1] if retries and retries[0][0] < time.monotonic() else next(todo, None)
                if group is None:
                    break
                lines[self.host_of(group)].append(b"add %d 1\n" % group)
                in_flight += 1
            if not in_flight and not retries:
                return
            for i, batch in lines.items():
                if batch:
                    self.sockets[i].sendall(b"".join(batch))
            for connection in select.select(rests, [], [], 0.02)[0]:
                *replies, rests[connection] = (rests[connection] + (received := connection.recv(1 << 20))).split(b"\n")
                assert received, "a host has ended"
                in_flight -= len(replies)
                for words in map(bytes.split, replies):
                    group = int(words[0])
                    if words[1] == b"ok":
                        self.done[group] += 1
                        continue
                    assert words[1] != b"missing", words
                    self.unknown[group] += words[1] == b"unknown"
                    self.leaders[group] = int(words[2]) if words[1] == b"leader" else self.leaders[group]
                    retries.append((time.monotonic() + 0.1, group))

    def host_of(self, group: int) -> int:
        return self.leaders[group] if self.leaders[group] in self.sockets else random.choice(list(self.sockets))

    def check(self, i: int) -> None:
        """Reads every group at host `i`, and compares its value with the acknowledged writes."""
        with self.sockets[i].makefile("rb") as replies:
            todo = list(range(len(self.done)))
            while todo:
                batch, todo = todo[:500], todo[500:]
                self.sockets[i].sendall(b"".join(b"get %d\n" % group for group in batch))
                for words in (replies.readline().split() for _ in batch):
                    group = int(words[0])
                    if words[1] == b"ok":
                        assert 0 <= int(words[2]) - self.done[group] <= self.unknown[group], words
                    else:
                        todo.append(group)


def idle() -> None:
    with Hosts(GROUPS) as hosts:
        hosts.fall_asleep()
        time.sleep(4)
        messages, before = hosts.stats("messages"), hosts.processor_seconds()
        time.sleep(10)
        share = max(after - earlier for after, earlier in zip(hosts.processor_seconds(), before, strict=True)) * 10
        assert hosts.stats("messages") == messages, "a sleeping group has sent a message"
        print(f"idle: no message in 10 s; a host takes at most {share:.2f} % of a processor and {hosts.peak_mib()} MiB")
        assert hosts.ask_all(f"remove {GROUPS // 2} {GROUPS}") == ["ok"] * 3
        hosts.kill(1)
        hosts.start(1)
        assert hosts.stats("groups") == [GROUPS // 2] * 3
        assert all(reply.startswith("error") for reply in hosts.ask_all(f"create {GROUPS - 1} {GROUPS - 1}"))


def kill() -> None:
    with Hosts(GROUPS) as hosts:
        hosts.fall_asleep()
        hosts.write(range(GROUPS))
        began = time.monotonic()
        hosts.kill(2)
        hosts.write(range(GROUPS))
        print(f"kill: every group has answered a write after {time.monotonic() - began:.1f} s")
        # One group goes on for so long that the host needs a snapshot.
        hosts.write([0] * 2_000)
        hosts.fall_asleep()
        hosts.start(2)
        seconds = wait("equal logs", lambda: len(set(hosts.stats("applied"))) == 1)
        hosts.check(2)
        hosts.ask_all("spread")
        wait("leaders on every host", lambda: min(hosts.stats("leads")) > GROUPS // 4)
        hosts.fall_asleep()
        print(f"kill: the host has caught up after {seconds:.1f} s; leaders after `spread`: {hosts.stats('leads')}")
        print(f"kill: a host has taken at most {hosts.peak_mib()} MiB")
        hosts.kill_all()
        for i in HOSTS:
            hosts.start(i)
        hosts.check(1)
        hosts.kill_all()
        refuses(hosts)


def refuses(hosts: Hosts) -> None:
    """Checks that a host does not start with too few addresses, or with an emptied log."""
    command = [sys.argv[1], "run", str(hosts.root / "1"), "127.0.0.1:0", *hosts.peers]
    assert b"one of 3" in subprocess.run(command[:-2], capture_output=True, timeout=60).stderr
    (hosts.root / "1/log").write_bytes(b"")
    assert b"damaged" in subprocess.run(command, capture_output=True, timeout=60).stderr


def measure(groups: int, window: int) -> tuple[float, float, float]:
    """Returns the writes a second, and the fsyncs and processor microseconds of all hosts for each write."""
    with Hosts(groups) as hosts:
        fsyncs, seconds, began = sum(hosts.stats("fsyncs")), sum(hosts.processor_seconds()), time.monotonic()
        numbers = takewhile(lambda n: n % 256 or time.monotonic() < began + 3, count())
        hosts.write((n % groups for n in numbers), window)
        elapsed, seconds = time.monotonic() - began, sum(hosts.processor_seconds()) - seconds
        done, fsyncs = sum(hosts.done) - groups, sum(hosts.stats("fsyncs")) - fsyncs
        hosts.check(1)
        return done / elapsed, fsyncs / done, seconds * 1e6 / done


def writes() -> None:
    cases = [(groups, window) for window in (256, 4_096) for groups in (1, 100, GROUPS)]
    rounds = [[measure(*case) for case in cases] for _ in range(3)]
    print("| writes in flight | groups | writes a second | fsyncs for a write | processor µs for a write |")
    print("| --: | --: | --: | --: | --: |")
    for (groups, window), samples in zip(cases, zip(*rounds, strict=True), strict=True):
        rate, fsyncs, micros = map(statistics.median, zip(*samples, strict=True))
        print(f"| {window:,} | {groups:,} | {rate:,.0f} | {fsyncs:.4f} | {micros:.1f} |")


if __name__ == "__main__":
    for part in sys.argv[2:] or ["idle", "kill", "writes"]:
        {"idle": idle, "kill": kill, "writes": writes}[part]()
