"""Writes the directory of `grapevine setup`: what each machine needs, or a Compose file for one host.

    DIR/setup.json, shared.conf     the options so far, and the user's parameters
    DIR/environment                 optional: the nodes' environment variables
    DIR/password, tls/              made once; tls/ca.key never leaves this directory
    DIR/HOST/                       the script `provision`, the units, the wheel, and etc/ for /etc/grapevine
    DIR/compose.yaml, containers/   with --compose

Each run keeps the secrets, the certificates and the earlier options, and writes everything else anew.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import socket
import zipfile
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_PASSWORD_FILE
from deploy.local.access.certificates import make_authority
from deploy.local.access.password import empty_password_notice, make_password, password_file, read_password
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.local.drop_in import preset_beside, require_drop_in
from deploy.local.plan import PROXY_PORT, PlanError
from deploy.local.proxy_port import DATABASES, DATABASES_LIMIT, USUAL_PORT, refuse_other_layout
from deploy.local.shared_settings import is_drop_in
from deploy.machines.app_config import app_files, entrances_in
from deploy.machines.certificates import certify_machine, update_authority
from deploy.machines.compose import compose_file
from deploy.machines.layout import (
    CONTAINERS,
    NODES_IN_COMPOSE,
    SUBNET,
    Layout,
    Member,
    parse_hosts,
    parse_tls_names,
    seeds_of,
)
from deploy.machines.member_config import (
    APP_CONFIG,
    INSTALLED,
    SENTINEL_PORT,
    check_shared,
    member_config,
    taken_ports,
)
from deploy.machines.overrides import override_notes
from node.config.config import Config, ConfigError
from node.config.config_file import ConfigFile, UnreadableFile, read_typed, replace_file
from router.proxy.config_set import conflict_of

if TYPE_CHECKING:
    from deploy.local.report import Reporter

DEPLOY: Final = Path(__file__).parents[1]
UNITS: Final = ("grapevine@.service", "grapevine-router@.service")
LAYOUT_FILE: Final = "setup.json"
FORMAT_WITH_NAMES: Final = 2  # adds `tls_names`; a file of format 1 has no number
FORMAT_WITH_ROUTERS: Final = 3  # adds `routers`
LAYOUT_FORMAT: Final = 4  # adds `witnesses`, `app_hosts` and `app_port`
SHARED_FILE: Final = "shared.conf"
ENVIRONMENT_FILE: Final = "environment"
WHEELS: Final = "grapevine_cache-*.whl"
ZONES_MIN: Final = 3  # with fewer, one zone holds a majority of the voters


@dataclass(frozen=True, slots=True)
class SetupOptions:
    """The options as given; None keeps what an earlier run chose."""

    directory: Path
    hosts: Sequence[str] = ()
    without: Sequence[str] = ()
    compose: bool = False
    subnet: str | None = None
    nodes: int | None = None
    port: int | None = None
    router_port: int | None = None
    settings: Sequence[str] = ()
    wheel: Path | None = None
    tls_names: Sequence[str] | None = None
    renew: bool = False
    drop_in: bool = False
    routers: int | None = None
    witnesses: Sequence[str] = ()
    app_hosts: Sequence[str] = ()
    app_port: int | None = None
    app_config: Path | None = None


def setup(options: SetupOptions, reporter: Reporter, *, dry_run: bool = False) -> int:
    """Returns 0 when all files are written. Wrong options change nothing."""
    directory = options.directory
    try:
        before = _read_layout(directory)
        layout = _merged(before, options)
        members = [
            replace(each, has_app_config=_has_app_config(each, options))
            for each in layout.members(_addresses(layout))
        ]
        for_apps = _files_for_apps(options, members)
        shared_file = directory / SHARED_FILE
        shared = Config.load(shared_file if shared_file.exists() else None, options.settings)
        if before is None:
            defaults = _for_new_cluster(shared, members, drop_in=options.drop_in)
            shared = Config.load(
                shared_file if shared_file.exists() else None, [*defaults, *options.settings]
            )
        elif options.drop_in:
            require_drop_in(shared.shared(), directory)
        check_shared(shared, members)
        _check_wheel(options.wheel, layout)
        if before is not None:
            _check_secrets(directory)
            in_file = Config.load(shared_file if shared_file.exists() else None).shared()
            refuse_other_layout(in_file, options.settings)
        if dry_run:
            reporter.note(f"would write the files for {len(members)} processes into {directory}")
            for note in override_notes(directory, members, shared) if before else ():
                reporter.note(note)
            return 0
        if notice := empty_password_notice(directory, replaced=True):
            reporter.note(notice)

        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        directory.chmod(0o700)
        replace_file(directory / ".gitignore", b"# This directory holds secrets.\n*\n")
        make_password(directory)
        if before is None:  # an existing cluster keeps its login
            make_password(directory, MEMBER_PASSWORD_FILE)
        make_authority(directory)
        notes = update_authority(directory, renew=options.renew and before is not None)
        _keep_settings(shared_file, shared)
        if options.wheel is not None:
            _keep_wheel(options.wheel, directory)
        _keep_layout(directory, layout, before)
        notes += _write_all(directory, layout, members, shared, renew=options.renew)
        for file, content in for_apps.items():
            replace_file(file, content)
        notes += override_notes(directory, members, shared) if before else []
    except (PlanError, ConfigError, UnreadableFile) as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(f"{error.filename or directory}: {error.strerror or error}")
        return 1
    for line in (*_next_steps(directory, layout, members, shared, before), *notes):
        reporter.note(line)
    return 0


def _has_app_config(member: Member, options: SetupOptions) -> bool:
    if not member.local_port:
        return False
    if options.app_config and member.host in parse_hosts(options.app_hosts):
        return True
    is_dropped = member.host in parse_hosts(options.without)  # and named again, to begin anew
    return not is_dropped and (options.directory / member.host / "etc" / APP_CONFIG).exists()


def _files_for_apps(options: SetupOptions, members: Sequence[Member]) -> dict[Path, bytes]:
    """What --app-config adds to the directory."""
    if options.app_config is None:
        return {}
    if not (hosts := parse_hosts(options.app_hosts)):
        raise PlanError("--app-config is for an application's host: name it with --app-host")

    files = app_files(options.app_config, taken_ports([each for each in members if each.host in hosts]))
    return {options.directory / host / "etc" / name: files[name] for host in hosts for name in files}


def _for_new_cluster(shared: Config, members: Sequence[Member], *, drop_in: bool) -> list[str]:
    """The port for plain clients, and room to spread any database. An existing cluster stays as it is."""
    room = [] if DATABASES_LIMIT in shared.given else [f"{DATABASES_LIMIT}={DATABASES}"]
    if drop_in:
        if conflict := conflict_of(shared, "--drop-in"):
            raise PlanError(conflict)
        return [*room, *preset_beside(shared.shared())]
    if PROXY_PORT in shared.given or conflict_of(shared, PROXY_PORT):
        return room

    taken = taken_ports(members)
    taken |= {shared.integer(name) for name in shared.given if name.endswith("-port") and name != "http-port"}
    taken |= {shared.integer("http-port") + each.index for each in members}
    port = next(port for port in range(USUAL_PORT, 0, -1) if port not in taken)
    return [*room, f"{PROXY_PORT}={port}"]


def _read_layout(directory: Path) -> Layout | None:
    file = directory / LAYOUT_FILE
    try:
        stored = json.loads(read_typed(file))
        if (number := stored.pop("format", 1)) > LAYOUT_FORMAT:
            raise ValueError(f"format {number} needs a newer grapevine")
        layout = Layout(**stored)
        parse_hosts([f"{host}={zone}" for host, zone in layout.hosts.items()])
        parse_tls_names(layout.tls_names)
    except FileNotFoundError:
        ours = {
            SHARED_FILE,
            ENVIRONMENT_FILE,
            ".gitignore",
            MEMBER_PASSWORD_FILE,
            password_file(directory).name,
            tls_directory(directory).name,
        }
        others = [each for each in directory.glob("*") if each.name not in ours and not each.match(WHEELS)]
        if others:
            raise PlanError(
                f"--dir {directory} has other files, such as {others[0].name}: choose another"
            ) from None
        return None
    except (ValueError, TypeError, AttributeError) as error:
        raise PlanError(f"{file} is damaged or too new: {error}") from None
    return layout


def _merged_hosts(known: Mapping[str, str], added: Sequence[str], dropped: Collection[str]) -> dict[str, str]:
    """The zones of one kind of host, after this run."""
    zones = {host: zone for host, zone in known.items() if host not in dropped}
    for host, zone in parse_hosts(added).items():
        if host in (
            tls_directory(Path()).name,
            password_file(Path()).name,
            SHARED_FILE,
            LAYOUT_FILE,
            MEMBER_PASSWORD_FILE,
            ENVIRONMENT_FILE,
        ):
            raise PlanError(f"{host}: a file of the directory has that name; give the machine's IP address")
        zones[host] = zone or zones.get(host) or host[:64]
    return zones


def _merged(before: Layout | None, options: SetupOptions) -> Layout:
    dropped = parse_hosts(options.without)
    for host in dropped:
        if before is None or host not in before.hosts:
            raise PlanError(f"--without {host}: {options.directory} has no such machine")

    zones = _merged_hosts(before.zones if before else {}, options.hosts, dropped)
    witnesses = _merged_hosts(before.witnesses if before else {}, options.witnesses, dropped)
    app_hosts = _merged_hosts(before.app_hosts if before else {}, options.app_hosts, dropped)
    if options.app_port and not app_hosts:
        raise PlanError("--app-port is for the applications' hosts: name one with --app-host")

    subnet = options.subnet or (before.subnet if before else "") or (SUBNET if options.compose else "")
    if before is None:
        before = Layout(zones, subnet, nodes=NODES_IN_COMPOSE) if subnet else Layout(zones)
    elif (options.port or before.port, options.router_port or before.router_port) != (
        before.port,
        before.router_port,
    ):
        raise PlanError(
            f"the cluster in {options.directory} has --port {before.port} and --router-port"
            f" {before.router_port}. A port names a process and its data: for other ports, use a new --dir"
        )
    return replace(
        before, zones=zones, subnet=subnet, nodes=before.nodes if options.nodes is None else options.nodes,
        port=options.port or before.port, router_port=options.router_port or before.router_port,
        tls_names=before.tls_names if options.tls_names is None else parse_tls_names(options.tls_names),
        routers=before.routers if options.routers is None else options.routers,
        witnesses=witnesses, app_hosts=app_hosts, app_port=options.app_port or before.app_port,
    )  # fmt: skip


def _addresses(layout: Layout) -> dict[str, str]:
    """The IP address of each host. Resolve names here: on its own machine, a name may mean the loopback."""
    addresses: dict[str, str] = {}
    for host in layout.hosts:
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except socket.gaierror as error:
            raise PlanError(f"{host}: {error.strerror}; give the machine's IP address") from None
        address = ip_address(min(found, key=lambda each: each[0])[4][0])  # IPv4 first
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


def _check_wheel(wheel: Path | None, layout: Layout) -> None:
    if wheel is None:
        return
    if layout.subnet:
        raise PlanError("--wheel: containers run the image that `make image` builds")
    if not wheel.match(WHEELS) or not zipfile.is_zipfile(wheel):
        raise PlanError(f"--wheel {wheel}: not a wheel of Grapevine; `make wheel` writes one into dist/")


def _check_secrets(directory: Path) -> None:
    """Refuses to run if a secret is missing. A new one would lock machines out of the running cluster."""
    keys = tls_directory(directory)
    for file in (password_file(directory), ca_file(directory), keys / "ca.key", keys / "gossip.keys"):
        if not file.exists() or not read_typed(file).strip():
            raise PlanError(f"{file} is missing or empty: restore it, or use a new --dir for a new cluster")


def _keep_layout(directory: Path, layout: Layout, before: Layout | None) -> None:
    """Stores the options, and deletes the files of the machines that are dropped."""
    stored = asdict(layout)
    if layout.tls_names:  # version 0.8 must refuse this file: it would make certificates without the names
        stored["format"] = FORMAT_WITH_NAMES
    else:
        del stored["tls_names"]
    if layout.routers > 1:
        stored["format"] = FORMAT_WITH_ROUTERS
    else:
        del stored["routers"]
    if layout.witnesses or layout.app_hosts:
        stored["format"] = LAYOUT_FORMAT
    else:
        del stored["witnesses"], stored["app_hosts"], stored["app_port"]
    replace_file(directory / LAYOUT_FILE, json.dumps(stored, indent=1).encode() + b"\n")
    for host in set(before.hosts if before else ()) - set(layout.hosts):
        shutil.rmtree(directory / host, ignore_errors=True)


def _keep_settings(file: Path, shared: Config) -> None:
    """Puts the values of --set into the user's file. Its other lines stay."""
    if not file.exists():
        replace_file(file, b"# Parameters for all processes. After a change, run grapevine setup again.\n")
    if shared.on_command_line or shared.typed_users:
        old = ConfigFile.read(file)
        old.write(shared.updated(old.lines, shared.on_command_line, shared.typed_users))


