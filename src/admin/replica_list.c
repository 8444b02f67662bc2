/* SPDX-License-Identifier: Apache-2.0 */
/* Implements KEYSPACE DIGEST and SHARD LIST, which return one row per replica. Each row
 * shows what the replica's own server reports. If that server sent no report, the row
 * shows what this server knows, and the reason why the report is missing.
 *
 * A site is one server's replica of a MODE multi shard, and an acceptor is one server's
 * replica of a MODE paxos shard. */
#include <stdio.h>
#include <string.h>

#include "admin/admin.h"
#include "meta/option.h"
#include "replication/raft/raft.h"
#include "route/stats/report.h"
#include "shard/shard.h"

#define NO_REPLICA "replica not created yet"

/* ---- helpers for both commands ---- */

/* Writes the "problem" field, and again as "trouble" for existing programs. */
static void reply_problem(struct reply *r, struct bytes problem)
{
    reply_map_field_bytes(r, "trouble", problem);
    reply_map_field_bytes(r, "problem", problem);
}

static const char *server_name_or_empty(const struct server *s, struct server_id id)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    return server == NULL ? "" : server->name.at;
}

/* Returns the reason why a server sent no report about a replica, or the text `none` if
 * the server did reply. Keep the prefix "did not answer", because `sennit status` matches
 * it, also in older releases. */
static const char *missing_row_reason(const struct gather_part *part, const char *none)
{
    if (part == NULL) return "did not answer: the server has just joined";
    switch (part->state) {
    case PART_RECEIVED: return none;
    case PART_LOST: return "did not answer: the server is not reachable from here";
    case PART_REQUESTED:
    case PART_TIMED_OUT: return "did not answer";
    case PART_BUSY: return "did not answer: the server is busy with a long command";
    case PART_ACKNOWLEDGED: break;
    }
    return "did not answer: the server is still preparing its reply";
}

struct replica_servers {
    struct server_id ids[META_REPLICAS_MAX + META_SERVERS_MAX];
    uint32_t n;
};

static void add_replica_server(struct replica_servers *h, struct server_id id)
{
    if (server_ids_contain(h->ids, h->n, id)) return;
    if (h->n < sizeof h->ids / sizeof *h->ids) h->ids[h->n++] = id;
}

/* Lists the servers that should have a replica of the shard, followed by those that still
 * have a replica that is being removed. */
static void list_replica_servers(const struct server *s, const struct gather *g,
                                 const struct meta_shard *shard, struct replica_servers *out)
{
    struct meta_target target;

    out->n = 0;
    meta_get_target_members(&s->meta, shard, &target);
    for (uint32_t i = 0; i < target.n_voters; i++)
        add_replica_server(out, target.voters[i]);
    for (uint32_t i = 0; i < target.n_learners; i++)
        add_replica_server(out, target.learners[i]);
    for (uint32_t i = 0; (i = gather_next_part_with_group(g, shard->group, i)) < g->n_parts; i++)
        add_replica_server(out, g->parts[i].server);
}

/* Replies with one array that holds the rows which the `rows` callback writes for each
 * shard. The rows are buffered, because the RESP array header needs their number. */
static void reply_with_shard_rows(struct server *s, const struct gather *g, struct reply *r,
                                  uint32_t (*rows)(struct server *s, const struct gather *g,
                                                   const struct meta_shard *shard, struct reply *r))
{
    struct buf text = buf_new(s->mem);
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_shards; i++)
        if (g->keyspace == REPORT_ALL || s->meta.shards[i]->keyspace == g->keyspace)
            n += rows(s, g, s->meta.shards[i], &(struct reply){&text, r->version});
    reply_array(r, n);
    buf_put(r->out, text.at, text.len);
    buf_free(&text);
}

/* ---- KEYSPACE DIGEST ---- */

static uint32_t write_digest_rows(struct server *s, const struct gather *g,
                                  const struct meta_shard *shard, struct reply *r)
{
    struct replica_servers h;
    list_replica_servers(s, g, shard, &h);

    for (uint32_t i = 0; i < h.n; i++) {
        const struct gather_part *part = gather_find_part(g, h.ids[i]);
        const struct report_row *row = gather_find_row(part, shard->group);
        char hex[20] = "";
        if (row != NULL) snprintf(hex, sizeof hex, "%016llx", (unsigned long long)row->digest);
        reply_map(r, 8);
        reply_map_field_int(r, "shard", shard->group.v);
        reply_map_field_int(r, "server", h.ids[i].v);
        reply_map_field_str(r, "name", server_name_or_empty(s, h.ids[i]));
        reply_map_field_int(r, "position", row == NULL ? -1 : (int64_t)row->applied.v);
        reply_map_field_str(r, "digest", hex);
        reply_map_field_int(r, "keys", row == NULL ? -1 : (int64_t)row->keys);
        const char *missing = missing_row_reason(
            part, "replica not created yet, or its digest was not ready in time; try again");
        reply_problem(r, bytes_of_str(row != NULL ? "" : missing));
    }
    return h.n;
}

