"""Ray from PyPI. Its control store keeps its tables in Redis, from which a new head recovers them."""

import os
import secrets
import signal
from typing import Final

from tests.frameworks.applications.application import Application, listens
from tests.support.waiting import wait_until

PORT: Final = 6500  # Ray's own default is that of Redis
TOKEN: Final = secrets.token_hex()  # Ray starts no head without one


class Ray(Application):
    unit = "results kept"
    reconnects = False

    def start(self) -> None:
        self.environment |= {"RAY_REDIS_ADDRESS": "127.0.0.1:6379", "RAY_TMPDIR": str(self.home)}
        self.environment["RAY_AUTH_TOKEN"] = TOKEN
        self.environment["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # it then seeks no outside address
        self._head = self.serve(
            PORT, self.installed / "venv/bin/ray", "start", "--head", "--block", f"--port={PORT}",
            "--num-cpus=1", "--object-store-memory=80000000", "--include-dashboard=false",
            "--disable-usage-stats",
        )  # fmt: skip

    def submit(self, name: str) -> None:
        self._drive(name)

    def count_done(self, names: set[str]) -> int:
        return len(names & set(self._drive().split()))

    def restart(self) -> None:
        os.killpg(self._head.pid, signal.SIGKILL)
        self._head.wait()
        wait_until(lambda: not listens(PORT), "the end of the head")
        self.start()

    def _drive(self, *words: str) -> str:
        return self.run(self.installed / "venv/bin/python", self.installed / "driver.py", *words)
