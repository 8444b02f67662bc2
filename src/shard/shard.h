/* SPDX-License-Identifier: Apache-2.0 */
/* shard - one replica of one shard: the ordered core, the state, and evaluation, as one core.
 *
 *     requests ──► shard_run()      evaluates on the newest state, stages effects, proposes
 *     messages ──► shard_receive()  ┐
 *     disk     ──► shard_durable()  ├─ change state only
 *     time     ──► shard_tick()     ┘
 *                  shard_end_iteration() ──► log records, messages, jobs; what may be answered now
 *
 * A request's answer is written at once, but may leave only when what it saw meets the
 * policy: that condition is its gate.  shard_reply_condition() tells whether it holds, and whether it
 * can still come to hold.
 *
 *     if (shard_run(shard, &request, &reply, &gate) == SHARD_TAKEN) ...
 *     shard_end_iteration(shard, wal, now, wall, &out);
 *     if (shard_reply_condition(shard, &gate) == CONDITION_MET) ...      now the reply may leave
 *
 * Its invariants, S1 to S5, are in shard_state.h.
 *
 * Owner     arguments are borrowed; the data of `out` are good until the next call
 */
#pragma once

#include "data/command.h"
#include "meta/policy.h"
#include "replication/multi/causal.h"
#include "replication/paxos/paxos.h"
#include "replication/raft/raft.h"
#include "shard/notifications.h"
#include "store/store.h"
#include "wal/wal.h"

/* Where in a shard's log a client has been: what it wrote or saw lies in the log up to
 * `index`, whose entry there is of `term`. */
struct shard_position {
    struct log_index index; /* 0: nowhere yet */
    struct term term;
    bool settled; /* that was committed: only a new epoch could take it back.  At a site:
                   * the position belongs to a session, and is never reported as lost */
};

enum shard_position_state {
    POSITION_HERE = 1, /* what this replica would answer from has it */
    POSITION_AHEAD,    /* not yet */
    POSITION_LOST, /* never: this log has something else there, or nothing that tells */
};

/* Everything in a gate must have come about, in the term it was made in. */
struct shard_reply_condition {
    struct term term;       /* of the leadership that answered; 0: no gate at all */
    struct log_index index; /* committed up to here; 0: nothing */
    uint64_t round;         /* read round confirmed; 0: none */
    bool
        agreed; /* `round` is what other acceptors are asked; it opens by itself, and ends with
                  * shard_condition_end() */
    struct log_index saw; /* newest entry that the answer shows something of */
    bool wrote;           /* effects were proposed: lost means UNCERTAIN, not NOLEADER */
    uint64_t
        ahead_bytes; /* of the log, its own included, that were to be committed then */
};

enum shard_condition_state { CONDITION_MET = 1, CONDITION_PENDING, CONDITION_LOST };

enum shard_refusal {
    SHARD_TAKEN = 0,
    SHARD_NOT_LEADER, /* here; shard_leader() may know who */
    SHARD_NOT_READY,  /* leads, but its first entry is not committed yet: wait */
    SHARD_BUSY,   /* leadership is being handed over, or followers are far behind: wait */
    SHARD_FULL,   /* uncommitted or unwritten bound: NOQUORUM, nothing applied */
    SHARD_LONELY, /* too few followers answer for ACK: NOQUORUM, nothing applied */
    SHARD_NO_ROOM, /* the disk is full: FULL */
    SHARD_NO_MEMORY, /* likewise; only for CF_DENYOOM, as for a disk without room for data */
    SHARD_DAMAGED, /* alone and doubtful: READONLY */
    SHARD_CLOSED,  /* to a key of the request, for a keyspace that comes or goes: wait */
    SHARD_DEDUP_FULL, /* no room to remember one more request id */
    SHARD_BEHIND,     /* of request->position: wait */
    SHARD_CLOCK_OFF,  /* time decides what is kept, and this server's is wrong */
    SHARD_LOST,       /* what it names is not in this log, and never will be */
    SHARD_CLAIMED, /* a transaction over several shards has a key of it: shard_freed() */
    SHARD_PARKED,  /* others have what it wants, and it may wait: shard_parking() */
};

/* The part of a server's links that snapshots may take: shared by its shards. */
struct shard_rate {
    uint64_t bytes_per_s; /* 0: no bound */
    uint64_t bytes;       /* may go now */
    struct instant at;    /* when that was so */
};

