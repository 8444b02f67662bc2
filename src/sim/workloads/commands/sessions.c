/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients that test request deduplication, sessions and WATCH. Each client
 * has one of three roles (see sessions.h). A repeater retries APPEND commands with the
 * same request id. A roamer moves its session between servers. A watcher runs
 * transactions with WATCH. */
#include "sim/workloads/commands/sessions.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "data/error_code.h"
#include "shard/shard.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/reply.h"

enum {
    REPEATERS = 3,
    COUNTERS = 3,
    WORDS_PER_KEY = 150,
    WORD_BYTES_MAX = 16,
    TOKEN_BYTES_MAX = 400,
    EXPECTED_REPLIES_MAX = 8,
    WATCHED_KEYS = 3,
};

enum expected_kind {
    EXPECT_OK = 1,        /* The client expects +OK, +QUEUED or an error. */
    EXPECT_APPEND,        /* The reply to an APPEND that has a request id (CLIENT REQUEST). */
    EXPECT_FINAL_VALUE,   /* The reply to the final GET of a key that the clients appended to. */
    EXPECT_INCR,          /* The reply to INCR. */
    EXPECT_COUNTER,       /* The reply to GET of a counter. */
    EXPECT_TOKEN,         /* The reply to SESSION TOKEN. */
    EXPECT_RESUME,        /* The reply to SESSION RESUME. */
    EXPECT_WATCHED_VALUE, /* The reply to GET after WATCH. */
    EXPECT_EXEC,
    EXPECT_SET, /* The reply to a SET outside a transaction. */
};

enum watch_step { STEP_WATCH = 0, STEP_READ, STEP_EXEC };

struct expected_reply {
    enum expected_kind kind;
    uint32_t counter;
};

struct appended_word {
    char text[WORD_BYTES_MAX];
    /* The length that APPEND returned, which is the offset at which the appended word
     * ends in the key's value. 0 if no successful reply has arrived. */
    int64_t end_offset;
    uint32_t n_maybe_applied; /* Number of attempts that may have been applied. */
};

struct append_key {
    struct appended_word words[WORDS_PER_KEY];
    uint32_t n_words;
    bool final_read_sent, has_final_value;
    struct buf final_value;
};

struct session_client {
    struct session_clients *all;
    uint32_t index;
    struct prng prng;
    struct net_stream *stream; /* NULL if not connected. */
    bool is_connected;
    uint32_t target, n_conns;
    uint64_t dialed_ns, sent_ns;
    struct buf in, out;
    struct expected_reply expected[EXPECTED_REPLIES_MAX];
    uint32_t n_expected;
    bool has_sent_write;      /* The pipeline of the pending requests has a write. */
    bool has_refused_command; /* The last error may have aborted a MULTI. */
    /* The fields from here to `first_attempt_ns` are for the deduplication test. They describe the
     * APPEND that the client is retrying. */
    bool is_retrying;
    uint32_t serial, append_key, word, n_attempts;
    uint64_t first_attempt_ns;
    /* Index in `session_clients.append_keys` of the key that the pending GET reads. */
    uint32_t final_read_key;
    /* The last reply to SESSION TOKEN, or an empty string. The client resumes the session
     * with this token after moving to another server. */
    char token[TOKEN_BYTES_MAX];
    /* `seen` is the highest value of each counter that the session has seen. `seen_at_token` is a
     * copy from when the session token was taken. */
    int64_t seen[COUNTERS], seen_at_token[COUNTERS];
    /* The client got a LOST error, because writes that the session had seen were lost in
     * a failover. The client must begin a new session. A client that tests WATCH sets
     * this after any error. */
    bool needs_new_session;
    /* The fields from here to `pause_until_ns` are for the WATCH test. They describe the
     * client's current transaction. */
    enum watch_step step;
    uint32_t watched_key;
    /* Id of the write that produced the value that GET returned after WATCH. */
    char read_write_id[WORD_BYTES_MAX];
    uint64_t pause_until_ns;
};

