{{- if .Values.backup.schedule -}}
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ .Release.Name }}-backup, {{ include "quorate.meta" . }}}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata: {labels: { {{- include "quorate.labels" . -}} }}
        spec:
          {{- include "quorate.pod" . | nindent 10 }}
          restartPolicy: Never
          automountServiceAccountToken: false
          containers:
            - name: backup
              {{- include "quorate.container" (list . "backup") | nindent 14 }}
              command: [bash, /chart/backup.sh, {{ quote .Values.backup.to }}, "{{ .Values.backup.keep }}"]
              envFrom: [{{ with .Values.backup.secret }}{secretRef: {name: {{ quote . }}}}{{ end }}]
              resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: {{ .Values.memory }}}}
              volumeMounts: {{- include "quorate.mounts" . | nindent 16 }}
          volumes: {{- include "quorate.jobVolumes" (list . "backup") | nindent 12 }}
{{- end }}
