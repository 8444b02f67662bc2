/* SPDX-License-Identifier: Apache-2.0 */
/* Recognizes the exceptions of rows.def that concern values and elements. */
#include <math.h>
#include <stdlib.h>

#include "shard/multi/laws/rows_internal.h"

#define STRING_BYTES_MAX 12UL

bool row_separate_parts(const struct key_history *k, struct place p)
{
    if (p.kind == PLACE_TTL && !state_has_type(&k->merged, "string") && has_undisputed_ttl(k, p))
        return true;
    return !place_is_json(p) && some_order_agrees(k, p);
}

/* Returns whether a value that has won against a SET, or by one, has its own TTL or a concurrent
 * change of it. */
static bool has_ttl_of_later_value(const struct key_history *k, struct place ttl)
{
    const struct place p = ttl.kind == PLACE_TTL ? place_of_key(PLACE_STRING) : owner_of(ttl);
    const uint32_t step = winner(k, p);
    const uint32_t setting = ttl.kind == PLACE_TTL ? steps_replacing(k)
                                                   : steps_writing(k, p) & ~steps_with(k, ADDS);
    const uint32_t own_sets = setting & (step | steps_seen_by(k, step));

    if ((setting & steps_concurrent(k, step)) == 0 &&
        (steps_surviving(k, p) & steps_concurrent(k, own_sets)) == 0)
        return false;
    FOR_STEPS (i, step | (steps_with(k, ONLY_TTL) & ~steps_seen_by(k, step)))
        if (merged(k, ttl) == state_get(&k->after[i], ttl))
            return shows_winner(k, p) || (step & steps_with(k, COMBINES)) != 0;
    return false;
}

bool row_later_value(const struct key_history *k, struct place p)
{
    if (p.kind == PLACE_TTL || p.kind == PLACE_FIELD_TTL) return has_ttl_of_later_value(k, p);
    const uint32_t all = steps_surviving(k, p);
    const bool adds_up = k->history->rule == CONFLICT_CRDT && (all & steps_with(k, ADDS)) != 0;

    return place_holds_data(p) && p.kind != PLACE_ELEMENT && steps_count(all) > 1 && !adds_up &&
           (all & ~steps_with(k, COMBINES)) != 0 && shows_winner(k, p);
}

/* An INCR can fail on a fraction at its replica, and succeed in every serial order. */
bool row_increments(const struct key_history *k, struct place p)
{
    const uint32_t adding = steps_with(k, ADDS) & steps_changing(k, p);
    const uint32_t resetting = ((steps_writing(k, p) | steps_removing(k, p)) & ~adding) |
                               START_STEP;
    double sum = number_at(&k->after[steps_latest(resetting)], p);

    if (k->history->rule != CONFLICT_CRDT || !place_holds_data(p) || merged(k, p) == NULL ||
        steps_concurrent(k, resetting) != 0)
        return false;
    FOR_STEPS (i, adding & ~steps_seen_by(k, resetting))
        sum += number_at(&k->after[i], p) - number_at(&k->before[i], p);
    return (steps_concurrent(k, adding) & adding) != 0 &&
           fabs(number_at(&k->merged, p) - sum) < 1e-6;
}

bool row_increment_and_reset(const struct key_history *k, struct place p)
{
    const uint32_t adding = steps_with(k, ADDS) & steps_changing(k, p);
    const uint32_t resetting = (steps_writing(k, p) & ~adding) | steps_removing(k, p);
    const uint32_t reset = steps_seen_by(k, resetting);
    const uint32_t values = steps_writing(k, p) & ~adding & ~reset;
    const struct state *base = values != 0 ? &k->after[steps_latest(values)] : NULL;
    double sum = values != 0 ? number_at(base, p) : 0;

    if (k->history->rule != CONFLICT_CRDT || !place_holds_data(p) || merged(k, p) == NULL ||
        (steps_concurrent(k, resetting) & adding) == 0)
        return false;
    if (isnan(sum)) return merged(k, p) == state_get(base, p);
    FOR_STEPS (i, adding & ~reset)
        sum += number_at(&k->after[i], p) - number_at(&k->before[i], p);
    return fabs(number_at(&k->merged, p) - sum) < 1e-6;
}

