"""Moving in from each kind of source under faults, `verify`, and the way back."""

import contextlib
import itertools
import random
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import free_ports
from nodes import Client, Nodes, amount, until
from recipe import blocks
from round_trip import DATE, change, compare, fill, fill_streams, server, state
from test_follow import AT_ONCE, Import, port
from tls import group

FLAGS = *AT_ONCE, "--repl-backlog-size", "64mb"
MANAGED = [word for it in ("PSYNC", "SYNC", "REPLCONF", "CONFIG", "DUMP") for word in ("--rename-command", it, "")]
RIGHTS = next(it for it in blocks("text", "moving") if "+psync" in it).split()

# `%` is a hash tag, `?` a digit, and `#` a number. A server that lacks a command refuses it.
WRITES = f"""INCR %n; APPEND %t #; SETBIT %b # 1; SET %e # PX 900; PERSIST %e; SET %t # PXAT {DATE}; RPUSH %l # #
LPOP %l; LMOVE %l %m LEFT RIGHT; PEXPIREAT %l {DATE}; RENAME %m %r; SORT %l STORE %o; SADD %s # x?; SPOP %s; DEL %s %n
SUNIONSTORE %u %s; ZINCRBY %z 0.1 m?; ZPOPMIN %z; ZUNIONSTORE %y 2 %z %s; ZDIFFSTORE %d 2 %y %z; GEOADD %g ? ? p?
HINCRBY %h f? #; HSET %h f? #; HPEXPIRE %h 900 FIELDS 2 f? f?; HPEXPIREAT %h {DATE} FIELDS 1 f?; HDEL %h f?
XADD %x MAXLEN ~ 5 LIMIT 200 * n #; XGROUP CREATE %x g 0; XREADGROUP GROUP g c? COUNT 2 STREAMS %x >; XTRIM %x MAXLEN 4
XAUTOCLAIM %x g c? 0 0 COUNT 1; PFADD %p #; PEXPIRE %z 900"""


def url(source, login=""):
    return f"redis://{login}127.0.0.1:{port(source)}"


@contextlib.contextmanager
def writing(masters):
    """Each write goes to all masters, and the one with its slot takes it."""

    def write():
        clients, draw = [Client(port(it)) for it in masters], random.Random(1)
        while not stop.wait(0.001):
            line = draw.choice(re.split("; |\n", WRITES)).replace("%", f"{{{draw.randrange(30)}}}")
            line = re.sub("[?#]", lambda it: str(draw.randrange(4 if it[0] == "?" else 9999)), line)
            for client in clients:
                client(line)

    with ThreadPoolExecutor() as pool:
        stop = threading.Event()
        try:
            writer = pool.submit(write)
            yield
        finally:
            stop.set()
        writer.result()


@contextlib.contextmanager
def servers(count, path, directory, *flags):
    with contextlib.ExitStack() as stack:
        homes = [directory / str(n) for n in range(count)]
        yield [stack.enter_context(server(path, it.mkdir() or it, *FLAGS, *flags)) for it in homes]


@contextlib.contextmanager
def redis_cluster(directory, path="redis-server-7.4"):
    with contextlib.ExitStack() as stack:
        masters, ports = [], free_ports(6)
        for n in range(3):
            flags = "--cluster-enabled", "yes", "--cluster-port", str(ports[3 + n]), "--cluster-config-file", str(n)
            masters.append(it := stack.enter_context(server(path, directory, *FLAGS, *flags, port=ports[n])))
            it("CLUSTER SET-CONFIG-EPOCH", n + 1)
            it("CLUSTER ADDSLOTSRANGE", round(16384 * n / 3), round(16384 * (n + 1) / 3) - 1)
            it("CLUSTER MEET 127.0.0.1", ports[0], ports[3])
        until(lambda: all(b"cluster_state:ok" in it("CLUSTER INFO") for it in masters))
        yield masters


def essence(clients):
    """Without what a replica of Redis may lack too: counters, times and idle consumers of streams, and caches."""
    found = {}
    for keys, fields in map(state, clients):
        for name, (kind, deadline, value) in keys.items():
            if kind == "+stream":
                (last, *_, entries), groups = value
                value = last, entries, [(*it[:2], [(*one[:2], one[3]) for one in it[2]]) for it in groups]
            found[name] = kind, deadline, value[16:] if value[:4] == b"HYLL" else value
        found |= fields
    return found


