/* SPDX-License-Identifier: Apache-2.0 */
/* Speeds up consecutive XADDs to one stream at a site (one server's replica of a MODE multi shard).
 *
 * A write to a CRDT collection decodes the key's record, changes two trees, and encodes the record
 * again. A "plain" XADD is a request of its own with the ID `*` and no options. Such a command
 * reads only the stream's last ID. If several follow each other in one shared log entry, only the
 * first is therefore stored immediately. The others are logged, and collected in a batch.
 *
 * The batch is stored before any other write, before any other request reads the key, and before
 * the log entry is proposed. Until then the key's record is that of the first XADD, so it already
 * has the entry's log index, on which WATCH and the replies depend. */
#include "shard/multi/site.h"
#include "store/corruption.h"
#include "store/fetch.h"

static bool is_plain_xadd(const struct shard *s)
{
    const struct shard_request *q = s->eval.request;

    return q != NULL && s->next_entry.is_shared && !q->is_exec &&
           q->commands[0]->id == COMMAND_XADD && bytes_equal(q->args[0][2], BYTES_OF("*"));
}

static bool is_open_for(const struct site_appends *a, struct bytes key)
{
    return a->is_open && bytes_equal(buf_bytes(&a->key), key);
}

void site_open_appends(struct shard *s, const struct store_crdt_collection *sb)
{
    struct site_appends *a = &s->site->appends;

    a->is_open = is_plain_xadd(s) && stream_batch_begin(&a->batch, &sb->crdt);
    if (!a->is_open) return;
    buf_set(&a->key, sb->key);
}

static void store_batch(const void *arg)
{
    struct shard *s = *(struct shard *const *)arg;
    struct site *site = s->site;
    const struct value_version version = {.dot = site->stamp.dot, .time = site->stamp.time};
    struct store_crdt_collection sb;

    site_collection_open(s, &sb, buf_bytes(&site->appends.key), s->next_entry.index);
    stream_batch_apply(&site->appends.batch, &sb.crdt, version, causal_writers(site->causal));
    store_crdt_collection_stage(&sb);
}

void site_close_appends(struct shard *s)
{
    struct site_appends *a = &s->site->appends;

    a->is_open = false;
    if (a->batch.entries.len == 0) return;
    s->site->has_found = false;
    /* The caller could not continue after a delayed read of a page. */
    const struct kv_deferral outer = store_begin_deferral(s->store, false);
    /* A corrupt key gets the logged entries when it is repaired, as for a received write. */
    if (store_is_key_readable(s->store, buf_bytes(&a->key)))
        (void)store_try_read(s->store, store_batch, &s);
    (void)store_end_deferral(s->store, outer);
    buf_free(&a->batch.entries);
}

void site_close_appends_for_read(struct shard *s, struct bytes key)
{
    if (!is_plain_xadd(s) && is_open_for(&s->site->appends, key)) site_close_appends(s);
}

bool site_defer_append(struct shard *s, const struct effect *e)
{
    static const uint8_t meta[] = {ITEM_STREAM}; /* The write has seen no version. */
    struct site *site = s->site;

    if (!is_plain_xadd(s) || e->kind != EFFECT_PUT || !is_open_for(&site->appends, e->key) ||
        !stream_batch_add(&site->appends.batch, e)) {
        site_close_appends(s);
        return false;
    }
    site_report_collection_change(s, e);
    site->n_changes++;
    shard_append_effect(s, &(struct effect){.kind = EFFECT_PUT,
                                            .type = ITEM_STREAM,
                                            .key = e->key,
                                            .meta = {meta, sizeof meta},
                                            .field = e->field,
                                            .value = e->value});
    return true;
}

void site_raise_to_last_id(void *ctx, struct bytes key, struct stream_id *id)
{
    const struct site_appends *a = &((const struct shard *)ctx)->site->appends;

    if (is_open_for(a, key)) *id = stream_id_max(*id, a->batch.last_id);
}
