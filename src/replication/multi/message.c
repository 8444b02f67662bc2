/* SPDX-License-Identifier: Apache-2.0 */
/* The messages between the sites (replicas) of a MODE multi shard. This file dispatches
 * all messages and implements all but ENTRIES and the sending of SEEN. The first byte of a message is its kind,
 * and the rest is as follows:
 *
 *    ENTRIES  Log entries: one blob per entry.
 *    BEAT     The sender's full status (a heartbeat):
 *               u8      1 if the receiver must reply with a BEAT
 *               u64     the sender's incarnation id
 *               u64     the sum of all sites' incarnation ids, as known to the sender
 *               varint  the version of the member list; 0 if the sender is not ready
 *               i64     the sender's clock
 *               vector  the durable entries
 *               vector  the entries that are logged but not yet durable
 *             Only if the sender uses or offers a relay (relay.c), from feature level 4:
 *               u8      1 if the sender gets the receiver's writes through a relay
 *               vector  the servers whose writes the sender offers to relay
 *               vector  the servers whose writes the receiver must relay to the sender
 *    SEEN     An acknowledgement: the changed part of the durable version vector.
 *    ASK      A request for missing entries of any writer: the durable version vector.
 *    CUT      No fields. The sender's log no longer has entries that the receiver needs.
 *    WINDOW   varint: the bytes of unacknowledged entries that the receiver of this message
 *             may send. Sent before each BEAT and after a change, from feature level 4.
 *
 * BEAT messages are not periodic. A site requests a BEAT from a peer after connecting,
 * when the peer has been missing an entry for beat_ns, or when causal stability needs
 * one. */
#include "replication/multi/causal_state.h"

/* While requests for missing entries (ASK) bring no entries, the interval between them
 * doubles, up to this multiple of resend_ns. */
enum { ASK_WAIT_MAX = 8 };
/* The multiples of beat_ns in patience_ns(). */
enum { SOURCE_BEATS = 10, RELAY_TRANSFER_BEATS = 30 };

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- WINDOW ---- */

static void say_window(struct causal *c, struct causal_peer *p)
{
    const size_t at = c->text.len;

    if (!c->announces) return;
    buf_put_u8(&c->text, CAUSAL_WINDOW);
    buf_put_varint(&c->text, c->window);
    causal_post(c, p, at, c->text.len - at, NULL);
    p->window_said = c->window;
}

static bool on_window(struct causal_peer *p, struct cursor *in)
{
    uint64_t bytes;

    if (!get_varint(in, &bytes) || bytes == 0 || cursor_remaining(in) > 0) return false;
    p->window = bytes;
    return true;
}

/* ---- BEAT ---- */

/* Returns the sum of the random process ids of all replicas, as far as this replica knows
 * them. A server gets a new id at each start, so two replicas that compute the same sum
 * know about the same restarts. Both have then discarded the undelivered entries that
 * they received from the earlier processes; see on_peer_restart(). */
uint64_t causal_starts(const struct causal *c)
{
    uint64_t sum = c->config.start;

    for (uint32_t i = 0; i < c->n_peers; i++)
        sum += c->peers[i].start;
    return sum;
}

int64_t causal_clock(struct causal *c, struct wall_time wall)
{
    /* The replica's clock never decreases, even if the wall clock does (N6 in
     * causal_state.h). */
    if (wall.ms * 1000 > c->clock) c->clock = wall.ms * 1000;
    return c->clock;
}

static void say_beat(struct causal *c, struct causal_peer *p, struct wall_time wall, bool asks)
{
    const size_t at = c->text.len;

    c->read.n = 0;
    for (uint32_t i = 0; i < c->n_fresh; i++)
        version_vector_advance(&c->read, c->fresh[i].dot);
    buf_put_u8(&c->text, CAUSAL_BEAT);
    buf_put_u8(&c->text, asks);
    buf_put_u64(&c->text, c->config.start);
    buf_put_u64(&c->text, causal_starts(c));
    buf_put_varint(&c->text, c->ready ? c->members : 0);
    buf_put_u64(&c->text, (uint64_t)causal_clock(c, wall));
    version_vector_encode(&c->text, &c->on_disk);
    version_vector_encode(&c->text, &c->read);
    causal_relay_put(c, p);
    causal_post(c, p, at, c->text.len - at, NULL);
}

