{{- /* Refuses values that cannot work. Renders nothing. */}}
{{- $name := include "quorate.name" . }}
{{- $space := .Release.Namespace }}
{{- $maxmemory := int (include "quorate.maxmemory" .) }}
{{- $disk := add (mul 6 $maxmemory) 1536 }}
{{- $quorate := printf "kubectl -n %s exec %s-0 -- quorate" $space $name }}

{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail "the name of the release, or fullnameOverride, becomes a host name: use up to 40 small letters, digits and dashes, a letter first" }}
{{- end }}
{{- if and (gt (int .Values.groups) 1) (or .Values.sentinel (ne .Values.mode "cluster")) }}
{{- fail "several groups need mode=cluster and sentinel=false, and clients in cluster mode" }}
{{- end }}
{{- if lt $maxmemory 51 }}
{{- fail "memory: a node needs at least 256Mi" }}
{{- end }}
{{- if lt (int (include "quorate.mebibytes" .Values.storage.size)) (int $disk) }}
{{- fail (printf "storage.size: with memory=%s, the log and the snapshots need %dMi" .Values.memory $disk) }}
{{- end }}
{{- if and .Values.backup.schedule (not (contains ":" .Values.backup.to)) }}
{{- fail "backup.to: name a remote directory of rclone, such as s3:bucket/q" }}
{{- end }}

{{- /*
The rest only lets Helm refuse a harmful change early, with the reason on the terminal. `lookup` finds nothing under
tools that only render the chart, so the guards that count are in files/check.sh and files/hook.sh.
*/}}
{{- $isNew := not (lookup "v1" "ConfigMap" $space $name) }}
{{- if or $isNew (not .Values.shrink) }}
{{- $set := include "quorate.set" (list . (int .Values.groups)) }}
{{- if lookup "v1" "PersistentVolumeClaim" $space (printf "data-%s-0" $set) }}
{{- fail (printf "groups=%v would drop the keys of %s and of any later group. For each, look up its number by '%s shard status', and run '%s shard remove NUMBER'. Then upgrade with --set shrink=true, and delete their volumes" .Values.groups $set $quorate $quorate) }}
{{- end }}
{{- if lookup "v1" "PersistentVolumeClaim" $space (printf "data-%s-%v" $name .Values.nodes) }}
{{- fail (printf "nodes=%v would drop voters. For each higher id, run '%s member remove ID', with --group for each group. Then upgrade with --set shrink=true, and delete their volumes" .Values.nodes $quorate) }}
{{- end }}
{{- end }}
{{- if and $isNew .Values.restoreFrom (lookup "v1" "PersistentVolumeClaim" $space (printf "data-%s-0" $name)) }}
{{- fail "restoreFrom: volumes of an earlier release of this name exist. Delete them, or choose another name" }}
{{- end }}

{{- with dig "metadata" "annotations" dict (lookup "apps/v1" "StatefulSet" $space $name) }}
{{- if and (lt $maxmemory (int (get . "quorate/maxmemory"))) (not $.Values.shrink) }}
{{- fail (printf "memory=%s may not hold the data. Run '%s config maxmemory=%dmb', and delete keys until they fit. Then upgrade with --set shrink=true" $.Values.memory $quorate $maxmemory) }}
{{- end }}
{{- if ne (get . "quorate/storage") (toJson $.Values.storage) }}
{{- fail (printf "storage: a StatefulSet cannot change its volumes. Resize each claim, run 'kubectl -n %s delete statefulset --cascade=orphan -l app.kubernetes.io/instance=%s', and upgrade again" $space $name) }}
{{- end }}
{{- if and (eq $.Values.tls.source "cert-manager") (ne (get . "quorate/tls") "cert-manager") }}
{{- fail "tls.source: new CAs at once would cut the nodes off from each other and from their clients. Set tls.source=secrets, and replace the CAs in the three steps of the manual's page on security" }}
{{- end }}
{{- end }}
