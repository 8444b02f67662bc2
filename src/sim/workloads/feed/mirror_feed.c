/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for MIRROR APPLY (shard/mirror/mirror_apply.h). Two clients compete to copy
 * the raw change feed of the keyspace "source" into the keyspace "target". The keyspaces are
 * two databases, so that they can hold the same keys.
 *
 * Each shard of the source has a writer, whose script increments a version and derives all
 * other writes from that version. The version therefore identifies a state of the shard.
 *
 *  MF1  Outside a snapshot, a shard of the target has the state that its source had at the
 *       same version.
 *  MF2  While a leader of the target keeps its term, the version does not decrease.
 *  MF3  MIRROR APPLY refuses effects from the feed only because the cursor has moved.
 *  MF4  After the faults, the two keyspaces become equal. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "context/context.h"
#include "data/mirror_cursor.h"
#include "meta/meta.h"
#include "resp/reply.h"
#include "shard/shard_state.h"
#include "sim/checkers/feed/feed_map.h"
#include "sim/exemption.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/workload.h"

enum { SHARDS = 2, COPIERS = 2, OPERATOR = COPIERS + SHARDS, VERSIONS_MAX = 8192 };
enum side { SOURCE, TARGET, N_SIDES };
static const char *const keyspace_names[N_SIDES] = {"source", "target"};
/* The hash slots of these keys are in the first and in the second shard. */
static const char *const version_keys[SHARDS] = {"{b}", "{a}"};

#define WRITER_SCRIPT                                                                              \
    "local k=KEYS[1] local c=redis.pcall local v=redis.call('INCR',k) "                            \
    "c('RPUSH',k..'l',v) c('HSET',k..'h',v%7,v) c('ZADD',k..'z',v,v%40) "                          \
    "c('SADD',k..'s',v%9) c('XADD',k..'x','MAXLEN',5,v..'-1','f',v) "                              \
    "if v%3==0 then c('LINSERT',k..'l','BEFORE',v,0) c('SREM',k..'s',v%5) end "                    \
    "if v%5==0 then c('LTRIM',k..'l',2,-1) c('PEXPIREAT',k..'h',v..'000000000000') end "           \
    "if v%11==0 then c('RENAME',k..'l',k..'r') c('ZREMRANGEBYRANK',k..'z',0,3) end "               \
    "if v%13==0 then c('DEL',k..'h') c('SET',k..'t',v) end return v"

struct copier {
    enum { STEP_LIST_STREAMS, STEP_GET_POSITION, STEP_READ, STEP_APPLY } step;
    uint32_t shard;
    char stream[MIRROR_CURSOR_MAX + 1];
    /* Ids of the last stored and the last fetched feed entry. */
    char stored_id[MIRROR_CURSOR_MAX + 1], fetched_id[MIRROR_CURSOR_MAX + 1];
    bool needs_snapshot;
    struct buf effects; /* The effects up to the id `fetched_id`. */
};

/* The state of one shard's leader when the checker last inspected its machine. */
struct leader_state {
    struct term term;
    struct log_index last_index;
    int64_t version;
};

struct mirror_feed_run {
    uint32_t n_created;
    struct group_id groups[N_SIDES][SHARDS];
    struct copier copiers[COPIERS];
    /* For each client, its connection and the number of setup commands that succeeded there. */
    uint32_t connection[WORKLOAD_CLIENTS], n_set_up[WORKLOAD_CLIENTS];
    /* The hash of the keys at each version, or 0 if no leader of the source has shown it. */
    uint64_t hashes[SHARDS][VERSIONS_MAX];
    int64_t version_max[SHARDS]; /* The source shard's version has never exceeded this. */
    int64_t n_scripts[SHARDS];   /* The number of scripts that the writer has sent. */
    struct leader_state last_seen[PLAN_MACHINES_MAX][N_SIDES][SHARDS];
};

static void format_cursor_name(char out[MIRROR_NAME_MAX], uint32_t shard)
{
    mirror_cursor_name(out, bytes_of_str(keyspace_names[TARGET]), SHARDS, shard * SLOTS / SHARDS,
                       (shard + 1) * SLOTS / SHARDS - 1);
}

