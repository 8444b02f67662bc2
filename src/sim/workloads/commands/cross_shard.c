/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the transactions of the cross-shard workload, and records their replies and their committed
 * effects. cross_shard_state.h has the types. */
#include "sim/workloads/commands/cross_shard_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "context/context.h"
#include "data/error_code.h"
#include "shard/txn/txn.h"
#include "sim/checkers/reshard_check.h"

void *cross_shard_grow_array(struct mem *mem, void *old, uint32_t n, uint32_t *cap, size_t size)
{
    const uint32_t old_cap = *cap;

    if (n < old_cap) return old;
    *cap = old_cap > 0 ? old_cap * 2 : 16;
    return mem_resize(mem, old, old_cap * size, *cap * size);
}

/* ---- requests ---- */

static uint32_t get_active_key(struct cross_shard_workload *x, uint32_t active_index)
{
    const uint32_t key = x->active_keys[active_index];

    if (key < x->n_keys && x->keys[key].n_writes_sent < WRITES_PER_KEY) return key;
    x->keys = cross_shard_grow_array(&x->world->mem, x->keys, x->n_keys, &x->keys_cap,
                                     sizeof *x->keys);
    x->keys[x->n_keys] = (struct key_history){0};
    return x->active_keys[active_index] = x->n_keys++;
}

static uint32_t record_new_txn(struct cross_shard_workload *x, struct recorded_txn txn)
{
    x->txns = cross_shard_grow_array(&x->world->mem, x->txns, x->n_txns, &x->txns_cap,
                                     sizeof *x->txns);
    x->txns[x->n_txns] = txn;
    return x->n_txns++;
}

static void draw_key_access(struct txn_client *c, const struct recorded_txn *txn,
                            struct key_access *t)
{
    const bool exec = txn->form == FORM_EXEC;

    t->reads = txn->form == FORM_MGET || txn->form == FORM_WATCH || txn->in_multi;
    t->writes = txn->form != FORM_MGET && txn->form != FORM_WATCH;
    if (exec) {
        t->writes = prng_chance(&c->prng, 600);
        t->reads = !t->writes || prng_chance(&c->prng, 400);
        t->deletes = t->writes && prng_chance(&c->prng, 150);
    }
    t->uses_script = prng_chance(&c->prng, 150);
    t->base_key = (exec && !t->deletes) || txn->form == FORM_APPEND ? t->key : NO_KEY;
}

/* Makes the EXEC rename or copy the first key to the second key. The EXEC appends to the
 * first key beforehand, so that the key exists. */
static void draw_rename_or_copy(struct txn_client *c, struct recorded_txn *txn)
{
    struct key_access *from = &txn->accesses[0], *to = &txn->accesses[1];

    txn->move_form = prng_chance(&c->prng, 500) ? FORM_RENAME : FORM_COPY;
    from->writes = to->writes = true;
    from->deletes = to->deletes = false;
    from->base_key = txn->move_form == FORM_RENAME ? NO_KEY : from->key;
    to->base_key = from->key;
}

/* Returns a random TTL in milliseconds, or 0 for no TTL. If the test plan has the flag
 * PLAN_TTLS, many TTLs are as short as the differences between the servers'
 * clocks. */
static uint32_t draw_ttl_ms(struct txn_client *c)
{
    const bool many = (c->all->world->plan->traits & PLAN_TTLS) != 0;

    if (!prng_chance(&c->prng, many ? 400 : 100)) return 0;
    return (uint32_t)prng_range(&c->prng, 20, many ? 500 : 2000);
}

