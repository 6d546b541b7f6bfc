# See docs/kubernetes.md.

image:
  # The repository to which you have pushed the CurveFS image. Required.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
imagePullSecrets: []

# It is part of the address of each host, and cannot be changed.
clusterDomain: cluster.local

# The pods run on nodes with different values of this label. Each pod is its own CurveFS zone.
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []

# Access to the data store, for the maintenance service and for commands.
dataStore:
  # Sources of variables such as AWS_ACCESS_KEY_ID.
  envFrom: []
  # A shared directory for a dir: store, or the file for --s3-ca.
  volumes: []
  volumeMounts: []

# The number of hosts. After you have lowered it, run 'curvefs server remove' for each pod that is gone.
replicas: 3
# An empty name selects the default storage class. It must not be a class of CurveFS.
storageClassName: ""
storage: 20Gi
# With OnDelete, you restart each pod yourself, after 'curvefs ok-to-stop'.
updateStrategy: RollingUpdate
# Options of the MDS and the metaserver from docs/reference/configuration.md, such as {meta-engine: rocksdb}. A host
# stores them, so an empty value is needed to restore a default.
options: {}
resources:
  requests: {cpu: 500m, memory: 1536Mi}
