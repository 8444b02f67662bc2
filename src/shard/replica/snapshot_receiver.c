/* SPDX-License-Identifier: Apache-2.0 */
/* The follower's side of a differential snapshot. See snapshot.h. The follower turns the
 * session's records into an ordinary snapshot stream, which the store validates and
 * installs atomically. */
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"
#include "shard/replica/snapshot.h"

enum {
    BACKLOG_BYTES = 1 << 20,
    /* A record has at most a piece of a value, a key and their metadata. */
    RECORD_BYTES_MAX = 2 * STORE_PIECE_BYTES + KEY_MAX,
    /* Before a differential snapshot, the follower applies its log and writes a checkpoint. It
     * gives up waiting for that after this time without progress. */
    PREPARE_WAIT_MS = 500,
};

struct snapshot_receiver {
    struct raft_msg offer; /* The latest offer, without its data. */
    /* While the old data is prepared: the applied index at the last offer, whether a
     * checkpoint was requested, and the time at which to stop waiting. */
    struct log_index applied;
    bool has_requested;
    struct instant waits_until;
    /* The records that were passed to the install, and the last one's checksum. */
    uint64_t n_records, last_checksum;
    /* The session, or NULL before the offer is accepted and after a timeout. */
    struct catch_up *catch_up;
    uint64_t seed, n_omitted;
    struct store_snapshot *old[2];
    struct buf outbox;
};

static void end_session(struct snapshot_receiver *r)
{
    catch_up_free(r->catch_up);
    r->catch_up = NULL;
    for (uint32_t i = 0; i < 2; i++) {
        if (r->old[i] != NULL) store_snapshot_close(r->old[i]);
        r->old[i] = NULL;
    }
}

void snapshot_receiver_free(struct shard *s)
{
    if (s->snapshot.receiver == NULL) return;
    end_session(s->snapshot.receiver);
    buf_free(&s->snapshot.receiver->outbox);
    mem_free(s->config.mem, s->snapshot.receiver, sizeof *s->snapshot.receiver);
    s->snapshot.receiver = NULL;
}

void snapshot_receiver_report_result(struct shard *s, bool is_valid)
{
    if (s->snapshot.receiver != NULL && s->snapshot.receiver->catch_up != NULL)
        catch_up_report_result(s->snapshot.receiver->catch_up, is_valid);
}

static struct raft_msg make_reply(struct shard *s, const struct raft_msg *m, uint8_t flags)
{
    const struct store_base base = {.index = m->index, .term = m->log_term};
    struct raft_msg reply = transfer_make_reply(s, m->from, &base, flags);

    reply.last = m->last;
    return reply;
}

static void send_reply(struct shard *s, const struct raft_msg *m, uint8_t flags)
{
    const struct raft_msg message = make_reply(s, m, flags);

    shard_queue_message(s, &message);
}

static bool is_same_leader(const struct snapshot_receiver *r, const struct raft_msg *m)
{
    return r != NULL && r->offer.from.v == m->from.v && r->offer.term.v == m->term.v;
}

static bool is_same_attempt(const struct snapshot_receiver *r, const struct raft_msg *m)
{
    return is_same_leader(r, m) && r->offer.last.v == m->last.v && r->offer.index.v == m->index.v;
}

/* Starts the session. The install is active, so no checkpoint changes the old data. */
static void begin_session(struct shard *s, struct snapshot_receiver *r)
{
    for (uint32_t i = 0; i < 2 && !s->snapshot.wants_full; i++)
        r->old[i] = store_snapshot_open_lenient(s->store);
    if (r->old[0] == NULL || r->old[1] == NULL) end_session(r);
    r->seed = prng_next(&s->prng) ^ s->now.ns;
    r->n_omitted = r->n_records;
    r->catch_up = catch_up_new(
        s, &(struct catch_up_config){
               .peer = r->offer.from,
               .seed = r->seed,
               .old = {snapshot_record_source(r->old[0]), snapshot_record_source(r->old[1])},
               .record_bytes_max = RECORD_BYTES_MAX,
           });
}

static void save_offer(struct shard *s, const struct raft_msg *m)
{
    if (s->snapshot.receiver == NULL) {
        s->snapshot.receiver = mem_alloc_zeroed(s->config.mem, sizeof *s->snapshot.receiver);
        s->snapshot.receiver->outbox = buf_new(s->config.mem);
    }
    struct snapshot_receiver *r = s->snapshot.receiver;
    end_session(r);
    r->offer = *m;
    r->offer.data = (struct bytes){NULL, 0};
    r->applied = s->applied;
    r->has_requested = false;
    r->waits_until.ns = s->now.ns + PREPARE_WAIT_MS * NS_PER_MS;
}

/* Returns whether the old data is ready. Only data in a checkpoint can be reused. So the
 * follower first applies its committed entries, which takes a while after a restart, and
 * then writes a checkpoint. */
