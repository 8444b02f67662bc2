/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the headline from its causes and their effects on the keyspaces. See headline.h. */
#include "admin/health/headline.h"

#include <string.h>

#include "admin/health/name_list.h"

enum { CAUSES_SHOWN = 2 };

/* ---- unreachable servers and regions ---- */

/* Returns whether all servers of a named region are unreachable. */
static bool is_region_down(const struct diagnosis *d, struct bytes region)
{
    for (uint32_t i = 0; i < d->n_servers; i++)
        if (d->servers[i].is_reachable && bytes_equal(d->servers[i].region, region)) return false;
    return region.len > 0;
}

static bool is_first_of_region(const struct diagnosis *d, uint32_t server)
{
    for (uint32_t i = 0; i < server; i++)
        if (bytes_equal(d->servers[i].region, d->servers[server].region)) return false;
    return true;
}

static bool is_meta_row(const struct health_row *row)
{
    return strcmp(row->name, HEALTH_META_NAME) == 0;
}

static bool has_majority(const struct diagnosis *d)
{
    for (uint32_t i = 0; i < d->n_keyspaces; i++)
        if (is_meta_row(&d->rows[i]))
            return d->rows[i].writable || strcmp(d->rows[i].cause, HEALTH_CAUSE_UNREACHABLE) != 0;
    return true;
}

/* Appends a text such as "regions eu and us", or nothing for an empty list. */
static void put_named_list(struct buf *out, const char *noun, const struct name_list *names)
{
    if (names->n == 0) return;
    buf_putf(out, "%s%s ", noun, names->n > 1 ? "s" : "");
    name_list_append(names, out);
}

/* Appends the unreachable regions and servers, if there are any. A server without a majority may
 * be the one that is partitioned, so it does not claim that the others are down. */
static void put_outage(const struct diagnosis *d, struct buf *out)
{
    struct name_list regions = {.n = 0}, servers = {.n = 0};
    bool are_running = true, are_empty = true;

    for (uint32_t i = 0; i < d->n_servers; i++) {
        const struct diagnosis_server *s = &d->servers[i];
        if (s->is_reachable) continue;
        are_running = are_running && s->has_info;
        are_empty = are_empty && diagnosis_find(d, PROBLEM_server_empty, s->name) != NULL;
        if (!is_region_down(d, s->region))
            name_list_add(&servers, s->name);
        else if (is_first_of_region(d, i))
            name_list_add(&regions, s->region);
    }
    if (regions.n + servers.n == 0) return;
    put_named_list(out, "region", &regions);
    if (regions.n > 0 && servers.n > 0) buf_putf(out, " and ");
    put_named_list(out, "server", &servers);
    buf_putf(out, regions.n + servers.n > 1 ? " are " : " is ");
    if (are_empty)
        buf_putf(out, "running without data");
    else if (!has_majority(d))
        buf_putf(out, "unreachable from %.*s", BYTES_ARGS(d->queried));
    else
        buf_putf(out, are_running ? "partitioned" : servers.n > 0 ? "unreachable" : "down");
}

/* ---- causes ---- */

/* Appends the distinct causes of the least healthy keyspaces. */
static void put_causes(const struct diagnosis *d, struct buf *out)
{
    const char *shown[CAUSES_SHOWN];
    const size_t start = out->len;
    uint32_t n = 0;

    for (uint32_t i = 0; i < d->n_keyspaces; i++) {
        const char *cause = d->rows[i].cause;
        bool is_new = cause[0] != 0;
        for (uint32_t k = 0; k < n; k++)
            is_new = is_new && strcmp(shown[k], cause) != 0;
        if (!is_new) continue;
        if (n == CAUSES_SHOWN) {
            buf_putf(out, ", among other problems");
            return;
        }
        shown[n++] = cause;
        if (out->len > start) buf_putf(out, ", and ");
        const size_t before = out->len;
        if (strcmp(cause, HEALTH_CAUSE_UNREACHABLE) == 0) put_outage(d, out);
        if (out->len == before) buf_putf(out, "%s", cause);
    }
}

