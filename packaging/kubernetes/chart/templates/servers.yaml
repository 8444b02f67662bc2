{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sennit
spec:
  serviceName: sennit-peers
  replicas: {{ .Values.replicas }}
  # With the default policy, Kubernetes would wait forever for the first pod to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: sennit
  template:
    metadata:
      labels:
        {{- merge (dict "app.kubernetes.io/name" "sennit") .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "sennit.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: sennit
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: sennit
      {{- end }}
      containers:
        - name: sennit
          {{- include "sennit.container" . | nindent 10 }}
          env:
            - name: SENNIT_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: sennit-peers.$(NAMESPACE).svc
            - name: SENNIT_ADVERTISE_CLIENT
              value: $(SENNIT_NAME).$(DOMAIN):6379
            - name: SENNIT_ADVERTISE_PEER
              value: $(SENNIT_NAME).$(DOMAIN):16379
            - name: SENNIT_JOIN
              value: sennit-0.$(DOMAIN):16379,sennit-1.$(DOMAIN):16379,sennit-2.$(DOMAIN):16379
            # A pod whose volume was lost takes its old place in the cluster.
            - name: SENNIT_REPLACE_LOST
              value: "yes"
            - name: SENNIT_CONFIG
              value: /etc/sennit/sennit.conf
            {{- if .Values.zones.enabled }}
            # Kubernetes copies this label from the node. Without the label, the server has no zone.
            - name: SENNIT_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
            {{- with include "sennit.settings" . }}
            {{- trim . | nindent 12 }}
            {{- end }}
          {{- with .Values.backup.secretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: client, containerPort: 6379}
            - {name: http, containerPort: 8379}
            - {name: peer, containerPort: 16379}
          # Unlike httpGet, `sennit probe` works both with and without TLS.
          # On a busy node, the runtime can take seconds to start the command.
          # The startup probe allows an hour for opening a large data directory.
          startupProbe:
            exec: {command: [sennit, probe, live]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            exec: {command: [sennit, probe, live]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec: {command: [sennit, probe, ready]}
            periodSeconds: 2
            timeoutSeconds: 5
          # A ready pod may still lag, so a pod that is stopped first lets the replicas catch up.
          # The admin socket needs no login and no certificate.
          lifecycle:
            preStop:
              exec:
                command: [sennit, cluster, wait, --timeout, 45s, --server, /data/admin.sock]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/sennit, readOnly: true}
            # A restore, and the verification of a backup or standby, rebuild the keys here.
            - {name: tmp, mountPath: /var/tmp}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/sennit-tls, readOnly: true}
            {{- end }}
      volumes:
        - name: secrets
          secret:
            secretName: sennit
            defaultMode: 288  # 0440
        - name: tmp
          emptyDir: {}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
