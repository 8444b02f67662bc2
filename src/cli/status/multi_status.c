/* SPDX-License-Identifier: Apache-2.0 */
/* Computes and prints the replication backlogs, tombstone counts and conflicts of MODE
 * multi keyspaces. */
#include "cli/status/multi_status.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cli/json.h"
#include "cli/units.h"
#include "host/os/memory.h"

enum { PAIRS_SHOWN = 12, VALUE_SHOWN = 40 };

static int64_t number(const struct value *row, const char *name)
{
    const struct value *v = value_of(row, name);

    return v != NULL && v->kind == VALUE_INTEGER ? v->integer : -1;
}

static int64_t larger(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/* ---- backlog between pairs of servers ---- */

static struct site_pair *pair_of(struct sites *s, struct bytes from, struct bytes to)
{
    for (uint32_t i = 0; i < s->n; i++)
        if (bytes_equal(s->pairs[i].from, from) && bytes_equal(s->pairs[i].to, to))
            return &s->pairs[i];
    s->pairs = realloc(s->pairs, (s->n + 1) * sizeof *s->pairs);
    check(s->pairs != NULL);
    s->pairs[s->n] = (struct site_pair){.from = from, .to = to};
    return &s->pairs[s->n++];
}

static void add_send(struct site_pair *p, const struct value *send)
{
    const int64_t writes = number(send, "writes");

    p->writes = writes < 0 || p->writes < 0 ? -1 : p->writes + writes;
    p->behind_ms = larger(p->behind_ms, number(send, "behind-ms"));
    p->bytes += larger(number(send, "bytes"), 0);
}

void sites_take(struct sites *s, const struct value *shards, struct bytes only)
{
    const uint32_t n = shards->kind == VALUE_ARRAY ? shards->n : 0;
    const struct value *row = shards + 1;

    for (uint32_t i = 0; i < n; i++, row += row->span) {
        const struct value *sends = value_of(row, "sends");
        const struct bytes from = value_text(value_of(row, "name"));
        if (sends == NULL || sends->kind != VALUE_ARRAY) continue;
        if (only.len > 0 && !bytes_equal(from, only)) continue;
        for (uint32_t k = 0; k < sends->n; k++) {
            const struct value *send = value_at(sends, k);
            add_send(pair_of(s, from, value_text(value_of(send, "to"))), send);
        }
    }
}

void sites_free(struct sites *s)
{
    free(s->pairs);
    *s = (struct sites){NULL, 0};
}

static void put_pair(struct grid *g, const struct site_pair *p)
{
    const enum grid_tone tone = p->behind_ms >= SITE_LATE_MS ? TONE_WARN : TONE_PLAIN;
    char text[UNIT_TEXT_MAX];

    grid_put(g, p->from, TONE_PLAIN);
    grid_put(g, p->to, TONE_PLAIN);
    grid_putf(g, tone, "%s", p->writes < 0 ? "?" : count_text((uint64_t)p->writes, text));
    grid_put(
        g, p->behind_ms > 0 ? bytes_of_str(time_text((uint64_t)p->behind_ms, text)) : BYTES_OF(""),
        tone);
    grid_putf(g, TONE_PLAIN, "%s", size_text((uint64_t)p->bytes, text));
}

bool sites_print(const struct sites *s, FILE *out, bool all, bool coloured)
{
    static const struct grid_column columns[] = {{"FROM", GRID_TEXT},
                                                 {"TO", GRID_TEXT},
                                                 {"BACKLOG", GRID_NUMBER},
                                                 {"LAG", GRID_NUMBER},
                                                 {"SENT", GRID_NUMBER}};
    struct grid g = grid_new(columns, 5);
    uint32_t left_out = 0;

    g.all = all;
    g.n_names = 2;
    for (uint32_t i = 0; i < s->n; i++) {
        if (s->n > PAIRS_SHOWN && !all && s->pairs[i].writes == 0)
            left_out++;
        else
            put_pair(&g, &s->pairs[i]);
    }
    const bool whole = left_out == s->n || grid_print(&g, out, coloured);
    if (left_out > 0)
        fprintf(out, "  %u of %u server pairs have no backlog and are not shown\n", left_out, s->n);
    grid_free(&g);
    return whole;
}

void sites_json(const struct sites *s, FILE *out)
{
    fputc('[', out);
    for (uint32_t i = 0; i < s->n; i++) {
        const struct site_pair *p = &s->pairs[i];
        fputs(i > 0 ? ",{" : "{", out);
        json_field(out, "from", p->from);
        json_field(out, "to", p->to);
        fprintf(out, "\"writes\":%lld,\"behind_ms\":%lld,\"bytes\":%lld}", (long long)p->writes,
                (long long)p->behind_ms, (long long)p->bytes);
    }
    fputc(']', out);
}

/* ---- totals of a keyspace ---- */

/* All replicas of a shard see the same conflicts and keep the same tombstones. So each
 * shard contributes the maximum over its replicas, not the sum. */
struct site_sums sites_sum(const struct value *shards, struct bytes keyspace)
{
    const uint32_t n = shards->kind == VALUE_ARRAY ? shards->n : 0;
    const struct value *row = shards + 1;
    struct site_sums sum = {0}, most = {0};
    int64_t shard = -1;

    for (uint32_t i = 0; i < n; i++, row += row->span) {
        if (!bytes_equal(value_text(value_of(row, "keyspace")), keyspace)) continue;
        if (number(row, "shard") != shard) most = (struct site_sums){0};
        shard = number(row, "shard");
        const struct site_sums before = most;
        most.conflicts = larger(most.conflicts, number(row, "conflicts"));
        most.conflicts_minute = larger(most.conflicts_minute, number(row, "conflicts-minute"));
        most.tombstones = larger(most.tombstones, number(row, "to-forget"));
        sum.conflicts += most.conflicts - before.conflicts;
        sum.conflicts_minute += most.conflicts_minute - before.conflicts_minute;
        sum.tombstones += most.tombstones - before.tombstones;
        if (number(row, "to-forget-ms") <= sum.tombstone_age_ms) continue;
        sum.tombstone_age_ms = number(row, "to-forget-ms");
        sum.waits_for = value_text(value_of(row, "waits-for"));
    }
    return sum;
}

/* ---- conflicts ---- */

/* Appends a key or value for display. Truncates the text to VALUE_SHOWN bytes and
 * replaces control characters with '?'. */
static void put_shown(struct buf *out, struct bytes text)
{
    size_t len = text.len < VALUE_SHOWN ? text.len : VALUE_SHOWN;

    while (len < text.len && len > 0 && (text.at[len] & 0xc0) == 0x80)
        len--; /* Do not cut inside a UTF-8 character. */
    for (size_t i = 0; i < len; i++)
        buf_put_u8(out, text.at[i] < 0x20 || text.at[i] == 0x7f ? '?' : text.at[i]);
    if (len < text.len) buf_put(out, "...", 3);
}

/* Appends one conflicting version, which is a [server, value] array, as "value
 * (server)". */
static void put_version(struct buf *out, const struct value *version)
{
    if (version == NULL || version->kind != VALUE_ARRAY || version->n != 2) return;
    const struct bytes site = value_text(value_at(version, 0));
    const struct value *value = value_at(version, 1);

    if (out->len > 0) buf_put(out, ", ", 2);
    if (value->kind == VALUE_NULL)
        buf_putf(out, "deleted");
    else
        put_shown(out, value->text);
    buf_putf(out, " (%.*s)", (int)site.len, (const char *)site.at);
}

static void put_texts(struct grid *g, struct buf *text, const struct value *conflict)
{
    const struct value *aside = value_of(conflict, "aside");

    text->len = 0;
    put_shown(text, value_text(value_of(conflict, "key")));
    grid_put(g, buf_bytes(text), TONE_PLAIN);
    grid_put(g, value_text(value_of(conflict, "policy")), TONE_PLAIN);
    text->len = 0;
    put_version(text, value_of(conflict, "kept"));
    grid_put(g, buf_bytes(text), TONE_PLAIN);
    text->len = 0;
    for (uint32_t i = 0; aside != NULL && i < aside->n; i++)
        put_version(text, value_at(aside, i));
    grid_put(g, buf_bytes(text), TONE_PLAIN);
    grid_put(g, value_text(value_of(conflict, "error")), TONE_WARN);
}

void conflicts_print(const struct value *conflicts, FILE *out, bool coloured)
{
    static const struct grid_column columns[] = {{"TIME", GRID_TEXT},         {"KEY", GRID_TEXT},
                                                 {"POLICY", GRID_TEXT},       {"WINNER", GRID_TEXT},
                                                 {"OTHER VALUES", GRID_TEXT}, {"ERROR", GRID_TEXT}};
    struct mem mem = memory_new_allocator(0);
    struct grid g = grid_new(columns, 6);
    struct buf text = buf_new(&mem);

    g.n_names = 2;
    for (uint32_t i = 0; i < conflicts->n; i++) {
        const struct value *conflict = value_at(conflicts, i);
        const time_t seconds = (time_t)(number(conflict, "time-ms") / 1000);
        char when[32] = "";
        struct tm tm;
        if (gmtime_r(&seconds, &tm) != NULL) strftime(when, sizeof when, "%Y-%m-%dT%H:%M:%SZ", &tm);
        grid_put(&g, bytes_of_str(when), TONE_PLAIN);
        put_texts(&g, &text, conflict);
    }
    if (conflicts->n > 0)
        grid_print(&g, out, coloured);
    else
        fputs("no conflicts since the servers started\n", out);
    buf_free(&text);
    grid_free(&g);
}

static void json_version(FILE *out, const struct value *version)
{
    if (version == NULL || version->kind != VALUE_ARRAY || version->n != 2) {
        fputs("null", out);
        return;
    }
    fputc('{', out);
    json_field(out, "server", value_text(value_at(version, 0)));
    fputs("\"value\":", out);
    json_value(out, value_at(version, 1));
    fputc('}', out);
}

static void json_versions(FILE *out, const char *name, const struct value *versions)
{
    fprintf(out, ",\"%s\":[", name);
    for (uint32_t i = 0; versions != NULL && i < versions->n; i++) {
        if (i > 0) fputc(',', out);
        json_version(out, value_at(versions, i));
    }
    fputc(']', out);
}

void conflicts_json(const struct value *conflicts, FILE *out)
{
    fputc('[', out);
    for (uint32_t i = 0; i < conflicts->n; i++) {
        const struct value *conflict = value_at(conflicts, i);
        const struct value *aside = value_of(conflict, "aside");
        fprintf(out, "%s{\"time_ms\":%lld,", i > 0 ? "," : "",
                (long long)number(conflict, "time-ms"));
        json_field(out, "key", value_text(value_of(conflict, "key")));
        json_field(out, "policy", value_text(value_of(conflict, "policy")));
        json_field(out, "error", value_text(value_of(conflict, "error")));
        fputs("\"kept\":", out);
        json_version(out, value_of(conflict, "kept"));
        json_versions(out, "other_values", aside);
        json_versions(out, "aside", aside);
        fputc('}', out);
    }
    fputs("]\n", out);
}
