"""The measured delay of the voters."""

from gossip.voter_delay import LEASES_MAX, VoterDelay
from gossip.votes import VoterSet

FIVE = VoterSet(1, ("a", "b", "c", "d", "e"))


def test_the_quickest_majority_counts_and_only_for_a_while() -> None:
    delay = VoterDelay(1_000)
    delay.note_answer("a", 4_990, 5_000)
    delay.note_answer("b", 4_700, 5_000)
    delay.note_answer("stranger", 4_999, 5_000)
    assert delay.majority_ms(FIVE, 5_000) == 0

    delay.note_answer("c", 0, 5_000)
    assert delay.majority_ms(FIVE, 5_000) == LEASES_MAX * 1_000

    delay.note_answer("d", 4_600, 5_000)
    assert delay.majority_ms(FIVE, 5_000 + LEASES_MAX * 1_000) == 400
    assert delay.majority_ms(FIVE, 5_001 + LEASES_MAX * 1_000) == 0
