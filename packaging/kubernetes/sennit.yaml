# SPDX-License-Identifier: Apache-2.0
# Do not edit. tools/manifest.sh generates this file from the Helm chart beside it.
# Three servers. docs/operations/install.md shows how to set the image and create the Secrets.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sennit
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sennit
---
# Gives each pod a DNS name. The names must resolve before the pods are ready, because a pod becomes
# ready only after it has reached the other pods.
apiVersion: v1
kind: Service
metadata:
  name: sennit-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: sennit
  ports:
    - {name: client, port: 6379}
    - {name: http, port: 8379}
    - {name: peer, port: 16379}
---
# Sends clients to the ready pods.
apiVersion: v1
kind: Service
metadata:
  name: sennit
spec:
  selector:
    app.kubernetes.io/name: sennit
  ports:
    - {name: client, port: 6379}
    - {name: http, port: 8379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sennit
spec:
  serviceName: sennit-peers
  replicas: 3
  # With the default policy, Kubernetes would wait forever for the first pod to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: sennit
  template:
    metadata:
      labels:
        app.kubernetes.io/name: sennit
    spec:
      automountServiceAccountToken: false
      # The service links of a service named sennit would be variables such as SENNIT_PORT.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
      containers:
        - name: sennit
          image: sennit:0.5.0
          imagePullPolicy: IfNotPresent
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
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
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/sennit, readOnly: true}
            # A restore, and the verification of a backup or standby, rebuild the keys here.
            - {name: tmp, mountPath: /var/tmp}
      volumes:
        - name: secrets
          secret:
            secretName: sennit
            defaultMode: 288  # 0440
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# Creates the cluster. If the cluster exists, the command changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so its name depends on its content.
  name: sennit-init-da132562
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      automountServiceAccountToken: false
      # The service links of a service named sennit would be variables such as SENNIT_PORT.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      restartPolicy: OnFailure
      containers:
        - name: init
          image: sennit:0.5.0
          imagePullPolicy: IfNotPresent
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          args: [cluster, init, --wait, --profile, /etc/sennit/profile]
          resources:
            requests: {cpu: 10m, memory: 128Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: secrets, mountPath: /etc/sennit, readOnly: true}
      volumes:
        - name: secrets
          secret:
            secretName: sennit-admin
            defaultMode: 288  # 0440
