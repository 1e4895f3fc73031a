"""The rates between two given polls, and their tables. tests/cluster/test_top.py has real ones."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rich.cells import cell_len

from client.text import unescape
from client.topology import Address
from client.user_figures import UserFigures
from deploy.activity.connections import parse_connections
from deploy.activity.polls import KeySample, MemberCounts, Poll
from deploy.activity.rates import activity_between
from deploy.commands.top import board_of

A, B = Address("10.0.0.1", 7000), Address("10.0.0.2", 7000)


def line(client_id, requests, more=""):
    return (
        f"id={client_id} addr=[::1]:{client_id} laddr=a:1 name=shop user=default tot-cmds={requests} {more}"
    )


def counts(at_s, *lines, **others):
    connections = {each.id: each for each in parse_connections("\n".join(lines).encode())}
    return replace(MemberCounts("primary", "run", at_s, {}, connections=connections), **others)


def between(before, now, sample=None):
    return activity_between(Poll({A: before}), Poll({A: now}), {A: sample} if sample else {})


def test_each_request_of_lasting_new_and_closed_connections_counts_once():
    gone = line(9, 500, "number=1")
    members = [line(5, 99, each) for each in ("flags=S", "laddr=", "name=grapevine-router")]
    before = counts(10, line(1, 1_000), line(2, 1_000), gone)
    now = counts(
        12,
        line(1, 1_002),
        line(3, 20),
        gone,
        line(2, 1_200, "number=2"),
        line(4, 2_000, "number=3"),
        *members,
    )
    (client,) = between(before, now).clients
    assert (client.address, client.requests_s, client.connections, client.connects_s) == ("::1", 1_111, 2, 1)


@pytest.mark.parametrize("name", ["cluster|syncslots", "relay", "invalidated", "ft._shard", "replconf"])
def test_what_members_send_to_each_other_is_no_client_and_no_command(name):
    found = between(counts(1), counts(2, line(1, 99, f"cmd={name}"), calls={name: 99}))
    assert (found.clients, found.commands) == ([], [])


def test_the_last_closed_connections_stand_for_all():
    before = counts(10, line(1, 9_000), line(2, 3, "number=50"))
    now = counts(11, *(line(number, 3, f"number={number}") for number in range(952, 1_052)))
    (client,) = between(before, now).clients
    assert (client.requests_s, client.connects_s, client.connections) == (3_000, 1_000, 0)


@pytest.mark.parametrize(("change", "rate"), [({}, 15), ({"run_id": "other"}, 0), ({"at_s": 5}, 0)])
def test_a_reset_a_restart_or_a_clock_that_jumps_makes_no_false_rate(change, rate):
    before = counts(10, users={"batch": UserFigures(1, 1_000)})
    found = between(before, replace(counts(12, users={"batch": UserFigures(1, 30)}), **change))
    assert (found.requests_s, bool(found.notes)) == (rate, bool(change))


@pytest.mark.parametrize(("infos", "usec_s"), [(2, 50), (8, 725)])
def test_the_time_of_a_poll_is_no_load_of_its_user(infos, usec_s):
    users = {"default": UserFigures(1, usec=950), "batch": UserFigures(1, usec=70)}
    now = counts(2, users=users, calls={"info": infos, "get": 9}, usec={"info": 900, "get": 120})
    assert [each.usec_s for each in between(counts(1), now).users] == [70, usec_s]


def test_a_silent_member_is_named():
    before, now = (Poll({A: counts(at_s)}, {B: "refused"}) for at_s in (1, 2))
    assert activity_between(before, now, {}).notes == [f"no metrics from {B}: refused"]


@pytest.mark.parametrize(
    ("role", "keys"), [("primary", {"hot": 750, "large": 400}), ("replica", {"hot": 750})]
)
def test_a_key_has_its_share_of_the_commands_that_clients_sent(role, keys):
    sample, calls = KeySample(), {"get": 1_000, "set": 400, "info": 3}
    sample.add([b'+1.5 [2 a:1] "GET" "{db2}:hot"', b'+1.5 [0 a:1] "SET" "large" "cut in \\x'] * 3)
    sample.add([b'+1.5 [0 a:1] "GET" "rare"', b"+OK"])
    found = between(counts(1), counts(2, role=role, calls=calls, usec=calls), sample)
    assert {each.key: each.requests_s for each in found.keys} == pytest.approx(keys)
    assert [each.command for each in found.commands] == ["get", "set"][: len(keys)]


@settings(max_examples=40)
@given(
    st.binary(min_size=1) | st.text("[/]b\\\x1b\x9b\u202e\n界", min_size=1).map(str.encode),
    st.integers(60, 200),
)
def test_any_name_stays_text_and_fits_the_terminal(name, width):
    users = {
        (name * times).decode(errors="surrogateescape"): UserFigures(1, 99 - times) for times in range(1, 30)
    }
    found = between(counts(1), counts(2, users=users))
    assert unescape(found.users[0].user) == name
    lines = board_of(found, 50).text(width, 12).plain.split("\n")
    assert len(lines) == 12
    assert all(each.isprintable() and cell_len(each) <= width for each in lines)
    assert lines[3].startswith(found.users[0].user[:5])
