/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the linearizability checker that linearizability.h describes. To "place" an operation
 * means to append the operation to the order that the search is building. */
#include "sim/checkers/linearizability.h"

#include <inttypes.h>

#include "base/hash.h"
#include "base/prng.h"
#include "base/text.h"

void linear_values_init(struct linear_values *v, struct mem *mem)
{
    *v = (struct linear_values){.mem = mem, .bytes = buf_new(mem), .by_hash = hmap_new(mem)};
}

void linear_values_free(struct linear_values *v)
{
    buf_free(&v->bytes);
    mem_free(v->mem, v->starts, v->cap * sizeof *v->starts);
    hmap_free(&v->by_hash);
    *v = (struct linear_values){0};
}

struct bytes linear_value_bytes(const struct linear_values *v, uint32_t value)
{
    if (value == 0) return (struct bytes){0};
    check(value < v->count);
    const uint64_t from = v->starts[value - 1];
    return (struct bytes){v->bytes.at + from, v->starts[value] - from};
}

static void values_grow(struct linear_values *v)
{
    const uint32_t cap = v->cap > 0 ? v->cap * 2 : 64;

    v->starts = mem_resize(v->mem, v->starts, v->cap * sizeof *v->starts, cap * sizeof *v->starts);
    v->cap = cap;
    if (v->count > 0) return;
    v->starts[0] = 0;
    v->count = 1;
}

uint32_t linear_intern_value(struct linear_values *v, struct bytes bytes)
{
    uint64_t hash = hash64(bytes);

    /* After a hash collision, try the next hash value (linear probing). */
    for (;; hash++) {
        const void *found = hmap_find(&v->by_hash, hash);
        if (found == NULL) break;
        const uint32_t value = (uint32_t)(uintptr_t)found;
        if (bytes_equal(linear_value_bytes(v, value), bytes)) return value;
    }
    if (v->count == v->cap) values_grow(v);
    const uint32_t value = v->count++;
    buf_put(&v->bytes, bytes.at, bytes.len);
    v->starts[value] = v->bytes.len;
    (void)hmap_put(&v->by_hash, hash, (void *)(uintptr_t)value);
    return value;
}

uint32_t linear_intern_int(struct linear_values *v, int64_t n)
{
    char text[I64_TEXT_MAX];
    const size_t len = format_i64(text, n);

    return linear_intern_value(v, (struct bytes){(const uint8_t *)text, len});
}

/* ---- the sequential model ---- */

struct register_state {
    /* Id of the key's value from linear_intern_value(), or 0 if the key is absent. */
    uint32_t value;
    bool has_ttl; /* The value has a TTL, and may vanish at any time. */
};

static uint32_t concat_values(struct linear_values *v, uint32_t value, uint32_t tail)
{
    struct buf joined = buf_new(v->mem);
    const struct bytes head = linear_value_bytes(v, value);
    const struct bytes more = linear_value_bytes(v, tail);

    buf_put(&joined, head.at, head.len);
    buf_put(&joined, more.at, more.len);
    const uint32_t out = linear_intern_value(v, buf_bytes(&joined));
    buf_free(&joined);
    return out;
}

static bool compute_transfer(struct linear_values *v, const struct linear_op *op, uint32_t value,
                             uint32_t *out)
{
    int64_t balances[LINEAR_ACCOUNTS];
    const struct bytes b = linear_value_bytes(v, value);

    if (b.len != sizeof balances) return false;
    memcpy(balances, b.at, sizeof balances);
    balances[op->from] -= op->amount;
    balances[op->to] += op->amount;
    *out = linear_intern_value(v, (struct bytes){(const uint8_t *)balances, sizeof balances});
    return true;
}

static bool apply_write(struct register_state *s, uint32_t value, bool has_ttl)
{
    *s = (struct register_state){value, has_ttl};
    return true;
}

static bool apply_add(struct linear_values *v, const struct linear_op *op, struct register_state *s)
{
    int64_t before = 0;

    if (s->value != 0 && !parse_i64(linear_value_bytes(v, s->value), &before)) return false;
    if (!op->is_unknown && op->result_int != before + op->amount) return false;
    s->value = linear_intern_int(v, before + op->amount);
    return true;
}

static bool apply_append(struct linear_values *v, const struct linear_op *op,
                         struct register_state *s)
{
    const uint32_t joined = concat_values(v, s->value, op->a);

