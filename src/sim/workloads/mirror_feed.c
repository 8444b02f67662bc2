/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for MIRROR APPLY (shard/mirror_apply.h). Two clients compete to copy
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
#include "sim/checkers/feed_map.h"
#include "sim/workloads/feed_reply.h"
#include "sim/workloads/workload.h"

enum { SHARDS = 2, COPIERS = 2, OPERATOR = COPIERS + SHARDS, VERSIONS_MAX = 8192 };
enum side { SOURCE, TARGET, SIDES };
static const char *const keyspace_names[SIDES] = {"source", "target"};
/* The hash slots of these keys are in the first and in the second shard. */
static const char *const version_keys[SHARDS] = {"{b}", "{a}"};

#define SCRIPT                                                                                     \
    "local k=KEYS[1] local c=redis.pcall local v=redis.call('INCR',k) "                            \
    "c('RPUSH',k..'l',v) c('HSET',k..'h',v%7,v) c('ZADD',k..'z',v,v%40) "                          \
    "c('SADD',k..'s',v%9) c('XADD',k..'x','MAXLEN',5,v..'-1','f',v) "                              \
    "if v%3==0 then c('LINSERT',k..'l','BEFORE',v,0) c('SREM',k..'s',v%5) end "                    \
    "if v%5==0 then c('LTRIM',k..'l',2,-1) c('PEXPIREAT',k..'h',v..'000000000000') end "           \
    "if v%11==0 then c('RENAME',k..'l',k..'r') c('ZREMRANGEBYRANK',k..'z',0,3) end "               \
    "if v%13==0 then c('DEL',k..'h') c('SET',k..'t',v) end return v"

struct copier {
    enum { LISTS, LOCATES, READS, APPLIES } step;
    uint32_t shard;
    char stream[MIRROR_CURSOR_MAX + 1];
    char stored[MIRROR_CURSOR_MAX + 1], fetched[MIRROR_CURSOR_MAX + 1]; /* Feed ids. */
    bool needs_snapshot;
    struct buf effects; /* The effects up to the id `fetched`. */
};

/* What a machine's leader of one shard had at the last inspection. */
struct seen {
    struct term term;
    struct log_index last;
    int64_t version;
};

struct mirror_feed_run {
    uint32_t n_created;
    struct group_id groups[SIDES][SHARDS];
    struct copier copiers[COPIERS];
    /* For each client, its connection and the number of setup commands that succeeded there. */
    uint32_t connection[WORKLOAD_CLIENTS], n_set_up[WORKLOAD_CLIENTS];
    /* The hash of the keys at each version, or 0 if no leader of the source has shown it. */
    uint64_t hashes[SHARDS][VERSIONS_MAX];
    int64_t newest[SHARDS];    /* No source has had a higher version. */
    int64_t n_scripts[SHARDS]; /* The number of scripts that the writer has sent. */
    struct seen seen[PLAN_MACHINES_MAX][SIDES][SHARDS];
};

static void cursor_name(char out[MIRROR_NAME_MAX], uint32_t shard)
{
    mirror_cursor_name(out, bytes_of_str(keyspace_names[TARGET]), SHARDS, shard * SLOTS / SHARDS,
                       (shard + 1) * SLOTS / SHARDS - 1);
}

/* ---- the checker ---- */

static bool is_following(struct shard *s, uint32_t shard)
{
    char key[1 + MIRROR_NAME_MAX] = {SYSTEM_MIRROR};
    struct item item;

    cursor_name(key + 1, shard);
    return store_find_system_item(s->store, bytes_of_str(key), &item) &&
           !mirror_cursor_is_partial(item.value);
}

static int64_t version_of(struct shard *s, uint32_t shard)
{
    struct item item;
    int64_t version = 0;

    if (store_find(s->store, bytes_of_str(version_keys[shard]), &item))
        check(parse_i64(item.value, &version) && version < VERSIONS_MAX);
    return version;
}

static uint64_t hash_of(struct world *w, struct shard *s)
{
    struct feed_map map = feed_map_new(&w->mem);

    feed_map_load(&map, s->store);
    const uint64_t hash = map.hash | 1;
    feed_map_clear(&map);
    return hash;
}

static void check_target(struct workload_run *run, struct shard *s, uint32_t shard,
                         const struct seen *before)
{
    const struct mirror_feed_run *r = run->state;
    const int64_t version = version_of(s, shard);
    const uint64_t expected = r->hashes[shard][version];

    if (version > r->newest[shard] || (expected != 0 && hash_of(run->world, s) != expected))
        world_fail(run->world,
                   "shard %u of the target differs from its source at version %" PRId64 " (MF1)",
                   shard, version);
    if (before->term.v == s->leader_term.v && version < before->version)
        world_fail(run->world,
                   "shard %u of the target went back from version %" PRId64 " to %" PRId64 " (MF2)",
                   shard, before->version, version);
    run->world->report.marks[MARK_mirror_states] += expected != 0 && version > 0;
}

