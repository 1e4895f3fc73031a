"""The replies of a node with a fixed clock and hash key, which only the processor can change.

As a program, it answers each pickled list of steps on its input with a pickled list of replies.
"""

import pickle
import sys
from types import SimpleNamespace

from tests.support.held_clock import START_US
from tests.support.oracle import Ours
from tests.support.protocol import request


def transcript(steps):
    """A reply for each step. A step is a command, or a number of milliseconds that pass."""
    clock = SimpleNamespace(now_us=START_US)
    node = Ours(hash_key=bytes(range(16)), clock=clock)

    replies = []
    for step in steps:
        if isinstance(step, int):
            clock.now_us += step * 1000
        replies.append(b"" if isinstance(step, int) else node.feed(request(step)))
    return replies


if __name__ == "__main__":
    while sys.stdin.buffer.peek():
        pickle.dump(transcript(pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
        sys.stdout.flush()
