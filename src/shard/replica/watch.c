/* SPDX-License-Identifier: Apache-2.0 */
/* Executes WATCH on the leader, and decides whether a key has changed since it was watched. */
#include "base/minmax.h"
#include "shard/replica/absent_keys.h"
#include "shard/replica/corruption.h"
#include "shard/replica/shard_internal.h"

enum {
    /* Interval at which the leader samples its applied index, so that shard_key_unchanged_ns()
     * can tell how long a key has been unchanged. Most cross-shard reads take less time
     * than this. */
    UNCHANGED_MS = 20,
};

/* Returns whether a failover has discarded the log entry that the client's WATCH saw.
 * EXEC detects changes by comparing log indexes, and after such a failover the same index
 * may name a different change. */
static bool is_watch_position_lost(const struct shard *s, const struct shard_request *q)
{
    return q->n_watches > 0 && shard_check_position(s, &q->position) == POSITION_LOST;
}

bool watch_keys_are_unchanged(struct shard *s, const struct shard_request *q)
{
    if (is_watch_position_lost(s, q)) return false;
    for (uint32_t i = 0; i < q->n_watches; i++) {
        const struct shard_watch *w = &q->watches[i];
        const uint64_t change = evaluation_key_change_index(s, w->key, q->now).v;
        const bool is_unchanged = change == 0 && (w->change.v & SHARD_CHANGE_ABSENT) != 0
                                      ? absent_keys_is_unchanged(s, w, q->now)
                                      : change == w->change.v;
        if (!is_unchanged) return false;
    }
    return true;
}

/* Makes a reply about watched keys wait for the whole log, including uncommitted entries,
 * and advances the client's position that far. A follower that serves the client's next
 * reads (READ any) must first catch up to that position. Otherwise the client could read
 * an older value than the one that EXEC later finds unchanged. */
static void wait_for_entire_log(const struct shard *s, struct shard_reply_condition *condition)
{
    const uint64_t last = s->next_entry.index.v - 1;

    if (condition->index.v < last) condition->index.v = last;
    condition->reply_index = condition->index;
}

void watch_set_condition(const struct shard *s, const struct shard_request *q,
                         struct shard_reply_condition *condition)
{
    wait_for_entire_log(s, condition);
    if (is_watch_position_lost(s, q)) condition->reply_index.v = 0;
}

/* Refuses WATCH if a watched key has expired and the key's removal cannot be logged now.
 * Without a logged removal, a new leader whose clock is behind ours would return the
 * expired value again, and EXEC would not notice a change. */
static enum shard_refusal check_expired_keys(struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = shard_check_can_write(s, q);

    for (uint32_t i = 0; refusal != SHARD_ACCEPTED && i < q->n_watches; i++)
        if (evaluation_is_key_expired(s, q->watches[i].key, q->now)) return refusal;
    return SHARD_ACCEPTED;
}

uint64_t shard_key_unchanged_ns(const struct shard *s, struct log_index *change)
{
    const struct log_index last = change->v != 0 ? *change : s->absent.last_delete_index;

    if (change->v == 0) change->v = SHARD_CHANGE_ABSENT | s->absent.last_delete_index.v;
    for (int i = 0; i < 2; i++)
        if (last.v <= s->unchanged_samples[i].applied.v)
            return s->now.ns - s->unchanged_samples[i].at.ns;
    return 0;
}

/* Appends each watched key's change index to `out`. For a cross-shard read, `unchanged_ns` is
 * lowered to the time for which all keys have been unchanged. For WATCH it is NULL. */
