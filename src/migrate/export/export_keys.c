/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a backup into the records of an RDB file. See export_keys.h.
 *
 * A backup has each collection as one or more DUMP payloads, whose elements are already in
 * RDB's encoding. Most values therefore only need a new header. Hashes with field TTLs and
 * streams are decoded, because their encoding depends on the server that loads them. Keys
 * and fields that had expired at the time of the backup are left out. */
#include "migrate/export/export_keys.h"

#include "backup/key_loader/load.h"
#include "base/text.h"
#include "data/rdb/dump.h"
#include "data/rdb/file_writer.h"
#include "libclient/report.h"
#include "migrate/export/export_json.h"
#include "migrate/export/export_stream.h"

/* Valkey 9's type for a hash with field TTLs: a count, then each field's name, value and
 * i64 expiry time, which is -1 for no TTL. */
enum { VALKEY_HASH_WITH_TTLS = 22 };

/* A group of backed-up keys whose exported names cannot collide: either a database of the backup,
 * or the keys of one keyspace, which are exported without the keyspace's prefix. */
struct key_origin {
    uint64_t database;  /* The database in the RDB file. */
    const char *prefix; /* The keyspace whose prefix is removed, or NULL. */
    bool is_used;
};

struct export_writer {
    struct export_job *job;
    struct export_input in;
    bool has_failed; /* An error has been printed. */
    /* One origin for each database of the backup, followed by one for each --db. */
    struct key_origin origins[N_DATABASES + CLI_ARGS_MAX], *selected;
    /* The origins of the current shard's keys, without and with the keyspace's prefix. */
    struct key_origin *unprefixed, *prefixed;

    /* The key that is being written. Its value is complete when the next key begins. */
    enum {
        WRITER_NO_KEY = 0,
        WRITER_SKIPPING,
        WRITER_COPYING,
        WRITER_HASH_WITH_TTLS,
        WRITER_STREAM,
        WRITER_JSON,
    } state;
    struct buf key;
    uint8_t kind;
    uint64_t key_offset;
    struct reserved_count field_count;
    bool lost_ttl;
    struct export_stream stream;
    struct export_json json;
};

/* ---- databases ---- */

static unsigned keyspace_database_number(const struct manifest *m, uint32_t keyspace)
{
    return manifest_keyspace_database(m, &m->keyspaces[keyspace]) % N_DATABASES;
}

static bool resolve_database_rules(struct export_writer *w)
{
    const struct manifest *m = w->job->manifest;

    for (unsigned i = 0; i < N_DATABASES; i++)
        w->origins[i].database = i;
    for (int i = 0; i < w->job->options->n_rules; i++) {
        const struct database_rule *rule = &w->job->options->rules[i];
        const uint32_t at = manifest_find_keyspace(m, bytes_of_str(rule->destination));
        int64_t n;
        if (at < m->n_keyspaces && manifest_keyspace_has_prefix(&m->keyspaces[at])) {
            w->origins[N_DATABASES + i] = (struct key_origin){rule->source_database,
                                                              rule->destination, false};
        } else if (at < m->n_keyspaces) {
            w->origins[keyspace_database_number(m, at)].database = rule->source_database;
        } else if (parse_i64(bytes_of_str(rule->destination), &n) && n >= 0 && n < N_DATABASES) {
            w->origins[n].database = rule->source_database;
        } else {
            return print_failure(
                "--db %llu=%s: there is no such keyspace or database; `sennit keyspace "
                "list` shows the keyspaces",
                (unsigned long long)rule->source_database, rule->destination);
        }
    }
    return true;
}

/* Selects the database of `origin`. Redis refuses a file that has a key twice, so a
 * database may have keys from only one origin. */
static void select_database(struct export_writer *w, struct key_origin *origin)
{
    if (origin == w->selected) return;
    for (size_t i = 0; !origin->is_used && i < N_DATABASES + CLI_ARGS_MAX; i++) {
        if (!w->origins[i].is_used || w->origins[i].database != origin->database) continue;
        print_problem("--db would mix the keys of two keyspaces in database %llu, where their "
                      "names could collide; choose an unused database",
                      (unsigned long long)origin->database);
        w->has_failed = true;
    }
    origin->is_used = true;
    w->selected = origin;
    rdb_put_database(&w->job->out->buffer, origin->database);
}

