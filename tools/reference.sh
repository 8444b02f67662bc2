#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: tools/reference.sh BUILD_DIR [--write]
#
# Checks that the pages in docs/reference/ match the tables in the source. With --write, the
# script regenerates the pages instead. Each page is printed by the Python program of the same
# name in tools/reference/. Build first, because these programs run BUILD_DIR/reference-tables.
set -eu

build=${1:?usage: tools/reference.sh BUILD_DIR [--write]}
root=$(cd "$(dirname "$0")/.." && pwd)
status=0

for name in commands errors settings keyspace-options info metrics limits redis-settings; do
    page=$root/docs/reference/$name.md
    text=$(python3 -B "$root/tools/reference/$(echo "$name" | tr - _).py" "$build")
    if [ "${2:-}" = --write ]; then
        printf '%s\n' "$text" >"$page"
    elif ! printf '%s\n' "$text" | diff -u "$page" -; then
        echo "docs/reference/$name.md is out of date: run tools/reference.sh $build --write" >&2
        status=1
    fi
done
exit $status
