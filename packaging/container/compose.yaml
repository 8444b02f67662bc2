# SPDX-License-Identifier: Apache-2.0
# Three servers on one machine. docs/operations/install.md shows how to create the folder `cluster`.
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
  # Unlike Docker's default driver, this one rotates the log.
  logging: {driver: local}
  environment:
    SENNIT_CONFIG: /etc/sennit/sennit.conf

services:
  s1:
    <<: *server
    hostname: s1
    volumes: ["s1:/data", "./cluster/s1:/etc/sennit:ro"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8379:8379"]
  s2:
    <<: *server
    hostname: s2
    volumes: ["s2:/data", "./cluster/s2:/etc/sennit:ro"]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8380:8379"]
  s3:
    <<: *server
    hostname: s3
    volumes: ["s3:/data", "./cluster/s3:/etc/sennit:ro"]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8381:8379"]

  # Creates the cluster and exits. If the cluster exists, the command changes nothing.
  # The admin socket of s1 needs no login and no certificate.
  init:
    <<: *container
    command: [cluster, init, --wait, --server, /data/admin.sock]
    volumes: ["s1:/data"]
    healthcheck:
      disable: true
    depends_on: [s1, s2, s3]

volumes:
  s1:
  s2:
  s3:
