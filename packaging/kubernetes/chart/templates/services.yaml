{{- /* SPDX-License-Identifier: Apache-2.0 */ -}}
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
