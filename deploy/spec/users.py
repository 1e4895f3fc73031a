"""The users that a local cluster's configuration defines, and the edits that a start or restart finds.

After an ACL command, the processes ignore what their configuration says about that user. But an edited line
takes effect, by a vote (deploy/local/user_edits.py).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.login import MEMBER_USER
from client.resp import as_bytes
from deploy.spec.settings import DEFAULT_USER, NO_SETTINGS, USER, SharedSettings
from node.acl.rules import Account, CommandCatalogue, RuleError, password_digest
from node.acl.user_lines import OF_SHARDS, lines_by_name, read_users
from node.acl.users import DEFAULT
from node.acl.users_record import UsersRecord
from node.config.config import Config, ConfigError
from node.config.config_file import split_rules
lazy from node.commands import all_commands  # the whole engine, which few launchers need

if TYPE_CHECKING:
    from deploy.spec.facts import AclFile, Facts, FollowedFile
    from deploy.spec.plan import ClusterPlan

WITH_PASSWORD: Final = ("masterauth", "requirepass")  # the parameters that get the password of --auth


@dataclass(frozen=True, slots=True, kw_only=True)
class UserEdits:
    """
    Attributes:
        wanted: the configured users by name, each as `NAME RULES`.
        last, now: the content of DIR/users.json before and after.
        password: `requirepass`.
        is_typed, is_named: this command gives it by --set; by that or by the file.
        may_change_login: an edit of the line for `default` may be about its passwords.
    """

    wanted: Mapping[str, str]
    last: UsersRecord
    now: UsersRecord
    password: str
    has_new_password: bool
    is_typed: bool
    is_named: bool
    may_change_login: bool

    @property
    def edited(self) -> list[str]:
        """The users whose line was edited."""
        return sorted({name for name, _ in self.now.applied.items() ^ self.last.applied.items()})

    @property
    def names(self) -> set[str]:
        """The users that change."""
        return {*self.edited, *[DEFAULT] * self.has_new_password}

    @property
    def sets_password(self) -> bool:
        return bool(self.password) and (self._has_only_password or (self.is_typed and self.has_new_password))

    @property
    def _has_only_password(self) -> bool:
        """A line for `default` may have passwords of its own."""
        digests = [word for word in split_rules(self.wanted[DEFAULT]) if word.startswith("#")]
        return digests == [f"#{password_digest(as_bytes(self.password))}"]

    def refuse_password_beside_line(self) -> None:
        """Raises Failed if a drop-in's next cold start would undo the password of --set."""
        if self.is_typed and self.has_new_password and self.password and not self._has_only_password:
            raise Failed(
                f"--set requirepass: the line of the user default in {self.now.aclfile or 'redis.conf'} has"
                " passwords, which override it: change them there"
            )

    def contradict(self, decided: Mapping[str, str]) -> bool:
        """Whether a member that has stored these users would ignore an edit, or the demand for a password."""
        is_open = "nopass" in split_rules(decided.get(DEFAULT, ""))
        return not self.names.isdisjoint(decided) or (is_open and self.is_named and bool(self.password))

    def command_for(self, name: str, present: Mapping[str, str]) -> list[str]:
        """The arguments of ACL that make one edit. `present`: the cluster's users."""
        if name not in self.wanted:
            return ["DELUSER", name]

        rules = split_rules(self.wanted[name])[1:]
        lines = (each.applied.get(DEFAULT, "") for each in (self.last, self.now))
        is_about_login = any(map(keeps_out, lines)) and self.may_change_login
        if name == DEFAULT and not is_about_login:
            login = (
                each for each in split_rules(present[name]) if each in ("off", "nopass") or each[0] == "#"
            )
            rules += ["resetpass", *login]
        return ["SETUSER", name, "reset", *rules]


def find_user_edits(
    facts: Facts, plan: ClusterPlan, password: str, lines: SharedSettings, typed: SharedSettings
) -> UserEdits:
    """Raises Failed or ConfigError if a rule is wrong, or the aclfile cannot be read.

    Args:
        plan: with the new settings.
        password: that of --auth, or ''.
        lines, typed: the settings that this command names, with --config and with --set.
    """
    config = config_of_members(plan, password)
    aclfile = _shared_aclfile(facts.aclfiles, config)
    if aclfile is None:
        named = lines_in(plan.settings)
        now = UsersRecord(named, [digest_in(plan.settings)])
        # processes.conf may define further users.
        wanted = users_in(config, [f"user {line}" for line in config.user_lines], "the configuration")
    else:
        named = lines_by_name(aclfile.lines)
        now = UsersRecord(named, [digest_in(plan.settings)], aclfile.path, named)
        wanted = users_in(config, aclfile.lines, aclfile.path)

    before = NO_SETTINGS if facts.known is None else facts.known.settings
    last = now if facts.known is None else last_users(facts.users_record, facts.file.last, before, now)
    if config.text("aclfile") and aclfile is None:  # the processes' own files are unknown
        now = replace(now, applied=last.applied)

    is_typed = typed.has("requirepass")
    if config.text("requirepass"):
        has_new_password = now.passwords[0] not in last.passwords
    else:  # only --set removes one
        has_new_password = is_typed and bool(before.get("requirepass"))

    is_named = is_typed or lines.has("requirepass")
    had_line = before.has(DEFAULT_USER) or bool(before.get("aclfile"))
    return UserEdits(
        wanted=wanted,
        last=last,
        now=now,
        password=config.text("requirepass"),
        # An interrupted restart has left the password of --set with the launcher.
        has_new_password=has_new_password or (is_typed and facts.occasion.has_launcher),
        is_typed=is_typed,
        is_named=is_named,
        may_change_login=had_line or DEFAULT in named or is_named,
    )


