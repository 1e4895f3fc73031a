"""Who holds clients back, and whose word ends it: every owner's pause is its own."""

from __future__ import annotations

from dataclasses import replace
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.command_table import command
from node.commands import commands_by_name
from node.engine.requests import basics
from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME, Engine
from node.engine.requests.reply import Status
from node.engine.requests.session import Session

OWNERS = tuple(each for each in PAUSE_OWNERS_BY_NAME if each != "throttle")  # that one lets keys expire
NOTHING, WRITES, EVERYTHING = 0, 1, 2
ROLE_FLAGS = commands_by_name()["role"].internal_flags


def make() -> Engine:
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    basics.install(engine.registry)
    engine.set_clock_ms(1_000, 50)
    for name, flags in (("ping", "fast"), ("role", "fast"), ("put", "write")):
        spec = command(
            name, 1, flags, group="test", summary="-", since="1.0.0", handler=lambda *_: Status(b"done")
        )
        engine.add_command(replace(spec, internal_flags=ROLE_FLAGS) if name == "role" else spec)
    return engine


def held(engine: Engine, line: bytes) -> bool:
    session = Session(engine)
    answer = session.feed(line)
    assert session.stalled == (answer == b"")
    return session.stalled


def held_now(engine: Engine) -> int:
    reads, writes = held(engine, b"role\r\n"), held(engine, b"put\r\n")
    assert writes or not reads
    return NOTHING if not writes else EVERYTHING if reads else WRITES


def test_a_held_command_is_kept_for_later() -> None:
    engine = make()
    session = Session(engine)
    engine.pause(60, True, "client")
    assert session.feed(b"put\r\n") == b""
    assert session.stalled
    engine.set_clock_ms(1_010, 60)
    session.resume()
    assert session.feed(b"") == b"+done\r\n"


@pytest.mark.parametrize(("owner", "other"), list(permutations(PAUSE_OWNERS_BY_NAME, 2)))
def test_nobody_ends_anothers_pause(owner: str, other: str) -> None:
    engine = make()
    engine.pause(60, False, owner)
    engine.pause(55, True, other)
    engine.unpause(other)
    assert held(engine, b"put\r\n")
    engine.pause(55, True, other)
    engine.set_clock_ms(1_005, 55)
    assert held(engine, b"put\r\n")
    engine.unpause(owner)
    assert not held(engine, b"put\r\n")


@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("pause"), st.sampled_from(OWNERS[1:]), st.integers(0, 30), st.booleans()),
            st.tuples(st.just("unpause"), st.sampled_from(OWNERS[1:])),
            st.tuples(st.just("wait"), st.integers(0, 20)),
        ),
        max_size=12,
    )
)
def test_the_strictest_pause_counts_until_its_own_end(steps: list[tuple]) -> None:
    engine, now_ms = make(), 50
    pauses: dict[str, tuple[int, int]] = {}
    for what, *rest in steps:
        match what, rest:
            case "pause", [owner, for_ms, everything]:
                mode, until_ms = pauses.get(owner, (NOTHING, 0))
                wanted = EVERYTHING if everything else WRITES
                pauses[owner] = max(mode, wanted), max(until_ms, now_ms + for_ms)
                engine.pause(now_ms + for_ms, everything, owner)
            case "unpause", [owner]:
                pauses.pop(owner, None)
                engine.unpause(owner)
            case "wait", [for_ms]:
                now_ms += for_ms
                engine.set_clock_ms(1_000 + now_ms, now_ms)
        pauses = {owner: (mode, until_ms) for owner, (mode, until_ms) in pauses.items() if until_ms > now_ms}
        strictest = max((mode for mode, _ in pauses.values()), default=NOTHING)
        assert held_now(engine) == strictest
        assert engine.paused == (strictest > NOTHING)


def test_role_is_answered_while_clients_wait_for_an_office() -> None:
    engine = make()
    engine.pause(60, True, "client")
    assert held(engine, b"role\r\n"), "CLIENT PAUSE holds everything"
    engine.pause(60, True)
    session = Session(engine)
    assert session.feed(b"role\r\nping\r\n") == b"+done\r\n"
    assert session.stalled
