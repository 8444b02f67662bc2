/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the loader's setup and the pieces of attempt.h. */
#include "backup/key_loader/load.h"

#include <errno.h>
#include <stdio.h>

#include "backup/key_loader/attempt.h"
#include "base/text.h"
#include "libclient/report.h"

enum { PAUSE_MS = 200 };

/* ---- counting and reporting ---- */

const char *load_format_key(struct bytes key, char text[LOAD_KEY_TEXT_MAX])
{
    size_t len = 0;

    for (size_t i = 0; i < key.len && i < LOAD_KEY_SHOWN_BYTES; i++) {
        const uint8_t c = key.at[i];
        if (c >= ' ' && c < 0x7f && c != '\\')
            text[len++] = (char)c;
        else
            len += (size_t)snprintf(text + len, 5, "\\x%02x", c);
    }
    snprintf(text + len, 4, "%s", key.len > LOAD_KEY_SHOWN_BYTES ? "..." : "");
    return text;
}

void load_count_key(struct key_loader *l, uint64_t *counter, bool may_expire)
{
    ++*counter;
    l->counts->without_ttl += !may_expire;
    l->retry.deadline_ms = 0;
}

void load_count_conflict(struct key_loader *l, struct bytes key)
{
    load_count_key(l, &l->counts->conflicts, true);
    if (l->n_conflicts < LOAD_CONFLICTS_SHOWN)
        load_format_key(key, l->conflict_keys[l->n_conflicts]);
    l->n_conflicts++;
}

void load_print_conflicts(const struct key_loader *l)
{
    for (uint64_t i = 0; i < l->n_conflicts && i < LOAD_CONFLICTS_SHOWN; i++)
        print_note("key '%s' already exists with a different value or TTL, and was left unchanged",
                   l->conflict_keys[i]);
}

/* ---- commands and replies ---- */

struct reply load_reset_commands(struct key_loader *l)
{
    l->commands.len = 0;
    return (struct reply){&l->commands, 2};
}

void load_encode_key_command(struct reply *out, const char *command, struct bytes key)
{
    resp_encode_command(out->out, WORDS(bytes_of_str(command), key));
}

void load_encode_getrange(struct reply *out, struct bytes key, uint64_t offset, uint64_t length)
{
    reply_array(out, 4);
    reply_bulk_str(out, "GETRANGE");
    reply_bulk(out, key);
    reply_bulk_int(out, (int64_t)offset);
    reply_bulk_int(out, (int64_t)(offset + length) - 1);
}

static bool should_set_nx(const struct key_loader *l, const struct load_key *key)
{
    return !key->is_strict && !l->overwrite;
}

void load_encode_write_prefix(const struct key_loader *l, struct reply *out,
                              const struct load_key *key, int64_t element_offset)
{
    if (key->type == ITEM_STRING) {
        reply_array(out, 3U + (key->expiry_ms != 0 ? 2U : 0U) + should_set_nx(l, key));
        reply_bulk(out, BYTES_OF("SET"));
        reply_bulk(out, key->name);
        return;
    }
    reply_array(out, element_offset != LOAD_ENTIRE_VALUE ? 7U : 5U + l->overwrite);
    reply_bulk(out, BYTES_OF("RESTORE"));
    reply_bulk(out, key->name);
    reply_bulk_int(out, key->expiry_ms);
}

void load_encode_write_suffix(const struct key_loader *l, struct reply *out,
                              const struct load_key *key, int64_t element_offset)
{
    if (key->type == ITEM_STRING) {
        if (key->expiry_ms != 0) {
            reply_bulk(out, BYTES_OF("PXAT"));
            reply_bulk_int(out, key->expiry_ms);
        }
        if (should_set_nx(l, key)) reply_bulk(out, BYTES_OF("NX"));
        return;
    }
    reply_bulk(out, BYTES_OF("ABSTTL"));
    if (element_offset != LOAD_ENTIRE_VALUE) {
        reply_bulk(out, BYTES_OF("AT"));
        reply_bulk_int(out, element_offset);
    } else if (l->overwrite) {
        reply_bulk(out, BYTES_OF("REPLACE"));
    }
}

bool load_needs_lookup(const struct key_loader *l, const struct load_key *key)
{
    return l->compare_only || (key->is_strict && !l->overwrite);
}

bool load_reply_is_key_exists(const struct resp_value *reply)
{
    return reply->kind == VALUE_NULL || has_error_code(reply, "BUSYKEY");
}

bool load_reply_is_key_missing(const struct resp_value *reply)
{
    return reply->kind == VALUE_INTEGER && reply->integer == -2;
}

bool load_reply_matches_expiry(const struct resp_value *reply, int64_t expiry_ms)
{
    return reply->kind == VALUE_INTEGER && reply->integer == (expiry_ms == 0 ? -1 : expiry_ms);
}

bool load_is_expired(const struct key_loader *l, int64_t expiry_ms)
{
    return expiry_ms != 0 && !l->keep_expired &&
           expiry_ms <= l->clock_offset_ms + (int64_t)clock_ms();
}

/* ---- sending, errors and retries ---- */

static void close_failed_link(struct key_loader *l)
{
    /* A server that hangs still accepts connections, so try the others first. */
    if (errno == EAGAIN && !l->same_server_only)
        l->link->current = (l->link->current + 1) % l->link->n_servers;
    snprintf(l->link->error, sizeof l->link->error, "%s", l->link->client.error);
    link_close(l->link);
}

bool load_check_before_send(struct key_loader *l)
{
    return l->before_send == NULL || l->before_send(l->context);
}

