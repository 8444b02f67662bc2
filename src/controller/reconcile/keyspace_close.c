/* SPDX-License-Identifier: Apache-2.0 */
/* Closes shards for keyspaces that are being created or dropped, and collects the reports
 * on the meta leader. meta/commands/keyspace_state.c describes the protocol.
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
#include "feed/feed.h"
#include "shard/commit_clock.h"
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
    COUNT_KEYS_PER_ITERATION = 2048,
    /* Maximum number of key prefixes of deleted keyspaces that one shard reopens in one
     * event loop iteration. */
    REOPEN_BATCH_MAX = 32,
    /* KEYSPACE DROP waits for every shard to report that the shard has stopped accepting
     * keys. After this time, DROP stops waiting for a shard that has no majority. */
    SKIP_SHARD_AFTER_MS = 10000,
};

/* The progress of closing one shard that this server leads. The shard stops accepting the
 * keys of one keyspace that is being created or dropped. */
struct shard_close_task {
    uint32_t keyspace;
    /* The keyspace's state (being created or being dropped) when the shard began to
     * close. */
    enum meta_keyspace_state state;
    struct group_state *gs;
    struct term term;
    struct instant started_at;
    struct shard_prefix_count count;
    /* Earliest times for counting the keys with the new keyspace's prefix again, and for
     * sending the next report to the meta leader. */
    struct instant count_at, report_at;
    /* The request that reports to the meta leader that the shard is closed, while that
     * request has no reply yet. Otherwise NULL. */
    struct request *report_request;
    struct shard_close_task *next;
};

/* A report to the meta leader that a shard has stopped accepting the keys of a keyspace
 * that is being created or dropped. */
struct close_report {
    struct group_id group;
    /* The reporting server, if the shard has no leader and so each replica (site) reports
     * separately. 0 for a shard with a leader, which needs only one report. */
    struct server_id site;
    uint64_t n_keys;
};

/* The reports that the meta leader has collected for one keyspace that is being created
 * or dropped. */
struct close_tracker {
    uint32_t keyspace;
    enum meta_keyspace_state state;
    struct instant since;
    struct buf reports; /* An array of struct close_report. */
    struct close_tracker *next;
};

/* ---- reports, at the shard's leader ---- */

static struct shard_close_task *find_close_task(struct server *s, uint32_t keyspace,
                                                struct group_id group)
{
    struct shard_close_task *c = s->controller->shard_closes;

    while (c != NULL && (c->keyspace != keyspace || c->gs->group.v != group.v))
        c = c->next;
    return c;
}

static void on_close_report_reply(struct server *s, struct request *r,
                                  const struct forward_reply *reply, enum error_code outcome)
{
    struct shard_close_task *c = s->controller->shard_closes;

    (void)reply;
    /* Errors are ignored, because the report to the meta leader is repeated every
     * REPORT_MS anyway. */
    (void)outcome;
    while (c != NULL && c->report_request != r)
        c = c->next;
    /* The close task that sent this report was freed before the reply arrived. */
    if (c == NULL) return;
    c->report_request = NULL;
    c->report_at.ns = s->now.ns + REPORT_MS * NS_PER_MS;
}

static void send_close_report(struct server *s, struct shard_close_task *c)
{
    const struct shard *shard = c->gs->shard;
    const struct meta_command command = {
        .kind = shard_has_commit_times(shard) ? META_COMMAND_CLOSED_AT : META_COMMAND_CLOSED,
        .time_ms = shard_latest_write_ms(shard, s->wall),
        .keyspace = c->keyspace,
        .group = c->gs->group,
        .keys = c->count.keys};
    struct request *r = request_new_meta_command(s, 2, &command);

    r->on_done = on_close_report_reply;
    c->report_request = r;
    request_submit(s, r);
}

/* ---- closing and counting ---- */

/* Counts some more keys with the prefix `name`, which would prevent the creation of a
 * keyspace of that name. Returns true if more work is ready. If only expired keys are
 * found, the count restarts later. An expired key is gone for certain only when its
 * deletion is logged, because a new leader with a different clock could consider the key
 * live. */
static bool count_prefixed_keys(struct server *s, struct shard_close_task *c, struct bytes name)
{
    if (s->now.ns < c->count_at.ns) return false;
    shard_count_prefix(c->gs->shard, name, s->wall, COUNT_KEYS_PER_ITERATION, &c->count);
    if (!c->count.done) return true;
    if (c->count.keys > 0 || c->count.expired == 0) return false;
    c->count = (struct shard_prefix_count){.done = false};
    c->count_at.ns = s->now.ns + CHECK_MS * NS_PER_MS;
    return false;
}