struct session_clients {
    struct world *world;
    struct session_client list[WORKLOAD_CLIENTS_MAX];
    struct append_key **append_keys;
    uint32_t n_append_keys, append_keys_cap;
    bool is_sending, is_finishing;
    /* A client retries an APPEND with the same request id for at most this long. */
    uint64_t retry_limit_ns;
    uint64_t acknowledged_ns; /* When the last APPEND was acknowledged. */
    struct {
        char write_id[WORD_BYTES_MAX]; /* Id of the last committed write to the watched key. */
        uint32_t epoch; /* A forced failover may discard the writes of another epoch. */
        bool is_known;
    } last_commit[WATCHED_KEYS];
};

static void on_tick(void *ctx, uint64_t index, uint64_t unused);

static bool is_watch_test(const struct session_clients *rs)
{
    return (rs->world->plan->traits & PLAN_WATCHERS) != 0;
}

/* Returns the prefix of the keys to which the clients append in order to test request
 * deduplication. The prefix is "own:" if the test plan creates that keyspace, and
 * otherwise empty. In a plan with that keyspace, the clients that test sessions send no
 * INCR or GET. */
static const char *append_key_prefix(const struct session_clients *rs)
{
    return rs->world->plan->policies[0] != NULL ? "own:" : "";
}

static bool is_repeater(const struct session_client *r)
{
    return r->index < REPEATERS && !is_watch_test(r->all);
}

/* Returns whether the client's counters are in the keyspace "loose", which has ACK async. */
static bool uses_async_keyspace(const struct session_client *r)
{
    return r->index == WORKLOAD_CLIENTS_MAX - 1;
}

/* Returns whether a failover can lose writes that the client has seen. */
static bool may_lose_writes(const struct session_client *r)
{
    if (!is_watch_test(r->all)) return uses_async_keyspace(r);
    return (r->all->world->plan->traits & (PLAN_LOSSY | PLAN_POWER_LOSS_ONE)) != 0;
}

static bool is_write(enum expected_kind kind)
{
    return kind == EXPECT_APPEND || kind == EXPECT_INCR || kind == EXPECT_SET ||
           kind == EXPECT_EXEC;
}

static void expect_reply(struct session_client *r, enum expected_kind kind, uint32_t counter)
{
    check(r->n_expected < EXPECTED_REPLIES_MAX);
    r->has_sent_write = is_write(kind) || (r->has_sent_write && r->n_expected > 0);
    r->expected[r->n_expected++] = (struct expected_reply){kind, counter};
    r->sent_ns = r->all->world->time.now_ns;
}

static void flush_output(struct session_client *r)
{
    if (r->stream == NULL || !r->is_connected || r->out.len == 0) return;
    const size_t n_sent = net_send(&r->all->world->net, r->stream, 0, buf_bytes(&r->out));
    buf_remove_prefix(&r->out, n_sent);
}

/* ---- clients that retry requests with the same request id ---- */

static struct append_key *current_append_key(struct session_clients *rs)
{
    struct mem *mem = &rs->world->mem;

    if (rs->n_append_keys > 0 && rs->append_keys[rs->n_append_keys - 1]->n_words < WORDS_PER_KEY)
        return rs->append_keys[rs->n_append_keys - 1];
    MEM_RESERVE_ELEMENT(mem, rs->append_keys, rs->n_append_keys, rs->append_keys_cap, 16);
    struct append_key *t = mem_alloc_zeroed(mem, sizeof *t);
    t->final_value = buf_new(mem);
    rs->append_keys[rs->n_append_keys++] = t;
    return t;
}

static void begin_new_append(struct session_client *r)
{
    struct append_key *t = current_append_key(r->all);

    r->is_retrying = true;
    r->serial++;
    r->n_attempts = 0;
    r->first_attempt_ns = r->all->world->time.now_ns;
    r->append_key = r->all->n_append_keys - 1;
    r->word = t->n_words++;
    snprintf(t->words[r->word].text, WORD_BYTES_MAX, "%" PRIu32 "-%" PRIu32 ".", r->index,
             r->serial);
}

/* Sends or resends the current APPEND. Every attempt has the same bytes and the same
 * request id, so the server must apply the APPEND only once. Every fourth request is
 * wrapped in MULTI and EXEC. */
