/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the laws of laws.h. */
#include "shard/multi/laws/laws.h"

#include <stdlib.h>

#include "shard/multi/laws/deleted_strings.h"
#include "shard/multi/laws/document_ttls.h"
#include "shard/multi/laws/reports.h"

static void violate(struct verdict *v, int law, struct place p)
{
    if (v->violations[law].name == NULL) v->violations[law] = p;
}

/* ---- laws 1 and 2 ---- */

/* Returns whether the state has the group and the entry that a PLACE_UNREAD names. */
static bool has_subject(const struct state *s, struct place p)
{
    const char *dot = strchr(p.name, '.');

    return state_get(s, (struct place){PLACE_ENTRY, intern_format("%s", dot + 1)}) != NULL &&
           state_get(s, (struct place){PLACE_GROUP,
                                       intern_format("%.*s", (int)(dot - p.name), p.name)}) != NULL;
}

static bool is_never_delivered(const struct key_history *k, struct place p)
{
    for (uint32_t i = 0; i < k->n_serial; i++)
        if (has_subject(&k->serial[i], p) && state_get(&k->serial[i], p) == NULL) return false;
    return true;
}

/* Returns whether the other places of the merged state determine this one. */
static bool follows_from_others(const struct key_history *k, struct place p)
{
    const struct state *m = &k->merged;

    if (p.kind == PLACE_TTL && m->n == 0) return true;
    if (p.kind == PLACE_FIELD_TTL) return state_get(m, (struct place){PLACE_FIELD, p.name}) == NULL;
    if (p.kind == PLACE_LAST_ID) return !state_has_type(m, "stream");
    if (p.kind == PLACE_ORDER) return state_get(m, p) == NULL;
    if (p.kind == PLACE_UNREAD)
        return !has_subject(m, p) || (state_get(m, p) != NULL && is_never_delivered(k, p));
    if (p.kind != PLACE_TYPE) return false;
    return !state_has_type(m, "stream") ||
           m->n > 2 + (state_get(m, place_of_key(PLACE_TTL)) != NULL);
}

static void explain_place(const struct key_history *k, struct place p, struct verdict *v)
{
    uint32_t n_comparable;

    if (follows_from_others(k, p)) return;
    if (count_agreeing_orders(k, p, &n_comparable) == n_comparable &&
        (n_comparable > 0 || has_undisputed_ttl(k, p)))
        return;
    for (uint32_t i = 0; i < N_ROWS; i++) {
        if (rows[i].explains == NULL || !rows[i].explains(k, p)) continue;
        v->rows_used |= UINT64_C(1) << i;
        v->excused[i] = p;
        return;
    }
    violate(v, k->n_serial == 1 ? 1 : 2, p);
}

static bool is_serial_result(const struct key_history *k)
{
    for (uint32_t i = 0; i < k->n_serial; i++)
        if (state_equal(&k->serial[i], &k->merged)) return true;
    return false;
}

/* Returns whether a step has read the merge of concurrent steps. No serial order has that input if
 * a row explains the merge. The history without the step checks that merge. */
static bool builds_on_merge(const struct key_history *k)
{
    const struct history *h = k->history;

    for (uint32_t i = 1; i < h->n_steps; i++)
        if ((steps_concurrent(k, h->steps[i].seen) & h->steps[i].seen) != 0) return true;
    return false;
}

static void check_serial_orders(const struct key_history *k, struct verdict *v)
{
    if (is_serial_result(k) || builds_on_merge(k)) return;
    FOR_FACTS (f, &k->merged)
        explain_place(k, f->place, v);
    for (uint32_t i = 0; i < k->n_serial; i++)
        FOR_FACTS (f, &k->serial[i])
            if (state_get(&k->merged, f->place) == NULL) explain_place(k, f->place, v);
    if (k->merged.n > 0) explain_place(k, place_of_key(PLACE_TTL), v);
    if (v->rows_used == 0) violate(v, k->n_serial == 1 ? 1 : 2, place_of_key(PLACE_TYPE));
}

/* ---- law 3 ---- */

static long count_in(const struct state *s, struct place p)
{
    const char *count = state_get(s, p);

    return count != NULL ? strtol(count, NULL, 10) : 0;
}

/* Returns whether `s` has every value that `other` has inside the element `p`. */
static bool has_contents_of(const struct state *s, const struct state *other, struct place p)
{
    FOR_FACTS (f, other)
        if (place_is_inside(f->place, p) && state_get(s, f->place) != f->value) return false;
    return true;
}

