/* SPDX-License-Identifier: Apache-2.0 */
/* Implements both sides of the poll that replica_count.h describes.
 * docs/internals/wire-format.md has the message format. */
#include "route/replica_count.h"

#include "base/mutation.h"
#include "route/outage.h"
#include "route/route.h"
#include "shard/replica/position.h"

enum { POLL_INTERVAL_MS_MAX = 64, REPLICAS_MAX = 2 * META_REPLICAS_MAX };
enum { POLL_REQUEST = 1, POLL_REPLY };
enum { REPLICA_HAS_WRITE = 1, REPLICA_IS_LEADER = 2, REPLICA_LOST_WRITE = 4 };

struct poll_reply {
    uint8_t flags;
    struct lsn end, synced;
};

struct polled_replica {
    struct server_id id;
    /* The run of the replica's server process (incarnation) that reported the write-ahead
     * log position `report.end`. */
    struct incarnation incarnation;
    bool replied;
    /* The replica's latest reply to the poll. `report.end` is the position that the
     * replica's write-ahead log must be synced to before the client's write is on that
     * replica's disk. The first reply with REPLICA_HAS_WRITE fixes `report.end`, because later
     * writes would otherwise keep moving the position. */
    struct poll_reply report;
};

struct replica_poll {
    uint64_t id;
    struct group_id group;
    struct shard_position position;
    bool requires_sync;
    struct instant next_poll_at;
    uint64_t interval_ms;
    uint32_t n_replicas;
    struct polled_replica replicas[REPLICAS_MAX];
};

/* ---- at a replica ---- */

static struct poll_reply local_poll_reply(const struct server *s, struct group_id group,
                                          const struct shard_position *position)
{
    const struct group_state *gs = server_group_state_find(s, group);
    struct poll_reply report = {.synced = wal_durable_lsn(s->wal)};

    if (gs == NULL || gs->shard == NULL) return report;
    const enum shard_position_state state = shard_position_in_wal(gs->shard, position, &report.end);
    if (state == POSITION_REACHED) report.flags |= REPLICA_HAS_WRITE;
    if (shard_is_ready_leader(gs->shard)) report.flags |= REPLICA_IS_LEADER;
    if (shard_is_ready_leader(gs->shard) && state == POSITION_LOST)
        report.flags |= REPLICA_LOST_WRITE;
    return report;
}

static bool on_poll_request(struct server *s, const struct peer_message *message, uint64_t id,
                            struct cursor in)
{
    struct shard_position position;
    uint8_t settled;

    if (!get_varint(&in, &position.index.v) || !get_varint(&in, &position.term.v) ||
        !get_u8(&in, &settled) || cursor_remaining(&in) > 0)
        return false;
    position.is_committed = settled != 0;
    const struct poll_reply report = local_poll_reply(s, message->group, &position);
    struct buf *body = peer_message_begin(s, message->from, message->group, MESSAGE_COPIES);
    if (body == NULL) return true;
    buf_put_u8(body, POLL_REPLY);
    buf_put_u64(body, id);
    buf_put_u8(body, report.flags);
    buf_put_varint(body, report.end.v);
    buf_put_varint(body, report.synced.v);
    peer_message_end(s, message->from);
    return true;
}

/* ---- at the client's server ---- */

static struct polled_replica *find_polled_replica(struct replica_poll *poll, struct server_id id)
{
    for (uint32_t i = 0; i < poll->n_replicas; i++)
        if (poll->replicas[i].id.v == id.v) return &poll->replicas[i];
    return NULL;
}

static void record_poll_reply(struct polled_replica *r, struct incarnation incarnation,
                              struct poll_reply report)
{
    if ((r->report.flags & REPLICA_HAS_WRITE) != 0 && r->incarnation.v == incarnation.v)
        report.end = r->report.end;
    r->incarnation = incarnation;
    r->replied = true;
    r->report = report;
}

static bool on_poll_reply(struct server *s, struct server_id from, uint64_t id, struct cursor in)
{
    struct replica_poll *poll = hmap_find(&s->route->replica_polls, id);
    struct polled_replica *replica = poll == NULL ? NULL : find_polled_replica(poll, from);
    const struct peer *peer = peer_find(s, from);
    struct poll_reply report;

    if (!get_u8(&in, &report.flags) || !get_varint(&in, &report.end.v) ||
        !get_varint(&in, &report.synced.v) || cursor_remaining(&in) > 0)
        return false;
    if (replica != NULL && peer != NULL) record_poll_reply(replica, peer->incarnation, report);
    return true;
}

