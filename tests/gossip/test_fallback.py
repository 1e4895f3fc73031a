"""When a member tries tunnels."""

import pytest

from gossip.fallback import (
    ADDRESSES_MAX,
    NEEDLESS_BURST,
    SLOW_ANSWER_TIMEOUTS,
    BlockProof,
    Fallback,
    is_answer,
    is_request,
)
from gossip.messages import Ack, LeaseGrant, LeaseRequest, Message, News, Ping, RegisterRound

PEER, OTHER = ("10.0.0.1", 17000), ("10.0.0.2", 17000)


@pytest.mark.parametrize(
    ("message", "asks", "answers"),
    [
        (Ping(1, "a"), True, False),
        (LeaseRequest("s", 1, 0, 0), True, False),
        (RegisterRound(("prepare",)), True, False),
        (Ack(1), False, True),
        (LeaseGrant("s", 1, 0, 0), False, True),
        (RegisterRound(("promise",)), False, True),
        (News(), False, False),
    ],
)
def test_requests_and_answers(message: Message, asks: bool, answers: bool) -> None:
    assert (is_request(message), is_answer(message)) == (asks, answers)


def test_only_a_request_after_an_overdue_one_tries_tunnels() -> None:
    fallback = Fallback(100)
    assert [at_ms for at_ms in (0, 49, 50, 99, 100) if fallback.asked(PEER, at_ms)] == [50, 100]
    assert not fallback.asked(OTHER, 200)
    assert fallback.answered(PEER, 250) == 150
    assert not fallback.asked(PEER, 300)
    assert fallback.asked(OTHER, 300)


def test_an_idle_tunnel_reopens_once_and_the_oldest_is_forgotten() -> None:
    fallback = Fallback(100)
    for port in range(ADDRESSES_MAX + 1):
        fallback.closed_idle(("10.0.0.1", port), 0)
    assert [fallback.reopens(("10.0.0.1", port)) for port in (0, 1, 1)] == [False, True, False]


@pytest.mark.parametrize(
    ("count", "wait_ms"), [(NEEDLESS_BURST, 0), (NEEDLESS_BURST + 1, 1_000), (99, 1_000)]
)
def test_needless_tunnels_delay_further_ones_by_one_pause(count: int, wait_ms: int) -> None:
    fallback = Fallback(100)
    fallback.asked(PEER, 0)
    for _ in range(count):
        fallback.dismissed(5_000)
    assert next(each for each in range(9_000) if fallback.asked(PEER, 5_000 + each)) == wait_ms


@pytest.mark.parametrize(
    ("arrivals_ms", "is_proven"),
    [
        (range(10, 1_000, 10), False),
        (range(1_000, 6_000, 1_000), False),
        ([30] * 60 + [2_000] * 60, False),  # a starved process reads two backlogs
        ([50, 150, 350, 400, 750, 1_000], True),
    ],
)
def test_neither_a_burst_nor_a_few_lost_packets_prove_anything(arrivals_ms, is_proven) -> None:
    proof = BlockProof(0)
    assert any(map(proof.note_datagram, arrivals_ms)) is is_proven


def test_after_a_slow_answer_by_udp_silence_must_last_longer_for_a_while() -> None:
    def overdue_after_ms(asked_ms: int) -> int:
        fallback.answered(OTHER, asked_ms)
        fallback.asked(OTHER, asked_ms)
        return next(each for each in range(9_000) if fallback.asked(OTHER, asked_ms + each))

    fallback = Fallback(100)
    fallback.note_slow_answer(300, 300)
    assert overdue_after_ms(300) == 600

    fallback.note_slow_answer(2, 1_002)  # a quick member says nothing about the busy ones
    assert overdue_after_ms(1_100) == 600
    assert overdue_after_ms(300 + 100 * SLOW_ANSWER_TIMEOUTS) == 50
