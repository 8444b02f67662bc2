/* SPDX-License-Identifier: Apache-2.0 */
/* Implements switch_steps.h. */
#include "migrate/switch/switch_steps.h"

#include <stdio.h>
#include <stdlib.h>

#include "host/os/allocation.h"
#include "libclient/reply_text.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/apply/scan_position.h"
#include "migrate/source/cluster.h"
#include "migrate/source/locator.h"

#define CONNECTION_NAME "sennit-switch"
#define PAUSE_MS "30000"
#define TEN_YEARS_MS "315360000000"

static bool check_apply_result(const struct switch_master *m, enum apply_result result)
{
    if (result != APPLY_OK) print_problem("%s", apply_error(m->applier));
    return result == APPLY_OK;
}

/* ---- connecting ---- */

static bool open_master(struct switch_session *s, const struct source_master *found)
{
    const struct cli_target target = {found->address, s->options->source.credentials, NULL};
    struct switch_master *m = &s->masters[s->n_masters++];

    m->listed = *found;
    if (!source_open(&m->source, &target)) return source_print_error(&m->source);
    m->applier = apply_open(s->options, found->position_name, NULL);
    if (m->applier == NULL || !check_apply_result(m, apply_read_position(m->applier, &m->position)))
        return false;
    s->is_scanned |= position_is_scan(&m->position);
    s->is_fenced = source_fence_old_connections(&m->source, CONNECTION_NAME);
    const bool needs_fence = !s->is_scanned && m->position.phase >= APPLY_PHASE_FOLLOWING;
    return s->is_fenced || (m->source.is_permanent && !needs_fence) ||
           source_print_error(&m->source);
}

/* Parses a line of CLUSTER NODES: "ID HOST:PORT@BUS-PORT FLAGS MASTER PING PONG EPOCH LINK SLOTS".
 * Returns whether the node has an address and no hash slots. */
static bool parse_other_node(struct bytes line, struct endpoint *out)
{
    char text[1024], address[CONFIG_ENDPOINT_TEXT_MAX], flags[128], slots[2];

    snprintf(text, sizeof text, "%.*s", BYTES_ARGS(line));
    if (sscanf(text, "%*s %255[^@]%*s %127s %*s %*s %*s %*s %*s %1s", address, flags, slots) != 2 ||
        strstr(flags, "handshake") != NULL)
        return false;
    const char *colon = strrchr(address, ':');
    if (colon == NULL) return false;
    snprintf(out->host, sizeof out->host, "%.*s", (int)(colon - address), address);
    out->port = (uint16_t)strtoul(colon + 1, NULL, 10);
    return out->host[0] != 0 && out->port != 0;
}

/* Connects to the nodes of a Redis Cluster that have no hash slots. */
static bool open_other_nodes(struct switch_session *s)
{
    const struct resp_value *reply = SOURCE_CALL(&s->masters->source, "CLUSTER", "NODES");

    if (reply == NULL) return source_print_error(&s->masters->source);
    for (struct bytes text = value_text(reply); text.len > 0;) {
        struct cli_target target = {.credentials = s->options->source.credentials};
        if (!parse_other_node(next_token(&text, '\n'), &target.server)) continue;
        s->other_nodes = realloc_or_exit(s->other_nodes,
                                         (s->n_other_nodes + 1) * sizeof *s->other_nodes);
        struct import_source *node = &s->other_nodes[s->n_other_nodes++];
        if (!source_open(node, &target) || !source_fence_old_connections(node, CONNECTION_NAME))
            source_close(node);
    }
    return true;
}

