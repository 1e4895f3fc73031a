"""Walks every combination of the files that a start can find, and holds the choice against three promises.

The model knows what each file holds: a cluster's name and a version. The last dump was of version LAST.
"""

from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path

import pytest

from deploy.backups.data_choice import Choice, DataFile, Found, NodeCopy, NodeData, Refusal, choose_data
from node.backups.dump_label import NOWHERE, DumpLabel, Point

LAST = 20
VERSIONS = {"older": 10, "last": LAST, "newer": 30, "newest": 40}
OF_NODES = ("absent", "empty", "damaged", "older", "last", "newer", "foreign")
OF_DUMPS = (*OF_NODES, "newest", "cut-newest", "cut-last", "original", "passed")
DUMP, OLD_PATH, LOG, BACKUP = map(Path, ("/dump.rdb", "/redis/dump.rdb", "/redis/log", "/backup.rdb"))


def point(version):
    return Point(1, version, "history")


def dump_file(path, state, shards="a"):
    if state == "absent":
        return None
    version = VERSIONS.get(state.removeprefix("cut-"))
    return DataFile(
        path,
        "last" if version == LAST else f"{path} {state}",
        DumpLabel({each: point(version) for each in shards if version}),
        is_by_grapevine=bool(version),
        is_empty=state == "empty",
        damage=f"{path} is damaged" * state.startswith(("damaged", "cut")),
    )


def node_copy(path, state):
    """A node's empty file is what it has saved after a FLUSHALL."""
    copy = NodeCopy(path, is_log=path.name == "log")
    if state == "damaged":
        return replace(copy, damage=f"{path} is damaged")
    if state == "cut":
        return replace(copy, point=point(15), is_cut=True)
    if state == "foreign":
        return replace(copy, point=NOWHERE, is_copied_in=True)
    return replace(copy, point=point(VERSIONS.get(state, 25)), is_empty=state == "empty")


@dataclass(frozen=True)
class World:
    """`nodes`: for each, its shard and the states of its log and of its snapshot."""

    nodes: tuple[tuple[str, str, str], ...]
    dump: str
    old_path: str = "absent"
    backup: str = "absent"
    has_lost_members: bool = False
    is_dump_final: bool = False

    @property
    def shards(self):
        return sorted({shard for shard, *_ in self.nodes})

    def found(self):
        nodes = []
        for number, (shard, *states) in enumerate(self.nodes):
            named = zip(("log", "snapshot"), states, strict=True)
            copies = [
                node_copy(Path(f"/node-{number}/{name}"), each) for name, each in named if each != "absent"
            ]
            nodes.append(NodeData(shard, tuple(copies)))

        return Found(
            restore=str(BACKUP) * (self.backup != "absent"),
            restore_file=dump_file(BACKUP, self.backup, self.shards),
            dump=dump_file(DUMP, self.dump, self.shards),
            of_redis=tuple(filter(None, [dump_file(OLD_PATH, self.old_path, self.shards)])),
            nodes=tuple(nodes),
            own=("last",),
            original=f"{DUMP} original",
            passed=f"{DUMP} passed",
            dumped=dict.fromkeys(self.shards, point(LAST)),
            has_lost_members=self.has_lost_members,
            is_dump_final=self.is_dump_final,
            has_log=any(log != "absent" for _, log, _ in self.nodes),
        )


def worlds():
    for first, second, dump in product(OF_NODES, OF_NODES, OF_DUMPS):
        with_replica = (("a", "absent", first), ("a", "absent", second))
        for log, is_final in product((first, "cut"), (True, False)):
            yield World((("a", log, second),), dump, is_dump_final=is_final)
        yield World((("a", first, second),), dump, backup="foreign")
        for other in OF_NODES:
            yield World(with_replica, dump, old_path=other)
            yield World(with_replica, dump, backup=other)
            yield World(with_replica, dump, backup=other, has_lost_members=True)
            yield World((*with_replica, ("b", "absent", other)), dump)
            yield World((("a", first, second), ("a", other, second)), dump)


