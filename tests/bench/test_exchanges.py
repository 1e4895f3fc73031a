"""`grapevine bench exchanges`, with one short round."""

import pytest

from bench import exchange_tables, exchanges, stand_alone
from bench.exchange_rows import EXCHANGES
from tests.support.peers import SYSTEM, needs


@pytest.mark.oracle
@pytest.mark.long
@pytest.mark.failure_detection
@needs(SYSTEM)
def test_every_exchange_and_celery_run_at_the_proxy_and_at_redis(tmp_path, monkeypatch):
    monkeypatch.setattr(exchanges, "EXCHANGES_PER_TURN", 16)
    monkeypatch.setattr(exchanges, "JOBS_PER_TURN", 3)
    names = [*EXCHANGES, "celery"]
    rows = exchanges.measure(names, tmp_path, rounds=1)
    assert list(rows) == names
    for row in rows.values():
        router, nodes, both = (ratio["value"] for ratio in row["ratios"].values())
        assert min(router, nodes) > 0
        assert both == pytest.approx(router + nodes)
    assert "| a Celery job with its result |" in "".join(exchange_tables.page_lines({"rows": rows}))


@pytest.mark.oracle
@pytest.mark.long
@needs(SYSTEM)
def test_a_stand_alone_node_takes_turns_with_redis(tmp_path):
    ratios = stand_alone.measure(list(stand_alone.ROWS), tmp_path, rounds=1)

    assert list(ratios) == ["get-1", "celery"]
    assert all(each.value > 0 for each in ratios.values())


@pytest.mark.parametrize(("words", "reason"), [(["pops"], "no row pops"), (["--rounds=0"], "at least 1")])
def test_a_wrong_option_is_refused(words, reason, capsys):
    with pytest.raises(SystemExit):
        exchanges.main(words)
    assert reason in capsys.readouterr().err
