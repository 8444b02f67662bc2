/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the three-site test fixture of rig.h. */
#include "rig.h"

#include <stdlib.h>

#include "mem_test_alloc.h"

static void log_add(struct rig_site *s, struct bytes payload, struct block *block)
{
    check(s->last + 1 < RIG_LOG_MAX);
    s->log[++s->last] = (struct rig_entry){payload, block};
}

static bool take(void *ctx, const struct causal_entry *e)
{
    struct rig_site *s = ctx;
    struct buf copy = buf_new(&s->rig->mem);

    if (s->refuses) return false;
    s->taken++;
    if (e->block != NULL) {
        log_add(s, e->payload, block_ref(e->block));
    } else {
        buf_put(&copy, e->payload.at, e->payload.len);
        struct block *block = block_from_buf(&copy);
        log_add(s, buf_bytes(&block->bytes), block);
    }
    causal_on_logged(s->core, (struct log_index){s->last}, &e->stamp);
    return true;
}

static enum causal_lookup_result entry_at(void *ctx, struct log_index index,
                                          struct causal_entry *out)
{
    const struct rig_site *s = ctx;

    check(index.v > 0 && index.v <= s->last);
    if (index.v < s->memory) return CAUSAL_ENTRY_ON_DISK;
    if (s->log[index.v].block == NULL) return CAUSAL_ENTRY_LOCAL;
    out->block = s->log[index.v].block;
    out->payload = s->log[index.v].payload;
    return CAUSAL_ENTRY_FOUND;
}

static void start(struct rig *r, uint32_t site, struct bytes saved, uint64_t base)
{
    const struct server_id ids[] = {{1}, {2}, {3}};
    struct rig_site *s = &r->sites[site];
    struct version_vector grew = version_vector_new(&r->mem);
    struct stamp stamp;

    r->config.self.v = site;
    r->config.incarnation++;
    r->config.ctx = s;
    s->core = causal_new(&r->config, saved, (struct log_index){base});
    check(s->core != NULL);
    for (uint64_t i = base + 1; i <= s->last; i++) {
        if (s->log[i].block == NULL) continue;
        const bool is_whole = causal_decode_entry_stamp(s->log[i].payload, &grew, &stamp);
        check(is_whole);
        causal_on_logged(s->core, (struct log_index){i}, &stamp);
    }
    version_vector_free(&grew);
    causal_finish_recovery(s->core, r->now);
    causal_set_members(s->core, 1, ids, RIG_SITES, true);
    for (uint32_t i = 1; i <= RIG_SITES; i++)
        causal_on_peer_connected(s->core, (struct server_id){i}, r->now);
}

struct rig *rig_new(void)
{
    struct rig *r = calloc(1, sizeof *r);

    r->mem = mem_for_test();
    r->now.ns = NS_PER_SEC;
    r->wall.ms = 1000000;
    r->config = (struct causal_config){
        .mem = &r->mem,
        .incarnation = 100,
        .status_interval_ns = NS_PER_SEC,
        .missing_timeout_ns = 100 * NS_PER_MS,
        .ack_interval_ns = 5 * NS_PER_MS,
        .resend_interval_ns = NS_PER_SEC,
        .clock_ahead_max_us = 1000000,
        .in_flight_bytes_max = 1 << 20,
        .message_bytes_max = 64 << 10,
        .span_entries_max = 16,
        .deliver = take,
        .entry_at = entry_at,
    };
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        r->sites[i].rig = r;
        start(r, i, (struct bytes){0}, 0);
    }
    rig_carry(r);
    return r;
}

void rig_free(struct rig *r)
{
    while (r->n_wire > 0)
        buf_free(&r->wire[--r->n_wire].bytes);
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        causal_free(r->sites[i].core);
        for (uint64_t k = 1; k <= r->sites[i].last; k++)
            block_unref(r->sites[i].log[k].block);
    }
    check(r->mem.used == 0);
    free(r);
}

void rig_restart(struct rig *r, uint32_t site, bool saves)
{
    struct rig_site *s = &r->sites[site];
    struct buf saved = buf_new(&r->mem);

    if (saves) causal_save(s->core, &saved);
    causal_free(s->core);
    start(r, site, buf_bytes(&saved), saves ? s->last : 0);
    buf_free(&saved);
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        if (i == site) continue;
        causal_on_peer_disconnected(r->sites[i].core, (struct server_id){site}, r->now);
        causal_on_peer_connected(r->sites[i].core, (struct server_id){site}, r->now);
    }
}

