/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a client's read of feed streams. See read.h. */
#include "feed/read.h"

#include "acl/check.h"
#include "context/users_check.h"
#include "feed/id.h"
#include "feed/job.h"
#include "feed/reshard.h"
#include "meta/former_shard.h"
#include "route/outage.h"
#include "route/request/authorize.h"
#include "route/request/nearby.h"
#include "route/request/task.h"
#include "wal/wal_time.h"

enum {
    RETRY_MS = 20,
    /* Maximum time for which one query waits for new entries. This limit also ends a job whose
     * requesting server has failed. */
    WAIT_MS_MAX = 10000,
    /* If a server has not refused a query within this time, the query counts as accepted. */
    ACCEPTED_MS = 1000,
    /* A reply that has reached this size omits the remaining streams. */
    STREAMS_BYTES_MAX = 8 << 20,
    /* A backup or a standby waits this long for an unreachable server that may have its log. */
    RESTART_WAIT_MS = 120000,
};

struct feed_read {
    struct task task;
    struct dlist_link link; /* In feed.reads. */
    const struct command *command;
    struct buf streams; /* The name and the id of each remaining stream, as blobs. */
    size_t stream_at;   /* The offset of the current stream in `streams`. */
    uint32_t count, epoch, n_replied;
    bool blocks;
    struct instant block_until;
    enum unblock_reason unblock;
    bool is_complete; /* The reply needs no further stream. */
    bool has_failed;  /* The reply is an error. */

    bool is_hashing; /* The command has the option HASH. */
    struct hash_options hash_options;
    struct held_entry *held; /* The entry from which the reply is being built, or NULL. */

    /* The search for a replica that serves the current stream. */
    struct server_id leader_hint; /* The leader according to the last refusal. */
    uint32_t n_tries;
    struct instant retry_at, retry_until;
    /* The replicas whose log lacks the entries that this read needs. The leader comes first. */
    struct server_id short_logs[2 * META_REPLICAS_MAX + 1];
    uint32_t n_short;
    /* The index in meta.servers from which to search for a replica that has moved away. */
    uint32_t next_server;
    bool targets_former_replica; /* `target` is the server at that index. */
    bool has_skipped_server;     /* That search has passed a server that may be restarting. */
    bool resumes_snapshot;       /* The search is for the replica that has the reader's snapshot. */
    bool is_snapshot_gone;       /* That search has failed, so the leader starts a new snapshot. */

    /* The query that awaits its outcome. `serial` is 0 if there is none. */
    uint64_t serial;
    struct group_id group;
    struct server_id target;
    struct conn_id conn;
    struct term term; /* The local replica's term when the query was sent. */
    struct instant sent_at, deadline;
    bool renews;
};

struct stream_request {
    struct bytes name, id;
    size_t end;
};

static struct stream_request current_stream(const struct feed_read *r)
{
    struct cursor in = {r->streams.at + r->stream_at, r->streams.at + r->streams.len};
    struct stream_request stream;

    check(get_blob(&in, &stream.name) && get_blob(&in, &stream.id));
    stream.end = (size_t)(in.at - r->streams.at);
    return stream;
}

static bool is_xinfo(const struct feed_read *r)
{
    return r->command->id == COMMAND_XINFO_STREAM;
}

/* ---- choosing a replica ---- */

static bool can_query_server(const struct server *s, struct server_id id)
{
    return id.v != 0 && (id.v == s->identity.server.v || outage_may_send_request(s, id));
}

/* Returns the presumed leader, or else the next voter to try, or 0. In MODE multi and MODE paxos,
 * every replica leads a group of its own. */
