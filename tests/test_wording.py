"""The manual uses the field's words, and no decision depends on the wording of our own messages.

For a decision, use a type or a code; see node/engine/requests/phrases.py.
"""

import re
from pathlib import Path

import pytest

from node.engine.requests.phrases import Cause, ErrorCause, Phrase
from tests.support.import_graph import ROOT
from tests.support.vocabulary import objections

PACKAGES = ("client", "console", "deploy", "foundation", "gossip", "manage", "node", "router")
WORDS = r"""[bf]?"([^"]*[A-Za-z'] [a-z][^"]*| [a-z]+ )\""""
DECISIONS = [
    re.compile(each)
    for each in (
        rf"{WORDS} (?:not )?in ",
        rf"(?:[=!]= |swith\(\(?){WORDS}",
        r'"([a-z]+)" (?:not )?in (?:str\(|(?:reason|refusal|failure|why|reply\.text)\b)',
        r"([A-Z_]+) (?:not )?in str\(",
        r"(str\(error\))(?:\.(?:starts|ends)with| [=!]= )",
    )
]
# Redis and memcached have fixed these, and give them no code of their own.
FOREIGN = (
    "unknown command", "unknown subcommand", "Unknown node", "Unknown option", "syntax error", "wrong number",
    "in progress", "'type' command", "NOPERM User default", "to run the", "without any password configured",
    "max number of clients", "SERVER_ERROR out of memory", "replication", "cannot be used with replica",
    "Cursor not found", "Index with name", "No samples available", "No such client", "Existing key has wrong",
    "Script attempted to access",
)  # fmt: skip

MANUAL = sorted((ROOT / "docs").rglob("*.md"))
ABOUT_CLOUDWATCH = ROOT / "docs/reference/aws-compatibility.md"  # which has alarms, not alerts
BLOCK_OR_LINK_TARGET = re.compile(r"```.*?```|(?<=\])\([^)]*\)", re.DOTALL)
KINDS_OF_DATABASE = {"spread": "sharded", "whole": "unsharded"}


def decides_by_wording(line: str) -> bool:
    compares = " in " in line or "swith(" in line or "== " in line or "!= " in line
    if not (compares and ('"' in line or "str(" in line)) or line.lstrip().startswith(("#", '"""')):
        return False

    matches = (match for pattern in DECISIONS for match in pattern.finditer(line))
    found = [match[1] for match in matches if line.count('"', 0, match.start()) % 2 == 0]
    return any(not any(each in words for each in FOREIGN) for words in found)


def test_nothing_is_decided_by_our_own_wording() -> None:
    files = [
        each for name in PACKAGES for each in (ROOT / name).rglob("*.py*") if each.suffix in (".py", ".pyx")
    ]
    lines = ((file, line) for file in files for line in file.read_text().splitlines())

    assert len(files) > 500
    assert [f"{file}: {line.strip()}" for file, line in lines if decides_by_wording(line)] == []


def compared_errors(source: str) -> list[tuple[str, str]]:
    """The names and the words of its constants that have an error's text, and that it compares with."""
    constants = re.findall(r"^(?:cdef \w+ )?([A-Z_]+)(?:: Final)? = (\([^)]*\)|.*)", source, re.MULTILINE)
    compared = " ".join(re.findall(r"(?:swith\(|begins\(|[=!]= | in )(\([\w., ]+|[\w.]+(?:, \w+)?)", source))
    return [
        (name, words)
        for name, value in constants
        for words in re.findall(WORDS, value.partition("  # ")[0])
        if re.search(rf"\b{name}\b", compared) and re.match(r"-?[A-Z]{3,} |-", words)
    ]


def test_the_proxy_compares_no_reply_with_a_constant_of_our_own_words() -> None:
    routers = "".join(file.read_text() for file in ROOT.glob("router/**/*.py"))
    sources = [routers, *(file.read_text() for file in ROOT.glob("node/engine/proxy/*.pyx"))]
    texts = [each for source in sources for each in compared_errors(source)]

    assert len(texts) > 5
    assert [(name, words) for name, words in texts if not any(each in words for each in FOREIGN)] == []


