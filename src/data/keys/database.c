/* SPDX-License-Identifier: Apache-2.0 */
#include "data/keys/database.h"

#include "base/check.h"
#include "base/text.h"
#include "data/eval.h"

enum outcome database_read(struct bytes text, uint8_t *database)
{
    int64_t n;

    if (!parse_i64(text, &n)) return OUTCOME_NOT_INT;
    if (n < INT32_MIN || n > INT32_MAX) return OUTCOME_INT_RANGE;
    if (n < 0 || n >= DATABASES) return OUTCOME_DB_INDEX;
    *database = (uint8_t)n;
    return OUTCOME_NONE;
}

enum outcome destination_read(const struct command *c, const struct bytes *args,
                              uint32_t n_args, uint8_t from, struct destination *out)
{
    const bool moves = c->id == COMMAND_MOVE;

    *out = (struct destination){.database = from, .key = args[moves ? 1 : 2]};
    enum outcome o = moves ? database_read(args[2], &out->database) : OUTCOME_NONE;
    for (uint32_t i = 3; o == OUTCOME_NONE && i < n_args; i++) {
        if (bytes_equal_nocase(args[i], "replace"))
            out->replace = true;
        else if (bytes_equal_nocase(args[i], "db") && i + 1 < n_args)
            o = database_read(args[++i], &out->database);
        else
            o = OUTCOME_SYNTAX;
    }
    if (o == OUTCOME_NONE && out->database == from && bytes_equal(out->key, args[1]))
        return OUTCOME_SAME_OBJECT;
    return o;
}

/* ---- at a shard ---- */

static uint8_t database_here(const struct view *view)
{
    return view == NULL || view->database == NULL ? 0 : view->database(view->ctx);
}

bool destination_here(const struct command_call *call, struct destination *out)
{
    const uint8_t here = database_here(call->view);
    enum outcome o = destination_read(call->command, call->args, call->n_args, here, out);

    if (o == OUTCOME_NONE && out->database != here) o = OUTCOME_DB_OTHER;
    if (o != OUTCOME_NONE) eval_refuse(call, o);
    return o == OUTCOME_NONE;
}

/* One shard can only say what is wrong with it: the destination is the source, or elsewhere. */
void eval_move(const struct command_call *call)
{
    struct destination to;
    const bool here = destination_here(call, &to);

    check(!here);
}

void eval_select(const struct command_call *call)
{
    uint8_t database;
    enum outcome o = database_read(call->args[1], &database);

    if (o == OUTCOME_NONE && database != database_here(call->view)) o = OUTCOME_DB_OTHER;
    if (o == OUTCOME_NONE)
        reply_ok(call->reply);
    else
        eval_refuse(call, o);
}
