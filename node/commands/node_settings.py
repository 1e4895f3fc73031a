"""GRAPEVINE CONFIG SET and RESET at a stand-alone node: CONFIG SET, and an edit of only those lines.

CONFIG REWRITE would also make other changes last, such as the `save ""` of a bulk load.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from node.commands.configuration import set_error
from node.config.config import Config, ConfigError, HeldValue, SetError
from node.config.redis_conf import BY_ANY_NAME
from node.context import process_of
from node.engine.requests.reply import CommandError, Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session

type Changes = Sequence[tuple[str, str | None]]
"""Names and values. None stands for a reset."""

NO_FILE: Final = b"the node has no configuration file, so this lasts only until it stops"
ON_COMMAND_LINE: Final = b"the node's command line has it too, and wins at the next start"


def check_change(config: Config, changes: Changes) -> dict[str, HeldValue]:
    """Returns the new values by the parameters' main names, and changes nothing. Raises SetError."""
    values = {}
    for name, text in changes:
        row = BY_ANY_NAME.get(name.lower())
        if row is None:
            raise SetError(name, "unknown", unknown=True)
        if not row.runtime:
            raise SetError(name, "it is read only at the start: edit the configuration, and restart the node")
        if row.name in values:
            raise SetError(name, "duplicate parameter")
        try:
            values[row.name] = (
                config.at_next_start(row.name) if text is None else config.from_cluster(row.name, text)
            )
        except ConfigError as reason:
            raise SetError(name, str(reason)) from None
    config.check(values)
    return values


def keep_change(session: Session, changes: Changes) -> Reply:
    """Takes only values, or only resets. The reply says which of them a restart would undo, and why."""
    config = process_of(session).config
    pairs = [(name, text) for name, text in changes if text is not None]
    try:
        values = check_change(config, changes)
        if config.file is not None:
            config.check_file()
        if pairs:
            config.set_many(pairs)
        else:
            config.hold(values)
    except SetError as error:
        raise set_error(error) from None
    except (ConfigError, OSError) as error:
        raise CommandError(
            f"ERR cannot write {config.file}, so nothing has changed: {_why(error)}. CONFIG SET changes the"
            " node until it stops"
        ) from None

    if config.file is None:
        return dict.fromkeys(map(str.encode, values if pairs else ()), NO_FILE)
    try:
        config.write_lines(values, removes=not pairs)
    except (ConfigError, OSError) as error:
        raise CommandError(f"ERR the change is in force, but not in {config.file}: {_why(error)}") from None
    return {name.encode(): ON_COMMAND_LINE for name in values if pairs and name in config.on_command_line}


def _why(error: ConfigError | OSError) -> str:
    return str(error.strerror if isinstance(error, OSError) else error)
