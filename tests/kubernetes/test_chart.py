"""The Helm chart without a cluster. test_helm.py installs it on a real one."""

from __future__ import annotations

import base64
import json
import shutil
import socket
import ssl
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from client.ports import free_ports
from deploy.drop_in.preset import PRESET
from deploy.helm import make_keys
from deploy.helm.export import (
    CHART,
    FILES,
    LIVE_CONFIG_MAP,
    MANIFESTS,
    VALUES,
    HelmError,
    content,
    documents,
    render,
)
from deploy.kubernetes.stated_config import LIMIT_KEY
from deploy.spec.settings import SharedSettings
from manage.kubernetes.kustomization import Object, build
from node.config.config import Config
from node.version import GRAPEVINE_VERSION
from tests.kubernetes.monitoring import needs_promtool, promtool
from tests.support.oracle import NodeServer

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("helm") is None, reason="helm is not on PATH (make peers)"),
]

VERSIONS = ("1.25", "1.31", "1.37")
EVERYTHING = f"--values={Path(__file__).with_name('all_values.yaml')}"
MANAGE = "architecture=manage,manage.existingSecret=keys"
KEYS_FROM_TEMPLATES = "--set=rbac.create=false"  # as when Helm sees a cluster
CUSTOM_KINDS = ("Certificate", "ServiceMonitor", "PrometheusRule")  # not in the schemas of Kubernetes
VARIANTS = {
    "default": (),
    "everything": (EVERYTHING,),
    "memcached": ("--set=architecture=memcached",),
    "manage": (f"--set={MANAGE},manage.extraArgs={{--strict-capacity}}",),
}
MEMBERS = [
    "dropIn=true",
    *(f"architecture={each}" for each in ("cluster", "proxy", "replication", "standalone", "memcached")),
]


def by_name(objects: Any) -> dict[str, Object]:
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects if each}


@cache
def rendered(*options: str) -> dict[str, Object]:
    return by_name(yaml.safe_load_all(render(*options, release="a", namespace="shop")))


def test_the_chart_passes_lint_and_has_this_version() -> None:
    subprocess.run(["helm", "lint", "--strict", CHART, EVERYTHING], check=True, timeout=60)
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (GRAPEVINE_VERSION, GRAPEVINE_VERSION)


def test_drop_in_is_the_preset_of_up() -> None:
    def settings(values: str) -> dict[str, str]:
        objects = rendered(f"--set={values}")
        data = objects["ConfigMap/a-grapevine"]["data"]
        assert (data["SHARDS"], data["REPLICAS"]) == ("1", "1")
        pods = [
            each["spec"]["template"]["spec"] for each in objects.values() if each["kind"] == "StatefulSet"
        ]
        words = [word for pod in pods for word in pod["containers"][0]["args"]]
        arguments = [data.get(word[2:-1], word).removeprefix("--set=") for word in words]
        return SharedSettings([*Config.load(None, piped=data["grapevine.conf"]).shared(), *arguments]).values

    assert (PRESET | {"router-proxy-port": "6378"}).items() <= settings("dropIn=true").items()
    changed = settings("dropIn=true,persistence.enabled=false,config.spread-databases=0")
    assert (changed["save"], changed["spread-databases"]) == ("", "0")
    with pytest.raises(HelmError, match="does not support dropIn"):
        settings("dropIn=true,architecture=replication")


def test_namespaces_become_lines_that_a_node_reads() -> None:
    def configured(**namespaces: object) -> str:
        objects = rendered(f"--set-json=namespaces={json.dumps(namespaces)}").values()
        text = "".join(each.get("data", {}).get("grapevine.conf", "") for each in objects)
        return Config.load(None, piped=text).text("namespace")

    jobs = {"prefixes": ["rq:", 'a "b'], "evict": False, "maxmemory": "10%"}
    assert configured(jobs=jobs, old={"db": 1, "defaultTtlSeconds": 60, "maxTtlSeconds": 2_000_000}) == (
        r'jobs PREFIX rq: PREFIX "a \"b" MAXMEMORY 10% EVICT no ; old DB 1 DEFAULT-TTL 60 MAX-TTL 2000000'
    )
    for other, reason in (
        (jobs, "already belongs to jobs"),
        ({"db": 16}, "below 16"),
        ({"db": 1, "maxmemory": "2Gi"}, "arguments of NAMESPACE SET"),
    ):
        with pytest.raises(HelmError, match=reason):
            configured(jobs=jobs, other=other)


