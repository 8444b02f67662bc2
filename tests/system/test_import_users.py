# SPDX-License-Identifier: Apache-2.0
"""`sennit import --from` migrates the ACL users and the function libraries of the source."""
import pytest

from cluster import wait_until
from live_migration import Import, info, run_import
from redis_servers import DEBIAN, Redis
from wire import Error, table


@pytest.fixture
def sennit(make_cluster):
    return make_cluster(1)[0]


def set_users(server, *definitions):
    with server.conn() as c:
        for definition in definitions:
            assert c("ACL", "SETUSER", *definition.split()) == "OK"


def verdicts(server):
    """Returns whether each login and each command after a login succeeds."""
    found = []
    for login in (("app", "one"), ("app", "two"), ("app", "wrong"), ("ops", "o"), ("off", "x")):
        with server.conn() as c:
            found.append(c("AUTH", *login) == "OK")
            found += [not isinstance(c(*command), Error) for command in (
                ("GET", "app:1"), ("SET", "app:1", 1), ("GET", "other"), ("SET", "log:1", 1),
                ("GET", "log:1"), ("KEYS", "*"), ("PUBLISH", "news", 1), ("PUBLISH", "other", 1),
                ("CONFIG", "GET", "maxmemory")) if found[-1]]
    return found


@pytest.mark.parametrize("release", ["redis-8.8", *(
    pytest.param(r, marks=pytest.mark.long) for r in ("redis-6.2", DEBIAN, "valkey-9.1"))])
def test_users_have_the_same_permissions_as_in_redis(sennit, release):
    with Redis(release) as redis:
        set_users(redis,
                  "app on >one >two ~app:* resetchannels &news +@read +@write +publish -keys",
                  "ops on >o ~* &* +@all -debug -acl", "off off >x ~* +@all")
        if release != "redis-6.2":
            set_users(redis, "app (%W~log:* +@all)")
        if release == "redis-8.8":
            set_users(redis, "app +arset (~arrays +arget)")
        text = run_import(redis, sennit)
        assert "not migrated: app, off, ops; add --users" in text
        assert "would create the users: app" in run_import(redis, sennit, "--users", "--dry-run")
        assert sennit.ask("ACL", "USERS") == [b"default"]

        text = run_import(redis, sennit, "--users")
        assert "created the users: app, off, ops" in text
        assert "'ops' may not run sennit's own administrative commands" in text
        assert ("'app' lacks the rules" in text) == (release == "redis-8.8")
        expected = verdicts(redis)
        assert verdicts(sennit) == expected and 5 < sum(expected) < len(expected) - 5
        for user in ("app", "ops"):
            for command in ("KEYSPACE DROP log", "KEYSPACE FLUSH log", "SERVER LIST", "ACL DUMP"):
                assert b"no permissions" in sennit.ask("ACL", "DRYRUN", user, *command.split())

        again = run_import(redis, sennit, "--users")
        assert "created" not in again and "different user" not in again


def test_existing_users_and_the_user_default_never_change(sennit, tmp_path):
    (tmp_path / "password").write_text("own\n")
    login = ("--user", "admin", "--password-file", tmp_path / "password")
    with Redis("valkey-9.1") as redis, sennit.conn() as c:
        set_users(redis, "admin on >theirs +get", "guest on nopass ~* +get", "root on >r ~* +@all",
                  "tenant on >t ~* +@all db=99", "one on >o ~* +get db=1 (+set resetdbs)")
        assert c("ACL", "SETUSER", "admin", "on", ">own", "~*", "&*", "+@all") == "OK"
        assert c("AUTH", "admin", "own") == "OK" and c("ACL", "SETUSER", "default", "reset") == "OK"
        before = c("ACL", "LIST")
        with Import(redis, sennit, "--follow", "--users", "--overwrite", *login) as follower:
            follower.wait_for("following")
            for text in ("'admin' is not migrated, because sennit has a different user",
                         "'default' is never migrated; unlike the source, sennit requires a login",
                         "'guest' has no password, and is therefore disabled",
                         "'root' may run ACL SETUSER", "'tenant' is not migrated, because a rule",
                         "created the users: guest, one, root\n"):
                assert text in follower.text
            assert set(before) < set(c("ACL", "LIST")) and c("ACL", "GETUSER", "tenant") is None
            assert b"off" in table(c("ACL", "GETUSER", "guest"))["flags"]
            one = table(c("ACL", "GETUSER", "one"))
            assert (one["databases"], table(one["selectors"][0])["databases"]) == (b"db=1", b"")

            set_users(redis, "late on >l ~* +get")
            assert "users: late" in run_import(redis, sennit, "--switch", "--users", *login)


