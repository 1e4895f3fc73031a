"""A redis.conf under a real node: what it asks for is so."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.peers import needs

# The other address is one more of the same machine, in a network of its own.
SCRIPT = """
ip link set lo up && ip addr add 198.51.100.1/32 dev lo || exit 77
"$0" -m node --config "$1/redis.conf"
while ! grep -qs ready "$1/log"; do sleep 0.1; done
redis-cli -p 7000 ping
redis-cli -h 198.51.100.1 -p 7000 ping 2>&1 | grep -o DENIED
redis-cli -p 7000 config set protected-mode no
redis-cli -h 198.51.100.1 -p 7000 ping
kill $(cat "$1/pid")
while [ -e "$1/pid" ]; do sleep 0.1; done
"""
FILE = (
    "port 7000\nbind 0.0.0.0\nprotected-mode yes\ndaemonize yes\ndir {0}\nlogfile {0}/log\npidfile {0}/pid\n"
)


@pytest.mark.slow
@needs("redis-cli")
@pytest.mark.extended
def test_a_protected_daemon(tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text(FILE.format(tmp_path))
    command = ["unshare", "--map-root-user", "--net", "sh", "-c", SCRIPT, sys.executable, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.returncode == 77 or "unshare" in done.stderr:
        pytest.skip(f"no network namespace with addresses here: {done.stderr}")
    assert done.stdout.split() == ["PONG", "DENIED", "OK", "PONG"], done.stderr
