/* SPDX-License-Identifier: Apache-2.0 */
/* Workloads (workload.h) that corrupt stored records and check their repair. The clients write each
 * key once and read the keys back. One client also sends KEYSPACE CHECK.
 *
 *   RP1  No read returns a wrong value. The exception is a value with a valid checksum, until a
 *        comparison has found its replica.
 *   RP2  Only a corrupted replica is found to have diverged, and it stays so until its data is
 *        replaced.
 *   RP3  After the faults, KEYSPACE CHECK ends with all replicas healthy, and every acknowledged
 *        write can be read.
 *   RP4  If all replicas have the same corrupt record, no replica is removed, and the other keys
 *        can be read. The same holds in MODE paxos if a majority has the corrupt record, and a
 *        higher ballot for its hash slot than the intact replica. Overwriting the key must then end
 *        the repair.
 *   RP6  A replica whose records are intact never needs repair. Unless its server has restarted
 *        since the corruption, each of its checkpoints has the right key count.
 *
 * In workload_sole_copy, a corrupt MODE multi replica is partitioned when its withdrawal is
 * committed, before its server learns of that. The replica then serves its clients again. The other
 * replicas therefore begin the repair while only the corrupt replica has acknowledged writes.
 *
 * In workload_halted_member, a second MODE paxos replica halts as soon as the corrupt replica has
 * left the shard. The two remaining members then have no working majority.
 *
 * In workload_corrupt_majority, a record is corrupt on all MODE paxos replicas but one. That
 * replica may be partitioned, while the clients increment a counter in the record's hash slot.
 *
 * In workload_hidden_keys, two records disappear from the leader's storage engine. The clients
 * write one of the keys again, which the leader then logs as new.
 *
 * In workload_survivor, a client lowers REPLICAS to 1. The remaining replica then gets a corrupt
 * record, which no client reads until the end. */
#include <stdio.h>
#include <stdlib.h>

#include "context/context.h"
#include "data/backup_format.h"
#include "shard/paxos/acceptor.h"
#include "shard/replica/corruption.h"
#include "shard/replica/repair.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "store/disk/record.h"
#include "store/readers/export.h"

enum { KEYS_MAX = 600, CORRUPTIONS_MAX = 3, TEXT_MAX = 48, NO_KEY = KEYS_MAX };
enum { PARTITION_MS = 5000, ALTER_AT_KEYS = 40 };

enum corruption_kind {
    CORRUPTION_FLIP,
    CORRUPTION_DIVERGE,
    CORRUPTION_ALL,
    CORRUPTION_SOLE_COPY,
    CORRUPTION_AND_HALT,
    CORRUPTION_MAJORITY,
    CORRUPTION_HIDE,
    CORRUPTION_SURVIVOR,
};

struct pending_request {
    enum { REQUEST_SET, REQUEST_GET, REQUEST_CHECK, REQUEST_ALTER, REQUEST_INCR } kind;
    uint32_t key;
    int64_t counter; /* The counter's highest acknowledged value when the request was sent. */
    bool may_be_wrong;
};

struct repairs_state {
    enum corruption_kind kind;
    bool acked[KEYS_MAX];
    uint32_t n_keys, n_corruptions;
    uint32_t victim, corrupt_key; /* With CORRUPTION_MAJORITY, `victim` is the intact replica. */
    int64_t counter;              /* Only with CORRUPTION_MAJORITY. */
    bool must_overwrite, has_overwritten; /* The second case of rule RP4. */
    bool was_partitioned, is_partitioned;
    bool has_halted;  /* Only with CORRUPTION_AND_HALT. */
    bool has_altered; /* Only with CORRUPTION_SURVIVOR. */
    uint64_t check_at_ns;
    bool is_divergence_saved; /* The corrupted replica has recorded on disk that it has diverged. */
    bool was_unhealthy[PLAN_MACHINES_MAX];
    bool has_restarted[PLAN_MACHINES_MAX];
    /* The log index of the last checkpoint whose key count was checked (rule RP6). */
    uint64_t counted_checkpoint[PLAN_MACHINES_MAX];
    bool is_checked;     /* A final KEYSPACE CHECK has found nothing to repair. */
    uint32_t n_verified; /* The final reads have reached this key. */
    struct pending_request pending[WORKLOAD_CLIENTS];
};

