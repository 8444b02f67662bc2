/* SPDX-License-Identifier: Apache-2.0 */
/* Implements completeness_report.h. */
#include "backup/archive/read/completeness_report.h"

#include <stdio.h>

#include "libclient/output/json_print.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"
#include "mirror/feed/completeness_text.h"

static const struct completeness_period *get_periods(const struct buf *periods, size_t *n)
{
    *n = periods->len / sizeof(struct completeness_period);
    return (const void *)periods->at;
}

void completeness_print_periods(const struct buf *periods, int64_t newest_ms)
{
    char from[TIMESTAMP_TEXT_MAX], to[TIMESTAMP_TEXT_MAX], text[EXCEPTION_TEXT_SIZE];
    size_t n;
    const struct completeness_period *p = get_periods(periods, &n);

    for (size_t i = 0; i < n; i++)
        if (completeness_has_exception(&p[i].writes))
            printf("from %s to %s, MODE multi may lack %s\n",
                   timestamp_format(p[i].times.from_ms, from),
                   timestamp_format(p[i].times.to_ms, to), describe_exception(&p[i].writes, text));
    if (n > 0 && p[n - 1].times.to_ms >= newest_ms && p[n - 1].writes.time_ms != 0)
        printf("MODE multi and paxos have the writes before %s%s\n",
               timestamp_format(p[n - 1].writes.time_ms, to),
               describe_exception_suffix(&p[n - 1].writes, text));
}

void completeness_add_periods_json(struct buf *doc, const struct buf *periods, int64_t newest_ms)
{
    size_t n;
    const struct completeness_period *p = get_periods(periods, &n);

    if (n == 0) return;
    json_add_int(doc, "complete_until_ms",
                 p[n - 1].times.to_ms >= newest_ms ? p[n - 1].writes.time_ms : newest_ms);
    json_open(doc, "exceptions", '[');
    for (size_t i = 0; i < n; i++) {
        if (!completeness_has_exception(&p[i].writes)) continue;
        json_open(doc, NULL, '{');
        json_add_int(doc, "from_ms", p[i].times.from_ms);
        json_add_int(doc, "to_ms", p[i].times.to_ms);
        json_add_str(doc, "servers", p[i].writes.servers);
        json_add_int(doc, "after_ms", p[i].writes.except_ms);
        json_close(doc, '}');
    }
    json_close(doc, ']');
}

void restored_writes_add(struct restored_writes *w, const struct segment_record *r, int64_t time_ms)
{
    struct completeness *c = hmap_find(&w->shards, r->shard);

    if (r->commit_ms >= time_ms) return;
    if (c == NULL) (void)hmap_put(&w->shards, r->shard, c = mem_alloc(w->shards.mem, sizeof *c));
    *c = r->completeness;
}

void restored_writes_finish(struct restored_writes *w, int64_t time_ms, bool prints)
{
    char time[TIMESTAMP_TEXT_MAX], text[EXCEPTION_TEXT_SIZE];
    struct completeness all = {.time_ms = time_ms};
    void *c;

    for (uint64_t at = 0; (c = hmap_next_value(&w->shards, &at)) != NULL;) {
        completeness_merge(&all, c);
        mem_free(w->shards.mem, c, sizeof all);
    }
    hmap_free(&w->shards);
    if (prints && completeness_floor_ms(&all) < time_ms)
        print_note("MODE multi and paxos have the writes before %s%s",
                   timestamp_format(all.time_ms, time), describe_exception_suffix(&all, text));
}
