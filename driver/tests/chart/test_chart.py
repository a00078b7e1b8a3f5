"""The life of releases under Helm, and under a tool that only renders the chart."""

import os
import re
from concurrent.futures import ThreadPoolExecutor

import redis
import yaml
from cluster import ROOT
from kubelet import sh
from nodes import until
from releases import CHART, Release, workers


def test_one_group_is_rolled_out_loses_a_volume_grows_and_shrinks(kubernetes):
    it = Release(kubernetes, "one")
    it.helm("sentinel=true,zones.a=1,zones.b=0,zones.c=2,dnsCacheSeconds=21")
    client, old = it.client(), [it.pod(f"q-{n}") for n in range(3)]
    assert client.set("k", "v") and client.config_get("maxmemory")["maxmemory"] == str(678 << 20)
    assert re.findall(r"priority (\d)", it.quorate("member list")) == ["0", "2"]
    with workers(client):
        it.helm("memory=3Gi,users.shop=+get")
    assert [pod.process.returncode for pod in old] == [0] * 3

    disks = it.quorate("member list --json")
    with workers(client):
        it.kubectl("delete pvc/data-q-1 pod/q-1")
        until(lambda: (now := it.quorate("member list --json")) != disks and now.count('"voter"') == 3, 120)
        until(lambda: it.pod("q-1").is_ready)

    kubernetes.unschedulable.add("q-1")
    it.kubectl("delete pod/q-1")
    healthy = it.pod("q-0"), it.pod("q-2")
    it.helm("cpu=2", code=1, seconds=20)
    assert not any(pod.is_deleted for pod in healthy), "a rollout must wait while a node is down"
    it.kubectl("delete job q-apply")
    kubernetes.unschedulable.clear()

    it.helm("nodes=5", flags="--wait")
    assert it.quorate("member list").count("voter") == 5
    for values, step in ("nodes=3", "member remove"), ("memory=1Gi", "maxmemory="), ("storage.size=9Gi", "Resize"):
        assert step in it.helm(values, code=1)
    sh("helm -n one rollback q 2", 1)
    assert "member remove 5" in it.pod("q-check").log.read_text()
    deployed = re.search(r"(?m)^(\d+).*\sdeployed\s", sh("helm -n one history q"))[1]
    sh(f"helm -n one rollback q {deployed}")
    for node in 5, 4:
        it.quorate(f"member remove {node}")
    it.helm("nodes=3,memory=1Gi,shrink=true")
    it.uninstall()
    it.kubectl("delete pvc data-q-3 data-q-4")
    it.helm("shrink=false")
    assert client.get("k") == b"v", "volumes, passwords and certificates outlive a release"
    it.uninstall()


def test_a_release_that_has_lost_all_volumes_waits_for_a_person(kubernetes):
    it = Release(kubernetes, "lost")
    it.helm("cpu=1")
    assert it.client().set("k", "v")
    old = [it.pod(f"q-{n}") for n in range(3)]
    it.kubectl("delete pvc/data-q-0 pvc/data-q-1 pvc/data-q-2 pod/q-0 pod/q-1 pod/q-2")
    for pod in old:
        until(lambda pod=pod: it.pod(pod.name) is not pod and "'quorate init'" in it.pod(pod.name).log.read_text(), 120)

    # The jobs of a later change found nothing either.
    it.helm("memory=3Gi", code=1, seconds=30)
    assert not any(it.pod(f"q-{n}").is_ready for n in range(3))
    it.kubectl("delete job q-apply")
    assert "founded the cluster" in it.quorate("init")
    it.helm("memory=3Gi")
    assert it.client().get("k") is None
    it.uninstall()


def test_groups_join_and_a_backup_in_s3_starts_another_release(kubernetes):
    it, keys = Release(kubernetes, "many"), {f"key{n}": os.urandom(1000) for n in range(3000)}
    it.helm("mode=cluster")
    (client := it.client(redis.RedisCluster)).mset_nonatomic(keys)
    it.backup("single")
    with workers(client):
        it.helm("groups=3")
    assert all(800 < int(count) < 1200 for count in re.findall(r"3/3 +(\d+)", it.quorate("shard status")))
    backup, listing = it.backup("sharded"), "rclone -q lsf -R --files-only s3:bucket/many"
    assert len((files := sh(listing)).split()) == 5

    cut = 'quorate() { if [ $2 = save ]; then command quorate "$@" | head -c 300000; else command quorate "$@"; fi; }'
    job = f"kubectl --namespace many exec {it.pod('sharded').name} --"
    sh(f"{job} bash -c '{cut}; . /chart/backup.sh s3:bucket/many 1'", 3)
    assert sh(listing) == files, "a broken pipe leaves no file, and removes none"

    assert "shard remove" in it.helm("groups=2", code=1)
    it.helm("groups=2,shrink=true", code=1)
    assert "shard remove 2" in it.pod("q-check").log.read_text()
    it.quorate("shard remove 2")
    it.helm("groups=2,shrink=true")
    assert it.client(redis.RedisCluster).mget_nonatomic(keys) == [*keys.values()]
    it.uninstall()

    copy = Release(kubernetes, "copy")
    copy.helm(f"mode=cluster,groups=3,restoreFrom={backup}", flags="--wait")
    assert copy.client(redis.RedisCluster).mget_nonatomic(keys) == [*keys.values()]
    assert copy.quorate("shard status").count("3/3") == 3
    copy.helm("groups=4", code=1)
    assert "Remove restoreFrom" in copy.pod("q-check").log.read_text()
    copy.uninstall()


