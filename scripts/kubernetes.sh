#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Installs Helm, Kubernetes, etcd and CoreDNS for the tests of the Helm chart. The packages come from
# conda-forge and need micromamba. Tests that cannot find a program report themselves as skipped, so
# a failed installation is only a warning.
#
# The programs are installed under SENNIT_KUBERNETES (default: ~/.cache/sennit/kubernetes). Their
# versions are fixed, because the manual names them, and Helm's version affects the generated manifest.
set -uo pipefail

root=${SENNIT_KUBERNETES:-$HOME/.cache/sennit/kubernetes}

if [ -e "$root/bin/helm" ]; then
    exit 0
elif ! command -v micromamba >/dev/null; then
    echo "kubernetes.sh: micromamba is not installed, so the tests of the chart are skipped" >&2
elif ! micromamba create -q -y -p "$root" --override-channels -c conda-forge kubernetes-helm=4.2 \
    kubernetes-server=1.34 kubernetes-client=1.34 etcd=3.4 coredns=1.8.4 >/dev/null; then
    echo "kubernetes.sh: the installation failed, so the tests of the chart will be skipped" >&2
fi
