/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the set commands. */
#include "data/collection/bulk.h"
#include "data/rdb/txdump.h"
#include "data/type.h"

static const struct bytes no_value = {NULL, 0};

/* Adds a member unless it `exists`. MODE multi writes even an existing member, so that the command
 * wins over a concurrent SREM on another replica. */
static void add_member(struct elements *e, struct bytes member, bool exists)
{
    if (exists && !e->call->is_multi_master) return;
    e->is_repetition = exists;
    elements_put(e, member, no_value);
}

void eval_sadd(const struct command_call *call)
{
    struct elements e;
    struct tree_element old;
    int64_t added = 0;

    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    for (uint32_t i = 2; i < call->n_args; i++) {
        const bool found = elements_find(&e, call->args[i], &old);
        e.is_last_change = i + 1 == call->n_args;
        add_member(&e, call->args[i], found);
        added += !found;
    }
    elements_close(&e);
    reply_int(call->reply, added);
}

/* Implements SISMEMBER and SMISMEMBER. */
void eval_sismember(const struct command_call *call)
{
    struct elements e;
    struct tree_element found;

    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    if (call->command->id == COMMAND_SMISMEMBER) reply_array(call->reply, call->n_args - 2);
    for (uint32_t i = 2; i < call->n_args; i++)
        reply_int(call->reply, elements_find(&e, call->args[i], &found));
    elements_close(&e);
}

void eval_srandmember(const struct command_call *call)
{
    elements_reply_random(call, ITEM_SET, NULL, elements_reply_name);
}

void eval_sscan(const struct command_call *call)
{
    elements_scan(call, ITEM_SET, elements_reply_name, 1);
}

void eval_smove(const struct command_call *call)
{
    const struct bytes member = call->args[3];
    const bool same = bytes_equal(call->args[1], call->args[2]);
    struct elements source, target;
    struct tree_element found;

    if (!elements_open(&source, call, call->args[1], ITEM_SET)) return;
    if (source.item.type == ITEM_NONE) {
        reply_int(call->reply, 0);
    } else if (elements_open(&target, call, call->args[2], ITEM_SET)) {
        const bool moves = elements_find(&source, member, &found);

        if (moves && !same) {
            const bool is_in_target = elements_find(&target, member, &found);

            elements_remove(&source, member);
            add_member(&target, member, is_in_target);
        }
        elements_close(&target);
        reply_int(call->reply, moves);
    }
    elements_close(&source);
}

/* ---- SPOP ---- */

/* Removes `n` random members and writes them to the reply. */
static void pop_random_members(struct elements *e, uint64_t n)
{
    const struct command_call *call = e->call;
    struct buf name = eval_scratch_buf(call);

    for (; n > 0; n--) {
        struct tree_iter w;
        const uint64_t rank = prng_below(call->prng, elements_count(e));

        buf_set(&name, tree_key_member(elements_at_rank(e, rank, &w).key));
        reply_bulk(call->reply, buf_bytes(&name));
        tree_iter_close(&w);
        elements_remove(e, buf_bytes(&name));
    }
    buf_free(&name);
}

/* Appends a member to the reply. Returns false after replacing the reply from offset
 * `start` with an error. */
static bool reply_popped_member(struct elements *e, size_t start, struct bytes key)
{
    if (!elements_check_reply_space(e, start, key.len)) return false;
    reply_bulk(e->call->reply, tree_key_member(key));
    return true;
}

/* Returns whether `n` members, whose names are in the reply from offset `start`, may be
 * removed one by one. If not, replaces that reply with an error. */
static bool check_spop_limits(struct elements *e, size_t start, uint64_t n)
{
    struct buf *out = e->call->reply->out;
    const enum error_code error = bulk_check_removal(e, n, out->len - start);

    if (error == ERROR_NONE) return true;
    out->len = start;
    return eval_fail(e->call, error);
}

/* Pops `n` members, but not all, and returns them in the order of the tree. The ranks are
 * chosen with Floyd's algorithm [FLOYD], so every subset is equally likely. */
static void pop_members_in_bulk(struct elements *e, size_t start, uint64_t n)
{
    const uint64_t count = elements_count(e);
    struct rank_bitmap m = {.bits = eval_scratch_buf(e->call)};
    struct tree_iter w;
    bool fits = true;

    for (uint64_t last = count - n; last < count; last++)
        if (!rank_bitmap_add(&m, prng_below(e->call->prng, last + 1))) rank_bitmap_add(&m, last);
    tree_seek_rank(&w, &e->c.tree, 0);
    for (uint64_t rank = 0, next_rank = 0; fits && rank_bitmap_next(&m, &rank); rank++)
        fits = reply_popped_member(e, start, elements_advance_to_rank(e, &w, &next_rank, rank).key);
    tree_iter_close(&w);
    if (fits && check_spop_limits(e, start, n)) bulk_remove_marked(e, &m);
    buf_free(&m.bits);
}

