/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the history of the streams workload against the rules in streams.h.
 *
 * Within a consumer group, a stream entry only moves forward: from undelivered to
 * pending, and from pending to acknowledged. The checker therefore does not have to
 * search for a valid order of the requests. The checker derives from the replies the
 * earliest and latest time of both transitions, and then checks each reply against those
 * times. */
#include "sim/workloads/streams.h"

struct checker {
    struct world *world;
    const struct errand *errands, *end;
    const struct mention *mentions;
    /* All entries of the stream, including deleted ones, sorted by id. */
    const struct mention *entries;
    uint32_t n_entries;
    /* For each element of `entries`, the time ranges in which the entry changed state. */
    struct course *courses;
    uint32_t group;
};

struct course {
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

static _Noreturn void fail(const struct checker *j, uint64_t id, const struct errand *e,
                           const char *what)
{
    world_fail(j->world,
               "entry " ID_FORMAT " %s\n  seen by request %d, of g%u, asked at %" PRIu64 " ms",
               ID_PARTS(id), what, (int)(e - j->errands), e->group, e->asked_ns / NS_PER_MS);
}

static void lower(uint64_t *bound_ns, uint64_t ns)
{
    if (ns < *bound_ns) *bound_ns = ns;
}

static bool is_of_group(const struct checker *j, const struct errand *e)
{
    return e->group == j->group && e->fate != FATE_REFUSED && e->kind != ERRAND_ADD &&
           e->kind != ERRAND_DELETE && e->kind != ERRAND_RANGE;
}

/* Returns the index of the first of `n` sorted entries whose id is at least `id`. */
static uint32_t place_of(const struct mention *all, uint32_t n, uint64_t id)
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

static bool names(const struct checker *j, const struct errand *e, uint64_t id)
{
    const uint32_t at = place_of(j->mentions + e->first, e->n, id);

    return at < e->n && j->mentions[e->first + at].id == id;
}

static struct course *course_of(const struct checker *j, const struct errand *e, uint32_t nth)
{
    const struct mention *m = &j->mentions[e->first + nth];
    const uint32_t at = place_of(j->entries, j->n_entries, m->id);

