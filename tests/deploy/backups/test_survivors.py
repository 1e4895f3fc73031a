"""Without a majority, a backup has the best copy of each shard, and says what it lacks."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from client.errors import Failed, NotYet
from client.inspection.survivors import survey_members
from client.ports import free_port
from client.topology import Address
from deploy.backups import survivors as module
from deploy.backups.backup import save
from deploy.backups.backup_files import find_source
from deploy.backups.survivors import begin_salvage
from gossip.recovery_messages import DataCopy
from gossip.recovery_plan import ShardPlan, plan_shards
from gossip.topology import ShardView
from gossip.votes import VOTERS, VoterSet
from tests.deploy.backups.parts import Progress
from tests.node.follow.clusters import run, start_ours
from tests.support.waiting import until


class Outage:
    """Changes the reports of real nodes. To lose a majority, they would have to wait out their leases."""

    def __init__(self, survey, monkeypatch):
        self._whole = survey
        self.ids = {address: member for member, address in survey.addresses.items()}
        monkeypatch.setattr(module, "majority_problem", lambda _: True)
        monkeypatch.setattr(module, "survey_members", self._survey)

    def leave(self, *addresses, voter="lost", reaches_majority=False, **copy):
        """Only these answer from now on. `copy`: changes of the first one's DataCopy."""
        self._reports = {}
        for member in map(self.ids.get, addresses):
            report = self._whole.reports[member]
            self._reports[member] = replace(
                report,
                decided={**report.decided, VOTERS: VoterSet(9, (voter,)).as_value()},
                reaches_majority=reaches_majority and not self._reports,
                copy=report.copy if self._reports else replace(report.copy, **copy),
            )

    async def _survey(self, _address):
        return replace(self._whole, reports=self._reports)


async def test_the_slots_of_a_lost_shard_are_named_and_restorable_as_empty(nursery, tmp_path, monkeypatch):
    first, second = (await start_ours(nursery, tmp_path, 2)).addresses
    await run(first, "SET a 1", "SET b 1", "SET {b}c 1")
    assert await begin_salvage(first, Progress()) == []
    outage = Outage(await survey_members(first), monkeypatch)
    without_slots = ShardPlan(ShardView("new"), (), (), "")
    monkeypatch.setattr(module, "plan_shards", lambda found: (*plan_shards(found), without_slots))

    async def salvage(name):
        await save(first, tmp_path / name, reported := Progress(), salvages=True)
        manifest = find_source([tmp_path / name]).manifest
        unsaved = [each.split()[1] for each in reported.notes[1:] if "NOT SAVED" in each]
        assert (unsaved, len(reported.notes)) == ([manifest.lost_slots] * bool(manifest.lost_slots), 3)
        return [(each.slots, each.keys) for each in manifest.shards], manifest.lost_slots

    outage.leave(first, second, offset=0, keys=0)
    assert await salvage("both") == ([("0-8191", 2), ("8192-16383", 1)], "")
    outage.leave(first, offset=-1)
    assert await salvage("first") == ([("0-16383", 2)], "8192-16383")
    outage.leave(first, second, offset=-1, keys=0)
    assert await salvage("second") == ([("0-16383", 1)], "0-8191")

    await run(second, "ACL SETUSER default -backup")
    outage.leave(first, second)
    with pytest.raises(Failed, match="no permissions"):
        await begin_salvage(first, Progress())

    outage.leave(first, offset=-1, keys=0)
    with pytest.raises(Failed, match="no node that answers has data"):
        await begin_salvage(first, Progress())
    outage.leave(first, second, loading=True)
    with pytest.raises(NotYet, match=f"^{first} is loading"):
        await begin_salvage(first, Progress())

    for majority in ({"voter": outage.ids[first]}, {"reaches_majority": True}):
        outage.leave(first, second, **majority)
        assert await begin_salvage(first, Progress()) == []


async def test_of_two_copies_the_later_one_is_saved(nursery, tmp_path, monkeypatch):
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    await until(lambda: ours.nodes[1].replication.copy.is_whole)
    outage = Outage(await survey_members(ours.address), monkeypatch)
    for best, offset in zip(ours.addresses, (1 << 30, DataCopy().offset), strict=True):
        outage.leave(*ours.addresses, offset=offset, epoch=1 if offset > 0 else 0)
        manifest = await save(ours.address, tmp_path / str(offset), reported := Progress(), salvages=True)
        assert (manifest.shards[0].member, f"from {best};" in reported.notes[1]) == (outage.ids[best], True)


async def test_silence_is_left_to_the_ordinary_backup():
    assert await begin_salvage(Address("127.0.0.1", free_port()), Progress()) == []


def test_only_the_copy_that_would_be_saved_counts_as_data():
    copies = (Mock(copy=DataCopy()), Mock(copy=DataCopy(keys=7)))
    assert not module._has_data(ShardPlan(ShardView("s"), (), copies, ""))
