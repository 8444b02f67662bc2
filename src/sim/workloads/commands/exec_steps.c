/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for two features. The first is transactions that the server
 * splits into steps, because a command such as DBSIZE needs several shards
 * (src/client/exec_order.h). The second is scripts that list keys (src/shard/replica/listing.c).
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

enum { KEYS_MAX = 2000, LIVE_KEYS_MAX = 8, OPS_MAX = 14, TAGS = 4, ANY_TAG = TAGS };

/* The configuration of each client's numbered database. `policy` holds the options for
 * KEYSPACE CREATE. */
static const struct database_config {
    const char *policy;
    /* The database's keys are spread over several shards or, in MODE paxos, several
     * independently replicated hash slots. */
    bool is_split;
    bool is_paxos;
    /* The client sends FLUSHDB. Only some clients do, because after a FLUSHDB of unknown
     * outcome the checker must accept any missing key for the rest of the run. */
    bool sends_flushdb;
} databases[WORKLOAD_CLIENTS] = {
    {"MODE raft", .sends_flushdb = true},
    {"MODE raft SHARDS 2", .is_split = true, .sends_flushdb = true},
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

struct exec_op {
    enum op_kind kind;
    /* The command's argument. For SET and DEL, this is the key's number. For KEYS and
     * SCAN, this is the index of the hash tag in the pattern, or ANY_TAG. For ECHO and
     * CLIENT SETNAME, this is a unique number. */
    uint32_t arg;
};

enum key_state { KEY_ABSENT = 0, KEY_SET_UNKNOWN, KEY_PRESENT };

/* A key is named by its hash tag and its number, such as {b}17. */
struct modeled_key {
    enum key_state state;
    uint32_t tag;
    /* `del_sent` means that the client has sent a DEL of this key. `del_unknown` means that this
     * DEL has an unknown outcome. */
    bool del_sent, del_unknown;
};

enum request {
    REQUEST_CREATE = 0,
    REQUEST_SELECT,
    REQUEST_WATCH,
    REQUEST_SINGLE,
    REQUEST_SCRIPT,
    REQUEST_MULTI
};
enum watch_state { WATCH_NONE = 0, WATCH_FAILED, WATCH_INTACT, WATCH_BROKEN };

struct client_model {
    const struct database_config *database;
    struct modeled_key keys[KEYS_MAX];
    uint32_t n_keys, n_unique;
    bool is_keyspace_created, flush_unknown, is_finished;
    /* Forces the client's next request to be a Lua script instead of a random request. */
    bool script_follows;

    /* The pending request. */
    enum request request;
    struct exec_op ops[OPS_MAX];
    uint32_t n_ops;
    uint32_t acks_left; /* Number of OK and QUEUED replies before the reply to EXEC. */
    /* Index of the hash tag of the key that the pending script declares. In MODE paxos,
     * all keys of the request have this tag. */
    uint32_t tag;

    /* The remaining fields describe the client's current connection. */
    /* Number of the connection on which SELECT has succeeded. The client sends SELECT
     * again on each new connection. */
    uint32_t selected_on_conn;
    enum watch_state watch;
    uint32_t watched_key;
    int64_t name;    /* The connection's name: 0 for none, and -1 if unknown. */
    bool must_abort; /* The server has refused to queue a command of the pending transaction. */
};

struct client_models {
    struct client_model list[WORKLOAD_CLIENTS];
    uint32_t n_finished;
};

static struct client_model *model_of_client(const struct workload_client *client)
{
    return &((struct client_models *)client->run->state)->list[client->index];
}

static bool is_write(const struct exec_op *op)
{
    return op->kind <= OP_FLUSHDB;
}

/* ---- requests ---- */

static uint32_t add_key(struct client_model *t, uint32_t tag)
{
    t->keys[t->n_keys].tag = tag;
    return t->n_keys++;
}

/* Returns a SET of a new key. If the database already has enough keys, returns a DEL of
 * the oldest key instead. */
static struct exec_op draw_write(struct workload_client *client, struct client_model *t)
{
    const bool one_tag = t->database->is_paxos;
    uint32_t live = 0, oldest = 0;

    for (uint32_t i = 0; i < t->n_keys; i++) {
        const struct modeled_key *k = &t->keys[i];
        if (k->state != KEY_PRESENT || k->del_sent || (one_tag && k->tag != t->tag)) continue;
        if (live++ == 0) oldest = i;
    }
    if (live >= (one_tag ? LIVE_KEYS_MAX / TAGS : LIVE_KEYS_MAX)) {
        t->keys[oldest].del_sent = true;
        return (struct exec_op){OP_DEL, oldest};
    }
    const uint32_t tag = one_tag ? t->tag : (uint32_t)prng_below(&client->prng, TAGS);
    return (struct exec_op){OP_SET, add_key(t, tag)};
}

static struct exec_op draw_op(struct workload_client *client, struct client_model *t)
{
    if (prng_chance(&client->prng, 450)) return draw_write(client, t);
    if (t->database->sends_flushdb && prng_chance(&client->prng, 50))
        return (struct exec_op){OP_FLUSHDB, 0};
    const enum op_kind kind = (enum op_kind)prng_range(&client->prng, OP_DBSIZE, OP_GETNAME);
    return (struct exec_op){kind, kind <= OP_SCAN ? ANY_TAG : ++t->n_unique};
}

/* Appends the command `op` to `out`, as an inline command or as Lua arguments. Each word
 * is enclosed in `quote`, and `separator` is put between the words. */
static void put_op(struct buf *out, const struct client_model *t, const struct exec_op *op,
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
        case 'k': buf_putf(out, "{%c}%u", 'a' + (int)t->keys[op->arg].tag, op->arg); break;
        case 'p': buf_putf(out, op->arg == ANY_TAG ? "*" : "{%c}*", 'a' + (int)op->arg); break;
        case 'n': buf_putf(out, "%u", op->arg); break;
        case ' ': buf_putf(out, "%s%s%s", quote, separator, quote); break;
        default: buf_put_u8(out, (uint8_t)*c);
        }
    }
    buf_putf(out, "%s", quote);
}