/* ---- corruption ---- */

/* Returns the value of key number `key`, which is also the key's name. */
static struct bytes format_key_text(uint32_t key, char out[TEXT_MAX])
{
    snprintf(out, TEXT_MAX, "own:key-%04u", key);
    return bytes_of_str(out);
}

struct stored_record {
    struct kv_job job;
    struct engine_key key;
    uint8_t value[256];
    size_t len; /* 0 if the record is corrupt. */
};

/* Looks up key number `key` in the machine's checkpoint. */
static bool find_stored_record(struct world *w, const struct machine *m, uint32_t key,
                               struct stored_record *out)
{
    const struct kv kv = kv_memory_as_kv(m->kv);
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct root_record root = {0};
    struct bytes value;
    char text[TEXT_MAX];

    engine_key_for_root(&out->key, world_group_under_test(w));
    bool found = kv.ops->get(reader, engine_key_bytes(&out->key), &value) &&
                 root_record_decode(value, &w->mem, &root);
    const struct bytes name = format_key_text(key, text);
    engine_key_for_item(&out->key, root.gen, key_position_of(name).v, name);
    found = found && kv.ops->get(reader, engine_key_bytes(&out->key), &value) &&
            value.len <= sizeof out->value;
    out->len = found ? value.len : 0;
    if (out->len > 0) memcpy(out->value, value.at, value.len);
    out->job.ops = kv.ops;
    root_record_free(&root, &w->mem);
    kv.ops->reader_close(kv.engine, reader);
    return found;
}

static int run_put_record_job(struct kv_job *job, struct kv_txn *txn)
{
    const struct stored_record *s = (const struct stored_record *)(void *)job;

    return job->ops->put(txn, engine_key_bytes(&s->key), (struct bytes){s->value, s->len});
}

static int run_remove_record_job(struct kv_job *job, struct kv_txn *txn)
{
    return job->ops->remove(txn, engine_key_bytes(&((struct stored_record *)(void *)job)->key));
}

static bool is_record_corrupt(const struct stored_record *s)
{
    return s->len == 0 || s->value[s->len - 1] == '!';
}

/* Returns whether the victim's checkpoint still has the corruption. */
static bool is_still_corrupt(struct world *w, const struct repairs_state *r)
{
    struct stored_record s;

    if (r->corrupt_key == NO_KEY) return false;
    if (!find_stored_record(w, &w->machines[r->victim], r->corrupt_key, &s))
        return r->kind == CORRUPTION_HIDE;
    return is_record_corrupt(&s);
}

/* Returns whether no replica has an intact record of the corrupted key. A replica overwrites its
 * corrupt record if the key was also in its memtable, for example after a restart. */
static bool is_key_lost(struct world *w, const struct repairs_state *r)
{
    struct stored_record s;

    if (r->kind != CORRUPTION_ALL || r->n_corruptions == 0) return false;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (find_stored_record(w, &w->machines[i], r->corrupt_key, &s) && !is_record_corrupt(&s))
            return false;
    return true;
}

/* Returns whether the corrupted key is intact on only one MODE paxos replica, which has a lower
 * ballot for the hash slot than all others. The intact record may then be outdated. */
static bool is_key_in_doubt(struct world *w, const struct repairs_state *r)
{
    struct ballot ballots[PLAN_MACHINES_MAX];
    uint32_t intact = 0, n_intact = 0, n_ahead = 0;
    struct stored_record s;
    char text[TEXT_MAX];

    if ((r->kind != CORRUPTION_ALL && r->kind != CORRUPTION_MAJORITY) || r->n_corruptions == 0)
        return false;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *shard = machine_find_replica(&w->machines[i],
                                                         world_group_under_test(w));
        if (shard == NULL || shard->acceptor == NULL) return false;
        ballots[i] = paxos_accepted_ballot(shard->acceptor->core,
                                           key_slot(format_key_text(r->corrupt_key, text)));
        if (!find_stored_record(w, &w->machines[i], r->corrupt_key, &s) || is_record_corrupt(&s))
            continue;
        intact = i;
        n_intact++;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++)
        n_ahead += ballot_compare(ballots[i], ballots[intact]) > 0;
    return n_intact == 1 && n_ahead == w->plan->machines - 1;
}

