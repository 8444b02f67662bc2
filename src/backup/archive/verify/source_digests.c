/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the snapshots of a cluster as hashes of keys. See source_digests.h. */
#include "backup/archive/verify/source_digests.h"

#include <stdio.h>

#include "backup/archive/write/cluster_recorder.h"
#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "libclient/job_mode.h"
#include "libclient/reply_text.h"
#include "mirror/diff/scanner.h"
#include "mirror/feed/parse.h"

enum {
    /* How far the replica that serves the snapshot may be ahead of the one that the backup reads.
     * A longer delay only causes suspects, which the next comparison clears. */
    REPLICA_DELAY_MS = 500,
};

struct source_reader {
    struct source_digests *out;
    const struct archive_options *options;
    struct pacer *pacer;
    struct scanner scanner;
    struct manifest layout;
};

/* ---- one shard ---- */

/* Sets *from_ms to a time before which all writes precede a snapshot that is requested next. */
static bool find_window_start(struct source_reader *r, const struct source_keyspace *k,
                              struct bytes stream, int64_t *from_ms)
{
    *from_ms = r->pacer->durable.to_ms;
    if (k->is_leaderless) return true;
    const struct resp_value *list = scanner_read(&r->scanner, stream, BYTES_OF("$"), NULL, 0);
    if (list == NULL) return false;
    *from_ms = max_i64(*from_ms, row_parse_number(value_array_at(list + 1, 1), "closed"));
    return true;
}

static bool read_entry(struct source_reader *r, struct source_keyspace *k, struct scan *scan)
{
    const uint64_t began_ms = clock_ms();
    struct bytes keys;

    if (!scan_next_entry(&r->scanner, scan)) return false;
    for (size_t i = 0; i < scan->n_runs; i++)
        if (scan->runs[i].bucket != BUCKET_NONE) scan_select_run(scan, i);
    if (!scan_fetch_selected(&r->scanner, scan, HASHER_KEYS, &keys)) return false;
    if (k->is_leaderless) k->digests.expired_ms = r->pacer->durable.to_ms;
    if (!key_digests_add(&k->digests, SIDE_SOURCE, keys, r->out->recent))
        return scanner_fail(&r->scanner, "unexpected hashes of keyspace %s", k->name);
    return pacer_charge_since(
        r->pacer, scan_cost_take_bytes(&r->scanner.cost, scan->commit_ms != 0), began_ms);
}

static bool read_shard(struct source_reader *r, struct source_keyspace *k,
                       const struct manifest_shard *shard, struct bytes stream)
{
    struct shard_window w = {shard->slot_first, shard->slot_last, {0}};
    struct scan scan = scan_new(r->out->mem, stream, 0);
    bool ok = find_window_start(r, k, stream, &w.times.from_ms);

    while (ok && scan.commit_ms == 0)
        ok = read_entry(r, k, &scan);
    w.times.to_ms = max_i64(w.times.from_ms,
                            scan.commit_ms + (k->is_leaderless ? REPLICA_DELAY_MS : 0));
    buf_put(&k->windows, &w, sizeof w);
    r->out->times.to_ms = max_i64(r->out->times.to_ms, w.times.to_ms);
    scan_free(&scan);
    return ok;
}

/* ---- the catalog ---- */

static bool omits_stored_key(const struct source_reader *r, struct bytes omitted, const char *word,
                             const char *key)
{
    return text_contains(omitted, word) &&
           cluster_recorder_stores_key(r->options, bytes_of_str(key));
}

static bool read_catalog(struct source_reader *r)
{
    const struct resp_value *fields = scanner_read_catalog(&r->scanner);
    struct source_digests *s = r->out;

    if (fields == NULL) return false;
    const struct bytes effects = row_get_text(fields, "effects");
    const struct bytes omitted = row_get_text(fields, "omitted");
    buf_put(&s->catalog, effects.at, effects.len);
    s->is_catalog_partial = omits_stored_key(r, omitted, "functions", "function/") ||
                            omits_stored_key(r, omitted, "users", "users");
    if (!parse_i64(row_get_text(fields, "commit"), &s->catalog_ms))
        return scanner_fail(&r->scanner, "the catalog has no commit time");
    s->times.to_ms = s->catalog_ms = max_i64(s->catalog_ms + 1, s->times.to_ms);
    return true;
}

/* ---- keyspaces ---- */

static const struct manifest_shard *find_shard(const struct manifest *m, struct bytes stream)
{
    struct stream_name_parts name;

    stream.len -= strlen(":full");
    for (uint32_t i = 0; parse_feed_stream_name(stream, &name) && i < m->n_shards; i++)
        if (m->shards[i].shard == name.shard) return &m->shards[i];
    return NULL;
}

