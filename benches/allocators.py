#!/usr/bin/env python3
"""Builds of the command that differ in their allocator: speed, fragmentation, and the return of memory.

Change the line with `#[global_allocator]` in driver/src/main.rs for each build, or wrap one without that line in a
script that sets LD_PRELOAD. Rates are those of three nodes, divided by the first build's in the same round. Memory is
that of one node: with 500,000 values of 100 bytes, after these have grown to 300 and to 700, and 15 s after FLUSHALL.
"""

import contextlib
import time
from collections import defaultdict

import data_types
import measure
from data_types import ratio
from measure import Cluster, bench, command, load, port_of
from servers import settle

LOADS: dict[str, dict[str, object]] = {
    "SET, 64 × 1": {"reads": 0},
    "SET, 64 × 16": {"reads": 0, "pipeline": 16},
    "ZADD, 64 × 16": {"command": "zadd", "pipeline": 16},
}


def resident(node: Cluster) -> int:
    return data_types.resident(node.processes[1].pid)


def memory(binary: str) -> list[int]:
    with Cluster(1, binary=binary) as node:
        sizes = []
        for length in (100, 300, 700):
            load(port_of(node), 500_000, length)
            sizes.append(resident(node))
        command(port_of(node), "FLUSHALL")
        time.sleep(15)
        return [size >> 20 for size in (sizes[0], sizes[-1], resident(node))]


def main() -> None:
    parser = measure.arguments(__doc__, 6)
    parser.add_argument("builds", nargs="+", metavar="BINARY")
    options = measure.parsed(parser)
    rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        clusters = [(build, stack.enter_context(Cluster(3, binary=build))) for build in options.builds]
        for _, cluster in clusters:
            settle(cluster)
        for number in range(options.rounds):
            for name, flags in LOADS.items():
                for build, cluster in measure.order(clusters, number):
                    run = bench(port_of(cluster), connections=64, warm_up=0, seconds=1, **flags)
                    rates[build][name].append(run["per_second"])
    first = rates[options.builds[0]]
    rows = [[it, *(ratio(rates[it][name], first[name]) for name in LOADS), *memory(it)] for it in options.builds]
    measure.report(options, measure.table(["", *LOADS, "MiB, filled", "grown", "emptied"], rows), rates)


if __name__ == "__main__":
    main()
