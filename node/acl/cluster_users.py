"""Cluster-wide ACL users. A change at any member is decided by vote and reaches all members, including later
ones.

    ACL SETUSER, DELUSER, LOAD  ──>  register `user/NAME`  ──>  gossip  ──>  every member's Users

The register holds the rules as ACL LIST shows them, so passwords are hashed. A user from a member's
configuration is valid until the cluster decides on a user of that name. After some thousand names, new users
share registers (user_lists.py).

The register holds all permissions of a user with database rules in one word, so that a reader which skips
unknown rules allows it nothing: `on #hash with-databases:OWN;SELECTOR;...`, each part percent-encoded.

A member that starts or joins may have missed decisions. Its users are unconfirmed until it has exchanged its
state with another member, and its client ports wait for that.
"""

from __future__ import annotations

import logging
import random
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from operator import ne
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote

import trio

from client.login import MEMBER_USER, WAY_BACK_PREFIX, acting_as
from gossip.chunked_table import changed_names
from gossip.proposal import VALUE_BYTES_MAX
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import USER_PREFIX
from node.acl.member_login import ALL_RIGHTS, is_own, login_problem
from node.acl.recent_changes import RecentChanges
from node.acl.rules import Account, CommandCatalogue, RuleError, as_selector, has_blanks, joined_selectors
from node.acl.user_batch import WAITING, UserBatch
from node.acl.user_lines import RULE_FOR_ABSENT, lines_by_name
from node.acl.user_lists import all_users, list_of, read_list, register_of, with_user
from node.acl.users import DEFAULT, NO_DEFAULT, NO_SPACES, requirepass_rules
from node.config.config_file import split_rules
from node.engine.memory.checkpoints import when_open
from node.engine.requests.reply import OK, Reply
from node.engine.sockets.connections import count_as_local
from node.network.inquiry import SILENT, KeptConnections, ask_members, is_unchanged
from node.network.shown_topology import shown_topology

if TYPE_CHECKING:
    from gossip.service import Service
    from gossip.votes import Plain
    from node.acl.users import Users

_NAME_CHARACTERS_MAX: Final = 100
_DELETIONS_MAX: Final = 4_096  # in one command: each takes a vote, also that of an unknown name
_RULES_BYTES_MAX: Final = VALUE_BYTES_MAX - 512  # leaves room for the name
CONFIRM_S: Final = 2.0  # then the ports open anyway: an operator must be able to reach a member that is alone
RETRY_S: Final = 0.25
CATCH_UP_S: Final = 3.0  # the first member to answer may have been away, too
SHARE_S: Final = 0.5  # per member: the members' user is proposed within this, so that few propose at once
CHECK_MS: Final = 2_000  # for a member's answer about its login or its users
_LIMITED: Final = "with-databases:"

log = logging.getLogger("grapevine.acl")


