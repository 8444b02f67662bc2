# SPDX-License-Identifier: Apache-2.0
"""Builds the Debian package in a root that has the build dependencies."""
import os

from roots import copy_source, run

# With SENNIT_PREBUILT, this compiler skips the server's objects and "links" the given binary.
# All other steps of the package build stay the same. It has the name of the compiler that the
# scripts choose and install, and comes first on the PATH.
PREBUILT_CC = r"""#!/bin/sh
for arg; do [ "$previous" = -o ] && output=$arg; previous=$arg; done
case $output in
sennit) exec cp /prebuilt/server sennit ;;
sennit.p/*.o | *_core.a.p/*.o) exec cp /prebuilt/empty.o "$output" ;;
*) exec /usr/bin/clang-22 "$@" ;;
esac
"""


def write_prebuilt_compiler(directory, binary):
    """Fills the directory that becomes /prebuilt in a root."""
    directory.mkdir(exist_ok=True)
    (directory / "clang-22").write_text(PREBUILT_CC)
    run("strip", "-o", directory / "server", binary)
    run("sh", "-ec", "chmod +x clang-22; gcc -c -x c /dev/null -o empty.o", cwd=directory)


def build(builder, directory, setup=":"):
    """Builds the packages from a copy of the source in `directory`. Returns the build's output."""
    copy_source(builder / directory)
    options = os.environ.get("DEB_BUILD_OPTIONS", "")
    if binary := os.environ.get("SENNIT_PREBUILT"):
        write_prebuilt_compiler(builder / "prebuilt", binary)
        setup += "; export PATH=/prebuilt:$PATH DPKG_DEB_COMPRESSOR_LEVEL=0"
        options += " nostrip"
    return builder.run(f"{setup}; DEB_BUILD_OPTIONS='{options}' /{directory}/scripts/deb.sh")
