"""Runs the recipes of docs/gateways.md, and uses each server with real clients alongside two other mounts.

`scripts/deps.sh gateways` installs the servers and clients. The fixtures import the client libraries, so that the other
test groups do not need them.
"""
import concurrent.futures
import contextlib
import errno
import fcntl
import io
import os
import shutil
import sys
import uuid
from pathlib import Path

import pytest

from harness import system
from harness.cluster import Cluster
from harness.gateway import ADDRESS, PASSWORD, UID, USER, Gateway, Server, recipe
from harness.nfs import NfsClient
from harness.sandbox import ANY_FAILURE, Sandbox
from harness.util import (KIB, MIB, create_empty_files, fsync, has_data, mode_of, opened, partition_of, raises_errno,
                          sample_tree, wait_until)

pytestmark = pytest.mark.gateways


@pytest.fixture(scope="module")
def cluster(module_box):
    """A cluster in a private network, where the servers can use their standard ports."""
    with system.new_network():
        # NFS-Ganesha rejects every Bind_Addr on a machine whose only address is 127.0.0.1.
        module_box.run("ip", "address", "add", "127.0.0.2/8", "dev", "lo")
        yield Cluster(module_box).up_small()


@pytest.fixture(scope="module", params=["default-options", "recommended-options"])
def gateway(request, build_dir, cluster):
    with contextlib.closing(Sandbox(build_dir)) as box:
        gateway = Gateway(box, cluster, default_options=request.param == "default-options")
        yield gateway
        box.unmount_all()
        gateway.fs.fsck()


def crash(mount):
    """Receives the mount point's error too, which would fail later tests and the unmount. Files retain theirs."""
    mount.crash()
    with contextlib.suppress(OSError):
        fsync(mount)


@pytest.fixture
def name(gateway):
    """The name of a new directory or bucket. Its subdirectories p0, p1 and p2 are in different partitions."""
    top = gateway.views[0] / uuid.uuid4().hex
    directories = [top, *(top / f"p{i}" for i in range(3))]
    for directory in directories:
        staged = gateway.views[0].parent / directory.name  # The root's subdirectories use each partition in turn.
        staged.mkdir()
        os.chown(staged, UID, UID)
        staged.rename(directory)
    assert len(set(map(partition_of, directories[1:]))) == 3
    return top.name


@pytest.fixture
def here(gateway, name):
    """The directory `name` on a mount other than the gateway's."""
    return gateway.views[0] / name


@pytest.fixture
def there(gateway, name):
    """The directory `name` on a third mount."""
    return gateway.views[1] / name


def write_as_gateway_user(path, data):
    path.write_bytes(data)
    os.chown(path, UID, UID)


def try_lock(fd, length, start=0):
    fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB, length, start)


