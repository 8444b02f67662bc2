/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SCAN, KEYS and RANDOMKEY for one shard. Keys are visited in order of their
 * places (struct key_place).
 *
 * These commands skip expired keys and leave them for background expiry. Deleting them
 * here would turn every scan into a log write. They also skip the keys that the client's
 * user may not access, and the old copies of keys that another keyspace has adopted. */
#include "base/check.h"
#include "base/glob.h"
#include "base/text.h"
#include "data/caller.h"
#include "data/collection/field_ttl.h"
#include "data/eval.h"
#include "script/cache.h"

enum {
    SCAN_COUNT = 10, /* Default for COUNT: keys examined per call. */
    /* One SCAN call stops once the keys that it has found take this many bytes. */
    FOUND_BYTES_MAX = 1 << 20,
    /* KEYS examines at most this multiple of the number of keys that one SCAN call may
     * examine. */
    KEYS_SCANS = 4,
    /* RANDOMKEY starts at a random position, and then skips up to this many keys. */
    RANDOM_STEPS = 16,
};

static_assert(SCAN_COUNT > 0, "each call must make progress");

struct walk {
    const struct command_call *call;
    /* `place` is the position in the shard's iteration order of the key returned last. */
    struct key_place from, place;
    uint32_t skip;
};

static struct walk walk_from(const struct command_call *call, uint64_t from)
{
    return (struct walk){.call = call, .from = {from}};
}

static bool walk_next(struct walk *w, struct bytes *key, struct item *item)
{
    const struct view *view = w->call->view;
    struct key_place place;

    if (!view->walk(view->ctx, w->from, w->skip, &place, key, item)) return false;
    if (w->skip > 0 && place.v == w->place.v) {
        w->skip++;
    } else {
        w->from = place;
        w->place = place;
        w->skip = 1;
    }
    return true;
}

static bool lives(const struct command_call *call, const struct item *item)
{
    return !item_is_over(item, call_expiry_time(call));
}

/* Returns whether the reply may contain `key`. Adds the work for the user's patterns to *steps. */
static bool is_permitted(const struct command_call *call, struct bytes key, uint64_t *steps)
{
    const struct view *view = call->view;
    const struct caller *caller = call->caller;

    if (UNLIKELY(view->has_left != NULL) && view->has_left(view->ctx, key)) return false;
    if (caller == NULL) return true;
    const uint64_t before = caller->match_steps(caller);
    const bool may_see = caller_may_see(caller, call->command, key, EXPOSES_NAME);
    *steps += caller->match_steps(caller) - before;
    return may_see;
}

struct scan {
    uint64_t from;
    uint64_t count;
    bool matching, typed;
    struct bytes pattern, type;
};

static bool scan_wants(const struct scan *s, struct glob *glob, struct bytes key,
                       const struct item *item)
{
    if (s->typed && !bytes_equal_nocase(s->type, eval_type_name(item->type))) return false;
    return !s->matching || glob_test(glob, key);
}

/* Replies to SCAN with [next position, [key ...]], where a position is a point in the
 * shard's iteration order. The client's cursor keeps only the high bits of a position, so
 * several keys can have the same cursor. The call never stops between two such keys,
 * because a key could then be returned twice or missed.
 *
 * Keys that the user may not access do not count toward COUNT. Otherwise a small COUNT
 * would return many empty pages, with a cursor for each such key. */
static void scan_reply(const struct command_call *call, const struct scan *s)
{
    struct walk w = walk_from(call, s->from);
    struct buf found_buf = scratch_new(call);
    struct reply found = {&found_buf, call->reply->version};
    struct glob glob = glob_open(found_buf.mem, s->pattern);
    uint64_t looked = 0, hidden = 0, n_found = 0, last = 0;
    struct bytes key;
    struct item item;
    bool end = true;

    while (walk_next(&w, &key, &item)) {
        const uint64_t stop = w.place.v >> KEY_PLACE_CURSOR_CUT;
        const bool enough = looked >= s->count || found_buf.len >= FOUND_BYTES_MAX ||
                            glob.steps >= GLOB_BATCH_STEPS ||
                            (hidden > 0 && looked + hidden >= call->steps_max);
        if (enough && stop != last) {
            end = false;
            break;
        }
        last = stop;
        if (!is_permitted(call, key, &glob.steps)) {
            hidden++;
            continue;
        }
        looked++;
        if (!lives(call, &item) || !scan_wants(s, &glob, key, &item)) continue;
        reply_bulk(&found, key);
        n_found++;
    }

    reply_array(call->reply, 2);
    if (end)
        reply_bulk_str(call->reply, "end");
    else
        reply_bulk_int(call->reply, (int64_t)((last + 1) << KEY_PLACE_CURSOR_CUT));
    reply_array(call->reply, n_found);
    buf_put(call->reply->out, found_buf.at, found_buf.len);
    scripts_charge_matching(call->scripts, glob.steps);
    glob_close(&glob);
    buf_free(&found_buf);
}

static bool place_read(const struct command_call *call, uint64_t *out)
{
    int64_t v;

    if (!parse_i64(call->args[1], &v) || v < 0) {
        eval_refuse(call, ERROR_CURSOR);
        return false;
    }
    *out = (uint64_t)v;
    return true;
}