static void reply_keyspace_digest(struct server *s, const struct gather *g, struct reply *r)
{
    reply_with_shard_rows(s, g, r, write_digest_rows);
}

void admin_keyspace_digest_command(struct server *s, struct client_ctx *c, struct bytes name)
{
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, name);

    if (keyspace == NULL)
        client_reply_error_code(s, c, ERROR_NOKEYSPACE);
    else
        gather_start_for_client(s, c, REPORT_GET_DIGESTS, keyspace->id, reply_keyspace_digest);
}

/* ---- SHARD LIST: replication rules in effect ---- */

/* The replication rules in effect for a shard. Empty strings and -1 mean unknown. */
struct effective_rules {
    char ack[20];
    const char *durability;
    int64_t copies; /* Number of replicas that a commit requires. */
};

static const char *ack_text(const struct raft_rules *r, char out[8])
{
    if (!r->replies_before_commit) return "majority";
    if (r->ack == RAFT_ACK_ALL) return "all";
    if (r->ack == 0) return "async";
    snprintf(out, 8, "%u", r->ack);
    return out;
}

static uint32_t required_copies(const struct raft_rules *r, uint32_t n_voters)
{
    return r->commit_quorum > 0 ? r->commit_quorum : n_voters / 2 + 1;
}

/* Returns the replication rules (acknowledgement, durability, commit quorum) of a Raft
 * membership. During joint consensus both the old and the new rules apply, so an
 * acknowledgement waits for both. */
static struct effective_rules rules_of_membership(const struct raft_members *m)
{
    const bool joint = m->n_old > 0;
    char text[8], old_text[8];
    const char *ack = ack_text(&m->rules, text), *old = ack_text(&m->old_rules, old_text);
    const uint32_t copies = required_copies(&m->rules, m->n_voters);
    const uint32_t copies_old = joint ? required_copies(&m->old_rules, m->n_old) : 0;
    struct effective_rules f = {.copies = copies > copies_old ? copies : copies_old};

    if (joint && strcmp(ack, old) != 0)
        snprintf(f.ack, sizeof f.ack, "%s+%s", old, ack);
    else
        snprintf(f.ack, sizeof f.ack, "%s", ack);
    f.durability = m->rules.skips_fsync && (!joint || m->old_rules.skips_fsync) ? "memory"
                                                                                : "fsync";
    return f;
}

/* Returns the replication rules of a shard that has no replica on this server. If the
 * leader has reported that no membership or policy change is in progress (`settled`), the
 * rules are those of the keyspace's policy. Otherwise only the replicas know them. */
static struct effective_rules rules_from_policy(const struct server *s,
                                                const struct meta_shard *shard)
{
    const struct raft_members members = {
        .n_voters = shard->n_voters,
        .rules = meta_raft_rules(controller_shard_policy(s, shard), shard->n_voters)};

    if (shard->settled) return rules_of_membership(&members);
    return (struct effective_rules){.durability = "", .copies = -1};
}

/* ---- SHARD LIST ---- */

/* The values in one row of SHARD LIST, which describes one replica. A number is -1 if
 * unknown. */
struct replica_row {
    struct server_id server;
    const char *role;
    struct server_id leader;
    struct term term;
    int64_t applied, commit, lag, keys;
    struct bytes problem;
};

/* The state of a shard as a whole, from the reports of all its replicas. */
struct shard_summary {
    const struct meta_shard *shard;
    const struct gather *gather;
    uint64_t commit;         /* Highest commit index that any replica reported. */
    struct term leader_term; /* Highest term of any replica that claims to lead. */
    struct server_id leader;
    struct term term; /* Term of the local replica. */
    struct raft_info info;
    /* The local Raft state if this server leads, or else NULL. */
    const struct raft *raft;
    struct effective_rules rules;
};

static void summarize_shard(struct server *s, const struct gather *g,
                            const struct meta_shard *shard, struct shard_summary *out)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);

    *out = (struct shard_summary){.shard = shard, .gather = g};
    for (uint32_t i = 0; (i = gather_next_part_with_group(g, shard->group, i)) < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], shard->group);
        if (row->commit.v > out->commit) out->commit = row->commit.v;
        if (row->role == REPORT_LEADER && row->term.v > out->leader_term.v)
            out->leader_term = row->term;
    }
    out->leader = admin_known_leader(s, shard->group);
    out->rules = rules_from_policy(s, shard);
    if (gs == NULL || gs->shard == NULL) return;
    out->info = shard_raft_status(gs->shard);
    out->rules = rules_of_membership(&out->info.config);
    out->term = out->info.term;
    if (out->info.role == RAFT_LEADER) out->raft = shard_raft(gs->shard);
}

