"""The commands of docs/operate/kubernetes.md, word for word, on the cluster of local_cluster.py."""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from client.ports import free_ports
from deploy.helm.export import CHART
from tests.kubernetes.images import RELEASED, RELEASED_TAG, ROOT
from tests.kubernetes.local_cluster import Door
from tests.kubernetes.machines import Machine, machines_of
from tests.kubernetes.namespace import Namespace
from tests.kubernetes.pods import enter, run
from tests.kubernetes.shape import CLIENT, has_shape
from tests.kubernetes.worker import HUB
from tests.machines.recipes import PAGES, blocks, commands, listing
from tests.support.s3_store import KEY, SECRET, needs_store, seaweedfs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

REGISTRY = "docker.io/library"  # the machines have the image under this name, so nothing is pulled
PLAIN = ("redis-cli", "-h", "cache-grapevine-client", "-p", "6378", "-n", "1")
IN_POD = "kubectl exec cache-grapevine-0 -- "


class Reader(Namespace):
    """Somebody with a shell in a checkout, whose context is an empty namespace."""

    def __init__(self, kubeconfig: Path, directory: Path) -> None:
        if not machines_of(kubeconfig):
            pytest.skip("the guide's names of images need the cluster of local_cluster.py")
        super().__init__(kubeconfig, directory)
        config = json.loads(kubeconfig.read_text())
        config["contexts"][0]["context"]["namespace"] = self.name
        (directory / "kubeconfig").write_text(json.dumps(config))
        (directory / "deploy").symlink_to(ROOT / "deploy")
        (directory / "values.yaml").write_text(f"image: {{registry: {REGISTRY}}}\n")
        self.start_client()

    def types(self, *lines: str) -> str:
        """Each must succeed. Returns their output."""
        own = {"HOME": str(self.directory), "KUBECONFIG": str(self.directory / "kubeconfig")}
        done = subprocess.run(
            ["sh", "-exc", "\n".join(lines)], cwd=self.directory, env={"PATH": os.environ["PATH"], **own},
            input="", capture_output=True, text=True, timeout=600, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{done.stderr}{done.stdout}{self.troubles()}"
        return done.stdout

    def adds_values(self, text: str) -> None:
        with (self.directory / "values.yaml").open("a") as file:
            file.write(f"{text}\n")

    def installs(self) -> None:
        self.types("helm install cache deploy/helm/grapevine -f values.yaml --wait")

    def secret(self, name: str, key: str) -> str:
        found = json.loads(self.kubectl("get", "secret", f"cache-grapevine-{name}", "-o", "json"))
        return base64.b64decode(found["data"][key]).decode()

    def replaces_volume(self, ordinal: int) -> list[str]:
        """The first steps of Recovery. Returns the others, from `forget` on."""
        ask = ("exec", f"cache-grapevine-{ordinal}", "--", "redis-cli", "-p", "7000", "cluster", "myid")
        member = self.kubectl(*ask).strip()
        lines = commands("kubernetes", "Recovery", {"-N": f"-{ordinal}", " ID": f" {member}"})
        delete_claim, delete_pod, look, *others = lines
        self.types(delete_claim, delete_pod)
        wait_until(
            lambda: re.search(rf"{member} \S+ \S*fail ", self.types("sleep 2", "set +e", look, "true")),
            within_s=120,
            describe=self.troubles,
        )
        return others

    def awaits_shards(self, shards: int) -> None:
        self.wait_ready(within_s=400)
        wait_until(lambda: has_shape(self, shards), within_s=180, describe=self.troubles)


def in_text(part: str) -> str:
    """The command within a sentence that has this part."""
    found = re.findall(r"`((?:kubectl|helm) [^`\n]+)`", (PAGES / "kubernetes.md").read_text())
    return str(next(each for each in found if part in each))


@pytest.fixture
def store(kubeconfig: Path, tmp_path: Path) -> Iterator[str]:
    """The URL of an S3-compatible store in the machines' network."""
    hub = machines_of(kubeconfig)[0].hub
    with ThreadPoolExecutor(1, initializer=enter, initargs=(hub,)) as inside, ExitStack() as ends:
        port = inside.submit(ends.enter_context, seaweedfs(tmp_path)).result()
        with closing(inside.submit(Door, hub, ("127.0.0.1", port), HUB).result()) as door:
            yield f"http://{HUB}:{door.port}"


class TestHelm:
    @pytest.fixture(scope="class")
    @classmethod
    def reader(cls, kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reader]:
        with closing(Reader(kubeconfig, tmp_path_factory.mktemp("reader"))) as made:
            lines = commands("kubernetes", "From an empty namespace to the first SET", {"REGISTRY": REGISTRY})
            # images.py builds the image.
            made.types(*(line for line in lines if not line.startswith(("make ", "docker "))))
            assert made.client(*PLAIN, "-n", "0", "get", "greeting") == "hello\n"
            yield made
            made.types(*commands("kubernetes", "Uninstalling"))
            assert "grapevine" not in made.kubectl("get", "all,pvc,secrets,pdb", "-o", "name")

    def test_first_looks(self, reader: Reader) -> None:
        assert "Succeeded" in reader.types(in_text("helm test"))
        assert "replicasPerShard" in reader.types(in_text("helm show"))
        assert "can I lose a machine? yes: any one of 3" in reader.types(in_text("grapevine status"))

    def test_a_whole_database_0_is_reported(self, reader: Reader) -> None:
        reader.types(f"{IN_POD}grapevine database whole 0")
        for command in ("helm test", "grapevine status"):
            assert "database 0 is whole" in reader.types(f"{in_text(command)} 2>&1")
        reader.types(f"{IN_POD}grapevine database spread 0")
        assert "database 0 is whole" not in reader.types(f"{in_text('helm test')} 2>&1")

    def test_asking_whether_the_data_fits(self, reader: Reader) -> None:
        reader.types(*commands("kubernetes", "With kubectl, kustomize or Argo CD"))
        assert "cluster_shape_shards:3" in reader.types(f"{IN_POD}redis-cli -p 7000 cluster info")

    def test_resizing(self, reader: Reader) -> None:
        reader.types(*commands("kubernetes", "Resizing a pod in place"))
        ask = ("exec", "cache-grapevine-0", "--", "redis-cli", "-p", "7000", "config", "get", "maxmemory")
        wait_until(lambda: str(1536 << 20) in reader.kubectl(*ask), describe=reader.troubles)

    def test_restart(self, reader: Reader) -> None:
        whole = reader.keys(*PLAIN)
        reader.types(in_text("rollout restart"))
        reader.wait_ready(within_s=400)
        assert whole()

    @needs_store
    def test_backups(self, reader: Reader, store: str) -> None:
        whole = reader.keys(*PLAIN)
        own = {"ID=...": f"ID={KEY}", "KEY=...": f"KEY={SECRET}", "https://s3.example.com": store}
        setting_up, restoring = blocks("kubernetes", "Backups", own)
        reader.types(setting_up, f"{IN_POD}grapevine backup --to s3://backups/cache/NAME")
        assert reader.client(*PLAIN, "flushall") == "OK\n"
        reader.types(restoring)
        assert whole()


def test_kustomize(kubeconfig: Path, tmp_path: Path) -> None:
    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.types(*commands("kubernetes", "Kustomize"))
        reader.awaits_shards(3)
        whole = reader.keys(*CLIENT)
        by_count, by_hand = blocks("kubernetes", "Scaling")
        for step, shards in zip([by_hand, *by_count.splitlines()], (2, 3, 4, 2), strict=True):
            reader.types(step)
            reader.awaits_shards(shards)
            assert whole()
        reader.types(in_text("kubectl delete -k"))


@pytest.mark.parametrize("replicas", [1, 0])
def test_a_lost_volume(kubeconfig: Path, tmp_path: Path, replicas: int) -> None:
    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.helm("install", "cache", str(CHART), f"--set=shards=2,replicasPerShard={replicas}", "--wait")
        whole = reader.keys(*PLAIN, "-n", "0")
        forget, *give_up = reader.replaces_volume(1)
        if not replicas:
            assert "ERR" in reader.types(forget)
            assert reader.types(*give_up) == "OK\nOK\n"
        assert reader.types(forget) == "OK\n"
        reader.wait_ready()
        assert whole() == bool(replicas)
        reader.types(in_text("helm test"))


def test_rendered_manifests_keep_their_keys(kubeconfig: Path, tmp_path: Path) -> None:
    def keys() -> dict[str, str]:
        names = {"gossip.keys": "gossip", "member-password": "gossip", "password": "auth", "ca.crt": "tls"}
        return {key: reader.secret(name, key) for key, name in (names | {"tls.crt": "tls"}).items()}

    def have_jobs_succeeded() -> bool:
        """Kubernetes deletes finished Jobs, and `kubectl wait` fails if one goes while it waits."""
        jobs = json.loads(reader.kubectl("get", "jobs", "-o", "json"))["items"]
        return all(job["status"].get("succeeded") for job in jobs)

    def apply() -> set[str]:
        """Returns the objects that it has created."""
        said = reader.types(*commands("kubernetes", "Argo CD and `helm template`"))
        wait_until(have_jobs_succeeded, "the Jobs' success", within_s=50, describe=reader.troubles)
        reader.wait_ready()
        return set(re.findall(r"(\S+) created", said))

    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.adds_values("dropIn: true\nminReadySeconds: 1\nauth: {enabled: true}\ntls: {enabled: true}")
        (job,) = (name for name in apply() if name.startswith("job."))
        before = keys()
        whole = reader.keys(*PLAIN, "--tls", "--insecure", "--no-auth-warning", "-a", before["password"])

        assert apply() <= {job}  # it runs again if Kubernetes has deleted it meanwhile
        reader.kubectl("delete", "pod", "cache-grapevine-0", "cache-grapevine-router-0")
        reader.wait_ready()
        assert keys() == before
        assert whole()

        values = tmp_path / "values.yaml"
        values.write_text(values.read_text().replace("tls: {", "tls: {extraDnsNames: [cache.example], "))
        apply()
        assert {key for key, value in keys().items() if value != before[key]} == {"tls.crt"}

        if RELEASED:
            before = keys()
            values.write_text(values.read_text().replace("image: {", f"image: {{tag: {RELEASED_TAG}, "))
            apply()
            assert keys() == before
            assert whole()


@pytest.mark.parametrize("storage_class", ["network", "local"])
def test_more_memory_and_larger_volumes(kubeconfig: Path, tmp_path: Path, storage_class: str) -> None:
    """Kubernetes refuses to expand a claim of the class `local`."""
    (block,) = blocks("kubernetes", "More memory and larger volumes")
    *expand, orphan, upgrade = block.splitlines()

    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.adds_values(f"dropIn: true\npersistence: {{storageClass: {storage_class}}}")
        reader.installs()
        whole = reader.keys(*PLAIN)
        for wrong in (upgrade, upgrade.replace(",persistence.size=4Gi", "")):
            assert orphan.removeprefix("kubectl") in reader.types(f"! {wrong} 2>&1")
        assert [each["status"] for each in json.loads(reader.helm("history", "cache", "-o", "json"))] == [
            "deployed"
        ]

        if storage_class == "local":
            assert "Forbidden" in reader.types("exec 2>&1", "set +e", *expand, "true")
            reader.types(orphan, upgrade.replace("resources.limits.memory=2Gi,", ""))
            for ordinal in range(2):
                assert reader.types(reader.replaces_volume(ordinal)[0]) == "OK\n"
                reader.wait_ready()
                reader.types(f"until {in_text('grapevine status')}; do sleep 1; done")
            reader.types(upgrade)
        else:
            reader.types(block)

        reader.wait_ready()
        assert whole()
        sizes = (
            "get",
            "pvc",
            "-l",
            "app.kubernetes.io/component=node",
            "-o",
            "jsonpath={..requests.storage}",
        )
        assert reader.kubectl(*sizes) == "4Gi 4Gi"
        assert str(1536 << 20) in reader.client(*PLAIN, "config", "get", "maxmemory")


THROUGH_FORWARDING = "import os, redis; print(redis.from_url('rediss://localhost:{}', password=os.environ['REDISCLI_AUTH'], ssl_ca_certs='ca.crt').echo('library'))"  # noqa: E501


@pytest.mark.parametrize("tool", ["helm", "template"])
def test_an_application_connects_also_after_a_reinstall(kubeconfig: Path, tmp_path: Path, tool: str) -> None:
    (pod,) = re.findall(
        r"## An application .*?\n.*?```yaml\n(.*?)```", (PAGES / "kubernetes.md").read_text(), re.DOTALL
    )
    (tmp_path / "app.yaml").write_text(pod)
    (apply,) = commands("kubernetes", "Argo CD and `helm template`")
    install, uninstall = {
        "helm": ("helm install cache deploy/helm/grapevine -f values.yaml", "helm uninstall cache --wait"),
        "template": (apply, apply.replace("kubectl apply", "kubectl delete --ignore-not-found")),
    }[tool]

    with closing(Reader(kubeconfig, tmp_path)) as reader:
        reader.adds_values("shards: 1\nreplicasPerShard: 0\nminReadySeconds: 1\nauth: {enabled: true}")
        reader.adds_values("tls: {enabled: true, extraDnsNames: [localhost]}")
        reader.types(install)
        reader.wait_ready()
        assert reader.types(*commands("kubernetes", "An application with a password and TLS")).endswith(
            "OK\n"
        )
        ca, password = reader.secret("tls", "ca.crt"), reader.secret("auth", "password")

        reader.types(uninstall)
        wait_until(lambda: not reader.pods(), within_s=120, describe=reader.troubles)
        reader.types(install)
        reader.wait_ready()

        # The client's pod has no such mount, and uses what it got before the reinstall.
        (tmp_path / "connect.py").write_text(listing("kubernetes", "python").replace("/etc/cache", "/tmp"))
        reader.in_python_container("sh", "-c", "cat >/tmp/ca.crt", text=ca)
        program = ("env", f"REDISCLI_AUTH={password}", "python", reader.copy_program(tmp_path / "connect.py"))
        assert reader.kubectl("exec", "client", "-c", "python", "--", *program) == "b'hello' b'hello'\n"

        (port,) = free_ports(1)
        own = commands("kubernetes", "From your own machine", {"16378": port})
        library = f'{sys.executable} -c "{THROUGH_FORWARDING.format(port)}"'
        said = reader.types("trap 'kill $!' EXIT", *own, library)
        assert {"hello", "b'library'"} <= set(said.splitlines())


BALANCER, OUTSIDER = "198.51.100.1", "192.0.2.7"
OUTSIDE_CLIENTS = """
import sys, redis
url, options = "rediss://cache.example.com:6378", {"password": sys.argv[1], "ssl_ca_certs": sys.argv[2]}
plain, cluster = redis.from_url(url, **options), redis.RedisCluster.from_url(url, **options)
assert [node.name for node in cluster.get_nodes()] == ["cache.example.com:6378"]
for number in range(100):
    writer, reader = (plain, cluster) if number % 2 else (cluster, plain)
    assert writer.set(f"key:{number}", number) and int(reader.get(f"key:{number}")) == number
"""


@contextmanager
def outside(machine: Machine, directory: Path) -> Iterator[tuple[str, ...]]:
    """The prefix of a command on a host that reaches nothing but BALANCER, through the first machine."""
    name, hub = f"{machine.hub}-outside", machine.hub
    (directory / "hosts").write_text(f"{BALANCER} cache.example.com\n")
    run(f"ip netns add {name}")
    try:
        run(
            f"ip -n {hub} link add outside type veth peer name eth0 netns {name} &&"
            f" ip -n {hub} addr add 192.0.2.1/24 dev outside && ip -n {hub} link set outside up &&"
            f" ip netns exec {hub} sysctl -qw net.ipv4.ip_forward=1 &&"
            f" ip -n {hub} route replace {BALANCER} via 10.79.0.2 &&"
            f" ip -n {name} addr add {OUTSIDER}/24 dev eth0 && ip -n {name} link set eth0 up &&"
            f" ip -n {name} route add {BALANCER} via 192.0.2.1"
        )
        with_hosts = f'mount --bind {directory}/hosts /etc/hosts && exec "$@"'
        yield "nsenter", f"--net=/run/netns/{name}", "unshare", "--mount", "sh", "-c", with_hosts, "sh"
    finally:
        run(f"ip -n {hub} link del outside; ip netns del {name}")


@pytest.mark.parametrize("values", ["shards: 2", "dropIn: true"])
def test_clients_outside_kubernetes(kubeconfig: Path, tmp_path: Path, values: str) -> None:
    page = (PAGES / "kubernetes.md").read_text()
    (recipe,) = re.findall(r"## Clients outside Kubernetes\n.*?```yaml\n(.*?)```", page, re.DOTALL)

    with (
        closing(Reader(kubeconfig, tmp_path)) as reader,
        outside(machines_of(kubeconfig)[0], tmp_path) as there,
    ):
        reader.adds_values(f"{values}\nminReadySeconds: 1\n{recipe}")
        # No cloud runs here, so the test gives the Service its address. `--wait` would wait for that.
        reader.types("helm install cache deploy/helm/grapevine -f values.yaml")
        address = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": BALANCER}]}}})
        reader.kubectl("patch", "service/cache-grapevine-client", "--subresource=status", "-p", address)
        reader.wait_ready()
        password, ca = reader.secret("auth", "password"), tmp_path / "ca.crt"
        ca.write_text(reader.secret("tls", "ca.crt"))

        subprocess.run([*there, sys.executable, "-c", OUTSIDE_CLIENTS, password, ca], check=True, timeout=60)
        reader.kubectl("delete", "pod", "cache-grapevine-0", "cache-grapevine-router-0")
        cli = (
            "redis-cli",
            "-c",
            "--tls",
            "--cacert",
            ca,
            "-h",
            "cache.example.com",
            "-p",
            "6378",
            "-a",
            password,
        )
        assert subprocess.check_output([*there, *cli, "get", "key:7"], text=True, timeout=60) == "7\n"
