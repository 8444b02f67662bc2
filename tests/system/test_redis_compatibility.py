# SPDX-License-Identifier: Apache-2.0
"""The setting extended-redis-compatibility passes the version checks of redis-py and Jedis.
Redis commands that sennit does not have name their replacement."""
import pytest

from wire import Conn, table, text


def identity(server):
    hello = table(server.ask("HELLO"))
    return hello["server"], hello["version"], server.info()["redis_version"]


def test_the_setting_makes_hello_and_info_report_redis_7_4(make_cluster):
    server = make_cluster(1, args=["--extended-redis-compatibility", "yes"])[0]
    assert identity(server) == (b"redis", b"7.4.0", "7.4.0")
    assert "sennit_version" in server.info()
    assert server.ask("CONFIG", "SET", "extended-redis-compatibility", "no") == "OK"
    assert identity(server) == (b"sennit", b"7.2.0", "7.2.0")


def test_the_setting_is_off_by_default(one):
    assert identity(one[0]) == (b"sennit", b"7.2.0", "7.2.0")


@pytest.mark.parametrize("command, replacement", [
    ("BGREWRITEAOF", "sennit backup"), ("REPLICAOF NO ONE", "FAILOVER"),
    ("SlaveOf 127.0.0.1 6379", "--join"), ("cluster failover", "FAILOVER keyspace"),
    ("MIGRATE", "DUMP and RESTORE")])
def test_an_absent_command_names_its_replacement(one, command, replacement):
    with one[0].conn() as c:
        error = c(*command.split())
        assert error.startswith("ERR " + command.split()[0].upper()) and replacement in error
        assert c.transaction(command.split()).code == "EXECABORT"


def test_every_redis_command_exists_or_names_a_replacement(one, redis_port):
    with Conn(redis_port) as redis, one[0].conn() as c:
        missing = set(redis("COMMAND", "LIST")) - set(c("COMMAND", "LIST"))
        assert b"bgrewriteaof" in missing
        for name in map(text, missing):
            assert " is not supported: " in c(*name.split("|")), name
        for name in ("SAV", "SAVED", "SAVE, BGSAVE", "MEET", ""):
            assert c(name).startswith("ERR unknown command")