static struct server_id choose_leader(struct server *s, struct feed_read *r,
                                      const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_ensure(s, shard->group);
    const struct shard *replica = group_state_replica(gs);
    const struct server_id known = replica != NULL ? shard_leader(replica) : gs->route->leader_hint;

    const bool is_redirected = r->leader_hint.v != 0 && replica != NULL &&
                               !shard_has_capability(replica, CAPABILITY_LEADER);
    if (group_state_is_leader(gs) && !is_redirected) return s->identity.server;
    if (can_query_server(s, r->leader_hint)) return r->leader_hint;
    if (r->n_tries == 0 && known.v != s->identity.server.v && can_query_server(s, known))
        return known;
    const uint32_t first = nearby_first_voter_to_try(s, shard) + r->n_tries;
    for (uint32_t i = 0; i < shard->n_voters; i++) {
        const struct server_id voter = shard->voters[(first + i) % shard->n_voters];
        if (voter.v != s->identity.server.v && can_query_server(s, voter)) return voter;
    }
    return (struct server_id){0};
}

/* Returns a reachable replica whose log may have the requested entries, or 0. Sets *any to whether
 * such a replica exists, counting unreachable ones too. */
static struct server_id choose_replica(const struct server *s, const struct feed_read *r,
                                       const struct meta_shard *shard, bool *any)
{
    const uint32_t n = (uint32_t)shard->n_voters + shard->n_learners;

    *any = false;
    for (uint32_t i = 0; i < n && r->n_short < 2 * META_REPLICAS_MAX; i++) {
        const uint32_t at = (i + r->n_tries) % n;
        const struct server_id id = at < shard->n_voters ? shard->voters[at]
                                                         : shard->learners[at - shard->n_voters];
        if (server_ids_contain(r->short_logs, r->n_short, id)) continue;
        *any = true;
        if (can_query_server(s, id)) return id;
    }
    return (struct server_id){0};
}

static bool may_be_restarting(const struct server *s, struct server_id id)
{
    const struct instant contact = peer_last_contact(s, id);
    const uint64_t absent_ns = s->now.ns - (contact.ns != 0 ? contact.ns : s->started.ns);

    return !can_query_server(s, id) && absent_ns < RESTART_WAIT_MS * NS_PER_MS;
}

/* Returns the next reachable server that is no member of the shard, or 0. Such a server may have
 * kept a replica that has moved away. */
static struct server_id choose_former_replica(const struct server *s, struct feed_read *r,
                                              const struct meta_shard *shard)
{
    if (s->meta.cluster.feature_level < META_FEATURE_FULL_FEED || shard->group.v == META_GROUP)
        return (struct server_id){0};
    for (; r->next_server < s->meta.n_servers; r->next_server++) {
        const struct server_id id = s->meta.servers[r->next_server]->id;
        if (meta_shard_has_member(shard, id)) continue;
        if (can_query_server(s, id)) return id;
        r->has_skipped_server |= may_be_restarting(s, id);
    }
    return (struct server_id){0};
}

/* Returns whether the current stream's id is a chunk of a snapshot that one replica holds. */
static bool continues_snapshot(const struct server *s, const struct feed_read *r,
                               const struct meta_shard *shard)
{
    struct feed_id id;

    return s->meta.cluster.feature_level >= META_FEATURE_FULL_FEED &&
           shard->group.v != META_GROUP && !meta_shard_is_leaderless(&s->meta, shard) &&
           feed_id_parse(current_stream(r).id, &id) && id.term.v == 0 && id.index.v != 0;
}

/* Sets r->target to the next server to query, or to 0 if none is reachable. Returns false if no
 * server is left that may have the requested entries. */
static bool choose_target(struct server *s, struct feed_read *r, const struct meta_shard *shard)
{
    bool has_candidates = true;

    r->resumes_snapshot = !r->is_snapshot_gone && continues_snapshot(s, r, shard);
    r->targets_former_replica = false;
    r->target = r->n_short == 0 ? choose_leader(s, r, shard)
                                : choose_replica(s, r, shard, &has_candidates);
    if (r->n_short == 0 || r->target.v != 0) return true;
    r->target = choose_former_replica(s, r, shard);
    r->targets_former_replica = r->target.v != 0;
    if (r->resumes_snapshot && r->target.v == 0) {
        r->is_snapshot_gone = true;
        r->resumes_snapshot = false;
        r->n_short = r->n_tries = r->next_server = 0;
        r->target = choose_leader(s, r, shard);
        return true;
    }
    return has_candidates || r->targets_former_replica;
}

