"""How the commands find a cluster, that they can be repeated, and the certificates that people bring."""

import json
import shutil
import signal
import subprocess
import threading

import pytest
from cluster import BINARY
from nodes import Nodes, quorate, until
from recipe import certificates


def test_changes_of_members_can_be_repeated():
    with Nodes() as nodes:

        def repeat(*changes):
            for line in changes:
                assert ["done already" in nodes.run(*line.split()) for _ in range(2)] == [False, True], line

        repeat("member demote 3", "member remove 3")
        assert [json.loads(it)["id"] for it in nodes.run("member", "list", "--json").splitlines()] == [1, 2]
        nodes.kill(3)
        shutil.rmtree(nodes.data_dir(3))
        nodes.start(3)
        repeat(f"member add 3={nodes.address(3)}", "member promote 3", "transfer 3")
        assert "member move" in nodes.run("member", "add", f"3={nodes.address(4)}", code=3)
        other = "--id=2", "--cluster-name=other", "--data-dir", nodes.data_dir(1), "--cluster", f"2={nodes.address(2)}"
        assert "belongs to node 1" in quorate("serve", "--check", *other, code=2)
        other = "--id=1", "--cluster-name=other", "--data-dir", nodes.data_dir(1), "--cluster", f"1={nodes.address(1)}"
        assert nodes.name in quorate("serve", "--check", *other, code=2)
        quorate("serve", "--check", *other, f"--renamed-from={nodes.name}")


def test_address_and_tls_come_from_variables_a_file_or_the_settings_of_a_node(tmp_path):
    files = "".join(f'{name} = "{path.rsplit("/")[-1]}"\n' for name, path in certificates(tmp_path).items())
    settings, own = tmp_path / "quorate.toml", tmp_path / "client.toml"
    # The CA that counts is the second one, and the first lacks its last newline.
    (tmp_path / "other").mkdir()
    certificates(tmp_path / "other")
    both = [(tmp_path / it / "server-ca.crt").read_text().strip() for it in ("other", ".")]
    (tmp_path / "server-ca.crt").write_text("".join(both))
    nodes = Nodes(1, f"--config={settings}")
    settings.write_text(f'id = 1\ncluster = "1={nodes.address(1)}"\n{files}')
    with nodes:
        at = f"127.0.0.1:{nodes.client[1]}"
        quorate("put", "k", "v", "--config", settings)
        own.write_text('tls-ca-cert-file = "server-ca.crt"\ntls-cert-file = "app.crt"\ntls-key-file = "missing"')
        variables = {"QUORATE_CONNECT": at, "QUORATE_CLIENT_TLS_KEY_FILE": f"{tmp_path}/app.key"}
        assert quorate("get", "k", "--config", own, **variables) == "v\n"
        assert "gone cannot be read" in quorate("health", "--config", own, "--tls-key-file=gone", code=2, **variables)
        own.write_text('conect = "x"')
        assert "line 1: a client's file has no 'conect'" in quorate("status", "--config", own, code=2, **variables)

        settings.write_text(settings.read_text() + "max-clients = 77")
        nodes.processes[1].send_signal(signal.SIGHUP)
        until(lambda: "changes max-clients to '77'" in nodes.whole_log(1))


DEFAULTS = """ip link set lo up
export HOME=$PWD QUORATE_CONFIG=$PWD/node.toml
settings() { printf 'id = 1\\ncluster-name = "a"\\ncluster = "1=127.0.0.1:%s/%s"\\n' $1 $2; }
serve() { $0 serve --config $1.toml --data-dir $1 >&2 & $0 put name $1 --config $1.toml >&2; }
settings 7201 127.0.0.2:7101 >node.toml; serve node
$0 get name
settings 7202 127.0.0.1:7102 >default.toml; serve default
$0 get name
$0 status | grep -o 127.0.0.2:7101
echo broken >node.toml; $0 get name
settings 7203 127.0.0.1:7103 >>tls.toml; serve tls
QUORATE_CONFIG=tls.toml $0 get name
"""


@pytest.mark.long
def test_the_settings_of_a_node_count_only_where_the_default_addresses_would_fail(tmp_path):
    (tmp_path / "tls.toml").write_text("".join(f'{name} = "{path}"\n' for name, path in certificates(tmp_path).items()))
    line = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", DEFAULTS, BINARY]
    said = subprocess.check_output(line, cwd=tmp_path, text=True, timeout=90)
    assert said.split() == ["node", "default", "127.0.0.2:7101", "default", "tls"]


