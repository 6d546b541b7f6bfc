#!/usr/bin/env python3
"""A training job in PyTorch, on three mounts of one file system. Needs torch, numpy and pillow.

Run it through run.sh: RUN="PYTHON trainbench.py --inputs DIR". DIR is filled with generated JPEG images on the first
run. Each image shows stripes with noise, and its class is their direction.

Values are seconds. A step that exceeds --cap is reported as "capped", and the later steps as "skipped".

    dataset.copy      Ten threads copy the images to the first mount.
    epoch.first       The second mount lists them, and trains a small CNN on them through a shuffling DataLoader.
    epoch.second      It trains for another epoch.
    checkpoint.save   After each epoch, it saves the model and the optimizer with torch.save, fsync and rename.
    checkpoint.load   The third mount loads each checkpoint.

The checkpoint rows are the sum for both checkpoints. The script fails unless the loaded tensors equal the saved ones,
and the loaded model classifies the images.
"""
import argparse
import concurrent.futures
import copy
import json
import os
import pathlib
import shutil
import time

import numpy as np
import torch
from PIL import Image
from torch import nn

IMAGES, CLASSES, STORED_PIXELS, INPUT_PIXELS = 1500, 10, 256, 32
ROWS = ["dataset.copy", "epoch.first", "epoch.second", "checkpoint.save", "checkpoint.load"]


class Capped(Exception):
    """A step has exceeded its time limit."""


class Step:
    """Adds the duration of a `with` block to results[row]. The block calls check() between its operations."""

    def __init__(self, results, row, cap):
        self.results, self.row, self.cap = results, row, cap

    def __enter__(self):
        self.start = time.monotonic() - self.results.get(self.row, 0)
        return self

    def check(self):
        if time.monotonic() - self.start > self.cap:
            self.results[self.row] = "capped"
            raise Capped

    def __exit__(self, error, *_):
        if not error:
            self.check()
            self.results[self.row] = round(time.monotonic() - self.start, 3)


def generate_images(top):
    if top.is_dir():
        return
    new, random = top.with_suffix(".new"), np.random.default_rng(0)
    y, x = np.mgrid[:STORED_PIXELS, :STORED_PIXELS]
    for number in range(IMAGES):
        label = number % CLASSES
        angle = np.pi * label / CLASSES
        stripes = np.sin((x * np.cos(angle) + y * np.sin(angle)) / random.uniform(6, 10) + random.uniform(0, 2 * np.pi))
        pixels = 128 + stripes[..., None] * random.uniform(30, 70, 3) + random.normal(0, 25, (*x.shape, 3))
        (new / str(label)).mkdir(parents=True, exist_ok=True)
        Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(new / f"{label}/{number}.jpg", quality=85)
    new.rename(top)


class ImageFolder(torch.utils.data.Dataset):
    """The images TOP/LABEL/NAME."""

    def __init__(self, top):
        self.paths = sorted(path for directory in top.iterdir() for path in directory.iterdir())
        if len(self.paths) != IMAGES:
            raise RuntimeError(f"{top} has {len(self.paths)} images instead of {IMAGES}")

    def __len__(self):
        return IMAGES

    def __getitem__(self, index):
        path, size = self.paths[index], (INPUT_PIXELS, INPUT_PIXELS)
        with Image.open(path) as image:
            image.draft("RGB", size)
            pixels = np.array(image.resize(size))
        return torch.from_numpy(pixels).permute(2, 0, 1) / 128 - 1, int(path.parent.name)


def create_model():
    return nn.Sequential(nn.Conv2d(3, 16, 3, 2, 1), nn.ReLU(), nn.Conv2d(16, 32, 3, 2, 1), nn.ReLU(), nn.Flatten(),
                         nn.Linear(32 * (INPUT_PIXELS // 4) ** 2, 2048), nn.ReLU(), nn.Linear(2048, CLASSES))


def sync_directory(path):
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(fd)
    os.close(fd)


def copy_images(source, target, step):
    def copy_class(directory):
        (target / directory.name).mkdir()
        for path in sorted(directory.iterdir()):
            step.check()
            shutil.copyfile(path, target / directory.name / path.name)
        sync_directory(target / directory.name)

    target.mkdir(parents=True)
    with concurrent.futures.ThreadPoolExecutor(CLASSES) as pool:
        list(pool.map(copy_class, source.iterdir()))


def save_checkpoint(state, path):
    with open(path.with_suffix(".tmp"), "xb") as file:
        torch.save(state, file)
        file.flush()
        os.fsync(file.fileno())
    path.with_suffix(".tmp").rename(path)
    sync_directory(path.parent)


def run_job(images, writer, trainer, reader, measure):
    """The three paths name one directory on different mounts. measure(row) returns a Step."""
    torch.manual_seed(0)
    torch.set_num_threads(1)
    model = create_model()
    optimizer = torch.optim.Adam(model.parameters(), fused=True)
    with measure("dataset.copy") as step:
        copy_images(images, writer / "images", step)
    time.sleep(1)
    loader = None
    for epoch in "first", "second":
        with measure(f"epoch.{epoch}") as step:
            loader = loader or torch.utils.data.DataLoader(ImageFolder(trainer / "images"), batch_size=50, shuffle=True,
                                                           num_workers=2, persistent_workers=True)
            for inputs, labels in loader:
                step.check()
                optimizer.zero_grad()
                nn.functional.cross_entropy(model(inputs), labels).backward()
                optimizer.step()
        saved = copy.deepcopy({"model": model.state_dict(), "optimizer": optimizer.state_dict()["state"]})
        with measure("checkpoint.save"):
            save_checkpoint(saved, trainer / f"{epoch}.pt")
        with measure("checkpoint.load"):
            loaded = torch.load(reader / f"{epoch}.pt")
        torch.testing.assert_close(loaded, saved, rtol=0, atol=0)

    model = create_model()
    model.load_state_dict(loaded["model"])
    inputs, labels = next(iter(torch.utils.data.DataLoader(ImageFolder(images), batch_size=200, shuffle=True)))
    accuracy = (model(inputs).argmax(1) == labels).float().mean().item()
    print(f"checkpoint of {(reader / 'second.pt').stat().st_size / 1e6:.0f} MB, accuracy {accuracy:.0%}")
    if accuracy < 0.9:
        raise RuntimeError("the loaded model has not learned the classes")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mounts", nargs="+", metavar="MOUNT", help="three or more mounts of the file system")
    parser.add_argument("--inputs", required=True, type=pathlib.Path, metavar="DIR", help="where the images are cached")
    parser.add_argument("--cap", type=int, default=60, metavar="SECONDS", help="the limit per row (default: 60)")
    parser.add_argument("--out", type=pathlib.Path, metavar="FILE", help="also write the results as JSON")
    args = parser.parse_args()
    if len(args.mounts) < 3:
        parser.error("at least three mounts are needed")
    images, results = args.inputs / f"images-{IMAGES}", {}
    generate_images(images)
    try:
        run_job(images, *[pathlib.Path(mount, "training") for mount in args.mounts[:3]],
                lambda row: Step(results, row, args.cap))
    except Capped:
        # After the first epoch, the checkpoint rows hold only half of their sum.
        results = {row: value for row, value in results.items() if value == "capped" or not row.startswith("checkpoint")}
    results = {row: results.get(row, "skipped") for row in ROWS}
    for row, value in results.items():
        print(f"{row:20} {value}")
    if args.out:
        args.out.write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
