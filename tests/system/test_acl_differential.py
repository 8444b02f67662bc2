# SPDX-License-Identifier: Apache-2.0
"""The ACL commands reply as in Redis 7.2.

Redis 7.0 describes users differently and has other texts for denials. With that version, the tests
compare only what did not change, and `test_replies_that_changed_in_redis_7_2` covers the rest. Set
SENNIT_REDIS to a Redis 7.2 server to compare everything.
"""
import hashlib
import random
import re

import pytest

from test_streams import is_old
from wire import Conn, Error, Marked, table, text


class Pair:
    """A connection to Redis and one to sennit."""

    def __init__(self, redis, sennit):
        self.redis, self.sennit, self.old = redis, sennit, is_old(redis)

    def both(self, *args):
        return self.redis(*args), self.sennit(*args)

    def assert_same(self, commands, normal=lambda reply: reply):
        replies = zip(commands, self.redis.pipeline(commands), self.sennit.pipeline(commands))
        wrong = [f"{command}: redis {theirs!r}, sennit {ours!r}"
                 for command, theirs, ours in replies if normal(theirs) != normal(ours)]
        assert not wrong, "\n".join(wrong[:40])

    def verdict(self, reply):
        if self.old and isinstance(reply, bytes):
            return re.sub(rb"^(This user|User \S+) ", b"", reply)
        return reply

    def shared_commands(self):
        names = [set(c("COMMAND", "LIST")) for c in (self.redis, self.sennit)]
        return sorted(map(text, names[0] & names[1]))


@pytest.fixture
def pair(one, redis_port, request):
    resp = getattr(request, "param", 2)
    with Conn(redis_port, resp) as redis, Conn(one[0].port, resp) as sennit:
        yield Pair(redis, sennit)
        for c in (redis, sennit):
            c("ACL", "DELUSER", "nobody", *(set(c("ACL", "USERS")) - {b"default"}))


def sha256(password):
    return hashlib.sha256(password.encode()).hexdigest()


def test_every_command_has_the_categories_that_it_has_in_redis(pair):
    names = pair.shared_commands()
    assert len(names) > 280
    pair.assert_same([("COMMAND", "INFO", name) for name in names], lambda reply: reply[0][6])
    pair.assert_same([("ACL", "CAT")], lambda reply: [name for name in reply if name != b"json"])
    shared = {name.encode() for name in names}
    pair.assert_same([("ACL", "CAT", category) for category in pair.redis("ACL", "CAT")],
                     lambda reply: sorted(set(reply) & shared))


# Calls whose keys, or the access to them, depend on other arguments.
CALLS = """
set a1 v; set a1 v GET; set a1 get; set a1 v NX get EX 10; bitfield a1; bitfield a1 GET u8 0;
bitfield a1 get u8 0 overflow sat; bitfield a1 GET u8 0 SET u8 0 1; bitfield a1 INCRBY u8 0 1;
bitfield a1 GET u8; bitfield a1 x; sort a1; sort a1 STORE a2; sort a1 LIMIT 0 1 store a2 store a3;
sort a1 BY store ALPHA; sort_ro a1; georadius a1 0 0 1 km; georadius a1 0 0 1 km STORE a2;
georadius a1 0 0 1 km STOREDIST a2; georadiusbymember a1 m 1 km STORE a2;
georadiusbymember a1 store 1 km; xread STREAMS a1 a2 0 0; xread COUNT 1 BLOCK 1 STREAMS a1 0;
xreadgroup GROUP g c STREAMS a1 a2 > >; eval s 0; eval s 2 a1 a2 a3; evalsha s 2 a1 a2;
eval_ro s 2 a1 a2 a3; evalsha_ro s 1 a1; fcall f 2 a1 a2; fcall_ro f 2 a1 a2;
zunionstore a1 2 a2 a3 WEIGHTS 1 2; zinterstore a1 2 a2 a3; zdiffstore a1 2 a2 a3; zunion 2 a1 a2;
zinter 2 a1 a2 WITHSCORES; zdiff 2 a1 a2; zintercard 2 a1 a2; sintercard 2 a1 a2 LIMIT 1;
lmpop 2 a1 a2 LEFT; zmpop 2 a1 a2 MIN; blmpop 0 2 a1 a2 LEFT; bzmpop 0 2 a1 a2 MIN
"""
# sennit requires access to all keys, or to the keys of a keyspace, for these commands.
STRICTER = {"flushall", "flushdb", "swapdb", "failover", "sync"}


def test_every_command_needs_the_same_access_to_each_key_and_channel(pair):
    calls = [call.split() for call in CALLS.split(";")]
    by_hand = {call[0] for call in calls}
    for name in pair.shared_commands():
        infos = [c("COMMAND", "INFO", name)[0] for c in (pair.redis, pair.sennit)]
        assert "movablekeys" not in infos[0][2] or name in by_hand
        if name in by_hand or name in STRICTER or (infos[0][9] and name != "command"):
            continue
        arities = [info[1] for info in infos]
        words = name.split("|")
        n = max(map(abs, arities)) + (2 if max(arities) < 0 and name != "command" else 0)
        calls.append(words + [f"a{i}" for i in range(len(words), n)])

    # A denial names the first key that fails, so each user has full access to the first n keys.
    for n in range(3):
        for access in ("%R~*", "%W~*", "resetpass"):
            assert pair.both("ACL", "SETUSER", "u", "reset", "+@all", f"~a[0-{n}]", f"&a[0-{n}]",
                             access) == ("OK", "OK")
            pair.assert_same([("ACL", "DRYRUN", "u", *call) for call in calls], pair.verdict)


SELECTOR_RULES = """
~a* ~b:* ~a? ~[ab]1 ~ ~* allkeys resetkeys %R~a* %W~a* %RW~b* %wr~c* %r~* %W~b:* ~\\a1 ~{x}*
&a* &b1 &a1 & &* allchannels resetchannels ALLCHANNELS allcommands nocommands +@all -@all
+@read -@read +@write -@write +@fast -@slow +@slow -@dangerous +@Admin +@pubsub +@connection
-@keyspace +@scripting +@string -@list +get -get +SET -set +mget +rename +publish +psubscribe
+select|0 +select|1 +select -select +get|A1 +config -config +config|get -config|set +client|id
-client +command -command|info +command|count -auth -debug +psync +module|list +debug|sleep
-cluster|meet +object -object|freq
""".split()
USER_RULES = ["on", "off", "ON", "nopass", "resetpass", "reset", "clearselectors", ">one", ">two",
              ">", "<one", "#" + sha256("two"), "!" + sha256("two"), "", "sanitize-payload",
              "skip-sanitize-payload", "()", '("~q*" +get)']
WRONG_RULES = ["bogus", "+nosuch", "-nosuch", "+@nosuch", "-@", "+", "-", "%X~a", "%RR~a", "~a b",
               "&a b", "+get|", "-get|a", "+config|nosuch", "+config|get|x", "+nosuch|x",
               "+cluster|meet|x", "-debug|sleep", "#abc", "!abc", "#" + sha256("x").upper(), "(",
               "(+get", "+get)", "(on)", "((+get))", "(>one)", "(reset)"]
PROBES = [call.split() for call in """
get a1; get A1; get b:1; set a1 v; set b1 v get; mget a1 c1 b:1; rename a1 b1; strlen c1;
lpush q1 v; del {x}1; publish a1 m; subscribe b1 a2; psubscribe a*; psubscribe a1*; unsubscribe z;
select 0; select 1; config get x; config set x y; client id; client list; command; command info;
command count; auth x; ping; eval s 1 a1; object freq a1; object encoding a1; module list; keys *
""".split(";")]


def random_rules(r):
    rules = []
    for _ in range(r.randrange(1, 9)):
        kind = r.random()
        if kind < 0.15:
            selector = "(" + " ".join(r.choices(SELECTOR_RULES, k=r.randrange(1, 5))) + ")"
            rules += r.choice([[selector], selector.split()])
        else:
            rules.append(r.choice(WRONG_RULES if kind < 0.19 else
                                  USER_RULES if kind < 0.35 else SELECTOR_RULES))
    return rules


def without_passwords(reply):
    """sennit quotes no rule that may be a password."""
    if isinstance(reply, Error):
        return re.sub(r"'([^']*[<>#!][^']*|\(redacted\)|bogus)'", "''", reply)
    return reply


def stable_fields(reply):
    """Returns the fields of ACL GETUSER that are the same in Redis 7.0 and 7.2."""
    user = reply and table(reply)
    return user and ([flag for flag in user["flags"] if b"sanitize" not in flag], user["passwords"],
                     [(table(s)["keys"], table(s)["channels"]) for s in [user, *user["selectors"]]])


@pytest.mark.parametrize("pair, seed, rounds", [
    (2, 1, 30), (3, 2, 30), pytest.param(2, 3, 3000, marks=pytest.mark.long)], indirect=["pair"])
def test_random_rules_give_the_same_user(pair, seed, rounds):
    r = random.Random(seed)
    assert pair.both("ACL", "SETUSER", "u", "reset") == ("OK", "OK")
    for _ in range(rounds):
        rules = ["reset"] * (r.random() < 0.25) + random_rules(r)
        if pair.old and re.search(r"\([^)]*\(", " ".join(rules)):
            continue  # Redis 7.0 discards an unfinished selector; 7.2 reports the error.
        print(rules)
        pair.assert_same([("ACL", "SETUSER", "u", *rules)], without_passwords)
        pair.assert_same([("ACL", "DRYRUN", "u", *call) for call in PROBES], pair.verdict)
        if pair.old:
            pair.assert_same([("ACL", "GETUSER", "u")], stable_fields)
        else:
            pair.assert_same([("ACL", "GETUSER", "u"), ("ACL", "LIST")])


