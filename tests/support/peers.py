"""The servers that tests compare with. Each is asked for its version, because its file name proves nothing.

Most tests use SYSTEM, which is whatever `redis-server` is on this machine. A test of one version names that
version, and is skipped without it. `make peers` installs the versions that conda-forge has.
"""

import re
import shutil
import subprocess
from dataclasses import dataclass
from functools import cache

import pytest

SYSTEM = "redis-server"
# For each peer: the program that `make peers` installs, and the versions that count as this peer.
_PEERS = {
    SYSTEM: ("redis-server", "redis>=7.0 valkey"),
    "redis-5.0": ("redis-server-5.0", "redis>=5.0<6.0"),
    "redis-6.0": ("redis-server-6.0", "redis>=6.0<6.2"),
    "redis-6.2": ("redis-server-6.2", "redis>=6.2<7.0"),
    "redis-7.0": ("redis-server-7.0", "redis>=7.0<7.2"),
    "redis-7.4": ("redis-server-7.4", "redis>=7.4<8.0"),
    "redis-8": ("redis-server-8", "redis>=8.6<8.8"),
    "redis-8.8": ("redis-server-8.8", "redis>=8.8<8.10"),
    "valkey-8": ("valkey-server-8", "valkey>=8.0<9.0"),
    "valkey-9": ("valkey-server-9", "valkey>=9.1<9.2"),
}
USUAL = (SYSTEM, "redis-7.4", "redis-8", "valkey-8", "valkey-9")
# These take part only in tests that name them.
NEWEST = ("redis-8.8",)
OLDEST = ("redis-5.0", "redis-6.0", "redis-6.2")


def _numbers(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split(".")))


@dataclass(frozen=True)
class Version:
    product: str  # redis, valkey or memcached
    number: str

    def is_in(self, ranges: str) -> bool:
        """Whether one of these ranges holds it, as in "redis>=7.2<8.0 valkey"."""
        own = _numbers(self.number)
        for each in ranges.split():
            found = re.fullmatch(r"(redis|valkey|memcached)(?:>=([\d.]+))?(?:<([\d.]+))?", each)
            assert found, f"{each!r} is no range of versions"
            product, first, end = found.groups()
            if product == self.product and own >= _numbers(first or "0") and (not end or own < _numbers(end)):
                return True
        return False


@cache
def version_of(path: str) -> Version:
    """Asks a server, or a tool such as redis-cli, what it is."""
    output = subprocess.run([path, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.match(r"(redis|valkey|memcached|server)\D*(\d+\.\d+\.\d+)", output.lower())
    assert found, f"{path} --version names no peer: {output!r}"
    return Version("valkey" if found[1] == "server" else found[1], found[2])  # Valkey 7.2 says only "Server"


def _find(name: str) -> str:
    """The path of a peer or another program, or ''. The system's servers count as the peers that they are."""
    if name not in _PEERS:
        return shutil.which(name) or ""

    own, ranges = _PEERS[name]
    candidates = [own] if name == SYSTEM else [own, "redis-server", "valkey-server"]
    paths = filter(None, map(shutil.which, candidates))
    return next((path for path in paths if version_of(path).is_in(ranges)), "")


def _skip_reason(name: str) -> str:
    return f"{_PEERS[name][0] if name in _PEERS else name} is not on PATH (make peers)"


def program(name: str = SYSTEM) -> str:
    """The path of a peer or another program. Skips the running test without it."""
    return _find(name) or pytest.skip(_skip_reason(name))


def version(name: str = SYSTEM) -> Version:
    return version_of(program(name))


def needs(*names: str) -> pytest.MarkDecorator:
    """Skips a test, before its fixtures start, unless all these peers or other programs are installed."""
    missing = next((name for name in names if not _find(name)), "")
    return pytest.mark.skipif(bool(missing), reason=_skip_reason(missing))


def peers(*names: str) -> list:
    """Parameters for `parametrize`: the names of these peers, by default of the usual ones."""
    return [pytest.param(name, marks=[pytest.mark.oracle, needs(name)]) for name in names or USUAL]
