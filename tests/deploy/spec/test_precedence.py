"""Walks the table of which value wins, through resolve.py. tests/cluster has the walk on real processes."""

from dataclasses import replace
from random import Random

import pytest

from deploy.drop_in.preset import PRESET
from deploy.launch.resolve import resolve
from deploy.spec.facts import Decided, FileFacts, FollowedFile, Occasion, Overrides
from deploy.spec.precedence import Event, Source, lifetimes
from deploy.spec.settings import NO_SETTINGS, SharedSettings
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
        self.plan = self.record = None
        self.stored = {}

    def run(self, occasion, lines, typed):
        """`lines`: None if the command does not name the file."""
        typed = SharedSettings.of(typed)
        now = self.record if lines is None else FollowedFile("/file", SharedSettings.of(lines))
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


class Model:
    """The value of each source, which lasts until an event of the table."""

    def __init__(self, *, hides_cluster):
        self.ends = lifetimes(hides_cluster=hides_cluster)
        self.preset = PRESET if hides_cluster else {}
        self.configured = {}  # by key: the source and the value
        self.commanded = {}
        self.lines = {}

    def happen(self, key, event):
        if key in self.configured and event in self.ends[self.configured[key][0]]:
            del self.configured[key]
        if event in self.ends[Source.COMMAND]:
            self.commanded.pop(key, None)

    def run(self, occasion, lines, typed):
        for key in KEYS:
            if occasion is Occasion.START:
                self.happen(key, Event.STOP)
            if key in typed:
                self.happen(key, Event.OPTION)
                self.configured[key] = Source.OPTION, typed[key]
            elif lines is not None and (key in lines or key in self.lines):
                is_same = lines.get(key) == self.lines.get(key)
                self.happen(key, Event.READ if is_same else Event.EDIT if key in lines else Event.DELETE)
                if key in lines:
                    self.configured.setdefault(key, (Source.LINE, lines[key]))
        self.lines = self.lines if lines is None else dict(lines)

    def value_of(self, key):
        _, configured = self.configured.get(key, (None, self.preset.get(key)))
        return self.commanded.get(key, configured)


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("kind", KINDS)
def test_each_value_lasts_as_the_table_says(kind, seed):
    rng, cluster, model = Random(seed), Cluster(kind), Model(hides_cluster=kind == "drop-in")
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
