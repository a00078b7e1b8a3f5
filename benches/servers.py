#!/usr/bin/env python3
"""Quorate on three nodes beside servers that anyone can install, all on this machine and in one run: writes (each on a majority of disks before its reply) and
reads (linearizable; and by leases, which trust clocks), 16-byte keys, 100-byte values.

  redis 1           redis-server on one node, with a sync before each reply: nothing is replicated
  redis 3 + WAIT    a master and two replicas, each with appendfsync always, and WAIT 1 behind each write: on two of three disks before it counts.
                    A replica acknowledges what it has synced, so that this is what WAITAOF 1 1 of newer versions asks for. Reads of a master are those of one node
  relay             whatever --relay and --relay-lease start: a server to measure against that somebody else supplies, such as one that does nothing but parse, send
                    and sync. It speaks RESP at {port} (the next two ports are free, too) and keeps its files in {dir}

With --value-bytes 1KiB,100KiB the same servers take values of these lengths, over 1, 16 and 64 connections, and what is reported includes the 99th percentile.
They then run through all rounds, and a cluster is first written to until it has saved two snapshots. With --new each round has new servers instead.

With --other BINARY two builds of Quorate are measured instead, this one and that one, and nothing else. Ten rounds of it take 11 minutes:

  benches/servers.py --other OLD/target/release/quorate --rounds 10

In each round all servers are started anew, and each cell is measured on one after the other: what disturbs the machine for minutes disturbs all, and over four
rounds (or six, where three are beside each other) each follows each other one equally often. Ratios are those of the same round. What is not installed or not given
is left out."""
import contextlib, itertools, os, shutil, tempfile
from measure import Cluster, Redis, Relay, Spread, arguments, bench, cpu_seconds, load, machine, order, parsed, patiently, port_of, report, say, table, wait
from recipe import certificates

CELLS = [(1, 1), (64, 1), (256, 1), (64, 16)]
KEYS = 100_000
SMALL = 100

# What is asked of longer values, and bytes of all of them.
LONG_CELLS = [(1, 1), (16, 1), (64, 1)]
STATE = 100 << 20


def length(text):
    """100, 10KiB or 1MiB."""
    for unit, factor in (("KiB", 1 << 10), ("MiB", 1 << 20)):
        if text.endswith(unit):
            return int(text[:-len(unit)]) * factor
    return int(text)


def lengths(text):
    return {word: length(word) for word in text.split(",")}