def shake(nodes):
    """Once keys arrive, the leader stands still for 15 s, and the next one is killed."""
    leader = nodes.leader()
    until(lambda: nodes.connect(leader)("DBSIZE"))
    nodes.processes[leader].send_signal(signal.SIGSTOP)
    time.sleep(15)
    nodes.processes[leader].send_signal(signal.SIGCONT)
    time.sleep(1)
    nodes.kill(leader := nodes.leader())
    nodes.start(leader)


@pytest.mark.long
@pytest.mark.parametrize(
    "kind", ["redis-server-6.2", "redis-server-7.4", "redis-server-8", "valkey-server", "managed", "cluster"]
)
def test_random_writes_arrive_while_nodes_are_paused_and_killed(kind, tmp_path):
    other = {"cluster": redis_cluster(tmp_path), "managed": servers(1, "redis-server-7.4", tmp_path, *MANAGED)}
    with other.get(kind) or servers(1, kind, tmp_path) as masters, Nodes() as nodes, ThreadPoolExecutor() as pool:
        source, login = masters[0], "mover:secret@"
        for it in masters:
            assert it("ACL SETUSER mover on >secret", *RIGHTS[: -1 if "6.2" in kind else None]) == "+OK"
        if kind != "cluster":
            fill(source)
            fill_streams(source)
        with Import(source, nodes, login) as follower:
            with writing(masters):
                faults = pool.submit(shake, nodes)
                follower.says("copies by SCAN" if kind == "managed" else "caught up")
                while kind == "managed" and not faults.done():
                    assert "no single moment" in nodes.run("import", url(source, login))
                faults.result()
                time.sleep(2)
            time.sleep(1)
            if kind == "managed":
                nodes.run("import", url(source, login))
            else:
                follower.switch()
        print(nodes.run("verify", url(source, login)))
        theirs, ours = essence(masters), essence([nodes.connect(nodes.leader())])
        assert len(ours) > 300 and [it for it in theirs | ours if theirs.get(it) != ours.get(it)] == []


def test_a_flush_of_one_master_spares_the_others_and_a_moving_slot_ends_the_import(tmp_path):
    with redis_cluster(tmp_path) as masters, Nodes(1) as nodes:
        for it, n in itertools.product(masters, range(30)):
            it("SET", n, n)
        assert "imported 30 keys" in nodes.run("import", url(masters[2]))
        with Import(masters[0], nodes, flags=["--overwrite"]) as follower:
            follower.says("caught up")
            masters[1]("FLUSHALL")
            until(lambda: nodes.connect()("DBSIZE") < 30)
            nodes.run("verify", url(masters[1]))
            masters[0]("CLUSTER SETSLOT 7 MIGRATING", masters[1]("CLUSTER MYID"))
            follower.says("slots of the source move")
            assert follower.wait(30) == 3
        assert "slots of the source move" in nodes.run("import", url(masters[2]), code=3)


def test_a_source_hands_over_to_its_real_replica_and_the_import_goes_along(tmp_path):
    with servers(2, "redis-server", tmp_path) as (old, new), Nodes(1) as nodes, Import(old, nodes) as follower:
        follower.says("caught up")
        assert (old("INCR n"), old("WAIT 1 500")) == (1, 0)
        new("REPLICAOF 127.0.0.1", port(old))
        until(lambda: old("FAILOVER") if old("INFO").count(b"state=online") == 2 else None)
        until(lambda: new("INCR n") == 2)
        until(lambda: nodes.connect()("GET n") == b"2")
        follower.kill()
        with Import(new, nodes, flags=["--overwrite"]) as again:
            again.says("caught up")
            again.switch()


def test_a_full_source_is_followed_and_short_writes_to_large_keys_copy_none(tmp_path):
    with server("redis-server-7.4", tmp_path, *FLAGS) as source, Nodes(1) as nodes:
        fill_streams(source)
        source("HSET h", *range(2000))
        with Import(source, nodes) as follower:
            follower.says("caught up")
            source("XADD stream:large MAXLEN ~ 10 LIMIT 200 * f v")
            assert [source(f"HEXPIRE h {life} FIELDS 1 0") for life in (2, 900)] == [[1], [1]]
            source("CONFIG SET maxmemory 1")
            follower.switch()
        assert b"cmdstat_dump" not in source("INFO commandstats")
        nodes.run("verify", url(source))


def test_a_scan_refuses_a_stream_with_an_entry_that_has_no_consumer(tmp_path):
    with server("redis-server-8", tmp_path) as source, Nodes(1) as nodes:
        for key, consumer in ("released", "c"), ("nameless", ""):
            source(f"XADD {key} 1-1 f v"), source(f"XGROUP CREATE {key} g 0")
            source("XREADGROUP GROUP g", consumer, "STREAMS", key, ">")
        assert source("XNACK released g FAIL IDS 1 1-1") == 1
        assert "have no consumer" in nodes.run("import", url(source), code=3)
        source("DEL released")
        nodes.run("import", url(source))
        assert nodes.connect()("KEYS *") == [b"nameless"]


