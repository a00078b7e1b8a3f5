"""Logins, users in the log, and limits."""

import json
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from cluster import TARGET
from nodes import RETRY, Nodes, Writers, amount, quorate, restored, until
from tls import HERE

NOAUTH, FULL = "-NOAUTH Authentication required.", "-ERR max number of clients reached"
USERS = "user default off\nuser root on >SECRET ~* +@all\nuser app on >SECRET ~* +@all -@admin\n"

# Each takes WAY URL USER PASSWORD, logs in that way, and prints the reply to ACL WHOAMI or an error.
CLIENTS = {
    "redis-cli": ["sh", HERE / "login/redis_cli.sh"],
    "redis-py": [sys.executable, HERE / "login/redis_py.py"],
    "ioredis": ["node", HERE / "tls/login.js", "ioredis"],
    "node-redis": ["node", HERE / "tls/login.js", "node-redis"],
    "redis-rs": [f"{TARGET}/redis_rs/debug/login"],
}


@pytest.fixture
def aclfile(tmp_path):
    (tmp_path / "users").write_text(USERS, encoding="utf-16", newline="\r\n")
    return tmp_path / "users"


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] * (line[0] == "node")) for name, line in CLIENTS.items()]
)
def test_a_client_logs_in_by_url_auth_and_hello(name):
    def said(way, login=""):
        line = [*CLIENTS[name], way, f"redis://{login}127.0.0.1:{nodes.client[1]}", "app", "p@ss"]
        return subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60).stdout

    with Nodes(1) as nodes:
        admin = nodes.connect()
        assert admin("ACL SETUSER app on >p@ss +@all") == admin("CONFIG SET requirepass other") == "+OK"
        for way, login in ("url", "app:p%40ss@"), ("auth", ""), ("hello", ""):
            assert said(way, login).split()[-1] == "app", way
        assert said("url", "default:other@").split()[-1] == "default"
        assert "Authentication required." in said("url")
        assert said("url", "app:wrong@").split()[-1] != "app"
        until(lambda: 'audit: denied user="app" addr=127.0.0.1:' in nodes.whole_log(1))


def test_users_survive_a_failover_a_cut_and_a_restore(tmp_path):
    with Nodes(3, "--slowlog-log-slower-than=0", "--log-level=debug") as nodes:
        old = nodes.leader()
        assert nodes.connect(old)("ACL SETUSER gone on >SECRET ~* +@all") == nodes.connect(old)("SET k v") == "+OK"
        with Writers(nodes, 4, "ACL SETUSER {} on >SECRET") as writers:
            writers.go_on(20)
            nodes.kill(old)
            writers.go_on(40)
        leader, others = nodes.leader(), nodes.alive()
        nodes.start(old)
        nodes.digest()
        # The node misses a change, and then hears nobody.
        until(lambda: nodes.connect(old)("SET k v") == "+OK")
        nodes.digest()
        nodes.stop(old)
        assert nodes.connect(leader)("ACL DELUSER gone") == 1
        for i in others:
            nodes.processes[i].send_signal(signal.SIGSTOP)
        nodes.start(old)
        until(lambda: nodes.connect(old)("PING") == "+PONG")
        gone = nodes.connect(old, "gone SECRET")
        assert gone("ACL SETUSER never").startswith("-CLUSTERDOWN")
        assert (gone("READONLY"), gone("GET k")) == ("+OK", b"v")
        gone.socket.sendall(b"SET k stolen\r\n")
        for i in others:
            nodes.processes[i].send_signal(signal.SIGCONT)
        assert b"+OK" not in gone.file.read()
        digest = nodes.digest()
        nodes.run("snapshot", "save", tmp_path / "b")
        assert nodes.connect(old)("BGSAVE") and until(lambda: nodes.metric(old, "quorate_snapshots_saved_total"))
        assert "SECRET" not in str([nodes.connect(i)("SLOWLOG GET -1") for i in nodes.ids])
        for i in nodes.ids:
            nodes.stop(i)
        files = [tmp_path / "b", *filter(Path.is_file, Path(nodes.dir).rglob("*"))]
        assert not [file for file in files if b"SECRET" in file.read_bytes()]
    assert json.loads(quorate("snapshot", "status", tmp_path / "b", "--json"))["users"] == len(writers.done)
    with restored(tmp_path / "b") as nodes:
        assert nodes.digest() == digest
        assert {name.decode() for name in nodes.connect(3)("ACL USERS")} == {"default", *writers.done}
        assert nodes.connect(2, f"{writers.done[-1]} SECRET")("GET k").startswith("-NOPERM")


