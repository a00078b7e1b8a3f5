{{/* The StatefulSet of a group. Takes the root and the group's position. */}}
{{- define "quorate.set" }}{{ (first .).Release.Name }}{{ with last . }}-g{{ . }}{{ end }}{{ end }}

{{- define "quorate.domain" }}{{ .Release.Name }}.{{ .Release.Namespace }}.svc{{ end }}

{{- define "quorate.users" }}{{ .Values.usersSecret | default (print .Release.Name "-users") }}{{ end }}

{{/* The next three are contents of flow mappings. */}}
{{- define "quorate.labels" }}app.kubernetes.io/name: quorate, app.kubernetes.io/instance: "{{ .Release.Name }}"{{ end }}

{{- define "quorate.nodes" }}{{ include "quorate.labels" . }}, app.kubernetes.io/component: node{{ end }}

{{- define "quorate.meta" }}namespace: "{{ .Release.Namespace }}", labels: { {{- include "quorate.labels" . -}} }{{ end }}

{{- define "quorate.mebibytes" }}
{{- mul (regexFind "[0-9]+" .) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[A-Z]i" .)) }}
{{- end }}

{{/* In MiB, by the rule of src/docs/running/limits.md. */}}
{{- define "quorate.maxmemory" }}
{{- $all := include "quorate.mebibytes" .Values.memory }}
{{- div (mul 2 (sub $all (add 96 (min 256 (div $all 8))))) 5 }}
{{- end }}

{{- define "quorate.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}{{ end }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* Takes the root and a user. In such a container, `quorate status` needs no flags. */}}
{{- define "quorate.container" -}}
{{- $ := first . -}}
image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
env:
  - {name: QUORATE_CLIENT_CONFIG, value: /chart/{{ last . }}.toml}
{{- end }}

{{- define "quorate.mounts" -}}
- {name: chart, mountPath: /chart}
- {name: users, mountPath: /secrets/users}
- {name: client, mountPath: /secrets/client}
{{- end }}

{{/* Takes the root and a user. A job gets no key, and no other password. */}}
{{- define "quorate.jobVolumes" -}}
{{- $ := first . -}}
- {name: chart, configMap: {name: "{{ $.Release.Name }}"}}
- {name: client, secret: {secretName: {{ $.Release.Name }}-client, items: [{key: ca.crt, path: ca.crt}]}}
- name: users
  secret:
    secretName: {{ include "quorate.users" $ | quote }}
    items: [{key: {{ last . }}-password, path: {{ last . }}-password}]
{{- end }}
