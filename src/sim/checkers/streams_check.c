/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the history of the streams workload against the rules in streams.h.
 *
 * Within a consumer group, a stream entry only moves forward: from undelivered to
 * pending, and from pending to acknowledged. The checker therefore does not have to
 * search for a valid order of the requests. The checker derives from the replies the
 * earliest and latest time of both transitions, and then checks each reply against those
 * times. */
#include "sim/workloads/commands/streams.h"

struct streams_checker {
    struct world *world;
    const struct stream_op *ops, *ops_end;
    const struct stream_entry_ref *entry_refs;
    /* All entries of the stream, including deleted ones, sorted by id. */
    const struct stream_entry_ref *entries;
    uint32_t n_entries;
    /* For each element of `entries`, the time ranges in which the entry changed state. */
    struct entry_lifecycle *lifecycles;
    uint32_t group;
};

struct entry_lifecycle {
    uint64_t added_by_ns; /* The entry was in the stream by this time. */
    /* Earliest and latest time at which an XDEL deleted the entry. `deleted_from_ns` is
     * NEVER_NS if no XDEL can have taken effect. `deleted_by_ns` is NEVER_NS if no XDEL
     * is known to have taken effect. */
    uint64_t deleted_from_ns, deleted_by_ns;
    /* The consumer group being checked had delivered the stream entry to a consumer by
     * this time at the latest. The remaining fields also refer only to that group. */
    uint64_t delivered_by_ns;
    /* Earliest and latest time at which an XACK removed the entry from the pending list,
     * or NEVER_NS. */
    uint64_t acked_from_ns, acked_by_ns;
    /* Number of reads that returned the entry, and of XACKs that returned 1. */
    uint32_t n_reads, n_removals;
    bool noack; /* A read with NOACK delivered the entry. */
};

[[noreturn]] static void fail_stream_rule(const struct streams_checker *ck, uint64_t id,
                                          const struct stream_op *e, const char *what)
{
    world_fail(ck->world,
               "entry " ID_FORMAT " %s\n  seen by request %d, of g%u, asked at %" PRIu64 " ms",
               ID_PARTS(id), what, (int)(e - ck->ops), e->group, e->invoked_ns / NS_PER_MS);
}

static void lower_time_limit(uint64_t *limit_ns, uint64_t ns)
{
    if (ns < *limit_ns) *limit_ns = ns;
}

static bool is_op_of_current_group(const struct streams_checker *ck, const struct stream_op *e)
{
    return e->group == ck->group && e->outcome != OUTCOME_FAILED && e->kind != STREAM_OP_ADD &&
           e->kind != STREAM_OP_DELETE && e->kind != STREAM_OP_RANGE;
}

/* Returns the index of the first of `n` sorted entries whose id is at least `id`. */
static uint32_t lower_bound_by_id(const struct stream_entry_ref *all, uint32_t n, uint64_t id)
{
    uint32_t low = 0;

    while (low < n) {
        const uint32_t middle = (low + n) / 2;
        if (all[middle].id < id)
            low = middle + 1;
        else
            n = middle;
    }
    return low;
}

static bool op_includes_entry(const struct streams_checker *ck, const struct stream_op *e,
                              uint64_t id)
{
    const uint32_t at = lower_bound_by_id(ck->entry_refs + e->first_ref, e->n_refs, id);

    return at < e->n_refs && ck->entry_refs[e->first_ref + at].id == id;
}

static struct entry_lifecycle *find_and_check_lifecycle(const struct streams_checker *ck,
                                                        const struct stream_op *e, uint32_t nth)
{
    const struct stream_entry_ref *m = &ck->entry_refs[e->first_ref + nth];
    const uint32_t at = lower_bound_by_id(ck->entries, ck->n_entries, m->id);

    if (nth > 0 && m[-1].id >= m->id) fail_stream_rule(ck, m->id, e, "is out of order (G1, G2)");
    if (at == ck->n_entries || ck->entries[at].id != m->id)
        fail_stream_rule(ck, m->id, e, "is not in the stream (G1)");
    if (m->added_by >= 0 && m->added_by != ck->entries[at].added_by)
        fail_stream_rule(ck, m->id, e, "has different content in the final XRANGE (G1)");
    return &ck->lifecycles[at];
}

/* ---- the stream ---- */

/* Collects all entries that the stream has ever had. The final XRANGE lists the entries
 * that still exist. Deleted entries are taken from earlier replies, which works because
 * clients send XDEL only for ids that a reply has shown. */
