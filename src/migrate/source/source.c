/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the connection to the source, and parses the source's replies to INFO and
 * CLIENT LIST. */
#include "migrate/source/source.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/glob/glob.h"
#include "base/text.h"
#include "base/utf8.h"
#include "host/os/allocation.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "migrate/source/cluster.h"

enum { LOOKUP_TIMEOUT_MS = 3000 };

/* ---- the connection ---- */

bool source_set_error(struct import_source *s, const char *what, struct bytes text)
{
    size_t len = (size_t)snprintf(s->error, sizeof s->error, "%s %.270s: %.200s",
                                  s->kind == SOURCE_SENTINEL ? "Sentinel" : "source", s->address,
                                  what);

    len += utf8_escape(&text, s->error + len, sizeof s->error - 1 - len);
    s->error[len] = 0;
    return false;
}

bool source_fail(struct import_source *s, const char *text)
{
    return source_set_error(s, "", bytes_of_str(text));
}

bool source_print_error(const struct import_source *s)
{
    print_note("%s", s->error);
    return false;
}

bool source_close_on_error(struct import_source *s)
{
    char text[2 * sizeof s->client.error];
    size_t len = 0;

    /* The client's errors suggest options such as --tls. For the source, the names of
     * those options start with --from. */
    for (const char *at = s->client.error; *at != 0 && len + 16 < sizeof text; at++) {
        text[len++] = *at;
        if (len < 3 || memcmp(text + len - 3, " --", 3) != 0) continue;
        const bool is_login = strncmp(at + 1, "user", 4) == 0 || strncmp(at + 1, "pass", 4) == 0;
        len += (size_t)snprintf(text + len, sizeof text - len, "from-%s",
                                is_login && s->kind == SOURCE_SENTINEL ? "sentinel-" : "");
    }
    s->is_denied = s->is_permanent = s->client.is_denied;
    source_close(s);
    return source_set_error(s, "", (struct bytes){(const uint8_t *)text, len});
}

bool source_open(struct import_source *s, const struct cli_target *target)
{
    return source_open_kind(s, target, SOURCE_DATA);
}

bool source_open_kind(struct import_source *s, const struct cli_target *target,
                      enum source_kind kind)
{
    const unsigned timeout_ms = kind == SOURCE_DATA ? CALL_TIMEOUT_MS : LOOKUP_TIMEOUT_MS;

    *s = (struct import_source){.kind = kind, .target = *target, .is_open = true};
    endpoint_format(&s->target.server, s->address);
    if (!resp_client_open(&s->client, &s->target.server, timeout_ms, s->target.credentials))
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
    enum { RETRY_PAUSE_MS = 50 };
    const struct retry retry = retry_begin(CALL_TIMEOUT_MS, RETRY_PAUSE_MS);
    const struct resp_value *reply;
    char what[64];

    if (!s->is_open) return NULL;
    /* The server closes the connection after the only temporary ERR, "max number of clients". */
    do {
        if (!resp_client_call(&s->client, n, args, &reply)) {
            source_close_on_error(s);
            return NULL;
        }
    } while (is_transient_error(reply) && !has_error_code(reply, "ERR") && !s->never_waits &&
             s->kind == SOURCE_DATA && retry_wait(&retry));
    if (reply->kind != VALUE_ERROR) return reply;
    s->is_permanent = !is_transient_or_full_error(reply);
    s->is_denied = has_error_code(reply, "NOAUTH") || has_error_code(reply, "NOPERM");
    snprintf(what, sizeof what, "%s failed: ", args[0]);
    if (has_error_code(reply, "NOAUTH") && s->kind == SOURCE_SENTINEL)
        source_fail(s, "the Sentinel requires a password (NOAUTH); see "
                       "--from-sentinel-password-file and --from-sentinel-user");
    else if (has_error_code(reply, "NOAUTH"))
        source_fail(s, "the server requires a password (NOAUTH); see "
                       "--from-password-file and --from-user");
    else
        source_set_error(s, what, reply->text);
    return NULL;
}

