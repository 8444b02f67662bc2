/* SPDX-License-Identifier: Apache-2.0 */
/* Counts and times the commands of clients. calls.h explains how a call is measured. */
#include "route/route.h"

#include <stdio.h>

enum {
    FREE_WAITS_MAX = 4096,
    /* When a struct call_wait is kept for reuse, each of its buffers is freed if it is
     * larger than this. */
    FREE_WORDS_BYTES_MAX = 1024,
    /* A command whose execution takes this long enters the slow log with its execution
     * time alone, without the time that it then waits for a commit. */
    WORK_MS = 1,
};

/* Consecutive calls of one command on one keyspace that were read in the same event loop
 * iteration and share a pending reply. */
struct call_run {
    struct instant began;
    struct call_target target;
    uint32_t n;
    uint16_t command;
};

struct call_wait {
    /* Next in calls.free_waits, the list of unused structs that are kept for reuse. */
    struct call_wait *next;
    /* Array of struct call_run: the commands that wait for the pending reply, in order of
     * arrival. */
    struct buf runs;
    /* Arguments of the first command that waits for the pending reply, kept for the slow
     * log. Empty if that command is not to be logged. */
    struct buf words;
    /* The pending reply had no content yet when the command was recorded. So
     * calls_ended() must check whether the reply is an error, for the error
     * statistics. */
    bool filling;
};

/* Whether a command's work depends on its keys or arguments, which means that its
 * complexity in command.def is not "O(1)". */
/* clang-format off */
static const bool call_may_take_long[COMMAND_END] = {
#define COMMAND(id_, name_, arity_, keys_, eval_, flags_, group_, since_, complexity_,   \
                ...)                                                                     \
    [COMMAND_##id_] = sizeof(complexity_) != sizeof "O(1)",
#include "data/command.def"
#undef COMMAND
};
/* clang-format on */

struct instant calls_clock(const struct server *s)
{
    if (s->config.clock == NULL) return s->now;
    const struct instant t = s->config.clock(s->config.world);
    return t.ns > s->now.ns ? t : s->now;
}

/* ---- counting ---- */

/* Returns the histogram bucket for a duration in microseconds. Each power of two is
 * divided into CALL_STEPS buckets. */
static uint32_t bucket_of(uint64_t us)
{
    if (us < CALL_STEPS) return (uint32_t)us;
    const uint32_t power = 63 - (uint32_t)__builtin_clzll(us);
    const uint32_t step = (uint32_t)(us >> (power - 2)) & (CALL_STEPS - 1);
    const uint32_t at = (power - 1) * CALL_STEPS + step;
    return at < CALL_BUCKETS ? at : CALL_BUCKETS - 1;
}

uint64_t calls_bucket_end_us(uint32_t at)
{
    if (at < CALL_STEPS) return at + 1;
    const uint32_t power = at / CALL_STEPS + 1;
    return (uint64_t)(CALL_STEPS + at % CALL_STEPS + 1) << (power - 2);
}

static void count(struct server *s, uint32_t command, uint32_t n, uint64_t ns)
{
    struct call_stats *c = &s->route->calls.of[command];

    if (c->buckets == NULL) c->buckets = mem_alloc_zeroed(s->mem, CALL_BUCKETS * sizeof(uint64_t));
    c->calls += n;
    c->ns += n * ns;
    c->buckets[bucket_of(ns / 1000)] += n;
}

static void count_requests(struct server *s, struct call_target target, uint32_t n, uint64_t ns)
{
    if (n == 0 || target.kind == CALL_UNTIMED) return;
    struct keyspace_stats *k = keyspace_stats_edit(s, target.keyspace);
    histogram_add(target.kind == CALL_WRITE ? &k->writes : &k->reads, ns, n);
}

static void batch_end(struct server *s, struct call_batch *batch, uint64_t ns)
{
    for (enum call_kind kind = CALL_READ; kind < CALL_KINDS; kind++) {
        count_requests(s, (struct call_target){batch->keyspace, kind}, batch->n[kind], ns);
        batch->n[kind] = 0;
    }
}

/* Records `n` calls that finished in the event loop iteration in which they arrived.
 * calls_end_iteration() determines their duration. */
