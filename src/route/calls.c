/* SPDX-License-Identifier: Apache-2.0 */
/* Counts and times the commands of clients. calls.h explains how a call is measured. */
#include "route/route.h"

enum {
    POOLED_CALLS_MAX = 4096,
    /* When a struct pending_call is kept for reuse, each of its buffers is freed if it is
     * larger than this. */
    POOLED_BUFFER_BYTES_MAX = 1024,
    /* A command whose execution takes this long enters the slow log with its execution
     * time alone, without the time that it then waits for a commit. */
    LONG_EXECUTION_MS = 1,
};

/* Consecutive calls of one command on one keyspace that were read in the same event loop
 * iteration and share a pending reply. */
struct call_run {
    struct instant started_at;
    struct call_target target;
    uint32_t n;
    uint16_t command;
};

struct pending_call {
    /* Next in calls.pending_call_pool, the list of unused structs that are kept for reuse. */
    struct pending_call *next;
    /* Array of struct call_run: the commands that wait for the pending reply, in order of
     * arrival. */
    struct buf runs;
    /* Arguments of the first command that waits for the pending reply, kept for the slow
     * log. Empty if that command is not to be logged. */
    struct buf slowlog_args;
    /* The reply was still empty when the command was recorded, so calls_on_reply_ready() must check
     * it for the error statistics. */
    bool reply_was_empty;
};

/* Whether a command's work depends on its keys or arguments, which means that its
 * complexity in command.def is not "O(1)". */
/* clang-format off */
static const bool call_may_take_long[COMMAND_END] = {
#define COMMAND(id_, name_, arity_, keys_, eval_, flags_, group_, since_, complexity_,   \
                ...)                                                                     \
    [COMMAND_##id_] = sizeof(complexity_) != sizeof "O(1)",
#include "data/commands/command.def"
#undef COMMAND
};
/* clang-format on */

/* Returns the current time. Unlike s->now, the result advances within an event loop iteration. */
static struct instant calls_read_clock(const struct server *s)
{
    if (s->config.clock == NULL) return s->now;
    const struct instant t = s->config.clock(s->config.host_ctx);
    return t.ns > s->now.ns ? t : s->now;
}

/* ---- counting ---- */

/* Returns the histogram bucket for a duration in microseconds. Each power of two is
 * divided into CALL_BUCKETS_PER_DOUBLING buckets. */
static uint32_t latency_bucket_of(uint64_t us)
{
    if (us < CALL_BUCKETS_PER_DOUBLING) return (uint32_t)us;
    const uint32_t power = 63 - (uint32_t)__builtin_clzll(us);
    const uint32_t step = (uint32_t)(us >> (power - 2)) & (CALL_BUCKETS_PER_DOUBLING - 1);
    const uint32_t at = (power - 1) * CALL_BUCKETS_PER_DOUBLING + step;
    return at < CALL_BUCKETS ? at : CALL_BUCKETS - 1;
}

uint64_t calls_bucket_end_us(uint32_t at)
{
    if (at < CALL_BUCKETS_PER_DOUBLING) return at + 1;
    const uint32_t power = at / CALL_BUCKETS_PER_DOUBLING + 1;
    return (uint64_t)(CALL_BUCKETS_PER_DOUBLING + at % CALL_BUCKETS_PER_DOUBLING + 1)
           << (power - 2);
}

static void add_command_latency(struct server *s, uint32_t command, uint32_t n, uint64_t ns)
{
    struct call_stats *c = &s->route->calls.by_command[command];

    if (c->buckets == NULL) c->buckets = mem_alloc_zeroed(s->mem, CALL_BUCKETS * sizeof(uint64_t));
    c->calls += n;
    c->total_ns += n * ns;
    c->buckets[latency_bucket_of(ns / 1000)] += n;
}

static void add_keyspace_latency(struct server *s, struct call_target target, uint32_t n,
                                 uint64_t ns)
{
    if (n == 0 || target.kind == CALL_UNTIMED) return;
    struct keyspace_stats *k = keyspace_stats_for_update(s, target.keyspace);
    histogram_add(target.kind == CALL_WRITE ? &k->writes : &k->reads, ns, n);
}