def _keep_wheel(wheel: Path, directory: Path) -> None:
    replace_file(directory / wheel.name, wheel.read_bytes())
    for older in directory.glob(WHEELS):
        if older.name != wheel.name:
            older.unlink()


def _write_all(
    directory: Path, layout: Layout, members: Sequence[Member], shared: Config, *, renew: bool
) -> list[str]:
    """Returns the notes on certificates."""
    notes = []
    password, seeds = read_password(directory), seeds_of(members)
    own = read_password(directory, MEMBER_PASSWORD_FILE)
    typed = directory / ENVIRONMENT_FILE
    environment = _for_systemd(read_typed(typed)) if typed.exists() else ""
    for host in dict.fromkeys(each.host for each in members):
        here = [each for each in members if each.host == host]
        configs = {each.config_name: member_config(each, seeds, password, shared, own) for each in here}
        configs[ENVIRONMENT_FILE] = environment if any(each.kind == "node" for each in here) else ""
        names = [*(each.address.host for each in here), *layout.tls_names]
        if layout.subnet:
            files = directory / CONTAINERS
            _write_etc(directory, files, configs)
            notes += certify_machine(directory, files, [*names, "localhost", "127.0.0.1"], renew=renew)
            for each in (files, *files.iterdir()):  # `directory` keeps the other users of this host out
                each.chmod(0o750 if each.is_dir() else 0o640)
            compose = compose_file(members, layout.subnet, files.stat().st_gid, shared.integer(PROXY_PORT))
            replace_file(directory / "compose.yaml", compose.encode())
        else:
            _write_machine(directory, directory / host, here)
            _write_etc(directory, directory / host / "etc", configs)
            notes += certify_machine(directory, directory / host / "etc", [*names, host], renew=renew)
    return notes


