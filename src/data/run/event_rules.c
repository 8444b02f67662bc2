/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes the effects of a command per key, and turns the summaries into keyspace
 * events by the rules that event.def names. */
#include "data/event.h"

#include "data/collection/commands/hash_ex.h"
#include "data/collection/elements.h"
#include "data/string/msetex.h"

/* A summary of a command's consecutive effects (logged state changes) on one key. The
 * key's keyspace events are derived from this summary. */
struct key_change {
    /* Offset and length of the key's name in the buffer `keys` of struct event_collector. */
    size_t key_at, key_len;
    bool is_new;     /* The command created the key. */
    bool is_deleted; /* The command's last effect on the key deleted the key. */
    bool has_expiry; /* The command's last effect on the key carried an expiry time. */
    /* The command's last effect on the key removed an element or the whole key. */
    bool has_shrunk;
    /* `is_trimmed`: stream entries were trimmed. `has_new_consumer`: a stream consumer was
     * created. */
    bool is_trimmed, has_new_consumer;
    bool has_deleted_entry; /* A single stream entry was deleted. */
    bool is_source;         /* The key is the command's first argument. */
    /* MSET, MSETNX or MSETEX has set the key. If the command sets the same key again, that write
     * gets its own struct key_change and so its own event. */
    bool is_final;
};

struct event_spec {
    enum event_flag class;
    const char *name;
    void (*emit_events)(struct event_collector *collector, const struct event_spec *row,
                        const struct key_change *c);
};

/* ---- Collecting changes ---- */

static size_t count_changes(const struct event_collector *collector)
{
    return collector->changes.len / sizeof(struct key_change);
}

static struct key_change *change_at(const struct event_collector *collector, size_t i)
{
    return (struct key_change *)(void *)collector->changes.at + i;
}

static struct bytes changed_key_name(const struct event_collector *collector,
                                     const struct key_change *c)
{
    if (c->key_len == 0) return BYTES_OF("");
    return (struct bytes){collector->keys.at + c->key_at, c->key_len};
}

/* Returns the summary of this command's changes to `key`, creating the summary if needed.
 * The key's name is copied, because logging a large value without a copy overwrites the
 * arguments that precede the value in the request buffer. */
static struct key_change *find_or_add_change(struct event_collector *collector, struct bytes key,
                                             bool is_new)
{
    const size_t n = count_changes(collector);

    /* A command on two keys may write to them alternately, so look for this key in the
     * last two summaries, and not only in the last. */
    for (size_t back = 1; back <= 2 && back <= n; back++) {
        struct key_change *c = change_at(collector, n - back);
        if (!c->is_final && bytes_equal(changed_key_name(collector, c), key)) return c;
    }
    const struct key_change c = {.key_at = collector->keys.len,
                                 .key_len = key.len,
                                 .is_new = is_new,
                                 .is_source = bytes_equal(key, collector->call->args[1])};
    buf_put(&collector->keys, key.at, key.len);
    buf_put(&collector->changes, &c, sizeof c);
    return change_at(collector, n);
}

/* `c` summarizes the command's changes to one key. If the command changed exactly two
 * keys, returns the summary for the other key. Otherwise returns NULL. */
static const struct key_change *change_of_other_key(const struct event_collector *collector,
                                                    const struct key_change *c)
{
    return count_changes(collector) == 2 ? change_at(collector, c == change_at(collector, 0))
                                         : NULL;
}

/* Returns whether the effect creates a consumer in a stream's consumer group. An effect
 * that updates an existing consumer looks the same, so this function checks whether the
 * stream already has the consumer. */
static bool creates_stream_consumer(const struct command_call *call, const struct effect *e)
{
    struct elements stream;
    struct tree_element element;

    if (e->type != ITEM_STREAM || e->field.len == 0 || e->field.at[0] != PART_CONSUMERS)
        return false;
    if (!elements_open(&stream, call, e->key, ITEM_STREAM)) return false;
    const bool known = tree_find(&stream.c.tree, e->field, &element);
    elements_close(&stream);
    return !known;
}

