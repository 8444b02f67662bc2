/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SORT and SORT_RO.
 *
 * Elements, weights and results are copied into one buffer, because looking up another
 * key invalidates the data that the view returned before. A row is one element with its
 * sort weight. A function in this file that fails replies with the error before it
 * returns false. */
#include "data/caller.h"
#include "data/collection/zset.h"
#include "data/multi/crdt_collection.h"
#include "data/number.h"

enum option { ASC = 0, DESC, ALPHA, LIMIT, BY, GET, STORE, OPTIONS };

/* The offset and length of a string in the buffer `texts` of struct sort. `found` is
 * false if the value to be read did not exist. */
struct text {
    uint32_t at, len;
    bool found;
};

struct sort {
    const struct command_call *call;
    bool descending, alpha, unsorted;
    int64_t offset, count;
    /* Argument indexes of the BY pattern and the STORE key, or 0 if absent. */
    uint32_t by, target;
    struct buf gets; /* Argument indexes of the GET patterns, as u32 values. */
    struct row *rows;
    /* One item per row, in sorted order, or NULL if the rows are not sorted. */
    struct sort_item *order;
    /* Number of entries in `rows` (one per element being sorted), and the range [from,
     * to) of those entries that LIMIT selects. */
    uint64_t n, from, to;
    struct buf texts, key;
    struct buf results; /* An array of struct text. */
};

struct row {
    /* The SORT command's state. Each element points to that state, because sort_items()
     * passes no context to the comparison function. */
    const struct sort *sort;
    struct text element, weight;
};

/* ---- Arguments ---- */

/* Returns the option at argument *at, and advances *at past the option and its values. */
static enum option option_next(const struct bytes *args, uint32_t n_args, uint32_t *at)
{
    static const char *const names[OPTIONS] = {"asc", "desc", "alpha", "limit",
                                               "by",  "get",  "store"};
    static const uint8_t words[OPTIONS + 1] = {1, 1, 1, 3, 2, 2, 2, 1};
    const enum option option = (enum option)eval_word(args[*at], names, OPTIONS);

    *at += words[option];
    return *at <= n_args ? option : OPTIONS;
}

uint32_t eval_next_sorted(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    uint32_t target = 0;

    if (after == 0) return 1;
    if (bytes_equal_nocase(args[0], "sort_ro")) return 0;
    for (uint32_t at = 2; after == 1 && at < n_args;)
        if (option_next(args, n_args, &at) == STORE) target = at - 1;
    return target;
}

static const uint8_t *star_of(struct bytes pattern)
{
    return pattern.len > 0 ? memchr(pattern.at, '*', pattern.len) : NULL;
}

static bool options_read(struct sort *s)
{
    const struct command_call *call = s->call;

    for (uint32_t at = 2; at < call->n_args;) {
        switch (option_next(call->args, call->n_args, &at)) {
        case ASC: s->descending = false; break;
        case DESC: s->descending = true; break;
        case ALPHA: s->alpha = true; break;
        case LIMIT:
            if (!eval_arg_i64(call, at - 2, &s->offset) || !eval_arg_i64(call, at - 1, &s->count))
                return false;
            break;
        case BY:
            s->by = at - 1;
            s->unsorted |= star_of(call->args[s->by]) == NULL;
            break;
        case GET: buf_put_u32(&s->gets, at - 1); break;
        case STORE:
            if (call->command->id == COMMAND_SORT_RO) return eval_refused(call, ERROR_SYNTAX);
            s->target = at - 1;
            break;
        case OPTIONS: return eval_refused(call, ERROR_SYNTAX);
        }
    }
    return true;
}

/* ---- Copied strings ---- */

static struct bytes text_bytes(const struct sort *s, struct text t)
{
    return t.len > 0 ? (struct bytes){s->texts.at + t.at, t.len} : BYTES_OF("");
}

static bool has_room(const struct sort *s, uint64_t bytes)
{
    const enum error_code o = eval_reply_room(s->call, bytes);

    return o == ERROR_NONE || eval_refused(s->call, o);
}

/* Sets *out to describe a string of `len` bytes at the end of the buffer s->texts. The
 * caller must then append the bytes. Returns false after replying with an error if the
 * buffer may not grow that much. */
static bool text_begin(struct sort *s, uint64_t len, struct text *out)
{
    *out = (struct text){(uint32_t)s->texts.len, (uint32_t)len, true};
    return has_room(s, s->texts.len + len);
}

