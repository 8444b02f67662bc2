/* SPDX-License-Identifier: Apache-2.0 */
/* This file executes a transaction that contains commands without keys, and builds the
 * reply to EXEC. Such a transaction is divided into steps (exec_order.h). A step is
 * either a batch of commands on keys, which runs as one atomic EXEC, or a single other
 * command. The steps run one at a time.
 *
 * A step runs as if the client had sent it. The step's pending reply is queued after the
 * unfinished reply to EXEC, so it cannot be sent. When the step's reply is ready, its
 * bytes are copied and the pending reply is removed. The client's further commands and
 * its push messages wait until EXEC has replied. If the client disconnects, the remaining
 * steps still run. */
#include "base/mutation.h"
#include "base/text.h"
#include "client/exec_order.h"
#include "client/multi.h"
#include "data/keys/database.h"
#include "route/request/authorize.h"
#include "route/request/cutover.h"
#include "script/cache.h"

enum {
    STEPS_PER_ITERATION = 64,
    REPLY_BYTES_PER_ITERATION = 1 << 20,
    /* A reply up to this size is never replaced with an error, because that would save no
     * memory. */
    SHORT_REPLY_BYTES = 256,
};

struct exec_steps {
    struct pending_reply *exec_reply; /* The pending reply to EXEC. */
    /* Collects the push messages that must wait for the reply to EXEC. */
    struct pending_reply pushes;
    /* The queued commands. Each exec_command.encoded points into this buffer. */
    struct buf queue;
    /* Scratch space for the argument array of the queued command that is being
     * processed. */
    struct buf args;
    struct buf replies; /* The array's header, then the replies in the order of execution. */
    struct exec_order order;
    /* meta.version and cutover_adoption_round() at the time when `order` was made. */
    uint64_t order_meta_version, adoption_round;
    /* EXEC runs the queued commands in steps. The current step has the commands from
     * position `first` up to, but not including, `end` in the order of execution. */
    uint32_t first, end;
    /* A step of the transaction has been started, and its replies have not been collected
     * yet. */
    bool is_step_running;
    /* `is_batch`: the current step runs commands on keys as one atomic EXEC.
     * `is_guarded`: the current step also checks WATCH, FENCE and the request id. */
    bool is_batch, is_guarded;
    bool guards_passed;
    /* A command of this transaction that writes or publishes has succeeded. */
    bool wrote;
    /* The transaction has executed CLIENT TRACKING or CLIENT CACHING, which change what
     * its later reads track. */
    bool sets_tracking;
    /* A command of the transaction failed because of an outage, and
     * --disconnect-on-outage closes the client's connection in that case. */
    bool closes_connection;
    /* The reply to EXEC if the transaction failed before any write. */
    struct buf failure;
    /* A read that has failed at a limit, or NULL. No later step may then write. */
    const struct exec_command *refused_read;
    /* The transaction has failed, so its remaining commands are not executed. */
    bool stopped;

    /* The next fields save the connection's database, request id and watched keys as they
     * were when EXEC arrived. */
    uint8_t database, request_id_len;
    struct buf watches, watch_databases;
    uint32_t n_watches;
    bool watches_cross_shard;
    uint64_t watches_meta_version;
};

/* ---- starting a step ---- */

static void restore_exec_guards(struct client *c, const struct exec_steps *x)
{
    c->client_ctx.request_id_len = x->request_id_len;
    c->client_ctx.n_watches = x->n_watches;
    c->client_ctx.watches_cross_shard = x->watches_cross_shard;
    c->client_ctx.multi_group = c->watch_group;
    c->queue_meta_version = x->watches_meta_version;
    buf_put(&c->watches, x->watches.at, x->watches.len);
    buf_put(&c->watch_databases, x->watch_databases.at, x->watch_databases.len);
}

static enum error_code append_to_batch(struct server *s, struct client *c,
                                       const struct exec_command *e)
{
    struct exec_steps *x = c->exec_steps;
    char text[I64_TEXT_MAX];
    uint64_t position;
    uint32_t n_args;
    struct bytes *args = exec_command_decode_args(e, &x->args, &n_args);

    /* Decode the client's SCAN cursor: a shard expects a position in its key order. */
    if (e->command->id == COMMAND_SCAN) {
        if (!fanout_decode_cursor(&s->meta, x->order.sole_group, args[1], &position))
            return ERROR_CLOSED;
        args[1] = (struct bytes){(const uint8_t *)text, format_i64(text, (int64_t)position)};
    }
    if (x->sets_tracking) observe_tracked_reads(s, &c->client_ctx, e->command, args, n_args);
    return multi_append_to_queue(s, c, e->command, args, n_args);
}

