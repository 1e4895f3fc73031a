"""Enables TLS on a running group, in the two steps of TransitEncryptionMode.

preferred   Each process gets an extra TLS port. The primary and reader endpoints accept TLS and plain text.
required    Members use TLS with each other. Then they restart one by one with a
            TLS-only port, replicas first. Primaries hand over.

Both steps are idempotent, so an interrupted one is run again.
"""

from __future__ import annotations

import shutil
import signal
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import trio

from client.call import Refused
from client.settings import set_at_process
from client.tls import speak_tls_in_task
from deploy.local.access.certificates import make_certificates
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.local.bus_key import bus_key_file
from deploy.processes import identify, send_signal
from deploy.spec.plan import ClusterPlan
from manage.observed_group import ObservedGroup
from manage.platform import Observe
from node.config.config_file import replace_file

PORT_OFFSET: Final = 3  # of the port for TLS, while there are two: a router has the ones between
PATIENCE_S: Final = 60.0
POLL_S: Final = 0.2


def offered(directory: Path) -> Path:
    """The certificate directory of a group in mode `preferred`."""
    return directory / "offered"


def offered_settings(directory: Path, port: int) -> dict[str, str]:
    """The parameters for mode `preferred`; none in other modes."""
    files = tls_directory(offered(directory))
    if not ca_file(offered(directory)).exists():
        return {}
    return {
        "tls-cert-file": str(files / "node.crt"),
        "tls-key-file": str(files / "node.key"),
        "tls-ca-cert-file": str(files / "ca.crt"),
        "tls-auth-clients": "no",
        "tls-port": str(port + PORT_OFFSET),
    }


async def set_in_all(plan: ClusterPlan, values: Mapping[str, str]) -> None:
    """Sets parameters in each process. Raises Refused if one is unreachable or refuses."""
    for process in plan.processes():
        await set_at_process(plan.address_of(process.port), values.items())


async def offer(plan: ClusterPlan, share_ca: Callable[[Path], None]) -> None:
    """Switches to mode `preferred`.

    Args:
        share_ca: gives a directory the CA that all groups have.
    Raises:
        Refused, OSError: it can be tried again.
    """
    directory = offered(plan.directory)
    share_ca(directory)
    make_certificates(directory, plan.certified_hosts)
    await set_in_all(plan, offered_settings(plan.directory, plan.port))


async def require(plan: ClusterPlan, observe: Observe) -> None:
    """Switches from `preferred` to `required`.

    Args:
        observe: polls each process, with or without TLS.
    Raises:
        Refused, OSError: it can be tried again.
    """
    if not ca_file(plan.directory).exists():
        speak_tls_in_task(None)
        if not bus_key_file(plan.directory).exists():  # a group of 0.12 that has run ever since
            await _seal_bus(plan)
        await set_in_all(plan, {"tls-replication": "yes", "tls-cluster": "yes"})
        _copy_certificates(plan)  # processes that start from now on require TLS
    observed = await _wait_healthy(observe)
    while waiting := [
        (node.role == "router", node.role == "primary", host, node.pid)
        for host, node in (*observed.nodes.items(), *observed.routers.items())
        if not node.secure
    ]:
        *_, pid = min(waiting)
        key = identify(pid)
        if key is not None:
            send_signal(key, signal.SIGTERM)
        await _gone(pid, observe)
        observed = await _wait_healthy(observe)


async def _wait_healthy(observe: Observe) -> ObservedGroup:
    """Waits until the group is healthy and each replica could take over. Returns its state."""
    observed = ObservedGroup()
    with trio.move_on_after(PATIENCE_S):
        while not (observed := await observe()).healthy or observed.unfit:  # noqa: ASYNC110  no event to await
            await trio.sleep(POLL_S)
        return observed
    raise Refused(f"TLS cannot change until the group is healthy: {'; '.join(observed.problems)}")


async def _gone(pid: int, observe: Observe) -> None:
    """Waits until this process has been replaced."""
    with trio.move_on_after(PATIENCE_S):
        while identify(pid) is not None:  # noqa: ASYNC110  it is no child of ours
            await trio.sleep(POLL_S / 4)
        while any(node.pid == pid for node in (await observe()).nodes.values()):  # noqa: ASYNC110  the same
            await trio.sleep(POLL_S)


async def _seal_bus(plan: ClusterPlan) -> None:
    """Encrypts the cluster bus in three steps, each completed on all members before the next.

    Members accept both forms, then send encrypted, then accept only encrypted. The file records the progress.
    """
    files = tls_directory(offered(plan.directory))
    key = (files / "gossip.keys").read_text().strip()
    file = files / "bus.keys"
    steps = [f"none\n{key}\n", f"{key}\nnone\n", f"{key}\n"]
    begun = steps.index(file.read_text()) if file.exists() else 0
    for text in steps[begun:]:
        replace_file(file, text.encode())
        await set_in_all(plan, {"gossip-key-file": str(file)})


def _copy_certificates(plan: ClusterPlan) -> None:
    source, target = tls_directory(offered(plan.directory)), tls_directory(plan.directory)
    target.mkdir(exist_ok=True)
    if not bus_key_file(plan.directory).exists():
        shutil.copy2(source / "gossip.keys", target)
    for name in ("node.key", "node.crt", "ca.key", "ca.crt"):  # the last one marks the end
        shutil.copy2(source / name, target / name)
