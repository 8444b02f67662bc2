#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Usage: install-config.sh SAMPLE TARGET
#
# Installs the sample config file as TARGET, unless TARGET exists. `meson install` runs this script,
# because meson itself overwrites files, and removes them on `ninja uninstall`.
set -eu

target=${DESTDIR:-}$2
if [ -e "$target" ] || [ -L "$target" ]; then
    echo "Keeping the existing $target"
else
    echo "Installing $target"
    install -D -m 644 "${DESTDIR:-}$1" "$target"
fi
