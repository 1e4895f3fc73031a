"""The configuration of one node: read before start, changed while it runs, written back.

    file  ->  --name value ...  ->  --set name=value  ->  Config  <->  CONFIG GET / SET / REWRITE

An unknown name or illegal value is refused, with the parameter's name and its place. Nothing is ever half
applied. Code that may refuse a value registers a check with `require`, which has no effect, so a cluster can
ask every member before it decides. Code that acts on a parameter registers a callback with `on_change`. If
that fails all the same, all changes of the command are rolled back.

The table in `parameters.py` defines the legal values and the purpose of each parameter. `redis_conf.py`
covers the other directives of a redis.conf.
"""

from __future__ import annotations

import difflib
import glob
import logging
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from node.config.config_file import ConfigFile, UnreadableFile, split_rules, split_words, without_blanks
from node.config.config_text import parameter_line, user_line
from node.config.namespace_definitions import check_typed_lines, replaced_names
from node.config.parameter_kinds import (
    BadSize,
    BadValue,
    HostAndPort,
    Kind,
    OutputLimits,
    Parameter,
    Unsupported,
    Value,
)
from node.config.redis_conf import (
    BY_ANY_NAME,
    DIRECTIVES,
    EVERY_PARAMETER,
    IGNORED,
    OUTDATED,
    instead_of_module,
)
from node.config.redis_defaults import DEFAULTS, MEMCACHED_DEFAULTS
from node.config.retired import (
    RETIRED,
    STORED_HEADINGS,
    WRITTEN_HEADING,
    decides_keys,
    is_default,
    replacement_of,
)
from node.config.siblings import Siblings
from node.config.size_advice import size_advice

type Apply = Callable[[Value], None]

REWRITE_MARK: Final = "# Set while running"
_INCLUDES_DEEP: Final = 8  # the depth limit, which also stops circular includes
_PROBLEMS_SHOWN: Final = 20
_NOT_TEXT: Final = re.compile("[\udc80-\udcff]")
MUST_EXCEED: Final = (
    # (longer, shorter, minimum ratio), of parameters that need a restart
    ("probe-interval-ms", "probe-timeout-ms", 1),
    ("lease-ms", "probe-interval-ms", 2),
)


log = logging.getLogger("grapevine.node")


class StartError(Exception):
    """The process cannot start. The text names the parameter, file or port, and what to do."""


class ConfigError(Exception):
    """The configuration cannot be used. Each line of the text is a problem: file and line (or option),
    parameter and reason."""


class SetError(Exception):
    """CONFIG SET cannot do it; nothing has changed. `parameter` is the culprit, as the client wrote it."""

    def __init__(self, parameter: str, reason: str, *, unknown: bool = False) -> None:
        super().__init__(f"{parameter}: {reason}")
        self.parameter = parameter
        self.reason = reason
        self.unknown = unknown


@dataclass(frozen=True, slots=True)
class HeldValue:
    """A parameter's value and its source: the configuration, the cluster's setting, or a CONFIG SET that is
    not in the file yet."""

    value: Value
    source: Literal["file", "cluster", "local"]


@dataclass(frozen=True, slots=True)
class _OnceForAll:
    """A callback of `Config.watch`."""

    apply: Callable[[], None]

    def __call__(self, _value: Value) -> None:
        self.apply()


