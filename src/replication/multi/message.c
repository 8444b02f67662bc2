/* SPDX-License-Identifier: Apache-2.0 */
/* The messages between sites, beside entries.  The first byte of a message is its kind; then:
 *
 *   ENTRIES  blob payload, as often as there is one
 *   BEAT     u8 1: answer with another, u64 start, u64 sum of the starts of all members as they are
 *            known, varint version of the member list (0: the sender is not ready), i64 clock, vector
 *            on disk, vector of what is on its way there
 *   SEEN     vector: what changed of that on disk
 *   ASK      vector on disk
 *   CUT
 *
 * A site that has heard all from the others, and they from it, says nothing.  If it is in doubt it
 * beats, and gets an answer. */
#include "replication/multi/causal_state.h"

enum { ASK_WAIT_MAX = 8 }; /* times resend_ns, if asking does not help */

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- BEAT ---- */

/* Two sites with the same sum know the same life of each member, and keep nothing aside of an earlier
 * one. */
uint64_t causal_starts(const struct causal *c)
{
    uint64_t sum = c->config.start;

    for (uint32_t i = 0; i < c->n_peers; i++)
        sum += c->peers[i].start;
    return sum;
}

int64_t causal_clock(struct causal *c, struct wall wall)
{
    if (wall.ms * 1000 > c->clock) c->clock = wall.ms * 1000; /* N6 */
    return c->clock;
}

static void say_beat(struct causal *c, struct causal_peer *p, struct wall wall, bool asks)
{
    const size_t at = c->text.len;

    c->read.n = 0;
    for (uint32_t i = 0; i < c->n_fresh; i++)
        vector_raise(&c->read, c->fresh[i].dot);
    buf_put_u8(&c->text, CAUSAL_BEAT);
    buf_put_u8(&c->text, asks);
    buf_put_u64(&c->text, c->config.start);
    buf_put_u64(&c->text, causal_starts(c));
    buf_put_varint(&c->text, c->ready ? c->members : 0);
    buf_put_u64(&c->text, (uint64_t)causal_clock(c, wall));
    vector_encode(&c->text, &c->on_disk);
    vector_encode(&c->text, &c->read);
    causal_post(c, p, at, c->text.len - at, NULL);
}

/* The time at which an answer of it is wanted. */
static uint64_t beat_due(const struct causal *c, const struct causal_peer *p)
{
    if (p->cursor == CAUSAL_WAITS || causal_settle_waits(c, p)) return p->beat_at.ns;
    if (p->lacks.dot.n == 0) return UINT64_MAX;
    return later(p->beat_at.ns, p->lacks.since.ns + c->config.beat_ns);
}

static void say_beats(struct causal *c, struct wall wall)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->up) continue;
        const bool asks = causal_due(c, beat_due(c, p));
        if (asks) p->beat_at.ns = c->now.ns + c->config.beat_ns;
        if (asks || p->answer) say_beat(c, p, wall, asks);
        p->answer = false;
    }
}

struct beat { /* its vectors are in c->read and c->read_too */
    uint8_t asks;
    uint64_t start, starts, members, clock;
};

static bool get_beat(struct causal *c, struct cursor *in, struct beat *out)
{
    return get_u8(in, &out->asks) && out->asks <= 1 && get_u64(in, &out->start) &&
           out->start != 0 && get_u64(in, &out->starts) &&
           get_varint(in, &out->members) && get_u64(in, &out->clock) &&
           vector_decode(in, &c->read) && vector_decode(in, &c->read_too) &&
           cursor_left(in) == 0;
}

/* It may have lost some of what it told.  So nobody waits for that any more, nor may it still come from
 * here (M13).  All others are told that this is known. */
static void start_anew(struct causal *c, struct causal_peer *p, uint64_t start)
{
    p->start = start;
    p->vector.n = p->more.n = 0;
    p->cut = false;
    p->cursor = CAUSAL_WAITS;
    causal_take_none(c);
    if (!c->config.bug_same_start) c->mark.is_set = false;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].answer = true;
}

/* One whose clock is too far ahead counts as if it did not follow. */
static void on_clock(struct causal *c, struct causal_peer *p, const struct beat *b,
                     struct wall wall)
{
    const int64_t clock = (int64_t)b->clock;
    const bool is_early = causal_is_early(c, clock, wall);

    p->members = is_early ? 0 : b->members;
    if (is_early) c->early = p->id;
    /* A new site begins no earlier than the one whose data it has: others have settled without it,
     * by their clocks (M14). */
    if (!c->ready && !is_early && clock > c->clock) c->clock = clock;
    causal_settle_heard(c, p, clock);
}

static bool on_vector(struct causal *c, struct causal_peer *p)
{
    vector_join(&p->vector, &c->read);
    causal_send_heard(c, p);
    c->progressed = true;
    return true;
}

