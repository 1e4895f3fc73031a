"""Changes several users as one change, although each takes a vote of its own.

Without a majority, the first votes cannot be taken back. So a batch that may have begun waits, and goes on.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

import trio

from gossip.register import ChangeRefused, NoMajority

RETRY_S: Final = 0.25
WAITING: Final = "not applied: an ACL LOAD or DELUSER still waits for a majority. See grapevine status"

type Decide = Callable[[str, Callable[[str | None], str]], Awaitable[str | None]]

log = logging.getLogger("grapevine.acl")


class UserBatch:
    """One ACL LOAD or ACL DELUSER.

    Args:
        changes: the new rules by name; '' deletes a user.
        known: the decided rules when the command came.
        is_withdrawn: asked after a wait: whether the owner has edited this user's line since.
    Attributes:
        replaced: the rules before each vote that has passed; None for a user that was never decided.
        has_begun: a vote has passed, or may have.
        has_waited: it has lost its majority on the way.
        overtaken: the users that another command has changed meanwhile. They stay so, as that may have been
            a revocation. A deletion is never overtaken.
    """

    def __init__(
        self,
        changes: Mapping[str, str],
        known: Mapping[str, str],
        is_withdrawn: Callable[[str], bool] = lambda _name: False,
    ) -> None:
        self._is_withdrawn = is_withdrawn
        self._changes = changes
        self._known = known
        self.replaced: dict[str, str | None] = {}
        self.has_begun = False
        self.has_waited = False
        self.overtaken: set[str] = set()

    async def run(self, decide: Decide) -> None:
        """Takes all votes. `decide` takes one, and returns the user's former rules.

        Raises:
            NoMajority: nothing has changed, or the outcome of the only vote is unknown.
            ChangeRefused: the text says whether anything has changed.
        """
        for name in self._changes:
            while name not in self.replaced:
                if self.has_waited and self._changes[name] and self._is_withdrawn(name):
                    self.overtaken.add(name)
                    break
                await self._try_vote(name, decide)

    def check_complete(self) -> None:
        """Raises ChangeRefused if a user was overtaken. It logs that too, as the client may have left."""
        if self.overtaken:
            text = (
                f"the change of users is applied, except to {', '.join(sorted(self.overtaken))}: another"
                " command or an edit came first while this one waited for a majority. Check ACL LIST"
            )
            log.warning("%s", text)
            raise ChangeRefused(text)

    async def _try_vote(self, name: str, decide: Decide) -> None:
        try:
            before = await decide(name, partial(self._rules_for, name))
        except ChangeRefused as error:
            if not self.has_begun:
                raise
            raise ChangeRefused(f"stopped after {self._progress}, so send it again: {error}") from None
        except NoMajority as error:
            self.has_begun |= error.unknown
            if not self.has_begun or len(self._changes) == 1:
                raise
            if not self.has_waited:
                log.warning("a change waits for a majority after %s: %s", self._progress, error)
            self.has_waited = True
            await trio.sleep(RETRY_S)
        else:
            self.has_begun = True
            self.replaced[name] = self._known.get(name) if self.has_waited else before  # that may be ours

    def _rules_for(self, name: str, present: str | None) -> str:
        wanted = self._changes[name]
        if (
            wanted
            and self.has_waited
            and present is not None
            and present not in (wanted, self._known.get(name))
        ):
            self.overtaken.add(name)
            return present

        self.overtaken.discard(name)
        return wanted

    @property
    def _progress(self) -> str:
        return f"{len(self.replaced)} of {len(self._changes)} users"
