/* SPDX-License-Identifier: Apache-2.0 */
/* Parses database numbers, and implements SELECT and MOVE as far as a single shard
 * can. */
#include "data/keys/database.h"

#include "base/check.h"
#include "base/text.h"
#include "data/eval.h"

enum error_code database_parse_number(struct bytes text, uint8_t *database)
{
    int64_t n;

    if (!parse_i64(text, &n)) return ERROR_NOT_INT;
    if (n < INT32_MIN || n > INT32_MAX) return ERROR_INT_RANGE;
    if (n < 0 || n >= N_DATABASES) return ERROR_DB_INDEX;
    *database = (uint8_t)n;
    return ERROR_NONE;
}

enum error_code copy_target_parse(const struct command *c, const struct bytes *args,
                                  uint32_t n_args, uint8_t from, struct copy_target *out)
{
    const bool moves = c->id == COMMAND_MOVE;

    *out = (struct copy_target){.database = from, .key = args[moves ? 1 : 2]};
    enum error_code error = moves ? database_parse_number(args[2], &out->database) : ERROR_NONE;
    for (uint32_t i = 3; error == ERROR_NONE && i < n_args; i++) {
        if (bytes_equal_nocase(args[i], "replace"))
            out->replace = true;
        else if (bytes_equal_nocase(args[i], "db") && i + 1 < n_args)
            error = database_parse_number(args[++i], &out->database);
        else
            error = ERROR_SYNTAX;
    }
    if (error == ERROR_NONE && out->database == from && bytes_equal(out->key, args[1]))
        return ERROR_SAME_OBJECT;
    return error;
}

/* ---- Evaluation on a shard ---- */

static uint8_t shard_database(const struct view *view)
{
    return view == NULL || view->database == NULL ? 0 : view->database(view->ctx);
}

bool copy_target_parse_local(const struct command_call *call, struct copy_target *out)
{
    const uint8_t here = shard_database(call->view);
    enum error_code error = copy_target_parse(call->command, call->args, call->n_args, here, out);

    if (error == ERROR_NONE && out->database != here) error = ERROR_DB_OTHER;
    return eval_require_ok(call, error);
}

/* Replies with an error to a MOVE that a single shard has to evaluate, as in a script. A
 * shard holds the keys of only one database, so it cannot write the key to another
 * database. A MOVE to the key's own database is an error too, as in Redis. A client's
 * valid MOVE runs as a cross-shard transaction instead (src/txn). */
void eval_move(const struct command_call *call)
{
    struct copy_target to;
    const bool is_local = copy_target_parse_local(call, &to);

    check(!is_local);
}

void eval_select(const struct command_call *call)
{
    uint8_t database;
    enum error_code error = database_parse_number(call->args[1], &database);

    if (error == ERROR_NONE && database != shard_database(call->view)) error = ERROR_DB_OTHER;
    if (eval_require_ok(call, error)) reply_ok(call->reply);
}
