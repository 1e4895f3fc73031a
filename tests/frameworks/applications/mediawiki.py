"""MediaWiki from Debian. Each edit queues a job, which adds a line to the recent changes."""

import sqlite3
from contextlib import closing
from typing import Final

from tests.frameworks.applications.application import PASSWORD, Application

SCRIPTS: Final = "/usr/share/mediawiki/maintenance"


class MediaWiki(Application):
    unit = "jobs run"

    def start(self) -> None:
        settings = self.home / "LocalSettings.php"
        self.environment["MW_CONFIG_FILE"] = str(settings)
        places = (f"--dbpath={self.home}", f"--confpath={self.home}", "--server=http://127.0.0.1")
        self.run("php", f"{SCRIPTS}/install.php", "--dbtype=sqlite", *places, "--pass", PASSWORD, "W", "Ann")
        with settings.open("a") as file:
            print(f"require '{self.installed}/redis.php';", file=file)
            print(f"$wgCacheDirectory = '{self.home}';", file=file)
            print(f"$wgDebugLogGroups['exception'] = '{self.home}/exception.log';", file=file)

    def submit(self, name: str) -> None:
        self.run("php", f"{SCRIPTS}/edit.php", name, text=f"[[Category:{name}]]")

    def count_done(self, names: set[str]) -> int:
        self.run("php", f"{SCRIPTS}/runJobs.php")
        with closing(sqlite3.connect(self.home / "my_wiki.sqlite")) as database:
            rows = database.execute("SELECT rc_title FROM recentchanges WHERE rc_source = 'mw.categorize'")
            return len(names & {title.lower() for (title,) in rows})