static void draw_key_accesses(struct txn_client *c, struct recorded_txn *txn)
{
    /* Half of the transactions compete for the same keys. */
    const bool is_contended = prng_chance(&c->prng, 500);
    const uint32_t from = is_contended ? 0 : (uint32_t)prng_below(&c->prng, N_ACTIVE_KEYS);
    const bool exec = txn->form == FORM_EXEC;
    const bool only_reads = exec && prng_chance(&c->prng, 150);
    const bool uses_new_keys = form_needs_absent_keys(txn->form) && prng_chance(&c->prng, 600);

    txn->in_multi = (txn->form == FORM_MSETNX || form_is_rename_or_copy(txn->form)) &&
                    prng_chance(&c->prng, 400);
    txn->n_accesses = (uint32_t)prng_range(&c->prng, 1, TXN_ACCESSES_MAX);
    if (txn->form == FORM_APPEND || form_is_rename_or_copy(txn->form)) txn->n_accesses = 1;
    for (uint32_t i = 0; i < txn->n_accesses; i++) {
        const uint32_t active_index = (from + i) % N_ACTIVE_KEYS;
        if (uses_new_keys) c->all->active_keys[active_index] = NO_KEY;
        txn->accesses[i].key = get_active_key(c->all, active_index);
        draw_key_access(c, txn, &txn->accesses[i]);
        if (only_reads)
            txn->accesses[i] = (struct key_access){.key = txn->accesses[i].key, .reads = true};
    }
    if (exec && !only_reads && txn->n_accesses > 1 && prng_chance(&c->prng, 250))
        draw_rename_or_copy(c, txn);
    if ((exec && txn->accesses[0].writes) || form_is_rename_or_copy(txn->form))
        txn->ttl_ms = draw_ttl_ms(c);
    txn->source_may_be_absent = txn->ttl_ms > 0;
    txn->writes_stray = exec && (c->all->world->plan->traits & PLAN_DROPPED_KEYSPACE) != 0 &&
                        prng_chance(&c->prng, 300);
}

/* Makes the EXEC transaction `txn` use the keys of the preceding WATCH request `watch`. The
 * EXEC writes the first key and a random subset of the other keys. */
static void use_watched_keys(struct txn_client *c, struct recorded_txn *txn,
                             const struct recorded_txn *watch)
{
    txn->follows_watch = true;
    txn->n_accesses = watch->n_accesses;
    for (uint32_t i = 0; i < txn->n_accesses; i++) {
        txn->accesses[i] = watch->accesses[i];
        txn->accesses[i].writes = i == 0 || prng_chance(&c->prng, 500);
        txn->accesses[i].base_key = txn->accesses[i].key;
    }
}

static void put_multi_key_command(struct buf *out, const char *name, const struct recorded_txn *txn,
                                  uint32_t txn_number)
{
    buf_putf(out, "%s", name);
    for (uint32_t i = 0; i < txn->n_accesses; i++) {
        buf_putf(out, " own:k%" PRIu32, txn->accesses[i].key);
        if (txn->accesses[i].writes) buf_putf(out, " %" PRIu32 ".", txn_number);
    }
    buf_putf(out, "\r\n");
}

/* Adds to `out` a command that appends `txn_number` to the key t->key. The APPEND is wrapped in a
 * script if t->uses_script is set. Inside an EXEC, that script declares the key in KEYS. If the
 * command `is_standalone`, the script instead declares a different key of the same shard, and
 * builds the real key name from ARGV. */
static void put_append(struct buf *out, const struct key_access *t, uint32_t txn_number,
                       bool is_standalone)
{
    const uint32_t key = t->key;

    if (!t->uses_script)
        buf_putf(out, "APPEND own:k%" PRIu32 " %" PRIu32 ".\r\n", key, txn_number);
    else if (is_standalone)
        buf_putf(out,
                 "EVAL return(redis.call([[APPEND]],[[own:k]]..ARGV[1],ARGV[2])) 1 "
                 "own:{own:k%" PRIu32 "} %" PRIu32 " %" PRIu32 ".\r\n",
                 key, key, txn_number);
    else
        buf_putf(out,
                 "EVAL return(redis.call([[APPEND]],KEYS[1],ARGV[1])) 1 own:k%" PRIu32 " %" PRIu32
                 ".\r\n",
                 key, txn_number);
}

