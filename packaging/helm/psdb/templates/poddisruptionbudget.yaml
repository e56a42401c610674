# A shard has three voters, also in a larger cluster, and needs two of them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    {{- if include "psdb.witness" . }}
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [psdb, psdb-witness]}
    {{- else }}
    matchLabels:
      {{- include "psdb.selector" . | nindent 6 }}
    {{- end }}
