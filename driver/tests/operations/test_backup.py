"""Saving and restoring."""

import json
import os
import random
import socket
import subprocess
import time
from pathlib import Path

import pytest
from cluster import BINARY, ROOT
from nodes import Client, Nodes, Writers, amount, missing, quorate, restored, until


def relay_until(piece, port, file, *others):
    """Starts a save through a relay, which does not pass on the request for this piece. Returns it and the relay."""
    with socket.create_server(("127.0.0.1", 0)) as relay:
        relay.settimeout(30)
        addresses = ",".join(f"127.0.0.1:{each}" for each in (relay.getsockname()[1], *others))
        patience = f"--timeout-ms={15000 if others else 2000}"
        save = subprocess.Popen([BINARY, "snapshot", "save", file, "--connect", addresses, patience])
        while True:
            client, server = relay.accept()[0], Client(port)
            while request := client.recv(999):
                piece -= b"READ" in request or b"CLOSE" in request
                if piece < 0:
                    return save, client
                if b"SNAPSHOT" not in request:
                    # It is the best follower, and knows no other node.
                    client.sendall(b"$35\r\nleader_id:1\napplied_index:999999999\r\n")
                    continue
                server.socket.sendall(request)
                client.sendall(encoded(server.reply()))


def encoded(value):
    if isinstance(value, list):
        return b"*%d\r\n" % len(value) + b"".join(map(encoded, value))
    if isinstance(value, bytes):
        return b"$%d\r\n%s\r\n" % (len(value), value)
    return f"{':' * isinstance(value, int)}{value}\r\n".encode()


def test_a_backup_under_load_and_through_a_failover_has_every_earlier_write(tmp_path):
    with Nodes() as nodes, Writers(nodes, 8) as writers:
        leader = nodes.leader()
        assert nodes.connect()("SET long", os.urandom(600_000)) == "+OK"
        for _ in range(5):
            writers.go_on(100)
            before = list(writers.done)
            assert f"from 127.0.0.1:{nodes.client[leader]}\n" not in nodes.run("snapshot", "save", tmp_path / "b")
            quorate("export", tmp_path / "b", "--format=json", tmp_path / "j")
            assert set(before) <= {json.loads(line)["key"] for line in (tmp_path / "j").open()}
        before = list(writers.done)
        save, relay = relay_until(1, nodes.client[leader], tmp_path / "b", nodes.client[leader % 3 + 1])
        nodes.kill(leader)
        relay.close()
        assert save.wait(60) == 0
    assert (tmp_path / "b").stat().st_mode & 0o777 == 0o600
    with restored(tmp_path / "b") as nodes:
        assert nodes.digest() == json.loads(quorate("snapshot", "status", tmp_path / "b", "--json"))["digest"]
        assert [missing(nodes.connect(i), before) for i in nodes.ids] == [[]] * 3


@pytest.mark.parametrize("victim", ["client", pytest.param("server", marks=pytest.mark.long)])
def test_a_kill_at_any_piece_leaves_the_old_file(victim, tmp_path):
    with Nodes(1) as nodes:
        assert nodes.connect()("SET long", os.urandom(600_000)) == "+OK"
        file = tmp_path / "b"
        file.write_text("old")
        # Three pieces, the empty one at the end, and CLOSE, after which the server is not needed.
        for piece in range(5 if victim == "client" else 4):
            save, relay = relay_until(piece, nodes.client[1], file)
            assert "another command is writing it" in nodes.run("snapshot", "save", file, code=2)
            if victim == "client":
                save.kill()
            else:
                nodes.kill(1)
                nodes.start(1)
            relay.close()
            assert save.wait(30) in (3, -9) and file.read_text() == "old"
        nodes.run("snapshot", "save", file)
        assert list(tmp_path.iterdir()) == [file] and "keys      1\n" in quorate("snapshot", "status", file)
        assert "No space left" in nodes.run("snapshot", "save", "/dev/full", code=3)