/* Counts for INFO, of all shards that share it. */
struct shard_counts {
    uint64_t swept;        /* collections whose last page has gone */
    uint64_t hits, misses; /* of keys that commands looked up to read them */
    uint64_t expired;      /* keys that this leader removed at their deadline */
    /* Snapshots: begun, begun anew since the receiver had, and taken in. */
    uint64_t snapshots_sent, snapshots_restarted, snapshots_installed;
    uint64_t conflicts[CONFLICT_END]; /* met in multi-master shards, by their policy */
    struct paxos_counts paxos;
};

/* Rules of locks that the simulator has a shard break; all false in the product. */
struct lock_bugs {
    bool unlogged;        /* a longer time to live is known to this leader alone */
    bool unproved;        /* LOCK RENEW is answered by who only believes to lead */
    bool shortens;        /* so does a LOCK RENEW for less than is left */
    bool forgets;         /* which token was the last */
    bool restarts;        /* a planned leader transfer does not log the remaining times */
    bool stale_remainder; /* a renewal leaves the logged remaining time unchanged */
};

/* Rules of a site that the simulator has it break; all false in the product. */
struct site_bugs {
    bool halves;         /* of another's entry only the first effect is applied */
    bool unnamed;        /* a SET or DEL does not say what it saw */
    bool last_wins;      /* under lww, what comes last from elsewhere */
    bool recounts;       /* a start counts the keys that there are by an entry anew */
    bool one_dot;        /* versions that two clients write in one turn share a dot */
    bool runs_ahead;     /* a checkpoint has what is not durable, and does not say so */
    bool unreplayed;     /* a state takes the place of the log that came meanwhile */
    bool joins_early;    /* a new site serves before it has what the others have */
    bool sweeps_by_time; /* the removal of what has expired beats later writes */
    bool
        leaves_behind; /* under lww an element outlives a later DEL that has not seen it */
    bool removes_all;  /* the removal of an element takes versions that it has not seen */
    bool
        own_elements_lost; /* a state takes the place of elements that only this site has */
    bool never_restores;   /* a TTL extension does not restore expired elements */
    bool drops_rows;       /* an increment replaces an expired row that it should keep */
    bool ignores_rules;    /* a received write is applied without its merge rule */
    bool hides_deletes;    /* an overruled delete is not recorded */
    bool forgets_early;    /* a bundle forgets what is not settled */
};

/* Of transactions over several shards; all false in the product. */
struct txn_bugs {
    bool unheld;    /* one is prepared while a backup holds them back */
    bool unmarked;  /* who was told that one is not known here may prepare it */
    bool overwrite; /* a write of one shard passes over claims */
    bool read_here; /* a follower reads what is claimed */
    bool look;      /* a look at whether keys are as they were passes over claims */
    bool free_read; /* what is read is not claimed */
    bool undone;    /* nothing is left of one that is committed */
    bool unproved;  /* one is said not to be known without a proof of leadership */
};

/* Bytes that may gather before a checkpoint.  It writes most pages of the store, however few of many keys have
 * changed, so it waits for more where there are more data; but not for so much that a start has long to read. */
static inline uint64_t checkpoint_bound(uint64_t least, uint64_t data_part)
{
    enum { TIMES_MAX = 4 };

    if (data_part <= least) return least;
    return data_part < TIMES_MAX * least ? data_part : TIMES_MAX * least;
}

