"""The replica's link: the whole table, then conversations with a primary played line by line."""

import random
from dataclasses import replace
from itertools import pairwise, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from client.resp import encode_command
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
from node.replication.link import LINE_BYTES_MAX, TABLE, Link, LinkEvent, LinkState
from node.replication.settings import ReplicationSettings

ID, ID2 = "a" * 40, "b" * 40
MARK = b"m" * 40
PLAIN = Target("10.0.0.1", 7000)
SHARD = Target("10.0.0.1", 7000, epoch=5, member_id="f" * 40, shard_id="5" * 40)
ME = Myself(7001, "e" * 40)
SETTINGS = ReplicationSettings()
UNKNOWN = b"-ERR Unrecognized REPLCONF option: %s\r\n"
GREETED = b"+PONG\r\n+OK\r\n+OK\r\n" + UNKNOWN % b"version" + UNKNOWN % b"grapevine"
GREETED_SHARD = b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n+GRAPEVINE %s %s 5\r\n" % (b"f" * 40, b"5" * 40)


def new_link(*, position: Position | None = None) -> Link:
    link = Link(SETTINGS, random.Random(1))
    link.resume_position(position)
    return link


def greeted(target: Target = PLAIN, position: Position | None = None) -> tuple[Link, list[Action]]:
    link = new_link(position=position)
    assert link.replicate(target, ME, 0) == [Dial("10.0.0.1", 7000)]
    link.connected(10)
    return link, link.received(GREETED if target.epoch < 0 else GREETED_SHARD, 20)


def at(state: LinkState) -> Link:
    link = new_link(position=Position(ID, 100))
    if state is LinkState.IDLE:
        return link
    link.replicate(PLAIN, ME, 0)
    if state is LinkState.DIALING:
        return link
    if state is LinkState.RESTING:
        link.broken(Cause.REFUSED, "refused the connection", 0)
        return link
    link.connected(0)
    if state is LinkState.GREETING:
        return link
    link.received(GREETED, 0)
    if state is LinkState.ASKING:
        return link
    if state is LinkState.ONLINE:
        link.received(b"+CONTINUE\r\n", 0)
        return link
    link.received(b"+FULLRESYNC %s 7\r\n" % ID2.encode(), 0)
    if state is LinkState.LOADING:
        link.received(b"$EOF:%s\r\n" % MARK, 0)
        link.give_up_position()
    return link


def test_the_table_is_complete() -> None:
    assert set(TABLE) == set(product(LinkState, LinkEvent))


EXPECTED: dict[LinkEvent, dict[LinkState, LinkState]] = {
    LinkEvent.FOLLOW: dict.fromkeys(LinkState, LinkState.DIALING),
    LinkEvent.STOP: dict.fromkeys(LinkState, LinkState.IDLE),
    LinkEvent.CONNECTED: {LinkState.DIALING: LinkState.GREETING},
    LinkEvent.LINE: {  # a line that no primary says there
        LinkState.GREETING: LinkState.RESTING,
        LinkState.ASKING: LinkState.RESTING,
        LinkState.PREPARING: LinkState.RESTING,
    },
    LinkEvent.RECEIVED: {},
    LinkEvent.LOADED: {LinkState.LOADING: LinkState.ONLINE},
    LinkEvent.SPOILED: {LinkState.LOADING: LinkState.RESTING, LinkState.ONLINE: LinkState.RESTING},
    LinkEvent.BROKEN: {
        LinkState.DIALING: LinkState.RESTING,
        LinkState.GREETING: LinkState.RESTING,
        LinkState.ASKING: LinkState.RESTING,
        LinkState.PREPARING: LinkState.RESTING,
        LinkState.LOADING: LinkState.RESTING,
        LinkState.ONLINE: LinkState.DIALING,
    },
    LinkEvent.TICK: {
        LinkState.RESTING: LinkState.DIALING,
        LinkState.DIALING: LinkState.RESTING,
        LinkState.GREETING: LinkState.RESTING,
        LinkState.ASKING: LinkState.RESTING,
        LinkState.PREPARING: LinkState.RESTING,
        LinkState.LOADING: LinkState.RESTING,
        LinkState.ONLINE: LinkState.DIALING,
    },
}


