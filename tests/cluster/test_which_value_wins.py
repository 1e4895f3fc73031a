"""Holds real clusters of every kind to "Which value wins" in docs/operate/settings.md."""

import shutil
from contextlib import ExitStack
from itertools import count
from random import Random

import pytest

from deploy.drop_in.preset import PRESET
from deploy.drop_in.rewrite import OWN_FILE
from deploy.spec.facts import Occasion
from deploy.spec.precedence import Source
from tests.cluster.configured import KINDS, configured, option_for
from tests.cluster.two_versions import OLD, needs_release
from tests.support.lifetimes import Model
from tests.support.seeds import seeds
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

BOB = "user bob"
PARAMETERS = ("timeout", "save")
KEYS = (*PARAMETERS, BOB)
STEPS = 30

both_drop_ins = pytest.mark.parametrize("kind", ["drop-in", "bare-drop-in"])


@pytest.fixture
def make(tmp_path):
    with ExitStack() as stack:
        yield lambda kind, name="first": stack.enter_context(configured(tmp_path / name, kind))


@pytest.fixture
def bare(make):
    """A running drop-in without --config."""
    cluster = make("bare-drop-in")
    cluster.create()
    return cluster


# ---- the walk --------------------------------------------------------------------------------------------


class Walk:
    """Each step acts on the cluster and on the model, and says what it has done."""

    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.rng = Random(f"{cluster.kind} {seed}")
        self.numbers = count(1000)  # no value comes twice
        self.file = {}  # what the file must have

        cluster.create("--set", "lease-ms=2000")  # a restart waits that long for each process
        preset, *_ = cluster.values(KEYS).values()
        self.model = Model(KEYS, preset, hides_cluster=cluster.is_drop_in, has_members=cluster.has_members)

    def step(self):
        weights = {self.edit: 5, self.command: 4, self.cold_start: 3}
        if self.cluster.has_members:
            weights |= {self.restart: 2, self.config_set: 2, self.config_reset: 2}
        if self.cluster.is_drop_in and self.file == self.model.lines:  # as in Redis, it may undo unread edits
            weights[self.rewrite] = 4
        return self.rng.choices(list(weights), list(weights.values()))[0]()

    def value_for(self, key):
        return f"{next(self.numbers)} 1" if key == "save" else str(next(self.numbers))

    def edit(self):
        key = self.rng.choice(KEYS)
        value = None if key in self.file and self.rng.random() < 0.5 else self.value_for(key)
        self.cluster.edit(key, value)
        _put(self.file, key, value)
        return f"the line of {key}: {value}"

    def command(self):
        key = self.rng.choice(KEYS)
        deletes = key == BOB and self.model.value_of(key) and self.rng.random() < 0.5
        self.model.commanded[key] = value = None if deletes else self.value_for(key)
        self.cluster.command(key, value)
        return f"a command for {key}: {value}"

    def rewrite(self):
        self.cluster.ask("CONFIG", "REWRITE")
        for key in {*self.model.commanded, *self.file.keys() & {BOB}}:
            self._write(key)
        return "CONFIG REWRITE"

    def config_set(self):
        key = self.rng.choice(PARAMETERS)
        self.model.commanded[key] = value = self.value_for(key)
        self.cluster.run("config", "set", f"{key}={value}", "--yes")
        if self.cluster.is_drop_in:
            self._write(key)
        return f"config set {key}={value}"

    def config_reset(self):
        model, key = self.model, self.rng.choice(PARAMETERS)
        self.cluster.run("config", "reset", key, "--yes")
        model.commanded.pop(key, None)

        source, _ = model.configured.get(key, (None, None))
        if self.cluster.kind == "bare-drop-in" and source is Source.LINE:
            model.commanded[key] = model.preset[key]  # until the next start finds that the line is gone
            model.write(key)
            self.file.pop(key, None)
        elif key in model.written:
            self._write(key)
        return f"config reset {key}"

    def _write(self, key):
        self.model.write(key)
        _put(self.file, key, self.model.lines.get(key))

    def cold_start(self):
        names_file = self.cluster.kind == "bare-drop-in" or self.rng.random() < 0.6
        options = self._start(Occasion.START, reads=names_file)
        self.cluster.cold_start(*options, names_file=names_file)
        return f"down, and up {options}, {'with' if names_file else 'without'} the file"

    def restart(self):
        names_file = self.cluster.conf.exists() and self.rng.random() < 0.6
        options = self._start(Occasion.RESTART, reads=names_file)
        self.cluster.run("restart", "--yes", *options, *(("--config", self.cluster.conf) * names_file))
        return f"restart {options}, {'with' if names_file else 'without'} the file"

    def _start(self, occasion, *, reads):
        """Tells the model of a start or restart, and returns its --set."""
        typed = {key: self.value_for(key) for key in self.rng.sample(KEYS, self.rng.randrange(2))}
        options = [f"--set={option_for(key, value)}" for key, value in typed.items()]
        if self.cluster.kind == "bare-drop-in":  # the lines of its file override --set
            typed = {key: value for key, value in typed.items() if key == BOB or key not in self.file}

        self.model.run(occasion, self.file if reads else None, typed)
        for key in typed:  # only a later edit counts against --set
            _put(self.model.lines, key, self.file.get(key))
        return options


