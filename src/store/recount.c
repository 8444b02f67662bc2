/* SPDX-License-Identifier: Apache-2.0 */
/* Corrects the totals of a store from its own records. See recount.h. */
#include "store/recount.h"

#include "base/mutation.h"
#include "store/quarantine.h"

static void add_counts(struct item_counts *to, struct item_counts more)
{
    to->keys += more.keys;
    to->system_items += more.system_items;
}

static struct ttl_sum subtract_ttl_sums(struct ttl_sum a, struct ttl_sum b)
{
    return (struct ttl_sum){a.keys - b.keys, a.high_ms - b.high_ms, a.low_ms - b.low_ms};
}

void recount_on_freeze(struct store *s)
{
    struct recount *r = &s->recount;

    r->frozen_ttls = subtract_ttl_sums(s->ttls, r->ttls_before);
    r->ttls_before = s->ttls;
    /* An earlier checkpoint that was never completed may have changed the engine. */
    r->written = (struct totals_delta){.is_unknown = r->written.is_unknown ||
                                                     s->root.partial_index.v != 0};
}

void recount_begin_job(struct store *s)
{
    const struct recount *r = &s->recount;
    struct store_job *job = s->job;

    job->written = r->written;
    job->written.is_unknown |= store_checkpoint_is_corrupt(s) ||
                               IS_MUTANT(s->config.mutant, flags_trusted);
    job->counts_before = (struct item_counts){s->frozen->wiped ? 0 : s->root.keys,
                                              s->root.system_items};
    job->corrects_counts = r->is_confirmed && !s->frozen->wiped;
    if (job->corrects_counts) job->count_error = r->digest_error;
}

void recount_add_write(struct totals_delta *t, const struct item_record *old, const struct node *n)
{
    const bool is_key = key_position_kind((struct key_position){n->position}) == POSITION_KEY;
    struct item_counts removed = {0};

    if (old != NULL) item_counts_add_record(&removed, n->position, old->type);
    t->counts.keys -= removed.keys;
    t->counts.system_items -= removed.system_items;
    if (n->kind == NODE_RECORD) item_counts_add_record(&t->counts, n->position, node_type(n));
    if (is_key && old != NULL) ttl_sum_add(&t->ttls, record_key_expiry_ms(old), -1);
    if (is_key) ttl_sum_add(&t->ttls, node_key_expiry_ms(n), 1);
}

void recount_set_root_counts(struct store_job *job)
{
    struct item_counts c = {job->root.keys, job->root.system_items};

    if (!job->written.is_unknown) {
        c = job->counts_before;
        add_counts(&c, job->written.counts);
    }
    add_counts(&c, job->count_error);
    job->root.keys = clamp_count(c.keys);
    job->root.system_items = clamp_count(c.system_items);
}

/* Adjusts the totals in memory by the miscount that the completed checkpoint has found. The key
 * totals need no adjustment if a wipe (FLUSHALL) has reset them since. */
static void correct_totals(struct store *s)
{
    const struct store_job *job = s->job;
    struct recount *r = &s->recount;
    struct item_counts error = {job->root.keys - s->frozen_root.keys,
                                job->root.system_items - s->frozen_root.system_items};
    struct ttl_sum excess = {0};

    if (s->memtable->wiped)
        error.keys = 0;
    else if (!job->written.is_unknown)
        excess = subtract_ttl_sums(r->frozen_ttls, job->written.ttls);
    if (error.keys == 0 && error.system_items == 0 && excess.keys == 0 && excess.high_ms == 0 &&
        excess.low_ms == 0)
        return;
    r->corrections++;
    s->ttls = subtract_ttl_sums(s->ttls, excess);
    r->ttls_before = subtract_ttl_sums(r->ttls_before, excess);
    add_counts(&s->count, error);
    if (s->n_staged_wipes > 0) error.keys = 0;
    add_counts(&s->count_with_staged, error);
    s->entry_undo.is_valid = false;
}

void recount_on_job_done(struct store *s, int error)
{
    struct recount *r = &s->recount;

    /* A job that reports an error may still have committed. */
    if (error != 0) {
        r->written.is_unknown = true;
        return;
    }
    r->written = s->job->written;
    if (s->job->next_part_start != 0) return;
    r->written = (struct totals_delta){0};
    correct_totals(s);
    if (!s->job->corrects_counts && !s->frozen->wiped) return;
    r->digest_error = (struct item_counts){0};
    r->is_confirmed = false;
    quarantine_clear_missing_records(s);
}

bool store_confirm_digest(struct store *s, struct log_index index)
{
    struct recount *r = &s->recount;

    if (s->digest.index.v == index.v &&
        (r->digest_error.keys != 0 || r->digest_error.system_items != 0 ||
         store_corruption_status(s).has_missing_records))
        r->is_confirmed = true;
    return r->is_confirmed;
}

void store_count_skipped_effect(struct store *s, int8_t keys)
{
    s->count.keys += (uint64_t)keys;
    s->count_with_staged.keys += (uint64_t)keys;
}

uint32_t store_correction_count(const struct store *s)
{
    return s->recount.corrections;
}