bool replica_poll_on_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    uint8_t kind;
    uint64_t id;

    if (!get_u8(&in, &kind) || !get_u64(&in, &id)) return false;
    if (kind == POLL_REQUEST) return on_poll_request(s, message, id, in);
    return kind == POLL_REPLY && on_poll_reply(s, message->from, id, in);
}

static void send_poll_request(struct server *s, const struct replica_poll *poll,
                              struct server_id to)
{
    struct buf *body = peer_message_begin(s, to, poll->group, MESSAGE_COPIES);

    if (body == NULL) return;
    buf_put_u8(body, POLL_REQUEST);
    buf_put_u64(body, poll->id);
    buf_put_varint(body, poll->position.index.v);
    buf_put_varint(body, poll->position.term.v);
    buf_put_u8(body, poll->position.is_committed);
    peer_message_end(s, to);
}

/* Updates the poll's list of replicas from the cluster metadata, because replicas may
 * move to other servers during the poll. */
static void refresh_replica_list(const struct server *s, struct replica_poll *poll)
{
    const struct meta_shard *shard = meta_shard(&s->meta, poll->group);
    const uint32_t n = shard == NULL ? 0 : shard->n_voters + shard->n_learners;
    struct polled_replica current[REPLICAS_MAX];

    for (uint32_t i = 0; i < n; i++) {
        const struct server_id id = i < shard->n_voters ? shard->voters[i]
                                                        : shard->learners[i - shard->n_voters];
        const struct polled_replica *known = find_polled_replica(poll, id);
        current[i] = known != NULL ? *known : (struct polled_replica){.id = id};
    }
    memcpy(poll->replicas, current, n * sizeof *current);
    poll->n_replicas = n;
}

static void poll_replicas(struct server *s, struct replica_poll *poll)
{
    refresh_replica_list(s, poll);
    for (struct polled_replica *r = poll->replicas; r < poll->replicas + poll->n_replicas; r++) {
        if (r->id.v == s->identity.server.v)
            record_poll_reply(r, r->incarnation, local_poll_reply(s, poll->group, &poll->position));
        else if (outage_may_send_request(s, r->id))
            send_poll_request(s, poll, r->id);
        else
            r->replied = true;
    }
    poll->next_poll_at.ns = s->now.ns + poll->interval_ms * NS_PER_MS;
    if (poll->interval_ms < POLL_INTERVAL_MS_MAX) poll->interval_ms *= 2;
}

struct replica_poll *replica_poll_start(struct server *s, struct group_id group,
                                        struct shard_position position, bool requires_sync)
{
    struct replica_poll *poll = mem_alloc_zeroed(s->mem, sizeof *poll);

    poll->id = ++s->route->next_request_id;
    poll->group = group;
    poll->position = position;
    poll->requires_sync = requires_sync && !IS_MUTANT(s->config.mutant, waitaof_unsynced);
    poll->interval_ms = 1;
    hmap_put(&s->route->replica_polls, poll->id, poll);
    return poll;
}

struct replica_count replica_poll_count(struct server *s, struct replica_poll *poll)
{
    if (s->now.ns >= poll->next_poll_at.ns) poll_replicas(s, poll);

    struct replica_count count = {.is_write_lost = poll->n_replicas == 0,
                                  .all_replied = true,
                                  .next_poll_at = poll->next_poll_at};
    for (uint32_t i = 0; i < poll->n_replicas; i++) {
        const struct poll_reply *report = &poll->replicas[i].report;
        const bool counts = (report->flags & REPLICA_HAS_WRITE) != 0 &&
                            (!poll->requires_sync || report->synced.v >= report->end.v);
        count.n += counts;
        count.includes_leader |= counts && (report->flags & REPLICA_IS_LEADER) != 0;
        count.is_write_lost |= (report->flags & REPLICA_LOST_WRITE) != 0;
        count.all_replied &= poll->replicas[i].replied;
    }
    return count;
}

void replica_poll_free(struct server *s, struct replica_poll *poll)
{
    if (poll == NULL) return;
    hmap_remove(&s->route->replica_polls, poll->id);
    mem_free(s->mem, poll, sizeof *poll);
}
