# SPDX-License-Identifier: Apache-2.0
"""scripts/test.sh cannot pass wrongly: each test runs a small suite with a planted problem."""
import os
import subprocess
import textwrap

import pytest

import releases
from cluster import ROOT

HEADER = """
import errno, os, pathlib, signal, socket, threading, pytest
from cluster import wait_until
from retries import WrongData, require

PORT_IN_USE = OSError(errno.EADDRINUSE, "in use")

def is_first_run():
    marker = pathlib.Path(__file__ + ".ran")
    return not marker.exists() and not marker.touch()

def test_that_passes():
    pass
"""
DRIVER = """
set -uo pipefail
. scripts/phases/results.sh
. scripts/phases/pytest.sh
run_phase suite run_pytest -p conftest --rootdir "$work" "$work/test_planted.py"
print_summary
"""


@pytest.fixture
def run_suite(tmp_path):
    """Returns a function that runs the given tests, and returns the exit code and the output."""
    def run(source):
        (tmp_path / "test_planted.py").write_text(HEADER + textwrap.dedent(source))
        env = {**os.environ, "work": str(tmp_path), "PYTHONPATH": os.path.join(ROOT, "tests")}
        done = subprocess.run(["bash", "-c", DRIVER], cwd=ROOT, env=env, capture_output=True,
                              text=True, check=False)
        return done.returncode, done.stdout + done.stderr
    return run


def test_a_port_in_use_is_retried_and_listed(run_suite):
    code, output = run_suite("""
        def test_port_is_taken_once(make_cluster):
            server = make_cluster(0).new_server()
            with socket.socket() as other:
                if is_first_run():
                    other.bind((server.host, server.port))
                    other.listen()
                server.start()
                wait_until(lambda: not server.is_running or "ready" in server.log_text())
            wait_until(lambda: server.ask("PING") == "PONG", 20 if server.is_running else 0.1)

        def test_skipped():
            pytest.skip("a tool is missing")
        """)
    assert code == 0 and output.endswith("\n2 passed, 0 failed, 1 skipped\n"), output
    assert "1 retried" in output and "another program uses the port" in output


def test_an_environmental_error_that_repeats_fails_the_run(run_suite):
    code, output = run_suite("""
        def test_port_is_always_taken():
            raise PORT_IN_USE
        """)
    assert code == 1 and output.endswith("\n1 passed, 1 failed, 0 skipped\n"), output


def test_one_failed_assertion_prevents_all_retries(run_suite):
    code, output = run_suite("""
        def test_port_is_taken():
            raise PORT_IN_USE

        def test_lost_write():
            missing = ["key"] if is_first_run() else []
            assert not missing
        """)
    assert code == 1 and "0 retried" in output, output


def test_no_other_failure_is_retried_or_swallowed(run_suite):
    code, output = run_suite("""
        def test_timeout():
            wait_until(lambda: False, 0.01)

        def test_assertion_before_an_environmental_error():
            try:
                assert False
            finally:
                raise PORT_IN_USE

        @pytest.mark.parametrize("error", [AssertionError, WrongData])
        def test_wrong_once_during_a_wait(error):
            errors = [error()]

            def condition():
                if errors:
                    raise errors.pop()
                return True
            wait_until(condition)

        def test_wrong_once_before_a_failed_cleanup():
            attempts = []

            def condition():
                attempts.append(None)
                try:
                    require(len(attempts) > 1, "a write is lost")
                except WrongData:
                    raise ConnectionResetError()
                return True
            wait_until(condition)

        def test_assertion_in_a_thread():
            thread = threading.Thread(target=require, args=(False, "a write is lost"))
            thread.start()
            thread.join()
        """)
    assert code == 1 and output.endswith("\n1 passed, 6 failed, 0 skipped\n"), output
    assert "MAY RETRY" not in output


def test_an_interrupted_run_fails_although_its_failure_would_pass(run_suite):
    code, output = run_suite("""
        def test_port_is_taken_once():
            if is_first_run():
                raise PORT_IN_USE

        def test_reaches_the_time_limit():
            os.kill(os.getpid(), signal.SIGINT)

        def test_never_runs():
            pass
        """)
    assert code == 1 and "before it had run every test" in output and "0 retried" in output, output


@pytest.mark.slow
def test_wrong_data_and_unexpected_exits_are_not_retried(run_suite):
    code, output = run_suite("""
        def send_unnoticed(server, number):
            os.kill(server.pid, number)
            wait_until(lambda: not server.is_running)

        def test_wrong_counter(one):
            assert one[0].ask("INCR", "n") == (2 if is_first_run() else 1)

        def test_lost_value():
            stored = None
            assert stored == b"value"

        def test_crash_before_a_kill(make_cluster):
            server = make_cluster(1)[0]
            send_unnoticed(server, signal.SIGKILL)
            server.kill9()

        def test_exit(make_cluster):
            send_unnoticed(make_cluster(1)[0], signal.SIGTERM)

        @pytest.mark.xfail(strict=True)
        def test_crash_in_an_expected_failure(make_cluster):
            send_unnoticed(make_cluster(1)[0], signal.SIGKILL)
            assert False

        def test_sanitizer_report():
            prefix = os.environ["ASAN_OPTIONS"].split("log_path=")[1]
            pathlib.Path(prefix + ".123").write_text("heap-use-after-free")
        """)
    assert code == 1 and output.endswith("\n1 passed, 6 failed, 0 skipped\n"), output
    assert "MAY RETRY" not in output and "0 retried" in output
    assert "s1 exited unexpectedly with SIGKILL" in output and "heap-use-after-free" in output


def test_a_missing_release_fails_the_upgrade_tests(tmp_path):
    with pytest.raises(pytest.fail.Exception, match="git fetch --unshallow"):
        releases.build_release("f" * 40, str(tmp_path / "sennit"), [])
