"""Reads the commands of docs/operate from the pages, so that tests run them word for word."""

import re
from collections import defaultdict
from pathlib import Path

PAGES = Path(__file__).parents[2] / "docs/operate"
_HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]*)$|^( *)```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(
    r"^(\$ )?(grapevine|runuser|redis-cli|aws|docker|kubectl|helm|make|cp|ln|systemctl|CLUSTER)\b|\| kubectl",
    re.MULTILINE,
)


def sections(page):
    """The blocks of commands below each heading of a page."""
    found, heading = defaultdict(list), ""
    for title, indent, language, text in _HEADING_OR_BLOCK.findall((PAGES / f"{page}.md").read_text()):
        heading = title or heading
        block = re.sub(rf"(?m)^{indent}", "", text)
        if language in ("", "sh") and _COMMAND.search(block):
            found[heading].append(block)
    return dict(found)


def blocks(page, heading, placeholders=None):
    """The blocks of a section. `placeholders`: the reader's own values, for words that must be there."""
    found = sections(page)[heading]
    for word, value in (placeholders or {}).items():
        assert any(word in block for block in found), word
        found = [block.replace(word, str(value)) for block in found]
    return found


def listing(page, language):
    """The page's only block in this language."""
    found = _HEADING_OR_BLOCK.findall((PAGES / f"{page}.md").read_text())
    (text,) = (text for _, _, each, text in found if each == language)
    return text


def cluster_file(page, heading):
    """The TOML below this heading."""
    texts, below = [], ""
    for title, _, language, text in _HEADING_OR_BLOCK.findall((PAGES / f"{page}.md").read_text()):
        below = title or below
        if (below, language) == (heading, "toml"):
            texts.append(text)
    (text,) = texts
    return text


def commands(page, heading, placeholders=None):
    """The same, as single commands."""
    return re.findall(r"(?:.*\\\n)*.+", "".join(blocks(page, heading, placeholders)))
