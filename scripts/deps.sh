#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Lists and installs the packages that sennit needs on Debian 12 and 13.
#
#   deps.sh [GROUP]...          install missing packages (default: build, test and bench)
#   deps.sh --list [GROUP]...   only print the package names
#
# The groups are server (to compile only the server), build (to compile and try everything), test,
# long (for the long tests, in addition to test) and bench. redis-versions.sh installs the optional
# releases of Redis and Valkey that Debian lacks, and s3-servers.sh the S3 servers. The tests also need
# Node.js 26, which Debian lacks.
set -euo pipefail

server_packages=(
    libc6-dev meson ninja-build pkg-config python3
    libuv1-dev liburing-dev liblmdb-dev libxxhash-dev libssl-dev liblua5.1-0-dev lua-bitop-dev
    libhttp-parser-dev libzstd-dev librocksdb-dev libcurl4-openssl-dev zlib1g-dev libpcre2-dev
    liblz4-dev
)
clang_packages=(clang-22 lld-22 binutils)
[ "$("$(dirname "$0")/compiler.sh")" != clang-22 ] || server_packages+=("${clang_packages[@]}")
build_packages=("${server_packages[@]}" libcmocka-dev redis-tools)
test_packages=(
    "${clang_packages[@]}" clang-tidy-22 clang-format-22 libclang-rt-22-dev valgrind
    gcc lld # For the helper libraries of the tests, and to link the unit tests.
    redis-server
    python3 python3-pytest python3-pytest-xdist python3-redis python3-django-redis
    python3-celery python3-rq python3-cryptography openssl zstd
    flake8 mypy python3-typeshed # typeshed has the type stubs for python3-redis.
    php-cli php-redis php-predis ruby ruby-redis
    iproute2 iptables procps btrfs-progs
    systemd docker-compose python3-kubernetes python3-yaml shellcheck yamllint
    prometheus curl # The prometheus package includes promtool.
    chromium
    man-db
)
long_packages=(
    zsh fish
    debootstrap systemd-container buildah git
    prometheus-redis-exporter
    containerd runc containernetworking-plugins nftables # For the nodes of Kubernetes.
    fonts-inter pngquant # For the screenshot of the dashboard.
)
bench_packages=(
    redis-server redis-tools
    etcd-server etcd-client nghttp2-client
    python3 python3-redis
    iproute2
)

usage() {
    echo "usage: $0 [--list] [server|build|test|long|bench]..." >&2
    exit 2
}

list_only=no
if [ "${1:-}" = --list ]; then
    list_only=yes
    shift
fi
[ $# -gt 0 ] || set -- build test bench
wanted=()
for group; do
    case "$group" in
    server) wanted+=("${server_packages[@]}") ;;
    build) wanted+=("${build_packages[@]}") ;;
    test) wanted+=("${test_packages[@]}") ;;
    long) wanted+=("${long_packages[@]}") ;;
    bench) wanted+=("${bench_packages[@]}") ;;
    *) usage ;;
    esac
done
mapfile -t wanted < <(printf '%s\n' "${wanted[@]}" | sort -u) # A package may be in two groups.

if [ "$list_only" = yes ]; then
    printf '%s\n' "${wanted[@]}"
    exit 0
fi

is_installed() {
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

if ! command -v dpkg-query >/dev/null; then
    echo "deps.sh: this is not a Debian system; install the equivalents of these packages:" >&2
    printf '  %s\n' "${wanted[@]}" >&2
    exit 1
fi

missing=()
for package in "${wanted[@]}"; do
    is_installed "$package" || missing+=("$package")
done
[ ${#missing[@]} -gt 0 ] || exit 0

as_root=()
if [ "$(id -u)" -ne 0 ]; then
    if ! sudo -n true 2>/dev/null; then
        echo "deps.sh: some packages are missing; run this command as root to install them:" >&2
        echo "  apt-get install --no-install-recommends ${missing[*]}" >&2
        exit 1
    fi
    as_root=(sudo -n)
fi

# Installing redis-server or etcd must not start a service, because the tests and benchmarks start
# their own servers. Debian runs policy-rc.d before it starts a service, and exit code 101 forbids
# the start. An existing policy file is left unchanged.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    trap '"${as_root[@]}" rm -f "$policy"' EXIT
    printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee "$policy" >/dev/null
    "${as_root[@]}" chmod 755 "$policy"
fi

install_missing() {
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null
}

# Try the existing package index first. If the installation fails, update the index and retry once.
log=$(mktemp)
echo "deps.sh: installing ${missing[*]}"
if ! install_missing >"$log" 2>&1; then
    # Ignore errors here: an unreachable package source matters only if the retry fails.
    "${as_root[@]}" apt-get update -qq >>"$log" 2>&1 || true
    if ! install_missing >>"$log" 2>&1; then
        cat "$log" >&2
        rm -f "$log"
        echo "deps.sh: could not install: ${missing[*]}" >&2
        exit 1
    fi
fi
rm -f "$log"
