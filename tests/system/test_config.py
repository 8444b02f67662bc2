# SPDX-License-Identifier: Apache-2.0
"""Environment variables, `sennit config`, CONFIG REWRITE and the memory limit of a container."""
import codecs
import fcntl
import os
import pathlib
import re
import shutil
import subprocess
import tempfile

import pytest

from cluster import SENNIT, Cluster, run, wait_until
from test_cli import ports_for
from test_full import small_disk  # noqa: F401
from wire import Error

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
NOBODY = 65534


def check(*args, **variables):
    return run("config", "check", *args, env={**os.environ, **variables})


def printed(*args, **variables):
    """Returns the value and source of each setting, from `sennit config check --print`."""
    done = check(*args, "--print", **variables)
    assert done.returncode == 0, done.stderr
    rows = (re.split(r"  +", line) for line in done.stdout.split("\n\n")[0].splitlines()[1:])
    return {name: (value, source) for name, value, source in rows}


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


# ---- sources and errors ----

def test_a_flag_overrides_a_variable_which_overrides_the_file(tmp_path):
    (tmp_path / "a.conf").write_text("name = file\nzone = file\nmaxclients = 7\nwal-keep = 1gb\n")
    got = printed("--name", "flag", SENNIT_CONFIG="a.conf", SENNIT_NAME="variable",
                  SENNIT_ZONE="variable\r", SENNIT_WAL_KEEP="", SENNIT_INSECURE="true")
    assert got["name"] == ("flag", "--name")
    assert got["zone"] == ("variable", "SENNIT_ZONE")
    assert got["maxclients"] == ("7", "a.conf:3")
    assert got["wal-keep"] == ("1gb", "a.conf:4")
    assert got["insecure"] == ("yes", "SENNIT_INSECURE")
    assert got["request-timeout"] == ("5s", "default")
    assert os.listdir(tmp_path) == ["a.conf"]


def test_unknown_variables_only_warn():
    links = {}
    for service in ("SENNIT", "SENNIT_CLIENT", "SENNIT_PEER", "SENNIT_HTTP"):
        links |= {f"{service}_SERVICE_HOST": "10.0.0.1", f"{service}_SERVICE_PORT": "6379",
                  f"{service}_SERVICE_PORT_CLIENT": "6379", f"{service}_PORT": "tcp://10.0.0.1:1",
                  f"{service}_PORT_6379_TCP_ADDR": "10.0.0.1"}
    assert printed(**links) == printed()
    done = check(**links, SENNIT_LONG="1", SENNIT_MEMROY="1gb", SENNIT_PASSWORD="hunter2")
    kubernetes, misspelt, password = sorted(done.stderr.splitlines())
    assert "Kubernetes service variables ignored: 20" in kubernetes
    assert "SENNIT_MEMROY ignored (did you mean SENNIT_MEMORY?)" in misspelt
    assert "password-file" in password and "hunter2" not in password
    assert "set the host and port together" in check(SENNIT_PORT="6380").stderr


@pytest.mark.parametrize("command", [["config", "check"], ["server"]])
def test_all_errors_are_reported_with_their_sources(tmp_path, command):
    (tmp_path / "a.conf").write_text(
        "memry = 1gb\nmaxmemory 2gb\nrequirepass hunter2=x\nport 6380\nappendonly = yes\n"
        "zone = a\x1b[2J\npassword-file = missing\nclient = 10.0.0.1:6379\nlog_level = debug\n")
    done = run(*command, "--config", "a.conf", "--busy-timeout", "soon", "--bind", "0.0.0.0",
               env={**os.environ, "SENNIT_CROSS_SHARD": "maybe"})
    expected = [
        "a.conf:1: unknown name 'memry' (did you mean memory?)",
        "a.conf:2: a line must be `name = value`; write `memory = ...`",
        "a.conf:3: 'requirepass' is not a sennit setting: put the password in a file",
        "a.conf:4: 'port' is not a sennit setting: set the host and port together",
        "a.conf:5: 'appendonly' is not a sennit setting: remove it",
        "a.conf:6: zone must be 1 to 64 letters, digits, '_', '.' or '-', not 'a?[2J'",
        "a.conf:9: unknown name 'log_level' (did you mean log-level?)",
        "SENNIT_CROSS_SHARD must be yes or no, not 'maybe'",
        "--busy-timeout must be a time from 0 to 10m, not 'soon'; write a whole number and a unit",
        "unknown flag '--bind': set the host and port together",
        "a.conf:8: client: the peer port on 10.0.0.1 is reachable from other machines",
        "a.conf:7: password-file: cannot read missing: No such file or directory",
    ] + ["the configuration has 12 errors"] * (command != ["server"])
    assert done.returncode == 2
    for line, start in zip(done.stderr.splitlines(), expected, strict=True):
        assert line.startswith("sennit: " + start)
    assert "hunter2" not in done.stderr
    assert os.listdir(tmp_path) == ["a.conf"]


