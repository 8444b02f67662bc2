# SPDX-License-Identifier: Apache-2.0
"""The setting extended-redis-compatibility passes the version checks of redis-py and Jedis."""
from wire import table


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
