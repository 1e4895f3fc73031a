"""Takes code from the README and the manual, for the tests that run it word for word."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def blocks_of(text, language=""):
    return [code for kind, code in re.findall(r"(?ms)^```(\w*)\n(.*?)^```", text) if kind == language]


def section_of(page, heading):
    """The text of a page from this heading to the next one. `page` is its path from the root."""
    return re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", (ROOT / page).read_text())[1]
