"""Writes the directory of `grapevine setup`: a Compose file for containers on one host.

    DIR/setup.json, shared.conf     the options so far, and the user's parameters
    DIR/compose.yaml, containers/   the services, and the files that they read

Each run keeps the secrets (directory.py), the certificates and the earlier options, and writes all else anew.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.drop_in.preset import require_drop_in
from deploy.installed import INSTALLED
from deploy.local.access.password import password_file
from deploy.local.access.tls_files import ca_file
from deploy.machines.certificates import certify_machine
from deploy.machines.compose import compose_file
from deploy.machines.directory import (
    check_secrets,
    default_settings,
    files_of,
    keep_secrets,
    refuse_other_files,
    write_files,
)
from deploy.machines.layout import (
    CONTAINERS,
    NODES_IN_COMPOSE,
    SUBNET,
    Layout,
    Member,
    parse_hosts,
    parse_tls_names,
)
from deploy.machines.member_config import check_shared, hints_for_clients
from deploy.machines.overrides import override_notes
from deploy.spec.plan import PROXY_PORT, PlanError
from deploy.spec.proxy_port import refuse_other_layout
from deploy.spec.settings import SharedSettings
from node.config.config import Config, ConfigError
from node.config.config_file import ConfigFile, UnreadableFile, read_typed, replace_file
from node.config.retired import RETIRED

if TYPE_CHECKING:
    from deploy.local.report import Reporter

LAYOUT_FILE: Final = "setup.json"
FORMAT: Final = 2  # adds `tls_names`; a file of format 1 has no number
FORMAT_MAX: Final = 4  # 3 and 4 describe machines, and are only read to convert them
SHARED_FILE: Final = "shared.conf"


@dataclass(frozen=True, slots=True)
class SetupOptions:
    """The options as given; None keeps what an earlier run chose."""

    directory: Path
    subnet: str | None = None
    nodes: int | None = None
    port: int | None = None
    router_port: int | None = None
    settings: Sequence[str] = ()
    tls_names: Sequence[str] | None = None
    renew: bool = False
    drop_in: bool = False


def setup(options: SetupOptions, reporter: Reporter, *, dry_run: bool = False) -> int:
    """Returns 0 when all files are written. Wrong options change nothing."""
    directory = options.directory
    try:
        before = read_layout(directory)
        layout = _merged(before, options)
        members = layout.members({})
        shared = _shared(options, members, is_new=before is None)
        if dry_run:
            notes = [f"would write the files for {len(members)} processes into {directory}"]
        else:
            notes = keep_secrets(directory, is_new=before is None, renew=options.renew)
            _keep_settings(directory / SHARED_FILE, shared)
            _keep_layout(directory, layout)
            notes += _write_containers(directory, layout, members, shared, renew=options.renew)
            notes = [*_next_steps(directory, layout, members, shared, is_new=before is None), *notes]
        notes += override_notes(directory, members, shared) if before else []
    except (PlanError, ConfigError, UnreadableFile) as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(f"{error.filename or directory}: {error.strerror or error}")
        return 1

    for line in notes:
        reporter.note(line)
    return 0


def read_layout(directory: Path) -> Layout | None:
    """The options of the earlier runs, if there were any. Raises PlanError or OSError."""
    file = directory / LAYOUT_FILE
    try:
        stored = json.loads(read_typed(file))
        if (number := stored.pop("format", 1)) > FORMAT_MAX:
            raise ValueError(f"format {number} needs a newer grapevine")
        layout = Layout(**stored)
        parse_hosts([f"{host}={zone}" for host, zone in layout.hosts.items()])
        parse_tls_names(layout.tls_names)
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, AttributeError) as error:
        raise PlanError(f"{file} is damaged or too new: {error}") from None
    return layout


def _merged(before: Layout | None, options: SetupOptions) -> Layout:
    directory = options.directory
    if any(directory.glob("*/units")):
        raise PlanError(
            f"{directory} is for machines, which grapevine apply {directory}.toml now changes. If that file"
            " does not exist, the command writes it"
        )

    if before is None:
        refuse_other_files(directory, [SHARED_FILE])
        before = Layout(subnet=SUBNET, nodes=NODES_IN_COMPOSE)
    elif options.port not in (None, before.port) or options.router_port not in (None, before.router_port):
        raise PlanError(
            f"the cluster in {directory} has --port {before.port} and --router-port {before.router_port}. A"
            " port names a process and its data: for other ports, use a new --dir"
        )
    return replace(
        before, subnet=options.subnet or before.subnet,
        nodes=before.nodes if options.nodes is None else options.nodes,
        port=options.port or before.port, router_port=options.router_port or before.router_port,
        tls_names=before.tls_names if options.tls_names is None else parse_tls_names(options.tls_names),
    )  # fmt: skip


def _shared(options: SetupOptions, members: Sequence[Member], *, is_new: bool) -> Config:
    """The parameters of all members. Only a new cluster gets the defaults."""
    directory = options.directory
    file = directory / SHARED_FILE if (directory / SHARED_FILE).exists() else None
    shared = Config.load(file, options.settings)
    if is_new:
        defaults = default_settings(shared, members, drop_in=options.drop_in)
        shared = Config.load(file, [*defaults, *options.settings])
    elif options.drop_in:
        require_drop_in(SharedSettings(shared.shared()), directory)
    check_shared(shared, members)

    if not is_new:
        check_secrets(directory)
        before = Config.load(file)
        retired = (f"{name}={text}" for name, text in before.retired.items())
        refuse_other_layout(SharedSettings([*before.shared(), *retired]), SharedSettings(options.settings))
    return shared


def _keep_layout(directory: Path, layout: Layout) -> None:
    names = ("zones", "subnet", "nodes", "port", "router_port", "tls_names")
    stored = {"format": FORMAT} | {name: getattr(layout, name) for name in names}
    replace_file(directory / LAYOUT_FILE, json.dumps(stored, indent=1).encode() + b"\n")


def _keep_settings(file: Path, shared: Config) -> None:
    """Puts the values of --set into the user's file. Its other lines stay."""
    if not file.exists():
        replace_file(file, b"# Parameters for all processes. After a change, run grapevine setup again.\n")
    if shared.on_command_line or shared.typed_users or shared.retired:
        old = ConfigFile.read(file)
        lines = [each for each in old.lines if each.partition(" ")[0] not in RETIRED]
        old.write(shared.updated(lines, shared.on_command_line, shared.typed_users))


