"""Address allow lists for clients [client-allow], HTTP [http-allow] and the cluster bus [cluster-allow]."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import TYPE_CHECKING

from client.topology import split_address
from node.config.security_parameters import Network, read_networks

if TYPE_CHECKING:
    from gossip.service import Service
    from node.config.config import Config


class ClientNetworks:
    """An allow list that tracks its parameter.

    Args:
        members: returns the addresses of the cluster's members, which are always admitted.
        parameter: the name of the parameter that holds the list.

    Attributes:
        given: whether the list has entries. An empty list admits every address.
    """

    def __init__(
        self,
        config: Config,
        members: Callable[[], Iterable[str]] = tuple,
        parameter: str = "client-allow",
    ) -> None:
        self._members = members
        self._networks: tuple[Network, ...] = ()
        config.on_change(parameter, lambda _: self._read(config.text(parameter)))

    @property
    def given(self) -> bool:
        return bool(self._networks)

    def admits(self, address: str) -> bool:
        """Whether a client at this address may connect. Local clients always may.

        Args:
            address: `host:port`, as in CLIENT LIST.
        """
        return not self._networks or self._includes(host_of(address))

    def includes_host(self, text: str) -> bool:
        """Like `admits_host`, but an empty list stands for no network."""
        return self._includes(host_of(f"{text}:0"))

    def _includes(self, host: IPv4Address | IPv6Address | None) -> bool:
        if host is None:
            return True
        return (
            host.is_loopback
            or any(host in each for each in self._networks)
            or str(host) in self._members()
            or _is_own(host)
        )

    def admits_host(self, text: str) -> bool:
        """Like `admits`, for an address without a port."""
        return self.admits(f"{text}:0")

    def _read(self, text: str) -> None:
        self._networks = read_networks(text)


def host_of(address: str) -> IPv4Address | IPv6Address | None:
    """The IP address in `host:port`. None for a Unix socket, or a peer that has already disconnected."""
    try:
        host = ip_address(split_address(address)[0])
    except ValueError:
        return None
    return (host.ipv4_mapped or host) if isinstance(host, IPv6Address) else host


def _is_own(host: IPv4Address | IPv6Address) -> bool:
    """Whether the address is local: the kernel then picks it as the source for itself. Sends nothing."""
    try:
        with socket.socket(
            socket.AF_INET if host.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM
        ) as asked:
            asked.connect((str(host), 9))
            return ip_address(asked.getsockname()[0]) == host
    except OSError:  # no route
        return False


def guard_bus(config: Config, service: Service) -> None:
    """Restricts the cluster bus to known members and the addresses in `cluster-allow`.

    Without that list, protected mode does so until the bus has a key, and also admits the seeds.
    """
    networks = ClientNetworks(
        config, lambda: (each.host for each in service.topology.members.values()), "cluster-allow"
    )

    def is_expected(host: str) -> bool:
        is_seed = any(host in service.seed_hosts.get(name, (name,)) for name, _ in service.join)
        return is_seed or networks.includes_host(host)

    config.on_change(
        "cluster-allow",
        lambda _: setattr(service, "admits", networks.admits_host if networks.given else None),
    )
    config.on_change(
        "protected-mode", lambda is_on: setattr(service, "admits_without_key", is_expected if is_on else None)
    )
