"""Under each fault, the page in a browser and `status` name the cause. The times are printed, and decide nothing.

With QUORATE_PICTURE=FILE, the last test saves the picture of the README.
"""

import contextlib
import os
import queue
import re
import shutil
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import BINARY, free_ports
from nodes import Nodes, Writers, quorate, until
from tls import group, run

pytestmark = pytest.mark.long


class Relay:
    """Passes connections on to a port, each byte after `delay` seconds."""

    def __init__(self, port):
        self.delay, self.listener = 0, socket.create_server(("127.0.0.1", free_ports(1)[0]))
        self.spawn(self.accept, port)

    def spawn(self, work, *arguments):
        def quietly():
            with contextlib.suppress(OSError):
                work(*arguments)

        threading.Thread(target=quietly, daemon=True).start()

    def accept(self, port):
        while True:
            self.spawn(self.join, self.listener.accept()[0], port)

    def join(self, one, port):
        other = socket.create_connection(("127.0.0.1", port))
        self.spawn(self.read, one, other)
        self.read(other, one)

    def read(self, source, target):
        self.spawn(self.write, waiting := queue.Queue(), target)
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                waiting.put((time.monotonic() + self.delay, data))
        waiting.put(None)

    def write(self, waiting, target):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due, data in iter(waiting.get, None):
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


class Patients(Nodes):
    """Each node has a small disk of its own, and a relay before its peer port. Node 1 leads."""

    def __init__(self, page):
        super().__init__()
        self.page, self.relays = page, {i: Relay(self.peer[i]) for i in self.ids}
        run("cc", "-shared", "-fPIC", "-o", f"{self.dir}/s.so", Path(__file__).with_name("stall.c"), check=True)
        self.variables = [f"LD_PRELOAD={self.dir}/s.so"]
        self.variables += [f"{it}_SYNC={self.dir}/{it.lower()}{{i}}" for it in ("STALL", "SLOW")]

    def address(self, i):
        return f"127.0.0.1:{self.relays[i].listener.getsockname()[1]}/127.0.0.1:{self.client[i]}"

    def host(self, i):
        host, line = super().host(i)
        script = 'mkdir -p "$0"; mount -t tmpfs -o size=32m none "$0"; exec "$@"'
        return host, ["unshare", "-m", "sh", "-ec", script, self.data_dir(i), *line]

    def named(self, cause):
        began = time.monotonic()

        def seen(text):
            until(lambda: re.search(cause, text(), re.I))
            return time.monotonic() - began

        with ThreadPoolExecutor() as pool:
            status = pool.submit(seen, lambda: run(BINARY, "status", f"--connect=127.0.0.1:{self.client[2]}").stdout)
            print(f"{cause}: page {seen(lambda: self.page.inner_text('body')):.1f} s, status {status.result():.1f} s")

    def are_well(self):
        until(lambda: self.page.inner_text("section").strip() == "Writes are accepted")
        assert self.run("health") == "writes are accepted\n"


@pytest.fixture(scope="module")
def browser():
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-quic"])


@pytest.fixture
def nodes(browser):
    with browser.new_page() as page, Patients(page) as nodes:
        nodes.run("transfer", 1)
        page.goto(f"http://127.0.0.1:{nodes.http[2]}/")
        nodes.are_well()
        yield nodes
    for relay in nodes.relays.values():
        relay.listener.shutdown(socket.SHUT_RDWR)


def test_a_slow_disk(nodes):
    with Writers(nodes, 2) as writers:
        for i in 1, 3:
            Path(nodes.dir, f"slow{i}").touch()
        nodes.named("the disk of node 1 is slow")
        writers.go_on(10)
        for i, cause in (1, b"disk"), (2, b"peers"):
            assert any(cause in entry[5] and entry[2] > 100_000 for entry in nodes.connect(i)("SLOWLOG GET"))


def test_full_disks(nodes):
    files = [Path(f"/proc/{nodes.processes[i].pid}/root{nodes.data_dir(i)}/ballast") for i in nodes.ids]
    for file in files:
        with pytest.raises(OSError, match="No space"):
            file.write_bytes(bytes(32 << 20))
    client = nodes.connect()
    until(lambda: client("SET k", bytes(30_000)).startswith("-MISCONF"))
    nodes.named("writes are refused: .*disk.* full")
    assert "full" in nodes.run("health", code=3)
    until(lambda: "not ok disk full" in nodes.get(1, "/readyz")[1])
    until(lambda: nodes.metric(2, 'quorate_writes_refused{reason="disk-full"}'))
    until(lambda: "writes are refused" in nodes.whole_log(1))
    until(lambda: "the disk is full" in nodes.whole_log(2))
    for file in files:
        file.unlink()
    nodes.are_well()
    until(lambda: "writes are accepted again" in nodes.whole_log(1))
    assert nodes.whole_log(1).count("could not create") == 1


