/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a generation back, and compares it with the cluster's hashes. See verification.h. */
#include "backup/archive/verify/verification.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/statvfs.h>

#include "backup/archive/read/extract.h"
#include "backup/archive/read/segment_replay.h"
#include "backup/archive/verify/catalog_comparison.h"
#include "base/minmax.h"
#include "libclient/report.h"

enum {
    SPACE_CHECK_BYTES = 1 << 20,
    UNWRITTEN_BYTES_MAX = 256 << 20, /* The temporary store may write this much in one step. */
    /* The temporary store leaves a tenth of its file system free, or this much if that is less. */
    RESERVE_MB_MAX = 8192,
    EXEMPT_KEYS_QUIET = 1000, /* No warning is printed for this many keys. */
};

static const struct arg_list all_keyspaces;

struct read_back {
    struct verification *v;
    struct archive_extraction x;
    struct source_digests source;
    struct restore_plan catalog; /* As of the source's snapshot of the catalog. */
    struct backup_dir dir;
    struct archive_replay replay;
    /* For each store, the keyspace with which it is compared, or NULL. */
    struct source_keyspace **compared;
    struct source_keyspace *hashed; /* The keyspace whose store is being hashed. */
    uint32_t n_stores;
    uint64_t applied_bytes, checked_bytes; /* Now, and at the last check of the free space. */
    bool is_undecided;                     /* The segments are only read. v->text has the reason. */
};

/* Gives up the comparison, and returns VERIFICATION_UNDECIDED. */
PRINTF_LIKE(2, 3)
static enum verification_result give_up(struct read_back *b, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    if (!b->is_undecided) vsnprintf(b->v->text, sizeof b->v->text, format, args);
    va_end(args);
    b->is_undecided = true;
    return VERIFICATION_UNDECIDED;
}

static bool abandon_temp_dir(struct read_back *b, const char *error)
{
    (void)give_up(b, "cannot rebuild the keys in %.60s: %.80s; set TMPDIR to another directory",
                  extract_work_dir(NULL), error);
    return false;
}

/* ---- applying the entries ---- */

/* Checks the space for `bytes` more. Without any, checks the space for an empty store. */
static bool has_free_space(struct read_back *b, size_t bytes)
{
    struct statvfs disk;

    b->applied_bytes += bytes;
    if (b->applied_bytes > 0 && b->applied_bytes - b->checked_bytes < SPACE_CHECK_BYTES)
        return true;
    if (statvfs(extract_work_dir(NULL), &disk) != 0) return abandon_temp_dir(b, strerror(errno));
    b->checked_bytes = b->applied_bytes;
    const uint64_t needed = bytes + 2 * SPACE_CHECK_BYTES +
                            min_u64(2 * b->applied_bytes, UNWRITTEN_BYTES_MAX);
    const uint64_t reserve = min_u64(disk.f_blocks / 10 * disk.f_frsize,
                                     (uint64_t)RESERVE_MB_MAX << 20);
    return disk.f_bavail * disk.f_frsize > reserve + needed ||
           abandon_temp_dir(b, "too little free space");
}

static void exempt_changed_keys(struct read_back *b, struct source_keyspace *k,
                                struct bytes effects)
{
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;) {
        if (e.kind == EFFECT_FLUSH) (void)give_up(b, "keyspace %s was flushed meanwhile", k->name);
        if ((e.flags & EFFECT_SYSTEM) == 0) key_digests_exempt(&k->digests, e.key);
        if (e.kind == EFFECT_RENAME) key_digests_exempt(&k->digests, e.value);
    }
}

/* Returns the times between which an entry's writes have happened. A snapshot's entries without a
 * commit time precede all windows. MODE multi and paxos report a change some time after it. */
static struct archive_span times_of_entry(const struct segment_record *r)
{
    const int64_t closed_ms = r->position.closed_ms;

    if (r->commit_ms == 0)
        return (struct archive_span){closed_ms, closed_ms + STATE_INTERVAL_MS_MAX};
    return (struct archive_span){(r->flags & ENTRY_IS_STATE) != 0 ? closed_ms : r->commit_ms,
                                 r->commit_ms};
}

static bool selects_entry(void *context, uint32_t store, const struct segment_record *r)
{
    struct read_back *b = context;
    struct source_keyspace *k = b->compared[store];

    if (b->is_undecided || k == NULL) return false;
    const struct archive_span times = times_of_entry(r);
    const struct archive_span window = source_keyspace_window(k, r->position.first_slot);
    if (times.from_ms > window.to_ms) return false;
    if (times.to_ms >= window.from_ms) exempt_changed_keys(b, k, r->effects);
    key_digests_note_texts(&k->digests, r->effects, (r->flags & ENTRY_IS_STATE) != 0,
                           b->source.options);
    return has_free_space(b, r->effects.len);
}

static bool charge_record(void *context, size_t bytes)
{
    struct read_back *b = context;

    return pacer_charge(&b->v->pacer, bytes);
}

/* ---- comparing ---- */

