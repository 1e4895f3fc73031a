"""Tells from a script's text, before it runs, that it will not publish (requests/withheld_channels.pyx).

That holds if it spells out the name of each command that it calls, and none is PUBLISH. In doubt, it may.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

RUN_SCRIPTS: Final = frozenset({"eval", "evalsha", "fcall"})  # their read-only forms cannot publish
TEXT_BYTES_MAX: Final = 16 << 10  # a longer text is not read
VERDICTS_MAX: Final = 256

_SPELLED_OUT: Final = rb"""\s*\(\s*(['"])(?!(?i:publish)\1)[\w.|-]+\1\s*[,)]"""
_OTHER_CALL: Final = re.compile(rb"[.:]\s*p?call\b(?!%b)" % _SPELLED_OUT)
_HIDDEN_CALL: Final = re.compile(rb"\b(?:redis|server|_G|loadstring|load)\b(?!\s*\.\s*\w)")
_COMMENT_LINE: Final = re.compile(rb"^[ \t]*--(?!\[)[^\]'\"\r\n]*$", re.MULTILINE)


def may_publish(engine: Engine, command: str, word: bytes) -> bool:
    """Whether a command of RUN_SCRIPTS may publish.

    Args:
        word: its first argument: a text, a digest or the name of a function.
    """
    if command == "eval":
        return text_may_publish(word)
    scripts = engine.registry.scripts
    if scripts is None:
        return False
    if command == "evalsha":
        return text_may_publish(scripts.cache.text(word) or b"")
    function = scripts.functions.get(word.lower())
    return any(
        function in each.functions and text_may_publish(each.code) for each in scripts.libraries.values()
    )


def text_may_publish(text: bytes) -> bool:
    """The same for the text of a script or a library."""
    return len(text) > TEXT_BYTES_MAX or _verdict(text)


@lru_cache(VERDICTS_MAX)
def _verdict(text: bytes) -> bool:
    code = _COMMENT_LINE.sub(b"", text)
    return bool(_OTHER_CALL.search(code) or _HIDDEN_CALL.search(code))
