/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) in which one server is partitioned for a week. Clients on both sides
 * write, delete and expire a fixed set of keys of every type in the MODE multi keyspace "w".
 *
 * Running every timer of a week would take hours. So all clocks advance by three hours at a time,
 * and the servers run normally between those steps.
 *
 *    WK1  The size of a key does not depend on the length of the outage. The exceptions are the
 *         list elements and stream entries that have expired, which a TTL extension can restore,
 *         and the tombstones of JSON containers and, under CONFLICT lww, of list elements.
 *    WK2  After the second day, a server's memory, log and store grow only with those exceptions.
 *         This is not checked under PLAN_MULTI, whose clients check the merge and keep creating
 *         keys.
 *    WK3  Once the clients have deleted all keys after the outage, no replica stores any key.
 *    WK4  After the first day, the long strings that are edited, deleted and expired add no unused
 *         chunks, except for those that await their removal. This needs plan.long_strings. */
#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "context/context.h"
#include "data/multi/extents.h"
#include "shard/multi/site.h"
#include "sim/workloads/workload.h"
#include "store/store_state.h"

enum {
    START_MS = 5000,
    STEP_MS = 1000,
    STEPS_PER_DAY = 8,
    STEPS = 7 * STEPS_PER_DAY,
    VALUE_BYTES = 100,
    KEY_BYTES_MAX = 4000,
    EXPIRED_ELEMENT_BYTES = VALUE_BYTES + 100,
    TOMBSTONE_BYTES = 60,
    CONTAINERS = 6, /* The JSON commands create this many objects and arrays. */
    LONG_KEYS = 24,
    LONG_BYTES = 10000,
    UNUSED_GROWTH_BYTES_MAX = 4 * LONG_KEYS * LONG_BYTES,
    LOG_SEGMENTS = 4, /* Even a lightly loaded log may use this many files. */
};

/* In a command, K is the key, V a value, N a digit and T a TTL. */
static const struct key_kind {
    const char *name, *commands[4];
    /* The bytes that the first command may leave behind: in the key that is deleted, under CONFLICT
     * crdt and lww, and in the key that expires. */
    uint32_t crdt_bytes, lww_bytes, expired_bytes;
} kinds[] = {
    {"string", {"SET K V", "SET K V PX T", "SETRANGE K N x", "GETDEL K"}, 0, 0, 0},
    {"counter", {"INCR K", "INCRBYFLOAT K 1", "DECR K", "GETSET K 0"}, 0, 0, 0},
    {"bits", {"SETBIT K N 1", "SETBIT K N 0", "SETBIT K 77 1", "SETBIT K 77 0"}, 0, 0, 0},
    {"hll", {"PFADD K N", "PFADD K N a", "PFADD K b", "PFMERGE K K"}, 0, 0, 0},
    {"hash", {"HSET K N V", "HINCRBY K n 1", "HPEXPIRE K T FIELDS 2 N n", "HDEL K N n"}, 0, 0, 0},
    {"set", {"SADD K N", "SADD K a b c d e f g h", "SREM K N", "SPOP K"}, 0, 0, 0},
    {"zset", {"ZADD K 1 N", "ZINCRBY K 1 N", "ZADD K GT N a", "ZPOPMIN K"}, 0, 0, 0},
    {"list",
     {"RPUSH K V", "LPOP K", "LSET K 0 V", "LTRIM K -2 -1"},
     0,
     TOMBSTONE_BYTES,
     EXPIRED_ELEMENT_BYTES},
    {"stream",
     {"XADD K MAXLEN 3 * f V", "XGROUP CREATE K g 0", "XREADGROUP GROUP g N STREAMS K >",
      "XAUTOCLAIM K g N 0 -"},
     0,
     0,
     EXPIRED_ELEMENT_BYTES},
    {"json",
     {"JSON.SET K $ '{\"a\":[{}]}'", "JSON.SET K $.a [[N]]", "JSON.ARRAPPEND K $.a [N]",
      "JSON.ARRPOP K $.a"},
     CONTAINERS * TOMBSTONE_BYTES,
     CONTAINERS * TOMBSTONE_BYTES,
     CONTAINERS * TOMBSTONE_BYTES},
};
enum { KINDS = sizeof kinds / sizeof *kinds, KEYS = 2 * KINDS };