static void start_batch(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    enum error_code error = ERROR_NONE;
    bool inlines = false;

    c->queue_database = c->client_ctx.database;
    if (x->is_guarded) restore_exec_guards(c, x);
    for (uint32_t i = x->first; error == ERROR_NONE && i < x->end; i++) {
        const struct exec_command *e = exec_order_at(&x->order, i);
        inlines |= (e->command->flags & CF_FANOUT) != 0;
        error = append_to_batch(s, c, e);
    }
    /* A command such as DBSIZE or SCAN is in this batch only because it visits no other
     * shard than the transaction's. Check that again, because the keyspaces may have
     * changed since the transaction was divided into steps. */
    if (error == ERROR_NONE && inlines) {
        if (!c->queue_has_keys && c->client_ctx.n_watches == 0)
            c->client_ctx.multi_group = x->order.sole_group;
        if (multi_single_shard_group(c).v != x->order.sole_group.v ||
            x->adoption_round != cutover_adoption_round(&s->meta))
            error = ERROR_CLOSED;
        if (x->order_meta_version < c->queue_meta_version)
            c->queue_meta_version = x->order_meta_version;
    }
    if (error == ERROR_NONE) {
        multi_submit(s, c);
        return;
    }
    multi_reset(c);
    client_reply_error_code(s, &c->client_ctx, error);
}

/* WAIT and WAITAOF do not block inside MULTI, so this function changes their arguments to
 * wait for zero replicas. */
static void make_wait_nonblocking(struct bytes *args, uint32_t n_args)
{
    int64_t count;

    for (uint32_t i = 1; i + 1 < n_args; i++)
        if (parse_i64(args[i], &count) && count > 0) args[i] = BYTES_OF("0");
}

static void start_single_command(struct server *s, struct client *c, const struct exec_command *e)
{
    struct exec_steps *x = c->exec_steps;
    uint32_t n_args;
    struct bytes *args = exec_command_decode_args(e, &x->args, &n_args);

    x->sets_tracking |= exec_command_sets_tracking(e->command);
    if (command_is_wait(e->command)) make_wait_nonblocking(args, n_args);
    if (e->command->id == COMMAND_MONITOR)
        client_reply_error(s, &c->client_ctx, "ERR MONITOR isn't allowed for DENY BLOCKING client");
    else
        session_execute_keyless(s, c, e->command, args, n_args);
}

/* Chooses the commands that the transaction executes next (the next step). If the watched keys must
 * be checked now and no batch of commands can include that check, the step only checks WATCH.
 * Returns false if no step is left. */
static bool choose_next_step(struct exec_steps *x)
{
    const struct exec_order *o = &x->order;

    while (x->first < o->n && exec_order_at(o, x->first)->done)
        x->first++;
    const struct exec_command *next = x->first < o->n ? exec_order_at(o, x->first) : NULL;
    const bool watches_are_due = o->has_watches && !x->guards_passed &&
                                 (next == NULL || next->step > o->guarded_step);

    x->end = x->first;
    x->is_batch = x->is_guarded = watches_are_due;
    if (x->stopped || (next == NULL && !watches_are_due)) return false;
    if (watches_are_due) return true;
    x->is_batch = next->role == EXEC_BATCH;
    x->is_guarded = !x->guards_passed && next->step == o->guarded_step;
    x->end++;
    while (x->is_batch && x->end < o->n && exec_order_at(o, x->end)->step == next->step)
        x->end++;
    return true;
}

static void start_step(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    const struct exec_command *e = x->is_batch ? NULL : exec_order_at(&x->order, x->first);
    const bool reply_off = c->client_ctx.reply_off;

    /* CLIENT REPLY OFF applies to the reply to EXEC as a whole, so it must not suppress
     * the replies of the transaction's individual commands. */
    const bool sets_mode = e != NULL && e->command->id == COMMAND_CLIENT_REPLY;
    if (!sets_mode) c->client_ctx.reply_off = false;
    if (e == NULL)
        start_batch(s, c);
    else
        start_single_command(s, c, e);
    if (!sets_mode) c->client_ctx.reply_off = reply_off;
    x->is_step_running = true;
}

/* ---- collecting its replies ---- */

