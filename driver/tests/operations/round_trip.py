"""Moves all types in three databases from each server into Quorate, and out again into each server.

usage: round_trip.py SERVER [SERVER ...]      paths of redis-server or valkey-server; QUORATE names the build

Each server makes an RDB file, an AOF that begins with one, and an AOF of commands alone. After each import,
and after each export is loaded, all contents and deadlines must equal those of the source.
"""

import contextlib
import itertools
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "clients"))

from cluster import free_ports
from nodes import Client, Nodes, quorate, until

DATABASES = (0, 1, 15)

# Each deadline is this date and some whole seconds.
DATE = 4_102_444_800_123

# Integers of every width that a packed encoding has, and texts that only look like integers.
INTEGERS = [sign * (1 << bits) + step for bits in (0, 4, 7, 12, 15, 23, 31, 62) for sign in (1, -1) for step in (-1, 0)]
TEXTS = [b"", b"007", b"-0", b"+1", b"\xff\x00\r\n", "é".encode(), b"x" * 63, b"y" * 64]
SCORES = ["-inf", "inf", "0.1", "-1e300", "5e-324", "1.7976931348623157e308", "9007199254740993", "-3", "1e17"]

# Commands that follow the base of an AOF. A server that lacks one refuses it.
CHANGES = f"""RPUSH q a b c d e f g h; LPUSH q z; LPOP q; RPOP q; LSET q 1 B; LINSERT q BEFORE c C; LREM q 0 d
LTRIM q 0 -2; RPOPLPUSH q r; LMOVE q r LEFT RIGHT; BLPOP none q 0; BRPOPLPUSH q r 0; BLMPOP 0 1 r LEFT COUNT 1
SORT list:large ALPHA DESC LIMIT 3 200 STORE sorted; SADD t 1 2 3 4 5 6; SPOP t; SPOP t 2; SADD u 3 9; SMOVE u t 9
SUNIONSTORE union set:large t; SINTERSTORE inter set:large set:integers; SDIFFSTORE diff set:texts t; SPOP set:large 9
ZADD y 1 a 2 b 3 c 4 d 5 e 6 f; ZINCRBY y 0.1 a; ZADD y XX INCR 0.2 b; ZPOPMAX y; BZPOPMAX y 0; ZREM y c
ZUNIONSTORE zunion 2 y zset:large WEIGHTS 0.3 2; ZRANGESTORE zrange zset:large 5 300; ZREMRANGEBYRANK zrange 1 9
PFADD seen a b c; PFCOUNT seen seen; PFMERGE all seen; GEOADD near 1 2 a 1.1 2 b; GEORADIUS near 1 2 5 km STORE nearer
GEOADD places 13.361389 38.115556 a; HSET g a 1 b 2 c 3 d 4; HINCRBY g a 2; HINCRBYFLOAT g b 0.25; HDEL g c
HSETEX g PXAT {DATE} FIELDS 2 e 5 f 6; HINCRBYFLOAT g e 1.5; HGETDEL g FIELDS 1 d; HGETEX g PERSIST FIELDS 1 f
HGETEX g PXAT {DATE + 1000} FIELDS 1 a; HSET w a 1 b 2; HPEXPIRE w 300 FIELDS 2 a b; HPERSIST w FIELDS 1 a
RPUSH brief a; PEXPIRE brief 300; RPUSH brief b; SORT brief ALPHA STORE lasting; RPUSH gone a; LPOP gone; INCR gone
RPUSH job a; PEXPIREAT job {DATE}; SET job v KEEPTTL; RENAME hash:large renamed; COPY renamed copied DB 15
MOVE y 1; SWAPDB 0 1; SELECT 7; SADD flushed a; FLUSHDB; SELECT 15; MULTI; DEL list:small; SADD list:small a; EXEC"""

