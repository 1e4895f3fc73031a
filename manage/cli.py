"""`grapevine manage`: options, the directory, and the tasks of the process."""

from __future__ import annotations

import argparse
import configparser
import logging
import os
import re
import signal
import socket
import sqlite3
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

import trio

from client.call import Refused
from deploy.local.record import DirectoryLock, RecordError, read_record
from manage.backup import SAMPLES_FILE, back_up, restore
from manage.console import ManagedConsole
from manage.group_secrets import read_shared_secret
from manage.local_platform import LocalPlatform
from manage.manager import Manager
from manage.message_signatures import CERTIFICATE_PATH
from manage.metrics_store import MetricsStore
from manage.owner_key import OWNER, OWNER_FILE, owner_key, shell_lines
from manage.platform import Platform
from manage.settings import NETWORK, PLACE_ADDRESSES, USER_ID_FIELDS, ManagerSettings
from manage.state import ManagerState, ManagerStateError, encode, load, save
from manage.step_executor import StepExecutor
from manage.wire.dispatcher import Dispatcher
from manage.wire.model import AwsService
from manage.wire.pages import API_LIMITS, with_pages
from node.config.argument_parser import Parser
from node.config.config_file import read_typed
from node.config.key_file import load_keyring
from node.lifecycle.log_format import set_log_format
from node.network.http_server import RawRequest, Response, serve

SERVICES: Final = ("elasticache", "cloudwatch", "sns", "ce", "sts", "application-autoscaling")
log = logging.getLogger("grapevine.manage")


class StartupError(Exception):
    """The manager cannot start. The message is one line for the user."""


