"""A running pod follows the parameters of its manifests."""

from types import SimpleNamespace

import pytest
import trio

from deploy.kubernetes.live_node import NodePart
from deploy.kubernetes.live_parameters import RETRY_S, LiveParameters, PodPart, Wanted
from deploy.kubernetes.memory_limit import MemoryLimit
from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.snapshot_room import SnapshotRoom
from deploy.kubernetes.stated_config import OwnShare, StatedConfig, restated
from deploy.kubernetes.stateful_set import StatefulSet
from node.config.config import Config, ConfigError
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.server import Node
from tests.cluster.local import grapevine
from tests.deploy.kubernetes.loopback_pods import LoopbackPods

MB = 1 << 20


def wanted(*lines, percent=None):
    return Wanted.of(Config.load(None, lines=lines), percent)


class Pod:
    """A real node's configuration and checks, and its Kubernetes API. The node does not run."""

    namespace, argument, limit = "caches", "--memory-percent=75", "1Gi"

    def __init__(self, directory, *lines, percent=None, own=()):
        (directory / "memory.max").write_text(str(1024 * MB))
        self.memory, self.settings, self.events = MemoryLimit(percent, directory), {}, []
        share = [f"maxmemory={self.memory.share_bytes}"] if percent else []
        self.config = Config.load(None, [f"dir={directory}", *share], lines=lines)
        self.nodes = StatefulSet(self, "cache")
        part = NodePart(Node(self.config), self.memory, SnapshotRoom(self.config), self.nodes)

        started = wanted(*lines, percent=percent)
        self.live = LiveParameters(self.config, started, own, lambda: self.settings, part, self._record)

    async def get(self, path, _limit_s):
        if "configmaps" in path:
            return {"data": {"SHARDS": "1", "REPLICAS": "0"}}
        node = {"name": "node", "args": [self.argument], "resources": {"limits": {"memory": self.limit}}}
        node["envFrom"] = [{"configMapRef": {"name": "cache"}}]
        return {"spec": {"replicas": 1, "template": {"spec": {"containers": [node]}}}}

    async def smaller_mb(self):
        """The memory into which the data would have to fit, or the pod's end would be held back."""
        size = (await self.nodes.stated()).smaller_size
        return size and size.memory_bytes // MB

    def _record(self, reason, _text):
        self.events.append(reason)

    def values(self, *names):
        return [self.config.show(name) for name in names]


async def test_a_changed_or_deleted_line_replaces_a_config_set_of_only_that_parameter(tmp_path):
    pod = Pod(tmp_path, "timeout 5", "hz 20", "maxclients 500")
    pod.config.set_many([("timeout", "6"), ("hz", "21"), ("maxclients", "501")])
    await pod.live.follow(wanted("timeout 7", "maxclients 500"))
    assert pod.values("timeout", "hz", "maxclients") == ["7", Config().show("hz"), "501"]
    assert (pod.events, pod.live.pending) == (["ParametersChanged"], set())


async def test_a_setting_of_the_cluster_wins_until_it_is_reset(tmp_path):
    pod = Pod(tmp_path, "timeout 5")
    pod.settings["timeout"] = "6"
    pod.config.hold({"timeout": pod.config.from_cluster("timeout", "6")})
    await pod.live.follow(wanted("timeout 7"))
    assert (pod.values("timeout"), pod.config.from_cluster("timeout", None).value) == (["6"], 7)


async def test_what_cannot_be_taken_holds_up_nothing_else_and_can_be_taken_back(tmp_path):
    pod = Pod(tmp_path, own={"hz"})
    lines = ("write-durability fsync", "lease-ms 3000", "timeout 7", "hz 30")
    for _ in range(2):
        await pod.live.follow(wanted(*lines))
    assert pod.values("write-durability", "lease-ms", "timeout") == ["async", "1000", "7"]
    assert pod.values("hz") == [Config().show("hz")]
    assert pod.live.pending == {"write-durability", "lease-ms"}
    assert pod.events == ["ParameterRefused", "ParametersChanged"]

    await pod.live.follow(wanted("timeout 7"))
    assert pod.live.pending == set()


async def test_maxmemory_changes_between_a_share_and_a_fixed_amount(tmp_path):
    pod = Pod(tmp_path, percent=75)
    for lines, percent, maxmemory_mb, follows_limit in (
        ((), 50, 512, 50),
        (("maxmemory 100mb",), 50, 100, None),
        ((), 75, 768, 75),
        ((), 99, 768, 75),  # the process itself would have no room
    ):
        await pod.live.follow(wanted(*lines, percent=percent))
        assert (pod.config.integer("maxmemory"), pod.memory.percent) == (maxmemory_mb * MB, follows_limit)
    assert pod.events[-1] == "ParameterRefused"