def _put(lines, key, value):
    if value is None:
        lines.pop(key, None)
    else:
        lines[key] = value


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("kind", KINDS)
def test_each_value_lasts_as_the_table_says(make, kind, seed):
    cluster = make(kind)
    walk = Walk(cluster, seed)

    for _ in range(STEPS):
        print(walk.step())  # for the report of a failure
        cluster.expect({key: walk.model.value_of(key) for key in KEYS})
        assert cluster.lines(KEYS) == walk.file


# ---- what ends at a start --------------------------------------------------------------------------------


@pytest.mark.extended
def test_saving_resumes_after_a_bulk_load_has_turned_it_off(bare):
    bare.ask("SET", "price", "old")
    bare.ask("SAVE")
    bare.command("save", "")

    bare.cold_start()
    bare.expect({"save": PRESET["save"]})
    bare.ask("MSET", "price", "new", "later", "1")

    bare.cold_start()
    assert bare.ask("MGET", "price", "later") == ["new", "1"]


@pytest.mark.extended
def test_a_deleted_user_and_a_deleted_bind_end_at_any_cluster(make):
    cluster = make("cluster")
    cluster.password = "secret"
    cluster.conf.write_text("requirepass secret\nbind 127.0.0.1 127.0.0.2\nuser former on >theirs ~* +@all\n")
    cluster.create()
    assert cluster.admits(username="former", password="theirs")
    assert cluster.listens_at("127.0.0.2")

    cluster.conf.write_text("requirepass secret\n")
    said = cluster.cold_start()
    assert "user former is removed" in said
    assert "bind changes" in said
    assert not cluster.admits(username="former", password="theirs")
    assert not cluster.listens_at("127.0.0.2")
    assert cluster.admits(password="secret")


@pytest.mark.extended
@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_the_log_is_loaded_though_a_command_has_turned_it_off(make, ending):
    cluster = make("drop-in")
    for key, value in (("appendonly", "yes"), ("appendfsync", "always"), ("save", '""')):
        cluster.edit(key, value)
    cluster.create()
    cluster.ask("SET", "a", "only in the log")
    cluster.command("appendonly", "no")

    cluster.kill() if ending == "kill" else cluster.run("down")
    cluster.up()
    cluster.expect({"appendonly": "yes"})
    assert cluster.ask("GET", "a") == "only in the log"


@pytest.mark.extended
@both_drop_ins
def test_the_snapshot_is_loaded_without_the_limit_of_a_command(make, kind):
    cluster = make(kind)
    cluster.create()
    cluster.ask("EVAL", "for n = 1, 2000 do redis.call('SET', n, string.rep(n, 2000)) end", 0)
    cluster.ask("SAVE")
    cluster.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "5mb")
    wait_until(lambda: cluster.ask("SET", "1", "new") and cluster.ask("DBSIZE") < 2000, "an eviction")

    cluster.kill()
    cluster.up()
    cluster.expect({"maxmemory": "0"})
    assert cluster.ask("DBSIZE") == 2000


# ---- the file of a drop-in without --config --------------------------------------------------------------


@pytest.mark.extended
def test_a_password_lasts_only_if_it_is_rewritten(bare):
    bare.command("requirepass", "passing")
    assert not bare.admits()
    bare.cold_start()
    assert bare.admits()

    bare.command("requirepass", "lasting")
    bare.ask("CONFIG", "REWRITE", password="lasting")
    assert bare.conf.stat().st_mode & 0o077 == 0
    bare.ask("CONFIG", "SET", "requirepass", "passing", password="lasting")
    bare.cold_start()
    assert [bare.admits(password=each) for each in (None, "passing", "lasting")] == [False, False, True]


