/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes one member of a MODE paxos shard. The input is a sequence of messages from two
 * other members, each preceded by a sender (u8) and a length (u8). The member writes and
 * reads between the messages. The member's invariants must hold whatever the messages
 * contain. */
#include <stdint.h>

#include "data/effect.h"
#include "mem_test_alloc.h"
#include "replication/paxos/paxos_state.h"
#include "replication/paxos/witness.h"

struct member {
    struct paxos *core;
    uint64_t last_index;
};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static enum paxos_log_result log_stamp(void *ctx, const struct paxos_stamp *s)
{
    struct member *m = ctx;

    paxos_on_logged(m->core, (struct log_index){++m->last_index}, s, s->ballot.number % 3 == 0);
    return PAXOS_LOG_OK;
}

static enum paxos_log_result log_write(void *ctx, const struct paxos_stamp *s, struct bytes payload,
                                       struct block *block)
{
    (void)block;
    return payload.len % 7 == 6 ? PAXOS_LOG_MALFORMED : log_stamp(ctx, s);
}

static enum paxos_log_result log_state(void *ctx, const struct paxos_stamp *s, struct bytes state)
{
    return state.len % 7 == 6 ? PAXOS_LOG_VALUE_MISSING : log_stamp(ctx, s);
}

static void put_known(void *ctx, uint32_t slot, struct buf *out)
{
    (void)ctx;
    buf_put_u32(out, slot);
}

static bool put_state(void *ctx, uint32_t slot, struct bytes known, struct buf *out)
{
    (void)ctx;
    (void)slot;
    buf_put(out, known.at, known.len);
    return known.len % 5 != 4;
}

static bool versions_match(void *ctx, uint32_t slot, struct bytes lookups)
{
    (void)ctx;
    return lookups.len % 2 == slot % 2;
}

static bool is_busy(void *ctx)
{
    (void)ctx;
    return false;
}

static uint64_t start_loading(void *ctx, enum paxos_data data, uint32_t slot, struct bytes body)
{
    const struct member *m = ctx;

    return (data + slot + body.len) % 4 == 3 ? m->last_index + 1 : 0;
}

/* A load ends with the next log entry. */
static bool is_loading(void *ctx, uint64_t id)
{
    const struct member *m = ctx;

    return m->last_index < id;
}

static const struct paxos_log member_log = {log_stamp, log_write,     log_state,
                                            put_known, put_state,     versions_match,
                                            is_busy,   start_loading, is_loading};

static void read_and_write_slot(struct member *m, uint32_t slot, struct instant now)
{
    paxos_ticket_release(m->core, paxos_confirm_read(m->core, slot, BYTES_OF("k"), now));
    if (!paxos_try_acquire(m->core, slot, now)) return;
    const struct paxos_stamp s = paxos_next_stamp(m->core, slot);
    (void)log_stamp(m, &s);
    /* Keep the ticket, so that the write can become in doubt. paxos_free() frees it. */
    (void)paxos_propose_write(m->core, &s, BYTES_OF("w"), NULL);
}

/* Returns the id of the comparison that continues the one with the id `id`. */
static uint64_t advance_comparison(struct member *m, uint64_t id, uint32_t slot, struct instant now)
{
    const enum paxos_comparison_state state = paxos_comparison_state(m->core, id);

    if (state == COMPARISON_AWAITS_READ) {
        paxos_comparison_add_slot(m->core, id, slot);
        paxos_comparison_confirm(m->core, id, true, now);
    }
    if (state == COMPARISON_PENDING || state == COMPARISON_AWAITS_READ) return id;
    paxos_comparison_free(m->core, id);
    return paxos_comparison_start(m->core, &(struct paxos_witnesses){0}, true, now);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct server_id ids[] = {{1}, {2}, {3}};
    struct mem mem = mem_for_test();
    struct member m = {.last_index = 0};
    const struct paxos_config config = {.mem = &mem,
                                        .self = ids[0],
                                        .resend_ns = 100,
                                        .backoff_ns = 1,
                                        .log = &member_log,
                                        .ctx = &m};
    struct instant now = {1};
    struct paxos_out out;
    uint64_t comparison = 0;
    uint8_t from, len;

    m.core = paxos_new(&config);
    paxos_set_log(m.core, 1, (struct log_index){1});
    paxos_set_members(m.core, 1, ids, 3, NULL, 0);
    paxos_on_peer_connected(m.core, ids[1]);
    paxos_on_peer_connected(m.core, ids[2]);
    struct cursor in = {data, data + size};
    while (get_u8(&in, &from) && get_u8(&in, &len)) {
        const size_t n = len < cursor_remaining(&in) ? len : cursor_remaining(&in);
        const struct bytes message = {in.at, n};
        in.at += n;
        now.ns += from;
        (void)paxos_receive(m.core, ids[1 + from % 2], message, NULL, now);
        read_and_write_slot(&m, from % 4, now);
        comparison = advance_comparison(&m, comparison, from % 4, now);
        paxos_begin_iteration(m.core, &(struct paxos_network){.has_turns = from < 128}, now);
        if (from % 8 != 0) paxos_on_durable(m.core, (struct log_index){m.last_index});
        paxos_end_iteration(m.core, now, &out);
        paxos_check_invariants(m.core);
    }
    paxos_free(m.core);
    check(mem.used == 0);
    return 0;
}