bool source_same_address(const struct endpoint *a, const struct endpoint *b)
{
    return a->port == b->port && strcmp(a->host, b->host) == 0;
}

bool source_add_address(struct address_list *list, const struct endpoint *address)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (source_same_address(&list->at[i], address)) return true;
    if (list->n == LINK_SERVERS_MAX) return false;
    list->at[list->n++] = *address;
    return true;
}

/* ---- INFO ---- */

static void check_redis_version(struct bytes version, struct source_info *out)
{
    struct bytes rest = version;
    const uint64_t major = parse_number_or_zero(next_token(&rest, '.'));

    if (major == 6 && parse_number_or_zero(next_token(&rest, '.')) < 2)
        out->psync_obstacle = "an import with PSYNC requires at least Redis 6.2";
    if (major >= 6) return;
    snprintf(out->unsupported_reason, sizeof out->unsupported_reason,
             "version %.*s is too old: --from requires at least Redis 6.0; run SAVE "
             "there, and import the file",
             BYTES_ARGS(version));
}

/* Parses a replica's line, such as "ip=10.0.0.2,port=6379,state=online,offset=14,lag=0". */
static void parse_replica(struct bytes line, struct source_info *out)
{
    struct endpoint address = {0};
    bool is_online = false;

    while (line.len > 0) {
        struct bytes value = next_token(&line, ',');
        const struct bytes name = next_token(&value, '=');
        if (bytes_equal_str(name, "ip")) copy_to_str(address.host, sizeof address.host, value);
        if (bytes_equal_str(name, "port")) address.port = (uint16_t)parse_number_or_zero(value);
        if (bytes_equal_str(name, "state")) is_online = bytes_equal_str(value, "online");
    }
    out->has_replicas |= address.port != 0;
    if (address.port != 0 && is_online && out->n_online_replicas < SOURCE_REPLICAS_MAX)
        out->online_replicas[out->n_online_replicas++] = address;
}

static void parse_info(struct bytes text, struct source_info *out)
{
    struct bytes name, value, valkey_version = info_get(text, "valkey_version");

    *out = (struct source_info){
        .is_cluster = info_equals(text, "cluster_enabled", "1"),
        .is_replica = info_find(text, "role", &value) && !bytes_equal_str(value, "master"),
        .is_read_only = info_equals(text, "slave_read_only", "1"),
        .master.port = (uint16_t)parse_number_or_zero(info_get(text, "master_port")),
        .offset = parse_number_or_zero(info_get(text, "master_repl_offset")),
        .previous_id_end_offset = parse_number_or_zero(info_get(text, "second_repl_offset")),
        .was_never_replica = info_equals(text, "total_net_repl_input_bytes", "0"),
        .is_linked = info_equals(text, "master_link_status", "up"),
        .is_loading = info_equals(text, "loading", "1"),
        .awaits_failover = info_equals(text, "master_failover_state", "waiting-for-sync"),
        .has_valkey_format = parse_number_or_zero(next_token(&valkey_version, '.')) >= 9};
    out->is_shutting_down = info_find(text, "shutdown_in_milliseconds", &value);
    /* INFO has this field only with min-replicas-to-write. */
    out->counts_replicas = !out->is_replica && info_find(text, "min_slaves_good_slaves", &value);
    copy_to_str(out->master.host, sizeof out->master.host, info_get(text, "master_host"));
    copy_to_str(out->run_id, sizeof out->run_id, info_get(text, "run_id"));
    copy_to_str(out->replication_id, sizeof out->replication_id, info_get(text, "master_replid"));
    copy_to_str(out->previous_replication_id, sizeof out->previous_replication_id,
                info_get(text, "master_replid2"));
    while (info_next_field(&text, &name, &value)) {
        if (glob_match(BYTES_OF("slave[0-9]*"), name)) parse_replica(value, out);
        if (bytes_equal_str(name, "redis_version")) check_redis_version(value, out);
        if (bytes_equal_str(name, "module"))
            out->has_redisjson |= bytes_start_with(value, "name=ReJSON,");
        if (bytes_equal_str(name, "sennit_version"))
            snprintf(out->unsupported_reason, sizeof out->unsupported_reason,
                     "this is a sennit server; --from names Redis, and --server names sennit");
    }
}

