/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that changes random bytes of stored keys, pages, expiry entries and
 * root records on a single server. One client adds fields to hashes of several pages and sets
 * strings, and reads them back. When a reply is CORRUPT, the client deletes the key and
 * continues under a new name.
 *
 *    FB1  A read of an acknowledged write returns its value or CORRUPT, and never another
 *         value or nil.
 *    FB2  The scrub finds a changed byte that no command reads.
 *    FB3  Once the reported keys are deleted, no corrupt record remains. */
#include <stdio.h>

#include "base/mutation.h"
#include "context/context.h"
#include "shard/replica/corruption.h"
#include "sim/workloads/workload.h"
#include "store/disk/record.h"

enum { HASHES = 2, KEYS = 12, FIELDS_MAX = 80, TEXT_MAX = 96, FLIP_PER_MILLE = 15 };

struct tested_key {
    uint32_t name_suffix; /* Increases whenever the key has been deleted. */
    uint32_t n_writes;    /* Acknowledged writes; in a hash, the number of fields. */
    bool must_delete;
};

struct flipped_bytes_state {
    struct tested_key keys[KEYS];
    enum { REQUEST_WRITE, REQUEST_READ, REQUEST_DELETE } last_request;
    uint32_t key, field;
    bool has_flipped_last, has_deleted_all;
};

/* ---- the fault ---- */

/* A run changes either pages or the records of the hashes, because deleting a hash whose
 * record is corrupt leaves pages that no key can free. */
static bool may_corrupt_item(struct workload_run *run, const struct data_key *at)
{
    struct world *w = run->world;
    const struct shard *shard = machine_find_replica(&w->machines[0], world_group_under_test(w));
    const bool changes_pages = w->seed % 2 == 0;

    switch (key_position_kind((struct key_position){at->position})) {
    case POSITION_SYSTEM: break;
    case POSITION_PAGE: return changes_pages && shard != NULL && !shard_is_leaderless(shard);
    case POSITION_KEY: return !changes_pages || at->suffix.at[strlen("own:")] != 'h';
    }
    return false;
}

static bool may_corrupt_record(struct workload_run *run, struct bytes key,
                               const struct root_record *root, const struct engine_key *root_key)
{
    struct data_key at;

    if (engine_key_has_prefix(key, 'D', root->gen) && data_key_decode(key, &at))
        return may_corrupt_item(run, &at);
    return engine_key_has_prefix(key, 'T', root->gen) ||
           bytes_equal(key, engine_key_bytes(root_key));
}

/* Chooses one intact record of the workload's shard at random, or leaves *chosen empty.
 * Returns the number of that shard's records that have changed bytes. */
