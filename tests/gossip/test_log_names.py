"""Log lines name members by name and address."""

import logging
from dataclasses import replace

import pytest

from gossip.log_names import name_and_address, names_in_logs, with_names
from gossip.topology import MemberView

ID = "3f" * 20
MEMBERS = {ID: MemberView(ID, "127.0.0.1", 7001, 17001)}


@pytest.mark.parametrize("digits", [ID, ID[:8]])
def test_a_member_is_named_once(caplog: pytest.LogCaptureFixture, digits: str) -> None:
    log = logging.getLogger("grapevine.any")
    with names_in_logs(lambda: MEMBERS), names_in_logs(lambda: MEMBERS):
        log.warning("following %s, 100%%", digits)
    log.warning(digits)
    assert caplog.messages == [f"following {digits} (node-7001 127.0.0.1:7001), 100%", digits]


@pytest.mark.parametrize(
    "line", [f"shard {ID}", f"register 'shard/{ID}'", "ab" * 20, ID + "00", f'{{"old": "{ID}"}}']
)
def test_other_ids_get_no_name(line: str) -> None:
    assert with_names(line, MEMBERS) == line


def test_an_announced_host_name_is_the_name() -> None:
    pod = replace(MEMBERS[ID], host="192.0.2.7", hostname="cache-2")
    assert name_and_address(pod) == "cache-2 192.0.2.7:7001"
