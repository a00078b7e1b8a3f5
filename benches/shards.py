#!/usr/bin/env python3
"""Groups of one sharded cluster beside their peers, in turns.

  moves   Slots of 1 MiB move between two groups, and between two Valkey masters, each with two replicas and a log
          that is synced. 16 clients write to other slots of the source. One writes to the slot that moves next.
  growth  Beside as many independent clusters, 48 connections in all write with 16 requests in flight on each.
          With --cgroup, each node has a small machine: 5 % of a processor.

The load is valkey-benchmark, which lies beside valkey-server.
"""

import argparse
import binascii
import contextlib
import os
import socket
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import measure
from cluster import command, free_ports, wait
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


# The ports of the source and the target, and what moves the slots up to a last one.
Pair = tuple[list[int], Callable[[int], object]]


@contextlib.contextmanager
def two_groups(_: argparse.Namespace) -> Iterator[Pair]:
    with Cluster(3, "--election-timeout-ms=1000") as source, Cluster(3, "--election-timeout-ms=1000") as target:
        settle(source)
        settle(target)
        ports = [port_of(source), port_of(target)]

        def shard(*words: str) -> None:
            line = [source.binary, "shard", *words, f"--connect=127.0.0.1:{ports[0]}"]
            subprocess.run(line, check=True, capture_output=True)

        shard("create", *(f"127.0.0.1:{it}" for it in ports))
        yield ports, lambda last: shard("move", f"0-{last}", "--to=1")


@contextlib.contextmanager
def two_masters(options: argparse.Namespace) -> Iterator[Pair]:
    with measure.Server() as servers:
        ports = free_ports(12)
        for port, bus in zip(ports[:6], ports[6:], strict=True):
            os.mkdir(directory := f"{servers.dir}/{port}")
            flags = f"--port {port} --cluster-port {bus} --bind 127.0.0.1 --cluster-enabled yes --appendonly yes"
            flags += " --appendfsync always --repl-diskless-sync-delay 0"
            servers.spawn(options.valkey, *flags.split(), "--save", "", "--dir", directory)
            servers.await_port(port)
            command(port, "CLUSTER", "MEET", "127.0.0.1", str(ports[0]), str(ports[6]))
        ids = [command(it, "CLUSTER", "MYID") for it in ports[:2]]
        command(ports[0], "CLUSTER", "ADDSLOTSRANGE", "0", "8191")
        command(ports[1], "CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
        wait(60, "a cluster", lambda: all(b"state:ok" in command(it, "CLUSTER", "INFO") for it in ports[:6]))
        for n, port in enumerate(ports[2:6]):
            command(port, "CLUSTER", "REPLICATE", ids[n % 2])
        wait(60, "replicas", lambda: all(command(it, "INFO").count(b"state=online") == 2 for it in ports[:2]))
        migrate = "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0"
        yield ports[:2], lambda last: command(ports[0], *migrate, str(last), "NODE", ids[1])


def follow(port: int, tags: list[int], seconds: float = 600) -> list[float]:
    """Writes to the first slot that is still there, until none is. Returns the longest wait for each."""
    waits, end = [], time.monotonic() + seconds
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as replies:
        for tag in tags:
            waits.append(0.0)
            while (began := time.monotonic()) < end:
                connection.sendall(b"INCR {%d}\r\n" % tag)
                reply = replies.readline()
                waits[-1] = max(waits[-1], time.monotonic() - began)
                if reply.startswith(b"-MOVED"):
                    break
                if reply.startswith(b"-"):
                    raise SystemExit(reply)
    return waits


def migration(options: argparse.Namespace, pair: Pair) -> list[float]:
    """MB a second, the longest pause in milliseconds, and the rate of the others: before, and as a share meanwhile."""
    (source, target), move = pair
    by_slot = {binascii.crc_hqx(b"%d" % tag, 0) % 16384: tag for tag in range(200_000)}
    tags, keys = [by_slot[slot] for slot in range(options.slots)], 8192
    for tag in tags:
        command(source, "MSET", *(it for n in range(keys) for it in (f"{{{tag}}}{n}".ljust(28), os.urandom(100))))
    line = load(options, source, "-n", 10**9, "INCR", "{b}others")
    with subprocess.Popen(line, stdout=subprocess.DEVNULL) as others, contextlib.ExitStack() as stack:
        stack.callback(others.kill)

        def mark(after: float = 0) -> tuple[float, int]:
            time.sleep(after)
            return time.monotonic(), int(command(source, "GET", "{b}others"))

        quiet = mark(4)
        follow(source, tags[:1], 3)
        start, mover = mark(), threading.Thread(target=move, args=[options.slots - 1])
        mover.start()
        waits, end = follow(source, tags), mark()
        mover.join()
    if int(command(target, "DBSIZE")) < keys * options.slots:
        raise SystemExit("keys are missing")
    before, during = ((b[1] - a[1]) / (b[0] - a[0]) for a, b in ((quiet, start), (start, end)))
    return [options.slots * 2**20 / 1e6 / (end[0] - start[0]), 1000 * max(waits), before, during / before]


def moves(options: argparse.Namespace) -> Result:
    figures: dict[str, list[list[float]]] = {"Quorate": [], "Valkey": []}
    for _ in range(options.rounds):
        for rounds, servers in zip(figures.values(), (two_groups, two_masters), strict=True):
            with servers(options) as pair:
                rounds.append(migration(options, pair))
    forms = ".0f", ".0f", ",.0f", ".2f"
    rows = [
        [name, *(measure.Spread.of([it[n] for it in rounds]).text(form) for n, form in enumerate(forms))]
        for name, rounds in figures.items()
    ]
    return measure.table(["", "MB a second", "longest pause, ms", "others, a second", "meanwhile"], rows), figures


def main() -> None:
    parser = measure.arguments(__doc__, 3)
    parser.add_argument("--writes", type=int, default=192_000, help="in each cell (192000)")
    parser.add_argument("--cgroup", type=Path, help="one with the cpu controller for its children")
    parser.add_argument("--slots", type=int, default=128, help="that move (128)")
    run_parts(parser, {"growth": growth, "moves": moves}, with_valkey={"growth", "moves"})


if __name__ == "__main__":
    main()
