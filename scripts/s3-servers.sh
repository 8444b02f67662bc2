#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs two S3 servers, rclone and SeaweedFS, for the backup tests and the benchmarks. The
# packages come from conda-forge and need micromamba. Tests that cannot find a server report
# themselves as skipped, so a failed installation is only a warning.
#
# The servers are installed under SENNIT_S3_SERVERS (default: ~/.cache/sennit/s3). Their versions are
# fixed, because tests/system/s3_servers.py must know every option that contacts another host.
set -uo pipefail

root=${SENNIT_S3_SERVERS:-$HOME/.cache/sennit/s3}

if [ -x "$root/bin/rclone" ] && [ -x "$root/bin/weed" ]; then
    exit 0
elif ! command -v micromamba >/dev/null; then
    echo "s3-servers.sh: micromamba is not installed, so the S3 servers are skipped" >&2
elif ! micromamba create -q -y -p "$root" --override-channels -c conda-forge \
    rclone=1.73 seaweedfs=4.18 >/dev/null; then
    echo "s3-servers.sh: could not install the S3 servers, so their tests will be skipped" >&2
fi
