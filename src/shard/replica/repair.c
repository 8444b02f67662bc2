/* SPDX-License-Identifier: Apache-2.0 */
/* A replica's part in checks and repairs. See repair.h.
 *
 * A digest at a given log index takes three steps. The replica applies entries up to the
 * index and no further, freezes its memtable there, and hashes the resulting checkpoint.
 * Applying continues as soon as the memtable is frozen. A follower that is still writing
 * an earlier checkpoint at the index must wait for that checkpoint. A leader never has
 * to wait, because it chooses the index between two checkpoints. */
#include "shard/replica/repair.h"

#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/evict/size.h"
#include "shard/replica/relog.h"
#include "shard/replica/shard_internal.h"

#define CORRUPT_TEXT "the replica has corrupt records and awaits repair"
#define HALTED_TEXT "the replica is corrupt and serves no keys until repaired"

enum digest_step {
    STEP_NONE = 0, /* No digest was requested, or its log index has already passed. */
    STEP_APPLYING,
    STEP_CHECKPOINTING,
    STEP_HASHING,
    STEP_DONE,
};

struct shard_repair {
    enum shard_service service;
    enum integrity_state survivor_state;
    bool is_stranded;
    struct server_id source; /* The leader that should send a snapshot, or 0. */
    enum digest_step step;
    struct log_index index;
    uint64_t hash;
    /* The log index of the last snapshot request for which the shard's data size was recounted. */
    struct log_index recounted_for;
    uint64_t refused_transfers;
};

static struct shard_repair *get_or_create_repair(struct shard *s)
{
    if (s->repair == NULL) s->repair = mem_alloc_zeroed(s->config.mem, sizeof *s->repair);
    return s->repair;
}

void repair_free(struct shard *s)
{
    if (s->repair != NULL) mem_free(s->config.mem, s->repair, sizeof *s->repair);
}

/* ---- the condition of the data ---- */

/* Returns whether a MODE multi or paxos replica is stopped because its log has lost entries.
 * No Raft leader repairs such a log. A server without a cluster still serves reads. */
static bool is_stopped_by_log(const struct shard *s)
{
    return mode_has(s, CAPABILITY_WITHDRAWAL) && raft_is_corrupt(s->raft) &&
           ((s->config.meta != NULL && s->config.meta->n_servers > 1) ||
            shard_awaits_loss_acceptance(s));
}

enum integrity_state shard_integrity(const struct shard *s)
{
    const enum raft_digest_result result = raft_digest_result(s->raft);

    if (result == RAFT_DIGEST_DIVERGED) return INTEGRITY_DIVERGED;
    if (shard_is_halted(s) || is_stopped_by_log(s)) return INTEGRITY_HALTED;
    if (shard_is_corrupt(s)) return INTEGRITY_CORRUPT;
    if (mode_merges_writes(s) && s->mode->merge->is_recovering(s)) return INTEGRITY_REBUILDING;
    return result == RAFT_DIGEST_DISPUTED ? INTEGRITY_DISPUTED : INTEGRITY_HEALTHY;
}

const char *integrity_problem(enum integrity_state state)
{
    static const char *const texts[INTEGRITY_STATE_END] = {
        [INTEGRITY_DISPUTED] = "the replicas have different data, and no majority agrees",
        [INTEGRITY_CORRUPT] = CORRUPT_TEXT,
        [INTEGRITY_HALTED] = HALTED_TEXT,
        [INTEGRITY_DIVERGED] = "the replica differs from the majority and awaits repair",
    };

    return texts[state];
}

bool shard_is_stranded(const struct shard *s)
{
    if (!shard_is_corrupt(s)) return false;
    return HAS_HOOK(s, must_send_state) ? s->mode->hooks.must_send_state(s)
                                        : s->repair != NULL && s->repair->is_stranded;
}

void shard_set_stranded(struct shard *s, bool is_stranded)
{
    get_or_create_repair(s)->is_stranded = is_stranded;
}

const char *shard_integrity_problem(const struct shard *s)
{
    if (shard_awaits_loss_acceptance(s)) return HALTED_TEXT INTEGRITY_AWAITS_ACCEPTANCE;
    if (!shard_is_stranded(s)) return integrity_problem(shard_integrity(s));
    return shard_is_halted(s) ? HALTED_TEXT INTEGRITY_STRANDED : CORRUPT_TEXT INTEGRITY_STRANDED;
}

void shard_set_survivor_state(struct shard *s, enum integrity_state state)
{
    get_or_create_repair(s)->survivor_state = state;
}

