"""Operates clusters only through the mounted command line: test_operators.py OLD NEW COORDINATOR SERVER

The first two are the program `operated` on mio, at two feature levels. The third is the example on tokio, and
the last is the command `quorate`.
"""

import json
import os
import select
import shutil
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

PATIENCE = 90


def wait_for(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.05)
    return result


@contextmanager
def forwarded(door):
    """Gives the address of a proxy for `door`, behind which a command learns no other door."""
    host, port = door.split(":")

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection((host, int(port))) as node:
                ends = {node: self.request, self.request: node}
                while data := (end := select.select(list(ends), [], [])[0][0]).recv(1 << 16):
                    ends[end].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()


class Cluster:
    def __init__(self, program, root):
        with ExitStack() as stack:
            sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(8)]
            addresses = [f"127.0.0.1:{it.getsockname()[1]}" for it in sockets]
        self.peers, self.doors = addresses[:4], dict(enumerate(addresses[4:], 1))
        self.program, self.root, self.processes = program, root, {}
        self.variables = os.environ | {"QUORATE_CONNECT": ",".join(addresses[4:]), "QUORATE_ADMIN_TOKEN": "admin"}
        root.mkdir()

    def spawn(self, name, *arguments):
        with open(self.root / f"{name}.log", "a") as log:
            command = [self.program, *map(str, arguments)]
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=self.variables)

    def log(self, name):
        return (self.root / f"{name}.log").read_text()

    def start(self, node, directory=None):
        directory = self.root / (directory or str(node))
        self.spawn(node, "serve", node, directory, self.doors[node], *self.peers[: max(node, 3)])

    def kill(self, *names):
        for name in names:
            self.processes[name].kill()
            self.processes[name].wait()

    def attempt(self, *arguments, text=None):
        command = [self.program, *map(str, arguments)]
        options = {"env": self.variables, "cwd": self.root, "timeout": PATIENCE, "input": text}
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)

    def run(self, *arguments, code=0):
        result = self.attempt(*arguments)
        assert result.returncode == code, result
        return result.stderr if code else result.stdout

    def insist(self, *arguments):
        """Repeats a command that an election may disturb."""
        return wait_for(arguments, lambda: (it := self.attempt(*arguments)).returncode == 0 and it).stdout

    def reports(self):
        return [it["node"] for it in json.loads(self.insist("status", "--json")) if it["node"]]

    def await_ready(self, *nodes):
        for node in nodes:
            self.insist("health", "--connect", self.doors[node])


def found(cluster):
    for node in (1, 2, 3):
        cluster.start(node)
    wait_for("the nodes", lambda: cluster.attempt("status").stdout.count("forming") == 3)
    assert "no node knows a leader" in cluster.run("status", code=3)
    (cluster.root / "token").write_text("client")
    three = ",".join(cluster.doors[it] for it in (1, 2, 3))
    for command in (["init"], ["member", "remove", 1], ["backup", "stolen", "--stale"]):
        assert "not the administrator's" in cluster.run(*command, "--token-file", "token", "--connect", three, code=3)
    assert not list(cluster.root.glob("stolen*"))
    assert "in plain text" in cluster.run("status", "--connect", "db1.invalid:1", code=2)
    assert "has the name" in cluster.run("init", "--cluster", "bank", "--connect", three, code=3)

    (cluster.root / "token").write_text("admin\r\n", encoding="utf-16")
    cluster.insist("init", "--token-file", "token")
    cluster.await_ready(1, 2, 3)
    assert cluster.run("init", "--json") == '{"changed":false}\n'
    assert cluster.run("add", 5) == "5\n"

    def seen_from_one_door(*command):
        return [it["door"] for it in json.loads(cluster.insist(*command, "--json", "--connect", cluster.doors[2]))]

    wait_for("the other doors", lambda: seen_from_one_door("status") == [cluster.doors[it] for it in (2, 1, 3)])
    assert seen_from_one_door("health") == [cluster.doors[2]]


def replace(cluster):
    cluster.start(4)
    cluster.await_ready(4)
    cluster.insist("member", "remove", 3)
    assert cluster.processes[3].wait(PATIENCE) == 1
    assert "is no member, and nothing was changed" in cluster.insist("member", "remove", 3)
    cluster.insist("member", "demote", 4)
    assert "must keep running" in cluster.attempt("health", "--can-stop", "--connect", cluster.doors[1]).stdout
    cluster.insist("member", "promote", 4)
    cluster.insist("transfer", 2)
    wait_for("a needless transfer", lambda: "false" in cluster.insist("transfer", 2, "--json"))
    for command, words in ((["priority", 99, 1], "is no member"), (["add", "1=127.0.0.1:1"], "member move")):
        assert words in cluster.run("member", *command, code=3)

    def voters():
        return [it["id"] for it in json.loads(cluster.insist("member", "list", "--json")) if it["is_voter"]]

    wait_for("the new voter", lambda: voters() == [1, 2, 4])


def upgrade(cluster, new_program):
    def is_refused(words, *flags):
        result = cluster.attempt("upgrade", "--yes", *flags)
        assert result.returncode == 3, result
        return words in result.stderr

    old_program, cluster.program = cluster.program, new_program
    wait_for("a refusal at old nodes", lambda: is_refused("no node with a newer build has answered"))
    for node in (1, 2, 4):
        cluster.insist("health", "--can-stop", "--connect", cluster.doors[node])
        cluster.kill(node)
        cluster.start(node)
        cluster.await_ready(node)
        if node == 1:
            wait_for("a refusal", lambda: "start it with a newer build" in cluster.attempt("upgrade", "--yes").stderr)
            wait_for("the newer door", lambda: is_refused("start it with a newer build", "--connect", cluster.doors[2]))
            cluster.program = old_program
            with forwarded(cluster.doors[2]) as balancer:
                wait_for("the newer member", lambda: is_refused("node 1 supports version", "--connect", balancer))
            cluster.program = new_program
    # The JSON has the very words of the node.
    wait_for("the advice", lambda: "run 'operated upgrade --yes'" in cluster.attempt("status", "--json").stdout)
    assert "--yes" in cluster.run("upgrade", code=2)
    cluster.insist("upgrade", "--yes")
    wait_for("the new level", lambda: all(it["version"][1] == 1 for it in cluster.reports()))


