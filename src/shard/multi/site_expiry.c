/* SPDX-License-Identifier: Apache-2.0 */
/* Restores the elements of a collection that expired at one site while another site extended its
 * TTL. A site is one server's replica of a MODE multi shard. This needs feature level 4.
 *
 * A client that adds an element to an expired collection must start with an empty one. Removing the
 * old elements would be final, although an extension may still be on its way. So the site "hides"
 * them instead (site_collection.c): it gives each element the collection's expiry time. Commands do
 * not see an element that has an expiry time.
 *
 * The collection's head stores its creation time and TTL. A version of the head "covers" a hidden
 * element if that version's collection was created before the element expired, and that version's
 * TTL had not ended when the element was hidden. The hiding site removes all head versions that it
 * has seen, so a covering version must be a concurrent extension. Any site that has both restores
 * the element, by a write that removes the element's expiry time. Once the hiding is causally
 * stable and nothing covers the element, a write removes the element permanently.
 *
 * Both decisions are ordinary writes to the element's cell. So the sites converge even if they
 * decide differently, and several sites may safely restore the same element.
 *
 * A large collection is hidden by one bulk write (site_bulk.c), and restored in steps. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "shard/multi/site_json.h"

enum {
    /* Size limit of the queue of keys whose expired elements may have to be restored. A
     * key that does not fit is handled later by the background cleanup, once every
     * replica has received the write that made the elements invisible. */
    QUEUE_BYTES_MAX = 1 << 20,
    KEYS_PER_CALL = 128,
};

/* ---- one key ---- */

static bool head_covers_element(const struct shard *s, const struct value_version *head,
                                const struct crdt_hidden_element *x)
{
    const struct crdt_collection_head h = crdt_collection_decode_head(head);

    return h.created_us / 1000 <= x->expires_at_ms && h.expires_at_ms >= x->hidden_at_ms &&
           !IS_MUTANT(s->config.mutant, site_never_restores);
}

static const struct reg *load_head(struct shard *s, struct crdt_collection *b, enum item_type type)
{
    return &site_collection_load_cell(s->site, b, (struct cell_name){.type = type})->reg;
}

/* Finds an element that was made invisible (hidden) when its collection expired, but
 * whose TTL another replica has extended concurrently. Stores the element in `x`, or
 * returns false if there is none. For each concurrent version of the collection's TTL,
 * only the first candidate element is checked, so this takes O(log n). */
static bool find_restorable_element(struct shard *s, struct crdt_collection *b, enum item_type type,
                                    struct buf *scratch, struct crdt_hidden_element *x)
{
    if (!crdt_collection_first_hidden(b, type, 0, scratch, x)) return false;
    const struct reg *head = load_head(s, b, type);
    for (uint32_t i = 0; i < head->n; i++) {
        const int64_t begun_ms = crdt_collection_decode_head(&head->at[i]).created_us / 1000;

        if (crdt_collection_first_hidden(b, type, begun_ms, scratch, x) &&
            head_covers_element(s, &head->at[i], x))
            return true;
    }
    return false;
}

static void restore_element(struct shard *s, struct store_crdt_collection *sb,
                            const struct crdt_hidden_element *x)
{
    const struct cell *c = site_collection_load_cell(s->site, &sb->crdt, x->name);
    struct crdt_hidden_element part;
    /* A pending bulk write may already have removed the hidden version that the index lists. The
     * removal below then changes no data, and only updates the index. */
    const bool exists = crdt_cell_next_hidden_expiry(c, x->expires_at_ms, &part) &&
                        part.expires_at_ms == x->expires_at_ms;

    site_collection_write_hidden(s, sb, x, exists ? EFFECT_EXPIRY : EFFECT_REMOVE);
    site_report_collection_change(s, &(struct effect){.kind = EFFECT_REMOVE, .key = sb->key});
}

