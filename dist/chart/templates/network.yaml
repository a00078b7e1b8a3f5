apiVersion: v1
kind: Service
metadata: {name: "{{ include "quorate.name" . }}", {{ include "quorate.meta" . }}}
spec:
  clusterIP: None
  # Founders must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { {{- include "quorate.nodes" . -}} }
  ports:
    - {name: client, port: 7101}
    - {name: peer, port: 7201}
    - {name: http, port: 7301}
    - {name: sentinel, port: 7401}
---
apiVersion: v1
kind: Service
metadata: {name: {{ include "quorate.name" . }}-ready, {{ include "quorate.meta" . }}}
spec:
  # Only the first group: another one would claim all slots until it is added.
  selector: { {{- include "quorate.nodes" . }}, quorate/group: "{{ include "quorate.name" . }}"}
  ports:
    - {name: client, port: 7101}
    {{- if .Values.sentinel }}
    - {name: sentinel, port: 7401}
    {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: "{{ include "quorate.name" . }}", {{ include "quorate.meta" . }}}
spec:
  podSelector: {matchLabels: { {{- include "quorate.nodes" . -}} }}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: { {{- include "quorate.labels" . -}} }}}]
    {{- with .Values.networkPolicy.clients }}
    - {from: {{ toJson . }}, ports: [{port: 7101}, {port: 7401}]}
    {{- end }}
    {{- with .Values.networkPolicy.monitors }}
    - {from: {{ toJson . }}, ports: [{port: 7301}]}
    {{- end }}
{{- end }}