static bool get_follower_progress(const struct shard_summary *a, struct server_id id,
                                  struct raft_peer_status *out)
{
    return a->raft != NULL && raft_find_peer_status(a->raft, id, out);
}

static const char *const role_names[REPORT_ROLE_END] = {
    [REPORT_LEADER] = "leader",   [REPORT_FOLLOWER] = "follower",
    [REPORT_LEARNER] = "learner", [REPORT_CANDIDATE] = "candidate",
    [REPORT_SITE] = "site",       [REPORT_ACCEPTOR] = "acceptor"};

static void fill_row_from_report(const struct shard_summary *a, const struct report_row *row,
                                 struct replica_row *out)
{
    struct raft_peer_status p;

    out->role = role_names[row->role];
    out->leader = row->leader;
    out->term = row->term;
    out->applied = (int64_t)row->applied.v;
    out->commit = (int64_t)row->commit.v;
    out->lag = a->commit > row->applied.v ? (int64_t)(a->commit - row->applied.v) : 0;
    out->keys = (int64_t)row->keys;
    out->problem = row->problem;
    if (row->role == REPORT_LEADER && row->term.v < a->leader_term.v) {
        /* This replica claims to lead, but another replica leads in a newer term. SHARD
         * LIST shows at most one leader per shard. */
        out->role = "unknown";
        out->problem = BYTES_OF("stale leader: another replica leads in a newer term");
    }
    if (out->problem.len > 0 || !get_follower_progress(a, out->server, &p)) return;
    if (p.snapshotting)
        out->problem = BYTES_OF("receiving a snapshot");
    else if (p.needs_repair)
        out->problem = BYTES_OF("the replica counts in no quorum until it has caught up");
}

/* Fills in the SHARD LIST row of a replica whose server sent no report about it. A server
 * that did not reply may be down, so its last known role is not shown. Its lag is shown
 * only if the local leader knows that the replica is behind. */
static void fill_row_without_report(const struct shard_summary *a, struct replica_row *out)
{
    const struct gather_part *part = gather_find_part(a->gather, out->server);
    const bool replied = part != NULL && part->state == PART_RECEIVED;
    struct raft_peer_status p;

    *out = (struct replica_row){.server = out->server,
                                .role = "unknown",
                                .leader = a->leader,
                                .term = a->term,
                                .applied = -1,
                                .commit = -1,
                                .lag = -1,
                                .keys = -1};
    out->problem = bytes_of_str(missing_row_reason(part, NO_REPLICA));
    if (!get_follower_progress(a, out->server, &p)) return;
    const uint64_t commit = a->info.commit.v, last = a->info.last.v;
    if (replied) out->role = p.learner ? "learner" : "follower";
    out->applied = (int64_t)(p.match.v < commit ? p.match.v : commit);
    if (last > p.match.v) out->lag = (int64_t)(last - p.match.v);
}

/* Writes the first five fields of a SHARD LIST row, which identify the shard and the
 * server. These fields are the same in every replication mode. */
static void reply_shard_identity(const struct server *s, const struct meta_shard *shard,
                                 struct server_id id, struct reply *r)
{
    const struct meta_keyspace *keyspace = meta_keyspace(&s->meta, shard->keyspace);
    char slots_text[24];

    snprintf(slots_text, sizeof slots_text, "%u-%u", shard->slot_first, shard->slot_last);
    reply_map_field_int(r, "shard", shard->group.v);
    reply_map_field_str(r, "keyspace", keyspace == NULL ? "(meta)" : keyspace->name.at);
    reply_map_field_str(r, "slots", keyspace == NULL ? "" : slots_text);
    reply_map_field_int(r, "server", id.v);
    reply_map_field_str(r, "name", server_name_or_empty(s, id));
}