@pytest.mark.parametrize("count", [30, pytest.param(amount(200, 1000), marks=pytest.mark.long)])
def test_no_flipped_bit_is_accepted(count, tmp_path):
    whole = Path(ROOT, "tests/golden/0.1.3/backup.qs").read_bytes()
    for bit in random.Random(1).sample(range(8 * len(whole)), count):
        flipped = bytearray(whole)
        flipped[bit // 8] ^= 1 << bit % 8
        quorate("snapshot", "status", "-", stdin=flipped, code=2)
        quorate("export", "-", "--format=rdb", tmp_path / "r", stdin=flipped, code=2)
        quorate(
            "snapshot",
            "restore",
            "-",
            "--into",
            tmp_path / "d",
            "--id=1",
            "--peer=a:1",
            "--client=a:2",
            stdin=flipped,
            code=2,
        )
    assert not list(tmp_path.iterdir())


def test_the_files_of_every_release_are_restored():
    golden = Path(ROOT, "tests/golden")
    files = [*golden.glob("*/snapshot/snapshot-*"), *golden.glob("*/backup.qs")]
    assert len(files) >= 5
    for file in files:
        items = [json.loads(line) for line in quorate("export", file, "--format=json", "-").split("\n")[:-2]]
        lasting = {item["key"]: item["value"].encode() for item in items if set(item) == {"key", "value"}}
        with restored(file, 1) as nodes:
            assert lasting and nodes.connect()("MGET", *lasting) == list(lasting.values())


def test_a_backup_in_a_pipe_counts_only_after_its_confirmation(tmp_path):
    def counted():
        return max(nodes.metric(i, "quorate_backup_last_timestamp_seconds") for i in nodes.ids)

    with Nodes(3) as nodes:
        nodes.run("put", "k", "v")
        line = BINARY, "snapshot", "save", "-", f"--connect=127.0.0.1:{nodes.client[1]}"
        backup = subprocess.run(line, check=True, stdout=subprocess.PIPE).stdout
        assert "no node remembers" in nodes.run("snapshot", "confirm", "0" * 32, code=3) and not counted()
        assert "is no digest" in nodes.run("snapshot", "confirm", "backup.qs", code=2)
        digest = json.loads(quorate("snapshot", "status", "-", "--json", stdin=backup))["digest"]
        assert nodes.run("snapshot", "confirm", digest) == "confirmed\n" and counted()

        # The same state, served by another node.
        [first] = (i for i in nodes.ids if nodes.metric(i, "quorate_backup_last_timestamp_seconds"))
        other = nodes.connect(first % 3 + 1)
        opened, offset = other("SNAPSHOT OPEN"), 0
        assert opened[7].decode() == digest and other("SNAPSHOT DEFER", opened[1]) == "+OK"
        while chunk := other("SNAPSHOT READ", opened[1], offset, 1000):
            offset += len(chunk)
        nodes.run("snapshot", "confirm", digest)
        assert nodes.metric(first % 3 + 1, "quorate_backup_last_timestamp_seconds")


def test_a_backup_tool_of_an_earlier_release_still_moves_the_metric():
    with Nodes(1) as nodes:
        client, offset = nodes.connect(nodes.leader()), 0
        number = client("SNAPSHOT OPEN")[1]
        while chunk := client("SNAPSHOT READ", number, offset, 1000):
            offset += len(chunk)
        assert nodes.metric(1, "quorate_backup_last_timestamp_seconds")


def test_sessions_and_deadlines_go_on_after_a_restore_even_from_a_minority(tmp_path):
    with Nodes(2) as nodes:
        leader = nodes.leader()
        client = nodes.connect(leader)
        session = client("SESSION OPEN")
        assert client(f"ONCE {session} 1 0 INCR n") == 1
        assert client("SET short v PX 1000") == client("SET long v EX 1000") == "+OK"
        assert client("SNAPSHOT OPEN")[0] == b"id"
        assert nodes.connect(leader)("SNAPSHOT OPEN") == "-TRYAGAIN a backup is being read already"
        client("QUIT")
        nodes.kill(3 - leader)
        nodes.run("snapshot", "save", tmp_path / "b", "--timeout-ms=200", code=3)
        nodes.run("snapshot", "save", tmp_path / "b", "--stale")
        until(lambda: nodes.metric(leader, "quorate_backup_last_timestamp_seconds"))
    time.sleep(1.1)
    with restored(tmp_path / "b", 1) as nodes:
        client = nodes.connect()
        assert (client("GET short"), client(f"ONCE {session} 1 0 INCR n")) == (None, 1)
        assert 900 < client("TTL long") < 1000
