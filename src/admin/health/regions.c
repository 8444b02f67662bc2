/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and writes the rows of regions.h. */
#include "admin/health/regions.h"

#include "base/json.h"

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

uint32_t regions_build_rows(const struct meta *m, const struct meta_keyspace *k,
                            struct region_row rows[REGION_ROWS_MAX])
{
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
        rows[i].loss = meta_region_loss_impact(m, k, rows[i].name);
    return n;
}

bool region_loss_is_survived(enum region_loss loss)
{
    return loss <= REGION_LOSS_RECENT_WRITES;
}

static uint32_t count_misplaced_shards(const struct meta *m, const struct meta_keyspace *k)
{
    return k == NULL ? 0 : meta_count_misplaced_shards(m, k);
}

void regions_write_health_fields(const struct meta *m, const struct meta_keyspace *k,
                                 struct reply *r)
{
    struct region_row rows[REGION_ROWS_MAX];
    const uint32_t n = regions_build_rows(m, k, rows);

    reply_bulk_str(r, "regions");
    reply_array(r, n);
    for (uint32_t i = 0; i < n; i++) {
        reply_map(r, 4);
        reply_bulk_str(r, "name");
        reply_bulk(r, rows[i].name);
        reply_map_field_int(r, "replicas_wanted", rows[i].wanted);
        reply_map_field_int(r, "replicas_missing", rows[i].missing);
        reply_map_field_str(r, "if_lost", loss_names[rows[i].loss]);
    }
    reply_map_field_int(r, "misplaced_shards", count_misplaced_shards(m, k));
}

void regions_put_json(const struct meta *m, const struct meta_keyspace *k, struct buf *out)
{
    struct region_row rows[REGION_ROWS_MAX];
    const uint32_t n = regions_build_rows(m, k, rows);

    json_open(out, "regions", '[');
    for (uint32_t i = 0; i < n; i++) {
        json_open(out, NULL, '{');
        json_add_text(out, "name", rows[i].name);
        json_add_uint(out, "replicas_wanted", rows[i].wanted);
        json_add_uint(out, "replicas_missing", rows[i].missing);
        json_add_str(out, "if_lost", loss_names[rows[i].loss]);
        json_close(out, '}');
    }
    json_close(out, ']');
    json_add_uint(out, "misplaced_shards", count_misplaced_shards(m, k));
}
