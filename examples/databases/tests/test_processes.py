#!/usr/bin/env python3
"""Tests real processes of sqlite-server. Usage: test_processes.py PATH_OF_SQLITE_SERVER [TEST …]

kills   Sends SIGKILL to a node 200 times while clients write, every fourth time within the installation of a snapshot.
        Then all databases must be equal, each insert must be there once, and each repeated request has had its first
        reply.
large   Fills a database of 1 GB, with each node in a cgroup of 256 MiB. Checks what a restart reads, that nothing is
        copied while no follower lags, and that an empty node joins while a client writes. Needs strace, and the right
        to make cgroups.
backup  Founds a new cluster from a backup that was made while clients wrote, and from a node without a majority.
upgrade Replaces the released server in QUORATE_OLD_SERVER node by node while clients write. Each build imports the
        other's database, and runs the same SQL.
stopped Starts the directories and the backup of a cluster that ran the server in QUORATE_OLD_SERVER. That
        cluster has no name, unless QUORATE_OLD_VERSION is a cluster version that needs one.

QUORATE_KILLS and QUORATE_DATABASE_MB set other amounts than 200 and 1000.
"""

import contextlib
import hashlib
import http.client
import itertools
import json
import os
import random
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SERVER = sys.argv[1]
MIB = 1 << 20
KILLS = int(os.environ.get("QUORATE_KILLS", 200))
DATABASE_MB = int(os.environ.get("QUORATE_DATABASE_MB", 1000))


def wait(what, is_reached, seconds=120):
    end = time.monotonic() + seconds
    while not (result := is_reached()):
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.002)
    return result


