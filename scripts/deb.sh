#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Usage: deb.sh [DIR]
#
# Builds the Debian package and its debug symbols into DIR (default: build-deb/). The build runs in
# a temporary copy of the source, because dpkg-buildpackage writes into the source tree and its
# parent. The same source and the same versions of the build dependencies give identical packages.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

if [ $# -gt 1 ] || [[ ${1:-} == -* ]]; then
    echo "usage: $0 [DIR]" >&2
    exit 2
fi
if ! (cd "$root" && dpkg-checkbuilddeps); then
    echo "deb.sh: build dependencies are missing; run as root: apt-get build-dep $root" >&2
    exit 1
fi
out=${1:-$root/build-deb}
mkdir -p "$out"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir "$work/sennit"
# The copies get the current time, which dpkg replaces with the date in debian/changelog.
(cd "$root" && cp -R -- ./*.md LICENSE NOTICE meson* debian docs packaging scripts src tools "$work/sennit")
(cd "$work/sennit" && dpkg-buildpackage --build=binary --no-sign)
cp "$work"/sennit*_* "$out"
ls "$out"/sennit*.deb
