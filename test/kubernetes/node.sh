#!/usr/bin/env bash
# Runs a Kubernetes cluster with one node, at 10.9.0.1. test/e2e/test_real_kubernetes.py starts this script as process 1
# of new namespaces, in the directory that gets all state, the logs and the file kubeconfig.
set -euo pipefail
[ $$ = 1 ] || { echo "node.sh: this script must run in namespaces of its own" >&2; exit 2; }

# Hide everything of the machine that Kubernetes changes.
mount -t proc proc /proc
cgroups=$(grep ' /sys/fs/cgroup' /proc/mounts)
umount -l /sys
mount -t sysfs sysfs /sys
while read -r source path kind options _; do mount --mkdir -t "$kind" -o "$options,rw" "$source" "$path"; done <<<"$cgroups"
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then mkdir /sys/fs/cgroup/init && echo 1 >/sys/fs/cgroup/init/cgroup.procs; fi
mkdir node
cp -a /etc node
for path in /etc /var/lib /var/log; do mkdir -p "node$path" && mount --bind "node$path" "$path"; done
mount -t tmpfs -o mode=755 tmpfs /run
for path in /proc/sys/{vm/{overcommit_memory,panic_on_oom},kernel/{panic,panic_on_oops,keys/root_max*}}; do
  cat "$path" >"/run/${path##*/}" && mount --bind "/run/${path##*/}" "$path"
done
mount --make-rshared /

hostname node
ip link add cni0 up type bridge
ip address add 10.9.0.1/24 dev cni0
ip route add default dev cni0
rm -rf /etc/resolv.conf /etc/cni && echo "nameserver 10.9.0.1" >/etc/resolv.conf
install -D /dev/stdin /etc/cni/net.d/bridge.conf <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "isDefaultGateway": true,
 "ipam": {"type": "host-local", "subnet": "10.9.0.0/24"}}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
restrict_oom_score_adj = true
disable_apparmor = true
sandbox_image = "registry.example.org/tools:pause"
cni.bin_dir = "/usr/lib/cni"
END
cat >kubelet.yaml <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, cgroupDriver: cgroupfs, oomScoreAdj: 0,
 maxOpenFiles: $(ulimit -Hn), failSwapOn: false, imageGCHighThresholdPercent: 100, evictionHard: {nodefs.available: 0%},
 clusterDNS: [10.9.0.1], clusterDomain: cluster.local, volumePluginDir: /run/volume-plugins,
 authentication: {anonymous: {enabled: true}}, authorization: {mode: AlwaysAllow}}
END
cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin}}],
 clusters: [{name: test, cluster: {server: "https://10.9.0.1:6443", certificate-authority: "$PWD/api.pem"}}],
 users: [{name: admin, user: {token: admin}}]}
END
cat >Corefile <<END
. {
  bind 10.9.0.1
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $PWD/kubeconfig test
  }
}
END
echo "admin,admin,0,system:masters" >tokens.csv
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:10.9.0.1,IP:10.96.0.1 \
  -keyout api.key -out api.pem 2>/dev/null

start() { "$@" >"$1.log" 2>&1 & }
start containerd --config containerd.toml
start etcd --data-dir /run/etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.9.0.1 --allow-privileged \
  --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC --token-auth-file tokens.csv \
  --tls-cert-file api.pem --{tls-private-key,service-account-key,service-account-signing-key}-file=api.key \
  --service-account-issuer https://kubernetes.default.svc --kubelet-preferred-address-types InternalIP
touch /run/entered
until kubectl --kubeconfig kubeconfig get --raw /readyz >/dev/null 2>&1; do sleep 1; done
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --root-ca-file api.pem \
  --service-account-private-key-file api.key --flex-volume-plugin-dir /run/volume-plugins
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false
start kube-proxy --kubeconfig kubeconfig --proxy-mode iptables --conntrack-max-per-core 0 --oom-score-adj 0
start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip 10.9.0.1
start coredns
wait
