{{/* A template whose argument is a list takes the root context and the name of a component. */}}

{{- define "curvefs.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "curvefs.labels" -}}
app.kubernetes.io/name: curvefs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "curvefs.metadata" -}}
name: {{ (first .).Release.Name }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "curvefs.labels" . | nindent 2 }}
{{- end }}

{{/* The DNS domain of a component's pods. */}}
{{- define "curvefs.domain" -}}
{{- $root := first . -}}
{{ $root.Release.Name }}-{{ last . }}.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end }}

{{/* HOST:PORT,... for the pods of a component. The arguments are the root, the component, the count and the port. */}}
{{- define "curvefs.addresses" -}}
{{- $root := index . 0 }}{{ $component := index . 1 }}{{ $port := index . 3 }}
{{- range $i := until (int (index . 2)) }}
{{- if $i }},{{ end }}{{ $root.Release.Name }}-{{ $component }}-{{ $i }}.{{ include "curvefs.domain" (list $root $component) }}:{{ $port }}
{{- end }}
{{- end }}

{{- define "curvefs.mdsAddresses" -}}
{{ include "curvefs.addresses" (list . "mds" 3 8300) }}
{{- end }}

{{/* The headless Service and the PodDisruptionBudget of a StatefulSet. */}}
{{- define "curvefs.serviceAndBudget" -}}
apiVersion: v1
kind: Service
metadata: {{- include "curvefs.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # The servers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "curvefs.labels" . | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "curvefs.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "curvefs.labels" . | nindent 6 }}
{{- end }}

{{- define "curvefs.podSettings" -}}
automountServiceAccountToken: false
# The programs read their options from variables that start with CURVEFS_, as service links could.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "curvefs.antiAffinity" -}}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: {{ (first .).Values.topologyKey }}
        labelSelector:
          matchLabels: {{- include "curvefs.labels" . | nindent 12 }}
{{- end }}

{{- define "curvefs.unprivileged" -}}
securityContext:
  runAsUser: 10001
  runAsGroup: 10001
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "curvefs.podVariables" -}}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
{{- end }}

{{/* Root owns the files of a Secret, so an unprivileged container needs the mode 0444. */}}
{{- define "curvefs.secretVolume" -}}
- name: secrets
  secret: {secretName: {{ (first .).Release.Name }}-{{ last . }}, defaultMode: 292}
{{- end }}

{{/* The argument is the values of a component. */}}
{{- define "curvefs.dataClaim" -}}
volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .storageClassName }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ .storage }}}
{{- end }}
