#!/usr/bin/env python3
"""Makes data directories with a build of Quorate: the golden files beside this script.

usage: record.py QUORATE DIRECTORY

It starts clusters on loopback, writes the same commands each time, sets their wall clocks, stops the nodes, and keeps
what no start makes anew. Then `QUORATE_UPDATE=RELEASE cargo test-rest golden` on the code of that build
writes down what each entry does.
"""

import os
import random
import re
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

CLUSTERS = {
    # name: nodes, the one that is kept, flags
    "log": (1, 1, ["--snapshot-log-bytes=none"]),
    "snapshot": (1, 1, ["--snapshot-log-bytes=16KiB", "--trailing-log-bytes=1KiB"]),
    "member": (3, 2, ["--snapshot-log-bytes=none"]),
    "group": (1, 1, ["--snapshot-log-bytes=none"]),
}
SHIM = Path(__file__).parent.parent.parent / "driver/tests/cluster/clocks/shim.c"
KEYS = [f"key:{n}" for n in range(12)] + ["a", "{tag}b", "\x01\xff"]


# The writes of level 1. Each # becomes a digit, and each ? one of two keys of its type.
LEVEL_1 = """HSET h? f# # f# #; HSETNX h? f# #; HDEL h? f#; HINCRBY h? f# #; HINCRBYFLOAT h? g 0.#
HEXPIRE h? 9# FIELDS 1 f#; HPEXPIRE h? # FIELDS 1 f#; HPERSIST h? FIELDS 1 f#; HGETDEL h? FIELDS 1 f#
HGETEX h? EX 9# FIELDS 1 f#; HSETEX h? PXAT 410244480000# FIELDS 1 f# #
RPUSH l? # # # # # # # #; LPUSH l? # # #; LPUSHX l? #; LPOP l?; RPOP l? 2; LSET l? 1 #; LINSERT l? BEFORE # #
LREM l? 1 #; LTRIM l? 1 -1; LMOVE l? l? LEFT RIGHT; LMPOP 2 l0 l1 LEFT; BLPOP l? 0.01; SORT l? STORE sorted
SADD s? # ## ## ##; SREM s? #; SPOP s?; SPOP s? 2; SMOVE s? s? #; SUNIONSTORE s s0 s1; SINTERSTORE s s0 s1
SDIFFSTORE s s0 s1; ZADD z? #.# m# # m# # m## 1# m##; ZADD z? GT CH # m#; ZINCRBY z? 0.# m#; ZREM z? m#; ZPOPMIN z?
ZMPOP 2 z0 z1 MAX; ZREMRANGEBYRANK z? 1 1; ZREMRANGEBYSCORE z? # 5; ZREMRANGEBYLEX z [m# +; ZRANGESTORE z z? 0 #
ZUNIONSTORE z 2 z? s? WEIGHTS 0.# 2; ZINTERSTORE z 2 z0 z1 AGGREGATE MAX; ZDIFFSTORE z 2 z0 z1
XADD x? 1-* f #; XADD x? MAXLEN ~ 1# 1-* f # g #; XADD x * f #; XGROUP CREATE x? g 0 MKSTREAM
XREADGROUP GROUP g c# COUNT 2 STREAMS x? >; XACK x? g 1-#; XCLAIM x? g c# 0 1-#; XAUTOCLAIM x? g c# 0 0; XDEL x? 1-#
XTRIM x MAXLEN 2; XGROUP SETID x? g 1-#; XGROUP CREATECONSUMER x? g c#; XGROUP DELCONSUMER x? g c#
XGROUP CREATE x g $; XGROUP DESTROY x g; XSETID x 410244480000#-0; PFADD p? ## ##; PFMERGE p p0 p1
GEOADD g #.## #.## m##; GEOSEARCHSTORE near g FROMLONLAT # # BYRADIUS 900 km STOREDIST; GEORADIUS g # # 900 km STORE z
BITFIELD b? INCRBY i7 ## ##; BITOP XOR b b0 b1; COPY h? h DB 1# REPLACE; MOVE z #; SWAPDB 1 #; FCALL push 1 l? #"""
LEVEL_2 = """INCREX n? BYFLOAT 0.# UBOUND 3 SATURATE EX 9#; BITOP DIFF b b0 b1; BITOP ONE b b0 b1; DELIFEQ n? 3
SET text # IFDNE 0123456789abcdef; XADD x? 1-* f #; XREADGROUP GROUP g c# CLAIM 0 STREAMS x? >
XACKDEL x? g ACKED IDS 1 1-#; XDELEX x? DELREF IDS 1 1-#; XADD x? DELREF MAXLEN # 1-* f #
WATCH gone; SET gone 1; DEL gone; MULTI; INCR n; EXEC; CONFIG SET proto-max-bulk-len 1mb command-max-work-ms 10
MULTI; INCR n; SETRANGE long 2000000 x; EXEC; SETRANGE long 14000# x; SETBIT long ### 1; DEL long"""
LEVEL_3 = """INCR e?; EXPIRE e? 9#; SET e? #; PEXPIRE e? 9#000 GT; HSET eh f #; EXPIRE eh 9# NX; EXPIRE none 9; GET e?
RPUSH el #; EXPIRE el 9#; EXPIRE e? 0"""
LEVEL_4 = """CONFIG SET proto-max-bulk-len 8mb command-max-growth 1mb; SETRANGE far 200000# x; SETBIT far 2000000# 1
BITFIELD far SET u8 2000000# #; SETRANGE far 90000# x; SETRANGE far 180000# x; DEL far"""
LIBRARY = "#!lua name=gold\nredis.register_function('push', function(k, a) return redis.call('rpush', k[1], a[1]) end)"


