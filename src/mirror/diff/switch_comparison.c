/* SPDX-License-Identifier: Apache-2.0 */
/* Implements switch_comparison.h. */
#include "mirror/diff/switch_comparison.h"

#include <stdio.h>

#include "libclient/compare/fingerprint.h"
#include "libclient/compare/key_set.h"
#include "libclient/report.h"

enum {
    LOG_READ_INTERVAL_MS = 500,
    /* A key differs after this many mismatches, because a replica in MODE multi may lag. */
    MISMATCHES_NEEDED = 5,
    MISMATCH_PAUSE_MS = 100,
};

struct compared_keyspace {
    struct compared_keyspace *next;
    char name[KEYSPACE_NAME_SIZE];
    uint8_t database;
    struct keyspace_summary summary;
    struct log_mark mark; /* `changed` covers the logs up to this mark. */
    struct key_set changed;
    bool was_flushed;
    struct comparison result;
    /* Why the changes since the first pass are not compared, or an empty text. */
    char obstacle[LINK_ERROR_MAX + 256];
};

static bool is_frozen(const struct switch_comparison *c)
{
    return c->driver->freeze_ms != 0;
}

/* Stops comparing the changes of a keyspace. Returns false. */
static bool set_obstacle(struct compared_keyspace *k, const char *why)
{
    if (k->obstacle[0] == 0) snprintf(k->obstacle, sizeof k->obstacle, "%s", why);
    key_set_clear(&k->changed);
    return false;
}

/* ---- collecting the changed keys ---- */

static void collect_keys(void *keyspace, struct bytes effects)
{
    struct compared_keyspace *k = keyspace;
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        if ((e.flags & EFFECT_SYSTEM) != 0) continue;
        k->was_flushed |= e.kind == EFFECT_FLUSH;
        if (e.kind != EFFECT_FLUSH) key_set_add(&k->changed, 0, e.key);
        if (e.kind == EFFECT_RENAME) key_set_add(&k->changed, 0, e.value);
    }
}

static bool read_changes(struct switch_comparison *c, struct compared_keyspace *k)
{
    if (k->obstacle[0] != 0) return false;
    if (!log_mark_advance(&c->logs, &k->summary, &k->mark, collect_keys, k))
        return set_obstacle(k, c->logs.error);
    if (k->was_flushed) return set_obstacle(k, "the keyspace was flushed");
    return !k->changed.has_overflowed || set_obstacle(k, "too many keys have changed");
}

/* Reads the logs of all keyspaces now and then, because a long comparison outlasts a log. */
static bool keep_up_with_logs(void *comparison, struct scanner *unused)
{
    struct switch_comparison *c = comparison;

    (void)unused;
    if (is_frozen(c) || clock_ms() < c->next_log_read_ms) return true;
    for (struct compared_keyspace *k = c->first; k != NULL; k = k->next)
        if (k->mark.positions.len > 0) (void)read_changes(c, k);
    c->next_log_read_ms = clock_ms() + LOG_READ_INTERVAL_MS;
    return true;
}

/* ---- comparing the changed keys ---- */

static bool read_batch(struct switch_comparison *c, struct compared_keyspace *k,
                       const struct bytes *keys, uint32_t n, uint64_t large_keys_until_ms,
                       struct key_fingerprint out[N_SIDES][FINGERPRINT_KEYS_MAX])
{
    for (int side = 0; side < N_SIDES; side++) {
        struct scanner *s = &c->comparer.sides[side];
        const struct fingerprint_reader reader = {.client = &s->link.client,
                                                  .mem = s->mem,
                                                  .database = k->database,
                                                  .prefix = "",
                                                  .large_keys_until_ms = large_keys_until_ms,
                                                  .has_pexpiretime = true,
                                                  .has_hpexpiretime = true};
        const bool is_open = s->link.is_open || link_reconnect(&s->link);
        if (is_open && fingerprint_read_keys(&reader, keys, n, out[side])) continue;
        (void)scanner_fail(s, "%s", is_open ? s->link.client.error : s->link.error);
        link_close(&s->link);
        return set_obstacle(k, s->error);
    }
    return true;
}

/* Reads the keys of `set` that have not changed again, and adds those that do not match to `out`.
 * The enum key_difference takes the place of the database. */
