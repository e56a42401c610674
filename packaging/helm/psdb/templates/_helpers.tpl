{{/* The name of the StatefulSet and of its Service, which is a DNS label. Kubernetes adds up to 11 characters to it. */}}
{{- define "psdb.name" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (and (contains "psdb" $name) (regexMatch "^[a-z]" $name)) -}}
{{- $name = printf "psdb-%s" $name -}}
{{- end -}}
{{- if gt (len $name) 52 -}}
{{- $name = printf "%s-%s" (trunc 43 $name) (sha256sum .Release.Name | trunc 8) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The same for the witness, or nothing. */}}
{{- define "psdb.witness" -}}
{{- if (.Values.witness | default dict).enabled -}}
{{- $name := include "psdb.name" . -}}
{{- if gt (len $name) 44 -}}
{{- $name = printf "%s-%s" (trunc 35 $name) (sha256sum .Release.Name | trunc 8) -}}
{{- end -}}
{{ $name }}-witness
{{- end -}}
{{- end }}

{{/* One of these two names. The objects of the witness are rendered with .isWitness. */}}
{{- define "psdb.setName" -}}
{{ if .isWitness }}{{ include "psdb.witness" . }}{{ else }}{{ include "psdb.name" . }}{{ end }}
{{- end }}

{{/* What follows the name of a pod in its host name. */}}
{{- define "psdb.domain" -}}
{{ include "psdb.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
The name of the Service for clients, or nothing. `helm upgrade --reuse-values` from a chart without it lacks its values. It then stays
off, so that a new chart alone outdates no pod.
*/}}
{{- define "psdb.clientService" -}}
{{ if (.Values.clientService | default dict).enabled }}{{ include "psdb.name" . }}-clients{{ end }}
{{- end }}

{{- define "psdb.clientHost" -}}
{{ include "psdb.clientService" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of all nodes, for a connection string. */}}
{{- define "psdb.hosts" -}}
{{- range $index := until (int .Values.replicas) -}}
{{ if $index }},{{ end }}{{ include "psdb.name" $ }}-{{ $index }}.{{ include "psdb.domain" $ }}:27017
{{- end -}}
{{- end }}

{{/* The service account of the nodes, or nothing for the default account of the namespace. */}}
{{- define "psdb.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{ if $account.name }}{{ $account.name }}{{ else if $account.create }}{{ include "psdb.name" . }}{{ end }}
{{- end }}

{{- define "psdb.secret" -}}
{{ .Values.auth.existingSecret | default (include "psdb.name" .) }}
{{- end }}

{{- define "psdb.selector" -}}
app.kubernetes.io/name: psdb{{ if .isWitness }}-witness{{ end }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "psdb.metadata" -}}
name: {{ include "psdb.setName" . }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "psdb.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}
