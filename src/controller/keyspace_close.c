/* SPDX-License-Identifier: Apache-2.0 */
/* Closes shards for keyspaces that are being created or dropped, and collects the reports
 * on the meta leader. meta/keyspace_state.c describes the protocol.
 *
 * For a CREATE, the shards of keyspace `default` stop accepting keys with the new prefix.
 * For a DROP, the keyspace's own shards stop accepting all keys. Each shard's leader logs
 * the closing, counts the affected keys, and repeats its report to the meta leader until
 * the metadata shows that the change is complete.
 *
 * The state in this file does not survive a restart or a leader change. The next leader
 * finds the closing in the shard's log and counts again. In MODE multi every replica
 * (site) accepts writes, so each site closes and reports separately. */
#include "controller/controller.h"
#include "shard/txn/txn.h"

enum {
    /* Interval for checking the cluster metadata for keyspaces that are being created or
     * dropped, whose keys the shards that this server leads must stop accepting. */
    CHECK_MS = 200,
    /* Interval at which a shard repeats its report to the meta leader that the shard has
     * stopped accepting a keyspace's keys. */
    REPORT_MS = 200,
    /* Maximum number of keys that one shard examines per event loop iteration, while
     * counting the keys that already have a new keyspace's prefix. */
    COUNT_STEPS = 2048,
    /* Maximum number of key prefixes of deleted keyspaces that one shard reopens in one
     * event loop iteration. */
    OPENED_AT_ONCE = 32,
    /* KEYSPACE DROP waits for every shard to report that the shard has stopped accepting
     * keys. After this time, DROP stops waiting for a shard that has no majority. */
    PASS_OVER_MS = 10000,
};

/* The progress of closing one shard that this server leads. The shard stops accepting the
 * keys of one keyspace that is being created or dropped. */
struct closing {
    uint32_t keyspace;
    /* The keyspace's state (being created or being dropped) when the shard began to
     * close. */
    enum meta_keyspace_state state;
    struct group_state *gs;
    struct term term;
    struct shard_prefix_count count;
    /* Earliest times for counting the keys with the new keyspace's prefix again, and for
     * sending the next report to the meta leader. */
    struct instant count_at, report_at;
    /* The request that reports to the meta leader that the shard is closed, while that
     * request has no reply yet. Otherwise NULL. */
    struct request *report;
    struct closing *next;
};

/* A report to the meta leader that a shard has stopped accepting the keys of a keyspace
 * that is being created or dropped. */
struct closing_report {
    struct group_id group;
    /* The reporting server, if the shard has no leader and so each replica (site) reports
     * separately. 0 for a shard with a leader, which needs only one report. */
    struct server_id site;
    uint64_t keys;
};

/* The reports that the meta leader has collected for one keyspace that is being created
 * or dropped. */
struct settling {
    uint32_t keyspace;
    enum meta_keyspace_state state;
    struct instant since;
    struct closing_report *reports;
    uint32_t n_reports, cap;
    struct settling *next;
};

/* ---- reports, at the shard's leader ---- */

static struct closing *closing_find(struct server *s, uint32_t keyspace, struct group_id group)
{
    struct closing *c = s->controller->closings;

    while (c != NULL && (c->keyspace != keyspace || c->gs->group.v != group.v))
        c = c->next;
    return c;
}

static void report_done(struct server *s, struct request *r, const struct forward_reply *reply,
                        enum error_code o)
{
    struct closing *c = s->controller->closings;

    (void)reply;
    /* Errors are ignored, because the report to the meta leader is repeated every
     * REPORT_MS anyway. */
    (void)o;
    while (c != NULL && c->report != r)
        c = c->next;
    /* The struct closing that sent this report was freed before the reply arrived. */
    if (c == NULL) return;
    c->report = NULL;
    c->report_at.ns = s->now.ns + REPORT_MS * NS_PER_MS;
}

static void report(struct server *s, struct closing *c)
{
    const struct meta_command order = {.kind = META_COMMAND_CLOSED,
                                       .keyspace = c->keyspace,
                                       .group = c->gs->group,
                                       .keys = c->count.keys};
    struct request *r = request_meta_command(s, 2, &order);

    r->done = report_done;
    c->report = r;
    request_submit(s, r);
}

/* ---- closing and counting ---- */

/* Counts some more keys with the prefix `name`, which would prevent the creation of a
 * keyspace of that name. Returns true if more work is ready. If only expired keys are
 * found, the count restarts later. An expired key is gone for certain only when its
 * deletion is logged, because a new leader with a different clock could consider the key
 * live. */
