#!/usr/bin/env python3
"""In a cluster created by `cluster up --tls`, etcd rejects every certificate of the cluster's CA on both of its ports."""
import argparse
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile


def is_accepted(tls_dir, port, certificate):
    """Returns whether etcd serves a request on a connection with this client certificate (None: without one)."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # an attacker does not verify the server
    if certificate:
        context.load_cert_chain(f"{tls_dir}/{certificate}.pem", f"{tls_dir}/{certificate}.key")
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=30)
    try:
        connection.request("GET", "/version")
        return "etcdserver" in connection.getresponse().read().decode()
    except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
        return False
    finally:
        connection.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--curvefs", required=True)
    curvefs = os.path.abspath(parser.parse_args().curvefs)
    if not os.path.exists("/usr/bin/etcd"):
        print("SKIP etcd_ca: needs etcd", file=sys.stderr)
        sys.exit(77)

    def cluster(*args, check=True):
        return subprocess.run([curvefs, "cluster", *args, base], stdout=subprocess.PIPE, text=True, timeout=120, check=check).stdout

    base = tempfile.mkdtemp(prefix="curvefs-etcd-ca.")
    try:
        cluster("up", "--tls", "--etcd", "1", "--mds", "1")
        etcd = next(p for p in json.loads(cluster("status", "--json"))["processes"] if p["name"] == "etcd1")
        client_port = int(etcd["address"].split(":")[1])
        for port, allowed in ((client_port, "mds1-etcd"), (client_port + 1, "etcd1")):
            for certificate in ("mount", "metaserver1", "client", "mds1", None):
                assert not is_accepted(f"{base}/tls", port, certificate), f"port {port} accepts the certificate {certificate}"
            assert is_accepted(f"{base}/tls", port, allowed), f"port {port} rejects the certificate {allowed}"
    finally:
        cluster("down", "--force", check=False)
        shutil.rmtree(base, ignore_errors=True)
    print("ok etcd_ca")


if __name__ == "__main__":
    main()
