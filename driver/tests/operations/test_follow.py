"""`import --follow`, from servers that are written to."""

import contextlib
import itertools
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import BINARY
from nodes import Client, Nodes, amount, until
from round_trip import change, compare, fill, fill_streams, server, state

AT_ONCE = "--repl-diskless-sync-delay", "0"
GONE = "#!lua name=gone\nredis.register_function('gone', function() end)"


def port(client):
    return client.socket.getpeername()[1]


class Import(subprocess.Popen):
    def __init__(self, source, nodes, login="", flags=()):
        every = ",".join(f"127.0.0.1:{nodes.client[i]}" for i in nodes.ids)
        line = [BINARY, "import", "--follow", f"redis://{login}127.0.0.1:{port(source)}", "--connect", every]
        super().__init__([*line, *flags], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def __exit__(self, *error):
        self.kill()
        super().__exit__(*error)

    def says(self, text):
        for line in itertools.islice(self.stdout, 300):
            print(line, end="")
            if text in line:
                return
        raise AssertionError(f"it has not said {text!r}")

    def switch(self):
        self.send_signal(signal.SIGINT)
        self.says("done:")
        assert self.wait(30) == 0


@contextlib.contextmanager
def writing(source):
    """Writes that show if one is lost or repeated."""

    def write():
        client = Client(port(source))
        for n in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            k = n % 1000 * 6
            lines = f"""SELECT {n % 2}; INCR n; APPEND k{k} x; RPUSH k{k + 1} {n}; SADD k{k + 2} {n} x{n}; SPOP k{k + 2}
            ZINCRBY k{k + 3} 0.5 a; HINCRBY k{k + 4} n 1; XADD k{k + 5} MAXLEN 3 * n {n}; PEXPIRE k{k} 9000000"""
            client.socket.sendall(lines.replace(";", "\n").encode() + b"\n")
            assert not any(str(client.reply()).startswith("-") for _ in range(10))
            time.sleep(0.001)

    with ThreadPoolExecutor() as pool:
        stop = threading.Event()
        try:
            writer = pool.submit(write)
            yield
        finally:
            stop.set()
        writer.result()


@pytest.mark.parametrize(
    "path", ["redis-server", "redis-server-8", pytest.param("valkey-server", marks=pytest.mark.long)]
)
def test_all_types_arrive_through_the_loss_of_the_leader_of_the_source_and_of_the_import(path, tmp_path):
    with server(path, tmp_path, *AT_ONCE, "--repl-backlog-size", "64mb") as source, Nodes() as nodes:
        fill(source)
        fill_streams(source)
        rights = "+psync +replconf +info +time +@transaction +select +dump +pttl +pexpiretime +command +function ~*"
        assert source(f"ACL SETUSER mover on >p@ss {rights}") == "+OK"
        source("FUNCTION LOAD", GONE)
        with Import(source, nodes) as killed:
            killed.says("caught up")
        assert source("FUNCTION DELETE gone") == "+OK"
        source("DEL string:small")
        source("CONFIG SET repl-diskless-sync no")
        with Import(source, nodes, "mover:p%40ss@", ["--overwrite"]) as follower:
            with writing(source):
                follower.says("caught up")
                assert nodes.connect()("FUNCTION LIST LIBRARYNAME gone") == []
                nodes.kill(nodes.leader())
                change(source)
                source("FUNCTION LOAD", "#!lua name=late\nredis.register_function('late', function() return 8 end)")
                source("CLIENT KILL TYPE replica")
                follower.says("connecting again")
                follower.says("following")
            follower.switch()
        target = nodes.connect(nodes.leader())
        compare(path, target, *state(source))
        assert (target("FCALL late 0"), len(target("FUNCTION LIST"))) == (8, 2)
        assert b"sync_partial_ok:1" in source("INFO")
        with Import(source, nodes) as again:
            again.says("needs an empty cluster")
            assert again.wait(30) == 2


def test_a_repeat_of_an_unfinished_import_keeps_what_programs_have_written(tmp_path):
    with server("redis-server", tmp_path, *AT_ONCE) as source, Nodes(1) as nodes:
        source("SET balance 1")
        with Import(source, nodes) as killed:
            killed.says("caught up")
        assert nodes.connect()("INCR balance") == 2
        with Import(source, nodes) as again:
            assert "the last import did not finish" in again.stdout.readline()
            assert again.wait(30) == 2
        assert nodes.connect()("GET balance") == b"2"


def test_a_key_that_expires_here_before_its_prolongation_arrives_is_not_lost(tmp_path):
    with server("redis-server", tmp_path, *AT_ONCE) as source, Nodes(1) as nodes, Import(source, nodes) as follower:
        follower.says("caught up")
        assert [source(it) for it in ("HSET session user ada", "PEXPIRE session 3000")] == [1, 1]
        until(lambda: nodes.connect()("PTTL session") > 0)
        follower.send_signal(signal.SIGSTOP)
        assert [source(it) for it in ("HSET session seen 1", "EXPIRE session 9000")] == [1, 1]
        until(lambda: nodes.connect()("EXISTS session") == 0)
        follower.send_signal(signal.SIGCONT)
        follower.switch()
        compare("a late prolongation", nodes.connect(), *state(source))


def test_commands_that_quorate_lacks_bring_their_keys_or_stop_the_import(tmp_path):
    with server("redis-server-8", tmp_path, *AT_ONCE) as source, Nodes(1) as nodes, Import(source, nodes) as follower:
        follower.says("caught up")
        for line in "XADD x 1-0 a b", "XADD x 2-0 a b", "XDELEX x IDS 1 1-0", "SET a 7", "BITOP ANDOR b a a":
            assert not str(source(line)).startswith("-")
        source("SET long", bytes(3 << 20))
        until(lambda: state(nodes.connect()) == state(source))
        source("SET", "k" * 70_000, 1)
        follower.says("keys longer than 64 KiB, which cannot come in")
        assert follower.wait(30) == 3


def test_long_values_are_copied_a_few_at_a_time_and_partial_leaves_out_a_high_database(tmp_path):
    flags = *AT_ONCE, "--databases", "32"
    with server("redis-server", tmp_path, *flags) as source, Nodes(1, "--segment-bytes=64MiB") as nodes:
        with Import(source, nodes, flags=["--partial"]) as follower:
            follower.says("caught up")
            source("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 100000")
            source("SET long", bytes(6 << 20))
            source("EVAL", "for n = 1, 8 do redis.call('copy', 'long', n, 'db', 0) end", 0)
            source("MOVE long 20")
            follower.says("left out: keys in database 20")
            follower.switch()
        assert [nodes.connect()("STRLEN", n) >> 20 for n in (*range(1, 9), "long")] == [6] * 8 + [0]
        rounds = b" ".join(it[3][0] for it in source("SLOWLOG GET -1")).split(b"INFO")
        assert max(it.count(b"DUMP") for it in rounds) in (3, 4)


def test_neither_functions_nor_the_copy_of_a_source_that_has_restarted_are_wiped(tmp_path):
    with Nodes(1) as nodes, contextlib.ExitStack() as stack:
        with server("redis-server", tmp_path, *AT_ONCE) as source:
            source("SET k v")
            nodes.connect()("FUNCTION LOAD", GONE)
            stack.enter_context(Import(source, nodes)).says("this one has functions")
            nodes.connect()("FUNCTION FLUSH")
            follower, at = stack.enter_context(Import(source, nodes)), port(source)
            follower.says("caught up")
        with server("redis-server", tmp_path, *AT_ONCE, port=at):
            follower.says("the source has restarted")
        assert (follower.wait(30), nodes.connect()("GET k")) == (3, b"v")


FILL = """for k = tonumber(ARGV[1]), ARGV[1] + 5999, 6 do
  redis.call('set', 'k' .. k, k, 'ex', 9000) redis.call('rpush', 'k' .. k + 1, k, 'b')
  redis.call('sadd', 'k' .. k + 2, k, 'b') redis.call('zadd', 'k' .. k + 3, k, 'a', 1, 'b')
  redis.call('hset', 'k' .. k + 4, 'n', k) redis.call('xadd', 'k' .. k + 5, '*', 'n', k)
end"""

READ = """local all = {}
for k = tonumber(ARGV[1]), ARGV[1] + 599, 6 do
  local function sorted(list) table.sort(list) return list end
  all[#all + 1] = {redis.call('get', 'k' .. k), redis.call('pexpiretime', 'k' .. k),
    redis.call('lrange', 'k' .. k + 1, 0, -1), sorted(redis.call('smembers', 'k' .. k + 2)),
    redis.call('zrange', 'k' .. k + 3, 0, -1, 'withscores'), redis.call('hgetall', 'k' .. k + 4),
    redis.call('xrange', 'k' .. k + 5, '-', '+')}
end
return cmsgpack.pack(all)"""


@pytest.mark.long
@pytest.mark.alone
def test_a_million_keys_are_followed_through_kills_of_the_leader(tmp_path):
    # The copy must last over a second, or the import does not say "copying".
    total = amount(504_000, 1_002_000)
    with server("valkey-server", tmp_path, *AT_ONCE) as source, Nodes(3, "--segment-bytes=64MiB") as nodes:
        for first in range(0, total, 6000):
            assert source("EVAL", FILL, 0, first) is None
        began = time.monotonic()
        with Import(source, nodes) as follower:
            with writing(source):
                for phase in "copying", "caught up":
                    follower.says(phase)
                    print(f"{phase} after {time.monotonic() - began:.1f} s")
                    nodes.kill(leader := nodes.leader())
                    nodes.start(leader)
                target = nodes.connect(nodes.leader())
                count = source("INCR n")
                until(lambda: int(target("GET n")) >= count)
                stopped = time.monotonic()
            follower.switch()
            assert target("SET first 1") == source("SET first 1")
            print(f"the writers stopped for {time.monotonic() - stopped:.3f} s")
        for db, keys in (1, 6000), (0, total):
            for line in ["SELECT", db], ["DBSIZE"], ["GET n"], *(["EVAL_RO", READ, 0, n] for n in range(0, keys, 600)):
                assert (found := target(*line)) == source(*line) and not str(found).startswith("-")
        print(target("DBSIZE"), "keys are equal")
