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


# ---- each rule from both sides: the promises above would also be kept by a start that refuses too seldom


def logs(*states, dump="last", **more):
    return World(tuple(("a", each, "last") for each in states), dump, **more).found()


def shards(*states, dump="last", **more):
    """One node for each shard. A state in a list is that of a node without a shard."""
    nodes = [
        ("", "absent", *each) if isinstance(each, list) else (name, "absent", each)
        for name, each in zip("abc", states, strict=False)
    ]
    return World(tuple(nodes), dump, **more).found()


def with_first_copy(found, **fields):
    first, *others = found.nodes
    copies = (replace(first.copies[0], **fields), *first.copies[1:])
    return replace(found, nodes=(replace(first, copies=copies), *others))


def beside_a_log(**fields):
    found = logs("last")
    log, snapshot = found.nodes[0].copies
    return replace(found, nodes=(NodeData("a", (log, replace(snapshot, **fields))),))


def restoring(found, file):
    return replace(found, restore="it", restore_file=file)


def repeating(found, file):
    """With a --restore of this file, which was loaded before."""
    return replace(found, restore="it", restore_file=file, restored={"it": file.digest if file else ""})


FIRST, SECOND, THIRD = (Path(f"/node-{each}/snapshot") for each in range(3))
STRANGER = dump_file(BACKUP, "foreign")
NEW = Found(is_new=True, nodes=snapshots("last").nodes)


@pytest.mark.parametrize(
    ("found", "why", "offer"),
    [
        (logs("damaged"), "To start with the last snapshot", None),
        (logs("damaged", "absent"), "To start with the last snapshot", None),
        (logs("damaged", dump="newer", is_dump_final=True), "To start with the last snapshot", None),
        (logs("last", dump="foreign"), "comes from the log", DUMP),
        (logs("newer", dump="older", is_dump_final=True), "comes from the log", DUMP),
        (logs("newer", dump="older", has_lost_members=True), "comes from the log", DUMP),
        (shards("empty", "last", dump="empty"), "it has no keys", DUMP),
        (shards("last", "newer", has_lost_members=True), "too many members", DUMP),
        (with_first_copy(shards("last", has_lost_members=True), point=None), "too many members", DUMP),
        (shards("last", dump="original", has_lost_members=True), "too many members", DUMP),
        (shards("newer", "damaged"), f"move {SECOND} away", DUMP),
        (shards("newer", ["absent"], "damaged", dump="absent"), f"move {THIRD} away", None),
        (shards(["damaged"], dump="absent"), f"move {FIRST} away", None),
        (shards("newer", "absent"), "that shard empty", DUMP),
        (
            World((("a", "newer", "last"), ("b", "absent", "absent")), "older").found(),
            "that shard empty",
            DUMP,
        ),
        (replace(snapshots("last"), restore="s3://backup"), "exists already", None),
        (repeating(snapshots("last", dump="empty"), STRANGER), "it has no keys", DUMP),
        (repeating(snapshots("last", dump="empty"), None), "it has no keys", DUMP),
        (replace(NEW, restore="backup"), f"--restore {FIRST}", None),
        (replace(NEW, of_redis=(STRANGER,)), f"{FIRST} has data", None),
        (Found(is_new=True, dump=dump_file(DUMP, "foreign"), of_redis=(STRANGER,)), "either may be", DUMP),
    ],
)
def test_when_a_start_refuses(found, why, offer):
    refusal = choose_data(found)
    assert why in refusal.text
    assert refusal.offer == offer


FOREIGN = snapshots("last", dump="foreign")
WITHOUT_RULES = replace(snapshots("last", "older", dump="absent"), saves_only_for_dump=True)
ONLY_A = {"a": point(LAST)}
ONE_LOG = World((("a", "last", "last"), ("b", "absent", "last")), "last").found()
ELSEWHERE = replace(snapshots(dump="foreign"), has_other_members=True, own=(f"{DUMP} foreign",))
ORIGINAL = snapshots("last", dump="original")
OF_REDIS = snapshots("last", old_path="foreign")


