/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the set commands. */
#include "base/check.h"
#include "base/text.h"
#include "data/collection/bulk.h"

static const struct bytes no_value = {NULL, 0};

void eval_sadd(const struct command_call *call)
{
    struct elements e;
    struct element old;
    int64_t added = 0;

    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    for (uint32_t i = 2; i < call->n_args; i++) {
        const bool found = elements_find(&e, call->args[i], &old);
        e.is_last = i + 1 == call->n_args;
        /* MODE multi writes even an existing member, so that this SADD wins over a
         * concurrent SREM on another replica. */
        if (!found || call->many_write) elements_put(&e, call->args[i], no_value);
        added += !found;
    }
    elements_close(&e);
    reply_int(call->reply, added);
}

void eval_srem(const struct command_call *call)
{
    elements_remove_all(call, ITEM_SET);
}

void eval_scard(const struct command_call *call)
{
    elements_reply_count(call, ITEM_SET);
}

/* Implements SISMEMBER and SMISMEMBER. */
void eval_sismember(const struct command_call *call)
{
    struct elements e;
    struct element found;

    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    if (call->command->id == COMMAND_SMISMEMBER) reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args; i++)
        reply_int(call->reply, elements_find(&e, call->args[i], &found));
    elements_close(&e);
}

static void reply_member(struct elements *e, struct reply *reply, const struct element *element)
{
    (void)e;
    reply_bulk(reply, part_member(element->key));
}

void eval_srandmember(const struct command_call *call)
{
    elements_random(call, ITEM_SET, NULL, reply_member);
}

void eval_sscan(const struct command_call *call)
{
    elements_scan(call, ITEM_SET, reply_member, 1);
}

void eval_smove(const struct command_call *call)
{
    const struct bytes member = call->args[3];
    const bool same = bytes_equal(call->args[1], call->args[2]);
    struct elements source, target;
    struct element found;

    if (!elements_open(&source, call, call->args[1], ITEM_SET)) return;
    if (source.item.type == ITEM_NONE) {
        reply_int(call->reply, 0);
        elements_close(&source);
        return;
    }
    if (!elements_open(&target, call, call->args[2], ITEM_SET)) {
        elements_close(&source);
        return;
    }
    const bool moves = elements_find(&source, member, &found);
    if (moves && !same) {
        elements_remove(&source, member);
        if (call->many_write || !elements_find(&target, member, &found))
            elements_put(&target, member, no_value);
    }
    elements_close(&source);
    elements_close(&target);
    reply_int(call->reply, moves);
}

/* ---- SPOP ---- */

/* Removes `n` random members and writes them to the reply. */
static void pop(struct elements *e, uint64_t n)
{
    const struct command_call *call = e->call;
    struct buf name = scratch_new(call);

    for (; n > 0; n--) {
        struct tree_walk w;
        struct element element;

        tree_seek_rank(&w, &e->c.tree, prng_below(call->prng, elements_count(e)));
        check(tree_next(&w, &element));
        const struct bytes member = part_member(element.key);
        name.len = 0;
        buf_put(&name, member.at, member.len);
        reply_bulk(call->reply, member);
        tree_walk_end(&w);
        elements_remove(e, buf_bytes(&name));
    }
    buf_free(&name);
}

/* Appends a member to the reply. Returns false after replacing the reply from offset
 * `start` with an error. */
static bool reply_popped(struct elements *e, size_t start, const struct element *element)
{
    if (!elements_room(e, start, element->key.len)) return false;
    reply_bulk(e->call->reply, part_member(element->key));
    return true;
}

/* Returns whether `n` members, whose names are in the reply from offset `start`, may be
 * removed one by one. If not, replaces that reply with an error. */
static bool may_pop(struct elements *e, size_t start, uint64_t n)
{
    struct buf *out = e->call->reply->out;
    const enum error_code o = bulk_removal_refusal(e, n, out->len - start);

    if (o == ERROR_NONE) return true;
    out->len = start;
    return eval_refused(e->call, o);
}

/* Pops `n` members, but not all, and returns them in the order of the tree. The ranks are
 * chosen with Floyd's algorithm [FLOYD], so every subset is equally likely. */
