{{- /* An upgrade would delete the servers of that release. */}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-metaserver" .Release.Name) }}
{{- fail "this release has separate servers; keep the chart of version 0.1.0, and change only its image.tag" }}
{{- end }}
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "curvefs.metadata" . | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  # A metaserver is ready before its replicas have caught up.
  minReadySeconds: 60
  selector:
    matchLabels: {{- include "curvefs.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "curvefs.labels" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The programs read their options from variables that start with CURVEFS_, as service links could.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.topologyKey }}
              labelSelector:
                matchLabels: {{- include "curvefs.labels" . | nindent 18 }}
      initContainers:
        # A server refuses a directory that a group can write, so fsGroup cannot grant the access.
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
        - name: server
          image: {{ include "curvefs.image" . | quote }}
          command:
            - sh
            - -ec
            # The first pod creates the cluster. Once the Secret exists, a pod with an empty disk joins it.
            - |
              invitation=/run/curvefs/secrets/invitation
              [ "$POD_NAME" != {{ .Release.Name }}-0 ] || [ -s $invitation ] || exec curvefs server init "$@"
              trap exit TERM
              until [ -s $invitation ] || [ -e "$CURVEFS_SERVER_DIR/host" ]; do sleep 1; done
              # The invitation names only the first pod, which may be the one that has lost its disk.
              if [ -s $invitation ]; then
                domain={{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
                servers=$(seq -s , -f "{{ .Release.Name }}-%g.$domain:8300" 0 {{ sub (min .Values.replicas 3) 1 }})
                echo "$(cut -d @ -f 1 $invitation)@$servers" >/var/lib/curvefs/invitation
                invitation=/var/lib/curvefs/invitation
              fi
              exec curvefs server join $invitation "$@"
            - sh
          args:
            - --foreground
            - --address=$(POD_NAME).{{ .Release.Name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
            {{- range $name, $value := .Values.options }}
            - -o
            - {{ printf "%s=%v" $name $value | quote }}
            {{- end }}
          env:
            - {name: CURVEFS_SERVER_DIR, value: /var/lib/curvefs/server}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          envFrom: {{ toJson .Values.dataStore.envFrom }}
          securityContext:
            runAsUser: 10001
            runAsGroup: 10001
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          ports:
            - {name: mds, containerPort: 8300}
            - {name: metaserver, containerPort: 8301}
            - {name: mds-metrics, containerPort: 8304}
            - {name: metrics, containerPort: 8305}
          readinessProbe:
            httpGet: {path: /health, port: metrics}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: secrets, mountPath: /run/curvefs/secrets, readOnly: true}
            - {name: data, mountPath: /var/lib/curvefs}
            {{- range .Values.dataStore.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # Root owns the files of a Secret, so an unprivileged container needs the mode 0444.
        - name: secrets
          secret: {secretName: {{ .Release.Name }}-hosts, defaultMode: 292, optional: true}
        {{- range .Values.dataStore.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage }}}
