"""A stand-in for the services of Google Cloud and Azure that issue access tokens, and for a store that checks them."""
import base64
import http.client
import http.server
import json
import threading
import time
import urllib.parse

AZURE_RESOURCE = "https://storage.azure.com/"
GCS_SCOPE = "https://www.googleapis.com/auth/devstorage.read_write"


class TokenService(http.server.ThreadingHTTPServer):
    """Issues tokens that last `lifetime` seconds. A client proves its identity with "secret", or with `key_file`.

    A storage request with a valid token goes to the server `store`, with `store_query` instead of the token. Without
    a store, it fails with 403. `accepted` has the tokens of those requests, and `expiry` all tokens so far.
    """

    class Handler(http.server.BaseHTTPRequestHandler):
        def reply(self, status, body, headers=()):
            self.send_response(status)
            for name, value in headers:
                if name.lower() not in ("connection", "transfer-encoding"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def is_signed_by_service_account(self, assertion):
            text, signature = assertion.rsplit(".", 1)
            box, claims = self.server.box, json.loads(base64.urlsafe_b64decode(text.split(".")[1] + "=="))
            (box / "signature").write_bytes(base64.urlsafe_b64decode(signature + "=="))
            box.run("openssl", "dgst", "-sha256", "-prverify", self.server.key_file, "-signature", box / "signature", input=text)
            return (claims["iss"], claims["scope"], claims["aud"]) == ("robot", GCS_SCOPE, self.server.endpoint + "/token")

        def proves_identity(self, path, fields):
            match path, fields:
                case "/token", {"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer"}:
                    return self.is_signed_by_service_account(fields["assertion"])
                case "/token", {"grant_type": "refresh_token", "client_id": "client"}:
                    return fields["refresh_token"] == "secret"
                case "/token", {"grant_type": "urn:ietf:params:oauth:grant-type:token-exchange", "audience": "pool"}:
                    return fields["subject_token"] == "secret"
                case "/impersonate/token", _:
                    return self.server.expiry.pop(self.headers["Authorization"].removeprefix("Bearer "))
                case "/computeMetadata/v1/instance/service-accounts/default/token", _:
                    return self.headers["Metadata-Flavor"] == "Google"
                case "/tenant/oauth2/v2.0/token", {"grant_type": "client_credentials", "client_id": "client"}:
                    proof = fields.get("client_secret") or fields["client_assertion"]
                    return (fields["scope"], proof) == (AZURE_RESOURCE + ".default", "secret")
                case "/metadata/identity/oauth2/token", {"api-version": "2018-02-01"}:
                    return (self.headers["Metadata"], fields["resource"]) == ("true", AZURE_RESOURCE)
                case "/app/token", {"api-version": "2019-08-01"}:
                    return self.headers["X-IDENTITY-HEADER"] == "secret"
            return False

        def serve(self):
            service, (path, _, query) = self.server, self.path.partition("?")
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if path.endswith("/token"):
                if self.proves_identity(path, dict(urllib.parse.parse_qsl(query or body.decode()))):
                    return self.reply(200, json.dumps({"access_token": service.issue(), "expires_in": service.lifetime}).encode())
                return self.reply(400, b'{"error": "invalid_grant", "error_description": "Unknown identity"}')
            headers = dict(self.headers)
            token = headers.pop("Authorization", "").removeprefix("Bearer ")
            if service.expiry.get(token, 0) < time.time():
                return self.reply(401, b"", [("x-ms-error-code", "InvalidAuthenticationInfo")])
            service.accepted.add(token)
            if not service.store:
                return self.reply(403, b"")
            store = http.client.HTTPConnection(urllib.parse.urlsplit(service.store.endpoint).netloc)
            store.request(self.command, f"{path}?{query}&{service.store_query}", body, headers)
            response = store.getresponse()
            return self.reply(response.status, response.read(), response.getheaders())

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def __init__(self, box, store=None, store_query="", lifetime=3600):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.box, self.store, self.store_query, self.lifetime = box, store, store_query, lifetime
        self.endpoint, self.key_file = f"http://127.0.0.1:{self.server_port}", box / "key.pem"
        self.expiry, self.accepted = {}, set()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        box.defer(self.server_close)
        box.defer(self.shutdown)

    def issue(self):
        token = f"token{time.monotonic_ns()}"
        self.expiry[token] = time.time() + self.lifetime
        return token
