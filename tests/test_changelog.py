"""The form of the changelog: an operator finds a version's date, urgency and upgrade steps at its top."""

import re
from datetime import date
from pathlib import Path

import pytest
from packaging.version import Version

from node.version import GRAPEVINE_VERSION

ROOT = Path(__file__).resolve().parents[1]
OLDER = sorted(ROOT.glob("changelogs/*.md"), key=lambda path: Version(path.stem), reverse=True)
SECTIONS = [each for path in (ROOT / "CHANGELOG.md", *OLDER) for each in path.read_text().split("\n## ")[1:]]
RELEASED = re.compile(r"(?P<version>[\d.]+) \((?P<date>[\d-]{10}), commit (?P<commit>[0-9a-f]{8})\)")
LEAD = re.compile(
    r".+\n\n### Before you upgrade\n\n\*\*Upgrade urgency: (?P<urgency>high|moderate|low)\.\*\* \w"
)
DATA_FIXES = "Fixes for lost or damaged data"
HEADINGS = ["Before you upgrade", DATA_FIXES, "Security", "Changed", "Added", "Fixed"]


def test_released_versions_have_a_date_and_a_commit_and_the_newest_comes_first() -> None:
    current, *released = (section.partition("\n")[0] for section in SECTIONS)
    # A release cannot name its own commit.
    assert re.fullmatch(rf"{GRAPEVINE_VERSION} \((not released|[\d-]{{10}})\)", current)
    assert [heading for heading in released if not RELEASED.fullmatch(heading)] == []

    releases = list(map(RELEASED.fullmatch, released))
    dates = [date.fromisoformat(each["date"]) for each in releases]
    assert dates == sorted(dates, reverse=True)
    last_release = (ROOT / "tests/last_release.txt").read_text().split()
    assert last_release == [releases[0]["commit"], releases[0]["version"]]


@pytest.mark.parametrize("section", SECTIONS, ids=lambda section: section.split()[0])
def test_a_version_leads_with_who_should_upgrade_and_how_urgently(section: str) -> None:
    lead = LEAD.match(section)
    assert lead

    is_harmless = f"### {DATA_FIXES}\n\nNone.\n" in section and "### Security" not in section
    assert lead["urgency"] == "high" or is_harmless


@pytest.mark.parametrize("section", SECTIONS, ids=lambda section: section.split()[0])
def test_a_version_has_the_usual_headings_in_their_order(section: str) -> None:
    headings = re.findall(r"^### (.+)", section, re.MULTILINE)
    assert headings[:2] == HEADINGS[:2]
    assert headings == [each for each in HEADINGS if each in headings]


def test_the_changelog_has_two_versions_whose_steps_begin_with_those_for_everybody() -> None:
    """Older versions move to changelogs/."""
    sections = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1:]

    first_groups = [re.search(r"^#### (.+)", each, re.MULTILINE)[1] for each in sections]
    assert first_groups == ["Every installation"] * 2
