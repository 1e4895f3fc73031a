"""A handler in Python cannot halt, so its work must not grow faster than its arguments."""

import random
import time

import pytest

from node.commands import commands_by_name
from node.commands.tracking import PREFIXES_MAX, _first_overlapping
from tests.support.halts import Intruders
from tests.support.oracle import Ours
from tests.support.protocol import request
from tests.support.sample_requests import samples

REPEATS = 6_000  # 18 million pairs take seconds
STALL_S_MAX = 0.7  # of processor time
# The syntax does not say that these options belong together.
BESIDES = {"client|tracking": [b"BCAST"]}


def fill(argument, number):
    if argument.name.startswith("num"):
        return b"%d" % REPEATS
    return b"%d" % (number + 1) if argument.kind in ("integer", "double") else b"w%d:" % number


@pytest.mark.extended
def test_no_handler_compares_its_arguments_pair_by_pair():
    node, slow, walked = Ours(), [], set()
    for name, spec in commands_by_name().items():
        if spec.handler is None or "admin" in spec.flags or "..." not in spec.arguments:
            continue
        for words in [each for each in samples(spec, fill, REPEATS) if len(each) >= REPEATS][:3]:
            node.session = node.connect()
            data = request([*words, *BESIDES.get(name, [])])
            before_s = time.process_time()
            node.session.feed(data)
            if time.process_time() - before_s > STALL_S_MAX:
                slow.append(words[:6])
            node.session.reset()
            walked.add(name)
    assert (slow, node.errors) == ([], [])
    assert walked >= {"client|tracking", "info", "command|info", "pubsub|numsub"}


def test_the_first_overlap_of_prefixes_is_the_one_that_a_comparison_of_all_pairs_finds():
    chance = random.Random(1)

    def some():
        return [bytes(chance.choices(b"abc", k=chance.randint(1, 4))) for _ in range(chance.randint(0, 4))]

    for _ in range(2_000):
        prefixes, known = some(), some()
        overlapping = (
            at
            for at, one in enumerate(prefixes)
            if any(one.startswith(other) or other.startswith(one) for other in known + prefixes[at + 1 :])
        )
        assert _first_overlapping(prefixes, known) == next(overlapping, None), (prefixes, known)


def test_the_prefixes_of_all_clients_have_one_limit():
    node = Ours()
    prefixes = [word for number in range(PREFIXES_MAX) for word in (b"PREFIX", b"%d:" % number)]
    assert node.call(b"CLIENT", b"TRACKING", b"ON", b"BCAST", *prefixes) == b"+OK\r\n"
    one_more = b"CLIENT TRACKING ON BCAST PREFIX x\r\n"
    assert b"at most 65536 prefixes" in node.connect().feed(one_more)
    node.call(b"CLIENT", b"TRACKING", b"OFF")
    assert node.connect().feed(one_more) == b"+OK\r\n"


def test_a_repeated_option_of_memory_usage_can_halt():
    node = Ours()
    intruders = Intruders(node)
    assert intruders.feed(node.session, b"MEMORY USAGE k%b\r\n" % (b" SAMPLES 1" * 20)) == b"$-1\r\n"
    assert intruders.halt_count >= 20
