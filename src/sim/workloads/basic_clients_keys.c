/* SPDX-License-Identifier: Apache-2.0 */
/* Sends the random commands of the simulated clients (basic_clients.h) on string keys and
 * counters. The requests and replies are recorded per key, for the linearizability
 * check. */
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/workloads/basic_clients_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "sim/exemption.h"

/* ---- objects ---- */

static struct test_object *new_test_object(struct basic_clients *cs, struct prng *p,
                                           enum test_object_kind kind)
{
    struct world *w = cs->world;
    struct test_object *o = mem_alloc_zeroed(&w->mem, sizeof *o);
    char prefix[24];

    o->has_own_prefix = (w->plan->traits & PLAN_KEYSPACES) != 0 && kind != OBJECT_BANK;
    o->prefix_len = (uint32_t)(o->has_own_prefix
                                   ? snprintf(prefix, sizeof prefix, "x%u:", cs->n_objects) - 1
                                   : snprintf(prefix, sizeof prefix, "%s",
                                              cs->keyspaces[prng_below(p, cs->n_keyspaces)]));
    static const char kind_chars[] = {
        [OBJECT_REGISTER] = 'r', [OBJECT_COUNTER] = 'c', [OBJECT_BANK] = 'b'};

    o->kind = kind;
    o->is_initialized = kind != OBJECT_BANK;
    const bool is_cross_shard = (w->plan->traits & PLAN_CROSS_SHARD) != 0;
    const int len = snprintf(o->key, sizeof o->key,
                             kind == OBJECT_BANK && !is_cross_shard ? "%s{%c%u}" : "%s%c%u", prefix,
                             kind_chars[kind], cs->n_objects);
    check(len > 0 && (size_t)len < sizeof o->key);
    if (cs->n_objects == cs->objects_cap) {
        const uint32_t cap = cs->objects_cap > 0 ? cs->objects_cap * 2 : 64;
        cs->objects = mem_resize(&w->mem, cs->objects,
                                 cs->objects_cap * sizeof(struct test_object *),
                                 cap * sizeof(struct test_object *));
        cs->objects_cap = cap;
    }
    cs->objects[cs->n_objects++] = o;
    return o;
}

static enum test_object_kind active_object_kind(const struct basic_clients *cs,
                                                uint32_t active_index)
{
    const bool banks = (cs->world->plan->traits & PLAN_TRANSACTIONS) != 0;

    if (banks && active_index < 2) return OBJECT_BANK;
    if ((cs->world->plan->traits & PLAN_LOSSY) != 0) return OBJECT_REGISTER;
    return active_index == OBJECTS_ACTIVE - 1 ? OBJECT_COUNTER : OBJECT_REGISTER;
}

static struct test_object *pick_active_object(struct basic_clients *cs, struct prng *p)
{
    const uint32_t active_index = (uint32_t)prng_below(p, OBJECTS_ACTIVE);
    struct test_object *o = cs->active[active_index];

    if (o == NULL || o->n_ops >= OPS_PER_OBJECT)
        cs->active[active_index] = o = new_test_object(cs, p, active_object_kind(cs, active_index));
    return o;
}

uint32_t history_invoke_op(struct basic_clients *cs, struct test_object *o,
                           const struct linear_op *op)
{
    struct mem *mem = &cs->world->mem;

    if (o->n_ops == o->ops_cap) {
        const uint32_t cap = o->ops_cap > 0 ? o->ops_cap * 2 : 16;
        o->ops = mem_resize(mem, o->ops, o->ops_cap * sizeof *o->ops, cap * sizeof *o->ops);
        o->states = mem_resize(mem, o->states, o->ops_cap * sizeof *o->states,
                               cap * sizeof *o->states);
        o->ops_cap = cap;
    }
    o->ops[o->n_ops] = *op;
    o->ops[o->n_ops].invoked_ns = cs->world->time.now_ns;
    o->ops[o->n_ops].send_seq = o->n_ops + 1;
    o->states[o->n_ops] = OP_PENDING;
    return o->n_ops++;
}

/* ---- requests ---- */