/* Selects the database of a key, and returns the key's name in that database. */
static struct bytes select_database_for_key(struct export_writer *w, struct bytes key)
{
    struct bytes rest = key;
    const bool loses_prefix = w->prefixed != NULL &&
                              bytes_skip_prefix(&rest, w->prefixed->prefix) &&
                              bytes_skip_prefix(&rest, ":");

    select_database(w, loses_prefix ? w->prefixed : w->unprefixed);
    return loses_prefix ? rest : key;
}

/* ---- values ---- */

static void fail_on_key(struct export_writer *w, const char *why)
{
    char text[LOAD_KEY_TEXT_MAX];

    if (!w->has_failed)
        print_problem("key '%s' %s", load_format_key(buf_bytes(&w->key), text), why);
    w->has_failed = true;
}

static bool has_expired(const struct export_writer *w, int64_t expiry_ms)
{
    return expiry_ms != 0 && expiry_ms <= w->in.reader.shard->time_ms;
}

/* Returns the format whose types are written. */
static enum export_format type_format(const struct export_job *job)
{
    return job->options->format == EXPORT_AUTO ? EXPORT_REDIS_7_4 : job->options->format;
}

static void require_version_of(struct export_job *job, uint8_t kind)
{
    const uint32_t version = kind == KIND_HASH_TTL             ? 12
                             : kind == KIND_STREAM_ACTIVE_TIME ? 11
                             : kind == KIND_STREAM_COUNTERS || kind == OPCODE_FUNCTION
                                 ? 10
                                 : EXPORT_VERSION_MIN;

    if (version > job->version) job->version = version;
}

/* Returns the RDB type in which a value of the DUMP kind `kind` is written. */
static uint8_t output_rdb_type(enum export_format format, uint8_t kind)
{
    if (kind == KIND_HASH_TTL && format != EXPORT_REDIS_7_4)
        return format == EXPORT_VALKEY_9 ? VALKEY_HASH_WITH_TTLS : KIND_HASH;
    return kind == KIND_STREAM_ACTIVE_TIME && format == EXPORT_REDIS_7_0 ? KIND_STREAM_COUNTERS
                                                                         : kind;
}

static void write_fields_with_ttls(struct export_writer *w, bool is_first)
{
    const enum export_format format = type_format(w->job);
    struct export_file *out = w->job->out;
    uint64_t earliest_ms;

    export_input_read(&w->in, &earliest_ms, sizeof earliest_ms);
    if (is_first && format == EXPORT_REDIS_7_4) buf_put_u64(&out->buffer, earliest_ms);
    if (is_first) w->field_count = export_file_reserve_count(out);
    for (uint64_t n = export_input_read_length(&w->in); n > 0 && !w->in.failed; n--) {
        const uint64_t ttl_delta = export_input_read_length(&w->in);
        const int64_t expiry_ms = ttl_delta == 0 ? 0 : (int64_t)(earliest_ms + ttl_delta - 1);
        const bool is_live = !has_expired(w, expiry_ms);
        if (is_live && format == EXPORT_REDIS_7_4) dump_put_length(&out->buffer, ttl_delta);
        export_input_copy_string(&w->in, is_live ? out : NULL);
        export_input_copy_string(&w->in, is_live ? out : NULL);
        if (is_live && format == EXPORT_VALKEY_9)
            buf_put_u64(&out->buffer, ttl_delta == 0 ? UINT64_MAX : (uint64_t)expiry_ms);
        w->field_count.n += is_live;
        w->lost_ttl |= is_live && ttl_delta != 0 && format == EXPORT_REDIS_7_0;
    }
    if (w->lost_ttl && !w->job->options->drop_field_ttls)
        fail_on_key(w, "has hash fields with TTLs, which Redis 7.0 cannot store; use "
                       "--format redis-7.4 or --format valkey-9, or make the fields "
                       "permanent with --drop-field-ttls");
}

