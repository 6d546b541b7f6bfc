#!/usr/bin/env bash
# Creates the certificates and keys that the charts need, and writes them as Secrets to DIR/secrets.yaml.
#
#   make_secrets.sh DIR RELEASE NAMESPACE [CLUSTER_DOMAIN]
#
# RELEASE and NAMESPACE are those of the chart "curvefs". A second run with the same DIR renews the certificates, and
# retains the authorities and the keys that encrypt stored data.
#
# The chart cannot do this itself: Helm issues only certificates that are also valid for servers, and CurveFS gives
# those the rights of an administrator.
set -euo pipefail
umask 077

if [ $# -lt 3 ] || [ $# -gt 4 ]; then
  echo "usage: $0 DIR RELEASE NAMESPACE [CLUSTER_DOMAIN]" >&2
  exit 2
fi
release=$2 namespace=$3 domain=$3.svc.${4:-cluster.local}
days=3650
mkdir -p "$1"
cd "$1"

new_key() {
  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"
}

# new_authority NAME SUBJECT
new_authority() {
  [ ! -e "$1.pem" ] || return 0
  new_key "$1"
  openssl req -x509 -key "$1.key" -days $days -subj "/CN=$2" -addext keyUsage=critical,keyCertSign,cRLSign -out "$1.pem"
}

# issue AUTHORITY NAME USAGE DNS_NAMES
issue() {
  new_key "$2"
  openssl req -x509 -key "$2.key" -CA "$1.pem" -CAkey "$1.key" -days $days -subj "/CN=$2" -out "$2.pem" \
    -addext basicConstraints=critical,CA:false -addext "extendedKeyUsage=$3" -addext "subjectAltName=$4"
}

# print_secret SUFFIX FILE...
print_secret() {
  printf -- '---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: "%s"\n  namespace: "%s"\ndata:\n' "$release-$1" "$namespace"
  shift
  for file in "$@"; do echo "  $file: $(openssl base64 -A -in "$file")"; done
}

new_authority ca CurveFS
new_authority etcd-ca "CurveFS etcd"
issue ca server serverAuth,clientAuth "DNS:*.$release-mds.$domain,DNS:*.$release-metaserver.$domain"
issue ca admin serverAuth,clientAuth DNS:admin
issue ca mount clientAuth DNS:mount
issue etcd-ca etcd serverAuth,clientAuth "DNS:*.$release-etcd.$domain"
issue etcd-ca mds-etcd clientAuth DNS:mds
for key in master.key token.key; do
  [ -s $key ] || openssl rand -hex -out $key 32
done

{
  print_secret etcd etcd-ca.pem etcd.pem etcd.key
  print_secret mds ca.pem server.pem server.key etcd-ca.pem mds-etcd.pem mds-etcd.key master.key
  print_secret metaserver ca.pem server.pem server.key
  print_secret admin ca.pem admin.pem admin.key token.key
  print_secret client ca.pem mount.pem mount.key
} >secrets.yaml
echo "Wrote $PWD/secrets.yaml. The directory has the keys of the authorities, so store it in a safe place."