/* Returns the error for a read whose entries no reachable replica has. GONE makes a backup or a
 * standby take a new snapshot, so they first wait for any server that may be restarting. */
static enum error_code missing_log_error(const struct server *s, const struct feed_read *r,
                                         const struct feed_name *name,
                                         const struct meta_shard *shard)
{
    const enum error_code gone = meta_shard_is_dropped(shard) ? ERROR_FEED_UNKNOWN
                                                              : ERROR_FEED_GONE;

    if (name->form != FEED_FULL || !wal_is_retaining(s->wal)) return gone;
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        if (may_be_restarting(s, s->meta.servers[i]->id)) return ERROR_NOLEADER;
    return r->has_skipped_server ? ERROR_NOLEADER : gone;
}

/* ---- queries ---- */

static struct term local_term(const struct server *s, struct group_id group)
{
    const struct shard *replica = group_state_replica(server_group_state_find(s, group));

    return replica != NULL ? shard_term(replica) : (struct term){0};
}

static void forget_query(struct server *s, struct feed_read *r)
{
    hmap_remove(&s->feed->queries, r->serial);
    r->serial = 0;
}

static void cancel_query(struct server *s, struct feed_read *r)
{
    const struct feed_message m = {.kind = FEED_MESSAGE_CANCEL, .query_id = r->serial};

    if (r->serial == 0) return;
    if (r->target.v == s->identity.server.v)
        feed_job_cancel(s, r->target, r->serial, r->group);
    else
        feed_send_message(s, r->target, r->group, &m, NULL);
    forget_query(s, r);
}

static uint8_t query_flags(const struct feed_read *r, const struct feed_name *name)
{
    const struct client_ctx *c = r->task.reply->client_ctx;

    return (uint8_t)((name->form == FEED_RAW ? FEED_QUERY_RAW : 0) |
                     (name->form == FEED_FULL ? FEED_QUERY_FULL : 0) |
                     (is_xinfo(r) ? FEED_QUERY_INFO : 0) |
                     (r->n_short > 0 ? FEED_QUERY_ANY_REPLICA : 0) |
                     (r->resumes_snapshot ? FEED_QUERY_RESUMES : 0) |
                     (r->renews ? FEED_QUERY_RENEWS : 0) |
                     (feed_name_is_catalog(name) ? feed_denied_catalog_parts(c) : 0));
}

static struct feed_query build_query(struct server *s, struct feed_read *r,
                                     const struct feed_name *name)
{
    const struct client_ctx *c = r->task.reply->client_ctx;
    const bool waits = r->block_until.ns > s->now.ns && !r->targets_former_replica;
    const uint64_t left_ns = waits ? r->block_until.ns - s->now.ns : 0;
    const struct acl_databases databases = c->is_restricted
                                               ? users_feed_databases(s, current_stream(r).name)
                                               : ACL_ANY_DATABASE;
    const bool is_filtered = name->form == FEED_JSON && !feed_name_is_catalog(name) &&
                             c->is_restricted &&
                             !acl_feed_is_unfiltered(c->user, databases, r->command, BYTES_OF(""));

    r->renews = left_ns > WAIT_MS_MAX * NS_PER_MS;
    return (struct feed_query){
        .flags = query_flags(r, name),
        .epoch = r->epoch,
        .prefixes = name->prefixes,
        .count = r->count,
        .wait_ms = r->renews ? WAIT_MS_MAX : (uint32_t)((left_ns + NS_PER_MS - 1) / NS_PER_MS),
        .id = current_stream(r).id,
        .caller = is_filtered ? caller_encode_key_permissions(s, c, databases, r->command,
                                                              command_by_id(COMMAND_KEYSPACE_FEED))
                              : BYTES_OF(""),
    };
}

