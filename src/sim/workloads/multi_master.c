/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the MODE multi workload for strings and counters. See multi_master.h. */
#include "sim/workloads/multi_master.h"

#include <inttypes.h>
#include <stdio.h>

#include "sim/faults/flipped_byte.h"
#include "sim/workloads/caller.h"
#include "sim/workloads/client.h"

enum {
    /* Number of clients. Their node numbers in the simulated network start at
     * WORKLOAD_NODE. */
    CLIENTS = WORKLOAD_CLIENTS_MAX,
    HOT = 4,
    /* Number of keys in use. Text keys and number keys alternate, and the first HOT keys
     * get most requests. */
    PLACES = 20,
    /* After this many requests for one key, the clients switch to a key with a new
     * name. */
    ASKS_PER_KEY = 40,
    /* Number of VGET contexts that are kept for later VSET and VDEL commands. */
    CONTEXTS = 6,
    /* Maximum length, in hex digits, of a stored causal context (the list of versions
     * that VGET returns). */
    CONTEXT_MAX = 1000,
    EXEC_MAX = 3,
};

struct read_context {
    char key[24];
    char text[CONTEXT_MAX + 1];
};

enum doing { RESTS = 0, WRITES, READS, READS_CONTEXT, COUNTS, TAKES_TOKEN, RESUMES };

struct one {
    struct multi_clients *all;
    uint32_t index;
    struct prng prng;
    struct caller_permissions caller;
    enum doing doing;
    uint32_t answers_left;
    char key[24]; /* The key of the pending read. */
    /* The pending request has `n` writes. Their unique numbers from sites_ask() are
     * consecutive and start at `first`. */
    uint32_t first, n;
    uint32_t wrote;       /* Number of the last acknowledged write on this connection, or 0. */
    struct sight session; /* The writes that this connection has seen. */
    /* Version vector of the writes that the connection had seen when the client received
     * `token` from SESSION TOKEN. */
    struct sight token_covers;
    struct buf token; /* The session token, or empty if there is none. */
    bool resumed;
    bool is_lost; /* The session has received LOST. */
};

struct multi_clients {
    struct world *world;
    struct one list[CLIENTS];
    uint32_t asked[PLACES], generation[PLACES];
    /* For each key in use, whether a client has already made the value large with a
     * SETRANGE at a high offset (ASK_FAR). */
    bool large[PLACES];
    uint32_t n_asked;
    struct read_context contexts[CONTEXTS];
    uint32_t n_contexts;
    bool asking;
    /* Every server has a replica for the whole run, so a request is forwarded only while
     * that replica is not ready. */
    bool all_serve;
};

/* ---- keys ---- */

static bool is_number(uint32_t place)
{
    return place % 2 == 1;
}

static uint32_t draw_place(struct one *c)
{
    return (uint32_t)prng_below(&c->prng, prng_chance(&c->prng, 600) ? HOT : PLACES);
}

static void name_key(struct multi_clients *m, uint32_t place, char out[24])
{
    if (m->asked[place]++ >= ASKS_PER_KEY) {
        m->asked[place] = 0;
        m->generation[place]++;
        m->large[place] = false;
    }
    snprintf(out, 24, "own:%c%" PRIu32 "-%" PRIu32, is_number(place) ? 'n' : 't', place,
             m->generation[place]);
}

/* ---- writes ---- */

/* Appends the command for write `a`, whose number is `n`. */
static void put_command(struct buf *out, const struct ask *a, uint32_t n, const char *context)
{
    const bool number = a->key[4] == 'n';
    char value[24];

    snprintf(value, sizeof value, number ? "%" PRId64 : "%" PRId64 ".",
             number && a->kind == ASK_SET ? n * ASK_SETS : (int64_t)n);
    switch (a->kind) {
    case ASK_SET:
        if (a->by_context)
            buf_putf(out, "VSET %s %s %s\r\n", a->key, context, value);
        else if (a->deadline_ms > 0)
            buf_putf(out, "SET %s %s PXAT %" PRId64 "\r\n", a->key, value, a->deadline_ms);
        else
            buf_putf(out, "SET %s %s\r\n", a->key, value);
        break;
    case ASK_APPEND: buf_putf(out, "APPEND %s %s\r\n", a->key, value); break;
    case ASK_ADD: buf_putf(out, "INCRBY %s %s\r\n", a->key, value); break;
    case ASK_REMOVE:
        if (a->by_context)
            buf_putf(out, "VDEL %s %s\r\n", a->key, context);
        else
            buf_putf(out, "DEL %s\r\n", a->key);
        break;
    case ASK_DEADLINE: buf_putf(out, "PEXPIREAT %s %" PRId64 "\r\n", a->key, a->deadline_ms); break;
    case ASK_PERSIST: buf_putf(out, "PERSIST %s\r\n", a->key); break;
    case ASK_FAR: buf_putf(out, "SETRANGE %s %d .%s\r\n", a->key, ASK_FAR_AT, value); break;
    }
}