@pytest.mark.parametrize(
    "line",
    [
        'if "has keys" in reason:',
        'return " within " in view',
        'if "expired" not in reason:',
        "if ANOTHER_BACKUP in str(error):",
        "if not str(error).endswith(IN_PROGRESS):",
        'if answer.startswith(b"-ERR this node does not know"):',
        'if reason == "connection reset":',
    ],
)
def test_each_form_of_such_a_decision_is_found(line: str) -> None:
    assert decides_by_wording(line)


def test_the_phrases_stay_as_released_members_have_them() -> None:
    assert list(Phrase) == ["has keys", "ERR this key name is reserved", "is unknown"]
    assert [each.words for each in ErrorCause if each.words] == [
        b"CLUSTERDOWN The primary's lease has ended",
        b"DENIED Your address ",
        b"TRYAGAIN not answered: ",
        b"READONLY This cluster ",
    ]
    assert {each.code: each.words for each in Cause} == {
        "another-backup": "another backup is under way here",
        "kind-changing": "a database is changing its kind",
        "made-anyway": "the cluster has made the change",
        "no-sibling": "ERR this router does not share that port",
    }


@pytest.mark.parametrize("cause", Cause)
def test_the_code_decides_and_the_words_only_without_one(cause: Cause) -> None:
    assert cause.words in cause.told(", for example")  # 0.13 reads it so
    assert cause.is_in(f"ERR in a later release's words [cause={cause.code}]\r\n")
    assert cause.is_in(f"{cause.words}, as 0.13 sends it")
    assert not cause.is_in(f"{cause.words} [cause=another-one]")
    assert not cause.is_in("ERR something else")


@pytest.mark.parametrize("cause", ErrorCause)
def test_an_error_has_the_cause_that_its_first_word_and_its_last_code_name(cause: ErrorCause) -> None:
    reply = cause.encoded(b"for example")
    first_word = reply.split()[0]

    assert [each for each in ErrorCause if each.explains(reply)] == [cause]
    assert reply.startswith(cause.words, 1)  # 0.13 reads it so
    assert cause.explains(b"%b in a later release's words%b\r\n" % (first_word, cause.mark))
    assert cause.explains(reply.replace(cause.mark, b"")) == bool(cause.words)  # as 0.13 sends it
    assert not cause.explains(reply.replace(cause.mark, b" [cause=another-one]"))
    assert not cause.explains(b"%b unknown name '%b'\r\n" % (first_word, cause.mark))
    assert not cause.explains(b"+" + reply[1:])


def prose_of(page: Path) -> str:
    return BLOCK_OR_LINK_TARGET.sub("", page.read_text())


def test_the_manual_uses_the_fields_words() -> None:
    found = []
    for page in MANUAL:
        prose = prose_of(page)
        if page == ABOUT_CLOUDWATCH:
            prose = prose.replace("alarm", "")
        found += [f"{page}: {each}" for each in objections(prose)]

    assert len(MANUAL) > 90
    assert found == []


@pytest.mark.parametrize(("command", "meaning"), KINDS_OF_DATABASE.items())
def test_a_page_that_names_a_kind_of_database_says_what_it_means(command: str, meaning: str) -> None:
    naming = [page for page in MANUAL if re.search(rf"`{command}`|database {command}\b", page.read_text())]

    assert naming
    assert [page for page in naming if not re.search(rf"\b{meaning}\b", page.read_text())] == []


def test_only_the_gossip_key_seals_in_the_manual() -> None:
    lines = (line for page in MANUAL for line in re.sub(r"`[^`]*`", "", prose_of(page)).splitlines())
    sealing = [line for line in lines if re.search(r"\bseal", line, re.IGNORECASE)]

    assert sealing
    assert [line for line in sealing if "gossip key" not in line] == []
