{{- /*
The node that is only a witness: the StatefulSet and the headless Service of the other nodes, with other values. Its pod has its own
label for the name, so the Service for clients does not lead to it.
*/}}
{{- if include "psdb.witness" . }}
{{- $own := .Values.witness }}
{{- if lt (int .Values.replicas) 2 }}
{{- fail "witness.enabled needs replicas of 2 or more" }}
{{- end }}
{{- if and .Values.zones (or (not $own.zone) (has $own.zone .Values.zones)) }}
{{- fail "with zones, set witness.zone to a further zone" }}
{{- end }}

{{- $zoneKey := "topology.kubernetes.io/zone" }}
{{- $others := dict "matchLabels" (include "psdb.selector" . | fromYaml) }}
{{- $apart := list }}
{{- range list "kubernetes.io/hostname" $zoneKey }}
{{- $apart = append $apart (dict "weight" 100 "podAffinityTerm" (dict "topologyKey" . "labelSelector" $others)) }}
{{- end }}
{{- $nodeSelector := deepCopy ($own.nodeSelector | default .Values.nodeSelector | default dict) }}
{{- with $own.zone }}{{ $_ := set $nodeSelector $zoneKey . }}{{ end }}

{{- /* `helm upgrade --reuse-values` from a chart without a witness lacks the defaults. */}}
{{- $resources := dict "requests" (dict "cpu" "100m" "memory" "512Mi") "limits" (dict "memory" "512Mi") }}
{{- $values := omit .Values "advertiseClient" "clientService" "topologySpreadConstraints" "zones" }}
{{- range $name, $value := dict
  "replicas" 1
  "zoneSpread" "none"
  "affinity" (dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $apart))
  "nodeSelector" $nodeSelector
  "tolerations" ($own.tolerations | default .Values.tolerations)
  "resources" ($own.resources | default $resources)
  "storage" (dict "size" ($own.storageSize | default "10Gi") "className" .Values.storage.className)
  "env" (omit (.Values.env | default dict) "PSDB_CACHE_BYTES" "PSDB_REQUEST_MEMORY" "PSDB_ZONE")
}}
{{- $_ := set $values $name $value }}
{{- end }}
{{- $witness := dict "isWitness" true "Values" $values "Release" .Release "Chart" .Chart "Capabilities" .Capabilities }}
{{- include "psdb.headlessService" $witness }}
---
{{- include "psdb.statefulSet" $witness }}
  updateStrategy:
    type: OnDelete
{{- end }}