def keys_of(size):
    return max(1, min(KEYS, STATE // size))


def settle(server):
    """A cluster that has just been made is still writing the next files of its logs."""
    if isinstance(server, Cluster):
        ready = lambda i: sum(name.startswith("spare-0") for name in os.listdir(server.data_dir(i))) >= 2
        wait(60, "spare segments", lambda: all(ready(i) for i in server.ids))


def with_tls(directory):
    """Contestants with the same keys on every connection, and a client that shows a certificate."""
    files = certificates(directory)
    app = {"tls_ca_cert_file": files["tls-ca-cert-file"], "tls_cert_file": f"{directory}/app.crt", "tls_key_file": f"{directory}/app.key"}
    # This script asks for the leader in plain text.
    flags = [f"--{name}={file}" for name, file in files.items()] + ["--tls-mode=accept"]
    both = [("quorate", lambda: Cluster(3, *flags), app), ("without TLS", lambda: Cluster(3), {}), ("redis 1", lambda: Redis(0, files), app)]
    return {"SET": [*both, ("redis 3 + WAIT", lambda: Redis(2, files), app | {"wait": 1})], "GET": both}


def contestants(a):
    """What each kind of row is measured on: the name, what starts it, and flags of the load."""
    lease = ("--lease-ms", str(a.lease_ms))
    if a.other:
        def builds(*flags):
            return [("quorate", lambda: Cluster(3, *flags), {}), ("other", lambda: Cluster(3, *flags, binary=a.other), {})]
        return {"SET": builds(), "GET": builds(), "GET by lease": builds(*lease)}
    redis = shutil.which("redis-server")
    every = {
        "SET": [("quorate", lambda: Cluster(3), {}),
                ("relay", a.relay and (lambda: Relay(a.relay)), {}),
                ("redis 1", redis and Redis, {}),
                ("redis 3 + WAIT", redis and (lambda: Redis(2)), {"wait": 1})],
        "GET": [("quorate", lambda: Cluster(3), {}),
                ("relay", a.relay and (lambda: Relay(a.relay)), {}),
                ("redis 1", redis and Redis, {})],
        "GET by lease": [("quorate", lambda: Cluster(3, *lease), {}),
                         ("relay", a.relay_lease and (lambda: Relay(a.relay_lease)), {})],
    }
    return {row: [entry for entry in entries if entry[1]] for row, entries in every.items()}


def age(server, size):
    """Writes until a cluster overwrites the old files of its log, as it does for the rest of its life, and as a relay does from its start."""
    while isinstance(server, Cluster) and min(int(server.info(i)["snapshots_saved"]) for i in server.ids) < 2:
        patiently(lambda: load(port_of(server), keys_of(size), size))


def frees_space(pid):
    """Whether a node still has a removed file open."""
    try:
        return any(os.readlink(entry.path).endswith(" (deleted)") for entry in os.scandir(f"/proc/{pid}/fd"))
    except FileNotFoundError:
        # A descriptor was closed meanwhile: look again.
        return os.path.exists(f"/proc/{pid}/fd")


def await_snapshots(servers):
    """A snapshot that one cell has begun, and the removal of the log before it, must not slow down another server's."""
    clusters = [server for server in servers if isinstance(server, Cluster)]
    wait(60, "the snapshots", lambda: all(c.info(i).get("rdb_bgsave_in_progress") != "1" for c in clusters for i in c.ids))
    wait(120, "removed files", lambda: not any(frees_space(c.processes[i].pid) for c in clusters for i in c.ids))


def processor_seconds(server):
    """Of a cluster's leader, and of one follower."""
    if not isinstance(server, Cluster):
        return 0, 0
    seconds = {i: cpu_seconds([server.processes[i].pid]) for i in server.ids}
    return seconds.pop(server.leader()), sum(seconds.values()) / len(seconds)


def measure(a, server, row, **flags):
    """Commands in a second; the median and the 99th percentile of their times, and the processor time of one at leader and follower, in µs."""
    before = processor_seconds(server)
    run = bench(port_of(server), reads=0 if row == "SET" else 100, seconds=a.seconds, warm_up=a.warm_up, **flags)
    commands = run["per_second"] * (a.seconds + a.warm_up)
    spent = [(end - start) / commands * 1e6 for start, end in zip(before, processor_seconds(server))]
    kind = run["writes" if row == "SET" else "reads"]
    assert kind["not_found"] == 0
    return run["per_second"], kind["latency_us"]["p50"], kind["latency_us"]["p99"], *spent


def rounds(a, numbers, rows, cells, size, found):
    """These rounds, on the same servers."""
    keys, long = keys_of(size), size != SMALL
    with contextlib.ExitStack() as stack:
        running = {}
        for row, entries in rows.items():
            for name, start, flags in entries:
                # The same servers answer writes and reads.
                place = (name, row == "GET by lease")
                if place not in running:
                    server = running[place] = stack.enter_context(start())
                    patiently(lambda: load(port_of(server), keys, size, **flags | {"wait": None}))
                    if long and not a.new:
                        age(server, size)
                        await_snapshots([server])
                    settle(server)
        for number, (row, entries), (connections, pipeline) in itertools.product(numbers, rows.items(), cells):
            for name, _, flags in order(entries, number):
                server = running[name, row == "GET by lease"]
                await_snapshots(other for other in running.values() if other is not server)
                figures = patiently(lambda: measure(a, server, row, connections=connections, pipeline=pipeline, keys=keys, value_bytes=size, **flags))
                found.setdefault((row, size, connections, pipeline), {}).setdefault(name, []).append(figures)
                say(f"round {number + 1}: {row}{f' {size}' if long else ''} {connections} × {pipeline}: {name}: {figures[0]:,.0f}/s, p50 {figures[1]:,.0f}, p99 {figures[2]:,.0f} µs")


def main():
    parser = arguments(__doc__, rounds=3)
    parser.add_argument("--seconds", type=int, help="measured in each cell (5, after one of warm-up; with --other, --tls or --value-bytes 2, without)")
    parser.add_argument("--other", metavar="BINARY", help="another build of the same command, to compare this one with")
    parser.add_argument("--relay", metavar="COMMAND", help="starts the relay: 'COMMAND … {port} … {dir} …'")
    parser.add_argument("--relay-lease", metavar="COMMAND", help="... one that answers reads without asking its followers")
    parser.add_argument("--lease-ms", type=int, default=100, help="Quorate's --lease-ms for reads by leases (100)")
    parser.add_argument("--value-bytes", metavar="LIST", type=lengths, default={}, help="values of these lengths instead of 100 bytes, such as 1KiB,1MiB")
    parser.add_argument("--new", action="store_true", help="with --value-bytes: clusters in their first seconds, whose log files still grow")
    parser.add_argument("--connections", metavar="LIST", help="one command in flight on each of so many connections, instead of the usual cells")
    parser.add_argument("--against", metavar="NAMES", help="only these of the other servers, such as 'relay,redis 1'")
    parser.add_argument("--rows", metavar="NAMES", help="only these kinds of commands, such as 'SET,GET'")
    parser.add_argument("--tls", action="store_true", help="Quorate and Redis with TLS on all connections, beside Quorate without")
    a = parsed(parser)
    if a.other and not os.access(a.other, os.X_OK):
        parser.error(f"{a.other} is not there")
    # Ten rounds of a comparison are worth more than the same time in a few long ones.
    a.warm_up, a.seconds = (0, a.seconds or 2) if a.other or a.tls or a.value_bytes else (1, a.seconds or 5)
    keys = tempfile.TemporaryDirectory(prefix="quorate-keys-")
    rows, found = with_tls(keys.name) if a.tls else contestants(a), {}
    if a.against is not None:
        rows = {row: [entry for entry in entries if entry[0] in ["quorate", *a.against.split(",")]] for row, entries in rows.items()}
    if a.rows:
        rows = {row: entries for row, entries in rows.items() if row in a.rows.split(",")}
    cells = LONG_CELLS if a.value_bytes else CELLS
    if a.connections:
        cells = [(int(count), 1) for count in a.connections.split(",")]
    for size in a.value_bytes.values():
        for numbers in ([[number] for number in range(a.rounds)] if a.new else [range(a.rounds)]):
            rounds(a, numbers, rows, cells, size, found)
    for number in range(0 if a.value_bytes else a.rounds):
        rounds(a, [number], rows, cells, SMALL, found)
    names = [name for name, *_ in next(iter(rows.values()))]
    others = [name for name in names if name != "quorate"]
    lines, ratios, figures = [], [], []
    words = {size: word for word, size in a.value_bytes.items()}
    for (row, size, connections, pipeline), by_name in found.items():
        cell = f"{row}, {words[size]}, {connections}" if words else f"{row}, {connections} × {pipeline}"
        def rate(name):
            if name not in by_name:
                return ""
            rates, medians, worst, *_ = zip(*by_name[name])
            times = [medians, worst] if words else [medians]
            return f"{Spread.of(rates).text(',.0f')}, {'; '.join(f'{Spread.of(of).median / 1000:.2f}' for of in times)} ms"
        def ratio(name):
            if name not in by_name:
                return ""
            pairs = list(zip(by_name["quorate"], by_name[name]))
            rates = Spread.of([own[0] / other[0] for own, other in pairs]).text(".2f")
            return f"{rates}; {Spread.of([own[2] / other[2] for own, other in pairs]).text('.1f')}" if words else rates
        spent = [f"{Spread.of([run[at] for run in by_name['quorate']]).median:.1f}" for at in (3, 4)]
        lines.append([cell, *map(rate, names), *spent])
        ratios.append([cell, *map(ratio, others)])
        figures.append({"row": row, "value_bytes": size, "connections": connections, "pipeline": pipeline,
                        "servers": {name: dict(zip(("per_second", "p50_us", "p99_us", "leader_cpu_us", "follower_cpu_us"), map(list, zip(*runs)))) for name, runs in by_name.items()}})
    text = (f"{machine()}. Connections × commands in flight on each; {a.rounds} rounds of {a.seconds} s in each cell: commands in a second, median (least–most), "
            f"and the median time of one{', then the 99th percentile' if words else ''}.\n\n{table(['', *names, 'leader, CPU µs', 'follower'], lines)}\n\nQuorate's commands in a second, in units of the others' in the same round:\n\n"
            f"{'Behind the semicolon: the same of the 99th percentile.' + chr(10) * 2 if words else ''}{table(['', *(f'÷ {name}' for name in others)], ratios)}")
    report(a, text, {"cells": figures})


if __name__ == "__main__":
    main()