static bool count_step(struct server *s, struct closing *c, struct bytes name)
{
    if (s->now.ns < c->count_at.ns) return false;
    shard_count_prefix(c->gs->shard, name, s->wall, COUNT_STEPS, &c->count);
    if (!c->count.done) return true;
    if (c->count.keys > 0 || c->count.expired == 0) return false;
    c->count = (struct shard_prefix_count){.done = false};
    c->count_at.ns = s->now.ns + CHECK_MS * NS_PER_MS;
    return false;
}

static void close_shard(struct server *s, struct closing *c, struct bytes name,
                        enum shard_close_level level)
{
    if (shard_close_prefix(c->gs->shard, name, c->keyspace, level) == SHARD_ACCEPTED)
        group_state_touch(s, c->gs);
}

/* Returns whether the cross-shard transactions that delay a KEYSPACE CREATE or DROP have
 * finished in this shard. For a CREATE, a transaction that was prepared before the shard
 * closed the new prefix could still add a key with that prefix. For a DROP, all
 * transactions must be resolved, because other shards cannot query a dropped shard. */
static bool are_transactions_over(const struct shard *shard,
                                  const struct shard_closed_prefix *closed, bool creating)
{
    uint32_t prepared;

    return creating ? shard_txns_resolved_upto(shard, closed->change)
                    : shard_txn_count(shard, &prepared) == 0;
}

/* Takes the next step to make one shard stop accepting the keys of keyspace `k`, which is
 * being created or dropped, and to report that to the meta leader. Returns true if more
 * work is ready. */
static bool closing_step(struct server *s, struct closing *c, const struct meta_keyspace *k)
{
    const bool creating = k->state == KEYSPACE_CREATING;
    const struct bytes name = {(const uint8_t *)k->name.at, creating ? k->name.len : 0};
    struct shard *shard = c->gs->shard;
    struct shard_closed_prefix closed;

    const bool is_closed = shard_find_closed_prefix(shard, name, &closed);
    /* The shard already refuses this key prefix on behalf of a keyspace with a higher id
     * than `k`. That keyspace was created later, so this server's cluster metadata is out
     * of date. */
    if (is_closed && closed.keyspace > k->id) return false;
    if (!is_closed || closed.keyspace != k->id) {
        close_shard(s, c, name, creating ? CLOSE_WRITES : CLOSE_ALL);
        return false;
    }
    if (!are_transactions_over(shard, &closed, creating)) return false;
    if (closed.level == CLOSE_WRITES) {
        if (!c->count.done && count_step(s, c, name)) return true;
        if (!c->count.done) return false;
        /* The shard already refuses writes of keys with the new keyspace's prefix, and
         * has no such keys. Now refuse reads of such keys as well. The prefix will soon
         * belong to the new keyspace's shards, and a "key not found" reply from this
         * shard would then be wrong. */
        if (c->count.keys == 0) {
            close_shard(s, c, name, CLOSE_ALL);
            return false;
        }
    }
    const bool committed = closed.change.v <= shard_applied_index(shard).v;
    if (committed && c->report == NULL && s->now.ns >= c->report_at.ns) report(s, c);
    return false;
}

/* Returns whether the local replica is the leader of its Raft group. In MODE multi and
 * MODE paxos, each replica leads a Raft group of its own. Unlike group_state_leads(),
 * this function returns true for such a replica even while the replica serves no requests
 * because it is joining or leaving the shard. */
static bool leads(const struct group_state *gs)
{
    return gs != NULL && gs->shard != NULL && gs->controller->retiring == RETIRE_NOT &&
           shard_is_ready_leader(gs->shard);
}

static bool still_leads(const struct closing *c)
{
    return leads(c->gs) && shard_term(c->gs->shard).v == c->term.v;
}

static bool closings_step(struct server *s)
{
    struct closing **at = &s->controller->closings;
    bool more = false;

    while (*at != NULL) {
        struct closing *c = *at;
        const struct meta_keyspace *k = meta_keyspace(&s->meta, c->keyspace);
        if (k == NULL || k->state != c->state || !still_leads(c)) {
            *at = c->next;
            mem_free(s->mem, c, sizeof *c);
            continue;
        }
        more |= closing_step(s, c, k);
        at = &c->next;
    }
    return more;
}

/* ---- reopening ---- */

/* Returns whether the keyspace has been deleted. A keyspace id that the local metadata
 * has not yet assigned does not count as deleted. */
static bool is_gone(const struct server *s, uint32_t keyspace)
{
    return keyspace < s->meta.cluster.next_keyspace_id && meta_keyspace(&s->meta, keyspace) == NULL;
}