@pytest.mark.parametrize(("state", "event"), list(product(LinkState, LinkEvent)))
def test_where_every_event_leads(state: LinkState, event: LinkEvent) -> None:
    link = at(state)
    assert link.state is state
    late_ms = SETTINGS.timeout_ms
    match event:
        case LinkEvent.FOLLOW:
            link.replicate(SHARD, ME, 5)
        case LinkEvent.STOP:
            link.stop(5)
        case LinkEvent.CONNECTED:
            link.connected(5)
        case LinkEvent.LINE:
            link.received(b"noise\r\n", 5)
        case LinkEvent.RECEIVED:
            link.on_data(5)
        case LinkEvent.LOADED:
            link.loaded(5)
        case LinkEvent.SPOILED:
            link.spoiled("bad", 5)
        case LinkEvent.BROKEN:
            link.broken(Cause.RESET, "closed the connection", 5)
        case LinkEvent.TICK:
            link.tick(late_ms)
    assert link.state is EXPECTED[event].get(state, state)
    assert (link.target is None) == (link.state is LinkState.IDLE)
    assert (link.deadline_ms is None) == (link.state is LinkState.IDLE)
    if state is LinkState.LOADING and link.state in (LinkState.RESTING, LinkState.IDLE, LinkState.DIALING):
        assert link.position is None


@pytest.mark.parametrize(
    "cut_off", [LinkEvent.FOLLOW, LinkEvent.STOP, LinkEvent.SPOILED, LinkEvent.BROKEN, LinkEvent.TICK]
)
def test_old_data_that_is_kept_is_ours_until_the_new_is_whole(cut_off: LinkEvent) -> None:
    ours = Position(ID, 100)
    link = at(LinkState.PREPARING)
    link.resume_position(ours)
    (load,) = link.received(b"$88\r\n", 0)
    assert isinstance(load, Load)
    assert (link.state, link.position) == (LinkState.LOADING, ours)
    match cut_off:
        case LinkEvent.FOLLOW:
            link.replicate(SHARD, ME, 5)
        case LinkEvent.STOP:
            link.stop(5)
        case LinkEvent.SPOILED:
            link.spoiled("bad", 5)
        case LinkEvent.BROKEN:
            link.broken(Cause.RESET, "closed the connection", 5)
        case _:
            link.tick(SETTINGS.timeout_ms)
    assert link.state is not LinkState.LOADING
    assert link.position == ours


def test_the_greeting_is_one_piece_and_names_us() -> None:
    link = new_link()
    link.settings = replace(link.settings, user="u", password="secret")
    link.replicate(Target("h", 1), Myself(7001, announced_host="1.2.3.4"), 0)
    (sent,) = link.connected(1)
    assert sent == SendToPrimary(
        encode_command(b"AUTH", b"u", b"secret")
        + encode_command(b"REPLCONF", b"listening-port", b"7001")
        + encode_command(b"PING")
        + encode_command(b"REPLCONF", b"ip-address", b"1.2.3.4")
        + encode_command(
            b"REPLCONF",
            b"capa",
            b"eof",
            b"capa",
            b"psync2",
            b"capa",
            b"search-2",
            b"capa",
            b"stream-end",
            b"capa",
            b"flush-1",
        )
        + encode_command(b"REPLCONF", b"version", b"9.0.0")
        + encode_command(b"REPLCONF", b"grapevine", b"-", b"-", b"-1")
    )
    assert link.received(b"+OK\r\n+PONG\r\n+OK\r\n+OK\r\n+OK\r\n-ERR no\r\n-ERR no\r\n", 2) == [
        SendToPrimary(encode_command(b"PSYNC", b"?", b"-1"))
    ]


