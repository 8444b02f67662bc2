/* SPDX-License-Identifier: Apache-2.0 */
/* Executes WATCH on the leader, and decides whether a key has changed since it was watched. */
#include "shard/absent_keys.h"
#include "shard/corruption.h"
#include "shard/shard_internal.h"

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
static enum shard_refusal check_watched_keys_expiry(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; mode_has(s, CAPABILITY_LOGS_EXPIRY) && i < q->n_watches; i++)
        if (evaluation_is_key_expired(s, q->watches[i].key, q->now))
            return shard_check_can_write(s, q);
    return SHARD_ACCEPTED;
}

enum shard_refusal shard_watch(struct shard *s, const struct shard_request *q,
                               struct log_index *changes, struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = shard_check_can_run(s, q);
    if (refusal != SHARD_ACCEPTED) return refusal;
    if (HAS_HOOK(s, watch)) return s->mode->hooks.watch(s, q, changes, condition);
    if (!raft_may_confirm_reads(s->raft)) return SHARD_BUSY;
    const enum shard_refusal expiry_refusal = check_watched_keys_expiry(s, q);
    if (expiry_refusal != SHARD_ACCEPTED) return expiry_refusal;
    evaluation_begin_entry(s, q->now);
    for (uint32_t i = 0;
         mode_has(s, CAPABILITY_LOGS_EXPIRY) && !s->evict.options.is_mirror && i < q->n_watches;
         i++)
        (void)command_delete_if_expired(&s->view, q->watches[i].key, q->now);
    const bool lost = is_watch_position_lost(s, q);
    for (uint32_t i = 0; i < q->n_watches; i++)
        changes[i] = lost ? (struct log_index){SHARD_CHANGE_NEVER}
                          : evaluation_key_change_index(s, q->watches[i].key, q->now);
    const bool waits = corruption_delays_request(s);
    evaluation_end_entry(s, READ_LINEARIZABLE, condition);
    watch_set_condition(s, q, condition);
    return waits ? SHARD_BUSY : SHARD_ACCEPTED;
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

void evaluation_sample_applied(struct shard *s, struct log_index applied)
{
    if (s->leader_term.v == 0 ||
        s->now.ns < s->unchanged_samples[1].at.ns + UNCHANGED_MS * NS_PER_MS)
        return;
    s->unchanged_samples[0] = s->unchanged_samples[1];
    s->unchanged_samples[1] = (struct unchanged_sample){s->now, applied};
}
