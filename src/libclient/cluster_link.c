/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the reconnecting cluster connection of cluster_link.h, and reads a cluster's layout
 * of keyspaces and shards. */
#include "libclient/cluster_link.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/hex.h"
#include "base/minmax.h"
#include "libclient/job_mode.h"
#include "libclient/reply_text.h"
#include "meta/option.h"

/* ---- connecting ---- */

enum ping_result { PING_NO_REPLY, PING_LOADING, PING_READY };

static enum ping_result ping_server(const struct endpoint *address,
                                    const struct cli_credentials *credentials,
                                    struct resp_client *c)
{
    enum { PING_TIMEOUT_MS = 3000 };
    const struct resp_value *reply;
    enum ping_result result = PING_NO_REPLY;
    const bool is_open = resp_client_open(c, address, PING_TIMEOUT_MS, credentials);

    c->strict_timeout = true;
    if (is_open && resp_client_call(c, COMMAND_WORDS("PING"), &reply))
        result = has_error_code(reply, "LOADING") ? PING_LOADING : PING_READY;
    resp_client_close(c);
    return result;
}

bool target_choose_server(struct cli_target *t, struct resp_client *c)
{
    const struct address_list *list = t->alternatives;
    const struct endpoint first = t->server;
    struct resp_client other;

    if (list == NULL || list->n <= 1) return true;
    enum ping_result best = ping_server(&first, t->credentials, c);
    for (const struct endpoint *e = list->at; best != PING_READY && e < list->at + list->n; e++) {
        if (e->port == first.port && strcmp(e->host, first.host) == 0) continue;
        const enum ping_result result = ping_server(e, t->credentials, &other);
        if (result > best) {
            best = result;
            t->server = *e;
        }
        /* A refused login explains more than a server that is down. */
        if (other.is_denied && !c->is_denied) *c = other;
    }
    if (best != PING_NO_REPLY) return true;
    const size_t len = strlen(c->error);
    if (!c->is_denied)
        snprintf(c->error + len, sizeof c->error - len, " (all %u addresses failed)", list->n);
    return false;
}

void link_close(struct cluster_link *l)
{
    if (l->is_open) resp_client_close(&l->client);
    l->is_open = false;
}

void link_avoid_server(struct cluster_link *l)
{
    link_close(l);
    l->current = (l->current + 1) % l->n_servers;
}

bool link_fail(struct cluster_link *l, const char *format, ...)
{
    char text[sizeof l->error];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(l->error, text, sizeof text);
    return false;
}

/* Identifies this connection as the sennit CLI. A server then accepts CLUSTER commands
 * even if it presents itself to other clients as a standalone Redis. An error reply is
 * ignored, because the next command reveals any real problem. */
static bool send_lib_name(struct cluster_link *l)
{
    const struct resp_value *reply;

    return resp_client_call(&l->client, COMMAND_WORDS("CLIENT", "SETINFO", "LIB-NAME", "sennit"),
                            &reply);
}

static bool select_database(struct cluster_link *l)
{
    char number[16];

    snprintf(number, sizeof number, "%u", l->database);
    return link_call_checked(l, COMMAND_WORDS("SELECT", number)) != NULL;
}

bool link_connect_by_index(struct cluster_link *l, uint32_t server_index)
{
    link_close(l);
    if (!resp_client_open(&l->client, &l->servers[server_index], l->timeout_ms,
                          l->target.credentials) ||
        !send_lib_name(l)) {
        snprintf(l->error, sizeof l->error, "%s", l->client.error);
        l->is_denied = l->client.is_denied;
        resp_client_close(&l->client);
        return false;
    }
    l->is_open = true;
    l->is_denied = false;
    l->current = server_index;
    if (l->database != 0 && !select_database(l)) link_close(l);
    if (l->is_open && l->on_connect != NULL && !l->on_connect(l)) link_close(l);
    return l->is_open;
}

static uint32_t find_or_add_server(struct cluster_link *l, const struct endpoint *e)
{
    uint32_t i = 0;

    while (i < l->n_servers &&
           (l->servers[i].port != e->port || strcmp(l->servers[i].host, e->host) != 0))
        i++;
    if (i == LINK_SERVERS_MAX) return 0;
    if (i == l->n_servers) l->servers[l->n_servers++] = *e;
    return i;
}

/* Parses an IPv6 address and port without brackets, such as "::1:6379", which is how
 * Redis writes them. */