static void reply_raft_replica_row(const struct server *s, const struct shard_summary *a,
                                   const struct replica_row *p, struct reply *r)
{
    reply_map(r, 19);
    reply_shard_identity(s, a->shard, p->server, r);
    reply_map_field_str(r, "role", p->role);
    reply_map_field_int(r, "leader", p->leader.v);
    reply_map_field_int(r, "epoch", term_epoch(p->term));
    reply_map_field_int(r, "term", (int64_t)term_number(p->term));
    reply_map_field_int(r, "applied", p->applied);
    reply_map_field_int(r, "commit", p->commit);
    reply_map_field_int(r, "lag", p->lag);
    reply_map_field_int(r, "keys", p->keys);
    reply_map_field_str(r, "ack", a->rules.ack);
    reply_map_field_str(r, "durability", a->rules.durability);
    reply_map_field_int(r, "copies", a->rules.copies);
    reply_map_field_int(r, "settled", a->shard->settled);
    reply_problem(r, p->problem);
}

/* ---- SHARD LIST: MODE multi ---- */

/* Returns how many writes the replica on server `id` is missing: the largest backlog that any other
 * replica reports for that server. Returns -1 if there is no such report. */
static int64_t multi_replica_lag(const struct gather *g, struct group_id group, struct server_id id)
{
    struct report_site site;
    struct report_peer_progress send;
    int64_t max_lag = -1;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (row == NULL || !report_decode_site(row->mode_stats, &site)) continue;
        while (report_next_peer_progress(&site, &send))
            if (send.to.v == id.v && (int64_t)send.missing_writes > max_lag)
                max_lag = (int64_t)send.missing_writes;
    }
    return max_lag;
}

static void reply_send_backlogs(const struct server *s, struct report_site site, struct reply *r)
{
    struct report_site all = site;
    struct report_peer_progress send;
    uint32_t n = 0;

    while (report_next_peer_progress(&all, &send))
        n++;
    reply_bulk_str(r, "sends");
    reply_array(r, n);
    while (report_next_peer_progress(&site, &send)) {
        reply_map(r, 4);
        reply_map_field_str(r, "to", server_name_or_empty(s, send.to));
        reply_map_field_int(r, "writes", (int64_t)send.missing_writes);
        reply_map_field_int(r, "behind-ms", (int64_t)send.lag_ms);
        reply_map_field_int(r, "bytes", (int64_t)send.sent_bytes);
    }
}

static void reply_multi_replica_row(const struct server *s, const struct gather *g,
                                    const struct meta_shard *shard, struct server_id id,
                                    struct reply *r)
{
    const struct meta_keyspace *keyspace = meta_keyspace(&s->meta, shard->keyspace);
    const struct gather_part *part = gather_find_part(g, id);
    const struct report_row *row = gather_find_row(part, shard->group);
    struct report_site site = {.peers = cursor_of(BYTES_OF(""))};
    const bool has_report = row != NULL && report_decode_site(row->mode_stats, &site);
    const int64_t lag = multi_replica_lag(g, shard->group, id);

    reply_map(r, 21);
    reply_shard_identity(s, shard, id, r);
    reply_map_field_str(r, "role", "site");
    reply_map_field_int(r, "applied", has_report ? (int64_t)row->applied.v : -1);
    reply_map_field_int(r, "lag", lag > 0 ? lag : has_report ? 0 : -1);
    reply_map_field_int(r, "keys", has_report ? (int64_t)row->keys : -1);
    reply_map_field_str(r, "durability",
                        policy_option_keyword(&keyspace->policy, OPTION_DURABILITY));
    reply_map_field_int(r, "settled", shard->settled);
    reply_send_backlogs(s, site, r);
    reply_map_field_int(r, "to-forget", has_report ? (int64_t)site.n_tombstones : -1);
    reply_map_field_int(r, "to-forget-ms", has_report ? (int64_t)site.oldest_tombstone_ms : -1);
    reply_map_field_str(r, "waits-for", server_name_or_empty(s, site.waits_for));
    reply_map_field_int(r, "conflicts", has_report ? (int64_t)site.conflicts : -1);
    reply_map_field_int(r, "conflicts-minute", has_report ? (int64_t)site.recent_conflicts : -1);
    reply_problem(r,
                  has_report ? row->problem : bytes_of_str(missing_row_reason(part, NO_REPLICA)));
    /* These fields repeat "to-forget" and "to-forget-ms" under their documented names.
     * The old names remain for existing programs. */
    reply_map_field_int(r, "tombstones", has_report ? (int64_t)site.n_tombstones : -1);
    reply_map_field_int(r, "tombstone-age-ms", has_report ? (int64_t)site.oldest_tombstone_ms : -1);
}

/* ---- SHARD LIST: MODE paxos ---- */

static void reply_reachable_acceptors(const struct server *s, struct report_acceptor a,
                                      struct reply *r)
{
    struct report_acceptor all = a;
    struct server_id id;
    uint32_t n = 0;