class ClusterUsers:
    """Create it before the service runs, and start `run` as a task afterwards.

    Args:
        searches: the process looks for its cluster by itself (a pod), and may meet other newcomers first.
    """

    def __init__(self, users: Users, service: Service, *, searches: bool = False) -> None:
        self._users = users
        self._service = service
        self._searches = searches
        self._registers: Mapping[str, str] = {}
        self._known: Mapping[str, str] = {}  # the rules by user, as applied
        self._cluster_id = service.cluster_id
        self._exchanged = False
        self._confirmed = trio.Event()
        self._caught_up_s = 0.0
        self._logged_problem = ""
        self._loading = trio.Lock()
        self._batches: set[UserBatch] = set()
        self._recent = RecentChanges()
        self._connections = KeptConnections()
        users.cluster = self
        users.set_unconfirmed(True)
        service.on_exchange = lambda: when_open(self._on_exchange)

    @property
    def catalogue(self) -> CommandCatalogue:
        return self._users.catalogue

    @property
    def is_half_changed(self) -> bool:
        """Whether a change of several users has lost its majority, and is not complete yet."""
        return any(each.has_waited for each in self._batches)

    async def wait_confirmed(self) -> None:
        """Returns when clients may connect: the users are known, or CONFIRM_S has passed."""
        self.apply_register()
        with trio.move_on_after(CONFIRM_S):
            await self._confirmed.wait()
            return
        log.warning(
            "this member has not reached its cluster yet and may not know all users: until then, %s",
            "the password of masterauth replaces `nopass`"
            if self._users.contains_password
            else "only clients of this machine get in without a password",
        )

    def _on_exchange(self) -> None:
        self._exchanged = True
        self.apply_register(late=trio.current_time() < self._caught_up_s)

    def apply_register(self, *, late: bool = False) -> None:
        """Applies the decided users. `late`: the cluster may have decided them long ago."""
        moved = self._cluster_id != self._service.cluster_id
        self._cluster_id = self._service.cluster_id
        behind = moved or not self._confirmed.is_set()
        self._apply(late=late or behind, moved=moved)
        if behind:
            self._caught_up_s = trio.current_time() + CATCH_UP_S
        if not self._confirmed.is_set() and self._is_informed():
            self._confirmed.set()
            self._users.set_unconfirmed(False)
            self._admit_members()

    def _is_informed(self) -> bool:
        service = self._service
        topology = service.topology
        if self._searches and not topology.ranges():
            return False
        joins = bool(service.seeds) and len(topology.members) == 1
        in_every_majority = service.id in topology.voters and len(topology.voters) <= 2
        return self._exchanged or (in_every_majority and not joins)

    def _apply(self, *, late: bool, moved: bool) -> None:
        put = self._users.correct if late else self._users.put
        registers = self._service.topology.users
        if registers is self._registers:
            return

        decided = all_users(registers)
        changed = changed_names(self._known, decided, ne)
        has_lost = len(self._known) + sum(name not in self._known for name in changed) > len(decided)
        if has_lost and not moved:  # a list may have forgotten a deletion that this member has missed
            lost = self._known.keys() - decided.keys() - self._registers.keys()
            self._users.remove(name for name in lost if self._known[name])
        self._registers = registers

        for name in changed:
            self._note_change(name, is_deleted=not decided[name])
            if decided[name]:
                put(self._account(name, decided[name]))
            else:
                self._users.remove([name])

        if changed or has_lost:
            self._service.save_soon()  # a start after a kill must not admit by the older rules
        if has_lost or len(decided) != len(self._known):
            self._users.decided = frozenset(decided)
        self._known = decided
        self._users.return_to_member_user()

    def _note_change(self, name: str, *, is_deleted: bool) -> None:
        former = self._users.accounts.get(name)
        if former is not None or not is_deleted:
            self._recent.note(former or self._users.new_account(name), trio.current_time())

    async def run(self) -> None:
        """Applies the cluster's decisions as they arrive, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._retry_exchange)
            nursery.start_soon(self._share_member_user)
            nursery.start_soon(self._connections.run)
            while True:
                version = self._service.topology.version
                self.apply_register()
                self._log_login_problem()
                self._admit_members()
                await self._service.wait_changed(version)

    def _admit_members(self) -> None:
        """Protected mode must not part the members. Their machines get in at their own ports anyway."""
        members = self._service.topology.members
        others = members.values() if self._confirmed.is_set() else ()
        count_as_local({members[self._service.id].host, *(each.host for each in others if each.usable)})

    def info_fields(self) -> list[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        shown_topology(self._service)
        return [("grapevine_login_problem", self._login_problem())]

    def _login_problem(self) -> str:
        members = self._service.topology.members
        if len(members) == 1:
            return ""
        return self._users.member_login_problem(replicates=members[self._service.id].kind == "node")

    def _log_login_problem(self) -> None:
        if (problem := self._login_problem()) and problem != self._logged_problem:
            log.warning("this member's next login at another member will fail: %s", problem)
        self._logged_problem = problem

    async def _share_member_user(self) -> None:
        """Has the cluster store the members' own user, for members that do not define it themselves."""
        service, users = self._service, self._users

        def is_due() -> bool:
            formed = self._confirmed.is_set() and bool(service.topology.ranges())
            return formed and users.defines_member_user

        def change(present: str | None) -> str:
            if present is None and MEMBER_USER not in users.accounts:
                raise ChangeRefused("this member does not have that user")
            return _register_value(users.accounts[MEMBER_USER]) if present is None else present

        while users.defines_member_user:
            if not is_due():
                await service.wait_changed(service.topology.version)
                continue
            await trio.sleep(random.uniform(RETRY_S, SHARE_S * len(service.topology.members)))
            if is_due():
                try:
                    await self._decide(MEMBER_USER, change)
                except (ChangeRefused, NoMajority) as error:
                    log.info("the cluster does not have the user %s yet: %s", MEMBER_USER, error)

    async def _retry_exchange(self) -> None:
        """Retries the first state exchange: its peers may all be down, and gossip's next one is far off."""
        service = self._service
        while True:
            await trio.sleep(RETRY_S)
            if self._exchanged or self._confirmed.is_set():
                return
            members = service.topology.members.values()
            if others := [each.id for each in members if each.usable and each.id != service.id]:
                service.exchange_soon(random.choice(others))

    async def set_user(self, name: str, rules: Sequence[str]) -> bool:
        """ACL SETUSER for all members. Returns False if it has needed no vote, as all have that user already.

        Raises:
            ChangeRefused: the rules are invalid.
            NoMajority: see Service.propose.
        """
        check_name(name)
        # Even a refused proposal takes a register, so refuse a wrong rule before. Removals need the user.
        self._with_rules(
            self._users.new_account(name), [rule for rule in rules if rule[:1] not in ("<", "!")]
        )
        if name == MEMBER_USER:
            with suppress(RuleError):  # we may lack the password to remove; the vote has the newest user
                account = self._users.account_to_change(name)
                await self._ask_members(
                    name, _register_value(account.changed(joined_selectors(rules), self.catalogue))
                )

        known = self._users.accounts.get(name) or self._users.new_account(name)

        def change(present: str | None) -> str:
            if present and any(self._leads_to(each, rules, present) for each in (known, self._former(name))):
                return present  # a second run would repeat a selector, or miss the password to remove
            return self._changed(name, rules, present)

        needs_vote = not await self._changes_nothing(name, change)
        if needs_vote:
            await self._decide(name, change)
        if self._leads_to(self._former(name), rules, self._known.get(name, "")):
            self._recent.forget(name)
        return needs_vote

    async def _changes_nothing(self, name: str, change: Callable[[str | None], str]) -> bool:
        """Whether `change` leaves the user as it is, and every member confirms that we have the newest."""
        self.apply_register()
        present = self._known.get(name)
        try:
            if not present or change(present) != present:
                return False
        except ChangeRefused:  # the vote may find a newer user, which it fits
            return False

        return await self._are_newest([name])

    async def are_deleted(self, names: Sequence[str]) -> bool:
        """Whether `delete` would change nothing and count 0, as every member knows of these deletions."""
        self.apply_register()
        are_gone = all(self._known.get(name) == "" and self._former(name) is None for name in names)
        return are_gone and len(names) <= _DELETIONS_MAX and await self._are_newest(names)

    async def _are_newest(self, names: Sequence[str]) -> bool:
        """Whether every member confirms that these users stand as we know them."""
        lists = map(list_of, names)  # a list overrides a user's own register
        registers = [USER_PREFIX + each for each in dict.fromkeys([*names, *lists])]
        with acting_as(self._users.member_login):
            return await is_unchanged(self._service, registers, (), self._connections)

    def _former(self, name: str) -> Account | None:
        """See recent_changes.py. A router stands for the cluster, so its clients ask no other member."""
        is_node = self._service.topology.members[self._service.id].kind == "node"
        return self._recent.former(name, trio.current_time()) if is_node else None

    def _leads_to(self, account: Account | None, rules: Sequence[str], decided: str) -> bool:
        """Whether these rules make the decided user out of this account."""
        try:
            return account is not None and _register_value(self._with_rules(account, rules)) == decided
        except ChangeRefused:
            return False

    async def delete(self, names: Sequence[str]) -> Reply:
        """ACL DELUSER for all members. Returns the number of users deleted.

        A name that this member does not know is deleted too. Another member may have just created it, or
        have it in its own configuration.
        """
        if DEFAULT in names:
            raise ChangeRefused(NO_DEFAULT)
        if len(set(names)) > _DELETIONS_MAX:
            raise ChangeRefused(f"ACL DELUSER takes at most {_DELETIONS_MAX} users in a cluster: split it")
        if MEMBER_USER in names:
            self._check_member_user(None)
            await self._ask_members(MEMBER_USER, "")
        for name in names:
            if name in self._users.accounts:
                check_name(name)

        here = self._users.accounts.keys() & names
        batch = UserBatch(dict.fromkeys(filter(_fits_register, names), ""), self._known)
        await self._decide_all(batch)
        batch.check_complete()

        count = 0
        for name, rules in batch.replaced.items():
            count += name in here if rules is None else bool(rules) or self._former(name) is not None
            self._recent.forget(name)
        return count

    async def check_password(self, password: str) -> None:
        """Raises ChangeRefused if this `requirepass` would lock a member out."""
        default = self._with_rules(self._users.accounts[DEFAULT], requirepass_rules(password))
        await self._ask_members(DEFAULT, _register_value(default))

    async def load(self) -> Reply:
        """ACL LOAD for all members, from this one's file. Every check comes before the first vote.

        Raises:
            ChangeRefused, NoMajority: the text says whether anything has changed.
        """
        if self.is_half_changed:  # a client's retries would take all places for jobs
            raise ChangeRefused(WAITING)

        users = self._users
        async with self._loading:
            try:
                lines, accounts = users.read_file()
                changes = self._changes_to(users.with_default(accounts), lines)
                for name in changes.keys() & {DEFAULT, users.member_login.user}:
                    await self._ask_members(name, changes[name])
            except RuleError as reason:
                raise ChangeRefused(str(reason)) from None

            batch = UserBatch(changes, self._known, partial(self._is_edited, lines))
            marked: list[str] = []
            with _recording():
                marked = users.record_unfinished(changes, lines)
            try:
                await self._decide_all(batch)
            except ChangeRefused, NoMajority:
                if not batch.has_begun:
                    with _recording():
                        users.record_refused(marked, lines)
                raise

            with _recording():
                users.record_file(lines)
                if skipped := changes.keys() - batch.replaced.keys():
                    users.record_unfinished(skipped, lines)
            await self.wait_known(changes)
            batch.check_complete()
        return OK

    def _is_edited(self, lines: Sequence[str], name: str) -> bool:
        """Whether the aclfile no longer says of this user what these lines do."""
        try:
            return lines_by_name(self._users.read_file()[0]).get(name) != lines_by_name(lines).get(name)
        except RuleError:  # an edit is under way
            return True

    def _changes_to(self, accounts: Mapping[str, Account], lines: Sequence[str]) -> dict[str, str]:
        """The values of the registers that give all members these users. Deletions come first."""
        users = self._users
        present = {name: _register_value(each) for name, each in users.accounts.items()}
        deleted = sorted(present.keys() - accounts.keys() - {MEMBER_USER})
        changes = {name: "" for name in deleted if not name.startswith(WAY_BACK_PREFIX)}

        # Without a vote, a process that restarts must make the same user from its line.
        loaded = users.loaded_by_all()
        old = lines_by_name(loaded or ())
        new = lines_by_name(lines)
        for name, account in accounts.items():
            is_common = name in users.decided or (loaded is not None and old.get(name) == new.get(name))
            if name != MEMBER_USER and not (is_common and present.get(name) == _register_value(account)):
                changes[name] = self._checked_value(account)

        for name, value in changes.items():
            check_name(name)
            if len(value.encode()) > _RULES_BYTES_MAX:
                raise ChangeRefused(
                    f"the rules of the user {name} exceed {_RULES_BYTES_MAX} bytes: shorten them"
                )
        return changes

    async def _decide_all(self, batch: UserBatch) -> None:
        self._batches.add(batch)
        try:
            await batch.run(self._decide)
        finally:
            self._batches.remove(batch)

    async def wait_known(self, names: Iterable[str]) -> None:
        """Returns when the other members know what we know of these users. A silent one learns it later."""
        service = self._service
        registers = {register_of(name, service.topology.users) for name in filter(_fits_register, names)}
        versions = [f"{service.decided_version(USER_PREFIX + each)}:{each}" for each in registers]
        if versions:
            with acting_as(self._users.member_login):
                await ask_members(service, ["USERS", *versions], len(versions), CHECK_MS)

            # `grapevine up` learns from the state files which edits need a vote.
            with trio.move_on_after(CHECK_MS / 1000):  # our disk may be full
                await service.save()

    def count_known(self, versions: Iterable[str]) -> int:
        """How many `VERSION:REGISTER` of `wait_known` are in force here. Raises ValueError."""
        self.apply_register()
        parts = (each.partition(":") for each in versions)
        return sum(self._service.decided_version(USER_PREFIX + name) >= int(text) for text, _, name in parts)

    async def _decide(self, name: str, change: Callable[[str | None], str]) -> str | None:
        """Changes a user's rules by vote. Returns the old ones: '' if deleted, None if never decided."""
        registers = self._service.topology.users
        register = register_of(name, registers)
        made: dict[str, str | None] = {}  # the rules that we have proposed, and those that they replace
        before: str | None = None

        def change_register(value: Plain) -> Plain:
            nonlocal before
            text = None if value is None else str(value)
            present = text if register == name else read_list(text or "").get(name, registers.get(name))
            if present is not None and present in made:  # our earlier attempt was decided after all
                before = made[present]
                return value
            rules = change(present)
            made[rules] = before = present
            if register == name:
                return rules
            return with_user(text or "", name, rules, lasting={*registers, *self._users.configured})

        await self._service.propose(USER_PREFIX + register, change_register)
        self.apply_register()
        return before

    def _changed(self, name: str, rules: Sequence[str], present: str | None) -> str:
        known = self._users.account_to_change(name) if present is None else self._account(name, present)
        account = self._with_rules(known, rules)
        if name == DEFAULT and not account.nopass and not self._users.contains_password:
            raise ChangeRefused(
                "members could not log in to each other: on every member, CONFIG SET masterauth to the"
                " new password first"
            )
        if name == MEMBER_USER:
            self._check_member_user(account)
        return self._checked_value(account)

    def _checked_value(self, account: Account) -> str:
        """Raises ChangeRefused if a register cannot hold the user."""
        if account.has_blank_argument:
            raise ChangeRefused("in a cluster, the first argument in a rule cannot contain spaces")
        value = _register_value(account)
        if not _is_text(value):
            raise ChangeRefused("in a cluster, the patterns of keys and channels must be UTF-8")
        return value

    def problem_with(self, rules: str, name: str = MEMBER_USER) -> str:
        """Why this user must not get these rules, as far as this member goes; '' if it may.

        Args:
            rules: as in the register; '' for a deletion.
        Raises:
            RuleError: they are malformed.
        """
        changed = self._account(name, rules) if rules else None
        if name == MEMBER_USER:
            return self._member_user_problem(changed)
        return self._users.login_problem_with(name, changed)

    def _member_user_problem(self, changed: Account | None) -> str:
        """Whether a change of the members' own user would lock this member out, or restrict it."""
        login, present = self._users.member_login, self._users.accounts.get(MEMBER_USER)
        if not is_own(login) or present is None or login_problem(login, present):
            return ""
        problem = login_problem(login, changed)
        full = Account(MEMBER_USER).changed(ALL_RIGHTS, self.catalogue).permissions[0].describe()
        if changed and present.permissions[0].describe() == full != changed.permissions[0].describe():
            problem = problem or "it needs all permissions"
        return problem

    def _check_member_user(self, changed: Account | None) -> None:
        if problem := self._member_user_problem(changed):
            raise _locked_out(MEMBER_USER, "this one", problem)

    async def _ask_members(self, name: str, rules: str) -> None:
        """Raises ChangeRefused if a member that answers has a `problem_with` these rules."""
        if problem := self.problem_with(rules, name):
            raise _locked_out(name, "this one", problem)

        words = ["CHECK-LOGIN", rules] if name == MEMBER_USER else ["CHECK-LOGIN", rules, name]
        until_s = trio.current_time() + CHECK_MS / 1000
        while True:
            with acting_as(self._users.member_login):
                answers = await ask_members(self._service, words, 0, CHECK_MS)
            for member, answer in answers:
                if not isinstance(answer, str) and answer:
                    raise _locked_out(name, f"{member.host}:{member.port}", answer[name])

            # A member refuses our login until it has heard of the password that we have just changed to.
            is_missing = any(member.usable and answer == SILENT for member, answer in answers)
            if not is_missing or trio.current_time() >= until_s:
                return
            await trio.sleep(RETRY_S)

    def _with_rules(self, account: Account, rules: Sequence[str]) -> Account:
        try:
            return account.changed(joined_selectors(rules), self._users.catalogue)
        except RuleError as reason:
            raise ChangeRefused(str(reason)) from None

    def _account(self, name: str, rules: str) -> Account:
        """Builds an account from decided rules. It skips commands that only a newer member knows."""
        account = self._users.new_account(name)
        for rule in ["reset", *_rules_of(RULE_FOR_ABSENT.sub("", rules))]:
            try:
                account = account.changed([rule], self._users.catalogue)
            except RuleError as reason:
                log.warning("user %s: %s", name, reason)
        return account


