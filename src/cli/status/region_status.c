/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the table of region failures, and finds the problems that concern regions. */
#include "cli/status/region_status.h"

#include "host/os/memory.h"

/* Returns the rows of a keyspace's regions, or NULL if there are none. */
static const struct resp_value *keyspace_region_rows(const struct cluster_snapshot *snap,
                                                     struct bytes keyspace)
{
    const struct resp_value *health = cluster_snapshot_health_row(snap, keyspace);
    const struct resp_value *rows = health == NULL ? NULL : value_map_get(health, "regions");

    return rows != NULL && rows->kind == VALUE_ARRAY && rows->n > 0 ? rows : NULL;
}

static struct bytes region_display_name(const struct resp_value *region)
{
    const struct bytes name = row_get_text(region, "name");

    return name.len > 0 ? name : BYTES_OF("(no region)");
}

static bool has_loss_outcome(const struct resp_value *region, const char *outcome)
{
    return outcome != NULL && bytes_equal(row_get_text(region, "if_lost"), bytes_of_str(outcome));
}

/* Returns whether the region has the majority of the meta shard while all servers are up. */
static bool has_meta_majority(const struct resp_value *region)
{
    const char *field = value_map_get(region, "if_lost_normally") != NULL ? "if_lost_normally"
                                                                          : "if_lost";

    return bytes_equal(row_get_text(region, field), BYTES_OF("needs-recover"));
}

/* ---- problems ---- */

static void add_keyspace_region_problems(struct cluster_snapshot *snap, struct bytes keyspace)
{
    const struct resp_value *rows = keyspace_region_rows(snap, keyspace);
    const int64_t misplaced = row_get_integer(cluster_snapshot_health_row(snap, keyspace),
                                              "misplaced_shards");

    for (uint32_t i = 0; rows != NULL && i < rows->n; i++) {
        const struct resp_value *region = value_array_at(rows, i);
        const struct bytes name = region_display_name(region);
        if (row_get_integer(region, "replicas_missing") <= 0) continue;
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "keyspace %.*s lacks %lld of its %lld replicas in region %.*s; add "
            "servers to that region, or change REGIONS",
            (int)keyspace.len, (const char *)keyspace.at,
            (long long)row_get_integer(region, "replicas_missing"),
            (long long)row_get_integer(region, "replicas_wanted"), (int)name.len,
            (const char *)name.at);
    }
    if (misplaced > 0)
        cluster_snapshot_add_problem(
            snap, STYLE_WARNING,
            "keyspace %.*s still has replicas of %lld shard%s in regions that "
            "REGIONS does not list",
            (int)keyspace.len, (const char *)keyspace.at, (long long)misplaced,
            misplaced == 1 ? "" : "s");
}

void add_region_problems(struct cluster_snapshot *snap)
{
    const struct resp_value *meta = keyspace_region_rows(snap, BYTES_OF("(meta)"));

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        add_keyspace_region_problems(snap, row_get_text(snap->keyspace_infos[i].reply, "name"));
    for (uint32_t i = 0; meta != NULL && meta->n > 1 && i < meta->n; i++) {
        const struct bytes name = region_display_name(value_array_at(meta, i));
        if (!has_meta_majority(value_array_at(meta, i))) continue;
        cluster_snapshot_add_problem(snap, STYLE_WARNING,
                                     "region %.*s has the majority of the cluster metadata, so no "
                                     "keyspace can fail over if that region is lost; %s",
                                     (int)name.len, (const char *)name.at,
                                     meta->n == 2
                                         ? "add a server in a third region"
                                         : "the voters move once all regions are reachable");
    }
}

/* ---- the table ---- */

/* The columns after KEYSPACE and REGIONS. Each column lists the regions whose loss would result in
 * `outcome` or `other_outcome`. */
static const struct {
    const char *outcome, *other_outcome;
    enum text_style style;
} outcome_columns[] = {{"no-effect", "failover", STYLE_PLAIN},
                       {"loses-recent-writes", NULL, STYLE_PLAIN},
                       {"needs-force", NULL, STYLE_WARNING},
                       {"needs-recover", NULL, STYLE_WARNING},
                       {"loses-all-data", NULL, STYLE_WARNING}};

static bool is_down(const struct resp_value *region)
{
    return row_get_integer(region, "down") == 1;
}

static bool accepts_writes(const struct cluster_snapshot *snap, struct bytes keyspace)
{
    return row_get_integer(cluster_snapshot_health_row(snap, keyspace), "level") !=
           HEALTH_UNWRITABLE;
}

static void add_region_loss_row(struct text_table *table, struct bytes keyspace,
                                struct bytes option, const struct resp_value *rows,
                                bool is_writable)
{
    struct mem mem = memory_new_allocator(0);
    struct buf list = buf_new(&mem);

    text_table_add(table, keyspace, STYLE_PLAIN);
    text_table_add(table, option, STYLE_PLAIN);
    for (size_t column = 0; column < sizeof outcome_columns / sizeof *outcome_columns; column++) {
        list.len = 0;
        for (uint32_t i = 0; is_writable && i < rows->n; i++) {
            const struct resp_value *region = value_array_at(rows, i);
            if (is_down(region)) continue;
            if (!has_loss_outcome(region, outcome_columns[column].outcome) &&
                !has_loss_outcome(region, outcome_columns[column].other_outcome))
                continue;
            if (list.len > 0) buf_put_u8(&list, ',');
            buf_put(&list, region_display_name(region).at, region_display_name(region).len);
        }
        text_table_add(table, list.len > 0 ? buf_bytes(&list) : BYTES_OF(""),
                       outcome_columns[column].style);
    }
    text_table_add(table, bytes_of_str(is_writable ? "" : "already fails"), STYLE_ERROR);
    buf_free(&list);
}

void region_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct text_column columns[] = {
        {"KEYSPACE", COLUMN_TEXT},       {"REGIONS", COLUMN_TEXT},
        {"SURVIVES", COLUMN_TEXT},       {"LOSES RECENT WRITES", COLUMN_TEXT},
        {"NEEDS FORCE", COLUMN_TEXT},    {"NEEDS RECOVER", COLUMN_TEXT},
        {"LOSES ALL DATA", COLUMN_TEXT}, {"STATE", COLUMN_TEXT}};
    const struct resp_value *meta = keyspace_region_rows(snap, BYTES_OF("(meta)"));

    if (meta == NULL) return;
    struct text_table table = text_table_new(columns, sizeof columns / sizeof columns[0]);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct resp_value *info = snap->keyspace_infos[i].reply;
        const struct resp_value *rows = keyspace_region_rows(snap, row_get_text(info, "name"));
        if (rows != NULL)
            add_region_loss_row(&table, row_get_text(info, "name"), row_get_text(info, "regions"),
                                rows, accepts_writes(snap, row_get_text(info, "name")));
    }
    add_region_loss_row(&table, BYTES_OF("(meta)"), BYTES_OF(""), meta,
                        accepts_writes(snap, BYTES_OF("(meta)")));
    fputs(snap->n_connected < snap->n_servers
              ? "\n  If a region is lost in addition to the unreachable servers:\n"
              : "\n  If a region is lost:\n",
          out);
    (void)text_table_print(&table, out, coloured);
    text_table_free(&table);
}