def look_back(cluster):
    """Returns the index of the command that has added 100."""
    error = cluster.run("add", 13, code=1)
    assert "has panicked" in error and "an unlucky number" not in error, error
    assert cluster.run("add", 100) == "105\n"
    cluster.run("grow", 9 << 20)
    cluster.await_ready(1, 2, 4)
    cluster.insist("backup", "saved")
    assert cluster.run("add", 1000) == "1105\n"
    assert "is in use; copy it" in cluster.run("log", "1", code=2)
    cluster.kill(1, 2, 4)

    lines = [json.loads(it) for it in cluster.run("log", "1", "2", "4", "--json").splitlines()]
    adds = {it["command"]["add"]["amount"]: it for it in lines if "add" in it["command"]}
    kinds = [(amount, it["kind"]) for amount, it in adds.items()]
    assert kinds == [(5, "command"), (13, "voided"), (100, "command"), (1000, "command")], lines
    assert "an unlucky number" in cluster.run("log", "1", "2", "4", "--voided")
    with open("/dev/full", "w") as full:
        command = [cluster.program, "log", cluster.root / "1", "--voided"]
        result = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert result.returncode == 2 and "output is incomplete" in result.stderr, result
    return adds[100]["index"]


def found_again(cluster, index):
    node = ("--id", 1, "--peer", cluster.peers[0])
    backup = (cluster.root / "saved").read_bytes()
    (cluster.root / "cut").write_bytes(backup[:-1])
    assert "is cut short" in cluster.run("restore", "cut", "--into", "restored", *node, code=2)
    assert json.loads(cluster.run("verify", "saved", "--json"))["bytes"] == len(backup) > 9 << 20
    assert "Nothing was written" in cluster.run("recover", "1", "2", "4")
    cluster.run("recover", "1", "2", "4", "--into", "recovered", *node, code=3)

    for directory, command, total in (
        ("restored", ["restore", "saved"], 105),
        ("recovered", ["recover", "1", "2", "4", "--yes"], 1105),
        ("undone", ["recover", "1", "2", "4", "--until", index - 1, "--yes"], 5),
    ):
        cluster.run(*command, "--into", directory, *node)
        cluster.run(*command, "--into", directory, *node, code=2)
        cluster.start(1, directory)
        assert cluster.run("add", 0) == f"{total}\n"
        cluster.kill(1)
        shutil.rmtree(cluster.root / directory)


def coordinate(cluster, foreign_backup):
    for node in (1, 2, 3):
        cluster.start(node)
    cluster.await_ready(1, 2, 3)
    cluster.spawn("follower", "follow", "0@0")
    for count in range(1, 7):
        if count == 4:
            leader = wait_for("a leader", lambda: cluster.reports()[0]["leader"])
            cluster.kill(leader)
        assert [cluster.insist("count", "visits", f"request-{count}") for _ in range(2)] == [f"{count}\n"] * 2
    assert "used for another command" in cluster.run("count", "other", "request-1", code=1)
    cluster.spawn("holder", "hold", "printer", "ann")
    wait_for("the lock", lambda: "held with" in cluster.log("holder"))
    cluster.kill("holder")
    wait_for("the end of the lease", lambda: "Expired" in cluster.log("follower"))
    counts = [it.split("count: ")[1] for it in cluster.log("follower").splitlines() if "Counted" in it]
    assert counts == [f"{count} }}" for count in range(1, 7)], counts
    wait_for("the leader's report", lambda: any("reports Expired" in cluster.log(it) for it in (1, 2, 3)))

    cluster.insist("backup", "saved")
    cluster.run("verify", "saved")
    refusal = cluster.run("restore", foreign_backup, "--into", "new", "--id", 1, "--peer", cluster.peers[0], code=2)
    assert "has another kind of state than this program" in refusal and not (cluster.root / "new").exists()

    survivor = cluster.processes[leader % 3 + 1]
    survivor.terminate()
    assert survivor.wait(timeout=PATIENCE) == 0, "SIGTERM must shut the node down"


def main():
    old_program, new_program, example, server = (Path(it).resolve() for it in sys.argv[1:])
    with tempfile.TemporaryDirectory() as directory:
        counter, coordinator = Cluster(old_program, Path(directory, "a")), Cluster(example, Path(directory, "b"))
        try:
            found(counter)
            status = [server, "status", "--connect", counter.doors[1]]
            said = subprocess.run(status, capture_output=True, text=True, check=False, timeout=PATIENCE)
            assert "the door of a program" in said.stdout + said.stderr, said
            replace(counter)
            upgrade(counter, new_program)
            found_again(counter, look_back(counter))
            coordinate(coordinator, counter.root / "saved")
        except Exception:
            for log in sorted(Path(directory).glob("*/*.log")):
                print(log.name, *log.read_text().splitlines()[-20:], sep="\n")
            raise
        finally:
            for cluster in (counter, coordinator):
                cluster.kill(*cluster.processes)
    print("founded, changed, upgraded, saved, read and restored a cluster through its command line")


if __name__ == "__main__":
    main()
