/* SPDX-License-Identifier: Apache-2.0 */
/* The internal state of the Paxos core, and the functions that its files share. Only
 * src/replication/paxos, its tests and the simulator's checkers may include this file.
 *
 * Each hash slot runs its own instance of Paxos. A round is a proposal number, and a ballot is a
 * round plus the number of a write in that round. The owner of a hash slot is the server that has
 * completed Phase 1 for the slot. paxos.h defines the other terms.
 *
 * These invariants hold between calls:
 *
 *   P1  A round is used only once. A new round is higher than every round promised on
 *       this server, and its first write is sent only after this server's own promise
 *       is durable.
 *   P2  The owner of a hash slot has the state that it last sent to the acceptors.
 *   P3  paxos_slot.durable is the hash slot's state after its last durable log entry.
 *   P4  An owner's pending writes are listed in the order of their ballot numbers.
 *   P5  A promise, acknowledgement or read confirmation is sent only when the state
 *       that it reports is durable.
 *
 * A set of members is stored as a bit mask, indexed by position in paxos.members. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "base/mutation.h"
#include "base/prng.h"
#include "base/stats/minute_counter.h"
#include "replication/paxos/paxos.h"

/* The message types. message.c describes their purpose and encoding. */
enum paxos_msg_kind {
    PAXOS_MSG_PREPARE = 1,
    PAXOS_MSG_PROMISE,
    PAXOS_MSG_REFUSED,
    PAXOS_MSG_FETCH,
    PAXOS_MSG_FETCHED,
    PAXOS_MSG_ACCEPT,
    PAXOS_MSG_ACCEPTED,
    PAXOS_MSG_BEHIND,
    PAXOS_MSG_FILL,
    PAXOS_MSG_READ,
    PAXOS_MSG_READ_REPLY,
    PAXOS_MSG_TURN_REQUEST,
    PAXOS_MSG_HOLDER,
    PAXOS_MSG_SURVEY,
    PAXOS_MSG_BALLOTS,
    PAXOS_MSG_QUEUED,
    PAXOS_MSG_RIVALS,
    PAXOS_MSG_LIST_CHANGES,
    PAXOS_MSG_CHANGES,
    PAXOS_MSG_LIST_HISTORY,
    PAXOS_MSG_HISTORY,
    PAXOS_MSG_END,
};

/* A reserved proposal number that no server uses. It marks a REFUSED message that is sent before a
 * negative READ_REPLY. */
enum { ROUND_OF_READ = 1 };

/* The acceptor state of one hash slot, apart from its keys. */
struct paxos_acceptor_state {
    uint64_t promised; /* The highest proposal number (round) promised. */
    struct ballot accepted;
    struct ballot deleted; /* The ballot of the last write that deleted a key. */
    /* The last ballot accepted with a lower proposal number (round) than that of
     * `accepted`. Not saved in checkpoints. */
    struct ballot previous;
};

enum proposer_phase {
    PROPOSER_AWAITING_TURN = 1, /* Waiting for this server's turn (round_robin.c). */
    PROPOSER_PREPARING,         /* Paxos Phase 1: waiting for a majority of promises. */
    /* Waiting for the highest accepted state to arrive from an acceptor. */
    PROPOSER_FETCHING,
    PROPOSER_OWNER,
    /* Waiting before a retry, after losing the hash slot to a server that is unreachable. */
    PROPOSER_BACKOFF,
};

/* Why this server acquires a hash slot, in increasing order of urgency. */
enum paxos_need {
    NEED_NONE = 0, /* No request is about to write to the slot. */
    NEED_SOON,     /* A queued request will write to the slot; see paxos_prefetch_slot(). */
    NEED_NOW,      /* A request waits for the slot; see paxos_try_acquire(). */
};

