/* SPDX-License-Identifier: Apache-2.0 */
/* Distributes the scripts that clients name by SHA1 (EVALSHA). Each server caches the
 * scripts that its own clients have sent. Before forwarding the first request that names
 * a script, a server sends the script to the leader on the same connection. */
#include "base/hash.h"
#include "route/request/request_body.h"
#include "script/cache.h"

enum {
    SCRIPT_FEATURE = 3, /* First feature level that has MESSAGE_SCRIPT. */
    SENT_SCRIPTS_MAX = 64 * 1024,
    SCRIPT_MESSAGE_ADD = 1, /* Cache the script text that follows. */
    SCRIPT_MESSAGE_FLUSH,   /* Remove all cached scripts. */
};

/* Adds a script to the local cache. A compile error is ignored here, because the leader
 * reports the error. */
static void cache_script(struct server *s, struct bytes text)
{
    struct buf why = buf_new(s->mem);

    (void)script_cache_add(s->scripts, text, &why);
    buf_free(&why);
}

static struct buf *begin_script_message(struct server *s, struct server_id to, uint8_t type)
{
    const struct group_id none = {0};
    struct buf *body = s->meta.cluster.feature_level < SCRIPT_FEATURE
                           ? NULL
                           : peer_message_begin(s, to, none, MESSAGE_SCRIPT);

    if (body != NULL) buf_put_u8(body, type);
    return body;
}

static void send_script_once(struct server *s, struct server_id to, const struct script *script)
{
    const uint64_t key = hash64_seed(bytes_of_str(script->sha), peer_send_conn_id(s, to).v);

    if (hmap_find(&s->route->sent_scripts, key) != NULL) return;
    struct buf *body = begin_script_message(s, to, SCRIPT_MESSAGE_ADD);
    if (body == NULL) return;
    buf_put(body, script->text.at, script->text.len);
    peer_message_end(s, to);
    /* Limit the size of the table of scripts already sent. Clearing the table is safe,
     * because the scripts are then merely sent again. */
    if (s->route->sent_scripts.count == SENT_SCRIPTS_MAX) hmap_free(&s->route->sent_scripts);
    hmap_put(&s->route->sent_scripts, key, s);
}

/* Handles one script command of a request that is about to be forwarded to server `to`.
 * For EVALSHA, sends the script's text to `to`. EVAL carries its own text, so the script
 * is only cached on this server, because a later EVALSHA may have to send it to a new
 * leader. */
static void send_or_cache_script(struct server *s, struct server_id to, const struct command *c,
                                 struct bytes script)
{
    if (c->id == COMMAND_EVAL || c->id == COMMAND_EVAL_RO) {
        cache_script(s, script);
        return;
    }
    const struct script *cached = script_cache_find(s->scripts, script);
    if (cached != NULL) send_script_once(s, to, cached);
}

void script_cache_send_for_request(struct server *s, struct request *r)
{
    const struct decoded_request *d = request_decode(r);

    for (uint32_t i = 0; (d->command_flags & CF_SCRIPT) != 0 && i < d->n_commands; i++)
        if (command_is_script(d->commands[i]) && !command_is_fcall(d->commands[i]))
            send_or_cache_script(s, r->destination.server, d->commands[i], d->args[i][1]);
}

bool script_cache_has_function(const struct server *s, struct bytes name)
{
    struct library_function f;

    return !s->scripts->functions_stale &&
           library_set_find_function(&s->scripts->functions, name, &f);
}

static void flush_script_cache(struct server *s)
{
    script_cache_clear(s->scripts);
    hmap_free(&s->route->sent_scripts);
}

void script_cache_broadcast_command(struct server *s, const struct command *command,
                                    const struct bytes *args)
{
    struct dlist_link *link = s->scripts->by_use.last;
    const struct script *last = link != NULL ? CONTAINER_OF(link, struct script, link) : NULL;
    const bool loaded = command->id == COMMAND_SCRIPT_LOAD && last != NULL &&
                        bytes_equal(last->text, args[2]);

    if (command->id == COMMAND_SCRIPT_FLUSH) flush_script_cache(s);
    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id to = s->meta.servers[i]->id;
        if (to.v == s->identity.server.v) continue;
        if (loaded) send_script_once(s, to, last);
        if (command->id == COMMAND_SCRIPT_FLUSH &&
            begin_script_message(s, to, SCRIPT_MESSAGE_FLUSH) != NULL)
            peer_message_end(s, to);
    }
}

static bool on_script_message(struct server *s, const struct peer_message *message)
{
    struct cursor in = cursor_of(message->body);
    uint8_t type;

    if (!get_u8(&in, &type)) return false;
    if (type == SCRIPT_MESSAGE_FLUSH)
        flush_script_cache(s);
    else
        cache_script(s, (struct bytes){in.at, cursor_remaining(&in)});
    return true;
}

void script_cache_init(struct server *s)
{
    s->route->sent_scripts = hmap_new(s->mem);
    peers_register_handler(s, MESSAGE_SCRIPT, on_script_message);
}
