/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules, paces and confirms the comparisons of a running mirror. See verifier.h. */
#include "mirror/diff/verifier.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "host/os/priority.h"
#include "libclient/job_mode.h"
#include "mirror/diff/compare.h"

enum {
    POLL_MS = 100,
    /* The delay of a keyspace's first comparison, and of the first retry. A process may be
     * restarted more often than --verify-every. */
    SOON_MS = 60000,
    /* The pause before a difference is confirmed. By then, a mirror has noticed a promotion. */
    CONFIRM_AFTER_MS = 6000,
    PAUSE_MAX_MS = 25000, /* For each side. A server aborts a snapshot after an idle minute. */
    FAILURES_BEFORE_WARNING = 3, /* A failover or a resharding interrupts a comparison. */
    STOP_TIMEOUT_MS = 2000,
};

struct verified_keyspace {
    char name[KEYSPACE_NAME_SIZE];
    bool is_listed;
    uint64_t due_ms;
    uint32_t n_failures; /* In a row. */
    struct verification result;
};

struct verifier {
    struct mirror_options options;
    char catalog_name[64];
    pthread_t thread;
    atomic_bool must_stop, has_stopped;
    atomic_bool is_interrupted; /* The current comparison must be discarded. */

    pthread_mutex_t lock; /* For the fields in this group. */
    struct mem mem;
    struct hmap keyspaces; /* Maps the hash of a name to its struct verified_keyspace. */
    bool is_paused;
    int64_t time_ms;
    char current[KEYSPACE_NAME_SIZE]; /* Only the thread changes this name. */
    struct key_table *watched;

    /* Only for the thread. */
    struct comparer comparer;
    uint64_t resume_us[N_SIDES]; /* When the rate allows the next entry. */
};

static uint64_t delay_ms(const struct verifier *v, uint32_t n_failures)
{
    return min_u64(v->options.verify.every_ms, (uint64_t)SOON_MS << min_u64(n_failures, 16));
}

/* ---- one comparison ---- */

/* Returns false if the comparison is interrupted. */
static bool wait_until(const struct verifier *v, uint64_t end_ms)
{
    for (uint64_t now_ms; !v->is_interrupted && (now_ms = clock_ms()) < end_ms;)
        sleep_ms((unsigned)min_u64(end_ms - now_ms, POLL_MS));
    return !v->is_interrupted;
}

/* Waits for as long as the previous entry takes at the allowed rate. Within a snapshot, the rest of
 * a longer pause follows after the next entries. The target never waits for its checkpoints, because
 * its snapshot must directly follow the source's. */
static bool pace_scan(void *context, struct scanner *c)
{
    struct verifier *v = context;
    const uint64_t rate = v->options.verify.bytes_per_s;
    uint64_t *resume_us = &v->resume_us[c->side];
    const bool is_idle = !v->comparer.sides[SIDE_SOURCE].is_in_snapshot &&
                         !v->comparer.sides[SIDE_TARGET].is_in_snapshot;
    const uint64_t bytes = scan_cost_take_bytes(&c->cost, is_idle && c->side == SIDE_SOURCE);

    if (rate != 0) *resume_us += bytes * 1000000 / rate;
    if (!wait_until(v,
                    min_u64(*resume_us / 1000, is_idle ? UINT64_MAX : clock_ms() + PAUSE_MAX_MS)))
        return scanner_fail(c, "the comparison was interrupted");
    *resume_us = max_u64(*resume_us, clock_ms() * 1000);
    return true;
}

static void watch_keys(void *context, struct key_table *keys)
{
    struct verifier *v = context;

    pthread_mutex_lock(&v->lock);
    v->watched = keys;
    pthread_mutex_unlock(&v->lock);
}

/* Returns NULL, or why the comparison has not finished. */
static const char *compare_once(struct verifier *v, struct comparison *out)
{
    struct comparer *c = &v->comparer;
    bool ok = comparer_open(c, &v->options);

    memcpy(c->catalog_name, v->catalog_name, sizeof c->catalog_name);
    c->sides[SIDE_TARGET].prefixes = NULL; /* A partial copy must have no other keys. */
    c->is_target_current = true;
    c->watch = watch_keys;
    c->context = v;
    for (struct scanner *side = c->sides; side < c->sides + N_SIDES; side++) {
        side->before_entry = pace_scan;
        side->context = v;
    }
    ok = ok && compare_keyspace(c, bytes_of_str(v->current), out);
    for (struct scanner *side = c->sides; ok && side < c->sides + N_SIDES; side++)
        (void)pace_scan(v, side);
    comparer_close(c);
    if (!ok) return c->error;
    return out->exists[SIDE_SOURCE] && out->exists[SIDE_TARGET] ? NULL : "the keyspace is missing";
}

