{{- /* The identity of the nodes, for a key service. It has no permissions in Kubernetes. */}}
{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- set (include "psdb.metadata" . | fromYaml) "name" (include "psdb.serviceAccount" .) | toYaml | nindent 2 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
