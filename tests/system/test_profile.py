# SPDX-License-Identifier: Apache-2.0
"""The connection profile: where it is found, its syntax, and which cluster gets its password."""
import json
import os
import re
import shutil
import subprocess

import pytest

from cluster import SENNIT, Cluster, free_port, run, wait_until
from test_cli import up  # noqa: F401

PASSWORD = "open sesame"


def address(server):
    return f"{server.host}:{server.port}"


@pytest.fixture(scope="module")
def secure():
    """One server that requires TLS, a client certificate and the user ops."""
    with Cluster(1, tls="mutual") as cluster:
        server = cluster[0]
        assert server.ask("ACL", "SETUSER", "ops", "on", f">{PASSWORD}", "~*", "+@all") == "OK"
        assert server.ask("ACL", "SETUSER", "default", "off") == "OK"
        wait_until(lambda: str(server.ask("PING")).startswith("NOAUTH"))
        yield server


@pytest.fixture
def profile(secure, tmp_path):
    """A profile at the default location for XDG_CONFIG_HOME=tmp_path, with relative paths."""
    folder = tmp_path / "sennit"
    folder.mkdir()
    (folder / "my password").write_text(PASSWORD + "\n")
    lines = [f"server = {address(secure)}", "user = ops", "password-file = my password"]
    flags = secure.tls_cli_flags
    for name in ("cacert", "cert", "key"):
        shutil.copy(flags[flags.index("--" + name) + 1], folder / name)
        lines.append(f"{name} = {name}")
    (folder / "profile").write_text("\n".join(lines) + "\n")
    return folder / "profile"


def environment(**variables):
    """The environment of a user who has only these variables for profiles."""
    hidden = ("SENNIT_PROFILE", "XDG_CONFIG_HOME", "HOME")
    env = {name: value for name, value in os.environ.items() if name not in hidden}
    env["PATH"] = f"{os.path.dirname(SENNIT)}:{env['PATH']}"
    return {**env, **{name: str(value) for name, value in variables.items()}}


def by_default(profile, **variables):
    return environment(XDG_CONFIG_HOME=profile.parent.parent, **variables)


def succeeds(*args, **kwargs):
    done = run(*args, **kwargs)
    assert done.returncode == 0, (args, done.stdout, done.stderr)
    return done.stdout


def fails(*args, code=1, **kwargs):
    done = run(*args, **kwargs)
    assert done.returncode == code, (args, done.stdout, done.stderr)
    assert PASSWORD not in done.stdout + done.stderr
    return done.stderr


def shell(command, env):
    return subprocess.run(command, shell=True, env=env, input=PASSWORD + "\n", text=True,
                          capture_output=True, timeout=30, check=False).stdout


def edit(profile, old, new):
    profile.write_text(profile.read_text().replace(old, new, 1))


def test_the_flag_overrides_the_variable_which_overrides_the_default(profile, tmp_path):
    home = tmp_path / "home"
    (home / ".config/sennit").mkdir(parents=True)
    (home / ".config/sennit/profile").symlink_to(profile)  # Paths start at the link's target.
    succeeds("lock", "list", env=environment(HOME=home))
    (home / ".config/sennit/profile").unlink()
    (home / ".config/sennit/profile").write_text("broken")
    succeeds("lock", "list", env=by_default(profile, HOME=home))
    succeeds("lock", "list", env=environment(HOME=home, SENNIT_PROFILE=profile))
    succeeds("lock", "list", "--profile", profile, env=environment(SENNIT_PROFILE=home / "no"))
    assert f"cannot read the profile {home}/no" in fails(
        "lock", "list", code=2, env=by_default(profile, SENNIT_PROFILE=home / "no"))


def test_every_subcommand_reads_the_profile(profile, tmp_path):
    assert "1 of 1 servers connected" in run("status", env=by_default(profile)).stdout
    for command in ("cluster list", "cluster wait", "cluster init", "lock list",
                    "keyspace create k MODE raft", "bench --requests 5 --clients 1 --keyspace k",
                    "backup copy", "export dump.rdb", "import --overwrite dump.rdb",
                    "keyspace drop k", "restore --keyspace k copy"):
        succeeds(*command.split(), cwd=tmp_path, env=by_default(profile))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_as_editors_save_it(profile, encoding):
    lines = [re.sub(r" = (.*)", r'\t=  "\1"  # why ', line)
             for line in profile.read_text().splitlines()]
    profile.write_bytes("\r\n".join([*lines, "", "  # comment", " TLS='Yes' "]).encode(encoding))
    succeeds("lock", "list", "--profile", profile)


def test_a_path_may_start_at_the_home_directory(profile, secure, tmp_path):
    (profile.parent / "my password").rename(tmp_path / "secret")
    edit(profile, "my password", "~/secret")
    succeeds("lock", "list", "--profile", profile, env=environment(HOME=tmp_path))
    assert f"{profile}:3: password-file: ~/ needs the variable HOME" in fails(
        "lock", "list", "--profile", profile, code=2, env=environment())
    profile.write_text("server = ~/admin.sock\n")
    succeeds("lock", "list", "--profile", profile, env=environment(HOME=secure.data))