static void pop_many(struct elements *e, size_t start, uint64_t n)
{
    enum { STEPS_PER_SEEK = 16 };
    const uint64_t count = elements_count(e);
    struct marks m = {.bits = scratch_new(e->call)};
    struct tree_walk w;
    struct element element;
    bool fits = true;

    for (uint64_t last = count - n; last < count; last++)
        if (!marks_add(&m, prng_below(e->call->prng, last + 1))) marks_add(&m, last);
    tree_seek_rank(&w, &e->c.tree, 0);
    for (uint64_t rank = 0, at = 0; fits && marks_next(&m, &rank); rank++) {
        if (rank - at > STEPS_PER_SEEK) {
            tree_walk_end(&w);
            tree_seek_rank(&w, &e->c.tree, at = rank);
        }
        do {
            check(tree_next(&w, &element));
        } while (at++ < rank);
        fits = reply_popped(e, start, &element);
    }
    tree_walk_end(&w);
    if (fits && may_pop(e, start, n)) bulk_remove(e, &m);
    buf_free(&m.bits);
}

/* Pops all members. As in Redis, SPOP with a count that covers the whole set returns the
 * members in the set's iteration order instead of in random order. */
static void pop_all(struct elements *e, size_t start)
{
    const uint64_t count = elements_count(e);
    struct marks m = {.bits = scratch_new(e->call)};
    struct ordered_walk w;
    struct element element;
    bool fits = true;

    ordered_walk_begin(&w, &e->c, ITEM_SET, 0);
    while (fits && ordered_walk_next(&w, &element))
        fits = reply_popped(e, start, &element);
    ordered_walk_end(&w);
    if (!fits) return;
    /* MODE multi replicates the removal of each member, and not a delete of the key. */
    if (e->call->many_write) {
        if (!may_pop(e, start, count)) return;
        for (uint64_t rank = 1; rank < count; rank++)
            marks_add(&m, rank);
        bulk_remove(e, &m);
        buf_free(&m.bits);
    }
    elements_cut(e, 0, elements_count(e));
}

void eval_spop(const struct command_call *call)
{
    enum { ONE_BY_ONE_MAX = 1024 };
    const size_t start = call->reply->out->len;
    struct elements e;
    int64_t n = 1;

    if (call->n_args > 3) {
        eval_refuse(call, ERROR_SYNTAX);
        return;
    }
    if (call->n_args == 3 && (!parse_i64(call->args[2], &n) || n < 0)) {
        eval_refuse(call, ERROR_NOT_POSITIVE);
        return;
    }
    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    const uint64_t count = elements_count(&e);
    if ((uint64_t)n > count) n = (int64_t)count;
    if (call->n_args == 3)
        reply_set(call->reply, (uint64_t)n);
    else if (count == 0)
        reply_null(call->reply);
    if (n > 1 && (uint64_t)n == count)
        pop_all(&e, start);
    else if (n > ONE_BY_ONE_MAX)
        pop_many(&e, start, (uint64_t)n);
    else
        pop(&e, (uint64_t)n);
    elements_close(&e);
}

/* ---- Intersection, union and difference ---- */

enum joining { JOIN_INTER, JOIN_UNION, JOIN_DIFF };

struct sets {
    const struct command_call *call;
    struct elements *at;
    uint32_t n, opened;
};

static void sets_close(struct sets *s)
{
    while (s->opened > 0)
        elements_close(&s->at[--s->opened]);
    mem_free(scratch_mem(s->call), s->at, s->n * sizeof *s->at);
}

static bool sets_open(struct sets *s, const struct command_call *call, uint32_t first, uint32_t n)
{
    *s = (struct sets){call, mem_alloc(scratch_mem(call), n * sizeof *s->at), n, 0};
    while (s->opened < n &&
           elements_open(&s->at[s->opened], call, call->args[first + s->opened], ITEM_SET))
        s->opened++;
    if (s->opened == n) return true;
    sets_close(s);
    return false;
}

/* Checks the member with tree key `key`, taken from input set number `of`, against the
 * other input sets. If `all` is set, returns whether all of them contain the member.
 * Otherwise returns whether none does. */
static bool is_in_others(struct sets *s, uint32_t of, struct bytes key, bool all)
{
    struct element found;

    for (uint32_t i = 0; i < s->n; i++) {
        if (i == of) continue;
        if (tree_find(&s->at[i].c.tree, key, &found) != all) return false;
    }
    return true;
}

/* Computes the intersection, union or difference, stopping at `most` members. Adds the
 * members to `out`, unless `out` is NULL, and returns their number. */
