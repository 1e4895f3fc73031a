"""CONFIG REWRITE at a drop-in's port: writes what clients have changed into the owner's redis.conf.

Redis must still start with that file, so Grapevine's own parameters get no new line. The cluster keeps them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from client.errors import Failed
from client.inspection.node_view import observe_all
from client.settings import settings_at, values_at
from deploy.local.access.user_edits import record_rewrite
from deploy.local.access.users import config_of_members, users_at, users_in
from deploy.local.own_members import own_views
from deploy.local.shared_settings import USER, by_key, key_of, settings_of, with_changes
from node.config.config import REWRITE_MARK, Config, ConfigError
from node.config.config_file import ConfigFile, UnreadableFile
from node.config.redis_conf import BY_ANY_NAME
from router.conf_record import KEPT_BY_LAUNCHER, ConfRecord, read_conf_record, write_conf_record

if TYPE_CHECKING:
    from deploy.local.plan import ClusterPlan


async def rewrite_conf(plan: ClusterPlan) -> tuple[str, ...]:
    """Returns the settings with the users as written. Raises Failed, with the text for the client."""
    if (record := read_conf_record(plan.directory)) is None:
        raise Failed("The server is running without a config file")
    try:
        return await _rewrite(plan, record)
    except (ConfigError, UnreadableFile, Failed) as error:
        raise Failed(f"Rewriting config file: {error}") from None
    except OSError as error:
        raise Failed(f"Rewriting config file: {error.strerror}") from None


async def _rewrite(plan: ClusterPlan, record: ConfRecord) -> tuple[str, ...]:
    views = own_views(plan, await observe_all(list(map(plan.address_of, plan.node_ports))))
    primary = next((each for each in views if each.owned), None)
    if primary is None:
        raise Failed("no primary answers")

    in_file = by_key(record.settings)
    decided = {
        name: value
        for name, value in (await settings_at(primary.address)).items()
        if name in BY_ANY_NAME and (name in in_file or not BY_ANY_NAME[name].grapevine_only)
    }
    names = [*decided, *record.rewritten]
    values = await values_at(primary, *names) if names else {}
    kept = by_key(plan.settings).items() - in_file.items()
    values |= {name: value for name, value in kept if name in KEPT_BY_LAUNCHER}
    present = config_of_members(plan, *map("=".join, values.items()))

    users = {} if present.text("aclfile") else _user_lines(await users_at(primary.address), present, in_file)
    file = ConfigFile.read(Path(record.path))
    file.write(present.updated(file.lines, values, users, mark=REWRITE_MARK))

    # The users are read back, because an included file may define them too.
    keys = {USER + name for name in users}
    written = [each for each in settings_of(Config.load(file.path)) if key_of(each) in keys] if users else []
    added = [*settings_of(Config.load(None, list(map("=".join, values.items())))), *written]
    lines = list(with_changes(record.settings, added))
    write_conf_record(plan.directory, replace(record, settings=lines, rewritten=decided))

    settings = (*(each for each in plan.settings if key_of(each) not in keys), *written)
    record_rewrite(plan, settings, users)
    return settings


def _user_lines(users: Mapping[str, str], config: Config, in_file: Mapping[str, str]) -> dict[str, str]:
    """The line of each user that is in the file or was changed; '' for one that is deleted."""
    configured = users_in(config, [f"user {line}" for line in config.user_lines], "the configuration")
    names = {key.removeprefix(USER) for key in in_file if key.startswith(USER)}
    names |= {name for name, line in users.items() if configured.get(name) != line}
    return {name: users.get(name, "") for name in sorted(names)}