def test_the_kustomize_resources_are_exported_from_the_chart() -> None:
    files = {str(path.relative_to(MANIFESTS)) for path in MANIFESTS.glob("*/*.yaml")}
    assert files == {
        *FILES,
        *(f"{directory}/kustomization.yaml" for directory in VALUES),
    }
    for file in FILES:
        assert (MANIFESTS / file).read_text() == content(file), "run python -m deploy.helm.export"


@pytest.mark.parametrize("directory", VALUES)
@pytest.mark.extended
def test_kustomize_and_helm_users_get_the_same_objects(directory: str, tmp_path: Path) -> None:
    shutil.copytree(MANIFESTS, tmp_path, dirs_exist_ok=True)
    zones = tmp_path / "zones/kustomization.yaml"  # `build` does not support namespaces
    zones.write_text(zones.read_text().replace("\nnamespace:", "\n#"))
    from_chart = by_name(map(yaml.safe_load, documents(directory).values()))
    if settings := from_chart.get("ConfigMap/grapevine"):
        settings["metadata"] = {"name": "grapevine"}  # as configMapGenerator writes it
    from_overlay = by_name(build(tmp_path / directory))
    from_overlay.pop(f"ConfigMap/{LIVE_CONFIG_MAP}", None)  # the chart needs no second one
    assert from_overlay == from_chart


@pytest.mark.parametrize(
    ("name", "component", "size"), [("grapevine", "node", "2Gi"), ("grapevine-router", "router", "128Mi")]
)
def test_installed_statefulsets_can_be_updated(name: str, component: str, size: str) -> None:
    """Kubernetes refuses a change of these fields, so each needs an upgrade step in the changelog."""
    spec = by_name(build(MANIFESTS))[f"StatefulSet/{name}"]["spec"]
    labels = {"app.kubernetes.io/name": "grapevine", "app.kubernetes.io/component": component}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    assert spec["selector"] == {"matchLabels": labels}
    assert (spec["serviceName"], spec["podManagementPolicy"]) == ("grapevine", "Parallel")
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "state"}, "spec": claim}]


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.extended
def test_old_and_new_kubernetes_accept_the_objects(version: str) -> None:
    """The other architectures equal overlays, which test_manifests.py validates."""
    for item in (rendered(EVERYTHING) | rendered(*VARIANTS["manage"])).values():
        if item["kind"] not in CUSTOM_KINDS:
            kubernetes_validate.validate(item, version, strict=True)


@pytest.mark.parametrize("variant", VARIANTS)
def test_two_releases_share_no_name_and_no_pod(variant: str) -> None:
    for name, item in rendered(*VARIANTS[variant]).items():
        assert "/a-grapevine" in name
        assert item["metadata"].get("namespace") == "shop" or name.endswith(":shop")
        spec = item.get("spec", {})
        if selector := spec.get("selector") or spec.get("podSelector"):
            assert selector.get("matchLabels", selector)["app.kubernetes.io/instance"] == "a", name


def test_common_labels_reach_every_object_but_no_immutable_field() -> None:
    for name, item in rendered(EVERYTHING).items():
        assert item["metadata"]["labels"]["team"] == "given-label", name
        assert item["metadata"]["annotations"]["owner"] == "given-annotation", name
        if item["kind"] == "StatefulSet":
            spec = item["spec"]
            assert spec["template"]["metadata"]["labels"]["team"] == "given-label"
            assert "given-label" not in json.dumps([spec["selector"], spec["volumeClaimTemplates"]])


def test_no_given_value_is_dropped() -> None:
    def markers(value: object) -> set[str]:
        return {word for word in json.dumps(value).split('"') if word.startswith("given-")}

    given = markers(yaml.safe_load(Path(EVERYTHING.partition("=")[2]).read_text()))
    output = json.dumps(rendered(EVERYTHING))
    assert given
    assert {each for each in given if each not in output} == set()


