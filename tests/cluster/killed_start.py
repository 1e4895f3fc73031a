"""Kills all processes of `grapevine up` just before each step with which its launcher moves data."""

import itertools
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.cluster.local import kill_leftovers
from tests.cluster.two_versions import ENVIRONMENT, LIMIT_S, NEW

# It ends at the step with this number, or else with the status 7 as soon as the cluster is ready.
LAUNCHER = r"""
import os, re, signal
from pathlib import Path
STEP = re.compile(r"imports.json|cluster.opened|taken-over|dump.rdb|appendonly|redis-dump|data-history")
launcher, steps_left = os.getpid(), int(sys.argv.pop(1))

def family(pid):
    try:
        os.kill(pid, signal.SIGSTOP * (pid != launcher))
        lists = [each.read_text() for each in Path(f"/proc/{pid}/task").glob("*/children")]
    except OSError:
        return []
    return [each for child in " ".join(lists).split() for each in (int(child), *family(int(child)))]

def end(status):
    for pid in family(launcher):
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
    os._exit(status)

def watch(event, args):
    global steps_left
    if event in ("os.rename", "os.link", "os.remove") and os.getpid() == launcher:
        if STEP.search(str(args[:2])) and os.path.exists(args[0]) and "grapevine-restore" not in str(args):
            steps_left -= 1
            if not steps_left:
                end(9)

async def ready(*_):
    end(7)

sys.addaudithook(watch)
import deploy.local.startup
deploy.local.startup.report_ready = ready
from deploy.cli import main
sys.exit(main(sys.argv[1:]))
"""


def killed_starts(home, words, at_least):
    """Yields after each kill. `home` has all files, and returns to its present state before each start."""
    directory = Path(words[words.index("--dir") + 1])
    with tempfile.TemporaryDirectory() as scratch:
        saved = shutil.copytree(home, Path(scratch, "saved"), symlinks=True)
        for step in itertools.count(1):
            argv = NEW.program(LAUNCHER, *map(str, (step, *words)))
            done = subprocess.run(
                argv, capture_output=True, text=True, env=ENVIRONMENT, timeout=LIMIT_S, check=False
            )
            assert done.returncode in (7, 9), done.stdout + done.stderr
            print(f"step {step}:", done.stdout)  # for the report of a failure
            yield

            if done.returncode == 7:
                assert step > at_least
                return
            kill_leftovers(directory)
            shutil.rmtree(home)
            shutil.copytree(saved, home, symlinks=True)
