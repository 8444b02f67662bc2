/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the rate of log lines that would otherwise repeat.
 *
 * Each line, called a notice, has a key: a kind and a subject (`of`), such as a server
 * id. There are two types of notice.
 *
 * An event is logged immediately the first time. After that, the event is logged at most
 * once a minute, with the number of occurrences.
 *
 * A state has a start and an end. The end is logged only if the start was logged. A state
 * that returns and ends again within a minute is not logged. While a state lasts, it is
 * repeated once a minute if its level is LOG_ERROR.
 *
 *      notice_event(s, NOTICE_REFUSED, of, LOG_WARNING, "refused %s", ...)  on each event
 *      notice_state(s, NOTICE_MAJORITY, 0, LOG_ERROR, "no majority ...")    while true
 *      notice_end(s, NOTICE_MAJORITY, 0, "majority restored")               while false
 *
 * The table holds NOTICES_MAX keys. Lines with further keys are dropped, and one warning
 * reports that. */
#pragma once

#include "context/action.h"

struct server;

enum notice_kind {
    NOTICE_OTHERS = 1, /* Stands for all lines that did not fit in the table. */
    NOTICE_MAJORITY,   /* Some shards have no majority. */
    NOTICE_LEADERLESS, /* A shard has a majority but no leader. Keyed by shard. */
    NOTICE_SERVER,     /* A server is unreachable. Keyed by server. */
    NOTICE_CONNECTION, /* A connection to a server was lost. Keyed by server. */
    NOTICE_LINK,       /* The direct link to a server is broken. Keyed by server. */
    /* Pub/sub subscribers were disconnected because this server cannot reach a
     * majority. */
    NOTICE_CUT_OFF,
    NOTICE_REFUSED, /* Either side refused a connection. Keyed by address and reason. */
    NOTICE_JOINING,
    NOTICE_PASSWORD, /* A client sent a wrong password. Keyed by address. */
    NOTICE_CLIENT,   /* Clients were disconnected. Keyed by reason. */
    NOTICE_BACKUP,   /* A client started a backup. Keyed by client. */
    /* Summarizes the Raft role changes that exceed the rate limit in server/role_log.c.
     * There is only one such notice, so its subject (`of`) is always 0. */
    NOTICE_LEADS,
    /* A server's writes are not accepted because its clock is too far ahead. Keyed by
     * server. */
    NOTICE_EARLY,
    NOTICE_SCRIPT,    /* A script called redis.log(). Keyed by text. */
    NOTICE_SENSELESS, /* A server sent an invalid write. Keyed by server. */
};

enum { NOTICES_MAX = 64, NOTICE_TEXT_MAX = 400 };

struct notice {
    enum notice_kind kind; /* 0 marks a free table entry. */
    uint64_t of;
    enum server_log_level level;
    bool holds;           /* The notice reports a lasting condition that is still true. */
    bool open;            /* The start of that lasting condition has been logged. */
    struct instant since; /* Time at which the condition started. */
    struct instant said;  /* Time of the last log line, or 0 if none was written. */
    uint32_t n_unsaid;    /* Number of occurrences since the last log line. */
    char text[NOTICE_TEXT_MAX];
};

/* Returns the subject (`of`) under which to rate-limit a log line about this network
 * address and reason. The port of the address is ignored. */
uint64_t notice_of(const char *address, const char *reason);

/* Logs a one-time event. If a line with the same `kind` and subject (`of`) was logged in
 * the last minute, only counts the event. */
void notice_event(struct server *s, enum notice_kind kind, uint64_t of,
                  enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
/* Logs the start of a lasting condition (a state), such as an unreachable server, subject
 * to the rate limit. The caller may repeat the call for as long as the condition
 * lasts. */
void notice_state(struct server *s, enum notice_kind kind, uint64_t of,
                  enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
/* Ends the lasting condition that notice_state() reported, and logs the given line if the
 * start of the condition was logged. Does nothing if no such condition is in progress. */
void notice_end(struct server *s, enum notice_kind kind, uint64_t of, const char *format,
                ...) PRINTF_LIKE(4, 5);
/* Logs the postponed lines that are now due, and frees unused table entries. Call this
 * periodically. */
void notices_on_iteration(struct server *s);
