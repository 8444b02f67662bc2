/* SPDX-License-Identifier: Apache-2.0 */
/* Implements SCAN, KEYS and RANDOMKEY for one shard. Keys are visited in order of their positions
 * (struct key_position).
 *
 * These commands skip expired keys and leave them for background expiry. Deleting them here would
 * turn every scan into a log write. They also skip the keys that the client's user may not access,
 * and the old copies of keys that another keyspace has adopted. */
#include "base/check.h"
#include "base/coroutine.h"
#include "base/glob/glob.h"
#include "base/text.h"
#include "data/caller.h"
#include "data/collection/field_ttl.h"
#include "data/eval.h"
#include "data/scan_options.h"
#include "data/type.h"
#include "script/cache.h"

enum {
    /* One SCAN call stops once the keys that it has found take this many bytes. */
    FOUND_BYTES_MAX = 1 << 20,
    /* KEYS examines at most this multiple of the number of keys that one SCAN call may
     * examine. */
    KEYS_LIMIT_FACTOR = 4,
    /* RANDOMKEY starts at a random position, and then skips up to this many keys. */
    RANDOMKEY_SKIP_MAX = 16,
    WORK_PER_STEP = 16, /* Converts the steps of a walk to the units of coroutine_charge(). */
};

static struct key_walk walk_from(uint64_t from)
{
    return (struct key_walk){.at = {from}, .steps = WALK_STEPS};
}

static bool next_key(const struct command_call *call, struct key_walk *w, struct bytes *key,
                     struct item *item)
{
    return call->view->next_key(call->view->ctx, w, key, item);
}

/* Like next_key(), for a command that cannot return a cursor. A paused walk continues, which may
 * suspend the command. */
static bool next_key_or_end(const struct command_call *call, struct key_walk *w, struct bytes *key,
                            struct item *item)
{
    while (!next_key(call, w, key, item)) {
        if (!w->is_paused || call->may_give_up_search) return false;
        coroutine_charge(eval_scratch_allocator(call), WALK_STEPS * WORK_PER_STEP);
        w->steps = WALK_STEPS;
    }
    return true;
}

static bool is_unexpired(const struct command_call *call, const struct item *item)
{
    return !item_is_fully_expired(item, call_now_for_expiry(call));
}

/* Returns whether the user may see `key` in the reply. Adds the cost of matching the user's ACL
 * patterns to *steps. */
static bool may_return_key(const struct command_call *call, struct bytes key, uint64_t *steps)
{
    const struct view *view = call->view;
    const struct caller_permissions *caller = call->caller;

    if (UNLIKELY(view->is_moved_out != NULL) && view->is_moved_out(view->ctx, key)) return false;
    if (caller == NULL) return true;
    const uint64_t before = caller->match_steps(caller);
    const bool may_see = caller_may_see_key(caller, call->command, key, EXPOSES_NAME);
    *steps += caller->match_steps(caller) - before;
    return may_see;
}

static bool matches_scan_filter(const struct scan_options *s, struct glob *glob, struct bytes key,
                                const struct item *item)
{
    if (s->type != NULL && !bytes_equal_nocase(*s->type, data_type_of(item->type)->name))
        return false;
    return !s->has_pattern || glob_matches_text(glob, key);
}

/* Replies to SCAN with [next position, [key ...]], where a position is a point in the
 * shard's iteration order. The client's cursor keeps only the high bits of a position, so
 * several keys can have the same cursor. The call never stops between two such keys,
 * because a key could then be returned twice or missed. After many deleted keys, the call returns
 * a position even if it has found no key.
 *
 * Keys that the user may not access do not count toward COUNT. Otherwise a small COUNT
 * would return many empty pages, with a cursor for each such key. */
static void scan_and_reply(const struct command_call *call, uint64_t from,
                           const struct scan_options *s)
{
    struct key_walk w = walk_from(from);
    struct buf found_buf = eval_scratch_buf(call);
    struct reply found = {&found_buf, call->reply->version};
    struct glob glob = glob_compile(found_buf.mem, s->pattern);
    uint64_t n_examined = 0, hidden = 0, n_found = 0;
    uint64_t last = from >> SCAN_CURSOR_DROPPED_BITS;
    struct bytes key;
    struct item item;
    bool end = true;

    while (next_key(call, &w, &key, &item) || w.is_paused) {
        const uint64_t cursor = w.at.v >> SCAN_CURSOR_DROPPED_BITS;
        const bool enough = n_examined >= s->count || found_buf.len >= FOUND_BYTES_MAX ||
                            glob.steps >= GLOB_BATCH_STEPS ||
                            (hidden > 0 && n_examined + hidden >= call->scan_keys_max);
        if ((enough || w.is_paused) && cursor != last) {
            end = false;
            break;
        }
        if (w.is_paused) continue;
        coroutine_add_work(found_buf.mem, WORK_PER_STEP / 2);
        last = cursor;
        if (!may_return_key(call, key, &glob.steps)) {
            hidden++;
            continue;
        }
        n_examined++;
        if (!is_unexpired(call, &item) || !matches_scan_filter(s, &glob, key, &item)) continue;
        reply_bulk(&found, key);
        n_found++;
    }

    reply_array(call->reply, 2);
    if (end)
        reply_bulk_str(call->reply, "end");
    else
        reply_bulk_int(call->reply,
                       (int64_t)(w.at.v >> SCAN_CURSOR_DROPPED_BITS << SCAN_CURSOR_DROPPED_BITS));
    reply_array(call->reply, n_found);
    buf_put(call->reply->out, found_buf.at, found_buf.len);
    scripts_charge_glob_time(call->scripts, glob.steps);
    glob_free(&glob);
    buf_free(&found_buf);
}