static bool prepare_old_data(struct shard *s, struct snapshot_receiver *r)
{
    const struct log_index applicable = repair_apply_limit(s, shard_raft_status(s).commit);

    if (s->applied.v != r->applied.v || s->storage.job_kind == SHARD_JOB_CHECKPOINT)
        r->waits_until.ns = s->now.ns + PREPARE_WAIT_MS * NS_PER_MS;
    r->applied = s->applied;
    if (s->snapshot.wants_full || s->storage.disk_full || s->now.ns >= r->waits_until.ns)
        return s->storage.job == NULL;
    if (s->applied.v < applicable.v) return false;
    if (!r->has_requested && s->applied.v > 0 &&
        store_memtable_bytes(s->store) > s->config.snapshot_small_bytes)
        r->has_requested = s->checkpoint.is_wanted = true;
    return s->storage.job == NULL &&
           !(r->has_requested && (s->checkpoint.is_wanted || store_has_frozen_memtable(s->store)));
}

static bool on_offer(struct shard *s, const struct raft_msg *m)
{
    struct snapshot_receiver *r = s->snapshot.receiver;

    if (is_same_leader(r, m) && m->last.v < r->offer.last.v) return true;
    const bool resumes = r != NULL && transfer_is_installing(s, m);
    if (s->snapshot.install.active && !resumes) {
        if (s->storage.job != NULL) {
            send_reply(s, m, 0);
            return true;
        }
        transfer_install_abort(s);
    }
    if (!is_same_attempt(s->snapshot.receiver, m)) save_offer(s, m);
    r = s->snapshot.receiver;
    if (r->catch_up != NULL) {
        catch_up_resend(r->catch_up);
        return true;
    }
    if (!resumes && !prepare_old_data(s, r)) {
        send_reply(s, m, 0);
        return true;
    }
    struct bytes rest;
    if (!resumes && !transfer_install_begin(s, m, &rest)) return false;
    begin_session(s, r);
    return true;
}

bool snapshot_receiver_on_message(struct shard *s, const struct raft_msg *m)
{
    struct snapshot_receiver *r = s->snapshot.receiver;

    if (m->flags & RAFT_OFFERS_DIFFERENTIAL) return on_offer(s, m);
    if (is_same_attempt(r, m) && r->catch_up != NULL && r->seed == m->commit.v)
        return catch_up_receive(r->catch_up, m->data);
    send_reply(s, m, RAFT_REJECT);
    return true;
}

static bool has_backlog_space(const struct shard *s)
{
    return s->snapshot.install.backlog.len < BACKLOG_BYTES;
}

/* Returns whether the session's data has turned out to be invalid or incomplete. */
static bool is_session_invalid(const struct shard *s, enum catch_up_state state)
{
    if (state == CATCH_UP_COMPLETE)
        return s->snapshot.install.backlog.len == 0 && !s->snapshot.install.is_complete;
    return state == CATCH_UP_INVALID;
}

void snapshot_receiver_step(struct shard *s)
{
    struct snapshot_receiver *r = s->snapshot.receiver;
    struct bytes record;

    if (r == NULL || r->catch_up == NULL) return;
    catch_up_scan_within_budget(r->catch_up);
    for (; has_backlog_space(s) && catch_up_take_record(r->catch_up, &record); r->n_records++)
        store_snapshot_append_record(&s->snapshot.install.backlog, record, &r->last_checksum);
}

void snapshot_receiver_send(struct shard *s)
{
    struct snapshot_receiver *r = s->snapshot.receiver;

    if (r == NULL || r->catch_up == NULL) return;
    const enum catch_up_state state = catch_up_state(r->catch_up);
    if (state == CATCH_UP_TIMED_OUT) {
        end_session(r); /* The install stays active, so the next attempt can resume. */
    } else if (!is_session_invalid(s, state)) {
        struct raft_msg m = make_reply(s, &r->offer, 0);
        m.commit.v = r->seed;
        m.offset = r->n_omitted;
        snapshot_queue_messages(s, r->catch_up, m, &r->outbox);
    } else if (s->storage.job == NULL) {
        catch_up_report_result(r->catch_up, false);
        send_reply(s, &r->offer, RAFT_REJECT);
        transfer_install_abort(s);
    }
}

struct instant snapshot_receiver_wake_time(const struct shard *s)
{
    const struct catch_up *c = s->snapshot.receiver != NULL ? s->snapshot.receiver->catch_up : NULL;

    if (c == NULL) return (struct instant){0};
    if (catch_up_can_scan(c) || (has_backlog_space(s) && catch_up_has_record(c))) return s->now;
    /* No timer is needed, because the end of the storage job wakes the shard. */
    if (s->storage.job != NULL && catch_up_state(c) != CATCH_UP_RUNNING) return (struct instant){0};
    return is_session_invalid(s, catch_up_state(c)) ? s->now : catch_up_wake_time(c);
}