bool load_send(struct key_loader *l, struct bytes bytes)
{
    if (l->link->is_open && !resp_client_send(&l->link->client, bytes)) close_failed_link(l);
    return l->link->is_open;
}

bool load_send_commands(struct key_loader *l)
{
    return load_send(l, buf_bytes(&l->commands));
}

const struct resp_value *load_receive(struct key_loader *l)
{
    const struct resp_value *reply = NULL;

    errno = 0;
    if (l->link->is_open && !resp_client_receive(&l->link->client, &reply)) close_failed_link(l);
    return l->link->is_open ? reply : NULL;
}

enum attempt_result load_handle_error_reply(struct key_loader *l, const struct resp_value *reply,
                                            struct bytes key)
{
    char text[LOAD_KEY_TEXT_MAX];

    snprintf(l->link->error, sizeof l->link->error, "%.*s", BYTES_ARGS(reply->text));
    if (l->waits_for_space ? is_transient_or_full_error(reply) : is_transient_error(reply))
        return ATTEMPT_RETRY;
    print_problem("key '%s' could not be set: %s", load_format_key(key, text), l->link->error);
    return ATTEMPT_FAILED;
}

static bool reconnect_loader(struct key_loader *l)
{
    return l->same_server_only ? link_connect_by_index(l->link, l->link->current)
                               : link_reconnect(l->link);
}

bool load_wait_before_retry(struct key_loader *l)
{
    if (l->retry.deadline_ms == 0) l->retry = retry_begin(LOAD_STALL_TIMEOUT_MS, PAUSE_MS);
    do {
        if (!retry_wait(&l->retry)) {
            print_problem("no progress for %d s: %s", LOAD_STALL_TIMEOUT_MS / 1000, l->link->error);
            if (!l->never_gives_up || l->link->is_denied) return false;
            l->retry = retry_begin(LOAD_STALL_TIMEOUT_MS, PAUSE_MS);
        }
    } while (!l->link->is_open && !reconnect_loader(l));
    return true;
}

/* ---- setup and cleanup ---- */

bool load_select_database(struct key_loader *l, unsigned database)
{
    if (l->link->database == database) return true;
    if (!load_flush(l)) return false;
    l->link->database = database;
    return reconnect_loader(l) || load_wait_before_retry(l);
}

/* Returns a size setting of the server, or 0 if the user may not read the setting. */
static uint64_t read_size_setting(struct cluster_link *link, const char *name)
{
    const struct resp_value *reply = link->is_open
                                         ? link_call(link, COMMAND_WORDS("CONFIG", "GET", name))
                                         : NULL;
    uint64_t size;

    return reply != NULL && parse_size(row_get_text(reply, name), &size) ? size : 0;
}

static const struct resp_value *send_import_restore(struct cluster_link *link)
{
    return link_call(link, COMMAND_WORDS("CLIENT", "IMPORT", "RESTORE"));
}

/* Implements cluster_link.on_connect. A server of version 0.4.0 refuses the command, but normally
 * accepts the values too. */
static bool request_size_exemption(struct cluster_link *link)
{
    return send_import_restore(link) != NULL;
}

static void apply_setting(struct load_value_limit *limit, struct cluster_link *link,
                          const char *name, uint64_t overhead_bytes, const char *cause)
{
    const uint64_t bytes = read_size_setting(link, name);

    if (bytes > overhead_bytes && bytes - overhead_bytes < limit->bytes)
        *limit = (struct load_value_limit){bytes - overhead_bytes, cause};
}

struct load_value_limit load_lift_value_limit(struct cluster_link *link)
{
#define ADVICE                                                                                     \
    "; raise proto-max-bulk-len and client-query-buffer-limit, or grant +client|import on "        \
    "servers of version 0.5.0 or later"
    struct load_value_limit limit = {UINT64_MAX, NULL};

    apply_setting(&limit, link, "memory", 0, "the setting memory; raise that setting");
    /* The connection of a live migration is already exempt. */
    if (link->on_connect == link_enable_import) return limit;
    link->on_connect = request_size_exemption;
    const struct resp_value *reply = link->is_open ? send_import_restore(link) : NULL;
    if (reply == NULL || reply->kind != VALUE_ERROR) return limit;
    apply_setting(&limit, link, "proto-max-bulk-len", 0, "proto-max-bulk-len" ADVICE);
    apply_setting(&limit, link, "client-query-buffer-limit", 2 * (uint64_t)KEY_MAX,
                  "client-query-buffer-limit" ADVICE);
    return limit;
#undef ADVICE
}

bool load_begin(struct key_loader *l)
{
    const struct resp_value *reply = NULL;
    int64_t now_ms;

    l->commands = buf_new(l->mem);
    l->filling = load_batch_new(l->mem);
    l->sent = load_batch_new(l->mem);
    l->parts = load_parts_new(l->mem);
    while (!l->link->is_open ||
           (reply = link_call_checked(l->link, COMMAND_WORDS("TIME"))) == NULL) {
        if (l->link->is_open) return print_failure("%s", l->link->error);
        if (!load_wait_before_retry(l)) return false;
    }
    if (!value_parse_time(reply, &now_ms))
        return print_failure(
            "unexpected reply to TIME; the server may run an incompatible version");
    l->clock_offset_ms = now_ms - (int64_t)clock_ms();
    return true;
}

void load_end(struct key_loader *l)
{
    buf_free(&l->commands);
    load_batch_free(l->filling);
    load_batch_free(l->sent);
    load_parts_free(l->parts);
    l->filling = l->sent = NULL;
    l->parts = NULL;
}
