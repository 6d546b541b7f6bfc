{{- range .Values.cacheGroups }}
{{- $self := list $ (printf "cache-%s" .name) }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "csi.metadata" $self | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "csi.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" $self | nindent 8 }}
        {{- with $.Values.dataStore.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      nodeSelector: {{ toJson (.nodeSelector | default $.Values.node.nodeSelector) }}
      tolerations: {{ toJson $.Values.node.tolerations }}
      serviceAccountName: {{ $.Release.Name }}-mounter
      # The mounts use the network of their node too.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers:
        - name: cache
          image: {{ include "csi.image" $ | quote }}
          command: [curvefs, cache, serve]
          args:
            - curvefs://{{ .fileSystem }}
            - --cache-group={{ .name }}
            - --cache-dir=/var/lib/curvefs-cache
            - --cache-size={{ .size }}
            - --cache-listen=$(NODE_IP):0
            - --token-file=/run/curvefs/token/token
          {{- include "csi.clientEnvironment" (list $ "mount") | nindent 10 }}
            - {name: CURVEFS_STATE_DIR, value: /var/lib/curvefs-cache/state}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            # The kubelet creates the cache directory for root.
            runAsUser: 0
          resources: {{ toJson (.resources | default dict) }}
          volumeMounts:
            - {name: cache, mountPath: /var/lib/curvefs-cache}
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            - {name: token, mountPath: /run/curvefs/token, readOnly: true}
            {{- range $.Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: cache
          hostPath: {path: {{ quote .hostPath }}, type: DirectoryOrCreate}
        - name: secrets
          secret: {secretName: {{ quote $.Values.clientSecret }}, defaultMode: 256}
        - name: token
          secret: {secretName: {{ quote .tokenSecret }}, defaultMode: 256}
        {{- range $.Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
