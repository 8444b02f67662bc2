#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs missing build dependencies, builds sennit, and starts a local cluster of three servers.
# All arguments are passed to `sennit up`.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

"$root/scripts/deps.sh" build
"$root/scripts/build.sh" quick sennit >&2
exec "$root/build/sennit" up "$@"
