"""The messages of the cluster bus and their encoding.

A message travels as a UDP datagram or as a TCP frame (four bytes of big-endian length, then the same bytes):

    +-------------------------- msgpack array of 3 --------------------------+
    | header: array              | body: array     | news: array of claims    |
    +----------------------------+-----------------+--------------------------+
     header: [VERSION, number, cluster id (20 bytes), sender id (20 bytes),
              incarnation, offset, epoch seen, registers sum, majority age, majority hops, serial,
              stored epoch, stored offset] (the last two are optional)
     body:   the fields of the message class, in order (see WIRE)
     claim:  [0, id, incarnation, meta]          alive
             [1, id, incarnation, accuser id]    suspect
             [2, id, incarnation, accuser id]    dead
             [3, id, incarnation]                left
             [4, register, version, data | nil]  a decided value; nil if it is too big and must be fetched
     meta:   [host, port, bus port, kind, zone, shard id, started ms, software, hostname,
              TLS port, promotable, last choice, machine, pinned] (the last six are optional)

These rules let versions mix: numbers are never reused, fields are only appended, a reader ignores unknown
trailing fields, and every appended field has a default for older senders. VERSION changes only if these rules
are not enough.

All input here is untrusted. `Codec.decode` either returns a fully checked Envelope or raises PeerError, and
allocates memory only in proportion to the input's size. `Codec.encode` and `Codec.decode` are the only
conversions between messages and bytes. Authenticated encryption (sealing.py) wraps exactly these two, with
the cluster id as associated data.

Rejected: JSON, which doubles the size of ids, and a schema compiler, which adds a language to the build.
"""

from collections.abc import Callable
from dataclasses import MISSING, dataclass, fields
from functools import lru_cache
from typing import Any, Final

import msgpack  # type: ignore[import-untyped]

from gossip.errors import PeerError
from gossip.sealing import DATAGRAM, FRAME, MEETING, Seal
from gossip.votes import Plain

VERSION: Final = 1
ID_BYTES: Final = 20
"""Member and cluster ids: 20 bytes on the wire, 40 lower-case hex characters in memory."""
INTEGER_MAX: Final = (1 << 63) - 1
INCARNATION_MAX: Final = 1 << 62
"""Claims at or above this are refused, so that a member can always refute a claim with a higher one."""
TEXT_BYTES_MAX: Final = 255
LONG_TEXT_BYTES_MAX: Final = 1_024
"""The limit for explanations to operators."""
HEADER_BYTES_MAX: Final = 215
"""The largest size of a detector message without its news. The largest message is ProbeFor over IPv6."""

type Address = tuple[str, int]
"""Host (an IP address once resolved) and bus port."""


# -- claims --------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Meta:
    """A member's metadata. Only that member changes it, and raises its incarnation with each change.

    Attributes:
        host, port: its address for clients.
        bus_port: its port for members (UDP and TCP).
        kind: 'node' or 'router'.
        zone: its failure domain; '' if unknown.
        shard_id: '' if it belongs to no shard.
        started_ms: the wall-clock time of the process start, which distinguishes runs of one member.
        software: the version that it runs, for operators.
        hostname: a name for redirecting clients to it. '' means none, and is omitted on the wire.
        tls_port: its port for TLS clients; 0 for none. It equals `port` if there is no plain port.
        promotable: if False, only an operator may make it the primary of its shard. A router is then
            never chosen as a voter.
        last_choice: its disk fails or has failed lately, so any other replica in sync is promoted first.
        machine: the name of its machine, a failure domain within the zone; '' if `host` stands for it.
        pinned: it does not change its shard to keep copies apart.
    """

    host: str
    port: int
    bus_port: int
    kind: str
    zone: str
    shard_id: str
    started_ms: int
    software: str
    hostname: str = ""
    tls_port: int = 0
    promotable: bool = True
    last_choice: bool = False
    machine: str = ""
    pinned: bool = False

    @property
    def bus_address(self) -> Address:
        return (self.host, self.bus_port)

    def extends(self, other: Meta) -> bool:
        """Whether `other` is this, or what is left of it when an older member has forwarded it."""
        theirs = _meta_to_wire(other)
        return _meta_to_wire(self)[: len(theirs)] == theirs


