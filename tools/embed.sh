#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Usage: embed.sh FILE...
#
# Prints a C file that defines http_assets (src/http/assets.h) with the contents of the given
# files. The output depends only on their base names and contents, so the build is reproducible.
set -eu

content_type() {
    case $1 in
    *.html) echo 'text/html; charset=utf-8' ;;
    *.css) echo 'text/css; charset=utf-8' ;;
    *.js) echo 'text/javascript; charset=utf-8' ;;
    *.svg) echo 'image/svg+xml' ;;
    *)
        echo "embed.sh: $1 has no known content type; add its extension to this script" >&2
        return 1
        ;;
    esac
}

echo '#include "http/assets.h"'
echo 'const struct http_asset http_assets[] = {'
for file; do
    type=$(content_type "$file")
    bytes=$(od -A n -v -t u1 "$file")
    echo "{\"/${file##*/}\", \"$type\", {(const uint8_t[]){"
    echo "$bytes" | sed 's/[0-9][0-9]*/&,/g'
    echo "0}, $(wc -c <"$file")}},"
done
echo '{NULL, NULL, {NULL, 0}}};'