    if (!op->is_unknown && op->result_int != (int64_t)linear_value_bytes(v, joined).len)
        return false;
    s->value = joined;
    return true;
}

/* Applies the conditional write `op` to state `s`: sets the key to `value` if `is_condition_met`.
 * Returns false if the recorded reply contradicts that condition. An operation with an unknown
 * outcome contradicts nothing. */
static bool apply_conditional_write(const struct linear_op *op, struct register_state *s,
                                    bool is_condition_met, uint32_t value)
{
    if (!op->is_unknown && op->result_flag != is_condition_met) return false;
    if (is_condition_met) return apply_write(s, value, op->has_ttl);
    return true;
}

/* Returns whether `op` can run next in state `s` with the recorded result. If so, updates
 * `s`. */
static bool apply_op(struct linear_values *v, const struct linear_op *op, struct register_state *s)
{
    const bool known = !op->is_unknown;

    switch (op->kind) {
    case LINEAR_READ: return op->result_value == s->value;
    case LINEAR_WRITE: return apply_write(s, op->a, op->has_ttl);
    case LINEAR_WRITE_IF_ABSENT: return apply_conditional_write(op, s, s->value == 0, op->a);
    case LINEAR_COMPARE_AND_SET:
        return apply_conditional_write(op, s, s->value != 0 && s->value == op->a, op->b);
    case LINEAR_WRITE_WATCHED:
        /* An EXEC that WATCH aborted is consistent with any value of the key, because the
         * watched value may have changed and then changed back. */
        if (known && !op->result_flag) return true;
        if (s->value != op->a) return false;
        return apply_write(s, op->b, false);
    case LINEAR_SWAP:
        if (known && op->result_value != s->value) return false;
        return apply_write(s, op->a, false);
    case LINEAR_APPEND: return apply_append(v, op, s);
    case LINEAR_ADD: return apply_add(v, op, s);
    case LINEAR_REMOVE:
        if (known && op->result_flag != (s->value != 0)) return false;
        return apply_write(s, 0, false);
    case LINEAR_EXISTS: return !known || op->result_flag == (s->value != 0);
    case LINEAR_TRANSFER: {
        uint32_t after;
        if (!compute_transfer(v, op, s->value, &after)) return false;
        if (known && op->result_value != after) return false;
        return apply_write(s, after, false);
    }
    }
    check(false);
    return false;
}

/* ---- the set of search states already visited ---- */

struct visited_set {
    struct mem *mem;
    struct hash128 *hashes; /* An open-addressing hash table. All-zero cells are free. */
    uint64_t count, cap;
};

/* Adds a hash to the set. Returns true if the hash is new. */
static bool visited_add(struct visited_set *visited, struct hash128 h);

static void visited_grow(struct visited_set *visited)
{
    const struct visited_set old = *visited;

    visited->cap = old.cap > 0 ? old.cap * 2 : 1024;
    visited->count = 0;
    visited->hashes = mem_alloc_zeroed(visited->mem, visited->cap * sizeof *visited->hashes);
    for (uint64_t i = 0; i < old.cap; i++)
        if ((old.hashes[i].lo | old.hashes[i].hi) != 0) (void)visited_add(visited, old.hashes[i]);
    mem_free(visited->mem, old.hashes, old.cap * sizeof *old.hashes);
}

static bool visited_add(struct visited_set *visited, struct hash128 h)
{
    if (visited->count * 2 >= visited->cap) visited_grow(visited);
    if ((h.lo | h.hi) == 0) h.lo = 1;
    uint64_t at = h.lo & (visited->cap - 1);
    for (;; at = (at + 1) & (visited->cap - 1)) {
        const struct hash128 cell = visited->hashes[at];
        if (cell.lo == h.lo && cell.hi == h.hi) return false;
        if ((cell.lo | cell.hi) == 0) break;
    }
    visited->hashes[at] = h;
    visited->count++;
    return true;
}

/* ---- the search ---- */

static const uint32_t NO_INDEX = UINT32_MAX;

/* The call or the reply of an operation whose outcome is known. */
struct history_event {
    uint64_t at_ns;
    uint32_t op;
    bool is_reply;
};

struct linear_search {
    struct linear_values *values;
    const struct linear_op *ops;
    uint32_t n;
    struct mem *mem;

