# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that run real servers. A phase that can be divided gets its part as an argument.

# run_suites WORKERS OPTION... runs pytest with one test file at a time in each worker.
run_suites() {
    local suite
    for suite in system apps browser; do
        expect "npm ci in tests/$suite" install_node_packages $suite
    done
    run_pytest -n "$1" --dist loadfile "${@:2}"
}

phase_system() {
    run_suites 6 tests/{system,matrix,apps,browser,packaging} # The tests mostly wait.
}

phase_long_system() {
    SENNIT_LONG=1 run_suites 4 tests/{system,apps,browser} --only-long --part "$1"
}

# The part is a Debian release, or `others`.
phase_packaging() {
    local bookworm='bookworm or identical' tests=$1
    case $1 in
    bookworm) tests=$bookworm ;;
    others) tests="not ($bookworm or trixie)" ;;
    esac
    SENNIT_LONG=1 run_pytest tests/packaging --only-long -k "$tests"
}

phase_matrix() {
    SENNIT_LONG=1 run_suites 4 tests/matrix
}

phase_soak() {
    SENNIT_LONG=1 SENNIT_SOAK_SEED=$fresh_seed SENNIT_SOAK_MINUTES=12 run_pytest tests/soak
}

phase_io_threads() {
    SENNIT_IO_THREADS=4 run_suites 6 tests/system
}

phase_asan_system() {
    SENNIT=$PWD/build-asan/sennit run_suites 3 tests/system --part "$1"
}

phase_tsan_system() {
    SENNIT=$PWD/build-tsan-fast/sennit SENNIT_IO_THREADS=4 run_suites 2 tests/system --part "$1"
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

phase_threads() {
    if [ ! -x build-tsan/sennit ]; then
        nothing build-tsan/sennit
        return
    fi
    expect "no data race in three servers under load" load_under_tsan
    SENNIT=$PWD/build-tsan/sennit run_pytest tests/system/test_io_threads.py
}
