#!/usr/bin/env python3
"""Whether a full node keeps its memory limit under every write command.

One node without maxmemory is in a cgroup. It gets a large value of each type, and then short keys until it refuses
them. Each write of the command table is then sent again and again: in scripts, in transactions, and alone. Before the
node gets its full data back, it is killed and must start again. Fails if the kernel ends the node.
"""

import contextlib
import random
import re
import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import measure
from greedy import MIB, Client, Command, Error
from limits import Confined, flood, own_cgroup, sample_memory
from measure import Cluster, wait
from servers import settle

# The uses of each command, in the notation that `footprints.rs` beside that file explains.
WRITES = Path(measure.ROOT, "src/store/tests/bulk/writes.txt").read_text().splitlines()
# Each of these runs in a new session, which keeps its reply.
WRITES += ["session open", "once getex m3text", "once eval return(redis.call('getex','m3text')) 0"]
# The number of elements in each large collection.
LEN = 400_000
# The commands in one transaction or script.
TOGETHER = 50
FILLER = b"SET k%d " + b"v" * 100
LENGTHS: list[Command] = [
    *(("LLEN", key) for key in ("list", "repeats")),
    *(("ZCARD", key) for key in ("zset", "places")),
    *(("STRLEN", key) for key in ("text", "bits")),
    ("SCARD", "set"),
    ("HLEN", "hash"),
    ("XLEN", "stream"),
    ("DBSIZE",),
]
# Runs the commands in ARGV, each after its length. After its first write, a script may add to a full server.
SCRIPT = """
redis.call('DEL', 'nothing')
local at = 1
while at <= #ARGV do
  redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
"""


def expand(line: str, numbers: range | list[int]) -> Command:
    line = re.sub(r"\{(\d+)\}", lambda found: "v" * int(found[1]), line)
    words: list[str] = []
    for word in line.split():
        words += [part.replace("#", str(n)) for n in numbers for part in word.split(",")] if "#" in word else [word]
    return tuple(words)


