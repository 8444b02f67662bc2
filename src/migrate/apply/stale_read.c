/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the values of stale keys from the source. See stale_keys.h.
 *
 * Each key is read by its own MULTI, because a Redis Cluster accepts only one hash slot in a
 * transaction. INFO in the same MULTI gives the replication offset of the value. */
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "migrate/apply/apply_state.h"
#include "migrate/source/locator.h"

enum {
    PIPELINE_KEYS = 64,
    ROUND_KEYS_MAX = 1024,
    ROUND_BYTES_MAX = 16 << 20,
    /* DUMP blocks the source. The pause after a round keeps the average rate at 10 MB per second. */
    BYTES_PER_PAUSE_MS = 10000,
    PAUSE_MS_MIN = 10,
    RETRY_PAUSE_MS = 200,
};

/* The replies within each MULTI. */
enum { REPLY_TIME = 0, REPLY_EXPIRY, REPLY_DUMP, REPLY_INFO, N_REPLIES };

#define ENCODE(out, ...) resp_encode_command(out, WORDS(__VA_ARGS__))

static bool connect_to_source(struct stale_keys *s, const struct import_options *options)
{
    const struct resp_value *reply;

    if (!source_connect(&s->source, options)) return false;
    s->source.client.reply_max = 2 * (size_t)VALUE_MAX;
    /* READONLY lets a replica of a Redis Cluster serve reads. Other servers refuse the command. A
     * server that has PEXPIRETIME reports the missing argument. */
    if (!resp_client_call(&s->source.client, COMMAND_WORDS("READONLY"), &reply) ||
        !resp_client_call(&s->source.client, COMMAND_WORDS("PEXPIRETIME"), &reply))
        return source_close_on_error(&s->source);
    s->has_pexpiretime = !text_contains(reply->text, "unknown command");
    return true;
}

static void encode_read(const struct stale_keys *s, const struct stale_key *key, struct buf *out)
{
    char database[I64_TEXT_MAX];

    ENCODE(out, BYTES_OF("SELECT"), format_i64_as_bytes(database, key->database));
    ENCODE(out, BYTES_OF("MULTI"));
    ENCODE(out, BYTES_OF("TIME"));
    ENCODE(out, bytes_of_str(s->has_pexpiretime ? "PEXPIRETIME" : "PTTL"), stale_key_name(key));
    ENCODE(out, BYTES_OF("DUMP"), stale_key_name(key));
    ENCODE(out, BYTES_OF("INFO"), BYTES_OF("replication"));
    ENCODE(out, BYTES_OF("EXEC"));
}

/* Returns false and sets the source's error if `reply` is an error. */
static bool check_reply(struct import_source *source, const struct resp_value *reply)
{
    if (reply->kind != VALUE_ERROR) return true;
    source->is_denied = has_error_code(reply, "ERR") || has_error_code(reply, "NOPERM") ||
                        has_error_code(reply, "NOAUTH");
    return source_set_error(source, "", reply->text);
}

/* Returns the reply to the EXEC of encode_read(), or NULL after a failure. */
static const struct resp_value *receive_exec_reply(struct import_source *source)
{
    const struct resp_value *reply = NULL;

    for (int i = 0; i < N_REPLIES + 3; i++) {
        if (!resp_client_receive(&source->client, &reply)) {
            source_close_on_error(source);
            return NULL;
        }
        if (!check_reply(source, reply)) return NULL;
    }
    if (reply->kind != VALUE_ARRAY || reply->n != N_REPLIES) {
        source_set_error(source, "unexpected reply to EXEC", BYTES_OF(""));
        return NULL;
    }
    for (uint32_t i = 0; i < N_REPLIES; i++)
        if (!check_reply(source, value_array_at(reply, i))) return NULL;
    return reply;
}

/* Returns the offset in a reply to INFO, or 0 if the server has another history than `id`. */
static uint64_t parse_offset(struct bytes info, const char *id)
{
    if (!info_equals(info, "master_replid", id)) return 0;
    return parse_number_or_zero(info_get(info, "master_repl_offset"));
}

static int64_t parse_expiry_time(const struct stale_keys *s, const struct resp_value *exec)
{
    int64_t now_ms;
    const int64_t ms = value_array_at(exec, REPLY_EXPIRY)->integer;

    if (ms < 0) return 0;
    if (s->has_pexpiretime || !value_parse_time(value_array_at(exec, REPLY_TIME), &now_ms))
        return ms;
    return ms + now_ms;
}

static bool receive_copy(struct applier *a, struct stale_key *key)
{
    struct stale_keys *s = &a->stale;
    const struct resp_value *exec = receive_exec_reply(&s->source);

    if (exec == NULL) return false;
    const uint64_t offset = parse_offset(value_text(value_array_at(exec, REPLY_INFO)),
                                         a->committed.replication_id);
    if (offset == 0 || offset < a->committed.applied_offset)
        return source_set_error(&s->source, "the server has another replication history",
                                BYTES_OF(""));
    const struct bytes payload = value_text(value_array_at(exec, REPLY_DUMP));
    key->copy_offset = offset;
    key->expires_at_ms = parse_expiry_time(s, exec);
    buf_put(&key->payload, payload.at, payload.len);
    return true;
}

/* Reads the values of the next few keys from *key on, advances *key and adds to *bytes. */
static bool read_pipeline(struct applier *a, struct stale_key **key, uint64_t *bytes)
{
    struct import_source *source = &a->stale.source;
    struct buf request = buf_new(&a->mem);
    const struct stale_key *end = *key;

    for (int i = 0; i < PIPELINE_KEYS && end != NULL; i++, end = end->next)
        encode_read(&a->stale, end, &request);
    const bool is_sent = resp_client_send(&source->client, buf_bytes(&request));
    buf_free(&request);
    if (!is_sent) return source_close_on_error(source);
    for (; *key != end; *key = (*key)->next) {
        if (!receive_copy(a, *key)) return false;
        *bytes += (*key)->payload.len;
    }
    return true;
}

static enum apply_result handle_read_failure(struct applier *a)
{
    struct stale_keys *s = &a->stale;

    source_close(&s->source);
    s->next_read_ms = clock_ms() + RETRY_PAUSE_MS;
    if (s->source.is_denied)
        return apply_fail(a,
                          "can't copy a key whose last write sennit cannot repeat exactly: %s; the "
                          "import needs SELECT, MULTI, EXEC, TIME, PEXPIRETIME, DUMP and read "
                          "access to the key",
                          s->source.error);
    if (!s->has_logged_wait) print_note("waiting to copy a key: %s", s->source.error);
    s->has_logged_wait = true;
    return APPLY_OK;
}

enum apply_result stale_keys_read_copies(struct applier *a)
{
    struct stale_keys *s = &a->stale;
    struct stale_key *key = s->oldest;
    uint64_t bytes = 0;

    if (key == NULL || key->copy_offset != 0 || clock_ms() < s->next_read_ms) return APPLY_OK;
    bool ok = s->source.is_open || connect_to_source(s, a->target.options);
    for (int n = 0; ok && key != NULL && n < ROUND_KEYS_MAX && bytes < ROUND_BYTES_MAX;
         n += PIPELINE_KEYS)
        ok = read_pipeline(a, &key, &bytes);
    if (!ok) return handle_read_failure(a);
    s->has_logged_wait = false;
    s->next_read_ms = clock_ms() + PAUSE_MS_MIN + bytes / BYTES_PER_PAUSE_MS;
    return APPLY_OK;
}