static void hide_record(struct world *w, const struct machine *m, uint32_t key)
{
    struct stored_record s = {.job = {.run = run_remove_record_job, .writes = true}};

    check(find_stored_record(w, m, key, &s));
    world_log(w, "hiding key %u on %s", key, m->name);
    w->report.marks[MARK_hidden_records]++;
    check(kv_memory_run_job(m->kv, &s.job, 0) == 0);
}

static void corrupt_record(struct world *w, const struct machine *m, uint32_t key,
                           enum corruption_kind kind)
{
    struct stored_record s = {.job = {.run = run_put_record_job, .writes = true}};

    check(find_stored_record(w, m, key, &s) && s.len > 0);
    world_log(w, "damaging key %u on %s", key, m->name);
    w->report.marks[kind == CORRUPTION_DIVERGE ? MARK_divergences : MARK_bit_flips]++;
    s.value[s.len - 1] = '!';
    if (kind == CORRUPTION_DIVERGE) {
        check(kv_memory_run_job(m->kv, &s.job, 0) == 0);
        return;
    }
    size_t len;
    uint8_t *stored = kv_memory_raw_record(m->kv, engine_key_bytes(&s.key), &len);
    check(stored != NULL);
    stored[len - 1] ^= 1;
}

/* Returns whether all replicas are healthy and have checkpointed the acknowledged key. */
static bool may_corrupt_key(struct world *w, const struct repairs_state *r, uint32_t key)
{
    struct stored_record s;

    if (key == r->n_keys || !r->acked[key] || is_still_corrupt(w, r)) return false;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *shard = machine_find_replica(&w->machines[i],
                                                         world_group_under_test(w));
        if (shard != NULL && shard_integrity(shard) != INTEGRITY_HEALTHY) return false;
        if (!find_stored_record(w, &w->machines[i], key, &s)) return false;
        if (r->kind == CORRUPTION_ALL &&
            find_stored_record(w, &w->machines[i], r->corrupt_key, &s) && is_record_corrupt(&s))
            return false;
    }
    return true;
}

/* Returns whether one replica's log begins after the end of another replica's log. A replica whose
 * server is down counts as empty. */
static bool has_replica_that_needs_snapshot(struct world *w)
{
    uint64_t highest_base = 0, lowest_last = UINT64_MAX;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = machine_find_replica(&w->machines[i], world_group_under_test(w));
        if (s == NULL) return true;
        const struct raft_info info = shard_raft_status(s);
        if (info.base.v > highest_base) highest_base = info.base.v;
        if (info.last.v < lowest_last) lowest_last = info.last.v;
    }
    return highest_base > lowest_last;
}

/* Corrupts a random key, unless the previous corruption is still there. */
static void corrupt_random_key(struct workload_client *c, struct repairs_state *r)
{
    struct world *w = c->run->world;
    const uint32_t key = (uint32_t)prng_below(&c->prng, r->n_keys + 1);

    if (!may_corrupt_key(w, r, key)) return;
    /* A snapshot would copy a wrong value with a valid checksum to a majority. */
    if (r->kind == CORRUPTION_DIVERGE && has_replica_that_needs_snapshot(w)) return;
    const int leader = world_find_leader(w, world_group_under_test(w));
    r->victim = leader >= 0 && prng_chance(&c->prng, 400)
                    ? (uint32_t)leader
                    : (uint32_t)prng_below(&c->prng, w->plan->machines);
    /* Corrupt a server other than the meta leader. The corrupt replica must be partitioned before
     * it learns of its withdrawal from the shard, and the meta leader learns of that first. */
    if (r->kind == CORRUPTION_SOLE_COPY)
        r->victim = (uint32_t)(world_find_leader(w, (struct group_id){META_GROUP}) + 1) %
                    w->plan->machines;
    r->corrupt_key = key;
    r->is_divergence_saved = false;
    r->n_corruptions += r->kind >= CORRUPTION_SOLE_COPY ? CORRUPTIONS_MAX : 1;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if ((i == r->victim) != (r->kind == CORRUPTION_MAJORITY) || r->kind == CORRUPTION_ALL)
            corrupt_record(w, &w->machines[i], key, r->kind);
}