static void end_key(struct export_writer *w)
{
    struct export_job *job = w->job;

    if (w->state == WRITER_STREAM) {
        export_stream_end(&w->stream);
        job->counts.without_active_times += w->stream.reads_active_time &&
                                            !w->stream.writes_active_time;
    } else if (w->state == WRITER_JSON) {
        export_json_end(&w->json);
    } else if (w->state == WRITER_HASH_WITH_TTLS && w->field_count.n == 0) {
        export_file_truncate(job->out, w->key_offset);
        w->state = WRITER_SKIPPING;
    } else if (w->state == WRITER_HASH_WITH_TTLS) {
        export_file_patch_count(job->out, &w->field_count);
        job->counts.without_field_ttls += w->lost_ttl;
    }
    if (w->state == WRITER_NO_KEY) return;
    export_file_flush_if_full(job->out);
    ++*(w->state == WRITER_SKIPPING ? &job->counts.expired : &job->counts.keys);
    progress_add(job->progress, 1, 0);
    w->state = WRITER_NO_KEY;
}

/* Writes the start of the key in w->key, whose value has the DUMP kind w->kind. */
static void begin_key(struct export_writer *w, int64_t expiry_ms)
{
    struct export_file *out = w->job->out;
    const uint8_t kind = output_rdb_type(type_format(w->job), w->kind);

    w->state = WRITER_SKIPPING;
    if (has_expired(w, expiry_ms)) return;
    const struct bytes name = select_database_for_key(w, buf_bytes(&w->key));
    w->key_offset = export_file_size(out);
    w->lost_ttl = false;
    require_version_of(w->job, kind);
    rdb_put_key_header(&out->buffer, kind, name, expiry_ms);
    switch (w->kind) {
    case KIND_STRING:
    case KIND_LIST:
    case KIND_SET:
    case KIND_HASH:
    case KIND_ZSET: w->state = WRITER_COPYING; break;
    case KIND_HASH_TTL: w->state = WRITER_HASH_WITH_TTLS; break;
    case KIND_STREAM_COUNTERS:
    case KIND_STREAM_ACTIVE_TIME:
        w->state = WRITER_STREAM;
        w->stream = (struct export_stream){.out = out,
                                           .consumer_file = w->job->scratch,
                                           .reads_active_time = w->kind == KIND_STREAM_ACTIVE_TIME,
                                           .writes_active_time = kind == KIND_STREAM_ACTIVE_TIME};
        export_stream_begin(&w->stream);
        break;
    case KIND_MODULE:
        w->state = WRITER_JSON;
        export_json_begin(&w->json, out, w->key.mem);
        break;
    default: export_input_fail_invalid(&w->in);
    }
}

/* Reads the end of a stream's payload. Version 0 marks a payload that Redis 7 and later
 * servers read differently (data/rdb/listpack.h). */
static void check_stream_version(struct export_writer *w)
{
    uint16_t version;

    export_input_read(&w->in, &version, sizeof version);
    if (version == 0 && !w->in.failed && !w->job->options->old_stream_encoding)
        fail_on_key(w, "is a stream with a name or value of exactly 16378, 2097146 or "
                       "268435450 bytes, which Redis 8.8 refuses and which crashes Valkey "
                       "9.1; delete that entry, or use --old-stream-encoding");
}

/* Writes the value of a KEY record, which is a whole value or the part `part`. */
static void write_key_value(struct export_writer *w, const struct backup_record *r,
                            struct backup_key_part part)
{
    struct export_input *in = &w->in;
    struct export_file *out = w->job->out;
    const bool is_first = part.n_before == 0, is_string = r->type == ITEM_STRING;
    uint8_t kind = KIND_STRING;

    if (is_first) end_key(w);
    /* Reading the value can overwrite r->key. */
    buf_set(&w->key, r->key);
    if (!is_string) export_input_read(in, &kind, 1);
    if (is_first) w->kind = kind;
    if (is_first) begin_key(w, r->expires_at_ms);
    if (kind != w->kind) export_input_fail_invalid(in);

    if (w->state == WRITER_HASH_WITH_TTLS) {
        write_fields_with_ttls(w, is_first);
    } else if (w->state == WRITER_STREAM) {
        export_stream_add_part(&w->stream, in);
    } else if (w->state == WRITER_JSON) {
        export_json_add_payload(&w->json, in);
    } else if (w->state == WRITER_COPYING) {
        const uint64_t n = is_string ? r->length : export_input_read_length(in);
        if (is_first) dump_put_length(&out->buffer, part.n_total > 0 ? part.n_total : n);
        export_input_copy(in, is_string ? n : in->remaining_bytes - DUMP_FOOTER_BYTES, out);
    }
    if (w->state != WRITER_SKIPPING && in->remaining_bytes != (is_string ? 0 : DUMP_FOOTER_BYTES))
        export_input_fail_invalid(in);
    if (w->state == WRITER_STREAM) check_stream_version(w);
    export_input_copy(in, in->remaining_bytes, NULL);
}