static void flush_call_batch(struct server *s, struct call_batch *batch, uint64_t ns)
{
    for (enum call_kind kind = CALL_READ; kind < CALL_KINDS; kind++) {
        add_keyspace_latency(s, (struct call_target){batch->keyspace, kind}, batch->n[kind], ns);
        batch->n[kind] = 0;
    }
}

/* Records `n` calls that finished in the event loop iteration in which they arrived.
 * calls_end_iteration() determines their duration. */
static inline void count_in_this_iteration(struct server *s, uint32_t command,
                                           struct call_target target, uint32_t n)
{
    struct command_stats *calls = &s->route->calls;
    const uint32_t at = target.keyspace % CALL_BATCHES;
    struct call_batch *batch = &calls->batches[at];

    if (calls->n_iteration_commands == 0) calls->iteration_start = s->now;
    if (calls->iteration_counts[command] == 0)
        calls->iteration_commands[calls->n_iteration_commands++] = (uint16_t)command;
    calls->iteration_counts[command] += n;
    if (target.kind == CALL_UNTIMED) return;
    if (UNLIKELY(batch->keyspace != target.keyspace)) {
        /* Another keyspace is using this entry of `batches`, so flush that keyspace's batch
         * first. */
        if (calls->batches_used >> at & 1)
            flush_call_batch(s, batch, calls_read_clock(s).ns - calls->iteration_start.ns);
        batch->keyspace = target.keyspace;
    }
    batch->n[target.kind] += n;
    calls->batches_used |= UINT32_C(1) << at;
}

void calls_end_iteration(struct server *s)
{
    struct command_stats *calls = &s->route->calls;

    if (calls->n_iteration_commands == 0) return;
    /* The calls end at s->now, which the host updates just before it ends an event loop
     * iteration. If the calls began after that update, read the clock instead. */
    const struct instant end = s->now.ns > calls->iteration_start.ns ? s->now : calls_read_clock(s);
    const uint64_t ns = end.ns - calls->iteration_start.ns;
    for (uint32_t i = 0; i < calls->n_iteration_commands; i++) {
        const uint16_t command = calls->iteration_commands[i];
        add_command_latency(s, command, calls->iteration_counts[command], ns);
        calls->iteration_counts[command] = 0;
    }
    calls->n_iteration_commands = 0;
    for (; calls->batches_used != 0; calls->batches_used &= calls->batches_used - 1)
        flush_call_batch(s, &calls->batches[__builtin_ctz(calls->batches_used)], ns);
}

/* ---- errors ---- */

static size_t error_code_len(struct bytes error)
{
    size_t len = 0;

    while (len < error.len && len < ERROR_STATS_CODE_LEN_MAX && error.at[len] >= 'A' &&
           error.at[len] <= 'Z')
        len++;
    return len;
}

/* Counts `n` errors under their code. Scripts can invent codes. If
 * the table is full, a new code counts only toward the total. */
static void count_errors_by_code(struct server *s, uint32_t keyspace, struct bytes error,
                                 uint32_t n)
{
    struct command_stats *calls = &s->route->calls;
    const size_t len = error_code_len(error);

    if (n == 0) return;
    keyspace_stats_add_errors(keyspace_stats_for_update(s, keyspace), (struct bytes){error.at, len},
                              n);
    calls->n_errors += n;
    for (uint32_t i = 0; i < ERROR_STATS_CODES_MAX && len > 0; i++) {
        struct error_code_stats *code = &calls->error_codes[i];
        if (code->n == 0) memcpy(code->text, error.at, len);
        if (!bytes_equal(bytes_of_str(code->text), (struct bytes){error.at, len})) continue;
        code->n += n;
        return;
    }
}

void calls_count_errors(struct server *s, const char *error, uint32_t n)
{
    count_errors_by_code(s, 0, bytes_of_str(error), n);
}

static struct call_run *call_runs_of(const struct pending_call *w)
{
    return (struct call_run *)(void *)w->runs.at;
}