static inline void count_now(struct server *s, uint32_t command, struct call_target target,
                             uint32_t n)
{
    struct calls *calls = &s->route->calls;
    const uint32_t at = target.keyspace % CALL_BATCHES;
    struct call_batch *batch = &calls->batches[at];

    if (calls->n_answered == 0) calls->since = s->now;
    if (calls->now[command] == 0) calls->answered[calls->n_answered++] = (uint16_t)command;
    calls->now[command] += n;
    if (target.kind == CALL_UNTIMED) return;
    if (UNLIKELY(batch->keyspace != target.keyspace)) {
        /* Another keyspace has the same index, so its batch ends early. */
        if (calls->batches_used >> at & 1) batch_end(s, batch, calls_clock(s).ns - calls->since.ns);
        batch->keyspace = target.keyspace;
    }
    batch->n[target.kind] += n;
    calls->batches_used |= UINT32_C(1) << at;
}

void calls_end_iteration(struct server *s)
{
    struct calls *calls = &s->route->calls;

    if (calls->n_answered == 0) return;
    /* The calls end at s->now, which the host updates just before it ends an event loop
     * iteration. If the calls began after that update, read the clock instead. */
    const struct instant end = s->now.ns > calls->since.ns ? s->now : calls_clock(s);
    const uint64_t ns = end.ns - calls->since.ns;
    for (uint32_t i = 0; i < calls->n_answered; i++) {
        const uint16_t command = calls->answered[i];
        count(s, command, calls->now[command], ns);
        calls->now[command] = 0;
    }
    calls->n_answered = 0;
    for (; calls->batches_used != 0; calls->batches_used &= calls->batches_used - 1)
        batch_end(s, &calls->batches[__builtin_ctz(calls->batches_used)], ns);
}

/* ---- errors ---- */

static size_t code_len(struct bytes error)
{
    size_t len = 0;

    while (len < error.len && len < CALL_CODE_MAX && error.at[len] >= 'A' && error.at[len] <= 'Z')
        len++;
    return len;
}

/* Counts `n` errors under their code. Only servers generate codes, so there are few. If
 * the table is full, a new code counts only toward the total. */
static void code_count(struct server *s, uint32_t keyspace, struct bytes error, uint32_t n)
{
    struct calls *calls = &s->route->calls;
    const size_t len = code_len(error);

    if (n == 0) return;
    keyspace_stats_add_errors(keyspace_stats_edit(s, keyspace), (struct bytes){error.at, len}, n);
    calls->errors += n;
    for (uint32_t i = 0; i < CALL_CODES_MAX && len > 0; i++) {
        struct call_code *code = &calls->codes[i];
        if (code->n == 0) memcpy(code->text, error.at, len);
        if (!bytes_equal(bytes_of_str(code->text), (struct bytes){error.at, len})) continue;
        code->n += n;
        return;
    }
}

void calls_failed(struct server *s, const char *error, uint32_t n)
{
    code_count(s, 0, bytes_of_str(error), n);
}

static struct call_run *runs_of(const struct call_wait *w)
{
    return (struct call_run *)(void *)w->runs.at;
}

void calls_replaced(struct server *s, const struct pending_reply *a, const char *error)
{
    const struct call_wait *w = a->waits;

    if (w == NULL)
        calls_failed(s, error, a->replies);
    else /* If w->filling is set, calls_ended() counts the first error. */
        code_count(s, runs_of(w)->target.keyspace, bytes_of_str(error), a->replies - w->filling);
}

/* Returns the text of the last reply in `a` if that reply is an error, else an empty
 * string. */