const char *shard_survivor_problem(const struct shard *s)
{
    if (s->repair == NULL || s->repair->survivor_state == INTEGRITY_HEALTHY) return NULL;
    if (s->repair->survivor_state == INTEGRITY_ABSENT)
        return INTEGRITY_REMOVAL_WAITS "the data of the remaining replicas is verified";
    return s->repair->survivor_state == INTEGRITY_DISPUTED
               ? INTEGRITY_REMOVAL_WAITS "a majority of the replicas has the same data"
               : INTEGRITY_REMOVAL_WAITS "the remaining replicas are repaired";
}

uint64_t shard_count_refused_transfers(const struct shard *s)
{
    return s->repair == NULL ? 0 : s->repair->refused_transfers;
}

void repair_on_refused_transfer(struct shard *s)
{
    get_or_create_repair(s)->refused_transfers++;
}

void shard_set_comparison_result(struct shard *s, enum raft_digest_result result)
{
    raft_set_digest_result(s->raft, result);
}

void shard_set_service(struct shard *s, enum shard_service service)
{
    get_or_create_repair(s)->service = service;
    s->is_withheld = service == SERVICE_WITHHELD &&
                     !(IS_MUTANT(s->config.mutant, diverged_serves) && !shard_is_corrupt(s));
}

enum shard_service shard_service(const struct shard *s)
{
    return s->repair == NULL ? SERVICE_NORMAL : s->repair->service;
}

/* ---- the detached log ---- */

bool shard_restore_lost_entry(struct shard *s, struct log_index index, struct term term)
{
    return raft_restore_lost_entry(s->raft, index, term);
}

uint32_t shard_take_orphans(struct shard *s, const struct raft_entry **out)
{
    return raft_take_orphans(s->raft, out);
}

void shard_drop_orphans(struct shard *s)
{
    raft_drop_orphans(s->raft);
}

bool shard_attach_log(struct shard *s, const struct raft_anchor *anchor)
{
    const bool has_checkpoint = raft_orphans_base(s->raft).v != 0;

    if (!(has_checkpoint ? raft_attach_orphans : raft_attach_log)(s->raft, anchor)) return false;
    store_halt(s->store);
    s->applied = shard_raft_status(s).applied;
    s->applied_term = raft_term_at(s->raft, s->applied);
    s->wal.base_wanted = s->wal.base_clears = !has_checkpoint && raft_last_index(s->raft).v ==
                                                                     raft_base_index(s->raft).v;
    return true;
}

void shard_drop_detached_log(struct shard *s)
{
    raft_drop_detached_log(s->raft);
}

bool shard_must_find_log_unchanged(const struct shard *s)
{
    const bool is_loss_saved = shard_has_durable_repair_state(s) &&
                               raft_orphans_base(s->raft).v == 0;

    return store_checkpoint_base(s->store).index.v == 0 ||
           (raft_is_corrupt(s->raft) && !is_loss_saved) || relog_is_pending(s) ||
           (mode_merges_writes(s) &&
            (s->mode->merge->is_recovering(s) || s->mode->merge->has_orphans(s) ||
             s->mode->merge->delays_checkpoint(s)));
}

/* ---- the snapshot ---- */

void shard_await_snapshot(struct shard *s, struct server_id leader)
{
    get_or_create_repair(s)->source = leader;
}

static bool awaits_snapshot(const struct shard *s)
{
    return s->repair != NULL && s->repair->source.v != 0 &&
           s->repair->source.v == raft_leader(s->raft).v;
}

struct log_index shard_awaited_snapshot_index(const struct shard *s)
{
    /* Keep asking during a transfer, because the sender may fail before its end. A leader
     * that is already sending ignores the request. */
    const bool has_arrived = s->snapshot.install.active && s->snapshot.install.is_complete;

    return awaits_snapshot(s) && !has_arrived ? s->applied : (struct log_index){0};
}

void shard_send_snapshot(struct shard *s, struct server_id to, struct log_index index,
                         struct instant now)
{
    struct raft_peer_status peer;

    s->now = now;
    if (s->leader_term.v == 0 || shard_integrity(s) != INTEGRITY_HEALTHY) return;
    if (!raft_find_peer_status(s->raft, to, &peer)) return;
    /* Recount the shard's data size. The follower under repair may once have been the leader, and
     * computed the stored size from its wrong data. */
    if (s->evict.state != NULL && get_or_create_repair(s)->recounted_for.v < index.v) {
        s->repair->recounted_for = index;
        size_item_restart_count(s);
    }
    if (store_checkpoint_base(s->store).index.v >= index.v)
        transfer_start_sending(s, to);
    else
        s->checkpoint.is_wanted = true;
}