struct shard_config {
    struct shard_rate *rate;             /* NULL: no bound */
    struct shard_counts *counts;         /* added to; NULL: nobody asks */
    struct notifications *notifications; /* likewise */
    struct scripts *scripts;             /* that the server knows */
    const struct meta *meta;             /* whose a key is; NULL: this shard's */
    struct group_id group;
    struct server_id self;
    struct raft_settings raft;
    struct kv kv;
    struct mem *mem;
    struct store_read_cache *kept; /* of all shards; NULL: nothing */
    uint32_t checkpoint_part_keys; /* in one transaction; 0: all */
    uint64_t table_bytes_max;      /* before a checkpoint; checkpoint_bound() */
    uint64_t log_keep_bytes; /* of entries below a checkpoint, for followers behind */
    uint64_t snapshot_piece_bytes;
    uint32_t snapshot_pieces_max; /* on their way to one follower */
    uint32_t dedup_max;           /* request ids remembered, */
    uint64_t dedup_keep_ns;       /* and for how long at least */
    struct causal_config causal;  /* of a multi-master shard: its times and bounds */
    struct paxos_config paxos;    /* of a Paxos shard: its times */
    int64_t clock_skew_ms;        /* likewise: no two servers' clocks differ by more */
    /* mutants of the simulator; all false in the product */
    bool bug_once_unlogged;  /* remembered by the leader alone */
    bool bug_position_index; /* of a position only the index counts */
    bool bug_part_is_whole;  /* of a checkpoint */
    bool bug_expires_alone;  /* a follower leaves out what its clock calls expired */
    bool bug_received_kept;  /* it shows what a leader sent that is deposed */
    /* Every effect on a key that commits, in order (the meta shard's view); NULL: nobody
     * asks. */
    void (*on_effect)(void *ctx, const struct effect *e);
    /* The state was replaced whole by a snapshot. */
    void (*on_reset)(void *ctx);
    void *ctx;
    bool bug_never_closed; /* a mutant of the simulator; false in the product */
    struct site_bugs bugs;
    struct lock_bugs lock_bugs;
    struct tree_bugs tree_bugs;
    struct data_bugs data_bugs;
    struct txn_bugs txn_bugs;
};

struct shard;
struct store_export;

/* A group with this bit is the store that a site's next state is put into; no replica has it. */
#define SHARD_GROUP_NEXT UINT32_C(0x80000000)

/* A replica from what its engine holds, or, if that is nothing, a new one that waits for a
 * leader's snapshot or log.  Then shard_restore() for each record recovered from the log,
 * in order, then shard_begin(). */
struct shard *shard_new(const struct shard_config *config, struct instant now);
/* A first voter's replica of a new group: state as of index 1, with `config` as membership, the
 * same at each of them.  `first`: it stands for leader at once, for the others give it time.  A site of
 * a multi-master shard is the one voter of its group, and `first` if the others have nothing yet
 * either: else it needs their state before it serves. */
void shard_found(struct shard *s, const struct raft_config *config, uint32_t epoch,
                 bool first);
void shard_restore(struct shard *s, const struct wal_record *record);
/* The log of this group may lack entries (wal_out.damage). */
void shard_doubt(struct shard *s);
/* The promises of a replica that is to go, for one that is placed here again: they are
 * given to it before anything is restored.  No bytes: they are forgotten. */
void shard_promises(const struct shard *s, struct buf *out);
void shard_return(struct shard *s, struct bytes promises);
/* After all records: the checkpoint says that there must have been a log, and there is none. */
bool shard_lacks_log(const struct shard *s);
void shard_begin(struct shard *s, struct instant now);
/* Instead: everything in the log goes into the store, committed or not (src/server/recover.c).
 * The replica is of no other use then. */
void shard_replay(struct shard *s);
/* A checkpoint keeps this beside the state: the membership, and of a site what it has seen. */
void shard_save(struct shard *s, const struct raft_config *config, struct buf *out);
void shard_free(struct shard *s);

/* ---- requests ---- */
enum { SHARD_DEDUP_MAX = 128 };

struct shard_request {
    const struct command *const
        *commands; /* n of them; for n > 1 they are one entry (EXEC) */
    const struct bytes *const *args;
    const uint32_t *n_args;
    uint32_t n_commands;
    const struct shard_watch *watches; /* EXEC: changes that must still be the last */
    uint32_t n_watches;
    struct bytes dedup; /* id of CLIENT REQUEST, to SHARD_DEDUP_MAX bytes; empty: none */
    /* The answer must show the log up to here; with watches, the log was here when they
     * were set: if that is lost, none of them holds. */
    struct shard_position position;
    struct wall now;
    struct instant at; /* what leases are judged by; 0: when the shard was stepped last */
    /* The block that the arguments lie in, to be given away: a large value may stay
     * there, and bytes before it, from lent_at on, are overwritten then.  NULL: they are
     * only borrowed. */
    struct block *lent;
    size_t lent_at;
    struct far *far; /* where one large value of the reply may be put; or NULL */
    const struct outbox *outbox; /* for PUBLISH; `said` is empty */
    struct notifications_writer writer;
    bool exec;        /* answer as EXEC: an array of replies, null when a watch broke */
    bool memory_full; /* refuse CF_DENYOOM */
    bool log_full;    /* refuse every write: it could not become durable */
    bool log_low;     /* then refuse CF_DENYOOM only */
    bool log_behind;  /* likewise: as much as may wait for the disk does */
    bool clock_off;   /* refuse writes of which the latest is kept */
    bool
        settles; /* a read that others did not agree with: a Paxos shard writes nothing for it */
    enum policy_read read;
    /* SHARD_CLAIMED: by this it is named when it may go.  0: it does not come again. */
    uint64_t ticket;
    bool claims; /* it is to be prepared: txn.h.  Then: */
    /* Replies that the other shards' parts rest on: of each u32 its command, and the reply as a blob. */
    struct bytes expects;
    /* For events, a blob for each command: the name of the client's command that it is a part of, or empty. */
    struct bytes origins;
    uint64_t asked; /* with `once`: a hash of the whole that this is a part of */
    enum error_code
        no_locks; /* what LOCK and FENCE are answered here; NONE: there are locks */
    struct instant since; /* when it came, if that was before `at` */
    /* Lines of those that came before this one: struct shard_line by what they wait for.  NULL: it is
     * the first of its line, or nobody waits. */
    const struct hmap *lines;
};

