"""Writes the kustomize resources in deploy/kubernetes from the Helm chart: `python -m deploy.helm.export`.

The chart is the only source of objects. The results are committed, so that kustomize users and
`grapevine manage --kubernetes` need no Helm. The patches in the kustomization.yaml files are written by hand;
tests/kubernetes/test_chart.py compares each overlay with the chart.

It also writes the chart's parameters.json, from the table of parameters.
"""

from __future__ import annotations

import re
import subprocess
from functools import cache
from pathlib import Path
from typing import Final

from deploy.helm.parameter_rules import parameter_rules

CHART: Final = Path(__file__).with_name("grapevine")
MANIFESTS: Final = Path(__file__).parents[1] / "kubernetes"
RULES: Final = CHART / "parameters.json"
OLDEST: Final = "1.25.0"  # kustomize cannot detect the Kubernetes version, so target the oldest
HEADER: Final = "# Generated from deploy/helm/grapevine by `python -m deploy.helm.export`.\n"

# Each change of a generated ConfigMap restarts the pods, so the parameters that need none have their own.
LIVE_CONFIG_MAP: Final = "grapevine-live"
_LIVE: Final = (
    f"config.include=/etc/grapevine/live/*.conf,extraVolumes[0].configMap.name={LIVE_CONFIG_MAP},"
    "extraVolumes[0].name=live,extraVolumeMounts[0].name=live,extraVolumeMounts[0].mountPath=/etc/grapevine/live"
)
_BASE: Final = "gossip.existingSecret=grapevine-gossip,rbac.create=false,serviceAccount.create=false"
_ACCESS: Final = "rbac.create=true,serviceAccount.create=true"
# The values that make the chart equal to each directory, in addition to _BASE.
VALUES: Final = {
    "base": "architecture=cluster",
    "disk": "persistence.enabled=true,persistence.size=2Gi",
    "large": "shards=6,replicasPerShard=2,memoryPercent=80,resources.requests.cpu=2000m,"
    "resources.limits.memory=16Gi,persistence.storageClass=fast,router.storageClass=",
    "manage": f"architecture=manage,manage.existingSecret=grapevine-manage,persistence.size=20Gi,{_ACCESS}",
    "memcached": "architecture=memcached,maxmemory=700mb",
    "plain": "architecture=replication",
    "proxy": "architecture=proxy",
    "scaling": f"scaleByPodCount=true,{_ACCESS}",
    "single": "architecture=standalone",
    "tiering": "tiering.size=10Gi",
    "zones": "zones.readFromNodes=true,serviceAccount.create=true",
}
# The objects of each file, as a pattern for KIND/NAME.
FILES: Final = {
    "base/network.yaml": "(PodDisruptionBudget|NetworkPolicy)/.*",
    "base/nodes.yaml": "StatefulSet/grapevine",
    "base/routers.yaml": "StatefulSet/grapevine-router",
    "base/services.yaml": "Service/.*",
    "manage/access.yaml": "(ServiceAccount|Role|RoleBinding)/.*",
    "manage/manager.yaml": "(Service|StatefulSet)/.*",
    "plain/services.yaml": "Service/grapevine-.*",
    "proxy/reader.yaml": "Service/grapevine-reader",
    "scaling/access.yaml": "(ServiceAccount|Role|RoleBinding)/.*",
    "zones/access.yaml": "(ServiceAccount|ClusterRole|ClusterRoleBinding)/.*",
}
# Lines that identify a release. Kustomize has its own means for namespaces, instances and restarts.
_RELEASE_LINE: Final = re.compile(
    r"^ *(# Source|namespace|app.kubernetes.io/(instance|managed-by)|helm.sh/chart|checksum/config): .*\n",
    re.MULTILINE,
)


class HelmError(Exception):
    """Helm refused the chart or the values; the text is Helm's."""


def render(*options: str, release: str = "grapevine", namespace: str = "default") -> str:
    """Runs `helm template`, which contacts no cluster.

    Raises:
        HelmError: it failed. FileNotFoundError: Helm is not on PATH.
    """
    words = ["helm", "template", release, str(CHART), f"--namespace={namespace}", *options]
    done = subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode:
        raise HelmError(done.stderr)
    return done.stdout


@cache
def documents(directory: str) -> dict[str, str]:
    """The chart's YAML documents for a key of VALUES, by KIND/NAME. Raises as `render`."""
    values = ",".join([_BASE, VALUES[directory], *([] if directory == "manage" else [_LIVE])])
    text = _RELEASE_LINE.sub("", render("--no-hooks", f"--kube-version={OLDEST}", f"--set={values}"))
    text = _with_plain_arguments(text)
    return {
        f"{found[1]}/{found[2]}": document.strip() + "\n"
        for document in text.split("---\n")
        if (found := re.search(r"kind: (\w+)\nmetadata:\n  name: (.+)", document))
    }


def _with_plain_arguments(text: str) -> str:
    """Puts the arguments of the chart's ConfigMap into the pods, where overlays patch them."""
    text = text.replace("$(MEMORY_OPTION)", "--memory-percent=$(MEMORY_PERCENT)")
    for argument in re.findall(r'SAVE_OPTION: "(.*)"', text):
        text = text.replace("$(SAVE_OPTION)", argument)
    return re.sub(r"(?m)^  (\w+_OPTION|MEMORY_LIMIT): .*\n", "", text)


def content(file: str) -> str:
    """The text of a key of FILES. Raises as `render`."""
    rendered = documents(file.partition("/")[0])
    text = "---\n".join(rendered[name] for name in sorted(rendered) if re.fullmatch(FILES[file], name))
    return HEADER + re.sub(r"(image: grapevine):.*", r"\1", text)  # the kustomization sets the tag


if __name__ == "__main__":
    RULES.write_text(parameter_rules())
    for each in FILES:
        (MANIFESTS / each).write_text(content(each))
