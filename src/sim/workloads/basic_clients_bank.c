/* SPDX-License-Identifier: Apache-2.0 */
/* The bank workload of the basic clients (basic_clients.h). A bank is a set of account keys that
 * is checked as one object. Clients move money between the accounts with MULTI and EXEC,
 * with or without WATCH, and read all balances with MGET. */
#include "sim/workloads/basic_clients_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"

void bank_put_account_key(struct buf *out, const struct test_object *o, uint32_t account)
{
    char key[48];

    snprintf(key, sizeof key, "%s%" PRIu32, o->key, account);
    request_put_str(out, key);
}

static uint32_t intern_balances(struct basic_clients *cs, const int64_t balances[LINEAR_ACCOUNTS])
{
    return linear_intern_value(
        &cs->values, (struct bytes){(const uint8_t *)balances, LINEAR_ACCOUNTS * sizeof(int64_t)});
}

static void queue_create_accounts(struct basic_client *c, struct test_object *o)
{
    const int64_t balances[LINEAR_ACCOUNTS] = {INITIAL_BALANCE, INITIAL_BALANCE, INITIAL_BALANCE,
                                               INITIAL_BALANCE};
    struct linear_op op = basic_client_new_op(c, LINEAR_WRITE);

    op.a = intern_balances(c->all, balances);
    request_put_argc(&c->out, 1 + 2 * LINEAR_ACCOUNTS);
    request_put_str(&c->out, "MSET");
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        bank_put_account_key(&c->out, o, i);
        request_put_str(&c->out, "100");
    }
    basic_client_expect_replies(c, PENDING_SINGLE, o, history_invoke_op(c->all, o, &op), 1);
}

static void queue_transfer(struct basic_client *c, struct test_object *o)
{
    struct linear_op op = basic_client_new_op(c, LINEAR_TRANSFER);
    char text[I64_TEXT_MAX];

    op.from = (uint8_t)prng_below(&c->prng, LINEAR_ACCOUNTS);
    op.to = (uint8_t)((op.from + prng_range(&c->prng, 1, LINEAR_ACCOUNTS - 1)) % LINEAR_ACCOUNTS);
    op.amount = (int64_t)prng_range(&c->prng, 1, 20);
    request_put_words(&c->out, "MULTI");
    for (uint32_t i = 0; i < 2; i++) {
        const size_t len = format_i64(text, i == 0 ? -op.amount : op.amount);
        request_put_argc(&c->out, 3);
        request_put_str(&c->out, "INCRBY");
        bank_put_account_key(&c->out, o, i == 0 ? op.from : op.to);
        request_put_arg(&c->out, (struct bytes){(const uint8_t *)text, len});
    }
    request_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
    request_put_str(&c->out, "MGET");
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
        bank_put_account_key(&c->out, o, i);
    request_put_words(&c->out, "EXEC");
    basic_client_expect_replies(c, PENDING_TRANSFER, o, history_invoke_op(c->all, o, &op), 5);
}

static void queue_watch_and_read(struct basic_client *c, struct test_object *o)
{
    const struct linear_op op = basic_client_new_op(c, LINEAR_READ);

    for (uint32_t k = 0; k < 2; k++) {
        request_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
        request_put_str(&c->out, k == 0 ? "WATCH" : "MGET");
        for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
            bank_put_account_key(&c->out, o, i);
    }
    basic_client_expect_replies(c, PENDING_WATCH, o, history_invoke_op(c->all, o, &op), 2);
    c->is_watching = true;
}

/* Queues a transaction that moves money between two accounts by writing new balances.
 * `read` identifies the balances that the client read after WATCH. EXEC must abort if any
 * balance has changed since that read. */