def copies_in(found):
    return [(node.shard, copy) for node in found.nodes for copy in node.copies]


def served_by_nodes(found, choice):
    """Each node loads its first file that is left, and the election takes the highest version."""
    served = {}
    for node in found.nodes:
        for copy in [each for each in node.copies if each.path not in choice.moved][:1]:
            assert not copy.damage, "its node would exit"
            served[node.shard] = max(served.get(node.shard, -1), copy.point.offset)
    return served


def versions_in(file):
    return {shard: each.offset for shard, each in file.label.position.items()}


def check_nothing_is_destroyed(world, found, choice):
    """The next save overwrites the nodes' files and the dump. A later version supersedes an earlier one."""
    at_nodes = served_by_nodes(found, choice)
    assert not (world.has_lost_members and at_nodes), "new members would overwrite these files"
    safe = {*choice.moved, *choice.kept, choice.load and choice.load.path}
    surviving = list((versions_in(choice.load) if choice.load else at_nodes).items())
    surviving += [
        (shard, each.point.offset) for shard, each in copies_in(found) if each.path in safe and each.point
    ]
    if DUMP in safe and not found.dump.damage:
        surviving += versions_in(found.dump).items()

    def survives(shard, version):
        if version < 0:  # a foreign one
            return (shard, version) in surviving
        return any(each == shard and other >= version for each, other in surviving)

    for shard, copy in copies_in(found):
        assert copy.path in safe or (not copy.damage and survives(shard, copy.point.offset)), copy.path
    if DUMP not in safe and world.dump not in ("absent", "original"):  # a save keeps the original
        assert world.dump != "older", "a backup that the owner has put there"
        assert versions_in(found.dump)
        assert all(survives(*each) for each in versions_in(found.dump).items())


def check_nothing_older_is_served_in_silence(world, found, choice):
    said = " ".join(choice.notes)
    if choice.load is not None:
        assert not choice.load.damage
        assert str(choice.load.path) in said
        return

    served = served_by_nodes(found, choice)
    files = [
        (each.path, *pair)
        for each in (found.dump, *found.of_redis)
        if each
        for pair in versions_in(each).items()
    ]
    files += [(each.path, shard, each.point.offset if each.point else 99) for shard, each in copies_in(found)]
    for path, shard, version in files:
        if version > max(LAST, served.get(shard, -1)):
            assert str(path) in said
    if any(served.get(shard, -1) < LAST for shard in world.shards):
        assert "warning" in said


def is_clear(world):
    """Whether one sound copy is known to be the newest, or the owner has plainly chosen one."""
    if world.backup != "absent":
        return world.backup != "damaged"

    logs = {log for _, log, _ in world.nodes} - {"absent"}
    if logs == {"damaged"} or world.dump in ("damaged", "empty"):
        return False
    if world.dump in ("older", "foreign"):
        return not logs

    sound = {shard for shard, *states in world.nodes if set(states) - {"absent", "damaged"}}
    states = {state for _, *states in world.nodes for state in states}
    dump_has_all = world.dump in ("newer", "newest") or (
        world.dump == "last" and not states & {"newer", "empty"}
    )
    if world.has_lost_members:
        return dump_has_all
    return (
        len(sound) == len(world.shards)
        or dump_has_all
        or (world.dump == "absent" and "damaged" not in states)
    )


def check_refusal(world, found, refusal):
    assert not is_clear(world)
    if refusal.offer is not None:  # also if that file was restored before
        file = found.dump
        obeyed = replace(found, restore="it", restore_file=file, restored={"it": file.digest})
        assert choose_data(obeyed).load.path == refusal.offer


def test_every_combination_keeps_the_three_promises():
    outcomes = set()
    for world in worlds():
        found = world.found()
        choice = choose_data(found)
        try:
            if isinstance(choice, Refusal):
                check_refusal(world, found, choice)
            else:
                check_nothing_is_destroyed(world, found, choice)
                check_nothing_older_is_served_in_silence(world, found, choice)
        except AssertionError as error:
            raise AssertionError(f"{world}: {choice}") from error
        outcomes.add("refusal" if isinstance(choice, Refusal) else choice.load and choice.load.path)
    assert outcomes == {"refusal", None, DUMP, BACKUP}