bool switch_open(struct switch_session *s, const struct import_options *options)
{
    struct source_master *found = NULL;
    struct import_source source;
    struct source_info info;
    uint32_t n;

    *s = (struct switch_session){.options = options};
    if (source_connect(&source, options) && source_check_importable(&source, &info))
        found = source_list_masters(&source, &info, &n);
    source_close(&source);
    if (found == NULL) return source_print_error(&source);
    s->is_cluster = info.is_cluster;
    s->masters = calloc_or_exit(n, sizeof *s->masters);

    bool ok = link_open(&s->link, &options->target, CALL_TIMEOUT_MS);
    if (!ok) print_problem("%s", s->link.error);
    link_close(&s->link);
    for (uint32_t i = 0; ok && i < n; i++)
        ok = open_master(s, &found[i]);
    free(found);
    return ok && (!s->is_cluster || s->is_scanned || open_other_nodes(s)) &&
           switch_read_master_info(s) && switch_read_positions(s);
}

void switch_close(struct switch_session *s)
{
    for (uint32_t i = 0; i < s->n_masters; i++) {
        source_close(&s->masters[i].source);
        apply_close(s->masters[i].applier);
    }
    for (uint32_t i = 0; i < s->n_other_nodes; i++)
        source_close(&s->other_nodes[i]);
    free(s->other_nodes);
    free(s->masters);
}

/* ---- reading the state ---- */

bool switch_read_master_info(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (!source_read_info(&m->source, &m->info)) return source_print_error(&m->source);
    return true;
}

bool switch_check_slots(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; s->is_cluster && m < s->masters + s->n_masters; m++)
        if (!redis_cluster_check_slots(&m->source, &m->listed, true))
            return source_print_error(&m->source);
    return true;
}

bool switch_read_positions(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (!check_apply_result(m, apply_read_position(m->applier, &m->position))) return false;
    return true;
}

const struct switch_master *switch_find_lagging_master(const struct switch_session *s)
{
    for (const struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (m->position.phase < APPLY_PHASE_FOLLOWING ||
            strcmp(m->position.replication_id, m->info.replication_id) != 0 ||
            m->position.offset < m->info.offset)
            return m;
    return NULL;
}

bool switch_is_replica_of_sennit(const struct switch_session *s, const struct switch_master *m)
{
    const struct endpoint *master = &m->info.master;

    if (s->is_cluster || !m->info.is_replica) return false;
    for (uint32_t i = 0; i < s->link.n_servers; i++)
        if (source_same_address(master, &s->link.servers[i])) return true;
    return master->port == 0;
}

bool switch_check_nodes(const struct switch_session *s)
{
    for (uint32_t i = 0; i < s->n_other_nodes; i++) {
        if (s->other_nodes[i].is_open) continue;
        source_print_error(&s->other_nodes[i]);
        return print_failure(
            "this node of the Redis Cluster could accept writes after the switch; start "
            "the node, or remove it with CLUSTER FORGET");
    }
    return true;
}

bool switch_check_sennit(struct switch_session *s)
{
    return check_apply_result(s->masters, apply_check_ready(s->masters->applier)) &&
           switch_check_no_lost_writes(s, s->n_masters);
}

bool switch_check_no_lost_writes(struct switch_session *s, uint32_t n_masters)
{
    for (struct switch_master *m = s->masters; m < s->masters + n_masters; m++) {
        bool is_lost;
        if (!check_apply_result(m, apply_check_lost_writes(m->applier, &is_lost))) return false;
        if (!is_lost) continue;
        return print_failure(
            "a forced failover of sennit may have lost writes of %s; wait until the "
            "import with --follow has loaded a new snapshot",
            m->source.address);
    }
    return true;
}

bool switch_check_begun(struct switch_session *s)
{
    return check_apply_result(s->masters,
                              apply_check_switch_begun(s->masters->applier, &s->has_begun));
}

/* ---- changing the source ---- */

/* Returns the address for REPLICAOF. The link lists the address of --server first, so the
 * search runs backwards, to prefer an address that a server announces. */
static struct endpoint choose_replicaof_address(const struct switch_session *s)
{
    const bool is_local = endpoint_is_loopback(&s->masters->source.target.server);

    for (uint32_t i = s->link.n_servers; i-- > 0;) {
        const struct endpoint *e = &s->link.servers[i];
        if (e->port != 0 && (is_local || !endpoint_is_loopback(e))) return *e;
    }
    /* On the source's machine, sennit's loopback address could belong to another Redis,
     * whose data would then replace the source's data. Nothing listens on port 0. */
    return (struct endpoint){.host = "127.0.0.1", .port = 0};
}

static bool send_client_pause(struct switch_session *s, const char *ms)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (SOURCE_CALL(&m->source, "CLIENT", "PAUSE", ms, "WRITE") == NULL)
            return source_print_error(&m->source);
    return true;
}