def test_evictions_and_wrong_libraries_fail_an_import(tmp_path):
    with server("redis-server", tmp_path, *FLAGS) as source, Nodes(1) as nodes:
        source("EVAL", "for n = 1, 9000 do redis.call('set', n, ('x'):rep(100)) end", 0)
        nodes.connect()("CONFIG SET maxmemory 500kb maxmemory-policy allkeys-lru")
        assert "the cluster evicts keys" in nodes.run("import", url(source), code=3)
        assert "warning: the cluster evicts" in nodes.run("import", url(source), "--partial", "--overwrite")
        wrong = b'{"library":"#!lua name=m\\nnot lua"}'
        assert "do not load" in nodes.run("import", "-", "--dry-run", stdin=wrong, code=2)


# Each differs in one key.
DAMAGE = {
    "DEL string:small": "is missing",
    "SET surplus 1": "is surplus",
    "SET list:small 1": "has another type",
    "LSET list:huge 77777 x": "has other contents",
    "SETRANGE string:long 99990 x": "has other contents",
    "ZINCRBY zset:huge 1e-9 77777": "has other contents",
    "HSET hash:huge 77777 x": "has other contents",
    "SREM set:short 1": "has contents of another length",
    f"PEXPIREAT set:small {DATE + 1}": "has another expiry time",
    "HPERSIST expiring:short FIELDS 1 1": "has other expiry times of fields",
    "XACK stream:large g 2222-0": "has other pending entries",
    "PFADD seen other": "has other contents",
}


@pytest.mark.alone
@pytest.mark.parametrize("elements", [80_000, pytest.param(amount(250_000, 1_000_000), marks=pytest.mark.long)])
def test_verify_names_each_difference_and_a_second_scan_carries_over_only_those(elements, tmp_path):
    with server("redis-server-7.4", tmp_path) as source, Nodes(1, "--segment-bytes=64MiB") as nodes:
        fill(source)
        fill_streams(source)
        add = "redis.call('rpush', 'list:huge', n) redis.call('zadd', 'zset:huge', 1, n)"
        add += " redis.call('hset', 'hash:huge', n, n)"
        source("EVAL", f"for n = 1, {elements} do {add} end redis.call('pfadd', 'seen', 1, 2)", 0)
        assert "quorate verify " + url(source) in nodes.run("import", url(source))
        assert (source("PFDEBUG TODENSE seen"), source("PFCOUNT seen"), source("SAVE")) == (1, 2, "+OK")
        for line in DAMAGE:
            nodes.connect()(line)
        for origin in url(source), tmp_path / "dump.rdb":
            said = nodes.run("verify", origin, code=1)
            assert [it for it, text in DAMAGE.items() if f'"{it.split()[1]}" in database 0 {text}' not in said] == []
            assert f": {len(DAMAGE)} differences" in said
        assert f"imported {len(DAMAGE) - 1} keys, deleted 1" in nodes.run("import", url(source), "--overwrite")
        assert (nodes.connect()("DEL seen"), nodes.connect()("PFADD seen 1 2")) == (1, 1)
        nodes.run("verify", tmp_path / "dump.rdb")
        nodes.connect()("FUNCTION FLUSH")
        assert "needs an empty cluster" in nodes.run("import", url(source), code=2)
        assert 'the library "moved"' in nodes.run("verify", url(source), code=1)


@pytest.mark.parametrize("path", ["redis-server-7.4", pytest.param("valkey-server", marks=pytest.mark.long)])
def test_the_way_back_of_the_manual(path, tmp_path):
    with Nodes(1) as nodes:
        client, (at,) = nodes.connect(), free_ports(1)
        for step in fill, fill_streams, change:
            step(client)
        script = "".join(blocks("sh", "moving")).replace("redis-server", path)
        script = re.sub("7101|6379", lambda it: str(at if it[0] == "6379" else nodes.client[1]), script)
        script = script.replace("redis", path.split("-")[0])
        with group(["sh", "-ec", "trap 'echo ended with $?; wait' EXIT\n" + script], tmp_path) as log:
            until(lambda: "ended with" in log.read_text(), 60)
            assert "ended with 0" in log.read_text() and "no difference" in log.read_text()
            compare("the way back", Client(at), *state(client))