static bool parse_unbracketed_ipv6(struct bytes address, struct endpoint *out)
{
    char text[CONFIG_ENDPOINT_TEXT_MAX];
    size_t colon = address.len;

    while (colon > 0 && address.at[colon - 1] != ':')
        colon--;
    if (colon < 2) return false;
    const int len = snprintf(text, sizeof text, "[%.*s]%.*s", (int)colon - 1,
                             (const char *)address.at, (int)(address.len - colon) + 1,
                             (const char *)address.at + colon - 1);
    return len > 0 && (size_t)len < sizeof text && endpoint_parse(bytes_of_str(text), out);
}

/* Adds the server in one line of CLUSTER NODES ("id host:port@...") to the known
 * servers. */
static void add_server_from_nodes_line(struct cluster_link *l, struct bytes line)
{
    struct bytes id, address;
    struct endpoint e;

    if (!bytes_pop_until(&line, ' ', &id) || !bytes_pop_until(&line, '@', &address)) return;
    if (endpoint_parse(address, &e) || parse_unbracketed_ipv6(address, &e))
        find_or_add_server(l, &e);
}

void link_add_servers(struct cluster_link *l, struct bytes text)
{
    /* A job reaches its own cluster only through the admin socket (job_mode.h). */
    if (job_mode_is_enabled() && l->target.server.port == 0) return;
    for (struct bytes line; bytes_pop_until(&text, '\n', &line);)
        add_server_from_nodes_line(l, line);
    add_server_from_nodes_line(l, text);
}

static bool discover_servers(struct cluster_link *l)
{
    const struct resp_value *reply = link_call_checked(l, COMMAND_WORDS("CLUSTER", "NODES"));

    if (reply != NULL) link_add_servers(l, value_text(reply));
    return reply != NULL;
}

bool link_open(struct cluster_link *l, const struct cli_target *target, unsigned timeout_ms)
{
    *l = (struct cluster_link){.target = *target, .n_servers = 1, .timeout_ms = timeout_ms};
    const bool has_server = target_choose_server(&l->target, &l->client);
    l->servers[0] = l->target.server;
    if (has_server && link_connect_by_index(l, 0)) return discover_servers(l);
    if (!has_server) {
        l->is_denied = l->client.is_denied;
        snprintf(l->error, sizeof l->error, "%s", l->client.error);
    }
    if (!l->is_denied) snprintf(l->error, sizeof l->error, "%s" ADVICE_NO_SERVER, l->client.error);
    return false;
}

bool link_open_at_least_one(struct cluster_link *l, const struct cli_target *target,
                            unsigned timeout_ms)
{
    return link_open(l, target, timeout_ms) || l->is_open;
}

bool link_enable_import(struct cluster_link *l)
{
    return link_call_checked(l, COMMAND_WORDS("CLIENT", "IMPORT", "ON")) != NULL;
}

bool link_reconnect(struct cluster_link *l)
{
    const uint32_t first = l->current;

    for (uint32_t i = 0; i < l->n_servers; i++)
        if (link_connect_by_index(l, (first + i) % l->n_servers)) return true;
    return false;
}

bool link_connect_by_address(struct cluster_link *l, struct bytes address)
{
    struct endpoint e;

    if (!endpoint_parse(address, &e)) return link_fail(l, "a server returned an invalid address");
    return link_connect_by_index(l, find_or_add_server(l, &e));
}

/* ---- sending commands ---- */

const struct resp_value *link_call(struct cluster_link *l, int n, const char *const *args)
{
    const struct resp_value *reply;

    if (resp_client_call(&l->client, n, args, &reply)) return reply;
    snprintf(l->error, sizeof l->error, "%s: %s", args[0], l->client.error);
    link_close(l);
    return NULL;
}

const struct resp_value *link_call_checked(struct cluster_link *l, int n, const char *const *args)
{
    const struct resp_value *reply = link_call(l, n, args);

    if (reply == NULL || reply->kind != VALUE_ERROR) return reply;
    l->is_denied = has_error_code(reply, "NOAUTH") || has_error_code(reply, "NOPERM");
    if (has_error_code(reply, "NOAUTH"))
        link_fail(l, "the server requires a password (NOAUTH); see --password-file and --user");
    else
        link_fail(l, "%s: %.*s", args[0], BYTES_ARGS(reply->text));
    return NULL;
}

