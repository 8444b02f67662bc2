/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients that test request deduplication, sessions and WATCH. Each client
 * has one of three roles (see sessions.h). A repeater retries APPEND commands with the
 * same request id. A roamer moves its session between servers. A watcher runs
 * transactions with WATCH. */
#include "sim/workloads/sessions.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "data/error_code.h"
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/reply.h"

enum {
    REPEATERS = 3,
    COUNTERS = 3,
    WORDS_PER_TEXT = 150,
    WORD_MAX = 16,
    TOKEN_MAX = 400,
    WAITS_MAX = 8,
    WATCHED_KEYS = 3,
};

enum wait_kind {
    WAIT_OK = 1,  /* The client expects +OK, +QUEUED or an error. */
    WAIT_APPEND,  /* The reply to an APPEND that has a request id (CLIENT REQUEST). */
    WAIT_TEXT,    /* The reply to the final GET of a key that the clients appended to. */
    WAIT_COUNT,   /* The reply to INCR. */
    WAIT_READ,    /* The reply to GET of a counter. */
    WAIT_TOKEN,   /* The reply to SESSION TOKEN. */
    WAIT_RESUMED, /* The reply to SESSION RESUME. */
    WAIT_WATCHED, /* The reply to GET after WATCH. */
    WAIT_EXEC,
    WAIT_SET, /* The reply to a SET outside a transaction. */
};

enum watch_step { STEP_WATCH = 0, STEP_READ, STEP_EXEC };

struct wait {
    enum wait_kind kind;
    uint32_t counter;
};

struct word {
    char at[WORD_MAX];
    /* The length that APPEND returned, which is the offset at which the appended word
     * ends in the key's value. 0 if no successful reply has arrived. */
    int64_t told;
    uint32_t n_possible; /* The attempts that no error has reported as not applied. */
};

struct text {
    struct word words[WORDS_PER_TEXT];
    uint32_t n;
    bool read_asked, read;
    struct buf whole;
};

struct session_client {
    struct session_clients *all;
    uint32_t index;
    struct prng prng;
    struct net_stream *stream; /* NULL if not connected. */
    bool up;
    uint32_t target, conns;
    uint64_t dialed_ns, asked_ns;
    struct buf in, out;
    struct wait waits[WAITS_MAX];
    uint32_t n_waits;
    bool has_sent_write;      /* The pipeline of the pending requests has a write. */
    bool has_refused_command; /* The last error may have aborted a MULTI. */
    /* The fields from here to `first_ns` are for the deduplication test. They describe
     * the APPEND that the client is retrying. */
    bool open;
    uint32_t serial, text, word, asked;
    uint64_t first_ns;
    /* Index in `session_clients.texts` of the key that the pending GET reads. */
    uint32_t reads;
    /* The last reply to SESSION TOKEN, or an empty string. The client resumes the session
     * with this token after moving to another server. */
    char token[TOKEN_MAX];
    /* `seen` is the highest value of each counter that the session has seen. `covered` is
     * a copy of `seen` from when the session token was taken. */
    int64_t seen[COUNTERS], covered[COUNTERS];
    /* The client got a LOST error, because writes that the session had seen were lost in
     * a failover. The client must begin a new session. A client that tests WATCH sets
     * this after any error. */
    bool lost;
    /* The fields from here to `hold_until_ns` are for the WATCH test. They describe the
     * client's current transaction. */
    enum watch_step step;
    uint32_t key;
    /* Id of the write that produced the value that GET returned after WATCH. */
    char read[WORD_MAX];
    uint64_t hold_until_ns;
};

struct session_clients {
    struct world *world;
    struct session_client list[WORKLOAD_CLIENTS_MAX];
    struct text **texts;
    uint32_t n_texts, texts_cap;
    bool asking, finishing;
    /* A client retries an APPEND with the same request id for at most this long. */
    uint64_t patience_ns;
    struct {
        char by[WORD_MAX]; /* Id of the last committed write to the watched key. */
        bool known;
    } last[WATCHED_KEYS];
};

static void on_tick(void *ctx, uint64_t index, uint64_t unused);

static bool watches(const struct session_clients *rs)
{
    return (rs->world->plan->traits & PLAN_WATCHERS) != 0;
}

/* Returns the prefix of the keys to which the clients append in order to test request
 * deduplication. The prefix is "own:" if the test plan creates that keyspace, and
 * otherwise empty. In a plan with that keyspace, the clients that test sessions send no
 * INCR or GET. */
