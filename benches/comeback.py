#!/usr/bin/env python3
"""How a node comes back. Three nodes with 1,000,000 keys, and 64 connections that write at full speed.

  catch-up  A follower returns after a minute, and a new member is added. Fails if either needs a second snapshot.
  repair    A follower starts with an empty directory, and repairs itself.
  scrub     The rate of writes while all nodes scrub without a pause, beside the rate without a scrub.
"""

import argparse
import contextlib
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import measure
from data_types import Result, ratio, run_parts
from measure import Bench, Cluster, Spread, command, free_ports, port_of, wait
from servers import await_snapshots, settle

KEYS = 1_000_000


@contextlib.contextmanager
def filled(*flags: str) -> Iterator[Cluster]:
    """Elections are slow, so that a busy machine does not cost the leader, and with it the log that it keeps."""
    with Cluster(3, "--election-timeout-ms=2000", *flags) as cluster:
        settle(cluster)
        measure.load(port_of(cluster), KEYS)
        yield cluster


def writers(cluster: Cluster, pipeline: int) -> Bench:
    return Bench(port_of(cluster), reads=0, keys=KEYS, pipeline=pipeline, seconds=600)


def await_level(cluster: Cluster, leader: int, node: int) -> tuple[float, int, float]:
    """Returns the seconds until `node` is a tenth of a second behind, its snapshots, and the writes a second."""
    began, first = time.monotonic(), int(cluster.info(leader)["commit_index"])

    def is_level() -> bool:
        committed = int(cluster.info(leader)["commit_index"])
        time.sleep(0.1)
        return int(cluster.info(node).get("applied_index", 0)) >= committed

    commands = int(cluster.info(leader)["total_commands_processed"])
    wait(300, f"node {node} catches up from entry {first}", is_level)
    took, commands = time.monotonic() - began, int(cluster.info(leader)["total_commands_processed"]) - commands
    return took, int(cluster.info(node)["snapshots_installed"]), commands / took


def add_member(cluster: Cluster, leader: int) -> None:
    cluster.client[4], cluster.peer[4] = free_ports(2)
    cluster.start(4, among=["--cluster", ",".join(f"{i}={cluster.address(i)}" for i in (*cluster.ids, 4))])


def stay_away(cluster: Cluster, seconds: float) -> None:
    """Returns after `seconds`, but not before a follower that has just been killed needs a snapshot.

    A leader also sends entries from its disk, so the segments that hold the follower's next entry must be gone.
    """
    segments = {i: list(Path(cluster.data_dir(i)).glob("segment-*")) for i in cluster.alive()}
    time.sleep(seconds)
    end = time.monotonic() + 600
    while any(it.exists() for it in segments[cluster.leader()]):
        if time.monotonic() > end:
            raise SystemExit("the leader has kept its log for ten minutes")
        time.sleep(0.5)


def catch_up(options: argparse.Namespace) -> Result:
    figures = {}
    for pipeline in (1, 16):
        with filled() as cluster, writers(cluster, pipeline) as load:
            leader = cluster.leader()
            follower = leader % 3 + 1
            cluster.kill(follower)
            stay_away(cluster, options.away)
            cluster.start(follower)
            figures[f"a follower, pipeline {pipeline}"] = await_level(cluster, leader, follower)
            add_member(cluster, leader)
            figures[f"a new member, pipeline {pipeline}"] = await_level(cluster, leader, 4)
            if not load.is_running() or cluster.leader() != leader:
                raise SystemExit("the writers have stopped, or the leader has changed")
    rows = [[name, f"{took:.1f}", count, f"{rate:,.0f}"] for name, (took, count, rate) in figures.items()]
    table = measure.table(["catches up", "s", "snapshots", "writes a second"], rows)
    if any(count > 1 for _, count, _ in figures.values()):
        raise SystemExit(table)
    return table, figures


def repair(options: argparse.Namespace) -> Result:
    times = []
    with filled() as cluster:
        leader = cluster.leader()
        node = leader % 3 + 1
        log = Path(cluster.dir, f"n{leader}.log")

        def await_lines(text: str, count: int) -> None:
            wait(120, text, lambda: log.read_text().count(text) == count)

        for number in range(1, options.rounds + 1):
            await_snapshots([cluster])
            cluster.kill(node)
            shutil.rmtree(cluster.data_dir(node))
            began = time.monotonic()
            cluster.start(node)
            await_lines("was promoted to a voter", number)
            times.append(time.monotonic() - began)
            await_lines(f"the repair of node {node} has ended", number)
    return measure.table(["until it votes, s"], [[Spread.of(times).text(".1f")]]), {"seconds": times}


@contextlib.contextmanager
def scrubbing(cluster: Cluster, is_on: bool) -> Iterator[None]:
    """Asks each node for a scrub twice a second. Without a scrub, sends as many PINGs."""
    ends = threading.Event()

    def ask() -> None:
        while True:
            for i in cluster.ids:
                command(cluster.client[i], "SCRUB" if is_on else "PING")
            if ends.wait(0.5):
                return

    thread = threading.Thread(target=ask)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()
    # Wait for the last scrub, so that it does not reach into the next measurement.
    words = ["scrub", f"--connect=127.0.0.1:{port_of(cluster)}"]
    subprocess.run([cluster.binary, *words], check=True, capture_output=True)


def scrub(options: argparse.Namespace) -> Result:
    rates: dict[bool, list[float]] = {True: [], False: []}
    tails: dict[bool, list[float]] = {True: [], False: []}
    # Without automatic snapshots, which would fall into some of the measurements only.
    with filled("--snapshot-log-bytes=1GiB") as cluster:
        for number in range(options.rounds):
            for is_on in measure.order([True, False], number):
                for i in cluster.ids:
                    command(cluster.client[i], "BGSAVE")
                await_snapshots([cluster])
                with scrubbing(cluster, is_on):
                    run = measure.bench(port_of(cluster), reads=0, keys=KEYS, seconds=3)
                rates[is_on].append(run["per_second"])
                tails[is_on].append(run["writes"]["latency_us"]["p99"])
    row = [Spread.of(rates[False]).text(",.0f"), ratio(rates[True], rates[False]), ratio(tails[True], tails[False])]
    head = ["writes a second", "during a scrub ÷ without", "the same for the 99th percentile"]
    return measure.table(head, [row]), {"with": rates[True], "without": rates[False]}


if __name__ == "__main__":
    parser = measure.arguments(__doc__, 10)
    parser.add_argument("--away", type=float, default=60, help="the least seconds for which the follower is down (60)")
    run_parts(parser, {"catch-up": catch_up, "repair": repair, "scrub": scrub}, with_valkey=set())
