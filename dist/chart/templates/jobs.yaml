{{- /*
Three jobs carry out a change. Helm with --wait, Flux and Argo CD all take these steps in this order:

  1. The hook "check" refuses a change that would lose voters or keys (files/check.sh).
  2. The objects are applied. Among them is the job "join", which gets all pods ready (files/hook.sh).
  3. The tool waits until all pods are ready.
  4. The hook "apply" restarts outdated pods, and configures the cluster (files/hook.sh).

"join" cannot be a hook, because a new node is ready only after it was added, so step 3 would never end.
*/}}
{{- define "quorate.jobPod" }}
{{- $ := first . }}
{{- $job := last . }}
{{- $name := include "quorate.name" $ -}}
metadata: {{ include "quorate.jobMeta" $ }}
spec:
  {{- include "quorate.pod" $ | nindent 2 }}
  restartPolicy: Never
  {{- if eq $job "check" }}
  # Before the first install, no account, ConfigMap or Secret of the chart exists.
  automountServiceAccountToken: false
  {{- else }}
  serviceAccountName: {{ $name }}-hooks
  {{- end }}
  containers:
    - name: {{ $job }}
      {{- include "quorate.container" (list $ "admin") | nindent 6 }}
        - {name: NAMESPACE, value: "{{ $.Release.Namespace }}"}
        - {name: SETS, value: "{{ include "quorate.sets" $ }}"}
        - {name: NODES, value: "{{ $.Values.nodes }}"}
        - {name: MODE, value: {{ $.Values.mode }}}
        - {name: MAXMEMORY_MIB, value: "{{ include "quorate.maxmemory" $ }}"}
        - {name: POLICY, value: {{ $.Values.maxmemoryPolicy }}}
        - {name: ZONES, value: {{ toJson $.Values.zones | quote }}}
        - {name: RESTORE_FROM, value: {{ quote $.Values.restoreFrom }}}
      {{- if eq $job "check" }}
        {{- include "quorate.generate" $ }}
        - {name: TLS_SOURCE, value: {{ $.Values.tls.source }}}
        - {name: USERS_SECRET, value: {{ include "quorate.users" $ | quote }}}
        {{- if not $.Values.usersSecret }}
        {{- $password := dig "data" "admin-password" "" (lookup "v1" "Secret" $.Release.Namespace (include "quorate.users" $)) }}
        - {name: NEW_PASSWORD_HASH, value: "{{ $password | b64dec | default $.generated.password | sha256sum }}"}
        {{- /* More people may read a job than a Secret, so these lines lack any password among the rules. */}}
        {{- $lines := "# The users\n" }}
        {{- range $user, $rules := $.Values.users }}
        {{- $lines = printf "%suser %s %s\n" $lines $user (regexReplaceAll `(^|\s)[<>#!]\S*` $rules "") }}
        {{- end }}
        - {name: USERS, value: {{ toJson $lines }}}
        {{- end }}
        {{- if eq $.Values.tls.source "helm" }}
        {{- $ca := dig "data" "ca.crt" "" (lookup "v1" "Secret" $.Release.Namespace (print $name "-client")) }}
        - {name: NEW_CA_HASH, value: "{{ $ca | b64dec | default $.generated.ca.Cert | sha256sum }}"}
        {{- end }}
      command: [bash, -c, {{ $.Files.Get "files/check.sh" | toJson }}]
      {{- else }}
        - {name: CHANGE, value: "{{ include "quorate.change" $ }}"}
      command: [bash, /chart/hook.sh, {{ $job }}]
      {{- end }}
      resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
      volumeMounts: {{- include "quorate.mounts" $ | nindent 8 }}
  volumes: {{- include "quorate.jobVolumes" (list $ "admin" (eq $job "check")) | nindent 4 }}
{{- end }}

{{- $join := include "quorate.jobPod" (list . "join") -}}
apiVersion: batch/v1
kind: Job
# A job cannot be changed, and runs once. Each change therefore needs one with another name.
metadata: {name: {{ include "quorate.name" . }}-join-{{ list $join .Release.Revision | toJson | sha256sum | trunc 8 }}, {{ include "quorate.meta" . }}}
spec:
  template: {{- $join | nindent 4 }}
{{- range $job, $when := dict "check" "pre" "apply" "post" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.name" $ }}-{{ $job }}
  namespace: "{{ $.Release.Namespace }}"
  annotations:
    helm.sh/hook: {{ $when }}-install,{{ $when }}-upgrade,{{ $when }}-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ if eq $job "apply" }}2{{ else }}0{{ end }}
  ttlSecondsAfterFinished: 86400
  template: {{- include "quorate.jobPod" (list $ $job) | nindent 4 }}
{{- end }}