/* Only leaders are inspected, because they show whole entries. K5 covers the followers. */
static void inspect_shard(struct workload_run *run, const struct machine *m, enum side side,
                          uint32_t shard)
{
    struct mirror_feed_run *r = run->state;
    struct seen *seen = &r->seen[m - run->world->machines][side][shard];
    struct shard *s = world_replica(m, r->groups[side][shard]);

    if (s == NULL || !s->is_ready) return;
    if (m->has_flipped_byte) {
        /* The store cannot be read, so any script that was sent may have run. */
        if (side == SOURCE) r->newest[shard] = r->n_scripts[shard];
        return;
    }
    struct seen now = {s->leader_term, raft_last_index(s->raft), 0};
    if (now.term.v == seen->term.v && now.last.v == seen->last.v) return;
    if (side == SOURCE) {
        now.version = version_of(s, shard);
        r->hashes[shard][now.version] = hash_of(run->world, s);
        if (now.version > r->newest[shard]) r->newest[shard] = now.version;
    } else if (is_following(s, shard)) {
        check_target(run, s, shard, seen);
        now.version = version_of(s, shard);
    }
    *seen = now;
}

static void find_groups(struct mirror_feed_run *r, const struct meta *meta, enum side side)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, bytes_of_str(keyspace_names[side]));

    for (uint32_t i = 0; k != NULL && k->state == KEYSPACE_ACTIVE && i < SHARDS; i++)
        r->groups[side][i] = meta_keyspace_shard_at(meta, k->id, i)->group;
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    struct mirror_feed_run *r = run->state;

    for (enum side side = SOURCE; side < SIDES; side++) {
        if (r->groups[side][0].v == 0) find_groups(r, &m->process->server->meta, side);
        for (uint32_t i = 0; r->groups[side][0].v != 0 && i < SHARDS; i++)
            inspect_shard(run, m, side, i);
    }
}

static bool are_equal(struct workload_run *run)
{
    const struct mirror_feed_run *r = run->state;
    struct world *w = run->world;
    struct shard *leaders[SIDES];

    for (uint32_t i = 0; i < SHARDS; i++) {
        for (enum side side = SOURCE; side < SIDES; side++) {
            const int leader = world_leader(w, r->groups[side][i]);
            if (leader < 0 || w->machines[leader].has_flipped_byte) return false;
            leaders[side] = world_replica(&w->machines[leader], r->groups[side][i]);
            if (!leaders[side]->is_ready || store_has_staged(leaders[side]->store)) return false;
        }
        if (hash_of(w, leaders[SOURCE]) != hash_of(w, leaders[TARGET])) return false;
    }
    return true;
}

/* ---- the copiers ---- */

static void send_apply(struct workload_client *m, const struct copier *c, const char *name)
{
    struct world *w = m->run->world;
    const char *const words[] = {"MIRROR", "APPLY", name, c->stored, c->fetched};
    struct buf command = buf_new(&w->mem);
    struct reply out = {&command, 2};

    reply_array(&out, 6);
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        reply_bulk_str(&out, words[i]);
    reply_bulk(&out, buf_bytes(&c->effects));
    world_log(w, "     workload client %u sends to s%u: MIRROR APPLY %s '%s' %s", m->number,
              m->caller.target + 1, name, c->stored, c->fetched);
    check(net_send(&w->net, m->caller.stream, 0, buf_bytes(&command)) == command.len);
    m->caller.asked_ns = w->time.now_ns;
    m->waits = true;
    buf_free(&command);
}

static void copier_ask(struct workload_client *m, struct copier *c)
{
    char name[MIRROR_NAME_MAX];

    cursor_name(name, c->shard);
    if (c->step == LISTS) workload_send(m, "KEYSPACE FEED %s", keyspace_names[SOURCE]);
    if (c->step == LOCATES) workload_send(m, "MIRROR POSITION %s", name);
    if (c->step == READS)
        workload_send(m, "XREAD COUNT %" PRIu64 " BLOCK 100 STREAMS %s:raw %s",
                      prng_range(&m->prng, 1, 40), c->stream,
                      c->needs_snapshot || c->stored[0] == 0 ? "0" : c->stored);
    if (c->step == APPLIES) send_apply(m, c, name);
}

static void copy_text(char out[MIRROR_CURSOR_MAX + 1], struct bytes text)
{
    snprintf(out, MIRROR_CURSOR_MAX + 1, "%.*s", (int)text.len, (const char *)text.at);
}

/* Copies bulk string number `nth` of a reply, which may be an array. */
static void copy_bulk(char out[MIRROR_CURSOR_MAX + 1], struct bytes reply, uint32_t nth)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n;

    if (reply_begins(reply, "*")) check(reply_read_header(&in, '*', &n));
    for (uint32_t i = 0; i <= nth; i++)
        check(reply_read_bulk(&in, &text));
    copy_text(out, text);
}

