"""What a server does with default settings when volumes are missing, a job runs twice, or a node lags."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
from cluster import BINARY, ROOT, redis_server
from nodes import Client, Nodes, quorate, until


class Exposed(Nodes):
    """Nodes whose ports for peers are on all addresses."""

    def __init__(self, count=3):
        super().__init__(count, "--insecure", "--may-lose-data=yes")

    def start(self, i, *more, **named):
        super().start(i, f"--listen-peer=0.0.0.0:{self.peer[i]}", *more, **named)


def test_empty_nodes_beyond_loopback_wait_for_init_also_after_the_loss_of_all_volumes():
    with contextlib.ExitStack() as stack:
        nodes = stack.push(Exposed())
        for _ in range(2):
            nodes.start(1)
            nodes.start(2)
            assert "no link to node 3" in nodes.run("init", "--timeout-ms=500", code=3)
            nodes.start(3)
            time.sleep(3)
            code, text = nodes.get(1, "/readyz")
            assert code == 503 and "run 'quorate init' once" in text, text
            assert nodes.run("init") == "founded the cluster\n"
            nodes.run("put", "k", "v")
            assert "nothing was changed" in nodes.run("init") and nodes.run("get", "k") == "v\n"
            for i in nodes.ids:
                nodes.stop(i)
                shutil.rmtree(nodes.data_dir(i))


def test_a_tmpfs_is_refused_beyond_loopback():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        serve = ["serve", "--check", "--id=1", "--cluster-name=a", "--cluster=1=127.0.0.1:1/127.0.0.1:2", "--insecure"]
        serve += ["--data-dir", f"{folder}/new"]
        quorate(*serve)
        assert "is on a tmpfs" in quorate(*serve, "--listen-client=0.0.0.0:2", code=2)
        quorate(*serve, "--listen-client=0.0.0.0:2", "--may-lose-data=yes")


def test_the_backup_unit_removes_only_the_backups_of_its_own_cluster(tmp_path):
    unit = Path(ROOT, "dist/quorate-backup.service").read_text()
    [line] = [it.removeprefix("ExecStart=") for it in unit.splitlines() if it.startswith("ExecStart=")]
    line = line.replace("/var/lib/quorate-backups", str(tmp_path)).replace("/usr/local/bin/quorate", BINARY)

    def back_up_days_ago(nodes, name):
        flags = f"--connect 127.0.0.1:{nodes.client[1]}"
        command = line.replace("--config /etc/quorate/backup.toml", flags).replace("%%", "%")
        subprocess.run(command, shell=True, check=True)
        [new] = tmp_path.glob("2*.qs")
        old = new.rename(tmp_path / f"{name}-{new.name}")
        os.utime(old, (time.time() - 80 * 3600,) * 2)

    with Nodes(1) as nodes:
        back_up_days_ago(nodes, "first")
        back_up_days_ago(nodes, "second")
    with Nodes(1) as nodes:
        back_up_days_ago(nodes, "empty")
    assert sorted(it.name.split("-")[0] for it in tmp_path.iterdir()) == ["empty", "second"]


def test_an_import_does_not_undo_later_writes(tmp_path):
    with redis_server() as (port, _), Nodes(1) as nodes:
        source, client, url = Client(port), nodes.connect(), f"redis://127.0.0.1:{port}"
        for balance in 100, 200:
            source(f"SET balance {balance}")
            source("SET session a PX 1000")
            nodes.run("import", url)
            until(lambda: client("DBSIZE") == 1)
        client("FUNCTION LOAD", "#!lua name=new\nredis.register_function('new', function() end)")
        assert "programs have written there" in nodes.run("import", url, code=2)
        client("FUNCTION DELETE new")
        nodes.run("import", url)
        (tmp_path / "dump.json").write_text('{"key":"balance","value":"200"}')
        client("INCRBY balance 50")
        assert "programs have written there" in nodes.run("import", url, code=2)
        assert "is not empty" in nodes.run("import", tmp_path / "dump.json", code=2)
        assert nodes.run("get", "balance") == "250\n"
        nodes.run("import", tmp_path / "dump.json", "--existing=replace")
        assert nodes.run("get", "balance") == "200\n"


@pytest.mark.parametrize("is_killed", [False, True])
def test_an_import_that_has_not_seen_all_writes_is_not_repeated(is_killed):
    with redis_server() as (port, _), Nodes(1) as nodes:
        client, url = nodes.connect(), f"redis://127.0.0.1:{port}"
        Client(port)("EVAL", "for n = 1, 200000 do redis.call('set', n, n) end", 0)
        with subprocess.Popen([BINARY, "import", url, f"--connect=127.0.0.1:{nodes.client[1]}"]) as running:
            until(lambda: client("DBSIZE") > 0)
            running.send_signal(signal.SIGSTOP)
            client("SET order 1")
            running.send_signal(signal.SIGKILL if is_killed else signal.SIGCONT)
        assert "programs" in nodes.run("import", url, code=2) and client("GET order") == b"1"


def test_a_follower_that_lags_goes_by_the_newest_permissions():
    with Nodes(3) as nodes:
        for number, change in enumerate(["DELUSER shop", "SETUSER shop resetkeys ~other", "SETUSER shop >more"] * 2):
            leader = nodes.leader()
            follower, admin = leader % 3 + 1, nodes.connect(leader)
            admin("ACL SETUSER shop reset on >password ~* +@all")
            reader, writer = nodes.connect(follower), nodes.connect(follower)
            reader("GET secret")
            for client in reader, writer:
                assert client("AUTH shop password") == "+OK"
            nodes.processes[follower].send_signal(signal.SIGSTOP)
            admin(f"ACL {change}")
            admin(f"SET secret {number}")
            reader.socket.sendall(b"GET secret\r\n")
            writer.socket.sendall(b"SET written %d\r\n" % number)
            nodes.processes[follower].send_signal(signal.SIGCONT)
            replies = []
            for client in reader, writer:
                with contextlib.suppress(OSError):
                    replies.append(client.reply())
            is_allowed, value = ">" in change, b"%d" % number
            assert (value in replies, admin("GET written") == value) == (is_allowed, is_allowed), replies


def test_the_machine_limits_the_memory_of_a_node_without_a_cgroup():
    with Nodes(1) as nodes:
        info = nodes.info(1)
        assert 0 < int(info["memory_limit"]) <= int(info["total_system_memory"])


def test_a_session_id_of_one_cluster_names_no_session_of_another():
    with Nodes(1) as one, Nodes(1) as other:
        clients = one.connect(), other.connect()
        foreign, own = ([client("SESSION OPEN") for _ in range(20)] for client in clients)
        assert not set(foreign) & set(own)