/* Adds to `out` a RENAME or COPY from the transaction's first key to the second key. A RENAME is
 * followed by an APPEND of `txn_number`, which creates the first key again. */
static void put_rename_or_copy(struct buf *out, const struct recorded_txn *txn, uint32_t txn_number)
{
    const bool copies = txn->move_form == FORM_COPY;

    buf_putf(out, "%s own:k%" PRIu32 " own:k%" PRIu32 "%s\r\n", copies ? "COPY" : "RENAME",
             txn->accesses[0].key, txn->accesses[1].key, copies ? " REPLACE" : "");
    if (!copies) put_append(out, &txn->accesses[0], txn_number, false);
}

static void put_exec(struct buf *out, const struct recorded_txn *txn, uint32_t txn_number)
{
    buf_putf(out, "MULTI\r\n");
    for (uint32_t i = 0; i < txn->n_accesses; i++) {
        const struct key_access *t = &txn->accesses[i];
        if (t->reads && !txn->follows_watch) buf_putf(out, "GET own:k%" PRIu32 "\r\n", t->key);
        if (t->deletes) buf_putf(out, "DEL own:k%" PRIu32 "\r\n", t->key);
        if (i == 1 && txn->move_form != 0)
            put_rename_or_copy(out, txn, txn_number);
        else if (t->writes)
            put_append(out, t, txn_number, false);
        if (i == 0 && txn->ttl_ms > 0)
            buf_putf(out, "PEXPIRE own:k%" PRIu32 " %" PRIu32 "\r\n", t->key, txn->ttl_ms);
    }
    if (txn->writes_stray)
        buf_putf(out, "SET stray:k%" PRIu32 " %" PRIu32 ".\r\n", txn_number % 3, txn_number);
    buf_putf(out, "EXEC\r\n");
}

static void put_key_creation(struct buf *out, const struct recorded_txn *txn, uint32_t txn_number)
{
    static const char *const names[N_FORMS] = {
        [FORM_RENAME] = "RENAME", [FORM_RENAMENX] = "RENAMENX", [FORM_COPY] = "COPY"};

    if (txn->in_multi) buf_putf(out, "MULTI\r\n");
    if (form_is_rename_or_copy(txn->form)) {
        buf_putf(out, "SET own:s%" PRIu32 " %" PRIu32 ".", txn_number, txn_number);
        if (txn->ttl_ms > 0) buf_putf(out, " PX %" PRIu32, txn->ttl_ms);
        buf_putf(out, "\r\n");
    }
    for (uint32_t i = 0; txn->in_multi && i < txn->n_accesses; i++)
        buf_putf(out, "GET own:k%" PRIu32 "\r\n", txn->accesses[i].key);
    if (txn->form == FORM_MSETNX)
        put_multi_key_command(out, "MSETNX", txn, txn_number);
    else
        buf_putf(out, "%s own:s%" PRIu32 " own:k%" PRIu32 "\r\n", names[txn->form], txn_number,
                 txn->accesses[0].key);
    if (txn->in_multi) buf_putf(out, "EXEC\r\n");
}

/* Adds to `out` the commands that drop the keyspace "stray" if `txn_number` is even, or create
 * that keyspace if `txn_number` is odd. KEYSPACE CREATE fails while the default keyspace has
 * keys with the prefix "stray:", so those keys are deleted first. */
static void put_keyspace_command(struct buf *out, uint32_t txn_number)
{
    if (txn_number % 2 == 0)
        buf_putf(out, "KEYSPACE DROP stray\r\n");
    else
        buf_putf(out, "DEL stray:k0 stray:k1 stray:k2\r\n"
                      "KEYSPACE CREATE stray MODE raft SHARDS 3\r\n");
}

