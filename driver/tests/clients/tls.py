"""TLS as users meet it.

tls.py CHECK …    page: the commands of the page on security
                  network: its firewall, and clients of other machines; needs root, ip and nft
                  redis-cli, redis-py, ioredis, node-redis, redis-rs: by rediss://, plain and in cluster mode, with and
                  without a certificate
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from cluster import BINARY, TARGET, Cluster, free_ports, wait
from recipe import CERTIFICATES, blocks, certificates, rehearsal

HERE = Path(__file__).resolve().parent

# Each takes MODE URL CA [CERTIFICATE KEY], stores its standard input, and prints what it reads back.
CLIENTS = {
    "redis-cli": ["sh", HERE / "tls/redis_cli.sh"],
    "redis-py": [sys.executable, HERE / "tls/redis_py.py"],
    "ioredis": ["node", HERE / "tls/node.js", "ioredis"],
    "node-redis": ["node", HERE / "tls/node.js", "node-redis"],
    "redis-rs": [f"{TARGET}/redis_rs/debug/tls"],
}


def run(*line: object, text: str = "", check: bool = False) -> subprocess.CompletedProcess:
    return subprocess.run(list(map(str, line)), input=text, capture_output=True, text=True, timeout=60, check=check)


@contextlib.contextmanager
def group(line: list[str], directory: str) -> Iterator[Path]:
    """Runs a command, and ends it with its children. Gives the file of their output."""
    log = Path(directory, "log")
    environment = os.environ | {"PATH": f"{os.path.dirname(BINARY)}:{os.environ['PATH']}"}
    with log.open("w") as out:
        process = subprocess.Popen(line, cwd=directory, env=environment, stdout=out, stderr=out, start_new_session=True)
    try:
        yield log
    except BaseException:
        print(log.read_text(), file=sys.stderr)
        raise
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def page(directory: str) -> None:
    ports = dict(zip(["7101", "7102", "7103", "7201", "7202", "7203"], free_ports(6), strict=True))
    script = re.sub(r"7[12]0\d", lambda port: str(ports[port[0]]), CERTIFICATES + rehearsal("security"))
    with group(["sh", "-ec", script + "wait"], directory) as log:
        wait(60, "new certificates on all nodes", lambda: log.read_text().count("reloaded:") >= 3)
        said = log.read_text()
        assert "hello\n" in said and "warning: --" not in said


def network(directory: str) -> None:
    inside, outside = (f"quorate-tls-{os.getpid()}-{side}" for side in "io")
    flags = [f"--{name}={file}" for name, file in certificates(directory, "10.0.0.1").items()]
    serve = ["ip", "netns", "exec", inside, BINARY, "serve", "--id=1", "--data-dir=d", "--tls-auth-clients=optional"]
    serve += ["--cluster-name=tls", "--may-lose-data=yes"]
    serve += ["--cluster=1=10.0.0.1:7201/10.0.0.1:7101", "--listen-client=0.0.0.0:7101", *flags]
    own = [f"--tls-cert-file={directory}/app.crt", f"--tls-key-file={directory}/app.key"]

    def ip(space: str, *lines: str) -> None:
        run("ip", "-n", space, "-batch", "-", text="\n".join(lines), check=True)

    def status(space: str, address: str, *more: str) -> str:
        tool = [BINARY, "status", "--timeout-ms=9000", f"--tls-ca-cert-file={directory}/server-ca.crt"]
        return run("ip", "netns", "exec", space, *tool, "--connect", address, *more).stdout

    def move(address: str) -> None:
        ip(outside, "addr flush dev wire", f"addr add {address}/16 dev wire", "link set wire up")

    with contextlib.ExitStack() as stack:
        for space in inside, outside:
            run("ip", "netns", "add", space, check=True)
            stack.callback(run, "ip", "netns", "del", space)
        ip(inside, f"link add wire type veth peer name wire netns {outside}", "addr add 10.0.0.1/16 dev wire")
        ip(inside, "link set wire up", "link set lo up")
        move("10.0.1.5")
        with group([*serve, "--insecure"], directory) as log:
            init = [BINARY, "init", "--connect=10.0.0.1:7101", f"--tls-ca-cert-file={directory}/server-ca.crt"]
            run("ip", "netns", "exec", outside, *init, check=True)
            wait(20, "a client without a certificate", lambda: "running" in status(outside, "10.0.0.1:7101"))
            assert "whoever reaches 0.0.0.0:7101 can connect as a client\n" in log.read_text()
        stack.enter_context(group(serve, directory))
        wait(20, "a client on loopback", lambda: "running" in status(inside, "127.0.0.1:7101"))
        assert "DENIED" in status(outside, "10.0.0.1:7101")
        assert "running" in status(outside, "10.0.0.1:7101", *own)
        rules = next(it for it in blocks("text") if it.startswith("table inet"))
        run("ip", "netns", "exec", inside, "nft", "-f", "-", text=rules, check=True)
        for address, expected in ("10.0.0.2", [7101, 7201]), ("10.0.1.5", [7101]), ("10.0.2.5", []):
            move(address)
            reached = [port for port in (7101, 7201) if "Connection refused" not in status(outside, f"10.0.0.1:{port}")]
            assert reached == expected, (address, reached)


def require(nodes: Cluster, config: Path, auth: str) -> None:
    def reloads() -> int:
        return sum(Path(nodes.dir, f"n{i}.log").read_text().count("reloaded: tls-mode require") for i in nodes.ids)

    before = reloads()
    config.write_text(f"tls-auth-clients = '{auth}'")
    for process in nodes.processes.values():
        process.send_signal(signal.SIGHUP)
    wait(20, "the reload", lambda: reloads() == before + len(nodes.ids))


def client(name: str, directory: str) -> None:
    config = Path(directory, "quorate.toml")
    flags = [f"--{setting}={file}" for setting, file in certificates(directory).items()]
    flags += [f"--config={config}", "--segment-bytes=1MiB", "--election-timeout-ms=1000"]
    own = [f"{directory}/app.crt", f"{directory}/app.key"]
    for mode, redirect in ("plain", "forward"), ("cluster", "moved"):
        # The cluster is started and asked for its leader in plain text.
        config.write_text("tls-mode = 'accept'")
        with Cluster(3, *flags, f"--redirect={redirect}") as nodes:
            follower = nodes.leader() % 3 + 1
            line = [*CLIENTS[name], mode, f"rediss://127.0.0.1:{nodes.client[follower]}", f"{directory}/server-ca.crt"]
            for auth, files, is_served in ("no", [], True), ("yes", own, True), ("yes", [], False):
                require(nodes, config, auth)
                value = os.urandom(100_000).hex()
                done = run(*line, *files, text=value)
                assert (done.stdout.strip() == value) == is_served, (name, mode, auth, done.stdout[:99], done.stderr)
            wait(20, "the refusal", lambda at=follower: "it showed no certificate" in nodes.log(at))


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    checks = {"page": page, "network": network}
    for name in sys.argv[1:] or sys.exit(__doc__):
        with tempfile.TemporaryDirectory(prefix="quorate-tls-", ignore_cleanup_errors=True) as directory:
            if name in checks:
                checks[name](directory)
            else:
                client(name, directory)
        print(f"TLS, {name}: passed", flush=True)


if __name__ == "__main__":
    main()
