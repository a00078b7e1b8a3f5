"""Import and export, with dumps that redis-server makes here."""

import contextlib
import gzip
import json
import random
import subprocess
from pathlib import Path

import pytest
from cluster import BINARY, redis_server
from nodes import Client, Nodes, amount, quorate, until

# Unlike DEBUG DIGEST, this includes the values of deadlines.
DIGEST = """local sum, keys = 0, redis.call('KEYS', '*')
for _, key in ipairs(keys) do
  if redis.call('TYPE', key).ok == 'string' then
    local text = string.format('%d %.0f ', #key, redis.call('PEXPIRETIME', key)) .. key .. redis.call('GET', key)
    sum = (sum + tonumber(redis.sha1hex(text):sub(1, 12), 16)) % 2^48
  end
end
return sum"""

STRINGS = """for n = 1, ARGV[1] do
  local values = {n % 200 - 100, -n * 97, n * 2^20, '', string.rep('ab' .. n, n % 40),
    redis.sha1hex(n) .. '\\0\\255\\r\\n'}
  redis.call('SET', n % 9 == 0 and n or 'key:\\200' .. n, values[n % 6 + 1])
  if n % 5 == 0 then redis.call('PEXPIRE', 'key:\\200' .. n, 9000000 + n) end
end"""


@contextlib.contextmanager
def redis(*flags):
    with redis_server("--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0", *flags) as (port, _):
        client = Client(port)
        client.port, client.directory = port, Path(client("CONFIG GET dir")[1].decode())
        yield client


@pytest.fixture
def nodes():
    with Nodes(1, "--election-timeout-ms=500") as nodes:
        yield nodes


def send(client, lines):
    for line in lines.split(";"):
        assert not str(reply := client(line)).startswith("-"), (line, reply)


def saved(source):
    send(source, "SAVE")
    return source.directory / "dump.rdb"


def assert_equal(source, nodes, directory):
    nodes.run("snapshot", "save", directory / "backup")
    quorate("export", directory / "backup", "--format=rdb", directory / "dump.rdb")
    with redis("--dir", str(directory)) as copy:
        assert copy("EVAL", DIGEST, 0) == source("EVAL", DIGEST, 0) > 0


def other_types(client):
    many = " ".join(f"{n} m{n}" for n in range(700))
    send(client, f"RPUSH l1 a; RPUSH l2 {many}; SADD s1 1; SADD s2 {many}; SADD s3 a; ZADD z1 inf a; ZADD z2 {many}")
    send(client, f"HSET h1 a b; HSET h2 {many}; EXPIRE h2 9999; XADD x * a b; XGROUP CREATE x g 0")
    send(client, "XREADGROUP GROUP g c STREAMS x >; SELECT 3; SET third v; SELECT 0")
    # Errors before Redis 7.4.
    client("HEXPIRE h1 999 FIELDS 1 a")
    client("HEXPIRE h2 999 FIELDS 1 1")


@pytest.mark.alone
@pytest.mark.parametrize("count", [5000, pytest.param(amount(200_000, 1_000_000), marks=pytest.mark.long)])
def test_strings_go_in_and_out_with_their_deadlines(count, nodes, tmp_path):
    with redis() as source:
        assert source("EVAL", STRINGS, 0, count - 2) is None
        assert source("MSET", "", random.Random(1).randbytes(70_000), "longest", "v" * (8 << 20)) == "+OK"
        dump = subprocess.run(["redis-cli", "-p", str(source.port), "--rdb", "-"], capture_output=True).stdout
        assert nodes.run("import", "-", stdin=dump).startswith(f"imported {count} keys\n")
        assert_equal(source, nodes, tmp_path)
        quorate("export", tmp_path / "backup", "--format=json", tmp_path / "json")
        for name in "json", "backup":
            send(nodes.connect(), "FLUSHALL; FUNCTION FLUSH")
            nodes.run("import", tmp_path / name)
            assert_equal(source, nodes, tmp_path)


