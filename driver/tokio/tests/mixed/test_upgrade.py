"""Upgrades clusters of a `Model` from a release: test_upgrade.py KIND NEW_NODE RELEASED_NODE…

stopped  All three nodes are killed under writes, and two of them start with the new build. The third follows later.
rolling  Three voters and a learner on mio change their build node by node under writes, and two go back for a while.
below    A node gets the new build while its cluster still has the version of the release before the last.
refused  Nodes of the new build meet nodes of the release before the last.
"""

import sys
import tempfile
import time

from test_kills import Node, check, free_addresses, states


def ask(node, line):
    node.say(line)
    return states.get(timeout=90)


def await_answer(node, line, text):
    end = time.monotonic() + 60
    while text not in (answer := ask(node, line)):
        assert time.monotonic() < end, answer
        time.sleep(0.1)


def await_writes(nodes, *ids):
    for i in ids or nodes:
        nodes[i].serves.clear()
        assert nodes[i].serves.wait(60), f"node {i} takes no write"


def stopped(nodes, start, new, old):
    for i in (1, 2, 3):
        start(i, old, "tokio")
    for _ in range(100):
        await_writes(nodes)
    for i in (1, 2, 3):
        nodes.pop(i).kill()
    for ids in (1, 2), (3,):
        for i in ids:
            start(i, new, "mio" if i == 1 else "tokio")
        await_writes(nodes)


def rolling(nodes, start, new, old):
    for i in (1, 2, 3, 4):
        start(i, old, "mio")
    for i, build in (1, new), (4, new), (2, new), (1, old), (3, new), (4, old), (1, new), (4, new):
        await_writes(nodes)
        start(i, build, "mio")
    await_writes(nodes)
    assert [ask(node, "voters") for node in nodes.values()] == [3] * 4
    await_answer(nodes[1], "upgrade", "Ok(())")
    await_writes(nodes)
    start(3, old, "mio")
    await_writes(nodes, 1, 2, 4)
    assert not nodes[3].serves.wait(3), "the release serves in an upgraded cluster"
    start(3, new, "mio")


def below(nodes, start, new, old, older):
    for i in (1, 2, 3):
        start(i, older, "mio")
    for i in (1, 2, 3):
        await_writes(nodes)
        start(i, old, "mio")
    await_writes(nodes)
    # The others elect a leader first, because a leader with the new build would upgrade by itself.
    nodes[3].kill()
    time.sleep(1)
    await_writes(nodes, 1, 2)
    start(3, new, "mio")
    await_answer(nodes[3], "health", "call Handle::upgrade before you restart another node")
    await_writes(nodes, 1, 2)
    assert not nodes[3].serves.is_set()
    # The call reaches the version of the others, and then names one of them.
    await_answer(nodes[3], "upgrade", "Outdated")
    for i in (1, 2):
        await_writes(nodes)
        start(i, new, "mio")


def refused(nodes, start, new, older):
    for i in (1, 2, 3):
        start(i, older, "mio")
    await_writes(nodes)
    # The new build is first in the minority, and then in the majority.
    for i, serving, apart in (3, (1, 2), 3), (2, (2, 3), 1):
        start(i, new, "mio")
        await_writes(nodes, *serving)
        nodes[apart].serves.clear()
        assert not nodes[apart].serves.wait(5)
        # A node that has halted knows no voters.
        assert [ask(node, "voters") for node in nodes.values()] == [3] * 3
    start(1, new, "mio")


def main(kind, *builds):
    nodes, addresses = {}, free_addresses(4 if kind == "rolling" else 3)
    with tempfile.TemporaryDirectory() as root:

        def start(i, build, driver):
            if i in nodes:
                nodes[i].kill()
            nodes[i] = Node([build, driver, str(i), f"{root}/{i}", *addresses])

        try:
            {"stopped": stopped, "rolling": rolling, "below": below, "refused": refused}[kind](nodes, start, *builds)
            check(nodes.values())
        finally:
            for node in nodes.values():
                node.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
