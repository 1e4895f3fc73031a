"""rspamd from Debian. Its Bayes classifier learns each mail in one transaction over hundreds of keys."""

import random
import string
from typing import Final

from tests.frameworks.applications.application import NOT_AS_ROOT, Application, Refused

CONTROLLER_PORT: Final = 11334


class Rspamd(Application):
    unit = "mails learned"

    def start(self) -> None:
        places = [f"--var={name}={self.home}" for name in ("DBDIR", "RUNDIR", "LOGDIR")]
        settings = f"--var=LOCAL_CONFDIR={self.installed}"
        self.serve(CONTROLLER_PORT, *NOT_AS_ROOT, "rspamd", "--no-fork", settings, *places)

    def submit(self, name: str) -> None:
        rng = random.Random(name)
        text = " ".join("".join(rng.choices(string.ascii_lowercase, k=7)) for _ in range(40))
        mail = f"From: a@example.org\nMessage-ID: <{name}@example.org>\nSubject: {name}\n\n{text}\n"
        reply = self.request(CONTROLLER_PORT, "/learnspam", mail.encode())
        if not reply.get("success"):
            raise Refused(str(reply))

    def count_done(self, names: set[str]) -> int:
        """`rspamc stat` shows this counter too, but up to a minute late."""
        return int(self.run("redis-cli", "HGET", "RS", "learns_spam").strip() or 0)