bool source_read_info(struct import_source *s, struct source_info *out)
{
    const struct resp_value *reply = SOURCE_CALL(s, "INFO");
    const struct bytes text = value_text(reply);
    struct bytes value;

    if (reply == NULL) return false;
    parse_info(text, out);
    if (out->replication_id[0] == 0) out->psync_obstacle = "INFO has no replication id";
    if (info_find(text, "sentinel_masters", &value))
        return source_fail(s, "this is a Sentinel; add --from-sentinel NAME");
    return info_find(text, "redis_version", &value) || out->replication_id[0] != 0 ||
           out->unsupported_reason[0] != 0 ||
           source_fail(s, "INFO has no redis_version; --from must name a Redis or "
                          "Valkey server, and not a proxy");
}

bool source_check_importable(struct import_source *s, struct source_info *out)
{
    return source_read_info(s, out) &&
           (out->unsupported_reason[0] == 0 || source_fail(s, out->unsupported_reason));
}

/* ---- Redis Cluster ---- */

static bool read_cluster_masters(struct import_source *s, struct source_master *masters,
                                 uint32_t *n)
{
    if (!redis_cluster_read_masters(s, masters, n, NULL)) return false;
    for (uint32_t i = 0; i < *n; i++)
        if (masters[i].is_source) return true;
    return source_fail(s, "this node of a Redis Cluster has no hash slots; give "
                          "--from a master that has some, or add --all-masters");
}

struct source_master *source_list_masters(struct import_source *s, const struct source_info *info,
                                          uint32_t *n)
{
    struct source_master *masters = calloc_or_exit(info->is_cluster ? SOURCE_MASTERS_MAX : 1,
                                                   sizeof *masters);

    *n = 0;
    if (!info->is_cluster)
        masters[(*n)++] = (struct source_master){
            .address = s->target.server, .is_source = true, .position_name = "redis"};
    if (!info->is_cluster || read_cluster_masters(s, masters, n)) return masters;
    free(masters);
    return NULL;
}

bool source_find_own_master(struct import_source *s, const struct source_info *info,
                            struct source_master *own, uint64_t *layout)
{
    uint32_t n;
    struct source_master *masters = source_list_masters(s, info, &n);

    if (masters == NULL) return false;
    for (uint32_t i = 0; i < n; i++)
        if (masters[i].is_source) *own = masters[i];
    *layout = redis_cluster_hash_layout(masters, n);
    free(masters);
    return true;
}

/* ---- CLIENT LIST ---- */

/* Returns the value of a field in one line of CLIENT LIST. */
static struct bytes client_list_field(struct bytes line, const char *name)
{
    while (line.len > 0) {
        struct bytes field = next_token(&line, ' ');
        if (bytes_equal_str(next_token(&field, '='), name)) return field;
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
            return source_fail(
                s, "Sentinel monitors this server, and would promote an old "
                   "replica after the switch; use --from-sentinel, or before --switch, run "
                   "SENTINEL REMOVE for this master on every Sentinel");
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
        return source_fail(s, "the server sent an unexpected reply");
    resp_client_take_reply(&s->client, &clients);

    bool ok = true;
    for (struct bytes text = value_text(clients.reply); ok && text.len > 0;) {
        const struct bytes line = next_token(&text, '\n');
        if (!bytes_equal_str(client_list_field(line, "name"), name)) continue;
        copy_to_str(id, sizeof id, client_list_field(line, "id"));
        ok = SOURCE_CALL(s, "CLIENT", "KILL", "ID", id, "SKIPME", "yes") != NULL;
    }
    owned_reply_free(&clients);
    return ok;
}
