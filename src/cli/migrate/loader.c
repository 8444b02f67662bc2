/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of loader.h, and passes the keys of the file to the shared loader. */
#include "cli/migrate/loader.h"

#include "cli/migrate/validate.h"
#include "data/rdb/key.h"

/* How often the keys are loaded at most, if leaders keep changing. */
enum { PASSES_MAX = 5 };

struct run {
    struct import_target *target;
    const struct import_request *request;
    struct scan scan;
    struct import_libraries libraries;
    struct capacity capacity;
    struct load load;
    struct load_tally tally;
    struct buf name, value;
    /* The key that is being loaded. */
    const struct rdb_record *record;
    struct load_key key;
    bool has_failed;   /* Loading a part of that key has failed. */
    bool is_cancelled; /* request->tick() has returned false. */
};

/* ---- one key ---- */

static bool append_piece(void *value, struct bytes piece)
{
    buf_put(value, piece.at, piece.len);
    return true;
}

static bool read_string(void *run, load_take_piece *take, void *context)
{
    struct run *r = run;

    rdb_key_read_string(&r->scan.file, r->record, take, context);
    return true;
}

static bool take_part(void *run, struct bytes payload, uint64_t before)
{
    struct run *r = run;
    const struct load_value value = {.length = payload.len, .whole = payload};

    r->has_failed = !load_part(&r->load, &r->key, before, &value);
    return !r->has_failed && r->load.counted != NULL;
}

static bool load_value(struct run *r)
{
    const struct rdb_record *record = r->record;
    const struct load_value string = {
        .length = record->decoded_bytes, .read = read_string, .source = r};

    r->value.len = 0;
    if (record->type == ITEM_STRING) {
        if (record->decoded_bytes > RDB_PART_BYTES) return load_string(&r->load, &r->key, &string);
        read_string(r, append_piece, &r->value);
    } else if (rdb_key_is_small(record)) {
        rdb_key_append_payload(record, &r->value);
    } else {
        rdb_key_split_into_parts(&r->scan.file, record, take_part, r);
        return !r->has_failed;
    }
    return load_small(&r->load, &r->key, buf_bytes(&r->value));
}

static bool load_record(void *run, const struct rdb_record *record)
{
    struct run *r = run;
    struct placed_key key;

    if (record->kind != RDB_KEY) return true;
    if (load_is_expired(&r->load, record->expiry_ms)) {
        r->tally.expired++;
        return true;
    }
    /* The key was validated, so only a change of the file can make this fail. */
    if (!import_target_place(r->target, record->database, record->key, &r->name, &key))
        return scan_is_unchanged(&r->scan);
    if (r->load.compares_only && key.keyspace->is_empty) {
        r->tally.set++;
        return true;
    }
    r->record = record;
    r->key = (struct load_key){.name = key.name,
                               .type = record->type,
                               .expiry_ms = record->expiry_ms,
                               .elements = record->n_elements,
                               .has_field_ttls = record->has_field_ttls,
                               .strict = key.keyspace->strict};
    if (r->load.compares_only) {
        r->key.size = capacity_key_size(record, &key);
        r->key.missing_size = &capacity_of(&r->capacity, &key)->missing;
    }
    return load_select(&r->load, key.keyspace->database) && load_value(r);
}

/* ---- the steps ---- */

static bool may_send(void *run)
{
    struct run *r = run;

    r->is_cancelled = r->request->tick != NULL && !r->request->tick(r->request->context);
    return !r->is_cancelled && scan_is_unchanged(&r->scan);
}

static bool run_pass(struct run *r, bool compares_only)
{
    r->tally = (struct load_tally){0};
    r->load.n_conflicts = 0;
    r->load.compares_only = compares_only;
    r->load.overwrite = r->request->overwrite && !compares_only;
    const bool good = scan_run(&r->scan, compares_only ? "compared" : "imported", load_record, r) &&
                      load_flush(&r->load);
    progress_hide(&r->scan.progress);
    return good;
}

static bool has_no_conflicts(const struct run *r)
{
    const uint64_t n = r->tally.conflicts;

    if (n == 0) return true;
    load_print_conflicts(&r->load);
    problem("%llu %s with a different value or TTL; --overwrite replaces existing keys",
            (unsigned long long)n, n == 1 ? "key already exists" : "keys already exist");
    return false;
}