bool repair_accepts_snapshot(const struct shard *s, const struct raft_msg *m)
{
    return awaits_snapshot(s) && m->from.v == s->repair->source.v &&
           m->term.v == raft_term(s->raft).v && m->index.v >= s->applied.v &&
           !shard_raft_status(s).is_diverged;
}

void repair_on_snapshot_installed(struct shard *s)
{
    raft_set_digest_result(s->raft, RAFT_DIGEST_NONE);
    /* Forget any partly applied entry. It was applied to the old data, and may have to be applied
     * again from its start after the snapshot. */
    s->apply.partial_entry = (struct shard_partial_entry){0};
    s->is_withheld = false;
    if (s->repair != NULL) *s->repair = (struct shard_repair){0};
}

struct log_index repair_apply_limit(const struct shard *s, struct log_index commit)
{
    const struct shard_repair *r = s->repair;

    if (LIKELY(r == NULL)) return commit;
    if (awaits_snapshot(s)) return s->applied;
    if (r->step != STEP_APPLYING || IS_MUTANT(s->config.mutant, digest_late)) return commit;
    return r->index.v < commit.v ? r->index : commit;
}

/* ---- the digest ---- */

void shard_start_digest_at(struct shard *s, struct log_index index)
{
    struct shard_repair *r = get_or_create_repair(s);
    const bool is_past = index.v < s->applied.v + shard_has_partial_entry(s);

    r->index = index;
    r->step = index.v == 0 || is_past ? STEP_NONE : STEP_APPLYING;
}

enum integrity_progress shard_digest_progress(const struct shard *s, uint64_t *hash)
{
    if (s->repair == NULL || s->repair->step == STEP_NONE) return DIGEST_MISSED;
    *hash = s->repair->hash;
    return s->repair->step == STEP_DONE ? DIGEST_KNOWN : DIGEST_PENDING;
}

void shard_confirm_digest(struct shard *s)
{
    if (store_confirm_digest(s->store, s->repair->index)) s->checkpoint.is_wanted = true;
}

bool repair_delays_checkpoint(const struct shard *s)
{
    return s->repair != NULL && s->repair->step == STEP_APPLYING && s->leader_term.v != 0 &&
           !store_has_frozen_memtable(s->store);
}

static void freeze_at_index(struct shard *s, struct shard_repair *r)
{
    if (s->applied.v < r->index.v || shard_has_partial_entry(s) ||
        store_has_frozen_memtable(s->store))
        return;
    checkpoint_freeze_memtable(s);
    r->index = s->applied;
    r->step = STEP_CHECKPOINTING;
}

static void start_hashing(struct shard *s, struct shard_repair *r, struct shard_out *out)
{
    if (s->storage.job != NULL || store_has_frozen_memtable(s->store)) return;
    out->job = s->storage.job = store_digest_job(s->store, NULL, false);
    r->step = s->storage.job == NULL ? STEP_NONE : STEP_HASHING;
    if (s->storage.job != NULL) s->storage.job_kind = SHARD_JOB_DIGEST;
}

static void collect_digest(struct shard *s, struct shard_repair *r)
{
    struct store_digest digest;

    if (s->storage.job_kind == SHARD_JOB_DIGEST) return;
    const bool has_result = store_digest_result(s->store, &digest);
    r->step = has_result && digest.index.v == r->index.v ? STEP_DONE : STEP_NONE;
    r->hash = digest.hash;
}

void repair_on_iteration(struct shard *s, struct shard_out *out)
{
    struct shard_repair *r = s->repair;

    if (LIKELY(r == NULL) || r->step == STEP_NONE || r->step == STEP_DONE) return;
    /* Abandon the digest if records are corrupt. A replica that only seems to lack records still
     * computes it, because its key count may be what is wrong. */
    const struct store_corruption c = store_corruption_status(s->store);
    if (s->snapshot.install.active || transfer_is_awaited(s) || s->storage.disk_full ||
        c.count > 0 || c.is_halted)
        r->step = STEP_NONE;
    else if (r->step == STEP_APPLYING)
        freeze_at_index(s, r);
    else if (r->step == STEP_CHECKPOINTING)
        start_hashing(s, r, out);
    else
        collect_digest(s, r);
}