class TestS3:
    @pytest.fixture(scope="class")
    def server(self, gateway):
        configure, start, _, _ = recipe("S3")
        gateway.box.shell(configure)
        server = Server(gateway.box, "versitygw", start, 7070)
        yield server
        server.kill()
        system.detach("/run/buckets")

    @pytest.fixture(scope="class")
    def keys(self, server):
        values = dict(line.split("=") for line in Path("/etc/versitygw/keys").read_text().split())
        return {"AWS_ACCESS_KEY_ID": values["ROOT_ACCESS_KEY"], "AWS_SECRET_ACCESS_KEY": values["ROOT_SECRET_KEY"]}

    @pytest.fixture(scope="class")
    def client(self, keys):
        import boto3
        from botocore.config import Config
        return boto3.client("s3", endpoint_url=f"https://{ADDRESS}:7070", region_name="us-east-1",
                            verify="/etc/versitygw/tls.pem", config=Config(retries={"max_attempts": 0}),
                            **{key.lower(): value for key, value in keys.items()})

    @pytest.fixture(scope="class")
    def rclone(self, gateway, keys):
        """Runs the guide's client examples, and returns a function that runs rclone with their configuration."""
        _, _, put, get = recipe("S3")
        options = {"env": keys, "cwd": "/etc/versitygw"}
        gateway.box.run(sys.executable, "-c", put, **options)
        assert (gateway.views[0] / "photos/2026/hello.txt").read_text() == "hello\n"
        assert gateway.box.shell(get, **options).stdout == "hello\n"
        return lambda *args: gateway.box.run("rclone", "--ca-cert", "tls.pem", "--retries", 1,
                                             "--low-level-retries", 1, *args, **options).stdout

    def test_object_is_a_file_on_every_mount(self, client, name, here, there):
        for size in 100, 2 * MIB, 0:
            for key in "p0/a", "p1/b", "p2/new/ü ü":
                data = os.urandom(size)
                client.put_object(Bucket=name, Key=key, Body=data, Metadata={"color": "blue"})
                assert has_data(here / key, data) and has_data(there / key, data)
        assert (here / "p0/a").stat().st_uid == UID
        assert client.head_object(Bucket=name, Key="p0/a")["Metadata"] == {"color": "blue"}

    def test_file_is_an_object(self, client, name, here, there):
        for view, size in (here, MIB), (there, MIB), (here, 100):
            data = os.urandom(size)
            (view / "p0/a").write_bytes(data)
            assert client.get_object(Bucket=name, Key="p0/a")["Body"].read() == data
        (there / "p0/a").rename(there / "p1/b")
        assert client.get_object(Bucket=name, Key="p1/b")["Body"].read() == data
        with pytest.raises(client.exceptions.NoSuchKey):
            client.get_object(Bucket=name, Key="p0/a")

    def test_multipart_upload_and_ranged_get(self, client, name, here):
        from boto3.s3.transfer import TransferConfig
        data = os.urandom(11 * MIB + 3)
        client.upload_fileobj(io.BytesIO(data), name, "p1/a", Config=TransferConfig(multipart_chunksize=5 * MIB + 1))
        assert has_data(here / "p1/a", data)
        assert client.head_object(Bucket=name, Key="p1/a")["ETag"].endswith('-3"')
        for span, expected in (f"{5 * MIB - 9}-{5 * MIB + 9}", data[5 * MIB - 9:5 * MIB + 10]), ("-7", data[-7:]):
            assert client.get_object(Bucket=name, Key="p1/a", Range=f"bytes={span}")["Body"].read() == expected

    def test_aborted_upload_leaves_no_file(self, client, name, here):
        upload = {"Bucket": name, "Key": "a"}
        upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
        client.upload_part(PartNumber=1, Body=b"part", **upload)
        assert not (here / "a").exists()
        client.abort_multipart_upload(**upload)
        assert not any(path.is_file() for path in here.rglob("*"))

    def test_paged_listing(self, client, rclone, name, here):
        for i in range(3):
            create_empty_files(here / f"p{i}", 40)
        expected = sorted(f"p{i}/{j}" for i in range(3) for j in range(40))
        pages = list(client.get_paginator("list_objects_v2").paginate(Bucket=name, MaxKeys=25))
        assert len(pages) == 5 and [row["Key"] for page in pages for row in page["Contents"]] == expected
        prefixes = client.list_objects_v2(Bucket=name, Delimiter="/")["CommonPrefixes"]
        assert [row["Prefix"] for row in prefixes] == ["p0/", "p1/", "p2/"]
        assert sorted(rclone("lsf", "-R", "--files-only", "--s3-list-chunk", 25, f"curvefs:{name}").split()) == expected

    def test_copy_and_delete(self, client, name, here, there):
        data = os.urandom(MIB)
        (here / "p0/a").write_bytes(data)
        for key in "p1/b", "p2/c":
            client.copy_object(Bucket=name, Key=key, CopySource=f"{name}/p0/a")
        client.delete_object(Bucket=name, Key="p0/a")
        assert not (here / "p0/a").exists() and has_data(here / "p1/b", data) and has_data(there / "p2/c", data)
        client.delete_objects(Bucket=name, Delete={"Objects": [{"Key": "p1/b"}, {"Key": "p2/c"}]})
        client.delete_bucket(Bucket=name)
        assert not here.exists() and not there.exists()

    def test_rclone(self, box, rclone, name, here, there):
        remote, text = f"curvefs:{name}", os.urandom(3 * MIB).hex()
        rclone("copy", sample_tree(), f"{remote}/p0")
        box.assert_same_tree(sample_tree(), here / "p0")
        rclone("copyto", "--s3-upload-cutoff", "5M", box.write("large", text), f"{remote}/p1/large")
        assert rclone("cat", "--offset", 5 * MIB - 5, "--count", 10, f"{remote}/p1/large") == text[5 * MIB - 5:][:10]
        rclone("copyto", f"{remote}/p1/large", f"{remote}/p2/copy")
        assert has_data(there / "p2/copy", text.encode())
        (there / "p2/local").write_text("from a mount")
        rclone("copy", f"{remote}/p2", box / "download")
        box.assert_same_tree(here / "p2", box / "download")
        rclone("delete", remote)
        assert not any(path.is_file() for path in here.rglob("*"))

    def test_mount_never_sees_a_partial_object(self, client, name, here):
        data = os.urandom(2 * MIB)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            for i in range(9):
                key = f"p{i % 3}/{i}"
                upload = pool.submit(client.put_object, Bucket=name, Key=key, Body=data)
                wait_until(lambda: upload.done() or (here / key).exists(), "the file appears", interval=0.001)
                assert has_data(here / key, data)
                upload.result()

    def test_acknowledged_upload_survives_a_crash_of_the_mount(self, gateway, client, name, here):
        for _ in range(3):  # The later uploads replace the objects with a rename.
            objects = {"p0/large": os.urandom(MIB), "p1/small": os.urandom(100)}
            for key, data in objects.items():
                client.put_object(Bucket=name, Key=key, Body=data)
        if gateway.default_options:
            fsync(gateway.mount)  # With the default options, an upload is not durable yet.
        crash(gateway.mount)
        for key, data in objects.items():
            assert has_data(here / key, data) and client.get_object(Bucket=name, Key=key)["Body"].read() == data

    def test_etag_describes_only_the_upload(self, client, name, here):
        etag = client.put_object(Bucket=name, Key="a", Body=b"old")["ETag"]
        (here / "a").write_text("new")
        assert client.head_object(Bucket=name, Key="a")["ETag"] == etag
        (here / "b").write_text("newer")
        (here / "b").rename(here / "a")
        assert not client.head_object(Bucket=name, Key="a").get("ETag")

    def test_anonymous_requests_and_symbolic_links_are_refused(self, box, client, name, here):
        (here / "a").write_text("private")
        box.run("curl", "-s", "--cacert", "/etc/versitygw/tls.pem", f"https://{ADDRESS}:7070/{name}/a",
                says="AccessDenied")
        (here / "link").symlink_to("/etc/versitygw/tls.key")
        with pytest.raises(client.exceptions.ClientError):
            client.get_object(Bucket=name, Key="link")
        assert "a" in [row["Key"] for row in client.list_objects_v2(Bucket=name)["Contents"]]


