"""Reads and writes objects as another program would. It shares no code with the client under test."""
import hashlib
import hmac
import http.client
import json
import time
import urllib.parse
from xml.etree import ElementTree

from harness.third_party_s3 import azure_sas
from harness.util import wait_until


def _quote(text, safe=""):
    return urllib.parse.quote(text, safe=safe)


class Prefix:
    """The objects below a prefix in the bucket of an S3Server. Keys are relative to the prefix."""

    def __init__(self, server, prefix):
        self.server, self.prefix = server, prefix + "/"
        self.url = f"{server.scheme}://bucket/{prefix}"
        self.host = urllib.parse.urlsplit(server.endpoint).netloc

    def _sign(self, method, path, query, headers, body):
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers |= {"host": self.host, "x-amz-date": now, "x-amz-content-sha256": digest}
        names, scope = sorted(headers), [now[:8], self.server.region, "s3", "aws4_request"]
        request = "\n".join([method, path, query, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), digest])
        key = f"AWS4{self.server.secret_key}".encode()
        for text in *scope, "\n".join(["AWS4-HMAC-SHA256", now, "/".join(scope), hashlib.sha256(request.encode()).hexdigest()]):
            key = hmac.digest(key, text.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={self.server.access_key}/{'/'.join(scope)}, "
                                    f"SignedHeaders={';'.join(names)}, Signature={key.hex()}")

    def request(self, method, key, query="", body=b"", headers=()):
        """Returns the headers and the body of the reply. The key None stands for the bucket."""
        headers, name = dict(headers), "" if key is None else self.prefix + key
        path = f"{self.server.path}/bucket{name and '/'}{_quote(name, '/')}"
        if self.server.scheme == "s3":
            self._sign(method, path, query, headers, body)
        elif self.server.scheme == "az":
            query, headers = f"{query}&{azure_sas()}", headers | {"x-ms-blob-type": "BlockBlob"}
        elif method == "PUT":
            method, path, query = "POST", "/upload/storage/v1/b/bucket/o", f"uploadType=media&name={_quote(name)}"
        else:
            path, query = f"/storage/v1/b/bucket/o{name and '/'}{_quote(name)}", query or "alt=media"
        connection = http.client.HTTPConnection(self.host)
        connection.request(method, f"{path}{query and '?'}{query}", body, headers)
        reply = connection.getresponse()
        content = reply.read()
        connection.close()
        assert reply.status < 300, (method, path, reply.status, content)
        return {name.lower(): value for name, value in reply.getheaders()}, content

    def __getitem__(self, key):
        return self.request("GET", key)[1]

    def __setitem__(self, key, data):
        self.request("PUT", key, body=data)

    def __delitem__(self, key):
        self.request("DELETE", key)

    def update(self, objects):
        for key, data in objects.items():
            self[key] = data
        return objects

    def keys(self):
        """Returns the first 1,000 keys."""
        scheme = self.server.scheme
        text = self.request("GET", None, "comp=list&restype=container&" * (scheme == "az") + f"prefix={_quote(self.prefix)}")[1]
        names = ([item["name"] for item in json.loads(text).get("items", [])] if scheme == "gs" else
                 [node.text for node in ElementTree.fromstring(text).findall(".//{*}Key" if scheme == "s3" else ".//Name")])
        return {name.removeprefix(self.prefix) for name in names}

    def stored_bytes(self):
        """Returns the total size of the objects. Supports only S3."""
        total, after = 0, self.prefix
        while True:
            query = f"list-type=2&prefix={_quote(self.prefix)}&start-after={_quote(after)}"
            _, text = wait_until(lambda: self.request("GET", None, query), "the store replies",
                                 retry_on=(OSError, AssertionError, http.client.HTTPException))
            if not (page := ElementTree.fromstring(text).findall("{*}Contents")):
                return total
            total, after = total + sum(int(item.findtext("{*}Size")) for item in page), page[-1].findtext("{*}Key")


def read_tree(root):
    """Returns the contents of the regular files below `root`, by their relative paths."""
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file() and not path.is_symlink()}


def paths_with(report, event):
    return {row["path"] for row in report["events"] if row["event"] == event}