/* Returns how often clients have added an element. Equal lists, and all concurrently stored
 * JSON arrays, count once. */
static long count_additions(const struct key_history *k, struct place p)
{
    const uint32_t writing = steps_writing(k, p) & ~steps_seen_by(k, steps_replacing(k));
    const struct place order = {
        PLACE_ORDER,
        intern_format("%.*s", (int)(place_is_json(p) ? strrchr(p.name, '[') - p.name : 0), p.name)};
    uint32_t storing = 0;
    long count = 0;

    FOR_STEPS (i, writing) {
        const bool replaces = ((steps_replacing(k) | steps_restoring(k, p)) >> i & 1) != 0;
        const long added = count_in(&k->after[i], p) - (replaces ? 0 : count_in(&k->before[i], p));
        bool is_repeated = false;

        if (replaces || strncmp(k->history->steps[i].line, "JSON.SET", 8) == 0) {
            FOR_STEPS (j, storing)
                is_repeated |= (state_get(&k->after[i], order) == state_get(&k->after[j], order) ||
                                (place_is_json(p) &&
                                 (steps_concurrent(k, 1U << i) >> j & 1) != 0)) &&
                               has_contents_of(&k->after[i], &k->after[j], p) &&
                               has_contents_of(&k->after[j], &k->after[i], p);
            if (added > 0) storing |= 1U << i;
        }
        if (!is_repeated && added > 0) count += added;
    }
    return count;
}

static bool was_written(const struct key_history *k, const struct fact *f)
{
    const uint32_t writing = steps_writing(k, f->place);

    if (f->place.kind == PLACE_ELEMENT)
        return count_in(&k->merged, f->place) <= count_additions(k, f->place);
    if ((writing & (steps_with(k, ADDS) | steps_with(k, COMBINES))) != 0) return true;
    FOR_STEPS (i, writing)
        if (state_get(&k->after[i], f->place) == f->value) return true;
    return false;
}

/* A JSON.SET that keeps no element writes a new array, and a delete of the old one then loses. */
static uint32_t steps_saving_new_array(const struct key_history *k, struct place p)
{
    if (p.kind != PLACE_NODE || !is_in_conflicts(k, p.name)) return 0;
    return steps_changing(k, (struct place){PLACE_ORDER, p.name}) & steps_with(k, SAVES);
}

/* Returns whether step `i` wrote the place inside a container that a concurrent step deleted. */
static bool wrote_into_deleted(const struct key_history *k, uint32_t i, struct place p)
{
    /* A JSON.SET of the root also writes the containers, so it may win as a whole. */
    if ((steps_with(k, SAVES) >> i & 1) != 0 && is_serial_result(k)) return false;
    FOR_FACTS (f, &k->before[i]) {
        const uint32_t deletes = steps_removing(k, f->place) & steps_concurrent(k, 1U << i);
        const uint32_t rewrites = (steps_writing(k, f->place) |
                                   steps_saving_new_array(k, f->place)) &
                                  steps_concurrent(k, deletes);

        if (place_is_inside(p, f->place) && deletes != 0 && rewrites == 0 &&
            f->place.kind != PLACE_TYPE && (steps_replacing(k) >> i & 1) == 0)
            return true;
    }
    return false;
}

static bool is_from_deleted_container(const struct key_history *k, struct place p)
{
    FOR_STEPS (i, steps_writing(k, p))
        if (i == 0 || !wrote_into_deleted(k, i, p)) return false;
    return true;
}

static void check_nothing_is_invented(const struct key_history *k, struct verdict *v)
{
    if (mixes_deleted_string(k)) violate(v, 3, place_of_key(PLACE_STRING));
    FOR_FACTS (f, &k->merged)
        if (place_holds_data(f->place) &&
            (!was_written(k, f) ||
             (place_is_json(f->place) && is_from_deleted_container(k, f->place))))
            violate(v, 3, f->place);
}

/* ---- law 4 ---- */

static bool has_ended(const struct state *s, struct place ttl, int time_s)
{
    return state_get(s, ttl) != NULL && count_in(s, ttl) + 100 <= time_s;
}

