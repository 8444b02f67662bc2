# SPDX-License-Identifier: Apache-2.0
"""`sennit config convert` translates every directive of real servers, and never opens access."""
import os
import re
import subprocess

import pytest

from certs import Authority
from cluster import SENNIT, free_port, run, wait_until
from redis_servers import ALL, DEBIAN, Redis, program_of
from wire import Conn, table


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(path, text):
    with open(path, "wb") as f:
        f.write(text if isinstance(text, bytes) else text.encode())


def convert(text, *args, code=0):
    write("redis.conf", text)
    done = run("config", "convert", "redis.conf", *args)
    assert done.returncode == code, done.stderr
    assert code == 0 or done.stdout == ""
    return done


def settings(done):
    return dict(re.findall(r"(?m)^([a-z-]+) = (.*)$", done.stdout))


def commands(done):
    return re.findall(r"(?m)^#> (.*)$", done.stdout)


def assert_valid(done):
    write("sennit.conf", done.stdout)
    checked = run("config", "check", "sennit.conf")
    assert checked.returncode == 0, checked.stderr


class Converted:
    """A server that runs with a translated file, on loopback, after the printed commands."""

    def __init__(self, done):
        assert_valid(done)
        self.port = free_port()
        self.commands = commands(done)
        self.process = subprocess.Popen(
            [SENNIT, "server", "--config", "sennit.conf", "--data", "data", "--http", "off",
             "--client", f"127.0.0.1:{self.port}", "--peer", f"127.0.0.1:{free_port()}"])

    def admin(self, *lines):
        return subprocess.run(["redis-cli", "-s", "data/admin.sock"], input="\n".join(lines),
                              capture_output=True, text=True, timeout=30).stdout.split("\n")[:-1]

    def __enter__(self):
        try:
            assert run("cluster", "wait", "--server", "data/admin.sock").returncode == 0
            assert self.admin(*self.commands) == ["OK"] * len(self.commands)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait(10)


def stock_file(release):
    root = os.path.dirname(os.path.dirname(program_of(release)))
    path = f"{root}/etc/redis.conf" if root else "/etc/redis/redis.conf"
    if not os.access(path, os.R_OK):
        pytest.skip(f"cannot read {path}")
    with open(path) as f:
        return f.read()


def assert_every_directive_is_reported(text, done):
    assert "unknown directive" not in done.stderr
    comments = set(re.split(r"[\s:]+", " ".join(re.findall(r"(?m)^#.*", done.stdout))))
    assert set(re.findall(r"(?m)^[a-z][\w-]+", text)) - comments == set()


@pytest.mark.long_except(DEBIAN, "redis-8.8")
@pytest.mark.parametrize("release", ALL[:-1])
def test_stock_files(release):
    text = stock_file(release)
    done = convert(text)
    assert_every_directive_is_reported(text, done)
    assert settings(done)["client"] == "127.0.0.1:6379"
    with Converted(done) as server, Conn(server.port) as c:
        assert table(c("KEYSPACE", "INFO", "default"))["mode"] == b"primary"
        assert c("SET", "a", 1) == "OK"

    examples = set(re.findall(r"(?m)^# ?([a-z][a-z0-9]*(?:[-_][a-z0-9]+)+) \S+(?: \S+)?$", text))
    assert len(examples) > 50
    errors = run("config", "check", *[f"--{name}=x" for name in examples]).stderr
    assert not re.search(r"unknown flag '[^']*'( \(did you mean|;)", errors)


@pytest.mark.parametrize("release", ALL)
def test_every_directive_of_a_real_server_is_known(release):
    with Redis(release) as redis:
        values = table(redis.ask("CONFIG", "GET", "*"))
        text = "".join(f'{name} "{value.decode()}"\n' for name, value in values.items())
        done = convert(text)
        assert_every_directive_is_reported(text, done)
        assert_valid(done)
    assert len(values) > 150


