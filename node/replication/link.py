"""A replica's link to its primary: performs the handshake and decides when to retry. No I/O.

    IDLE --follow--> DIALING --connected--> GREETING --all answered--> ASKING --+CONTINUE--> ONLINE
                        ^                                                |                     ^
                        |                                           +FULLRESYNC                |
                     (time)                                              v                     |
                     RESTING <----------- any failure ----------- PREPARING --$...--> LOADING -+

The handshake (AUTH, PING, the REPLCONFs) is pipelined, which takes one round trip instead of five. A Redis
primary answers `REPLCONF grapevine` with an error, which shows that it is not a Grapevine node.

This core only parses lines. The snapshot and the stream go from the socket to the engine, and the core is
notified of their progress. Bytes that arrive together with the last line are returned as `leftover`.

A full sync ends our position only when the shell deletes the old data (`give_up_position`).
"""

from __future__ import annotations

import enum
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from client.resp import as_bytes, encode_command
from node.replication.actions import (
    Action,
    Cause,
    Dial,
    HangUp,
    Load,
    Myself,
    Position,
    Report,
    SendToPrimary,
    Stream,
    Target,
)
from node.replication.history import is_replication_id
from node.replication.settings import ReplicationSettings

VALKEY_READ = b"9.0.0"  # announced to a Valkey primary, which then sends the format of this version
RANKING_CAPABILITY = "search-2"  # ours: the replica takes the graphs of search indexes
LEAVING_CAPABILITY = "leaving"  # sent with an ACK, which every version takes without a reply
END_CAPABILITY = "stream-end"  # ours: +CONTINUE also names the offset at which the stream ends
FLUSH_CAPABILITY = "flush-1"  # ours: it knows the FLUSHDB that spares other databases
LINE_BYTES_MAX = 8 << 10  # handshake replies have about a hundred bytes, but errors may quote input
OFFSET_MAX = (1 << 63) - 1


class LinkState(enum.Enum):
    """The states of a link."""

    IDLE = "follows nobody"
    RESTING = "waits before it tries again"
    DIALING = "connects"
    GREETING = "is in the handshake"
    ASKING = "asked for the stream"
    PREPARING = "waits for a snapshot"
    LOADING = "loads a snapshot"
    ONLINE = "applies the stream"

    @property
    def label(self) -> str:
        """The coarser state that ROLE shows."""
        return _ROLE_WORDS[self]


_ROLE_WORDS: Mapping[LinkState, str] = {
    LinkState.IDLE: "connect",
    LinkState.RESTING: "connect",
    LinkState.DIALING: "connecting",
    LinkState.GREETING: "handshake",
    LinkState.ASKING: "handshake",
    LinkState.PREPARING: "sync",
    LinkState.LOADING: "sync",
    LinkState.ONLINE: "connected",
}


class LinkEvent(enum.Enum):
    """The events of a link's state machine."""

    FOLLOW = "told whom to follow"
    STOP = "told to follow nobody"
    CONNECTED = "TCP connection made"
    LINE = "a whole line arrived"
    RECEIVED = "bytes of the snapshot or the stream arrived"
    LOADED = "the snapshot is complete in memory"
    SPOILED = "the snapshot could not be loaded, or the stream not be applied"
    BROKEN = "connection refused, reset or closed"
    TICK = "time passed"


_OUT_OF_REACH = (Cause.UNREACHABLE, Cause.SILENT, Cause.RESET, Cause.LEASELESS)
_RETRY_CODES = ("LOADING", "NOMASTERLINK", "MASTERDOWN", "TRYAGAIN", "CLUSTERDOWN")