static void close_shard(struct server *s, struct shard_close_task *c, struct bytes name,
                        enum shard_close_level level)
{
    if (shard_close_prefix(c->gs->shard, name, c->keyspace, level) == SHARD_ACCEPTED)
        group_state_mark_dirty(s, c->gs);
}

/* Returns whether the cross-shard transactions that delay a KEYSPACE CREATE or DROP have
 * finished in this shard. For a CREATE, a transaction that was prepared before the shard
 * closed the new prefix could still add a key with that prefix. For a DROP, all
 * transactions must be resolved, because other shards cannot query a dropped shard. */
static bool have_transactions_finished(const struct shard *shard,
                                       const struct shard_closed_prefix *closed, bool creating)
{
    uint32_t prepared;

    return creating ? shard_txns_resolved_upto(shard, closed->change)
                    : shard_txn_count(shard, &prepared) == 0;
}

/* Takes the next step to make one shard stop accepting the keys of keyspace `k`, which is
 * being created or dropped, and to report that to the meta leader. Returns true if more
 * work is ready. */
static bool advance_close_task(struct server *s, struct shard_close_task *c,
                               const struct meta_keyspace *k)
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
    if (!have_transactions_finished(shard, &closed, creating)) return false;
    if (closed.level == CLOSE_WRITES) {
        if (!c->count.done && count_prefixed_keys(s, c, name)) return true;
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
    if (!creating && shard_is_leaderless(shard) && feed_delays_drop(s, c->started_at)) return false;
    const bool committed = closed.change.v <= shard_applied_index(shard).v;
    if (committed && c->report_request == NULL && s->now.ns >= c->report_at.ns)
        send_close_report(s, c);
    return false;
}

/* Returns whether the local replica is the leader of its Raft group. In MODE multi and
 * MODE paxos, each replica leads a Raft group of its own. Unlike group_state_is_leader(),
 * this function returns true for such a replica even while the replica serves no requests
 * because it is joining or leaving the shard. */
static bool leads_raft_group(const struct group_state *gs)
{
    return gs != NULL && gs->shard != NULL && gs->controller->retire_phase == RETIRE_NONE &&
           shard_is_ready_leader(gs->shard);
}

static bool advance_close_tasks(struct server *s)
{
    struct shard_close_task **at = &s->controller->shard_closes;
    bool more = false;

    while (*at != NULL) {
        struct shard_close_task *c = *at;
        const struct meta_keyspace *k = meta_keyspace(&s->meta, c->keyspace);
        if (k == NULL || k->state != c->state || !leads_raft_group(c->gs) ||
            shard_term(c->gs->shard).v != c->term.v) {
            *at = c->next;
            mem_free(s->mem, c, sizeof *c);
            continue;
        }
        more |= advance_close_task(s, c, k);
        at = &c->next;
    }
    return more;
}

/* ---- reopening ---- */

/* Returns whether the keyspace has been deleted. A keyspace id that the local metadata
 * has not yet assigned does not count as deleted. */
static bool is_keyspace_deleted(const struct server *s, uint32_t keyspace)
{
    return keyspace < s->meta.cluster.next_keyspace_id && meta_keyspace(&s->meta, keyspace) == NULL;
}

struct reopened_prefix {
    uint8_t len;
    uint8_t name[META_NAME_MAX];
};

/* Makes a shard of keyspace `default` accept keys again whose prefix belonged to a
 * keyspace that has been deleted. Returns true if more such prefixes may remain. */
static bool reopen_deleted_prefixes(struct server *s, struct group_state *gs)
{
    struct reopened_prefix found[REOPEN_BATCH_MAX];
    struct key_position place = {0};
    struct shard_closed_prefix closed;
    struct bytes name;
    uint32_t n = 0, skip = 0;
    bool is_deferred = false;

    while (n < REOPEN_BATCH_MAX &&
           shard_next_closed_prefix(gs->shard, &place, &skip, &name, &closed, &is_deferred)) {
        if (!is_keyspace_deleted(s, closed.keyspace) || name.len == 0) continue;
        found[n].len = (uint8_t)name.len;
        memcpy(found[n++].name, name.at, name.len);
    }
    for (uint32_t i = 0; i < n; i++) {
        name = (struct bytes){found[i].name, found[i].len};
        if (shard_close_prefix(gs->shard, name, 0, CLOSE_NONE) != SHARD_ACCEPTED) return true;
        group_state_mark_dirty(s, gs);
    }
    return n == REOPEN_BATCH_MAX || is_deferred;
}

