"""The CSI driver on a cluster with three partitions and S3. Both run from the rendered charts (harness/kubernetes.py)."""
import concurrent.futures
import contextlib
import errno
import fcntl
import json
import os
import re
import shutil
import signal
import xml.etree.ElementTree as xml

import pytest

from harness import system
from harness.filesystem import counter_at
from harness.kubernetes import (NODE_ADDRESS, TOOLS, Attachment, Controller, CsiError, Kubernetes, Node, Pod, capability,
                                render)
from harness.s3 import start_test_server
from harness.util import (GUEST, MIB, OPERATION_FAILED, create_empty_files, describe_tree, fill_tree, has_data, opened,
                          raises_errno, require_fuse, require_programs, retry, total_space, wait_until, write_synced)

pytestmark = pytest.mark.kubernetes

FS = "k8s"
CSI_VALUES = {"storageClasses": [{"name": "curvefs", "fileSystem": FS}]}


class Site:
    """Follows the installation steps of docs/kubernetes.md, with two nodes."""

    def __init__(self, box):
        self.box, self.kubernetes = box, Kubernetes(box)
        s3 = start_test_server(box)
        box.spawn("socat", f"TCP-LISTEN:9000,bind={NODE_ADDRESS},fork,backlog=100", s3.endpoint.replace("http://", "TCP:"))
        secrets = self.kubernetes.secrets
        secrets["s3"] = {name: value.encode() for name, value in s3.env.items()}
        manifests = render(box, "curvefs", {"dataStore": {"envFrom": [{"secretRef": {"name": "s3"}}]}})
        self.servers = [pod.start() for pod in self.kubernetes.pods(manifests["StatefulSet", "curvefs"])]
        self.admin = self.servers[0]
        self.admin.wait_until_ready()
        secrets["curvefs-hosts"] = self.invitation("server", "invite", "--expires", 0)
        for pod in self.servers:
            pod.volume("secrets")
            pod.wait_until_ready()
        self.wait_until_healthy()
        self.curvefs("fs", "create", FS, "--data", f"s3://bucket/{FS}", "--partitions", 3,
                     *(str(word).replace(s3.endpoint, f"http://{NODE_ADDRESS}:9000") for word in s3.options))
        secrets["curvefs-admin"] = self.invitation("server", "invite", "--admin", "--expires", 0) | {"token.key": os.urandom(32).hex().encode()}
        secrets["curvefs-client"] = self.invitation("fs", "invite", FS, "--read-only", "--subdir", "/none")
        self.curvefs("fs", "keys", "set", FS, "--read-only")
        self.controller = Controller(self.kubernetes, render(box, "curvefs-csi", CSI_VALUES))
        self.nodes = [Node(self.kubernetes, self.controller, name, CSI_VALUES) for name in ("a", "b")]

    def curvefs(self, *args):
        return json.loads(self.admin.run("curvefs", *args, "--json").stdout)

    def invitation(self, *command):
        return {"invitation": self.curvefs(*command)["invitation"].encode()}

    def wait_until_healthy(self):
        retry(lambda: self.admin.run("curvefs", "status", says=r"metaservers +3 of 3 up"), "the cluster is healthy")

    def tokens(self, volume):
        """Returns the IDs of a volume's tokens."""
        return [row["id"] for row in self.curvefs("fs", "token", "list", FS) if row["subdir"] == data_dir(volume)]

    def forks(self, *volumes):
        """Returns the names of the forks that were created for the volumes."""
        prefixes = tuple(f"csi-{volume.split('/')[-1]}-" for volume in volumes)
        return [row["name"] for row in self.curvefs("fork", "list", FS) if row["name"].startswith(prefixes)]

    def restart_controller(self, signal_number=signal.SIGKILL):
        code = self.controller.pod.stop(signal_number)
        self.controller.pod.start()
        return code


def data_dir(volume):
    return f"/csi{volume.removeprefix(FS)}/data"


@pytest.fixture(scope="module")
def site(module_box):
    require_fuse()
    require_programs("etcd", "ip", "socat", "setpriv")
    system.require_private_mounts()
    with system.new_network():
        yield Site(module_box)


@pytest.fixture
def controller(site):
    return site.controller


@pytest.fixture
def attach(site):
    """Attaches a volume to a node until the test ends."""
    with contextlib.ExitStack() as stack:
        yield lambda volume, node=0, **options: stack.enter_context(
            contextlib.closing(Attachment(site.nodes[node], volume, **options)))


