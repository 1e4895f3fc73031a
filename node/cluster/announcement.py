"""Chooses the address and ports that a node or router announces to the cluster.

    member-bind, port, cluster-port -> where we listen for clients and for the cluster bus
    cluster-announce-* --------------> the address, ports and hostname to announce instead
    cluster-preferred-endpoint-type -> which of these MOVED, ASK, CLUSTER SLOTS and SHARDS use

A wildcard address cannot be announced. A process that listens on all addresses announces the address of the
interface with the default route.
"""

from __future__ import annotations

import errno
import fcntl
import ipaddress
import re
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Final

from client.topology import split_address
from gossip.membership import Membership
from gossip.messages import TEXT_BYTES_MAX
from gossip.service import BUS_PORT_OFFSET, SelfMeta
from node.config.config import Config, StartError
from node.config.service_parameters import OWN_PORT
from node.config.tls_parameters import asks_members_for_tls
from node.network.listeners import addresses_for_members
from node.version import GRAPEVINE_VERSION

PORT_MAX: Final = 65_535
ANNOUNCED: Final = (
    "cluster-announce-ip",
    "cluster-announce-port",
    "cluster-announce-bus-port",
    "cluster-announce-hostname",
    "cluster-announce-tls-port",
    "tls-port",
)
PREFERRED: Final = "cluster-preferred-endpoint-type"
_HOSTNAME: Final = re.compile(r"[A-Za-z0-9.-]*\Z")
_SIOCGIFADDR: Final = 0x8915
_SHORT_LIVED: Final = 0x01 | 0x20  # IFA_F_TEMPORARY and IFA_F_DEPRECATED


def announced(config: Config, kind: str, port: int = 0) -> SelfMeta:
    """The metadata that a process announces, and the address of its cluster bus.

    Args:
        kind: 'node' or 'router'.
        port: the client port bound at startup; 0 for the configured one. The default bus port derives from
            it.
    Raises:
        StartError: the bus port is out of range, or the hostname, zone or machine is invalid.
    """
    tls_port = config.integer("tls-port")
    port = port or config.integer("port") or tls_port
    bus_port = config.integer("cluster-port") or port + BUS_PORT_OFFSET
    if not 0 < bus_port <= PORT_MAX:
        raise StartError(f"port {port} gives the bus the invalid port {bus_port}: set cluster-port")

    addresses = addresses_for_members(config)
    try:
        hostname = _hostname(config)
        zone = _domain(config, "zone")
        machine = _domain(config, "machine")
    except ValueError as error:
        raise StartError(str(error)) from error

    announced_port = config.integer("cluster-announce-port") or port
    if tls_port:
        tls_port = config.integer("cluster-announce-tls-port") or tls_port
        if not config.integer("port"):
            announced_port = tls_port

    if kind == "router" and (own_port := config.integer(OWN_PORT)):  # the other ports lead to any sibling
        announced_port = own_port
        tls_port = own_port if is_own_port_secure(config) else 0

    return SelfMeta(
        host=config.text("cluster-announce-ip") or reachable(addresses),
        port=announced_port,
        tls_port=tls_port,
        bus_port=config.integer("cluster-announce-bus-port") or bus_port,
        kind=kind,
        zone=zone,
        machine=machine,
        software=GRAPEVINE_VERSION,
        hostname=hostname,
        bind=tuple(addresses),
        bind_port=bus_port,
    )


def is_own_port_secure(config: Config) -> bool:
    """Whether a router's own port uses TLS. It does if the members speak TLS to each other."""
    is_asked = asks_members_for_tls(config, "tls-cluster")
    return config.integer("tls-port") > 0 and (is_asked or not config.integer("port"))


def parse_seeds(text: str) -> list[tuple[str, int]]:
    """Parses --join into hosts and bus ports.

    The format is `host:port[@bus-port],...` with client ports, as in CLUSTER NODES. An IPv6 host may be in
    brackets.

    Raises:
        StartError: a part is not a valid address.
    """
    seeds = []
    for part in text.replace(",", " ").split():
        place, at, bus = part.partition("@")
        host, port = split_address(place)
        has_port = port.isdecimal() and 0 < int(port) <= PORT_MAX
        has_bad_bus = bool(at) and not bus.isdecimal()
        if not host or not has_port or has_bad_bus:
            raise StartError(
                f"--join {part}: write it as host:port, with the client port of a member, or as"
                " host:port@bus-port if that one has a cluster-port of its own"
            )

        bus_port = int(bus or int(port) + BUS_PORT_OFFSET)
        if not 0 < bus_port <= PORT_MAX:
            raise StartError(f"--join {part}: there is no bus port {bus_port}; write host:port@bus-port")
        seeds.append((host, bus_port))
    return seeds


