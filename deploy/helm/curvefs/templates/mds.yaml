{{- $self := list . "mds" }}
{{- include "curvefs.serviceAndBudget" $self }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "curvefs.metadata" $self | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-mds
  replicas: 3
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
      containers:
        - name: mds
          image: {{ include "curvefs.image" . | quote }}
          command: [curvefs-mds]
          args:
            - --listen=$(POD_IP):8300
            - --advertise=$(POD_NAME).{{ include "curvefs.domain" $self }}:8300
            - --tls-ca=/run/curvefs/secrets/ca.pem
            - --tls-cert=/run/curvefs/secrets/server.pem
            - --tls-key=/run/curvefs/secrets/server.key
            - --require-tokens=true
            - --master-key-file=/run/curvefs/secrets/master.key
            - --etcd={{ include "curvefs.addresses" (list . "etcd" .Values.etcd.replicas 2379) }}
            - --etcd-ca=/run/curvefs/secrets/etcd-ca.pem
            - --etcd-cert=/run/curvefs/secrets/mds-etcd.pem
            - --etcd-key=/run/curvefs/secrets/mds-etcd.key
            {{- range .Values.mds.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- include "curvefs.podVariables" . | nindent 10 }}
          {{- include "curvefs.unprivileged" . | nindent 10 }}
          ports:
            - {name: grpc, containerPort: 8300}
            - {name: metrics, containerPort: 8301}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
          resources: {{ toJson .Values.mds.resources }}
          volumeMounts:
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
      volumes: {{- include "curvefs.secretVolume" $self | nindent 8 }}
