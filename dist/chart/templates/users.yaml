{{- if not .Values.usersSecret }}
{{- $old := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (include "quorate.users" .)) }}
{{- include "quorate.generate" . }}
{{- $own := dict "admin" "~* &* +@all" "backup" "+snapshot +info +cluster|nodes" "shard" "+shard" }}
{{- $file := ternary "" "user default off\n" (hasKey .Values.users "default") -}}
apiVersion: v1
kind: Secret
metadata: {name: {{ include "quorate.users" . }}, annotations: {{ include "quorate.keep" . }}, {{ include "quorate.meta" . }}}
data:
  {{- range $user, $rules := merge $own .Values.users }}
  {{- $password := get $old (print $user "-password") | b64dec | default (ternary $.generated.password (randAlphaNum 40) (eq $user "admin")) }}
  {{- $file = printf "%suser %s on #%s %s\n" $file $user (sha256sum $password) $rules }}
  {{ $user }}-password: {{ b64enc $password }}
  {{- end }}
  users.acl: {{ b64enc $file }}
{{- end }}