/* Sends the query for the current stream to r->target. Returns false if that is impossible. */
static bool send_query(struct server *s, struct feed_read *r, const struct feed_name *name)
{
    const struct feed_message m = {.kind = FEED_MESSAGE_QUERY,
                                   .query_id = ++s->feed->last_serial,
                                   .query = build_query(s, r, name)};

    if (r->target.v == s->identity.server.v)
        feed_job_start(s, r->target, m.query_id, name->group, &m.query);
    else if (r->target.v == 0 || !feed_send_message(s, r->target, name->group, &m, NULL))
        return false;
    r->serial = m.query_id;
    r->group = name->group;
    r->conn = peer_send_conn_id(s, r->target);
    r->term = local_term(s, r->group);
    r->sent_at = s->now;
    r->deadline.ns = s->now.ns + m.query.wait_ms * NS_PER_MS + 2 * server_request_timeout_ns(s);
    hmap_put(&s->feed->queries, r->serial, r);
    return true;
}

/* Schedules another attempt after a query was refused, lost or could not be sent. */
static void schedule_retry(struct server *s, struct feed_read *r, struct server_id hint)
{
    const bool is_new_hint = hint.v != 0 && hint.v != r->target.v && r->leader_hint.v == 0;

    if (r->retry_until.ns == 0) r->retry_until.ns = s->now.ns + server_request_timeout_ns(s);
    r->leader_hint = is_new_hint ? hint : (struct server_id){0};
    r->n_tries += !is_new_hint;
    r->retry_at.ns = is_new_hint ? 0 : s->now.ns + RETRY_MS * NS_PER_MS;
}

/* ---- the reply ---- */

static void clear_reply(struct feed_read *r)
{
    r->task.reply->bytes.len = 0;
    external_section_release(&r->task.reply->external);
}

static bool fail_read(struct feed_read *r, enum error_code o)
{
    clear_reply(r);
    return task_fail(&r->task, o);
}

static void append_outcome(struct pending_reply *a, struct bytes bytes,
                           const struct external_section *external)
{
    const size_t start = a->bytes.len;

    if (external->block != NULL && a->external.block != NULL) {
        buf_put(&a->bytes, bytes.at, external->insert_offset);
        buf_put(&a->bytes, external->block->bytes.at + external->block_offset, external->len);
        buf_put(&a->bytes, bytes.at + external->insert_offset, bytes.len - external->insert_offset);
        return;
    }
    buf_put(&a->bytes, bytes.at, bytes.len);
    if (external->block == NULL) return;
    a->external = *external;
    a->external.insert_offset += start;
    block_ref(external->block);
}

static void append_stream_entries(struct feed_read *r, const struct feed_outcome *outcome,
                                  const struct external_section *external)
{
    struct pending_reply *a = r->task.reply;
    struct reply reply = {&a->bytes, r->task.resp};
    const struct bytes text = current_stream(r).name;
    struct feed_name name;

    if (r->n_replied > 0 &&
        pending_reply_len(a) + outcome->bytes.len + external->len > STREAMS_BYTES_MAX) {
        r->is_complete = true;
        return;
    }
    if (is_xinfo(r)) {
        check(feed_name_parse_text(text, &name));
        reply_map(&reply, outcome->n + UINT64_C(3));
        reply_bulk_str(&reply, "keyspace");
        reply_bulk(&reply, name.keyspace);
        /* Client libraries such as redis-py require these two fields. */
        reply_bulk_str(&reply, "first-entry");
        reply_null(&reply);
        reply_bulk_str(&reply, "last-entry");
        reply_null(&reply);
    } else {
        if (reply.version == 2) reply_array(&reply, 2);
        reply_bulk(&reply, text);
        reply_array(&reply, outcome->n);
    }
    append_outcome(a, outcome->bytes, external);
    r->n_replied++;
}

