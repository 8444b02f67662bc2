/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the tables of servers, keyspaces and replicas. See cluster_tables.h. */
#include "cli/status/cluster_tables.h"

#include "libclient/hints.h"

/* ---- servers ---- */

/* Returns the commands per second between two snapshots, or an empty text if that is unknown. */
static const char *format_command_rate(const struct cluster_snapshot *snap,
                                       const struct cluster_snapshot *before,
                                       const struct snapshot_server *s, char text[UNIT_TEXT_MAX])
{
    const struct snapshot_server *earlier = cluster_snapshot_find_server(before, s->name);
    const int64_t now = server_info_number(s, "total_commands_processed"),
                  old = earlier == NULL ? -1
                                        : server_info_number(earlier, "total_commands_processed");

    if (old < 0 || now < old || snap->taken_at_ms <= before->taken_at_ms) return "";
    return format_human_rate(
        (double)(now - old) * 1000 / (double)(snap->taken_at_ms - before->taken_at_ms), text);
}

static struct bytes server_state_text(const struct diagnosis *d, const struct snapshot_server *s)
{
    if (s->connected)
        return s->has_hung_disk ? BYTES_OF("disk-hung") : row_get_text(s->row, "state");
    if (diagnosis_find(d, PROBLEM_tls_failure, s->name) != NULL) return BYTES_OF("tls-error");
    if (diagnosis_find(d, PROBLEM_server_empty, s->name) != NULL) return BYTES_OF("empty");
    return s->info.reply != NULL ? BYTES_OF("partitioned") : BYTES_OF("unreachable");
}

static const char *format_seconds(uint64_t seconds, char text[UNIT_TEXT_MAX])
{
    return format_human_duration(seconds * 1000, text);
}

static void add_server_row(struct cell_table *t, const struct cluster_snapshot *snap,
                           const struct cluster_snapshot *before, const struct snapshot_server *s)
{
    const bool is_active = row_is(s->row, "state", "active");
    char text[UNIT_TEXT_MAX];

    cell_text(t, "SERVER", 0, s->name);
    cell_text(t, "ADDRESS", 0, s->address);
    cell_text(t, "STATE", ERROR_IF(!s->connected || s->has_hung_disk) | WARN_IF(!is_active),
              server_state_text(&snap->diagnosis, s));
    cell_text(t, "REGION", 0, row_get_text(s->row, "region"));
    cell_text(t, "ZONE", 0, row_get_text(s->row, "zone"));
    cell_number(t, "REPLICAS", COLUMN_OPTIONAL, row_get_integer(s->row, "replicas"));
    cell_number(t, "LEADS", 0, s->n_led_shards);
    cell_number(t, "TO MOVE", CELL_WARNING, is_active ? -1 : row_get_integer(s->row, "to-go"));
    cell_number(t, "LEVEL", COLUMN_OPTIONAL, unless_zero(row_get_integer(s->row, "level")));
    cell_number(t, "CLIENTS", 0, server_info_number(s, "connected_clients"));
    cell_printf(t, "COMMANDS", COLUMN_NUMBER, "%s", format_command_rate(snap, before, s, text));
    cell_with_unit(t, "MEMORY", 0, server_info_number(s, "used_memory"), format_human_size);
    cell_with_unit(t, "UPTIME", COLUMN_OPTIONAL, server_info_number(s, "uptime_in_seconds"),
                   format_seconds);
    cell_with_unit(t, "LOG", COLUMN_OPTIONAL, server_info_number(s, "wal_retention_seconds"),
                   format_seconds);
    cell_number(t, "LOCKS", COLUMN_OPTIONAL, unless_zero(server_info_number(s, "locks_held")));
    cell_number(t, "WAITING", COLUMN_OPTIONAL, unless_zero(server_info_number(s, "locks_waiting")));
    cell_number(t, "IN DOUBT", CELL_WARNING,
                unless_zero(server_info_number(s, "transactions_in_doubt")));
    cell_number(t, "ROLLBACK", CELL_WARNING, unless_zero(server_info_number(s, "rollback_files")));
}