enum resource { RESOURCE_MEMORY = 0, RESOURCE_LOG, RESOURCE_STORE, RESOURCES };

struct server_history {
    uint64_t early_max[RESOURCES], late_min[RESOURCES];
    uint64_t first_day_unused_bytes;
};

struct week {
    bool has_keyspace, is_lww;
    uint32_t n_steps, n_final_deletes;
    uint64_t n_first_commands[KEYS];
    struct server_history servers[PLAN_MACHINES_MAX];
};

/* Each kind has two keys, of which the first is deleted and the second expires. The long
 * strings follow. */
static void format_key(char out[32], uint32_t key)
{
    if (key >= KEYS)
        snprintf(out, 32, "w:long%" PRIu32, key - KEYS);
    else
        snprintf(out, 32, "w:%s%" PRIu32, kinds[key / 2].name, key % 2);
}

static uint32_t count_keys(const struct world *w)
{
    return KEYS + (w->plan->long_strings ? LONG_KEYS : 0);
}

/* ---- sizes ---- */

static struct shard *find_replica(const struct machine *m)
{
    if (m->process == NULL) return NULL;
    const struct server *s = m->process->server;
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, BYTES_OF("w"));

    return keyspace != NULL
               ? machine_find_replica(m, meta_keyspace_shard_at(&s->meta, keyspace->id, 0)->group)
               : NULL;
}

static uint64_t measure_key(struct world *w, struct shard *s, const char *key)
{
    struct buf scratch = buf_new(&w->mem);
    struct store_crdt_collection sb;
    struct encoded_cell cell;
    struct cell_name name;
    struct item item;

    if (!store_find(s->store, bytes_of_str(key), &item)) return 0;
    uint64_t bytes = item.meta.len + item.value.len;
    if (!meta_is_crdt_collection(item.meta)) return bytes;
    store_crdt_collection_open_item(&sb, s->store, &item);
    bytes -= sb.crdt.cells.c.tree.root.len;
    for (uint64_t i = 0; crdt_collection_cell_at_rank(&sb.crdt, i, &scratch, &name, &cell); i++)
        bytes += name.field.len + cell.meta.len + cell.value.len;
    crdt_collection_close(&sb.crdt);
    buf_free(&scratch);
    return bytes;
}

/* Checks WK1, and returns the size of the keys that may grow. */
static uint64_t check_keys(struct world *w, const struct week *week, const struct machine *m,
                           struct shard *s)
{
    uint64_t growing_bytes = 0;
    char key[32];

    for (uint32_t i = 0; i < KEYS; i++) {
        const struct key_kind *kind = &kinds[i / 2];
        const uint64_t allowed = week->n_first_commands[i] * (i % 2 == 1     ? kind->expired_bytes
                                                              : week->is_lww ? kind->lww_bytes
                                                                             : kind->crdt_bytes);

        format_key(key, i);
        const uint64_t bytes = measure_key(w, s, key);
        world_log(w, "     %s stores %" PRIu64 " bytes for %s", m->name, bytes, key);
        if (bytes > KEY_BYTES_MAX + allowed)
            world_fail(w, "%s stores %" PRIu64 " bytes for %s (WK1)", m->name, bytes, key);
        if (allowed > 0) growing_bytes += bytes;
    }
    return growing_bytes;
}

/* Returns the size of the key's chunks that no version of its string uses. */
static uint64_t measure_unused_chunks(struct world *w, struct shard *s, const char *key)
{
    struct buf scratch = buf_new(&w->mem);
    struct store_crdt_collection sb;
    struct encoded_cell cell;
    struct cell_name name;
    struct item item;
    uint64_t bytes = 0;

    if (!store_find(s->store, bytes_of_str(key), &item) || !meta_is_crdt_collection(item.meta))
        return 0;
    store_crdt_collection_open_item(&sb, s->store, &item);
    for (uint64_t i = 0; crdt_collection_cell_at_rank(&sb.crdt, i, &scratch, &name, &cell); i++)
        if (name.type == ITEM_CHUNKED_STRING &&
            !extent_is_used(&sb.crdt, extent_chunk_id(name), s->site->is_lww,
                            causal_writers(s->site->causal)))
            bytes += name.field.len + cell.meta.len + cell.value.len;
    crdt_collection_close(&sb.crdt);
    buf_free(&scratch);
    return bytes;
}