static bool find_mismatches(struct switch_comparison *c, struct compared_keyspace *k,
                            const struct key_set *set, struct pass_limits limits,
                            struct key_set *out)
{
    struct key_fingerprint found[N_SIDES][FINGERPRINT_KEYS_MAX];
    struct bytes keys[FINGERPRINT_KEYS_MAX];
    struct cursor at = cursor_of(buf_bytes(&set->keys));

    for (bool is_late = false; cursor_remaining(&at) > 0 && k->obstacle[0] == 0;) {
        uint32_t n = 0, unused;
        while (n < FINGERPRINT_KEYS_MAX && key_set_next(&at, &unused, &keys[n])) {
            if (is_late) key_set_add(&k->changed, 0, keys[n]);
            n += !key_set_contains(&k->changed, 0, keys[n]);
        }
        if (n > 0 && !read_batch(c, k, keys, n, limits.large_keys_until_ms, found)) return false;
        for (uint32_t i = 0; i < n; i++) {
            const enum key_difference d = fingerprint_compare(&found[SIDE_SOURCE][i],
                                                              &found[SIDE_TARGET][i], 0);
            if (found[SIDE_SOURCE][i].is_partial || found[SIDE_TARGET][i].is_partial)
                key_set_add(&k->changed, 0, keys[i]);
            else if (d != KEY_EQUAL)
                key_set_add(out, d, keys[i]);
        }
        is_late = limits.keys_until_ms != 0 && clock_ms() >= limits.keys_until_ms;
        (void)keep_up_with_logs(c, NULL);
    }
    return is_frozen(c) ? k->obstacle[0] == 0 : read_changes(c, k);
}

/* Counts the mismatches whose keys have not changed, and records them if they are final. */
static uint64_t count_mismatches(struct compared_keyspace *k, const struct key_set *set,
                                 bool are_final)
{
    uint32_t difference;
    struct bytes key;
    uint64_t n = 0;

    for (struct cursor at = cursor_of(buf_bytes(&set->keys));
         key_set_next(&at, &difference, &key);) {
        if (key_set_contains(&k->changed, 0, key)) continue;
        n++;
        if (!are_final || k->result.n_different++ >= COMPARE_LISTED_MAX) continue;
        buf_put_u8(&k->result.listed, (uint8_t)difference);
        buf_put_blob(&k->result.listed, key);
    }
    return n;
}

static bool wait_for_target(struct switch_comparison *c, struct compared_keyspace *k)
{
    struct comparer *comparer = &c->comparer;
    struct log_mark now = {.positions = buf_new(&comparer->mem)};
    const bool is_marked = log_mark_set(&c->logs, &k->summary, &now);

    buf_free(&now.positions);
    if (!is_marked) return set_obstacle(k, c->logs.error);
    const enum wait_result result = log_mark_await(&now, &comparer->target, bytes_of_str(k->name),
                                                   bytes_of_str(comparer->catalog_name),
                                                   comparer->timeout_ms);
    return result == WAIT_PASSED ||
           set_obstacle(k, result == WAIT_FAILED ? comparer->target.error
                                                 : "the mirror does not advance");
}

static void compare_changed_keys(struct switch_comparison *c, struct compared_keyspace *k)
{
    struct pass_limits limits = c->driver->limits;
    struct key_set pending = k->changed;

    k->changed = key_set_new(c->mem, KEY_SET_LARGE);
    bool has_more = pending.keys.len > 0 && (is_frozen(c) || wait_for_target(c, k));
    for (unsigned round = 1; has_more; round++) {
        struct key_set mismatches = key_set_new(c->mem, KEY_SET_LARGE);
        const bool is_last = round == MISMATCHES_NEEDED;
        has_more = find_mismatches(c, k, &pending, limits, &mismatches) &&
                   count_mismatches(k, &mismatches, is_last) > 0 && !is_last;
        key_set_clear(&pending);
        pending = mismatches;
        limits = (struct pass_limits){0}; /* A time limit must not excuse a mismatch. */
        if (has_more) sleep_ms(MISMATCH_PAUSE_MS * (round - 1) * (round - 1));
    }
    key_set_clear(&pending);
}

/* ---- the steps ---- */

