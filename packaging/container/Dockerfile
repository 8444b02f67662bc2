# SPDX-License-Identifier: Apache-2.0
# Build from the top of the source tree: docker build -t sennit -f packaging/container/Dockerfile .
# For Debian 13, add --build-arg BASE=docker.io/library/debian:13-slim.
ARG BASE=docker.io/library/debian:12-slim

FROM ${BASE} AS build
COPY scripts/compiler.sh scripts/deps.sh /src/scripts/
RUN /src/scripts/deps.sh server
COPY . /src
ARG MESON_OPTIONS=
RUN /src/scripts/install.sh ${MESON_OPTIONS}
# The packages of the libraries have other names in each Debian release.
RUN objdump -p /usr/local/bin/sennit | sed -n 's|^ *NEEDED *|*/|p' >/tmp/libraries \
    && xargs -a /tmp/libraries dpkg-query --search >/tmp/owners \
    && grep -v '^diversion' /tmp/owners | cut -d : -f 1 | sort -u >/tmp/packages

FROM ${BASE}
COPY --from=build /tmp/packages /tmp/
# The server loads libcurl at run time.
RUN apt-get update \
    && xargs -a /tmp/packages apt-get install -y --no-install-recommends ca-certificates libcurl4 \
    && rm -rf /var/lib/apt/lists/* /tmp/packages \
    && groupadd --gid 10001 sennit \
    && useradd --uid 10001 --gid 10001 --home-dir /data --no-log-init \
        --shell /usr/sbin/nologin sennit \
    && install -d -o sennit -g sennit -m 0700 /data
COPY --from=build /usr/local/bin/sennit /usr/local/bin/
COPY LICENSE NOTICE /usr/local/share/doc/sennit/

# The user is a number, so that Kubernetes can verify that it is not root.
USER 10001:10001
ENV SENNIT_DATA=/data SENNIT_CLIENT=0.0.0.0:6379
VOLUME /data
WORKDIR /data
# Clients, HTTP and other servers.
EXPOSE 6379 8379 16379
# The check is for liveness. If it required a quorum, an orchestrator could restart all servers.
HEALTHCHECK --interval=5s --timeout=5s --retries=12 --start-period=1m \
    CMD ["sennit", "probe", "live"]
ENTRYPOINT ["sennit"]
CMD ["server"]