/* Runs the steps that write nothing, and fills in the result of a dry run. */
static bool check_all(struct run *r, struct import_result *out)
{
    struct validation v = {.target = r->target,
                           .scan = &r->scan,
                           .load = &r->load,
                           .libraries = &r->libraries,
                           .capacity = &r->capacity,
                           .result = out};
    const bool overwrite = r->request->overwrite;

    if (!validate_file(&v) || !import_libraries_check(&r->libraries, &r->target->link, overwrite))
        return false;
    /* MODE multi would keep the elements of a list twice if two servers received it. */
    r->load.keeps_server = v.has_multi_lists;
    out->libraries = r->libraries.n;
    out->imported = r->scan.progress.keys - out->expired;
    /* A live migration deletes the existing keys before it loads a snapshot. */
    const bool is_tight = !r->request->keep_expired && capacity_is_tight(&r->capacity);
    if (!v.may_have_conflicts || (overwrite && !is_tight)) return true;
    if (!run_pass(r, true) || !capacity_check_missing(&r->capacity)) return false;
    if (overwrite) return true;
    if (!has_no_conflicts(r)) return false;
    out->imported = r->tally.set;
    out->already_present = r->tally.there;
    out->expired = r->tally.expired;
    return true;
}

/* Loads the keys. MODE primary may lose acknowledged writes when its leader changes, so
 * that calls for another pass, which writes the missing keys. */
static bool load_keys(struct run *r)
{
    for (int pass = 0; pass < PASSES_MAX; pass++) {
        const uint32_t newest = import_target_newest_shard(r->target);
        const uint64_t terms = import_target_primary_terms(r->target, newest);
        if (!run_pass(r, false) || !import_target_refresh(r->target)) return false;
        if (import_target_primary_terms(r->target, newest) == terms) return true;
    }
    problem("the leader of a MODE primary keyspace changed during each of %d attempts, "
            "which may have lost keys; see `sennit status`",
            PASSES_MAX);
    return false;
}

static bool run_steps(struct run *r, struct import_result *out)
{
    const struct import_request *request = r->request;

    if (!load_begin(&r->load) || !scan_open(&r->scan, request->fd, request->name, r->target->mem) ||
        !check_all(r, out)) {
        if (!r->is_cancelled) problem("nothing was imported");
        return false;
    }
    if (request->dry_run) return true;
    if (request->validated != NULL && !request->validated(request->context)) return false;
    if (!import_libraries_load(&r->libraries, &r->target->link) || !load_keys(r)) {
        if (!r->is_cancelled)
            problem("the import is not complete; run the same command again to resume");
        return false;
    }
    capacity_report_evictions(&r->capacity);
    /* A key whose write was repeated after an unknown result counts as `there`. */
    if (r->tally.there < out->already_present) out->already_present = r->tally.there;
    out->imported = r->tally.set + r->tally.there - out->already_present;
    out->expired = r->tally.expired;
    if (has_no_conflicts(r)) return true;
    problem("all other keys were imported; another client may have written those keys "
            "during the import");
    return false;
}

bool import_load(struct import_target *t, const struct import_request *request,
                 struct import_result *out)
{
    const uint64_t began_ms = clock_ms();

    *out = (struct import_result){0};
    if (!import_target_refresh(t)) return false;
    struct run r = {.target = t,
                    .request = request,
                    .libraries = import_libraries_new(t->mem),
                    .capacity = capacity_new(t),
                    .name = buf_new(t->mem),
                    .value = buf_new(t->mem),
                    .load = {.link = &t->link,
                             .mem = t->mem,
                             .progress = &r.scan.progress,
                             .tally = &r.tally,
                             .keeps_expired = request->keep_expired,
                             .may_send = may_send,
                             .context = &r}};
    const bool good = run_steps(&r, out);

    out->bytes = r.scan.all.len;
    out->seconds = (double)(clock_ms() - began_ms) / 1000;
    load_end(&r.load);
    scan_close(&r.scan);
    import_libraries_free(&r.libraries);
    capacity_free(&r.capacity);
    buf_free(&r.name);
    buf_free(&r.value);
    return good;
}