static enum shard_refusal put_change_indexes(struct shard *s, const struct shard_request *q,
                                             struct buf *out,
                                             struct shard_reply_condition *condition,
                                             uint64_t *unchanged_ns)
{
    /* In MODE paxos the indexes are local, so WATCH needs no messages to other acceptors. */
    const bool is_local = mode_has(s, CAPABILITY_SLOT_OWNERS);
    const bool removes_expired = !is_local && mode_has(s, CAPABILITY_LOGS_EXPIRY);
    const bool is_lost = !is_local && is_watch_position_lost(s, q);

    if (!is_local && !raft_may_confirm_reads(s->raft)) return SHARD_BUSY;
    const enum shard_refusal refusal = removes_expired ? check_expired_keys(s, q) : SHARD_ACCEPTED;
    if (refusal != SHARD_ACCEPTED) return refusal;
    evaluation_begin_entry(s, q->now);
    for (uint32_t i = 0; i < q->n_watches; i++) {
        const struct bytes key = q->watches[i].key;

        if (removes_expired && !s->evict.options.is_mirror)
            (void)command_delete_if_expired(&s->view, key, q->now);
        struct log_index change = is_lost ? (struct log_index){SHARD_CHANGE_NEVER}
                                          : evaluation_key_change_index(s, key, q->now);
        if (unchanged_ns != NULL)
            *unchanged_ns = min_u64(*unchanged_ns, shard_key_unchanged_ns(s, &change));
        else if (change.v == 0)
            change = absent_keys_watch(s, key);
        buf_put_u64(out, change.v);
    }
    const bool waits = corruption_delays_request(s);
    *condition = (struct shard_reply_condition){0};
    if (!is_local) {
        evaluation_end_entry(s, READ_LINEARIZABLE, condition);
        watch_set_condition(s, q, condition);
    }
    return waits ? SHARD_BUSY : SHARD_ACCEPTED;
}

static enum shard_refusal run_watch(struct shard *s, const struct shard_request *q,
                                    struct reply *reply, struct shard_reply_condition *condition,
                                    bool may_write_now)
{
    const size_t start = reply->out->len;
    const enum shard_refusal refusal = put_change_indexes(s, q, reply->out, condition, NULL);

    (void)may_write_now;
    if (refusal != SHARD_ACCEPTED) reply->out->len = start;
    return refusal;
}

enum shard_refusal shard_watch(struct shard *s, const struct shard_request *q, struct buf *changes,
                               struct shard_reply_condition *condition)
{
    struct reply reply = {changes, 2};

    if (shard_awaits_retry(s, q->ticket)) return steps_complete(s, q, &reply, condition);
    const enum shard_refusal refusal = shard_check_can_run(s, q);
    if (refusal != SHARD_ACCEPTED) return refusal;
    return watch_run_request(s, q, &reply, condition, shard_check_can_write(s, q) == SHARD_ACCEPTED,
                             run_watch);
}

/* The commands read the same state as the loop over the keys did, so their reply condition covers
 * the change indexes too. */
enum shard_refusal watch_run_txn_read(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition,
                                      bool may_write_now)
{
    const size_t start = reply->out->len;
    struct shard_request commands = *q;
    uint64_t unchanged_ns = UINT64_MAX;

    if (is_watch_position_lost(s, q)) return SHARD_POSITION_LOST;
    commands.n_watches = 0;
    buf_put_u64(reply->out, 0);
    enum shard_refusal refusal = put_change_indexes(s, q, reply->out, condition, &unchanged_ns);
    store_u64le(reply->out->at + start, unchanged_ns);
    if (refusal == SHARD_ACCEPTED)
        refusal = evaluation_run_admitted(s, &commands, reply, condition, may_write_now);
    if (refusal != SHARD_ACCEPTED) reply->out->len = start;
    return refusal;
}

enum shard_refusal watch_run_request(struct shard *s, const struct shard_request *q,
                                     struct reply *reply, struct shard_reply_condition *condition,
                                     bool may_write_now, steps_fn *evaluate)
{
    if (steps_are_advised(s, q, (uint64_t)q->n_watches * WORK_KEY))
        return steps_start(s, q, reply, condition, may_write_now, evaluate);
    return steps_run(s, q, reply, condition, may_write_now, evaluate);
}

void evaluation_sample_applied(struct shard *s, struct log_index applied)
{
    if (s->leader_term.v == 0 ||
        s->now.ns < s->unchanged_samples[1].at.ns + UNCHANGED_MS * NS_PER_MS)
        return;
    s->unchanged_samples[0] = s->unchanged_samples[1];
    s->unchanged_samples[1] = (struct unchanged_sample){s->now, applied};
}
