"""What `advise` and `status` say for given figures. tests/console/test_usage.py has real ones."""

from dataclasses import replace

import pytest

from client.inspection.cluster_checks import check_cluster
from client.topology import Address
from deploy.advice.hit_ratio import hit_ratio_advice
from deploy.commands.main import build_parser
from node.monitoring.hit_ratio import CURVE, REASONS
from tests.support.views import node_views

A, B, C, D = ADDRESSES = [Address(f"10.0.0.{host}", 7000) for host in range(1, 5)]  # C copies A, D copies B
GB = 1 << 30
FLAT = (0.78,) * 5


def figures(curve=(0.6, 0.7, 0.78, 0.84, 0.845), misses=(0, 0, 0, 0), **others):
    fields = {
        "hit_ratio_status": "ok" if curve else "too_few_reads", "sampled_reads": 5_000,
        "hit_ratio_window_reads": 100_000, "hit_ratio_window_seconds": 600, "hit_ratio_base_bytes": 2 * GB,
        "hit_ratio_data_bytes": 2 * GB, "hit_ratio_actual": curve[2] if curve else 0, "never_read_bytes": 0,
        "eviction_age_seconds": 0, "maxmemory": 2 * GB, "maxmemory_policy": "allkeys-lru",
        "hit_ratio_refused_writes": 0,
        **dict(zip(CURVE, curve, strict=False)), **dict(zip(REASONS, misses, strict=True)), **others,
    }  # fmt: skip
    return {name: str(value) for name, value in fields.items()}


def line(fields):
    return ",".join(f"{name}={value}" for name, value in fields.items())


def usage(**given):
    names = "keys bytes hits misses writes evictions expirations refusals maxmemory counting"
    return line(dict.fromkeys(names.split(), 0) | {"evict": "no"} | given)


def cluster(first, second=None):
    infos = {A: first, B: first if second is None else second}
    current = {"grapevine_settings_revision": "0"}
    return {
        each.address: replace(each, info=current | infos.get(each.address, {}))
        for each in node_views(ADDRESSES)
    }


@pytest.mark.parametrize(
    ("info", "said"),
    [
        (figures(), "Hits are 78%. With 8.0 GB in place of 4.0 GB they would be 84%."),
        (figures(), "With half the memory they would be 70%."),
        (figures((0, 0, 0, 0, 0.9)), "Hits are 0%. With 16.0 GB in place of 4.0 GB they would be 90%."),
        (figures((0.9, 0.98, 0.99, 0.995, 0.999)), "they would be 99.5%, and 99.9% with 16.0 GB."),
        (figures(FLAT), "Four times the memory would hit no more often."),
        (figures((0.5, 0.775, 0.78, 0.78, 0.78)), "Half the memory would hit as often."),
        (figures(FLAT, hit_ratio_actual=0.6), "With 8.0 GB in place of 4.0 GB they would be 78%."),
        (figures(FLAT, hit_ratio_actual=0.6), "hits 78% at the present size, so its curve may be too high."),
        (figures(tiering_state="ok"), "in RAM and on disk together."),
        (figures(FLAT), "and so would a quarter."),
        (figures(FLAT, maxmemory_policy="noeviction"), "not all keys may be evicted."),
        (figures(FLAT, namespace_jobs=usage(bytes=21_000)), "and so would a quarter."),
        (figures(FLAT, namespace_jobs=usage(bytes=GB)), "not all keys may be evicted."),
        (figures(FLAT, namespace_jobs=usage(counting=1)), "not all keys may be evicted."),
        (figures(FLAT, namespace_jobs=usage(bytes=500, maxmemory=1_000)), "not all keys may be evicted."),
        (figures(FLAT, maxmemory=0), "relative to the 4.0 GB of data."),
        (figures(misses=(7000, 3000, 0, 0)), "70% of the misses are new keys."),
        (figures(misses=(0, 3000, 0, 7000)), "are deleted keys: memory will not help with those."),
        (figures(FLAT, maxmemory_policy="noeviction"), "would hit no more often."),  # nothing was refused
        (figures(hit_ratio_window_seconds=40), "only 40 s ago, so the curve may still be too flat."),
        (figures(misses=(0, 9000, 0, 0), eviction_age_seconds=300), "at an average age of 5 min."),
        (
            figures(hitratio_reports=line(figures(FLAT, (3000, 0, 7000, 0)))),
            "In `reports`, 70% of the misses are expired keys: memory will not help.",
        ),
        (
            figures(hitratio_thumbs=line(figures((), never_read_bytes=600_000_000))),
            "`thumbs` holds 1.1 GB that was never read.",
        ),
    ],
)
def test_a_sentence_ends_with(info, said):
    sentences = hit_ratio_advice(cluster(info)).sentences
    assert any(each.endswith(said) for each in sentences), sentences


def test_one_full_shard_among_empty_ones_gets_a_caution():
    empty, full = (
        figures(FLAT, maxmemory_policy="noeviction", hit_ratio_data_bytes=each) for each in (1, GB)
    )
    assert "But writes could fail" in " ".join(hit_ratio_advice(cluster(empty, full)).sentences)