static int64_t draw_deadline(struct one *c)
{
    return world_unix(c->all->world).ms + (int64_t)prng_range(&c->prng, 300, 12000);
}

static enum ask_kind draw_kind(struct one *c, bool number)
{
    const uint64_t dice = prng_below(&c->prng, 100);

    if (dice < 12) return ASK_REMOVE;
    if (dice < 22) return ASK_DEADLINE;
    if (dice < 26) return ASK_PERSIST;
    if (number) return dice < 40 ? ASK_SET : ASK_ADD;
    return dice < 65 ? ASK_SET : ASK_APPEND;
}

/* Returns the machine that will execute the client's next write, or ASK_ANY. After a restart,
 * a replica waits for the cluster time, and its server forwards the writes of sessions. */
static uint32_t executing_machine(const struct one *c)
{
    const struct shard *replica = sites_replica(c->all->world, c->caller.target);

    return c->all->all_serve && replica != NULL && shard_is_ready_leader(replica) ? c->caller.target
                                                                                  : ASK_ANY;
}

static void ask_one(struct one *c, struct buf *out, struct ask *a, const char *context)
{
    struct multi_clients *m = c->all;

    a->machine = executing_machine(c);
    if (!sites_can_tell(m->world, a)) a->kind = ASK_SET;
    m->n_asked = sites_ask(m->world, a);
    put_command(out, a, m->n_asked, context);
    c->n++;
}

static void write_one(struct one *c, struct buf *out, uint32_t place, uint32_t exec)
{
    struct ask a = {.kind = draw_kind(c, is_number(place)), .exec = exec};

    name_key(c->all, place, a.key);
    if (!is_number(place) && !c->all->large[place] &&
        (c->all->world->plan->traits & PLAN_LARGE) != 0 && prng_chance(&c->prng, 100)) {
        c->all->large[place] = true;
        a.kind = ASK_FAR;
    }
    if (a.kind == ASK_DEADLINE || (a.kind == ASK_SET && prng_chance(&c->prng, 150)))
        a.deadline_ms = draw_deadline(c);
    ask_one(c, out, &a, NULL);
}

/* Appends a VSET or VDEL that replaces the versions from an earlier VGET, which may have
 * run long ago on another replica. */
static void write_by_context(struct one *c, struct buf *out)
{
    struct multi_clients *m = c->all;
    const struct read_context *r = &m->contexts[prng_below(&c->prng, m->n_contexts)];
    struct ask a = {.kind = prng_chance(&c->prng, 250) ? ASK_REMOVE : ASK_SET};

    memcpy(a.key, r->key, sizeof a.key);
    sites_context(m->world, bytes_of_str(r->text), &a);
    ask_one(c, out, &a, r->text);
}

/* Appends to `out` a transaction (MULTI to EXEC) with several writes. Each write uses a
 * different key. The transaction becomes one log entry, in which the checker might not be
 * able to distinguish two writes to the same key. */
static void write_several(struct one *c, struct buf *out)
{
    const uint32_t exec = c->all->n_asked + 1;
    const uint32_t from = draw_place(c), n = (uint32_t)prng_range(&c->prng, 2, EXEC_MAX);

    buf_putf(out, "MULTI\r\n");
    for (uint32_t i = 0; i < n; i++)
        write_one(c, out, (from + i) % PLACES, exec);
    buf_putf(out, "EXEC\r\n");
    c->answers_left = n + 2;
}

static void ask_writes(struct one *c, struct buf *out)
{
    c->doing = WRITES;
    c->answers_left = 1;
    c->n = 0;
    c->first = c->all->n_asked + 1;
    if (c->all->n_contexts > 0 && prng_chance(&c->prng, 200))
        write_by_context(c, out);
    else if (prng_chance(&c->prng, 150))
        write_several(c, out);
    else
        write_one(c, out, draw_place(c), 0);
}

/* ---- reads and sessions ---- */

