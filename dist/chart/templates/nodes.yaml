{{- $domain := include "quorate.domain" . }}
{{- $drainSeconds := div (int64 (get .Values.settings "drain-ms")) 1000 }}
{{- /*
Clients reach the leader by its name, and DNS may give the old address of a restarted pod for dnsCacheSeconds. A node
with a higher priority takes over 20 election timeouts after its start, so it waits for the rest of that time first.
*/}}
{{- $probation := div (mul 20 (int64 (get .Values.settings "election-timeout-ms"))) 1000 }}
{{- $dnsWait := ternary (sub (ternary .Values.dnsCacheSeconds 30 (hasKey .Values "dnsCacheSeconds")) $probation) 0 (not (empty .Values.zones)) }}
{{- range $position := until (int .Values.groups) }}
{{- $set := include "quorate.set" (list $ $position) }}
{{- $labels := printf "{%s, quorate/group: %q}" (include "quorate.nodes" $) $set }}
{{- $deployed := lookup "apps/v1" "StatefulSet" $.Release.Namespace $set }}
{{- if and $deployed (lt (int (dig "spec" "replicas" 0 $deployed)) (int $.Values.nodes)) (not (contains "--cluster-name" (toJson $deployed))) }}
{{- fail "the running pods have no cluster name, and a new pod could not join them. Upgrade first with the old number of nodes" }}
{{- end }}
{{- $members := list }}
{{- $hosts := list }}
{{- range until (int $.Values.nodes) }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $set . $domain) }}
{{- $members = append $members (printf "%d=%s:7201/%s:7101" (add1 .) (last $hosts) (last $hosts)) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "{{ $set }}"
  namespace: "{{ $.Release.Namespace }}"
  labels: {{ $labels }}
  annotations:
    quorate/maxmemory: {{ include "quorate.maxmemory" $ | quote }}
    quorate/storage: {{ toJson $.Values.storage | quote }}
    quorate/tls: {{ $.Values.tls.source }}
    quorate/groups: "{{ $.Values.groups }}"
    quorate/change: "{{ include "quorate.change" $ }}"
spec:
  serviceName: "{{ include "quorate.name" $ }}"
  replicas: {{ $.Values.nodes }}
  # No pod is ready alone.
  podManagementPolicy: Parallel
  # A rolling update would delete one pod while another is down. The job "apply" restarts them instead.
  updateStrategy: {type: OnDelete}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ $.Values.podAnnotations | default dict | toJson }}
    spec:
      {{- include "quorate.pod" $ | nindent 6 }}
      automountServiceAccountToken: false
      priorityClassName: {{ quote $.Values.priorityClassName }}
      # The hook preStop and the drain must fit, or Kubernetes kills the node.
      terminationGracePeriodSeconds: {{ max ($.Values.terminationGracePeriodSeconds | default 30) (add $drainSeconds 15) }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if $.Values.zones }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector: {matchLabels: {{ $labels }}}
      affinity:
        {{- with $.Values.zones }}
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: {{ keys . | sortAlpha | toJson }}}]
        {{- end }}
        {{- if not $.Values.sharedMachines }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $labels }}}
        {{- end }}
      {{- if or $.Values.restoreFrom (gt (int $dnsWait) 0) }}
      initContainers:
      {{- end }}
      {{- if gt (int $dnsWait) 0 }}
        - name: await-dns
          {{- include "quorate.container" (list $ "admin") | nindent 10 }}
          command: [sleep, "{{ $dnsWait }}"]
          resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
      {{- end }}
      {{- if $.Values.restoreFrom }}
        - name: restore
          {{- include "quorate.container" (list $ "admin") | nindent 10 }}
          command: [bash, /chart/restore.sh, {{ quote $.Values.restoreFrom }}, "{{ $position }}", "{{ $.Values.groups }}", {{ join ", " $hosts }}]
          envFrom: [{{ with $.Values.backup.secret }}{secretRef: {name: {{ quote . }}}}{{ end }}]
          resources: {limits: {memory: {{ $.Values.memory }}}}
          volumeMounts:
            - {name: chart, mountPath: /chart}
            - {name: data, mountPath: /data}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" (list $ "admin") | nindent 10 }}
            # The root is read-only, and `quorate import --follow` needs a temporary file.
            - {name: TMPDIR, value: /data}
          command:
            - quorate
            - serve
            - --id=hostname+1
            - --data-dir=/data/node
            - --cluster={{ join "," $members }}
            {{- if not (hasKey $.Values.settings "cluster-name") }}
            - --cluster-name={{ $.Release.Namespace }}/{{ $set }}
            {{- end }}
            # All IPv4 and IPv6 addresses of the pod.
            - --listen-client=[::]:7101
            - --listen-peer=[::]:7201
            - --listen-http=[::]:7301
            {{- if $.Values.sentinel }}
            - --listen-sentinel=[::]:7401
            {{- end }}
            - --redis-mode={{ $.Values.mode }}
            - --aclfile=/secrets/users/users.acl
            - --tls-cert-file=/secrets/client/tls.crt
            - --tls-key-file=/secrets/client/tls.key
            {{- if eq $.Values.tls.clients "accept" }}
            - --tls-mode=accept
            - --insecure
            {{- end }}
            - --peer-tls-cert-file=/secrets/peer/tls.crt
            - --peer-tls-key-file=/secrets/peer/tls.key
            - --peer-tls-ca-file=/secrets/peer/ca.crt
            {{- if eq $.Values.mode "cluster" }}
            - --shard-user=shard
            - --shard-password-file=/secrets/users/shard-password
            - --shard-tls-ca-file=/secrets/client/ca.crt
            {{- end }}
            {{- if and (gt (int $.Values.groups) 1) (not (hasKey $.Values.settings "sharded")) }}
            - --sharded={{ ternary "first" "yes" (eq $position 0) }}
            {{- end }}
            {{- range $name, $value := $.Values.settings }}
            - {{ printf "--%s=%v" $name (ternary $value (int64 $value) (kindIs "string" $value)) | quote }}
            {{- end }}
          ports:
            - {name: client, containerPort: 7101}
            - {name: peer, containerPort: 7201}
            - {name: http, containerPort: 7301}
            - {name: sentinel, containerPort: 7401}
          # The pod leaves its Service a little after the stop has begun, and must take connections until then.
          lifecycle:
            preStop:
              exec: {command: [sleep, "3"]}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: {{ quote $.Values.cpu }}, memory: {{ $.Values.memory }}}
            limits: {memory: {{ $.Values.memory }}}
          volumeMounts:
            {{- include "quorate.mounts" $ | nindent 12 }}
            - {name: peer, mountPath: /secrets/peer}
            - {name: data, mountPath: /data}
      volumes:
        - {name: chart, configMap: {name: "{{ include "quorate.name" $ }}"}}
        - {name: users, secret: {secretName: {{ include "quorate.users" $ | quote }}}}
        - {name: client, secret: {secretName: {{ include "quorate.name" $ }}-client}}
        - {name: peer, secret: {secretName: {{ include "quorate.name" $ }}-peer}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ $.Values.storage.size }}}}
{{- if and $.Values.disruptionBudget (gt (int $.Values.nodes) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: "{{ $set }}", {{ include "quorate.meta" $ }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
{{- end }}
{{- end }}