def last_users(
    record: UsersRecord | None, file: FollowedFile | None, before: SharedSettings, now: UsersRecord
) -> UsersRecord:
    """`record`. A launcher before 0.12 has left only its settings, and its record of redis.conf."""
    if record is not None and record.passwords:
        return record

    settings = before.then(*(file.lines if file else ()))
    pending = file.edited if file else ()
    applied = now.loaded if before.get("aclfile") else lines_in(settings)
    applied = applied | {key.removeprefix(USER): "" for key in pending if key.startswith(USER)}
    passwords = [""] if "requirepass" in pending else [digest_in(settings), digest_in(before)]
    return replace(record or UsersRecord(applied), passwords=passwords)


def _shared_aclfile(aclfiles: Mapping[str, AclFile], config: Config) -> AclFile | None:
    name = config.text("aclfile")
    if not PurePath(name).is_absolute():  # with a relative path, each process has a file of its own
        return None
    if problem := aclfiles[name].problem:
        raise Failed(f"aclfile: {problem}. Restore it, or create an empty file to start without users")
    return aclfiles[name]


def with_one_aclfile(settings: SharedSettings, aclfiles: Mapping[str, AclFile]) -> SharedSettings:
    """The settings, with an absolute path if all processes find the aclfile in the current directory."""
    name = settings.get("aclfile")
    path = aclfiles[name].path if name in aclfiles else name
    return settings if path == name else settings.replaced(SharedSettings.of({"aclfile": path}))


def default_in(aclfiles: Mapping[str, AclFile], name: str) -> str | None:
    """The line of the user `default` in this aclfile, or ''. None if that is unknown."""
    if name not in aclfiles or aclfiles[name].problem:
        return None
    return next((line for line in aclfiles[name].lines if split_rules(line)[:2] == ["user", DEFAULT]), "")


def password_settings(plan: ClusterPlan, password: str) -> list[str]:
    """The password of --auth as `name=value`, for the logins that processes.conf leaves open."""
    if not password:
        return []
    try:
        own = plan.config_with(())
    except ConfigError:  # the process reports that, unless a later setting corrects it
        own = Config.load(None)
    if own.text("requirepass") or any(line.startswith("default ") for line in own.user_lines):
        return []
    return [f"{name}={password}" for name in WITH_PASSWORD if not own.text(name)]


def config_of_members(plan: ClusterPlan, password: str) -> Config:
    """The plan's configuration with the password of --auth. Raises ConfigError."""
    if not password:
        return plan.config
    return plan.config_with([*password_settings(plan, password), *plan.settings])


def digest_in(settings: SharedSettings) -> str:
    """The digest of their `requirepass`, which may be empty."""
    return password_digest(as_bytes(settings.get("requirepass")))


def keeps_out(rules: str) -> bool:
    """Whether a user with these rules is off, or needs a password. The last rule of each kind counts."""
    words = split_rules(rules.lower())
    switches = [each for each in words if each in ("on", "off", "reset")]
    passwords = [each for each in words if each in ("nopass", "resetpass", "reset") or each[0] in ">#"]
    return bool(words) and (switches[-1:], passwords[-1:]) != (["on"], ["nopass"])


def lines_in(settings: SharedSettings) -> dict[str, str]:
    """The `user` lines among these settings, as from `lines_by_name`."""
    return lines_by_name(f"user {line}" for key, line in settings.values.items() if key.startswith(USER))


def users_in(config: Config, lines: Sequence[str], where: str) -> dict[str, str]:
    """What ACL LIST shows at a process that has only these lines, by name. Raises Failed for a wrong rule."""
    catalogue = CommandCatalogue((), lambda _: 0)
    if lines:
        catalogue = CommandCatalogue(list(all_commands()), lambda _: 0, OF_SHARDS)
    try:
        accounts = {DEFAULT: Account.default()} | read_users(lines, where, config, catalogue)
    except RuleError as error:
        raise Failed(str(error)) from None

    if (password := config.text("requirepass")) and accounts[DEFAULT].nopass:
        accounts[DEFAULT] = accounts[DEFAULT].changed([f">{password}"], catalogue)
    return {name: f"{name} {each.describe()}" for name, each in accounts.items() if name != MEMBER_USER}