/* Removes a random key and the next key from the leader's storage engine. */
static void hide_keys_from_leader(struct workload_client *c, struct repairs_state *r)
{
    struct world *w = c->run->world;
    const uint32_t key = (uint32_t)prng_below(&c->prng, r->n_keys + 1);
    const int leader = world_find_leader(w, world_group_under_test(w));

    if (leader < 0 || !may_corrupt_key(w, r, key) || !may_corrupt_key(w, r, key + 1)) return;
    r->victim = (uint32_t)leader;
    r->corrupt_key = key;
    r->n_corruptions = CORRUPTIONS_MAX;
    hide_record(w, &w->machines[leader], key);
    hide_record(w, &w->machines[leader], key + 1);
}

/* Corrupts the remaining replica as soon as the server of machine `m` knows which replica
 * remains. */
static void corrupt_surviving_replica(struct world *w, struct repairs_state *r,
                                      const struct machine *m)
{
    const struct meta *meta = &m->process->server->meta;
    const struct meta_shard *record = meta_shard(meta, world_group_under_test(w));
    uint32_t key = 0;

    if (r->has_altered || record == NULL || record->n_old == 0 ||
        record->n_voters + record->n_learners > 1)
        return;
    r->has_altered = true;
    while (key < r->n_keys && !may_corrupt_key(w, r, key))
        key++;
    for (uint32_t i = 0; key < r->n_keys && i < w->plan->machines; i++) {
        if (strcmp(w->machines[i].name, meta_server_name(meta, record->voters[0])) != 0) continue;
        r->victim = i;
        r->corrupt_key = key;
        r->n_corruptions = CORRUPTIONS_MAX;
        corrupt_record(w, &w->machines[i], key, r->kind);
    }
}

/* ---- requests ---- */

static void send_get(struct workload_client *c, struct repairs_state *r, uint32_t key)
{
    char text[TEXT_MAX];

    r->pending[c->index] = (struct pending_request){REQUEST_GET, key, 0,
                                                    r->kind == CORRUPTION_DIVERGE &&
                                                        !r->is_divergence_saved && !r->is_checked};
    workload_send(c, "GET %s", (const char *)format_key_text(key, text).at);
}

static void send_keyspace_check(struct workload_client *c, struct repairs_state *r)
{
    r->pending[c->index].kind = REQUEST_CHECK;
    workload_send(c, "KEYSPACE CHECK own");
    c->may_block = !c->run->is_finishing;
}

static void send_set(struct workload_client *c, struct repairs_state *r, uint32_t key)
{
    char text[TEXT_MAX];

    r->pending[c->index] = (struct pending_request){.kind = REQUEST_SET, .key = key};
    (void)format_key_text(key, text);
    workload_send(c, "SET %s %s", text, text);
}

/* Increments a counter in the hash slot of the corrupted key. */
static void send_incr(struct workload_client *c, struct repairs_state *r)
{
    char text[TEXT_MAX];

    r->pending[c->index] = (struct pending_request){.kind = REQUEST_INCR, .counter = r->counter};
    workload_send(c, "INCR own:{%s}", (const char *)format_key_text(r->corrupt_key, text).at);
}

static void send_final_request(struct workload_client *c, struct repairs_state *r)
{
    const bool is_lost = (r->kind == CORRUPTION_ALL && !r->has_overwritten) || r->must_overwrite;

    while (r->n_verified < r->n_keys &&
           (!r->acked[r->n_verified] || (is_lost && r->n_verified == r->corrupt_key)))
        r->n_verified++;
    if (!r->is_checked) {
        if (c->index == 0) send_keyspace_check(c, r);
    } else if (r->n_verified < r->n_keys) {
        send_get(c, r, r->n_verified);
    } else if (r->must_overwrite) {
        if (c->index == 0) send_set(c, r, r->corrupt_key);
    } else if (r->kind == CORRUPTION_MAJORITY && r->n_corruptions > 0) {
        send_incr(c, r);
    } else {
        c->run->is_done = true;
    }
}