static void put_txn(struct buf *out, const struct recorded_txn *txn, uint32_t txn_number)
{
    switch (txn->form) {
    case FORM_EXEC: put_exec(out, txn, txn_number); break;
    case FORM_MGET: put_multi_key_command(out, "MGET", txn, txn_number); break;
    case FORM_MSET: put_multi_key_command(out, "MSET", txn, txn_number); break;
    case FORM_WATCH:
        put_multi_key_command(out, "WATCH", txn, txn_number);
        put_multi_key_command(out, "MGET", txn, txn_number);
        break;
    case FORM_APPEND: put_append(out, &txn->accesses[0], txn_number, true); break;
    case FORM_MSETNX:
    case FORM_RENAME:
    case FORM_RENAMENX:
    case FORM_COPY: put_key_creation(out, txn, txn_number); break;
    case FORM_KEYSPACE: put_keyspace_command(out, txn_number); break;
    case FORM_EXPIRY:
    case N_FORMS: check(false);
    }
}

static enum txn_form draw_txn_form(struct txn_client *c)
{
    static const struct {
        uint8_t below;
        enum txn_form form;
    } forms[] = {{40, FORM_EXEC},   {52, FORM_MGET},     {58, FORM_MSET},
                 {73, FORM_APPEND}, {88, FORM_WATCH},    {91, FORM_MSETNX},
                 {95, FORM_RENAME}, {98, FORM_RENAMENX}, {100, FORM_COPY}};
    const bool changes_keyspace = c->index == 0 &&
                                  (c->all->world->plan->traits & PLAN_DROPPED_KEYSPACE) != 0;
    const uint64_t roll = prng_below(&c->prng, 100);
    uint32_t i = 0;

    if (changes_keyspace && prng_chance(&c->prng, 100)) return FORM_KEYSPACE;
    while (roll >= forms[i].below)
        i++;
    return forms[i].form;
}

static void send_random_txn(struct txn_client *c)
{
    struct cross_shard_workload *x = c->all;
    struct buf out = buf_new(&x->world->mem);
    const uint32_t previous_txn = c->txn;
    c->txn = record_new_txn(
        x, (struct recorded_txn){.form = c->is_watching ? FORM_EXEC : draw_txn_form(c),
                                 .client = c->index,
                                 .invoked_ns = x->world->time.now_ns});
    struct recorded_txn *txn = &x->txns[c->txn];

    if (c->is_watching)
        use_watched_keys(c, txn, &x->txns[previous_txn]);
    else if (txn->form != FORM_KEYSPACE)
        draw_key_accesses(c, txn);
    for (uint32_t i = 0; i < txn->n_accesses; i++)
        x->keys[txn->accesses[i].key].n_writes_sent += txn->accesses[i].writes;
    c->is_watching = txn->form == FORM_WATCH;
    put_txn(&out, txn, c->txn);
    c->replies_left = 0;
    for (size_t i = 0; i < out.len; i++)
        c->replies_left += out.at[i] == '\n';
    buf_put_u8(&out, 0);
    world_log(x->world, "     client %" PRIu32 " sends to s%" PRIu32 ": %.*s", c->index,
              c->conn.target + 1, (int)out.len - 3, (const char *)out.at);
    sim_conn_send(&c->conn, (const char *)out.at);
    buf_free(&out);
    if (txn->form == FORM_EXEC) faults_fire_trigger(x->world, TRIGGER_TXN_SENT, c->conn.target);
}

/* ---- replies ---- */

/* Returns the outcome that an error reply implies. Fails the run if the error is neither
 * safe to retry nor uncertain. */
