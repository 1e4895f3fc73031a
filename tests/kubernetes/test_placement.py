"""Where the real scheduler puts the members, on machines that are unevenly used. No pod runs.

test_machine_loss.py stops real machines. To count the bad placements of another chart:

    python -m tests.kubernetes.test_placement CHART [SEEDS]
"""

import json
import random
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pytest
import yaml

from deploy.helm.export import CHART
from gossip.topology import MemberView
from gossip.voters import first_voters
from tests.kubernetes.control_plane import PROGRAMS, control_plane, missing
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing("helm", *PROGRAMS)), reason="Kubernetes is not on PATH (make peers)"),
]

ZONE = "topology.kubernetes.io/zone"
CORES = 16
RELEASES = (
    "dropIn=true",
    "dropIn=true,router.replicaCount=1",
    "architecture=replication",
    "architecture=replication,replicasPerShard=1",
    "architecture=proxy,shards=2",
    "architecture=cluster",
)
# A letter for each machine's zone, and - for none.
SITES = ("---", "aaa", "abc", "aab", "aaaaa", "aaabc", "aabbcc")
SMALL_SITES = ("a", "ab", "aa")
SEEDS = 4


class Scheduler:
    """Each install gets a namespace and machines of its own."""

    def __init__(self, plane, chart):
        self._plane, self._chart = plane, chart
        self._installs = 0

    def _create(self, items):
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        done = self._plane.kubectl("create", "--validate=false", "-f", "-", text=text)
        assert done.returncode == 0, done.stderr

    def _stateful_sets(self, values):
        """Volumes that wait for their first consumer do not choose a machine, so these have none."""
        words = ["helm", "template", "cache", self._chart, f"--set={values},rbac.create=false"]
        text = subprocess.run(words, capture_output=True, text=True, check=True).stdout
        found = [each for each in yaml.safe_load_all(text) if each and each["kind"] == "StatefulSet"]
        for each in found:
            del each["spec"]["volumeClaimTemplates"]
            pod = each["spec"]["template"]["spec"]
            pod["volumes"].append({"name": "state", "emptyDir": {}})
            pod["tolerations"] = [{"operator": "Exists"}]  # no kubelet makes these machines ready
            del pod["serviceAccountName"]
        return found

    def place(self, values, cases):
        """For each site and random source, the members as (kind, zone, machine)."""
        stateful_sets, spaces, items = self._stateful_sets(values), [], []
        for site, rng in cases:
            self._installs += 1
            spaces.append(space := f"site{self._installs}")
            items += _site(space, site, rng)
            for each in rng.sample(stateful_sets, len(stateful_sets)):  # either kind may come first
                items.append(own := json.loads(json.dumps(each)))
                own["metadata"]["namespace"] = space
                own["spec"]["template"]["spec"]["nodeSelector"] = {"site": space}
        self._create(items)

        pods = sum(each["spec"]["replicas"] for each in stateful_sets)

        def placed():
            found = self._members()
            return all(len(found.get(space, ())) == pods for space in spaces) and found

        found = wait_until(placed, "all pods have a machine", within_s=120)
        return [found[space] for space in spaces]

    def _members(self):
        fields = r"{.metadata.namespace} {.spec.containers[0].name} {.spec.nodeName}{'\n'}"
        listed = self._plane.kubectl(
            "get", "pods", "--all-namespaces", "--selector=app.kubernetes.io/name=grapevine",
            "--field-selector=spec.nodeName!=", "-o", f"jsonpath={{range .items[*]}}{fields}{{end}}",
        )  # fmt: skip
        found = {}
        for space, kind, machine in map(str.split, listed.stdout.splitlines()):
            found.setdefault(space, []).append((kind, machine.split(".")[1].removeprefix("zone"), machine))
        return found


def _site(space, site, rng):
    """A namespace, and machines on which other pods have requested 20 to 70% of processors and memory."""
    items = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": space}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": space}},
    ]
    has_busy_zone = len(set(site)) == 3 and rng.random() < 0.5
    for number, zone in enumerate(site):
        name = f"{space}.zone{zone.strip('-')}.{number}"
        labels = {"site": space, "kubernetes.io/hostname": name, **({} if zone == "-" else {ZONE: zone})}
        room = {"cpu": str(CORES), "memory": "64Gi", "pods": "110"}
        low, high = (20, 70) if not has_busy_zone else (70, 70) if zone == "c" else (20, 20)
        used = {
            "cpu": f"{rng.randint(low, high) * CORES * 10}m",
            "memory": f"{rng.randint(low, high) * 655}Mi",
        }
        container = {"name": "other", "image": "other", "resources": {"requests": used}}
        items += [
            {
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
                "status": {"capacity": room, "allocatable": room},
            },
            {
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{number}", "namespace": space},
                "spec": {"nodeName": name, "containers": [container]},
            },
        ]  # fmt: skip
    return items


def faults(site, members):
    """What is worse than the site allows."""
    views = {
        str(number): MemberView(str(number), machine, 7000, 17000, kind=kind, zone=zone, machine_name=machine)
        for number, (kind, zone, machine) in enumerate(members)
    }
    voters = [views[each] for each in first_voters(list(views.values()))]
    nodes = [each for each in views.values() if each.kind == "node"]

    # With two zones, the copies' zones come first. A zone's only machine may then get two of three members.
    # One of them is the only router or the only node, so its loss would stop the service anyway.
    if len(set(site)) == 2 and len(members) == 3 and len({each.zone for each in nodes}) == 2:
        return []

    found = []
    for place, places in (("machine", len(site)), ("zone", len(set(site)))):
        if places >= 3 and 2 * max(Counter(getattr(each, place) for each in voters).values()) > len(voters):
            found.append(f"a {place} has the majority")
        if places >= 2 and len({getattr(each, place) for each in nodes}) < 2:
            found.append(f"a {place} has all nodes")
    return found


def survey(scheduler, values, sites, seeds):
    cases = [(site, random.Random(f"{values} {site} {seed}")) for site in sites for seed in seeds]
    placements = scheduler.place(values, cases)
    return [
        (site, faults(site, members), members) for (site, _), members in zip(cases, placements, strict=True)
    ]


@pytest.fixture(scope="module")
def scheduler(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane"), "statefulset", schedules=True) as plane:
        yield Scheduler(plane, CHART)


@pytest.mark.parametrize("values", RELEASES)
def test_no_machine_or_zone_gets_a_majority_while_a_third_has_room(scheduler, values):
    found = survey(scheduler, values, SITES + SMALL_SITES, range(SEEDS))
    assert [each for each in found if each[1]] == []


def main(chart, seeds="12"):
    with (
        tempfile.TemporaryDirectory() as directory,
        control_plane(Path(directory), "statefulset", schedules=True) as plane,
    ):
        scheduler = Scheduler(plane, chart)
        for values in RELEASES:
            found = survey(scheduler, values, SITES, range(int(seeds)))
            bad = Counter(site for site, wrong, _ in found if wrong)
            print(f"{values}: {bad.total()} of {len(found)} are bad {dict(bad)}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
