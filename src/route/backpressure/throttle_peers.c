/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the write throttle between servers (T6 in throttle.h). A server sends its throttle state
 * (signal) on every change, and repeats a nonzero state periodically. A lost message or a failed
 * server therefore delays writes only briefly. */

#include "route/backpressure/throttle_peers.h"
#include "base/minmax.h"
#include "route/backpressure/disk_health.h"
#include "route/route.h"
#include "shard/replica/memory_use.h"

enum {
    SIGNAL_TTL_MS = 1000,
    /* How long a peer's reported disk state stays valid. The time is long, so that a delayed
     * message does not make a failed disk look healthy. */
    DISK_STATE_TTL_MS = 5000,
    /* Replication to a server pauses while the unsent messages for that server take up both
     * 1/UNSENT_DIVISOR of the memory limit and UNSENT_LIMIT_BYTES_MIN. */
    UNSENT_DIVISOR = 16,
    UNSENT_LIMIT_BYTES_MIN = 1 << 20,
    NOT_READING_AFTER_MS = 250,
};

static size_t count_peers(const struct server *s)
{
    return s->route->throttle.peers.len / sizeof(struct throttle_peer);
}

static struct throttle_peer *throttle_peer_at(const struct server *s, size_t i)
{
    return (struct throttle_peer *)(void *)s->route->throttle.peers.at + i;
}

static struct throttle_peer *find_throttle_peer(const struct server *s, struct server_id id)
{
    for (size_t i = 0; i < count_peers(s); i++)
        if (throttle_peer_at(s, i)->id.v == id.v) return throttle_peer_at(s, i);
    return NULL;
}

static uint8_t peer_signal_bits(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = s->route->throttle.n_signalling_peers > 0
                                        ? find_throttle_peer(s, id)
                                        : NULL;

    return p != NULL ? p->signal : 0;
}

/* ---- signals ---- */

static void set_peer_signal(struct server *s, struct throttle_peer *p, uint8_t signal)
{
    struct throttle *t = &s->route->throttle;

    if (signal == p->signal) return;
    t->n_signalling_peers += (uint32_t)((signal != 0) - (p->signal != 0));
    t->fast_path_bytes_max = 0;
    t->n_changes++;
    t->should_retry = true;
    p->signal = signal;
    p->changed_at = s->now;
}

static void set_peer_disk_state(struct server *s, struct throttle_peer *p, enum disk_state disk)
{
    struct disk_states *disks = &s->route->disks;

    disks->has_changed |= disk != p->disk;
    disks->n_failing_peers += (uint32_t)((disk != DISK_OK) - (p->disk != DISK_OK));
    p->disk = disk;
}

bool throttle_on_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    uint8_t signal, disk = DISK_OK;

    if (!get_u8(&in, &signal)) return false;
    if (cursor_remaining(&in) > 0 && (!get_u8(&in, &disk) || disk >= DISK_STATE_END)) return false;
    if (find_throttle_peer(s, message->from) == NULL) {
        const struct throttle_peer new_peer = {.id = message->from};
        buf_put(&s->route->throttle.peers, &new_peer, sizeof new_peer);
    }
    struct throttle_peer *p = find_throttle_peer(s, message->from);
    p->received_at = s->now;
    set_peer_disk_state(s, p, (enum disk_state)disk);
    p->disk_full_bits = signal & (SIGNAL_FULL | SIGNAL_LOG_FULL);
    if (signal & SIGNAL_WAITERS) p->waiters_at = s->now;
    set_peer_signal(s, p, signal & (SIGNAL_LOW_MEMORY | SIGNAL_DRAINING | SIGNAL_OVER_LIMIT));
    return true;
}

static void send_signal_to_all(struct server *s, uint8_t signal, enum disk_state disk)
{
    if (s->meta.cluster.feature_level < META_FEATURE_THROTTLE) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        struct buf *body = peer_message_begin(s, to, (struct group_id){META_GROUP},
                                              MESSAGE_THROTTLE);
        if (body == NULL) continue;
        buf_put_u8(body, signal);
        if (disk != DISK_OK) buf_put_u8(body, (uint8_t)disk);
        peer_message_end(s, to);
    }
}

/* ---- pausing replication ---- */

static uint64_t unsent_bytes_max(const struct server *s)
{
    return max_u64(throttle_limit_fraction(s, UNSENT_DIVISOR), UNSENT_LIMIT_BYTES_MIN);
}

static enum raft_pause replication_pause_for_peer(void *ctx, struct server_id id)
{
    const struct server *s = ctx;
    const uint64_t max_bytes = unsent_bytes_max(s);
    const struct peer_unsent unsent = peer_unsent_bytes(s, id);