def free_ports(count):
    """Ports below the range of outgoing connections, which could otherwise take the port of a killed node."""
    for port in random.sample(range(20_000, 30_000), 1_000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            count -= 1
            yield port
        if count == 0:
            return


class Cluster(contextlib.ExitStack):
    """The founders, and room for further nodes up to the id 4."""

    def __init__(self, founders=3, log_bytes=None, memory=None):
        super().__init__()
        self.root = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="quorate-sqlite-")))
        ports = list(free_ports(8))
        self.http, self.peer = dict(enumerate(ports[:4], 1)), dict(enumerate(ports[4:], 1))
        self.founders = set(range(1, founders + 1))
        self.options, self.processes, self.groups = [str(log_bytes)] * bool(log_bytes), {}, {}
        for i in self.http if memory else ():
            self.groups[i] = own_cgroup() / f"quorate-sqlite-{os.getpid()}-{i}"
            self.groups[i].mkdir()
            self.callback(self.groups[i].rmdir)
            limit = next(it for it in self.groups[i].iterdir() if it.name in ("memory.max", "memory.limit_in_bytes"))
            limit.write_text(str(memory))
        self.callback(lambda: [self.kill(i) for i in list(self.processes)])

    def __exit__(self, *error):
        for i in self.http if error[0] else ():
            print(f"node {i}:", *self.log(i).splitlines()[-12:], sep="\n  ")
        return super().__exit__(*error)

    def start(self, i, wrapper=(), server=SERVER, name="notes@"):
        if self.groups:
            wrapper = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self.groups[i], *wrapper]
        addresses = [f"127.0.0.1:{ports[i]}" for ports in (self.http, self.peer)]
        peers = name + ",".join(f"{it}=127.0.0.1:{self.peer[it]}" for it in self.founders | {i})
        with open(self.root / f"{i}.log", "a") as log:
            command = [*wrapper, server, str(i), self.root / str(i), *addresses, peers, *self.options]
            self.processes[i] = subprocess.Popen(command, stderr=log, start_new_session=True)

    def kill(self, i, how=signal.SIGKILL):
        """Ends node `i`, and returns whether it was still running."""
        process = self.processes.pop(i)
        is_running = process.poll() is None
        if is_running:
            os.killpg(process.pid, how)
        process.wait()
        return is_running

    def log(self, i):
        with contextlib.suppress(FileNotFoundError):
            return (self.root / f"{i}.log").read_text()
        return ""

    def ask(self, i, path, body="", method="POST"):
        """Returns the reply in a list, or an empty list if the request may be repeated."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http[i], timeout=120)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            text = body if isinstance(body, str) else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            if response.status == 400 and "/* may be refused */" in str(body):
                return ["refused"]
            assert response.status in (200, 503, 504), (path, response.status, text)
            return [json.loads(text or "null")] if response.status == 200 else []
        return []

    def insist(self, path, body="", node=None, method="POST"):
        return wait(path, lambda: self.ask(node or random.choice([*self.processes] or [1]), path, body, method))[0]

    def status(self, i):
        return self.insist("/status", node=i, method="GET")

    def leader(self):
        return wait("a leader", lambda: next((i for i in self.processes if self.status(i)["leader"] == i), None))

    def stop_and_compare(self):
        """Stops all nodes, checks that their databases are equal, and returns the rows without their padding."""
        for i in self.processes:
            self.insist("/query", {"sql": "SELECT 1"}, node=i)
        found = []
        for i in list(self.processes):
            assert self.kill(i, signal.SIGINT), f"node {i} has ended"
            with contextlib.closing(sqlite3.connect(self.root / f"{i}/database/data.sqlite")) as database:
                assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
                digest, rows = hashlib.sha256(), {}
                for row, name, padding in database.execute("SELECT rowid, name, padding FROM t"):
                    digest.update(padding)
                    rows[row] = name
                others = "SELECT name, sql FROM sqlite_schema WHERE rootpage AND name NOT IN ('t', 'quorate_records')"
                for name, sql in database.execute(others).fetchall():
                    digest.update(repr((sql, database.execute(f"SELECT rowid, * FROM {name}").fetchall())).encode())
                found.append((digest.digest(), rows))
        assert all(it == found[0] for it in found), "the databases differ"
        return found[0][1]


def own_cgroup():
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return Path("/sys/fs/cgroup" + ("/memory" + paths["memory"] if "memory" in paths else paths[""]))


class Writer:
    """A client with a session, which sends each insert twice."""

    def __init__(self, cluster, padding=200):
        self.cluster, self.padding, self.replies, self.longest = cluster, padding, {}, 0
        self.session, self.numbers = cluster.insist("/sessions"), itertools.count(1)

    def write(self):
        seq, began = next(self.numbers), time.monotonic()
        name, path = f"{self.session}-{seq}", f"/sessions/{self.session}/{seq}"
        sql = "INSERT INTO t VALUES (?, CAST(printf('%.*c', ?, 'x') AS BLOB), ?) RETURNING rowid"
        body = {"sql": sql, "params": [name, self.padding, "y" * 500]}
        first = self.cluster.insist(path, body)
        self.longest = max(self.longest, time.monotonic() - began)
        assert self.cluster.insist(path, body) == first, f"{name} has got another reply"
        self.replies[first[0][0]] = name
        return path, body, first


@contextlib.contextmanager
def writing(writers):
    def go_on(writer):
        while not done.is_set():
            writer.write()

    done = threading.Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(go_on, writer) for writer in writers]
        try:
            yield
        finally:
            done.set()
        for each in running:
            each.result()


def found(cluster, server=SERVER):
    for i in (1, 2, 3):
        cluster.start(i, server=server)
    cluster.insist("/execute", {"sql": "CREATE TABLE IF NOT EXISTS t (name, padding, note)"})
    return cluster


def kill_in_installation(cluster, i, writers):
    """Starts node `i` when it needs a snapshot, and kills it soon after that has arrived. Returns whether the import
    was still unfinished."""
    goal, seen = sum(len(it.replies) for it in writers) + 500, len(cluster.log(i))
    wait("writes", lambda: sum(len(it.replies) for it in writers) > goal)
    cluster.start(i)
    # The leader may have kept its log for a node that was catching up when it was killed. No snapshot comes then.
    end = time.monotonic() + 3
    wait("a snapshot", lambda: "installed a snapshot" in cluster.log(i)[seen:] or time.monotonic() > end)
    time.sleep(random.uniform(0, 0.03))
    assert cluster.kill(i), f"node {i} has ended"
    _, installed, later = cluster.log(i)[seen:].rpartition("installed a snapshot")
    return bool(installed) and "has imported" not in later


def kills():
    with Cluster(log_bytes=64 << 10) as cluster:
        found(cluster)
        ballast, witness = Writer(cluster, 4 * MIB), Writer(cluster)
        ballast.write()
        old_request, writers, interrupted = witness.write(), [Writer(cluster) for _ in range(4)], 0
        rounds = 0
        with writing(writers):
            # Chance decides whether a kill hits an installation, so a short series goes on until enough have.
            while rounds < KILLS // 4 or (interrupted < KILLS // 20 and rounds < 50):
                rounds += 1
                for is_last in (False, False, True):
                    i = random.choice((1, 2, 3))
                    time.sleep(random.uniform(0, 0.5))
                    assert cluster.kill(i), f"node {i} has ended"
                    if not is_last:
                        cluster.start(i)
                interrupted += kill_in_installation(cluster, i, writers)
                cluster.start(i)
        for i in (1, 2, 3):
            assert cluster.insist(*old_request[:2], node=i) == old_request[2]
        expected = {row: name for it in (ballast, witness, *writers) for row, name in it.replies.items()}
        assert cluster.stop_and_compare() == expected, "the rows are not those of the replies"
        assert interrupted >= KILLS // 20, f"only {interrupted} kills have hit an installation"
        print(f"kills: {4 * rounds}, {interrupted} within an installation; {len(expected)} inserts, each sent twice")


def restart(cluster, i, how):
    """Restarts node `i` twice. Prints how long it takes to answer a query, and what it reads until then."""
    trace, query = cluster.root / "trace", {"sql": "SELECT name FROM t WHERE rowid = 1"}
    cluster.kill(i, how)
    began = time.monotonic()
    cluster.start(i)
    cluster.insist("/query", query, node=i)
    seconds, small = time.monotonic() - began, Writer(cluster)
    for _ in range(20):
        small.write()
    cluster.kill(i, how)
    cluster.start(i, ["strace", "-ff", "-y", "-e", "trace=read,pread64", "-o", trace])
    cluster.insist("/query", query, node=i)
    cluster.kill(i, signal.SIGINT)
    read = 0
    for file in cluster.root.glob("trace.*"):
        read += sum(map(int, re.findall(r"data\.sqlite[^>]*>.* = (\d+)$", file.read_text(), re.MULTILINE)))
        file.unlink()
    print(f"large: after {how.name}, a node serves within {seconds:.2f} s, and reads {read} bytes of its database")
    assert 0 < read < 1_000_000
    cluster.start(i)


def large():
    with Cluster(memory=256 * MIB) as cluster:
        found(cluster)
        # The rows pass through the log, so that it is cut many times.
        body = {"sql": "INSERT INTO t VALUES ('filler', x'00', ?)", "params": ["z" * 100_000]}
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: cluster.insist("/execute", body), range(10 * DATABASE_MB)))
        size = (cluster.root / "1/database/data.sqlite").stat().st_size
        log = max(sum(it.stat().st_size for it in (cluster.root / f"{i}/log").iterdir()) for i in (1, 2, 3))
        copies = sum(cluster.status(i)["snapshots_made"] for i in (1, 2, 3))
        print(f"large: the database has {size} bytes and the log {log}; {copies} copies were made")
        assert size > 990_000 * DATABASE_MB and log < 250_000_000 and copies == 0
        for how in (signal.SIGINT, signal.SIGKILL):
            restart(cluster, cluster.leader() % 3 + 1, how)

        writer, began = Writer(cluster), time.monotonic()
        with writing([writer]):
            cluster.start(4)
            wait("the import", lambda: "has imported" in cluster.log(4), 600)
            cluster.insist("/query", {"sql": "SELECT 1"}, node=4)
            seconds = time.monotonic() - began
        status = [Path(f"/proc/{it.pid}/status").read_text() for it in cluster.processes.values()]
        peak = max(int(re.search(r"VmHWM:\s+(\d+)", it)[1]) for it in status) >> 10
        print(f"large: an empty node joins in {seconds:.0f} s; the nodes take at most {peak} MiB")
        print(f"large: one client makes {len(writer.replies)} writes meanwhile, the longest in {writer.longest:.2f} s")
        assert cluster.status(4)["snapshots_installed"] == 1
        assert writer.replies.items() <= cluster.stop_and_compare().items()


def backup():
    with Cluster() as old, Cluster(founders=1) as new:
        writer, witness = Writer(found(old)), Writer(old)
        with writing([writer]):
            request = witness.write()
            wait("writes", lambda: len(writer.replies) > 100)
            before = dict(writer.replies)
            old.insist("/backup", node=2)
        address = f"127.0.0.1:{new.peer[1]}"
        subprocess.run([SERVER, "restore", old.root / "2/backup", "1", new.root / "1", address], check=True)
        new.start(1)
        assert new.insist(*request[:2]) == request[2]
        new.start(2)
        new.insist("/query", {"sql": "SELECT 1"}, node=2)
        rows = new.stop_and_compare()
        assert before.items() <= rows.items() <= {**writer.replies, **witness.replies}.items()
        print(f"backup: a new cluster has {len(rows)} rows, and the sessions")

        old.insist("/query", {"sql": "SELECT 1"}, node=3)
        old.kill(1), old.kill(2)
        old.insist("/backup/local", node=3)
        with Cluster(founders=1) as last:
            address = f"127.0.0.1:{last.peer[1]}"
            subprocess.run([SERVER, "restore", old.root / "3/backup", "1", last.root / "1", address], check=True)
            last.start(1)
            assert last.stop_and_compare() == {**writer.replies, **witness.replies}
        print("backup: the only survivor has founded a cluster with all rows")


def upgrade():
    old = os.environ["QUORATE_OLD_SERVER"]
    with Cluster(log_bytes=64 << 10) as cluster:
        found(cluster, old)
        witness, writers = Writer(cluster), [Writer(cluster) for _ in range(4)]
        request = witness.write()

        cluster.insist("/execute", {"sql": "CREATE TABLE IF NOT EXISTS later (value)"})

        def send_newer_sql():
            texts = [f"INSERT INTO later VALUES ({it}())" for it in ("random", "last_insert_rowid", "changes")]
            texts += ["CREATE TEMP TABLE work (a)", "ANALYZE", "VACUUM"]
            return [cluster.insist("/execute", {"sql": f"{it} /* may be refused */"}) for it in texts]

        def restart_behind_the_log(i, server):
            assert cluster.kill(i), f"node {i} has ended"
            # The leader may keep eight times `log_bytes` for a follower, which is about 800 writes.
            goal, seen = sum(len(it.replies) for it in writers) + 1_500, len(cluster.log(i))
            wait("writes", lambda: sum(len(it.replies) for it in writers) > goal)
            cluster.start(i, server=server)
            wait(f"an import at node {i}", lambda: "has imported" in cluster.log(i)[seen:], 30)
            assert send_newer_sql() == [[]] * 6

        # The new build applies entries that the old build has written.
        assert cluster.kill(2) and send_newer_sql() == [[]] * 6
        cluster.start(2)
        assert cluster.insist("/query", {"sql": "SELECT count(*) FROM later"}, node=2) == [[3]]
        with writing(writers):
            for step in (1, SERVER), (1, old), (1, SERVER), (2, SERVER), (3, old), (3, SERVER):
                restart_behind_the_log(*step)
            cluster.insist("/upgrade")
            assert cluster.insist("/execute", {"sql": "SELECT date('now') > '2020'"}) == [[1]]
            assert send_newer_sql() == [[]] * 6
        assert cluster.insist(*request[:2]) == request[2]
        rows = cluster.stop_and_compare()
        assert rows == {row: name for it in (witness, *writers) for row, name in it.replies.items()}
        print(f"upgrade: all nodes have the {len(rows)} acknowledged rows")


def stopped():
    with Cluster(log_bytes=64 << 10) as cluster, Cluster(founders=1) as new:
        name = "notes@" if int(os.environ["QUORATE_OLD_VERSION"]) >= 11 else ""
        for i in (1, 2, 3):
            cluster.start(i, server=os.environ["QUORATE_OLD_SERVER"], name=name)
        cluster.insist("/execute", {"sql": "CREATE TABLE IF NOT EXISTS t (name, padding, note)"})
        writer = Writer(cluster)
        request = [writer.write() for _ in range(300)][-1]
        cluster.insist("/backup", node=2)
        saved = dict(writer.replies)
        cluster.kill(1, signal.SIGINT), cluster.kill(2), cluster.kill(3)
        found(cluster)
        assert cluster.insist(*request[:2]) == request[2]
        writer.write()
        assert cluster.stop_and_compare() == writer.replies

        address = f"127.0.0.1:{new.peer[1]}"
        subprocess.run([SERVER, "restore", cluster.root / "2/backup", "1", new.root / "1", address], check=True)
        new.start(1)
        later = Writer(new)
        later.write()
        assert new.stop_and_compare() == saved | later.replies
        print(f"stopped: the directories and the backup have all {len(saved)} rows, and take a write")


if __name__ == "__main__":
    for test in sys.argv[2:] or ["kills", "large", "backup"]:
        {"kills": kills, "large": large, "backup": backup, "upgrade": upgrade, "stopped": stopped}[test]()