/* Stores in `out` what should be left of `s` at `time_s`. */
static void expire(const struct state *s, int time_s, struct state *out)
{
    bool has_data = !state_has_type(s, "hash");

    out->n = 0;
    if (has_ended(s, place_of_key(PLACE_TTL), time_s)) return;
    FOR_FACTS (f, s) {
        if ((f->place.kind == PLACE_FIELD || f->place.kind == PLACE_FIELD_TTL) &&
            has_ended(s, (struct place){PLACE_FIELD_TTL, f->place.name}, time_s))
            continue;
        out->facts[out->n++] = *f;
        has_data |= f->place.kind == PLACE_FIELD;
    }
    if (!has_data) out->n = 0;
}

static void check_only_writes_change_values(const struct key_history *k, struct verdict *v)
{
    struct state expected;

    for (uint32_t i = 0; i < k->history->n_later; i++) {
        expire(&k->merged, later_times_s[i], &expected);
        FOR_FACTS (f, &k->later[i])
            if (state_get(&expected, f->place) != f->value) violate(v, 4, f->place);
        FOR_FACTS (f, &expected)
            if (state_get(&k->later[i], f->place) == NULL) violate(v, 4, f->place);
    }
    /* The cleanup finishes a DEL under `lww`, and applies TTL extensions that a write has
     * missed. */
    if ((k->history->rule == CONFLICT_LWW && steps_clearing(k) != START_STEP) ||
        k->history->steps[k->history->n_steps - 1].is_late)
        return;
    FOR_FACTS (f, &k->delivered)
        if (place_holds_data(f->place) && state_get(&k->merged, f->place) != f->value)
            violate(v, 4, f->place);
    FOR_FACTS (f, &k->merged)
        if (place_holds_data(f->place) && state_get(&k->delivered, f->place) == NULL)
            violate(v, 4, f->place);
}

/* ---- law 5 ---- */

/* Returns the steps that wrote the place on purpose. */
static uint32_t steps_creating(const struct key_history *k, struct place p)
{
    const uint32_t passive = steps_with(k, ONLY_TTL) | (k->index == 0 ? steps_with(k, REMOVES) : 0);

    /* JSON.CLEAR writes 0 over a number. */
    if (p.kind == PLACE_NODE && (steps_changing(k, p) & steps_containing(k, "JSON.CLEAR")) != 0)
        return steps_writing(k, p);
    return steps_writing(k, p) & ~passive & ~steps_with(k, READS);
}

static bool is_kept_by(struct place inner, struct place p)
{
    return place_equal(inner, p) ||
           (place_is_inside(inner, p) && inner.kind != PLACE_TTL && inner.kind != PLACE_UNREAD);
}

/* Returns whether a step had received the removals, and still found the place. The history without
 * that step then shows why the place has survived. */
static bool has_survived_earlier(const struct key_history *k, struct place p, uint32_t removing)
{
    const struct history *h = k->history;

    for (uint32_t i = 1; i < h->n_steps; i++)
        if ((removing & ~h->steps[i].seen) == 0 && state_get(&k->before[i], p) != NULL &&
            (steps_concurrent(k, removing) & h->steps[i].seen) != 0)
            return true;
    return false;
}

static void check_nothing_comes_back(const struct key_history *k, struct verdict *v)
{
    FOR_FACTS (f, &k->merged) {
        const struct place p = f->place;
        const uint32_t removing = steps_removing(k, p);
        uint32_t creating = steps_delivering(k, p) | steps_saving_new_array(k, p);

        if (removing == 0 || (!place_holds_data(p) && p.kind != PLACE_TYPE &&
                              p.kind != PLACE_GROUP && p.kind != PLACE_CONSUMER))
            continue;
        if (p.kind == PLACE_CONSUMER) creating |= steps_changing(k, p); /* A read may create one. */
        FOR_FACTS (inner, &k->merged)
            if (is_kept_by(inner->place, p)) creating |= steps_creating(k, inner->place);
        if ((creating & ~steps_seen_by(k, removing)) == 0 && !has_survived_earlier(k, p, removing))
            violate(v, 5, p);
    }
}

/* ---- law 6 ---- */