void calls_count_replaced_replies(struct server *s, const struct pending_reply *a,
                                  const char *error)
{
    const struct pending_call *w = a->call_timings;

    if (w == NULL)
        calls_count_errors(s, error, a->n_replies);
    else /* If w->reply_was_empty is set, calls_on_reply_ready() counts the first error. */
        count_errors_by_code(s, call_runs_of(w)->target.keyspace, bytes_of_str(error),
                             a->n_replies - w->reply_was_empty);
}

/* Returns the text of the last reply in `a` if that reply is an error, else an empty
 * string. */
static struct bytes last_reply_error_text(const struct pending_reply *a)
{
    if (a->bytes.len <= a->last_reply_offset || a->bytes.at[a->last_reply_offset] != '-')
        return (struct bytes){NULL, 0};
    return (struct bytes){a->bytes.at + a->last_reply_offset + 1,
                          a->bytes.len - a->last_reply_offset - 1};
}

/* Returns whether Redis would count the call as rejected, meaning refused before
 * execution. */
static bool is_rejected(const struct client_ctx *c, const struct command *command, uint32_t n_args)
{
    return !command_arity_ok(command, n_args) ||
           (!c->authenticated && !(command->flags & CF_NOAUTH));
}

/* ---- executing a command ---- */

/* Returns whether the command's execution is timed by reading the clock before and after
 * it. Two clock reads cost as much as processing a few keys, so cheap commands are not
 * timed, unless the slow log threshold is below LONG_EXECUTION_MS. */
static bool needs_own_timer(const struct server *s, const struct command *command, uint32_t n_args)
{
    enum { FEW_ARGS = 32 };
    const bool cost_depends_on_args = command->last_key < 0 || (command->flags & CF_FAST) != 0;

    return (call_may_take_long[command->id] && (!cost_depends_on_args || n_args > FEW_ARGS)) ||
           s->config.limits.slowlog_threshold_ns < LONG_EXECUTION_MS * NS_PER_MS;
}

void calls_start_timer(struct server *s, const struct command *command, uint32_t n_args)
{
    if (UNLIKELY(needs_own_timer(s, command, n_args)))
        s->route->calls.command_started_at = calls_read_clock(s);
}

void calls_set_keyspace_by_first_key(struct server *s, const struct client_ctx *c,
                                     const struct command *command, const struct bytes *args,
                                     uint32_t n_args)
{
    const uint32_t at = command_next_key(command, 0, args, n_args);
    const struct meta_keyspace *k = meta_keyspace_for_key(&s->meta, c->database,
                                                          at != 0 ? args[at] : BYTES_OF(""));

    if (k != NULL)
        calls_set_keyspace(&s->route->calls, k->id, (command->flags & CF_WRITE) != 0, false);
}

void calls_save_args(struct server *s, const struct command *command, const struct bytes *args,
                     uint32_t n_args, size_t bytes)
{
    struct buf *saved = &s->route->calls.saved_args;

    if (saved->mem == NULL) *saved = buf_new(s->mem);
    saved->len = 0;
    if (command != NULL && (command->flags & (CF_WRITE | CF_SHARD)) == (CF_WRITE | CF_SHARD) &&
        bytes >= s->route->borrowed_block->bytes.len / 2)
        slowlog_encode_args(saved, command, args, n_args);
}

static void encode_args(const struct server *s, struct buf *out, const struct command *command,
                        const struct bytes *args, uint32_t n_args)
{
    const struct buf *saved = &s->route->calls.saved_args;

    if (UNLIKELY(s->route->borrowed_block != NULL) && saved->len > 0)
        buf_put(out, saved->at, saved->len);
    else
        slowlog_encode_args(out, command, args, n_args);
}

static bool is_slowlog_enabled(const struct server *s)
{
    return s->config.limits.slowlog_threshold_ns != UINT64_MAX &&
           s->config.limits.slowlog_entries_max > 0;
}

static void report_call_duration(struct server *s, const struct client_ctx *c,
                                 struct bytes slowlog_args, uint64_t ns)
{
    latency_add(s, LATENCY_COMMAND, ns);
    if (is_slowlog_enabled(s) && ns >= s->config.limits.slowlog_threshold_ns &&
        slowlog_args.len > 0)
        slowlog_add(s, c, slowlog_args, ns);
}