static enum txn_outcome outcome_of_error(const struct txn_client *c, const struct recorded_txn *txn,
                                         struct bytes text)
{
    if (txn->form == FORM_KEYSPACE) return TXN_OUTCOME_FAILED;
    if (txn->source_may_be_absent &&
        bytes_equal(text, bytes_of_str(error_by_code(ERROR_NO_SUCH_KEY)->text)))
        return TXN_OUTCOME_FAILED;
    reshard_check_client_error(c->all->world, text);
    for (enum error_code o = ERROR_NONE + 1; o < ERROR_END; o++) {
        const struct error_info *row = error_by_code(o);
        const size_t len = strlen(row->code);
        if (text.len <= len || text.at[len] != ' ' || memcmp(text.at, row->code, len) != 0)
            continue;
        if (row->retry == ERROR_uncertain) return TXN_OUTCOME_UNKNOWN;
        if (row->retry == ERROR_safe || o == ERROR_EXECABORT) return TXN_OUTCOME_FAILED;
    }
    world_fail(c->all->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

static void record_read(struct key_access *t, const struct parsed_part *p)
{
    t->read_hash = p->type == '_' ? 0 : hash64(p->text);
}

static uint64_t parse_append_reply(struct txn_client *c, const struct parsed_part *p)
{
    if (p->type != ':') world_fail(c->all->world, "APPEND returned a reply of type %c", p->type);
    return (uint64_t)p->n;
}

/* Checks the reply to a RENAME or COPY inside an EXEC, and advances `*p` past that reply.
 * Records the expected length of the destination key's value, which is the length of the
 * source key's value. */
static void record_move_reply(struct txn_client *c, struct recorded_txn *txn,
                              const struct parsed_part **p)
{
    const bool copies = txn->move_form == FORM_COPY;
    const struct parsed_part *reply = (*p)++;

    if (reply->type != (copies ? ':' : '+') || (copies && reply->n != 1))
        world_fail(c->all->world, "RENAME or COPY of an existing key failed");
    txn->accesses[1].length = txn->accesses[0].length;
    if (!copies) txn->accesses[0].length = parse_append_reply(c, (*p)++);
}

static void record_exec_replies(struct txn_client *c, struct recorded_txn *txn,
                                const struct parsed_part *p)
{
    for (uint32_t i = 0; i < txn->n_accesses; i++) {
        struct key_access *t = &txn->accesses[i];
        if (t->reads && !txn->follows_watch) record_read(t, p++);
        p += t->deletes;
        if (i == 1 && txn->move_form != 0)
            record_move_reply(c, txn, &p);
        else if (t->writes)
            t->length = parse_append_reply(c, p++);
        p += i == 0 && txn->ttl_ms > 0;
    }
}

static void record_txn_replies(struct txn_client *c, struct recorded_txn *txn,
                               const struct parsed_part *p)
{
    const bool array = txn->form == FORM_EXEC || txn->form == FORM_MGET ||
                       txn->form == FORM_WATCH || txn->in_multi;

    if (array != (p->type == '*'))
        world_fail(c->all->world, "a reply is an array where none is expected, or the reverse");
    p += array;
    if (txn->form == FORM_EXEC) {
        record_exec_replies(c, txn, p);
        return;
    }
    /* If MULTI wraps a RENAME or COPY, the first reply is that of the SET that creates
     * the source key. Skip that reply. */
    p += txn->in_multi && form_is_rename_or_copy(txn->form);
    for (uint32_t i = 0; i < txn->n_accesses; i++)
        if (txn->accesses[i].reads) record_read(&txn->accesses[i], p++);
    if (txn->form == FORM_APPEND) txn->accesses[0].length = parse_append_reply(c, p);
    txn->destination_existed = form_needs_absent_keys(txn->form) && p->n == 0;
}

static void complete_txn(struct txn_client *c, enum txn_outcome state)
{
    static const enum mark marks[] = {[TXN_OUTCOME_OK] = MARK_ops_completed,
                                      [TXN_OUTCOME_FAILED] = MARK_ops_rejected,
                                      [TXN_OUTCOME_UNKNOWN] = MARK_ops_unknown};
    struct recorded_txn *txn = &c->all->txns[c->txn];

    txn->outcome = state;
    txn->completed_ns = state == TXN_OUTCOME_OK ? c->all->world->time.now_ns : UINT64_MAX;
    c->all->world->report.marks[marks[state]]++;
    if (txn->form == FORM_WATCH && state != TXN_OUTCOME_OK) c->is_watching = false;
}

static void count_successful_txn(struct world *w, const struct recorded_txn *txn,
                                 uint32_t txn_number)
{
    const bool moved = txn->move_form != 0 ||
                       (form_is_rename_or_copy(txn->form) && !txn->destination_existed);

    w->report.marks[MARK_transactions] += txn->form == FORM_EXEC;
    w->report.marks[MARK_values_moved] += moved;
    if (txn->form == FORM_KEYSPACE)
        w->report.marks[txn_number % 2 == 0 ? MARK_keyspaces_dropped : MARK_keyspaces_created]++;
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct txn_client *c = ctx;
    struct world *w = c->all->world;
    struct recorded_txn *txn = &c->all->txns[c->txn];
    const struct parsed_part *p = &reply->parts[0];

    if (c->replies_left == 0) world_fail(w, "a reply arrived without a request");
    if (txn->form == FORM_WATCH && c->replies_left == 2 && p->type == '-') c->is_watching = false;
    if (--c->replies_left > 0) {
        /* This is not the last reply of the request. An error here may mean that the SET
         * that creates the source key of a RENAME or COPY failed, so allow a later "no
         * such key" error. */
        txn->source_may_be_absent |= p->type == '-';
        return;
    }
    world_log(w, "     client %" PRIu32 ", transaction %" PRIu32 ": s%" PRIu32 " replies %c%.*s",
              c->index, c->txn, c->conn.target + 1, p->type,
              (int)(p->text.len < 60 ? p->text.len : 60), (const char *)p->text.at);
    if (p->type == '-') {
        complete_txn(c, outcome_of_error(c, txn, p->text));
    } else if (p->type == '_' && txn->follows_watch) {
        w->report.marks[MARK_watch_aborts]++;
        complete_txn(c, TXN_OUTCOME_FAILED);
    } else {
        record_txn_replies(c, txn, p);
        count_successful_txn(w, txn, c->txn);
        complete_txn(c, TXN_OUTCOME_OK);
    }
    /* WATCH or the following MGET has failed, but the server may still watch the keys.
     * Reconnect to clear that state. */
    if (txn->form == FORM_WATCH && !c->is_watching) sim_conn_disconnect(&c->conn);
}

static void on_disconnect(void *ctx)
{
    struct txn_client *c = ctx;

    if (c->replies_left > 0) complete_txn(c, TXN_OUTCOME_UNKNOWN);
    c->replies_left = 0;
    c->is_watching = false;
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t index, uint64_t unused)
{
    struct world *w = ctx;
    struct txn_client *c = &w->cross_shard->list[index];

    (void)unused;
    if (sim_conn_ensure_connected(&c->conn, c->replies_left > 0) && c->replies_left == 0 &&
        w->cross_shard->is_sending)
        send_random_txn(c);
    const uint64_t pause_ms_max = prng_chance(&c->prng, 700) ? 60 : 400;
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&c->prng, 2, pause_ms_max) * NS_PER_MS,
                      on_tick, w, index, 0);
}