struct shard_watch {
    struct bytes key;
    struct log_index change;
};

/* Evaluates at the leader, on the newest state; the replies are appended to `reply`, the
 * gate tells when they may leave.  Unless SHARD_TAKEN nothing was done and nothing written. */
MUST_USE enum shard_refusal shard_run(struct shard *s,
                                      const struct shard_request *request,
                                      struct reply *reply,
                                      struct shard_reply_condition *condition);
/* As shard_run() would answer a write like this one, whatever its keys. */
MUST_USE enum shard_refusal shard_may_write(const struct shard *s,
                                            const struct shard_request *request);

/* ---- waiting for what others have ----
 * A request that may wait is refused with SHARD_PARKED, and is not tried again before
 * shard_freed() names what it waits for, or its time is over: then it is answered as things are.
 * The caller keeps those that wait, in the order of arrival, and a newcomer does not pass them.
 * One that is refused with SHARD_CLAIMED waits for its ticket.  The shard has the order of these, by all the
 * keys that they want, and so it is told when one of them is gone: shard_wants_no_more(). */
struct shard_parking {
    uint64_t what; /* a hash: two things may share it, which costs a try in vain */
    struct instant until;
};
struct shard_line { /* what the caller's own begins with */
    uint32_t n;     /* so many wait */
};
/* Of the request that was refused last. */
struct shard_parking shard_parking(const struct shard *s);
/* The next thing that was freed since the last call; false: nothing more.  Asked once a turn. */
MUST_USE bool shard_freed(struct shard *s, uint64_t *what);
/* Taken, given up, or unknown: whoever stood behind it may go on. */
void shard_wants_no_more(struct shard *s, uint64_t ticket);
/* For how long a command may have to wait by its own words, in ms; 0: not at all. */
uint64_t shard_patience(const struct command *command, const struct bytes *args,
                        uint32_t n_args);
uint64_t shard_locks(
    const struct shard *s); /* that are held, by what their leader knows */

/* ---- waiting for elements (src/route/blocking/waiters.h), at the leader ---- */
/* Refusals of shard_run() that say that the keys of the request can't be looked at now. */
MUST_USE enum shard_refusal shard_may_run(struct shard *s,
                                          const struct shard_request *request);
/* The newest state, to be read until the next call.  It has no gate, so no client may be shown it. */
const struct view *shard_view(struct shard *s, struct wall now);
/* Each effect that is staged is told from now on, but for those that write strings.  NULL: no more. */
typedef void shard_staged_fn(void *ctx, const struct effect *e);
void shard_await(struct shard *s, shard_staged_fn *staged, void *ctx);
/* Whether a request with this id is remembered; an empty one is not. */
bool shard_has_done(const struct shard *s, struct bytes dedup);

/* At a follower: what reads see from here on.  That is what it has applied, and with READ_ANY also what its
 * leader has sent, if that one's answers wait for no commit either. */
void shard_show(struct shard *s, enum policy_read read);
struct log_index shard_shown(const struct shard *s); /* up to here */
/* Evaluates reads on what this replica shows, whoever leads; the caller has seen to
 * it that the state is recent enough.  False: it is closed to them, nothing was written. */
MUST_USE bool shard_read_here(struct shard *s, const struct shard_request *request,
                              struct reply *reply);
