/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the servers and their replicas for a failure message. */
#include <inttypes.h>

#include "shard/shard.h"
#include "sim/checkers/raft/checks_state.h"

static void describe_replica(struct buf *out, const struct machine *m, const struct shard *s)
{
    static const char *const roles[] = {"follower", "pre-candidate", "candidate", "leader"};
    const struct raft_info i = shard_raft_status(s);
    buf_putf(out,
             "  %s group %" PRIu32 " %s term %" PRIu64 " base %" PRIu64 " last %" PRIu64
             " commit %" PRIu64 " applied %" PRIu64 " durable %" PRIu64 "%s%s; voters",
             m->name, shard_group(s).v, roles[i.role], i.term.v, i.base.v, i.last.v, i.commit.v,
             i.applied.v, i.durable.v, i.ready ? " ready" : "",
             i.needs_repair ? " awaiting repair" : "");
    for (uint32_t k = 0; k < i.config.n_voters; k++)
        buf_putf(out, " %" PRIu32, i.config.voters[k].v);
    if (i.config.n_old > 0) buf_putf(out, "; old");
    for (uint32_t k = 0; k < i.config.n_old; k++)
        buf_putf(out, " %" PRIu32, i.config.old[k].v);
    if (i.config.n_learners > 0) buf_putf(out, "; learners");
    for (uint32_t k = 0; k < i.config.n_learners; k++)
        buf_putf(out, " %" PRIu32, i.config.learners[k].v);
    struct raft_peer_status peer;
    for (uint32_t k = 0; raft_get_peer_status(shard_raft(s), k, &peer); k++)
        buf_putf(out, "; %" PRIu32 " has %" PRIu64 " next %" PRIu64 "%s%s%s", peer.id.v,
                 peer.match.v, peer.next.v, peer.active ? "" : " unreachable",
                 peer.probing ? " probing" : "", peer.snapshotting ? " snapshotting" : "");
    buf_putf(out, "\n");
}

void checks_describe_cluster(struct world *w, struct buf *out)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->process == NULL) {
            buf_putf(out, "  %s is down\n", m->name);
            continue;
        }
        buf_putf(out, "  %s is server %" PRIu32 "%s\n", m->name,
                 server_get_id(m->process->server).v, m->process->is_ready ? ", ready" : "");
        for (uint32_t k = 0;;) {
            const struct shard *s = server_next_replica(m->process->server, &k);
            if (s == NULL) break;
            describe_replica(out, m, s);
        }
    }
}