def test_syntax_units_and_repeated_directives():
    done = convert("""
        dir ./
        MAXMEMORY 1G
        maxclients 5
        \tmaxclients\t"\\x37\\x37"
        proto-max-bulk-len 2MB
        client-query-buffer-limit 2m
        maxmemory-clients 10%
        lua-time-limit 1500
        loglevel 'WARNING'
        slowlog-max-len 1000000
        slowlog-log-slower-than -1
        notify-keyspace-events KEAo
        client-output-buffer-limit normal 1k 1kb 3
        client-output-buffer-limit "pubsub 2g 0 0"
        slave-announce-ip 192.0.2.1
        min-slaves-to-write 1
        appendonly yes
        appendfsync always
        timeout 5
        timeout 0
        slaveof 192.0.2.2 6379
        maxmemry 1gb
        """)
    assert_valid(done)
    assert settings(done) == {
        "client": "127.0.0.1:6379", "advertise-client": "192.0.2.1:6379", "memory": "1000000000",
        "maxclients": "77", "proto-max-bulk-len": "2mb", "client-query-buffer-limit": "2000000",
        "maxmemory-clients": "10%", "busy-reply-threshold": "1500ms", "log-level": "warn",
        "slowlog-max-len": "10000", "slowlog-log-slower-than": "-1", "present": "single",
        "data": "sennit-data", "notify-keyspace-events": "KEA", "disconnect-on-outage": "yes",
        "client-output-buffer-limit":
            '"normal 1000 1024 3 slave 268435456 67108864 60 pubsub 2000000000 0 0"'}
    assert commands(done) == [
        "KEYSPACE ALTER default MODE primary READ leader DURABILITY fsync ACK 1 REPLICAS 3"]
    assert set(re.findall(r"redis.conf:\d+: ([\w-]+)", done.stderr)) == {
        "slowlog-max-len", "notify-keyspace-events", "min-slaves-to-write", "slaveof", "maxmemry"}


def test_a_cache_evicts_only_with_a_limit():
    assert "maxmemory-policy" not in settings(convert("maxmemory-policy allkeys-lfu"))
    with Converted(convert("maxmemory-policy allkeys-lfu\nmaxmemory 10mb")) as server:
        with Conn(server.port) as c:
            info = table(c("KEYSPACE", "INFO", "default"))
            assert (info["evict"], int(info["maxmemory"])) == (b"lfu", 0)
            wait_until(lambda: 70 << 20 <= table(c("KEYSPACE", "INFO", "default"))["data_limit"]
                       < 71 << 20)


CACHE_CONTENTS = {
    "small strings": lambda n: ("SET", n, 1),
    "large strings": lambda n: ("SET", n, "x" * 3900),
    "small hashes": lambda n: ("HSET", n, "a", 1),
    "hashes": lambda n: ("HSET", n, *range(240)),
    "integer sets": lambda n: ("SADD", n, *range(-32768, -32768 + 508)),
    "sorted sets": lambda n: ("ZADD", n, *range(240)),
    "large sorted sets": lambda n: ("ZADD", n, *[x for i in range(500) for x in (i, f"{i:060}")]),
    "lists": lambda n: ("RPUSH", n, *list(range(100)) * 20),
}