@pytest.mark.extended
def test_a_user_lasts_only_if_it_is_rewritten(bare):
    bare.ask("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
    bare.ask("CONFIG", "REWRITE")
    bare.command(BOB, "1")
    bare.command("user app", None)

    bare.cold_start()
    bare.expect({"user app": "*", BOB: None})
    assert bare.admits(username="app", password="secret")


@pytest.mark.extended
@pytest.mark.parametrize("by", ["--dir", "--port", "--url"])
def test_config_set_lasts_until_config_reset(bare, by):
    places = {"--dir": bare.home, "--port": bare.port, "--url": f"redis://127.0.0.1:{bare.port}"}
    target = by, str(places[by])

    bare.run("config", "set", "timeout=300", target=target)
    bare.cold_start()
    bare.expect({"timeout": "300"})

    bare.run("config", "set", "timeout=400", target=target)
    bare.run("config", "reset", "timeout", target=target)
    bare.expect({"timeout": "0"})
    bare.cold_start()
    bare.expect({"timeout": "0"})


@pytest.mark.extended
def test_the_repeated_options_of_a_container_do_not_undo_config_set(bare):
    bare.cold_start("--set=timeout=100")
    bare.run("config", "set", "timeout=300")
    assert "overrides the new value" in bare.cold_start("--set=timeout=100")
    bare.expect({"timeout": "300"})

    bare.run("config", "reset", "timeout")
    bare.cold_start("--set=timeout=100")
    bare.expect({"timeout": "100"})


@pytest.mark.extended
def test_restored_users_and_settings_outlast_a_stop(make, bare, tmp_path):
    source = make("cluster", "source")
    source.create()
    source.command(BOB, "1")
    source.command("timeout", "300")
    source.run("backup", "--to", backup := tmp_path / "backup")
    source.run("down")

    bare.run("restore", "--from", backup, "--with-users", "--with-settings")
    bare.cold_start()
    bare.expect({"timeout": "300", BOB: "1"})


@pytest.mark.extended
def test_its_values_stay_when_it_gets_a_redis_conf(bare, tmp_path):
    bare.run("config", "set", "timeout=300", "hz=20")
    bare.command(BOB, "1")
    bare.ask("CONFIG", "REWRITE")
    bare.command("slowlog-max-len", "7")

    bare.conf = tmp_path / "redis.conf"
    bare.conf.write_text(f"port {bare.port}\ndir {tmp_path}\nhz 30\n")
    assert "kept from an earlier --set" in bare.cold_start()
    bare.expect({"timeout": "300", "hz": "30", "slowlog-max-len": "128", BOB: "1"})

    bare.run("config", "set", "timeout=400")
    assert bare.lines(["timeout"]) == {"timeout": "400"}
    bare.cold_start(names_file=False)
    bare.expect({"timeout": "400", "hz": "30", BOB: "1"})


@pytest.mark.extended
@pytest.mark.parametrize("transfer", [shutil.copytree, shutil.move], ids=["copied", "moved"])
def test_a_directory_at_another_path_has_its_own_file(bare, tmp_path, transfer):
    bare.run("config", "set", "timeout=300", "hz=20")
    bare.run("down")

    former = bare.conf
    bare.home = transfer(bare.home, tmp_path / "elsewhere")
    bare.conf = bare.home / OWN_FILE
    bare.edit("hz", "30")
    bare.up()
    bare.expect({"timeout": "300", "hz": "30"})

    bare.run("config", "set", "timeout=400")
    assert bare.lines(["timeout"]) == {"timeout": "400"}
    assert "timeout 300" in former.read_text() if transfer is shutil.copytree else not former.parent.exists()


# ---- a directory of the last release ---------------------------------------------------------------------


@needs_release
@pytest.mark.extended
@pytest.mark.parametrize("kind", ["bare-drop-in", "cluster"])
def test_what_the_last_release_has_stored_survives(make, kind):
    cluster = make(kind)
    cluster.version = OLD
    repeated = ("--set", "maxmemory-samples=7")  # at each start, as in a container
    if kind == "cluster":
        cluster.conf.write_text("hz 20\ntimeout 100\nuser app on ~file\n")
        cluster.create(*repeated, "--set", "slowlog-max-len=7")
        cluster.edit("hz", None)  # that release has kept the value of a deleted line
        cluster.cold_start()
    else:
        cluster.create(*repeated, "--set=slowlog-max-len=7", "--set=hz=20", "--set=user=app on ~file")

    cluster.run("config", "set", "maxmemory-samples=9")
    cluster.command("timeout", "300")
    cluster.command(BOB, "1")
    cluster.command("user app", "changed")
    cluster.command("requirepass", "secret")
    cluster.password = "secret"
    cluster.run("down")

    cluster.version = None
    stored = {"hz": "20", "slowlog-max-len": "7", "maxmemory-samples": "9", "timeout": "300"}
    for start in (cluster.up, cluster.cold_start):
        start(*repeated)
        cluster.expect(stored | {BOB: "1", "user app": "changed"})
        assert not cluster.admits()