static uint32_t pick_intact_record(struct workload_client *c, struct engine_key *chosen)
{
    struct world *w = c->run->world;
    const struct kv kv = kv_memory_as_kv(w->machines[0].kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    uint32_t n_intact = 0, n_changed = 0;
    struct root_record root = {0};
    struct bytes key, value;
    struct engine_key root_key;

    chosen->len = 0;
    engine_key_for_root(&root_key, world_group_under_test(w));
    bool more = kv.ops->get(reader, engine_key_bytes(&root_key), &value) &&
                root_record_decode(value, &w->mem, &root) &&
                kv.ops->seek_in(reader, BYTES_OF("D"), 0, &key, &value);
    for (; more; more = kv.ops->next(reader, &key, &value)) {
        const enum kv_check_result result = kv.ops->last_check(reader);
        if (!may_corrupt_record(c->run, key, &root, &root_key) || result == KV_UNCHECKED) continue;
        if (result != KV_VALID)
            n_changed++;
        else if (prng_below(&c->prng, ++n_intact) == 0)
            engine_key_set(chosen, key);
    }
    root_record_free(&root, &w->mem);
    kv.ops->reader_close(kv.engine, reader);
    return n_changed;
}

static void flip_random_bit(struct workload_client *c)
{
    struct world *w = c->run->world;
    struct engine_key key;
    size_t len;

    (void)pick_intact_record(c, &key);
    if (key.len == 0) return;
    uint8_t *stored = kv_memory_raw_record(w->machines[0].kv, engine_key_bytes(&key), &len);
    const size_t at = prng_below(&c->prng, len);
    stored[at] ^= (uint8_t)(1 << prng_below(&c->prng, 8));
    world_log(w, "flipping a bit of byte %zu of a record of kind %c", at, key.at[0]);
    w->report.marks[MARK_bit_flips]++;
}

/* ---- requests ---- */

static const char *format_expected_value(const struct flipped_bytes_state *f, char out[TEXT_MAX])
{
    snprintf(out, TEXT_MAX, "%020u-%020u-%020u", f->key, f->keys[f->key].name_suffix, f->field);
    return out;
}

static void send_key_request(struct workload_client *c, struct flipped_bytes_state *f, uint32_t key)
{
    const struct tested_key *k = &f->keys[key];
    const bool is_hash = key < HASHES;
    char value[TEXT_MAX];

    f->key = key;
    f->field = 0;
    if (k->must_delete) {
        f->last_request = REQUEST_DELETE;
        workload_send(c, "DEL own:%s%u-%u", is_hash ? "h" : "", key, k->name_suffix);
    } else if (k->n_writes == 0 || (k->n_writes < FIELDS_MAX && prng_chance(&c->prng, 600))) {
        f->last_request = REQUEST_WRITE;
        f->field = is_hash ? k->n_writes : 0;
        if (is_hash)
            workload_send(c, "HSET own:h%u-%u %u %s", key, k->name_suffix, f->field,
                          format_expected_value(f, value));
        else
            workload_send(c, "SET own:%u-%u %s EX 10000", key, k->name_suffix,
                          format_expected_value(f, value));
    } else {
        f->last_request = REQUEST_READ;
        f->field = is_hash ? (uint32_t)prng_below(&c->prng, k->n_writes) : 0;
        if (is_hash)
            workload_send(c, "HGET own:h%u-%u %u", key, k->name_suffix, f->field);
        else
            workload_send(c, "GET own:%u-%u", key, k->name_suffix);
    }
}

/* Changes one more byte, and sends nothing until the scrub has found a corrupt record. */
static void send_final_request(struct workload_client *c, struct flipped_bytes_state *f)
{
    struct world *w = c->run->world;
    const struct shard *shard = machine_find_replica(&w->machines[0], world_group_under_test(w));
    struct engine_key unused;

    if (shard == NULL) return;
    if (!f->has_flipped_last) flip_random_bit(c);
    f->has_flipped_last = true;
    if (shard_is_corrupt(shard) && !f->has_deleted_all) {
        for (uint32_t i = 0; i < KEYS; i++)
            f->keys[i].must_delete = true;
        f->has_deleted_all = true;
    }
    for (uint32_t i = 0; i < KEYS; i++) {
        if (!f->keys[i].must_delete) continue;
        send_key_request(c, f, i);
        return;
    }
    c->run->is_done = !shard_is_corrupt(shard) && pick_intact_record(c, &unused) == 0;
}

static void send_next_request(struct workload_client *c)
{
    struct flipped_bytes_state *f = c->run->state;

    if (c->index != 0) return;
    if (c->run->is_finishing) {
        send_final_request(c, f);
        return;
    }
    /* While the server is down, the workload's shard is unknown. */
    if (prng_chance(&c->prng, FLIP_PER_MILLE) && world_group_under_test(c->run->world).v != 0)
        flip_random_bit(c);
    send_key_request(c, f,
                     (uint32_t)prng_below(&c->prng, prng_chance(&c->prng, 500) ? HASHES : KEYS));
}

static void on_reply(struct workload_client *c, enum op_outcome outcome, struct bytes reply)
{
    struct flipped_bytes_state *f = c->run->state;
    struct tested_key *k = &f->keys[f->key];
    char value[TEXT_MAX], expected[2 * TEXT_MAX];

    if (bytes_start_with(reply, "-CORRUPT")) k->must_delete = true;
    if (outcome != OUTCOME_OK) return;
    if (f->last_request == REQUEST_DELETE)
        *k = (struct tested_key){.name_suffix = k->name_suffix + 1};
    if (f->last_request == REQUEST_WRITE) k->n_writes++;
    if (f->last_request != REQUEST_READ) return;
    (void)format_expected_value(f, value);
    snprintf(expected, sizeof expected, "$%zu\r\n%s\r\n", strlen(value), value);
    if (!bytes_equal(reply, bytes_of_str(expected)))
        world_fail(c->run->world, "a read of key %u returned a wrong value or nil (FB1)", f->key);
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    struct world *w = run->world;
    struct shard *shard = machine_find_replica(m, world_group_under_test(w));

    if (IS_MUTANT(w->mutant, checksum_unverified)) kv_memory_skip_verification(m->kv);
    /* Set the scrub interval directly, as CONFIG SET would. Scrub less often until the final phase,
     * so that client commands find most of the corruption first. */
    m->process->server->config.limits.scrub_interval_ns = (run->is_finishing ? 1 : 4) * NS_PER_SEC;
    if (shard != NULL && w->time.n_events % 128 == 0) shard_request_checkpoint(shard);
}

const struct workload workload_flipped_bytes = {
    .state_bytes = sizeof(struct flipped_bytes_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = inspect_server,
    .pause_ms_max = 10,
    .owns_keyspace = true,
    .timeout_message = "a changed byte is not found, or stays after its key was deleted (FB2, FB3)",
};