@pytest.fixture
def use(attach):
    """Returns the path at which a new pod sees a volume."""
    return lambda *args, **options: attach(*args, **options).stage().publish()


@pytest.fixture
def static(site):
    """Creates a token, and returns the fields that the kubelet sends for a static volume with it."""
    def make_fields(*token_options, **attributes):
        token = site.curvefs("fs", "token", "create", FS, *token_options)["token"]
        return {"volume_context": {"fileSystem": FS, **attributes}, "secrets": {"token": token}}
    return make_fields


@pytest.fixture
def root(use, static):
    """A mount of the whole file system."""
    return use("root", **static())


def token_of(attachment):
    """Reads the token from the mount's processes, as root on the node can."""
    environments = (system.read_proc(pid, "environ") for pid in system.all_pids()
                    if {"mount", str(attachment.staging)} <= set(system.command_line_of(pid)))
    return re.search(rb"CURVEFS_TOKEN=(cfs_\w+)", b"".join(environments))[1].decode()


def test_csi_sanity(site, controller):
    node, report = site.nodes[0], site.box / "sanity.xml"
    site.box.run(TOOLS / "csi-sanity", "--csi.endpoint", f"unix://{node.socket}", "--csi.controllerendpoint",
                 f"unix://{controller.socket}", "--csi.mountdir", node.dir / "target", "--csi.stagingdir",
                 node.dir / "staging", "--csi.testvolumeparameters",
                 site.box.write("parameters.yaml", json.dumps(controller.parameters)), "--ginkgo.junit-report", report,
                 "--ginkgo.no-color", timeout=280)
    # csi-sanity skips the cases of the capabilities that a driver does not announce.
    passed = [case.get("name") for case in xml.parse(report).iter("testcase") if case.get("status") == "passed"]
    assert sum(name.startswith("[It]") for name in passed) == 60


def test_pods_of_any_user_share_a_volume_across_nodes(box, controller, use):
    volume = controller.create()
    here, there = use(volume), use(volume, node=1)
    assert os.listdir(here) == []
    data = os.urandom(3 * MIB)
    box.call_as_user(GUEST, write_synced, here / "file", data)
    assert has_data(there / "file", data)
    with opened(here / "file") as holder, opened(there / "file") as waiter:
        fcntl.lockf(holder, fcntl.LOCK_EX)
        with raises_errno(errno.EAGAIN):
            fcntl.lockf(waiter, fcntl.LOCK_EX | fcntl.LOCK_NB)
    # The kubelet does this for a pod with an fsGroup.
    os.chown(there, -1, 2000)
    os.chmod(there, 0o2770)
    assert (os.stat(here).st_gid, os.stat(here).st_mode & 0o7777) == (2000, 0o2770)


@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "upgrade"])
def test_open_file_survives_a_restart_of_the_driver(site, controller, attach, use, signal_number):
    node, volume = site.nodes[0], controller.create()
    attachment = attach(volume).stage()
    path = attachment.publish()
    with opened(path / "file") as fd:
        os.write(fd, b"before ")
        codes = [node.plugin.stop(signal_number), site.restart_controller(signal_number)]
        assert signal_number == signal.SIGKILL or codes == [0, 0]
        os.write(fd, b"during ")
        node.plugin.start()
        assert node.call("NodeGetInfo")["node_id"] == node.id
        assert attachment.stage().publish() == path and len(system.mounts_at(path)) == 1
        os.write(fd, b"after")
        os.fsync(fd)
    assert (use(volume, node=1) / "file").read_bytes() == b"before during after"
    assert len(site.tokens(volume)) == 1


def test_pod_retains_its_mount_after_a_crash_of_the_client(controller, attach):
    attachment = attach(controller.create()).stage()
    path = attachment.publish()
    write_synced(path / "file", b"data")
    processes = [pid for pid in system.all_pids() if {"mount", str(attachment.staging)} <= set(system.command_line_of(pid))]
    [supervisor] = [pid for pid in processes if system.parent_of(pid) not in processes]
    [client] = [pid for pid in processes if system.parent_of(pid) == supervisor]
    with opened(path / "file", os.O_RDONLY) as fd:
        system.kill_and_wait(client)
        retry(lambda: write_synced(path / "new", b"more"), "the mount accepts writes again")
        assert os.read(fd, 10) == b"data"
    assert (attachment.publish("second") / "new").read_bytes() == b"more"


