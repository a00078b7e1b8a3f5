#!/usr/bin/env python3
"""What real clients meet: reads and writes on one connection, followers, and a network with delay.

  mixed    SET and GET at the leader, at a follower, and at one Valkey node with appendfsync always, in turns. ioredis
           has 64 tasks on one connection, and half reads (run driver/tests/queues/install.sh first).
  delay    Round trips of 1, 10 and 50 ms between the nodes, by a proxy. Times are medians at the leader. In brackets:
           what the delay adds to the time through the same proxy without one, in round trips. etcd is measured
           through its JSON gateway, if it is installed. Both have an election timeout of one second.
"""

import argparse
import contextlib
import http.client
import json
import multiprocessing
import os
import shutil
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from multiprocessing.sharedctypes import Synchronized
from typing import Any

import measure
from data_types import Result, ratio, run_parts, valkey
from delay import proxy
from measure import Cluster, Server, Spread, bench, load, patiently, port_of, say, wait
from servers import KEYS, settle

# Percent of reads, connections, and commands in flight on each.
Cell = tuple[int, int, int]
CELLS = [(reads, *shape) for shape in ((1, 64), (16, 16), (64, 1)) for reads in (0, 50, 90)]
IOREDIS = ["ioredis", "ioredis with `enableAutoPipelining`"]
ROUND_TRIPS_MS = (0, 1, 10, 50)
LOADS: dict[str, dict[str, int]] = {
    "SET, 1 × 1": {"reads": 0, "connections": 1},
    "GET, 1 × 1": {"reads": 100, "connections": 1},
    "half reads, 1 × 64": {"reads": 50, "connections": 1, "pipeline": 64},
    "SET, 2,000 a second": {"reads": 0, "connections": 16, "pipeline": 64, "rate": 2000},
    "GET, 2,000 a second": {"reads": 100, "connections": 16, "pipeline": 64, "rate": 2000},
    "SET, 64 × 16": {"reads": 0, "connections": 64, "pipeline": 16},
}


def rate(options: argparse.Namespace, port: int, cell: Cell | str) -> float:
    if isinstance(cell, str):
        program = os.path.join(measure.ROOT, "benches", "multiplexed.js")
        arguments = [port, options.seconds, IOREDIS.index(cell)]
        return float(subprocess.check_output(["node", program, *map(str, arguments)], timeout=120))
    flags = dict(zip(("reads", "connections", "pipeline"), cell, strict=True))
    return float(patiently(lambda: bench(port, warm_up=0, seconds=options.seconds, keys=KEYS, **flags))["per_second"])


def mixed(options: argparse.Namespace) -> Result:
    names: dict[Cell | str, str] = {cell: f"{cell[1]} × {cell[2]}, {cell[0]} % reads" for cell in CELLS}
    names |= {name: name for name in IOREDIS}
    rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with Cluster(3) as cluster, valkey(options.valkey, "--appendonly", "yes", "--appendfsync", "always") as (port, _):
        for each in (port_of(cluster), port):
            load(each, KEYS)
        settle(cluster)
        for number in range(options.rounds):
            for cell, name in names.items():
                leader = port_of(cluster)
                ports = {"leader": leader, "follower": min(set(cluster.client.values()) - {leader}), "valkey": port}
                for place, at in measure.order(list(ports.items()), number):
                    rates[name][place].append(rate(options, at, cell))
                    say(f"round {number + 1}: {name}, {place}: {rates[name][place][-1]:,.0f}/s")
    rows = []
    for cell, name in names.items():
        ours, by_follower, theirs = (rates[name][place] for place in ports)
        has_reads = isinstance(cell, tuple) and cell[0] > 0
        by_writes = ratio(ours, rates[f"{cell[1]} × {cell[2]}, 0 % reads"]["leader"]) if has_reads else ""
        rows.append([name, f"{Spread.of(ours).median:,.0f}", ratio(ours, theirs), by_writes, ratio(by_follower, ours)])
    return measure.table(["", "a second", "÷ Valkey", "÷ only writes", "follower ÷ leader"], rows), rates


class Distant(Cluster):
    """Nodes that reach each other through proxies."""

    def __init__(self, stack: contextlib.ExitStack, round_trip: "Synchronized[float]") -> None:
        super().__init__(3, "--election-timeout-ms", "1000")  # type: ignore[no-untyped-call]
        self.proxies = {i: stack.enter_context(proxy(port, round_trip)) for i, port in self.peer.items()}

    def address(self, i: int) -> str:
        return f"127.0.0.1:{self.proxies[i]}/127.0.0.1:{self.client[i]}"