/* Lists the servers that are connected to the cluster but that the CLI cannot reach. Only
 * their load figures are missing, because the queried server reports their replicas. */
static void print_servers_without_info(FILE *out, const struct cluster_snapshot *snap)
{
    char text[STATUS_TEXT_MAX];
    const char *access_error = "";
    size_t len = 0;

    for (uint32_t i = 0; i < snap->n_servers && len < sizeof text; i++) {
        const struct snapshot_server *s = &snap->servers[i];
        if (!s->connected || s->info.reply != NULL) continue;
        if (access_error[0] == 0) access_error = s->access_error;
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%.*s",
                                len > 0 ? ", "
                                : access_error[0] != 0
                                    ? "no load figures for "
                                    : "no load figures, because the client address is "
                                      "unreachable from here or needs a password: ",
                                BYTES_ARGS(s->name));
    }
    if (len == 0) return;
    if (access_error[0] != 0 && len < sizeof text)
        snprintf(text + len, sizeof text - len, ": %s", access_error);
    fputs("  ", out);
    print_wrapped(out, terminal_width(), 2, text);
    fputc('\n', out);
    hints_print(out, access_error);
}

void server_table_print(struct screen *screen, const struct cluster_snapshot *snap,
                        const struct cluster_snapshot *before)
{
    struct cell_table t = cell_table_new(1);

    for (uint32_t i = 0; i < snap->n_servers; i++)
        add_server_row(&t, snap, before, &snap->servers[i]);
    cell_table_finish(&t, "\n", screen);
    print_servers_without_info(screen->out, snap);
}

/* ---- keyspaces ---- */

/* The cells are empty if `health` is NULL, because version 0.1.0 has no KEYSPACE HEALTH. */
static void add_health_cells(struct cell_table *t, const struct resp_value *health, bool is_mirror)
{
    const int64_t failures_left = row_get_integer(health, "failures_left");
    const bool is_readable = row_get_integer(health, "readable") == 1,
               is_writable = row_get_integer(health, "writable") == 1;
    const char *no = health == NULL ? "" : "no";

    cell_printf(t, "READS", ERROR_IF(!is_readable), "%s", is_readable ? "yes" : no);
    cell_printf(t, "WRITES", ERROR_IF(!is_writable), "%s", is_writable && !is_mirror ? "yes" : no);
    cell_number(t, "MAY FAIL",
                WARN_IF(failures_left == 0 && row_get_integer(health, "failures_most") > 0),
                failures_left);
}

static void add_keyspace_row(struct cell_table *t, const struct cluster_snapshot *snap,
                             const struct resp_value *info)
{
    const struct bytes name = row_get_text(info, "name");
    const bool primary = row_is(info, "mode", "primary"), multi = row_is(info, "mode", "multi");
    const bool is_mirror = !row_is(info, "mirror", ""), is_active = row_is(info, "state", "active");

    cell_text(t, "KEYSPACE", 0, name);
    add_health_cells(t, cluster_snapshot_health_row(snap, name), is_mirror);
    cell_text(t, "MODE", 0, row_get_text(info, "mode"));
    cell_text(t, "ACK", 0,
              primary ? row_get_text(info, "ack")
                      : bytes_of_str(multi ? "one server" : "majority"));
    cell_text(t, "DURABILITY", COLUMN_OPTIONAL,
              primary || multi ? row_get_text(info, "durability") : BYTES_OF("fsync"));
    cell_text(t, "FAILOVER", COLUMN_OPTIONAL, row_get_text(info, "failover"));
    cell_text(t, "READ", COLUMN_OPTIONAL,
              row_is(info, "mode", "paxos") ? BYTES_OF("linearizable")
                                            : row_get_text(info, "read"));
    cell_with_unit(t, "MAXLAG", COLUMN_OPTIONAL, unless_zero(row_get_integer(info, "maxlag")),
                   format_human_duration);
    cell_text(t, "REPLICAS", COLUMN_NUMBER | COLUMN_OPTIONAL, row_get_text(info, "replicas"));
    cell_number(t, "LEARNERS", COLUMN_OPTIONAL, unless_zero(row_get_integer(info, "learners")));
    cell_number(t, "SHARDS", COLUMN_OPTIONAL, row_get_integer(info, "shards"));
    cell_text(t, "CONFLICT", COLUMN_OPTIONAL, row_get_text(info, "conflict"));
    cell_with_unit(
        t, "CONFLICTS", 0,
        multi ? sum_conflicts_and_tombstones(snap->shards.reply, name).conflicts_last_minute : -1,
        format_per_minute);
    cell_number(t, "PENDING SHARDS", CELL_WARNING, unless_zero(row_get_integer(info, "unsettled")));
    cell_text(t, "STATE", WARN_IF(!is_active),
              is_active ? bytes_of_str(is_mirror ? "mirror (read-only)" : "")
                        : row_get_text(info, "state"));
}

