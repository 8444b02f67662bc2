/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the keys of an RDB file against the modes and limits of the target's keyspaces. */
#include "migrate/file/validate.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/minmax.h"
#include "data/collection/elements.h"
#include "data/rdb/key.h"
#include "data/type.h"
#include "libclient/report.h"
#include "meta/capability.h"
#include "migrate/apply/apply.h"
#include "migrate/apply/rounded_keys.h"
#include "migrate/file/input.h"

enum {
    /* Older servers cannot decode all payloads, nor store collections in every mode. */
    FEATURE_LEVEL_NEEDED = 4,
    FEATURE_LEVEL_LONG_NAMES = 5,
};

/* Whether a keyspace of the target receives keys from the file, and from which database. */
struct keyspace_use {
    bool is_used;
    uint64_t source_database;
};

struct record_checker {
    struct rdb_validation *v;
    struct keyspace_use *usages; /* One for each keyspace of the target. */
    struct buf name, cause;
    struct load_value_limit value_limit; /* All zeros until the first long value. */
    bool limits_names;                   /* Some server is below FEATURE_LEVEL_LONG_NAMES. */
    uint64_t n_refused, n_with_module_data;
    /* The last database that was reported as impossible to import, so that it is not reported for
     * each key. */
    uint64_t refused_database;
};

/* Reports a record that cannot be imported. The scan continues, to find the others. */
static PRINTF_LIKE(3, 4) void refuse_record(struct record_checker *c, const struct rdb_record *r,
                                            const char *format, ...)
{
    char cause[512];
    va_list args;

    c->n_refused++;
    va_start(args, format);
    vsnprintf(cause, sizeof cause, format, args);
    va_end(args);
    rdb_scan_report_error(c->v->scan, r->offset, r, cause);
}

/* ---- one key ---- */

bool rdb_record_is_stray(const struct rdb_record *r, const uint8_t *slots)
{
    return slots != NULL && rdb_record_has_key(r) && !apply_slots_contain_key(slots, r->key);
}

struct key_shape rdb_key_shape(const struct rdb_record *r, const struct mapped_key *key)
{
    return (struct key_shape){.type = r->type,
                              .name_bytes = key->name.len,
                              .string_bytes = r->decoded_bytes,
                              .elements = r->size};
}

/* Returns what the mode does not support about this key, or NULL. */
static const char *unsupported_by_mode_reason(const struct rdb_record *r,
                                              const struct key_shape *shape, enum policy_mode mode,
                                              bool has_old_servers)
{
    const enum obstacle obstacle = admission_key_obstacle(shape, mode);

    if (policy_mode_has(mode, CAPABILITY_MERGES_WRITES) && r->has_field_ttls && has_old_servers)
        return "TTLs on hash fields need an upgrade of all servers";
    return obstacle != OBSTACLE_NONE ? obstacle_text(obstacle)->rule : NULL;
}

/* Returns an upper limit on the size of any command argument that is needed to load the key. */
static uint64_t max_argument_size(const struct rdb_record *r)
{
    if (r->type == ITEM_STRING) return r->decoded_bytes;
    if (rdb_key_is_small(r)) return r->value.len + RDB_PAYLOAD_OVERHEAD_BYTES;
    /* A field's name and value are in the same part. */
    const uint64_t pair = r->longest_element_bytes +
                          (r->type == ITEM_HASH ? r->longest_name_bytes : 0);
    return min_u64(pair, min_u64(r->decoded_bytes, HASH_ELEMENT_MAX)) +
           (uint64_t)RDB_PART_BYTES * 2;
}

static bool can_send_value(struct record_checker *c, uint64_t bytes)
{
    if (bytes <= LOAD_ALWAYS_ALLOWED_BYTES) return true;
    if (c->value_limit.bytes == 0) c->value_limit = load_lift_value_limit(&c->v->target->link);
    return bytes <= c->value_limit.bytes;
}

