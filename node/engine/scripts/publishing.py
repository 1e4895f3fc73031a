"""Tells from a script's text, before it runs, that it will not publish (requests/withheld_channels.pyx).

That holds if it spells out the name of each command that it calls, and none is PUBLISH. In doubt, it may.
PUBSUB counts as publishing, because it needs the same channels.
"""

import re
from typing import Final

TEXT_BYTES_MAX: Final = 64 << 10  # a longer text is not read

# Each ends with the text at the latest, so that no part of it is read twice.
_COMMENT_OR_STRING: Final = re.compile(
    rb"""(?:--)?\[(=*+)\[.*?(?:\]\1\]|\Z)  # in long brackets
       | --[^\r\n]*
       | "(?:\\.|[^\\"])*+"?
       | '(?:\\.|[^\\'])*+'?""",
    re.DOTALL | re.VERBOSE,
)
_OTHER_COMMAND: Final = re.compile(rb"""(['"])(?!(?:publish|pubsub)\1)[\w.|-]+\1""", re.IGNORECASE)
_UNCLEAR: Final = re.compile(
    rb"""[.:]\s*+p?call\b(?!\s*+\(\s*+'other'\s*+[,)])  # a call of another name, or an alias of the function
       | \b(?:redis|server|_G)\b(?!\s*+\.\s*+\w)        # a table that leads to the function
       | \bload(?:string)?\b                            # code in a string""",
    re.VERBOSE,
)


def text_may_publish(text: bytes) -> bool:
    """Whether the script or the library with this text may publish."""
    return len(text) > TEXT_BYTES_MAX or _UNCLEAR.search(_COMMENT_OR_STRING.sub(_stand_in, text)) is not None


def _stand_in(found: re.Match[bytes]) -> bytes:
    if found[0].startswith(b"--"):
        return b" "
    return b"'other'" if _OTHER_COMMAND.fullmatch(found[0]) else b"''"
