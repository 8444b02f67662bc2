/* SPDX-License-Identifier: Apache-2.0 */
/* Implements fetch.h. */
#include "migrate/scan/fetch.h"

#include <stdio.h>

#include "backup/key_loader/load.h"
#include "base/file_error.h"
#include "base/minmax.h"
#include "base/text.h"
#include "data/rdb/decoder.h"
#include "data/rdb/file_writer.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/source/locator.h"

enum {
    PIPELINE_REPLY_BYTES = 1 << 20, /* The intended size of the replies to one pipeline. */
    ATTEMPTS_MAX = 4,               /* For an exact expiry time. See read_expiry(). */
};

/* The replies for one key. */
struct key_reply {
    struct fetcher *fetcher;
    struct bytes name;
    int64_t expiry_ms; /* As PEXPIRETIME returns it: -1 for no TTL, and -2 for no key. */
    bool is_expiry_exact;
    uint8_t kind; /* The first byte of the payload. */
    uint64_t n_received, crc;
    uint8_t footer[DUMP_FOOTER_BYTES];
};

void fetch_init(struct fetcher *f, const struct import_options *options, struct mem *mem)
{
    *f = (struct fetcher){.options = options,
                          .file = dump_file_new(options->spool_dir, mem),
                          .pipeline = buf_new(mem)};
}

void fetch_free(struct fetcher *f)
{
    source_close(&f->source);
    dump_file_free(&f->file);
    buf_free(&f->pipeline);
}

bool fetch_fail_spool(struct fetcher *f, int error)
{
    snprintf(f->source.error, sizeof f->source.error,
             "cannot use the spool directory %s: %s; %s, or give another directory with "
             "--spool-dir, and then run the import again",
             f->options->spool_dir, file_error_text(error), file_error_remedy(error));
    f->source.is_denied = true;
    return false;
}

bool fetch_connect(struct fetcher *f)
{
    struct import_source *s = &f->source;
    const struct resp_value *reply;

    source_close(s);
    f->selected_database = -1;
    f->window = 1;
    if (!source_connect(s, f->options) || !source_check_importable(s, &f->info)) {
        s->is_denied |= s->is_permanent;
        return false;
    }
    dump_file_begin(&f->file, f->info.has_valkey_format);
    /* Since Redis 7.2, this keeps the reads from changing which keys the source evicts. */
    return INSPECT_CALL(s, &reply, "CLIENT", "NO-TOUCH", "ON") != CALL_FAILED &&
           inspect_has_command(s, "PEXPIRETIME", &f->has_pexpiretime);
}

static bool select_database(struct fetcher *f, uint32_t database)
{
    const struct resp_value *reply;
    char number[16];

    if (f->selected_database == database) return f->source.is_open;
    snprintf(number, sizeof number, "%u", database);
    if (INSPECT_CALL(&f->source, &reply, "SELECT", number) != CALL_OK) return false;
    f->selected_database = database;
    return true;
}

/* ---- the replies for one key ---- */

static bool receive_reply(struct fetcher *f, const char *command, const struct resp_value **reply)
{
    if (!resp_client_receive(&f->source.client, reply)) return source_close_on_error(&f->source);
    return (*reply)->kind != VALUE_ERROR || inspect_fail(&f->source, command, *reply);
}

static bool receive_time(struct fetcher *f, int64_t *ms)
{
    const struct resp_value *reply;

    if (!receive_reply(f, "TIME", &reply)) return false;
    return value_parse_time(reply, ms) ||
           inspect_fail_for_good(&f->source, "the reply to TIME is malformed", BYTES_OF(""));
}

/* Redis 6.2 lacks PEXPIRETIME. There, PTTL runs between two TIME commands, which gives the exact
 * expiry time if both return the same millisecond. */
static bool read_expiry(struct fetcher *f, struct key_reply *k)
{
    const struct resp_value *reply;
    int64_t before_ms = 0, after_ms = 0;

    if ((!f->has_pexpiretime && !receive_time(f, &before_ms)) ||
        !receive_reply(f, f->has_pexpiretime ? "PEXPIRETIME" : "PTTL", &reply))
        return false;
    k->expiry_ms = reply->integer;
    if (!f->has_pexpiretime && !receive_time(f, &after_ms)) return false;
    k->is_expiry_exact = k->expiry_ms < 0 || before_ms == after_ms;
    if (k->expiry_ms >= 0) k->expiry_ms = min_i64(k->expiry_ms, INT64_MAX - after_ms) + after_ms;
    return true;
}

/* Turns a piece of a payload of `total` bytes into a piece of the key's record. The record has the
 * key's name after the first byte, and no footer. */
