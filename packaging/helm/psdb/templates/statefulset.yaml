{{- /* The nodes: the StatefulSet up to its update strategy, which is at the end of this file. */}}
{{- define "psdb.statefulSet" }}
{{- if and .Values.advertiseClient (not .Values.replicaSet) }}
{{- fail "advertiseClient needs replicaSet: without it, nodes name no addresses to clients" }}
{{- end }}
{{- if and .Values.zonesFromMachines .Values.zones }}
{{- fail "set zonesFromMachines or zones, not both" }}
{{- end }}
{{- if and .Values.tls.names .Values.tls.existingSecret }}
{{- fail "set tls.names or tls.existingSecret, not both" }}
{{- end }}
{{- $encryption := .Values.encryption | default dict }}
{{- if and $encryption.existingSecret $encryption.keyCommand }}
{{- fail "set encryption.existingSecret or encryption.keyCommand, not both" }}
{{- end }}
{{- $trust := "tlsCAFile=/var/lib/psdb/data/authorities.pem" }}
{{- $env := dict "PSDB_CONFIG" "/etc/psdb/config/psdb.toml" "PSDB_NODE" "$(POD_NAME)" "PSDB_DATA" "/var/lib/psdb/data" }}
{{- $env = merge $env (dict "PSDB_LISTEN" .Values.listen "PSDB_ADMIN" .Values.listen "PSDB_FIRST_USER" .Values.auth.username) }}
{{- if $encryption.existingSecret }}{{ $_ := set $env "PSDB_ENCRYPTION_KEY_FILE" "/etc/psdb/encryption/key" }}{{ end }}
{{- /* Kubernetes expands $(NAME) in a variable, and makes $ of $$. */}}
{{- with $encryption.keyCommand }}{{ $_ := set $env "PSDB_ENCRYPTION_KEY_COMMAND" (replace "$" "$$" .) }}{{ end }}
{{- with .Values.replicaSet }}{{ $_ := set $env "PSDB_REPLICA_SET" . }}{{ end }}
{{- with .Values.advertiseClient }}{{ $_ := set $env "PSDB_ADVERTISE_CLIENT" . }}{{ end }}
{{- if .Values.tls.existingSecret }}
{{- $env = merge $env (dict "PSDB_TLS_CERT" "/etc/psdb/tls/tls.crt" "PSDB_TLS_KEY" "/etc/psdb/tls/tls.key") }}
{{- /* That certificate is not for loopback, and its authority is not known here. The connection does not leave the pod. */}}
{{- $trust = "tlsInsecure=true" }}
{{- else }}
{{- $names := .Values.tls.names | default list }}
{{- with include "psdb.clientService" . }}
{{- $inNamespace := printf "%s.%s" . $.Release.Namespace }}
{{- $names = concat (list . $inNamespace (printf "%s.svc" $inNamespace) (include "psdb.clientHost" $)) $names }}
{{- end }}
{{- with $names }}{{ $_ := set $env "PSDB_TLS_NAMES" (join "," .) }}{{ end }}
{{- end }}
{{- /* With PSDB_PASSWORD, for commands such as: kubectl exec psdb-0 -- psdb status */}}
{{- $_ := set $env "PSDB_URI" (printf "mongodb://%s@127.0.0.1/?tls=true&%s" .Values.auth.username $trust) }}
{{- $reserved := list "PSDB_PASSWORD" "PSDB_FIRST_PASSWORD" "POD_NAME" "POD_INDEX" }}
{{- if .Values.zonesFromMachines }}{{ $reserved = concat $reserved (list "PSDB_ZONE" "PSDB_REGION") }}{{ end }}
{{- $annotations := dict }}
{{- with .Values.zones }}
{{- $reserved = append $reserved "PSDB_ZONE" }}
{{- /* A node reads its zone from the ConfigMap when it starts, so other zones must outdate its pod. */}}
{{- $_ := set $annotations "psdb/zones" (join "," .) }}
{{- end }}
{{- range $name, $value := .Values.env }}
{{- if or (hasKey $env $name) (has $name $reserved) }}
{{- fail (printf "env.%s is set by the chart itself" $name) }}
{{- end }}
{{- /* Helm reads all numbers as floats, and would print 1e+09. */}}
{{- $_ := set $env $name (kindIs "float64" $value | ternary (int64 $value) $value) }}
{{- end }}
{{- $account := .Values.serviceAccount | default dict }}
{{- if and $account.annotations (not $account.create) }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- end }}
{{- range .Values.extraVolumes }}
{{- if has .name (list "data" "config" "secret" "tls" "encryption" "tmp") }}
{{- fail (printf "the volume %s is set by the chart itself" .name) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
  {{- if and (include "psdb.witness" .) (not .isWitness) }}
  # For the script replace-pods.
  annotations:
    psdb/witness: {{ include "psdb.witness" . }}
  {{- end }}
spec:
  serviceName: {{ include "psdb.setName" . }}
  replicas: {{ int .Values.replicas }}
  # No pod is ready before a majority runs, so none may wait for another.
  podManagementPolicy: Parallel
  # Time for a node's replicas to catch up, before replace-pods stops the next one.
  minReadySeconds: 15
  selector:
    matchLabels:
      {{- include "psdb.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "psdb.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with merge $annotations (.Values.podAnnotations | default dict) }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "psdb.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: {{ $account.automount | default false }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      {{- with .Values.podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $name := list "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $name }}
      {{- dict $name . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- include "psdb.scheduling" . | trim | nindent 6 }}
      containers:
        - name: psdb
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [start]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_INDEX
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- if .Values.zonesFromMachines }}
            {{- range list "zone" "region" }}
            - name: PSDB_{{ upper . }}
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/{{ . }}']"}
            {{- end }}
            {{- end }}
            {{- range list "PSDB_FIRST_PASSWORD" "PSDB_PASSWORD" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: {name: {{ include "psdb.secret" $ | quote }}, key: password}
            {{- end }}
            {{- range $name, $value := $env }}
            - name: {{ quote $name }}
              value: {{ quote $value }}
            {{- end }}
          ports:
            - {name: clients, containerPort: 27017}
            - {name: peers, containerPort: 27117}
            - {name: admin, containerPort: 27217}
          # /healthz answers from the first moment on, also during a long start. So no startup probe is needed.
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
          {{- /* Without a cluster, Helm knows no kinds, and only guesses the version. */}}
          {{- $isVersionKnown := .Capabilities.APIVersions.Has "apps/v1/StatefulSet" }}
          {{- if and (include "psdb.clientService" .) $isVersionKnown (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
          # The node accepts connections until all machines have taken it out of the Service for clients.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/psdb}
            - {name: config, mountPath: /etc/psdb/config, readOnly: true}
            - {name: secret, mountPath: /etc/psdb/secret, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/psdb/tls, readOnly: true}
            {{- end }}
            {{- if $encryption.existingSecret }}
            - {name: encryption, mountPath: /etc/psdb/encryption, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "psdb.name" . }}}
        - name: secret
          secret:
            secretName: {{ include "psdb.secret" . | quote }}
            {{- if and $.Values.privateSecrets ($.Values.podSecurityContext).fsGroup }}
            defaultMode: 288 # 0440: the node reads it through its group
            {{- end }}
            items:
              - {key: cluster-secret, path: cluster-secret}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            {{- if and $.Values.privateSecrets ($.Values.podSecurityContext).fsGroup }}
            defaultMode: 288 # 0440: the node reads it through its group
            {{- end }}
        {{- end }}
        {{- with $encryption.existingSecret }}
        - name: encryption
          secret:
            secretName: {{ quote . }}
            {{- if ($.Values.podSecurityContext).fsGroup }}
            defaultMode: 288 # 0440: the node reads it through its group
            {{- end }}
        {{- end }}
        - name: tmp
          emptyDir: {}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
{{- end }}

{{- /*
A StatefulSet with rolling updates has a default partition, which the API server refuses beside OnDelete. Server-side apply removes
only fields that it has set. So Helm applies such a StatefulSet twice: first with a partition that updates no pod, then without it.
*/}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "psdb.name" .) }}
{{- $isServerSide := false }}
{{- range dig "metadata" "managedFields" list $live }}
{{- $isServerSide = or $isServerSide (eq .operation "Apply") }}
{{- end }}
{{- if and $isServerSide (dig "spec" "updateStrategy" "rollingUpdate" false $live) }}
{{- include "psdb.statefulSet" . }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ int .Values.replicas }}
---
{{- end }}
{{- include "psdb.statefulSet" . }}
  # With Parallel, a rolling update deletes a ready pod while another is unready. The script replace-pods does not.
  updateStrategy:
    type: OnDelete
    {{- if not $isServerSide }}
    # A client-side patch removes the default partition in this way.
    rollingUpdate: null
    {{- end }}
