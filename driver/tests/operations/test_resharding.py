"""Slots move between groups while clients work."""

import contextlib
import itertools
import os
import random
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from cluster import BINARY, ROOT
from nodes import Nodes, amount, quorate, until
from test_shards import PROGRAMS, at, every, running, sharded

TYPES = "SET k:{0} {0}", "RPUSH k:{0} a {0}", "SADD k:{0} a {0}", "ZADD k:{0} {0} a", "HSET k:{0} a {0}"
TYPES = (*TYPES, *TYPES[:3], "SET k:{0} {0} EX 9000", "XADD k:{0} 1-1 a {0}")

# With so many keys, the large value of `upgraded` is still above the 8 MiB that move without `--long-pause`.
FEWEST_KEYS = 250_000

# The next cursor; then of a page of keys their number, a sum of their hashes, and how many have a lifetime.
CENSUS = """local page, sum, mortal = redis.call('SCAN', ARGV[1], 'MATCH', 'k:*', 'COUNT', 5000), 0, 0
for _, key in ipairs(page[2]) do
  sum = sum + tonumber(redis.sha1hex(key .. redis.call('DUMP', key)):sub(1, 8), 16)
  local left = redis.call('TTL', key)
  mortal = mortal + ((left > 7000 and left <= 9000) and 1 or 0)
end
return {page[1], #page[2], sum, mortal}"""


def census(groups):
    pages = []
    for client in (it.connect(it.leader()) for it in groups):
        pages.append(client("EVAL_RO", CENSUS, 0, 0))
        while pages[-1][0] != b"0":
            pages.append(client("EVAL_RO", CENSUS, 0, pages[-1][0]))
    return [sum(page[n] for page in pages) for n in (1, 2, 3)]


def pipeline(client, lines):
    lines = iter(lines)
    while batch := list(itertools.islice(lines, 500)):
        client.socket.sendall("".join(f"{it}\r\n" for it in batch).encode())
        assert not [it for it in (client.reply() for _ in batch) if str(it).startswith("-")]


@contextlib.contextmanager
def upgraded(keys):
    """A cluster that the last release without shards has filled.

    The long list and the large value grow with the number of keys, so that three groups can hold equal shares.
    """
    nodes = Nodes(3, "--segment-bytes=16MiB", "--election-timeout-ms=1000")
    nodes.binary = subprocess.check_output([f"{ROOT}/.ci/released", "server", "7a7c1b6"], text=True).strip()
    name, nodes.name = nodes.name, None
    with nodes:
        pipeline(client := nodes.connect(nodes.leader()), (TYPES[n % 10].format(n) for n in range(keys)))
        for first in range(0, max(keys, FEWEST_KEYS), 5000):
            assert client("RPUSH k:long", *range(first, first + 5000)) == first + 5000
        assert "quorate upgrade" in quorate("shard", "create", at(nodes), "--yes", code=2)
        nodes.binary, nodes.name = BINARY, name
        for step in nodes.stop, nodes.start, nodes.ready:
            for i in nodes.ids:
                step(i)
        nodes.run("upgrade", "--yes")
        assert nodes.connect(nodes.leader())("SET k:large", os.urandom(50 * max(keys, FEWEST_KEYS))) == "+OK"
        yield nodes


@contextlib.contextmanager
def queues(client, may_fail):
    """A producer feeds 16 workers, each of which is blocked most of the time."""
    pushed, taken, stops = [], [], threading.Event()
    errors = (redis.RedisError, redis.exceptions.RedisClusterException) if may_fail else ()

    def work(n):
        while not stops.is_set():
            with contextlib.suppress(*errors):
                taken.extend(filter(None, [client.blmove(f"{{q{n}}}", f"{{q{n}}}done", 3)]))

    def produce():
        for n in itertools.takewhile(lambda _: not stops.wait(0.01), itertools.count()):
            with contextlib.suppress(*errors):
                client.rpush(f"{{q{n % 16}}}", n)
                pushed.append(b"%d" % n)

    with ThreadPoolExecutor(17) as pool:
        tasks = [pool.submit(produce), *(pool.submit(work, n) for n in range(16))]
        try:
            yield
        finally:
            stops.set()
    assert not any(it.result() for it in tasks)
    left, done = ([job for n in range(16) for job in client.lrange(f"{{q{n}}}{end}", 0, -1)] for end in ("", "done"))
    print(f"jobs: {len(pushed)} acknowledged, {len(taken)} delivered, {len(left + done)} stored")
    assert set(pushed) <= set(left + done) and (may_fail or sorted(pushed) == sorted(left + taken))


