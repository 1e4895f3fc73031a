"""Leads a command from a drop-in's plain port to its members, which accept only TLS."""

from __future__ import annotations

from pathlib import Path

import trio

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from client.tls import present_tls
from client.topology import Address, is_loopback
from deploy.local.access.tls_files import read_drop_in_tls, speak_as_in
from deploy.local.ports import cluster_directory
from deploy.local.record import existing_record
from node.config.config import ConfigError


def past_plain_port(address: Address, directory: Path | None) -> Address:
    """For the plain port of a local drop-in, turns on its TLS and returns its TLS port. The login stays.

    Any other address comes back as it is, and so does one whose directory this user cannot read.

    Args:
        directory: the cluster's, if the user has named it.
    """
    try:
        directory = directory or _directory_at(address)
        tls = read_drop_in_tls(directory) if directory else None
        if directory is None or tls is None or tls.plain_port != address.port:
            return address

        record = existing_record(directory)
        speak_as_in(directory, record.plan(directory).config)
    except Failed, ConfigError, OSError, ValueError:
        return address
    return Address(address.host, record.router_port)


def _directory_at(address: Address) -> Path | None:
    if present_tls() is not None or not is_loopback(address.host):
        return None

    view = trio.run(observe_all, [address])[address]
    found = cluster_directory(view.pid) if isinstance(view, NodeView) else ""
    return Path(found) if found else None
