"""What the chart makes of the release that it finds: real Helm against the stand-in for the API."""

import json
import shutil

import pytest
import yaml

from deploy.helm.export import HelmError, render
from tests.kubernetes.api import Server
from tests.kubernetes.objects import Store

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("helm") is None, reason="helm is not on PATH (make peers)"),
]


class Release:
    def __init__(self, store, kubeconfig):
        self._store, self._kubeconfig = store, kubeconfig

    def render(self, values):
        options = "--dry-run=server", "--is-upgrade", "--disable-openapi-validation"
        return render(*options, f"--kubeconfig={self._kubeconfig}", f"--set={values}")

    def apply(self, values, *, old_chart=False):
        text = self.render(values)
        text = text.replace("GRAPEVINE_MACHINE", "OTHER") if old_chart else text
        objects = self._store.objects
        for each in filter(None, yaml.safe_load_all(text)):
            objects[each["kind"], "default", each["metadata"]["name"]] = each
            if "-fit-" in each["metadata"]["name"]:
                self._store.check(each)
        if not (nodes := objects.get(("StatefulSet", "default", "grapevine"))):
            return text
        nodes["status"] = {"readyReplicas": nodes["spec"]["replicas"]}
        for ordinal in range(nodes["spec"]["replicas"]):
            pod = {"apiVersion": "v1", "kind": "Pod", **nodes["spec"]["template"]}
            pod["metadata"] = {**pod["metadata"], "name": f"grapevine-{ordinal}", "namespace": "default"}
            objects["Pod", "default", f"grapevine-{ordinal}"] = pod
        return text

    def orphan_pods(self, claims):
        self._store.objects.pop(("StatefulSet", "default", "grapevine"), None)
        self.set_claims(claims)

    def leave_pod(self, name, phase):
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "status": {"phase": phase}}
        self._store.objects["Pod", "default", name] = pod

    def nodes(self):
        return self._store.objects["StatefulSet", "default", "grapevine"]

    def set_claims(self, claims):
        for name in ("state-grapevine-0", "state-grapevine-1"):
            self._store.objects["PersistentVolumeClaim", "default", name] = {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": name},
                "spec": {"resources": {"requests": {"storage": claims}}},
            }


@pytest.fixture
def release(tmp_path, monkeypatch):
    server = Server(Store("1.31"))
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": server.url}}],
    }
    (tmp_path / "kubeconfig").write_text(json.dumps(config))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path))
    yield Release(server.store, tmp_path / "kubeconfig")
    server.shutdown()
    server.server_close()


def test_only_a_release_from_0_8_keeps_scaling_by_its_pod_count(release):
    assert "SCALE_BY_POD_COUNT" not in release.apply("shards=3", old_chart=True)
    assert "SCALE_BY_POD_COUNT" not in release.render("rbac.create=false")
    steps = ("shards=3", "shards=4", "scaleByPodCount=false", "shards=3")
    assert ["SCALE_BY_POD_COUNT" in release.apply(each) for each in steps] == [True, True, False, False]


def test_only_an_upgrade_that_takes_room_away_is_checked(release):
    assert "pre-rollback" in release.apply("shards=3")
    steps = ("shards=2", "maxmemory=9mb", "shards=4", "shards=2,allowEviction=true")
    assert ["pre-upgrade" in release.render(each) for each in steps] == [True, True, False, False]


@pytest.mark.parametrize(
    ("installed", "change"),
    [
        ("dropIn=true", "resources.limits.memory=2Gi"),
        ("dropIn=true", "resources.limits.memory=2Gi,persistence.size=4Gi"),
        ("dropIn=true", "persistence.size=1Gi"),
        ("persistence.enabled=false", "persistence.enabled=true"),
        ("shards=3", "persistence.storageClass=fast,router.storageClass="),
        ("shards=3", "router.storageClass=fast"),
        ("shards=3", "persistence.labels.a=b"),
        ("shards=3", "persistence.annotations.a=b"),
        ("architecture=manage,manage.existingSecret=keys", "persistence.size=30Gi"),
    ],
)
def test_each_change_of_a_claim_is_refused_with_the_way(release, installed, change):
    release.apply(installed)
    with pytest.raises(HelmError, match="--cascade=orphan"):
        release.render(f"{installed},{change}")


def test_the_same_size_in_another_unit_is_no_change(release):
    release.apply("dropIn=true")
    assert "storage: 2048Mi" in release.render("dropIn=true,persistence.size=2048Mi")


def test_pods_without_their_stateful_set_get_the_same_checks(release):
    larger = "dropIn=true,resources.limits.memory=2Gi,persistence.size=4Gi"
    release.apply("dropIn=true")
    release.orphan_pods(claims="2Gi")
    with pytest.raises(HelmError, match="state-grapevine-0 has 2Gi, too little"):
        release.render(larger)
    with pytest.raises(HelmError, match="a running release cannot change"):
        release.render("persistence.size=4Gi")
    assert "pre-upgrade" in release.render("dropIn=true,resources.limits.memory=512Mi")

    release.apply("dropIn=true,persistence.size=4Gi")  # to replace the volumes
    with pytest.raises(HelmError, match="too little"):
        release.render(larger)
    release.set_claims("4Gi")
    assert "storage: 4Gi" in release.render(larger)


