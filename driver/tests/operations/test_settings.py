"""Where settings come from, how they change, and the log."""

import json
import signal
import subprocess

import pytest
from nodes import Nodes, quorate, until
from recipe import CERTIFICATES

FILE = "cluster = '1=127.0.0.1:1/127.0.0.1:2'\nID = 1\nMax_Clients = 1\ntimeout = 1\nlog-level = 'WARN' # é\n"
FILE += "cluster-name = 'shop'\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_check_shows_who_wins(encoding, tmp_path):
    file = tmp_path / "q.toml"
    file.write_text(FILE, encoding=encoding, newline="\r\n")
    line = ["serve", "--check", "--config", file, "--data-dir", tmp_path / "d", "--max-clients=3"]
    said = quorate(*line, QUORATE_MAX_CLIENTS="2", QUORATE_TIMEOUT="2", QUORATE_PORT="tcp://q:1")
    expected = ["max-clients 3 (--max-clients)", "timeout 2 (QUORATE_TIMEOUT)", f"log-level warn ({file}, line 5)"]
    assert {*expected, "heartbeat-ms 30 (default)"} <= {" ".join(line.split()) for line in said.splitlines()}
    assert list(tmp_path.iterdir()) == [file]
    assert "--aclfile: " in quorate(*line, "--aclfile", tmp_path / "none", code=2)
    file.write_text(FILE + "max-client = 1", encoding=encoding, newline="\r\n")
    assert "line 7: there is no setting 'max-client'" in quorate(*line, code=2)
    file.write_text(FILE, encoding="latin-1")
    assert "line 5: is neither UTF-8 nor UTF-16" in quorate(*line, code=2)


def test_config_set_and_a_reload_change_all_or_nothing(tmp_path):
    def reload(text):
        file.write_text(text)
        nodes.processes[1].send_signal(signal.SIGHUP)

    def values():
        return client("CONFIG GET maxclients timeout")[1::2]

    file = tmp_path / "q.toml"
    file.write_text("max-clients = 50")
    with Nodes(1, f"--config={file}") as nodes:
        client = nodes.connect()
        assert "'x' is not a whole number" in client("CONFIG SET maxclients 9 timeout x")
        assert "immutable" in client("CONFIG SET timeout 99 heartbeat-ms 7")
        assert "maxmemory" in client("CONFIG SET timeout 99 maxmemory much")
        for text, why in ("timeout = 99\nx", "line 2"), ("timeout = 99\naclfile = 'none'", "--aclfile: none"):
            reload(text)
            until(lambda why=why: why in nodes.whole_log(1))
        assert values() == [b"50", b"0"]
        assert client("CONFIG SET maxclients 9 slowlog-log-slower-than 0 slowlog-max-len 2") == "+OK"
        assert [client(line) for line in ["INCR n"] * 3 + ["SLOWLOG LEN"]] == [1, 2, 3, 2]
        reload("max-clients = 50\ntimeout = 99\nheartbeat-ms = 7")
        until(lambda: values() == [b"9", b"99"] and "only a restart changes heartbeat-ms\n" in nodes.whole_log(1))


def test_every_line_is_json_and_no_level_hides_the_audit():
    with Nodes(1, "--log-format=json", "--log-level=warn") as nodes:
        until(lambda: "maxmemory" in nodes.whole_log(1))
        assert nodes.connect()("CONFIG SET log-level error") == "+OK"
        nodes.connect()("AUTH", b'"}\n\xff', "x")
        second = quorate(*nodes.processes[1].args[3:], code=2)
        assert json.loads(second)["level"] == "error"
        nodes.stop(1)
        lines = [json.loads(line) for line in nodes.whole_log(1).splitlines() if not line.startswith("ready ")]
    assert all(list(line)[:4] == ["time", "level", "node", "message"] and line["node"] == 1 for line in lines)
    assert [line["message"][:14] for line in lines if line["level"] != "warn"] == ["audit: allowed", "audit: denied "]
    assert [line["audit"]["command"] for line in lines if len(line) > 4] == ["CONFIG SET log-level error", "AUTH"]


@pytest.mark.parametrize("kind", ["rsa:2048", "ed25519"])
def test_other_kinds_of_keys_work_and_an_expiring_certificate_is_named(kind, tmp_path):
    script = CERTIFICATES.replace("ec -pkeyopt ec_paramgen_curve:P-256", kind).replace("-days 365 ", "-days 13 ")
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
    with Nodes(1, f"--tls-cert-file={tmp_path}/server.crt", f"--tls-key-file={tmp_path}/server.key") as nodes:
        nodes.run("put", "k", "v", f"--tls-ca-cert-file={tmp_path}/server-ca.crt")
        until(lambda: "warning: --tls-cert-file: expires at " in nodes.whole_log(1))