    /* Calls and replies of operations with known outcomes, sorted by time. They form a
     * doubly linked list whose head has the index n_events. */
    struct history_event *events;
    uint32_t n_events;
    /* The links of the doubly linked list of `events`, as array indexes. Each array has
     * n_events + 1 elements, the last of which is the list head. */
    uint32_t *next, *previous;
    /* For each operation, the index of its reply in `events`. */
    uint32_t *reply_event;
    /* Operations with unknown outcomes, sorted by call time. */
    uint32_t *unknown_ops;
    uint32_t n_unknown_ops;
    /* For each operation, whether the search has added the operation to the sequential
     * order being built. */
    bool *is_placed;
    /* For each operation, the index of the previous operation on the same connection whose outcome
     * is known, or NO_INDEX. */
    uint32_t *previous_on_conn;

    struct search_step {
        /* Index of the operation's call in `events`, or NO_INDEX if its outcome is unknown. */
        uint32_t call_event;
        /* If the operation's outcome is unknown, its index in `unknown_ops`. */
        uint32_t unknown_index;
        /* 1 if the search assumes that the key's TTL expired just before this operation,
         * otherwise 0. The search tries both cases. */
        uint8_t assumes_expiry;
        struct register_state state_before;
        struct hash128 placed_hash_before;
    } *steps;
    uint32_t n_steps, longest_order;
    /* A random 128-bit id for each operation. `placed_hash` is the XOR of the ids of the placed
     * operations, and so identifies that set. */
    struct hash128 *op_ids;
    struct register_state state;
    struct hash128 placed_hash;
    struct visited_set visited;
};

static int compare_events(const struct history_event *a, const struct history_event *b)
{
    if (a->at_ns != b->at_ns) return a->at_ns < b->at_ns ? -1 : 1;
    /* At equal times, calls sort before replies, so that the operations count as
     * overlapping. */
    return (int)a->is_reply - (int)b->is_reply;
}

/* Sorts by time with a stable bottom-up merge sort. */
static void sort_events(struct mem *mem, struct history_event *at, uint32_t n)
{
    struct history_event *scratch = mem_alloc(mem, n * sizeof *scratch);

    for (uint32_t width = 1; width < n; width *= 2) {
        for (uint32_t lo = 0; lo < n; lo += 2 * width) {
            const uint32_t mid = lo + width < n ? lo + width : n;
            const uint32_t hi = lo + 2 * width < n ? lo + 2 * width : n;
            uint32_t a = lo, b = mid;
            for (uint32_t i = lo; i < hi; i++) {
                const bool left = a < mid && (b >= hi || compare_events(&at[a], &at[b]) <= 0);
                scratch[i] = left ? at[a++] : at[b++];
            }
        }
        memcpy(at, scratch, n * sizeof *at);
    }
    mem_free(mem, scratch, n * sizeof *scratch);
}

static void build_event_list(struct linear_search *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->n; i++) {
        if (s->ops[i].is_unknown) {
            s->unknown_ops[s->n_unknown_ops++] = i;
            continue;
        }
        s->events[n++] = (struct history_event){s->ops[i].invoked_ns, i, false};
        s->events[n++] = (struct history_event){s->ops[i].completed_ns, i, true};
    }
    s->n_events = n;
    if (n > 0) sort_events(s->mem, s->events, n);
    for (uint32_t i = 0; i <= n; i++) {
        s->next[i] = i == n ? 0 : i + 1;
        s->previous[i] = i == 0 ? n : i - 1;
        if (i < n && s->events[i].is_reply) s->reply_event[s->events[i].op] = i;
    }
}

static bool was_sent_before(const struct linear_op *ops, uint32_t a, uint32_t b)
{
    return ops[a].send_seq != ops[b].send_seq ? ops[a].send_seq < ops[b].send_seq : a < b;
}

/* Fills in `previous_on_conn`. The operations of a connection are ordered by `send_seq`, and by
 * call time if those fields are equal. */
