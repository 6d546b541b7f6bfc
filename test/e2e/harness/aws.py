"""A stand-in for the AWS services that issue temporary credentials: STS, the container endpoint and IMDSv2."""
import datetime
import hashlib
import hmac
import http.server
import json
import re
import threading
import time
import urllib.parse

from harness.s3 import ACCESS_KEY, SECRET_KEY

ROLE = "arn:aws:iam::123456789012:role/curvefs"
SOURCE_ACCESS_KEY, SOURCE_SECRET_KEY = "SOURCEKEY", "source-secret"  # may assume ROLE, but not use S3


def signature_of(headers, body):
    """Computes the AWS Signature Version 4 of a POST to STS, independently of the client."""
    scope, names = re.search(rf"Credential={SOURCE_ACCESS_KEY}/([^,]+), SignedHeaders=([^,]+)",
                             headers["Authorization"]).groups()
    assert scope.endswith("/sts/aws4_request")
    canonical = "\n".join(["POST", "/", "", *(f"{name}:{headers[name]}" for name in names.split(";")), "", names,
                           hashlib.sha256(body).hexdigest()])
    text = "\n".join(["AWS4-HMAC-SHA256", headers["x-amz-date"], scope, hashlib.sha256(canonical.encode()).hexdigest()])
    key = b"AWS4" + SOURCE_SECRET_KEY.encode()
    for part in [*scope.split("/"), text]:
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


class CredentialService(http.server.ThreadingHTTPServer):
    """Issues credentials for an S3 test server with `--session-tokens expiring`.

    A client proves its identity with the text of `token_file`. `issued` lists the expiry times so far.
    """

    class Handler(http.server.BaseHTTPRequestHandler):
        def reply(self, status, text=""):
            self.send_response(status)
            self.send_header("Content-Length", len(text))
            self.end_headers()
            self.wfile.write(text.encode())

        def do_PUT(self):
            valid = self.path == "/latest/api/token" and "X-aws-ec2-metadata-token-ttl-seconds" in self.headers
            self.reply(200 if valid else 400, "metadata-session")

        def do_GET(self):
            if not self.server.available:
                return self.reply(503)
            if self.path == "/container":
                authorized = self.headers["Authorization"] == self.server.token_file.read_text().strip()
            else:
                authorized = self.headers["X-aws-ec2-metadata-token"] == "metadata-session"
            if not authorized:
                return self.reply(401)
            if self.path == "/latest/meta-data/iam/security-credentials/":
                return self.reply(200, "the-role")
            if self.path not in ("/container", "/latest/meta-data/iam/security-credentials/the-role"):
                return self.reply(404)
            keys = self.server.issue()
            return self.reply(200, json.dumps({"Token": keys.pop("SessionToken"), **keys}))

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            form = dict(urllib.parse.parse_qsl(body.decode()))
            action = form["Action"]
            if action == "AssumeRole":
                authorized = self.headers["Authorization"].endswith(signature_of(self.headers, body))
            else:
                authorized = form["WebIdentityToken"] == self.server.token_file.read_text().strip()
            if not authorized or form["RoleArn"] != ROLE or not form["RoleSessionName"]:
                return self.reply(403, "<ErrorResponse><Error><Code>AccessDenied</Code><Message>Not authorized"
                                       "</Message></Error></ErrorResponse>")
            keys = "".join(f"<{name}>{value}</{name}>" for name, value in self.server.issue().items())
            return self.reply(200, f"<{action}Response><{action}Result><Credentials>{keys}</Credentials>"
                                   f"</{action}Result></{action}Response>")

        def log_message(self, *_):
            pass

    def __init__(self, box, lifetime=3600):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_address[1]}"
        self.lifetime, self.available, self.issued = lifetime, True, []
        self.token_file = box / "identity"
        self.token_file.write_text("first+token/=\n")
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        box.defer(self.server_close)
        box.defer(self.shutdown)

    def issue(self):
        expires = time.time() + self.lifetime
        self.issued.append(expires)
        return {"AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "SessionToken": str(int(expires * 1000)),
                "Expiration": datetime.datetime.fromtimestamp(expires, datetime.timezone.utc).isoformat()}
