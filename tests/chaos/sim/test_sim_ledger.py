"""chaos/sim/checkers/ledger.py: what a read may return after a write and a deletion."""

import pytest

from chaos.sim.checkers import Violation
from chaos.sim.checkers.ledger import Ledger


def written_and_deleted() -> Ledger:
    ledger = Ledger()
    ledger.wrote(b"k", b"v", 1, 2)
    ledger.wrote(b"k", None, 10, 20)
    return ledger


@pytest.mark.parametrize(
    ("value", "began", "broken"),
    [
        (b"v", 5, ""),
        (None, 5, "kept"),
        (b"v", 15, ""),
        (None, 15, ""),
        (b"v", 25, "deleted"),
        (b"x", 5, "kept"),
    ],
)
def test_a_read_returns_the_last_write_or_one_that_overlaps(value, began, broken) -> None:
    ledger = written_and_deleted()
    ledger.read(b"k", value, began, began + 1, "a node")
    if broken:
        with pytest.raises(Violation, match=f"^{broken}: key k"):
            ledger.check()
    else:
        ledger.check()


def test_an_admitted_loss_brings_back_only_what_the_new_primary_holds() -> None:
    ledger = written_and_deleted()
    ledger.wrote(b"k", b"older", 30)
    ledger.read(b"k", b"older", 40, 41, "a node")
    ledger.check()
    ledger.read(b"k", b"v", 42, 43, "a node")
    with pytest.raises(Violation):
        ledger.check()


def test_a_doubted_deletion_holds_until_the_doubt() -> None:
    ledger = written_and_deleted()
    ledger.doubt(b"k", 5, 30)
    ledger.read(b"k", b"v", 29, 31, "a node")
    ledger.check()
    ledger.read(b"k", b"v", 25, 26, "a restored backup")
    with pytest.raises(Violation, match=r"^deleted"):
        ledger.check()
