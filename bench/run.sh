#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# run.sh [--quick] [--only PART] [--json FILE] [--svg DIR] ... - sennit beside etcd and Redis, on
# this machine; installs and builds what is missing.  Arguments go to run.py, whose --help lists
# them; bench/README.md says what the figures mean.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

"$root/scripts/deps.sh" build bench >&2
"$root/scripts/redis-versions.sh"
"$root/scripts/s3-servers.sh"
case " $* " in
*" --help"* | *" -h "*) ;;
*" --sennit"*) "$root/scripts/build.sh" quick null-server >&2 ;;
*) "$root/scripts/build.sh" release sennit null-server >&2 ;;
esac
exec /usr/bin/python3 "$root/bench/run.py" "$@"
