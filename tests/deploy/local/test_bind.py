import pytest

from deploy.local.bind import with_loopback


@pytest.mark.parametrize("bind", ["", "127.0.0.1 -::1", "* -::*", "0.0.0.0", "10.0.0.2 -127.0.0.1"])
def test_a_bind_that_includes_the_loopback_stays(bind):
    assert with_loopback(bind) == bind


@pytest.mark.parametrize("bind", ["10.0.0.2", "::1", "::*", "127.0.0.2 -10.0.0.2"])
def test_any_other_gets_it(bind):
    assert with_loopback(bind) == f"127.0.0.1 {bind}"


def test_a_name_is_its_ipv4_address():
    assert with_loopback("-localhost ::1") == "-127.0.0.1 ::1"
