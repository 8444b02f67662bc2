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
#include "route/stats/report.h"

/* ---- helpers for both commands ---- */

static void reply_pair_bytes(struct reply *r, const char *name, struct bytes v)
{
    reply_bulk_str(r, name);
    reply_bulk(r, v);
}

/* Writes the "problem" field, and again as "trouble" for existing programs. */
static void reply_problem(struct reply *r, struct bytes problem)
{
    reply_pair_bytes(r, "trouble", problem);
    reply_pair_bytes(r, "problem", problem);
}

static const char *name_of(const struct server *s, struct server_id id)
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

struct holders {
    struct server_id all[META_REPLICAS_MAX + META_SERVERS_MAX];
    uint32_t n;
};

static void add_holder(struct holders *h, struct server_id id)
{
    for (uint32_t i = 0; i < h->n; i++)
        if (h->all[i].v == id.v) return;
    if (h->n < sizeof h->all / sizeof *h->all) h->all[h->n++] = id;
}

/* Lists the servers that should have a replica of the shard, followed by those that still
 * have a replica that is being removed. */
static void holders_of(const struct server *s, const struct gather *g,
                       const struct meta_shard *shard, struct holders *out)
{
    struct meta_target target;

    out->n = 0;
    meta_get_target_members(&s->meta, shard, &target);
    for (uint32_t i = 0; i < target.n_voters; i++)
        add_holder(out, target.voters[i]);
    for (uint32_t i = 0; i < target.n_learners; i++)
        add_holder(out, target.learners[i]);
    for (uint32_t i = 0; (i = gather_next_part_with_group(g, shard->group, i)) < g->n_parts; i++)
        add_holder(out, g->parts[i].server);
}

static uint32_t each_shard(struct server *s, const struct gather *g, struct reply *r,
                           uint32_t (*rows)(struct server *s, const struct gather *g,
                                            const struct meta_shard *shard, struct reply *r))
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        if (g->keyspace == REPORT_ALL || shard->keyspace == g->keyspace) n += rows(s, g, shard, r);
    }
    return n;
}

/* Replies with one array that holds the rows which the `rows` callback writes for each
 * shard. The rows are buffered, because the RESP array header needs their number. */
static void reply_rows(struct server *s, const struct gather *g, struct reply *r,
                       uint32_t (*rows)(struct server *s, const struct gather *g,
                                        const struct meta_shard *shard, struct reply *r))
{
    struct buf text = buf_new(s->mem);
    struct reply found = {&text, r->version};

    reply_array(r, each_shard(s, g, &found, rows));
    buf_put(r->out, text.at, text.len);
    buf_free(&text);
}

/* ---- KEYSPACE DIGEST ---- */

static uint32_t digest_rows(struct server *s, const struct gather *g,
                            const struct meta_shard *shard, struct reply *r)
{
    struct holders h;
    holders_of(s, g, shard, &h);

    for (uint32_t i = 0; i < h.n; i++) {
        const struct gather_part *part = gather_find_part(g, h.all[i]);
        const struct report_row *row = gather_find_row(part, shard->group);
        char hex[20] = "";
        if (row != NULL) snprintf(hex, sizeof hex, "%016llx", (unsigned long long)row->digest);
        reply_map(r, 8);
        reply_map_field_int(r, "shard", shard->group.v);
        reply_map_field_int(r, "server", h.all[i].v);
        reply_map_field_str(r, "name", name_of(s, h.all[i]));
        reply_map_field_int(r, "position", row == NULL ? -1 : (int64_t)row->applied.v);
        reply_map_field_str(r, "digest", hex);
        reply_map_field_int(r, "keys", row == NULL ? -1 : (int64_t)row->keys);
        const char *missing = missing_row_reason(
            part, "replica not created yet, or its digest was not ready in time; try again");
        reply_problem(r, bytes_of_str(row != NULL ? "" : missing));
    }
    return h.n;
}

static void digest_reply(struct server *s, const struct gather *g, struct reply *r)
{
    reply_rows(s, g, r, digest_rows);
}

void admin_digest(struct server *s, struct client_ctx *c, struct bytes name)
{
    const struct meta_keyspace *keyspace = meta_keyspace_by_name(&s->meta, name);

    if (keyspace == NULL)
        client_reply_error_code(s, c, ERROR_NOKEYSPACE);
    else
        gather_start_for_client(s, c, REPORT_GET_DIGESTS, keyspace->id, digest_reply);
}

/* ---- SHARD LIST: replication rules in effect ---- */