static bool text_of_element(struct sort *s, const struct elements *e, const struct element *element,
                            struct text *out)
{
    if (!text_begin(s, element->value.len, out)) return false;
    elements_read(e, element, &s->texts);
    return true;
}

/* ---- BY and GET patterns ---- */

/* Returns whether SORT may read a key that a BY or GET pattern names, and replies with an
 * error if not. If a cross-shard transaction has locked the key, the whole request is
 * rolled back and evaluated again later. */
static bool may_read(const struct command_call *call, enum option option, struct bytes key)
{
    if (call->caller != NULL && !call->caller->may_also_read(call->caller, call, key))
        return eval_refused(call, option == BY ? ERROR_SORT_BY_DENIED : ERROR_SORT_GET_DENIED);
    const enum error_code o = call->view->touch(call->view->ctx, key, false);

    if (o == ERROR_NONE) return true;
    if (o == ERROR_CLAIMED) *call->stopped = true;
    return eval_refused(call,
                        o == ERROR_LUA_KEY_APART || o == ERROR_LUA_KEY_TXN ? ERROR_SORT_APART : o);
}

static bool read_field(struct sort *s, struct bytes key, struct bytes field, struct text *out)
{
    struct elements e;
    struct element element;

    if (!elements_open(&e, s->call, key, ITEM_HASH)) return false;
    const bool good = !elements_find(&e, field, &element) || text_of_element(s, &e, &element, out);
    elements_close(&e);
    return good;
}

/* Expands a pattern of the form "prefix*suffix->field" for an element. Appends the key
 * name to `key` and returns the hash field, which is empty if the pattern has none. */
static struct bytes put_key(struct bytes pattern, struct bytes element, struct buf *key)
{
    const size_t star = (size_t)(star_of(pattern) - pattern.at);
    size_t arrow = star + 1;

    while (arrow < pattern.len &&
           (arrow + 2 >= pattern.len || memcmp(pattern.at + arrow, "->", 2) != 0))
        arrow++;
    buf_reserve(key, pattern.len + element.len);
    buf_put(key, pattern.at, star);
    buf_put(key, element.at, element.len);
    buf_put(key, pattern.at + star + 1, arrow - star - 1);
    if (arrow == pattern.len) return BYTES_OF("");
    return (struct bytes){pattern.at + arrow + 2, pattern.len - arrow - 2};
}

/* Reads the value that the BY or GET pattern in argument `at` names for an element. */
static bool look_up(struct sort *s, uint32_t at, struct text element, struct text *out)
{
    const struct bytes pattern = s->call->args[at];
    struct item item;

    *out = bytes_equal(pattern, BYTES_OF("#")) ? element : (struct text){0};
    if (star_of(pattern) == NULL || element.len > KEY_MAX) return true;
    s->key.len = 0;
    const struct bytes field = put_key(pattern, text_bytes(s, element), &s->key);
    const struct bytes key = buf_bytes(&s->key);
    if (key.len > KEY_MAX) return true;
    if (!may_read(s->call, at == s->by ? BY : GET, key)) return false;
    eval_key_find(s->call, key, &item);
    if (field.len > 0) return item.type != ITEM_HASH || read_field(s, key, field, out);
    if (!item_is_string(item.type)) return true;
    if (!text_begin(s, eval_value_len(s->call, &item), out)) return false;
    eval_value_put(s->call, key, &item, 0, out->len, &s->texts);
    return true;
}

/* ---- Rows ---- */

/* Returns the cost of one look-up with the pattern in argument `at`. A long pattern
 * counts as several look-ups. */
static uint64_t pattern_cost(const struct sort *s, uint32_t at)
{
    return 1 + s->call->args[at].len / 256;
}

/* Returns whether there is memory for `rows` rows and their results, and charges their
 * work to a script. If not, replies with an error. */
static bool is_affordable(const struct sort *s, uint64_t rows)
{
    const uint64_t gets = s->gets.len / sizeof(uint32_t);
    const uint64_t results = (s->to - s->from) * (gets > 0 ? gets : 1);
    const uint64_t bytes = rows * (sizeof(struct row) + SORT_ITEM_BYTES) +
                           results * sizeof(struct text);
    uint64_t cost = rows * (s->by != 0 && !s->unsorted ? 1 + pattern_cost(s, s->by) : 1);
    uint32_t at;

    /* Even a missing value takes five bytes of the reply. */
    if (results > REPLY_BYTES_MAX / 5) return eval_refused(s->call, ERROR_REPLY_LONG);
    if (bytes > REPLY_BYTES_FREE && !mem_room(s->texts.mem, bytes))
        return eval_refused(s->call, ERROR_REPLY_MEMORY);
    for (struct cursor in = cursor_of(buf_bytes(&s->gets)); get_u32(&in, &at);)
        cost += (s->to - s->from) * pattern_cost(s, at);
    eval_spend(s->call, cost * EVAL_ELEMENT_BYTES);
    return true;
}

