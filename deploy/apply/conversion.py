"""Writes the file for a directory that `grapevine setup` has made for machines, before 0.13."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

import trio

from client.errors import Failed
from client.inspection.discovery import members_at
from client.inspection.node_view import NodeView
from deploy.apply.access import access_in, member_of
from deploy.apply.cluster_file import WHEELS, directory_of
from deploy.installed import INSTALLED
from deploy.local.reshaping import shape_of
from deploy.machines.directory import default_settings
from deploy.machines.layout import Layout
from deploy.machines.member_config import APP_CONFIG
from deploy.machines.setup_directory import LAYOUT_FILE, SHARED_FILE, read_layout
from deploy.spec.plan import PlanError
from deploy.spec.settings import SharedSettings
from gossip.shape import Shape
from node.config.config import Config
from node.config.config_file import replace_file


def is_of_setup(directory: Path) -> bool:
    return (directory / LAYOUT_FILE).exists()


def convert(path: Path) -> None:
    """Writes the file. Only the running cluster knows its shape. Raises Failed, ConfigError or OSError."""
    directory = directory_of(path)
    layout = read_layout(directory)
    if layout is None or layout.subnet:
        raise PlanError(f"{directory} is for Compose, which stays with grapevine setup: choose another name")

    text = file_text(directory, layout, trio.run(_running_shape, directory))
    replace_file(
        path, text.encode(errors="surrogateescape")
    )  # only for its owner: `user` lines have passwords


def drop_options(directory: Path) -> None:
    """Leaves the file as the only source. `setup` of an earlier version then refuses the directory."""
    if (directory / SHARED_FILE).exists():
        (directory / SHARED_FILE).replace(directory / f"{SHARED_FILE}.old")
    (directory / LAYOUT_FILE).unlink(missing_ok=True)


async def _running_shape(directory: Path) -> Shape:
    access = access_in(directory)
    if access is None:
        raise PlanError(f"{directory} has no machine's files: restore it")

    side = access.side()
    try:
        with side.entered():
            seen = await members_at(await member_of(side))
    except Failed as error:
        raise Failed(
            f"{directory} is from grapevine setup, and its conversion needs the cluster: {error}"
        ) from None

    views = [each for each in seen.values() if isinstance(each, NodeView)]
    if not any(each.owned for each in views):
        raise Failed(f"the cluster of {directory} has no slots yet: write its file by hand")
    return shape_of([each for each in views if each.owned or each.primary_id], None)


def file_text(directory: Path, layout: Layout, shape: Shape) -> str:
    """The file that gives each host what it has now. It also sets the files of `--app-config` aside."""
    shared = Config.load(directory / SHARED_FILE if (directory / SHARED_FILE).exists() else None)
    shared.refuse_retired()
    wheel = next(directory.glob(WHEELS), None)
    keys = {
        "machines": _hosts(layout.zones),
        "witnesses": _hosts(layout.witnesses),
        "app-hosts": _hosts(layout.app_hosts),
        "shards": shape.shards,
        "replicas": shape.replicas,
        "nodes": layout.nodes,
        "routers": layout.routers,
        "drop-in": SharedSettings(shared.shared()).hides_cluster,
        "port": layout.port,
        "router-port": layout.router_port,
        "app-port": layout.app_port if layout.app_hosts else None,
        "tls-names": list(layout.tls_names),
        "wheel": wheel and f"{directory.name}/{wheel.name}",
        "ssh-user": "root",
    }
    lines = [f"{key} = {_toml(value)}" for key, value in keys.items() if value not in (None, [])]

    if for_apps := dict(_app_configs(directory, layout)):
        lines += ["", "[app-config]", *(f"{_toml(host)} = {_toml(file)}" for host, file in for_apps.items())]
    parameters = _parameters(shared, layout)
    lines += ["", "[parameters]", *(f"{name} = {_toml(value)}" for name, value in parameters.items())]
    return "".join(f"{line}\n" for line in lines)


def _toml(value: object) -> str:
    """TOML writes these values as JSON does."""
    return json.dumps(value, ensure_ascii=False)


def _hosts(zones: Mapping[str, str]) -> list[str]:
    return [host if zone == host[:64] else f"{host}={zone}" for host, zone in zones.items()]


def _parameters(shared: Config, layout: Layout) -> dict[str, object]:
    """Those that differ from the defaults of a new cluster, which an older one may lack."""
    members = layout.members(dict.fromkeys(layout.hosts, ""))
    given = SharedSettings(shared.shared())
    defaults = SharedSettings(default_settings(Config(), members, drop_in=given.hides_cluster)).values
    shown = {name: shared.show(name) for name in (*defaults, *sorted(shared.given))} | dict(given.values)
    values: dict[str, object] = {name: text for name, text in shown.items() if text != defaults.get(name)}
    return values | ({"user": shared.user_lines} if shared.user_lines else {})


def _app_configs(directory: Path, layout: Layout) -> Iterator[tuple[str, str]]:
    """The host's folder has the only copy of its lines and certificates, with the paths of that host."""
    for host in layout.app_hosts:
        etc = directory / host / "etc"
        if not (etc / APP_CONFIG).exists():
            continue

        kept = directory / f"app-config-{host}"
        kept.mkdir(mode=0o700, exist_ok=True)
        for each in etc.glob("app[.-]*"):
            shutil.copy(each, kept)
        lines = (etc / APP_CONFIG).read_bytes().replace(INSTALLED.encode(), bytes(kept.absolute()))
        replace_file(kept / APP_CONFIG, lines)
        yield host, f"{directory.name}/{kept.name}/{APP_CONFIG}"
