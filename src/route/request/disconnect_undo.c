/* SPDX-License-Identifier: Apache-2.0 */
/* Undoes work that was done for a client that disconnected before receiving the reply.
 * Elements that a blocking pop removed are pushed back. An acquired lock is released,
 * because no other client knows the fencing token. A lock with an OWNER is kept until the
 * TTL expires, because the client may reconnect and claim the lock. */
#include "base/mutation.h"
#include "meta/reshard.h"
#include "route/request/request_wait.h"

static struct request *new_undo_request(struct server *s, struct group_id group,
                                        const struct bytes *args, uint32_t n_args)
{
    struct request *r = request_new_command(s, group, (struct forward){0}, args, n_args);
    r->writes = true;
    /* The key may have moved to another shard since the pop or the LOCK ACQUIRE. Version 0 makes
     * the server route the request again. */
    r->routed_meta_version = 0;
    const struct meta_keyspace *successor = meta_keyspace(
        &s->meta, meta_reshard_successor_keyspace(&s->meta, group));
    if (successor != NULL) r->database = meta_keyspace_database(&s->meta, successor);
    return r;
}

/* ---- locks ---- */

static bool has_owner_option(const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 4; i < n_args; i += 2)
        if (bytes_equal_nocase(args[i], "owner")) return true;
    return false;
}

void undo_lock_acquire(struct server *s, struct request *r, struct bytes reply)
{
    if (reply.len < 4 || reply.at[0] != ':' || r->kind != FORWARD_COMMANDS) return;
    const struct decoded_request *d = request_decode(r);
    const struct bytes *args = d->args[0];
    if (d->commands[0]->id != COMMAND_LOCK_ACQUIRE || has_owner_option(args, d->n_args[0])) return;

    /* Strip the ':' and the CRLF from the integer reply. */
    const struct bytes token = {reply.at + 1, reply.len - 3};
    const struct bytes release[] = {args[0], BYTES_OF("RELEASE"), args[2], token};
    request_submit(s, new_undo_request(s, r->group, release, 4));
}

/* ---- elements ---- */

struct restore_target {
    struct server *server;
    struct group_id group;
};

static void on_elements_restored(struct server *s, struct request *r,
                                 const struct forward_reply *reply, enum error_code error)
{
    const struct bytes why = error == ERROR_NONE ? reply->bytes
                                                 : bytes_of_str(error_by_code(error)->text);
    int64_t n;

    if (reply_read_int(why, &n)) return;
    /* Length of the reply's trailing CRLF. */
    const size_t end = error == ERROR_NONE && why.len >= 2 ? 2 : 0;
    server_log(s, LOG_WARNING,
               "popped elements may be lost in shard %u: the client disconnected, and "
               "restoring the elements failed: %.*s",
               r->group.v, (int)(why.len - end), (const char *)why.at);
}

static void submit_restore_command(void *ctx, const struct bytes *args, uint32_t n_args)
{
    const struct restore_target *target = ctx;
    struct request *r = new_undo_request(target->server, target->group, args, n_args);

    r->on_done = on_elements_restored;
    request_submit(target->server, r);
}

void undo_blocking_pop(struct server *s, struct group_id group, struct pop_source from,
                       struct bytes reply)
{
    if (IS_MUTANT(s->config.mutant, waiter_unheard)) return;
    blocking_undo_pop(from, reply, s->mem, submit_restore_command,
                      &(struct restore_target){s, group});
}