@dataclass(frozen=True, slots=True)
class Alive:
    member: str
    incarnation: int
    meta: Meta


@dataclass(frozen=True, slots=True)
class Suspect:
    member: str
    incarnation: int
    accuser: str


@dataclass(frozen=True, slots=True)
class Dead:
    member: str
    incarnation: int
    accuser: str


@dataclass(frozen=True, slots=True)
class Left:
    member: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class RegisterNews:
    """A decided value. `data` is None if it is too big for a datagram and must be fetched from the sender."""

    name: str
    version: int
    data: Plain


type MemberClaim = Alive | Suspect | Dead | Left
type Claim = Alive | Suspect | Dead | Left | RegisterNews


@dataclass(unsafe_hash=True, slots=True)  # immutable by convention: frozen is 4 times slower to create
class MemberRecord:
    """One row of a state exchange: the sender's view of one member.

    Attributes:
        status: 'alive', 'suspect', 'dead' or 'left'.
        offset: the member's last known replication offset; -1 if unknown.
        serial: the highest known serial of its state file.
        dead_ms: for how long it has been dead; 0 if it is not. For a removed member that is no longer
            listed, the age of this record.
    """

    status: str
    member: str
    incarnation: int
    meta: Meta
    offset: int
    serial: int = 0
    dead_ms: int = 0


# -- messages ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Ping:
    """A probe. The receiver answers with Ack only if its id is `target`.

    In both, `stopping` says that the sender's process is about to exit (vote_handover.py).
    """

    sequence: int
    target: str
    stopping: bool = False


@dataclass(frozen=True, slots=True)
class Ack:
    """The answer to a probe. `busy` and `refuses` are as in Workload (member_role.py)."""

    sequence: int
    stopping: bool = False
    busy: bool = False
    refuses: bool = False


@dataclass(frozen=True, slots=True)
class ProbeFor:
    """Requests an indirect probe: the receiver pings `target`, and forwards its Ack or sends Nack."""

    sequence: int
    target: str
    host: str
    bus_port: int


@dataclass(frozen=True, slots=True)
class Nack:
    """The helper of an indirect probe is alive, but the target did not answer it."""

    sequence: int


@dataclass(frozen=True, slots=True)
class News:
    """A message without a body, which only carries claims."""


@dataclass(frozen=True, slots=True)
class PortRefused:
    """The sender found that the process of `member` has ended. The receiver must check that itself."""

    member: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class Forgot:
    """The receiver once announced this state file serial, and has now sent a lower one.

    Its state file may be an old copy. If its messages were merely reordered, it ignores this.
    """

    serial: int


@dataclass(frozen=True, slots=True)
class LeaseRequest:
    """Requests a lease for `shard_id` of `lease_ms` from `sent_ms`. With 0 ms it is a pre-vote.

    `sent_ms` is on the sender's clock, and the reply echoes it. `confirmed_ms` is the `sent_ms` of the
    sender's newest request that a majority has answered: 0 before the first, and -1 in a pre-vote.
    """

    shard_id: str
    epoch: int
    sent_ms: int
    lease_ms: int
    confirmed_ms: int = -1


@dataclass(frozen=True, slots=True)
class LeaseGrant:
    """A voter's reply to LeaseRequest: it grants the lease for `granted_ms`.

    0 is a refusal. The voter knows or has accepted a newer configuration of the shard, or the primary has not
    confirmed its last grant.

    `wait_ms` answers a pre-vote: how long the voter would still decline the sender as primary.

    `leased_epoch` also answers a pre-vote: the newest epoch for which the voter may have granted a lease. It
    is -1 from a member that cannot tell.
    """

    shard_id: str
    epoch: int
    sent_ms: int
    granted_ms: int
    wait_ms: int = -1
    leased_epoch: int = -1