class Link:
    """One link. Every method that takes `now_ms` returns actions, to be carried out in order.

    Attributes:
        state: see the module's diagram.
        target: the primary; None only in IDLE.
        position: the position of our data; None if no partial resync is possible. The shell advances it with
            `applied`.
        deadline_ms: when to call `tick`; None if no call is needed.
        refused: the last failure, until the link is up again.
    """

    def __init__(self, settings: ReplicationSettings, source_of_chance: random.Random) -> None:
        self.settings = settings
        self.state = LinkState.IDLE
        self.target: Target | None = None
        self.position: Position | None = None
        self.deadline_ms: int | None = None
        self.refused: Report | None = None
        self.since_ms = 0  # when the state was entered
        self.heard_ms = 0  # when the primary last sent anything
        self.down_since_ms: int | None = None  # when the stream ended; None if it runs, or never has
        self._random = source_of_chance
        self._myself = Myself(0)
        self._failures = 0
        self._unreadable = 0  # consecutive snapshots that could not be loaded
        self._line = b""  # a line that has not ended yet
        self._awaited: list[str] = []  # the handshake commands whose replies are outstanding
        self._grapevine = False
        self._knows_version = False  # the primary has accepted REPLCONF version, as Valkey does
        self._primary_epoch = -1  # as it has said in the handshake
        self._offered: Position | None = None  # the position of the full sync in progress
        self._followed: tuple[str, int] | None = None  # (member, epoch) that our data came from
        self._differed_ms: int | None = None  # when we last failed to apply the stream

    @property
    def cut_timeout_ms(self) -> int:
        """See ReplicationSettings. 0 outside a cluster, where only repl-timeout applies, as in Redis."""
        return self.settings.cut_timeout_ms if self.target is not None and self.target.epoch >= 0 else 0

    @property
    def connect_timeout_ms(self) -> int:
        """See ReplicationSettings. 0 outside a cluster."""
        return min(self.settings.connect_timeout_ms, self.cut_timeout_ms)

    # --- events -------------------------------------------------------------------------------------------
    def announce(self, myself: Myself) -> None:
        """Updates our identity for the handshake of the next connection."""
        self._myself = myself

    def replicate(self, target: Target, myself: Myself, now_ms: int) -> list[Action]:
        """Connects to `target`. Passing the current target reconnects."""
        self._myself = myself
        self._failures = 0
        self._unreadable = 0
        return self._happened(LinkEvent.FOLLOW, now_ms, target=target)

    def hurry(self, now_ms: int) -> list[Action]:
        """The primary can be reached again. Dials anew, if the last attempt found it out of reach."""
        is_waiting = self.state in (LinkState.RESTING, LinkState.DIALING)
        if not is_waiting or self.refused is None or self.refused.cause not in _OUT_OF_REACH:
            return []
        self._failures = 0
        return self._happened(LinkEvent.FOLLOW, now_ms, target=self.target)

    def stop(self, now_ms: int) -> list[Action]:
        """Disconnects. The position is kept, for a promotion or a later partial resync."""
        return self._happened(LinkEvent.STOP, now_ms)

    def connected(self, now_ms: int) -> list[Action]:
        """The dial succeeded."""
        return self._happened(LinkEvent.CONNECTED, now_ms)

    def received(self, data: bytes, now_ms: int) -> list[Action]:
        """Handles bytes from the primary. A Load or Stream action returns the unread bytes as `leftover`."""
        actions: list[Action] = []
        data = self._line + data
        self._line = b""
        while data and self.state in _READS_LINES:
            end = data.find(b"\n")
            if end < 0 or end > LINE_BYTES_MAX:
                if len(data) > LINE_BYTES_MAX:
                    return actions + self._failed(
                        Cause.PROTOCOL, f"sent a line of more than {LINE_BYTES_MAX} bytes", now_ms
                    )
                self._line = data
                self.heard_ms = now_ms
                return actions
            line, data = data[:end].rstrip(b"\r"), data[end + 1 :]
            actions += self._happened(LinkEvent.LINE, now_ms, line=line, rest=data)
        return actions

    def on_data(self, now_ms: int) -> list[Action]:
        """Bytes of the snapshot or the stream arrived (and went to the engine)."""
        return self._happened(LinkEvent.RECEIVED, now_ms)

    def loaded(self, now_ms: int, leftover: bytes = b"") -> list[Action]:
        """The snapshot is in memory, whole and checked."""
        return self._happened(LinkEvent.LOADED, now_ms, rest=leftover)

    def spoiled(self, text: str, now_ms: int) -> list[Action]:
        """The snapshot could not be loaded, or the stream could not be applied and our data has diverged."""
        return self._happened(LinkEvent.SPOILED, now_ms, text=text)

    def broken(self, cause: Cause, text: str, now_ms: int) -> list[Action]:
        """The connection could not be made, or ended."""
        return self._happened(LinkEvent.BROKEN, now_ms, cause=cause, text=text)

    def tick(self, now_ms: int) -> list[Action]:
        """Call at `deadline_ms`, or whenever convenient."""
        return self._happened(LinkEvent.TICK, now_ms)

    def applied(self, offset: int) -> None:
        """The engine has executed the stream up to `offset`."""
        if self.position is not None and offset > self.position.offset:
            self.position = Position(self.position.id, offset)

    def give_up_position(self) -> None:
        """The old data is deleted for the snapshot of the present primary."""
        assert self.target is not None
        self.position = None
        self._followed = (self.target.member_id, self.target.epoch)

    def resume_position(self, position: Position | None) -> None:
        """Sets the position of our data. A primary that becomes a replica passes its own history."""
        self.position = position
        self._followed = None  # the data no longer counts as a copy of an earlier primary
        self.down_since_ms = None

    # --- the machine --------------------------------------------------------------------------------------
    def _happened(
        self,
        event: LinkEvent,
        now_ms: int,
        *,
        target: Target | None = None,
        line: bytes = b"",
        rest: bytes = b"",
        cause: Cause = Cause.RESET,
        text: str = "",
    ) -> list[Action]:
        reaction = TABLE[self.state, event]
        return reaction(self, _Facts(now_ms, target, line, rest, cause, text))

    def _enter(self, state: LinkState, now_ms: int, wait_ms: int | None) -> None:
        if LinkState.ONLINE in (state, self.state):
            self.down_since_ms = None if state is LinkState.ONLINE else now_ms
        self.state = state
        self.since_ms = now_ms
        self.deadline_ms = None if wait_ms is None else now_ms + wait_ms

    def _dial(self, now_ms: int) -> list[Action]:
        assert self.target is not None
        self._line = b""
        self._enter(LinkState.DIALING, now_ms, self.settings.dial_timeout_ms)
        return [Dial(self.target.host, self.target.port)]

    def _failed(self, cause: Cause, text: str, now_ms: int) -> list[Action]:
        assert self.target is not None
        was_online = self.state is LinkState.ONLINE
        self._offered = None
        self._line = b""
        report = Report(cause, f"primary {self.target.address} {text}")
        self.refused = report
        hang_up: list[Action] = [HangUp(), report]
        timed_out = cause is Cause.UNREACHABLE and 0 < self.connect_timeout_ms // 2 <= now_ms - self.since_ms
        if was_online or timed_out:  # retry at once: the primary may be back already
            return hang_up + self._dial(now_ms)
        self._enter(LinkState.RESTING, now_ms, self._rest_ms())
        return hang_up

    def _spread(self, longest_ms: int) -> int:
        return max(1, round(longest_ms * self._random.uniform(0.5, 1.0)))

    def _rest_ms(self) -> int:
        longest_ms = min(self.settings.rest_max_ms, self.settings.rest_first_ms << min(self._failures, 20))
        self._failures += 1
        return self._spread(longest_ms)

    # --- reactions: named in the table below --------------------------------------------------------------
    def _on_follow(self, facts: _Facts) -> list[Action]:
        hang_up = self._on_stop(facts)
        self.target = facts.target
        self.refused = None
        return hang_up + self._dial(facts.now_ms)

    def _on_stop(self, facts: _Facts) -> list[Action]:
        hang_up: list[Action] = [] if self.state in (LinkState.IDLE, LinkState.RESTING) else [HangUp()]
        self._offered = None
        self.target = None
        self._enter(LinkState.IDLE, facts.now_ms, None)
        return hang_up

    def _on_connected(self, facts: _Facts) -> list[Action]:
        assert self.target is not None
        commands: list[tuple[bytes, ...]] = []
        self._awaited = []
        if login := self.settings.login:
            commands.append(login)
            self._awaited.append("AUTH")
        # REPLCONF comes first, because a primary at maxclients takes a PING for an application's.
        commands.append((b"REPLCONF", b"listening-port", b"%d" % self._myself.port))
        self._awaited.append("REPLCONF")
        commands.append((b"PING",))
        self._awaited.append("PING")
        if self._myself.announced_host:
            commands.append((b"REPLCONF", b"ip-address", as_bytes(self._myself.announced_host)))
            self._awaited.append("REPLCONF")
        names = (RANKING_CAPABILITY, END_CAPABILITY, FLUSH_CAPABILITY)
        ours = [word for name in names for word in (b"capa", name.encode())]
        commands.append((b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", *ours))
        self._awaited.append("REPLCONF")
        commands.append((b"REPLCONF", b"version", VALKEY_READ))
        self._awaited.append("VERSION")
        if self._myself.cluster_databases > 1:
            commands.append((b"REPLCONF", b"cluster-databases", b"%d" % self._myself.cluster_databases))
            self._awaited.append("DATABASES")
        member_id = self._myself.member_id or "-"
        shard_id = self.target.shard_id or "-"
        commands.append(
            (b"REPLCONF", b"grapevine", member_id.encode(), shard_id.encode(), b"%d" % self.target.epoch)
        )
        self._awaited.append("GRAPEVINE")
        self._grapevine = False
        self.heard_ms = facts.now_ms
        self._enter(LinkState.GREETING, facts.now_ms, self.settings.timeout_ms)
        return [SendToPrimary(b"".join(encode_command(*command) for command in commands))]

    def _on_greeting_line(self, facts: _Facts) -> list[Action]:
        self.heard_ms = facts.now_ms
        if not facts.line:
            return []
        awaited = self._awaited.pop(0)
        trouble = self._check_answer(awaited, facts.line)
        if trouble is not None:
            return self._failed(*trouble, facts.now_ms)
        if self._awaited:
            return []
        self._enter(LinkState.ASKING, facts.now_ms, self.settings.timeout_ms)
        if self.position is None:
            return [SendToPrimary(encode_command(b"PSYNC", b"?", b"-1"))]
        wanted = self.position.offset + 1  # Redis counts bytes from one
        assert self.target is not None
        more = (b"FAILOVER",) if self.target.promote else ()
        return [SendToPrimary(encode_command(b"PSYNC", self.position.id.encode(), b"%d" % wanted, *more))]

    def _check_answer(self, awaited: str, line: bytes) -> tuple[Cause, str] | None:
        assert self.target is not None
        text = line.decode("utf-8", "backslashreplace")
        failed = line.startswith(b"-")
        code = text[1:].split(" ", 1)[0]
        if failed and code in _RETRY_CODES:
            return Cause.NOT_READY, f"is not ready: {text[1:]}"
        if not failed and not line.startswith(b"+"):
            return Cause.PROTOCOL, f"answered {awaited} with {text[:80]!r}"
        if awaited == "VERSION":
            self._knows_version = not failed

        match awaited:
            case "AUTH" if self.target.member_id and "without any password configured" in text:
                pass  # in a cluster `masterauth` is set first, and the password afterwards
            case "AUTH" | "PING":
                if failed:
                    return Cause.DENIED, f"answered {awaited} with: {text[1:]}"
            case "DATABASES" if failed:
                return Cause.DENIED, f"does not support cluster-databases; upgrade it first: {text[1:]}"
            case "GRAPEVINE":
                if failed and (code == "STALE" or self.target.epoch >= 0):
                    return (Cause.OUTDATED if code == "STALE" else Cause.DENIED), f"refused us: {text[1:]}"
                if not failed:
                    return self._check_grapevine(text)
            case _:
                if failed and (code in ("NOAUTH", "NOPERM", "DENIED") or "max number of clients" in text):
                    return Cause.DENIED, f"answered REPLCONF with: {text[1:]}"
                # Other errors come from an old Redis that lacks the option. PSYNC may still work.
        return None

    @property
    def is_from_redis(self) -> bool:
        """Whether the last handshake was with neither Grapevine nor Valkey 8 or later."""
        return not (self._grapevine or self._knows_version)

    def _check_grapevine(self, text: str) -> tuple[Cause, str] | None:
        assert self.target is not None
        words = text.split(" ")
        if len(words) != 4 or words[0] != "+GRAPEVINE" or _offset(words[3].removeprefix("-")) is None:
            return Cause.PROTOCOL, f"answered REPLCONF grapevine with {text[:80]!r}"
        member_id, shard_id, epoch = words[1], words[2], int(words[3])
        self._grapevine = True
        self._primary_epoch = epoch
        if self.target.epoch < 0:
            return None
        if epoch < self.target.epoch:
            return (
                Cause.OUTDATED,
                f"is at epoch {epoch}, older than epoch {self.target.epoch} which we follow",
            )
        if self.target.member_id and member_id != self.target.member_id:
            return Cause.DENIED, f"is member {member_id}, not {self.target.member_id} which we follow"
        if self.target.shard_id and shard_id != self.target.shard_id:
            return Cause.DENIED, f"serves shard {shard_id}, not {self.target.shard_id} which we belong to"
        return None

    def _on_asking_line(self, facts: _Facts) -> list[Action]:
        self.heard_ms = facts.now_ms
        line = facts.line
        if not line:  # a keepalive while the primary prepares its reply
            self.deadline_ms = facts.now_ms + self.settings.timeout_ms
            return []
        text = line.decode("utf-8", "backslashreplace")
        words = text.split(" ")
        if words[0] in ("+FULLRESYNC", "+CONTINUE") and self.target is not None:
            self.target = replace(self.target, promote=False)
        if words[0] == "+FULLRESYNC":
            return self._on_full_resync(words, text, facts)
        if words[0] == "+CONTINUE":
            return self._on_continue(words, text, facts)
        if line.startswith(b"-"):
            code = text[1:].split(" ", 1)[0]
            cause = Cause.NOT_READY if code in _RETRY_CODES else Cause.DENIED
            if code == "NOLEASE":
                cause = Cause.LEASELESS
            return self._failed(cause, f"answered PSYNC with: {text[1:]}", facts.now_ms)
        return self._failed(Cause.PROTOCOL, f"answered PSYNC with {text[:80]!r}", facts.now_ms)

    def _on_full_resync(self, words: list[str], text: str, facts: _Facts) -> list[Action]:
        assert self.target is not None
        offset = _offset(words[2]) if len(words) == 3 else None
        if offset is None or not is_replication_id(words[1]):
            return self._failed(Cause.PROTOCOL, f"answered PSYNC with {text[:120]!r}", facts.now_ms)
        if (
            self.position is not None
            and self.position.id != words[1]
            and self.target.epoch >= 0
            and self._followed == (self.target.member_id, self.target.epoch)
        ):
            return self._failed(
                Cause.HISTORY_LOST,
                f"began a new history {words[1]} within epoch {self.target.epoch}: it lost its data; "
                f"ours (history {self.position.id} up to {self.position.offset}) is kept",
                facts.now_ms,
            )
        if self.position is not None and self._primary_epoch > self.target.epoch >= 0:
            # Only that epoch's register tells whether our data must be saved first (given_up_copy.py).
            text = f"is at epoch {self._primary_epoch}, which this node has not learned of yet"
            return self._failed(Cause.NOT_READY, text, facts.now_ms)
        self._offered = Position(words[1], offset)
        self._enter(LinkState.PREPARING, facts.now_ms, self.settings.timeout_ms)
        return []

    def _on_continue(self, words: list[str], text: str, facts: _Facts) -> list[Action]:
        position = self.position
        proof_offset = _offset(words[2]) if len(words) == 3 else 0
        is_valid = len(words) <= 3 and all(map(is_replication_id, words[1:2]))
        if position is None or proof_offset is None or not is_valid:
            return self._failed(Cause.PROTOCOL, f"answered PSYNC with {text[:120]!r}", facts.now_ms)
        if len(words) > 1:
            position = self.position = Position(words[1], position.offset)
        self._go_online(facts.now_ms)
        return [Stream(position, facts.rest, proof_offset)]

    def _on_preparing_line(self, facts: _Facts) -> list[Action]:
        assert self._offered is not None
        self.heard_ms = facts.now_ms
        self.deadline_ms = facts.now_ms + self.settings.timeout_ms
        line = facts.line
        if not line:
            return []
        length_bytes, mark = -1, b""
        if line.startswith(b"$EOF:") and len(line) == 45:
            mark = line[5:]
        elif line.startswith(b"$") and line[1:].isdigit() and len(line) < 20:
            length_bytes = int(line[1:])
        elif line.startswith(b"-"):
            text = line[1:].decode("utf-8", "backslashreplace")
            return self._failed(Cause.NOT_READY, f"could not make its snapshot: {text}", facts.now_ms)
        else:
            return self._failed(Cause.PROTOCOL, f"began its snapshot with {line[:80]!r}", facts.now_ms)
        self._enter(LinkState.LOADING, facts.now_ms, self.settings.timeout_ms)
        return [Load(self._offered, length_bytes, mark, facts.rest, from_grapevine=self._grapevine)]

    def _on_loaded(self, facts: _Facts) -> list[Action]:
        position = self._offered
        assert position is not None
        self._offered = None
        self.position = position
        self._go_online(facts.now_ms)
        return [Stream(position, facts.rest)]

    def _go_online(self, now_ms: int) -> None:
        assert self.target is not None
        self._failures = 0
        self._unreadable = 0
        self.refused = None
        self.heard_ms = now_ms
        self._followed = (self.target.member_id, self.target.epoch)
        self._enter(LinkState.ONLINE, now_ms, self.settings.timeout_ms)

    def _on_spoiled(self, facts: _Facts) -> list[Action]:
        """Backs off for long: a retry costs the primary another snapshot, and usually fails the same way."""
        settings = self.settings
        text = f"sent a snapshot that cannot be loaded: {facts.text}"
        actions = self._failed(Cause.DAMAGED, text, facts.now_ms)
        longest_ms = settings.unreadable_rest_first_ms << min(self._unreadable, 20)
        self._unreadable += 1
        rest_ms = self._spread(min(settings.unreadable_rest_max_ms, longest_ms))
        self._enter(LinkState.RESTING, facts.now_ms, rest_ms)
        return actions

    def _on_differs(self, facts: _Facts) -> list[Action]:
        """Our data has diverged, so we request a full sync.

        If that happens again soon, the primary probably has commands that we lack. Another sync would not
        help, so we wait for `differs_rest_ms`.
        """
        again = (
            self._differed_ms is not None and facts.now_ms - self._differed_ms < self.settings.differs_rest_ms
        )
        self._differed_ms = facts.now_ms
        self.position = None
        text = f"sent something that cannot be applied: {facts.text}"
        self._enter(LinkState.GREETING, facts.now_ms, None)  # leave ONLINE, or `_failed` would redial at once
        actions = self._failed(Cause.DAMAGED, text, facts.now_ms)
        if again:
            self._enter(LinkState.RESTING, facts.now_ms, self.settings.differs_rest_ms)
        return actions

    def _on_broken(self, facts: _Facts) -> list[Action]:
        return self._failed(facts.cause, facts.text, facts.now_ms)

    def _on_received(self, facts: _Facts) -> list[Action]:
        self.heard_ms = facts.now_ms
        self.deadline_ms = facts.now_ms + self.settings.timeout_ms
        return []

    def _on_dial_tick(self, facts: _Facts) -> list[Action]:
        if not self._is_due(facts.now_ms):
            return []
        text = f"did not answer the connection attempt within {self.settings.dial_timeout_ms} ms"
        return self._failed(Cause.UNREACHABLE, text, facts.now_ms)

    def _on_rest_tick(self, facts: _Facts) -> list[Action]:
        return self._dial(facts.now_ms) if self._is_due(facts.now_ms) else []

    def _on_silence_tick(self, facts: _Facts) -> list[Action]:
        if not self._is_due(facts.now_ms):
            return []
        text = f"sent nothing for {self.settings.timeout_ms} ms while this node {self.state.value}"
        return self._failed(Cause.SILENT, text, facts.now_ms)

    def _is_due(self, now_ms: int) -> bool:
        return self.deadline_ms is not None and now_ms >= self.deadline_ms

    def _ignore(self, _facts: _Facts) -> list[Action]:
        """Ignores a late event from a connection or load that has already ended."""
        return []


@dataclass(frozen=True, slots=True)
class _Facts:
    """The arguments of an event."""

    now_ms: int
    target: Target | None
    line: bytes
    rest: bytes
    cause: Cause
    text: str


def _offset(text: str) -> int | None:
    if not (text.isascii() and text.isdigit() and len(text) <= 19):
        return None
    offset = int(text)
    return offset if offset <= OFFSET_MAX else None


_READS_LINES = (LinkState.GREETING, LinkState.ASKING, LinkState.PREPARING)

S, E, L = LinkState, LinkEvent, Link
TABLE: Mapping[tuple[LinkState, LinkEvent], Callable[[Link, _Facts], list[Action]]] = {
    (S.IDLE, E.FOLLOW): L._on_follow,
    (S.IDLE, E.STOP): L._on_stop,
    (S.IDLE, E.CONNECTED): L._ignore,
    (S.IDLE, E.LINE): L._ignore,
    (S.IDLE, E.RECEIVED): L._ignore,
    (S.IDLE, E.LOADED): L._ignore,
    (S.IDLE, E.SPOILED): L._ignore,
    (S.IDLE, E.BROKEN): L._ignore,
    (S.IDLE, E.TICK): L._ignore,
    (S.RESTING, E.FOLLOW): L._on_follow,
    (S.RESTING, E.STOP): L._on_stop,
    (S.RESTING, E.CONNECTED): L._ignore,
    (S.RESTING, E.LINE): L._ignore,
    (S.RESTING, E.RECEIVED): L._ignore,
    (S.RESTING, E.LOADED): L._ignore,
    (S.RESTING, E.SPOILED): L._ignore,
    (S.RESTING, E.BROKEN): L._ignore,
    (S.RESTING, E.TICK): L._on_rest_tick,
    (S.DIALING, E.FOLLOW): L._on_follow,
    (S.DIALING, E.STOP): L._on_stop,
    (S.DIALING, E.CONNECTED): L._on_connected,
    (S.DIALING, E.LINE): L._ignore,
    (S.DIALING, E.RECEIVED): L._ignore,
    (S.DIALING, E.LOADED): L._ignore,
    (S.DIALING, E.SPOILED): L._ignore,
    (S.DIALING, E.BROKEN): L._on_broken,
    (S.DIALING, E.TICK): L._on_dial_tick,
    (S.GREETING, E.FOLLOW): L._on_follow,
    (S.GREETING, E.STOP): L._on_stop,
    (S.GREETING, E.CONNECTED): L._ignore,
    (S.GREETING, E.LINE): L._on_greeting_line,
    (S.GREETING, E.RECEIVED): L._ignore,
    (S.GREETING, E.LOADED): L._ignore,
    (S.GREETING, E.SPOILED): L._ignore,
    (S.GREETING, E.BROKEN): L._on_broken,
    (S.GREETING, E.TICK): L._on_silence_tick,
    (S.ASKING, E.FOLLOW): L._on_follow,
    (S.ASKING, E.STOP): L._on_stop,
    (S.ASKING, E.CONNECTED): L._ignore,
    (S.ASKING, E.LINE): L._on_asking_line,
    (S.ASKING, E.RECEIVED): L._ignore,
    (S.ASKING, E.LOADED): L._ignore,
    (S.ASKING, E.SPOILED): L._ignore,
    (S.ASKING, E.BROKEN): L._on_broken,
    (S.ASKING, E.TICK): L._on_silence_tick,
    (S.PREPARING, E.FOLLOW): L._on_follow,
    (S.PREPARING, E.STOP): L._on_stop,
    (S.PREPARING, E.CONNECTED): L._ignore,
    (S.PREPARING, E.LINE): L._on_preparing_line,
    (S.PREPARING, E.RECEIVED): L._ignore,
    (S.PREPARING, E.LOADED): L._ignore,
    (S.PREPARING, E.SPOILED): L._ignore,
    (S.PREPARING, E.BROKEN): L._on_broken,
    (S.PREPARING, E.TICK): L._on_silence_tick,
    (S.LOADING, E.FOLLOW): L._on_follow,
    (S.LOADING, E.STOP): L._on_stop,
    (S.LOADING, E.CONNECTED): L._ignore,
    (S.LOADING, E.LINE): L._ignore,
    (S.LOADING, E.RECEIVED): L._on_received,
    (S.LOADING, E.LOADED): L._on_loaded,
    (S.LOADING, E.SPOILED): L._on_spoiled,
    (S.LOADING, E.BROKEN): L._on_broken,
    (S.LOADING, E.TICK): L._on_silence_tick,
    (S.ONLINE, E.FOLLOW): L._on_follow,
    (S.ONLINE, E.STOP): L._on_stop,
    (S.ONLINE, E.CONNECTED): L._ignore,
    (S.ONLINE, E.LINE): L._ignore,
    (S.ONLINE, E.RECEIVED): L._on_received,
    (S.ONLINE, E.LOADED): L._ignore,
    (S.ONLINE, E.SPOILED): L._on_differs,
    (S.ONLINE, E.BROKEN): L._on_broken,
    (S.ONLINE, E.TICK): L._on_silence_tick,
}