@pytest.mark.long_except("integer sets")
@pytest.mark.parametrize("contents", CACHE_CONTENTS)
def test_a_full_cache_fits_with_the_converted_settings(contents):
    """Redis' own overhead would hide a lack of space in so small a cache, so it is not counted."""
    size, command = 400_000, CACHE_CONTENTS[contents]
    done = convert(f"maxmemory-policy allkeys-lru\nmaxmemory {size}")
    with Redis("redis-8.8") as redis, redis.conn() as source, Converted(done) as server:
        def used():
            return int(source("INFO", "memory").split(b"used_memory:")[1].split()[0])

        source.pipeline([command(0), ("INFO",), ("FLUSHALL",)])
        empty, n = used(), 0
        while used() - empty < size:
            step = max(n // 20, 1)
            source.pipeline([("SELECT", n % 2)] + [command(i) for i in range(n, n + step)])
            n += step
        imported = run("import", "--server", f"127.0.0.1:{server.port}", "--from", redis.address)
        assert imported.returncode == 0, imported
        with Conn(server.port) as c:
            usage = [table(c("KEYSPACE", "INFO", name)) for name in ("default", "db1")]
    assert sum(u["data_size"] for u in usage) <= 7 * size
    assert sum(u["evicted_keys"] for u in usage) == 0


@pytest.mark.parametrize("save", [
    lambda t: t.replace("\n", "\r\n").encode(), lambda t: t.encode("utf-8-sig"),
    lambda t: t.encode("utf-16"), lambda t: t.rstrip().encode(),
    lambda t: t.replace(" ", "\t").replace("\n", " \n").encode()])
def test_the_way_a_file_is_saved_does_not_matter(save):
    text = "requirepass sésame\n# note\n\nport 7000\nuser app on >a ~* +@all\n"
    clean = convert(text, "--write-password", "password")
    assert convert(save(text), "--write-password", "password").stdout == clean.stdout
    with open("password") as f:
        assert f.read() == "sésame\n"


def test_includes():
    os.makedirs("base/conf.d")
    write("base/conf.d/1.conf", "port 1\nmaxclients 3")
    write("base/conf.d/2.conf", "port 2\nmaxclients 4")
    done = convert("port 3\ndir base\ninclude conf.d/*.conf\nmaxclients 5")
    assert [settings(done)[name] for name in ("client", "maxclients", "data")] == [
        "127.0.0.1:2", "5", "base/sennit-data"]
    assert "# base/conf.d/2.conf:1: port" in done.stdout


@pytest.mark.parametrize("text,error", [
    ("include redis.conf\n" * 9, "redis.conf:1: include: files are nested too deeply"),
    ("include missing", "cannot read missing: No such file"),
    ("include /dev/zero", "at most 8 MB"),
    ("hz 1\n" * 10001, "redis.conf:10001: too many directives"),
    ('\nrequirepass "hunter2', "redis.conf:2: unbalanced quotes"),
    ("requirepass=hunter2", "must be `name value`"),
    ("hunter2", "must be `name value`"),
    ("requirepass hunter2 # note", "requirepass: expected one argument"),
    ("memory = 1gb", "must be `name value`"),
    ("port 70000", "port: the value must be a number from 0 to 65535"),
    ("maxmemory 1.5gb", "maxmemory: a size must be a whole number"),
    ("maxmemory 99999999999999gb", "maxmemory: a size must be a whole number"),
    ("protected-mode maybe", "must be yes or no"),
    ('dir .\ntls-port 1\ntls-cert-file "a\\ninsecure = yes"', "must be UTF-8 text on one line"),
    ("user a\nuser a", "a later line defines the same user"),
    ("user a\naclfile users.acl", "Redis refuses an ACL file together with `user` lines"),
    (b"REDIS0010\0", "is not text")], ids=lambda value: str(value)[:30])
def test_bad_files_are_refused(text, error):
    stderr = convert(text, code=2).stderr
    assert error in stderr and "hunter2" not in stderr


@pytest.mark.parametrize("text,client,insecure,warning", [
    ("", "127.0.0.1:6379", None, "listens only on loopback"),
    ("# port 1", "127.0.0.1:6379", None, "has no directives"),
    ("aclfile /dev/null\nbind ::1\nrequirepass a", "[::1]:6379", None, "sennit requires it"),
    ("bind 192.0.2.1", "127.0.0.1:6379", None, "listens only on loopback"),
    ("bind 127.0.0.1 192.0.2.1\nprotected-mode no", "192.0.2.1:6379", "yes", "without a password"),
    ("bind 192.0.2.1\nprotected-mode no\nrequirepass a", "192.0.2.1:6379", None, ""),
    ("bind 192.0.2.1\nprotected-mode no\nuser default off", "192.0.2.1:6379", None, ""),
    ("bind ::1\nport 60000", "[::1]:60000", None, ""),
    ("port 0\nunixsocket /run/redis.sock", "127.0.0.1:6379", None, "every local user")])
def test_the_server_is_no_more_exposed_than_redis(text, client, insecure, warning):
    done = convert(text, "--write-password", "password")
    assert_valid(done)
    found = settings(done)
    assert (found["client"], found.get("insecure")) == (client, insecure)
    assert warning in done.stderr
    if client.startswith("192"):
        assert (found["peer"], found["http"]) == ("127.0.0.1:16379", "127.0.0.1:8379")


def test_passwords_are_never_printed():
    text = ("requirepass 'hunter2 #1'\nmasterauth hunter2\nuser app on >hunter2\n"
            "user bad on hunter2\nrename-command CONFIG hunter2\n"
            "tls-port 1\ntls-key-file-pass hunter2\n")
    done = convert(text)
    assert "hunter2" not in done.stdout + done.stderr
    assert settings(done)["password-file"] == "/etc/sennit/password"
    assert "--write-password" in done.stderr and os.listdir() == ["redis.conf"]

    convert(text, "--write-password", "password")
    assert os.stat("password").st_mode & 0o777 == 0o600
    assert "exists" in convert("requirepass other", "--write-password", "password", code=2).stderr
    with open("password") as f:
        assert f.read() == "hunter2 #1\n"
    assert "one line" in convert('requirepass "a\\nb"', "--write-password", "p2", code=2).stderr
    assert not os.path.exists("p2")


def verdicts(port):
    """Returns whether each login and each command succeeds."""
    found = []
    for user, password in (("default", "new"), ("default", "old"), ("app", "a b"), ("app", "gone"),
                           ("ops", "o"), ("off", "x")):
        with Conn(port) as c:
            found += [not hasattr(c(*command), "code") for command in (
                ("GET", "a"), ("AUTH", user, password), ("GET", "app:1"), ("SET", "app:1", 1),
                ("GET", "it's"), ("SET", "log:1", 1), ("GET", "log:1"), ("KEYS", "*"),
                ("FLUSHALL",), ("PUBLISH", "news", 1), ("PUBLISH", "other", 1))]
    return found


def test_users_have_the_same_permissions_as_in_redis():
    text = r"""
        requirepass old
        acl-pubsub-default allchannels
        rename-command FLUSHALL ""
        rename-command keys secret
        user default on >new ~* +@all -set
        user app on ">a b" >gone <gone ~app:* "~it's" +@read +@write (%W~log:* +@all)
        user ops on >o ~* resetchannels &news +@all
        user off off >x ~* +@all
        """
    done = convert(text, "--write-password", "password")
    assert convert(text, "--commands").stdout.splitlines() == commands(done)
    with Redis(DEBIAN, "--include", os.path.abspath("redis.conf")) as redis:
        expected = verdicts(redis.port)
    with Converted(done) as server:
        assert verdicts(server.port) == expected
        assert "no permissions" in server.admin("ACL DRYRUN ops KEYSPACE FLUSH default")[0]
    assert 10 < sum(expected) < len(expected) - 10


@pytest.mark.parametrize("rules", ["on nopass ~* &* +@all", "on nopass ~a* +get", "on >a ~* +@all"])
def test_the_commands_never_enable_the_user_default(one, rules):
    lines = convert(f"user default {rules}", "--commands").stdout.splitlines()
    with one[0].conn() as c:
        assert c("ACL", "SETUSER", "admin", "on", ">a", "~*", "&*", "+@all") == "OK"
        assert c("AUTH", "admin", "a") == "OK" and c("ACL", "SETUSER", "default", "reset") == "OK"
        assert all(c(*line.split()) == "OK" for line in lines if line.startswith("ACL"))
        user = table(c("ACL", "GETUSER", "default"))
        assert b"off" in user["flags"] and b"nopass" not in user["flags"] and not user["passwords"]
        assert c("ACL", "SETUSER", "default", "on", "nopass", "~*", "&*", "+@all") == "OK"


def test_a_selector_may_end_with_an_unknown_command():
    done = convert("user app on >a +@all (~v +get +bf.exists)")
    assert "dropped 1 rules" in done.stderr and "administrative commands" in done.stderr
    assert commands(done)[-1].endswith("(~v resetchannels -@all +get)")


@pytest.mark.parametrize("release", ["redis-6.2", "redis-8.8", "valkey-9.1"])
def test_an_acl_file_that_a_real_server_has_saved(release):
    write("users.acl", "")
    with Redis(release, "--aclfile", os.path.abspath("users.acl")) as redis, redis.conn() as c:
        assert c("ACL", "SETUSER", "app", "on", ">a", '~"a*', "+@all", "-debug") == "OK"
        if release != "redis-6.2":
            assert c("ACL", "SETUSER", "app", "(~b* +get)") == "OK"
        has_databases = c("ACL", "SETUSER", "one", "on", ">a", "~*", "+@all", "db=1") == "OK"
        assert c("ACL", "SETUSER", "default", ">d") == "OK" and c("ACL", "SAVE") == "OK"
    done = convert("aclfile users.acl", "--write-password", "password")
    assert "only a hash of the password of `default` is known" in done.stderr
    assert "one is disabled" not in done.stderr and has_databases == (release == "valkey-9.1")
    with Converted(done) as server, Conn(server.port) as c:
        assert c("GET", "a").code == "NOAUTH"
        if has_databases:
            assert (c("AUTH", "one", "a"), c("GET", "a").code) == ("OK", "NOPERM")
            assert (c("SELECT", 1), c("GET", "a")) == ("OK", None)
        assert (c("AUTH", "app", "a"), c("GET", '"a1')) == ("OK", None)
        assert c("GET", "c").code == "NOPERM"


def test_tls():
    authority = Authority("certs")
    issued = authority.issue("redis", hosts=("127.0.0.1",))
    text = (f"bind 127.0.0.1\ntls-cert-file {issued.cert}\ntls-key-file {issued.key}\n"
            f"tls-ca-cert-file {authority.root.cert}\ntls-protocols 'TLSv1.1 TLSv1.3'\n")
    assert not any(name.startswith("tls") for name in settings(convert(text)))
    done = convert(text + "tls-port 6380\ncluster-enabled yes\ncluster-announce-port 7")
    assert settings(done)["advertise-client"] == "127.0.0.1:7"
    assert_valid(done)
    assert [settings(done)[name] for name in (
        "client", "tls-clients", "tls-auth-clients", "tls-protocols")] == [
        "127.0.0.1:6380", "require", "yes", "TLSv1.3"]
    assert "plain text port 6379 is dropped" in done.stderr


def test_a_server_names_this_command():
    write("redis.conf", "# Redis\nport 6379\nrequirepass hunter2=x\nmaxclients 10\n")
    for args in (["--config", "redis.conf"], ["redis.conf"]):
        done = run("server", *args)
        line, = done.stderr.splitlines()
        assert done.returncode == 2 and "`sennit config convert" in line


@pytest.mark.parametrize("text, users", [
    ("user a on >p ~* +@read -scan\nuser b on >p +get (~* +@write)\n"
     "user c on >p ~* +@all -@admin\nuser default on nopass ~* +@all -acl", "a b c default"),
    ("user a on >p ~* +@all\nrename-command ACL ''", "a default")])
def test_a_user_gains_none_of_sennits_own_commands(text, users):
    done = convert(text)
    own = ["KEYSPACE FEED default", "KEYSPACE FLUSH default", "VGET k", "VSET k c v", "VDEL k c",
           "LOCK LIST", "LOCK ACQUIRE k 1", "FENCE k 1", "CONFLICTS", "BACKUP LIST", "SERVER LIST"]
    with Converted(done) as server:
        for user in users.split():
            assert f"{user} may not run sennit's own" in done.stderr
            replies = server.admin(*(f"ACL DRYRUN {user} {line}" for line in ["GET k", *own]))
            assert [("permissions to run" in reply) for reply in replies] == [False] + [True] * 11


def test_json_modules_are_built_in_and_each_other_module_is_reported():
    done = convert("loadmodule /m/redisbloom.so\nloadmodule /m/rejson.so a b\n"
                   "loadmodule /json/redisearch.so\nloadmodule libjson.so\n")
    assert re.findall(r":(\d): loadmodule: not supported", done.stderr) == ["1", "3"]
    assert re.findall(r":(\d): loadmodule: unnecessary", done.stdout) == ["2", "4"]
    assert_valid(done)


def test_active_replicas_of_keydb_become_mode_multi():
    assert "MODE primary" in commands(convert("active-replica no"))[0]
    done = convert("active-replica yes\nmulti-master yes\nmin-replicas-to-write 1")
    assert "unknown directive" not in done.stderr and "waits for no other replica" in done.stderr
    with Converted(done) as server, Conn(server.port) as c:
        assert table(c("KEYSPACE", "INFO", "default"))["mode"] == b"multi"
        assert c("SET", "a", 1) == "OK"
