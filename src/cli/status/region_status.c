/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the table of region failures, and finds the problems that concern regions. */
#include "cli/status/region_status.h"

#include "host/os/memory.h"

/* Returns the rows of a keyspace's regions, or NULL if there are none. */
static const struct value *regions_of(const struct cluster_snapshot *snap, struct bytes keyspace)
{
    const struct value *health = snapshot_health(snap, keyspace);
    const struct value *rows = health == NULL ? NULL : value_of(health, "regions");

    return rows != NULL && rows->kind == VALUE_ARRAY && rows->n > 0 ? rows : NULL;
}

static struct bytes name_of(const struct value *region)
{
    const struct bytes name = row_text(region, "name");

    return name.len > 0 ? name : BYTES_OF("(no region)");
}

static bool loss_is(const struct value *region, const char *loss)
{
    return loss != NULL && bytes_equal(row_text(region, "if_lost"), bytes_of_str(loss));
}

/* ---- problems ---- */

static void note_keyspace(struct cluster_snapshot *snap, struct bytes keyspace)
{
    const struct value *rows = regions_of(snap, keyspace);
    const int64_t misplaced = row_number(snapshot_health(snap, keyspace), "misplaced_shards");

    for (uint32_t i = 0; rows != NULL && i < rows->n; i++) {
        const struct value *region = value_at(rows, i);
        const struct bytes name = name_of(region);
        if (row_number(region, "replicas_missing") <= 0) continue;
        snapshot_note(snap, TONE_WARN,
                      "keyspace %.*s lacks %lld of its %lld replicas in region %.*s; add "
                      "servers to that region, or change REGIONS",
                      (int)keyspace.len, (const char *)keyspace.at,
                      (long long)row_number(region, "replicas_missing"),
                      (long long)row_number(region, "replicas_wanted"), (int)name.len,
                      (const char *)name.at);
    }
    if (misplaced > 0)
        snapshot_note(snap, TONE_WARN,
                      "keyspace %.*s still has replicas of %lld shard%s in regions that "
                      "REGIONS does not list",
                      (int)keyspace.len, (const char *)keyspace.at, (long long)misplaced,
                      misplaced == 1 ? "" : "s");
}

void regions_note(struct cluster_snapshot *snap)
{
    const struct value *meta = regions_of(snap, BYTES_OF("(meta)"));

    for (uint32_t i = 0; i < snap->n_keyspaces; i++)
        note_keyspace(snap, row_text(snap->infos[i].reply, "name"));
    for (uint32_t i = 0; meta != NULL && meta->n > 1 && i < meta->n; i++) {
        const struct bytes name = name_of(value_at(meta, i));
        if (!loss_is(value_at(meta, i), "needs-recover")) continue;
        snapshot_note(snap, TONE_WARN,
                      "region %.*s has the majority of the cluster metadata, so no "
                      "keyspace can fail over if that region is lost; %s",
                      (int)name.len, (const char *)name.at,
                      meta->n == 2 ? "add a server in a third region"
                                   : "the voters move once all regions are reachable");
    }
}

/* ---- the table ---- */

/* The columns after KEYSPACE and REGIONS. Each lists the regions whose loss has one of two
 * outcomes. */
static const struct {
    const char *loss, *also;
    enum grid_tone tone;
} outcomes[] = {{"no-effect", "failover", TONE_PLAIN},
                {"loses-recent-writes", NULL, TONE_PLAIN},
                {"needs-force", NULL, TONE_WARN},
                {"needs-recover", NULL, TONE_WARN},
                {"loses-all-data", NULL, TONE_WARN}};

static void put_keyspace(struct grid *g, struct bytes keyspace, struct bytes option,
                         const struct value *rows)
{
    struct mem mem = memory_new_allocator(0);
    struct buf list = buf_new(&mem);

    grid_put(g, keyspace, TONE_PLAIN);
    grid_put(g, option, TONE_PLAIN);
    for (size_t column = 0; column < sizeof outcomes / sizeof *outcomes; column++) {
        list.len = 0;
        for (uint32_t i = 0; i < rows->n; i++) {
            const struct value *region = value_at(rows, i);
            if (!loss_is(region, outcomes[column].loss) && !loss_is(region, outcomes[column].also))
                continue;
            if (list.len > 0) buf_put_u8(&list, ',');
            buf_put(&list, name_of(region).at, name_of(region).len);
        }
        grid_put(g, list.len > 0 ? buf_bytes(&list) : BYTES_OF(""), outcomes[column].tone);
    }
    buf_free(&list);
}

void region_table_print(FILE *out, const struct cluster_snapshot *snap, bool coloured)
{
    static const struct grid_column columns[] = {
        {"KEYSPACE", GRID_TEXT},      {"REGIONS", GRID_TEXT},
        {"SURVIVES", GRID_TEXT},      {"LOSES RECENT WRITES", GRID_TEXT},
        {"NEEDS FORCE", GRID_TEXT},   {"NEEDS RECOVER", GRID_TEXT},
        {"LOSES ALL DATA", GRID_TEXT}};
    const struct value *meta = regions_of(snap, BYTES_OF("(meta)"));

    if (meta == NULL) return;
    struct grid g = grid_new(columns, sizeof columns / sizeof columns[0]);
    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct value *info = snap->infos[i].reply;
        const struct value *rows = regions_of(snap, row_text(info, "name"));
        if (rows != NULL) put_keyspace(&g, row_text(info, "name"), row_text(info, "regions"), rows);
    }
    put_keyspace(&g, BYTES_OF("(meta)"), BYTES_OF(""), meta);
    fputs("\n  If a region is lost:\n", out);
    (void)grid_print(&g, out, coloured);
    grid_free(&g);
}
