/* SPDX-License-Identifier: Apache-2.0 */
/* Computes and prints the replication backlogs, tombstone counts and conflicts of MODE
 * multi keyspaces. */
#include "cli/status/multi_status.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "admin/health/threshold.h"
#include "base/minmax.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/output/json_print.h"

enum { PAIRS_SHOWN_MAX = 12, VALUE_SHOWN_BYTES = 40 };

/* ---- backlog between pairs of servers ---- */

static struct site_backlog *find_or_add_pair(struct site_backlogs *s, struct bytes from,
                                             struct bytes to)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (bytes_equal(s->pairs[i].from, from) && bytes_equal(s->pairs[i].to, to))
            return &s->pairs[i];
    s->pairs = realloc_or_exit(s->pairs, (s->n + 1) * sizeof *s->pairs);
    s->pairs[s->n] = (struct site_backlog){.from = from, .to = to};
    return &s->pairs[s->n++];
}

static void accumulate_backlog(struct site_backlog *p, const struct resp_value *send)
{
    const int64_t writes = row_get_integer(send, "writes");

    p->writes = writes < 0 || p->writes < 0 ? -1 : p->writes + writes;
    p->lag_ms = max_i64(p->lag_ms, row_get_integer(send, "behind-ms"));
    p->bytes_sent += max_i64(row_get_integer(send, "bytes"), 0);
}

void site_backlogs_collect(struct site_backlogs *s, const struct resp_value *shards,
                           struct bytes only_server)
{
    FOR_EACH_ROW (row, shards) {
        const struct bytes from = row_get_text(row, "name");
        if (only_server.len > 0 && !bytes_equal(from, only_server)) continue;
        FOR_EACH_ROW (send, value_map_get(row, "sends"))
            accumulate_backlog(find_or_add_pair(s, from, row_get_text(send, "to")), send);
    }
}

void site_backlogs_free(struct site_backlogs *s)
{
    free(s->pairs);
    *s = (struct site_backlogs){NULL, 0};
}

static void add_backlog_row(struct cell_table *t, const struct site_backlog *p)
{
    const unsigned flags = COLUMN_NUMBER | WARN_IF(p->lag_ms >= THRESHOLD_replica_lag_ms);
    char text[UNIT_TEXT_MAX];

    cell_text(t, "FROM", 0, p->from);
    cell_text(t, "TO", 0, p->to);
    cell_printf(t, "BACKLOG", flags, "%s",
                p->writes < 0 ? "?" : format_human_count((uint64_t)p->writes, text));
    cell_with_unit(t, "LAG", flags, unless_zero(p->lag_ms), format_human_duration);
    cell_with_unit(t, "SENT", 0, p->bytes_sent, format_human_size);
}

void site_backlogs_print(const struct site_backlogs *s, struct screen *screen)
{
    struct cell_table t = cell_table_new(2);
    uint32_t n_omitted = 0;

    for (uint32_t i = 0; i < s->n; i++) {
        if (s->n > PAIRS_SHOWN_MAX && !screen->all && s->pairs[i].writes == 0)
            n_omitted++;
        else
            add_backlog_row(&t, &s->pairs[i]);
    }
    cell_table_finish(&t, "\n", screen);
    if (n_omitted > 0)
        fprintf(screen->out, "%s  %u of %u server pairs have no backlog and are not shown\n",
                n_omitted == s->n ? "\n" : "", n_omitted, s->n);
}

void site_backlogs_add_json(struct buf *doc, const char *name, const struct site_backlogs *s)
{
    json_open(doc, name, '[');
    for (uint32_t i = 0; i < s->n; i++) {
        const struct site_backlog *p = &s->pairs[i];
        json_open(doc, NULL, '{');
        json_add_text(doc, "from", p->from);
        json_add_text(doc, "to", p->to);
        json_add_int(doc, "writes", p->writes);
        json_add_int(doc, "behind_ms", p->lag_ms);
        json_add_int(doc, "bytes", p->bytes_sent);
        json_close(doc, '}');
    }
    json_close(doc, ']');
}

/* ---- totals of a keyspace ---- */

/* All replicas of a shard see the same conflicts and keep the same tombstones. So each
 * shard contributes the maximum over its replicas, not the sum. */
struct multi_keyspace_totals sum_conflicts_and_tombstones(const struct resp_value *shards,
                                                          struct bytes keyspace)
{
    struct multi_keyspace_totals sum = {0}, shard_max = {0};
    int64_t shard = -1;

    FOR_EACH_ROW (row, shards) {
        if (!bytes_equal(row_get_text(row, "keyspace"), keyspace)) continue;
        if (row_get_integer(row, "shard") != shard) shard_max = (struct multi_keyspace_totals){0};
        shard = row_get_integer(row, "shard");
        const struct multi_keyspace_totals before = shard_max;
        shard_max.conflicts = max_i64(shard_max.conflicts, row_get_integer(row, "conflicts"));
        shard_max.conflicts_last_minute = max_i64(shard_max.conflicts_last_minute,
                                                  row_get_integer(row, "conflicts-minute"));
        shard_max.tombstones = max_i64(shard_max.tombstones, row_get_integer(row, "to-forget"));
        sum.conflicts += shard_max.conflicts - before.conflicts;
        sum.conflicts_last_minute += shard_max.conflicts_last_minute - before.conflicts_last_minute;
        sum.tombstones += shard_max.tombstones - before.tombstones;
        if (row_get_integer(row, "to-forget-ms") <= sum.tombstone_age_ms) continue;
        sum.tombstone_age_ms = row_get_integer(row, "to-forget-ms");
        sum.waits_for = row_get_text(row, "waits-for");
    }
    return sum;
}