/* Returns whether the place has the winning write, which was concurrent with one of `deletes`. */
static bool survives(const struct key_history *k, struct place p, uint32_t deletes)
{
    const uint32_t step = winner(k, p);

    deletes &= steps_concurrent(k, step);
    FOR_STEPS (i, deletes)
        if (k->before[i].n == 0 && is_lww(k, p) && steps_count(deletes) > 1) deletes &= ~(1U << i);
    if (deletes == 0 || !place_holds_data(p) || !shows_winner(k, p)) return false;
    if (k->history->rule == CONFLICT_CRDT && (step & steps_with(k, ADDS)) != 0) return false;
    return !is_lww(k, p) || steps_latest(deletes) < steps_latest(step);
}

/* Returns whether the merged TTL is that of a replica that wrote data which a delete has missed. */
static bool keeps_ttl_of_survivor(const struct key_history *k, struct place ttl)
{
    FOR_FACTS (f, &k->merged) {
        const uint32_t writers = steps_surviving(k, f->place) &
                                 steps_concurrent(k, steps_erasing(k, f->place));

        if (f->place.kind == PLACE_TYPE || f->place.kind == PLACE_TTL ||
            (ttl.kind == PLACE_FIELD_TTL && !place_is_inside(ttl, f->place)))
            continue;
        const uint32_t setting = steps_with(k, ONLY_TTL) &
                                 ~steps_seen_by(k, steps_erasing(k, f->place));
        const bool is_element = ttl.kind == PLACE_TTL && f->place.kind != PLACE_STRING &&
                                !place_is_json(f->place);

        if (writers != 0 && is_element && merged(k, ttl) == NULL) return true;
        FOR_STEPS (i, writers == 0 ? 0
                      : is_element ? setting | (writers & steps_changing(k, ttl))
                                   : writers | setting)
            if (merged(k, ttl) == state_get(&k->after[i], ttl) ||
                (merged(k, ttl) == NULL && place_is_json(f->place)))
                return true;
    }
    return false;
}

bool row_write_and_delete(const struct key_history *k, struct place p)
{
    const uint32_t step = winner(k, p);
    uint32_t deletes = steps_removing(k, p);

    if (p.kind == PLACE_TTL || p.kind == PLACE_FIELD_TTL) return keeps_ttl_of_survivor(k, p);
    if (merged(k, p) != NULL) return survives(k, p, deletes);
    if (p.kind == PLACE_ELEMENT && (step & steps_removing_twice(k->history)) != 0)
        deletes |= steps_removing_twice(k->history); /* LSET gives its element a new name. */
    return is_lww(k, p) && step != 0 && (deletes & steps_concurrent(k, step)) > step;
}

static bool has_entries(const struct state *s)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (s->facts[i].place.kind == PLACE_ENTRY) return true;
    return false;
}

/* Returns whether XGROUP created the place, or a consumer in it, concurrently with a delete. */
static bool has_new_group_or_consumer(const struct key_history *k, struct place p)
{
    FOR_FACTS (f, &k->merged)
        if ((place_equal(f->place, p) ||
             (f->place.kind == PLACE_CONSUMER && place_is_inside(f->place, p))) &&
            (winner(k, f->place) & ~steps_with(k, READS) &
             steps_concurrent(k, steps_erasing(k, p))) != 0)
            return true;
    return false;
}

bool row_new_element_and_delete(const struct key_history *k, struct place p)
{
    const uint32_t deletes = steps_erasing(k, p) & ~steps_removing(k, p), step = winner(k, p);

    /* A stream that only a new group or consumer keeps alive has no entries, and starts again. */
    if (p.kind == PLACE_LAST_ID)
        return strcmp(merged(k, p), "0-0") == 0 && steps_clearing(k) != START_STEP &&
               !has_entries(&k->merged);
    if (p.kind == PLACE_GROUP || p.kind == PLACE_CONSUMER)
        return merged(k, p) != NULL && has_new_group_or_consumer(k, p);
    if (p.kind == PLACE_STRING || place_is_json(p) || !place_holds_data(p)) return false;
    if (merged(k, p) == NULL)
        return is_lww(k, p) && step != 0 && (deletes & steps_concurrent(k, step)) > step;
    /* A collection that lost its last element was not deleted by a client. */
    return survives(k, p, deletes) ||
           ((deletes & steps_concurrent(k, step) & steps_with(k, REMOVES)) != 0 &&
            shows_winner(k, p) && !is_lww(k, p));
}