static bool close_on_error(struct cluster_link *l)
{
    link_close(l);
    return link_fail(l, "%s", l->client.error);
}

bool link_send(struct cluster_link *l, struct bytes commands)
{
    return l->is_open && (resp_client_send(&l->client, commands) || close_on_error(l));
}

const struct resp_value *link_receive(struct cluster_link *l)
{
    const struct resp_value *reply = NULL;

    if (l->is_open && !resp_client_receive(&l->client, &reply)) close_on_error(l);
    return reply;
}

/* ---- reading the keyspaces and shards ---- */

static bool set_unexpected_reply_error(struct cluster_link *l, const char *what)
{
    return link_fail(l, "unexpected reply to %s; the server may run an incompatible version", what);
}

/* Converts a KEYSPACE INFO reply to the options of KEYSPACE CREATE, such as "MODE raft
 * REPLICAS 3". A SCRIPT value is hex-encoded. Returns false if the reply is malformed. */
bool policy_from_keyspace_info(const struct resp_value *info, struct buf *out)
{
    const bool has_regions = value_text(value_map_get(info, "regions")).len > 0;
    const unsigned omitted = OPTION_NOT_IN_BACKUP | (has_regions ? OPTION_IMPLIED_BY_REGIONS : 0);

    out->len = 0;
    for (const struct policy_option *o = policy_options; o < policy_options + OPTION_END; o++) {
        const struct bytes v = value_text(value_map_get(info, o->info_name));
        if (v.len == 0 || o->flags & omitted || o->kind == OPTION_IS_SCRIPT) continue;
        if (memchr(v.at, ' ', v.len) != NULL) return false;
        buf_putf(out, "%s%s %.*s", out->len > 0 ? " " : "", o->name, BYTES_ARGS(v));
    }
    const struct bytes script = value_text(value_map_get(info, "SCRIPT"));
    if (script.len > 0) {
        buf_putf(out, " SCRIPT ");
        hex_encode(out, script);
    }
    return out->len > 0 && out->len <= MANIFEST_POLICY_MAX;
}

/* Records that the layout is changing because of the keyspace `name`. Returns false. */
static bool set_layout_changing_error(struct cluster_link *l, struct bytes name)
{
    l->is_layout_changing = true;
    return link_fail(l, "keyspace %.*s is being created or dropped; try again", BYTES_ARGS(name));
}

/* Returns whether `info`, the result of link_call_checked() for KEYSPACE INFO, describes an active
 * keyspace. */
static bool check_keyspace_active(struct cluster_link *l, const struct resp_value *info,
                                  const char *name)
{
    if (info == NULL)
        return strstr(l->error, "NOKEYSPACE ") != NULL &&
               set_layout_changing_error(l, bytes_of_str(name));
    const struct bytes state = row_get_text(info, "state");
    return state.len == 0 || bytes_equal_str(state, "active") ||
           set_layout_changing_error(l, bytes_of_str(name));
}

static bool fetch_keyspaces(struct cluster_link *l, struct manifest *m)
{
    const struct resp_value *names = link_call_checked(l, COMMAND_WORDS("KEYSPACE", "LIST"));
    if (names == NULL) return false;
    if (names->kind != VALUE_ARRAY) return set_unexpected_reply_error(l, "KEYSPACE LIST");

    FOR_ELEMENTS (element, names) {
        const struct bytes name = value_text(element);
        if (name.len == 0 || name.len > MANIFEST_NAME_MAX)
            return set_unexpected_reply_error(l, "KEYSPACE LIST");
        manifest_add_keyspace(m, name, (struct bytes){NULL, 0});
    }
    struct buf policy = buf_new(m->mem);
    bool ok = true;
    for (uint32_t i = 0; ok && i < m->n_keyspaces; i++) {
        struct manifest_keyspace_entry *k = &m->keyspaces[i];
        const struct resp_value *reply = link_call_checked(
            l, COMMAND_WORDS("KEYSPACE", "INFO", k->name));
        ok = check_keyspace_active(l, reply, k->name) &&
             (policy_from_keyspace_info(reply, &policy) ||
              set_unexpected_reply_error(l, "KEYSPACE INFO"));
        if (ok) manifest_set_policy(m, k, buf_bytes(&policy));
    }
    buf_free(&policy);
    return ok;
}