def test_a_known_position_is_asked_for_with_its_next_byte() -> None:
    _link, actions = greeted(position=Position(ID, 100))
    assert actions == [SendToPrimary(encode_command(b"PSYNC", ID.encode(), b"101"))]


def test_a_full_sync_then_the_stream() -> None:
    link, _ = greeted()
    assert link.received(b"\n\n", 30) == []
    assert link.received(b"+FULLRESYNC %s 4711\r\n\n" % ID.encode(), 40) == []
    load = link.received(b"$EOF:" + MARK + b"\r\nREDIS", 50)
    assert load == [Load(Position(ID, 4711), -1, MARK, b"REDIS", from_grapevine=False)]
    assert link.loaded(60, b"rest") == [Stream(Position(ID, 4711), b"rest")]
    assert (link.position, link.state) == (Position(ID, 4711), LinkState.ONLINE)


def test_a_snapshot_of_known_length() -> None:
    link, _ = greeted()
    actions = link.received(b"+FULLRESYNC %s 0\r\n$88\r\nREDIS" % ID.encode(), 40)
    assert actions == [Load(Position(ID, 0), 88, b"", b"REDIS", from_grapevine=False)]


def test_a_partial_resync_under_a_new_name() -> None:
    link, _ = greeted(position=Position(ID, 100))
    actions = link.received(b"+CONTINUE %s\r\n*1\r\n" % ID2.encode(), 30)
    assert actions == [Stream(Position(ID2, 100), b"*1\r\n")]
    link.applied(250)
    link.applied(200)
    assert link.position == Position(ID2, 250)


def test_after_a_break_it_dials_at_once_and_asks_for_the_rest() -> None:
    link, _ = greeted(position=Position(ID, 100))
    link.received(b"+CONTINUE\r\n", 30)
    link.applied(130)
    hang_up, report, dial = link.broken(Cause.RESET, "closed the connection", 40)
    assert (hang_up, dial) == (HangUp(), Dial("10.0.0.1", 7000))
    assert report == Report(Cause.RESET, "primary 10.0.0.1:7000 closed the connection")
    link.connected(41)
    assert link.received(GREETED, 42) == [SendToPrimary(encode_command(b"PSYNC", ID.encode(), b"131"))]


@given(cuts=st.lists(st.integers(0, 120), max_size=6))
def test_lines_may_arrive_in_any_split(cuts: list[int]) -> None:
    data = GREETED + b"+FULLRESYNC %s 12\r\n$EOF:%s\r\nREDIS" % (ID.encode(), MARK)
    link = new_link()
    link.replicate(PLAIN, ME, 0)
    link.connected(0)
    actions: list[Action] = []
    edges = [0, *sorted(cut for cut in cuts if cut < len(data)), len(data)]
    loading = b""
    for start, end in pairwise(edges):
        if link.state is LinkState.LOADING:
            loading += data[start:end]
        else:
            actions += link.received(data[start:end], 1)
    psync, load = actions
    assert psync == SendToPrimary(encode_command(b"PSYNC", b"?", b"-1"))
    assert isinstance(load, Load)
    assert (load.position, load.mark, load.leftover + loading) == (Position(ID, 12), MARK, b"REDIS")