static bool step_has_effect(const struct exec_steps *x)
{
    for (uint32_t i = x->first; i < x->end; i++)
        if (command_has_effect(exec_order_at(&x->order, i)->command)) return true;
    return false;
}

/* Returns the reason why the collected replies may not grow by `bytes`, or ERROR_NONE. */
static enum error_code check_reply_space(const struct server *s, const struct exec_steps *x,
                                         uint64_t bytes)
{
    const uint64_t total = x->replies.len + bytes;

    if (total > REPLY_BYTES_MAX) return ERROR_REPLY_LONG;
    /* Building the reply to EXEC copies all collected replies, so memory must allow that. */
    return total <= REPLY_UNCHECKED_BYTES || mem_has_space(s->mem, total + bytes)
               ? ERROR_NONE
               : ERROR_REPLY_MEMORY;
}

static void store_command_reply(struct exec_steps *x, struct exec_command *e, struct bytes reply)
{
    /* A denied command already has its reply (authorize_step()). */
    if (e->done) return;
    e->done = true;
    e->reply_at = x->replies.len;
    e->reply_len = reply.len;
    buf_put(&x->replies, reply.at, reply.len);
}

/* Stores the reply of a command whose step has changed nothing. Only such a reply may be replaced
 * with an error if it does not fit. An outage does not set x->refused_read, so that a DBSIZE does
 * not make the transaction depend on every shard. */
static void store_read_reply(const struct server *s, struct exec_steps *x, struct exec_command *e,
                             struct bytes reply)
{
    struct buf text = buf_new(s->mem);
    enum error_code error = reply.len > SHORT_REPLY_BYTES ? check_reply_space(s, x, reply.len)
                                                          : ERROR_NONE;

    if (error != ERROR_NONE) {
        reply_error(&(struct reply){&text, 2}, error_by_code(error)->text);
        reply = buf_bytes(&text);
    }
    error = error_find_aborting(reply);
    if (error != ERROR_NONE &&
        (error_by_code(error)->retry == ERROR_over_limit || bytes_start_with(reply, "-FULL ")))
        x->refused_read = e;
    store_command_reply(x, e, reply);
    buf_free(&text);
}

/* Stops the transaction after a step has failed with `reply`. If the transaction has
 * written nothing yet, `reply` becomes the reply to EXEC. Otherwise it is the reply to
 * each command of the failed step. */
static void fail_step(struct server *s, struct exec_steps *x, struct bytes reply)
{
    x->stopped = !x->wrote || !IS_MUTANT(s->config.mutant, exec_continues);
    if (!x->wrote) {
        buf_put(&x->failure, reply.at, reply.len);
        return;
    }
    for (uint32_t i = x->first; i < x->end; i++)
        store_command_reply(x, exec_order_at(&x->order, i), reply);
}

/* Fails the next step if it writes, and an earlier read has failed at a limit or the collected
 * replies have reached one. The step could otherwise delete data that the client never receives. */
static void refuse_write_after_limit(struct server *s, struct exec_steps *x)
{
    if (x->stopped || !step_has_effect(x)) return;
    const struct exec_command *read = x->refused_read;
    const enum error_code error = check_reply_space(s, x, 0);
    struct buf reply = buf_new(s->mem);

    if (read != NULL)
        buf_put(&reply, x->replies.at + read->reply_at, read->reply_len);
    else if (error != ERROR_NONE)
        reply_error(&(struct reply){&reply, 2}, error_by_code(error)->text);
    if (reply.len > 0) fail_step(s, x, buf_bytes(&reply));
    buf_free(&reply);
}

/* Checks the permissions for the next step, because the user may have changed since the
 * commands were queued. As in Redis, a denied command gets an error and the other commands
 * run. A PING takes the denied command's place in the step. A denied FENCE fails the whole
 * transaction, whose writes would otherwise be unprotected. So does a denied SELECT, because the
 * following commands would run in another database. */
