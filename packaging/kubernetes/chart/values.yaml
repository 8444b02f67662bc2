# SPDX-License-Identifier: Apache-2.0
# The chart needs the Secrets of `sennit cluster setup --kubernetes`, which hold the certificates,
# the users and the keys. See docs/operations/install.md.

image:
  repository: sennit
  # The default is the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: registry-login}].
  pullSecrets: []

# At least 3. Run `sennit cluster remove` before you lower this number.
replicas: 3

# Any settings of docs/reference/settings.md, such as `max-feature-level: 5`. They override
# sennit.conf in the Secret `sennit`. A change restarts one pod at a time.
settings: {}

# By default, a server uses half of the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# The volume of each server. Kubernetes refuses a later change of these values.
storage:
  size: 20Gi
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it, to use instead of the
  # certificates in the Secret `sennit`. The certificate needs these DNS names:
  #   *.sennit-peers.NAMESPACE.svc   for the servers
  #   sennit.NAMESPACE.svc           for clients, and any other name that they use for the Service
  secretName: ""

zones:
  # Spreads the pods evenly over the zones, and gives each server its node's zone.
  enabled: false

disruptionBudget:
  # Lets Kubernetes evict only one pod at a time.
  enabled: true

backup:
  # s3://BUCKET/PREFIX for a continuous backup, encrypted with backup.key of the Secret `sennit`.
  to: ""
  keep: 168h
  # A Secret with the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and AWS_REGION or
  # AWS_ENDPOINT_URL.
  secretName: ""

monitoring:
  # Creates a PodMonitor and a PrometheusRule, which need the Prometheus Operator, and a ConfigMap
  # with the Grafana dashboard.
  enabled: false
  # The labels by which your Prometheus selects those objects.
  labels: {}

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
