"""The drop-in's unit takes the place of Debian's redis-server.service, under a real systemd."""

import shlex
import sysconfig

import pytest

from chaos.hosts import HUB, ip, name
from tests.cluster.namespaces import machines
from tests.machines.machine import (
    COPY_REDIS_UNIT,
    PYTHON_FOLDER,
    REDIS_UNIT,
    ROOT,
    STAND_IN,
    Machine,
    Workstation,
    ssh_program,
)
from tests.support.waiting import wait_until

UNIT = "grapevine-drop-in"
KEYS = 200_000
# The unit hides the home directories, where this checkout and its packages may be.
INSTALL = f"""
mkdir -p /opt/grapevine/bin /opt/checkout /opt/packages
mount --bind {ROOT} /opt/checkout
mount --bind {sysconfig.get_path("purelib")} /opt/packages
cat >/opt/grapevine/bin/grapevine <<'END'
#!/bin/sh
PYTHONPATH=/opt/packages exec {PYTHON_FOLDER}/python3 /opt/checkout/grapevine.py "$@"
END
chmod 755 /opt/grapevine/bin/grapevine
{COPY_REDIS_UNIT}
echo 'requirepass secret' >>/etc/redis/redis.conf
systemctl enable --now redis-server
"""

pytestmark = [
    pytest.mark.machines,
    pytest.mark.skipif(STAND_IN or not REDIS_UNIT.exists(), reason="needs systemd and Debian's Redis"),
]


@pytest.fixture
def run(tmp_path):
    """Runs a script on a machine on which Redis serves."""

    def run(script):
        script = f"set -e; export REDISCLI_AUTH=secret; {script}"
        return station.run(f"ssh root@10.0.0.1 {shlex.quote(script)}", quiet=True).strip()

    (tmp_path / "wheels").mkdir()
    with machines(1):
        station = Workstation(tmp_path, {"ssh": ssh_program(tmp_path)})
        ip("-n", name(HUB), "addr", "add", "10.0.0.254/24", "dev", "br0")
        machine = Machine(1, tmp_path, tmp_path / "wheels")
        try:
            machine.boot()
            run(INSTALL)
            yield run
            print(run(f"journalctl --no-pager --output cat --unit {UNIT}"))
        finally:
            machine.destroy()


def test_no_write_is_lost_from_the_move_to_the_way_back(run):
    def show(what):
        return run(f"systemctl show --value --property {what} {UNIT}")

    run(f"""redis-cli eval "for i = 1, {KEYS} do redis.call('set', i, i) end" 0""")
    page = (ROOT / "docs/reference/drop-in.md").read_text()
    run("cd /opt/checkout" + page.partition("## Starting at boot")[2].split("```")[1])
    assert run("redis-cli ping; redis-cli dbsize; redis-cli incr count").split() == ["PONG", str(KEYS), "1"]
    assert run("cat /run/redis/redis-server.pid") == show("MainPID")

    assert run(f"systemctl restart {UNIT}; redis-cli ping; redis-cli incr count").split() == ["PONG", "2"]

    for count, ending in enumerate(("kill -9 {}", "redis-cli shutdown"), 3):
        pid = show("MainPID")
        run(ending.format(pid))
        wait_until(lambda pid=pid: show("MainPID") not in (pid, "0") and show("SubState") == "running")
        assert run("redis-cli incr count") == str(count)

    run(f"systemctl stop {UNIT}")
    assert (show("Result"), run("pgrep --uid redis || true")) == ("success", "")
    assert run("systemctl start redis-server; redis-cli get count") == "4"