static void on_payload_piece(void *context, struct bytes piece, uint64_t total)
{
    struct key_reply *k = context;
    struct dump_file *file = &k->fetcher->file;

    if (total <= DUMP_FOOTER_BYTES) return;
    const uint64_t body_end = total - DUMP_FOOTER_BYTES;
    const uint64_t body_left = body_end - min_u64(body_end, k->n_received);
    const size_t n_body = min_u64(piece.len, body_left), n_skipped = k->n_received == 0;
    if (k->n_received == 0) {
        k->kind = piece.at[0];
        rdb_put_key_header(&file->tail, k->kind, k->name, max_i64(k->expiry_ms, 0));
    }
    dump_file_append(file, (struct bytes){piece.at + n_skipped, n_body - n_skipped});
    k->crc = crc64(k->crc, (struct bytes){piece.at, n_body});
    if (piece.len > n_body)
        memcpy(k->footer + (k->n_received + n_body - body_end), piece.at + n_body,
               piece.len - n_body);
    k->n_received += piece.len;
}

static bool check_payload(struct fetcher *f, const struct key_reply *k)
{
    const uint16_t version = load_u16le(k->footer);
    char text[LOAD_KEY_TEXT_MAX], what[LOAD_KEY_TEXT_MAX + 16];
    const char *problem = NULL;

    if (k->n_received == 0 ||
        crc64(k->crc, (struct bytes){k->footer, 2}) != load_u64le(k->footer + 2))
        problem = "the reply to DUMP has a wrong checksum";
    else if (!rdb_is_version_supported(version) ||
             (version >= DUMP_VERSION_VALKEY) != f->info.has_valkey_format)
        problem = "the reply to DUMP has an unknown RDB version; upgrade sennit";
    else if (k->kind >= OPCODE_KEY_META)
        problem = "a module has attached data to this key, which sennit cannot store";
    if (problem == NULL) return true;
    snprintf(what, sizeof what, "key '%s': ", load_format_key(k->name, text));
    return inspect_fail_for_good(&f->source, what, bytes_of_str(problem));
}

/* Appends the key's record to the file. Sets *exists if the key existed for both commands. */
static bool read_key(struct fetcher *f, struct key_reply *k, bool *exists)
{
    const struct resp_value *reply;

    if (!read_expiry(f, k)) return false;
    if (!resp_client_receive_in_pieces(&f->source.client, on_payload_piece, k, &reply))
        return source_close_on_error(&f->source);
    if (reply->kind == VALUE_ERROR) return inspect_fail(&f->source, "DUMP", reply);
    if (f->file.error != 0) return fetch_fail_spool(f, f->file.error);
    *exists = reply->kind != VALUE_NULL && k->expiry_ms != -2;
    return reply->kind == VALUE_NULL || check_payload(f, k);
}

/* ---- pipelines ---- */

static bool send_pipeline(struct fetcher *f, const struct bytes *keys, uint32_t n)
{
    const struct bytes time = BYTES_OF("TIME");
    const struct bytes expiry = f->has_pexpiretime ? BYTES_OF("PEXPIRETIME") : BYTES_OF("PTTL");

    f->pipeline.len = 0;
    for (uint32_t i = 0; i < n; i++) {
        if (!f->has_pexpiretime) resp_encode_command(&f->pipeline, &time, 1);
        resp_encode_command(&f->pipeline, (const struct bytes[]){expiry, keys[i]}, 2);
        if (!f->has_pexpiretime) resp_encode_command(&f->pipeline, &time, 1);
        resp_encode_command(&f->pipeline, (const struct bytes[]){BYTES_OF("DUMP"), keys[i]}, 2);
    }
    return resp_client_send(&f->source.client, buf_bytes(&f->pipeline)) ||
           source_close_on_error(&f->source);
}

static bool report_key(struct fetcher *f, const struct key_reply *k, bool exists)
{
    const struct fetched_key key = {
        .database = (uint32_t)f->selected_database,
        .name = k->name,
        .exists = exists,
        .is_stream = exists && rdb_kind_to_item_type((enum rdb_kind)k->kind) == ITEM_STREAM,
        .digest = k->crc + (uint64_t)k->expiry_ms};

    return (f->on_key == NULL || f->on_key(f->context, &key)) && exists;
}

/* Reads keys in one pipeline. Unless `again` is NULL, appends to it the keys whose expiry time is
 * not exact. `again` may be the array that contains `keys`. */
static bool run_pipeline(struct fetcher *f, const struct bytes *keys, uint32_t n,
                         struct bytes *again, uint32_t *n_again)
{
    uint64_t n_bytes = 1;