@pytest.mark.parametrize("old,new,error", [
    ("user =", "usr =", ":2: unknown name 'usr' (did you mean user?)"),
    ("user = ops", f"password = {PASSWORD}", ":2: unknown name 'password' (did you mean password-"),
    ("user = ops", PASSWORD, ":2: a line must be `name = value`"),
    ("user = ops", "user =", ":2: user: the value is empty"),
    ("user = ops", 'user = "ops', ":2: user: "),
    ("user = ops", "server = a:1", ":2: server is also set on line 1"),
    ("user = ops", "tls = maybe", ":2: tls: the value must be yes or no"),
    ("server = ", "server = db1, ", ":1: server: must be HOST:PORT"),
    ("my password", "absent", ":3: password-file: cannot read "),
    ("= cacert", "= absent", ":4: cacert: cannot read "),
])
def test_an_error_names_the_file_and_the_line(profile, old, new, error):
    edit(profile, old, new)
    assert f"{profile}{error}" in fails("status", "--profile", profile, code=2)


def test_a_broken_profile_blocks_neither_the_admin_socket_nor_offline_work(profile, secure):
    profile.write_text("broken")
    succeeds("lock", "list", "--server", f"{secure.data}/admin.sock", env=by_default(profile))
    assert "profile:" not in fails("backup", "--verify", profile.parent, env=by_default(profile))


def test_flags_override_variables_which_override_the_profile(profile):
    wrong = profile.parent / "wrong"
    wrong.write_text("wrong")
    env = by_default(profile, SENNIT_PASSWORD_FILE=wrong)
    text = fails("lock", "list", env=env)
    assert "refused for user 'ops'" in text and f"using the profile {profile}" in text
    succeeds("lock", "list", "--password-file", profile.parent / "my password", env=env)
    # Another user does not get the password of ops.
    assert "needs a password" in fails("lock", "list", "--user", "app", env=by_default(profile))


def test_the_first_address_that_replies_is_used(profile, secure):
    down = f"127.0.0.1:{free_port()}"
    edit(profile, "server = ", f"server = {down}, ")
    for command in ("cluster list", "lock list", "cluster init", "bench --requests 5 --clients 1"):
        succeeds(*command.split(), "--profile", profile)
    assert down in fails("lock", "list", "--profile", profile, "--server", down)
    edit(profile, address(secure), f"127.0.0.1:{free_port()}")
    text = fails("cluster", "list", "--profile", profile)
    assert "all 2 addresses failed" in text and f"using the profile {profile}" in text


def test_the_login_goes_only_to_the_cluster_that_the_profile_names(profile, secure, one):
    env, other = by_default(profile), address(one[0])
    succeeds("lock", "list", "--server", address(secure), env=env)
    # The other cluster would refuse both TLS and the user ops.
    succeeds("lock", "list", "--server", other, env=env)
    succeeds("bench", "--requests", 5, "--clients", 1, "--server", other, env=env)
    assert "not using the profile" in fails("keyspace", "info", "no", "--server", other, env=env)
    assert "does not list" in fails("status", "--server", other, "--profile", profile, code=2)
    assert one[0].ask("KEYSPACE", "CREATE", "m", "MODE", "raft") == "OK"
    succeeds("mirror", "--from", other, "--to", address(secure), "--switch", "m", env=env)
    succeeds("mirror", "--from-profile", profile, "--to", other, "--compare", "m")
    assert one[0].ask("ACL", "LOG") == []


def test_suggested_commands_run_as_printed(profile, secure, one):
    for flags, env in ((["--profile", profile], environment()),
                       (["--server", address(one[0])], by_default(profile)),
                       (["--server", f"{secure.data}/admin.sock"], environment())):
        text = fails("keyspace", "info", "nosuch", *flags, env=env)
        command, added = re.search(r"`(.*)`.*\n +add to that command:(.*)", text).groups()
        assert added.split() == list(map(str, flags)) and "default" in shell(command + added, env)
    assert "add to that" not in fails("keyspace", "info", "nosuch", env=by_default(profile))


def test_the_remedy_of_status_gets_the_files_of_the_profile(profile, secure):
    with secure.conn(user="ops", password=PASSWORD) as c:
        assert c("CONFIG", "SET", "maxmemory", "50kb") == "OK"
        command = wait_until(lambda: json.loads(
            run("status", "--json", "--profile", profile).stdout)["command"], every_s=0.2)
        assert shell(command, environment()).endswith("OK\n")
        wait_until(lambda: c("SET", "a", "1") == "OK")


def test_a_profile_does_not_redirect_commands_for_sennit_up(profile, up, monkeypatch):  # noqa: F811
    monkeypatch.delenv("SENNIT_PROFILE")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(profile.parent.parent))
    local = up(nodes=1)
    local.wait_ready(nodes=1)
    text = fails("keyspace", "list", code=2)
    suggested = re.search(r"--server \S+", text)[0].split()
    assert "orders" in succeeds("keyspace", "list", *suggested)
    assert "orders" not in succeeds("keyspace", "list", "--profile", profile)
    assert "orders" in shell(re.search(r".* status --server .*", local.text())[0], os.environ)
    local.process.terminate()
    local.process.wait(30)
    succeeds("keyspace", "list")
