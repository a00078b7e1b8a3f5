"""Runs every command of the README and the tutorial, and checks the output that they show.

usage: QUORATE=target/optimized/quorate test_front_door.py target/debug/examples

Each page runs in one bash, in a temporary directory. A `text` block that directly follows a `sh` or `python` block is
the output of that block. The pages run as they are written, with these exceptions:

* Their ports move to free ones.
* Commands of cargo use what is already built: see `without_cargo`.
* A block that ends with `dev` runs beside the following blocks, as in a second terminal, until the next such block.

The PATH has only the programs that the pages are known to use, so any other command fails the test.
"""

import os
import random
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from cluster import BINARY, ROOT, wait

PAGES = ("README.md", "src/docs/tutorial.md")
TOOLS = ("cat", "grep", "mkdir", "mktemp", "mv", "sleep", "tail")
# Seconds for one block. Only a failing test waits that long.
PATIENCE = 60

# The pages' ports for clients, peers, HTTP and Sentinels, of up to four nodes.
PORTS = [base + node for base in (7100, 7200, 7300, 7400) for node in (1, 2, 3, 4)]
# The first three digits of such a port. The last one may be a variable, as in `710$id`.
PORT_PREFIX = re.compile(r"\b7[1-4]0(?=[1-4]\b|\$)")

# What differs between two runs. Each pattern is replaced in the page's lines and in the real ones.
VARYING = [
    (r"\b[0-9a-f]{32}\b", "ID"),
    (r"at index \d+", "at index N"),
    (r"node \d leads", "node N leads"),
    (r"^(saved \S+ from) \S+", r"\1 FOLLOWER"),
    (r"os error \d+", "os error N"),
    # A row of `status`: role, term, leader and four indexes; the lag, which is kept; snapshots, digest and versions.
    (r"(leader|follower)( \d+){6} (\d+) \d+ [0-9a-f]{8} \S+ \d+$", r"ROLE lag \3"),
]
# Lines that may appear anywhere: the log of the nodes of `dev`, and the report of bash that a job was killed.
NOISE = re.compile(r"^\d{4}-\d\d-\d\dT\S+Z node \d+: |: line \d+: +\d+ Killed ")

# Makes bash record each command that fails or is unknown, also in a function or in the background.
PRELUDE = """
set -o errtrace -o nounset -o pipefail
trap 'echo "exit code $?: $BASH_COMMAND" >>"$FAILURES"' ERR
command_not_found_handle() { echo "the test does not know how to run: $*" >>"$FAILURES"; return 127; }
"""

# Without a terminal, redis-cli would print replies in another form. Without a port, it would dial a real Redis.
REDIS_CLI = """#!/bin/sh
[ "$1" = -p ] || {{ echo "redis-cli needs -p PORT first" >&2; exit 2; }}
exec {program} --no-raw "$@"
"""


class Block(NamedTuple):
    where: str
    language: str
    code: str
    output: str | None


def blocks(page, text):
    """The blocks of a page that this test runs. Rust blocks are doctests."""
    fences = list(re.finditer(r"^```(\S*)\n(.*?)^```$", text, re.S | re.M))
    assert 2 * len(fences) == text.count("```"), f"{page}: a fence is indented or not closed"
    found, last_end = [], None
    for fence in fences:
        language, body = fence.groups()
        line = text.count("\n", 0, fence.start()) + 1
        if language == "text":
            follows_code = last_end and not text[last_end : fence.start()].strip()
            assert follows_code, f"{page}:{line}: this output follows no command"
            found[-1] = found[-1]._replace(output=body)
        elif not language.startswith("rust"):
            assert language in ("sh", "python"), f"{page}:{line}: the test cannot run a block of '{language}'"
            found.append(Block(f"{page}:{line}", language, body, None))
        last_end = fence.end() if language in ("sh", "python") else None
    assert found, f"{page} has no commands"
    return found


def free_shift():
    """A multiple of ten that moves all PORTS to free ones, above those of `demo` and below the ephemeral ones."""
    for shift in random.sample(range(13_000, 25_000, 10), 100):
        with suppress(OSError), ExitStack() as stack:
            for port in PORTS:
                stack.enter_context(socket.create_server(("127.0.0.1", port + shift)))
            return shift
    raise SystemExit("no ports are free")


def move_ports(text, shift):
    return PORT_PREFIX.sub(lambda prefix: str(int(prefix[0]) + shift // 10), text)


def check_addresses(block, shift):
    """Refuses a block that names another host, or a port that has not moved."""
    for host in re.findall(r"\b\d+\.\d+\.\d+\.\d+\b", block.code):
        assert host == "127.0.0.1", f"{block.where}: {host} is another machine"
    for port in re.findall(r"(?:127\.0\.0\.1:|-p )(\d+)", block.code):
        assert any(str(it + shift).startswith(port) for it in PORTS), f"{block.where}: port {port} is not the test's"


def without_cargo(code, examples, programs):
    """Replaces the known commands of cargo by what they would build. Others remain, and fail as unknown."""
    binary, examples, programs = (shlex.quote(os.path.abspath(it)) for it in (BINARY, examples, programs))
    for command in re.findall(r"^cargo test-\w+", code, re.M):
        assert f" {command}\n" in Path(ROOT, ".ci/run").read_text(), ".ci/run must run the README's tests"
    for pattern, replacement in [
        (r"cargo test-\w+", "true"),
        (r"cargo install --locked --path driver$", f"{installed('ln')} -s {binary} {programs}/quorate"),
        (r"cargo run( --release)? -- ", f"{binary} "),
        (r"cargo run -p quorate-examples --example (\w+)", rf"{examples}/\1"),
    ]:
        code = re.sub(f"^{pattern}", replacement, code, flags=re.M)
    return code


def normal_lines(text):
    for line in text.splitlines():
        if line.strip() and not NOISE.search(line):
            line = " ".join(line.split())
            for pattern, replacement in VARYING:
                line = re.sub(pattern, replacement, line)
            yield line


def matches(shown, printed):
    """Whether `printed` is what the page shows. There, a line `…` stands for any number of lines."""
    pattern = "".join(r"(.*\n)*" if line == "…" else re.escape(line) + r"\n" for line in normal_lines(shown))
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in normal_lines(printed))) is not None


