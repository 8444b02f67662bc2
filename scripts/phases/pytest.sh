# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# Runs pytest and counts its results.
#
# The failed tests run once more only if each failure is an environmental error that
# tests/system/retries.py lists, such as a port in use.

pytest_seconds=2400

# start_pytest OPTION... writes pytest's output to the log, and returns pytest's exit code.
start_pytest() {
    timeout -s INT -k 60 "$pytest_seconds" /usr/bin/python3 -m pytest -q -rfEs --tb=short \
        -o cache_dir="$work/pytest" --durations=10 "$@" >"$log" 2>&1
}

pytest_summary() {
    grep -E '^[0-9]+ [a-z]+.* in [0-9.]+s' "$log" | tail -n 1
}

# Prints the first lines of each failure's report, so that one long report cannot hide the others.
print_failures() {
    awk '/^_+ .* _+$/ { n = 0 } ++n <= 80' "$log" | cut -c 1-500 | tail -n 1000
    grep -E '^(FAILED|ERROR) ' "$log" | cut -c 1-300 | head -n 100
    tail -n 3 "$log"
}

# retry_failed NUMBER OPTION... runs the failed tests again. Only those that pass count as passed.
retry_failed() {
    local first_failed=$1
    sed -n 's/^MAY RETRY //p' "$log" | cut -c 1-200 >>"$work/retried"
    retried=$((retried + first_failed))
    start_pytest "${@:2}" --part 1/1 --last-failed --last-failed-no-failures none
    local status=$? last
    last=$(pytest_summary)
    [ "$(number "$last" skipped)" -eq 0 ] || status=1
    [ $status -eq 0 ] || print_failures
    count_summary "$last" $status
}

# run_pytest OPTION... runs the tests that the options select.
run_pytest() {
    rm -rf "$work/pytest"
    start_pytest "$@"
    local status=$? last bad
    last=$(pytest_summary)
    bad=$(($(number "$last" failed) + $(number "$last" error)))
    skipped=$((skipped + $(number "$last" skipped)))
    if [ $status -eq 0 ]; then tail -n 40 "$log" | cut -c 1-200; else print_failures; fi
    # The exit code 1 means that every test has run.
    [ $status -le 1 ] || echo "FAILED: pytest ended with code $status before it had run every test"
    if [ $status -eq 1 ] && [ "$bad" -gt 0 ] && [ "$(grep -c '^MAY RETRY ' "$log")" -eq "$bad" ]; then
        count "$(number "$last" passed)" 0
        retry_failed "$bad" "$@"
    else
        count_summary "$last" $status
    fi
}
