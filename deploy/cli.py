"""The entry point of `grapevine`: it starts a program of another package, or a command of deploy/commands/.

`grapevine node` starts hundreds of times in a large cluster, and must not load the launcher's libraries. So
nothing is imported until the command is known.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import trio

    from client.login import Login
    from client.topology import Address
    from node.monitoring.http import Page
    from node.recorders.audit_log import AuditLog

SERVERS: Final = ("node", "router", "pod")
LEAN_COMMANDS: Final = ("up", "node", "router", "restart", "down")  # they share a container with the data
LAZY_PACKAGES: Final = ("client.", "deploy.", "foundation.", "gossip.", "node.", "router.")


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command; returns its exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    if argv is None and words and words[0] in LEAN_COMMANDS:  # the command has its own process
        from node.lifecycle.lean_imports import import_leanly

        import_leanly()

    if words and words[0] in SERVERS:  # signal handlers come first, because the imports take a while
        from node.lifecycle.signals import obey_while_starting, outlive_terminal

        obey_while_starting()
        outlive_terminal()

    if argv is None and len(words) > 1:
        from deploy.typed_secrets import hide_typed_secrets

        hide_typed_secrets()

    match words:
        case [name, *rest] if name in SERVERS:
            return _process(name, rest)
        case ["up", *rest] if not _check_kernel("up", rest):
            return 1
        case ["manage", *rest]:
            return _manage(rest)
        case ["chaos", *rest]:
            from chaos.cli import main as chaos_main

            return chaos_main(rest)
        case ["bench", *rest]:
            from bench.registry import main as bench_main

            return bench_main(rest)
        case [name, *_] if argv is None and not name.startswith("-"):  # the command has its own process
            _import_lazily(name)
            from deploy.container import admit

            if refusal := admit(name):
                print(f"grapevine {name}: {refusal}", file=sys.stderr)
                return 1
    from deploy.commands.main import main as command_main

    return command_main(words)


def _import_lazily(name: str) -> None:
    """Has our modules import each thing at its first use, if this command ends soon.

    One that stays reads its code at the start, for the reason that node/lifecycle/preload.py gives.
    """
    from deploy.commands.table import COMMANDS

    if name in COMMANDS and not COMMANDS[name].stays:
        # Libraries may count on the order of their imports.
        sys.set_lazy_imports_filter(lambda importer, *_: (importer or "").startswith(LAZY_PACKAGES))
        sys.set_lazy_imports("all")


def _check_kernel(command: str, words: list[str]) -> bool:
    """Prints what the kernel lacks. Returns whether servers can run on it."""
    from node.lifecycle.kernel_check import lost_features, missing_facility

    if "-h" in words or "--help" in words:
        return True

    refusal = missing_facility()
    for line in [refusal] if refusal else lost_features():
        print(f"grapevine {command}: {line}", file=sys.stderr)
    return not refusal


def _manage(words: list[str]) -> int:
    from importlib.util import find_spec

    missing = [each for each in ("botocore", "cbor2") if find_spec(each) is None]
    if missing:
        print(
            f"grapevine manage: needs {', '.join(missing)}: in a checkout `make manage` installs them, with a"
            " wheel pip install 'grapevine_cache-….whl[manage]'",
            file=sys.stderr,
        )
        return 1
    from manage.cli import main as manage_main

    return manage_main(words)


def _process(name: str, words: list[str]) -> int:
    """Runs a node, router or pod."""
    if not _check_kernel(name, words):
        return 1

    if name == "node" and os.environ.get("GRAPEVINE_POD") == "memcached":
        from deploy.kubernetes.memcached_pod import main as memcached_main

        return memcached_main(words)
    if name == "node":
        from node.server import main as node_main

        return node_main(words)
    if name == "router":
        from router.server import main as router_main

        return router_main(words, _start_console, "console.pages")
    from deploy.kubernetes.pod import main as pod_main

    return pod_main(words, _start_console)


async def _start_console(
    nursery: trio.Nursery,
    seeds: list[Address],
    hostnames: list[str],
    admits: Callable[[], bool],
    own_login: Callable[[], Login],
    has_password: Callable[[str], bool],
    audit: AuditLog,
) -> dict[str, Page]:
    """Starts the web console of a router. It is imported only if the router has an `http-port`."""
    from console.pages import Console

    # The port may be open for metrics, so other machines always need a login. A local browser can come from
    # a bound address, but not from all of 127.0.0.0/8: a service mesh delivers other pods from 127.0.0.6.
    local = {"127.0.0.1", "::1", *(each.host for each in seeds)}
    console = Console(
        seeds, hostnames, lambda client: client in local and admits(), own_login, has_password, audit
    )
    await nursery.start(console.run)
    return console.pages()


if __name__ == "__main__":
    sys.exit(main())
