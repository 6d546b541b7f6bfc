{{- $self := list . "metaserver" }}
{{- include "curvefs.serviceAndBudget" $self }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "curvefs.metadata" $self | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-metaserver
  replicas: {{ .Values.metaserver.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.metaserver.updateStrategy }}}
  # A metaserver is ready before its replicas have caught up.
  minReadySeconds: 60
  selector:
    matchLabels: {{- include "curvefs.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "curvefs.labels" $self | nindent 8 }}
    spec:
      {{- include "curvefs.podSettings" . | nindent 6 }}
      {{- include "curvefs.antiAffinity" $self | nindent 6 }}
      initContainers:
        # A metaserver refuses a directory that a group can write, so fsGroup cannot grant the access.
        - name: own-volume
          image: {{ include "curvefs.image" . | quote }}
          command: [install, --directory, --owner=10001, --group=10001, --mode=0700, /var/lib/curvefs]
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE, FOWNER]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/curvefs}
      containers:
        - name: metaserver
          image: {{ include "curvefs.image" . | quote }}
          command: [curvefs-metaserver]
          args:
            - --listen=$(POD_IP):8200
            - --advertise=$(POD_NAME).{{ include "curvefs.domain" $self }}:8200
            - --tls-ca=/run/curvefs/secrets/ca.pem
            - --tls-cert=/run/curvefs/secrets/server.pem
            - --tls-key=/run/curvefs/secrets/server.key
            - --dir=/var/lib/curvefs/metaserver
            - --mds={{ include "curvefs.mdsAddresses" . }}
            - --host-name=$(POD_NAME)
            - --zone=$(POD_NAME)
            {{- range .Values.metaserver.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- include "curvefs.podVariables" . | nindent 10 }}
          envFrom: {{ toJson .Values.dataStore.envFrom }}
          {{- include "curvefs.unprivileged" . | nindent 10 }}
          ports:
            - {name: rpc, containerPort: 8200}
            - {name: grpc, containerPort: 8201}
            - {name: metrics, containerPort: 8202}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
          resources: {{ toJson .Values.metaserver.resources }}
          volumeMounts:
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            - {name: data, mountPath: /var/lib/curvefs}
            {{- range .Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "curvefs.secretVolume" $self | nindent 8 }}
        {{- range .Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
  {{- include "curvefs.dataClaim" .Values.metaserver | nindent 2 }}
