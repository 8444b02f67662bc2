/* SPDX-License-Identifier: Apache-2.0 */
/* Fetches the writes that a MODE paxos replica has missed while a member was disconnected.
 *
 * The owner of a hash slot resends missed writes, but not after it has restarted or given up the
 * slot. So each new connection starts a "resync": a survey that repairs only the hash slots for
 * which no owner sends anything. A repair preempts the owner, who may then not learn the outcome of
 * its pending writes. So the resync first waits until the owners have connected and resent.
 *
 * A blocked client sends no request that would reveal a missed push. So a replica with waiters also
 * resyncs their hash slots: once per second while a write may be missed, and otherwise rarely. One
 * survey serves any number of waiters. */
#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/paxos/acceptor.h"
#include "shard/rtt.h"

enum { CONNECT_WAIT_MS = 3000, RESEND_ROUND_TRIPS = 4, POLL_MS = 20, PAUSE_POLL_MS = 200 };
enum {
    SLOTS_INTERVAL_MS = 1000,
    /* A write that this replica has refused or lost may reach a majority this much later. */
    RISK_MS = 5000,
    /* The interval if no miss is suspected. A member may have failed without notice. */
    SLOTS_IDLE_INTERVAL_MS = 10000,
};

bool shard_awaits_first_resync(const struct shard *s)
{
    struct server_id ids[PAXOS_MEMBERS_MAX];

    if (s->acceptor == NULL || s->acceptor->resync.has_finished || !acceptor_supports_surveys(s))
        return false;
    /* A learner is no member, and stores no keys. */
    return server_ids_contain(ids, paxos_get_stable_members(s->acceptor->core, ids),
                              s->config.self);
}

/* A round-trip time is known shortly after the connection has been established. */
static bool are_members_connected(const struct shard *s)
{
    const struct paxos *core = s->acceptor->core;
    struct server_id ids[PAXOS_MEMBERS_MAX];

    for (uint32_t i = 0, n = paxos_get_stable_members(core, ids); i < n; i++)
        if (ids[i].v != s->config.self.v &&
            (!paxos_is_peer_connected(core, ids[i]) || shard_peer_rtt_ns(s, ids[i]) == 0))
            return false;
    return true;
}

/* Returns when to look again, or 0 if the owners have had enough time. */
static uint64_t wait_for_owners(const struct shard *s, struct acceptor_resync *r)
{
    if (r->waits_since.ns == 0) r->waits_since = s->now;
    if (!are_members_connected(s) && s->now.ns < r->waits_since.ns + CONNECT_WAIT_MS * NS_PER_MS)
        return s->now.ns + POLL_MS * NS_PER_MS;
    if (r->start_at.ns == 0) r->start_at.ns = s->now.ns + RESEND_ROUND_TRIPS * shard_rtt_ns(s);
    return s->now.ns < r->start_at.ns ? r->start_at.ns : 0;
}

/* A repair would disturb the one replica that sends or receives the keys of a resharding. With a
 * full log, a repair would preempt the owner again and again without ever finishing. */
static bool must_pause(const struct shard *s)
{
    return (s->config.budget != NULL && s->config.budget->is_log_full) ||
           (s->config.meta != NULL &&
            meta_reshard_role(s->config.meta, s->config.group) != RESHARD_ROLE_NONE);
}

/* The mutants of the sweep disable the resync too, which would soon repair what they break. */
static bool is_disabled_by_mutant(const struct shard *s)
{
    (void)s;
    return IS_MUTANT(s->config.mutant, paxos_no_resync, paxos_sweep, paxos_sweep_writes,
                     paxos_census);
}

bool shard_can_resync_slots(const struct shard *s)
{
    return s->is_ready && !shard_is_halted(s) && acceptor_supports_surveys(s) &&
           (s->config.budget == NULL || !s->config.budget->is_log_full) &&
           paxos_is_connected_to_quorum(s->acceptor->core) && !paxos_is_fenced(s->acceptor->core);
}

bool shard_is_slot_resync_due(const struct shard *s, struct instant now)
{
    const struct paxos *core = s->acceptor->core;
    const struct acceptor_resync *r = &s->acceptor->resync;
    const bool is_at_risk = r->slots_started_at.ns <
                            paxos_last_risk_of_miss(core, now).ns + RISK_MS * NS_PER_MS;
    const uint64_t interval_ms = is_at_risk ? SLOTS_INTERVAL_MS : SLOTS_IDLE_INTERVAL_MS;

    return r->slots_ticket == 0 && now.ns >= r->slots_started_at.ns + interval_ms * NS_PER_MS &&
           shard_can_resync_slots(s) && paxos_may_confirm_range_read(core);
}

void shard_resync_slots(struct shard *s, uint32_t first, uint32_t last, const uint8_t *slots,
                        struct instant now)
{
    const struct paxos_range_read read = {
        .first = first, .last = last, .arrived = now, .is_resync = true, .only_slots = slots};

    s->acceptor->resync.slots_started_at = now;
    s->acceptor->resync.slots_ticket = paxos_confirm_range_read(s->acceptor->core, &read, now);
}

struct instant acceptor_resync_on_iteration(struct shard *s)
{
    struct paxos *core = s->acceptor->core;
    struct acceptor_resync *r = &s->acceptor->resync;

    if (r->slots_ticket != 0 && (paxos_ticket_outcome(core, r->slots_ticket) != PAXOS_PENDING ||
                                 !shard_can_resync_slots(s))) {
        paxos_ticket_release(core, r->slots_ticket);
        r->slots_ticket = 0;
    }
    if (r->ticket != 0) {
        const enum paxos_outcome outcome = paxos_ticket_outcome(core, r->ticket);
        if (outcome == PAXOS_PENDING && !must_pause(s)) return (struct instant){0};
        paxos_ticket_release(core, r->ticket);
        r->ticket = 0;
        r->has_finished |= outcome == PAXOS_AGREED;
        r->is_requested |= outcome != PAXOS_AGREED;
    }
    if (LIKELY(r->has_finished && !r->is_requested) || !acceptor_supports_surveys(s) ||
        is_disabled_by_mutant(s))
        return (struct instant){0};
    if (must_pause(s)) return (struct instant){s->now.ns + PAUSE_POLL_MS * NS_PER_MS};
    const uint64_t wake_ns = wait_for_owners(s, r);
    if (wake_ns != 0 || !paxos_may_confirm_range_read(core)) return (struct instant){wake_ns};

    struct paxos_range_read all = {.last = PAXOS_SLOTS - 1, .arrived = s->now, .is_resync = true};
    shard_clamp_slots(s, &all.first, &all.last);
    r->is_requested = false;
    r->waits_since.ns = r->start_at.ns = 0;
    r->ticket = paxos_confirm_range_read(core, &all, s->now);
    return (struct instant){0};
}
