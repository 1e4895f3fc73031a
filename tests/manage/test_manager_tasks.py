"""The manager's tasks on a scripted machine: what happens to one group does not end the others."""

from dataclasses import replace

import trio

from deploy.local.record import RecordError
from manage.manager import Manager
from manage.settings import ManagerSettings
from tests.manage.groups import PAIR, TYPE, Prod

OTHER = {"ReplicationGroupId": "other", "ReplicationGroupDescription": "", "CacheNodeType": TYPE}


class Executor:
    """Performs steps in the world of `prod`, after raising each of `errors` once."""

    def __init__(self, prod, *errors):
        self.platform, self.errors, self.stepped = prod.world, list(errors), trio.Event()

    async def observe(self, plan):
        return self.platform.observe(plan)

    async def perform(self, step):
        if self.errors:
            raise self.errors.pop()
        if step.plan.directory.name == "other":
            self.stepped.set()
        return self.platform.perform(step)


async def start(nursery, directory, prod, executor, monkeypatch):
    monkeypatch.setattr("manage.manager.RETRY_S", 0)
    monkeypatch.setattr(Manager, "_monitor", staticmethod(trio.sleep_forever))  # it polls real nodes
    manager = Manager(prod.reconciler.state, ManagerSettings(directory, "secret"), executor, prod.samples)
    await nursery.start(manager.run)
    return manager


async def test_a_step_that_raises_is_repeated(nursery, tmp_path, monkeypatch, caplog):
    prod = Prod(PAIR)
    executor = Executor(prod, RecordError("cluster.json is damaged"))
    manager = await start(nursery, tmp_path, prod, executor, monkeypatch)
    await manager.perform("elasticache", "CreateReplicationGroup", OTHER)
    await executor.stepped.wait()
    assert "cluster.json is damaged" in caplog.text


async def test_a_group_takes_no_step_while_its_token_keys_are_renewed(nursery, tmp_path, monkeypatch):
    prod, renewing = Prod(PAIR), trio.Event()

    async def renew(plan, config):
        renewing.set()
        await trio.sleep_forever()

    prod.world.renew_token_keys = renew
    prod.group.told = told = replace(prod.group.told, token_users=["revoked"])
    executor = Executor(prod)
    manager = await start(nursery, tmp_path, prod, executor, monkeypatch)
    await renewing.wait()
    await manager.perform("elasticache", "CreateReplicationGroup", OTHER)
    await executor.stepped.wait()
    assert prod.group.told == told
