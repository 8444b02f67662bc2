#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Usage: build.sh [release|quick|trained|asan|tsan|clang] [TARGET...]
#
# Builds one of the configurations below, and sets up its build directory on first use. If targets
# are given, only those are built.
#
#   release    build/            the default, and what the packages ship; uses link-time optimization
#   quick      build/            omits that optimization, unless build/ is already a release build
#   trained    build-trained/    like release, with profile-guided optimization; builds only the server
#   asan       build-asan/       AddressSanitizer, UndefinedBehaviorSanitizer and slow checks
#   tsan       build-tsan/       ThreadSanitizer; builds only the server
#   clang      build-clang/      like asan, but uses clang; builds the unit tests, fuzz targets and simulator
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-release}
dir=build-$kind
cc=$(scripts/compiler.sh)
options=()
targets=()
# The tsan and clang builds need stack traces but no debugger, and compile faster with -g1.
case "$kind" in
release)
    dir=build
    if grep -qs '^whole = [Ff]alse' build/meson-private/cmd_line.txt; then
        meson configure build -Dwhole=true
    fi
    ;;
quick)
    dir=build
    options=(-Dwhole=false)
    ;;
trained)
    options=(-Dtrained=true)
    targets=(sennit)
    ;;
asan)
    options=('-Db_sanitize=address,undefined' -Dslow_checks=true -Doptimization=1)
    ;;
tsan)
    options=(-Db_sanitize=thread -Doptimization=1 -Ddebug=false -Dc_args=-g1)
    targets=(sennit)
    ;;
clang)
    cc=clang-22
    # The two sanitizer flags save a third of the compile time. The tests stop at the first error
    # anyway, and AddressSanitizer also finds accesses beyond the size of an object. The simple
    # instruction selector (fast-isel) shortens the build further.
    options=('-Db_sanitize=address,undefined' -Db_lundef=false -Dslow_checks=true
        -Doptimization=1 -Dfuzzers=true -Ddebug=false
        '-Dc_args=-g1 -fno-sanitize-recover=all -fno-sanitize=object-size -mllvm -fast-isel'
        -Dc_link_args=-fuse-ld=lld) # lld is faster, and about 140 programs are linked.
    targets=(meson-test-prereq fuzzers sennit-sim)
    ;;
*)
    echo "usage: $0 [release|quick|trained|asan|tsan|clang] [TARGET...]" >&2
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
exec ninja -C "$dir" -k 0 ${SENNIT_JOBS:+-j "$SENNIT_JOBS"} ${targets[@]+"${targets[@]}"}
