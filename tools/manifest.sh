#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# usage: tools/manifest.sh [--write]
#
# Checks that packaging/kubernetes/sennit.yaml is the Helm chart with its default values. With
# --write, the script regenerates the file instead. scripts/kubernetes.sh installs Helm.
set -eu

cd "$(dirname "$0")/../packaging/kubernetes"
PATH=${SENNIT_KUBERNETES:-$HOME/.cache/sennit/kubernetes}/bin:$PATH

objects=$(helm template sennit chart)
text="# SPDX-License-Identifier: Apache-2.0
# Do not edit. tools/manifest.sh generates this file from the Helm chart beside it.
# Three servers. docs/operations/install.md shows how to set the image and create the Secrets.
$(printf '%s\n' "$objects" | sed '/^# Source: /d; /^$/d')"

if [ "${1:-}" = --write ]; then
    printf '%s\n' "$text" >sennit.yaml
elif ! printf '%s\n' "$text" | diff -u sennit.yaml -; then
    echo "packaging/kubernetes/sennit.yaml is out of date: run tools/manifest.sh --write" >&2
    exit 1
fi
