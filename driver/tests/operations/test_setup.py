"""The manual's walk from three empty machines. Each has its own network, host name, /etc, /var and /usr/local."""

import os
import re
import sys

import pytest
from cluster import BINARY, ROOT
from nodes import until
from recipe import REHEARSALS, rehearsal
from tls import group, run

pytestmark = pytest.mark.long

STAND_INS = {
    "ssh": """#!/bin/sh
host=${1#root@}; shift; umask 022
exec nsenter -t "$(cat "$WORLD/$host.pid")" -m -n -u sh -c "$*"
""",
    "systemctl": f"""#!{sys.executable}
import os, re, select, shlex, signal, subprocess, sys
if sys.argv[1] == "stop":
    process = os.pidfd_open(int(open("/var/lib/quorate/node/lock").read()))
    signal.pidfd_send_signal(process, signal.SIGTERM)
    select.select([process], [], [])
    sys.exit()
unit = open("/etc/systemd/system/" + sys.argv[-1]).read()
values = lambda name: re.findall("^" + name + "=(.*)", unit, re.M)
for line in values("ExecStart"):
    [user], [state] = values("User"), values("StateDirectory")
    subprocess.check_call(["install", "-d", "-o", user, "-m", "700", "/var/lib/" + state])
    start = subprocess.check_call if values("Type") == ["oneshot"] else subprocess.Popen
    start(shlex.split(line.replace("%%", "%")), user=user, group=user, extra_groups=[], cwd="/")
""",
    # As on Debian, a machine's own name leads to 127.0.1.1.
    "boot": """#!/bin/sh -e
hostname $1; ip link set lo up; mkdir $WORLD/$1; mount -t tmpfs none $WORLD/$1
for tree in /etc /var /usr/local; do
  own=$WORLD/$1$tree; mkdir -p $own/upper $own/work
  mount -t overlay none -o lowerdir=$tree,upperdir=$own/upper,workdir=$own/work $tree
done
sed "s/.* $1/127.0.1.1 $1/" $WORLD/hosts > /etc/hosts
echo $$ > $WORLD/$1.pid; exec sleep 300
""",
}

BEFORE = """
# Each machine's /var is an overlay.
export QUORATE_MAY_LOSE_DATA=yes
export WORLD=$PWD PATH=$PWD/bin:/usr/local/bin:$PATH no_proxy='*'
for n in 1 2 3; do echo 10.9.0.$n db$n; done > hosts; mount --bind hosts /etc/hosts
ip link set lo up; ip link add wire address 02:00:00:00:00:09 up type bridge; ip addr add 10.9.0.9/24 dev wire
for n in 1 2 3; do
  unshare -m -n -u boot db$n &
  until [ -s db$n.pid ]; do sleep 0.1; done
  ip link add to$n master wire up type veth peer name wire netns $!
  ssh db$n "ip addr add 10.9.0.$n/24 dev wire; ip link set wire up"
done
cd desk
"""

AFTER = """
prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=127.0.0.1:9090 2>/dev/null &
until promtool query instant http://127.0.0.1:9090 'sum(quorate_keys)' 2>&1 | grep '=> 3'; do sleep 1; done
ssh db1 quorate serve --id 1 --data-dir /var/d --cluster-name a --cluster 1=db1:1/db1:2,2=db2:1/db2:2 --check
./quorate serve --id 1 --data-dir d --cluster-name b --cluster 1=10.9.0.9:7201/10.9.0.9:7101 --insecure \
  --segment-bytes 1MiB &
./quorate init --connect 10.9.0.9:7101
until ./quorate status | grep '10.9.0.9:7101.*leader'; do sleep 0.2; done
"""


def test_the_walk_leads_to_a_watched_cluster_with_a_backup(tmp_path):
    (tmp_path / "bin").mkdir()
    for name, text in STAND_INS.items():
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    run("env", f"QUORATE={BINARY}", os.path.join(ROOT, "dist/archive.sh"), tmp_path / "desk", check=True)
    restore = (REHEARSALS / "restore.sh").read_text()
    script = "trap 'echo ended with $?; wait' EXIT" + BEFORE + rehearsal("setup") + restore + AFTER
    with group(["unshare", "-m", "-n", "sh", "-ec", script], tmp_path) as log:
        until(lambda: "ended with" in log.read_text(), 120)
        said = log.read_text()
        assert "ended with 0" in said and len(re.findall(r"^db\d:7101 .* running", said, re.M)) == 3
        assert "keys      1\n" in said and said.count("db1 is 127.0.1.1 on this machine") == 1
        assert re.search(r"^  chown -R [1-9]\d*:\d+ /var/lib/quorate/node$", said, re.M)