@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "shutdown"])
def test_new_pods_work_after_a_restart_of_the_mounter(site, controller, attach, signal_number):
    node, attachment = site.nodes[1], attach(controller.create(), node=1).stage()
    old = attachment.publish("old")
    write_synced(old / "file", b"data")
    code = node.mounter.stop(signal_number)
    assert signal_number == signal.SIGKILL or code == 0
    with raises_errno(errno.ENOTCONN):
        os.statvfs(old)
    with pytest.raises(CsiError, match="UNAVAILABLE"):
        attachment.publish("new")
    node.start_mounter()
    assert (attachment.publish("new") / "file").read_bytes() == b"data"
    assert (attachment.publish("old") / "file").read_bytes() == b"data"


def test_quota_is_enforced_and_expansion_lifts_it(controller, attach):
    volume = controller.create(8 * MIB, inodes="100")
    attachment = attach(volume).stage()
    path = attachment.publish()
    write_synced(path / "first", bytes(6 * MIB))
    expected = {"BYTES": {"total": 8 * MIB, "used": 6 * MIB, "available": 2 * MIB},
                "INODES": {"total": 100, "used": 1, "available": 99}}
    wait_until(lambda: attachment.usage(path) == expected, lambda: f"the usage is exact: {attachment.usage(path)}")
    with raises_errno(errno.EDQUOT):
        write_synced(path / "second", bytes(12 * MIB))
    assert (path / "second").stat().st_size <= 2 * MIB
    (path / "second").unlink()

    for size in 32 * MIB, 16 * MIB:  # A volume never shrinks.
        reply = controller.call("ControllerExpandVolume", volume_id=volume, capacity_range={"required_bytes": size})
        assert reply == {"capacity_bytes": str(32 * MIB)}
    wait_until(lambda: total_space(path) == 32 * MIB, "the mount shows the new size")
    write_synced(path / "third", bytes(12 * MIB))
    with raises_errno(errno.EDQUOT):
        create_empty_files(path, 200)
    for file in path.iterdir():  # A full quota would make `curvefs status` fail in later tests.
        file.unlink()


def test_read_only_is_read_only(controller, attach):
    volume = controller.create()
    writer = attach(volume, volume_capability=capability(flags=["noexec"])).stage()
    write_synced(writer.publish("writer") / "file", b"data")
    reader = attach(volume, node=1, volume_capability=capability("MULTI_NODE_READER_ONLY")).stage()
    for path in writer.publish("reader", readonly=True), reader.publish(), reader.staging:
        assert (path / "file").read_bytes() == b"data"
        with raises_errno(errno.EROFS):
            (path / "new").touch()
    assert {"ro", "noexec", "nosuid", "nodev"} <= system.mounts_at(writer.dir / "reader")[0]
    with pytest.raises(CsiError, match="ALREADY_EXISTS"):
        writer.publish("reader", readonly=False)
    write_synced(writer.dir / "writer/new", b"data")


def test_token_reaches_only_its_volume(site, controller, attach, use):
    mine, other = controller.create(), controller.create()
    write_synced(use(other) / "secret", b"secret")
    attachment = attach(mine).stage()
    token = token_of(attachment)
    row = next(row for row in site.curvefs("fs", "token", "list", FS) if row["subdir"] == data_dir(mine))
    assert row["confined"]
    for subdir, message in (data_dir(other), "lookup of 'csi'"), ("../..", "must not contain"):
        with pytest.raises(CsiError, match=message):
            use("stolen", volume_context={"fileSystem": FS, "subdir": subdir}, secrets={"token": token})
    assert os.listdir(use("stolen", volume_context={"fileSystem": FS}, secrets={"token": token})) == []

    # The sealed token is useless for another volume and on another node.
    for thief in attach(other), attach(mine, node=1):
        thief.fields["publish_context"] = attachment.fields["publish_context"]
        with pytest.raises(CsiError, match="FAILED_PRECONDITION"):
            thief.stage()
    site.nodes[0].mounter.run("curvefs", "fs", "token", "create", FS, "--invitation", "/run/curvefs/secrets/invitation",
                              code=OPERATION_FAILED, says="certificate")


