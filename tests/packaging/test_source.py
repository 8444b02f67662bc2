# SPDX-License-Identifier: Apache-2.0
"""The commands of the README work in a minimal root of Debian 13, also with a shared Lua.

CI itself runs those commands on Debian 12. A whole run of scripts/test.sh does not fit into a
slice, so these tests run the parts that depend most on the compiler, the libraries and Python.
None of those parts needs Node.js 26, which Debian lacks.
"""
import pytest

from roots import copy_source

pytestmark = pytest.mark.long
ENGINE_TESTS = ["host_engine_kv_rocksdb", "host_engine_store_dir"]
SCRIPT_TESTS = ["data_script_script", "script_execution", "script_library", "script_merge",
                "script_meter", "script_sandbox"]
QUICK_START = """
scripts/run.sh >/tmp/up.log 2>&1 &
eventually() { for _ in {1..600}; do "${@:2}" | grep -q "$1" && return; sleep 0.5; done; false; }
trap 'cat /tmp/up.log' EXIT
eventually '^OK$' redis-cli -p 6379 SET greeting hello
eventually '^hello$' redis-cli -p 6381 GET greeting
eventually '3 of 3 servers' build/sennit status
kill $!
wait $!
"""


@pytest.fixture(scope="module", params=["trixie"])
def root(roots, scratch, request):
    root = roots.minimal(request.param).copy(scratch / f"source-{request.param}")
    copy_source(root / "src")
    root.run("/src/scripts/run.sh --help")  # Installs and builds, while the mirror is reachable.
    root.run("/src/scripts/test.sh deps")
    return root


def run_offline(root, script):
    """Runs a script in the source tree, with its own network."""
    (root / "tmp/script").write_text(f"ip link set lo up; cd /src\n{script}")
    return root.run("unshare --net bash -e /tmp/script")


def run_tests(root, unit_tests, system_tests):
    programs = " ".join(f"tests/unit/unit_{name}" for name in unit_tests)
    files = " ".join(f"tests/system/test_{name}.py" for name in system_tests)
    print(run_offline(root, f"scripts/build.sh quick sennit {programs}\n"
                            f"for program in {programs}; do build/$program; done\n"
                            f"python3 -m pytest -q --tb=short -n 2 --tier quick {files}"))


def test_run_sh_starts_a_cluster(root):
    run_offline(root, QUICK_START)


def test_the_other_package_lists_resolve(root):
    root.run("apt-get --simulate install $(/src/scripts/deps.sh --list long bench)")


def test_the_storage_engine_and_the_libraries_work(root):
    run_tests(root, ENGINE_TESTS, ["durability", "failover", "s3_requests", "tls"])


def test_scripts_work_with_a_shared_lua(root):
    root.run("cd /src; rm /usr/lib/*/liblua5.1*.a; meson setup --reconfigure --clearcache build")
    run_tests(root, SCRIPT_TESTS, ["functions", "multi_merges", "script_limits", "scripts"])
    assert "liblua5.1.so" in root.run("ldd /src/build/sennit")