/* Copies the elements of the collection to be sorted into the array s->rows. If no
 * sorting is needed, reads only the elements that LIMIT selects. */
static bool rows_read(struct sort *s, const struct elements *e)
{
    const uint64_t all = elements_count(e);
    const bool back = s->unsorted && s->descending && e->type != ITEM_SET;
    struct ordered_walk w;
    struct element element;
    bool good = true;

    s->from = s->offset < 0 ? 0 : (uint64_t)s->offset < all ? (uint64_t)s->offset : all;
    s->to = s->count >= 0 && (uint64_t)s->count < all - s->from ? s->from + (uint64_t)s->count
                                                                : all;
    const uint64_t skip = s->unsorted ? s->from : 0, n = s->unsorted ? s->to - skip : all;
    if (!is_affordable(s, n)) return false;
    s->n = n;
    s->from -= skip;
    s->to -= skip;
    s->rows = mem_alloc(s->texts.mem, n * sizeof *s->rows);
    ordered_walk_begin(&w, &e->c, e->type, back ? all - skip : skip);
    for (uint64_t i = 0; i < n && good; i++) {
        check(back ? tree_before(&w.tree, &element) : ordered_walk_next(&w, &element));
        if (e->type != ITEM_LIST) element = (struct element){.value = part_member(element.key)};
        s->rows[i] = (struct row){.sort = s};
        good = text_of_element(s, e, &element, &s->rows[i].element);
    }
    ordered_walk_end(&w);
    return good;
}

static bool source_read(struct sort *s)
{
    const struct command_call *call = s->call;
    struct elements e;
    struct item item;

    if (!eval_key_find(call, call->args[1], &item)) return true;
    if (item.type != ITEM_LIST && item.type != ITEM_SET && item.type != ITEM_ZSET)
        return eval_refused(call, ERROR_WRONGTYPE);
    /* As in Redis, a set is sorted alphabetically for STORE and for scripts even if BY
     * disables sorting, so that the result is deterministic. */
    if (s->unsorted && item.type == ITEM_SET && (s->target != 0 || call->written != NULL)) {
        s->unsorted = false;
        s->alpha = true;
        s->by = 0;
    }
    if (!elements_open(&e, call, call->args[1], item.type)) return false;
    const bool good = rows_read(s, &e);
    elements_close(&e);
    return good;
}

/* Compares two rows that have the same number as their weight. */
static int by_element(const void *a, const void *b)
{
    const struct sort_item *first = a, *second = b;
    const struct row *x = first->at, *y = second->at;
    const struct sort *s = x->sort;
    const int order = bytes_compare(text_bytes(s, x->element), text_bytes(s, y->element));

    return s->descending ? -order : order;
}

/* Compares two rows by their weights as text, for SORT ALPHA. Rows with equal weights
 * keep their order. */
static int by_text(const void *a, const void *b)
{
    const struct sort_item *first = a, *second = b;
    const struct row *x = first->at, *y = second->at;
    const struct sort *s = x->sort;
    int order = x->weight.found - y->weight.found;

    if (order == 0) order = bytes_compare(text_bytes(s, x->weight), text_bytes(s, y->weight));
    if (order == 0) return (x > y) - (x < y);
    return s->descending ? -order : order;
}

/* Returns the length of the prefix that all weights share. SORT ALPHA sorts by the bytes
 * after that prefix first. */
static size_t common_prefix_len(const struct sort *s)
{
    const struct bytes first = text_bytes(s, s->rows->weight);
    size_t len = first.len;

    for (const struct row *r = s->rows; r < s->rows + s->n && len > 0; r++)
        len = sort_common_len((struct bytes){first.at, len}, text_bytes(s, r->weight));
    return len;
}

