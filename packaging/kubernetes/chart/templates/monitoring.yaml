{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: sennit
  labels: {{- toYaml .Values.monitoring.labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: sennit
  podMetricsEndpoints:
    - port: http
      interval: 15s
      scheme: https
      tlsConfig:
        # Prometheus connects to the pod's IP address, which the certificate does not list.
        serverName: sennit-0.sennit-peers.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ .Values.tls.secretName | default "sennit-monitor" | quote }}, key: ca.crt}
      # A restarted pod has a new address, but is the same server.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: sennit
  labels: {{- toYaml .Values.monitoring.labels | nindent 4 }}
spec: {{- .Files.Get "files/sennit.rules.yml" | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: sennit-dashboard
  labels: {{- merge (dict) .Values.monitoring.labels (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  sennit.json: {{ .Files.Get "files/grafana-dashboard.json" | quote }}
{{- end }}