/* Whether the request would see a key that is past its deadline by our clock while that is not
 * logged yet: only a leader may say that it is gone. */
bool shard_sees_deadline(struct shard *s, const struct shard_request *request);
/* WATCH, at the leader: of each key in request->watches the index of its last change, 0 for
 * an absent one.  They hold with what was watched before, whose position the request names: if
 * that is lost, each is SHARD_CHANGE_NEVER, and EXEC will find that it does not hold. */
#define SHARD_CHANGE_NEVER UINT64_MAX
/* With the index up to which no key was deleted: of an absent one that was never there in between. */
#define SHARD_CHANGE_ABSENT (UINT64_C(1) << 63)
MUST_USE enum shard_refusal shard_watch(struct shard *s,
                                        const struct shard_request *request,
                                        struct log_index *changes,
                                        struct shard_reply_condition *condition);
/* For how long at least a key has been as it is, and no transaction had it, by the index that shard_watch()
 * told, of which it makes SHARD_CHANGE_ABSENT where that is 0.  At the leader, in ns. */
uint64_t shard_unchanged(const struct shard *s, struct log_index *change);
/* One entry of ready-made effects (the meta shard's changes), at the leader. */
MUST_USE enum shard_refusal shard_propose_effects(
    struct shard *s, struct bytes effects, struct shard_reply_condition *condition);
enum shard_condition_state shard_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition);
/* Nobody waits for it any more. */
void shard_condition_end(struct shard *s, const struct shard_reply_condition *condition);

/* Of an entry of this log; of one that is not in memory any more, a later one's. */
struct shard_position shard_position_at(const struct shard *s, struct log_index index);
enum shard_position_state shard_position(const struct shard *s,
                                         const struct shard_position *p);

/* ---- closed prefixes (close.c) ----
 * A keyspace that comes takes keys from default, one that goes gives them back, and servers
 * hear of it at different times.  So whoever loses keys closes itself to them in its own log:
 * from the evaluation of that entry on it refuses requests with such a key, whatever map they
 * were routed by.  A name closes the prefix that meta_key_prefix() finds; the empty name closes
 * the shard to every key. */
enum shard_closing {
    CLOSING_NOT = 0,
    CLOSING_WRITES, /* no new keys, while those there are are counted */
    CLOSING_ALL,    /* reads, too: the keys are, or are about to be, another shard's */
    CLOSING_END,
};
struct shard_closed {
    uint32_t keyspace; /* for whose sake */
    enum shard_closing level;
    struct log_index change;
};
/* On the newest state, at the leader. */
bool shard_closed(struct shard *s, struct bytes name, struct shard_closed *out);
/* The next one behind `place` and `skip`, both 0 at first; nothing is closed or opened in
 * between, and the name is good until the next call. */
bool shard_closed_next(struct shard *s, struct key_place *place, uint32_t *skip,
                       struct bytes *name, struct shard_closed *out);
/* Closes, or with CLOSING_NOT opens what is closed, as one entry. */
MUST_USE enum shard_refusal shard_close(struct shard *s, struct bytes name,
                                        uint32_t keyspace, enum shard_closing level);

struct shard_count {        /* zeroed at first */
    struct key_place place; /* to go on from */
    uint64_t keys, due;     /* due: past their deadline, which is not logged yet */
    bool done;
};
/* Counts keys with that prefix in the newest state, looking at `steps` keys or a few more. */
void shard_count_prefix(struct shard *s, struct bytes name, struct wall now,
                        uint32_t steps, struct shard_count *c);

/* At a follower: the number of the read round to wait for; see shard_round_done(). */
uint64_t shard_read_round(struct shard *s, struct instant now);
/* Whether a follower's round is answered and applied: CONDITION_LOST when it was refused. */
enum shard_condition_state shard_round_done(const struct shard *s, uint64_t round);
struct log_index shard_applied(const struct shard *s);
/* Whether this replica holds all that was acknowledged `lag_max_ns` ago: see Lag in raft.h.
 * A leader always does. */
bool shard_is_fresh(const struct shard *s, struct instant now, uint64_t lag_max_ns);
/* Whether this replica shows no less than before its last start. */
bool shard_regained(const struct shard *s);
/* Replicas besides the leader that hold `index`, learners too: WAIT.  On disk; under DURABILITY
 * memory, written. */