def test_a_source_may_refuse_to_list_its_users(sennit):
    with Redis(DEBIAN) as redis:
        redis.ask("SET", "k", 1)
        set_users(redis, "default -acl")
        assert "NOPERM" in run_import(redis, sennit, "--users", code=1)
        assert sennit.ask("DBSIZE") == 0
        assert "cannot be listed" in run_import(redis, sennit) and sennit.ask("DBSIZE") == 1


def runnable(server, user, commands):
    """Returns the commands that `user` may run with some arguments."""
    with server.conn() as c:
        def may_run(name):
            info, words = c("COMMAND", "INFO", name)[0], name.split("|")
            if info is None:  # ACL CAT also lists renamed commands.
                return False
            arity = abs(info[1])
            reply = c("ACL", "DRYRUN", user, *words, *["1"] * (arity - len(words)))
            assert not isinstance(reply, Error), (name, reply)
            return reply == "OK" or b"to run" not in reply
        return {name for name in commands if may_run(name)}


def commands_with_access(server):
    """Returns the commands that read or write data, or administer the server."""
    names = {name.decode() for category in ("read", "write", "admin", "scripting")
             for name in server.ask("ACL", "CAT", category)}
    return {name for name in names if not name.startswith(("sentinel", "script|"))
            and not name.endswith("|help")}


@pytest.mark.long_except(DEBIAN)
@pytest.mark.parametrize("release", [DEBIAN, "redis-8.8", "valkey-9.1"])
def test_a_user_gains_no_command_and_loses_none(sennit, release):
    users = {"gateway": "+@read -keys -scan -randomkey", "writer": "+@write -set -del",
             "app": "+@all -@dangerous", "strings": "+@string", "slow": "+@slow -acl",
             "client": "+client +config", "second": "+get (+@keyspace ~a*) (~b* +@fast)"}
    with Redis(release, "--rename-command", "FLUSHALL", "") as redis:
        set_users(redis, *(f"{name} on >p ~* {rules}" for name, rules in users.items()))
        assert "warning: user 'gateway' may not run" in run_import(redis, sennit, "--users")
        commands = commands_with_access(sennit)
        # FAILOVER is another command in Redis.
        shared = commands & commands_with_access(redis) - {"failover"}
        assert {"keyspace|feed", "vset", "lock|list", "hgetdel", "json.get"} < commands
        for user in users:
            assert runnable(sennit, user, commands) == runnable(redis, user, shared), user
        assert sennit.ask("ACL", "DRYRUN", "app", "SESSION", "TOKEN") == "OK"


def test_sennits_own_commands_are_denied_if_the_source_does_not_list_its_commands(sennit):
    with Redis(DEBIAN, "--rename-command", "COMMAND", "") as redis:
        set_users(redis, "reader on >p ~* +@read")
        assert "COMMAND does not list" in run_import(redis, sennit, "--users")
    assert runnable(sennit, "reader", ["get", "vget", "keyspace|feed"]) == {"get"}


def logins(server, *pairs):
    return [pair for pair in pairs if server.ask("AUTH", *pair.split()) == "OK"]


@pytest.mark.long_except("psync")
@pytest.mark.parametrize("method, flags", [("psync", ["--users"]), ("scan", [])],
                         ids=["psync", "scan"])