@pytest.mark.parametrize(("maxmemory", "rules"), [("1mb", DEFAULT_SAVE_RULES), ("1000000gb", "")])
async def test_without_its_line_save_follows_the_room_on_the_volume(tmp_path, maxmemory, rules):
    pod = Pod(tmp_path, f"maxmemory {maxmemory}", "save 10 1")
    await pod.live.follow(wanted(f"maxmemory {maxmemory}"))
    assert pod.values("save") == [rules]
    await pod.live.follow(wanted(f"maxmemory {maxmemory}", f"save {DEFAULT_SAVE_RULES}"))
    assert pod.values("save") == [DEFAULT_SAVE_RULES]


@pytest.mark.parametrize(
    ("before", "after", "rules"), [("1mb", "1000000gb", "10 1"), ("1000000gb", "100mb", "")]
)
async def test_a_new_save_line_holds_although_the_room_changes_with_it(tmp_path, before, after, rules):
    pod = Pod(tmp_path, f"maxmemory {before}")
    await pod.live.follow(wanted(f"maxmemory {after}", f'save "{rules}"'))
    assert pod.values("save") == [rules]


@pytest.mark.parametrize(
    ("maxmemory", "setting"), [("800mb", None), ("800mb", "900mb"), ("2gb", None), ("0", None)]
)
@pytest.mark.parametrize("is_in_file", [False, True])
async def test_a_higher_maxmemory_does_not_make_the_next_pod_look_smaller(
    tmp_path, maxmemory, setting, is_in_file
):
    pod = Pod(tmp_path, percent=75)
    assert await pod.smaller_mb() is None
    if setting:
        pod.settings["maxmemory"] = setting
        pod.config.hold({"maxmemory": pod.config.from_cluster("maxmemory", setting)})

    if is_in_file:
        await pod.live.follow(wanted(f"maxmemory {maxmemory}", percent=75))
    else:
        pod.argument = f"--set=maxmemory={maxmemory}"
        await pod.live.follow(Wanted.of(Config.load(None, [f"maxmemory={maxmemory}"]), None))
    assert await pod.smaller_mb() is None

    pod.limit = "512Mi"
    assert await pod.smaller_mb() == 462


async def test_a_maxmemory_in_a_file_decides_the_size_of_the_next_pod(tmp_path, monkeypatch):
    pod = Pod(tmp_path, "maxmemory 700mb")
    assert await pod.smaller_mb() is None
    pod.limit = "800Mi"
    assert await pod.smaller_mb() is None

    monkeypatch.setattr("client.inspection.node_view.data_usage", lambda _info: (200 * MB, 700 * MB))
    await pod.live.follow(wanted("maxmemory 100mb"))
    assert (pod.events, await pod.smaller_mb()) == (["DataDoesNotFit"], 100)
    await pod.live.follow(wanted("maxmemory 700mb"))
    assert await pod.smaller_mb() is None


async def test_an_unreadable_configuration_is_reported_once_and_changes_nothing(autojump_clock):
    config, events, lines = Config(), [], ["timeout 7", "no-such-parameter 1"]
    live = LiveParameters(config, wanted(), (), dict, PodPart(), lambda reason, _: events.append(reason))

    async def read():
        return wanted(*lines)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(live.run, read, lambda: 8)
        await trio.sleep(3 * RETRY_S)
        assert (config.integer("timeout"), events, live.pending) == (
            0,
            ["ParameterRefused"],
            {"configuration"},
        )

        lines.pop()
        await trio.sleep(6)
        assert (config.integer("timeout"), live.pending) == (7, set())
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("status", "read"), [(200, "new"), (503, None), (403, "old"), (404, "old")])
async def test_the_files_serve_only_a_pod_that_may_not_ask(tmp_path, status, read):
    async def get(_path, _limit_s):
        if status != 200:
            raise ApiError(status, "no")
        return {"data": {"key": "new"}}

    (tmp_path / "key").write_text("old")
    stated = StatedConfig(SimpleNamespace(namespace="caches", get=get), "cache", tmp_path)
    await stated.read()
    assert await stated.read() == (read and {"key": read})