/* ---- conflicts ---- */

/* Appends a key or value for display. Truncates the text to VALUE_SHOWN_BYTES bytes and
 * replaces control characters with '?'. */
static void append_display_text(struct buf *out, struct bytes text)
{
    size_t len = text.len < VALUE_SHOWN_BYTES ? text.len : VALUE_SHOWN_BYTES;

    while (len < text.len && len > 0 && (text.at[len] & 0xc0) == 0x80)
        len--; /* Do not cut inside a UTF-8 character. */
    for (size_t i = 0; i < len; i++)
        buf_put_u8(out, text.at[i] < 0x20 || text.at[i] == 0x7f ? '?' : text.at[i]);
    if (len < text.len) buf_put(out, "...", 3);
}

/* Appends one conflicting version, which is a [server, value] array, as "value
 * (server)". */
static void append_conflict_version(struct buf *out, const struct resp_value *version)
{
    if (version == NULL || version->kind != VALUE_ARRAY || version->n != 2) return;
    const struct bytes site = value_text(value_array_at(version, 0));
    const struct resp_value *value = value_array_at(version, 1);

    if (out->len > 0) buf_put(out, ", ", 2);
    if (value->kind == VALUE_NULL)
        buf_putf(out, "deleted");
    else
        append_display_text(out, value->text);
    buf_putf(out, " (%.*s)", BYTES_ARGS(site));
}

static void add_conflict_row(struct cell_table *t, struct buf *text,
                             const struct resp_value *conflict)
{
    const time_t seconds = (time_t)(row_get_integer(conflict, "time-ms") / 1000);
    char when[32] = "";
    struct tm tm;

    if (gmtime_r(&seconds, &tm) != NULL) strftime(when, sizeof when, "%Y-%m-%dT%H:%M:%SZ", &tm);
    cell_text(t, "TIME", 0, bytes_of_str(when));
    text->len = 0;
    append_display_text(text, row_get_text(conflict, "key"));
    cell_text(t, "KEY", 0, buf_bytes(text));
    cell_text(t, "POLICY", 0, row_get_text(conflict, "policy"));
    text->len = 0;
    append_conflict_version(text, value_map_get(conflict, "kept"));
    cell_text(t, "WINNER", 0, buf_bytes(text));
    text->len = 0;
    FOR_EACH_ROW (version, value_map_get(conflict, "aside"))
        append_conflict_version(text, version);
    cell_text(t, "OTHER VALUES", 0, buf_bytes(text));
    cell_text(t, "ERROR", CELL_WARNING, row_get_text(conflict, "error"));
}

void conflicts_print_table(const struct resp_value *conflicts, FILE *out, bool coloured)
{
    struct mem mem = memory_new_allocator(0);
    struct cell_table t = cell_table_new(2);
    struct buf text = buf_new(&mem);

    FOR_EACH_ROW (conflict, conflicts)
        add_conflict_row(&t, &text, conflict);
    cell_table_finish(&t, "", &(struct screen){.out = out, .coloured = coloured});
    if (conflicts->n == 0) fputs("no conflicts since the servers started\n", out);
    buf_free(&text);
}

static void add_version_json(struct buf *doc, const char *name, const struct resp_value *version)
{
    if (version == NULL || version->kind != VALUE_ARRAY || version->n != 2) {
        json_add_null(doc, name);
        return;
    }
    json_open(doc, name, '{');
    json_add_text(doc, "server", value_text(value_array_at(version, 0)));
    json_add_value(doc, "value", value_array_at(version, 1));
    json_close(doc, '}');
}

static void add_versions_json(struct buf *doc, const char *name, const struct resp_value *versions)
{
    json_open(doc, name, '[');
    FOR_EACH_ROW (version, versions)
        add_version_json(doc, NULL, version);
    json_close(doc, ']');
}

void conflicts_print_json(const struct resp_value *conflicts, FILE *out)
{
    struct buf doc = json_begin();

    json_open(&doc, NULL, '[');
    FOR_EACH_ROW (conflict, conflicts) {
        const struct resp_value *other_values = value_map_get(conflict, "aside");
        json_open(&doc, NULL, '{');
        json_add_int(&doc, "time_ms", row_get_integer(conflict, "time-ms"));
        json_add_text(&doc, "key", row_get_text(conflict, "key"));
        json_add_text(&doc, "policy", row_get_text(conflict, "policy"));
        json_add_text(&doc, "error", row_get_text(conflict, "error"));
        add_version_json(&doc, "kept", value_map_get(conflict, "kept"));
        add_versions_json(&doc, "other_values", other_values);
        add_versions_json(&doc, "aside", other_values);
        json_close(&doc, '}');
    }
    json_close(&doc, ']');
    json_print_line(out, &doc);
}
