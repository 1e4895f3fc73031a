"""The switch's core against scripted sides. chaos/scenarios/switches.toml runs it against whole clusters."""

from dataclasses import replace
from random import Random

import pytest

from client.errors import Failed
from client.follow_status import FollowStatus, LinkStatus, to_json
from client.inspection.node_view import parse_view
from client.resp import ErrorReply
from client.topology import Address
from deploy.following.actions import Done, Expired, Send, Survey
from deploy.following.side import Layout, Side
from deploy.following.switch_core import HOLD_MS, SwitchCore, SwitchOptions

OLD, NEW = Side((Address("old", 1),)), Side((Address("new", 1),))
END = 100


class Whole(Layout):
    is_whole = True


def node(side, port, offset=END, **changes):
    info = {"grapevine_follow_mode": "", "master_replid": f"h{port}", "master_repl_offset": str(offset)}
    return replace(parse_view(Address(side.seeds[0].host, port), info, {}, (), ()), **changes)


def changes_sent(link_offsets, replica_offset, *, source_stops=False, can_pause=True):
    """Runs a switch. Returns the FOLLOW commands that change a side, as (host, subcommand)."""
    replica = node(NEW, 2, replica_offset, role="replica", primary_id="p")
    layouts = {
        OLD: Whole(OLD, (node(OLD, 1), node(OLD, 2))),
        NEW: Whole(NEW, (node(NEW, 1, id="p"),), (replica,)),
    }
    links = [LinkStatus("", replid=f"h{at}", offset=offset) for at, offset in enumerate(link_offsets, 1)]
    statuses = {"old": FollowStatus(), "new": FollowStatus("following", in_sync=True, links=links)}
    sent, tickets = [], []

    def reply(host, words):
        if words[:2] == ("FOLLOW", "STATUS"):
            return to_json(statuses[host])
        if words[:2] == ("FOLLOW", "TICKET"):
            tickets.append(words[2])
            return [words[2].encode()]
        if words[0] == "CLIENT" and source_stops:
            if not can_pause:
                return ErrorReply("ERR syntax error")
            sent.append((host, "HOLD" if HOLD_MS in words else words[1]))
        if words[0] == "FOLLOW":
            sent.append((host, words[1]))
            mode = "fenced" if words[1] == "FENCE" else "none"
            statuses[host] = FollowStatus(mode, writes_to=str(NEW), ticket=tickets[-1])
        return b"OK"

    core, outcome = (
        SwitchCore(OLD, NEW, SwitchOptions(timeout_s=1, source_stops=source_stops), Random(1)),
        None,
    )
    for now_ms in range(0, 10_000, 10):
        try:
            action = core.step(outcome, now_ms)
        except Failed:
            break
        match action:
            case Done():
                break
            case _ if core.deadline_ms is not None and now_ms >= core.deadline_ms:
                outcome = Expired()
            case Survey(side):
                outcome = layouts[side]
            case Send(_, requests):
                outcome = [[reply(each.address.host, each.commands[0])] for each in requests]
            case _:
                outcome = []
    return sent


@pytest.mark.parametrize(
    ("link_offsets", "replica_offset", "writable"),
    [((END, END), END, "new"), ((END, 99), END, "old"), ((99, END), END, "old"), ((END, END), 99, "old")],
)
def test_every_link_and_replica_must_have_the_last_write(link_offsets, replica_offset, writable):
    assert changes_sent(link_offsets, replica_offset) == [("old", "FENCE"), (writable, "STOP")]


@pytest.mark.parametrize(
    ("offset", "can_pause", "words"),
    [(END, True, "PAUSE HOLD STOP"), (99, True, "PAUSE UNPAUSE"), (END, False, "FENCE STOP")],
)
def test_a_source_that_stops_next_is_held_if_it_can_pause(offset, can_pause, words):
    sent = changes_sent((END, offset), END, source_stops=True, can_pause=can_pause)
    assert [word for _, word in dict.fromkeys(sent)] == words.split()