struct opened {
    uint8_t len;
    uint8_t name[META_NAME_MAX];
};

/* Makes a shard of keyspace `default` accept keys again whose prefix belonged to a
 * keyspace that has been deleted. Returns true if more such prefixes may remain. */
static bool open_step(struct server *s, struct group_state *gs)
{
    struct opened found[OPENED_AT_ONCE];
    struct key_position place = {0};
    struct shard_closed_prefix closed;
    struct bytes name;
    uint32_t n = 0, skip = 0;

    while (n < OPENED_AT_ONCE &&
           shard_next_closed_prefix(gs->shard, &place, &skip, &name, &closed)) {
        if (!is_gone(s, closed.keyspace) || name.len == 0) continue;
        found[n].len = (uint8_t)name.len;
        memcpy(found[n++].name, name.at, name.len);
    }
    for (uint32_t i = 0; i < n; i++) {
        name = (struct bytes){found[i].name, found[i].len};
        if (shard_close_prefix(gs->shard, name, 0, CLOSE_NONE) != SHARD_ACCEPTED) return true;
        group_state_touch(s, gs);
    }
    return n == OPENED_AT_ONCE;
}

/* ---- following the metadata ---- */

static void closing_begin(struct server *s, const struct meta_keyspace *k, struct group_state *gs)
{
    if (closing_find(s, k->id, gs->group) != NULL) return;
    struct closing *c = mem_alloc_zeroed(s->mem, sizeof *c);
    c->keyspace = k->id;
    c->state = k->state;
    c->gs = gs;
    c->term = shard_term(gs->shard);
    c->next = s->controller->closings;
    s->controller->closings = c;
}

/* Returns the next shard of keyspace `of` that this server leads, or NULL. Starts at
 * shard index `*i` and advances it. */
static struct group_state *led_here(struct server *s, uint32_t of, uint32_t *i)
{
    const struct meta_shard *shard;

    while ((shard = meta_keyspace_shard_at(&s->meta, of, (*i)++)) != NULL) {
        struct group_state *gs = server_group_state_find(s, shard->group);
        if (leads(gs)) return gs;
    }
    return NULL;
}

static void look(struct server *s)
{
    struct group_state *gs;

    for (uint32_t k = 0; k < s->meta.n_keyspaces; k++) {
        const struct meta_keyspace *keyspace = s->meta.keyspaces[k];
        const uint32_t of = meta_keyspace_to_close(keyspace);
        uint32_t i = 0;
        while (of != 0 && (gs = led_here(s, of, &i)) != NULL)
            closing_begin(s, keyspace, gs);
    }
    const struct meta_keyspace *whole = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));
    uint32_t i = 0;
    while (whole != NULL && (gs = led_here(s, whole->id, &i)) != NULL) {
        const struct term term = shard_term(gs->shard);
        if (gs->controller->opened_version == s->meta.version &&
            gs->controller->opened_term.v == term.v)
            continue;
        if (open_step(s, gs)) continue;
        gs->controller->opened_version = s->meta.version;
        gs->controller->opened_term = term;
    }
}

/* ---- the meta leader ---- */

static struct settling *settling_of(struct server *s, const struct meta_keyspace *k)
{
    struct settling *t = s->controller->settlings;

    while (t != NULL && (t->keyspace != k->id || t->state != k->state))
        t = t->next;
    if (t != NULL) return t;
    t = mem_alloc_zeroed(s->mem, sizeof *t);
    t->keyspace = k->id;
    t->state = k->state;
    t->since = s->now;
    t->next = s->controller->settlings;
    s->controller->settlings = t;
    return t;
}

static void settling_free(struct server *s, struct settling *t)
{
    mem_free(s->mem, t->reports, t->cap * sizeof *t->reports);
    mem_free(s->mem, t, sizeof *t);
}

static void forget_settled(struct server *s)
{
    struct settling **at = &s->controller->settlings;

    while (*at != NULL) {
        struct settling *t = *at;
        const struct meta_keyspace *k = meta_keyspace(&s->meta, t->keyspace);
        if (k != NULL && k->state == t->state) {
            at = &t->next;
            continue;
        }
        *at = t->next;
        settling_free(s, t);
    }
}

static struct closing_report *report_of(struct settling *t, struct group_id group,
                                        struct server_id site)
{
    for (uint32_t i = 0; i < t->n_reports; i++)
        if (t->reports[i].group.v == group.v && t->reports[i].site.v == site.v)
            return &t->reports[i];
    return NULL;
}

/* Ignores a report unless the current cluster metadata says that the shard must close for
 * that keyspace. The meta leader therefore stores at most one report per closing shard,
 * or one per replica (site) of a leaderless shard. */
