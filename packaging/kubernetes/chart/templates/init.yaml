{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
{{- define "sennit.init" -}}
{{- include "sennit.pod" . }}
restartPolicy: OnFailure
containers:
  - name: init
    {{- include "sennit.container" . | nindent 4 }}
    args: [cluster, init, --wait, --profile, /etc/sennit/profile
      {{- if .Values.tls.secretName }}, --cacert, /etc/sennit-tls/ca.crt{{ end }}]
    resources:
      requests: {cpu: 10m, memory: 128Mi}
      limits: {memory: 128Mi}
    volumeMounts:
      - {name: secrets, mountPath: /etc/sennit, readOnly: true}
      {{- if .Values.tls.secretName }}
      - {name: tls, mountPath: /etc/sennit-tls, readOnly: true}
      {{- end }}
volumes:
  - name: secrets
    secret:
      secretName: sennit-admin
      defaultMode: 288  # 0440
  {{- with .Values.tls.secretName }}
  - name: tls
    secret:
      secretName: {{ quote . }}
      items: [{key: ca.crt, path: ca.crt}]
  {{- end }}
{{- end }}
{{- /* A Helm hook would never run with --wait, because no pod is ready before this Job. */ -}}
{{- $pod := include "sennit.init" . | trim -}}
# Creates the cluster. If the cluster exists, the command changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so its name depends on its content.
  name: sennit-init-{{ sha256sum $pod | trunc 8 }}
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      {{- $pod | nindent 6 }}
