"""What documents and sources name exists: files, links, headings, commands and their options."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from deploy.cli import main
from deploy.packaging.site import INDEX, first_page, inner_page, menu
from node.config.redis_conf import FIRST_WORDS
from node.monitoring.info_metrics import BUDGET_GAUGES

ROOT = Path(__file__).resolve().parents[1]
DOCUMENTS = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
OUTSIDE_THE_MANUAL = [*ROOT.glob("*.md"), *ROOT.glob("changelogs/*.md")]
PAGES = [path for path in DOCUMENTS if path.name != "README.md"]
SOURCES = (
    "client/",
    "foundation/",
    "gossip/",
    "node/",
    "router/",
    "chaos/",
    "console/",
    "deploy/",
    "bench/",
    "examples/",
    "manage/",
)
ROOMS = (*(room.rstrip("/") for room in SOURCES), "tests", "docs", ".ci")
# The user's own cluster.toml is none of ours.
# In the text: `pump.pyx`, `node/server.py`, and in drawings without the quotes: node/engine/requests/resp.pyx
FILE = re.compile(
    r"(?<![\w/.*-])(?!cluster\.toml)(?:[\w.-]+/)*[\w-]+\.(?:pyx|pxd|pyi|py|md|toml|sh)\b(?![\w/*])"
)
LINK = re.compile(r"\]\((?!https?:)([^)#]+)")
ANCHOR = re.compile(r"\]\(([\w./-]*)#([^)]+)\)")
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
COMMAND = re.compile(
    r"grapevine ((?:up|down|apply|setup|status|scale|rebalance|backups?|restore|console|node|router"
    r"|chaos|bench)\b"
    r"(?: [a-z][a-z_-]*)*)"
    r"([^`|]*)"
)

# `grapevine` at a package index is somebody else's: `pip install grapevine`, or `grapevine[manage]` anywhere.
# `grapevine-cache` is not published, so anybody could take that name.
STRANGERS = re.compile(
    r"(?<![\w/.-])grapevine\["
    r"|\b(?:install|add|download)\s+(?:[^\s`&;|,]+ +|\\\s+)*['\"]?grapevine(?:[-_]cache)?(?![\w/.…*-])"
)


@pytest.fixture(scope="module")
def existing() -> tuple[set[str], set[str]]:
    """Paths from the root, and names, of the files of the tree."""
    files = [path for room in ROOMS for path in (ROOT / room).rglob("*") if path.is_file()]
    files += [path for path in ROOT.iterdir() if path.is_file()]
    return {str(path.relative_to(ROOT)) for path in files}, {path.name for path in files}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_files_that_a_document_names_exist(document: Path, existing: tuple[set[str], set[str]]) -> None:
    paths, names = existing
    text = document.read_text()
    named = {name for name in FILE.findall(text) if not name.startswith("site-packages/")}
    missing = {name for name in named if name not in (paths if "/" in name else names)}
    assert {name for name in missing if not (document.parent / name).exists()} == set()
    assert {link for link in LINK.findall(text) if not (document.parent / link).exists()} == set()


@pytest.mark.extended
def test_files_that_a_source_names_exist(existing: tuple[set[str], set[str]]) -> None:
    """A bare name is one in the same folder or at the root, or the only one of that name."""
    paths, _names = existing
    homes: dict[str, set[Path]] = {}
    for path in paths:
        homes.setdefault(Path(path).name, set()).add(Path(path).parent)
    lost = []
    for path in sorted(paths):
        if not path.startswith(SOURCES) or Path(path).suffix not in (".py", ".pyx", ".pxd", ".pyi"):
            continue
        for name in set(FILE.findall((ROOT / path).read_text())):
            found = homes.get(Path(name).name, set())
            name = name.removeprefix("../")  # noqa: PLW2901  a link in a generated page
            if "/" in name:
                there = name in paths or any(
                    str(home / Path(name).name).endswith(f"/{name}") for home in found
                )
            else:
                there = len(found) == 1 or Path(path).parent in found or name in paths
            if not there:
                lost.append(f"{path}: {name}")
    assert lost == []


@pytest.mark.extended
def test_nobody_is_sent_to_a_package_that_is_not_ours(existing: tuple[set[str], set[str]]) -> None:
    """What is printed stands in a source. A checkout is installed by its path, a wheel by its file."""
    for wrong in ("pip install -U grapevine", "pipx install 'grapevine==0.4'", "grapevine[manage]"):
        assert STRANGERS.search(wrong), wrong
    assert STRANGERS.search("pip install grapevine-cache")
    for right in (
        "pip install '.[manage]'",
        "pip install 'grapevine_cache-….whl[manage]', then grapevine manage",
    ):
        assert not STRANGERS.search(right), right
    made = {".c", ".so", ".pyc", ".json", ".png", ".svg"}
    texts = [path for path in existing[0] if Path(path).suffix not in made and path != "tests/test_docs.py"]
    found = [path for path in texts if STRANGERS.search((ROOT / path).read_bytes().decode(errors="replace"))]
    assert found == []


@pytest.mark.parametrize("document", sorted({*DOCUMENTS, *OUTSIDE_THE_MANUAL}), ids=lambda path: path.name)
def test_headings_that_a_document_links_to_exist(document: Path) -> None:
    linked = ANCHOR.findall(document.read_text())
    lost = [f"{name}#{anchor}" for name, anchor in linked if anchor not in anchors(document, name)]
    assert lost == []


def anchors(document: Path, name: str) -> set[str]:
    """What links can lead to in `name`, seen from `document`; '' is the document itself."""
    target = document.parent / name if name else document
    headings = HEADING.findall(target.read_text())
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_an_operator_can_look_up_every_alert_and_grapevine_metric() -> None:
    page = (ROOT / "docs/operate/monitoring.md").read_text()
    page += (ROOT / "docs/reference/metrics.md").read_text()
    rules = (ROOT / "deploy" / "monitoring" / "alarms.yaml").read_text()
    code = "".join(path.read_text() for path in (ROOT / "node" / "monitoring").glob("*metrics.py"))
    names = re.findall(r"alert: (\w+)", rules)
    names += re.findall(r'(?:out\.\w+|FieldMetric)\(\s*"(grapevine_\w+)"', code)
    names += [f"grapevine_{name}_bytes" for name in BUDGET_GAUGES]
    assert set(re.findall(r"`(Grapevine\w+|grapevine_\w+)`", page)) == set(names)


def test_a_newcomer_finds_every_folder_of_a_node_and_of_deploy_in_the_architecture() -> None:
    page = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    named = {Path(path).name for path in re.findall(r"([\w/]+)/[`\n]", page)}
    for parent in ("node", "node/engine", "deploy", "router", "manage"):
        assert {each.parent.name for each in (ROOT / parent).glob("*/__init__.py")} <= named, parent


def test_the_readme_leads_to_the_index_and_that_to_every_page() -> None:
    assert "docs/README.md" in LINK.findall((ROOT / "README.md").read_text())
    assert set(PAGES) <= {INDEX.parent / link for link in LINK.findall(INDEX.read_text())}


def test_the_readmes_first_screen_starts_and_tests_a_cluster() -> None:
    first_screen = (ROOT / "README.md").read_text().splitlines()[:15]
    assert [line.split()[1] for line in first_screen if line.startswith("make ")] == ["up", "test"]


def test_the_index_names_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["--help"])
    commands = set(re.findall(r"^ {4}([a-z][a-z-]+)(?: {2}|$)", capsys.readouterr().out, re.MULTILINE))
    assert {"up", "config"} <= commands
    assert commands <= set(re.findall(r"`(?:grapevine )?([a-z-]+)`", INDEX.read_text()))


def test_every_picture_is_on_a_page() -> None:
    shown = {(page.parent / link).resolve() for page in DOCUMENTS for link in LINK.findall(page.read_text())}
    assert {path for path in (ROOT / "docs").rglob("*") if path.suffix in (".png", ".svg")} <= shown


def test_a_page_is_named_after_its_title() -> None:
    def letters(text: str) -> str:
        return re.sub("[^a-z]", "", text.lower())

    assert [
        page for page in PAGES if letters(page.stem) not in letters(HEADING.findall(page.read_text())[0])
    ] == []


def test_a_users_page_names_no_commit_and_no_source_of_a_node() -> None:
    pages = [page for folder in ("start", "use", "operate") for page in (ROOT / "docs" / folder).glob("*.md")]
    assert pages
    internal = re.compile(r"commit [0-9a-f]{7,}|\b(?:node|foundation|gossip|router)/[\w/]+\.p[xy]")
    assert [(page.name, found) for page in pages for found in internal.findall(page.read_text())] == []


def test_the_site_has_every_document() -> None:
    """`make site` says the rest, where its generator is installed."""
    readme = (ROOT / "README.md").read_text()
    named = [file for _, entries in menu(INDEX.read_text()) for _, file in entries]
    assert sorted(named) == sorted(str(path.relative_to(INDEX.parent)) for path in PAGES)
    links = LINK.findall(first_page(readme))
    assert links
    assert [link for link in links if not (ROOT / "docs" / link).exists()] == []


def test_no_link_leaves_the_site() -> None:
    targets = [page.parent / link for page in PAGES for link in LINK.findall(inner_page(page.read_text()))]
    assert [each for each in targets if not each.resolve().is_relative_to(INDEX.parent)] == []


@pytest.mark.slow  # it imports every room
@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_commands_know_the_options_that_a_document_gives_them(
    document: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    # A synopsis goes on in the next line, which begins with blanks.
    text = re.sub(r"\n {4,}\[", " [", document.read_text())
    for words, rest in COMMAND.findall(text):
        options = set(re.findall(r"--[a-z][a-z-]*", rest.split("\n")[0]))
        if not options - {"--help"}:
            continue
        known = help_of(words.split(), capsys)
        if words.split()[0] in ("node", "router"):  # every parameter is an option too
            options -= {f"--{name}" for name in FIRST_WORDS}
        assert {option for option in options if option not in known} == set(), words


def help_of(words: list[str], capsys: pytest.CaptureFixture[str]) -> str:
    """What --help says of a command; words that are its arguments are left out."""
    for count in range(len(words), 0, -1):
        with pytest.raises(SystemExit) as ended:
            main([*words[:count], "--help"])
        said = capsys.readouterr().out
        if ended.value.code == 0:
            return said
    raise AssertionError(f"no command: grapevine {' '.join(words)}")


def test_the_page_on_extending_quotes_the_code_as_it_is() -> None:
    page = (ROOT / "docs/internals/extending.md").read_text()
    quotes = re.findall(r"(?:From|from) `(node/[\w/.]+)`:\n\n *```\w+\n(.*?)\n *```", page, re.DOTALL)
    assert len(quotes) >= 3
    for name, quote in quotes:
        source = " ".join((ROOT / name).read_text().split())
        assert " ".join(quote.removesuffix("  # fmt: skip").split()) in source, name


def test_the_consoles_pictures_are_small() -> None:
    """Git keeps every version of them."""
    sizes_bytes = [path.stat().st_size for path in (ROOT / "docs/console").glob("*.png")]

    assert sum(sizes_bytes) / len(sizes_bytes) < 100_000
