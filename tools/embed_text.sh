#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Usage: embed_text.sh HEADER NAME FILE
#
# Prints a C file that defines NAME, a struct bytes from HEADER, as the contents of FILE.
set -eu

bytes=$(od -A n -v -t u1 "$3")
echo "#include \"$1\""
echo "const struct bytes $2 = {(const uint8_t[]){"
echo "$bytes" | sed 's/[0-9][0-9]*/&,/g'
echo "0}, $(wc -c <"$3")};"
