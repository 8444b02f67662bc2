/* SPDX-License-Identifier: Apache-2.0 */
/* report - what every server says of its own replicas, asked for and gathered: the ground
 * of KEYSPACE DIGEST, SHARD LIST and KEYSPACE HEALTH.
 *
 *   client ──► gather_ask() ──► ASK ──► each other server: report_message()
 *                 │                        │  replicas: answered at once
 *                 │ own replicas           │  digests:  TAKEN, then once they are made
 *                 ▼                        ▼
 *              gather_ended() ◄── rows ── gather_answer()
 *                 └─► the reply that each asker wants
 *
 *     gather_ask(s, asker, REPORT_ASK_DIGESTS, keyspace->id, digest_reply);
 *
 * One gather of a kind and a keyspace runs at a time.  A client that asks meanwhile waits
 * for the next one and shares it with all that ask until that begins: so it sees its own
 * writes in the answer, and many clients cost no more than two gathers.
 *
 * Limits    an answer that is not there in time counts as none: a second for replicas, the
 *           request timeout for digests, or 60 s from when they were TAKEN; a server that
 *           was silent the last time and since is waited for 100 ms.  Late answers are
 *           known by their number and dropped.
 */
#pragma once

#include "route/route.h"
#include "wire/report.h"

/* ---- report.c: of this server ---- */
struct digests; /* of a keyspace's replicas here, being made */
struct digests *digests_begin(struct server *s, uint32_t keyspace);
/* True: nothing more will come.  To be asked again at the end of a turn. */
bool digests_ready(struct server *s, struct digests *d);
/* Those that were made: *rows is the caller's, report_rows_free(). */
uint32_t digests_rows(struct server *s, const struct digests *d,
                      struct report_row **rows);
void digests_free(struct server *s, struct digests *d);
/* The replicas here, in order of groups; trouble points to literals, and what some tell beside into
 * `more`, which is empty before. */
uint32_t report_replicas(struct server *s, uint32_t keyspace, struct report_row **rows,
                         struct buf *more);
/* Of a slot with an acceptor; without those that it reaches. */
struct report_acceptor report_agreement(const struct server *s,
                                        const struct group_state *gs);
void report_rows_free(struct server *s, struct report_row *rows, uint32_t n);
void reports_on_iteration(struct server *s); /* digests that other servers wait for */
void reports_free(struct server *s);
heard_fn report_message;

/* ---- refusal.c ---- */
/* Why the leader of a shard refuses writes, for its row of a report; NULL: it takes them.  The text is
 * what travels, since 0.1.0 knows nothing else. */
const char *refusal_text(enum shard_refusal refusal);
/* Returns refusal_text() in the wording that all servers of a cluster at feature level `feature`
 * recognize. */
const char *refusal_report_text(enum shard_refusal refusal, uint32_t feature);
const char *refusal_help(struct bytes text); /* what to do about it */

/* ---- gather.c ---- */
enum part_state {
    PART_ASKED = 1,
    PART_TAKEN, /* it has heard the question */
    PART_ANSWERED,
    PART_SILENT, /* no answer in time */
    PART_LOST,   /* it could not be asked, or the connection broke */
};

struct gather_part { /* of one server */
    struct server_id server;
    enum part_state state;
    struct incarnation incarnation; /* that was asked */
    struct instant deadline;
    struct buf body; /* what the rows' texts point to */
    struct report_row *rows;
    uint32_t n_rows;
};

struct gather;
/* Writes what a client is told of one that has ended. */
typedef void gather_reply_fn(struct server *s, const struct gather *g, struct reply *r);

struct gather {
    enum report_kind ask;
    uint32_t keyspace; /* REPORT_ALL: of every one */
    bool begun;
    uint32_t wanted; /* by so many: gather_close() */
    uint64_t id;
    struct digests *own;       /* ASK_DIGESTS */
    struct gather_part *parts; /* parts[0] is this server's */
    uint32_t n_parts;
    struct gather *next;
};

/* Answered, with the rows of one that begins no sooner than now. */
void gather_ask(struct server *s, struct client_ctx *c, enum report_kind ask,
                uint32_t keyspace, gather_reply_fn *reply);
/* "... [keyspace]": of the replicas of one keyspace, or of all. */
void admin_ask_replicas(struct server *s, struct client_ctx *c, const struct bytes *args,
                        uint32_t n_args, gather_reply_fn *reply);
/* For this server itself: begun at once, to be looked at when it has ended, and closed. */
struct gather *gather_open(struct server *s, enum report_kind ask, uint32_t keyspace);
bool gather_ended(struct server *s, const struct gather *g);
void gather_close(struct server *s, struct gather *g);
void gather_answer(struct server *s, struct server_id from, const struct report *r);
const struct gather_part *gather_part(const struct gather *g, struct server_id id);
/* A server's row about its replica of a group; NULL: none, nor of a part that is not there. */
const struct report_row *gather_row(const struct gather_part *part,
                                    struct group_id group);
