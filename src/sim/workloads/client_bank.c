/* SPDX-License-Identifier: Apache-2.0 */
/* The bank workload of the basic clients (client.h). A bank is a set of account keys that
 * is checked as one object. Clients move money between the accounts with MULTI and EXEC,
 * with or without WATCH, and read all balances with MGET. */
#include "sim/workloads/client_state.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"

void client_put_account(struct buf *out, const struct object *o, uint32_t account)
{
    char key[48];

    snprintf(key, sizeof key, "%s%" PRIu32, o->key, account);
    client_put_str(out, key);
}

static uint32_t bank_value(struct clients *cs, const int64_t balances[LINEAR_ACCOUNTS])
{
    return linear_value(
        &cs->values, (struct bytes){(const uint8_t *)balances, LINEAR_ACCOUNTS * sizeof(int64_t)});
}

static void ask_open_bank(struct client *c, struct object *o)
{
    const int64_t balances[LINEAR_ACCOUNTS] = {BALANCE, BALANCE, BALANCE, BALANCE};
    struct linear_op op = client_op_of(c, LINEAR_WRITE);

    op.a = bank_value(c->all, balances);
    client_put_argc(&c->out, 1 + 2 * LINEAR_ACCOUNTS);
    client_put_str(&c->out, "MSET");
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        client_put_account(&c->out, o, i);
        client_put_str(&c->out, "100");
    }
    client_expect(c, PENDING_SINGLE, o, client_op_add(c->all, o, &op), 1);
}

static void ask_transfer(struct client *c, struct object *o)
{
    struct linear_op op = client_op_of(c, LINEAR_TRANSFER);
    char text[I64_TEXT_MAX];

    op.from = (uint8_t)prng_below(&c->prng, LINEAR_ACCOUNTS);
    op.to = (uint8_t)((op.from + prng_range(&c->prng, 1, LINEAR_ACCOUNTS - 1)) % LINEAR_ACCOUNTS);
    op.n = (int64_t)prng_range(&c->prng, 1, 20);
    client_put_words(&c->out, "MULTI");
    for (uint32_t i = 0; i < 2; i++) {
        const size_t len = format_i64(text, i == 0 ? -op.n : op.n);
        client_put_argc(&c->out, 3);
        client_put_str(&c->out, "INCRBY");
        client_put_account(&c->out, o, i == 0 ? op.from : op.to);
        client_put_arg(&c->out, (struct bytes){(const uint8_t *)text, len});
    }
    client_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
    client_put_str(&c->out, "MGET");
    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
        client_put_account(&c->out, o, i);
    client_put_words(&c->out, "EXEC");
    client_expect(c, PENDING_TRANSFER, o, client_op_add(c->all, o, &op), 5);
}

static void ask_watch(struct client *c, struct object *o)
{
    const struct linear_op op = client_op_of(c, LINEAR_READ);

    for (uint32_t k = 0; k < 2; k++) {
        client_put_argc(&c->out, 1 + LINEAR_ACCOUNTS);
        client_put_str(&c->out, k == 0 ? "WATCH" : "MGET");
        for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
            client_put_account(&c->out, o, i);
    }
    client_expect(c, PENDING_WATCH, o, client_op_add(c->all, o, &op), 2);
    c->alone = true;
}

/* Queues a transaction that moves money between two accounts by writing new balances.
 * `read` identifies the balances that the client read after WATCH. EXEC must abort if any
 * balance has changed since that read. */