static void link_ops_of_connections(struct linear_search *s)
{
    for (uint32_t i = 0; i < s->n; i++) {
        uint32_t *before = &s->previous_on_conn[i];
        *before = NO_INDEX;
        if (s->ops[i].is_unknown || s->ops[i].conn == 0) continue;
        for (uint32_t k = 0; k < s->n; k++) {
            if (s->ops[k].is_unknown || s->ops[k].conn != s->ops[i].conn) continue;
            if (was_sent_before(s->ops, k, i) &&
                (*before == NO_INDEX || was_sent_before(s->ops, *before, k)))
                *before = k;
        }
    }
}

static void search_init(struct linear_search *s, struct linear_values *values,
                        const struct linear_op *ops, uint32_t n, uint32_t initial)
{
    struct mem *mem = values->mem;
    struct prng prng = prng_seed(n);

    *s = (struct linear_search){.values = values,
                                .ops = ops,
                                .n = n,
                                .mem = mem,
                                .state = {initial, false},
                                .visited.mem = mem};
    s->events = mem_alloc(mem, (2 * n + 1) * sizeof *s->events);
    s->next = mem_alloc(mem, (2 * n + 1) * sizeof *s->next);
    s->previous = mem_alloc(mem, (2 * n + 1) * sizeof *s->previous);
    s->reply_event = mem_alloc(mem, (n + 1) * sizeof *s->reply_event);
    s->unknown_ops = mem_alloc(mem, (n + 1) * sizeof *s->unknown_ops);
    s->is_placed = mem_alloc_zeroed(mem, (n + 1) * sizeof *s->is_placed);
    s->previous_on_conn = mem_alloc(mem, (n + 1) * sizeof *s->previous_on_conn);
    s->steps = mem_alloc(mem, (n + 1) * sizeof *s->steps);
    s->op_ids = mem_alloc(mem, (n + 1) * sizeof *s->op_ids);
    for (uint32_t i = 0; i < n; i++)
        s->op_ids[i] = (struct hash128){prng_next(&prng), prng_next(&prng)};
    build_event_list(s);
    link_ops_of_connections(s);
}

static void search_free(struct linear_search *s)
{
    const uint32_t n = s->n;

    mem_free(s->mem, s->events, (2 * n + 1) * sizeof *s->events);
    mem_free(s->mem, s->next, (2 * n + 1) * sizeof *s->next);
    mem_free(s->mem, s->previous, (2 * n + 1) * sizeof *s->previous);
    mem_free(s->mem, s->reply_event, (n + 1) * sizeof *s->reply_event);
    mem_free(s->mem, s->unknown_ops, (n + 1) * sizeof *s->unknown_ops);
    mem_free(s->mem, s->is_placed, (n + 1) * sizeof *s->is_placed);
    mem_free(s->mem, s->previous_on_conn, (n + 1) * sizeof *s->previous_on_conn);
    mem_free(s->mem, s->steps, (n + 1) * sizeof *s->steps);
    mem_free(s->mem, s->op_ids, (n + 1) * sizeof *s->op_ids);
    mem_free(s->mem, s->visited.hashes, s->visited.cap * sizeof *s->visited.hashes);
}

static void unlink_event(struct linear_search *s, uint32_t m)
{
    s->next[s->previous[m]] = s->next[m];
    s->previous[s->next[m]] = s->previous[m];
}

static void relink_event(struct linear_search *s, uint32_t m)
{
    s->next[s->previous[m]] = m;
    s->previous[s->next[m]] = m;
}

/* The operation that the search will try next to append to the sequential order. */
struct candidate {
    bool is_known;
    /* If the operation's outcome is known, the index of its call in `events`. Otherwise an index in
     * `unknown_ops`. */
    uint32_t at;
    uint8_t assumes_expiry;
};

/* Tries to append the operation `c` to the sequential order being built. Returns false if
 * the operation's recorded result is impossible there, or if the search has already
 * visited the resulting set of operations with the same key state. */