def test_a_node_understands_parameters_of_every_yaml_type(tmp_path: Path) -> None:
    file = tmp_path / "grapevine.conf"
    file.write_text(rendered(EVERYTHING)["ConfigMap/a-grapevine"]["data"]["grapevine.conf"])
    config = Config.load(file, [])
    assert (config.flag("appendonly"), config.integer("repl-backlog-size")) == (True, 100_000_000)
    backups = [config.shown()[f"snapshot-{name}"] for name in ("target", "retention-limit", "window")]
    assert backups == ["s3://given-bucket/a b", "3", "23:30-01:00"]
    assert "\nuser one on nopass\nuser two off\n" in file.read_text()


@pytest.mark.parametrize(
    ("installed", "change", "restarts"),
    [
        ("shards=3", "shards=5,replicasPerShard=0", False),
        ("shards=3", "config.timeout=9,config.slave-priority=1,backups.target=s3://a-bucket", False),
        ("shards=3", "maxmemory=100mb,allowEviction=true", False),
        ("rbac.create=false", "memoryPercent=50", False),
        ("dropIn=true", "persistence.save=10 1", False),
        ("shards=3", "config.lease-ms=2000", True),
        ("shards=3", "config.user=app on nopass", True),
        ("shards=3", "config.cluster-preferred-endpoint-type=ip", True),
        ("shards=3", "namespaces.jobs.db=1", True),
        ("architecture=memcached", "config.timeout=9,maxmemory=100mb,shards=5", False),
    ],
)
def test_pods_restart_only_for_settings_that_they_read_at_start(
    installed: str, change: str, restarts: bool
) -> None:
    before, after = (
        [
            each["spec"]["template"]
            for each in rendered(f"--set={values}").values()
            if each["kind"] == "StatefulSet"
        ]
        for values in (installed, f"{installed},{change}")
    )
    assert (before != after) == restarts


def test_running_nodes_learn_of_another_memory_limit_and_routers_go_on() -> None:
    before, after = rendered(), rendered("--set=resources.limits.memory=512Mi")
    assert after["ConfigMap/a-grapevine"]["data"][LIMIT_KEY] == str(512 << 20)
    assert after["StatefulSet/a-grapevine-router"] == before["StatefulSet/a-grapevine-router"]


@pytest.mark.parametrize(("version", "pause_s"), [("1.33.9-eks-1", 36), ("1.34.0", 0)])
def test_readiness_paces_a_rollout_where_min_ready_seconds_is_ignored(version: str, pause_s: int) -> None:
    objects = rendered(
        f"--kube-version={version}", "--set=minReadySeconds=35,terminationGracePeriodSeconds=77"
    )
    pod = objects["StatefulSet/a-grapevine"]["spec"]["template"]["spec"]
    probe = pod["containers"][0]["readinessProbe"]
    assert (probe.get("successThreshold", 1) - 1) * probe["periodSeconds"] == pause_s
    assert objects["ConfigMap/a-grapevine"]["data"]["TERMINATION_GRACE_SECONDS"] == "77"
    assert pod["terminationGracePeriodSeconds"] == 77