static bool scan_options_read(const struct command_call *call, struct scan *s)
{
    for (uint32_t i = 2; i < call->n_args; i += 2) {
        const struct bytes word = call->args[i];
        const bool has_value = i + 1 < call->n_args;

        if (has_value && bytes_equal_nocase(word, "count")) {
            int64_t count;
            if (!eval_arg_i64(call, i + 1, &count)) return false;
            if (count < 1) {
                eval_refuse(call, ERROR_SYNTAX);
                return false;
            }
            s->count = (uint64_t)count;
        } else if (has_value && bytes_equal_nocase(word, "match")) {
            s->pattern = call->args[i + 1];
            s->matching = !bytes_equal(s->pattern, BYTES_OF("*"));
        } else if (has_value && bytes_equal_nocase(word, "type")) {
            s->type = call->args[i + 1];
            s->typed = true;
        } else {
            eval_refuse(call, ERROR_SYNTAX);
            return false;
        }
    }
    return true;
}

/* Implements "SCAN place [MATCH pattern] [COUNT count] [TYPE type]" for one shard. The
 * server has already converted the client's cursor to `place`, a position in the shard's
 * iteration order. */
void eval_scan(const struct command_call *call)
{
    struct scan s = {.count = SCAN_COUNT};

    if (!place_read(call, &s.from) || !scan_options_read(call, &s)) return;
    if (s.count > call->steps_max) s.count = call->steps_max;
    if (s.count == 0) s.count = 1;
    scan_reply(call, &s);
}

/* Replies to KEYS inside an EXEC. If the shard has too many keys to list in one event
 * loop iteration, the whole EXEC is rolled back. The server that the client is connected
 * to then executes KEYS in several steps instead. */
void eval_keys(const struct command_call *call)
{
    struct walk w = walk_from(call, 0);
    const struct scan s = {.matching = !bytes_equal(call->args[1], BYTES_OF("*")),
                           .pattern = call->args[1]};
    struct buf found = scratch_new(call);
    struct glob glob = glob_open(found.mem, s.pattern);
    uint64_t n_found = 0;
    struct bytes key;
    struct item item;
    bool fits = call->view->count(call->view->ctx) <= (uint64_t)KEYS_SCANS * call->steps_max;

    while (fits && walk_next(&w, &key, &item)) {
        if (lives(call, &item) && scan_wants(&s, &glob, key, &item) &&
            is_permitted(call, key, &glob.steps)) {
            reply_bulk(&(struct reply){&found, call->reply->version}, key);
            n_found++;
        }
        fits = found.len <= FOUND_BYTES_MAX &&
               glob.steps <= (uint64_t)KEYS_SCANS * GLOB_BATCH_STEPS;
    }
    scripts_charge_matching(call->scripts, glob.steps);
    glob_close(&glob);
    if (fits) {
        reply_array(call->reply, n_found);
        buf_put(call->reply->out, found.at, found.len);
    } else {
        eval_refuse(call, ERROR_EXEC_KEYS);
        *call->stopped = true;
    }
    buf_free(&found);
}

/* Returns a random position in the shard's iteration order between the first key (at
 * `first`) and the last key. The position of the last key is unknown, so each random
 * position that turns out to be past the last key becomes the upper limit for the next
 * attempt. A few attempts suffice for any range of hash slots. */
static uint64_t random_place(const struct command_call *call, uint64_t first)
{
    uint64_t end = UINT64_C(1) << KEY_PLACE_BITS;

    for (int draw = 0; draw < 2 * KEY_PLACE_BITS; draw++) {
        const uint64_t at = first + prng_below(call->prng, end - first);
        struct walk w = walk_from(call, at);
        struct bytes key;
        struct item item;

        if (walk_next(&w, &key, &item)) return at;
        end = at;
        if (end == first) break;
    }
    return first;
}

/* Implements RANDOMKEY. Taking the first key after a random position in the iteration
 * order would favor keys that follow a wide gap, and would almost never pick the first
 * key. Skipping a random number of further keys reduces that bias. */
void eval_randomkey(const struct command_call *call)
{
    struct walk w = walk_from(call, 0);
    struct buf picked = scratch_new(call);
    struct bytes key;
    struct item item;
    uint64_t steps = 0;
    bool found = false;

    if (walk_next(&w, &key, &item)) {
        uint64_t left = prng_below(call->prng, RANDOM_STEPS);
        w = walk_from(call, random_place(call, w.place.v));
        for (uint32_t step = 0; step < call->steps_max && steps < GLOB_BATCH_STEPS; step++) {
            if (!walk_next(&w, &key, &item)) {
                w = walk_from(call, 0);
                continue;
            }
            if (!lives(call, &item) || !is_permitted(call, key, &steps)) continue;
            picked.len = 0;
            buf_put(&picked, key.at, key.len);
            found = true;
            if (left-- == 0) break;
        }
    }
    if (found)
        reply_bulk(call->reply, buf_bytes(&picked));
    else
        reply_null(call->reply);
    buf_free(&picked);
}
