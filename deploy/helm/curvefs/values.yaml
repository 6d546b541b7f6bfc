# See docs/kubernetes.md. Create the Secrets with deploy/helm/make_secrets.sh before you install the chart.

image:
  # The repository to which you have pushed the CurveFS image. Required.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
imagePullSecrets: []

# It must equal the domain in the certificates.
clusterDomain: cluster.local

# The pods of one component run on nodes with different values of this label. Each metaserver is its own CurveFS zone.
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []

# Access to the data store, for the metaservers' maintenance service and the administration pod.
dataStore:
  # Sources of variables such as AWS_ACCESS_KEY_ID.
  envFrom: []
  # A shared directory for a dir: store, or the file for --s3-ca.
  volumes: []
  volumeMounts: []

etcd:
  image: registry.k8s.io/etcd:3.5.21-0
  # 3 or 5. It cannot be changed after the installation.
  replicas: 3
  # An empty name selects the default storage class. It must not be a class of CurveFS.
  storageClassName: ""
  storage: 4Gi
  resources:
    requests: {cpu: 100m, memory: 256Mi}

mds:
  # Further options from docs/reference/configuration.md, such as "--offline-after=30m".
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

metaserver:
  # At least 3. Retire a metaserver before you lower this number.
  replicas: 3
  storageClassName: ""
  storage: 20Gi
  # With OnDelete, you restart each pod yourself, after 'curvefs ok-to-stop'.
  updateStrategy: RollingUpdate
  # Further options, such as "--meta-engine=rocksdb".
  extraArgs: []
  resources:
    requests: {cpu: 500m, memory: 1Gi}

admin:
  # Runs a pod with the administrator's certificate, for 'kubectl exec'.
  enabled: true
