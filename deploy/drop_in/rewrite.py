"""Writes what clients and commands have changed into a drop-in's file: its redis.conf, or DIR/drop-in.conf.

Redis must still start with that file, so Grapevine's own parameters get no new line. The cluster keeps them.
All of it raises Failed, with the text for the client.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from client.settings import settings_at, values_at
from deploy.drop_in.overrides import mark_lasting
from deploy.drop_in.preset import PRESET
from deploy.local.access.password import read_password
from deploy.local.followed_file import read_followed_file, write_followed_file
from deploy.local.own_members import own_views
from deploy.local.user_edits import record_rewrite, users_at
from deploy.spec.edits import belongs_in_file, default_of
from deploy.spec.settings import USER, SharedSettings
from deploy.spec.users import config_of_members, users_in
from node.config.config import REWRITE_MARK, Config, ConfigError
from node.config.config_file import ConfigFile, UnreadableFile
from router.conf_record import KEPT_BY_LAUNCHER

if TYPE_CHECKING:
    from deploy.spec.facts import FollowedFile
    from deploy.spec.plan import ClusterPlan
    from deploy.spec.spec import Spec

OWN_FILE: Final = "drop-in.conf"  # in the directory of a drop-in without --config


async def rewrite_conf(plan: ClusterPlan) -> SharedSettings:
    """CONFIG REWRITE. Returns the settings with the users as written."""
    with _rewriting(plan) as file:
        primary = await _find_primary(plan)
        in_file = file.lines.values
        names = [name for name in await settings_at(primary.address) if belongs_in_file(name, in_file)]
        names += file.rewritten
        values = await values_at(primary, *names) if names else {}
        values |= dict(plan.settings.only(KEPT_BY_LAUNCHER).values.items() - in_file.items())

        users = await _changed_users(plan, file, primary)
        config = plan.config_with(plan.settings.then(*SharedSettings.of(values)))
        settings = _write(plan, file, config, values, users)
        mark_lasting(plan.directory, KEPT_BY_LAUNCHER)
        record_rewrite(plan, settings, users, has_password=True)
        return settings


async def write_users(plan: ClusterPlan, names: Collection[str]) -> SharedSettings:
    """As `rewrite_conf`, for these users alone."""
    with _rewriting(plan) as file:
        changed = await _changed_users(plan, file, await _find_primary(plan))
        users = {name: line for name, line in changed.items() if name in names}
        settings = _write(plan, file, plan.config, {}, users)
        record_rewrite(plan, settings, users, has_password=False)
        return settings


def write_settings(plan: ClusterPlan, spec: Spec, resets: Collection[str]) -> list[str]:
    """For `grapevine config`: writes the settings that the spec names, and takes these resets into the file.

    Returns a `name=value` for each reset of a line with which the processes have started. Until the next
    start, the cluster must set that value in its place.
    """
    with _rewriting(plan) as file:
        ending = {name: default_of(name, PRESET) for name in sorted(_from_own_lines(plan, file) & {*resets})}
        config = plan.config_with(spec.plan.settings.without(ending).then(*SharedSettings.of(ending)))

        due = [name for name in spec.named.values if belongs_in_file(name, file.lines.values)]
        due += (name for name in resets if name in file.rewritten or name in ending)
        if due:
            _write(plan, file, config, {name: config.show(name) or "" for name in due}, {})

        if ending:
            text = ConfigFile.read(Path(file.path))
            text.write([line for line in text.lines if line.partition(" ")[0] not in ending])
        return list(SharedSettings.of(ending))


def _from_own_lines(plan: ClusterPlan, file: FollowedFile) -> set[str]:
    """The keys that the processes have got from a line of DIR/drop-in.conf, even if that has changed since.

    A line of a redis.conf is the owner's. But these only stand for settings, so no reset returns to them.
    """
    in_force = file.lines.values.keys() - file.lines.differences(plan.settings) - file.rewritten.keys()
    return set() if file.own else {*in_force, *file.edited}


@contextmanager
def _rewriting(plan: ClusterPlan) -> Iterator[FollowedFile]:
    if not plan.hides_cluster or (file := read_followed_file(plan)) is None:
        raise Failed("ERR The server is running without a config file")
    try:
        yield file
    except (ConfigError, UnreadableFile, Failed) as error:
        raise Failed(f"ERR Rewriting config file: {error}") from None
    except OSError as error:
        raise Failed(f"ERR Rewriting config file: {error.strerror}") from None


async def _find_primary(plan: ClusterPlan) -> NodeView:
    views = own_views(plan, await observe_all(list(map(plan.address_of, plan.node_ports))))
    primary = next((each for each in views if each.owned), None)
    if primary is None:
        raise Failed("no primary answers")
    return primary


async def _changed_users(plan: ClusterPlan, file: FollowedFile, primary: NodeView) -> dict[str, str]:
    """The line of each user that is in the file or was changed; '' for one that is deleted."""
    config = config_of_members(plan, read_password(plan.directory))
    if config.text("aclfile"):
        return {}

    users = await users_at(primary.address)
    configured = users_in(config, [f"user {line}" for line in config.user_lines], "the configuration")
    names = {key.removeprefix(USER) for key in file.lines.values if key.startswith(USER)}
    names |= {name for name, _ in users.items() ^ configured.items()}
    return {name: users.get(name, "") for name in sorted(names)}


def _write(
    plan: ClusterPlan, file: FollowedFile, config: Config, values: Mapping[str, str], users: Mapping[str, str]
) -> SharedSettings:
    """Writes the file and its record. Returns the cluster's settings with these users."""
    path = Path(file.path)
    if not file.own:
        path.touch(0o600)  # it may get passwords
    text = ConfigFile.read(path)
    text.write(config.updated(text.lines, values, users, mark=REWRITE_MARK))

    # The users are read back, because an included file may define them too.
    keys = {USER + name for name in users}
    written = SharedSettings.in_file(Config.load(path)).only(keys) if users else ()
    shown = {name: config.show(name) or "" for name in values}
    lines = file.lines.without({*keys, *values}).then(*SharedSettings.of(shown), *written)

    rewritten = {name: value for name, value in shown.items() if name not in KEPT_BY_LAUNCHER}
    edited = tuple(sorted({*file.edited, *_from_own_lines(plan, file).intersection(rewritten)}))
    write_followed_file(
        plan, replace(file, lines=lines, rewritten={**file.rewritten, **rewritten}, edited=edited)
    )
    return plan.settings.without(keys).then(*written)
