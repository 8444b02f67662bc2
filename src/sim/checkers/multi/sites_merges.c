/* SPDX-License-Identifier: Apache-2.0 */
/* Checks rule Y3 of sites.h for keys whose writes have merge rules. The names of these
 * keys start with "own:m" and end in a letter for the command that writes them
 * (multi_collections.c). A site (one server's replica) must show:
 *
 *   s  PFADD              the union of all sketches that the site has seen
 *   z  ZADD GT            the highest score
 *   o  SETBIT to 1        the OR of all values
 *   b  SETBIT to 0 or 1   for each bit, the latest write that changed it
 *
 * The expected value is computed from all writes that the site has seen, and not from the
 * stored versions. Writes of feature level 3 have no rule and can be lost. For a key with
 * such a write, the only check is that all sites finally agree. */
#include <inttypes.h>

#include "crdt/array_insert.h"
#include "data/string/hll.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/exemption.h"

struct merge_write {
    uint32_t entry;
    struct buf value;
    /* For a bitmap, a mask of the bits that this write changed on the replica that
     * received the command from the client. */
    struct buf changed_bits;
};

static char merge_kind_letter(const struct site_key *k)
{
    return k->name[strlen(k->name) - 1];
}

static bool has_later_timestamp(const struct sites *s, const struct merge_write *a,
                                const struct merge_write *b)
{
    if (a->entry == b->entry) return a > b;
    return oracle_is_later(s->oracle, a->entry, b->entry);
}

static bool bit_at(const struct buf *b, size_t bit)
{
    return bit / 8 < b->len && (b->at[bit / 8] & 0x80 >> bit % 8) != 0;
}

static bool expected_bit(const struct sites *s, const struct site_key *k,
                         const struct oracle_vector *seen, size_t bit)
{
    const struct merge_write *last = NULL;

    for (const struct merge_write *w = k->merges; w < k->merges + k->n_merges; w++)
        if (bit_at(&w->changed_bits, bit) && oracle_has_seen(s->oracle, seen, w->entry) &&
            (last == NULL || has_later_timestamp(s, w, last)))
            last = w;
    return last != NULL && bit_at(&last->value, bit);
}

/* Stores in s->expected the reply that a read of the key `k` must get at a replica with the version
 * vector `seen`. Returns false if that replica has seen no write to the key. */
static bool compute_merged_value(struct sites *s, const struct site_key *k,
                                 const struct oracle_vector *seen)
{
    struct hll sketch = {0};
    double score = 0;
    size_t len = 0;

    s->expected.len = 0;
    for (uint32_t i = 0; i < k->n_merges; i++) {
        const struct buf *value = &k->merges[i].value;

        if (!oracle_has_seen(s->oracle, seen, k->merges[i].entry)) continue;
        if (value->len > len) len = value->len;
        if (merge_kind_letter(k) == 's') check(hll_merge(&sketch, buf_bytes(value)));
        if (merge_kind_letter(k) == 'z' && score_decode(value->at) > score)
            score = score_decode(value->at);
    }
    if (len == 0) return false;
    if (merge_kind_letter(k) == 's') {
        buf_putf(&s->expected, "%" PRId64, hll_count(&sketch));
    } else if (merge_kind_letter(k) == 'z') {
        buf_putf(&s->expected, "%.0f", score);
    } else {
        memset(buf_extend(&s->expected, len), 0, len);
        for (size_t bit = 0; bit < len * 8; bit++)
            s->expected.at[bit / 8] |= (uint8_t)(expected_bit(s, k, seen, bit) << (7 - bit % 8));
    }
    return true;
}

void sites_record_merge_write(struct sites *s, uint32_t key, uint32_t entry,
                              const struct oracle_vector *seen, const struct effect *e)
{
    struct site_key *k = &s->keys[key];
    struct mem *mem = &s->world->mem;
    struct merge_write w = {entry, buf_new(mem), buf_new(mem)};

    if (e->kind != EFFECT_PUT || e->type == ITEM_TOMBSTONE)
        /* Ignore removals, and writes to the record that holds a sorted set's type and
         * TTL. */
        return;
    const bool has_rule = write_merge_rule(sites_effect_to_write(s, entry, e)).len > 0;
    if (!has_rule && s->world->plan->initial_level == 0)
        sites_fail_effect(s, s->entries[entry].machine, e, "without a merge rule (Y3)");
    k->may_lose_writes = k->may_lose_writes || !has_rule;
    buf_put(&w.value, e->value.at, e->value.len);
    buf_put(&w.changed_bits, e->value.at, e->value.len);
    (void)compute_merged_value(s, k, seen);
    for (size_t i = 0; i < w.changed_bits.len && i < s->expected.len; i++)
        w.changed_bits.at[i] ^= s->expected.at[i];
    k->merges = array_insert_gap(mem, k->merges, &k->n_merges, &k->merges_cap, k->n_merges,
                                 sizeof w);
    k->merges[k->n_merges - 1] = w;
    s->world->report.marks[MARK_merge_rule_writes] += has_rule;
}

static bool read_merged_key(struct sites *s, struct shard *shard, const struct site_key *k,
                            struct parsed_reply *got)
{
    const char letter = merge_kind_letter(k);
    const enum command_id id = letter == 's'   ? COMMAND_PFCOUNT
                               : letter == 'z' ? COMMAND_ZSCORE
                                               : COMMAND_GET;

    return sites_read_locally(s, shard, id, k->name,
                              letter == 'z' ? BYTES_OF("a") : (struct bytes){NULL, 0}, got);
}

bool sites_check_merged_key(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key)
{
    const struct site_key *k = &s->keys[key];
    struct parsed_reply got;

    if (!compute_merged_value(s, k, &s->logs[machine].seen)) return false;
    if (!EXEMPT(merges_below_level_4, k->may_lose_writes) && read_merged_key(s, shard, k, &got) &&
        !bytes_equal(got.parts[0].text, buf_bytes(&s->expected)))
        sites_fail_wrong_reply(s, machine, k->name, "a read of", &got);
    return true;
}

void sites_check_merged_key_agrees(struct sites *s, uint32_t machine, uint32_t key)
{
    const struct site_key *k = &s->keys[key];
    struct parsed_reply got;

    if (!read_merged_key(s, sites_find_replica(s->world, machine), k, &got)) return;
    s->expected.len = 0;
    buf_put(&s->expected, got.parts[0].text.at, got.parts[0].text.len);
    for (uint32_t i = 0; i < machine; i++) {
        struct shard *other = sites_find_replica(s->world, i);

        if (other != NULL && read_merged_key(s, other, k, &got) &&
            !bytes_equal(got.parts[0].text, buf_bytes(&s->expected)))
            world_fail(s->world, "s%" PRIu32 " and s%" PRIu32 " disagree about %s (Y10)", i + 1,
                       machine + 1, k->name);
    }
}
