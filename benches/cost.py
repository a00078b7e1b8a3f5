#!/usr/bin/env python3
"""What a node costs, beside one Valkey that syncs. The load is valkey-benchmark, which lies beside valkey-server.

  processor  The leader's processor time for each command, at 16 connections with 16 requests in flight on each.
  memory     The memory of the largest node while keys of 100 bytes are written and overwritten at full speed, and
             25 s later.
"""

import argparse
import contextlib
import shlex
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import measure
from data_types import Result, run_parts, valkey
from measure import Cluster, port_of
from servers import settle

SYNCED = "--appendonly", "yes", "--appendfsync", "always"


def cells() -> Iterator[tuple[str, int, str, list[str]]]:
    for line in Path(__file__).with_name("cost.txt").read_text().splitlines()[1:]:
        requests, spread, command = line.split(None, 2)
        yield command[:48], int(requests), spread, shlex.split(command.replace("#", "__rand_int__"))


def load(options: argparse.Namespace, port: int, *arguments: object) -> list[str]:
    tool = Path(shutil.which(options.valkey) or "").with_name("valkey-benchmark")
    return [str(it) for it in (tool, "-q", "-h", "127.0.0.1", "-p", port, "-c", 16, *arguments)]


def microseconds(pid: int) -> float:
    """By the clock of the process, which includes the threads that have ended."""
    return time.clock_gettime(~pid << 3 | 2) * 1e6


def processor(options: argparse.Namespace) -> Result:
    times: dict[str, tuple[list[float], list[float]]] = {}
    flags = "--election-timeout-ms=1000", "--busy-poll-us=0"
    for _ in range(options.rounds):
        with Cluster(3, *flags) as cluster, valkey(options.valkey, *SYNCED) as theirs:
            settle(cluster)
            ours = port_of(cluster), cluster.processes[cluster.leader()].pid
            for name, requests, spread, words in cells():
                for side, (port, pid) in enumerate((ours, theirs)):
                    if requests == 1:
                        measure.command(port, *words)
                        continue
                    command = load(options, port, "-P", 16, "-n", requests, "-r", spread, *words)
                    began = microseconds(pid)
                    subprocess.run(command, check=True, capture_output=True)
                    times.setdefault(name, ([], []))[side].append((microseconds(pid) - began) / requests)
    ratios = {name: statistics.median(a / b for a, b in zip(*both, strict=True)) for name, both in times.items()}
    rows = [[it, *(f"{statistics.median(side):.1f}" for side in times[it]), f"{ratios[it]:.2f}"] for it in times]
    rows.append(["geometric mean", "", "", f"{statistics.geometric_mean(ratios.values()):.2f}"])
    return measure.table(["", "µs", "Valkey", "ratio"], rows), times


def mebibytes(pid: int) -> int:
    """With its children. Pages that a fork shares count once."""
    with contextlib.suppress(OSError, IndexError):
        own = int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) >> 10
        return own + sum(mebibytes(int(it)) for it in Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
    return 0


def footprint(options: argparse.Namespace, port: int, pids: list[int]) -> list[float]:
    peak, keys = 0, options.keys
    for flags in (["-n", keys, "--sequential"], ["-n", max(keys, 3_000_000)]):
        command = load(options, port, "-t", "set", "-d", 100, "-P", 64, "-r", keys, *flags)
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as writer:
            while writer.poll() is None:
                time.sleep(0.5)
                peak = max(peak, *map(mebibytes, pids))
        if writer.returncode:
            raise SystemExit("a write has failed")
    time.sleep(25)
    return [peak, max(map(mebibytes, pids))]


def memory(options: argparse.Namespace) -> Result:
    with valkey(options.valkey, *SYNCED) as (port, pid):
        figures = {"Valkey": footprint(options, port, [pid])}
    with Cluster(3) as cluster:
        figures["Quorate"] = footprint(options, port_of(cluster), [it.pid for it in cluster.processes.values()])
    return measure.table(["MiB", "at the peak", "at rest"], [[name, *it] for name, it in figures.items()]), figures


if __name__ == "__main__":
    parser = measure.arguments(__doc__, 3)
    parser.add_argument("--keys", type=int, default=500_000, help="of memory (500000)")
    run_parts(parser, {"processor": processor, "memory": memory}, with_valkey={"processor", "memory"})