static void collect_all_entries(struct streams_checker *ck)
{
    const struct stream_op *range = ck->ops_end - 1;
    struct stream_entry_ref *all = mem_alloc_zeroed(
        &ck->world->mem, (range->n_refs + (size_t)(ck->ops_end - ck->ops)) * sizeof *all);
    uint32_t n = range->n_refs;

    memcpy(all, ck->entry_refs + range->first_ref, n * sizeof *all);
    for (const struct stream_op *e = ck->ops; e < ck->ops_end; e++) {
        if (e->kind != STREAM_OP_DELETE || e->outcome == OUTCOME_FAILED) continue;
        const uint64_t id = ck->entry_refs[e->first_ref].id;
        const uint32_t at = lower_bound_by_id(all, n, id);
        if (at < n && all[at].id == id) continue;
        const struct stream_entry_ref *m = ck->entry_refs;
        while (m->id != id || m->added_by < 0)
            m++;
        memmove(all + at + 1, all + at, (n++ - at) * sizeof *all);
        all[at] = *m;
    }
    ck->entries = all;
    ck->n_entries = n;
}

static void check_deletions(const struct streams_checker *ck)
{
    for (struct entry_lifecycle *c = ck->lifecycles; c < ck->lifecycles + ck->n_entries; c++)
        c->deleted_from_ns = c->deleted_by_ns = NEVER_NS;
    for (const struct stream_op *e = ck->ops; e < ck->ops_end; e++)
        for (uint32_t i = 0; i < e->n_refs; i++) {
            const struct stream_entry_ref *m = &ck->entry_refs[e->first_ref + i];
            struct entry_lifecycle *c = find_and_check_lifecycle(ck, e, i);
            if (m->added_by >= 0 && c->deleted_by_ns < e->invoked_ns)
                fail_stream_rule(ck, m->id, e, "is returned after its XDEL (G8)");
            if (e->kind != STREAM_OP_DELETE || e->outcome == OUTCOME_FAILED) continue;
            lower_time_limit(&c->deleted_from_ns, e->invoked_ns);
            lower_time_limit(&c->deleted_by_ns, e->completed_ns);
        }
}

static void check_additions(const struct streams_checker *ck)
{
    struct hmap seen = hmap_new(&ck->world->mem);
    uint64_t by_ns = NEVER_NS;

    for (uint32_t i = ck->n_entries; i-- > 0;) {
        const struct stream_entry_ref *entry = &ck->entries[i];
        check(entry->added_by < ck->ops_end - ck->ops);
        const struct stream_op *e = &ck->ops[entry->added_by];
        if (e->kind != STREAM_OP_ADD || e->outcome == OUTCOME_FAILED)
            fail_stream_rule(ck, entry->id, e, "exists although its XADD was rejected (G1)");
        if (hmap_put(&seen, (uint64_t)entry->added_by, ck->lifecycles) != NULL)
            fail_stream_rule(ck, entry->id, e, "was added twice (G1)");
        if (by_ns < e->invoked_ns)
            fail_stream_rule(ck, entry->id, e, "precedes an entry that was added earlier (G1)");
        lower_time_limit(&by_ns, e->completed_ns);
        ck->lifecycles[i].added_by_ns = by_ns;
    }
    hmap_free(&seen);
}

/* ---- time limits within a consumer group ---- */

static void record_ack(struct entry_lifecycle *c, const struct stream_op *e)
{
    lower_time_limit(&c->acked_by_ns, e->completed_ns);
    if (e->outcome == OUTCOME_UNKNOWN && c->n_removals == 0)
        lower_time_limit(&c->acked_from_ns, e->invoked_ns);
    if (!e->removed) return;
    c->acked_from_ns = e->invoked_ns;
    c->n_removals++;
}

/* Handles an XREADGROUP that returned fewer entries than COUNT. That read reached the end
 * of the stream, so the consumer group has delivered every entry that existed when the
 * read was sent. */
static void record_read_to_end(const struct streams_checker *ck, const struct stream_op *e)
{
    for (uint32_t i = 0; i < ck->n_entries && ck->lifecycles[i].added_by_ns < e->invoked_ns; i++)
        lower_time_limit(&ck->lifecycles[i].delivered_by_ns, e->completed_ns);
}

/* Returns whether XDEL may have deleted the stream entry before the consumer group
 * delivered the entry to any consumer. */
static bool may_be_skipped(const struct entry_lifecycle *c)
{
    return c->n_reads == 0 && c->deleted_from_ns != NEVER_NS;
}

