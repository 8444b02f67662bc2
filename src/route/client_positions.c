/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks the log positions that a client has read and written in each Raft group.
 * Sessions, follower reads and WAIT use these positions. A site is one server's replica
 * of a MODE multi shard. */
#include "base/mutation.h"
#include "route/route.h"
#include "shard/replica/position.h"

struct client_position *client_find_position(const struct client_ctx *c, struct group_id group)
{
    for (uint32_t i = 0; i < c->n_positions; i++)
        if (c->positions[i].group.v == group.v) return &c->positions[i];
    return NULL;
}

struct client_position *client_ensure_position(struct client_ctx *c, struct group_id group)
{
    struct mem *mem = c->server->mem;
    struct client_position *p = client_find_position(c, group);

    if (p != NULL) return p;
    MEM_RESERVE_ELEMENT(mem, c->positions, c->n_positions, c->positions_cap, 4);
    p = &c->positions[c->n_positions++];
    *p = (struct client_position){.group = group};
    return p;
}

/* Returns whether `a` is later in the log than `b`. Terms never decrease along a log, so
 * the term is compared first. */
static bool is_later_position(const struct shard_position *a, const struct shard_position *b)
{
    if (a->term.v != b->term.v) return a->term.v > b->term.v;
    return a->index.v > b->index.v || (a->index.v == b->index.v && a->is_committed);
}

/* Returns whether the write at `a` replaces `b` as the client's last write. Within a
 * term, the larger index wins. A write in any other term wins too, because even a write
 * that a deposed leader accepted is the client's latest. */
static bool replaces_last_write(const struct shard_position *a, const struct shard_position *b)
{
    return a->term.v != b->term.v || a->index.v > b->index.v;
}

/* Returns whether the group lacks CAPABILITY_SHARED_POSITIONS. In MODE multi the term of a log
 * position identifies one incarnation of one replica, so terms cannot be ordered.
 * Instead, the last reply always has the newest position, because a replica serves a
 * connection only if the replica has all data that the connection has seen. */
static bool has_positions_per_replica(const struct client_ctx *c, struct group_id group)
{
    return group_lacks_capability(c->server, group, CAPABILITY_SHARED_POSITIONS);
}

/* Clears c->last_uncertain_command if the write that is being acknowledged was sent after the
 * client's last UNCERTAIN error. Pipelined writes finish in any order, so the field is cleared only
 * if every unfinished command arrived after the error. */
static void on_write_acknowledged(struct client_ctx *c)
{
    if (UNLIKELY(c->last_uncertain_command != 0) &&
        client_first_unready_command(c) > c->last_uncertain_command)
        c->last_uncertain_command = 0;
}

void client_record_position(struct client_ctx *c, struct group_id group,
                            const struct shard_position *seen, bool wrote)
{
    if (seen->index.v == 0) {
        /* A MODE multi replica without writes of its own has no position yet. An empty entry makes
         * SESSION TOKEN create one. */
        if (client_find_position(c, group) == NULL && has_positions_per_replica(c, group))
            (void)client_ensure_position(c, group);
        return;
    }
    struct client_position *p = client_ensure_position(c, group);
    const bool is_other_term = seen->term.v != p->seen.term.v;
    if (UNLIKELY(is_other_term) &&
        group_has_capability(c->server, group, CAPABILITY_QUORUM_WRITES)) {
        /* In MODE paxos only writes have a log position, and positions in different hash
         * slots cannot be compared. So store the position of the most recently
         * acknowledged write. */
        p->last_write = *seen;
        on_write_acknowledged(c);
        return;
    }
    if (is_later_position(seen, &p->seen) || (is_other_term && has_positions_per_replica(c, group)))
        p->seen = *seen;
    if (wrote && replaces_last_write(seen, &p->last_write)) p->last_write = *seen;
    if (wrote) on_write_acknowledged(c);
}

void client_record_uncertain_write(struct client_ctx *c)
{
    if (!IS_MUTANT(c->server->config.mutant, doubt_forgotten))
        c->last_uncertain_command = c->commands_total;
}

void client_clear_read_positions(struct client_ctx *c)
{
    uint32_t n_retained = 0;

    c->server->route->request_hooks.cancel_position_check(c);
    c->session_round = 0;
    for (uint32_t i = 0; i < c->n_positions; i++) {
        const struct client_position p = c->positions[i];
        if (p.last_write.index.v == 0) continue;
        c->positions[n_retained++] = (struct client_position){.group = p.group,
                                                              .last_write = p.last_write};
    }
    c->n_positions = n_retained;
}

struct shard_position client_seen_position(const struct client_ctx *c, struct group_id group)
{
    const struct client_position *p = client_find_position(c, group);

    return p != NULL ? p->seen : (struct shard_position){0};
}

/* In a session, a read fails if data that the connection has seen was lost, for example
 * in a failover. Outside a session, such a read returns older data. The SESSION command
 * turns a session on.
 *
 * A connection is also in a session from WATCH to EXEC. Its reads, and EXEC's check of
 * the watched keys, then use a log that extends the log that WATCH saw. WATCH reads the
 * leader's latest state, so its log position is later than all positions that the
 * connection saw before. */
bool client_is_in_session(const struct client_ctx *c, struct group_id group)
{
    const bool watches = c->n_watches > 0 &&
                         (c->multi_group.v == group.v || c->watches_cross_shard) &&
                         !IS_MUTANT(c->server->config.mutant, exec_without_place);

    return c->has_session || watches;
}

void client_clear_lost_position(struct client_ctx *c, struct group_id group)
{
    if (has_positions_per_replica(c, group) && !client_is_in_session(c, group))
        client_ensure_position(c, group)->seen = (struct shard_position){0};
}

/* Returns the log position that the connection has seen in a MODE multi shard, given the
 * recorded position `seen`. Reads from this server's own replica are not recorded. So
 * once that replica has stopped serving, a connection that may have read from it counts
 * as having seen all of the replica's data (route_group.site_final_position). */
static struct shard_position include_local_site_reads(const struct client_ctx *c,
                                                      struct group_id group,
                                                      struct shard_position seen)
{
    const struct group_state *gs = server_group_state_find(c->server, group);

    if (gs == NULL || gs->route->site_final_position.index.v == 0) return seen;
    /* A resumed session may know a write that an earlier incarnation of the replica has lost. A
     * read here would have replaced such a position. */
    if (c->has_session && seen.index.v != 0 &&
        (seen.term.v != gs->route->site_final_position.term.v ||
         seen.index.v > gs->route->site_final_position.index.v))
        return seen;
    const bool read_here = seen.index.v == 0
                               ? gs->shard != NULL
                               : position_origin_server(&seen).v == c->server->identity.server.v;
    return read_here ? gs->route->site_final_position : seen;
}

/* The result is the log position that a replica must have reached to serve the client. If
 * no replica has reached it, a command fails and an EXEC returns nil. In MODE multi a
 * position is returned even without SESSION. A connection may switch replicas there, and
 * the next replica may lack data that the connection wrote or read at the previous
 * one. */
struct shard_position client_required_position(const struct client_ctx *c, struct group_id group)
{
    struct shard_position seen = client_seen_position(c, group);

    if (UNLIKELY(c->server->route->any_site_stopped))
        seen = include_local_site_reads(c, group, seen);
    if (client_is_in_session(c, group)) return seen;
    if (position_origin_server(&seen).v == 0 || !has_positions_per_replica(c, group) ||
        IS_MUTANT(c->server->config.mutant, site_position_unsent))
        return (struct shard_position){0};
    seen.is_committed = false; /* A server of 0.4.0 replies LOST only for such a position. */
    return seen;
}
