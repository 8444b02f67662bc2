#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Prints the C compiler that builds sennit: $CC if it is set, else GCC 16 or later, else Clang 22.
# Debian 12 and 13 have an older GCC, so deps.sh installs Clang 22 there.
for gcc in gcc gcc-16; do
    version=$($gcc -dumpversion 2>/dev/null) || continue
    [ "${version%%.*}" -lt 16 ] || : "${CC:=$gcc}"
done
echo "${CC:-clang-22}"
