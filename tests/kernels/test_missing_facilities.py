"""Where the kernel lacks a facility, a drop-in runs, or its start is refused in one line."""

import re
from fnmatch import fnmatch
from functools import partial

import pytest

from chaos.kernels import CAN_REFUSE
from client.ports import free_ports
from tests.kernels.drop_in_life import ROOT, grapevine, live
from tests.kernels.facilities import EVERYWHERE, OPTIONAL, REQUIRED, as_forbidden, without

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not CAN_REFUSE, reason="no filter for this processor")]

PRODUCT = ("node", "router", "gossip", "foundation", "client", "deploy", "manage", "console")
CONSTANT = re.compile(r"(?<=[ (.])_?((?:SO|TCP|IP|IPV6|MADV|F_OFD|PR)_[A-Z_0-9]+)\b")
CALL = re.compile(r"\b(?:SYS_|_libc\.)(\w+)")
FILE = re.compile(r'"(/(?:proc|sys)/[^" ]+)"')
# These are no facilities, or come with one that has a row.
OTHER_NAMES = {
    *("TCP_CLOSE", "TCP_CLOSE_WAIT", "PR_SET_MM_MAP", "/proc/self"),
    *("syscall", "prctl", "malloc", "sbrk", "futex", "gettid", "timer_settime", "timer_delete"),
}


def cases(table):
    """Each row as an old kernel answers, and each whole call also as an old container profile does."""
    for name, row in table.items():
        yield pytest.param(name, row, id=name)
        if as_forbidden(row) != row and not row.arguments:
            yield pytest.param(name, as_forbidden(row), id=f"{name}-forbidden")


def test_the_table_has_what_the_sources_name():
    suffixes = (".py", ".pyx", ".pxd")
    files = [path for each in PRODUCT for path in (ROOT / each).rglob("*") if path.suffix in suffixes]
    text = "\n".join(path.read_text() for path in files)
    named = {name for pattern in (CONSTANT, CALL, FILE) for name in pattern.findall(text)}

    rows = {*OPTIONAL, *REQUIRED, *EVERYWHERE, *OTHER_NAMES, "/proc/self/fd/*"} - {"/proc*"}
    assert {name for name in named if not any(fnmatch(name, row) for row in rows)} == set()


def test_a_drop_in_runs_without_all_that_is_optional(tmp_path):
    rows = [row for name, row in OPTIONAL.items() if name != "timer_create"]
    without(rows, tmp_path, partial(live, tmp_path, is_short=True))


@pytest.mark.long
@pytest.mark.parametrize("answer", ["unknown", "forbidden"])
def test_its_whole_life_without_all_that_is_optional(tmp_path, answer):
    rows = [as_forbidden(row) if answer == "forbidden" else row for row in OPTIONAL.values()]
    without(rows, tmp_path, partial(live, tmp_path, runs_scripts=False))


@pytest.mark.long
@pytest.mark.parametrize(("name", "row"), list(cases(OPTIONAL)))
def test_its_whole_life_without_one(tmp_path, name, row):
    without([row], tmp_path, partial(live, tmp_path, runs_scripts=name != "timer_create"))


@pytest.mark.extended
@pytest.mark.parametrize(("name", "row"), list(cases(REQUIRED)))
def test_a_start_without_what_is_required_is_refused_in_one_line(tmp_path, name, row):
    def start(environment):
        for words in (["up", "--drop-in"], ["node"], ["router"]):
            done = grapevine(environment, *words, "--port", free_ports(8)[0], "--dir", tmp_path / "data")
            [line] = (done.stdout + done.stderr).splitlines()
            assert done.returncode == 1
            assert re.match(r"/?[a-z]+", name)[0] in line
            assert not (tmp_path / "data").exists()

    without([row], tmp_path, start)
