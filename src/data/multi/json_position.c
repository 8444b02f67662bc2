/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the positions of new JSON array elements. See json_position.h. */
#include "data/multi/json_position.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "data/multi/list_position.h"

enum {
    ID_BYTES = 6,
    STORED_ID_BYTES = 3, /* Two stored runs with the same id only interleave. */
    STORED_HASH_BYTES = 4,
    HISTORY_BYTES = 6,
    SINGLE_MARK = 0xfd,
    NUMBERED_MARK = 0xfe,
    NUMBER_BYTES = 4,
    NUMBERED_ID_BYTES = 3,
    SERVER_BYTES = 2,
    SERVERS_BYTES = 4 * SERVER_BYTES,
    /* These offsets count from the end of a position. */
    HISTORY_OFFSET = 1 + HISTORY_BYTES,
    INDEX_OFFSET = HISTORY_OFFSET + 1,
    SERVERS_OFFSET = INDEX_OFFSET + SERVERS_BYTES,
    NUMBER_OFFSET = SERVERS_OFFSET + NUMBERED_ID_BYTES + NUMBER_BYTES,
    /* A history has this many bits for each gap. Further gaps of a long run count as the last. */
    SINGLE_GAP_BITS = 1,
    NUMBERED_GAP_BITS = 4,
    GAP_MAX = (1 << NUMBERED_GAP_BITS) - 1,
};

static void put_big_endian(struct buf *out, uint64_t number, size_t n_bytes)
{
    uint8_t bytes[sizeof number];

    store_u64be(bytes, number);
    buf_put(out, bytes + sizeof bytes - n_bytes, n_bytes);
}

static uint64_t load_from_end(struct bytes position, size_t offset, size_t n_bytes)
{
    uint64_t number = 0;

    for (size_t i = 0; i < n_bytes; i++)
        number = number << 8 | position.at[position.len - offset + i];
    return number;
}

static bool has_mark(struct bytes position, uint8_t mark)
{
    return position.len > (mark == NUMBERED_MARK ? NUMBER_OFFSET : HISTORY_OFFSET) &&
           position.at[position.len - 1] == mark;
}

/* The numbers of two numbered positions that have the same bytes before them. */
struct number_gap {
    struct bytes start;
    uint64_t low, high;
};

static bool find_number_gap(struct json_gap g, struct number_gap *out)
{
    if (g.low.len != g.high.len || !has_mark(g.low, NUMBERED_MARK) ||
        !has_mark(g.high, NUMBERED_MARK))
        return false;
    *out = (struct number_gap){{g.low.at, g.low.len - NUMBER_OFFSET},
                               load_from_end(g.low, NUMBER_OFFSET, NUMBER_BYTES),
                               load_from_end(g.high, NUMBER_OFFSET, NUMBER_BYTES)};
    return memcmp(g.low.at, g.high.at, out->start.len) == 0 && out->low < out->high;
}

static struct json_run new_run(struct json_gap g)
{
    struct json_run run = {.start = buf_new(g.mem)};

    buf_put(&run.start, g.children_start.at, g.children_start.len);
    return run;
}

static void put_prefix_between(struct buf *out, struct json_gap g)
{
    struct buf from = buf_new(out->mem), to = from, between = from;
    struct number_gap numbers;

    /* The extra first byte gives the ends of the array a position. */
    buf_put_u8(&from, 0);
    buf_put(&from, g.low.at, g.low.len);
    buf_put_u8(&to, g.high.len == 0);
    if (find_number_gap(g, &numbers)) {
        /* Stay before all numbers that another server may be using concurrently. */
        buf_put(&to, numbers.start.at, numbers.start.len);
        put_big_endian(&to, numbers.low + 1, NUMBER_BYTES);
    } else {
        buf_put(&to, g.high.at, g.high.len);
    }
    list_position_between(buf_bytes(&from), buf_bytes(&to), &between);
    buf_put(out, between.at + 1, between.len - 1);
    buf_free(&from);
    buf_free(&to);
    buf_free(&between);
}

/* ---- Plain and stored runs ---- */

static void put_id(struct buf *out, struct json_gap g, uint64_t seed)
{
    uint8_t id[sizeof seed];

    store_u64le(id, hash64_seed(g.children_start, seed));
    id[0] |= 1; /* A position must not end with zeros only, or nothing would sort before it. */
    buf_put(out, id, ID_BYTES);
}

static uint32_t bytes_for(uint64_t index)
{
    uint32_t n = 1;

    while (n < sizeof index && index >> 8 * n > 0)
        n++;
    return n;
}

struct json_run json_run_begin_stored(struct json_gap gap)
{
    struct json_run run = new_run(gap);

    put_prefix_between(&run.start, gap);
    return run;
}

struct json_run json_run_begin(struct json_gap gap, uint64_t count, uint64_t seed)
{
    struct json_run run = json_run_begin_stored(gap);

    put_id(&run.start, gap, seed);
    run.index_bytes = bytes_for(count - 1);
    return run;
}

void json_run_set_stored_key(struct buf *key, struct json_run *run, uint64_t index,
                             uint64_t fingerprint)
{
    enum { SHORT_INDEXES = 0xf0, MARK_BIT = 0x80 };

    if (index == 0) put_big_endian(&run->start, fingerprint >> 40 | 1, STORED_ID_BYTES);
    buf_set(key, buf_bytes(&run->start));
    if (index >= SHORT_INDEXES) buf_put_u8(key, (uint8_t)(SHORT_INDEXES + bytes_for(index)));
    put_big_endian(key, index, bytes_for(index));
    /* The last byte is neither 0 nor a mark. */
    put_big_endian(key, (fingerprint & ~(uint64_t)MARK_BIT) | 1, STORED_HASH_BYTES);
}

