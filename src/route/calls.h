/* SPDX-License-Identifier: Apache-2.0 */
/* Command statistics: how often clients called each command, how long the calls took, and
 * which calls were slow. INFO commandstats, latencystats and errorstats, SLOWLOG and
 * LATENCY report these data. A "call" is one execution of a command.
 *
 *    before the command   calls_start_timer()     reads the clock if the command may run long
 *    after the command    calls_record_command()  counts the call if its reply is ready
 *    reply becomes ready  calls_on_reply_ready()  counts a call whose reply had to wait
 *
 * A call lasts from the event loop iteration in which it was read until its reply is
 * ready. The duration therefore includes all waiting that the client experiences. The
 * server that the client is connected to counts the call, even if another server executes
 * the command.
 *
 * A call that accesses keys is also a request to a keyspace (context/keyspace_stats.h). The
 * code that routes the command names the keyspace with calls_set_keyspace(). A transaction is
 * one request, at EXEC.
 *
 * A command with a constant amount of work can be slow only because it waited. Of such
 * commands that a connection sent together, the slow log gets the first, and another only
 * if that waited twice as long. Otherwise one pipeline would fill the slow log. All other
 * commands are also timed individually, so that a call that blocked the event loop can be
 * distinguished from the calls that were delayed as a result.
 *
 * Times are kept in ns of the server's clock (struct instant), and reported in
 * microseconds or ms as in Redis. The tables have one entry per command, and settings
 * limit the lengths of the lists. The slow log copies arguments, truncated as in
 * Redis. */
#pragma once

#include "base/buf.h"
#include "base/dlist.h"
#include "base/ids.h"
#include "base/private_text.h"
#include "data/command.h"

struct server;
struct client_ctx;
struct pending_reply;

enum {
    CALL_BUCKETS_PER_DOUBLING = 4, /* Number of histogram buckets per power of two. */
    /* Size of the latency histogram, in buckets of microseconds. The last bucket takes
     * all longer times. */
    CALL_BUCKETS = 33 * CALL_BUCKETS_PER_DOUBLING,
    ERROR_STATS_CODES_MAX = 64, /* Maximum number of distinct error codes that are counted. */
    ERROR_STATS_CODE_LEN_MAX = 23,
    RATE_SAMPLES = 17, /* Number of throughput samples, which are taken 100 ms apart. */
    CALL_BATCHES = 32,
};

/* Selects which of a keyspace's latency histograms counts a call. */
enum call_kind { CALL_UNTIMED = 0, CALL_READ, CALL_WRITE, CALL_KINDS };

/* The keyspace that a call accesses. All fields are 0 for a call without keys. */
struct call_target {
    uint32_t keyspace;
    enum call_kind kind;
};

/* The requests to one keyspace that arrived and finished in this event loop iteration. */
struct call_batch {
    uint32_t keyspace;
    uint32_t n[CALL_KINDS];
};

/* Statistics of one command. */
struct call_stats {
    uint64_t calls, total_ns, rejected, failed;
    /* Latency histogram with CALL_BUCKETS entries, or NULL before the first call. */
    uint64_t *buckets;
};

/* Counts the errors that begin with one code, such as "ERR". */
struct error_code_stats {
    char text[ERROR_STATS_CODE_LEN_MAX + 1];
    uint64_t n;
};

/* The start times of the commands that share one unfinished pending reply. The commands
 * are counted in the statistics when that reply is ready. */
struct pending_call;
struct slowlog_entry;

struct command_stats {
    struct call_stats by_command[COMMAND_END];
    /* For each command, the number of calls that arrived and finished in this event loop
     * iteration. calls_end_iteration() adds them to the statistics. */
    uint32_t iteration_counts[COMMAND_END];
    uint16_t iteration_commands[COMMAND_END];
    /* Number of entries in `iteration_commands`, which lists the commands that have a nonzero count
     * in `iteration_counts`. */
    uint32_t n_iteration_commands;
    /* Arrival time of the first call that is counted in `iteration_counts`. */
    struct instant iteration_start;
    struct call_target target; /* The keyspace that the command being executed accesses. */
    /* The batch of a keyspace is at the index (keyspace id % CALL_BATCHES). Each batch that
     * is not empty has its bit set in `batches_used`. */
    struct call_batch batches[CALL_BATCHES];
    uint32_t batches_used;
    /* For each command, the calls that CONFIG RESETSTAT has removed from `by_command`. */
    uint64_t calls_before_reset[COMMAND_END];
    struct error_code_stats error_codes[ERROR_STATS_CODES_MAX];
    uint64_t n_errors;
    /* Start time of the command being executed. Set only for commands that may run long,
     * because reading the clock for every command would cost too much. */
    struct instant command_started_at;
    struct buf saved_args; /* See calls_save_args(). Valid while there is a borrowed block. */

    struct pending_call *pending_call_pool;
    uint32_t n_pooled_calls;
    struct dlist slowlog; /* Of struct slowlog_entry, oldest first. */
    uint32_t slowlog_len;
    uint64_t slowlog_next_id;

