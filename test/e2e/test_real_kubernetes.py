"""Follows docs/kubernetes.md on a cluster with one node, with the images of `make dist`.

Everything is real except the sidecar csi-attacher, whose calls the class Attacher makes.
"""
import contextlib
import json
import os
import ssl
import threading
import urllib.request

import pytest

from harness import system
from harness.containers import ROOT, Namespaces, artifact, guide, previous_release
from harness.kubernetes import TOOLS, CsiError, call, capability
from harness.s3 import ACCESS_KEY, SECRET_KEY, start_test_server
from harness.sandbox import ANY_FAILURE
from harness.util import retry, wait_until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

REGISTRY = "registry.example.org"
TIMEOUT = 400  # seconds
IDLE = ["sh", "-c", "trap exit TERM; sleep infinity & wait", "sh"]
DRIVER_ROLLOUT = "kubectl -n curvefs rollout status daemonset/curvefs-csi-node deploy/curvefs-csi-controller"
SIDECARS = {"provisioner": ["csi-provisioner"], "resizer": ["csi-resizer"], "snapshotter": ["csi-snapshotter"],
            "registrar": ["csi-node-driver-registrar"], "attacher": IDLE}


class Attacher(threading.Thread):
    """Serves VolumeAttachments with the permissions of the chart's service account."""

    def __init__(self, box):
        super().__init__(daemon=True)
        self.box, self.stopping = box, threading.Event()
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(
            context=ssl.create_default_context(cafile=box / "api.pem")))
        box.defer(self.stopping.set)

    def api(self, path, patch=None):
        request = urllib.request.Request(
            "https://10.9.0.1:6443" + path, patch and json.dumps(patch).encode(), method="PATCH" if patch else "GET",
            headers={"Authorization": "Bearer admin", "Content-Type": "application/merge-patch+json",
                     "Impersonate-User": "system:serviceaccount:curvefs:curvefs-csi-controller"})
        return json.load(self.opener.open(request))

    def serve(self, attachment):
        path = "/apis/storage.k8s.io/v1/volumeattachments/" + attachment["metadata"]["name"]
        volume = self.api("/api/v1/persistentvolumes/" + attachment["spec"]["source"]["persistentVolumeName"])["spec"]
        ids = {"volume_id": volume["csi"]["volumeHandle"],
               "node_id": self.api("/apis/storage.k8s.io/v1/csinodes/node")["spec"]["drivers"][0]["nodeID"]}
        socket = self.box / "csi.sock"  # The real path is too long for a socket address.
        socket.unlink(missing_ok=True)
        socket.symlink_to(max(self.box.path.glob("node/var/lib/kubelet/pods/*/volumes/*empty-dir/socket/csi.sock"),
                              key=os.path.getmtime))
        if "deletionTimestamp" in attachment["metadata"]:
            call(socket, "Controller", "ControllerUnpublishVolume", **ids)
            self.api(path, {"metadata": {"finalizers": None}})
            return
        self.api(path, {"metadata": {"finalizers": ["example.org/attacher"]}})
        mode = "MULTI_NODE_READER_ONLY" if volume["accessModes"] == ["ReadOnlyMany"] else "MULTI_NODE_MULTI_WRITER"
        reply = call(socket, "Controller", "ControllerPublishVolume", **ids, volume_context=volume["csi"]["volumeAttributes"],
                     volume_capability=capability(mode, volume.get("mountOptions", [])))
        self.api(path + "/status", {"status": {"attached": True, "attachmentMetadata": reply.get("publish_context")}})

    def run(self):
        while not self.stopping.wait(0.5):
            try:
                for attachment in self.api("/apis/storage.k8s.io/v1/volumeattachments")["items"]:
                    if "deletionTimestamp" in attachment["metadata"] or not attachment["status"]["attached"]:
                        self.serve(attachment)
            except (OSError, ValueError, TypeError, CsiError) as error:  # A pod of the driver may be restarting.
                print("the attacher retries:", error)


