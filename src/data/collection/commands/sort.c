/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SORT and SORT_RO.
 *
 * Elements, weights and results are copied into one buffer, because looking up another
 * key invalidates the data that the view returned before. A row is one element with its
 * sort weight. A function in this file that fails replies with the error before it
 * returns false. */
#include "data/caller.h"
#include "data/collection/commands/zset.h"
#include "data/collection/crdt_limit.h"
#include "data/number.h"
#include "data/rdb/txdump.h"

enum sort_option { ASC = 0, DESC, ALPHA, LIMIT, BY, GET, STORE, OPTIONS };

/* The offset and length of a string in the buffer `texts` of struct sort_state. `found` is
 * false if the value to be read did not exist. */
struct sort_string {
    uint32_t at, len;
    bool found;
};

struct sort_state {
    const struct command_call *call;
    bool descending, alpha, unsorted;
    int64_t offset, count;
    /* Argument indexes of the BY pattern and the STORE key, or 0 if absent. */
    uint32_t by_arg, store_arg;
    struct buf get_args; /* Argument indexes of the GET patterns, as u32 values. */
    struct sort_row *rows;
    /* One item per row, in sorted order, or NULL if the rows are not sorted. */
    struct sort_item *order;
    /* Number of entries in `rows` (one per element being sorted), and the range [from,
     * to) of those entries that LIMIT selects. */
    uint64_t n, from, to;
    struct buf texts, key;
    struct buf results; /* An array of struct sort_string. */
};

struct sort_row {
    /* The SORT command's state. Each element points to that state, because sort_items()
     * passes no context to the comparison function. */
    const struct sort_state *sort;
    struct sort_string element, weight;
};

/* ---- Arguments ---- */

/* Returns the option at argument *at, and advances *at past the option and its values. */
static enum sort_option next_sort_option(const struct bytes *args, uint32_t n_args, uint32_t *at)
{
    static const char *const names[OPTIONS] = {"asc", "desc", "alpha", "limit",
                                               "by",  "get",  "store"};
    static const uint8_t words[OPTIONS + 1] = {1, 1, 1, 3, 2, 2, 2, 1};
    const enum sort_option option = (enum sort_option)eval_match_keyword(args[*at], names, OPTIONS);

    *at += words[option];
    return *at <= n_args ? option : OPTIONS;
}

uint32_t next_key_of_sort(uint32_t after, const struct bytes *args, uint32_t n_args)
{
    uint32_t target = 0;

    if (after == 0) return 1;
    if (bytes_equal_nocase(args[0], "sort_ro")) return 0;
    for (uint32_t at = 2; after == 1 && at < n_args;)
        if (next_sort_option(args, n_args, &at) == STORE) target = at - 1;
    return target;
}

static const uint8_t *find_star(struct bytes pattern)
{
    return pattern.len > 0 ? memchr(pattern.at, '*', pattern.len) : NULL;
}

static bool parse_sort_options(struct sort_state *s)
{
    const struct command_call *call = s->call;

    for (uint32_t at = 2; at < call->n_args;) {
        switch (next_sort_option(call->args, call->n_args, &at)) {
        case ASC: s->descending = false; break;
        case DESC: s->descending = true; break;
        case ALPHA: s->alpha = true; break;
        case LIMIT:
            if (!eval_parse_int_arg(call, at - 2, &s->offset) ||
                !eval_parse_int_arg(call, at - 1, &s->count))
                return false;
            break;
        case BY:
            s->by_arg = at - 1;
            s->unsorted |= find_star(call->args[s->by_arg]) == NULL;
            break;
        case GET: buf_put_u32(&s->get_args, at - 1); break;
        case STORE:
            if (call->command->id == COMMAND_SORT_RO) return eval_fail(call, ERROR_SYNTAX);
            s->store_arg = at - 1;
            break;
        case OPTIONS: return eval_fail(call, ERROR_SYNTAX);
        }
    }
    return true;
}

/* ---- Copied strings ---- */

static struct bytes sort_string_bytes(const struct sort_state *s, struct sort_string t)
{
    return t.len > 0 ? (struct bytes){s->texts.at + t.at, t.len} : BYTES_OF("");
}

/* Sets *out to describe a string of `len` bytes at the end of the buffer s->texts. The
 * caller must then append the bytes. Returns false after replying with an error if the
 * buffer may not grow that much. */
static bool begin_sort_string(struct sort_state *s, uint64_t len, struct sort_string *out)
{
    *out = (struct sort_string){(uint32_t)s->texts.len, (uint32_t)len, true};
    return eval_require_reply_space(s->call, s->texts.len + len);
}