def test_a_new_argument_takes_the_place_of_the_old_one_unless_it_would_end_the_pod():
    before = {"MAXMEMORY": "1gb", "MEMORY_OPTION": "--set=maxmemory=1gb"}
    arguments = ["node", before["MEMORY_OPTION"]]
    assert restated(arguments, before, {"MEMORY_OPTION": "--memory-percent=50"}) == [
        "node",
        "--memory-percent=50",
    ]
    assert restated(arguments, before, {}) == arguments  # as after a rollback to the last release's chart
    with pytest.raises(ConfigError, match="half"):
        restated(arguments, before, {"MEMORY_OPTION": "--memory-percent=half"})


def test_a_share_of_another_memory_limit_is_left_to_the_next_pod():
    before = {"MEMORY_LIMIT": "256", "MEMORY_OPTION": "--memory-percent=75", "SAVE_OPTION": "--set=save=9 1"}
    now = {"MEMORY_LIMIT": "4096", "MEMORY_OPTION": "--memory-percent=50", "SAVE_OPTION": "--set=save=5 1"}
    arguments = [before["MEMORY_OPTION"], before["SAVE_OPTION"]]
    share = OwnShare(before)
    assert restated(arguments, before, share.within(now, 256)) == ["--memory-percent=75", "--set=save=5 1"]

    share.within(before | {"MEMORY_OPTION": "--memory-percent=60"}, 256)
    assert share.within(now, 256)["MEMORY_OPTION"] == "--memory-percent=60"


def test_a_container_that_has_restarted_with_the_next_pods_variables_follows_a_rollback():
    share = OwnShare({"MEMORY_LIMIT": "4096", "MEMORY_OPTION": "--memory-percent=50"})
    rolled_back = {"MEMORY_LIMIT": "256", "MEMORY_OPTION": "--memory-percent=75"}
    assert share.within(rolled_back, 256) == rolled_back


@pytest.mark.extended
def test_a_container_starts_again_while_a_rollback_has_taken_its_variables(tmp_path):
    with LoopbackPods(tmp_path, 0) as pods:
        pods.variables = {"MEMORY_PERCENT": "75", "MAXMEMORY": "100mb"}
        pods.arguments = ["$(MEMORY_OPTION)", "$(SAVE_OPTION)"]
        pods.start(0)
        pods.wait(lambda: pods.page(0, "readyz") or pods.processes[0].poll(), "its start")
        assert pods.processes[0].poll() is None, pods.log()
        assert pods.call(0, "INFO", "memory")["maxmemory"] == 100 * MB


@pytest.mark.extended
def test_real_pods_follow_their_files_and_evict_only_on_request(tmp_path):
    def state(name, text):
        (tmp_path / "new").write_text(text)
        (tmp_path / "new").replace(tmp_path / "stated" / name)

    def values(number):
        reply = pods.call(number, "GRAPEVINE", "CONFIG", "USED", "maxmemory", "timeout") or []
        found = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
        return int(found.get(b"maxmemory", -1)) // MB, int(found.get(b"timeout", -1))

    def status():
        return grapevine("status", "-u", f"redis://{pods.host(0)}:{pods.port}").stdout

    (tmp_path / "stated").mkdir()
    (tmp_path / "grapevine.conf").write_text("timeout 500\n")
    state("grapevine.conf", "timeout 500\n")

    with LoopbackPods(tmp_path, 0, "zone=west") as pods:
        pods.variables = {"MEMORY_OPTION": "--set=maxmemory=100mb", "GRAPEVINE_MACHINE": "worker-1"}
        pods.arguments = [f"--config={tmp_path}/grapevine.conf"]
        pods.start(1, kind="router")
        pods.arguments.append(pods.variables["MEMORY_OPTION"])
        pods.start(0)
        pods.wait(
            lambda: pods.call(0, "SETRANGE", "large", 20 * MB, "x") and pods.page(1, "readyz"), "a write"
        )

        state("MEMORY_OPTION", "--set=maxmemory=10mb")
        state("grapevine.conf", "timeout 600\n")
        pods.wait(lambda: (values(0), values(1)) == ((100, 600), (0, 600)), "the new timeout")
        pods.wait(lambda: "do not fit into 10" in pods.log(), "the reason")
        text = status()
        assert "the manifests state another maxmemory" in text
        assert all(f"pods-{number} worker-1 west" in " ".join(text.split()) for number in range(2)), text

        state("ALLOW_EVICTION", "yes")
        pods.wait(lambda: values(0) == (10, 600), "the new maxmemory")
        assert status().startswith(f"not healthy: {pods.host(0)}:{pods.port} refuses writes")
