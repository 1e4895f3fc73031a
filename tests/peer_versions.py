"""Runs the tests that use redis-server without one, and then with several servers under that name.

    python -m tests.peer_versions                                   # Redis 7.2 and 8.8, and Valkey 9.1
    python -m tests.peer_versions redis-8.6 /opt/valkey/bin -- -m extended

A server is a version on conda-forge, which micromamba installs in build/peers, or a directory with a
redis-server and its tools. Words after `--` go to pytest. The first run hides all Redis and Valkey programs
and memcached. The tests that it skips for want of them are those of the later runs.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PLACE = ROOT / "build" / "peers"
SERVERS = ("redis-7.2", "redis-8.8", "valkey-9.1")  # `make systems` has Debian's 7.0 and 8.0
AS_MAKE_TEST = (
    *("-n", "4", "--dist", "loadfile", "--hypothesis-profile=repeatable"),
    *("-m", "not (extended or long or alone or failure_detection)"),
)
# It only saves time: the first run leaves out the files without any of these words.
SIGNS_OF_A_PEER = re.compile(
    r"redis[-_](server|cli|benchmark|on)\b|RedisServer|LastingRedis|support\.peers|mark\.oracle|needs_memcached"
    r"|theirs: Wire|\bpaired\(|\bPeer\("
)
LACKS_A_PEER = re.compile(r"(redis-[a-z]+|memcached) is not on PATH")


def pytest_terminal_summary(terminalreporter) -> None:
    """Saves the outcomes for `run_tests`, which loads this module as a plugin."""
    rows = [
        (outcome, report.nodeid, str(report.longrepr))
        for outcome in ("passed", "failed", "error", "skipped")
        for report in terminalreporter.stats.get(outcome, [])
    ]
    if not hasattr(terminalreporter.config, "workerinput"):
        Path(os.environ["GRAPEVINE_OUTCOMES"]).write_text(json.dumps(rows))


def install(server: str) -> Path | None:
    """The directory of a server's programs, or None if conda-forge does not offer this version."""
    for directory in (Path(server).absolute(), PLACE / server / "bin"):
        if (directory / "redis-server").exists():
            return directory

    if not re.fullmatch(r"(redis|valkey)-[\d.]+", server):
        raise SystemExit(f"grapevine: {server} is no version like redis-8.8, and has no redis-server in it")
    if not shutil.which("micromamba"):
        raise SystemExit(f"grapevine: install micromamba to get {server}")

    package = server.replace("-", "-server=")
    words = ["micromamba", "create", "--yes", "--prefix", PLACE / server, "--channel", "conda-forge", package]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode and "does not exist" not in done.stderr:
        raise SystemExit(done.stderr)
    return None if done.returncode else PLACE / server / "bin"


def link_programs(target: Path, server: Path | None) -> None:
    """Fills `target` with the programs on PATH, except that the peers are only those of `server`."""
    hidden = ("redis-", "valkey-") if server else ("redis-", "valkey-", "memcached")
    on_path = [path for folder in os.get_exec_path() for path in Path(folder).absolute().glob("*")]
    programs = [path for path in on_path if not path.name.startswith(hidden)]
    programs += server.glob("redis-*") if server else []

    target.mkdir()
    for name, path in {path.name: path for path in reversed(programs)}.items():
        (target / name).symlink_to(path)


def run_tests(server: Path | None, tests: list[str], options: list[str]) -> tuple[bool, list[list[str]]]:
    """Returns whether pytest succeeded, and each test's outcome, id and reason."""
    with tempfile.TemporaryDirectory(prefix="grapevine-peers-") as scratch:
        programs, outcomes, chosen = (Path(scratch, name) for name in ("bin", "outcomes.json", "tests"))
        link_programs(programs, server)
        chosen.write_text("\n".join(tests))

        words = [sys.executable, "-m", "pytest", "-q", "-p", "tests.peer_versions", *AS_MAKE_TEST, *options]
        environment = os.environ | {"PATH": str(programs), "GRAPEVINE_OUTCOMES": str(outcomes)}
        done = subprocess.run([*words, f"@{chosen}"], cwd=ROOT, env=environment, check=False)
        rows = json.loads(outcomes.read_text()) if outcomes.exists() else []

    has_compared = server is None or any(outcome == "passed" for outcome, _, _ in rows)
    return done.returncode == 0 and has_compared, rows


def main(words: list[str]) -> int:
    end = words.index("--") if "--" in words else len(words)
    named, options = words[:end], words[end + 1 :]
    servers = {server: install(server) for server in named or SERVERS}

    files = sorted(ROOT.glob("tests/**/test_*.py"))
    candidates = [str(file) for file in files if SIGNS_OF_A_PEER.search(file.read_text())]
    runs = {"none": run_tests(None, candidates, options)}
    tests = [
        test for outcome, test, why in runs["none"][1] if outcome == "skipped" and LACKS_A_PEER.search(why)
    ]
    if not tests:
        raise SystemExit("grapevine: none of the chosen tests uses a peer")
    runs |= {server: run_tests(found, tests, options) for server, found in servers.items() if found}

    for server, (_, rows) in runs.items():
        counts = Counter(outcome for outcome, _, _ in rows)
        print(f"{server}: " + ", ".join(f"{count} {outcome}" for outcome, count in counts.items()))
    for server in sorted(servers.keys() - runs.keys()):
        print(f"{server}: NOT RUN, because conda-forge does not offer it. Name a directory that has it.")
    return 0 if all(is_green for is_green, _ in runs.values()) and runs.keys() >= set(servers) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