static const char *find_name(const char *order, const char *name, size_t len)
{
    for (const char *at = order; at != NULL;
         at = strchr(at, ' ') != NULL ? strchr(at, ' ') + 1 : NULL)
        if (strncmp(at, name, len) == 0 && (at[len] == ' ' || at[len] == 0)) return at;
    return NULL;
}

/* Returns whether a replica had the element `b` before `a`, and none had them the other way. */
static bool is_reversed(const struct key_history *k, struct place p, const char *a, const char *b)
{
    bool is_seen_reversed = false;

    for (uint32_t i = 0; i < k->history->n_steps; i++) {
        const char *order = state_get(&k->after[i], p);
        const char *at_a = find_name(order, a, strcspn(a, " "));
        const char *at_b = find_name(order, b, strcspn(b, " "));

        if (at_a == NULL || at_b == NULL) continue;
        if (at_a <= at_b) return false;
        is_seen_reversed = true;
    }
    return is_seen_reversed;
}

static bool is_unique(const struct key_history *k, const char *name)
{
    const struct place p = {PLACE_ELEMENT, intern_format("%.*s", (int)strcspn(name, " "), name)};

    return steps_count(steps_writing(k, p)) == 1;
}

bool row_pushes(const struct key_history *k, struct place p)
{
    if (p.kind != PLACE_ORDER) return false;
    for (const char *a = merged(k, p); a != NULL; a = strchr(a + 1, ' '))
        for (const char *b = strchr(a + 1, ' '); b != NULL; b = strchr(b + 1, ' '))
            if (is_reversed(k, p, a + (*a == ' '), b + 1) && is_unique(k, a + (*a == ' ')) &&
                is_unique(k, b + 1))
                return false;
    return true;
}

/* Returns whether two elements that both orders have are in opposite orders. */
static bool orders_disagree(const char *first, const char *second)
{
    for (const char *a = first; a != NULL; a = strchr(a + 1, ' '))
        for (const char *b = strchr(a + 1, ' '); b != NULL; b = strchr(b + 1, ' ')) {
            const char *at_a = find_name(second, a + (*a == ' '), strcspn(a + (*a == ' '), " "));
            const char *at_b = find_name(second, b + 1, strcspn(b + 1, " "));

            if (at_a != NULL && at_b != NULL && at_a > at_b) return true;
        }
    return false;
}

bool row_json_moved_element(const struct key_history *k, struct place p)
{
    FOR_STEPS (i, p.kind == PLACE_ORDER ? steps_containing(k, "JSON.SET") : 0)
        if (orders_disagree(state_get(&k->before[i], p), state_get(&k->after[i], p)) &&
            !orders_disagree(merged(k, p), state_get(&k->after[i], p)))
            return true;
    return false;
}

/* Returns the number of copies of an element if each push or insert adds one. */
static double count_of_pushes(const struct key_history *k, struct place p)
{
    const uint32_t removed = steps_seen_by(k, steps_removing(k, p) | steps_replacing(k));
    const uint32_t writing = steps_writing(k, p) & ~removed;
    double count = 0;

    FOR_STEPS (i, writing)
        count += (steps_replacing(k) >> i & 1) != 0
                     ? number_at(&k->after[i], p)
                     : number_at(&k->after[i], p) - number_at(&k->before[i], p);
    return count;
}

bool row_same_element_removed(const struct key_history *k, struct place p)
{
    const uint32_t twice = steps_removing_twice(k->history) &
                           (steps_with(k, REMOVES) | steps_with(k, POPS) | steps_clearing(k) |
                            steps_clearing(k->history->keys + k->history->n_keys - 1));

    if ((twice & steps_concurrent(k, twice) & (steps_with(k, PICKS) | steps_with(k, POPS))) == 0 ||
        !place_holds_data(p))
        return false;
    return shows_winner(k, p) ||
           (p.kind == PLACE_ELEMENT && (steps_writing(k, p) & steps_with(k, POPS)) != 0 &&
            number_at(&k->merged, p) == count_of_pushes(k, p));
}

bool is_chosen_locally(const struct key_history *k, struct place p)
{
    return steps_concurrent(k, steps_with(k, PICKS)) != 0 && place_holds_data(p) &&
           (shows_winner(k, p) ||
            (p.kind == PLACE_ELEMENT && number_at(&k->merged, p) == count_of_pushes(k, p)));
}

