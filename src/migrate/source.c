/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the connection to the source, and parses the source's replies to INFO,
 * CLIENT LIST and CLUSTER SLOTS. */
#include "migrate/source.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "base/utf8.h"

/* ---- the connection ---- */

bool source_set_error(struct import_source *s, const char *what, struct bytes text)
{
    size_t len = (size_t)snprintf(s->error, sizeof s->error, "source %.270s: %.200s", s->address,
                                  what);

    len += utf8_escape(&text, s->error + len, sizeof s->error - 1 - len);
    s->error[len] = 0;
    return false;
}

bool source_print_error(const struct import_source *s)
{
    fprintf(stderr, "sennit: %s\n", s->error);
    return false;
}

bool source_close_on_error(struct import_source *s)
{
    char text[2 * sizeof s->client.error];
    size_t len = 0;

    /* The client's errors suggest options such as --tls. For the source, the names of
     * those options start with --from. */
    for (const char *at = s->client.error; *at != 0 && len + 8 < sizeof text; at++) {
        text[len++] = *at;
        if (len >= 3 && memcmp(text + len - 3, " --", 3) == 0)
            len += (size_t)snprintf(text + len, sizeof text - len, "from-");
    }
    s->is_denied = s->client.is_denied;
    source_close(s);
    return source_set_error(s, "", (struct bytes){(const uint8_t *)text, len});
}

bool source_open(struct import_source *s, const struct cli_target *target)
{
    *s = (struct import_source){.target = *target, .is_open = true};
    endpoint_format(&s->target.server, s->address);
    if (!resp_client_open(&s->client, &s->target.server, CALL_TIMEOUT_MS, s->target.credentials))
        return source_close_on_error(s);
    s->client.strict_timeout = true;
    return true;
}

void source_close(struct import_source *s)
{
    if (s->is_open) resp_client_close(&s->client);
    s->is_open = false;
}

const struct resp_value *source_call(struct import_source *s, int n, const char *const *args)
{
    const struct resp_value *reply;
    char what[64];

    if (!s->is_open) return NULL;
    if (!resp_client_call(&s->client, n, args, &reply)) {
        source_close_on_error(s);
        return NULL;
    }
    if (reply->kind != VALUE_ERROR) return reply;
    s->is_denied = has_error_code(reply, "NOAUTH") || has_error_code(reply, "NOPERM");
    snprintf(what, sizeof what, "%s failed: ", args[0]);
    if (has_error_code(reply, "NOAUTH"))
        source_set_error(s, "",
                         BYTES_OF("the server requires a password (NOAUTH); see "
                                  "--from-password-file and --from-user"));
    else
        source_set_error(s, what, reply->text);
    return NULL;
}

/* ---- INFO ---- */

/* Removes the text up to the next `separator` from *text, and returns that text. */
static struct bytes next_token(struct bytes *text, char separator)
{
    const uint8_t *end = memchr(text->at, separator, text->len);
    const struct bytes part = {text->at, end != NULL ? (size_t)(end - text->at) : text->len};
    const size_t used = part.len + (end != NULL);

    *text = (struct bytes){text->at + used, text->len - used};
    return part;
}

static bool text_equals(struct bytes text, const char *word)
{
    return bytes_equal(text, bytes_of_str(word));
}

static uint64_t parse_number_or_zero(struct bytes text)
{
    int64_t number;

    return parse_i64(text, &number) && number > 0 ? (uint64_t)number : 0;
}

static void copy_text(char *out, size_t size, struct bytes text)
{
    snprintf(out, size, "%.*s", (int)text.len, (const char *)text.at);
}

static void check_redis_version(struct bytes version, struct source_info *out)
{
    struct bytes rest = version;
    const uint64_t major = parse_number_or_zero(next_token(&rest, '.'));

    if (major > 6 || (major == 6 && parse_number_or_zero(next_token(&rest, '.')) >= 2)) return;
    snprintf(out->unsupported_reason, sizeof out->unsupported_reason,
             "version %.*s is too old: --from requires at least Redis 6.2; run SAVE "
             "there, and import the file",
             (int)version.len, (const char *)version.at);
}

/* Checks a module entry of INFO, such as "name=search,ver=20811". Redis 8 lists vectorset, and
 * Valkey 9.1 lists lua, although both are built in. A vector set is refused only when the import
 * finds one in the data. */
