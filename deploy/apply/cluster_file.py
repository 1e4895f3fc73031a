"""Reads the TOML file that describes a cluster (docs/reference/cluster-file.md)."""

from __future__ import annotations

import difflib
import glob
import math
import re
import socket
import tomllib
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final

from deploy.apply.app_config import app_files
from deploy.apply.state import FETCHED_WHEEL, keys_of, last_applied
from deploy.machines.directory import OWN_NAMES, default_settings
from deploy.machines.layout import Layout, Member, parse_hosts, parse_tls_names
from deploy.machines.member_config import APP_CONFIG, check_shared, taken_ports
from deploy.spec.plan import PORT_MAX, PlanError
from deploy.urls import Url, parse_url
from gossip.shape import Shape, ShapeError
from node.config.config import Config, ConfigError
from node.config.config_file import read_typed
from node.config.redis_conf import BY_ANY_NAME
from node.version import numbers_of

WHEELS: Final = "grapevine_cache-*.whl"
KEYS: Final[Mapping[str, type]] = {
    "machines": list,
    "witnesses": list,
    "app-hosts": list,
    "shards": int,
    "replicas": int,
    "nodes": int,
    "routers": int,
    "drop-in": bool,
    "port": int,
    "router-port": int,
    "app-port": int,
    "tls-names": list,
    "wheel": str,
    "password-file": str,
    "source": str,
    "source-cacert": str,
    "ssh-user": str,
    "python": str,
    "socket-owner": str,
    "app-config": dict,
    "parameters": dict,
}
_NEEDED: Final = {"machines": '["10.0.0.1", "10.0.0.2", "10.0.0.3"]', "shards": "3", "replicas": "1"}
_KINDS: Final = {
    list: 'a list of texts, such as ["a", "b"]',
    int: "a whole number, without quotes",
    bool: "true or false",
    str: "a text in quotes",
    dict: "a table",
}
_OF_LAYOUT: Final = ("nodes", "routers", "port", "router-port", "app-port")


@dataclass(frozen=True, slots=True)
class ClusterFile:
    """What the file asks for. Its paths are relative to its own directory.

    Attributes:
        directory: has the cluster's secrets.
        text: the TOML.
        shared: the parameters of all members, with the defaults.
        named: the parameters that the file names.
        app_files: what `app-config` adds to /etc/grapevine, by host.
        wheel: None keeps the version that each host has in /opt/grapevine.
        source_host: the application's host on which the source runs, or ''.
        variables: the environment of provision.sh.
    """

    path: Path
    directory: Path
    text: bytes = field(repr=False)
    layout: Layout
    members: Sequence[Member]
    shape: Shape
    shared: Config
    named: frozenset[str]
    app_files: Mapping[str, Mapping[str, bytes]]
    wheel: Path | None
    password_file: Path | None
    source: Url | None
    source_ca_file: str
    source_host: str
    ssh_user: str
    variables: Mapping[str, str]

    @property
    def wheel_version(self) -> str:
        """Empty without a wheel."""
        return version_of(self.wheel) if self.wheel else ""


def directory_of(path: Path) -> Path:
    """Where the cluster of this file has its secrets. Raises PlanError."""
    if path.suffix != ".toml":
        raise PlanError(f"{path}: name a cluster's file, such as cluster.toml")
    return path.with_suffix("")


def read_cluster_file(path: Path, directory: Path | None = None) -> ClusterFile:
    """Raises PlanError, with the file's name in each line, or OSError. `directory`: in place of its own."""
    return _read(path, directory or directory_of(path), is_outline=False)


def read_outline(path: Path) -> ClusterFile:
    """The same without the keys that need other files, which a new workstation has yet to fetch."""
    return _read(path, directory_of(path), is_outline=True)


def _read(path: Path, directory: Path, *, is_outline: bool) -> ClusterFile:
    try:
        typed = read_typed(path).encode(errors="surrogateescape")
        keys = _checked(keys_of(typed))
        if is_outline:
            keys.pop("wheel", None)
            if keys.pop("app-config", None):  # it has the port that the source is compared with
                keys.pop("source", None)
        return _understood(path, directory, typed, keys)
    except (PlanError, ConfigError, ShapeError, tomllib.TOMLDecodeError) as error:
        # The checks are shared with commands that have these keys as options.
        text = re.sub(r"(?m)^(--set .*?|configuration): ", "", str(error))
        text = re.sub(rf"--(?=({'|'.join(KEYS)})\b)", "", text)
        raise PlanError("\n".join(f"{path}: {line}" for line in text.splitlines())) from None


