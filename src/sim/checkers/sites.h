/* SPDX-License-Identifier: Apache-2.0 */
/* sites - what must be true of the sites of a multi-master shard, looked at from outside.
 *
 * The log of each site is a record of what it has seen, and in which order; an oracle (oracle.h) says
 * what follows from that.  Every write of a client has a number that its effects show, so each is
 * found in the logs again.
 *
 * Y1  an entry comes to each site behind its writer's previous one, and behind all that its writer
 *     had seen
 * Y2  no two entries have the same name, and one is the same at every site; its writer's disk has it
 *     before any other site
 * Y3  a site answers by all that it has seen, and by nothing else
 * Y4  what was answered is in a log, once; what was refused is in none
 * Y5  an EXEC is one entry
 * Y6  a write is later than all that its writer had seen
 * Y7  a session that goes on at another site sees there what it had seen
 * Y8  WAIT counts no site that lacks the write
 * Y9  nothing comes to a site that is older than what it calls settled, or whose writer had not seen that
 * Y10 after the storm all sites have seen the same, each answered write is there unless its site was
 *     lost, and nothing is kept of what is gone
 * Y11 a site that joins serves nothing before it has what all others had then
 * Y12 under `lww`, after the storm no element is left that is older than a DEL of its key
 * Y13 a site does not give up an expired element or counter row whose TTL is, or may still be,
 *     extended by another site
 * Y14 a site records a conflict when it receives the removal of an element that stays
 * Y15 no write uses feature level 4 while a server speaks only level 3
 */
#pragma once

#include "sim/checkers/oracle.h"
#include "sim/world/world.h"

enum ask_kind {
    ASK_SET = 1,
    ASK_APPEND,
    ASK_ADD,
    ASK_REMOVE,
    ASK_DEADLINE,
    ASK_PERSIST,
    ASK_FAR, /* of a key once: a short command that makes its value large */
};

enum ask_end {
    ASK_OPEN = 0,
    ASK_DONE,
    ASK_UNKNOWN,
    ASK_REFUSED, /* or there was nothing to do */
};

/* A write that a client asks for, with a number n from 1 that nobody else has:
 *
 *   text     "n." is set or appended, or ".n." stands at ASK_FAR_AT, with zeros before it
 *   number   n * ASK_SETS is set, or n added
 *   key      whichever: its name says which of both it is
 */
#define ASK_SETS INT64_C(1000000)
enum { ASK_ANY = PLAN_MACHINES_MAX, ASK_FAR_AT = 1200000 };
struct ask {
    enum ask_kind kind;
    char key[24];
    uint32_t machine;    /* that was asked; ASK_ANY: it may pass it on */
    int64_t deadline_ms; /* SET: or 0 */
    bool by_context;     /* VSET, VDEL */
    struct dot *context;
    uint32_t n_context;
    uint32_t exec; /* the first number of the same EXEC; 0: it is alone */
    enum ask_end end;
    uint32_t entry; /* of the oracle, + 1; 0: it is in no log */
};

/* Keys "own:c..." have elements.  A score grows by this much, since no effect shows it. */
enum { SITES_SCORE_STEP = 7 };

struct sites *sites_new(struct world *w); /* NULL: the plan has none */
/* False: it is no site.  Each site leads alone, so the checks of checks.h are not for them. */
bool sites_after_iteration(struct world *w, uint32_t machine, struct shard *s);
/* A site may have taken a state by that, and writes on it before the turn ends. */
void sites_after_job(struct world *w, uint32_t machine);
void sites_wiped(struct world *w, uint32_t machine);
void sites_put_back(struct world *w, uint32_t machine); /* to an older copy of its disk */
void sites_give_up(struct world *w, uint32_t machine);  /* what only it has may be lost */

uint32_t sites_ask(struct world *w, const struct ask *ask); /* its number */
void sites_end(struct world *w, uint32_t number, enum ask_end end);
/* False: another write that looks alike may be on its way there. */
bool sites_can_tell(const struct world *w, const struct ask *ask);
/* Reads the dots of a context. */
void sites_context(struct world *w, struct bytes text, struct ask *out);

/* Sessions, by all that they have seen. */
void sites_note(const struct world *w, struct sight *session, uint32_t number);
void sites_note_value(struct world *w, struct sight *session, struct bytes value);
void sites_check_session(struct world *w, const struct sight *session, uint32_t machine,
                         uint64_t asked_ns); /* Y7 */
void sites_check_wait(struct world *w, uint32_t number, uint32_t machine,
                      int64_t n); /* Y8 */

bool sites_converged(struct world *w, struct buf *why); /* Y10 */
void sites_check(struct world *w);
void sites_tell(struct world *w, struct buf *out);
