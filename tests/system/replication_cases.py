# SPDX-License-Identifier: Apache-2.0
"""Calls of every write command of Redis and Valkey, for test_replication_commands.py.

Each line is one case with keys of its own: `@` stands for the case's number. Commands are separated
by " ; ". A release that does not know a command or an option replies with an error, which is fine.
FAR and FARS are a time in the future, in milliseconds and in seconds. `sleep` waits for 30 ms.
"""

STREAM = ("xadd s@ 1-1 a 1 ; xadd s@ 2-1 a 2 ; xadd s@ 3-1 a 3 ; xadd s@ 4-1 a 4 ; "
          "xgroup create s@ g 0 ; xgroup create s@ h 0 ; "
          "xreadgroup group g c count 3 streams s@ > ; xreadgroup group h d count 2 streams s@ >")
SETS = "sadd a@ 1 2 3 x ; sadd b@ 2 3 4 y"
ZSETS = "zadd a@ 1 p 2 q 3 r 4.5 s ; zadd b@ 2 q 7 r 9 t"
LIST = "rpush a@ 3 1 2 5 4 1"
HASH = "hset h@ a 1 b 2 c 3 d 4"
GEO = "geoadd g@ 13.361389 38.115556 Palermo 15.087269 37.502669 Catania"
BITS = "set a@ abcdefgh ; set b@ 12345 ; set c@ zyxwvutsrq"

