/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the values of renamed collections from a checkpoint. See renamed.h. */
#include "feed/renamed.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "feed/reshard.h"
#include "shard/replica/repair.h"
#include "store/corruption.h"
#include "store/readers/export.h"

enum { PIECE_BYTES = 32 << 10, LOOKUP_COST_BYTES = 4 << 10 };

struct feed_renamed feed_renamed_new(struct mem *mem)
{
    return (struct feed_renamed){
        .keys = buf_new(mem), .hashes = hmap_new(mem), .piece = buf_new(mem)};
}

void feed_renamed_clear(struct feed_renamed *r)
{
    if (r->source != NULL) store_export_close(r->source);
    hmap_free(&r->hashes);
    buf_free(&r->keys);
    buf_free(&r->piece);
    *r = feed_renamed_new(r->keys.mem);
}

/* ---- the filter ---- */

static bool is_renamed(const struct feed_renamed *r, struct bytes key)
{
    const struct hash128 hash = hash128(key);

    return (uintptr_t)hmap_find(&r->hashes, hash.lo) == (uintptr_t)(hash.hi | 1);
}

static bool includes_key(void *ctx, struct bytes key)
{
    const struct feed_renamed *r = ctx;

    return r->filter.includes_key(r->filter.ctx, key) &&
           !(feed_renamed_has_keys(r) && is_renamed(r, key));
}

static void add_key(void *ctx, struct bytes key)
{
    struct feed_renamed *r = ctx;
    const struct hash128 hash = hash128(key);

    (void)hmap_put(&r->hashes, hash.lo, (void *)(uintptr_t)(hash.hi | 1));
    buf_put_blob(&r->keys, key);
}

struct feed_filter feed_renamed_filter(struct feed_renamed *r, const struct feed_job *job)
{
    if (job->prefixes.len == 0) return job->filter;
    r->filter = job->filter;
    return (struct feed_filter){includes_key, r, add_key};
}

/* ---- the checkpoint ---- */

/* Selects the key at *offset in r->keys, and advances *offset. Returns the key's last change. */
static struct log_index select_next_key(struct server *s, struct feed_renamed *r, size_t *offset)
{
    struct cursor in = {r->keys.at + *offset, r->keys.at + r->keys.len};
    struct bytes key;

    check(get_blob(&in, &key));
    *offset = (size_t)(in.at - r->keys.at);
    s->feed->budget_bytes -= min_u64(s->feed->budget_bytes, LOOKUP_COST_BYTES);
    return store_export_select_key(r->source, key);
}

/* Opens a checkpoint that includes the log entry `index`. Returns FEED_STEP_MORE once it is open. */
static enum feed_step open_source(struct server *s, struct feed_job *job, struct feed_renamed *r,
                                  struct log_index index)
{
    const uint64_t waited_ns = s->now.ns - job->started_at.ns;

    if (feed_reshard_has_ended(job)) return feed_job_fail(job, ERROR_FEED_RENAMED);
    if (shard_integrity(job->shard) >= INTEGRITY_CORRUPT) return feed_job_end_corrupt(s, job);
    if (!feed_job_ensure_checkpoint(s, job, index)) {
        /* A replica that has moved away may write no further checkpoint. */
        if (job->gs->withheld) return feed_job_fail(job, ERROR_FEED_RENAMED);
        return waited_ns < BACKUP_GRACE_MS * NS_PER_MS ? FEED_STEP_WAIT
                                                       : feed_job_fail(job, ERROR_FEED_CHECKPOINT);
    }
    r->source = shard_open_export(job->shard);
    if (r->source == NULL) return feed_job_fail(job, ERROR_FEED_CHECKPOINT);
    if (feed_job_form(job) == FEED_JSON) store_export_use_edits(r->source);
    return FEED_STEP_MORE;
}

bool feed_renamed_find_end(struct server *s, struct feed_job *job, struct feed_renamed *r,
                           struct log_index index, enum feed_step *step)
{
    *step = r->source != NULL ? FEED_STEP_MORE : open_source(s, job, r, index);
    if (*step != FEED_STEP_MORE) return false;
    while (r->found_len < r->keys.len && s->feed->budget_bytes > 0) {
        const struct log_index changed = select_next_key(s, r, &r->found_len);
        if (!IS_MUTANT(s->config.mutant, feed_renames_unmerged))
            r->end.v = max_u64(r->end.v, changed.v);
    }
    return r->found_len == r->keys.len;
}

/* ---- the values ---- */

/* Returns false if the checkpoint is corrupt. */
static bool encode_step(struct server *s, struct feed_renamed *r, struct feed_encoder *encoder,
                        struct buf *out)
{
    size_t *budget = &s->feed->budget_bytes;

    if (r->phase == RENAMED_NEXT_KEY) {
        (void)select_next_key(s, r, &r->encoded_len);
        r->phase = RENAMED_READING;
    } else if (r->phase == RENAMED_READING) {
        const enum export_effects_result result = store_export_read_effects(r->source, PIECE_BYTES,
                                                                            budget, &r->piece);
        if (result == EXPORT_EFFECTS_CORRUPT) return false;
        if (result == EXPORT_EFFECTS_MORE) return true;
        r->is_last_piece = result == EXPORT_EFFECTS_END;
        r->phase = RENAMED_ENCODING;
        feed_encoder_add(encoder, buf_bytes(&r->piece));
    } else {
        const enum feed_result result = feed_encoder_step(encoder, budget, out);
        if (result != FEED_DONE) return result == FEED_MORE;
        r->piece.len = 0;
        r->phase = r->is_last_piece ? RENAMED_NEXT_KEY : RENAMED_READING;
    }
    return true;
}

static enum feed_step end_corrupt(struct server *s, struct feed_job *job,
                                  const struct feed_renamed *r)
{
    struct bytes stored_key;

    if (!store_export_failed(r->source, &stored_key)) return feed_job_fail(job, ERROR_FEED_CORRUPT);
    (void)store_report_corrupt(shard_store(job->shard), stored_key);
    return feed_job_end_corrupt(s, job);
}

bool feed_renamed_encode(struct server *s, struct feed_job *job, struct feed_renamed *r,
                         struct feed_encoder *encoder, struct buf *out, enum feed_step *step)
{
    encoder->filter = job->filter;
    for (*step = FEED_STEP_MORE; *step == FEED_STEP_MORE && s->feed->budget_bytes > 0;) {
        if (r->phase == RENAMED_NEXT_KEY && r->encoded_len == r->keys.len) return true;
        if (!encode_step(s, r, encoder, out))
            *step = end_corrupt(s, job, r);
        else if (feed_size_error(s, out) != ERROR_NONE ||
                 feed_size_error(s, &r->piece) != ERROR_NONE)
            *step = feed_job_fail(job, ERROR_FEED_RENAMED);
    }
    return false;
}