struct bytes history_abbreviate_value(struct bytes value, char text[ABBREVIATION_BYTES])
{
    if (value.len <= LARGE_VALUE_BYTES) return value;
    snprintf(text, ABBREVIATION_BYTES, "%zu bytes, %016" PRIx64, value.len, hash64(value));
    return bytes_of_str(text);
}

/* Returns the id that stands for the value `b` in recorded operations. Equal values get
 * equal ids. */
static uint32_t intern_value(struct basic_clients *cs, struct bytes b)
{
    char text[ABBREVIATION_BYTES];

    return linear_intern_value(&cs->values, history_abbreviate_value(b, text));
}

static void put_unique_value(struct basic_client *c, struct buf *out)
{
    enum { ALPHABET_SIZE = 26 };
    const uint32_t traits = c->all->world->plan->traits;

    buf_putf(out, "%c%" PRIu64 ".", 'A' + (int)c->index, ++c->value_seq);
    if ((traits & (PLAN_LARGE_VALUES | PLAN_MEDIUM_VALUES)) == 0 || prng_chance(&c->prng, 300))
        return;
    size_t len = (size_t)prng_range(&c->prng, 60000, 160000);
    if ((traits & PLAN_LARGE_VALUES) != 0)
        len = (size_t)prng_range(&c->prng, 1000, prng_chance(&c->prng, 150) ? 2500000 : 300000);
    uint8_t *at = buf_extend(out, len);
    for (size_t i = 0; i < ALPHABET_SIZE; i++)
        at[i] = (uint8_t)('a' + (i * 7 + c->value_seq) % ALPHABET_SIZE);
    for (size_t done = ALPHABET_SIZE; done < len; done *= 2)
        memcpy(at + done, at, done < len - done ? done : len - done);
}

struct linear_op basic_client_new_op(const struct basic_client *c, enum linear_op_kind kind)
{
    return (struct linear_op){
        .kind = kind, .client = c->index, .conn = (uint64_t)(c->index + 1) << 32 | c->n_conns};
}

void basic_client_queue_read(struct basic_client *c, struct test_object *o)
{
    const struct linear_op op = basic_client_new_op(c, LINEAR_READ);

    if (o->kind == OBJECT_BANK) {
        request_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
        request_put_str(&c->out, "MGET");
        for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
            bank_put_account_key(&c->out, o, i);
    } else {
        request_put_argc(&c->out, 2);
        request_put_str(&c->out, "GET");
        request_put_str(&c->out, o->key);
    }
    basic_client_expect_replies(c, PENDING_SINGLE, o, history_invoke_op(c->all, o, &op), 1);
}

static void queue_set(struct basic_client *c, struct test_object *o, struct linear_op op,
                      const struct buf *value)
{
    struct basic_clients *cs = c->all;
    const bool uses_ttls = (cs->world->plan->traits & PLAN_TTLS) != 0;
    char ms[24];

    const uint32_t written = intern_value(cs, buf_bytes(value));
    op.a = written;
    op.has_ttl = uses_ttls && prng_chance(&c->prng, 400);
    const uint32_t extra = op.has_ttl ? 2 : 0;
    if (op.kind == LINEAR_COMPARE_AND_SET) {
        /* SET IFEQ needs the key's current value. Guess that value by picking a recent
         * write to the key. */
        uint32_t guess = written;
        for (uint32_t i = o->n_ops; i-- > 0 && guess == written;)
            if (o->ops[i].kind == LINEAR_WRITE && prng_chance(&c->prng, 600)) guess = o->ops[i].a;
        op.a = guess;
        op.b = written;
    }
    const uint32_t condition = op.kind == LINEAR_COMPARE_AND_SET   ? 2
                               : op.kind == LINEAR_WRITE_IF_ABSENT ? 1
                                                                   : 0;
    request_put_argc(&c->out, 3 + extra + condition);
    request_put_str(&c->out, "SET");
    request_put_str(&c->out, o->key);
    request_put_arg(&c->out, buf_bytes(value));
    if (op.kind == LINEAR_WRITE_IF_ABSENT) request_put_str(&c->out, "NX");
    if (op.kind == LINEAR_COMPARE_AND_SET) {
        request_put_str(&c->out, "IFEQ");
        request_put_arg(&c->out, linear_value_bytes(&cs->values, op.a));
    }
    if (op.has_ttl) {
        snprintf(ms, sizeof ms, "%" PRIu64, prng_range(&c->prng, 50, 3000));
        request_put_str(&c->out, "PX");
        request_put_str(&c->out, ms);
    }
    basic_client_expect_replies(c, PENDING_SINGLE, o, history_invoke_op(cs, o, &op), 1);
}

