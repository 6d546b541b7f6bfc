"""Cache groups: clients that share their disk caches. See docs/cache-groups.md."""
import os
import random
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import system
from harness.bucket import Prefix
from harness.cluster import Cluster
from harness.filesystem import acquire_delegation
from harness.s3 import FaultProxy
from harness.sandbox import ANY_FAILURE
from harness.util import DEADLINE, KIB, MIB, has_data, long, read_log, wait_until, write_synced

MODEL = os.urandom(12 * MIB)  # 48 objects


@pytest.fixture(scope="module")
def cluster(module_box):
    return Cluster(module_box).up_small("--tls")


def create_fs(box, cluster, s3, *options):
    return cluster.create_fs(box, *s3.options, "--block-size", "256KiB", *options, data="s3://bucket/fs")


@pytest.fixture
def fs(box, cluster, s3):
    fs = create_fs(box, cluster, s3)
    with fs.mount() as mount:
        (mount / "model").write_bytes(MODEL)
    return fs


def reader(fs, *options):
    """Returns a client of the group. It has no page cache, and a certificate that cannot administer."""
    env = fs.cluster.certificate("mount") if fs.env.get("CURVEFS_TLS_CA") else {}
    return fs.mount("--cache-group", "g", "--direct-io", *options, env=env)


def members(fs, count, *options):
    mounts = [reader(fs, "--cache-dir", fs.box / f"cache{number}", *options) for number in range(count)]
    wait_until(lambda: all(mount.counter("group_members") == count for mount in mounts), "all members know each other")
    return mounts


def start_node(fs, *options):
    process = fs.box.spawn(fs.box.program("curvefs"), "cache", "serve", fs.url, "--cache-group", "g", "--cache-dir",
                           fs.box / "node", *options, log="node", env=fs.env)
    wait_until(lambda: "serving the cache group" in read_log(fs.box / "node.log"), "the cache node serves")
    return process


def downloaded(*mounts):
    return sum(mount.counter("store_get_bytes") for mount in mounts)


def all_read(mounts, name, data):
    with ThreadPoolExecutor(len(mounts)) as pool:
        return all(pool.map(lambda mount: has_data(mount / name, data), mounts))


def write_samples(directory, count, size):
    """Writes files that share packs, and returns their contents by name."""
    samples = {str(number): os.urandom(size) for number in random.Random(1).sample(range(count), count)}
    directory.mkdir(parents=True)
    acquire_delegation(directory)
    for name, data in samples.items():
        (directory / name).write_bytes(data)
    return samples


def group_status(fs):
    return next((group for group in fs.cluster.status()["cache_groups"] if group["fs"] == fs.name), {"members": []})


def test_members_download_each_object_once(fs):
    mounts = members(fs, 3)
    assert all_read(mounts, "model", MODEL) and downloaded(*mounts) < 1.1 * len(MODEL)
    guest = reader(fs)
    assert has_data(guest / "model", MODEL) and downloaded(guest) == 0 and guest.counter("group_serving") == 0
    wait_until(lambda: sum(member["served_bytes"] for member in group_status(fs)["members"]) > 2.5 * len(MODEL), "status shows the traffic")
    fs.curvefs("status", code=None, says=[rf"cache group 'g' of '{fs.name}': [34] clients, hit rate \d+%", r"127.0.0.1:\d+ +ok"])
    fs.curvefs("stats", guest, "--count", 1, "--interval", "100ms", says=["members +group", "3/3"])


@pytest.mark.parametrize("options", [[], long(["--writeback"])], ids=["through", "writeback"])
def test_checkpoint_of_a_member_is_read_without_the_store(box, s3, fs, options):
    proxy = FaultProxy(box, s3.endpoint, deny="GET .*/objects/")
    mounts = members(fs, 3, "--s3-endpoint", proxy.endpoint, *options)
    write_synced(mounts[0] / "checkpoint", MODEL[::-1])
    assert all_read(mounts, "checkpoint", MODEL[::-1]) and downloaded(*mounts) == 0
    late = reader(fs, "--cache-dir", box / "late")
    wait_until(lambda: all(mount.counter("group_members") == 4 for mount in mounts), "the writer knows the new member")
    assert has_data(reader(fs) / "checkpoint", MODEL[::-1]) and downloaded(late) == 0


@pytest.mark.long
def test_frozen_or_killed_member_is_replaced_without_a_stampede(fs):
    *others, victim = members(fs, 3)
    fs.curvefs("warmup", victim)
    share, before = downloaded(victim), downloaded(*others)
    assert share + before == len(MODEL)
    guests = [reader(fs) for _ in range(3)]
    with system.frozen(victim.pid):
        assert all_read(guests[:2], "model", MODEL)
        fs.cluster.wait_for_finding("cache-groups", cause="avoided by .* because it does not reply")
    wait_until(lambda: guests[0].counter("group_members_avoided") == 0, "the member is used again")
    victim.kill()
    assert has_data(guests[2] / "model", MODEL)
    assert downloaded(*others, *guests) - before < 1.3 * share


@pytest.mark.long
def test_restarted_member_retains_its_objects_and_repairs_damaged_ones(box, fs):
    mounts = members(fs, 2)
    assert fs.json("warmup", mounts[0])["cached_bytes"] == len(MODEL)
    mounts[0].crash()
    mounts[1].upgrade()
    guest = reader(fs)
    assert has_data(guest / "model", MODEL) and downloaded(guest, *mounts) == 0
    for path in (box / "cache0").glob("*/read/*/*"):
        with path.open("r+b") as file:
            file.write(b"damage")
    assert has_data(reader(fs) / "model", MODEL) and mounts[0].counter("cache_damaged") > 0
    fs.cluster.wait_for_finding("cache-groups", cause="damaged object")
    fs.curvefs("warmup", "--evict", guest)
    assert fs.json("warmup", "--check", guest)["cached_bytes"] == 0