@pytest.mark.parametrize(
    ("answers", "cause", "text"),
    [
        (b"-NOAUTH Authentication required.\r\n", Cause.DENIED, "answered REPLCONF with: NOAUTH"),
        (b"-LOADING Redis is loading\r\n", Cause.NOT_READY, "is not ready: LOADING"),
        (b"HTTP/1.1 400 Bad Request\r\n", Cause.PROTOCOL, "answered REPLCONF with 'HTTP/1.1 400"),
        (b"+PONG\r\n+OK\r\n-NOPERM no\r\n", Cause.DENIED, "answered REPLCONF with: NOPERM"),
        (GREETED + b"-NOLEASE no majority\r\n", Cause.LEASELESS, "answered PSYNC with: NOLEASE no majority"),
        (GREETED + b"-NOMASTERLINK Can't SYNC\r\n", Cause.NOT_READY, "answered PSYNC with: NOMASTERLINK"),
        (GREETED + b"-ERR unknown command 'PSYNC'\r\n", Cause.DENIED, "answered PSYNC with: ERR unknown"),
        (GREETED + b"+WHAT\r\n", Cause.PROTOCOL, "answered PSYNC with '+WHAT'"),
        (GREETED + b"+CONTINUE\r\n", Cause.PROTOCOL, "answered PSYNC with '+CONTINUE'"),
        (GREETED + b"+FULLRESYNC short 1\r\n", Cause.PROTOCOL, "'+FULLRESYNC short 1'"),
        (GREETED + b"+FULLRESYNC " + b"a" * 40 + b" -1\r\n", Cause.PROTOCOL, "+FULLRESYNC"),
        (GREETED + b"+FULLRESYNC " + b"a" * 40 + b" 9223372036854775808\r\n", Cause.PROTOCOL, "+FULLRESYNC"),
        (GREETED + b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n$-5\r\n", Cause.PROTOCOL, "began its snapshot with"),
        (GREETED + b"+FULLRESYNC " + b"a" * 40 + b" 1\r\n-ERR disk\r\n", Cause.NOT_READY, "ERR disk"),
        (b"x" * (LINE_BYTES_MAX + 1), Cause.PROTOCOL, f"a line of more than {LINE_BYTES_MAX} bytes"),
    ],
)
def test_refusals_name_what_was_said(answers: bytes, cause: Cause, text: str) -> None:
    link = new_link()
    link.replicate(PLAIN, ME, 0)
    link.connected(0)
    report = link.received(answers, 1)[-1]
    assert isinstance(report, Report)
    assert report.cause is cause
    assert text in report.text
    assert report.text.startswith("primary 10.0.0.1:7000 ")
    assert link.state is LinkState.RESTING
    assert link.refused == report


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (b"+GRAPEVINE %s %s 4" % (b"f" * 40, b"5" * 40), Cause.OUTDATED),
        (b"-STALE epoch 6 announced, we are at 5", Cause.OUTDATED),
        (b"+GRAPEVINE %s %s 5" % (b"0" * 40, b"5" * 40), Cause.DENIED),
        (b"+GRAPEVINE %s %s 5" % (b"f" * 40, b"6" * 40), Cause.DENIED),
        (b"+GRAPEVINE x", Cause.PROTOCOL),
        (b"+GRAPEVINE a b --1", Cause.PROTOCOL),
        (b"+GRAPEVINE a b \xc2\xb2", Cause.PROTOCOL),
        pytest.param(b"+GRAPEVINE a b " + b"1" * 5000, Cause.PROTOCOL, id="5000 digits"),
        (b"+OK", Cause.PROTOCOL),
        (b"-ERR Unrecognized REPLCONF option: grapevine", Cause.DENIED),
    ],
)
def test_in_a_shard_the_primary_must_be_the_right_one(answer: bytes, cause: Cause) -> None:
    link = new_link()
    link.replicate(SHARD, ME, 0)
    link.connected(0)
    report = link.received(b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n" + answer + b"\r\n", 1)[-1]
    assert isinstance(report, Report)
    assert report.cause is cause


@pytest.mark.parametrize(
    ("epoch", "position", "waits"),
    [(4, Position(ID, 7), True), (4, None, False), (5, Position(ID, 7), False)],
)
def test_a_full_sync_replaces_data_only_in_an_epoch_that_we_know(
    epoch: int, position: Position | None, waits: bool
) -> None:
    link, _ = greeted(Target(SHARD.host, SHARD.port, epoch, SHARD.member_id, SHARD.shard_id), position)
    link.received(b"+FULLRESYNC %s 0\r\n" % ID2.encode(), 21)
    assert link.state is (LinkState.RESTING if waits else LinkState.PREPARING)


def test_a_primary_that_lost_its_data_does_not_wipe_ours() -> None:
    link, _ = greeted(SHARD)
    link.received(b"+FULLRESYNC %s 7\r\n$EOF:%s\r\n" % (ID.encode(), MARK), 1)
    link.loaded(2)
    link.applied(99)
    link.broken(Cause.RESET, "closed the connection", 3)
    link.connected(4)
    link.received(GREETED_SHARD, 5)
    _hang_up, report = link.received(b"+FULLRESYNC %s 0\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), 6)
    assert isinstance(report, Report)
    assert report.cause is Cause.HISTORY_LOST
    assert link.position == Position(ID, 99)
    # a newer epoch decided by the voters is another matter
    link.replicate(Target("10.0.0.1", 7000, epoch=6, member_id="f" * 40, shard_id="5" * 40), ME, 7)
    link.connected(8)
    link.received(GREETED_SHARD.replace(b" 5\r\n", b" 6\r\n"), 9)
    actions = link.received(b"+FULLRESYNC %s 0\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), 10)
    assert actions == [Load(Position(ID2, 0), -1, MARK, b"", from_grapevine=True)]


def test_an_aborted_full_sync_leaves_no_position() -> None:
    link, _ = greeted(position=Position(ID, 100))
    link.received(b"+FULLRESYNC %s 7\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), 1)
    link.give_up_position()
    link.broken(Cause.RESET, "closed the connection", 2)
    assert link.position is None
    link.stop(3)
    assert link.loaded(4) == []  # reported late by a load that was told to stop


def test_rests_grow_to_their_limit_and_are_spread() -> None:
    link = new_link()
    link.replicate(PLAIN, ME, 0)
    now_ms, rests = 0, []
    for _ in range(12):
        link.broken(Cause.REFUSED, "refused the connection", now_ms)
        assert link.deadline_ms is not None
        rests.append(link.deadline_ms - now_ms)
        assert link.tick(link.deadline_ms - 1) == []
        now_ms = link.deadline_ms
        assert link.tick(now_ms) == [Dial("10.0.0.1", 7000)]
    for tried, rest in enumerate(rests):
        longest_ms = min(1_000, 100 << tried)
        assert longest_ms / 2 <= rest <= longest_ms
    assert len(set(rests[-6:])) > 1


def test_a_snapshot_we_cannot_load_is_asked_for_ever_more_seldom() -> None:
    link, _ = greeted()
    now_ms, rests = 100, []
    for _ in range(10):
        link.received(b"+FULLRESYNC %s 7\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), now_ms)
        hang_up, report = link.spoiled("a stream of a newer Redis", now_ms)
        assert (hang_up, isinstance(report, Report)) == (HangUp(), True)
        assert link.deadline_ms is not None
        rests.append(link.deadline_ms - now_ms)
        now_ms = link.deadline_ms
        link.tick(now_ms)
        link.connected(now_ms)
        link.received(GREETED, now_ms)
    for tried, rest in enumerate(rests):
        longest_ms = min(60_000, 1_000 << tried)
        assert longest_ms / 2 <= rest <= longest_ms
    link.received(b"+FULLRESYNC %s 7\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), now_ms)
    link.loaded(now_ms)  # one that we can
    link.broken(Cause.RESET, "closed the connection", now_ms)
    link.connected(now_ms)
    link.received(GREETED + b"+FULLRESYNC %s 7\r\n$EOF:%s\r\n" % (ID2.encode(), MARK), now_ms)
    link.spoiled("again", now_ms)
    assert link.deadline_ms is not None
    assert link.deadline_ms - now_ms <= 1_000


def test_silence_ends_the_link_and_any_byte_delays_it() -> None:
    link, _ = greeted(position=Position(ID, 100))
    link.received(b"+CONTINUE\r\n", 0)
    link.on_data(50_000)
    assert link.tick(60_000) == []
    report = link.tick(110_000)[1]
    assert isinstance(report, Report)
    assert report.cause is Cause.SILENT
    assert "sent nothing for 60000 ms" in report.text
