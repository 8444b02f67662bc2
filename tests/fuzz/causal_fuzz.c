/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the MODE multi replication core of one site (a server's replica of a shard). The
 * input is a sequence of messages from other sites, each preceded by a sender and a
 * length. The site's invariants must hold whatever the messages contain. A stamp or
 * checkpoint that decodes must encode to the same bytes. */
#include <stdint.h>

#include "mem_test_alloc.h"
#include "replication/multi/causal_state.h"

enum { ENTRIES_MAX = 1000, N_SITES = 3 };

struct site {
    struct mem mem;
    struct causal *core;
    struct buf log[ENTRIES_MAX + 1];
    uint64_t last_index;
};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void log_add(struct site *s, struct bytes payload, const struct stamp *stamp)
{
    struct buf *e = &s->log[++s->last_index];

    *e = buf_new(&s->mem);
    buf_put(e, payload.at, payload.len);
    causal_on_logged(s->core, (struct log_index){s->last_index}, stamp);
}

static void put_payload(struct buf *out, const struct stamp *stamp)
{
    struct buf meta = buf_new(out->mem);

    stamp_encode(&meta, stamp);
    buf_put_u8(out, 0);
    buf_put_blob(out, buf_bytes(&meta));
    buf_free(&meta);
}

static bool on_deliver(void *ctx, const struct causal_entry *e)
{
    struct site *s = ctx;
    struct buf again = buf_new(&s->mem);

    if (s->last_index == ENTRIES_MAX) return false;
    put_payload(&again, &e->stamp);
    check(bytes_equal(buf_bytes(&again), (struct bytes){e->payload.at, again.len}));
    buf_free(&again);
    log_add(s, e->payload, &e->stamp);
    return true;
}

static enum causal_lookup_result entry_at(void *ctx, struct log_index index,
                                          struct causal_entry *out)
{
    const struct site *s = ctx;

    out->payload = buf_bytes(&s->log[index.v]);
    return CAUSAL_ENTRY_FOUND;
}

static void log_local_write(struct site *s, struct wall_time wall)
{
    struct buf payload = buf_new(&s->mem);
    struct stamp stamp;

    if (s->last_index == ENTRIES_MAX) return;
    causal_next_stamp(s->core, wall, &stamp);
    put_payload(&payload, &stamp);
    log_add(s, buf_bytes(&payload), &stamp);
    buf_free(&payload);
}

static void check_save_round_trip(struct site *s, const struct causal_config *config)
{
    struct buf saved = buf_new(&s->mem), again = buf_new(&s->mem);

    causal_save(s->core, &saved);
    struct causal *c = causal_new(config, buf_bytes(&saved), (struct log_index){s->last_index});
    check(c != NULL);
    causal_save(c, &again);
    check(bytes_equal(buf_bytes(&saved), buf_bytes(&again)));
    causal_free(c);
    buf_free(&saved);
    buf_free(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct server_id ids[N_SITES] = {{1}, {2}, {3}};
    struct site s = {.mem = mem_for_test()};
    const struct causal_config config = {
        .mem = &s.mem,
        .self = {1},
        .incarnation = 1,
        .status_interval_ns = NS_PER_SEC,
        .missing_timeout_ns = 100 * NS_PER_MS,
        .ack_interval_ns = 5 * NS_PER_MS,
        .resend_interval_ns = NS_PER_SEC,
        .clock_ahead_max_us = 1000000,
        .in_flight_bytes_max = 4096,
        .message_bytes_max = 1024,
        .span_entries_max = 2,
        .deliver = on_deliver,
        .entry_at = entry_at,
        .ctx = &s,
    };
    struct cursor in = {data, data + size};
    struct instant now = {NS_PER_SEC};
    struct wall_time wall = {1000};
    struct causal_out out;
    struct bytes body;
    uint8_t from;

    s.core = causal_new(&config, (struct bytes){0}, (struct log_index){0});
    causal_finish_recovery(s.core, now);
    causal_set_members(s.core, 1, ids, N_SITES, true);
    for (uint32_t i = 0; i < N_SITES; i++)
        causal_on_peer_connected(s.core, ids[i], now);
    while (get_u8(&in, &from) && get_blob(&in, &body)) {
        now.ns += 200 * NS_PER_MS;
        wall.ms += 200;
        const struct server_id peer = {from % 4u + 1};
        if (!causal_receive(s.core, peer, body, NULL, now, wall)) log_local_write(&s, wall);
        if (from & 4) causal_on_durable(s.core, (struct log_index){s.last_index});
        causal_end_iteration(s.core, now, wall, (from & 8) != 0, &out);
    }
    causal_on_durable(s.core, (struct log_index){s.last_index});
    check_save_round_trip(&s, &config);
    causal_free(s.core);
    for (uint64_t i = 1; i <= s.last_index; i++)
        buf_free(&s.log[i]);
    check(s.mem.used == 0);
    return 0;
}