static bool on_beat(struct causal *c, struct causal_peer *p, struct cursor *in,
                    struct wall wall)
{
    struct beat b;

    if (!get_beat(c, in, &b)) return false;
    if (b.start != p->start) start_anew(c, p, b.start);
    if (p->cursor == CAUSAL_WAITS) p->cursor = CAUSAL_LOST;
    p->starts = b.starts;
    p->answer = p->answer || b.asks;
    vector_join(&p->more, &c->read_too);
    on_clock(c, p, &b, wall);
    return on_vector(c, p);
}

/* ---- SEEN ---- */

/* The first one leaves at once, the next ones together. */
static void say_seen(struct causal *c)
{
    const size_t at = c->text.len;

    if (c->untold.n == 0 || !causal_due(c, c->seen_at.ns)) return;
    buf_put_u8(&c->text, CAUSAL_SEEN);
    vector_encode(&c->text, &c->untold);
    const size_t len = c->text.len - at;
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (c->peers[i].up) causal_post(c, &c->peers[i], at, len, NULL);
    c->untold.n = 0;
    c->seen_at.ns = c->now.ns + c->config.seen_ns;
}

/* ---- ASK and CUT ---- */

/* One that has had something for a while that does not come.  One that helps goes on; else it is the
 * next one's turn.  If all their logs are cut, a state is needed. */
static struct causal_peer *find_helper(struct causal *c, struct server_id *cut)
{
    bool lacks = false;

    if (c->helps && c->now.ns >= c->ask_at.ns && c->peers[c->asked].up)
        return &c->peers[c->asked];
    for (uint32_t i = 1; i <= c->n_peers; i++) {
        struct causal_peer *p = &c->peers[(c->asked + i) % c->n_peers];
        if (!p->up || p->brings.dot.n == 0) continue;
        lacks = true;
        const uint64_t due = p->brings.since.ns + c->config.ask_ns;
        if (!causal_due(c, later(due, c->ask_at.ns))) continue;
        if (!p->cut) return p;
        *cut = p->id;
    }
    if (!lacks) c->ask_wait_ns = c->config.resend_ns;
    return NULL;
}

static void say_ask(struct causal *c, struct server_id *cut)
{
    const size_t at = c->text.len;
    struct causal_peer *p = find_helper(c, cut);

    if (p == NULL && cut->v == 0) return;
    if (c->helps) c->ask_wait_ns = c->config.resend_ns;
    c->ask_at.ns = c->now.ns + c->ask_wait_ns;
    if (c->ask_wait_ns < ASK_WAIT_MAX * c->config.resend_ns) c->ask_wait_ns *= 2;
    if (p == NULL || c->helps) /* then others' logs may do, too */
        for (uint32_t i = 0; i < c->n_peers; i++)
            c->peers[i].cut = false;
    c->helps = false;
    if (p == NULL) return;
    cut->v = 0;
    c->asked = (uint32_t)(p - c->peers);
    buf_put_u8(&c->text, CAUSAL_ASK);
    vector_encode(&c->text, &c->on_disk);
    causal_post(c, p, at, c->text.len - at, NULL);
}

/* ---- all of it ---- */

void causal_tell(struct causal *c, struct wall wall, struct server_id *cut)
{
    say_seen(c);
    say_ask(c, cut);
    say_beats(c, wall);
}

static bool get_vector(struct causal *c, struct cursor *in)
{
    return vector_decode(in, &c->read) && cursor_left(in) == 0;
}

static bool on_cut(struct causal *c, struct causal_peer *p)
{
    p->cut = true;
    c->ask_at = c->now; /* the next one */
    return true;
}

bool causal_receive(struct causal *c, struct server_id from, struct bytes body,
                    struct block *block, struct instant now, struct wall wall)
{
    struct cursor in = cursor_of(body);
    struct causal_peer *p = causal_peer_find(c, from);
    uint8_t kind;

    c->now = now;
    c->stamped.n = 0;
    if (!get_u8(&in, &kind) || kind < CAUSAL_ENTRIES || kind > CAUSAL_CUT) return false;
    if (p == NULL) /* it is no member: what it writes now comes too late (M13) */
        return !c->config.bug_removed || kind != CAUSAL_ENTRIES ||
               causal_take(c, NULL, &in, block, wall);
    p->heard = now;
    switch ((enum causal_kind)kind) {
    case CAUSAL_ENTRIES: return causal_take(c, p, &in, block, wall);
    case CAUSAL_BEAT: return on_beat(c, p, &in, wall);
    case CAUSAL_SEEN: return get_vector(c, &in) && on_vector(c, p);
    case CAUSAL_ASK:
        return get_vector(c, &in) && on_vector(c, p) && causal_send_all(c, p);
    case CAUSAL_CUT: return cursor_left(&in) == 0 && on_cut(c, p);
    }
    return false;
}
