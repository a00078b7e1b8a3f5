#!/usr/bin/env python3
"""What the largest commands cost. Three nodes with default settings, and 16 other clients beside each command.

  cost   Time, the leader's processor time and its added memory: at the leader, through a follower, at a tenth of the
         size, and at a Valkey that syncs. Fails at an election, an error, or unequal digests.
  check  The same at the leader and through a follower, without the figures to compare with.
  kill   Each command through a follower, while the leader is killed. Fails unless it runs exactly once.
"""

import argparse
import contextlib
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import measure
from data_types import Result, run_parts, valkey
from greedy import Client, Command, Error, packed
from measure import Cluster, port_of, wait
from servers import settle

# What is sent and its whole reply; then a command and its reply, which a second run would change.
Trial = tuple[bytes, bytes, Command, object]
Case = Callable[[Client, int], Trial]

CLEAR = """local ids = redis.call('lrange', KEYS[1], 0, -1)
for _, id in ipairs(ids) do redis.call('del', 'job:' .. id) end
redis.call('del', KEYS[1]) return #ids"""


def fill(client: Client, count: int, call: str) -> None:
    """Runs a line of Lua for each `n` below `count`."""
    for first in range(0, count, 100_000):
        if error := client("EVAL", f"for n = {first}, {min(count, first + 100_000) - 1} do {call} end", 0):
            raise SystemExit(str(error))


def transaction(client: Client, count: int) -> Trial:
    sent = packed([("MULTI",), *(("INCR", f"key:{n}") for n in range(count)), ("EXEC",)])
    return sent, b"+OK\r\n" + b"+QUEUED\r\n" * count + b"*%d\r\n" % count + b":1\r\n" * count, ("GET", "key:0"), b"1"


def delete(client: Client, count: int) -> Trial:
    fill(client, count, "redis.call('set', 'key:' .. n, 'value')")
    return packed([("DEL", *(f"key:{n}" for n in range(count)))]), b":%d\r\n" % count, ("EXISTS", "key:0"), 0


def union(client: Client, count: int) -> Trial:
    fill(client, 5 * count, "redis.call('zadd', 'day:' .. n % 5, n, 'player:' .. n)")
    sent = packed([("ZUNIONSTORE", "day:0", 5, *(f"day:{day}" for day in range(5)))])
    return sent, b":%d\r\n" % (5 * count), ("ZSCORE", "day:0", "player:1"), b"1"


def script(client: Client, count: int) -> Trial:
    fill(client, count, "redis.call('hset', 'job:' .. n, 'state', 'done') redis.call('rpush', 'done', n)")
    return packed([("EVAL", CLEAR, 1, "done")]), b":%d\r\n" % count, ("EXISTS", "job:0", "done"), 0


def set_value(client: Client, count: int) -> Trial:
    return packed([("SET", "page", b"x" * (100 * count), "NX")]), b"+OK\r\n", ("STRLEN", "page"), 100 * count


def get_value(client: Client, count: int) -> Trial:
    value = b"x" * (100 * count)
    client("SET", "page", value)
    return packed([("GET", "page")]), b"$%d\r\n%s\r\n" % (len(value), value), ("EXISTS", "page"), 1


CASES: dict[str, Case] = {
    "MULTI of a million INCR": transaction,
    "DEL of a million keys": delete,
    "ZUNIONSTORE of five million members": union,
    "a script over a million jobs": script,
    "SET of 100 MB": set_value,
    "GET of 100 MB": get_value,
}


@contextlib.contextmanager
def others(ports: list[int]) -> Iterator[None]:
    stop = threading.Event()

    def visit(n: int) -> None:
        with Client(ports[n % len(ports)]) as client:
            while not stop.wait(0.1):
                for reply in client("INCR", f"own:{n}"), client("GET", f"own:{n}"):
                    if isinstance(reply, Error):
                        raise SystemExit(f"another client got: {reply}")

    with ThreadPoolExecutor(16) as pool:
        visits = pool.map(visit, range(16))
        try:
            yield
        finally:
            stop.set()
        list(visits)


def perform(client: Client, trial: Trial) -> None:
    sent, expected, query, result = trial
    client.socket.sendall(sent)
    if (got := client.replies.peek(1)).startswith(b"-") or (got := client.replies.read(len(expected))) != expected:
        raise SystemExit(f"the reply ends with {got[-200:]!r}")
    if (found := client(*query)) != result:
        raise SystemExit(f"{query} gives {found}")


