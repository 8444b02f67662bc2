#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Usage: purity.sh [BUILD_DIR]
#
# Checks that the core library (libsennit_core.a) does no I/O and has no global state. Every
# external symbol that the library uses must be listed in purity.allow, and the library must have
# no writable global variable. Use the release build, because sanitizers add their own symbols.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
archive=${1:-$root/build}/src/libsennit_core.a
allow=$root/tools/purity.allow

if [ ! -e "$archive" ]; then
    echo "purity: $archive is not built; run scripts/build.sh first" >&2
    exit 1
fi

# Meson creates thin archives, so nm reads the object files that the archive lists. The sysv format
# includes each symbol's section: "archive:object:name |value|class|type|size|line|section".
symbols=$(mktemp)
trap 'rm -f "$symbols"' EXIT
nm -A -f sysv "$archive" | sed -nE 's/ *\| */|/gp' >"$symbols"
if ! grep -q . "$symbols"; then
    echo "purity: nm found no symbols in $archive" >&2
    exit 1
fi

foreign=$(awk -F '|' '
    FILENAME == ARGV[1] { if ($0 !~ /^#/ && $0 != "") allowed[$1] = 1; next }
    { n = split($1, part, ":"); name = part[n]; gsub(/ /, "", name); gsub(/ /, "", $3) }
    $3 == "U" || $3 == "w" { if (!(name in user)) user[name] = part[n - 1]; next }
    { defined[name] = 1 }
    END {
        for (name in user)
            if (!(name in defined) && !(name in allowed))
                printf "  %s  (in %s)\n", name, user[name]
    }' "$allow" "$symbols" | sort)

# The loader fills in a constant table of pointers and then makes the table read-only (section
# .data.rel.ro). nm classifies such a table as data, but the table is not writable.
writable=$(awk -F '|' '
    { n = split($1, part, ":"); gsub(/ /, "", $3) }
    $3 ~ /^[DdBbCGgSs]$/ && $NF !~ /^\.data\.rel\.ro/ {
        printf "  %s  (in %s, section %s)\n", part[n], part[n - 1], $NF
    }' "$symbols" | sort)

status=0
if [ -n "$foreign" ]; then
    printf 'purity: the core library uses symbols that tools/purity.allow does not list:\n%s\n' "$foreign"
    echo "  To fix: make the call in the host and pass the result in as an event, or allocate through"
    echo "  struct mem. Add a function to the list only if it has no state and no side effects."
    status=1
fi
if [ -n "$writable" ]; then
    printf 'purity: the core library has writable global variables:\n%s\n' "$writable"
    echo "  To fix: make the variable const (including pointers in a table: 'const char *const x[]'),"
    echo "  or move the variable into the state struct of the module that uses it."
    status=1
fi
exit $status
