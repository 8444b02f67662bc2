/* SPDX-License-Identifier: Apache-2.0 */
/* Functions that the files of this folder share, by the file that has them. */
#pragma once

#include "shard/shard_state.h"
#include "shard/txn/txn.h"

/* close.c */
void close_rebuild(struct shard *s);                      /* the state was replaced */
void close_note(struct shard *s, const struct effect *e); /* staged or applied */
bool close_is_sound(const struct shard *s);               /* S5 */
bool close_refuses(struct shard *s, const struct shard_request *q);
bool close_refuses_key(struct shard *s, struct bytes key, bool writes);

/* txn.c */
void txn_free(struct shard *s);
void txn_rebuild(struct shard *s); /* the state was replaced */
void txn_note(
    struct shard *s, struct log_index index, const struct effect *e,
    bool inherited); /* staged, or applied: then another leader had it prepared */
void txn_term_ends(struct shard *s); /* of this leader */
/* Those that wait for claims and may go, or all, are to be tried. */
void txn_wake(struct shard *s, bool all);
/* A key of it is claimed in a way that this request can't share. */
bool txn_is_behind(struct shard *s, const struct shard_request *q);
static inline bool txn_makes_wait(struct shard *s, const struct shard_request *q)
{
    return (q->claims || s->claims != NULL) && txn_is_behind(s, q);
}
/* The same of a key that its script comes upon, and that it does not name. */
bool txn_meets(struct shard *s, struct bytes key, bool writes);
/* Like txn_meets(), for a script that lists keys: it waits while any key is claimed for writing. */
bool txn_meets_any_write(struct shard *s);
/* This entry of the log has the effects of a transaction that is committed, whether it is itself or not:
 * without it the next leader has PREPARED, and comes to the same. */
bool txn_has_decided(const struct shard *s, struct log_index index);
bool txn_has_claimed(const struct shard *s, struct bytes key);

/* notifications.c */
static inline void notifications_begin(struct shard *s) /* of an evaluation, or anew */
{
    struct notifications *n = s->config.notifications;

    s->events = n != NULL && n->events.flags != 0 ? &n->events : NULL;
    if (UNLIKELY(s->events != NULL)) s->events->out.len = 0;
}
/* The events so far wait: for the entry at hand, or only for those before them. */
void notifications_hold(struct shard *s, bool wrote);
void notifications_site_expired(struct shard *s,
                                struct bytes key); /* and is forgotten now */
static inline bool notifications_is_tracked(const struct shard *s)
{
    return UNLIKELY(s->config.notifications != NULL && s->config.notifications->tracked);
}
/* While it is: an effect goes to the store; a key with a deadline was found. */
void notifications_note(struct shard *s, const struct effect *e);
void notifications_read(struct shard *s, struct bytes key, int64_t deadline_ms);

/* backup_hold.c */
void hold_end(struct shard *s);
bool hold_is_due(const struct shard *s); /* the table is to be frozen for it */
void hold_copy(struct shard *s);         /* a checkpoint has been made */

/* checkpoint.c */
void checkpoint_on_idle(struct shard *s); /* it is silent */
void checkpoint_on_iteration(struct shard *s, const struct wal *wal,
                             struct shard_out *out);
void checkpoint_done(struct shard *s, int error);
struct log_index log_floor(const struct shard *s); /* what lies before it may go */

/* transfer.c: snapshots to and from other replicas */
void transfer_wanted(struct shard *s, struct server_id to);
void transfer_ready(struct shard *s); /* a checkpoint has been made */
void transfer_reply(struct shard *s, const struct raft_msg *m);
void transfer_peer_lost(struct shard *s, struct server_id peer);
void transfer_on_iteration(struct shard *s); /* pieces that may leave, as messages */
void transfer_receive(struct shard *s, const struct raft_msg *m);
void transfer_install_on_iteration(struct shard *s, struct shard_out *out);
void transfer_install_done(struct shard *s, int error);
/* The log brought more than what applies before the snapshot that was arriving: without it. */
void transfer_overtaken(struct shard *s, struct log_index commit);
void transfer_end_all(struct shard *s);
struct instant transfer_wake(const struct shard *s);

/* listing.c: may_list() of the shard's view. */
enum error_code listing_check(void *ctx, const struct bytes *glob,
                              struct key_place *begin, struct key_place *end);