static void send_append_attempt(struct session_client *r)
{
    struct world *w = r->all->world;
    const char *word = r->all->append_keys[r->append_key]->words[r->word].text;
    const bool exec = r->serial % 4 == 0;

    world_log(w, "     session client %u sends %s to s%u, attempt %u", r->index, word,
              r->target + 1, r->n_attempts);
    buf_putf(&r->out, "CLIENT REQUEST id-%s\r\n", word);
    expect_reply(r, EXPECT_OK, 0);
    if (exec) {
        buf_putf(&r->out, "MULTI\r\n");
        expect_reply(r, EXPECT_OK, 0);
    }
    buf_putf(&r->out, "APPEND %stext%" PRIu32 " %s\r\n", append_key_prefix(r->all), r->append_key,
             word);
    if (exec) {
        expect_reply(r, EXPECT_OK, 0);
        buf_putf(&r->out, "EXEC\r\n");
    }
    expect_reply(r, EXPECT_APPEND, 0);
    r->all->append_keys[r->append_key]->words[r->word].n_maybe_applied++;
    w->report.marks[MARK_request_retries] += r->n_attempts++ > 0;
}

/* Sends the final GET for the next unread key that the clients appended to. Does nothing
 * while any client is still retrying an APPEND. The final check expects every
 * acknowledged APPEND in the value, but an APPEND that is acknowledged after the GET may
 * be missing. So may an APPEND that is more recent than the keyspace's MAXLAG. */
static void send_final_read(struct session_client *r)
{
    struct session_clients *rs = r->all;

    if (rs->world->time.now_ns < rs->acknowledged_ns + rs->world->plan->maxlag_ms * NS_PER_MS)
        return;
    for (uint32_t i = 0; i < REPEATERS; i++)
        if (rs->list[i].is_retrying) return;
    for (uint32_t i = 0; i < rs->n_append_keys; i++) {
        if (rs->append_keys[i]->final_read_sent) continue;
        rs->append_keys[i]->final_read_sent = true;
        r->final_read_key = i;
        buf_putf(&r->out, "GET %stext%" PRIu32 "\r\n", append_key_prefix(rs), i);
        expect_reply(r, EXPECT_FINAL_VALUE, 0);
        return;
    }
}

static void tick_repeater(struct session_client *r)
{
    struct session_clients *rs = r->all;
    const uint64_t now = rs->world->time.now_ns;

    if (r->n_expected > 0) return;
    /* Stop retrying an old request. The server remembers request ids only for a limited
     * time, so a late retry could be applied twice. The request's outcome stays
     * unknown. */
    if (r->is_retrying && now > r->first_attempt_ns + rs->retry_limit_ns) r->is_retrying = false;
    if (!r->is_retrying && rs->is_sending) begin_new_append(r);
    if (r->is_retrying)
        send_append_attempt(r);
    else if (rs->is_finishing)
        send_final_read(r);
}

/* ---- clients that move their session between servers ---- */

static void begin_session(struct session_client *r)
{
    if (r->token[0] == 0) {
        /* The client has no token to resume. SESSION TOKEN begins a new session and
         * returns a token. */
        buf_putf(&r->out, "SESSION TOKEN\r\n");
        expect_reply(r, EXPECT_TOKEN, 0);
        return;
    }
    buf_putf(&r->out, "SESSION RESUME %s\r\n", r->token);
    expect_reply(r, EXPECT_RESUME, 0);
    r->all->world->report.marks[MARK_sessions_resumed]++;
}

static void tick_roamer(struct session_client *r)
{
    if (r->n_expected > 0 || !r->all->is_sending || *append_key_prefix(r->all) != 0) return;
    for (uint64_t n = prng_range(&r->prng, 1, 3); n > 0; n--) {
        const uint32_t counter = (uint32_t)prng_below(&r->prng, COUNTERS);
        const bool reads = prng_chance(&r->prng, 650);
        buf_putf(&r->out, "%s %s:c%" PRIu32 "\r\n", reads ? "GET" : "INCR",
                 uses_async_keyspace(r) ? "loose" : "any", counter);
        expect_reply(r, reads ? EXPECT_COUNTER : EXPECT_INCR, counter);
    }
    if (!prng_chance(&r->prng, 500)) return;
    buf_putf(&r->out, "SESSION TOKEN\r\n");
    expect_reply(r, EXPECT_TOKEN, 0);
}