/* Reports a command to the slow log and the latency monitor if its execution was slow,
 * not counting any wait for a commit. Returns true if the command was reported. */
static bool report_if_execution_was_slow(struct server *s, const struct client_ctx *c,
                                         const struct command *command, const struct bytes *args,
                                         uint32_t n_args, bool waits)
{
    if (LIKELY(!needs_own_timer(s, command, n_args))) return false;
    const uint64_t ns = calls_read_clock(s).ns - s->route->calls.command_started_at.ns;
    const struct server_limits *l = &s->config.limits;
    if (ns < l->slowlog_threshold_ns &&
        (l->latency_threshold_ns == 0 || ns < l->latency_threshold_ns))
        return false;
    /* The execution was short and the reply is not ready yet. calls_on_reply_ready() will report
     * the command later, with its waiting time included. */
    if (waits && ns < LONG_EXECUTION_MS * NS_PER_MS) return false;

    struct buf slowlog_args = buf_new(s->mem);
    encode_args(s, &slowlog_args, command, args, n_args);
    report_call_duration(s, c, buf_bytes(&slowlog_args), ns);
    buf_free(&slowlog_args);
    return true;
}

static struct pending_call *get_pending_call(struct server *s, struct pending_reply *a)
{
    struct command_stats *calls = &s->route->calls;

    if (a->call_timings != NULL) return a->call_timings;
    struct pending_call *w = calls->pending_call_pool;
    if (w == NULL) {
        w = mem_alloc_zeroed(s->mem, sizeof *w);
        w->runs = buf_new(s->mem);
        w->slowlog_args = buf_new(s->mem);
    } else {
        calls->pending_call_pool = w->next;
        calls->n_pooled_calls--;
    }
    w->reply_was_empty = a->state == PENDING_REPLY_FILLING;
    a->call_timings = w;
    return w;
}

static void append_call_run(struct pending_call *w, struct instant started_at, uint32_t command,
                            struct call_target target)
{
    if (w->runs.len > 0) {
        struct call_run *last = (struct call_run *)(void *)(w->runs.at + w->runs.len) - 1;
        if (last->command == command && last->started_at.ns == started_at.ns &&
            last->target.keyspace == target.keyspace && last->target.kind == target.kind) {
            last->n++;
            return;
        }
    }
    const struct call_run run = {started_at, target, 1, (uint16_t)command};
    buf_put(&w->runs, &run, sizeof run);
}

void calls_record_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                          uint32_t n_args)
{
    const struct command *command = c->last_command;
    struct pending_reply *a = c->last_reply;
    const struct call_target target = s->route->calls.target;

    s->route->calls.target = (struct call_target){0};
    if (a != NULL) {
        const struct bytes error = last_reply_error_text(a);
        if (UNLIKELY(error.len > 0)) {
            count_errors_by_code(s, target.keyspace, error, 1);
            /* a->last_reply_offset is the offset of the latest reply in the buffer. Move it past
             * this error, so that a later command that writes no reply does not count the error
             * again. */
            a->last_reply_offset = a->bytes.len;
            if (command == NULL) return;
            if (is_rejected(c, command, n_args)) {
                s->route->calls.by_command[command->id].rejected++;
                return;
            }
            s->route->calls.by_command[command->id].failed += !c->command_denied;
        }
    }
    if (UNLIKELY(command == NULL)) return;
    if (UNLIKELY(c->command_denied)) {
        s->route->calls.by_command[command->id].rejected++;
        c->command_denied = false;
        return;
    }
    const bool waits = a != NULL && a->state != PENDING_REPLY_READY;
    const bool was_reported = report_if_execution_was_slow(s, c, command, args, n_args, waits);
    if (!waits) {
        count_in_this_iteration(s, command->id, target, 1);
        return;
    }
    struct pending_call *w = get_pending_call(s, a);
    if (w->runs.len == 0 && !was_reported && is_slowlog_enabled(s))
        encode_args(s, &w->slowlog_args, command, args, n_args);
    append_call_run(w, s->now, command->id, target);
}

/* ---- finishing a call that waited ---- */

