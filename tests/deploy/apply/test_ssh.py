"""What the errors of OpenSSH tell about a host."""

import pytest

from deploy.apply.ssh import Unreachable

CLOSED = (
    "kex_exchange_identification: Connection closed by remote host\r\nConnection closed by UNKNOWN port 65535"
)
JUMPED = "channel 0: open failed: connect failed: {}\r\nstdio forwarding failed\r\n" + CLOSED


@pytest.mark.parametrize(
    ("errors", "reason", "is_off"),
    [
        ("ssh: connect to host a port 22: No route to host", "(connect to host a", True),
        ("Idle sessions are timed out.\nroot@a: Permission denied (publickey).", "Permission denied", False),
        (JUMPED.format("No route to host"), "No route to host", True),
        (JUMPED.format("Connection refused"), "Connection refused", False),
        (f"ssh: connect to host jump port 22: No route to host\r\n{CLOSED}", "host jump", False),
        ("", "()", False),
    ],
)
def test_a_host_is_off_only_if_it_has_not_answered_itself(errors, reason, is_off):
    error = Unreachable("a", errors)
    assert (reason in str(error), error.is_off) == (True, is_off)
