{{- $nodes := list }}
{{- range until (int .Values.nodes) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:7101" $.Release.Name . (include "quorate.domain" $)) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}", {{ include "quorate.meta" . }}}
data:
  {{- (.Files.Glob "files/*.sh").AsConfig | nindent 2 }}
  {{- range list "admin" "backup" }}
  {{ . }}.toml: |
    connect = "{{ join "," $nodes }}"
    tls-ca-cert-file = "/secrets/client/ca.crt"
    user = "{{ . }}"
    password-file = "/secrets/users/{{ . }}-password"
  {{- end }}