/* Returns when to request a status message (BEAT) from peer `p`, or UINT64_MAX if none is
 * needed. */
static uint64_t beat_due(const struct causal *c, const struct causal_peer *p)
{
    if (p->cursor == CAUSAL_WAITS || causal_settle_waits(c, p)) return p->beat_at.ns;
    if (p->lacks.dot.n == 0) return UINT64_MAX;
    return later(p->beat_at.ns, p->lacks.since.ns + causal_beat_ns(c));
}

static void say_beats(struct causal *c, struct wall_time wall)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->up) continue;
        const bool asks = causal_due(c, beat_due(c, p));
        if (asks) p->beat_at.ns = c->now.ns + causal_beat_ns(c);
        /* A peer sends entries only after a BEAT, and so always knows the window. */
        if (asks || p->answer || p->window_said != c->window) say_window(c, p);
        if (asks || p->answer) say_beat(c, p, wall, asks);
        p->answer = false;
    }
}

/* A decoded status message (BEAT). Its two version vectors are stored in c->read and
 * c->read_too. */
struct beat {
    uint8_t asks;
    uint64_t start, starts, members, clock;
};

static bool get_beat(struct causal *c, struct cursor *in, struct beat *out)
{
    return get_u8(in, &out->asks) && out->asks <= 1 && get_u64(in, &out->start) &&
           out->start != 0 && get_u64(in, &out->starts) && get_varint(in, &out->members) &&
           get_u64(in, &out->clock) && version_vector_decode(in, &c->read) &&
           version_vector_decode(in, &c->read_too);
}

/* Handles a restart of peer `p`, whose new process has the id `start`. The peer may have
 * lost entries that it had reported, for example by a restore from backup. Our copy of
 * its version vector and the pending attempt to remove tombstones (c->mark) are therefore
 * reset, so that we do not wait forever for those entries. The peer's entries that await
 * delivery are discarded too, so that an entry which the peer has lost cannot be applied
 * here later (M13 in tests/model/README.md). Every peer then gets a status message
 * (BEAT), which shows that we know of the restart. */
static void on_peer_restart(struct causal *c, struct causal_peer *p, uint64_t start)
{
    p->start = start;
    p->vector.n = p->more.n = 0;
    p->cut = false;
    p->cursor = CAUSAL_WAITS;
    causal_discard(c, p->id);
    if (!c->config.bug_same_start) c->mark.is_set = false;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].answer = true;
}

/* Processes the clock and member list version in a peer's status message (BEAT). A peer
 * whose clock is too far ahead is treated as having a different member list. Reports from
 * such a peer do not count towards removing tombstones. */
static void on_clock(struct causal *c, struct causal_peer *p, const struct beat *b,
                     struct wall_time wall)
{
    const int64_t clock = (int64_t)b->clock;
    const bool is_early = causal_is_early(c, clock, wall);

    p->members = is_early ? 0 : b->members;
    if (is_early) c->early = p->id;
    /* A new replica that is still catching up advances its clock to the peers' clocks.
     * The peers may have removed tombstones up to those times without waiting for the new
     * replica. If the new replica made a write with an older timestamp, the peers could
     * no longer see that a delete overrides the write (M14 in tests/model/README.md). */
    if (!c->ready && !is_early && clock > c->clock) c->clock = clock;
    causal_settle_heard(c, p, clock);
}

static bool on_vector(struct causal *c, struct causal_peer *p)
{
    version_vector_merge(&p->vector, &c->read);
    causal_send_heard(c, p);
    c->progressed = true;
    return true;
}

