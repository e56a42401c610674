{{- /* The Job that runs the script replace-pods for Helm, and its permissions. After an installation, it only waits for the pods. */}}
{{- if .Values.kubectlImage }}
{{- $name := include "psdb.name" . }}
{{- $job := printf "%s-replace" $name }}
{{- $metadata := set (include "psdb.metadata" . | fromYaml) "name" $job | toYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end }}
{{- $sets := list $name }}
{{- with include "psdb.witness" . }}{{ $sets = append $sets . }}{{ $pods = append $pods (printf "%s-0" .) }}{{ end }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: {{ toJson $sets }}}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $job }}}
subjects:
  - {kind: ServiceAccount, name: {{ $job }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $metadata | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # A second run would give a broken revision to the pods that are unready by then.
  backoffLimit: 0
  template:
    metadata:
      # The Service and the disruption budget must not select this pod.
      labels:
        app.kubernetes.io/name: psdb-replace
        app.kubernetes.io/instance: {{ quote .Release.Name }}
    spec:
      serviceAccountName: {{ $job }}
      restartPolicy: Never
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
      {{- with pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: replace-pods
          image: {{ quote .Values.kubectlImage }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "replace-pods" | trim | nindent 14 }}
          args: [replace-pods, {{ $name }}, --namespace, {{ quote .Release.Namespace }}]
          env:
            # For the cache of kubectl.
            - {name: HOME, value: /tmp}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
{{- end }}
