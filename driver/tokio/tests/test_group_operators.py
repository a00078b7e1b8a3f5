"""Operates hosts of groups only through the mounted command line: test_group_operators.py TENANTS

TENANTS is the example of quorate-sqlite.
"""

import json
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from test_operators import PATIENCE, Cluster, forwarded, wait_for

ODD = 'Zoë & "sons" ..'


def hosts_of_groups(cluster):
    groups = json.loads(cluster.insist("group", "list", "--json"))["groups"]
    return {it["name"]: {host for host, _ in it["members"]} for it in groups}


def create(cluster):
    for host in (1, 2, 3):
        cluster.start(host)
    cluster.await_ready(1, 2, 3)
    for name, kind in (("acme", "notes"), (ODD, "notes"), ("latest", "cache")):
        cluster.insist("group", "create", name, "--kind", kind)
    cluster.insist("group", "create", "users", "--kind", "cache", "--set", 2)
    assert "exists with the kind" in cluster.run("group", "create", "acme", "--kind", "cache", code=3)
    assert "no group" in cluster.run("add", "nobody", "x", code=1)
    assert "no group" in cluster.attempt("status", "--group", "nobody").stdout
    for tenant in ("acme", ODD):
        assert cluster.run("add", tenant, "first") == "1\n"
    assert cluster.insist("sql", "SELECT text FROM notes", "--group", "acme") == "text\nfirst\n"
    assert "drain a host" in cluster.run("member", "remove", 1, "--group", "acme", code=3)


def back_up_and_restore(cluster):
    cluster.insist("backup", "monday")
    assert "5 groups are intact" in cluster.run("verify", "monday")
    assert "not empty" in cluster.run("backup", "monday", code=2)
    for tenant in ("acme", ODD):
        cluster.run("add", tenant, "second")
    cluster.run("restore", "monday", "--group", "acme", code=2)
    cluster.insist("backup", "cache.backup", "--group", "latest")
    assert "cannot be used" in cluster.run("restore", "cache.backup", "--group", "acme", "--yes", code=2)
    assert cluster.run("list", "acme") == "first\nsecond\n"
    cluster.insist("restore", "monday", "--group", "acme", "--yes")
    assert [cluster.run("list", it) for it in ("acme", ODD)] == ["first\n", "first\nsecond\n"]
    cluster.insist("backup", "plain.sqlite", "--plain", "--group", "acme")
    with closing(sqlite3.connect(cluster.root / "plain.sqlite")) as plain:
        assert plain.execute("SELECT text FROM notes").fetchall() == [("first",)]


def replace_a_host(cluster):
    cluster.start(4)
    cluster.await_ready(4)
    cluster.insist("drain", 1)
    assert set(map(frozenset, hosts_of_groups(cluster).values())) == {frozenset({2, 3, 4})}
    with forwarded(cluster.doors[1]) as door:
        cluster.insist("backup", "relayed.backup", "--group", "acme", "--connect", door)
    cluster.insist("member", "remove", 1)
    assert cluster.processes[1].wait(PATIENCE) == 1
    cluster.insist("health", "--can-stop", "--connect", cluster.doors[2])
    cluster.processes[2].terminate()
    assert cluster.processes[2].wait(PATIENCE) == 0
    question = ["health", "--can-stop", "--connect", cluster.doors[3]]
    wait_for("the refusal", lambda: cluster.attempt(*question).returncode == 3)
    assert cluster.run("list", ODD) == "first\nsecond\n"


def refuse_too_few_descriptors(cluster):
    serve = [cluster.program, "serve", "2", cluster.root / "2", cluster.doors[2], *cluster.peers]
    command = ["prlimit", "--nofile=256", *serve]
    refusal = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert "ulimit -n" in refusal.stderr, refusal


def found_again(cluster):
    cluster.kill(3, 4)
    for host in (1, 2, 3):
        shutil.rmtree(cluster.root / str(host))
        cluster.start(host)
    cluster.await_ready(1, 2, 3)
    assert cluster.insist("restore", "monday", "--yes") == "restored 5 groups\n"
    assert cluster.run("list", ODD) == "first\n"
    cluster.insist("group", "delete", "users", "--yes")
    wait_for("the deletion", lambda: len(list((cluster.root / "1/groups").iterdir())) == 3)
    cluster.insist("upgrade", "--yes")


def main(tenants):
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(tenants).resolve(), Path(root) / "tenants")
        try:
            for part in (create, back_up_and_restore, replace_a_host, refuse_too_few_descriptors, found_again):
                part(cluster)
        finally:
            cluster.kill(*cluster.processes)
    print("groups were created, moved, backed up and restored through their command line")


if __name__ == "__main__":
    main(*sys.argv[1:])
