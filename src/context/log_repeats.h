/* SPDX-License-Identifier: Apache-2.0 */
/* notice - what would be said again and again in the log, said once.
 *
 * A line has a key.  The first time it is said at once, and then at most once a minute, with how often
 * it was to be said since.  Of a state that holds, the end is said, too, if its beginning was; one that
 * comes again and goes within the minute is silent.  While it lasts an error is said once a minute,
 * anything less not again.
 *
 *     notice_event(s, NOTICE_REFUSED, of, LOG_WARNING, "refused %s: %s", ...)     each time
 *     notice_state(s, NOTICE_MAJORITY, 0, LOG_ERROR, "no majority ...: start ...")   while it holds
 *     notice_end(s, NOTICE_MAJORITY, 0, "a majority is there again")                 or not, any more
 *
 * Limits    NOTICES_MAX keys; the lines of further ones are counted, and told of together */
#pragma once

#include "context/action.h"

struct server;

enum notice_kind {
    NOTICE_OTHERS = 1, /* that found no place */
    NOTICE_MAJORITY,   /* shards without one */
    NOTICE_LEADERLESS, /* of a shard: no leader all the same */
    NOTICE_SERVER,     /* of a server: it is not heard */
    NOTICE_CONNECTION, /* of a server: a connection was lost */
    NOTICE_LINK,       /* of a server: the direct link to it is broken */
    NOTICE_CUT_OFF,    /* subscribers were disconnected for lack of a quorum */
    NOTICE_REFUSED,    /* of address and reason: a connection refused by one side */
    NOTICE_JOINING,
    NOTICE_PASSWORD, /* of an address */
    NOTICE_CLIENT,   /* of a reason: clients disconnected */
    NOTICE_BACKUP,   /* of a client: it takes copies of shards */
    NOTICE_LEADS,    /* of a shard, while they are few: this server leads it */
    NOTICE_EARLY, /* of a server: its clock is too far ahead for its writes to be taken */
    NOTICE_SCRIPT,    /* of a text: redis.log() */
    NOTICE_SENSELESS, /* of a server: it sent a write that makes no sense */
};

enum { NOTICES_MAX = 64, NOTICE_TEXT_MAX = 400 };

struct notice {
    enum notice_kind kind; /* 0: this place is free */
    uint64_t of;
    enum server_log_level level;
    bool holds;           /* a state, until its end */
    bool open;            /* ... whose beginning was said */
    struct instant since; /* ... and when that was */
    struct instant said;  /* 0: not yet */
    uint32_t n_unsaid;    /* since then */
    char text[NOTICE_TEXT_MAX];
};

/* `of` of a line that is about a text: an address without its port, a reason. */
uint64_t notice_of(const char *address, const char *reason);

void notice_event(struct server *s, enum notice_kind kind, uint64_t of,
                  enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
void notice_state(struct server *s, enum notice_kind kind, uint64_t of,
                  enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
void notice_end(struct server *s, enum notice_kind kind, uint64_t of, const char *format,
                ...) PRINTF_LIKE(4, 5);
void notices_on_iteration(struct server *s); /* now and then: says what is due */
