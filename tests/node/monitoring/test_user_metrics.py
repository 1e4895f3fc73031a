"""The labels of users are bounded, and lose no request."""

import re

from client.user_figures import UserFigures
from node.monitoring.prometheus_format import Exposition
from node.monitoring.user_metrics import LABELS_MAX, OTHERS, UserMetrics


def scrape(metrics, users):
    out = Exposition()
    metrics.add_to(out, users)
    found = re.findall(r'grapevine_user_requests_total{user="(.*)"} (\d+)', str(out))
    return {name: int(count) for name, count in found}


def test_a_user_that_floods_or_waits_gets_a_label_and_the_sum_of_the_others_only_grows():
    metrics, users = UserMetrics(), {f"u{number:03}": UserFigures(requests=10) for number in range(500)}
    first = scrape(metrics, users)
    assert (len(first), sum(first.values())) == (LABELS_MAX + 1, 5_000)

    users = {name: UserFigures(requests=20 + number // 100) for number, name in enumerate(users)}
    second = scrape(metrics, users)
    assert second.keys() == first.keys()
    assert sum(second.values()) == sum(each.requests for each in users.values())

    third = scrape(
        metrics, users | {"u400": UserFigures(requests=9_000), "u401": UserFigures(requests=25, waits=1)}
    )
    assert third.keys() - second.keys() == {"u400", "u401"}
    assert (len(third), third[OTHERS]) == (LABELS_MAX + 1, second[OTHERS])


def test_any_name_makes_a_valid_label():
    assert scrape(UserMetrics(), {'"\x1b\udcff': UserFigures(requests=1)}) == {
        r"\"\\x1b\\xff": 1,
        "default": 0,
    }