/* ---- the checker ---- */

static bool has_complete_snapshot(struct shard *s, uint32_t shard)
{
    char key[1 + MIRROR_NAME_MAX] = {SYSTEM_MIRROR};
    struct item item;

    format_cursor_name(key + 1, shard);
    return store_find_system_item(s->store, bytes_of_str(key), &item) &&
           !mirror_cursor_is_partial(item.value);
}

static int64_t read_shard_version(struct shard *s, uint32_t shard)
{
    struct item item;
    int64_t version = 0;

    if (store_find(s->store, bytes_of_str(version_keys[shard]), &item))
        check(parse_i64(item.value, &version) && version < VERSIONS_MAX);
    return version;
}

static uint64_t hash_shard_data(struct world *w, struct shard *s)
{
    struct feed_map map = feed_map_new(&w->mem);

    feed_map_load_store(&map, s->store);
    const uint64_t hash = map.hash | 1;
    feed_map_clear(&map);
    return hash;
}

static void check_target_shard(struct workload_run *run, struct shard *s, uint32_t shard,
                               const struct leader_state *before)
{
    const struct mirror_feed_run *r = run->state;
    const int64_t version = read_shard_version(s, shard);
    const uint64_t expected = r->hashes[shard][version];

    if (version > r->version_max[shard] ||
        (expected != 0 && hash_shard_data(run->world, s) != expected))
        world_fail(run->world,
                   "shard %u of the target differs from its source at version %" PRId64 " (MF1)",
                   shard, version);
    if (before->term.v == s->leader_term.v && version < before->version)
        world_fail(run->world,
                   "shard %u of the target went back from version %" PRId64 " to %" PRId64 " (MF2)",
                   shard, before->version, version);
    run->world->report.marks[MARK_mirror_states] += expected != 0 && version > 0;
}

/* Only leaders are inspected, because they never show a partly applied entry. The checker of
 * replica digests (rule K5) covers the followers. */
static void inspect_shard(struct workload_run *run, const struct machine *m, enum side side,
                          uint32_t shard)
{
    struct mirror_feed_run *r = run->state;
    struct leader_state *seen = &r->last_seen[m - run->world->machines][side][shard];
    struct shard *s = machine_find_replica(m, r->groups[side][shard]);

    /* The store of a suspended request holds changes that are not logged yet. */
    if (s == NULL || !s->is_ready || s->steps.is_suspended) return;
    if (EXEMPT(unreadable_store, m->has_flipped_byte)) {
        /* The store cannot be read, so any script that was sent may have run. */
        if (side == SOURCE) r->version_max[shard] = r->n_scripts[shard];
        return;
    }
    struct leader_state now = {s->leader_term, raft_last_index(s->raft), 0};
    if (now.term.v == seen->term.v && now.last_index.v == seen->last_index.v) return;
    if (side == SOURCE) {
        now.version = read_shard_version(s, shard);
        r->hashes[shard][now.version] = hash_shard_data(run->world, s);
        if (now.version > r->version_max[shard]) r->version_max[shard] = now.version;
    } else if (has_complete_snapshot(s, shard)) {
        check_target_shard(run, s, shard, seen);
        now.version = read_shard_version(s, shard);
    }
    *seen = now;
}

static void find_keyspace_groups(struct mirror_feed_run *r, const struct meta *meta, enum side side)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(keyspace_names[side]));

    for (uint32_t i = 0; k != NULL && k->state == KEYSPACE_ACTIVE && i < SHARDS; i++)
        r->groups[side][i] = meta_keyspace_shard_at(meta, k->id, i)->group;
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    struct mirror_feed_run *r = run->state;

    for (enum side side = SOURCE; side < N_SIDES; side++) {
        if (r->groups[side][0].v == 0) find_keyspace_groups(r, &m->process->server->meta, side);
        for (uint32_t i = 0; r->groups[side][0].v != 0 && i < SHARDS; i++)
            inspect_shard(run, m, side, i);
    }
}