static struct bytes error_of(const struct pending_reply *a)
{
    if (a->bytes.len <= a->mark || a->bytes.at[a->mark] != '-') return (struct bytes){NULL, 0};
    return (struct bytes){a->bytes.at + a->mark + 1, a->bytes.len - a->mark - 1};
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
 * timed, unless the slow log threshold is below WORK_MS. */
static bool is_timed(const struct server *s, const struct command *command, uint32_t n_args)
{
    enum { FEW_ARGS = 32 };
    const bool goes_by_args = command->last_key < 0 || (command->flags & CF_FAST) != 0;

    return (call_may_take_long[command->id] && (!goes_by_args || n_args > FEW_ARGS)) ||
           s->config.limits.slow_ns < WORK_MS * NS_PER_MS;
}

void calls_begin(struct server *s, const struct command *command, uint32_t n_args)
{
    if (UNLIKELY(is_timed(s, command, n_args))) s->route->calls.began = calls_clock(s);
}

void calls_target_first_key(struct server *s, const struct client_ctx *c,
                            const struct command *command, const struct bytes *args,
                            uint32_t n_args)
{
    const uint32_t at = command_next_key(command, 0, args, n_args);
    const struct meta_keyspace *k = meta_keyspace_for_key(&s->meta, c->database,
                                                          at != 0 ? args[at] : BYTES_OF(""));

    if (k != NULL) calls_target(&s->route->calls, k->id, (command->flags & CF_WRITE) != 0, false);
}

static bool tells_slow(const struct server *s)
{
    return s->config.limits.slow_ns != UINT64_MAX && s->config.limits.slow_calls_max > 0;
}

static void tell(struct server *s, const struct client_ctx *c, struct bytes words, uint64_t ns)
{
    latency_add(s, LATENCY_COMMAND, ns);
    if (tells_slow(s) && ns >= s->config.limits.slow_ns && words.len > 0)
        slowlog_add(s, c, words, ns);
}

/* Reports a command to the slow log and the latency monitor if its execution was slow,
 * not counting any wait for a commit. Returns true if the command was reported. */
static bool timed(struct server *s, const struct client_ctx *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args, bool waits)
{
    if (LIKELY(!is_timed(s, command, n_args))) return false;
    const uint64_t ns = calls_clock(s).ns - s->route->calls.began.ns;
    const struct server_limits *l = &s->config.limits;
    if (ns < l->slow_ns && (l->latency_ns == 0 || ns < l->latency_ns)) return false;
    /* The execution was short and the reply is not ready yet. calls_ended() will report
     * the command later, with its waiting time included. */
    if (waits && ns < WORK_MS * NS_PER_MS) return false;

    struct buf words = buf_new(s->mem);
    slowlog_words(&words, command, args, n_args);
    tell(s, c, buf_bytes(&words), ns);
    buf_free(&words);
    return true;
}

static struct call_wait *wait_of(struct server *s, struct pending_reply *a)
{
    struct calls *calls = &s->route->calls;