static void ask_read(struct one *c, struct buf *out)
{
    const uint32_t place = draw_place(c);
    const bool context = !is_number(place) && prng_chance(&c->prng, 500);

    name_key(c->all, place, c->key);
    c->doing = context ? READS_CONTEXT : READS;
    buf_putf(out, "%s %s\r\n", context ? "VGET" : "GET", c->key);
}

static void ask(struct one *c)
{
    struct buf out = buf_new(&c->all->world->mem);
    const uint64_t dice = prng_below(&c->prng, 100);

    c->answers_left = 1;
    if (c->token.len > 0 && !c->resumed) {
        c->doing = RESUMES;
        buf_putf(&out, "SESSION RESUME %.*s\r\n", (int)c->token.len, (const char *)c->token.at);
    } else if (dice < 6) {
        c->doing = TAKES_TOKEN;
        buf_putf(&out, "SESSION TOKEN\r\n");
    } else if (dice < 10 && c->wrote != 0) {
        c->doing = COUNTS;
        buf_putf(&out, "WAIT %" PRIu32 " 300\r\n", c->all->world->plan->machines - 1);
    } else if (dice < 35) {
        ask_read(c, &out);
    } else {
        ask_writes(c, &out);
    }
    buf_put_u8(&out, 0);
    world_log(c->all->world, "     client %" PRIu32 " sends to s%" PRIu32 ": %.*s", c->index,
              c->caller.target + 1, (int)out.len - 3, (const char *)out.at);
    caller_ask(&c->caller, (const char *)out.at);
    buf_free(&out);
}

/* ---- replies ---- */

static bool starts(struct bytes b, const char *word)
{
    const size_t len = strlen(word);

    return b.len >= len && memcmp(b.at, word, len) == 0;
}

/* Returns the outcome that an error reply implies. Fails the run if the error is
 * unexpected. */
static enum ask_end end_of_error(struct one *c, struct bytes text)
{
    static const char *const no[] = {"NOLEADER ", "NOQUORUM ", "FULL ",      "STALE ",
                                     "LOADING ",  "TRYAGAIN ", "CLOCKSKEW ", "EXECABORT "};