# The same for streams. A server's own AOF forgets pending entries that are gone, so these come behind its base.
STREAM_CHANGES = """XADD stream:large MAXLEN ~ 4000 * a b; XDEL stream:large 2003-0; XACK stream:large g 2004-0
XGROUP CREATE stream:large h 4000-0; XREADGROUP GROUP h c COUNT 5 STREAMS stream:large >
XCLAIM stream:large g d 0 2005-0 RETRYCOUNT 7; XGROUP CREATE stream:empty g $ MKSTREAM; XTRIM stream:small MAXLEN 0"""

# The type, the deadline and the contents of each key of each database, and the deadlines of fields.
Keys = dict[tuple[int, bytes], tuple[str, int, object]]
Fields = dict[tuple[int, bytes, bytes], int]


@contextlib.contextmanager
def server(path: str, directory: Path, *flags: str, port: int = 0) -> Iterator[Client]:
    port = port or free_ports(1)[0]
    line = [path, "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", str(directory), *flags]
    process = subprocess.Popen(line, stdout=subprocess.DEVNULL)
    try:
        until(lambda: process.poll() is not None or Client(port)("PING") == "+PONG")
        assert process.poll() is None, f"{path} does not start in {directory}"
        yield Client(port)
    finally:
        process.kill()
        process.wait()


def send(client: Client, line: str, *more: object) -> None:
    """Only a command that the server lacks may fail."""
    reply = str(client(line, *more))
    assert not reply.startswith("-") or "unknown command" in reply or reply[1].isdigit(), (line, reply)


def has_field_deadlines(client: Client) -> bool:
    return "unknown command" not in client("HPEXPIRETIME")


def fill(client: Client) -> None:
    draw = random.Random(1)
    send(client, "FUNCTION LOAD", "#!lua name=moved\nredis.register_function('moved', function() return 7 end)")
    for db in DATABASES:
        send(client, "SELECT", db)
        many = [draw.choice([str(n).encode(), b"%d:" % n + draw.randbytes(n % 50)]) for n in range(5000)]
        long = [draw.randbytes(n) for n in (253, 254, 4095, 4096, 16377, 16378, 16379, 16384, 450_000)]
        sizes: dict[str, list[object]] = {"small": [db], "texts": [*TEXTS], "integers": [*INTEGERS]}
        sizes |= {"short": [1, -2], "medium": [*many[:600]]}
        # These take several commands to import.
        sizes |= {"large": [*many], "long": [*long, b"z" * 99_999]} if db == 0 else {}
        for n, (size, names) in enumerate(sizes.items()):
            scores = itertools.cycle(SCORES if size != "large" else [repr(draw.random()) for _ in names])
            send(client, f"SET string:{size}", names[-1])
            send(client, f"RPUSH list:{size}", *names, *names[:3])
            send(client, f"SADD set:{size}", *names)
            send(client, f"ZADD zset:{size}", *itertools.chain(*zip(scores, names, strict=False)))
            for key in "hash", "expiring":
                send(client, f"HSET {key}:{size}", *itertools.chain(*zip(names, names[::-1], strict=True)))
            for m in range(0, min(len(names), 40) if has_field_deadlines(client) else 0, 2):
                send(client, f"HPEXPIREAT expiring:{size}", DATE + m * 1000, "FIELDS", len(names[m::40]), *names[m::40])
            for key in ("string", "list", "set", "zset", "hash", "expiring")[(n + db) % 2 :: 2]:
                send(client, f"PEXPIREAT {key}:{size}", DATE + n * 1000)
        send(client, "SADD", b"\xff\x00", "a binary key")