    struct {
        struct instant at;
        uint64_t commands, bytes_in, bytes_out;
    } rates[RATE_SAMPLES]; /* Ring buffer of throughput samples. */
    uint32_t n_rates;
    size_t memory_peak;
};

/* ---- calls.c ---- */

/* Starts timing a client's command if the command may run long. Call this before
 * executing the command. */
void calls_start_timer(struct server *s, const struct command *command, uint32_t n_args);
/* Records which keyspace the current command accesses. The latency of LOCK ACQUIRE with WAIT is not
 * measured, because only the shard's leader knows how long the client was blocked. */
static inline void calls_set_keyspace(struct command_stats *calls, uint32_t keyspace, bool writes,
                                      bool may_wait_for_lock)
{
    calls->target = (struct call_target){keyspace, may_wait_for_lock ? CALL_UNTIMED
                                                   : writes          ? CALL_WRITE
                                                                     : CALL_READ};
}
/* Calls calls_set_keyspace() with the keyspace of the command's first key. A command without
 * keys, such as SCAN, counts for the main keyspace of the client's database. */
void calls_set_keyspace_by_first_key(struct server *s, const struct client_ctx *c,
                                     const struct command *command, const struct bytes *args,
                                     uint32_t n_args);
/* Saves the arguments for SLOWLOG, if the command may overwrite them by building its log entry in
 * the receive buffer (route.borrowed_block). The command takes `bytes` bytes of that buffer. */
void calls_save_args(struct server *s, const struct command *command, const struct bytes *args,
                     uint32_t n_args, size_t bytes);
/* Counts the client's command that was just executed. If the reply is not ready, the call
 * is attached to the pending reply and counted later. */
void calls_record_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args);
/* Restarts the timing of a blocking command, so that the time for which it was blocked
 * does not count. */
void calls_restart_timer(const struct server *s, struct pending_reply *a);
/* Counts the calls attached to `a`, whose reply is now ready. a->call_timings must not be NULL. */
void calls_on_reply_ready(struct server *s, struct pending_reply *a);
/* Discards the timing records of the commands that wait for the reply `a`, without adding
 * those commands to the statistics. */
void calls_discard_timings(struct server *s, struct pending_reply *a);
/* Counts `n` error replies that belong to no command. */
void calls_count_errors(struct server *s, const char *error, uint32_t n);
/* Updates the error statistics when the replies already written into `a` are replaced with
 * `error`. */
void calls_count_replaced_replies(struct server *s, const struct pending_reply *a,
                                  const char *error);
/* Adds the commands that arrived and finished in this event loop iteration to the
 * statistics. They all get the same duration, which ends now. */
void calls_end_iteration(struct server *s);
/* Samples the throughput and the peak memory use. Called periodically. */
void calls_sample_rates(struct server *s);
/* Resets the statistics, for CONFIG RESETSTAT. */
void calls_reset(struct server *s);
/* Returns how often clients have sent a command, regardless of CONFIG RESETSTAT. */
uint64_t calls_count_since_start(const struct server *s, enum command_id command);
/* Returns the exclusive upper limit of histogram bucket `at`, in microseconds. */
uint64_t calls_bucket_end_us(uint32_t at);
/* Frees the statistics and the slow log. */
void calls_free(struct server *s);

/* These append the lines of the INFO sections commandstats, latencystats and
 * errorstats. */
void calls_write_commandstats(struct server *s, struct buf *out);
void calls_write_latencystats(struct server *s, struct buf *out);
void calls_write_errorstats(struct server *s, struct viewer viewer, struct buf *out);
/* Rates per second, averaged over about the last 1.5 seconds. */
struct call_rates {
    double commands, bytes_in, bytes_out;
};
/* Computes the recent rates. Returns false if there are not enough samples yet. */
bool calls_compute_rates(const struct server *s, struct call_rates *out);

/* ---- slowlog.c ---- */

/* Appends a call's arguments to `out` in the truncated form that the slow log stores.
 * Appends nothing for a command that may contain a password. */
void slowlog_encode_args(struct buf *out, const struct command *command, const struct bytes *args,
                         uint32_t n_args);
/* Adds a call that took `ns` to the slow log. `encoded_args` comes from slowlog_encode_args(). `c`
 * is NULL if the client has disconnected. */
void slowlog_add(struct server *s, const struct client_ctx *c, struct bytes encoded_args,
                 uint64_t ns);
/* These execute SLOWLOG GET, LEN and RESET. GET and LEN leave out the entries that the client may
 * not see (client_viewer_of_command()). */
void slowlog_get_command(struct server *s, const struct client_ctx *c, const struct bytes *args,
                         uint32_t n_args, struct reply *r);
void slowlog_len_command(struct server *s, const struct client_ctx *c, struct reply *r);
void slowlog_reset_command(struct server *s, struct reply *r);
/* Removes all entries from the slow log. */
void slowlog_free(struct server *s);
