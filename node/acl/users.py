"""The ACL users of one process. Changed rules apply at once.

    configuration, aclfile, ACL SETUSER  ──>  Account (rules.py)  ──>  the engine's User: sessions refer to it

The engine keeps the same object for a changed user, so open connections obey the new rules from their next
command on.
"""

from __future__ import annotations

import errno
import hmac
import logging
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.login import MEMBER_USER, Login
from client.resp import as_bytes
from node.acl.log import AUTH, AclLog
from node.acl.member_login import (
    ALL_RIGHTS,
    FOR_REPLICATION,
    configured_login,
    is_own,
    login_problem,
    password_rule,
)
from node.acl.rules import Account, CommandCatalogue, RuleError, has_blanks, joined_selectors, password_digest
from node.acl.tokens import TOKEN_MARK, BadToken, check_token, read_keys
from node.acl.user_batch import WAITING
from node.acl.user_lines import OF_SHARDS, lines_by_name, read_aclfile, read_users
from node.acl.users_record import UsersRecord, read_users_record, write_users_record
from node.config.config import ConfigError
from node.config.config_file import ConfigFile, UnreadableFile, split_rules
from node.config.rate_limits import RATE_LIMITS, read_limits, unknown_user_warnings
from node.config.siblings import Siblings
from node.engine.reports.kept import keep_until_changed
from node.engine.requests.acl import User
from node.engine.requests.metering import reset_counters
from node.engine.requests.pubsub import BY_WORD
from node.engine.requests.rate_limits import set_rate_limit

if TYPE_CHECKING:
    from node.acl.cluster_users import ClusterUsers
    from node.config.config import Config
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

DEFAULT: Final = "default"
NO_DEFAULT: Final = "The 'default' user cannot be removed"
NO_SPACES: Final = "Usernames can't contain spaces or null characters"
logger = logging.getLogger("grapevine.acl")
_PREFIX_DATABASES_MAX: Final = 16_384  # the largest value of the parameter `databases`
# Stands in for the password of an unknown user, so that the reply takes equally long.
_NOBODY: Final = "0" * 64