def test_the_number_of_reported_errors_is_limited(tmp_path):
    (tmp_path / "a.conf").write_text("nonsense\n" * 1000)
    assert check("a.conf").stderr.splitlines()[-2:] == [
        "sennit: 872 more problems are not shown", "sennit: the configuration has 1000 errors"]


@pytest.fixture
def public_dir():
    """A directory that other users can enter, with a copy of the binary."""
    with tempfile.TemporaryDirectory() as path:
        os.chmod(path, 0o755)
        shutil.copy(SENNIT, f"{path}/sennit")
        yield path


@needs_root
def test_check_explains_permissions(public_dir, monkeypatch):
    monkeypatch.chdir(public_dir)
    for name, mode in (("password", 0o600), ("secret", 0o644)):
        with open(name, "w", encoding="ascii") as f:
            f.write("hunter2\n")
        os.chmod(name, mode)
    args = ["--password-file", "password", "--cluster-secret-file", "secret", "--data", "data"]
    done = subprocess.run(["./sennit", "config", "check", *args], user=NOBODY, group=NOBODY,
                          capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert ("cannot read password: Permission denied (owner root, mode 0600; this process runs as "
            "user nobody)") in done.stderr
    assert "warning: --cluster-secret-file: every user has access to secret" in done.stderr
    assert "--data: cannot write to .: Permission denied" in done.stderr
    os.mkdir("data")
    os.chown("data", NOBODY, NOBODY)
    assert "user nobody, who owns the data directory, cannot read password" in check(*args).stderr
    assert "parent directory of no/data does not exist" in check("--data", "no/data").stderr


def test_the_sample_lists_every_setting_with_its_real_default(tmp_path):
    sample, defaults = run("config", "sample").stdout, printed()
    assert set(re.findall(r"^#([a-z-]+) =", sample, re.M)) == set(defaults) - {"config"}
    (tmp_path / "a.conf").write_text(re.sub(r"^#([a-z-]+ = .)", r"\1", sample, flags=re.M))
    assert check("a.conf").stderr == ""
    for name, (value, _) in printed("a.conf").items():
        assert name == "config" or value == defaults[name][0]


def test_up_passes_on_only_variables_that_suit_every_server(tmp_path):
    port = ports_for(1)
    env = {**os.environ, "SENNIT_MAXCLIENTS": "77", "SENNIT_PASSWORD_FILE": "/nonexistent"}
    with subprocess.Popen([SENNIT, "up", "--nodes", "1", "--port", str(port)], env=env, text=True,
                          stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as up:
        try:
            command = ["redis-cli", "-p", str(port), "CONFIG", "GET", "maxclients"]
            wait_until(lambda: b"77" in subprocess.run(command, capture_output=True).stdout, 30)
        finally:
            up.terminate()
        assert "ignoring SENNIT_PASSWORD_FILE" in up.stderr.read()


# ---- CONFIG REWRITE ----

def start(cluster, path, *args, **variables):
    server = cluster.new_server(args=["--config", str(path), *args])
    server.env = variables
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG", 20)
    return server


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A server whose config file is a symbolic link, so that tests can change the target."""
    link = tmp_path_factory.mktemp("link") / "sennit.conf"
    link.with_name("first.conf").write_text("")
    link.symlink_to("first.conf")
    with Cluster(0) as cluster:
        yield start(cluster, link, "--slowlog-max-len", "5", SENNIT_TRANSFER_RATE="1mb"), link


@pytest.fixture
def use_file(shared):
    """Returns a function that makes a path the config file, and returns the server."""
    server, link = shared

    def use(path, content=b""):
        if content is not None:
            path.write_bytes(content)
        link.unlink()
        link.symlink_to(path)
        return server
    yield use
    assert link.is_symlink()
    assert use(link.with_name("first.conf")).ask("CONFIG", "REWRITE") == "OK"


def test_every_changeable_setting_survives_a_restart(make_cluster, tmp_path):
    sample = run("config", "sample").stdout
    path = tmp_path / "sennit.conf"
    path.write_text(sample)
    server = start(make_cluster(0), path)
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_text() == sample

    words = {"yes": "no", "no": "yes", "info": "warn", "25%": "100mb", "": "Ex$",
             "connection,admin": "write", "auto": "yes", "noeviction": "allkeys-lru"}
    names = re.findall(r"^# CONFIG SET.*\n#(\S+)", sample, re.M)
    assert "memtable-bytes-max" in names
    # The settings that name credentials need real files. Their own tests save them.
    # The settings of the cluster's jobs need the admin socket.
    # The feature level cannot fall.
    skipped = ("tls-", "backup-", "mirror-", "verify-", "max-feature-level")
    for name in (n for n in names if not n.startswith(skipped) and not n.endswith("-file")):
        old = server.ask("CONFIG", "GET", name)[1].decode()
        new = int(old) - 1 if old.isdigit() else words.get(old, "pubsub 1mb 0 0")
        assert server.ask("CONFIG", "SET", name, new) == "OK", name
    before = server.ask("CONFIG", "GET", "*")
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert "#request-timeout = 5s\nrequest-timeout = 4999ms\n" in path.read_text()
    assert re.sub(r"^[a-z].*\n", "", path.read_text(), flags=re.M) == sample
    assert server.terminate() == 0
    server.start()
    wait_until(lambda: server.ask("PING") == "PONG", 20)
    assert server.ask("CONFIG", "GET", "*") == before


@pytest.mark.parametrize("mark,encoding,end", [
    (b"", "utf-8", "\n"), (codecs.BOM_UTF8, "utf-8", "\r\n"), (b"", "latin-1", "\r"),
    (codecs.BOM_UTF16_LE, "utf-16-le", "\r\n"), (codecs.BOM_UTF16_BE, "utf-16-be", "\n")])
def test_rewrite_keeps_the_encoding_and_other_edits(use_file, tmp_path, mark, encoding, end):
    comment = "# caf\xe9" + ("" if encoding == "latin-1" else " \u20ac\U0001f600")
    path = tmp_path / "a.conf"

    def encoded(*lines):
        return mark + end.join([comment, "zone = later", "unknown = 1", *lines]).encode(encoding)
    server = use_file(path, encoded())
    assert server.ask("CONFIG", "SET", "maxclients", "70") == "OK"
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_bytes() == encoded("maxclients = 70", "")
    assert server.ask("CONFIG", "SET", "maxclients", "71") == "OK"
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_bytes() == encoded("maxclients = 71", "")

    path.write_bytes(encoded("maxclients = 5"))
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_bytes() == encoded("maxclients = 5")
    assert server.ask("CONFIG", "SET", "maxclients", "72") == "OK"
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_bytes() == encoded("# replaced by CONFIG REWRITE: maxclients = 5",
                                        "maxclients = 72")


@needs_root
def test_rewrite_keeps_the_owner_mode_and_attributes(use_file, tmp_path):
    path = tmp_path / "a.conf"
    server = use_file(path)
    os.chown(path, NOBODY, 1)
    path.chmod(0o640)
    os.setxattr(path, "trusted.note", b"kept")
    assert server.ask("CONFIG", "SET", "maxclients", "73") == "OK"
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_text() == "maxclients = 73\n"
    st = path.stat()
    assert (st.st_uid, st.st_gid, st.st_mode & 0o7777) == (NOBODY, 1, 0o640)
    assert os.getxattr(path, "trusted.note") == b"kept"


def test_rewrite_names_the_flags_and_variables_that_override_it(use_file, tmp_path):
    server = use_file(tmp_path / "a.conf")
    assert server.ask("CONFIG", "SET", "slowlog-max-len", "6", "transfer-rate", "2mb") == "OK"
    assert server.ask("CONFIG", "REWRITE") == (
        "OK but at the next start the saved values are overridden by SENNIT_TRANSFER_RATE, "
        "--slowlog-max-len")
    assert "saved setting overridden: --slowlog-max-len" in server.log_text()


def test_rewrite_does_not_block_other_clients(use_file, tmp_path):
    """The test holds the directory's lock, as another server that shares the file would."""
    path = tmp_path / "a.conf"
    server = use_file(path)
    lock = os.open(tmp_path, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    with server.conn() as first, server.conn() as second:
        for c, name in ((first, "maxclients"), (second, "tracking-table-max-keys")):
            assert c("CONFIG", "SET", name, "74") == "OK"
            c.send("CONFIG", "REWRITE")
            assert server.ask("PING") == "PONG"
        assert path.read_text() == ""
        os.close(lock)
        assert (first.read(), second.read()) == ("OK", "OK")
        assert path.read_text() == "maxclients = 74\ntracking-table-max-keys = 74\n"
        assert [first(*c) for c in (["MULTI"], ["CONFIG", "SET", "maxclients", "75"],
                                    ["CONFIG", "REWRITE"], ["EXEC"])][-1] == ["OK", "OK"]
        assert "maxclients = 75" in path.read_text()


def assert_refused(server, text):
    reply = server.ask("CONFIG", "REWRITE")
    assert isinstance(reply, Error) and text in str(reply), reply


def test_rewrite_refuses_what_it_cannot_save(use_file, tmp_path, one):
    assert_refused(one[0], "ERR The server is running without a config file")
    path = tmp_path / "a.conf"
    server = use_file(path, None)
    assert server.ask("CONFIG", "SET", "maxmemory", "60mb") == "OK"
    assert_refused(server, "cannot start with memory = 60mb")
    assert server.ask("CONFIG", "SET", "maxmemory", "1gb") == "OK"
    assert_refused(server, "No such file or directory")
    os.mkfifo(path)
    assert_refused(server, "is not a regular file")
    path.unlink()
    for content, text in ((b"a\0b", "is not text"), (b"#" * (1 << 20), "too large")):
        path.write_bytes(content)
        assert_refused(server, text)
        assert path.read_bytes() == content


@needs_root
def test_rewrite_as_an_unprivileged_user(public_dir, make_cluster):
    """The directory has the layout of the package: sticky, and writable for the server's group."""
    path = pathlib.Path(public_dir, "a.conf")
    path.write_text("# mine\n")
    os.chown(public_dir, 0, NOBODY)
    os.chmod(public_dir, 0o1770)
    server = make_cluster(0).new_server(args=["--config", str(path)])
    server.binary, server.data = f"{public_dir}/sennit", f"{public_dir}/data"
    command = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups",
               *server.command()]
    server.command = lambda join=None: command
    server.start()
    wait_until(lambda: server.ask("CONFIG", "SET", "maxclients", "70") == "OK", 20)
    for owner, mode, text in ((0, 0o666, "cannot keep the owner"), (NOBODY, 0o440, "cannot write")):
        os.chown(path, owner, NOBODY)
        path.chmod(mode)
        assert_refused(server, text)
    assert sorted(os.listdir(public_dir)) == ["a.conf", "data", "sennit"]
    path.chmod(0o640)
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert path.read_text() == "# mine\nmaxclients = 70\n"


def test_rewrite_on_unsuitable_file_systems(small_disk, use_file, tmp_path):  # noqa: F811
    disk = tmp_path / small_disk(1)
    server = use_file(disk / "a.conf", b"# mine\n")
    (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free))
    assert server.ask("CONFIG", "SET", "maxclients", "76") == "OK"
    assert_refused(server, "No space left on device; free some disk space")
    (disk / "filler").unlink()
    subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
    assert_refused(server, "Read-only file system; mount the directory read-write")
    assert os.listdir(disk) == ["a.conf"] and (disk / "a.conf").read_text() == "# mine\n"
    subprocess.run(["mount", "-o", "remount,rw", disk], check=True)
    subprocess.run(["mount", "--bind", disk / "a.conf", disk / "a.conf"], check=True)
    assert_refused(server, "the file is a mount point")
    subprocess.run(["umount", disk / "a.conf"], check=True)
    assert server.ask("CONFIG", "REWRITE") == "OK"
    assert (disk / "a.conf").read_text() == "# mine\nmaxclients = 76\n"


# ---- memory ----

@needs_root
def test_the_default_memory_limit_follows_the_cgroup(make_cluster, tmp_path):
    """In a private mount namespace, a directory with a limit file covers the cgroup mount."""
    with open("/proc/self/mountinfo", encoding="utf-8") as f:
        mounts = re.findall(r"^\S+ \S+ \S+ \S+ (\S+) .* - cgroup(2| \S+ \S*memory)", f.read(), re.M)
    if not mounts:
        pytest.skip("no cgroup file system is mounted")
    for mount, version in mounts:
        name = "memory.max" if version == "2" else "memory.limit_in_bytes"
        (tmp_path / name).write_text(f"{400 << 20}\n")
        prefix = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" "$1"; shift; exec "$@"',
                  str(tmp_path), mount]
        server = make_cluster(0).new_server()
        server.command = lambda join=None, command=prefix + server.command(): command
        server.start()
        wait_until(lambda: server.ask("PING") == "PONG", 20)
        for setting in ("memory", "read-cache-bytes-max"):
            assert int(server.ask("CONFIG", "GET", setting)[1]) == 200 << 20
        assert f"memory limit: 200 MB (half of the limit in {mount}/{name})" in server.log_text()
        done = subprocess.run([*prefix, SENNIT, "config", "check", "--memory", "1gb"],
                              capture_output=True, text=True, check=True)
        assert "--memory is not below the limit of 400 MB" in done.stderr
