{{- $self := list . "mounter" }}
{{- $dir := include "csi.pluginDir" . -}}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "csi.metadata" $self | nindent 2 }}
spec:
  # Replacing this pod breaks the volumes on its node, so drain the node first.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "csi.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" $self | nindent 8 }}
        {{- with .Values.dataStore.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations: {curvefs.io/mounts-forks: "true"}
    spec:
      {{- include "csi.nodePodSettings" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-mounter
      # The mounts then have the node's name in 'curvefs client list'.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      # A mount retries unsaved data for one minute.
      terminationGracePeriodSeconds: 90
      containers:
        - name: mounter
          image: {{ include "csi.image" . | quote }}
          command: [curvefs-csi, mounter]
          args:
            - --socket={{ $dir }}/mounter.sock
          {{- include "csi.clientEnvironment" (list . "mount") | nindent 10 }}
          securityContext: {privileged: true}
          resources: {{ toJson .Values.mounter.resources }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ quote .Values.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            {{- range .Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: kubelet
          hostPath: {path: {{ quote .Values.kubeletDir }}, type: Directory}
        - name: secrets
          secret: {secretName: {{ quote .Values.clientSecret }}, defaultMode: 256}
        {{- range .Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