/* Pops all members. As in Redis, SPOP with a count that covers the whole set returns the
 * members in the set's iteration order instead of in random order. */
static void pop_all_members(struct elements *e, size_t start)
{
    const uint64_t count = elements_count(e);
    struct rank_bitmap m = {.bits = eval_scratch_buf(e->call)};
    struct ordered_walk w;
    struct tree_element element;
    bool fits = true;

    ordered_walk_begin(&w, &e->c, ITEM_SET, 0);
    while (fits && ordered_walk_next(&w, &element))
        fits = reply_popped_member(e, start, element.key);
    ordered_walk_end(&w);
    if (!fits) return;
    /* MODE multi replicates the removal of each member, and not a delete of the key. */
    if (e->call->is_multi_master) {
        if (!check_spop_limits(e, start, count)) return;
        for (uint64_t rank = 1; rank < count; rank++)
            rank_bitmap_add(&m, rank);
        bulk_remove_marked(e, &m);
        buf_free(&m.bits);
    }
    elements_remove_range(e, 0, elements_count(e));
}

void eval_spop(const struct command_call *call)
{
    enum { ONE_BY_ONE_MAX = 1024 };
    const size_t start = call->reply->out->len;
    struct elements e;
    uint64_t n;

    if (!eval_parse_pop_count(call, ERROR_SYNTAX, &n)) return;
    if (!elements_open(&e, call, call->args[1], ITEM_SET)) return;
    const uint64_t count = elements_count(&e);

    if (n > count) n = count;
    if (call->n_args == 3)
        reply_set(call->reply, n);
    else if (count == 0)
        reply_null(call->reply);
    if (n > 1 && n == count) pop_all_members(&e, start);
    /* Only the bulk path checks the size of the reply and of the log entry before it removes. */
    else if (n > ONE_BY_ONE_MAX || (e.c.tree.has_long_keys && n > 0 && n < count))
        pop_members_in_bulk(&e, start, n);
    else
        pop_random_members(&e, n);
    elements_close(&e);
}

/* ---- Intersection, union and difference ---- */

enum set_operation { SET_OP_INTER, SET_OP_UNION, SET_OP_DIFF };

struct input_sets {
    const struct command_call *call;
    struct elements *at;
    uint32_t n, n_opened;
};

static void close_input_sets(struct input_sets *s)
{
    while (s->n_opened > 0)
        elements_close(&s->at[--s->n_opened]);
    mem_free(eval_scratch_allocator(s->call), s->at, s->n * sizeof *s->at);
}

static bool open_input_sets(struct input_sets *s, const struct command_call *call, uint32_t first,
                            uint32_t n)
{
    *s = (struct input_sets){call, mem_alloc(eval_scratch_allocator(call), n * sizeof *s->at), n,
                             0};
    while (s->n_opened < n &&
           elements_open(&s->at[s->n_opened], call, call->args[first + s->n_opened], ITEM_SET))
        s->n_opened++;
    if (s->n_opened == n) return true;
    close_input_sets(s);
    return false;
}

/* Checks the member with tree key `key`, taken from input set number `source`, against the
 * other input sets. If `all` is set, returns whether all of them contain the member.
 * Otherwise returns whether none does. */
static bool matches_other_sets(struct input_sets *s, uint32_t source, struct bytes key, bool all)
{
    struct tree_element found;

    for (uint32_t i = 0; i < s->n; i++) {
        if (i == source) continue;
        if (tree_find(&s->at[i].c.tree, key, &found) != all) return false;
    }
    return true;
}

/* Computes the intersection, union or difference, stopping at `max_members` members. Adds the
 * members to `out`, unless `out` is NULL, and returns their number. */
static uint64_t compute_set_operation(struct input_sets *s, enum set_operation op,
                                      uint64_t max_members, struct result_set *out)
{
    struct hmap union_index = hmap_new(eval_scratch_allocator(s->call));
    uint32_t first = 0, end = op == SET_OP_UNION ? s->n : 1;
    uint64_t n = 0;

    for (uint32_t i = 0; op == SET_OP_INTER && i < s->n; i++)
        if (elements_count(&s->at[i]) < elements_count(&s->at[first])) first = i;
    if (op == SET_OP_INTER) end = first + 1;
    for (uint32_t i = first; i < end; i++) {
        struct tree_iter w;
        struct tree_element element;

        tree_seek(&w, &s->at[i].c.tree, no_value);
        while (n < max_members && (out == NULL || out->error == ERROR_NONE) &&
               tree_next(&w, &element)) {
            if (op == SET_OP_UNION && s->n > 1)
                n += result_set_add_unique(out, &union_index, element.key, no_value) == NULL;
            else if (matches_other_sets(s, i, element.key, op == SET_OP_INTER))
                n += out == NULL || result_set_add(out, element.key, no_value);
        }
        tree_iter_close(&w);
    }
    hmap_free(&union_index);
    return n;
}

