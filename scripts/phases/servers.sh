# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that run real servers. A phase that can be divided gets its part as an argument.

# run_suites WORKERS OPTION... runs pytest with one test file at a time in each worker. The tests
# mostly wait, so there are more workers than cores.
run_suites() {
    phase_downloads
    # Without this step, each worker would compile all test files at the same time.
    /usr/bin/python3 -m pytest --collect-only -p no:cacheprovider "${@:2}" >/dev/null 2>&1
    run_pytest -n "$1" --dist loadfile "${@:2}"
}

phase_system() {
    run_suites 8 tests/{system,matrix,soak,apps,browser,packaging} --tier quick
}

phase_slow_system() {
    run_suites 6 tests/{system,matrix,soak,apps,browser,packaging} --tier slow
}

corrupt_stores_test=test_each_part_of_each_file_may_be_corrupt

phase_long_system() {
    SENNIT_LONG=1 run_suites 4 tests/{system,apps,browser} --tier long --part "${1:-1/1}" \
        -k "not $corrupt_stores_test"
}

# Corrupts at least 600 positions in real stores, on one server and on three.
phase_corrupt_stores() {
    SENNIT_LONG=1 run_pytest -n 3 tests/system/test_store_parts.py --tier long -k $corrupt_stores_test
}

# The part is a Debian release, `rebuilds` or `others`. Tests that share a build are in one part.
phase_packaging() {
    local bookworm='bookworm or production' rebuilds='identical or git_url' tests=$1 options=()
    case $1 in
    bookworm) tests=$bookworm ;;
    rebuilds) tests=$rebuilds ;;
    trixie) options=(-n 3 --dist loadfile) ;; # Each file has a root, and often waits for apt.
    others) tests="not ($bookworm or $rebuilds or trixie)" ;;
    esac
    SENNIT_LONG=1 SENNIT_ROOTS=${SENNIT_ROOTS:-$work/roots} \
        run_pytest tests/packaging --tier long -k "$tests" "${options[@]}"
}

phase_matrix() {
    SENNIT_LONG=1 run_suites 4 tests/matrix --tier long
}

phase_soak() {
    SENNIT_LONG=1 SENNIT_SOAK_SEED=$fresh_seed SENNIT_SOAK_MINUTES=8 run_pytest tests/soak --tier long
}

# The two parts differ in the number of I/O threads. The seed chooses which part has four.
phase_asan_system() {
    local part=${1:-1/1}
    SENNIT=$PWD/build-asan/sennit SENNIT_IO_THREADS=$(((${part%/*} + fresh_seed / 100) % 2 ? 1 : 4)) \
        run_suites 4 tests/system --part "$part"
}

# Puts load on three servers with the thread sanitizer. A data race stops a server immediately.
load_under_tsan() {
    local port=$((12000 + RANDOM % 9000)) dir=$work/threads up i status
    build-tsan/sennit up --nodes 3 --dir "$dir" --port "$port" --http off &
    up=$!
    for ((i = 0; i < 300; i++)); do
        redis-cli -p $((port + 2)) SET ready yes 2>/dev/null | grep -qx OK && break
        sleep 0.1
    done
    status=0
    for i in 0 1 2; do
        # redis-benchmark never exits if it cannot connect.
        timeout 60 redis-benchmark -p $((port + i)) -t set,get,incr,mset -n 2000 -r 10000 -c 20 \
            -P 8 -q || status=1
        redis-cli -p $((port + i)) SET ready "$i" | grep -x OK || status=1
    done
    kill -INT $up
    wait $up || status=1
    if grep -l ThreadSanitizer "$dir"/*.log; then
        grep -h -A 60 -m 1 ThreadSanitizer "$dir"/*.log
        status=1
    fi
    return $status
}

# One thread runs all commands and protocols. These files test the work of the other threads.
threaded_tests=(
    admin_socket audit backup_store busy catch_up certificates channels checksums client_buffers
    cluster_jobs config_reload corrupt_readers digest durability errnos export failed_disk failover
    fast_senders http import import_scan io_threads large_values live_migration mirror_cluster
    name_lookup peer_certificates pipelines rdb_commands repair secrets shutdown snapshot standby
    store_damage store_space tls
)

# Runs a part of all system tests with the thread sanitizer, before a release.
phase_tsan_all() {
    SENNIT=$PWD/build-tsan/sennit SENNIT_IO_THREADS=4 run_suites 3 tests/system --part "${1:-1/1}"
}

phase_tsan_system() {
    local name files=()
    for name in "${threaded_tests[@]}"; do
        files+=("tests/system/test_$name.py")
    done
    expect "no data race in three servers under load" load_under_tsan
    SENNIT=$PWD/build-tsan/sennit SENNIT_IO_THREADS=4 run_suites 3 "${files[@]}"
}