static void authorize_step(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    struct buf why = buf_new(s->mem), error = buf_new(s->mem);
    uint8_t database = c->client_ctx.database;

    for (uint32_t i = x->first; i < x->end && !x->stopped; i++) {
        struct exec_command *e = exec_order_at(&x->order, i);
        uint32_t n_args;
        const struct bytes *args = exec_command_decode_args(e, &x->args, &n_args);
        why.len = error.len = 0;
        if (e->done) continue;
        if (authorize_command(s, &c->client_ctx, database, ACL_LOG_MULTI, e->command, args, n_args,
                              &why)) {
            uint8_t selected;
            if (e->command->id == COMMAND_SELECT &&
                database_parse_number(args[1], &selected) == ERROR_NONE)
                database = selected;
            continue;
        }
        reply_errorf(&(struct reply){&error, 2},
                     "NOPERM ACLs rules changed between the moment the transaction was "
                     "accumulated and the EXEC call. This command is no longer allowed for "
                     "the following reason: %.*s",
                     (int)why.len, (const char *)why.at);
        if (command_guards_exec(e->command) || e->command->id == COMMAND_SELECT)
            fail_step(s, x, buf_bytes(&error));
        store_command_reply(x, e, buf_bytes(&error));
        e->command = command_by_id(COMMAND_PING);
        /* A PING command, in the encoding of forward_put_command(). */
        e->encoded = BYTES_OF("\1\4PING");
    }
    buf_free(&why);
    buf_free(&error);
}

/* Divides the queued commands into steps and computes their order of execution. Fails the
 * transaction if it has FENCE or a request id and its writes are not all in one atomic
 * step, because those checks protect only one step. */
static void compute_step_order(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;

    x->first = x->end = 0;
    x->order_meta_version = s->meta.version;
    x->adoption_round = cutover_adoption_round(&s->meta);
    if (exec_order_compute(s, &c->client_ctx, &x->order)) return;
    x->stopped = true;
    reply_error(&(struct reply){&x->failure, 2}, error_by_code(ERROR_EXEC_SPLIT)->text);
}

static bool has_complete_replies(struct cursor in, int64_t n)
{
    struct bytes reply;

    while (n > 0 && reply_read_any(&in, &reply))
        n--;
    return n == 0;
}

static void collect_batch_replies(struct server *s, struct client *c, struct bytes replies)
{
    struct exec_steps *x = c->exec_steps;
    struct cursor in = cursor_of(replies);
    int64_t n;

    if (error_matches_reply(ERROR_EXEC_KEYS, replies) && !x->order.keys_too_many) {
        /* KEYS found too many keys to run inside the atomic batch of commands, and the
         * shard has rolled that batch back. Plan the steps again, with KEYS as a separate
         * step. */
        x->order.keys_too_many = true;
        compute_step_order(s, c);
        return;
    }
    if (error_matches_reply(ERROR_CLOSED, replies) &&
        x->order_meta_version < s->meta.version_keyspaces) {
        /* The keyspaces have changed, so plan the steps again. A command such as DBSIZE may now
         * have to visit other shards too. */
        compute_step_order(s, c);
        return;
    }
    if (!reply_read_header(&in, '*', &n) || n != x->end - x->first) {
        fail_step(s, x, replies);
        return;
    }
    if (!has_complete_replies(in, n)) {
        struct buf error = buf_new(s->mem);
        reply_error(&(struct reply){&error, 2}, error_by_code(ERROR_UNCERTAIN)->text);
        fail_step(s, x, buf_bytes(&error));
        buf_free(&error);
        return;
    }
    const bool has_effect = step_has_effect(x);
    x->guards_passed |= x->is_guarded;
    x->wrote |= has_effect;
    for (uint32_t i = x->first; i < x->end; i++) {
        struct exec_command *e = exec_order_at(&x->order, i);
        struct buf converted = buf_new(s->mem);
        struct bytes reply;
        const bool is_complete = reply_read_any(&in, &reply);
        check(is_complete);
        if (e->command->id == COMMAND_SCAN &&
            fanout_convert_scan_reply(&s->meta, x->order.sole_group, reply, &converted))
            reply = buf_bytes(&converted);
        if (has_effect)
            store_command_reply(x, e, reply);
        else
            store_read_reply(s, x, e, reply);
        buf_free(&converted);
    }
}

/* Stores the reply of a command that ran as a separate step of the transaction. As in
 * Redis, an error in the command's arguments (code ERR) does not stop the transaction.
 * Any other error of a write is treated as an outage and stops the transaction, because
 * later writes could otherwise take effect before this one. */
static void collect_command_reply(struct server *s, struct exec_steps *x, struct bytes reply)
{
    struct exec_command *e = exec_order_at(&x->order, x->first);
    const bool writes = command_has_effect(e->command);

    /* An empty reply comes from CLIENT REPLY OFF or SKIP. EXEC needs one element per
     * command, so use OK. */
    if (reply.len == 0) reply = BYTES_OF("+OK\r\n");
    const bool is_error = reply.at[0] == '-';
    if (writes && is_error && !bytes_start_with(reply, "-ERR ")) {
        fail_step(s, x, reply);
        return;
    }
    if (writes || (e->command->flags & CF_SUBSCRIPTION))
        store_command_reply(x, e, reply);
    else
        store_read_reply(s, x, e, reply);
    x->wrote |= writes && !is_error;
}