static bool are_keyspaces_equal(struct workload_run *run)
{
    const struct mirror_feed_run *r = run->state;
    struct world *w = run->world;
    struct shard *leaders[N_SIDES];

    for (uint32_t i = 0; i < SHARDS; i++) {
        for (enum side side = SOURCE; side < N_SIDES; side++) {
            const int leader = world_find_leader(w, r->groups[side][i]);
            if (leader < 0 || w->machines[leader].has_flipped_byte) return false;
            leaders[side] = machine_find_replica(&w->machines[leader], r->groups[side][i]);
            if (!leaders[side]->is_ready || store_has_staged(leaders[side]->store)) return false;
        }
        if (hash_shard_data(w, leaders[SOURCE]) != hash_shard_data(w, leaders[TARGET]))
            return false;
    }
    return true;
}

/* ---- the copiers ---- */

static void send_mirror_apply(struct workload_client *client, const struct copier *c,
                              const char *name)
{
    struct world *w = client->run->world;
    const char *const words[] = {"MIRROR", "APPLY", name, c->stored_id, c->fetched_id};
    struct buf command = buf_new(&w->mem);
    struct reply out = {&command, 2};

    reply_array(&out, 6);
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        reply_bulk_str(&out, words[i]);
    reply_bulk(&out, buf_bytes(&c->effects));
    world_log(w, "     workload client %u sends to s%u: MIRROR APPLY %s '%s' %s", client->index,
              client->conn.target + 1, name, c->stored_id, c->fetched_id);
    check(net_send(&w->net, client->conn.stream, 0, buf_bytes(&command)) == command.len);
    client->conn.sent_ns = w->time.now_ns;
    client->is_waiting = true;
    buf_free(&command);
}

static void send_copier_request(struct workload_client *client, struct copier *c)
{
    char name[MIRROR_NAME_MAX];

    format_cursor_name(name, c->shard);
    if (c->step == STEP_LIST_STREAMS)
        workload_send(client, "KEYSPACE FEED %s", keyspace_names[SOURCE]);
    if (c->step == STEP_GET_POSITION) workload_send(client, "MIRROR POSITION %s", name);
    if (c->step == STEP_READ)
        workload_send(client, "XREAD COUNT %" PRIu64 " BLOCK 100 STREAMS %s:raw %s",
                      prng_range(&client->prng, 1, 40), c->stream,
                      c->needs_snapshot || c->stored_id[0] == 0 ? "0" : c->stored_id);
    if (c->step == STEP_APPLY) send_mirror_apply(client, c, name);
}

static void copy_to_cstring(char out[MIRROR_CURSOR_MAX + 1], struct bytes text)
{
    snprintf(out, MIRROR_CURSOR_MAX + 1, "%.*s", (int)text.len, (const char *)text.at);
}

/* Copies bulk string number `nth` of a reply, which may be an array. */
static void copy_nth_bulk(char out[MIRROR_CURSOR_MAX + 1], struct bytes reply, uint32_t nth)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n;

    if (bytes_start_with(reply, "*")) check(reply_read_header(&in, '*', &n));
    for (uint32_t i = 0; i <= nth; i++)
        check(reply_read_bulk(&in, &text));
    copy_to_cstring(out, text);
}

static bool collect_effects(struct copier *c, struct bytes reply)
{
    struct feed_reply entries = feed_reply_open(reply);
    struct feed_reply_entry entry;
    bool has_entries = false;

    for (c->effects.len = 0; feed_reply_next_entry(&entries, &entry); has_entries = true) {
        buf_put(&c->effects, entry.effects.at, entry.effects.len);
        copy_to_cstring(c->fetched_id, entry.id);
    }
    return has_entries;
}