/* Queues the command `name key [argument]`, and records the operation. */
static void queue_key_command(struct basic_client *c, struct test_object *o,
                              const struct linear_op *op, const char *name,
                              const struct bytes *argument)
{
    request_put_argc(&c->out, argument != NULL ? 3 : 2);
    request_put_str(&c->out, name);
    request_put_str(&c->out, o->key);
    if (argument != NULL) request_put_arg(&c->out, *argument);
    basic_client_expect_replies(c, PENDING_SINGLE, o, history_invoke_op(c->all, o, op), 1);
}

static void queue_register_op(struct basic_client *c, struct test_object *o)
{
    const bool large = (c->all->world->plan->traits & (PLAN_LARGE_VALUES | PLAN_MEDIUM_VALUES)) !=
                       0;
    const bool absent_often = (c->all->world->plan->traits & PLAN_KEYSPACES) != 0 &&
                              prng_chance(&c->prng, 200);
    /* `roll` selects the command below, and 90 selects DEL. Tests of KEYSPACE CREATE need extra
     * deletes, because that command succeeds only while the key is absent. */
    const uint64_t roll = absent_often ? 90 : prng_below(&c->prng, 100);
    const struct bytes long_time = BYTES_OF("1000000");
    struct buf value = buf_new(&c->all->world->mem);

    put_unique_value(c, &value);
    const struct bytes v = buf_bytes(&value);
    struct linear_op op = {0};
    if (roll < 40) {
        basic_client_queue_read(c, o);
    } else if (roll < 63 || large || basic_clients_may_lose_writes(c->all)) {
        queue_set(c, o, basic_client_new_op(c, LINEAR_WRITE), &value);
    } else if (roll < 69) {
        queue_set(c, o, basic_client_new_op(c, LINEAR_WRITE_IF_ABSENT), &value);
    } else if (roll < 77) {
        queue_set(c, o, basic_client_new_op(c, LINEAR_COMPARE_AND_SET), &value);
    } else if (roll < 84) {
        op = basic_client_new_op(c, LINEAR_SWAP);
        op.a = intern_value(c->all, v);
        queue_key_command(c, o, &op, "GETSET", &v);
    } else if (roll < 90) {
        op = basic_client_new_op(c, LINEAR_APPEND);
        op.a = intern_value(c->all, v);
        queue_key_command(c, o, &op, "APPEND", &v);
    } else if (roll < 97) {
        op = basic_client_new_op(c, LINEAR_REMOVE);
        queue_key_command(c, o, &op, "DEL", NULL);
    } else {
        op = basic_client_new_op(c, LINEAR_EXISTS);
        queue_key_command(c, o, &op, "EXPIRE", &long_time);
    }
    buf_free(&value);
}

static void queue_counter_op(struct basic_client *c, struct test_object *o)
{
    const uint64_t roll = prng_below(&c->prng, 100);
    struct linear_op op = basic_client_new_op(c, LINEAR_ADD);

    if (roll < 30) {
        basic_client_queue_read(c, o);
    } else if (roll < 60) {
        op.amount = 1;
        queue_key_command(c, o, &op, "INCR", NULL);
    } else if (roll < 95) {
        char text[I64_TEXT_MAX];
        op.amount = (int64_t)prng_below(&c->prng, 100) - 30;
        const size_t len = format_i64(text, op.amount);
        const struct bytes n = {(const uint8_t *)text, len};
        queue_key_command(c, o, &op, "INCRBY", &n);
    } else {
        op.kind = LINEAR_REMOVE;
        queue_key_command(c, o, &op, "DEL", NULL);
    }
}

