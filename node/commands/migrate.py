"""MIGRATE: moves keys to another server, for example for redis-cli --cluster reshard.

    DUMP here  ──RESTORE──>  there  ── OK ──>  DEL here

Other clients are served during the transfer, so a key may change after its DUMP. Such a key is sent again,
this time with all clients blocked, as Redis does for every key. Otherwise a busy counter would never move.
A key that was deleted meanwhile is deleted there too. Until then, no client is sent there for it with ASK.

Redis and Valkey reject each other's format of field TTLs. If the target rejects such a hash, it is resent in
the other dialect.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from client.resp import encode_bulk, encode_command
from node.cluster.background_jobs import BackgroundJobs, PeerConnection
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.facts import NO_EVENT
from node.commands.secret_arguments import after_keywords
from node.commands.table import KeySpec, command
from node.context import node_of
from node.engine.commands.dump import known_to_memcached
from node.engine.data.tag_metadata import tag_meta_of
from node.engine.requests.reply import OK, CommandError, Reply, Status
from node.engine.requests.session import Session

_WAIT_MS: Final = 200  # timeout of a blocking resend; shorter than a lease
_USUAL_MS: Final = 1000
_RETRY_INTERVAL_MS: Final = 50
_UNKNOWN_THERE: Final = b"-CLUSTERDOWN Hash slot not served"  # the slot was assigned a moment ago
_DATABASES_MAX: Final = (1 << 31) - 1
_NO_ANSWER: Final = "IOERR error or timeout reading from target instance"
_REFUSED: Final = "ERR Target instance replied with error: "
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


def migrate(session: Session, args: list[bytes]) -> Reply:
    """MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password]
    [KEYS key ...]

    Replies NOKEY if none of the keys exists.
    """
    order = _read(args)
    present = [key for key in order.keys if session.engine.keyspace.exists(session.database, key)]
    if not present:
        return Status(b"NOKEY")
    jobs = node_of(session).jobs
    return jobs.start(session, partial(_Move(session, order, jobs).run, present))


def _read(args: list[bytes]) -> _Order:
    keys = [args[3]] if args[3] else []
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
                keys = args[at + 1 :]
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
        self._client = client
        self._valkey_dialect = client.engine.keyspace.valkey_dialect
        self._own = self._session()  # runs DUMP and DEL as the client's user, without replying to it

    def _session(self) -> Session:
        made = Session(self._engine)
        made.database, made.user, made.authenticated = self._client.database, self._client.user, True
        return made

    def _do(self, *words: bytes) -> bytes:
        """Runs a command locally, even for a key whose slot has another owner (slots/misplaced_keys.py)."""
        self._own.asking = True
        return self._own.feed(encode_command(*words))

    async def run(self, keys: Sequence[bytes]) -> Reply:
        """Moves the keys. Those that changed meanwhile are resent at the end, blocking all clients."""
        if self._order.copy:
            return await self._run(keys, last_dialect=False)
        database, in_transit = self._client.database, self._jobs.keys_in_transit
        # Another MIGRATE's DEL would look like a client's, and we would delete the key at the target.
        while any((database, key) in in_transit for key in keys):
            await self._jobs.pause(_RETRY_INTERVAL_MS)
        places = Counter((database, key) for key in keys if self._engine.keyspace.exists(database, key))
        self._jobs.keys_in_transit += places
        try:
            return await self._run(keys, last_dialect=False)
        finally:
            self._jobs.keys_in_transit -= places

    async def _run(self, keys: Sequence[bytes], *, last_dialect: bool) -> Reply:
        order = self._order
        watch = self._session()
        watch.watch(list(keys))
        try:
            sent = {key: state for key in keys if (state := self._state(key)) is not None}
            if not sent:
                return Status(b"NOKEY")
            commands = b"".join(
                piece
                for key, state in sent.items()
                for piece in self._restore(key, state, replace=order.replace)
            )
            for _ in range(1 + order.timeout_ms // _RETRY_INTERVAL_MS):
                answers = await self._ask(commands, len(sent))
                if not all(answer.startswith(_UNKNOWN_THERE) for answer in answers):
                    break
                await self._jobs.pause(_RETRY_INTERVAL_MS)
            changed = watch.watch_broken
        finally:
            watch.unwatch()
        problem = ""
        arrived, restless, other_dialect = [], [], []
        for (key, state), answer in zip(sent.items(), answers, strict=True):
            unread_type = _type_of(state[0]) if answer.startswith(_UNREADABLE) else -1
            if unread_type in _DIALECT_TYPES and not last_dialect:
                other_dialect.append(key)
            elif not answer.startswith(b"+"):
                reason = f" ({_NEWER_TYPES[unread_type]})" if unread_type in _NEWER_TYPES else ""
                problem = problem or answer[1:].decode("utf-8", "replace") + reason
            elif changed and self._state(key) != state:
                restless.append(key)
            else:
                arrived.append(key)
        if not self._order.copy:
            if arrived:
                self._do(b"DEL", *arrived)
            for key in restless:
                refusal = await self._delete_there(key) if self._was_deleted(key) else ""
                refusal = refusal or self._move_at_once(key)  # a client may have written it again meanwhile
                problem = problem or refusal
        if other_dialect:
            self._valkey_dialect = not self._valkey_dialect
            await self._run(other_dialect, last_dialect=True)
        if problem:
            raise CommandError(_REFUSED + problem)
        return OK

    def _state(self, key: bytes) -> tuple[bytes, int] | None:
        """The key's DUMP reply and expiry time (Unix ms; negative: none). None if the key does not exist."""
        keyspace = self._engine.keyspace
        configured, keyspace.valkey_dialect = keyspace.valkey_dialect, self._valkey_dialect
        try:
            dumped = self._do(b"DUMP", key)
        finally:
            keyspace.valkey_dialect = configured
        if not dumped.startswith(b"$") or dumped.startswith(b"$-1"):
            return None
        return dumped, keyspace.expiry_ms(self._client.database, key)

    def _restore(self, key: bytes, state: tuple[bytes, int], *, replace: bool) -> list[bytes]:
        """The RESTORE command for the target. It stays in pieces, since copying a large payload is slow."""
        dumped, expires_ms = state
        ttl_ms = max(1, expires_ms - self._engine.now_ms) if expires_ms >= 0 else 0
        name = b"RESTORE-ASKING" if self._engine.cluster else b"RESTORE"
        options = [b"REPLACE"] if replace else []
        known = known_to_memcached(self._engine.keyspace, self._client.database, key)
        if known is not None and max(known) < 1 << 63:
            options += [b"IDLETIME", b"%d" % known[0], b"IDLETIME", b"%d" % known[1], b"IDLETIME", b"0"]
        tag_meta = tag_meta_of(self._engine.keyspace, self._client.database, key)
        if tag_meta is not None:
            options += [b"LABEL", tag_meta]
        words = [encode_bulk(word) for word in (name, key, b"%d" % ttl_ms, *options)]
        return [b"*%d\r\n" % (len(words) + 1), *words[:3], dumped, *words[3:]]

    def _greeting(self) -> tuple[bytes, int]:
        """The AUTH and SELECT commands for a new connection, and their number."""
        said = [encode_command(b"AUTH", *self._order.credentials)] if self._order.credentials else []
        if not self._engine.cluster or self._engine.keyspace.shown_count > 1:
            said.append(encode_command(b"SELECT", b"%d" % self._order.database))
        return b"".join(said), len(said)

    async def _ask(self, commands: bytes, count: int) -> list[bytes]:
        """Sends `count` commands and returns their replies. Redials if a cached connection was closed."""
        order, lines = self._order, self._jobs.lines
        key = order.host, order.port, order.database, order.credentials
        line = lines.take(key)
        try:
            if line is not None:
                try:
                    said = await self._send_request(line, commands, count)
                except OSError:
                    line = None
            greeting, greeted = b"", 0
            if line is None:
                line = await self._dial()
                greeting, greeted = self._greeting()
                said = await self._send_request(line, greeting + commands, greeted + count)
        except OSError:
            raise CommandError(_NO_ANSWER) from None
        try:
            answers = _answers(said, greeted, count)
        except CommandError:
            line.abandon()
            raise
        lines.keep(key, line)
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

    async def _send_request(self, line: PeerConnection, commands: bytes, count: int) -> bytes:
        """Sends commands and returns the raw replies. Any failure closes the connection.

        Raises:
            OSError: the connection broke.
            CommandError: the timeout expired.
        """
        said: list[bytes] = []

        async def say() -> None:
            said.append(await line.ask(commands, b"\r\n", count))

        try:
            if not await self._jobs.within(self._order.timeout_ms, say()):
                raise CommandError(_NO_ANSWER)
        finally:
            if not said:
                line.abandon()
        return said[0]

    def _was_deleted(self, key: bytes) -> bool:
        """Whether the key is gone while this node still serves it. The target's copy is outdated then."""
        if self._engine.keyspace.exists(self._client.database, key):
            return False
        return (
            not self._session().feed(encode_command(b"EXISTS", key)).startswith((b"-MOVED", b"-ASK", b"-TRY"))
        )

    async def _delete_there(self, key: bytes) -> str:
        """Returns the target's error, or ''.

        It gets the client's whole timeout. A DEL that we gave up could run after a client's write there.
        """
        asking = [encode_command(b"ASKING")] * self._engine.cluster
        answers = await self._ask(b"".join([*asking, encode_command(b"DEL", key)]), len(asking) + 1)
        return answers[-1][1:].decode("utf-8", "replace") if answers[-1].startswith(b"-") else ""

    def _move_at_once(self, key: bytes) -> str:
        """Moves one key while all clients are blocked. Returns the target's error, or ''."""
        greeting, greeted = self._greeting()
        state = self._state(key)
        if state is None:
            return ""
        command = b"".join(self._restore(key, state, replace=True))
        order = self._order
        try:
            said = self._jobs.ask_at_once(order.host, order.port, greeting + command, greeted + 1, _WAIT_MS)
        except OSError:
            raise CommandError(_NO_ANSWER) from None
        (answer,) = _answers(said, greeted, 1)
        if answer.startswith(b"-"):
            return answer[1:].decode("utf-8", "replace")
        self._do(b"DEL", key)
        return ""


def _type_of(dumped: bytes) -> int:
    """The RDB type in a reply of DUMP."""
    return dumped[dumped.index(b"\n") + 1]


def _answers(said: bytes, greeted: int, count: int) -> list[bytes]:
    lines = said.split(b"\r\n")[:-1]
    if len(lines) != greeted + count:  # the target is not a Redis server
        raise CommandError(_NO_ANSWER)
    for line in lines[:greeted]:
        if not line.startswith(b"+"):
            raise CommandError(
                f"ERR Target instance replied with error: {line[1:].decode('utf-8', 'replace')}"
            )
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
    return []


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
        summary="Moves keys to another server.",
    ),
)  # fmt: skip
