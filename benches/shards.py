#!/usr/bin/env python3
"""Groups of one sharded cluster beside as many independent clusters, in turns.

  growth  48 connections in all write with 16 requests in flight on each. With --cgroup, each node has a small
          machine: 5 % of a processor. The load is valkey-benchmark, which lies beside valkey-server.
"""

import argparse
import contextlib
import os
import statistics
import subprocess
import time
from pathlib import Path

import measure
from cost import load, microseconds
from data_types import Result, run_parts
from measure import Cluster, port_of
from servers import settle

# A hash tag in each quarter of the slots.
TAGS = "bcda"


def confine(pid: int, parent: Path, stack: contextlib.ExitStack) -> None:
    group = parent / f"quorate-{os.getpid()}-{pid}"
    group.mkdir()
    stack.callback(group.rmdir)
    (group / ("cpu.max" if (group / "cpu.max").exists() else "cpu.cfs_quota_us")).write_text("5000")
    (group / "cgroup.procs").write_text(str(pid))


def cell(options: argparse.Namespace, count: int, is_sharded: bool) -> list[float]:
    """Writes a second, and the microseconds for each at the busiest node and at all."""
    flags = "--election-timeout-ms=1000", "--busy-poll-us=0", "--segment-bytes=16MiB"
    with contextlib.ExitStack() as cgroups, contextlib.ExitStack() as stack:
        groups = [stack.enter_context(Cluster(3, *flags)) for _ in range(count)]
        for it in groups:
            settle(it)
        ports, pids = [port_of(it) for it in groups], [node.pid for it in groups for node in it.processes.values()]
        if is_sharded:
            create = [groups[0].binary, "shard", "create", *(f"127.0.0.1:{it}" for it in ports)]
            subprocess.run(create, check=True, stdout=subprocess.DEVNULL)
        for pid in pids if options.cgroup else []:
            confine(pid, options.cgroup, cgroups)
        shape = "-c", 48 // count, "-P", 16, "-n", options.writes // count, "-r", 10_000
        keys = [f"{{{tag}}}__rand_int__" for tag in TAGS[:: 4 // count]]
        lines = [load(options, port, *shape, "SET", key, "v" * 100) for port, key in zip(ports, keys, strict=True)]
        began, before = time.monotonic(), {it: microseconds(it) for it in pids}
        writers = [stack.enter_context(subprocess.Popen(it, stdout=subprocess.DEVNULL)) for it in lines]
        if any(it.wait() for it in writers):
            raise SystemExit("a write has failed")
        used = [(microseconds(it) - before[it]) / options.writes for it in pids]
        return [options.writes / (time.monotonic() - began), max(used), sum(used)]


def growth(options: argparse.Namespace) -> Result:
    rows, figures = [], {}
    for count in 1, 2, 4:
        rounds = [(cell(options, count, True), cell(options, count, False)) for _ in range(options.rounds)]
        rate, busiest, total = (statistics.median(ours[n] for ours, _ in rounds) for n in range(3))
        ratio = statistics.median(ours[0] / theirs[0] for ours, theirs in rounds)
        rows.append([str(count), f"{rate:,.0f}", f"{ratio:.2f}", f"{busiest:.2f}", f"{total:.2f}"])
        figures[str(count)] = rounds
    return measure.table(["groups", "a second", "÷ independent", "µs, busiest node", "µs, all"], rows), figures


def main() -> None:
    parser = measure.arguments(__doc__, 3)
    parser.add_argument("--writes", type=int, default=192_000, help="in each cell (192000)")
    parser.add_argument("--cgroup", type=Path, help="one with the cpu controller for its children")
    run_parts(parser, {"growth": growth}, with_valkey={"growth"})


if __name__ == "__main__":
    main()
