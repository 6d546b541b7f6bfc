{{- $self := list . "node" }}
{{- $dir := include "csi.pluginDir" . -}}
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "csi.metadata" $self | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "csi.labels" $self | nindent 6 }}
  template:
    metadata:
      labels: {{- include "csi.labels" $self | nindent 8 }}
    spec:
      {{- include "csi.nodePodSettings" . | nindent 6 }}
      containers:
        - name: node
          image: {{ include "csi.image" . | quote }}
          command: [curvefs-csi, node]
          args:
            - --socket={{ $dir }}/csi.sock
            - --driver-name={{ .Values.driverName }}
            - --node-name=$(NODE_NAME)
            - --key-file={{ $dir }}/node.key
            - --mounter-socket={{ $dir }}/mounter.sock
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext: {privileged: true}
          resources: {{ toJson .Values.node.resources }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ quote .Values.kubeletDir }}, mountPropagation: Bidirectional}
        - name: registrar
          image: {{ quote .Values.sidecars.registrar }}
          args:
            - --csi-address=/run/csi/csi.sock
            - --kubelet-registration-path={{ $dir }}/csi.sock
          {{- include "csi.sidecarSettings" . | nindent 10 }}
          volumeMounts:
            - {name: plugin, mountPath: /run/csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - name: kubelet
          hostPath: {path: {{ quote .Values.kubeletDir }}, type: Directory}
        - name: plugin
          hostPath: {path: {{ quote $dir }}, type: DirectoryOrCreate}
        - name: registration
          hostPath: {path: "{{ .Values.kubeletDir }}/plugins_registry", type: Directory}
