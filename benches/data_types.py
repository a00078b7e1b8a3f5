#!/usr/bin/env python3
"""Hashes, lists, sets and sorted sets beside one Valkey node. Keys, fields and members have 16 bytes.

speed    Three nodes of Quorate and one of Valkey with appendfsync always, in turns. Collections are 100 keys of
         1,000 elements, strings 100,000 keys. Ratios are those of the same round. The last column divides by
         Quorate's own SET or GET.
others   The same servers with HyperLogLogs, places, functions and DUMP. Needs redis-benchmark.
large    A write to one key of 10,000,000 elements, divided by the same write to one key of 1,000. One node that
         saves no snapshots, and one connection with 512 commands in flight, so that the store's share is large.
memory   Growth of the resident memory of one new node. Quorate's log in memory is subtracted, and shown.
         Valkey keeps no log here. Scores are random integers of up to 12 digits.
"""

import argparse
import os
import shutil
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import measure
from measure import Cluster, Server, Spread, bench, command, cpu_seconds, patiently, port_of, say
from servers import settle

# Each command with the command on strings that it is compared with.
COMMANDS = {
    "set": "set", "hset": "set", "lpush": "set", "lpop": "set", "sadd": "set", "zadd": "set",
    "get": "get", "hget": "get", "zscore": "get", "lrange": "get",
}  # fmt: skip
CONNECTIONS = 64
PIPELINES = (16, 1)
STRINGS = 100_000

# For each type, writes that keep the size of a key.
WRITES = {"hash": "hset", "list": "lpush,lpop", "set": "sadd,srem", "sorted set": "zadd"}
SMALL = 1000

Result = tuple[str, dict[str, Any]]


@contextmanager
def valkey(binary: str, *flags: str) -> Iterator[tuple[int, int]]:
    """Yields the port and the process."""
    with Server() as server:
        [port] = measure.free_ports(1)
        server.spawn(binary, "--port", str(port), "--bind", "127.0.0.1", "--dir", server.dir, "--save", "", *flags)
        server.await_port(port)
        yield port, server.processes[0].pid


def run_parts(
    parser: argparse.ArgumentParser, parts: Mapping[str, Callable[[argparse.Namespace], Result]], with_valkey: set[str]
) -> dict[str, Any]:
    """Runs the parts that the command line names, and prints their tables."""
    parser.add_argument("parts", nargs="+", choices=parts)
    parser.add_argument("--valkey", metavar="BINARY", default="valkey-server", help="(valkey-server)")
    options = measure.parsed(parser)
    if with_valkey & set(options.parts) and not shutil.which(options.valkey):
        parser.error(f"{options.valkey} is not there: see benches/README.md, or give --valkey BINARY")
    figures = {}
    for part in options.parts:
        table, figures[part] = parts[part](options)
        print(f"{table}\n", flush=True)
    measure.report(options, measure.machine(), figures)
    return figures


def ratio(ours: list[float], theirs: list[float]) -> str:
    return str(Spread.of([a / b for a, b in zip(ours, theirs, strict=True)]).text(".2f"))


def rate(options: argparse.Namespace, server: Cluster | int, name: str, pipeline: int) -> float:
    flags: dict[str, object] = {"command": name}
    if name in ("set", "get"):
        flags = {"reads": 100 * (name == "get"), "keys": STRINGS}
    elif name == "lpop":
        # A faster server ends its measurement early.
        flags["elements"] = options.seconds * (8000 if pipeline > 1 else 2000)
    flags |= {"connections": CONNECTIONS, "pipeline": pipeline, "value_bytes": options.value_bytes}

    def run() -> float:
        port = server if isinstance(server, int) else port_of(server)
        return float(bench(port, warm_up=0, seconds=options.seconds, **flags)["per_second"])

    return float(patiently(run))


def speed(options: argparse.Namespace) -> Result:
    rates: dict[str, list[float]] = defaultdict(list)
    with Cluster(3) as cluster, valkey(options.valkey, "--appendonly", "yes", "--appendfsync", "always") as (port, _):
        settle(cluster)
        servers: dict[str, Cluster | int] = {"quorate": cluster, "valkey": port}
        for each in (port_of(cluster), port):
            measure.load(each, STRINGS, options.value_bytes)
        for number in range(options.rounds):
            say(f"round {number + 1} of {options.rounds}")
            for pipeline in PIPELINES:
                for name in measure.order(options.commands, number):
                    for server in measure.order(list(servers), number):
                        rates[f"{server} {name} {pipeline}"].append(rate(options, servers[server], name, pipeline))
    rows = []
    for pipeline in PIPELINES:
        for name in options.commands:
            ours, theirs = (rates[f"{server} {name} {pipeline}"] for server in servers)
            medians = [f"{Spread.of(each).median:,.0f}" for each in (ours, theirs)]
            own = rates.get(f"quorate {COMMANDS[name]} {pipeline}") if name != COMMANDS[name] else None
            title = f"{name.upper()}, {CONNECTIONS} connections, {pipeline} deep"
            rows.append([title, *medians, ratio(ours, theirs), ratio(ours, own) if own else ""])
    return measure.table(["a second", "quorate", "valkey", "÷ valkey", "÷ SET or GET"], rows), rates


# A drawn number has twelve digits, and is below 100,000.
OTHERS = {
    "PFADD": "PFADD seen __rand_int__",
    "PFCOUNT": "PFCOUNT seen",
    "GEOADD": "GEOADD places __rand_int__e-4 __rand_int__e-4 __rand_int__",
    "GEOSEARCH": "GEOSEARCH places FROMLONLAT __rand_int__e-4 __rand_int__e-4 BYRADIUS 10 km ASC",
    "FCALL": "FCALL count 1 __rand_int__",
    "DUMP": "DUMP hash",
}
LIBRARY = "#!lua name=bench\nredis.register_function('count', function(keys) return redis.call('incr', keys[1]) end)"