def post(link: http.client.HTTPConnection, path: str, **body: str) -> dict[str, Any]:
    link.request("POST", f"/v3/{path}", json.dumps(body))
    answer = link.getresponse()
    if answer.status != 200:
        raise SystemExit(f"etcd says: {answer.read()!r}")
    return dict(json.load(answer))


def etcd(stack: contextlib.ExitStack, round_trip: "Synchronized[float]") -> http.client.HTTPConnection:
    """Starts three nodes that reach each other through proxies, and connects to their leader."""
    ports, server, url = measure.free_ports(6), stack.enter_context(Server()), "http://127.0.0.1:{}".format
    peers = [url(stack.enter_context(proxy(port, round_trip))) for port in ports[3:]]
    for n, (client, own, peer) in enumerate(zip(ports[:3], ports[3:], peers, strict=True)):
        flags = [f"--{name}-client-urls={url(client)}" for name in ("listen", "advertise")]
        flags += [f"--listen-peer-urls={url(own)}", f"--initial-advertise-peer-urls={peer}"]
        flags += ["--initial-cluster=" + ",".join(f"n{other}={at}" for other, at in enumerate(peers))]
        server.spawn("etcd", f"--name=n{n}", f"--data-dir={server.dir}/{n}", *flags)

    def leader() -> http.client.HTTPConnection | None:
        for port in ports[:3]:
            link = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
            with contextlib.suppress(OSError):
                status = post(link, "maintenance/status")
                if status.get("leader") == status["header"]["member_id"]:
                    return link
            link.close()
        return None

    link: http.client.HTTPConnection = wait(60, "the leader of etcd", leader)
    stack.callback(link.close)
    return link


def median_ms(seconds: int, call: Callable[[], object]) -> float:
    times, end = [], time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        call()
        times.append((time.monotonic() - began) * 1e3)
    return statistics.median(times)


def delay(options: argparse.Namespace) -> Result:
    times: dict[str, dict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
    rates: dict[int, list[float]] = defaultdict(list)
    round_trip = multiprocessing.Value("d", 0.0)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Distant(stack, round_trip))
        calls: dict[str, Callable[[], object]] = {}
        if shutil.which("etcd"):
            link = etcd(stack, round_trip)
            calls["etcd: put, 1 × 1"] = lambda: post(link, "kv/put", key="a2V5", value="eHh4" * 33)
            calls["etcd: range, 1 × 1"] = lambda: post(link, "kv/range", key="a2V5")
        load(port_of(cluster), KEYS)
        settle(cluster)
        for number in range(options.rounds):
            for ms in measure.order(ROUND_TRIPS_MS, number):
                round_trip.value = ms / 1e3
                for name, flags in LOADS.items():
                    run = bench(port_of(cluster), warm_up=0, seconds=options.seconds, keys=KEYS, **flags)
                    times[name][ms].append(run["reads" if flags["reads"] else "writes"]["latency_us"]["p50"] / 1e3)
                rates[ms].append(run["per_second"])
                for name, call in calls.items():
                    times[name][ms].append(median_ms(options.seconds, call))
                say(f"round {number + 1}: {ms} ms")
    rows = []
    for name, by_delay in times.items():
        base, *others = (statistics.median(by_delay[ms]) for ms in ROUND_TRIPS_MS)
        cells = (f"{it:.1f} ({(it - base) / ms:.2f})" for it, ms in zip(others, ROUND_TRIPS_MS[1:], strict=True))
        rows.append([name, f"{base:.2f}", *cells])
    rows.append(["SET, 64 × 16, a second", *(f"{statistics.median(rates[ms]):,.0f}" for ms in ROUND_TRIPS_MS)])
    head = ["ms at a round trip of", *(f"{ms} ms" for ms in ROUND_TRIPS_MS)]
    return measure.table(head, rows), times | {"rates": rates}


PARTS = {"mixed": mixed, "delay": delay}


def main() -> None:
    parser = measure.arguments(__doc__, 4)
    parser.add_argument("--seconds", type=int, default=1, help="in each cell (1)")
    run_parts(parser, PARTS, with_valkey={"mixed"})


if __name__ == "__main__":
    main()