/* Returns whether both comparisons have found the same key, or too many keys to tell. */
static bool share_key(const struct comparison *a, const struct comparison *b)
{
    struct bytes key, other;
    uint8_t difference;

    for (struct cursor in = cursor_of(buf_bytes(&a->listed));
         comparison_next_key(&in, &difference, &key);)
        for (struct cursor rest = cursor_of(buf_bytes(&b->listed));
             comparison_next_key(&rest, &difference, &other);)
            if (bytes_equal(key, other)) return true;
    return min_u64(a->n_different, b->n_different) >= COMPARE_LISTED_MAX;
}

/* Works like compare_once(), but also confirms a difference. */
static const char *verify_keyspace(struct verifier *v, struct comparison *out)
{
    const char *error = compare_once(v, out);

    if (error != NULL || out->n_different == 0) return error;
    struct comparison first = *out;
    out->listed = buf_new(first.listed.mem);
    error = wait_until(v, clock_ms() + CONFIRM_AFTER_MS) ? compare_once(v, out) : "interrupted";
    if (error == NULL && out->n_different > 0 && !share_key(&first, out))
        error = "different keys differed in two comparisons";
    buf_free(&first.listed);
    return error;
}

/* ---- results ---- */

static void record_result(const struct verifier *v, struct verified_keyspace *k,
                          const struct comparison *c, int64_t began_ms, uint64_t began_clock_ms)
{
    k->n_failures = 0;
    k->due_ms = began_clock_ms + v->options.verify.every_ms;
    k->result = (struct verification){.verified_ms = c->n_different == 0 ? began_ms : 0};
    if (c->n_different == 0) return;
    snprintf(k->result.difference, sizeof k->result.difference,
             "keyspace %.64s differs from the source in %s%llu %s; list the keys with `sennit "
             "mirror --compare`, and repair the standby with `sennit mirror --replace`",
             k->name, c->is_cut_short ? "at least " : "", (unsigned long long)c->n_different,
             c->n_different == 1 ? "key" : "keys");
}

static void record_failure(const struct verifier *v, struct verified_keyspace *k, const char *error)
{
    k->due_ms = clock_ms() + delay_ms(v, k->n_failures++);
    if (k->n_failures >= FAILURES_BEFORE_WARNING)
        snprintf(k->result.failure, sizeof k->result.failure,
                 "cannot verify keyspace %.64s: %.160s", k->name, error);
}

static void print_result(const char *keyspace, const struct comparison *c, const char *error,
                         const char *difference)
{
    if (error != NULL)
        mirror_print(keyspace, "not verified: %s", error);
    else if (c->n_different > 0)
        print_problem("%s", difference);
    else if (c->n_changing > 0)
        mirror_print(keyspace, "verified, except for keys that kept changing: %llu",
                     (unsigned long long)c->n_changing);
    else
        mirror_print(keyspace, "verified");
}

/* ---- the thread ---- */

/* Makes the keyspace that has been due the longest the current one. Returns the source's time, or
 * 0 if no keyspace is due. */
static int64_t choose_keyspace(struct verifier *v)
{
    const struct verified_keyspace *k, *first = NULL;

    pthread_mutex_lock(&v->lock);
    for (uint64_t at = 0; !v->is_paused && (k = hmap_next_value(&v->keyspaces, &at)) != NULL;)
        if (k->due_ms <= clock_ms() && (first == NULL || k->due_ms < first->due_ms)) first = k;
    if (first != NULL) {
        memcpy(v->current, first->name, sizeof v->current);
        v->is_interrupted = false;
    }
    const int64_t time_ms = first != NULL ? v->time_ms : 0;
    pthread_mutex_unlock(&v->lock);
    return time_ms;
}

static void verify_current_keyspace(struct verifier *v, int64_t began_ms)
{
    const uint64_t began_clock_ms = clock_ms();
    struct mem mem = memory_malloc_allocator();
    struct comparison c = {.listed = buf_new(&mem)};
    const char *error = verify_keyspace(v, &c);
    struct verification result;

    buf_free(&c.listed);
    pthread_mutex_lock(&v->lock);
    struct verified_keyspace *k = hmap_find(&v->keyspaces, hash64(bytes_of_str(v->current)));
    const bool counts = k != NULL && !v->is_interrupted;
    if (counts && error == NULL) record_result(v, k, &c, began_ms, began_clock_ms);
    if (counts && error != NULL) record_failure(v, k, error);
    if (counts) result = k->result;
    pthread_mutex_unlock(&v->lock);
    if (counts) print_result(v->current, &c, error, result.difference);
}

