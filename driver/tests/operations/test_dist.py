"""The files of dist/: with Prometheus and systemd's checker, and pods as network namespaces."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.parse
import urllib.request
from pathlib import Path

import pytest
import yaml
from cluster import BINARY, ROOT, free_ports
from nodes import Nodes, until
from recipe import certificates
from tls import group, run

pytestmark = pytest.mark.long

DIST = Path(ROOT, "dist")


def fetch(port, path):
    return (
        urllib.request.build_opener(urllib.request.ProxyHandler({}))
        .open(f"http://127.0.0.1:{port}{path}")
        .read()
        .decode()
    )


def test_prometheus_takes_the_metrics_the_rules_and_the_dashboard(tmp_path):
    def query(expression):
        expression = expression.replace("$job", "quorate").replace("$__rate_interval", "1m")
        return json.loads(fetch(port, "/api/v1/query?query=" + urllib.parse.quote(expression)))["data"]["result"]

    def alerts():
        return {each["metric"]["alertname"].removeprefix("Quorate") for each in query("ALERTS")}

    rules = yaml.safe_load((DIST / "alerts.yaml").read_text())["groups"][0]["rules"]
    assert {rule["alert"] for rule in rules} == set(
        re.findall(r"`(Quorate\w+)`", Path(ROOT, "src/docs/running/operations.md").read_text())
    )
    flags = [f"--{name}={file}" for name, file in certificates(tmp_path).items() if name.startswith("peer")]
    with Nodes(3, *flags) as nodes:
        nodes.run("put", "k", "v")
        page = nodes.get(nodes.leader(), "/metrics")[1]
        assert run("promtool", "check", "metrics", text=page).stderr == ""
        assert set(re.findall(r"quorate_\w+", str(rules))) <= set(re.findall(r"^\w+", page, re.M))
        job = {
            "job_name": "quorate",
            "static_configs": [{"targets": [f"127.0.0.1:{nodes.http[i]}" for i in nodes.ids]}],
        }
        config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "scrape_configs": [job]}
        (tmp_path / "p.yaml").write_text(json.dumps(config | {"rule_files": [str(DIST / "alerts.yaml")]}))
        [port] = free_ports(1)
        with group(
            [
                "prometheus",
                "--config.file=p.yaml",
                "--storage.tsdb.path=data",
                f"--web.listen-address=127.0.0.1:{port}",
            ],
            tmp_path,
        ):
            until(lambda: alerts() >= {"NoMemoryLimit", "BackupOld"})
            nodes.run("config", "maxmemory=100")
            nodes.run("snapshot", "save", tmp_path / "b")
            until(lambda: alerts() - {"SlowSync"} == {"MemoryHigh"})
            nodes.run("put", "more", "v")
            until(lambda: "WritesRefused" in alerts())
            panels = json.loads((DIST / "dashboard.json").read_text())["panels"]
            until(lambda: all(query(target["expr"]) for panel in panels for target in panel["targets"]))
            nodes.kill(1)
            nodes.kill(2)
            until(lambda: alerts() >= {"NodeDown", "NoLeader", "MemberAbsent", "NotReady"})
            assert {
                rule["health"] for rule in json.loads(fetch(port, "/api/v1/rules"))["data"]["groups"][0]["rules"]
            } == {"ok"}


def test_redis_exporter_fills_its_usual_panels(tmp_path):
    names = """uptime_in_seconds connected_clients memory_used_bytes memory_max_bytes memory_used_peak_bytes db_keys
        commands_total keyspace_hits_total keyspace_misses_total expired_keys_total evicted_keys_total config_maxclients
        net_input_bytes_total net_output_bytes_total cpu_user_seconds_total cpu_sys_seconds_total
        rejected_connections_total"""
    with Nodes(1) as nodes:
        nodes.run("put", "k", "v")
        [port] = free_ports(1)
        with group(
            [
                "prometheus-redis-exporter",
                f"-redis.addr=127.0.0.1:{nodes.client[1]}",
                f"-web.listen-address=127.0.0.1:{port}",
            ],
            tmp_path,
        ):
            page = until(lambda: fetch(port, "/metrics"))
    assert "\nredis_up 1\n" in page and [name for name in names.split() if f"\nredis_{name}" not in page] == []


def test_the_unit_and_the_manifest_are_valid(tmp_path):
    for unit in DIST.glob("quorate*"):
        (tmp_path / unit.name).write_text(unit.read_text().replace("/usr/local/bin/quorate", BINARY))
    assert "quorate" not in run("systemd-analyze", "verify", *tmp_path.iterdir(), check=True).stderr
    run(Path(sys.executable).with_name("kubernetes-validate"), "--strict", *DIST.glob("kubernetes*"), check=True)


@pytest.mark.parametrize("down, deleted", [("none", "210"), ("q-0", ""), ("q-2", "2")])
def test_a_rollout_deletes_no_pod_while_another_is_down(down, deleted, tmp_path):
    cases = f'*get*) echo 3;; *Ready*{down}*) exit 1;; *delete*) printf "${{4#pod/q-}}";;'
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\ncase "$*" in {cases} esac\n')
    (tmp_path / "kubectl").chmod(0o755)
    done = run("env", f"PATH={tmp_path}:{os.environ['PATH']}", DIST / "rollout.sh")
    assert (done.stdout, done.returncode) == (deleted, down != "none")


class Pods:
    """Each pod has its own network namespace, host name and address. An operator stands at their bridge."""

    def __init__(self, stack, directory):
        self.stack, self.directory, self.addresses, self.running, self.count = stack, directory, {}, {}, 1
        specs = {each["kind"]: each["spec"] for each in yaml.safe_load_all((DIST / "kubernetes.yaml").read_text())}
        templates = specs["StatefulSet"], specs["CronJob"]["jobTemplate"]["spec"]
        self.serve, self.backup = (each["template"]["spec"]["containers"][0]["command"] for each in templates)
        self.hub = self.space("link add wire type bridge")
        certificates(directory, "10.9.0.1,DNS:*.q.prod.svc")
        for secret in "peer", "client", "users":
            (directory / secret).mkdir()
        for secret, own in ("peer", "peer"), ("client", "server"):
            for name, file in ("tls.crt", f"{own}.crt"), ("tls.key", f"{own}.key"), ("ca.crt", f"{own}-ca.crt"):
                shutil.copy(directory / file, directory / secret / name)
        (directory / "users/backup-password").write_text("p")
        users = "user default off\nuser admin on >p ~* +@all\nuser backup on >p +snapshot +info +cluster|nodes"
        (directory / "users/users.acl").write_text(users)

    def space(self, link):
        name = f"quorate-pod-{os.getpid()}-{self.count}"
        run("ip", "netns", "add", name, check=True)
        self.stack.callback(run, "ip", "netns", "del", name)
        lines = [
            link,
            f"link set wire address 02:00:00:00:00:{self.count:02} up",
            f"addr add 10.9.0.{self.count}/24 dev wire",
            "link set lo up",
        ]
        run("ip", "-n", name, "-batch", "-", text="\n".join(lines), check=True)
        return name

    def line(self, space, host, command):
        (self.directory / host).mkdir(exist_ok=True)
        script = f"mount --bind {self.directory}/hosts /etc/hosts; hostname {host}; "
        # If this test runs in a container, the volumes are in that container's own layer.
        script += f'QUORATE_MAY_LOSE_DATA=yes PATH={Path(BINARY).parent}:$PATH exec "$@"'
        words = [it.replace("/data/", f"/secrets/{host}/").replace("/secrets/", f"{self.directory}/") for it in command]
        return ["ip", "netns", "exec", space, "unshare", "--uts", "--mount", "sh", "-ec", script, "sh", *words]

    def start(self, n):
        self.count += 1
        space = self.space(f"link add wire type veth peer name pod{self.count} netns {self.hub}")
        run("ip", "-n", self.hub, "link", "set", f"pod{self.count}", "master", "wire", "up", check=True)
        self.addresses[n] = f"10.9.0.{self.count}"
        hosts = (f"{at} q-{i}.q.prod.svc q{i + 1}\n" for i, at in self.addresses.items())
        (self.directory / "hosts").write_text("".join(hosts))
        self.running[n] = self.stack.enter_context(subprocess.Popen(self.line(space, f"q-{n}", self.serve)))
        self.stack.callback(self.running[n].kill)

    def stop(self, n):
        self.running[n].terminate()
        assert self.running[n].wait(30) == 0

    def run(self, *command):
        done = run(*self.line(self.hub, "operator", command))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def quorate(self, words, n=0):
        login = "--user=admin --password-file=/secrets/users/backup-password --tls-ca-cert-file=/secrets/client/ca.crt"
        return self.run(*f"quorate {words} {login} --connect=q-{n}.q.prod.svc:7101".split())

    def says(self, n, text="\n200"):
        curl = ["curl", "-s", "--noproxy", "*", "-w", "%{http_code}", f"http://{self.addresses[n]}:7301/readyz"]
        until(lambda: text in run("ip", "netns", "exec", self.hub, *curl).stdout)

    def join(self, n):
        self.start(n)
        self.says(n, "not ok member none")
        self.quorate(f"member add {n + 1}=q-{n}.q.prod.svc:7201/q-{n}.q.prod.svc:7101")
        self.quorate(f"member promote {n + 1}")
        self.says(n)
        assert self.quorate("get k", n) == "v\n"


def test_pods_with_the_same_flags_start_restart_lose_a_disk_grow_and_are_restored(tmp_path):
    with contextlib.ExitStack() as stack:
        pods = Pods(stack, tmp_path)
        for n in 2, 0, 1:
            pods.start(n)
        pods.quorate("init")
        pods.says(0)
        pods.quorate("put k v")
        for n in 2, 1, 0:
            pods.stop(n)
            pods.start(n)
            pods.says(n)
        pods.stop(1)
        shutil.rmtree(tmp_path / "q-1")
        pods.start(1)
        pods.says(1)
        until(lambda: pods.quorate("member list").count("voter") == 3)
        pods.join(3)
        pods.stop(3)
        pods.start(3)
        pods.says(3)
        assert pods.quorate("member list").count("voter") == 4
        assert "keys      1\n" in pods.run(*pods.backup)
