"""client/inspection/node_view.py and cluster_view.py: from the members' answers to a table."""

import re
from dataclasses import replace
from itertools import combinations
from pathlib import Path

import pytest
import trio

from client.errors import Obstacle, Reason
from client.inspection import discovery
from client.inspection.cluster_view import build_rows, slot_text
from client.inspection.health import find_troubles
from client.inspection.node_view import NodeView, ShapeView, parse_view
from client.topology import Address, EndpointPorts, parse_info
from deploy.commands.screen import Screen
from tests.support.member_answers import IDS, A, B, C, view
from tests.support.oracle import NodeServer


def test_a_view_has_the_members_id_and_role() -> None:
    replicas = "slave0:ip=::1,port=7002,state=online,offset=1,lag=0\r\nslave1:ip=::1,state=wait_bgsave\r\n"
    seen = view(A, info=replicas)
    assert (seen.id, seen.pid, seen.role, seen.primary_id) == (IDS[A], 7000, "primary", "")
    assert seen.replicas_online == 1
    assert seen.slots_served == 16_384
    assert seen.slots_of(IDS[A]) == ((0, 8191),)
    assert seen.known_ids == frozenset(IDS.values())
    assert seen.serving
    assert view(C).primary_id == IDS[A]
    assert view(C).role == "replica"


def test_rows_go_by_shard_with_the_primary_first() -> None:
    rows = build_rows({C: view(C), B: view(B), A: view(A)})
    assert [(row.node, row.role, row.shard, row.slots, row.pid, row.state) for row in rows] == [
        ("node-7000", "primary", 1, "0-8191", 7000, "ok"),
        ("node-7002", "replica", 1, "", 7002, "ok"),
        ("node-7001", "primary", 2, "8192-16383", 7001, "ok"),
    ]


def test_an_unreachable_node_keeps_its_row_and_shows_the_reason() -> None:
    rows = build_rows({A: view(A), B: view(B), C: "127.0.0.1:7002: Connection refused"})
    assert (rows[1].node, rows[1].role, rows[1].shard, rows[1].id) == ("node-7002", "unknown", 1, IDS[C])
    assert rows[1].state == "127.0.0.1:7002: Connection refused"


def test_an_unreachable_router_is_still_listed_as_a_router() -> None:
    knows = replace(view(A), routers=(C,))
    assert build_rows({A: knows, C: "Connection refused"})[1].node == "router-7002"


def test_the_state_column_names_each_problem() -> None:
    states = {
        view(C, info="master_link_status:down\r\n"): "no link to its primary",
        view(A, info="loading:1\r\n"): "loading",
        view(A, state="fail"): "not serving",
        view(A, state="fail\r\ncluster_slots_fail:8192"): "ok",  # another shard is down, not this member
    }
    for seen, state in states.items():
        assert build_rows({seen.address: seen})[0].state == state


def test_a_node_of_no_cluster_is_one_row() -> None:
    info = parse_info(b"process_id:9\r\nrole:master\r\ncluster_enabled:0\r\n", A)
    (row,) = build_rows({A: parse_view(A, info, None, (), ())})
    assert (row.role, row.shard, row.state) == ("primary", 0, "stand-alone")


def test_slots_read_as_clients_know_them() -> None:
    assert slot_text([(0, 99), (200, 200), (300, 16383)]) == "0-99 200 300-16383"


@pytest.mark.parametrize("silent", [set(each) for n in (1, 2, 3) for each in combinations((A, B, C), n)])
def test_status_reports_every_unreachable_member(silent: set[Address]) -> None:
    views = {each: "Connection refused" if each in silent else view(each) for each in (A, B, C)}
    troubles = find_troubles(views)
    names = ", ".join(f"node-{each.port}" for each in (A, C, B) if each in silent)
    assert any(text.startswith(f"{len(silent)} of 3 members") for text in troubles), troubles
    assert all(name in " ".join(troubles) for name in names.split(", "))


def test_slots_of_a_slow_member_are_served_until_the_others_miss_it() -> None:
    def troubles(reason: str, other: NodeView) -> str:
        return find_troubles({A: other, B: reason})[0]

    slow = Reason(f"{B} did not answer within 2000 ms", Obstacle.TIMEOUT)
    lines = [
        replace(each, flags=each.flags | {"fail"}) if each.address == B else each for each in view(A).lines
    ]
    assert "do not answer" in troubles(slow, view(A))
    assert "unserved" in troubles(slow, replace(view(A), lines=tuple(lines)))
    assert "unserved" in troubles(f"{B}: Connection refused", view(A))


def test_a_busy_member_gets_a_second_try(monkeypatch) -> None:
    with NodeServer() as node:
        monkeypatch.setattr(discovery, "POLL_TIMEOUT_MS", 0)
        assert trio.run(discovery.discover, Address("127.0.0.1", node.port))[0].pid == node.pid


def test_a_silent_member_wraps_no_row_at_80_columns(monkeypatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("FORCE_COLOR", "1")
    rows = build_rows(
        {A: view(A), B: view(B), C: Reason(f"{C} did not answer within 2000 ms", Obstacle.TIMEOUT)}
    )
    Screen().table([replace(row, pid=4_000_000, node=f"router-1{row.node[-4:]}") for row in rows])
    lines = [line for line in re.sub(r"\x1b.*?m", "", capsys.readouterr().out).splitlines() if line.strip()]
    assert (len(lines), max(map(len, lines)) <= 80) == (2 + len(rows) + 1, True), lines


def test_the_manual_names_every_field_of_the_json(capsys) -> None:
    more = {"endpoints": {A: EndpointPorts()}, "shape": ShapeView(1, 1, ""), "follow": []}
    Screen().json(build_rows({A: view(A)}), [], launcher_died=False, plain=False, namespaces={}, **more)
    manual = (Path(__file__).parents[3] / "docs/reference/json-output.md").read_text()
    fields = re.findall(r'"(\w+)":', capsys.readouterr().out)
    assert fields
    assert [each for each in fields if f"`{each}`" not in manual] == []