uint32_t shard_copies(const struct shard *s, const struct shard_position *p);
/* Somebody waits for copies: followers that take their time are to acknowledge at once. */
void shard_hurry(struct shard *s);

/* ---- a site of a multi-master shard (site.h) ----
 * Each replica is a group of its own, which it leads alone; these tell it of the others. */

bool shard_is_site(const struct shard *s);
/* The choice of the keyspace's owner.  Of a new replica before it is founded: it makes a site of it. */
void shard_policy(struct shard *s, const struct policy *p);
/* A session that goes on at another site has to wait for this there: all that this one has. */
struct shard_position shard_session(struct shard *s);
/* The sites of the shard, this one among them, and the version of that list; also told when nothing
 * has changed.  A server that is to go is on it until nobody needs it any more. */
void shard_sites(struct shard *s, uint64_t version, const struct server_id *ids,
                 uint32_t n);
/* All that `leaver` has said is here, and it takes no writes any more. */
bool shard_has_all_of(const struct shard *s, struct server_id leaver);
/* Another site has this entry of the log here, as it has said.  One that is on disk only is old enough. */
bool shard_told(struct shard *s, struct log_index index);
/* All of `ids` follow this list, and have what they need to serve.  Of this site alone: whether it has;
 * no new list changes that. */
bool shard_sites_ready(const struct shard *s, const struct server_id *ids, uint32_t n);
/* From another site; false: malformed.  has_room: the log and memory have, for others' writes. */
MUST_USE bool shard_hear(struct shard *s, struct server_id from, struct bytes body,
                         struct block *block, bool has_room, struct instant now);

/* For status: how it goes with the i-th other site; false: past the last. */
bool shard_site(struct shard *s, uint32_t i, struct instant now, struct wall wall,
                struct causal_site *out);
struct shard_site_info {
    /* Deletes, expired keys and the like stay until no site can have missed them. */
    uint64_t to_forget;         /* about so many, counted up to a bound */
    uint64_t to_forget_ms;      /* for so long there has been one */
    struct server_id waits_for; /* another site, which is to tell that; 0: for none */
    uint64_t conflicts, conflicts_lately; /* since the start, and in the last minute */
};
struct shard_site_info shard_site_info(struct shard *s, struct wall now,
                                       uint64_t count_most);

/* ---- an acceptor of a Paxos shard (acceptor.h) ----
 * It is a site, too, in so far as its replica is a group of its own. */
bool shard_is_acceptor(const struct shard *s);
/* Starts to acquire the hash slot of a key that a queued request will write.  Returns false if the slot is
 * contended. */
bool shard_prefetch(struct shard *s, struct bytes key, struct instant now);
/* The members that count; during a change a majority of `old` is needed, too. */
void shard_members(struct shard *s, uint64_t epoch, const struct server_id *ids,
                   uint32_t n, const struct server_id *old, uint32_t n_old);
/* 0: they change. */
uint32_t shard_members_now(const struct shard *s,
                           struct server_id ids[PAXOS_MEMBERS_MAX]);
struct paxos_info shard_agreement(const struct shard *s, struct instant now);
/* Takes the buckets `first` to `last`, so that this server has all that was agreed on before, and most members do.
 * A change of members ends it.  The number of the sweep, for shard_swept(). */
uint64_t shard_sweep(struct shard *s, uint32_t first, uint32_t last);
bool shard_swept(const struct shard *s, uint64_t sweep);
bool shard_sweeps(const struct shard *s); /* one goes on */

/* ---- the rest of the world ---- */
/* Now and then: proposes the deletion of some keys that are due, and forgets some request
 * ids that are old enough; true if it did, or got nearer to it.  At the leader. */
bool shard_expire(struct shard *s, struct wall now, struct instant at);
/* Its last such entry was full: the next one is to follow as soon as that is committed. */
bool shard_is_tidying(const struct shard *s);
/* Ids of requests, and names that are closed: shard_expire() looks at them without a deadline. */
uint64_t shard_remembered(const struct shard *s);
bool shard_busy(const struct shard *s); /* a job is under way */
/* Whether something of this shard waits for the log. */
bool shard_syncing(const struct shard *s);

void shard_receive(struct shard *s, const struct raft_msg *m, struct instant now);
/* These tell of servers and connections; true: it concerns this shard, which is to be stepped.
 * See raft.h: a silent group rests on them.  unsent: messages to it were dropped on our side. */