class Cluster:
    ADMIN = "curvefs-0"  # where commands run

    def __init__(self, box, root=ROOT):
        """`root` is the checkout whose charts, images and guide are used."""
        self.box, self.root = box, root
        box.env.update(PATH=f"{TOOLS}/conda/bin:{os.environ['PATH']}", KUBECONFIG=box / "kubeconfig", HOME=box.path,
                       no_proxy="*")
        (box / "deploy").symlink_to(root / "deploy")
        self.node = Namespaces(box, "node")
        self.node.network = "/proc/self/ns/net"
        self.node.start('exec "$1"', ROOT / "test/kubernetes/node.sh")

    def shell(self, script, **options):
        prelude = f'curvefs() {{ kubectl -n curvefs exec {self.ADMIN} -- curvefs "$@"; }}\n'
        return self.box.run("bash", "-eo", "pipefail", "-c", prelude + script, timeout=TIMEOUT, **options).stdout

    def eventually(self, script):
        return wait_until(lambda: [self.shell(script)], f"`{script}` succeeds", TIMEOUT, AssertionError, interval=3)[0]

    def apply(self, kind, name, spec, namespace="default"):
        self.shell(f"kubectl -n {namespace} apply -f -",
                   input=json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))

    def load_images(self):
        base = artifact("curvefs-[0-9]*-x86_64.oci.tar")
        self.shell(f"""mkdir tools; tar -C tools -xf {base}
                       tar -cf layer.tar --transform s,^,usr/bin/, -C {TOOLS}/sidecars $(ls {TOOLS}/sidecars | grep ^csi)
                       umoci raw add-layer --image tools:$(umoci list --layout tools) --tag sidecars layer.tar""")
        for tag, command in {**SIDECARS, "pause": IDLE}.items():
            self.box.run("umoci", "config", "--image", "tools:sidecars", "--tag", tag,
                         *(f"--config.entrypoint={word}" for word in command))
        self.shell("tar -C tools -cf tools.tar .")
        self.node.shell(f"ctr -n k8s.io images import --base-name {REGISTRY}/tools {self.box / 'tools.tar'}")
        self.load_release(self.root, REGISTRY)

    def load_release(self, root, prefix):
        for name in "curvefs", "curvefs-csi":
            path = artifact(f"{name}-[0-9]*-x86_64.oci.tar", root)
            self.node.shell(f"ctr -n k8s.io images import --base-name {prefix}/{name} {path}")

    def install_servers(self):
        self.shell(guide("kubernetes.md", "helm install curvefs ").rstrip() + " --set topologyKey=none"
                   " --set resources.requests.cpu=100m")
        self.eventually("curvefs status")
        self.shell(guide("kubernetes.md", "server invite --expires"))

    def install(self):
        self.load_images()
        self.eventually("kubectl wait node/node --for condition=Ready")
        s3 = start_test_server(self.box, "--bucket", "my-bucket", region="us-east-1")
        self.box.spawn("socat", "TCP-LISTEN:9000,bind=10.9.0.1,fork,backlog=100", s3.endpoint.replace("http://", "TCP:"))
        self.box.write("s3.env", f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n")
        any_node = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}
        for i in range(6):
            self.apply("PersistentVolume", f"disk{i}", {
                "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "nodeAffinity": {"required": any_node},
                "local": {"path": str(self.box.mkdir(f"disk{i}"))}})
        self.shell(f"kubectl apply -f {TOOLS}/snapshot-resources")
        self.box.spawn(TOOLS / "sidecars/snapshot-controller", "--kubeconfig=kubeconfig", log="snapshot-controller")

        self.install_servers()
        self.await_health()
        self.shell(guide("kubernetes.md", "fs create k8s", self.root).replace("https://s3.example.org", "http://10.9.0.1:9000"))
        self.box.write("csi-values.yaml", guide("kubernetes.md", "storageClasses:", self.root) + "snapshots: {enabled: true}\nsidecars: "
                       + json.dumps({name: f"{REGISTRY}/tools:{name}" for name in SIDECARS}))
        self.shell(guide("kubernetes.md", "helm install curvefs-csi", self.root))
        Attacher(self.box).start()

    def await_health(self):
        self.eventually("curvefs status | grep -c '3 of 3 up' | grep 2")

    def report(self):
        print(self.shell("""kubectl get -A pods,pvc,volumeattachments; kubectl events -A --types Warning | tail -n 30
                            tail -n 15 node/var/log/pods/*/*/*.log | cut -c -400""", code=None))


class FirstReleaseCluster(Cluster):
    """It has a pod for each server."""
    ADMIN = "deploy/curvefs-admin"

    def install_servers(self):
        self.shell(f"PATH={self.root}/build/x86_64:$PATH\n" + guide("kubernetes.md", "make_secrets.sh", self.root).rstrip()
                   + f" --set topologyKey=none --set etcd.image={REGISTRY}/tools:sidecars --set metaserver.resources.requests.cpu=100m")


