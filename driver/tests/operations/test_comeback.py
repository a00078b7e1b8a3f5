"""Self-repair and scrubs with real processes, while clients write at the other nodes."""

import collections
import contextlib
import os
import random
import shutil
import threading
import time
from pathlib import Path

import pytest
from nodes import Nodes, amount, missing, quorate, until

FLAGS = "--segment-bytes=64KiB", "--snapshot-log-bytes=128KiB"


@contextlib.contextmanager
def writing(nodes, ids, done):
    """Writes at each node of `ids` without any retry, and adds the acknowledged keys to `done`."""
    errors, ends = [], threading.Event()

    def write(i):
        try:
            client = nodes.connect(i)
            while not ends.wait(0.002):
                name = os.urandom(8).hex()
                reply = client("SET", name, name)
                done.append(name) if reply == "+OK" else errors.append(reply)
        except OSError as error:
            errors.append(error)

    threads = [threading.Thread(target=write, args=[i]) for i in ids]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ends.set()
        for thread in threads:
            thread.join()
    assert not errors


def await_three_voters(nodes, i):
    def is_back():
        infos = [nodes.info(j) for j in nodes.ids]
        return all(it["membership"] == "voter" and "repairing_node" not in it for it in infos)

    nodes.ready(*nodes.ids)
    until(is_back)


def flip(directory, draw):
    """Flips a random bit in the written part of a random file. Returns the kind of that file."""
    weights = {"segment": 6, "snapshot": 4, "vote": 1, "identity": 1, "promises": 1}
    files = sorted(it for it in Path(directory).iterdir() if it.name.partition("-")[0] in weights)
    [file] = draw.choices(files, [weights[it.name.partition("-")[0]] for it in files])
    written = file.read_bytes().rstrip(b"\0") or b"\0"
    offset = draw.randrange(len(written))
    with open(file, "r+b") as opened:
        opened.seek(offset)
        opened.write(bytes([written[offset] ^ 1 << draw.randrange(8)]))
    return file.name.partition("-")[0]


@pytest.mark.parametrize("flips", [8, pytest.param(amount(30, 200), marks=pytest.mark.long)])
def test_node_is_a_voter_again_after_each_flipped_bit(flips):
    draw, done, outcomes = random.Random(flips), [], collections.Counter()
    with Nodes(3, *FLAGS) as nodes:
        nodes.leader()
        with writing(nodes, nodes.ids, done):
            until(lambda: len(done) > 1500, 120)
        for _ in range(flips):
            victim = draw.choice(nodes.ids)
            with writing(nodes, set(nodes.ids) - {victim}, done):
                nodes.kill(victim)
                kind = flip(nodes.data_dir(victim), draw)
                nodes.start(victim)
                await_three_voters(nodes, victim)
            outcomes[kind, "repaired" if nodes.info(victim)["repairs"] == "1" else "harmless"] += 1
        nodes.digest()
        assert not missing(nodes.connect(), done)
        assert nodes.run("scrub").count("all files are sound") == 3
    # Many flips are harmless, because they hit padding or one of two copies. A long series must have others too.
    assert sum(count for (_, outcome), count in outcomes.items() if outcome == "repaired") >= flips // 10
    print(f"{len(done)} writes, none lost;", dict(sorted(outcomes.items())))


@pytest.mark.parametrize("fault", ["wiped", "rolled back"])
def test_leader_is_a_voter_again_after_its_directory_is(fault, tmp_path):
    done = []
    with Nodes(3, *FLAGS) as nodes:
        victim = nodes.leader()
        with writing(nodes, set(nodes.ids) - {victim}, done):
            nodes.kill(victim)
            shutil.copytree(nodes.data_dir(victim), tmp_path / "old")
            nodes.start(victim)
            nodes.ready(*nodes.ids)
            nodes.run("transfer", victim)
            # Peers learn once a second what a disk has acknowledged.
            time.sleep(3)
            nodes.kill(victim)
            shutil.rmtree(nodes.data_dir(victim))
            if fault == "rolled back":
                shutil.copytree(tmp_path / "old", nodes.data_dir(victim))
            nodes.start(victim)
            until(lambda: nodes.metric(victim, "quorate_repairs_total") == 1)
            await_three_voters(nodes, victim)
        nodes.digest()
        assert not missing(nodes.connect(victim), done)


def test_damaged_majority_waits_and_recover_returns_every_write(tmp_path):
    done = []
    with Nodes(3) as nodes:
        nodes.leader()
        with writing(nodes, nodes.ids, done):
            until(lambda: len(done) > 600)
        nodes.digest()
        for i in nodes.ids:
            nodes.kill(i)
            segment = min(Path(nodes.data_dir(i)).glob("segment-*"))
            segment.write_bytes(segment.read_bytes().replace(done[100 * i].encode(), b"x" * 16))
        for i in nodes.ids:
            nodes.start(i)
        until(lambda: all("repairing_node" in nodes.info(i) for i in nodes.ids))
        assert "give all their directories to 'quorate recover'" in nodes.run("status", code=3)
        for i in nodes.ids:
            nodes.stop(i)
        folders = [f"--data-dir={nodes.data_dir(i)}" for i in nodes.ids]
        assert "No acknowledged write is lost" in quorate("recover", *folders, "--into", tmp_path / "new", "--yes")
        shutil.rmtree(nodes.data_dir(1))
        shutil.move(tmp_path / "new", nodes.data_dir(1))
        nodes.start(1)
        nodes.ready(1)
        assert not missing(nodes.connect(1), done)
