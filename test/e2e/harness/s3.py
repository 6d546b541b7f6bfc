"""The S3 test server, and proxies that inject faults between a client and an S3 server."""
import dataclasses
import http.client
import http.server
import itertools
import re
import select
import socket
import socketserver
import struct
import subprocess
import threading
import time
import urllib.parse

ACCESS_KEY, SECRET_KEY = "TESTACCESSKEY", "test-secret-key"  # conftest.py puts them in the environment
WITHOUT_KEYS = {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}
UNREACHABLE_ENDPOINT = "http://127.0.0.1:1"


@dataclasses.dataclass
class S3Server:
    """A running server that has a bucket named "bucket"."""
    name: str
    endpoint: str
    region: str
    pid: int
    access_key: str = ACCESS_KEY
    secret_key: str = SECRET_KEY
    scheme: str = "s3"

    @property
    def path(self):
        return urllib.parse.urlsplit(self.endpoint).path

    @property
    def options(self):
        return ["--s3-endpoint", self.endpoint, *(["--s3-region", self.region] if self.scheme == "s3" else [])]

    @property
    def env(self):
        if self.scheme == "gs":
            return {"STORAGE_EMULATOR_HOST": self.endpoint}
        if self.scheme == "az":
            return {"AZURE_STORAGE_CONNECTION_STRING":
                    f"AccountName={self.access_key};AccountKey={self.secret_key};BlobEndpoint={self.endpoint};"}
        return {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key}


def start_test_server(box, *options, region="test-region-1"):
    process = box.spawn(box.program("test/support/s3_test_server"), "--secret-key", SECRET_KEY,
                        "--region", region, *options, stdout=subprocess.PIPE, log="s3")
    endpoint = process.stdout.readline().strip()
    assert endpoint, "the S3 test server did not start"
    return S3Server("builtin", endpoint, region, process.pid)


class _Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, box, upstream, handler):
        super().__init__(("127.0.0.1", 0), handler)
        url = urllib.parse.urlsplit(upstream)
        self.upstream = ("127.0.0.1", url.port)
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}{url.path}"
        self.closed = False
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        box.defer(self.close)

    def handle_error(self, request, client_address):
        pass  # clients reset their connections when they are killed

    def close(self):
        if not self.closed:
            self.closed = True
            self.shutdown()
            self.server_close()


class Forwarder(_Proxy):
    """A second address of an S3 server, which stops working after close()."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(self.server.upstream) as upstream:
                peer = {self.request: upstream, upstream: self.request}
                while True:
                    for source in select.select(list(peer), [], [])[0]:
                        data = source.recv(1 << 16)
                        if not data or self.server.closed:
                            return
                        peer[source].sendall(data)

    def __init__(self, box, upstream):
        super().__init__(box, upstream, self.Handler)


class FaultProxy(_Proxy):
    """Forwards requests unchanged, so that their signatures stay valid, and makes some of them fail.

    With `every`, each n-th request gets the next of `faults`. With `hold`, the first request whose request
    line matches that pattern is executed, but its response is withheld. `injected` lists the faults so far.
    Requests that match `deny` fail as if a policy forbade them, and those that match `throttle` get SlowDown.
    """

    ERRORS = {"InternalError": 500, "SlowDown": 503, "TooManyRequests": 429}
    QUICK_FAULTS = ["delay", "reset", "lost-response", "truncate", *ERRORS]
    ALL_FAULTS = [*QUICK_FAULTS, "black-hole"]

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def reset(self):
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.connection.close()
            self.close_connection = True

        def forward(self, body):
            upstream = http.client.HTTPConnection(*self.server.upstream)
            upstream.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
            for header in self.headers.items():
                upstream.putheader(*header)
            upstream.endheaders(body)
            response = upstream.getresponse()
            return response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()

        def serve(self):
            length = int(self.headers.get("Content-Length", 0))
            body = self.rfile.read(length)
            fault = self.server.next_fault(urllib.parse.unquote(self.requestline))
            if fault == "held":
                self.forward(body)
            if fault:
                self.server.injected.append(fault)
            if fault in ("black-hole", "held"):
                self.rfile.read()  # until the client disconnects
            if fault in ("reset", "black-hole", "held") or len(body) < length:
                return self.reset()
            if fault == "delay":
                time.sleep(0.3)
            if fault in FaultProxy.ERRORS or fault == "AccessDenied":
                status, headers = FaultProxy.ERRORS.get(fault, 403), {}
                content = f"<Error><Code>{fault}</Code></Error>".encode()
            else:
                status, headers, content = self.forward(body)
            if fault == "lost-response":
                return self.reset()
            headers.pop("transfer-encoding", None)
            headers.setdefault("content-length", len(content))
            head = f"HTTP/1.1 {status} -\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            response = head.encode() + b"\r\n" + (b"" if self.command == "HEAD" else content)
            self.close_connection = fault == "truncate"
            return self.wfile.write(response[:len(response) // 2] if self.close_connection else response)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def __init__(self, box, upstream, every=0, faults=(), hold=None, deny=None):
        self.injected, self.throttle, self.deny = [], None, deny
        self._every, self._hold = every, hold
        # Only the first cycle can include the black hole, because a client needs many seconds to give up.
        self._faults = itertools.chain(faults, itertools.cycle(self.QUICK_FAULTS))
        self._requests = itertools.count(1)
        self._lock = threading.Lock()
        super().__init__(box, upstream, self.Handler)

    def next_fault(self, request_line):
        if (throttle := self.throttle) and re.search(throttle, request_line):
            return "SlowDown"
        if (deny := self.deny) and re.search(deny, request_line):
            return "AccessDenied"
        with self._lock:
            if self._hold and re.search(self._hold, request_line):
                self._hold = None
                return "held"
            return next(self._faults) if self._every and next(self._requests) % self._every == 0 else None
