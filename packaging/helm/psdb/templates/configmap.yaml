# The first node creates the cluster only when all others answer and are empty. So a pod that has lost its volume always rejoins.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
data:
  psdb.toml: |
    auth = true
    cluster_secret_file = "/etc/psdb/secret/cluster-secret"
    {{- range $index := until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" (include "psdb.name" $) $index }}

    [[nodes]]
    name = "{{ $pod }}"
    listen = "{{ $.Values.listen }}"
    advertise = "{{ $pod }}.{{ include "psdb.domain" $ }}"
    {{- with $.Values.zones }}
    labels = { zone = "{{ index . (mod $index (len .)) }}" }
    {{- end }}
    {{- end }}
    {{- with include "psdb.witness" . }}

    [[nodes]]
    name = "{{ . }}-0"
    roles = ["witness"]
    listen = "{{ $.Values.listen }}"
    advertise = "{{ . }}-0.{{ . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}"
    {{- with $.Values.witness.zone }}
    labels = { zone = "{{ . }}" }
    {{- end }}

    [cluster]
    replication_factor = 2
    {{- end }}
