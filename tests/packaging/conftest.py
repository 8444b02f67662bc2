# SPDX-License-Identifier: Apache-2.0
import contextlib
import functools
import os
import pathlib
import shutil

import pytest

import netns
from package import build
from roots import Cache


@pytest.fixture(scope="session")
def scratch(tmp_path_factory):
    """A directory for roots, which are too large for pytest to keep after the run."""
    if os.geteuid() != 0:
        pytest.skip("needs root to create Debian roots")
    path = tmp_path_factory.mktemp("roots")
    yield path
    shutil.rmtree(path)


@pytest.fixture(scope="session")
def roots(scratch):
    directory = pathlib.Path(os.environ.get("SENNIT_ROOTS") or scratch / "cache").resolve()
    directory.mkdir(parents=True, exist_ok=True)
    return Cache(directory)


@pytest.fixture(scope="session")
def built(roots, scratch):
    """built(suite) returns the root in which the package was built, and the build's output."""
    @functools.cache
    def once(suite):
        builder = roots.builder(suite).copy(scratch / f"builder-{suite}")
        return builder, build(builder, "src")
    return once


@pytest.fixture
def work(scratch, request):
    """A directory for the roots of one test."""
    path = scratch / request.node.name
    path.mkdir()
    yield path
    shutil.rmtree(path)


@pytest.fixture
def network(work):
    with netns.Namespaces() as namespaces:
        yield namespaces


@pytest.fixture
def keep(network):
    """keep(container) returns the container, and closes it after the test."""
    with contextlib.ExitStack() as stack:
        yield lambda container: stack.enter_context(contextlib.closing(container))