static bool rows_sort(struct sort *s)
{
    uint8_t head[SCORE_BYTES];
    double score;

    if (s->unsorted || s->n == 0) return true;
    for (struct row *r = s->rows; r < s->rows + s->n; r++) {
        r->weight = r->element;
        if (s->by != 0 && !look_up(s, s->by, r->element, &r->weight)) return false;
    }
    const size_t skip = s->alpha ? common_prefix_len(s) : 0;
    s->order = mem_alloc(s->texts.mem, s->n * sizeof *s->order);
    for (uint64_t i = 0; i < s->n; i++) {
        const struct bytes weight = text_bytes(s, s->rows[i].weight);

        if (s->alpha)
            store_u64be(head, sort_head_of((struct bytes){weight.at + skip, weight.len - skip}));
        else if (zset_score_read(number_loose(weight), &score))
            score_store(head, score);
        else
            return eval_refused(s->call, ERROR_SORT_NUMBER);
        s->order[i] = (struct sort_item){s->descending ? ~load_u64be(head) : load_u64be(head),
                                         &s->rows[i]};
    }
    sort_items(s->order, s->n, s->alpha ? by_text : by_element, s->texts.mem);
    return true;
}

static void rows_free(struct sort *s)
{
    if (s->order != NULL) mem_free(s->texts.mem, s->order, s->n * sizeof *s->order);
    if (s->rows != NULL) mem_free(s->texts.mem, s->rows, s->n * sizeof *s->rows);
}

/* ---- Results ---- */

static bool results_read(struct sort *s)
{
    uint64_t bytes = 0;

    for (uint64_t i = s->from; i < s->to; i++) {
        struct cursor in = cursor_of(buf_bytes(&s->gets));
        const struct row *row = s->order != NULL ? s->order[i].at : &s->rows[i];
        struct text result = row->element;
        uint32_t at;

        do {
            if (get_u32(&in, &at) && !look_up(s, at, row->element, &result)) return false;
            if (s->target != 0 && result.len > ELEMENT_MAX)
                return eval_refused(s->call, ERROR_STRING_LONG);
            buf_put(&s->results, &result, sizeof result);
            bytes += result.len + sizeof result;
        } while (cursor_left(&in) > 0);
    }
    return s->target != 0 || has_room(s, bytes);
}

static void answer(const struct sort *s, const struct text *results, size_t n)
{
    reply_array(s->call->reply, n);
    for (size_t i = 0; i < n; i++) {
        if (results[i].found)
            reply_bulk(s->call->reply, text_bytes(s, results[i]));
        else
            reply_null(s->call->reply);
    }
}

/* Returns whether the result of SORT ... STORE is within the limits of MODE multi on the
 * number and size of elements. If not, replies with an error. The usual check before a
 * write sees only keys and arguments, but GET patterns can produce more and larger
 * elements. */
static bool suits_many(const struct command_call *call, const struct text *results, size_t n)
{
    if (n > MANY_REMOVED_MAX && !call->view->many->has_mass_writes(call->view->ctx))
        return eval_refused(call, ERROR_MANY_LARGE);
    for (size_t i = 0; i < n; i++)
        if (results[i].len > CRDT_COLLECTION_ELEMENT_MAX)
            return eval_refused(call, ERROR_MANY_VALUE);
    return true;
}

static void store(const struct sort *s, const struct text *results, size_t n)
{
    const struct command_call *call = s->call;
    struct gathered g = gathered_new(call);
    struct buf key = scratch_new(call);

    if (call->many_write && !suits_many(call, results, n)) return;
    for (size_t i = 0; i < n && g.refusal == ERROR_NONE; i++) {
        key.len = 0;
        part_put_place(&key, PART_MIDDLE + i);
        gathered_put(&g, buf_bytes(&key), text_bytes(s, results[i]));
    }
    bulk_store_and_reply(&g, call->args[s->target], ITEM_LIST);
    buf_free(&g.all);
    buf_free(&key);
}

void eval_sort(const struct command_call *call)
{
    const struct buf empty = scratch_new(call);
    struct sort s = {
        .call = call, .count = -1, .gets = empty, .texts = empty, .key = empty, .results = empty};

    const bool good = options_read(&s) && source_read(&s) && rows_sort(&s) && results_read(&s);
    rows_free(&s);
    if (good)
        (s.target != 0 ? store : answer)(&s, (const void *)s.results.at,
                                         s.results.len / sizeof(struct text));
    eval_spend(call, s.texts.len);
    buf_free(&s.gets);
    buf_free(&s.texts);
    buf_free(&s.key);
    buf_free(&s.results);
}
