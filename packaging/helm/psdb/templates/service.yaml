# There is no Service with one address for all nodes: a cursor or a transaction belongs to one node, so drivers must tell them apart.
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
