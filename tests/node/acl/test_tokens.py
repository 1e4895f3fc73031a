"""node/acl/tokens.py: what AWS's own signer makes is taken, and nothing else."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.acl.tokens import BadToken, check_token, read_keys, write_keys
from tests.node.acl.parts import KNOWN, NOW, token


def test_what_botocore_signs_holds_for_fifteen_minutes() -> None:
    for later_s in (0, 60, 899):  # past midnight, too
        check_token(token(), "app", KNOWN, NOW + timedelta(seconds=later_s))
    check_token(token(session="of/a+role="), "app", KNOWN, NOW)


@pytest.mark.parametrize(
    ("made", "text"),
    [
        ({"at": NOW - timedelta(seconds=901)}, "it is valid from"),
        ({"at": NOW - timedelta(seconds=61), "expires": 60}, "it is valid from"),
        ({"expires": 3600}, "up to 900"),
        ({"at": NOW + timedelta(hours=1)}, "it is valid from"),
        ({"user": "other"}, "it was made for"),
        ({"host": "test"}, "it was made for"),
        ({"action": "DeleteReplicationGroup"}, "it was made for"),
        ({"secret": "another"}, "not signed with the secret"),
        ({"key": "OTHER"}, "there is no key"),
        ({"region": "elsewhere"}, "there is no key"),
        ({"service": "sns"}, "there is no key"),
    ],
)
def test_another_token_lets_nobody_in(made: dict[str, Any], text: str) -> None:
    with pytest.raises(BadToken, match=text):
        check_token(token(**made), "app", KNOWN, NOW)


def test_no_byte_of_a_token_can_be_another() -> None:
    good = token()
    for at in range(len(good)):
        bad = good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :]
        with pytest.raises(BadToken):
            check_token(bad, "app", KNOWN, NOW)
        with pytest.raises(BadToken):
            check_token(good[:at], "app", KNOWN, NOW)


@settings(max_examples=200)
@given(data=st.data())
@pytest.mark.extended
def test_whatever_strangers_say_is_refused_in_one_way(data: st.DataObject) -> None:
    """Some of the fields are theirs, or the whole of it."""
    fields = dict(parse_qsl(token().decode().partition("?")[2]))
    names = data.draw(st.lists(st.sampled_from(sorted(fields))))
    dates = st.sampled_from(["00010101T000000Z", "99991231T235959Z", "20261222T235800Z"])
    for name in names:
        fields[name] = data.draw(st.one_of(dates, st.text(max_size=20), st.integers().map(str)))
    said = f"prod/?{urlencode(fields)}".encode("utf-8", "replace")
    if said == token():
        return
    for wrong in (said, data.draw(st.binary(max_size=99)) + said[data.draw(st.integers(0, len(said))) :]):
        with pytest.raises(BadToken):
            check_token(wrong, "app", KNOWN, NOW)


def test_users_without_tokens_have_none() -> None:
    with pytest.raises(BadToken, match="has no tokens"):
        check_token(token(user="default"), "default", KNOWN, NOW)


def test_the_file_is_read_as_it_was_written(tmp_path: Path) -> None:
    file = tmp_path / "keys"
    with pytest.raises(BadToken, match="No such file"):
        read_keys(file)
    file.write_bytes(write_keys(KNOWN))
    assert read_keys(file) == KNOWN
    for damaged in (b"", b"[]", b'{"cluster": "a"}', b"\xff"):
        file.write_bytes(damaged)
        with pytest.raises(BadToken, match="not as grapevine manage writes it"):
            read_keys(file)