@contextlib.contextmanager
def counters(client, port, may_fail):
    """Four libraries with their default settings increment the same 16 keys."""

    def values():
        return [int(client.get(f"counter:cluster:{n}") or 0) for n in range(16)]

    before, lines = values(), (["nice", *it, "cluster", str(port)] for it in PROGRAMS.values())
    with ThreadPoolExecutor(4) as pool, every(running(*it) for it in lines) as programs:
        assert all(it.stdout.readline() == "ready\n" for it in programs)
        said = pool.map(lambda it: it.stdout.read(), programs)
        yield
        for it in programs:
            it.stdin.close()
        for it in programs:
            with contextlib.suppress(subprocess.TimeoutExpired):
                it.wait(30)
            it.kill()
        said = list(said)
    unfinished = {name: it[-300:] for name, it in zip(PROGRAMS, said, strict=True) if it.count("worker ") != 16}
    assert not unfinished and [it.returncode for it in programs] == [0] * 4
    told = [sum(map(int, each)) for each in zip(*(re.findall(r"worker (\d+)", it) for it in said), strict=True)]
    extra = [value - old - known for value, old, known in zip(values(), before, told, strict=True)]
    errors = {name: re.findall("error.*", it) for name, it in zip(PROGRAMS, said, strict=True) if "error" in it}
    print(f"counters: {sum(told)} acknowledged, {sum(extra)} more done, {sum(map(len, errors.values()))} errors")
    assert min(extra) >= 0 and (may_fail or (sum(extra), errors) == (0, {}))


def through_kills(groups, rng, *words):
    """Kills the command as soon as it has a plan, and then leaders until the plan has ended by itself.

    Given more time, the command may end by itself and remove a group, whose nodes are then never ready again.
    """

    def planned():
        return sum(it.metric(it.leader(), "quorate_shard_slots_planned") for it in groups)

    with running(BINARY, "shard", *words, "--connect", at(groups[0])):
        until(planned)
    for kills, nodes in enumerate(itertools.cycle(groups)):
        if not planned():
            print(f"shard {words[0]}: ended by itself after {kills} kills")
            return kills
        assert kills < 60
        time.sleep(rng.random())
        nodes.kill(leader := nodes.leader())
        nodes.start(leader)


