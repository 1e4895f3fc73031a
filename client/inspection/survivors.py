"""Collects the reports of all members that can be reached from one, with or without a majority."""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed, reason_of
from client.inspection.discovery import BUSY_TIMEOUT_MS, explain_no_answer
from client.inspection.node_view import POLL_TIMEOUT_MS
from client.resp import ErrorReply
from client.tls import present_tls
from client.topology import Address
from gossip.messages import MemberRecord
from gossip.recovery_messages import SurvivorReport
from gossip.votes import MessageError


@dataclass(slots=True)
class Survey:
    """The answers of one round.

    Attributes:
        reports: by member id; the member that was asked first comes first.
        addresses: where each of them answered.
        refusals: by member id, the error that came from its address.
    """

    reports: dict[str, SurvivorReport] = field(default_factory=dict)
    addresses: dict[str, Address] = field(default_factory=dict)
    refusals: dict[str, str] = field(default_factory=dict)


class _NoReport(Exception):
    """A server answered, but not with a report."""


async def survey_members(address: Address) -> Survey:
    """Asks the member at `address`, then every member that a report lists, the dead ones too.

    Raises:
        Failed: no member reports at `address`.
    """
    try:
        first = await _report(address, BUSY_TIMEOUT_MS)
    except (NoAnswer, _NoReport) as error:
        raise Failed(explain_no_answer(address, reason_of(error))) from None
    survey, asked = Survey({first.id: first}, {first.id: address}), {client_address(first.record)}

    def ask_listed(report: SurvivorReport) -> None:
        for record in report.records:
            if record.status != "left" and (where := client_address(record)) not in asked:
                asked.add(where)
                nursery.start_soon(ask, record.member, where)

    async def ask(member_id: str, where: Address) -> None:
        try:
            report = await _report(where, POLL_TIMEOUT_MS)
        except _NoReport as error:
            survey.refusals[member_id] = str(error)
        except NoAnswer:
            return
        else:
            survey.reports[report.id], survey.addresses[report.id] = report, where
            recovery = report.recovery
            related = {report.cluster_id, *(recovery.predecessors if recovery else ())}
            if first.cluster_id in related or report.id in {each.member for each in first.records}:
                ask_listed(report)

    async with trio.open_nursery() as nursery:
        ask_listed(first)
        if address not in asked:  # a router's endpoint may lead to another node the next time
            nursery.start_soon(ask, first.id, client_address(first.record))
    return survey


def client_address(record: MemberRecord) -> Address:
    meta = record.meta
    return Address(meta.host, meta.port if present_tls() is None else meta.tls_port or meta.port)


async def _report(address: Address, timeout_ms: float) -> SurvivorReport:
    reply = await call(address, "CLUSTER", "RECOVERY", "REPORT", timeout_ms=timeout_ms)
    if not isinstance(reply, bytes):
        raise _NoReport(reply.text if isinstance(reply, ErrorReply) else "it sends no report")
    try:
        return SurvivorReport.decode(reply)
    except MessageError as error:
        raise _NoReport(f"its report is unusable: {error}") from None