def test_the_manager_gets_the_store_and_runs_without_fixed_user_ids() -> None:
    unset = ",".join(f"podSecurityContext.{name}=null" for name in ("runAsUser", "runAsGroup", "fsGroup"))
    objects = rendered(f"--set={MANAGE},s3.existingSecret=keys,s3.region=r,{unset}")
    pod = objects["StatefulSet/a-grapevine-manage"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert {"--s3", "--host=*"} <= set(container["args"])
    assert container["envFrom"] == [{"secretRef": {"name": "keys"}}]
    assert container["env"] == [{"name": "AWS_REGION", "value": "r"}]
    assert "10001" not in json.dumps(pod)


def test_memcached_nodes_take_their_share_of_the_memory_limit() -> None:
    objects = rendered("--set=architecture=memcached,resources.limits.memory=1.5Gi,memoryPercent=50")
    assert objects["ConfigMap/a-grapevine"]["data"]["MAXMEMORY"] == str(768 << 20)


def test_alerts_and_dashboard_are_those_of_deploy_monitoring() -> None:
    objects, source = rendered(EVERYTHING), MANIFESTS.with_name("monitoring")
    dashboard = objects["ConfigMap/a-grapevine-dashboard"]["data"]["grapevine.json"]
    assert dashboard == (source / "dashboard.json").read_text()
    ours, original = (
        {rule["alert"]: rule for group in each["groups"] for rule in group["rules"]}
        for each in (
            objects["PrometheusRule/a-grapevine"]["spec"],
            yaml.safe_load((source / "alarms.yaml").read_text()),
        )
    )
    assert original.keys() - ours.keys() == {"GrapevineMemoryFull"}
    scope = 'namespace="shop",job="a-grapevine"'
    for name, rule in ours.items():
        assert scope in rule["expr"]
        unscoped = rule["expr"].replace(f"{{{scope}}}", "").replace(f"{scope},", "")
        assert {**rule, "expr": unscoped} == original[name]


@pytest.mark.extended
@needs_promtool
def test_a_release_whose_pods_are_all_gone_alerts_for_a_day(tmp_path: Path) -> None:
    rules = rendered(EVERYTHING)["PrometheusRule/a-grapevine"]["spec"]
    (tmp_path / "rules.yaml").write_text(json.dumps(rules))

    series = [
        {"series": f'{name}{{namespace="shop",job="{job}",grapevine_version="1"}}', "values": "1 1 stale"}
        for name in ("up", "redis_instance_info")
        for job in ("a-grapevine", "another")
    ]
    firing = 'count by (job) (ALERTS{alertname="GrapevineDown",alertstate="firing"})'
    ours = [{"labels": '{job="a-grapevine"}', "value": 1}]
    checks = [
        {"expr": firing, "eval_time": time, "exp_samples": expected}
        for time, expected in {"5m": [], "15m": ours, "24h": ours, "25h": []}.items()
    ]
    test = {"interval": "5m", "input_series": series, "promql_expr_test": checks}

    file = {"rule_files": ["rules.yaml"], "evaluation_interval": "5m", "tests": [test]}
    (tmp_path / "test.yaml").write_text(json.dumps(file))
    promtool("test", "rules", "test.yaml", directory=tmp_path)


def test_a_release_without_replicas_has_no_alert_that_would_always_fire() -> None:
    def alerts(replicas: int) -> set[str]:
        metrics = "metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true"
        rules = rendered(f"--set=replicasPerShard={replicas},{metrics}")["PrometheusRule/a-grapevine"]
        return {rule["alert"] for group in rules["spec"]["groups"] for rule in group["rules"]}

    assert alerts(1) - alerts(0) == {"GrapevineNoCopy", "GrapevineCannotLoseMachine"}


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")
def test_prometheus_accepts_the_alerts_of_a_release(tmp_path: Path) -> None:
    file = tmp_path / "rules.yaml"
    file.write_text(yaml.safe_dump(rendered(EVERYTHING)["PrometheusRule/a-grapevine"]["spec"]))
    assert subprocess.run(["promtool", "check", "rules", file], check=False, timeout=60).returncode == 0


@pytest.mark.extended
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("replicaCount=3", "replicaCount"),
        ("architecture=sentinel", "architecture"),
        ("shards=0", "shards"),
        (r"commonLabels.app\.kubernetes\.io/name=x", "commonLabels"),
        (f"fullnameOverride={'a' * 46}", "at most 45"),
        ("architecture=replication,shards=2", "does not support shards"),
        ("architecture=standalone,replicasPerShard=1", "does not support replicasPerShard"),
        ("architecture=memcached,auth.enabled=true", "does not support auth.enabled"),
        (f"{MANAGE},tls.enabled=true", "does not support tls.enabled"),
        ("architecture=manage", "needs manage.existingSecret"),
        ("service.type=NodePort,service.loadBalancerSourceRanges={192.0.2.0/24}", "needs service.type"),
        ("auth.password=x", "need auth.enabled"),
        ("auth.enabled=true,auth.password=x,auth.existingSecret=y", "either auth.password or"),
        ("tls.existingSecret=x", "need tls.enabled"),
        ("tls.enabled=true,tls.existingSecret=x,tls.extraDnsNames={y}", "excludes"),
        ("metrics.prometheusRule.enabled=true", "needs metrics.serviceMonitor"),
        ("serviceAccount.create=false", "serviceAccount.name"),
        ("resources.limits=null", "set resources.limits.memory or maxmemory"),
        ("resources.limits.memory=128Mi", "less than 50Mi"),
        ("persistence.enabled=true,resources.limits.memory=8Gi", "set persistence.size"),
        ("config.appendonly=yes", "needs persistence.enabled"),
        ("config.maxmemory=1gb", "memoryPercent"),
        ("config.maxmemory-policy=lru", "maxmemory-policy cannot be 'lru': it must be one of"),
        ("config.write-durability=fsync", "needs config.appendonly"),
        ("persistence.enabled=true,persistence.save=0 1", "save cannot be '0 1'"),
        ("backups.retentionDays=3", "need backups.target"),
        ("tiering.storageClass=local", "needs tiering.size"),
        ("tiering.size=16Mi", "at least 32Mi"),
        ("tiering.size=9Gi,persistence.enabled=true", "set persistence.size"),
        ("config.value-compression=yes,persistence.enabled=true", "eight times maxmemory"),
        ("config.tiering-dir=/tier", "see tiering in values.yaml"),
        ("backups.target=s3://a-bucket,backups.window=03:00-03:10", "at least an hour"),
    ],
)
def test_values_that_would_not_work_are_refused(values: str, message: str) -> None:
    with pytest.raises(HelmError, match=message):
        render(f"--set={values}")


