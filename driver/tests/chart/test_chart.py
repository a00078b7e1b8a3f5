"""The life of releases, in namespaces that enforce the pod security standard "restricted"."""

import contextlib
import os
import re
import shutil
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
import yaml
from cluster import ROOT
from kubelet import HUB, Kubernetes, sh
from nodes import until

CHART = f"{ROOT}/dist/chart"
S3 = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ENDPOINT": f"http://{HUB}:8333"}
LOGIN = {"ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "only-for-this-test"}
S3 = {f"RCLONE_CONFIG_S3_{name}": it for name, it in (S3 | LOGIN).items()}


@pytest.fixture(scope="session")
def kubernetes(tmp_path_factory):
    it = Kubernetes(tmp_path_factory.mktemp("kubernetes"))
    os.environ |= {f"AWS_{name}": value for name, value in LOGIN.items()}
    it.serve(f"weed server -s3 -ip={HUB} -dir=. -volume.max=99 -master.volumeSizeLimitMB=32")
    # There is no kubelet to take `kubectl --namespace N exec POD -- COMMAND`.
    shim = f'[ "$3" = exec ] || exec {shutil.which("kubectl")} "$@"; pod=$2.$4; shift 5; exec sh exec/$pod "$@"'
    Path("bin/kubectl").write_text(f"#!/bin/sh\n{shim}")
    Path("bin/kubectl").chmod(0o755)
    os.environ |= S3 | {"PATH": f"{it.dir}/bin:{os.environ['PATH']}"}
    return it


class Release:
    """The release q, in a namespace of its own."""

    def __init__(self, kubernetes, space):
        self.kubernetes, self.space = kubernetes, space
        labels = {f"pod-security.kubernetes.io/{it}": "restricted" for it in ("enforce", "warn")}
        kubernetes.api("namespaces", {"metadata": {"name": space, "labels": labels}})
        kubernetes.api(f"namespaces/{space}/secrets", {"metadata": {"name": "s3"}, "stringData": S3})
        self.values = f"settings.segment-bytes=1MiB,backup.secret=s3,backup.to=s3:bucket/{space},backup.keep=1"
        self.values += ",backup.schedule=@yearly"

    def helm(self, values, code=0, seconds=240):
        line = f"helm -n {self.space} upgrade --install q {CHART} --timeout {seconds}s --set {self.values},{values}"
        said = sh(line, code)
        assert "violate" not in said
        self.values += f",{values}" * (code == 0)
        return said

    def kubectl(self, words):
        return sh(f"kubectl --namespace {self.space} {words}")

    def quorate(self, words):
        return self.kubectl(f"exec q-0 -- quorate {words}")

    def pod(self, name):
        return self.kubernetes.pod(self.space, name)

    def client(self, kind=redis.Redis):
        pod = self.pod("q-0")
        login = {
            "password": pod.secret("q-users")["default-password"],
            "ssl_ca_certs": pod.volumes["client"] / "ca.crt",
        }
        return kind(f"q-ready.{self.space}.svc", 7101, ssl=True, **login)

    def backup(self, name):
        until(lambda: socket.create_connection((HUB, 8333)), 60).close()
        self.kubectl(f"create job {name} --from cronjob/q-backup")
        self.kubectl(f"wait job/{name} --for condition=Complete --timeout 60s")
        return re.search("saved (s3:.*)", self.pod(name).log.read_text())[1]

    def uninstall(self):
        sh(f"helm -n {self.space} uninstall q")
        self.kubectl("wait pods -l quorate/group --for delete --timeout 60s")


@contextlib.contextmanager
def workers(client):
    """Each job passes a queue once, and no command fails."""
    stops = threading.Event()

    def produce(n):
        count = 0
        while not stops.wait(0.02):
            client.rpush(f"jobs{n}", count := count + 1)
        client.rpush(f"jobs{n}", 0)
        return count

    def work(n):
        taken = []
        while taken[-1:] != [0] and not (producers[n].done() and producers[n].exception()):
            taken += map(int, (client.blpop(f"jobs{n}", 1) or [])[1:])
        return taken

    with ThreadPoolExecutor(8) as pool:
        producers = [pool.submit(produce, n) for n in range(4)]
        taken = pool.map(work, range(4))
        try:
            yield
        finally:
            stops.set()
    assert list(taken) == [[*range(1, it.result() + 1), 0] for it in producers]
    print(sum(it.result() for it in producers), "jobs without an error")


def rendered(values):
    sh(f"helm lint --strict {CHART} --set {values}")
    return objects(sh(f"helm template q {CHART} -n prod --set {values}"))


def objects(text):
    return {(it["kind"], it["metadata"]["name"]): it.get("spec") for it in yaml.safe_load_all(text) if it}


def test_values_are_checked_and_rendered():
    found = rendered("groups=3,mode=cluster,tls.source=cert-manager,monitoring.podMonitor=true,monitoring.alerts=true")
    assert found["PrometheusRule", "q"] == yaml.safe_load(Path(ROOT, "dist/alerts.yaml").read_text())
    assert all(("Issuer", it["issuerRef"]["name"]) in found for (kind, _), it in found.items() if kind == "Certificate")
    for wrong in "nodes=2", "memory=2G", "memory=9Gi", "groups=2", "node=3", "users.admin=x", "backup.keep=0":
        assert re.split("[.=]", wrong)[-2] in sh(f"helm template q {CHART} --set {wrong}", 1)


def test_the_plain_manifests_are_restricted_and_agree_with_the_chart(kubernetes):
    def essence(found):
        [node] = (nodes := found["StatefulSet", "q"])["template"]["spec"]["containers"]
        same = [
            node[it] for it in ("image", "ports", "lifecycle", "livenessProbe", "readinessProbe", "securityContext")
        ]
        same += [nodes[it] for it in ("serviceName", "replicas", "podManagementPolicy", "updateStrategy")]
        return same, sorted(node["command"]), [found["Service", it]["ports"] for it in ("q", "q-ready")]

    plain = objects(Path(ROOT, "dist/kubernetes.yaml").read_text())
    assert essence(plain) == essence(rendered("sentinel=true,tls.source=secrets,usersSecret=q-users"))
    files = f"-f {ROOT}/dist/kubernetes.yaml -f {ROOT}/dist/kubernetes-restore.yaml"
    Release(kubernetes, "prod").kubectl(f"apply --dry-run=server --warnings-as-errors {files}")


def test_one_group_is_rolled_out_loses_a_volume_grows_and_shrinks(kubernetes):
    it = Release(kubernetes, "one")
    it.helm("sentinel=true,zones.a=1,zones.b=0,zones.c=2")
    client, old = it.client(), [it.pod(f"q-{n}") for n in range(3)]
    assert client.set("k", "v") and client.config_get("maxmemory")["maxmemory"] == str(678 << 20)
    assert re.findall(r"priority (\d)", it.quorate("member list")) == ["0", "2"]
    with workers(client):
        it.helm("memory=3Gi,users.shop=+get")
    assert [pod.process.returncode for pod in old] == [0] * 3

    (broken := it.pod("q-1")).process.kill()
    shutil.rmtree(broken.volumes["data"] / "node")
    until(lambda: "member replace" in broken.log.read_text())
    healthy = it.pod("q-0"), it.pod("q-2")
    it.helm("cpu=2", code=1, seconds=20)
    assert not any(pod.is_deleted for pod in healthy), "a rollout must wait while a node is down"
    it.kubectl("delete job q-apply")
    assert "too few" in sh(f"{ROOT}/dist/replace.sh one q-0", 3)
    sh(f"timeout 90 {ROOT}/dist/replace.sh one q-1")
    until(lambda: it.pod("q-1").is_ready)
    assert "done already" in sh(f"{ROOT}/dist/replace.sh one q-1")

    it.helm("nodes=5")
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


def test_groups_join_and_a_backup_in_s3_starts_another_release(kubernetes):
    it, keys = Release(kubernetes, "many"), {f"key{n}": os.urandom(1000) for n in range(3000)}
    it.helm("mode=cluster")
    (client := it.client(redis.RedisCluster)).mset_nonatomic(keys)
    it.backup("single")
    with workers(client):
        it.helm("groups=3")
    assert all(800 < int(count) < 1200 for count in re.findall(r"3/3 +(\d+)", it.quorate("shard status")))
    backup, listing = it.backup("sharded"), "rclone -q lsf -R --files-only s3:bucket/many"
    assert len((files := sh(listing)).split()) == 4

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
    copy.helm(f"mode=cluster,groups=3,restoreFrom={backup}")
    assert copy.client(redis.RedisCluster).mget_nonatomic(keys) == [*keys.values()]
    assert copy.quorate("shard status").count("3/3") == 3
    copy.uninstall()