def build_parser() -> argparse.ArgumentParser:
    parser = Parser(
        prog="grapevine manage",
        description="Serves the Amazon ElastiCache API and runs real clusters: aws elasticache --endpoint-url"
        " http://127.0.0.1:4566 ... The clusters keep running when the manager stops. Restart it"
        " with the same --dir to manage them again.",
    )
    parser.add_argument("--port", type=int, default=4566, metavar="P", help="port of the API (%(default)s)")
    parser.add_argument(
        "--host",
        default="127.0.0.1",
        metavar="H",
        help="address of the API; *: all IPv4 and IPv6 addresses (%(default)s)",
    )
    parser.add_argument(
        "--dir", type=Path, default=Path(".managed"), metavar="DIR", dest="directory",
        help="directory for the clusters and the manager's state (%(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--credentials", type=Path, metavar="FILE",
        help="access keys in the format of ~/.aws/credentials; requests must be signed with one"
        f" (default: the key `{OWNER}`, whose secret is made in DIR/{OWNER_FILE})",
    )  # fmt: skip
    parser.add_argument(
        "--encryption-key-file", type=Path, metavar="FILE",
        help="key file for groups with AtRestEncryptionEnabled (default: as before, or in --dir; see"
        " docs/operate/security.md)",
    )  # fmt: skip
    parser.add_argument(
        "--region", default="local", metavar="R", help="region of ARNs, zones and signatures (%(default)s)"
    )
    parser.add_argument(
        "--other-region", action="append", default=[], metavar="R", dest="other_regions",
        help="serve this region too, for the secondaries of global datastores; can be repeated",
    )  # fmt: skip
    parser.add_argument(
        "--cache-port", type=int, default=6379, metavar="P",
        help="default port of cache nodes (%(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--network", type=_network, metavar="N",
        help=f"address range for cache nodes, within 127.0.0.0/8 (default: as before, or {NETWORK})",
    )  # fmt: skip
    parser.add_argument(
        "--strict-capacity", action="store_true",
        help="refuse nodes whose memory limits would exceed this machine's memory",
    )  # fmt: skip
    parser.add_argument(
        "--s3", action="store_true",
        help="export and import snapshots through the S3-compatible store that AWS_ENDPOINT_URL_S3 names, or"
        " Amazon S3, with this process's AWS credentials",
    )  # fmt: skip
    parser.add_argument("--url", metavar="URL", help="URL of the API for links in SNS messages")
    parser.add_argument(
        "--log-format", choices=("legacy", "json", "logfmt"), default="legacy",
        help="format of the manager's log (%(default)s)",
    )  # fmt: skip
    once = parser.add_mutually_exclusive_group()
    once.add_argument(
        "--backup", type=_directory, metavar="DIR",
        help="copy state, keys, metrics and snapshots of --dir to a new directory, and exit",
    )  # fmt: skip
    once.add_argument(
        "--restore", type=_directory, metavar="DIR", help="restore --dir from such a backup, and exit"
    )
    pods = parser.add_argument_group("clusters as pods")
    pods.add_argument(
        "--kubernetes", action="store_true",
        help="run clusters in Kubernetes, using this pod's account or the kubeconfig"
        " (docs/operate/elasticache-api.md)",
    )  # fmt: skip
    pods.add_argument(
        "--context", metavar="C", help="kubeconfig context (default: as before, or the current one)"
    )
    pods.add_argument(
        "--move-to", metavar="URL", default="",
        help="accept the Kubernetes cluster with this API server, and create the groups there from snapshots",
    )  # fmt: skip
    pods.add_argument(
        "--namespace", metavar="N", help="namespace for all pods (default: the context's, or this pod's)"
    )
    pods.add_argument("--image", metavar="I", help="image for all pods (default: that of this pod)")
    pods.add_argument(
        "--image-pull-secret", action="append", default=[], metavar="NAME", dest="pull_secrets",
        help="Secret for pulling the image; can be repeated (default: those of this pod)",
    )  # fmt: skip
    pods.add_argument(
        "--user-id", type=_user_ids, metavar="N", dest="user_ids",
        help="user and group id of all pods, or `assigned` on OpenShift (default: this pod's, or 10001)",
    )  # fmt: skip
    pods.add_argument(
        "--storage-class", default="", metavar="S", help="storage class for volumes (default: the cluster's)"
    )
    pods.add_argument(
        "--cluster-domain", default="cluster.local", metavar="D",
        help="DNS suffix of Services (%(default)s)",
    )  # fmt: skip
    pods.add_argument(
        "--pod-network", action="store_true",
        help="connect directly to pod addresses instead of through the API server",
    )  # fmt: skip
    parser.add_argument(
        "--stop-clusters",
        action="store_true",
        help="stop the clusters when the manager stops; their files are kept",
    )
    return parser


def _directory(text: str) -> Path:
    if "://" in text:
        raise argparse.ArgumentTypeError("name a local directory, and copy that to or from a store yourself")
    return Path(text)


def _user_ids(text: str) -> dict[str, int]:
    if text == "assigned":
        return {}
    if not text.isdecimal() or not 0 < int(text) < 1 << 31:
        raise argparse.ArgumentTypeError(f"{text}: give a number above 0, or `assigned`")
    return dict.fromkeys(USER_ID_FIELDS, int(text))


