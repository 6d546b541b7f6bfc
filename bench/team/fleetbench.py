#!/usr/bin/env python3
"""What training and inference jobs do with a distant object store. fleet.sh runs it.

    fleetbench.py STEP MOUNT...

Each row gives seconds, and the bytes that came from the store per distinct byte that the job reads.

    checkpoint   Every mount writes and syncs a shard of 128 MiB.
    write        Writes the files for the next steps.
    model_one    One mount maps a model of 512 MiB, and copies its tensors in the order of their names.
    model_all    All mounts do so at once.
    epochs       4,000 files of 100 KiB are shuffled and divided among the mounts, with 8 threads each. Two epochs.
    in_order     One thread reads half of those files in creation order, and the other half in listing order.
    columns      One mount reads 2 of 32 columns from each of 32 row groups, as a Parquet reader does.
    serving      The CPU time that the other members of a cache group need to serve the model to the first.

These steps use the first mount, and need the packages torch and safetensors:

    write_gpt2     Copies the file that GPT2 names: model.safetensors of the model openai-community/gpt2.
    gpt2_cat       Reads it with cat.
    gpt2_load      Maps it with safetensors, and copies the tensors with 4 threads.
    write_samples  Writes SAMPLES (default: 200,000) files of 8 KiB for the next step, and takes a snapshot.
    loader         A DataLoader with 4 workers reads them in random order. Two epochs. Its variants are words after
                   colons: `library` uses the package curvefs, `snapshot` reads the snapshot, and `warm` runs
                   `warmup` first. An epoch ends early after LIMIT seconds (default: 300).
"""
import mmap
import multiprocessing
import os
import random
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

step, *variants = sys.argv[1].split(":")
mounts = sys.argv[2:]
first = mounts[0]
MIB = 1 << 20
MODEL, TENSORS, FILES, SMALL = 512 * MIB, 128, 4000, 100 << 10
SAMPLES, SAMPLE, LIMIT = int(os.environ.get("SAMPLES", 200_000)), 8 << 10, int(os.environ.get("LIMIT", 300))
SOURCE = os.environ.get("FLEET_SOURCE")  # Set only for CurveFS.


def received():
    with open("/proc/net/dev") as file:
        return sum(int(line.split()[1]) for line in file if "wan0" in line)


@contextmanager
def row(name, needed_bytes):
    before, start, notes = received(), time.monotonic(), []
    yield notes
    seconds = time.monotonic() - start
    time.sleep(1)  # Read-ahead that is still in flight counts too.
    ratio = f"{(received() - before) / needed_bytes:6.2f} x" if needed_bytes else ""
    print(f"{name:32} {seconds:7.2f} s", ratio, *notes, flush=True)


def measure(name, needed_bytes, function, jobs):
    with row(name, needed_bytes), multiprocessing.get_context("fork").Pool(len(jobs)) as pool:
        pool.starmap(function, jobs, 1)


def in_threads(threads, function, items):
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(function, items))


def write(path, size):
    with open(path, "wb", buffering=0) as file:
        for offset in range(0, size, 4 * MIB):
            file.write(os.urandom(min(4 * MIB, size - offset)))
        if size > MIB:
            os.fsync(file.fileno())


def read(path):
    with open(path, "rb", buffering=0) as file:
        return file.read()


def path_of(top, number):
    return f"{top}/{number // 500}/{number}"


def write_set(top, files, size, threads):
    for number in range(0, files, 500):
        os.makedirs(os.path.dirname(path_of(top, number)))
    in_threads(threads, lambda number: write(path_of(top, number), size), range(files))
    subprocess.run(["sync", first], check=True)
    time.sleep(3)


def read_set(paths, threads):
    assert set(in_threads(threads, lambda path: len(read(path)), paths)) == {SMALL}


