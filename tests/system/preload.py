# SPDX-License-Identifier: Apache-2.0
"""Builds libraries that tests load into a server with LD_PRELOAD."""
import os
import subprocess

import pytest

from cluster import SENNIT


def skip_if_sanitized(reason):
    with open(SENNIT, "rb") as f:
        program = f.read()
    if b"__asan_init" in program or b"__tsan_init" in program:
        pytest.skip(reason)


def build_preload(tmp_path_factory, name):
    """Compiles NAME.c of this folder and returns the path of the library."""
    skip_if_sanitized("the sanitizer's runtime must be loaded first")
    library = str(tmp_path_factory.mktemp(name) / f"{name}.so")
    source = os.path.join(os.path.dirname(os.path.abspath(__file__)), f"{name}.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    return library