def test_tokens_are_not_disclosed(site, controller, attach, root):
    attachment = attach(controller.create()).stage()
    texts = [json.dumps(attachment.fields), *(path.read_text() for path in site.box.path.glob("*.log")),
             *(path.read_text() for path in root.glob("csi/volumes/*/record.json")),
             *(" ".join(system.command_line_of(pid)) for pid in site.box.running_pids())]
    pattern = re.compile("cfs_[0-9a-f]{64}")
    assert pattern.fullmatch(token_of(attachment)) and not any(map(pattern.search, texts))


def test_revoked_token_is_replaced_at_the_next_attachment(site, controller, attach, use):
    volume = controller.create()
    stale = attach(volume)
    site.curvefs("fs", "token", "revoke", FS, *site.tokens(volume))
    with pytest.raises(CsiError, match="token"):
        stale.stage()
    # A controller that crashed after creating a token leaves one like this.
    orphan = site.curvefs("fs", "token", "create", FS, "--subdir", data_dir(volume), "--comment",
                          f"CSI volume {volume.split('/')[-1]}")["id"]
    write_synced(use(volume) / "file", b"data")
    (current,) = site.tokens(volume)
    assert current != orphan


def test_clones_and_snapshots_have_the_content_of_their_moment(site, controller, use, root):
    volume = controller.create(40 * MIB)
    with contextlib.closing(Attachment(site.nodes[0], volume)) as source:
        path = source.stage().publish()
        fill_tree(path)
        first = describe_tree(path)
        snapshot = controller.call("CreateSnapshot", name="monday", source_volume_id=volume)["snapshot"]
        assert snapshot["ready_to_use"] and int(snapshot["size_bytes"]) == 40 * MIB
        (path / "d0/large").unlink()
        write_synced(path / "d1/small", b"changed")
        second = describe_tree(path)
        clone = use(controller.create(50 * MIB, source=volume), node=1)
        write_synced(path / "d1/large", b"later")
        assert describe_tree(path / ".snapshots/monday") == first
        site.box.curvefs("snapshot", "create", root / data_dir(volume)[1:] / "d1", "by-a-pod")
    controller.call("DeleteVolume", volume_id=volume)
    restored = use(controller.create(40 * MIB, source=snapshot["snapshot_id"]))
    controller.call("DeleteSnapshot", snapshot_id=snapshot["snapshot_id"])
    assert describe_tree(restored) == first and describe_tree(clone) == second
    assert (total_space(restored), total_space(clone)) == (40 * MIB, 50 * MIB)
    write_synced(restored / "d2/new", b"new")
    assert os.listdir(root / "csi/snapshots") == [] and not (root / data_dir(volume)[1:]).parent.exists()
    assert not [name for name in os.listdir(root / ".snapshots") if name.startswith("csi-")]


def test_concurrent_clones_succeed_without_retries(site, controller, use, root):
    volume = controller.create()
    write_synced(use(volume) / "file", b"data")
    with concurrent.futures.ThreadPoolExecutor(24) as pool:
        clones = set(pool.map(lambda i: controller.create(source=volume, name=f"parallel-{i // 2}"), range(24)))
    assert len(site.forks(*clones)) == len(clones) == 12
    assert [(use(clone) / "file").read_bytes() for clone in clones] == [b"data"] * 12
    assert not [name for name in os.listdir(root / ".snapshots") if name.startswith("csi-")]


@contextlib.contextmanager
def pod_with(site, volume):
    with contextlib.closing(Attachment(site.nodes[0], volume)) as attachment:
        yield attachment.stage().publish()


def take_snapshot(controller, volume, name):
    return controller.call("CreateSnapshot", name=name, source_volume_id=volume)["snapshot"]["snapshot_id"]


