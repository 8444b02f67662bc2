/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the write throttle between servers (T6 in throttle.h). A server sends its
 * signal when the signal changes, and repeats a signal other than 0 periodically. A lost
 * message or server therefore holds writes only briefly. */
#include "route/throttle.h"

#include "route/route.h"
#include "shard/memory_use.h"

enum {
    SIGNAL_LASTS_MS = 1000,
    /* A delayed message must not make a failed disk look healthy. */
    DISK_STATE_LASTS_MS = 5000,
    /* Replication to a server pauses while its unsent messages take 1/UNSENT_PART of the
     * memory limit, and at least UNSENT_LEAST_BYTES. */
    UNSENT_PART = 16,
    UNSENT_LEAST_BYTES = 1 << 20,
    SILENT_MS = 250,
};

static size_t count_peers(const struct server *s)
{
    return s->route->throttle.peers.len / sizeof(struct throttle_peer);
}

static struct throttle_peer *peer_at(const struct server *s, size_t i)
{
    return (struct throttle_peer *)(void *)s->route->throttle.peers.at + i;
}

static struct throttle_peer *find(const struct server *s, struct server_id id)
{
    for (size_t i = 0; i < count_peers(s); i++)
        if (peer_at(s, i)->id.v == id.v) return peer_at(s, i);
    return NULL;
}

static uint8_t signal_of(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = s->route->throttle.n_signals > 0 ? find(s, id) : NULL;

    return p != NULL ? p->signal : 0;
}

/* ---- signals ---- */

static void set_signal(struct server *s, struct throttle_peer *p, uint8_t signal)
{
    struct throttle *t = &s->route->throttle;

    if (signal == p->signal) return;
    t->n_signals += (uint32_t)((signal != 0) - (p->signal != 0));
    t->ceiling = 0;
    t->changes++;
    t->retries = true;
    p->signal = signal;
    p->since = s->now;
}

static void set_disk(struct server *s, struct throttle_peer *p, enum disk_state disk)
{
    struct disk_states *disks = &s->route->disks;

    disks->has_changed |= disk != p->disk;
    disks->n_failing_peers += (uint32_t)((disk != DISK_OK) - (p->disk != DISK_OK));
    p->disk = disk;
}

bool throttle_message(struct server *s, const struct heard *heard)
{
    struct cursor in = cursor_of(heard->body);
    uint8_t signal, disk = DISK_OK;

    if (!get_u8(&in, &signal)) return false;
    if (cursor_remaining(&in) > 0 && (!get_u8(&in, &disk) || disk >= DISK_STATE_END)) return false;
    if (find(s, heard->from) == NULL) {
        const struct throttle_peer fresh = {.id = heard->from};
        buf_put(&s->route->throttle.peers, &fresh, sizeof fresh);
    }
    struct throttle_peer *p = find(s, heard->from);
    p->heard = s->now;
    set_disk(s, p, (enum disk_state)disk);
    p->space = signal & (SIGNAL_FULL | SIGNAL_LOG_FULL);
    if (signal & SIGNAL_WAITERS) p->waiters_at = s->now;
    set_signal(s, p, signal & (SIGNAL_SHORT | SIGNAL_DRAINING | SIGNAL_OVER));
    return true;
}

static void send_signal(struct server *s, uint8_t signal, enum disk_state disk)
{
    if (s->meta.cluster.feature_level < META_FEATURE_THROTTLE) return;
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        size_t start;
        struct buf *body = peer_say(s, to, (struct group_id){META_GROUP}, MESSAGE_THROTTLE, &start);
        if (body == NULL) continue;
        buf_put_u8(body, signal);
        if (disk != DISK_OK) buf_put_u8(body, (uint8_t)disk);
        peer_said(s, to, start);
    }
}

/* ---- pausing replication ---- */

static uint64_t unsent_bytes_max(const struct server *s)
{
    const uint64_t share = throttle_share(s, UNSENT_PART);

    return share > UNSENT_LEAST_BYTES ? share : UNSENT_LEAST_BYTES;
}

static enum raft_pause pause_of(void *ctx, struct server_id id)
{
    const struct server *s = ctx;
    const uint64_t most = unsent_bytes_max(s);
    const struct peer_unsent unsent = peer_unsent(s, id);

    if (unsent.small_bytes > most || (signal_of(s, id) & SIGNAL_OVER)) return RAFT_PAUSE_ALL;
    return unsent.large_bytes > most ? RAFT_PAUSE_LARGE : RAFT_PAUSE_NONE;
}

