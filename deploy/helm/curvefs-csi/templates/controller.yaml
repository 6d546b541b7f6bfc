{{- $self := list . "controller" }}
{{- $fileSystems := list }}
{{- range .Values.storageClasses }}{{ $fileSystems = append $fileSystems .fileSystem }}{{ end }}
{{- $forks := .Values.forks | default false }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if and (eq (dig "metadata" "labels" "app.kubernetes.io/component" "" .) "mounter")
           (not (dig "metadata" "annotations" "curvefs.io/mounts-forks" "" .)) }}{{ $forks = false }}{{ end }}
{{- end }}
{{- $sidecars := list "provisioner" "attacher" "resizer" }}
{{- if .Values.snapshots.enabled }}{{ $sidecars = append $sidecars "snapshotter" }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "csi.metadata" $self | nindent 2 }}
spec:
  # A file system has one controller. A new one fences its predecessor.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "csi.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" $self | nindent 8 }}
        {{- with .Values.dataStore.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      enableServiceLinks: false
      priorityClassName: system-cluster-critical
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      containers:
        - name: controller
          image: {{ include "csi.image" . | quote }}
          command: [curvefs-csi, controller]
          args:
            - --socket=/run/csi/csi.sock
            - --driver-name={{ .Values.driverName }}
            - --file-systems={{ uniq $fileSystems | join "," }}
            {{- if not $forks }}
            - --forks=false
            {{- end }}
            - --work-dir=/run/curvefs/mounts
            - --token-key-file=/run/curvefs/secrets/token.key
          {{- include "csi.clientEnvironment" (list . "admin") | nindent 10 }}
          # The controller mounts each file system, which needs /dev/fuse.
          securityContext: {privileged: true}
          resources: {{ toJson .Values.controller.resources }}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            {{- range .Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range $sidecars }}
        - name: {{ . }}
          image: {{ get $.Values.sidecars . | quote }}
          args:
            - --csi-address=/run/csi/csi.sock
            - --timeout=2m
            {{- if eq . "resizer" }}
            # Volumes grow while they are in use, so the resizer need not watch all pods.
            - --handle-volume-inuse-error=false
            {{- end }}
          {{- include "csi.sidecarSettings" $ | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        - name: secrets
          secret: {secretName: {{ quote .Values.adminSecret }}, defaultMode: 256}
        {{- range .Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
