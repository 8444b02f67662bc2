/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoders of stored records, and of snapshots, which consist of such records.
 * The first input byte selects the decoder from the array `decoders`. */
#include "base/hash.h"
#include "data/effect.h"
#include "mem_test_alloc.h"
#include "meta/record.h"
#include "replication/raft/raft.h"
#include "shard/txn/claims.h"
#include "shard/txn/record_codec.h"
#include "shard/txn/txn.h"
#include "store/disk/checksum.h"
#include "store/disk/kv_memory.h"
#include "store/disk/record.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- cluster metadata ---- */

/* Appends the effect that stores the decoded `value` again, if `value` decodes. */
static void rewrite_record(struct buf *out, enum meta_record_kind kind, struct bytes value)
{
    struct meta_cluster cluster;
    struct meta_server server;
    struct meta_keyspace keyspace;
    struct meta_shard shard;

    if (kind == RECORD_CLUSTER && record_cluster_decode(value, &cluster))
        record_put_cluster(out, &cluster, false);
    if (kind == RECORD_SERVER && record_server_decode(value, &server))
        record_put_server(out, &server, false);
    if (kind == RECORD_KEYSPACE && record_keyspace_decode(value, &keyspace))
        record_put_keyspace(out, &keyspace, false);
    if (kind == RECORD_SHARD && record_shard_decode(value, &shard))
        record_put_shard(out, &shard, false);
}

/* A rewritten record may omit default values, and must then stay the same. */
static void check_rewrite(struct mem *mem, struct bytes key, struct bytes value)
{
    struct buf once = buf_new(mem), twice = buf_new(mem);
    struct meta_record_key decoded;
    struct effect e;

    if (record_key_decode(key, &decoded)) rewrite_record(&once, decoded.kind, value);
    struct cursor in = cursor_of(buf_bytes(&once));
    if (effect_decode(&in, &e) == EFFECT_OK) {
        check(decoded.kind == RECORD_KEYSPACE || bytes_equal(e.value, value));
        rewrite_record(&twice, decoded.kind, e.value);
    }
    check(bytes_equal(buf_bytes(&once), buf_bytes(&twice)));
    buf_free(&once);
    buf_free(&twice);
}

static void check_lookups(const struct meta *m)
{
    struct buf options = buf_new(m->mem);

    for (uint32_t i = 0; i < m->n_servers; i++)
        check(meta_server(m, m->servers[i]->id) == m->servers[i]);
    for (uint32_t i = 0; i < m->n_shards; i++)
        check(meta_shard(m, m->shards[i]->group) == m->shards[i]);
    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        const struct meta_keyspace *k = m->keyspaces[i];
        check(meta_keyspace_by_name(m, meta_text_bytes(&k->name)) == k);
        policy_print(&options, &k->policy);
    }
    for (uint32_t database = 0; database < N_DATABASES; database++) {
        const struct meta_shard *s = meta_shard_for_key(m, (uint8_t)database, BYTES_OF("k:a"));
        check(s == NULL || meta_shard(m, s->group) == s);
    }
    buf_free(&options);
}

/* The input is pairs of blobs: a key, and a record or nothing for a delete. As in a server,
 * the first refused record is the last. */
static void fuzz_metadata(struct mem *mem, struct bytes input)
{
    struct effect e = {.type = ITEM_STRING};
    struct cursor in = cursor_of(input);
    struct meta m;

    meta_init(&m, mem, META_FEATURE_LEVEL_MAX);
    while (get_blob(&in, &e.key) && get_blob(&in, &e.value)) {
        e.kind = e.value.len > 0 ? EFFECT_PUT : EFFECT_DELETE;
        check_rewrite(mem, e.key, e.value);
        if (!meta_apply(&m, &e)) break;
        check_lookups(&m);
    }
    meta_free(&m);
}

/* ---- snapshots ---- */

static void check_installed(struct store *s, struct bytes stream, struct mem *mem)
{
    struct store_snapshot *snapshot = store_snapshot_open(s);
    struct buf again = buf_new(mem);
    struct key_position from = {0}, at;
    struct bytes key;
    struct item item, found;
    bool is_last;

    store_verify(s);
    for (uint32_t skip = 0; store_next_key(s, from, skip, &at, &key, &item); from = at) {
        skip = at.v == from.v ? skip + 1 : 1;
        check(store_find(s, key, &found) && found.type == item.type);
    }
    check(snapshot != NULL);
    store_snapshot_read(snapshot, 0, stream.len + 1, &again, &is_last);
    check(is_last && bytes_equal(buf_bytes(&again), stream));
    store_snapshot_close(snapshot);
    buf_free(&again);
}

/* The input is the records of a snapshot, each in a blob. The target adds the checksums. An
 * installed snapshot must be readable, and must give the same snapshot again. */
static void fuzz_snapshot(struct mem *mem, struct bytes input)
{
    struct kv_memory *engine = kv_memory_new(mem);
    struct buf stream = buf_new(mem);
    struct bytes record;
    uint64_t chain = 0;
    bool found;
    struct store *s = store_open(
        &(struct store_config){.group = {1}, .kv = kv_memory_as_kv(engine), .mem = mem}, &found);

    for (struct cursor in = cursor_of(input); get_blob(&in, &record) && record.len > 0;)
        store_snapshot_append_record(&stream, record, &chain);
    store_install_begin(s, &(struct store_base){.index = {1}, .term = {1}});
    if (store_install_receive(s, buf_bytes(&stream)) == STORE_INSTALL_COMPLETE) {
        struct kv_job *job = store_install_job(s);
        store_job_done(s, job, kv_memory_run_job(engine, job, 0));
        check(store_poll_installed(s));
        check_installed(s, buf_bytes(&stream), mem);
    }
    store_free(s);
    kv_memory_free(engine);
    buf_free(&stream);
}

