"""A disk that comes and goes is trusted ever later."""

from node.cluster.disk_health import DISTRUST_MAX_MS, DiskHealth


def test_only_a_lasting_failure_is_worth_a_handover():
    disk = DiskHealth()
    for now_ms, failure in ((0, "full"), (400, ""), (800, "full"), (1_200, "full")):
        disk.note(failure, now_ms)
        assert (disk.lasting_failure(now_ms), disk.is_trusted(now_ms)) == ("", False)
    assert disk.lasting_failure(1_800) == "full"


def test_each_relapse_doubles_the_distrust_until_the_disk_has_worked_for_long():
    disk, now_ms = DiskHealth(), 0
    for healthy_ms, distrust_ms in ((0, 10_000), (0, 20_000), (60_000, 40_000), (DISTRUST_MAX_MS, 10_000)):
        now_ms += healthy_ms
        disk.note("full", now_ms)
        disk.note("", now_ms + 1)
        now_ms += distrust_ms
        assert (disk.is_trusted(now_ms - 1), disk.is_trusted(now_ms)) == (False, True)
