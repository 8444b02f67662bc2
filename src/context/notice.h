/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the rate of log lines that would otherwise repeat.
 *
 * Each line, called a notice, has a key: a kind and a subject, such as a server id. There are two
 * types of notice.
 *
 * An event (notice_log_event()) is logged immediately the first time. After that, the event is
 * logged at most once a minute, with the number of occurrences.
 *
 * A state has a start and an end. Call notice_log_state() while the state lasts, and
 * notice_log_state_end() while it does not. The end is logged only if the start was logged. A state
 * that returns and ends again within a minute is not logged. While a state lasts, it is repeated
 * once a minute if its level is LOG_ERROR.
 *
 * The table holds NOTICES_MAX keys. Lines with further keys are dropped, and one warning reports
 * that. */
#pragma once

#include "context/action.h"

struct server;

enum notice_kind {
    /* One warning that replaces all log lines for which the rate limiter's table had no
     * free entry. */
    NOTICE_OVERFLOW = 1,
    NOTICE_NO_MAJORITY, /* Log line: some shards have no reachable majority of replicas. */
    /* Log line: a shard has a majority but no leader. Rate-limited per shard. */
    NOTICE_LEADERLESS,
    NOTICE_SERVER_UNREACHABLE, /* Log line: a server is unreachable. Rate-limited per server. */
    /* Log line: a connection to a server was lost. Rate-limited per server. */
    NOTICE_CONNECTION_LOST,
    /* Log line: the direct link to a server is broken. Rate-limited per server. */
    NOTICE_LINK_BROKEN,
    NOTICE_SERVER_HUNG, /* Log line: a server's keepalives are missing. Rate-limited per server. */
    /* Pub/sub subscribers were disconnected because this server cannot reach a
     * majority. */
    NOTICE_SUBSCRIBERS_DROPPED,
    /* Log line: this server or the other one refused a peer connection. Rate-limited per
     * address and reason. */
    NOTICE_REFUSED,
    NOTICE_JOINING,
    /* Log line: a client sent a wrong password. Rate-limited per address. */
    NOTICE_WRONG_PASSWORD,
    /* Log line: a client was disconnected. Rate-limited per address and reason. */
    NOTICE_CLIENT_CLOSED,
    NOTICE_BACKUP, /* Log line: a client started a backup. Rate-limited per client. */
    /* Summarizes the Raft role changes that exceed the rate limit in server/role_log.c. There is
     * only one such notice, so its subject is always 0. */
    NOTICE_ROLE_CHANGES,
    /* Log line: another server's MODE multi writes are applied late, because their
     * timestamps are far in the future. Rate-limited per server. */
    NOTICE_CLOCK_AHEAD,
    /* Log line: the text that a script passed to redis.log(). Rate-limited per text. */
    NOTICE_SCRIPT,
    /* Log line: another server sent a malformed MODE multi write. Rate-limited per
     * server. */
    NOTICE_MALFORMED_WRITE,
    NOTICE_RETENTION, /* Log line: the log that a backup or a standby needs exceeds the limit. */
    NOTICE_COMMIT_TIMES_AHEAD, /* Log line: the cluster time was set back behind a commit time. */
};

enum { NOTICES_MAX = 64, NOTICE_TEXT_MAX = 400 };

struct notice {
    /* The kind of log line that this entry rate-limits, or 0 if the entry is free. */
    enum notice_kind kind;
    uint64_t subject;
    enum server_log_level level;
    /* The log line reports a lasting condition, such as an unreachable server, that is
     * still true. */
    bool is_active;
    /* The start of the lasting condition has been logged, so its end will be logged
     * too. */
    bool is_start_logged;
    /* The time at which the logged problem, such as an unreachable server, began. */
    struct instant since;
    struct instant logged_at; /* When this line was last written to the log, or 0 if never. */
    /* Number of occurrences of the event since it was last written to the log. */
    uint32_t n_suppressed;
    char text[NOTICE_TEXT_MAX];
};

/* Returns the subject under which to rate-limit a log line about this network address and reason.
 * The port of the address is ignored. */
uint64_t notice_subject_of_address(const char *address, const char *reason);

/* Logs an event, subject to a rate limit. If a line with the same `kind` and `subject`, such as a
 * server id, was logged in the last minute, only counts the event. */
void notice_log_event(struct server *s, enum notice_kind kind, uint64_t subject,
                      enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
/* Logs the start of a lasting condition (a state), such as an unreachable server, subject
 * to the rate limit. The caller may repeat the call for as long as the condition
 * lasts. */
void notice_log_state(struct server *s, enum notice_kind kind, uint64_t subject,
                      enum server_log_level level, const char *format, ...) PRINTF_LIKE(5, 6);
/* Ends the lasting condition that notice_log_state() reported, and logs the given line if the
 * start of the condition was logged. Does nothing if no such condition is in progress. */
void notice_log_state_end(struct server *s, enum notice_kind kind, uint64_t subject,
                          const char *format, ...) PRINTF_LIKE(4, 5);
/* Logs the postponed lines that are now due, and frees unused table entries. Call this
 * periodically. */
void notices_on_iteration(struct server *s);
