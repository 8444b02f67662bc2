#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# test.sh [--long] [PHASE...] runs all checks, or only the named phases. A failed phase does not stop
# the later phases. A phase that finds nothing to check counts as failed. The last line of the output
# is "N passed, N failed" for all phases together.
#
#   --long   Takes hours: the release build instead of the quick one, 10,000 simulator seeds, 600 s for
#            each fuzz target, exhaustive searches in the models, clang-tidy's path analysis, the
#            system tests that are marked long, and the phases io-threads and io-tsan. Those two run
#            the system tests with four I/O threads, without and with the thread sanitizer.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

every_phase=(deps release quick clang tsan format rules unit sanitized fuzz threads simulator model
    system tidy io-threads io-tsan)

usage() {
    echo "usage: $0 [--long] [PHASE...]; the phases: ${every_phase[*]}" >&2
    exit 2
}

long=no
if [ "${1:-}" = --long ]; then
    long=yes
    shift
fi
for name; do
    [[ " ${every_phase[*]} " == *" $name "* ]] || usage
done
phases=("$@")
[ $# -gt 0 ] || phases=("${every_phase[@]}")

# A complete run does these phases in the background, in the processor time that the others leave
# unused. The step "background" waits for them and prints their output.
background_phases=(clang tsan format tidy)
background=
if [ $# -eq 0 ] && [ $long = no ]; then
    phases=(deps start quick rules unit simulator model system background sanitized fuzz threads)
fi

package_groups=(build test)
tidy_seconds=7200
export long
fuzz_seconds=${SENNIT_FUZZ_SECONDS:-2}
fuzz_seed=1 # A fixed seed makes runs repeatable. --long uses random seeds.
model_search=(--seconds 5 --seed 1)
sim_seconds=1500
sim_options=(--ci --seeds 2)
system_seconds=2400
if [ $long = yes ]; then
    fuzz_seconds=${SENNIT_FUZZ_SECONDS:-600}
    package_groups+=(long)
    fuzz_seed=0
    model_search=(--seconds 300 --seed "$RANDOM")
    sim_seconds=14400
    sim_options=(--long)
    system_seconds=14400
    export SENNIT_LONG=1
fi

work=$(mktemp -d)
trap '[ -z "$background" ] || kill -- "-$background"; rm -rf "$work"' EXIT
log=$work/log
passed=0
failed=0

export ASAN_OPTIONS=detect_leaks=1:abort_on_error=1
export UBSAN_OPTIONS=halt_on_error=1:abort_on_error=1:print_stacktrace=1

phase() {
    printf '\n==== %s\n' "$1"
}

# nothing WHAT counts a failure because WHAT is missing.
nothing() {
    echo "FAILED: there is no $1"
    count 0 1
}

# count PASSED FAILED adds results to the totals.
count() {
    passed=$((passed + $1))
    failed=$((failed + $2))
    printf -- '---- %d passed, %d failed\n' "$1" "$2"
}

# expect WHAT COMMAND... runs one check, and shows the command's output if the command fails.
expect() {
    local what=$1
    shift
    if "$@" >"$log" 2>&1; then
        echo "ok    $what"
        count 1 0
    else
        tail -n 100 "$log"
        echo "FAILED $what"
        count 0 1
        return 1
    fi
}

# number TEXT WORD prints the number before the word in a summary such as "3 failed, 20 passed".
number() {
    grep -oE "[0-9]+ $2" <<<"$1" | head -n 1 | grep -oE '^[0-9]+' || echo 0
}

sources() {
    find src tests bench tools -name '*.[ch]' -not -path '*/node_modules/*' -print0 2>/dev/null
}

build_without_warning() {
    scripts/build.sh "$1" >"$work/build" 2>&1
    local status=$?
    cat "$work/build"
    ! grep -q 'warning:' "$work/build" && [ $status -eq 0 ]
}

build() {
    expect "builds without a warning" build_without_warning "$1"
}

# Prints one line for each file, instead of one for each difference.
check_format() {
    sources | xargs -0 clang-format --dry-run 2>&1 |
        awk -F: '/^[^ ]+:[0-9]+:[0-9]+: / && !seen[$1]++ { n++; print $1 ", from line " $2 }
            END { exit n > 0 }'
}

run_rules() {
    expect "the cores do no I/O and have no writable globals" tools/purity.sh
    expect "modules include downward only" tools/floors.py
    expect "the reference pages match the tables in the source" tools/reference.sh build
    expect "the list of scenarios matches the tests" tools/scenarios.py
    expect "links, paths and functions in the docs exist" tools/docs_check.py
    expect "flake8 finds nothing in any Python" /usr/bin/python3 -m flake8
    expect "mypy accepts the tools and the models" check_types
    expect "shellcheck finds nothing in any shell script" check_shell
    expect "yamllint finds nothing in any YAML" yamllint --strict packaging
    expect "the dashboard passes its linters and its type check" check_dashboard
}

check_shell() {
    shellcheck .ci/run {bench,packaging,scripts,tools}/*.sh debian/sennit.{postinst,postrm,prerm}
}

install_node_packages() {
    npm ci --prefix "tests/$1" --no-audit --no-fund --silent
}

check_dashboard() {
    install_node_packages browser && npm run --prefix tests/browser lint
}

# The models use the same names for their files, so each model is checked separately.
check_types() {
    local wrong=0 model
    /usr/bin/python3 -m mypy --strict --exclude '^tests/' . || wrong=1
    for model in tests/model/*/; do
        /usr/bin/python3 -m mypy --strict "$model" || wrong=1
    done
    return $wrong
}

run_model() {
    local model=tests/model/multi
    expect "each rule of MODE multi is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE multi histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    expect "a concurrent TTL extension restores a collection" /usr/bin/python3 $model/expiry.py
    expect "one write removes or hides a collection" /usr/bin/python3 $model/mass.py
    expect "a distant write reaches each region once" /usr/bin/python3 $model/relay.py
    expect "a MODE multi feed cursor has no silent gap" /usr/bin/python3 $model/feed.py
    model=tests/model/txn
    expect "each rule of transactions and locks is needed" /usr/bin/python3 $model/cases.py
    expect "random transactions pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    model=tests/model/reshard
    expect "each rule of resharding is needed" /usr/bin/python3 $model/cases.py
    expect "all short reshardings pass" /usr/bin/python3 $model/exhaustive.py
    expect "a new leader continues a resharding" /usr/bin/python3 $model/resume.py
    model=tests/model/paxos
    expect "each rule of Paxos keyspaces is needed" /usr/bin/python3 $model/cases.py
    expect "random MODE paxos histories pass" /usr/bin/python3 $model/search.py "${model_search[@]}"
    [ $long = yes ] || return 0
    expect "all MODE multi histories of 4 steps pass" \
        /usr/bin/python3 tests/model/multi/exhaustive.py --length 4
    expect "the exhaustive search of transactions passes" \
        /usr/bin/python3 tests/model/txn/exhaustive.py --more 1
    expect "all longer reshardings pass" /usr/bin/python3 tests/model/reshard/exhaustive.py --long
    expect "the exhaustive search of MODE paxos passes" /usr/bin/python3 $model/exhaustive.py
}

tidy_sources() {
    find src tools tests/unit tests/fuzz -name '*.c' "$@"
}

# tidy_files FILE... runs clang-tidy, and creates NAME.ok or NAME.bad in $work for each file.
tidy_files() {
    local out=$work/${1//\//_} checks='' file
    [[ $1 == src/* && $long == yes ]] || checks="--checks=-clang-analyzer-*"
    if clang-tidy --quiet -p build-clang ${checks:+"$checks"} "$@" >"$out.log" 2>/dev/null; then
        for file; do touch "$work/${file//\//_}.ok"; done
    elif [ $# -gt 1 ]; then
        for file; do tidy_files "$file"; done
    elif grep -qE "(warning|error):" "$out.log"; then
        touch "$out.bad"
    fi
}

# Runs clang-tidy, which also reports Clang's warnings. The slow path analysis covers only src/,
# and runs only with --long. A file counts as failed if it was not checked because of a timeout or a
# missing compile command.
run_tidy() {
    if [ ! -e build-clang/compile_commands.json ]; then
        nothing "clang build to check"
        return
    fi
    mkdir "$work/tidy"
    export -f tidy_files
    local batch=20 # One process checks several files, because starting clang-tidy is slow.
    [ $long = no ] || batch=1
    tidy_sources -print0 | work=$work/tidy timeout --foreground "$tidy_seconds" \
        xargs -0 -r -P 2 -n $batch bash -c 'tidy_files "$@"' tidy
    local all good
    all=$(tidy_sources | wc -l)
    good=$(find "$work/tidy" -name '*.ok' | wc -l)
    find "$work/tidy" -name '*.bad' | while read -r file; do
        grep -vE '^(Suppressed|Use -)' "${file%.bad}.log" | head -n 40
    done
    count "$good" $((all - good))
}

# Starts this script again for `background_phases`, at the lowest priority. Linux may schedule each
# session as one group, so the phases get their own session, whose priority is lowered too.
start_background() {
    # shellcheck disable=SC2016
    setsid sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec nice -n 19 "$@"' background \
        bash scripts/test.sh "${background_phases[@]}" >"$work/background" 2>&1 </dev/null &
    background=$!
}

finish_background() {
    wait "$background"
    local status=$? last bad
    background=
    last=$(tail -n 1 "$work/background")
    bad=$(number "$last" failed)
    if [ "$bad" -eq 0 ] && [ $status -ne 0 ]; then bad=1; fi
    sed '$d' "$work/background"
    count "$(number "$last" passed)" "$bad"
}

run_unit() {
    if [ ! -e "$1/build.ninja" ]; then
        nothing "build tree $1"
        return
    fi
    meson test -C "$1" --suite unit --no-rebuild --print-errorlogs >"$log" 2>&1
    local status=$? good bad
    good=$(awk '$1 == "Ok:" { print $2 }' "$log")
    bad=$(awk '$1 == "Fail:" || $1 == "Timeout:" || ($1 == "Unexpected" && $2 == "Pass:") {
        sum += $NF } END { print sum + 0 }' "$log")
    if [ "${good:-0}" -eq 0 ] || { [ $status -ne 0 ] && [ "$bad" -eq 0 ]; }; then
        bad=1
    fi
    [ "$bad" -eq 0 ] || tail -n 100 "$log"
    count "${good:-0}" "$bad"
}

run_simulator() {
    if [ ! -x build/sennit-sim ]; then
        nothing build/sennit-sim
        return
    fi
    timeout "$sim_seconds" build/sennit-sim "${sim_options[@]}" >"$log" 2>&1
    local status=$? last good bad
    last=$(tail -n 1 "$log")
    good=$(number "$last" passed)
    bad=$(number "$last" failed)
    if [ "$bad" -eq 0 ] && { [ $status -ne 0 ] || [ "$good" -eq 0 ]; }; then
        bad=1
    fi
    [ "$bad" -eq 0 ] || grep -A 60 '^FAILED' "$log" # The failures precede hundreds of other lines.
    tail -n 40 "$log"
    count "$good" "$bad"
}

# Fuzzes a copy of the corpus, so that a run changes nothing in the tree. An input that breaks a
# target is saved in build-clang/found/.
fuzz_one() {
    local target=$1 seconds=$2 seed=$3 name corpus
    name=$(basename "$target")
    name=${name#fuzz_}
    corpus=$work/corpus/$name
    mkdir -p "$corpus" "build-clang/found"
    [ ! -d "tests/fuzz/corpus/$name" ] || cp -r "tests/fuzz/corpus/$name/." "$corpus/"
    if "$target" -seed="$seed" -max_total_time="$seconds" -rss_limit_mb=2048 -timeout=10 -verbosity=0 \
        -artifact_prefix="build-clang/found/$name-" "$corpus" >"$work/fuzz-$name" 2>&1; then
        echo "ok    $name"
    else
        tail -n 60 "$work/fuzz-$name"
        echo "FAILED $name"
    fi
}

run_fuzzers() {
    echo "$fuzz_seconds s for each target"
    if ! find build-clang/tests/fuzz -maxdepth 1 -name 'fuzz_*' -type f -executable -print0 \
        >"$work/targets" 2>/dev/null || [ ! -s "$work/targets" ]; then
        nothing "fuzz target"
        return
    fi
    export -f fuzz_one
    # shellcheck disable=SC2016
    work=$work xargs -0 -P 2 -I{} bash -c 'fuzz_one "$1" "$2" "$3"' fuzz {} "$fuzz_seconds" "$fuzz_seed" \
        <"$work/targets" >"$log" 2>&1
    cat "$log"
    local all good
    all=$(tr -cd '\0' <"$work/targets" | wc -c)
    good=$(grep -c '^ok ' "$log")
    count "$good" $((all - good))
}

# Puts load on three servers with the thread sanitizer. A data race stops a server immediately.
load_under_tsan() {
    local port=$((12000 + RANDOM % 9000)) dir=$work/threads up i status
    export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1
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

run_threads() {
    if [ ! -x build-tsan/sennit ]; then
        nothing build-tsan/sennit
        return
    fi
    expect "no data race in three servers under load" load_under_tsan
    system_suites=(tests/system/test_io_threads.py)
    run_pytest_under_tsan build-tsan
}

# run_pytest_under_tsan BUILD OPTION... sends the reports to files, because a test may not notice
# that a server has stopped.
run_pytest_under_tsan() {
    mkdir -p "$work/races"
    SENNIT=$PWD/$1/sennit \
        TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1:log_path=$work/races/report \
        run_pytest "${@:2}"
    expect "the thread sanitizer has reported nothing" has_no_races
}

has_no_races() {
    ! grep -rh -A 60 -m 1 ThreadSanitizer "$work/races"
}

run_system() {
    if ! find tests/system -name 'test_*.py' 2>/dev/null | grep -q .; then
        nothing "system test"
        return
    fi
    local suite
    for suite in system apps browser; do
        expect "npm ci in tests/$suite" install_node_packages $suite
    done
    system_suites=(tests/{system,apps,browser,packaging})
    run_pytest -n 6 --dist loadfile # The tests mostly wait.
}

# run_pytest OPTION... runs the tests in `system_suites`, and counts the results.
run_pytest() {
    rm -rf "$work/pytest"
    system_tests "$@"
    local status=$? last good bad again
    last=$(grep -E '(passed|failed|error)s?.* in [0-9.]+s' "$log" | tail -n 1)
    good=$(number "$last" passed)
    bad=$(($(number "$last" failed) + $(number "$last" error)))
    if [ "$bad" -eq 0 ] && { [ $status -ne 0 ] || [ "$good" -eq 0 ]; }; then
        bad=1
    elif [ "$bad" -gt 0 ]; then
        # Real processes can fail on a busy machine. Failed tests are reported and then run once more.
        print_failures
        grep -E '^(FAILED|ERROR) ' "$log" | sed 's/^/again: /'
        system_tests --last-failed
        status=$?
        last=$(grep -E '(passed|failed|error)s?.* in [0-9.]+s' "$log" | tail -n 1)
        again=$(number "$last" passed)
        bad=$(($(number "$last" failed) + $(number "$last" error)))
        if [ "$bad" -eq 0 ] && [ $status -ne 0 ]; then bad=1; fi
        good=$((good + again))
    fi
    if [ "$bad" -eq 0 ]; then tail -n 15 "$log"; else print_failures; fi
    count "$good" "$bad"
}

# Prints the first lines of each failure's report, so that one long report cannot hide the others.
print_failures() {
    awk '/^_+ .* _+$/ { n = 0 } ++n <= 80' "$log" | cut -c 1-500 | tail -n 1000
    tail -n 30 "$log"
}

system_tests() {
    timeout -s INT -k 60 "$system_seconds" /usr/bin/python3 -m pytest -q \
        "${system_suites[@]}" \
        -o cache_dir="$work/pytest" --tb=short --durations=10 "$@" >"$log" 2>&1
}

run_phase() {
    case "$1" in
    deps)
        phase "dependencies"
        expect "all packages are installed" scripts/deps.sh "${package_groups[@]}"
        scripts/redis-versions.sh
        ;;
    background)
        phase "phases that ran in the background: ${background_phases[*]}"
        finish_background
        ;;
    release | quick | clang | tsan)
        phase "build: $1"
        build "$1"
        ;;
    format)
        phase "format"
        expect "all sources are formatted with clang-format" check_format
        ;;
    rules)
        phase "rules of the tree"
        run_rules
        ;;
    model)
        phase "models"
        run_model
        ;;
    tidy)
        phase "clang-tidy"
        run_tidy
        ;;
    unit)
        phase "unit tests"
        run_unit build
        ;;
    sanitized)
        phase "unit tests with address and undefined sanitizers"
        if [ $long = yes ]; then
            run_unit build-clang
        else # The phase "unit" has already run all seeds and the mutants.
            UNIT_QUICK=1 RAFT_SEEDS=20 CAUSAL_SEEDS=30 run_unit build-clang
        fi
        ;;
    fuzz)
        phase "fuzzers"
        run_fuzzers
        ;;
    threads)
        phase "thread sanitizer"
        run_threads
        ;;
    simulator)
        phase "simulator"
        run_simulator
        ;;
    system)
        phase "system tests"
        run_system
        ;;
    io-threads)
        phase "system tests with four I/O threads"
        system_suites=(tests/system)
        SENNIT_IO_THREADS=4 run_pytest -n 6 --dist loadfile
        ;;
    io-tsan)
        # The sanitizer makes the server too slow for the large data of the long tests.
        phase "system tests with four I/O threads and the thread sanitizer"
        build tsan-fast
        system_suites=(tests/system)
        system_seconds=14400 SENNIT_LONG=0 SENNIT_IO_THREADS=4 \
            run_pytest_under_tsan build-tsan-fast -n 2 --dist loadfile
        ;;
    esac
}

for name in "${phases[@]}"; do
    if [ "$name" = start ]; then
        start_background
        continue
    fi
    began=$SECONDS
    failed_before=$failed
    run_phase "$name"
    echo "---- $((SECONDS - began)) s"
    printf '%-10s %4d s  %d failed\n' "$name" $((SECONDS - began)) $((failed - failed_before)) \
        >>"$work/summary"
done

phase summary # The summary shows which part of the long log to read.
cat "$work/summary"

printf '\n%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" -eq 0 ]
