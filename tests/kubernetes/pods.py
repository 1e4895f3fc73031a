"""Plays the part of a machine's kubelet: runs pods as processes, each with an address and a root of its own.

    hub (network namespace, 10.78.0.1)
        br0 --- eth0 of each pod (10.78.x.y): another address at each start

A pod's root is an overlay over this machine's, whatever `image` says. Volumes,
environment, users, probes, restarts, and SIGTERM with its grace are as in a real one; limits are only told
(memory.max), not held.
Names are looked up in /etc/hosts, which is written anew whenever a pod comes or goes. Needs root.
"""

from __future__ import annotations

import base64
import ctypes
import http.client
import itertools
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from chaos.launching import ServerProcess
from tests.kubernetes.api import Server
from tests.kubernetes.objects import PACE, Object, Store, ready, selected, stamp
from tests.support.certificates import Authority

CLONE_NEWNET = 0x40000000
UNITS = {"Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}
DOMAIN = "svc.cluster.local"
HUB = "10.78.0.1"
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
ROOT = Path(__file__).parents[2]
MACHINES = itertools.count()


def run(line: str) -> None:
    done = subprocess.run(line, shell=True, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{line}: {done.stderr.strip()}")


def possible() -> bool:
    """Whether we may make network namespaces here."""
    name = f"k{os.getpid()}"
    try:
        run(f"ip netns add {name} && ip netns del {name}")
    except OSError:
        return False
    return True


def enter(namespace: str) -> None:
    """What this thread opens from now on lives in that network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open(f"/run/netns/{namespace}", "rb") as file:
        if libc.setns(file.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")


def write_in_place(path: Path, text: str) -> None:
    """Changes a file that is mounted somewhere, so that it is seen there.

    Empty lines take the place of a longer text. Truncating would show a reader an empty file.
    """
    path.touch()
    with path.open("r+") as file:
        old = file.read()
        padded = text.ljust(len(old), "\n")
        if padded != old:
            file.seek(0)
            file.write(padded)


class Machine:
    """Runs the pods of a store until `close`.

    Args:
        zones: pods get them in turn, as a scheduler would spread them.
    """

    def __init__(self, store: Store, directory: Path, zones: tuple[str, ...]) -> None:
        self.store, self.directory, self.zones = store, directory, zones
        directory.mkdir(parents=True, exist_ok=True)
        self.hosts = directory / "hosts"  # as a client sees them
        self.hub = f"k{os.getpid()}x{next(MACHINES)}"
        self.swapped: dict[str, Path | None] = {}  # what a pod's volume has at its next start; None: nothing
        self.numbers = itertools.count(2)
        self.pods: dict[str, Running] = {}  # by uid
        self.ended = threading.Event()
        run(
            f"ip netns add {self.hub} && ip -n {self.hub} link set lo up &&"
            f" ip -n {self.hub} link add br0 type bridge && ip -n {self.hub} addr add 10.78.0.1/16 dev br0 &&"
            f" ip -n {self.hub} link set br0 up"
        )
        self.probes = ThreadPoolExecutor(16, initializer=enter, initargs=(self.hub,))
        self.account = directory / "account"  # what pods with a service account find
        self.api = self._answer_pods()
        self.thread = threading.Thread(target=self._follow)
        self.thread.start()

    def _answer_pods(self) -> Server:
        """The API server once more, where pods reach it."""
        self.account.mkdir()
        authority = Authority(self.account, "ca")
        (self.account / "token").write_text("secret")
        (self.account / "namespace").write_text("default")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*authority.vouch("api", address=HUB))
        with ThreadPoolExecutor(1, initializer=enter, initargs=(self.hub,)) as inside:
            return inside.submit(Server, self.store, HUB, tls).result()

    def _follow(self) -> None:
        while not self.ended.is_set():
            with self.store.changed:
                seen, pods = len(self.store.events), self.store.all("Pod")
            for pod in pods:
                uid = pod["metadata"]["uid"]
                if uid not in self.pods:
                    self.pods[uid] = Running(self, pod)
                    self.pods[uid].thread.start()
                elif "deletionTimestamp" in pod["metadata"]:
                    self.pods[uid].grace_s = pod["metadata"]["deletionGracePeriodSeconds"]
                    self.pods[uid].reported.set()
            self.write_hosts()
            with self.store.changed:
                if len(self.store.events) == seen:
                    self.store.changed.wait(0.5)

    def pod(self, name: str) -> Running:
        return next(each for each in self.pods.values() if each.name == name and not each.reported.is_set())

    def write_hosts(self) -> None:
        """The names that cluster DNS would know; a client Service is the first of its pods."""
        pods = {item["metadata"]["uid"]: item for item in self.store.all("Pod")}
        lines = ["127.0.0.1 localhost"]
        for service in self.store.all("Service"):
            meta, spec = service["metadata"], service["spec"]
            full = f"{meta['name']}.{meta['namespace']}.{DOMAIN}"
            for running in self.pods.values():
                item = pods.get(running.uid)
                if item is None or not running.address or item["metadata"]["namespace"] != meta["namespace"]:
                    continue
                if selected(item, spec["selector"]) and (ready(item) or spec.get("publishNotReadyAddresses")):
                    own = item["spec"].get("subdomain") == meta["name"] and spec.get("clusterIP") == "None"
                    names = f"{running.name}.{full} {running.name}.{meta['name']}" if own else ""
                    lines.append(f"{running.address} {names} {full} {meta['name']}")
        for running in list(self.pods.values()):
            running.write_hosts(lines)
        write_in_place(self.hosts, "\n".join(lines) + "\n")

    def client(self, *words: str) -> list[str]:
        """The command that runs `words` as a client would that is in the same Kubernetes."""
        script = f"mount --bind {shlex.quote(str(self.hosts))} /etc/hosts && exec {shlex.join(words)}"
        return ["ip", "netns", "exec", self.hub, "unshare", "-m", "sh", "-c", script]

    def close(self) -> None:
        self.ended.set()
        with self.store.changed:
            self.store.changed.notify_all()
        self.thread.join()
        for running in list(self.pods.values()):
            running.grace_s = 0
            running.reported.set()
        for running in list(self.pods.values()):
            running.thread.join()
        self.probes.shutdown()
        self.api.shutdown()
        self.api.server_close()
        run(f"ip netns del {self.hub}")


class Running:
    """One pod with one container, from its start to its end."""

    def __init__(self, machine: Machine, pod: Object) -> None:
        meta = pod["metadata"]
        self.machine, self.item, self.uid, self.name = machine, pod, meta["uid"], meta["name"]
        self.key = ("Pod", meta["namespace"], meta["name"])
        self.container = pod["spec"]["containers"][0]
        self.number = next(machine.numbers)
        self.zone = machine.zones[self.number % len(machine.zones)]
        self.address = ""
        self.net = f"{machine.hub}-{self.number}"
        self.directory = machine.directory / self.net
        self.directory.mkdir(parents=True)
        self.log = machine.directory / f"{self.name}.log"
        self.begun = self.directory / "begun"  # there once the container's own command runs
        self.reported, self.grace_s, self.restarts, self.ready = threading.Event(), 30, 0, False
        self.stopped_s = 0.0
        self.process: ServerProcess | None = None
        self.thread = threading.Thread(target=self._live)

    def write_hosts(self, lines: list[str]) -> None:
        spec, hosts = self.item["spec"], self.directory / "hosts"
        full = f"{self.name}.{spec.get('subdomain')}.{self.key[1]}.{DOMAIN}"
        own = f"{self.address} {full} {self.name} {full}."  # a pod asks DNS with the last dot
        text = "\n".join([own, *(line for line in lines if f" {full} " not in line)]) + "\n"
        with suppress(FileNotFoundError):  # it has ended
            write_in_place(hosts, text)

    # -- its life

    def _live(self) -> None:
        try:
            high, low = divmod(self.number, 250)
            self.address = f"10.78.{high}.{low + 2}"
            hub, veth = self.machine.hub, f"v{self.number}"
            run(
                f"ip netns add {self.net} && ip -n {self.net} link set lo up &&"
                f" ip -n {hub} link add {veth} type veth peer name eth0 netns {self.net} &&"
                f" ip -n {hub} link set {veth} master br0 up &&"
                f" ip -n {self.net} addr add {self.address}/16 dev eth0 &&"
                f" ip -n {self.net} link set eth0 up &&"
                f" ip -n {self.net} route add default via 10.78.0.1"
            )
            self.machine.write_hosts()
            while not self.reported.is_set():
                self._run_once()
                self.restarts += 1
                self.reported.wait(min(2**self.restarts, 10))
        finally:
            subprocess.run(["ip", "netns", "del", self.net], check=False)
            shutil.rmtree(self.directory, ignore_errors=True)
            self.machine.store.forget(self.key)
            self.machine.pods.pop(self.uid, None)

    def _run_once(self) -> None:
        argv = ["ip", "netns", "exec", self.net, "unshare", "-muip", "--fork", "--kill-child=KILL"]
        argv += ["sh", "-ec", self._script()]
        self.process = ServerProcess("the pod", argv, self.log, start_new_session=True)
        self._report(False)
        probes = [threading.Thread(target=self._probe, args=(self.process,))]
        for each in probes:
            each.start()
        while self.process.poll() is None and not self.reported.is_set():
            self.reported.wait(0.02)
        if self.reported.is_set():
            self._stop()
        self._report(False)
        for each in probes:
            each.join()

    def _stop(self) -> None:
        assert self.process is not None
        began_s = time.monotonic()
        self._tell_to_end()
        try:
            self.process.wait(self.grace_s)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.stopped_s = time.monotonic() - began_s
        with (self.machine.directory / "stops").open("a") as file:
            file.write(f"{self.name} {self.stopped_s:.3f}\n")

    def _tell_to_end(self) -> None:
        """SIGTERM to the container's first process, as soon as there is one."""
        assert self.process is not None
        while self.process.poll() is None:
            if self.begun.exists():
                with suppress(OSError, IndexError):
                    os.kill(self.first_process(), signal.SIGTERM)
                    return
            time.sleep(0.002)

    def first_process(self) -> int:
        assert self.process is not None
        found = self.process.pid
        levels = 2 if self.item["spec"].get("shareProcessNamespace") else 1
        for _ in range(levels):  # unshare, the pause process
            found = int(Path(f"/proc/{found}/task/{found}/children").read_text().split()[-1])
        return found

    def _report(self, is_ready: bool) -> None:
        self.ready = is_ready
        state = "True" if is_ready else "False"
        conditions = [{"type": each, "status": state} for each in ("Ready", "ContainersReady")]
        status = {"phase": "Running", "podIP": self.address, "startTime": stamp(), "conditions": conditions}

        def change(item: Object) -> None:
            if item["metadata"]["uid"] == self.uid:
                item["status"] = status

        self.machine.store.edit(self.key, change)

    # -- probes

    def _probe(self, process: ServerProcess) -> None:
        """Startup, then readiness and liveness, each at its period."""
        started = False
        bad = {"startupProbe": 0, "livenessProbe": 0, "readinessProbe": 0}
        due_s = dict.fromkeys(bad, 0.0)
        while process.poll() is None and not self.reported.is_set():
            for kind in bad if started else ["startupProbe"]:
                probe = self.container.get(kind)
                if (kind == "startupProbe" and started) or time.monotonic() < due_s[kind]:
                    continue
                good = probe is None or self.machine.probes.submit(self._ask, probe).result()
                bad[kind] = 0 if good else bad[kind] + 1
                period_s = (probe or {}).get("periodSeconds", 10)
                due_s[kind] = time.monotonic() + period_s * PACE
                failed = bad[kind] >= (probe or {}).get("failureThreshold", 3)
                if kind == "readinessProbe":
                    if good != self.ready and (good or failed) and not self.reported.is_set():
                        self._report(good)
                elif failed:
                    process.kill()
                else:
                    started = started or (kind == "startupProbe" and good)
            self.reported.wait(0.05)

    def _ask(self, probe: Object) -> bool:
        wanted = probe["httpGet"]["port"]
        port = next(each["containerPort"] for each in self.container["ports"] if each["name"] == wanted)
        connection = http.client.HTTPConnection(self.address, port, timeout=probe.get("timeoutSeconds", 1))
        try:
            connection.request("GET", probe["httpGet"]["path"])
            return 200 <= connection.getresponse().status < 400
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()

    # -- what the manifest says

    def _lookup(self, kind: str, name: str) -> dict[str, str]:
        item = self.machine.store.get(kind, self.key[1], name)
        data = (item or {}).get("data") or {}
        if kind == "Secret":
            return {key: base64.b64decode(value).decode() for key, value in data.items()}
        return dict(data)

    def _environment(self) -> dict[str, str]:
        found = {"PATH": f"{ROOT}/.venv/bin:/usr/bin:/bin", "HOSTNAME": self.name}
        found |= {
            "KUBERNETES_SERVICE_HOST": HUB, "KUBERNETES_SERVICE_PORT": str(self.machine.api.server_port),
        }  # fmt: skip
        for each in self.container.get("envFrom", []):
            data = self._lookup("ConfigMap", each["configMapRef"]["name"])
            found |= {key: value for key, value in data.items() if re.fullmatch(r"[\w.-]+", key)}
        for each in self.container.get("env", []):
            path = each.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath", "")
            fields = {
                "status.podIP": self.address,
                "metadata.name": self.name,
                "metadata.uid": self.uid,
                "spec.nodeName": f"machine-{self.zone}",
                "metadata.labels['topology.kubernetes.io/zone']": self.zone,
            }
            found[each["name"]] = fields[path] if path else self._expand(each["value"], found)
        return found

    @staticmethod
    def _expand(text: str, environment: dict[str, str]) -> str:
        return re.sub(r"\$\((\w+)\)", lambda found: environment.get(found[1], found[0]), text)

    def _volume(self, name: str) -> Path:
        """A directory with what the volume holds; that of a claim outlives its pods."""
        volume = next(each for each in self.item["spec"]["volumes"] if each["name"] == name)
        group = self.item["spec"].get("securityContext", {}).get("fsGroup", 0)
        claim = volume.get("persistentVolumeClaim")
        path = self.machine.directory / claim["claimName"] if claim else self.directory / f"volume-{name}"
        if claim and self.name in self.machine.swapped:
            other = self.machine.swapped.pop(self.name)
            shutil.rmtree(path)
            if other is not None:
                run(f"cp -a {shlex.quote(str(other))} {shlex.quote(str(path))}")
        path.mkdir(exist_ok=True)
        source = volume.get("configMap") or volume.get("secret") or {}
        kind = "ConfigMap" if "configMap" in volume else "Secret"
        for key, value in self._lookup(kind, source.get("name") or source.get("secretName", "")).items():
            (path / key).write_text(value)
            (path / key).chmod(source.get("defaultMode", 0o644))
            os.chown(path / key, 0, group)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        return path

    def _script(self) -> str:
        """What makes the container's root and starts its first process in there."""
        root, q = self.directory / "root", shlex.quote
        self.begun.unlink(missing_ok=True)
        for each in ("upper", "work", "root"):
            shutil.rmtree(self.directory / each, ignore_errors=True)
            (self.directory / each).mkdir()
        upper, work = self.directory / "upper", self.directory / "work"
        limit = self.container.get("resources", {}).get("limits", {}).get("memory", "")
        cgroup = upper / "sys/fs/cgroup"
        cgroup.mkdir(parents=True)
        number = re.fullmatch(r"(\d+)([KMG]i)", limit)
        (cgroup / "memory.max").write_text(str(int(number[1]) * UNITS[number[2]]) if number else "max")
        lines = [
            f"mount -t overlay overlay -o lowerdir=/,upperdir={upper},workdir={work} {root}",
            f"mount -t proc proc {root}/proc",
            f"mount --rbind /dev {root}/dev",
            f"touch {root}/etc/hosts && mount --bind {self.directory}/hosts {root}/etc/hosts",
            f"hostname {self.name}",
        ]
        # Where Python lives in somebody's home, the pod's user gets in there: in the overlay only.
        lines += [f"chmod a+x {root}{parent}" for parent in Path(sys.base_prefix).parents]
        for mount in self.container.get("volumeMounts", []):
            at, source = f"{root}{mount['mountPath']}", self._volume(mount["name"]) / mount.get("subPath", "")
            inside = (
                f"mkdir -p {q(at)}"
                if source.is_dir()
                else f"mkdir -p {q(str(Path(at).parent))}; touch {q(at)}"
            )
            lines += [inside, f"mount --bind {q(str(source))} {q(at)}"]
        if self.item["spec"].get("automountServiceAccountToken"):
            lines += [
                f"chroot {root} mkdir -p {ACCOUNT}",
                f"mount --bind {self.machine.account} {root}$(chroot {root} readlink -f {ACCOUNT})",
            ]
        context = {
            **self.item["spec"].get("securityContext", {}),
            **self.container.get("securityContext", {}),
        }
        if context.get("readOnlyRootFilesystem"):
            lines.append(f"mount -o remount,ro {root}")
        environment = self._environment()
        user, group = context.get("runAsUser", 0), context.get("runAsGroup", 0)
        words = [
            "setpriv",
            f"--reuid={user}",
            f"--regid={group}",
            f"--groups={context.get('fsGroup', group)}",
        ]
        words += ["--bounding-set=-all", "--no-new-privs", "env", "-i"]
        words += [f"{key}={value}" for key, value in environment.items()]
        words += self.container["command"]
        words += [self._expand(each, environment) for each in self.container.get("args", [])]
        start = f"chroot {root} {shlex.join(words)}"
        shared = self.item["spec"].get("shareProcessNamespace")
        # Not `touch`: as a child of the shell, it could get the SIGTERM that is meant for the command.
        lines += [f": >{self.begun}", f"{start} & wait $!" if shared else f"exec {start}"]
        return "\n".join(lines)
