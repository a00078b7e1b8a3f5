#!/usr/bin/env python3
"""What a backup takes and costs: quorate snapshot save, etcdctl snapshot save, and Redis's BGSAVE, in turns.

Quorate and etcd have three nodes, and a follower serves the backup. Redis has one node that syncs each write.
Meanwhile 16 connections of this script overwrite random keys, those to etcd through its JSON gateway.
"""

import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import random
import selectors
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import measure
from measure import Cluster, Redis, Server, Spread, command, free_ports, wait

VALUE = random.Random(1).randbytes(100)


def key(n: int) -> bytes:
    return b"key:%012d" % n


class Quorate:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        nodes = stack.enter_context(Cluster(3, "--election-timeout-ms=1000"))
        self.port, self.pids = nodes.client[nodes.leader()], [each.pid for each in nodes.processes.values()]

    def request(self, keys: range) -> bytes:
        pairs = b"".join(b"$16\r\n%s\r\n$100\r\n%s\r\n" % (key(n), VALUE) for n in keys)
        return b"*%d\r\n$4\r\nMSET\r\n%s" % (1 + 2 * len(keys), pairs)

    def reply(self, connection: socket.socket) -> None:
        assert (reply := connection.recv(999)) == b"+OK\r\n", reply

    def tool(self, file: str) -> list[str]:
        return [measure.cluster.BINARY, "snapshot", "save", file, f"--connect=127.0.0.1:{self.port}"]

    def save(self) -> Iterator[list[int]]:
        """Yields the processes that take part, until it is done."""
        with tempfile.TemporaryDirectory() as directory:
            tool = subprocess.Popen(self.tool(f"{directory}/b"), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
            while tool.poll() is None:
                yield [*self.pids, tool.pid]
            assert tool.returncode == 0, tool.communicate()[1]


class Bgsave(Quorate):
    def __init__(self, stack: contextlib.ExitStack) -> None:
        server = stack.enter_context(Redis())
        self.port, self.pids = server.port, [server.processes[0].pid]
        command(self.port, "CONFIG", "SET", "auto-aof-rewrite-percentage", "0")

    def save(self) -> Iterator[list[int]]:
        command(self.port, "BGSAVE")
        child = int(subprocess.check_output(["pgrep", "-P", str(self.pids[0])]))
        while Path(f"/proc/{child}").exists():
            yield [*self.pids, child]
        assert b"rdb_last_bgsave_status:ok" in command(self.port, "INFO")


class Etcd(Quorate):
    def __init__(self, stack: contextlib.ExitStack) -> None:
        server, urls = stack.enter_context(Server()), [f"http://127.0.0.1:{port}" for port in free_ports(6)]
        members = ",".join(f"n{n}={urls[n + 3]}" for n in range(3))
        for n in range(3):
            flags = [f"--{name}-client-urls={urls[n]}" for name in ("listen", "advertise")]
            flags += [f"--{name}-peer-urls={urls[n + 3]}" for name in ("listen", "initial-advertise")]
            server.spawn(
                "etcd",
                f"--name=n{n}",
                f"--data-dir={server.dir}/{n}",
                f"--initial-cluster={members}",
                "--max-txn-ops=1000",
                *flags,
            )

        def leaders() -> list[str]:
            status = subprocess.run(
                ["etcdctl", "endpoint", "status", "--endpoints", ",".join(urls[:3])], capture_output=True, text=True
            )
            return [line.split(",")[0] for line in status.stdout.splitlines() if ", true," in line]

        [leader] = wait(60, "the leader of etcd", leaders)
        self.port, self.pids = int(leader.rsplit(":", 1)[1]), [each.pid for each in server.processes]
        self.follower = next(url for url in urls if url != leader)

    def request(self, keys: range) -> bytes:
        puts = [{"key": base64.b64encode(key(n)).decode(), "value": base64.b64encode(VALUE).decode()} for n in keys]
        body = json.dumps({"success": [{"requestPut": put} for put in puts]})
        return f"POST /v3/kv/txn HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def reply(self, connection: socket.socket) -> None:
        response = http.client.HTTPResponse(connection)
        response.begin()
        assert b'"succeeded":true' in (body := response.read()), body

    def tool(self, file: str) -> list[str]:
        return ["etcdctl", "snapshot", "save", file, "--endpoints", self.follower]


def write(server: Quorate, keys: int, stop: threading.Event) -> list[tuple[float, float]]:
    """Returns when each write began and ended."""
    writes, began = [], {}

    def send(connection: socket.socket) -> None:
        n, began[connection] = random.randrange(keys), time.monotonic()
        connection.sendall(server.request(range(n, n + 1)))

    with selectors.DefaultSelector() as selector:
        for _ in range(16):
            connection = socket.create_connection(("127.0.0.1", server.port))
            selector.register(connection, selectors.EVENT_READ, connection)
            send(connection)
        while not stop.is_set():
            for ready, _ in selector.select(1):
                server.reply(ready.data)
                writes.append((began[ready.data], time.monotonic()))
                send(ready.data)
    return writes


def mib(pids: list[int]) -> float:
    """The anonymous memory of processes, with what they share counted once."""
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError, IndexError):
            total += int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss_Anon:")[1].split()[0])
    return total / 1024


def cell(server: Quorate, keys: int) -> list[float]:
    os.sync()
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        writing = pool.submit(write, server, keys, stop)
        time.sleep(3)
        memory = [mib(server.pids)]
        start = end = time.monotonic()
        for turn, pids in enumerate(server.save(), 1):
            # A reading takes milliseconds of a processor.
            memory += [mib(pids)] if turn % 20 == 0 else []
            time.sleep(0.01)
            end = time.monotonic()
        time.sleep(0.3)
    before, during = (
        [b - a for a, b in writing.result() if b >= first and a < last]
        for first, last in ((start - 2, start), (start, end))
    )
    rate = len(before) / 2
    return [
        end - start,
        max(memory) - memory[0],
        rate,
        len(during) / (end - start) / rate,
        max(before) * 1000,
        max(during) * 1000,
    ]


def main() -> None:
    parser = measure.arguments(__doc__, 6)
    parser.add_argument("--keys", type=int, default=1_000_000, help="(1000000)")
    options = measure.parsed(parser)
    with contextlib.ExitStack() as stack:
        servers = {"quorate": Quorate(stack), "redis": Bgsave(stack), "etcd": Etcd(stack)}
        for server in servers.values():
            with socket.create_connection(("127.0.0.1", server.port)) as connection:
                for first in range(0, options.keys, 1000):
                    connection.sendall(server.request(range(first, min(first + 1000, options.keys))))
                    server.reply(connection)
        cells: dict[str, list[list[float]]] = {name: [] for name in servers}
        for number in range(options.rounds):
            for name in measure.order(list(servers), number):
                cells[name].append(cell(servers[name], options.keys))
    columns = {"seconds": ".2f", "more memory, MiB": ".0f", "writes/s before": ",.0f", "share of that meanwhile": ".2f"}
    columns |= {"slowest write before, ms": ".0f", "meanwhile": ".0f"}
    rows = [
        [name, *(Spread.of([it[n] for it in each]).text(form) for n, form in enumerate(columns.values()))]
        for name, each in cells.items()
    ]
    measure.report(options, f"{measure.machine()}\n\n{measure.table(['', *columns], rows)}", cells)


if __name__ == "__main__":
    main()
