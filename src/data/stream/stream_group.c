/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XGROUP, and the helpers that read and update consumer groups and
 * consumers. */
#include "data/stream/stream.h"

/* A consumer that polls and gets nothing has its seen time updated at most this often.
 * Otherwise every poll would be a replicated write. */
enum { SEEN_EVERY_MS = 1000 };

static struct stream_key group_key(const struct stream *s)
{
    return (struct stream_key){.part = PART_GROUPS, .group = s->group_name};
}

static struct stream_key consumer_key(const struct stream *s, struct bytes name)
{
    return (struct stream_key){.part = PART_CONSUMERS, .group = s->group_name, .consumer = name};
}

bool stream_group_find(struct stream *s, struct bytes name)
{
    struct element element;

    s->group_name = name;
    const struct stream_key key = group_key(s);
    if (!stream_find(s->tree, &key, &element)) return false;
    s->group = stream_group_decode(element.value);
    return true;
}

bool stream_group_need(struct stream *s, struct bytes name, enum error_code o)
{
    const struct bytes first = o == ERROR_X_NO_GROUP ? name : s->e.key;
    const struct bytes second = o == ERROR_X_NO_GROUP ? s->e.key : name;

    if (stream_group_find(s, name)) return true;
    reply_errorf(s->call->reply, error_row(o)->text, (int)first.len, (const char *)first.at,
                 (int)second.len, (const char *)second.at);
    return false;
}

void stream_group_put(struct stream *s)
{
    const struct stream_key key = group_key(s);

    stream_put(s, &key, stream_group_encode(&s->value, &s->group));
}

int64_t stream_idle_ms(const struct stream *s, int64_t since_ms)
{
    int64_t idle_ms;

    if (since_ms >= s->call->now.ms) return 0;
    return __builtin_sub_overflow(s->call->now.ms, since_ms, &idle_ms) ? INT64_MAX : idle_ms;
}

void stream_consumer_seen(struct stream *s, struct bytes name, bool active)
{
    const struct stream_key key = consumer_key(s, name);
    const int64_t now_ms = s->call->now.ms;
    struct stream_consumer c = {.active_ms = STREAM_UNKNOWN};
    struct element element;

    if (stream_find(s->tree, &key, &element)) {
        c = stream_consumer_decode(element.value);
        if (active ? c.active_ms == now_ms : stream_idle_ms(s, c.seen_ms) < SEEN_EVERY_MS) return;
    }
    c.seen_ms = now_ms;
    if (active) c.active_ms = now_ms;
    stream_put(s, &key, stream_consumer_encode(&s->value, &c));
}

/* ---- XGROUP subcommand key group ... ---- */

struct options {
    bool makes_stream;
    int64_t read;
};

static bool options_read(const struct command_call *call, struct options *o)
{
    const bool creates = call->command->id == COMMAND_XGROUP_CREATE;

    for (uint32_t i = 5; i < call->n_args; i++) {
        if (creates && bytes_equal_nocase(call->args[i], "mkstream")) {
            o->makes_stream = true;
        } else if (stream_is_option(call, i, "entriesread")) {
            if (!eval_arg_i64(call, ++i, &o->read)) return false;
            if (o->read < STREAM_UNKNOWN) return stream_refuse(call, ERROR_X_READ);
        } else {
            return stream_refuse_subcommand(call, "XGROUP");
        }
    }
    return true;
}

static bool position_read(const struct stream *s, struct stream_id *id)
{
    enum { ARGS_MAX = 8 };
    const struct command_call *call = s->call;

    *id = s->head.last;
    if (call->n_args > ARGS_MAX) return stream_refuse_subcommand(call, "XGROUP");
    if (bytes_equal(call->args[4], BYTES_OF("$"))) return true;
    if (call->command->id == COMMAND_XGROUP_SETID && call->args[4].len == 1)
        /* XGROUP SETID also accepts "-" and "+" for the lowest and highest ID. */
        return stream_arg_bound(call, 4, false, id);
    return stream_arg_id(call, 4, id);
}

static void create(struct stream *s, const struct options *o)
{
    struct stream_group group = {.read = o->read};

    if (!position_read(s, &group.last) || !stream_arg_name(s->call, 3)) return;
    if (stream_group_find(s, s->call->args[3])) {
        eval_refuse(s->call, ERROR_BUSYGROUP);
        return;
    }
    s->group = group;
    stream_group_put(s);
    reply_ok(s->call->reply);
}

static void destroy(struct stream *s)
{
    const struct stream_key key = {.part = PART_GROUPS, .group = s->call->args[3]};

    reply_int(s->call->reply, stream_remove(s, &key));
}

static void set_id(struct stream *s, const struct options *o)
{
    if (!position_read(s, &s->group.last)) return;
    s->group.read = o->read;
    stream_group_put(s);
    reply_ok(s->call->reply);
}

static void create_consumer(struct stream *s)
{
    const struct stream_key key = consumer_key(s, s->call->args[4]);
    struct element element;

    if (!stream_arg_name(s->call, 4)) return;
    const bool is_new = !stream_find(s->tree, &key, &element);
    if (is_new) stream_consumer_seen(s, key.consumer, false);
    reply_int(s->call->reply, is_new);
}

static void delete_consumer(struct stream *s)
{
    const struct stream_key key = consumer_key(s, s->call->args[4]);
    const struct stream_key owned = stream_owned_key(s, key.consumer, STREAM_ID_MIN);

    reply_int(s->call->reply, (int64_t)stream_count(s->tree, &owned));
    stream_remove(s, &key);
}

void eval_xgroup(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    struct options o = {.read = STREAM_UNKNOWN};
    struct stream s;

    if (!options_read(call, &o) || !stream_open(&s, call, call->args[2])) return;
    if (!stream_exists(&s) && !o.makes_stream) {
        eval_refuse(call, ERROR_X_NO_STREAM);
    } else if (id == COMMAND_XGROUP_CREATE) {
        create(&s, &o);
    } else if (id == COMMAND_XGROUP_DESTROY) {
        destroy(&s);
    } else if (stream_group_need(&s, call->args[3], ERROR_X_NO_GROUP)) {
        if (id == COMMAND_XGROUP_SETID)
            set_id(&s, &o);
        else if (id == COMMAND_XGROUP_CREATECONSUMER)
            create_consumer(&s);
        else
            delete_consumer(&s);
    }
    stream_close(&s);
}