/* command_view.c */
void evaluation_open(struct shard *s); /* as a part of a new replica */
void evaluation_refresh_view(struct shard *s);
void shard_emit(struct shard *s, const struct effect *e);
/* The entry that changed the key last, as watches are told by; 0: there is none. */
struct log_index evaluation_change(struct shard *s, struct bytes key, struct wall now);
/* The answer tells of this item, or that there is none: it waits until that is durable. */
void evaluation_saw(struct shard *s, bool found, const struct item *item);
/* `e` goes into the entry, and `staged` is what it does here. */
void shard_put(struct shard *s, const struct effect *e, const struct effect *staged);
void shard_log(struct shard *s,
               const struct effect *e); /* the caller stages its outcome */

/* evaluate.c */
/* Returns whether the request has a script that must wait for the next event loop iteration. */
bool evaluation_must_yield(const struct shard *s, const struct shard_request *q);
/* False: nothing was done, and the answer says why. */
bool evaluation_run_commands(struct shard *s, const struct shard_request *q,
                             struct reply *reply, bool may_write_now);
/* An entry is made between these two, and one more effect of it is emitted. */
void evaluation_begin(struct shard *s, struct wall now);
/* Proposes what was emitted, and says what the answer must wait for. */
void evaluation_end(struct shard *s, enum policy_read read,
                    struct shard_reply_condition *condition);
/* Refusals that are known before anything is done for the request. */
MUST_USE enum shard_refusal evaluation_may_run(struct shard *s,
                                               const struct shard_request *q);
/* Evaluates it, and takes all that it did back but for the replies; `effects` are what an entry of it
 * would hold. */
enum txn_vote evaluation_try(struct shard *s, const struct shard_request *q,
                             struct reply *reply, struct buf *effects);
/* Notes how far the log was applied before this turn: shard_unchanged(). */
void evaluation_mark(struct shard *s, struct log_index applied);
/* Whether the key has a deadline, and that is over. */
bool evaluation_is_past(struct shard *s, struct bytes key, struct wall now);
enum { SHARED_BYTES = 16 << 10 }; /* an entry that has so much gets no further requests */
/* Where a turn takes only so many entries: as how many this one counts, which requests may have shared. */
static inline uint32_t entry_weight(struct bytes payload)
{
    enum { REQUEST_BYTES = 256 };

    return 1 + (uint32_t)(payload.len < SHARED_BYTES ? payload.len : SHARED_BYTES) /
                   REQUEST_BYTES;
}
/* Proposes an entry that was left open; so does the next evaluation_begin(). */
void evaluation_close(struct shard *s);

/* Evaluates the commands, if watches and fences hold.  False: they don't, or a script was stopped. */
bool evaluation_run(struct shard *s, const struct shard_request *q, struct reply *reply,
                    bool may_write_now);

/* The same for a request with an id that is new: what it does is remembered. */
bool evaluation_dedup(struct shard *s, const struct shard_request *q,
                      struct reply *reply);

/* acceptor.c, acceptor_log.c: only where s->acceptor is there */
void acceptor_free(struct shard *s); /* or is not */
void acceptor_new(struct shard *s);
/* By what a checkpoint keeps beside the state.  False: that is of another kind of shard. */
bool acceptor_open(struct shard *s, struct cursor saved);
void acceptor_save(const struct shard *s, struct buf *out);
void acceptor_peer(struct shard *s, struct server_id peer, bool lost, bool up);
void acceptor_begin(struct shard *s);
bool acceptor_has(const struct shard *s, struct bytes key); /* in the bucket at hand */
void acceptor_emit(struct shard *s, const struct effect *e);
void acceptor_saw(struct shard *s, struct bytes key, bool found, const struct item *item);
/* Records that the request has walked from `from` to `to`, or to the end if `to` is NULL. */
void acceptor_walked(struct shard *s, struct key_place from, const struct key_place *to);
/* Returns the position of a write from its gate's `saw`, which is its bucket plus 1. */
struct shard_position acceptor_position(const struct shard *s, struct log_index saw);
void acceptor_logged(struct shard *s, struct log_index at, struct bytes payload,
                     struct block *block);
void acceptor_replay(struct shard *s, const struct raft_entry *entry);
enum shard_refusal acceptor_run(struct shard *s, const struct shard_request *q,
                                struct reply *reply,
                                struct shard_reply_condition *condition);
enum shard_refusal acceptor_watch(struct shard *s, const struct shard_request *q,
                                  struct log_index *changes,
                                  struct shard_reply_condition *condition);
enum shard_condition_state acceptor_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
bool acceptor_expire(struct shard *s, struct wall now);
bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_room);
void acceptor_on_iteration(struct shard *s, struct shard_out *out);

