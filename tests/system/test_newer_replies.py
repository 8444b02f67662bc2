# SPDX-License-Identifier: Apache-2.0
"""Replies of Redis 7.2 that 7.0 does not give, written out.  A newer Redis has to give them too."""
import re

import pytest

from test_streams import is_old
from test_waiting import raw
from wire import Conn

# A command | its reply | that in RESP3, if it differs.  Lengths of strings are left out.  {n} is a
# map, ,x a double and NIL a null, each as the protocol has it; ANY is a number from 0 on.
STORIES = {
    "ranks": """
        ZADD z 1 a 2.5 b 3 c | :3
        ZRANK z a WITHSCORE | *2 :0 ,1
        ZREVRANK z b withscore | *2 :1 ,2.5
        ZRANK z none WITHSCORE | *-1 | _
        ZREVRANK none a WITHSCORE | *-1 | _
        ZRANK z a WITHSCORES | -ERR syntax error
        ZRANK z a WITHSCORE x | -ERR wrong number of arguments for 'zrank' command""",
    "scores": """
        ZADD z 0.1 a 9007199254740991 b 1e17 c 123456789012345678 d 1e22 e 1.5e300 f -1e-7 g | :7
        ZMSCORE z a b c d | *4 ,0.1 ,9007199254740991 ,100000000000000000 ,123456789012345680
        ZMSCORE z e f g | *3 ,1e+22 ,1.5e+300 ,-1e-7
        ZINCRBY z 0.2 a | ,0.30000000000000004""",
    "consumers": """
        XGROUP CREATE s g 0 MKSTREAM | +OK
        XGROUP CREATECONSUMER s g a | :1
        XGROUP CREATECONSUMER s g a | :0
        XINFO CONSUMERS s g | *1 {4} name a pending :0 idle ANY inactive :-1
        XREADGROUP GROUP g b STREAMS s > | *-1 | _
        XGROUP CREATECONSUMER s g b | :0
        XADD s 1 f v | 1-0
        XREADGROUP GROUP g b STREAMS s >
        XINFO CONSUMERS s g | *2 {4} name a pending :0 idle ANY inactive :-1 \
            {4} name b pending :1 idle ANY inactive ANY
        XINFO STREAM s FULL | {9} length :1 radix-tree-keys ANY radix-tree-nodes ANY \
            last-generated-id 1-0 max-deleted-entry-id 0-0 entries-added :1 \
            recorded-first-entry-id 1-0 entries *1 *2 1-0 *2 f v groups *1 {7} name g \
            last-delivered-id 1-0 entries-read :1 lag :0 pel-count :1 pending *1 *4 1-0 b ANY :1 \
            consumers *2 {5} name a seen-time ANY active-time :-1 pel-count :0 pending *0 \
            {5} name b seen-time ANY active-time ANY pel-count :1 pending *1 *3 1-0 ANY :1""",
    "lag": """
        XADD s 1 f v
        XADD s 2 f v
        XADD s 3 f v
        XADD s 4 f v
        XGROUP CREATE s g 0
        XINFO GROUPS s | *1 {6} name g consumers :0 pending :0 last-delivered-id 0-0 \
            entries-read NIL lag :4
        XREADGROUP GROUP g a COUNT 1 STREAMS s >
        XINFO GROUPS s | *1 {6} name g consumers :1 pending :1 last-delivered-id 1-0 \
            entries-read :1 lag :3
        XDEL s 3
        XINFO GROUPS s | *1 {6} name g consumers :1 pending :1 last-delivered-id 1-0 \
            entries-read :1 lag NIL
        XREADGROUP GROUP g a STREAMS s >
        XINFO GROUPS s | *1 {6} name g consumers :1 pending :3 last-delivered-id 4-0 \
            entries-read :4 lag :0
        XSETID s 2 | -ERR The ID specified in XSETID is smaller than current max_deleted_entry_id
        XREAD STREAMS s t 0 | -ERR Unbalanced 'xread' list of streams: for each stream key an ID \
            or '$' must be specified.""",
}


def pattern(word, resp):
    if word[0] == "{":
        word = f"*{2 * int(word[1:-1])}" if resp == 2 else "%" + word[1:-1]
    elif word == "NIL":
        word = "$-1" if resp == 2 else "_"
    elif resp == 2:
        word = word.removeprefix(",")
    return r":\d+" if word == "ANY" else re.escape(word)


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("story", STORIES)
def test_replies_are_those_of_redis_7_2(one, redis_port, story, resp):
    with one[0].conn(resp) as ours, Conn(redis_port, resp) as theirs:
        for c in [ours] if is_old(theirs) else [theirs, ours]:
            assert c("FLUSHALL") == "OK"
            for line in STORIES[story].strip().splitlines():
                command, *replies = line.split("|")
                got = re.sub(r"\$\d+\r\n", "", raw(c, *command.split()).decode())
                if replies:
                    words = replies[0 if resp == 2 else -1].split()
                    wanted = " ".join(pattern(word, resp) for word in words)
                    assert re.fullmatch(wanted, " ".join(got.split())), (command, c is ours)
