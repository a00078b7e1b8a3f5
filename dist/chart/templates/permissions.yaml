{{- /* What the jobs "join" and "apply" may do. */}}
{{- $name := print (include "quorate.name" .) "-hooks" }}
{{- $account := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) | toJson }}
{{- $sets := splitList " " (include "quorate.sets" .) }}
{{- $pods := list }}
{{- range $set := $sets }}
{{- range until (int $.Values.nodes) }}{{ $pods = append $pods (printf "%s-%d" $set .) }}{{ end }}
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
  - {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: ["{{ first $sets }}"]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, patch], resourceNames: ["{{ first $sets }}-founded"]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get], resourceNames: [data-{{ first $pods }}]}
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