def snapshots(*states, dump="last", **more):
    return World(tuple(("a", "absent", each) for each in states), dump, **more).found()


@pytest.mark.parametrize(
    ("found", "loads"),
    [
        (snapshots("newer", "last", dump="newer"), False),
        (snapshots("last", "last", dump="newer"), True),
        (snapshots("last", "last", dump="older"), True),
        (snapshots("last", "last", dump="passed"), False),
        (snapshots("last", "last", dump="original"), False),
        (snapshots("last", "last", old_path="foreign"), False),
        (snapshots("damaged", "last"), False),
        (snapshots("damaged", "older"), True),
        (World((("a", "cut", "last"),), "last").found(), True),
        (World((("a", "older", "last"),), "last").found(), False),
        (World((("a", "newer", "last"),), "older").found(), False),
        (snapshots("older", "older"), False),
        (snapshots("absent", "absent"), True),
        (replace(snapshots("absent", "absent"), has_other_members=True), False),
        (replace(World((("a", "damaged", "absent"),), "last").found(), is_dump_final=True), True),
    ],
)
def test_when_the_dump_is_loaded(found, loads):
    assert choose_data(found).load == (found.dump if loads else None)


def test_an_ordinary_start_changes_and_says_nothing():
    assert choose_data(snapshots("last", "older")) == Choice()


def test_writes_that_only_the_last_dump_has_are_named():
    found = replace(snapshots("last", dump="newer"), own=(f"{DUMP} newer",))
    assert "was made just after that" in choose_data(found).notes[0]


def test_the_dump_of_a_copy_that_has_come_equally_far_is_another_dump():
    twin = DataFile(DUMP, "twin", DumpLabel({"a": Point(1, LAST, "another history")}))
    assert choose_data(replace(snapshots("last"), dump=twin)).load == twin


@pytest.mark.parametrize("state", OF_DUMPS)
def test_a_name_is_restored_again_only_for_a_strangers_keys_and_never_by_the_first_command(state):
    found = replace(
        snapshots("newer", backup=state), restore=str(BACKUP), restored={str(BACKUP): f"{BACKUP} original"}
    )
    assert choose_data(found).takes_restore == (state in ("foreign", "passed"))
    assert not choose_data(replace(found, first_restore=str(BACKUP))).takes_restore


def test_a_repeated_load_sets_the_data_aside_only_once():
    found = snapshots("last", dump="foreign")
    assert choose_data(found).kept
    again = choose_data(replace(found, interrupted=found.dump))
    assert (again.load, again.kept, again.moved) == (found.dump, (), ())


@pytest.mark.parametrize("log", ["absent", "replaced", "changed"])
@pytest.mark.parametrize("at_old_path", ["absent", "foreign", "last"])
@pytest.mark.parametrize("in_directory", ["absent", "last"])
def test_a_new_cluster_never_goes_back_to_the_day_of_the_move(log, at_old_path, in_directory):
    def labelled(path, state):
        file = dump_file(path, state)
        return (
            replace(file, label=replace(file.label, replaces=("replaced", f"{OLD_PATH} foreign")))
            if state == "last"
            else file
        )

    of_redis = [None if log == "absent" else DataFile(LOG, log), labelled(OLD_PATH, at_old_path)]
    found = Found(is_new=True, dump=labelled(DUMP, in_directory), of_redis=tuple(filter(None, of_redis)))
    choice = choose_data(found)

    if "last" not in (at_old_path, in_directory):
        assert choice.load == next(iter(found.of_redis), None)
    elif log == "changed":
        assert str(LOG) in choice.text
        assert choice.offer in (DUMP, OLD_PATH)
    else:
        assert choice.load.is_by_grapevine
    assert choose_data(replace(found, restore="backup")) == Choice(takes_restore=True)