    while (report_next_reachable(&all, &id))
        n++;
    reply_bulk_str(r, "reaches");
    reply_array(r, n);
    while (report_next_reachable(&a, &id))
        reply_bulk_str(r, server_name_or_empty(s, id));
}

static void reply_paxos_replica_row(const struct server *s, const struct gather *g,
                                    const struct meta_shard *shard, struct server_id id,
                                    struct reply *r)
{
    const struct gather_part *part = gather_find_part(g, id);
    const struct report_row *row = gather_find_row(part, shard->group);
    struct report_acceptor a = {.reachable = cursor_of(BYTES_OF(""))};
    const bool has_report = row != NULL && report_decode_acceptor(row->mode_stats, &a);
    const struct {
        const char *name;
        uint64_t v;
    } counters[] = {
        {"applied", has_report ? row->applied.v : 0},
        {"keys", has_report ? row->keys : 0},
        {"buckets", a.slots_owned},
        {"ballots", a.slots_acquired},
        {"duels", a.ballot_conflicts},
        {"duels-minute", a.ballot_conflicts_recent},
        {"writes", a.writes},
        {"round-trips", a.round_trips},
        {"reads", a.reads},
        {"reads-again", a.read_retries},
        {"waiting", a.n_waiting},
        {"owned-slots", a.slots_owned},
        {"ballot-conflicts", a.ballot_conflicts},
        {"ballot-conflicts-minute", a.ballot_conflicts_recent},
        {"read-retries", a.read_retries},
    };
    /* The last fields repeat "buckets", "duels", "duels-minute" and "reads-again" under their
     * documented names. The old names remain for existing programs. */
    enum { COUNTERS = sizeof counters / sizeof *counters, FIRST_REPEATED = COUNTERS - 4 };

    reply_map(r, 10 + COUNTERS);
    reply_shard_identity(s, shard, id, r);
    reply_map_field_str(r, "role", role_names[REPORT_ACCEPTOR]);
    reply_map_field_int(r, "settled", shard->settled);
    for (size_t i = 0; i < FIRST_REPEATED; i++)
        reply_map_field_int(r, counters[i].name, has_report ? (int64_t)counters[i].v : -1);
    reply_reachable_acceptors(s, a, r);
    reply_problem(r,
                  has_report ? row->problem : bytes_of_str(missing_row_reason(part, NO_REPLICA)));
    for (size_t i = FIRST_REPEATED; i < COUNTERS; i++)
        reply_map_field_int(r, counters[i].name, has_report ? (int64_t)counters[i].v : -1);
}

/* ---- SHARD LIST: the command ---- */

uint32_t admin_reply_shard_rows(struct server *s, const struct gather *g,
                                const struct meta_shard *shard, struct reply *r)
{
    struct replica_servers h;
    list_replica_servers(s, g, shard, &h);
    struct shard_summary summary;
    const enum mode_column mode = meta_shard_column(&s->meta, shard);
    /* NULL means that the rows need a summary of the whole Raft group. */
    void (*const reply_row)(
        const struct server *, const struct gather *, const struct meta_shard *, struct server_id,
        struct reply *) = BY_MODE(mode, NULL, reply_multi_replica_row, reply_paxos_replica_row);

    if (reply_row != NULL) {
        for (uint32_t i = 0; i < h.n; i++)
            reply_row(s, g, shard, h.ids[i], r);
        return h.n;
    }
    summarize_shard(s, g, shard, &summary);
    for (uint32_t i = 0; i < h.n; i++) {
        const struct report_row *row = gather_find_row(gather_find_part(g, h.ids[i]), shard->group);
        struct replica_row p = {.server = h.ids[i]};
        if (row != NULL)
            fill_row_from_report(&summary, row, &p);
        else
            fill_row_without_report(&summary, &p);
        reply_raft_replica_row(s, &summary, &p, r);
    }
    return h.n;
}

static void reply_shard_list(struct server *s, const struct gather *g, struct reply *r)
{
    reply_with_shard_rows(s, g, r, admin_reply_shard_rows);
}

void admin_query_replicas(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args, gather_reply_fn *reply)
{
    const struct meta_keyspace *only = n_args == 3 ? meta_keyspace_by_name(&s->meta, args[2])
                                                   : NULL;

    if (n_args > 3)
        client_reply_error_code(s, c, ERROR_SYNTAX);
    else if (n_args == 3 && only == NULL)
        client_reply_error_code(s, c, ERROR_NOKEYSPACE);
    else
        gather_start_for_client(s, c, REPORT_GET_REPLICAS, only == NULL ? REPORT_ALL : only->id,
                                reply);
}

void admin_shard_list_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                              uint32_t n_args)
{
    admin_query_replicas(s, c, args, n_args, reply_shard_list);
}
