#!/usr/bin/env python3
"""fault_proxy.py http://HOST:PORT EVERY: stands before that S3 server, and has every EVERYth request go wrong, in one way after the other.
fault_proxy.py http://HOST:PORT 0 PATTERN: the first request whose line matches is carried out, and never answered ("held").

Prints its own endpoint, and then the name of each fault. Requests are passed on as they are, so their signatures hold."""
import http.client
import http.server
import itertools
import re
import socket
import struct
import sys
import threading

SERVER, EVERY = sys.argv[1].removeprefix("http://"), int(sys.argv[2])
REFUSALS = {"InternalError": 500, "SlowDown": 503, "TooManyRequests": 429}
REPEATED = ["delay", "reset", "lost-answer", "truncate", *REFUSALS]
# One hole only: the client takes many seconds to give it up.
faults = itertools.chain(REPEATED, ["black-hole"], itertools.cycle(REPEATED))
requests = itertools.count(1)
holds = sys.argv[3:]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def reset(self):
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.connection.close()
        self.close_connection = True

    def ask(self, body):
        server = http.client.HTTPConnection(SERVER)
        server.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
        for header in self.headers.items():
            server.putheader(*header)
        server.endheaders(body)
        answer = server.getresponse()
        return answer.status, {name.lower(): value for name, value in answer.getheaders()}, answer.read()

    def serve(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        fault = next(faults) if EVERY and next(requests) % EVERY == 0 else None
        if holds and re.search(holds[0], self.requestline):
            holds.clear()
            self.ask(body)
            fault = "held"
        if fault:
            sys.stdout.write(fault + "\n")
            sys.stdout.flush()
        if fault in ("black-hole", "held"):
            self.rfile.read()  # until the client hangs up
        if fault in ("reset", "black-hole", "held") or len(body) < length:
            return self.reset()
        if fault == "delay":
            threading.Event().wait(0.3)
        status, headers, content = (REFUSALS[fault], {}, f"<Error><Code>{fault}</Code></Error>".encode()) if fault in REFUSALS else self.ask(body)
        if fault == "lost-answer":
            return self.reset()
        headers.pop("transfer-encoding", None)
        headers.setdefault("content-length", len(content))
        head = f"HTTP/1.1 {status} -\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items()) + "\r\n"
        answer = head.encode() + (b"" if self.command == "HEAD" else content)
        self.close_connection = fault == "truncate"
        return self.wfile.write(answer[:len(answer) // 2] if self.close_connection else answer)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128


proxy = Proxy(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{proxy.server_port}", flush=True)
proxy.serve_forever()