/* Completes the reply to XREAD, whose header depends on the number of streams with entries. */
static bool finish_reply(struct feed_read *r)
{
    struct pending_reply *a = r->task.reply;
    struct reply reply = {&a->bytes, r->task.resp};
    const size_t len = a->bytes.len;
    uint8_t head[32];

    if (is_xinfo(r) || r->has_failed) return true;
    if (r->n_replied == 0) {
        reply_null_array(&reply);
        return true;
    }
    (reply.version == 2 ? reply_array : reply_map)(&reply, r->n_replied);
    const size_t head_len = a->bytes.len - len;
    memcpy(head, a->bytes.at + len, head_len);
    memmove(a->bytes.at + head_len, a->bytes.at, len);
    memcpy(a->bytes.at, head, head_len);
    if (a->external.block != NULL) a->external.insert_offset += head_len;
    return true;
}

static void next_stream(struct feed_read *r)
{
    r->stream_at = current_stream(r).end;
    r->is_complete |= r->stream_at == r->streams.len;
    r->leader_hint.v = r->n_short = r->n_tries = r->next_server = 0;
    r->is_snapshot_gone = r->has_skipped_server = false;
}

/* ---- held entries ---- */

static void hold_entry(struct server *s, struct feed_read *r, const struct feed_outcome *outcome,
                       const struct external_section *external)
{
    r->held = held_entry_new(s, current_stream(r).name, r->hash_options, outcome->bytes, external);
    if (r->held == NULL)
        (void)task_fail(&r->task, ERROR_FEED_CORRUPT);
    else
        held_entry_begin_reply(r->held, HASHER_RUNS, BYTES_OF(""));
}

static void start_hashing(struct server *s, struct client_ctx *c, struct feed_read *r,
                          const struct feed_read_args *call)
{
    struct held_entry *e = feed_held_take(s, c);

    check(call->ids != NULL); /* Only XREAD has the options for hashing. */
    r->is_hashing = call->hashing.output == HASHER_RUNS;
    r->hash_options = call->hashing.options;
    r->count = 1;
    if (!r->is_hashing && e != NULL && held_entry_matches(e, call->names[0], call->ids[0])) {
        r->held = e;
        held_entry_begin_reply(e, call->hashing.output, call->hashing.selection);
        return;
    }
    held_entry_free(s, e);
    if (!r->is_hashing) (void)task_fail(&r->task, ERROR_FEED_ID);
}

static bool reply_from_held_entry(struct server *s, struct feed_read *r)
{
    struct feed_outcome outcome = {.n = 1};
    struct external_section external;
    const enum hasher_result result = held_entry_step(r->held, &outcome.bytes, &external);

    if (result == HASHER_MALFORMED) return fail_read(r, ERROR_FEED_CORRUPT);
    if (result == HASHER_MORE) {
        task_schedule_wakeup(s, s->now);
        return false;
    }
    append_stream_entries(r, &outcome, &external);
    feed_held_keep(s, r->task.reply->client_ctx, r->held);
    r->held = NULL;
    return finish_reply(r);
}

/* ---- outcomes ---- */

/* Returns whether SWAPDB has moved the current stream into a database that the client may not read
 * while the query was running. */
static bool has_lost_database(const struct server *s, const struct feed_read *r)
{
    const struct client_ctx *c = r->task.reply->client_ctx;

    return c != NULL && c->is_restricted &&
           !acl_feed_allowed(c->user, users_feed_databases(s, current_stream(r).name), r->command);
}