def fill_collections(client: Client) -> None:
    lines = ["rpush list m#", "rpush repeats m3,{20}#", "sadd set m#", "zadd zset #,m#", "hset hash m#,{20}"]
    for first in range(0, LEN, 2000):
        numbers = range(first, first + 2000)
        client.all(expand(line, numbers) for line in [*lines, "geoadd places 1.#,1.#,m#", "pfadd sketch m#"])
        client.all(("XADD", "stream", f"{n}-1", "field", "value") for n in numbers)
    for line in ("mset text {8000000} m3text {100000}", "setbit bits 160000000 1"):
        client(*expand(line, []))
    for group in ("idle", "busy"):
        client("XGROUP", "CREATE", "stream", group, 0)
    for _ in range(LEN // 2000):
        client("XREADGROUP", "GROUP", "busy", "worker", "COUNT", 1000, "STREAMS", "stream", ">")


class Node:
    """A full node, and a copy of its directory from which it can get its data back."""

    def __init__(self, cluster: Cluster, samples: list[int]) -> None:
        self.cluster, self.port, self.copy = cluster, cluster.client[1], Path(cluster.dir, "copy")
        self.samples = samples
        settle(cluster)
        with Client(self.port) as client:
            self.commands = {row[0].decode() for row in client.all([("COMMAND",)])[0] if "write" in row[2]}
            fill_collections(client)
            self.dumps = {f"DUMP({key})": client("DUMP", key) for key in ("zset", "text", "stream")}
            self.keys = 0
            self.top_up()
            applied = int(cluster.info(1)["applied_index"])
            while int(cluster.info(1)["snapshot_index"]) < applied:
                client("BGSAVE")
                time.sleep(0.2)
        cluster.kill(1)
        shutil.copytree(cluster.data_dir(1), self.copy, ignore=shutil.ignore_patterns("spare-*"))
        self.first_keys = self.keys
        self.start()
        self.lengths = self.ask(LENGTHS)

    def ask(self, commands: list[Command]) -> list[Any]:
        with Client(self.port) as client:
            return client.all(commands)

    def top_up(self) -> None:
        self.keys += flood(self.port, FILLER, range(self.keys, 1 << 30))[0]

    def start(self) -> None:
        self.cluster.start(1)
        wait(180, "the data", lambda: isinstance(self.ask([("DBSIZE",)])[0], int))

    def peak(self) -> int:
        most = max(self.samples)
        del self.samples[:-1]
        return most

    def has_shrunk(self) -> bool:
        lengths = zip(self.ask(LENGTHS), self.lengths, strict=True)
        return any(not isinstance(now, int) or now < before * 0.8 for now, before in lengths)

    def restart_and_reset(self) -> int:
        """Returns the most MiB that the node has needed to start on its own directory."""
        self.cluster.kill(1)
        time.sleep(0.05)
        self.peak()
        self.start()
        most = self.peak()
        self.cluster.kill(1)
        shutil.rmtree(self.cluster.data_dir(1))
        shutil.copytree(self.copy, self.cluster.data_dir(1))
        self.keys = self.first_keys
        self.start()
        return most

    def uses(self, line: str) -> Iterator[Command]:
        """Yields the command of `line` again and again, with other keys and elements each time."""
        while True:
            name = f"new{random.randrange(1 << 30)}:"
            fresh = line.replace("new", name).replace("{60000}", name + "{60000}")
            yield tuple(self.dumps.get(str(it), it) for it in expand(fresh, random.sample(range(LEN), 1000)))

    def bear(self, line: str, mode: str, seconds: float) -> Counter[str]:
        """Returns how often the command ran, and how often it got each error."""
        replies: Counter[str] = Counter()
        uses, end = self.uses(line), time.time() + seconds
        with contextlib.ExitStack() as stack:
            client = stack.enter_context(Client(self.port))
            for turn in range(10_000):
                # Every other request has many commands. A node may refuse that, and still take a single one.
                commands = [next(uses)]
                size = sum(len(it) if isinstance(it, str | bytes) else 8 for it in commands[0])
                commands += [next(uses) for _ in range(min(TOGETHER, 4 * MIB // size) - 1 if turn % 2 == 0 else 0)]
                if line.startswith("once"):
                    commands = [("ONCE", client("SESSION", "OPEN"), 1, 0, *commands[0][1:])]
                elif mode == "script":
                    commands = [("EVAL", SCRIPT, 0, *(word for it in commands for word in (len(it), *it)))]
                elif mode == "transaction":
                    commands = [("MULTI",), *commands, ("GETDEL", "nothing"), ("EXEC",)]
                try:
                    reply = client.all(commands)[-1]
                    replies[reply.split()[0] if isinstance(reply, Error) else "ran"] += 1
                except (ConnectionResetError, BrokenPipeError):
                    # A node closes the connection of a request that is too long for its free memory. If the kernel
                    # has ended the node instead, the new connection fails.
                    replies["closed"] += 1
                    stack.close()
                    client = stack.enter_context(Client(self.port))
                    client("PING")
                if turn > (1000 if line.startswith("once") else 0) and time.time() > end:
                    break
        return replies


def main() -> None:
    parser = measure.arguments(__doc__, 1)
    parser.add_argument("--seconds", type=float, default=0.3, help="for each command in each way (0.3)")
    parser.add_argument("--memory-mib", type=int, default=256, help="of the node's cgroup (256)")
    parser.add_argument("--cgroup", type=Path, help="one with the memory controller for its children (its own)")
    parser.add_argument("--only", default="", help="a regular expression that selects commands")
    options = measure.parsed(parser)
    random.seed(1)
    most_running = most_starting = 0
    with Confined(options.cgroup or own_cgroup(), options.memory_mib * MIB, 1) as cluster:
        samples = [0]
        threading.Thread(target=sample_memory, args=(cluster, samples), daemon=True).start()
        node = Node(cluster, samples)
        if missing := node.commands - {line.split()[0] for line in WRITES}:
            raise SystemExit(f"writes.txt lacks {sorted(missing)}")
        lines = [line for line in WRITES if re.search(options.only, line)]
        for number, line in enumerate(lines, 1):
            for mode in ("alone",) if line.startswith(("once", "session")) else ("script", "transaction", "alone"):
                try:
                    node.top_up()
                    replies, running = node.bear(line, mode, options.seconds), node.peak()
                    is_last = mode == "alone" and (number % 8 == 0 or number == len(lines))
                    starting = node.restart_and_reset() if is_last or node.has_shrunk() else 0
                except OSError as error:
                    state = "alive" if cluster.alive() else "dead"
                    raise SystemExit(f"{cluster.log(1)}\n{error!r} at '{line}', {mode}; the node is {state}") from None
                most_running, most_starting = max(most_running, running), max(most_starting, starting)
                print(f"{running:4} MiB {starting or '':4} {mode:12} {line:60} {dict(replies)}", flush=True)
    print(f"{len(lines)} writes: at most {most_running} MiB while running, and {most_starting} MiB at a start")


if __name__ == "__main__":
    main()
