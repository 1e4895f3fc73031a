"""The stages of a change of kind, and the names of keys in both places."""

from dataclasses import replace
from itertools import product

import pytest

from client.resp import encode_command
from gossip.register import ChangeRefused
from gossip.settings_register import KIND_ROW, NO_SETTINGS
from node.engine.commands.places import NameTaken, Renamer
from node.engine.data.database_layout import DatabaseLayout, Place
from node.kinds.change import KindChange, Stage, Step, change_in

CHANGE = KindChange("ours", Place(1, whole=False), 5)
HALVES = [range(8192), range(8192, 16384)]  # `b` is in the first, and `a` in the second


def test_no_order_of_steps_deletes_the_place_that_clients_use():
    outcomes = set()
    for steps in product(set(Step) - {Step.BEGIN}, repeat=4):
        row, taken = CHANGE.after(Step.BEGIN, None), []
        for step in steps:
            try:
                row = CHANGE.after(step, row)
            except ChangeRefused:
                continue
            taken.append(step)
            if row is None:
                outcomes.add(" ".join(each for each in taken if each is not Step.RENEW))
            elif {Step.COMMIT, Step.ABORT}.isdisjoint(taken):
                assert row.surplus is None
            else:
                assert row.surplus == Place(1, whole=Step.COMMIT in taken)
    assert outcomes == {"abort", "freeze abort end", "freeze commit end"}


def test_an_attempt_cannot_touch_another():
    for stage, step in product(Stage, Step):
        with pytest.raises(ChangeRefused):
            CHANGE.after(step, replace(CHANGE, name="theirs", stage=stage))


def test_the_row_keeps_its_format_and_is_no_parameter():
    assert CHANGE.text == "ours 1 spread 5 holding"
    settings = NO_SETTINGS.changed({KIND_ROW: "x 0 whole 0 aborted"})
    assert change_in(settings) == KindChange("x", Place(0, whole=True), stage=Stage.ABORTED)
    assert settings.values() == {}
    assert change_in(NO_SETTINGS) is change_in(settings.changed({KIND_ROW: None})) is None
    for words in ("1 half 0", "-1 whole 0", "1024 whole 0", "1 whole -1", f"1 whole {1 << 60}"):
        with pytest.raises(ValueError, match="no change"):
            KindChange.parse(f"x {words} holding")


def encoded(lines):
    return b"".join(encode_command(*line.split()) for line in lines.split("|"))


def renamer(spread, target):
    layout = replace(DatabaseLayout.parse(16, spread), reserved=target.number)
    return Renamer(layout, KindChange("x", target).source, target, HALVES)


def test_each_key_goes_to_its_new_shard_with_its_note():
    commands = encoded("PING other|SET {db2}:a 1|SET c 1|PING own|SET {db1}:a 1|RPUSH {db1}:b {db1}:x")
    assert renamer("0", Place(1, whole=False)).divide(commands) == [
        encoded("SELECT 1|RPUSH b {db1}:x"),
        encoded("SELECT 1|PING own|SET a 1"),
    ]


def test_database_0_takes_neither_other_databases_nor_its_own_copy_along():
    commands = encoded("SELECT 0|SET {db0}:a 1|SET {db1}:a 1|SET {db2}:a 1|SET a 1")
    shares = renamer("0 2", Place(0, whole=True)).divide(commands)
    assert b"".join(shares) == encoded("SELECT 0|SET {db0}:{db2}:a 1|SET {db0}:a 1")


@pytest.mark.parametrize("name", ["{db0}:a", "{db1}:a"])
def test_a_key_cannot_get_the_stored_name_of_another(name):
    with pytest.raises(NameTaken):
        renamer("none", Place(0, whole=False)).divide(encoded(f"SET {{db0}}:{name} 1"))


def test_a_cut_command_is_refused():
    command, divide = encoded("SET {db1}:a 1"), renamer("0", Place(1, whole=False)).divide
    for end in range(1, len(command)):
        with pytest.raises(ValueError, match="incomplete"):
            divide(command[:end])
