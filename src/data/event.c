/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes the effects of a command per key, and turns the summaries into keyspace
 * events by the rules that event.def names. */
#include "data/event.h"

#include <string.h>

#include "data/collection/elements.h"
#include "data/collection/hash_ex.h"
#include "data/stream/stream_tree.h"

/* A summary of a command's consecutive effects (logged state changes) on one key. The
 * key's keyspace events are derived from this summary. */
struct change {
    /* Offset and length of the key's name in the buffer `keys` of struct events. */
    size_t key_at, key_len;
    bool is_new;       /* The command created the key. */
    bool is_gone;      /* The command's last effect on the key deleted the key. */
    bool has_deadline; /* The command's last effect on the key carried an expiry time. */
    /* The command's last effect on the key removed an element or the whole key. */
    bool has_shrunk;
    /* `is_cut`: stream entries were trimmed. `has_new_consumer`: a stream consumer was
     * created. */
    bool is_cut, has_new_consumer;
    bool is_source; /* The key is the command's first argument. */
    /* MSET or MSETNX has set the key. If the command sets the same key again, that write
     * gets its own struct change and so its own event. */
    bool is_whole;
};

struct row {
    enum event_flag class;
    const char *name;
    void (*rule)(struct events *all, const struct row *row, const struct change *c);
};

/* ---- The notify-keyspace-events setting ---- */

bool event_flags_read(struct bytes letters, uint64_t *flags)
{
    static const char known[] = EVENT_LETTERS;
    uint64_t sum = 0;

    for (size_t i = 0; i < letters.len; i++) {
        const char *at = memchr(known, letters.at[i], sizeof known - 1);
        if (at == NULL && letters.at[i] != 'A') return false;
        sum |= at == NULL ? EVENT_ALL : UINT64_C(1) << (at - known);
    }
    *flags = sum;
    return true;
}

void event_flags_text(uint64_t flags, char out[sizeof EVENT_LETTERS])
{
    if ((flags & EVENT_ALL) == EVENT_ALL) {
        *out++ = 'A';
        flags -= EVENT_ALL;
    }
    for (size_t i = 0; i < sizeof EVENT_LETTERS - 1; i++)
        if ((flags >> i & 1) != 0) *out++ = EVENT_LETTERS[i];
    *out = 0;
}

/* ---- Collecting changes ---- */

struct events events_new(struct mem *mem)
{
    return (struct events){.out = buf_new(mem), .changes = buf_new(mem), .keys = buf_new(mem)};
}

void events_free(struct events *all)
{
    buf_free(&all->out);
    buf_free(&all->changes);
    buf_free(&all->keys);
}

static size_t n_changes(const struct events *all)
{
    return all->changes.len / sizeof(struct change);
}

static struct change *change_at(const struct events *all, size_t i)
{
    return (struct change *)(void *)all->changes.at + i;
}

static struct bytes key_of(const struct events *all, const struct change *c)
{
    if (c->key_len == 0) return BYTES_OF("");
    return (struct bytes){all->keys.at + c->key_at, c->key_len};
}

/* Returns the summary of this command's changes to `key`, creating the summary if needed.
 * The key's name is copied, because logging a large value without a copy overwrites the
 * arguments that precede the value in the request buffer. */
static struct change *change_of(struct events *all, struct bytes key, bool is_new)
{
    const size_t n = n_changes(all);

    /* A command on two keys may write to them alternately, so look for this key in the
     * last two summaries, and not only in the last. */
    for (size_t back = 1; back <= 2 && back <= n; back++) {
        struct change *c = change_at(all, n - back);
        if (!c->is_whole && bytes_equal(key_of(all, c), key)) return c;
    }
    const struct change c = {.key_at = all->keys.len,
                             .key_len = key.len,
                             .is_new = is_new,
                             .is_source = bytes_equal(key, all->call->args[1])};
    buf_put(&all->keys, key.at, key.len);
    buf_put(&all->changes, &c, sizeof c);
    return change_at(all, n);
}

