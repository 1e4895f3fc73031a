"""A drop-in replaces some values in a primary's reply to CONFIG GET."""

from hypothesis import given
from hypothesis import strategies as st

from node.engine.proxy.reply_values import with_values
from node.engine.requests.reply import Constant

NAMES = frozenset({b"dir", b"hz"})
VALUES = st.lists(st.sampled_from([b"\r\n", b"\r", b"\n", b"$3", b"dir"])).map(b"".join)


@given(st.dictionaries(st.sampled_from([b"dir", b"DIR", b"save", b"hz"]), VALUES), st.sampled_from([2, 3]))
def test_only_the_named_values_change_whatever_the_others_contain(values, resp):
    wanted = {name: b"/a\r\nb" if name.lower() == b"dir" else value for name, value in values.items()}
    reply = Constant(lambda: values).encoded(resp)
    assert with_values(reply, NAMES, lambda: {"dir": "/a\r\nb"}) == Constant(lambda: wanted).encoded(resp)


def test_an_error_stays():
    assert with_values(b"-NOPERM no\r\n", NAMES, dict) == b"-NOPERM no\r\n"
