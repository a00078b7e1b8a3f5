"""Upgrades clusters of every release to this build: test_releases.py VERSION=SERVER…

Each argument is the cluster version of a release and the path of its command, and the last is the last release.
QUORATE is the path of this build. `main.rs` rolls a cluster under a heavier load.
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import BINARY
from nodes import RETRY, Nodes, Writers, missing, quorate, restored, until

RELEASES = {int(version): server for version, server in (it.split("=", 1) for it in sys.argv[1:])}
FLOOR = max(RELEASES)
# The first cluster versions with `snapshot save`, with shards, and with a name in every cluster.
BACKUPS, SHARDS, NAMES = 5, 7, 11
KEYS = [f"key:{n}" for n in range(1000)]


class Released(Nodes):
    """Three nodes, which begin with the release that has the cluster version `version`."""

    def __init__(self, version, is_named=False):
        super().__init__(3, "--snapshot-log-bytes=32KiB")
        self.version, self.is_named, self.own_name = version, is_named, self.name
        self.choose(version)

    def choose(self, version):
        """Later starts use a release, or with `None` this build. Unless `is_named`, old releases get no name."""
        self.binary = RELEASES[version] if version else BINARY
        self.name = self.own_name if self.is_named or not version or version >= NAMES else None

    def __enter__(self):
        super().__enter__()
        until(lambda: self.versions() == {self.version})
        return self

    def await_ready(self, i):
        until(lambda: self.info(i))

    def leader(self):
        return until(lambda: [i for i in self.alive() if self.info(i).get("raft_role") == "leader"])[0]

    def versions(self):
        return {int(self.info(i).get("cluster_version", 1)) for i in self.alive()}

    def restart(self, i, version=None):
        """Starts node `i` with a release, or by default with this build."""
        if i in self.alive():
            self.stop(i)
        self.choose(version)
        self.start(i)

    def insist(self, line, *more, node=1):
        def attempt():
            reply = self.connect(node)(line, *more)
            return not str(reply).startswith(RETRY) and [reply]

        return until(attempt)[0]

    def fill(self):
        self.insist("SET first 1")
        client = self.connect(self.leader())
        assert [client("SET", key, key) for key in KEYS] == ["+OK"] * len(KEYS)

    def command(self, *words):
        subprocess.run([self.binary, *map(str, words)], check=True, capture_output=True)


def stopped(version):
    with Released(version) as nodes, tempfile.TemporaryDirectory() as root:
        nodes.fill()
        once = f"ONCE {nodes.insist('SESSION OPEN')} 1 0 INCR count"
        assert nodes.insist(once) == 1
        backup = Path(root, "backup.qs")
        if version >= BACKUPS:
            nodes.command("snapshot", "save", backup, f"--connect=127.0.0.1:{nodes.client[1]}")
        nodes.stop(1), nodes.kill(2), nodes.kill(3)
        # A majority is enough.
        for ids in (1, 2), (3,):
            for i in ids:
                nodes.restart(i)
            for i in ids:
                assert nodes.insist("INCR later", node=i) == i and nodes.insist(once, node=i) == 1
                assert not missing(nodes.connect(i), KEYS)
        assert nodes.versions() == {FLOOR} and nodes.digest()
        nodes.restart(1, FLOOR)
        assert nodes.insist(once) == 1 and not missing(nodes.connect(1), KEYS)
        if version >= BACKUPS:
            with restored(backup) as copy:
                assert not missing(copy.connect(3), KEYS) and copy.connect(2)("INCR count") == 2


def stopped_shards(version):
    def ask(*words):
        replies = (group.insist(*words) for group in groups)
        return next(it for it in replies if not str(it).startswith("-MOVED"))

    with contextlib.ExitStack() as stack:
        groups = [stack.enter_context(Released(version)) for _ in range(2)]
        first, second = (f"127.0.0.1:{it.client[1]}" for it in groups)
        groups[0].command("shard", "create", first, second)
        assert {ask("SET", key, key) for key in KEYS[:200]} == {"+OK"}
        backup = Path(stack.enter_context(tempfile.TemporaryDirectory()), "backup.qs")
        groups[0].command("snapshot", "save", backup, "--group=1", f"--connect={first}")
        saved = groups[1].insist("DBSIZE")
        for group in groups:
            for i in group.ids:
                group.kill(i)
            for i in group.ids:
                group.restart(i)
        assert [ask("GET", key).decode() for key in KEYS[:200]] == KEYS[:200] and ask("INCR later") == 1
        quorate("shard", "move", "0-16383", "--to=1", f"--connect={first}")
        assert groups[1].insist("DBSIZE") == 201

        for i in groups[1].ids:
            groups[1].kill(i)
        with restored(backup, 1) as copy:
            quorate("shard", "repair", f"127.0.0.1:{copy.client[1]}", f"--connect={first}", "--accept-loss=1")
            until(lambda: copy.connect()("DBSIZE") == saved)


def repair_and_join(leading, coming):
    """Nodes of one build repair themselves and join, under a leader of the other build."""
    with Released(FLOOR) as nodes:
        nodes.fill()
        for i in 1, 2:
            nodes.restart(i, leading)
            nodes.ready(*nodes.ids)
        nodes.stop(3)
        shutil.rmtree(nodes.data_dir(3))
        nodes.ids.append(4)
        nodes.choose(coming)
        for i in 3, 4:
            nodes.start(i)
            nodes.ready(i)
        until(lambda: nodes.run("member", "list").split().count("learner") == 0)
        assert not missing(nodes.connect(3), KEYS) and not missing(nodes.connect(4), KEYS)
        assert {nodes.info(i)["frames_malformed"] for i in nodes.ids} == {"0"}


def below_the_floor(new_leads):
    with Released(FLOOR - 1) as nodes, Writers(nodes, 3) as writers:
        for i in nodes.ids:
            nodes.restart(i, FLOOR)
            nodes.ready(*nodes.ids)
        new = nodes.leader() % 3 + 1
        nodes.restart(new)
        until(lambda: "quorate upgrade" in nodes.get(new, "/readyz")[1] and "quorate upgrade" in nodes.log(new))
        writers.go_on(200)
        assert nodes.versions() == {FLOOR - 1} and nodes.get(new, "/readyz")[0] == 503
        assert "serve nothing" in nodes.run("status")
        nodes.restart(new, FLOOR)
        nodes.ready(*nodes.ids)
        nodes.restart(new)
        until(lambda: "quorate upgrade" in nodes.get(new, "/readyz")[1])
        nodes.run(*(("transfer", new) if new_leads else ("upgrade", "--yes")))
        nodes.ready(*nodes.ids)
        assert nodes.versions() == {FLOOR}
        for i in nodes.ids:
            nodes.ready(*nodes.ids)
            nodes.restart(i)
        writers.go_on(200)
        assert not missing(nodes.connect(nodes.leader()), list(writers.done))


def older_release_is_refused(is_named):
    with Released(FLOOR - 1, is_named) as nodes:
        nodes.fill()
        # The new build is first in the minority, and then in the majority.
        for new, serving in (3, 1), (2, 3):
            nodes.restart(new)
            until(lambda new=new: "before 0.2.0" in nodes.whole_log(new))
            assert nodes.insist("INCR later", node=serving)
            # A node believes some refusals only after they have lasted for 2.5 seconds.
            time.sleep(5)
            assert nodes.alive() == nodes.ids
        nodes.restart(1)
        assert nodes.insist("GET later") == b"2" and not missing(nodes.connect(1), KEYS)


def run(test, *arguments):
    test(*arguments)
    print("passed:", test.__name__, *arguments, flush=True)


for each in RELEASES:
    run(stopped, each)
    if each >= SHARDS:
        run(stopped_shards, each)
run(repair_and_join, None, FLOOR)
run(repair_and_join, FLOOR, None)
for each in False, True:
    run(below_the_floor, each)
    run(older_release_is_refused, each)
