"""The life of a cluster of the program `http_store`, over TLS: test_http_store.py OLD_PROGRAM NEW_PROGRAM

The cluster grows from one node to five, loses the first node's disk, shrinks to three, and is upgraded. The test does
all that only by starting and killing processes. Meanwhile clients append unique tokens. Some stay at one node and send
each write once. The others number their writes in a session, and repeat a write at the next node when theirs dies. In
the end every acknowledged token must be there exactly once, and each watcher's copy must equal the state.
"""

import http.client
import itertools
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from pathlib import Path

NODES = (1, 2, 3, 4, 5)
STAYING = (1, 4, 5)
STRANGER = 6
PATIENCE = 90
BROKEN = (OSError, http.client.HTTPException)


def free_addresses(count):
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{it.getsockname()[1]}" for it in sockets]


def make_certificates(folder):
    folder.mkdir()
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false -addext subjectAltName=IP:127.0.0.1"
    for name, more in (("ca", ""), ("node", leaf)):
        command = f"{request} -subj /CN={folder.name}-{name} -keyout {name}.key -out {name}.pem {more}"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)


def wait_for(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.02)
    return result


class Cluster:
    def __init__(self, program, root):
        addresses = free_addresses(2 * STRANGER)
        self.http, self.peer = (dict(enumerate(addresses[half::2], 1)) for half in (0, 1))
        self.program, self.root, self.processes = program, root, {}
        make_certificates(root / "ours")
        make_certificates(root / "theirs")

    def start(self, node, mode, *peers, tls="ours"):
        arguments = [str(node), self.root / str(node), self.http[node], self.peer[node], mode, "shop"]
        with open(self.root / f"{node}.log", "a") as log:
            command = [self.program, *arguments, *(f"{it}={self.peer[it]}" for it in (node, *peers))]
            self.processes[node] = subprocess.Popen(command, stderr=log, env=os.environ | {"TLS": self.root / tls})
        return self.processes[node]

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def connect(self, node):
        return closing(http.client.HTTPConnection(self.http[node], timeout=PATIENCE))

    def ask(self, node, method, path, body=None):
        """The status and the text of the response. The status is 0 if the node has not answered."""
        with suppress(*BROKEN), self.connect(node) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read().decode()
        return 0, ""

    def insist(self, first, method, path, body=None):
        """Repeats a request at one node after the other, until it succeeds."""
        responses = (self.ask(node, method, path, body) for node in itertools.cycle((first, *STAYING)))
        return wait_for(f"{method} {path}", lambda: (it := next(responses))[0] == 200 and it)[1]

    def await_members(self, nodes):
        def is_ready(node):
            counts = f"\nquorate_members {len(nodes)}\n" in self.ask(node, "GET", "/metrics")[1]
            return counts and self.ask(node, "GET", "/readyz")[0] == 200

        wait_for(f"the members {nodes}", lambda: all(map(is_ready, nodes)))

    def events(self, node):
        with suppress(*BROKEN), self.connect(node) as connection:
            connection.request("GET", "/watch")
            if (response := connection.getresponse()).status == 200:
                yield from (json.loads(line) for line in response if line.endswith(b"\n"))