def _for_systemd(environment: str) -> str:
    """systemd ignores a line of a shell's `export NAME=VALUE`, which is how AWS shows its credentials."""
    return re.sub(r"(?m)^[ \t]*export[ \t]+(?=\w+=)", "", re.sub(r"\r\n?", "\n", environment))


def _write_machine(directory: Path, target: Path, members: Sequence[Member]) -> None:
    target.mkdir(mode=0o700, exist_ok=True)
    for older in target.glob(WHEELS):
        older.unlink()
    if not members[0].has_app_config:
        for former in target.glob("etc/app[.-]*"):
            former.unlink()
    shutil.copyfile(DEPLOY / "machines/provision.sh", target / "provision")
    for unit in UNITS:
        shutil.copyfile(DEPLOY / unit, target / unit)
    wheel = next(directory.glob(WHEELS), None)
    if wheel is not None:
        shutil.copyfile(wheel, target / wheel.name)
    # Record the wheel's name, because copying over an earlier setup leaves the older wheel there.
    (target / "wheel").write_text(f"{wheel.name if wheel else ''}\n")
    (target / "address").write_text(f"{members[0].address.host}\n")
    (target / "units").write_text("".join(f"{each.unit}\n" for each in members))


def _write_etc(directory: Path, target: Path, configs: Mapping[str, str]) -> None:
    """The files for /etc/grapevine. The folder itself stays, because running containers have it mounted."""
    target.mkdir(mode=0o700, exist_ok=True)
    for former in target.glob("router-*.conf"):
        if former.name not in configs:
            former.unlink()
    for name, text in configs.items():
        replace_file(target / name, text.encode(errors="surrogateescape"))
    replace_file(target / "gossip.keys", (tls_directory(directory) / "gossip.keys").read_bytes())