    if (a->waits != NULL) return a->waits;
    struct call_wait *w = calls->free_waits;
    if (w == NULL) {
        w = mem_alloc_zeroed(s->mem, sizeof *w);
        w->runs = buf_new(s->mem);
        w->words = buf_new(s->mem);
    } else {
        calls->free_waits = w->next;
        calls->n_free_waits--;
    }
    w->filling = a->state == PENDING_REPLY_FILLING;
    a->waits = w;
    return w;
}

static void run_add(struct call_wait *w, struct instant began, uint32_t command,
                    struct call_target target)
{
    if (w->runs.len > 0) {
        struct call_run *last = (struct call_run *)(void *)(w->runs.at + w->runs.len) - 1;
        if (last->command == command && last->began.ns == began.ns &&
            last->target.keyspace == target.keyspace && last->target.kind == target.kind) {
            last->n++;
            return;
        }
    }
    const struct call_run run = {began, target, 1, (uint16_t)command};
    buf_put(&w->runs, &run, sizeof run);
}

void calls_note(struct server *s, struct client_ctx *c, const struct bytes *args, uint32_t n_args)
{
    const struct command *command = c->last_command;
    struct pending_reply *a = c->last_answer;
    const struct call_target target = s->route->calls.target;

    s->route->calls.target = (struct call_target){0};
    if (a != NULL) {
        const struct bytes error = error_of(a);
        if (UNLIKELY(error.len > 0)) {
            code_count(s, target.keyspace, error, 1);
            /* a->mark is the offset of the latest reply in the buffer. Move it past this
             * error, so that a later command that writes no reply does not count the
             * error again. */
            a->mark = a->bytes.len;
            if (command == NULL) return;
            if (is_rejected(c, command, n_args)) {
                s->route->calls.of[command->id].rejected++;
                return;
            }
            s->route->calls.of[command->id].failed += !c->denied;
        }
    }
    if (UNLIKELY(command == NULL)) return;
    if (UNLIKELY(c->denied)) {
        s->route->calls.of[command->id].rejected++;
        c->denied = false;
        return;
    }
    const bool waits = a != NULL && a->state != PENDING_REPLY_READY;
    const bool told = timed(s, c, command, args, n_args, waits);
    if (!waits) {
        count_now(s, command->id, target, 1);
        return;
    }
    struct call_wait *w = wait_of(s, a);
    if (w->runs.len == 0 && !told && tells_slow(s)) slowlog_words(&w->words, command, args, n_args);
    run_add(w, s->now, command->id, target);
}

/* ---- finishing a call that waited ---- */

void calls_restart(const struct server *s, struct pending_reply *a)
{
    if (a->waits != NULL) runs_of(a->waits)->began = s->now;
}

void calls_forget(struct server *s, struct pending_reply *a)
{
    struct calls *calls = &s->route->calls;
    struct call_wait *w = a->waits;

    if (w == NULL) return;
    a->waits = NULL;
    w->runs.len = w->words.len = 0;
    if (w->words.cap > FREE_WORDS_BYTES_MAX) buf_free(&w->words);
    if (w->runs.cap > FREE_WORDS_BYTES_MAX) buf_free(&w->runs);
    if (calls->n_free_waits == FREE_WAITS_MAX) {
        buf_free(&w->runs);
        buf_free(&w->words);
        mem_free(s->mem, w, sizeof *w);
        return;
    }
    w->next = calls->free_waits;
    calls->free_waits = w;
    calls->n_free_waits++;
}

/* Returns whether a slow command should be left out of the slow log, so that one pipeline
 * cannot fill the log. That is so if the log already has a command of this client that
 * arrived in the same event loop iteration and waited more than half as long. Otherwise
 * remembers this command for the next comparison. */
static bool is_told(struct client_ctx *c, struct instant began, uint64_t ns)
{
    if (c == NULL) return false;
    if (c->told_began.ns == began.ns && ns < 2 * c->told_ns) return true;
    c->told_began = began;
    c->told_ns = ns;
    return false;
}

void calls_ended(struct server *s, struct pending_reply *a)
{
    const struct call_wait *w = a->waits;
    const struct call_run *runs = runs_of(w);
    const size_t n = w->runs.len / sizeof *runs;

    if (w->filling) {
        a->mark = 0;
        const struct bytes error = error_of(a);
        if (error.len > 0) {
            code_count(s, runs->target.keyspace, error, 1);
            s->route->calls.of[runs->command].failed++;
        }
    }
    for (size_t i = 0; i < n; i++) {
        const uint64_t ns = s->now.ns - runs[i].began.ns;
        if (ns == 0) {
            count_now(s, runs[i].command, runs[i].target, runs[i].n);
            continue;
        }
        count(s, runs[i].command, runs[i].n, ns);
        count_requests(s, runs[i].target, runs[i].n, ns);
    }
    const uint64_t ns = s->now.ns - runs->began.ns;
    const bool told = ns >= s->config.limits.slow_ns && is_told(a->client_ctx, runs->began, ns);
    tell(s, a->client_ctx, told ? (struct bytes){NULL, 0} : buf_bytes(&w->words), ns);
    calls_forget(s, a);
}

/* ---- reset, cleanup and sampling ---- */

void calls_reset(struct server *s)
{
    struct calls *calls = &s->route->calls;

    for (uint32_t i = 0; i < COMMAND_END; i++) {
        if (calls->of[i].buckets != NULL)
            mem_free(s->mem, calls->of[i].buckets, CALL_BUCKETS * sizeof(uint64_t));
        calls->before_reset[i] += calls->of[i].calls + calls->of[i].rejected;
        calls->of[i] = (struct call_stats){0};
    }
    memset(calls->codes, 0, sizeof calls->codes);
    calls->errors = 0;
    calls->n_rates = 0;
}

uint64_t calls_since_start(const struct server *s, enum command_id command)
{
    const struct calls *calls = &s->route->calls;

    return calls->before_reset[command] + calls->of[command].calls + calls->of[command].rejected;
}

void calls_free(struct server *s)
{
    struct calls *calls = &s->route->calls;

    calls_reset(s);
    slowlog_free(s);
    while (calls->free_waits != NULL) {
        struct call_wait *w = calls->free_waits;
        calls->free_waits = w->next;
        buf_free(&w->runs);
        buf_free(&w->words);
        mem_free(s->mem, w, sizeof *w);
    }
    calls->n_free_waits = 0;
}

void calls_sweep(struct server *s)
{
    struct calls *calls = &s->route->calls;

    if (s->mem->used > calls->memory_peak) calls->memory_peak = s->mem->used;
    const uint32_t at = calls->n_rates++ % RATE_SAMPLES;
    calls->rates[at].at = s->now;
    calls->rates[at].commands = s->stats.commands;
    calls->rates[at].bytes_in = s->stats.bytes_in;
    calls->rates[at].bytes_out = s->stats.bytes_out;
}

/* ---- INFO ---- */

/* Subcommands appear as "config|get", as in Redis. */
void calls_info_commands(struct server *s, struct buf *out)
{
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct call_stats *c = &s->route->calls.of[i];
        if (c->calls + c->rejected == 0) continue;
        buf_putf(out,
                 "cmdstat_%s:calls=%llu,usec=%llu,usec_per_call=%.2f,rejected_calls=%llu,"
                 "failed_calls=%llu\r\n",
                 command_by_id((enum command_id)i)->name, (unsigned long long)c->calls,
                 (unsigned long long)(c->ns / 1000),
                 c->calls == 0 ? 0.0 : (double)c->ns / 1000 / (double)c->calls,
                 (unsigned long long)c->rejected, (unsigned long long)c->failed);
    }
}

