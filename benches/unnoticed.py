#!/usr/bin/env python3
"""What plain clients notice of trouble in a cluster of three. Exits with 1 if Quorate breaks its promise.

  faults     64 clients, spread over the nodes, count with INCR, pipelines, MULTI and a script, and never retry. The
             leader is killed, paused, cut off or asked to hand over, in turns; each fault lasts a second. A node is
             spared unless it is the one that is killed or cut off. The pause is the longest wait for a reply at a
             node that the fault has not hit.
  etcd       The same faults, with Quorate's timeouts. Its clients put through the JSON gateway. Needs etcd.
  slow-link  Values of 3 MB and 8 MiB, at the leader and at a follower, while each node sends 10 Mbit/s. Needs tc.
  one-link   The link between a follower and the leader drops all packets. The follower must fail PING and commands.
  crowd      300 clients of all nodes write 2 MiB each, at once, three times.

Each node has a network namespace, as in failover.py.
"""

import asyncio
import base64
import json
import random
import subprocess
import time
import urllib.request
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

import failover
import measure
from cluster import command, wait

CLIENTS = 64
LASTS = 1.0
FAULTS = ("kill", "pause", "cut", "transfer")
SCRIPT = "return redis.call('INCR', KEYS[1])"


class RefusedError(Exception):
    """An error reply."""