/* site.c, site_write.c: only where s->site is there */
MUST_USE bool site_open(struct shard *s, struct cursor saved, struct log_index base);
void site_free(struct shard *s); /* or is not */
void site_save(struct shard *s, struct buf *out);
void site_begin(struct shard *s, struct wall now); /* of an entry */
/* This entry is no write, and nobody else's matter. */
void site_stays_here(struct shard *s);
void site_emit(struct shard *s, const struct effect *e);
void site_count(struct shard *s, struct bytes payload); /* an entry is whole now */
void site_logged(struct shard *s, struct log_index at);
void site_note_writer(struct shard *s, const struct raft_entry *entry);
void site_replay(struct shard *s, const struct raft_entry *entry);
void site_log_ends(struct shard *s); /* all of it is in the state, and it is to go */
void site_loaded(struct shard *s, const struct wal_read_done *done);
bool site_expire(struct shard *s, struct wall now);
struct log_index site_log_floor(const struct shard *s, struct log_index base);
struct log_index site_change(const struct shard *s, struct log_index change);
struct shard_position site_position(const struct shard *s);
enum shard_position_state site_position_state(const struct shard *s,
                                              const struct shard_position *p);
struct kv_job *site_digest(struct shard *s); /* NULL: not now */
void site_digest_done(struct shard *s);
uint32_t site_copies(const struct shard *s, const struct shard_position *p);
void site_peer(struct shard *s, struct server_id peer, bool lost, bool up);
void site_on_iteration(struct shard *s, struct shard_out *out);

/* site_cell.c: a key as a command sees it */
bool site_find(struct shard *s, struct bytes key, struct item *item);
void site_show(struct shard *s, struct bytes key, struct item *item);

/* dedup.c: requests with an id */
/* If it was carried out before, its answer is written again, or an error that says why not. */
bool dedup_repeat_reply(struct shard *s, const struct shard_request *q,
                        struct reply *reply);
bool dedup_has_space(const struct shard *s);
void dedup_record(struct shard *s, const struct shard_request *q, uint8_t resp,
                  struct bytes answer);
void dedup_age(struct shard *s, struct instant now);
void dedup_sweep(struct shard *s);

/* lock.c */
void lock_begin(struct shard *s); /* as a part of a new replica */
void lock_end(struct shard *s);   /* leadership is over */
void lock_free(struct shard *s);
/* At a leader, before the turn's entries leave: locks whose lease has ended are removed. */
void lock_on_iteration(struct shard *s);
struct instant lock_wake(struct shard *s);
bool lock_is_sound(const struct shard *s);             /* S6 */
void shard_note_freed(struct shard *s, uint64_t what); /* by shard_freed() */
/* Whether others have what the request wants, and it is to wait: SHARD_PARKED. */
bool lock_parks(struct shard *s, const struct shard_request *q);
/* The request was taken back: what it released is held again. */
void lock_undone(struct shard *s, const struct shard_request *q);
/* Why the request may not be carried out, by the FENCEs in it; ERROR_NONE: it may. */
enum error_code lock_fences(struct shard *s, const struct shard_request *q);
void lock_run(void *ctx,
              const struct command_call *call); /* view.lock, of a struct shard */
/* Emits the remaining time of at most `most` locks from the position (`place`, `skip`) on, and advances
 * the position.  Returns false after the last lock. */
bool lock_emit_remaining(struct shard *s, struct key_place *place, uint32_t *skip,
                         uint32_t most);

/* lock_carry.c */
/* Returns true if a transfer to `to` must wait for the locks' remaining times to be logged.  The transfer
 * then starts by itself. */
bool lock_carry_delays_transfer(struct shard *s, struct server_id to);
/* Returns true if the membership `next` removes this leader and must wait for the same reason.  The caller
 * requests the change again later. */
bool lock_carry_delays_change(struct shard *s, const struct raft_config *next);
/* Logs the next batch of remaining times.  It is called before Raft's output is collected. */
void lock_carry_on_iteration(struct shard *s);
/* Returns when lock_carry_on_iteration() must run again; 0 if no pass is active. */
struct instant lock_carry_wake(const struct shard *s);

/* received.c */
void received_forget(struct shard *s); /* what is committed is shown, and no more */
void received_follow(struct shard *s); /* the same, if another leader was heard */
/* Whether it is staged, at a follower: its next entry, which is applied now. */
bool received_is_staged(struct shard *s, const struct raft_entry *entry);

/* shard.c */
void shard_queue_message(struct shard *s,
                         const struct raft_msg *m); /* one more message of this turn */
