{{- if .Values.admin.enabled }}
{{- $self := list . "admin" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "curvefs.metadata" $self | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "curvefs.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "curvefs.labels" $self | nindent 8 }}
    spec:
      {{- include "curvefs.podSettings" . | nindent 6 }}
      # As process 1, sleep ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: admin
          image: {{ include "curvefs.image" . | quote }}
          command: [sleep, infinity]
          env:
            - {name: CURVEFS_MDS, value: {{ include "curvefs.mdsAddresses" . | quote }}}
            - {name: CURVEFS_TLS_CA, value: /run/curvefs/secrets/ca.pem}
            - {name: CURVEFS_TLS_CERT, value: /run/curvefs/secrets/admin.pem}
            - {name: CURVEFS_TLS_KEY, value: /run/curvefs/secrets/admin.key}
          envFrom: {{ toJson .Values.dataStore.envFrom }}
          {{- include "curvefs.unprivileged" . | nindent 10 }}
          volumeMounts:
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            {{- range .Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "curvefs.secretVolume" $self | nindent 8 }}
        {{- range .Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
