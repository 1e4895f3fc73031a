"""Real task queues as a load. Each runs its producer and its worker in one child process."""

import os
import select
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.harness.load import LoadFailed
from deploy.local.spawn import last_line

HERE: Final = Path(__file__).parent
TURN_S_MAX: Final = 120.0


@dataclass(frozen=True, slots=True)
class JobQueue:
    """A library's load. `check` succeeds if the library is installed, and `remedy` says how to install it."""

    title: str
    argv: tuple[str, ...]
    check: tuple[str, ...]
    remedy: str

    def is_installed(self) -> bool:
        if shutil.which(self.check[0]) is None:
            return False
        return subprocess.run(self.check, cwd=HERE, capture_output=True, check=False).returncode == 0

    @contextmanager
    def working(self, url: str) -> Iterator[Callable[[int], None]]:
        """A function that runs a number of jobs to their end. It raises LoadFailed if one fails."""
        with (
            tempfile.NamedTemporaryFile() as log,
            subprocess.Popen(
                self.argv,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env={**os.environ, "REDIS_URL": url},
            ) as child,
        ):

            def run(count: int) -> None:
                assert child.stdin is not None
                assert child.stdout is not None
                with suppress(BrokenPipeError):  # the missing answer below reports it
                    child.stdin.write(b"%d\n" % count)
                answered, _, _ = select.select([child.stdout], [], [], TURN_S_MAX)
                if not answered or child.stdout.readline() != b"done\n":
                    raise LoadFailed(f"{self.title} did not finish: {last_line(Path(log.name))}")

            try:
                yield run
            finally:
                child.kill()


JOB_QUEUES: Final = {
    "celery": JobQueue(
        "a Celery job with its result",
        # Without -P, the files of this folder would hide modules of the same names.
        (sys.executable, "-P", str(HERE / "celery_jobs.py")),
        (sys.executable, "-P", "-c", "import celery, redis"),
        "pip install celery redis",
    ),
    "bullmq": JobQueue(
        "a BullMQ job",
        ("node", str(HERE / "bullmq_jobs.cjs")),
        ("node", "-e", "require.resolve('bullmq'); require.resolve('ioredis')"),
        "npm install --prefix DIR bullmq ioredis, and set NODE_PATH=DIR/node_modules",
    ),
}
