"""Repairs destroy nothing unasked, and the commands say truthfully what they find and what they have done."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
from cluster import BINARY
from nodes import Nodes, quorate, until
from round_trip import server
from test_follow import AT_ONCE, Import, port
from test_health import stalling  # noqa: F401


def at(nodes, *ids):
    return ",".join(f"127.0.0.1:{nodes.client[i]}" for i in ids)


def wipe_and_start(nodes, i):
    nodes.kill(i)
    shutil.rmtree(nodes.data_dir(i))
    nodes.start(i, wait=False)
    assert nodes.processes[i].wait(30) == 4 and "member replace" in nodes.log(i)


def test_a_wiped_node_is_replaced_in_the_order_of_its_message():
    with Nodes(3, "--self-repair=no") as nodes:
        assert nodes.connect()("SET k v") == "+OK"
        wipe_and_start(nodes, 3)
        line = [BINARY, "member", "replace", f"3={nodes.address(3)}", "--connect", at(nodes, 1, 2)]
        with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as command:
            said = ""
            while "waiting" not in said:
                said += command.stdout.readline() or pytest.fail(said)
            nodes.start(3)
            said += command.communicate(timeout=60)[0]
        assert command.returncode == 0 and said.count("removed node 3") == 1, said
        assert "(1 keys)" in said and "to return" not in said
        assert nodes.run("member", "list").count("voter") == 3


def test_a_replacement_that_gives_up_says_what_it_did_and_can_be_repeated():
    with Nodes(3, "--self-repair=no") as nodes:
        wipe_and_start(nodes, 3)
        nodes.leader()
        replace = "member", "replace", f"3={nodes.address(3)}"
        said = nodes.run(*replace, "--timeout-ms=2000", code=3)
        assert "Node 3 was removed and added again" in said and "nothing was done" not in said
        before = nodes.run("member", "list")
        assert "would be removed" in nodes.run(*replace, "--dry-run") and nodes.run("member", "list") == before
        nodes.start(3)
        assert "node 3 is a voter" in nodes.run(*replace)
        assert "done already" in nodes.run(*replace)


def test_old_nodes_that_return_after_recover_are_another_cluster(tmp_path):
    with Nodes() as nodes:
        for i in nodes.ids:
            nodes.stop(i)
        shutil.move(nodes.data_dir(3), tmp_path / "old")
        said = quorate("recover", "--data-dir", tmp_path / "old", "--into", nodes.data_dir(3), "--yes")
        new = re.search(r"done: cluster (\w+)", said)[1]
        nodes.start(1)
        nodes.start(3)
        until(lambda: "waits because node 1" in quorate("status", "--connect", at(nodes, 3), code=3))
        nodes.stop(1)
        nodes.ready(3)
        nodes.start(1)
        nodes.start(2)
        nodes.ready(*nodes.ids)
        for command in "status", "health":
            for asked in at(nodes, 1, 2, 3), at(nodes, 1):
                said = quorate(command, "--connect", asked, code=3)
                assert "belong to two clusters" in said and f"{new}: node 3 at {at(nodes, 3)} (leader)\n" in said
        nodes.run("status", "--json", code=3)


def test_two_clusters_with_the_same_ids_are_told_apart():
    with Nodes(1) as one, Nodes(1) as other:
        for command in "status", "health":
            assert "two clusters" in quorate(command, f"--connect={at(one, 1)},{at(other, 1)}", code=3)


def test_two_clusters_swap_their_addresses():
    def has_moved(nodes):
        listed = nodes.run("member", "list")
        return all(nodes.address(i) in listed for i in nodes.ids)

    with Nodes() as one, Nodes() as other:
        for name, nodes in ("one", one), ("other", other):
            assert nodes.connect()("SET name", name) == "+OK"
            for i in nodes.ids:
                nodes.stop(i)
        one.client, one.peer, other.client, other.peer = other.client, other.peer, one.client, one.peer
        for i in one.ids:
            one.start(i, wait=False)
            other.start(i, wait=False)
        for name, nodes in ("one", one), ("other", other):
            until(lambda it=nodes: it.alive() != it.ids or has_moved(it))
            assert nodes.alive() == nodes.ids and nodes.run("get", "name") == name + "\n"


@pytest.mark.parametrize("how", [[], ["--follow"]])
def test_an_import_from_another_server_at_the_same_address_needs_overwrite(how, tmp_path):
    with Nodes(1) as nodes:
        with server("redis-server", tmp_path, *AT_ONCE) as first:
            first("MSET order:1 a order:2 b both c")
            url = f"redis://127.0.0.1:{(same := port(first))}"
            if how:
                with Import(first, nodes) as follower:
                    follower.says("caught up")
            else:
                nodes.run("import", url)
                assert "found 3 equal" in nodes.run("import", url), "the same server needs no flag"
        with server("redis-server", tmp_path, *AT_ONCE, port=same) as second:
            second("MSET session x both y")
            with subprocess.Popen([BINARY, "import", *how, url, "--connect", at(nodes, 1)], stdout=-1, stderr=-2) as it:
                said = it.stdout.readline()
                it.kill()
            assert b"3 keys from an import of another server" in said
            said = nodes.run("import", *how, url, "--dry-run")
            assert "The source lacks 2 keys" in said and "needs --overwrite" in said
            assert nodes.connect()("MGET order:1 order:2 both") == [b"a", b"b", b"c"]
            said = nodes.run("import", url, "--overwrite")
            assert "the cluster has 3 keys" in said and "imported 2 keys, deleted 2" in said


def test_the_dry_run_of_a_dump_counts_the_keys_that_it_would_replace():
    dump = b'{"key":"a","value":"new"}\n{"key":"b","value":"new"}\n{"db":1,"key":"a","value":"new"}'
    with Nodes(1) as nodes:
        assert nodes.connect()("MSET a old c old") == "+OK"
        assert "would replace 1 keys" in nodes.run("import", "-", "--dry-run", stdin=dump)
        assert nodes.connect()("GET a") == b"old"
        assert "the cluster has 2 keys" in nodes.run("import", "-", "--existing=replace", stdin=dump)


def test_a_restored_or_recovered_group_is_told_to_repair(tmp_path):
    with Nodes(1) as one, Nodes(1) as other:
        quorate("shard", "create", at(one, 1), at(other, 1), "--yes")
        dump = "\n".join(json.dumps({"key": it, "value": "v"}) for it in "abc").encode()
        one.run("import", "-", stdin=dump)
        assert "3 keys (2 in group 0, 1 in group 1)" in one.run("import", "-", "--dry-run", stdin=dump)
        assert "group 0 and group 1" in quorate("status", f"--connect={at(one, 1)},{at(other, 1)}")
        other.run("snapshot", "save", tmp_path / "b", "--group=1")
        other.stop(1)
        addresses = "--peer=127.0.0.1:1", "--client=127.0.0.1:2"
        restore = "snapshot", "restore", tmp_path / "b", "--into", tmp_path / "restored", "--id=1", *addresses
        assert "state of group 1" in quorate(*restore, "--dry-run") and not (tmp_path / "restored").exists()
        recover = "recover", "--data-dir", other.data_dir(1), "--into", tmp_path / "recovered", "--yes", *addresses
        for line in restore, recover:
            assert quorate(*line).endswith("quorate shard repair 127.0.0.1:2 --connect ADDRESS-OF-ANOTHER-GROUP\n")


def test_a_harmful_maxmemory_gets_a_warning():
    with Nodes(1) as nodes:
        assert nodes.connect()("SET k", bytes(2 << 20)) == "+OK"
        assert "above maxmemory" in nodes.run("config", "maxmemory=1mb")
        assert "warning" not in nodes.run("config", "maxmemory=8mb")
        assert "may run out of memory" in nodes.run("config", "maxmemory=100000gb")
        until(lambda: "the machine of node 1 has" in nodes.run("status") and "writes may get OOM" in nodes.whole_log(1))


class SmallDisks(Nodes):
    """Each node has a file system of 24 MiB that only it sees."""

    def host(self, i):
        host, within = super().host(i)
        os.makedirs(self.data_dir(i), exist_ok=True)
        mount = 'mount -t tmpfs -o size=24m none "$0" && exec "$@"'
        return host, ["unshare", "--mount", "sh", "-c", mount, self.data_dir(i), *within]


@pytest.mark.long
def test_a_full_disk_is_reported_while_short_writes_fit():
    with SmallDisks(1) as nodes:
        client = nodes.connect()
        with pytest.raises(OSError, match="No space"):
            (ballast := Path(f"/proc/{nodes.processes[1].pid}/root{nodes.data_dir(1)}/b")).write_bytes(bytes(32 << 20))
        until(lambda: client("SET k", bytes(500_000)).startswith("-MISCONF"))
        until(lambda: nodes.connect()("SET short v") == "+OK" and "writes_refused" not in nodes.info(1))
        time.sleep(2)
        assert "the disk of node 1 is full" in nodes.run("status") and "node 1 is full" in nodes.run("health")
        assert "free space again" not in nodes.whole_log(1)
        ballast.unlink()
        until(lambda: "is full" not in nodes.run("status") and "free space again" in nodes.whole_log(1))


def test_a_long_script_through_a_follower_is_its_own_cause():
    with Nodes() as nodes:
        client = nodes.connect(nodes.leader() % 3 + 1)
        # A paused machine may add a wait for the peers, so the test looks for one undisturbed run.
        for _ in range(3):
            assert client("EVAL", "for n = 1, 5e7 do end return 1", 0) == 1
        assert b"(waited for: command)" in [it[5] for it in client("SLOWLOG GET") if it[3][0] == b"EVAL"]


def test_snapshot_status_takes_several_files(tmp_path):
    with Nodes(1) as nodes:
        files = [tmp_path / name for name in "ab"]
        for file in files:
            nodes.run("snapshot", "save", file)
        lines = quorate("snapshot", "status", *files, "--json").splitlines()
        assert [json.loads(it)["file"] for it in lines] == [*map(str, files)]
        files[0].write_bytes(b"damaged")
        assert f"{files[1]}\n  time" in quorate("snapshot", "status", *files, code=2)


def test_a_backup_without_a_majority_names_stale(tmp_path):
    with Nodes() as nodes:
        nodes.kill(2)
        nodes.kill(3)
        until(lambda: nodes.info(1)["leader_id"] == "0")
        assert "--stale" in nodes.run("snapshot", "save", tmp_path / "b", "--timeout-ms=500", code=3)


def test_an_upgrade_can_be_repeated():
    with Nodes(1) as nodes:
        until(lambda: (info := nodes.info(1))["cluster_version"] == info["newest_cluster_version"])
        assert "done already" in nodes.run("upgrade", "--yes")


def test_config_rewrite_does_not_deny_the_file(tmp_path):
    (tmp_path / "q.toml").write_text("timeout = 99")
    with Nodes(1, f"--config={tmp_path}/q.toml") as nodes:
        assert "Edit the file" in nodes.connect()("CONFIG REWRITE")


def test_a_pause_within_a_sync_is_not_blamed_on_the_disk(stalling, tmp_path):  # noqa: F811
    nodes = stalling
    for i in nodes.ids:
        nodes.start(i)
    leader = nodes.leader()
    paused = nodes.processes[i := leader % 3 + 1]
    (tmp_path / f"sync{i}").touch()
    assert nodes.connect(leader)("SET k v") == "+OK"
    paused.send_signal(signal.SIGSTOP)
    (tmp_path / f"sync{i}").unlink()
    time.sleep(5.5)
    paused.send_signal(signal.SIGCONT)
    until(lambda: f"node {i} stood still" in nodes.run("status"))
    time.sleep(1.5)
    assert not re.search(r"the disk hangs|a sync of the log took \d{4}", nodes.whole_log(i))