static bool on_beat(struct causal *c, struct causal_peer *p, struct cursor *in,
                    struct wall_time wall)
{
    struct beat b;

    if (!get_beat(c, in, &b) || !causal_relay_get(c, p, in)) return false;
    if (b.start != p->start) on_peer_restart(c, p, b.start);
    if (p->cursor == CAUSAL_WAITS) p->cursor = CAUSAL_LOST;
    p->starts = b.starts;
    p->answer = p->answer || b.asks;
    version_vector_merge(&p->more, &c->read_too);
    on_clock(c, p, &b, wall);
    return on_vector(c, p);
}

/* ---- ASK and CUT ---- */

/* Returns whether every peer has reported that its log lacks the missing entries. */
static bool are_all_cut(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!c->peers[i].cut) return false;
    return true;
}

/* Returns how long an entry that peer `p` has must be missing here before `p` is asked for
 * the entry. Asking a distant peer sends entries across the link a second time if they are
 * merely waiting for that link. So a distant peer is asked late if the entry's usual source
 * is working. A relay gets even more time for a state transfer, because the rest of the
 * region can then fetch the state from that relay. */
static uint64_t patience_ns(const struct causal *c, const struct causal_peer *p)
{
    const uint64_t usual = rtt_timeout_ns(c->config.ask_ns, 2, c->rtt_ns);

    if (!p->is_distant) return usual;
    const struct dot dot = p->brings.dot;
    const struct causal_peer *writer = causal_peer_find(c, causal_server_of(dot.writer));
    if (writer == NULL) return usual;
    if (writer->relay.v != 0)
        return causal_beat_ns(c) * (p->cut ? RELAY_TRANSFER_BEATS : SOURCE_BEATS);
    if (are_all_cut(c)) return 0; /* The entry cannot be in transit. */
    if (!writer->up || writer->cut) return usual;
    return usual + causal_beat_ns(c) * (writer == p ? 1 : SOURCE_BEATS);
}

/* Returns true if the missing entry is the distant peer's own, and that peer is still sending
 * other replicas' entries because of an earlier ASK. The missing entry is queued after those
 * entries, and another ASK would make the queue longer. */
static bool is_queued(struct causal *c, const struct causal_peer *p)
{
    return p->is_distant && causal_server_of(p->brings.dot.writer).v == p->id.v &&
           !causal_due(c, p->relays_until.ns);
}

/* Returns true if peer `p` has an entry that this replica lacks, and the wait for that
 * entry has timed out. */
static bool may_ask(struct causal *c, const struct causal_peer *p)
{
    return p->up && p->brings.dot.n > 0 && !is_queued(c, p) &&
           causal_due(c, later(p->brings.since.ns + patience_ns(c, p), c->ask_at.ns));
}

/* Returns a nearby peer that is due to be asked and has not been asked for its missing
 * entry yet, or NULL. */
static struct causal_peer *find_nearby_helper(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_distant && !p->cut && p->asked_at.ns <= p->brings.since.ns && may_ask(c, p))
            return p;
    }
    return NULL;
}

void causal_transfer_failed(struct causal *c, struct server_id source)
{
    c->failed_source = source;
}

/* Returns how suitable peer `p` is as the source of a state transfer. Higher is better. */
static int source_rank(const struct causal *c, const struct causal_peer *p)
{
    if (p->id.v == c->failed_source.v) return 0;
    return p->is_distant ? 1 : 2;
}

/* Returns the peer to ask for missing entries (ASK), or NULL if no request is due. The
 * peer that is already sending such entries is preferred, and then a nearby peer. Otherwise
 * peers are tried round-robin. If a peer that is due has replied that its log no longer has
 * the entries (CUT), that peer is stored in *cut instead, so that its checkpoint can be
 * fetched. */
static struct causal_peer *find_helper(struct causal *c, struct server_id *cut)
{
    bool lacks = false;
    int best_rank = 0;

