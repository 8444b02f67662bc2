/* SPDX-License-Identifier: Apache-2.0 */
/* Implements round.h. */
#include "migrate/scan/round.h"

#include "base/minmax.h"
#include "libclient/report.h"
#include "migrate/source/locator.h"

enum {
    /* After a step, the import waits as long as the step took, within these limits. Keys that
     * change often are then copied less often, and the source has time for its clients. */
    PAUSE_MIN_MS = 100,
    PAUSE_MAX_MS = 5000,
    COPY_NOW_KEYS = 4096, /* This many changed keys are copied without a pause. */
    FIRST_WINDOW = 4,     /* Changed keys may be much larger than the keys before them. */
    COMMIT_INTERVAL_MS = 1000,
    /* A rare pass also runs with events, and finds changes of unknown kinds. */
    RARE_PASS_MIN_MS = 600000,
    RARE_PASS_FACTOR = 20,
};

static uint64_t pause_end_ms(uint64_t start_ms)
{
    const uint64_t now = clock_ms();

    return now + min_u64(max_u64(now - start_ms, PAUSE_MIN_MS), PAUSE_MAX_MS);
}

bool round_store_position(struct scan_follower *f)
{
    struct copier *c = &f->copier;
    char id[REPLICATION_ID_TEXT_MAX];

    position_format(&f->position, id);
    if (c->result == APPLY_OK) c->result = apply_set_replication_id(c->applier, id);
    return c->result == APPLY_OK;
}

/* Checks that the source continues the imported history, and stores the new ids after a failover. */
static bool check_identity(struct scan_follower *f)
{
    struct import_source *source = &f->import->fetcher.source;
    struct scan_position *p = &f->position;
    const struct server_identity *id = &f->history.last.identity;

    if (!history_check(&f->history, p, source)) {
        if (p->is_rewound) round_store_position(f);
        return false;
    }
    if (id->run_id == p->run_id && id->replication_id == p->replication_id) return true;
    if (p->has_changed_setting && id->run_id != p->run_id) {
        char text[EVENT_FLAGS_TEXT_MAX];
        print_note("warning: if the previous master still runs, execute CONFIG SET "
                   "notify-keyspace-events '%s' there",
                   events_format_flags(p->original_setting, text));
        p->has_changed_setting = false;
    }
    p->run_id = id->run_id;
    p->replication_id = id->replication_id;
    f->needs_pass = true;
    return round_store_position(f);
}

/* ---- copying keys ---- */

/* Keeps the record of a key that differs from what sennit has, and notes a key that is gone. */
static bool keep_if_changed(void *context, const struct fetched_key *key)
{
    struct scan_follower *f = context;
    struct scan_import *s = f->import;
    const struct hash128 id = scan_key_id(s, key);
    const struct digest_entry *known = digest_table_find(&s->table, id);
    const bool is_known = known != NULL && known->database == key->database;
    const bool has_changed = !is_known || known->digest != key->digest;

    if (key->is_stream) key_set_add(&f->streams, key->database, key->name);
    if (key->exists)
        scan_remember_key(s, id, key);
    else if (is_known)
        digest_table_remove(&s->table, id);
    if (key->exists ? has_changed : is_known) {
        buf_put_u8(&f->unchecked, key->exists);
        buf_put_u32(&f->unchecked, key->database);
        buf_put_blob(&f->unchecked, key->name);
    }
    return has_changed;
}

/* Passes the unchecked deletions to sennit if they are valid. Otherwise removes all unchecked keys
 * from the table, so that the next pass writes or deletes those keys. */
static void settle_unchecked_keys(struct scan_follower *f, bool are_valid)
{
    struct fetched_key key = {0};
    uint8_t exists;

    for (struct cursor at = cursor_of(buf_bytes(&f->unchecked));
         get_u8(&at, &exists) && get_u32(&at, &key.database) && get_blob(&at, &key.name);) {
        if (!are_valid) digest_table_remove(&f->import->table, scan_key_id(f->import, &key));
        if (are_valid && !exists) copy_deletion(&f->copier, key.database, key.name);
    }
    f->unchecked.len = 0;
}

/* Passes the deletions and the records in the fetcher's file to sennit, and empties the file. */
static bool copy_fetched_keys(struct scan_follower *f)
{
    struct fetcher *fetcher = &f->import->fetcher;
    struct bytes contents;

    if (f->unchecked.len > 0 && !check_identity(f)) return false;
    if (!dump_file_end_mapped(&fetcher->file, &contents))
        return fetch_fail_spool(fetcher, fetcher->file.error);
    settle_unchecked_keys(f, true);
    copy_records(&f->copier, contents);
    dump_file_begin(&fetcher->file, fetcher->info.has_valkey_format);
    return f->copier.result == APPLY_OK;
}

static bool commit(struct scan_follower *f, bool ends_round)
{
    f->committed_ms = clock_ms();
    return copy_commit(&f->copier, ends_round);
}

