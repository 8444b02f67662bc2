/* SPDX-License-Identifier: Apache-2.0 */
/* Implements XGROUP, and the helpers that read and update consumer groups and
 * consumers. */
#include "data/stream/stream.h"

#include <stdckdint.h>

#include "data/collection/bulk.h"

/* A consumer that polls and gets nothing has its seen time updated at most this often.
 * Otherwise every poll would be a replicated write. */
enum { SEEN_UPDATE_INTERVAL_MS = 1000 };

static struct stream_key group_key(const struct stream *s)
{
    return (struct stream_key){.part = PART_GROUPS, .group = s->group_name};
}

static struct stream_key consumer_key(const struct stream *s, struct bytes name)
{
    return (struct stream_key){.part = PART_CONSUMERS, .group = s->group_name, .consumer = name};
}

bool stream_select_group(struct stream *s, struct bytes name)
{
    struct tree_element element;

    s->group_name = name;
    const struct stream_key key = group_key(s);
    if (!stream_find_element(s->tree, &key, &element)) return false;
    s->group = stream_group_decode(element.value);
    return true;
}

bool stream_require_group(struct stream *s, struct bytes name, enum error_code error)
{
    const struct bytes first = error == ERROR_X_NO_GROUP ? name : s->e.key;
    const struct bytes second = error == ERROR_X_NO_GROUP ? s->e.key : name;

    if (stream_select_group(s, name)) return true;
    reply_errorf(s->call->reply, error_by_code(error)->text, BYTES_ARGS(first), BYTES_ARGS(second));
    return false;
}

bool stream_group_has_passed(const struct stream *s, const struct stream_group *group,
                             struct stream_id id, const struct tree_element *entry)
{
    struct stream_position p;

    if (!stream_id_less(group->last_delivered_id, id)) return true;
    if (LIKELY(!s->call->is_multi_master) || !stream_position_decode(group->position, &p) ||
        stream_id_less(p.group.last_delivered_id, id))
        return false;
    if (entry->value.at != NULL)
        return stream_position_covers(&p, id, stream_entry_dot(entry->value));
    struct buf large = eval_scratch_buf(s->call);
    elements_read_value(&s->e, entry, &large);
    const bool covers = stream_position_covers(&p, id, stream_entry_dot(buf_bytes(&large)));
    buf_free(&large);
    return covers;
}

void stream_put_group(struct stream *s)
{
    const struct stream_key key = group_key(s);

    stream_put_element(s, &key, stream_group_encode(&s->value, &s->group));
}

int64_t stream_idle_ms(const struct stream *s, int64_t since_ms)
{
    int64_t idle_ms;

    if (since_ms >= s->call->now.ms) return 0;
    return ckd_sub(&idle_ms, s->call->now.ms, since_ms) ? INT64_MAX : idle_ms;
}

void stream_touch_consumer(struct stream *s, struct bytes name, bool active)
{
    const struct stream_key key = consumer_key(s, name);
    const int64_t now_ms = s->call->now.ms;
    struct stream_consumer c = {.active_ms = STREAM_UNKNOWN};
    struct tree_element element;

    if (stream_find_element(s->tree, &key, &element)) {
        c = stream_consumer_decode(element.value);
        if (active ? c.active_ms == now_ms : stream_idle_ms(s, c.seen_ms) < SEEN_UPDATE_INTERVAL_MS)
            return;
    }
    c.seen_ms = now_ms;
    if (active) c.active_ms = now_ms;
    stream_put_element(s, &key, stream_consumer_encode(&s->value, &c));
}

/* ---- XGROUP subcommand key group ... ---- */

struct xgroup_options {
    bool mkstream;
    int64_t entries_read;
};

static bool parse_xgroup_options(const struct command_call *call, struct xgroup_options *o)
{
    const bool creates = call->command->id == COMMAND_XGROUP_CREATE;

    for (uint32_t i = 5; i < call->n_args; i++) {
        if (creates && bytes_equal_nocase(call->args[i], "mkstream")) {
            o->mkstream = true;
        } else if (stream_is_option(call, i, "entriesread")) {
            if (!eval_parse_int_arg(call, ++i, &o->entries_read)) return false;
            if (o->entries_read < STREAM_UNKNOWN) return eval_fail(call, ERROR_X_READ);
        } else {
            return stream_reply_subcommand_error(call, "XGROUP");
        }
    }
    return true;
}

