"""Walks the table of which value wins, through resolve.py. tests/cluster has the walk on real processes."""

from dataclasses import replace
from random import Random

import pytest

from deploy.drop_in.preset import PRESET
from deploy.launch.resolve import resolve
from deploy.spec.facts import Decided, FileFacts, FollowedFile, Occasion, Overrides
from deploy.spec.settings import NO_SETTINGS, SharedSettings
from tests.support.lifetimes import Model
from tests.support.seeds import seeds
from tests.support.specs import facts_of

KINDS = {
    "cluster": {},
    "group": {"cluster_mode": False},
    "drop-in": {"drop_in": True},
    "memcached": {"engine": "memcached"},
    "threads": {"engine": "memcached", "threads": 2},
}
PARAMETERS = ("timeout", "hz", "maxclients", "save")
KEYS = (*PARAMETERS, "user bob")


class Cluster:
    """What a directory and the members keep between two commands."""

    def __init__(self, kind):
        self.kind = KINDS[kind]
        self.own = {"dir": "/", "port": "6379", "tls-port": "0"} if kind == "drop-in" else {}
        self.plan = self.record = None
        self.stored = {}

    def run(self, occasion, lines, typed):
        """`lines`: None if the command does not name the file."""
        typed = SharedSettings.of(typed)
        now = self.record if lines is None else FollowedFile("/file", SharedSettings.of(lines), self.own)
        facts = replace(
            facts_of(self.plan, settings=typed, **({} if self.plan else self.kind)),
            occasion=occasion,
            file=FileFacts(self.record, now, is_read=lines is not None),
            overrides=Overrides({}),
            decided=Decided(settings=dict(self.stored)),
        )
        spec = resolve(facts)

        self.plan, self.record = spec.plan, spec.file
        for name in (*spec.displaced, *(spec.ending.settings if spec.ending else ())):
            self.stored.pop(name, None)

    def value_of(self, key):
        return self.stored.get(key, self.plan.settings.values.get(key))


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("kind", KINDS)
def test_each_value_lasts_as_the_table_says(kind, seed):
    rng, cluster = Random(seed), Cluster(kind)
    model = Model(KEYS, PRESET if kind == "drop-in" else {}, hides_cluster=kind == "drop-in")
    numbers = iter(range(11, 500))
    lines, story = {}, []

    def value_for(key):
        number = next(numbers)
        return {"save": f"{number} 1", "user bob": f"bob on ~{number}"}.get(key, str(number))

    for step in range(40):
        for key in rng.sample(KEYS, rng.randrange(3)):
            lines.pop(key, None)
            lines |= {key: value_for(key)} if rng.random() < 0.6 else {}
        if step and rng.random() < 0.5:
            key = rng.choice(PARAMETERS)
            cluster.stored[key] = model.commanded[key] = value_for(key)

        occasions = [Occasion.START] if kind == "memcached" else [Occasion.START, Occasion.RESTART]
        occasion = rng.choice(occasions) if step else Occasion.CREATE
        typed = {key: value_for(key) for key in rng.sample(KEYS, rng.randrange(2))}
        command = occasion, dict(lines) if rng.random() < 0.7 or not step else None, typed
        story.append(command)

        cluster.run(*command)
        model.run(*command)
        assert list(map(cluster.value_of, KEYS)) == list(map(model.value_of, KEYS)), story[-3:]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("line", [{"requirepass": "secret"}, {"databases": "32"}])
def test_no_deleted_line_drops_a_password_or_hides_keys(kind, line):
    cluster = Cluster(kind)
    cluster.run(Occasion.CREATE, line | {"timeout": "9"}, {})
    cluster.run(Occasion.START, {}, {})
    assert cluster.plan.settings.only({"timeout", *line}) == SharedSettings.of(line)


def test_the_first_file_of_an_existing_cluster_deletes_nothing():
    cluster = Cluster("cluster")
    cluster.run(Occasion.CREATE, None, {"timeout": "9"})
    cluster.run(Occasion.START, {"hz": "20"}, {})
    assert [cluster.value_of("timeout"), cluster.value_of("hz")] == ["9", "20"]

    cluster.run(Occasion.START, {}, {})
    assert cluster.plan.settings.only({"hz"}) == NO_SETTINGS