/* Checks that the unused chunks do not grow (WK4). */
static void check_long_strings(struct world *w, struct week *week, const struct machine *m,
                               struct shard *s)
{
    struct server_history *h = &week->servers[m->index];
    uint64_t bytes = 0;
    char key[32];

    for (uint32_t i = KEYS; i < count_keys(w); i++) {
        format_key(key, i);
        bytes += measure_unused_chunks(w, s, key);
    }
    world_log(w, "     %s stores %" PRIu64 " bytes of unused chunks", m->name, bytes);
    if (week->n_steps <= STEPS_PER_DAY) h->first_day_unused_bytes = bytes;
    if (bytes > h->first_day_unused_bytes + UNUSED_GROWTH_BYTES_MAX)
        world_fail(w, "the unused chunks of %s have grown from %" PRIu64 " to %" PRIu64 " (WK4)",
                   m->name, h->first_day_unused_bytes, bytes);
}

static uint64_t measure_server(const struct machine *m, enum resource r)
{
    const struct kv kv = kv_memory_as_kv(m->kv);
    uint64_t log_bytes = 0;

    /* The pool of free chunks has a fixed limit, which it can take days to reach. */
    if (r == RESOURCE_MEMORY)
        return m->process->mem.used - find_replica(m)->store->small_chunk_pool.bytes;
    if (r == RESOURCE_STORE) return kv.ops->estimate_bytes(kv.engine, BYTES_OF(""));
    for (uint32_t i = 0; i < m->disk.n_files; i++)
        log_bytes += m->disk.files[i]->length;
    return log_bytes;
}

/* Buffers come and go, so WK2 compares the minimum of the last day with the early maximum. */
static void check_server(struct world *w, struct week *week, const struct machine *m)
{
    static const char *const names[RESOURCES] = {"memory", "log", "store"};
    struct server_history *h = &week->servers[m->index];
    struct shard *s = find_replica(m);

    if (s == NULL || s->site == NULL || !shard_is_ready_leader(s)) return;
    check_long_strings(w, week, m, s);
    /* A tree also has indexes and partly filled pages. */
    const uint64_t allowed = 3 * check_keys(w, week, m, s);
    for (enum resource r = 0; r < RESOURCES && (w->plan->traits & PLAN_MULTI) == 0; r++) {
        const uint64_t bytes = measure_server(m, r);

        if (week->n_steps <= 2 * STEPS_PER_DAY) h->early_max[r] = max_u64(h->early_max[r], bytes);
        if (week->n_steps <= STEPS - STEPS_PER_DAY || bytes < h->late_min[r])
            h->late_min[r] = bytes;
        if (week->n_steps == STEPS &&
            h->late_min[r] >
                h->early_max[r] * 5 / 4 +
                    (r == RESOURCE_LOG ? LOG_SEGMENTS * m->limits.wal_segment_bytes : allowed))
            world_fail(w, "the %s of %s has grown from %" PRIu64 " to %" PRIu64 " bytes (WK2)",
                       names[r], m->name, h->early_max[r], h->late_min[r]);
    }
}

static bool are_replicas_empty(struct world *w)
{
    char key[32];

    for (uint32_t i = 0; i < w->plan->machines * count_keys(w); i++) {
        struct shard *s = find_replica(&w->machines[i / count_keys(w)]);

        format_key(key, i % count_keys(w));
        if (s == NULL || !shard_is_ready_leader(s) || measure_key(w, s, key) > 0) return false;
    }
    return true;
}

/* ---- the outage ---- */

static void set_links(struct world *w, void (*change)(struct net *net, uint32_t from, uint32_t to))
{
    const uint32_t victim = plan_victim_machine(w->plan, w->seed);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (i == victim) continue;
        change(&w->net, i, victim);
        change(&w->net, victim, i);
    }
}

