{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sennit
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sennit
{{- end }}
