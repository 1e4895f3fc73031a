"""A drop-in replaces some values in a primary's reply to CONFIG GET."""

from hypothesis import given
from hypothesis import strategies as st

from node.engine.requests.reply import Constant
from node.engine.requests.steps import at_once
from router.proxy.server_config import with_values

VALUES = st.lists(st.sampled_from([b"\r\n", b"\r", b"\n", b"$3", b"dir"])).map(b"".join)


@given(st.dictionaries(st.sampled_from([b"dir", b"DIR", b"save", b"hz"]), VALUES), st.sampled_from([2, 3]))
def test_only_the_named_values_change_whatever_the_others_contain(values, resp):
    wanted = {name: b"/a\r\nb" if name.lower() == b"dir" else value for name, value in values.items()}
    reply = Constant(lambda: values).encoded(resp)
    assert at_once(with_values(reply, {"dir": "/a\r\nb"})) == Constant(lambda: wanted).encoded(resp)


def test_an_error_stays():
    assert at_once(with_values(b"-NOPERM no\r\n", {"dir": "/"})) == b"-NOPERM no\r\n"
