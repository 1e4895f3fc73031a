"""The orders by which members have their launcher keep a change. launcher_link.py has the messages.

rewrite                  CONFIG REWRITE at a drop-in
write CHANGE ...         grapevine config at a drop-in: `name=value`, or a name to reset
write-users NAME ...     grapevine restore --with-users at a drop-in
keep NAME=VALUE ...      CONFIG SET of a password or a file for TLS, which the cluster cannot store
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from client.errors import Failed
from deploy.drop_in.overrides import mark_temporary
from deploy.drop_in.rewrite import rewrite_conf, write_settings, write_users
from deploy.launch.resolve import resolve
from deploy.local.companion import Companion
from deploy.local.followed_file import read_followed_file
from deploy.local.ports import THIS_MACHINE
from deploy.local.user_edits import record_password
from deploy.spec.facts import Facts, Occasion
from deploy.spec.member_login import has_own_login
from deploy.spec.options import UpOptions
from deploy.spec.settings import SharedSettings

if TYPE_CHECKING:
    from deploy.local.launched import Launched


class FileOrders(Companion):
    async def take_order(self, cluster: Launched, words: Sequence[str]) -> list[str] | None:
        match words:
            case ["rewrite"]:
                cluster.set_settings(await rewrite_conf(cluster.plan))
            case ["write", *changes]:
                return _write(cluster, changes)
            case ["write-users", *names]:
                cluster.set_settings(await write_users(cluster.plan, names))
            case ["keep", *changes]:
                _keep(cluster, SharedSettings(changes))
            case _:
                return None
        return []


def _write(cluster: Launched, changes: Sequence[str]) -> list[str]:
    """Returns the `name=value` that take the place of resets, as `write_settings` does."""
    plan = cluster.plan
    options = UpOptions(plan.directory, settings=SharedSettings(each for each in changes if "=" in each))
    spec = resolve(Facts(options=options, occasion=Occasion.CONFIGURE, known=plan, ports=THIS_MACHINE))
    return write_settings(plan, spec, resets=[each for each in changes if "=" not in each])


def _keep(cluster: Launched, changes: SharedSettings) -> None:
    plan = cluster.plan
    settings = plan.settings.replaced(changes)
    try:
        if plan.hides_cluster and read_followed_file(plan) is not None:
            # Members that log in as `default` need its present password at the next start.
            keys = changes.values.keys()
            mark_temporary(plan, keys if has_own_login(plan.settings) else keys - {"requirepass"})
        record_password(plan, settings)
    except (Failed, OSError) as error:
        cluster.reporter.note(f"warning: the next start will take CONFIG SET for a --set: {error}")

    cluster.set_settings(settings)