struct dot rig_write(struct rig *r, uint32_t site, size_t bytes)
{
    struct rig_site *s = &r->sites[site];
    struct buf meta = buf_new(&r->mem), payload = buf_new(&r->mem);
    struct stamp stamp;

    causal_next_stamp(s->core, r->wall, &stamp);
    stamp_encode(&meta, &stamp);
    buf_put_u8(&payload, 0);
    buf_put_blob(&payload, buf_bytes(&meta));
    memset(buf_extend(&payload, bytes), 'x', bytes);
    buf_free(&meta);
    struct block *block = block_from_buf(&payload);
    log_add(s, buf_bytes(&block->bytes), block);
    causal_on_logged(s->core, (struct log_index){s->last}, &stamp);
    if (!s->is_sync_stalled) causal_on_durable(s->core, (struct log_index){s->last});
    return stamp.dot;
}

static void post(struct rig *r, uint32_t from, const struct causal_msg *m)
{
    struct rig_packet p = {from, m->to.v, buf_new(&r->mem), m->external.block != NULL};

    if (r->deaf[from][m->to.v]) return;
    check(r->n_wire < RIG_WIRE_MAX);
    buf_put(&p.bytes, m->body.at, m->body.len);
    if (p.is_far) {
        check(m->external.insert_offset == m->body.len);
        buf_put(&p.bytes, m->external.block->bytes.at + m->external.block_offset, m->external.len);
    }
    r->wire[r->n_wire++] = p;
}

const struct causal_out *rig_turn(struct rig *r, uint32_t site)
{
    struct rig_site *s = &r->sites[site];

    if (!s->is_sync_stalled) causal_on_durable(s->core, (struct log_index){s->last});
    causal_end_iteration(s->core, r->now, r->wall, r->forgets, &s->out);
    for (uint32_t i = 0; i < s->out.n_msgs; i++)
        post(r, site, &s->out.msgs[i]);
    if (s->out.load_wanted) {
        s->loads++;
        s->memory = 0;
        causal_on_entries_loaded(s->core, true);
        s->out.wake_at = r->now;
    }
    return &s->out;
}

void rig_deliver(struct rig *r)
{
    struct rig_packet p = r->wire[0];
    struct rig_site *s = &r->sites[p.to];

    r->n_wire--;
    memmove(r->wire, r->wire + 1, r->n_wire * sizeof *r->wire);
    struct block *block = block_from_buf(&p.bytes);
    const bool is_whole = causal_receive(s->core, (struct server_id){p.from},
                                         buf_bytes(&block->bytes), block, r->now, r->wall);
    check(is_whole);
    block_unref(block);
}

void rig_carry(struct rig *r)
{
    do {
        while (r->n_wire > 0)
            rig_deliver(r);
        for (uint32_t i = 1; i <= RIG_SITES; i++)
            rig_turn(r, i);
    } while (r->n_wire > 0);
}

void rig_pass(struct rig *r, uint64_t ns)
{
    const uint64_t end = r->now.ns + ns;

    for (rig_carry(r); r->now.ns < end; rig_carry(r)) {
        uint64_t next = end;
        for (uint32_t i = 1; i <= RIG_SITES; i++) {
            const uint64_t wake = r->sites[i].out.wake_at.ns;
            if (wake != 0 && wake < next) next = wake;
        }
        r->wall.ms += (int64_t)((next - r->now.ns) / NS_PER_MS);
        r->now.ns = next;
    }
}

bool rig_says(const struct rig *r, uint32_t from, uint32_t to, enum causal_msg_kind kind)
{
    for (uint32_t i = 0; i < r->n_wire; i++)
        if (r->wire[i].from == from && r->wire[i].to == to && r->wire[i].bytes.at[0] == kind)
            return true;
    return false;
}

bool rig_has(const struct rig *r, uint32_t site, struct dot dot)
{
    return version_vector_includes(causal_logged_vector(r->sites[site].core), dot);
}