void calls_restart_timer(const struct server *s, struct pending_reply *a)
{
    if (a->call_timings != NULL) call_runs_of(a->call_timings)->started_at = s->now;
}

static void pending_call_free(struct server *s, struct pending_call *w)
{
    buf_free(&w->runs);
    buf_free(&w->slowlog_args);
    mem_free(s->mem, w, sizeof *w);
}

void calls_discard_timings(struct server *s, struct pending_reply *a)
{
    struct command_stats *calls = &s->route->calls;
    struct pending_call *w = a->call_timings;

    if (w == NULL) return;
    a->call_timings = NULL;
    w->runs.len = w->slowlog_args.len = 0;
    if (w->slowlog_args.cap > POOLED_BUFFER_BYTES_MAX) buf_free(&w->slowlog_args);
    if (w->runs.cap > POOLED_BUFFER_BYTES_MAX) buf_free(&w->runs);
    if (calls->n_pooled_calls == POOLED_CALLS_MAX) {
        pending_call_free(s, w);
        return;
    }
    w->next = calls->pending_call_pool;
    calls->pending_call_pool = w;
    calls->n_pooled_calls++;
}

/* Returns whether a slow command should be left out of the slow log, so that one pipeline cannot
 * fill the log. The command is left out if the log already has a command that this client sent in
 * the same event loop iteration, and that command waited more than half as long. Otherwise
 * remembers this command for the next comparison. */
static bool is_slowlog_duplicate(struct client_ctx *c, struct instant started_at, uint64_t ns)
{
    if (c == NULL) return false;
    if (c->slowlog_started_at.ns == started_at.ns && ns < 2 * c->slowlog_duration_ns) return true;
    c->slowlog_started_at = started_at;
    c->slowlog_duration_ns = ns;
    return false;
}

void calls_on_reply_ready(struct server *s, struct pending_reply *a)
{
    const struct pending_call *w = a->call_timings;
    const struct call_run *runs = call_runs_of(w);
    const size_t n = w->runs.len / sizeof *runs;

    if (w->reply_was_empty) {
        a->last_reply_offset = 0;
        const struct bytes error = last_reply_error_text(a);
        if (error.len > 0) {
            count_errors_by_code(s, runs->target.keyspace, error, 1);
            s->route->calls.by_command[runs->command].failed++;
        }
    }
    for (size_t i = 0; i < n; i++) {
        const uint64_t ns = s->now.ns - runs[i].started_at.ns;
        if (ns == 0) {
            count_in_this_iteration(s, runs[i].command, runs[i].target, runs[i].n);
            continue;
        }
        add_command_latency(s, runs[i].command, runs[i].n, ns);
        add_keyspace_latency(s, runs[i].target, runs[i].n, ns);
    }
    const uint64_t ns = s->now.ns - runs->started_at.ns;
    const bool was_reported = ns >= s->config.limits.slowlog_threshold_ns &&
                              is_slowlog_duplicate(a->client_ctx, runs->started_at, ns);
    report_call_duration(s, a->client_ctx,
                         was_reported ? (struct bytes){NULL, 0} : buf_bytes(&w->slowlog_args), ns);
    calls_discard_timings(s, a);
}

/* ---- reset, cleanup and sampling ---- */

void calls_reset(struct server *s)
{
    struct command_stats *calls = &s->route->calls;

    for (uint32_t i = 0; i < COMMAND_END; i++) {
        if (calls->by_command[i].buckets != NULL)
            mem_free(s->mem, calls->by_command[i].buckets, CALL_BUCKETS * sizeof(uint64_t));
        calls->calls_before_reset[i] += calls->by_command[i].calls + calls->by_command[i].rejected;
        calls->by_command[i] = (struct call_stats){0};
    }
    memset(calls->error_codes, 0, sizeof calls->error_codes);
    calls->n_errors = 0;
    calls->n_rates = 0;
}

uint64_t calls_count_since_start(const struct server *s, enum command_id command)
{
    const struct command_stats *calls = &s->route->calls;

    return calls->calls_before_reset[command] + calls->by_command[command].calls +
           calls->by_command[command].rejected;
}

