"""The commands of the manual."""

import re
import subprocess

import pytest
from cluster import BINARY, free_ports
from nodes import quorate, until
from recipe import rehearsal
from tls import group


@pytest.mark.parametrize(
    "page, expected",
    [
        ("users", "no permissions to run the 'flushall'"),
        ("backup", "compared 1 keys: no difference"),
        ("operations", "ok caught-up"),
        ("recovery", "imported 2 keys"),
        ("shards", "added group 4"),
        ("scripts", "OK\n0\n1\n"),
    ],
)
def test_the_commands_of_a_page_run(page, expected, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORATE_SEGMENT_BYTES", "1MiB")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    ports = free_ports(9)
    script = re.sub(r"\b7([123])0(\d)", lambda m: str(ports[3 * int(m[1]) + int(m[2]) - 4]), rehearsal(page))
    with group(["sh", "-ec", "trap 'echo ended with $?; wait' EXIT\n" + script], tmp_path) as log:
        until(lambda: "ended with" in log.read_text(), 90)
        assert "ended with 0" in log.read_text() and expected in log.read_text()


def test_completions_and_the_manual_page_know_the_settings():
    script = (
        quorate("completions", "bash") + 'COMP_WORDS=(q serve); COMP_CWORD=2; _quorate "$0" --log; echo ${COMPREPLY[*]}'
    )
    assert subprocess.check_output(["bash", "-c", script, BINARY]) == b"--log-format --log-level\n"
    script += '; COMP_WORDS=(q member); _quorate "$0" pr; echo ${COMPREPLY[*]}'
    assert subprocess.check_output(["bash", "-c", script, BINARY]).endswith(b"\npromote priority\n")
    assert ".B \\-\\-max\\-clients N\n" in quorate("help", "--man")
