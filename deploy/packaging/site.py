"""`make site`: the documents with a search, in build/site, readable without a server.

README.md is the first page, and the tables of documents in docs/README.md are the menu.
"""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

lazy from sphinx.cmd.build import main as sphinx  # only `make site` has it

ROOT: Final = Path(__file__).resolve().parents[2]
INDEX: Final = ROOT / "docs" / "README.md"
TABLE: Final = re.compile(r"^\| (to [a-z ]+) \| \|\n(.*?)\n\n", re.MULTILINE | re.DOTALL)
ROW: Final = re.compile(r"\[([^]]+)\]\(([^)#]+\.md)\)")
LINK: Final = re.compile(r"\]\(docs/([^)]+)\)")
ELSEWHERE: Final = re.compile(r"\[([^]]+)\]\((?!https?:|#)((?:\.\./)?(?!docs/)[^)]+)\)")
ABOVE_DOCS: Final = re.compile(r"\[([^][]+)\]\(\.\./\.\./[^)]+\)")
SETTINGS: Final = {
    "project": "Grapevine",
    "copyright": "",
    "extensions": "myst_parser",
    "myst_heading_anchors": "4",  # links to headings, as GitHub has them
    "suppress_warnings": "myst.header,misc.highlighting_failure",  # synopses and drawings are not code
    "html_theme": "furo",
    "html_title": "Grapevine",
    "html_copy_source": "0",
}


def menu(index: str) -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """The tables of documents in the manual's index: a caption, then a title and a file for each."""
    for caption, rows in TABLE.findall(index):
        yield caption.capitalize(), [(name[0].upper() + name[1:], file) for name, file in ROW.findall(rows)]


def first_page(readme: str) -> str:
    """README.md as the site's first page. Links to files outside docs/ become plain text."""
    return LINK.sub(r"](\1)", ELSEWHERE.sub(r"\1", readme))


def inner_page(text: str) -> str:
    """A page of a folder in docs/. Links to files outside docs/ become plain text."""
    return ABOVE_DOCS.sub(r"\1", text)


def main() -> int:
    """Builds the site. A broken link is an error."""
    source, site = ROOT / "build" / "documents", ROOT / "build" / "site"
    shutil.rmtree(source, ignore_errors=True)
    shutil.copytree(ROOT / "docs", source, ignore=shutil.ignore_patterns("*.json"))
    for page in source.glob("*/*.md"):
        page.write_text(inner_page(page.read_text()))

    text = first_page((ROOT / "README.md").read_text())
    text += f"\n```{{toctree}}\n:hidden:\n\n{INDEX.name}\n```\n"
    for caption, entries in menu(INDEX.read_text()):
        listed = "\n".join(f"{title} <{file}>" for title, file in entries)
        text += f"\n```{{toctree}}\n:caption: {caption}\n:hidden:\n\n{listed}\n```\n"
    (source / "index").with_suffix(".md").write_text(text)
    settings = [f"--define={name}={value}" for name, value in SETTINGS.items()]
    return int(sphinx(["-C", "-W", "--keep-going", "-q", *settings, str(source), str(site)]))


if __name__ == "__main__":
    sys.exit(main())
