#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs the releases of Redis and Valkey that Debian lacks, for the migration tests and the
# benchmarks, and Kvrocks as a second implementation of the JSON commands.
# The packages come from conda-forge and need micromamba. Tests that cannot find a
# release report themselves as skipped, so a failed installation is only a warning.
#
# Each release gets its own directory under SENNIT_REDIS_VERSIONS (default: ~/.cache/sennit).
set -uo pipefail

root=${SENNIT_REDIS_VERSIONS:-$HOME/.cache/sennit}
releases=(redis-6.2 redis-7.2 redis-7.4 redis-8.8 valkey-9.1 kvrocks-2.14)
# Debian 12 has Redis 7.0, and Debian 13 has 8.0.
[[ $(redis-server --version 2>/dev/null) == *' v=7.0.'* ]] || releases+=(redis-7.0)

for release in "${releases[@]}"; do
    program=${release%-*}
    [ "$program" = kvrocks ] || program+=-server
    [ ! -x "$root/$release/bin/$program" ] || continue
    if ! command -v micromamba >/dev/null; then
        echo "redis-versions.sh: micromamba is not installed, so $release is skipped" >&2
    elif ! micromamba create -q -y -p "$root/$release" --override-channels -c conda-forge \
        "$program=${release#*-}" >/dev/null; then
        echo "redis-versions.sh: could not install $release, so its tests will be skipped" >&2
    fi
done