void throttle_pause_followers(struct server *s, struct group_state *gs)
{
    gs->route->throttle.paused = shard_pause_followers(gs->shard, pause_of, s);
    s->route->throttle.any_paused |= gs->route->throttle.paused;
}

bool throttle_is_clogged(const struct server *s, struct server_id id)
{
    const uint64_t most = 2 * unsent_bytes_max(s);
    const struct peer_unsent unsent = peer_unsent(s, id);

    return unsent.small_bytes + unsent.large_bytes > most &&
           s->now.ns > peer_heard(s, id).ns + server_timeout_ns(s, SILENT_MS, 2);
}

/* Schedules the groups that have a paused follower, if that pause has ended. */
static void resume_followers(struct server *s)
{
    s->route->throttle.any_paused = false;
    for (uint32_t i = 0; i < s->n_slots; i++) {
        struct group_state *gs = s->all_groups[i];
        /* A replica that is being removed sends nothing, so its pauses never end. */
        if (!gs->route->throttle.paused || group_state_replica(gs) == NULL) continue;
        s->route->throttle.any_paused = true;
        if (shard_can_resume_followers(gs->shard, pause_of, s)) group_state_touch(s, gs);
    }
}

void throttle_signal(struct server *s, uint8_t signal, bool periodic)
{
    struct throttle *t = &s->route->throttle;
    const enum disk_state disk = disk_state_of(s, s->identity.server);

    for (size_t i = 0; periodic && i < count_peers(s); i++) {
        struct throttle_peer *p = peer_at(s, i);
        if (s->now.ns > p->heard.ns + SIGNAL_LASTS_MS * NS_PER_MS) set_signal(s, p, 0);
        if (s->now.ns > p->heard.ns + DISK_STATE_LASTS_MS * NS_PER_MS) set_disk(s, p, DISK_OK);
    }
    if (signal != t->signal || disk != t->disk || (periodic && (signal != 0 || disk != DISK_OK)))
        send_signal(s, signal, disk);
    t->signal = signal;
    t->disk = disk;
    if (t->any_paused) resume_followers(s);
}

/* ---- holding writes ---- */

/* A replica with a stuck disk holds writes only if the other replicas are no majority. A
 * MODE multi replica never holds writes, because it can fetch them later. */
bool throttle_replicas_hold(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *shard = meta_shard(&s->meta, gs->group);
    uint32_t n_short = 0, n_hung = 0;

    if (shard == NULL || (gs->shard != NULL && shard_is_leaderless(gs->shard))) return false;
    for (size_t i = 0; i < count_peers(s); i++) {
        const struct throttle_peer *p = peer_at(s, i);
        if ((p->signal & SIGNAL_DRAINING) && meta_shard_has_member(shard, p->id)) return true;
    }
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        if ((signal_of(s, shard->voters[i]) & SIGNAL_SHORT) == 0) continue;
        n_short++;
        n_hung += disk_state_of(s, shard->voters[i]) == DISK_HUNG;
    }
    if (n_short > 0 && 2 * n_short >= shard->n_voters) return true;
    /* The other replicas may be down or lagging, so wait until they have committed. A disk
     * that hangs must not slow the writes down for good. */
    return n_short > n_hung && gs->route->throttle.uncommitted_bytes > 0;
}

struct instant throttle_signalled_since(const struct server *s, uint8_t signal)
{
    struct instant since = {0};

    for (size_t i = 0; i < count_peers(s); i++) {
        const struct throttle_peer *p = peer_at(s, i);
        if ((p->signal & signal) && (since.ns == 0 || p->since.ns < since.ns)) since = p->since;
    }
    return since;
}

uint8_t throttle_space_signal(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find(s, id);

    if (id.v == s->identity.server.v)
        return s->route->throttle.signal & (SIGNAL_FULL | SIGNAL_LOG_FULL);
    return p != NULL && s->now.ns <= p->heard.ns + SIGNAL_LASTS_MS * NS_PER_MS ? p->space : 0;
}

enum disk_state throttle_peer_disk(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find(s, id);

    return p != NULL ? p->disk : DISK_OK;
}

struct instant throttle_waiters_at(const struct server *s, struct server_id id)
{
    const struct throttle_peer *p = find(s, id);

    return p != NULL ? p->waiters_at : (struct instant){0};
}