static void check_loaded_module(struct bytes value, struct source_info *out)
{
    next_token(&value, '=');
    const struct bytes name = next_token(&value, ',');

    if (text_equals(name, "vectorset") || text_equals(name, "lua")) return;
    snprintf(out->unsupported_reason, sizeof out->unsupported_reason,
             "the module '%.*s' is loaded, and sennit does not support modules; unload "
             "the module, or run SAVE there and import the file if no key uses a module",
             name.len < 100 ? (int)name.len : 100, (const char *)name.at);
}

static void parse_info_field(struct bytes name, struct bytes value, struct source_info *out)
{
    if (text_equals(name, "redis_version")) check_redis_version(value, out);
    if (text_equals(name, "module")) check_loaded_module(value, out);
    if (text_equals(name, "cluster_enabled")) out->is_cluster = text_equals(value, "1");
    if (text_equals(name, "role")) out->is_replica = !text_equals(value, "master");
    if (text_equals(name, "slave_read_only")) out->is_read_only = text_equals(value, "1");
    if (text_equals(name, "master_host"))
        copy_text(out->master.host, sizeof out->master.host, value);
    if (text_equals(name, "master_port")) out->master.port = (uint16_t)parse_number_or_zero(value);
    if (text_equals(name, "master_replid"))
        copy_text(out->replication_id, sizeof out->replication_id, value);
    if (text_equals(name, "master_replid2"))
        copy_text(out->previous_replication_id, sizeof out->previous_replication_id, value);
    if (text_equals(name, "master_repl_offset")) out->offset = parse_number_or_zero(value);
    if (text_equals(name, "valkey_version"))
        out->has_valkey_format = parse_number_or_zero(next_token(&value, '.')) >= 9;
    if (text_equals(name, "sennit_version"))
        snprintf(out->unsupported_reason, sizeof out->unsupported_reason,
                 "this is a sennit server; --from names Redis, and --server names sennit");
}

bool source_read_info(struct import_source *s, struct source_info *out)
{
    const struct resp_value *reply = SOURCE_CALL(s, "INFO");

    if (reply == NULL) return false;
    *out = (struct source_info){0};
    for (struct bytes text = value_text(reply); text.len > 0;) {
        struct bytes line = next_token(&text, '\n');
        const struct bytes name = next_token(&line, ':');
        parse_info_field(name, next_token(&line, '\r'), out);
    }
    return out->replication_id[0] != 0 || out->unsupported_reason[0] != 0 ||
           source_set_error(s, "",
                            BYTES_OF("INFO has no replication id; --from must name a Redis "
                                     "or Valkey server, and not a proxy or a Sentinel"));
}

bool source_check_importable(struct import_source *s, struct source_info *out)
{
    return source_read_info(s, out) &&
           (out->unsupported_reason[0] == 0 ||
            source_set_error(s, "", bytes_of_str(out->unsupported_reason)));
}

bool source_has_replication_id(const struct source_info *info, const char *id)
{
    return strcmp(info->replication_id, id) == 0 || strcmp(info->previous_replication_id, id) == 0;
}

/* ---- Redis Cluster ---- */

/* Adds one element of CLUSTER SLOTS: the first and last slot, then the master's host, port
 * and node id. Returns false if the element is malformed. */
static bool add_slot_range(const struct import_source *s, const struct resp_value *range,
                           const char *own_id, struct source_master *masters, uint32_t *n)
{
    if (range->kind != VALUE_ARRAY || range->n < 3) return false;
    const int64_t first = value_array_at(range, 0)->integer,
                  last = value_array_at(range, 1)->integer;
    const struct resp_value *node = value_array_at(range, 2);
    if (first < 0 || last >= SLOTS || node->kind != VALUE_ARRAY || node->n < 3) return false;

    const bool is_source = text_equals(value_text(value_array_at(node, 2)), own_id);
    const struct bytes host = value_text(value_array_at(node, 0));
    struct endpoint address = s->target.server;
    if (!is_source) address.port = (uint16_t)value_array_at(node, 1)->integer;
    if (!is_source && host.len > 0) copy_text(address.host, sizeof address.host, host);

    uint32_t i = 0;
    while (i < *n && (masters[i].address.port != address.port ||
                      strcmp(masters[i].address.host, address.host) != 0))
        i++;
    if (i == SOURCE_MASTERS_MAX || address.port == 0) return false;
    *n += i == *n;
    masters[i].address = address;
    masters[i].is_source = is_source;
    for (int64_t slot = first; slot <= last; slot++)
        masters[i].slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    snprintf(masters[i].position_name, sizeof masters[i].position_name, "slots-%016llx",
             (unsigned long long)hash64((struct bytes){masters[i].slots, APPLY_SLOT_BITMAP_BYTES}));
    return true;
}

