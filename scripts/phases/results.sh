# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# Counts and prints the results of the phases of scripts/test.sh. `work` is a temporary directory.

log=$work/log
passed=0
failed=0
retried=0
skipped=0

# count PASSED FAILED adds results to the totals.
count() {
    passed=$((passed + $1))
    failed=$((failed + $2))
    printf -- '---- %d passed, %d failed\n' "$1" "$2"
}

# nothing WHAT counts a failure because WHAT is missing.
nothing() {
    echo "FAILED: there is no $1"
    count 0 1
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

# count_summary LINE STATUS counts the results in a program's last line, such as "3 passed, 1 failed".
# A program that fails or checks nothing counts as a failure, whatever the line says.
count_summary() {
    local good bad
    good=$(number "$1" passed)
    bad=$(($(number "$1" failed) + $(number "$1" error)))
    if [ "$bad" -eq 0 ] && { [ "$2" -ne 0 ] || [ "$good" -eq 0 ]; }; then bad=1; fi
    count "$good" "$bad"
}

# run_phase NAME COMMAND... runs a phase, and adds a row to the summary.
run_phase() {
    local began=$SECONDS failed_before=$failed retried_before=$retried skipped_before=$skipped
    printf '\n==== %s\n' "$1"
    "${@:2}"
    printf '%-20s %5d s %4d failed %4d retried %4d skipped\n' "$1" $((SECONDS - began)) \
        $((failed - failed_before)) $((retried - retried_before)) $((skipped - skipped_before)) \
        >>"$work/summary"
}

# Prints the summary, which shows which part of the long log to read. Fails if any check has failed.
print_summary() {
    printf '\n==== summary\n'
    cat "$work/summary"
    [ ! -e "$work/retried" ] || sed 's/^/retried: /' "$work/retried"
    printf '\n%d passed, %d failed, %d skipped\n' "$passed" "$failed" "$skipped"
    [ "$failed" -eq 0 ]
}
