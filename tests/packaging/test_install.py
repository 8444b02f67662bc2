# SPDX-License-Identifier: Apache-2.0
"""scripts/install.sh installs a working sennit from a git URL."""
import os
import shutil
import subprocess

import pytest

from cluster import wait_until
from examples import block, run_block
from nspawn import succeeds
from roots import SOURCE, copy_source, run


def test_the_readme_shows_the_command_of_the_manual():
    assert block("install.md", "git clone").strip() in (SOURCE / "README.md").read_text()


@pytest.mark.parametrize("args, message", [
    (["--prefix"], "--prefix needs a directory"),
    (["--prefix="], "--prefix needs a directory"),
    (["/opt/sennit"], "unknown argument '/opt/sennit'"),
    (["--prefix", "/dev/null/sennit"], "cannot write to /dev/null/sennit"),
])
def test_wrong_arguments_are_refused_before_the_build(args, message):
    done = subprocess.run([SOURCE / "scripts/install.sh", *args], capture_output=True, text=True)
    assert done.returncode == 2 and message in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("name, version, message", [
    ("rocksdb", "7.7.8", "sennit needs RocksDB 7.8 or later, but found 7.7.8"),
    ("libcurl", "7.9.8", "sennit needs libcurl 7.88 or later, but found 7.9.8"),
])
def test_an_old_library_is_refused_before_the_build(name, version, message, tmp_path):
    (tmp_path / f"{name}.pc").write_text(f"Name: {name}\nDescription: old\nVersion: {version}\n")
    done = subprocess.run(["meson", "setup", tmp_path / "build", SOURCE], capture_output=True,
                          text=True, env=dict(os.environ, PKG_CONFIG_PATH=str(tmp_path)))
    assert done.returncode == 1 and message in done.stdout


def test_an_existing_config_file_is_kept(tmp_path):
    sample, config, link = (tmp_path / name for name in ("sample", "etc/sennit.conf", "link"))
    link.symlink_to(tmp_path / "not mounted")
    for text in ("first", "second"):
        sample.write_text(text)
        run(SOURCE / "packaging/install-config.sh", sample, config)
        run(SOURCE / "packaging/install-config.sh", sample, link)
    assert config.read_text() == "first"
    assert link.is_symlink() and not link.exists()


@pytest.mark.long
def test_an_installation_from_a_git_url_runs_from_another_directory(tmp_path):
    repository, home, elsewhere = (tmp_path / name for name in ("origin", "my home", "elsewhere"))
    prefix = home / ".local"
    config = prefix / "etc/sennit/sennit.conf"
    copy_source(repository)
    run("sh", "-ec", "git init -q; git add .; "
        "git -c user.name=test -c user.email=test@sennit.example commit -qm test", cwd=repository)
    config.parent.mkdir(parents=True)
    config.write_text("zone = mine\n")
    env = dict(os.environ, HOME=str(home), URL=repository.as_uri(), PATH="/usr/bin:/bin")

    # The other tests check optimized builds, which take several minutes longer.
    assert block("install.md", "git clone").count("$ ") == 1
    run_block(lambda command: run("bash", "-ec", command + " -Dwhole=false -Doptimization=0",
                                  cwd=home, env=env), "install.md", "git clone")
    assert run("git", "status", "--porcelain", "--ignored", cwd=home / "sennit") == ""
    shutil.rmtree(home / "sennit")
    shutil.rmtree(repository)

    assert config.read_text() == "zone = mine\n"
    assert os.listdir(prefix / "bin") == ["sennit"]
    for name in ("man/man1/sennit.1", "man/man5/sennit.conf.5", "sennit/sennit.conf",
                 "sennit/sennit.rules.yml", "sennit/grafana-dashboard.json",
                 "bash-completion/completions/sennit", "doc/sennit/operations/runbook.md"):
        assert (prefix / "share" / name).stat().st_size > 0
    units = prefix / "lib/systemd/system"
    assert run("systemd-analyze", "verify", "--man=no", units / "sennit.service") == ""

    # The cluster gets its own network, because `sennit up` uses fixed ports.
    elsewhere.mkdir()
    env["PATH"] = f"{prefix}/bin:{os.environ['PATH']}"
    up = subprocess.Popen(["unshare", "--map-root-user", "--net", "sh", "-ec",
                           "ip link set lo up; exec sennit up"], cwd=elsewhere, env=env)

    def redis_cli(expected, *args):
        assert run("nsenter", f"--target={up.pid}", "--user", "--preserve-credentials", "--net",
                   "redis-cli", *args) == expected + "\n"
    try:
        wait_until((elsewhere / "sennit-cluster").exists)
        wait_until(lambda: succeeds(redis_cli, "OK", "SET", "greeting", "hello"), 60)
        wait_until(lambda: succeeds(redis_cli, "hello", "-p", "6381", "GET", "greeting"), 60)
    finally:
        up.terminate()
        assert up.wait(60) == 0
