"""Machines made of namespaces, each with its own systemd, and a workstation that follows a page of docs/."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
import tomllib
import zipfile
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from chaos.hosts import HUB, inside, ip, name
from chaos.launching import AttachedProcess
from tests.support.cluster_files import as_toml
from tests.support.tmpfs import mount_tmpfs, unmount_tmpfs
from tests.support.waiting import wait_until

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
NOT_PACKED = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "tests", "docs", "*.egg-info")
PYTHON_FOLDER = "/usr/local/python/bin"  # on a machine; see boot.sh
REDIS_UNIT = Path("/lib/systemd/system/redis-server.service")
# /test-units has the packages' units. This one lets Redis load libraries only from /usr/lib, and a newer GCC
# brings its own libatomic.
COPY_REDIS_UNIT = f"sed /ExecPaths=/d {REDIS_UNIT} >/test-units/{REDIS_UNIT.name}"
# pip finds the dependencies in /wheels.
SSHD_CONFIG = f"""
HostKey /run/ssh/host
AuthorizedKeysFile /run/ssh/user.pub
StrictModes no
PasswordAuthentication no
SetEnv PATH=/usr/sbin:/usr/bin:{PYTHON_FOLDER} PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels
"""

# INIT=stand-in replaces systemd by init.py, and so makes no cgroup. Its machines share /opt.
STAND_IN = os.environ.get("INIT") == "stand-in"


def cgroup_root():
    for line in Path("/proc/mounts").read_text().splitlines():
        _, place, kind, *_ = line.split()
        if kind == "cgroup2" and os.access(place, os.W_OK):
            return Path(place, Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip())
    pytest.skip("systemd needs a writable cgroup2 hierarchy; INIT=stand-in does not")


def ssh_program(place):
    """Makes the keys of all machines and of their user. Returns an `ssh` that is configured for them."""
    if not Path("/usr/sbin/sshd").exists():
        pytest.skip("the machines need openssh-server")
    files = place / "ssh"
    files.mkdir()
    for key in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", files / key], check=True)
    (files / "sshd_config").write_text(SSHD_CONFIG)
    (files / "known_hosts").write_text(f"* {(files / 'host.pub').read_text()}")
    (files / "config").write_text(
        f"IdentityFile {files}/user\nIdentitiesOnly yes\nUserKnownHostsFile {files}/known_hosts\n"
        "UpdateHostKeys no\nKexAlgorithms curve25519-sha256\n"
    )
    return f'#!/bin/sh\nexec {shutil.which("ssh")} -F {files}/config "$@"\n'


class Machine:
    """10.0.0.NUMBER, in that network namespace. Its disk is below `place`.

    `shared`: directories of this host, by their names in the machine's /opt. It cannot change them.
    """

    def __init__(self, number, place, wheels, shared=None):
        self._shared = shared or {}
        self.number, self.address = number, f"10.0.0.{number}"
        self._place, self._wheels = place, wheels
        self._disk = place / self.address
        self._cgroup = None if STAND_IN else cgroup_root() / name(number)
        self._unshare = None
        ip("-n", name(number), "addr", "add", f"{self.address}/24", "dev", "eth0")

    @property
    def root(self):
        """Its files as seen from outside, until it loses power."""
        return Path("/proc", (self._place / f"{self.address}.pid").read_text(), "root")

    def runs(self, words):
        """Whether a process has these words in its command line."""
        for file in self.root.glob("proc/[0-9]*/cmdline"):
            with suppress(OSError):  # it has ended
                if words in file.read_text().replace("\0", " "):
                    return True
        return False

    def boot(self):
        if not self._disk.exists():
            # The overlay's upper layer cannot be on the file system of its lower one.
            mount_tmpfs(self._disk, "mode=755,size=1g")
            shutil.copytree(self._wheels, self._disk / "upper/wheels")
            (self._disk / "shared").mkdir()
            for folder, target in self._shared.items():
                (self._disk / "shared" / folder).symlink_to(target)
        unshare = "unshare --mount --pid --cgroup --ipc --uts --fork --kill-child"
        words = [
            "env",
            f"PYTHON_HOME={sys.base_prefix}",
            f"SSH_FILES={self._place / 'ssh'}",
            *unshare.split(),
            "sh",
            HERE / "boot.sh",
            self._disk.resolve(),
        ]
        if self._cgroup is None:
            words.append(HERE / "init.py")
        else:
            self._cgroup.mkdir()
            words = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', self._cgroup, *words]
        with inside(self.number):
            self._unshare = AttachedProcess(words)
        children = Path(f"/proc/{self._unshare.pid}/task/{self._unshare.pid}/children")
        init = int(wait_until(children.read_text))
        wait_until(lambda: Path(f"/proc/{init}/root/run/systemd/private").exists(), "systemd")
        (self._place / f"{self.address}.pid").write_text(str(init))
        ip("-n", name(self.number), "link", "set", "eth0", "up")

    def power_off(self):
        """As a power failure: nothing answers any more, not even the kernel."""
        if self._unshare is None:
            return
        ip("-n", name(self.number), "link", "set", "eth0", "down")
        (self._place / f"{self.address}.pid").unlink(missing_ok=True)
        if self._unshare.poll() is None:
            self._unshare.kill()  # process 1 follows it (--kill-child), and with that all others
        self._unshare.wait()
        self._unshare = None
        for group, _, _ in os.walk(self._cgroup, topdown=False) if self._cgroup else ():
            wait_until(lambda group=group: _removed(group), f"{group} to be empty")

    def destroy(self):
        """The next `boot` finds an empty disk."""
        self.power_off()
        if self._disk.exists():
            unmount_tmpfs(self._disk)


def _removed(group):
    with suppress(OSError):  # busy until the kernel has ended its processes
        os.rmdir(group)
    return not os.path.exists(group)


def save_journal(station, machine, place):
    text = station.run(f"ssh root@{machine.address} journalctl --no-pager", check=False, quiet=True)
    with (place / f"{machine.address}.journal").open("a") as file:
        file.write(text)


class Workstation:
    """Runs shell commands in the hub's namespace. What a block exports stays for the later ones."""

    ca_file = ""  # of the clients in `load` and `losing_no_write`
    namespace = HUB  # of its network

    def __init__(self, place, programs):
        self.home = place / "workstation"
        (self.home / "bin").mkdir(parents=True)
        for program, text in programs.items():
            (self.home / "bin" / program).write_text(text)
            (self.home / "bin" / program).chmod(0o755)
        path = f"{self.home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._environment = {"PATH": path, "HOME": str(self.home)}
        self._environment["AWS_EC2_METADATA_DISABLED"] = "true"
        self._exports = ""

    def run(self, script, *, check=True, quiet=False):
        began_s = time.monotonic()
        with inside(self.namespace):
            done = subprocess.run(
                ["bash", "-e", "-c", self._exports + script], cwd=self.home, env=self._environment, text=True,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False,
            )  # fmt: skip
        self._exports += "".join(re.findall(r"^(?:export|unset) .*\n", script, re.MULTILINE))
        if not quiet:
            print(f"\n$ {script.strip()}\n{done.stdout}[{time.monotonic() - began_s:.0f} s]", flush=True)
        assert done.returncode == 0 or not check, done.stdout
        return done.stdout

    def succeeds(self, *scripts):
        """Like `run`, for redis-cli too, which exits with 0 after an error reply."""
        text = "".join(map(self.run, scripts))
        assert not re.search(r"^(ERR|NOAUTH|NOPERM|WRONGPASS|MOVED|LOADING)|AUTH failed", text, re.MULTILINE)
        return text

    def _start(self, script, **options):
        argv = ["bash", "-e", "-c", f"{self._exports}exec {script}"]
        with inside(self.namespace):
            return AttachedProcess(argv, cwd=self.home, env=self._environment, **options)

    @contextmanager
    def serving(self, command, ready):
        """Runs a command in the foreground until it has printed `ready` and the block ends. Then Ctrl-C."""
        print(f"\n$ {command}", flush=True)
        output = self.home / f"output-{time.monotonic_ns()}"
        with output.open("w") as file:
            process = self._start(command, stdout=file, stderr=file)
        with process:
            try:
                wait_until(lambda: process.poll() is not None or ready in output.read_text(), within_s=120)
                assert process.poll() is None, output.read_text()
                yield
            finally:
                process.send_signal(signal.SIGINT)
                print(f"[{process.wait(120)}] {output.read_text()}", flush=True)
        assert process.returncode in (0, 130, -signal.SIGINT)

    def describe(self, lines="", **keys):
        """Changes cluster.toml as an editor would. `lines` is TOML, and None deletes a key."""
        file = self.home / "cluster.toml"
        found = tomllib.loads(file.read_text()) if file.exists() else {}
        added = tomllib.loads(lines) | {name.replace("_", "-"): value for name, value in keys.items()}
        for key, value in added.items():
            found[key] = found.get(key, {}) | value if isinstance(value, dict) else value
        file.write_text(as_toml(found))

    def rebuild_wheel(self):
        """Another digest makes it an upgrade."""
        (wheel,) = (self.home / "dist").iterdir()
        with zipfile.ZipFile(wheel, "a") as archive:
            archive.comment += b"newer"

    def apply_with_kills(self, command, delay_s):
        """Kills the command once in each step and after each restart, and repeats it. Returns the kills.

        Args:
            delay_s: returns the time from such a line of the output to the kill.
        """
        killed = set()
        while True:
            with self._start(command, stdout=-1, stderr=subprocess.STDOUT) as process:
                text = ""
                for line in process.stdout:
                    text += line
                    found = re.match(r"step \d+ of \d+: ([^:\n]*)|(\S+) restarted", line)
                    if found and (mark := found[1] or found[2]) not in killed:
                        killed.add(mark)
                        time.sleep(delay_s())
                        process.kill()
                        break
                text += process.stdout.read()
            print(f"\n$ {command}\n{text}[{process.returncode}]", flush=True)
            if process.returncode != -signal.SIGKILL:
                assert process.returncode == 0, text
                return len(killed)

    def kill_when(self, command, is_due):
        """Kills the command and its `ssh`, as the loss of the workstation would."""
        with self._start(command, stdout=-1, stderr=subprocess.STDOUT) as process:
            wait_until(lambda: process.poll() is not None or is_due(), within_s=300)
            lists = [each.read_text() for each in Path(f"/proc/{process.pid}").glob("task/*/children")]
            process.kill()
            for child in " ".join(lists).split():
                os.kill(int(child), signal.SIGKILL)
            print(f"\n$ {command}\n{process.stdout.read()}[killed]", flush=True)
        assert process.returncode == -signal.SIGKILL

    def _client(self, action, keys, routers):
        words = [sys.executable, HERE / "writer.py", action, keys, self.ca_file, *(routers or ["127.0.0.1"])]
        return shlex.join(map(str, words))

    def load(self, action, keys, *routers):
        """`fill` or `check` of writer.py."""
        self.run(self._client(action, keys, routers), quiet=True)

    @contextmanager
    def application(self, url, program="application.py"):
        """Runs that program. Yields a function that waits until all its roles work, and reports."""
        with self._start(
            shlex.join([sys.executable, str(HERE / program), url]), stdin=-1, stdout=-1
        ) as process:

            def ask():
                print(file=process.stdin, flush=True)
                report = json.loads(process.stdout.readline())
                print(f"{url}: {report}", flush=True)
                return report

            try:
                ask()
                yield ask
            finally:
                process.kill()

    @contextmanager
    def losing_no_write(self, *routers):
        """Yields a list, which gets the writer's report at the end."""
        reports = []
        with self._start(self._client("write", 0, routers), stdin=-1, stdout=-1) as writer:
            assert writer.stdout.readline() == "writing\n"
            yield reports
            report = writer.communicate()[0]
        reports.append(report)
        print(report)
        assert report.endswith("lost: []\n")
        assert not report.startswith("0 ")
