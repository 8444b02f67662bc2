/* SPDX-License-Identifier: Apache-2.0 */
/* Implements both sides of the poll that replica_count.h describes.
 * docs/internals/wire-format.md has the message format. */
#include "route/replica_count.h"

#include "route/outage.h"
#include "route/route.h"
#include "shard/position.h"

enum { PAUSE_MS_MAX = 64, REPLICAS_MAX = 2 * META_REPLICAS_MAX };
enum { COPIES_REQUEST = 1, COPIES_REPLY };
enum { HAS_WRITE = 1, LEADS = 2, LOST_WRITE = 4 };

struct replica_report {
    uint8_t flags;
    struct lsn end, synced;
};

struct replica {
    struct server_id id;
    /* The run of the replica's server process (incarnation) that reported the write-ahead
     * log position `report.end`. */
    struct incarnation incarnation;
    bool replied;
    /* The replica's latest reply to the poll. `report.end` is the position that the
     * replica's write-ahead log must be synced to before the client's write is on that
     * replica's disk. The first reply with HAS_WRITE fixes `report.end`, because later
     * writes would otherwise keep moving the position. */
    struct replica_report report;
};

struct copies_poll {
    uint64_t id;
    struct group_id group;
    struct shard_position position;
    bool synced;
    struct instant ask_at;
    uint64_t pause_ms;
    uint32_t n_replicas;
    struct replica replicas[REPLICAS_MAX];
};

/* ---- at a replica ---- */

static struct replica_report own_report(const struct server *s, struct group_id group,
                                        const struct shard_position *position)
{
    const struct group_state *gs = server_group_state_find(s, group);
    struct replica_report report = {.synced = wal_durable_lsn(s->wal)};

    if (gs == NULL || gs->shard == NULL) return report;
    const enum shard_position_state state = shard_position_in_wal(gs->shard, position, &report.end);
    if (state == POSITION_REACHED) report.flags |= HAS_WRITE;
    if (shard_is_ready_leader(gs->shard)) report.flags |= LEADS;
    if (shard_is_ready_leader(gs->shard) && state == POSITION_LOST) report.flags |= LOST_WRITE;
    return report;
}

static bool on_request(struct server *s, const struct heard *heard, uint64_t id, struct cursor in)
{
    struct shard_position position;
    uint8_t settled;
    size_t start;

    if (!get_varint(&in, &position.index.v) || !get_varint(&in, &position.term.v) ||
        !get_u8(&in, &settled) || cursor_remaining(&in) > 0)
        return false;
    position.is_committed = settled != 0;
    const struct replica_report report = own_report(s, heard->group, &position);
    struct buf *body = peer_say(s, heard->from, heard->group, MESSAGE_COPIES, &start);
    if (body == NULL) return true;
    buf_put_u8(body, COPIES_REPLY);
    buf_put_u64(body, id);
    buf_put_u8(body, report.flags);
    buf_put_varint(body, report.end.v);
    buf_put_varint(body, report.synced.v);
    peer_said(s, heard->from, start);
    return true;
}

/* ---- at the client's server ---- */

static struct replica *replica_find(struct copies_poll *poll, struct server_id id)
{
    for (uint32_t i = 0; i < poll->n_replicas; i++)
        if (poll->replicas[i].id.v == id.v) return &poll->replicas[i];
    return NULL;
}

static void take_report(struct replica *r, struct incarnation incarnation,
                        struct replica_report report)
{
    if ((r->report.flags & HAS_WRITE) != 0 && r->incarnation.v == incarnation.v)
        report.end = r->report.end;
    r->incarnation = incarnation;
    r->replied = true;
    r->report = report;
}

static bool on_reply(struct server *s, struct server_id from, uint64_t id, struct cursor in)
{
    struct copies_poll *poll = hmap_find(&s->route->polls, id);
    struct replica *replica = poll == NULL ? NULL : replica_find(poll, from);
    const struct peer *peer = peer_find(s, from);
    struct replica_report report;

    if (!get_u8(&in, &report.flags) || !get_varint(&in, &report.end.v) ||
        !get_varint(&in, &report.synced.v) || cursor_remaining(&in) > 0)
        return false;
    if (replica != NULL && peer != NULL) take_report(replica, peer->incarnation, report);
    return true;
}