@pytest.mark.long
@pytest.mark.alone
def test_a_released_cluster_grows_and_shrinks_without_an_error_and_then_through_kills():
    keys, rng = int(os.environ.get("QUORATE_KEYS", amount(FEWEST_KEYS, 1_000_000))), random.Random(1)
    with upgraded(keys) as first, every(Nodes(3, *first.flags) for _ in range(3)) as (second, third, fourth):
        expected = census([first])
        assert expected[::2] == [keys + 2, keys // 10]
        client = redis.RedisCluster("127.0.0.1", first.client[1])

        def shard(*words, **more):
            print(said := first.run("shard", *words, **more))
            return said

        with counters(client, first.client[1], False), queues(client, False):
            shard("create", at(first), "--yes")
            shard("add", at(second))
            shard("add", at(third))
            assert "longest expected wait" in shard("balance")
            sizes = [it.metric(it.leader(), "quorate_data_bytes") for it in (first, second, third)]
            assert max(sizes) < 1.1 * min(sizes) or keys < FEWEST_KEYS
            assert "--long-pause" in shard("move", client.keyslot("k:large"), "--to=1", code=2)
            for key in "k:large", "k:long":
                shard("move", client.keyslot(key), "--to=1", "--long-pause")
                print(f"{key}: paused for {first.metric(first.leader(), 'quorate_shard_pause_seconds')} s")
            shard("remove", 2)
        assert census([first, second]) == expected and third.connect()("DBSIZE") == 0
        client.delete(*client.keys("{q*", target_nodes="primaries"))
        for i in third.ids:
            third.kill(i)

        groups = [first, fourth, second]
        with counters(client, first.client[1], True), queues(client, True):
            shard("add", at(fourth))
            assert through_kills(groups, rng, "balance") > 0
            assert through_kills(groups[::-1], rng, "remove", "1", "--long-pause") > 0
            assert "no slot has to move" in shard("remove", 1)
        assert census([first, fourth]) == expected


def test_a_stuck_move_names_its_cause_and_a_lost_target_gives_its_slots_back(tmp_path):
    with sharded() as (source, target, _):
        client = source.connect()
        client("SETRANGE b 120000000 x")
        target.connect()("ACL SETUSER odd")
        until(lambda: "other users" in source.run("status"))
        assert "other users" in source.run("shard", "move", 3300, "--to=1", "--long-pause", "--timeout-ms=900", code=3)
        until(lambda: source.info(1)["shard_waiting"] == "1")
        source.run("snapshot", "save", "--all", tmp_path)
        assert client("STRLEN b") == 120000001
        target.connect()("ACL DELUSER odd")
        until(lambda: target.info(1)["shard_moving"] == "1")
        target.kill(1)
        until(lambda: "slots 3300-3300 are not served" in source.get(1, "/status.json")[1])
        until(lambda: source.metric(1, "quorate_shard_move_stuck"))
        assert "--accept-loss" in source.run("shard", "status", code=3)
        assert client("STRLEN b").startswith("-TRYAGAIN slot 3300")
        source.run("shard", "repair", "--accept-loss")
        assert client("STRLEN b") == 120000001
        target.start(1)
        until(lambda: "given up or replaced" in str(target.connect()("GET c")))


def test_waiters_subscribers_and_sessions_follow_a_slot():
    with sharded() as (source, target, _):
        waiter, subscriber, client = (source.connect() for _ in range(3))
        once = f"ONCE {client('SESSION OPEN')} {{}} 0 EVAL return(redis.call('INCR',KEYS[1])) 1 b".format
        waiter.socket.sendall(b"BLPOP {b}jobs 0\r\n")
        assert subscriber("SSUBSCRIBE b")[2] == client(once(1)) == 1
        assert "to group 2" in source.run("shard", "remove", 0, "--dry-run") and client("GET b") == b"1"
        source.run("shard", "move", "0-5460", "--to=1")
        assert (waiter.reply(), subscriber.reply()) == (f"-MOVED 3300 {at(target)}", [b"sunsubscribe", b"b", 0])
        assert (client(once(1)), client(once(2))) == (1, f"-ELSEWHERE 3300 {at(target)}")
        for words in "move 9-1 --to=1", "move 1 --to=7", "move 1", "remove 7", "remove x", "add", "balance 1":
            source.run("shard", *words.split(), code=2)
        assert "no slot has to move" in source.run("shard", "remove", 0)
        assert "removed" in target.run("shard", "remove", 0)
        assert source.get(1, "/readyz")[0] == 503
        assert "was removed" in target.run("shard", "add", at(source), code=2)


def test_a_removal_that_evicts_keys_needs_consent():
    with Nodes(1) as kept, Nodes(1) as removed:
        quorate("shard", "create", at(removed), at(kept))
        assert kept.connect()("CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru") == "+OK"
        pipeline(removed.connect(), (f"SET {{b}}{n} {'x' * 1000}" for n in range(1500)))
        pipeline(kept.connect(), (f"SET {{a}}{n} {'x' * 1000}" for n in range(1500)))
        keyboard, terminal = os.openpty()
        os.write(keyboard, b"no\n")
        command = [BINARY, "shard", "remove", "0", "--connect", at(kept)]
        asked = subprocess.run(command, stdin=terminal, capture_output=True, text=True, timeout=60)
        os.close(keyboard)
        os.close(terminal)
        assert asked.returncode == 2 and "--yes; nothing was changed" in asked.stderr
        assert kept.connect()("DBSIZE") == 1500
        assert "removed group 0" in kept.run("shard", "remove", 0, "--yes")


@pytest.mark.parametrize("lines", ["CLUSTER SLOTS", "MULTI; GET b; DISCARD"])
def test_a_node_that_replays_its_log_sends_nobody_to_a_removed_group(lines):
    with Nodes(1) as kept, Nodes(1) as removed:
        quorate("shard", "create", at(removed), at(kept))
        pipeline(kept.connect(), (f"SET {{a}}{n} x" for n in range(200_000)))
        kept.run("shard", "remove", 0)
        kept.kill(1)
        kept.start(1, wait=False)
        client, said = None, set()
        while not client:
            assert kept.processes[1].poll() is None
            with contextlib.suppress(OSError):
                client = kept.connect(1)
        for _ in range(1000):
            said |= {str(client(line)) for line in lines.split("; ")}
        assert not [it for it in said if it == "[]" or str(removed.client[1]) in it]
        until(lambda: client("CLUSTER SLOTS")[0][:2] == [0, 16383])


def test_a_dry_run_says_what_would_break():
    harmless = "MSET {a}1 1 {a}2 2; MULTI; GET a; EXEC; GET b; SELECT 0; EVAL redis.call([[GET]],[[{a}1]]) 1 a"
    harmful = "MGET a b; MULTI; GET a; GET b; EXEC; EVAL redis.call([[GET]],[[b]]) 1 a; SORT l BY w*; SELECT 1; SET a 1"
    with Nodes(1) as nodes:

        def findings(lines):
            with running(BINARY, "shard", "create", at(nodes), "--dry-run", "--seconds=2") as trial:
                while trial.poll() is None:
                    pipeline(nodes.connect(), lines.split("; "))
                    time.sleep(0.05)
                return trial.returncode, set(re.findall(r"would break: (\w+)", trial.stdout.read()))

        assert findings(harmless) == (0, set())
        pipeline(nodes.connect(), ["SELECT 1", "SET a 1"])
        assert findings(harmful) == (3, {"it", "MGET", "EXEC", "GET", "SORT", "SELECT", "SET"})
        assert nodes.connect()("SHARD TABLE") is None