def _checked(keys: dict[str, Any]) -> dict[str, Any]:
    for key, value in keys.items():
        if key not in KEYS:
            raise PlanError(f"there is no key {key!r}{_hint(key)}")
        is_right = type(value) is KEYS[key]
        if is_right and isinstance(value, list):
            is_right = all(isinstance(each, str) for each in value)
        if not is_right:
            raise PlanError(f"{key} must be {_KINDS[KEYS[key]]}")
        if key.endswith("port") and not 0 < value <= PORT_MAX:
            raise PlanError(f"{key} {value}: choose 1 to {PORT_MAX}")

    for table in ("parameters", "app-config"):
        for key in keys.get(table, {}):
            if key in KEYS and key not in BY_ANY_NAME:
                raise PlanError(f"{key} belongs above the line [{table}]")
    for key, example in _NEEDED.items():
        if keys.get(key, []) == []:
            raise PlanError(f"{key} is missing: add a line such as {key} = {example}")
    return keys


def _hint(key: str) -> str:
    if key in BY_ANY_NAME and f"{key}s" not in KEYS:
        return ": a parameter belongs below the line [parameters]"
    close = difflib.get_close_matches(key, KEYS, n=1)
    return f"; did you mean {close[0]!r}?" if close else " (docs/reference/cluster-file.md)"


def _understood(path: Path, directory: Path, text: bytes, keys: Mapping[str, Any]) -> ClusterFile:
    def beside(key: str) -> Path | None:
        return path.parent / Path(keys[key]).expanduser() if key in keys else None

    shape = Shape(keys["shards"], keys["replicas"])
    layout = _layout(keys, shape)
    addresses = _addresses(layout)
    members = layout.members(addresses)

    for_apps = dict(_app_files(path.parent, directory, keys.get("app-config", {}), members))
    members = [
        replace(each, has_app_config=each.host in for_apps and each.local_port > 0) for each in members
    ]

    settings = list(_settings(keys.get("parameters", {})))
    named = Config.load(None, settings)
    defaults = default_settings(named, members, drop_in=keys.get("drop-in", False))
    shared = Config.load(None, [*defaults, *settings])
    check_shared(shared, members)

    source = _source(keys["source"]) if "source" in keys else None
    at_source = (host for host in layout.app_hosts if source and addresses[host] == _address_of(source.host))
    source_host = next(at_source, "")
    if source and source_host:
        _check_source_port(source.port, layout.app_port, for_apps.get(source_host, {}))

    variables = {"PYTHON": keys.get("python", ""), "SOCKET_OWNER": keys.get("socket-owner", "")}
    pattern = beside("wheel")
    return ClusterFile(
        path, directory, text, layout, members, shape, shared, frozenset(named.given), for_apps,
        wheel=pattern and _newest_wheel(pattern, directory), password_file=beside("password-file"),
        source=source, source_ca_file=str(beside("source-cacert") or ""), source_host=source_host,
        ssh_user=keys.get("ssh-user", ""), variables=variables,
    )  # fmt: skip


def _layout(keys: Mapping[str, Any], shape: Shape) -> Layout:
    machines = _zones(keys["machines"])
    if not machines:
        raise PlanError("machines names no host")
    if "app-port" in keys and not keys.get("app-hosts"):
        raise PlanError("app-port is for the applications' hosts: name one in app-hosts")

    numbers: dict[str, Any] = {"nodes": math.ceil(shape.nodes / len(machines))}
    numbers |= {key.replace("-", "_"): keys[key] for key in _OF_LAYOUT if key in keys}
    layout = Layout(
        machines,
        witnesses=_zones(keys.get("witnesses", [])),
        app_hosts=_zones(keys.get("app-hosts", [])),
        tls_names=parse_tls_names(keys.get("tls-names", [])),
        **numbers,
    )

    if (count := layout.nodes * len(machines)) < shape.nodes:
        raise PlanError(f"{shape} need {shape.nodes} nodes, and the machines have {count}: raise nodes")
    return layout


def _zones(words: Sequence[str]) -> dict[str, str]:
    zones = parse_hosts(words)
    for host in zones.keys() & OWN_NAMES:
        raise PlanError(f"{host}: a file of the directory has that name; give the machine's IP address")
    return {host: zone or host[:64] for host, zone in zones.items()}