class Clients:
    def __init__(self, cluster):
        self.cluster, self.done = cluster, threading.Event()
        self.acknowledged, self.unknown, self.errors, self.copies = [], [], [], {}
        threading.excepthook = lambda it: self.errors.append(it.exc_value)
        self.writers = [self.begin(work, node) for node in NODES for work in (self.plain, self.numbered)]
        for node in NODES:
            self.begin(self.watch, node)

    def begin(self, work, node):
        thread = threading.Thread(target=work, args=(node,), daemon=True)
        thread.start()
        return thread

    def numbers(self):
        return itertools.takewhile(lambda _: not self.done.wait(0.02), itertools.count(1))

    def plain(self, node):
        for number in self.numbers():
            token = f"plain-{node}-{number}"
            status, _ = self.cluster.ask(node, "POST", f"/keys/{number}", token + " ")
            {200: self.acknowledged, 0: self.unknown, 504: self.unknown, 503: []}[status].append(token)

    def numbered(self, node):
        session = self.cluster.insist(node, "POST", "/sessions")
        for seq in self.numbers():
            token = f"numbered-{node}-{seq}"
            self.cluster.insist(node, "POST", f"/keys/{seq}?session={session}&seq={seq}", token + " ")
            self.acknowledged.append(token)

    def watch(self, node):
        """Keeps a copy of the state. Each change of a key must add exactly one token to the copy."""
        while True:
            for event in self.cluster.events(node):
                copy = self.copies[node] = event.get("entries", self.copies.get(node))
                for key in [key for key, it in copy.items() if it["until"]] if "expired" in event else []:
                    if copy[key]["until"] <= event["expired"]:
                        del copy[key]
                if "key" in event:
                    before = copy.pop(event["key"], {"value": ""})["value"].split()
                    if event["entry"]:
                        assert event["entry"]["value"].split()[:-1] == before, (before, event)
                        copy[event["key"]] = event["entry"]
            time.sleep(0.05)

    def write_more(self):
        goal = len(self.acknowledged) + 100
        wait_for("more writes", lambda: self.errors or len(self.acknowledged) >= goal)
        assert not self.errors, self.errors

    def stop(self):
        self.done.set()
        for thread in self.writers:
            thread.join()


def live(cluster, clients, new_program):
    cluster.start(1, "cluster")
    clients.write_more()
    cluster.start(STRANGER, "cluster", 1, tls="theirs")
    for node in NODES[1:]:
        cluster.start(node, "cluster", node - 1)
    cluster.await_members(NODES)
    wait_for("the stranger's refusal", lambda: "certificate" in (cluster.root / f"{STRANGER}.log").read_text())
    clients.write_more()

    cluster.kill(1)
    shutil.rmtree(cluster.root / "1")
    cluster.start(1, "cluster", 3)
    cluster.await_members(NODES)
    clients.write_more()

    for node in (2, 3):
        cluster.kill(node)
        wait_for("a node to leave", lambda node=node: cluster.start(node, "leave", 5).wait(PATIENCE) == 0)
        clients.write_more()
    assert cluster.start(2, "cluster", 1).wait(PATIENCE) == 1, "a node that has left does not come back"

    cluster.program = new_program
    cluster.insist(1, "PUT", "/keys/old", "value")
    for node in STAYING:
        cluster.await_members(STAYING)
        wait_for("a refusal", lambda: "needs level 1" in cluster.ask(1, "DELETE", "/keys/old")[1])
        cluster.kill(node)
        cluster.start(node, "cluster", 2)
        clients.write_more()
    cluster.await_members(STAYING)
    cluster.insist(4, "DELETE", "/keys/old")


def check(cluster, new_program):
    clients = Clients(cluster)
    live(cluster, clients, new_program)
    cluster.insist(1, "PUT", "/keys/long?ttl_ms=3600000", "holder")
    assert cluster.ask(4, "PUT", "/keys/long?ttl_ms=1", "rival") == (409, "holder")
    cluster.insist(1, "PUT", "/keys/short?ttl_ms=100", "holder")
    wait_for("a lease to end", lambda: cluster.ask(5, "GET", "/keys/short?max_age_ms=0")[0] == 404)
    clients.write_more()
    clients.stop()

    for node in STAYING:
        state = next(cluster.events(node))["entries"]
        stored = Counter(token for entry in state.values() for token in entry["value"].split())
        lost = [token for token in clients.acknowledged if token not in stored]
        doubled = [token for token, count in stored.items() if count > 1]
        invented = stored.keys() - {*clients.acknowledged, *clients.unknown, "holder"}
        assert not (lost or doubled or invented), (lost, doubled, invented)
        wait_for("a watcher's copy", lambda node=node, state=state: clients.errors or clients.copies[node] == state)
    assert not clients.errors, clients.errors
    print(f"{len(clients.acknowledged)} writes from 1 to 5 to 3 nodes: none lost or doubled, and all copies are equal")


def main():
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(sys.argv[1], Path(directory))
        try:
            check(cluster, sys.argv[2])
        except Exception:
            for log in sorted(cluster.root.glob("*.log")):
                print(log.name, *log.read_text().splitlines()[-20:], sep="\n")
            raise
        finally:
            for node in cluster.processes:
                cluster.kill(node)


main()
