"""Runs job queues with their default settings through `kill -9` of the leader.

Each follower has a producer and a worker. The leader is killed when half of the jobs are acknowledged. Every job must
run once, and no program may see an error.

A program finds its server in REDIS_URL, or the ports of Sentinels in SENTINELS. A producer reads lines `FIRST END STEP`
and enqueues a job for each number. It never repeats one. In its own directory, a producer adds each acknowledged number
to the file `jobs`, and a worker each number that it runs.
"""

import argparse
import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import sentinel
from cluster import TARGET, Cluster, wait

PROGRAMS = Path(__file__).resolve().parent / "programs"
BIN, ARQ = (Path(TARGET, name, "bin").absolute() for name in ("queues", "queues-arq"))

# The command lines of a producer and of a worker.
LIBRARIES: dict[str, tuple[list[str | Path], list[str | Path]]] = {
    "sidekiq": (["ruby", PROGRAMS / "with_sidekiq.rb"], ["sidekiq", "-r", PROGRAMS / "with_sidekiq.rb"]),
    "celery": ([BIN / "python", "-m", "with_celery"], [BIN / "celery", "-A", "with_celery", "worker", "-n", "{name}"]),
    "rq": ([BIN / "python", "-m", "with_rq"], [BIN / "rq", "worker", "-c", "with_rq"]),
    "dramatiq": ([BIN / "python", "-m", "with_dramatiq"], [BIN / "dramatiq", "with_dramatiq"]),
    "huey": ([BIN / "python", "-m", "with_huey"], [BIN / "huey_consumer", "with_huey.huey"]),
    "arq": ([ARQ / "python", "-m", "with_arq"], [ARQ / "arq", "with_arq.Worker"]),
    "bullmq": (["node", PROGRAMS / "with_bullmq.js"], ["node", PROGRAMS / "with_bullmq.js", "work"]),
}
ERROR = re.compile(r"^.*(error|exception|traceback|critical|\bwarn|\bfail|\blost\b|timeout|retrying).*", re.I | re.M)
# arq prints its counters, and Celery warns if root runs it.
HARMLESS = re.compile(r"j_failed=0 |SecurityWarning|_warn_or_raise_security_error")
LONGEST = 900