def _locked_out(user: str, member: str, problem: str) -> ChangeRefused:
    return ChangeRefused(
        f"the members log in to each other as {user}, and {member} could not afterwards: {problem}."
        " Change masteruser or masterauth on every member first"
    )


def _fits_register(name: str) -> bool:
    return not has_blanks(name) and len(name) <= _NAME_CHARACTERS_MAX and _is_text(name)


def check_name(name: str) -> None:
    """Raises ChangeRefused unless a cluster can have a user of this name."""
    if has_blanks(name):
        raise ChangeRefused(NO_SPACES)
    if not _fits_register(name):
        raise ChangeRefused(
            f"a user's name has at most {_NAME_CHARACTERS_MAX} characters of UTF-8 in a cluster"
        )


def _is_text(text: str) -> bool:
    """Whether a client's bytes were UTF-8. The cluster bus carries nothing else."""
    return re.search("[\ud800-\udfff]", text) is None


@contextmanager
def _recording() -> Iterator[None]:
    """A record that cannot be written must not hold up a revocation."""
    try:
        yield
    except (OSError, RuleError) as error:
        log.warning("cannot record ACL LOAD, so check ACL LIST after the next start: %s", error)


def _register_value(account: Account) -> str:
    if all(each.databases is None for each in account.permissions):
        return account.describe()
    parts = (
        quote(each.describe(), safe="*&+@=,:|{}", errors="surrogateescape") for each in account.permissions
    )
    return f"{account.login_rules} {_LIMITED}{';'.join(parts)}"


def _rules_of(value: str) -> list[str]:
    """The rules in a register."""
    rules = []
    for word in joined_selectors(split_rules(value)):
        if word.startswith(_LIMITED):
            own, *selectors = (
                unquote(part, errors="surrogateescape") for part in word[len(_LIMITED) :].split(";")
            )
            rules += [*split_rules(own), *map(as_selector, selectors)]
        else:
            rules.append(word)
    return rules