class TestNfs:
    @pytest.fixture(scope="class")
    def server(self, gateway):
        configure, start, _ = recipe("NFS")
        gateway.box.shell(configure)
        server = Server(gateway.box, "ganesha", start, 2049)
        yield server
        server.kill()

    @pytest.fixture
    def connect(self, server, name):
        with contextlib.ExitStack() as stack:
            yield lambda uid=UID: stack.enter_context(contextlib.closing(NfsClient(ADDRESS, f"/shared/{name}", uid)))

    @pytest.fixture
    def client(self, connect):
        return connect()

    def test_client_example(self, gateway, server, name):
        assert name in gateway.box.shell(recipe("NFS")[2]).stdout

    def test_mounts_see_changes_at_once(self, client, here, there):
        data = os.urandom(200 * KIB)
        client.write_file("/p0/a", data)
        assert has_data(here / "p0/a", data) and has_data(there / "p0/a", data)
        client.call("rename", "/p0/a", "/p1/b")
        client.call("link", "/p1/b", "/p2/c")
        client.call("chmod", "/p2/c", 0o600)
        status = (here / "p1/b").stat()
        assert (status.st_nlink, status.st_uid, mode_of(here / "p1/b")) == (2, UID, 0o600)
        client.call("mkdir", "/p0/d")
        client.call("symlink", "target", "/p0/d/link")
        client.call("unlink", "/p1/b")
        assert os.readlink(there / "p0/d/link") == "target"
        assert [os.listdir(there / f"p{i}") for i in range(3)] == [["d"], [], ["c"]]

    def test_client_sees_changes_at_once(self, client, here, there):
        assert client.listdir("/p0") == []
        for view, size in (here, MIB), (there, MIB), (here, 100):
            data = os.urandom(size)
            (view / "p0/a").write_bytes(data)
            assert client.stat("/p0/a").size == size and client.read_file("/p0/a") == data
        (here / "p0/new").write_text("replaced")
        (here / "p0/new").rename(here / "p0/a")
        assert client.read_file("/p0/a") == b"replaced"
        (there / "p0").rename(there / "p1/moved")
        assert client.listdir("/") == ["p1", "p2"] and client.listdir("/p1/moved") == ["a"]
        (there / "p1/moved/a").chmod(0o600)
        with pytest.raises(OSError, match="NFS4ERR_ACCESS"):
            client.read_file("/p1/moved/a")
        (there / "p1/moved/a").unlink()
        with raises_errno(errno.ENOENT):
            client.stat("/p1/moved/a")

    def test_large_directory(self, client, here):
        create_empty_files(here / "p0", 500)
        assert client.listdir("/p0") == sorted(map(str, range(500)))

    def test_locks_work_across_mounts(self, connect, here):
        """Each lock needs a new connection, because libnfs 4.0 sends wrong sequence numbers after a lock."""
        write_as_gateway_user(here / "a", b"initial")
        first, second, third = connect(), connect(), connect()
        with opened(here / "a") as fd:
            file = first.open("/a")
            first.lock(file, 10)
            with raises_errno(errno.EAGAIN):
                try_lock(fd, 10)
            try_lock(fd, 10, start=10)
            first.pwrite(file, b"via nfs", 0)
            first.unlock(file, 10)
            try_lock(fd, 10)
            assert os.pread(fd, 10, 0) == b"via nfs"
            os.pwrite(fd, b"a mount", 0)
            with pytest.raises(OSError, match="NFS4ERR_DENIED"):
                second.lock(second.open("/a"), 10)
            file = third.open("/a")
            fcntl.lockf(fd, fcntl.LOCK_UN)
            third.lock(file, 10)
            assert third.pread(file, 10, 0) == b"a mount"

    def test_unlisted_client_is_refused(self, box, server):
        route = f"table local local {ADDRESS} dev lo src"
        box.shell(f"ip route replace {route} 127.0.0.2")
        try:
            box.shell(recipe("NFS")[2], env={"ADDRESS": ADDRESS}, code=ANY_FAILURE, says="NFS4ERR_NOENT")
        finally:
            box.shell(f"ip route replace {route} {ADDRESS}")

    def test_root_is_squashed(self, connect):
        with pytest.raises(OSError, match="NFS4ERR_ACCESS"):
            connect(uid=0).call("mkdir", "/d")

    def test_open_file_survives_an_upgrade_of_the_mount(self, gateway, client, here):
        with client.opened("/a", os.O_RDWR | os.O_CREAT) as file:
            client.pwrite(file, b"before", 0)
            gateway.mount.upgrade()
            client.pwrite(file, b" after", 6)
        assert (here / "a").read_text() == "before after"

    @pytest.mark.parametrize("remount", [False, True], ids=["server", "server-and-mount"])
    def test_handles_survive_a_restart(self, gateway, server, connect, client, here, remount):
        paths = ["p0/unchanged", "p1/moved", "p2/removed"]
        for path in paths:
            write_as_gateway_user(here / path, b"old")
        unchanged, moved, removed = (client.open(f"/{path}") for path in paths)
        server.kill()
        (here / "p1/moved").rename(here / "p0/moved")
        (here / "p0/moved").write_text("longer")
        (here / "p2/removed").unlink()
        if remount:
            gateway.remount()
        # libnfs does not reclaim its state, so the server would wait for it during the whole grace period.
        shutil.rmtree("/var/lib/nfs/ganesha")
        server.start()
        reconnected = connect()
        assert reconnected.root_handle() == client.root_handle()
        for file, path in (unchanged, here / "p0/unchanged"), (moved, here / "p0/moved"):
            status = reconnected.fstat(file)
            assert (status.ino, status.size) == (path.stat().st_ino, path.stat().st_size)
        try:
            # The inode remains until the mount has reported that the killed server no longer has it open.
            assert reconnected.fstat(removed).nlink == 0
        except OSError as error:
            assert "NFS4ERR_STALE" in str(error)
        assert reconnected.read_file("/p0/moved") == b"longer"

    def test_commit_reports_writes_that_a_crash_of_the_mount_has_lost(self, gateway, client, here):
        write_as_gateway_user(here / "a", b"")
        file = client.open("/a")
        client.pwrite(file, b"unstable", 0)
        crash(gateway.mount)
        if not has_data(here / "a", b"unstable"):  # On a very slow machine, the mount can store the write first.
            with pytest.raises(OSError, match="NFS4ERR_IO"):
                client.call("fsync", file)