    if (unsent.small_bytes > max_bytes || (peer_signal_bits(s, id) & SIGNAL_OVER_LIMIT))
        return RAFT_PAUSE_ALL;
    return unsent.large_bytes > max_bytes ? RAFT_PAUSE_LARGE : RAFT_PAUSE_NONE;
}

void throttle_pause_followers(struct server *s, struct group_state *gs)
{
    gs->route->throttle.has_paused_follower = shard_pause_followers(gs->shard,
                                                                    replication_pause_for_peer, s);
    s->route->throttle.any_follower_paused |= gs->route->throttle.has_paused_follower;
}

bool throttle_is_peer_not_reading(const struct server *s, struct server_id id)
{
    const uint64_t max_bytes = 2 * unsent_bytes_max(s);
    const struct peer_unsent unsent = peer_unsent_bytes(s, id);

    return unsent.small_bytes + unsent.large_bytes > max_bytes &&
           s->now.ns > peer_last_contact(s, id).ns + server_timeout_ns(s, NOT_READING_AFTER_MS, 2);
}

/* Schedules the processing of each group in which replication to a paused follower can now
 * resume. */
static void resume_followers(struct server *s)
{
    s->route->throttle.any_follower_paused = false;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        /* Skip a replica that is being removed. It sends nothing, so it would never resume its
         * paused followers. */
        if (!gs->route->throttle.has_paused_follower || group_state_replica(gs) == NULL) continue;
        s->route->throttle.any_follower_paused = true;
        if (shard_can_resume_followers(gs->shard, replication_pause_for_peer, s))
            group_state_mark_dirty(s, gs);
    }
}

void throttle_broadcast_signal(struct server *s, uint8_t signal, bool periodic)
{
    struct throttle *t = &s->route->throttle;
    const enum disk_state disk = disk_state_of(s, s->identity.server);

    for (size_t i = 0; periodic && i < count_peers(s); i++) {
        struct throttle_peer *p = throttle_peer_at(s, i);
        if (s->now.ns > p->received_at.ns + SIGNAL_TTL_MS * NS_PER_MS) set_peer_signal(s, p, 0);
        if (s->now.ns > p->received_at.ns + DISK_STATE_TTL_MS * NS_PER_MS)
            set_peer_disk_state(s, p, DISK_OK);
    }
    if (signal != t->signal || disk != t->disk || (periodic && (signal != 0 || disk != DISK_OK)))
        send_signal_to_all(s, signal, disk);
    t->signal = signal;
    t->disk = disk;
    if (t->any_follower_paused) resume_followers(s);
}

/* ---- holding writes ---- */

/* A replica with a stuck disk delays writes only if the other replicas cannot form a majority
 * without it. A MODE multi replica never delays writes, because it can fetch them later. */
bool throttle_must_wait_for_replicas(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    uint32_t n_low_memory = 0, n_hung = 0;

    if (shard == NULL || (gs->shard != NULL && shard_is_leaderless(gs->shard))) return false;
    for (size_t i = 0; i < count_peers(s); i++) {
        const struct throttle_peer *p = throttle_peer_at(s, i);
        if ((p->signal & SIGNAL_DRAINING) && meta_shard_has_member(shard, p->id)) return true;
    }
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        if ((peer_signal_bits(s, shard->voters[i]) & SIGNAL_LOW_MEMORY) == 0) continue;
        n_low_memory++;
        n_hung += disk_state_of(s, shard->voters[i]) == DISK_HUNG;
    }
    if (n_low_memory > 0 && 2 * n_low_memory >= shard->n_voters) return true;
    /* The replicas with enough memory form a majority, but may be down or lagging, so wait until
     * the pending entries are committed. Ignore replicas with a hung disk, which would slow writes
     * down indefinitely. */
    return n_low_memory > n_hung && gs->route->throttle.uncommitted_bytes > 0;
}

struct instant throttle_signalled_since(const struct server *s, uint8_t signal)
{
    struct instant since = {0};

    for (size_t i = 0; i < count_peers(s); i++) {
        const struct throttle_peer *p = throttle_peer_at(s, i);
        if ((p->signal & signal) && (since.ns == 0 || p->changed_at.ns < since.ns))
            since = p->changed_at;
    }
    return since;
}

uint8_t throttle_disk_full_bits(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find_throttle_peer(s, id);

    if (id.v == s->identity.server.v)
        return s->route->throttle.signal & (SIGNAL_FULL | SIGNAL_LOG_FULL);
    return p != NULL && s->now.ns <= p->received_at.ns + SIGNAL_TTL_MS * NS_PER_MS
               ? p->disk_full_bits
               : 0;
}

enum disk_state throttle_peer_disk_state(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find_throttle_peer(s, id);

    return p != NULL ? p->disk : DISK_OK;
}

struct instant throttle_peer_last_waiters_at(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find_throttle_peer(s, id);

    return p != NULL ? p->waiters_at : (struct instant){0};
}
