"""Valkey with two replicas and three Sentinels, for the comparison in harness.py.

Each server has `appendonly yes`, `appendfsync always` and no snapshots. The Sentinels have a quorum of 2, and
`down-after-milliseconds 1000` in place of 30,000. All else is the default: replication is asynchronous.
"""

import contextlib
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import command, free_ports, info, wait


@contextlib.contextmanager
def valkey(binary: str) -> Iterator[tuple[list[dict[str, str]], Callable[[], None]]]:
    """Yields the environments of two clients, and what kills the primary."""
    with contextlib.ExitStack() as stack:

        def start(port: int, settings: str, *flags: str) -> subprocess.Popen:
            directory = stack.enter_context(tempfile.TemporaryDirectory())
            Path(directory, "conf").write_text(f"bind 127.0.0.1\nport {port}\nlogfile log\n{settings}")
            process = stack.enter_context(subprocess.Popen([binary, f"{directory}/conf", *flags], cwd=directory))
            stack.callback(process.kill)
            return process

        def until(what: str, condition: Callable[[int], bool], ports: list[int]) -> None:
            def holds() -> bool:
                with contextlib.suppress(OSError):
                    return all(map(condition, ports))
                return False

            wait(60, what, holds)

        def is_copy(port: int) -> bool:
            said = info(port)
            return said["master_link_status"] == "up" and said["aof_rewrite_in_progress"] == "0"

        first, *others = free_ports(6)
        replicas, sentinels = others[:2], others[2:]
        durable = 'save ""\nappendonly yes\nappendfsync always\n'
        primary = start(first, durable)
        for port in replicas:
            start(port, f"{durable}replicaof 127.0.0.1 {first}\n")
        until("the replicas", is_copy, replicas)
        until("the primary", lambda port: command(port, "INFO").count(b"state=online") == 2, [first])
        watch = f"sentinel monitor jobs 127.0.0.1 {first} 2\nsentinel down-after-milliseconds jobs 1000\n"
        for port in sentinels:
            start(port, watch, "--sentinel")
        until("the Sentinels", lambda port: b"slaves=2,sentinels=3" in command(port, "INFO"), sentinels)
        yield [{"REDIS_URL": "", "SENTINELS": " ".join(map(str, sentinels))}] * 2, primary.kill
