{{/*
`helm upgrade --reuse-values` keeps the values of the earlier chart, so a template must not assume that a newer value
is present.
*/}}

{{/* The name of the first StatefulSet, with which the names of all other objects begin. */}}
{{- define "quorate.name" }}{{ .Values.fullnameOverride | default .Release.Name }}{{ end }}

{{/* Identifies the values. A job acts only while the StatefulSets have the values for which it was made. */}}
{{- define "quorate.change" }}{{ list .Values .Chart.Version | toJson | sha256sum | trunc 16 }}{{ end }}

{{/* The names of all StatefulSets, separated by spaces. */}}
{{- define "quorate.sets" }}
{{- range until (int .Values.groups) }}{{ if . }} {{ end }}{{ include "quorate.set" (list $ .) }}{{ end }}
{{- end }}

{{/* The StatefulSet of a group. Takes the root and the group's position. */}}
{{- define "quorate.set" }}{{ include "quorate.name" (first .) }}{{ with last . }}-g{{ . }}{{ end }}{{ end }}

{{- define "quorate.domain" }}{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc{{ end }}

{{- define "quorate.users" }}{{ .Values.usersSecret | default (print (include "quorate.name" .) "-users") }}{{ end }}

{{/*
Sets .generated to a new password for admin and a new CA for the client port. They are generated once for all
templates, so that the job "check" can tell whether they would replace existing ones.
*/}}
{{- define "quorate.generate" }}
{{- if not (hasKey . "generated") }}
{{- $ca := genCAWithKey (print (include "quorate.name" .) "-client-ca") 3650 (genPrivateKey "ecdsa") }}
{{- $_ := set . "generated" (dict "password" (randAlphaNum 40) "ca" $ca) }}
{{- end }}
{{- end }}

{{/* The next three are contents of flow mappings. */}}
{{- define "quorate.labels" }}app.kubernetes.io/name: quorate, app.kubernetes.io/instance: "{{ include "quorate.name" . }}"{{ end }}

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
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
{{- range $key, $value := .Values.podSecurityContext }}{{ $_ := set $context $key $value }}{{ end }}
{{- if .Values.openShift }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end -}}
enableServiceLinks: false
securityContext: {{ toJson $context }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The metadata of the pod of a job. */}}
{{- define "quorate.jobMeta" -}}
{{- $annotations := merge (dict) (.Values.jobAnnotations | default dict) (.Values.podAnnotations | default dict) -}}
{labels: { {{- include "quorate.labels" . -}} }, annotations: {{ toJson $annotations }}}
{{- end }}

{{/* Takes the root and a user. In such a container, `quorate status` needs no flags. */}}
{{- define "quorate.container" -}}
{{- $ := first . -}}
image: {{ print $.Values.image.repository ":" ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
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

{{/* Takes the root, a user, and whether the job is "check", which may run before the sources exist. A job gets no key. */}}
{{- define "quorate.jobVolumes" -}}
{{- $ := first . }}
{{- $name := include "quorate.name" $ }}
{{- $password := print (index . 1) "-password" -}}
- {name: chart, configMap: {name: "{{ $name }}", optional: {{ last . }}}}
- {name: client, secret: {secretName: {{ $name }}-client, optional: {{ last . }}, items: [{key: ca.crt, path: ca.crt}]}}
- name: users
  secret:
    secretName: {{ include "quorate.users" $ | quote }}
    optional: {{ last . }}
    items:
      - {key: {{ $password }}, path: {{ $password }}}
      {{- if and (last .) $.Values.usersSecret }}
      - {key: users.acl, path: users.acl}
      {{- end }}
{{- end }}

{{/* The annotations of a Secret that must outlive the release, under Helm and under Argo CD. */}}
{{- define "quorate.keep" }}{helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Prune=false,Delete=false"}{{ end }}