/* ---- following the metadata ---- */

static void start_close_task(struct server *s, const struct meta_keyspace *k,
                             struct group_state *gs)
{
    if (find_close_task(s, k->id, gs->group) != NULL) return;
    struct shard_close_task *c = mem_alloc_zeroed(s->mem, sizeof *c);
    c->keyspace = k->id;
    c->state = k->state;
    c->gs = gs;
    c->term = shard_term(gs->shard);
    c->started_at = s->now;
    c->next = s->controller->shard_closes;
    s->controller->shard_closes = c;
}

/* Returns the next shard of the keyspace that this server leads, or NULL. Starts at shard index
 * `*i` and advances it. */
static struct group_state *next_shard_led_here(struct server *s, uint32_t keyspace_id, uint32_t *i)
{
    const struct meta_shard *shard;

    while ((shard = meta_keyspace_shard_at(&s->meta, keyspace_id, (*i)++)) != NULL) {
        struct group_state *gs = server_group_state_find(s, shard->group);
        if (leads_raft_group(gs)) return gs;
    }
    return NULL;
}

static void start_closes_and_reopens(struct server *s)
{
    struct group_state *gs;

    for (uint32_t k = 0; k < s->meta.n_keyspaces; k++) {
        const struct meta_keyspace *keyspace = s->meta.keyspaces[k];
        const uint32_t keyspace_id = meta_keyspace_to_close(keyspace);
        uint32_t i = 0;
        while (keyspace_id != 0 && (gs = next_shard_led_here(s, keyspace_id, &i)) != NULL)
            start_close_task(s, keyspace, gs);
    }
    const struct meta_keyspace *default_keyspace = meta_keyspace_by_name(&s->meta,
                                                                         BYTES_OF("default"));
    uint32_t i = 0;
    while (default_keyspace != NULL &&
           (gs = next_shard_led_here(s, default_keyspace->id, &i)) != NULL) {
        const struct term term = shard_term(gs->shard);
        if (gs->controller->reopened_version == s->meta.version &&
            gs->controller->reopened_term.v == term.v)
            continue;
        if (reopen_deleted_prefixes(s, gs)) continue;
        gs->controller->reopened_version = s->meta.version;
        gs->controller->reopened_term = term;
    }
}

/* ---- the meta leader ---- */

static struct close_tracker *get_close_tracker(struct server *s, const struct meta_keyspace *k)
{
    struct close_tracker *t = s->controller->close_trackers;

    while (t != NULL && (t->keyspace != k->id || t->state != k->state))
        t = t->next;
    if (t != NULL) return t;
    t = mem_alloc_zeroed(s->mem, sizeof *t);
    t->keyspace = k->id;
    t->state = k->state;
    t->since = s->now;
    t->reports = buf_new(s->mem);
    t->next = s->controller->close_trackers;
    s->controller->close_trackers = t;
    return t;
}

static void free_close_tracker(struct server *s, struct close_tracker *t)
{
    buf_free(&t->reports);
    mem_free(s->mem, t, sizeof *t);
}

static void free_finished_trackers(struct server *s)
{
    struct close_tracker **at = &s->controller->close_trackers;

    while (*at != NULL) {
        struct close_tracker *t = *at;
        const struct meta_keyspace *k = meta_keyspace(&s->meta, t->keyspace);
        if (k != NULL && k->state == t->state) {
            at = &t->next;
            continue;
        }
        *at = t->next;
        free_close_tracker(s, t);
    }
}

static struct close_report *find_close_report(struct close_tracker *t, struct group_id group,
                                              struct server_id site)
{
    struct close_report *all = (void *)t->reports.at;

    for (size_t i = 0; i < t->reports.len / sizeof *all; i++)
        if (all[i].group.v == group.v && all[i].site.v == site.v) return &all[i];
    return NULL;
}

/* Ignores a report unless the current cluster metadata says that the shard must close for
 * that keyspace. The meta leader therefore stores at most one report per closing shard,
 * or one per replica (site) of a leaderless shard. */
void keyspace_close_record_report(struct server *s, struct server_id from,
                                  const struct meta_command *command)
{
    const struct meta_keyspace *k = meta_keyspace(&s->meta, command->keyspace);
    const struct meta_shard *shard = meta_shard(&s->meta, command->group);

    if (k == NULL || shard == NULL || meta_keyspace_to_close(k) == 0) return;
    if (shard->keyspace != meta_keyspace_to_close(k)) return;
    const struct server_id site = {
        meta_shard_has_capability(&s->meta, shard, CAPABILITY_WRITES_AT_ANY_REPLICA) ? from.v : 0};
    struct close_tracker *t = get_close_tracker(s, k);
    if (find_close_report(t, command->group, site) != NULL) return;
    const struct close_report report = {command->group, site, command->keys};
    buf_put(&t->reports, &report, sizeof report);
}

