"""The manager and a node as their manifests start them, without IPv4 and with a user id that has no account.

The test runs this module in namespaces of its own, with a real API server. It plays the kubelet.
"""

import base64
import json
import os
import re
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import boto3
import pytest
from botocore.config import Config

from chaos.launching import AttachedProcess
from deploy.helm.export import MANIFESTS
from deploy.kubernetes.service_account import ACCOUNT
from deploy.local.spawn import grapevine_argv
from manage.kubernetes.kustomization import build
from tests.kubernetes.control_plane import IPV6_API_SERVICE, PROGRAMS, ControlPlane, missing
from tests.kubernetes.pods import possible
from tests.manage.pod_namespace import CONTROLLERS
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.kubernetes,
    pytest.mark.skipif(
        bool(missing(*PROGRAMS)), reason="the programs of Kubernetes are not on PATH (make peers)"
    ),
]
USER, POD_IP, NAMESPACE, HOSTNAME = 1000680000, "fd00::2", "caches", "grapevine-manage-0"
# The capability only lets this user read a checkout in somebody's home directory.
AS_USER = ["setpriv", f"--reuid={USER}", "--regid=0", "--clear-groups", "--pdeathsig=KILL"]
AS_USER += ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]


def test_the_manager_creates_a_cluster_and_takes_a_snapshot():
    if not possible():
        pytest.skip("namespaces need root")
    steps = ["ip link set lo up", "mount -t tmpfs run /run", f"hostname {HOSTNAME}"]
    setup = " && ".join([*steps, *(f"ip addr add {each} dev lo" for each in (POD_IP, IPV6_API_SERVICE))])
    words = [
        "unshare",
        "--net",
        "--mount",
        "--uts",
        "sh",
        "-c",
        f"{setup} && exec {sys.executable} -m tests.kubernetes.test_ipv6_manager",
    ]
    done = subprocess.run(words, cwd=MANIFESTS.parents[1], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def start(stack, root, container, variables):
    """Runs a container's command, with its paths below `root`."""
    words = [*container["command"][1:], *container["args"]]
    words = [re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], ""), each) for each in words]
    (root / "data").mkdir(parents=True)
    subprocess.run(["chown", "-R", str(USER), root], check=True)
    argv = grapevine_argv([each.replace("=/", f"={root}/") for each in words])
    process = stack.enter_context(AttachedProcess([*AS_USER, *argv], env={"PATH": os.defpath, **variables}))
    stack.callback(process.kill)
    return process


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    path.chmod(0o400)


def main(stack):
    root = Path("/run")
    plane = stack.enter_context(closing(ControlPlane(root / "plane", IPV6_API_SERVICE)))
    subprocess.run(["ip", "-4", "addr", "flush", "lo"], check=True)  # the plane has chosen its ports with it
    plane.start(CONTROLLERS)

    def kubectl(*words, text=""):
        done = plane.kubectl(f"--namespace={NAMESPACE}", *words, text=text)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def listed(kind):
        return json.loads(kubectl("get", kind, "--output=json"))["items"]

    kubectl("create", "namespace", NAMESPACE)
    kubectl("create", "serviceaccount", "default")
    kubectl("create", f"--filename={MANIFESTS / 'manage/access.yaml'}")
    for name, content in (
        ("token", kubectl("create", "token", "grapevine-manage")),
        ("namespace", NAMESPACE),
        ("ca.crt", Path(plane.ca).read_text()),
    ):
        write(ACCOUNT / name, content.encode())
    (own,) = (
        each["spec"]["template"]["spec"]
        for each in build(MANIFESTS / "manage")
        if "template" in each.get("spec", ())
    )
    own |= {
        "securityContext": {"runAsUser": USER, "fsGroup": USER},
        "imagePullSecrets": [{"name": "registry"}],
    }
    claim = {"name": "data", "emptyDir": {}}  # its StatefulSet would add the volume
    spec = {**own, "volumes": [*own["volumes"], claim]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": HOSTNAME}, "spec": spec}
    kubectl("create", "--filename=-", text=json.dumps(pod))
    write(
        root / "manager/etc/grapevine/credentials", b"[a]\naws_access_key_id = a\naws_secret_access_key = b\n"
    )
    api = {"KUBERNETES_SERVICE_HOST": IPV6_API_SERVICE, "KUBERNETES_SERVICE_PORT": str(plane.port)}
    manager = start(stack, root / "manager", own["containers"][0], api)

    def listens():
        assert manager.poll() is None
        with socket.socket(socket.AF_INET6) as probe:
            return probe.connect_ex((POD_IP, 4566)) == 0

    wait_until(listens, "the manager", within_s=180)
    client = boto3.client(
        "elasticache", "local", endpoint_url=f"http://[{POD_IP}]:4566", aws_access_key_id="a",
        aws_secret_access_key="b", config=Config(proxies={}),
    )  # fmt: skip
    client.create_cache_cluster(CacheClusterId="one", CacheNodeType="cache.t4g.micro", Engine="redis")
    (nodes,) = wait_until(lambda: listed("statefulsets"), "the StatefulSet", within_s=180)
    template = nodes["spec"]["template"]
    assert template["spec"]["imagePullSecrets"] == own["imagePullSecrets"]
    assert template["spec"]["securityContext"].items() >= own["securityContext"].items()

    settings = dict(listed("configmaps")[0]["data"])
    conf = settings.pop("grapevine.conf").replace(" /etc/", " /run/node/etc/")
    write(root / "node/etc/grapevine/grapevine.conf", conf.encode())
    for name, data in listed("secrets")[0]["data"].items():
        write(root / "node/etc/grapevine/keys" / name, base64.b64decode(data))
    name = nodes["metadata"]["name"]
    container = template["spec"]["containers"][0]
    words = [each for each in container["args"] if "memory-percent" not in each]  # it has no cgroup
    container = {**container, "args": [*words, f"--nodes={name}.invalid:6379"]}
    start(stack, root / "node", container, settings | {"POD_IP": POD_IP})
    status = {"podIP": POD_IP, "conditions": [{"type": "Ready", "status": "True"}]}
    wait_until(lambda: len(listed("pods")) == 2, "the node's pod", within_s=90)
    kubectl("patch", "pod", f"{name}-0", "--subresource=status", f"--patch={json.dumps({'status': status})}")

    def wait_available(describe, kind):
        wait_until(lambda: describe()[f"{kind}s"][0][f"{kind}Status"] == "available", kind, within_s=90)

    wait_available(client.describe_cache_clusters, "CacheCluster")
    client.create_snapshot(CacheClusterId="one", SnapshotName="monday")
    wait_available(client.describe_snapshots, "Snapshot")


if __name__ == "__main__":
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with ExitStack() as ends:
        main(ends)
