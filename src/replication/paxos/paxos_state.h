/* SPDX-License-Identifier: Apache-2.0 */
/* The state of the Paxos core, and what is always true of it between calls.
 *
 * P1  a round is given once: its first write leaves when the own promise of it is on disk, and a new round is
 *     above every promise here
 * P2  a bucket that is owned has here the state that was sent last
 * P3  what is on disk of a bucket is what its last durable entry made of it
 * P4  writes of an owner wait in the order of their numbers
 * P5  an answer leaves when the disk has all that it tells
 *
 * For src/replication/paxos, its tests and the simulator's checkers only. */
#pragma once

#include "base/heap.h"
#include "base/hmap.h"
#include "base/minute.h"
#include "base/prng.h"
#include "replication/paxos/paxos.h"

enum paxos_kind {
    SAY_PREPARE = 1,
    SAY_PROMISE,
    SAY_REFUSED,
    SAY_FETCH,
    SAY_FETCHED,
    SAY_ACCEPT,
    SAY_ACCEPTED,
    SAY_BEHIND,
    SAY_FILL,
    SAY_READ,
    SAY_SEEN,
    SAY_ASK,
    SAY_LEFT,
    SAY_SURVEY,
    SAY_BALLOTS,
    SAY_END,
};

/* The record of a bucket, beside its keys. */
struct paxos_kept {
    uint64_t promised; /* a round */
    struct ballot accepted;
    struct ballot deleted;  /* the last one that took a key away */
    struct ballot previous; /* the last one accepted in an earlier round; not saved */
};

enum paxos_phase {
    PHASE_ASKS = 1, /* its last owner to end its writes */
    PHASE_TAKES,    /* PREPARE is out */
    PHASE_FETCHES,  /* the newest state is on its way */
    PHASE_OWNS,
    PHASE_RESTS, /* another server has taken it, and is left alone for a while */
};

/* A server's part in a bucket as the one that writes it. */
struct paxos_owner {
    struct heap_node due; /* then something is said again */
    struct paxos_bucket *bucket;
    enum paxos_phase phase;
    struct instant since; /* that it owns the bucket */
    uint64_t round;
    uint32_t promised;  /* members, by their bits */
    struct ballot best; /* the highest that they have accepted */
    uint32_t best_from; /* a member */
    uint32_t tries;     /* of what is said again */
    uint32_t asked;     /* by these members, who want the bucket */
    bool wrote;
    bool prefetched; /* No request has needed the bucket yet. */
    struct server_id
        heir; /* RESTS: who has the bucket now, or is about to; ASKS: who is asked */
    struct paxos_ticket *writes, **writes_end; /* that are not agreed on yet (P4) */
    struct paxos_told {
        uint64_t acked;  /* the number that the member has on disk */
        uint64_t filled; /* it was sent the whole state as of this number */
    } at[];              /* each member */
};

struct paxos_bucket {
    uint32_t number;
    uint32_t losses;                /* one after the other */
    struct instant contended_until; /* It is not prefetched before this time. */
    uint64_t heard;                 /* the highest round that others spoke of */
    struct paxos_kept now;          /* as of the last entry */
    struct paxos_kept disk;         /* P3 */
    struct log_index index;         /* of its last entry */
    struct paxos_owner *owner;      /* NULL: this server has not written it lately */
};

/* A request that waits for others. */
struct paxos_ticket {
    uint64_t id;
    enum paxos_outcome outcome;
    bool shared;  /* two ask */
    bool dropped; /* nobody asks any more */
    /* of a write */
    uint64_t number;
    struct paxos_ticket *next;
    /* of a read */
    bool reads, surveys;
    uint32_t agree, differ; /* members */
    struct log_index saw;
    struct instant until;
    struct paxos_ticket *earlier, *later;
};

/* An entry that is not on disk yet, and what it makes of its bucket. */
struct paxos_fresh {
    struct log_index index;
    struct paxos_bucket *bucket;
    struct paxos_kept kept;
};

/* A message; what each kind has is told in message.c. */
struct paxos_heard {
    enum paxos_kind kind;
    uint32_t from; /* a member */
    uint64_t epoch;
    uint32_t bucket;
    uint64_t round;    /* or the id of a read */
    uint64_t promised; /* a round */
    struct ballot ballot, deleted;
    uint8_t agrees;
    struct bytes body;
    struct block *block; /* that it lies in, or NULL */
};

/* P5 */
struct paxos_held {
    struct log_index after;
    struct server_id to;
    struct paxos_heard says; /* without a body */
};