/* Replies with the members, in numeric order if Redis would hold them as an intset. */
static void reply_members(const struct result_set *g)
{
    /* A member takes this many more bytes in the reply than in struct result_set. */
    enum { BULK_HEAD_BYTES = 4 };
    const struct command_call *call = g->call;
    struct cursor in = cursor_of(buf_bytes(&g->encoded));
    int64_t sorted[INTSET_MEMBERS_MAX];
    struct bytes key, value;

    if (!eval_require_ok(call, g->error) ||
        !eval_require_reply_space(call, g->encoded.len + g->n * BULK_HEAD_BYTES))
        return;
    reply_set(call->reply, g->n);
    if (sort_integer_members(buf_bytes(&g->encoded), g->n, sorted)) {
        for (uint64_t i = 0; i < g->n; i++)
            reply_bulk_int(call->reply, sorted[i]);
        return;
    }
    while (get_blob(&in, &key) && get_blob(&in, &value)) {
        eval_count_element(call);
        reply_bulk(call->reply, tree_key_member(key));
    }
}

/* Implements SMEMBERS, SINTER, SUNION, SDIFF and their STORE forms. */
void eval_set_operation(const struct command_call *call)
{
    const enum command_id id = call->command->id;
    const enum set_operation op = id == COMMAND_SINTER || id == COMMAND_SINTERSTORE ? SET_OP_INTER
                                  : id == COMMAND_SDIFF || id == COMMAND_SDIFFSTORE ? SET_OP_DIFF
                                                                                    : SET_OP_UNION;
    const bool stores = (call->command->flags & CF_WRITE) != 0;
    const uint32_t first = stores ? 2 : 1;
    struct result_set g = result_set_new(call);
    struct input_sets s;

    if (!open_input_sets(&s, call, first, call->n_args - first)) return;
    compute_set_operation(&s, op, UINT64_MAX, &g);
    close_input_sets(&s);
    if (stores)
        store_result_and_reply(&g, call->args[1], ITEM_SET);
    else
        reply_members(&g);
    buf_free(&g.encoded);
}

/* Implements "SINTERCARD numkeys key [key ...] [LIMIT limit]". */
void eval_sintercard(const struct command_call *call)
{
    uint64_t limit;
    uint32_t n_keys;
    struct input_sets s;

    if (!eval_parse_numkeys(call, 1, &n_keys)) return;
    if (!eval_parse_limit(call, 2 + n_keys, &limit)) return;
    if (!open_input_sets(&s, call, 2, n_keys)) return;
    reply_int(call->reply, (int64_t)compute_set_operation(&s, SET_OP_INTER, limit, NULL));
    close_input_sets(&s);
}

/* ---- The data type ---- */

static bool accepts_effect(const struct collection *c, const struct effect *e)
{
    (void)c;
    return tree_key_is_name(e->field);
}

static bool is_valid_crdt_value(struct bytes value)
{
    return value.len == 0;
}

const struct data_type set_type = {
    "set",                                                     /* name */
    "SETS",                                                    /* heading */
    "hashtable",                                               /* encoding */
    "SCARD",                                                   /* length_command */
    TYPE_HAS_NAMES | TYPE_REMOVES_BATCHES | TYPE_HAS_LISTPACK, /* flags */
    KIND_SET,                                                  /* dump_kind */
    ERROR_NONE,                                                /* leaderless_error */
    0,                                                         /* feature_level */
    {
        PART_BIT(PART_FIELDS),            /* parts */
        PART_FIELDS,                      /* range_part */
        collection_is_valid,              /* is_valid_record */
        collection_plain_effect_is_valid, /* is_valid_effect */
        accepts_effect,                   /* accepts_effect */
        collection_apply_plain,           /* apply */
        bulk_gather_elements,             /* copy */
        dump_elements_payload,            /* dump */
        rdb_decode_elements,              /* decode */
        restore_has_element,              /* has_element */
        rdb_split_elements,               /* split */
        &elements_backup,                 /* backup */
    },
    {
        feed_translate_named_element, /* translate */
        0,                            /* range_key_bytes_min */
        NULL,                         /* put_tree_key */
        NULL,                         /* put_members */
        NULL,                         /* edits */
    },
    {
        crdt_is_valid_named_field, /* is_valid_field */
        is_valid_crdt_value,       /* is_valid_value */
        NULL,                      /* merge_versions */
        NULL,                      /* add_increments */
    },
};