class Program:
    """A producer or a worker, in a directory and a process group of its own."""

    def __init__(self, stack: contextlib.ExitStack, line: list[str | Path], environment: dict[str, str]) -> None:
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-queues-")))
        self.line = [str(word).replace("{name}", self.directory.name) for word in line]
        self.environment = os.environ | {"PYTHONPATH": str(PROGRAMS), "PYTHONUNBUFFERED": "1"} | environment
        (self.directory / "jobs").touch()
        self.start()
        stack.callback(self.end)

    def start(self) -> None:
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen(
                self.line, cwd=self.directory, env=self.environment, start_new_session=True,
                stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0,
            )  # fmt: skip

    def end(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def enqueue(self, first: int, end: int, step: int = 1) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{first} {end} {step}\n".encode())

    def jobs(self) -> list[int]:
        return list(map(int, (self.directory / "jobs").read_text().split("\n")[:-1]))

    def count(self) -> int:
        return (self.directory / "jobs").read_bytes().count(b"\n")

    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def errors(self) -> list[str]:
        return [line[0] for line in ERROR.finditer(self.log()) if not HARMLESS.search(line[0])]

    def show(self) -> None:
        lines = [*self.errors()[:10], "…", *self.log().splitlines()[-20:]]
        print(f"--- {' '.join(self.line)}", *(line[:300] for line in lines), sep="\n", file=sys.stderr)


def at(port: int) -> dict[str, str]:
    return {"REDIS_URL": f"redis://127.0.0.1:{port}/0", "SENTINELS": ""}


@contextlib.contextmanager
def quorate() -> Iterator[tuple[list[dict[str, str]], Callable[[], None]]]:
    """Yields the environments of clients at the two followers, and what kills the leader."""
    with Cluster(3) as cluster:
        leader = cluster.leader()

        def kill() -> None:
            # A busy machine can cause an election. The node without clients must be the one that leads.
            if cluster.leader() != leader:
                address = f"127.0.0.1:{cluster.client[leader]}"
                subprocess.run([cluster.binary, "transfer", str(leader), "--connect", address], check=True, timeout=30)
            cluster.kill(leader)

        try:
            yield [at(port) for node, port in cluster.client.items() if node != leader], kill
        except BaseException:
            print(*(f"--- node {node}\n{cluster.log(node)}" for node in cluster.ids), sep="\n", file=sys.stderr)
            raise


def drain(producers: list[Program], workers: list[Program], patience: int) -> int:
    """Waits until all jobs have run, or none for `patience` seconds. Restarts workers that end, and counts that."""
    began = changed = time.monotonic()
    seen, restarts = 0, 0
    while (now := time.monotonic()) < min(changed + patience, began + LONGEST):
        if (count := sum(each.count() for each in producers + workers)) != seen:
            seen, changed = count, now
        for worker in workers:
            if worker.process.poll() is not None:
                worker.end()
                worker.start()
                restarts += 1
        # A second run of the last jobs needs some time to show.
        ended = now > changed + 3 and all(each.process.poll() is not None for each in producers)
        if ended and tally(producers).keys() <= tally(workers).keys():
            break
        time.sleep(0.5)
    return restarts


def tally(programs: list[Program]) -> Counter[int]:
    return Counter(number for each in programs for number in each.jobs())


def through_kill(producers: list[Program], workers: list[Program], jobs: int, kill: Callable[[], None]) -> list[int]:
    """Hands out all jobs, and kills in the midst. Returns how many each worker had run by then."""

    def enqueue(first: int, end: int) -> None:
        for offset, producer in enumerate(producers):
            producer.enqueue(first + offset, end, len(producers))

    def reached(programs: list[Program], count: int) -> bool:
        assert all(each.process.poll() is None for each in producers + workers), "a program ended before the kill"
        return sum(each.count() for each in programs) >= count

    enqueue(0, jobs // 10)
    wait(120, "the first jobs", lambda: reached(workers, jobs // 10))
    enqueue(jobs // 10, jobs * 3 // 4)
    wait(120, "half of the jobs", lambda: reached(producers, jobs // 2))
    kill()
    before = [each.count() for each in workers]
    enqueue(jobs * 3 // 4, jobs)
    for producer in producers:
        producer.process.stdin.close()
    return before


def run(name: str, options: argparse.Namespace) -> None:
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        places, kill = stack.enter_context(sentinel.valkey(options.sentinel) if options.sentinel else quorate())
        producers, workers = ([Program(stack, line, place) for place in places] for line in LIBRARIES[name])
        try:
            before = through_kill(producers, workers, options.jobs, kill)
            # After a lost connection, BullMQ and dramatiq take up to a minute to hand out a job again.
            restarts = drain(producers, workers, 90 if options.sentinel else 20)
            acknowledged, ran = tally(producers), tally(workers)
            lost, doubled = sorted(acknowledged - ran), sorted(number for number in ran if ran[number] > 1)
            errors = [line for each in producers + workers for line in each.errors()]
            print(
                f"{name}: {len(acknowledged)} of {options.jobs} jobs acknowledged, {sum(before)} run before the kill; "
                f"{len(lost)} lost, {len(doubled)} run twice, {len(errors)} error lines, {restarts} workers ended; "
                f"{time.monotonic() - began:.0f} s",
                flush=True,
            )
            if options.sentinel:
                return
            assert not lost and not doubled, f"lost: {lost[:50]}; run twice: {doubled[:50]}"
            assert len(acknowledged) == options.jobs and not errors and not restarts, "a program had trouble"
            assert all(each.process.poll() == 0 for each in producers), "a producer did not end well"
            # One worker would hide that the other is stuck. With few jobs, one may take them all, but a worker of rq
            # takes only one job at a time.
            stuck = any(each.count() == count for each, count in zip(workers, before, strict=True))
            assert not stuck or options.jobs < (100 if name == "rq" else 5000), "a worker ran no job after the kill"
        except BaseException:
            for each in producers + workers:
                each.show()
            raise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="LIBRARY", help=f"only these of {', '.join(LIBRARIES)}")
    parser.add_argument("--jobs", type=int, default=10_000, help="for each library (10000)")
    parser.add_argument("--sentinel", metavar="VALKEY_SERVER", help="run on Valkey with Sentinel, and only report")
    options = parser.parse_args()
    if unknown := set(options.names) - set(LIBRARIES):
        parser.error(f"there is no program for {', '.join(unknown)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failed = False
    for name in options.names or LIBRARIES:
        try:
            run(name, options)
        except (AssertionError, BrokenPipeError, SystemExit) as error:
            # `wait` exits with a text, a signal with a number.
            if error.args == (143,):
                raise
            print(f"{name}: FAILED: {error}", flush=True)
            failed = True
    sys.exit(failed)


if __name__ == "__main__":
    main()