@dataclass(frozen=True, slots=True)
class LeaseRelease:
    """The sender has stopped serving `shard_id` in this epoch, for a planned failover.

    The voter may forget its grants for the request sent at `sent_ms` and for earlier ones. The message may
    arrive after a newer request.

    `voters_version` promises that no older voter set will give the sender a lease again; -1 promises nothing.
    """

    shard_id: str
    epoch: int
    sent_ms: int
    voters_version: int = -1


@dataclass(frozen=True, slots=True)
class RegisterRound:
    """Part of a register round, in either direction. The ballot inside ties answers to requests
    (votes.py).
    """

    payload: Plain


@dataclass(frozen=True, slots=True)
class Exchange:
    """One chunk of a state exchange (TCP). `last` ends the sender's half."""

    records: tuple[MemberRecord, ...]
    registers: tuple[RegisterNews, ...]
    last: bool


@dataclass(frozen=True, slots=True)
class Fetch:
    """Requests the decided registers, and the member list too unless `names` contains '*' (TCP).

    The reply is a series of Exchange messages.
    """

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Meet:
    """Requests that two clusters merge (TCP). Only Meet and MeetAnswer are accepted across clusters.

    Attributes:
        alone: the sender's cluster has no other member.
        owns_slots: a slot of the sender's cluster is assigned.
        automatic: the sender is trying its seeds.
        has_several_seeds: it has other addresses to try.
        keys: its gossip keys, if it hands them over (handover.py).
    """

    claim: MemberRecord
    alone: bool
    owns_slots: bool
    automatic: bool = False
    has_several_seeds: bool = False
    keys: str = ""


@dataclass(frozen=True, slots=True)
class MeetAnswer:
    """The verdict on a Meet (TCP).

    Attributes:
        verdict: 'same' (already one cluster), 'adopt-mine' (the asker takes the answerer's cluster id),
            'adopting-yours' (the answerer takes the asker's), 'busy' or 'refused'. See meeting.py.
        text: an explanation for operators, or ''.
        claim: the answerer's own record.
        keys: its gossip keys, if the asker is to adopt them too.
    """

    verdict: str
    text: str
    claim: MemberRecord
    keys: str = ""


@dataclass(frozen=True, slots=True)
class TunnelHello:
    """Begins a tunnel, and is repeated both in it and by UDP (tunnels.py).

    Attributes:
        host, bus_port: the sender's bus, which a connection's own address does not tell.
        misses_answers: the receiver should open a tunnel in return.
    """

    host: str
    bus_port: int
    misses_answers: bool


type Message = (
    Ping | Ack | ProbeFor | Nack | News | PortRefused | Forgot | LeaseRequest | LeaseGrant
    | LeaseRelease | RegisterRound | Exchange | Fetch | Meet | MeetAnswer | TunnelHello
)  # fmt: skip


@dataclass(unsafe_hash=True, slots=True)  # immutable by convention: frozen is 4 times slower to create
class Vitals:
    """The sender's state that every message carries.

    Attributes:
        incarnation: the sender's incarnation.
        offset: its replication offset; -1 without one.
        epoch_seen: the highest shard epoch that it knows.
        registers_sum: the sum of the versions of its decided registers. Versions only grow, so a higher sum
            than our own proves that it knows a newer value.
        majority_age_ms: the age of its last evidence that a majority of the voters was reachable; -1 without
            any. Members pass this on, so they need not all contact the voters.
        majority_hops: how many members have passed that evidence on. The age omits each hop's transit time,
            so the number of hops is limited.
        serial: how often it has persisted votes. It decreases only if its disk was rolled back.
        stored_epoch, stored_offset: the position of data from its disk that no primary has confirmed; 0 and
            -1 without any. With such data, `offset` is -1.
    """

    incarnation: int
    offset: int
    epoch_seen: int
    registers_sum: int
    majority_age_ms: int = -1
    majority_hops: int = 0
    serial: int = 0
    stored_epoch: int = 0
    stored_offset: int = -1