static bool try_place_op(struct linear_search *s, const struct candidate *c)
{
    const uint32_t op = c->is_known ? s->events[c->at].op : s->unknown_ops[c->at];
    const uint32_t before = s->previous_on_conn[op];
    struct register_state after = s->state;

    if (before != NO_INDEX && !s->is_placed[before]) return false;
    if (c->assumes_expiry == 1) {
        if (!after.has_ttl) return false;
        after = (struct register_state){0};
    }
    if (!apply_op(s->values, &s->ops[op], &after)) return false;

    const struct hash128 set = {s->placed_hash.lo ^ s->op_ids[op].lo,
                                s->placed_hash.hi ^ s->op_ids[op].hi};
    const uint64_t salt = (((uint64_t)after.value << 1) | after.has_ttl) *
                          UINT64_C(0x9e3779b97f4a7c15);
    const struct hash128 at = {set.lo ^ salt, set.hi + salt};
    if (!visited_add(&s->visited, at)) return false;

    s->steps[s->n_steps++] = (struct search_step){.call_event = c->is_known ? c->at : NO_INDEX,
                                                  .unknown_index = c->is_known ? NO_INDEX : c->at,
                                                  .assumes_expiry = c->assumes_expiry,
                                                  .state_before = s->state,
                                                  .placed_hash_before = s->placed_hash};
    s->state = after;
    s->placed_hash = set;
    s->is_placed[op] = true;
    if (c->is_known) {
        unlink_event(s, c->at);
        unlink_event(s, s->reply_event[op]);
    }
    if (s->n_steps > s->longest_order) s->longest_order = s->n_steps;
    return true;
}

/* Backtracks by removing the last operation from the sequential order being built, and
 * stores that operation in `c`. Returns false if the order is empty. */
static bool backtrack(struct linear_search *s, struct candidate *c)
{
    if (s->n_steps == 0) return false;
    const struct search_step *step = &s->steps[--s->n_steps];
    const bool known = step->call_event != NO_INDEX;
    const uint32_t op = known ? s->events[step->call_event].op
                              : s->unknown_ops[step->unknown_index];

    s->state = step->state_before;
    s->placed_hash = step->placed_hash_before;
    s->is_placed[op] = false;
    if (known) {
        relink_event(s, s->reply_event[op]);
        relink_event(s, step->call_event);
    }
    *c = (struct candidate){known, known ? step->call_event : step->unknown_index,
                            step->assumes_expiry};
    return true;
}

/* Moves `c` to the next choice of which operation to append to the sequential order being
 * built. Each operation is tried twice: first with the key's current value, and then
 * assuming that the key expired just before the operation. Always returns true. */
static bool next_candidate(const struct linear_search *s, struct candidate *c)
{
    if (c->assumes_expiry == 0) {
        c->assumes_expiry = 1;
        return true;
    }
    c->assumes_expiry = 0;
    c->at = c->is_known ? s->next[c->at] : c->at + 1;
    return true;
}

/* Moves `c` forward, if needed, to an operation that may come next in the sequential
 * order. Such an operation must have started by `first_reply_ns`, the earliest reply time
 * among the operations not yet ordered. Operations with known outcomes are tried first.
 * Returns false if no such operation is left. */
static bool find_eligible_candidate(const struct linear_search *s, struct candidate *c,
                                    uint64_t first_reply_ns)
{
    if (c->is_known) {
        if (c->at != s->n_events && !s->events[c->at].is_reply) return true;
        *c = (struct candidate){false, 0, 0};
    }
    while (c->at < s->n_unknown_ops && s->is_placed[s->unknown_ops[c->at]]) {
        c->at++;
        c->assumes_expiry = 0;
    }
    return c->at < s->n_unknown_ops && s->ops[s->unknown_ops[c->at]].invoked_ns <= first_reply_ns;
}

static uint64_t earliest_unplaced_reply_ns(const struct linear_search *s)
{
    uint32_t m = s->next[s->n_events];

    while (m != s->n_events && !s->events[m].is_reply)
        m = s->next[m];
    return m == s->n_events ? UINT64_MAX : s->events[m].at_ns;
}

static enum linear_result search_run(struct linear_search *s, uint64_t budget)
{
    const uint32_t head = s->n_events;
    struct candidate c = {true, s->next[head], 0};
    uint64_t limit = earliest_unplaced_reply_ns(s);

    while (s->next[head] != head) {
        if (s->visited.count >= budget) return LINEAR_UNDECIDED;
        if (!find_eligible_candidate(s, &c, limit)) {
            if (!backtrack(s, &c)) return LINEAR_INVALID;
            limit = earliest_unplaced_reply_ns(s);
            (void)next_candidate(s, &c);
            continue;
        }
        if (!try_place_op(s, &c)) {
            (void)next_candidate(s, &c);
            continue;
        }
        c = (struct candidate){true, s->next[head], 0};
        limit = earliest_unplaced_reply_ns(s);
    }
    return LINEAR_VALID;
}

