"""`recover --until`, and the history that it reads."""

import datetime
import json
import re
import time
from pathlib import Path

from nodes import Nodes, Writers, quorate, restored, until

SMALL = "--segment-bytes=64KiB", "--snapshot-log-bytes=32KiB"


def contents(directory):
    return {it: (it.read_bytes(), it.stat().st_mtime_ns) for it in Path(directory).rglob("*") if it.is_file()}


def test_the_entry_before_a_flush_under_load_has_all_earlier_writes_and_no_later_one(tmp_path):
    with Nodes(3, *SMALL, "--history-seconds=3600") as nodes:
        own = nodes.leader()
        with Writers(nodes, 16) as writers:
            writers.go_on(5000)
            earlier = {it.encode() for it in writers.done[:]}
            assert nodes.connect(own % 3 + 1)("FLUSHALL") == "+OK"
            writers.go_on(5000)
        later = set(nodes.connect()("KEYS *"))
        index = int(until(lambda: re.search(r'"FLUSHALL" index=(\d+)', nodes.whole_log(own)))[1])
        until(lambda: int(nodes.info(own)["snapshot_index"]) > index)
        nodes.stop(own)
        source, before = f"--data-dir={nodes.data_dir(own)}", contents(nodes.data_dir(own))

        assert "from index 1 " in quorate("recover", source, "--until", index - 1, "--backup", tmp_path / "b")
        assert "has 0 keys" in quorate("recover", source, "--until", index, "--dry-run")
        with restored(tmp_path / "b", 1) as back:
            found = set(back.connect()("KEYS *"))
        assert earlier <= found == {it.encode() for it in writers.done} - later
        print(f"{len(found)} writes before the flush are there, and none of {len(later)} after it")
        assert "inside the old" in quorate("recover", source, "--backup", nodes.data_dir(own) + "/b", code=2)
        assert contents(nodes.data_dir(own)) == before

        first = min(Path(nodes.data_dir(own), "history").glob("segment-*"))
        first.write_bytes(first.read_bytes()[:3000])
        assert ", and from index" in quorate("recover", source, "--until=200", "--dry-run", code=2)
        assert f"has {len(found)} keys" in quorate("recover", source, "--until", index - 1, "--dry-run")


def test_a_time_becomes_a_new_cluster_and_history_ends_with_its_setting():
    with Nodes(1, *SMALL, "--history-seconds=3600", "--log-format=json") as nodes:
        nodes.run("put", "k", "good")
        time.sleep(1)
        moment = datetime.datetime.now(datetime.timezone(datetime.timedelta(hours=-5))).isoformat()
        time.sleep(1)
        nodes.connect()("EVAL", "redis.call('flushdb')", 0)
        line = until(lambda: re.search(".*applied command.*", nodes.whole_log(1)))[0]
        assert json.loads(line)["audit"]["index"] > 1
        nodes.kill(1)
        nodes.start(1)
        with Writers(nodes, 4) as writers:
            writers.go_on(2000)
        nodes.stop(1)
        old = Path(nodes.data_dir(1)).rename(nodes.dir + "/old")
        for wrong in "2001-01-01T00:00Z", "2001-01-01T00:00", "99999999", "0":
            assert "--until" in quorate("recover", "--data-dir", old, "--until", wrong, "--dry-run", code=2)
        quorate("recover", "--data-dir", old, "--until", moment, "--into", nodes.data_dir(1), "--yes")
        nodes.start(1)
        assert nodes.run("get", "k") == "good\n" and nodes.connect()("DBSIZE") == 1

        history = Path(nodes.data_dir(1), "history")
        for limit in "history-bytes 1", "history-seconds 1":
            assert nodes.connect()("CONFIG SET history-bytes 0") == "+OK"
            with Writers(nodes, 4):
                until(lambda: any(history.glob("*")))
            assert nodes.connect()(f"CONFIG SET {limit}") == "+OK"
            until(lambda: not any(history.glob("*")))
        assert nodes.whole_log(1).count("the history is shorter") == 1
