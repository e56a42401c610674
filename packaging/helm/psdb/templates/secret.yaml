{{- if and .Values.auth.existingSecret .Values.auth.password }}
{{- fail "use either auth.existingSecret or auth.password, not both" }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "psdb.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "psdb.metadata" . | nindent 2 }}
  annotations:
    # The volumes outlast the release, and their user has this password.
    helm.sh/resource-policy: keep
type: Opaque
data:
  password: {{ .Values.auth.password | b64enc | default (get $kept "password") | default (randAlphaNum 32 | b64enc) | quote }}
  cluster-secret: {{ get $kept "cluster-secret" | default (randAlphaNum 64 | b64enc) | quote }}
{{- end }}
