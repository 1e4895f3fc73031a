"""Carries out what owner_tls.py has decided, in the files of a stopped cluster."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import TYPE_CHECKING

from client.ports import LOCAL_HOST, can_bind
from client.tls import speak_tls
from deploy.local.access.tls_files import ca_file, member_file, member_file_in_use, write_drop_in_tls
from deploy.local.access.tls_lines import check_lines, check_shared_certificate
from deploy.spec.listeners import PortTaken, ports_of
from deploy.spec.plan import ClusterPlan, PlanError
from node.config.tls_parameters import MEMBER_FILE
lazy from deploy.local.access.certificates import make_member_file  # slow

if TYPE_CHECKING:
    from deploy.spec.facts import Facts
    from deploy.spec.spec import Tls


def check_owner_tls(plan: ClusterPlan, tls: Tls) -> None:
    """Raises PlanError or PortTaken for what would fail the start."""
    if tls.of_owner is None:
        return

    config, port = plan.config, tls.of_owner.plain_port
    check_lines(config)
    if not member_file_in_use(plan.directory, config, tls.of_owner):
        check_shared_certificate(config, member_file(plan.directory))
        if port and not config.flag("tls-cluster"):
            raise PlanError(f"without a {MEMBER_FILE}, write 'tls-cluster yes' or 'port 0'")

    remedy = "write another port into redis.conf, or 'port 0' for TLS only"
    if port in ports_of(plan):
        raise PlanError(f"port {port}: the cluster needs it for something else; {remedy}")
    if port and not can_bind(port, socket.SOCK_STREAM, plan.host or LOCAL_HOST):
        raise PortTaken(f"port {port}, for clients without TLS, is taken: free it, or {remedy}")


def write_tls(facts: Facts, tls: Tls) -> None:
    """Call it before the other certificates are generated. Raises OSError."""
    directory = facts.options.directory
    if tls.of_owner is not None:
        make_member_file(directory)
    if facts.has_tls and not tls.is_on:
        ca_file(directory).replace(_unused_ca(directory))
        speak_tls(None)
    if tls.of_owner != facts.drop_in_tls:
        write_drop_in_tls(directory, tls.of_owner)


def take_back_tls(facts: Facts, tls: Tls) -> None:
    """After a failed start. Raises OSError."""
    directory = facts.options.directory
    if tls.of_owner != facts.drop_in_tls:
        write_drop_in_tls(directory, facts.drop_in_tls)

    if facts.has_tls and not tls.is_on:
        if not ca_file(directory).exists():  # the start may have failed before `write_tls`
            _unused_ca(directory).replace(ca_file(directory))
    elif tls.of_owner is not None and not facts.has_tls:
        ca_file(directory).unlink(missing_ok=True)


def _unused_ca(directory: Path) -> Path:
    return ca_file(directory).with_suffix(".unused")
