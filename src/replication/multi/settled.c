/* SPDX-License-Identifier: Apache-2.0 */
/* When a site may forget (M11); tests/model/multi/settled.py is the same in Python.
 *
 * 1. The site marks its clock X and its vector V.
 * 2. Each other site tells a clock after X and a vector that covers V.  That vector is kept.
 * 3. All of that has come here.
 *
 * Now nothing can come any more that is older than X, or that has not seen V: `settled` is X.  There is
 * one mark at a time, and only while something waits to be forgotten. */
#include "replication/multi/causal_state.h"

/* A new site has all that it joins with once it has what one that follows its list had (M14). */
static void join(struct causal *c)
{
    struct causal_mark *m = &c->mark;

    if (m->is_set) return;
    m->is_set = true;
    m->vector.n = 0;
    vector_join(&m->vector, &c->read);
    vector_join(&m->vector, &c->read_too);
}

bool causal_has_joined(const struct causal *c)
{
    return !c->ready && c->mark.is_set && vector_covers(&c->on_disk, &c->mark.vector);
}

/* Its BEAT alone counts: what it tells between two beats is not all that it has. */
void causal_settle_heard(struct causal *c, struct causal_peer *p, int64_t clock)
{
    const struct causal_mark *m = &c->mark;
    const struct causal_config *bug = &c->config;

    if (p->members != c->members && !bug->bug_same_members) return; /* M13 */
    if (!c->ready)
        join(c);
    else if (p->starts == causal_starts(c) &&
             (clock > m->clock || bug->bug_settled_clocks) &&
             (vector_covers(&c->read, &m->vector) || bug->bug_settled_there))
        p->passed = true;
}

bool causal_settle_waits(const struct causal *c, const struct causal_peer *p)
{
    return c->ready ? c->mark.is_set && !p->passed : !c->mark.is_set;
}

static void set_mark(struct causal *c, struct wall wall)
{
    struct causal_mark *m = &c->mark;

    m->is_set = true;
    m->is_kept = false;
    m->clock = causal_clock(c, wall);
    /* Entries without a stamp, too: an item names whichever changed it last. */
    m->index = c->durable.v > c->last.v ? c->durable : c->last;
    m->vector.n = 0;
    vector_join(&m->vector, &c->vector);
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].passed = false;
}

/* Step 2. */
static bool have_passed(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!c->peers[i].passed) return false;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        vector_join(&c->mark.vector, &c->peers[i].vector);
        vector_join(&c->mark.vector, &c->peers[i].more);
    }
    return true;
}

bool causal_settle(struct causal *c, struct wall wall, bool forgets)
{
    struct causal_mark *m = &c->mark;

    if (!c->ready) return false;
    if (!forgets) {
        m->is_set = false;
        return false;
    }
    if (!m->is_set && !causal_due(c, c->mark_at.ns)) return false;
    if (!m->is_set) set_mark(c, wall);
    m->is_kept = m->is_kept || have_passed(c);
    if (!m->is_kept) return false;
    if (!vector_covers(&c->on_disk, &m->vector) && !c->config.bug_settled_here)
        return false;
    c->settled = (struct settled){m->clock / 1000, m->index};
    m->is_set = false;
    c->mark_at.ns = c->now.ns + c->config.beat_ns;
    causal_due(c, c->mark_at.ns);
    return true;
}