uint32_t site_restore_hidden(struct shard *s, struct store_crdt_collection *sb,
                             uint32_t elements_max)
{
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct crdt_hidden_element x;
    uint32_t n = 0;

    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        for (; site_may_log_element(s, n, elements_max) &&
               find_restorable_element(s, &sb->crdt, type, &scratch, &x);
             n++)
            restore_element(s, sb, &x);
    buf_free(&scratch);
    return site_may_log_element(s, n, elements_max) ? n : elements_max;
}

/* Returns whether this version of the collection's TTL record (head) extends the life of an element
 * that is still hidden, or that a pending bulk write hides. */
static bool head_covers_any_hidden(struct shard *s, const struct crdt_collection *b,
                                   enum item_type type, const struct value_version *head)
{
    const int64_t begun_ms = crdt_collection_decode_head(head).created_us / 1000;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct crdt_hidden_element x;
    bool any = crdt_collection_first_hidden(b, type, begun_ms, &scratch, &x) &&
               head_covers_element(s, head, &x);

    for (uint32_t i = 0; !any && crdt_bulk_find_pending_hide(b, type, i, &x); i++)
        any = head_covers_element(s, head, &x);
    buf_free(&scratch);
    return any;
}

int64_t site_collection_creation_time(struct shard *s, struct crdt_collection *b,
                                      enum item_type type)
{
    int64_t begun = crdt_collection_visible_tree(b, type)->created_us;

    if (LIKELY(b->bulk.hidden[crdt_type_index(type)].n == 0)) return begun;
    const struct reg *head = load_head(s, b, type);
    for (uint32_t i = 0; i < head->n; i++) {
        const int64_t other = crdt_collection_decode_head(&head->at[i]).created_us;

        if (other < begun && head_covers_any_hidden(s, b, type, &head->at[i])) begun = other;
    }
    return begun;
}

static void discard_hidden_of_type(struct shard *s, struct store_crdt_collection *sb,
                                   enum item_type type)
{
    const struct crdt_collection *b = &sb->crdt;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct crdt_hidden_element x;

    if (LIKELY(b->bulk.hidden[crdt_type_index(type)].n == 0)) return;
    /* The index lacks the elements that a pending bulk write hides. */
    if ((b->bulk.n_pending > 0 ||
         site_needs_bulk_write(s, b, crdt_collection_count_hidden(b, type))) &&
        site_bulk_write(s, sb, type, (struct site_bulk_options){.includes_hidden = true}))
        return;
    for (; crdt_collection_first_hidden(b, type, 0, &scratch, &x); s->site->n_removed++)
        site_collection_write_hidden(s, sb, &x, EFFECT_REMOVE);
    buf_free(&scratch);
}

void site_discard_hidden(struct shard *s, struct store_crdt_collection *sb)
{
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        discard_hidden_of_type(s, sb, type);
}

bool site_resolve_hidden(struct shard *s, struct store_crdt_collection *sb, struct cell_name name)
{
    struct crdt_hidden_element x = {.name = name};
    bool covered = false;

    if (name.field.len == 0 ||
        !crdt_cell_next_hidden_expiry(site_collection_load_cell(s->site, &sb->crdt, name), 0, &x))
        return false;
    const struct reg *head = load_head(s, &sb->crdt, name.type);
    for (uint32_t i = 0; i < head->n; i++)
        covered = covered || head_covers_element(s, &head->at[i], &x);
    if (covered)
        restore_element(s, sb, &x);
    else
        site_collection_write_hidden(s, sb, &x, EFFECT_REMOVE);
    return true;
}

/* ---- queue of keys that received writes have changed ---- */