/* The replication rules in effect for a shard. Empty strings and -1 mean unknown. */
struct in_force {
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

static uint32_t copies_of(const struct raft_rules *r, uint32_t n_voters)
{
    return r->commit_quorum > 0 ? r->commit_quorum : n_voters / 2 + 1;
}

/* Returns the replication rules (acknowledgement, durability, commit quorum) of a Raft
 * membership. During joint consensus both the old and the new rules apply, so an
 * acknowledgement waits for both. */
static struct in_force rules_of(const struct raft_members *m)
{
    const bool joint = m->n_old > 0;
    char text[8], old_text[8];
    const char *ack = ack_text(&m->rules, text), *old = ack_text(&m->old_rules, old_text);
    const uint32_t copies = copies_of(&m->rules, m->n_voters);
    const uint32_t copies_old = joint ? copies_of(&m->old_rules, m->n_old) : 0;
    struct in_force f = {.copies = copies > copies_old ? copies : copies_old};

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
static struct in_force rules_asked(const struct server *s, const struct meta_shard *shard)
{
    const struct raft_members asked = {
        .n_voters = shard->n_voters,
        .rules = meta_raft_rules(reconcile_shard_policy(s, shard), shard->n_voters)};

    if (shard->settled) return rules_of(&asked);
    return (struct in_force){.durability = "", .copies = -1};
}

/* ---- SHARD LIST ---- */

/* The values in one row of SHARD LIST, which describes one replica. A number is -1 if
 * unknown. */
struct replica {
    struct server_id server;
    const char *role;
    struct server_id leader;
    struct term term;
    int64_t applied, commit, lag, keys;
    struct bytes problem;
};

/* The state of a shard as a whole, from the reports of all its replicas. */
struct shard_view {
    const struct meta_shard *shard;
    const struct gather *gather;
    uint64_t commit;  /* Highest commit index that any replica reported. */
    struct term lead; /* Highest term of any replica that claims to lead. */
    struct server_id leader;
    struct term term; /* Term of the local replica. */
    struct raft_info info;
    /* The local Raft state if this server leads, or else NULL. */
    const struct raft *raft;
    struct in_force rules;
};

static void look_around(struct server *s, const struct gather *g, const struct meta_shard *shard,
                        struct shard_view *out)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);

    *out = (struct shard_view){.shard = shard, .gather = g};
    for (uint32_t i = 0; (i = gather_next_part_with_group(g, shard->group, i)) < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], shard->group);
        if (row->commit.v > out->commit) out->commit = row->commit.v;
        if (row->role == REPORT_LEADER && row->term.v > out->lead.v) out->lead = row->term;
    }
    out->leader = admin_leader(s, shard->group);
    out->rules = rules_asked(s, shard);
    if (gs == NULL || gs->shard == NULL) return;
    out->info = shard_raft_status(gs->shard);
    out->rules = rules_of(&out->info.config);
    out->term = out->info.term;
    if (out->info.role == RAFT_LEADER) out->raft = shard_raft(gs->shard);
}

static bool as_leader_sees(const struct shard_view *a, struct server_id id,
                           struct raft_peer_status *out)
{
    return a->raft != NULL && raft_find_peer_status(a->raft, id, out);
}

static const char *role_text(enum report_role role)
{
    switch (role) {
    case REPORT_LEADER: return "leader";
    case REPORT_FOLLOWER: return "follower";
    case REPORT_LEARNER: return "learner";
    case REPORT_CANDIDATE: return "candidate";
    case REPORT_SITE: return "site";
    case REPORT_ACCEPTOR: return "acceptor";
    case REPORT_ROLE_END: break;
    }
    return "unknown";
}

static void fill_from_row(const struct shard_view *a, const struct report_row *row,
                          struct replica *out)
{
    struct raft_peer_status p;

    out->role = role_text(row->role);
    out->leader = row->leader;
    out->term = row->term;
    out->applied = (int64_t)row->applied.v;
    out->commit = (int64_t)row->commit.v;
    out->lag = a->commit > row->applied.v ? (int64_t)(a->commit - row->applied.v) : 0;
    out->keys = (int64_t)row->keys;
    out->problem = row->problem;
    if (row->role == REPORT_LEADER && row->term.v < a->lead.v) {
        /* This replica claims to lead, but another replica leads in a newer term. SHARD
         * LIST shows at most one leader per shard. */
        out->role = "unknown";
        out->problem = BYTES_OF("stale leader: another replica leads in a newer term");
    }
    if (out->problem.len > 0 || !as_leader_sees(a, out->server, &p)) return;
    if (p.snapshotting)
        out->problem = BYTES_OF("receiving a snapshot");
    else if (p.needs_repair)
        out->problem = BYTES_OF("the log is corrupt and is being repaired");
}

/* Fills in the SHARD LIST row of a replica whose server sent no report about it. A server
 * that did not reply may be down, so its last known role is not shown. Its lag is shown
 * only if the local leader knows that the replica is behind. */
