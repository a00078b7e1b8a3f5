"""Runs programs.py and programs.js against `quorate dev`, and kills its leader.

Each program runs twice, through the leader and through a follower, on the same keys. It prints `done NAME PORT`
after each round that has worked, and `broken …` if a lock is held twice or a limit is exceeded.
"""

import collections
import contextlib
import os
import re
import signal
import sys
import tempfile
from pathlib import Path

from cluster import BINARY, info, wait
from tls import group

HERE = Path(__file__).resolve().parent
PROGRAMS = 11
ROUNDS = 5


def run(stack: contextlib.ExitStack) -> int:
    def directory() -> str:
        return stack.enter_context(tempfile.TemporaryDirectory())

    def start(*line: object) -> Path:
        return stack.enter_context(group(list(map(str, line)), directory()))

    def rounds() -> collections.Counter:
        said = "".join(log.read_text() for log in logs)
        assert not re.search("^broken", said, re.M)
        return collections.Counter(re.findall(r"^done (\S+) (\d+)\n", said, re.M))

    def go_on(*ports: str) -> None:
        before = rounds()

        def working() -> list[tuple[str, str]]:
            return [each for each, count in (rounds() - before).items() if count >= ROUNDS and each[1] in ports]

        try:
            wait(60, "all programs", lambda: len(working()) == PROGRAMS * len(ports))
        finally:
            assert len(working()) == PROGRAMS * len(ports), f"only these work: {sorted(working())}"

    dev = start(BINARY, "dev", "--data-dir", directory())
    wait(60, "the cluster", lambda: "Ctrl-C" in dev.read_text())
    pids = dict(re.findall(r"clients 127.0.0.1:(\d+)  process (\d+)", dev.read_text()))
    for pid in pids.values():
        stack.callback(end, os.pidfd_open(int(pid)))

    def leader() -> str:
        return wait(30, "a leader", lambda: [port for port in pids if info(int(port))["role"] == "master"])[0]

    first = leader()
    ports = [first, next(port for port in pids if port != first)]
    logs = [start(sys.executable, HERE / "programs.py", *ports), start("node", HERE / "programs.js", *ports)]
    go_on(*ports)
    os.kill(int(pids[victim := leader()]), signal.SIGKILL)
    go_on(*(port for port in ports if port != victim))
    start("sh", "-c", wait(30, "the command", lambda: re.search("start it again:\n(.*)\n", dev.read_text()))[1])
    go_on(*ports)
    return rounds().total()


def end(process: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        signal.pidfd_send_signal(process, signal.SIGKILL)
    os.close(process)


if __name__ == "__main__":
    for number in range(1, int(sys.argv[1]) + 1):
        with contextlib.ExitStack() as stack:
            print(f"run {number}: {PROGRAMS} programs, {run(stack)} rounds, none broken", flush=True)