/* This server's proposer state for one hash slot. */
struct paxos_proposer {
    /* The timer for resending requests, releasing the hash slot and ending a backoff. */
    struct heap_node timer;
    struct paxos_slot *slot;
    enum proposer_phase phase;
    /* When this server completed Paxos Phase 1 and so became the hash slot's owner. */
    struct instant owned_since;
    /* The value of paxos.prefetch_until at the time `owned_since`. */
    struct instant prefetch_until;
    struct instant sent_at; /* When the last TURN_REQUEST was sent, or Phase 1 began. */
    uint64_t round;         /* Our proposal number; 0 until we have logged our promise. */
    /* The value of paxos.n_connections when Phase 1 began, or when the latest chosen write was
     * sent. No higher round had completed Phase 1 at that time. */
    uint64_t confirmed_connections;
    /* Bit masks of the members that may have pending writes (round_robin.c), and of those that
     * are known to have stopped writing. */
    uint32_t rivals, stopped;
    /* Bit mask of the members that have sent a promise for our proposal number,
     * `round`. */
    uint32_t promised;
    /* The highest accepted ballot that the members have reported in their promises. */
    struct ballot highest_ballot;
    /* The index in paxos.members of the member that reported `highest_ballot`. */
    uint32_t highest_member;
    /* Number of retries while acquiring the hash slot. Once this server owns the slot,
     * the number of resends of a write since the last acknowledgement. */
    uint32_t n_retries;
    uint32_t n_fetch_timeouts;
    uint32_t excluded; /* Bit mask of the members without which Phase 1 seeks a majority. */
    /* In PROPOSER_AWAITING_TURN: how often the server whose turn it is (the holder) has changed,
     * and how often this server has been redirected to another server since the last change. */
    uint32_t n_holder_changes, n_redirects;
    /* This server has made a write during its current turn as the hash slot's owner. */
    bool has_written;
    bool needs_read_repair; /* A read has found that the replicas differ, so a write must follow. */
    enum paxos_need need;
    /* Only background work (a sweep) wants the slot, so this server waits longer before it preempts
     * the owner. */
    bool is_for_sweep;
    /* The writes that a majority has not yet accepted, oldest first (P4 at the top of
     * this file). */
    struct paxos_ticket *writes, **writes_end;
    struct paxos_progress {
        /* Writes under our proposal number `round` are numbered from 1. This is the
         * number of the latest write that the member has acknowledged as durable. */
        uint64_t acked;
        /* The ballot.number of the last full copy of the hash slot (FILL) sent to the
         * member. */
        uint64_t filled;
        struct instant refill_at; /* The same FILL is not sent again before this time. */
    } progress[]; /* This proposer's progress with each member, indexed like paxos.members. */
};

/* The state of one hash slot. */
struct paxos_slot {
    uint32_t number;
    /* The number of consecutive times that this server lost the hash slot to another
     * server. The backoff time doubles with each loss. */
    uint32_t n_losses;
    bool has_proposed; /* This incarnation has run Phase 1 for the hash slot. */
    /* The server whose turn it is to own the hash slot (round_robin.c). 0 means the proposer of the
     * promised round. */
    struct server_id holder;
    uint32_t waiting; /* Bit mask of the members that wait for their turn to own the hash slot. */
    /* Bit mask of the members that got this acceptor's promise after the accepted round, and were
     * then preempted by a higher round. */
    uint32_t preempted;
    /* The hash slot does not count as idle before this time, because another server has used it
     * recently. */
    struct instant active_until;
    /* The highest proposal number in another server's message. Our next Phase 1 uses a
     * higher number. */
    uint64_t highest_seen_round;
    struct ballot refused; /* The highest ballot of any write that this acceptor has refused. */
    /* This server's writes whose outcome is unknown because it lost the hash slot (in_doubt.c), or
     * NULL. */
    struct paxos_in_doubt *in_doubt;
    /* The acceptor state after the hash slot's latest log entry, which may not be on disk
     * yet. */
    struct paxos_acceptor_state latest;
    /* The acceptor state after the hash slot's latest durable log entry (P3 at the top of
     * this file). */
    struct paxos_acceptor_state durable;
    struct log_index index; /* The log index of the hash slot's latest entry. */
    /* The log index of the last change to the accepted state, and the hash slots that come before
     * and after this one in the order of that index (history.c). */
    struct log_index changed_at;
    struct paxos_slot *older, *newer;
    /* The last state that came from a copy or a checkpoint. This acceptor has had every later state
     * that its accepted state builds on. */
    struct ballot copied;
    /* The proposer state, or NULL unless this server is acquiring the hash slot, owns the
     * slot, or is backing off. */
    struct paxos_proposer *proposer;
};