static void on_step(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct week *week = run->state;
    struct world *w = run->world;

    (void)unused;
    (void)unused_too;
    if (week->n_steps == 0) set_links(w, net_cut_link);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        check_server(w, week, &w->machines[i]);
    if (week->n_steps++ == STEPS) {
        set_links(w, net_heal_link);
        return;
    }
    world_skip_time(w, NS_PER_SEC * 24 * 3600 / STEPS_PER_DAY);
    timeline_schedule(&w->time, w->time.now_ns + STEP_MS * NS_PER_MS, on_step, run, 0, 0);
}

static void schedule_outage(struct workload_run *run)
{
    struct world *w = run->world;

    ((struct week *)run->state)->is_lww = w->seed % 2 == 1;
    timeline_schedule(&w->time, w->time.now_ns + START_MS * NS_PER_MS, on_step, run, 0, 0);
}

/* ---- the clients ---- */

static void send_command(struct workload_client *client, uint32_t key, const char *command)
{
    struct buf line = buf_new(&client->run->world->mem);
    char name[32];

    format_key(name, key);
    for (const char *at = command; *at != 0; at++) {
        const bool is_placeholder = at > command && strchr(" [", at[-1]) != NULL &&
                                    strchr(" ]", at[1]) != NULL;
        const uint64_t roll = prng_below(&client->prng, 10);

        switch (is_placeholder ? *at : 0) {
        case 'K': buf_putf(&line, "%s", name); break;
        case 'V': buf_putf(&line, "v%0*" PRIu64, VALUE_BYTES - 1, roll); break;
        case 'N': buf_putf(&line, "%" PRIu64, roll); break;
        case 'T': buf_putf(&line, "%d", roll < 8 ? 20 : 40000000); break;
        default: buf_put_u8(&line, (uint8_t)*at);
        }
    }
    /* The script ignores the errors about a missing key, path or group. */
    workload_send(client, "EVAL \"redis.pcall(unpack(ARGV))\" 1 %s %.*s", name, (int)line.len,
                  (const char *)line.at);
    buf_free(&line);
}

/* Creates and edits a long string, or changes or removes one. */
static void send_long_command(struct workload_client *client, uint32_t key, uint64_t roll)
{
    static const char *const commands[] = {"APPEND K N", "SETRANGE K N x", "PEXPIRE K T", "DEL K",
                                           "DEL K"};
    char name[32];

    format_key(name, key);
    if (roll < sizeof commands / sizeof *commands)
        send_command(client, key, commands[roll]);
    else
        workload_send(client,
                      "EVAL \"redis.call('SET', KEYS[1], string.rep('x', %d)) "
                      "redis.call('APPEND', KEYS[1], 'y')\" 1 %s",
                      LONG_BYTES, name);
}

static void send_next_request(struct workload_client *client)
{
    struct workload_run *run = client->run;
    struct week *week = run->state;
    const uint32_t key = (uint32_t)prng_below(&client->prng, count_keys(run->world));
    const uint64_t roll = prng_below(&client->prng, 10);

    if (!week->has_keyspace) {
        if (client->index == 0)
            workload_send(client, "KEYSPACE CREATE w MODE multi SHARDS 1 REPLICAS 3 CONFLICT %s",
                          week->is_lww ? "lww" : "crdt");
    } else if (run->is_finishing) {
        if (client->index > 0) return;
        /* The tombstone of a counter stays until the counter's TTL has ended. */
        if (++week->n_final_deletes % 1000 == 0)
            world_skip_time(run->world, NS_PER_SEC * 24 * 3600);
        run->is_done = are_replicas_empty(run->world);
        if (!run->is_done) send_command(client, key, "DEL K");
    } else if (key >= KEYS) {
        send_long_command(client, key, roll);
    } else if (roll < 8) {
        week->n_first_commands[key] += roll % 4 == 0;
        send_command(client, key, kinds[key / 2].commands[roll % 4]);
    } else {
        send_command(client, key, key % 2 == 1 ? "PEXPIRE K T" : "DEL K");
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    (void)reply;
    ((struct week *)client->run->state)->has_keyspace |= outcome == OUTCOME_OK;
}

const struct workload workload_multi_week = {
    .state_bytes = sizeof(struct week),
    .init = schedule_outage,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .feature_level = META_FEATURE_MULTI_STREAMS,
    .pause_ms_max = 20,
    .timeout_message = "a replica still stores a deleted key after a long outage (WK3)",
};
