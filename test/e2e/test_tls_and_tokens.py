"""A cluster that uses TLS: certificates, and the tokens that restrict access to a file system."""
import http.client
import os
import ssl

import pytest

from harness import system
from harness.cluster import Cluster
from harness.forged_requests import ACCESS_DENIED, NOT_PERMITTED, OK, send_to_all, send_to_leader
from harness.util import (OPERATION_FAILED, USAGE_ERROR, fsync, mode_of, opened, read_log,
                          require_programs, retry, wait_until)

WITHOUT_TLS = {"CURVEFS_TLS_CA": None, "CURVEFS_TLS_CERT": None, "CURVEFS_TLS_KEY": None}


@pytest.fixture(scope="module")
def cluster(module_box):
    return Cluster(module_box).up("--tls", "--etcd", 1, "--mds", 2)


def test_commands_work_over_tls(cluster, cluster_fs):
    retry(lambda: cluster.curvefs("status", says="healthy"), "the cluster is healthy")
    cluster.curvefs("cluster", "status", cluster.dir, says="ready")
    wait_until(lambda: "online" in [server["health"] for server in cluster.metaservers()], "a metaserver is online")
    cluster.curvefs("copyset", "list", says="REPLICAS")


def test_private_keys_are_private(cluster):
    assert mode_of(cluster.dir / "tls/client.key") == mode_of(cluster.dir / "tls/cluster-ca.key") == 0o600


@pytest.mark.long
def test_client_without_a_certificate_is_rejected(box, cluster):
    cluster.curvefs("fs", "list", "--timeout", "2s", env=WITHOUT_TLS, code=OPERATION_FAILED, says="--tls-ca")
    cluster.fs(box, "any").assert_mount_fails(env=WITHOUT_TLS, says="--tls-ca")


def test_tls_options_are_validated(cluster):
    tls = cluster.dir / "tls"
    cluster.curvefs("fs", "list", "--tls-ca", tls / "cluster-ca.pem", env=WITHOUT_TLS, code=USAGE_ERROR,
                    says="together")
    cluster.curvefs("fs", "list", "--tls-ca", tls / "missing.pem", code=USAGE_ERROR, says="missing.pem")
    cluster.curvefs("fs", "list", "--timeout", "2s", "--tls-ca", tls / "etcd-ca.pem", code=OPERATION_FAILED,
                    says="not issued by the CA in --tls-ca")


def test_mount_certificate_mounts_but_does_not_administer(cluster, cluster_fs):
    env = cluster.certificate("mount")
    for command in (["delete", cluster_fs.name, "--yes"], ["token", "create", cluster_fs.name]):
        cluster.curvefs("fs", *command, env=env, code=OPERATION_FAILED, says="for mounts")
    cluster.curvefs("fs", "list", env=env, says=cluster_fs.name)
    a, b = cluster_fs.mount(env=env), cluster_fs.mount()
    (a / "f").write_text("over TLS")
    assert (b / "f").read_text() == "over TLS"


@pytest.mark.parametrize("process, port_offset", [("mds1", 1), ("metaserver1", 2)])
def test_metrics_require_a_certificate(box, cluster, process, port_offset):
    require_programs("curl")
    host, port = cluster.processes()[process]["address"].split(":")
    url, tls = f"{host}:{int(port) + port_offset}/metrics", cluster.dir / "tls"
    assert "curvefs_uptime" in box.run("curl", "-sS", "--cacert", tls / "cluster-ca.pem", "--cert", tls / "mount.pem",
                                       "--key", tls / "mount.key", f"https://{url}").stdout
    assert "curvefs_" not in box.run("curl", "-sk", f"https://{url}", f"http://{url}", code=None).stdout


