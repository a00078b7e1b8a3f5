"""Releases of the chart, in namespaces that enforce the pod security standard "restricted"."""

import contextlib
import json
import os
import re
import socket
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
import yaml
from cluster import ROOT
from kubelet import HUB, Kubernetes, Pod, sh
from nodes import until

CHART = f"{ROOT}/dist/chart"
# SeaweedFS also listens on sockets in /tmp, which it names by its ports. So each worker of pytest has other ports.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
PORTS = {"master": 9333 + WORKER, "volume": 8080 + WORKER, "filer": 8888 + WORKER, "s3": 8333 + WORKER}
S3 = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ENDPOINT": f"http://{HUB}:{PORTS['s3']}"}
LOGIN = {"ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "only-for-this-test"}
REMOTES = {f"RCLONE_CONFIG_S3_{name}": it for name, it in (S3 | LOGIN).items()}
REMOTES |= {"RCLONE_CONFIG_DAV_TYPE": "webdav", "RCLONE_CONFIG_DAV_URL": f"http://{HUB}:8444"}


class Release:
    """The release q, in a namespace of its own."""

    def __init__(self, kubernetes: Kubernetes, space: str) -> None:
        self.kubernetes, self.space = kubernetes, space
        labels = {f"pod-security.kubernetes.io/{it}": "restricted" for it in ("enforce", "warn")}
        kubernetes.api("namespaces", {"metadata": {"name": space, "labels": labels}})
        kubernetes.api(f"namespaces/{space}/secrets", {"metadata": {"name": "s3"}, "stringData": REMOTES})
        self.values = f"settings.segment-bytes=1MiB,backup.secret=s3,backup.to=s3:bucket/{space},backup.keep=1"
        self.values += ",backup.schedule=@yearly"

    def helm(self, values: str, code: int = 0, seconds: int = 240, flags: str = "") -> str:
        line = f"helm -n {self.space} upgrade --install q {CHART} --timeout {seconds}s --set {self.values},{values}"
        with self.logs_on_failure():
            said = sh(f"{line} {flags}", code)
        assert "violate" not in said
        self.values += f",{values}" * (code == 0)
        return said

    @contextlib.contextmanager
    def logs_on_failure(self) -> Iterator[None]:
        try:
            yield
        except AssertionError:
            print(sh(f"tail -n 8 logs/{self.space}.* || true"))
            raise

    def sync(self, values: str) -> str | None:
        """Changes the release as Argo CD does, without Helm's view of the cluster. Returns a refusal, if any."""
        text = sh(f"helm template q {CHART} -n {self.space} --set {self.values},{values}")
        found = [it for it in yaml.safe_load_all(text) if it]
        hook = {id(it): it["metadata"].get("annotations", {}).get("helm.sh/hook", "") for it in found}
        with self.logs_on_failure():
            if not all(self.run_job(it) for it in found if "pre-" in hook[id(it)]):
                return self.pod("q-check").log.read_text()
            self.apply(it for it in found if not hook[id(it)])
            until(self.is_healthy, 180)
            assert all(self.run_job(it) for it in found if "post-" in hook[id(it)])
        self.values += f",{values}"
        return None

    def apply(self, objects: Iterable[dict]) -> None:
        Path("objects.yaml").write_text(yaml.safe_dump_all(objects))
        self.kubectl("apply -f objects.yaml")

    def get(self, what: str) -> dict:
        return json.loads(self.kubectl(f"get {what} -o json"))

    def is_healthy(self) -> bool:
        time.sleep(1)
        wanted = ((it["status"], it["metadata"]["generation"], it["spec"]) for it in self.get("statefulsets")["items"])
        return all(
            (status.get("observedGeneration"), status.get("readyReplicas")) == (generation, spec["replicas"])
            for status, generation, spec in wanted
        )

    def run_job(self, job: dict) -> bool:
        self.kubectl(f"delete job {job['metadata']['name']} --ignore-not-found")
        self.apply([job])
        return self.end_of(job["metadata"]["name"]) == "Complete"

    def end_of(self, job: str) -> str:
        def ends() -> list[str]:
            time.sleep(1)
            conditions = self.get(f"job/{job}")["status"].get("conditions", [])
            return [it["type"] for it in conditions if it["type"] in ("Complete", "Failed")]

        return until(ends, 180)[0]

    def backup_time(self) -> int:
        """The greatest value of the metric that the alert on old backups watches, in the first group."""
        pages = (sh(f"curl -sS http://q-{n}.q.{self.space}.svc:7301/metrics") for n in range(self.replicas()))
        return max(int(re.search(r"(?m)^quorate_backup_last_timestamp_seconds (\d+)", it)[1]) for it in pages)

    def replicas(self) -> int:
        return self.get("statefulset/q")["spec"]["replicas"]

    def kubectl(self, words: str) -> str:
        return sh(f"kubectl --namespace {self.space} {words}")

    def quorate(self, words: str) -> str:
        return self.kubectl(f"exec q-0 -- quorate {words}")

    def pod(self, name: str) -> Pod:
        return self.kubernetes.pod(self.space, name)

    def client(self, kind: type = redis.Redis) -> redis.Redis:
        pod = self.pod("q-0")
        [users] = (it for it in pod.spec["volumes"] if it["name"] == "users")
        login = {
            "password": pod.files(users)["default-password"],
            "ssl_ca_certs": pod.volumes["client"] / "ca.crt",
        }
        return kind(f"q-ready.{self.space}.svc", 7101, ssl=True, **login)

    def backup(self, name: str) -> str:
        until(lambda: socket.create_connection((HUB, PORTS["s3"])), 60).close()
        self.kubectl(f"create job {name} --from cronjob/q-backup")
        with self.logs_on_failure():
            assert self.end_of(name) == "Complete"
        return re.search(r"saved (\w+:.*)", self.pod(name).log.read_text())[1]

    def uninstall(self) -> None:
        sh(f"helm -n {self.space} uninstall q --ignore-not-found")
        self.kubectl("delete statefulsets,jobs --all")
        self.kubectl("wait pods -l quorate/group --for delete --timeout 60s")


@contextlib.contextmanager
def workers(client: redis.Redis) -> Iterator[None]:
    """Each job passes a queue once, and no command fails."""
    stops = threading.Event()

    def produce(n: int) -> int:
        count = 0
        while not stops.wait(0.02):
            client.rpush(f"jobs{n}", count := count + 1)
        client.rpush(f"jobs{n}", 0)
        return count

    def work(n: int) -> list[int]:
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
