"""client/inspection/failover_history.py: what nodes tell of their elections, read and put in order."""

import pytest
import trio

from client.inspection.failover_history import parse_accounts
from client.resp import ErrorReply, Reply
from client.topology import Address, BadView
from deploy.commands.main import main
from deploy.commands.screen import Screen
from tests.support.in_process import call, start_node

NODE = Address("127.0.0.1", 7000)


def test_failover_log_entries_are_parsed() -> None:
    reply: Reply = [[b"time", 5, b"outcome", b"won", b"took-ms", 23, b"waited-ms", -1]]
    (reported,) = parse_accounts(NODE, reply)
    assert (reported.node, reported.unix_ms, reported.text("outcome")) == (NODE, 5, "won")
    assert (reported.ms("took-ms"), reported.ms("waited-ms"), reported.ms("missing")) == ("23 ms", "", "")


def test_a_router_has_an_empty_failover_history() -> None:
    assert parse_accounts(NODE, ErrorReply("ERR CLUSTER FAILOVER-LOG is for nodes that hold data")) == []


def test_elections_fit_on_a_screen(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    reply: Reply = [
        [
            *(b"time", 5, b"outcome", b"won", b"old-primary", b"p" * 40, b"new-epoch", 7, b"took-ms", 123),
            *(b"reason", b"its connections were refused", b"waited-ms", 2, b"voted-ms", 99),
            *(b"lost", b"nothing acknowledged (quorum)"),
        ]
    ]
    Screen().failovers(parse_accounts(NODE, reply), {"p" * 40: "127.0.0.1:7001"})
    shown = capsys.readouterr().out
    for wanted in (
        "127.0.0.1:7000",
        "127.0.0.1:7001",
        "123 ms",
        "won",
        "refused",
        "nothing acknowledged (quorum)",
    ):
        assert wanted in shown, shown


@pytest.mark.parametrize("reply", [b"OK", [b"x"], [[b"odd"]], 7])
def test_a_malformed_failover_log_is_rejected(reply: Reply) -> None:
    with pytest.raises(BadView):
        parse_accounts(NODE, reply)


async def test_a_log_that_the_user_may_not_read_is_not_an_empty_one(nursery, tmp_path, capsys) -> None:
    _, address = await start_node(nursery, tmp_path)
    for rule, status, shown in (("+@all", 0, "no failovers yet"), ("-@admin", 1, "NOPERM")):
        await call(address, f"ACL SETUSER default {rule}")
        words = ["status", "--failovers", "--port", str(address.port)]
        assert await trio.to_thread.run_sync(main, words) == status
        assert shown in "".join(capsys.readouterr())