bool row_chosen_by_position(const struct key_history *k, struct place p)
{
    const uint32_t step = winner(k, p);
    const bool has_lost = is_lww(k, p) && (steps_removing(k, p) & steps_concurrent(k, step)) > step;
    const bool adds_up = k->history->rule == CONFLICT_CRDT && (step & steps_with(k, ADDS)) != 0 &&
                         (steps_concurrent(k, step) &
                          (steps_writing(k, p) | steps_removing(k, p))) != 0;

    /* Other rows decide if the commands have affected the same element. */
    return !place_is_json(p) && is_chosen_locally(k, p) &&
           (merged(k, p) == NULL || p.kind == PLACE_ELEMENT || !(has_lost || adds_up));
}

/* Returns byte `i` of an interned text, or 0 after its end. */
static unsigned byte_at(const char *text, size_t i)
{
    for (; text != NULL && *text != 0; text += *text == '\\' ? 4 : 1)
        if (i-- == 0)
            return *text == '\\' ? (unsigned)strtoul((char[]){text[2], text[3], 0}, NULL, 16)
                                 : (unsigned)*text;
    return 0;
}

bool has_only_bits_of(const struct key_history *k, struct place p, uint32_t steps)
{
    for (size_t at = 0; at < STRING_BYTES_MAX; at++) {
        unsigned unexplained = 0xff;

        FOR_STEPS (i, steps)
            unexplained &= byte_at(merged(k, p), at) ^ byte_at(state_get(&k->after[i], p), at);
        if (unexplained != 0) return false;
    }
    return true;
}

bool has_bits_of(const struct key_history *k, struct place p, uint32_t steps)
{
    return p.kind == PLACE_STRING && merged(k, p) != NULL && steps_count(steps) >= 2 &&
           (steps & steps_with(k, COMBINES)) != 0 && strncmp(merged(k, p), "hll", 3) != 0 &&
           has_only_bits_of(k, p, steps);
}

static bool bit_at(const char *text, unsigned long bit)
{
    return (byte_at(text, bit / 8) << bit % 8 & 0x80) != 0;
}

/* Returns whether step `i` writes the bit. SETRANGE writes all of its range, but SETBIT and
 * BITFIELD write only the fields that they change. */
static bool writes_bit(const struct key_history *k, uint32_t i, unsigned long bit)
{
    const char *line = k->history->steps[i].line;
    const char *before = state_get(&k->before[i], place_of_key(PLACE_STRING));
    const char *after = state_get(&k->after[i], place_of_key(PLACE_STRING));
    char *rest;

    if (strncmp(line, "SETRANGE K ", 11) == 0) {
        const unsigned long from = strtoul(line + 11, &rest, 10);
        return bit / 8 >= from && bit / 8 < from + strlen(rest + 1);
    }
    for (const char *type = strstr(line, " u"); type != NULL; type = strstr(type + 1, " u")) {
        const unsigned long n = strtoul(type + 2, &rest, 10), from = strtoul(rest, NULL, 10);

        for (unsigned long other = from; bit >= from && bit < from + n && other < from + n; other++)
            if (bit_at(before, other) != bit_at(after, other)) return true;
    }
    return bit_at(before, bit) != bit_at(after, bit);
}

bool row_bits(const struct key_history *k, struct place p)
{
    if (!has_bits_of(k, p, steps_surviving(k, p))) return false;
    const uint32_t whole = (steps_writing(k, p) & ~steps_with(k, COMBINES)) | steps_removing(k, p);
    const uint32_t parts = steps_with(k, COMBINES) & ~steps_seen_by(k, whole);
    bool has_last_bits = true, overlaps = false;

    /* Only the changes of the string that has won are combined. */
    if ((steps_concurrent(k, whole) & parts) != 0) return true;
    for (unsigned long bit = 0; bit < 8 * STRING_BYTES_MAX; bit++) {
        const char *last = NULL;

        FOR_STEPS (i, parts) {
            if (!writes_bit(k, i, bit)) continue;
            overlaps |= last != NULL;
            last = state_get(&k->after[i], p);
        }
        has_last_bits &= last == NULL || bit_at(last, bit) == bit_at(merged(k, p), bit);
    }
    /* Changes that overlap are a conflict, which the merge script resolves. */
    return has_last_bits || (overlaps && k->history->rule == CONFLICT_MERGE && shows_winner(k, p));
}