static const char *texts_prefix(const struct session_clients *rs)
{
    return rs->world->plan->policies[0] != NULL ? "own:" : "";
}

static bool repeats(const struct session_client *r)
{
    return r->index < REPEATERS && !watches(r->all);
}

/* Returns whether the client's counters are in the keyspace "loose", which has ACK async. */
static bool is_loose(const struct session_client *r)
{
    return r->index == WORKLOAD_CLIENTS_MAX - 1;
}

/* Returns whether a failover can lose writes that the client has seen. */
static bool may_lose_writes(const struct session_client *r)
{
    if (!watches(r->all)) return is_loose(r);
    return (r->all->world->plan->traits & (PLAN_LOSSY | PLAN_POWER_VICTIM)) != 0;
}

static bool is_write(enum wait_kind kind)
{
    return kind == WAIT_APPEND || kind == WAIT_COUNT || kind == WAIT_SET || kind == WAIT_EXEC;
}

static void expect(struct session_client *r, enum wait_kind kind, uint32_t counter)
{
    check(r->n_waits < WAITS_MAX);
    r->has_sent_write = is_write(kind) || (r->has_sent_write && r->n_waits > 0);
    r->waits[r->n_waits++] = (struct wait){kind, counter};
    r->asked_ns = r->all->world->time.now_ns;
}

static void flush(struct session_client *r)
{
    if (r->stream == NULL || !r->up || r->out.len == 0) return;
    const size_t taken = net_send(&r->all->world->net, r->stream, 0, buf_bytes(&r->out));
    buf_remove_prefix(&r->out, taken);
}

/* ---- clients that retry requests with the same request id ---- */

static struct text *text_now(struct session_clients *rs)
{
    struct mem *mem = &rs->world->mem;

    if (rs->n_texts > 0 && rs->texts[rs->n_texts - 1]->n < WORDS_PER_TEXT)
        return rs->texts[rs->n_texts - 1];
    if (rs->n_texts == rs->texts_cap) {
        const uint32_t cap = rs->texts_cap > 0 ? rs->texts_cap * 2 : 16;
        rs->texts = mem_resize(mem, rs->texts, rs->texts_cap * sizeof(struct text *),
                               cap * sizeof(struct text *));
        rs->texts_cap = cap;
    }
    struct text *t = mem_alloc_zeroed(mem, sizeof *t);
    t->whole = buf_new(mem);
    rs->texts[rs->n_texts++] = t;
    return t;
}

static void request_new_one(struct session_client *r)
{
    struct text *t = text_now(r->all);

    r->open = true;
    r->serial++;
    r->asked = 0;
    r->first_ns = r->all->world->time.now_ns;
    r->text = r->all->n_texts - 1;
    r->word = t->n++;
    snprintf(t->words[r->word].at, WORD_MAX, "%" PRIu32 "-%" PRIu32 ".", r->index, r->serial);
}

/* Sends or resends the current APPEND. Every attempt has the same bytes and the same
 * request id, so the server must apply the APPEND only once. Every fourth request is
 * wrapped in MULTI and EXEC. */
static void ask(struct session_client *r)
{
    struct world *w = r->all->world;
    const char *word = r->all->texts[r->text]->words[r->word].at;
    const bool exec = r->serial % 4 == 0;

    world_log(w, "     session client %u sends %s to s%u, attempt %u", r->index, word,
              r->target + 1, r->asked);
    buf_putf(&r->out, "CLIENT REQUEST id-%s\r\n", word);
    expect(r, WAIT_OK, 0);
    if (exec) {
        buf_putf(&r->out, "MULTI\r\n");
        expect(r, WAIT_OK, 0);
    }
    buf_putf(&r->out, "APPEND %stext%" PRIu32 " %s\r\n", texts_prefix(r->all), r->text, word);
    if (exec) {
        expect(r, WAIT_OK, 0);
        buf_putf(&r->out, "EXEC\r\n");
    }
    expect(r, WAIT_APPEND, 0);
    r->all->texts[r->text]->words[r->word].n_possible++;
    w->report.marks[MARK_repeats] += r->asked++ > 0;
}

/* Sends the final GET for the next unread key that the clients appended to. Does nothing
 * while any client is still retrying an APPEND. The final check expects every
 * acknowledged APPEND in the value, but an APPEND that is acknowledged after the GET may
 * be missing. */