def test_a_tool_that_only_renders_grows_a_cluster_and_cannot_harm_it(kubernetes):
    it = Release(kubernetes, "ipv6")
    assert not it.sync("nodes=1")
    client = it.client()
    assert client.set("k", "v")
    assert "usersSecret=q-users" in it.sync("nodes=1")
    assert "tls.source=secrets" in it.sync("usersSecret=q-users")
    assert not it.sync("usersSecret=q-users,tls.source=secrets,nodes=3")
    assert it.quorate("member list").count("voter") == 3
    assert "member remove 3" in it.sync("nodes=1,shrink=true")
    assert "have data already" in it.sync("restoreFrom=s3:bucket/x")
    assert "new CAs" in it.sync("tls.source=cert-manager")
    assert not it.sync("groups=2,mode=cluster")
    assert "shard remove 1" in it.sync("groups=1,shrink=true")
    assert it.client(redis.RedisCluster).get("k") == b"v"
    client.close()
    it.uninstall()


def test_users_change_without_a_restart_and_another_secret_is_rolled_out(kubernetes):
    it = Release(kubernetes, "users")
    it.helm("nodes=3")
    old = [it.pod(f"q-{n}") for n in range(3)]
    it.helm("users.shop=+gte", code=1)
    assert "+gte" in it.pod("q-check").log.read_text()
    it.helm("users.shop=+get")
    until(lambda: it.quorate("call --each ACL USERS").count("shop") == 3)
    assert not any(pod.is_deleted for pod in old)

    [other] = (each for each in yaml.safe_load_all(sh(f"helm template q {CHART} -s templates/users.yaml")) if each)
    kubernetes.api("namespaces/users/secrets", {"metadata": {"name": "mine"}, "data": other["data"]})
    it.helm("usersSecret=mine")
    assert all(pod.is_deleted for pod in old) and it.client().set("k", "v")
    it.uninstall()


def test_a_release_of_the_last_chart_is_upgraded_with_its_old_values(kubernetes, tmp_path):
    it = Release(kubernetes, "older")
    sh(f"git -C {ROOT} archive 51bd09d dist/chart | tar -x -C {tmp_path}")
    with ThreadPoolExecutor() as pool:
        installed = pool.submit(sh, f"helm -n older install q {tmp_path}/dist/chart --set {it.values}")
        # That chart runs the image of this build here, whose nodes found no cluster by themselves.
        pods = kubernetes.pods.values()
        until(lambda: sum(pod.space == "older" and pod.name[2:].isdigit() for pod in list(pods)) == 3, 120)
        until(lambda: "'quorate init'" in it.pod("q-0").log.read_text(), 120)
        it.quorate("init --timeout-ms=60000")
        installed.result()
    client = it.client()
    assert client.set("k", "v")
    with workers(client), it.logs_on_failure():
        sh(f"helm -n older upgrade q {CHART} --reuse-values")
    assert client.get("k") == b"v" and it.backup("upgraded")
    with it.logs_on_failure():
        sh("helm -n older rollback q 1")
    assert client.get("k") == b"v"
    it.uninstall()


def test_corrected_values_cure_the_pods_of_a_failed_change(kubernetes):
    it = Release(kubernetes, "typos")
    it.helm("nodes=3,settings.election-timeout-ms=600000", code=1, seconds=15)
    it.helm("nodes=3")

    it.helm("nodes=5,settings.no-such=1", code=1, seconds=20)
    stale = it.pod("q-join")
    it.helm("nodes=5")
    pods = [it.pod(f"q-{n}") for n in range(5)]
    until(lambda: "has other values than this job" in stale.log.read_text(), 120)
    assert not any(pod.is_deleted for pod in pods), "the job of the failed upgrade must leave the new pods alone"
    it.uninstall()
