"""Moves the writes and stops the source, on the source's own host.

Writers wait from the switch until the source has stopped. Here both go on when `grapevine apply` is killed or
loses its network. source_host.sh starts this module among the files of `order_files`.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import trio

from client.call import Refused
from client.errors import Failed
from client.login import Login
from client.settings import config_set, set_at_process
from client.tls import trusting
from client.topology import Address
from deploy.following.side import Layout, Side, survey
from deploy.following.switch import switch
from deploy.following.switch_core import SwitchOptions

ORDER: Final = "order.json"


def order_files(folder: Path, source: Side, cluster: Side, options: SwitchOptions | None) -> dict[str, bytes]:
    """The files that this module needs, by name.

    Args:
        folder: the host's, whose certificate it shows.
        options: None if the writes have moved already.
    """
    files = {name: (folder / "etc" / name).read_bytes() for name in ("node.crt", "node.key")}
    order: dict[str, object] = {"switch": options and asdict(options) | {"accept": list(options.accept)}}

    for name, side in (("source", source), ("cluster", cluster)):
        ca_file = f"{name}-ca.crt" if side.ca_file else ""
        if ca_file:
            files[ca_file] = Path(side.ca_file).read_bytes()
        order[name] = {
            "seeds": side.seeds,
            "login": [side.login.user, side.login.password],
            "has_tls": side.tls is not None,
            "ca_file": ca_file,
        }
    return files | {ORDER: json.dumps(order).encode()}


def _side_of(fields: dict[str, Any]) -> Side:
    seeds = tuple(Address(*each) for each in fields["seeds"])
    ca_file = fields["ca_file"]
    tls = trusting(ca_file, cert_file="node.crt", key_file="node.key") if fields["has_tls"] else None
    return Side(seeds, Login(*fields["login"]), tls, ca_file)


async def _carry_out(order: dict[str, Any]) -> list[str]:
    """Returns warnings. It prints nothing, because its caller may have lost the connection."""
    source = _side_of(order["source"])
    if order["switch"] is None:
        return await _stop(await survey(source, ascend=False))

    done = await switch(source, _side_of(order["cluster"]), SwitchOptions(**order["switch"]))
    return [*done.warnings, *await _stop(done.old)]


async def _stop(source: Layout) -> list[str]:
    await _hasten_stop(source)
    command = ["sh", "stop_source.sh", str(source.primaries[0].pid)]
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    if done.returncode:
        raise Failed(f"the source's service has not stopped: {done.stderr.decode(errors='replace').strip()}")
    if done.stdout.startswith(b"stopped "):
        return []

    with suppress(Refused):  # it exits without a reply, and apply waits until the router has its port
        await source.side.call(source.side.seeds[0], "SHUTDOWN", "NOSAVE")
    return ["the source has no systemd service of its own: see that nothing on its host starts it again"]


async def _hasten_stop(source: Layout) -> None:
    """Writers wait for the port. Redis would first save, and a drop-in wait for their held writes."""
    with source.side.entered(), suppress(Refused):  # it may hide CONFIG, and then only takes longer
        if not source.is_grapevine:
            await config_set(source.side.seeds[0], [("save", "")])
        for router in source.primaries[0].routers:
            await set_at_process(router, [("shutdown-timeout", "0")])


def main() -> None:
    try:
        warnings = trio.run(_carry_out, json.loads(Path(ORDER).read_bytes()))
    except Failed as error:
        sys.exit(str(error))
    sys.stdout.writelines(f"warning {each}\n" for each in warnings)


if __name__ == "__main__":
    main()
