"""The search stacks, each beside a Celery queue in the same database. Both have their default settings.

A stack's program keeps its connections through all events. It stores a document for each name that it reads,
and answers every line, also an empty one, with the names that its search finds, or with null
if the server has closed a connection meanwhile.
"""

import json
import subprocess
import sys
from pathlib import Path
from select import select
from typing import Final

from celery import Celery
from celery.result import AsyncResult

from tests.frameworks.applications.application import LIMIT_S, Application, Disconnected, Refused

HERE: Final = Path(__file__).resolve().parent
QUEUE: Final = Celery(broker="redis://", backend="redis://")
# The folder and the program of each stack.
STACKS: Final = {
    "redisvl": ("python_search", "redisvl_app.py"),
    "langchain": ("python_search", "langchain_app.py"),
    "langchain-js": ("node_search", "langchain_app.js"),
    "langgraph": ("python_search", "langgraph_app.py"),
    "llama-index": ("python_llama_index", "llama_index_app.py"),
    "mem0": ("python_mem0", "mem0_app.py"),
    "redis-om": ("python_search", "redis_om_app.py"),
    "redis-om-js": ("node_search", "redis_om_app.js"),
}


@QUEUE.task
def shout(name: str) -> str:
    return name.upper()


class SearchStack(Application):
    unit = "documents found and jobs run"

    def __init__(self, program: str, installed: Path, home: Path) -> None:
        super().__init__(installed, home)
        is_python = program.endswith(".py")
        runner = (installed / "venv/bin/python", "-P") if is_python else ("node",)
        driver = HERE / ("stack_driver.py" if is_python else "stack_driver.mjs")
        self._words = (*runner, driver, installed / program)
        self._jobs: dict[str, AsyncResult] = {}

    def start(self) -> None:
        self.environment |= {"REDIS_PORT": "6379", "REDIS_MODE": "single", "PYTHONPATH": str(HERE.parents[2])}
        self.spawn("celery", sys.executable, "-m", "celery", "-A", f"{__name__}:QUEUE", "worker", "-c", "1")
        self._begin_stack()

    def submit(self, name: str) -> None:
        if name not in self._ask(name):
            raise Refused(f"the search does not find {name}")
        self._jobs[name] = shout.delay(name)

    def count_done(self, names: set[str]) -> int:
        return sum(self._jobs[name].result == name.upper() for name in names & self._ask(""))

    def restart(self) -> None:
        """The new program finds its index, and must accept it."""
        self._stack.kill()
        self._stack.communicate()
        self._begin_stack()

    def _begin_stack(self) -> None:
        with (self.home / "stack.log").open("ab") as log:
            self._stack = subprocess.Popen(
                self._words, env=self.environment, cwd=self.home, stdin=subprocess.PIPE,
                stdout=subprocess.PIPE, stderr=log, text=True,
            )  # fmt: skip

    def _ask(self, line: str) -> set[str]:
        print(line, file=self._stack.stdin, flush=True)
        is_ready = select([self._stack.stdout], [], [], LIMIT_S)[0]
        if not (is_ready and (answer := self._stack.stdout.readline())):
            raise Refused("the stack's program does not answer")
        if (names := json.loads(answer)) is None:
            raise Disconnected(f"a closed connection has interrupted {line or 'the search'}")
        return set(names)