def others(options: argparse.Namespace) -> Result:
    rates: dict[str, list[float]] = defaultdict(list)
    with Cluster(3) as cluster, valkey(options.valkey, "--appendonly", "yes", "--appendfsync", "always") as (port, _):
        settle(cluster)
        ports = {"quorate": port_of(cluster), "valkey": port}
        for each in ports.values():
            command(each, "FUNCTION", "LOAD", LIBRARY)
            command(each, "HSET", "hash", *(f"{n:016}" for n in range(20)))
        for number in range(options.rounds):
            for name, words in OTHERS.items():
                for server in measure.order(list(ports), number):
                    line = f"redis-benchmark --csv -h 127.0.0.1 -p {ports[server]} -c 64 -P 16 -n 60000 -r 100000"
                    said = subprocess.check_output([*line.split(), *words.split()], text=True)
                    rates[f"{server} {name}"].append(float(said.splitlines()[-1].split('","')[1]))
    rows = []
    for name in OTHERS:
        ours, theirs = (rates[f"{server} {name}"] for server in ports)
        rows.append([name, f"{Spread.of(ours).median:,.0f}", ratio(ours, theirs)])
    return measure.table(["64 connections, 16 deep", "a second", "÷ valkey"], rows), rates


def lone_node() -> Cluster:
    return Cluster(1, "--snapshot-log-bytes", "none")


def write_cost(node: Cluster, writes: str, elements: int, requests: int) -> tuple[float, float]:
    """Microseconds of one write: of the node's processor time, and of the clock."""
    pids = [node.processes[1].pid]
    flags = {"command": writes, "keys": 1, "elements": elements, "value_bytes": 16, "connections": 1, "pipeline": 512}
    before = cpu_seconds(pids)
    run = bench(port_of(node), warm_up=0, requests=requests, seed=time.time_ns(), **flags)
    return (cpu_seconds(pids) - before) * 1e6 / requests, 1e6 / run["per_second"]


def large(options: argparse.Namespace) -> Result:
    costs: dict[str, list[tuple[float, float]]] = defaultdict(list)
    sizes = (SMALL, 10 * options.million)
    rows = []
    for kind, writes in WRITES.items():
        say(f"a large {kind}")
        with lone_node() as first, lone_node() as second:
            nodes = list(zip(sizes, (first, second), strict=True))
            for elements, node in nodes:
                # The first run fills the key.
                write_cost(node, writes, elements, 2)
            for number in range(options.rounds):
                for elements, node in measure.order(nodes, number):
                    costs[f"{kind} {elements}"].append(write_cost(node, writes, elements, 100_000))
        (few_cpu, few_clock), (many_cpu, many_clock) = (
            map(list, zip(*costs[f"{kind} {elements}"], strict=True)) for elements in sizes
        )
        medians = [f"{Spread.of(each).median:.2f}" for each in (few_cpu, many_cpu)]
        rows.append([writes.upper(), *medians, ratio(many_cpu, few_cpu), ratio(many_clock, few_clock)])
    head = ["µs of processor time", *(f"{elements:,} elements" for elements in sizes), "ratio", "ratio by the clock"]
    return measure.table(head, rows), costs


def resident(pid: int) -> int:
    with open(f"/proc/{pid}/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def growth(port: int, pid: int, writes: str, keys: int, elements: int) -> int:
    """The bytes by which a server grows when it is filled."""
    flags = {"command": writes, "value_bytes": 16, "connections": 1, "warm_up": 0, "requests": 2}
    # The first commands of a type load its code.
    bench(port, keys=1, elements=1, **flags)
    time.sleep(0.5)
    before = resident(pid)
    bench(port, keys=keys, elements=elements, **flags)
    assert int(command(port, "DBSIZE")) == keys
    # The command returns freed memory every 10 s.
    time.sleep(11)
    return resident(pid) - before


def memory(options: argparse.Namespace) -> Result:
    figures, rows = {}, []
    for keys, elements in ((1, options.million), (options.million, 5)):
        for kind, writes in WRITES.items():
            title = f"{kind}, {keys:,} of {elements:,} elements"
            say(title)
            with lone_node() as node:
                grown = growth(port_of(node), node.processes[1].pid, writes, keys, elements)
                log = int(node.info(1)["log_memory"])
            with valkey(options.valkey) as (port, pid):
                theirs = growth(port, pid, writes, keys, elements)
            ours = grown - log
            figures[title] = {"quorate": ours, "log": log, "valkey": theirs}
            each = [f"{size / options.million:.1f}" for size in (ours, theirs)]
            rows.append([title, *each, f"{ours / theirs:.2f}", f"{log / options.million:.1f}"])
    head = ["bytes an element of one key, or a key of many", "quorate", "valkey", "÷ valkey", "quorate's log"]
    return measure.table(head, rows), figures


PARTS = {"speed": speed, "others": others, "large": large, "memory": memory}


def main() -> None:
    parser = measure.arguments(__doc__, 4)
    parser.add_argument("--seconds", type=int, default=1, help="speed: in each cell (1)")
    parser.add_argument("--value-bytes", type=int, default=16, help="speed: of strings, hashes and lists (16)")
    parser.add_argument("--commands", nargs="+", choices=COMMANDS, default=list(COMMANDS), help="speed: only these")
    parser.add_argument("--million", type=int, default=1_000_000, help="large, memory: a smaller number, for a trial")
    run_parts(parser, PARTS, with_valkey={"speed", "others", "memory"})


if __name__ == "__main__":
    main()
