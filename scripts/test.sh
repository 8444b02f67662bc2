#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Runs the project's checks. CONTRIBUTING.md says when to run what, and how long it takes.
#
#   test.sh                    the default checks
#   test.sh PHASE...           only these phases
#   test.sh --long --slice K   the checks that every CI run adds, and one slice of the long tests
#   test.sh --long             those checks, every slice and the checks before a release; takes hours
#   test.sh --list             lists the phases of each run
#
# Each phase is a function phase_NAME in scripts/phases/, and NAME:ARGUMENT passes it an argument. A
# failed phase does not stop the later phases, and a phase that finds nothing to check fails. The last
# line of the output is "N passed, N failed, N skipped". The long tests draw new seeds in each run,
# unless SENNIT_SEED is a number.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

# A run is a list of stages. The phases after a stage's "&" run at the same time as the phases before
# it, at the lowest priority. They use the processor time that real servers leave unused.
preparation='quick & downloads'
default_stage='system & unit seeds'
ci_stage='slow_system & clang format rules tidy instructions simulator model sanitized sanitized_simulator'
# A fuzz target's time is limited by the clock, so the targets run beside nothing else.
last_ci_stage='fuzz &'

# A CI run has 50 minutes on two cores, which leaves a slice about 15 minutes of both.
slices=(
    'release matrix soak & model:long'
    'release long_system:'{1..4}'/4 &'
    'packaging:bookworm & exhaustive:multi'
    'packaging:rebuilds &'
    'packaging:trixie &'
    '& exhaustive:paxos exhaustive:reshard swarm'
    'packaging:others & simulator:long'
    'asan asan_system:'{1,2}'/2 &'
    'asan sanitized_simulator:long & trained'
    'tsan tsan_system & scale'
    '& tidy:1/2 sanitized:long'
    '& tidy:2/2 fuzz:long'
    'laws & exhaustive:txn'
    'release corrupt_stores &'
)
release_stages=('tsan_all:'{1..8}'/8 &')

seed=${SENNIT_SEED:-$SRANDOM}
unset SENNIT_SEED # A server would warn that the variable is no setting.
# The first seed of the long tests. It is below the simulator's special ranges (src/sim/README.md).
fresh_seed=$((1000 + seed % 490000))

work=$(mktemp -d)
background=
trap '[ -z "$background" ] || kill -- "-$background"; rm -rf "$work"' EXIT

unset PYTHONDONTWRITEBYTECODE # The tests start hundreds of Python processes.
export ASAN_OPTIONS=detect_leaks=1:abort_on_error=1
export UBSAN_OPTIONS=halt_on_error=1:abort_on_error=1:print_stacktrace=1
export TSAN_OPTIONS=halt_on_error=1:second_deadlock_stack=1

. scripts/phases/results.sh
. scripts/phases/builds.sh
. scripts/phases/linters.sh
. scripts/phases/models.sh
. scripts/phases/programs.sh
. scripts/phases/pytest.sh
. scripts/phases/servers.sh

# start_background PHASE... starts this script again, at the lowest priority. Linux may schedule each
# session as one group, so the phases get their own session, whose priority is lowered too.
start_background() {
    # shellcheck disable=SC2016
    SENNIT_SEED=$seed setsid sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec nice -n 19 "$@"' \
        background bash scripts/test.sh "$@" >"$work/background" 2>&1 </dev/null &
    background=$!
}

finish_background() {
    # Other programs on a busy machine would starve the phases. Only root can undo `nice`.
    echo 0 2>/dev/null >"/proc/$background/autogroup"
    renice -n 0 -g "$background" >/dev/null 2>&1
    wait "$background"
    local status=$?
    background=
    sed '$d' "$work/background"
    count_summary "$(tail -n 1 "$work/background")" $status
}

run_stage() {
    local foreground_phases background_phases name
    read -ra foreground_phases <<<"${1%&*}"
    read -ra background_phases <<<"${1#*&}"
    [ ${#background_phases[@]} -eq 0 ] || start_background "${background_phases[@]}"
    for name in "${foreground_phases[@]}"; do
        if [[ $name == *:* ]]; then
            run_phase "$name" "phase_${name%:*}" "${name#*:}"
        else
            run_phase "$name" "phase_$name"
        fi
    done
    [ -z "$background" ] || run_phase background finish_background
}

list() {
    local i
    echo "default: $preparation, $default_stage"
    echo "every CI run: $ci_stage, ${last_ci_stage% &}"
    for i in "${!slices[@]}"; do
        echo "slice $((i + 1)): ${slices[i]% &}"
    done
    echo "before a release:" "${release_stages[@]% &}"
}

usage() {
    echo "usage: $0 [PHASE...] | --long [--slice K] | --list" >&2
    exit 2
}

case "$*" in
--list) list && exit ;;
'') stages=('deps &' "$preparation" "$default_stage") ;;
--long) stages=('deps:long &' "$preparation" "$ci_stage" "$last_ci_stage" "${slices[@]}"
    "${release_stages[@]}") ;;
'--long --slice '*)
    [[ $# -eq 3 && $3 =~ ^[1-9][0-9]*$ && $3 -le ${#slices[@]} ]] || usage
    slice=${slices[$3 - 1]}
    stages=('deps:long &' "$preparation"
        "${ci_stage%&*} ${slice%&*} & ${ci_stage#*&} ${slice#*&}" "$last_ci_stage")
    ;;
*)
    for name; do
        [ "$(type -t -- "phase_${name%:*}")" = function ] || usage
    done
    stages=("$* &")
    ;;
esac

for stage in "${stages[@]}"; do
    run_stage "$stage"
done
print_summary