def test_the_switch_applies_the_changes_to_imported_users_only(sennit, method, flags):
    names = ("gone", "rotated", "disabled", "edited", "recreated", "shared")
    with Redis(DEBIAN) as redis:
        set_users(redis, *(f"{name} on >old ~* +get" for name in names))
        set_users(sennit, "before on >own", "shared on >own")
        with Import(redis, sennit, "--follow", "--users", "--method", method) as follower:
            follower.wait_for("following: lag")
            assert sennit.ask("ACL", "DELUSER", "recreated") == 1
            set_users(sennit, "during on >own", "recreated on >own", "edited >own")
            assert redis.ask("ACL", "DELUSER", "gone", "recreated", "shared") == 3
            set_users(redis, "rotated resetpass >new", "disabled off")
            text = run_import(redis, sennit, "--switch", *flags)
        assert "source: disabled, rotated\n" in text and "translated: gone\n" in text
        valid = ["rotated new", "edited old", "edited own", "before own", "during own",
                 "recreated own", "shared own"]
        assert logins(sennit, "gone old", "rotated old", "disabled old", *valid) == valid

        redis.ask("ACL", "DELUSER", "rotated")
        run_import(redis, sennit, "--switch", *flags)
        assert logins(sennit, *valid) == valid

        run_import(redis, sennit, "--rollback")
        with Import(redis, sennit, "--follow", "--method", method) as follower:
            follower.wait_for("following: lag")
            run_import(redis, sennit, "--switch", *flags)
        assert logins(sennit, *valid) == valid[1:]


@pytest.mark.long
def test_a_source_that_has_lost_its_users_and_keys_deletes_no_user(sennit):
    with Redis(DEBIAN) as redis:
        set_users(redis, "app on >p ~* +get")
        with Import(redis, sennit, "--follow", "--users") as follower:
            follower.wait_for("following: lag")
            redis.kill()
            redis.start()
            assert follower.wait() == 1
        run_import(redis, sennit, "--switch", "--users", code=1)
    assert logins(sennit, "app p") == ["app p"]


@pytest.mark.slow
def test_without_a_record_the_switch_names_the_users_that_the_source_lacks(sennit):
    assert sennit.ask("KEYSPACE", "ALTER", "default", "MODE", "multi") == "OK"
    with Redis(DEBIAN) as redis:
        set_users(redis, "gone on >p")
        with Import(redis, sennit, "--follow", "--users") as follower:
            follower.wait_for("following: lag")
            redis.ask("ACL", "DELUSER", "gone")
            assert "the source lacks: gone;" in run_import(redis, sennit, "--switch", "--users")
    assert sennit.ask("SET", "a", 1) == "OK"


def load_libraries(server, *names, result=1):
    for name in names:
        code = (f"#!lua name={name}\n"
                f"redis.register_function('{name}', function() return {result} end)")
        assert server.ask("FUNCTION", "LOAD", "REPLACE", code) == name.encode()


def libraries(server):
    names = [table(row)["library_name"].decode() for row in server.ask("FUNCTION", "LIST")]
    return {name: server.ask("FCALL", name, 0) for name in names}


@pytest.mark.long_except("psync")
@pytest.mark.parametrize("method", ["psync", "scan"])
def test_imported_libraries_follow_the_source_and_the_others_stay(sennit, method):
    def wait_libraries(**expected):
        wait_until(lambda: libraries(sennit) == expected | {"before": 1, "during": 1}, 60)
    with Redis(DEBIAN, "--repl-backlog-size", "16kb") as redis:
        load_libraries(sennit, "before")
        load_libraries(redis, "restored")
        payload = redis.ask("FUNCTION", "DUMP")
        redis.ask("FUNCTION", "FLUSH")
        load_libraries(redis, "first", "changed")
        with Import(redis, sennit, "--follow", "--method", method) as follower:
            follower.wait_for("following: lag")
            load_libraries(sennit, "during")
            load_libraries(redis, "later")
            redis.ask("FUNCTION", "RESTORE", payload)
            wait_libraries(first=1, changed=1, later=1, restored=1)
        redis.ask("FUNCTION", "FLUSH")
        load_libraries(redis, "changed", result=2)
        for _ in range(20):  # PSYNC then needs a new snapshot.
            redis.ask("SET", "filler", "x" * 100000)
        with Import(redis, sennit, "--follow", "--method", method) as follower:
            wait_libraries(changed=2)
            assert method == "scan" or int(info(redis, "stats")["sync_full"]) == 2
            redis.ask("FUNCTION", "FLUSH")
            wait_libraries()