class Connection:
    """A client that sends commands and reads whole replies."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=10)
        self.file = self.socket.makefile("rb")

    def send(self, *commands: list[str]) -> list[bytes]:
        out = b""
        for words in commands:
            raw = [word.encode("latin-1") for word in words]
            out += b"*%d\r\n" % len(raw) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in raw)
        self.socket.sendall(out)
        return [self.reply() for _ in commands]

    def reply(self) -> bytes:
        line = self.file.readline()
        if line[:1] in b"$=" and int(line[1:]) >= 0:
            line += self.file.read(int(line[1:]) + 2)
        elif line[:1] in b"*~>" and int(line[1:]) > 0:
            line += b"".join(self.reply() for _ in range(int(line[1:])))
        return line


def command(draw: random.Random) -> list[str]:
    """One write, of any kind that there is."""
    key, other = draw.choice(KEYS), draw.choice(KEYS)
    number = str(draw.choice([0, 1, -7, 100, 2**62, 9_223_372_036_854_775_807]))
    value = draw.choice([number, "", "x" * draw.randrange(40), "3.25", "a\r\nb", "0" * 300])
    seconds = str(draw.choice([-1, 0, 100, 1_000_000]))
    condition = draw.choice([[], ["NX"], ["XX"], ["GT"], ["LT"]])
    soon = str(int(time.time() * 1000) + draw.randrange(3000))
    life = draw.choice([[], ["EX", "900"], ["PX", "1"], ["PXAT", "4102444800000"], ["PXAT", soon], ["KEEPTTL"]])
    return draw.choice([
        ["SET", key, value, *life, *draw.choice([[], ["NX"], ["XX"], ["GET"], ["IFEQ", value]])],
        ["SETNX", key, value], ["SETEX", key, "50", value], ["PSETEX", key, "2", value], ["GETSET", key, value],
        ["GETDEL", key], ["GETEX", key, *draw.choice([[], ["EX", "70"], ["PERSIST"]])], ["APPEND", key, value],
        ["SETRANGE", key, str(draw.randrange(50)), value], ["SETBIT", key, str(draw.randrange(999)), "1"],
        ["INCR", key], ["DECR", key], ["INCRBY", key, number], ["DECRBY", key, number],
        ["INCRBYFLOAT", key, draw.choice(["0.1", "1e20", "-3", "5.0e3"])],
        ["MSET", key, value, other, number], ["MSETNX", key, value, other, number],
        ["MSETEX", "2", key, value, other, number, "EX", "90"],
        ["DEL", key, other], ["UNLINK", key], ["DELEX", key, "IFEQ", value],
        ["EXPIRE", key, seconds, *condition], ["PEXPIRE", key, seconds, *condition],
        ["EXPIREAT", key, "4102444800", *condition], ["PEXPIREAT", key, "1", *condition], ["PERSIST", key],
        ["COPY", key, other, *draw.choice([[], ["REPLACE"]])], ["RENAME", key, other], ["RENAMENX", key, other],
    ])


def write(connection: Connection, draw: random.Random, turns: int, put: Callable[[int], None]) -> None:
    """Commands alone, in pipelines, in transactions and in a session. Wall clocks are set meanwhile."""
    session = re.sub(rb"\D", b"", connection.send(["SESSION", "OPEN"])[0].split(b"\r\n")[-2]).decode()
    for turn in range(1, turns + 1):
        connection.send(command(draw))
        connection.send(*(command(draw) for _ in range(draw.randrange(2, 9))))
        connection.send(["ONCE", session, str(turn), str(max(0, turn - 4)), *command(draw)])
        watched = draw.choice(KEYS)
        connection.send(["WATCH", watched])
        queued = [command(draw) for _ in range(draw.randrange(1, 5))]
        connection.send(["MULTI"], *queued, ["GET", watched], ["RANDOMKEY"], ["EXEC"])
        script = f"redis.call('publish', 'news', {turn % 7}) return redis.call(unpack(ARGV))"
        connection.send(["EVAL", script, "0", *command(draw)], ["SPUBLISH", "news", "golden"])
        connection.send(["MULTI"], command(draw), ["EVAL", script, "0", *command(draw)], ["EXEC"])
        connection.send(["SCRIPT", "FLUSH"] if turn == 9 else ["SCRIPT", "LOAD", f"return {turn % 3}"])
        if turn % 6 == 0:
            limit, policy = str(draw.randrange(800, 2500)), draw.choice(["noeviction", "volatile-ttl"])
            connection.send(["CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy])
            user = f"user{turn}"
            connection.send(["ACL", "SETUSER", user, "on", ">golden", "~*", "+@all"], ["AUTH", user, "golden"])
            own = connection.send(["SESSION", "OPEN", "nonce"])[0][1:-2].decode()
            connection.send(*(["ONCE", each, "1", "0", *command(draw)] for each in (own, session)))
            connection.send(["RESET"], ["ACL", "DELUSER", f"user{turn - 12}"])
        if turn == turns // 2:
            connection.send(["FLUSHALL"])
        if turn % 15 == 0:
            # The cluster follows within two seconds.
            put(draw.choice([-3600, -1, 0, 2]))
            time.sleep(2)
    connection.send(["SESSION", "CLOSE", session])


def drawn(lines: str, draw: random.Random) -> list[list[str]]:
    filled = re.sub("[#?]", lambda sign: str(draw.randrange(10 if sign[0] == "#" else 2)), lines)
    return [line.split() for line in re.split("[;\n]", filled)]


def write_level_1(connection: Connection, draw: random.Random) -> None:
    """Collections, small and large, and for some turns as a full cache."""
    connection.send(["CONFIG", "SET", "maxmemory", "1gb"], ["FUNCTION", "LOAD", LIBRARY])
    connection.send(["MEMBER", "PRIORITY", "1", "2"], ["SESSION", "KILL", "ALL"])
    many = [str(n) for n in range(1200)]
    large = ["HSET", "h1", *many], ["RPUSH", "l1", *many], ["SADD", "s1", *many], ["ZADD", "z1", *many]
    for turn, policy in enumerate(["", "", "allkeys-lru", "allkeys-lfu", "allkeys-random", "", ""]):
        limit = f"{60_000 // turn}" if policy else "1gb"
        connection.send(["CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy or "noeviction"])
        # Again after the evictions, so that the snapshot and the backup have them.
        if turn in (0, 5):
            connection.send(*large, ["SET", "text", "golden"])
        commands = drawn(LEVEL_1, draw)
        for batch in [[[it] for it in commands], [commands], [[["MULTI"], *commands, ["EXEC"]]]][turn % 3]:
            connection.send(*batch)
        payload = connection.send(["DUMP", "hlszxpb"[turn] + "0"])[0].split(b"\r\n", 1)[1][:-2]
        connection.send(["RESTORE", "restored", "90000", payload.decode("latin-1"), "REPLACE"])


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [each.getsockname()[1] for each in sockets]
    for each in sockets:
        each.close()
    return ports


def serve(quorate: str, *flags: str, env: dict[str, str] | None = None) -> subprocess.Popen[str]:
    """Starts a node, and waits until it accepts connections."""
    line = [quorate, "serve", "--cluster-name=golden", "--segment-bytes=64KiB", *flags]
    process = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=env)
    assert process.stdout and process.stdout.readline().startswith("ready ")
    return process


def stop(process: subprocess.Popen[str]) -> None:
    process.terminate()
    process.wait(timeout=30)


def keep(directory: str, into: Path) -> None:
    """Copies the files of a stopped node, except those that a start creates again."""
    shutil.rmtree(into, ignore_errors=True)
    shutil.copytree(directory, into, ignore=shutil.ignore_patterns("spare-*", "promises", "addresses", "lock", "*.log"))
    print(f"{into.name}: {', '.join(sorted(f'{file.name} ({file.stat().st_size})' for file in into.iterdir()))}")


def open_restored_session(port: int) -> str:
    """A restored cluster adds a base to its session ids, with an entry of cluster version 10."""
    session = int(Connection(port).send(["SESSION", "OPEN"])[0][1:])
    assert session > 1 << 32
    return str(session)


def restore_group(quorate: str, backup: Path, into: Path) -> None:
    """A group is restored from a backup that is older than a move. It keeps the keys that have moved, and drops them.

    The golden directories are those of a learner, because a restored node has a segment of 64 MiB.
    """

    def run(line: str) -> None:
        subprocess.run([quorate, *line.split()], check=True, stdout=subprocess.DEVNULL)

    def restore(file: object, name: str) -> subprocess.Popen[str]:
        run(f"snapshot restore {file} --into={root}/{name} --id=1 --peer={peer} --client={first}")
        return serve(quorate, f"--data-dir={root}/{name}", *flags)

    def follow() -> subprocess.Popen[str]:
        place = f"--cluster=1={peer}/{first},2={own_peer}/{own}", "--learner=yes"
        return serve(quorate, "--id=2", f"--data-dir={root}/learner", *place, "--snapshot-log-bytes=none")

    ports = free_ports(6)
    first, peer, second, other_peer, own, own_peer = (f"127.0.0.1:{it}" for it in ports)
    flags = "--id=1", f"--cluster=1={peer}/{first}", "--snapshot-log-bytes=none"
    with tempfile.TemporaryDirectory() as root:
        group = learner = restore(backup, "original")
        other = serve(quorate, "--id=1", f"--data-dir={root}/other", f"--cluster=1={other_peer}/{second}")
        try:
            for database in range(1, 16):
                Connection(ports[0]).send(["SELECT", str(database)], ["FLUSHDB"])
            run(f"shard create {first} --yes")
            once = ["ONCE", open_restored_session(ports[0]), "1", "0", "INCR", "restored:count"]
            assert Connection(ports[0]).send(once) == [b":1\r\n"]
            run(f"shard add {second} --connect={first}")
            run(f"snapshot save {root}/old --group=0 --connect={first}")
            run(f"shard move 0-8191 --to=1 --connect={first}")
            stop(group)
            group = restore(f"{root}/old", "restored")
            learner = follow()
            run(f"member add 2={own_peer}/{own} --connect={first}")
            time.sleep(2)
            run(f"shard repair {first} --connect={second}")
            open_restored_session(ports[0])
            time.sleep(2)
            stop(learner)
            keep(f"{root}/learner", into / "repaired")
            learner = follow()
            time.sleep(2)
            run(f"call --connect={own} BGSAVE")
            time.sleep(2)
            run(f"shard drop 0 --connect={first}")
            run(f"shard move 0-8191 --to=0 --connect={first}")
            time.sleep(2)
            stop(learner)
            keep(f"{root}/learner", into / "dropped")
        finally:
            for process in group, learner, other:
                process.kill()


def move_slots(quorate: str, port: int, root: str) -> None:
    """The cluster becomes a group, and its keys move to another one and back. One takes several pieces."""
    connection, (client, peer) = Connection(port), free_ports(2)
    for database in range(1, 16):
        connection.send(["SELECT", str(database)], ["FLUSHDB"], ["SELECT", "0"])
    connection.send(["SETRANGE", "long", "400000", "x"])
    place = "--id=1", f"--data-dir={root}/other", f"--cluster=1=127.0.0.1:{peer}/127.0.0.1:{client}"
    command = [quorate, "serve", "--cluster-name=other", *place]
    other = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        first, second = f"127.0.0.1:{port}", f"127.0.0.1:{client}"
        for line in f"create {first} --yes", f"add {second}", "move 0-16383 --to=1", "repair", "remove 1":
            shard = [quorate, "shard", *line.split(), "--connect", first]
            subprocess.run(shard, check=True, stdout=subprocess.DEVNULL)
            connection.send(["INCR", "n"])
            Connection(client).send(["PUBLISH", "news", "golden"])
    finally:
        other.kill()
        other.wait()


def record(quorate: str, name: str, into: Path) -> None:
    nodes, kept, flags = CLUSTERS[name]
    ports = free_ports(2 * nodes)
    clients, peers = ports[:nodes], ports[nodes:]
    members = ",".join(f"{n + 1}=127.0.0.1:{peers[n]}/127.0.0.1:{clients[n]}" for n in range(nodes))
    with tempfile.TemporaryDirectory() as root:
        shim, ahead = f"{root}/shim.so", Path(root, "ahead")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", shim, SHIM], check=True)
        ahead.write_bytes(struct.pack("q", 0))
        clock = {**os.environ, "LD_PRELOAD": shim, "CLOCK_AHEAD": str(ahead)}

        def put(seconds: int) -> None:
            with ahead.open("r+b") as file:
                file.write(struct.pack("q", seconds))

        def start(node: int) -> subprocess.Popen[str]:
            place = f"--id={node}", f"--data-dir={root}/{node}", f"--cluster={members}"
            return serve(quorate, *place, *flags, env=clock)

        running = [start(node) for node in range(1, nodes + 1)]
        write(Connection(clients[kept - 1]), random.Random(name), 40, put)
        write_level_1(Connection(clients[kept - 1]), random.Random(name))
        Connection(clients[kept - 1]).send(*drawn("\n".join([LEVEL_2] * 3), random.Random(name)))
        Connection(clients[kept - 1]).send(*drawn("\n".join([LEVEL_3] * 3), random.Random(name)))
        for words in drawn(LEVEL_4, random.Random(name)):
            Connection(clients[kept - 1]).send(words)
        # The random settings may end at the true time, but the test wants a cluster whose two clocks differ.
        put(-7200)
        time.sleep(3)
        Connection(clients[kept - 1]).send(["INCR", "n"])
        if name == "group":
            move_slots(quorate, clients[0], root)
        if name == "snapshot":
            save = [quorate, "snapshot", "save", f"{into}/backup.qs", f"--connect=127.0.0.1:{clients[0]}"]
            subprocess.run(save, check=True, stdout=subprocess.DEVNULL)
        if nodes > 1:
            at = f"127.0.0.1:{clients[0]}"
            stop(running[2])
            shutil.rmtree(f"{root}/3")
            running[2] = start(3)
            voters = before = Connection(clients[0]).send(["MEMBER", "LIST"])[0]
            while voters == before or voters.count(b"voter") < nodes:
                time.sleep(0.5)
                voters = Connection(clients[0]).send(["MEMBER", "LIST"])[0]
            subprocess.run([quorate, "member", "remove", "3", "--connect", at], check=True, stdout=subprocess.DEVNULL)
            write(Connection(clients[kept - 1]), random.Random(name + "again"), 5, put)
        for process in running:
            stop(process)
        keep(f"{root}/{kept}", into / name)


def main() -> None:
    quorate = sys.argv[1]
    into = Path(sys.argv[2])
    for name in CLUSTERS:
        record(quorate, name, into)
    restore_group(quorate, into / "backup.qs", into)


if __name__ == "__main__":
    main()
