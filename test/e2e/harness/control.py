"""Sends commands to a mount without the curvefs program. See src/client/vfs/control.h."""
import fcntl
import json
import struct

_CONTROL_IOCTL = 1 << 30 | 4096 << 16 | ord("C") << 8 | 1


def send_command(root, command, mode="r+b", **arguments):
    """Returns the last line of the reply. `mode` is the mode in which the control file is opened."""
    line = json.dumps({"command": command, "arguments": arguments}).encode() + b"\n"
    with open(root / ".curvefs.user", mode, buffering=0) as control:
        fcntl.ioctl(control, _CONTROL_IOCTL, bytearray(struct.pack("=I4092s", len(line), line)))
        return json.loads(control.read().strip().splitlines()[-1])