/* An entry is a blob key, optionally a blob tree key and further bytes, and a u32 length. */
static void push_entry(struct buf *queue, struct bytes entry)
{
    uint8_t len[sizeof(uint32_t)];

    store_u32le(len, (uint32_t)entry.len);
    if (queue->len > QUEUE_BYTES_MAX) return;
    if (queue->len >= entry.len + sizeof len) {
        const uint8_t *last = queue->at + queue->len - sizeof len;

        if (memcmp(last, len, sizeof len) == 0 &&
            bytes_equal((struct bytes){last - entry.len, entry.len}, entry))
            return;
    }
    buf_put(queue, entry.at, entry.len);
    buf_put(queue, len, sizeof len);
}

static struct cursor pop_entry(struct buf *queue)
{
    const uint32_t len = load_u32le(queue->at + queue->len - sizeof len);

    queue->len -= len + sizeof len;
    return cursor_of((struct bytes){queue->at + queue->len, len});
}

void site_queue_json_node(struct shard *s, struct bytes key, struct bytes field,
                          struct bytes argument)
{
    struct site *site = s->site;
    struct buf entry = buf_new(mem_temporary(s->config.mem));

    buf_put_blob(&entry, key);
    if (field.len > 0) buf_put_blob(&entry, field);
    if (argument.len > 0) buf_put(&entry, argument.at, argument.len);
    push_entry(&site->to_restore, buf_bytes(&entry));
    if (site->receiver != NULL) push_entry(&site->to_restore_after_transfer, buf_bytes(&entry));
    buf_free(&entry);
}

void site_queue_key_for_restore(struct shard *s, struct bytes key)
{
    site_queue_json_node(s, key, BYTES_OF(""), BYTES_OF(""));
}

void site_queue_restore(struct shard *s, struct store_crdt_collection *sb, enum item_type type)
{
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct crdt_hidden_element x;

    if (type == ITEM_JSON ? site_json_is_older_than_delete(s, sb) || site_json_is_outlived(s, sb)
                          : crdt_collection_first_hidden(&sb->crdt, type, 0, &scratch, &x))
        site_queue_key_for_restore(s, sb->key);
    buf_free(&scratch);
}

/* Removes a JSON document that has lost against a delete, or that has expired but hides another.
 * Returns false if there is none. A state transfer may hold only a part of a later document. */
static bool resolve_document(struct shard *s, struct store_crdt_collection *sb)
{
    if (s->site->receiver != NULL) return false;
    if (!site_json_remove_if_older(s, sb) &&
        !(site_json_is_outlived(s, sb) &&
          site_json_remove_expired_versions(s, sb, s->site->now.ms)))
        return false;
    site_report_collection_change(s, &(struct effect){.kind = EFFECT_REMOVE, .key = sb->key});
    return true;
}

/* Runs the rest of an entry that site_queue_json_node() has queued. Returns whether it wrote. */
static bool resolve_json_node(struct shard *s, struct store_crdt_collection *sb,
                              struct cursor entry)
{
    struct bytes field;

    check(get_blob(&entry, &field));
    if (bytes_equal(field, JSON_RECORD_FIELD)) {
        site_json_complete_record(s, &sb->crdt, entry);
        return false;
    }
    return site_json_check_array(s, sb, field, (struct bytes){entry.at, cursor_remaining(&entry)});
}

static uint32_t run_queued_entry(struct shard *s, struct cursor entry, uint32_t elements_max)
{
    struct bytes key;
    struct store_crdt_collection sb;
    struct item item;

    check(get_blob(&entry, &key));
    evaluation_flush_shared_entry(s);
    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return 0;
    evaluation_begin_entry(s, s->wall);
    site_collection_open(s, &sb, key, s->next_entry.index);
    const uint32_t n = cursor_remaining(&entry) > 0 ? resolve_json_node(s, &sb, entry)
                       : resolve_document(s, &sb)
                           ? (uint32_t)min_u64(1 + crdt_collection_count(&sb.crdt, ITEM_JSON),
                                               elements_max)
                           : site_restore_hidden(s, &sb, elements_max);
    site_collection_close(&sb, n > 0);
    shard_end_entry(s);
    return n;
}

