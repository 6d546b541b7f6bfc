{{- $self := list . "etcd" }}
{{- $domain := include "curvefs.domain" $self }}
{{- $members := list }}
{{- range $i := until (int .Values.etcd.replicas) }}
{{- $name := printf "%s-etcd-%d" $.Release.Name $i }}
{{- $members = append $members (printf "%s=https://%s.%s:2380" $name $name $domain) }}
{{- end }}
{{- include "curvefs.serviceAndBudget" $self }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "curvefs.metadata" $self | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-etcd
  replicas: {{ .Values.etcd.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "curvefs.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "curvefs.labels" $self | nindent 8 }}
    spec:
      {{- include "curvefs.podSettings" . | nindent 6 }}
      {{- include "curvefs.antiAffinity" $self | nindent 6 }}
      securityContext: {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      containers:
        - name: etcd
          image: {{ .Values.etcd.image | quote }}
          command: [etcd]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/curvefs/etcd
            - --listen-client-urls=https://$(POD_IP):2379
            - --advertise-client-urls=https://$(POD_NAME).{{ $domain }}:2379
            - --listen-peer-urls=https://$(POD_IP):2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).{{ $domain }}:2380
            - --listen-metrics-urls=http://$(POD_IP):2381
            - --initial-cluster={{ join "," $members }}
            - --initial-cluster-token=curvefs
            - --heartbeat-interval=300
            - --election-timeout=3000
            - --auto-compaction-retention=5m
            - --client-cert-auth
            - --trusted-ca-file=/run/curvefs/secrets/etcd-ca.pem
            - --cert-file=/run/curvefs/secrets/etcd.pem
            - --key-file=/run/curvefs/secrets/etcd.key
            - --peer-client-cert-auth
            - --peer-trusted-ca-file=/run/curvefs/secrets/etcd-ca.pem
            - --peer-cert-file=/run/curvefs/secrets/etcd.pem
            - --peer-key-file=/run/curvefs/secrets/etcd.key
          {{- include "curvefs.podVariables" . | nindent 10 }}
          {{- include "curvefs.unprivileged" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
            timeoutSeconds: 5
          resources: {{ toJson .Values.etcd.resources }}
          volumeMounts:
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            - {name: data, mountPath: /var/lib/curvefs}
      volumes: {{- include "curvefs.secretVolume" $self | nindent 8 }}
  {{- include "curvefs.dataClaim" .Values.etcd | nindent 2 }}