class Users:
    """The users by name. Changes are applied to the engine and to open connections."""

    def __init__(self, engine: Engine, pump: Pump, config: Config, log: AclLog) -> None:
        """
        Raises:
            RuleError: the configuration or the aclfile defines an invalid user; the text says where.
        """
        self.log = log
        self._engine = engine
        self._pump = pump
        self.pumps = [pump]  # all pumps whose clients log in as these users
        self._config = config
        self.siblings = Siblings.of(config) if config.is_member else None
        self.catalogue = CommandCatalogue(
            [command.spec for command in engine.registry.commands()], self._number_of, OF_SHARDS
        )
        self.accounts: dict[str, Account] = {}
        self.decided: frozenset[str] = frozenset()  # the users whose rules the cluster has decided
        self.configured: frozenset[str] = frozenset()  # the users of the configuration or the aclfile
        self.cluster: ClusterUsers | None = None  # sets users for all members
        self._users: dict[str, User] = {DEFAULT: engine.default_user}
        self._unconfirmed = False
        self._awaiting_reply: dict[Session, str] = {}  # why each must be closed after it; see `changed_by`
        self._checked_login: tuple[Login, Account | None] | None = None
        self._login_problems: dict[tuple[str, ...], str] = {}  # of that login, by the commands that it needs
        self._rate_limits: dict[str, int] = {}
        self.on_certified: Callable[[Session], None] = lambda _session: None
        self.watchers: list[Callable[[], None]] = []  # called after each change that affects logins
        self.on_login: Callable[[Session, bytes, bytes], None] = lambda _session, _name, _password: None
        # Only the configuration defines the members' user: CONFIG SET must not create one with all rights.
        self._own_login = self.member_login if config.is_member and is_own(self.member_login) else None
        self.put(Account.default())
        for name in ("protected-mode", "masterauth"):
            config.after_change(name, self._guard)
        engine.acl_log = log
        config.on_change("acllog-max-len", lambda length: setattr(log, "length_max", length))
        config.after_change("acllog-max-len", log.trim)
        self._first_password = config.text("requirepass")
        included, at_start = config.included_users.items(), config.user_lines
        self._load_configured()
        self._admit_members()
        self._had_member_user, self._left_member_user = config.text("masteruser") == MEMBER_USER, False
        self._named_member_user = config.text("masteruser")  # the last one; a reset to `default` keeps it
        config.imply(self._user_for_masterauth)
        config.require(["masterauth"], self._check_masterauth, now=False)
        config.after_change("masteruser", self._note_masteruser)
        self._requirepass_changed = False
        self._as_included: set[str] = set()  # the descriptions of the users that included files define
        if config.text("requirepass") and self.accounts[DEFAULT].nopass:
            self._require_password()
        elif self._is_outdated(config.text("requirepass")):
            logger.warning("requirepass is ignored: a `user default` line sets the passwords of that user")
        self._as_included = {
            self._describe(name) for name, line in included if line in at_start and name in self.accounts
        }
        config.require(["requirepass"], self._check_requirepass, now=False)
        config.after_change("requirepass", self._set_requirepass)  # a refused CONFIG SET must change no user
        config.before_rewrite(self._check_rewrite)
        config.before_rewrite(self._save_requirepass)
        config.watch([RATE_LIMITS], self._apply_rate_limits)
        config.after_change(RATE_LIMITS, self._warn_of_unknown_users)
        self._warn_of_unknown_users()

    def has_logins(self) -> bool:
        """False while clients have only the user `default`, and it needs no password."""
        others = self.accounts.keys() - {DEFAULT, MEMBER_USER, self._config.text("masteruser")}
        return bool(others) or not self._users[DEFAULT].open

    def denied_commands(self, user: User) -> list[str]:
        """The commands that the user may not run with any arguments."""
        account = self.accounts.get(user.name.decode(errors="surrogateescape"))
        if account is None or not user.limited:
            return []
        writing = [each for each in account.permissions if each.writes_keys]
        denied = []
        for row in self.catalogue.specs.values():
            fitting = writing if "write" in row.flags and row.key_specs else account.permissions
            if row.name not in self.catalogue.wrappers and not any(
                each.has_command(row.name) for each in fitting
            ):
                denied.append(row.name)
        return denied

    def _number_of(self, name: str) -> int:
        command = self._engine.registry.get(name)
        assert command is not None, name
        return command.number

    def engine_user(self, name: str) -> User | None:
        """The engine's object for this user, or None."""
        return self._users.get(name)

    @property
    def engine_users(self) -> Mapping[str, User]:
        return self._users

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT. Call it after the keyspace's reset."""
        reset_counters(self._engine, self._users.values())

    def _apply_rate_limits(self) -> None:
        self._rate_limits = read_limits(self._config.text(RATE_LIMITS))
        for name, user in self._users.items():
            set_rate_limit(self._engine, user, self._rate_limits.get(name, 0))

    def _warn_of_unknown_users(self) -> None:
        """A member that starts learns the cluster's users only after its settings."""
        if not self._config.is_member or (self.cluster is not None and not self._unconfirmed):
            for text in unknown_user_warnings(self._config.text(RATE_LIMITS), self.accounts):
                logger.warning("%s", text)

    @property
    def rate_limits(self) -> Mapping[str, int]:
        """The requests a second by user. A router with siblings applies only its share."""
        return self._rate_limits

    @property
    def member_login(self) -> Login:
        """How this process logs in to other members."""
        return self._config.rendered(configured_login)

    @property
    def contains_password(self) -> bool:
        """Whether this process sends a password to other nodes."""
        return bool(self._config.text("masterauth"))

    @property
    def members_user(self) -> str:
        """The user of the other members. A change of this process's `masteruser` does not affect them."""
        return MEMBER_USER if MEMBER_USER in self.accounts else self._named_member_user or DEFAULT

    def password_for_joining(self) -> bytes | None:
        """What a new member must know too. Empty if clients need no password; None if nothing would do."""
        login, default = self.member_login, self.accounts[DEFAULT]
        if self.members_user != (login.user or DEFAULT):
            return None
        if self.members_user != DEFAULT:
            return as_bytes(login.password) or None  # not its digest, which ACL LIST shows

        if login.password:
            return password_digest(as_bytes(login.password)).encode()
        if default.enabled and default.nopass:
            return b""
        return "".join(sorted(default.passwords)).encode() or None

    def member_login_problem(self, *, replicates: bool) -> str:
        """Why `member_login` would fail at a member with these users; '' if it would work."""
        keep_until_changed(self.accounts, self._config)  # INFO shows it
        return self._problem_with_commands(FOR_REPLICATION if replicates else ())

    def _problem_with_commands(self, commands: tuple[str, ...]) -> str:
        login = self.member_login
        if self._is_named_by_certificate(login):
            return ""

        # Each INFO asks. A change replaces the login or the account, so the answer holds while both stay.
        account = self._account_of(login)
        if (login, account) != self._checked_login:
            self._checked_login = login, account
            self._login_problems = {}
        if commands not in self._login_problems:
            self._login_problems[commands] = login_problem(login, account, commands)
        return self._login_problems[commands]

    def login_problem_with(self, name: str, changed: Account | None) -> str:
        """Why `member_login` would fail after this change of a user; '' if not, or if it is another's."""
        login = self.member_login
        account = self._account_of(login)
        if account is None or account.name != name or self._is_named_by_certificate(login):
            return ""
        return login_problem(login, changed)

    def member_may_run(self, commands: tuple[str, ...]) -> bool:
        """Whether `member_login` gets these commands through at a member with these users."""
        return not self._problem_with_commands(commands)

    def _is_named_by_certificate(self, login: Login) -> bool:
        return not login.password and self._config.text("tls-auth-clients-user") != "off"

    def _account_of(self, login: Login) -> Account | None:
        return self.accounts.get((login.user if login.password else "") or DEFAULT)

    @property
    def defines_member_user(self) -> bool:
        """Whether the members' own user comes from this member's configuration, and not from the cluster."""
        return self._own_login is not None and MEMBER_USER not in self.decided

    def _user_for_masterauth(self, wanted: Mapping[str, object]) -> dict[str, str]:
        """A lone `masterauth` that the members' own user lacks is the password of `default`, as in Redis.

        Scripts rotate a password so, unless the cluster stores `default`, which then ignores `requirepass`.
        The member returns to its own user once that has its password.
        """
        account, user = self.accounts.get(MEMBER_USER), self._config.text("masteruser")
        if "masteruser" in wanted or not wanted.get("masterauth") or account is None:
            return {}
        password = str(wanted["masterauth"])
        fits = not login_problem(Login(MEMBER_USER, password), account, ())
        if user == MEMBER_USER and not fits:
            is_stuck = DEFAULT in self.decided and login_problem(Login("", password), self.accounts[DEFAULT])
            return {} if is_stuck else {"masteruser": ""}
        return {"masteruser": MEMBER_USER} if fits and not user and self._left_member_user else {}

    def return_to_member_user(self) -> None:
        """Call it when the users have changed: `masterauth` may have come before the user's new password."""
        login = Login(MEMBER_USER, self._config.text("masterauth"))
        if self._left_member_user and not login_problem(login, self.accounts.get(MEMBER_USER), ()):
            self._config.set_many([("masteruser", MEMBER_USER)])

    def _note_masteruser(self) -> None:
        was_own, user = self._had_member_user, self._config.text("masteruser")
        self._had_member_user, self._left_member_user = user == MEMBER_USER, was_own and not user
        if user not in ("", DEFAULT):
            self._named_member_user = user
        if self._left_member_user:
            logger.warning("this member logs in at the others as default now, and not as %s", MEMBER_USER)

    def _check_masterauth(self) -> None:
        """Refuses to name the members' own user together with a password that it lacks."""
        login, account = self.member_login, self.accounts.get(MEMBER_USER)
        if is_own(login) and account is not None and login_problem(login, account, ()):
            raise ValueError(
                f"{MEMBER_USER} does not have this password: first run ACL SETUSER {MEMBER_USER} on >PASSWORD"
            )

    def _admit_members(self) -> None:
        """Lets the other members log in as we do, until the cluster has decided their user."""
        if self._own_login is not None and self.defines_member_user:
            known = self.accounts.get(MEMBER_USER) or Account(MEMBER_USER).changed(ALL_RIGHTS, self.catalogue)
            self.put(known.changed([password_rule(self._own_login)], self.catalogue))

    # --- logins --------------------------------------------------------------------------------------

    @property
    def local_only(self) -> bool:
        """Whether clients of other machines are refused."""
        return self._engine.default_user.open and (self._unconfirmed or self._config.flag("protected-mode"))

    @property
    def _asks_for_masterauth(self) -> bool:
        """A member with `masterauth` must assume that its cluster requires a password, until it knows.

        But `grapevine up` gives its members a login even if clients need none.
        """
        is_generated = self.siblings is not None and is_own(self.member_login)
        return self._unconfirmed and self.contains_password and not is_generated

    def set_unconfirmed(self, unconfirmed: bool) -> None:
        """Records whether the cluster may have users that we do not know yet. That restricts `nopass`."""
        self._unconfirmed = unconfirmed
        self._guard()

    def _guard(self) -> None:
        default = self.accounts[DEFAULT]
        self._engine.default_user.open = default.enabled and default.nopass and not self._asks_for_masterauth
        self._pump.protected_mode = self.local_only
        for watcher in self.watchers:
            watcher()

    def authenticate(self, session: Session, name: bytes, password: bytes) -> bool:
        """Logs the client in as this user, if the password is right and the user is enabled."""
        text = name.decode(errors="surrogateescape")
        if not self.accepts(text, password):
            self.log.denied(session, AUTH, "multi" if session.in_transaction else "toplevel", b"AUTH", name)
            return False
        session.user = self._users[text]
        session.authenticated = True
        self.on_login(session, name, password)
        return True

    def accepts(self, name: str, password: bytes) -> bool:
        """Whether the user is enabled, and this is one of its passwords or tokens."""
        account = self.accounts.get(name)
        digest = password_digest(password)
        known = [_NOBODY] if account is None else list(account.passwords) or [_NOBODY]
        right = any([hmac.compare_digest(digest, each) for each in known])  # noqa: C419  all of them, always
        if account is not None and account.nopass:
            masterauth = password_digest(as_bytes(self._config.text("masterauth")))
            right = not self._asks_for_masterauth or hmac.compare_digest(digest, masterauth)
        return account is not None and account.enabled and (right or self._has_token(name, password))

    def certify(self, session: Session, name: str) -> bool:
        """Logs a client whose identity is proven in without a password, if the user is enabled."""
        account = self.accounts.get(name)
        if account is None or not account.enabled:
            return False
        session.user, session.authenticated = self._users[name], True
        self.on_certified(session)
        return True

    def has_password(self, name: str) -> bool:
        """Whether a login as this user proves anything. One with `nopass` accepts any password."""
        account = self.accounts.get(name or DEFAULT)
        return account is not None and (not account.nopass or self._asks_for_masterauth)

    def _has_token(self, name: str, password: bytes) -> bool:
        """Whether the password is a valid IAM token for this user."""
        file = self._config.text("iam-key-file")
        if not file or TOKEN_MARK not in password:
            return False
        try:
            check_token(password, name, read_keys(Path(file)), datetime.now(UTC))
        except BadToken as reason:
            logger.info("no token for user %s: %s", name, reason)
            return False
        return True

    # --- changes -------------------------------------------------------------------------------------

    def set_user(self, name: str, rules: Sequence[str]) -> None:
        """Creates or changes a user. Applies all rules or none.

        Raises:
            RuleError: in Redis's words.
        """
        if has_blanks(name):
            raise RuleError(NO_SPACES)
        account = self.account_to_change(name)
        self.put(account.changed(joined_selectors(rules), self.catalogue))
        self._keep()

    def delete(self, names: Iterable[str]) -> int:
        """Removes users and ends their connections.

        Raises:
            RuleError: `default` is among them; nothing has changed.
        """
        names = list(names)
        if DEFAULT in names:
            raise RuleError(NO_DEFAULT)
        removed = self.remove(names)
        self._keep()
        return removed

    def remove(self, names: Iterable[str]) -> int:
        """Removes these users and closes their connections. Returns how many existed."""
        removed = [self._users.pop(name) for name in names if self.accounts.pop(name, None) is not None]
        for user in removed:
            user.allow(())  # a delayed job may still act as this user
        self._end_connections({user.name for user in removed}, "the user was removed")
        self._guard()
        return len(removed)

    def with_default(self, accounts: Mapping[str, Account]) -> dict[str, Account]:
        """The users after loading these.

        If `default` is not given, it gets its initial permissions. It loses its passwords only by `nopass`,
        and only without `requirepass`.
        """
        default, present = accounts.get(DEFAULT) or Account.default(), self.accounts[DEFAULT]
        if default.nopass and (DEFAULT not in accounts or self._config.text("requirepass")):
            default.nopass, default.passwords = present.nopass, dict(present.passwords)
        if DEFAULT not in accounts:
            default.enabled = present.enabled
        return {**accounts, DEFAULT: default}

    def replace(self, accounts: Mapping[str, Account]) -> None:
        """Replaces all users that the cluster has not decided, and closes the connections of removed ones."""
        wanted = self.with_default(accounts)
        self.configured = frozenset(accounts)
        kept = self.decided | ({MEMBER_USER} if self.defines_member_user else set())
        self.remove(self.accounts.keys() - wanted.keys() - kept)
        for name in wanted.keys() - self.decided:
            self.put(wanted[name])
        self._admit_members()

    def new_account(self, name: str) -> Account:
        """An account without permissions."""
        return Account(name, all_channels=self._config.text("acl-pubsub-default") == "allchannels")

    def account_to_change(self, name: str) -> Account:
        """The user of this name, or a new one. Its `reset` uses the current acl-pubsub-default."""
        new = self.new_account(name)
        known = self.accounts.get(name, new)
        known.all_channels_at_first = new.all_channels_at_first
        return known

    def put(self, account: Account) -> None:
        """Stores the account and applies its rules to the engine."""
        user = self._users.get(account.name)
        if user is None:
            user = self._users[account.name] = User(as_bytes(account.name), ())
            set_rate_limit(self._engine, user, self._rate_limits.get(account.name, 0))
        before = user.selectors
        in_cluster = self._engine.cluster
        # A node cannot know how many prefix databases the routers offer.
        count = _PREFIX_DATABASES_MAX if in_cluster else self._engine.keyspace.shown_count
        user.allow(
            [
                each.selector(self.catalogue, database_count=count, in_cluster=in_cluster)
                for each in account.permissions
            ]
        )
        self.accounts[account.name] = account
        self._guard()
        if before and user.limited:
            self._end_listeners(user)

    def correct(self, account: Account) -> None:
        """Like `put`, for rules that arrive late. Closes connections whose login they might have refused."""
        before = self.accounts.get(account.name)
        self.put(account)
        if before is None:
            return
        keeps_passwords = not before.nopass and set(before.passwords) <= set(account.passwords)
        if not account.enabled or not (account.nopass or keeps_passwords):
            self._end_connections({as_bytes(account.name)}, "it logged in by outdated rules")

    def _end_listeners(self, user: User) -> None:
        """Closes the connections that are subscribed to channels which their user has lost."""
        for session in list(self._pump.sessions.values()):
            if session.user is user and session.subscriptions is not None:
                names = [
                    (name, kind == BY_WORD["patterns"])
                    for kind, subscribed in enumerate(session.subscriptions.names)
                    for name in subscribed
                ]
                if not all(any(each.has_channel(*name) for each in user.selectors) for name in names):
                    session.close_after_reply("its user lost access to these channels")

    def _end_connections(self, names: set[bytes], reason: str) -> None:
        if not names:
            return

        for session in [each for pump in self.pumps for each in pump.sessions.values()]:
            # Connections that this process has opened, to its primary or for a proxy, have no local address.
            if session.user.name in names and session.authenticated and session.local_address:
                session.user = session.engine.default_user
                session.authenticated = False
                if session in self._awaiting_reply:
                    self._awaiting_reply[session] = reason
                else:
                    session.close_after_reply(reason)

    @contextmanager
    def changed_by(self, session: Session) -> Iterator[None]:
        """A client that deletes its own user still gets its reply, which must follow the block at once."""
        self._awaiting_reply[session] = ""
        try:
            yield
        finally:
            if reason := self._awaiting_reply.pop(session):
                session.close_after_reply(reason)

    # --- files ---------------------------------------------------------------------------------------

    @property
    def _file(self) -> Path | None:
        """The aclfile. As in Redis, its name is relative to `dir`. If it exists only relative to the working
        directory, that file is used."""
        name = self._config.text("aclfile")
        if not name:
            return None
        inside, beside = Path(self._config.text("dir")) / name, Path(name)
        return beside if beside.exists() and not inside.exists() else inside

    def _load_configured(self) -> None:
        file, lines = self._file, self._config.user_lines
        if file is not None and lines:
            raise RuleError("users are defined in the configuration and in aclfile: keep them in one of them")
        if file is not None and (loaded := self.loaded_by_all()) is not None:
            self.replace(self._read(loaded, str(file)))
        elif file is not None:
            if not file.exists():
                raise RuleError(
                    f"aclfile {file} does not exist, and without its users anybody could log in: restore it,"
                    " or create an empty file to start without users"
                )
            self.load()
        elif lines:
            self.replace(self._read([f"user {line}" for line in lines], "configuration"))

    def load(self) -> None:
        """ACL LOAD: loads all users of the file, or none.

        Raises:
            RuleError: the file is unreadable or has errors. The text lists all of them.
        """
        self.replace(self.read_file()[1])

    def read_file(self) -> tuple[Sequence[str], dict[str, Account]]:
        """The lines of the aclfile, and its users. Raises as `load`."""
        file = self._file
        assert file is not None
        lines = read_aclfile(file)
        return lines, self._read(lines, str(file))

    def loaded_by_all(self) -> list[str] | None:
        """The lines that a local cluster has loaded from the aclfile; None elsewhere. Raises RuleError."""
        record = self._record()
        return list(record.loaded.values()) if record.aclfile == self._config.text("aclfile") else None

    def record_file(self, lines: Sequence[str]) -> None:
        """Tells a local cluster that these lines of its aclfile are in force. Raises OSError or RuleError."""
        name = self._config.text("aclfile")
        if self.siblings is not None and Path(name).is_absolute():
            named = lines_by_name(lines)
            record = UsersRecord(named, self._record().passwords, name, named)
            write_users_record(self.siblings.directory, record)

    def record_unfinished(self, names: Iterable[str], lines: Sequence[str]) -> list[str]:
        """Makes these users count as edited, so that the next start completes a load that was killed.

        Returns those whose line was no edit before. Raises OSError or RuleError.
        """
        if self.siblings is None or self.loaded_by_all() is None:
            return []

        record, named = self._record(), lines_by_name(lines)
        marked = [name for name in names if record.applied.get(name) == named.get(name)]
        record.applied.update(dict.fromkeys(marked, ""))
        write_users_record(self.siblings.directory, record)
        return marked

    def record_refused(self, marked: Sequence[str], lines: Sequence[str]) -> None:
        """Takes `record_unfinished` back. Raises as that does."""
        if self.siblings is None or not marked:
            return

        record, named = self._record(), lines_by_name(lines)
        for name in marked:
            record.applied.pop(name, None)
        record.applied.update({name: named[name] for name in marked if name in named})
        write_users_record(self.siblings.directory, record)

    def _record(self) -> UsersRecord:
        try:
            record = None if self.siblings is None else read_users_record(self.siblings.directory)
        except Failed as error:
            raise RuleError(str(error)) from None
        return record or UsersRecord()

    def save(self) -> None:
        """ACL SAVE: replaces the file atomically.

        Raises:
            OSError: it could not be written, or would not be read back as it is.
            RuleError: the record of a local cluster is damaged, or the file would get half of a change.
        """
        if self.cluster is not None and self.cluster.is_half_changed:
            raise RuleError(WAITING)

        file = self._file
        assert file is not None
        for name in self.accounts:
            if not self._fits_a_line(name):
                raise OSError(errno.EILSEQ, f"an aclfile cannot hold the user {name!r}", str(file))

        lines = [self._for_file(line) for line in self.lines()]
        if self.siblings is not None and self._own_login is not None:  # the file may go back to a Redis
            lines = [line for line in lines if split_rules(line)[1] != MEMBER_USER]
        ConfigFile(file, ()).write(lines)
        self.record_file(lines)

    def lines(self) -> list[str]:
        """One line `user NAME RULES...` for each user, sorted by name."""
        return [self._describe(name) for name in sorted(self.accounts)]

    def _describe(self, name: str) -> str:
        return f"user {name} {self.accounts[name].describe()}"

    def _fits_a_line(self, name: str) -> bool:
        return bool(name) and not self.accounts[name].has_blank_argument

    def _for_file(self, line: str) -> str:
        """Adds `resetpass` to the line of `default`, so that `requirepass` brings no old password back."""
        default, start = self.accounts[DEFAULT], f"user {DEFAULT} "
        first = self._first_password
        is_first = list(default.passwords) == [password_digest(as_bytes(first))]
        if default.nopass or is_first or not (first or self._config.text("requirepass")):
            return line
        return f"{start}resetpass {line.removeprefix(start)}" if line.startswith(start) else line

    def _read(self, lines: Sequence[str], where: str) -> dict[str, Account]:
        config = self._config
        is_typed = "requirepass" in config.on_command_line and not config.like_redis and self._file is None
        return read_users(lines, where, config, self.catalogue, is_typed=is_typed)

    def _keep(self) -> None:
        """Stores the users for CONFIG REWRITE, unless an aclfile holds them."""
        if self._config.text("aclfile"):
            return
        # A copy of an included line would override a later edit of that.
        lines = [line for line in self.lines() if line not in self._as_included]
        if self._own_login is not None and MEMBER_USER not in self.configured:  # `masterauth` defines it
            lines = [line for line in lines if split_rules(line)[1] != MEMBER_USER]
        password = self._config.text("requirepass")
        is_included = DEFAULT in self._config.included_users
        if not is_included:  # an untouched `default` would override a password that an included file gets
            lines = [line for line in lines if line != f"user {DEFAULT} {Account.default().describe()}"]
        if password and "requirepass" not in self._config.on_command_line and not is_included:
            # A line that only repeats the file's `requirepass` would override a later edit of that.
            plain = Account.default().changed([f">{password}"], self.catalogue)
            lines = [line for line in lines if line != f"user {DEFAULT} {plain.describe()}"]
        self._config.keep_users([self._for_file(line).removeprefix("user ") for line in lines])

    def _check_rewrite(self) -> None:
        """Refuses CONFIG REWRITE if the next start would have other users."""
        if self._config.text("aclfile"):
            return
        for name in self.accounts:
            if not self._fits_a_line(name):
                raise ConfigError(f"a configuration file cannot hold the user {name!r}: change or delete it")
        deleted = self._config.included_users.keys() - self.accounts.keys() - self.decided
        if deleted and (returning := deleted & self._config.users_included_now()):
            raise ConfigError(f"the deleted user '{min(returning)}' would return: remove its included line")

    # --- requirepass ---------------------------------------------------------------------------------

    def _is_outdated(self, password: str) -> bool:
        return bool(password) and password_digest(as_bytes(password)) not in self.accounts[DEFAULT].passwords

    def _check_requirepass(self) -> None:
        default = self.accounts[DEFAULT]
        wanted = default.changed(requirepass_rules(self._config.text("requirepass")), self.catalogue)
        if DEFAULT in self.decided and wanted.login_rules != default.login_rules:
            raise ValueError(
                "the cluster has set the user 'default': change it for all with ACL SETUSER default"
            )

    def _set_requirepass(self) -> None:
        self._requirepass_changed = True
        self._as_included = {line for line in self._as_included if split_rules(line)[1] != DEFAULT}
        self._require_password()

    def _require_password(self) -> None:
        rules = requirepass_rules(self._config.text("requirepass"))
        self.put(self.accounts[DEFAULT].changed(rules, self.catalogue))
        self._keep()

    def _save_requirepass(self) -> None:
        """For CONFIG REWRITE: a line for `default` in the aclfile would bring the old password back."""
        file = self._file
        if file is None or not self._requirepass_changed:
            return
        try:
            saved = ConfigFile.read(file)
        except UnreadableFile as reason:
            raise ConfigError(str(reason)) from None
        own = self._for_file(self._describe(DEFAULT))
        wanted = [own if split_rules(line)[:2] == ["user", DEFAULT] else line for line in saved.lines]
        if wanted != list(saved.lines):
            ConfigFile(file, ()).write(wanted)
        try:
            if (loaded := self.loaded_by_all()) is not None:
                self.record_file([own if split_rules(line)[1] == DEFAULT else line for line in loaded])
        except RuleError as reason:
            raise ConfigError(str(reason)) from None
        self._requirepass_changed = False


def requirepass_rules(password: str) -> list[str]:
    """What this value of `requirepass` does to the user `default`."""
    return ["resetpass", f">{password}" if password else "nopass"]


def new_password(bits: int) -> str:
    """ACL GENPASS: `bits` random bits as hexadecimal digits."""
    digits = (bits + 3) // 4
    return os.urandom((digits + 1) // 2).hex()[:digits]
