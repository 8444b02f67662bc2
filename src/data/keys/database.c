/* SPDX-License-Identifier: Apache-2.0 */
/* Parses database numbers, and implements SELECT and MOVE as far as a single shard
 * can. */
#include "data/keys/database.h"

#include "base/check.h"
#include "base/text.h"
#include "data/eval.h"

enum error_code database_read(struct bytes text, uint8_t *database)
{
    int64_t n;

    if (!parse_i64(text, &n)) return ERROR_NOT_INT;
    if (n < INT32_MIN || n > INT32_MAX) return ERROR_INT_RANGE;
    if (n < 0 || n >= DATABASES) return ERROR_DB_INDEX;
    *database = (uint8_t)n;
    return ERROR_NONE;
}

enum error_code destination_read(const struct command *c, const struct bytes *args, uint32_t n_args,
                                 uint8_t from, struct destination *out)
{
    const bool moves = c->id == COMMAND_MOVE;

    *out = (struct destination){.database = from, .key = args[moves ? 1 : 2]};
    enum error_code o = moves ? database_read(args[2], &out->database) : ERROR_NONE;
    for (uint32_t i = 3; o == ERROR_NONE && i < n_args; i++) {
        if (bytes_equal_nocase(args[i], "replace"))
            out->replace = true;
        else if (bytes_equal_nocase(args[i], "db") && i + 1 < n_args)
            o = database_read(args[++i], &out->database);
        else
            o = ERROR_SYNTAX;
    }
    if (o == ERROR_NONE && out->database == from && bytes_equal(out->key, args[1]))
        return ERROR_SAME_OBJECT;
    return o;
}

/* ---- Evaluation on a shard ---- */

static uint8_t database_here(const struct view *view)
{
    return view == NULL || view->database == NULL ? 0 : view->database(view->ctx);
}

bool destination_here(const struct command_call *call, struct destination *out)
{
    const uint8_t here = database_here(call->view);
    enum error_code o = destination_read(call->command, call->args, call->n_args, here, out);

    if (o == ERROR_NONE && out->database != here) o = ERROR_DB_OTHER;
    if (o != ERROR_NONE) eval_refuse(call, o);
    return o == ERROR_NONE;
}

/* Replies with an error to a MOVE that a single shard has to evaluate, as in a script. A
 * shard holds the keys of only one database, so it cannot write the key to another
 * database. A MOVE to the key's own database is an error too, as in Redis. A client's
 * valid MOVE runs as a cross-shard transaction instead (src/txn). */
void eval_move(const struct command_call *call)
{
    struct destination to;
    const bool here = destination_here(call, &to);

    check(!here);
}

void eval_select(const struct command_call *call)
{
    uint8_t database;
    enum error_code o = database_read(call->args[1], &database);

    if (o == ERROR_NONE && database != database_here(call->view)) o = ERROR_DB_OTHER;
    if (o == ERROR_NONE)
        reply_ok(call->reply);
    else
        eval_refuse(call, o);
}
