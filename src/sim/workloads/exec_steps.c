/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for two features. The first is transactions that the server
 * splits into steps, because a command such as DBSIZE needs several shards
 * (src/client/exec_order.h). The second is scripts that list keys (src/shard/listing.c).
 *
 * Each client is the only user of a numbered database, so the client's own writes
 * determine its replies. Each key is written once, and may later be deleted.
 *
 *   XS1  EXEC returns one reply for each command, in the order of the commands.
 *   XS2  If a watched key has changed, no command runs, not even CLIENT SETNAME.
 *   XS3  No command runs after a write of the transaction has failed.
 *   XS4  DBSIZE, KEYS and SCAN show exactly the earlier writes, including those of
 *        the same transaction or script. A write of unknown outcome may take effect
 *        at any later time.
 *   XS5  DBSIZE, KEYS or SCAN in a script is rejected only if another shard or, in
 *        MODE paxos, another hash slot may contain a matching key. */
#include "base/text.h"
#include "data/error_code.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { KEYS_MAX = 2000, LIVE_MAX = 8, OPS_MAX = 14, TAGS = 4, ANY_TAG = TAGS };

/* The configuration of each client's numbered database. `policy` holds the options for
 * KEYSPACE CREATE. */
static const struct database {
    const char *policy;
    /* The database's keys are spread over several shards or, in MODE paxos, several
     * independently replicated hash slots. */
    bool is_split;
    bool is_paxos;
    /* The client sends FLUSHDB. Only some clients do, because after a FLUSHDB of unknown
     * outcome the checker must accept any missing key for the rest of the run. */
    bool flushes;
} databases[WORKLOAD_CLIENTS] = {
    {"MODE raft", .flushes = true},
    {"MODE raft SHARDS 2", .is_split = true, .flushes = true},
    {"MODE raft SHARDS 3", .is_split = true},
    {"MODE primary ACK 1 READ lease SHARDS 2", .is_split = true},
    {"MODE paxos", .is_split = true, .is_paxos = true},
};

enum op_kind {
    OP_SET = 0,
    OP_DEL,
    OP_FLUSHDB,
    OP_DBSIZE,
    OP_KEYS,
    OP_SCAN,
    OP_ECHO,
    OP_INFO,
    OP_SETNAME,
    OP_GETNAME,
};

struct op {
    enum op_kind kind;
    /* The command's argument. For SET and DEL, this is the key's number. For KEYS and
     * SCAN, this is the index of the hash tag in the pattern, or ANY_TAG. For ECHO and
     * CLIENT SETNAME, this is a unique number. */
    uint32_t n;
};

enum key_state { KEY_ABSENT = 0, KEY_SET_OPEN, KEY_PRESENT };

/* A key is named by its hash tag and its number, such as {b}17. */
struct key {
    enum key_state state;
    uint32_t tag;
    /* `del_sent` means that the client has sent a DEL of this key. `del_open` means that
     * this DEL has an unknown outcome. */
    bool del_sent, del_open;
};

enum request { CREATES = 0, SELECTS, WATCHES, SENDS_ONE, SENDS_SCRIPT, SENDS_MULTI };
enum watch { WATCH_NONE = 0, WATCH_FAILED, WATCH_INTACT, WATCH_BROKEN };

struct client_model {
    const struct database *database;
    struct key keys[KEYS_MAX];
    uint32_t n_keys, n_unique;
    bool created, flush_open, finished;
    /* Forces the client's next request to be a Lua script instead of a random request. */
    bool script_follows;

    /* The pending request. */
    enum request request;
    struct op ops[OPS_MAX];
    uint32_t n_ops;
    uint32_t acks_due; /* Number of OK and QUEUED replies before the reply to EXEC. */
    /* Index of the hash tag of the key that the pending script declares. In MODE paxos,
     * all keys of the request have this tag. */
    uint32_t tag;

    /* The remaining fields describe the client's current connection. */
    /* Number of the connection on which SELECT has succeeded. The client sends SELECT
     * again on each new connection. */
    uint32_t selected_on;
    enum watch watch;
    uint32_t watched_key;
    int64_t name; /* The connection's name: 0 for none, and -1 if unknown. */
};

struct client_models {
    struct client_model list[WORKLOAD_CLIENTS];
    uint32_t n_finished;
};

static struct client_model *model_of(const struct workload_client *m)
{
    return &((struct client_models *)m->run->state)->list[m->number];
}