static void on_copier_reply(struct workload_client *client, struct copier *c,
                            enum op_outcome outcome, struct bytes reply)
{
    if (outcome != OUTCOME_OK) {
        c->needs_snapshot |= bytes_start_with(reply, "-GONE");
        /* After an ERR reply, fetch the position again. After any other failure, including an
         * unknown outcome of MIRROR APPLY, repeat the same step. */
        if (bytes_start_with(reply, "-ERR")) c->step = STEP_GET_POSITION;
        client->run->world->report.marks[MARK_mirror_conflicts] += bytes_start_with(reply, "-ERR");
    } else if (c->step == STEP_LIST_STREAMS) {
        copy_nth_bulk(c->stream, reply, c->shard);
        c->step = STEP_GET_POSITION;
    } else if (c->step == STEP_GET_POSITION) {
        copy_nth_bulk(c->stored_id, reply, 0);
        c->needs_snapshot = false;
        c->step = STEP_READ;
    } else if (c->step == STEP_READ && collect_effects(c, reply)) {
        c->step = STEP_APPLY;
    } else if (c->step == STEP_READ || prng_chance(&client->prng, 200)) {
        c->shard = (c->shard + 1) % SHARDS;
        c->step = STEP_LIST_STREAMS;
    } else {
        memcpy(c->stored_id, c->fetched_id, sizeof c->stored_id);
        c->needs_snapshot = false;
        c->step = STEP_READ;
    }
}

/* ---- all clients ---- */

static uint32_t count_setup_commands(const struct workload_client *client)
{
    return client->index < COPIERS ? 2 : client->index < OPERATOR;
}

static void send_operator_request(struct workload_client *client, const struct mirror_feed_run *r)
{
    static const char *const modes[] = {"raft", "primary ACK async"};

    if (r->n_created < N_SIDES)
        workload_send(client, "KEYSPACE CREATE %s MODE %s SHARDS %d DATABASE %u%s",
                      keyspace_names[r->n_created],
                      modes[client->run->world->seed >> r->n_created & 1], SHARDS,
                      client->run->first_database + r->n_created,
                      r->n_created == TARGET ? " MIRROR yes" : "");
    else if (client->run->is_finishing && are_keyspaces_equal(client->run))
        client->run->is_done = true;
    else
        client->next_ns = client->run->world->time.now_ns + 100 * NS_PER_MS;
}

static void send_writer_script(struct workload_client *client, struct mirror_feed_run *r,
                               uint32_t shard)
{
    if (client->run->is_finishing || r->version_max[shard] >= VERSIONS_MAX / 2) return;
    r->n_scripts[shard]++;
    workload_send(client, "EVAL \"%s\" 1 %s", WRITER_SCRIPT, version_keys[shard]);
}

static void send_next_request(struct workload_client *client)
{
    struct mirror_feed_run *r = client->run->state;
    const uint32_t i = client->index;
    const enum side side = i < COPIERS ? TARGET : SOURCE;

    if (r->connection[i] != client->conn.n_conns) r->n_set_up[i] = 0;
    r->connection[i] = client->conn.n_conns;
    if (i == OPERATOR) send_operator_request(client, r);
    if (i >= OPERATOR || r->n_created <= side) return;
    if (r->n_set_up[i] == 0)
        workload_send(client, "SELECT %u", client->run->first_database + (unsigned)side);
    else if (r->n_set_up[i] < count_setup_commands(client))
        workload_send(client, "CLIENT IMPORT ON");
    else if (side == TARGET)
        send_copier_request(client, &r->copiers[i]);
    else
        send_writer_script(client, r, i - COPIERS);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct mirror_feed_run *r = client->run->state;
    const uint32_t i = client->index;

    if (bytes_start_with(reply, "-ERR") &&
        !bytes_start_with(reply, "-ERR the import's stored position"))
        world_fail(client->run->world, "workload client %u received the error %.*s (MF3)", i,
                   (int)reply.len - 2, (const char *)reply.at);
    if (r->n_set_up[i] < count_setup_commands(client))
        r->n_set_up[i] += outcome == OUTCOME_OK;
    else if (i < COPIERS)
        on_copier_reply(client, &r->copiers[i], outcome, reply);
    else if (i == OPERATOR)
        r->n_created += outcome == OUTCOME_OK;
}

static void init_workload(struct workload_run *run)
{
    struct mirror_feed_run *r = run->state;

    for (uint32_t i = 0; i < COPIERS; i++)
        r->copiers[i].effects = buf_new(&run->world->mem);
}

const struct workload workload_mirror_feed = {
    .state_bytes = sizeof(struct mirror_feed_run),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = inspect_server,
    .n_databases = N_SIDES,
    .pause_ms_max = 30,
    .expected_error = "-ERR",
    .timeout_message = "the target has not become equal to its source (MF4)",
};