static bool take_entries(struct copier *c, struct bytes reply)
{
    struct feed_reply entries = feed_reply_open(reply);
    struct feed_reply_entry entry;
    bool has_entries = false;

    for (c->effects.len = 0; feed_reply_next(&entries, &entry); has_entries = true) {
        buf_put(&c->effects, entry.effects.at, entry.effects.len);
        copy_text(c->fetched, entry.id);
    }
    return has_entries;
}

static void copier_told(struct workload_client *m, struct copier *c, enum fate fate,
                        struct bytes reply)
{
    if (fate != FATE_DONE) {
        c->needs_snapshot |= reply_begins(reply, "-GONE");
        /* An APPLY with an unknown outcome is repeated. */
        if (reply_begins(reply, "-ERR")) c->step = LOCATES;
        m->run->world->report.marks[MARK_mirror_conflicts] += reply_begins(reply, "-ERR");
    } else if (c->step == LISTS) {
        copy_bulk(c->stream, reply, c->shard);
        c->step = LOCATES;
    } else if (c->step == LOCATES) {
        copy_bulk(c->stored, reply, 0);
        c->needs_snapshot = false;
        c->step = READS;
    } else if (c->step == READS && take_entries(c, reply)) {
        c->step = APPLIES;
    } else if (c->step == READS || prng_chance(&m->prng, 200)) {
        c->shard = (c->shard + 1) % SHARDS;
        c->step = LISTS;
    } else {
        memcpy(c->stored, c->fetched, sizeof c->stored);
        c->needs_snapshot = false;
        c->step = READS;
    }
}

/* ---- all clients ---- */

static uint32_t count_setup_commands(const struct workload_client *m)
{
    return m->number < COPIERS ? 2 : m->number < OPERATOR;
}

static void operator_ask(struct workload_client *m, const struct mirror_feed_run *r)
{
    static const char *const modes[] = {"raft", "primary ACK async"};

    if (r->n_created < SIDES)
        workload_send(m, "KEYSPACE CREATE %s MODE %s SHARDS %d DATABASE %u%s",
                      keyspace_names[r->n_created], modes[m->run->world->seed >> r->n_created & 1],
                      SHARDS, 1 + r->n_created, r->n_created == TARGET ? " MIRROR yes" : "");
    else if (m->run->ends && are_equal(m->run))
        m->run->done = true;
    else
        m->next_ns = m->run->world->time.now_ns + 100 * NS_PER_MS;
}

static void writer_ask(struct workload_client *m, struct mirror_feed_run *r, uint32_t shard)
{
    if (m->run->ends || r->newest[shard] >= VERSIONS_MAX / 2) return;
    r->n_scripts[shard]++;
    workload_send(m, "EVAL \"%s\" 1 %s", SCRIPT, version_keys[shard]);
}

static void ask(struct workload_client *m)
{
    struct mirror_feed_run *r = m->run->state;
    const uint32_t i = m->number;
    const enum side side = i < COPIERS ? TARGET : SOURCE;

    if (r->connection[i] != m->caller.conns) r->n_set_up[i] = 0;
    r->connection[i] = m->caller.conns;
    if (i == OPERATOR) operator_ask(m, r);
    if (i >= OPERATOR || r->n_created <= side) return;
    if (r->n_set_up[i] == 0)
        workload_send(m, "SELECT %u", 1 + (unsigned)side);
    else if (r->n_set_up[i] < count_setup_commands(m))
        workload_send(m, "CLIENT IMPORT ON");
    else if (side == TARGET)
        copier_ask(m, &r->copiers[i]);
    else
        writer_ask(m, r, i - COPIERS);
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct mirror_feed_run *r = m->run->state;
    const uint32_t i = m->number;

    if (reply_begins(reply, "-ERR") && !reply_begins(reply, "-ERR the import's stored position"))
        world_fail(m->run->world, "workload client %u received the error %.*s (MF3)", i,
                   (int)reply.len - 2, (const char *)reply.at);
    if (r->n_set_up[i] < count_setup_commands(m))
        r->n_set_up[i] += fate == FATE_DONE;
    else if (i < COPIERS)
        copier_told(m, &r->copiers[i], fate, reply);
    else if (i == OPERATOR)
        r->n_created += fate == FATE_DONE;
}

static void begin(struct workload_run *run)
{
    struct mirror_feed_run *r = run->state;

    for (uint32_t i = 0; i < COPIERS; i++)
        r->copiers[i].effects = buf_new(&run->world->mem);
}

const struct workload workload_mirror_feed = {
    .state_bytes = sizeof(struct mirror_feed_run),
    .begin = begin,
    .ask = ask,
    .told = told,
    .inspect = inspect,
    .pause_ms = 30,
    .expected_error = "-ERR",
    .stuck = "the target has not become equal to its source (MF4)",
};
