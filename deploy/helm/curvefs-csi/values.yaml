# See docs/kubernetes.md.

image:
  # The repository to which you have pushed the image of the driver. Required.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
imagePullSecrets: []

# A Secret with an administrator's "invitation", and with 32 random bytes in "token.key". Only the controller receives it.
adminSecret: curvefs-admin
# A Secret with the "invitation" to any file system. The nodes use it only to reach the cluster.
clientSecret: curvefs-client
# Only for servers that are run separately: the addresses of the MDS, as HOST:PORT,... In place of the invitations,
# the Secrets then have ca.pem, and admin.pem and admin.key or mount.pem and mount.key.
mds: ""

# Each installation in one Kubernetes cluster needs its own name.
driverName: csi.curvefs.io
kubeletDir: /var/lib/kubelet

# The controller manages the file systems of these classes, and no others. Each entry has these keys:
#   name           The name of the StorageClass.
#   fileSystem     The name of an existing CurveFS file system.
#   inodes         The maximum number of files and directories in a volume. The default is no limit.
#   reclaimPolicy  Delete, which is the default, or Retain.
#   mountOptions   A list of options from docs/reference/configuration.md, such as "memory-cache-size=128MiB".
storageClasses: []

# Each entry runs a member of a cache group on every selected node. Volumes use it with the mount option
# "cache-group=NAME". The keys are:
#   name          The name of the group.
#   fileSystem    The name of the CurveFS file system.
#   tokenSecret   A Secret whose key "token" was created with --read-only --serve-cache.
#   hostPath      A directory on a fast local disk of the node.
#   size          The size of each cache, such as "500GiB".
#   nodeSelector  The default is node.nodeSelector.
#   resources     The default is no requests and no limits.
cacheGroups: []

# A volume from a snapshot or from another volume is a fork. With false, it is a clone. Clients of version 0.1.0 cannot
# mount a file system that has been forked, so the chart also uses clones if it finds a mounter pod of that version.
forks: true

snapshots:
  # It needs the VolumeSnapshot resource definitions and the snapshot controller of Kubernetes.
  enabled: false
  className: curvefs

# Access to the data store, for the controller and the mounters.
dataStore:
  # Sources of variables such as AWS_ACCESS_KEY_ID and CURVEFS_PASSPHRASE.
  envFrom: []
  # A shared directory for a dir: store, or the file for the mount option s3-ca.
  volumes: []
  volumeMounts: []
  # Annotations that assign a cloud role to the service accounts.
  serviceAccountAnnotations: {}
  # Labels such as azure.workload.identity/use. On GKE, a mounter has the identity of its node, whose network it uses.
  podLabels: {}

controller:
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  resources:
    requests: {cpu: 50m, memory: 256Mi}

node:
  # The mounter runs on the same nodes.
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  resources:
    requests: {cpu: 10m, memory: 32Mi}

mounter:
  # This container runs all mounts of its node. If it exceeds a memory limit, they all fail.
  resources:
    requests: {cpu: 100m, memory: 1Gi}

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.9.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.13.2
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.2.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0
