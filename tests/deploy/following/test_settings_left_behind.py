"""What the check says about the configuration that following does not copy."""

import pytest

from deploy.following.settings import differing_default, differing_settings, missing_namespaces

ALL = "on #a ~* &* +@all"


def test_each_difference_is_named_with_the_way_to_set_it():
    theirs = {"save": "60 1", "databases": "32", "snapshot-target": "s3://secret", "timeout": "0"}
    theirs |= {"port": "1", "tls-cluster": "no", "requirepass": "secret"}
    at_runtime, hidden, at_start = differing_settings(theirs | {"maxmemory": "1"}, dict.fromkeys(theirs, "0"))
    assert at_runtime.text.endswith("grapevine config set 'save=60 1'")
    assert "snapshot-target" in hidden.text
    assert "secret" not in hidden.text
    assert "starts with databases=32, and" in at_start.text


def test_only_a_namespace_of_the_configuration_stays_behind():
    assert list(missing_namespaces({"default", "commanded"}, "")) == []
    (found,) = missing_namespaces({"default", "commanded", "jobs"}, "jobs PREFIX rq: ; deleted DB 1")
    assert "(jobs)" in found.text


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        ("", ""),
        ("on #b ~* &* +@all", ""),
        (f"{ALL} -flushall", "`on ~* &* +@all -flushall`"),
        ("on nopass ~* &* +@all", "needs no password"),
        ("on #a #b ~* &* +@all", "further passwords"),
    ],
)
def test_the_default_user_may_differ_only_in_its_password(rules, said):
    assert [said in each.text for each in differing_default(rules, ALL)] == [True] * bool(said)