/* Skips all but the latest of the `n` concurrent values (siblings) of a key. If the keyspace's
 * `policy` has CONFLICT crdt, the latest value has won, so --latest-sibling is not required. */
static void skip_older_siblings(struct export_writer *w, const char *policy, uint64_t n)
{
    struct backup_record r = {0};

    for (; n > 1 && export_input_next_record(&w->in, &r); n--) {
        buf_set(&w->key, r.key);
        export_input_copy(&w->in, r.length, NULL);
    }
    if (w->in.failed || has_expired(w, r.expires_at_ms)) return;
    w->job->counts.without_siblings++;
    if (!w->job->options->latest_sibling &&
        !bytes_equal_str(manifest_policy_option(policy, "CONFLICT"), "crdt"))
        fail_on_key(w, "has concurrent values (siblings), but Redis stores one value; "
                       "resolve them with VGET and VSET, or keep only the latest value "
                       "with --latest-sibling");
}

/* ---- the file ---- */

static void write_shard_keys(struct export_writer *w, const struct manifest_shard *shard)
{
    const struct manifest *m = w->job->manifest;
    struct backup_key_part part = {0};
    struct backup_record r;

    w->unprefixed = &w->origins[keyspace_database_number(m, shard->keyspace)];
    w->prefixed = NULL;
    for (size_t i = N_DATABASES; i < N_DATABASES + CLI_ARGS_MAX; i++)
        if (w->origins[i].prefix != NULL &&
            strcmp(w->origins[i].prefix, m->keyspaces[shard->keyspace].name) == 0)
            w->prefixed = &w->origins[i];
    w->in.failed = !shard_reader_open(&w->in.reader, w->job->dir, shard);
    while (!w->has_failed && w->job->out->error == 0 && export_input_next_record(&w->in, &r)) {
        if (r.kind == BACKUP_SIBLINGS)
            skip_older_siblings(w, m->keyspaces[shard->keyspace].policy, r.n_siblings);
        if (r.kind == BACKUP_KEY) write_key_value(w, &r, part);
        part = r.kind == BACKUP_PART ? r.part : (struct backup_key_part){0};
    }
    end_key(w);
    shard_reader_close(&w->in.reader);
}

static void write_rdb_header(struct export_job *job)
{
    const struct buf *functions = &job->manifest->functions;
    struct buf *out = &job->out->buffer;
    char seconds[I64_TEXT_MAX];

    if (job->options->format == EXPORT_VALKEY_9)
        buf_putf(out, "VALKEY080");
    else
        rdb_put_header(out, job->options->format == EXPORT_REDIS_7_4 ? 12 : 10);
    rdb_put_aux(out, BYTES_OF("ctime"),
                format_i64_as_bytes(seconds, job->manifest->time_ms / 1000));
    require_version_of(job, functions->len > DUMP_FOOTER_BYTES ? OPCODE_FUNCTION : KIND_STRING);
    /* The payload of FUNCTION DUMP consists of RDB records. */
    if (functions->len > DUMP_FOOTER_BYTES)
        buf_put(out, functions->at, functions->len - DUMP_FOOTER_BYTES);
}

static void patch_version(struct export_job *job)
{
    struct buf header = buf_new(job->dir->mem);

    rdb_put_header(&header, job->version);
    export_file_overwrite_start(job->out, buf_bytes(&header));
    buf_free(&header);
}

bool export_write_rdb(struct export_job *job)
{
    struct export_writer w = {
        .job = job, .in = {.progress = job->progress}, .key = buf_new(job->dir->mem)};

    if (!resolve_database_rules(&w)) return false;
    write_rdb_header(job);
    for (uint32_t i = 0; i < job->manifest->n_shards && !w.has_failed && !w.in.failed; i++)
        write_shard_keys(&w, &job->manifest->shards[i]);
    buf_free(&w.key);
    if (w.in.failed) print_problem("%s", job->dir->error);
    if (w.has_failed || w.in.failed) return false;
    if (job->options->format == EXPORT_AUTO) patch_version(job);
    const uint64_t crc = export_file_crc(job->out);
    rdb_put_end(&job->out->buffer, crc);
    export_file_flush(job->out);
    return true;
}
