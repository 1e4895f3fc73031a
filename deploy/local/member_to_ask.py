"""Finds a node of a local cluster to talk to: by the directory, or in place of one that is down."""

import shlex
from pathlib import Path

import trio

from client.inspection.discovery import first_answering
from client.topology import Address
from deploy.local.adoption import find_running
from deploy.local.own_members import first_own
from deploy.local.record import RecordError, existing_record, read_record


def member_to_ask(address: Address, directory: Path) -> Address:
    """`address`, unless it is a silent node of the cluster that runs in `directory`, and another one answers.

    The cluster's first port counts even if that node has been removed, because scripts name it.
    """
    try:
        record = read_record(directory)
    except RecordError:  # the command may concern another cluster
        return address
    if record is None or not record.is_supervised():
        return address

    plan = record.plan(directory)
    nodes = [plan.address_of(port) for port in plan.node_ports]
    if address not in (plan.address_of(record.port), *nodes):
        return address
    return trio.run(first_answering, list(dict.fromkeys([address, *nodes])))


def running_member(directory: Path) -> Address:
    """A member of the cluster in `directory`. Raises RecordError if none runs: another may have its ports."""
    record = existing_record(directory)
    plan = record.plan(directory)
    running = find_running(plan, record)
    addresses = [plan.address_of(each.port) for each in plan.processes() if each.name in running]
    member = trio.run(first_own, plan, addresses)  # a node that is starting may find its port taken
    if member is None:
        start = shlex.join(["grapevine", "up", "--dir", str(directory)])
        raise RecordError(f"the cluster in {directory} is not running: {start} starts it")
    return member