void keyspace_table_print(struct screen *screen, const struct cluster_snapshot *snap)
{
    struct cell_table t = cell_table_new(1);

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        add_keyspace_row(&t, snap, snap->keyspace_infos[i].reply);
    cell_table_finish(&t, "\n", screen);
}

/* ---- replicas ---- */

static bool has_uncertain_role(const struct resp_value *row)
{
    return row_is(row, "role", "candidate") || row_is(row, "role", "unknown");
}

bool has_notable_backlog(const struct cluster_snapshot *snap)
{
    for (uint32_t i = 0; i < snap->sites.n; i++) {
        const struct site_backlog *p = &snap->sites.pairs[i];
        const struct snapshot_server *to = cluster_snapshot_find_server(snap, p->to);
        if (to == NULL || to->has_hung_disk) continue;
        if (to->connected ? p->lag_ms >= THRESHOLD_replica_lag_ms : to->info.reply != NULL)
            return true;
    }
    return false;
}

static void add_replica_row(struct cell_table *t, const struct cluster_snapshot *snap,
                            const struct resp_value *row)
{
    const struct snapshot_server *s = cluster_snapshot_find_server(snap, row_get_text(row, "name"));
    const bool is_unreachable = s != NULL && !s->connected;
    const bool is_leaderless = row_is(row, "role", "site") || row_is(row, "role", "acceptor");
    const int64_t lag = row_get_integer(row, "lag");

    cell_number(t, "SHARD", 0, row_get_integer(row, "shard"));
    cell_text(t, "SERVER", 0, row_get_text(row, "name"));
    cell_text(t, "KEYSPACE", 0, row_get_text(row, "keyspace"));
    cell_text(t, "SLOTS", COLUMN_OPTIONAL, row_get_text(row, "slots"));
    cell_text(t, "ROLE", WARN_IF(has_uncertain_role(row)),
              is_unreachable  ? BYTES_OF("unreachable")
              : is_leaderless ? BYTES_OF("replica")
                              : row_get_text(row, "role"));
    cell_number(t, "EPOCH", COLUMN_OPTIONAL, unless_zero(row_get_integer(row, "epoch")));
    cell_number(t, "TERM", COLUMN_OPTIONAL, unless_zero(row_get_integer(row, "term")));
    cell_number(t, "APPLIED", 0, row_get_integer(row, "applied"));
    cell_number(t, "LAG", WARN_IF(lag >= THRESHOLD_replica_lag_entries), lag);
    cell_with_unit(t, "KEYS", 0, row_get_integer(row, "keys"), format_human_count);
    cell_text(t, "PROBLEM", CELL_ERROR,
              is_unreachable ? BYTES_OF("") : row_get_text(row, "trouble"));
}

void replica_table_print(struct screen *screen, const struct cluster_snapshot *snap)
{
    struct cell_table t = cell_table_new(2);

    FOR_EACH_ROW (row, snap->shards.reply)
        add_replica_row(&t, snap, row);
    cell_table_finish(&t, "\n", screen);
}