def _network(text: str) -> IPv4Network:
    try:
        network = IPv4Network(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if not network.is_loopback or network.num_addresses < PLACE_ADDRESSES:
        raise argparse.ArgumentTypeError(
            f"{text}: choose a subnet of 127.0.0.0/8 with at least 512 addresses"
        )
    return network


def read_credentials(file: Path) -> Mapping[str, str]:
    """Secrets by access key. Raises StartupError for a bad file."""
    parser = configparser.RawConfigParser()
    try:
        # An indented line would continue the value above it.
        parser.read_string("\n".join(line.strip() for line in read_typed(file).splitlines()))
        found = {
            _credential(file, parser[profile], "aws_access_key_id"): _credential(
                file, parser[profile], "aws_secret_access_key"
            )
            for profile in parser.sections()
        }
    except OSError as error:
        raise StartupError(f"--credentials {file}: {error.strerror}") from None
    except configparser.ParsingError as error:  # its text quotes the line, which may hold a secret
        line = getattr(error, "lineno", 0) or error.errors[0][0]
        raise StartupError(
            f"--credentials {file}: not in the format of ~/.aws/credentials (line {line}): write [default],"
            " aws_access_key_id = KEY and aws_secret_access_key = SECRET on a line each"
        ) from None
    except (configparser.Error, KeyError) as error:
        raise StartupError(
            f"--credentials {file}: not in the format of ~/.aws/credentials ({error})"
        ) from None
    if not found:
        raise StartupError(f"--credentials {file}: the file has no profile")
    return found


def _credential(file: Path, profile: configparser.SectionProxy, name: str) -> str:
    """Raises KeyError if the profile lacks the value, and StartupError if no client could sign with it."""
    value = profile[name]
    is_quoted = value.startswith(tuple("\"'\u201c\u201d\u201e\u2018\u2019"))
    has_comment = re.search(r"(^|\s)[#;]", value)
    if not value or is_quoted or has_comment:
        raise StartupError(
            f"--credentials {file}: {name} of [{profile.name}] is empty, or has quotes or a comment:"
            f" write {name} = VALUE"
        )
    return value


def read_keys(file: Path | None) -> Path | None:
    """Validates the key file and returns it. Raises StartupError if it is unusable."""
    try:
        if file is not None:
            load_keyring("--encryption-key-file", str(file))
    except ValueError as error:
        raise StartupError(str(error)) from None
    return file and file.absolute()


async def find_platform(
    options: argparse.Namespace, state: ManagerState, settings: ManagerSettings
) -> tuple[ManagerSettings, Platform]:
    """Opens the platform that the options select. Raises StartupError unless the clusters are there."""
    if state.groups and options.kubernetes != bool(state.namespace):
        there = f"in Kubernetes namespace {state.namespace}" if state.namespace else "local processes"
        raise StartupError(f"the clusters of --dir {settings.directory} are {there}: choose another --dir")
    if not options.kubernetes:
        state.namespace = ""
        for group in state.groups.values():
            with suppress(RecordError):  # its own start reports that
                record = read_record(settings.group_directory(group.id))
                if record and (
                    group.place >= settings.places or record.host != settings.first_address(group.place)
                ):
                    raise StartupError(f"{group.id} runs at {record.host}: give the --network that it had")
        return settings, LocalPlatform(settings)
    try:
        from manage.kubernetes.pods import open_kubernetes
    except ImportError as error:
        raise StartupError(
            f"--kubernetes needs {error.name}: in a checkout `sh deploy/prepare.sh kubernetes` installs it,"
            " with a wheel pip install 'grapevine_cache-….whl[manage,kubernetes]'"
        ) from None
    try:
        return await open_kubernetes(options, state, settings)
    except Refused as error:
        raise StartupError(f"--kubernetes: {error}") from None


async def run(options: argparse.Namespace, state: ManagerState, settings: ManagerSettings) -> None:
    """Until a signal."""
    if not options.credentials:
        settings = replace(settings, access_keys=owner_key(settings.directory))
    settings, platform = await find_platform(options, state, settings)
    state.options |= {"network": str(settings.network), "encryption-key-file": str(settings.key_file or "")}
    with suppress(OSError):  # on a full disk, the next change saves them
        save(settings.directory, encode(state))
    listeners = await trio.open_tcp_listeners(
        options.port, host=None if options.host == "*" else options.host
    )
    port = listeners[0].socket.getsockname()[1]
    host = socket.getfqdn() if options.host in ("*", "0.0.0.0", "::") else options.host
    host = f"[{host}]" if ":" in host else host
    settings = replace(settings, url=(options.url or f"http://{host}:{port}").rstrip("/"))
    regions = {*options.other_regions, *(group.region for group in state.groups.values())} - {""}
    settings = replace(settings, other_regions=tuple(sorted(regions)))
    try:
        samples = MetricsStore(file := settings.directory / SAMPLES_FILE)
    except sqlite3.Error as error:
        raise StartupError(f"{file}: {error}. Move it away to start without past metrics and costs") from None
    executor = StepExecutor(settings, platform)
    manager = Manager(state, settings, executor, samples)
    console = ManagedConsole(manager, executor, settings.access_keys)
    services, offered = [AwsService(name) for name in SERVICES], (settings.region, settings.other_regions)
    dispatcher = Dispatcher(services, manager.perform, settings.access_keys, *offered)

    async def api(request: RawRequest) -> Response:
        if request.target != CERTIFICATE_PATH:
            return await dispatcher.answer(request)
        try:
            return Response(
                200, "text/plain", await trio.to_thread.run_sync(manager.courier.signer.certificate)
            )
        except OSError as error:
            return Response(507, "text/plain", f"{error.strerror}\n".encode())

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            await nursery.start(platform.run)
            await nursery.start(manager.run)
            await nursery.start(console.run)
            nursery.start_soon(serve, with_pages(console.pages(), api), listeners, API_LIMITS)
            if not options.credentials:
                lines = shell_lines(settings, f"http://{host}:{port}")
                if options.log_format == "legacy":
                    print(lines, flush=True)
                else:  # a collector expects nothing but records
                    log.info("for the AWS tools: %s", lines.replace("\n", "; "))
            log.info(
                "ready (pid %d): aws elasticache --endpoint-url http://%s:%d ...; in a browser"
                " http://%s:%d/console",
                os.getpid(),
                *(host, port) * 2,
            )
            async for _ in signals:
                break
            nursery.cancel_scope.cancel("signal received")
    samples.close()
    if options.stop_clusters:
        await manager.stop_clusters()
    elif count := len(manager.reconciler.state.groups):
        text = "stopped; %d clusters keep running. To manage them again, restart with --dir %s"
        log.info(text, count, settings.directory)


def main(argv: Sequence[str]) -> int:
    """Runs until a signal; the exit status. Errors of the user are one line on standard error."""
    options = build_parser().parse_args(argv)
    logging.basicConfig(level="INFO", stream=sys.stderr)
    set_log_format(options.log_format, legacy="%(asctime)s %(message)s")
    for library in ("httpx", "botocore"):  # they log every request
        logging.getLogger(library).setLevel(logging.WARNING)
    directory: Path = options.directory.absolute()
    try:
        if options.backup:
            state = back_up(directory, options.backup.absolute())
            print(f"{options.backup} has {len(state.groups)} groups and {len(state.snapshots)} snapshots")
            return 0
        secrets_of = read_credentials(options.credentials) if options.credentials else {}
        lock = DirectoryLock.take(directory)
        if lock is None:
            raise StartupError(
                f"another grapevine manage is using --dir {directory}: stop it, or choose another"
            )
        state = load(options.restore or directory)
        secret = read_shared_secret(directory, in_use=not options.restore and bool(state.groups))
        network = options.network or IPv4Network(state.options.get("network", NETWORK))
        owners = (*state.groups.values(), *(each.group for each in state.snapshots.values()))
        needs_keys = not options.restore and any(each.encrypts for each in owners)
        known_keys = state.options.get("encryption-key-file") if needs_keys else None
        keys = read_keys(options.encryption_key_file or (Path(known_keys) if known_keys else None))
        settings = ManagerSettings(
            directory, secret, options.region, network, options.cache_port, options.strict_capacity, keys,
            secrets_of, s3=options.s3,
        )  # fmt: skip
        if options.restore:
            print(*restore(options.restore, settings), f"start grapevine manage --dir {directory}", sep="\n")
        else:
            trio.run(run, options, state, settings)
    except (StartupError, ManagerStateError, RecordError) as error:
        sys.stderr.write(f"grapevine manage: {error}\n")
        return 1
    except OSError as error:
        what = error.filename or f"--host {options.host} --port {options.port}"
        sys.stderr.write(f"grapevine manage: {what}: {error.strerror or error}\n")
        return 1
    lock.release()
    return 0
