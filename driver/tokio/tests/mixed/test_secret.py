"""Runs clusters with a secret between network namespaces, under writes: test_secret.py NEW_NODE RELEASED_NODE

Start this in a network of its own, where it captures every packet. Nodes with odd ids run on mio, and the
others on tokio.
"""

import base64
import contextlib
import itertools
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time

import test_kills
from test_kills import Node, check, states

# A number is written as its eight bytes, so both of these show as text in plain traffic.
VALUE, TOKEN = b"VALUE", b"the token of the shop"
test_kills.numbers = itertools.count(int.from_bytes(VALUE + bytes(3), "big"))


def run(line):
    subprocess.run(line.split(), check=True, capture_output=True)


def new_secret():
    return base64.b64encode(os.urandom(32)).decode()


class Site:
    """Six machines on a bridge."""

    def __init__(self, stack):
        self.root, self.nodes, self.holders = stack.enter_context(tempfile.TemporaryDirectory()), {}, {}
        run("ip link add bridge up type bridge")
        for i in range(1, 7):
            holder = self.holders[i] = stack.enter_context(subprocess.Popen(["unshare", "--net", "sleep", "3600"]))
            stack.callback(holder.kill)
            while os.readlink(f"/proc/{holder.pid}/ns/net") == os.readlink("/proc/self/ns/net"):
                time.sleep(0.01)
            run(f"ip link add n{i} master bridge up type veth peer name wire netns {holder.pid}")
            run(f"{self.inside(i)} ip address add 10.9.0.{i}/24 dev wire")
            run(f"{self.inside(i)} ip link set wire up")
        stack.callback(self.clear)
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 1 -subj /CN=x"
        new += f" -keyout {self.root}"
        run(f"{new}/ca.key -out {self.root}/ca.crt")
        signed = f"-CA {self.root}/ca.crt -CAkey {self.root}/ca.key -addext basicConstraints=critical,CA:FALSE"
        run(f"{new}/door.key -out {self.root}/door.crt {signed} -addext subjectAltName=IP:10.9.0.1")
        self.seen, self.captured = set(), 0
        packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
        packets.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
        threading.Thread(target=self.capture, args=(packets,), daemon=True).start()

    def capture(self, packets):
        while packet := packets.recv(1 << 17):
            self.captured += len(packet)
            self.seen.update(it for it in (VALUE, TOKEN) if it in packet)

    def inside(self, i):
        return f"nsenter --target {self.holders[i].pid} --net"

    def line(self, i, build, size, **variables):
        if i == 1:
            variables["DOOR"] = "0.0.0.0:7300"
        settings = [f"{name}={value}" for name, value in variables.items()]
        settings += [f"PEMS={self.root}", "REMOTE=10.9.0.1:7300"]
        peers = [f"10.9.0.{peer}:7200" for peer in range(1, size + 1)]
        driver = "mio" if i % 2 else "tokio"
        return [*self.inside(i).split(), "env", *settings, build, driver, str(i), f"{self.root}/{i}", *peers]

    def start(self, i, *arguments, **variables):
        if i in self.nodes:
            self.nodes[i].kill()
        self.nodes[i] = Node(self.line(i, *arguments, **variables))

    def ask(self, i, line):
        self.nodes[i].say(line)
        return states.get(timeout=90)

    def await_health(self, i, text):
        end = time.time() + 60
        while not (health := self.ask(i, "health")).startswith(text):
            assert time.time() < end, health
            time.sleep(0.1)

    def found(self):
        end = time.time() + 60
        while (answer := self.ask(1, "found")) != "Ok(())":
            assert time.time() < end, answer
        self.await_writes()

    def await_writes(self):
        for i, node in self.nodes.items():
            node.serves.clear()
            assert node.serves.wait(60), f"node {i} takes no write"

    def clear(self):
        for i in list(self.nodes):
            self.nodes.pop(i).kill()
            shutil.rmtree(f"{self.root}/{i}", ignore_errors=True)
        test_kills.done.clear()


def life(site, new):
    old, secret = new_secret(), new_secret()
    for i in (1, 2, 3):
        site.start(i, new, 3, SECRET=old)
    time.sleep(4)
    assert "call Handle::found once" in site.ask(1, "health") and not test_kills.done
    assert site.ask(2, "found") == "Ok(())"
    for i in (4, 5):
        site.await_writes()
        site.start(i, new, 5, SECRET=old)
        site.await_health(i, "ready")
    site.nodes.pop(2).kill()
    shutil.rmtree(f"{site.root}/2")
    for variables in {"SECRET": secret, "FORMER_SECRET": old}, {"SECRET": secret}:
        for i in (2, 3, 4, 5, 1):
            site.start(i, new, 5, **variables)
            site.await_health(i, "ready")
            site.await_writes()
    # Node 4 is a learner.
    assert site.ask(1, "voters") == 4

    check(site.nodes.values())
    assert site.ask(2, f"remote {next(test_kills.numbers)}") == "Ok(())"
    for variables in {"SECRET": old}, {"INSECURE": 1}:
        site.start(6, new, 6, **variables)
        assert "no link to node 1" in site.ask(6, "found") and site.ask(6, "all") == []
        site.nodes.pop(6).kill()
    assert site.captured and not site.seen, site.seen


def roll(site, new, old):
    secret = new_secret()
    for i in (1, 2, 3):
        site.start(i, old, 3, SECRET=secret)
    site.found()

    site.nodes.pop(3).kill()
    line = site.line(3, new, 3)
    forgetful = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
    assert forgetful.returncode and "Config::secret" in forgetful.stderr, forgetful
    site.await_writes()
    for i, build in (3, new), (1, new), (3, old), (2, new), (3, new):
        site.start(i, build, 3, SECRET=secret)
        site.await_writes()
    assert site.ask(1, "upgrade") == "Ok(())"
    check(site.nodes.values())
    assert not site.seen, site.seen

    # This node has the disk of a member, and may not use it in plain text.
    site.start(3, new, 3, INSECURE=1)
    assert not site.nodes[3].serves.wait(8) and site.ask(3, "health").startswith("not ready")
    site.start(3, new, 3, SECRET=secret)
    assert site.nodes[3].serves.wait(60)


def insecure(site, new):
    for i in (1, 2):
        site.start(i, new, 2, INSECURE=1)
    site.found()
    assert VALUE in site.seen, "the capture misses plain traffic"


def main(new, old):
    with contextlib.ExitStack() as stack:
        site = Site(stack)
        life(site, new)
        print(f"no value and no token in {site.captured >> 20} MiB of packets")
        site.clear()
        roll(site, new, old)
        site.clear()
        insecure(site, new)


if __name__ == "__main__":
    main(*map(os.path.abspath, sys.argv[1:]))