NOTHING_STORED: Final = (0, -1)


@dataclass(unsafe_hash=True, slots=True)  # immutable by convention: frozen is 4 times slower to create
class Envelope:
    """A message with its sender and its news. `cluster` is filled in by the codec on decoding."""

    sender: str
    vitals: Vitals
    message: Message
    news: tuple[Claim, ...] = ()
    cluster: str = ""


# -- fields --------------------------------------------------------------------------------------------
# Each field type has two functions: one encodes, and one decodes and raises PeerError for invalid input.


@dataclass(frozen=True, slots=True)
class _Field:
    to_wire: Callable[[Any], Any]
    from_wire: Callable[[Any], Any]


def _same(value: Any) -> Any:
    return value


def _malformed(wanted: str, value: object) -> PeerError:
    return PeerError("malformed", f"wanted {wanted}, got something else ({type(value).__name__})")


def _integer(value: Any) -> int:
    if type(value) is not int or not -1 <= value <= INTEGER_MAX:
        raise _malformed("an integer from -1 to 2**63 - 1", value)
    return value


def _incarnation(value: Any) -> int:
    if type(value) is not int or not 0 <= value < INCARNATION_MAX:
        raise _malformed("an incarnation", value)
    return value


def _port(value: Any) -> int:
    if type(value) is not int or not 0 <= value <= 65_535:
        raise _malformed("a port", value)
    return value


def _flag(value: Any) -> bool:
    if type(value) is not bool:
        raise _malformed("true or false", value)
    return value


def _text(value: Any) -> str:
    if type(value) is not str or len(value) > TEXT_BYTES_MAX:
        raise _malformed(f"text of at most {TEXT_BYTES_MAX} characters", value)
    return value


def _long_text(value: Any) -> str:
    if type(value) is not str or len(value) > LONG_TEXT_BYTES_MAX:
        raise _malformed(f"text of at most {LONG_TEXT_BYTES_MAX} characters", value)
    return value


def _id(value: Any) -> str:
    if type(value) is not bytes or len(value) != ID_BYTES:
        raise _malformed(f"an id of {ID_BYTES} bytes", value)
    return value.hex()


def _array(value: Any, least: int) -> tuple[Any, ...]:
    if type(value) is not tuple or len(value) < least:
        raise _malformed(f"an array of at least {least}", value)
    return value


@lru_cache(maxsize=4096)
def _meta_to_wire(meta: Meta) -> tuple[Any, ...]:
    """Encodes the fields up to the last one that differs from its default. The reader fills in the rest."""
    items = tuple(getattr(meta, field.name) for field in fields(meta))
    if meta.pinned:
        return items
    if meta.machine:
        return items[:13]
    if meta.last_choice:
        return items[:12]
    if not meta.promotable:
        return items[:11]
    if meta.tls_port:
        return items[:10]
    if meta.hostname:
        return items[:9]
    return items[:8]


@lru_cache(maxsize=4096)
def _meta(value: Any) -> Meta:
    items = _array(value, 8)
    kind = _text(items[3])
    if kind not in ("node", "router"):
        raise PeerError("malformed", f"member kind {kind[:32]!r} is neither 'node' nor 'router'")

    return Meta(
        host=_text(items[0]),
        port=_port(items[1]),
        bus_port=_port(items[2]),
        kind=kind,
        zone=_text(items[4]),
        shard_id=_text(items[5]),
        started_ms=_integer(items[6]),
        software=_text(items[7]),
        hostname=_text(items[8]) if len(items) > 8 else "",
        tls_port=_port(items[9]) if len(items) > 9 else 0,
        promotable=len(items) <= 10 or items[10] is not False,
        last_choice=len(items) > 11 and items[11] is True,
        machine=_text(items[12]) if len(items) > 12 else "",
        pinned=len(items) > 13 and items[13] is True,
    )