void closings_report(struct server *s, struct server_id from, const struct meta_command *o)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, o->keyspace);
    const struct meta_shard *shard = meta_shard(&s->meta, o->group);

    if (k == NULL || shard == NULL || meta_keyspace_to_close(k) == 0) return;
    if (shard->keyspace != meta_keyspace_to_close(k)) return;
    const struct server_id site = {meta_shard_is_leaderless(&s->meta, shard) ? from.v : 0};
    struct settling *t = settling_of(s, k);
    if (report_of(t, o->group, site) != NULL) return;
    if (t->n_reports == t->cap) {
        const uint32_t cap = t->cap == 0 ? 4 : t->cap * 2;
        t->reports = mem_resize(s->mem, t->reports, t->cap * sizeof *t->reports,
                                cap * sizeof *t->reports);
        t->cap = cap;
    }
    t->reports[t->n_reports++] = (struct closing_report){o->group, site, o->keys};
}

static uint32_t alive(const struct server *s, const struct server_id *ids, uint32_t n)
{
    uint32_t there = 0;

    for (uint32_t i = 0; i < n; i++)
        there += reconcile_alive(s, ids[i]);
    return there;
}

bool closings_can_commit(const struct server *s, const struct policy *policy,
                         const struct meta_shard *shard)
{
    const bool alone = shard->n_voters == 1;
    const uint32_t voters = alive(s, shard->voters, shard->n_voters);
    const uint32_t all = voters + (alone ? alive(s, shard->learners, shard->n_learners) : 0);
    const uint32_t members = shard->n_voters + (alone ? shard->n_learners : 0u);

    if (voters <= shard->n_voters / 2u) return false;
    if (policy->mode != MODE_PRIMARY || policy->ack == ACK_ASYNC) return true;
    return policy->ack == ACK_ALL ? all == members : all > policy->ack;
}

/* Returns whether every replica (site) of a leaderless shard has reported that it no
 * longer accepts the keys of the keyspace that is being created or dropped. Unreachable
 * replicas are waited for only while `patient` is set. A server that was skipped removes
 * its replica when it learns that the keyspace was dropped. */
static bool all_sites_closed(const struct server *s, struct settling *t,
                             const struct meta_shard *shard, bool patient)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (!meta_shard_may_have_replica(shard, id)) continue;
        if (report_of(t, shard->group, id) != NULL) continue;
        if (patient || reconcile_alive(s, id)) return false;
    }
    return true;
}

/* Returns whether `shard` has stopped accepting the keys of keyspace `k` (see
 * meta_shard_closed_fn). A shard that cannot commit writes would never report that, so a DROP
 * skips the shard after PASS_OVER_MS. Such a shard accepts no writes, except from clients
 * on its side of a partition. */
static bool is_closed(void *ctx, const struct meta_keyspace *k, const struct meta_shard *shard,
                      uint64_t *keys)
{
    struct server *s = ctx;
    struct settling *t = settling_of(s, k);
    const bool patient = s->now.ns <= t->since.ns + server_timeout_ns(s, PASS_OVER_MS, 32);

    if (meta_shard_is_leaderless(&s->meta, shard)) return all_sites_closed(s, t, shard, patient);
    const struct closing_report *r = report_of(t, shard->group, (struct server_id){0});
    if (r != NULL) *keys = r->keys;
    if (r != NULL) return true;
    return k->state == KEYSPACE_DROPPING && !closings_can_commit(s, &k->policy, shard) && !patient;
}

bool closings_settle(struct server *s, struct meta_change *change)
{
    const struct meta_observer judge = reconcile_judge(s);

    return meta_complete_create_or_drop(&s->meta, &judge, is_closed, s, change);
}

/* ---- entry points ---- */

bool closings_on_iteration(struct server *s)
{
    if (s->phase != PHASE_RUNNING) return false;
    if (s->controller->closings_seen != s->meta.version ||
        s->now.ns >= s->controller->closings_at.ns) {
        s->controller->closings_seen = s->meta.version;
        s->controller->closings_at.ns = s->now.ns + CHECK_MS * NS_PER_MS;
        forget_settled(s);
        look(s);
    }
    return closings_step(s);
}

void closings_free(struct server *s)
{
    while (s->controller->closings != NULL) {
        struct closing *c = s->controller->closings;
        s->controller->closings = c->next;
        mem_free(s->mem, c, sizeof *c);
    }
    while (s->controller->settlings != NULL) {
        struct settling *t = s->controller->settlings;
        s->controller->settlings = t->next;
        settling_free(s, t);
    }
}
