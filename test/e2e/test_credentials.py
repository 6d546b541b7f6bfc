"""The sources of S3 credentials, and their renewal."""
import hashlib
import json
import os
import time

import pytest

from harness.aws import ROLE, SOURCE_ACCESS_KEY, SOURCE_SECRET_KEY, CredentialService
from harness.s3 import WITHOUT_KEYS, start_test_server
from harness.util import KIB, MIB, USAGE_ERROR, has_data, wait_until, write_synced


@pytest.fixture
def s3(box):
    return start_test_server(box, "--session-tokens", "expiring")


def environment_for(source, box, service):
    """Returns the variables that make a client use the source."""
    def with_config(text):
        (box / "config").write_text(text)
        return {"AWS_CONFIG_FILE": box / "config", "AWS_PROFILE": "work"}

    env = {**WITHOUT_KEYS, "AWS_SHARED_CREDENTIALS_FILE": box / "missing", "AWS_ENDPOINT_URL_STS": service.endpoint}
    match source:
        case "web-identity":
            return env | {"AWS_WEB_IDENTITY_TOKEN_FILE": service.token_file, "AWS_ROLE_ARN": ROLE}
        case "container":
            return env | {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{service.endpoint}/container",
                          "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": service.token_file}
        case "instance":
            return env | {"AWS_EC2_METADATA_DISABLED": None, "AWS_EC2_METADATA_SERVICE_ENDPOINT": service.endpoint}
        case "process":
            (box / "keys.json").write_text(json.dumps({"Version": 1, **service.issue()}))
            return env | with_config(f"[profile work]\ncredential_process = cat '{box / 'keys.json'}'\n")
        case "assumed-role":
            return env | with_config(f"[profile work]\nrole_arn = {ROLE}\nsource_profile = base\n[profile base]\n"
                                     f"aws_access_key_id = {SOURCE_ACCESS_KEY}\n"
                                     f"aws_secret_access_key = {SOURCE_SECRET_KEY}\n")


@pytest.mark.parametrize("source", ["web-identity", "container", "instance", "process", "assumed-role"])
def test_mount_uses_the_source_and_the_default_endpoint(box, standalone, s3, source):
    env = environment_for(source, box, CredentialService(box))
    data = os.urandom(MIB)
    with standalone.mount("--data", "s3://bucket/fs",
                          env=env | {"AWS_REGION": s3.region, "AWS_ENDPOINT_URL": s3.endpoint}) as mount:
        write_synced(mount / "file", data)
    # The file system remembers its store, whatever the environment says later.
    with standalone.mount(env=env | {"AWS_REGION": "other-1", "AWS_ENDPOINT_URL": "http://127.0.0.1:1"}) as mount:
        assert has_data(mount / "file", data)


def test_refused_role_is_reported(box, standalone, s3):
    env = environment_for("web-identity", box, CredentialService(box)) | {"AWS_ROLE_ARN": ROLE + "-other"}
    standalone.assert_mount_fails("--data", "s3://bucket/fs", *s3.options, env=env,
                                  says="web identity.*AccessDenied: Not authorized")


@pytest.mark.long
def test_long_write_outlasts_its_credentials_and_an_outage_of_their_source(box, standalone, s3):
    service = CredentialService(box, lifetime=3)
    env = environment_for("container", box, service)
    mount = standalone.mount("--data", "s3://bucket/fs", *s3.options, env=env)

    def write():
        digest = hashlib.sha256()
        with open(mount / "file", "wb", buffering=0) as file:
            while not (box / "stop").exists():
                piece = os.urandom(256 * KIB)
                digest.update(piece)
                file.write(piece)
                os.fsync(file.fileno())
                time.sleep(0.02)
        return digest.digest()

    def outlast_the_newest_credentials():
        wait_until(lambda expires=service.issued[-1]: time.time() > expires + 0.5, "the credentials have expired")

    writer = box.fork(write)
    outlast_the_newest_credentials()
    service.available = False
    outlast_the_newest_credentials()
    wait_until(lambda: "failed to renew the S3 credentials" in mount.log(), "the mount reports the outage")
    service.token_file.write_text("second-token")
    service.available = True
    size = (mount / "file").stat().st_size
    wait_until(lambda: (mount / "file").stat().st_size > size + MIB, "the writer continues")
    (box / "stop").touch()
    written = writer.join()
    mount.umount()
    assert hashlib.sha256((standalone.mount(env=env) / "file").read_bytes()).digest() == written


@pytest.mark.long
def test_cluster_mounts_use_their_role_which_the_mds_does_not_store(box, cluster, s3):
    env = environment_for("web-identity", box, CredentialService(box))
    fs = cluster.fs(box, "with-role")
    fs.env = {**fs.env, **env}
    fs.curvefs("fs", "create", fs.name, "--data", "s3://bucket/fs", *s3.options)
    write_synced(fs.mount() / "file", b"x" * MIB)
    assert has_data(fs.mount() / "file", b"x" * MIB)
    fs.curvefs("fs", "keys", "set", fs.name, code=USAGE_ERROR, says="temporary")
