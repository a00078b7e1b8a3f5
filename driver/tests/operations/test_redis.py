"""Programs and tools that were written for Redis: Sentinel mode, a client's cache, redis-cli."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from nodes import Nodes, until
from round_trip import server

CLIENTS = Path(__file__).parent.parent / "clients"
IN_SENTINEL_MODE = {
    "redis-py": [sys.executable, CLIENTS / "login/sentinel.py"],
    "ioredis": ["node", CLIENTS / "tls/sentinel.js"],
    "redis-rs": [Path(os.environ["CARGO_TARGET_DIR"], "redis_rs/debug/sentinel")],
}


class WithSentinels(Nodes):
    def host(self, i):
        host, line = super().host(i)
        return host, [*line, f"QUORATE_LISTEN_SENTINEL={host}:{self.sentinel[i]}"]


@contextlib.contextmanager
def program(*line):
    """Yields what sends it a line, and returns its answer."""
    with subprocess.Popen(list(map(str, line)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield lambda: print(file=process.stdin, flush=True) or process.stdout.readline().strip()
        finally:
            process.kill()


def cli(nodes, *words):
    line = ["redis-cli", "-h", "127.0.0.1", "-p", nodes.client[1], *words]
    return subprocess.check_output(list(map(str, line)), text=True, timeout=60)


@pytest.mark.long
@pytest.mark.parametrize("library", IN_SENTINEL_MODE)
@pytest.mark.parametrize("mode", ["cluster", "standalone"])
def test_sentinel_mode_goes_on_through_kills_of_the_leader(library, mode):
    with WithSentinels(3, "--sentinel-names=other,shop", f"--redis-mode={mode}") as nodes:
        ports = nodes.sentinel if mode == "standalone" else nodes.client
        assert nodes.connect(nodes.leader())("CONFIG SET requirepass secret") == "+OK"
        until(lambda: all(nodes.connect(i)("PING").startswith("-NOAUTH") for i in nodes.ids))
        with program(*IN_SENTINEL_MODE[library], "secret", *(ports[i] for i in nodes.ids)) as increment:
            assert increment() == "1"
            for count in "234":
                old = nodes.leader()
                listener = nodes.connect(old % 3 + 1, "secret")
                listener("SUBSCRIBE +switch-master")
                nodes.kill(old)
                assert increment() == count
                switch = f"other 127.0.0.1 {nodes.client[old]} 127.0.0.1 {nodes.client[nodes.leader()]}"
                assert listener.reply()[2] == switch.encode()
                nodes.start(old)


@pytest.mark.long
def test_node_redis_drops_its_cached_value_at_a_change_and_without_a_majority():
    with Nodes() as nodes:
        own = nodes.leader() % 3 + 1
        others, longest = [i for i in nodes.ids if i != own], 0.0
        with program("node", CLIENTS / "tls/cache.js", nodes.client[own]) as cached:
            for value in range(12):
                if value % 3 == 2:
                    if nodes.leader() == own:
                        nodes.run("transfer", others[0])
                    nodes.kill(nodes.leader())
                assert nodes.connect(next(i for i in others if i in nodes.alive()))("SET k", value) == "+OK"
                written = time.monotonic()
                until(lambda value=value: cached() != str(value - 1))
                longest = max(longest, time.monotonic() - written if value else 0)
                for i in set(nodes.ids) - set(nodes.alive()):
                    nodes.start(i)
                until(lambda value=value: cached() == str(value))
            for i in others:
                nodes.processes[i].send_signal(signal.SIGSTOP)
            cut = time.monotonic()
            until(lambda: cached() == "none")
            print(f"stale for {longest:.3f} s at most; kept {time.monotonic() - cut:.3f} s without a majority")


def test_redis_cli_saves_an_rdb_and_finds_large_and_hot_keys(tmp_path):
    with Nodes(1) as nodes:
        client, large = nodes.connect(nodes.leader()), os.urandom(2 << 20)
        assert client("CONFIG SET maxmemory-policy volatile-lfu") == client("MSET hot 1 warm 2 large", large) == "+OK"
        client("FUNCTION LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)")
        for _ in range(300):
            client("MGET warm", *["hot"] * 50)
        assert "hot" in cli(nodes, "--hotkeys").split("keyname: ")[1].split()[0]
        assert "large" in cli(nodes, "--memkeys").split("Biggest string found ")[-1]
        for flag, keys in ("--rdb", 3), ("--functions-rdb", 0):
            cli(nodes, flag, tmp_path / "dump.rdb")
            with server("redis-server", tmp_path) as copy:
                assert (copy("DBSIZE"), copy("FCALL f 0")) == (keys, 7)
                assert not keys or copy("GET large") == large
        assert "no Redis can follow" in client("SYNC")
        assert client("BGSAVE").startswith("+")
        until(lambda: nodes.info(1)["rdb_saves"] != "0")
        assert cli(nodes, "shutdown") == ""
        assert nodes.processes[1].wait(30) == 0
        nodes.start(1)
        assert nodes.connect(nodes.leader())("FCALL f 0") == 7


def test_only_a_client_that_expects_a_sentinel_is_told_that_role():
    def roles(first):
        clients = [nodes.connect(i) for i in (leader, leader % 3 + 1)]
        return b" ".join(it("ROLE")[0] for it in clients if it(first) == "+OK")

    with Nodes() as nodes:
        leader = nodes.leader()
        assert roles("CLIENT SETINFO LIB-NAME redis-py") == b"master slave"
        assert roles("CLIENT SETINFO LIB-NAME redis-rs") == b"master sentinel"
        nodes.connect(leader)("ACL SETUSER sentinel on >p +sentinel +role")
        until(lambda: roles("AUTH sentinel p") == b"sentinel sentinel")
        assert roles("CLIENT SETINFO LIB-NAME redis-rs") == b"master slave"


def test_a_unix_socket_outlasts_a_kill(tmp_path):
    with Nodes(1, f"--unixsocket={tmp_path}/s", "--unixsocketperm=770") as nodes:
        for count in "12":
            nodes.leader()
            assert subprocess.check_output(["redis-cli", "-s", tmp_path / "s", "incr", "n"], text=True).strip() == count
            assert (tmp_path / "s").stat().st_mode & 0o777 == 0o770
            nodes.kill(1)
            nodes.start(1)
        nodes.stop(1)
        assert not (tmp_path / "s").exists()


def test_a_pause_holds_writes_and_the_slow_log_has_each_command_once():
    with Nodes(1) as nodes:
        admin, writer = nodes.connect(nodes.leader()), nodes.connect()
        admin("CLIENT PAUSE 600000 WRITE")
        writer.socket.sendall(b"INCR n\r\n")
        until(lambda: b"blocked_clients:1" in admin("INFO clients"))
        assert (admin("GET n"), admin("CLIENT UNPAUSE"), writer.reply()) == (None, "+OK", 1)
        admin("CONFIG SET slowlog-log-slower-than 0")
        lines = ["SLOWLOG RESET", "PING", "EVAL return(1) 0", "INCR n", "AUTH secret"]
        for line in lines:
            admin(line)
        logged = [b" ".join(entry[3]).decode() for entry in reversed(admin("SLOWLOG GET"))]
        assert logged == [line.replace("secret", "(redacted)") for line in lines]