_STATUS_NUMBERS: Final = {"alive": 0, "suspect": 1, "dead": 2, "left": 3}
_STATUSES: Final = ("alive", "suspect", "dead", "left")


def record_to_plain(record: MemberRecord) -> Plain:
    """Encodes a record, for the wire and the state file."""
    return (
        _STATUS_NUMBERS[record.status],
        bytes.fromhex(record.member),
        record.incarnation,
        _meta_to_wire(record.meta),
        record.offset,
        record.serial,
        *([record.dead_ms] if record.dead_ms else []),
    )


def record_from_plain(value: Any) -> MemberRecord:
    """The inverse of `record_to_plain`. Raises PeerError if the value is invalid."""
    items = _array(value, 5)
    number = _integer(items[0])
    if not 0 <= number < len(_STATUSES):
        raise PeerError("malformed", f"member status {number} is not known here")

    return MemberRecord(
        _STATUSES[number],
        _id(items[1]),
        _incarnation(items[2]),
        _hashable_meta(items[3]),
        _integer(items[4]),
        _integer(items[5]) if len(items) > 5 else 0,
        _integer(items[6]) if len(items) > 6 else 0,
    )


def _hashable_meta(value: Any) -> Meta:
    try:
        return _meta(value)
    except TypeError:  # it contains a map, which is neither valid nor hashable for the cache
        raise _malformed("a member's meta", value) from None


def _news_to_wire(news: RegisterNews) -> tuple[Any, ...]:
    return (4, news.name, news.version, news.data)


def _register_news(items: tuple[Any, ...]) -> RegisterNews:
    return RegisterNews(_text(items[1]), _integer(items[2]), items[3])


def _registers(value: Any) -> tuple[RegisterNews, ...]:
    return tuple(_register_news(_array(item, 4)) for item in _array(value, 0))


_INTEGER = _Field(_same, _integer)
_PORT = _Field(_same, _port)
_FLAG = _Field(_same, _flag)
_LATER_FLAG = _Field(_same, lambda value: value is True)  # anything was accepted there before it
_TEXT = _Field(_same, _text)
_LONG_TEXT = _Field(_same, _long_text)
_ID = _Field(bytes.fromhex, _id)
_PLAIN = _Field(_same, _same)  # any msgpack value; the unpacker and the frame bound its depth and length
_RECORD = _Field(record_to_plain, record_from_plain)
_RECORDS = _Field(
    lambda records: tuple(record_to_plain(record) for record in records),
    lambda value: tuple(record_from_plain(item) for item in _array(value, 0)),
)
_REGISTERS = _Field(lambda registers: tuple(_news_to_wire(news) for news in registers), _registers)
_NAMES = _Field(_same, lambda value: tuple(_text(item) for item in _array(value, 0)))

WIRE: Final[dict[int, tuple[type[Any], tuple[_Field, ...]]]] = {
    1: (Ping, (_INTEGER, _ID, _LATER_FLAG)),
    2: (Ack, (_INTEGER, _LATER_FLAG, _LATER_FLAG, _LATER_FLAG)),
    3: (ProbeFor, (_INTEGER, _ID, _TEXT, _PORT)),
    4: (Nack, (_INTEGER,)),
    5: (News, ()),
    6: (PortRefused, (_ID, _INTEGER)),
    7: (LeaseRequest, (_TEXT, _INTEGER, _INTEGER, _INTEGER, _INTEGER)),
    8: (LeaseGrant, (_TEXT, _INTEGER, _INTEGER, _INTEGER, _INTEGER, _INTEGER)),
    9: (RegisterRound, (_PLAIN,)),
    10: (LeaseRelease, (_TEXT, _INTEGER, _INTEGER, _INTEGER)),
    11: (Exchange, (_RECORDS, _REGISTERS, _FLAG)),
    12: (Fetch, (_NAMES,)),
    13: (Meet, (_RECORD, _FLAG, _FLAG, _FLAG, _FLAG, _LONG_TEXT)),
    14: (MeetAnswer, (_TEXT, _LONG_TEXT, _RECORD, _LONG_TEXT)),
    15: (Forgot, (_INTEGER,)),
    16: (TunnelHello, (_TEXT, _PORT, _FLAG)),
}
"""Type numbers: append only, never reuse one."""