@pytest.mark.parametrize(
    ("found", "load", "moved", "kept", "notes"),
    [
        (NEW, None, [], [], []),
        (FOREIGN, DUMP, [], [FIRST], ["was copied in"]),
        (repeating(FOREIGN, FOREIGN.dump), DUMP, [], [FIRST], ["was copied in"]),
        (repeating(FOREIGN, STRANGER), DUMP, [], [FIRST], ["not repeated", "was copied in"]),
        (repeating(FOREIGN, None), DUMP, [], [FIRST], ["not repeated", "was copied in"]),
        (snapshots("last", backup="foreign"), BACKUP, [], [FIRST], ["replaces"]),
        (restoring(snapshots("last"), DataFile(FIRST)), FIRST, [FIRST], [], ["replaces"]),
        (replace(snapshots("last"), interrupted=STRANGER), BACKUP, [], [], ["begins again"]),
        (snapshots("empty", dump="empty"), DUMP, [], [FIRST], ["was copied in"]),
        (snapshots("absent", dump="original"), DUMP, [], [], ["no usable data"]),
        (snapshots("absent", dump="absent", has_lost_members=True), None, [], [], ["starts empty"]),
        (snapshots("older"), None, [DUMP], [], ["later data than some", "older files"]),
        (snapshots("older", dump="cut-last"), None, [DUMP], [], ["is damaged", "older files"]),
        (snapshots("newer", "absent"), None, [], [], ["no data files", "saved later data"]),
        (snapshots("last", "absent", is_dump_final=True), None, [], [], []),
        (shards("last", "newer"), None, [], [], ["saved later data"]),
        (replace(shards("last", ["damaged"]), dumped=ONLY_A), None, [SECOND], [], ["is damaged"]),
        (replace(shards("last", "absent"), dumped=ONLY_A), None, [], [], []),
        (replace(shards(["newer"]), dumped=ONLY_A), DUMP, [], [], ["no usable data"]),
        (with_first_copy(snapshots("last"), is_copied_in=True), None, [], [], []),
        (with_first_copy(snapshots("last"), point=None), None, [], [], []),
        (with_first_copy(snapshots("last", "newer"), point=None), None, [], [], []),
        (logs("newer"), None, [], [], []),
        (logs("damaged", "newer"), None, [Path("/node-0/log")], [], ["is damaged"]),
        (ONE_LOG, None, [], [], ["have no log"]),
        (snapshots("last", dump="absent"), None, [], [], ["was removed"]),
        (replace(snapshots("last", dump="absent"), own=()), None, [], [], []),
        (ORIGINAL, None, [], [], ["was removed", f"{DUMP} has changed"]),
        (replace(ORIGINAL, own=(), replaces=(ORIGINAL.original,)), None, [], [], []),
        (OF_REDIS, None, [], [], [f"{OLD_PATH} has changed"]),
        (restoring(OF_REDIS, OF_REDIS.of_redis[0]), OLD_PATH, [], [FIRST], ["replaces"]),
        (replace(snapshots("newer", old_path="newer"), dump=None, own=()), None, [], [], []),
        (WITHOUT_RULES, None, [FIRST, SECOND], [], ["starts empty"]),
        (replace(WITHOUT_RULES, own=()), None, [], [], []),
        (replace(WITHOUT_RULES, dump=dump_file(DUMP, "last")), None, [], [], []),
        (replace(WITHOUT_RULES, nodes=snapshots("newer").nodes), None, [], [], ["was removed"]),
        (replace(WITHOUT_RULES, nodes=snapshots("absent").nodes), None, [], [], ["no files"]),
        (replace(WITHOUT_RULES, has_other_members=True), None, [], [], ["was removed"]),
        (ELSEWHERE, None, [DUMP], [], ["is not loaded"]),
        (replace(ELSEWHERE, dump=ORIGINAL.dump, replaces=(ORIGINAL.original,)), None, [], [], []),
        (snapshots("last", dump="passed"), None, [DUMP], [], ["have saved since"]),
        (snapshots("last", dump="cut-newest"), None, [DUMP], [], ["is damaged"]),
        (beside_a_log(is_copied_in=True), None, [FIRST], [], ["was copied in"]),
        (beside_a_log(point=None), None, [], [], []),
    ],
)
def test_what_a_start_loads_sets_aside_and_says(found, load, moved, kept, notes):
    choice = choose_data(found)
    assert (choice.load and choice.load.path, list(choice.moved), list(choice.kept)) == (load, moved, kept)
    assert len(choice.notes) == len(notes), choice.notes
    assert all(words in note for words, note in zip(notes, choice.notes, strict=True)), choice.notes


@pytest.mark.parametrize(
    "file",
    [
        replace(STRANGER, is_by_grapevine=True),
        replace(STRANGER, label=DumpLabel({"b": point(5)})),
        replace(STRANGER, digest="last"),
    ],
)
def test_a_file_of_ours_under_a_restored_name_is_not_restored(file):
    found = replace(shards("last", "last"), restore="it", restore_file=file, restored={"it": "another"})
    assert choose_data(found).load is None


@pytest.mark.parametrize(("at_old_path", "loads"), [("newer", OLD_PATH), ("older", DUMP)])
def test_a_new_cluster_takes_the_later_of_two_dumps(at_old_path, loads):
    found = Found(is_new=True, dump=dump_file(DUMP, "last"), of_redis=(dump_file(OLD_PATH, at_old_path),))
    assert choose_data(found).load.path == loads
