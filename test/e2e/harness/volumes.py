"""Image files, loop devices and NBD servers for file systems on a volume."""
import os
import socket

import pytest

from harness import system
from harness.util import DEADLINE, require_programs, require_root, retry


def image_file(box, size, name="volume.img"):
    """Returns the path of a new sparse file of `size` bytes."""
    path = box / name
    path.touch()
    os.truncate(path, size)
    return path


def loop_device(box, image):
    """Attaches the image to a loop device, which the sandbox detaches, and returns the device's path."""
    require_root()
    result = box.run("losetup", "--find", "--show", image, code=None)
    if result.code != 0:
        pytest.skip(f"cannot attach a loop device: {result.output.strip()}")
    box.defer(box.run, "losetup", "--detach", result.stdout.strip(), code=None)
    return result.stdout.strip()


def allocated_bytes(image):
    return os.stat(image).st_blocks * 512


class NbdServer:
    """nbdkit serving an image file. `filters` are names of nbdkit filters, and `parameters` configure them."""

    def __init__(self, box, image, filters=(), parameters=()):
        require_programs("nbdkit")
        self._box, self._port = box, system.free_ports(1)[0]
        self._filters, self._parameters = [f"--filter={name}" for name in filters], parameters
        self.url = f"nbd://127.0.0.1:{self._port}/volume"
        self.image = image
        self.start()

    def start(self):
        self.process = self._box.spawn("nbdkit", "--foreground", "--ipaddr", "127.0.0.1", "--port", self._port,
                                       *self._filters, "file", self.image, *self._parameters, log="nbdkit")
        retry(lambda: socket.create_connection(("127.0.0.1", self._port)).close(), "nbdkit listens")

    def kill(self):
        self.process.kill()
        self.process.wait(DEADLINE)