class Link:
    """A client's connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def reply(self) -> object:
        line = (await self.reader.readuntil(b"\r\n"))[:-2].decode()
        match line[0]:
            case "-":
                return RefusedError(line[1:].split()[0])
            case "*":
                return [await self.reply() for _ in range(int(line[1:]))]
            case "$":
                return 0 if line == "$-1" else int(await self.reader.readexactly(int(line[1:]) + 2))
        return int(line[1:]) if line[0] == ":" else None

    async def numbers(self, *commands: list[str]) -> list[int]:
        """Sends the commands together, and returns the numbers in their replies."""
        for words in commands:
            self.writer.write("".join([f"*{len(words)}\r\n", *(f"${len(it)}\r\n{it}\r\n" for it in words)]).encode())
        replies = [await self.reply() for _ in commands]
        replies = [each for reply in replies for each in (reply if isinstance(reply, list) else [reply])]
        for reply in replies:
            if isinstance(reply, RefusedError):
                raise reply
        return [reply for reply in replies if isinstance(reply, int)]


class Quorate(failover.Islands):
    async def connect(self, node: int) -> Link:
        return Link(*await asyncio.open_connection(self.host(node)[0], self.client[node]))

    def hand_over(self, leader: int) -> None:
        command(self.client[leader], "TRANSFER", host=self.host(leader)[0])

    async def count(self, link: Link, client: int, known: range) -> int:
        """Counts on from one of the `known` values, and returns the new one."""
        key = f"counter:{client}"
        incr = ["INCR", key]
        kinds = [[incr], [incr] * 5, [["MULTI"], incr, incr, ["EXEC"]], [["EVAL", SCRIPT, "1", key], ["GET", key]]]
        got = await link.numbers(*kinds[client % 4])
        steps = [0, 0] if client % 4 == 3 else range(len(got))
        if got[0] - 1 not in known or got != [got[0] + step for step in steps]:
            raise SystemExit(f"{key} was in {known}, and then {got}")
        return got[-1]


class Etcd(Quorate):
    def found(self) -> None:
        """etcd needs no such step."""

    def url(self, node: int, ports: dict[int, int]) -> str:
        return f"http://{self.host(node)[0]}:{ports[node]}"

    def start(self, i: int, *_: str, **__: object) -> None:
        flags = [f"--{name}-client-urls={self.url(i, self.client)}" for name in ("listen", "advertise")]
        flags += [f"--{name}-peer-urls={self.url(i, self.peer)}" for name in ("listen", "initial-advertise")]
        flags += ["--initial-cluster=" + ",".join(f"n{n}={self.url(n, self.peer)}" for n in self.ids)]
        flags += [f"--name=n{i}", f"--data-dir={self.data_dir(i)}", "--pre-vote"]
        flags += ["--heartbeat-interval=30", "--election-timeout=150"]
        self.processes[i] = subprocess.Popen([*self.host(i)[1], "etcd", *flags], stderr=subprocess.DEVNULL)

    def await_ready(self, i: int) -> None:
        pass

    def post(self, node: int, path: str, body: dict[str, str]) -> dict[str, Any]:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"{self.url(node, self.client)}/v3/maintenance/{path}"
        with opener.open(url, json.dumps(body).encode(), timeout=10) as answer:
            return dict(json.load(answer))

    def leader(self) -> int:
        return self.settled()[0]

    def settled(self) -> tuple[int, int]:
        def find() -> tuple[int, int] | None:
            try:
                seen = {node: self.post(node, "status", {}) for node in self.ids}
            except OSError:
                return None
            leads = [n for n in seen if all(it.get("leader") == seen[n]["header"]["member_id"] for it in seen.values())]
            return (leads[0], 0) if leads else None

        found: tuple[int, int] = wait(60, "the leader of etcd", find)
        return found

    def hand_over(self, leader: int) -> None:
        target = self.post(leader % 3 + 1, "status", {})["header"]["member_id"]
        self.post(leader, "transfer-leadership", {"targetID": target})

    async def count(self, link: Link, client: int, known: range) -> int:
        body = json.dumps({"key": base64.b64encode(b"%d" % client).decode(), "value": "MQ=="})
        link.writer.write(f"POST /v3/kv/put HTTP/1.1\r\nHost: n\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        head = (await link.reader.readuntil(b"\r\n\r\n")).lower()
        if not head.startswith(b"http/1.1 200"):
            raise RefusedError("HTTP " + head.split()[1].decode())
        if b"content-length:" in head:
            await link.reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
        else:
            await link.reader.readuntil(b"\r\n0\r\n")
            await link.reader.readuntil(b"\r\n")
        return 0


@dataclass
class Round:
    """One fault, and what followed until every client had succeeded again."""

    fault: str
    leader: int
    pause: float = 0
    errors: Counter[str] = field(default_factory=Counter)
    excused: int = 0


async def through_faults(cluster: Quorate, faults: int) -> tuple[list[Round], int]:
    """Returns the rounds, and the number of calls that were answered."""
    rounds, succeeded, calls = [Round("none", 0)], set[int](), 0

    async def client(number: int) -> None:
        nonlocal calls
        node, known, link = number % 3 + 1, range(1), None
        while True:
            await asyncio.sleep(random.uniform(0, 0.02))
            began, failure = time.monotonic(), None
            try:
                link = link or await cluster.connect(node)
                value = await cluster.count(link, number, known)
                known, calls = range(value, value + 1), calls + 1
                succeeded.add(number)
            except (RefusedError, OSError, asyncio.IncompleteReadError) as error:
                failure = str(error) if isinstance(error, RefusedError) else type(error).__name__
                if link:
                    link.writer.close()
                    known, link = range(known.start, known.stop + 5), None
            now = rounds[-1]
            if node != now.leader or now.fault == "transfer":
                now.pause = max(now.pause, time.monotonic() - began)
            if failure and node == now.leader and now.fault in ("kill", "cut"):
                now.excused += 1
            elif failure:
                now.errors[failure] += 1

    async def recover() -> int:
        # The first success of a client may be that of a call from before.
        for _ in range(2):
            succeeded.clear()
            async with asyncio.timeout(60):
                while len(succeeded) < CLIENTS:
                    await asyncio.sleep(0.05)
        leader: int = await asyncio.to_thread(cluster.leader)
        return leader

    def strike(fault: str, leader: int) -> None:
        if fault == "transfer":
            return cluster.hand_over(leader)
        _, fail, heal = failover.FAILURES["stop" if fault == "pause" else fault]
        fail(cluster, leader)
        time.sleep(LASTS)
        heal(cluster, leader)

    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(client(number)) for number in range(CLIENTS)]
        for number in range(faults):
            rounds.append(Round(FAULTS[number % 4], await recover()))
            await asyncio.to_thread(strike, rounds[-1].fault, rounds[-1].leader)
        await recover()
        for each in clients:
            each.cancel()
    return rounds[1:], calls


def faults(cluster: Quorate, count: int) -> bool:
    rounds, calls = asyncio.run(through_faults(cluster, count))
    by_fault = defaultdict(list)
    for each in rounds:
        by_fault[each.fault].append(each)
    rows = []
    for fault, some in by_fault.items():
        errors = sum((each.errors for each in some), Counter())
        pause = measure.Spread.of([1000 * each.pause for each in some]).text(",.0f")
        named = ", ".join(f"{number} {name}" for name, number in errors.items()) or 0
        rows.append([fault, len(some), named, pause, sum(each.excused for each in some)])
    head = [type(cluster).__name__, "times", "errors at spared nodes", "pause, ms", "errors at the other"]
    print(f"{measure.table(head, rows)}\n{calls:,} calls were answered.\n", flush=True)
    return not any(each.errors for each in rounds)


def write_long(cluster: Quorate, title: str, nodes: list[int], length: int, times: int) -> bool:
    """A client at each of `nodes` writes so many long values."""

    async def write(node: int) -> None:
        link = await cluster.connect(node)
        for _ in range(times):
            link.writer.writelines([b"*3\r\n$3\r\nSET\r\n$4\r\nlong\r\n$%d\r\n" % length, value, b"\r\n"])
            if isinstance(reply := await link.reply(), RefusedError):
                errors[str(reply)] += 1
        link.writer.close()

    async def all_of_them() -> None:
        await asyncio.gather(*map(write, nodes))

    value, errors, (_, term), began = bytes(length), Counter[str](), cluster.settled(), time.monotonic()
    asyncio.run(all_of_them())
    seconds, elections = time.monotonic() - began, cluster.settled()[1] - term
    print(f"{title}: {seconds:.1f} s, {elections} elections, errors: {dict(errors) or 0}", flush=True)
    return not errors and not elections


def slow_link(cluster: Quorate) -> bool:
    for node in cluster.ids:
        shape = "tc qdisc add dev eth0 root tbf rate 10mbit burst 16kb latency 50ms"
        failover.run(*cluster.host(node)[1], *shape.split())
    leader = cluster.leader()
    places = {"the leader": leader, "a follower": leader % 3 + 1}
    cases = [(f"{size:,} bytes at {at}", [node], size) for size in (3_000_000, 8 << 20) for at, node in places.items()]
    return all([write_long(cluster, *case, 1) for case in cases])


def one_link(cluster: Quorate) -> bool:
    leader, term = cluster.settled()
    follower = leader % 3 + 1
    for node, other in (leader, follower), (follower, leader):
        nowhere = f"ip neighbour replace {cluster.host(other)[0]} lladdr 02:00:00:00:00:01 dev eth0"
        failover.run(*cluster.host(node)[1], *nowhere.split())

    def until_refused(*words: str) -> float:
        def is_refused() -> bool:
            try:
                command(cluster.client[follower], *words, host=cluster.host(follower)[0])
            except RuntimeError as error:
                return "CLUSTERDOWN" in str(error)
            return False

        began = time.monotonic()
        wait(5, f"the refusal of {words[0]}", is_refused)
        return 1000 * (time.monotonic() - began)

    first, then = until_refused("PING"), until_refused("SET", "k", "v")
    print(f"PING fails after {first:.0f} ms, and then SET within {then:.1f} ms", flush=True)
    return int(cluster.info(leader)["term"]) == int(term)


def main() -> int:
    parser = measure.arguments(__doc__, 100)
    parser.add_argument("parts", nargs="+", choices=["faults", "etcd", "slow-link", "one-link", "crowd"])
    options = measure.parsed(parser)
    failover.enter_namespace()
    holds = True
    for part in options.parts:
        # 8 MiB take 20 s to reach both followers of a slow cluster.
        flags = ["--request-timeout-ms=60000"] if part == "slow-link" else []
        with (Etcd if part == "etcd" else Quorate)(3, *flags, binary=options.quorate) as cluster:
            if part == "slow-link":
                holds &= slow_link(cluster)
            elif part == "one-link":
                holds &= one_link(cluster)
            elif part == "crowd":
                holds &= write_long(cluster, "300 clients", [1, 2, 3] * 100, 2 << 20, 3)
            else:
                holds &= faults(cluster, options.rounds) or part == "etcd"
        for link in ("bridge", "n1", "n2", "n3"):
            subprocess.run(["ip", "link", "delete", link], stderr=subprocess.DEVNULL)
    return int(not holds)


if __name__ == "__main__":
    raise SystemExit(main())