/* ---- clients that test WATCH ---- */

/* Writes one of the watched keys with a plain SET, so that the other clients' WATCH
 * commands have changes to detect. */
static void send_blind_write(struct session_client *r)
{
    const uint32_t key = (uint32_t)prng_below(&r->prng, WATCHED_KEYS);

    buf_putf(&r->out, "SET own:w%" PRIu32 " %" PRIu32 "-%" PRIu32 "<*\r\n", key, r->index,
             ++r->serial);
    expect_reply(r, EXPECT_SET, 0);
}

static void tick_watcher(struct session_client *r)
{
    const uint64_t now = r->all->world->time.now_ns;

    if (r->n_expected > 0 || !r->all->is_sending || now < r->pause_until_ns) return;
    switch (r->step) {
    case STEP_WATCH:
        if (prng_chance(&r->prng, 500)) {
            send_blind_write(r);
            return;
        }
        r->watched_key = (uint32_t)prng_below(&r->prng, WATCHED_KEYS);
        buf_putf(&r->out, "WATCH own:w%" PRIu32 "\r\n", r->watched_key);
        expect_reply(r, EXPECT_OK, 0);
        break;
    case STEP_READ:
        buf_putf(&r->out, "GET own:w%" PRIu32 "\r\n", r->watched_key);
        expect_reply(r, EXPECT_WATCHED_VALUE, 0);
        break;
    case STEP_EXEC:
        buf_putf(&r->out, "MULTI\r\nSET own:w%" PRIu32 " %" PRIu32 "-%" PRIu32 "<%s\r\n",
                 r->watched_key, r->index, ++r->serial, r->read_write_id);
        buf_putf(&r->out, "EXEC\r\n");
        expect_reply(r, EXPECT_OK, 0);
        expect_reply(r, EXPECT_OK, 0);
        expect_reply(r, EXPECT_EXEC, 0);
        break;
    }
    /* Often pause before the next step. After WATCH, the pause is long enough for another
     * client to change the key. After GET, the pause is long enough for a leader
     * election. */
    static const uint64_t long_pause_ms[] = {
        [STEP_WATCH] = 1000, [STEP_READ] = 3000, [STEP_EXEC] = 100};
    const uint64_t pause_ms_max = prng_chance(&r->prng, 600) ? long_pause_ms[r->step] : 100;
    r->pause_until_ns = now + prng_below(&r->prng, pause_ms_max * NS_PER_MS);
    r->step = r->step == STEP_EXEC ? STEP_WATCH : r->step + 1;
}

/* Stores in `out` the id of the write that produced `value`, or "0" if the key is absent.
 * A value has the form "A<B". A is the id of the write, and B is the id of the write that
 * the client had read before. */
static void parse_write_id(struct bytes value, char out[WORD_BYTES_MAX])
{
    const uint8_t *end = value.len == 0 ? NULL : memchr(value.at, '<', value.len);

    if (end == NULL)
        snprintf(out, WORD_BYTES_MAX, "0");
    else
        snprintf(out, WORD_BYTES_MAX, "%.*s", (int)(end - value.at), (const char *)value.at);
}

static void check_committed_write(struct session_clients *rs, uint32_t key, struct bytes value,
                                  uint32_t epoch)
{
    const uint8_t *mark = memchr(value.at, '<', value.len);

    check(key < WATCHED_KEYS && mark != NULL);
    const struct bytes read = {mark + 1, (size_t)(value.at + value.len - (mark + 1))};
    if (rs->last_commit[key].is_known && rs->last_commit[key].epoch == epoch &&
        !bytes_equal(read, BYTES_OF("*")) &&
        !bytes_equal(read, bytes_of_str(rs->last_commit[key].write_id)))
        world_fail(rs->world,
                   "own:w%" PRIu32 ": %.*s was committed after %s: EXEC missed a change to "
                   "a watched key (O4)",
                   key, (int)value.len, (const char *)value.at, rs->last_commit[key].write_id);
    parse_write_id(value, rs->last_commit[key].write_id);
    rs->last_commit[key].epoch = epoch;
    rs->last_commit[key].is_known = true;
}

