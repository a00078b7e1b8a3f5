#!/usr/bin/env python3
"""A rate limiter's script on one key, and messages to 1,000 subscribers: Quorate and Redis in turns.

Quorate has three nodes. Redis syncs each write, alone or with two replicas; there, WAIT 1 follows each script, and the
subscribers are spread over all three. Needs `cargo build --release -p quorate-load`.
"""

import contextlib
import re
import resource
import subprocess

import measure
from measure import Cluster, Redis, Spread, command
from servers import settle

CELLS: dict[str, tuple[str, int, int | None]] = {
    f"limiter, {count} connections": ("limit", count, None) for count in (1, 64, 256)
}
CELLS |= {f"1,000 subscribers, {batch} at a time": ("publish", 1000, batch) for batch in (1, 64)}


def ports(server: Cluster | Redis) -> list[int]:
    """The leader's first."""
    if isinstance(server, Cluster):
        return [server.client[i] for i in sorted(server.ids, key=server.leader().__ne__)]
    return [server.port, *map(int, re.findall(rb",port=(\d+)", command(server.port, "INFO", "replication")))]


def cell(server: Cluster | Redis, seconds: int, mode: str, count: int, batch: int | None) -> list[float]:
    rest = [batch, *ports(server)] if batch else [min(getattr(server, "replicas", 0), 1), ports(server)[0]]
    line = [f"{measure.cluster.TARGET}/release/scripts", mode, seconds, count, *rest]
    return list(map(float, subprocess.check_output(list(map(str, line))).split()))


def row(runs: dict[str, list[list[float]]]) -> list[str]:
    medians = [[Spread.of(column).median for column in zip(*each, strict=True)] for each in runs.values()]
    ours, *others = runs.values()
    ratios = [Spread.of([a[0] / b[0] for a, b in zip(ours, other, strict=True)]).text(".2f") for other in others]
    return [f"{rate:,.0f}, {p50 / 1000:.2f}; {p99 / 1000:.2f} ms" for rate, p50, p99 in medians] + ratios


def main() -> None:
    parser = measure.arguments(__doc__, 6)
    parser.add_argument("--seconds", type=int, default=1, help="in each cell (1)")
    options = measure.parsed(parser)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        servers: dict[str, Cluster | Redis] = {"quorate": Cluster(3), "redis 1": Redis(), "redis 3": Redis(2)}
        for server in servers.values():
            settle(stack.enter_context(server))
        found: dict[str, dict[str, list[list[float]]]] = {title: {name: [] for name in servers} for title in CELLS}
        for number in range(options.rounds):
            for title, load in CELLS.items():
                for name in measure.order(list(servers), number):
                    found[title][name].append(cell(servers[name], options.seconds, *load))
    head = ["a second, p50; p99", *servers, "÷ redis 1", "÷ redis 3"]
    rows = [[title, *row(runs)] for title, runs in found.items()]
    measure.report(options, f"{measure.machine()}\n\n{measure.table(head, rows)}", found)


if __name__ == "__main__":
    main()
