{{/*
The affinity and the spread of the pods. The user's own rule for zones replaces the chart's. `helm upgrade --reuse-values` from a chart
without zoneSpread or witness.exclusiveZone gives the rules of that chart, so that a new chart alone outdates no pod.
*/}}
{{- define "psdb.scheduling" }}
{{- $key := "topology.kubernetes.io/zone" }}
{{- $isRequired := eq (.Values.zoneSpread | default "") "required" }}
{{- $isOff := eq (.Values.zoneSpread | default "") "none" }}
{{- $usesList := and .Values.zones .Values.zoneSpread (not $isOff) }}
{{- $ownSpread := .Values.topologySpreadConstraints | default list }}
{{- $spreads := or $usesList $isRequired (and .Values.zonesFromMachines (not $ownSpread) (not $isOff)) }}
{{- range $ownSpread }}{{ if eq .topologyKey $key }}{{ $spreads = false }}{{ end }}{{ end }}
{{- if or $ownSpread $spreads }}
topologySpreadConstraints:
  {{- with $ownSpread }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if $spreads }}
  - maxSkew: 1
    topologyKey: {{ $key }}
    whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $isRequired }}
    labelSelector:
      matchLabels:
        {{- include "psdb.selector" . | nindent 8 }}
  {{- end }}
{{- end }}
{{- $onOtherMachine := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "psdb.selector" . | fromYaml)) }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $onOtherMachine)) }}
{{- $affinity := deepCopy (.Values.affinity | default (dict "podAntiAffinity" $apart)) }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $choosesZones := and $usesList (not (hasKey $affinity "nodeAffinity")) }}
{{- if $choosesZones }}
{{- $term := dict "matchExpressions" (list (dict "key" $key "operator" "In" "values" (uniq .Values.zones))) }}
{{- $preferred := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "preference" $term)) }}
{{- $_ := set $affinity "nodeAffinity" (ternary (dict $required (dict "nodeSelectorTerms" (list $term))) $preferred $isRequired) }}
{{- end }}
{{- /* With a copy in the witness's zone, the loss of that zone would take two of three votes. Terms are alternatives, so each gets the rule. */}}
{{- if and (not .isWitness) (include "psdb.witness" .) .Values.witness.exclusiveZone (not (and $choosesZones $isRequired)) }}
{{- with .Values.witness.zone }}
{{- $outside := dict "key" $key "operator" "NotIn" "values" (list .) }}
{{- $nodes := $affinity.nodeAffinity | default dict }}
{{- $terms := dig $required "nodeSelectorTerms" (list dict) $nodes }}
{{- range $terms }}{{ $_ := set . "matchExpressions" (append (.matchExpressions | default list) $outside) }}{{ end }}
{{- $_ := set $affinity "nodeAffinity" (set $nodes $required (dict "nodeSelectorTerms" $terms)) }}
{{- end }}
{{- end }}
affinity:
  {{- toYaml $affinity | nindent 2 }}
{{- end }}
