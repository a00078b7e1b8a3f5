"""Runs three nodes of the manual's own runtime, kills one and stops another, and starts them again.

Usage: test_own_runtime.py PROGRAM
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from mixed.test_kills import free_addresses

root = Path(__file__).parents[3]
source = (root / "examples/library/examples/own_runtime.rs").read_text().split("\n\n", 1)[1]
assert source in (root / "src/docs/library/runtime.md").read_text(), "the manual shows another program"

with tempfile.TemporaryDirectory() as directory:
    addresses = free_addresses()

    def start(number):
        command = [os.path.abspath(sys.argv[1]), str(number), *addresses]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        return subprocess.Popen(command, cwd=directory, text=True, **pipes)

    def write(node, position):
        """A busy machine may take longer than the call's timeout to start a node."""
        for _ in range(10):
            print("line", file=node.stdin, flush=True)
            reply = node.stdout.readline().strip()
            if reply.startswith("the notes"):
                break
        assert reply == f"the notes have {4 * position} bytes", reply

    nodes = [start(number) for number in (1, 2, 3)]
    try:
        for position, node in enumerate(nodes, 1):
            write(node, position)
        nodes[0].kill()
        nodes[0].wait()
        write(nodes[1], 4)
        nodes[0] = start(1)
        write(nodes[0], 5)

        def snapshots():
            return list(Path(directory, "data/1").glob("snapshot-*"))

        assert not snapshots()
        nodes[0].terminate()
        assert nodes[0].wait(timeout=60) == 0 and snapshots(), "SIGTERM must shut the node down"
        nodes[0] = start(1)
        write(nodes[0], 6)
    finally:
        for node in nodes:
            node.kill()
            node.wait()