def watch_announcement(
    config: Config,
    service: Membership,
    port: int,
    prefer: Callable[[str], None],
    own_host: Callable[[], str] = str,
) -> None:
    """Announces each CONFIG SET of the announced addresses, the zone and the machine to the cluster.

    Args:
        port: the client port.
        prefer: called with cluster-preferred-endpoint-type, now and on each change.
        own_host: returns a host that overrides the one from `bind`, or ''.
    """

    def on_change(_value: object) -> None:
        host = config.text("cluster-announce-ip")
        if host and not is_address(host):
            raise ValueError("argument must be an IP address; a name is looked up at the start only")
        hostname = _hostname(config)

        me = announced(config, service.core.meta.kind, port)
        service.update_self(
            host=own_host() or me.host,
            port=me.port,
            bus_port=me.bus_port,
            hostname=hostname,
            tls_port=me.tls_port,
        )

    for name in ANNOUNCED:
        config.on_change(name, on_change, now=False)
    config.on_change("zone", lambda _: service.update_self(zone=_domain(config, "zone")), now=False)
    config.on_change("machine", lambda _: service.update_self(machine=_domain(config, "machine")), now=False)
    config.on_change(PREFERRED, lambda _: prefer(config.text(PREFERRED)))


def _domain(config: Config, parameter: str) -> str:
    name = config.text(parameter)
    if len(name.encode(errors="replace")) > TEXT_BYTES_MAX or not name.isprintable():
        raise ValueError(f"a {parameter} must be printable text of at most {TEXT_BYTES_MAX} bytes")
    return name


def _hostname(config: Config) -> str:
    name = config.text("cluster-announce-hostname")
    if len(name) > TEXT_BYTES_MAX:
        raise ValueError(f"Hostnames must be less than {TEXT_BYTES_MAX + 1} characters")
    if not _HOSTNAME.match(name):
        raise ValueError("Hostnames may only contain alphanumeric characters, hyphens or dots")
    return name


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches the host."""
    return host.startswith("127.") or host in ("::1", "localhost")


def is_address(host: str) -> bool:
    """Whether the host is an IP address, and no name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


# -- our own address -------------------------------------------------------------------------------------


def reachable(addresses: list[str]) -> str:
    """The first address that other machines can reach; a loopback address if there is none."""
    wildcards = []
    for address in addresses:
        if not is_address(address):
            return address  # a name; it is looked up when the bus starts
        known = ipaddress.ip_address(address)
        if known.is_unspecified:
            wildcards.append(address)
        elif not known.is_loopback:
            return address

    for everywhere in wildcards:
        if address := _own_address(everywhere):
            return address

    if wildcards:
        return "::1" if ":" in wildcards[0] else "127.0.0.1"
    return addresses[0]


def _own_address(everywhere: str) -> str:
    """An address of this machine, preferably on the default route's interface; '' without a network."""
    if ":" in everywhere:
        return _own_ipv6()

    outward = _default_interface()
    for name in sorted(_interfaces(), key=lambda each: each != outward):
        address = _ipv4_of(name)
        if address and not ipaddress.ip_address(address).is_loopback:
            return address
    return ""


def _interfaces() -> list[str]:
    try:
        return [name for _, name in socket.if_nameindex()]
    except OSError:  # glibc asks over netlink, which the systemd units forbid
        rows = _kernel_table("dev")[2:]  # after two lines of headings
        return [row[0].partition(":")[0] for row in rows]


def _kernel_table(name: str) -> list[list[str]]:
    """The words of each line of a file in /proc/net; none if the kernel lacks it."""
    try:
        return [line.split() for line in Path("/proc/net", name).read_text().splitlines()]
    except OSError:
        return []


def _default_interface() -> str:
    # A row begins with the interface and the destination, which is all zeros for the default route.
    return next((row[0] for row in _kernel_table("route") if len(row) > 2 and row[1] == "00000000"), "")


def _ipv4_of(interface: str) -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
        try:
            answer = fcntl.ioctl(asked, _SIOCGIFADDR, struct.pack("256s", interface.encode()[:15]))
        except OSError as error:
            if error.errno in (errno.EADDRNOTAVAIL, errno.ENODEV):
                return ""  # the interface has no IPv4 address
            raise

    # The answer is a `struct ifreq`: 16 bytes of name, then the family, the port and the address.
    return socket.inet_ntoa(answer[20:24])


def _own_ipv6() -> str:
    # A default route has a prefix length of 0. The last word is its interface.
    outward = {row[-1] for row in _kernel_table("ipv6_route") if row[1] == "00"} - {"lo"}

    # The words are the address, interface index, prefix length, scope, flags and interface name.
    rows = [row for row in _kernel_table("if_inet6") if row[3] == "00"]  # scope 00 is global
    rows.sort(key=lambda row: (row[5] not in outward, bool(int(row[4], 16) & _SHORT_LIVED)))
    return str(ipaddress.IPv6Address(int(rows[0][0], 16))) if rows else ""