/* Implements "SCAN position [MATCH pattern] [COUNT count] [TYPE type]" for one shard. The server
 * has already converted the client's cursor to a position in the shard's iteration order. */
void eval_scan(const struct command_call *call)
{
    struct scan_options s = {0};
    uint64_t from;
    const enum error_code error = parse_nonnegative_i64(call->args[1], &from)
                                      ? scan_options_parse(COMMAND_SCAN, call->args, call->n_args,
                                                           &s)
                                      : ERROR_CURSOR;

    if (!eval_require_ok(call, error)) return;
    if (s.count > call->scan_keys_max) s.count = call->scan_keys_max;
    if (s.count == 0) s.count = 1;
    scan_and_reply(call, from, &s);
}

/* Replies to KEYS inside an EXEC. If the shard has too many keys to list in one event
 * loop iteration, the whole EXEC is rolled back. The server that the client is connected
 * to then executes KEYS in several steps instead. */
void eval_keys(const struct command_call *call)
{
    struct key_walk w = walk_from(0);
    const struct scan_options s = {.has_pattern = !bytes_equal(call->args[1], BYTES_OF("*")),
                                   .pattern = call->args[1]};
    struct buf found = eval_scratch_buf(call);
    struct glob glob = glob_compile(found.mem, s.pattern);
    uint64_t n_found = 0;
    struct bytes key;
    struct item item;
    bool fits = call->view->count_keys(call->view->ctx) <=
                (uint64_t)KEYS_LIMIT_FACTOR * call->scan_keys_max;

    while (fits && next_key_or_end(call, &w, &key, &item)) {
        if (is_unexpired(call, &item) && matches_scan_filter(&s, &glob, key, &item) &&
            may_return_key(call, key, &glob.steps)) {
            reply_bulk(&(struct reply){&found, call->reply->version}, key);
            n_found++;
        }
        fits = found.len <= FOUND_BYTES_MAX &&
               glob.steps <= (uint64_t)KEYS_LIMIT_FACTOR * GLOB_BATCH_STEPS;
    }
    scripts_charge_glob_time(call->scripts, glob.steps);
    glob_free(&glob);
    if (fits) {
        reply_array(call->reply, n_found);
        buf_put(call->reply->out, found.at, found.len);
    } else {
        eval_reply_error(call, ERROR_EXEC_KEYS);
        *call->aborted = true;
    }
    buf_free(&found);
}

/* Moves the walk `w` from the first key to a random position before the last key. The position of
 * the last key is unknown, so each random position that turns out to be past the last key becomes
 * the upper limit for the next attempt. A few attempts suffice for any range of hash slots. */
static void move_to_random_position(const struct command_call *call, struct key_walk *w)
{
    const uint64_t first = w->at.v;
    uint64_t end = UINT64_C(1) << KEY_POSITION_BITS;
    struct bytes key;
    struct item item;

    for (int draw = 0; draw < 2 * KEY_POSITION_BITS && end > first && !w->is_paused; draw++) {
        const uint64_t at = first + prng_below(call->prng, end - first);
        *w = (struct key_walk){.at = {at}, .end = {end}, .steps = w->steps};
        if (next_key_or_end(call, w, &key, &item)) break;
        end = at;
    }
    w->end.v = w->skip = 0;
}

/* Implements RANDOMKEY. Taking the first key after a random position in the iteration
 * order would favor keys that follow a wide gap, and would almost never pick the first
 * key. Skipping a random number of further keys reduces that bias.
 *
 * If the search passes too many deleted, expired or hidden keys, a client's server continues it
 * with SCAN. */
void eval_randomkey(const struct command_call *call)
{
    struct key_walk w = walk_from(0);
    struct buf picked = eval_scratch_buf(call);
    struct bytes key;
    struct item item;
    uint64_t steps = 0, left = 0, n_laps = 0;
    bool found = false;
    const bool has_keys = next_key_or_end(call, &w, &key, &item);

    if (has_keys) {
        left = prng_below(call->prng, RANDOMKEY_SKIP_MAX);
        move_to_random_position(call, &w);
    }
    for (uint64_t n = 0; has_keys && !w.is_paused && (found || n_laps < 2); n++) {
        if (n >= call->scan_keys_max || steps >= GLOB_BATCH_STEPS) break;
        if (!next_key_or_end(call, &w, &key, &item)) {
            if (w.is_paused) break;
            w = (struct key_walk){.steps = w.steps};
            n_laps++;
            continue;
        }
        if (!is_unexpired(call, &item) || !may_return_key(call, key, &steps)) continue;
        buf_set(&picked, key);
        found = true;
        if (left-- == 0) break;
    }
    if (found)
        reply_bulk(call->reply, buf_bytes(&picked));
    else if (call->may_give_up_search && (has_keys || w.is_paused) && n_laps < 2)
        reply_int(call->reply, 0);
    else
        reply_null(call->reply);
    buf_free(&picked);
}