def test_memory_cannot_outgrow_the_volumes(release):
    release.apply("dropIn=true,persistence.size=2Gi")
    release.set_claims("2Gi")
    assert "memory: 2Gi" in release.render("dropIn=true,persistence.size=2Gi,resources.limits.memory=2Gi")
    with pytest.raises(HelmError, match="too little"):
        release.render("dropIn=true,persistence.size=2Gi,resources.limits.memory=16Gi")


@pytest.mark.parametrize(
    ("values", "size"),
    [
        ("shards=1", "2Gi"),
        ("resources.limits.memory=8Gi", "14Gi"),
        ("maxmemory=900mb,resources.limits.memory=8Gi", "3Gi"),
        ("tiering.size=10Gi", "23Gi"),
        ("config.value-compression=yes", "7Gi"),
        ("persistence.enabled=false,resources.limits.memory=8Gi", "7Gi"),
    ],
)
def test_a_new_volume_fits_its_snapshots(release, values, size):
    release.apply(values)
    assert release.nodes()["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"] == {
        "storage": size
    }


def test_an_installed_volume_stays_unless_the_last_copy_outgrows_it(release):
    release.apply("resources.limits.memory=2Gi,persistence.size=2Gi")  # as 0.13 has sized it
    for memory in ("512Mi", "2Gi", "2200Mi"):
        assert "storage: 2Gi" in release.render(f"resources.limits.memory={memory}")
    with pytest.raises(HelmError, match="installed: 2Gi, wanted: 7Gi"):
        release.render("resources.limits.memory=4Gi")


def test_more_memory_does_not_end_the_snapshots_unasked(release):
    release.apply("shards=1")
    with pytest.raises(HelmError, match="installed: 2Gi, wanted: 4Gi"):
        release.render("resources.limits.memory=2Gi")
    with pytest.raises(HelmError, match="installed: 2Gi, wanted: 4Gi"):
        release.render("tiering.size=1Gi")

    rendered = release.render("resources.limits.memory=2Gi,persistence.enabled=false")
    assert "storage: 2Gi" in rendered
    assert 'save ""' in rendered


def test_a_release_with_the_former_size_can_be_upgraded(release):
    release.apply("persistence.size=128Mi")
    assert "storage: 2Gi" not in release.render("shards=3")


def test_forgotten_values_of_a_drop_in_are_named_first(release):
    release.apply("dropIn=true,persistence.size=4Gi,persistence.storageClass=fast")
    with pytest.raises(HelmError, match=r"dropIn=true.*repeat its values") as refusal:
        release.render("image.tag=next")
    assert "delete" not in str(refusal.value)


@pytest.mark.parametrize(
    "backups",
    [
        "backups.target=s3://a-bucket/cache",
        "config.snapshot-target=s3://a-bucket/cache,config.snapshot-retention-limit=7",
    ],
)
def test_an_upgrade_stops_the_backups_only_on_request(release, backups):
    release.apply(backups)
    with pytest.raises(HelmError, match="would stop the backups"):
        release.render("image.tag=next")
    assert "s3://a-bucket/cache" in release.render(f"{backups},image.tag=next")

    assert "snapshot-target" not in release.apply("backups.target=")
    assert "grapevine:next" in release.render("image.tag=next")


def test_an_upgrade_stops_the_persistence_only_on_request(release):
    release.apply("persistence.enabled=true")
    with pytest.raises(HelmError, match="would stop the persistence"):
        release.render("image.tag=next")

    assert "--set=save=" not in release.apply("persistence.enabled=false")
    assert "grapevine:next" in release.render("image.tag=next")


def test_persistence_cannot_begin_on_volumes_without_room(release):
    release.apply("shards=1")
    release.orphan_pods(claims="128Mi")
    with pytest.raises(HelmError, match="too little"):
        release.render("shards=1,persistence.enabled=true")


@pytest.mark.parametrize("is_of_0_10", [False, True])
def test_what_a_post_renderer_adds_to_a_claim_is_no_change(release, is_of_0_10):
    release.apply("dropIn=true")
    release.nodes()["spec"]["volumeClaimTemplates"][0]["metadata"]["labels"] = {"team": "shop"}
    if is_of_0_10:
        del release.nodes()["metadata"]["annotations"]
    assert "maxclients 99" in release.render("dropIn=true,config.maxclients=99")
    with pytest.raises(HelmError, match="--cascade=orphan"):
        release.render("dropIn=true,persistence.size=4Gi")


def test_plain_manifests_have_no_pod_that_a_second_apply_could_not_change():
    assert "\nkind: Pod\n" not in render("--skip-tests")


def test_no_failed_pod_of_a_hook_stays(release):
    def hooks():
        pods = (
            each for each in yaml.safe_load_all(release.render("shards=2")) if each and each["kind"] == "Pod"
        )
        return {
            (each["metadata"]["name"], each["metadata"]["annotations"]["helm.sh/hook"]): each for each in pods
        }

    release.apply("shards=3")
    before = hooks()
    release.leave_pod("grapevine-fit-rollback", "Failed")
    release.leave_pod("grapevine-test", "Running")
    after = hooks()

    assert after.keys() - before.keys() == {("grapevine-fit-rollback", "post-upgrade")}
    assert all(
        "hook-failed" in each["metadata"]["annotations"]["helm.sh/hook-delete-policy"]
        for each in after.values()
    )