def test_a_restart_opens_no_door():
    with Nodes(2) as nodes:
        assert nodes.connect()("SET k v") == nodes.connect()("CONFIG SET requirepass p") == "+OK"
        nodes.kill(1)
        nodes.kill(2)
        nodes.start(1, wait=False)
        until(lambda: "ok phase running" in nodes.get(1, "/readyz")[1])
        early = nodes.connect()
        early("READONLY")
        assert all(early(line)[:7] in ("-LOADIN", "-NOAUTH") for line in ("GET k", "DEL k", "SNAPSHOT OPEN STALE"))
        nodes.start(2)
        nodes.leader()
        assert (early("GET k"), nodes.connect(2, "p")("GET k")) == (NOAUTH, b"v")


def test_the_file_is_reloaded_whole_or_not_at_all(aclfile):
    with Nodes(1, f"--aclfile={aclfile}") as nodes:
        root, app = nodes.connect(1, "root SECRET"), nodes.connect(1, "app SECRET")
        for text, why in (USERS + "user x +foo", "line 4: '+foo'"), ("", "is empty"):
            aclfile.write_text(text)
            assert why in root("ACL LOAD") and nodes.connect()("PING") == NOAUTH
        aclfile.write_text(USERS.replace("-@admin", "-ping"))
        assert root("ACL LOAD") == "+OK" and app("PING").startswith("-NOPERM")
        aclfile.write_text(USERS.replace("app", "other"))
        nodes.processes[1].send_signal(signal.SIGHUP)
        assert app.is_closed()
        assert len({root("ACL GENPASS") for _ in range(9)}) == 9 and len(root("ACL GENPASS 129")) == 33


def test_a_changed_file_is_reloaded_without_a_command(aclfile):
    with Nodes(1, f"--aclfile={aclfile}") as nodes:
        app = nodes.connect(1, "app SECRET")
        aclfile.write_text(USERS + "user x +foo")
        until(lambda: nodes.metric(1, "quorate_aclfile_reload_failing"))
        assert app("PING") == "+PONG"
        until(lambda: "the old users stay" in nodes.whole_log(1))
        aclfile.with_name("new").write_text(USERS.replace("app", "other"))
        aclfile.with_name("new").rename(aclfile)
        assert app.is_closed() and nodes.connect(1, "other SECRET")("PING") == "+PONG"
        assert not nodes.metric(1, "quorate_aclfile_reload_failing")


def test_our_commands_log_in_or_say_why_not(aclfile, tmp_path):
    (tmp_path / "password").write_text("\ufeffSECRET\r\n")
    (tmp_path / "json").write_text(json.dumps({"key": "a", "value": "b" * 99_999}))
    with Nodes(1, f"--aclfile={aclfile}") as nodes:
        imports = f"import {tmp_path}/json --existing=keep"
        for line in f"put k v,get k,status,health,member list,config,snapshot save -,{imports}".split(","):
            assert "NOAUTH" in nodes.run(*line.split(), code=3), line
            assert "WRONGPASS" in nodes.run(*line.split(), "--user=root", code=3, QUORATE_PASSWORD="x"), line
            nodes.run(*line.split(), "--user=root", "--password-file", tmp_path / "password")
        assert "QUORATE_PASSWORD" in nodes.run("status", code=3)
        assert "'member|remove'" in nodes.run("member", "remove", 1, "--user=app", code=3, QUORATE_PASSWORD="SECRET")
        until(lambda: 'command="MEMBER REMOVE 1"' in nodes.whole_log(1))


