/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the cross-shard transaction that a log entry commits. See transaction.h. */
#include "feed/transaction.h"

enum { EFFECT_COST_BYTES = 16 };

struct feed_transaction feed_transaction_new(struct mem *mem)
{
    return (struct feed_transaction){.record = buf_new(mem), .texts = buf_new(mem)};
}

void feed_transaction_free(struct feed_transaction *t)
{
    buf_free(&t->record);
    buf_free(&t->texts);
}

void feed_transaction_begin(struct feed_transaction *t, struct bytes payload)
{
    t->effects = entry_effects_cursor(payload, NULL);
    t->record.len = 0;
    t->is_found = false;
}

/* Prepends one part of a transaction record to t->record, because a log entry stores the parts in
 * reverse order. Parts beyond the maximum size of a DONE record are skipped: they belong to a
 * PREPARED record, which is not needed. */
static void collect_record_part(struct feed_transaction *t, struct bytes value, uint32_t part)
{
    struct txn_record record;

    if ((uint64_t)part * SYSTEM_VALUE_MAX > TXN_DONE_BYTES_MAX) return;
    buf_extend(&t->record, value.len);
    memmove(t->record.at + value.len, t->record.at, t->record.len - value.len);
    memcpy(t->record.at, value.at, value.len);
    if (part > 0) return;
    t->is_found = txn_parse_record(&t->key, buf_bytes(&t->record), &record) &&
                  record.state == TXN_DONE;
    if (!t->is_found) t->record.len = 0;
}

bool feed_transaction_step(struct feed_transaction *t, size_t *budget)
{
    struct effect e;
    uint32_t part;

    while (*budget > 0 && !t->is_found && effect_decode(&t->effects, &e) == EFFECT_OK) {
        *budget -= *budget < EFFECT_COST_BYTES ? *budget : EFFECT_COST_BYTES;
        if (UNLIKELY(e.flags & EFFECT_SYSTEM) && e.kind == EFFECT_PUT && e.value.len > 0 &&
            txn_parse_item_key(e.key, &t->key, &part))
            collect_record_part(t, e.value, part);
    }
    return *budget > 0;
}

/* Appends the ids of the shards in `groups`. Also appends `self` if it is missing, as it is from a
 * record that lists only the transaction's hub shard. */
static void put_shards(struct buf *out, struct bytes groups, struct group_id self)
{
    bool has_self = false;
    uint32_t group;

    for (struct cursor in = cursor_of(groups); get_u32(&in, &group);) {
        buf_putf(out, "%u,", group);
        has_self |= group == self.v;
    }
    if (has_self)
        out->len--;
    else
        buf_putf(out, "%u", self.v);
}

void feed_transaction_add_fields(struct feed_transaction *t, struct group_id self,
                                 struct feed_entry_fields *fields)
{
    struct txn_record record;

    if (!t->is_found || !txn_parse_record(&t->key, buf_bytes(&t->record), &record)) return;
    const struct txn_id id = record.txn.id;
    t->texts.len = 0;
    buf_putf(&t->texts, "%u-%016llx-%llu", id.server.v, (unsigned long long)id.incarnation.v,
             (unsigned long long)id.number);
    const size_t id_len = t->texts.len;
    put_shards(&t->texts, record.txn.groups, self);
    feed_fields_add(fields, "txn", (struct bytes){t->texts.at, id_len});
    feed_fields_add(fields, "shards", (struct bytes){t->texts.at + id_len, t->texts.len - id_len});
}
