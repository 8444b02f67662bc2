# SPDX-License-Identifier: Apache-2.0
# Three servers on one machine. docs/operations/containers.md shows how to create the two secrets.
---
x-container: &container
  image: sennit
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-server: &server
  <<: *container
  restart: unless-stopped
  mem_limit: 2g
  secrets: [password, cluster-secret]
  environment:
    SENNIT_JOIN: s1:16379,s2:16379,s3:16379
    SENNIT_PASSWORD_FILE: /run/secrets/password
    SENNIT_CLUSTER_SECRET_FILE: /run/secrets/cluster-secret

# Each server announces its host name to the other servers and to clients.
services:
  s1:
    <<: *server
    hostname: s1
    command: [server, --name, s1]
    volumes: ["s1:/data"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8379:8379"]
  s2:
    <<: *server
    hostname: s2
    command: [server, --name, s2]
    volumes: ["s2:/data"]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8380:8379"]
  s3:
    <<: *server
    hostname: s3
    command: [server, --name, s3]
    volumes: ["s3:/data"]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8381:8379"]

  # Creates the cluster and exits. If the cluster exists, the command changes nothing.
  init:
    <<: *container
    command: [cluster, init, --wait, --server, "s1:6379", --password-file, /run/secrets/password]
    secrets: [password]
    healthcheck:
      disable: true
    depends_on: [s1, s2, s3]

volumes:
  s1:
  s2:
  s3:

secrets:
  password:
    file: secrets/password
  cluster-secret:
    file: secrets/cluster-secret
