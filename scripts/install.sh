#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Builds the server in a temporary directory and installs it under a prefix. On Debian, missing
# build dependencies are installed first. An existing config file is kept.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

usage() {
    cat <<END
usage: $0 [--prefix DIR] [-DOPTION=VALUE]...

  --prefix DIR     where to install (default: /usr/local)
  -DOPTION=VALUE   a meson option, such as -Dtrained=true for profile-guided optimization
END
}

refuse() {
    echo "install.sh: $1" >&2
    exit 2
}

prefix=/usr/local
options=()
while [ $# -gt 0 ]; do
    case "$1" in
    --prefix=*) prefix=${1#*=} ;;
    --prefix)
        prefix=${2:-}
        [ $# -eq 1 ] || shift
        ;;
    -D?*) options+=("$1") ;;
    -h | --help)
        usage
        exit 0
        ;;
    *) refuse "unknown argument '$1'"$'\n'"$(usage)" ;;
    esac
    shift
done
[ -n "$prefix" ] || refuse "--prefix needs a directory"
prefix=$(realpath -ms -- "${prefix/#\~\//$HOME/}") # The shell does not expand ~ in --prefix=~/dir.

# Check the permission now, and not after minutes of compiling.
target=${DESTDIR:-}$prefix
if ! mkdir -p "$target" || [ ! -w "$target" ]; then
    refuse "cannot write to $target; run this script with sudo, or pass --prefix ~/.local"
fi

# On other systems, meson names any missing library.
if command -v dpkg-query >/dev/null; then "$root/scripts/deps.sh" server; fi

build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
# The warnings of a newer compiler must not prevent an installation.
CC=$("$root/scripts/compiler.sh") meson setup "$build" "$root" --prefix "$prefix" \
    -Dtests=false -Dwerror=false -Ddebug=false "${options[@]}"
ninja -C "$build" ${SENNIT_JOBS:+-j "$SENNIT_JOBS"}
meson install -C "$build" --no-rebuild --quiet

echo "Installed $prefix/bin/sennit. To start a local cluster, run: sennit up"
[[ :$PATH: == *":$prefix/bin:"* ]] || echo "Add $prefix/bin to your PATH first."