/* A read or write that waits for a majority. */
struct paxos_ticket {
    uint64_t id;
    enum paxos_outcome outcome;
    /* True if the caller holds two references to this request; see paxos_ticket_share(). */
    bool is_shared;
    /* True if the caller has released all references. The core then frees this struct as
     * soon as the request has an outcome. */
    bool is_released;
    /* Used for a write: its ballot.number, and the next pending write to the same hash
     * slot. */
    uint64_t number;
    struct paxos_ticket *next;
    uint64_t n_connections; /* The value of paxos.n_connections when the write was sent. */
    /* The request reads named keys (`is_read`) or a range of hash slots (`is_survey`). */
    bool is_read, is_survey;
    bool is_resync; /* The survey serves no request, and so is not counted. */
    /* Bit masks of the members that confirmed this server's local read (`agree`), and of
     * those that declined to confirm it (`differ`). */
    uint32_t agree, differ;
    struct log_index read_index;
    struct instant deadline;
    struct paxos_ticket *prev_read, *next_read;
};

/* A log entry that is not durable yet, with the resulting acceptor state. */
struct paxos_unsynced_entry {
    struct log_index index;
    struct paxos_slot *slot;
    struct paxos_acceptor_state acceptor;
};

/* A decoded or outgoing message. message.c lists the fields that each kind uses. */
struct paxos_message {
    enum paxos_msg_kind kind;
    uint32_t from; /* The sender's position in paxos.members. */
    uint64_t epoch;
    uint32_t slot;
    /* A proposal number (round). Other message kinds reuse the field: READ, READ_REPLY, SURVEY and
     * BALLOTS for the request (ticket) id, and HOLDER for a server id. */
    uint64_t round;
    /* In REFUSED, the promised proposal number (round). In READ, the round of the
     * reader's accepted state. In SURVEY and BALLOTS, the last hash slot of the range. */
    uint64_t promised;
    struct ballot ballot, deleted;
    /* In READ_REPLY, the versions match. In BALLOTS, the request's epoch is on disk. */
    uint8_t agrees;
    struct bytes body;
    struct block *block; /* The reference-counted buffer that contains `body`, or NULL. */
    bool was_postponed;  /* The message has already waited in the backlog. */
    uint8_t n_loads;     /* How often the message has waited for the disk. */
};

/* A received message that waits for a later event loop iteration. */
struct paxos_postponed {
    struct paxos_postponed *next;
    struct server_id from;
    uint64_t load_id; /* The result of paxos_log.start_loading(), or 0. */
    struct paxos_message message;
    uint8_t body[];
};

/* An acceptor's reply that is held back until the log is durable up to index `after`, so
 * that the state which the reply reports is on disk (P5 at the top of this file). */
struct paxos_pending_reply {
    struct log_index after;
    struct server_id to;
    struct paxos_message reply; /* The reply to send. Its `body` field is always empty. */
};

struct paxos_member {
    struct server_id id;
    bool is_connected;
    /* True if the member did not reply to a TURN_REQUEST or a PREPARE and has sent nothing since.
     * This server then acquires the member's hash slots without waiting. */
    bool is_unresponsive;
    uint64_t connection; /* The value of paxos.n_connections after the member last connected. */
    struct instant received_at; /* When the member's last message arrived. */
    /* The encoded messages that are queued for this member in the current event loop
     * iteration. */
    struct buf msg_buf;
    /* Number of bytes at the start of `msg_buf` that already belong to an outgoing batch in
     * paxos.msgs. */
    size_t batched_bytes;
};

enum { PAXOS_SURVEYS_MAX = 64 };

/* Records a completed catch-up: this server has every write to the hash slots `first` to
 * `last` that was acknowledged before `started`. */
struct paxos_catch_up {
    uint32_t first, last;
    uint64_t epoch;
    struct instant started;
};

struct slot_repair {
    uint32_t slot;
    /* The handle of the empty write that brings the hash slot up to date; 0 while the
     * slot is still being acquired. */
    uint64_t ticket;
};

/* The state of history.c. */
struct paxos_history {
    uint64_t log_id; /* This field and the next are the arguments of paxos_set_log(). */
    struct log_index base;
    struct paxos_slot *newest; /* The hash slot that has changed last, or NULL. */
    struct paxos_held_history *first_held, *last_held;
    size_t held_bytes;
    bool wants_catch_up;
};