_NUMBERS: Final = {
    kind: (number, wire, tuple(field.name for field in fields(kind))) for number, (kind, wire) in WIRE.items()
}
_LEAST: Final = {
    number: sum(field.default is MISSING for field in fields(kind)) for number, (kind, _wire) in WIRE.items()
}
"""The minimum number of fields, by message number."""
_ACCEPTED_ACROSS_CLUSTERS: Final = (13, 14)


# -- bytes ---------------------------------------------------------------------------------------------


@lru_cache(maxsize=1024)
def encode_claim(claim: MemberClaim) -> bytes:
    """Encodes a claim. The result is cached, because the same claim is sent in many datagrams."""
    member = bytes.fromhex(claim.member)
    if isinstance(claim, Alive):
        return _pack((0, member, claim.incarnation, _meta_to_wire(claim.meta)))
    if isinstance(claim, Suspect):
        return _pack((1, member, claim.incarnation, bytes.fromhex(claim.accuser)))
    if isinstance(claim, Dead):
        return _pack((2, member, claim.incarnation, bytes.fromhex(claim.accuser)))
    return _pack((3, member, claim.incarnation))


def encode_news(claim: Claim) -> bytes:
    """As encode_claim, for register values too (maps in them cannot be hashed, so they are not cached)."""
    return _pack(_news_to_wire(claim)) if isinstance(claim, RegisterNews) else encode_claim(claim)


def _pack(value: object) -> bytes:
    packed: bytes = msgpack.packb(value, use_bin_type=True)
    return packed


def _claim(value: Any) -> Claim:
    items = _array(value, 3)
    number = items[0]
    if number == 4:
        return _register_news(_array(value, 4))

    member, incarnation = _id(items[1]), _incarnation(items[2])
    if number == 3:
        return Left(member, incarnation)

    items = _array(value, 4)
    if number == 0:
        return Alive(member, incarnation, _hashable_meta(items[3]))
    if number == 1:
        return Suspect(member, incarnation, _id(items[3]))
    if number == 2:
        return Dead(member, incarnation, _id(items[3]))
    raise PeerError("type", f"claim number {number!r} is not known here")


def _array_header(count: int) -> bytes:
    """The bytes with which msgpack begins an array: a fixarray, or an array with a 16-bit length."""
    return bytes((0x90 | count,)) if count < 16 else b"\xdc" + count.to_bytes(2, "big")