def peak(pid: int) -> int:
    """The most MiB since the last call."""
    kib = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return int(kib) >> 10


def timed(case: Case, count: int, ports: list[int], pid: int) -> tuple[float, float, int]:
    """Seconds at the first port, and the seconds of processor and the added MiB of one process."""
    with Client(ports[0]) as client:
        trial = case(client, count)
        wait(120, "the end of snapshots", lambda: b"save_in_progress:1" not in measure.command(ports[0], "INFO"))
        time.sleep(1)
        with others(ports):
            peak(pid)
            memory, processor, began = peak(pid), measure.cpu_seconds([pid]), time.monotonic()
            perform(client, trial)
            return time.monotonic() - began, measure.cpu_seconds([pid]) - processor, peak(pid) - memory


@contextlib.contextmanager
def three_nodes() -> Iterator[tuple[Cluster, list[int]]]:
    """Yields the ids too, the leader's first."""
    with Cluster(3) as cluster:
        settle(cluster)
        yield cluster, sorted(cluster.ids, key=lambda i: cluster.client[i] != port_of(cluster))
        wait(60, "equal digests", lambda: len({cluster.info(i)["digest"] for i in cluster.alive()}) == 1)


def ours(case: Case, count: int, is_at_leader: bool) -> tuple[float, float, int]:
    with three_nodes() as (cluster, ids):
        term, ports = cluster.info(1)["term"], [cluster.client[i] for i in (ids if is_at_leader else ids[::-1])]
        figures = timed(case, count, ports, cluster.processes[ids[0]].pid)
        if cluster.info(1)["term"] != term:
            raise SystemExit("\n".join([*map(cluster.log, ids), f"{case.__name__} has cost an election"]))
        return figures


def chosen(options: argparse.Namespace) -> dict[str, Case]:
    return {name: case for name, case in CASES.items() if re.search(options.only, name)}


def cost_table(columns: list[str], figures: dict[str, list[tuple[float, float, int]]]) -> str:
    rows = [[name, *(f"{a:.2f}; {b:.2f}; {c}" for a, b, c in row)] for name, row in figures.items()]
    return str(measure.table(["s; processor, s; MiB", *columns], rows))


def cost(options: argparse.Namespace) -> Result:
    figures, syncs = {}, ("--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")
    for name, case in chosen(options).items():
        with valkey(options.valkey, *syncs, "--busy-reply-threshold", "60000") as (port, pid):
            theirs = timed(case, 10**6, [port], pid)
        figures[name] = [ours(case, 10**5, True), ours(case, 10**6, True), ours(case, 10**6, False), theirs]
        measure.say(f"{name}: {figures[name]}")
    return cost_table(["a tenth", "leader", "follower", "Valkey"], figures), figures


def check(options: argparse.Namespace) -> Result:
    figures = {name: [ours(case, 10**6, True), ours(case, 10**6, False)] for name, case in chosen(options).items()}
    return cost_table(["leader", "follower"], figures), figures


def survive(case: Case, entries: int) -> float:
    """Kills the leader once its log has grown by so many entries."""
    with three_nodes() as (cluster, ids), Client(cluster.client[ids[1]]) as client, ThreadPoolExecutor() as pool:
        trial, began = case(client, 10**6), time.monotonic()
        last = int(cluster.info(ids[0])["last_index"])
        running = pool.submit(perform, client, trial)
        while int(cluster.info(ids[0])["last_index"]) < last + entries and not running.done():
            time.sleep(0.005)
        if running.done():
            raise SystemExit(f"{case.__name__} has ended before the kill")
        cluster.kill(ids[0])
        running.result()
        return time.monotonic() - began


def kill(options: argparse.Namespace) -> Result:
    middle: dict[Case, int] = {get_value: 0, set_value: 40}
    figures = {name: survive(case, middle.get(case, 1)) for name, case in chosen(options).items()}
    return measure.table(["ran once", "s"], [[name, f"{took:.2f}"] for name, took in figures.items()]), figures


if __name__ == "__main__":
    parser = measure.arguments(__doc__, 1)
    parser.add_argument("--only", metavar="REGEX", default="", help="the commands with such names")
    run_parts(parser, {"cost": cost, "check": check, "kill": kill}, with_valkey={"cost"})