static void queue_watched_transfer(struct basic_client *c, struct test_object *o, uint32_t read)
{
    int64_t balances[LINEAR_ACCOUNTS];
    struct linear_op op = basic_client_new_op(c, LINEAR_WRITE_WATCHED);
    const struct bytes b = linear_value_bytes(&c->all->values, read);
    const uint32_t from = (uint32_t)prng_below(&c->prng, LINEAR_ACCOUNTS);
    const uint32_t to = (from + 1) % LINEAR_ACCOUNTS;

    if (b.len != sizeof balances) {
        request_put_words(&c->out, "UNWATCH");
        basic_client_expect_replies(c, PENDING_UNWATCH, NULL, 0, 1);
        return;
    }
    memcpy(balances, b.at, sizeof balances);
    op.a = read;
    balances[from] -= 7;
    balances[to] += 7;
    op.b = intern_balances(c->all, balances);
    request_put_words(&c->out, "MULTI");
    for (uint32_t i = 0; i < 2; i++) {
        char text[I64_TEXT_MAX];
        const uint32_t account = i == 0 ? from : to;
        const size_t len = format_i64(text, balances[account]);
        request_put_argc(&c->out, 3);
        request_put_str(&c->out, "SET");
        bank_put_account_key(&c->out, o, account);
        request_put_arg(&c->out, (struct bytes){(const uint8_t *)text, len});
    }
    request_put_words(&c->out, "EXEC");
    basic_client_expect_replies(c, PENDING_WATCHED_EXEC, o, history_invoke_op(c->all, o, &op), 4);
}

void bank_queue_random_op(struct basic_client *c, struct test_object *o)
{
    const uint64_t roll = prng_below(&c->prng, 100);

    if (o->n_ops == 0) {
        queue_create_accounts(c, o);
        return;
    }
    /* Send nothing until the MSET that creates the accounts has been acknowledged. */
    if (!o->is_initialized) return;
    if (roll < 30)
        basic_client_queue_read(c, o);
    else if (roll < 70 || c->n_pending > 0)
        queue_transfer(c, o);
    else
        queue_watch_and_read(c, o);
}

uint32_t bank_value_id_of_reply(struct basic_clients *cs, const struct test_object *o,
                                const struct parsed_part *parts)
{
    int64_t balances[LINEAR_ACCOUNTS];
    uint32_t nulls = 0;

    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        nulls += parts[i].type == '_';
        if (parts[i].type != '_' && !parse_i64(parts[i].text, &balances[i]))
            fail_on_unexpected_reply(cs, o, &parts[i]);
    }
    if (nulls == LINEAR_ACCOUNTS) return 0;
    if (nulls > 0) world_fail(cs->world, "%s: only part of a transaction is visible", o->key);
    return intern_balances(cs, balances);
}

/* The reply to EXEC decides the outcome. Replies to the queued commands matter only if
 * they are errors. */
void bank_on_exec_reply(struct basic_client *c, const struct pending_op *p,
                        const struct parsed_reply *reply)
{
    struct basic_clients *cs = c->all;
    struct test_object *o = p->object;
    struct linear_op *op = &o->ops[p->op_index];
    const struct parsed_part *first = &reply->parts[0];

    c->is_watching = false;
    basic_client_log_reply(c, p, reply);
    if (first->type == '-') {
        history_complete_op(cs, o, p->op_index, history_outcome_of_error(cs, first->text));
        return;
    }
    if (p->has_error)
        world_fail(cs->world, "%s: EXEC ran although a queued command was rejected", o->key);
    if (first->type == '_' && op->kind == LINEAR_WRITE_WATCHED) {
        op->result_flag = false;
        cs->world->report.marks[MARK_watch_aborts]++;
        history_complete_op(cs, o, p->op_index, OP_OK);
        return;
    }
    if (first->type != '*') fail_on_unexpected_reply(cs, o, first);
    op->result_flag = true;
    if (op->kind == LINEAR_TRANSFER) {
        if (reply->n_parts != 4 + LINEAR_ACCOUNTS) fail_on_unexpected_reply(cs, o, first);
        op->result_value = bank_value_id_of_reply(cs, o, &reply->parts[4]);
    }
    cs->world->report.marks[MARK_transactions]++;
    history_complete_op(cs, o, p->op_index, OP_OK);
}

void bank_on_watch_reply(struct basic_client *c, const struct pending_op *p,
                         const struct parsed_reply *reply)
{
    const bool ok = reply->parts[0].type != '-' && !p->has_error;

    basic_client_on_command_reply(c, p, reply);
    if (ok) {
        queue_watched_transfer(c, p->object, p->object->ops[p->op_index].result_value);
        return;
    }
    request_put_words(&c->out, "UNWATCH");
    basic_client_expect_replies(c, PENDING_UNWATCH, NULL, 0, 1);
}