/* Reads waiting events, so that the source need not buffer them, and shows that the import runs. */
static bool keep_alive(struct scan_follower *f)
{
    struct scan_import *s = f->import;

    events_receive(&f->events, 0);
    return (clock_ms() - f->committed_ms < COMMIT_INTERVAL_MS || commit(f, false)) &&
           source_check_current(&s->fetcher.source, s->options) && f->on_progress(f);
}

/* Copies the keys of `database` in `set`. Sets *next to the next higher database in the set, or to
 * UINT32_MAX. */
static bool copy_database(struct scan_follower *f, const struct key_set *set, uint32_t database,
                          uint32_t *next)
{
    struct cursor at = cursor_of(buf_bytes(&set->keys));
    struct bytes keys[FETCH_KEYS_MAX];

    *next = UINT32_MAX;
    while (cursor_remaining(&at) > 0) {
        uint32_t n = 0, other;
        while (n < FETCH_KEYS_MAX && key_set_next(&at, &other, &keys[n])) {
            n += other == database;
            if (other > database && other < *next) *next = other;
        }
        if (n > 0 && (!fetch_keys(&f->import->fetcher, database, keys, n) ||
                      !copy_fetched_keys(f) || !keep_alive(f)))
            return false;
    }
    return true;
}

static bool copy_changed_keys(struct scan_follower *f)
{
    struct key_set set = f->events.changed;
    const uint64_t start_ms = clock_ms();
    bool ok = true;

    f->events.changed = key_set_new(&f->import->mem, 1);
    f->needs_pass |= set.has_overflowed;
    if (set.keys.len > 0 && !set.has_overflowed) {
        struct fetcher *fetcher = &f->import->fetcher;
        fetcher->window = (uint32_t)min_u64(fetcher->window, FIRST_WINDOW);
        for (uint32_t database = 0; ok && database != UINT32_MAX;)
            ok = copy_database(f, &set, database, &database);
        ok = ok && commit(f, false);
    }
    key_set_clear(&set);
    f->next_copy_ms = pause_end_ms(start_ms);
    return ok;
}

static bool is_copy_due(const struct scan_follower *f)
{
    return clock_ms() >= f->next_copy_ms || f->events.changed.index.count >= COPY_NOW_KEYS;
}

static bool copy_changed_libraries(struct scan_follower *f)
{
    struct scan_import *s = f->import;
    struct buf now = buf_new(&s->mem);
    const bool ok = fetch_libraries(&s->fetcher, &now) && check_identity(f) &&
                    (s->fetcher.are_libraries_refused ||
                     copy_libraries(&f->copier, buf_bytes(&s->libraries), buf_bytes(&now)));

    if (ok && !s->fetcher.are_libraries_refused) buf_set(&s->libraries, buf_bytes(&now));
    buf_free(&now);
    return ok;
}

/* ---- a pass ---- */

static bool after_scanned_batch(void *context)
{
    struct scan_follower *f = context;

    return copy_fetched_keys(f) && keep_alive(f) && (!is_copy_due(f) || copy_changed_keys(f));
}

struct sweep {
    struct scan_follower *follower;
    bool ok;
};

static bool was_found(void *context, unsigned database, struct bytes key)
{
    struct scan_import *s = ((struct sweep *)context)->follower->import;
    const struct hash128 id = digest_table_id(database, "", key);
    const struct digest_entry *known = digest_table_find(&s->table, id);

    if (known != NULL && known->pass == s->pass) return true;
    digest_table_remove(&s->table, id);
    return false;
}

static bool after_swept_page(void *context)
{
    struct sweep *sweep = context;
    struct scan_follower *f = sweep->follower;

    sweep->ok = sweep->ok && keep_alive(f) && (!is_copy_due(f) || copy_changed_keys(f));
    return sweep->ok;
}

static bool run_pass(struct scan_follower *f)
{
    struct scan_import *s = f->import;
    struct sweep sweep = {f, true};
    const uint64_t start_ms = clock_ms();

    f->needs_pass = false;
    s->pass = s->pass % UINT32_MAX + 1;
    key_set_clear(&f->events.changed);
    key_set_clear(&f->streams);
    if (!copy_changed_libraries(f) || !fetch_all_keys(&s->fetcher, after_scanned_batch) ||
        !check_identity(f) || !commit(f, false))
        return false;
    const enum apply_result result = apply_delete_stale_keys(
        s->applier, &(struct apply_sweep){was_found, after_swept_page, &sweep});
    if (f->copier.result == APPLY_OK) f->copier.result = result;
    f->next_pass_ms = f->missing_events != NULL
                          ? pause_end_ms(start_ms)
                          : start_ms + max_u64(RARE_PASS_MIN_MS,
                                               RARE_PASS_FACTOR * (clock_ms() - start_ms));
    return sweep.ok && f->copier.result == APPLY_OK;
}

/* ---- a round ---- */

/* Stores the setting in sennit before changing it, so that a killed import's successor can still
 * restore the setting. */
