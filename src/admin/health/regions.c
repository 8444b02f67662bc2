/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and writes the rows of regions.h. */
#include "admin/health/regions.h"

#include "admin/admin.h"
#include "admin/health/health.h"
#include "meta/record.h"

static const char *const loss_names[] = {
    [REGION_LOSS_NO_EFFECT] = "no-effect",
    [REGION_LOSS_FAILOVER] = "failover",
    [REGION_LOSS_RECENT_WRITES] = "loses-recent-writes",
    [REGION_LOSS_NEEDS_FORCE] = "needs-force",
    [REGION_LOSS_NEEDS_RECOVER] = "needs-recover",
    [REGION_LOSS_ALL_DATA] = "loses-all-data",
};

static bool has_row(const struct region_row *rows, uint32_t n, struct bytes name)
{
    for (uint32_t i = 0; i < n; i++)
        if (bytes_equal(rows[i].name, name)) return true;
    return false;
}

struct cluster_view {
    const struct server *s;
    const struct gather *g; /* May be NULL. */
};

static bool is_reachable(const struct cluster_view *view, struct server_id id)
{
    const struct gather_part *part = view->g == NULL ? NULL : gather_find_part(view->g, id);

    return part != NULL ? part->state == PART_RECEIVED : admin_is_server_up(view->s, id);
}

static enum replica_condition get_condition(const void *context, struct group_id group,
                                            struct server_id id)
{
    const struct cluster_view *view = context;

    if (!is_reachable(view, id)) return REPLICA_UNREACHABLE;
    if (view->g == NULL) return REPLICA_WORKING;
    const struct report_row *row = gather_find_row(gather_find_part(view->g, id), group);
    return row != NULL && health_write_blocking_problem(row).len > 0 ? REPLICA_IMPAIRED
                                                                     : REPLICA_WORKING;
}

/* Returns whether the region has servers, and all of them are unreachable. */
static bool is_region_down(const struct server *s, const struct gather *g, struct bytes region)
{
    bool has_server = false;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        if (!bytes_equal(meta_text_bytes(&s->meta.servers[i]->region), region)) continue;
        if (is_reachable(&(struct cluster_view){s, g}, s->meta.servers[i]->id)) return false;
        has_server = true;
    }
    return has_server;
}

uint32_t regions_build_rows(const struct server *s, const struct gather *g,
                            const struct meta_keyspace *k, struct region_row rows[REGION_ROWS_MAX])
{
    const struct meta *m = &s->meta;
    const struct cluster_view view = {s, g};
    const struct replica_conditions now = {get_condition, &view};
    struct bytes all[META_SERVERS_MAX];
    const uint32_t n_all = meta_list_regions(m, all);
    uint32_t n = 0;

    for (; k != NULL && n < k->policy.n_regions; n++)
        rows[n] = (struct region_row){.name = bytes_of_str(k->policy.regions[n].name),
                                      .wanted = k->policy.regions[n].count,
                                      .missing = meta_count_missing_in_region(m, k, n)};
    if (n == 0 && n_all == 1 && all[0].len == 0) return 0;
    for (uint32_t i = 0; i < n_all && n < REGION_ROWS_MAX; i++)
        if (!has_row(rows, n, all[i])) rows[n++] = (struct region_row){.name = all[i]};
    for (uint32_t i = 0; i < n; i++)
        rows[i].loss = meta_region_loss_impact(m, k, rows[i].name, &now);
    return n;
}

void regions_write_health_fields(const struct server *s, const struct gather *g,
                                 const struct meta_keyspace *k, struct reply *r)
{
    struct region_row rows[REGION_ROWS_MAX];
    const uint32_t n = regions_build_rows(s, g, k, rows);

    reply_bulk_str(r, "regions");
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++) {
        reply_map(r, 6);
        reply_map_field_bytes(r, "name", rows[i].name);
        reply_map_field_int(r, "replicas_wanted", rows[i].wanted);
        reply_map_field_int(r, "replicas_missing", rows[i].missing);
        reply_map_field_str(r, "if_lost", loss_names[rows[i].loss]);
        reply_map_field_str(r, "if_lost_normally",
                            loss_names[meta_region_loss_impact(&s->meta, k, rows[i].name, NULL)]);
        reply_map_field_int(r, "down", is_region_down(s, g, rows[i].name));
    }
    reply_map_field_int(r, "misplaced_shards",
                        k == NULL ? 0 : meta_count_misplaced_shards(&s->meta, k));
}
