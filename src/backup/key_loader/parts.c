/* SPDX-License-Identifier: Apache-2.0 */
/* Pipelines the parts of a large collection, so that the server has work while it syncs its log and
 * while the next part is prepared.
 *
 * A part is sent ahead only after the server has added an earlier part, which shows that the key is
 * not somebody else's. The server adds a part only if the collection has exactly the elements of
 * the earlier parts, so after a failed part the later parts change nothing. Any reply other than OK
 * therefore ends the pipeline, and the outstanding parts are repeated one at a time (large.c). */
#include "backup/key_loader/attempt.h"
#include "data/type.h"

enum { PARTS_MAX = 8, PART_BYTES_MAX = 1 << 20 };

struct sent_part {
    struct buf command;
    struct bytes payload; /* Points into `command`. */
    uint64_t element_offset;
};

struct load_parts {
    struct load_key key; /* The name points into `name`. */
    struct buf name;
    uint32_t first, n; /* The outstanding parts in the ring `sent`. */
    struct sent_part sent[PARTS_MAX];
};

struct load_parts *load_parts_new(struct mem *mem)
{
    struct load_parts *p = mem_alloc_zeroed(mem, sizeof *p);

    p->name = buf_new(mem);
    for (uint32_t i = 0; i < PARTS_MAX; i++)
        p->sent[i].command = buf_new(mem);
    return p;
}

void load_parts_free(struct load_parts *p)
{
    struct mem *mem = p->name.mem;

    buf_free(&p->name);
    for (uint32_t i = 0; i < PARTS_MAX; i++)
        buf_free(&p->sent[i].command);
    mem_free(mem, p, sizeof *p);
}

static struct sent_part *part_at(struct load_parts *p, uint32_t i)
{
    return &p->sent[(p->first + i) % PARTS_MAX];
}

/* Repeats all outstanding parts. The reply to the oldest part has been read. */
static bool repeat_parts(struct key_loader *l)
{
    struct load_parts *p = l->parts;
    const uint32_t n = p->n;

    for (uint32_t i = 1; i < n; i++)
        (void)load_receive(l);
    p->n = 0;
    for (uint32_t i = 0; i < n && l->collection_counter != NULL; i++) {
        const struct sent_part *part = part_at(p, i);
        const struct load_value value = {.length = part->payload.len, .bytes = part->payload};
        if (!load_part_and_wait(l, &p->key, part->element_offset, &value)) return false;
    }
    return true;
}

/* Reads replies until at most `n_max` parts are outstanding. */
static bool receive_part_replies(struct key_loader *l, uint32_t n_max)
{
    struct load_parts *p = l->parts;

    for (; p->n > n_max; p->n--, p->first++) {
        const struct resp_value *reply = load_receive(l);
        if (reply == NULL || reply->kind != VALUE_SIMPLE) return repeat_parts(l);
    }
    return true;
}

static bool send_part(struct key_loader *l, const struct load_key *key, uint64_t element_offset,
                      struct bytes payload)
{
    struct load_parts *p = l->parts;
    struct sent_part *part = part_at(p, p->n);
    struct reply out = {&part->command, 2};

    if (!load_check_before_send(l)) return false;
    p->name.len = 0;
    buf_reserve(&p->name, key->name.len + 1);
    buf_put(&p->name, key->name.at, key->name.len);
    p->key = *key;
    p->key.name = buf_bytes(&p->name);
    part->command.len = 0;
    load_encode_write_prefix(l, &out, key, (int64_t)element_offset);
    reply_bulk(&out, payload);
    const size_t payload_end = part->command.len - strlen("\r\n");
    load_encode_write_suffix(l, &out, key, (int64_t)element_offset);
    part->payload = (struct bytes){part->command.at + payload_end - payload.len, payload.len};
    part->element_offset = element_offset;
    p->n++;
    load_send(l, buf_bytes(&part->command));
    return true;
}

/* The size of a hash with field TTLs does not show which parts the hash has. Nor does every part of
 * a type with its own layout have to change the size. */
static bool can_send_ahead(const struct key_loader *l, const struct load_key *key,
                           const struct load_value *value)
{
    return !l->compare_only && l->collection_counter == &l->counts->written &&
           l->existing_elements == 0 && !key->has_field_ttls &&
           !type_has_flag(key->type, TYPE_HAS_OWN_LAYOUT) && value->read == NULL &&
           value->length <= PART_BYTES_MAX;
}

bool load_collection_part(struct key_loader *l, const struct load_key *key, uint64_t element_offset,
                          const struct load_value *value)
{
    if (element_offset == 0) return load_part_and_wait(l, key, 0, value);
    if (!receive_part_replies(l, can_send_ahead(l, key, value) ? PARTS_MAX - 1 : 0)) return false;
    if (l->collection_counter == NULL) return true;
    return can_send_ahead(l, key, value) ? send_part(l, key, element_offset, value->bytes)
                                         : load_part_and_wait(l, key, element_offset, value);
}

bool load_finish_collection(struct key_loader *l)
{
    return receive_part_replies(l, 0);
}
