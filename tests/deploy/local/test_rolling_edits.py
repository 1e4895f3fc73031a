"""What a rolling restart records of a drop-in's redis.conf."""

from deploy.drop_in.rewrite import write_settings
from deploy.local.owner.rolling_edits import RollingEdits
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import by_key
from router.conf_record import ConfRecord, read_conf_record, write_conf_record


def test_a_rewrite_during_the_restart_stays_beside_its_edits(tmp_path):
    conf = tmp_path / "redis.conf"
    settings = ["timeout=9", "hz=20"]
    own = {"dir": str(tmp_path), "port": "6379", "tls-port": "0"}
    write_conf_record(tmp_path, ConfRecord(str(conf), settings, own))
    plan = ClusterPlan(1, 1, 7000, 6379, tmp_path, settings=tuple(settings))

    conf.write_text("timeout 9\nhz 30\n")
    edits = RollingEdits(plan, conf, (), print)
    write_settings(plan, ["timeout=50"])
    edits.remember()

    record = read_conf_record(tmp_path)
    assert by_key(record.settings) == {"timeout": "50", "hz": "30"}
    assert record.rewritten == {"timeout": "50"}