static bool hash_effects(void *context, struct bytes effects)
{
    struct read_back *b = context;
    struct feed_hasher h = {b->source.options, HASHER_KEYS, cursor_of(effects),
                            .selects_all = true};
    struct buf keys = buf_new(b->v->mem);
    const bool ok = feed_hasher_step(&h, SIZE_MAX, &keys) == HASHER_DONE &&
                    key_digests_add(&b->hashed->digests, SIDE_TARGET, buf_bytes(&keys),
                                    b->source.recent);

    buf_free(&keys);
    return ok && pacer_charge(&b->v->pacer, 0);
}

static bool hash_stores(struct read_back *b)
{
    for (uint32_t i = 0; i < b->n_stores; i++) {
        if ((b->hashed = b->compared[i]) == NULL) continue;
        if (b->hashed->is_leaderless) b->hashed->digests.expired_ms = b->x.time_ms;
        if (!replay_read_effects(&b->replay, i, hash_effects, b))
            return abandon_temp_dir(b, b->replay.io_error);
    }
    return true;
}

/* Compares all keyspaces, and returns whether one differs again. A keyspace that only one side has
 * is a suspect too. */
static bool compare_keyspaces(struct read_back *b, struct digest_comparison *c)
{
    const struct catalog_item *item;
    struct bytes name = BYTES_OF("");
    bool differs = false;

    for (size_t i = 0; !differs && i < b->source.n_keyspaces; i++) {
        const struct source_keyspace *k = &b->source.keyspaces[i];
        name = bytes_of_str(k->name);
        differs = !k->is_in_backup ? digest_comparison_suspect(c, k->digests.id - 1)
                                   : !k->is_foreign && key_digests_compare(&k->digests, c);
        /* The hashes may come from a replica that the backup's replica cannot reach. */
        differs &= !k->is_leaderless || !b->v->pacer.lacks_writes;
    }
    for (size_t at = 0;
         !differs && (item = restore_plan_next_keyspace(&b->x.plan, &at, &name)) != NULL;)
        differs = item->created_ms < b->v->began_ms &&
                  source_digests_find(&b->source, name) == NULL &&
                  digest_comparison_suspect(c, (uint64_t)item->created_ms);
    if (differs) snprintf(b->v->text, sizeof b->v->text, "keyspace %.*s", BYTES_ARGS(name));
    return differs;
}

static void describe_success(struct read_back *b, const struct digest_comparison *c)
{
    snprintf(b->v->text, sizeof b->v->text,
             "keys equal to the cluster's: %llu; not compared, because they were changing: %llu",
             (unsigned long long)c->n_equal, (unsigned long long)c->n_exempt);
    if (c->n_exempt > max_u64(c->n_equal, EXEMPT_KEYS_QUIET))
        print_warning("the last verification has left out most keys (%s); raise verify-rate",
                      b->v->text);
    for (size_t i = 0; i < b->source.n_keyspaces; i++)
        if (b->source.keyspaces[i].is_foreign)
            print_warning("the last verification has read keyspace %s, but not compared its keys, "
                          "because the job runs outside that keyspace's REGIONS",
                          b->source.keyspaces[i].name);
}

/* Returns whether functions or users are missing, although the options have not excluded them. */
static bool is_catalog_part_missing(const struct read_back *b)
{
    const struct archive_options *o = b->v->options;
    const uint32_t excluded = o->without_users ? CATALOG_OMITS_USERS : 0;

    return b->source.is_catalog_partial ||
           (o->keyspaces->n == 0 && (b->catalog.omissions & ~excluded) != 0);
}

static enum verification_result compare(struct read_back *b)
{
    const bool is_incomplete = is_catalog_part_missing(b);
    struct suspects found = {0};
    struct digest_comparison c = {.earlier = b->v->suspects, .suspects = &found};
    const bool differs = compare_keyspaces(b, &c) ||
                         (!is_incomplete &&
                          catalog_compare(buf_bytes(&b->source.catalog), &b->catalog, b->v->options,
                                          &c, b->v->text, sizeof b->v->text));

    *b->v->suspects = found;
    if (differs) return VERIFICATION_DIFFERENT;
    if (found.n > 0) return give_up(b, "some data seems to differ, and is compared again");
    if ((b->v->is_incomplete = is_incomplete))
        return give_up(b, "a restore would lack the functions or users; grant +function|dump and "
                          "+acl|dump, or pass --no-users, for the next full backup");
    describe_success(b, &c);
    return VERIFICATION_EQUAL;
}

/* ---- reading the generation ---- */

/* A failed request to S3 proves nothing, but a restore could not read a failing file either. */
static enum verification_result classify_failure(struct read_back *b, bool is_corrupt)
{
    if (b->replay.io_error[0] != 0)
        (void)abandon_temp_dir(b, b->replay.io_error);
    else if (!b->v->pacer.is_cancelled &&
             (is_corrupt || !object_location_is_s3(b->v->options->dir)))
        return VERIFICATION_CORRUPT;
    return give_up(b, "%s", object_store_error(b->x.archive.store));
}

