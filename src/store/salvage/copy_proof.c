/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a salvage with independent references. See copy_proof.h. */
#include "store/salvage/copy_proof.h"

#include "store/lost_ranges.h"

void copy_proof_seek(struct copy_proof *p, struct bytes from)
{
    size_t first = 0, end = p->n_known_keys;

    while (first < end) {
        const size_t middle = first + (end - first) / 2;
        if (bytes_compare(engine_key_bytes(&p->known_keys[middle]), from) < 0)
            first = middle + 1;
        else
            end = middle;
    }
    p->next_known_key = first;
}

static bool has_known_key(const struct copy_proof *p, struct bytes *key)
{
    if (p->next_known_key == p->n_known_keys) return false;
    *key = engine_key_bytes(&p->known_keys[p->next_known_key]);
    return true;
}

bool copy_proof_check_record(struct copy_proof *p, struct bytes key, struct bytes value)
{
    struct bytes known, found;

    if (p->lookups == NULL) return true;
    for (; has_known_key(p, &known) && bytes_compare(known, key) <= 0; p->next_known_key++)
        if (!bytes_equal(known, key) && p->ops->get_transient(p->lookups, known, &found))
            return false;
    return p->ops->get_transient(p->lookups, key, &found) &&
           kv_is_corrupt(found) == kv_is_corrupt(value) && bytes_equal(found, value);
}

bool copy_proof_check_end(struct copy_proof *p, struct bytes prefix)
{
    struct bytes known, found;

    if (p->lookups == NULL) return true;
    for (; has_known_key(p, &known) && known.len >= prefix.len &&
           memcmp(known.at, prefix.at, prefix.len) == 0;
         p->next_known_key++)
        if (p->ops->get_transient(p->lookups, known, &found)) return false;
    return true;
}

bool copy_proof_check_counts(struct kv copy, const struct root_record *root, uint64_t *n_lost_keys)
{
    struct kv_reader *reader = copy.ops->reader_open(copy.engine);
    struct bytes quarantine, lost = BYTES_OF("");
    struct engine_key key;

    engine_key_for_prefix(&key, 'Q', root->gen);
    const bool has_quarantine = copy.ops->get(reader, engine_key_bytes(&key), &quarantine);
    engine_key_for_prefix(&key, 'U', root->gen);
    (void)copy.ops->get(reader, engine_key_bytes(&key), &lost);
    const bool has_lost_keys = lost_ranges_affect(lost, POSITION_KEY);
    const bool has_lost_system_items = lost_ranges_affect(lost, POSITION_SYSTEM);
    copy.ops->reader_close(copy.engine, reader);
    if (has_quarantine || root->partial_index.v != 0) return true;

    struct root_record found = {.gen = root->gen};
    lost_ranges_count_remaining(copy, &found);
    if (found.keys < root->keys) *n_lost_keys += root->keys - found.keys;
    return (has_lost_keys || found.keys >= root->keys) &&
           (has_lost_system_items || found.system_items >= root->system_items);
}
