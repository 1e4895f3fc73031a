"""Which events a pod records, and that they burden neither the pod nor the API."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from deploy.kubernetes import events
from deploy.kubernetes.events import recording_events, role_events
from deploy.kubernetes.retry import ApiError
from tests.support.views import topology_of


@pytest.mark.parametrize(
    ("before", "after", "reasons"),
    [
        ({}, {}, ""),
        ({"s": "ab"}, {"s": "ab", "t": "c"}, ""),
        ({"s": "bac"}, {"s": "ba"}, ""),
        ({}, {"s": "a"}, "BecamePrimary"),
        ({"s": "ba"}, {"s": "ab"}, "BecamePrimary"),
        ({"s": "ba"}, {"s": "a"}, "BecamePrimary NoReplicaInSync"),
        ({"s": "ab"}, {"s": "a"}, "NoReplicaInSync"),
        ({"s": "a"}, {"s": "ab"}, "ReplicaInSync"),
        ({"s": "ab"}, {"s": "ba"}, "BecameReplica"),
        ({"s": "ba", "t": "c"}, {"s": "b", "t": "ca"}, "BecameReplica"),
    ],
)
def test_a_pod_records_only_its_own_changes(before, after, reasons):
    found = role_events("a", topology_of(before, ()), topology_of(after, ()))
    assert [reason for reason, _ in found] == reasons.split()


async def test_a_flapping_pod_sends_few_events_and_ends_with_the_newest(autojump_clock):
    account = AsyncMock()
    async with recording_events(account, "pod", "uid") as record:
        for number in range(100):
            record("BecamePrimary", str(number))
            await trio.sleep(0.05)
        assert account.create.await_count == events.BURST
        await trio.sleep(1000)
    assert account.create.await_count == events.BURST + 1 + events.QUEUE_MAX
    assert account.create.await_args.args[1]["message"] == "99"


async def test_a_hanging_api_does_not_keep_a_pod_from_ending(autojump_clock):
    async def hang(*_):
        await trio.sleep_forever()

    async with recording_events(AsyncMock(create=hang), "pod", "uid") as record:
        record("Leaving", "")
    assert trio.current_time() == events.FLUSH_S


@pytest.mark.parametrize(("uid", "warnings"), [("uid", 1), ("", 0)])
async def test_a_missing_permission_is_logged_once(autojump_clock, caplog, uid, warnings):
    account = AsyncMock(create=AsyncMock(side_effect=ApiError(403, "no")))
    async with recording_events(account, "pod", uid) as record:
        record("Leaving", "")
        record("Leaving", "")
    assert caplog.text.count("allow the service account to create events") == warnings


def test_the_manual_lists_every_reason():
    manual = (Path(__file__).parents[3] / "docs/reference/metrics.md").read_text()
    assert [each for each in events.REASONS.items() if "| `{}` | {} |".format(*each) not in manual] == []