    if (starts(text, "UNCERTAIN ")) return ASK_UNKNOWN;
    if (starts(text, "CORRUPT ") && flipped_byte_is_planned(c->all->world->plan))
        return ASK_REFUSED;
    if (starts(text, "LOST ") && (sites_has_lost_write(c->all->world, &c->session) ||
                                  sites_has_lost_write(c->all->world, &c->token_covers))) {
        c->is_lost = true;
        return ASK_REFUSED;
    }
    /* Under CONFLICT merge, the test's Lua script concatenates concurrent values. The
     * resulting number may be too large for INCRBY, which then reports that the value is
     * not an integer. */
    if (starts(text, error_by_code(ERROR_NOT_INT)->text) &&
        strstr(clients_policy(c->all->world), "merge") != NULL)
        return ASK_REFUSED;
    for (uint32_t i = 0; i < sizeof no / sizeof no[0]; i++)
        if (starts(text, no[i])) return ASK_REFUSED;
    world_fail(c->all->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

static void end_writes(struct one *c, const struct parsed_reply *a)
{
    struct world *w = c->all->world;
    const struct parsed_part *p = &a->parts[0];
    const bool exec = p->type == '*';

    for (uint32_t i = 0; i < c->n; i++) {
        const struct parsed_part *one = exec ? p + 1 + i : p;
        enum ask_end end = one->type == '-'                  ? end_of_error(c, one->b)
                           : one->type == ':' && one->n == 0 ? ASK_REFUSED
                                                             : ASK_DONE;
        sites_end(w, c->first + i, end);
        if (end != ASK_DONE) continue;
        c->wrote = c->first + i;
        sites_note(w, &c->session, c->wrote);
    }
    c->n = 0;
}

static void keep_context(struct one *c, const struct parsed_reply *a)
{
    struct multi_clients *m = c->all;
    const struct bytes text = a->parts[1].b;

    for (uint32_t i = 3; i < a->n; i++)
        sites_note_value(m->world, &c->session, a->parts[i].b);
    if (text.len > CONTEXT_MAX) return;
    const uint32_t at = m->n_contexts < CONTEXTS ? m->n_contexts++
                                                 : (uint32_t)prng_below(&c->prng, CONTEXTS);
    memcpy(m->contexts[at].key, c->key, sizeof c->key);
    snprintf(m->contexts[at].text, CONTEXT_MAX + 1, "%.*s", (int)text.len, (const char *)text.at);
}

/* Stores a session token, and often moves to the next server to resume the session
 * there. */
static void keep_token(struct one *c, struct bytes text)
{
    c->token.len = 0;
    buf_put(&c->token, text.at, text.len);
    c->token_covers = c->session;
    c->resumed = true;
    if (prng_chance(&c->prng, 400)) return;
    caller_next(&c->caller);
    caller_give_up(&c->caller);
}

static void handle_reply(void *ctx, const struct parsed_reply *a)
{
    struct one *c = ctx;
    struct world *w = c->all->world;
    const struct parsed_part *p = &a->parts[0];
    const enum doing was = c->doing;

    if (was == RESTS) world_fail(w, "a reply arrived without a request");
    if (--c->answers_left > 0) return;
    c->doing = RESTS;
    if (was == WRITES) {
        end_writes(c, a);
    } else if (p->type == '-') {
        (void)end_of_error(c, p->b);
        /* A resumed session gets errors until the replica has all of the session's
         * writes. Such a write may have been lost with a disk, so sometimes drop the
         * token and start a new session. */
        if (prng_chance(&c->prng, 300)) c->token.len = 0;
        return;
    }
    switch (was) {
    case READS: sites_note_value(w, &c->session, p->b); break;
    case READS_CONTEXT: keep_context(c, a); break;
    case COUNTS: sites_check_wait(w, c->wrote, c->caller.target, p->n); return;
    case TAKES_TOKEN: keep_token(c, p->b); return;
    case RESUMES:
        c->session = c->token_covers;
        c->resumed = true;
        w->report.marks[MARK_resumed]++;
        return;
    case WRITES:
    case RESTS: break;
    }
    if (p->type != '-') sites_check_session(w, &c->session, c->caller.target, c->caller.asked_ns);
}

static void lose_reply(void *ctx)
{
    struct one *c = ctx;

    for (uint32_t i = 0; i < c->n; i++)
        sites_end(c->all->world, c->first + i, ASK_UNKNOWN);
    c->n = 0;
    c->wrote = 0;
    c->doing = RESTS;
    c->resumed = false;
    c->session = (struct sight){{0}};
}

/* ---- connections and timers ---- */

static void start_new_session(struct one *c)
{
    c->is_lost = false;
    c->token.len = 0;
    c->token_covers = (struct sight){{0}};
    caller_give_up(&c->caller);
}

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct one *c = &w->multi_clients->list[index];

    (void)unused;
    if (c->is_lost) start_new_session(c);
    if (caller_tick(&c->caller, c->doing != RESTS) && c->doing == RESTS && w->multi_clients->asking)
        ask(c);
    const uint64_t most_ms = prng_chance(&c->prng, 700) ? 60 : 400;
    timeline_at(&w->time, w->time.now_ns + prng_range(&c->prng, 2, most_ms) * NS_PER_MS, on_tick, w,
                index, 0);
}

/* Returns whether the fault can make a server forward writes although it has a replica. */
static bool hits_disk(enum fault_kind kind)
{
    return (kind >= FAULT_DISK_SLOW && kind <= FAULT_FLIP_LIVE) ||
           (kind >= FAULT_SHORTEN && kind <= FAULT_ENGINE_ERROR) || kind == FAULT_LOST ||
           kind == FAULT_RESHARD;
}

struct multi_clients *multi_clients_new(struct world *w)
{
    if ((w->plan->traits & PLAN_SITES) == 0) return NULL;

    struct multi_clients *m = mem_alloc_zeroed(&w->mem, sizeof *m);
    m->world = w;
    m->all_serve = w->plan->machines == 3 && !flipped_byte_is_planned(w->plan);
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (hits_disk(w->plan->faults[i].kind)) m->all_serve = false;
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct one *c = &m->list[i];
        c->all = m;
        c->index = i;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 400 + i);
        c->token = buf_new(&w->mem);
        c->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .answered = handle_reply,
                                                .gone = lose_reply,
                                                .ctx = c};
    }
    return m;
}

void multi_clients_begin(struct world *w)
{
    if (w->multi_clients == NULL) return;
    w->multi_clients->asking = true;
    for (uint32_t i = 0; i < CLIENTS; i++)
        on_tick(w, i, 0);
}

void multi_clients_finish(struct world *w)
{
    if (w->multi_clients != NULL) w->multi_clients->asking = false;
}

bool multi_clients_finished(struct world *w)
{
    for (uint32_t i = 0; w->multi_clients != NULL && i < CLIENTS; i++)
        if (w->multi_clients->list[i].doing != RESTS) return false;
    return true;
}