static bool copy_element_value(struct sort_state *s, const struct elements *e,
                               const struct tree_element *element, struct sort_string *out)
{
    if (!begin_sort_string(s, element->value.len, out)) return false;
    elements_read_value(e, element, &s->texts);
    return true;
}

/* ---- BY and GET patterns ---- */

/* Returns whether SORT may read a key that a BY or GET pattern names, and replies with an
 * error if not. If a cross-shard transaction has locked the key, the whole request is
 * rolled back and evaluated again later. */
static bool check_pattern_key_access(const struct command_call *call, enum sort_option option,
                                     struct bytes key)
{
    if (call->caller != NULL && !call->caller->may_also_read(call->caller, call, key))
        return eval_fail(call, option == BY ? ERROR_SORT_BY_DENIED : ERROR_SORT_GET_DENIED);
    const enum error_code error = call->view->check_undeclared_key(call->view->ctx, key, false);

    if (error == ERROR_NONE) return true;
    if (error == ERROR_CLAIMED) *call->aborted = true;
    return eval_fail(call, error == ERROR_LUA_KEY_APART || error == ERROR_LUA_KEY_TXN
                               ? ERROR_SORT_APART
                               : error);
}

static bool read_hash_field(struct sort_state *s, struct bytes key, struct bytes field,
                            struct sort_string *out)
{
    struct elements e;
    struct tree_element element;

    if (!elements_open(&e, s->call, key, ITEM_HASH)) return false;
    const bool ok = !elements_find(&e, field, &element) || copy_element_value(s, &e, &element, out);
    elements_close(&e);
    return ok;
}

/* Expands a pattern of the form "prefix*suffix->field" for an element. Appends the key
 * name to `key` and returns the hash field, which is empty if the pattern has none. */
static struct bytes expand_key_pattern(struct bytes pattern, struct bytes element, struct buf *key)
{
    const size_t star = (size_t)(find_star(pattern) - pattern.at);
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
static bool look_up_pattern_value(struct sort_state *s, uint32_t at, struct sort_string element,
                                  struct sort_string *out)
{
    const struct bytes pattern = s->call->args[at];
    struct item item;

