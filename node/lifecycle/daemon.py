"""Sets up a process: its directory, logging, daemonizing and the pid file."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node.config.config import ConfigError
from node.config.parameters import LOG_LEVELS
from node.lifecycle.crash_report import report_crashes, report_exception
from node.lifecycle.log_file import LogFileHandler
from node.lifecycle.log_format import LEGACY, set_log_format
from node.lifecycle.supervisor import supervisor_of
from node.lifecycle.syslog import SyslogHandler

if TYPE_CHECKING:
    from node.config.config import Config

log = logging.getLogger("grapevine.node")

_DEFAULT_LEVEL: Final = "notice"


@contextmanager
def settled(config: Config) -> Iterator[None]:
    """Sets up the process, and cleans up at the end. When it daemonizes, the parent process exits here.

    To be entered before there are threads or an event loop: it may fork.

    Raises:
        ConfigError: the log file cannot be written, or `dir` cannot be entered.
    """
    if config.like_redis:
        _enter_directory(config)
    _watch_log_config(config)
    for line in config.ignored():
        log.warning("%s", line)
    background = config.flag("daemonize") and not supervisor_of(config)
    if background:
        _go_to_background()
    report_crashes(config)
    name = config.text("pidfile")
    with pid_file(Path(name).absolute(), log.warning) if name else nullcontext():
        try:
            yield
        except Exception as error:
            # From trio; `run_to_end` unwraps the errors that a user can fix.
            if isinstance(error, ExceptionGroup):
                report_exception(error)
            if background or config.text("logfile"):
                log.error("%s", error)  # the error would otherwise go only to stderr
            raise


@contextmanager
def pid_file(path: Path, warn: Callable[[str], None]) -> Iterator[None]:
    """Keeps our pid in this file. Redis starts without it too, and its systemd units rely on that."""
    own = b"%d\n" % os.getpid()
    earlier = b""
    with suppress(OSError):  # usually there is none
        earlier = path.read_bytes()
    with _warning_of(path, warn):
        path.write_bytes(own)

    try:
        yield
    except Exception as error:
        if earlier and not isinstance(error, ExceptionGroup):  # that process may still run, and have our port
            with _warning_of(path, warn):
                path.write_bytes(earlier)
        raise
    finally:
        with _warning_of(path, warn), suppress(FileNotFoundError):
            if path.read_bytes() == own:
                path.unlink()


def _enter_directory(config: Config) -> None:
    """Changes into `dir`, because paths in a redis.conf are relative to it."""
    directory = Path(config.text("dir")).absolute()
    try:
        directory.mkdir(parents=True, exist_ok=True)
        os.chdir(directory)
    except OSError as error:
        raise ConfigError(f"dir {directory}: {error.strerror}") from error
    config.settle("dir", str(directory))


def _watch_log_config(config: Config) -> None:
    root = logging.getLogger()
    name = config.text("logfile")
    if name:
        try:
            handler = LogFileHandler(name)
        except OSError as error:
            raise ConfigError(f"logfile {name}: {error.strerror}") from error
        for old in list(root.handlers):
            root.removeHandler(old)
        root.addHandler(handler)
    elif config.like_redis:
        for each in root.handlers:
            if isinstance(each, logging.StreamHandler) and each.stream is sys.stderr:
                each.setStream(sys.stdout)
    if config.flag("syslog-enabled"):
        root.addHandler(SyslogHandler(config))
    config.on_change("log-format", lambda _: set_log_format(config.text("log-format")))

    def level(_value: object) -> None:
        root.setLevel(LOG_LEVELS[config.text("loglevel")])
        # `warning` is usual in production, where the audit lines are needed most.
        is_quiet = root.level == logging.WARNING
        logging.getLogger("grapevine.audit").setLevel(logging.INFO if is_quiet else logging.NOTSET)

    # If `loglevel` has its default, the level from --log-level stays.
    config.on_change("loglevel", level, now=config.text("loglevel") != _DEFAULT_LEVEL)


def _go_to_background() -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    if os.fork() != 0:
        os._exit(0)
    os.setsid()
    nowhere = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nowhere, stream)
    os.close(nowhere)


@contextmanager
def _warning_of(path: Path, warn: Callable[[str], None]) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        warn(f"pidfile {path}: {error.strerror}")


def log_to_stderr(level: str = "info") -> None:
    """Logs to standard error, one line per event."""
    logging.basicConfig(level=level.upper(), format=LEGACY, stream=sys.stderr)