enum linear_result linearizability_check(struct linear_values *values, struct linear_op *ops,
                                         uint32_t n, uint32_t initial, uint64_t budget,
                                         uint32_t *longest_order)
{
    struct linear_search s;

    /* Insertion sort is fast here, because histories are nearly sorted. */
    for (uint32_t i = 1; i < n; i++) {
        const struct linear_op op = ops[i];
        uint32_t at = i;
        for (; at > 0 && ops[at - 1].invoked_ns > op.invoked_ns; at--)
            ops[at] = ops[at - 1];
        ops[at] = op;
    }
    search_init(&s, values, ops, n, initial);
    const enum linear_result result = search_run(&s, budget);
    if (longest_order != NULL) *longest_order = s.longest_order;
    search_free(&s);
    return result;
}

/* ---- printing ---- */

static void format_value(struct buf *out, const struct linear_values *v, uint32_t value)
{
    const struct bytes b = linear_value_bytes(v, value);

    if (value == 0) {
        buf_putf(out, "nothing");
        return;
    }
    if (b.len == LINEAR_ACCOUNTS * sizeof(int64_t)) {
        int64_t balances[LINEAR_ACCOUNTS];
        memcpy(balances, b.at, sizeof balances);
        for (uint32_t i = 0; i < LINEAR_ACCOUNTS; i++)
            buf_putf(out, "%s%" PRId64, i > 0 ? "/" : "", balances[i]);
        return;
    }
    buf_putf(out, "\"%.*s%s\"", (int)(b.len < 24 ? b.len : 24), (const char *)b.at,
             b.len > 24 ? "..." : "");
}

static const char *kind_name(enum linear_op_kind kind)
{
    switch (kind) {
    case LINEAR_READ: return "read";
    case LINEAR_WRITE: return "write";
    case LINEAR_WRITE_IF_ABSENT: return "write if absent";
    case LINEAR_COMPARE_AND_SET: return "write if equal";
    case LINEAR_WRITE_WATCHED: return "write if unchanged";
    case LINEAR_SWAP: return "swap";
    case LINEAR_APPEND: return "append";
    case LINEAR_ADD: return "add";
    case LINEAR_REMOVE: return "remove";
    case LINEAR_EXISTS: return "touch";
    case LINEAR_TRANSFER: return "transfer";
    }
    check(false);
    return "";
}

static void format_op_result(struct buf *out, const struct linear_values *v,
                             const struct linear_op *op)
{
    switch (op->kind) {
    case LINEAR_READ:
    case LINEAR_SWAP:
    case LINEAR_TRANSFER: format_value(out, v, op->result_value); break;
    case LINEAR_APPEND:
    case LINEAR_ADD: buf_putf(out, "%" PRId64, op->result_int); break;
    case LINEAR_WRITE: buf_putf(out, "ok"); break;
    case LINEAR_WRITE_IF_ABSENT:
    case LINEAR_COMPARE_AND_SET:
    case LINEAR_WRITE_WATCHED:
    case LINEAR_REMOVE:
    case LINEAR_EXISTS: buf_putf(out, "%s", op->result_flag ? "yes" : "no"); break;
    }
}

void linear_describe_op(struct buf *out, const struct linear_values *values,
                        const struct linear_op *op)
{
    buf_putf(out, "%10.3f ", (double)op->invoked_ns / 1e6);
    if (op->is_unknown)
        buf_putf(out, "%10s", "?");
    else
        buf_putf(out, "%10.3f", (double)op->completed_ns / 1e6);
    buf_putf(out, " ms  client %-2" PRIu32 " %s", op->client, kind_name(op->kind));
    if (op->a != 0) buf_putf(out, " ");
    if (op->a != 0) format_value(out, values, op->a);
    if (op->b != 0) buf_putf(out, " -> ");
    if (op->b != 0) format_value(out, values, op->b);
    if (op->amount != 0) buf_putf(out, " %" PRId64, op->amount);
    if (op->kind == LINEAR_TRANSFER) buf_putf(out, " from %u to %u", op->from, op->to);
    buf_putf(out, ": ");
    if (op->is_unknown)
        buf_putf(out, "unknown");
    else
        format_op_result(out, values, op);
    buf_putf(out, "\n");
}