static void queue_op_on_object(struct basic_client *c, struct test_object *o)
{
    switch (o->kind) {
    case OBJECT_REGISTER: queue_register_op(c, o); break;
    case OBJECT_COUNTER: queue_counter_op(c, o); break;
    case OBJECT_BANK: bank_queue_random_op(c, o); break;
    }
}

/* Returns whether the client should send WAIT 2 now. Clients do so only in a cluster of
 * three machines. There, WAIT 2 confirms the write on both followers, so every majority
 * has the write. */
static bool should_send_wait(struct basic_client *c)
{
    return basic_clients_may_lose_writes(c->all) && c->all->world->plan->machines == 3 &&
           c->last_set_object != NULL && prng_chance(&c->prng, 120);
}

void basic_client_queue_random_op(struct basic_client *c)
{
    if (should_send_wait(c)) {
        request_put_words(&c->out, "WAIT 2 300");
        basic_client_expect_replies(c, PENDING_WAIT, NULL, 0, 1);
        return;
    }
    queue_op_on_object(c, pick_active_object(c->all, &c->prng));
}

void basic_client_queue_pipeline(struct basic_client *c)
{
    struct test_object *o = pick_active_object(c->all, &c->prng);

    for (uint64_t n = prng_range(&c->prng, 2, 6);
         n > 0 && c->n_pending < PENDING_MAX - 2 && !c->is_watching; n--)
        queue_op_on_object(c, o);
}

/* ---- replies ---- */

enum op_state history_outcome_of_error(struct basic_clients *cs, struct bytes text)
{
    static const char *const not_applied_errors[] = {"NOLEADER ",  "NOQUORUM ", "FULL ",
                                                     "READONLY ",  "STALE ",    "LOADING ",
                                                     "EXECABORT ", "TRYAGAIN ", "TXNABORT "};

    snprintf(cs->last_error, sizeof cs->last_error, "%.*s", (int)(text.len < 110 ? text.len : 110),
             (const char *)text.at);
    reshard_check_client_error(cs->world, text);
    if (bytes_start_with(text, "UNCERTAIN ")) return OP_UNKNOWN;
    if (bytes_start_with(text, "STALE ")) cs->world->report.marks[MARK_stale_rejections]++;
    if (bytes_start_with(text, "CORRUPT ") &&
        EXEMPT(corrupt_reply, flipped_byte_was_injected(cs->world)))
        return OP_FAILED;
    for (uint32_t i = 0; i < sizeof not_applied_errors / sizeof not_applied_errors[0]; i++)
        if (bytes_start_with(text, not_applied_errors[i])) return OP_FAILED;
    world_fail(cs->world, "a client received an unexpected error: %.*s",
               (int)(text.len < 200 ? text.len : 200), (const char *)text.at);
}

void history_complete_op(struct basic_clients *cs, struct test_object *o, uint32_t op,
                         enum op_state state)
{
    struct world *w = cs->world;
    static const enum mark marks[] = {[OP_OK] = MARK_ops_completed,
                                      [OP_UNKNOWN] = MARK_ops_unknown,
                                      [OP_FAILED] = MARK_ops_rejected};

    check(o->states[op] == OP_PENDING);
    o->states[op] = state;
    o->ops[op].is_unknown = state == OP_UNKNOWN;
    o->ops[op].completed_ns = w->time.now_ns;
    w->report.marks[marks[state]]++;
    if (cs->is_finishing && o->ops[op].kind == LINEAR_READ) {
        o->has_final_read = o->has_final_read || state == OP_OK;
        o->final_read_sent = o->has_final_read;
    }
}

[[noreturn]] void fail_on_unexpected_reply(struct basic_clients *cs, const struct test_object *o,
                                           const struct parsed_part *p)
{
    world_fail(cs->world, "%s: unexpected reply of type %c: %.*s", o->key, p->type,
               (int)(p->text.len < 100 ? p->text.len : 100), (const char *)p->text.at);
}