/* Checks the limits on a single key, and counts the key toward its keyspace's limit. */
static void check_key_limits(struct record_checker *c, const struct rdb_record *r,
                             const struct mapped_key *key)
{
    struct keyspace_capacity *k =
        &c->v->capacity->keyspaces[key->keyspace - c->v->target->keyspaces];
    const struct key_shape shape = rdb_key_shape(r, key);
    const char *unsupported = unsupported_by_mode_reason(r, &shape, k->to.mode, c->limits_names);

    if (unsupported == NULL) capacity_add_key(k, &shape);
    if (key->name.len > KEY_MAX)
        refuse_record(c, r, "key too long: %zu bytes with its prefix, at most %d", key->name.len,
                      KEY_MAX);
    else if (c->limits_names && data_type_of(r->type)->feature_level >= FEATURE_LEVEL_LONG_NAMES)
        refuse_record(c, r, "the type %s needs feature level 5; upgrade all servers first",
                      data_type_of(r->type)->name);
    else if (c->limits_names && r->longest_name_bytes > SHORT_NAME_MAX)
        refuse_record(c, r,
                      "field or member too long: %llu bytes, at most %d below feature level %d; "
                      "upgrade all servers first",
                      (unsigned long long)r->longest_name_bytes, SHORT_NAME_MAX,
                      FEATURE_LEVEL_LONG_NAMES);
    else if (unsupported != NULL)
        refuse_record(c, r,
                      "keyspace %s is MODE %s, where %s; import the key into a MODE raft or "
                      "primary keyspace",
                      key->keyspace->name, policy_mode_name(k->to.mode), unsupported);
    else if (max_argument_size(r) > VALUE_MAX)
        refuse_record(c, r, "value too large: needs %llu bytes, at most %llu; split the value",
                      (unsigned long long)max_argument_size(r), (unsigned long long)VALUE_MAX);
    else if (!can_send_value(c, max_argument_size(r)))
        refuse_record(c, r, "a value of about %llu bytes exceeds %s",
                      (unsigned long long)max_argument_size(r), c->value_limit.cause);
}

static void count_key(struct import_result *result, const struct rdb_record *r)
{
    uint32_t i = 0;

    while (i < result->n_databases && result->databases[i].source_database != r->database)
        i++;
    check(i < IMPORT_DATABASES_MAX);
    if (i == result->n_databases)
        result->databases[result->n_databases++].source_database = r->database;
    result->databases[i].keys[r->type]++;
    result->imported++;
}

/* Returns true if the database of `r` has not been reported yet. */
static bool should_report_database(struct record_checker *c, const struct rdb_record *r)
{
    const bool is_new = c->refused_database != r->database;

    c->refused_database = r->database;
    c->n_refused += !is_new;
    return is_new;
}

static void check_key(struct record_checker *c, const struct rdb_record *r)
{
    struct rdb_validation *v = c->v;
    struct mapped_key key;

    if (load_is_expired(v->load, r->expiry_ms)) {
        v->result->expired++;
        return;
    }
    if (!import_target_map_key(v->target, r->database, r->key, &c->name, &key)) {
        if (should_report_database(c, r))
            refuse_record(c, r, "sennit has the databases 0 to %d; add --db %llu=KEYSPACE",
                          N_TARGET_DATABASES - 1, (unsigned long long)r->database);
        return;
    }
    struct keyspace_use *usage = &c->usages[key.keyspace - v->target->keyspaces];
    if (usage->is_used && usage->source_database != r->database) {
        if (should_report_database(c, r))
            refuse_record(c, r,
                          "keyspace %s also receives keys of database %llu, which may have the "
                          "same names; use --db to give each database its own keyspace",
                          key.keyspace->name, (unsigned long long)usage->source_database);
        return;
    }
    usage->is_used = true;
    usage->source_database = r->database;
    check_key_limits(c, r, &key);
    count_key(v->result, r);
    if (r->has_rounded_number) {
        rounded_key_warn(r->database, r->key);
        v->result->rounded_json_keys++;
    }
    v->may_have_conflicts |= !key.keyspace->is_empty;
    v->has_multi_lists |= r->type == ITEM_LIST && key.keyspace->mode == TARGET_MULTI &&
                          c->limits_names;
}

/* ---- modules ---- */

/* Lists a key that has data of a module. Every such key is listed, so that the operator can
 * decide whether the application needs it. */
static void report_module_data(struct record_checker *c, const struct rdb_record *r)
{
    const bool skips = c->v->target->options->skip_module_keys;
    char cause[96];

    if (load_is_expired(c->v->load, r->expiry_ms)) return;
    if (r->kind == RDB_MODULE_KEY)
        snprintf(cause, sizeof cause, "the module type '%s' is %s", r->module_type,
                 skips ? "skipped" : "not supported");
    else
        snprintf(cause, sizeof cause, "the key's metadata from a module is %s",
                 skips ? "skipped, but its value is imported" : "not supported");
    rdb_scan_report_error(c->v->scan, r->offset, r, cause);
    c->n_with_module_data++;
    c->v->result->skipped_module_keys += r->kind == RDB_MODULE_KEY;
}

static bool check_no_module_data(const struct record_checker *c)
{
    if (c->n_with_module_data == 0 || c->v->target->options->skip_module_keys) return true;
    return print_failure("%llu %s data of a module other than JSON; delete that data, or "
                         "leave it out with --skip-module-keys",
                         (unsigned long long)c->n_with_module_data,
                         c->n_with_module_data == 1 ? "key has" : "keys have");
}

