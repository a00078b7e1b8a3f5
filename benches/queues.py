#!/usr/bin/env python3
"""Job queues and blocking pops: three nodes of Quorate beside one Valkey node with appendfsync always, in turns.

  jobs     Jobs a second, from the first that is enqueued to the last that has run, with 16 producers and 16 workers.
           Each side is one process, with the programs of driver/tests/queues (run its install.sh first). `stream` is
           XADD, XREADGROUP BLOCK and XACK, one entry at a time, from this script. Ratios are those of the same round.
  wake     The median time from a push to the reply of a waiting BLPOP, beside that of a push for which nobody waits.
  idle     Waiters at all nodes time out and ask again. Exits with 1 if the log grows.
"""

import argparse
import contextlib
import os
import selectors
import socket
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Generator, Iterator
from typing import Any

import measure
from data_types import Result, ratio, run_parts, valkey
from measure import Cluster, Spread, command, port_of, say, wait
from servers import settle

sys.path.append(os.path.join(measure.ROOT, "driver", "tests", "queues"))
import harness

WORKERS = 16
PAYLOAD = "x" * 100
WAITS = [
    "BLPOP list 0.05",
    "BLMOVE list other LEFT RIGHT 0.05",
    "BZPOPMIN sorted 0.05",
    "XREAD BLOCK 50 STREAMS stream $",
    "XREADGROUP GROUP group worker BLOCK 50 STREAMS stream >",
]

# Yields commands, and is sent their replies.
Client = Generator[str, Any, None]


class Link:
    """A connection. It is lighter than a library's, so that the server's share of a figure is large."""

    def __init__(self, stack: contextlib.ExitStack, port: int) -> None:
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), 30))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = stack.enter_context(self.socket.makefile("rb"))

    def send(self, line: str) -> None:
        self.socket.sendall(f"{line}\r\n".encode())

    def reply(self) -> object:
        line = self.file.readline().decode()
        if not line or line[0] == "-":
            raise SystemExit(f"the server says: {line or 'nothing, and closes the connection'}")
        if line[0] not in "*$":
            return line[1:-2]
        if (length := int(line[1:])) < 0:
            return None
        return [self.reply() for _ in range(length)] if line[0] == "*" else self.file.read(length + 2)[:-2].decode()


