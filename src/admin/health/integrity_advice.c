/* SPDX-License-Identifier: Apache-2.0 */
/* Explains corrupt and diverged replicas in KEYSPACE HEALTH. */
#include <stdio.h>

#include "admin/health/keyspace_check.h"

/* Removes `end` from the end of `problem`. Returns whether it was there. */
static bool strip_suffix(struct bytes *problem, struct bytes end)
{
    if (problem->len < end.len ||
        !bytes_equal((struct bytes){problem->at + problem->len - end.len, end.len}, end))
        return false;
    problem->len -= end.len;
    return true;
}

enum integrity_state integrity_state_from_problem(struct bytes problem)
{
    (void)strip_suffix(&problem, BYTES_OF(INTEGRITY_AWAITS_ACCEPTANCE));
    (void)strip_suffix(&problem, BYTES_OF(INTEGRITY_STRANDED));
    for (enum integrity_state state = INTEGRITY_DISPUTED;
         problem.len > 0 && state <= INTEGRITY_DIVERGED; state++)
        if (bytes_equal(problem, bytes_of_str(integrity_problem(state)))) return state;
    return INTEGRITY_HEALTHY;
}

struct integrity_tally {
    enum integrity_state worst;
    /* The server with the problem to report, and one unreachable server. Each is 0 if there is
     * none. */
    struct server_id server, unreachable;
    uint32_t healthy, corrupt;
    uint32_t halted; /* The corrupt replicas that serve no keys. */
    /* The corrupt replica on `server` is stranded: it cannot send some writes that no other replica
     * has (shard/replica/repair.h). */
    bool is_stranded;
    bool awaits_acceptance; /* The only replica waits until the operator accepts a loss. */
};

/* Returns whether the replica on server `id` has data from which another replica can be repaired. A
 * new learner has no data. In MODE paxos only voters have data, and during a membership change only
 * the old voters are sure to have it. */
static bool has_data_for_repair(const struct meta_shard *shard, struct server_id id,
                                const struct report_row *row)
{
    const bool is_changing = !shard->settled && shard->n_old > 0;
    const struct server_id *ids = is_changing ? shard->old : shard->voters;
    const uint8_t n = is_changing ? shard->n_old : shard->n_voters;

    if (row->role != REPORT_ACCEPTOR) return row->role != REPORT_LEARNER || row->applied.v > 0;
    return server_ids_contain(ids, n, id);
}

static struct integrity_tally tally_replica_integrity(const struct gather *g,
                                                      const struct meta_shard *shard)
{
    struct integrity_tally t = {.worst = INTEGRITY_HEALTHY};

    for (uint32_t i = 0; i < g->n_parts; i++) {
        const struct gather_part *part = &g->parts[i];
        const struct report_row *row = gather_find_row(part, shard->group);
        if (part->state != PART_RECEIVED && meta_shard_has_member(shard, part->server))
            t.unreachable = part->server;
        if (row == NULL) continue;
        const enum integrity_state state = integrity_state_from_problem(row->problem);
        t.healthy += state == INTEGRITY_HEALTHY && has_data_for_repair(shard, part->server, row);
        t.corrupt += integrity_needs_repair(state);
        t.halted += state > INTEGRITY_CORRUPT;
        struct bytes problem = row->problem;
        t.awaits_acceptance |= strip_suffix(&problem, BYTES_OF(INTEGRITY_AWAITS_ACCEPTANCE));
        const bool is_stranded = strip_suffix(&problem, BYTES_OF(INTEGRITY_STRANDED));
        /* Prefer to report a stranded replica (one that cannot send writes that only it has),
         * because its repair needs the operator. */
        if (is_stranded == t.is_stranded ? state <= t.worst : t.is_stranded) continue;
        t.is_stranded = is_stranded;
        t.worst = state;
        t.server = part->server;
    }
    return t;
}

bool health_is_meta_stuck(const struct server *s, const struct gather *g, struct server_id id)
{
    const struct meta_shard *meta = meta_shard(&s->meta, (struct group_id){META_GROUP});

    if (meta == NULL || meta->n_voters != 1 || meta->voters[0].v != id.v) return false;
    const struct report_row *row = gather_find_row(gather_find_part(g, id), meta->group);
    struct bytes problem = row == NULL ? BYTES_OF("") : row->problem;
    return bytes_equal(problem, BYTES_OF(INTEGRITY_LOG_CORRUPT)) ||
           strip_suffix(&problem, BYTES_OF(INTEGRITY_STRANDED));
}

void health_advise_takeover(const struct server *s, const struct gather *g, struct server_id id,
                            bool has_corrupt_keys, struct health *h)
{
    const char *name = meta_server_name(&s->meta, id);

    /* A forced failover needs the cluster metadata. */
    if (h->keyspace == NULL || health_is_meta_stuck(s, g, id)) {
        h->remedy = (struct remedy){.kind = REMEDY_EXPLAIN_RECOVER};
        snprintf(h->advice, sizeof h->advice,
                 "no automatic repair is possible; rebuild the cluster from a server other than "
                 "%s: see sennit recover --help",
                 name);
        return;
    }
    h->remedy = (struct remedy){.kind = REMEDY_NONE};
    snprintf(h->advice, sizeof h->advice,
             "no automatic repair is possible; %sto continue with the remaining data, and lose any "
             "writes that only %s has, run: sennit cluster failover %.*s --force",
             has_corrupt_keys ? "write or delete the corrupt keys that the log names, or " : "",
             name, META_NAME_MAX, h->keyspace->name.at);
}