def test_an_administrator_gets_into_a_full_server_and_makes_room(aclfile):
    with Nodes(1, f"--aclfile={aclfile}", "--max-clients=2") as nodes:
        apps = [nodes.connect(1, "app SECRET") for _ in range(2)]
        assert [nodes.connect()(line) for line in ("AUTH app SECRET", "PING", "HELLO 3")] == [FULL] * 3
        silent = [nodes.connect() for _ in range(20)]
        roots = [nodes.connect(1, "root SECRET") for _ in range(8)]
        assert {each.reply() for each in [*silent, nodes.connect()]} == {FULL}
        assert nodes.metric(1, 'quorate_connections_refused_total{reason="max-clients"}') == 24
        assert roots[0]("CLIENT LIST").count(b"user=app") == roots[0]("CLIENT KILL USER app") == 2
        assert roots[0](f"CLIENT KILL 127.0.0.1:{roots[1].socket.getsockname()[1]}") == "+OK"
        assert roots[0](f"CLIENT KILL LADDR 127.0.0.1:{nodes.client[1]} SKIPME no") == 7
        assert all(each.is_closed() for each in apps + roots)
        idle = nodes.connect(1, "app SECRET")
        assert nodes.connect(1, "root SECRET")("CONFIG SET timeout 1") == "+OK" and idle.is_closed()


@pytest.mark.alone
@pytest.mark.parametrize("mib, seconds", [(2, 0), pytest.param(256, amount(20, 600), marks=pytest.mark.long)])
def test_writers_that_do_not_stop_fill_no_node(mib, seconds):
    def write(number):
        """New keys of one size. After some refusals, one is deleted, so that the data keeps changing."""
        client, value, first, last = nodes.connect(number % 3 + 1), os.urandom([100, 1000, 10_000][number // 2]), 0, 0
        while not stop.is_set():
            reply = client("MSET", *(word for n in range(8) for word in (f"{number}.{last}.{n}", value)))
            replies.append(sys.intern(reply.split()[0]))
            last += reply == "+OK"
            if reply.startswith("-OOM") and len(replies) % 4 == 0 and first < last:
                client("DEL", *(f"{number}.{first}.{n}" for n in range(8)))
                first += 1

    with Nodes(3, *(["--segment-bytes=64MiB", "--election-timeout-ms=150"] if seconds else [])) as nodes:
        assert nodes.run("config", f"maxmemory={mib}mb") == f"maxmemory={mib << 20}\nmaxmemory-policy=noeviction\n"
        assert nodes.connect()("SET spare", "v" * 200_000) == "+OK"
        replies, stop = [], threading.Event()
        threads = [threading.Thread(target=write, args=[n], daemon=True) for n in range(6)]
        for thread in threads:
            thread.start()
        until(lambda: replies.count("-OOM") > 100, 300)
        time.sleep(seconds)
        assert all(thread.is_alive() for thread in threads) and nodes.alive() == nodes.ids
        stop.set()
        for thread in threads:
            thread.join()
        until(
            lambda: nodes.connect()("APPEND last", "v" * 50_000)
            == "-OOM command not allowed when used memory > 'maxmemory'."
        )
        digest, peaks = nodes.digest(), [int(nodes.info(i)["used_memory_peak"]) >> 20 for i in nodes.ids]
        print({reply: replies.count(reply) for reply in set(replies)}, "peaks in MiB:", peaks)
        assert set(replies) <= {"+OK", "-OOM", *RETRY} and max(peaks) < 2 * mib + 256
        for i in nodes.ids:
            nodes.kill(i)
        for i in nodes.ids:
            nodes.start(i, wait=False)
        client = nodes.connect(nodes.leader())
        assert nodes.digest() == digest and client("SET k v").startswith("-OOM")
        assert (client("DEL spare"), client("SET k v")) == (1, "+OK")