/* Removes the pending reply of the transaction's current step from the client's list, and
 * appends its bytes to `out`. */
static void extract_step_reply(struct server *s, struct client *c, struct buf *out)
{
    struct pending_reply *before = c->exec_steps->exec_reply, *a = before->next;

    pending_reply_copy(a, out);
    c->exec_steps->closes_connection |= a->closes_connection;
    before->next = a->next;
    if (a->next == NULL) c->client_ctx.last_reply = before;
    c->client_ctx.pending_reply_bytes -= a->counted_bytes;
    a->client_ctx = NULL;
    pending_reply_free(s, a);
}

static void collect_step_replies(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    struct buf reply = buf_new(s->mem);

    while (x->exec_reply->next != NULL)
        extract_step_reply(s, c, &reply);
    x->is_step_running = false;
    if (x->is_batch)
        collect_batch_replies(s, c, buf_bytes(&reply));
    else
        collect_command_reply(s, x, buf_bytes(&reply));
    buf_free(&reply);
}

/* ---- the reply to EXEC ---- */

/* Appends the replies of the transaction's subscribe and unsubscribe commands to `out`.
 * Those replies are push messages, so the client must get them even if EXEC does not
 * return its array of replies. */
static void append_subscribe_replies(const struct exec_steps *x, struct buf *out)
{
    for (uint32_t i = 0; i < x->order.n; i++) {
        const struct exec_command *e = &x->order.commands[i];
        if (e->done && (e->command->flags & CF_SUBSCRIPTION))
            buf_put(out, x->replies.at + e->reply_at, e->reply_len);
    }
}

/* Returns whether x->replies already has one reply for each command, in the order of the queue. */
static bool are_replies_in_order(const struct exec_steps *x)
{
    for (uint32_t i = 0; i < x->order.n; i++) {
        const struct exec_command *e = &x->order.commands[i];
        if (!e->done || (i > 0 && e->reply_at != e[-1].reply_at + e[-1].reply_len)) return false;
    }
    return true;
}

static void write_exec_reply_array(struct exec_steps *x, struct reply *r)
{
    /* Copying a long reply would stall the event loop. A muted reply is freed, but
     * append_subscribe_replies() then still needs x->replies. */
    if (x->replies.len > REPLY_BYTES_PER_ITERATION && !x->exec_reply->is_muted &&
        r->out->len == 0 && r->out->mem == x->replies.mem && are_replies_in_order(x)) {
        const struct buf empty = *r->out;
        *r->out = x->replies;
        x->replies = empty;
        return;
    }
    reply_array(r, x->order.n);
    for (uint32_t i = 0; i < x->order.n; i++) {
        const struct exec_command *e = &x->order.commands[i];
        if (e->done)
            buf_put(r->out, x->replies.at + e->reply_at, e->reply_len);
        else
            reply_error(r, error_by_code(ERROR_EXEC_SKIPPED)->text);
    }
}

static void finish_exec(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    struct pending_reply *a = x->exec_reply;
    const bool failed = x->failure.len > 0;

    if (failed) {
        buf_put(&a->bytes, x->failure.at, x->failure.len);
        c->client_ctx.database = x->database;
    } else {
        write_exec_reply_array(x, &(struct reply){&a->bytes, c->client_ctx.resp});
    }
    if (c->client_ctx.tracker != NULL) c->client_ctx.tracker->has_caching_flag = false;
    pending_reply_mark_ready(s, a);
    a->closes_connection |= x->closes_connection;

    const bool omits_array = failed || a->is_muted;
    if (omits_array || x->pushes.bytes.len > 0) {
        struct pending_reply *after = push_message_begin(&c->client_ctx);
        if (omits_array) append_subscribe_replies(x, &after->bytes);
        buf_put(&after->bytes, x->pushes.bytes.at, x->pushes.bytes.len);
        push_message_end(s, after);
    }
    exec_steps_free(s, c);
}

/* ---- entry points ---- */

