"""Parts of an IPv6 address look like markup, or like the name of an emoji."""

import pytest

from client.inspection.cluster_view import Row
from deploy.commands.screen import Screen


@pytest.mark.parametrize("address", ["[fd00::2]:7000", "[2001:db8:a:100:abcd::1]:7000"])
def test_an_address_is_printed_as_it_is(address, capsys):
    screen = Screen()
    screen.table([Row(address, "primary", 1, "0-16383", address, 1, "ok", "id", 0)])
    screen.rows(["node"], [[address]])
    screen.note(address)
    screen.failed(address)
    assert "".join(capsys.readouterr()).count(address) == 4