@pytest.mark.parametrize("port_offset, allowed", [(0, "mds1-etcd"), (1, "etcd1")], ids=["client-port", "peer-port"])
def test_etcd_rejects_certificates_of_the_cluster_ca(cluster, port_offset, allowed):
    port = int(cluster.processes()["etcd1"]["address"].split(":")[1]) + port_offset

    def is_accepted(certificate):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # an attacker does not verify the server
        if certificate:
            context.load_cert_chain(*cluster.certificate(certificate).values())
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)
        try:
            connection.request("GET", "/version")
            return "etcdserver" in connection.getresponse().read().decode()
        except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
            return False
        finally:
            connection.close()

    assert [name for name in ("mount", "metaserver1", "client", "mds1", None) if is_accepted(name)] == []
    assert is_accepted(allowed)


def test_token_create_and_list(box, cluster_fs):
    fs, path = cluster_fs, box / "token"
    create = ["fs", "token", "create", fs.name]
    with fs.mount(), fs.mount():
        fs.curvefs(*create, code=OPERATION_FAILED, says="has 2 mounts")
    fs.curvefs(*create, "--subdir", "relative/path", code=USAGE_ERROR, says="from the file system's root")
    fs.curvefs(*create, "--out", path, "--comment", "the tests", says="read-write, never expires")
    fs.curvefs(*create, "--out", path, code=OPERATION_FAILED, says="File exists")
    assert mode_of(path) == 0o600
    fs.curvefs("fs", "token", "list", fs.name, says="the tests")
    assert [token["comment"] for token in fs.json("fs", "token", "list", fs.name)] == ["the tests"]
    assert fs.info()["token"]
    fs.curvefs("fs", "info", fs.name, says="token.* required")


@pytest.fixture(scope="module")
def tokens(cluster, module_box):
    """Creates the file system "protected" with /f and /team/docs/f. Returns the paths of its tokens by role."""
    fs = cluster.create_fs(module_box, "--trash", "1d", name="protected")
    reader = fs.json("fs", "token", "create", fs.name, "--read-only", "--expires", "30d")["token"]
    paths = {"writer": fs.create_token("writer")[1], "reader": module_box.write("reader.token", reader),
             "docs": fs.create_token("docs", "--subdir", "/team/docs")[1]}
    with fs.mount("--token-file", paths["writer"]) as mount:
        (mount / "team/docs").mkdir(parents=True)
        (mount / "f").write_text("outside")
        (mount / "team/docs/f").write_text("inside")
        (mount / "team/docs/link").symlink_to("/f")
    return paths


@pytest.fixture
def protected(cluster, tokens, box):
    return cluster.fs(box, "protected")


def token_environment(path):
    return {"CURVEFS_TOKEN": path.read_text().strip()}


def test_mount_and_fsck_require_a_valid_token(protected, tokens):
    protected.assert_mount_fails(says="requires a token")
    protected.assert_mount_fails(env={"CURVEFS_TOKEN": "cfs_" + "0" * 64}, says="token.*'protected'")
    assert "secret" not in protected.assert_mount_fails(env={"CURVEFS_TOKEN": "secret"}, says="invalid token").output
    protected.curvefs("fsck", protected.url, code=OPERATION_FAILED, says="needs a token")
    protected.fsck("--token-file", tokens["writer"])


def test_read_only_token_cannot_write_and_tokens_do_not_leak(cluster, protected, tokens):
    writer = protected.mount("--token-file", tokens["writer"])
    reader = protected.mount(env=token_environment(tokens["reader"]))
    with open(writer / "log", "a") as file:
        file.write("appended")
    fsync(writer / "log")
    assert (reader / "log").read_text() == "appended"
    with pytest.raises(OSError):
        (reader / "new").touch()
    visible = writer.log() + reader.log() + "".join(map(read_log, (cluster.dir / "log").iterdir()))
    visible += "".join(" ".join(system.command_line_of(pid)) for pid in system.all_pids())
    assert [role for role, path in tokens.items() if path.read_text().strip() in visible] == []


