# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that install packages and compile. scripts/build.sh describes the kinds of builds.

# phase_deps [GROUP] installs the packages of the default checks, and those of one more group.
phase_deps() {
    expect "all packages are installed" scripts/deps.sh build test "$@"
}

# npm can hang in a download, so it gets two attempts of ten minutes.
install_node_packages() {
    [ ! "tests/$1/node_modules/.package-lock.json" -nt "tests/$1/package-lock.json" ] || return 0
    local install=(timeout --foreground --verbose -k 10 600
        npm ci --prefix "tests/$1" --no-audit --no-fund --loglevel error)
    "${install[@]}" </dev/null || "${install[@]}" </dev/null
}

# Installs the clients and servers that Debian lacks.
phase_downloads() {
    local suite
    expect "Node.js 26 or later is on the PATH" \
        node -e 'process.exit(+(parseInt(process.versions.node) < 26))'
    for suite in system apps browser; do
        expect "npm ci in tests/$suite" install_node_packages $suite
    done
    scripts/redis-versions.sh
    scripts/s3-servers.sh
    scripts/kubernetes.sh
}

build_without_warning() {
    scripts/build.sh "$@" >"$work/build" 2>&1
    local status=$?
    grep -vE '^\[[0-9]+/[0-9]+\] ' "$work/build" # Progress lines would displace the errors.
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
