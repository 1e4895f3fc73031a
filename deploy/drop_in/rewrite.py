"""CONFIG REWRITE at a drop-in's port: writes what clients have changed into the owner's redis.conf.

Redis must still start with that file, so Grapevine's own parameters get no new line. The cluster keeps them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from client.errors import Failed
from client.inspection.node_view import observe_all
from client.settings import settings_at, values_at
from deploy.drop_in.overrides import mark_lasting
from deploy.local.own_members import own_views
from deploy.local.user_edits import record_rewrite
from deploy.spec.edits import belongs_in_file
from deploy.spec.settings import USER, by_key, key_of, settings_of
from deploy.spec.users import config_of_members, users_at, users_in
from node.config.config import REWRITE_MARK, Config, ConfigError
from node.config.config_file import ConfigFile, UnreadableFile
from router.conf_record import KEPT_BY_LAUNCHER, ConfRecord, read_conf_record, write_conf_record

if TYPE_CHECKING:
    from deploy.spec.plan import ClusterPlan


async def rewrite_conf(plan: ClusterPlan) -> tuple[str, ...]:
    """Returns the settings with the users as written. Raises Failed, with the text for the client."""
    with _rewriting(plan) as record:
        views = own_views(plan, await observe_all(list(map(plan.address_of, plan.node_ports))))
        primary = next((each for each in views if each.owned), None)
        if primary is None:
            raise Failed("no primary answers")

        in_file = by_key(record.settings)
        names = [name for name in await settings_at(primary.address) if belongs_in_file(name, in_file)]
        names += record.rewritten
        values = await values_at(primary, *names) if names else {}
        kept = by_key(plan.settings).items() - in_file.items()
        values |= {name: value for name, value in kept if name in KEPT_BY_LAUNCHER}

        present = config_of_members(plan)
        users = (
            {} if present.text("aclfile") else _user_lines(await users_at(primary.address), present, in_file)
        )
        written = _write(plan, record, values, users)
        mark_lasting(plan.directory, KEPT_BY_LAUNCHER)

        keys = {USER + name for name in users}
        settings = (*(each for each in plan.settings if key_of(each) not in keys), *written)
        record_rewrite(plan, settings, users)
        return settings


def write_settings(plan: ClusterPlan, changes: Sequence[str]) -> None:
    """For `grapevine config`: writes each `name=value`, and takes back a lone name's. Raises Failed."""
    with _rewriting(plan) as record:
        in_file = by_key(record.settings)
        configured = config_of_members(plan)
        values = {name: configured.show(name) or "" for name in changes if name in record.rewritten}
        pairs = by_key(each for each in changes if "=" in each)
        values |= {name: value for name, value in pairs.items() if belongs_in_file(name, in_file)}
        if values:
            _write(plan, record, values, {})


@contextmanager
def _rewriting(plan: ClusterPlan) -> Iterator[ConfRecord]:
    if (record := read_conf_record(plan.directory)) is None:
        raise Failed("ERR The server is running without a config file")
    try:
        yield record
    except (ConfigError, UnreadableFile, Failed) as error:
        raise Failed(f"ERR Rewriting config file: {error}") from None
    except OSError as error:
        raise Failed(f"ERR Rewriting config file: {error.strerror}") from None


def _write(
    plan: ClusterPlan, record: ConfRecord, values: Mapping[str, str], users: Mapping[str, str]
) -> list[str]:
    """Writes the file and its record. Returns the settings of these users."""
    present = config_of_members(plan, *map("=".join, values.items()))
    file = ConfigFile.read(Path(record.path))
    file.write(present.updated(file.lines, values, users, mark=REWRITE_MARK))

    # The users are read back, because an included file may define them too.
    keys = {USER + name for name in users}
    written = [each for each in settings_of(Config.load(file.path)) if key_of(each) in keys] if users else []
    shown = {name: present.show(name) or "" for name in values}
    lines = [each for each in record.settings if key_of(each) not in {*keys, *values}]
    lines += [*map("=".join, shown.items()), *written]

    rewritten = {name: value for name, value in shown.items() if name not in KEPT_BY_LAUNCHER}
    write_conf_record(plan.directory, replace(record, settings=lines, rewritten=record.rewritten | rewritten))
    return written


def _user_lines(users: Mapping[str, str], config: Config, in_file: Mapping[str, str]) -> dict[str, str]:
    """The line of each user that is in the file or was changed; '' for one that is deleted."""
    configured = users_in(config, [f"user {line}" for line in config.user_lines], "the configuration")
    names = {key.removeprefix(USER) for key in in_file if key.startswith(USER)}
    names |= {name for name, _ in users.items() ^ configured.items()}
    return {name: users.get(name, "") for name in sorted(names)}
