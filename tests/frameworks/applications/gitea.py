"""Gitea from conda-forge. A new issue passes through a queue before the search finds it."""

import shutil
from itertools import count
from typing import Final

from tests.frameworks.applications.application import NOT_AS_ROOT, PASSWORD, Application

PORT: Final = 3000
ISSUES: Final = "/api/v1/repos/ann/shop/issues"


class Gitea(Application):
    unit = "issues indexed"

    def start(self) -> None:
        settings = shutil.copy(self.installed / "app.ini", self.home)
        gitea = (
            *NOT_AS_ROOT,
            self.installed / "env/bin/gitea",
            "--work-path",
            self.home,
            "--config",
            settings,
        )
        self.serve(PORT, *gitea, "web")

        user = ("--username=ann", f"--password={PASSWORD}", "--email=ann@example.org")
        self.run(*gitea, "admin", "user", "create", *user)
        token = self.run(*gitea, "admin", "user", "generate-access-token", "--username=ann", "--raw")
        self.headers["Authorization"] = f"token {token.split()[-1]}"
        self.request(PORT, "/api/v1/user/repos", {"name": "shop"})

    def submit(self, name: str) -> None:
        self.request(PORT, ISSUES, {"title": name, "body": "grapes"})

    def count_done(self, names: set[str]) -> int:
        found: set[str] = set()
        pages = count(1)
        while issues := self.request(PORT, f"{ISSUES}?q=grapes&page={next(pages)}"):
            found.update(each["title"] for each in issues)
        return len(names & found)