struct paxos_member {
    struct server_id id;
    bool up;
    bool silent; /* it did not answer who wants a bucket, and has said nothing since */
    struct buf text; /* of this turn */
    size_t posted;   /* of it */
};

enum { PAXOS_SURVEYS_MAX = 64 };

/* This server has every write to these buckets that was acknowledged before `started`. */
struct paxos_catch_up {
    uint32_t first, last;
    uint64_t epoch;
    struct instant started;
};

struct paxos {
    struct paxos_config config;
    struct mem *mem;
    struct instant now;
    struct prng prng;

    uint64_t epoch;       /* the newest that was heard of */
    uint64_t epoch_known; /* whose members these are */
    struct paxos_member members[PAXOS_MEMBERS_MAX];
    uint32_t n_members, self; /* self: its place; n_members: it is none */
    uint32_t sets[2];         /* who counts, by their bits; 0: no second set */

    struct hmap buckets;
    struct heap dues;
    struct log_index last, durable;
    struct paxos_fresh *fresh; /* a ring */
    uint32_t fresh_at, n_fresh, fresh_cap;
    struct paxos_held *held;
    uint32_t n_held, held_cap;

    struct hmap tickets;
    uint64_t last_ticket;
    struct paxos_ticket *reads, *last_read; /* that wait, the oldest first */

    struct paxos_survey *surveys;
    uint32_t n_surveys, n_surveyed; /* n_surveyed: the sum of their buckets */
    struct paxos_catch_up catch_ups[PAXOS_SURVEYS_MAX]; /* a ring of the latest ones */
    uint32_t n_catch_ups;

    struct paxos_msg *msgs;
    uint32_t n_msgs, msgs_cap;
    struct buf scratch;
    bool gave; /* the messages are those of the last turn */
    bool progressed;
    struct paxos_info info; /* ballot_conflicts_recent: 0 */
    struct minute ballot_conflicts;
};

static inline bool paxos_keeps(const struct paxos *p, enum paxos_rule rule)
{
    return LIKELY(p->config.without != rule);
}

/* paxos.c */
struct paxos_bucket *paxos_bucket(struct paxos *p, uint32_t number);
bool paxos_majority(const struct paxos *p, uint32_t members);
uint32_t paxos_place(const struct paxos *p, struct server_id id); /* n_members: none */
void paxos_hear_epoch(struct paxos *p, uint64_t epoch);
struct paxos_ticket *paxos_ticket(struct paxos *p);
void paxos_settle(struct paxos *p, struct paxos_ticket *t, enum paxos_outcome outcome);

/* message.c */
void paxos_say(struct paxos *p, uint32_t to, const struct paxos_heard *m);
void paxos_say_payload(struct paxos *p, uint32_t to, uint32_t bucket,
                       struct bytes payload, struct block *block);
void paxos_hold(struct paxos *p, const struct paxos_held *h);
void paxos_give(struct paxos *p, struct paxos_out *out);
void paxos_given(struct paxos *p);

/* acceptor.c */
bool paxos_answer(struct paxos *p, const struct paxos_heard *m); /* false: malformed */

/* proposer.c */
bool paxos_hear(struct paxos *p, const struct paxos_heard *m); /* an answer */
void paxos_asked(struct paxos *p, const struct paxos_heard *m, struct paxos_bucket *b);
void paxos_ask_no_more(struct paxos *p, struct server_id peer);
void paxos_lose(struct paxos *p, struct paxos_bucket *b, uint64_t round);
void paxos_own_durable(struct paxos *p, struct paxos_bucket *b);
void paxos_due(struct paxos *p);
void paxos_look(struct paxos *p, struct paxos_ticket *t); /* at a read, after news */
void paxos_owner_free(struct paxos *p, struct paxos_bucket *b);
void paxos_tell_again(struct paxos *p, uint32_t member); /* what it may have missed */
/* Writes an entry without effects to an owned bucket.  Returns its ticket, or 0 if the log is
 * full. */
uint64_t paxos_write_nothing(struct paxos *p, uint32_t bucket);

/* survey.c */
/* These handle SURVEY and BALLOTS, and return false if the message is malformed. */
bool paxos_on_survey(struct paxos *p, const struct paxos_heard *m);
bool paxos_on_ballots(struct paxos *p, const struct paxos_heard *m);
/* Sends a held BALLOTS reply with the ballots that are on disk now. */
void paxos_say_ballots(struct paxos *p, uint32_t to, struct paxos_heard reply);
/* Advances all surveys, and returns when the next one is due, or 0. */
struct instant paxos_surveys_on_iteration(struct paxos *p);
/* Ends all surveys as PAXOS_LOST. */
void paxos_surveys_free(struct paxos *p);