CASES = f"""
set a@ 1 ; set a@ 2 xx get ; set b@ 1 nx ; setnx c@ 1 ; getset c@ 2 ; append c@ x ; setrange c@ 9 y
set a@ 1 ex 900 ; set b@ 1 px 900000 ; set c@ 1 exat FARS ; set d@ 1 pxat FAR ; set d@ 2 keepttl
setex a@ 900 v ; psetex b@ 900000 v ; set c@ 1 ; set c@ 2 pxat 1 ; incr c@
set a@ 1 ; set a@ 2 ifeq 1 ; set b@ 1 ; set b@ 2 ifne 7 ; set c@ 2 ifdne 0123456789abcdef ex 900
set a@ 1 ; set a@ 2 ifeq 1 get px 900000 ; set b@ ifeq ; set b@ ex ifeq ifeq
mset a@ 1 b@ 2 c@ 3 ; msetnx d@ 1 e@ 2 ; del a@ x@ ; unlink b@ e@ ; getdel c@
msetex 2 a@ 1 b@ 2 ex 900 ; msetex 2 c@ 1 d@ 2 nx pxat FAR ; msetex 1 a@ 3 xx keepttl ; \
msetex 1 b@ 4
set a@ 1 ; msetex 2 a@ 1 b@ 2 pxat 1 ; incr a@ ; incr b@
mset a@ 1 b@ 1 c@ 1 d@ 1 ; delex a@ ; delex b@ ifeq 1 ; delex c@ ifne 1 ; delifeq d@ 1
incr a@ ; incrby a@ 7 ; decr a@ ; decrby a@ 2 ; incrbyfloat b@ 1.5 ; expire b@ 900 ; \
incrbyfloat b@ 1e3
increx a@ ; increx a@ byint 5 ex 900 ; increx b@ byfloat 1.5 ; increx a@ byint 1 ; increx c@ persist
mset a@ 1 b@ 1 c@ 1 ; getex a@ ex 900 ; getex b@ pxat FAR ; getex b@ persist ; getex c@ pxat 1
mset a@ 1 b@ 1 c@ 1 d@ 1 ; expire a@ 900 ; pexpire b@ 900000 ; expireat c@ FARS ; pexpireat d@ FAR
mset a@ 1 b@ 1 ; expire a@ 900 nx ; expire a@ 1000 gt ; expire b@ -1 ; set c@ 1 ex 900 ; persist c@
set a@ 1 px 10 ; sleep ; incr a@
set a@ 1 ex 900 ; rename a@ b@ ; {LIST} ; renamenx a@ c@ ; copy c@ d@ ; copy b@ d@ replace
{HASH} ; move h@ 1 ; {LIST} ; copy a@ b@ db 2 ; select 2 ; rpush b@ 7 ; move b@ 0 ; select 0
{ZSETS} ; restore c@ 0 DUMP:a@ ; restore d@ 900000 DUMP:b@ ; restore a@ FAR DUMP:b@ replace absttl
set a@ hello ; restore b@ 0 DUMP:a@ idletime 5 ; restore-asking c@ 900000 DUMP:a@
{STREAM} ; restore t@ 0 DUMP:s@
setbit a@ 100 1 ; bitfield a@ set u8 0 200 overflow sat incrby i5 9 100 get u4 0
{BITS} ; bitop and d@ a@ b@ ; bitop or e@ a@ c@ ; bitop xor f@ a@ b@ c@ ; bitop not g@ b@
{BITS} ; bitop diff d@ a@ b@ c@ ; bitop diff1 e@ a@ b@ c@ ; bitop andor f@ b@ a@ c@
{BITS} ; bitop one d@ a@ b@ c@ x@ ; bitop one a@ a@ b@ ; bitop diff c@ x@ y@ ; bitop one e@ b@
pfadd a@ 1 2 3 ; pfadd b@ 3 4 ; pfcount a@ ; pfmerge c@ a@ b@ ; pfcount a@ b@ ; pfadd d@
pfadd a@ 1 2 3 ; pfdebug todense a@ ; pfadd a@ 4
{LIST} ; lpush a@ 0 ; lpushx a@ 9 ; rpushx a@ 8 ; lpop a@ ; rpop a@ 2 ; lset a@ 0 z ; lrem a@ 1 1
{LIST} ; linsert a@ before 2 k ; ltrim a@ 1 -2 ; rpoplpush a@ b@ ; lmove a@ b@ left right
{LIST} ; blpop x@ a@ 1 ; brpop a@ 1 ; brpoplpush a@ b@ 1 ; blmove a@ b@ left left 1
{LIST} ; lmpop 2 x@ a@ left count 2 ; blmpop 1 2 x@ a@ right count 2
{LIST} ; sort a@ desc limit 0 4 store b@ ; sadd c@ z y x ; sort c@ alpha store d@
{SETS} ; srem a@ 1 ; smove a@ b@ x ; spop b@ ; spop b@ 2 ; spop a@ 9
{SETS} ; sinterstore c@ a@ b@ ; sunionstore d@ a@ b@ ; sdiffstore e@ a@ b@
{ZSETS} ; zincrby a@ 0.1 p ; zadd a@ gt ch 9 q ; zadd a@ incr 1 r ; zrem a@ s ; zpopmin b@ ; \
zpopmax b@
{ZSETS} ; bzpopmin a@ 1 ; bzpopmax x@ a@ 1 ; zmpop 1 b@ min ; bzmpop 1 1 b@ max count 1
{ZSETS} ; zremrangebyrank a@ 0 0 ; zremrangebyscore a@ 4 5 ; zremrangebylex b@ [t +
{ZSETS} ; zunionstore c@ 2 a@ b@ weights 2 3 ; zinterstore d@ 2 a@ b@ aggregate max
{ZSETS} ; zdiffstore c@ 2 a@ b@ ; zrangestore d@ a@ 1 2
{GEO} ; geosearchstore a@ g@ fromlonlat 15 37 byradius 200 km ; georadius g@ 15 37 100 km store b@
{GEO} ; georadiusbymember g@ Palermo 200 km store a@
{HASH} ; hmset h@ e 5 ; hsetnx h@ f 6 ; hdel h@ a ; hincrby h@ b 5 ; hincrbyfloat h@ c 0.5
{HASH} ; hexpire h@ 900 fields 2 a x ; hpexpire h@ 900000 nx fields 1 b ; \
hexpireat h@ FARS fields 1 c
{HASH} ; hpexpireat h@ FAR fields 3 a b c ; hpersist h@ fields 1 a ; hincrbyfloat h@ b 0.5
{HASH} ; hexpire h@ 0 fields 1 a ; hpexpire h@ 10 fields 1 b ; sleep ; hincrby h@ b 1
{HASH} ; hgetdel h@ fields 1 a ; hgetex h@ ex 900 fields 2 b c ; hgetex h@ persist fields 1 c
{HASH} ; hsetex h@ fxx ex 900 fields 1 a 9 ; hsetex h@ keepttl fields 1 a 8 ; \
hsetex h@ fnx fields 1 z 1
hsetex h@ nx pxat FAR fields 1 a 1 ; hsetex h@ xx fields 1 b 2 ; hsetex h@ pxat 1 fields 1 b 3
{HASH} ; hexpire h@ 900 fields 1 a ; rename h@ i@ ; restore j@ 0 DUMP:i@
{HASH} ; hexpire h@ 900 fields 1 a nx ; hsetex h@ fields 1 b 1 ex 900 ; hgetex h@ fields 1 c ex 900
xadd s@ * a 1 ; xadd s@ * a 2 ; xadd s@ maxlen 2 * a 3 ; xadd t@ nomkstream * a 1 ; xadd u@ 5-* a 1
{STREAM} ; xadd s@ maxlen ~ 1 5-1 a 5 ; xtrim s@ minid 2 ; xdel s@ 3-1 ; xack s@ g 1-1
{STREAM} ; xtrim s@ maxlen ~ 0 limit 1000 ; xadd s@ minid ~ 3 limit 10 9-1 a 1
{STREAM} ; xclaim s@ g e 0 1-1 2-1 ; xautoclaim s@ h e 0 0 count 1 ; xgroup createconsumer s@ g f
{STREAM} ; xdel s@ 1-1 ; xautoclaim s@ g e 0 0 ; xclaim s@ h d 0 1-1 ; xgroup delconsumer s@ h d
{STREAM} ; xgroup setid s@ g 1-1 ; xgroup destroy s@ h ; xsetid s@ 9-9 ; \
xgroup create t@ g $ mkstream
{STREAM} ; xreadgroup group g n noack streams s@ >
{STREAM} ; xsetid s@ 9-9 entriesadded 20 maxdeletedid 0-5 ; xgroup create s@ i 2-1 entriesread 2
{STREAM} ; xdelex s@ ids 1 1-1 ; xdelex s@ keepref ids 1 4-1
{STREAM} ; xdelex s@ delref ids 2 1-1 3-1
{STREAM} ; xack s@ g 1-1 2-1 ; xack s@ h 1-1 ; xdelex s@ acked ids 4 1-1 2-1 3-1 4-1
{STREAM} ; xackdel s@ g ids 1 1-1 ; xackdel s@ g delref ids 2 2-1 4-1
{STREAM} ; xack s@ h 1-1 ; xackdel s@ g acked ids 3 1-1 2-1 3-1
{STREAM} ; xadd s@ keepref maxlen 4 5-1 a 5 ; xtrim s@ maxlen 3 keepref
{STREAM} ; xadd s@ delref maxlen 4 5-1 a 5 ; xtrim s@ minid 3 delref
{STREAM} ; xack s@ g 1-1 3-1 ; xack s@ h 1-1 ; xtrim s@ maxlen 1 acked ; \
xadd s@ acked maxlen 1 6-1 a 1
{STREAM} ; xack s@ g 2-1 ; xack s@ h 2-1 ; xtrim s@ minid 4 acked ; xadd s@ 5-1 a 5
xadd s@ idmp p 1 * a 1 ; xadd s@ idmp p 1 * a 1 ; xadd s@ idmpauto p * a 2 ; \
xcfgset s@ idmp-duration 50
{STREAM} ; xidmprecord s@ p 1 1-1 ; xreadgroup group g e claim 0 streams s@ >
multi ; incr a@ ; select 3 ; lpush b@ 1 ; select 0 ; incr a@ ; exec
eval redis.call('incr',KEYS[1]);redis.call('set',KEYS[2],math.random(99),'ex',900) 2 a@ b@
{ZSETS} ; zunionstore c@ 2 a@ b@ aggregate count ; zinterstore d@ 2 a@ b@ aggregate count
{GEO} ; geosearchstore a@ g@ bypolygon 4 12 37 14 37 14 39 12 39
publish news hello ; spublish news hello
""".strip().splitlines()

# The last command of each case has no equivalent in sennit.
REFUSED = [
    f"{STREAM} ; xnack s@ g fail ids 1 1-1",
    "arset a@ 0 x",
    "vadd a@ values 2 1 1 x",
]

# Write commands without a case.
WITHOUT_CASE = set(" ".join([
    # test_flushes_swaps_functions_and_messages has these.
    "flushall flushdb swapdb function|load function|delete function|flush function|restore",
    "migrate",  # It is replicated as DEL.
    "trimslots cluster|flushslot",  # These move hash slots, which stops an import.
    "armset arring ardel arinsert arseek ardelrange vsetattr vrem",  # sennit lacks the types.
]).split())