/* Allows a stream entry to be missing from the consumer group's pending list without any
 * XACK, by lowering c->acked_from_ns, the earliest time at which the entry may have left
 * that list. The entry was never pending if a NOACK read delivered it, or if XDEL deleted
 * it before delivery. XCLAIM and XAUTOCLAIM also remove a deleted entry from the pending
 * list. `has_unknown_noack` means that some NOACK read has an unknown outcome. */
static void allow_removal_without_ack(struct entry_lifecycle *c, bool has_unknown_noack)
{
    lower_time_limit(&c->acked_from_ns, c->deleted_from_ns);
    if (c->noack || may_be_skipped(c) || (c->n_reads == 0 && has_unknown_noack))
        c->acked_from_ns = 0;
}

static void compute_time_limits(const struct streams_checker *ck)
{
    bool has_unknown_noack = false;

    for (struct entry_lifecycle *c = ck->lifecycles; c < ck->lifecycles + ck->n_entries; c++) {
        c->delivered_by_ns = c->acked_from_ns = c->acked_by_ns = NEVER_NS;
        c->n_reads = c->n_removals = 0;
        c->noack = false;
    }
    for (const struct stream_op *e = ck->ops; e < ck->ops_end; e++) {
        if (!is_op_of_current_group(ck, e)) continue;
        has_unknown_noack |= e->noack && e->outcome == OUTCOME_UNKNOWN;
        if (stream_op_is_read(e) && e->n_refs < ENTRIES_PER_READ &&
            (e->n_refs > 0 || e->kind == STREAM_OP_READ))
            record_read_to_end(ck, e);
        for (uint32_t i = 0; i < e->n_refs; i++) {
            struct entry_lifecycle *c = find_and_check_lifecycle(ck, e, i);
            lower_time_limit(&c->delivered_by_ns, e->completed_ns);
            c->n_reads += stream_op_is_read(e);
            c->noack |= e->noack;
            if (e->kind == STREAM_OP_ACK) record_ack(c, e);
        }
    }
    for (uint32_t i = 0; i < ck->n_entries; i++)
        allow_removal_without_ack(&ck->lifecycles[i], has_unknown_noack);
    for (uint32_t i = ck->n_entries; i-- > 1;)
        lower_time_limit(&ck->lifecycles[i - 1].delivered_by_ns, ck->lifecycles[i].delivered_by_ns);
}

/* ---- checking replies against the limits ---- */

static void check_pending_owner(const struct streams_checker *ck, const struct stream_op *pending,
                                const struct stream_entry_ref *m)
{
    int64_t deliveries_min = 1, deliveries_max = 1;
    bool owned = false;

    for (const struct stream_op *e = ck->ops;
         e < ck->ops_end && e->invoked_ns <= pending->completed_ns; e++) {
        if (!is_op_of_current_group(ck, e) || (!stream_op_is_read(e) && e->kind != STREAM_OP_CLAIM))
            continue;
        if (e->outcome == OUTCOME_OK && !op_includes_entry(ck, e, m->id)) continue;
        owned |= e->consumer == m->owner;
        deliveries_max += !stream_op_is_read(e);
        deliveries_min += !stream_op_is_read(e) && e->completed_ns < pending->invoked_ns;
    }
    if (!owned)
        fail_stream_rule(ck, m->id, pending, "is owned by a consumer that never received it (G5)");
    if (m->deliveries < deliveries_min || m->deliveries > deliveries_max)
        fail_stream_rule(ck, m->id, pending, "has a wrong delivery count (G5)");
}