@pytest.mark.parametrize("cause", ["very large keys", "Replicas have served 50%"])
def test_less_memory_is_not_advised_against_an_exact_counter(cause):
    unsampled_bytes = GB if cause == "very large keys" else 0
    views = cluster(figures(FLAT, keyspace_hits=500, hit_ratio_unsampled_bytes=unsampled_bytes))
    if not unsampled_bytes:
        views[C] = replace(views[C], info={**views[C].info, "keyspace_hits": "1000"})
    advice = hit_ratio_advice(views, 0.5)
    text = " ".join(advice.sentences)
    assert cause in text
    assert "as often" not in text
    assert advice.target.percent == 100


@pytest.mark.parametrize(
    ("target", "size_bytes", "said"),
    [
        (0.84, 8 * GB, "8.0 GB (4.0 GB for each shard) reaches 84%, and 4.0 GB does not."),
        (0.5, GB, "1.0 GB (512 MB for each shard) reaches 50%."),
        (0.95, None, "No memory up to 16.0 GB, the largest simulated size, reaches 95%: the best is 84.5%."),
    ],
)
def test_a_target_gets_a_simulated_size_or_none(target, size_bytes, said):
    advice = hit_ratio_advice(cluster(figures()), target)
    assert (advice.target and advice.target.bytes, advice.sentences[-1]) == (size_bytes, said)


@pytest.mark.parametrize(
    ("members", "status", "said"),
    [
        (cluster(figures((), (9000, 0, 0, 0))), "too_few_reads", "Too few reads"),
        (cluster(figures(), {}), "off", f"the version of {B}"),
        (cluster(figures(), {"hit_ratio_status": "off"}), "off", f"hit-ratio-forecast is off on {B}"),
        (
            cluster({"hit_ratio_status": "off", "grapevine_follow_mode": "following"}),
            "off",
            "follows another",
        ),
        (cluster(figures()) | {B: "refused"}, "incomplete", "no primary that answers"),
    ],
)
def test_what_was_not_measured_is_not_said(members, status, said):
    advice = hit_ratio_advice(members, 0.5)
    (sentence,) = advice.sentences
    assert (advice.status, advice.target) == (status, None)
    assert said in sentence


@pytest.mark.parametrize(("real", "target", "percent"), [(0.6, 0.7, 200), (0.8, 0.79, 100)])
def test_the_real_hit_ratio_decides_whether_the_present_size_is_enough(real, target, percent):
    assert hit_ratio_advice(cluster(figures(hit_ratio_actual=real)), target).target.percent == percent


REFUSING = figures(FLAT, (22_000, 0, 0, 0), hit_ratio_refused_writes=9)


@pytest.mark.parametrize("namespaces", [{}, {"hitratio_jobs": line(REFUSING)}])
def test_memory_is_not_called_useless_where_writes_were_refused(namespaces):
    advice = hit_ratio_advice(cluster(REFUSING | namespaces), 0.9)
    said = " ".join(advice.sentences)
    assert said.startswith("Hits are 78%. Writes were refused for lack of memory (18)")
    assert said.endswith("write was refused. The memory for 90% is unknown, because writes were refused.")
    assert [each.percent for each in advice.total.curve] == [25, 50, 100]


def test_refusals_in_a_namespace_without_misses_change_no_advice():
    info = REFUSING | {"hitratio_jobs": line(figures((), hit_ratio_refused_writes=9))}
    assert hit_ratio_advice(cluster(info)).sentences[0].endswith("would hit no more often.")


def test_a_stray_refusal_changes_no_advice():
    said = [cluster(figures(FLAT, (0, 0, 22_000, 0), hit_ratio_refused_writes=count)) for count in (0, 1)]
    assert hit_ratio_advice(said[0]) == hit_ratio_advice(said[1])


def test_a_few_misses_get_no_reason():
    assert hit_ratio_advice(cluster(figures(misses=(100, 0, 0, 0)))).total.misses == {}


@pytest.mark.parametrize("text", ["95", "0", "nan", "most", "101%", "%"])
def test_a_target_is_a_ratio_or_a_percentage(text, capsys):
    assert build_parser().parse_args(["advise", "--target", "99.9%"]).target == 0.999
    with pytest.raises(SystemExit):
        build_parser().parse_args(["advise", "--target", text])
    assert "write it as 0.95 or 95%" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("info", "warning"),
    [
        (
            figures(hit_ratio_actual=0.4),
            f"the hit ratio of {A} is 40% over the last 10 min, but 78% in a simulation of the same size",
        ),
        (figures(hit_ratio_actual=0.7), ""),
        (figures(hit_ratio_actual=0.4, hit_ratio_window_seconds=30), ""),
        (figures(hit_ratio_actual=0.4, sampled_reads=600), ""),
        (
            {"namespace_jobs": usage(bytes=95, maxmemory=100)},
            f"namespace jobs may not evict, and uses 95% of its quota on {A}",
        ),
        ({"namespace_jobs": usage(bytes=95, maxmemory=100, evict="yes")}, ""),
        ({"namespace_jobs": usage(bytes=80, maxmemory=100)}, ""),
    ],
)
def test_one_shard_is_enough_for_a_warning(info, warning):
    assert "".join(each.text for each in check_cluster(cluster(info, figures()))) == warning