static void ask_watched(struct client *c, struct object *o, uint32_t read)
{
    int64_t balances[LINEAR_ACCOUNTS];
    struct linear_op op = client_op_of(c, LINEAR_WRITE_WATCHED);
    const struct bytes b = linear_value_bytes(&c->all->values, read);
    const uint32_t from = (uint32_t)prng_below(&c->prng, LINEAR_ACCOUNTS);
    const uint32_t to = (from + 1) % LINEAR_ACCOUNTS;

    if (b.len != sizeof balances) {
        client_put_words(&c->out, "UNWATCH");
        client_expect(c, PENDING_UNWATCH, NULL, 0, 1);
        return;
    }
    memcpy(balances, b.at, sizeof balances);
    op.a = read;
    balances[from] -= 7;
    balances[to] += 7;
    op.b = bank_value(c->all, balances);
    client_put_words(&c->out, "MULTI");
    for (uint32_t i = 0; i < 2; i++) {
        char text[I64_TEXT_MAX];
        const uint32_t account = i == 0 ? from : to;
        const size_t len = format_i64(text, balances[account]);
        client_put_argc(&c->out, 3);
        client_put_str(&c->out, "SET");
        client_put_account(&c->out, o, account);
        client_put_arg(&c->out, (struct bytes){(const uint8_t *)text, len});
    }
    client_put_words(&c->out, "EXEC");
    client_expect(c, PENDING_WATCHED, o, client_op_add(c->all, o, &op), 4);
}

void client_ask_bank(struct client *c, struct object *o)
{
    const uint64_t what = prng_below(&c->prng, 100);

    if (o->n_ops == 0) {
        ask_open_bank(c, o);
        return;
    }
    /* Send nothing until the MSET that creates the accounts has been acknowledged. */
    if (!o->usable) return;
    if (what < 30)
        client_ask_read(c, o);
    else if (what < 70 || c->n_pending > 0)
        ask_transfer(c, o);
    else
        ask_watch(c, o);
}

uint32_t client_bank_from_reply(struct clients *cs, const struct object *o,
                                const struct parsed_part *parts)
{
    int64_t balances[LINEAR_ACCOUNTS];
    uint32_t nulls = 0;

    for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++) {
        nulls += parts[i].type == '_';
        if (parts[i].type != '_' && !parse_i64(parts[i].b, &balances[i]))
            client_fail_on_reply(cs, o, &parts[i]);
    }
    if (nulls == LINEAR_ACCOUNTS) return 0;
    if (nulls > 0) world_fail(cs->world, "%s: only part of a transaction is visible", o->key);
    return bank_value(cs, balances);
}

/* The reply to EXEC decides the outcome. Replies to the queued commands matter only if
 * they are errors. */
void client_end_exec(struct client *c, const struct pending *p, const struct parsed_reply *a)
{
    struct clients *cs = c->all;
    struct object *o = p->object;
    struct linear_op *op = &o->ops[p->op];
    const struct parsed_part *first = &a->parts[0];

    c->alone = false;
    client_log_reply(c, p, a);
    if (first->type == '-') {
        client_op_end(cs, o, p->op, client_state_of_error(cs, first->b));
        return;
    }
    if (p->refused)
        world_fail(cs->world, "%s: EXEC ran although a queued command was rejected", o->key);
    if (first->type == '_' && op->kind == LINEAR_WRITE_WATCHED) {
        op->yes = false;
        cs->world->report.marks[MARK_watches_broken]++;
        client_op_end(cs, o, p->op, OP_TOLD);
        return;
    }
    if (first->type != '*') client_fail_on_reply(cs, o, first);
    op->yes = true;
    if (op->kind == LINEAR_TRANSFER) {
        if (a->n != 4 + LINEAR_ACCOUNTS) client_fail_on_reply(cs, o, first);
        op->out = client_bank_from_reply(cs, o, &a->parts[4]);
    }
    cs->world->report.marks[MARK_transactions]++;
    client_op_end(cs, o, p->op, OP_TOLD);
}

void client_end_watch(struct client *c, const struct pending *p, const struct parsed_reply *a)
{
    const bool ok = a->parts[0].type != '-' && !p->refused;

    client_end_single(c, p, a);
    if (ok) {
        ask_watched(c, p->object, p->object->ops[p->op].out);
        return;
    }
    client_put_words(&c->out, "UNWATCH");
    client_expect(c, PENDING_UNWATCH, NULL, 0, 1);
}