static void read_text(struct session_client *r)
{
    struct session_clients *rs = r->all;

    for (uint32_t i = 0; i < REPEATERS; i++)
        if (rs->list[i].open) return;
    for (uint32_t i = 0; i < rs->n_texts; i++) {
        if (rs->texts[i]->read_asked) continue;
        rs->texts[i]->read_asked = true;
        r->reads = i;
        buf_putf(&r->out, "GET %stext%" PRIu32 "\r\n", texts_prefix(rs), i);
        expect(r, WAIT_TEXT, 0);
        return;
    }
}

static void tick_repeater(struct session_client *r)
{
    struct session_clients *rs = r->all;
    const uint64_t now = rs->world->time.now_ns;

    if (r->n_waits > 0) return;
    /* Stop retrying an old request. The server remembers request ids only for a limited
     * time, so a late retry could be applied twice. The request's outcome stays
     * unknown. */
    if (r->open && now > r->first_ns + rs->patience_ns) r->open = false;
    if (!r->open && rs->asking) request_new_one(r);
    if (r->open)
        ask(r);
    else if (rs->finishing)
        read_text(r);
}

/* ---- clients that move their session between servers ---- */

static void begin_session(struct session_client *r)
{
    if (r->token[0] == 0) {
        /* The client has no token to resume. SESSION TOKEN begins a new session and
         * returns a token. */
        buf_putf(&r->out, "SESSION TOKEN\r\n");
        expect(r, WAIT_TOKEN, 0);
        return;
    }
    buf_putf(&r->out, "SESSION RESUME %s\r\n", r->token);
    expect(r, WAIT_RESUMED, 0);
    r->all->world->report.marks[MARK_resumed]++;
}

static void tick_session_client(struct session_client *r)
{
    if (r->n_waits > 0 || !r->all->asking || *texts_prefix(r->all) != 0) return;
    for (uint64_t n = prng_range(&r->prng, 1, 3); n > 0; n--) {
        const uint32_t counter = (uint32_t)prng_below(&r->prng, COUNTERS);
        const bool reads = prng_chance(&r->prng, 650);
        buf_putf(&r->out, "%s %s:c%" PRIu32 "\r\n", reads ? "GET" : "INCR",
                 is_loose(r) ? "loose" : "any", counter);
        expect(r, reads ? WAIT_READ : WAIT_COUNT, counter);
    }
    if (!prng_chance(&r->prng, 500)) return;
    buf_putf(&r->out, "SESSION TOKEN\r\n");
    expect(r, WAIT_TOKEN, 0);
}

/* ---- clients that test WATCH ---- */

/* Writes one of the watched keys with a plain SET, so that the other clients' WATCH
 * commands have changes to detect. */
static void set_blindly(struct session_client *r)
{
    const uint32_t key = (uint32_t)prng_below(&r->prng, WATCHED_KEYS);

    buf_putf(&r->out, "SET own:w%" PRIu32 " %" PRIu32 "-%" PRIu32 "<*\r\n", key, r->index,
             ++r->serial);
    expect(r, WAIT_SET, 0);
}

static void tick_watcher(struct session_client *r)
{
    const uint64_t now = r->all->world->time.now_ns;

    if (r->n_waits > 0 || !r->all->asking || now < r->hold_until_ns) return;
    switch (r->step) {
    case STEP_WATCH:
        if (prng_chance(&r->prng, 500)) {
            set_blindly(r);
            return;
        }
        r->key = (uint32_t)prng_below(&r->prng, WATCHED_KEYS);
        buf_putf(&r->out, "WATCH own:w%" PRIu32 "\r\n", r->key);
        expect(r, WAIT_OK, 0);
        break;
    case STEP_READ:
        buf_putf(&r->out, "GET own:w%" PRIu32 "\r\n", r->key);
        expect(r, WAIT_WATCHED, 0);
        break;
    case STEP_EXEC:
        buf_putf(&r->out, "MULTI\r\nSET own:w%" PRIu32 " %" PRIu32 "-%" PRIu32 "<%s\r\n", r->key,
                 r->index, ++r->serial, r->read);
        buf_putf(&r->out, "EXEC\r\n");
        expect(r, WAIT_OK, 0);
        expect(r, WAIT_OK, 0);
        expect(r, WAIT_EXEC, 0);
        break;
    }
    /* Often pause before the next step. After WATCH, the pause is long enough for another
     * client to change the key. After GET, the pause is long enough for a leader
     * election. */
    static const uint64_t late_ms[] = {[STEP_WATCH] = 1000, [STEP_READ] = 3000, [STEP_EXEC] = 100};
    const uint64_t most_ms = prng_chance(&r->prng, 600) ? late_ms[r->step] : 100;
    r->hold_until_ns = now + prng_below(&r->prng, most_ms * NS_PER_MS);
    r->step = r->step == STEP_EXEC ? STEP_WATCH : r->step + 1;
}

