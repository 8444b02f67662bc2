#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: tools/manifest.sh [--write]
#
# Checks that packaging/kubernetes/sennit.yaml is the Helm chart with its default values, and that
# the chart's settings.txt has the names in src/context/setting.def. With --write, the script
# regenerates the files instead. scripts/kubernetes.sh installs Helm.
set -eu

cd "$(dirname "$0")/../packaging/kubernetes"
PATH=${SENNIT_KUBERNETES:-$HOME/.cache/sennit/kubernetes}/bin:$PATH
mode=${1:-}

# usage: update FILE TEXT
update() {
    if [ "$mode" = --write ]; then
        printf '%s\n' "$2" >"$1"
    elif ! printf '%s\n' "$2" | diff -u "$1" -; then
        echo "packaging/kubernetes/$1 is out of date: run tools/manifest.sh --write" >&2
        exit 1
    fi
}

update chart/settings.txt "# SPDX-License-Identifier: Apache-2.0
# Do not edit. tools/manifest.sh generates this list of the names that \`settings\` accepts.
$(tr -d '\n' <../../src/context/setting.def | grep -o 'FLAG([A-Z0-9_]*,[^"(]*\.name = "[^"]*' |
    cut -d'"' -f2)"

objects=$(helm template sennit chart)
update sennit.yaml "# SPDX-License-Identifier: Apache-2.0
# Do not edit. tools/manifest.sh generates this file from the Helm chart beside it.
# Three servers. docs/operations/install.md shows how to set the image and create the Secrets.
$(printf '%s\n' "$objects" | sed '/^# Source: /d; /^$/d')"
