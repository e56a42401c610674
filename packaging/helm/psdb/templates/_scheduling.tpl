{{/*
The affinity and the spread of the pods. The user's own rule for zones replaces the chart's. `helm upgrade --reuse-values` from a chart
without zoneSpread gives the rules of that chart, so that a new chart alone outdates no pod.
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
affinity:
  {{- with .Values.affinity }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- include "psdb.selector" . | nindent 14 }}
  {{- end }}
  {{- if and $usesList (not (hasKey (.Values.affinity | default dict) "nodeAffinity")) }}
  {{- $term := dict "matchExpressions" (list (dict "key" $key "operator" "In" "values" (uniq .Values.zones))) }}
  nodeAffinity:
    {{- if $isRequired }}
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{{ toJson $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 100, preference: {{ toJson $term }}}
    {{- end }}
  {{- end }}
{{- end }}