/* Returns an upper limit in microseconds for the duration of the fastest fraction `part`
 * of the calls. */
static uint64_t percentile_us(const struct call_stats *c, double part)
{
    const uint64_t wanted = (uint64_t)((double)c->calls * part);
    uint64_t seen = 0;

    for (uint32_t i = 0; i < CALL_BUCKETS; i++) {
        seen += c->buckets[i];
        if (seen > 0 && seen >= wanted) return calls_bucket_end_us(i);
    }
    return calls_bucket_end_us(CALL_BUCKETS - 1);
}

void calls_info_latency(struct server *s, struct buf *out)
{
    for (uint32_t i = 1; i < COMMAND_END; i++) {
        const struct call_stats *c = &s->route->calls.of[i];
        if (c->calls == 0) continue;
        buf_putf(out, "latency_percentiles_usec_%s:p50=%llu.000,p99=%llu.000,p99.9=%llu.000\r\n",
                 command_by_id((enum command_id)i)->name, (unsigned long long)percentile_us(c, 0.5),
                 (unsigned long long)percentile_us(c, 0.99),
                 (unsigned long long)percentile_us(c, 0.999));
    }
}

void calls_info_errors(struct server *s, struct buf *out)
{
    for (uint32_t i = 0; i < CALL_CODES_MAX && s->route->calls.codes[i].n > 0; i++)
        buf_putf(out, "errorstat_%s:count=%llu\r\n", s->route->calls.codes[i].text,
                 (unsigned long long)s->route->calls.codes[i].n);
}

bool calls_rates(const struct server *s, struct call_rates *out)
{
    const struct calls *calls = &s->route->calls;

    if (calls->n_rates < 2) return false;
    const uint32_t last = calls->n_rates - 1;
    const uint32_t first = last >= RATE_SAMPLES ? last - RATE_SAMPLES + 1 : 0;
    const uint32_t a = first % RATE_SAMPLES, b = last % RATE_SAMPLES;
    const double s_passed = (double)(calls->rates[b].at.ns - calls->rates[a].at.ns) /
                            (double)NS_PER_SEC;
    if (s_passed <= 0) return false;
    *out = (struct call_rates){
        (double)(calls->rates[b].commands - calls->rates[a].commands) / s_passed,
        (double)(calls->rates[b].bytes_in - calls->rates[a].bytes_in) / s_passed,
        (double)(calls->rates[b].bytes_out - calls->rates[a].bytes_out) / s_passed,
    };
    return true;
}
