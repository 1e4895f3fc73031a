"""Identifies the requests that may have crashed or stalled the node that did not answer them.

A replica runs the same code on the same data, so such a request could take the next copy down too. The
suspects are the requests that bring their own program, or that choose how much work they cause.
proven_scripts.py excuses most scripts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from node.commands import find_command
from node.engine.requests.phrases import ErrorCause

PLAIN_PATTERN_BYTES: Final = 256
PLAIN_PATTERN_STARS: Final = 4
PLAIN_JSON_WORDS: Final = 16
NOT_RESENT: Final = ErrorCause.NODE_FAILED.encoded(
    b"the node failed before it answered %b. This request may have been the cause, so the router does"
    b" not send it to another copy; whether it was executed is unknown"
)

Words = Sequence[bytes]


def _always(_words: Words) -> bool:
    return True


def _negative_count(words: Words) -> bool:
    return len(words) > 2 and words[2].startswith(b"-")


def _costly_pattern(words: Words) -> bool:
    patterns = (words[at + 1] for at in range(1, len(words) - 1) if words[at].lower() == b"match")
    return any(len(each) > PLAIN_PATTERN_BYTES or each.count(b"*") > PLAIN_PATTERN_STARS for each in patterns)


def _filtered(words: Words) -> bool:
    return any(word.lower() == b"filter" for word in words[2:])


def _costly_paths(words: Words) -> bool:
    """Many paths, a filter or a recursive descent."""
    paths = (word for word in words[2:] if word.startswith((b"$", b".", b"[")))
    return len(words) > PLAIN_JSON_WORDS or any(b"?" in path or b".." in path for path in paths)


BY_NAME: Final[dict[str, Callable[[Words], bool]]] = {
    **dict.fromkeys(("eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro"), _always),
    **dict.fromkeys(("script|load", "function|load", "function|restore"), _always),
    **dict.fromkeys(("ft.search", "ft.aggregate", "keys", "lcs", "sort", "sort_ro"), _always),
    **dict.fromkeys(("restore", "restore-asking", "bf.load", "bf.loadpart", "vload"), _always),
    **dict.fromkeys(("srandmember", "hrandfield", "zrandmember", "vrandmember"), _negative_count),
    **dict.fromkeys(("scan", "hscan", "sscan", "zscan", "clusterscan"), _costly_pattern),
    "vsim": _filtered,
}
BY_GROUP: Final[dict[str, Callable[[Words], bool]]] = {"json": _costly_paths}


def is_suspect(words: Words) -> bool:
    """Whether the router must not resend this command after a node failed to answer it."""
    spec = find_command(words)
    rule = None if spec is None else BY_NAME.get(spec.name) or BY_GROUP.get(spec.group)
    return rule is not None and rule(words)


def suspect_error(commands: Iterable[Words]) -> bytes | None:
    """The client's error if one of these unanswered commands is a suspect."""
    suspect = next(filter(is_suspect, commands), None)
    return None if suspect is None else NOT_RESENT % suspect[0].upper()
