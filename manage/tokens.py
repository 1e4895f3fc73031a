"""The keys that a group's processes use to verify IAM tokens (node/acl/tokens.py).

One key per day is derived from each access key, so secrets stay with the manager. Keys are written a week
ahead, so tokens work that long without a manager.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from manage.settings import ManagerSettings
from node.acl.tokens import TokenKeys, signing_key, write_keys
from node.config.config_file import replace_file

DAYS_AHEAD: Final = 7


def token_keys(settings: ManagerSettings, group_id: str, users: Sequence[str], now: datetime) -> TokenKeys:
    """From yesterday on: a token that was made before midnight holds a little longer."""
    days = [f"{now + timedelta(days=ahead):%Y%m%d}" for ahead in range(-1, DAYS_AHEAD + 1)]
    keys = {
        f"{access_key}/{day}/{settings.region}": signing_key(secret, day, settings.region).hex()
        for access_key, secret in settings.access_keys.items()
        for day in days
    }
    return TokenKeys(group_id, users, keys)


def renew_token_keys(settings: ManagerSettings, group_id: str, users: Sequence[str], now: datetime) -> None:
    """Writes the file of a group, unless it is as it should be. Without users there is none.

    Raises:
        OSError: it could not be written, and is as it was.
    """
    file = settings.token_file(group_id)
    if not users:
        file.unlink(missing_ok=True)
        return
    text = write_keys(token_keys(settings, group_id, users, now))
    if not file.exists() or file.read_bytes() != text:
        replace_file(file, text)
