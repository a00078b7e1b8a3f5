{{- $nodes := list }}
{{- range until (int .Values.nodes) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:7101" (include "quorate.name" $) . (include "quorate.domain" $)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ include "quorate.name" . }}", {{ include "quorate.meta" . }}}
data:
  {{- (.Files.Glob "files/*.sh").AsConfig | nindent 2 }}
  # The job "check" of the next change runs before this ConfigMap is replaced, and compares its values with these.
  deployed-groups: "{{ .Values.groups }}"
  deployed-nodes: "{{ .Values.nodes }}"
  deployed-mode: {{ .Values.mode }}
  deployed-maxmemory-mib: "{{ include "quorate.maxmemory" . }}"
  deployed-restore-from: {{ quote .Values.restoreFrom }}
  deployed-tls-source: {{ .Values.tls.source }}
  deployed-users-secret: {{ include "quorate.users" . | quote }}
  {{- range list "admin" "backup" }}
  {{ . }}.toml: |
    connect = "{{ join "," $nodes }}"
    tls-ca-cert-file = "/secrets/client/ca.crt"
    user = "{{ . }}"
    password-file = "/secrets/users/{{ . }}-password"
  {{- end }}
---
{{- /* The job "join" records here which groups it has founded. Helm keeps data that the chart does not name. */}}
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ include "quorate.name" . }}-founded", {{ include "quorate.meta" . }}}