static uint64_t sets_join(struct sets *s, enum joining how, uint64_t most, struct gathered *out)
{
    struct hmap united = hmap_new(scratch_mem(s->call));
    uint32_t first = 0, end = how == JOIN_UNION ? s->n : 1;
    uint64_t n = 0;

    for (uint32_t i = 0; how == JOIN_INTER && i < s->n; i++)
        if (elements_count(&s->at[i]) < elements_count(&s->at[first])) first = i;
    if (how == JOIN_INTER) end = first + 1;
    for (uint32_t i = first; i < end; i++) {
        struct tree_walk w;
        struct element element;

        tree_seek(&w, &s->at[i].c.tree, no_value);
        while (n < most && (out == NULL || out->refusal == ERROR_NONE) && tree_next(&w, &element)) {
            if (how == JOIN_UNION && s->n > 1)
                n += gathered_unite(out, &united, element.key, no_value) == NULL;
            else if (is_in_others(s, i, element.key, how == JOIN_INTER))
                n += out == NULL || gathered_put(out, element.key, no_value);
        }
        tree_walk_end(&w);
    }
    hmap_free(&united);
    return n;
}

/* Replies with the members, in numeric order if Redis would hold them as an intset. */
static void reply_members(const struct gathered *g)
{
    enum { BULK_HEAD_BYTES = 4 }; /* What a member's reply adds to its gathered form. */
    const struct command_call *call = g->call;
    struct cursor in = cursor_of(buf_bytes(&g->all));
    int64_t sorted[INTSET_MEMBERS_MAX];
    struct bytes key, value;
    enum error_code o = g->refusal;

    if (o == ERROR_NONE) o = eval_reply_room(call, g->all.len + g->n * BULK_HEAD_BYTES);
    if (o != ERROR_NONE) {
        eval_refuse(call, o);
        return;
    }
    reply_set(call->reply, g->n);
    if (sort_integer_members(buf_bytes(&g->all), g->n, sorted)) {
        for (uint64_t i = 0; i < g->n; i++)
            reply_bulk_int(call->reply, sorted[i]);
        return;
    }
    while (get_blob(&in, &key) && get_blob(&in, &value))
        reply_bulk(call->reply, part_member(key));
}

/* Implements SMEMBERS, SINTER, SUNION and SDIFF. */
static void join_reply(const struct command_call *call, enum joining how)
{
    struct gathered g = gathered_new(call);
    struct sets s;

    if (!sets_open(&s, call, 1, call->n_args - 1)) return;
    sets_join(&s, how, UINT64_MAX, &g);
    sets_close(&s);
    reply_members(&g);
    buf_free(&g.all);
}

static void join_store(const struct command_call *call, enum joining how)
{
    struct gathered g = gathered_new(call);
    struct sets s;

    if (!sets_open(&s, call, 2, call->n_args - 2)) return;
    sets_join(&s, how, UINT64_MAX, &g);
    sets_close(&s);
    bulk_store_and_reply(&g, call->args[1], ITEM_SET);
    buf_free(&g.all);
}

void eval_smembers(const struct command_call *call)
{
    join_reply(call, JOIN_UNION);
}

void eval_sinter(const struct command_call *call)
{
    join_reply(call, JOIN_INTER);
}

void eval_sunion(const struct command_call *call)
{
    join_reply(call, JOIN_UNION);
}

void eval_sdiff(const struct command_call *call)
{
    join_reply(call, JOIN_DIFF);
}

void eval_sinterstore(const struct command_call *call)
{
    join_store(call, JOIN_INTER);
}

void eval_sunionstore(const struct command_call *call)
{
    join_store(call, JOIN_UNION);
}

void eval_sdiffstore(const struct command_call *call)
{
    join_store(call, JOIN_DIFF);
}

/* Implements "SINTERCARD numkeys key [key ...] [LIMIT limit]". */
void eval_sintercard(const struct command_call *call)
{
    uint64_t limit;
    uint32_t n_keys;
    struct sets s;

    if (!eval_numkeys(call, 1, &n_keys)) return;
    if (!eval_limit(call, 2 + n_keys, &limit)) return;
    if (!sets_open(&s, call, 2, n_keys)) return;
    reply_int(call->reply, (int64_t)sets_join(&s, JOIN_INTER, limit, NULL));
    sets_close(&s);
}
