#!/usr/bin/env python3
"""Whether nodes keep to the page on limits.

  soak     Three nodes bear all clients of greedy.py at once, beside 16 that behave. Each node is in a cgroup, with the
           maxmemory that the manual's rule gives. A follower is killed once a minute, and all restart at the end. Fails
           if the kernel ends a node, an election is held, no snapshot is sent, no key is evicted, a directory
           exceeds its rule, or a client that behaves gets an error other than OOM.
  full     Three nodes in cgroups, with default settings, are filled until they refuse writes. Clients go on writing
           during a slow backup and snapshots. Then all nodes are killed and restarted, and half of the keys are
           deleted. Shows the most memory in each stage, for each shape of data. Fails if the kernel ends a node.
  thin     Three such nodes are filled, and then clients remove or move half of the data, in random order. That takes
           memory before it frees any. Shows the most memory, also after a restart, and the longest time of 10,000
           writes. Fails if the kernel ends a node, an election is held, or a removal gets an error.
  small    One node has only 128 MiB. While it is half empty, a client asks for a union that cannot fit. When it is
           full, twelve clients send removals of several MiB, and halve those that are refused. Fails if the kernel
           ends the node, or if the replies do not count every removed member once.
  disk     The largest directory while one key of 100 KB is overwritten, and while 100 MiB of them are, at full speed.
  scale    Processor time and memory of one node for each key, subscription and waiter, and at ten times as many.
  freed    The most processor time that the event loop takes for one write, after FLUSHALL has freed 1,800,000 keys.
  cache    The share of hits beside Valkey's with as many keys held. Keys are drawn by Zipf's law from 200,000, read
           at all three nodes in turn, and written after a miss.
"""

import argparse
import contextlib
import functools
import itertools
import os
import random
import resource
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import greedy
import measure
from allocators import resident
from comeback import stay_away
from data_types import Result, run_parts, valkey
from greedy import GREEDY, MIB, Client, behave
from measure import Bench, Cluster, load, port_of, wait
from servers import settle


class Confined(Cluster):
    """A cluster with each node in a new cgroup below `parent`."""

    def __init__(self, parent: Path, memory: int, nodes: int = 3) -> None:
        super().__init__(nodes)
        self.groups = {i: parent / f"quorate-{os.getpid()}-{i}" for i in self.ids}
        for group in self.groups.values():
            group.mkdir()
            file = "memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes"
            (group / file).write_text(str(memory))

    def host(self, i: int) -> tuple[str, list[str]]:
        return "127.0.0.1", ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.groups[i])]

    def __exit__(self, *error: object) -> None:
        super().__exit__(*error)
        for group in self.groups.values():
            group.rmdir()


def own_cgroup() -> Path:
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return Path("/sys/fs/cgroup" + ("/memory" + paths["memory"] if "memory" in paths else paths[""]))


def largest_directory(cluster: Cluster, goes_on: Callable[[], bool]) -> int:
    most = 0
    while goes_on():
        with contextlib.suppress(FileNotFoundError):
            for i in cluster.ids:
                most = max(most, sum(file.stat().st_blocks * 512 for file in os.scandir(cluster.data_dir(i))))
        time.sleep(0.1)
    return most


def incidents(cluster: Cluster) -> list[str]:
    """The logs of all nodes in the order of time, without what each greedy client causes."""
    lines = (line for log in Path(cluster.dir).glob("n*.log") for line in log.read_text(errors="replace").splitlines())
    return sorted(line for line in lines if " audit: " not in line and "connection of client" not in line)