def _next_steps(
    directory: Path, layout: Layout, members: Sequence[Member], shared: Config, before: Layout | None
) -> list[str]:
    def quoted(path: Path) -> str:
        return shlex.quote(str(path))

    nodes = sum(each.kind == "node" for each in members)
    url = shlex.quote(f"rediss://{members[0].address}")  # a shell takes the brackets of IPv6 for a pattern
    access = f"-u {url} --cacert {quoted(ca_file(directory))}"
    lines = [f"wrote the files for {len(members)} processes into {directory}"]
    grapevine = "grapevine"
    if layout.subnet:
        compose = f"docker compose --project-directory {quoted(directory)}"
        lines.append(f"start    {compose} up --detach")
        if before is None:  # the host may reach only the published ports
            grapevine = f"{compose} exec -e REDISCLI_AUTH {members[0].name} grapevine"
            access = f"-u rediss://{members[0].address} --cacert {INSTALLED}/ca.crt"
    else:
        lines.append(
            f"start    copy {directory}/HOST to each machine, and run `sh HOST/provision` there as root"
        )
    lines.append(f"password export REDISCLI_AUTH=$(cat {quoted(password_file(directory))})")
    if before is None:
        shards = 1 if is_drop_in(shared.shared()) else max(1, nodes // 2)
        shape = f"--shards {shards} --replicas {min(1, nodes - 1)}"
        lines.append(f"form     {grapevine} scale {shape} {access}")
    else:
        lines.append(f"apply    grapevine restart {access}   (if parameters or the wheel have changed)")
        if layout.routers < before.routers:
            lines.append(f"forget   grapevine scale --routers {layout.routers} {access}   (after provision)")
        dropped = [host for host in before.hosts if host not in layout.hosts]
        lines += [
            f"remove   grapevine remove {host} {access}   (if it is still a member)" for host in dropped
        ]
    if is_drop_in(shared.shared()):
        lines.append(f"clients  use port {layout.router_port}, as with one Redis")
    elif proxy_port := shared.integer(PROXY_PORT):
        lines.append(f"clients  plain ones use port {proxy_port}, cluster clients port {layout.router_port}")
    if sentinel_port := shared.integer(SENTINEL_PORT):
        lines.append(
            f"sentinel port {sentinel_port}, with TLS and the name {shared.text('sentinel-master-name')}"
        )
    lines += _lines_for_apps(directory, layout)
    if layout.zones and len(set(layout.voting_hosts.values())) < ZONES_MIN:
        lines.append(f"warning: with fewer than {ZONES_MIN} zones, the loss of one can stop the cluster")
    return lines


def _lines_for_apps(directory: Path, layout: Layout) -> list[str]:
    hosts_at: dict[str, list[str]] = {}
    for host in layout.app_hosts:
        file = directory / host / "etc" / APP_CONFIG
        entrances = entrances_in(file) if file.exists() else f"127.0.0.1:{layout.app_port} without TLS"
        hosts_at.setdefault(entrances, []).append(host)
    return [
        f"apps     use {entrances} on {', '.join(hosts)}. These hosts hold the cluster's secrets"
        for entrances, hosts in hosts_at.items()
    ]