static void put_single(struct buf *out, struct client_model *t, struct exec_op op)
{
    t->request = REQUEST_SINGLE;
    t->ops[t->n_ops++] = op;
    put_op(out, t, &op, "", " ");
}

static void put_multi(struct buf *out, struct workload_client *client, struct client_model *t)
{
    t->request = REQUEST_MULTI;
    t->n_ops = (uint32_t)prng_range(&client->prng, 2, OPS_MAX);
    t->acks_left = 1 + t->n_ops;
    buf_putf(out, "MULTI\r\n");
    for (struct exec_op *op = t->ops; op < t->ops + t->n_ops; op++) {
        *op = draw_op(client, t);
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
static void put_script(struct buf *out, struct workload_client *client, struct client_model *t)
{
    const enum op_kind kind = (enum op_kind)prng_range(&client->prng, OP_DBSIZE, OP_SCAN);
    const uint32_t tag = prng_chance(&client->prng, 700)
                             ? t->tag
                             : (uint32_t)prng_range(&client->prng, 0, ANY_TAG);

    t->request = REQUEST_SCRIPT;
    if (prng_chance(&client->prng, 400))
        t->ops[t->n_ops++] = (struct exec_op){OP_SET, add_key(t, t->tag)};
    t->ops[t->n_ops++] = (struct exec_op){kind, kind == OP_DBSIZE ? ANY_TAG : tag};
    buf_putf(out, "%s \"return {", t->n_ops == 1 ? "EVAL_RO" : "EVAL");
    for (const struct exec_op *op = t->ops; op < t->ops + t->n_ops; op++) {
        buf_putf(out, "redis.pcall(");
        put_op(out, t, op, "'", ",");
        buf_putf(out, "),");
    }
    buf_putf(out, "}\" 1 {%c}", 'a' + (int)t->tag);
}

static void put_next_request(struct buf *out, struct workload_client *client,
                             struct client_model *t)
{
    const uint64_t roll = prng_below(&client->prng, 10);

    if (t->watch == WATCH_NONE) t->tag = (uint32_t)prng_below(&client->prng, TAGS);
    if (!t->is_keyspace_created) {
        t->request = REQUEST_CREATE;
        buf_putf(out, "KEYSPACE CREATE y%u %s DATABASE %u", client->index, t->database->policy,
                 client->run->first_database + client->index);
    } else if (t->selected_on_conn != client->conn.n_conns) {
        t->request = REQUEST_SELECT;
        buf_putf(out, "SELECT %u", client->run->first_database + client->index);
    } else if (client->run->is_finishing || t->n_keys + OPS_MAX > KEYS_MAX) {
        put_single(out, t, (struct exec_op){OP_KEYS, ANY_TAG});
    } else if (t->watch == WATCH_INTACT && roll < 5) {
        put_single(out, t, (struct exec_op){OP_SET, t->watched_key});
    } else if (t->watch != WATCH_NONE || (roll < 7 && !t->script_follows)) {
        put_multi(out, client, t);
    } else if (roll < 8 || t->script_follows) {
        put_script(out, client, t);
    } else {
        t->request = REQUEST_WATCH;
        t->watched_key = add_key(t, t->tag);
        buf_putf(out, "WATCH {%c}%u", 'a' + (int)t->tag, t->watched_key);
    }
}

static void send_request(struct workload_client *client)
{
    struct client_model *t = model_of_client(client);
    struct buf text = buf_new(&client->run->world->mem);

    t->n_ops = t->acks_left = 0;
    t->must_abort = false;
    put_next_request(&text, client, t);
    workload_send(client, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void send_next_request(struct workload_client *client)
{
    const struct client_model *t = model_of_client(client);

    if (t->is_finished) return;
    /* Sometimes move to another server, so that KEYS, SCAN and DBSIZE also run on servers that may
     * not have the client's latest writes. */
    if (t->watch == WATCH_NONE && prng_chance(&client->prng, 50)) {
        sim_conn_select_next_server(&client->conn);
        sim_conn_disconnect(&client->conn);
    } else {
        send_request(client);
    }
}

/* ---- the reply to one command ---- */

static void fail_unless(const struct workload_client *client, bool holds, const char *failure)
{
    if (!holds) world_fail(client->run->world, "workload client %u: %s", client->index, failure);
}

static void expect_reply_format(const struct workload_client *client, bool holds)
{
    fail_unless(client, holds, "a reply does not fit its command (XS1)");
}

static bool must_exist(const struct client_model *t, const struct modeled_key *k)
{
    return k->state == KEY_PRESENT && !k->del_unknown && !t->flush_unknown;
}

static void check_dbsize_reply(const struct workload_client *client, struct bytes reply)
{
    const struct client_model *t = model_of_client(client);
    int64_t n = 0, n_min = 0, n_max = 0;

    expect_reply_format(client, reply_read_int(reply, &n));
    for (const struct modeled_key *k = t->keys; k < t->keys + t->n_keys; k++) {
        n_min += must_exist(t, k);
        n_max += k->state != KEY_ABSENT;
    }
    if (n < n_min || n > n_max)
        world_fail(client->run->world, "workload client %u counted %d keys, not %d to %d (XS4)",
                   client->index, (int)n, (int)n_min, (int)n_max);
}

static void check_key_list(const struct workload_client *client, const struct exec_op *op,
                           struct bytes reply)
{
    enum { TAG_BYTES = 3 };
    struct client_model *t = model_of_client(client);
    struct cursor in = cursor_of(reply);
    bool shown[KEYS_MAX] = {false};
    struct bytes text = {0};
    int64_t n = 0, number = 0;

    if (op->kind == OP_SCAN)
        expect_reply_format(client, reply_read_header(&in, '*', &n) &&
                                        reply_read_bulk(&in, &text) &&
                                        bytes_equal(text, BYTES_OF("0")));
    expect_reply_format(client, reply_read_header(&in, '*', &n));
    while (n-- > 0) {
        expect_reply_format(client, reply_read_bulk(&in, &text) && text.len > TAG_BYTES);
        text = (struct bytes){text.at + TAG_BYTES, text.len - TAG_BYTES};
        expect_reply_format(client,
                            parse_i64(text, &number) && number < t->n_keys && !shown[number]);
        shown[number] = true;
    }
    for (uint32_t i = 0; i < t->n_keys; i++) {
        struct modeled_key *k = &t->keys[i];
        const bool matches = op->arg == ANY_TAG || op->arg == k->tag;
        if (shown[i] ? !matches || k->state == KEY_ABSENT : matches && must_exist(t, k))
            world_fail(client->run->world, "workload client %u got a list %s key %u (XS4)",
                       client->index, shown[i] ? "with the unexpected" : "without", i);
        if (shown[i]) k->state = KEY_PRESENT;
    }
    client->run->world->report.marks[MARK_key_listings]++;
}

/* Returns the number in a bulk string, or 0 for a null. */
static int64_t parse_bulk_number(const struct workload_client *client, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n = 0;

    expect_reply_format(client, bytes_start_with(reply, "$-1") ||
                                    (reply_read_bulk(&in, &text) && parse_i64(text, &n)));
    return n;
}

/* Checks the reply to the successful command `op`, and applies the command to the
 * client's model of its database. */
static void check_and_apply_op(const struct workload_client *client, const struct exec_op *op,
                               struct bytes reply)
{
    struct client_model *t = model_of_client(client);
    int64_t n = 0;

    if (op->kind == OP_SET || op->kind == OP_FLUSHDB || op->kind == OP_SETNAME)
        expect_reply_format(client, bytes_start_with(reply, "+OK"));
    switch (op->kind) {
    case OP_SET: t->keys[op->arg].state = KEY_PRESENT; break;
    case OP_DEL:
        expect_reply_format(client,
                            reply_read_int(reply, &n) && n >= must_exist(t, &t->keys[op->arg]));
        t->keys[op->arg].state = KEY_ABSENT;
        break;
    case OP_FLUSHDB:
        for (struct modeled_key *k = t->keys; k < t->keys + t->n_keys; k++)
            if (k->state == KEY_PRESENT) k->state = KEY_ABSENT;
        break;
    case OP_DBSIZE: check_dbsize_reply(client, reply); break;
    case OP_KEYS:
    case OP_SCAN: check_key_list(client, op, reply); break;
    case OP_ECHO: expect_reply_format(client, parse_bulk_number(client, reply) == op->arg); break;
    case OP_INFO: expect_reply_format(client, memchr(reply.at, '#', reply.len) != NULL); break;
    case OP_SETNAME: t->name = op->arg; break;
    case OP_GETNAME:
        n = parse_bulk_number(client, reply);
        fail_unless(client, t->name < 0 || n == t->name,
                    "the name is not that of the last executed CLIENT SETNAME (XS2, XS3)");
        break;
    }
}

/* Records that the outcome of a command is unknown. */
static void mark_op_unknown(struct client_model *t, const struct exec_op *op)
{
    if (op->kind == OP_SET) t->keys[op->arg].state = KEY_SET_UNKNOWN;
    if (op->kind == OP_DEL) t->keys[op->arg].del_unknown = true;
    if (op->kind == OP_FLUSHDB) t->flush_unknown = true;
}

/* ---- the reply to a request ---- */

/* Checks the array of replies to EXEC or to a script. */
static void check_reply_array(const struct workload_client *client, struct bytes replies)
{
    struct client_model *t = model_of_client(client);
    uint64_t *marks = client->run->world->report.marks;
    struct cursor in = cursor_of(replies);
    struct bytes reply = {0};
    bool write_failed = false;
    int64_t n;

    expect_reply_format(client, reply_read_header(&in, '*', &n) && n == t->n_ops);
    for (const struct exec_op *op = t->ops; op < t->ops + t->n_ops; op++) {
        expect_reply_format(client, reply_read_any(&in, &reply));
        if (!bytes_start_with(reply, "-")) {
            fail_unless(client, !write_failed, "a command ran after a failed write (XS3)");
            check_and_apply_op(client, op, reply);
        } else if (t->request == REQUEST_SCRIPT && is_write(op)) {
            expect_reply_format(client, bytes_start_with(reply, "-FULL"));
        } else if (t->request == REQUEST_SCRIPT) {
            expect_reply_format(client,
                                error_matches_reply(t->database->is_paxos ? ERROR_LUA_LIST_SLOT
                                                                          : ERROR_LUA_LIST_APART,
                                                    reply));
            fail_unless(client, t->database->is_split && op->arg != t->tag,
                        "a script may not list keys that only its shard can contain (XS5)");
            marks[MARK_key_listings_rejected]++;
        } else {
            expect_reply_format(client, !bytes_start_with(reply, "-ERR"));
            if (bytes_start_with(reply, "-UNCERTAIN")) mark_op_unknown(t, op);
            marks[MARK_exec_steps_skipped] += error_matches_reply(ERROR_EXEC_SKIPPED, reply);
            write_failed |= is_write(op);
        }
    }
}

/* Records that the writes of the pending request have an unknown outcome. `has_reply`
 * means that the server replied UNCERTAIN. If the database has several shards, the server
 * splits a transaction into steps, and runs nothing after a failed write (rule XS3 in the
 * file header). With an UNCERTAIN reply, only the writes of the first step that writes
 * can therefore have been applied. */
static void mark_request_unknown(struct client_model *t, bool has_reply)
{
    const bool stops = has_reply && t->database->is_split;
    bool wrote = false;

    for (const struct exec_op *op = t->ops; op < t->ops + t->n_ops; op++) {
        if (stops && wrote && op->kind >= OP_FLUSHDB && op->kind <= OP_SCAN) return;
        mark_op_unknown(t, op);
        if (stops && op->kind == OP_FLUSHDB) return;
        wrote |= is_write(op);
    }
}

static void on_exec_reply(const struct workload_client *client, enum op_outcome outcome,
                          struct bytes reply)
{
    struct client_model *t = model_of_client(client);

    if (outcome != OUTCOME_OK) {
        /* The connection's name is now unknown, because a CLIENT SETNAME in the
         * transaction may have run before the failure. */
        t->name = -1;
    } else if (bytes_start_with(reply, "*-1")) {
        fail_unless(client, t->watch != WATCH_NONE, "EXEC replied nil without WATCH (XS1)");
        client->run->world->report.marks[MARK_watch_aborts]++;
    } else {
        fail_unless(client, t->watch != WATCH_BROKEN, "EXEC ran after a watched key changed (XS2)");
        check_reply_array(client, reply);
    }
    t->watch = WATCH_NONE;
}

static void on_single_reply(const struct workload_client *client, enum op_outcome outcome,
                            struct bytes reply)
{
    struct client_models *all = client->run->state;
    struct client_model *t = model_of_client(client);

    if (outcome == OUTCOME_OK) check_and_apply_op(client, t->ops, reply);
    if (t->ops->kind == OP_SET) {
        t->watch = outcome == OUTCOME_OK ? WATCH_BROKEN : WATCH_FAILED;
    } else if (outcome == OUTCOME_OK && client->run->is_finishing) {
        t->is_finished = true;
        client->run->is_done = ++all->n_finished == WORKLOAD_CLIENTS;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct client_model *t = model_of_client(client);

    if (t->acks_left > 0 && reply.len > 0) {
        const bool is_multi = t->acks_left-- > t->n_ops;
        /* A server cannot queue a command if it fails to look up the database. */
        if (!is_multi && error_matches_reply(ERROR_NOLEADER, reply))
            t->must_abort = true;
        else
            expect_reply_format(client, bytes_start_with(reply, is_multi ? "+OK" : "+QUEUED"));
        client->is_waiting = true;
        return;
    }
    if (t->must_abort && reply.len > 0) {
        expect_reply_format(client, bytes_start_with(reply, "-EXECABORT"));
        outcome = OUTCOME_FAILED;
    }
    if (outcome == OUTCOME_UNKNOWN) mark_request_unknown(t, reply.len > 0);
    switch (t->request) {
    case REQUEST_CREATE: t->is_keyspace_created = outcome == OUTCOME_OK; break;
    case REQUEST_SELECT:
        if (outcome == OUTCOME_OK) t->selected_on_conn = client->conn.n_conns;
        t->watch = WATCH_NONE;
        t->name = 0;
        break;
    case REQUEST_WATCH: t->watch = outcome == OUTCOME_OK ? WATCH_INTACT : WATCH_FAILED; break;
    case REQUEST_SINGLE: on_single_reply(client, outcome, reply); break;
    case REQUEST_MULTI:
        on_exec_reply(client, outcome, reply);
        /* Often send a script immediately after a successful EXEC, while a shard may
         * still hold that transaction's locks on keys. */
        t->script_follows = outcome == OUTCOME_OK && prng_chance(&client->prng, 600);
        if (t->script_follows) send_request(client);
        t->script_follows = false;
        break;
    case REQUEST_SCRIPT:
        if (outcome == OUTCOME_OK) check_reply_array(client, reply);
        break;
    }
}

static void init_workload(struct workload_run *run)
{
    struct client_models *all = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        all->list[i].database = &databases[i];
}

const struct workload workload_exec_steps = {
    .state_bytes = sizeof(struct client_models),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .n_databases = WORKLOAD_CLIENTS,
    .pause_ms_max = 80,
    .timeout_message = "KEYS fails although all faults have ended",
};
