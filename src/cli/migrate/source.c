/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the connection to the source, and parses the source's replies to INFO,
 * CLIENT LIST and CLUSTER SLOTS. */
#include "cli/migrate/source.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/text.h"
#include "base/utf8.h"

/* ---- the connection ---- */

bool source_fail(struct source *s, const char *what, struct bytes text)
{
    size_t len = (size_t)snprintf(s->error, sizeof s->error, "source %.270s: %.200s", s->address,
                                  what);

    len += utf8_escape(&text, s->error + len, sizeof s->error - 1 - len);
    s->error[len] = 0;
    return false;
}

bool source_report(const struct source *s)
{
    fprintf(stderr, "sennit: %s\n", s->error);
    return false;
}

bool source_lose(struct source *s)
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
    return source_fail(s, "", (struct bytes){(const uint8_t *)text, len});
}

bool source_open(struct source *s, const struct target *target)
{
    *s = (struct source){.target = *target, .is_open = true};
    endpoint_format(&s->target.server, s->address);
    if (!client_open(&s->client, &s->target.server, CALL_TIMEOUT_MS, s->target.credentials))
        return source_lose(s);
    s->client.strict_timeout = true;
    return true;
}

void source_close(struct source *s)
{
    if (s->is_open) client_close(&s->client);
    s->is_open = false;
}

const struct value *source_call(struct source *s, int n, const char *const *args)
{
    const struct value *reply;
    char what[64];

    if (!s->is_open) return NULL;
    if (!client_call(&s->client, n, args, &reply)) {
        source_lose(s);
        return NULL;
    }
    if (reply->kind != VALUE_ERROR) return reply;
    s->is_denied = is_code(reply, "NOAUTH") || is_code(reply, "NOPERM");
    snprintf(what, sizeof what, "%s failed: ", args[0]);
    if (is_code(reply, "NOAUTH"))
        source_fail(s, "",
                    BYTES_OF("the server requires a password (NOAUTH); see "
                             "--from-password-file and --from-user"));
    else
        source_fail(s, what, reply->text);
    return NULL;
}

/* ---- INFO ---- */

/* Removes the text up to the next `separator` from *text, and returns that text. */
static struct bytes take_until(struct bytes *text, char separator)
{
    const uint8_t *end = memchr(text->at, separator, text->len);
    const struct bytes part = {text->at, end != NULL ? (size_t)(end - text->at) : text->len};
    const size_t used = part.len + (end != NULL);

    *text = (struct bytes){text->at + used, text->len - used};
    return part;
}

static bool is(struct bytes text, const char *word)
{
    return bytes_equal(text, bytes_of_str(word));
}

static uint64_t number_of(struct bytes text)
{
    int64_t number;

    return parse_i64(text, &number) && number > 0 ? (uint64_t)number : 0;
}

static void copy_text(char *out, size_t size, struct bytes text)
{
    snprintf(out, size, "%.*s", (int)text.len, (const char *)text.at);
}

static void read_version(struct bytes version, struct source_info *out)
{
    struct bytes rest = version;
    const uint64_t major = number_of(take_until(&rest, '.'));

    if (major > 6 || (major == 6 && number_of(take_until(&rest, '.')) >= 2)) return;
    snprintf(out->obstacle, sizeof out->obstacle,
             "version %.*s is too old: --from requires at least Redis 6.2; run SAVE "
             "there, and import the file",
             (int)version.len, (const char *)version.at);
}

/* Reads a value such as "name=search,ver=20811". Redis 8 lists vectorset, and Valkey 9.1
 * lists lua, although both are built in. A vector set is refused when it appears. */
static void read_module(struct bytes value, struct source_info *out)
{
    take_until(&value, '=');
    const struct bytes name = take_until(&value, ',');

    if (is(name, "vectorset") || is(name, "lua")) return;
    snprintf(out->obstacle, sizeof out->obstacle,
             "the module '%.*s' is loaded, and sennit does not support modules; unload "
             "the module, or run SAVE there and import the file if no key uses a module",
             name.len < 100 ? (int)name.len : 100, (const char *)name.at);
}

static void read_field(struct bytes name, struct bytes value, struct source_info *out)
{
    if (is(name, "redis_version")) read_version(value, out);
    if (is(name, "module")) read_module(value, out);
    if (is(name, "cluster_enabled")) out->is_cluster = is(value, "1");
    if (is(name, "role")) out->is_replica = !is(value, "master");
    if (is(name, "slave_read_only")) out->is_read_only = is(value, "1");
    if (is(name, "master_host")) copy_text(out->master.host, sizeof out->master.host, value);
    if (is(name, "master_port")) out->master.port = (uint16_t)number_of(value);
    if (is(name, "master_replid")) copy_text(out->id, sizeof out->id, value);
    if (is(name, "master_replid2")) copy_text(out->previous_id, sizeof out->previous_id, value);
    if (is(name, "master_repl_offset")) out->offset = number_of(value);
    if (is(name, "valkey_version"))
        out->has_valkey_format = number_of(take_until(&value, '.')) >= 9;
    if (is(name, "sennit_version"))
        snprintf(out->obstacle, sizeof out->obstacle,
                 "this is a sennit server; --from names Redis, and --server names sennit");
}

bool source_read_info(struct source *s, struct source_info *out)
{
    const struct value *reply = SOURCE_CALL(s, "INFO");

    if (reply == NULL) return false;
    *out = (struct source_info){0};
    for (struct bytes text = value_text(reply); text.len > 0;) {
        struct bytes line = take_until(&text, '\n');
        const struct bytes name = take_until(&line, ':');
        read_field(name, take_until(&line, '\r'), out);
    }
    return out->id[0] != 0 || out->obstacle[0] != 0 ||
           source_fail(s, "",
                       BYTES_OF("INFO has no replication id; --from must name a Redis "
                                "or Valkey server, and not a proxy or a Sentinel"));
}

