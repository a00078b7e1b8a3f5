{{- if .Values.backup.schedule -}}
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ include "quorate.name" . }}-backup, {{ include "quorate.meta" . }}}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job whose pod cannot start would stay active for ever, and so forbid all later jobs.
      activeDeadlineSeconds: {{ .Values.backup.timeoutSeconds | default 3600 | int }}
      template:
        metadata: {{ include "quorate.jobMeta" . }}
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
              volumeMounts:
                {{- include "quorate.mounts" . | nindent 16 }}
                - {name: tmp, mountPath: /tmp}
          volumes:
            {{- include "quorate.jobVolumes" (list . "backup" false) | nindent 12 }}
            # rclone writes a backup here first if the remote takes no stream, as WebDAV does.
            - {name: tmp, emptyDir: {}}
{{- end }}