struct cross_shard_workload *cross_shard_new(struct world *w)
{
    if ((w->plan->traits & PLAN_CROSS_SHARD) == 0) return NULL;

    struct cross_shard_workload *x = mem_alloc_zeroed(&w->mem, sizeof *x);
    x->world = w;
    for (uint32_t i = 0; i < N_ACTIVE_KEYS; i++)
        x->active_keys[i] = UINT32_MAX;
    for (uint32_t i = 0; i < N_TXN_CLIENTS; i++) {
        struct txn_client *c = &x->list[i];
        c->all = x;
        c->index = i;
        c->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 500 + i);
        c->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, c);
        c->conn.on_parsed_reply = handle_reply;
    }
    return x;
}

void cross_shard_begin(struct world *w)
{
    if (w->cross_shard == NULL) return;
    w->cross_shard->is_sending = true;
    for (uint32_t i = 0; i < N_TXN_CLIENTS; i++)
        on_tick(w, i, 0);
}

void cross_shard_finish(struct world *w)
{
    if (w->cross_shard != NULL) w->cross_shard->is_sending = false;
}

bool cross_shard_finished(struct world *w)
{
    for (uint32_t i = 0; w->cross_shard != NULL && i < N_TXN_CLIENTS; i++)
        if (w->cross_shard->list[i].replies_left > 0) return false;
    return true;
}