def test_maxmemory(nodes):
    client = nodes.connect()
    assert client("SET secret-key secret-value") == client("CONFIG SET maxmemory 10") == "+OK"
    nodes.named("writes are refused: the data is above maxmemory")
    assert client("SET k v").startswith("-OOM") and "maxmemory" in nodes.run("health", code=3)
    status, text = nodes.get(2, "/readyz")
    assert status == 200 and "writes are refused" in text and "secret" not in nodes.get(2, "/status.json")[1]
    assert client("CONFIG SET maxmemory-policy allkeys-lru") == "+OK"
    nodes.are_well()


def test_followers_at_their_limit_of_memory(nodes):
    client, followers = nodes.connect(), [nodes.connect(i) for i in (2, 3)]
    assert client("SET k v") == "+OK"
    assert all(it("EXISTS k") == 1 and it("CONFIG SET memory-limit 1mb") == "+OK" for it in followers)
    nodes.named("writes are refused: node 2 is at its limit of memory")
    until(lambda: nodes.info(1)["writes"] == "refused")
    assert client("SET k v").startswith("-OOM") and client("EVAL redis.call('set','k','v') 0").startswith("-OOM")
    assert client("DEL k") == 1 and followers[1]("CONFIG SET memory-limit cgroup") == "+OK"
    until(lambda: client("SET k v") == "+OK")
    until(lambda: client("APPEND k v") and "waits for memory" in nodes.whole_log(2))
    nodes.named("node 2 waits for memory")
    assert followers[0]("CONFIG SET memory-limit cgroup") == "+OK"
    nodes.are_well()


def test_a_slow_link(nodes):
    for relay in nodes.relays.values():
        relay.delay = 0.075
    nodes.named("the link between node 1 and node 3 is slow")


def test_a_paused_leader(nodes):
    nodes.processes[1].send_signal(signal.SIGSTOP)
    nodes.named("node 1 has been silent .* suspended")
    nodes.named("leads in term .* node 1 fell silent")
    quorate("health", f"--connect=127.0.0.1:{nodes.client[1]},127.0.0.1:{nodes.client[2]}")
    nodes.processes[1].send_signal(signal.SIGCONT)
    nodes.named("node 1 stood still .* suspended")
    nodes.are_well()


def test_a_lagging_follower(nodes):
    with Writers(nodes, 1):
        Path(nodes.dir, "stall3").touch()
        nodes.named("node 3 lags")
        Path(nodes.dir, "stall3").unlink()
        nodes.are_well()


def test_no_majority(nodes):
    nodes.kill(1)
    nodes.kill(3)
    nodes.named("writes are refused: no majority")
    assert "no majority" in nodes.run("health", code=3)
    nodes.kill(2)
    until(lambda: "does not answer" in nodes.page.inner_text("#verdict"))


def test_an_address_stays_text(nodes):
    assert nodes.connect()(f"MEMBER ADD 9 127.0.0.1:{nodes.peer[4]} <b>x</b>:1 DISK 1") > 0
    until(lambda: "<b>x</b>:1" in nodes.page.inner_text("#nodes"))


def test_dev_prints_a_page_that_plots_and_loads_nothing_else(browser, tmp_path):
    picture, requests, errors = os.environ.get("QUORATE_PICTURE"), set(), []
    with group([BINARY, "dev", "--data-dir=."], tmp_path) as log, browser.new_page() as page:
        until(lambda: "Ctrl-C" in log.read_text())
        url, nodes = (re.search(it, log.read_text())[1] for it in (r"(http://\S+)", r"--connect (\S+)"))
        page.on("request", lambda it: requests.add((it.method, it.url)))
        page.on("pageerror", lambda it: errors.append(it))
        page.set_viewport_size({"width": 1120, "height": 600})
        page.goto(url)
        quorate("config", "maxmemory=1gb", "--connect", nodes)
        load = [BINARY, "bench", "--address", nodes, "--connections=12", f"--seconds={45 if picture else 5}"]
        with subprocess.Popen(load) as bench:
            time.sleep(20 if picture else 1)
            leader = re.search(r"node (\d) leads", log.read_text())[1]
            pid = int(re.search(rf"node {leader} .* process (\d+)", log.read_text())[1])
            os.kill(pid, signal.SIGSTOP)
            time.sleep(1)
            os.kill(pid, signal.SIGCONT)
            until(lambda: "stood still" in page.inner_text("#incidents"))
            until(lambda: page.locator("#plots path[d*=L]").count() == 18)
            if picture:
                time.sleep(15)
                page.screenshot(path=picture, full_page=True)
            bench.kill()
        assert (requests, errors) == ({("GET", url), ("GET", url + "status.json")}, [])
