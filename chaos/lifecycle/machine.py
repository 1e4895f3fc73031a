"""The private machine of one run: its own network, mounts and processes.

Faults of links and disks therefore touch nothing else, and no process outlives the run.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import trio

from chaos.kernels import use_common_kernel

CLIENT_HOST: Final = "127.0.0.2"  # the model's clients connect from here, so that rules can spare them
OWN_HOST: Final = "192.0.2.1"  # after `add_network`
OTHER_HOST: Final = "192.0.2.2"  # a server takes a client from here for another machine's
NAMESPACE_NAMES: Final = Path("/run/netns")
TOOLS: Final = ("unshare", "setpriv", "ip", "ss", "tc", "iptables", "mount")


class Unavailable(Exception):
    """This system cannot give a run its private machine."""


def private(words: list[str]) -> list[str]:
    """The command line that runs `words` in new namespaces. The shell reaps orphaned processes."""
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    spaces = ["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
    return ["unshare", *user, *spaces, "sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh", *words]


def run_privately(module: str, directory: Path) -> None:
    """Calls `main(directory)` of that module in new namespaces. Raises Unavailable if it fails."""
    code = (
        f"import pathlib, sys; sys.path.insert(0, sys.argv[1]); from {module} import main;"
        " main(pathlib.Path(sys.argv[2]))"
    )
    root = Path(__file__).resolve().parents[2]
    words = private([sys.executable, "-P", "-c", code, str(root), str(directory)])
    # The namespaces end with this process, even if it is killed.
    if subprocess.run(["setpriv", "--pdeathsig", "KILL", *words], check=False).returncode:
        raise Unavailable("the run ended without a result")


def check_available() -> None:
    """Raises Unavailable, with the reason."""
    if missing := [tool for tool in TOOLS if shutil.which(tool) is None]:
        raise Unavailable(f"{', '.join(missing)} not found: install util-linux, iproute2 and iptables")
    tried = subprocess.run(private(["iptables", "-L", "-n"]), capture_output=True, text=True, check=False)
    if tried.returncode:
        raise Unavailable(f"cannot create namespaces ({tried.stderr.strip()}): run it as root")


def _run(line: str) -> None:
    subprocess.run(line.split(), check=True)


def _check_private() -> None:
    if os.getppid() != 1 or b"ip link set lo up" not in Path("/proc/1/cmdline").read_bytes():
        raise Unavailable("this process has no namespaces of its own: use grapevine chaos")


def prepare_for_hosts() -> None:
    """Keeps the names of network namespaces private, so that none outlives the run. Raises as `prepare`."""
    _check_private()
    _run(f"mount -t tmpfs names {NAMESPACE_NAMES if NAMESPACE_NAMES.is_dir() else NAMESPACE_NAMES.parent}")


def prepare(disk: Path) -> None:
    """Mounts an empty disk, and lowers the loopback's MTU so that a slow link can pace its packets.

    Raises:
        Unavailable: the process does not run under `private`.
    """
    _check_private()
    use_common_kernel()
    disk.mkdir()
    mount_disk(disk, 256 * 2**20)
    _run("ip link set lo mtu 9000")


def mount_disk(directory: Path, size_bytes: int) -> None:
    """Mounts an empty disk at an existing directory. Raises as `prepare`."""
    _check_private()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_bytes}", "disk", directory], check=True)


def add_network() -> None:
    """Adds an interface with the default route, which leads nowhere. Raises as `prepare`."""
    _check_private()
    _run("ip link add lan up type veth peer name lan-end")
    _run("ip link set lan-end up")
    for host in (OWN_HOST, OTHER_HOST):
        _run(f"ip address add {host}/24 dev lan")
    _run("ip route add default dev lan")


async def connect_as_client(host: str, port: int) -> trio.SocketStream:
    """A connection that `dropping` can tell from those between members."""
    return await trio.open_tcp_stream(host, port, local_address=CLIENT_HOST)


@contextmanager
def dropping(*rules: str) -> Iterator[None]:
    """Drops the packets that match one of these iptables rules."""
    for rule in rules:
        _run(f"iptables -A INPUT {rule} -j DROP")
    yield
    _run("iptables -F INPUT")


@contextmanager
def slow_links(first_port: int, last_port: int, bytes_per_s: int) -> Iterator[None]:
    """Limits what these ports send to members and tools. Gossip and the model's clients are not slowed."""
    _run("tc qdisc add dev lo root handle 1: htb")
    _run(f"tc class add dev lo parent 1: classid 1:1 htb rate {bytes_per_s}bps quantum 9000")
    for port in range(first_port, last_port + 1):
        match = f"match ip dst 127.0.0.1/32 match ip sport {port} 0xffff"
        _run(f"tc filter add dev lo parent 1: protocol ip u32 {match} flowid 1:1")
    yield
    _run("tc qdisc del dev lo root")


@contextmanager
def full(disk: Path) -> Iterator[None]:
    """Takes all free space of the disk."""
    filler = disk / "filler"
    with filler.open("wb", buffering=0) as file:
        size_bytes = 0
        while free_bytes := shutil.disk_usage(disk).free:
            step_bytes = max(4096, free_bytes // 2)  # the nodes write meanwhile
            try:
                os.posix_fallocate(file.fileno(), size_bytes, step_bytes)
            except OSError:
                continue
            size_bytes += step_bytes
    yield
    filler.unlink()
