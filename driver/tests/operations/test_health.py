"""Probes, metrics, and reports to systemd."""

import contextlib
import http.client
import signal
import socket
import ssl
import subprocess
import time
from pathlib import Path

import pytest
from nodes import Nodes, Writers, missing, until
from prometheus_client.parser import text_string_to_metric_families
from recipe import certificates


@pytest.fixture
def stalling(tmp_path):
    """Three nodes, not started. The disk of node N waits while the file syncN or readN exists."""
    subprocess.run(["cc", "-shared", "-fPIC", "-o", tmp_path / "s.so", Path(__file__).with_name("stall.c")], check=True)
    with contextlib.ExitStack() as stack:
        nodes = stack.push(Nodes())
        nodes.variables = [
            f"LD_PRELOAD={tmp_path}/s.so",
            f"STALL_SYNC={tmp_path}/sync{{i}}",
            f"STALL_READ={tmp_path}/read{{i}}",
        ]
        yield nodes


def test_each_probe_in_each_phase(stalling, tmp_path):
    nodes = stalling

    def alive_but(i, why):
        until(lambda: (answer := nodes.get(i, "/readyz"))[0] == 503 and f"not ok {why}" in answer[1])
        until(lambda: nodes.get(i, "/livez")[0] == 200)
        assert nodes.metric(i, "quorate_ready") == 0

    nodes.start(1)
    alive_but(1, "phase forming")
    nodes.start(2)
    nodes.start(3)
    leader = nodes.leader()
    nodes.start(4, "--may-found=no", among=["--cluster", f"4={nodes.address(4)}"])
    alive_but(4, "member none")
    nodes.stop(4)
    nodes.start(4, "--learner=yes", among=["--cluster", f"4={nodes.address(4)},{leader}={nodes.address(leader)}"])
    nodes.ready(4)

    client = nodes.connect(leader)
    for i in 4, leader:
        (tmp_path / f"sync{i}").touch()
    client.socket.sendall(b"INCR n\r\n")
    for i in 4, leader:
        alive_but(i, "disk a sync takes")
    until(lambda: nodes.whole_log(4).count("the disk hangs") == 1)
    # The clients of a node whose disk hangs are served through the leader.
    stuck = nodes.connect(4)
    assert [stuck(line) for line in ("PING", "SET k v", "GET k")] == ["+PONG", "+OK", b"v"]
    (tmp_path / "sync4").unlink()
    nodes.ready(4)
    nodes.processes[leader].terminate()
    alive_but(leader, "phase stopping")
    (tmp_path / f"sync{leader}").unlink()
    assert nodes.processes[leader].wait(30) == 0

    one, other = nodes.alive()
    nodes.kill(one)
    alive_but(other, "leader none known")
    alive_but(4, "leader none known")
    (tmp_path / f"read{leader}").touch()
    nodes.start(leader, wait=False)
    alive_but(leader, "phase recovering")
    (tmp_path / f"read{leader}").unlink()
    nodes.ready(leader, other, 4)


def test_a_rolling_restart_by_readyz_fails_no_write():
    with Nodes() as nodes:
        with Writers(nodes, 64) as writers:
            for i in nodes.ids:
                nodes.stop(i)
                writers.go_on(2000)
                before = len(writers.done)
                nodes.start(i, wait=False)
                nodes.ready(i)
                assert nodes.metric(i, "quorate_keys") >= before
        print(len(writers.done), "writes,", len(set(writers.retried)), "of them retried")
        assert missing(nodes.connect(), writers.done) == []


def test_metrics_parse_and_no_counter_falls():
    def counters():
        families = text_string_to_metric_families(nodes.get(1, "/metrics")[1])
        return {(it.name, *it.labels.values()): it.value for f in families if f.type != "gauge" for it in f.samples}

    with Nodes(1) as nodes:
        client = nodes.connect()
        for line in "SET k v", "GET k", "MGET x y", "INCR k", "GET", 'no"such', "AUTH a b", "SET e v PX 1":
            client(line)
        until(lambda: nodes.info(1)["expired_keys"] == "1")
        info, before = nodes.info(1), counters()
        assert (info["keyspace_hits"], info["keyspace_misses"], info["used_memory_dataset"]) == ("1", "2", "98")
        assert (
            min(int(info[name]) for name in ("total_net_input_bytes", "total_net_output_bytes", "used_memory_peak"))
            > 99
        )
        assert client("CONFIG RESETSTAT") == client("SET k v") == "+OK"
        after = counters()
        assert all(after[name] >= value for name, value in before.items())
        calls = [
            after["quorate_commands_total", *it] for it in (("set", "ok"), ("incr", "failed"), ("get", "rejected"))
        ]
        assert calls == [3, 1, 1] and after["quorate_auth_failures_total", "auth"] == 1
        assert after["quorate_command_duration_seconds_bucket", "set", "+Inf"] == 3 and "such" not in str(after)


def test_http_answers_beside_silent_connections_and_with_tls(tmp_path):
    flags = [f"--{name}={file}" for name, file in certificates(tmp_path).items()]
    with Nodes(1, *flags) as nodes, contextlib.ExitStack() as stack:
        for _ in range(40):
            stack.enter_context(socket.create_connection(("127.0.0.1", nodes.http[1])))
        for line, status in (
            ("HEAD /livez?x", 200),
            ("POST /", 405),
            ("GET /x", 404),
            ("\0", 400),
            ("GET /" + "x" * 5000, 431),
        ):
            with socket.create_connection(("127.0.0.1", nodes.http[1]), 30) as raw:
                raw.sendall(f"{line} HTTP/1.0\r\n\r\n".encode())
                response = raw.makefile().read()
            assert response.startswith(f"HTTP/1.1 {status}") and response.endswith("\n\n") == (status == 200)
        context = ssl.create_default_context(cafile=tmp_path / "server-ca.crt")
        secure = http.client.HTTPSConnection("127.0.0.1", nodes.http[1], context=context)
        secure.request("GET", "/readyz")
        assert secure.getresponse().status == 200
        assert (
            364 < (nodes.metric(1, 'quorate_tls_certificate_not_after_seconds{use="peer"}') - time.time()) / 86400 < 365
        )
        assert "TLS only" in nodes.connect()("PING")
        (tmp_path / "peer.key").write_text("no key")
        nodes.processes[1].send_signal(signal.SIGHUP)
        until(lambda: nodes.metric(1, "quorate_tls_reload_failures_total"))
        until(lambda: nodes.metric(1, 'quorate_tls_handshake_failures_total{use="client"}'))


@pytest.mark.parametrize("prefix", ["", "@"])
def test_systemd_hears_of_loading_readiness_reloads_and_the_stop(prefix, stalling, tmp_path):
    def hears(start):
        until(lambda: manager.recv(999).startswith(start))

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" * len(prefix) + f"{tmp_path}/n")
        manager.settimeout(30)
        stalling.variables += [f"NOTIFY_SOCKET={prefix}{tmp_path}/n", "WATCHDOG_USEC=800000"]
        (tmp_path / "sync1").touch()
        stalling.start(1, wait=False)
        hears(b"EXTEND_TIMEOUT_USEC=")
        (tmp_path / "sync1").unlink()
        hears(b"READY=1")
        hears(b"WATCHDOG=1\nSTATUS=not ok phase forming")
        stalling.processes[1].send_signal(signal.SIGHUP)
        hears(b"RELOADING=1\nMONOTONIC_USEC=")
        hears(b"READY=1")
        stalling.stop(1)
        hears(b"STOPPING=1")