/* ---- Nested runs ---- */

static uint64_t history_of(struct bytes position, uint8_t mark)
{
    return has_mark(position, mark) ? load_from_end(position, HISTORY_OFFSET, HISTORY_BYTES) : 0;
}

/* Returns the history of the deeper neighbour, with the gap `g` added in the lowest bits. */
static uint64_t extend_history(struct json_gap g, uint8_t mark, uint32_t gap_bits)
{
    const uint64_t low = history_of(g.low, mark), high = history_of(g.high, mark);
    const bool follows_low = !has_mark(g.high, mark) ||
                             (has_mark(g.low, mark) &&
                              (uint16_t)((low >> 32) - (high >> 32)) <= INT16_MAX);
    const uint64_t last = follows_low ? low : high;
    uint64_t gap = follows_low;

    if (follows_low && mark == NUMBERED_MARK && has_mark(g.low, mark))
        gap = min_u64(1 + load_from_end(g.low, INDEX_OFFSET, 1), GAP_MAX);
    return ((last >> 32) + 1) << 32 | (uint32_t)(last << gap_bits | gap);
}

/* Returns the shortest period in which the gaps of a history repeat, or 0 if there is none. Sets
 * *due to the gap that comes next in that period. */
static uint32_t find_period(uint64_t history, uint32_t gap_bits, uint32_t *due)
{
    const uint32_t gaps = (uint32_t)history;

    for (uint32_t bits = gap_bits; bits <= 16; bits += gap_bits) {
        *due = (gaps >> (bits - gap_bits)) % (1U << gap_bits);
        if (gaps >> bits == (gaps & UINT32_MAX >> bits)) return bits / gap_bits;
    }
    return 0;
}

static struct json_run begin_single(struct json_gap g, uint64_t seed)
{
    const uint64_t history = extend_history(g, SINGLE_MARK, SINGLE_GAP_BITS);
    struct json_run run = new_run(g);
    struct number_gap numbers;
    uint32_t due = 0;

    /* list_position_between() handles a period of 1. */
    if (find_period(history, SINGLE_GAP_BITS, &due) > 1 && !find_number_gap(g, &numbers)) {
        struct buf prefix = buf_new(g.mem);

        list_position_near(g.low, g.high, due != 0, &prefix);
        buf_put(&run.start, prefix.at, prefix.len);
        buf_free(&prefix);
    } else {
        put_prefix_between(&run.start, g);
    }
    put_id(&run.start, g, seed);
    put_big_endian(&run.start, history, HISTORY_BYTES);
    buf_put_u8(&run.start, SINGLE_MARK);
    return run;
}

/* Returns the server whose turn is next. The lowest 16 bits of `servers` are the latest one. */
static uint16_t next_server(uint64_t servers)
{
    for (uint64_t rest = servers; rest >> 16 != 0; rest >>= 16)
        if ((uint16_t)(rest >> 16) == (uint16_t)servers) return (uint16_t)rest;
    return (uint16_t)servers;
}

/* Gives almost all numbers to the gap that is due, or else to the gaps inside the run. */
static void spread_numbers(struct json_run *run, struct number_gap numbers, uint64_t count)
{
    enum { GAP_PER_MARGIN = 4096 };
    const uint64_t size = numbers.high - numbers.low;
    uint32_t due = 0;

    if (find_period(run->history, NUMBERED_GAP_BITS, &due) > 0 && due < GAP_MAX && due <= count) {
        run->step = 1 + size / GAP_PER_MARGIN / count;
        run->first = numbers.low + run->step;
        run->jump_at = due;
        run->jump = size - (count + 1) * run->step;
        return;
    }
    const uint64_t margin = 1 + size / GAP_PER_MARGIN;
    run->first = numbers.low + margin;
    run->step = (size - 2 * margin) / (count - 1);
    check(run->step > 0);
}

struct json_run json_run_begin_nested(struct json_gap gap, uint64_t count, uint64_t seed,
                                      uint16_t server)
{
    if (count == 1) return begin_single(gap, seed);
    const uint64_t servers = has_mark(gap.low, NUMBERED_MARK)
                                 ? load_from_end(gap.low, SERVERS_OFFSET, SERVERS_BYTES)
                                 : 0;
    struct json_run run = new_run(gap);
    struct number_gap numbers;

    run.id = hash64_seed(gap.children_start, seed);
    run.servers = servers << 16 | server;
    run.history = extend_history(gap, NUMBERED_MARK, NUMBERED_GAP_BITS);
    if (find_number_gap(gap, &numbers) && numbers.high - numbers.low > 2 * count &&
        next_server(servers) == server) {
        buf_put(&run.start, numbers.start.at, numbers.start.len);
    } else {
        put_prefix_between(&run.start, gap);
        put_big_endian(&run.start, server, SERVER_BYTES);
        numbers = (struct number_gap){.high = UINT32_MAX};
    }
    spread_numbers(&run, numbers, count);
    return run;
}

void json_run_set_key(struct buf *key, const struct json_run *run, uint64_t index)
{
    buf_set(key, buf_bytes(&run->start));
    if (run->step == 0) {
        put_big_endian(key, index, run->index_bytes);
        return;
    }
    put_big_endian(key, run->first + index * run->step + (index >= run->jump_at ? run->jump : 0),
                   NUMBER_BYTES);
    put_big_endian(key, run->id, NUMBERED_ID_BYTES);
    put_big_endian(key, run->servers, SERVERS_BYTES);
    buf_put_u8(key, (uint8_t)min_u64(index, GAP_MAX));
    put_big_endian(key, run->history, HISTORY_BYTES);
    buf_put_u8(key, NUMBERED_MARK);
}