void session_clients_on_commit(struct world *w, const struct raft_entry *e)
{
    static const char prefix[] = "own:w";
    const size_t len = sizeof prefix - 1;
    struct session_clients *rs = w->session_clients;
    struct effect effect;

    if (rs == NULL || !is_watch_test(rs)) return;
    for (uint32_t i = 0; e == NULL && i < WATCHED_KEYS; i++)
        rs->last_commit[i].is_known = false;
    if (e == NULL || e->kind != RAFT_COMMAND) return;
    struct cursor in = entry_effects_cursor(e->payload, NULL);
    while (effect_decode(&in, &effect) == EFFECT_OK)
        if (effect.kind == EFFECT_PUT && effect.key.len == len + 1 &&
            memcmp(effect.key.at, prefix, len) == 0)
            check_committed_write(rs, effect.key.at[len] - '0', effect.value, term_epoch(e->term));
}

/* ---- replies ---- */

/* Returns whether the schedule has a fault that makes disk writes fail. */
static bool has_disk_fault(const struct world *w)
{
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        if (f->kind == FAULT_DISK_FULL || f->kind == FAULT_ERRNO ||
            (f->kind == FAULT_RESHARD && f->param == ACTION_DISK_FULL))
            return true;
    }
    return false;
}

static bool has_corrupt_log(const struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].is_disk_corrupt) return true;
    return false;
}

/* Returns whether the error can be the reply to this kind of request in this run. */
static bool error_has_cause(const struct session_client *r, enum expected_kind kind,
                            struct bytes text)
{
    const struct world *w = r->all->world;
    const bool writes = is_write(kind);

    /* A server may execute the commands of a pipeline as one request, with one outcome. */
    if (bytes_start_with(text, "UNCERTAIN "))
        return writes || (kind == EXPECT_COUNTER && r->has_sent_write);
    if (bytes_start_with(text, "EXECABORT ")) return writes && r->has_refused_command;
    if (bytes_start_with(text, "READONLY ")) return writes && has_corrupt_log(w);
    if (bytes_equal(text, bytes_of_str(error_by_code(ERROR_REQUEST_FULL)->text)))
        return kind == EXPECT_APPEND;
    if (bytes_start_with(text, "FULL ")) return has_disk_fault(w);
    if (bytes_start_with(text, "LOST ")) return may_lose_writes(r);
    if (bytes_start_with(text, "TRYAGAIN ")) return plan_has_resharding(w->plan);
    if (bytes_start_with(text, "CORRUPT "))
        return EXEMPT(corrupt_reply, flipped_byte_was_injected(w));
    return bytes_start_with(text, "NOLEADER ") || bytes_start_with(text, "NOQUORUM ") ||
           bytes_start_with(text, "STALE ") || bytes_start_with(text, "LOADING ");
}

