"""The Job that makes a release's keys inside the cluster.

Argo CD and `helm template` render the chart without seeing the cluster, so a key from a template would be
new at each sync. This program creates the Secrets that are missing, and never replaces a key. It only issues
a new certificate, from the same CA, when the names have changed.

The chart carries this file into the Job, so it may import only what the last release has too.
"""

from __future__ import annotations

import argparse
import base64
import secrets
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from client.login import MEMBER_PASSWORD_FILE
from deploy.kubernetes.retry import ApiError, with_retries
from deploy.kubernetes.service_account import NoAccount, ServiceAccount
from deploy.local.access.certificates import KEY_BYTES, make_authority, write_certificate
from deploy.local.access.tls_files import tls_directory

NAMES_ANNOTATION: Final = "grapevine/dns-names"  # as in certificate.yaml
# No manifest lists these Secrets. One that an earlier chart has rendered would otherwise be pruned.
KEPT: Final = {
    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
}
PASSWORD_BYTES: Final = 16

Secret = dict[str, Any]
Change = Callable[[Secret | None], Secret]
"""Given the installed Secret or None, returns the fields to set."""


def _parser() -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(description=__doc__)
    made.add_argument("--gossip", metavar="SECRET", help="for the gossip key and the members' password")
    made.add_argument("--auth", metavar="SECRET", help="for the clients' password")
    made.add_argument("--auth-key", default="password", help="the password's key in that Secret")
    made.add_argument("--tls", metavar="SECRET", help="for a CA and a certificate")
    made.add_argument("--dns-names", default="", help="of the certificate, separated by commas")
    return made


def _encoded(files: dict[str, bytes]) -> dict[str, str]:
    return {name: base64.b64encode(content).decode() for name, content in files.items()}


def _random_keys(sizes_bytes: dict[str, int], installed: Secret | None) -> Secret:
    """An installed Secret gets no further key: members that run without one would not know it."""
    if installed is not None:
        return {}
    return {"data": _encoded({name: secrets.token_hex(size).encode() for name, size in sizes_bytes.items()})}


def _certificate(names: str, installed: Secret | None) -> Secret:
    """Raises OSError if the installed CA cannot sign."""
    if installed is not None and installed["metadata"].get("annotations", {}).get(NAMES_ANNOTATION) == names:
        return {}

    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        files = tls_directory(directory)
        make_authority(directory)
        if installed is not None:
            for name in ("ca.crt", "ca.key"):
                (files / name).write_bytes(base64.b64decode(installed["data"].get(name, "")))

        write_certificate(directory, files, names.split(","))
        sources = {"ca.crt": "ca.crt", "ca.key": "ca.key", "tls.crt": "node.crt", "tls.key": "node.key"}
        data = _encoded({name: (files / source).read_bytes() for name, source in sources.items()})

    return {"metadata": {"annotations": {NAMES_ANNOTATION: names}}, "type": "kubernetes.io/tls", "data": data}


async def _apply(account: ServiceAccount, name: str, change: Change) -> str:
    """One attempt. Another Job that comes first causes a conflict, which is retried. Raises ApiError."""
    collection = f"/api/v1/namespaces/{account.namespace}/secrets"
    try:
        installed = await account.send("GET", f"{collection}/{name}")
    except ApiError as error:
        if error.status != 404:
            raise
        installed = None

    secret = change(installed)
    metadata = secret.setdefault("metadata", {})
    metadata["annotations"] = metadata.get("annotations", {}) | KEPT

    if installed is None:
        metadata["name"] = name
        await account.send("POST", collection, {"apiVersion": "v1", "kind": "Secret", **secret})
        return "created"

    metadata["resourceVersion"] = installed["metadata"]["resourceVersion"]
    await account.send("PATCH", f"{collection}/{name}", secret, "application/merge-patch+json")
    return "has a new certificate" if "data" in secret else "kept"


def main(argv: Sequence[str]) -> int:
    """Prints a line for each Secret, and returns the exit status."""
    options = _parser().parse_args(argv)
    changes: list[tuple[str | None, Change]] = [
        (options.gossip, partial(_random_keys, {"gossip.keys": KEY_BYTES, MEMBER_PASSWORD_FILE: KEY_BYTES})),
        (options.auth, partial(_random_keys, {options.auth_key: PASSWORD_BYTES})),
        (options.tls, partial(_certificate, options.dns_names)),
    ]

    for name, change in changes:
        if name is None:
            continue
        try:
            outcome = trio.run(with_retries, partial(_apply, ServiceAccount(), name, change))
        except (ApiError, NoAccount, OSError) as error:
            print(f"Secret {name}: {error}. Name one of your own as existingSecret", file=sys.stderr)
            return 1
        print(f"Secret {name}: {outcome}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
