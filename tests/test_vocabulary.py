"""Help texts use the field's words, and none of those that only this project had for the same things."""

from collections.abc import Callable, Iterator

import pytest

from bench.registry import BENCHMARKS
from deploy.commands.main import build_parser
from node.commands import commands_by_name
from node.config.argument_parser import command_parsers
from node.config.parameters_doc import manual
from node.monitoring.info_metrics import METRICS
from tests.support.import_graph import ROOT
from tests.support.vocabulary import objections

CHART = "deploy/helm/grapevine"
FILES = (f"{CHART}/values.yaml", f"{CHART}/templates/NOTES.txt", "deploy/monitoring/alarms.yaml")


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
