"""Static checks of the Helm charts and of the manifests in docs/kubernetes.md."""
import json
import re

import pytest

from harness.kubernetes import CHARTS, ROOT, TOOLS, helm, parse_manifests, render
from harness.sandbox import ANY_FAILURE

pytestmark = pytest.mark.kubernetes

DATA_STORE = {"envFrom": [{"secretRef": {"name": "s3"}}], "volumeMounts": [{"name": "store", "mountPath": "/store"}],
              "volumes": [{"name": "store", "nfs": {"server": "filer", "path": "/store"}}]}
COMMON = {"dataStore": DATA_STORE, "imagePullSecrets": [{"name": "registry"}]}
CUSTOM_VALUES = {
    "curvefs": {**COMMON, "nodeSelector": {"storage": "true"}, "tolerations": [{"operator": "Exists"}],
                "replicas": 5, "storageClassName": "fast", "updateStrategy": "OnDelete",
                "options": {"offline-after": "30m", "meta-engine": "rocksdb", "loops": 2}},
    "curvefs-csi": {**COMMON, "mds": "a:8300,b:8300", "snapshots": {"enabled": True}, "storageClasses": [
        {"name": "a", "fileSystem": "1"},
        {"name": "b", "fileSystem": "1", "inodes": 10_000_000, "reclaimPolicy": "Retain", "mountOptions": ["noatime"]}],
        "cacheGroups": [{"name": "gpu", "fileSystem": "1", "tokenSecret": "t", "hostPath": "/nvme", "size": "1TiB"}]},
}


def validate(box, manifests, **options):
    """Checks the objects against the schemas of the oldest supported Kubernetes and of a recent one."""
    # The snapshot resources are custom resources, whose schemas are not part of Kubernetes.
    text = "\n---\n".join(json.dumps(item) for (kind, _), item in manifests.items() if "Snapshot" not in kind)
    result = box.run(TOOLS / "venv/bin/kubernetes-validate", "--strict", "-k", "1.27", "-k", "1.37",
                     box.write("manifests.yaml", text), **options)
    assert "WARN" not in result.output  # A kind without a schema causes only a warning.


@pytest.mark.parametrize("custom", [False, True], ids=["defaults", "custom"])
@pytest.mark.parametrize("chart", CUSTOM_VALUES)
def test_chart_passes_lint_and_matches_the_schemas(box, chart, custom):
    values = CUSTOM_VALUES[chart] if custom else {}
    helm(box, "lint", "--strict", CHARTS / chart, values=values)
    manifests = render(box, chart, values)
    validate(box, manifests)
    for (kind, _), item in manifests.items():
        if kind in ("StatefulSet", "Deployment", "DaemonSet"):
            pod = item["spec"]["template"]
            assert item["spec"]["selector"]["matchLabels"] == pod["metadata"]["labels"]
            volumes = {volume["name"] for volume in pod["spec"]["volumes"]}
            volumes |= {claim["metadata"]["name"] for claim in item["spec"].get("volumeClaimTemplates", [])}
            assert volumes == {mount["name"] for c in pod["spec"]["containers"] for mount in c["volumeMounts"]}
        if kind == "StatefulSet":
            name = item["spec"]["serviceName"]
            assert manifests["Service", name]["spec"]["selector"] == pod["metadata"]["labels"]
            assert manifests["PodDisruptionBudget", name]["spec"]["selector"] == item["spec"]["selector"]


def test_validation_detects_an_unknown_field(box):
    driver = render(box, "curvefs-csi", {})["CSIDriver", "csi.curvefs.io"]
    driver["spec"]["attachRequierd"] = True
    validate(box, {("CSIDriver", ""): driver}, code=ANY_FAILURE, says="attachRequierd")


def test_storage_class_has_its_values(box):
    manifests = render(box, "curvefs-csi", CUSTOM_VALUES["curvefs-csi"])
    item = manifests["StorageClass", "b"]
    assert item["parameters"] == {"fileSystem": "1", "inodes": "10000000"}
    assert (item["reclaimPolicy"], item["mountOptions"]) == ("Retain", ["noatime"])
    assert manifests["VolumeSnapshotClass", "curvefs"]["driver"] == item["provisioner"]


def test_invalid_values_are_rejected(box):
    for chart, values, field in (("curvefs", {"replicas": 0}, "replicas"),
                                 ("curvefs", {"image": {"repository": ""}}, "repository"),
                                 ("curvefs-csi", {"storageClasses": [{"name": "a"}]}, "fileSystem")):
        helm(box, "template", CHARTS / chart, values=values, code=ANY_FAILURE, says=field)


def test_charts_have_the_version_of_the_programs(box):
    version = box.curvefs("--version").stdout.split()[1]
    for chart in CUSTOM_VALUES:
        assert f"appVersion: {version}\n" in (CHARTS / chart / "Chart.yaml").read_text()


def test_documented_manifests_match_the_schemas(box):
    blocks = re.findall(r"```yaml\n(apiVersion.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.DOTALL)
    assert blocks
    validate(box, parse_manifests("---\n".join(blocks)))
