"""CONFIG: the parameters of the running node."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import as_bytes
from node.acl.users import DEFAULT
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, shown
from node.commands.audit import parameter_values
from node.commands.help import help_row
from node.commands.secret_arguments import secret_parameters
from node.config.config import Config, ConfigError, SetError
from node.config.redis_conf import BY_ANY_NAME
from node.config.siblings import Siblings
from node.context import node_of, process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.memory.glob import matching
from node.engine.requests.reply import OK, CommandError, Reply
from node.replication.report import reset_syncs

if TYPE_CHECKING:
    from node.engine.requests.session import Session

PATTERNS_MAX: Final = 4096  # each is tried on every parameter, while other clients wait
_ANNOUNCED_ADDRESS: Final = [f"cluster-announce-{each}" for each in ("ip", "port", "tls-port")]


def get(session: Session, args: list[bytes]) -> Reply:
    """CONFIG GET pattern ...: every parameter that fits one of the patterns."""
    config = process_of(session).config
    found: dict[bytes, Reply] = {}
    patterns = dict.fromkeys(args[2:])
    if sum(map(_is_glob, patterns)) > PATTERNS_MAX:
        raise CommandError(f"ERR CONFIG GET takes at most {PATTERNS_MAX} patterns with wildcards: use *")

    for pattern in with_checkpoints(patterns, 32 * len(BY_ANY_NAME)):
        if pattern == b"*":
            found |= config.rendered(_encoded_values)
        elif _is_glob(pattern):
            values = config.rendered(_encoded_values)
            found |= {name: values[name] for name in matching(pattern, list(values), ignore_case=True)}
        elif (text := config.show(shown(pattern.lower()))) is not None and pattern.lower() not in found:
            found[pattern] = as_bytes(text)

    # The members' password has all rights, and outlasts every change of the clients' logins.
    secret = [name for name in found if name.lower() in (b"masterauth", b"primaryauth")]
    if secret and (config.is_member or Siblings.of(config)):
        found |= dict.fromkeys(secret, b"")
    return found


def _is_glob(pattern: bytes) -> bool:
    return pattern.translate(None, b"*?[") != pattern


def _encoded_values(config: Config) -> dict[bytes, bytes]:
    return {name.encode(): as_bytes(value) for name, value in config.shown().items()}


def change(session: Session, args: list[bytes]) -> Reply:
    """CONFIG SET name value ...: all of them or none."""
    pairs = pairs_of(args[2:])
    try:
        _guard_members_password(session, pairs)
        process_of(session).config.set_many(pairs)
    except SetError as error:
        raise set_error(error) from None
    return OK


def _guard_members_password(session: Session, pairs: list[tuple[str, str]]) -> None:
    """Members send their password to each announced address. Only that of `default` is for clients, too."""
    process = process_of(session)
    moved = [
        name
        for name, value in pairs
        if name.lower() in _ANNOUNCED_ADDRESS and value != process.config.show(name.lower())
    ]
    if not moved or not process.config.is_member:
        return

    is_default = session.user.name == as_bytes(DEFAULT)
    if process.users.members_user != DEFAULT or (process.users.contains_password and not is_default):
        raise SetError(moved[0], "it decides who gets the members' password: set it at the start")


def pairs_of(words: Sequence[bytes]) -> list[tuple[str, str]]:
    """The names and values in the arguments of CONFIG SET. Raises CommandError if a value is missing."""
    if len(words) % 2:
        raise CommandError(SYNTAX_ERROR)
    return list(zip(map(shown, words[::2]), map(shown, words[1::2]), strict=True))


def set_error(error: SetError) -> CommandError:
    """The reply to a refused CONFIG SET, in Redis's words."""
    if error.unknown:
        return CommandError(f"ERR Unknown option or number of arguments for CONFIG SET - '{error.parameter}'")
    return CommandError(
        f"ERR CONFIG SET failed (possibly related to argument '{error.parameter}') - {error.reason}"
    )


def resetstat(session: Session, _args: list[bytes]) -> Reply:
    node = process_of(session)
    node.engine.reset_statistics()
    node.engine.keyspace.reset_statistics()
    node.engine.evictor.reset_statistics()
    node.engine.compactor.reset_statistics()
    if node.engine.keyspace.tier is not None:
        node.engine.keyspace.tier.reset_statistics()
    node.meter.reset_statistics()
    node.users.reset_statistics()
    if node.persistence is not None:
        node.persistence.reset_statistics()
    if "syncs" in node.info_sections:
        reset_syncs(node_of(session).replication)
    return OK


def rewrite(session: Session, _args: list[bytes]) -> Reply:
    try:
        process_of(session).config.rewrite()
    except ConfigError as reason:
        raise CommandError(f"ERR {reason}") from None
    except OSError as reason:
        raise CommandError(f"ERR Rewriting config file: {reason.strerror}") from reason
    return OK


_config = partial(command, group="server")
_ADMIN = "admin noscript loading stale"
_EVERYWHERE = "request_policy:all_nodes response_policy:all_succeeded"
_EACH = "O(N) in the number of parameters named"

COMMANDS = (
    _config(
        "config", -2, "",
        since="2.0.0", complexity="Depends on the subcommand",
        internal_flags="on_router",
        summary="Container of commands about the parameters of this node.",
        subcommands=(
            _config(
                "config|get", -3, _ADMIN,
                internal_flags="while_halted",
                handler=get, since="2.0.0", complexity=_EACH,
                arguments="parameter=(parameter:string)...",
                fan_out="any_primary", console="run",
                summary="Returns parameters whose names fit a pattern.",
            ),
            help_row(_config, "config", since="5.0.0", fan_out="any_primary"),
            _config(
                "config|resetstat", 2, _ADMIN,
                handler=resetstat, since="2.0.0", tips=_EVERYWHERE,
                fan_out="all_succeeded",
                summary="Sets the counters that INFO shows back to 0.",
            ),
            _config(
                "config|rewrite", 2, _ADMIN,
                handler=rewrite, since="2.8.0", tips=_EVERYWHERE,
                fan_out="all_succeeded",
                summary="Writes changed parameters into the configuration file.",
            ),
            _config(
                "config|set", -4, _ADMIN, secrets=secret_parameters, audit=parameter_values,
                handler=change, since="2.0.0", complexity=_EACH,
                tips=_EVERYWHERE,
                arguments="parameter_value=(parameter:string value:string)...",
                fan_out="all_succeeded",
                summary="Changes parameters while the node runs: all of them or none.",
            ),
        ),
    ),
)  # fmt: skip
