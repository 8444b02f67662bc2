/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes backup streams into keys and values. See backup_contents.h. */
#include "sim/checkers/backup_contents.h"

#include <inttypes.h>

#include "sim/exemption.h"

void backup_contents_clear(struct backup_contents *c)
{
    if (c->unparsed.mem == NULL) c->unparsed = c->bytes = buf_new(&c->world->mem);
    c->unparsed.len = c->bytes.len = 0;
    c->n = c->n_earlier_keys = 0;
}

void backup_contents_begin_shard(struct backup_contents *c, const struct parsed_reply *head)
{
    c->n_announced = -1;
    for (uint32_t i = 0; i + 1 < head->n_parts; i++)
        if (head->parts[i].type == '$' && bytes_equal(head->parts[i].text, BYTES_OF("keys")))
            c->n_announced = head->parts[i + 1].n;
    c->reader = (struct backup_reader){0};
    c->n_earlier_keys = c->n;
}

static void add_backup_record(struct backup_contents *c, const struct backup_record *r)
{
    if (r->kind == BACKUP_PIECE) {
        buf_put(&c->bytes, r->value.at, r->value.len);
        c->keys[c->n - 1].value_len += r->value.len;
    }
    if (r->kind != BACKUP_KEY) return;
    if (c->n == c->cap) {
        const uint32_t cap = c->cap > 0 ? 2 * c->cap : 64;
        c->keys = mem_resize(&c->world->mem, c->keys, c->cap * sizeof *c->keys,
                             cap * sizeof *c->keys);
        c->cap = cap;
    }
    const size_t at = c->bytes.len;
    buf_put(&c->bytes, r->key.at, r->key.len);
    buf_put(&c->bytes, r->value.at, r->value.len);
    c->keys[c->n++] = (struct backup_contents_key){at, r->key.len, at + r->key.len, r->value.len};
}

void backup_contents_add_piece(struct backup_contents *c, struct bytes piece)
{
    struct backup_record record;
    size_t at = 0, used;

    buf_put(&c->unparsed, piece.at, piece.len);
    for (;;) {
        const struct bytes rest = {c->unparsed.at + at, c->unparsed.len - at};
        const enum backup_result r = backup_read_record(&c->reader, rest, &record, &used);
        if (r == BACKUP_INCOMPLETE || (r == BACKUP_DONE && rest.len == 0)) break;
        if (r != BACKUP_OK) world_fail(c->world, "a backup is corrupt (B1)");
        add_backup_record(c, &record);
        at += used;
    }
    buf_remove_prefix(&c->unparsed, at);
}

void backup_contents_end_shard(struct backup_contents *c)
{
    /* After KEYSPACE CREATE ... ADOPT, a backup may have fewer keys than BACKUP BEGIN announced.
     * That count includes leftover copies of the moved keys, which the backup omits. */
    const int64_t omitted = c->n_announced - (int64_t)c->reader.n_keys;

    if (!c->reader.has_trailer || omitted < 0 ||
        (omitted > 0 &&
         !EXEMPT(backup_count_after_adoption, c->world->report.marks[MARK_adoptions] > 0) &&
         !EXEMPT(backup_omits_expired_multi_keys, (c->world->plan->traits & PLAN_MULTI) != 0)))
        world_fail(c->world,
                   "a backup announced %" PRId64 " keys but ended normally after %" PRIu64 " (B1)",
                   c->n_announced, c->reader.n_keys);
}

bool backup_contents_find_value(const struct backup_contents *c, struct bytes key,
                                struct bytes *value)
{
    for (uint32_t i = 0; i < c->n; i++) {
        const struct backup_contents_key *k = &c->keys[i];
        if (!bytes_equal(key, (struct bytes){c->bytes.at + k->key_at, k->key_len})) continue;
        *value = (struct bytes){c->bytes.at + k->value_at, k->value_len};
        return true;
    }
    return false;
}