static bool is_write(const struct op *op)
{
    return op->kind <= OP_FLUSHDB;
}

/* ---- requests ---- */

static uint32_t key_new(struct client_model *t, uint32_t tag)
{
    t->keys[t->n_keys].tag = tag;
    return t->n_keys++;
}

/* Returns a SET of a new key. If the database already has enough keys, returns a DEL of
 * the oldest key instead. */
static struct op draw_write(struct workload_client *m, struct client_model *t)
{
    const bool one_tag = t->database->is_paxos;
    uint32_t live = 0, oldest = 0;

    for (uint32_t i = 0; i < t->n_keys; i++) {
        const struct key *k = &t->keys[i];
        if (k->state != KEY_PRESENT || k->del_sent || (one_tag && k->tag != t->tag)) continue;
        if (live++ == 0) oldest = i;
    }
    if (live >= (one_tag ? LIVE_MAX / TAGS : LIVE_MAX)) {
        t->keys[oldest].del_sent = true;
        return (struct op){OP_DEL, oldest};
    }
    const uint32_t tag = one_tag ? t->tag : (uint32_t)prng_below(&m->prng, TAGS);
    return (struct op){OP_SET, key_new(t, tag)};
}

static struct op draw_op(struct workload_client *m, struct client_model *t)
{
    if (prng_chance(&m->prng, 450)) return draw_write(m, t);
    if (t->database->flushes && prng_chance(&m->prng, 50)) return (struct op){OP_FLUSHDB, 0};
    const enum op_kind kind = (enum op_kind)prng_range(&m->prng, OP_DBSIZE, OP_GETNAME);
    return (struct op){kind, kind <= OP_SCAN ? ANY_TAG : ++t->n_unique};
}

/* Appends the command `op` to `out`, as an inline command or as Lua arguments. Each word
 * is enclosed in `quote`, and `separator` is put between the words. */
static void put_op(struct buf *out, const struct client_model *t, const struct op *op,
                   const char *quote, const char *separator)
{
    /* The lowercase letters stand for: k the key, p the pattern, n the unique number. */
    static const char *const templates[] = {
        [OP_SET] = "SET k 1",
        [OP_DEL] = "DEL k",
        [OP_FLUSHDB] = "FLUSHDB",
        [OP_DBSIZE] = "DBSIZE",
        [OP_KEYS] = "KEYS p",
        [OP_SCAN] = "SCAN 0 MATCH p COUNT 9999",
        [OP_ECHO] = "ECHO n",
        [OP_INFO] = "INFO CLUSTER",
        [OP_SETNAME] = "CLIENT SETNAME n",
        [OP_GETNAME] = "CLIENT GETNAME",
    };

    buf_putf(out, "%s", quote);
    for (const char *c = templates[op->kind]; *c != 0; c++) {
        switch (*c) {
        case 'k': buf_putf(out, "{%c}%u", 'a' + (int)t->keys[op->n].tag, op->n); break;
        case 'p': buf_putf(out, op->n == ANY_TAG ? "*" : "{%c}*", 'a' + (int)op->n); break;
        case 'n': buf_putf(out, "%u", op->n); break;
        case ' ': buf_putf(out, "%s%s%s", quote, separator, quote); break;
        default: buf_put_u8(out, (uint8_t)*c);
        }
    }
    buf_putf(out, "%s", quote);
}

static void put_single(struct buf *out, struct client_model *t, struct op op)
{
    t->request = SENDS_ONE;
    t->ops[t->n_ops++] = op;
    put_op(out, t, &op, "", " ");
}

static void put_multi(struct buf *out, struct workload_client *m, struct client_model *t)
{
    t->request = SENDS_MULTI;
    t->n_ops = (uint32_t)prng_range(&m->prng, 2, OPS_MAX);
    t->acks_due = 1 + t->n_ops;
    buf_putf(out, "MULTI\r\n");
    for (struct op *op = t->ops; op < t->ops + t->n_ops; op++) {
        *op = draw_op(m, t);
        /* Outside a script, one SCAN call may stop at the end of a shard and so omit
         * keys. Send DBSIZE instead if the database has several shards. */
        if (op->kind == OP_SCAN && t->database->is_split) op->kind = OP_DBSIZE;
        put_op(out, t, op, "", " ");
        buf_putf(out, "\r\n");
    }
    buf_putf(out, "EXEC");
}

