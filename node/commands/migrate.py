"""MIGRATE: moves keys to another server, for example for redis-cli --cluster reshard.

    DUMP here  ──RESTORE──>  there  ── OK ──>  DEL here

Other clients are served during the transfer, so a key may change after its DUMP. Such a key is sent again,
this time with all clients blocked, as Redis does for every key. Otherwise a busy counter would never move.
A key that was deleted meanwhile is deleted there too. Until then, no client is sent there for it with ASK.

Redis and Valkey reject each other's format of field TTLs. If the target rejects such a hash, it is resent in
the other dialect.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Final

from client.resp import encode_bulk, encode_command
from client.tls import is_for_members, present_tls, using_tls
from node.cluster.announcement import is_loopback
from node.command_facts import NO_EVENT
from node.command_table import KeySpec, command
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.secret_arguments import after_keywords
from node.context import node_of
from node.engine.commands.dump import metadata_words
from node.engine.data.tag_metadata import tag_meta_of
from node.engine.requests.acl import User
from node.engine.requests.call import SessionKind
from node.engine.requests.reply import OK, CommandError, Reply, Status
from node.engine.requests.session import Session
from node.network.background_jobs import BackgroundJobs, Job, PeerConnection
from node.network.member_tls import outside_context
from node.slots.routes import Routes

_WAIT_MS: Final = 200  # timeout of a blocking resend; shorter than a lease
_RESEND_GAP_MS: Final = 2  # between blocking resends, the node renews its lease and serves clients
_BATCH_KEYS: Final = 1000  # dumping and watching this many small keys takes about 30 ms
_USUAL_MS: Final = 1000
_RETRY_INTERVAL_MS: Final = 50
_UNKNOWN_THERE: Final = b"-CLUSTERDOWN Hash slot not served"  # the slot was assigned a moment ago
_DATABASES_MAX: Final = (1 << 31) - 1
_NO_ANSWER: Final = "IOERR error or timeout reading from target instance"
# MIGRATE was admitted with its keys, so its DUMP and DEL need no permissions of their own.
_UNRESTRICTED: Final = User(b"migrate")
_UNREADABLE: Final = (b"-ERR DUMP payload version", b"-ERR Bad data format")
_DIALECT_TYPES: Final = (22, 24)  # RDB types of a hash with field TTLs
_NEWER_TYPES: Final = {
    **dict.fromkeys(_DIALECT_TYPES, "a hash with field TTLs needs Redis 7.4 or Valkey 9"),
    26: "a stream with idempotency data needs Redis 8.6 or this version of Grapevine",
}


@dataclass(frozen=True, slots=True)
class _Order:
    """The parsed arguments. `credentials`: the arguments of AUTH; empty for no login."""

    host: str
    port: int
    database: int
    timeout_ms: int
    keys: list[bytes]
    copy: bool
    replace: bool
    credentials: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class _Sent:
    """A key as it was sent: the reply of DUMP, its tags, and a session that watches only this key."""

    dumped: bytes
    tags: bytes | None
    watch: Session


def migrate(session: Session, args: list[bytes]) -> Reply:
    """MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password]
    [KEYS key ...]

    Replies NOKEY if none of the keys exists.
    """
    order = _read(args)
    present = [
        key for key in dict.fromkeys(order.keys) if session.engine.keyspace.exists(session.database, key)
    ]
    if not present:
        return Status(b"NOKEY")
    jobs = node_of(session).jobs
    move = partial(_Move(session, order, jobs).run, present)
    cluster = node_of(session).cluster
    if cluster is not None and (cluster.shard_role.routes.migrating or cluster.shard_role.routes.importing):
        move = partial(_counted, cluster.shard_role.routes, move)
    if is_for_members(present_tls()) and not _goes_to_member(session, order):
        return jobs.start(session, partial(_move_outside, session, move))
    return jobs.start(session, move)


async def _counted(routes: Routes, move: Job) -> Reply:
    """Meanwhile a key is at both nodes, so a proxy must not add up their keys."""
    routes.transfers_begun += 1
    routes.transfers_running += 1
    try:
        return await move()
    finally:
        routes.transfers_running -= 1


def _goes_to_member(session: Session, order: _Order) -> bool:
    cluster = node_of(session).cluster
    assert cluster is not None
    is_here = is_loopback(order.host)
    return any(
        order.port == each.tls_port and (is_here or order.host in (each.host, each.hostname))
        for each in cluster.topology.members.values()
    )


async def _move_outside(session: Session, move: Job) -> Reply:
    """Another server does not know the members' own certificate."""
    try:
        context = outside_context(node_of(session).config)
    except ValueError as error:
        raise CommandError(f"ERR cannot use TLS: {error}") from None
    with using_tls(context):
        return await move()