bool shard_row_is_authoritative(const struct resp_value *row)
{
    const struct bytes role = row_get_text(row, "role");

    return bytes_equal_str(role, "leader") || bytes_equal_str(role, "site") ||
           bytes_equal_str(role, "acceptor");
}

/* Adds one SHARD LIST row to the manifest. Relies on the rows of a shard being
 * consecutive. */
static bool add_shard_row_to_manifest(struct cluster_link *l, const struct resp_value *row,
                                      struct manifest *m)
{
    const struct bytes keyspace = row_get_text(row, "keyspace");
    const int64_t shard = row_get_integer(row, "shard"), keys = row_get_integer(row, "keys");
    const uint32_t at = manifest_find_keyspace(m, keyspace);
    struct manifest_shard *s = m->n_shards == 0 ? NULL : &m->shards[m->n_shards - 1];

    if (bytes_equal_str(keyspace, "(meta)")) return true;
    /* Skip the temporary keyspace of a running resharding, which is the only kind with a '~' in its
     * name. */
    if (keyspace.len > 0 && memchr(keyspace.at, '~', keyspace.len) != NULL) return true;
    if (shard < 0 || shard > UINT32_MAX) return set_unexpected_reply_error(l, "SHARD LIST");
    if (at == m->n_keyspaces) return set_layout_changing_error(l, keyspace);
    if (s == NULL || s->shard != (uint32_t)shard) {
        s = manifest_add_shard(m);
        s->shard = (uint32_t)shard;
        s->keyspace = at;
        if (!manifest_parse_slot_range(row_get_text(row, "slots"), s))
            return set_unexpected_reply_error(l, "SHARD LIST");
    }
    const int64_t epoch = row_get_integer(row, "epoch"), term = row_get_integer(row, "term");
    if (shard_row_is_authoritative(row) && epoch >= 0 && term >= 0)
        s->term.v = term_of_epoch((uint32_t)epoch).v | (uint64_t)term;
    if (shard_row_is_authoritative(row) && keys > 0 && (uint64_t)keys > s->n_keys)
        s->n_keys = (uint64_t)keys;
    return true;
}

/* Returns whether the shards of each keyspace add up to all hash slots. */
static bool covers_all_slots(struct cluster_link *l, const struct manifest *m)
{
    for (uint32_t k = 0; k < m->n_keyspaces; k++) {
        uint32_t slots = 0;
        for (uint32_t i = 0; i < m->n_shards; i++)
            if (m->shards[i].keyspace == k)
                slots += m->shards[i].slot_last - m->shards[i].slot_first + 1;
        if (slots == SLOTS) continue;
        l->is_layout_changing = true;
        return link_fail(l, "the server did not list all shards of keyspace %s; try again",
                         m->keyspaces[k].name);
    }
    return true;
}

static bool try_fetch_layout(struct cluster_link *l, struct mem *mem, struct manifest *out)
{
    l->is_layout_changing = false;
    *out = manifest_new(mem);
    const bool has_keyspaces = fetch_keyspaces(l, out);
    const struct resp_value *rows = has_keyspaces
                                        ? link_call_checked(l, COMMAND_WORDS("SHARD", "LIST"))
                                        : NULL;
    bool ok = rows != NULL && rows->kind == VALUE_ARRAY;
    const struct resp_value *row = ok ? rows + 1 : NULL;
    for (uint32_t i = 0; ok && i < rows->n; i++, row += row->span)
        ok = add_shard_row_to_manifest(l, row, out);
    ok = ok && covers_all_slots(l, out);
    if (!ok) manifest_free(out);
    return ok;
}

bool link_fetch_layout(struct cluster_link *l, struct mem *mem, struct manifest *out)
{
    /* KEYSPACE DROP may wait 10 seconds for an unreachable shard. */
    enum { RETRY_MS = 20000, PAUSE_MS = 100 };
    const struct retry retry = retry_begin(RETRY_MS, PAUSE_MS);

    while (!try_fetch_layout(l, mem, out))
        if (!l->is_layout_changing || !retry_wait(&retry)) return false;
    return true;
}

int link_fetch_feature_level(struct cluster_link *link)
{
    const struct bytes info = value_text(link_call_checked(link, COMMAND_WORDS("INFO", "cluster")));

    return (int)min_u64(parse_number_or_zero(info_get(info, "cluster_feature_level")), INT16_MAX);
}