void event_record_effect(struct event_collector *collector, const struct effect *e)
{
    if (e->is_field_expiry) {
        event_append(collector, EVENT_HASH, "hexpired", e->key);
        if (e->kind == EFFECT_DELETE) event_append(collector, EVENT_GENERIC, "del", e->key);
        return;
    }
    if ((e->flags & EFFECT_EXPIRED) != 0) {
        event_append(collector, EVENT_EXPIRED, "expired", e->key);
        return;
    }
    if (e->kind == EFFECT_DELETE && (e->flags & EFFECT_EVICTED) != 0) {
        event_append(collector, EVENT_EVICTED, "evicted", e->key);
        return;
    }
    if (collector->call == NULL || (e->flags & EFFECT_SYSTEM) != 0) return;
    struct key_change *c = find_or_add_change(collector, e->key, (e->flags & EFFECT_CREATED) != 0);
    const enum command_id id = collector->call->command->id;

    c->is_deleted = e->kind == EFFECT_DELETE;
    c->has_expiry = e->expires_at_ms != 0;
    c->has_shrunk = c->is_deleted || e->kind == EFFECT_REMOVE;
    c->is_trimmed |= e->kind == EFFECT_REMOVE_RANGE;
    if (id == COMMAND_XREADGROUP || id == COMMAND_XCLAIM || id == COMMAND_XAUTOCLAIM)
        c->has_new_consumer |= creates_stream_consumer(collector->call, e);
    if (id == COMMAND_XDELEX || id == COMMAND_XACKDEL)
        c->has_deleted_entry |= e->field.len > 0 && e->field.at[0] == PART_ENTRIES;
    c->is_final = e->kind == EFFECT_PUT &&
                  (id == COMMAND_MSET || id == COMMAND_MSETNX || id == COMMAND_MSETEX);
    if (e->kind == EFFECT_RENAME) find_or_add_change(collector, e->value, true)->is_deleted = false;
}

/* ---- Rules named in event.def ---- */

/* Records the event `name`, preceded by "new" if the key was created and followed by
 * "del" if the key was deleted. */
static void emit_with_new_and_del(struct event_collector *collector, enum event_flag class,
                                  const char *name, const struct key_change *c)
{
    if (c->is_new) event_append(collector, EVENT_NEW, "new", changed_key_name(collector, c));
    event_append(collector, class, name, changed_key_name(collector, c));
    if (c->is_deleted)
        event_append(collector, EVENT_GENERIC, "del", changed_key_name(collector, c));
}

/* Produces the keyspace events of a command that modifies a value in place. If the command removed
 * the last element, the key is deleted, and a "del" event follows. */
static void events_for_edit(struct event_collector *collector, const struct event_spec *row,
                            const struct key_change *c)
{
    emit_with_new_and_del(collector, row->class, row->name, c);
}

/* Produces the keyspace events of a command that overwrites a key with its result, such
 * as SINTERSTORE. An empty result deletes the key and produces only "del". */
static void events_for_store(struct event_collector *collector, const struct event_spec *row,
                             const struct key_change *c)
{
    if (c->is_deleted)
        event_append(collector, EVENT_GENERIC, "del", changed_key_name(collector, c));
    else
        events_for_edit(collector, row, c);
}

/* Produces the keyspace events of a command that replaces a key. Works like events_for_store(), but
 * produces the event "new" even if the key existed before. */
static void events_for_replace(struct event_collector *collector, const struct event_spec *row,
                               const struct key_change *c)
{
    struct key_change as_new = *c;

    as_new.is_new = true;
    events_for_store(collector, row, &as_new);
}

static void events_for_expire(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    const char *name = c->has_expiry ? row->name : "persist";

    event_append(collector, row->class, c->is_deleted ? "del" : name,
                 changed_key_name(collector, c));
}

/* Produces the keyspace events of HEXPIRE and its variants. An expiry time in the past
 * deletes the fields, and the event is then "hdel". */
static void events_for_hexpire(struct event_collector *collector, const struct event_spec *row,
                               const struct key_change *c)
{
    emit_with_new_and_del(collector, row->class, c->has_shrunk ? "hdel" : row->name, c);
}

/* HGETEX publishes the event of HPERSIST or of HEXPIRE. */
static void events_for_hgetex(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    if (hash_ex_ttl_option(collector->call) == FIELD_TTL_PERSIST)
        emit_with_new_and_del(collector, row->class, "hpersist", c);
    else
        events_for_hexpire(collector, row, c);
}

