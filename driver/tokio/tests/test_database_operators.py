"""Moves an SQLite file into a cluster, and undoes a mistake: test_database_operators.py LOGINS OPERATED

The first is the example of quorate-sqlite, and the second a program whose state is in memory.
"""

import json
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from test_operators import Cluster, wait_for

OLD = """
CREATE TABLE sessions (token TEXT PRIMARY KEY, user TEXT NOT NULL, until INTEGER NOT NULL);
INSERT INTO sessions VALUES ('t1', 'ann', 1 << 60), ('t2', 'bob', 1 << 60), ('t3', 'eve', 1);
"""
# The command line of release 0.2.0 refuses a report with any other field.
REPORT = """id cluster cluster_id role leader term applied version build sessions panics members
not_ready needed warnings"""
USERS = "SELECT user FROM sessions ORDER BY user"


def users(cluster):
    return [row[0] for row in json.loads(cluster.insist("sql", USERS, "--json"))[0]["rows"]]


def move_in(cluster, node):
    with closing(sqlite3.connect(cluster.root / "old.sqlite")) as old:
        old.executescript(OLD)
    assert "--migrated-through" in cluster.run("import", "old.sqlite", "--into", "1", *node, code=2)
    assert not (cluster.root / "1").exists()
    command = ["import", "old.sqlite", "--migrated-through", "1_sessions.sql", "--into", "1", *node]
    assert "logins backup" in cluster.run(*command)
    cluster.run(*command, code=2)
    for it in (1, 2, 3):
        cluster.start(it)
        cluster.await_ready(it)
    wait_for("the last migration", lambda: cluster.attempt("status").stdout.count("  2          yes") == 3)
    assert set(cluster.reports()[0]) == set(REPORT.split())
    cluster.spawn("follower", "follow")
    wait_for("the end of a session", lambda: '"eve"' in cluster.log("follower"))
    assert users(cluster) == ["ann", "bob"]


def reach_the_data(cluster, other_program):
    assert cluster.insist("sql", "SELECT NULL a, x'01ff' b, 0.5 c") == "a     b        c\nNULL  x'01ff'  0.5\n"
    infinite = json.loads(cluster.insist("sql", "SELECT 1e999, -1e999", "--json"))
    assert infinite[0]["rows"] == [[float("inf"), float("-inf")]]
    assert "add --write" in cluster.run("sql", "DELETE FROM sessions", code=3)
    assert "no such table" in cluster.run("sql", "DELETE FROM sessions; DELETE FROM missing", "--write", code=3)
    endless = "WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT zeroblob(1 << 20) FROM n"
    assert "add a LIMIT" in cluster.run("sql", endless, code=3)

    cluster.insist("backup", "plain.sqlite", "--plain")
    assert "exists" in cluster.run("backup", "plain.sqlite", "--plain", code=2)
    with closing(sqlite3.connect(cluster.root / "plain.sqlite")) as plain:
        assert plain.execute(USERS).fetchall() == [("ann",), ("bob",)]

    own_program, cluster.program = cluster.program, other_program
    for command in (["backup", "foreign"], ["member", "remove", 3], ["upgrade", "--yes"]):
        assert "runs another program" in cluster.run(*command, "--connect", cluster.doors[1], code=3)
    cluster.program = own_program


def undo_a_mistake(cluster, node):
    cluster.insist("backup", "saved")
    cluster.insist("log-in", "cat", 3_600_000)
    assert cluster.insist("sql", "DELETE FROM sessions", "--write") == "changed rows: 3\n"
    assert users(cluster) == []
    assert "is in use; copy it" in cluster.run("log", "1", code=2)
    cluster.kill("follower", 1, 2, 3)

    assert "\n    DELETE FROM sessions -> changed rows: 3\n" in cluster.run("log", "1", "2", "3")
    lines = [json.loads(it) for it in cluster.run("log", "1", "2", "3", "--json").splitlines()]
    assert {"expiry", "command", "sql"} <= {it["kind"] for it in lines}, lines
    login, mistake = lines[-2:]
    assert login["statements"][0]["values"] == ["cat", 3_600_000], login
    for directory, until in (("by-index", mistake["index"] - 1), ("by-time", login["time"])):
        point = ("--until", until, "--backup", "saved")
        cluster.run("recover", "1", "2", "3", *point, "--into", directory, *node, "--yes")
        cluster.start(1, directory)
        assert users(cluster) == ["ann", "bob", "cat"]
        cluster.insist("backup", f"{directory}.sqlite", "--plain")
        cluster.kill(1)
    early = cluster.run("recover", "1", "--until", lines[0]["index"], "--backup", "saved", code=2)
    assert "cannot be rebuilt" in early


def send_lost_rows_back(cluster):
    for it in (1, 2, 3):
        cluster.start(it)
    cluster.await_ready(1, 2, 3)
    cluster.insist("log-in", "dan", 3_600_000)
    dump = ["sqlite3", cluster.root / "by-time.sqlite", ".mode insert sessions", "SELECT * FROM sessions"]
    rows = subprocess.check_output(dump, text=True)

    def send():
        """An election may disturb the write. A second one fails at the primary key, and changes nothing."""
        cluster.attempt("sql", "-", "--write", text=rows)
        return len(users(cluster)) > 1

    wait_for("the lost rows", send)
    assert users(cluster) == ["ann", "bob", "cat", "dan"]
    cluster.kill(1, 2, 3)


def cure_a_migration(cluster, node):
    with closing(sqlite3.connect(cluster.root / "old.sqlite")) as old:
        old.executescript("CREATE TABLE ends (a)")
    cluster.run("import", "old.sqlite", "--migrated-through", 1, "--into", "stuck", *node)
    cluster.start(1, "stuck")
    wait_for("the failure", lambda: "2_ends.sql has failed" in cluster.attempt("status").stdout)
    assert users(cluster) == ["ann", "bob", "eve"]
    cluster.insist("sql", "DROP TABLE ends", "--write")
    cluster.kill(1)
    cluster.start(1, "stuck")
    cluster.await_ready(1)


def main(logins, operated):
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(logins).resolve(), Path(root) / "logins")
        node = ("--id", 1, "--peer", cluster.peers[0])
        try:
            move_in(cluster, node)
            reach_the_data(cluster, Path(operated).resolve())
            undo_a_mistake(cluster, node)
            send_lost_rows_back(cluster)
            cure_a_migration(cluster, node)
        finally:
            cluster.kill(*cluster.processes)
    print("a database was imported, queried, backed up and recovered through its command line")


if __name__ == "__main__":
    main(*sys.argv[1:])
