"""Backups and restores that go wrong must not look as if they had worked."""

import os
from pathlib import Path

from kubelet import sh
from nodes import until
from releases import Release


def test_a_backup_counts_once_it_is_stored_and_a_stuck_job_ends(kubernetes):
    it = Release(kubernetes, "webdav")
    it.helm("nodes=1,backup.to=dav:q,backup.secret=mistyped,backup.timeoutSeconds=5")
    assert it.client().set("k", os.urandom(300_000))
    it.kubectl("create job stuck --from cronjob/q-backup")
    assert it.end_of("stuck") == "Failed"

    it.helm("backup.secret=s3,backup.timeoutSeconds=100")
    good = it.backup("good")
    counted = it.backup_time()
    assert counted

    job = f"kubectl --namespace webdav exec {it.pod('good').name} --"
    for step in "rcat*partial", "moveto", "cat*backup", "rcat*complete", "cat*complete":
        # This step of rclone reads all its input, and then fails.
        rclone = f'rclone() {{ case "$2 $3" in {step}*) cat >/dev/null; return 1;; esac; command rclone "$@"; }}'
        sh(f"sleep 1; ! {job} bash -c '{rclone}; . /chart/backup.sh dav:q 1' </dev/null")
        assert it.backup_time() == counted, step
    assert Path("dav", good.removeprefix("dav:"), "complete").exists()

    # A backup of release 0.1.6 does not name its cluster. If reading it fails, it must stay.
    legacy = "dav:q/20200101T000000Z"
    sh(f"rclone -q copy {good} {legacy} --exclude 'cluster-*'")
    fail_in_pipe = "[ ! -p /dev/stdout ] || return 1"
    rclone = f'rclone() {{ case "$2 $3" in cat*2020*backup) {fail_in_pipe};; esac; command rclone "$@"; }}'
    sh(f"sleep 1; {job} bash -c '{rclone}; . /chart/backup.sh dav:q 1' </dev/null")
    assert Path("dav", legacy.removeprefix("dav:"), "complete").exists()

    it.backup("later")
    assert it.backup_time() > counted and len(os.listdir("dav/q")) == 1
    it.uninstall()


def test_a_failed_restore_can_be_repeated_and_an_empty_cluster_removes_no_backup(kubernetes):
    source = Release(kubernetes, "source")
    source.helm("nodes=1")
    assert source.client().set("greeting", "hello")
    backup = source.backup("good")
    # As the script of release 0.1.6 has written it.
    sh(f"rclone -q copy {backup} s3:bucket/source/20200101T000000Z --exclude 'cluster-*'")
    source.uninstall()
    source.kubectl("delete pvc --all")
    source.helm("nodes=1")
    source.backup("empty")
    assert len(sh("rclone -q lsf -R s3:bucket/source --include complete --files-only").split()) == 3

    kubernetes.unschedulable.add("q-0")
    source.kubectl("delete pod/q-0")
    source.helm(f"restoreFrom={backup}", code=1)
    assert "may have data already" in source.pod("q-check").log.read_text()
    kubernetes.unschedulable.clear()
    source.uninstall()
    assert "earlier release" in source.helm(f"restoreFrom={backup}", code=1)

    it = Release(kubernetes, "restored")
    it.helm(f"restoreFrom={backup}-mistyped", code=1, seconds=20)
    until(lambda: "no complete backup" in it.pod("q-0").log.read_text())
    it.helm(f"restoreFrom={backup}")
    client = it.client()
    assert client.get("greeting") == b"hello" and client.set("greeting", "later")

    # The backup must not come back when the first pod loses its volume.
    old = it.pod("q-0")
    it.kubectl("delete pvc/data-q-0 pod/q-0")
    until(lambda: it.pod("q-0") is not old and it.pod("q-0").is_ready, 120)
    assert it.quorate("get greeting --connect q-0.q.restored.svc:7101") == "later\n"
    it.uninstall()