/* HSETEX publishes the events of HSET, followed by those of HEXPIRE if it sets a TTL. */
static void events_for_hsetex(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    struct key_change set = *c, expired = *c;

    set.is_deleted = expired.is_new = false;
    emit_with_new_and_del(collector, row->class, "hset", &set);
    if (hash_ex_ttl_option(collector->call) == FIELD_TTL_SET)
        events_for_hexpire(collector, row, &expired);
}

static void events_for_set(struct event_collector *collector, const struct event_spec *row,
                           const struct key_change *c)
{
    const struct command_call *call = collector->call;
    bool expires = c->has_expiry;

    for (uint32_t i = 3; call->command->id == COMMAND_SET && i < call->n_args; i++) {
        if (bytes_equal_nocase(call->args[i], "keepttl")) expires = false;
        if (set_option_is_comparison(call->args[i])) i++;
    }
    events_for_store(collector, row, c);
    if (expires) event_append(collector, EVENT_GENERIC, "expire", changed_key_name(collector, c));
}

static void events_for_msetex(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    const struct command_call *call = collector->call;
    struct msetex_args a;

    events_for_store(collector, row, c);
    if (msetex_parse(call->args, call->n_args, call->now, &a) == ERROR_NONE && a.expires_at_ms != 0)
        event_append(collector, EVENT_GENERIC, "expire", changed_key_name(collector, c));
}

static void events_for_rename(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    const struct key_change *target = change_of_other_key(collector, c);

    if (!c->is_source || target == NULL) return;
    event_append(collector, EVENT_NEW, "new", changed_key_name(collector, target));
    event_append(collector, row->class, "rename_from", changed_key_name(collector, c));
    event_append(collector, row->class, row->name, changed_key_name(collector, target));
}

/* Produces the events for one shard's half of a cross-shard command such as RENAME or
 * MOVE. The target's shard executes the command as a RESTORE, and the source's shard as a
 * DEL. */
static void events_for_cross_shard_move(struct event_collector *collector,
                                        const struct event_spec *row, const struct key_change *c)
{
    const bool moves = row->emit_events == events_for_cross_shard_move;

    if (c->is_deleted && (moves || row->emit_events == events_for_rename))
        event_append(collector, row->class, moves ? "move_from" : "rename_from",
                     changed_key_name(collector, c));
    else if (row->class == EVENT_GENERIC)
        events_for_replace(collector, row, c);
    else
        events_for_store(collector, row, c);
}

/* Produces the keyspace event of ZADD, which is "zincr" if the call has the INCR option.
 * To find INCR, it is enough to skip the two-letter options after the key, because all
 * options precede the score and member. */
static void events_for_zadd(struct event_collector *collector, const struct event_spec *row,
                            const struct key_change *c)
{
    const struct bytes *word = collector->call->args + 2;

    while (word->len == 2 && word->at[0] > '9') /* Skip NX, XX, GT, LT and CH. */
        word++;
    emit_with_new_and_del(collector, row->class,
                          bytes_equal_nocase(*word, "incr") ? "zincr" : row->name, c);
}

/* Produces the keyspace event of LMPOP, ZMPOP and their blocking forms. The event's name
 * depends on which end was popped. That argument comes last, or just before "COUNT
 * count". */
static void events_for_mpop(struct event_collector *collector, const struct event_spec *row,
                            const struct key_change *c)
{
    const struct bytes *side = collector->call->args + collector->call->n_args - 1;
    const char *name = row->name;

    if (side->at[0] <= '9') side -= 2;
    if (bytes_equal_nocase(*side, "right")) name = "rpop";
    if (bytes_equal_nocase(*side, "max")) name = "zpopmax";
    emit_with_new_and_del(collector, row->class, name, c);
}

static void events_for_smove(struct event_collector *collector, const struct event_spec *row,
                             const struct key_change *c)
{
    const struct key_change *target = change_of_other_key(collector, c);

    if (!c->is_source) return;
    emit_with_new_and_del(collector, row->class, "srem", c);
    if (target != NULL) events_for_edit(collector, row, target);
}