    if (!send_pipeline(f, keys, n)) return false;
    for (uint32_t i = 0; i < n; i++) {
        struct key_reply k = {.fetcher = f, .name = keys[i]};
        const uint64_t start = dump_file_size(&f->file);
        bool exists = false;
        const bool ok = read_key(f, &k, &exists);
        const bool repeats = ok && !k.is_expiry_exact && again != NULL;
        if (!ok || repeats || !report_key(f, &k, exists)) dump_file_truncate(&f->file, start);
        if (!ok) return false;
        if (repeats) again[(*n_again)++] = k.name;
        n_bytes += k.n_received + k.name.len;
    }
    const uint64_t n_fitting = max_u64(1, (uint64_t)PIPELINE_REPLY_BYTES * n / n_bytes);
    f->window = (uint32_t)min_u64(min_u64(n_fitting, max_u64(f->window, 2 * n)), FETCH_KEYS_MAX);
    return true;
}

bool fetch_keys(struct fetcher *f, uint32_t database, const struct bytes *keys, uint32_t n)
{
    struct bytes pending[FETCH_KEYS_MAX];

    check(n <= FETCH_KEYS_MAX);
    if (!select_database(f, database)) return false;
    rdb_put_database(&f->file.tail, database);
    uint32_t n_served = 0;
    for (uint32_t i = 0; i < n; i++)
        if (f->slots == NULL || apply_slots_contain_key(f->slots, keys[i]))
            pending[n_served++] = keys[i];
    f->n_stray_keys += n - n_served;
    n = n_served;
    for (int attempt = 1; n > 0; attempt++) {
        uint32_t n_again = 0;
        for (uint32_t done = 0, count; done < n; done += count) {
            count = (uint32_t)min_u64(f->window, n - done);
            if (run_pipeline(f, pending + done, count, attempt < ATTEMPTS_MAX ? pending : NULL,
                             &n_again))
                continue;
            source_close(&f->source); /* Replies may be outstanding. */
            return false;
        }
        n = n_again;
    }
    return true;
}

/* ---- all keys ---- */

static bool fetch_page(struct fetcher *f, uint32_t database, const struct resp_value *page,
                       bool (*after_batch)(void *context))
{
    struct bytes keys[FETCH_KEYS_MAX];
    uint32_t done = 0;

    do {
        uint32_t n = 0;
        while (n < FETCH_KEYS_MAX && done < page->n)
            keys[n++] = value_text(page + 1 + done++);
        if (!fetch_keys(f, database, keys, n) || !after_batch(f->context)) return false;
    } while (done < page->n);
    return true;
}

static bool fetch_database(struct fetcher *f, uint32_t database, bool (*after_batch)(void *context))
{
    char cursor[32] = "0";
    bool ok;

    do {
        const struct resp_value *reply;
        struct owned_reply page;
        if (!select_database(f, database) ||
            INSPECT_CALL(&f->source, &reply, "SCAN", cursor, "COUNT", "1000") != CALL_OK)
            return false;
        if (reply->n != 2 || f->source.client.consumed != f->source.client.len)
            return inspect_fail_for_good(&f->source, "the reply to SCAN is malformed",
                                         BYTES_OF(""));
        resp_client_take_reply(&f->source.client, &page);
        copy_to_str(cursor, sizeof cursor, value_text(page.reply + 1));
        ok = fetch_page(f, database, value_array_at(page.reply, 1), after_batch);
        owned_reply_free(&page);
    } while (ok && strcmp(cursor, "0") != 0);
    return ok;
}

bool fetch_all_keys(struct fetcher *f, bool (*after_batch)(void *context))
{
    struct buf databases = buf_new(f->pipeline.mem);
    bool ok = inspect_list_databases(&f->source, &databases);

    for (size_t at = 0; ok && at < databases.len; at += sizeof(uint32_t))
        ok = fetch_database(f, load_u32le(databases.at + at), after_batch);
    buf_free(&databases);
    return ok;
}

bool fetch_libraries(struct fetcher *f, struct buf *out)
{
    const struct resp_value *reply;

    /* FUNCTION and PEXPIRETIME both came with Redis 7.0. */
    if (!f->has_pexpiretime) return true;
    const enum call_result result = INSPECT_CALL(&f->source, &reply, "FUNCTION", "LIST",
                                                 "WITHCODE");
    if (result == CALL_REFUSED && !f->are_libraries_refused)
        print_note("warning: function libraries are not imported: %s", f->source.error);
    if (result != CALL_FAILED) f->are_libraries_refused = result == CALL_REFUSED;
    if (result != CALL_OK) return result == CALL_REFUSED;
    FOR_ELEMENTS (library, reply) {
        buf_put_blob(out, row_get_text(library, "library_name"));
        buf_put_blob(out, row_get_text(library, "library_code"));
    }
    return true;
}