/* ---- records ---- */

static bool check_record(void *checker, const struct rdb_record *r)
{
    struct record_checker *c = checker;

    c->cause.len = 0;
    if (rdb_record_is_stray(r, c->v->slots)) {
        c->v->result->skipped_stray_keys++;
    } else if (r->kind == RDB_UNREADABLE_KEY) {
        if (load_is_expired(c->v->load, r->expiry_ms))
            c->v->result->expired++;
        else
            refuse_record(c, r, "%s", c->v->scan->file.error.text);
    } else if (r->kind == RDB_KEY) {
        check_key(c, r);
        if (r->has_module_metadata) report_module_data(c, r);
    } else if (r->kind == RDB_MODULE_KEY) {
        report_module_data(c, r);
    } else if (r->kind == RDB_MODULE_AUX) {
        /* Many modules write such a record even if they are unused, and only they can decode it. */
        print_problem("warning: the state of the module type '%s' outside of keys, such as "
                      "settings or search indexes, is not imported",
                      r->module_type);
    } else if (r->kind == RDB_FUNCTION) {
        if (!import_libraries_add(c->v->libraries, r->value, &c->cause))
            refuse_record(c, r, "cannot load this function library: %.*s", BYTES_ARGS(c->cause));
    } else if (bytes_equal_str(r->key, "aof-base") && bytes_equal_str(r->value, "1")) {
        print_problem("warning: %s is the base of an append-only file (AOF), and lacks the "
                      "writes in the .incr.aof files; to import those too, " ADVICE_AOF,
                      c->v->scan->name);
    }
    return true;
}

/* ---- the cluster and its keyspaces ---- */

/* Returns false if a server is too old for any import. Also sets *limits_names. */
static bool check_server_feature_levels(struct cluster_link *link, bool *limits_names)
{
    const struct resp_value *rows = link->is_open ? link_call(link, COMMAND_WORDS("SERVER", "LIST"))
                                                  : NULL;

    for (uint32_t i = 0; rows != NULL && i < rows->n; i++) {
        const struct resp_value *row = value_array_at(rows, i),
                                *level = value_map_get(row, "level");
        const struct bytes name = row_get_text(row, "name");
        if (level == NULL || level->integer <= 0) continue;
        *limits_names |= level->integer < FEATURE_LEVEL_LONG_NAMES;
        if (level->integer >= FEATURE_LEVEL_NEEDED) continue;
        return print_failure("server %.*s has feature level %lld, but an import needs level %d; "
                             "upgrade all servers first",
                             BYTES_ARGS(name), (long long)level->integer, FEATURE_LEVEL_NEEDED);
    }
    return true;
}

/* Returns false if the keyspace has MIRROR yes and this import is not a live migration (--follow).
 * Only a live migration may write to such a keyspace. */
static bool check_keyspace_writable(const struct rdb_validation *v, const struct target_keyspace *k)
{
    struct cluster_link *link = &v->target->link;
    const char *const args[] = {"KEYSPACE", "INFO", k->exists ? k->name : "default"};
    const struct resp_value *info = link->is_open ? link_call(link, 3, args) : NULL;

    if (v->load->keep_expired || info == NULL || !row_text_equals(info, "mirror", "yes"))
        return true;
    return print_failure(
        "keyspace %s has MIRROR yes, so only `sennit import --follow` may write to it", args[2]);
}

bool validate_rdb_file(struct rdb_validation *v)
{
    struct import_target *t = v->target;
    struct record_checker c = {
        .v = v,
        .usages = mem_alloc_zeroed(t->mem, t->n_keyspaces * sizeof *c.usages),
        .name = buf_new(t->mem),
        .cause = buf_new(t->mem),
        .refused_database = UINT64_MAX};
    const bool is_complete = check_server_feature_levels(&t->link, &c.limits_names) &&
                             rdb_scan_visit_records(v->scan, "validated", check_record, &c);
    bool ok = is_complete && check_no_module_data(&c) && c.n_refused == 0;

    if (is_complete && c.n_refused > 1)
        print_problem("%llu keys or libraries cannot be stored", (unsigned long long)c.n_refused);
    for (uint32_t i = 0; is_complete && i < t->n_keyspaces; i++)
        if (c.usages[i].is_used) ok = check_keyspace_writable(v, &t->keyspaces[i]) && ok;
    ok = is_complete && capacity_check(v->capacity) && ok;
    mem_free(t->mem, c.usages, t->n_keyspaces * sizeof *c.usages);
    buf_free(&c.name);
    buf_free(&c.cause);
    return ok;
}