@pytest.mark.parametrize(
    "values",
    [
        "dropIn=true",
        "architecture=standalone",
        "auth.enabled=true,tls.enabled=true",
        "architecture=memcached",
    ],
)
def test_without_a_cluster_the_chart_renders_the_same_each_time(values: str) -> None:
    assert render(f"--set={values}") == render(f"--set={values}")


def test_the_job_gets_only_the_secrets_that_it_makes() -> None:
    objects = rendered("--set=auth.enabled=true,auth.password=own,tls.enabled=true")
    assert [name for name in objects if name.startswith("Secret/")] == ["Secret/a-grapevine-auth"]
    _, by_names = objects["Role/a-grapevine-keys"]["rules"]
    assert by_names["resourceNames"] == ["a-grapevine-gossip", "a-grapevine-tls"]
    assert not [name for name in rendered("--set=gossip.existingSecret=own") if "-keys" in name]


def test_the_job_signs_with_the_ca_of_an_earlier_chart(tmp_path: Path) -> None:
    installed = rendered(KEYS_FROM_TEMPLATES, "--set=tls.enabled=true")["Secret/a-grapevine-tls"]
    data = make_keys._certificate("cache.example", installed)["data"]
    assert data["ca.crt"] == installed["data"]["ca.crt"]

    for name in ("ca.crt", "tls.crt"):
        (tmp_path / name).write_bytes(base64.b64decode(data[name]))
    verify = ["openssl", "verify", "-x509_strict", "-CAfile", "ca.crt", "-verify_hostname", "cache.example"]
    assert subprocess.run([*verify, "tls.crt"], cwd=tmp_path, check=False, timeout=60).returncode == 0


def test_the_users_affinity_stays_beside_ours() -> None:
    own = {"weight": 1, "podAffinityTerm": {"topologyKey": "rack"}}
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    given = {"nodeAffinity": {preferred: []}, "podAntiAffinity": {preferred: [own]}}
    objects = rendered(f"--set-json=affinity={json.dumps(given)}")
    for name in ("a-grapevine", "a-grapevine-router"):
        affinity = objects[f"StatefulSet/{name}"]["spec"]["template"]["spec"]["affinity"]
        assert affinity["nodeAffinity"] == given["nodeAffinity"]
        first, *ours = affinity["podAntiAffinity"][preferred]
        assert (first, len(ours)) == (own, 4)


def test_a_new_release_gives_its_members_a_password_of_their_own() -> None:
    objects = rendered(KEYS_FROM_TEMPLATES, "--set=auth.enabled=true")
    keys = objects["Secret/a-grapevine-gossip"]["data"]
    assert len(base64.b64decode(keys["member-password"])) == 64
    assert keys["member-password"] != keys["gossip.keys"]


@pytest.mark.parametrize("name", ["gossip", "auth", "tls"])
def test_what_volumes_and_clients_remember_outlives_an_uninstallation(name: str) -> None:
    objects = rendered(KEYS_FROM_TEMPLATES, "--set=auth.enabled=true,tls.enabled=true")
    assert (
        objects[f"Secret/a-grapevine-{name}"]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    )