bool controller_shard_can_commit(const struct server *s, const struct policy *policy,
                                 const struct meta_shard *shard)
{
    const bool has_single_voter = shard->n_voters == 1;
    const uint32_t voters = controller_count_alive(s, shard->voters, shard->n_voters);
    const uint32_t n_alive =
        voters +
        (has_single_voter ? controller_count_alive(s, shard->learners, shard->n_learners) : 0);
    const uint32_t members = shard->n_voters + (has_single_voter ? shard->n_learners : 0u);

    if (voters <= shard->n_voters / 2u) return false;
    if (!policy_replies_before_commit(policy) || policy->ack == ACK_ASYNC) return true;
    return policy->ack == ACK_ALL ? n_alive == members : n_alive > policy->ack;
}

/* Returns whether every replica (site) of a leaderless shard has reported that it no longer accepts
 * the keys of the keyspace that is being created or dropped. Unreachable replicas count only if
 * `waits_for_unreachable` is set. A server that was skipped removes its replica when it learns that
 * the keyspace was dropped. Sets `keys` to the highest count of any replica. */
static bool are_all_sites_closed(const struct server *s, struct close_tracker *t,
                                 const struct meta_shard *shard, bool waits_for_unreachable,
                                 uint64_t *keys)
{
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (!meta_shard_may_have_replica(shard, id)) continue;
        const struct close_report *report = find_close_report(t, shard->group, id);
        if (report != NULL && report->n_keys > *keys) *keys = report->n_keys;
        if (report != NULL) continue;
        if (waits_for_unreachable || controller_is_server_alive(s, id)) return false;
    }
    return true;
}

/* Returns whether `shard` has stopped accepting the keys of keyspace `k` (see
 * meta_shard_closed_fn). A shard that cannot commit writes would never report that, so a DROP
 * skips the shard after SKIP_SHARD_AFTER_MS. Such a shard accepts no writes, except from clients
 * on its side of a partition. A CREATE skips nothing, because it would hide such writes. */
static bool is_shard_closed(void *ctx, const struct meta_keyspace *k,
                            const struct meta_shard *shard, uint64_t *keys)
{
    struct server *s = ctx;
    struct close_tracker *t = get_close_tracker(s, k);
    const bool waits_for_unreachable = s->now.ns <=
                                       t->since.ns + server_timeout_ns(s, SKIP_SHARD_AFTER_MS, 32);

    if (meta_shard_has_capability(&s->meta, shard, CAPABILITY_WRITES_AT_ANY_REPLICA))
        return are_all_sites_closed(s, t, shard,
                                    waits_for_unreachable || k->state == KEYSPACE_CREATING, keys);
    const struct close_report *r = find_close_report(t, shard->group, (struct server_id){0});
    if (r != NULL) *keys = r->n_keys;
    if (r != NULL) return true;
    return k->state == KEYSPACE_DROPPING && !controller_shard_can_commit(s, &k->policy, shard) &&
           !waits_for_unreachable;
}

bool keyspace_close_finish_change(struct server *s, struct meta_change *change)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);

    return meta_complete_create_or_drop(&s->meta, &callbacks, is_shard_closed, s, change);
}

/* ---- entry points ---- */

bool keyspace_close_on_iteration(struct server *s)
{
    if (s->phase != PHASE_RUNNING) return false;
    if (s->controller->close_checked_version != s->meta.version ||
        s->now.ns >= s->controller->next_close_check_at.ns) {
        s->controller->close_checked_version = s->meta.version;
        s->controller->next_close_check_at.ns = s->now.ns + CHECK_MS * NS_PER_MS;
        free_finished_trackers(s);
        start_closes_and_reopens(s);
    }
    return advance_close_tasks(s);
}

void keyspace_close_free(struct server *s)
{
    while (s->controller->shard_closes != NULL) {
        struct shard_close_task *c = s->controller->shard_closes;
        s->controller->shard_closes = c->next;
        mem_free(s->mem, c, sizeof *c);
    }
    while (s->controller->close_trackers != NULL) {
        struct close_tracker *t = s->controller->close_trackers;
        s->controller->close_trackers = t->next;
        free_close_tracker(s, t);
    }
}
