/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the network time of a write from the measured round-trip times between servers.
 *
 * The estimate for a region is the mean over the region's servers and the keyspace's shards. It
 * assumes a client next to the server, and in MODE paxos a server that owns the hash slot. */
#include <stdlib.h>

#include "base/minmax.h"
#include "base/sort.h"
#include "controller/preview/preview.h"
#include "meta/record.h"
#include "meta/survival.h"
#include "wire/status_record.h"

/* The time to an unreachable server. The sum of a few such times does not overflow. */
#define UNKNOWN_US (UINT64_C(1) << 40)

void preview_encode_round_trips(const struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        const uint64_t ns = peer_rtt_ns(s, id);
        if (ns > 0)
            status_record_put(out, &(struct status_record){.kind = STATUS_RECORD_ROUND_TRIP,
                                                           .as.round_trip = {id.v, ns / 1000}});
    }
}

static uint64_t pair_id(uint64_t from, uint64_t to)
{
    return from << 32 | (uint32_t)to;
}

/* Returns a map from pair_id() to the round-trip time in microseconds, plus 1. */
static struct hmap collect_round_trips(struct mem *mem, const struct gather *g)
{
    struct hmap times = hmap_new(mem);
    struct status_record record;

    for (const struct gather_part *part = g->parts; part < g->parts + g->n_parts; part++)
        for (struct cursor in = cursor_of(buf_bytes(&part->records));
             status_record_find(&in, STATUS_RECORD_ROUND_TRIP, &record);)
            hmap_put(&times, pair_id(part->server.v, record.as.round_trip.server),
                     (void *)(uintptr_t)(min_u64(record.as.round_trip.us, INT32_MAX) + 1));
    return times;
}

static uint64_t round_trip_us(const struct hmap *times, struct server_id a, struct server_id b)
{
    if (a.v == b.v) return 0;
    const void *time = hmap_find(times, pair_id(a.v, b.v));
    if (time == NULL) time = hmap_find(times, pair_id(b.v, a.v));
    return time != NULL ? (uintptr_t)time - 1 : UNKNOWN_US;
}

/* Returns how long the replica `writer` waits for the acknowledgements of other replicas. */
static uint64_t replication_us(const struct hmap *times, const struct policy *p,
                               const struct meta_shard *shard, struct server_id writer)
{
    /* The learners of MODE primary count only if there is a single voter. */
    const bool uses_learners = policy_replies_before_commit(p) && shard->n_voters == 1;
    const struct server_id *members = uses_learners ? shard->learners : shard->voters;
    uint64_t to_others[META_REPLICAS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < (uses_learners ? shard->n_learners : shard->n_voters); i++)
        if (members[i].v != writer.v) to_others[n++] = round_trip_us(times, writer, members[i]);
    const uint32_t needed = policy_has_capability(p, CAPABILITY_MERGES_WRITES) ? 0
                            : !policy_replies_before_commit(p) ? shard->n_voters / 2u
                            : p->ack == ACK_ALL                ? n
                                                               : p->ack;
    if (needed == 0 || needed > n) return needed == 0 ? 0 : UNKNOWN_US;
    qsort(to_others, n, sizeof *to_others, sort_compare_u64);
    return to_others[needed - 1];
}

/* Returns the leader, or in a mode without a leader the replica that is nearest to `client`. */
static struct server_id writing_replica(const struct hmap *times, const struct policy *p,
                                        const struct meta_shard *shard, struct server_id client)
{
    struct server_id best = shard->voters[0];

    if (policy_has_capability(p, CAPABILITY_LEADER))
        return shard->preferred_leader.v != 0 ? shard->preferred_leader : best;
    for (uint32_t i = 1; i < shard->n_voters; i++)
        if (round_trip_us(times, client, shard->voters[i]) < round_trip_us(times, client, best))
            best = shard->voters[i];
    return best;
}

/* Returns the mean time of the writes whose round trips are known, or -1 if there is none. */
static int64_t region_write_us(const struct meta *m, const struct hmap *times,
                               const struct preview_layout *l, struct bytes region)
{
    uint64_t sum = 0, n = 0;

    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct server_id client = m->servers[i]->id;
        if (!bytes_equal(meta_text_bytes(&m->servers[i]->region), region)) continue;
        for (const struct meta_shard *shard = l->shards; shard < l->shards + l->n_shards; shard++) {
            const struct server_id writer = writing_replica(times, l->policy, shard, client);
            const uint64_t us = round_trip_us(times, client, writer) +
                                replication_us(times, l->policy, shard, writer);
            sum += us < UNKNOWN_US ? us : 0;
            n += us < UNKNOWN_US;
        }
    }
    return n > 0 ? (int64_t)(sum / n) : -1;
}

void preview_reply_latency(struct server *s, const struct gather *g,
                           const struct preview_layout *before, const struct preview_layout *after,
                           struct reply *reply)
{
    struct hmap times = collect_round_trips(s->mem, g);
    struct bytes regions[META_SERVERS_MAX];
    const uint32_t n = meta_list_regions(&s->meta, regions);

    reply_array(reply, n);
    for (uint32_t i = 0; i < n; i++) {
        reply_map(reply, 3);
        reply_map_field_bytes(reply, "region", regions[i]);
        reply_map_field_int(reply, "before_us",
                            region_write_us(&s->meta, &times, before, regions[i]));
        reply_map_field_int(reply, "after_us",
                            region_write_us(&s->meta, &times, after, regions[i]));
    }
    hmap_free(&times);
}