static void *run_thread(void *verifier)
{
    struct verifier *v = verifier;

    job_mode_mute_thread();
    while (!v->must_stop) {
        const int64_t time_ms = choose_keyspace(v);
        if (time_ms != 0)
            verify_current_keyspace(v, time_ms);
        else
            sleep_ms(POLL_MS);
    }
    v->has_stopped = true;
    return NULL;
}

/* ---- the interface ---- */

struct verifier *verifier_start(const struct mirror_options *options, const char *catalog_name)
{
    if (options->verify.every_ms == 0) return NULL;
    struct verifier *v = calloc_or_exit(1, sizeof *v);
    v->options = *options;
    snprintf(v->catalog_name, sizeof v->catalog_name, "%s", catalog_name);
    check(pthread_mutex_init(&v->lock, NULL) == 0);
    v->mem = memory_malloc_allocator();
    v->keyspaces = hmap_new(&v->mem);
    const bool has_thread = thread_create_without_signals(&v->thread, run_thread, v) == 0;
    if (has_thread) return v;
    print_warning("cannot start a thread, so the standby is not verified");
    free(v);
    return NULL;
}

/* A thread that is waiting for a server keeps its memory until the process exits. */
void verifier_stop(struct verifier *v)
{
    if (v == NULL) return;
    v->must_stop = true;
    verifier_resume(v, BYTES_OF(""), 0);
    for (const uint64_t end_ms = clock_ms() + STOP_TIMEOUT_MS; !v->has_stopped; sleep_ms(10))
        if (clock_ms() >= end_ms) return;
    pthread_join(v->thread, NULL);
    hmap_free(&v->keyspaces);
    free(v);
}

static void list_keyspace(struct verifier *v, struct bytes name)
{
    struct verified_keyspace *k = hmap_find(&v->keyspaces, hash64(name));

    if (k == NULL) {
        k = mem_alloc_zeroed(&v->mem, sizeof *k);
        copy_to_str(k->name, sizeof k->name, name);
        k->due_ms = clock_ms() + delay_ms(v, 0);
        hmap_put(&v->keyspaces, hash64(name), k);
    }
    k->is_listed = true;
}

void verifier_resume(struct verifier *v, struct bytes keyspaces, int64_t time_ms)
{
    struct verified_keyspace *k;
    struct bytes name;

    if (v == NULL) return;
    pthread_mutex_lock(&v->lock);
    v->is_paused = false;
    v->time_ms = time_ms;
    for (uint64_t at = 0; (k = hmap_next_value(&v->keyspaces, &at)) != NULL;)
        k->is_listed = false;
    for (struct cursor in = cursor_of(keyspaces); get_blob(&in, &name);)
        list_keyspace(v, name);
    for (uint64_t at = 0; (k = hmap_next_value(&v->keyspaces, &at)) != NULL;) {
        if (k->is_listed) continue;
        if (strcmp(k->name, v->current) == 0) v->is_interrupted = true;
        hmap_remove(&v->keyspaces, hash64(bytes_of_str(k->name)));
        mem_free(&v->mem, k, sizeof *k);
        at = 0;
    }
    pthread_mutex_unlock(&v->lock);
}

void verifier_pause(struct verifier *v)
{
    if (v == NULL) return;
    pthread_mutex_lock(&v->lock);
    v->is_paused = true;
    v->is_interrupted = true;
    pthread_mutex_unlock(&v->lock);
}

void verifier_note_change(struct verifier *v, struct bytes keyspace, struct bytes effects)
{
    if (v == NULL) return;
    pthread_mutex_lock(&v->lock);
    if (v->watched != NULL && bytes_equal_str(keyspace, v->current))
        key_table_mark_changes(v->watched, effects);
    pthread_mutex_unlock(&v->lock);
}

void verifier_get_result(struct verifier *v, struct verification *out)
{
    const struct verified_keyspace *k;
    int64_t oldest_ms = INT64_MAX;

    *out = (struct verification){0};
    if (v == NULL) return;
    pthread_mutex_lock(&v->lock);
    for (uint64_t at = 0; (k = hmap_next_value(&v->keyspaces, &at)) != NULL;) {
        oldest_ms = min_i64(oldest_ms, k->result.verified_ms);
        if (k->result.difference[0] != 0)
            memcpy(out->difference, k->result.difference, sizeof out->difference);
        if (k->result.failure[0] != 0) memcpy(out->failure, k->result.failure, sizeof out->failure);
    }
    pthread_mutex_unlock(&v->lock);
    out->verified_ms = oldest_ms == INT64_MAX ? 0 : oldest_ms;
}