void calls_free(struct server *s)
{
    struct command_stats *calls = &s->route->calls;

    calls_reset(s);
    slowlog_free(s);
    if (calls->saved_args.mem != NULL) buf_free(&calls->saved_args);
    while (calls->pending_call_pool != NULL) {
        struct pending_call *w = calls->pending_call_pool;
        calls->pending_call_pool = w->next;
        pending_call_free(s, w);
    }
}

void calls_sample_rates(struct server *s)
{
    struct command_stats *calls = &s->route->calls;

    if (s->mem->used > calls->memory_peak) calls->memory_peak = s->mem->used;
    const uint32_t at = calls->n_rates++ % RATE_SAMPLES;
    calls->rates[at].at = s->now;
    calls->rates[at].commands = s->stats.commands;
    calls->rates[at].bytes_in = s->stats.bytes_in;
    calls->rates[at].bytes_out = s->stats.bytes_out;
}

/* ---- INFO ---- */

/* Subcommands appear as "config|get", as in Redis. */
void calls_write_commandstats(struct server *s, struct buf *out)
{
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct call_stats *c = &s->route->calls.by_command[i];
        if (c->calls + c->rejected == 0) continue;
        buf_putf(out,
                 "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,"
                 "failed_calls=%llu\r\n",
                 command_by_id((enum command_id)i)->name, (unsigned long long)c->calls,
                 (unsigned long long)(c->total_ns / 1000),
                 c->calls == 0 ? 0.0 : (double)c->total_ns / 1000 / (double)c->calls,
                 (unsigned long long)c->rejected, (unsigned long long)c->failed);
    }
}

/* Returns the latency percentile `fraction` (0.99 for p99) in microseconds, as an upper limit. */
static uint64_t percentile_us(const struct call_stats *c, double fraction)
{
    const uint64_t wanted = (uint64_t)((double)c->calls * fraction);
    uint64_t seen = 0;

    for (uint32_t i = 0; i < CALL_BUCKETS; i++) {
        seen += c->buckets[i];
        if (seen > 0 && seen >= wanted) return calls_bucket_end_us(i);
    }
    return calls_bucket_end_us(CALL_BUCKETS - 1);
}

void calls_write_latencystats(struct server *s, struct buf *out)
{
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct call_stats *c = &s->route->calls.by_command[i];
        if (c->calls == 0) continue;
        buf_putf(out, "latency_percentiles_usec_%s:p50=%llu.000,p99=%llu.000,p99.9=%llu.000\r\n",
                 command_by_id((enum command_id)i)->name, (unsigned long long)percentile_us(c, 0.5),
                 (unsigned long long)percentile_us(c, 0.99),
                 (unsigned long long)percentile_us(c, 0.999));
    }
}

void calls_write_errorstats(struct server *s, struct viewer viewer, struct buf *out)
{
    const struct error_code_stats *codes = s->route->calls.error_codes;

    for (uint32_t i = 0; i < ERROR_STATS_CODES_MAX && codes[i].n > 0; i++)
        if (may_see_error_code(viewer, bytes_of_str(codes[i].text)))
            buf_putf(out, "errorstat_%s:count=%llu\r\n", codes[i].text,
                     (unsigned long long)codes[i].n);
}

bool calls_compute_rates(const struct server *s, struct call_rates *out)
{
    const struct command_stats *calls = &s->route->calls;

    if (calls->n_rates < 2) return false;
    const uint32_t last = calls->n_rates - 1;
    const uint32_t first = last >= RATE_SAMPLES ? last - RATE_SAMPLES + 1 : 0;
    const uint32_t a = first % RATE_SAMPLES, b = last % RATE_SAMPLES;
    const double elapsed_s = (double)(calls->rates[b].at.ns - calls->rates[a].at.ns) /
                             (double)NS_PER_SEC;
    if (elapsed_s <= 0) return false;
    *out = (struct call_rates){
        (double)(calls->rates[b].commands - calls->rates[a].commands) / elapsed_s,
        (double)(calls->rates[b].bytes_in - calls->rates[a].bytes_in) / elapsed_s,
        (double)(calls->rates[b].bytes_out - calls->rates[a].bytes_out) / elapsed_s,
    };
    return true;
}