class Config:
    """All parameters of a node with their present values."""

    def __init__(self, file: Path | None = None) -> None:
        """Every parameter at its default.

        Args:
            file: where CONFIG REWRITE writes to; None: nowhere.
        """
        self.file: Path | None = file
        self._values: dict[str, Value] = {parameter.name: parameter.default for parameter in EVERY_PARAMETER}
        self._rendered: dict[Callable[[Config], object], Any] = {}
        self._replaced_namespaces: list[str] = []
        self.given: set[str] = set()  # names set by the file or the command line
        self.on_command_line: set[str] = set()
        self._changed: set[str] = set()  # names changed since the file was read or rewritten
        self._from_cluster: set[str] = set()  # names whose present value is the cluster's setting
        self._in_file: dict[str, Value] = {}  # the values that those two kinds of change have replaced
        self._implications: list[Callable[[Mapping[str, Value]], Mapping[str, Value]]] = []
        self._checks: dict[str, list[Callable[[], object]]] = {}
        self._appliers: dict[str, list[Apply]] = {}
        self._watchers: dict[str, list[Callable[[], None]]] = {}
        self._before_rewrite: list[Callable[[], None]] = []
        self._after_rewrite: list[Callable[[], None]] = []
        self.user_lines: list[str] = []  # `NAME RULES...`, from lines that begin with `user`
        self.typed_users: dict[str, str] = {}  # those of the command line, by name
        self.included_users: dict[str, str] = {}  # those of the files that `file` includes, by name
        self._replaced_users: list[str] = []  # whose included line the file itself replaces
        self._users_changed = False
        self.converts_log = False  # a temporary node, which turns an AOF into a snapshot for a restore
        self._presets: Mapping[str, str] = {}  # the defaults that differ from those of the table
        self.like_redis = False  # uses Redis's defaults, and paths are relative to `dir`
        self.is_memcached = False  # has --engine memcached
        self._started_in = Path()  # where the file was first read, if the process changes into `dir`
        self._include_from = Path()  # where Redis would be by now: it changes into each `dir` at that line
        self._modules: list[str] = []  # the paths in `loadmodule` lines
        self.retired: dict[str, str] = {}  # the values of parameters that are gone: see retired.py
        self._stored_places: set[str] = set()  # the files that a release has written
        self._written_places: set[str] = set()  # those of them that no person edits
        self._retired_at: dict[str, str] = {}
        self._only_if_stored: dict[str, str] = {}  # why a person may not give a value, by its place

    @classmethod
    def load(
        cls,
        file: Path | None,
        settings: Sequence[str] = (),
        *,
        lines: Sequence[str] | None = None,
        piped: str = "",
        directives: Sequence[Sequence[str]] = (),
        defaults: str = "grapevine",
        is_memcached: bool = False,
        is_stored: bool = False,
    ) -> Config:
        """Reads a file and then the command line, which wins.

        An unsupported value is no error if a later line overrides it with a supported one.

        Args:
            settings: `name=value`, or `user=NAME RULES`; these come last.
            lines: those of the file, if they have been read.
            piped: more lines, from standard input.
            directives: more lines, as the words of each `--name value ...`.
            defaults: a key of DEFAULTS.
            is_memcached: MEMCACHED_DEFAULTS override those.
            is_stored: an earlier release may have stored the file and the settings.

        Raises:
            ConfigError: lists all problems.
        """
        like_redis = defaults != "grapevine"
        config = cls(file.absolute() if file is not None and like_redis else file)
        config.like_redis = like_redis
        config.is_memcached = is_memcached
        config._started_in = Path.cwd() if like_redis else Path()
        problems: dict[str, str] = {}
        if lines is not None:
            config._load_lines(lines, str(file), problems, 0)
        elif file is not None:
            config._load_file(file, problems)
        config._load_lines(piped.split("\n"), "standard input", problems, 0)
        in_files, config.user_lines = config.user_lines, []
        included, config.included_users = config.included_users, {}
        for words in directives:
            config._load_words(words, f"--{words[0]}", problems, 0)
            if (parameter := BY_ANY_NAME.get(words[0])) is not None:
                config.on_command_line.add(parameter.name)
        for setting in settings:
            name, equals, value = setting.partition("=")
            if name == "user" and split_rules(value):
                config.user_lines.append(value)
            elif equals:
                config._load_value(name.strip(), value, f"--set {setting}", problems)
            else:
                problems[setting] = f"--set {setting}: write it as name=value"
        # The command line's last definition of a user wins.
        given = {words[0]: line for line in config.user_lines if (words := split_rules(line))}
        config.user_lines = [line for line in in_files if line.partition(" ")[0] not in given]
        config.user_lines += given.values()
        config.typed_users, config.included_users = given, included
        if not is_stored:
            problems |= config._refused_from_user()
        if problems:
            shown = list(problems.values())[:_PROBLEMS_SHOWN]
            more = len(problems) - len(shown)
            raise ConfigError("\n".join([*shown, f"and {more} more"] if more else shown))
        config._presets = {**DEFAULTS[defaults], **(MEMCACHED_DEFAULTS if is_memcached else {})}
        for name, value in config._presets.items():
            if name not in config.given:
                config._load_value(name, value, "default", problems, in_file=True)
        if config.text("replicaof") and config.is_member:
            raise ConfigError(
                f"{file or 'configuration'}: replicaof is not allowed in a cluster or a replication group,"
                " which elects its primaries: remove it"
            )
        for longer, shorter, times in MUST_EXCEED:
            if config.integer(longer) < times * config.integer(shorter):
                raise ConfigError(
                    f"{file or 'configuration'}: {longer} ({config.integer(longer)}) must be at least"
                    f" {times} x {shorter} ({config.integer(shorter)})"
                )
        return config

    def refuse_retired(self) -> None:
        """Raises ConfigError if a stored parameter that is gone has decided where routers find the keys."""
        values = self.shown() | self.retired if self.retired else {}
        for name, text in self.retired.items():
            if decides_keys(name, values):
                raise ConfigError(
                    f"{replacement_of(name, text)}. To go on without it: --set {name}={RETIRED[name]}"
                )

    def _refused_from_user(self) -> dict[str, str]:
        """A problem for each parameter that is gone, and each value that only earlier releases took.

        A launcher passes on what its cluster has stored.
        """
        reasons = {
            where: reason
            for where, reason in self._only_if_stored.items()
            if where.rpartition(":")[0] not in self._written_places
        }
        reasons |= {
            where: replacement_of(name, self.retired[name])
            for name, where in self._retired_at.items()
            if not is_default(name, self.retired[name])
            and where.rpartition(":")[0] not in self._stored_places
        }
        return {where: f"{where}: {reason}" for where, reason in reasons.items() if Siblings.of(self) is None}

    # --- reading -------------------------------------------------------------------------------------

    def integer(self, name: str) -> int:
        """A number, in the parameter's unit."""
        value = self._values[name]
        assert isinstance(value, int), name
        return int(value)

    def flag(self, name: str) -> bool:
        """The value of a yes/no parameter."""
        value = self._values[name]
        assert isinstance(value, bool), name
        return value

    def text(self, name: str) -> str:
        """The value of a text parameter, as written."""
        value = self._values[name]
        assert isinstance(value, str), name
        return value

    @property
    def is_member(self) -> bool:
        """Whether the process belongs to a cluster or a replication group."""
        return self.flag("cluster-enabled") or self.flag("replication-group")

    def output_limits(self) -> OutputLimits:
        """client-output-buffer-limit: normal, slave (any replica), pubsub."""
        value = self._values["client-output-buffer-limit"]
        assert isinstance(value, Mapping)
        return value

    def show(self, name: str) -> str | None:
        """The value of a parameter or alias as text; None for an unknown or hidden one."""
        parameter = BY_ANY_NAME.get(name)
        if parameter is None or parameter.hidden:
            return None
        return parameter.kind.show(self._values[parameter.name])

    def rendered[T](self, render: Callable[[Config], T]) -> T:
        """`render(self)`, kept until a value changes. Pass a module's function that reads only parameters."""
        if render not in self._rendered:
            self._rendered[render] = render(self)
        kept: T = self._rendered[render]
        return kept

    def shown(self) -> dict[str, str]:
        """Every name (aliases too) and its value as text, except for hidden parameters."""
        return {name: text for name in BY_ANY_NAME if (text := self.show(name)) is not None}

    def ignored(self) -> list[str]:
        """A warning for each setting that is accepted but has no effect."""
        saves_nowhere = "save" in self.given and self.text("save") and not self.text("dbfilename")
        return [
            *(
                f"{each.name} is ignored. {group.why}"
                for group in IGNORED
                for each in group.parameters
                if self._values[each.name] != each.default
            ),
            *(
                f"the included line for the user {name} is ignored, because {self.file} has one too."
                for name in self._replaced_users
            ),
            *(
                f"an earlier line for the namespace '{name}' is ignored: a later one replaces all of it."
                " Give all options in one line."
                for name in self._replaced_namespaces
            ),
            *(["save is ignored, because dbfilename is empty."] if saves_nowhere else []),
            *(
                f"loadmodule {path} is ignored, with its arguments. {instead_of_module(path)}"
                " (docs/reference/compatibility.md)."
                for path in self._modules
            ),
        ]

    def shared(self) -> tuple[str, ...]:
        """The settings of the file and the command line that all processes of a local cluster share, as
        `name=value`.
        """
        return tuple(
            f"{parameter.name}={parameter.kind.show(self._values[parameter.name])}"
            for parameter in EVERY_PARAMETER
            if parameter.name in self.given and not parameter.per_process
        )

    def lines(self, names: Collection[str]) -> list[str]:
        """These parameters, and the users, as lines of a configuration file.

        Raises:
            ConfigError: a value would not be read back as it is.
        """
        found = [self._line(parameter) for parameter in EVERY_PARAMETER if parameter.name in names]
        return found + [user_line(each) for each in self.user_lines]

    def users_included_now(self) -> set[str]:
        """The names of the users in the files that `file` includes, read anew."""
        assert self.file is not None
        reader = Config()
        reader._include_from = self._started_in
        reader._load_file(self.file, {})
        return set(reader.included_users)

    # --- changing ------------------------------------------------------------------------------------

    def require(self, names: Iterable[str], check: Callable[[], object], *, now: bool = True) -> None:
        """Lets `check` refuse a change of these parameters with ValueError. It reads them, and has no effect.

        Raises:
            StartError: with `now`, it refuses the present values.
        """
        try:
            if now:
                check()
        except ValueError as reason:
            raise StartError(str(reason)) from None
        for name in names:
            self._checks.setdefault(BY_ANY_NAME[name].name, []).append(check)

    def imply(self, further: Callable[[Mapping[str, Value]], Mapping[str, Value]]) -> None:
        """`further` gets the values of each CONFIG SET, and returns others that must change with them."""
        self._implications.append(further)

    def on_change(self, name: str, apply: Apply, *, now: bool = True) -> None:
        """Calls `apply` with each new value of a parameter. With `now`, it also gets the current value.

        `apply` raises ValueError if the system fails it. CONFIG SET then replies with that error's text.
        """
        self._appliers.setdefault(BY_ANY_NAME[name].name, []).append(apply)
        if now:
            apply(self._values[BY_ANY_NAME[name].name])

    def watch(self, names: Iterable[str], apply: Callable[[], None]) -> None:
        """Like `on_change`, for a callback that reads the parameters itself.

        It runs once now, and once for each change. It does so at the first changed name, so it must not read
        what the callbacks of the other names set.

        Raises:
            StartError: `apply` refuses the present values.
        """
        try:
            apply()
        except ValueError as reason:
            raise StartError(str(reason)) from None
        once = _OnceForAll(apply)
        for name in names:
            self.on_change(name, once, now=False)

    def after_change(self, name: str, follow: Callable[[], None]) -> None:
        """Calls `follow` after each successful CONFIG SET of a parameter."""
        self._watchers.setdefault(BY_ANY_NAME[name].name, []).append(follow)

    def before_rewrite(self, prepare: Callable[[], None]) -> None:
        """Calls `prepare` before each CONFIG REWRITE. It may raise ConfigError or OSError to refuse that."""
        self._before_rewrite.append(prepare)

    def after_rewrite(self, follow: Callable[[], None]) -> None:
        """Calls `follow` after each CONFIG REWRITE that has written the file. It may raise OSError."""
        self._after_rewrite.append(follow)

    def set_many(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Changes parameters of the running node: all of them or none.

        Raises:
            SetError: unknown, immutable, repeated or illegal; nothing has changed.
        """
        wanted: dict[str, Value] = {}
        spelled: dict[str, str] = {}
        for name, text in pairs:
            parameter = BY_ANY_NAME.get(name.lower())
            if parameter is None:
                raise SetError(name, "unknown", unknown=True)
            if not parameter.runtime:
                raise SetError(name, "can't set immutable config")
            if parameter.name in wanted:
                raise SetError(name, "duplicate parameter")
            try:
                wanted[parameter.name] = parameter.kind.parse(text, self._values[parameter.name])
            except BadValue as reason:
                raise SetError(name, str(reason)) from None
            spelled[parameter.name] = name
        for further in self._implications:
            wanted |= further(wanted)
        try:
            self.hold({name: HeldValue(value, "local") for name, value in wanted.items()})
        except SetError as error:
            raise SetError(spelled.get(error.parameter, error.parameter), error.reason) from error

    def held(self, name: str) -> HeldValue:
        """The present value of a parameter, by its main name."""
        if name in self._changed:
            return HeldValue(self._values[name], "local")
        return HeldValue(self._values[name], "cluster" if name in self._from_cluster else "file")

    def without_setting(self, name: str) -> Value:
        """The present value, unless it is the cluster's; then that of the configuration."""
        return self._in_file[name] if name in self._from_cluster else self._values[name]

    def from_cluster(self, name: str, text: str | None) -> HeldValue:
        """The value that a cluster's setting gives a parameter. With None, that of the configuration.

        Raises:
            SetError: the text is illegal.
        """
        own = self._in_file.get(name, self._values[name])
        if text is None:
            return HeldValue(own, "file")
        try:
            return HeldValue(BY_ANY_NAME[name].kind.parse(text, own), "cluster")
        except BadValue as reason:
            raise SetError(name, str(reason)) from None

    def reconfigure(self, name: str, value: Value) -> bool:
        """Changes a parameter as a restart with another file would. False if the cluster's setting wins.

        Raises:
            SetError: as `hold`.
        """
        if name in self._from_cluster:
            self._in_file[name] = value
            return False
        self.hold({name: HeldValue(value, "file")})
        return True

    def reload(self, names: Iterable[str], settings: Mapping[str, str]) -> None:
        """Takes these parameters from the file as a restart would: all of them or none.

        Args:
            settings: the cluster's, which override the file.
        Raises:
            ConfigError: the file cannot be used.
            SetError: as `set_many`.
        """
        own, given = self._own_values(names)
        self.take(own, settings)
        self.given |= given

    def take(self, own: Mapping[str, Value], settings: Mapping[str, str]) -> None:
        """Like `reload`, for the values of another configuration, by the parameters' main names."""
        values = {name: HeldValue(value, "file") for name, value in own.items() if name not in settings}
        for name in own.keys() & settings.keys():
            with _refusing(name):
                value = HeldValue(BY_ANY_NAME[name].kind.parse(settings[name], own[name]), "cluster")
            if value != self.held(name):
                values[name] = value

        self.hold(values)
        self._in_file |= {name: value for name, value in own.items() if name in settings}

    def changed(self, names: Iterable[str], settings: Mapping[str, str]) -> list[str]:
        """Those of these parameters that have neither their file's value nor a setting. See `reload`."""
        own, _ = self._own_values(names)
        return [name for name, value in own.items() if name not in settings and value != self._values[name]]

    def _own_values(self, names: Iterable[str]) -> tuple[dict[str, Value], set[str]]:
        """What a restart would give these parameters without the cluster, and which of them the file has."""
        problems: dict[str, str] = {}
        reader = self._reread(self._read_file().lines, problems)
        if problems:
            raise ConfigError("\n".join(problems.values()))

        own: dict[str, Value] = {}
        for spelled in names:
            parameter = BY_ANY_NAME.get(spelled.lower())
            if parameter is None:
                raise SetError(spelled, "unknown", unknown=True)
            if not parameter.runtime:
                raise SetError(spelled, "can't set immutable config")
            name = parameter.name
            own[name] = (
                self.from_cluster(name, None).value if name in self.on_command_line else reader._values[name]
            )
        return own, reader.given & own.keys()

    def check(self, values: Mapping[str, HeldValue]) -> None:
        """Runs the checks of `require` on parsed values, by the parameters' main names. Nothing changes.

        Raises:
            SetError: one refuses.
        """
        before = {name: self._values[name] for name in values}
        self._store({name: each.value for name, each in values.items()})
        done: list[Callable[[], object]] = []
        try:
            for name in values:
                for check in self._checks.get(name, ()):
                    if check not in done:
                        with _refusing(name):
                            check()
                        done.append(check)
        finally:
            self._store(before)

    def hold(self, values: Mapping[str, HeldValue]) -> None:
        """Applies parsed values, by the parameters' main names: all of them or none.

        Raises:
            SetError: a check or a callback refuses one; nothing has changed.
        """
        self.check(values)
        wanted = {name: each.value for name, each in values.items()}
        before = {name: self._values[name] for name in wanted}
        acted: list[tuple[str, Apply]] = []
        self._store(wanted)  # before any callback: a certificate and its key change together
        try:
            for name, value in wanted.items():
                for apply in self._appliers.get(name, ()):
                    if isinstance(apply, _OnceForAll) and any(apply is done for _, done in acted):
                        continue
                    with _refusing(name):
                        apply(value)
                    acted.append((name, apply))
        except SetError:
            self._take_back(before, acted)
            raise
        for name, each in values.items():
            self._changed.discard(name)
            self._from_cluster.discard(name)
            if each.source == "file":
                self._in_file.pop(name, None)
            else:
                self._in_file.setdefault(name, before[name])
                (self._changed if each.source == "local" else self._from_cluster).add(name)
        for name in wanted:
            for follow in self._watchers.get(name, ()):
                follow()

    def record(self, name: str, value: Value) -> None:
        """Records a change made by a command other than CONFIG SET, for CONFIG GET and CONFIG REWRITE."""
        if value != self._values[name] or name in self.on_command_line:
            self._store({name: value})
            self._changed.add(name)

    def settle(self, name: str, value: Value) -> None:
        """Stores a value chosen at startup, such as a free port. CONFIG REWRITE does not write it."""
        self._store({name: value})

    def keep_users(self, lines: list[str]) -> None:
        """Sets the `user` lines that CONFIG REWRITE will write."""
        self.user_lines = lines
        self._users_changed = True

    def rewrite(self) -> None:
        """Writes what CONFIG SET changed into the file; every other line stays as it is.

        The file is replaced atomically: a crash leaves the old one or the new one.

        Raises:
            ConfigError: there is no file, or the next start would not read from it what is in force.
            OSError: it could not be written.
        """
        file = self._read_file()
        for prepare in self._before_rewrite:
            prepare()
        users: dict[str, str] = {}
        if self._users_changed:
            # Each `user` line of the file goes, unless the user still exists.
            users = {name: "" for line in file.lines if (name := _user_of(line))}
            users |= {split_rules(line)[0]: line for line in self.user_lines}
        file.write(self.updated(file.lines, self._changed, users, mark=REWRITE_MARK))
        for name in self._changed:
            self._in_file.pop(name, None)
        self._changed.clear()
        for follow in self._after_rewrite:
            follow()

    def at_next_start(self, name: str) -> HeldValue:
        """The value that a parameter would start with, if `file` had no line for it."""
        if name in self.on_command_line:
            return self.from_cluster(name, None)

        lines = [] if self.file is None else _without(self._read_file().lines, [name])
        return HeldValue(self._reread(lines, {})._values[name], "file")

    def _reread(self, lines: Sequence[str], problems: dict[str, str]) -> Config:
        """What a start without a command line would make of these lines of `file`."""
        reader = Config()
        reader._include_from = self._started_in
        reader._load_lines(lines, str(self.file), problems, 0)
        for name in self._presets.keys() - reader.given:
            reader._load_value(name, self._presets[name], "default", {})
        return reader

    def check_file(self) -> None:
        """Raises as `rewrite` if `file` cannot be replaced."""
        file = self._read_file()
        file.write(list(file.lines))

    def write_lines(self, names: Collection[str], *, removes: bool) -> None:
        """Like `rewrite`, but only for these parameters. With `removes`, their lines go."""
        file, users = self._read_file(), {}
        if "requirepass" in names:  # a line for `default` would bring the old password back
            for prepare in self._before_rewrite:
                prepare()
            if "default" in map(_user_of, file.lines):
                users = {
                    "default": {split_rules(line)[0]: line for line in self.user_lines}.get("default", "")
                }

        lines = _without(file.lines, names) if removes else file.lines
        file.write(self.updated(lines, () if removes else names, users, mark=REWRITE_MARK))
        for name in self._changed.intersection(names):
            self._changed.remove(name)
            if name not in self.on_command_line:
                self._in_file.pop(name, None)

    def updated(
        self, old: Sequence[str], names: Collection[str], users: Mapping[str, str], *, mark: str = ""
    ) -> list[str]:
        """The lines of a file, with the present values of these parameters. Its other lines stay.

        Args:
            users: `NAME RULES...` by name; '' removes a user's line.
            mark: a comment above the lines that are appended.

        Raises:
            ConfigError: a value would not be read back as it is.
        """
        missing = set(names)
        includes = any(_words_or_none(line.lower())[:1] == ["include"] for line in old)
        if not self._values["replicaof"] and not includes:  # a primary has no such line, as with Redis
            missing.discard("replicaof")
        lines: list[str] = []
        for line in old:
            words = _words_or_none(line)
            if _user_of(line) in users:
                continue
            parameter = BY_ANY_NAME.get(words[0].lower()) if words else None
            if parameter is None or parameter.name not in names:
                lines.append(line)
            elif parameter.name in missing and not includes:  # with includes, append it so that it wins
                missing.discard(parameter.name)
                lines.append(self._line(parameter))
        appended: list[str] = []
        for parameter in EVERY_PARAMETER:
            if parameter.name in missing:
                if includes and parameter.kind.adds_up and self._values[parameter.name]:
                    appended.append(parameter_line(parameter.name, ""))  # or it would add to an included one
                appended.append(self._line(parameter))
        appended += [user_line(each) for each in users.values() if each]
        if appended and mark and mark not in lines:
            lines += ["", mark]
        return lines + appended

    # --- inside --------------------------------------------------------------------------------------

    def _read_file(self) -> ConfigFile:
        if self.file is None:
            raise ConfigError("The server is running without a config file")
        try:
            return ConfigFile.read(self.file)
        except UnreadableFile as reason:
            raise ConfigError(str(reason)) from reason

    def _store(self, values: Mapping[str, Value]) -> None:
        self._values.update(values)
        self._rendered = {}  # an assignment, which INFO notices too (node/engine/reports/kept.pyx)

    def _take_back(self, before: Mapping[str, Value], acted: Sequence[tuple[str, Apply]]) -> None:
        """Restores the old values, and passes them to the callbacks that already got the new ones.

        They run in the same order as for a change, because one may read what an earlier one has built.
        """
        self._store(before)
        for name, apply in acted:
            try:
                apply(before[name])
            except ValueError as reason:  # the system can no longer provide the old value
                log.warning("cannot restore the previous value of %s: %s", name, reason)

    def _load_file(self, file: Path, problems: dict[str, str], depth: int = 0) -> None:
        """Loads a file, and adds its errors to `problems`, keyed by place or parameter."""
        try:
            lines = ConfigFile.read(file).lines
        except UnreadableFile as reason:
            problems[str(file)] = str(reason)
            return
        if lines and lines[0].startswith(STORED_HEADINGS):
            self._stored_places.add(str(file))
            if lines[0].startswith(WRITTEN_HEADING):
                self._written_places.add(str(file))
        self._load_lines(lines, str(file), problems, depth)

    def _load_lines(self, lines: Sequence[str], source: str, problems: dict[str, str], depth: int) -> None:
        for number, line in enumerate(lines, start=1):
            where = f"{source}:{number}"
            try:
                words = _words(line)
            except ValueError as reason:
                problems[where] = f"{where}: {reason}"
                continue
            if words:
                self._load_words(words, where, problems, depth)

    def _load_words(self, words: Sequence[str], where: str, problems: dict[str, str], depth: int) -> None:
        name, values = words[0].lower(), words[1:]
        if name in OUTDATED:
            return
        if name == "loadmodule" and values and instead_of_module(values[0]):
            self._modules.append(values[0])
        elif name in DIRECTIVES:
            problems[where] = f"{where}: {describe_unknown(words[0])}"
        elif not values and name != "save":  # a bare `save` removes the rules, as in Redis
            problems[where] = f"{where}: {words[0]!r} has no value"
        elif name == "user":
            self._load_user(values, depth)
        elif name != "include":
            kind = BY_ANY_NAME[name].kind if name in BY_ANY_NAME else Kind()
            self._load_value(words[0], kind.join(values), where, problems, in_file=True)
            if name == "dir":
                self._include_from /= self.text("dir")
        elif depth == _INCLUDES_DEEP:
            problems[where] = f"{where}: {depth} files include one another: is it a circle?"
        else:
            for value in values:
                for file in _included(value, self._include_from):
                    self._load_file(file, problems, depth + 1)

    def _load_user(self, words: Sequence[str], depth: int) -> None:
        """A file's own line for a user replaces that of a file which it has included before."""
        name, line = words[0], " ".join([words[0], *map(without_blanks, words[1:])])
        if depth:
            self.included_users[name] = line
        elif self.included_users.get(name) in self.user_lines:
            self.user_lines.remove(self.included_users[name])
            self._replaced_users.append(name)
        self.user_lines.append(line)

    def _load_value(
        self, name: str, text: str, where: str, problems: dict[str, str], *, in_file: bool = False
    ) -> None:
        if name.lower() in RETIRED:
            self.retired[name.lower()], self._retired_at[name.lower()] = text, where
            return
        parameter = BY_ANY_NAME.get(name.lower())
        if parameter is None:
            problems[where] = f"{where}: {describe_unknown(name)}"
            return
        if in_file and parameter.kind.adds_up and text and parameter.name in self.given:
            text = f"{parameter.kind.show(self._values[parameter.name])} {text}".lstrip()
        try:
            value = parameter.kind.parse(text, self._values[parameter.name])
        except Unsupported as reason:  # the text may be a password: it is not shown
            problems.setdefault(
                parameter.name,
                f"{where}: {parameter.name}: {reason}. To go without it: --set"
                f" {parameter.name}={reason.instead}",
            )
        except BadValue as reason:
            shown = "that" if parameter.hidden else f"'{text}'"
            problems[where] = f"{where}: {parameter.name} cannot be {shown}: {reason}"
            if isinstance(reason, BadSize):
                problems[where] = f"{problems[where].removesuffix('.')}; {size_advice(text)}"
        else:
            if parameter.name == "namespace":
                self._note_namespaces(text, str(value), where)
            self._store({parameter.name: value})
            self.given.add(parameter.name)
            if not in_file:
                self.on_command_line.add(parameter.name)
            problems.pop(parameter.name, None)

    def _note_namespaces(self, text: str, value: str, where: str) -> None:
        self._replaced_namespaces += replaced_names(self.text("namespace"), value)
        try:
            check_typed_lines(text)
        except BadValue as reason:
            self._only_if_stored[where] = str(reason)

    def _line(self, parameter: Parameter) -> str:
        """Raises ConfigError if the line would not give the parameter its present value."""
        kind, value = parameter.kind, self._values[parameter.name]
        text = kind.show(value) or ("no one" if isinstance(kind, HostAndPort) else "")
        line = parameter_line(parameter.name, text, one_word=parameter.secret)
        reader, problems = Config(), dict[str, str]()
        reader._load_lines([line], "", problems, 0)
        if problems or reader._values[parameter.name] != value:
            raise ConfigError(f"a configuration file cannot hold the value of {parameter.name}: change it")
        return line


@contextmanager
def _refusing(name: str) -> Iterator[None]:
    """Turns any error into SetError. All members apply a setting at each start, so no bug may escape."""
    try:
        yield
    except Exception as reason:
        if not isinstance(reason, ValueError):
            log.exception("an internal error in applying %s", name)
        raise SetError(name, str(reason)) from reason


def _included(pattern: str, directory: Path) -> list[Path]:
    """The files that an `include` names. As in Redis, a pattern may match nothing, or directories too."""
    if not glob.has_magic(pattern):
        return [directory / pattern]
    names = glob.glob(pattern.replace("[^", "[!"), root_dir=directory)  # C reads both as a negation
    return [directory / name for name in sorted(names) if not (directory / name).is_dir()]


def _words(line: str) -> list[str]:
    """The words of a line.

    Raises:
        ValueError: something is wrong with quotes, characters or a comment.
    """
    words = split_words(line)
    parameter = BY_ANY_NAME.get(words[0].lower()) if words else None
    # Escapes may give any bytes to what clients can set. Raw ones come from an editor with another encoding.
    takes_bytes = parameter is None or parameter.runtime or parameter.secret
    if words and _NOT_TEXT.search(line if takes_bytes else " ".join(words)):
        raise ValueError("not UTF-8 text")
    if any(word.startswith("#") for word in words[2:]) and words[0].lower() != "user":
        raise ValueError(
            "a comment needs a line of its own (a value that begins with # needs quotes around all)"
        )
    return words


def _words_or_none(line: str) -> list[str]:
    try:
        return split_words(line)
    except ValueError:
        return []  # the line was edited after loading; keep it unchanged


def _without(lines: Iterable[str], names: Collection[str]) -> list[str]:
    """The lines that set none of these parameters."""

    def is_kept(line: str) -> bool:
        words = _words_or_none(line)
        parameter = BY_ANY_NAME.get(words[0].lower()) if words else None
        return parameter is None or parameter.name not in names

    return list(filter(is_kept, lines))


def _user_of(line: str) -> str | None:
    """The name of the user that a line defines."""
    words = _words_or_none(line)
    return words[1].partition(" ")[0] if len(words) > 1 and words[0].lower() == "user" else None


def describe_unknown(name: str) -> str:
    """Says that no parameter has this name, and suggests a similar one."""
    if name.lower() in RETIRED:
        return replacement_of(name.lower())
    why = DIRECTIVES.get(name.lower())
    if why is not None:
        return f"'{name}' is not possible here: {why}"
    close = difflib.get_close_matches(name.lower(), BY_ANY_NAME, n=1)
    return f"there is no parameter {name!r}" + (f"; did you mean '{close[0]}'?" if close else "")
