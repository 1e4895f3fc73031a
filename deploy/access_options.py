"""The options by which the commands and `grapevine chaos` connect: address, credentials and TLS."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING, Final

from deploy.urls import Url, parse_url

if TYPE_CHECKING:
    from client.topology import Address

HOST: Final = "127.0.0.1"
PORT: Final = 7000
PORT_MAX: Final = 65_535
PASSWORD_WARNING: Final = "Warning: Using a password with '-a' on the command line interface may not be safe."


def port(text: str) -> int:
    """Parses a port. It refuses 0, which the launcher uses internally for "no router"."""
    if not text.isdecimal() or not 0 < int(text) <= PORT_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port")
    return int(text)


def url(text: str) -> Url:
    try:
        return parse_url(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def password_file(path: str) -> str:
    """The password in a file, without its line end."""
    from node.config.config_file import read_typed

    try:
        password = read_typed(Path(path)).rstrip("\r\n")
    except OSError as error:  # do not show the path: the user may have passed the password by mistake
        raise argparse.ArgumentTypeError(
            f"cannot read the file: {error.strerror}. This option takes a file, not the password itself"
        ) from None
    if not password:
        raise argparse.ArgumentTypeError("the file is empty")
    return password


def _host(text: str) -> str:
    if "@" in text or "/" in text:
        raise argparse.ArgumentTypeError("give a name or an IP address; a URL belongs after --url")
    return text


def add_access(parser: argparse.ArgumentParser, *, optional: bool = False) -> None:
    """Adds the options for a member's address and the login. `enter` applies them.

    Args:
        optional: the command goes by --dir unless it gets an address.
    """
    host, number = (
        "instead of --dir" if optional else f"without a directory: {each}" for each in (HOST, PORT)
    )
    parser.add_argument(
        "--host", type=_host, metavar="H", help=f"address of any member, also as -h H ({host})"
    )
    parser.add_argument("-p", "--port", type=port, metavar="P", help=f"its port ({number})")
    parser.add_argument(
        "-u", "--url", type=url, metavar="URL",
        help="address and credentials as rediss://user:password@host:port, or redis:// without TLS",
    )  # fmt: skip
    add_credentials(parser)


def add_credentials(parser: argparse.ArgumentParser) -> None:
    """Adds the options for the login and TLS. `speak` applies them."""
    parser.add_argument(
        "--user", default="", metavar="NAME",
        help="user name; the password comes from REDISCLI_AUTH, as for redis-cli",
    )  # fmt: skip
    parser.add_argument(
        "-a", metavar="PASSWORD", dest="password",
        help="the password; other users of this machine can see it while the command starts",
    )  # fmt: skip
    parser.add_argument(
        "--password-file", type=password_file, metavar="FILE",
        help="read the password from this file instead",
    )  # fmt: skip
    parser.add_argument("--tls", action="store_true", help="connect with TLS")
    parser.add_argument(
        "--cacert", default="", metavar="FILE",
        help="connect with TLS and trust this CA (default: the system's CAs)",
    )  # fmt: skip
    parser.add_argument(
        "--cert", default="", metavar="FILE", help="client certificate, if the members require one"
    )
    parser.add_argument("--key", default="", metavar="FILE", help="its private key")


def enter(options: argparse.Namespace) -> Address:
    """Sets this process's login and TLS from the options. Returns the address to contact first.

    Raises:
        ValueError: a certificate cannot be used; the text names the file.
    """
    from client.topology import Address

    given: Url | None = options.url
    speak(options, given)
    return Address(given.host, given.port) if given else Address(options.host or HOST, options.port or PORT)


def enter_directory(directory: Path, options: argparse.Namespace) -> Address:
    """Like `enter`. What the options leave open comes from the directory of a running cluster.

    Raises:
        ValueError: no cluster runs there, or one of its files cannot be used; the text says which.
    """
    from client.login import log_in_as, present_login
    from deploy.local.access.own_login import enter_own
    from deploy.local.member_to_ask import running_member
    from deploy.local.record import RecordError, existing_record
    from node.config.config import ConfigError

    directory, login = directory.absolute(), present_login()
    try:
        enter_own(existing_record(directory).plan(directory))
        if options.user:  # its password may be in the environment
            log_in_as(login)
        address = enter(options)
        return address if options.url or options.host or options.port else running_member(directory)
    except (RecordError, ConfigError, OSError) as error:
        raise ValueError(str(error)) from None


def speak(options: argparse.Namespace, given: Url | None = None) -> None:
    """Sets this process's login and TLS from the options. `enter` also returns the address."""
    from client.login import Login, log_in_as, present_login
    from client.tls import speak_tls, trusting

    user = options.user or (given.user if given else "")
    password = options.password or (given.password if given else "") or options.password_file
    if user or password:
        log_in_as(Login(user, password or present_login().password))
    if options.tls or options.cacert or options.cert or (given and given.tls):
        speak_tls(trusting(options.cacert, cert_file=options.cert, key_file=options.key))