bool site_run_queued_restores(struct shard *s)
{
    struct site *site = s->site;
    struct buf *queue = &site->to_restore;
    uint32_t left = (uint32_t)replica_budget_step_units(s);

    if (queue->len == 0 && site->receiver == NULL && site->to_restore_after_transfer.len > 0)
        queue = &site->to_restore_after_transfer;
    if (LIKELY(queue->len == 0)) return false;
    /* The writes of a leaving replica might reach no member. The members restore the elements. */
    if (site->rejoin != NULL) queue->len = 0;
    for (uint32_t n = 0; n < KEYS_PER_CALL && queue->len > 0 && left > 0; n++) {
        const size_t len = queue->len;

        if (!site->ready || !site_can_append(s)) return false;
        site->n_follow_ups++;
        left -= run_queued_entry(s, pop_entry(queue), left);
        /* This call's limit on restored elements is reached. Keep the key queued, because
         * it may have more elements to restore. */
        if (left == 0) queue->len = len;
    }
    if (queue->len == 0) buf_free(queue);
    return queue->len > 0;
}

/* ---- values that a collection of another type hides ---- */

void site_queue_hidden_types(struct shard *s, const struct store_crdt_collection *sb)
{
    struct buf *queue = &s->site->hidden_types;
    uint32_t n_types = sb->crdt.string == STRING_VALUE;

    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        n_types += crdt_collection_has_elements(&sb->crdt, type);
    if (n_types < 2 || queue->len > QUEUE_BYTES_MAX) return;
    buf_put_u64(queue, max_u64((uint64_t)s->wall.ms, (uint64_t)s->site->now.ms));
    buf_put_blob(queue, sb->key);
}

static void clean_hidden_types_of_key(struct shard *s, struct bytes key)
{
    struct store_crdt_collection sb;
    struct item item;

    evaluation_flush_shared_entry(s);
    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return;
    evaluation_begin_entry(s, s->wall);
    const enum item_type visible_type = site_visible_type(s, item);
    site_collection_open(s, &sb, key, s->next_entry.index);
    /* A last-writer-wins DEL may still remove the visible collection (site_tombstones.c). */
    const bool waits = !cell_is_empty(
        site_collection_load_cell(s->site, &sb.crdt, CELL_DELETE_TOMBSTONE));
    if (waits) site_queue_hidden_types(s, &sb);
    site_collection_close(&sb, !waits && site_remove_hidden_types(s, &sb, visible_type));
    shard_end_entry(s);
}

void site_clean_hidden_types(struct shard *s, struct stable_point settled)
{
    struct buf *queue = &s->site->hidden_types;
    size_t done = 0;

    if (LIKELY(queue->len == 0) || !s->site->ready || s->site->receiver != NULL) return;
    struct buf copy = buf_new(mem_temporary(s->config.mem));
    for (uint32_t n = 0; n < KEYS_PER_CALL && done < queue->len && site_can_append(s) &&
                         (int64_t)load_u64le(queue->at + done) < settled.time_ms;
         n++) {
        struct cursor in = {queue->at + done + sizeof(uint64_t), queue->at + queue->len};
        struct bytes key;

        check(get_blob(&in, &key));
        done = (size_t)(in.at - queue->at);
        buf_set(&copy, key); /* The queue may grow. */
        clean_hidden_types_of_key(s, buf_bytes(&copy));
    }
    buf_remove_prefix(queue, done);
    buf_free(&copy);
}

/* Every MODE multi replica removes the expired key. To avoid duplicates, only the first
 * replica in the list sends the `expired` event. */
void site_record_expired_event(struct shard *s, struct bytes key)
{
    const struct effect e = {.kind = EFFECT_DELETE, .flags = EFFECT_EXPIRED, .key = key};

    if (s->notify.events != NULL && s->site->ids[0].v == s->config.self.v)
        event_record_effect(s->notify.events, &e);
}