static bool read_cluster_masters(struct import_source *s, struct source_master *masters,
                                 uint32_t *n)
{
    const struct resp_value *reply = SOURCE_CALL(s, "CLUSTER", "MYID");
    char own_id[64];

    if (reply == NULL) return false;
    copy_text(own_id, sizeof own_id, value_text(reply));
    reply = SOURCE_CALL(s, "CLUSTER", "SLOTS");
    if (reply == NULL) return false;

    const struct resp_value *range = reply + 1;
    for (uint32_t i = 0; i < reply->n; i++, range += range->span)
        if (!add_slot_range(s, range, own_id, masters, n))
            return source_set_error(s, "",
                                    BYTES_OF("the reply to CLUSTER SLOTS is malformed, or has "
                                             "more than 256 masters"));
    for (uint32_t i = 0; i < *n; i++)
        if (masters[i].is_source) return true;
    return source_set_error(s, "",
                            BYTES_OF("this node of a Redis Cluster has no hash slots; give "
                                     "--from a master that has some"));
}

struct source_master *source_list_masters(struct import_source *s, const struct source_info *info,
                                          uint32_t *n)
{
    struct source_master *masters = calloc(info->is_cluster ? SOURCE_MASTERS_MAX : 1,
                                           sizeof *masters);

    check(masters != NULL);
    *n = 0;
    if (!info->is_cluster)
        masters[(*n)++] = (struct source_master){
            .address = s->target.server, .is_source = true, .position_name = "redis"};
    if (!info->is_cluster || read_cluster_masters(s, masters, n)) return masters;
    free(masters);
    return NULL;
}

/* ---- CLIENT LIST ---- */

/* Returns the value of a field in one line of CLIENT LIST. */
static struct bytes client_list_field(struct bytes line, const char *name)
{
    while (line.len > 0) {
        struct bytes field = next_token(&line, ' ');
        if (text_equals(next_token(&field, '='), name)) return field;
    }
    return line;
}

bool source_check_no_sentinel(struct import_source *s)
{
    const struct resp_value *reply = SOURCE_CALL(s, "CLIENT", "LIST", "TYPE", "normal");

    if (reply == NULL) return false;
    for (struct bytes text = value_text(reply); text.len > 0;) {
        const struct bytes line = next_token(&text, '\n');
        if (glob_match(BYTES_OF("sentinel-*"), client_list_field(line, "name")))
            return source_set_error(
                s, "",
                BYTES_OF("Sentinel monitors this server, and would promote an old "
                         "replica after the switch; before --switch, run SENTINEL REMOVE "
                         "for this master on every Sentinel"));
    }
    return true;
}

bool source_fence_old_connections(struct import_source *s, const char *name)
{
    struct owned_reply clients;
    char id[24];

    if (SOURCE_CALL(s, "CLIENT", "SETNAME", name) == NULL ||
        SOURCE_CALL(s, "CLIENT", "LIST", "TYPE", "normal") == NULL)
        return false;
    if (s->client.consumed != s->client.len)
        return source_set_error(s, "", BYTES_OF("the server sent an unexpected reply"));
    resp_client_take_reply(&s->client, &clients);

    bool ok = true;
    for (struct bytes text = value_text(clients.reply); ok && text.len > 0;) {
        const struct bytes line = next_token(&text, '\n');
        if (!text_equals(client_list_field(line, "name"), name)) continue;
        copy_text(id, sizeof id, client_list_field(line, "id"));
        ok = SOURCE_CALL(s, "CLIENT", "KILL", "ID", id, "SKIPME", "yes") != NULL;
    }
    owned_reply_free(&clients);
    return ok;
}