/* `c` summarizes the command's changes to one key. If the command changed exactly two
 * keys, returns the summary for the other key. Otherwise returns NULL. */
static const struct change *other_change(const struct events *all, const struct change *c)
{
    return n_changes(all) == 2 ? change_at(all, c == change_at(all, 0)) : NULL;
}

static void put(struct events *all, enum event_flag class, const char *name, struct bytes key)
{
    if ((all->flags & class) == 0) return;
    buf_put_blob(&all->out, bytes_of_str(name));
    buf_put_blob(&all->out, key);
}

/* Returns whether the effect creates a consumer in a stream's consumer group. An effect
 * that updates an existing consumer looks the same, so this function checks whether the
 * stream already has the consumer. */
static bool makes_consumer(const struct command_call *call, const struct effect *e)
{
    struct elements stream;
    struct element element;

    if (e->type != ITEM_STREAM || e->field.len == 0 || e->field.at[0] != PART_CONSUMERS)
        return false;
    if (!elements_open(&stream, call, e->key, ITEM_STREAM)) return false;
    const bool known = tree_find(&stream.c.tree, e->field, &element);
    elements_close(&stream);
    return !known;
}

void event_effect(struct events *all, const struct effect *e)
{
    if (e->by_fields) {
        put(all, EVENT_HASH, "hexpired", e->key);
        if (e->kind == EFFECT_CLEAR) put(all, EVENT_GENERIC, "del", e->key);
        return;
    }
    if ((e->flags & EFFECT_EXPIRED) != 0) {
        put(all, EVENT_EXPIRED, "expired", e->key);
        return;
    }
    if (e->kind == EFFECT_CLEAR && (e->flags & EFFECT_EVICTED) != 0) {
        put(all, EVENT_EVICTED, "evicted", e->key);
        return;
    }
    if (all->call == NULL || (e->flags & EFFECT_SYSTEM) != 0) return;
    struct change *c = change_of(all, e->key, (e->flags & EFFECT_CREATED) != 0);
    const enum command_id id = all->call->command->id;

    c->is_gone = e->kind == EFFECT_CLEAR;
    c->has_deadline = e->deadline_ms != 0;
    c->has_shrunk = c->is_gone || e->kind == EFFECT_REMOVE;
    c->is_cut |= e->kind == EFFECT_CUT;
    if (id == COMMAND_XREADGROUP || id == COMMAND_XCLAIM || id == COMMAND_XAUTOCLAIM)
        c->has_new_consumer |= makes_consumer(all->call, e);
    c->is_whole = e->kind == EFFECT_PUT && (id == COMMAND_MSET || id == COMMAND_MSETNX);
    if (e->kind == EFFECT_RENAME) change_of(all, e->value, true)->is_gone = false;
}

void event_miss(const struct command_call *call, struct bytes key)
{
    const struct command *origin = call->events->origin;

    if (((origin != NULL ? origin : call->command)->flags & CF_WRITE) == 0)
        put(call->events, EVENT_MISS, "keymiss", key);
}

/* ---- Rules named in event.def ---- */

/* Records the event `name`, preceded by "new" if the key was created and followed by
 * "del" if the key was deleted. */
static void tell(struct events *all, enum event_flag class, const char *name,
                 const struct change *c)
{
    if (c->is_new) put(all, EVENT_NEW, "new", key_of(all, c));
    put(all, class, name, key_of(all, c));
    if (c->is_gone) put(all, EVENT_GENERIC, "del", key_of(all, c));
}

/* Produces the keyspace events of a command that modifies a value in place. If the
 * command removed the last element, the key is gone, and a "del" event follows. */
static void edited(struct events *all, const struct row *row, const struct change *c)
{
    tell(all, row->class, row->name, c);
}