bool cross_shard_is_cleaned_up(struct world *w)
{
    uint32_t prepared;

    for (uint32_t i = 0; w->cross_shard != NULL && i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s;
        for (uint32_t k = 0; m->process != NULL;) {
            if ((s = server_next_replica(m->process->server, &k)) == NULL) break;
            /* A former replica that remains for a feed reader receives no further entries. */
            const struct server *server = m->process->server;
            const struct meta_shard *record = meta_shard(&server->meta, shard_group(s));
            if (record != NULL && !meta_shard_has_member(record, server->identity.server)) continue;
            if (shard_txn_count(s, &prepared) > 0) return false;
        }
    }
    return true;
}

/* ---- committed log entries ---- */

/* Parses a value such as "12.17.", which lists the numbers of the transactions that
 * appended to the key. Returns the last number. Stores the length of the text before that
 * number in `prefix_len`. */
static uint32_t parse_last_txn_number(struct bytes value, size_t *prefix_len)
{
    int64_t txn_number = 0;
    size_t at = value.len;

    check(at > 1 && value.at[at - 1] == '.');
    for (at--; at > 0 && value.at[at - 1] != '.';)
        at--;
    check(parse_i64((struct bytes){value.at + at, value.len - 1 - at}, &txn_number));
    *prefix_len = at;
    return (uint32_t)txn_number;
}

static void add_version(struct cross_shard_workload *x, uint32_t number, struct key_version v)
{
    struct key_history *k = &x->keys[number];

    check(number < x->n_keys && v.txn < x->n_txns);
    /* If a transaction writes a key twice in one log entry, clients see only the last
     * value. Replace the value (version) that was recorded for the first write.
     * Standalone APPEND commands can share a log entry too, but each is a separate
     * transaction and keeps its own version. */
    if (k->n_versions > 0 && k->versions[k->n_versions - 1].index == v.index &&
        k->versions[k->n_versions - 1].hash != 0 && x->txns[v.txn].form != FORM_APPEND)
        k->n_versions--;
    v.tie_breaker = k->n_versions;
    k->versions = cross_shard_grow_array(&x->world->mem, k->versions, k->n_versions,
                                         &k->versions_cap, sizeof *k->versions);
    k->versions[k->n_versions++] = v;
}

static void record_write(struct cross_shard_workload *x, uint32_t number, uint64_t index,
                         struct bytes value)
{
    size_t prefix_len;
    const uint32_t txn = parse_last_txn_number(value, &prefix_len);

    add_version(
        x, number,
        (struct key_version){
            .index = index,
            .txn = txn,
            .hash = hash64(value),
            .prefix_hash = prefix_len == 0 ? 0 : hash64((struct bytes){value.at, prefix_len}),
            .length = value.len,
        });
}

static void record_expiry(struct cross_shard_workload *x, uint32_t number, uint64_t index)
{
    const struct key_access t = {.key = number, .writes = true, .base_key = NO_KEY};
    const struct recorded_txn txn = {.form = FORM_EXPIRY,
                                     .outcome = TXN_OUTCOME_UNKNOWN,
                                     .completed_ns = UINT64_MAX,
                                     .n_accesses = 1,
                                     .accesses = {t}};

    x->keys[number].has_expired = true;
    x->world->report.marks[MARK_values_expired]++;
    add_version(x, number, (struct key_version){.index = index, .txn = record_new_txn(x, txn)});
}

