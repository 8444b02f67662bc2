{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}

{{- /* The fields that the servers' pods and the Job's pod share. */ -}}
{{- define "sennit.pod" -}}
automountServiceAccountToken: false
# The service links of a service named sennit would be variables such as SENNIT_PORT.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $field, $value := pick .Values "priorityClassName" "nodeSelector" "tolerations"
    | merge (dict "imagePullSecrets" .Values.image.pullSecrets) }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "sennit.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The variables for `settings`, and for the other values that stand for settings. */ -}}
{{- define "sennit.settings" -}}
{{- $settings := dict }}
{{- if .Values.tls.secretName }}
{{- $_ := set $settings "tls-cert-file" "/etc/sennit-tls/tls.crt" }}
{{- $_ := set $settings "tls-key-file" "/etc/sennit-tls/tls.key" }}
{{- $_ := set $settings "tls-ca-cert-file" "/etc/sennit-tls/ca.crt" }}
{{- end }}
{{- if .Values.backup.to }}
{{- $_ := set $settings "backup-to" .Values.backup.to }}
{{- $_ := set $settings "backup-keep" .Values.backup.keep }}
{{- $_ := set $settings "backup-key-file" "/etc/sennit/backup.key" }}
{{- end }}
{{- $fixed := list "name" "data" "client" "peer" "http" "join" "config" "replace-lost"
    "advertise-client" "advertise-peer" (ternary "zone" "" .Values.zones.enabled) }}
{{- range $name, $value := .Values.settings }}
{{- if or (has $name $fixed) (hasKey $settings $name) }}
{{- fail (printf "the chart sets '%s' itself; remove it from settings" $name) }}
{{- end }}
{{- /* A server would only warn about an unknown variable. */}}
{{- if or (not $name) (not (has $name ($.Files.Lines "settings.txt"))) }}
{{- fail (printf "unknown setting '%s'; use a name from docs/reference/settings.md" $name) }}
{{- end }}
{{- $_ := set $settings $name $value }}
{{- end }}
{{- range $name, $value := $settings }}
- name: SENNIT_{{ $name | upper | replace "-" "_" }}
{{- /* YAML reads yes as a boolean, and Helm would print 1000000 as 1e+06. */}}
{{- if kindIs "bool" $value }}
  value: {{ ternary "yes" "no" $value | quote }}
{{- else if kindIs "float64" $value }}
  value: {{ int64 $value | quote }}
{{- else }}
  value: {{ toString $value | replace "$" "$$" | quote }}
{{- end }}
{{- end }}
{{- end }}
