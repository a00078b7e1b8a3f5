"""What the chart renders from the values that users bring."""

import json
import re
import shutil
from pathlib import Path

import yaml
from cluster import ROOT
from kubelet import sh
from releases import CHART, Release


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


def pods(found):
    """The pod templates of the nodes and of all jobs."""
    specs = (it.get("jobTemplate", {"spec": it})["spec"] for it in found.values() if it)
    return [it["template"] for it in specs if "template" in it]


def with_values(values, directory, chart=CHART):
    """Renders the chart, and passes the result through a parser that refuses repeated keys."""
    (directory / "given.yaml").write_text(json.dumps(values))
    (directory / "kustomization.yaml").write_text("resources: [all.yaml]")
    sh(f"helm template q {chart} -n prod -f {directory}/given.yaml >{directory}/all.yaml")
    return objects(sh(f"kubectl kustomize {directory}"))


BACKUP = {"backup": {"schedule": "@daily", "to": "s3:bucket"}}


def test_security_contexts_are_merged_and_openshift_gets_no_ids(tmp_path):
    def contexts(values):
        return [it["spec"]["securityContext"] for it in pods(with_values(values | BACKUP, tmp_path))]

    own = {"runAsNonRoot": False, "seccompProfile": {"type": "Unconfined"}, "runAsUser": 7}
    assert [own.items() <= it.items() for it in contexts({"podSecurityContext": own})] == [True] * 5
    for values in {"openShift": True}, {"podSecurityContext": None}:
        assert all(it["runAsNonRoot"] and not {"runAsUser", "fsGroup"} & it.keys() for it in contexts(values))


def test_the_chart_can_be_a_dependency_twice(tmp_path):
    shutil.copytree(CHART, tmp_path / "shop/charts/quorate")
    uses = [{"name": "quorate", "version": "*", "alias": it, "condition": f"{it}.enabled"} for it in ("a", "b", "c")]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": uses}
    (tmp_path / "shop/Chart.yaml").write_text(json.dumps(parent))
    values = {it: {"enabled": it != "c", "fullnameOverride": f"db-{it}"} | BACKUP for it in "abc"}
    found = with_values(values, tmp_path, tmp_path / "shop")
    assert {name[:4] for _, name in found} == {"db-a", "db-b"}
    assert found["Service", "db-a"]["selector"] != found["Service", "db-b"]["selector"]
    assert not re.search(r"\bq[-.]", str(found).replace("grep -q", ""))


def test_values_reach_the_pods_that_need_them(tmp_path):
    values = {"podAnnotations": {"a": "1", "inject": "yes"}, "jobAnnotations": {"inject": "no"}, "zones": {"z": 1}}
    values |= {"image": {"tag": 'a"b'}, "settings": {"drain-ms": 60_000}} | BACKUP
    found = with_values(values, tmp_path)
    assert sorted(it["metadata"]["annotations"]["inject"] for it in pods(found)) == ["no"] * 4 + ["yes"]
    node = found["StatefulSet", "q"]["template"]["spec"]
    assert (node["terminationGracePeriodSeconds"], node["containers"][0]["image"]) == (75, 'quorate:a"b')
    assert node["initContainers"][0]["command"] == ["sleep", "10"]


def test_an_upgrade_renders_what_an_install_does():
    line = f"helm template q {CHART} --set usersSecret=mine,tls.source=secrets,restoreFrom=s3:bucket/x"
    assert sh(line) == sh(f"{line} --is-upgrade")


def test_the_client_certificate_has_each_name_of_the_services_and_pods():
    names = rendered("tls.source=cert-manager,clusterDomain=example")["Certificate", "q-client"]["dnsNames"]
    assert {"q-ready", "q-ready.prod", "q.prod.svc", "*.q.prod.svc", "*.q.prod.svc.example"} <= set(names)