static bool enable_events(struct scan_follower *f, struct event_flags original)
{
    struct import_source *source = &f->import->fetcher.source;
    char text[EVENT_FLAGS_TEXT_MAX];

    f->position.has_changed_setting = true;
    f->position.original_setting = original;
    if (!round_store_position(f) || !events_enable(&f->events, source, original)) return false;
    if (f->events.is_write_refused) {
        f->position.has_changed_setting = false;
        return round_store_position(f);
    }
    print_note("enabled all keyspace events on %s; notify-keyspace-events is restored to '%s' when "
               "the import ends",
               source->address, events_format_flags(original, text));
    f->needs_pass = true;
    return true;
}

/* Subscribes and enables events if possible. Sets *missing as for f->missing_events. */
static bool prepare_events(struct scan_follower *f, const char **missing)
{
    static const char *const causes[] = {
        [SETTING_SHARED] = "enabling keyspace events could affect other subscribers; to enable "
                           "them anyway, add EA to notify-keyspace-events",
        [SETTING_FIXED] = "CONFIG SET is refused; to shorten the lag, add EA to "
                          "notify-keyspace-events in the service's settings",
        [SETTING_UNKNOWN] = "CONFIG GET is refused, so keyspace events may be missing; any events "
                            "that arrive shorten the lag"};
    struct import_source *source = &f->import->fetcher.source;
    enum event_setting setting;
    struct event_flags flags;

    if (!f->events.link.is_open) {
        f->needs_pass = true;
        events_subscribe(&f->events, source);
    }
    *missing = "the subscription to keyspace events has failed";
    if (f->events.is_subscribe_refused) *missing = "PSUBSCRIBE is refused";
    if (!f->events.link.is_open) return true;
    if (!events_read_setting(&f->events, source, &flags, &setting)) return false;
    if (setting == SETTING_CHANGEABLE) {
        if (!enable_events(f, flags)) return false;
        setting = f->events.is_write_refused ? SETTING_FIXED : SETTING_COMPLETE;
    }
    *missing = causes[setting];
    return true;
}

/* Finds out what the round must read besides the keys that events name. */
static bool plan_round(struct scan_follower *f, bool *reads_libraries)
{
    const struct silent_writes before = f->silent;
    const char *missing;
    uint32_t database;
    struct bytes key;

    if (!check_identity(f) || !prepare_events(f, &missing) ||
        !inspect_read_silent_writes(&f->import->fetcher.source, &f->silent))
        return false;
    if (missing == NULL && !f->silent.is_known)
        missing = "INFO commandstats is missing, so FLUSHDB and similar commands are not visible";
    if (missing != f->missing_events && missing != NULL)
        print_note("following by repeated passes over all keys, because %s", missing);
    if (missing != f->missing_events && missing == NULL)
        print_note("following through keyspace events");
    f->needs_pass |= missing != NULL || f->missing_events != NULL ||
                     f->silent.any_key != before.any_key || clock_ms() >= f->next_pass_ms;
    f->missing_events = missing;
    *reads_libraries = f->silent.libraries != before.libraries;
    if (f->silent.streams == before.streams) return true;
    f->needs_pass |= f->streams.has_overflowed;
    for (struct cursor at = cursor_of(buf_bytes(&f->streams.keys));
         key_set_next(&at, &database, &key);)
        key_set_add(&f->events.changed, database, key);
    return true;
}

/* Closes the connections after a failure, and discards the unchecked keys. */
static bool abandon_round(struct scan_follower *f)
{
    settle_unchecked_keys(f, false);
    source_close(&f->import->fetcher.source);
    events_close(&f->events);
    f->needs_pass = true;
    return false;
}

bool round_run(struct scan_follower *f)
{
    struct fetcher *fetcher = &f->import->fetcher;
    bool reads_libraries;

    fetcher->on_key = keep_if_changed;
    fetcher->context = f;
    if ((!fetcher->source.is_open && !fetch_connect(fetcher)) || !plan_round(f, &reads_libraries))
        return abandon_round(f);
    if (!f->needs_pass) events_receive_all(&f->events);
    if (!f->needs_pass && (!f->events.link.is_open || f->events.changed.has_overflowed)) {
        print_note("keyspace events were lost; reading all keys again");
        f->needs_pass = true;
    }
    const bool ok = f->needs_pass
                        ? run_pass(f)
                        : copy_changed_keys(f) && (!reads_libraries || copy_changed_libraries(f));
    return (ok && commit(f, true)) || abandon_round(f);
}

bool round_pause(struct scan_follower *f)
{
    const bool repeats_passes = f->missing_events != NULL;

    while (repeats_passes ? clock_ms() < f->next_pass_ms : !is_copy_due(f)) {
        events_receive(&f->events, PAUSE_MIN_MS / 4);
        if (!keep_alive(f) || (repeats_passes && is_copy_due(f) && !copy_changed_keys(f)))
            return abandon_round(f);
    }
    return true;
}
