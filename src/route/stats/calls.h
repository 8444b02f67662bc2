/* SPDX-License-Identifier: Apache-2.0 */
/* calls - how often clients called each command, how long that took, and which calls were
 * slow: what INFO commandstats, latencystats and errorstats, SLOWLOG and LATENCY tell.
 *
 *     session_command() ──► calls_begin(): what may take long is timed by the clock
 *     it returned       ──► calls_note():  answered? then it lasts as long as this turn
 *     pending_reply_ready()    ──► calls_ended(): what had to wait, for the log or another server
 *
 * A call lasts from the turn in which it was read to its answer, so its time includes all
 * waiting, and is what the client waited for, too.  A call is counted by the server that the
 * client is connected to, whoever carries it out.
 *
 * A slow call is told by name.  Of commands whose work is bounded only waiting can be
 * slow: of those that a connection sent in one go the first is told, and another only if
 * it waited twice as long, else one pipeline would fill the list.  All others are timed
 * one by one, too, so that a call that held up the loop is told from those that waited
 * for it.
 *
 * Units    ns of the server's clock (struct instant); told in us or ms, as Redis tells them
 * Limits   tables as long as the table of commands; lists as long as their settings say
 * Owner    arguments are copied, each as far as Redis would show it
 */
#pragma once

#include "base/buf.h"
#include "base/ids.h"
#include "data/command.h"

struct server;
struct client_ctx;
struct pending_reply;

enum {
    CALL_STEPS = 4,                 /* buckets from a power of two to the next */
    CALL_BUCKETS = 33 * CALL_STEPS, /* of us: the last takes all above an hour */
    CALL_CODES_MAX = 64,            /* kinds of errors */
    CALL_CODE_MAX = 23,
    RATE_SAMPLES = 17, /* 100 ms apart */
};

struct call_stats { /* of one command */
    uint64_t calls, ns, rejected, failed;
    uint64_t *buckets; /* CALL_BUCKETS, once it was called */
};

struct call_code { /* an error's first word */
    char text[CALL_CODE_MAX + 1];
    uint64_t n;
};

struct call_wait; /* what an answer that is not ready yet is an answer to */
struct slow_call;

struct calls {
    struct call_stats of[COMMAND_END];
    uint32_t now[COMMAND_END]; /* answered in this turn, in which they came */
    uint16_t answered[COMMAND_END];
    uint32_t n_answered;  /* those of which `now` is not 0 */
    struct instant since; /* when the first of them was read */
    struct call_code codes[CALL_CODES_MAX];
    uint64_t errors;
    struct instant began; /* of the command being carried out, if it may take long */

    struct call_wait *free_waits;
    uint32_t n_free_waits;
    struct slow_call *newest, *oldest;
    uint32_t n_slow;
    uint64_t next_slow;

    struct {
        struct instant at;
        uint64_t commands, bytes_in, bytes_out;
    } rates[RATE_SAMPLES]; /* a ring */
    uint32_t n_rates;
    size_t memory_peak;
};

/* ---- calls.c ---- */

struct instant calls_clock(const struct server *s); /* now, within the turn */

/* Around the work of each command of a client. */
void calls_begin(struct server *s, const struct command *command, uint32_t n_args);
void calls_note(struct server *s, struct client_ctx *c, const struct bytes *args,
                uint32_t n_args);
/* Its command has blocked until now, as its client asked: that time does not count. */
void calls_restart(const struct server *s, struct pending_reply *a);
/* An answer with `waits` is ready, or never will be: who else frees it. */
void calls_ended(struct server *s, struct pending_reply *a);
void calls_forget(struct server *s, struct pending_reply *a);
/* Replies that were written are errors instead; or one that no command asked for. */
void calls_failed(struct server *s, const char *error, uint32_t n);
void calls_end_iteration(struct server *s);
void calls_sweep(struct server *s);        /* now and then: rates, the most memory */
void calls_reset(struct server *s);        /* CONFIG RESETSTAT */
uint64_t calls_bucket_end_us(uint32_t at); /* the least time above a bucket */
void calls_free(struct server *s);

/* Lines of INFO: commandstats, latencystats and errorstats. */
void calls_info_commands(struct server *s, struct buf *out);
void calls_info_latency(struct server *s, struct buf *out);
void calls_info_errors(struct server *s, struct buf *out);
struct call_rates { /* in a second, over the last second and a half */
    double commands, bytes_in, bytes_out;
};
bool calls_rates(const struct server *s,
                 struct call_rates *out); /* false: not known yet */

/* ---- slowlog.c ---- */

/* The words of a call, as they are kept and told; nothing of one that may hold a password. */
void slowlog_words(struct buf *out, const struct command *command,
                   const struct bytes *args, uint32_t n_args);
/* `c` may be NULL: it has gone. */
void slowlog_add(struct server *s, const struct client_ctx *c, struct bytes words,
                 uint64_t ns);
void slowlog_command(struct server *s, const struct command *command,
                     const struct bytes *args, uint32_t n_args, struct reply *r);
void slowlog_free(struct server *s);
