{{- $name := print .Release.Name "-hooks" }}
{{- $account := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) | toJson }}
{{- $sets := list }}
{{- $pods := list }}
{{- range $position := until (int .Values.groups) }}
{{- $sets = append $sets (include "quorate.set" (list $ $position)) }}
{{- range until (int $.Values.nodes) }}{{ $pods = append $pods (printf "%s-%d" (last $sets) .) }}{{ end }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}, {{ include "quorate.meta" . }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}, {{ include "quorate.meta" . }}}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: {{ toJson $sets }}}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}, {{ include "quorate.meta" . }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: {{ $account }}
{{- if .Values.zones }}
---
# The zone of a pod is a label of its machine.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}.{{ .Release.Namespace }}}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}.{{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}.{{ .Release.Namespace }}}
subjects: {{ $account }}
{{- end }}
{{- $jobs := dict "apply" "post-install,post-upgrade,post-rollback" "check" (ternary "pre-rollback" "pre-upgrade,pre-rollback" .Release.IsInstall) }}
{{- range $job, $hooks := $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $job }}
  namespace: "{{ $.Release.Namespace }}"
  annotations: {helm.sh/hook: "{{ $hooks }}", helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
spec:
  backoffLimit: {{ if eq $job "apply" }}2{{ else }}0{{ end }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {labels: { {{- include "quorate.labels" $ -}} }}
    spec:
      {{- include "quorate.pod" $ | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      containers:
        - name: {{ $job }}
          {{- include "quorate.container" (list $ "admin") | nindent 10 }}
            - {name: SETS, value: "{{ join " " $sets }}"}
            - {name: NODES, value: "{{ $.Values.nodes }}"}
            - {name: MODE, value: {{ $.Values.mode }}}
            - {name: MAXMEMORY_MIB, value: "{{ include "quorate.maxmemory" $ }}"}
            - {name: POLICY, value: {{ $.Values.maxmemoryPolicy }}}
            - {name: ZONES, value: {{ toJson $.Values.zones | quote }}}
            - {name: RESTORES, value: "{{ if $.Values.restoreFrom }}yes{{ end }}"}
          command: [bash, /chart/hook.sh, {{ $job }}]
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
          volumeMounts: {{- include "quorate.mounts" $ | nindent 12 }}
      volumes: {{- include "quorate.jobVolumes" (list $ "admin") | nindent 8 }}
{{- end }}