def _write_containers(
    directory: Path, layout: Layout, members: Sequence[Member], shared: Config, *, renew: bool
) -> list[str]:
    """Returns the notes on certificates."""
    files = directory / CONTAINERS
    write_files(files, files_of(directory, CONTAINERS, members, shared))
    names = [*(each.address.host for each in members), *layout.tls_names, "localhost", "127.0.0.1"]
    notes = certify_machine(directory, files, names, renew=renew)
    for each in (files, *files.iterdir()):  # `directory` keeps the other users of this host out
        each.chmod(0o750 if each.is_dir() else 0o640)

    compose = compose_file(members, layout.subnet, files.stat().st_gid, shared.integer(PROXY_PORT))
    replace_file(directory / "compose.yaml", compose.encode())
    return notes


def _next_steps(
    directory: Path, layout: Layout, members: Sequence[Member], shared: Config, *, is_new: bool
) -> list[str]:
    def quoted(path: Path) -> str:
        return shlex.quote(str(path))

    compose = f"docker compose --project-directory {quoted(directory)}"
    url = f"-u rediss://{members[0].address}"
    lines = [
        f"wrote the files for {len(members)} processes into {directory}",
        f"start    {compose} up --detach",
        f"password export REDISCLI_AUTH=$(cat {quoted(password_file(directory))})",
    ]
    if is_new:  # the host may reach only the published ports
        shards = 1 if SharedSettings(shared.shared()).hides_cluster else max(1, layout.nodes // 2)
        scale = f"scale --shards {shards} --replicas {min(1, layout.nodes - 1)}"
        inside = f"{compose} exec -e REDISCLI_AUTH {members[0].name}"
        lines.append(f"form     {inside} grapevine {scale} {url} --cacert {INSTALLED}/ca.crt")
    else:
        access = f"{url} --cacert {quoted(ca_file(directory))}"
        lines.append(f"apply    grapevine restart {access}   (if parameters have changed)")
    return [*lines, *hints_for_clients(shared, layout.router_port)]