/* Returns whether the merged state lacks what step `i` wrote to the place. */
static bool is_lost(const struct key_history *k, uint32_t i, struct place p)
{
    const uint32_t all = steps_surviving(k, p), step = 1U << i;
    const char *value = state_get(&k->merged, p);
    const uint32_t adding = k->history->rule == CONFLICT_CRDT ? steps_with(k, ADDS) : 0;

    if ((all & step) == 0 || value == state_get(&k->after[i], p)) return false;
    if (value == NULL && (steps_sharing_removed_element(k, p) & step) != 0) return false;
    if (value == NULL) return p.kind != PLACE_ELEMENT || state_get(&k->before[i], p) == NULL;
    if (p.kind == PLACE_ELEMENT || (all & ~steps_with(k, COMBINES)) == 0) return false;
    /* A value lives on in a sum, a union or a string of which others changed some bits. */
    if ((steps_writing(k, p) & adding) != 0)
        return (step & adding) != 0 && strspn(value, "-0123456789.e+") != strlen(value);
    return (steps_writing(k, p) & steps_with(k, COMBINES)) == 0;
}

/* Returns whether the writers' replica had replaced the JSON value. A delete of the predecessor has
 * then not lost. */
static bool is_new_json_value(const struct key_history *k, struct place p, uint32_t writers)
{
    return place_is_json(p) && ((writers | steps_seen_by(k, writers)) & ~START_STEP &
                                (steps_replacing(k) | steps_restoring(k, p) | steps_removing(k, p) |
                                 steps_ending_container(k, p))) != 0;
}

static void check_losses_are_reported(const struct key_history *k, struct verdict *v)
{
    const uint32_t adding = k->history->rule == CONFLICT_CRDT ? steps_with(k, ADDS) : 0;

    /* A write that has expired is not lost. */
    if (k->history->steps[k->history->n_steps - 1].is_late && is_serial_result(k)) return;
    for (uint32_t i = 1; i < k->history->n_steps; i++) {
        FOR_FACTS (f, &k->after[i])
            if (place_holds_data(f->place) && (steps_changing(k, f->place) >> i & 1) != 0 &&
                is_lost(k, i, f->place) && !reports_show_loss(k, i, f, false))
                violate(v, 6, f->place);
        FOR_FACTS (f, &k->before[i]) {
            const uint32_t rivals = steps_surviving(k, f->place) & steps_concurrent(k, 1U << i);

            if (place_holds_data(f->place) && state_get(&k->after[i], f->place) == NULL &&
                f->place.kind != PLACE_ELEMENT && state_get(&k->merged, f->place) != NULL &&
                (rivals & ~adding) != 0 && rivals == steps_surviving(k, f->place) &&
                !is_new_json_value(k, f->place, rivals) && !reports_show_loss(k, i, f, true))
                violate(v, 6, f->place);
        }
    }
}

/* Returns whether both commands of a pair gave the place a value that no serial order has, as two
 * increments do. The merged value then equals both, although one command is lost. */
static bool has_lost_equal_update(const struct key_history *k, const struct fact *f)
{
    for (uint32_t i = 0; i < k->n_serial; i++)
        if (state_get(&k->serial[i], f->place) == f->value) return false;
    return f->place.kind != PLACE_ELEMENT && steps_replacing(k) == START_STEP &&
           (state_get(&k->after[0], f->place) != NULL || steps_with(k, ADDS) != 0) &&
           steps_count(steps_changing(k, f->place) >> 1) == 2 &&
           state_get(&k->after[1], f->place) == f->value &&
           state_get(&k->after[2], f->place) == f->value;
}

/* Checks the losses that the merged state does not show, because both commands did the same. */
static void check_repeats_are_reported(const struct key_history *k, struct verdict *v)
{
    if (strcmp(k->history->schedule, "12") != 0 || k->conflicts != NULL) return;
    FOR_FACTS (f, &k->merged)
        if (place_holds_data(f->place) && has_lost_equal_update(k, f)) violate(v, 6, f->place);
    FOR_FACTS (f, &k->after[0])
        if (place_holds_data(f->place) && k->index == 0 &&
            steps_count(steps_removing(k, f->place) & steps_with(k, POPS)) == 2)
            violate(v, 6, f->place);
}

struct verdict laws_check(const struct key_history *k)
{
    struct verdict v = {0};

    if (k->has_diverged) violate(&v, 0, place_of_key(PLACE_TYPE));
    check_serial_orders(k, &v);
    check_nothing_is_invented(k, &v);
    if (!builds_on_merge(k) && !document_has_own_ttl(k)) violate(&v, 3, place_of_key(PLACE_TTL));
    check_only_writes_change_values(k, &v);
    check_nothing_comes_back(k, &v);
    check_losses_are_reported(k, &v);
    check_repeats_are_reported(k, &v);
    if (!reports_are_true(k)) violate(&v, 6, place_of_key(PLACE_TYPE));
    return v;
}
