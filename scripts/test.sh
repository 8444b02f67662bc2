#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Runs the project's checks. CONTRIBUTING.md says when to run what, and how long it takes.
#
#   test.sh                    the checks that every change must pass
#   test.sh PHASE...           only these phases
#   test.sh --long             every slice of the long tests, which takes hours
#   test.sh --long --slice K   one slice
#   test.sh --long PHASE...    the long form of these phases
#   test.sh --list             lists the phases and the slices
#
# Each phase is a function phase_NAME in scripts/phases/. NAME:PART runs one part of a phase. A
# failed phase does not stop the later phases, and a phase that finds nothing to check fails. The last
# line of the output is "N passed, N failed, N skipped". The long tests draw new seeds in each run,
# unless SENNIT_SEED is a number.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

default_phases=(deps start_background quick rules unit instructions simulator model system
    finish_background sanitized sanitized_simulator fuzz)
# These phases use the processor time that the others leave unused.
background_phases=(clang format tidy)

# A CI run has 50 minutes on two cores for the default phases and one slice, including its builds.
slices=(
    'model exhaustive:paxos exhaustive:reshard'
    'exhaustive:'{multi,txn}
    'trained'
    'clang tidy:'{1..3}/3
    'quick simulator'
    'quick swarm'
    'asan sanitized_simulator'
    'clang sanitized fuzz'
    'release soak'
    'release matrix'
    'release long_system:'{1..6}/6
    'packaging:'{bookworm,trixie}
    'quick packaging:others'
    'release io_threads'
    'asan asan_system:'{1..6}/6
    'tsan threads'
    'tsan_fast tsan_system:'{1..8}/8
    'quick scale'
)

# The seed of the long tests. It is below the simulator's special ranges (src/sim/README.md).
fresh_seed=$((1000 + ${SENNIT_SEED:-$SRANDOM} % 490000))
unset SENNIT_SEED # A server would warn that the variable is no setting.

work=$(mktemp -d)
background=
trap '[ -z "$background" ] || kill -- "-$background"; rm -rf "$work"' EXIT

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

# Starts this script again for `background_phases`, at the lowest priority. Linux may schedule each
# session as one group, so the phases get their own session, whose priority is lowered too.
phase_start_background() {
    # shellcheck disable=SC2016
    setsid sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec nice -n 19 "$@"' background \
        bash scripts/test.sh "${background_phases[@]}" >"$work/background" 2>&1 </dev/null &
    background=$!
}

phase_finish_background() {
    wait "$background"
    local status=$?
    background=
    sed '$d' "$work/background"
    count_summary "$(tail -n 1 "$work/background")" $status
}

list() {
    local i
    echo "phases: $(compgen -A function phase_ | sed '/background/d; s/^phase_//' | xargs)"
    for i in "${!slices[@]}"; do
        echo "slice $((i + 1)): ${slices[i]}"
    done
}

usage() {
    echo "usage: $0 [--long] [PHASE...] | --long --slice K | --list" >&2
    exit 2
}

long=no
if [ "${1:-}" = --long ]; then
    long=yes
    shift
fi
export long
phases=("$@")
case "$long $*" in
'no --list') list && exit ;;
'no ') phases=("${default_phases[@]}") ;;
'yes ') read -ra phases <<<"deps ${slices[*]}" ;;
'yes --slice '*)
    [[ $# -eq 2 && $2 =~ ^[1-9][0-9]*$ && $2 -le ${#slices[@]} ]] || usage
    read -ra phases <<<"deps ${slices[$2 - 1]}"
    ;;
esac
for name in "${phases[@]}"; do
    [ "$(type -t -- "phase_${name%:*}")" = function ] || usage
done

for name in "${phases[@]}"; do
    part=1/1
    [[ $name != *:* ]] || part=${name#*:}
    run_phase "$name" "phase_${name%:*}" "$part"
done
print_summary