static void check_entry_in_op(const struct streams_checker *ck, const struct stream_op *e,
                              uint32_t nth)
{
    const struct stream_entry_ref *m = &ck->entry_refs[e->first_ref + nth];
    const struct entry_lifecycle *c = find_and_check_lifecycle(ck, e, nth);

    if (stream_op_is_read(e) && c->n_reads > 1)
        fail_stream_rule(ck, m->id, e, "is delivered as new to two reads (G2)");
    if (stream_op_is_read(e) && c->delivered_by_ns < e->invoked_ns)
        fail_stream_rule(ck, m->id, e, "is delivered as new after the group has passed it (G2)");
    if (stream_op_is_read(e) && nth > 0)
        for (const struct entry_lifecycle *skipped = find_and_check_lifecycle(ck, e, nth - 1) + 1;
             skipped < c; skipped++)
            if (skipped->deleted_from_ns > e->completed_ns)
                fail_stream_rule(ck, m->id, e,
                                 "is delivered, but the entry before it is skipped (G2)");
    if (c->noack && !stream_op_is_read(e) && (e->kind != STREAM_OP_ACK || e->removed))
        fail_stream_rule(ck, m->id, e, "is pending after a read with NOACK (G7)");
    if ((e->kind != STREAM_OP_ACK || e->removed) && c->acked_by_ns < e->invoked_ns)
        fail_stream_rule(ck, m->id, e, "is pending after its XACK (G4)");
    if (e->removed && c->n_removals > 1) fail_stream_rule(ck, m->id, e, "is removed twice (G4)");
    if (e->kind == STREAM_OP_ACK && e->completed_ns < c->acked_from_ns)
        fail_stream_rule(ck, m->id, e, "is not pending, and no XACK has removed it (G3)");
    if (e->kind == STREAM_OP_PENDING) check_pending_owner(ck, e, m);
}

static void check_pending_list_complete(const struct streams_checker *ck,
                                        const struct stream_op *pending)
{
    for (uint32_t i = 0; i < ck->n_entries; i++) {
        const struct entry_lifecycle *c = &ck->lifecycles[i];
        if (c->delivered_by_ns < pending->invoked_ns && pending->completed_ns < c->acked_from_ns &&
            !op_includes_entry(ck, pending, ck->entries[i].id))
            fail_stream_rule(ck, ck->entries[i].id, pending,
                             "is not pending, and no XACK has removed it (G3)");
    }
}

/* Checks the stream entries that the consumer group delivered but no client received
 * (rule G3 in streams.h). Each must have gone to an XREADGROUP with an unknown outcome,
 * and each such read accounts for at most COUNT consecutive entries. The entries are
 * assigned greedily to the oldest unused read, because no other assignment accounts for
 * more entries. */
static void check_unreceived_deliveries(const struct streams_checker *ck)
{
    const struct stream_op *e = ck->ops;
    /* The loop assigns entries that no client received to XREADGROUPs of unknown outcome.
     * This is the number of further entries that the last such XREADGROUP may have
     * delivered. */
    uint32_t left = 0;

    for (uint32_t i = 0; i < ck->n_entries; i++) {
        const struct entry_lifecycle *c = &ck->lifecycles[i];
        /* The consumer group never delivered this entry. That is allowed, because an XADD
         * with an unknown outcome can add an entry after the last XREADGROUP. */
        if (c->delivered_by_ns == NEVER_NS) return;
        if (may_be_skipped(c)) continue;
        ck->world->report.marks[c->n_reads > 0 ? MARK_group_deliveries : MARK_unknown_deliveries]++;
        if (c->n_reads > 0 || left > 0) {
            left = c->n_reads > 0 ? 0 : left - 1;
            continue;
        }
        while (e < ck->ops_end && !(is_op_of_current_group(ck, e) && stream_op_is_read(e) &&
                                    e->outcome == OUTCOME_UNKNOWN))
            e++;
        if (e == ck->ops_end || e->invoked_ns > c->delivered_by_ns)
            world_fail(ck->world, "entry " ID_FORMAT " was delivered to no consumer of g%u (G3)",
                       ID_PARTS(ck->entries[i].id), ck->group);
        e++;
        left = ENTRIES_PER_READ - 1;
    }
}

void streams_check(struct world *w, const struct stream_history *h)
{
    struct streams_checker ck = {.world = w,
                                 .ops = (const void *)h->ops.at,
                                 .ops_end = (const void *)(h->ops.at + h->ops.len),
                                 .entry_refs = (const void *)h->entry_refs.at};

    collect_all_entries(&ck);
    ck.lifecycles = mem_alloc_zeroed(&w->mem, (ck.n_entries + 1) * sizeof *ck.lifecycles);
    check_deletions(&ck);
    check_additions(&ck);
    for (; ck.group < N_CONSUMER_GROUPS; ck.group++) {
        compute_time_limits(&ck);
        for (const struct stream_op *e = ck.ops; e < ck.ops_end; e++) {
            if (!is_op_of_current_group(&ck, e) || e->outcome != OUTCOME_OK) continue;
            for (uint32_t i = 0; i < e->n_refs; i++)
                check_entry_in_op(&ck, e, i);
            if (e->kind == STREAM_OP_PENDING) check_pending_list_complete(&ck, e);
        }
        check_unreceived_deliveries(&ck);
    }
}
