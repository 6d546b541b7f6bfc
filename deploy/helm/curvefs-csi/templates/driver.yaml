apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName }}
spec:
  # The attachment carries the volume's token to the node.
  attachRequired: true
  podInfoOnMount: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- range .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote .name }}
provisioner: {{ $.Values.driverName }}
parameters:
  fileSystem: {{ quote .fileSystem }}
  {{- with .inodes }}
  inodes: {{ int64 . | quote }}
  {{- end }}
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
allowVolumeExpansion: true
mountOptions: {{ .mountOptions | default list | toJson }}
{{- end }}
{{- if .Values.snapshots.enabled }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ quote .Values.snapshots.className }}
driver: {{ .Values.driverName }}
deletionPolicy: Delete
{{- end }}