bool copies_message(struct server *s, const struct heard *heard)
{
    struct cursor in = cursor_of(heard->body);
    uint8_t kind;
    uint64_t id;

    if (!get_u8(&in, &kind) || !get_u64(&in, &id)) return false;
    if (kind == COPIES_REQUEST) return on_request(s, heard, id, in);
    return kind == COPIES_REPLY && on_reply(s, heard->from, id, in);
}

static void send_request(struct server *s, const struct copies_poll *poll, struct server_id to)
{
    size_t start;
    struct buf *body = peer_say(s, to, poll->group, MESSAGE_COPIES, &start);

    if (body == NULL) return;
    buf_put_u8(body, COPIES_REQUEST);
    buf_put_u64(body, poll->id);
    buf_put_varint(body, poll->position.index.v);
    buf_put_varint(body, poll->position.term.v);
    buf_put_u8(body, poll->position.is_committed);
    peer_said(s, to, start);
}

/* Updates the poll's list of replicas from the cluster metadata, because replicas may
 * move to other servers during the poll. */
static void list_replicas(const struct server *s, struct copies_poll *poll)
{
    const struct meta_shard *shard = meta_shard(&s->meta, poll->group);
    const uint32_t n = shard == NULL ? 0 : shard->n_voters + shard->n_learners;
    struct replica now[REPLICAS_MAX];

    for (uint32_t i = 0; i < n; i++) {
        const struct server_id id = i < shard->n_voters ? shard->voters[i]
                                                        : shard->learners[i - shard->n_voters];
        const struct replica *known = replica_find(poll, id);
        now[i] = known != NULL ? *known : (struct replica){.id = id};
    }
    memcpy(poll->replicas, now, n * sizeof *now);
    poll->n_replicas = n;
}

static void ask_replicas(struct server *s, struct copies_poll *poll)
{
    list_replicas(s, poll);
    for (struct replica *r = poll->replicas; r < poll->replicas + poll->n_replicas; r++) {
        if (r->id.v == s->identity.server.v)
            take_report(r, r->incarnation, own_report(s, poll->group, &poll->position));
        else if (outage_may_ask(s, r->id))
            send_request(s, poll, r->id);
        else
            r->replied = true;
    }
    poll->ask_at.ns = s->now.ns + poll->pause_ms * NS_PER_MS;
    if (poll->pause_ms < PAUSE_MS_MAX) poll->pause_ms *= 2;
}

struct copies_poll *copies_begin(struct server *s, struct group_id group,
                                 struct shard_position position, bool synced)
{
    struct copies_poll *poll = mem_alloc_zeroed(s->mem, sizeof *poll);

    poll->id = ++s->route->next_request;
    poll->group = group;
    poll->position = position;
    poll->synced = synced && s->config.mutant != MUTANT_waitaof_unsynced;
    poll->pause_ms = 1;
    hmap_put(&s->route->polls, poll->id, poll);
    return poll;
}

struct copies copies_count(struct server *s, struct copies_poll *poll)
{
    if (s->now.ns >= poll->ask_at.ns) ask_replicas(s, poll);

    struct copies copies = {
        .lost = poll->n_replicas == 0, .all_replied = true, .ask_at = poll->ask_at};
    for (uint32_t i = 0; i < poll->n_replicas; i++) {
        const struct replica_report *report = &poll->replicas[i].report;
        const bool counts = (report->flags & HAS_WRITE) != 0 &&
                            (!poll->synced || report->synced.v >= report->end.v);
        copies.n += counts;
        copies.at_leader |= counts && (report->flags & LEADS) != 0;
        copies.lost |= (report->flags & LOST_WRITE) != 0;
        copies.all_replied &= poll->replicas[i].replied;
    }
    return copies;
}

void copies_end(struct server *s, struct copies_poll *poll)
{
    if (poll == NULL) return;
    hmap_remove(&s->route->polls, poll->id);
    mem_free(s->mem, poll, sizeof *poll);
}
