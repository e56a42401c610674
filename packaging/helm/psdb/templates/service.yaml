{{- define "psdb.headlessService" }}
# The names of the pods.
apiVersion: v1
kind: Service
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "psdb.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 27017, targetPort: clients}
    - {name: peers, port: 27117, targetPort: peers}
    - {name: admin, port: 27217, targetPort: admin}
{{- end }}
{{- include "psdb.headlessService" . }}
{{- if include "psdb.clientService" . }}
---
# One address for all ready nodes. Clients need loadBalanced=true, because a cursor or a transaction belongs to one node.
apiVersion: v1
kind: Service
metadata:
  {{- set (include "psdb.metadata" . | fromYaml) "name" (include "psdb.clientService" .) | toYaml | nindent 2 }}
  {{- with .Values.clientService.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.clientService.type | default "ClusterIP" }}
  selector:
    {{- include "psdb.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 27017, targetPort: clients}
{{- end }}
