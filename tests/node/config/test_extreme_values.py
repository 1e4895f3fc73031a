"""A parameter takes a value or refuses it. Anything else would end every member that gets it as a setting."""

from contextlib import suppress

import pytest

from client.ports import free_port
from node.config.cluster_parameters import why_not_shared
from node.config.config import Config, SetError
from node.config.parameter_kinds import Integer
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from tests.support.certificates import Authority
from tests.support.in_process import call, start_node

ODD = ("", "\udcff", "a\0b", "a\r\nb", "9" * 5000 + " 1", str(2**63 - 1))


async def test_a_node_with_tls_takes_or_refuses_each_extreme(nursery, tmp_path, caplog):
    certificate, key = Authority(tmp_path, "ca").vouch("node", days=99)
    tls = (f"tls-port={free_port()}", f"tls-cert-file={certificate}", f"tls-key-file={key}")
    node, address = await start_node(nursery, tmp_path, *tls, "tls-auth-clients=no")
    for parameter in EFFECTIVE_PARAMETERS:
        if why_not_shared(parameter):
            continue
        kind, before = parameter.kind, node.config.show(parameter.name)
        for value in (str(kind.low), str(kind.high)) if isinstance(kind, Integer) else ODD:
            with suppress(SetError):
                node.config.set_many([(parameter.name, value)])
        node.config.set_many([(parameter.name, before)])
    assert "internal error" not in caplog.text
    assert await call(address, "SET k v") == b"OK"


def test_a_bug_in_a_callback_is_a_refusal_that_changes_nothing(caplog):
    config, seen = Config(), []
    config.on_change("hz", seen.append)
    config.on_change("timeout", lambda value: value / 0, now=False)
    with pytest.raises(SetError, match="timeout: division by zero"):
        config.set_many([("hz", "20"), ("timeout", "1")])
    assert (seen, config.show("hz"), config.show("timeout")) == ([10, 20, 10], "10", "0")
    assert "internal error" in caplog.text
