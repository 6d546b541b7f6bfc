"""Google Cloud Storage and Azure Blob Storage. The crash tests in test_s3.py also run against their emulators."""
import json
import os

import pytest

from harness import third_party_s3
from harness.cluster import Cluster
from harness.filesystem import Standalone
from harness.oauth import TokenService
from harness.s3 import UNREACHABLE_ENDPOINT
from harness.sandbox import ANY_FAILURE
from harness.util import MIB, full, has_data, wait_until, write_synced


def environment_for(source, box, service, secret="secret"):
    """Returns the variables that make a client use the source."""
    def with_account(**fields):
        return {"GOOGLE_APPLICATION_CREDENTIALS": box.write("account.json", json.dumps(fields)).name}

    url, token_file = service.endpoint + "/token", str(box.write("token", secret + "\n"))
    user = {"type": "authorized_user", "token_uri": url, "client_id": "client", "refresh_token": secret}
    entra = {"AZURE_AUTHORITY_HOST": service.endpoint + "/", "AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "client"}
    match source:
        case "gs-service-account":
            box.run("openssl", "genrsa", "-out", service.key_file, 2048)
            return with_account(type="service_account", token_uri=url, client_email="robot",
                                private_key=service.key_file.read_text())
        case "gs-gcloud":
            (box.mkdir(".config/gcloud") / "application_default_credentials.json").write_text(json.dumps(user))
            return {"HOME": box.path, "CLOUDSDK_CONFIG": None}
        case "gs-workload-identity":
            return with_account(type="external_account", token_url=url, audience="pool", credential_source={"file": token_file})
        case "gs-impersonation":
            return with_account(type="impersonated_service_account", source_credentials=user,
                                service_account_impersonation_url=service.endpoint + "/impersonate/token")
        case "gs-machine":
            return {"GCE_METADATA_HOST": service.endpoint.removeprefix("http://"), "CLOUDSDK_CONFIG": box.path}
        case "az-client-secret":
            return entra | {"AZURE_CLIENT_SECRET": secret}
        case "az-workload-identity":
            return entra | {"AZURE_FEDERATED_TOKEN_FILE": token_file}
        case "az-machine":
            return {"AZURE_POD_IDENTITY_AUTHORITY_HOST": service.endpoint}
        case "az-app-service":
            return {"IDENTITY_ENDPOINT": service.endpoint + "/app/token", "IDENTITY_HEADER": secret}
        case "az-cli":
            box.write("az", f"#!/bin/sh\necho '{json.dumps({'accessToken': service.issue()})}'").chmod(0o755)
            return {"PATH": f"{box.path}:{os.environ['PATH']}", "AZURE_POD_IDENTITY_AUTHORITY_HOST": UNREACHABLE_ENDPOINT}


@pytest.mark.parametrize("source", ["gs-service-account", "gs-gcloud", "gs-workload-identity", "gs-impersonation", "gs-machine",
                                    "az-client-secret", "az-workload-identity", "az-machine", "az-app-service", "az-cli"])
def test_mount_presents_a_token_from_the_source(box, standalone, source):
    service = TokenService(box)
    standalone.assert_mount_fails("--data", f"{source[:2]}://bucket", "--s3-endpoint", service.endpoint,
                                  env=environment_for(source, box, service), cwd=box.path, says="cannot be used")
    assert service.accepted


@pytest.mark.parametrize("scheme", ["gs", "az"])
def test_mount_explains_unusable_settings(box, standalone, scheme):
    service = TokenService(box)
    for secret, options, message in [("wrong", [service.endpoint], "Unknown identity"),
                                     ("secret", ["http://store.invalid"], "without encryption"),
                                     ("secret", [service.endpoint, "--s3-sse", "kms"], "do not apply")]:
        standalone.assert_mount_fails("--data", f"{scheme}://bucket", "--s3-endpoint", *options, cwd=box.path, code=ANY_FAILURE,
                                      env=environment_for(f"{scheme}-workload-identity", box, service, secret), says=message)
    assert not service.accepted


@pytest.fixture(scope="module", params=[full(name) for name in third_party_s3.EMULATORS])
def store(request, module_box):
    return third_party_s3.start(module_box, request.param)


def test_store_contract(box, store):
    box.run(box.program("src/store/object_test"), "--gtest_filter=External*", timeout=600,
            env=store.env | {"CONTRACT_STORE": f"{store.scheme}://bucket"}, says=r"PASSED  \] [1-9]")


def test_mount_replaces_expiring_and_revoked_tokens(box, standalone, store):
    service, data = TokenService(box, store, third_party_s3.azure_sas(), lifetime=3), os.urandom(MIB)
    standalone.env |= environment_for(f"{store.scheme}-machine", box, service)
    with standalone.mount("--data", f"{store.scheme}://bucket/tokens", "--s3-endpoint", service.endpoint + store.path) as mount:
        service.accepted.clear()
        wait_until(lambda: write_synced(mount / "file", data) or len(service.accepted) > 2, "the mount has renewed twice")
        service.expiry.clear()
        write_synced(mount / "late", data)
    assert has_data(standalone.mount() / "late", data)


def test_cluster_stores_data_and_backups(box, store):
    box.env.update(store.env)
    url, data = f"{store.scheme}://bucket/cluster", os.urandom(9 * MIB + 1)
    fs = Cluster(box).up_small().create_fs(box, "--compress", "lz4", data=url)
    fs.curvefs("fs", "info", fs.name, says=f" {url}")
    with fs.mount() as writer, fs.mount() as reader:
        write_synced(writer / "file", data)
        assert has_data(reader / "file", data)
        box.curvefs("backup", "create", writer)
    fs.assert_clean_after_gc()
    if store.scheme == "az":
        box.env["AZURE_STORAGE_CONNECTION_STRING"] = f"BlobEndpoint={store.endpoint};SharedAccessSignature={third_party_s3.azure_sas()}"
    restored = Standalone(box)
    box.curvefs("restore", "--from", url, "--standalone", restored.dir, "--takeover")
    with restored.mount() as mount:
        write_synced(mount / "more", data)
        assert has_data(mount / "file", data)
    restored.fsck()
