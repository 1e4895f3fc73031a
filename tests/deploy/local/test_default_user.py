"""A password that `up` asks for is required, or `up` fails."""

import pytest

from client.call import call
from client.errors import Failed
from deploy.local.access.default_user import Unconfirmed, WantedPassword, password_hint, require_password
from deploy.local.access.password import make_password
from tests.support.in_process import start_node


async def test_an_open_user_that_may_not_be_asked_does_not_pass_for_closed(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "ACL", "SETUSER", "default", "-acl")
    with pytest.raises(Failed, match="NOPERM") as raised:
        await require_password([address], WantedPassword("secret", is_new=True))
    assert not isinstance(raised.value, Unconfirmed)
    make_password(tmp_path)
    assert "none" in (await password_hint(address, tmp_path))[0]