struct paxos {
    struct paxos_config config;
    struct mem *mem;
    struct instant now;
    struct instant last_risk_of_miss; /* See paxos_last_risk_of_miss(). */
    struct prng prng;
    /* The timeouts of struct paxos_config, adapted to the round-trip time. */
    uint64_t resend_ns, backoff_ns;
    /* How long an owner may start writes although other servers wait for the slot. */
    uint64_t tenure_ns;
    /* Until this time, this server keeps hash slots for its queued requests even if other servers
     * want them (round_robin.c). */
    struct instant prefetch_until;
    uint32_t window; /* How many hash slots to acquire concurrently. */
    bool has_turns;  /* All members support taking turns (round_robin.c). */

    uint64_t epoch;        /* The highest member list version seen in a message or log entry. */
    uint64_t epoch_logged; /* The highest member list version in this server's log. */
    uint64_t epoch_known;  /* The version of the member list in `members`. */
    bool is_paused;        /* Writes are paused for a member list change. */
    struct paxos_member members[PAXOS_MEMBERS_MAX];
    /* `self` is this server's position in `members`, or n_members for a non-member. */
    uint32_t n_members, self;
    /* Bit masks over `members`. A quorum needs a majority of member_sets[0], the current member
     * list. During a membership change, a quorum also needs a majority of member_sets[1], the old
     * list; otherwise member_sets[1] is 0. */
    uint32_t member_sets[2];
    uint64_t n_connections; /* How often any member has connected. */
    struct paxos_fence fence;
    uint32_t fenced_members; /* On the fence's proposer: the members that have the fence. */

    struct hmap slots;
    struct heap timers;
    struct log_index last, durable;
    /* A ring buffer of the log entries that are not durable yet, oldest first. */
    struct paxos_unsynced_entry *unsynced;
    uint32_t unsynced_head, n_unsynced, unsynced_cap;
    struct paxos_pending_reply *pending_replies;
    uint32_t n_pending_replies, pending_replies_cap;

    /* Received messages that wait for a later event loop iteration (backlog.c). */
    struct paxos_backlog {
        struct paxos_postponed *first, *last;
        size_t bytes;
    } state_backlog, request_backlog;
    /* Received messages that wait for the disk, and the set of their hash slots (disk_wait.c). */
    struct paxos_backlog disk_queue;
    struct hmap loading_slots;

    struct hmap tickets;
    uint64_t last_ticket;
    struct paxos_ticket *reads, *last_read; /* The list of pending reads, oldest first. */

    struct paxos_in_doubt *in_doubt;
    struct paxos_survey *surveys;
    /* n_surveys is the number of range reads being confirmed, and n_surveyed is the total
     * number of hash slots in their ranges. */
    uint32_t n_surveys, n_surveyed;
    /* A ring buffer of the ranges of hash slots that this server most recently brought up
     * to date for a read such as KEYS. When that read is evaluated again, it need not
     * catch up a second time (survey.c). */
    struct paxos_catch_up catch_ups[PAXOS_SURVEYS_MAX];
    uint32_t n_catch_ups;
    struct paxos_comparison *comparisons;
    struct paxos_history history;

    struct paxos_batch *msgs;
    uint32_t n_msgs, msgs_cap;
    struct buf scratch;
    /* True if `msgs` has been returned to the caller and must be cleared before reuse. */
    bool msgs_returned;
    bool progressed;
    /* The statistics that paxos_info() returns. That function computes
     * info.ballot_conflicts_recent from `ballot_conflicts`, so the stored field is
     * unused. */
    struct paxos_info info;
    struct minute_counter ballot_conflicts;
};

/* Returns the set that contains only the member at this position. */
static inline uint32_t member_bit(uint32_t member)
{
    return UINT32_C(1) << member;
}

/* Returns false if this acceptor has refused a write and accepted no later state since.
 * The next owner may still adopt that write, and the writer's connection may already have
 * made later writes to other hash slots. A read that missed the refused write could
 * therefore see the writes of that connection out of order. */
static inline bool paxos_may_confirm_read(const struct paxos *p, const struct paxos_slot *state)
{
    return ballot_compare(state->latest.accepted, state->refused) >= 0 ||
           IS_MUTANT(p->config.mutant, paxos_refused_write);
}

/* Sets the proposer's timer to expire after `ns`. */
static inline void paxos_set_timer(struct paxos *p, struct paxos_proposer *proposer, uint64_t ns)
{
    heap_set(&p->timers, &proposer->timer, p->now.ns + ns);
}

