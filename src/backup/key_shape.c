/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the number of elements from a DUMP payload, and subtracts its framing. See key_shape.h. */
#include "backup/key_shape.h"

#include "base/minmax.h"
#include "data/rdb/dump.h"

/* Returns the number of elements of a plain payload, or 0. Such a payload has fewer than 2^14,
 * because a larger collection is stored in parts. */
static uint64_t read_element_count(struct bytes payload)
{
    if (payload.len < 3 || payload.at[0] == KIND_STRING || payload.at[0] > KIND_ZSET) return 0;
    const uint64_t low_bits = payload.at[1] & 0x3f;
    return payload.at[1] < 0x40 ? low_bits : low_bits << 8 | payload.at[2];
}

static void measure_decoded_elements(struct backup_key_records *k, struct mem *mem,
                                     struct bytes payload)
{
    struct decoded_payload u = {.value = buf_new(mem)};

    if (dump_footer_is_valid(payload) && dump_decode_payload(payload, &u) == ERROR_NONE) {
        k->n_elements = u.expanded_elements > 0 ? u.expanded_elements : u.n_elements;
        k->tree_bytes = u.expanded_elements > 0 ? u.expanded_bytes : u.value.len;
    }
    buf_free(&u.value);
}

void backup_key_add_record(struct backup_key_records *k, struct mem *mem, const struct policy *to,
                           const struct backup_record *r, struct backup_key_part part)
{
    if (part.n_before == 0) {
        *k = (struct backup_key_records){
            .type = r->type, .name_bytes = r->key.len, .n_elements = part.n_total};
        if (part.n_total == 0 && r->type != ITEM_STRING)
            k->n_elements = read_element_count(r->value);
        if (part.n_total == 0 && (r->type == ITEM_STREAM || r->type == ITEM_JSON) &&
            policy_has_memory_options(to))
            measure_decoded_elements(k, mem, r->value);
    }
    k->payload_bytes += r->length;
}

struct key_shape backup_key_shape(const struct backup_key_records *k)
{
    /* Each name and value has at least one byte for its length. */
    const uint64_t per_element = k->type == ITEM_HASH   ? 2
                                 : k->type == ITEM_ZSET ? 1 + sizeof(double)
                                                        : 1;
    const uint64_t framing = k->type == ITEM_STRING
                                 ? 0
                                 : 2 + DUMP_FOOTER_BYTES + k->n_elements * per_element;

    return (struct key_shape){.type = k->type,
                              .name_bytes = k->name_bytes,
                              .n_elements = k->n_elements,
                              .value_bytes = k->payload_bytes - min_u64(k->payload_bytes, framing)};
}
