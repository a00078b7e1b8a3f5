"""Kills the nodes of a mixed cluster under writes: test_kills.py NEW_NODE RELEASED_NODE KILLS

One node runs on mio, one on tokio, and one is the released build. No write may be lost or doubled, and no read
may miss an acknowledged write, not even at a node that was paused.
"""

import contextlib
import itertools
import json
import queue
import random
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

numbers = itertools.count()
done, refused, states = {}, set(), queue.Queue()
# For each read, by how many writes it was ahead of those that were acknowledged at its beginning.
leads = []


class Node:
    """A process that has up to 32 writes in progress until it is told to stop."""

    def __init__(self, command):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.writes, self.open, self.serves = True, 32, threading.Event()
        for _ in range(self.open):
            self.say(next(numbers))
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def say(self, line):
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(f"{line}\n".encode())

    def read(self):
        with open(self.process.stdout.fileno(), closefd=False) as lines:
            for line in lines:
                if line.endswith("\n"):
                    self.take(*line.split(" ", 1))

    def take(self, kind, rest):
        if kind in ("all", "voters", "said"):
            return states.put(json.loads(rest))
        if kind == "read":
            seen, least = map(int, rest.split())
            return leads.append(seen - least)
        if kind == "done":
            number, position = map(int, rest.split())
            done[number] = position
            self.serves.set()
        elif kind == "refused":
            refused.add(int(rest))
        if self.writes and self.open == 17:
            # These writes arrive together, so they share a batch.
            time.sleep(0.02)
            self.open += 16
            self.say("\n".join(str(next(numbers)) for _ in range(16)))
        self.open -= 1

    def check_read(self):
        self.say(f"read {max(done.copy().values(), default=-1) + 1}")

    def pause(self, seconds):
        """A leader wakes up with a read waiting, and may not know yet that it is deposed."""
        self.process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        self.check_read()
        self.process.send_signal(signal.SIGCONT)

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.reader.join()


def free_addresses(count=3):
    ports = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{port.getsockname()[1]}" for port in ports]
    for port in ports:
        port.close()
    return addresses


def run(nodes, commands, kills):
    rng, killed = random.Random(1), 0
    while killed < kills:
        assert all(node.serves.wait(60) for node in nodes), f"a node does not serve after {killed} kills"
        rng.choice(nodes).pause(rng.choice([0, 0, 0.8]))
        for node in nodes * 5:
            node.check_read()
            time.sleep(rng.random() * 0.015)
        victims = rng.sample(range(3), rng.choice([1, 1, 1, 1, 2, 3]))
        for at in victims:
            nodes[at].kill()
        time.sleep(rng.random() * 0.7)
        for at in victims:
            nodes[at] = Node(commands[at])
        killed += len(victims)
    check(nodes)
    assert min(leads) >= 0, "a read has missed an acknowledged write"
    print(f"{killed} kills, {len(leads)} reads: none is stale")


def check(nodes):
    """Ends the writes, and checks that each node has each acknowledged write once."""
    for node in nodes:
        assert node.serves.wait(60)
        node.writes = False
    deadline = time.monotonic() + 60
    while any(node.open for node in nodes):
        assert time.monotonic() < deadline, "writes do not end"
        time.sleep(0.05)
    for node in nodes:
        node.say("all")
    state, *others = (states.get(timeout=60) for _ in nodes)
    assert others == [state] * len(others), "the nodes differ"
    state, indexes = zip(*state, strict=True)
    assert len(set(indexes)) == len(indexes), "two writes share an index"
    assert len(set(state)) == len(state), "a write has run twice"
    assert all(state[position] == number for number, position in done.items()), "a write is lost"
    assert refused.isdisjoint(state), "a refused write has run"
    print(f"{len(done)} acknowledged writes, {len(state)} in the state: none lost or doubled")


def main(new, released, kills):
    with tempfile.TemporaryDirectory() as root:
        builds, addresses = [(new, "mio"), (new, "tokio"), (released, "tokio")], free_addresses()
        commands = [[*build, str(at), f"{root}/{at}", *addresses] for at, build in enumerate(builds, 1)]
        nodes = [Node(command) for command in commands]
        try:
            run(nodes, commands, int(kills))
        finally:
            for node in nodes:
                node.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
