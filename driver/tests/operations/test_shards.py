"""Several groups as one Redis Cluster."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
import redis
from cluster import BINARY, TARGET
from nodes import Client, Nodes, quorate, restored, until
from recipe import certificates
from test_follow import Import
from test_moving import essence, redis_cluster, url, writing
from tls import group

TESTS = Path(__file__).parent.parent
# A key of each of three groups.
KEYS = "b", "c", "a"


def at(nodes):
    return f"127.0.0.1:{nodes.client[1]}"


@contextlib.contextmanager
def every(managers):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(it) for it in managers]


@contextlib.contextmanager
def sharded(size=1):
    with every(Nodes(size) for _ in KEYS) as groups:
        quorate("shard", "create", *map(at, groups))
        yield groups


@contextlib.contextmanager
def running(*line, stdout=subprocess.PIPE, **more):
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=stdout, text=True, **more) as process:
        try:
            yield process
        finally:
            process.kill()


def kill_each_leader(groups, progress):
    """`progress` gives numbers that must all grow, before and while a leader is dead."""

    def goes_on():
        before = progress()
        until(lambda: all(new > old + 5 for new, old in zip(progress(), before, strict=True)), 60)

    for nodes in groups:
        goes_on()
        nodes.kill(leader := nodes.leader())
        nodes.leader()
        goes_on()
        nodes.start(leader)


PROGRAMS = {
    "redis-py": [sys.executable, TESTS / "clients/redis_py.py"],
    "ioredis": ["node", TESTS / "clients/ioredis/main.js"],
    "node-redis": ["node", TESTS / "clients/tls/counters.js"],
    "redis-rs": [f"{TARGET}/redis_rs/debug/quorate-redis-rs"],
}


@pytest.mark.long
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_library_loses_no_write_when_each_leader_is_killed(name):
    def counters():
        clients = [it.connect(it.leader()) for it in groups]
        replies = ([it(f"GET counter:cluster:{n}") for it in clients] for n in range(16))
        return [sum(int(it) for it in each if isinstance(it, bytes)) for each in replies]

    steps = "strings", "counters", "pipelines", "expiry"
    with sharded(3) as groups, running(*PROGRAMS[name], "cluster", str(groups[1].client[1]), *steps) as program:
        assert program.stdout.readline() == "ready\n"
        kill_each_leader(groups, counters)
        said = program.communicate(timeout=30)[0]
        told = [int(it) for it in re.findall(r"worker (\d+)", said)]
        print(f"{name}: {sum(told)} acknowledged, {sum(counters())} done, {len(said.splitlines()) - 16} errors")
        # Each worker had one command under way when its leader was killed.
        assert all(0 <= value - known <= 1 for value, known in zip(counters(), told, strict=True))


@pytest.mark.long
def test_bullmq_loses_no_job_when_each_leader_is_killed(tmp_path):
    def start(role):
        (tmp_path / role).mkdir()
        (tmp_path / role / "jobs").touch()
        variables = os.environ | {"CLUSTER": f"redis://{at(groups[0])}", "SENTINELS": ""}
        program = TESTS / "queues/programs/with_bullmq.js"
        return running("node", program, role, stdout=None, cwd=tmp_path / role, env=variables)

    def jobs(role):
        return set((tmp_path / role / "jobs").read_text().split())

    with sharded(3) as groups, start("work"), start("produce") as producer:
        print("0 1000000 1", file=producer.stdin, flush=True)
        kill_each_leader(groups, lambda: [len(jobs("work")), len(jobs("produce"))])
        producer.kill()
        # A job whose reply was lost with its connection returns when its lock has expired.
        until(lambda: jobs("produce") <= jobs("work"), 100)
        print(f"BullMQ: {len(jobs('produce'))} jobs acknowledged and run")


COMPARED = """GET a; SET c 1; SET b 1; MGET a b; MGET b f; MSET {b}1 1 {b}2 2; RENAME b f; DEL a c; BLPOP a 0; SELECT 0
SPUBLISH a x; SSUBSCRIBE a; SSUBSCRIBE b f; WATCH a; EVAL return(1) 1 a; EVAL return(1) 2 b f; EVAL return(1) 0
XREAD STREAMS a 0; MULTI; GET a; EXEC; MULTI; GET b; GET f; EXEC; MULTI; INCR b; GET {b}1; EXEC; DBSIZE
CLUSTER COUNTKEYSINSLOT 3300; CLUSTER COUNTKEYSINSLOT 16000; SET f 1; CLUSTER GETKEYSINSLOT 3168 5; SWAPDB 0 1
SORT {b}l BY w*; SORT {b}l GET w*; SORT {b}l BY {b}*"""


@pytest.mark.long
def test_errors_and_maps_are_those_of_valkey_and_its_tools_accept_them(tmp_path):
    def answers(client):
        said = [(it, re.sub(r":\d+$", "", str(client(it)))) for it in re.split("; |\n", COMPARED)]
        slots = sorted((*it[:2], it[2][0], len(it[2][2])) for it in client("CLUSTER SLOTS"))
        nodes = sorted((*it[2:4], *it[7:]) for it in map(bytes.split, client("CLUSTER NODES").splitlines()))
        info = re.findall(rb"cluster_(?:state|size|known_nodes|slots_\w+):\w+", client("CLUSTER INFO"))
        return [*said, slots, nodes, info, sorted(it[:3] for it in client("CLUSTER SHARDS"))]

    with redis_cluster(tmp_path, "valkey-server") as masters, sharded() as groups:
        pairs = zip(answers(groups[0].connect()), answers(masters[0]), strict=True)
        assert not (different := [it for it in pairs if it[0] != it[1]]), "\n".join(map(str, different))
    with sharded(3) as groups:
        load = f"valkey-benchmark --cluster -h 127.0.0.1 -p {groups[0].client[1]} -q -n 9000 -r 999 -t set,get,mset"
        subprocess.run(load.split(), check=True, timeout=60)
        said = subprocess.check_output(["valkey-cli", "--cluster", "check", at(groups[2])], text=True)
        assert "All nodes agree" in said and "All 16384 slots covered" in said
        assert all(it.connect()("DBSIZE") > 100 for it in groups)


@pytest.mark.long
def test_a_valkey_cluster_moves_in_under_load(tmp_path):
    with redis_cluster(tmp_path, "valkey-server") as masters, sharded(3) as groups:
        for it in masters:
            for n in range(3000):
                it("SET", n, n)
        with Import(masters[0], groups[1]) as follower:
            with writing(masters):
                follower.says("caught up")
                groups[2].kill(leader := groups[2].leader())
                time.sleep(4)
                groups[2].start(leader)
            time.sleep(1)
            follower.switch()
        print(groups[0].run("verify", url(masters[0])))
        assert essence(it.connect() for it in groups) == essence(masters)


def test_messages_and_commands_reach_all_groups_and_a_dead_group_takes_only_its_slots():
    with sharded() as groups:
        subscribers = [it.connect() for it in groups]
        assert all(it("SUBSCRIBE news")[2] == 1 for it in subscribers)
        for key, nodes in zip(KEYS, groups, strict=True):
            groups[0].run("append", key, 1)
            nodes.connect()("PUBLISH news", key)
            assert nodes.connect()("GET", key) == b"1" and [it.reply()[2].decode() for it in subscribers] == [key] * 3
        groups[1].run("config", "maxmemory=100000000")
        assert all(it.connect()("CONFIG GET maxmemory")[1] == b"100000000" for it in groups)
        groups[2].connect()("ACL SETUSER odd")
        until(lambda: "group 2 has other users" in groups[0].run("status"))
        assert at(groups[1]) in groups[0].get(1, "/status.json")[1]
        groups[2].kill(1)
        until(lambda: groups[0].metric(1, "quorate_shard_groups_unreachable"))
        assert "group 2: no leader" in groups[1].run("shard", "status", code=3) and groups[0].connect()("INCR b") == 2


def test_all_groups_are_restored_and_so_is_one_from_an_older_backup(tmp_path):
    def increment(groups):
        return [it.connect()("INCR", key) for key, it in zip(KEYS, groups, strict=True)]

    with sharded() as groups:
        increment(groups)
        groups[1].run("snapshot", "save", "--all", tmp_path)
        with every(restored(tmp_path / f"group-{n}.backup", 1) for n in range(3)) as copies:
            assert all("shard repair" in it for it in increment(copies))
            quorate("shard", "repair", *map(at, copies))
            assert increment(copies) == increment(groups) == [2, 2, 2]
            for key, copy in zip(KEYS, copies, strict=True):
                client = copy.connect()
                assert client(f"ONCE {client('SESSION OPEN')} 1 0 INCR {key}") == 3
        with restored(tmp_path / "group-1.backup", 1) as older, Nodes(1) as empty:
            assert "still runs" in quorate("shard", "repair", at(older), code=2)
            groups[1].kill(1)
            quorate("shard", "repair", at(older))
            assert increment([groups[0], older, groups[2]]) == [3, 2, 3]
            assert groups[0].connect()("GET c").endswith(at(older))
            groups[1].start(1)
            until(lambda: "given up or replaced" in str(groups[1].connect()("GET c")))
            assert groups[1].get(1, "/readyz")[0] == 503
            groups[2].kill(1)
            assert "--accept-loss" in quorate("shard", "repair", at(older), code=2)
            assert "slots 10923-16383" in quorate("shard", "repair", at(older), "--accept-loss")
            older.run("shard", "add", at(empty))
            older.run("shard", "move", "10923-16383", "--to=3")
            assert increment([groups[0], older, empty]) == [4, 3, 1]


def test_an_emptied_group_serves_no_slot_and_no_tool_takes_it_for_a_cluster():
    with sharded() as (healthy, emptied, _):
        emptied.kill(1)
        shutil.rmtree(emptied.data_dir(1))
        emptied.start(1)
        emptied.leader()
        until(lambda: str(emptied.connect()("GET b")).startswith("-CLUSTERDOWN"))
        assert emptied.connect()("CLUSTER SLOTS") == []
        assert "another cluster answers" in healthy.run("shard", "status", code=3)
        assert "no slot table" in emptied.run("shard", "status", "--brief", code=3)
        assert "expects a group" in quorate("shard", "create", at(emptied), code=2)
        assert "--accept-loss=1" in healthy.run("shard", "repair", "--accept-loss", 2, code=2)
        assert "dry run" in healthy.run("shard", "repair", "--accept-loss", 1, "--dry-run")
        healthy.run("shard", "repair", "--accept-loss=", code=2)
        assert emptied.connect()("CONFIG SET sharded no") == "+OK" and emptied.connect()("GET b") is None


def test_a_first_group_serves_the_keys_that_it_starts_with():
    with Nodes(1) as nodes:
        nodes.connect()("SET k v")
        for word, reply in ("first", "b'v'"), ("yes", "-CLUSTERDOWN"):
            nodes.stop(1)
            nodes.start(1, f"--sharded={word}")
            nodes.ready(1)
            assert str(nodes.connect()("GET k")).startswith(reply)
        quorate("shard", "create", at(nodes), "--yes")
        assert nodes.connect()("GET k") == b"v"


def test_kept_keys_can_be_imported(tmp_path):
    with sharded() as groups:
        groups[1].connect()("RPUSH c 1")
        groups[1].run("snapshot", "save", backup := tmp_path / "backup", "--group=1")
        groups[1].run("shard", "move", 7365, "--to=2")
        groups[2].connect()("DEL c")
        groups[1].kill(1)
        with restored(backup, 1) as copy:
            assert "its 1 older keys" in groups[0].run("shard", "repair", at(copy))
            assert "shard drop" in copy.run("shard", "move", 7365, "--to=1", code=2)
            assert "shard drop" in copy.run("shard", "remove", 1, code=2)
            copy.run("snapshot", "save", kept := tmp_path / "kept", "--group=1")
            copy.run("import", kept, "--kept", code=2)
            assert "--kept" in copy.run("import", kept, "--dry-run")
            copy.run("shard", "move", "0-4000", "--to=2")
            assert "imported 1 keys" in copy.run("import", kept, "--kept", "--existing=keep")
            assert groups[2].connect()("LPOP c") == b"1" and "dropped these 1 keys" in copy.run("shard", "drop", 1)
            copy.run("shard", "move", 7365, "--to=1")


def test_one_command_gives_all_groups_the_users_and_functions_and_a_move_brings_the_scripts():
    with sharded() as groups:
        first, second, third = (it.connect() for it in groups)
        second("FUNCTION LOAD", "#!lua name=lib\nredis.register_function('one', function() return 1 end)")
        second("ACL SETUSER app on >secret ~app:* +get (~b +set)")
        third("ACL SETUSER odd")
        sha = first("SCRIPT LOAD", "return 7")
        assert "group 2: delete the user odd" in groups[0].run("shard", "sync", "--from=1", code=2)
        assert "made 5 of 5 changes" in groups[0].run("shard", "sync", "--from=1", "--delete")
        assert first("ACL LIST") == second("ACL LIST") == third("ACL LIST") and third("FCALL one 0") == 1
        groups[0].run("shard", "move", 3300, "--to=2")
        assert third("EVALSHA", sha, 1, "b") == 7 and third("FLUSHALL") == "+OK"


def test_a_wrong_setup_is_refused_with_its_cure():
    with Nodes(1) as good, Nodes(1) as bad, Nodes(1, "--redis-mode=standalone") as alone:

        def refusal(other):
            return quorate("shard", "create", at(good), at(other), code=2)

        assert "named twice" in refusal(good) and "--redis-mode cluster" in refusal(alone)
        assert "several clusters" in quorate("shard", "create", f"{at(good)},{at(bad)}", code=2)
        bad.connect()("SET k v")
        assert "it has keys" in refusal(bad) and "--yes" in quorate("shard", "create", at(bad), code=2)
        quorate("shard", "create", at(bad), "--yes")
        assert "another sharded cluster" in refusal(bad)
        assert (good.connect()("SHARD TABLE"), bad.connect()("GET k")) == (None, b"v")


def test_a_member_without_its_data_is_no_other_cluster():
    with Nodes(3) as nodes:
        nodes.kill(3)
        shutil.rmtree(nodes.data_dir(3))
        nodes.leader()
        # It reaches no peer, so it knows as little of its cluster as a node that still reads its disk.
        nodes.peer = nodes.sentinel
        nodes.start(3)
        quorate("shard", "create", at(nodes))
        assert "0-16383" in nodes.run("shard", "status")


def test_groups_log_in_at_each_other_by_tls(tmp_path):
    (password := tmp_path / "password").write_text("secret\n")
    flags = [f"--{name}={file}" for name, file in certificates(str(tmp_path)).items()]
    flags += ["--tls-auth-clients=no", "--shard-user=courier", f"--shard-tls-ca-file={tmp_path}/server-ca.crt"]
    trust = f"--tls-ca-cert-file={tmp_path}/server-ca.crt"
    with every(Nodes(1, *flags) for _ in range(2)) as groups:
        authority = f"{tmp_path}/server-ca.crt"
        clients = [redis.Redis("127.0.0.1", it.client[1], ssl=True, ssl_ca_certs=authority) for it in groups]
        clients[0].execute_command("ACL SETUSER", "courier", "on", ">secret", "+shard")
        for it in clients:
            it.execute_command("ACL SETUSER", "default", ">admin")
        create = "shard", "create", *map(at, groups), trust
        assert "--shard-password-file" in quorate(*create, code=2, QUORATE_PASSWORD="admin")
        for it in groups:
            it.stop(1)
            it.start(1, f"--shard-password-file={password}")
        assert "warning" not in quorate(*create, QUORATE_PASSWORD="admin")
        groups[0].run("put", trust, "a", "far", QUORATE_PASSWORD="admin")
        groups[0].run("shard", "remove", 1, trust, QUORATE_PASSWORD="admin")
        assert groups[0].run("get", trust, "a", QUORATE_PASSWORD="admin").strip() == "far"


def test_dev_starts_groups(tmp_path):
    with group([BINARY, "dev", "--groups=2", "--nodes=1", "--data-dir=d"], tmp_path) as log:
        port = until(lambda: re.search(r"redis-cli -c -p (\d+)", log.read_text()))[1]
        assert Client(int(port))("GET a").startswith("-MOVED 15495")