class Terminal:
    """The bash of one page, and the `dev` that runs beside it."""

    def __init__(self, directory, examples, shift):
        self.directory, self.examples, self.first_port = directory, examples, PORTS[0] + shift
        self.programs, self.failures = directory / "bin", directory / "failures"
        self.programs.mkdir()
        self.failures.touch()
        for tool in TOOLS:
            (self.programs / tool).symlink_to(installed(tool))
        (self.programs / "redis-cli").write_text(REDIS_CLI.format(program=shlex.quote(installed("redis-cli"))))
        (self.programs / "redis-cli").chmod(0o755)
        self.environment = {
            "PATH": str(self.programs),
            "HOME": str(directory),
            "TMPDIR": str(directory),
            "FAILURES": str(self.failures),
            # A command that names no address must not fall back to the default ports.
            "QUORATE_CONNECT": f"127.0.0.1:{self.first_port}",
            # Each new node fills spare log files with zeros. Short ones save the test a gigabyte of writes.
            "QUORATE_SEGMENT_BYTES": "1MiB",
        }
        self.dev = None
        self.bash = self.spawn([installed("bash")], directory / "bash.txt", stdin=subprocess.PIPE)
        self.type(PRELUDE)

    def spawn(self, command, output, stdin=subprocess.DEVNULL):
        """Starts a process in a group of its own, so that `close` can end its children too."""
        with output.open("w") as file:
            return subprocess.Popen(
                command,
                cwd=self.directory,
                env=self.environment,
                stdin=stdin,
                stdout=file,
                stderr=file,
                text=True,
                start_new_session=True,
            )

    def type(self, text):
        self.bash.stdin.write(text + "\n")
        self.bash.stdin.flush()

    def run(self, block):
        """Runs a block, and returns what it has printed."""
        if block.language == "python":
            return self.shell(block, shlex.join([sys.executable, "-c", block.code]))
        code = without_cargo(block.code, self.examples, self.programs)
        before, _, last = code.rstrip().rpartition("\n")
        words = shlex.split(last, comments=True)
        if words[1:2] == ["dev"]:
            return self.shell(block, before) + self.start_dev(block, words)
        return self.shell(block, code)

    def shell(self, block, code):
        script, output, done = (self.directory / f"block.{it}" for it in ("sh", "txt", "done"))
        script.write_text(code)
        done.unlink(missing_ok=True)
        self.type("source {} </dev/null >{} 2>&1; : >{}".format(*map(shlex.quote, map(str, (script, output, done)))))
        wait(PATIENCE, block.where, lambda: done.exists() or self.failures.read_text() or self.bash.poll() is not None)
        printed, failures = output.read_text(), self.failures.read_text()
        assert done.exists() and not failures, f"{block.where}: {failures}\n{printed}"
        return printed

    def start_dev(self, block, words):
        self.stop_dev()
        output = self.directory / "dev.txt"
        self.dev = self.spawn([*words, "--base-port", str(self.first_port)], output)
        wait(PATIENCE, block.where, lambda: "Ctrl-C stops" in output.read_text() or self.dev.poll() is not None)
        assert self.dev.poll() is None, f"{block.where}: {output.read_text()}"
        return output.read_text()

    def stop_dev(self):
        """Presses Ctrl-C. `dev` then ends its nodes."""
        if dev := self.dev:
            self.dev = None
            dev.send_signal(signal.SIGINT)
            assert dev.wait(PATIENCE) == 0, (self.directory / "dev.txt").read_text()

    def close(self):
        # `demo` ends its nodes on SIGTERM. They have process groups of their own, which SIGKILL would leave behind.
        with suppress(ProcessLookupError):
            os.killpg(self.bash.pid, signal.SIGTERM)
        self.bash.wait()
        self.stop_dev()


def installed(program):
    # Where redis-cli is not installed, the Redis 7.4 that `redis_server.sh` has fetched brings one.
    path = f"{os.environ['PATH']}:{ROOT}/target/redis/7.4/bin"
    return shutil.which(program, path=path) or sys.exit(f"{program} is not installed")


def check(terminal, block):
    printed = terminal.run(block)
    if block.output is None:
        return
    # A follower applies an entry a moment after the leader, so a table may need a second look. No other block is
    # safe to repeat.
    deadline = time.monotonic() + PATIENCE
    while block.code == "quorate status\n" and not matches(block.output, printed) and time.monotonic() < deadline:
        time.sleep(0.1)
        printed = terminal.run(block)
    assert matches(block.output, printed), f"{block.where} shows\n{block.output}\nbut the commands print\n{printed}"


def main(examples):
    # Unwind on SIGTERM, so that the nodes end with the test.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    for page in PAGES:
        shift = free_shift()
        found = blocks(page, move_ports(Path(ROOT, page).read_text(), shift))
        with tempfile.TemporaryDirectory(prefix="quorate-pages-", ignore_cleanup_errors=True) as directory:
            terminal = Terminal(Path(directory), examples, shift)
            try:
                for block in found:
                    check_addresses(block, shift)
                    check(terminal, block)
            finally:
                terminal.close()
        print(f"{page}: {len(found)} blocks ran, and printed what the page shows")


if __name__ == "__main__":
    main(sys.argv[1])
