"""A refusal says that nothing was changed only while that is true of the whole command."""

import pytest

from deploy.commands.plain_screen import PlainScreen
from deploy.commands.screen import Screen


@pytest.mark.parametrize("kind", [PlainScreen, Screen])
def test_after_a_change_a_refusal_speaks_only_for_itself(kind, capsys):
    screen = kind()
    screen.failed("nothing was changed")
    screen.begin_changes()
    screen.failed("keys would be evicted. Nothing was changed")
    assert not screen.confirm("go on")

    assert capsys.readouterr().err.splitlines() == [
        "grapevine: nothing was changed",
        "grapevine: keys would be evicted. Nothing more was changed",
        "grapevine: nothing more was changed. To go on, add --yes",
    ]