uint32_t history_value_id_of_reply(struct basic_clients *cs, const struct test_object *o,
                                   const struct parsed_part *p)
{
    if (p->type == '_') return 0;
    if (p->type != '$') fail_on_unexpected_reply(cs, o, p);
    return intern_value(cs, p->text);
}

static void record_op_result(struct basic_clients *cs, struct test_object *o, struct linear_op *op,
                             const struct parsed_reply *reply)
{
    const struct parsed_part *p = &reply->parts[0];
    const bool is_integer = p->type == ':';

    switch (op->kind) {
    case LINEAR_READ:
        if (o->kind == OBJECT_BANK) {
            if (p->type != '*' || reply->n_parts != 1 + LINEAR_ACCOUNTS)
                fail_on_unexpected_reply(cs, o, p);
            op->result_value = bank_value_id_of_reply(cs, o, p + 1);
            return;
        }
        op->result_value = history_value_id_of_reply(cs, o, p);
        if (op->result_value == 0) cs->world->report.marks[MARK_values_expired]++;
        return;
    case LINEAR_SWAP: op->result_value = history_value_id_of_reply(cs, o, p); return;
    case LINEAR_WRITE:
        if (p->type != '+') fail_on_unexpected_reply(cs, o, p);
        o->is_initialized = true;
        return;
    case LINEAR_WRITE_IF_ABSENT:
    case LINEAR_COMPARE_AND_SET:
        if (p->type != '+' && p->type != '_') fail_on_unexpected_reply(cs, o, p);
        op->result_flag = p->type == '+';
        return;
    case LINEAR_APPEND:
    case LINEAR_ADD:
        if (!is_integer) fail_on_unexpected_reply(cs, o, p);
        op->result_int = p->n;
        return;
    case LINEAR_REMOVE:
    case LINEAR_EXISTS:
        if (!is_integer) fail_on_unexpected_reply(cs, o, p);
        op->result_flag = p->n == 1;
        return;
    case LINEAR_WRITE_WATCHED:
    case LINEAR_TRANSFER: check(false); return;
    }
}

void basic_client_log_reply(const struct basic_client *c, const struct pending_op *p,
                            const struct parsed_reply *reply)
{
    struct world *w = c->all->world;
    const struct bytes b = reply->parts[0].text;

    world_log(w, "     client %u, key %s, operation %u sent at %.3f ms: s%u replies %c%.*s",
              c->index, p->object->key, p->op_index, (double)p->sent_ns / 1e6, c->target + 1,
              reply->parts[0].type, (int)(b.len < 60 ? b.len : 60), (const char *)b.at);
}

void basic_client_on_command_reply(struct basic_client *c, const struct pending_op *p,
                                   const struct parsed_reply *reply)
{
    struct basic_clients *cs = c->all;

    basic_client_log_reply(c, p, reply);

    if (reply->parts[0].type == '-') {
        history_complete_op(cs, p->object, p->op_index,
                            history_outcome_of_error(cs, reply->parts[0].text));
        return;
    }
    record_op_result(cs, p->object, &p->object->ops[p->op_index], reply);
    history_complete_op(cs, p->object, p->op_index, OP_OK);
    if (p->object->ops[p->op_index].kind != LINEAR_WRITE) return;
    c->last_set_object = p->object;
    c->last_set_op = p->op_index;
}

void basic_client_on_wait_reply(struct basic_client *c, const struct parsed_part *wait_reply)
{
    struct basic_clients *cs = c->all;

    if (wait_reply->type == ':' && wait_reply->n >= 2 && c->last_set_object != NULL) {
        c->last_set_object->ops[c->last_set_op].is_wait_confirmed = true;
        cs->world->report.marks[MARK_waits_confirmed]++;
    } else if (wait_reply->type == '-' && bytes_start_with(wait_reply->text, "LOST ")) {
        cs->world->report.marks[MARK_wait_lost]++;
    } else if (wait_reply->type == '-' && bytes_start_with(wait_reply->text, "UNCERTAIN ")) {
        world_fail(cs->world, "WAIT replied UNCERTAIN instead of asking the new leader");
    } else if (wait_reply->type == '-') {
        (void)history_outcome_of_error(cs, wait_reply->text);
    }
}
