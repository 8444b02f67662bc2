/* SPDX-License-Identifier: Apache-2.0 */
#include "txn/move.h"

#include <stdio.h>

#include "data/database.h"

static const struct bytes none = {NULL, 0};

bool move_is(const struct command *c)
{
    return c->id == COMMAND_MSETNX || c->id == COMMAND_RENAME ||
           c->id == COMMAND_RENAMENX || c->id == COMMAND_COPY || c->id == COMMAND_MOVE;
}

/* Most keys that are to be new are: so it is taken for granted, and need not be asked before. */
static bool is_taken(struct plan *p, struct bytes key)
{
    const struct bytes absent = BYTES_OF(":0\r\n");

    return !bytes_equal(plan_ask(p, COMMAND_EXISTS, key, absent), absent);
}

static void set_all_new(struct plan *p, const struct bytes *args, uint32_t n_args,
                        struct reply *told)
{
    bool taken = false;

    for (uint32_t i = 1; i < n_args; i += 2)
        taken |= is_taken(p, args[i]);
    for (uint32_t i = 1; !taken && i < n_args; i += 2)
        plan_put(p, COMMAND_MSET,
                 (struct bytes[]){BYTES_OF("MSET"), args[i], args[i + 1]}, 3);
    reply_int(told, !taken);
}

static void put_target(struct plan *p, struct bytes target, struct bytes value,
                       int64_t deadline_ms)
{
    char text[24];
    const int len = snprintf(text, sizeof text, "%lld",
                             (long long)(deadline_ms > 0 ? deadline_ms : 0));
    const struct bytes restore[] = {BYTES_OF("RESTORE"),
                                    target,
                                    {(const uint8_t *)text, (size_t)len},
                                    value,
                                    BYTES_OF("REPLACE"),
                                    BYTES_OF("ABSTTL")};

    plan_put(p, COMMAND_RESTORE, restore, 6);
}

static void move(struct plan *p, const struct command *c, const struct bytes *args,
                 const struct destination *to, struct reply *told)
{
    struct cursor read = cursor_of(plan_ask(p, COMMAND_DUMP, args[1], none));
    const struct bytes until = plan_ask(p, COMMAND_PEXPIRETIME, args[1], none);
    const uint8_t from = p->database;
    struct bytes value;
    int64_t deadline_ms = 0;
    const bool found = reply_read_bulk(&read, &value) &&
                       reply_read_int(until, &deadline_ms);

    p->database = to->database;
    const bool taken = !to->replace && is_taken(p, to->key);
    if (found && !taken) put_target(p, to->key, value, deadline_ms);
    p->database = from;
    if (found && !taken && c->id != COMMAND_COPY)
        plan_put(p, COMMAND_DEL, (struct bytes[]){BYTES_OF("DEL"), args[1]}, 2);
    if (!found && (c->id == COMMAND_RENAME || c->id == COMMAND_RENAMENX))
        reply_error(told, outcome_row(OUTCOME_NO_SUCH_KEY)->text);
    else if (c->id == COMMAND_RENAME)
        reply_ok(told);
    else
        reply_int(told, found && !taken);
}

void move_plan(struct plan *p, const struct command *c, const struct bytes *args,
               uint32_t n_args)
{
    struct destination to = {p->database, args[2], c->id == COMMAND_RENAME};
    const enum outcome wrong = c->id == COMMAND_COPY || c->id == COMMAND_MOVE
                                   ? destination_read(c, args, n_args, p->database, &to)
                                   : OUTCOME_NONE;
    if (wrong != OUTCOME_NONE) {
        plan_refuse(p, c, args, wrong);
        return;
    }
    struct buf reply = buf_new(p->server->mem);
    struct reply told = {&reply, p->resp};
    const size_t begun = plan_tell_begin(p);
    if (c->id == COMMAND_MSETNX)
        set_all_new(p, args, n_args, &told);
    else
        move(p, c, args, &to, &told);
    plan_tell_end(p, begun, buf_bytes(&reply));
    buf_free(&reply);
}
