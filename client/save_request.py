"""Has a node save its data, and waits for that."""

from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.resp import ErrorReply
from client.topology import Address, BadView, parse_info

POLL_INTERVAL_S: Final = 0.02


async def save_now(address: Address) -> bool | None:
    """Has a node write a snapshot, however long that takes. Returns whether it could; None if unknown."""
    try:
        await call(address, "BGSAVE", "CANCEL")  # a running one lacks the last writes
        await _until_saved(address)
        reply = await call(address, "BGSAVE")
        if isinstance(reply, ErrorReply) and "in progress" not in reply.text:
            return None
        return await _until_saved(address)
    except NoAnswer, BadView:
        return None


async def _until_saved(address: Address) -> bool:
    """Polls, because a node that hangs must not hold up the caller as a long SAVE would."""
    while True:
        info = parse_info(await call(address, "INFO", "persistence"), address)
        if info.get("rdb_bgsave_in_progress") != "1":
            return info.get("rdb_last_bgsave_status") == "ok"
        await trio.sleep(POLL_INTERVAL_S)