def test_subdirectory_token_makes_that_directory_the_root(box, protected, tokens):
    whole, docs = (protected.mount("--token-file", tokens[role]) for role in ("writer", "docs"))
    assert sorted(os.listdir(docs)) == ["f", "link"]
    assert (docs / "f").read_text() == "inside"
    box.shell("mkdir d; echo new >d/g; mv d/g h; ln h i; rmdir d", cwd=docs)
    assert (whole / "team/docs/h").read_text() == "new\n"

    # Deleted files go to the trash of the whole file system, which only its real root shows.
    (docs / "deleted").write_text("x")
    (docs / "deleted").unlink()
    assert list(whole.path.glob(".trash/*/*-deleted"))
    assert not (docs / ".trash").exists()

    # A file stays usable while it is open, even after it has left the subdirectory.
    with opened(docs / "trashed") as fd:
        (docs / "trashed").unlink()
        os.write(fd, os.urandom(300_000))
        os.fsync(fd)
    with opened(docs / "moved") as fd:
        (whole / "team/docs/moved").rename(whole / "moved")
        os.write(fd, b"still writable")
        os.fsync(fd)
    assert (whole / "moved").read_text() == "still writable"

    (docs / "q").mkdir()
    box.curvefs("quota", "set", docs / "q", "--bytes", "1M", says="1 ?MiB")
    box.curvefs("quota", "list", docs, says="/q")


@pytest.mark.full
def test_running_subdirectory_mount_starts_to_use_the_trash(cluster_fs):
    whole = cluster_fs.mount("--token-file", cluster_fs.create_token("whole")[1])
    (whole / "docs").mkdir()
    docs = cluster_fs.mount("--token-file", cluster_fs.create_token("docs", "--subdir", "/docs")[1])
    cluster_fs.update("--trash", "1d")

    def retains_deleted_file():
        (docs / "deleted").write_text("x")
        (docs / "deleted").unlink()
        return list(whole.path.glob(".trash/*/*-deleted"))

    wait_until(retains_deleted_file, "the mount uses the trash", interval=0.2)
    assert not (docs / ".trash").exists()


def test_subdirectory_token_cannot_check_the_file_system(protected, tokens):
    protected.curvefs("fsck", protected.url, "--token-file", tokens["docs"], code=OPERATION_FAILED,
                      says="token is confined to a directory")


def test_token_for_a_missing_subdirectory_does_not_mount(protected):
    _, path = protected.create_token("missing", "--subdir", "/not/there")
    protected.assert_mount_fails("--token-file", path, says="/not/there")


def test_metaservers_enforce_tokens_on_clients_that_bypass_the_mds(protected, tokens):
    with protected.mount("--token-file", tokens["reader"]) as mount:
        inodes = {path: os.stat(mount / path).st_ino for path in (".", "f", "team", "team/docs/f")}

    def send(role, method, path, fields):
        return send_to_leader(protected, method, {2: inodes[path], **fields}, tokens[role].read_bytes().strip())

    assert list(send_to_all(protected, "GetInode", {2: inodes["."]})) == [NOT_PERMITTED] * 3
    assert send("reader", "ListChunks", "f", {4: 100}) == OK
    assert send("reader", "Create", ".", {3: b"new", 4: 0o40755}) == NOT_PERMITTED
    assert send("docs", "ListChunks", "team/docs/f", {4: 100}) == OK
    assert send("docs", "ListChunks", "f", {4: 100}) == ACCESS_DENIED
    assert send("docs", "ReadDir", "team", {4: 100}) == ACCESS_DENIED
    assert send("docs", "UpdateInode", ".", {3: 0o777}) == ACCESS_DENIED


@pytest.mark.sanitized
def test_revocation_cuts_off_only_the_mounts_of_that_token(protected, tokens):
    token_id, path = protected.create_token("revoked")
    revoked, other = protected.mount("--token-file", path), protected.mount("--token-file", tokens["reader"])
    protected.curvefs("fs", "token", "revoke", protected.name, token_id, says="revoked")
    wait_until(lambda: protected.box.run("ls", revoked, code=None).code != 0, "the mount loses access")
    os.listdir(other)
    protected.assert_mount_fails("--token-file", path, says="was revoked")
    revoked.umount(code=None)
    revoked.detach()