def _read(args: list[bytes]) -> _Order:
    keys = [args[at] for at in _keys(args)]
    copy = replace = False
    credentials: tuple[bytes, ...] = ()
    at = 6
    while at < len(args):
        match args[at].lower():
            case b"copy":
                copy = True
            case b"replace":
                replace = True
            case b"auth" if at + 1 < len(args):
                credentials = (args[at + 1],)
                at += 1
            case b"auth2" if at + 2 < len(args):
                credentials = (args[at + 1], args[at + 2])
                at += 2
            case b"keys":
                if args[3]:
                    raise CommandError(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
                    )
                break
            case _:
                raise CommandError(SYNTAX_ERROR)
        at += 1
    timeout_ms = integer(args[5])
    database = integer(args[4], low=0, high=_DATABASES_MAX)
    port = integer(args[2], low=0, high=65535)
    return _Order(
        shown(args[1]),
        port,
        database,
        timeout_ms if timeout_ms > 0 else _USUAL_MS,
        keys,
        copy,
        replace,
        credentials,
    )


class _Move:
    """One running MIGRATE."""

    def __init__(self, client: Session, order: _Order, jobs: BackgroundJobs) -> None:
        self._order = order
        self._jobs = jobs
        self._engine = client.engine
        self._keyspace = client.engine.keyspace
        self._database = client.database
        # The target gets the names that the client uses, not the stored ones.
        self._prefix = client.prefix or b""
        self._client_id = client.id
        self._valkey_dialect = client.engine.keyspace.valkey_dialect
        self._in_transit: set[bytes] = set()
        self._errors: list[str] = []  # the client gets the first, after the other keys have moved

    def _session(self) -> Session:
        made = Session(self._engine, session_id=self._client_id)
        made.database, made.user, made.authenticated = self._database, _UNRESTRICTED, True
        made.kind = SessionKind.MIGRATION
        return made

    def _do(self, *words: bytes) -> bytes | None:
        """Runs a command locally, even for a key whose slot has another owner (slots/misplaced_keys.py).

        Returns None if this node refuses it, and notes the error.
        """
        own = self._session()
        own.asking = True
        reply = b"" if words[0] == b"DEL" and self._engine.paused else own.feed(encode_command(*words))
        if reply and not reply.startswith(b"-"):
            return reply
        reason = shown(reply[1:-2]) or "its clients are paused"
        self._errors.append(f"ERR some keys stay on this node, which refused {shown(words[0])}: {reason}")
        return None

    def _exists(self, key: bytes) -> bool:
        return self._keyspace.exists(self._database, key)

    async def run(self, keys: Sequence[bytes]) -> Reply:
        """Moves the keys. Those that changed meanwhile are resent after their batch, blocking all clients."""
        if not self._order.copy:
            # Another MIGRATE's DEL would look like a client's, and we would delete the key at the target.
            while any((self._database, key) in self._jobs.keys_in_transit for key in keys):
                await self._jobs.pause(_RETRY_INTERVAL_MS)
            self._in_transit.update(filter(self._exists, keys))
            self._jobs.keys_in_transit.update({(self._database, key): 0 for key in self._in_transit})
        if not any(map(self._exists, keys)):
            return Status(b"NOKEY")
        size = len(keys) if self._order.copy else _BATCH_KEYS  # a copy shows all keys at one instant
        try:
            for at in range(0, len(keys), size):
                if unread := await self._send(keys[at : at + size], last_dialect=False):
                    self._valkey_dialect = not self._valkey_dialect
                    await self._send(unread, last_dialect=True)
        finally:
            self._end_transit(keys)
        if self._errors:
            raise CommandError(self._errors[0])
        return OK

    def _end_transit(self, keys: Sequence[bytes]) -> None:
        for key in self._in_transit.intersection(keys):
            self._in_transit.remove(key)
            del self._jobs.keys_in_transit[self._database, key]

    async def _send(self, keys: Sequence[bytes], *, last_dialect: bool) -> list[bytes]:
        """Moves the keys in one dialect. Returns those that need the other one."""
        order, sent, pieces = self._order, {}, []
        with ExitStack() as watches:
            for key in keys:
                if (dumped := self._dump(key)) is not None:
                    watch = self._session()
                    watch.watch([key])
                    watches.callback(watch.unwatch)
                    sent[key] = _Sent(dumped, tag_meta_of(self._keyspace, self._database, key), watch)
                    pieces += self._restore(key, dumped, replace=order.replace)
            if not sent:
                return []
            for _ in range(1 + order.timeout_ms // _RETRY_INTERVAL_MS):
                answers = await self._ask(b"".join(pieces), len(sent))
                if not all(answer.startswith(_UNKNOWN_THERE) for answer in answers):
                    break
                await self._jobs.pause(_RETRY_INTERVAL_MS)
            accepted, other_dialect = {}, []
            for (key, state), answer in zip(sent.items(), answers, strict=True):
                unread_type = _type_of(state.dumped) if answer.startswith(_UNREADABLE) else -1
                if answer.startswith(b"+"):
                    accepted[key] = state
                elif unread_type in _DIALECT_TYPES and not last_dialect:
                    other_dialect.append(key)
                else:
                    reason = f" ({_NEWER_TYPES[unread_type]})" if unread_type in _NEWER_TYPES else ""
                    self._errors.append(_refusal(answer) + reason)
            if not order.copy:
                await self._hand_over(accepted)
        return other_dialect

    async def _hand_over(self, accepted: dict[bytes, _Sent]) -> None:
        """Deletes each key here as soon as the target has its latest state, and writes are not paused."""
        paused = self._engine.paused
        later = {key: sent for key, sent in accepted.items() if paused or self._has_changed(key, sent)}
        self._delete_here([key for key in accepted if key not in later])
        for key in sorted(later, key=self._exists):  # deleted keys first, since they need not wait
            while self._engine.paused and self._exists(key):
                await self._jobs.pause(_RETRY_INTERVAL_MS)
            if not self._has_changed(key, later[key]):
                self._delete_here([key])
            elif not self._was_deleted(key) or await self._delete_there(key):
                self._move_at_once(key)  # a client may have written a deleted key again meanwhile
                await self._jobs.pause(_RESEND_GAP_MS)

    def _has_changed(self, key: bytes, sent: _Sent) -> bool:
        """Any write counts, even of the same value: it is our own RESTORE if the target is this node.

        WATCH ignores tags and consumer groups, so those are compared.
        """
        return (
            sent.watch.watch_broken
            or tag_meta_of(self._keyspace, self._database, key) != sent.tags
            or (self._keyspace.type(self._database, key) == b"stream" and self._dump(key) != sent.dumped)
        )

    def _delete_here(self, keys: list[bytes]) -> None:
        """Deletes keys that the target has. From then on, their clients are sent there."""
        if keys:
            self._do(b"DEL", *keys)
            self._end_transit(keys)

    def _dump(self, key: bytes) -> bytes | None:
        """The key's DUMP reply. None if the key does not exist or cannot be read."""
        keyspace = self._keyspace
        configured, keyspace.valkey_dialect = keyspace.valkey_dialect, self._valkey_dialect
        try:
            dumped = self._do(b"DUMP", key) if self._exists(key) else None
        finally:
            keyspace.valkey_dialect = configured
        return None if dumped == b"$-1\r\n" else dumped

    def _restore(self, key: bytes, dumped: bytes, *, replace: bool) -> list[bytes]:
        """The RESTORE command for the target. It stays in pieces, since copying a large payload is slow."""
        expires_ms = self._keyspace.expiry_ms(self._database, key)
        if key in self._in_transit:
            self._jobs.keys_in_transit[self._database, key] = expires_ms
        ttl_ms = max(1, expires_ms - self._engine.now_ms) if expires_ms >= 0 else 0
        name = b"RESTORE-ASKING" if self._engine.cluster else b"RESTORE"
        options = [b"REPLACE"] if replace else []
        options += metadata_words(self._keyspace, self._database, key)
        words = [
            encode_bulk(word) for word in (name, key.removeprefix(self._prefix), b"%d" % ttl_ms, *options)
        ]
        return [b"*%d\r\n" % (len(words) + 1), *words[:3], dumped, *words[3:]]

    def _greeting(self) -> tuple[bytes, int]:
        """The AUTH and SELECT commands for a new connection, and their number."""
        said = [encode_command(b"AUTH", *self._order.credentials)] if self._order.credentials else []
        has_databases = self._prefix or self._engine.keyspace.shown_count > 1
        if not self._engine.cluster or (self._order.database and has_databases):
            said.append(encode_command(b"SELECT", b"%d" % self._order.database))
        return b"".join(said), len(said)

    async def _ask(self, commands: bytes, count: int) -> list[bytes]:
        """Sends `count` commands and returns their replies."""
        order = self._order

        async def exchange(line: PeerConnection, is_new: bool) -> list[bytes]:
            greeting, greeted = self._greeting() if is_new else (b"", 0)
            said = await self._jobs.ask_until_idle(
                line, greeting + commands, greeted + count, order.timeout_ms
            )
            if not said:
                raise CommandError(_NO_ANSWER)
            return _answers(said, greeted, count)

        key = order.host, order.port, order.database, order.credentials
        try:
            answers = await self._jobs.lines.ask(key, self._dial, exchange, repeat_after=(OSError,))
        except OSError:
            raise CommandError(_NO_ANSWER) from None
        self._jobs.expire_lines()
        return answers

    async def _dial(self) -> PeerConnection:
        found: list[PeerConnection] = []

        async def dial() -> None:
            found.append(await self._jobs.dial(self._order.host, self._order.port))

        try:
            if await self._jobs.within(self._order.timeout_ms, dial()):
                return found[0]
        except OSError:
            pass
        raise CommandError("IOERR error or timeout connecting to the client")

    def _was_deleted(self, key: bytes) -> bool:
        """Whether the key is gone while this node still serves it. The target's copy is outdated then."""
        if self._exists(key) or self._keyspace.replica_mode:  # a new replica loses its keys in a full sync
            return False
        return (
            not self._session().feed(encode_command(b"EXISTS", key)).startswith((b"-MOVED", b"-ASK", b"-TRY"))
        )

    async def _delete_there(self, key: bytes) -> bool:
        """Returns whether the target has accepted the DEL.

        It gets the client's whole timeout. A DEL that we gave up could run after a client's write there.
        """
        asking = [encode_command(b"ASKING")] * self._engine.cluster
        answers = await self._ask(
            b"".join([*asking, encode_command(b"DEL", key.removeprefix(self._prefix))]), len(asking) + 1
        )
        return self._accepts(answers[-1])

    def _accepts(self, answer: bytes) -> bool:
        if refused := answer.startswith(b"-"):
            self._errors.append(_refusal(answer))
        return not refused

    def _move_at_once(self, key: bytes) -> None:
        """Moves one key while all clients are blocked."""
        greeting, greeted = self._greeting()
        dumped = self._dump(key)
        if dumped is None:
            return
        command = b"".join(self._restore(key, dumped, replace=True))
        order = self._order
        try:
            said = self._jobs.ask_at_once(order.host, order.port, greeting + command, greeted + 1, _WAIT_MS)
        except OSError:
            raise CommandError(_NO_ANSWER) from None
        if self._accepts(*_answers(said, greeted, 1)):
            self._delete_here([key])


def _refusal(answer: bytes) -> str:
    return f"ERR Target instance replied with error: {answer[1:].decode('utf-8', 'replace')}"


def _type_of(dumped: bytes) -> int:
    """The RDB type in a reply of DUMP."""
    return dumped[dumped.index(b"\n") + 1]


def _answers(said: bytes, greeted: int, count: int) -> list[bytes]:
    lines = said.split(b"\r\n")[:-1]
    if len(lines) != greeted + count:  # the target is not a Redis server
        raise CommandError(_NO_ANSWER)
    for line in lines[:greeted]:
        if not line.startswith(b"+"):
            raise CommandError(_refusal(line))
    return lines[greeted:]


def _keys(words: Sequence[bytes]) -> list[int]:
    if words[3]:
        return [3]
    at = 6
    while at < len(words):
        option = words[at].lower()
        if option == b"keys":
            return list(range(at + 1, len(words)))
        at += 1 + {b"auth": 1, b"auth2": 2}.get(option, 0)  # a password may be any word
    return [3]


COMMANDS = (
    command(
        "migrate", -6, "write movablekeys",
        group="generic", since="2.6.0", handler=migrate, get_keys=_keys,
        secrets=after_keywords(6, auth=1, auth2=2),
        keys=(
            KeySpec("RW access delete", begin=3),
            KeySpec("RW access delete incomplete", begin=-2, last=-1, keyword="KEYS"),
        ),
        tips="nondeterministic_output", categories="keyspace dangerous",
        complexity="O(N) in the size of the keys: DUMP and DEL here, RESTORE there",
        arguments='host:string port:integer key_or_empty_string=(key:key | empty_string="")'
        " destination-db:integer timeout:integer [COPY] [REPLACE] [authentication=([AUTH password:string]"
        " | [AUTH2 username_password=(username:string password:string)])] [KEYS key:key...]",
        event=NO_EVENT, retry=False, proxy="same_slot",
        follow="refuse",
        summary="Moves keys to another server.",
    ),
)  # fmt: skip