/* Produces the keyspace events of a command that overwrites a key with its result, such
 * as SINTERSTORE. An empty result deletes the key and produces only "del". */
static void stored(struct events *all, const struct row *row, const struct change *c)
{
    if (c->is_gone)
        put(all, EVENT_GENERIC, "del", key_of(all, c));
    else
        edited(all, row, c);
}

/* Produces the keyspace events of a command that replaces a key. Works like stored(), but
 * produces the event "new" even if the key existed before. */
static void replaced(struct events *all, const struct row *row, const struct change *c)
{
    struct change anew = *c;

    anew.is_new = true;
    stored(all, row, &anew);
}

static void timed(struct events *all, const struct row *row, const struct change *c)
{
    const char *name = c->has_deadline ? row->name : "persist";

    put(all, row->class, c->is_gone ? "del" : name, key_of(all, c));
}

/* Produces the keyspace events of HEXPIRE and its variants. An expiry time in the past
 * deletes the fields, and the event is then "hdel". */
static void fields_timed(struct events *all, const struct row *row, const struct change *c)
{
    tell(all, row->class, c->has_shrunk ? "hdel" : row->name, c);
}

/* HGETEX publishes the event of HPERSIST or of HEXPIRE. */
static void fields_read(struct events *all, const struct row *row, const struct change *c)
{
    if (hash_ex_ttl_option(all->call) == FIELD_TTL_PERSIST)
        tell(all, row->class, "hpersist", c);
    else
        fields_timed(all, row, c);
}

/* HSETEX publishes the events of HSET, followed by those of HEXPIRE if it sets a TTL. */
static void fields_set(struct events *all, const struct row *row, const struct change *c)
{
    struct change set = *c, expired = *c;

    set.is_gone = expired.is_new = false;
    tell(all, row->class, "hset", &set);
    if (hash_ex_ttl_option(all->call) == FIELD_TTL_SET) fields_timed(all, row, &expired);
}

static void assigned(struct events *all, const struct row *row, const struct change *c)
{
    const struct command_call *call = all->call;
    bool expires = c->has_deadline;

    for (uint32_t i = 3; call->command->id == COMMAND_SET && i < call->n_args; i++)
        if (bytes_equal_nocase(call->args[i], "keepttl")) expires = false;
    stored(all, row, c);
    if (expires) put(all, EVENT_GENERIC, "expire", key_of(all, c));
}

static void renamed(struct events *all, const struct row *row, const struct change *c)
{
    const struct change *target = other_change(all, c);

    if (!c->is_source || target == NULL) return;
    put(all, EVENT_NEW, "new", key_of(all, target));
    put(all, row->class, "rename_from", key_of(all, c));
    put(all, row->class, row->name, key_of(all, target));
}

/* Produces the events for one shard's half of a cross-shard command such as RENAME or
 * MOVE. The target's shard executes the command as a RESTORE, and the source's shard as a
 * DEL. */
static void carried(struct events *all, const struct row *row, const struct change *c)
{
    const bool moves = row->rule == carried;

    if (c->is_gone && (moves || row->rule == renamed))
        put(all, row->class, moves ? "move_from" : "rename_from", key_of(all, c));
    else if (row->class == EVENT_GENERIC)
        replaced(all, row, c);
    else
        stored(all, row, c);
}

/* Produces the keyspace event of ZADD, which is "zincr" if the call has the INCR option.
 * To find INCR, it is enough to skip the two-letter options after the key, because all
 * options precede the score and member. */
static void scored(struct events *all, const struct row *row, const struct change *c)
{
    const struct bytes *word = all->call->args + 2;

    while (word->len == 2 && word->at[0] > '9') /* Skip NX, XX, GT, LT and CH. */
        word++;
    tell(all, row->class, bytes_equal_nocase(*word, "incr") ? "zincr" : row->name, c);
}

/* Produces the keyspace event of LMPOP, ZMPOP and their blocking forms. The event's name
 * depends on which end was popped. That argument comes last, or just before "COUNT
 * count". */
