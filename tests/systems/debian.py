"""A bare Debian in a directory, and a machine that runs it in namespaces. Both need root."""

import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from chaos.launching import ServerProcess
from engine_build.cache import choose_directory
from tests.systems.cross_compile import PYTHON, PYTHON_HOME

SUITES = {"debian-12": "bookworm", "debian-13": "trixie"}
CONDA_PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
USER, USER_ID, HOME = "newcomer", 1000, "/home/newcomer"
SLIRP_RESOLVER = "10.0.2.3"
# Not chroot, which would forbid the user namespaces that a real machine allows.
# The last shell is process 1, and reaps the orphans.
_BOOT = f"""
mount --bind "$0" "$0"
cd "$0"
mount -t proc proc proc
mount -t sysfs -o ro sys sys
mount --rbind /dev dev
mount --bind "$1" .{HOME}/.cache
pivot_root . mnt
exec /bin/bash -ec 'umount --lazy /mnt; hostname localhost; echo booted; sleep infinity & wait'
"""


def require(*programs):
    if os.geteuid() != 0 or not all(map(shutil.which, programs)):
        pytest.skip(f"this takes root, and {', '.join(programs)}")


def cache_directory(name):
    """A directory beside the build cache, for what a later run need not download or compile again."""
    directory = choose_directory(os.environ).absolute() / "systems" / name
    directory.parent.mkdir(mode=0o700, exist_ok=True)  # a user of the host may have USER_ID too
    directory.mkdir(exist_ok=True)
    return directory


def bootstrap(suite, root, *options):
    """Installs the smallest Debian. `options` are those of debootstrap."""
    packages = cache_directory(f"{suite}-packages")
    command = ["debootstrap", "--variant=minbase", f"--cache-dir={packages}", *options, suite, root]
    private = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child"]  # Ctrl-C then leaves no mount
    done = subprocess.run([*private, *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr

    # As in Debian's images, nothing can be installed before `apt-get update`.
    shutil.rmtree(root / "var/lib/apt/lists")

    # A proxy with a certificate of its own may stand before the package index.
    if bundle := os.environ.get("SSL_CERT_FILE"):
        (root / "etc").mkdir(exist_ok=True)
        shutil.copy(bundle, root / "etc/pip.crt")
        (root / "etc/pip.conf").write_text("[global]\ncert = /etc/pip.crt\n")
        (root / "etc/conda").mkdir(exist_ok=True)
        (root / "etc/conda/condarc").write_text("ssl_verify: /etc/pip.crt\n")


def install_python(root, arch=""):
    """Puts conda-forge's Python into PYTHON_HOME of that system. `arch` is Debian's name of its processor."""
    command = [
        *("micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge"),
        *("--always-copy", "--no-pyc", f"--prefix={root / PYTHON_HOME}", f"--relocate-prefix=/{PYTHON_HOME}"),
        *([f"--platform={CONDA_PLATFORMS[arch]}"] if arch else []),
    ]
    done = subprocess.run([*command, f"python={PYTHON}"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr


class Machine:
    """Runs shell commands as an ordinary user, with the environment of a login and nothing of ours."""

    def __init__(self, root, pid):
        self.home = root / HOME.lstrip("/")
        self._pid = pid

    def command(self, script, directory="."):
        """The command line that runs `script` in this directory below the user's home."""
        spaces = {"mount": "mnt", "net": "net", "uts": "uts", "pid": "pid_for_children"}
        return [
            *("nsenter", *(f"--{option}=/proc/{self._pid}/ns/{name}" for option, name in spaces.items())),
            *("prlimit", "--nofile=1024:"),
            *("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env"),
            *("env", "LANG=C.UTF-8", "bash", "-ec", f". ~/.exports; cd ~/{directory}\n{script}"),
        ]

    def keep_exports(self, script):
        """Its `export` lines apply to all later commands, as in one shell."""
        lines = (line for line in script.splitlines(keepends=True) if line.startswith("export "))
        (self.home / ".exports").write_text("".join(lines))

    def run(self, script, directory="."):
        """Shows its output, and fails if one of its lines does."""
        print(f"$ {script.strip()}", flush=True)
        done = subprocess.run(self.command(script, directory), stdin=subprocess.DEVNULL, check=False)
        assert done.returncode == 0, script

    def ask(self, script, directory="."):
        return subprocess.check_output(self.command(script, directory), text=True).strip()


@contextmanager
def bare_machine(suite, directory):
    """A new machine with only sudo and micromamba. It can download, and its ports are its own."""
    require("debootstrap", "slirp4netns", "micromamba")
    root, cache = directory / "root", cache_directory(suite)

    with ExitStack() as ends:
        ends.callback(shutil.rmtree, root)
        bootstrap(suite, root, "--include=sudo,ca-certificates")
        _configure(root)
        subprocess.run(["chown", "-R", f"{USER_ID}:{USER_ID}", cache], check=True)

        def start(name, ready, *words):
            argv = ["setpriv", "--pdeathsig=KILL", *map(str, words)]
            process = ServerProcess(name, argv, directory / f"{name}.log")
            ends.callback(process.kill_and_wait)
            process.wait_ready(lambda: ready in process.log.read_text())
            return process

        unshare = ("unshare", "--mount", "--net", "--uts", "--pid", "--kill-child")
        init = start("init", "booted", *unshare, "sh", "-ec", _BOOT, root, cache)
        slirp = ("slirp4netns", "--configure", "--mtu=65520", "--disable-host-loopback")
        start("network", "Starting slirp", "stdbuf", "-oL", *slirp, "--netns-type=path",
              f"/proc/{init.pid}/ns/net", "tap0")  # fmt: skip
        yield Machine(root, init.pid)


def _configure(root):
    subprocess.run(["chroot", root, "useradd", "--create-home", f"--uid={USER_ID}", USER], check=True)
    (root / HOME.lstrip("/") / ".cache").mkdir()
    (root / HOME.lstrip("/") / ".exports").touch()
    shutil.copy(shutil.which("micromamba"), root / "usr/local/bin")

    files = {
        "hosts": "127.0.0.1 localhost\n::1 localhost",
        "resolv.conf": f"nameserver {SLIRP_RESOLVER}",
        f"sudoers.d/{USER}": f"{USER} ALL=NOPASSWD: ALL",
        # The user answers yes.
        "apt/apt.conf.d/unattended": 'APT::Get::Assume-Yes "true"; DPkg::Options { "--force-unsafe-io"; };',
    }
    for name, text in files.items():
        (root / "etc" / name).unlink(missing_ok=True)  # it may be a link to the host's file
        (root / "etc" / name).write_text(f"{text}\n")