bool source_inspect(struct source *s, struct source_info *out)
{
    return source_read_info(s, out) &&
           (out->obstacle[0] == 0 || source_fail(s, "", bytes_of_str(out->obstacle)));
}

bool source_knows_history(const struct source_info *info, const char *id)
{
    return strcmp(info->id, id) == 0 || strcmp(info->previous_id, id) == 0;
}

/* ---- Redis Cluster ---- */

/* Adds one element of CLUSTER SLOTS: the first and last slot, then the master's host, port
 * and node id. Returns false if the element is malformed. */
static bool add_slot_range(const struct source *s, const struct value *range, const char *own_id,
                           struct source_master *all, uint32_t *n)
{
    if (range->kind != VALUE_ARRAY || range->n < 3) return false;
    const int64_t first = value_at(range, 0)->integer, last = value_at(range, 1)->integer;
    const struct value *node = value_at(range, 2);
    if (first < 0 || last >= SLOTS || node->kind != VALUE_ARRAY || node->n < 3) return false;

    const bool is_source = is(value_text(value_at(node, 2)), own_id);
    const struct bytes host = value_text(value_at(node, 0));
    struct endpoint address = s->target.server;
    if (!is_source) address.port = (uint16_t)value_at(node, 1)->integer;
    if (!is_source && host.len > 0) copy_text(address.host, sizeof address.host, host);

    uint32_t i = 0;
    while (i < *n &&
           (all[i].address.port != address.port || strcmp(all[i].address.host, address.host) != 0))
        i++;
    if (i == SOURCE_MASTERS_MAX || address.port == 0) return false;
    *n += i == *n;
    all[i].address = address;
    all[i].is_source = is_source;
    for (int64_t slot = first; slot <= last; slot++)
        all[i].slots[slot / 8] |= (uint8_t)(1 << slot % 8);
    snprintf(all[i].name, sizeof all[i].name, "slots-%016llx",
             (unsigned long long)hash64((struct bytes){all[i].slots, APPLY_SLOT_BYTES}));
    return true;
}

static bool read_cluster(struct source *s, struct source_master *all, uint32_t *n)
{
    const struct value *reply = SOURCE_CALL(s, "CLUSTER", "MYID");
    char own_id[64];

    if (reply == NULL) return false;
    copy_text(own_id, sizeof own_id, value_text(reply));
    reply = SOURCE_CALL(s, "CLUSTER", "SLOTS");
    if (reply == NULL) return false;

    const struct value *range = reply + 1;
    for (uint32_t i = 0; i < reply->n; i++, range += range->span)
        if (!add_slot_range(s, range, own_id, all, n))
            return source_fail(s, "",
                               BYTES_OF("the reply to CLUSTER SLOTS is malformed, or has "
                                        "more than 256 masters"));
    for (uint32_t i = 0; i < *n; i++)
        if (all[i].is_source) return true;
    return source_fail(s, "",
                       BYTES_OF("this node of a Redis Cluster has no hash slots; give "
                                "--from a master that has some"));
}

struct source_master *source_masters(struct source *s, const struct source_info *info, uint32_t *n)
{
    struct source_master *all = calloc(info->is_cluster ? SOURCE_MASTERS_MAX : 1, sizeof *all);

    check(all != NULL);
    *n = 0;
    if (!info->is_cluster)
        all[(*n)++] = (struct source_master){
            .address = s->target.server, .is_source = true, .name = "redis"};
    if (!info->is_cluster || read_cluster(s, all, n)) return all;
    free(all);
    return NULL;
}

/* ---- CLIENT LIST ---- */

/* Returns the value of a field in one line of CLIENT LIST. */
static struct bytes client_field(struct bytes line, const char *name)
{
    while (line.len > 0) {
        struct bytes field = take_until(&line, ' ');
        if (is(take_until(&field, '='), name)) return field;
    }
    return line;
}

bool source_check_sentinels(struct source *s)
{
    const struct value *reply = SOURCE_CALL(s, "CLIENT", "LIST", "TYPE", "normal");

    if (reply == NULL) return false;
    for (struct bytes text = value_text(reply); text.len > 0;) {
        const struct bytes line = take_until(&text, '\n');
        if (glob_match(BYTES_OF("sentinel-*"), client_field(line, "name")))
            return source_fail(
                s, "",
                BYTES_OF("Sentinel monitors this server, and would promote an old "
                         "replica after the switch; before --switch, run SENTINEL REMOVE "
                         "for this master on every Sentinel"));
    }
    return true;
}

bool source_fence(struct source *s, const char *name)
{
    struct owned_reply clients;
    char id[24];

    if (SOURCE_CALL(s, "CLIENT", "SETNAME", name) == NULL ||
        SOURCE_CALL(s, "CLIENT", "LIST", "TYPE", "normal") == NULL)
        return false;
    if (s->client.used != s->client.len)
        return source_fail(s, "", BYTES_OF("the server sent an unexpected reply"));
    client_take(&s->client, &clients);

    bool good = true;
    for (struct bytes text = value_text(clients.reply); good && text.len > 0;) {
        const struct bytes line = take_until(&text, '\n');
        if (!is(client_field(line, "name"), name)) continue;
        copy_text(id, sizeof id, client_field(line, "id"));
        good = SOURCE_CALL(s, "CLIENT", "KILL", "ID", id, "SKIPME", "yes") != NULL;
    }
    owned_reply_free(&clients);
    return good;
}