class TestSmb:
    @pytest.fixture(scope="class")
    def server(self, gateway):
        configure, start, _ = recipe("SMB")
        gateway.box.shell(configure)
        server = Server(gateway.box, "smbd", start, 445)
        yield server
        server.kill()

    @pytest.fixture
    def smbclient(self, box, server, name):
        return lambda command, user=f"{USER}%{PASSWORD}", **options: box.run(
            "smbclient", f"//{ADDRESS}/shared", "--user", user, "--directory", name, "--command", command, **options)

    @pytest.fixture
    def client(self, server):
        import smbclient.path
        smbclient.register_session(ADDRESS, USER, PASSWORD, auth_protocol="ntlm")
        yield smbclient
        smbclient.reset_connection_cache()

    def test_client_example(self, gateway, server, name):
        assert name in gateway.box.shell(recipe("SMB")[2]).stdout

    def test_snapshots_are_previous_versions(self, box, gateway, smbclient, here):
        for hour in 16, 17:
            (here / "a").write_text(str(hour))
            box.curvefs("snapshot", "create", gateway.mount, f"hourly-2026-01-31-{hour}")
        (here / "a").write_text("new")
        smbclient("allinfo a", says=["@GMT-2026.01.31-16.00.00", "@GMT-2026.01.31-17.00.00"])
        smbclient("get @GMT-2026.01.31-16.00.00/a old")
        assert (box / "old").read_text() == "16"

    def test_mounts_see_changes_at_once(self, box, smbclient, here, there):
        data = os.urandom(5 * MIB)
        (box / "data").write_bytes(data)
        smbclient("put data p0/a")
        assert has_data(here / "p0/a", data) and has_data(there / "p0/a", data)
        assert ((here / "p0/a").stat().st_uid, mode_of(here / "p0/a")) == (UID, 0o644)
        smbclient("rename p0/a p1/b; scopy p1/b p2/c; del p1/b; mkdir p0/d; setmode p2/c +h")
        assert [os.listdir(there / f"p{i}") for i in range(3)] == [["d"], [], ["c"]]
        assert has_data(here / "p2/c", data)
        smbclient("allinfo p2/c", says=r"attributes: \w*H")

    def test_client_sees_changes_at_once(self, client, name, here, there):
        top = rf"\\{ADDRESS}\shared\{name}"

        def open_file(path):
            return client.open_file(rf"{top}\{path}", "rb", buffering=0, share_access="rwd")

        def read(path):
            with open_file(path) as file:
                return file.readall()

        assert client.listdir(rf"{top}\p0") == []
        (here / "p0/a").touch()
        with open_file(r"p0\a") as file:
            for view, size in (here, MIB), (there, MIB), (here, 100):
                data = os.urandom(size)
                (view / "p0/a").write_bytes(data)
                # file.read() would stop at the size that the file had when it was opened.
                parts = [file.fd.read(offset, 64 * KIB) for offset in range(0, size, 64 * KIB)]
                assert b"".join(parts) == data and read(r"p0\a") == data
        (there / "p0").rename(there / "p1/moved")
        assert not client.path.exists(rf"{top}\p0") and read(r"P1\MOVED\A") == data
        (there / "p1/moved/a").unlink()
        create_empty_files(there / "p1/moved", 200)
        assert sorted(client.listdir(rf"{top}\p1\moved")) == sorted(map(str, range(200)))

    def test_lock_of_a_mount_excludes_the_client(self, box, smbclient, here):
        write_as_gateway_user(here / "a", b"old")
        with opened(here / "a") as fd:
            try_lock(fd, 10)
            os.write(fd, b"new")
            smbclient("get a", code=ANY_FAILURE, says="NT_STATUS_FILE_LOCK_CONFLICT")
        smbclient("get a")
        assert (box / "a").read_text() == "new"

    def test_strangers_and_links_out_of_the_share_are_refused(self, smbclient, here):
        smbclient("ls", user=f"{USER}%wrong", code=ANY_FAILURE, says="NT_STATUS_LOGON_FAILURE")
        smbclient("ls", user="%", code=ANY_FAILURE, says="NT_STATUS_ACCESS_DENIED")
        (here / "link").symlink_to("/etc/passwd")
        smbclient("get link", code=ANY_FAILURE, says="NT_STATUS_OBJECT_NAME_NOT_FOUND")
