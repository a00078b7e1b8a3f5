"""The example `http_store` as three processes, while each new leader is killed. test_http_store.py PROGRAM

Clients append unique tokens to one key. Some stay at one node and send each write once. The others number their
writes in a session, prefer the leader, and repeat a write at the next node when theirs dies. In the end every
acknowledged token must be there exactly once.
"""

import http.client
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import ExitStack

NODES = (1, 2, 3)
KILLS = 3
PATIENCE = 60


def free_ports(count):
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in sockets]


class Cluster:
    def __init__(self, program, directory):
        ports = free_ports(2 * len(NODES))
        self.http = dict(zip(NODES, ports[: len(NODES)], strict=True))
        self.peers = [f"127.0.0.1:{port}" for port in ports[len(NODES) :]]
        self.program, self.directory, self.processes = program, directory, {}

    def start(self, node):
        arguments = [str(node), f"{self.directory}/{node}", f"127.0.0.1:{self.http[node]}", *self.peers]
        self.processes[node] = subprocess.Popen([self.program, *arguments], stderr=subprocess.DEVNULL)

    def kill(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def ask(self, node, method, path, body=None):
        """The status and the text of the response. The status is 0 if the node has not answered."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http[node], timeout=PATIENCE)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return 0, ""
        finally:
            connection.close()

    def insist(self, first, method, path, body=None):
        """Repeats a request at one node after the other, until it succeeds."""
        deadline, node = time.monotonic() + PATIENCE, first
        while (response := self.ask(node, method, path, body))[0] != 200:
            assert time.monotonic() < deadline, f"{method} {path}: {response}"
            node = node % len(NODES) + 1
            time.sleep(0.01)
        return response[1]

    def leader(self):
        return int(self.insist(1, "GET", "/leader"))


class Clients:
    def __init__(self, cluster):
        self.cluster, self.done = cluster, threading.Event()
        self.acknowledged, self.unknown, self.errors = [], [], []
        self.threads = [
            threading.Thread(target=self.run, args=(work, node), daemon=True)
            for node in NODES
            for work in (self.plain, self.numbered)
        ]
        for thread in self.threads:
            thread.start()

    def run(self, work, node):
        try:
            work(node)
        except AssertionError as error:
            self.errors.append(error)

    def plain(self, node):
        number = 0
        while not self.done.is_set():
            token = f"plain-{node}-{(number := number + 1)}"
            status, text = self.cluster.ask(node, "POST", "/keys/k", token + " ")
            assert status in (0, 200), f"a node that stayed up has answered {status}: {text}"
            (self.acknowledged if status == 200 else self.unknown).append(token)
            time.sleep(0 if status == 200 else 0.02)

    def numbered(self, node):
        session, seq = self.cluster.insist(node, "POST", "/sessions"), 0
        while not self.done.is_set():
            token = f"numbered-{node}-{(seq := seq + 1)}"
            self.cluster.insist(self.cluster.leader(), "POST", f"/keys/k?session={session}&seq={seq}", token + " ")
            self.acknowledged.append(token)

    def wait_for(self, writes):
        deadline, goal = time.monotonic() + PATIENCE, len(self.acknowledged) + writes
        while len(self.acknowledged) < goal:
            assert not self.errors and time.monotonic() < deadline, self.errors
            time.sleep(0.01)

    def stop(self):
        self.done.set()
        for thread in self.threads:
            thread.join()
        assert not self.errors, self.errors


def check(cluster):
    for node in NODES:
        cluster.start(node)
    clients = Clients(cluster)
    for _ in range(KILLS):
        clients.wait_for(200)
        leader = cluster.leader()
        cluster.kill(leader)
        clients.wait_for(200)
        cluster.start(leader)
    clients.wait_for(200)
    clients.stop()

    for node in NODES:
        stored = Counter(cluster.insist(node, "GET", "/keys/k").split())
        lost = [token for token in clients.acknowledged if token not in stored]
        doubled = [token for token, count in stored.items() if count > 1]
        invented = stored.keys() - {*clients.acknowledged, *clients.unknown}
        assert not (lost or doubled or invented), (lost, doubled, invented)
    print(f"{len(clients.acknowledged)} writes through {KILLS} kills of the leader: none lost, none doubled")


def main():
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(sys.argv[1], directory)
        try:
            check(cluster)
        finally:
            for node in cluster.processes:
                cluster.kill(node)


main()
