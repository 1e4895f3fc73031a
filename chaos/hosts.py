"""Hosts as network namespaces on one bridge, and their firewalls. They need root and iproute2.

    gv<pid>-0 (the hub, for clients: 10.77.0.254)
        br0 --- eth0 of gv<pid>-1 (10.77.0.1) -2 -3 ...

No link leads out of them. Their processes get the TCP of a kernel before Linux 6.15 (kernels.py).
"""

import ctypes
import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from chaos.kernels import use_common_kernel
from chaos.lifecycle.machine import Unavailable

HUB: Final = 0
CLONE_NEWNET: Final = 0x40000000


def name(number: int) -> str:
    return f"gv{os.getpid()}-{number}"


def host(number: int) -> str:
    return f"10.77.0.{number or 254}"


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True, text=True, timeout=30)


@contextmanager
def inside(number: int) -> Iterator[None]:
    """What this thread opens and starts meanwhile lives in that namespace.

    Raises:
        OSError: we may not.
    """
    libc = ctypes.CDLL(None, use_errno=True)

    def enter(descriptor: int) -> None:
        if libc.setns(descriptor, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")

    ours = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    theirs = os.open(f"/run/netns/{name(number)}", os.O_RDONLY)
    try:
        enter(theirs)
        try:
            yield
        finally:
            enter(ours)
    finally:
        os.close(theirs)
        os.close(ours)


@contextmanager
def bridged(count: int) -> Iterator[None]:
    """Numbers 1 to `count` on one bridge; gone afterwards, whatever happened.

    Raises:
        Unavailable: the namespaces cannot be made.
    """
    with ExitStack() as stack:
        try:
            for number in range(count + 1):
                ip("netns", "add", name(number))
                stack.callback(ip, "netns", "del", name(number))
                ip("-n", name(number), "link", "set", "lo", "up")
            hub = ("-n", name(HUB))
            ip(*hub, "link", "add", "br0", "address", _mac(HUB), "type", "bridge")
            ip(*hub, "addr", "add", f"{host(HUB)}/24", "dev", "br0")
            ip(*hub, "link", "set", "br0", "up")
            for number in range(1, count + 1):
                _plug(number)
            with inside(HUB):
                use_common_kernel()
        except (OSError, subprocess.CalledProcessError) as error:
            detail = getattr(error, "stderr", "") or str(error)
            raise Unavailable(
                f"network namespaces cannot be made here (root and iproute2 are needed): {detail}"
            ) from error
        yield


def _mac(number: int) -> str:
    """It is fixed, so that the neighbours' caches stay right when a host returns."""
    return f"02:00:00:00:00:{number:02x}"


def _plug(number: int) -> None:
    hub, there, port = ("-n", name(HUB)), ("-n", name(number)), f"v{number}"
    peer = ("peer", "name", "eth0", "address", _mac(number), "netns", name(number))
    ip(*hub, "link", "add", port, "type", "veth", *peer)
    ip(*hub, "link", "set", port, "master", "br0", "up")
    ip(*there, "addr", "add", f"{host(number)}/24", "dev", "eth0")
    ip(*there, "link", "set", "eth0", "up")


def unplug(number: int) -> None:
    """Takes that host off the bridge. Nobody is told."""
    ip("-n", name(HUB), "link", "set", f"v{number}", "down")


def replace_kernel(number: int) -> None:
    """Brings an unplugged host back as a reboot would: it has the same address, and no connections."""
    ip("-n", name(HUB), "link", "del", f"v{number}")
    ip("netns", "del", name(number))
    ip("netns", "add", name(number))
    ip("-n", name(number), "link", "set", "lo", "up")
    _plug(number)


def set_firewall(number: int, rules: Iterable[str]) -> None:
    """Replaces all rules of that host in one step. A rule reads like `INPUT -p udp -j DROP`."""
    table = "\n".join(("*filter", *(f"-A {rule}" for rule in rules), "COMMIT", ""))
    with inside(number):
        subprocess.run(["iptables-restore", "--wait"], input=table, text=True, check=True, timeout=30)