/* Gives up if the keys cannot be followed from before the first window to after the last one. */
static void check_plan_is_comparable(struct read_back *b)
{
    const struct planned_adoption *adoptions = (const void *)b->x.plan.adoptions.at;
    const size_t n = b->x.plan.adoptions.len / sizeof *adoptions;

    if (b->v->pacer.durable.from_ms > b->v->began_ms)
        (void)give_up(b, "the backup had a gap meanwhile");
    if (n > 0 && adoptions[n - 1].time_ms >= b->v->began_ms)
        (void)give_up(b, "a keyspace has adopted keys meanwhile");
}

/* Creates a store for each keyspace of the plan, and one that segment_replay.h may need. */
static void open_stores(struct read_back *b)
{
    struct bytes name;

    for (size_t at = 0; restore_plan_next_keyspace(&b->x.plan, &at, &name) != NULL;)
        b->n_stores++;
    b->compared = mem_alloc_zeroed(b->v->mem, ++b->n_stores * sizeof *b->compared);
    for (size_t at = 0, i = 0; restore_plan_next_keyspace(&b->x.plan, &at, &name) != NULL; i++) {
        struct source_keyspace *k = source_digests_find(&b->source, name);
        if (k == NULL) continue;
        k->is_in_backup = true;
        if (!k->is_foreign) b->compared[i] = k;
    }
    if (b->is_undecided || !has_free_space(b, 0)) return;
    if (!extract_create_temp_dir(&b->x, NULL, &b->dir))
        (void)abandon_temp_dir(b, "no directory can be created there");
    else if (!replay_open(&b->replay, &b->dir, 1, b->n_stores,
                          object_store_is_encrypted(b->x.archive.store)))
        (void)abandon_temp_dir(b, b->replay.io_error);
    b->replay.io_error[0] = 0; /* A later failure is the backup's. */
}

static enum verification_result read_and_compare(struct read_back *b)
{
    const struct replay_observer observer = {b, charge_record, selects_entry};
    struct archive_extraction *x = &b->x;

    x->has_plan = true;
    if (!restore_plan_load(&x->plan, &x->archive, &x->generation, x->time_ms, &all_keyspaces))
        return classify_failure(b, x->plan.is_corrupt);
    if (!b->is_undecided && !restore_plan_load(&b->catalog, &x->archive, &x->generation,
                                               b->source.catalog_ms, &all_keyspaces))
        return classify_failure(b, b->catalog.is_corrupt);
    check_plan_is_comparable(b);
    open_stores(b);
    const enum segment_read_result result = segment_replay_observe(
        &x->plan, b->is_undecided ? NULL : &b->replay, &observer);
    if (result != SEGMENT_READ_RECORD)
        return classify_failure(b, result == SEGMENT_READ_CORRUPT || b->replay.has_invalid_entry);
    b->v->has_read = true;
    return !b->is_undecided && hash_stores(b) ? compare(b) : VERIFICATION_UNDECIDED;
}

/* Loads the generation's state. Returns 0 if it has the writer's newest time, or else the result. */
static enum verification_result load_generation(struct read_back *b)
{
    struct stored_generation *g = &b->x.generation;

    b->x.time_ms = b->v->pacer.durable.to_ms;
    stored_generation_free(g);
    if (!stored_generation_load(g, &b->x.archive, b->v->generation, false))
        return classify_failure(b, false);
    /* The chain of a later writer need not contain this writer's segments. */
    if (g->objects.epoch > b->v->epoch)
        return give_up(b, "another process has continued the backup");
    if (!g->is_corrupt && span_list_covers(&g->state.spans, &all_keyspaces, b->x.time_ms)) return 0;
    if (!g->is_corrupt) print_problem("full backup %u has lost its end", b->v->generation);
    return classify_failure(b, true);
}

static enum verification_result verify_generation(struct read_back *b)
{
    struct verification *v = b->v;
    enum verification_result result = load_generation(b);

    if (result != 0) return result;
    if (!source_digests_read(&b->source, v->mem, v->options, &b->x.generation.state.streams,
                             &v->pacer))
        (void)give_up(b, "%s", b->source.error);
    else if (!pacer_await_durable(&v->pacer, b->source.times.to_ms))
        (void)give_up(b, "the backup is too far behind");
    if (v->pacer.is_cancelled || (b->is_undecided && !v->must_read))
        result = VERIFICATION_UNDECIDED;
    if (result == 0) result = load_generation(b);
    if (result == 0) result = read_and_compare(b);
    source_digests_free(&b->source);
    return result;
}

enum verification_result verification_run(struct verification *v)
{
    struct read_back b = {v, .x.generation.state = generation_state_new(v->mem)};

    if (!pacer_charge(&v->pacer, 0)) return VERIFICATION_UNDECIDED;
    v->began_ms = v->pacer.durable.to_ms;
    const enum verification_result result = archive_open(&b.x.archive, v->mem, v->store)
                                                ? verify_generation(&b)
                                                : give_up(&b, "%s cannot be read", v->options->dir);
    if (b.replay.mem != NULL) replay_close(&b.replay);
    if (b.dir.mem != NULL) backup_dir_close(&b.dir);
    mem_free(v->mem, b.compared, b.n_stores * sizeof *b.compared);
    if (b.catalog.archive != NULL) restore_plan_free(&b.catalog);
    extract_free(&b.x);
    return result;
}