def test_fork_is_an_ordinary_volume_and_outlives_its_origins(site, controller, root):
    origin = controller.create(8 * MIB)
    with pod_with(site, origin) as path:
        write_synced(path / "file", b"origin")
        inode = (path / "file").stat().st_ino
    child = controller.create(8 * MIB, source=origin, name="child", inodes="100")
    assert controller.create(8 * MIB, source=origin, name="child", inodes="100") == child and len(site.forks(child)) == 1
    with pod_with(site, child) as path:
        assert os.listdir(path) == ["file"] and (path / "file").stat().st_ino == inode and os.statvfs(path).f_files == 100
        with raises_errno(errno.EDQUOT):
            write_synced(path / "large", bytes(12 * MIB))
        controller.call("ControllerExpandVolume", volume_id=child, capacity_range={"required_bytes": 32 * MIB})
        wait_until(lambda: total_space(path) == 32 * MIB, "the mount shows the new size")
        write_synced(path / "large", data := os.urandom(12 * MIB))
        snapshot = take_snapshot(controller, child, "of-a-fork")
        write_synced(path / "file", b"child")
        assert (path / ".snapshots/of-a-fork/file").read_bytes() == b"origin"
        site.box.curvefs("snapshot", "delete", path, "of-a-fork", code=OPERATION_FAILED)
    grandchild = controller.create(32 * MIB, source=child)
    for volume in origin, child, child:
        controller.call("DeleteVolume", volume_id=volume)
    assert not [row for row in site.curvefs("fs", "token", "list", *site.forks(child)) if row["subdir"] == "/data"]
    site.restart_controller()
    restored = controller.create(32 * MIB, source=snapshot)
    controller.call("DeleteSnapshot", snapshot_id=snapshot)
    assert len(site.forks(child, grandchild, restored)) == 3
    for volume, text in (grandchild, b"child"), (restored, b"origin"):
        with pod_with(site, volume) as path:
            assert (path / "file").read_bytes() == text and has_data(path / "large", data)
        controller.call("DeleteVolume", volume_id=volume)
    wait_until(lambda: not site.forks(child, grandchild, restored) and not list(root.glob("csi/forks/csi-child-*")),
               "the forks are deleted")
    assert not (root / "csi/volumes/child").exists()


def test_volume_is_a_clone_where_a_fork_is_impossible(site, controller):
    chain = [controller.create()]
    with pod_with(site, chain[0]) as path:
        write_synced(path / "file", b"first")
    for _ in range(9):
        chain.append(controller.create(source=chain[-1]))
    assert len(site.forks(*chain)) == 8 and not site.forks(chain[9])
    with pod_with(site, chain[9]) as path, pod_with(site, chain[8]) as source:
        assert (path / "file").read_bytes() == b"first" and total_space(path) == 64 * MIB
        write_synced(path / "file", b"clone")
        assert os.listdir(source) == ["file"] and (source / "file").read_bytes() == b"first"
    snapshot = take_snapshot(controller, chain[9], "of-a-clone")
    for volume in chain:
        controller.call("DeleteVolume", volume_id=volume)
    restored = controller.create(source=snapshot)
    controller.call("DeleteSnapshot", snapshot_id=snapshot)
    with pod_with(site, restored) as path:
        assert (path / "file").read_bytes() == b"clone"
    controller.call("DeleteVolume", volume_id=restored)
    wait_until(lambda: not site.forks(*chain), "the chain is deleted")


def test_volume_can_be_deleted_after_its_fork(site, controller):
    volume = controller.create(source=controller.create())
    snapshot = take_snapshot(controller, volume, "of-a-lost-fork")
    site.curvefs("fork", "delete", *site.forks(volume))
    controller.call("DeleteSnapshot", snapshot_id=snapshot)
    controller.call("DeleteVolume", volume_id=volume)


def test_chart_can_turn_forks_off(site, controller, use):
    manifests = render(site.box, "curvefs-csi", CSI_VALUES | {"forks": False})
    arguments = controller.pod.container["args"]
    [added] = set(manifests["Deployment", "curvefs-csi-controller"]["spec"]["template"]["spec"]["containers"][0]["args"]) - set(arguments)
    volume = controller.create()
    write_synced(use(volume) / "file", b"data")
    arguments.append(added)
    try:
        site.restart_controller()
        clone = controller.create(source=volume)
    finally:
        arguments.remove(added)
        site.restart_controller()
    fork = controller.create(source=clone)
    assert not site.forks(clone) and site.forks(fork)
    assert (use(clone) / "file").read_bytes() == (use(fork) / "file").read_bytes() == b"data"


def test_static_volume(use, static, root):
    (root / "datasets/images").mkdir(parents=True)
    write_synced(root / "datasets/images/file", b"data")
    path = use("images", node=1, **static("--subdir", "/datasets", "--read-only", subdir="/images"))
    assert (path / "file").read_bytes() == b"data"
    with raises_errno(errno.EROFS):
        (path / "new").touch()
    with pytest.raises(CsiError, match="FAILED_PRECONDITION.*nodeStageSecretRef"):
        use("images", volume_context={"fileSystem": FS})
    with pytest.raises(CsiError, match="bogus"):
        use("images", volume_capability=capability(flags=["bogus"]), **static())