bool shard_unsent(struct shard *s, struct server_id peer, struct instant now);
bool shard_peer_lost(struct shard *s, struct server_id peer, struct instant now);
bool shard_peer_up(struct shard *s, struct server_id peer, struct instant now);
bool shard_peer_silent(struct shard *s, struct server_id peer, struct instant now);
bool shard_wake(struct shard *s, struct server_id leader, struct instant now);
/* The log is synced up to `durable`, and written up to `written`; `alive`: the disk has done
 * something since, though perhaps nothing of this shard. */
void shard_durable(struct shard *s, struct lsn durable, struct lsn written, bool alive,
                   struct instant now);
void shard_tick(struct shard *s, struct instant now, struct wall wall);
void shard_job_done(struct shard *s, struct kv_job *job, int error, struct instant now);
bool shard_owns_job(const struct shard *s, const struct kv_job *job);
void shard_loaded(struct shard *s, const struct wal_read_done *done, struct instant now);
/* A transfer, and a change that removes this leader, first log the locks' remaining times (lock_carry.c).
 * shard_status() reports `transferring` meanwhile.  The change must then be requested again. */
void shard_change_config(struct shard *s, const struct raft_config *next,
                         struct instant now);
void shard_transfer(struct shard *s, struct server_id to,
                    struct instant now); /* 0: fullest */
/* The server is about to end: the next turn writes what a start wants to know (raft.h). */
void shard_note_commit(struct shard *s);
/* False: this is no record of an entry. */
bool shard_entry(const struct wal_record *record, struct raft_entry *out);
/* An epoch that the meta shard has begun (raft.h, Epochs): older leaders are refused. */
void shard_fence(struct shard *s, uint32_t epoch, struct instant now);
/* ... and this replica is named to lead it first, with `config`. */
void shard_decree(struct shard *s, uint32_t epoch, const struct raft_config *config,
                  struct instant now);
void shard_want_checkpoint(struct shard *s); /* soon: the log is to be cut */
/* A digest as of everything applied now: takes a checkpoint, then reads.  Poll with _result. */
void shard_want_digest(struct shard *s);
bool shard_digest(const struct shard *s, struct digest *out);
/* For a backup, as of the last checkpoint.  NULL: there is none, or too many readers are open. */
struct store_export *shard_export(struct shard *s);

struct shard_out {
    const struct raft_msg *msgs; /* may leave now: what they wait for is durable */
    uint32_t n_msgs;
    const struct causal_msg *letters; /* to other sites of a multi-master shard */
    uint32_t n_letters;
    struct server_id early; /* a site whose clock is too far ahead to be heard; 0: none */
    struct server_id malformed; /* ... of which something came that makes no sense */
    struct kv_job *job;         /* to be run; NULL: none */
    bool gives_way;   /* by it what lies behind commit: to be kept aside before */
    bool load_wanted; /* entries to read back: answer with shard_loaded() */
    struct raft_load load;
    bool role_changed;
    bool apart; /* it can't follow this epoch's leader, and must be made anew */
    struct log_index apart_from, apart_upto; /* see raft_out */
    bool quiet; /* nothing to do until something comes: its server vouches for it */
    const struct raft_entry *discarded; /* see raft_out; good until the next turn ends */
    uint32_t n_discarded;
    struct server_id accused;  /* a replica that lost what it had acknowledged; 0: none */
    bool progressed;           /* gates may have opened or been lost */
    struct log_index released; /* the log may drop entries up to here; 0: no news */
    struct instant wake;
};
/* Appends what must be durable to `wal`, applies what is committed, and tells the rest.  `wall` 0: the
 * time is not known yet.  A site does not serve before that: it notes the time of each write. */
void shard_end_iteration(struct shard *s, struct wal *wal, struct instant now,
                         struct wall wall, struct shard_out *out);

/* ---- looking in ---- */
struct group_id shard_group(const struct shard *s);
struct raft_info shard_status(const struct shard *s);
const struct raft *shard_raft(const struct shard *s);
struct store *shard_store(struct shard *s);
struct server_id shard_leader(const struct shard *s); /* 0: unknown */
bool shard_leads(const struct shard *s);              /* leads and is ready */
struct term shard_term(const struct shard *s);
const char *shard_problem(const struct shard *s); /* for status: NULL or one sentence */
void shard_verify(const struct shard *s);
