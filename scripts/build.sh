#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# build.sh [release|asan|tsan|clang] [TARGET...] - configure (once) and build one of the build
# trees, or only these targets of it.
#
#   release  build/        what is shipped; the server is optimized as a whole, by a profile
#   asan     build-asan/   address and undefined sanitizers, slow checks
#   tsan     build-tsan/   thread sanitizer; the server only
#   clang    build-clang/  by the second compiler: as asan, and the fuzz targets
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-release}
dir=build-$kind
cc=gcc
options=()
targets=()
# The builds for CI need stack traces but no debugger, and compile faster this way.
line_numbers_only=(-Ddebug=false -Dc_args=-g1)
case "$kind" in
release)
    dir=build
    ;;
asan)
    options=(-Db_sanitize=address,undefined -Dslow_checks=true -Doptimization=1)
    ;;
tsan)
    options=(-Db_sanitize=thread -Doptimization=1 "${line_numbers_only[@]}")
    targets=(sennit)
    ;;
clang)
    cc=clang
    options=(-Db_sanitize=address,undefined -Db_lundef=false -Dslow_checks=true
        -Doptimization=1 -Dfuzzers=true "${line_numbers_only[@]}"
        -Dc_link_args=-fuse-ld=lld) # 140 programs are linked
    ;;
*)
    echo "usage: $0 [release|asan|tsan|clang] [TARGET...]" >&2
    exit 2
    ;;
esac

if [ ! -e "$dir/build.ninja" ]; then
    rm -rf "$dir"
    log=$(mktemp)
    if ! CC=$cc meson setup "$dir" "${options[@]}" >"$log" 2>&1; then
        cat "$log" >&2
        rm -f "$log"
        exit 1
    fi
    rm -f "$log"
fi
[ $# -le 1 ] || targets=("${@:2}")
exec ninja -C "$dir" ${SENNIT_JOBS:+-j "$SENNIT_JOBS"} ${targets[@]+"${targets[@]}"}
