"""Random requests give the same replies and data through the proxy as in Redis, memcached and a node."""

import re
from fnmatch import filter as matching
from pathlib import Path

import pytest

from bench.harness.samples import rows
from tests.cluster.proxy_differential.faults import CHANGES, FAMILIES, MOVES, arena, group_arena, whole_arena
from tests.cluster.proxy_differential.refusals import REFUSALS
from tests.cluster.proxy_differential.search import REQUESTS as SEARCHES
from tests.cluster.proxy_differential.state import SCENES
from tests.cluster.proxy_differential.table import LEFT_OUT, PARTS, REDIS, ROWS
from tests.cluster.proxy_differential.whole import NEVER_SUCCEEDS
from tests.support.peers import SYSTEM, needs
from tests.support.seeds import one_seed, seeds

pytestmark = [
    pytest.mark.slow,
    pytest.mark.oracle,
    needs(SYSTEM, "memcached"),
    needs(REDIS),
]


@pytest.fixture(scope="module")
def playing(tmp_path_factory):
    with arena(tmp_path_factory.mktemp("arena")) as made:
        yield made


@pytest.mark.extended
def test_a_short_round(playing):
    playing.play(5, [], batches=300)


@pytest.mark.extended
@pytest.mark.parametrize("scene", SCENES)
def test_what_a_connection_remembers(playing, scene):
    playing.set_spread({0, 2})
    for seed in seeds({"cache": 6, "counter": 4}.get(scene, 3)):
        playing.play_scene(scene, seed)


@pytest.mark.extended
@pytest.mark.parametrize("family", FAMILIES)
def test_the_nodes_random_commands(playing, family):
    playing.set_spread({0, 2})
    for seed in seeds(2):
        playing.play_family(family, seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(3))
def test_logins_and_changes_of_users(playing, seed):
    playing.set_spread({0, 2})
    playing.play_logins(seed)


def test_each_reason_to_leave_out_a_command_is_needed():
    names = [spec.name for spec in rows()]
    lists = (*LEFT_OUT.values(), *NEVER_SUCCEEDS.values(), *(each.rows for each in REFUSALS))
    assert all(matching(names, pattern) for patterns in lists for pattern in patterns.split())


def test_each_search_command_has_requests():
    assert SEARCHES.keys() == {spec.name for spec in rows() if spec.group == "search"}


def test_the_manual_lists_the_refusals_of_a_whole_database():
    page = (Path(__file__).parents[2] / "docs/reference/databases.md").read_text()
    section = page.partition("## What an unsharded database refuses")[2].partition("\n## ")[0]
    _heading, *requests = re.findall(r"^\| (.+?) \|", section, re.MULTILINE)
    assert requests == [each.request for each in REFUSALS]


def test_whole_databases_on_three_shards_equal_a_node(tmp_path):
    with whole_arena(tmp_path, shards=3) as three:
        three.play(one_seed(0))
    assert {each for *_, each in three.refusals.met} == set(REFUSALS)
    assert all(three.counts[each] for each in ("messages", "invalidations", "monitored", "ran ft.search"))


@pytest.mark.long
@pytest.mark.parametrize("spread", [set(), {0}], ids=["drop-in", "beside a spread database"])
def test_whole_databases_are_the_same_on_one_shard_and_on_three(tmp_path, spread):
    with whole_arena(tmp_path / "one", shards=1) as one, whole_arena(tmp_path / "three", shards=3) as three:
        for each in (one, three):
            each.set_spread(spread)
        seed = one_seed(1 + len(spread))
        assert one.play(seed) == three.play(seed)


@pytest.mark.extended
def test_every_row_of_the_command_table(playing):
    playing.set_spread({0, 2})
    for seed in seeds(PARTS):
        playing.play_table(seed)
    assert sum(playing.counts[f"ran {spec.name}"] > 0 for spec in ROWS) > 0.7 * len(ROWS)
    assert playing.counts["rows beside Redis"] > playing.counts["rows beside a node"] > 0


@pytest.mark.extended
def test_with_three_routers_behind_the_ports(tmp_path):
    with arena(tmp_path, routers=3) as three:
        three.play(5, [], batches=100)
        three.set_spread({0, 2})
        for scene in ("cache", "refill", "messages", "events"):
            three.play_scene(scene, 0)
        three.play_table(0)


@pytest.mark.long
def test_every_row_while_the_cluster_changes(playing):
    playing.set_spread({0, 2})
    for seed in seeds(PARTS, first=PARTS):
        playing.play_table(seed, CHANGES)


@pytest.mark.long
def test_at_the_endpoints_of_a_group(tmp_path):
    with group_arena(tmp_path) as group:
        for seed in seeds(PARTS):
            group.play_table(seed)
        for seed, scene in enumerate(SCENES):
            group.play_scene(scene, seed)
        for seed, family in enumerate(FAMILIES):
            group.play_family(family, seed)


@pytest.mark.long
def test_what_a_connection_remembers_while_the_cluster_changes(playing):
    for seed in seeds(3):
        for scene in ("cache", "events", "login", "scripts"):
            playing.play_scene(scene, seed, CHANGES)


@pytest.mark.long
def test_in_a_quiet_cluster(playing):
    playing.play(one_seed(1), [], batches=1_000)


@pytest.mark.long
def test_while_slots_move(playing):
    playing.set_spread({0, 2})
    playing.play(one_seed(2), [*MOVES] * 4, batches=30)


@pytest.mark.long
def test_while_node_connections_break(playing):
    playing.play(one_seed(3), ["cut_request", "cut_reply"] * 40, batches=10)
    assert playing.counts["unknown outcomes"]
    assert playing.counts["errors in pipelines"]


@pytest.mark.long
def test_while_primaries_fail_over(playing):
    playing.play(one_seed(4), ["hand_over", "move_by_key", "crash", "move_at_once", "cut_reply"], batches=30)


@pytest.mark.long
def test_in_spread_and_whole_databases(tmp_path):
    with arena(tmp_path, memcached=False) as playing:
        playing.explore(one_seed(6), steps=1_500)
        assert all(playing.counts[each] for each in ("changes", "refused changes", "refusals"))
        playing.set_spread({1, 3})
        playing.play(one_seed(7), [*MOVES * 3, "hand_over", "cut_reply"], batches=20)