def load_model(mount):
    size = MODEL // TENSORS
    with open(f"{mount}/model", "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as view:
        for i in sorted(range(TENSORS), key=lambda i: f"layers.{i // 4}.{'qkvo'[i % 4]}"):
            assert len(view[i * size:(i + 1) * size]) == size


def read_columns(mount):
    fd, group = os.open(f"{mount}/model", os.O_RDONLY), MODEL // 32
    os.pread(fd, 64 << 10, MODEL - (64 << 10))
    for start in range(0, MODEL, group):
        for column in 3, 17:
            os.pread(fd, group // 32, start + column * group // 32)


def cat(path):
    subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)


def run_tool(*arguments):
    program = os.environ["CURVEFS"] if SOURCE else os.environ.get("JUICEFS", "juicefs")
    subprocess.run([program, *arguments], capture_output=True, check=True)


def measure_serving():
    def total(counter):
        return sum(int(dict(map(bytes.split, read(f"{mount}/.curvefs.stats").splitlines()))[counter]) for mount in mounts[1:])

    run_tool("warmup", f"{first}/model")
    before = total(b"process_cpu_microseconds")
    with row("serving", MODEL) as notes:
        cat(f"{first}/model")
        notes.append(f"{1000 * (total(b'process_cpu_microseconds') - before) / total(b'group_served_bytes'):.2f} cores per GB/s")


def load_gpt2(path):
    import safetensors
    import torch
    torch.set_num_threads(1)
    with row("gpt2.load", os.path.getsize(path)), safetensors.safe_open(path, "pt") as file:
        in_threads(4, lambda name: file.get_tensor(name).clone(), file.keys())


class Samples:
    """A data set for PyTorch. It reads through `client`, or through the kernel if that is None."""

    def __init__(self, client, top):
        self.client, self.top = client, top

    def __len__(self):
        return SAMPLES

    def __getitems__(self, indexes):
        paths = [path_of(self.top, index) for index in indexes]
        return [len(data) for data in (self.client.read_files(paths) if self.client else map(read, paths))]


def run_loader():
    from torch.utils.data import DataLoader
    name, client = ".".join(["loader", *variants]), None
    top = f"{first}/.snapshots/v1/samples" if "snapshot" in variants else f"{first}/samples"
    if "warm" in variants:
        with row(f"{name}.warmup", SAMPLES * SAMPLE):
            run_tool("warmup", top)
    if "library" in variants:
        import curvefs
        snapshot = {"snapshot": "v1"} if "snapshot" in variants else {}
        client, top = curvefs.Client(SOURCE, cache_dir=f"{first}.cache", **snapshot), "/samples"
    loader = DataLoader(Samples(client, top), batch_size=256, shuffle=True, num_workers=4, persistent_workers=True, collate_fn=list)
    for epoch in "first", "second":
        with row(f"{name}.{epoch}", SAMPLES * SAMPLE) as notes:
            start, files = time.monotonic(), 0
            for sizes in loader:
                assert set(sizes) == {SAMPLE}
                files += len(sizes)
                if time.monotonic() - start > LIMIT:
                    break
            notes.append(f"{files / (time.monotonic() - start):7.0f} files/s" + " (ended early)" * (files < SAMPLES))
        if files < SAMPLES:
            return


if step == "checkpoint":
    measure("checkpoint", 0, write, [(f"{mount}/shard-{os.getpid()}-{mount}", 128 * MIB) for mount in mounts])
elif step == "write":
    write(f"{first}/model", MODEL)
    write_set(f"{first}/set", FILES, SMALL, 16)
elif step == "model_one":
    measure("model.one", MODEL, load_model, [(first,)])
elif step == "model_all":
    measure("model.all", MODEL, load_model, [(mount,) for mount in mounts])
elif step == "epochs":
    for seed, name in enumerate(["epoch.first", "epoch.second"]):
        order = random.Random(seed).sample(range(FILES), FILES)
        shares = [[path_of(f"{mount}/set", number) for number in order[i::len(mounts)]] for i, mount in enumerate(mounts)]
        measure(name, FILES * SMALL, read_set, [(share, 8) for share in shares])
elif step == "in_order":
    with row("in_order.created", FILES // 2 * SMALL):
        read_set([path_of(f"{first}/set", number) for number in range(FILES // 2)], 1)
    with row("in_order.listed", FILES // 2 * SMALL):
        read_set([entry.path for d in range(FILES // 1000, FILES // 500) for entry in os.scandir(f"{mounts[-1]}/set/{d}")], 1)
elif step == "columns":
    measure("columns", MODEL // 16, read_columns, [(first,)])
elif step == "serving":
    measure_serving()
elif step == "write_gpt2":
    shutil.copyfile(os.environ["GPT2"], f"{first}/gpt2")
elif step == "gpt2_cat":
    with row("gpt2.cat", os.path.getsize(f"{first}/gpt2")):
        cat(f"{first}/gpt2")
elif step == "gpt2_load":
    load_gpt2(f"{first}/gpt2")
elif step == "write_samples":
    write_set(f"{first}/samples", SAMPLES, SAMPLE, 64)
    if SOURCE:
        run_tool("snapshot", "create", first, "v1")
elif step == "loader":
    run_loader()
else:
    sys.exit(__doc__)
