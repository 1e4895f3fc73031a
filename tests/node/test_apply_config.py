"""What parameters act on: the pump, at the start and when CONFIG SET changes them."""

from __future__ import annotations

import pytest

from node.apply_config import watch_config
from node.config.config import Config, SetError
from node.engine.requests.engine import Engine
from node.engine.sockets.pump import Pump


@pytest.mark.parametrize(
    ("parameter", "attribute", "normal", "other"),
    [
        ("look-before-sleep-us", "busy_poll_us_max", 0, 48),
        ("timeout", "idle_timeout_s", 0, 7),
        ("tcp-keepalive", "keepalive_s", 300, 60),
        ("client-query-buffer-limit", "query_buffer_limit_bytes", 1 << 30, 2 << 20),
    ],
)
def test_the_pump_follows_its_parameters(parameter: str, attribute: str, normal: int, other: int) -> None:
    config = Config()
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    pump = Pump(engine)
    setattr(pump, attribute, 1)
    watch_config(config, engine, pump)
    assert getattr(pump, attribute) == normal
    config.set_many([(parameter, str(other))])
    assert getattr(pump, attribute) == other
    pump.close_all()


@pytest.mark.parametrize("refused", ["", "192.0.2.0/24"])
def test_a_refused_change_keeps_the_allow_list(refused: str) -> None:
    config = Config.load(None, ["client-allow=10.1.0.0/16"])
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    pump = Pump(engine)
    watch_config(config, engine, pump)
    with pytest.raises(SetError, match="not able to handle"):
        config.set_many([("client-allow", refused), ("maxclients", "4294967295")])
    assert pump.admits is not None
    assert pump.admits("10.1.2.3:4000")
    pump.close_all()