/* The samples' sets have sizes that are powers of two, so the bits of a count name the sets. */
static bool is_union_of(const struct key_history *k, struct place p, uint32_t steps)
{
    unsigned long sets = 0;

    FOR_STEPS (i, steps) {
        const char *value = state_get(&k->after[i], p);

        if (strncmp(value, "hll", 3) == 0) sets |= strtoul(value + 3, NULL, 10);
    }
    return merged(k, p) == intern_format("hll%lu", sets);
}

bool row_unions(const struct key_history *k, struct place p)
{
    const uint32_t all = steps_surviving(k, p), whole = steps_clearing(k) & ~START_STEP;

    if (p.kind != PLACE_STRING || (all & steps_with(k, COMBINES)) == 0) return false;
    /* Under `lww`, a delete or a new value removes the earlier writes, and loses to later ones. */
    return is_union_of(k, p, all) ||
           (is_lww(k, p) && whole != 0 && is_union_of(k, p, all & ~0U << steps_latest(whole) << 1));
}

bool row_extreme_score(const struct key_history *k, struct place p)
{
    const uint32_t step = winner(k, p) & steps_with(k, COMBINES);

    if (p.kind != PLACE_SCORE || step == 0 || merged(k, p) == NULL) return false;
    const bool is_highest = strstr(k->history->steps[steps_latest(step)].line, "GT") != NULL;
    double extreme = number_at(&k->after[steps_latest(step)], p);
    FOR_STEPS (i, steps_surviving(k, p))
        extreme = (is_highest ? fmax : fmin)(extreme, number_at(&k->after[i], p));
    return number_at(&k->merged, p) == extreme;
}

/* Law 3 checks that equal copies count once. */
static bool has_element_of_each_copy(const struct key_history *k, struct place p)
{
    return p.kind == PLACE_ELEMENT && merged(k, p) != NULL &&
           number_at(&k->merged, p) <= count_of_pushes(k, p);
}

bool row_copy(const struct key_history *k, struct place p)
{
    const struct history *h = k->history;
    uint32_t copying = 0;

    FOR_STEPS (i, (steps_replacing(h->keys) | steps_replacing(h->keys + 1)) & ~START_STEP)
        if (strstr(h->steps[i].line, " J") != NULL || strstr(h->steps[i].line, "<dump>") != NULL ||
            strstr(h->steps[i].line, "STORE") != NULL)
            copying |= 1U << i;
    /* An edit of a copied document depends on the copy too. */
    const uint32_t causes = steps_writing(k, p) | steps_removing(k, p) |
                            (place_is_json(p) ? steps_seen_by(k, winner(k, p)) : 0);
    return steps_concurrent(k, copying) != 0 && p.kind != PLACE_ORDER &&
           (shows_winner(k, p) || has_element_of_each_copy(k, p)) && (causes & copying) != 0;
}

bool row_types(const struct key_history *k, struct place p)
{
    const struct place type = place_of_key(PLACE_TYPE);
    uint32_t shown = 0, hidden = 0;

    for (uint32_t i = 1; i < k->history->n_steps; i++) {
        if (k->after[i].n == 0 || k->history->steps[i].did_nothing) continue;
        if (state_get(&k->after[i], type) == merged(k, type))
            shown |= 1U << i;
        else
            hidden |= 1U << i;
    }
    if ((steps_concurrent(k, shown) & hidden) == 0 || state_has_type(&k->merged, "string"))
        return false;
    /* The shown collection was created after each hidden one that no step has removed. */
    const uint32_t creating = steps_changing(k, type) | (steps_replacing(k) & ~START_STEP);
    const uint32_t older = is_lww(k, type) ? (1U << steps_latest(steps_clearing(k))) - 1 : 0;
    FOR_STEPS (i, hidden & creating & ~steps_seen_by(k, steps_clearing(k)) & ~older)
        if (!state_has_type(&k->after[i], "string") && (shown & creating) >> i == 0) return false;
    if (merged(k, p) == NULL && (steps_surviving(k, p) & shown) == 0) return true;
    FOR_STEPS (i, shown)
        if (state_get(&k->after[i], p) == merged(k, p)) return true;
    return false;
}
