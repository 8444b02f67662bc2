/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of loader.h, and passes the keys of the file to the shared loader. */
#include "migrate/file/loader.h"

#include "data/rdb/key.h"
#include "libclient/report.h"
#include "migrate/apply/imported_libraries.h"
#include "migrate/file/sorted_parts.h"
#include "migrate/file/validate.h"

/* The maximum number of times that the keys are loaded, if leaders keep changing. */
enum { PASSES_MAX = 5 };

struct import_run {
    struct import_target *target;
    const struct import_request *request;
    struct rdb_scan scan;
    struct import_libraries libraries;
    struct load_capacity capacity;
    bool is_watching; /* The load's writes can cause evictions. */
    struct key_loader load;
    struct load_counts tally;
    struct sort_spool spool;
    struct buf name, value;
    /* The key that is being loaded. */
    const struct rdb_record *record;
    struct load_key key;
    bool has_failed;   /* Loading a part of that key has failed. */
    bool is_cancelled; /* request->before_batch() has returned false. */
};

/* ---- one key ---- */

static bool append_string_piece(void *value, struct bytes piece)
{
    buf_put(value, piece.at, piece.len);
    return true;
}

static bool read_rdb_string(void *run, load_chunk_fn *on_piece, void *context)
{
    struct import_run *r = run;

    rdb_key_read_string(&r->scan.file, r->record, on_piece, context);
    return true;
}

static bool on_collection_part(void *run, struct bytes payload, uint64_t n_before)
{
    struct import_run *r = run;
    const struct load_value value = {.length = payload.len, .bytes = payload};

    r->has_failed = !load_collection_part(&r->load, &r->key, n_before, &value);
    return !r->has_failed && r->load.collection_counter != NULL;
}

static bool load_current_key(struct import_run *r)
{
    const struct rdb_record *record = r->record;
    const struct load_value string = {
        .length = record->decoded_bytes, .read = read_rdb_string, .source = r};

    r->value.len = 0;
    if (record->type == ITEM_STRING) {
        if (record->decoded_bytes > RDB_PART_BYTES)
            return load_large_string(&r->load, &r->key, &string);
        read_rdb_string(r, append_string_piece, &r->value);
    } else if (rdb_key_is_small(record)) {
        rdb_key_append_payload(record, &r->value);
    } else {
        return split_into_sorted_parts(&r->spool, &r->scan.file, record, on_collection_part, r) &&
               !r->has_failed && load_finish_collection(&r->load);
    }
    return load_small_value(&r->load, &r->key, buf_bytes(&r->value));
}

static bool load_rdb_record(void *run, const struct rdb_record *record)
{
    struct import_run *r = run;
    struct mapped_key key;

    if ((record->kind != RDB_KEY && record->kind != RDB_UNREADABLE_KEY) ||
        rdb_record_is_stray(record, r->request->slots))
        return true;
    if (load_is_expired(&r->load, record->expiry_ms)) {
        r->tally.expired++;
        return true;
    }
    if (record->kind == RDB_UNREADABLE_KEY) {
        rdb_scan_report_error(&r->scan, record->offset, record, r->scan.file.error.text);
        return false;
    }
    /* The key has already been validated, so this can fail only if the file has changed since. */
    if (!import_target_map_key(r->target, record->database, record->key, &r->name, &key))
        return rdb_scan_check_unchanged(&r->scan);
    if (r->load.compare_only && key.keyspace->is_empty) {
        r->tally.written++;
        return true;
    }
    r->record = record;
    r->key = (struct load_key){.name = key.name,
                               .type = record->type,
                               .expiry_ms = record->expiry_ms,
                               .elements = record->n_elements,
                               .has_field_ttls = record->has_field_ttls,
                               .is_strict = key.keyspace->strict};
    struct keyspace_capacity *k = &r->capacity.keyspaces[key.keyspace - r->target->keyspaces];
    const struct key_shape shape = rdb_key_shape(record, &key);
    r->key.size = admission_key_bytes(&shape, k->to.mode);
    r->key.missing_size = &k->missing_bytes;
    return load_select_database(&r->load, key.keyspace->database) &&
           (!r->is_watching || capacity_reserve(&r->capacity, k, &r->load, &r->key, 0)) &&
           load_current_key(r);
}

/* ---- the steps ---- */

static bool can_send_batch(void *run)
{
    struct import_run *r = run;

    r->is_cancelled = r->request->before_batch != NULL &&
                      !r->request->before_batch(r->request->context);
    return !r->is_cancelled && rdb_scan_check_unchanged(&r->scan) &&
           (!r->is_watching || capacity_watch(&r->capacity, false));
}

static bool run_load_pass(struct import_run *r, bool compares_only)
{
    r->tally = (struct load_counts){0};
    r->load.n_conflicts = 0;
    r->load.compare_only = compares_only;
    r->load.overwrite = r->request->overwrite && !compares_only;
    const bool ok = rdb_scan_visit_records(&r->scan, compares_only ? "compared" : "imported",
                                           load_rdb_record, r) &&
                    load_flush(&r->load);
    progress_hide();
    return ok;
}

static bool check_no_conflicts(const struct import_run *r)
{
    const uint64_t n = r->tally.conflicts;

    if (n == 0) return true;
    load_print_conflicts(&r->load);
    return print_failure(
        "%llu %s with a different value or TTL; --overwrite replaces existing keys",
        (unsigned long long)n, n == 1 ? "key already exists" : "keys already exist");
}