def test_volume_reads_from_a_cache_group(box, site, controller, use):
    token = site.curvefs("fs", "token", "create", FS, "--read-only", "--serve-cache")["token"]
    site.kubernetes.secrets["cache"] = {"token": token.encode()}
    group = {"name": "gpu", "fileSystem": FS, "tokenSecret": "cache", "hostPath": str(box.mkdir("cache")), "size": "1GiB"}
    workload = render(box, "curvefs-csi", {"cacheGroups": [group]})["DaemonSet", "curvefs-csi-cache-gpu"]
    pod = Pod(site.kubernetes, workload, "cache").start()
    wait_until(lambda: site.curvefs("status")["cache_groups"], "the cache pod has joined", retry_on=AssertionError)
    volume, data = controller.create(), os.urandom(9 * MIB)
    write_synced(use(volume) / "model", data)
    for reader in volume, controller.create(source=volume):
        path = use(reader, node=1, volume_capability=capability(flags=["cache-group=gpu"]))
        assert has_data(path / "model", data) and counter_at(path, "group_received_bytes") >= 8 * MIB
    assert pod.stop(signal.SIGTERM) == 0


def test_deletion_removes_the_files_and_the_token(site, controller, root):
    volume = controller.create()
    with contextlib.closing(Attachment(site.nodes[0], volume)) as attachment:
        fill_tree(attachment.stage().publish())
    directory = (root / data_dir(volume)[1:]).parent
    (directory / "data/protected").mkdir()
    (directory / "data/protected/file").touch()
    site.box.shell("chattr +i protected/file && chattr +a protected", cwd=directory / "data")
    assert site.tokens(volume) and directory.exists()
    for _ in range(2):
        controller.call("DeleteVolume", volume_id=volume)
    assert not site.tokens(volume) and not directory.exists()
    with pytest.raises(CsiError, match="FAILED_PRECONDITION"):
        controller.call("DeleteVolume", volume_id="unmanaged/volumes/pvc-1")


def test_controller_recovers_from_a_crash_during_a_clone(site, controller, use, root):
    volume = controller.create()
    path = use(volume)
    fill_tree(path)
    # These are the remains of an interrupted deletion and of an interrupted clone, whose requests are not repeated.
    (root / "csi/volumes/abandoned/data").mkdir(parents=True)
    site.box.curvefs("snapshot", "create", root, "csi-clone-abandoned")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        attempt = pool.submit(controller.create, source=volume, name="copy")
        wait_until(lambda: attempt.done() or (root / "csi/volumes/copy").exists(), "the clone starts", interval=0.001)
        site.restart_controller()
    assert describe_tree(use(controller.create(source=volume, name="copy"))) == describe_tree(path)
    assert sorted(os.listdir(root / "csi/volumes/copy")) == ["fork", "record.json"] and len(site.forks("copy")) == 1
    wait_until(lambda: not (root / "csi/volumes/abandoned").exists(), "the incomplete directory is removed")
    assert not [name for name in os.listdir(root / ".snapshots") if name.startswith("csi-")]


def test_controller_replaces_its_revoked_token(site, controller):
    def controller_tokens():
        return [row["id"] for row in site.curvefs("fs", "token", "list", FS) if row["comment"] == "CSI controller"]

    controller.create()
    (old,) = controller_tokens()
    site.curvefs("fs", "token", "revoke", FS, old)
    wait_until(lambda: controller.create(name="later"), "the controller has mounted again", retry_on=CsiError)
    (new,) = controller_tokens()
    assert new != old


def test_servers_restart_with_new_addresses_and_an_empty_disk(site, controller, use):
    volume = controller.create()
    path = use(volume)
    for pod in reversed(site.servers):
        pod.stop(signal.SIGTERM)
        write_synced(path / pod.name, b"data")
        if pod is site.admin:  # The first pod must not create another cluster.
            shutil.rmtree(pod.volume("data") / "server")
        elif pod is site.servers[1]:  # The controller may have run on the same node.
            site.restart_controller()
            assert (use(volume, node=1) / pod.name).read_bytes() == b"data" and len(site.tokens(volume)) == 1
        pod.change_address()
        pod.start().wait_until_ready()
        site.wait_until_healthy()
    assert os.listdir(use(controller.create())) == []