def _address_of(host: str) -> str:
    """Resolves a name here: on its own machine, it may mean the loopback."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except socket.gaierror as error:
        raise PlanError(f"{host}: {error.strerror}; give the machine's IP address") from None
    return str(ip_address(min(found, key=lambda each: each[0])[4][0]))  # IPv4 first


def _addresses(layout: Layout) -> dict[str, str]:
    """The IP address of each host."""
    addresses: dict[str, str] = {}
    for host in layout.hosts:
        address = ip_address(_address_of(host))
        if address.is_unspecified or address.is_multicast or (address.is_loopback and str(address) != host):
            raise PlanError(f"{host} means {address} here: give the IP address at which the others reach it")
        for other, known in addresses.items():
            if known == str(address) or ip_address(known).version != address.version:
                raise PlanError(
                    f"{other} is {known} and {host} is {address}: each machine needs its own address, and"
                    " all need IPv4 or all IPv6"
                )
        addresses[host] = str(address)
    return addresses


def _app_files(
    folder: Path, directory: Path, table: Mapping[str, Any], members: Sequence[Member]
) -> Iterator[tuple[str, dict[str, bytes]]]:
    for name, file in table.items():
        if not isinstance(file, str):
            raise PlanError('app-config needs quotes on both sides, as in "10.0.0.4" = "redis.conf"')
        here = [each for each in members if each.host in parse_hosts([name])]
        if not any(each.local_port for each in here):
            raise PlanError(f"app-config is for an application's host: name {name} in app-hosts")

        host, path = here[0].host, folder / file
        applied = {} if path.exists() else _applied_app_files(directory, host, {name: file})
        yield host, applied or app_files(path, taken_ports(here))


def _applied_app_files(directory: Path, host: str, line: Mapping[str, str]) -> dict[str, bytes]:
    """The copies from the last run, if that had the same line. A new workstation lacks the originals."""
    applied = last_applied(directory)
    if applied is None or not line.items() <= keys_of(applied.file).get("app-config", {}).items():
        return {}
    files = {each.name: each.read_bytes() for each in (directory / host).glob("etc/app[.-]*")}
    return files if ("app.pem" in files) == ("app.key" in files) else {}


def _settings(parameters: Mapping[str, Any]) -> Iterator[str]:
    """As `name=value`. A list stands for several lines of a redis.conf."""
    for name, value in parameters.items():
        lines = [_text(name, each) for each in (value if isinstance(value, list) else [value])]
        if name == "user":
            yield from (f"user={line}" for line in lines)
        else:
            yield f"{name}={' '.join(lines)}"


def _text(name: str, value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if not isinstance(value, str | int | float):
        raise PlanError(f"the parameter {name} must be a text, a number, true, false, or a list of these")
    return str(value)


def _source(text: str) -> Url:
    try:
        source = parse_url(text)
    except ValueError as error:
        raise PlanError(f"source: {error}") from None
    if ip_address(_address_of(source.host)).is_loopback:
        raise PlanError(f"source: the machines cannot reach {source.host}. Give the address of its host")
    return source


def _check_source_port(port: int, app_port: int, files: Mapping[str, bytes]) -> None:
    """After the switch, the router of the source's host must listen where the source did."""
    ports = [app_port]
    if files:
        lines = Config.load(None, piped=files[APP_CONFIG].decode(errors="surrogateescape"))
        ports = [lines.integer("port"), lines.integer("tls-port")]
    if port not in ports:
        raise PlanError(
            f"source has port {port}, at which its host's router would not listen: add app-port = {port}, or"
            " name a redis.conf with that port in [app-config]"
        )


def version_of(wheel: Path) -> str:
    return wheel.name.split("-")[1]


def _newest_wheel(pattern: Path, directory: Path) -> Path:
    """The wheel that was fetched from the hosts counts too, unless the workstation has that version."""

    def numbers(wheel: Path) -> tuple[int, ...]:
        return numbers_of(version_of(wheel))

    found = [Path(each) for each in sorted(glob.glob(f"{glob.escape(str(pattern.parent))}/{pattern.name}"))]
    wheels = [each for each in found if each.match(WHEELS) and zipfile.is_zipfile(each)]
    fetched = (each for each in (directory / FETCHED_WHEEL).glob(WHEELS) if each.match(pattern.name))
    wheels += [each for each in fetched if numbers(each) not in map(numbers, wheels)]
    if not wheels:
        raise PlanError(f"wheel {pattern}: not a wheel of Grapevine; `make wheel` writes one into dist/")

    newest, *others = (each for each in wheels if numbers(each) == max(map(numbers, wheels)))
    if others:
        raise PlanError(f"wheel {pattern} matches both {newest.name} and {others[0].name}: name one")
    return newest
