"""What a start loads, over all combinations of what it can find."""

import itertools
from dataclasses import replace
from pathlib import Path

import pytest

from deploy.drop_in.decision import Choice, Claim, DataFile, Found, Refusal, decide

HOME = Path("/redis")
DUMP = DataFile(HOME / "dump.rdb", "dump")
LOG = DataFile(HOME / "appendonlydir", "log")
BACKUP = DataFile(Path("/backup.rdb"), "backup")
MARKER = HOME / "dump.rdb.taken-over"
STOPPED = Found(redis_dir=HOME, wants_marker=True)


def asking(found, file):
    return replace(found, restore=str(file.path), restore_file=file)


def situations():
    choices = {
        "is_new": (False, True),
        "is_redis_running": (False, True),
        "is_writable": (False, True),
        "of_redis": ((), (DUMP,), (LOG, DUMP), (replace(LOG, is_superseded=True), DUMP)),
        "foreign_claim": (None, Claim(MARKER, Path("/other")), Claim(MARKER, Path("/other"), is_gone=True)),
        "former_marker": (None, MARKER),
        "restored": ({}, {str(BACKUP.path): BACKUP.digest}),
        "loss": ("", "the files are missing"),
    }
    for values in itertools.product(*choices.values()):
        found = replace(STOPPED, **dict(zip(choices, values, strict=True)))
        yield from (found, asking(found, BACKUP), asking(found, DUMP))


def test_no_start_serves_data_beside_a_rival_or_touches_a_running_redis():
    for found in situations():
        choice = decide(found)
        if isinstance(choice, Refusal):
            continue

        assert (found.foreign_claim, found.former_marker) == (None, None)
        assert not (found.is_redis_running and choice.takes_over)
        if found.of_redis and not found.is_redis_running:
            assert choice.takes_over
            assert choice.load or (found.is_new and found.restore)
        if not found.is_new:
            assert choice.load in (None, found.restore_file)
            assert choice.load or not found.loss


def test_a_new_cluster_loads_what_redis_would():
    found = replace(STOPPED, is_new=True, of_redis=(LOG, DUMP))
    assert decide(found) == Choice(LOG, takes_over=True)
    assert decide(asking(found, BACKUP)) == Choice(None, takes_over=True)
    assert decide(replace(found, is_redis_running=True, is_writable=False)).load == LOG
    assert "Redis's user" in decide(replace(found, is_writable=False)).text
    assert "cluster.json is missing" in decide(replace(found, orphan=Path("/node/dump.rdb"))).text


@pytest.mark.parametrize(("wants_marker", "is_writable"), list(itertools.product([False, True], repeat=2)))
def test_without_files_only_a_named_directory_gets_a_marker(wants_marker, is_writable):
    choice = decide(replace(STOPPED, wants_marker=wants_marker, is_writable=is_writable))
    assert choice == Choice(takes_over=wants_marker and is_writable)


@pytest.mark.parametrize("first_restore", ["", str(DUMP.path)])
@pytest.mark.parametrize("restored", [{}, {str(DUMP.path): "earlier"}, {"other": "dump"}])
@pytest.mark.parametrize("may_be_stray", [False, True])
def test_a_refusal_offers_restore_exactly_if_that_works(first_restore, restored, may_be_stray):
    dump = replace(DUMP, may_be_stray=may_be_stray)
    found = replace(STOPPED, of_redis=(dump,), first_restore=first_restore, restored=restored)
    obeyed = decide(asking(found, dump))

    is_used_name = first_restore or str(DUMP.path) in restored
    works = "other" not in restored and not (is_used_name and may_be_stray)
    assert (f"add --restore {DUMP.path}" in decide(found).text) == works
    assert (isinstance(obeyed, Choice) and obeyed.load == dump) if works else isinstance(obeyed, Refusal)


def test_restore_loads_each_file_once():
    found = replace(asking(STOPPED, BACKUP), restored={str(BACKUP.path): "earlier"})
    assert decide(found).load == BACKUP

    for change in (
        {"restored": {"another name": "backup"}},
        {"restore_file": None},
        {"restore_file": replace(BACKUP, may_be_stray=True)},
        {"first_restore": str(BACKUP.path)},
    ):
        choice = decide(replace(found, **change))
        assert (choice.load, "is not repeated" in choice.notes[0]) == (None, True)
    assert "exists already" in decide(replace(found, restored={}, restore_file=None)).text


def test_a_running_cluster_only_finishes_its_takeover():
    found = replace(STOPPED, is_running=True)
    assert decide(found) == decide(replace(found, of_redis=(DUMP,))) == Choice()
    assert decide(replace(found, of_redis=(replace(DUMP, is_superseded=True),))) == Choice(takes_over=True)
