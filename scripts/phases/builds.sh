# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that install packages and compile. scripts/build.sh describes the kinds of builds.

phase_deps() {
    local groups=(build test)
    [ "$long" = no ] || groups+=(long)
    expect "all packages are installed" scripts/deps.sh "${groups[@]}"
    scripts/redis-versions.sh
    scripts/s3-servers.sh
}

build_without_warning() {
    scripts/build.sh "$@" >"$work/build" 2>&1
    local status=$?
    cat "$work/build"
    ! grep -q 'warning:' "$work/build" && [ $status -eq 0 ]
}

build() {
    expect "builds without a warning" build_without_warning "$@"
}

phase_quick() { build quick; }
phase_release() { build release sennit; }
phase_trained() { build trained; }
phase_clang() { build clang; }
phase_asan() { build asan sennit sennit-sim; }
phase_tsan() { build tsan; }
phase_tsan_fast() { build tsan-fast; }