static void send_survivor_request(struct workload_client *c, struct repairs_state *r)
{
    if (c->index == 0 && !r->has_altered && r->n_keys >= ALTER_AT_KEYS &&
        may_corrupt_key(c->run->world, r, (uint32_t)prng_below(&c->prng, r->n_keys))) {
        r->pending[c->index].kind = REQUEST_ALTER;
        workload_send(c, "KEYSPACE ALTER own REPLICAS 1");
    } else if (r->n_keys < KEYS_MAX) {
        send_set(c, r, r->n_keys++);
    }
}

static void send_next_request(struct workload_client *c)
{
    struct repairs_state *r = c->run->state;
    struct world *w = c->run->world;

    if (c->run->is_finishing) {
        send_final_request(c, r);
        return;
    }
    if (r->kind == CORRUPTION_SURVIVOR) {
        send_survivor_request(c, r);
        return;
    }
    if (r->n_corruptions < CORRUPTIONS_MAX && prng_chance(&c->prng, 100))
        (r->kind == CORRUPTION_HIDE ? hide_keys_from_leader : corrupt_random_key)(c, r);
    if (c->index == 0 && w->time.now_ns >= r->check_at_ns) {
        r->check_at_ns = w->time.now_ns + prng_below(&c->prng, 2 * NS_PER_SEC);
        send_keyspace_check(c, r);
    } else if (r->n_keys < KEYS_MAX && (r->n_keys == 0 || prng_chance(&c->prng, 400))) {
        send_set(c, r, r->n_keys++);
    } else if (r->corrupt_key != NO_KEY && prng_chance(&c->prng, 500)) {
        if (r->kind == CORRUPTION_HIDE)
            send_set(c, r, r->corrupt_key + 1);
        else if (r->kind == CORRUPTION_MAJORITY && prng_chance(&c->prng, 700))
            send_incr(c, r);
        else
            send_get(c, r, r->corrupt_key);
    } else {
        send_get(c, r, (uint32_t)prng_below(&c->prng, r->n_keys));
    }
}

static uint32_t count_occurrences(struct bytes reply, const char *text)
{
    uint32_t n = 0;

    for (size_t i = 0; i < reply.len; i++)
        n += bytes_start_with((struct bytes){reply.at + i, reply.len - i}, text);
    return n;
}

static void on_reply(struct workload_client *c, enum op_outcome outcome, struct bytes reply)
{
    struct repairs_state *r = c->run->state;
    struct world *w = c->run->world;
    const struct pending_request *request = &r->pending[c->index];
    char text[TEXT_MAX];

    if (outcome != OUTCOME_OK || request->kind == REQUEST_ALTER) return;
    if (request->kind == REQUEST_SET) {
        r->acked[request->key] = true;
        w->report.marks[MARK_sole_replica_writes] += r->is_partitioned &&
                                                     c->conn.target == r->victim;
        if (r->must_overwrite && request->key == r->corrupt_key) {
            r->has_overwritten = true;
            r->must_overwrite = r->is_checked = false;
            r->n_verified = 0;
        }
    } else if (request->kind == REQUEST_INCR) {
        const int64_t value = strtoll((const char *)reply.at + 1, NULL, 10);
        if (value <= request->counter) world_fail(w, "an acknowledged INCR was lost (RP1)");
        if (value > r->counter) r->counter = value;
        c->run->is_done |= r->is_checked && !r->must_overwrite && r->n_verified == r->n_keys;
    } else if (request->kind == REQUEST_CHECK) {
        const bool is_lost = is_key_lost(w, r);
        const bool is_alone = r->kind == CORRUPTION_SURVIVOR && r->has_altered;
        w->report.marks[MARK_data_checks]++;
        r->must_overwrite = c->run->is_finishing && !r->has_overwritten && is_key_in_doubt(w, r) &&
                            count_occurrences(reply, "\nunrepaired\r") == w->plan->machines - 1;
        r->is_checked = c->run->is_finishing && (is_lost || !is_still_corrupt(w, r)) &&
                        count_occurrences(reply, is_lost ? "\nunrepaired\r" : "\nhealthy\r") ==
                            (is_alone ? 1 : w->plan->machines);
        r->is_checked |= r->must_overwrite;
    } else if (count_occurrences(reply, (const char *)format_key_text(request->key, text).at) ==
               1) {
        r->n_verified += r->is_checked && request->key == r->n_verified;
    } else if (bytes_start_with(reply, "$12") &&
               !EXEMPT(wrong_value_with_valid_checksum, request->may_be_wrong)) {
        world_fail(w, "a read of key %u returned a wrong value (RP1)", request->key);
    }
}