class Codec:
    """Encodes and decodes the messages of one cluster.

    `cluster` may be replaced when this member adopts another cluster's id.

    Args:
        seal: the member's encryption; None for plain messages only.
    """

    def __init__(self, cluster: str, seal: Seal | None = None) -> None:
        self.cluster = cluster
        self._seal = seal

    def of(self, cluster: str) -> Codec:
        """A codec for another cluster, with our keys."""
        return Codec(cluster, self._seal)

    def encode(self, envelope: Envelope, *, frame: bool = False) -> bytes:
        """Encodes `envelope` under our cluster id, for a datagram or a TCP `frame`.

        The caller must keep the size within the limit.
        """
        message, vitals = envelope.message, envelope.vitals
        number, wire, names = _NUMBERS[type(message)]

        header: tuple[int | bytes, ...] = (
            VERSION,
            number,
            bytes.fromhex(self.cluster),
            bytes.fromhex(envelope.sender),
            vitals.incarnation,
            vitals.offset,
            vitals.epoch_seen,
            vitals.registers_sum,
            vitals.majority_age_ms,
            vitals.majority_hops,
            vitals.serial,
        )
        if vitals.stored_offset >= 0:
            header = (*header, vitals.stored_epoch, vitals.stored_offset)

        body = tuple([field.to_wire(getattr(message, name)) for field, name in zip(wire, names, strict=True)])
        data = _pack((header, body, ()))

        # Claims are encoded one by one, so that `encode_claim` can cache them. They take the place of the
        # empty array, which is the last byte.
        if envelope.news:
            data = b"".join((data[:-1], _array_header(len(envelope.news)), *map(encode_news, envelope.news)))

        if self._seal is None:
            return data

        # The two sides of a meeting have different cluster ids, so its encryption must not depend on one.
        by_transport = FRAME if frame else DATAGRAM
        kind = MEETING if number in _ACCEPTED_ACROSS_CLUSTERS else by_transport
        return self._seal.close(data, self.cluster, kind)

    def key_notice(self) -> bytes:
        """A frame without a message. Its reader learns which key we seal with, or that we have none."""
        nothing = _pack(())
        return nothing if self._seal is None else self._seal.close(nothing, self.cluster, MEETING)

    def decode(self, data: bytes, bytes_max: int, *, frame: bool = False) -> Envelope:
        """Decodes and checks one message.

        Args:
            data: one datagram, or one frame without its length.
            bytes_max: the size limit of its transport.
            frame: it arrived over TCP.
        Raises:
            PeerError: it is too big, wrongly encrypted or malformed, or has another version, an unknown type,
                or another cluster's id (except for a meeting).
        """
        if len(data) > bytes_max:
            raise PeerError("size", f"{len(data)} bytes, at most {bytes_max} are read")

        kind = None
        if self._seal is not None:
            data, kind = self._seal.open(data, self.cluster, datagram=not frame)

        try:
            unpacked = msgpack.unpackb(data, raw=False, use_list=False, strict_map_key=True, max_ext_len=0)
        except (ValueError, RecursionError, msgpack.exceptions.UnpackException) as error:
            raise PeerError("malformed", f"not one msgpack value ({type(error).__name__})") from None
        if frame and unpacked == ():  # see `key_notice`
            raise PeerError("key", "the sender cannot read our messages")

        header, body, news = _array(unpacked, 3)[:3]
        if type(header) is not tuple or not header or type(header[0]) is not int:
            raise _malformed("a header", header)
        if header[0] != VERSION:
            raise PeerError("version", f"version {header[0]}, we speak {VERSION}")

        header = _array(header, 10)
        number = _integer(header[1])
        cluster = _id(header[2])

        # Only a meeting may come from another cluster, or be encrypted without a cluster id.
        if kind == MEETING and number not in _ACCEPTED_ACROSS_CLUSTERS:
            raise PeerError("seal", f"message number {number} was sealed for any cluster")
        if cluster != self.cluster and number not in _ACCEPTED_ACROSS_CLUSTERS:
            raise PeerError("cluster", f"cluster {cluster}, ours is {self.cluster}")

        known = WIRE.get(number)
        if known is None:
            raise PeerError("type", f"message number {number} is not known here")
        message_type, wire = known
        items = _array(body, _LEAST[number])
        # An older sender has fewer fields, and a newer one may have more, so the lengths need not match.
        message = message_type(*[field.from_wire(item) for field, item in zip(wire, items, strict=False)])
        return Envelope(
            sender=_id(header[3]),
            vitals=Vitals(*map(_integer, header[4:13])),
            message=message,
            news=tuple(map(_claim, _array(news, 0))),
            cluster=cluster,
        )