/* Counts the changed keys after a pass. Returns false after printing any differences. */
static bool conclude(struct switch_comparison *c)
{
    bool is_equal = true;

    c->driver->n_changed = 0;
    for (struct compared_keyspace *k = c->first; k != NULL; k = k->next) {
        if (is_frozen(c) || read_changes(c, k)) c->driver->n_changed += k->changed.index.count;
        if (k->result.n_different > 0) compare_print_result(k->name, &k->result);
        is_equal &= k->result.n_different == 0;
    }
    return is_equal ||
           print_failure("keys differ; repair the target with --replace, or add --no-compare");
}

static bool compare_whole_keyspace(struct switch_comparison *c, struct compared_keyspace *k)
{
    struct comparer *comparer = &c->comparer;

    if (!scanner_describe(&c->logs, bytes_of_str(k->name), &k->summary) ||
        !log_mark_set(&c->logs, &k->summary, &k->mark))
        (void)set_obstacle(k, c->logs.error);
    if (compare_with_retries(comparer, k->name, &k->result) && !comparer->is_stalled) {
        k->result.n_changing = 0; /* The logs name those keys. */
        return true;
    }
    /* In release 0.4.0, a switchover needed no permission to read the target. */
    if (!comparer->is_stalled && strstr(comparer->error, "NOPERM") != NULL) {
        print_warning("%s: no key is compared, because a user lacks a permission", k->name);
        (void)set_obstacle(k, comparer->error);
        return true;
    }
    return print_failure("%s: the comparison has %s; run this command again, or add --no-compare",
                         k->name,
                         comparer->is_stalled ? "waited too long for the mirror" : "failed");
}

bool switch_comparison_begin(struct switch_comparison *c, const struct mirror_options *options,
                             const char *catalog_name)
{
    struct comparer *comparer = &c->comparer;

    if (!comparer_open(comparer, options)) return print_failure("%s", comparer->error);
    snprintf(comparer->catalog_name, sizeof comparer->catalog_name, "%s", catalog_name);
    comparer->is_target_current = true;
    comparer->sides[SIDE_SOURCE].before_entry = keep_up_with_logs;
    comparer->sides[SIDE_SOURCE].context = c;
    if (!scanner_open(&c->logs, c->mem, SIDE_SOURCE, &options->from))
        return print_failure("%s", c->logs.error);
    for (struct compared_keyspace *k = c->first; k != NULL; k = k->next)
        if (!compare_whole_keyspace(c, k)) return false;
    return conclude(c);
}

bool switch_comparison_continue(struct switch_comparison *c)
{
    for (struct compared_keyspace *k = c->first; k != NULL; k = k->next) {
        if (k->mark.positions.len == 0) (void)set_obstacle(k, "the keyspace is new");
        if (read_changes(c, k)) compare_changed_keys(c, k);
    }
    return conclude(c);
}

void switch_comparison_report(struct switch_comparison *c)
{
    for (struct compared_keyspace *k = c->first; k != NULL; k = k->next) {
        k->result.n_changing = k->changed.index.count;
        if (k->obstacle[0] == 0)
            compare_print_result(k->name, &k->result);
        else
            print_warning("%s: the latest changes were not compared: %s", k->name, k->obstacle);
    }
}

void switch_comparison_add(struct switch_comparison *c, const char *keyspace, uint8_t database)
{
    struct compared_keyspace **end = &c->first;

    if (c->driver->skips_comparison) return;
    for (; *end != NULL; end = &(*end)->next)
        if (strcmp((*end)->name, keyspace) == 0) return;
    struct compared_keyspace *k = *end = mem_alloc_zeroed(c->mem, sizeof *k);
    snprintf(k->name, sizeof k->name, "%s", keyspace);
    k->database = database;
    k->summary.streams = k->mark.positions = k->result.listed = buf_new(c->mem);
    k->changed = key_set_new(c->mem, KEY_SET_LARGE);
}

void switch_comparison_close(struct switch_comparison *c)
{
    for (struct compared_keyspace *k; (k = c->first) != NULL;) {
        c->first = k->next;
        buf_free(&k->summary.streams);
        buf_free(&k->mark.positions);
        buf_free(&k->result.listed);
        key_set_clear(&k->changed);
        mem_free(c->mem, k, sizeof *k);
    }
    scanner_close(&c->logs);
    comparer_close(&c->comparer);
}
