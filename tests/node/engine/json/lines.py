"""Commands and replies, written on one line."""

from tests.support.oracle import Ours
from tests.support.protocol import request


def ask(ours: Ours, line: str) -> str:
    """The reply on one line, without the lengths of strings."""
    lines = ours.call(*line.encode().split(b" ")).decode().split("\r\n")[:-1]
    return " ".join(each for each in lines if not (each.startswith("$") and each[1:].isdigit()))


def requests(lines: str) -> bytes:
    return b"".join(request(line.encode().split()) for line in lines.split("; "))