    if (c->helps && c->now.ns >= c->ask_at.ns && c->peers[c->asked].up) return &c->peers[c->asked];
    struct causal_peer *nearby = c->uses_relays ? find_nearby_helper(c) : NULL;
    if (nearby != NULL) return nearby;
    for (uint32_t i = 1; i <= c->n_peers; i++) {
        struct causal_peer *p = &c->peers[(c->asked + i) % c->n_peers];
        lacks = lacks || (p->up && p->brings.dot.n > 0);
        if (!may_ask(c, p)) continue;
        if (!p->cut) return p;
        if (source_rank(c, p) < best_rank) continue;
        best_rank = source_rank(c, p);
        *cut = p->id;
    }
    if (!lacks) c->ask_wait_ns = causal_resend_ns(c);
    return NULL;
}

static void say_ask(struct causal *c, struct server_id *cut)
{
    const size_t at = c->text.len;
    struct causal_peer *p = find_helper(c, cut);

    if (p == NULL && cut->v == 0) return;
    if (c->helps) c->ask_wait_ns = causal_resend_ns(c);
    c->ask_at.ns = c->now.ns + c->ask_wait_ns;
    if (c->ask_wait_ns < ASK_WAIT_MAX * causal_resend_ns(c)) c->ask_wait_ns *= 2;
    /* Forget which peers replied that their logs lack our missing entries (CUT). Either
     * every peer has been tried, or new entries have arrived and different ones are
     * missing now, so the peers' logs are worth trying again. */
    if (p == NULL || c->helps)
        for (uint32_t i = 0; i < c->n_peers; i++)
            c->peers[i].cut = false;
    c->helps = false;
    if (p == NULL) return;
    cut->v = 0;
    c->asked = (uint32_t)(p - c->peers);
    p->asked_at = c->now;
    buf_put_u8(&c->text, CAUSAL_ASK);
    version_vector_encode(&c->text, &c->on_disk);
    causal_post(c, p, at, c->text.len - at, NULL);
}

/* ---- entry points ---- */

void causal_tell(struct causal *c, struct wall_time wall, struct server_id *cut)
{
    causal_acknowledge(c);
    say_ask(c, cut);
    say_beats(c, wall);
}

static bool get_vector(struct causal *c, struct cursor *in)
{
    return version_vector_decode(in, &c->read) && cursor_remaining(in) == 0;
}

static bool on_cut(struct causal *c, struct causal_peer *p)
{
    p->cut = true;
    /* This peer's log lacks our missing entries, so ask the next peer immediately. */
    c->ask_at = c->now;
    return true;
}

bool causal_receive(struct causal *c, struct server_id from, struct bytes body, struct block *block,
                    struct instant now, struct wall_time wall)
{
    struct cursor in = cursor_of(body);
    struct causal_peer *p = causal_peer_find(c, from);
    uint8_t kind;

    c->now = now;
    c->stamped.n = 0;
    if (!get_u8(&in, &kind) || kind < CAUSAL_ENTRIES || kind > CAUSAL_WINDOW) return false;
    /* If the sender is not a member, ignore its message. Its entries could be older than
     * tombstones that have already been removed, and would then bring back deleted keys
     * (M13 in tests/model/README.md). */
    if (p == NULL)
        return !c->config.bug_removed || kind != CAUSAL_ENTRIES ||
               causal_take(c, NULL, &in, block, wall);
    p->heard = now;
    switch ((enum causal_kind)kind) {
    case CAUSAL_ENTRIES: return causal_take(c, p, &in, block, wall);
    case CAUSAL_BEAT: return on_beat(c, p, &in, wall);
    case CAUSAL_SEEN: return get_vector(c, &in) && on_vector(c, p);
    case CAUSAL_ASK: return get_vector(c, &in) && on_vector(c, p) && causal_send_all(c, p);
    case CAUSAL_CUT: return cursor_remaining(&in) == 0 && on_cut(c, p);
    case CAUSAL_WINDOW: return on_window(p, &in);
    }
    return false;
}