/* Stores in `out` the id of the write that produced `value`, or "0" if the key is absent.
 * A value has the form "A<B". A is the id of the write, and B is the id of the write that
 * the client had read before. */
static void who_set(struct bytes value, char out[WORD_MAX])
{
    const uint8_t *end = value.len == 0 ? NULL : memchr(value.at, '<', value.len);

    if (end == NULL)
        snprintf(out, WORD_MAX, "0");
    else
        snprintf(out, WORD_MAX, "%.*s", (int)(end - value.at), (const char *)value.at);
}

static void set_committed(struct session_clients *rs, uint32_t key, struct bytes value)
{
    const uint8_t *mark = memchr(value.at, '<', value.len);

    check(key < WATCHED_KEYS && mark != NULL);
    const struct bytes read = {mark + 1, (size_t)(value.at + value.len - (mark + 1))};
    if (rs->last[key].known && !bytes_equal(read, BYTES_OF("*")) &&
        !bytes_equal(read, bytes_of_str(rs->last[key].by)))
        world_fail(rs->world,
                   "own:w%" PRIu32 ": %.*s was committed after %s: EXEC missed a change to "
                   "a watched key (O4)",
                   key, (int)value.len, (const char *)value.at, rs->last[key].by);
    who_set(value, rs->last[key].by);
    rs->last[key].known = true;
}

void session_clients_committed(struct world *w, const struct raft_entry *e)
{
    static const char prefix[] = "own:w";
    const size_t len = sizeof prefix - 1;
    struct session_clients *rs = w->session_clients;
    struct effect effect;

    if (rs == NULL || !watches(rs)) return;
    for (uint32_t i = 0; e == NULL && i < WATCHED_KEYS; i++)
        rs->last[i].known = false;
    if (e == NULL || e->kind != RAFT_COMMAND) return;
    struct cursor in = entry_effects_cursor(e->payload, NULL);
    while (effect_decode(&in, &effect) == EFFECT_OK)
        if (effect.kind == EFFECT_PUT && effect.key.len == len + 1 &&
            memcmp(effect.key.at, prefix, len) == 0)
            set_committed(rs, effect.key.at[len] - '0', effect.value);
}

/* ---- replies ---- */

static bool starts(struct bytes b, const char *word)
{
    const size_t len = strlen(word);

    return b.len >= len && memcmp(b.at, word, len) == 0;
}

/* Returns whether the schedule has a fault that makes disk writes fail. */
static bool has_disk_fault(const struct world *w)
{
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        if (f->kind == FAULT_DISK_FULL || f->kind == FAULT_ERRNO ||
            (f->kind == FAULT_RESHARD && f->n == ACTION_DISK_FULL))
            return true;
    }
    return false;
}

static bool has_damaged_log(const struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].damaged) return true;
    return false;
}

/* Returns whether the error can be the reply to this kind of request in this run. */
static bool has_cause(const struct session_client *r, enum wait_kind kind, struct bytes text)
{
    const struct world *w = r->all->world;
    const bool writes = is_write(kind);

    /* A server may execute the commands of a pipeline as one request, with one outcome. */
    if (starts(text, "UNCERTAIN ")) return writes || (kind == WAIT_READ && r->has_sent_write);
    if (starts(text, "EXECABORT ")) return writes && r->has_refused_command;
    if (starts(text, "READONLY ")) return writes && has_damaged_log(w);
    if (bytes_equal(text, bytes_of_str(error_by_code(ERROR_REQUEST_FULL)->text)))
        return kind == WAIT_APPEND;
    if (starts(text, "FULL ")) return has_disk_fault(w);
    if (starts(text, "LOST ")) return may_lose_writes(r);
    if (starts(text, "TRYAGAIN ")) return plan_reshards(w->plan);
    if (starts(text, "CORRUPT ")) return flipped_byte_is_planned(w->plan);
    return starts(text, "NOLEADER ") || starts(text, "NOQUORUM ") || starts(text, "STALE ") ||
           starts(text, "LOADING ");
}

