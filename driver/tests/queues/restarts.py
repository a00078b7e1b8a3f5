"""Runs job queues through rolling restarts of all nodes.

Two producers and two workers connect through HAProxy, through HAProxy with TLS, or in Sentinel mode. No worker may end,
and each acknowledged job must run once. Programs may log that they connect again. harness.py says how they are run.

All have their default settings, except that the workers of Celery subscribe to nothing, as queues.md advises.
"""

import argparse
import contextlib
import itertools
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, command, free_ports, wait
from harness import BIN, LIBRARIES, Program, at, drain, tally

PIPELINES = [BIN / "python", "-m", "with_pipelines"]
PROGRAMS = {name: LIBRARIES[name] for name in ("rq", "sidekiq", "bullmq")}
PROGRAMS["celery"] = (LIBRARIES["celery"][0], [BIN / "python", "-m", "with_celery_unsubscribed"])
PROGRAMS["pipelines"] = (PIPELINES, [*PIPELINES, "work"])
# A third worker of Celery keeps its subscriptions. It gets no jobs, and must outlive their loss.
SUBSCRIBED = [*LIBRARIES["celery"][1], "--queues=empty"]
MODES = ("balancer", "sentinel", "tls")

HAPROXY = """
defaults
  mode tcp
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  option redispatch 1
listen quorate
  bind 127.0.0.1:{port}
  option httpchk GET /readyz
"""


class Nodes(Cluster):
    """Three nodes with probes."""

    def __init__(self, *flags: str) -> None:
        super().__init__(3, "--sentinel-names=jobs", *flags)
        free = (port for port in free_ports(10) if port not in [*self.client.values(), *self.peer.values()])
        self.http, self.balancer = dict(zip(self.ids, free, strict=False)), next(free)

    def start(self, node: int, **options: bool) -> None:
        super().start(node, f"--listen-http=127.0.0.1:{self.http[node]}", **options)

    def is_ready(self, node: int) -> bool:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), direct.open(f"http://127.0.0.1:{self.http[node]}/readyz", timeout=2):
            return True
        return False

    def is_balanced(self) -> bool:
        """Whether all nodes are ready, and HAProxy passes a command on."""
        with contextlib.suppress(OSError, RuntimeError):
            return all(map(self.is_ready, self.ids)) and command(self.balancer, "PING") == b"PONG"
        return False


def start(stack: contextlib.ExitStack, mode: str) -> tuple[Nodes, dict[str, str]]:
    """Returns the nodes, and the environment of their clients."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    cert, key, config = (str(directory / name) for name in ("cert", "key", "haproxy"))
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=quorate -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*request.split(), "-out", cert, "-keyout", key], check=True, capture_output=True)
    tls = [f"--tls-cert-file={cert}", f"--tls-key-file={key}", "--tls-mode=accept"]
    nodes = stack.enter_context(Nodes(*tls * (mode == "tls")))
    if mode == "sentinel":
        return nodes, {"REDIS_URL": "", "SENTINELS": " ".join(map(str, nodes.client.values()))}
    servers = (f"  server n{n} 127.0.0.1:{nodes.client[n]} check port {nodes.http[n]} inter 500\n" for n in nodes.ids)
    Path(config).write_text(HAPROXY.format(port=nodes.balancer) + "".join(servers))
    stack.callback(stack.enter_context(subprocess.Popen(["haproxy", "-f", config], stderr=subprocess.DEVNULL)).kill)
    wait(60, "HAProxy", nodes.is_balanced)
    secure = {"REDIS_URL": f"rediss://127.0.0.1:{nodes.balancer}/0", "SSL_CERT_FILE": cert, "NODE_EXTRA_CA_CERTS": cert}
    return nodes, at(nodes.balancer) | (secure if mode == "tls" else {})


def roll(nodes: Nodes, producers: list[Program], workers: list[Program], rounds: int, batch: int) -> int:
    """Restarts the nodes while each producer gets `batch` jobs every 50 ms. Returns the number of jobs.

    Producers stay at most two seconds ahead of the workers. Otherwise a slower machine would get more jobs.
    """
    jobs, most_waiting = 0, 40 * batch * len(producers)

    def produce(what: str, until: Callable[[], object], then: float = 0) -> None:
        nonlocal jobs
        deadline = time.monotonic() + 60
        while not until() or (then := then - 0.05) > 0:
            assert time.monotonic() < deadline, f"{what}: not within a minute"
            if jobs - sum(each.count() for each in workers) < most_waiting:
                for producer in producers:
                    producer.enqueue(jobs, jobs := jobs + batch)
            time.sleep(0.05)

    produce("the first jobs", lambda: all(each.count() for each in workers))
    for node in nodes.ids * rounds:
        (process := nodes.processes[node]).terminate()
        produce("a stop", lambda process=process: process.poll() == 0)
        nodes.start(node, wait=False)
        produce("a start", lambda node=node: nodes.is_ready(node), then=2)
    for producer in producers:
        producer.process.stdin.close()
    return jobs


def run(name: str, mode: str, rounds: int) -> bool:
    with contextlib.ExitStack() as stack:
        nodes, place = start(stack, mode)
        producers, workers = ([Program(stack, line, place) for _ in range(2)] for line in PROGRAMS[name])
        idle = [Program(stack, SUBSCRIBED, place)] if name == "celery" else []
        is_good = False
        try:
            jobs = roll(nodes, producers, workers, rounds, {"rq": 1, "pipelines": 100}.get(name, 4))
            ended = drain(producers, workers + idle, 70)
            acknowledged, ran = tally(producers), tally(workers)
            lost, doubled = len(acknowledged - ran), ran.total() - len(ran)
            counts = f"{len(acknowledged)} of {jobs} jobs acknowledged, {lost} lost, {doubled} run twice"
            print(f"{name}, {mode}: {3 * rounds} restarts, {counts}, {ended} workers ended", flush=True)
            is_good = len(acknowledged) == jobs and not (lost or doubled or ended)
        finally:
            for each in [] if is_good else producers + workers + idle:
                each.show()
        return is_good


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--library", action="append", choices=PROGRAMS, help="only this one")
    parser.add_argument("--mode", action="append", choices=MODES, help="only this one")
    parser.add_argument("--rounds", type=int, default=2, help="how often each node is restarted (2)")
    options = parser.parse_args()
    cases = itertools.product(options.library or PROGRAMS, options.mode or MODES)
    results = [run(name, mode, options.rounds) for name, mode in cases]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