/* ---- paxos.c ---- */
/* Returns the set of the connected members, including this server. */
uint32_t paxos_connected_members(const struct paxos *p);
/* Returns the state of hash slot `number`, and creates the state if necessary. */
struct paxos_slot *paxos_slot_ensure(struct paxos *p, uint32_t number);
/* Returns true if the set `members` is a quorum: a majority of the member list, and
 * during a membership change also of the old list. */
bool paxos_is_quorum(const struct paxos *p, uint32_t members);
/* Returns the position of server `id` in p->members, or n_members for a non-member. */
uint32_t paxos_member_index(const struct paxos *p, struct server_id id);
/* Records that a member list with version `epoch` exists. If that version is newer than
 * p->epoch, this server gives up all hash slots that it owns and fails its pending
 * requests. */
void paxos_observe_epoch(struct paxos *p, uint64_t epoch);
/* Creates the handle (ticket) of a new read or write, with the outcome PAXOS_PENDING. */
struct paxos_ticket *paxos_ticket_new(struct paxos *p);
/* Sets the final outcome of the read or write `t`. Also frees `t` if its holder has
 * already called paxos_ticket_release(). */
void paxos_ticket_complete(struct paxos *p, struct paxos_ticket *t, enum paxos_outcome outcome);

/* ---- message.c ---- */
/* Queues a message to the member at position `to`, unless that member is disconnected. */
void paxos_send(struct paxos *p, uint32_t to, const struct paxos_message *m);
/* Queues an ACCEPT that carries the log entry `payload`. */
void paxos_send_accept(struct paxos *p, uint32_t to, uint32_t slot, struct bytes payload,
                       struct block *block);
/* Queues an acceptor's reply, to be sent once the log is durable up to h->after. The
 * state that the reply reports is then on disk (P5 at the top of this file). */
void paxos_reply_when_durable(struct paxos *p, const struct paxos_pending_reply *h);
/* Queues the replies that were waiting for log entries which are now durable, and puts
 * all queued messages in `out`. */
void paxos_collect_messages(struct paxos *p, struct paxos_out *out);
/* Discards the queued messages, which the caller has sent or no longer needs. */
void paxos_clear_messages(struct paxos *p);
/* Handles a message from a member. Returns false if the message is malformed. */
bool paxos_dispatch(struct paxos *p, const struct paxos_message *m);

/* ---- backlog.c ---- */
/* Returns a copy of a received message. */
struct paxos_postponed *paxos_postponed_new(struct paxos *p, const struct paxos_message *m);
void paxos_backlog_append(struct paxos_backlog *backlog, struct paxos_postponed *q);
/* Dispatches and frees a message that is in no queue. */
void paxos_postponed_dispatch(struct paxos *p, struct paxos_postponed *q);
/* Call this before handling a message that needs work on a whole hash slot. Returns true if the
 * message waits in the backlog or for the disk instead, and will be dispatched later. */
bool paxos_try_postpone(struct paxos *p, const struct paxos_message *m);
/* Handles messages from the backlog until this iteration's budget is spent. */
void paxos_backlog_resume(struct paxos *p);
/* Discards the messages in the backlog, and those that wait for the disk. */
void paxos_backlog_free(struct paxos *p);

/* ---- disk_wait.c ---- */
/* Call this before a callback reads `data` for the message. Returns true if the message waits for
 * the disk instead, and will be dispatched later. */
bool paxos_try_await_disk(struct paxos *p, const struct paxos_message *m, enum paxos_data data);
/* Works like paxos_try_await_disk(), but waits only for earlier messages of the hash slot. */
bool paxos_try_await_slot(struct paxos *p, const struct paxos_message *m);
/* Dispatches the messages whose data has been loaded. */
void paxos_disk_queue_resume(struct paxos *p);

/* ---- acceptor.c ---- */
/* Handles a PREPARE, FETCH, ACCEPT, FILL, READ or TURN_REQUEST message. Returns false if the
 * message is malformed. */
bool paxos_handle_request(struct paxos *p, const struct paxos_message *m);

/* ---- proposer.c ---- */
/* Handles a reply to one of this server's requests. Always returns true. */
bool paxos_handle_reply(struct paxos *p, const struct paxos_message *m);
/* Starts to acquire the hash slot, unless this server owns it or is acquiring it. Returns
 * false if this server is not a member or lacks the latest member list. */
