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

static bool deliver_entry(void *ctx, const struct causal_entry *e)
{
    struct rig_site *s = ctx;
    struct buf copy = buf_new(&s->rig->mem);

    if (s->declines_entries) return false;
    s->n_delivered++;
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
    if (index.v < s->first_in_memory) return CAUSAL_ENTRY_ON_DISK;
    if (s->log[index.v].block == NULL) return CAUSAL_ENTRY_LOCAL;
    out->block = s->log[index.v].block;
    out->payload = s->log[index.v].payload;
    return CAUSAL_ENTRY_FOUND;
}

static void start_site(struct rig *r, uint32_t site, struct bytes saved, uint64_t base)
{
    const struct server_id ids[] = {{1}, {2}, {3}};
    struct rig_site *s = &r->sites[site];
    struct version_vector deps = version_vector_new(&r->mem);
    struct stamp stamp;

    r->config.self.v = site;
    r->config.incarnation++;
    r->config.ctx = s;
    s->core = causal_new(&r->config, saved, (struct log_index){base});
    check(s->core != NULL);
    for (uint64_t i = base + 1; i <= s->last; i++) {
        if (s->log[i].block == NULL) continue;
        const bool is_valid = causal_decode_entry_stamp(s->log[i].payload, &deps, &stamp);
        check(is_valid);
        causal_on_logged(s->core, (struct log_index){i}, &stamp);
    }
    version_vector_free(&deps);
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
        .deliver = deliver_entry,
        .entry_at = entry_at,
    };
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        r->sites[i].rig = r;
        start_site(r, i, (struct bytes){0}, 0);
    }
    rig_deliver_all(r);
    return r;
}

void rig_free(struct rig *r)
{
    while (r->n_packets > 0)
        buf_free(&r->packets[--r->n_packets].bytes);
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        causal_free(r->sites[i].core);
        for (uint64_t k = 1; k <= r->sites[i].last; k++)
            block_unref(r->sites[i].log[k].block);
    }
    check(r->mem.used == 0);
    free(r);
}

void rig_restart(struct rig *r, uint32_t site, bool from_checkpoint)
{
    struct rig_site *s = &r->sites[site];
    struct buf saved = buf_new(&r->mem);

    if (from_checkpoint) causal_save(s->core, &saved);
    causal_free(s->core);
    start_site(r, site, buf_bytes(&saved), from_checkpoint ? s->last : 0);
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

static void queue_message(struct rig *r, uint32_t from, const struct causal_msg *m)
{
    struct rig_packet p = {from, m->to.v, buf_new(&r->mem), m->external.block != NULL};

    if (r->drops_messages[from][m->to.v]) return;
    check(r->n_packets < RIG_PACKETS_MAX);
    buf_put(&p.bytes, m->body.at, m->body.len);
    if (p.has_external_block) {
        check(m->external.insert_offset == m->body.len);
        buf_put(&p.bytes, m->external.block->bytes.at + m->external.block_offset, m->external.len);
    }
    r->packets[r->n_packets++] = p;
}

const struct causal_out *rig_end_iteration(struct rig *r, uint32_t site)
{
    struct rig_site *s = &r->sites[site];

    if (!s->is_sync_stalled) causal_on_durable(s->core, (struct log_index){s->last});
    causal_end_iteration(s->core, r->now, r->wall, r->has_tombstones, &s->out);
    for (uint32_t i = 0; i < s->out.n_msgs; i++)
        queue_message(r, site, &s->out.msgs[i]);
    if (s->out.load_wanted) {
        s->n_loads++;
        s->first_in_memory = 0;
        causal_on_entries_loaded(s->core, true);
        s->out.wake_at = r->now;
    }
    return &s->out;
}

void rig_deliver_next(struct rig *r)
{
    struct rig_packet p = r->packets[0];
    struct rig_site *s = &r->sites[p.to];

    r->n_packets--;
    memmove(r->packets, r->packets + 1, r->n_packets * sizeof *r->packets);
    struct block *block = block_from_buf(&p.bytes);
    const bool is_valid = causal_receive(s->core, (struct server_id){p.from},
                                         buf_bytes(&block->bytes), block, r->now, r->wall);
    check(is_valid);
    block_unref(block);
}

void rig_deliver_all(struct rig *r)
{
    do {
        while (r->n_packets > 0)
            rig_deliver_next(r);
        for (uint32_t i = 1; i <= RIG_SITES; i++)
            rig_end_iteration(r, i);
    } while (r->n_packets > 0);
}

void rig_advance_time(struct rig *r, uint64_t ns)
{
    const uint64_t end = r->now.ns + ns;

    for (rig_deliver_all(r); r->now.ns < end; rig_deliver_all(r)) {
        uint64_t next = end;
        for (uint32_t i = 1; i <= RIG_SITES; i++) {
            const uint64_t wake = r->sites[i].out.wake_at.ns;
            if (wake != 0 && wake < next) next = wake;
        }
        r->wall.ms += (int64_t)((next - r->now.ns) / NS_PER_MS);
        r->now.ns = next;
    }
}

bool rig_is_queued(const struct rig *r, uint32_t from, uint32_t to, enum causal_msg_kind kind)
{
    for (uint32_t i = 0; i < r->n_packets; i++)
        if (r->packets[i].from == from && r->packets[i].to == to &&
            r->packets[i].bytes.at[0] == kind)
            return true;
    return false;
}

bool rig_has_write(const struct rig *r, uint32_t site, struct dot dot)
{
    return version_vector_includes(causal_logged_vector(r->sites[site].core), dot);
}
