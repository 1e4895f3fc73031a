"""The decisions around a stop that is called off, without processes."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.resp import ErrorReply
from deploy.local import orderly_stop, service_manager
from deploy.local.launched import Launched
from deploy.local.life import LifeEvent, Stage
from deploy.local.refused_stop import NOT_SAVED
from deploy.local.stopping import Unsaved
from node.lifecycle.supervisor import READY


@pytest.mark.parametrize(
    ("error", "unsaved", "gets_signal"),
    [(NOT_SAVED, Unsaved.REFUSED, False), (NOT_SAVED, None, True), ("NOPERM no", Unsaved.REFUSED, True)],
    ids=["primary", "replica", "not tried"],
)
async def test_no_signal_overrides_a_failed_shutdown_save(monkeypatch, error, unsaved, gets_signal):
    monkeypatch.setattr(orderly_stop, "call", AsyncMock(return_value=ErrorReply(error)))
    cluster = Launched(Mock(), Mock(), Mock(), Stage.STOPPING)
    process = Mock(wait=trio.sleep_forever)
    child = Mock(release=AsyncMock(return_value=process))
    last_save = Mock(shutdown=("save",), unsaved=AsyncMock(return_value=unsaved))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(orderly_stop.end_children, cluster, [child], last_save)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()

    assert process.terminate.called == gets_signal


async def test_systemd_hears_of_a_start_that_outlives_a_stop(monkeypatch, nursery):
    monkeypatch.setenv("NOTIFY_SOCKET", "socket")
    monkeypatch.setattr(service_manager, "notify", notify := Mock())
    cluster = Launched(Mock(), Mock(), Mock(), Stage.STARTING)
    nursery.start_soon(service_manager.ServiceManager().run, cluster)

    for event in (LifeEvent.STOP, LifeEvent.REFUSED):
        notify.assert_not_called()
        cluster.handle(event)
        await wait_all_tasks_blocked()
    notify.assert_called_once_with("socket", READY)
