"""The parts of the console that decide, without a cluster."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from client.login import Login
from client.resp import ErrorReply
from client.text import REPLY_CHARS_MAX, escape, format_reply, plain, unescape
from client.topology import Address
from client.units import percent, size
from console.actions import ActionFailed, plan
from console.command_box import CannotRun, hints, is_for_all_shards, read_line, why_ask
from console.key_search import literal_of
from console.members import Sample, between, percentile, read_histogram
from console.sessions import IDLE_S, SESSIONS_MAX, LoginSessions, is_here, is_ours
from console.survey import PREFIXES_MAX, Survey, prefixes_of
from console.text import bytes_of, differing_parts, literal_pattern, text_of, typed_glob

# -- rates


def test_only_none_is_0_percent_and_only_all_is_100() -> None:
    parts = (0, 1e-6, 0.004, 0.5, 0.996, 0.99996, 1)
    assert " ".join(map(percent, parts)) == "0% <0.1% 0.4% 50% 99.6% >99.9% 100%"


def test_rates_cover_the_time_between_two_polls() -> None:
    before = Sample("run", 10.0, hits=100, misses=50, reads={10: 900}, writes={10: 100, 100: 5})
    now = Sample("run", 12.0, hits=160, misses=70, reads={10: 990}, writes={10: 110, 100: 15, 1_000: 1})
    rates = between(before, now)
    assert (rates.requests_s, rates.hits, rates.misses) == (55.5, 60, 20)
    assert [percentile(rates.latencies, each) for each in (50, 95, 100)] == [10, 100, 1_000]
    assert percentile({}, 50) is None


def test_a_restarted_node_is_not_compared_with_old_counters() -> None:
    rates = between(Sample("old", 10.0, hits=1_000), Sample("new", 12.0, hits=3, reads={8: 3}))
    assert (rates.requests_s, rates.hits, dict(rates.latencies)) == (None, 3, {8: 3})


@pytest.mark.parametrize(("was_replica", "is_replica"), [(True, False), (False, True), (True, True)])
def test_replicated_writes_do_not_count_as_requests(was_replica: bool, is_replica: bool) -> None:
    before = Sample("run", 10.0, reads={8: 100}, writes={8: 17_000}, replica=was_replica)
    now = Sample("run", 12.0, reads={8: 240}, writes={8: 17_500}, replica=is_replica)
    assert between(before, now).requests_s == 70


def test_only_commands_about_keys_are_counted() -> None:
    result = [b"calls", 3, b"histogram_usec", [1, 1, 2, 3]]
    all_calls = [b"get", result, b"set", result, b"del", result, b"info", result, b"config|get", result]
    assert read_histogram(all_calls, writes=False) == {1: 1, 2: 2}
    assert read_histogram(all_calls, writes=True) == {1: 2, 2: 4}
    assert read_histogram([b"ft.search", result, b"ft._shard", result], writes=False) == {1: 1, 2: 2}
    assert read_histogram(ErrorReply("NOPERM"), writes=False) == {}


# -- text

ANY_REPLY = st.recursive(
    st.none() | st.integers() | st.binary() | st.text().map(ErrorReply), st.lists, max_leaves=20
)


@pytest.mark.slow
@given(st.binary(max_size=300) | st.text(max_size=100).map(str.encode))
def test_any_key_name_is_displayed_on_one_line(data: bytes) -> None:
    text = plain(data)
    assert text.isprintable()
    assert len(text) < 140


@pytest.mark.slow
@given(ANY_REPLY)
def test_any_reply_can_be_displayed(reply: object) -> None:
    assert all(char.isprintable() or char in "\r\n" for char in format_reply(reply))


@pytest.mark.parametrize(
    ("reply", "text"),
    [
        (None, "(nil)"),
        (7, "(integer) 7"),
        (ErrorReply("ERR no"), "(error) ERR no"),
        ([], "(empty)"),
        (b"a\nb\x1b[2J\xff", "a\nb\\x1b[2J\\xff"),
        ([b"a", [1, b"b\nc"], None], "1) a\n2) 1) (integer) 1\n   2) b\\nc\n3) (nil)"),
    ],
)
def test_replies_look_as_in_redis_cli(reply: object, text: str) -> None:
    assert format_reply(reply) == text


def test_large_values_are_cut() -> None:
    assert len(format_reply(b"x" * 5_000_000)) < REPLY_CHARS_MAX + 100
    assert format_reply(b"x" * 5_000_000).endswith("... (5,000,000 bytes)")
    assert len(format_reply([b"x" * 100] * 100_000)) < 3 * REPLY_CHARS_MAX
    assert (size(999), size(1_500), size(2.5e9), size(3e15)) == ("999 B", "1.5 KB", "2.3 GB", "2728.5 TB")


# -- the command box


@pytest.mark.parametrize(
    "line",
    ["GET a", "info", "SET a 1", "cluster nodes", "CONFIG GET *", "dbsize", "SCAN 0", "GET", "HGETALL a",
     "acl whoami", "memory usage a", "slowlog get", "client list", "incr a", "LPUSH a b", "config help"],
)  # fmt: skip
def test_harmless_commands_run_without_confirmation(line: str) -> None:
    assert why_ask(*read_line(line.encode())) == ""


@pytest.mark.parametrize(
    "line",
    ["flushall", "FLUSHDB async", "del a", "UNLINK a", "getdel a", "shutdown", "config set maxmemory 1",
     "cluster reset", "cluster forget x", "script flush", "function flush", "eval 'return 1' 0", "swapdb 0 1",
     "acl deluser a", "debug sleep 1", "client kill type normal", "ltrim a 0 1", "whatever a",
     "replicaof no one", "migrate h 1 a 0 1"],
)  # fmt: skip
def test_destructive_commands_need_confirmation(line: str) -> None:
    assert why_ask(*read_line(line.encode()))


@pytest.mark.parametrize(
    "line", ["", "monitor", "SUBSCRIBE a", "multi", "select 1", 'get "a', "client reply off"]
)
def test_unsupported_lines_are_refused_with_a_reason(line: str) -> None:
    with pytest.raises(CannotRun):
        read_line(line.encode())


@pytest.mark.parametrize(
    ("line", "everywhere"),
    [("flushdb", True), ("FLUSHALL async", True), ("dbsize", True), ("function flush", True),
     ("keys *", True), ("del a", False), ("get a", False), ("config set maxmemory 1", False),
     ("scan 0", False), ("nothing", False)],
)  # fmt: skip
def test_keyspace_commands_go_to_every_shard(line: str, everywhere: bool) -> None:
    assert is_for_all_shards(*read_line(line.encode())) is everywhere


def test_typed_arguments_are_binary_safe() -> None:
    assert read_line('set "a b" "\\xff\\n" ä\xa0b'.encode())[0] == [
        b"set",
        b"a b",
        b"\xff\n",
        "ä\xa0b".encode(),
    ]


def test_completion_has_every_command() -> None:
    found = {name: (words, purpose) for name, words, purpose in hints()}
    assert found["GET"][0] == "<key>"
    assert "CONFIG SET" in found
    assert "MONITOR" not in found
    assert len(found) > 200


# -- visitors


def test_a_session_lasts_until_its_idle_timeout() -> None:
    secrets = (f"secret {number}" for number in itertools.count())
    sessions = LoginSessions(lambda: next(secrets))
    cookie = sessions.enter(Login("ada", "word"), 0.0)
    ada, nobody = sessions.find(cookie, 1.0), sessions.find("guessed", 1.0)
    assert (ada.login.user, nobody.login) == ("ada", Login())
    assert ada.knows(ada.token)
    assert not ada.knows(nobody.token)
    assert not nobody.knows("ä")
    assert sessions.find(cookie, IDLE_S).login.user == "ada"
    assert sessions.find(cookie, 2 * IDLE_S + 1).login.user == ""
    assert sessions.find(cookie, 1.0).login.user == ""
    cookies = [sessions.enter(Login("ada", "word"), float(number)) for number in range(SESSIONS_MAX + 1)]
    assert [sessions.find(cookies[at], 200.0).login.user for at in (0, 1)] == ["", "ada"]
    sessions.leave(cookies[1])
    assert sessions.find(cookies[1], 200.0).login.user == ""


@pytest.mark.parametrize(
    ("host", "ours"),
    [("127.0.0.1:8000", True), ("[::1]:8000", True), ("[fe80::1]", True), ("localhost", True),
     ("router:80", True), ("a.localhost:1", True), ("cache.example:80", True), ("evil.example", False),
     ("evil.example.:80", False), ("127.0.0.1.evil.example", False)],
)  # fmt: skip
def test_dns_rebinding_is_refused(host: str, ours: bool) -> None:
    assert is_ours(host, {"cache.example"}) is ours


def test_this_machine_is_known_by_its_addresses() -> None:
    assert all(map(is_here, ("127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1")))
    assert not any(map(is_here, ("10.0.0.1", "fe80::1%eth0", "::ffff:10.0.0.1")))


# -- keys


@given(st.binary() | st.text().map(str.encode), st.booleans())
def test_escaped_bytes_are_printable_and_come_back(data: bytes, lines: bool) -> None:
    text = escape(data, lines=lines)
    assert (text.replace("\n", "") if lines else text).isprintable()
    assert unescape(text) == data


@given(
    st.lists(st.sampled_from([b"\\", b"x", b"5c", b"fF", b"*", b"[", b"-", b"\n"]) | st.binary(max_size=2))
)
def test_shown_text_leads_back_to_its_bytes(parts: list[bytes]) -> None:
    data = b"".join(parts)
    assert text_of(data).isprintable()
    assert bytes_of(text_of(data)) == literal_of(typed_glob(literal_pattern(data))) == data


def test_a_survey_lists_the_largest_keys_and_prefixes() -> None:
    found = Survey()
    for number in range(100):
        found.add(Address("a", 1), [(b"user:%d" % number, number), (b"page/%d" % number, 10)])
    result = found.to_json()
    assert [each["bytes"] for each in result["largest"]] == list(range(99, 84, -1))
    assert result["hottest"] == []
    assert [each["prefix"] for each in result["prefixes"]] == ["user:", "page/"]
    assert [list(prefixes_of(key)) for key in (b"a:b:c", b":1:a/b", b":a", b"plain")] == [
        [b"a:", b"a:b:"], [b":1:", b":1:a/"], [b"(no prefix)"], [b"(no prefix)"]
    ]  # fmt: skip


def test_a_survey_looks_within_prefixes_and_leaves_out_ids() -> None:
    def tree(rows: list[dict]) -> dict:
        return {each["prefix"]: (each["keys"], tree(each["within"])) for each in rows}

    found, users = Survey(), PREFIXES_MAX + 1
    found.add(Address("a", 1), [(b"tiny:only:one", 1)])
    for name in (b"app:user:%d:name", b"app:user:%d:mail", b"app:page/en/%d"):
        found.add(Address("a", 1), [(name % number, 10) for number in range(users)])
    within = {"app:user:": (2 * users, {}), "app:page/": (users, {"app:page/en/": (users, {})})}
    assert tree(found.to_json()["prefixes"]) == {"app:": (3 * users, within), "tiny:": (1, {})}
    assert max(len(each.keys) for each in found.levels) <= PREFIXES_MAX


def test_a_survey_lists_the_most_used_keys() -> None:
    found = Survey()
    lines = [
        b'1.5 [0 10.0.0.1:5] "get" "a \\"b\\xff"',
        b'1.5 [0 10.0.0.1:5] "MSET" "c" "1" "d" "2"',
        b'1.5 [0 lua] "get" "c"',
    ]
    found.on_message(
        Address("a", 1),
        [b"OK", *lines, lines[0], b'1.5 [0 x] "ping"', b"nonsense", b'1 [0 x] "monitor"', None],
    )
    assert found.sampled == 4
    assert [(each["key"], each["part"]) for each in found.to_json()["hottest"]] == [
        ('a "b\\xff', 0.5),
        ("c", 0.5),
    ]


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("explode", {}),
        ("failover", {"node": "127.0.0.1:1"}),
        ("backup", {}),
        ("rebalance", {}),
        ("parameter", {"name": "nothing", "value": "1"}),
        ("parameter", {"name": "requirepass", "value": "1"}),
        ("parameter", {"name": "port", "value": "1"}),
        ("parameter", {"name": "maxmemory", "value": "much"}),
    ],
)
def test_invalid_actions_are_refused_before_they_run(name: str, fields: dict[str, str]) -> None:
    with pytest.raises(ActionFailed):
        plan(name, fields, {})


@given(st.integers(0, 2_000), st.integers(0, 2_000), st.integers(0, 2_000))
def test_the_confirmation_of_an_edit_shows_its_first_and_last_change(head: int, gap: int, tail: int) -> None:
    old, new = (("é" * head + first + "x" * gap + last + "y" * tail).encode() for first, last in ("AB", "CD"))
    before, after = differing_parts(old, new)
    assert [set(each) & set("ABCD") for each in (before, after)] == [set("AB"), set("CD")]
    assert len(before) < 450


def test_the_confirmation_of_an_edit_shows_what_is_appended_or_emptied() -> None:
    assert differing_parts(b"a", b"") == ("a", "(empty)")
    kept = "[… 940 unchanged characters …]" + "a" * 60
    assert differing_parts(b"a" * 1_000, b"a" * 1_001) == (kept, kept + "a")