def test_each_wrong_rule_gets_the_same_error_and_changes_nothing(pair):
    assert pair.both("ACL", "SETUSER", "u", "off", "~*", "&*") == ("OK", "OK")
    before = pair.sennit("ACL", "LIST")
    for rules in [["resetkeys", "resetchannels", rule] for rule in WRONG_RULES] + [
            ["~a"], ["%R~a"], ["&a"], ["<none"], ["!" + sha256("none")], ["(~*", "~a)"]]:
        theirs, ours = pair.both("ACL", "SETUSER", "u", "on", *rules)
        assert isinstance(ours, Error) and without_passwords(ours) == without_passwords(theirs)
    assert pair.sennit("ACL", "LIST") == before


@pytest.mark.parametrize("pair", [2, 3], indirect=True)
def test_the_other_subcommands(pair):
    pair.assert_same([("ACL", *call.split()) for call in """
        SETUSER b; SETUSER a on; SETUSER B; USERS; WHOAMI; WHOAMI x; GETUSER nobody; GETUSER;
        DELUSER a nobody a; DELUSER default; USERS; USERS x; LIST x; SETUSER; CAT nosuch; CAT all;
        CAT @read; CAT read write; GENPASS 0; GENPASS -1; GENPASS 4097; GENPASS x; GENPASS 1 2;
        DRYRUN nobody get a; DRYRUN b nosuch; DRYRUN b get; DRYRUN b config; DRYRUN b config nosuch;
        DRYRUN b config get; DRYRUN default get a; DRYRUN b; LOAD; NOSUCH; ;LOG x; LOG RESET; LOG
        """.split(";")] + [("ACL", "SETUSER", "a b"), ("ACL", "SETUSER", "a\0b")])
    pair.assert_same([("ACL", "GENPASS", *bits) for bits in ([], [1], [5], [65], [4096])], len)
    passwords = pair.sennit.pipeline([("ACL", "GENPASS")] * 100)
    assert len(set(passwords)) == 100
    assert all(re.fullmatch(rb"[0-9a-f]{64}", password) for password in passwords)
    assert pair.sennit("ACL", "SAVE") == "OK"


def test_replies_that_changed_in_redis_7_2(pair, one):
    c, digest = pair.sennit, sha256("secret")
    assert c("ACL", "SETUSER", "u", "on", ">secret", "%R~a*", "&n", "+@READ", "-get", "+config|get",
             "+@read", "-config", "(+select|0", "~b)") == "OK"
    assert c("ACL", "LIST") == [
        b"user default on nopass sanitize-payload ~* &* +@all",
        f"user u on sanitize-payload #{digest} %R~a* resetchannels &n -@all -get +@read -config "
        "(~b resetchannels -@all +select|0)".encode()]
    with Conn(one[0].port, 3, exact=True) as exact:
        assert exact("ACL", "GETUSER", "u") == {
            b"flags": Marked(b"~", [b"on", b"sanitize-payload"]), b"passwords": [digest.encode()],
            b"commands": b"-@all -get +@read -config", b"keys": b"%R~a*", b"channels": b"&n",
            b"selectors": [{b"commands": b"-@all +select|0", b"keys": b"~b", b"channels": b""}]}
    assert c("ACL", "DRYRUN", "u", "config", "get", "x") == \
        b"User u has no permissions to run the 'config|get' command"
    assert c("ACL", "DRYRUN", "u", "get", "b") == b"User u has no permissions to access the 'b' key"
    for rule in ("%", "%~a", "(~a'b)", "+select|a b"):
        assert c("ACL", "SETUSER", "u", rule).endswith(f"'{rule}': Syntax error")


def test_rules_may_name_every_command_of_redis(pair):
    names = [text(name) for name in pair.redis("COMMAND", "LIST") if b"|" in name]
    names += [text(name) for name in pair.redis("COMMAND", "LIST") if b"|" not in name]
    assert pair.sennit("ACL", "SETUSER", "u", *["+" + name for name in names]) == "OK"
    kept = text(table(pair.sennit("ACL", "GETUSER", "u"))["commands"]).split()
    assert {"+debug", "+psync", "+cluster"} <= set(kept)


def test_a_numbered_database_needs_access_to_all_keys(pair):
    c = pair.sennit
    assert c("KEYSPACE", "CREATE", "pages", "MODE", "raft", "DATABASE", 1) == "OK"
    assert c("ACL", "SETUSER", "u", "+@all", "~pages:*", "~orders:*") == "OK"
    assert c("ACL", "DRYRUN", "u", "KEYSPACE", "FLUSH", "orders") == "OK"
    assert b"needs access to all keys" in c("ACL", "DRYRUN", "u", "KEYSPACE", "FLUSH", "pages")
    assert c("ACL", "SETUSER", "u", "%W~*") == "OK"
    assert c("ACL", "DRYRUN", "u", "KEYSPACE", "FLUSH", "pages") == "OK"