static void set_partition(struct world *w, struct repairs_state *r, bool is_on)
{
    r->is_partitioned = is_on;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (i == r->victim) continue;
        (is_on ? net_cut_link : net_heal_link)(&w->net, i, r->victim);
        (is_on ? net_cut_link : net_heal_link)(&w->net, r->victim, i);
    }
}

static void end_partition(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;

    (void)unused;
    (void)unused_too;
    set_partition(run->world, run->state, false);
}

/* Partitions the victim's machine, once in a run. */
static void partition_victim(struct workload_run *run)
{
    struct repairs_state *r = run->state;
    struct world *w = run->world;

    if (r->was_partitioned || run->is_finishing) return;
    world_log(w, "partitioning %s", w->machines[r->victim].name);
    r->was_partitioned = true;
    set_partition(w, r, true);
    timeline_schedule(&w->time, w->time.now_ns + PARTITION_MS * NS_PER_MS, end_partition, run, 0,
                      0);
}

/* Halts the replica of machine `m` if that replica is one of the last two members. */
static void halt_one_of_two_members(struct workload_run *run, const struct machine *m,
                                    struct shard *shard)
{
    struct repairs_state *r = run->state;
    struct server_id members[PAXOS_MEMBERS_MAX];

    if (r->has_halted || m->index == r->victim || shard_get_paxos_members(shard, members) != 2)
        return;
    world_log(run->world, "halting the replica of %s", m->name);
    run->world->report.marks[MARK_halted_members]++;
    r->has_halted = true;
    store_halt(shard_store(shard));
}

/* Returns whether the machine's checkpoint has as many keys as its root record states. */
static bool is_key_count_correct(struct world *w, const struct machine *m)
{
    struct store_export *x = store_export_open(&w->mem, kv_memory_as_kv(m->kv),
                                               world_group_under_test(w));
    struct buf stream = buf_new(&w->mem);
    struct bytes ekey;

    if (x == NULL) return true;
    while (store_export_read(x, BACKUP_RECORD_MAX, &stream))
        stream.len = 0;
    const bool is_right = !store_export_failed(x, &ekey);
    buf_free(&stream);
    store_export_close(x);
    return is_right;
}

static void check_intact_replica(struct world *w, struct repairs_state *r, const struct machine *m,
                                 struct shard *shard)
{
    const uint64_t index = store_checkpoint_base(shard_store(shard)).index.v;

    if (index != r->counted_checkpoint[m->index] &&
        !EXEMPT(key_count_after_restart, r->has_restarted[m->index]) && !is_key_count_correct(w, m))
        world_fail(w, "%s is intact, but has saved a wrong key count (RP6)", m->name);
    r->counted_checkpoint[m->index] = index;
    if (store_correction_count(shard_store(shard)) > 0) w->report.marks[MARK_recounts] = 1;
    if (shard_is_corrupt(shard)) world_fail(w, "%s is intact, but needs repair (RP6)", m->name);
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    struct repairs_state *r = run->state;
    struct world *w = run->world;
    struct shard *shard = machine_find_replica(m, world_group_under_test(w));

