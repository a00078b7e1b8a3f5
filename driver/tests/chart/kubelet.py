"""Kubernetes' own API server and controllers, and a stand-in for the scheduler, the kubelet and the name server.

A pod has its own network, host name and read-only root, and runs as its user. The programs are this machine's.
In a namespace whose name begins with ipv6, pods have IPv6 addresses.
"""

import base64
import contextlib
import itertools
import json
import os
import shlex
import shutil
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from cluster import BINARY
from nodes import until

HUB = "10.9.0.1"

Result = TypeVar("Result")


def sh(script: str, code: int = 0) -> str:
    done = subprocess.run(["bash", "-ec", script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == code, done.stdout
    return done.stdout


class Kubernetes:
    def __init__(self, directory: Path) -> None:
        assert os.getpid() == 1, "run.sh makes the namespaces that this changes"
        self.dir, self.pods, self.numbers = directory, {}, itertools.count(2)
        self.unschedulable: set[str] = set()
        os.chdir(directory)
        os.environ |= {"KUBECONFIG": f"{directory}/config", "HOME": str(directory)}
        sh(f"""mount -t tmpfs none /run; touch hosts; mount --bind hosts /etc/hosts; ip link set lo up
            ip link add wire address 02:00:00:00:00:01 type bridge; ip addr add {HUB}/16 dev wire; ip link set wire up
            ip addr add fd00::1/64 dev wire nodad
            mkdir bin logs volumes exec; cp {BINARY} bin/quorate; cp {shutil.which("rclone")} bin
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout key -out crt \\
              -addext subjectAltName=IP:{HUB},DNS:kubernetes.default.svc
            echo test,admin,admin,system:masters >tokens
            kubectl config set-cluster it --server https://{HUB} --certificate-authority crt
            kubectl config set-credentials it --token test
            kubectl config set-context it --cluster it --user it; kubectl config use-context it""")
        self.name_pods()
        self.tls = ssl.create_default_context(cafile="crt")
        self.serve("etcd --unsafe-no-fsync")
        self.serve(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {HUB} --secure-port 443
            --tls-cert-file crt --tls-private-key-file key --token-auth-file tokens --authorization-mode RBAC
            --service-account-issuer https://{HUB} --service-account-key-file key --service-account-signing-key-file key
            --service-cluster-ip-range 10.8.0.0/24""")
        # The controllers give up if the API server is not healthy within ten seconds of their start.
        until(lambda: self.request("readyz") and self.api("namespaces/kube-system"), 180)
        self.serve("""kube-controller-manager --kubeconfig config --leader-elect=false --secure-port 0
            --flex-volume-plugin-dir flex --controllers *,-nodelifecycle""")
        for zone in "abc":
            self.api("nodes", {"metadata": {"name": zone, "labels": {"topology.kubernetes.io/zone": zone}}})
        threading.Thread(target=self.watch, daemon=True).start()

    def serve(self, line: str) -> None:
        with open(f"logs/{line.split()[0]}", "w") as log:
            subprocess.Popen(line.split(), stdout=log, stderr=log)

    def api(self, path: str, body: dict | None = None, method: str | None = None) -> dict:
        return json.loads(self.request(f"api/v1/{path}", body, method))

    def request(self, path: str, body: dict | None = None, method: str | None = None) -> bytes:
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": "Bearer test", "Content-Type": f"application/{kind}"}
        data = body and json.dumps(body).encode()
        request = urllib.request.Request(f"https://{HUB}/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return response.read()

    def watch(self) -> None:
        while True:
            listed = {it["metadata"]["uid"]: it for it in until(lambda: self.api("pods"))["items"]}
            for uid in listed.keys() - self.pods.keys():
                self.pods[uid] = Pod(self, listed[uid])
            for uid, pod in self.pods.items():
                pod.is_deleted = uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]
            self.name_pods()
            time.sleep(0.3)

    def name_pods(self) -> None:
        lines = ["127.0.0.1 localhost", f"{HUB} kubernetes.default.svc"]
        for it in self.pods.values():
            if (service := it.spec.get("subdomain")) and it.is_alive():
                serves = it.is_ready and not it.is_deleted and it.name[:-2] == service
                lines += [f"{it.address} {it.name}.{service}.{it.space}.svc"]
                lines += [f"{it.address} {service}-ready.{it.space}.svc"] * serves
        # In place, because pods have mounted the file.
        with open(self.dir / "hosts", "r+") as file:
            file.write("\n".join(lines).ljust(4000, "\n"))

    def pod(self, space: str, name: str) -> "Pod":
        return [it for it in list(self.pods.values()) if it.space == space and it.name.startswith(name)][-1]


class Pod(threading.Thread):
    def __init__(self, cluster: Kubernetes, manifest: dict) -> None:
        super().__init__(daemon=True)
        self.cluster, self.spec, self.number = cluster, manifest["spec"], next(cluster.numbers)
        self.name, self.space, self.uid = (manifest["metadata"][it] for it in ("name", "namespace", "uid"))
        self.ipv4, self.ipv6 = f"10.9.{self.number // 200}.{self.number % 200 + 2}", f"fd00::{self.number}"
        self.address = self.ipv6 if self.space.startswith("ipv6") else self.ipv4
        self.root = cluster.dir / f"pod{self.number}"
        self.log = cluster.dir / f"logs/{self.space}.{self.name}.{self.number}"
        self.is_deleted = self.is_ready = False
        self.start()

    def api(self, path: str, *more: object) -> dict:
        return self.cluster.api(f"namespaces/{self.space}/{path}", *more)

    def secret(self, name: str) -> dict:
        return {key: base64.b64decode(it).decode() for key, it in self.api(f"secrets/{name}")["data"].items()}

    def volume(self, name: str) -> Path:
        [source] = (it for it in self.spec["volumes"] if it["name"] == name)
        path, files = self.cluster.dir / f"volumes/{self.number}-{name}", {}
        if claim := source.get("persistentVolumeClaim"):
            found = self.api(f"persistentvolumeclaims/{claim['claimName']}")["metadata"]
            if "deletionTimestamp" in found:
                raise FileNotFoundError
            path = path.with_name(found["uid"])
        elif "projected" in source:
            token = self.api(f"serviceaccounts/{self.spec['serviceAccountName']}/token", {"spec": {}})["status"]
            files = {"token": token["token"], "namespace": self.space, "ca.crt": Path("crt").read_text()}
        elif "emptyDir" not in source:
            files = self.files(source)
        path.mkdir(exist_ok=True)
        if claim or "emptyDir" in source:
            os.chown(path, self.spec["securityContext"]["runAsUser"], -1)
        for file, text in files.items():
            (path / "..new").write_text(text)
            (path / "..new").rename(path / file)
        return path

    def files(self, source: dict) -> dict:
        """The files of a volume of a Secret or a ConfigMap."""
        it = source.get("secret") or source["configMap"]
        try:
            name = it.get("secretName") or it["name"]
            files = self.secret(name) if "secret" in source else self.api(f"configmaps/{name}")["data"]
        except urllib.error.HTTPError as error:
            if error.code == 404 and it.get("optional"):
                return {}
            raise
        if "items" not in it:
            return files
        return {item["path"]: files[item["key"]] for item in it["items"] if item["key"] in files}

    def patiently(self, action: Callable[[], Result]) -> Result | None:
        """Repeats an action that needs missing objects, until it succeeds or the pod is deleted."""
        while not self.is_deleted:
            with contextlib.suppress(OSError):
                return action()
            time.sleep(0.5)
        return None

    def entrance(self, container: dict) -> list:
        """Writes a script that runs its arguments in the container."""
        mounts = {f"/{it}": f"/{it}" for it in ("usr", "bin", "lib", "lib64", "etc", "dev", "proc")}
        mounts |= {it["mountPath"]: self.volumes[it["name"]] for it in container.get("volumeMounts", [])}
        mounts["/image"] = "bin"
        variables = {"PATH": "/image:/usr/bin"} | {it["name"]: it.get("value", "") for it in container["env"]}
        # If this test runs in a container, its volumes are in that container's own layer.
        variables["QUORATE_MAY_LOSE_DATA"] = "yes"
        for it in container.get("envFrom", []):
            variables |= self.secret(it["secretRef"]["name"])
        lines = [f"mkdir -p {self.root}{at}; mount --rbind {it} {self.root}{at}" for at, it in mounts.items()]
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        words = shlex.join(f"{name}={it}" for name, it in variables.items())
        lines += [f"hostname {self.name}", f'exec chroot --userspec {user} {self.root} env -i {words} "$@"']
        script = Path(f"exec/{self.space}.{self.name}")
        inner = shlex.quote("\n".join(lines))
        script.write_text(f'exec ip netns exec pod{self.number} unshare --uts sh -ec {inner} sh "$@"')
        return ["sh", script]

    def report(self, phase: str, state: dict, is_ready: bool = False) -> None:
        self.is_ready = is_ready
        container = {"name": self.spec["containers"][0]["name"], "state": state, "ready": is_ready}
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        status = {"phase": phase, "conditions": conditions, "containerStatuses": [container]}
        with contextlib.suppress(OSError):
            self.api(f"pods/{self.name}/status", {"status": status}, "PATCH")

    def passes(self, container: dict, probe: str) -> bool:
        get = container[probe]["httpGet"]
        [port] = (it["containerPort"] for it in container["ports"] if it["name"] == get["port"])
        host = f"[{self.address}]" if ":" in self.address else self.address
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{host}:{port}{get['path']}", None, 1):
            return True
        return False

    def run_once(self, container: dict) -> int:
        if not (line := self.patiently(lambda: self.entrance(container))):
            return 1
        with self.log.open("a") as log:
            self.process = subprocess.Popen([*line, *container["command"]], stdout=log, stderr=log)
        reported, turns = None, itertools.count(1)
        while not time.sleep(0.3) and self.process.poll() is None and not self.is_deleted:
            if "readinessProbe" in container:
                if next(turns) % 10 == 0:
                    with contextlib.suppress(OSError):
                        self.volume("users")
                is_ready = self.passes(container, "livenessProbe") and self.passes(container, "readinessProbe")
                if is_ready != reported:
                    self.report("Running", {"running": {}}, reported := is_ready)
        if "lifecycle" in container and self.process.poll() is None:
            subprocess.run([*line, *container["lifecycle"]["preStop"]["exec"]["command"]], check=True)
        self.process.terminate()
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def run(self) -> None:
        while self.name in self.cluster.unschedulable and not self.is_deleted:
            time.sleep(0.3)
        self.volumes = self.patiently(lambda: {it["name"]: self.volume(it["name"]) for it in self.spec["volumes"]})
        if not self.is_deleted:
            # The pod may be deleted before it is bound to a machine.
            with contextlib.suppress(urllib.error.HTTPError):
                self.live()
        while not self.is_deleted:
            time.sleep(0.3)
        with contextlib.suppress(OSError):
            self.api(f"pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}, "DELETE")

    def live(self) -> None:
        machine = {"name": "abc"[ord(self.name[-1]) % 3]}
        self.api(f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": machine})
        name = f"pod{self.number}"
        sh(f"""flock /run ip netns add {name}; ip link add {name} type veth peer name wire netns {name}
            ip link set {name} master wire up; ip -n {name} addr add {self.ipv4}/16 dev wire
            ip -n {name} addr add {self.ipv6}/64 dev wire nodad
            ip -n {name} link set wire up; ip -n {name} link set lo up""")
        while not self.is_deleted:
            failed = any(self.run_once(it) for it in self.spec.get("initContainers", []) + self.spec["containers"])
            if self.spec["restartPolicy"] == "Never":
                self.report("Failed" if failed else "Succeeded", {"terminated": {"exitCode": int(failed)}})
                break
            self.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            time.sleep(0 if self.is_deleted else 3)