static void explain_unaccepted_loss(const struct meta_shard *shard, struct server_id id,
                                    const char *name, struct health *h)
{
    h->remedy = (struct remedy){REMEDY_ACCEPT_LOG_LOSS, {{id}, 1}};
    snprintf(h->row.cause, sizeof h->row.cause, "server %s has a corrupt log", name);
    snprintf(h->reason, sizeof h->reason,
             "shard %u on %s: the log of the only replica may have lost acknowledged writes",
             shard->group.v, name);
    snprintf(h->advice, sizeof h->advice,
             "restore a backup, or force a failover on %s to continue without the corrupt log "
             "records, whose writes are lost",
             name);
}

void health_name_integrity_cause(const struct gather *g, const struct meta_shard *shard,
                                 struct health_row *row)
{
    const struct integrity_tally t = tally_replica_integrity(g, shard);
    const bool is_final = t.corrupt > 0 && t.healthy == 0 && t.unreachable.v == 0;

    snprintf(row->cause, sizeof row->cause, "%s",
             is_final ? HEALTH_CAUSE_UNREPAIRABLE : "a replica needs repair");
}

void health_explain_integrity(const struct server *s, const struct gather *g,
                              const struct meta_shard *shard, struct health *h)
{
    const struct integrity_tally t = tally_replica_integrity(g, shard);
    const bool is_rebuilt = t.worst == INTEGRITY_HEALTHY;
    const char *name = meta_server_name(&s->meta, is_rebuilt ? shard->withdrawn[0] : t.server);

    if (t.awaits_acceptance) {
        explain_unaccepted_loss(shard, t.server, name, h);
        return;
    }
    snprintf(h->reason, sizeof h->reason, "shard %u on %s: %s%s%s", shard->group.v, name,
             !is_rebuilt ? integrity_problem(t.worst)
             : shard->import_token == 0
                 ? "the replica was corrupt, or its disk was full, and is being rebuilt"
                 : "the replica was corrupt, or unreachable for the mirror, and is being rebuilt",
             t.is_stranded ? INTEGRITY_STRANDED : "",
             t.healthy > 0 || t.worst == INTEGRITY_DISPUTED ? ""
             : shard->is_postponed ? "; it is the only replica, and cannot be moved or "
                                     "copied until it is repaired"
                                   : "; no healthy replica is reachable");
    h->remedy = (struct remedy){.kind = REMEDY_NONE};
    if (t.unreachable.v != 0) {
        h->remedy = (struct remedy){REMEDY_START, {{t.unreachable}, 1}};
        snprintf(h->advice, sizeof h->advice,
                 "restart %s, whose replica the repair may need; nothing is overwritten "
                 "meanwhile",
                 meta_server_name(&s->meta, t.unreachable));
    } else if (t.worst == INTEGRITY_DISPUTED) {
        snprintf(h->advice, sizeof h->advice,
                 "nothing was changed; find out which replica is right, as described in "
                 "docs/operations/runbook.md");
    } else if (t.healthy > 0 && t.is_stranded && !meta_shard_is_leaderless(&s->meta, shard)) {
        health_advise_takeover(s, g, t.server, t.worst == INTEGRITY_CORRUPT, h);
    } else if (t.healthy > 0 && t.is_stranded) {
        snprintf(h->advice, sizeof h->advice,
                 "no automatic repair is possible; copy the recent writes that you need "
                 "from %s, because the others will be lost; then restart it with an empty "
                 "data directory and run: sennit cluster replace %s; see "
                 "docs/operations/runbook.md",
                 name, name);
    } else if (t.healthy > 0) {
        snprintf(h->advice, sizeof h->advice,
                 "the repair is automatic; check the disk and the memory of %s", name);
    } else if (t.halted == t.corrupt && shard->group.v != META_GROUP) {
        snprintf(h->advice, sizeof h->advice,
                 "restore a backup; or if the log of %s reports a destroyed range, stop that "
                 "server and run: sennit store accept-loss --shard %u --yes --data DIR",
                 name, shard->group.v);
    } else if (t.halted == t.corrupt) {
        snprintf(h->advice, sizeof h->advice,
                 "restore a backup, or follow the advice in the log of %s; see "
                 "docs/operations/runbook.md",
                 name);
    } else if (t.corrupt > 1 &&
               meta_shard_has_capability(&s->meta, shard, CAPABILITY_MERGES_WRITES)) {
        snprintf(h->advice, sizeof h->advice,
                 "reduce the keyspace to one replica and write the corrupt keys again, or "
                 "restore a backup; see docs/operations/runbook.md");
    } else {
        snprintf(h->advice, sizeof h->advice,
                 "the log of %s names the corrupt keys; write or delete them, or restore "
                 "a backup; to give up a destroyed range, stop that server and run: "
                 "sennit store accept-loss --shard %u --yes --data DIR",
                 name, shard->group.v);
    }
}
