"""Gives this process the login and TLS of a local cluster, from the files in its directory."""

from client.errors import Failed
from client.login import MEMBER_USER, Login, log_in_as
from deploy.local.access.password import read_password
from deploy.local.access.tls_files import speak_as_in
from deploy.spec.plan import ClusterPlan
from node.config.config import ConfigError

_keeps_login = False  # the user has named this process's login


def keep_login() -> None:
    """The user has named the present login, so `enter_own` must not replace it."""
    global _keeps_login  # noqa: PLW0603  a process is one user everywhere
    _keeps_login = True


def enter_own(plan: ClusterPlan) -> None:
    """Sets this process's login and TLS for a local cluster, from the files in its directory.

    Raises:
        ConfigError: a setting is wrong, or the CA cannot be used.
        OSError: the password cannot be read.
    """
    directory, config = plan.directory, plan.config
    try:
        speak_as_in(directory, config)
    except (ValueError, Failed) as error:
        raise ConfigError(str(error)) from None

    if _keeps_login:
        return
    if (password := read_password(directory)) and config.text("masteruser") != MEMBER_USER:
        log_in_as(Login(password=password))
    elif password := config.text("masterauth") or config.text("requirepass"):
        log_in_as(Login(config.text("masteruser"), password))