@pytest.mark.extended
def test_strict_clients_and_helm_test_accept_the_generated_secrets(tmp_path: Path) -> None:
    objects = rendered(KEYS_FROM_TEMPLATES, "--set=tls.enabled=true,auth.enabled=true")
    for secret in ("tls", "auth"):
        for name, data in objects[f"Secret/a-grapevine-{secret}"]["data"].items():
            (tmp_path / name).write_bytes(base64.b64decode(data))
    (port,) = free_ports(1)
    settings = (
        f"tls-port={port}", f"tls-cert-file={tmp_path}/tls.crt", f"tls-key-file={tmp_path}/tls.key",
        f"tls-ca-cert-file={tmp_path}/ca.crt", "tls-auth-clients=no",
    )  # fmt: skip
    context = ssl.create_default_context(cafile=tmp_path / "ca.crt")
    context.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
    probe = [sys.executable, "-m", "deploy.helm.release_probe", "redis", "127.0.0.1", str(port), tmp_path]
    with NodeServer(*(f"--set={each}" for each in settings)) as node, node.connect() as wire:
        assert (
            wire.call(b"CONFIG", b"SET", b"requirepass", (tmp_path / "password").read_bytes()) == b"+OK\r\n"
        )
        for host in ("a-grapevine-client", "a-grapevine-4.a-grapevine.shop.svc.cluster.local"):
            context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname=host).close()
        assert subprocess.run(probe, check=False, timeout=60).returncode == 0
        (tmp_path / "password").unlink()
        failed = subprocess.run(probe, check=False, timeout=60, capture_output=True, text=True)
        assert failed.returncode == 1
        assert "does not work" in failed.stderr


@pytest.mark.parametrize(
    ("values", "first_port", "told"),
    [
        ("shards=3", 6379, "If you make database 0 unsharded (whole), cluster clients"),
        ("config.spread-databases=0 1", 6379, "If you make database 0 unsharded (whole), cluster clients"),
        ("config.spread-databases=1", 6378, "Database 0 is unsharded (whole), so cluster clients"),
        (
            "architecture=proxy,config.spread-databases=none",
            6379,
            "Database 0 is unsharded (whole), so cluster clients",
        ),
        ("dropIn=true", 6379, ""),
        ("architecture=replication", 6379, ""),
    ],
)
def test_the_notes_send_no_client_to_a_port_that_refuses_it(
    tmp_path: Path, values: str, first_port: int, told: str
) -> None:
    # Without a cluster, Helm prints the notes only as a part of an object.
    chart = shutil.copytree(CHART, tmp_path / "chart")
    template = 'notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}'
    (chart / "templates/notes.yaml").write_text(template)
    words = ["helm", "template", chart, "--show-only=templates/notes.yaml", f"--set={values}"]
    notes = yaml.safe_load(subprocess.check_output(words, timeout=60))["notes"]

    assert notes.splitlines()[1].endswith(f":{first_port}")
    assert told in notes if told else "database 0" not in notes.lower()


@pytest.mark.parametrize("values", MEMBERS)
def test_other_namespaces_reach_only_the_metrics_port(values: str) -> None:
    rules = rendered(f"--set={values}")["NetworkPolicy/a-grapevine"]["spec"]["ingress"]
    assert all(rule["from"] and rule["ports"] for rule in rules)  # an empty list would mean all
    wide = [rule for rule in rules if any(set(peer) != {"podSelector"} for peer in rule["from"])]
    assert [rule["ports"] for rule in wide] == [[{"port": "http"}]]


@pytest.mark.parametrize("values", MEMBERS)
def test_pods_admit_each_other_without_a_password(values: str) -> None:
    text = rendered(f"--set={values}")["ConfigMap/a-grapevine"]["data"]["grapevine.conf"]
    config = Config.load(None, piped=text)
    assert ("protected-mode" in config.given, config.flag("protected-mode")) == (True, False)


def test_only_the_named_peers_reach_the_metrics() -> None:
    objects = rendered("--set=networkPolicy.httpClients[0].podSelector.matchLabels.app=prometheus")
    rules = objects["NetworkPolicy/a-grapevine"]["spec"]["ingress"]
    peers = [peer for rule in rules if {"port": "http"} in rule["ports"] for peer in rule["from"]]
    assert peers == [{"podSelector": {"matchLabels": {"app": "prometheus"}}}]