@pytest.mark.long
def test_group_survives_an_outage_of_the_mds(box, private_cluster, s3):
    fs = create_fs(box, private_cluster, s3)
    (fs.mount() / "model").write_bytes(MODEL)
    mounts = members(fs, 2)
    mds = next(name for name in private_cluster.pids() if name.startswith("mds"))
    private_cluster.kill(mds)
    assert all_read(mounts, "model", MODEL) and downloaded(*mounts) < 1.1 * len(MODEL)
    private_cluster.start(mds)
    guest = reader(fs)
    wait_until(lambda: guest.counter("group_members") == 2, "the members have joined again")


def test_node_serves_encrypted_data_without_the_key(box, cluster, s3):
    key = ["--encrypt-passphrase-file", box.write("passphrase", "secret")]
    fs = create_fs(box, cluster, s3, "--compress", "lz4", *key)
    with fs.mount(*key) as mount:
        samples = write_samples(mount / "set", 60, 20 * KIB) | {"../model": MODEL}
        (mount / "model").write_bytes(MODEL)
    metrics = f"127.0.0.1:{system.free_ports(1)[0]}"
    node, guest = start_node(fs, "--metrics", metrics), reader(fs, *key)
    assert all(has_data(guest / "set" / name, samples[name]) for name in sorted(samples)) and downloaded(guest) < MIB
    assert b"curvefs_mount_cache_group_members 1" in urllib.request.urlopen(f"http://{metrics}/metrics").read()
    node.terminate()
    assert node.wait(DEADLINE) == 0


@pytest.mark.long
def test_killed_node_does_not_keep_a_local_cluster_running(box, private_cluster, s3):
    node = start_node(create_fs(box, private_cluster, s3))
    node.kill()
    node.wait(DEADLINE)
    private_cluster.down()


@pytest.mark.long
def test_imported_files_are_shared(s3, fs):
    source = Prefix(s3, "data")
    source["weights"] = MODEL
    fs.curvefs("import", source.url, fs.mount() / "top", *s3.options)
    start_node(fs)
    assert fs.json("warmup", reader(fs) / "top")["cached_bytes"] == len(MODEL)
    del source["weights"]
    assert has_data(reader(fs) / "top/weights", MODEL)


@pytest.mark.long
def test_serving_needs_a_right_and_tenants_read_their_own_files(box, cluster, s3):
    fs = create_fs(box, cluster, s3, "--require-token")
    plain = ["--token-file", fs.create_token("plain")[1]]
    with fs.mount(*plain) as mount:
        samples = write_samples(mount / "team/set", 60, 20 * KIB) | {"../model": MODEL}
        (mount / "team/model").write_bytes(MODEL)
        fs.curvefs("snapshot", "create", mount, "v1")
    fs.assert_mount_fails(*plain, "--cache-group", "g", "--cache-dir", box / "cache", says="--serve-cache")
    fs.curvefs("fs", "token", "create", fs.name, "--subdir", "/team", "--serve-cache", code=ANY_FAILURE, says="all directories")
    token_id, token = fs.create_token("node", "--read-only", "--serve-cache")
    start_node(fs, "--token-file", token)
    confined = ["--token-file", fs.create_token("tenant", "--subdir", "/team")[1]]
    for options in ["--cache-dir", box / "cache", "--cache-listen", "none"], ["--snapshot", "v1"]:
        tenant = reader(fs, *confined, *options)
        fs.curvefs("warmup", tenant)
        assert all(has_data(tenant / "set" / name, data) for name, data in samples.items())
        assert tenant.counter("group_received_bytes") >= len(MODEL)
    assert downloaded(tenant) == 0
    fs.curvefs("fs", "token", "revoke", fs.name, token_id)
    fs.cluster.wait_for_finding("cache-groups", cause="no members")


def test_options_are_validated(box, cluster_fs, standalone):
    standalone.assert_mount_fails("--cache-group", "g", code=ANY_FAILURE, says="cluster file system")
    cluster_fs.assert_mount_fails("--cache-listen", "127.0.0.1:0", code=ANY_FAILURE, says="needs --cache-group")
    cluster_fs.assert_mount_fails("--cache-group", "g", "--cache-dir", box / "cache", "--cache-listen", cluster_fs.cluster.mds,
                                  code=ANY_FAILURE, says="cannot listen")
    cluster_fs.curvefs("cache", "serve", cluster_fs.url, code=ANY_FAILURE, says="needs --cache-group")


@pytest.mark.parametrize("order", [sorted, list], ids=["by_name", "as_listed"])
def test_scan_of_a_directory_fetches_whole_packs_without_a_group(s3, standalone, order):
    with standalone.mount("--data", "s3://bucket/fs", *s3.options) as mount:
        for number in random.Random(1).sample(range(400), 400):
            (mount / str(number)).write_bytes(MODEL[:100 * KIB])
    with standalone.mount() as mount:
        assert all(has_data(mount / name, MODEL[:100 * KIB]) for name in order(os.listdir(mount)))
        assert mount.counter("store_get_requests") < 80
