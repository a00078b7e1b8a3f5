"""Upgrades clusters of a `Model` from a release: test_upgrade.py NEW_NODE RELEASED_NODE stopped|named|unnamed

stopped  All three nodes are killed under writes, and two of them start with the new build. The third follows later.
named    Three voters and a learner on mio change their build node by node under writes, and one goes back for a while.
unnamed  The same for a cluster that gets its name with the new build.
"""

import sys
import tempfile

from test_kills import Node, check, free_addresses, states


def ask(node, line):
    node.say(line)
    return states.get(timeout=90)


def await_writes(nodes):
    for node in nodes.values():
        node.serves.clear()
        assert node.serves.wait(60), "a node takes no write"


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


def rolling(nodes, start, new, old, learner_address=None):
    for i in (1, 2, 3, 4):
        start(i, old, "mio")
    if learner_address:
        assert nodes[1].serves.wait(60) and ask(nodes[1], f"add {learner_address}")
    for i, build in (1, new), (4, new), (2, new), (1, old), (3, new), (4, old), (1, new), (4, new):
        await_writes(nodes)
        nodes[i].kill()
        start(i, build, "mio")
    await_writes(nodes)
    assert [ask(node, "voters") for node in nodes.values()] == [3] * 4


def main(new, old, kind):
    nodes, addresses = {}, free_addresses(3 if kind == "stopped" else 4)
    with tempfile.TemporaryDirectory() as root:

        def start(i, build, driver):
            nodes[i] = Node([build, driver, str(i), f"{root}/{i}", *addresses])

        try:
            if kind == "stopped":
                stopped(nodes, start, new, old)
            else:
                rolling(nodes, start, new, old, addresses[3] if kind == "unnamed" else None)
            check(nodes.values())
        finally:
            for node in nodes.values():
                node.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