bool paxos_acquire_slot(struct paxos *p, struct paxos_slot *state, enum paxos_need need);
/* Starts Phase 1 with a proposal number (round) above every one that this server knows
 * for the hash slot. If this server cannot log its own promise, the resend timer tries
 * again. */
void paxos_start_phase1(struct paxos *p, struct paxos_slot *state);
/* Counts the loss of a hash slot as a ballot conflict, unless this server has owned the
 * slot for a long time. Returns true if the loss was counted. */
bool paxos_count_conflict(struct paxos *p, const struct paxos_proposer *proposer);
/* Stops proposing for the hash slot, if another server's proposal number
 * `round` is higher than this server's. */
void paxos_on_competing_round(struct paxos *p, struct paxos_slot *state, uint64_t round);
/* Called when a log entry of the hash slot has become durable. If this server is the slot's
 * proposer, counts its own promise or acceptance towards the majority. */
void paxos_on_slot_durable(struct paxos *p, struct paxos_slot *state);
/* Runs the expired proposer timers and fails the reads that have timed out. */
void paxos_run_timers(struct paxos *p);
/* Decides the outcome of a pending read, if enough replies have arrived, and returns the
 * outcome. May free `t`. */
enum paxos_outcome paxos_try_complete_read(struct paxos *p, struct paxos_ticket *t);
/* Drops the proposer state of a hash slot. Its pending writes end as PAXOS_LOST. */
void paxos_proposer_free(struct paxos *p, struct paxos_slot *state);
/* Called when `member` has reconnected and may have missed messages. Makes the proposer
 * timer of each hash slot expire immediately, so that pending requests are resent. Hash
 * slots that are backing off are skipped. */
void paxos_resend_to_member(struct paxos *p, uint32_t member);
/* Makes a write that changes no key, in a hash slot that this server owns. Once a
 * majority accepts the write, that majority has this server's state of the slot. Returns
 * the write's handle (ticket), or 0 if the log is full. */
uint64_t paxos_write_noop(struct paxos *p, uint32_t slot);

/* ---- round_robin.c ---- */
/* Returns true if no other server has used the hash slot recently or waits for it. */
bool paxos_slot_is_idle(const struct paxos *p, const struct paxos_slot *state);
/* Returns true if it is another server's turn to own the hash slot, and that server is
 * reachable. */
bool paxos_holder_is_reachable(const struct paxos *p, const struct paxos_slot *state);
/* Sends TURN_REQUEST to the server whose turn it is to own the hash slot, or to all members if
 * `everyone` is set, and waits for this server's turn. Starts Phase 1 instead if
 * paxos_holder_is_reachable() is false. */
void paxos_request_turn(struct paxos *p, struct paxos_slot *state, bool everyone);
/* Handles the timer in PROPOSER_AWAITING_TURN: repeats the request, or preempts the holder. */
void paxos_on_turn_timeout(struct paxos *p, struct paxos_proposer *proposer);
/* If `round` is higher than every round that this server knows for the hash slot, records that it
 * is the turn of that round's proposer, and returns true. */
bool paxos_raise_round(struct paxos_slot *state, uint64_t round);
/* Records that another server proposes in `round`. Call this before logging the round. */
void paxos_observe_round(struct paxos *p, struct paxos_slot *state, uint64_t round);
/* Records that this server's turn as the owner begins now. */
void paxos_begin_turn(struct paxos *p, struct paxos_proposer *proposer);
/* Returns true if the owner must start no more writes, because other servers wait. */
bool paxos_turn_is_over(const struct paxos *p, const struct paxos_proposer *proposer);
/* Sets the timer for paxos_try_release_slot(), if other servers wait and no write is pending. */
void paxos_schedule_release(struct paxos *p, struct paxos_proposer *proposer);
/* Passes the hash slot to the next waiting member, if it is time for that. Returns true if so;
 * `proposer` has then been freed. */
bool paxos_try_release_slot(struct paxos *p, struct paxos_proposer *proposer);
/* Handle the messages TURN_REQUEST and HOLDER. */
void paxos_on_turn_request(struct paxos *p, const struct paxos_message *m,
                           struct paxos_slot *state);
void paxos_on_holder_message(struct paxos *p, const struct paxos_message *m,
                             struct paxos_slot *state);
