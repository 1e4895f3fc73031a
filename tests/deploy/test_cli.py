"""deploy/cli.py: every mistake is one clear line, and a node starts light."""

import subprocess
import sys
from pathlib import Path

import pytest

from deploy.commands.main import build_parser
from deploy.commands.table import CHANGING, TALKING
from deploy.local.spawn import grapevine_argv
from node.config.argument_parser import command_parsers


def grapevine(*words: str, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(grapevine_argv(words), cwd=cwd, capture_output=True, text=True, check=False)


def test_every_command_is_listed_with_a_word_about_it() -> None:
    text = build_parser().format_help()
    for name in ("up", "down", "status", "node", "router", "chaos", "bench"):
        assert f"\n    {name} " in text


def test_version_names_the_distribution() -> None:
    done = grapevine("--version")
    assert done.returncode == 0
    assert done.stdout.startswith("grapevine 0.")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("words", "status", "complaint"),
    [
        (["nonsense"], 2, "invalid choice: 'nonsense'"),
        (["up", "--shards", "many"], 2, "invalid int value: 'many'"),
        (["up", "--router-port", "0"], 2, "'0' is not a port"),
        (["up", "--router-port", "6379", "--no-router"], 2, "not allowed with argument"),
        (["up", "--set", "port=1", "--no-router"], 1, "--set port=1: each process has its own"),
        (["up", "--set", "no-such=1", "--no-router"], 1, "--set no-such=1: there is no parameter 'no-such'"),
        (["up", "--shards", "0", "--no-router"], 1, "--shards 0: choose 1 to 500"),
        (["up", "--port", "60000", "--no-router"], 1, "--port 60000: choose 1 to 55530"),
        (["up", "--dir", "file"], 1, "is not a directory: choose another one"),
        (["up", "--dir", "file", "--detach"], 1, "is not a directory: choose another one"),
        (["up", "--dir", "/proc/nowhere", "--detach"], 1, "cannot write to --dir /proc/nowhere"),
        (["up", "--dir", "damaged", "--detach"], 1, "cluster.json is damaged"),
        (["down", "--dir", "nowhere"], 1, "there is no cluster in"),
        (["down", "--dir", "damaged"], 1, "cluster.json is damaged"),
        (["status", "--dir", "nowhere"], 1, "there is no cluster in"),
        (["down", "-p", "1"], 1, "no process of grapevine up on this machine answers"),
        (["status", "--port", "65536"], 2, "'65536' is not a port"),
        (["status", "--port", "1"], 1, "no member of a cluster answers on 127.0.0.1:1"),
    ],
)
def test_a_usage_error_is_one_line(tmp_path: Path, words: list[str], status: int, complaint: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "damaged").mkdir()
    (tmp_path / "damaged" / "cluster.json").write_text("{")
    done = grapevine(*words, cwd=tmp_path)
    assert complaint in done.stderr
    assert len(done.stderr.splitlines()) == 1
    assert done.stdout == ""
    assert done.returncode == status


def test_a_folder_of_the_caller_does_not_replace_ours(tmp_path: Path) -> None:
    (tmp_path / "deploy").mkdir()
    (tmp_path / "deploy" / "__init__.py").write_text("raise RuntimeError('somebody else')")
    assert grapevine("--version", cwd=tmp_path).returncode == 0


def test_the_help_of_up_does_not_load_the_launcher() -> None:
    code = "import sys, deploy.commands.main as m; m.build_parser(['up']); sys.exit('trio' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize(
    ("command", "is_lazy"),
    [("status", True), ("apply", True), ("backup", True), ("follow", False), ("top", False)],
)
def test_only_a_command_that_stays_loads_what_it_does_not_use(command: str, is_lazy: bool) -> None:
    words = [sys.executable, "-X", "importtime", "-m", "grapevine", command, "--help"]
    imports = subprocess.run(words, capture_output=True, text=True, check=True).stderr.split()
    assert ("trio" not in imports) == is_lazy


def test_the_launcher_does_not_load_the_commands_of_a_node() -> None:
    """In a small container, they would take half of the room for data."""
    code = "import sys, deploy.commands.plain_screen, deploy.launch.run"
    code += "; sys.exit('node.commands' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_the_command_imports_nothing_a_node_does_not_need() -> None:
    heavy = {"rich", "trio", "deploy.commands", "deploy.local.launcher", "bench.compare"}
    code = f"import sys, deploy.cli; print({heavy} & set(sys.modules))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "set()"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("stauts", "status"),
        ("up --shrads=3", "--shards"),
        ("status --prot 7000", "--port"),
        ("up --router-mode proxi", "proxy"),
    ],
)
def test_a_typing_error_gets_a_suggestion(typed: str, meant: str, capsys) -> None:
    with pytest.raises(SystemExit):
        build_parser().parse_args(typed.split())
    assert f"did you mean {meant}?" in capsys.readouterr().err


def test_all_commands_have_the_common_options() -> None:
    parsers = dict(command_parsers(build_parser()))
    assert parsers.keys() >= CHANGING
    for name, parser in parsers.items():
        wanted = ["--dir", "-p", "-u", "-a"] * (name.split()[0] in TALKING) + ["--dry-run", "--yes"] * (
            name in CHANGING
        )
        assert [each for each in wanted if not parser.has_option(each)] == [], name


@pytest.mark.extended
def test_a_dry_start_makes_no_directory(tmp_path: Path) -> None:
    words = ["up", "--dry-run", "--detach", "--auth", "--port", "0", "--set", "maxmemory=512"]
    done = grapevine(*words, cwd=tmp_path)
    assert (done.returncode, list(tmp_path.iterdir())) == (0, [])
    assert "would start" in done.stdout
    assert "write 512mb" in done.stderr
