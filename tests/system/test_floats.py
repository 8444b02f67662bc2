# SPDX-License-Identifier: Apache-2.0
"""Every command parses a score to the nearest double, and prints a text that parses to the same
double.  Python's float() and repr() are the reference."""
import math
import random
import struct
from decimal import Decimal

import pytest

from test_dump import sealed
from wire import Conn

# Rounding these to 64 bits and then to 53 gives a different double than rounding once, either
# when the text is parsed or when a shorter text is tested for printing.
HARD = ["1717052703.8682761", "0.10093650668513621", "1700943716.180776", "0.005754", "29.946021",
        "1.00000000000000011102230246251565404236316680908203125000001"]
ZSET_WITH_TEXT_SCORES = b"\x03"


@pytest.fixture
def c(one):
    with one[0].conn() as conn:
        assert conn("FLUSHALL") == "OK"
        yield conn


def stored_score(c, key):
    """Returns the score of the only member without relying on the server's printing."""
    return struct.unpack("<d", c("DUMP", key)[-18:-10])[0]


@pytest.mark.parametrize("text", HARD)
def test_every_way_to_write_a_score_stores_the_nearest_double(c, text):
    payload = sealed(ZSET_WITH_TEXT_SCORES + b"\x01\x01m" + bytes([len(text)]) + text.encode())
    c("SADD", "set", "m")
    for command in [
        ("ZADD", "z", text, "m"),
        ("ZADD", "z", "INCR", text, "m"),
        ("ZINCRBY", "z", text, "m"),
        ("ZUNIONSTORE", "z", 1, "set", "WEIGHTS", text),
        ("RESTORE", "z", 0, payload),
        ("EVAL", "redis.call('ZADD', KEYS[1], tonumber(ARGV[1]), 'm')", 1, "z", text),
        ("EVAL", "redis.call('ZADD', KEYS[1], cjson.decode(ARGV[1]), 'm')", 1, "z", text),
    ]:
        c.pipeline([("DEL", "z"), command])
        assert stored_score(c, "z") == float(text), command
        assert float(c("ZSCORE", "z", "m")) == float(text), command


@pytest.mark.parametrize("text", HARD)
def test_ranges_and_sort_use_the_nearest_double(c, text):
    exact = float(text)
    below, above = (math.nextafter(exact, to).hex() for to in (-math.inf, math.inf))
    c("ZADD", "z", below, "below", exact.hex(), "exact", above, "above")
    assert c("ZRANGEBYSCORE", "z", text, text) == [b"exact"]
    assert c("ZRANGEBYSCORE", "z", f"({text}", "inf") == [b"above"]
    c("RPUSH", "l", "a", "b", "c")  # SORT orders equal weights by element.
    c("MSET", "wa", exact.hex(), "wb", text, "wc", exact.hex())
    assert c("SORT", "l", "BY", "w*") == [b"a", b"b", b"c"]


def test_scores_are_printed_with_the_fewest_digits(c):
    r = random.Random(1)
    scores = [float(text) for text in HARD] + [5e-324, 1.5e-320, 1.7976931348623157e308]
    scores += [round(r.uniform(0, 10 ** r.randrange(10)), r.randrange(9)) for _ in range(5000)]
    c("ZADD", "z", *(x for i, score in enumerate(scores) for x in (score.hex(), i)))
    printed = c("ZMSCORE", "z", *range(len(scores)))
    assert [Decimal(text.decode()) for text in printed] == [Decimal(repr(s)) for s in scores]


def test_limits_coordinates_and_long_doubles_match_redis(c, redis_port):
    commands = [("FLUSHALL",), ("ZADD", "z", 0, "zero", "inf", "top")]
    for text in HARD + ["1e400", "1e5000", "1e-400", "1e-5000"]:
        commands += [("ZCOUNT", "z", text, text), ("ZADD", "y", text, "m"),
                     ("INCRBYFLOAT", "n", text), ("HINCRBYFLOAT", "h", "f", text),
                     ("GEOADD", "g", text, text, "m"), ("GEOPOS", "g", "m")]
    with Conn(redis_port) as redis:
        for command in commands:
            assert c(*command) == redis(*command), command
