{{- $meta := dict "name" (include "quorate.name" .) "namespace" .Release.Namespace "labels" .Values.monitoring.labels | toJson }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ $meta }}
spec:
  selector: {matchLabels: { {{- include "quorate.nodes" . -}} }}
  podMetricsEndpoints:
    - port: http
      # The alerts and the dashboard expect a job for each group.
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_quorate_group]
          targetLabel: job
          replacement: quorate-{{ .Release.Namespace }}-$1
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ $meta }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
