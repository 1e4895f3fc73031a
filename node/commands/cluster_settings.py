"""GRAPEVINE CONFIG: the parameters of a whole cluster (node/cluster/settings.py)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Final

from client.login import MEMBER_USER
from client.resp import as_bytes
from node.acl.rules import RuleError
from node.cluster.gossip_keys import SEALING_STEPS, take_sealing_step
from node.cluster.spread_databases import objection, wanted_text
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.configuration import change, get, pairs_of, set_error
from node.commands.node_settings import check_change, keep_change
from node.config.cluster_parameters import shared_parameter, why_not_shared
from node.config.config import ConfigError, SetError
from node.config.redis_conf import BY_ANY_NAME
from node.context import node_of, process_of
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.authorization import forbids_like
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import OK, CommandError, Reply
from node.lifecycle.launcher_link import LauncherLink
from node.network.inquiry import CONFIRMED
from node.network.member_requests import member_login
from node.removed import unless_removed

if TYPE_CHECKING:
    from node.cluster.settings import ClusterSettings, Outcome
    from node.engine.requests.session import Session

USAGE: Final = (
    "SET name value ..., RESET name ..., GET, USED pattern ..., LOCAL name value ... or RELOAD name ..."
)


def cluster_config(session: Session, args: list[bytes]) -> Reply:
    """The subcommands count as CONFIG SET or CONFIG GET, so they obey the rules and renames of those.

    SET name value ..., RESET name ...
        change all members or none. The reply maps each member that has not confirmed to `silent`.
        A stand-alone node changes its file too (node_settings.py).
    WRITE name=value|name ..., WRITE "user name" ...
        for `grapevine config` at a drop-in: has the launcher write these into the file. A bare name is a
        reset. The reply has the values that the cluster must set in place of such resets.
    GET
        the cluster's settings.
    LOCAL name value ...
        CONFIG SET for this process alone, also if it is a proxy.
    RELOAD name ...
        this process takes these parameters from its file, as a restart would.
    CHANGED name ...
        those of these parameters that differ from this process's file. It serves for secrets too.
    USED pattern ...
        CONFIG GET for this process, also if it is a proxy.
    CONFIGURED name ...
        the values that this process would have after RESET.
    CHECK name=value|name ...
        like APPLIED, for these settings if they were decided; a bare name is a reset. It changes nothing.
    CHECK-LOGIN rules [user]
        like APPLIED: whether this member could still log in if that user, or the members' own, had the rules.
    SEAL step key
        for `grapevine seal`: a step towards encrypting this member's cluster bus.
    USERS version:register ...
        for other members: how many of these changes of users are in force here.
    UNCHANGED version:register ... [name ...]
        for other members: like APPLIED, with `confirmed` and this member's id if it knows of nothing newer
        than these versions, and uses them. The names are parameters that it must have from the cluster.
    APPLIED
        for other members: the revision that this one has seen, then each refused name and its reason.
    PENDING
        like APPLIED: why this member is not ready for the next step of `grapevine database`.
    OBJECTION [value]
        for other members: the revision that this one has seen, and why it cannot take this value of
        `spread-databases`, or its own one; '' if it can.
    """
    word, rest = args[2].lower(), args[3:]
    if word in (b"set", b"local", b"reset", b"reload") and rest:
        return _change_parameters(session, args)
    if word == b"changed" and rest:
        _admit(session, "config|set", rest)  # a read-only user must not learn about secrets
        return [name.encode() for name in _with_file(session, process_of(session).config.changed, rest)]
    if word == b"write" and rest:
        return _write(session, rest)

    if word == b"get" and not rest:
        _admit(session, "config|get", [b"*"])
        values = _settings(session).applied.decided.values()
        return {name.encode(): value.encode(errors="surrogateescape") for name, value in values.items()}
    if word in (b"used", b"configured") and rest:
        _admit(session, "config|get", rest)
        return get(session, args[1:]) if word == b"used" else _configured(session, rest)

    if word in (b"applied", b"pending") and not rest:
        settings = _settings(session)
        return _refusals(session, settings.applied.refused if word == b"applied" else settings.pending_here())
    if word == b"check" and rest:
        return _check(session, rest)
    if word == b"check-login" and len(rest) in (1, 2):
        return _check_login(session, *map(shown, rest))
    if word == b"seal" and len(rest) == 2:
        return _seal(session, integer(rest[0]), shown(rest[1]))
    if word == b"users" and rest:
        return _known_users(session, rest)
    if word == b"unchanged" and rest:
        return _unchanged(session, rest)
    if word == b"objection" and len(rest) <= 1:
        return _objection(session, shown(rest[0]) if rest else None)
    raise CommandError(f"ERR GRAPEVINE CONFIG takes {USAGE}")


def _change_parameters(session: Session, args: list[bytes]) -> Reply:
    word, rest = args[2].lower(), args[3:]
    _admit(session, "config|set", rest)
    if not session.may_block:
        raise CommandError("ERR GRAPEVINE CONFIG cannot change parameters in a script or a transaction")

    if word in (b"local", b"reload"):
        return change(session, args[1:]) if word == b"local" else _reload(session, rest)
    if _is_stand_alone(session):
        _admit(session, "config|rewrite", [])
        return keep_change(session, pairs_of(rest) if word == b"set" else _resets(rest))

    settings = _settings(session)
    if word == b"set":
        return _start(session, partial(settings.set, pairs_of(rest)))
    return _start(session, partial(settings.reset, list(map(shown, rest))))


def _reload(session: Session, names: list[bytes]) -> Reply:
    _with_file(session, process_of(session).config.reload, names)
    return OK


def _with_file[T](
    session: Session, read: Callable[[Iterable[str], Mapping[str, str]], T], names: list[bytes]
) -> T:
    if len(names) > len(BY_ANY_NAME):
        raise CommandError("ERR too many parameters")

    settings = _settings(session).applied.decided.values()
    try:
        return read(map(shown, names), settings)
    except SetError as error:
        raise set_error(error) from None
    except ConfigError as error:
        raise CommandError(f"ERR {str(error).partition('\n')[0]}") from None


def _write(session: Session, words: list[bytes]) -> Reply:
    changes = [word.decode(errors="surrogateescape") for word in words]
    if all(each.startswith("user ") for each in changes):
        _admit(session, "acl|setuser", [])
        order = ["write-users", *(each.removeprefix("user ") for each in changes)]
    else:
        for name, _, value in (each.partition("=") for each in changes):
            if name not in BY_ANY_NAME or why_not_shared(BY_ANY_NAME[name]):
                raise CommandError(f"ERR {shown(as_bytes(name))} is no setting of a cluster")
            _admit(session, "config|set", [as_bytes(name), as_bytes(value)])
        order = ["write", *changes]

    process = process_of(session)
    siblings = process.users.siblings
    if siblings is None or not siblings.follow_conf():
        return {}
    _admit(session, "config|rewrite", [])
    if not session.may_block or process.cluster is None:
        raise CommandError("ERR GRAPEVINE CONFIG cannot write the file in a script, a transaction or a start")

    async def job() -> Reply:
        try:
            with closing(LauncherLink.connect(siblings.directory)) as link:
                refusal, *in_place = await link.ask(member_login(process.config), *order) or [""]
        except OSError:
            raise CommandError("ERR no launcher answers. Run grapevine up again") from None
        if refusal:
            raise CommandError(refusal)
        return {
            as_bytes(name): as_bytes(value) for name, _, value in (each.partition("=") for each in in_place)
        }

    return process.cluster.background_jobs.start(session, job)


def _refusals(session: Session, reasons: Mapping[str, str]) -> Reply:
    texts = (text.encode(errors="replace") for pair in reasons.items() for text in pair)
    return [0 if _is_stand_alone(session) else _settings(session).applied.decided.revision, *texts]


def _is_stand_alone(session: Session) -> bool:
    process = process_of(session)
    return process.persistence is not None and not process.config.is_member


def _resets(names: list[bytes]) -> list[tuple[str, None]]:
    return [(shown(name), None) for name in names]


def _check_login(session: Session, rules: str, name: str = MEMBER_USER) -> Reply:
    _admit(session, "acl|setuser", [])
    users = process_of(session).users.cluster
    try:
        problem = "" if users is None else users.problem_with(rules, name)
    except RuleError as reason:
        raise CommandError(f"ERR {reason}") from None
    return _refusals(session, {name: problem} if problem else {})


def _seal(session: Session, step: int, key: str) -> Reply:
    _admit(session, "config|set", [])
    _settings(session)  # a stand-alone node has no bus
    if step not in SEALING_STEPS or not key.isalnum():
        raise CommandError(SYNTAX_ERROR)
    try:
        take_sealing_step(process_of(session).config, key, step)
    except SetError as error:
        raise set_error(error) from None
    except (ValueError, OSError) as error:
        raise CommandError(f"ERR {error}") from None
    return OK


def _known_users(session: Session, versions: list[bytes]) -> Reply:
    users = process_of(session).users.cluster
    try:
        return [0 if users is None else users.count_known(map(shown, with_checkpoints(versions, 1_000)))]
    except ValueError:
        raise CommandError("ERR write each change as version:register") from None


def _unchanged(session: Session, words: list[bytes]) -> Reply:
    settings = _settings(session)
    process = process_of(session)
    if len(words) > len(BY_ANY_NAME):
        raise CommandError("ERR too many parameters")
    if process.cluster is None or process.users.cluster is None:
        return _refusals(session, {})

    service = process.cluster.service
    parts = [shown(word).partition(":") for word in words]
    are_newest = all(str(service.core.settled_version(name)) == text for text, colon, name in parts if colon)
    names = [name for name, colon, _ in parts if not colon]

    process.users.cluster.apply_register()
    is_confirmed = are_newest and settings.are_in_force(names)
    return _refusals(session, {CONFIRMED: service.id} if is_confirmed else {})


def _check(session: Session, words: list[bytes]) -> Reply:
    if len(words) > len(BY_ANY_NAME):
        raise CommandError("ERR too many parameters")
    parts = (shown(word).partition("=") for word in words)
    changes = {name: value if equals else None for name, equals, value in parts}
    try:
        if _is_stand_alone(session):
            check_change(process_of(session).config, list(changes.items()))
        else:
            _settings(session).applied.check(changes)
    except SetError as error:
        return _refusals(session, {error.parameter: error.reason})
    return _refusals(session, {})


def _configured(session: Session, words: list[bytes]) -> Reply:
    config = process_of(session).config
    try:
        rows = [shared_parameter(shown(word)) for word in words[: len(BY_ANY_NAME)]]
        if _is_stand_alone(session):
            values = check_change(config, [(row.name, None) for row in rows])
        else:
            values = {row.name: config.from_cluster(row.name, None) for row in rows}
    except SetError as error:
        raise set_error(error) from None
    return {row.name.encode(): as_bytes(row.kind.show(values[row.name].value)) for row in rows}


def _objection(session: Session, text: str | None) -> Reply:
    process, settings = process_of(session), _settings(session)
    try:
        wanted = wanted_text(process.config, text)
    except SetError as error:
        raise set_error(error) from None
    reason = settings.databases.why_not(wanted)
    restore = None if process.persistence is None else node_of(session).backups.restoring
    if restore is not None:
        has_keys = restore.restored.keys or not restore.order.needs_empty_cluster
        if has_keys and wanted != restore.setting_to_adopt:
            reason = reason or "a backup is being restored: try again when that has finished"
    elif process.engine.loading and not process.is_replica:
        reason = reason or "this member is loading its data: try again when it has finished"
    elif process.is_replica and not node_of(session).replication.link_up:
        pass  # its primary answers for the shard, and may be replacing these keys with a backup's
    elif not process.engine.loading:
        reason = reason or objection(session, process.config, wanted)
    return [settings.applied.decided.revision, reason.encode()]


def _admit(session: Session, name: str, arguments: list[bytes]) -> None:
    if (refusal := forbids_like(session, name, arguments)) is not None:
        raise CommandError(refusal)


def _settings(session: Session) -> ClusterSettings:
    settings = process_of(session).settings
    if settings is None:
        raise CommandError("ERR this is a stand-alone node, not a cluster: use CONFIG SET and CONFIG REWRITE")
    return settings


def _start(session: Session, decide: Callable[[], Awaitable[Outcome]]) -> Reply:
    async def job() -> Reply:
        try:
            outcome = await decide()
        except SetError as error:
            raise set_error(error) from None
        if outcome.refusal is not None:
            remedy = f"Correct that member, or change {outcome.refusal.parameter} back"
            raise CommandError("ERR " + Cause.MADE_ANYWAY.told(f", but {outcome.refusal.reason}. {remedy}"))
        return {address.encode(): why.encode() for address, why in sorted(outcome.unconfirmed.items())}

    member = process_of(session).cluster
    if member is None:
        raise CommandError("ERR this member is still starting: try again, or ask another one")
    return member.background_jobs.start(session, unless_removed(session, job))