static bool read_keyspace(struct source_reader *r, struct source_keyspace *k)
{
    struct keyspace_summary summary = {.streams = buf_new(r->out->mem)};
    bool ok = scanner_describe(&r->scanner, bytes_of_str(k->name), &summary);
    const struct manifest_shard *shard;
    struct bytes stream;
    uint32_t n_slots = 0;

    k->is_leaderless = !summary.has_leader;
    for (struct cursor in = cursor_of(buf_bytes(&summary.streams));
         ok && get_blob(&in, &stream) && (shard = find_shard(&r->layout, stream)) != NULL;) {
        ok = read_shard(r, k, shard, stream);
        n_slots += shard->slot_last - shard->slot_first + 1;
    }
    buf_free(&summary.streams);
    return ok && (n_slots == SLOTS ||
                  scanner_fail(&r->scanner, "keyspace %s was resharded or dropped", k->name));
}

/* The job of backup-to runs on any server, so backup-region says nothing about its machine. */
static bool is_foreign(struct source_reader *r, const char *policy)
{
    struct file_region region = r->options->region;

    region.server = r->options->target;
    if (job_mode_is_enabled()) region.name = NULL;
    return !tool_is_in_regions(r->out->mem, &region, policy);
}

static bool is_followed(const struct source_reader *r, uint32_t keyspace,
                        const struct hmap *streams)
{
    const struct manifest *m = &r->layout;

    for (uint32_t i = 0; i < m->n_shards; i++)
        if (m->shards[i].keyspace == keyspace && hmap_find(streams, m->shards[i].shard) != NULL)
            return true;
    return arg_list_selects(r->options->keyspaces, bytes_of_str(m->keyspaces[keyspace].name));
}

static struct source_keyspace *add_keyspace(struct source_reader *r, uint32_t keyspace)
{
    const struct manifest *m = &r->layout;
    struct source_digests *s = r->out;
    uint64_t n_keys = 0;

    for (uint32_t i = 0; i < m->n_shards; i++)
        if (m->shards[i].keyspace == keyspace) n_keys += m->shards[i].n_keys;
    const size_t size = s->n_keyspaces * sizeof *s->keyspaces;
    s->keyspaces = mem_resize(s->mem, s->keyspaces, size, size + sizeof *s->keyspaces);
    struct source_keyspace *k = &s->keyspaces[s->n_keyspaces++];
    *k = (struct source_keyspace){.is_foreign = is_foreign(r, m->keyspaces[keyspace].policy),
                                  .windows = buf_new(s->mem)};
    memcpy(k->name, m->keyspaces[keyspace].name, sizeof k->name);
    k->digests = key_digests_new(s->mem, bytes_of_str(k->name), n_keys,
                                 manifest_sum_shards(m).n_keys);
    return k;
}

static void end_if_cancelled(void *context)
{
    struct source_reader *r = context;

    r->scanner.is_cancelled = !pacer_charge(r->pacer, 0);
}

bool source_digests_read(struct source_digests *s, struct mem *mem, const struct archive_options *o,
                         const struct hmap *streams, struct pacer *pacer)
{
    struct source_reader r = {s, o, pacer, .layout = manifest_new(mem)};
    bool ok = scanner_open(&r.scanner, mem, SIDE_SOURCE, o->target);

    *s = (struct source_digests){mem, .options = hash_options_for(0, false),
                                 .recent = mem_alloc_zeroed(mem, sizeof *s->recent),
                                 .times = {pacer->durable.to_ms, pacer->durable.to_ms},
                                 .catalog = buf_new(mem)};
    r.scanner.options = s->options;
    r.scanner.on_progress = end_if_cancelled;
    r.scanner.context = &r;
    /* A server that hangs must not delay the job's exit for long. */
    r.scanner.link.timeout_ms = r.scanner.link.client.timeout_ms = CALL_TIMEOUT_MS;
    ok = ok && read_catalog(&r) &&
         (link_fetch_layout(&r.scanner.link, mem, &r.layout) ||
          scanner_fail(&r.scanner, "%s", r.scanner.link.error));
    for (uint32_t i = 0; ok && i < r.layout.n_keyspaces; i++) {
        struct source_keyspace *k = is_followed(&r, i, streams) ? add_keyspace(&r, i) : NULL;
        ok = k == NULL || k->is_foreign || read_keyspace(&r, k);
    }
    snprintf(s->error, sizeof s->error, "%s", r.scanner.error);
    manifest_free(&r.layout);
    scanner_close(&r.scanner);
    return ok;
}

void source_digests_free(struct source_digests *s)
{
    for (size_t i = 0; i < s->n_keyspaces; i++) {
        key_digests_free(&s->keyspaces[i].digests);
        buf_free(&s->keyspaces[i].windows);
    }
    mem_free(s->mem, s->keyspaces, s->n_keyspaces * sizeof *s->keyspaces);
    buf_free(&s->catalog);
    mem_free(s->mem, s->recent, sizeof *s->recent);
}

struct source_keyspace *source_digests_find(const struct source_digests *s, struct bytes name)
{
    for (size_t i = 0; i < s->n_keyspaces; i++)
        if (bytes_equal_str(name, s->keyspaces[i].name)) return &s->keyspaces[i];
    return NULL;
}

struct archive_span source_keyspace_window(const struct source_keyspace *k, uint32_t slot)
{
    const struct shard_window *w = (const void *)k->windows.at;
    size_t i = k->windows.len / sizeof *w - 1;

    while (i > 0 && (slot < w[i].first_slot || slot > w[i].last_slot))
        i--;
    return w[i].times;
}