static void fill_without_row(const struct shard_view *a, struct replica *out)
{
    const struct gather_part *part = gather_find_part(a->gather, out->server);
    const bool replied = part != NULL && part->state == PART_RECEIVED;
    struct raft_peer_status p;

    *out = (struct replica){.server = out->server,
                            .role = "unknown",
                            .leader = a->leader,
                            .term = a->term,
                            .applied = -1,
                            .commit = -1,
                            .lag = -1,
                            .keys = -1};
    out->problem = bytes_of_str(missing_row_reason(part, "replica not created yet"));
    if (!as_leader_sees(a, out->server, &p)) return;
    const uint64_t commit = a->info.commit.v, last = a->info.last.v;
    if (replied) out->role = p.learner ? "learner" : "follower";
    out->applied = (int64_t)(p.match.v < commit ? p.match.v : commit);
    if (last > p.match.v) out->lag = (int64_t)(last - p.match.v);
}

/* Writes the first five fields of a SHARD LIST row, which identify the shard and the
 * server. These fields are the same in every replication mode. */
static void reply_shard(const struct server *s, const struct meta_shard *shard, struct server_id id,
                        struct reply *r)
{
    const struct meta_keyspace *keyspace = meta_keyspace(&s->meta, shard->keyspace);
    char slots_text[24];

    snprintf(slots_text, sizeof slots_text, "%u-%u", shard->slot_first, shard->slot_last);
    reply_map_field_int(r, "shard", shard->group.v);
    reply_map_field_str(r, "keyspace", keyspace == NULL ? "(meta)" : keyspace->name.at);
    reply_map_field_str(r, "slots", keyspace == NULL ? "" : slots_text);
    reply_map_field_int(r, "server", id.v);
    reply_map_field_str(r, "name", name_of(s, id));
}

static void reply_replica(const struct server *s, const struct shard_view *a,
                          const struct replica *p, struct reply *r)
{
    reply_map(r, 19);
    reply_shard(s, a->shard, p->server, r);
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

/* Returns how many writes the replica on server `id` lacks: the largest backlog that any
 * other replica reports for that server. Returns -1 if there is no such report. */
static int64_t lag_of(const struct gather *g, struct group_id group, struct server_id id)
{
    struct report_site site;
    struct report_peer_progress send;
    int64_t most = -1;

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const struct report_row *row = gather_find_row(&g->parts[i], group);
        if (row == NULL || !report_decode_site(row->mode_stats, &site)) continue;
        while (report_next_peer_progress(&site, &send))
            if (send.to.v == id.v && (int64_t)send.missing_writes > most)
                most = (int64_t)send.missing_writes;
    }
    return most;
}

static void reply_sends(const struct server *s, struct report_site site, struct reply *r)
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
        reply_map_field_str(r, "to", name_of(s, send.to));
        reply_map_field_int(r, "writes", (int64_t)send.missing_writes);
        reply_map_field_int(r, "behind-ms", (int64_t)send.lag_ms);
        reply_map_field_int(r, "bytes", (int64_t)send.sent_bytes);
    }
}

static void reply_site(const struct server *s, const struct gather *g,
                       const struct meta_shard *shard, struct server_id id, struct reply *r)
{
    const struct meta_keyspace *keyspace = meta_keyspace(&s->meta, shard->keyspace);
    const struct gather_part *part = gather_find_part(g, id);
    const struct report_row *row = gather_find_row(part, shard->group);
    struct report_site site = {.peers = cursor_of(BYTES_OF(""))};
    const bool told = row != NULL && report_decode_site(row->mode_stats, &site);
    const int64_t lag = lag_of(g, shard->group, id);

    reply_map(r, 21);
    reply_shard(s, shard, id, r);
    reply_map_field_str(r, "role", "site");
    reply_map_field_int(r, "applied", told ? (int64_t)row->applied.v : -1);
    reply_map_field_int(r, "lag", lag > 0 ? lag : told ? 0 : -1);
    reply_map_field_int(r, "keys", told ? (int64_t)row->keys : -1);
    reply_map_field_str(r, "durability", policy_durability_name(keyspace->policy.durability));
    reply_map_field_int(r, "settled", shard->settled);
    reply_sends(s, site, r);
    reply_map_field_int(r, "to-forget", told ? (int64_t)site.n_tombstones : -1);
    reply_map_field_int(r, "to-forget-ms", told ? (int64_t)site.oldest_tombstone_ms : -1);
    reply_map_field_str(r, "waits-for", name_of(s, site.waits_for));
    reply_map_field_int(r, "conflicts", told ? (int64_t)site.conflicts : -1);
    reply_map_field_int(r, "conflicts-minute", told ? (int64_t)site.recent_conflicts : -1);
    reply_problem(r, told ? row->problem
                          : bytes_of_str(missing_row_reason(part, "replica not created yet")));
    /* These fields repeat "to-forget" and "to-forget-ms" under their documented names.
     * The old names remain for existing programs. */
    reply_map_field_int(r, "tombstones", told ? (int64_t)site.n_tombstones : -1);
    reply_map_field_int(r, "tombstone-age-ms", told ? (int64_t)site.oldest_tombstone_ms : -1);
}