    *out = bytes_equal(pattern, BYTES_OF("#")) ? element : (struct sort_string){0};
    if (find_star(pattern) == NULL || element.len > KEY_MAX) return true;
    s->key.len = 0;
    const struct bytes field = expand_key_pattern(pattern, sort_string_bytes(s, element), &s->key);
    const struct bytes key = buf_bytes(&s->key);
    if (key.len > KEY_MAX) return true;
    if (!check_pattern_key_access(s->call, at == s->by_arg ? BY : GET, key)) return false;
    eval_lookup_key(s->call, key, &item);
    if (field.len > 0) return item.type != ITEM_HASH || read_hash_field(s, key, field, out);
    if (!item_is_string(item.type)) return true;
    if (!begin_sort_string(s, eval_string_len(s->call, &item), out)) return false;
    eval_read_string_range(s->call, key, &item, 0, out->len, &s->texts);
    return true;
}

/* ---- Rows ---- */

/* Returns the cost of one look-up with the pattern in argument `at`. A long pattern
 * counts as several look-ups. */
static uint64_t pattern_cost(const struct sort_state *s, uint32_t at)
{
    return 1 + s->call->args[at].len / 256;
}

/* Returns whether there is memory for `rows` rows and their results, and charges their
 * work to a script. If not, replies with an error. */
static bool check_sort_cost(const struct sort_state *s, uint64_t rows)
{
    const uint64_t gets = s->get_args.len / sizeof(uint32_t);
    const uint64_t results = (s->to - s->from) * (gets > 0 ? gets : 1);
    const uint64_t bytes = rows * (sizeof(struct sort_row) + SORT_ITEM_BYTES) +
                           results * sizeof(struct sort_string);
    uint64_t cost = rows * (s->by_arg != 0 && !s->unsorted ? 1 + pattern_cost(s, s->by_arg) : 1);
    uint32_t at;

    /* Even a missing value takes five bytes of the reply. */
    if (results > REPLY_BYTES_MAX / 5) return eval_fail(s->call, ERROR_REPLY_LONG);
    if (bytes > REPLY_UNCHECKED_BYTES && !mem_has_space(s->texts.mem, bytes))
        return eval_fail(s->call, ERROR_REPLY_MEMORY);
    for (struct cursor in = cursor_of(buf_bytes(&s->get_args)); get_u32(&in, &at);)
        cost += (s->to - s->from) * pattern_cost(s, at);
    eval_charge_script_work(s->call, cost * EVAL_ELEMENT_BYTES);
    return true;
}

/* Copies the elements of the collection to be sorted into the array s->rows. If no
 * sorting is needed, reads only the elements that LIMIT selects. */
static bool load_sort_rows(struct sort_state *s, const struct elements *e)
{
    const uint64_t all = elements_count(e);
    const bool backwards = s->unsorted && s->descending && e->type != ITEM_SET;
    struct ordered_walk w;
    struct tree_element element;
    bool ok = true;

    s->from = s->offset < 0 ? 0 : (uint64_t)s->offset < all ? (uint64_t)s->offset : all;
    s->to = s->count >= 0 && (uint64_t)s->count < all - s->from ? s->from + (uint64_t)s->count
                                                                : all;
    const uint64_t skip = s->unsorted ? s->from : 0, n = s->unsorted ? s->to - skip : all;
    if (!check_sort_cost(s, n)) return false;
    s->n = n;
    s->from -= skip;
    s->to -= skip;
    s->rows = mem_alloc(s->texts.mem, n * sizeof *s->rows);
    ordered_walk_begin(&w, &e->c, e->type, backwards ? all - skip : skip);
    for (uint64_t i = 0; i < n && ok; i++) {
        check(backwards ? tree_prev(&w.tree, &element) : ordered_walk_next(&w, &element));
        if (e->type != ITEM_LIST)
            element = (struct tree_element){.value = tree_key_member(element.key)};
        eval_count_element(s->call);
        s->rows[i] = (struct sort_row){.sort = s};
        ok = copy_element_value(s, e, &element, &s->rows[i].element);
    }
    ordered_walk_end(&w);
    return ok;
}

static bool load_source_collection(struct sort_state *s)
{
    const struct command_call *call = s->call;
    struct elements e;
    struct item item;

    if (!eval_lookup_key(call, call->args[1], &item)) return true;
    if (item.type != ITEM_LIST && item.type != ITEM_SET && item.type != ITEM_ZSET)
        return eval_fail(call, ERROR_WRONGTYPE);
    /* As in Redis, a set is sorted alphabetically for STORE and for scripts even if BY
     * disables sorting, so that the result is deterministic. */
    if (s->unsorted && item.type == ITEM_SET && (s->store_arg != 0 || call->work_bytes != NULL)) {
        s->unsorted = false;
        s->alpha = true;
        s->by_arg = 0;
    }
    if (!elements_open(&e, call, call->args[1], item.type)) return false;
    const bool ok = load_sort_rows(s, &e);
    elements_close(&e);
    return ok;
}

/* Compares two rows by their elements, to break a tie between equal numeric weights. */
static int compare_rows_by_element(const void *a, const void *b)
{
    const struct sort_item *first = a, *second = b;
    const struct sort_row *x = first->at, *y = second->at;
    const struct sort_state *s = x->sort;
    const int order = bytes_compare(sort_string_bytes(s, x->element),
                                    sort_string_bytes(s, y->element));

    return s->descending ? -order : order;
}

/* Compares two rows by their weights as text, for SORT ALPHA. Rows with equal weights
 * keep their order. */
static int compare_rows_alpha(const void *a, const void *b)
{
    const struct sort_item *first = a, *second = b;
    const struct sort_row *x = first->at, *y = second->at;
    const struct sort_state *s = x->sort;
    int order = x->weight.found - y->weight.found;

    if (order == 0)
        order = bytes_compare(sort_string_bytes(s, x->weight), sort_string_bytes(s, y->weight));
    if (order == 0) return (x > y) - (x < y);
    return s->descending ? -order : order;
}

/* Returns the length of the prefix that all weights share. SORT ALPHA sorts by the bytes
 * after that prefix first. */
static size_t common_prefix_len(const struct sort_state *s)
{
    const struct bytes first = sort_string_bytes(s, s->rows->weight);
    size_t len = first.len;

    for (const struct sort_row *r = s->rows; r < s->rows + s->n && len > 0; r++) {
        eval_count_element(s->call);
        len = bytes_common_prefix_len((struct bytes){first.at, len},
                                      sort_string_bytes(s, r->weight));
    }
    return len;
}

static bool sort_rows(struct sort_state *s)
{
    uint8_t head[SCORE_BYTES];
    double score;

    if (s->unsorted || s->n == 0) return true;
    for (struct sort_row *r = s->rows; r < s->rows + s->n; r++) {
        eval_count_element(s->call);
        r->weight = r->element;
        if (s->by_arg != 0 && !look_up_pattern_value(s, s->by_arg, r->element, &r->weight))
            return false;
    }
    const size_t skip = s->alpha ? common_prefix_len(s) : 0;
    s->order = mem_alloc(s->texts.mem, s->n * sizeof *s->order);
    for (uint64_t i = 0; i < s->n; i++) {
        const struct bytes weight = sort_string_bytes(s, s->rows[i].weight);

        eval_count_element(s->call);
        if (s->alpha)
            store_u64be(head,
                        sort_key_of_text((struct bytes){weight.at + skip, weight.len - skip}));
        else if (zset_parse_score(number_trim_for_strtod(weight), &score))
            score_encode(head, score);
        else
            return eval_fail(s->call, ERROR_SORT_NUMBER);
        s->order[i] = (struct sort_item){s->descending ? ~load_u64be(head) : load_u64be(head),
                                         &s->rows[i]};
    }
    sort_items(s->order, s->n, s->alpha ? compare_rows_alpha : compare_rows_by_element,
               s->texts.mem);
    return true;
}

static void free_sort_rows(struct sort_state *s)
{
    if (s->order != NULL) mem_free(s->texts.mem, s->order, s->n * sizeof *s->order);
    if (s->rows != NULL) mem_free(s->texts.mem, s->rows, s->n * sizeof *s->rows);
}

/* ---- Results ---- */

static bool load_sort_results(struct sort_state *s)
{
    uint64_t bytes = 0;

    for (uint64_t i = s->from; i < s->to; i++) {
        struct cursor in = cursor_of(buf_bytes(&s->get_args));
        const struct sort_row *row = s->order != NULL ? s->order[i].at : &s->rows[i];
        struct sort_string result = row->element;
        uint32_t at;

        do {
            eval_count_element(s->call);
            if (get_u32(&in, &at) && !look_up_pattern_value(s, at, row->element, &result))
                return false;
            if (s->store_arg != 0 && result.len > ELEMENT_VALUE_MAX)
                return eval_fail(s->call, ERROR_ELEMENT_LONG);
            buf_put(&s->results, &result, sizeof result);
            bytes += result.len + sizeof result;
        } while (cursor_remaining(&in) > 0);
    }
    return s->store_arg != 0 || eval_require_reply_space(s->call, bytes);
}

static void reply_sort_results(const struct sort_state *s, const struct sort_string *results,
                               size_t n)
{
    reply_array(s->call->reply, n);
    for (size_t i = 0; i < n; i++) {
        eval_count_element(s->call);
        if (results[i].found)
            reply_bulk(s->call->reply, sort_string_bytes(s, results[i]));
        else
            reply_null(s->call->reply);
    }
}

/* Returns whether the result of SORT ... STORE is within the limits of MODE multi on the
 * number and size of elements. If not, replies with an error. The usual check before a
 * write sees only keys and arguments, but GET patterns can produce more and larger
 * elements. */
static bool check_multi_mode_limits(const struct command_call *call,
                                    const struct sort_string *results, size_t n)
{
    if (n > MULTI_MASTER_REMOVED_MAX && !call->view->multi_master->has_bulk_writes(call->view->ctx))
        return eval_fail(call, ERROR_MANY_LARGE);
    for (size_t i = 0; i < n; i++)
        if (results[i].len > CRDT_COLLECTION_ELEMENT_MAX) return eval_fail(call, ERROR_MANY_VALUE);
    return true;
}

static void store_sort_results(const struct sort_state *s, const struct sort_string *results,
                               size_t n)
{
    const struct command_call *call = s->call;
    struct result_set g = result_set_new(call);
    struct buf key = eval_scratch_buf(call);

    if (call->is_multi_master && !check_multi_mode_limits(call, results, n)) return;
    for (size_t i = 0; i < n && g.error == ERROR_NONE; i++) {
        key.len = 0;
        tree_key_append_list_position(&key, LIST_POSITION_INITIAL + i);
        result_set_add(&g, buf_bytes(&key), sort_string_bytes(s, results[i]));
    }
    store_result_and_reply(&g, call->args[s->store_arg], ITEM_LIST);
    buf_free(&g.encoded);
    buf_free(&key);
}

void eval_sort(const struct command_call *call)
{
    const struct buf empty = eval_scratch_buf(call);
    struct sort_state s = {.call = call,
                           .count = -1,
                           .get_args = empty,
                           .texts = empty,
                           .key = empty,
                           .results = empty};

    const bool ok = parse_sort_options(&s) && load_source_collection(&s) && sort_rows(&s) &&
                    load_sort_results(&s);
    free_sort_rows(&s);
    if (ok)
        (s.store_arg != 0 ? store_sort_results : reply_sort_results)(
            &s, (const void *)s.results.at, s.results.len / sizeof(struct sort_string));
    eval_charge_script_work(call, s.texts.len);
    buf_free(&s.get_args);
    buf_free(&s.texts);
    buf_free(&s.key);
    buf_free(&s.results);
}
