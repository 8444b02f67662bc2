#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# commands_check.sh BUILD_DIR [--write] - docs/reference/commands.md must be what the table of commands
# makes it.  With --write it is made anew.
set -eu

build=${1:?usage: commands_check.sh BUILD_DIR [--write]}
page=$(cd "$(dirname "$0")/.." && pwd)/docs/reference/commands.md

if [ "${2:-}" = --write ]; then
    "$build/commands-md" > "$page"
elif ! "$build/commands-md" | diff -u "$page" -; then
    echo "out of date: run tools/commands_check.sh $build --write" >&2
    exit 1
fi