/* Handles an error reply. Fails the run unless the error has a cause. */
static void handle_error_reply(struct session_client *r, enum expected_kind kind, struct bytes text)
{
    struct world *w = r->all->world;

    reshard_check_client_error(w, text);
    if (!error_has_cause(r, kind, text))
        world_fail(w, "session client %u received an error without a cause: %.*s (O5)", r->index,
                   (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
    r->has_refused_command = kind == EXPECT_OK;
    /* A client that tests WATCH restarts its transaction after any error. */
    if (is_watch_test(r->all) || bytes_start_with(text, "LOST ")) r->needs_new_session = true;
    if (bytes_start_with(text, "STALE ")) w->report.marks[MARK_stale_rejections]++;
}

static void on_append_reply(struct session_client *r, const struct parsed_reply *reply)
{
    const struct parsed_part *p = &reply->parts[reply->n_parts > 1 ? 1 : 0];
    struct world *w = r->all->world;
    struct appended_word *word = &r->all->append_keys[r->append_key]->words[r->word];

    if (p->type == '-') {
        handle_error_reply(r, EXPECT_APPEND, p->text);
        word->n_maybe_applied -= !bytes_start_with(p->text, "UNCERTAIN ");
        return;
    }
    if (p->type != ':') world_fail(w, "APPEND returned a reply that is not an integer");
    world_log(w, "     session client %u: %s ends at %" PRId64, r->index, word->text, p->n);
    if (word->end_offset != 0 && word->end_offset != p->n)
        world_fail(
            w, "request %s of text%u returned %" PRId64 " first and %" PRId64 " when retried (O2)",
            word->text, r->append_key, word->end_offset, p->n);
    word->end_offset = p->n;
    r->all->acknowledged_ns = w->time.now_ns;
    if (!prng_chance(&r->prng, 300)) r->is_retrying = false;
}

static void on_final_read_reply(struct session_client *r, const struct parsed_part *p)
{
    struct append_key *t = r->all->append_keys[r->final_read_key];

    if (p->type == '-') {
        /* The final GET of the key failed, so clear the flag to make a client send the
         * GET again. */
        t->final_read_sent = false;
        handle_error_reply(r, EXPECT_FINAL_VALUE, p->text);
        return;
    }
    if (p->type == '$') buf_put(&t->final_value, p->text.at, p->text.len);
    t->has_final_value = true;
}

static void on_counter_reply(struct session_client *r, const struct expected_reply *expected,
                             const struct parsed_part *p)
{
    struct world *w = r->all->world;
    int64_t *seen = &r->seen[expected->counter];
    int64_t v = p->type == ':' ? p->n : 0;

    if (p->type == '-') {
        handle_error_reply(r, expected->kind, p->text);
        return;
    }
    if (p->type == '$' && !parse_i64(p->text, &v)) world_fail(w, "a counter is not an integer");
    world_log(w, "     session client %u at s%u: c%u is %" PRId64, r->index, r->target + 1,
              expected->counter, v);
    if (v < *seen || (expected->kind == EXPECT_INCR && v == *seen))
        world_fail(
            w, "a session that read %" PRId64 " from %s:c%u now gets %" PRId64 " from s%u (O3)",
            *seen, uses_async_keyspace(r) ? "loose" : "any", expected->counter, v, r->target + 1);
    *seen = v;
}

static void on_token_reply(struct session_client *r, const struct parsed_part *p)
{
    if (p->type != '$' || p->text.len >= TOKEN_BYTES_MAX)
        world_fail(r->all->world, "SESSION TOKEN returned no token");
    memcpy(r->token, p->text.at, p->text.len);
    r->token[p->text.len] = 0;
    memcpy(r->seen_at_token, r->seen, sizeof r->seen);
}

static void on_watched_get_reply(struct session_client *r, const struct parsed_part *p)
{
    if (p->type == '-')
        handle_error_reply(r, EXPECT_WATCHED_VALUE, p->text);
    else
        parse_write_id(p->type == '$' ? p->text : (struct bytes){NULL, 0}, r->read_write_id);
    world_log(r->all->world, "     watcher %u at s%u: w%" PRIu32 " was set by %s", r->index,
              r->target + 1, r->watched_key, r->read_write_id);
}

static void on_exec_reply(struct session_client *r, const struct parsed_part *p)
{
    uint64_t *marks = r->all->world->report.marks;

    world_log(r->all->world, "     watcher %u at s%u: %" PRIu32 "<%s of w%" PRIu32 ": %c", r->index,
              r->target + 1, r->serial, r->read_write_id, r->watched_key, p->type);
    if (p->type == '-')
        handle_error_reply(r, EXPECT_EXEC, p->text);
    else
        marks[p->type == '_' ? MARK_watch_aborts : MARK_transactions]++;
}

static void handle_reply(struct session_client *r, const struct parsed_reply *reply)
{
    const struct parsed_part *p = &reply->parts[0];

    if (r->n_expected == 0) world_fail(r->all->world, "a reply arrived without a request");
    const struct expected_reply expected = r->expected[0];
    memmove(r->expected, r->expected + 1, --r->n_expected * sizeof expected);
    switch (expected.kind) {
    case EXPECT_OK:
    case EXPECT_SET:
        if (p->type == '-') handle_error_reply(r, expected.kind, p->text);
        break;
    case EXPECT_APPEND: on_append_reply(r, reply); break;
    case EXPECT_FINAL_VALUE: on_final_read_reply(r, p); break;
    case EXPECT_INCR:
    case EXPECT_COUNTER: on_counter_reply(r, &expected, p); break;
    case EXPECT_TOKEN: on_token_reply(r, p); break;
    case EXPECT_WATCHED_VALUE: on_watched_get_reply(r, p); break;
    case EXPECT_EXEC: on_exec_reply(r, p); break;
    case EXPECT_RESUME:
        if (p->type != '+') world_fail(r->all->world, "a session was not resumed");
        break;
    }
}

static void read_replies(struct session_client *r)
{
    struct parsed_reply a;
    struct buf *arrived = net_receive_buffer(r->stream, 0);

    buf_put(&r->in, arrived->at, arrived->len);
    net_consume_received(&r->all->world->net, r->stream, 0, arrived->len);
    while (parse_reply(buf_bytes(&r->in), &a) == PARSED_COMPLETE) {
        handle_reply(r, &a);
        buf_remove_prefix(&r->in, a.used_bytes);
    }
}

/* ---- connections ---- */

/* Closes the connection. Outstanding requests have an unknown outcome. The client will
 * resume its session from the last SESSION TOKEN reply, which covers only what the
 * session had seen until then. The lowest counter values that later reads may return
 * (`seen`) are therefore reset to the values from that time. */
static void disconnect(struct session_client *r)
{
    for (uint32_t i = 0; i < r->n_expected; i++)
        if (r->expected[i].kind == EXPECT_FINAL_VALUE)
            r->all->append_keys[r->final_read_key]->final_read_sent = false;
    r->n_expected = 0;
    r->step = STEP_WATCH;
    r->in.len = r->out.len = 0;
    if (r->stream != NULL && r->is_connected) net_close(&r->all->world->net, r->stream, 0);
    r->stream = NULL;
    r->is_connected = false;
    memcpy(r->seen, r->seen_at_token, sizeof r->seen);
}

void session_clients_on_net_event(struct world *w, struct net_stream *s, enum input_kind kind)
{
    struct session_client *r = &w->session_clients->list[s->ends[0].node - WORKLOAD_NODE];

    /* The event is for an old connection, which the client abandoned while connecting. */
    if (r->stream != s) {
        if (kind == INPUT_OPEN) net_close(&w->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN:
        r->is_connected = true;
        if (!is_repeater(r) && !is_watch_test(r->all)) begin_session(r);
        flush_output(r);
        break;
    case INPUT_READ: read_replies(r); break;
    case INPUT_WRITABLE: flush_output(r); break;
    case INPUT_CLOSED:
        read_replies(r);
        disconnect(r);
        break;
    case INPUT_DIAL_FAILED:
        r->stream = NULL;
        disconnect(r);
        break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

static void connect_to_other_server(struct session_client *r)
{
    struct world *w = r->all->world;
    const uint32_t n = w->plan->machines;

    if (n > 1) r->target = (r->target + 1 + (uint32_t)prng_below(&r->prng, n - 1)) % n;
    /* Clients that test WATCH often connect to the leader. If that leader is then
     * partitioned, it is the server most likely to return values whose writes are later
     * lost. */
    const int leader = world_find_leader(w, world_group_under_test(w));
    if (is_watch_test(r->all) && leader >= 0 && prng_chance(&r->prng, 500))
        r->target = (uint32_t)leader;
    r->dialed_ns = w->time.now_ns;
    r->stream = net_dial(&w->net, WORKLOAD_NODE + r->index, 0, (struct conn_id){++r->n_conns},
                         r->target, false);
}

static void discard_session(struct session_client *r)
{
    r->needs_new_session = false;
    r->token[0] = 0;
    memset(r->seen_at_token, 0, sizeof r->seen_at_token);
    r->all->world->report.marks[MARK_sessions_lost]++;
    disconnect(r);
}

static bool has_timed_out(const struct session_client *r)
{
    const uint64_t now = r->all->world->time.now_ns;

    if (r->n_expected > 0) return now > r->sent_ns + 7 * NS_PER_SEC;
    return r->stream != NULL && !r->is_connected && now > r->dialed_ns + 3 * NS_PER_SEC;
}

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct session_client *r = &w->session_clients->list[index];

    (void)unused;
    /* Clients sometimes disconnect before a reply arrives, and sometimes change servers
     * between requests. */
    const bool abandons_request = r->n_expected > 0 && prng_chance(&r->prng, 30);
    if (r->needs_new_session && r->n_expected == 0) discard_session(r);
    const bool is_idle = r->n_expected == 0 && r->step == STEP_WATCH;
    const bool changes_server = is_idle && r->is_connected && prng_chance(&r->prng, 200);
    if (has_timed_out(r) || abandons_request || changes_server) disconnect(r);
    if (r->stream == NULL)
        connect_to_other_server(r);
    else if (r->is_connected && is_watch_test(r->all))
        tick_watcher(r);
    else if (r->is_connected && is_repeater(r))
        tick_repeater(r);
    else if (r->is_connected)
        tick_roamer(r);
    flush_output(r);
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&r->prng, 2 * NS_PER_MS, 150 * NS_PER_MS),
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
    rs->retry_limit_ns = w->machines[0].limits.dedup_keep_ns / 5;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++) {
        struct session_client *r = &rs->list[i];
        r->all = rs;
        r->index = i;
        r->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 100 + i);
        r->in = buf_new(&w->mem);
        r->out = buf_new(&w->mem);
    }
    return rs;
}

void session_clients_begin(struct world *w)
{
    if (w->session_clients == NULL) return;
    w->session_clients->is_sending = true;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++)
        timeline_schedule(&w->time, w->time.now_ns, on_tick, w, i, 0);
}