/* ---- SHARD LIST: MODE paxos ---- */

static void reply_reaches(const struct server *s, struct report_acceptor a, struct reply *r)
{
    struct report_acceptor all = a;
    struct server_id id;
    uint32_t n = 0;

    while (report_next_reachable(&all, &id))
        n++;
    reply_bulk_str(r, "reaches");
    reply_array(r, n);
    while (report_next_reachable(&a, &id))
        reply_bulk_str(r, name_of(s, id));
}

static void reply_acceptor(const struct server *s, const struct gather *g,
                           const struct meta_shard *shard, struct server_id id, struct reply *r)
{
    const struct gather_part *part = gather_find_part(g, id);
    const struct report_row *row = gather_find_row(part, shard->group);
    struct report_acceptor a = {.reachable = cursor_of(BYTES_OF(""))};
    const bool told = row != NULL && report_decode_acceptor(row->mode_stats, &a);
    const struct figure {
        const char *name;
        uint64_t v;
    } figures[] = {
        {"applied", told ? row->applied.v : 0},
        {"keys", told ? row->keys : 0},
        {"buckets", a.slots_owned},
        {"ballots", a.slots_acquired},
        {"duels", a.ballot_conflicts},
        {"duels-minute", a.ballot_conflicts_recent},
        {"writes", a.writes},
        {"round-trips", a.round_trips},
        {"reads", a.reads},
        {"reads-again", a.read_retries},
        {"waiting", a.n_waiting},
    };
    const struct figure standard_names[] = {
        /* These fields repeat "buckets", "duels", "duels-minute" and "reads-again" under
         * their documented names. The old names remain for existing programs. */
        {"owned-slots", a.slots_owned},
        {"ballot-conflicts", a.ballot_conflicts},
        {"ballot-conflicts-minute", a.ballot_conflicts_recent},
        {"read-retries", a.read_retries},
    };
    enum {
        FIGURES = sizeof figures / sizeof *figures,
        STANDARD_NAMES = sizeof standard_names / sizeof *standard_names,
    };

    reply_map(r, 10 + FIGURES + STANDARD_NAMES);
    reply_shard(s, shard, id, r);
    reply_map_field_str(r, "role", role_text(REPORT_ACCEPTOR));
    reply_map_field_int(r, "settled", shard->settled);
    for (size_t i = 0; i < FIGURES; i++)
        reply_map_field_int(r, figures[i].name, told ? (int64_t)figures[i].v : -1);
    reply_reaches(s, a, r);
    reply_problem(r, told ? row->problem
                          : bytes_of_str(missing_row_reason(part, "replica not created yet")));
    for (size_t i = 0; i < STANDARD_NAMES; i++)
        reply_map_field_int(r, standard_names[i].name, told ? (int64_t)standard_names[i].v : -1);
}

/* ---- SHARD LIST: the command ---- */

static uint32_t shard_rows(struct server *s, const struct gather *g, const struct meta_shard *shard,
                           struct reply *r)
{
    struct holders h;
    holders_of(s, g, shard, &h);
    struct shard_view around;

    if (meta_shard_is_leaderless(&s->meta, shard)) {
        const bool agree = meta_shard_is_paxos(&s->meta, shard);
        for (uint32_t i = 0; i < h.n; i++)
            (agree ? reply_acceptor : reply_site)(s, g, shard, h.all[i], r);
        return h.n;
    }
    look_around(s, g, shard, &around);
    for (uint32_t i = 0; i < h.n; i++) {
        const struct gather_part *part = gather_find_part(g, h.all[i]);
        const struct report_row *row = gather_find_row(part, shard->group);
        struct replica p = {.server = h.all[i]};
        if (row != NULL)
            fill_from_row(&around, row, &p);
        else
            fill_without_row(&around, &p);
        reply_replica(s, &around, &p, r);
    }
    return h.n;
}

static void shards_reply(struct server *s, const struct gather *g, struct reply *r)
{
    reply_rows(s, g, r, shard_rows);
}

void admin_ask_replicas(struct server *s, struct client_ctx *c, const struct bytes *args,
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

void admin_shard_list(struct server *s, struct client_ctx *c, const struct bytes *args,
                      uint32_t n_args)
{
    admin_ask_replicas(s, c, args, n_args, shards_reply);
}
