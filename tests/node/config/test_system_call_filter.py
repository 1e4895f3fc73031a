"""A node lives under the filter of Debian's redis-server.service, which kills for a forbidden call."""

import ctypes.util
import os
import shutil
import subprocess
import sys

import pytest

from tests.support.oracle import NodeServer

UNDER_FILTER = """
import ctypes, os, sys
ALLOW, KILL = 0x7FFF0000, 0x80000000
seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p
rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
for name in sys.argv[1].split():
    if (number := seccomp.seccomp_syscall_resolve_name(name.encode())) >= 0:
        assert seccomp.seccomp_rule_add(rules, KILL, number, 0) == 0
assert seccomp.seccomp_load(rules) == 0
os.execv(sys.argv[2], sys.argv[2:])
"""

pytestmark = pytest.mark.skipif(
    not shutil.which("systemd-analyze") or not ctypes.util.find_library("seccomp"),
    reason="systemd is not installed",
)


def calls_of(*groups):
    lines = subprocess.check_output(["systemd-analyze", "syscall-filter", *groups], text=True).splitlines()
    names = {line.strip() for line in lines if line.startswith(" ") and "#" not in line}
    inner = {name for name in names if name.startswith("@")}
    return names - inner | (calls_of(*inner) if inner else set())


def filtered(calls):
    return [sys.executable, "-c", UNDER_FILTER, " ".join(calls)]


class FilteredNode(NodeServer):
    def command(self, directory):
        return [*filtered(calls_of("@privileged", "@resources")), *super().command(directory)]


@pytest.mark.extended
def test_a_node_writes_its_files(tmp_path):
    (file := tmp_path / "node.conf").write_text("appendonly yes\n")
    if os.geteuid() == 0:
        os.chown(file, 1, 1)
    with FilteredNode("--config", str(file)) as node, node.connect() as wire:
        for words in (
            "SET a 1",
            "SET b 1",
            "SAVE",
            "CONFIG SET maxclients 15000",
            "FT.CREATE i SCHEMA t TEXT",
        ):
            assert wire.call(*words.encode().split()) == b"+OK\r\n"
        assert wire.call(b"CONFIG", b"REWRITE") == b"+OK\r\n"
        assert wire.call(b"WAITAOF", b"1", b"0", b"0") == b"*2\r\n:1\r\n:0\r\n"


def test_only_the_forbidden_call_is_given_up():
    script = "from node.config.system_call_filter import is_permitted as p\n"
    script += "print(p('chown'), p('sched_setaffinity'))"
    words = [*filtered(calls_of("@chown")), sys.executable, "-c", script]
    assert subprocess.check_output(words, text=True) == "False True\n"
