"""The form of the changelog: an operator finds a version's date, urgency and risks at its top."""

import re
from datetime import date
from pathlib import Path

import pytest

from node.version import GRAPEVINE_VERSION

ROOT = Path(__file__).resolve().parents[1]
SECTIONS = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1:]
LEAD = re.compile(
    r".+\n\n\*\*Upgrade urgency: (?P<urgency>high|moderate|low)\.\*\* (?:.+\n)+\n"
    r"\*\*Fixes for lost or damaged data:\*\*(?: none\.\n|\n\n(?P<risk>- .+))"
)


def test_released_versions_are_dated_and_the_newest_comes_first() -> None:
    headings = [section.partition("\n")[0] for section in SECTIONS]
    assert headings[0].split()[0] == GRAPEVINE_VERSION
    dates = {}
    for heading in headings:
        if heading != f"{GRAPEVINE_VERSION} (not released)":
            found = re.fullmatch(r"([\d.]+) \(([\d-]{10})\)", heading)
            assert found, f"{heading} has no date"
            dates[found[1]] = date.fromisoformat(found[2])
    assert (ROOT / "tests/last_release.txt").read_text().split()[1] in dates
    assert list(dates.values()) == sorted(dates.values(), reverse=True)


@pytest.mark.parametrize("section", SECTIONS, ids=lambda section: section.split()[0])
def test_a_version_leads_with_who_should_upgrade_and_what_could_lose_data(section: str) -> None:
    lead = LEAD.match(section)
    assert lead
    assert lead["urgency"] == "high" or not lead["risk"]
