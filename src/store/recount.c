/* SPDX-License-Identifier: Apache-2.0 */
/* Corrects the totals of a store from its own records. See recount.h. */
#include "store/recount.h"

#include "store/quarantine.h"

static void counts_sum(struct counts *to, struct counts more)
{
    to->keys += more.keys;
    to->system += more.system;
}

static struct ttl_sum ttls_minus(struct ttl_sum a, struct ttl_sum b)
{
    return (struct ttl_sum){a.keys - b.keys, a.high_ms - b.high_ms, a.low_ms - b.low_ms};
}

void recount_freeze(struct store *s)
{
    struct recount *r = &s->recount;

    r->frozen_ttls = ttls_minus(s->ttls, r->ttls_before);
    r->ttls_before = s->ttls;
    r->written = (struct totals){.is_unknown = s->root.towards.v != 0};
}

void recount_begin_job(struct store *s)
{
    const struct recount *r = &s->recount;
    struct job *job = s->job;

    job->written = r->written;
    job->written.is_unknown |= store_checkpoint_is_tainted(s) || s->config.bug_flags_trusted;
    job->counts_before = (struct counts){s->frozen->wiped ? 0 : s->root.keys, s->root.system};
    job->corrects_counts = r->is_confirmed && !s->frozen->wiped;
    if (job->corrects_counts) job->count_error = r->digest_error;
}

void recount_add_write(struct totals *t, const struct record *old, const struct node *n)
{
    const bool is_key = key_place_kind((struct key_place){n->place}) == PLACE_KEY;
    struct counts removed = {0};

    if (old != NULL) counts_record(&removed, n->place, old->type);
    t->counts.keys -= removed.keys;
    t->counts.system -= removed.system;
    if (n->what == NODE_RECORD) counts_record(&t->counts, n->place, node_type(n));
    if (is_key && old != NULL) ttl_sum_add(&t->ttls, ttl_of_record(old), -1);
    if (is_key) ttl_sum_add(&t->ttls, ttl_of_node(n), 1);
}

void recount_set_root(struct job *job)
{
    struct counts c = {job->root.keys, job->root.system};

    if (!job->written.is_unknown) {
        c = job->counts_before;
        counts_sum(&c, job->written.counts);
    }
    counts_sum(&c, job->count_error);
    job->root.keys = count_or_zero(c.keys);
    job->root.system = count_or_zero(c.system);
}

/* Adds to the totals in memory what the completed checkpoint has found them to lack. A
 * later wipe has made the totals of the keys exact again. */
static void correct_totals(struct store *s)
{
    const struct job *job = s->job;
    struct recount *r = &s->recount;
    struct counts error = {job->root.keys - s->frozen_root.keys,
                           job->root.system - s->frozen_root.system};
    struct ttl_sum excess = {0};

    if (s->memtable->wiped)
        error.keys = 0;
    else if (!job->written.is_unknown)
        excess = ttls_minus(r->frozen_ttls, job->written.ttls);
    if (error.keys == 0 && error.system == 0 && excess.keys == 0 && excess.high_ms == 0 &&
        excess.low_ms == 0)
        return;
    r->corrections++;
    s->ttls = ttls_minus(s->ttls, excess);
    r->ttls_before = ttls_minus(r->ttls_before, excess);
    counts_sum(&s->count, error);
    if (s->wipes > 0) error.keys = 0;
    counts_sum(&s->count_newest, error);
    s->draft.whole = false;
}

void recount_job_done(struct store *s, int error)
{
    struct recount *r = &s->recount;

    /* A job that reports an error may still have committed. */
    if (error != 0) {
        r->written.is_unknown = true;
        return;
    }
    r->written = s->job->written;
    if (s->job->next != 0) return;
    correct_totals(s);
    if (!s->job->corrects_counts && !s->frozen->wiped) return;
    r->digest_error = (struct counts){0};
    r->is_confirmed = false;
    quarantine_clear_missing(s);
}

bool store_confirm_digest(struct store *s, struct log_index index)
{
    struct recount *r = &s->recount;

    if (s->digest.index.v == index.v && (r->digest_error.keys != 0 || r->digest_error.system != 0 ||
                                         store_corruption(s).lacks_records))
        r->is_confirmed = true;
    return r->is_confirmed;
}

void store_count_skipped_effect(struct store *s, int8_t keys)
{
    s->count.keys += (uint64_t)keys;
    s->count_newest.keys += (uint64_t)keys;
}

uint32_t store_count_corrections(const struct store *s)
{
    return s->recount.corrections;
}
