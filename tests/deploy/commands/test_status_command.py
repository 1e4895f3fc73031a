"""`grapevine status` with a login that may not see all of a group."""

import trio

from deploy.commands.screen import Screen
from deploy.commands.status import status
from tests.support.in_process import TIMEOUT_MS, call, start_node


async def test_a_group_that_the_login_may_not_see_is_not_called_unhealthy(
    nursery, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr("client.inspection.discovery.POLL_TIMEOUT_MS", TIMEOUT_MS)  # the machine may be busy
    _, address = await start_node(nursery, tmp_path, "replication-group=yes")
    await call(address, "ACL SETUSER default -grapevine")
    assert await trio.to_thread.run_sync(lambda: status(address, Screen(), as_json=False)) == 1
    shown = "".join(capsys.readouterr())
    assert "permission" in shown
    assert "unserved" not in shown