def fill_streams(client: Client) -> None:
    send(client, "SELECT 0")
    send(client, "XADD stream:small 18446744073709551615-7 f v")
    # The servers cannot read each other's form of 16,378 bytes.
    for n, word in enumerate([*TEXTS, *INTEGERS, *(b"w" * n for n in (122, 123, 16377, 16379, 450_000))]):
        send(client, f"XADD stream:texts {n + 1}-{99 - n}", "f", word, *[word, ""] * (n % 3 // 2))
    for n in range(5000):
        send(client, f"XADD stream:large {n + 1}-0 n {n}")
    for key in "stream:small", "stream:large":
        send(client, f"XGROUP CREATE {key} g 0")
        send(client, f"XREADGROUP GROUP g c COUNT 2500 STREAMS {key} >")
    send(client, f"PEXPIREAT stream:large {DATE}")


def stream(client: Client, key: bytes) -> object:
    """Without when consumers were seen, which an import loses, and `entries-read`, which an AOF may lack."""

    def fields(flat: list, names: str) -> list:
        return [dict(zip(flat[::2], flat[1::2], strict=True)).get(name.encode()) for name in names.split()]

    full = client("XINFO STREAM", key, "FULL", "COUNT", 0)
    *head, groups = fields(full, "last-generated-id max-deleted-entry-id entries-added entries groups")
    groups = [fields(group, "name last-delivered-id pending consumers") for group in groups]
    return head, [(*group, [fields(it, "name pending") for it in consumers]) for *group, consumers in groups]


def change(client: Client) -> None:
    send(client, "SELECT 0")
    for line in STREAM_CHANGES.replace("\n", ";").split(";") if client("EXISTS stream:large") else []:
        send(client, line)
    for line in CHANGES.replace("\n", ";").split(";"):
        send(client, line)
    send(client, "SELECT 1")
    send(client, "RESTORE restored", DATE, client("DUMP expiring:texts"), "ABSTTL")
    time.sleep(0.4)


def deadline(client: Client, key: bytes) -> int:
    if isinstance(date := client("PEXPIRETIME", key), int):
        return date
    # Redis 6 tells only what is left.
    left = client("PTTL", key)
    return -1 if left < 0 else DATE + int(round(time.time() * 1000 + left - DATE, -3))


def state(client: Client) -> tuple[Keys, Fields]:
    keys: Keys = {}
    fields: Fields = {}
    for db in range(16):
        if "cluster mode" in (reply := client("SELECT", db)) or "out of range" in reply:
            break
        assert reply == "+OK"
        for key in client("KEYS *"):
            contents: object
            match kind := client("TYPE", key):
                case "+string":
                    contents = client("GET", key)
                case "+list":
                    contents = client("LRANGE", key, 0, -1)
                case "+set":
                    contents = sorted(client("SMEMBERS", key))
                case "+zset":
                    flat = client("ZRANGE", key, 0, -1, "WITHSCORES")
                    contents = list(zip(flat[::2], map(float, flat[1::2]), strict=True))
                case "+stream":
                    contents = stream(client, key)
                case _:
                    # Valkey shows an expired field for a while.
                    flat = client("HGETALL", key)
                    names = flat[::2]
                    dates = [-1] * len(names)
                    if has_field_deadlines(client):
                        dates = client("HPEXPIRETIME", key, "FIELDS", len(names), *names)
                    contents = sorted(it[:2] for it in zip(names, flat[1::2], dates, strict=True) if it[2] != -2)
                    fields |= {(db, key, name): at for name, at in zip(names, dates, strict=True) if at > 0}
            keys[db, key] = (kind, deadline(client, key), contents)
    return keys, fields


def compare(what: str, client: Client, keys: Keys, fields: Fields) -> None:
    found, found_fields = state(client)
    wrong = [key for key in keys.keys() | found.keys() if keys.get(key) != found.get(key)]
    assert not wrong, f"{what}: these keys differ: {wrong}"
    assert found_fields == fields, f"{what}: the deadlines of fields differ"
    print(f"{what}: {len(keys)} keys and {len(fields)} deadlines of fields are equal", flush=True)


def dump(path: str, form: str, directory: Path, has_streams: bool) -> tuple[Path, Keys, Fields]:
    flags = [] if form == "RDB" else ["--appendonly", "yes", "--appendfsync", "no"]
    with server(path, directory, *flags, "--aof-use-rdb-preamble", "no" if form == "plain AOF" else "yes") as source:
        fill(source)
        if has_streams:
            fill_streams(source)
        if form != "RDB":
            send(source, "BGREWRITEAOF")
            until(lambda: b"aof_rewrite_in_progress:0" in source("INFO"))
        change(source)
        send(source, "SAVE")
        keys, fields = state(source)
    names = ["dump.rdb"] if form == "RDB" else ["appendonlydir", "appendonly.aof"]
    return next(directory / name for name in names if (directory / name).exists()), keys, fields


def restore_each_key(path: str, what: str, nodes: Nodes, has_streams: bool) -> None:
    """DUMP at the server and RESTORE here. Then back, without what each server stores in its own way."""
    with tempfile.TemporaryDirectory() as empty, server(path, Path(empty)) as source:
        fill(source)
        if has_streams:
            fill_streams(source)
        ours, (keys, fields) = nodes.connect(), state(source)
        send(ours, "FLUSHALL")
        for origin, target, way in (source, ours, "Quorate"), (ours, source, "Quorate -> back"):
            for (db, key), (_, date, _) in keys.items():
                send(origin, "SELECT", db)
                send(target, "SELECT", db)
                payload = origin("DUMP", key)
                assert "checksum are wrong" in target("RESTORE", key, 0, b"x" + payload, "REPLACE")
                if target is ours or "Valkey" not in what or not key.startswith(b"expiring"):
                    send(target, "RESTORE", key, max(date, 0), payload, "REPLACE", "ABSTTL")
            compare(f"{what}, DUMP -> {way}", target, keys, fields)


def main(paths: list[str]) -> None:
    names = {path: " ".join(subprocess.check_output([path, "--version"], text=True).split()[:3]) for path in paths}
    # Redis 6 does not load the streams of an export.
    has_streams = not any("v=6." in name for name in names.values())
    dialects = {}
    for path in paths:
        with tempfile.TemporaryDirectory() as empty, server(path, Path(empty)) as client:
            dialect = "valkey" if b"valkey_version" in client("INFO") else "redis"
            dialects[path] = dialect if has_field_deadlines(client) else "drop"
    with Nodes(1, "--election-timeout-ms=2000") as nodes:
        for source in paths:
            restore_each_key(source, names[source], nodes, has_streams)
        for source, form in itertools.product(paths, ["RDB", "AOF", "plain AOF"]):
            with tempfile.TemporaryDirectory() as name:
                work, out, what = Path(name), Path(name, "out"), f"{names[source]}, {form}"
                file, keys, fields = dump(source, form, work, has_streams)
                send(nodes.connect(), "FUNCTION FLUSH")
                send(nodes.connect(), "FLUSHALL")
                nodes.run("import", file)
                nodes.run("verify", file)
                compare(f"{what} -> Quorate", nodes.connect(), keys, fields)
                nodes.run("snapshot", "save", work / "backup")
                out.mkdir()
                for target in paths:
                    flags = [f"--field-deadlines={dialects[target]}"] if fields else []
                    quorate("export", work / "backup", "--format=rdb", out / "dump.rdb", *flags)
                    with server(target, out) as copy:
                        assert not has_streams or copy("FCALL moved 0") == 7
                        kept = {} if dialects[target] == "drop" else fields
                        compare(f"{what} -> Quorate -> {names[target]}", copy, keys, kept)
                quorate("export", work / "backup", "--format=json", work / "JSON")
                for own in ["JSON", "backup"] if form == "RDB" else []:
                    send(nodes.connect(), "FLUSHALL")
                    send(nodes.connect(), "FUNCTION FLUSH")
                    nodes.run("import", work / own, "--existing=keep")
                    assert not has_streams or nodes.connect()("FCALL moved 0") == 7
                    compare(f"{what} -> Quorate -> {own} -> Quorate", nodes.connect(), keys, fields)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
