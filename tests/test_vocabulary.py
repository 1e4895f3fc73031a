"""Help texts use the field's words, and none of those that only this project had for the same things."""

import re
from collections.abc import Callable, Iterator

import pytest

from bench.registry import BENCHMARKS
from deploy.commands.main import build_parser
from node.commands import commands_by_name
from node.config.argument_parser import command_parsers
from node.config.parameters_doc import manual
from node.monitoring.info_metrics import METRICS
from tests.support.import_graph import ROOT

FIELDS_WORDS = {
    r"(?:a|or|network) cut|cuts and": "network partition",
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
CHART = "deploy/helm/grapevine"
FILES = (f"{CHART}/values.yaml", f"{CHART}/templates/NOTES.txt", "deploy/monitoring/alarms.yaml")


def objections(text: str) -> list[str]:
    """Names are exempt: those in backticks, and those of options, parameters and files."""
    prose = " ".join(re.sub(r"`[^`]*`", "`", text).split())
    return [
        f"write {theirs!r} for {found[0]!r} in: {prose[max(0, found.start() - 40) : found.end() + 40]}"
        for ours, theirs in FIELDS_WORDS.items()
        for found in re.finditer(rf"(?<![\w/-])(?:{ours})(?![\w-]|\.\w)", prose, re.IGNORECASE)
    ]


def command_line() -> Iterator[str]:
    parser = build_parser()
    yield parser.format_help()
    yield from (each.format_help() for _, each in command_parsers(parser))
    yield from (each.title for each in BENCHMARKS.values())


def server() -> Iterator[str]:
    yield manual()
    yield from (each.summary for each in commands_by_name().values())
    yield from (each.text for each in METRICS.values())


def chart_and_alerts() -> Iterator[str]:
    yield from ((ROOT / name).read_text() for name in FILES)


@pytest.mark.parametrize("texts", [command_line, server, chart_and_alerts])
def test_help_uses_the_fields_words(texts: Callable[[], Iterator[str]]) -> None:
    assert objections("\n".join(texts())) == []


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("give up the way\n    back", 1),
        ("Plain clients have no room.", 2),
        ("--no-way-back, `CLUSTER SHAPE`, alarms.yaml and spread-databases are names", 0),
        ("headroom for an unsharded (whole) database, in the whole cluster", 0),
    ],
)
def test_words_are_found_and_names_are_not(text: str, count: int) -> None:
    assert len(objections(text)) == count