/* Appends the jobs that have stopped or are failing, if there are any. */
static void put_failed_jobs(const struct diagnosis *d, struct buf *out)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < d->n_problems; i++) {
        const struct problem *p = &d->problems[i];
        if (p->is_error && strcmp(problem_types[p->code].subject, "job") == 0 && n++ == 0)
            buf_putf(out, "%.*s '%.*s'", BYTES_ARGS(p->kind), BYTES_ARGS(p->name));
    }
    if (n > 1) buf_putf(out, " and %u more job%s", n - 1, n > 2 ? "s" : "");
    if (n > 0) buf_putf(out, " %s not working", n > 1 ? "are" : "is");
}

/* ---- effects ---- */

#define CORRUPT_KEYS_FAIL " fail until you restore a backup or accept their loss"

enum effect_on_keyspace { UNAVAILABLE, READ_ONLY, CORRUPT_KEYS, AT_RISK, DEGRADED, UNAFFECTED };

static const struct {
    const char *before, *after_one, *after_several;
    const char *meta; /* The text if only the meta shard is affected in this way. */
} effect_texts[UNAFFECTED] = {
    [UNAVAILABLE] = {"reads and writes to ", " fail", " fail",
                     "the cluster metadata cannot be changed"},
    [READ_ONLY] = {"writes to ", " fail", " fail", "the cluster metadata cannot be changed"},
    [CORRUPT_KEYS] = {"some keys of ", CORRUPT_KEYS_FAIL, CORRUPT_KEYS_FAIL,
                      "a part of the cluster metadata cannot be read"},
    [AT_RISK] = {"", " cannot tolerate another failure", " cannot tolerate another failure",
                 "the cluster metadata cannot tolerate another failure"},
    [DEGRADED] = {"", " has fewer working replicas", " have fewer working replicas", NULL},
};

static enum effect_on_keyspace effect_of(const struct health_row *row)
{
    if (row->cause[0] == 0) return UNAFFECTED;
    if (!row->writable) return row->readable ? READ_ONLY : UNAVAILABLE;
    if (strcmp(row->cause, HEALTH_CAUSE_UNREPAIRABLE) == 0) return CORRUPT_KEYS;
    return row->level == HEALTH_AT_RISK && !health_is_limited_by_config(row) ? AT_RISK : DEGRADED;
}

/* Appends one clause for each effect. The meta shard is mentioned only if no keyspace is affected
 * as badly. */
static void put_effects(const struct diagnosis *d, struct buf *out)
{
    const size_t start = out->len;

    for (enum effect_on_keyspace effect = UNAVAILABLE; effect < UNAFFECTED; effect++) {
        struct name_list names = {.n = 0};
        bool has_meta = false;
        for (const struct health_row *row = d->rows; row < d->rows + d->n_keyspaces; row++) {
            if (effect_of(row) != effect) continue;
            has_meta |= is_meta_row(row);
            if (!is_meta_row(row)) name_list_add(&names, bytes_of_str(row->name));
        }
        if (names.n > 0) {
            buf_putf(out, "%s%s", out->len > start ? "; " : "", effect_texts[effect].before);
            name_list_append(&names, out);
            buf_putf(out, "%s",
                     names.n > 1 ? effect_texts[effect].after_several
                                 : effect_texts[effect].after_one);
        } else if (has_meta && out->len == start) {
            buf_putf(out, "%s",
                     effect == DEGRADED ? health_describe_writability(d->rows, d->n_keyspaces)
                                        : effect_texts[effect].meta);
        }
    }
}

void headline_append(const struct diagnosis *d, struct buf *out)
{
    const size_t start = out->len;
    bool is_writable = true, has_only_mirrors = true;

    put_causes(d, out);
    if (out->len > start) {
        buf_putf(out, ": ");
        put_effects(d, out);
        return;
    }
    for (uint32_t i = 0; i < d->n_keyspaces; i++) {
        is_writable = is_writable && d->rows[i].writable;
        has_only_mirrors = has_only_mirrors && (d->rows[i].is_mirror || is_meta_row(&d->rows[i]));
    }
    if (is_writable) put_outage(d, out);
    if (is_writable && out->len == start) put_failed_jobs(d, out);
    if (out->len > start)
        buf_putf(out, ", but %s",
                 has_only_mirrors ? "the data received so far is readable"
                                  : health_describe_writability(d->rows, d->n_keyspaces));
}