/* Appends a script that may set a key and then lists keys. The script returns an array of
 * the replies, like EXEC. */
static void put_script(struct buf *out, struct workload_client *m, struct client_model *t)
{
    const enum op_kind kind = (enum op_kind)prng_range(&m->prng, OP_DBSIZE, OP_SCAN);
    const uint32_t tag = prng_chance(&m->prng, 700) ? t->tag
                                                    : (uint32_t)prng_range(&m->prng, 0, ANY_TAG);

    t->request = SENDS_SCRIPT;
    if (prng_chance(&m->prng, 400)) t->ops[t->n_ops++] = (struct op){OP_SET, key_new(t, t->tag)};
    t->ops[t->n_ops++] = (struct op){kind, kind == OP_DBSIZE ? ANY_TAG : tag};
    buf_putf(out, "%s \"return {", t->n_ops == 1 ? "EVAL_RO" : "EVAL");
    for (const struct op *op = t->ops; op < t->ops + t->n_ops; op++) {
        buf_putf(out, "redis.pcall(");
        put_op(out, t, op, "'", ",");
        buf_putf(out, "),");
    }
    buf_putf(out, "}\" 1 {%c}", 'a' + (int)t->tag);
}

static void put_request(struct buf *out, struct workload_client *m, struct client_model *t)
{
    const uint64_t dice = prng_below(&m->prng, 10);

    if (t->watch == WATCH_NONE) t->tag = (uint32_t)prng_below(&m->prng, TAGS);
    if (!t->created) {
        t->request = CREATES;
        buf_putf(out, "KEYSPACE CREATE x%u %s DATABASE %u", m->number, t->database->policy,
                 m->number + 1);
    } else if (t->selected_on != m->caller.conns) {
        t->request = SELECTS;
        buf_putf(out, "SELECT %u", m->number + 1);
    } else if (m->run->ends || t->n_keys + OPS_MAX > KEYS_MAX) {
        put_single(out, t, (struct op){OP_KEYS, ANY_TAG});
    } else if (t->watch == WATCH_INTACT && dice < 5) {
        put_single(out, t, (struct op){OP_SET, t->watched_key});
    } else if (t->watch != WATCH_NONE || (dice < 7 && !t->script_follows)) {
        put_multi(out, m, t);
    } else if (dice < 8 || t->script_follows) {
        put_script(out, m, t);
    } else {
        t->request = WATCHES;
        t->watched_key = key_new(t, t->tag);
        buf_putf(out, "WATCH {%c}%u", 'a' + (int)t->tag, t->watched_key);
    }
}

