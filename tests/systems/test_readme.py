"""The commands of the README and of install.md, word for word, as an ordinary user on a bare Debian."""

import os
import shlex
import signal
import subprocess

import pytest

from chaos.launching import ServerProcess
from tests.support.pages import ROOT, blocks_of, section_of
from tests.support.waiting import wait_until
from tests.systems.debian import HOME, SUITES, USER_ID, bare_machine

pytestmark = pytest.mark.systems

CLONE = "grapevine"
INSTALL = "docs/start/install.md"
FIRST_START_S = 1800
START = blocks_of(section_of("README.md", "Grapevine"))[0].splitlines()[0]


@pytest.fixture(scope="module", params=SUITES)
def machine(request, tmp_path_factory):
    """A machine with a clone of the last commit, on which the README's start has served a client."""
    directory = tmp_path_factory.mktemp(request.param)
    with bare_machine(SUITES[request.param], directory) as machine:
        subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", ROOT, machine.home / CLONE], check=True)
        subprocess.run(["chown", "-R", f"{USER_ID}:{USER_ID}", machine.home / CLONE], check=True)

        (tools,) = blocks_of(section_of(INSTALL, "Python and GCC"))
        machine.run(tools)
        machine.keep_exports(tools)

        (code,) = blocks_of(section_of("README.md", "Connect"), "python")
        assert serve(machine, START, CLONE, f".venv/bin/python -c {shlex.quote(code)}") == "b'hello'"
        yield machine


def serve(machine, script, directory, client):
    """Runs a script that starts a cluster, and then `client` and Ctrl-C. Returns the client's output."""
    log = machine.home / "up.log"
    log.unlink(missing_ok=True)
    print(f"$ {script.strip()}", flush=True)

    with ServerProcess("the start", machine.command(script, directory), log, start_new_session=True) as up:
        up.wait_ready(lambda: "stop it" in log.read_text(), FIRST_START_S)
        try:
            return machine.ask(client, directory)
        finally:
            os.killpg(up.pid, signal.SIGINT)
            wait_until(lambda: not machine.ask("grep -ls 'grapevin[e]' /proc/[0-9]*/cmdline || true"))
            assert "Traceback" not in log.read_text()


def check_installed_drop_in(machine):
    """The checkout is out of reach, so the package must have everything."""
    machine.run(f"mv {CLONE} hidden; mkdir elsewhere")
    try:
        client = "redis-cli eval \"return redis.call('incr', KEYS[1])\" 1 starts"
        for count in ("1", "2"):
            assert serve(machine, "~/grapevine-env/bin/grapevine up --drop-in", "elsewhere", client) == count
    finally:
        machine.run(f"mv hidden {CLONE}; rm -r elsewhere grapevine-env")


def test_the_next_start_has_the_data(machine):
    serve(machine, START, CLONE, "redis-cli -p 6378 set name world")

    assert serve(machine, START, CLONE, "redis-cli -p 6378 get name") == "world"


def test_the_wheel_runs_a_drop_in(machine):
    (commands,) = blocks_of(section_of(INSTALL, "The wheel"))
    machine.run(commands, CLONE)

    check_installed_drop_in(machine)


def test_an_install_from_a_git_url_runs_a_drop_in(machine):
    (commands,) = blocks_of(section_of(INSTALL, "From a git URL"))
    machine.run(commands.replace("URL", f"file://{HOME}/{CLONE}"))

    check_installed_drop_in(machine)


def test_the_tests_pass_and_leave_the_clone_clean(machine):
    (commands,) = blocks_of(section_of("README.md", "Test"))
    machine.run(commands, CLONE)

    assert machine.ask("git status --porcelain", CLONE) == ""
