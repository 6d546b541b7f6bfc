"""Requests that go directly to the metaservers over gRPC, as those of an attacker would."""
import struct

from harness.util import require_programs, wait_until

OK, INVALID, NOT_PERMITTED, ACCESS_DENIED, NOT_LEADER, UNAVAILABLE = 0, 6, 11, 12, 24, 25  # MetaStatusCode


def varint(value):
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def message(fields):
    """Encodes {field number: int or bytes} as a protobuf message."""
    return b"".join(varint(number << 3) + varint(value) if isinstance(value, int)
                    else varint(number << 3 | 2) + varint(len(value)) + value for number, value in fields.items())


def send_to_all(fs, method, fields, token=b""):
    """Sends a request for the root's copyset to each metaserver, and yields the status codes."""
    require_programs("curl")
    request = message({1: message({1: fs.info()["id"], 3: fs.copysets()[0], 8: token}), **fields})
    (fs.box / "request").write_bytes(struct.pack(">BI", 0, len(request)) + request)
    scheme, options = "http", ["--http2-prior-knowledge"]
    if "CURVEFS_TLS_CA" in fs.env:
        scheme, options = "https", ["--cacert", fs.env["CURVEFS_TLS_CA"], "--cert", fs.env["CURVEFS_TLS_CERT"],
                                    "--key", fs.env["CURVEFS_TLS_KEY"]]
    for server in fs.cluster.metaservers():
        fs.box.run("curl", "-sS", *options, "-H", "content-type: application/grpc", "-H", "te: trailers",
                   "--data-binary", "@request", "--output", "reply",
                   f"{scheme}://{server['grpc_address']}/curvefs.proto.MetaServerService/{method}")
        reply = (fs.box / "reply").read_bytes()[5:]
        # A failure is a header whose first field is the status. The header's length takes one or two bytes.
        body = reply[2 if reply[1] < 128 else 3:]
        yield body[1] if reply[0] == 0x0A and body[0] == 0x08 else OK


def send_to_leader(fs, method, fields, token=b""):
    """Like send_to_all, but returns the first final status code."""
    def send():
        statuses = send_to_all(fs, method, fields, token)
        return next(([status] for status in statuses if status not in (NOT_LEADER, UNAVAILABLE)), None)

    return wait_until(send, "a leader serves the request")[0]
