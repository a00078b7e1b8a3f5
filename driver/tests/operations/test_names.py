"""Two named clusters on shared addresses, with real processes. The operator only starts and stops them."""

import collections
import contextlib
import shutil
import subprocess
import threading

from cluster import BINARY, free_ports
from nodes import Client, until


class Named:
    """A cluster whose nodes are at `places`, each a peer port and a client port. A client writes at each node."""

    def __init__(self, name, root, places):
        self.name, self.root, self.places, self.processes = name, root, dict(enumerate(places, 1)), {}
        self.done, self.ends = [], threading.Event()
        self.writers = [threading.Thread(target=self.write, args=[i]) for i in range(1, 6)]

    def start(self, i):
        peers = ",".join(f"{j}=127.0.0.1:{peer}/127.0.0.1:{client}" for j, (peer, client) in self.places.items())
        flags = [f"--cluster-name={self.name}", f"--cluster={peers}", f"--data-dir={self.root / f'{self.name}{i}'}"]
        flags += ["--redis-mode=standalone", "--election-timeout-ms=500", "--segment-bytes=64KiB"]
        with open(self.root / f"{self.name}{i}.log", "ab") as log:
            command = [BINARY, "serve", f"--id={i}", *flags, "--snapshot-log-bytes=64KiB"]
            self.processes[i] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, i):
        process = self.processes.pop(i)
        assert process.poll() is None, (self.root / f"{self.name}{i}.log").read_text()
        process.kill()
        process.wait()

    def write(self, i):
        """Each value is sent once. A client that reaches the other cluster at an old address sends nothing there."""
        count = 0
        while not self.ends.wait(0.05):
            with contextlib.suppress(OSError, KeyError):
                client = Client(self.places[i][1])
                while client("CONFIG GET cluster-name")[1:] == [self.name.encode()] and not self.ends.wait(0.005):
                    value = f"{self.name} {i} {(count := count + 1)}".encode()
                    if isinstance(client("RPUSH log", value), int):
                        self.done.append(value)

    def serves(self):
        """Waits until all nodes vote at their present addresses, and further writes are acknowledged."""

        def is_settled():
            connect = ",".join(f"127.0.0.1:{client}" for _, client in self.places.values())
            said = subprocess.run([BINARY, "member", "list", "--connect", connect], capture_output=True, text=True)
            voters = [line for line in said.stdout.splitlines() if "voter" in line]
            has_all = all(any(f":{p}" in it and f":{c}" in it for it in voters) for p, c in self.places.values())
            infos = [Client(client)("INFO quorate") for _, client in self.places.values()]
            return has_all and all(b"membership:voter" in it and b"repairing_node" not in it for it in infos)

        until(is_settled, 60)
        count = len(self.done)
        until(lambda: len(self.done) > count + 300)

    def check(self):
        self.ends.set()
        for writer in self.writers:
            writer.join()
        for _, client in self.places.values():
            counts = collections.Counter(Client(client)("LRANGE log 0 -1"))
            assert all(it.startswith(self.name.encode()) for it in counts), "a write of the other cluster"
            assert set(counts.values()) == {1}, "a write is doubled"
            assert all(it in counts for it in self.done), "a write is lost"
        print(self.name, "has acknowledged", len(self.done), "writes")

    def close(self):
        self.ends.set()
        for process in self.processes.values():
            process.kill()
            process.wait()


def test_two_named_clusters_swap_all_addresses_grow_and_lose_a_disk(tmp_path):
    ports = free_ports(20)
    places = list(zip(ports[::2], ports[1::2], strict=True))
    both = shop, test = Named("shop", tmp_path, places[:3]), Named("test", tmp_path, places[3:6])
    with contextlib.closing(shop), contextlib.closing(test):
        for cluster in both:
            for i in 1, 2, 3:
                cluster.start(i)
            for writer in cluster.writers:
                writer.start()
            cluster.serves()

        # The first pair swaps while the others serve, and the two other pairs swap at once.
        for ids in [1], [2, 3]:
            for i in ids:
                shop.kill(i)
                test.kill(i)
                shop.places[i], test.places[i] = test.places[i], shop.places[i]
            for cluster in both:
                for i in ids:
                    cluster.start(i)
            for cluster in both:
                cluster.serves()

        for cluster, new in zip(both, (places[6:8], places[8:]), strict=True):
            cluster.places |= dict(enumerate(new, 4))
            cluster.start(4)
            cluster.start(5)
            cluster.serves()

        for cluster, i in zip(both, (1, 5), strict=True):
            cluster.kill(i)
            shutil.rmtree(tmp_path / f"{cluster.name}{i}")
            cluster.start(i)
        for cluster in both:
            cluster.serves()
            cluster.check()
            assert all(process.poll() is None for process in cluster.processes.values())