def soak(options: argparse.Namespace) -> Result:
    memory = options.memory_mib * MIB
    maxmemory = (memory - min(memory // 8, 256 * MIB) - 96 * MIB) * 2 // 5
    most_disk, greedy.FILL = 6 * maxmemory + 1536 * MIB, max(greedy.FILL, maxmemory // 800)
    with Confined(options.cgroup or own_cgroup(), memory) as cluster, ThreadPoolExecutor(len(GREEDY) + 17) as pool:
        settle(cluster)
        for setting in (f"maxmemory {maxmemory}", "maxmemory-policy allkeys-lru", "notify-keyspace-events KEA"):
            measure.command(port_of(cluster), "CONFIG", "SET", *setting.split())
        term, end = int(cluster.info(1)["term"]), time.monotonic() + options.seconds
        visits, errors, infos = Counter[str](), Counter[str](), list[dict[str, str]]()
        restarted, restarts_have_ended = cluster.leader() % 3 + 1, threading.Event()

        def repeat(client: Callable[[int], list[str] | None]) -> None:
            ports = [port for i, port in cluster.client.items() if i != restarted or client is not behave]
            while time.monotonic() < end or not restarts_have_ended.is_set():
                try:
                    errors.update(client(random.choice(ports)) or [])
                except OSError as error:
                    errors.update([repr(error)] * (client is behave))
                visits[client.__name__] += 1
                time.sleep(0.1 if client is behave else 2)

        def kill(nodes: list[int]) -> None:
            # The terms are read first, because the others hold an election while a killed leader frees its memory.
            infos.extend(cluster.info(i) for i in nodes if i in cluster.alive())
            for i in nodes:
                if i in cluster.alive():
                    cluster.kill(i)
                else:
                    errors[f"node {i} has ended"] += 1

        def restart_follower() -> None:
            try:
                while time.monotonic() + 60 < end:
                    time.sleep(35)
                    kill([restarted])
                    stay_away(cluster, 20)
                    cluster.start(restarted)
            finally:
                restarts_have_ended.set()

        running = [pool.submit(restart_follower), *(pool.submit(repeat, it) for it in [*GREEDY, *[behave] * 16])]
        disk = largest_directory(cluster, lambda: not all(it.done() for it in running))
        for each in running:
            each.result()
        kill(cluster.ids)
        for i in cluster.ids:
            cluster.start(i)
        figures = {
            "elections": max(int(it["term"]) for it in infos) - term,
            "errors but OOM": sum(count for text, count in errors.items() if not text.startswith("OOM")),
        }
        has_failed = any(figures.values()) or disk > most_disk
        cluster.leader()
        wait(60, "equal replicas", lambda: len({cluster.info(i)["digest"] for i in cluster.ids}) == 1)
        infos += map(cluster.info, cluster.ids)
        figures[f"most memory of {memory >> 20} MiB"] = max(int(it["used_memory_peak"]) for it in infos) >> 20
        figures[f"largest directory of {most_disk >> 20} MiB"] = disk >> 20
        for name in ("evicted_clients", "evicted_keys", "process_stalls", "snapshots_installed"):
            figures[name] = sum(int(it[name]) for it in infos)
        table = measure.table(["", ""], [*figures.items(), *errors.items(), *visits.items()])
        if has_failed or not (figures["snapshots_installed"] and figures["evicted_keys"]):
            raise SystemExit("\n".join([*incidents(cluster), table]))
    return table, figures


# The inline command that writes the key with a given number.
SHAPES = {
    **{f"{size}": b"SET key:%012d " + b"v" * size for size in (16, 100, 1000)},
    "ttl": b"SET key:%012d " + b"v" * 16 + b" EX 86400",
    "hash": b"HSET key:%012d name somebody mail somebody@example.com visits 12",
}


# For each shape, the command that adds an item, and the command that removes or moves it.
MEMBER = b"m" * 60 + b"%012d"
THINNED = {
    "set": (b"SADD key " + MEMBER, b"SREM key " + MEMBER),
    "sorted set": (b"ZADD key 1 " + MEMBER, b"ZREM key " + MEMBER),
    "hashes": (
        b"HSET key:%012d " + b" ".join(b"f%d %s" % (n, b"v" * 50) for n in range(20)),
        b"HDEL key:%012d f1 f2 f3 f4 f5 f6",
    ),
    "large hashes": (
        b"HSET key:%012d " + b" ".join(b"%d %s" % (n, b"v" * 100) for n in range(64)),
        b"HDEL key:%012d " + b" ".join(b"%d" % n for n in range(24)),
    ),
    "moved keys": (SHAPES["100"], b"MOVE key:%012d 1"),
}


def flood(port: int, command: bytes, numbers: Sequence[int]) -> tuple[int, set[str]]:
    """Sends `command` for each number in four pipelines, up to a lasting error. Returns successes and errors."""

    def send(lane: int) -> list[object]:
        replies: list[object] = []
        with Client(port) as client:
            for first in range(lane * 500, len(numbers), 2000):
                batch = numbers[first : first + 500]
                client.socket.sendall(b"".join(command % n + b"\r\n" for n in batch))
                replies += [client.read() for _ in batch]
                if isinstance(replies[-1], greedy.Error):
                    break
        return replies

    with ThreadPoolExecutor(4) as pool:
        replies = list(itertools.chain(*pool.map(send, range(4))))
    errors = [it for it in replies if isinstance(it, greedy.Error)]
    return len(replies) - len(errors), {it.split()[0] for it in errors}


def sample_memory(cluster: Confined, samples: list[int]) -> None:
    """Keeps appending the anonymous memory of each node in MiB, until the cgroups are gone."""
    with contextlib.suppress(OSError):
        while True:
            for group in cluster.groups.values():
                stat = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
                samples.append(int(stat.get("anon") or stat["rss"]) >> 20)
            time.sleep(0.01)


def watch_memory(cluster: Confined) -> Callable[[], int]:
    """Returns a function that gives the most memory in MiB that any node has had since its last call."""

    def peak() -> int:
        time.sleep(0.1)
        most = max(samples)
        samples.clear()
        return most

    samples: list[int] = []
    threading.Thread(target=sample_memory, args=(cluster, samples), daemon=True).start()
    return peak


def fill(cluster: Confined, command: bytes) -> int:
    """Sends `command` for the numbers from 0 on, until the nodes are full. Returns the number of successes."""
    settle(cluster)
    # A node that has refused writes frees what it can, and then takes more.
    end = 0
    while (filled := flood(port_of(cluster), command, range(end, 1 << 30)))[0] > end // 100 or filled[1] != {"OOM"}:
        end += filled[0]
        time.sleep(2)
    return end


def restart(cluster: Confined, peak: Callable[[], int]) -> object:
    """Kills all nodes, resets `peak`, starts them again, and waits until each has all keys. Returns their number."""
    with Client(port_of(cluster)) as client:
        keys = client("DBSIZE")
    for i in cluster.ids:
        assert i in cluster.alive()
        cluster.kill(i)
    peak()
    for i in cluster.ids:
        cluster.start(i)
    for port in cluster.client.values():
        wait(120, "all keys", functools.partial(has_keys, port, keys))
    return keys


def fill_and_restart(cluster: Confined, binary: str, command: bytes) -> list[object]:
    peak = watch_memory(cluster)
    end = fill(cluster, command)
    row: list[object] = [peak()]
    save = [binary, "snapshot", "save", "-", "--connect", f"127.0.0.1:{port_of(cluster)}"]
    with subprocess.Popen(save, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as backup:
        assert backup.stdout and backup.stdout.read(1)
        for write in (command, b"EXPIRE key:%012d 86400") * 2:
            flood(port_of(cluster), write, random.sample(range(end), end // 10))
            backup.stdout.read(MIB)
            for port in cluster.client.values():
                with Client(port) as client:
                    client("BGSAVE")
        while backup.stdout.read(MIB):
            pass
    row += [peak(), "given up" if backup.returncode else "whole"]
    keys = restart(cluster, peak)
    row.append(peak())
    _, errors = flood(port_of(cluster), b"UNLINK key:%012d", range(0, end, 2))
    assert not errors and len(cluster.alive()) == 3, errors
    return [keys, *row, peak()]


def has_keys(port: int, keys: object) -> bool:
    with contextlib.suppress(OSError), Client(port) as client:
        return client("DBSIZE") == keys
    return False


def full(options: argparse.Namespace) -> Result:
    rows = []
    for shape in options.shapes.split(","):
        with Confined(options.cgroup or own_cgroup(), options.memory_mib * MIB) as cluster:
            try:
                rows.append([shape, *fill_and_restart(cluster, options.quorate, SHAPES[shape])])
            except BaseException:
                print(*incidents(cluster), *rows, f"{shape}: the nodes {cluster.alive()} are alive", sep="\n")
                raise
    head = ["shape", "keys", "MiB when full", "with a backup", "the backup", "after a restart", "after deletions"]
    return measure.table(head, rows), {str(row[0]): row[1:] for row in rows}


def fill_and_thin(cluster: Confined, add: bytes, remove: bytes) -> list[object]:
    peak = watch_memory(cluster)
    end = fill(cluster, add)
    row: list[object] = [end, peak()]
    term, numbers, longest = cluster.info(1)["term"], random.sample(range(end), end // 2), 0.0
    with Client(port_of(cluster)) as reader:
        # This reply is never read, so the node has to keep the whole set as it is now, or give the reply up.
        reader.send([("SMEMBERS", "key")])
        for at in range(0, len(numbers), 10_000):
            began = time.monotonic()
            _, errors = flood(port_of(cluster), remove, numbers[at : at + 10_000])
            longest = max(longest, time.monotonic() - began)
            assert errors <= ({"OOM"} if remove.startswith(b"MOVE") else set()), errors
    assert cluster.info(1)["term"] == term, "an election was held"
    row += [peak(), f"{longest:.1f}"]
    restart(cluster, peak)
    return [*row, peak()]


def thin(options: argparse.Namespace) -> Result:
    rows = []
    for shape, commands in THINNED.items():
        with Confined(options.cgroup or own_cgroup(), options.memory_mib * MIB) as cluster:
            try:
                rows.append([shape, *fill_and_thin(cluster, *commands)])
            except BaseException:
                print(*incidents(cluster), *rows, f"{shape}: the nodes {cluster.alive()} are alive", sep="\n")
                raise
    head = ["shape", "items", "MiB when full", "while thinned", "longest 10,000 writes, s", "after a restart"]
    return measure.table(head, rows), {str(row[0]): row[1:] for row in rows}


def remove_members(port: int, numbers: list[int]) -> int:
    """Removes members in one command, or in halves if that is refused. Returns how many were removed."""
    # The node may also close the connection, because of maxmemory-clients.
    with Client(port) as client, contextlib.suppress(ConnectionError):
        reply = client("SREM", "key", *(MEMBER % n for n in numbers))
        if isinstance(reply, int):
            return reply
        assert str(reply).startswith("OOM"), reply
    assert len(numbers) > 1, "a single member cannot be removed"
    return remove_members(port, numbers[::2]) + remove_members(port, numbers[1::2])


def small(options: argparse.Namespace) -> Result:
    peaks = {}
    with Confined(options.cgroup or own_cgroup(), 128 * MIB, 1) as node, Client(port_of(node)) as client:
        peak = watch_memory(node)
        for first in range(0, 2_000_000, 10_000):
            assert client("SADD", "key", *range(first, first + 10_000)) == 10_000
        assert str(client("ZUNION", 2, "key", "key", "WITHSCORES")).startswith("OOM the read")
        peaks["a long union"] = peak()
    with Confined(options.cgroup or own_cgroup(), 128 * MIB, 1) as node, ThreadPoolExecutor(12) as pool:
        peak = watch_memory(node)
        # Some of these numbers are no members, because the pipelines of `fill` were refused at different points.
        numbers = random.sample(range(fill(node, THINNED["set"][0])), 12 * 41_000)
        with Client(port_of(node)) as client:
            [before] = client.all([("SCARD", "key")])
            removed = sum(pool.map(remove_members, [port_of(node)] * 12, [numbers[n::12] for n in range(12)]))
            assert client("SCARD", "key") == before - removed and removed > len(numbers) * 0.9, (before, removed)
        peaks["long removals"] = peak()
    return measure.table(["load", "most memory, MiB"], peaks.items()), peaks


def disk(_: argparse.Namespace) -> Result:
    sizes = {}
    for name, keys, requests, connections in (("one key", 1, 6000, 1), ("100 MiB", 1048, 40_000, 64)):
        flags = {"keys": keys, "requests": requests, "connections": connections, "value_bytes": 100_000}
        with Cluster(3) as cluster, Bench(port_of(cluster), reads=0, warm_up=0, **flags) as run:
            sizes[name] = largest_directory(cluster, run.is_running) >> 20
            run.end()
    return measure.table(["data", "largest directory, MiB"], sizes.items()), sizes


def add_keys(port: int, count: int, _: contextlib.ExitStack) -> None:
    load(port, count)


def add_subscriptions(port: int, count: int, stack: contextlib.ExitStack) -> None:
    stack.enter_context(Client(port)).subscribe(count)


def add_waiters(port: int, count: int, stack: contextlib.ExitStack) -> None:
    clients = [stack.enter_context(Client(port)) for _ in range(count)]
    for n, client in enumerate(clients):
        client.send([("BLPOP", f"queue:{n}", 0)])
    wait(60, "the waiters", lambda: b"blocked_clients:%d\r" % count in measure.command(port, "INFO", "clients"))
    stack.callback(lambda: [client.read() for client in clients])
    stack.callback(stack.enter_context(Client(port)).all, [("RPUSH", f"queue:{n}", "job") for n in range(count)])


def cost(add: Callable[[int, int, contextlib.ExitStack], None], count: int) -> tuple[float, float]:
    """Microseconds of the event loop, and bytes, for each item. Subscribers also leave, and waiters are served."""
    with Cluster(1, "--max-clients=11000") as node, open(f"/proc/{node.processes[1].pid}/schedstat") as times:
        settle(node)
        port, began, before = port_of(node), int(times.read().split()[0]), resident(node)
        with contextlib.ExitStack() as stack:
            add(port, count, stack)
            grown = resident(node) - before
        wait(60, "the end of subscriptions", lambda: node.info(1)["pubsub_channels"] == "0")
        times.seek(0)
        return (int(times.read().split()[0]) - began) / 1e3 / count, grown / count


def scale(_: argparse.Namespace) -> Result:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    figures = {
        f"{count:,} {add.__name__.removeprefix('add_')}": cost(add, count)
        for add, usual in ((add_keys, 1_000_000), (add_subscriptions, 10_000), (add_waiters, 1_000))
        for count in (usual, 10 * usual)
    }
    rows = [[name, f"{micros:.1f}", f"{size:.0f}"] for name, (micros, size) in figures.items()]
    return measure.table(["", "µs each", "bytes each"], rows), figures


def freed(_: argparse.Namespace) -> Result:
    with Cluster(1) as node:
        settle(node)
        times, spent = Path(f"/proc/{node.processes[1].pid}/schedstat"), []
        keys = random.Random(1).sample(range(2_000_000), 2_000_000)
        with Client(port_of(node)) as client:
            for at in range(0, len(keys), 1000):
                client("MSET", *(word for key in keys[at : at + 1000] for word in (key, bytes(100))))
            # The allocator then counts nearly all pages among those of the loop.
            for at in range(0, len(keys), 10_000):
                client("DEL", *keys[at : at + 10_000 : 10])
            client("FLUSHALL")
            wait(60, "freed keys", lambda: b"lazyfree_pending_objects:0" in measure.command(port_of(node), "INFO"))
            for _write in range(20_000):
                spent.append(int(times.read_text().split()[0]))
                client("SET", "one", bytes(70_000))
    longest = max(after - before for before, after in itertools.pairwise(spent)) / 1e6
    return f"{longest:.0f} ms", {"ms": longest}


def hits(ports: list[int], policy: str, limit: int) -> tuple[float, int]:
    """The percentage of hits in the second half of the load, and the keys that are held."""
    keys = random.Random(1).choices(range(200_000), [1 / n for n in range(1, 200_001)], k=400_000)
    misses = []
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(port)) for port in ports]
        clients[0].all([("FLUSHALL",), ("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)])
        began = time.monotonic()
        for at, client in zip(range(0, len(keys), 100), itertools.cycle(clients)):
            # The clock of Valkey's LRU counts seconds, so the cache must not turn over in a few.
            time.sleep(max(0, began + at / 15_000 - time.monotonic()))
            names = [f"key:{n:012}" for n in keys[at : at + 100]]
            missed = [name for name, got in zip(names, client.all(("GET", it) for it in names), strict=True) if not got]
            if errors := set(client.all(("SET", name, bytes(100)) for name in missed)) - {"OK"}:
                raise SystemExit(f"a cache says {errors}")
            misses.append(len(missed))
        return 100 - sum(misses[2000:]) / 2000, clients[0].all([("DBSIZE",)])[0]


def cache(options: argparse.Namespace) -> Result:
    figures = {}
    with Cluster(3) as cluster, valkey(options.valkey) as (port, _):
        for policy in ("allkeys-lru", "allkeys-lfu"):
            theirs = hits([port], policy, 4 * MIB)
            figures[policy] = *hits(list(cluster.client.values()), policy, theirs[1] * (16 + 100 + 96)), *theirs
            wait(10, "equal replicas", lambda: len({cluster.info(i)["digest"] for i in cluster.ids}) == 1)
    rows = [[policy, *(round(it, 1) for it in row)] for policy, row in figures.items()]
    return measure.table(["", "hits, %", "keys", "Valkey: hits, %", "keys"], rows), figures


PARTS = {part.__name__: part for part in (soak, full, thin, small, disk, scale, freed, cache)}


def main() -> None:
    parser = measure.arguments(__doc__, 1)
    parser.add_argument("--seconds", type=int, default=600, help="of the soak (600)")
    parser.add_argument("--memory-mib", type=int, default=256, help="of each node in a cgroup (256)")
    parser.add_argument("--cgroup", type=Path, help="one with the memory controller for its children (its own)")
    parser.add_argument("--shapes", default=",".join(SHAPES), help="of the data in 'full' (%(default)s)")
    run_parts(parser, PARTS, with_valkey={"cache"})


if __name__ == "__main__":
    main()
