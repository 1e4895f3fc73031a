"""A command that a message suggests means the cluster that the user has named."""

import shlex

import pytest

from deploy.commands.suggestions import with_target
from deploy.commands.target import target_of
from tests.deploy.commands.command_lines import NAMES, PARSER, words_of


def said(line, text):
    return with_target(PARSER.parse_args(shlex.split(line)), text)


@pytest.mark.parametrize("way", ["--dir 'my cache'", "-h cache -p 7100 --user app --cacert ca.crt"])
@pytest.mark.parametrize("name", NAMES)
def test_each_suggestion_parses_and_has_the_same_target(name, way):
    first = PARSER.parse_args(["status", *shlex.split(way)])

    pasted = PARSER.parse_args(
        shlex.split(with_target(first, shlex.join(["grapevine", *words_of(name)])))[1:]
    )

    assert target_of(pasted) == target_of(first)
    for option in ("host", "port", "user", "cacert"):
        assert getattr(pasted, option) == getattr(first, option)


@pytest.mark.parametrize(
    ("line", "text", "added"),
    [
        ("status", "run grapevine scale{} --shards 2", ""),
        ("up", "see grapevine status{}", ""),
        ("up --dir a --port 7100", "see grapevine status{}, or use --dir", " --dir a"),
        ("status -p 1 -a secret", "run grapevine rebalance{}.", " --port 1"),
        ("top -u rediss://app:secret@h:1", "grapevine top{}", " --host h --port 1 --tls --user app"),
        ("top -u redis://secret@h:1", "grapevine top{}", " --host h --port 1"),
        ("restart --dir a", "run grapevine down{}, and grapevine up{} with it", " --dir a"),
        ("up --dir a", "until grapevine down{} and up{}", " --dir a"),
        ("down -p 1", "run grapevine down --port 1 and up{}", " --dir DIR"),
        ("status --dir a", "a cluster of grapevine up: see grapevine follow --help", ""),
        ("status --dir a", "grapevine scale --routers 2 --dir b", ""),
    ],
)
def test_only_a_missing_target_is_added(line, text, added):
    assert said(line, text.replace("{}", "")) == text.replace("{}", added)


@pytest.mark.parametrize("written", ["/my cache", "'/my cache'"])
def test_a_directory_is_quoted_once(written):
    assert said("down --dir '/my cache'", f"grapevine up --dir {written}") == "grapevine up --dir '/my cache'"


def test_a_look_past_a_stopped_cluster_suggests_the_port_that_it_asked():
    options = PARSER.parse_args(["status"])
    options.skips_cluster_here = True

    assert with_target(options, "grapevine rebalance") == "grapevine rebalance --port 7000"