/* Produces the push and pop keyspace events of LMOVE, RPOPLPUSH and their blocking forms,
 * which take "source destination [<LEFT | RIGHT> <LEFT | RIGHT>]". Source and destination
 * may be the same list. */
static void events_for_lmove(struct event_collector *collector, const struct event_spec *row,
                             const struct key_change *c)
{
    const struct command_call *call = collector->call;
    const struct key_change *target = change_of_other_key(collector, c);
    const bool has_sides = call->n_args >= 5;
    const bool from_left = has_sides && bytes_equal_nocase(call->args[3], "left");
    const bool to_right = has_sides && bytes_equal_nocase(call->args[4], "right");

    if (!c->is_source) return;
    emit_with_new_and_del(collector, row->class, to_right ? "rpush" : row->name,
                          target != NULL ? target : c);
    emit_with_new_and_del(collector, row->class, from_left ? "lpop" : "rpop", c);
}

static void events_for_xadd(struct event_collector *collector, const struct event_spec *row,
                            const struct key_change *c)
{
    events_for_edit(collector, row, c);
    if (c->is_trimmed) event_append(collector, row->class, "xtrim", changed_key_name(collector, c));
}

/* XDELEX and XACKDEL have no event if they only remove pending entries. */
static void events_for_xdelex(struct event_collector *collector, const struct event_spec *row,
                              const struct key_change *c)
{
    if (c->has_deleted_entry) events_for_edit(collector, row, c);
}

static void events_for_stream_delivery(struct event_collector *collector,
                                       const struct event_spec *row, const struct key_change *c)
{
    if (c->has_new_consumer) events_for_edit(collector, row, c);
}

/* A JSON command has no "del" event, even if it deletes the key. */
static void events_for_document(struct event_collector *collector, const struct event_spec *row,
                                const struct key_change *c)
{
    struct key_change as_kept = *c;

    as_kept.is_deleted = false;
    events_for_edit(collector, row, &as_kept);
}

/* ---- Running a command ---- */

static const struct event_spec event_specs[COMMAND_END] = {
#define EVENT(id, class, name, rule) [COMMAND_##id] = {EVENT_##class, name, rule},
#include "data/event.def"
#undef EVENT
};

/* Returns whether the command produces an event although it emitted no effect. Redis does
 * that when LTRIM, APPEND or PFMERGE succeeds on an existing key. */
static bool has_event_without_effect(const struct command_call *call, size_t reply_at)
{
    const enum command_id id = call->command->id;
    struct item item;

    return (id == COMMAND_LTRIM || id == COMMAND_APPEND || id == COMMAND_PFMERGE) &&
           call->reply->out->at[reply_at] != '-' &&
           call->view->find(call->view->ctx, call->args[1], &item);
}

void event_begin_command(struct event_collector *collector)
{
    const struct command *container;
    struct bytes name;

    collector->origin = get_blob(&collector->origins, &name) ? command_find(&name, 1, &container)
                                                             : NULL;
}

static void emit_events_for_change(struct event_collector *collector, const struct key_change *c)
{
    const enum command_id id = collector->call->command->id;
    const struct event_spec *origin =
        &event_specs[collector->origin != NULL ? collector->origin->id : COMMAND_NONE];

    if (origin->emit_events != NULL && (id == COMMAND_RESTORE || id == COMMAND_DEL))
        events_for_cross_shard_move(collector, origin, c);
    else
        event_specs[id].emit_events(collector, &event_specs[id], c);
}

void event_run_command(const struct command_call *call)
{
    struct event_collector *collector = call->events;
    const struct event_spec *row = &event_specs[call->command->id];
    const size_t reply_at = call->reply->out->len;

    if (row->emit_events == NULL || collector->call != NULL) {
        call->command->eval(call);
        return;
    }
    collector->call = call;
    collector->changes.len = collector->keys.len = 0;
    call->command->eval(call);
    if (count_changes(collector) == 0 && has_event_without_effect(call, reply_at))
        (void)find_or_add_change(collector, call->args[1], false);
    for (size_t i = 0; i < count_changes(collector); i++)
        emit_events_for_change(collector, change_at(collector, i));
    collector->call = NULL;
}

void event_abandon_command(const struct command_call *call)
{
    if (call->events->call == call) call->events->call = NULL;
    call->events->out.len = 0;
}