def stream_rate(port: int, jobs: int) -> float:
    unsent, left = iter(range(jobs)), jobs

    def producer() -> Client:
        for _ in unsent:
            yield f"XADD stream * job {PAYLOAD}"

    def worker(name: int) -> Client:
        nonlocal left
        while True:
            [[_, [[entry, _]]]] = yield f"XREADGROUP GROUP group {name} COUNT 1 BLOCK 0 STREAMS stream >"
            assert (yield f"XACK stream group {entry}") == "1"
            left -= 1

    command(port, "XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        clients = [*map(worker, range(WORKERS)), *(producer() for _ in range(WORKERS))]
        links = [Link(stack, port) for _ in clients]
        began = time.monotonic()
        for link, client in zip(links, clients, strict=True):
            selector.register(link.socket, selectors.EVENT_READ, (link, client))
            link.send(next(client))
        while left:
            ready = selector.select(30)
            assert ready, f"{left} entries reach no worker"
            for key, _ in ready:
                link, client = key.data
                with contextlib.suppress(StopIteration):
                    link.send(client.send(link.reply()))
        return jobs / (time.monotonic() - began)


def library_rate(name: str, port: int, jobs: int) -> float:
    environment = harness.at(port) | dict.fromkeys(("PARALLEL", "RAILS_MAX_THREADS"), str(WORKERS))
    with contextlib.ExitStack() as stack:
        producer, worker = (harness.Program(stack, line, environment) for line in harness.LIBRARIES[name])

        def seconds(first: int, end: int) -> float:
            began = time.monotonic()
            producer.enqueue(first, end)
            try:
                wait(300, f"the jobs of {name}", lambda: worker.count() >= end)
                assert not producer.errors() and not worker.errors()
            except BaseException:
                producer.show()
                worker.show()
                raise
            return time.monotonic() - began

        # The first jobs open the connections and warm the programs up.
        seconds(0, jobs // 5)
        return jobs / seconds(jobs // 5, jobs // 5 + jobs)


@contextlib.contextmanager
def servers(options: argparse.Namespace) -> Iterator[dict[str, int]]:
    """Yields the ports of a leader, of a follower and of Valkey."""
    with Cluster(3) as cluster, valkey(options.valkey, "--appendonly", "yes", "--appendfsync", "always") as (port, _):
        settle(cluster)
        leader = port_of(cluster)
        yield {"leader": leader, "follower": min(set(cluster.client.values()) - {leader}), "valkey": port}
        if port_of(cluster) != leader:
            say("the leader has changed: the figures of leader and follower are mixed")


def jobs(options: argparse.Namespace) -> Result:
    rates: dict[str, list[float]] = defaultdict(list)
    with servers(options) as ports:
        for number in range(options.rounds):
            for name in options.queues:
                for place, port in measure.order(list(ports.items()), number):
                    command(port, "FLUSHALL")
                    count = options.jobs
                    rate = stream_rate(port, count) if name == "stream" else library_rate(name, port, count)
                    rates[f"{name} {place}"].append(rate)
                    say(f"round {number + 1}: {name}, {place}: {rate:,.0f}/s")
    rows = []
    for name in options.queues:
        *ours, theirs = (rates[f"{name} {place}"] for place in ports)
        medians = [f"{Spread.of(each).median:,.0f}" for each in (*ours, theirs)]
        rows.append([name, *medians, *(ratio(each, theirs) for each in ours)])
    return measure.table(["jobs a second", *ports, "leader ÷ valkey", "follower ÷ valkey"], rows), rates


def push_times(pusher_port: int, waiter_port: int, pushes: int) -> list[float]:
    """Median microseconds of a plain push, and from a push to the waiter's reply."""
    times: dict[str, list[float]] = {"plain": [], "awaited": []}
    with contextlib.ExitStack() as stack:
        pusher, waiter = Link(stack, pusher_port), Link(stack, waiter_port)
        for _ in range(pushes):
            waiter.send("BLPOP awaited 0")
            for key, link in (("plain", pusher), ("awaited", waiter)):
                # The waiter has reached the leader by then, and both pushes meet an idle server.
                time.sleep(0.005)
                began = time.perf_counter()
                pusher.send(f"RPUSH {key} {PAYLOAD}")
                assert link.reply()
                times[key].append((time.perf_counter() - began) * 1e6)
            pusher.reply()
    return [statistics.median(each) for each in times.values()]


def wake(options: argparse.Namespace) -> Result:
    pairs = [("leader", "leader"), ("follower", "follower"), ("leader", "follower"), ("valkey", "valkey")]
    times: dict[str, list[list[float]]] = defaultdict(list)
    with servers(options) as ports:
        for number in range(options.rounds):
            for pusher, waiter in measure.order(pairs, number):
                times[f"{pusher}, {waiter}"].append(push_times(ports[pusher], ports[waiter], options.pushes))
    rows = []
    for title in map(", ".join, pairs):
        plain, awaited = map(list, zip(*times[title], strict=True))
        rows.append([title, *(Spread.of(each).text(",.0f") for each in (plain, awaited)), ratio(awaited, plain)])
    return measure.table(["pusher, waiter", "plain push, µs", "push to waiter, µs", "ratio"], rows), times


def idle(_options: argparse.Namespace) -> Result:
    growth = {}
    with Cluster(3) as cluster, contextlib.ExitStack() as stack:
        links = [Link(stack, port) for port in cluster.client.values() for _ in range(WORKERS)]
        command(port_of(cluster), "XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
        command(port_of(cluster), "XGROUP", "CREATECONSUMER", "stream", "group", "worker")
        for line in WAITS:
            before = int(cluster.info(cluster.leader())["last_index"])
            for _ in range(20):
                for link in links:
                    link.send(line)
                assert all(link.reply() is None for link in links)
            growth[line] = int(cluster.info(cluster.leader())["last_index"]) - before
    rows = [[f"`{line}`", entries] for line, entries in growth.items()]
    return measure.table([f"{len(links)} waiters, 20 timeouts each", "new entries in the log"], rows), growth


PARTS = {"jobs": jobs, "wake": wake, "idle": idle}


def main() -> None:
    queues = ["bullmq", "sidekiq", "stream"]
    parser = measure.arguments(__doc__, 6)
    parser.add_argument("--queues", nargs="+", choices=queues, default=queues, help="jobs: only these")
    parser.add_argument("--jobs", type=int, default=10_000, help="jobs: in each cell, at least 16 (10000)")
    parser.add_argument("--pushes", type=int, default=100, help="wake: of each kind in each cell (100)")
    figures = run_parts(parser, PARTS, with_valkey={"jobs", "wake"})
    sys.exit(any(figures.get("idle", {}).values()))


if __name__ == "__main__":
    main()