static void send_request(struct workload_client *m)
{
    struct client_model *t = model_of(m);
    struct buf text = buf_new(&m->run->world->mem);

    t->n_ops = t->acks_due = 0;
    put_request(&text, m, t);
    workload_send(m, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void ask(struct workload_client *m)
{
    const struct client_model *t = model_of(m);

    if (t->finished) return;
    /* Sometimes move to another server, so that KEYS, SCAN and DBSIZE also run on servers
     * that may lack the client's latest writes. */
    if (t->watch == WATCH_NONE && prng_chance(&m->prng, 50)) {
        caller_next(&m->caller);
        caller_give_up(&m->caller);
    } else {
        send_request(m);
    }
}

/* ---- the reply to one command ---- */

static void expect(const struct workload_client *m, bool holds, const char *failure)
{
    if (!holds) world_fail(m->run->world, "workload client %u: %s", m->number, failure);
}

static void expect_form(const struct workload_client *m, bool holds)
{
    expect(m, holds, "a reply does not fit its command (XS1)");
}

static bool must_exist(const struct client_model *t, const struct key *k)
{
    return k->state == KEY_PRESENT && !k->del_open && !t->flush_open;
}

static void check_count(const struct workload_client *m, struct bytes reply)
{
    const struct client_model *t = model_of(m);
    int64_t n = 0, least = 0, most = 0;

    expect_form(m, reply_read_int(reply, &n));
    for (const struct key *k = t->keys; k < t->keys + t->n_keys; k++) {
        least += must_exist(t, k);
        most += k->state != KEY_ABSENT;
    }
    if (n < least || n > most)
        world_fail(m->run->world, "workload client %u counted %d keys, not %d to %d (XS4)",
                   m->number, (int)n, (int)least, (int)most);
}

static void check_list(const struct workload_client *m, const struct op *op, struct bytes reply)
{
    enum { TAG_BYTES = 3 };
    struct client_model *t = model_of(m);
    struct cursor in = cursor_of(reply);
    bool shown[KEYS_MAX] = {false};
    struct bytes text = {0};
    int64_t n = 0, number = 0;

    if (op->kind == OP_SCAN)
        expect_form(m, reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &text) &&
                           bytes_equal(text, BYTES_OF("0")));
    expect_form(m, reply_read_header(&in, '*', &n));
    while (n-- > 0) {
        expect_form(m, reply_read_bulk(&in, &text) && text.len > TAG_BYTES);
        text = (struct bytes){text.at + TAG_BYTES, text.len - TAG_BYTES};
        expect_form(m, parse_i64(text, &number) && number < t->n_keys && !shown[number]);
        shown[number] = true;
    }
    for (uint32_t i = 0; i < t->n_keys; i++) {
        struct key *k = &t->keys[i];
        const bool matches = op->n == ANY_TAG || op->n == k->tag;
        if (shown[i] ? !matches || k->state == KEY_ABSENT : matches && must_exist(t, k))
            world_fail(m->run->world, "workload client %u got a list %s key %u (XS4)", m->number,
                       shown[i] ? "with the unexpected" : "without", i);
        if (shown[i]) k->state = KEY_PRESENT;
    }
    m->run->world->report.marks[MARK_listed]++;
}

/* Returns the number in a bulk string, or 0 for a null. */
static int64_t number_of(const struct workload_client *m, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n = 0;

    expect_form(m,
                reply_begins(reply, "$-1") || (reply_read_bulk(&in, &text) && parse_i64(text, &n)));
    return n;
}

/* Checks the reply to the successful command `op`, and applies the command to the
 * client's model of its database. */
static void op_done(const struct workload_client *m, const struct op *op, struct bytes reply)
{
    struct client_model *t = model_of(m);
    int64_t n = 0;

    if (op->kind == OP_SET || op->kind == OP_FLUSHDB || op->kind == OP_SETNAME)
        expect_form(m, reply_begins(reply, "+OK"));
    switch (op->kind) {
    case OP_SET: t->keys[op->n].state = KEY_PRESENT; break;
    case OP_DEL:
        expect_form(m, reply_read_int(reply, &n) && n >= must_exist(t, &t->keys[op->n]));
        t->keys[op->n].state = KEY_ABSENT;
        break;
    case OP_FLUSHDB:
        for (struct key *k = t->keys; k < t->keys + t->n_keys; k++)
            if (k->state == KEY_PRESENT) k->state = KEY_ABSENT;
        break;
    case OP_DBSIZE: check_count(m, reply); break;
    case OP_KEYS:
    case OP_SCAN: check_list(m, op, reply); break;
    case OP_ECHO: expect_form(m, number_of(m, reply) == op->n); break;
    case OP_INFO: expect_form(m, memchr(reply.at, '#', reply.len) != NULL); break;
    case OP_SETNAME: t->name = op->n; break;
    case OP_GETNAME:
        n = number_of(m, reply);
        expect(m, t->name < 0 || n == t->name,
               "the name is not that of the last executed CLIENT SETNAME (XS2, XS3)");
        break;
    }
}

/* Records that the outcome of a command is unknown. */
static void op_open(struct client_model *t, const struct op *op)
{
    if (op->kind == OP_SET) t->keys[op->n].state = KEY_SET_OPEN;
    if (op->kind == OP_DEL) t->keys[op->n].del_open = true;
    if (op->kind == OP_FLUSHDB) t->flush_open = true;
}

/* ---- the reply to a request ---- */

/* Checks the array of replies to EXEC or to a script. */
static void check_array(const struct workload_client *m, struct bytes replies)
{
    struct client_model *t = model_of(m);
    uint64_t *marks = m->run->world->report.marks;
    struct cursor in = cursor_of(replies);
    struct bytes reply = {0};
    bool write_failed = false;
    int64_t n;

    expect_form(m, reply_read_header(&in, '*', &n) && n == t->n_ops);
    for (const struct op *op = t->ops; op < t->ops + t->n_ops; op++) {
        expect_form(m, reply_read_any(&in, &reply));
        if (!reply_begins(reply, "-")) {
            expect(m, !write_failed, "a command ran after a failed write (XS3)");
            op_done(m, op, reply);
        } else if (t->request == SENDS_SCRIPT && is_write(op)) {
            expect_form(m, reply_begins(reply, "-FULL"));
        } else if (t->request == SENDS_SCRIPT) {
            expect_form(m, error_matches_reply(t->database->is_paxos ? ERROR_LUA_LIST_SLOT
                                                                     : ERROR_LUA_LIST_APART,
                                               reply));
            expect(m, t->database->is_split && op->n != t->tag,
                   "a script may not list keys that only its shard can contain (XS5)");
            marks[MARK_lists_refused]++;
        } else {
            expect_form(m, !reply_begins(reply, "-ERR"));
            if (reply_begins(reply, "-UNCERTAIN")) op_open(t, op);
            marks[MARK_skipped] += error_matches_reply(ERROR_EXEC_SKIPPED, reply);
            write_failed |= is_write(op);
        }
    }
}

/* Records that the writes of the pending request have an unknown outcome. `has_reply`
 * means that the server replied UNCERTAIN. If the database has several shards, the server
 * splits a transaction into steps, and runs nothing after a failed write (rule XS3 in the
 * file header). With an UNCERTAIN reply, only the writes of the first step that writes
 * can therefore have been applied. */
static void request_open(struct client_model *t, bool has_reply)
{
    const bool stops = has_reply && t->database->is_split;
    bool wrote = false;

    for (const struct op *op = t->ops; op < t->ops + t->n_ops; op++) {
        if (stops && wrote && op->kind >= OP_FLUSHDB && op->kind <= OP_SCAN) return;
        op_open(t, op);
        if (stops && op->kind == OP_FLUSHDB) return;
        wrote |= is_write(op);
    }
}

static void multi_ended(const struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct client_model *t = model_of(m);

    if (fate != FATE_DONE) {
        /* The connection's name is now unknown, because a CLIENT SETNAME in the
         * transaction may have run before the failure. */
        t->name = -1;
    } else if (reply_begins(reply, "*-1")) {
        expect(m, t->watch != WATCH_NONE, "EXEC replied nil without WATCH (XS1)");
        m->run->world->report.marks[MARK_watches_broken]++;
    } else {
        expect(m, t->watch != WATCH_BROKEN, "EXEC ran after a watched key changed (XS2)");
        check_array(m, reply);
    }
    t->watch = WATCH_NONE;
}

static void single_ended(const struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct client_models *all = m->run->state;
    struct client_model *t = model_of(m);

    if (fate == FATE_DONE) op_done(m, t->ops, reply);
    if (t->ops->kind == OP_SET) {
        t->watch = fate == FATE_DONE ? WATCH_BROKEN : WATCH_FAILED;
    } else if (fate == FATE_DONE && m->run->ends) {
        t->finished = true;
        m->run->done = ++all->n_finished == WORKLOAD_CLIENTS;
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct client_model *t = model_of(m);

    if (t->acks_due > 0 && reply.len > 0) {
        expect_form(m, reply_begins(reply, t->acks_due-- > t->n_ops ? "+OK" : "+QUEUED"));
        m->waits = true;
        return;
    }
    if (fate == FATE_OPEN) request_open(t, reply.len > 0);
    switch (t->request) {
    case CREATES: t->created = fate == FATE_DONE; break;
    case SELECTS:
        if (fate == FATE_DONE) t->selected_on = m->caller.conns;
        t->watch = WATCH_NONE;
        t->name = 0;
        break;
    case WATCHES: t->watch = fate == FATE_DONE ? WATCH_INTACT : WATCH_FAILED; break;
    case SENDS_ONE: single_ended(m, fate, reply); break;
    case SENDS_MULTI:
        multi_ended(m, fate, reply);
        /* Often send a script immediately after a successful EXEC, while a shard may
         * still hold that transaction's locks on keys. */
        t->script_follows = fate == FATE_DONE && prng_chance(&m->prng, 600);
        if (t->script_follows) send_request(m);
        t->script_follows = false;
        break;
    case SENDS_SCRIPT:
        if (fate == FATE_DONE) check_array(m, reply);
        break;
    }
}

static void begin(struct workload_run *run)
{
    struct client_models *all = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        all->list[i].database = &databases[i];
}

const struct workload workload_exec_steps = {
    .state_bytes = sizeof(struct client_models),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 80,
    .stuck = "KEYS fails although all faults have ended",
};
