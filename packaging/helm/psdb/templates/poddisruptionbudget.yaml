# A shard has three replicas, also in a larger cluster, and needs two of them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "psdb.selector" . | nindent 6 }}