static void popped(struct events *all, const struct row *row, const struct change *c)
{
    const struct bytes *side = all->call->args + all->call->n_args - 1;
    const char *name = row->name;

    if (side->at[0] <= '9') side -= 2;
    if (bytes_equal_nocase(*side, "right")) name = "rpop";
    if (bytes_equal_nocase(*side, "max")) name = "zpopmax";
    tell(all, row->class, name, c);
}

static void member_moved(struct events *all, const struct row *row, const struct change *c)
{
    const struct change *target = other_change(all, c);

    if (!c->is_source) return;
    tell(all, row->class, "srem", c);
    if (target != NULL) edited(all, row, target);
}

/* Produces the push and pop keyspace events of LMOVE, RPOPLPUSH and their blocking forms,
 * which take "source destination [<LEFT | RIGHT> <LEFT | RIGHT>]". Source and destination
 * may be the same list. */
static void element_moved(struct events *all, const struct row *row, const struct change *c)
{
    const struct command_call *call = all->call;
    const struct change *target = other_change(all, c);
    const bool has_sides = call->n_args >= 5;
    const bool from_left = has_sides && bytes_equal_nocase(call->args[3], "left");
    const bool to_right = has_sides && bytes_equal_nocase(call->args[4], "right");

    if (!c->is_source) return;
    tell(all, row->class, to_right ? "rpush" : row->name, target != NULL ? target : c);
    tell(all, row->class, from_left ? "lpop" : "rpop", c);
}

static void appended(struct events *all, const struct row *row, const struct change *c)
{
    edited(all, row, c);
    if (c->is_cut) put(all, row->class, "xtrim", key_of(all, c));
}

static void delivered(struct events *all, const struct row *row, const struct change *c)
{
    if (c->has_new_consumer) edited(all, row, c);
}

/* ---- Running a command ---- */

static const struct row rows[COMMAND_END] = {
#define EVENT(id, class, name, rule) [COMMAND_##id] = {EVENT_##class, name, rule},
#include "data/event.def"
#undef EVENT
};

/* Returns whether the command produces an event although it emitted no effect. Redis does
 * that when LTRIM, APPEND or PFMERGE succeeds on an existing key. */
static bool is_announced_anyway(const struct command_call *call, size_t reply_at)
{
    const enum command_id id = call->command->id;
    struct item item;

    return (id == COMMAND_LTRIM || id == COMMAND_APPEND || id == COMMAND_PFMERGE) &&
           call->reply->out->at[reply_at] != '-' &&
           call->view->find(call->view->ctx, call->args[1], &item);
}

void event_next_command(struct events *all)
{
    const struct command *container;
    struct bytes name;

    all->origin = get_blob(&all->origins, &name) ? command_find(&name, 1, &container) : NULL;
}

static void tell_change(struct events *all, const struct change *c)
{
    const enum command_id id = all->call->command->id;
    const struct row *origin = &rows[all->origin != NULL ? all->origin->id : COMMAND_NONE];

    if (origin->rule != NULL && (id == COMMAND_RESTORE || id == COMMAND_DEL))
        carried(all, origin, c);
    else
        rows[id].rule(all, &rows[id], c);
}

void event_run(const struct command_call *call)
{
    struct events *all = call->events;
    const struct row *row = &rows[call->command->id];
    const size_t reply_at = call->reply->out->len;

    if (row->rule == NULL || all->call != NULL) {
        call->command->eval(call);
        return;
    }
    all->call = call;
    all->changes.len = all->keys.len = 0;
    call->command->eval(call);
    if (n_changes(all) == 0 && is_announced_anyway(call, reply_at))
        (void)change_of(all, call->args[1], false);
    for (size_t i = 0; i < n_changes(all); i++)
        tell_change(all, change_at(all, i));
    all->call = NULL;
}
