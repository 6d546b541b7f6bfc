{{/* A template whose argument is a list takes the root context and one name. */}}

{{- define "csi.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "csi.labels" -}}
app.kubernetes.io/name: curvefs-csi
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "csi.metadata" -}}
name: {{ (first .).Release.Name }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "csi.labels" . | nindent 2 }}
{{- end }}

{{- define "csi.pluginDir" -}}
{{ .Values.kubeletDir }}/plugins/{{ .Values.driverName }}
{{- end }}

{{/* The environment of a container that runs curvefs. The name is that of its certificate. */}}
{{- define "csi.clientEnvironment" -}}
envFrom: {{ toJson (first .).Values.dataStore.envFrom }}
env:
{{- if not (first .).Values.mds }}
  - {name: CURVEFS_INVITATION, value: /run/curvefs/secrets/invitation}
{{- else }}
  - {name: CURVEFS_MDS, value: {{ quote (first .).Values.mds }}}
  - {name: CURVEFS_TLS_CA, value: /run/curvefs/secrets/ca.pem}
  - {name: CURVEFS_TLS_CERT, value: /run/curvefs/secrets/{{ last . }}.pem}
  - {name: CURVEFS_TLS_KEY, value: /run/curvefs/secrets/{{ last . }}.key}
{{- end }}
{{- end }}

{{- define "csi.nodePodSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
priorityClassName: system-node-critical
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.node.nodeSelector }}
tolerations: {{ toJson .Values.node.tolerations }}
{{- end }}

{{- define "csi.sidecarSettings" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  # Only root can connect to the driver's socket.
  runAsUser: 0
resources:
  requests: {cpu: 10m, memory: 32Mi}
{{- end }}