/* Handles an error reply. Fails the run unless the error has a cause. */
static void take_error(struct session_client *r, enum wait_kind kind, struct bytes text)
{
    struct world *w = r->all->world;

    reshard_check_error(w, text);
    if (!has_cause(r, kind, text))
        world_fail(w, "session client %u received an error without a cause: %.*s (O5)", r->index,
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    r->has_refused_command = kind == WAIT_OK;
    /* A client that tests WATCH restarts its transaction after any error. */
    if (watches(r->all) || starts(text, "LOST ")) r->lost = true;
    if (starts(text, "STALE ")) w->report.marks[MARK_stale]++;
}

static void take_append(struct session_client *r, const struct parsed_reply *a)
{
    const struct parsed_part *p = &a->parts[a->n > 1 ? 1 : 0];
    struct world *w = r->all->world;
    struct word *word = &r->all->texts[r->text]->words[r->word];

    if (p->type == '-') {
        take_error(r, WAIT_APPEND, p->b);
        word->n_possible -= !starts(p->b, "UNCERTAIN ");
        return;
    }
    if (p->type != ':') world_fail(w, "APPEND returned a reply that is not an integer");
    world_log(w, "     session client %u: %s ends at %" PRId64, r->index, word->at, p->n);
    if (word->told != 0 && word->told != p->n)
        world_fail(
            w, "request %s of text%u returned %" PRId64 " first and %" PRId64 " when retried (O2)",
            word->at, r->text, word->told, p->n);
    word->told = p->n;
    if (!prng_chance(&r->prng, 300)) r->open = false;
}

static void take_text(struct session_client *r, const struct parsed_part *p)
{
    struct text *t = r->all->texts[r->reads];

    if (p->type == '-') {
        /* The final GET of the key failed, so clear the flag to make a client send the
         * GET again. */
        t->read_asked = false;
        take_error(r, WAIT_TEXT, p->b);
        return;
    }
    if (p->type == '$') buf_put(&t->whole, p->b.at, p->b.len);
    t->read = true;
}

static void take_counter(struct session_client *r, const struct wait *wait,
                         const struct parsed_part *p)
{
    struct world *w = r->all->world;
    int64_t *seen = &r->seen[wait->counter];
    int64_t v = p->type == ':' ? p->n : 0;

    if (p->type == '-') {
        take_error(r, wait->kind, p->b);
        return;
    }
    if (p->type == '$' && !parse_i64(p->b, &v)) world_fail(w, "a counter is not an integer");
    world_log(w, "     session client %u at s%u: c%u is %" PRId64, r->index, r->target + 1,
              wait->counter, v);
    if (v < *seen || (wait->kind == WAIT_COUNT && v == *seen))
        world_fail(w,
                   "a session that read %" PRId64 " from %s:c%u now gets %" PRId64 " from s%u (O3)",
                   *seen, is_loose(r) ? "loose" : "any", wait->counter, v, r->target + 1);
    *seen = v;
}

static void take_token(struct session_client *r, const struct parsed_part *p)
{
    if (p->type != '$' || p->b.len >= TOKEN_MAX)
        world_fail(r->all->world, "SESSION TOKEN returned no token");
    memcpy(r->token, p->b.at, p->b.len);
    r->token[p->b.len] = 0;
    memcpy(r->covered, r->seen, sizeof r->seen);
}

static void take_watched(struct session_client *r, const struct parsed_part *p)
{
    if (p->type == '-')
        take_error(r, WAIT_WATCHED, p->b);
    else
        who_set(p->type == '$' ? p->b : (struct bytes){NULL, 0}, r->read);
    world_log(r->all->world, "     watcher %u at s%u: w%" PRIu32 " was set by %s", r->index,
              r->target + 1, r->key, r->read);
}

static void take_exec(struct session_client *r, const struct parsed_part *p)
{
    uint64_t *marks = r->all->world->report.marks;

    world_log(r->all->world, "     watcher %u at s%u: %" PRIu32 "<%s of w%" PRIu32 ": %c", r->index,
              r->target + 1, r->serial, r->read, r->key, p->type);
    if (p->type == '-')
        take_error(r, WAIT_EXEC, p->b);
    else
        marks[p->type == '_' ? MARK_watches_broken : MARK_transactions]++;
}

static void handle_reply(struct session_client *r, const struct parsed_reply *a)
{
    const struct parsed_part *p = &a->parts[0];

    if (r->n_waits == 0) world_fail(r->all->world, "a reply arrived without a request");
    const struct wait wait = r->waits[0];
    memmove(r->waits, r->waits + 1, --r->n_waits * sizeof wait);
    switch (wait.kind) {
    case WAIT_OK:
    case WAIT_SET:
        if (p->type == '-') take_error(r, wait.kind, p->b);
        break;
    case WAIT_APPEND: take_append(r, a); break;
    case WAIT_TEXT: take_text(r, p); break;
    case WAIT_COUNT:
    case WAIT_READ: take_counter(r, &wait, p); break;
    case WAIT_TOKEN: take_token(r, p); break;
    case WAIT_WATCHED: take_watched(r, p); break;
    case WAIT_EXEC: take_exec(r, p); break;
    case WAIT_RESUMED:
        if (p->type != '+') world_fail(r->all->world, "a session was not resumed");
        break;
    }
}

static void take_bytes(struct session_client *r)
{
    struct parsed_reply a;
    struct buf *arrived = net_readable(r->stream, 0);

    buf_put(&r->in, arrived->at, arrived->len);
    net_took(&r->all->world->net, r->stream, 0, arrived->len);
    while (parse_reply(buf_bytes(&r->in), &a) == PARSED_WHOLE) {
        handle_reply(r, &a);
        buf_remove_prefix(&r->in, a.used);
    }
}

/* ---- connections ---- */

/* Closes the connection. Outstanding requests have an unknown outcome. The client will
 * resume its session from the last SESSION TOKEN reply, which covers only what the
 * session had seen until then. The lowest counter values that later reads may return
 * (`seen`) are therefore reset to the values from that time. */
static void give_up(struct session_client *r)
{
    for (uint32_t i = 0; i < r->n_waits; i++)
        if (r->waits[i].kind == WAIT_TEXT) r->all->texts[r->reads]->read_asked = false;
    r->n_waits = 0;
    r->step = STEP_WATCH;
    r->in.len = r->out.len = 0;
    if (r->stream != NULL && r->up) net_close(&r->all->world->net, r->stream, 0);
    r->stream = NULL;
    r->up = false;
    memcpy(r->seen, r->covered, sizeof r->seen);
}

void session_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind)
{
    struct session_client *r = &w->session_clients->list[s->ends[0].node - WORKLOAD_NODE];

    /* The event is for an old connection, which the client abandoned while connecting. */
    if (r->stream != s) {
        if (kind == INPUT_OPEN) net_close(&w->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN:
        r->up = true;
        if (!repeats(r) && !watches(r->all)) begin_session(r);
        flush(r);
        break;
    case INPUT_READ: take_bytes(r); break;
    case INPUT_WRITABLE: flush(r); break;
    case INPUT_CLOSED:
        take_bytes(r);
        give_up(r);
        break;
    case INPUT_DIAL_FAILED:
        r->stream = NULL;
        give_up(r);
        break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

static void dial(struct session_client *r)
{
    struct world *w = r->all->world;
    const uint32_t n = w->plan->machines;

    if (n > 1) r->target = (r->target + 1 + (uint32_t)prng_below(&r->prng, n - 1)) % n;
    /* Clients that test WATCH often connect to the leader. If that leader is then
     * partitioned, it is the server most likely to return values whose writes are later
     * lost. */
    const int leader = world_leader(w, world_first_group(w));
    if (watches(r->all) && leader >= 0 && prng_chance(&r->prng, 500)) r->target = (uint32_t)leader;
    r->dialed_ns = w->time.now_ns;
    r->stream = net_dial(&w->net, WORKLOAD_NODE + r->index, 0, (struct conn_id){++r->conns},
                         r->target, false);
}

static void forget_session(struct session_client *r)
{
    r->lost = false;
    r->token[0] = 0;
    memset(r->covered, 0, sizeof r->covered);
    r->all->world->report.marks[MARK_sessions_lost]++;
    give_up(r);
}

static bool is_stuck(const struct session_client *r)
{
    const uint64_t now = r->all->world->time.now_ns;

    if (r->n_waits > 0) return now > r->asked_ns + 7 * NS_PER_SEC;
    return r->stream != NULL && !r->up && now > r->dialed_ns + 3 * NS_PER_SEC;
}

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct session_client *r = &w->session_clients->list[index];

    (void)unused;
    /* Clients sometimes disconnect before a reply arrives, and sometimes change servers
     * between requests. */
    const bool impatient = r->n_waits > 0 && prng_chance(&r->prng, 30);
    if (r->lost && r->n_waits == 0) forget_session(r);
    const bool free = r->n_waits == 0 && r->step == STEP_WATCH;
    const bool moves = free && r->up && prng_chance(&r->prng, 200);
    if (is_stuck(r) || impatient || moves) give_up(r);
    if (r->stream == NULL)
        dial(r);
    else if (r->up && watches(r->all))
        tick_watcher(r);
    else if (r->up && repeats(r))
        tick_repeater(r);
    else if (r->up)
        tick_session_client(r);
    flush(r);
    timeline_at(&w->time, w->time.now_ns + prng_range(&r->prng, 2 * NS_PER_MS, 150 * NS_PER_MS),
                on_tick, w, index, 0);
}

/* ---- lifecycle and final check ---- */

struct session_clients *session_clients_new(struct world *w)
{
    if ((w->plan->traits & (PLAN_SESSIONS | PLAN_WATCHERS)) == 0) return NULL;

    struct session_clients *rs = mem_alloc_zeroed(&w->mem, sizeof *rs);
    rs->world = w;
    /* Stop retrying a request well before the servers drop its request id from their
     * deduplication table. The margin is needed because a partition or a paused server
     * can delay a retry for a long time. */
    rs->patience_ns = w->machines[0].limits.dedup_keep_ns / 5;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++) {
        struct session_client *r = &rs->list[i];
        r->all = rs;
        r->index = i;
        r->prng = prng_for(w->seed, PRNG_CLIENTS + 100 + i);
        r->in = buf_new(&w->mem);
        r->out = buf_new(&w->mem);
    }
    return rs;
}

void session_clients_begin(struct world *w)
{
    if (w->session_clients == NULL) return;
    w->session_clients->asking = true;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++)
        timeline_at(&w->time, w->time.now_ns, on_tick, w, i, 0);
}