static void index_queued_commands(struct server *s, struct exec_steps *x, uint32_t n)
{
    struct cursor in = cursor_of(buf_bytes(&x->queue));

    x->order.n = n;
    x->order.commands = mem_alloc_zeroed(s->mem, n * sizeof *x->order.commands);
    x->order.sorted = mem_alloc(s->mem, n * sizeof *x->order.sorted);
    for (uint32_t i = 0; i < n; i++) {
        const uint8_t *begin = in.at;
        x->order.commands[i].command = command_decode_next(&in, &x->args).command;
        x->order.commands[i].encoded = (struct bytes){begin, (size_t)(in.at - begin)};
    }
}

void exec_steps_begin(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps = mem_alloc(s->mem, sizeof *x);

    *x = (struct exec_steps){
        .exec_reply = pending_reply_reserve(&c->client_ctx),
        .pushes = {.state = PENDING_REPLY_READY,
                   .bytes = buf_new(s->mem),
                   .client_ctx = &c->client_ctx},
        .queue = c->multi_queue,
        .args = buf_new(s->mem),
        .replies = buf_new(s->mem),
        .failure = buf_new(s->mem),
        .order = {.sole_group = multi_single_shard_group(c),
                  .has_watches = c->client_ctx.n_watches > 0,
                  .has_request_id = c->client_ctx.request_id_len > 0},
        .database = c->client_ctx.database,
        .request_id_len = c->client_ctx.request_id_len,
        .watches = c->watches,
        .watch_databases = c->watch_databases,
        .n_watches = c->client_ctx.n_watches,
        .watches_cross_shard = c->client_ctx.watches_cross_shard,
        .watches_meta_version = c->queue_meta_version,
    };
    index_queued_commands(s, x, c->n_queued);
    reply_array(&(struct reply){&x->replies, c->client_ctx.resp}, c->n_queued);
    c->multi_queue = c->watches = c->watch_databases = buf_new(s->mem);
    multi_reset(c);
    /* A preceding CLIENT REPLY SKIP has already been applied to the reply to EXEC, and
     * must not also suppress a reply inside the transaction. */
    c->client_ctx.reply_skip = false;
    c->client_ctx.deferred_pushes = &x->pushes;
    compute_step_order(s, c);
    client_schedule_parse(s, &c->client_ctx);
}

bool exec_steps_may_continue(const struct client *c)
{
    for (const struct pending_reply *a = c->exec_steps->exec_reply->next; a != NULL; a = a->next)
        if (a->state != PENDING_REPLY_READY) return false;
    return true;
}

/* Returns whether the reply of the transaction's current step has a large value that is
 * still being read from disk. Disconnects the client if that value is corrupt. */
static bool is_reply_value_loading(struct server *s, struct client *c)
{
    for (const struct pending_reply *a = c->exec_steps->exec_reply->next; a != NULL; a = a->next) {
        if (a->external.block == NULL ||
            external_section_present_bytes(&a->external) == a->external.len)
            continue;
        if (a->external.block->is_source_corrupt)
            client_close_async(s, c, "a stored value is corrupt");
        return true;
    }
    return false;
}

void exec_steps_continue(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;
    const size_t replies_end = x->replies.len + REPLY_BYTES_PER_ITERATION;

    for (uint32_t n = 0; n < STEPS_PER_ITERATION && x->replies.len < replies_end; n++) {
        if (!exec_steps_may_continue(c) || is_reply_value_loading(s, c)) return;
        if (n > 0 && scripts_must_yield(s->scripts)) return;
        if (x->is_step_running) collect_step_replies(s, c);
        const bool has_step = choose_next_step(x);
        if (has_step && c->client_ctx.is_restricted) authorize_step(s, c);
        if (has_step) refuse_write_after_limit(s, x);
        if (!has_step || x->stopped) {
            finish_exec(s, c);
            return;
        }
        start_step(s, c);
    }
}

void exec_steps_free(struct server *s, struct client *c)
{
    struct exec_steps *x = c->exec_steps;

    c->exec_steps = NULL;
    c->client_ctx.deferred_pushes = NULL;
    c->client_ctx.pending_reply_bytes -= x->pushes.counted_bytes;
    client_memory_release_reply(s, &x->pushes);
    buf_free(&x->pushes.bytes);
    buf_free(&x->queue);
    buf_free(&x->args);
    buf_free(&x->replies);
    buf_free(&x->failure);
    buf_free(&x->watches);
    buf_free(&x->watch_databases);
    mem_free(s->mem, x->order.commands, x->order.n * sizeof *x->order.commands);
    mem_free(s->mem, x->order.sorted, x->order.n * sizeof *x->order.sorted);
    mem_free(s->mem, x, sizeof *x);
}