void feed_read_on_outcome(struct server *s, uint64_t serial, const struct feed_outcome *outcome,
                          const struct external_section *external)
{
    struct feed_read *r = hmap_find(&s->feed->queries, serial);

    if (r == NULL) return;
    forget_query(s, r);
    task_wake(s, &r->task);
    if (has_lost_database(s, r)) {
        (void)task_fail(&r->task, ERROR_FEED_DATABASE);
        return;
    }
    if (r->targets_former_replica && outcome->status != FEED_ENTRIES) {
        r->next_server++;
        return;
    }
    if (outcome->status == FEED_REFUSED) {
        schedule_retry(s, r, r->n_short == 0 ? outcome->leader : (struct server_id){0});
        return;
    }
    r->retry_until.ns = 0;
    struct group_state *gs = server_group_state_ensure(s, r->group);
    if (r->n_short == 0 && gs->shard == NULL) gs->route->leader_hint = r->target;
    if (outcome->status == FEED_LOG_SHORT) {
        r->short_logs[r->n_short++] = r->target;
    } else if (outcome->status == FEED_FAILED && r->n_replied > 0 &&
               bytes_start_with(outcome->bytes, "-TRYAGAIN")) {
        /* Deliver the earlier streams, whose snapshots must end before this one can start. */
        r->is_complete = true;
    } else if (outcome->status == FEED_FAILED) {
        clear_reply(r);
        buf_put(&r->task.reply->bytes, outcome->bytes.at, outcome->bytes.len);
        r->has_failed = r->is_complete = true;
    } else if (outcome->status == FEED_ENTRIES && r->is_hashing) {
        hold_entry(s, r, outcome, external);
    } else if (outcome->status == FEED_ENTRIES) {
        append_stream_entries(r, outcome, external);
        next_stream(r);
    } else if (!r->renews) {
        next_stream(r);
    }
}

void feed_read_on_working(struct server *s, uint64_t serial)
{
    struct feed_read *r = hmap_find(&s->feed->queries, serial);
    const uint64_t deadline_ns = s->now.ns + 2 * server_request_timeout_ns(s);

    if (r != NULL && r->deadline.ns < deadline_ns) r->deadline.ns = deadline_ns;
}

/* ---- the task ---- */

/* Chooses a replica for the current stream and sends the query. Returns true if the read has
 * failed. */
static bool query_next_replica(struct server *s, struct feed_read *r)
{
    const struct meta_shard *shard;
    struct feed_name name;
    const enum error_code o = feed_resolve_stream(s, r->task.reply->client_ctx, r->command,
                                                  current_stream(r).name, &name, &shard);

    if (o != ERROR_NONE) return fail_read(r, o);
    const bool is_superseded = feed_reshard_is_superseded(&s->meta, name.group,
                                                          current_stream(r).id);
    if (is_superseded ? r->is_hashing : shard == NULL) return fail_read(r, ERROR_FEED_RESHARDED);
    if (is_superseded) {
        r->target = s->identity.server;
        r->targets_former_replica = r->resumes_snapshot = false;
        check(send_query(s, r, &name));
        task_sleep(s, &r->task);
        return false;
    }
    if (s->now.ns >= r->retry_at.ns) {
        if (!choose_target(s, r, shard) ||
            (r->retry_until.ns != 0 && s->now.ns >= r->retry_until.ns))
            return fail_read(r, r->n_short > 0 ? missing_log_error(s, r, &name, shard)
                                               : ERROR_NOLEADER);
        if (send_query(s, r, &name)) {
            task_sleep(s, &r->task);
            return false;
        }
        schedule_retry(s, r, (struct server_id){0});
    }
    task_schedule_wakeup(s, r->retry_at);
    return false;
}

static bool read_step(struct server *s, struct task *t)
{
    struct feed_read *r = (struct feed_read *)(void *)t;

    if (t->failure != ERROR_NONE) return fail_read(r, t->failure);
    if (r->unblock == UNBLOCK_ERROR) return fail_read(r, ERROR_UNBLOCKED);
    if (r->is_complete || r->unblock != UNBLOCK_NONE) return finish_reply(r);
    return r->held != NULL ? reply_from_held_entry(s, r) : query_next_replica(s, r);
}

static void read_end(struct server *s, struct task *t)
{
    struct feed_read *r = (struct feed_read *)(void *)t;

    cancel_query(s, r);
    if (t->reply->client_ctx != NULL) t->reply->client_ctx->feed_read = NULL;
    if (r->blocks) calls_restart_timer(s, t->reply);
    dlist_remove(&s->feed->reads, &r->link);
    buf_free(&r->streams);
    held_entry_free(s, r->held);
}