def test_the_cures_for_the_usual_lines_of_openssl_work(tmp_path):
    def openssl(line):
        subprocess.run(f"openssl {line}", shell=True, cwd=tmp_path, check=True, capture_output=True)

    def health(ca, code):
        with Nodes(1, *flags) as nodes:
            return nodes.run("health", f"--tls-ca-cert-file={tmp_path}/{ca}", *patient * (code == 0), code=code)

    # On a busy machine, a handshake can take longer than `health` waits by default.
    patient = ["--timeout-ms=30000"]
    flags = f"--tls-cert-file={tmp_path}/crt", f"--tls-key-file={tmp_path}/key"
    new = "req -newkey rsa:2048 -nodes -subj /CN=db -keyout key"
    openssl(f"{new} -x509 -out crt")
    health("crt", 0)
    with Nodes(1, *flags, trust := f"--tls-ca-cert-file={tmp_path}/crt") as nodes:
        nodes.run("health", trust, *flags, *patient)
        nodes.run("health", trust, code=3)
    openssl(f"{new}2 -x509 -out other")
    health("other", 3)
    openssl("x509 -in crt -signkey key -days -1 -out crt")
    assert "expired" in health("crt", 3)
    openssl(f"{new} -x509 -out crt -addext subjectAltName=DNS:elsewhere")
    assert "127.0.0.1, which must be in its subjectAltName" in health("crt", 3)
    openssl(f"{new} -x509 -out crt -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1")
    health("crt", 0)

    openssl("req -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -x509 -out ca")
    sign = f"{new} | openssl x509 -req -CA ca -CAkey ca.key -out crt"
    openssl(sign)
    # From OpenSSL 3.2 on, this line makes version 3.
    if b"Version: 1" in subprocess.check_output(["openssl", "x509", "-text", "-in", tmp_path / "crt"]):
        node = "--id=1", "--data-dir=d", "--cluster-name=a", "--cluster=1=127.0.0.1:1/127.0.0.1:2"
        assert "-extfile" in quorate("serve", "--check", *node, *flags, code=2)
    (tmp_path / "names").write_text("subjectAltName=IP:127.0.0.1")
    openssl(f"{sign} -extfile names")
    health("ca", 0)


def test_call_sends_any_command_to_the_right_node():
    with Nodes(3) as nodes:
        follower = nodes.leader() % 3 + 1

        def call(*words, **more):
            return quorate("call", f"--connect=127.0.0.1:{nodes.client[follower]}", *words, **more)

        assert call("RPUSH", "l", "a", "--b") == "2\n" and call("lrange", "l", 0, -1) == "a\n--b\n"
        assert call("BLPOP", "l", 1) == "l\na\n" and call("EVAL", "return redis.call('INCR', 'n')", 0) == "1\n"
        assert call("--db=3", "SET", "n", "x") == "OK\n" and call("GET", "n") == "1\n"
        assert f"tcp_port:{nodes.client[follower]}" in call("INFO", "server")
        assert call("--each", "CONFIG", "SET", "timeout", 9).count("OK") == 3
        assert call("--timeout-ms=1500", "SUBSCRIBE", "a", "b").count("subscribe") == 2
        assert "WRONGTYPE" in call("GET", "l", code=3) and "unknown command" in call("FOO", code=3)
        assert "leave it out" in call("--each", "INCR", "n", code=2)
        own = f"127.0.0.1:{nodes.client[follower]}"
        assert "Put it first" in quorate("call", "DEL", "n", f"--connect={own}", code=2, QUORATE_CONNECT=own)
        call("MEMBER", "PRIORITY", follower, 0)
        nodes.kill(follower % 3 + 1)
        assert "failed at 1 of 3 nodes" in call("--each", "PING", code=3)


def test_the_brief_status_of_shards_waits_for_a_slow_node():
    with Nodes(1) as nodes:
        nodes.leader()
        nodes.processes[1].send_signal(signal.SIGSTOP)
        (timer := threading.Timer(2.5, nodes.processes[1].send_signal, [signal.SIGCONT])).start()
        try:
            assert nodes.run("shard", "status", "--brief", "--timeout-ms=60000") == ""
        finally:
            timer.join()
