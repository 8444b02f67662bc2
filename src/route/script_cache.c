/* SPDX-License-Identifier: Apache-2.0 */
/* Distributes the scripts that clients name by SHA1 (EVALSHA). Each server caches the
 * scripts that its own clients have sent. Before forwarding the first request that names
 * a script, a server sends the script to the leader on the same connection. */
#include "base/hash.h"
#include "route/request_txn.h"
#include "script/cache.h"

enum {
    SCRIPT_FEATURE = 3, /* First feature level that has MESSAGE_SCRIPT. */
    TOLD_MAX = 64 * 1024,
    ADD = 1, /* Message type: cache the script text that follows. */
    FORGET,  /* Message type: remove all cached scripts. */
};

/* Adds a script to the local cache. A compile error is ignored here, because the leader
 * reports the error. */
static void keep(struct server *s, struct bytes text)
{
    struct buf why = buf_new(s->mem);

    (void)script_cache_add(s->scripts, text, &why);
    buf_free(&why);
}

static struct buf *say(struct server *s, struct server_id to, uint8_t what, size_t *start)
{
    const struct group_id none = {0};
    struct buf *body = s->meta.cluster.feature_level < SCRIPT_FEATURE
                           ? NULL
                           : peer_say(s, to, none, MESSAGE_SCRIPT, start);

    if (body != NULL) buf_put_u8(body, what);
    return body;
}

static void tell(struct server *s, struct server_id to, const struct script *script)
{
    const uint64_t key = hash64_seed(bytes_of_str(script->sha), peer_way(s, to).v);
    size_t start;

    if (hmap_find(&s->route->told, key) != NULL) return;
    struct buf *body = say(s, to, ADD, &start);
    if (body == NULL) return;
    buf_put(body, script->text.at, script->text.len);
    peer_said(s, to, start);
    /* Limit the size of the table of scripts already sent. Clearing the table is safe,
     * because the scripts are then merely sent again. */
    if (s->route->told.count == TOLD_MAX) hmap_free(&s->route->told);
    hmap_put(&s->route->told, key, s);
}

/* Handles one script command of a request that is about to be forwarded to server `to`.
 * For EVALSHA, sends the script's text to `to`. EVAL carries its own text, so the script
 * is only cached on this server, because a later EVALSHA may have to send it to a new
 * leader. */
static void prepare(struct server *s, struct server_id to, const struct command *c,
                    struct bytes script)
{
    if (c->id == COMMAND_EVAL || c->id == COMMAND_EVAL_RO) {
        keep(s, script);
        return;
    }
    const struct script *known = script_cache_find(s->scripts, script);
    if (known != NULL) tell(s, to, known);
}

void script_cache_tell(struct server *s, const struct request *r)
{
    struct forward f;
    struct decoded d;

    const bool ok = forward_decode(buf_bytes(&r->body), &f);
    check(ok);
    /* The first command of a PREPARE is a header (request_txn.h), so skip it. */
    if (f.kind == FORWARD_PREPARE) {
        struct bytes head[TXN_HEAD_ARGS];
        forward_next_command(&f, head);
        f.n_commands--;
    }
    const bool known = decode(s, f, &d);
    for (uint32_t i = 0; known && i < d.n; i++)
        if (command_is_script(d.commands[i]) && !command_is_fcall(d.commands[i]))
            prepare(s, r->target, d.commands[i], d.args[i][1]);
    decoded_free(s, &d);
}

bool script_cache_has_function(const struct server *s, struct bytes name)
{
    struct library_function f;

    return !s->scripts->functions_stale &&
           library_set_find_function(&s->scripts->functions, name, &f);
}

static void forget(struct server *s)
{
    script_cache_clear(s->scripts);
    hmap_free(&s->route->told);
}

void script_cache_command(struct server *s, const struct command *command, const struct bytes *args)
{
    const struct script *last = s->scripts->newest;
    const bool loaded = command->id == COMMAND_SCRIPT_LOAD && last != NULL &&
                        bytes_equal(last->text, args[2]);

    if (command->id == COMMAND_SCRIPT_FLUSH) forget(s);
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        size_t start;
        if (to.v == s->identity.server.v) continue;
        if (loaded) tell(s, to, last);
        if (command->id == COMMAND_SCRIPT_FLUSH && say(s, to, FORGET, &start) != NULL)
            peer_said(s, to, start);
    }
}

static bool script_message(struct server *s, const struct heard *heard)
{
    struct cursor in = cursor_of(heard->body);
    uint8_t what;

    if (!get_u8(&in, &what)) return false;
    if (what == FORGET)
        forget(s);
    else
        keep(s, (struct bytes){in.at, cursor_remaining(&in)});
    return true;
}

void script_cache_begin(struct server *s)
{
    s->route->told = hmap_new(s->mem);
    peers_listen(s, MESSAGE_SCRIPT, script_message);
}