void session_clients_finish(struct world *w)
{
    if (w->session_clients == NULL) return;
    w->session_clients->is_sending = false;
    w->session_clients->is_finishing = true;
}

bool session_clients_finished(struct world *w)
{
    const struct session_clients *rs = w->session_clients;

    if (rs == NULL) return true;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++)
        if (rs->list[i].is_retrying || rs->list[i].n_expected > 0) return false;
    for (uint32_t i = 0; i < rs->n_append_keys; i++)
        if (!rs->append_keys[i]->has_final_value) return false;
    return true;
}

/* Searches the key's final value for the appended `word`. Returns the offset at which the word
 * ends, or 0 if the word is absent. Also sets `n_occurrences`. */
static int64_t find_word_end(const struct append_key *t, const char *word, uint32_t *n_occurrences)
{
    const size_t len = strlen(word);
    int64_t end = 0;

    *n_occurrences = 0;
    for (size_t at = 0; at + len <= t->final_value.len; at++) {
        if (memcmp(t->final_value.at + at, word, len) != 0) continue;
        if (at > 0 && t->final_value.at[at - 1] != '.') continue;
        ++*n_occurrences;
        end = (int64_t)(at + len);
    }
    return end;
}

void session_clients_check(struct world *w)
{
    const struct session_clients *rs = w->session_clients;
    uint64_t n_acknowledged = 0;

    for (uint32_t i = 0; rs != NULL && i < rs->n_append_keys; i++) {
        const struct append_key *t = rs->append_keys[i];
        for (uint32_t k = 0; k < t->n_words; k++) {
            const struct appended_word *word = &t->words[k];
            uint32_t n_occurrences;
            const int64_t end = find_word_end(t, word->text, &n_occurrences);
            if (n_occurrences > 0 && word->n_maybe_applied == 0)
                world_fail(w,
                           "every attempt of request %s was refused, but text%u has its "
                           "word (O1)",
                           word->text, i);
            if (n_occurrences > 1 ||
                (word->end_offset != 0 && (n_occurrences == 0 || word->end_offset != end)))
                world_fail(w,
                           "request %s returned %" PRId64 ", but text%u has its word %u times, "
                           "ending at %" PRId64 " (O1)",
                           word->text, word->end_offset, i, n_occurrences, end);
            n_acknowledged += word->end_offset != 0;
        }
    }
    w->report.marks[MARK_dedup_requests] += n_acknowledged;
    const int leader = world_find_leader(w, world_group_under_test(w));
    if (rs == NULL || leader < 0) return;
    struct shard *s = machine_find_replica(&w->machines[leader], world_group_under_test(w));
    w->report.marks[MARK_request_ids_expired] += shard_count_dedup_items(s) < n_acknowledged;
}