/* Runs the steps that write nothing, and fills in the result of a dry run. */
static bool validate_and_compare(struct import_run *r, struct import_result *out)
{
    struct rdb_validation v = {.target = r->target,
                               .scan = &r->scan,
                               .load = &r->load,
                               .slots = r->request->slots,
                               .libraries = &r->libraries,
                               .capacity = &r->capacity,
                               .result = out};
    const bool overwrite = r->request->overwrite;

    if (!validate_rdb_file(&v) ||
        !import_libraries_check(&r->libraries, &r->target->link, overwrite))
        return false;
    /* Older servers keep a MODE multi list twice if two of them receive it. */
    r->load.same_server_only = v.has_multi_lists;
    out->libraries = r->libraries.n_libraries;
    /* A live migration (`keep_expired`) deletes the existing keys before it loads a snapshot, so
     * those keys do not count towards the limit. */
    const bool may_exceed_limit = !r->request->keep_expired &&
                                  capacity_needs_comparison(&r->capacity);
    if (!v.may_have_conflicts || (overwrite && !may_exceed_limit)) return true;
    if (!run_load_pass(r, true) || (may_exceed_limit && !capacity_check_missing_keys(&r->capacity)))
        return false;
    if (overwrite) return true;
    if (!check_no_conflicts(r)) return false;
    out->imported = r->tally.written;
    out->already_present = r->tally.identical;
    out->expired = r->tally.expired;
    return true;
}

/* Loads the keys. MODE primary may lose acknowledged writes when its leader changes. After a leader
 * change, another pass therefore writes the missing keys. */
static bool load_keys(struct import_run *r)
{
    for (int pass = 0; pass < PASSES_MAX; pass++) {
        const uint32_t newest = import_target_newest_shard(r->target);
        const uint64_t terms = import_target_hash_primary_terms(r->target, newest);
        if (!run_load_pass(r, false) || !import_target_refresh(r->target)) return false;
        if (import_target_hash_primary_terms(r->target, newest) == terms) return true;
    }
    return print_failure(
        "the leader of a MODE primary keyspace changed during each of %d attempts, "
        "which may have lost keys; see `sennit status`",
        PASSES_MAX);
}

static bool run_import_steps(struct import_run *r, struct import_result *out)
{
    const struct import_request *request = r->request;

    if (!load_begin(&r->load) ||
        !rdb_scan_open(&r->scan, request->fd, request->name, r->target->mem) ||
        !validate_and_compare(r, out)) {
        if (!r->is_cancelled) print_problem("nothing was imported");
        return false;
    }
    if (request->dry_run) return true;
    if (request->on_validated != NULL && !request->on_validated(request->context)) return false;
    if (request->applier != NULL &&
        imported_libraries_replace(request->applier, buf_bytes(&r->libraries.names)) != APPLY_OK)
        return print_failure("%s", apply_error(request->applier));
    /* The keyspaces of a live migration have MIRROR yes, and evict nothing. */
    r->is_watching = !request->keep_expired;
    if (!import_libraries_load(&r->libraries, &r->target->link) || !load_keys(r) ||
        (r->is_watching && !capacity_watch(&r->capacity, true))) {
        if (!r->is_cancelled)
            print_problem("the import is not complete; run the same command again to resume");
        return false;
    }
    /* A write that was retried after an unknown result finds its own key, so tally.identical can
     * overstate the keys that were already present. */
    if (r->tally.identical < out->already_present) out->already_present = r->tally.identical;
    out->imported = r->tally.written + r->tally.identical - out->already_present;
    out->expired = r->tally.expired;
    if (check_no_conflicts(r)) return true;
    return print_failure("all other keys were imported; another client may have written those keys "
                         "during the import");
}

/* Returns whether waiting for space is worthwhile: a keyspace evicts, or the import is a live
 * migration, which would otherwise need another snapshot. */
static bool should_wait_for_space(const struct import_target *t,
                                  const struct import_request *request)
{
    for (uint32_t i = 0; i < t->n_keyspaces; i++)
        if (t->keyspaces[i].evicts) return true;
    return request->keep_expired;
}

/* A numbered database without a keyspace gets the options of `default`. */
static struct load_capacity open_capacity(struct import_target *t)
{
    struct load_capacity c = capacity_open(t->mem, MOVE_IMPORT, &t->link, &t->layout,
                                           N_TARGET_DATABASES);
    const struct policy inherited = capacity_keyspace(&c, "default")->current;

    for (uint32_t i = t->layout.n_keyspaces; i < t->n_keyspaces; i++)
        capacity_add_keyspace(&c, t->keyspaces[i].name)->to = inherited;
    return c;
}

bool import_load_rdb(struct import_target *t, const struct import_request *request,
                     struct import_result *out)
{
    const uint64_t start_ms = clock_ms();

    *out = (struct import_result){0};
    if (!import_target_refresh(t)) return false;
    struct import_run r = {.target = t,
                           .request = request,
                           .libraries = import_libraries_new(t->mem),
                           .capacity = open_capacity(t),
                           .spool = {.directory = t->options->spool_dir},
                           .name = buf_new(t->mem),
                           .value = buf_new(t->mem),
                           .load = {.link = &t->link,
                                    .mem = t->mem,
                                    .progress = &r.scan.progress,
                                    .counts = &r.tally,
                                    .keep_expired = request->keep_expired,
                                    .before_send = can_send_batch,
                                    .context = &r}};
    r.load.never_gives_up = t->options->action == IMPORT_FOLLOW;
    r.load.waits_for_space = should_wait_for_space(t, request);
    const bool ok = run_import_steps(&r, out);

    out->file_bytes = r.scan.contents.len;
    out->seconds = (double)(clock_ms() - start_ms) / 1000;
    load_end(&r.load);
    rdb_scan_close(&r.scan);
    import_libraries_free(&r.libraries);
    capacity_close(&r.capacity);
    buf_free(&r.name);
    buf_free(&r.value);
    return ok;
}