static bool parse_group_last_id(const struct stream *s, struct stream_id *id)
{
    enum { ARGS_MAX = 8 };
    const struct command_call *call = s->call;

    *id = s->head.last_id;
    if (call->n_args > ARGS_MAX) return stream_reply_subcommand_error(call, "XGROUP");
    if (bytes_equal(call->args[4], BYTES_OF("$"))) return true;
    if (call->command->id == COMMAND_XGROUP_SETID && call->args[4].len == 1)
        /* XGROUP SETID also accepts "-" and "+" for the lowest and highest ID. */
        return stream_parse_range_arg(call, 4, false, id);
    return stream_parse_id_arg(call, 4, id);
}

static void xgroup_create(struct stream *s, const struct xgroup_options *o)
{
    struct stream_group group = {.entries_read = o->entries_read};

    if (!parse_group_last_id(s, &group.last_delivered_id) || !stream_check_name_arg(s->call, 3))
        return;
    if (stream_select_group(s, s->call->args[3])) {
        eval_reply_error(s->call, ERROR_BUSYGROUP);
        return;
    }
    s->group = group;
    stream_put_group(s);
    reply_ok(s->call->reply);
}

/* MODE multi logs the removal of each pending entry and consumer. Returns whether the elements in
 * `scope` fit into one log entry. If not, replies with an error. */
static bool check_scope_removal(const struct stream *s, const struct stream_key *scope,
                                uint64_t n_others)
{
    enum { ID_BYTES_MAX = 20 };

    if (!s->call->is_multi_master) return true;
    const uint64_t n = stream_count_in_scope(s->tree, scope) + n_others;
    const struct bulk_size size = {
        n, n * (scope->group.len + ID_BYTES_MAX) + n_others * STREAM_NAME_MAX, true};
    return eval_require_ok(s->call, bulk_check_limits(s->call, s->e.key, size));
}

static void xgroup_destroy(struct stream *s)
{
    const struct stream_key key = {.part = PART_GROUPS, .group = s->call->args[3]};
    const struct stream_key pending = {.part = PART_PENDING, .group = key.group};
    const struct stream_key consumers = {.part = PART_CONSUMERS, .group = key.group};

    if (check_scope_removal(s, &pending, stream_count_in_scope(s->tree, &consumers)))
        reply_int(s->call->reply, stream_remove_element(s, &key));
}

static void xgroup_set_id(struct stream *s, const struct xgroup_options *o)
{
    if (!parse_group_last_id(s, &s->group.last_delivered_id)) return;
    s->group.entries_read = o->entries_read;
    stream_put_group(s);
    reply_ok(s->call->reply);
}

static void xgroup_create_consumer(struct stream *s)
{
    const struct stream_key key = consumer_key(s, s->call->args[4]);
    struct tree_element element;

    if (!stream_check_name_arg(s->call, 4)) return;
    const bool is_new = !stream_find_element(s->tree, &key, &element);
    if (is_new) stream_touch_consumer(s, key.consumer, false);
    reply_int(s->call->reply, is_new);
}

static void xgroup_delete_consumer(struct stream *s)
{
    const struct stream_key key = consumer_key(s, s->call->args[4]);
    const struct stream_key owned = stream_consumer_pending_key(s, key.consumer, STREAM_ID_MIN);

    if (!check_scope_removal(s, &owned, 0)) return;
    reply_int(s->call->reply, (int64_t)stream_count_in_scope(s->tree, &owned));
    stream_remove_element(s, &key);
}

void eval_xgroup(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    struct xgroup_options o = {.entries_read = STREAM_UNKNOWN};
    struct stream s;

    if (!parse_xgroup_options(call, &o) || !stream_open(&s, call, call->args[2])) return;
    if (!stream_exists(&s) && !o.mkstream) {
        eval_reply_error(call, ERROR_X_NO_STREAM);
    } else if (id == COMMAND_XGROUP_CREATE) {
        xgroup_create(&s, &o);
    } else if (id == COMMAND_XGROUP_DESTROY) {
        xgroup_destroy(&s);
    } else if (stream_require_group(&s, call->args[3], ERROR_X_NO_GROUP)) {
        if (id == COMMAND_XGROUP_SETID)
            xgroup_set_id(&s, &o);
        else if (id == COMMAND_XGROUP_CREATECONSUMER)
            xgroup_create_consumer(&s);
        else
            xgroup_delete_consumer(&s);
    }
    stream_close(&s);
}