/* ---- single records ---- */

/* The input is a key in a blob, and a value. The value may be any stored bytes. With
 * checksums, one changed bit must be detected, or be corrected from a second copy. */
static void fuzz_checksums(struct mem *mem, struct bytes input)
{
    struct cursor in = cursor_of(input);
    struct bytes key, decoded;

    if (!get_blob(&in, &key) || key.len == 0 || key.len > KV_KEY_MAX) return;
    /* An entry of the expiry index has no value. */
    const struct bytes value = {in.at, key.at[0] == 'T' ? 0 : cursor_remaining(&in)};
    const size_t len = checksum_stored_bytes(key, value.len);
    uint8_t *stored = mem_alloc(mem, len);

    if (checksum_decode(key, value, &decoded) != KV_CORRUPT) check(decoded.len <= value.len);
    checksum_encode(key, value, stored);
    check(checksum_decode(key, (struct bytes){stored, len}, &decoded) != KV_CORRUPT);
    check(bytes_equal(decoded, value));
    stored[hash64(input) % len] ^= 1 << (hash64(input) >> 61);
    check(checksum_decode(key, (struct bytes){stored, len}, &decoded) == KV_CORRUPT ||
          bytes_equal(decoded, value));
    mem_free(mem, stored, len);
}

/* A shard's root record must encode to the same bytes. */
static void fuzz_root(struct mem *mem, struct bytes input)
{
    static uint8_t again[ROOT_RECORD_BYTES_MAX];
    struct root_record root = {.gen = 0};

    if (root_record_decode(input, mem, &root))
        check(bytes_equal((struct bytes){again, root_record_encode(&root, again)}, input));
    root_record_free(&root, mem);
}

/* Raft's persistent state and a configuration must survive encoding and decoding. */
static void fuzz_raft_records(struct mem *mem, struct bytes input)
{
    static struct raft_config config;
    struct buf again = buf_new(mem);
    struct raft_hard_state state;

    if (raft_hard_state_decode(input, &state)) {
        raft_hard_state_encode(&again, &state);
        check(bytes_equal(buf_bytes(&again), input));
    }
    again.len = 0;
    if (raft_config_decode(input, &config)) {
        raft_config_encode(&again, &config);
        check(bytes_equal(buf_bytes(&again), input));
    }
    buf_free(&again);
}

/* A lock must survive encoding and decoding. */
static void fuzz_lock(struct mem *mem, struct bytes input)
{
    struct buf encoded = buf_new(mem);
    struct lock_record lock, again;

    if (!lock_decode(input, &lock)) return;
    lock_encode(&encoded, &lock);
    check(lock_decode(buf_bytes(&encoded), &again) && lock.used_ms <= lock.ttl_ms);
    check(again.token == lock.token && again.ttl_ms == lock.ttl_ms &&
          again.used_ms == lock.used_ms && bytes_equal(again.owner, lock.owner));
    buf_free(&encoded);
}

/* The value of a request id must survive encoding and decoding. */
static void fuzz_request_id(struct mem *mem, struct bytes input)
{
    struct buf encoded = buf_new(mem);
    struct dedup_value value, again;

    if (!dedup_value_decode(input, &value)) return;
    dedup_value_encode(&encoded, &value);
    check(dedup_value_decode(buf_bytes(&encoded), &again));
    check(again.has_reply == value.has_reply && again.fingerprint == value.fingerprint &&
          bytes_equal(again.reply, value.reply));
    buf_free(&encoded);
}

/* The input is the key of a transaction's record in a blob, and the record. The change feed
 * reads a record part by part, so the list of shards must be accepted only when complete. */
static void fuzz_transaction(struct mem *mem, struct bytes input)
{
    struct cursor in = cursor_of(input);
    struct bytes item_key;
    struct txn_record_key key;
    struct txn_record record;
    uint32_t part;

    (void)mem;
    if (!get_blob(&in, &item_key) || !txn_parse_item_key(item_key, &key, &part)) return;
    check(key.number <= TXN_OPEN_MAX);
    if (!txn_parse_record(&key, (struct bytes){in.at, cursor_remaining(&in)}, &record)) return;
    const size_t len = (size_t)(record.rest.at - in.at);
    check(len + record.rest.len == cursor_remaining(&in) &&
          record.txn.groups.len % sizeof(uint32_t) == 0);
    check(!txn_parse_record(&key, (struct bytes){in.at, len - 1}, &record));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const decoders[])(struct mem *, struct bytes) = {
        fuzz_metadata,     fuzz_snapshot, fuzz_checksums,  fuzz_root,
        fuzz_raft_records, fuzz_lock,     fuzz_request_id, fuzz_transaction};
    struct mem mem = mem_for_test();

    if (size == 0 || data[0] >= sizeof decoders / sizeof *decoders) return 0;
    decoders[data[0]](&mem, (struct bytes){data + 1, size - 1});
    check(mem.used == 0);
    return 0;
}