def test_what_cannot_come_in_is_named_before_anything_is_written(nodes, tmp_path):
    with redis("--maxmemory-policy", "allkeys-lfu", "--rdbchecksum", "no") as source:
        other_types(source)
        source("FUNCTION LOAD", "#!lua name=f\nredis.register_function('f', function() end)")
        source("MSET", "k" * 70_000, 1, "a", 1, "b", 2)
        dump, client = saved(source), nodes.connect()
        said, kinds = nodes.run("import", dump, code=2), "64 KiB (1"
        assert [kind for kind in kinds.split(";") if kind not in said] == [] and "lists" not in said
        said = nodes.run("import", dump, "--strings-only", "--dry-run")
        kinds += ";libraries (1;streams (1;lists (2;, sets (3;sorted sets (2;hashes (2;database 3 (1"
        assert [kind for kind in kinds.split(";") if kind not in said] == []
        send(client, "CONFIG SET maxmemory 100")
        assert "needs 196 bytes, and maxmemory is 100" in nodes.run("import", dump, "--strings-only", code=3)
        assert client("DBSIZE") == 0
        send(client, "CONFIG SET maxmemory 0; SET a own")
        assert "imported 1 keys, and kept 1" in nodes.run("import", dump, "--strings-only", "--existing=keep")
        nodes.run("import", dump, "--strings-only", "--db=3", "--existing=keep")
        assert (client("MGET a b third"), client("DBSIZE")) == ([b"own", b"2", b"v"], 3)


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_an_aof_gives_the_state_at_its_end(preamble, nodes, tmp_path):
    flags = f"--appendonly yes --appendfsync always --aof-timestamp-enabled yes --aof-use-rdb-preamble {preamble}"
    with redis(*flags.split()) as source:
        source("EVAL", STRINGS, 0, 100)
        other_types(source)
        send(source, "BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0" in source("INFO"))
        send(source, "MULTI; SET p v PX 200; PERSIST p; INCRBYFLOAT f 1.5; EXEC; SET dead v PX 1; SETBIT b 9 1")
        send(source, "LPOP l1; INCR l1; SET h1 v XX; SET t v; SUNIONSTORE t s1; RENAME z1 9; DEL x; GETEX f EX 999")
        send(source, "BITOP NOT inverse b; BITFIELD fields SET u8 #1 200 INCRBY i4 2 9")
        send(source, "SELECT 3; FLUSHDB; SELECT 0")
        until(lambda: source("GET dead") is None)
        directory = source.directory / "appendonlydir"
        said = nodes.run("import", directory, "--strings-only", "--dry-run")
        assert "lists (1" in said and "streams" not in said and "database 3" not in said
        base, increment = sorted(directory.glob("*.aof.*.*"))[-2:]
        assert "name its directory" in nodes.run("import", increment, code=2)
        whole = base.read_bytes() + increment.read_bytes()
        for name in directory, "-":
            send(nodes.connect(), "FLUSHALL; FUNCTION FLUSH")
            nodes.run("import", name, "--strings-only", stdin=whole)
            assert_equal(source, nodes, tmp_path)
        for end, why in (
            (b"*2\r\n$3\r\nDE", "cut short"),
            (b"*1\r\n$5\r\nMULTI\r\n", "cut short"),
            (bytes(99), "damaged"),
        ):
            assert why in nodes.run("import", "-", "--strings-only", stdin=whole + end, code=2)
        send(source, "PFADD n a")
        nodes.run("import", directory, "--strings-only", "--existing=replace")
        assert nodes.connect()("PFCOUNT n") == 1


def test_a_dump_that_is_cut_short_or_damaged_is_refused_with_the_cause():
    def said(dump):
        return quorate("import", "-", "--strings-only", "--dry-run", stdin=dump, code=2)

    with redis() as source:
        source("EVAL", STRINGS, 0, 500)
        other_types(source)
        whole = saved(source).read_bytes()
    for at in [*random.Random(1).sample(range(5, len(whole)), 100), len(whole) - 1]:
        assert "cut short" in said(whole[:at])
        assert "damaged" in said(whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :])
    for dump, why in (
        (b"", "is empty"),
        (gzip.compress(whole), "unpack it"),
        (whole + b"x", "follow"),
        (b"a,b", "line 1"),
    ):
        assert why in said(dump)


def test_an_import_goes_on_through_a_failover(tmp_path):
    lines = (json.dumps({"key": str(n), "value": "é"}) + "\r\n" for n in range(100_000))
    (tmp_path / "json").write_text("".join(lines), encoding="utf-16")
    with Nodes() as nodes:
        leader = nodes.leader()
        running = subprocess.Popen([BINARY, "import", tmp_path / "json", f"--connect=127.0.0.1:{nodes.client[leader]}"])
        until(lambda: nodes.connect(leader)("DBSIZE") > 5000)
        nodes.kill(leader)
        assert running.wait(60) == 0 and nodes.connect(nodes.leader())("DBSIZE") == 100_000


def test_a_large_list_goes_on_through_a_failover(tmp_path):
    elements = [str(n) for n in range(300_000)]
    (tmp_path / "json").write_text(json.dumps({"key": "list", "list": elements}))
    with Nodes() as nodes:
        leader = nodes.leader()
        running = subprocess.Popen([BINARY, "import", tmp_path / "json", f"--connect=127.0.0.1:{nodes.client[leader]}"])
        until(lambda: nodes.connect(leader)("DBSIZE") > 0)
        nodes.kill(leader)
        assert running.wait(60) == 0
        client = nodes.connect(nodes.leader())
        assert client("DBSIZE") == 1 and client("LRANGE list 0 -1") == [it.encode() for it in elements]


def test_a_user_with_the_rights_of_the_manual_imports(nodes, tmp_path):
    lines = [{"db": 1, "key": f"app:{n}", "hash": [[str(m), "v", 4102444800000] for m in range(n)]} for n in (1, 5000)]
    (tmp_path / "json").write_text("\n".join(map(json.dumps, lines)))
    rights = "+@write +@transaction +select +exists +session +once +info +cluster|nodes"
    send(nodes.connect(), f"ACL SETUSER importer on >secret ~app:* {rights}")
    for existing in "keep", "replace":
        said = nodes.run(
            "import", tmp_path / "json", f"--existing={existing}", "--user=importer", QUORATE_PASSWORD="secret"
        )
        assert "imported 2 keys" in said


@pytest.mark.long
@pytest.mark.alone
def test_a_huge_list_goes_in_and_out(nodes, tmp_path):
    count = amount(2_000_000, 10_000_000)
    with redis() as source:
        for start in range(0, count, 500_000):
            source("EVAL", "for n = ARGV[1], ARGV[1] + 499999 do redis.call('RPUSH', 'list', n) end", 0, start)
        nodes.run("import", saved(source))
        nodes.run("snapshot", "save", tmp_path / "backup")
        quorate("export", tmp_path / "backup", "--format=rdb", tmp_path / "dump.rdb")
        with redis("--dir", str(tmp_path)) as copy:
            for start in range(0, count + 1, 500_000):
                assert copy("LRANGE list", start, start + 499_999) == source("LRANGE list", start, start + 499_999)