    if (nth > 0 && m[-1].id >= m->id) fail(j, m->id, e, "is out of order (G1, G2)");
    if (at == j->n_entries || j->entries[at].id != m->id)
        fail(j, m->id, e, "is not in the stream (G1)");
    if (m->added_by >= 0 && m->added_by != j->entries[at].added_by)
        fail(j, m->id, e, "has different content in the final XRANGE (G1)");
    return &j->courses[at];
}

/* ---- the stream ---- */

/* Collects all entries that the stream has ever had. The final XRANGE lists the entries
 * that still exist. Deleted entries are taken from earlier replies, which works because
 * clients send XDEL only for ids that a reply has shown. */
static void find_entries(struct checker *j)
{
    const struct errand *range = j->end - 1;
    struct mention *all = mem_alloc_zeroed(
        &j->world->mem, (range->n + (size_t)(j->end - j->errands)) * sizeof *all);
    uint32_t n = range->n;

    memcpy(all, j->mentions + range->first, n * sizeof *all);
    for (const struct errand *e = j->errands; e < j->end; e++) {
        if (e->kind != ERRAND_DELETE || e->fate == FATE_REFUSED) continue;
        const uint64_t id = j->mentions[e->first].id;
        const uint32_t at = place_of(all, n, id);
        if (at < n && all[at].id == id) continue;
        const struct mention *m = j->mentions;
        while (m->id != id || m->added_by < 0)
            m++;
        memmove(all + at + 1, all + at, (n++ - at) * sizeof *all);
        all[at] = *m;
    }
    j->entries = all;
    j->n_entries = n;
}

static void check_deleted(const struct checker *j)
{
    for (struct course *c = j->courses; c < j->courses + j->n_entries; c++)
        c->deleted_from_ns = c->deleted_by_ns = NEVER_NS;
    for (const struct errand *e = j->errands; e < j->end; e++)
        for (uint32_t i = 0; i < e->n; i++) {
            const struct mention *m = &j->mentions[e->first + i];
            struct course *c = course_of(j, e, i);
            if (m->added_by >= 0 && c->deleted_by_ns < e->asked_ns)
                fail(j, m->id, e, "is returned after its XDEL (G8)");
            if (e->kind != ERRAND_DELETE || e->fate == FATE_REFUSED) continue;
            lower(&c->deleted_from_ns, e->asked_ns);
            lower(&c->deleted_by_ns, e->told_ns);
        }
}

static void check_stream(const struct checker *j)
{
    struct hmap seen = hmap_new(&j->world->mem);
    uint64_t by_ns = NEVER_NS;

    for (uint32_t i = j->n_entries; i-- > 0;) {
        const struct mention *entry = &j->entries[i];
        check(entry->added_by < j->end - j->errands);
        const struct errand *e = &j->errands[entry->added_by];
        if (e->kind != ERRAND_ADD || e->fate == FATE_REFUSED)
            fail(j, entry->id, e, "exists although its XADD was rejected (G1)");
        if (hmap_put(&seen, (uint64_t)entry->added_by, j->courses) != NULL)
            fail(j, entry->id, e, "was added twice (G1)");
        if (by_ns < e->asked_ns)
            fail(j, entry->id, e, "precedes an entry that was added earlier (G1)");
        lower(&by_ns, e->told_ns);
        j->courses[i].added_by_ns = by_ns;
    }
    hmap_free(&seen);
}

/* ---- time limits within a consumer group ---- */

static void note_ack(struct course *c, const struct errand *e)
{
    lower(&c->acked_by_ns, e->told_ns);
    if (e->fate == FATE_OPEN && c->n_removals == 0) lower(&c->acked_from_ns, e->asked_ns);
    if (!e->removed) return;
    c->acked_from_ns = e->asked_ns;
    c->n_removals++;
}

/* Handles an XREADGROUP that returned fewer entries than COUNT. That read reached the end
 * of the stream, so the consumer group has delivered every entry that existed when the
 * read was sent. */
static void note_dry(const struct checker *j, const struct errand *e)
{
    for (uint32_t i = 0; i < j->n_entries && j->courses[i].added_by_ns < e->asked_ns; i++)
        lower(&j->courses[i].delivered_by_ns, e->told_ns);
}

/* Returns whether XDEL may have deleted the stream entry before the consumer group
 * delivered the entry to any consumer. */
static bool may_be_skipped(const struct course *c)
{
    return c->n_reads == 0 && c->deleted_from_ns != NEVER_NS;
}

/* Allows a stream entry to be missing from the consumer group's pending list without any
 * XACK, by lowering c->acked_from_ns, the earliest time at which the entry may have left
 * that list. The entry was never pending if a NOACK read delivered it, or if XDEL deleted
 * it before delivery. XCLAIM and XAUTOCLAIM also remove a deleted entry from the pending
 * list. `open_noack` means that some NOACK read has an unknown outcome. */
static void note_unacked(struct course *c, bool open_noack)
{
    lower(&c->acked_from_ns, c->deleted_from_ns);
    if (c->noack || may_be_skipped(c) || (c->n_reads == 0 && open_noack)) c->acked_from_ns = 0;
}

static void find_bounds(const struct checker *j)
{
    bool open_noack = false;

    for (struct course *c = j->courses; c < j->courses + j->n_entries; c++) {
        c->delivered_by_ns = c->acked_from_ns = c->acked_by_ns = NEVER_NS;
        c->n_reads = c->n_removals = 0;
        c->noack = false;
    }
    for (const struct errand *e = j->errands; e < j->end; e++) {
        if (!is_of_group(j, e)) continue;
        open_noack |= e->noack && e->fate == FATE_OPEN;
        if (errand_reads(e) && e->n < ENTRIES_AT_ONCE && (e->n > 0 || e->kind == ERRAND_READ))
            note_dry(j, e);
        for (uint32_t i = 0; i < e->n; i++) {
            struct course *c = course_of(j, e, i);
            lower(&c->delivered_by_ns, e->told_ns);
            c->n_reads += errand_reads(e);
            c->noack |= e->noack;
            if (e->kind == ERRAND_ACK) note_ack(c, e);
        }
    }
    for (uint32_t i = 0; i < j->n_entries; i++)
        note_unacked(&j->courses[i], open_noack);
    for (uint32_t i = j->n_entries; i-- > 1;)
        lower(&j->courses[i - 1].delivered_by_ns, j->courses[i].delivered_by_ns);
}

/* ---- checking replies against the limits ---- */

static void check_owner(const struct checker *j, const struct errand *pending,
                        const struct mention *m)
{
    int64_t least = 1, most = 1;
    bool owned = false;

    for (const struct errand *e = j->errands; e < j->end && e->asked_ns <= pending->told_ns; e++) {
        if (!is_of_group(j, e) || (!errand_reads(e) && e->kind != ERRAND_CLAIM)) continue;
        if (e->fate == FATE_DONE && !names(j, e, m->id)) continue;
        owned |= e->consumer == m->owner;
        most += !errand_reads(e);
        least += !errand_reads(e) && e->told_ns < pending->asked_ns;
    }
    if (!owned) fail(j, m->id, pending, "is owned by a consumer that never received it (G5)");
    if (m->deliveries < least || m->deliveries > most)
        fail(j, m->id, pending, "has a wrong delivery count (G5)");
}

static void check_mention(const struct checker *j, const struct errand *e, uint32_t nth)
{
    const struct mention *m = &j->mentions[e->first + nth];
    const struct course *c = course_of(j, e, nth);

    if (errand_reads(e) && c->n_reads > 1)
        fail(j, m->id, e, "is delivered as new to two reads (G2)");
    if (errand_reads(e) && c->delivered_by_ns < e->asked_ns)
        fail(j, m->id, e, "is delivered as new after the group has passed it (G2)");
    if (errand_reads(e) && nth > 0)
        for (const struct course *over = course_of(j, e, nth - 1) + 1; over < c; over++)
            if (over->deleted_from_ns > e->told_ns)
                fail(j, m->id, e, "is delivered, but the entry before it is skipped (G2)");
    if (c->noack && !errand_reads(e) && (e->kind != ERRAND_ACK || e->removed))
        fail(j, m->id, e, "is pending after a read with NOACK (G7)");
    if ((e->kind != ERRAND_ACK || e->removed) && c->acked_by_ns < e->asked_ns)
        fail(j, m->id, e, "is pending after its XACK (G4)");
    if (e->removed && c->n_removals > 1) fail(j, m->id, e, "is removed twice (G4)");
    if (e->kind == ERRAND_ACK && e->told_ns < c->acked_from_ns)
        fail(j, m->id, e, "is not pending, and no XACK has removed it (G3)");
    if (e->kind == ERRAND_PENDING) check_owner(j, e, m);
}

static void check_absent(const struct checker *j, const struct errand *pending)
{
    for (uint32_t i = 0; i < j->n_entries; i++) {
        const struct course *c = &j->courses[i];
        if (c->delivered_by_ns < pending->asked_ns && pending->told_ns < c->acked_from_ns &&
            !names(j, pending, j->entries[i].id))
            fail(j, j->entries[i].id, pending, "is not pending, and no XACK has removed it (G3)");
    }
}

/* Checks the stream entries that the consumer group delivered but no client received
 * (rule G3 in streams.h). Each must have gone to an XREADGROUP with an unknown outcome,
 * and each such read accounts for at most COUNT consecutive entries. The entries are
 * assigned greedily to the oldest unused read, because no other assignment accounts for
 * more entries. */
static void check_unheard(const struct checker *j)
{
    const struct errand *e = j->errands;
    /* The loop assigns entries that no client received to XREADGROUPs of unknown outcome.
     * This is the number of further entries that the last such XREADGROUP may have
     * delivered. */
    uint32_t left = 0;

    for (uint32_t i = 0; i < j->n_entries; i++) {
        const struct course *c = &j->courses[i];
        /* The consumer group never delivered this entry. That is allowed, because an XADD
         * with an unknown outcome can add an entry after the last XREADGROUP. */
        if (c->delivered_by_ns == NEVER_NS) return;
        if (may_be_skipped(c)) continue;
        j->world->report.marks[c->n_reads > 0 ? MARK_consumed : MARK_unheard]++;
        if (c->n_reads > 0 || left > 0) {
            left = c->n_reads > 0 ? 0 : left - 1;
            continue;
        }
        while (e < j->end && !(is_of_group(j, e) && errand_reads(e) && e->fate == FATE_OPEN))
            e++;
        if (e == j->end || e->asked_ns > c->delivered_by_ns)
            world_fail(j->world, "entry " ID_FORMAT " was delivered to no consumer of g%u (G3)",
                       ID_PARTS(j->entries[i].id), j->group);
        e++;
        left = ENTRIES_AT_ONCE - 1;
    }
}

void streams_check(struct world *w, const struct history *h)
{
    struct checker j = {.world = w,
                        .errands = (const void *)h->errands.at,
                        .end = (const void *)(h->errands.at + h->errands.len),
                        .mentions = (const void *)h->mentions.at};

    find_entries(&j);
    j.courses = mem_alloc_zeroed(&w->mem, (j.n_entries + 1) * sizeof *j.courses);
    check_deleted(&j);
    check_stream(&j);
    for (; j.group < GROUPS; j.group++) {
        find_bounds(&j);
        for (const struct errand *e = j.errands; e < j.end; e++) {
            if (!is_of_group(&j, e) || e->fate != FATE_DONE) continue;
            for (uint32_t i = 0; i < e->n; i++)
                check_mention(&j, e, i);
            if (e->kind == ERRAND_PENDING) check_absent(&j, e);
        }
        check_unheard(&j);
    }
}
