"""Words that only this project had, each with the one that the field uses for the same thing."""

import re

FIELDS_WORDS = {
    r"(?:a|the|or|and|network) cuts?(?! over)|cuts and": "network partition",
    r"plain (?:clients?|ones)": "non-cluster client",
    r"(?:a|the) switch": "cutover",
    r"way back": "rollback",
    r"shapes?": "topology",
    r"figures?": "metrics",
    r"room": "headroom or free space",
    r"mend(?:s|ed)?": "fix",
    r"alarms?": "alert",
    r"(?:is|it) whole|whole database": "unsharded",
    r"(?:is|are|be) spread|spread (?:databases?|ones)": "sharded",
}


def objections(text: str) -> list[str]:
    """Names are exempt: those in backticks, and those of options, parameters and files."""
    prose = " ".join(re.sub(r"`[^`]*`", "`", text).split())
    return [
        f"write {theirs!r} for {found[0]!r} in: {prose[max(0, found.start() - 40) : found.end() + 40]}"
        for ours, theirs in FIELDS_WORDS.items()
        for found in re.finditer(rf"(?<![\w/-])(?:{ours})(?![\w-]|\.\w)", prose, re.IGNORECASE)
    ]