class Tenant:
    """A namespace with the claim "shared" of the guide. Its pods run without privileges, and mount a claim at /data."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name
        cluster.shell(f"kubectl create namespace {name}")
        self.kubectl("apply -f -", input=guide("kubernetes.md", "name: shared"))

    def kubectl(self, arguments, **options):
        return self.cluster.shell(f"kubectl -n {self.name} {arguments}", **options)

    def start(self, pod, claim="shared", read_only=False, command=IDLE):
        retry(lambda: self.cluster.apply("Pod", pod, namespace=self.name, spec={
            "restartPolicy": "Never", "securityContext": {"runAsUser": 1000, "fsGroup": 1000},
            "containers": [{"name": "main", "image": f"{REGISTRY}/tools:pause", "command": command,
                            "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim, "readOnly": read_only}}],
        }), "the namespace has its service account")
        self.kubectl(f"wait pod/{pod} --for condition=Ready --timeout 3m")

    def run(self, pod, script, **options):
        return self.kubectl(f"exec -i {pod} -- sh -e", input=script, **options)

    @contextlib.contextmanager
    def writing(self):
        """Runs a pod that exits at any error, and yields a function that waits for its progress. Then checks its data."""
        self.start("writer", command=["bash", "-ec", """exec >/data/log
            until [ -e /data/stop ]; do echo $((++n)); sync /data/log; sleep 0.1; done; echo $n >/data/count"""])

        def await_progress():
            before = self.run("writer", "wc -l </data/log")
            wait_until(lambda: self.run("writer", "wc -l </data/log") != before, "the writer continues")

        yield await_progress
        self.start("checker")
        self.run("checker", "touch /data/stop")
        self.kubectl("wait pod/writer --for jsonpath={.status.phase}=Succeeded")
        self.run("checker", '[ "$(seq $(cat /data/count))" = "$(cat /data/log)" ]')

    def volume(self):
        return self.kubectl("get pvc shared -o jsonpath={.spec.volumeName}")


@pytest.fixture(scope="module")
def installed_cluster(module_box):
    with system.new_network():
        cluster = Cluster(module_box)
        try:
            cluster.install()
        except AssertionError:
            cluster.report()
            raise
        yield cluster


@pytest.fixture
def cluster(installed_cluster):
    yield installed_cluster
    installed_cluster.report()  # pytest shows this after a failure.


def test_charts_of_the_first_release_are_upgraded_under_a_writer(box):
    """This test comes first, so that only one Kubernetes runs at a time."""
    with system.new_network(), contextlib.ExitStack() as stack:
        cluster = FirstReleaseCluster(box, previous_release())
        stack.callback(cluster.report)
        cluster.install()
        cluster.load_release(ROOT, f"{REGISTRY}/next")
        tag = box.run(ROOT / "scripts/version.sh").stdout.strip()

        def upgrade(name, root, more, **options):
            cluster.shell(f"helm upgrade {name} {root}/deploy/helm/{name} -n curvefs {more}"
                          f" --set image.repository={REGISTRY}/next/{name} --set image.tag={tag}", **options)

        with Tenant(cluster, "writers").writing() as await_progress:
            upgrade("curvefs", ROOT, "", code=ANY_FAILURE, says="keep the chart of version 0.1.0")
            upgrade("curvefs", cluster.root, "--reuse-values")
            cluster.shell("kubectl -n curvefs rollout status statefulset/curvefs-{mds,metaserver} deploy/curvefs-admin")
            cluster.await_health()
            await_progress()
            box.write("mds.yaml", guide("kubernetes.md", "mds: curvefs-mds-0"))
            upgrade("curvefs-csi", ROOT, "-f csi-values.yaml -f mds.yaml")
            cluster.shell(DRIVER_ROLLOUT)
            await_progress()
        cluster.shell("kubectl -n writers delete pods --all; kubectl -n curvefs delete pod -l app.kubernetes.io/component=mounter")
        with Tenant(cluster, "later").writing() as await_progress:
            await_progress()


def test_volume_is_shared_expanded_restored_and_deleted(cluster):
    tenant = Tenant(cluster, "lifecycle")
    for pod in "a", "b":
        tenant.start(pod)
        tenant.run(pod, f"echo {pod} >>/data/names; head -c 3M /dev/urandom >/data/{pod}; md5sum /data/{pod} >>/data/sums")
    assert tenant.run("a", "md5sum --quiet -c /data/sums; cat /data/names") == "a\nb\n"

    tenant.run("a", "df -h --output=size /data | grep 10G")
    tenant.kubectl("apply -f -", input=guide("kubernetes.md", "name: shared").replace("10Gi", "15Gi"))
    tenant.kubectl("wait pvc/shared --for jsonpath={.status.capacity.storage}=15Gi --timeout 3m")
    retry(lambda: tenant.run("a", "df -h --output=size /data | grep 15G"), "the pod sees the new size")

    tenant.kubectl("apply -f -", input=guide("kubernetes.md", "kind: VolumeSnapshot").replace("10Gi", "15Gi"))
    tenant.kubectl("wait volumesnapshot/monday --for jsonpath={.status.readyToUse}=true --timeout 3m")
    tenant.run("a", "rm /data/a; echo later >>/data/names")
    tenant.start("c", "restored")
    assert tenant.run("c", "md5sum --quiet -c /data/sums; cat /data/names") == "a\nb\n"

    volume = tenant.volume()
    assert volume in cluster.shell("curvefs fs token list k8s")
    tenant.kubectl("delete pods,pvc,volumesnapshots --all")
    cluster.eventually("! kubectl get pv,volumesnapshotcontents | grep lifecycle")
    assert volume not in cluster.shell("curvefs fs token list k8s")
    assert volume not in cluster.shell("kubectl -n curvefs exec deploy/curvefs-csi-controller -- ls -R /run/curvefs/mounts")


def test_read_only_volume_refuses_writes(cluster):
    tenant = Tenant(cluster, "readers")
    tenant.start("reader", read_only=True)
    tenant.start("writer")
    tenant.run("writer", "echo text >/data/file")
    assert tenant.run("reader", "cat /data/file") == "text\n"
    for change in "echo more >>/data/file", "touch /data/new", "rm -f /data/file":
        tenant.run("reader", change, code=ANY_FAILURE, says="Read-only")


def test_namespace_cannot_reach_the_volume_of_another(cluster):
    owner, intruder = Tenant(cluster, "owner"), Tenant(cluster, "intruder")
    owner.start("pod")
    owner.run("pod", "echo secret >/data/secret")
    intruder.start("pod")
    assert "secret" not in intruder.run("pod", "ls -aR /data /data/.snapshots /data/.trash || true")
    assert "cfs_" not in intruder.run("pod", "cat /proc/mounts /data/.curvefs.config || true")
    cluster.apply("PersistentVolumeClaim", "stolen", namespace="intruder", spec={
        "volumeName": owner.volume(), "storageClassName": "curvefs", "accessModes": ["ReadWriteMany"],
        "resources": {"requests": {"storage": "10Gi"}}})
    cluster.eventually("kubectl -n intruder events | grep 'already bound'")
    cluster.apply("Pod", "inline", namespace="intruder", spec={
        "containers": [{"name": "main", "image": f"{REGISTRY}/tools:pause", "volumeMounts": [{"name": "all", "mountPath": "/data"}]}],
        "volumes": [{"name": "all", "csi": {"driver": "csi.curvefs.io", "volumeAttributes": {"fileSystem": "k8s"}}}]})
    cluster.eventually("kubectl -n intruder events | grep 'Ephemeral.*not supported'")
    # A pod reaches the servers over the network, but has no certificate.
    mds = "curvefs-0.curvefs.curvefs.svc.cluster.local"
    intruder.run("pod", f"bash -c ': </dev/tcp/{mds}/8300'; ! curvefs fs list --mds {mds}:8300")


def test_writer_sees_no_error_while_pods_of_curvefs_are_replaced(cluster):
    with Tenant(cluster, "writers").writing() as await_progress:
        cluster.shell(f"kubectl -n curvefs delete pod -l app.kubernetes.io/component=node; {DRIVER_ROLLOUT}")
        await_progress()
        cluster.node.shell(f"ctr -n k8s.io images tag $(ctr -n k8s.io images ls -q | grep curvefs-csi:) {REGISTRY}/curvefs-csi:next")
        cluster.shell(f"helm upgrade curvefs-csi deploy/helm/curvefs-csi -n curvefs -f csi-values.yaml --set image.tag=next; {DRIVER_ROLLOUT}")
        await_progress()
        # In the end, every server has a new IP address.
        for i in range(3):
            cluster.node.shell(f"kill -KILL $(pgrep -f '^/usr/bin/curvefs-metaserver .*zone curvefs-{i}')")
            cluster.shell(f"kubectl -n curvefs delete pod curvefs-{i}")
            await_progress()
            cluster.eventually(f"kubectl -n curvefs wait pod curvefs-{i} --for condition=Ready")
            cluster.await_health()