/* Handles the committed change `e` to a shard's record of a two-phase commit. If the
 * shard has just prepared a transaction, triggers the faults that wait for
 * TRIGGER_TXN_PREPARED, before the coordinator learns the shard's vote. Also triggers
 * TRIGGER_TXN_RETRY_PREPARED if the coordinator is retrying an aborted transaction. Such a retry
 * prepares one shard at a time. */
static void on_txn_record_change(struct world *w, struct group_id group, const struct effect *e)
{
    const uint64_t record_hash = hash64_seed(e->key, group.v);
    struct txn_record_key key;
    struct txn_record record;
    uint32_t part;
    const bool is_prepared = txn_parse_item_key(e->key, &key, &part) && part == 0 &&
                             txn_parse_record(&key, e->value, &record) &&
                             record.state == TXN_PREPARED;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *process = w->machines[i].process;
        struct coordinator_attempts *t = &w->cross_shard->attempts[i];
        if (process == NULL) continue;
        if (e->kind == EFFECT_DELETE) {
            t->is_retry_next |= record_hash == t->record_hash;
        } else if (is_prepared && server_get_id(process->server).v == record.txn.id.server.v &&
                   record.txn.id.number > t->newest_prepared) {
            faults_fire_trigger(w, TRIGGER_TXN_PREPARED, i);
            if (t->is_retry_next) faults_fire_trigger(w, TRIGGER_TXN_RETRY_PREPARED, i);
            *t = (struct coordinator_attempts){.newest_prepared = record.txn.id.number,
                                               .record_hash = record_hash};
        }
    }
}

static bool parse_numbered_key(struct bytes key, const char *prefix, uint32_t *number)
{
    const size_t len = strlen(prefix);
    int64_t n;

    if (key.len <= len || memcmp(key.at, prefix, len) != 0 ||
        !parse_i64((struct bytes){key.at + len, key.len - len}, &n))
        return false;
    *number = (uint32_t)n;
    return true;
}

/* Records one change (effect) from a committed log entry in the history of the workload's
 * keys. For the keys that all transactions share (own:k...), a deletion is recorded only
 * if the key expired. Clients never see other deletions of those keys, because a
 * transaction that deletes such a key writes the key again in the same log entry. */
static void record_effect(struct cross_shard_workload *x, uint64_t index, const struct effect *e)
{
    const bool is_expiry = (e->flags & EFFECT_EXPIRED) != 0;
    uint32_t number;
    size_t prefix_len;

    if (parse_numbered_key(e->key, "own:k", &number)) {
        if (e->kind == EFFECT_PUT) record_write(x, number, index, e->value);
        if (e->kind == EFFECT_DELETE && is_expiry) record_expiry(x, number, index);
    } else if (parse_numbered_key(e->key, "own:s", &number)) {
        x->txns[number].n_other_writes += e->kind == EFFECT_DELETE && !is_expiry;
    } else if (parse_numbered_key(e->key, "stray:k", &number) && e->kind == EFFECT_PUT) {
        x->txns[parse_last_txn_number(e->value, &prefix_len)].n_other_writes++;
    }
}

void cross_shard_on_commit(struct world *w, struct group_id group, uint64_t index,
                           const struct raft_entry *e)
{
    struct effect effect;

    if (w->cross_shard == NULL || group.v == 0) return;
    w->cross_shard->has_gaps |= e == NULL;
    if (e == NULL || e->kind != RAFT_COMMAND) return;
    struct cursor in = entry_effects_cursor(e->payload, NULL);
    /* A resharding moves keys to shards with higher group ids, so this number orders the
     * changes of a key across shards. */
    const uint64_t order = (uint64_t)group.v << 32 | index;
    while (effect_decode(&in, &effect) == EFFECT_OK) {
        const bool is_system = (effect.flags & EFFECT_SYSTEM) != 0;
        if (!is_system && !reshard_holds_copy(w, group, effect.key))
            record_effect(w->cross_shard, order, &effect);
        if (is_system && effect.key.at[0] == SYSTEM_TXN) on_txn_record_change(w, group, &effect);
    }
}