bool switch_pause_writers(struct switch_session *s)
{
    return send_client_pause(s, PAUSE_MS);
}

bool switch_unpause_writers(struct switch_session *s)
{
    bool ok = true;

    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        if (SOURCE_CALL(&m->source, "CLIENT", "UNPAUSE") != NULL) continue;
        if (s->is_cluster) {
            ok = source_print_error(&m->source);
            continue;
        }
        struct import_source reconnected;
        if (!source_open(&reconnected, &m->source.target) ||
            SOURCE_CALL(&reconnected, "CLIENT", "UNPAUSE") == NULL)
            ok = source_print_error(&reconnected);
        source_close(&reconnected);
    }
    return ok;
}

/* A paused replica applies no writes, so the replicas are paused only after their masters. */
static bool freeze_cluster(struct switch_session *s)
{
    bool ok = send_client_pause(s, TEN_YEARS_MS);

    for (uint32_t i = 0; i < s->n_other_nodes; i++)
        if (SOURCE_CALL(&s->other_nodes[i], "CLIENT", "PAUSE", TEN_YEARS_MS, "WRITE") == NULL)
            ok = source_print_error(&s->other_nodes[i]);
    return ok;
}

/* An unreachable replica must not keep the masters frozen. */
static bool unfreeze_cluster(struct switch_session *s)
{
    for (uint32_t i = 0; i < s->n_other_nodes; i++)
        if (SOURCE_CALL(&s->other_nodes[i], "CLIENT", "UNPAUSE") == NULL)
            print_warning("%s; if that node is running, run CLIENT UNPAUSE there",
                          s->other_nodes[i].error);
    return switch_unpause_writers(s);
}

bool switch_send_replicaof(struct switch_session *s)
{
    const struct endpoint address = choose_replicaof_address(s);
    char port[8];

    snprintf(port, sizeof port, "%u", (unsigned)address.port);
    return SOURCE_CALL(&s->masters->source, "REPLICAOF", address.host, port) != NULL;
}

bool switch_freeze_masters(struct switch_session *s)
{
    if (s->is_cluster) return freeze_cluster(s);
    return switch_send_replicaof(s) || source_print_error(&s->masters->source);
}

bool switch_unfreeze_masters(struct switch_session *s)
{
    struct switch_master *m = s->masters;

    if (s->is_cluster) return s->is_scanned || unfreeze_cluster(s);
    const bool ok = m->source.is_open && switch_read_master_info(s) &&
                    (!m->info.is_replica ||
                     SOURCE_CALL(&m->source, "REPLICAOF", "NO", "ONE") != NULL ||
                     source_print_error(&m->source));
    return (s->is_scanned || switch_unpause_writers(s)) && ok;
}

/* ---- changing sennit; all masters share the same keyspaces ---- */

bool switch_promote_sennit(struct switch_session *s)
{
    return check_apply_result(s->masters, apply_promote_keyspaces(s->masters->applier));
}

bool switch_demote_sennit(struct switch_session *s)
{
    return check_apply_result(s->masters, apply_demote_keyspaces(s->masters->applier));
}

bool switch_forget(struct switch_session *s)
{
    return check_apply_result(s->masters, apply_record_switch(s->masters->applier, false));
}

bool switch_check_client_writes(struct switch_session *s, bool *written)
{
    return check_apply_result(s->masters, apply_check_client_writes(s->masters->applier, written));
}