    if (shard == NULL && m->process->is_ready && is_key_lost(w, r))
        world_fail(w, "%s removed its replica although none is healthy (RP4)", m->name);
    /* Disable the read cache, which could still serve a key that was removed from the storage
     * engine. */
    if (r->kind == CORRUPTION_HIDE) m->process->server->config.limits.read_cache_bytes_max = 0;
    r->has_restarted[m->index] |= !m->process->is_ready && r->n_corruptions > 0;
    if (shard == NULL || !m->process->is_ready) return;
    const enum integrity_state state = shard_integrity(shard);
    w->report.marks[MARK_data_repairs] += r->was_unhealthy[m->index] && state == INTEGRITY_HEALTHY;
    r->was_unhealthy[m->index] = state != INTEGRITY_HEALTHY;
    if (r->kind == CORRUPTION_SOLE_COPY &&
        meta_shard(&m->process->server->meta, world_group_under_test(w))->n_withdrawn > 0)
        partition_victim(run);
    if (r->kind == CORRUPTION_MAJORITY && r->n_corruptions > 0 && r->corrupt_key % 2 == 0)
        partition_victim(run);
    if (r->kind == CORRUPTION_AND_HALT) halt_one_of_two_members(run, m, shard);
    if (r->kind == CORRUPTION_SURVIVOR) corrupt_surviving_replica(w, r, m);
    if (m->index != r->victim) {
        if (r->kind == CORRUPTION_HIDE) check_intact_replica(w, r, m, shard);
        if (state == INTEGRITY_DIVERGED && !EXEMPT(outvoted_by_wrong_values, r->n_corruptions >= 2))
            world_fail(w, "%s is intact, but was found to have diverged (RP2)", m->name);
    } else if (state == INTEGRITY_DIVERGED) {
        r->is_divergence_saved |= shard_raft_status(shard).state_durable;
    } else if (r->is_divergence_saved && is_still_corrupt(w, r)) {
        world_fail(w, "%s has forgotten that it has diverged (RP2)", m->name);
    }
    /* Request frequent checkpoints, because a record can be corrupted only once it is in a
     * checkpoint. */
    if (r->n_corruptions < CORRUPTIONS_MAX && !run->is_finishing &&
        w->time.n_events % (r->kind >= CORRUPTION_HIDE ? 64 : 512) == 0)
        shard_request_checkpoint(shard);
}

static void init_workload(struct workload_run *run)
{
    struct repairs_state *r = run->state;
    const struct workload *workload = run->workload;

    r->corrupt_key = NO_KEY;
    r->kind = workload == &workload_divergence         ? CORRUPTION_DIVERGE
              : workload == &workload_total_loss       ? CORRUPTION_ALL
              : workload == &workload_sole_copy        ? CORRUPTION_SOLE_COPY
              : workload == &workload_halted_member    ? CORRUPTION_AND_HALT
              : workload == &workload_corrupt_majority ? CORRUPTION_MAJORITY
              : workload == &workload_hidden_keys      ? CORRUPTION_HIDE
              : workload == &workload_survivor         ? CORRUPTION_SURVIVOR
                                                       : CORRUPTION_FLIP;
}

#define REPAIR_WORKLOAD                                                                            \
    {                                                                                              \
        .state_bytes = sizeof(struct repairs_state),                                               \
        .init = init_workload,                                                                     \
        .send_request = send_next_request,                                                         \
        .on_reply = on_reply,                                                                      \
        .after_iteration = inspect_server,                                                         \
        .pause_ms_max = 60,                                                                        \
        .owns_keyspace = true,                                                                     \
        .timeout_message = "a replica is not repaired, or a write cannot be read (RP3, RP4)",      \
    }
const struct workload workload_corruption = REPAIR_WORKLOAD;
const struct workload workload_divergence = REPAIR_WORKLOAD;
const struct workload workload_total_loss = REPAIR_WORKLOAD;
const struct workload workload_sole_copy = REPAIR_WORKLOAD;
const struct workload workload_halted_member = REPAIR_WORKLOAD;
const struct workload workload_corrupt_majority = REPAIR_WORKLOAD;
const struct workload workload_hidden_keys = REPAIR_WORKLOAD;
const struct workload workload_survivor = REPAIR_WORKLOAD;
