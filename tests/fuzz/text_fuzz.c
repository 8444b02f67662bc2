/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the small parsers of the texts that clients send. The first input byte selects the
 * parser from the array `parsers`. */
#include <float.h>
#include <math.h>

#include "base/glob/glob.h"
#include "base/hex.h"
#include "base/text.h"
#include "base/utf8.h"
#include "data/float80.h"
#include "data/number.h"
#include "feed/id.h"
#include "mem_test_alloc.h"
#include "meta/pattern.h"
#include "meta/record.h"
#include "shard/multi/replication/site_feed_cursor.h"
#include "shard/paxos/feed_cursor.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* The input is a pattern, a newline and a key. Both matchers must agree, and a matching key
 * must have the prefix and the hash slot that are derived from the pattern. */
static void fuzz_glob(struct mem *mem, struct bytes in)
{
    const uint8_t *newline = memchr(in.at, '\n', in.len);
    if (newline == NULL) return;

    const struct bytes pattern = {in.at, (size_t)(newline - in.at)};
    const struct bytes key = {newline + 1, in.len - pattern.len - 1};
    struct glob g = glob_compile(mem, pattern);
    const bool matches = glob_matches_text(&g, key);
    struct key_pattern derived;

    glob_free(&g);
    check(matches == glob_match(pattern, key));
    key_pattern_parse(&derived, pattern);
    if (!matches) return;
    check(key.len >= derived.prefix_len && memcmp(key.at, derived.prefix, derived.prefix_len) == 0);
    check(!derived.is_literal || key.len == derived.prefix_len);
    check(!derived.has_slot || derived.slot == key_slot(key));
}

/* The input is the options of KEYSPACE CREATE, one word on each line. Accepted options must
 * be the same after they are stored and read. */
static void fuzz_keyspace_options(struct mem *mem, struct bytes in)
{
    struct buf why = buf_new(mem), stored = buf_new(mem), again = buf_new(mem);
    struct meta_keyspace k = {.id = 2, .state = KEYSPACE_ACTIVE, .name = {1, "k"}}, read;
    struct bytes words[64];
    uint32_t n = 0;

    for (size_t from = 0, i = 0; i < in.len && n < 64; i++) {
        if (in.at[i] != '\n') continue;
        words[n++] = (struct bytes){in.at + from, i - from};
        from = i + 1;
    }
    k.policy = policy_default(MODE_RAFT);
    if (policy_parse(&k.policy, true, words, n, &why)) {
        record_keyspace_encode(&stored, &k);
        check(record_keyspace_decode(buf_bytes(&stored), &read));
        stored.len = 0;
        policy_print(&stored, &k.policy);
        policy_print(&again, &read.policy);
        check(bytes_equal(buf_bytes(&stored), buf_bytes(&again)));
    } else {
        check(why.len > 0);
    }
    buf_free(&why);
    buf_free(&stored);
    buf_free(&again);
}

static void check_multi_cursor(struct mem *mem, struct bytes id)
{
    struct site_feed_cursor c = site_feed_cursor_new(mem);
    struct buf again = buf_new(mem);

    if (site_feed_cursor_parse(id, (struct group_id){1}, &c)) {
        site_feed_cursor_format(&again, &c, (struct group_id){1});
        check(bytes_equal(buf_bytes(&again), id));
    }
    site_feed_cursor_free(&c);
    buf_free(&again);
}

/* The input is a feed id of MODE multi. It is also read as u8 count, and the bytes of a
 * cursor without their checksum. An accepted id must print the same. */
static void fuzz_multi_cursor(struct mem *mem, struct bytes in)
{
    struct buf body = buf_new(mem), id = buf_new(mem);

    check_multi_cursor(mem, in);
    if (in.len == 0) return;
    buf_put(&body, in.at + 1, in.len - 1);
    buf_put_u32(&body, (uint32_t)hash64_seed(buf_bytes(&body), 1));
    buf_putf(&id, "%u-1", in.at[0]);
    for (size_t i = 0; i + 1 < body.len; i += 2)
        buf_putf(&id, "%05u", load_u16le(body.at + i));
    if (body.len % 2 == 1) buf_putf(&id, "%03u", body.at[body.len - 1]);
    check_multi_cursor(mem, buf_bytes(&id));
    buf_free(&body);
    buf_free(&id);
}

static void check_paxos_cursor(struct mem *mem, struct bytes id)
{
    struct buf again = buf_new(mem);
    struct paxos_feed_cursor c;

    if (!paxos_feed_cursor_parse(mem, id, (struct group_id){1}, &c)) return;
    check(c.time_ms >= 0 && c.witnesses.n > 0 && c.witnesses.n <= PAXOS_MEMBERS_MAX);
    paxos_feed_cursor_format(&again, &c, (struct group_id){1});
    check(bytes_equal(buf_bytes(&again), id));
    buf_free(&again);
}

/* Works like fuzz_multi_cursor(), for MODE paxos. */
static void fuzz_paxos_cursor(struct mem *mem, struct bytes in)
{
    struct buf body = buf_new(mem), id = buf_new(mem);

    check_paxos_cursor(mem, in);
    if (in.len == 0) return;
    buf_put(&body, in.at + 1, in.len - 1);
    buf_put_u32(&body, (uint32_t)hash64_seed(buf_bytes(&body), 1));
    buf_putf(&id, "%u-2", in.at[0]);
    for (size_t i = 0; i < body.len; i++)
        buf_putf(&id, "%03u", body.at[i]);
    check_paxos_cursor(mem, buf_bytes(&id));
    buf_free(&body);
    buf_free(&id);
}

/* Integers, feed ids and hexadecimal texts must survive printing. The portable parser of
 * floating-point numbers must agree with the C library on x86-64. */
static void fuzz_numbers(struct mem *mem, struct bytes in)
{
    struct buf raw = buf_new(mem), hex = buf_new(mem);
    char text[FEED_ID_MAX];
    struct feed_id id, again;
    struct float80 portable;
    long double number;
    int64_t integer;

    if (parse_i64(in, &integer))
        check(bytes_equal((struct bytes){(uint8_t *)text, format_i64(text, integer)}, in));
    if (feed_id_parse(in, &id))
        check(feed_id_parse(feed_id_format(id, text), &again) && again.term.v == id.term.v &&
              again.index.v == id.index.v);
    if (hex_decode(in, &raw)) {
        hex_encode(&hex, buf_bytes(&raw));
        check(bytes_equal(buf_bytes(&hex), in));
    }
    if (number_parse_long_double(in, &number) && isfinite(number) && float80_parse(in, &portable))
        check(LDBL_MANT_DIG != 64 || !isnormal(number) ||
              float80_to_long_double(portable) == number);
    buf_free(&raw);
    buf_free(&hex);
}

/* Any text must become printable, in whatever parts it is escaped. */
static void fuzz_escape(struct mem *mem, struct bytes in)
{
    char part[2 * UTF8_ESCAPE_BYTES];

    (void)mem;
    while (in.len > 0) {
        const size_t len = utf8_escape(&in, part, sizeof part);
        check(len > 0 && utf8_is_printable((struct bytes){(uint8_t *)part, len}));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const parsers[])(struct mem *, struct bytes) = {
        fuzz_glob,    fuzz_keyspace_options, fuzz_multi_cursor,
        fuzz_numbers, fuzz_escape,           fuzz_paxos_cursor};
    struct mem mem = mem_for_test();

    if (size == 0 || data[0] >= sizeof parsers / sizeof *parsers) return 0;
    parsers[data[0]](&mem, (struct bytes){data + 1, size - 1});
    check(mem.used == 0);
    return 0;
}
