/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit backup --list`, and `--verify` for a continuous backup. */
#include <stdio.h>

#include "backup/archive/archive.h"
#include "backup/archive/read/completeness_report.h"
#include "backup/archive/read/stored_generation.h"
#include "base/minmax.h"
#include "host/os/memory.h"
#include "libclient/output/json_print.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"
#include "mirror/feed/parse.h"

struct inspection {
    struct span_list spans;
    struct buf periods;           /* See generation_state.periods. */
    size_t n_complete, n_corrupt; /* A corrupt generation does not count as complete. */
    size_t
        n_aged; /* The corrupt ones since the last complete one that a lifecycle rule explains. */
};

static void add_span_json(struct buf *doc, const struct listed_span *span)
{
    struct bytes names = buf_bytes(&span->excluded);
    char time[TIMESTAMP_TEXT_MAX];

    json_open(doc, NULL, '{');
    json_add_str(doc, "from", timestamp_format(span->times.from_ms, time));
    json_add_str(doc, "to", timestamp_format(span->times.to_ms, time));
    json_add_int(doc, "from_ms", span->times.from_ms);
    json_add_int(doc, "to_ms", span->times.to_ms);
    if (names.len > 0) {
        json_open(doc, "without", '[');
        for (struct bytes name; (name = feed_pop_word(&names)).len > 0;)
            json_add_text(doc, NULL, name);
        json_close(doc, ']');
    }
    json_close(doc, '}');
}

static void print_json(const struct inspection *in)
{
    struct buf doc = json_begin_object();

    json_add_uint(&doc, "full_backups", in->n_complete);
    for (int is_partial = 0; is_partial <= 1; is_partial++) {
        json_open(&doc, is_partial ? "partial_spans" : "spans", '[');
        for (size_t i = 0; i < span_list_count(&in->spans); i++)
            if ((span_list_at(&in->spans, i)->excluded.len > 0) == is_partial)
                add_span_json(&doc, span_list_at(&in->spans, i));
        json_close(&doc, ']');
    }
    completeness_add_periods_json(&doc, &in->periods, span_list_last_complete(&in->spans).to_ms);
    json_print_object(&doc);
}

/* The last line's fourth and last word is the newest time with all keyspaces, which scripts use. */
static void print_text(const struct inspection *in)
{
    const int64_t complete_ms = span_list_last_complete(&in->spans).to_ms;
    char from[TIMESTAMP_TEXT_MAX], to[TIMESTAMP_TEXT_MAX];
    int64_t last_ms = 0;

    for (size_t i = 0; i < span_list_count(&in->spans); i++) {
        const struct listed_span *s = span_list_at(&in->spans, i);
        const bool is_partial = s->excluded.len > 0;
        if (last_ms != 0 && s->times.from_ms - 1 > last_ms)
            printf("gap: %s to %s\n", timestamp_format(last_ms + 1, from),
                   timestamp_format(s->times.from_ms - 1, to));
        printf("restorable%s%.*s: %s to %s\n", is_partial ? " without " : "", (int)s->excluded.len,
               is_partial ? (const char *)s->excluded.at : "",
               timestamp_format(s->times.from_ms, from), timestamp_format(s->times.to_ms, to));
        last_ms = max_i64(last_ms, s->times.to_ms);
    }
    if (complete_ms != 0 && complete_ms != last_ms)
        printf("newest complete time: %s\n", timestamp_format(complete_ms, to));
}

/* Generations that a lifecycle rule has archived or begun to delete are no error of --list, if a
 * newer one is complete. */
static void count_generation(struct inspection *in, const struct stored_generation *g,
                             bool verifies)
{
    in->n_corrupt += g->is_corrupt;
    in->n_aged += !verifies && (g->refusal == OBJECT_ARCHIVED ||
                                (g->objects.missing == 1 && in->n_complete == 0));
    if (g->is_corrupt || span_list_last_complete(&g->state.spans).to_ms == 0) return;
    in->n_complete++;
    in->n_corrupt -= in->n_aged;
    in->n_aged = 0;
}

static bool inspect_generations(struct archive *a, bool verifies, struct inspection *out)
{
    bool ok = true;

    for (size_t i = 0; ok && i < archive_n_generations(a); i++) {
        struct stored_generation g;
        ok = stored_generation_load(&g, a, archive_generation_at(a, i), verifies);
        span_list_add_all(&out->spans, &g.state.spans);
        buf_put(&out->periods, g.state.periods.at, g.state.periods.len);
        count_generation(out, &g, verifies);
        stored_generation_free(&g);
    }
    span_list_remove_outdated(&out->spans);
    return ok;
}

static int print_inspection(const struct inspection *in, const char *location, bool verifies,
                            bool json)
{
    const size_t n = in->n_complete + in->n_corrupt;

    if (verifies && n > 0 && in->n_corrupt == 0 && !json)
        printf("verified: %zu full backup%s with changes\n", n, n == 1 ? "" : "s");
    if (json && (n > 0 || span_list_count(&in->spans) > 0)) print_json(in);
    if (!json) completeness_print_periods(&in->periods, span_list_last_complete(&in->spans).to_ms);
    if (!json) print_text(in);
    fflush(stdout);
    if (n == 0) return archive_report_incomplete(location);
    if (in->n_corrupt == 0) return 0;
    return print_problem("%zu of %zu full backups in %s cannot be read%s", in->n_corrupt, n,
                         location, span_list_count(&in->spans) > 0 ? " completely" : "");
}

int archive_list_or_verify(const char *location, const char *key_file, bool allows_unencrypted,
                           bool verifies, bool json)
{
    struct mem mem = memory_new_allocator(0);
    struct inspection in = {.spans = span_list_new(&mem), .periods = buf_new(&mem)};
    struct archive a;
    const int code = archive_open_existing(&a, &mem, location, key_file, allows_unencrypted) &&
                             inspect_generations(&a, verifies, &in)
                         ? print_inspection(&in, location, verifies, json)
                         : 1;

    span_list_free(&in.spans);
    buf_free(&in.periods);
    archive_close(&a);
    return code;
}