/* Stops waiting for a disconnected member, and removes its requests for turns. */
void paxos_stop_waiting_for_member(struct paxos *p, uint32_t member);
/* Returns the members that may have pending writes, as far as this acceptor knows. */
uint32_t paxos_known_rivals(const struct paxos *p, const struct paxos_slot *state);
/* Replies to the PREPARE `m` with a RIVALS message, which lists the servers that may have pending
 * writes. Sends nothing if the PROMISE will report the same. Call this before logging the
 * promise. */
void paxos_send_rivals(struct paxos *p, const struct paxos_message *m,
                       const struct paxos_slot *state);
/* Records which servers may have pending writes (rivals) according to a PROMISE or RIVALS message,
 * and that the message's sender has stopped writing. */
void paxos_record_rivals(const struct paxos *p, struct paxos_proposer *proposer,
                         const struct paxos_message *m);
/* Returns true if Phase 1 must still wait for a server that may have pending writes (a rival). */
bool paxos_awaits_rivals(struct paxos *p, const struct paxos_proposer *proposer);

/* ---- in_doubt.c ---- */
/* Starts to find out the outcome of this server's pending writes, because it is losing the hash
 * slot. */
void paxos_in_doubt_begin(struct paxos *p, struct paxos_slot *state);
/* Counts a member's acknowledgement of `ballot` for the slot's in-doubt writes. */
void paxos_in_doubt_on_ack(struct paxos *p, const struct paxos_slot *state, uint32_t member,
                           struct ballot ballot);
/* Records that the first write of `round` builds on the state `base`. */
void paxos_in_doubt_record_base(struct paxos *p, const struct paxos_slot *state, uint64_t round,
                                struct ballot base);
/* Stops counting acknowledgements, because the member list changes. */
void paxos_in_doubt_ignore_acks(struct paxos *p);
/* Continues to find out the outcomes of all in-doubt writes. Returns when to call again, or 0. */
struct instant paxos_in_doubt_on_iteration(struct paxos *p);
/* Ends all in-doubt writes as PAXOS_LOST. */
void paxos_in_doubt_free_all(struct paxos *p);

/* ---- survey.c ---- */
/* Handles a SURVEY request, which asks for this server's ballots in a range of hash
 * slots. Returns false if the request is malformed. */
bool paxos_on_survey(struct paxos *p, const struct paxos_message *m);
/* Handles a BALLOTS reply, which lists a member's ballots in a range of hash slots.
 * Returns false if the reply is malformed. */
bool paxos_on_ballots(struct paxos *p, const struct paxos_message *m);
/* Replies to a SURVEY request from the member at position `to`, with the ballots that are
 * now on disk for the requested range of hash slots. Call this once the entries that were
 * logged before the request arrived are durable. */
void paxos_send_ballots(struct paxos *p, uint32_t to, struct paxos_message reply);
/* Advances the confirmation of all pending range reads (surveys). Returns when the next
 * of their timers expires, or 0 if there is none. */
struct instant paxos_surveys_on_iteration(struct paxos *p);
/* Ends all pending range reads (surveys) as PAXOS_LOST. */
void paxos_surveys_free(struct paxos *p);
/* Brings one hash slot up to date by acquiring the slot and making an empty write. Call
 * this repeatedly. Returns true once a majority has accepted the write. */
bool paxos_advance_slot_repair(struct paxos *p, struct slot_repair *r);

/* ---- history.c ---- */
/* Records that the latest log entry, with the header `s`, has changed the hash slot's state. */
void paxos_history_record(struct paxos *p, struct paxos_slot *state, const struct paxos_stamp *s);
/* Handle the requests LIST_CHANGES and LIST_HISTORY. Return false if the request is malformed. */
bool paxos_on_list_changes(struct paxos *p, const struct paxos_message *m);
bool paxos_on_list_history(struct paxos *p, const struct paxos_message *m);
/* Queues the HISTORY messages whose states are now durable. */
void paxos_history_send_durable(struct paxos *p);
/* Discards the HISTORY messages that are still waiting. */
void paxos_history_free(struct paxos *p);

/* ---- witness.c ---- */
/* Handle the replies CHANGES and HISTORY. Return false if the reply is malformed. */
bool paxos_on_changes(struct paxos *p, const struct paxos_message *m);
bool paxos_on_history(struct paxos *p, const struct paxos_message *m);
/* Advances all comparisons. Returns when to call again, or 0. */
struct instant paxos_comparisons_on_iteration(struct paxos *p);
/* Frees all comparisons. */
void paxos_comparisons_free(struct paxos *p);