void feed_read_start(struct server *s, struct client_ctx *c, const struct feed_read_args *call)
{
    static const struct task_kind kind = {
        .size = sizeof(struct feed_read), .step = read_step, .cleanup = read_end};
    struct feed_read *r = c->feed_read = task_new(s, c, &kind);
    const uint64_t ms = (uint64_t)call->block_ms;

    dlist_append(&s->feed->reads, &r->link);
    r->command = call->command;
    r->count = call->count;
    r->epoch = call->epoch;
    r->blocks = call->block_ms != FEED_BLOCK_NONE;
    if (r->blocks)
        r->block_until.ns = ms == FEED_BLOCK_FOREVER || ms >= (UINT64_MAX - s->now.ns) / NS_PER_MS
                                ? UINT64_MAX
                                : s->now.ns + ms * NS_PER_MS;
    r->streams = buf_new(s->mem);
    for (uint32_t i = 0; i < call->n_streams; i++) {
        buf_put_blob(&r->streams, call->names[i]);
        buf_put_blob(&r->streams, call->ids != NULL ? call->ids[i] : BYTES_OF(""));
    }
    if (call->hashing.output != 0) start_hashing(s, c, r, call);
    task_start(s, &r->task);
}

/* ---- events ---- */

bool feed_unblock(struct server *s, struct client_ctx *c, enum unblock_reason why)
{
    struct feed_read *r = c->feed_read;

    if (why == UNBLOCK_DISCONNECTED) held_entry_free(s, feed_held_take(s, c));
    if (r == NULL || (why != UNBLOCK_DISCONNECTED && (!r->blocks || r->is_complete))) return false;
    r->unblock = why;
    cancel_query(s, r);
    task_wake(s, &r->task);
    return true;
}

void feed_recheck_permissions(struct server *s, struct client_ctx *c)
{
    struct feed_read *r = c->feed_read;

    if (r == NULL || r->is_complete) return;
    const struct stream_request stream = current_stream(r);
    const struct bytes read[] = {BYTES_OF("XREAD"), BYTES_OF("STREAMS"), stream.name, stream.id};
    const struct bytes info[] = {BYTES_OF("XINFO"), BYTES_OF("STREAM"), stream.name};
    if (!authorize_feed_read(s, c, r->command, is_xinfo(r) ? info : read, is_xinfo(r) ? 3 : 4,
                             NULL))
        (void)task_fail(&r->task, ERROR_FEED_REVOKED);
    cancel_query(s, r);
    task_wake(s, &r->task);
}

/* Returns whether the query's server has failed, has lost its leadership, or no longer has the
 * shard. A local job notices such events by itself. */
static bool is_query_lost(const struct server *s, const struct feed_read *r)
{
    if (r->target.v == s->identity.server.v) return false;
    return !outage_may_send_request(s, r->target) ||
           peer_send_conn_id(s, r->target).v != r->conn.v ||
           local_term(s, r->group).v != r->term.v || meta_shard(&s->meta, r->group) == NULL;
}

void feed_reads_sweep(struct server *s)
{
    for (struct dlist_link *at = s->feed->reads.last; at != NULL; at = at->prev) {
        struct feed_read *r = CONTAINER_OF(at, struct feed_read, link);
        if (r->serial == 0) continue;
        if (is_query_lost(s, r)) {
            schedule_retry(s, r, (struct server_id){0});
        } else if (r->target.v != s->identity.server.v &&
                   !peer_has_large_in_transit(s, r->target) &&
                   server_request_timed_out(s, r->deadline, s->timeouts_postponed_until)) {
            (void)task_fail(&r->task, ERROR_NOLEADER);
        } else {
            if (s->now.ns > r->sent_at.ns + server_timeout_ns(s, ACCEPTED_MS, 2))
                r->retry_until.ns = 0;
            continue;
        }
        cancel_query(s, r);
        task_wake(s, &r->task);
    }
}