void session_clients_finish(struct world *w)
{
    if (w->session_clients == NULL) return;
    w->session_clients->asking = false;
    w->session_clients->finishing = true;
}

bool session_clients_finished(struct world *w)
{
    const struct session_clients *rs = w->session_clients;

    if (rs == NULL) return true;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++)
        if (rs->list[i].open || rs->list[i].n_waits > 0) return false;
    for (uint32_t i = 0; i < rs->n_texts; i++)
        if (!rs->texts[i]->read) return false;
    return true;
}

/* Searches the final value of a key, t->whole, for the appended `word`. Returns the
 * offset at which the word ends, or 0 if the word is absent. Stores the number of
 * occurrences in `times`. */
static int64_t place_of(const struct text *t, const char *word, uint32_t *times)
{
    const size_t len = strlen(word);
    int64_t end = 0;

    *times = 0;
    for (size_t at = 0; at + len <= t->whole.len; at++) {
        if (memcmp(t->whole.at + at, word, len) != 0) continue;
        if (at > 0 && t->whole.at[at - 1] != '.') continue;
        ++*times;
        end = (int64_t)(at + len);
    }
    return end;
}

void session_clients_check(struct world *w)
{
    const struct session_clients *rs = w->session_clients;
    uint64_t told = 0;

    for (uint32_t i = 0; rs != NULL && i < rs->n_texts; i++) {
        const struct text *t = rs->texts[i];
        for (uint32_t k = 0; k < t->n; k++) {
            const struct word *word = &t->words[k];
            uint32_t times;
            const int64_t end = place_of(t, word->at, &times);
            if (times > 0 && word->n_possible == 0)
                world_fail(w,
                           "every attempt of request %s was refused, but text%u has its "
                           "word (O1)",
                           word->at, i);
            if (times > 1 || (word->told != 0 && (times == 0 || word->told != end)))
                world_fail(w,
                           "request %s returned %" PRId64 ", but text%u has its word %u times, "
                           "ending at %" PRId64 " (O1)",
                           word->at, word->told, i, times, end);
            told += word->told != 0;
        }
    }
    w->report.marks[MARK_once] += told;
    const int leader = world_leader(w, world_first_group(w));
    if (rs == NULL || leader < 0) return;
    struct shard *s = world_replica(&w->machines[leader], world_first_group(w));
    w->report.marks[MARK_forgotten] += shard_count_dedup_items(s) < told;
}
