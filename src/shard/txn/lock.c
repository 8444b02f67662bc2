/* SPDX-License-Identifier: Apache-2.0 */
/* Implements LOCK and FENCE. A lock is a lease with a fencing token, and the shard itself
 * checks the token.
 *
 * A lock is a system item (data/item.h). The entry that grants the lock writes the item
 * and the shard's last token. LOCK RELEASE removes the item, or the leader does when the
 * lease ends.
 *
 *    key u8 SYSTEM_LOCK, name   value u8 format 1, u64 token, u32 TTL in ms, owner
 *                               or    u8 format 2, u64 token, u32 TTL, u32 ms used, owner
 *    key u8 SYSTEM_FENCING_TOKEN        value u8 format 1, u64 token, u32 epoch of the token
 *
 * Leases exist only in the leader's memory and use its monotonic clock, so wall clocks
 * cannot end them. A new leader restarts each lease with the item's remaining time: the
 * TTL minus the part that a planned leader transfer has logged as used (lock_carry.c). A
 * renewal for longer than that remaining time must therefore be logged before the owner
 * gets the reply.
 *
 * The next token is the last token plus 1, or the Unix time in microseconds if that is
 * larger. Tokens stay below 2^53, the largest exact integer in JavaScript, until the year
 * 2255. The last token can be lost with the log (FORCE, recover) or with the shard (DROP,
 * restore into another cluster). Then only the time keeps tokens increasing. So a leader
 * issues the first token of an epoch only after it has led for longer than two servers'
 * clocks may differ.
 *
 * FENCE checks only the item, not the lease. While the item has the token, no other
 * client was granted the lock, even if the lease ended long ago. */
#include "base/hash.h"
#include "base/text.h"
#include "data/caller.h"
#include "meta/meta.h"
#include "shard/reshard/hooks.h"
#include "shard/shard_internal.h"
#include "shard/txn/lock_move.h"
#include "shard/txn/record_codec.h"

enum {
    NAME_MAX_BYTES = SYSTEM_KEY_MAX - 1,
    LOCKS_MAX = 65536,
    DAY_MS = 86400000,
    EARLY_MS = 1000,
    EXPIRED_MAX = 128, /* Maximum expired locks removed per log entry. */
    LISTED = 256,      /* Approximate number of locks per LOCK LIST page. */
    /* Retry delay if the leader cannot log the removal of an expired lock. */
    AGAIN_MS = 100,
};
#define TOKEN_MAX ((INT64_C(1) << 53) - 1)
/* A new leader may have to wait before it issues the first fencing token. Requests that
 * wait for that use this value in shard_parking.what, instead of a lock's hash. */
#define TOKENS UINT64_MAX

struct lease {
    /* Heap node keyed by the lease's end time, in ns of the leader's monotonic clock. */
    struct heap_node end;
    struct log_index granted;
    uint32_t ttl_ms;
    uint32_t len;
    uint8_t name[];
};

struct ask { /* The arguments of LOCK ACQUIRE. */
    struct bytes name, owner;
    int64_t ttl_ms, wait_ms;
};

static uint64_t name_hash(struct bytes name)
{
    return hash64(name);
}

static struct bytes name_of(const struct lease *lease)
{
    return (struct bytes){lease->name, lease->len};
}

static struct instant after(const struct shard *s, uint64_t ms)
{
    return (struct instant){s->now.ns + ms * NS_PER_MS};
}

/* ---- items ---- */

static uint32_t remaining_ms(const struct lock *lock)
{
    return lock->ttl_ms - lock->used_ms;
}

struct item_key {
    uint8_t at[SYSTEM_KEY_MAX];
    size_t len;
};

static struct bytes key_of(struct item_key *room, enum system_kind kind, struct bytes name)
{
    room->at[0] = (uint8_t)kind;
    if (name.len > 0) memcpy(room->at + 1, name.at, name.len);
    return (struct bytes){room->at, 1 + name.len};
}

/* Decodes a lock item. The WAL and the storage engine have checksums, and a resharding
 * validates the locks that it receives, so a malformed value is a bug and aborts. */
static struct lock read_lock(struct bytes value)
{
    struct lock lock;

    check(lock_decode(value, &lock));
    return lock;
}

static bool find(struct shard *s, enum system_kind kind, struct bytes name, struct lock *out)
{
    struct item_key key;
    struct item item;
    const bool found = store_find_system_item(s->store, key_of(&key, kind, name), &item);

    evaluation_saw(s, found, &item);
    if (found) *out = read_lock(item.value);
    return found;
}

/* Encodes a lock for the store. Older servers do not know `used_ms`; as new leaders they
 * restart a lock's timer from the TTL field. So while the cluster has older servers, this
 * function uses format 1 and puts the remaining time in the TTL field. */
static void encode(const struct shard *s, const struct lock *lock, struct buf *out)
{
    const struct meta *m = s->config.meta;
    struct lock stored = *lock;

    if (m != NULL && m->cluster.feature < META_FEATURE_LOCK_REMAINDER)
        stored = (struct lock){lock->token, remaining_ms(lock), lock->owner, 0};
    lock_encode(out, &stored);
}

static void put(struct shard *s, enum system_kind kind, struct bytes name, const struct lock *lock,
                bool is_new)
{
    struct buf value = buf_new(s->config.mem);
    struct item_key key;

    encode(s, lock, &value);
    const struct effect e = {
        .kind = EFFECT_PUT,
        .flags = EFFECT_SYSTEM | (is_new ? EFFECT_CREATED : 0),
        .type = ITEM_STRING,
        .key = key_of(&key, kind, name),
        .value = buf_bytes(&value),
    };
    shard_emit(s, &e);
    buf_free(&value);
}

static void clear(struct shard *s, struct bytes name)
{
    struct item_key key;
    const struct effect e = {
        .kind = EFFECT_DELETE, .flags = EFFECT_SYSTEM, .key = key_of(&key, SYSTEM_LOCK, name)};

    shard_emit(s, &e);
}

/* ---- leases ---- */

static struct lease *lease_find(const struct shard *s, struct bytes name)
{
    return hmap_find(&s->locks.leases, name_hash(name));
}

static struct lease *lease_new(struct shard *s, struct bytes name)
{
    struct lease *lease = mem_alloc_zeroed(s->config.mem, sizeof *lease + name.len);

    lease->len = (uint32_t)name.len;
    memcpy(lease->name, name.at, name.len);
    hmap_put(&s->locks.leases, name_hash(name), lease);
    return lease;
}

static void lease_set(struct shard *s, struct lease *lease, uint32_t ttl_ms)
{
    lease->ttl_ms = ttl_ms;
    heap_set(&s->locks.ends, &lease->end, after(s, ttl_ms).ns);
}

static void lease_free(struct shard *s, struct lease *lease)
{
    hmap_remove(&s->locks.leases, name_hash(name_of(lease)));
    heap_remove(&s->locks.ends, &lease->end);
    mem_free(s->config.mem, lease, sizeof *lease + lease->len);
}

/* Returns whether the lock's time has run out. The time does not begin before the entry
 * that grants the lock is committed. */
static bool has_ended(const struct shard *s, const struct lease *lease)
{
    return lease->end.key <= s->now.ns && lease->granted.v <= s->applied.v;
}

void shard_note_freed(struct shard *s, uint64_t what)
{
    buf_put(&s->locks.freed, &what, sizeof what);
}

/* ---- the leader's duties ---- */

void lock_begin(struct shard *s)
{
    s->locks.leases = hmap_new(s->config.mem);
    s->locks.ends = heap_new(s->config.mem);
    s->locks.freed = buf_new(s->config.mem);
}

void lock_end(struct shard *s)
{
    lock_free(s);
    s->locks = (struct shard_locks){.term = {0}};
    lock_begin(s);
}

void lock_free(struct shard *s)
{
    struct heap_node *node;

    while ((node = heap_min(&s->locks.ends)) != NULL)
        lease_free(s, (struct lease *)(void *)node);
    hmap_free(&s->locks.leases);
    heap_free(&s->locks.ends);
    buf_free(&s->locks.freed);
}

static bool next_lock(const struct shard *s, struct key_position *from, uint32_t *skip,
                      struct bytes *name, struct lock *lock)
{
    struct key_position place;
    struct bytes key;
    struct item item;

    if (!store_next_key(s->store, *from, *skip, &place, &key, &item) ||
        place.v >= system_kind_start(SYSTEM_LOCK + 1).v)
        return false;
    *skip = place.v == from->v ? *skip + 1 : 1;
    *from = place;
    *name = (struct bytes){key.at + 1, key.len - 1};
    *lock = read_lock(item.value);
    return true;
}

static void take_over(struct shard *s)
{
    struct key_position from = system_kind_start(SYSTEM_LOCK);
    uint32_t skip = 0;
    struct bytes name;
    struct lock lock;

    s->locks.term = s->lead_term;
    s->locks.begun = s->now;
    while (next_lock(s, &from, &skip, &name, &lock))
        lease_set(s, lease_new(s, name), remaining_ms(&lock));
    s->locks.has_last = find(s, SYSTEM_FENCING_TOKEN, (struct bytes){NULL, 0}, &lock);
}

bool lock_emit_remaining(struct shard *s, struct key_position *place, uint32_t *skip, uint32_t most)
{
    struct bytes name;
    struct lock lock;

    for (; most > 0; most--) {
        if (!next_lock(s, place, skip, &name, &lock)) return false;
        const struct lease *lease = lease_find(s, name);
        /* The entry that grants the lock is not committed, so the lock's time has not
         * begun. */
        if (lease->granted.v > s->applied.v) continue;
        const uint64_t left_ns = lease->end.key > s->now.ns ? lease->end.key - s->now.ns : 1;
        const uint64_t left_ms = (left_ns + NS_PER_MS - 1) / NS_PER_MS;
        if (left_ms >= remaining_ms(&lock)) continue;
        lock.used_ms = lock.ttl_ms - (uint32_t)left_ms;
        put(s, SYSTEM_LOCK, name, &lock, false);
    }
    return true;
}

bool lock_is_sound(const struct shard *s)
{
    struct key_position from = system_kind_start(SYSTEM_LOCK);
    uint32_t skip = 0;
    uint64_t n = 0;
    struct bytes name;
    struct lock lock;

    if (!s->ready || s->locks.term.v != s->lead_term.v) return true;
    for (; next_lock(s, &from, &skip, &name, &lock); n++)
        if (lease_find(s, name) == NULL) return false;
    return n == shard_locks(s);
}

static struct lease *due(const struct shard *s)
{
    struct heap_node *node = heap_min(&s->locks.ends);

    return node != NULL && node->key <= s->now.ns ? (struct lease *)(void *)node : NULL;
}

static void expire(struct shard *s)
{
    struct lease *lease;
    struct shard_reply_condition condition;

    if (due(s) == NULL || raft_may_propose(s->raft) != RAFT_PROPOSED) return;
    evaluation_begin(s, s->wall);
    for (uint32_t n = 0; n < EXPIRED_MAX && (lease = due(s)) != NULL; n++) {
        if (!has_ended(s, lease)) {
            lease_set(s, lease, lease->ttl_ms);
            continue;
        }
        /* The destinations of a resharding would not learn of a release after END. */
        if (reshard_is_frozen(s, name_of(lease))) {
            heap_set(&s->locks.ends, &lease->end, after(s, AGAIN_MS).ns);
            continue;
        }
        clear(s, name_of(lease));
        shard_note_freed(s, name_hash(name_of(lease)));
        lease_free(s, lease);
    }
    evaluation_end(s, READ_ANY, &condition);
}

void lock_on_iteration(struct shard *s)
{
    struct shard_locks *l = &s->locks;

    if (!s->ready || s->site != NULL) return;
    if (l->early.ns != 0 && l->early.ns <= s->now.ns) {
        l->early.ns = 0;
        shard_note_freed(s, TOKENS);
    }
    expire(s);
}

struct instant lock_wake(struct shard *s)
{
    /* A destination of a resharding starts the leases when it begins to serve. */
    if (!s->ready || s->site != NULL || s->reshard.importing) return (struct instant){0};
    if (s->locks.term.v != s->lead_term.v) take_over(s);

    const struct heap_node *node = heap_min(&s->locks.ends);
    struct instant wake = s->locks.early;
    if (node != NULL && (wake.ns == 0 || node->key < wake.ns)) wake.ns = node->key;
    return wake.ns != 0 && wake.ns <= s->now.ns ? after(s, AGAIN_MS) : wake;
}

bool shard_freed(struct shard *s, uint64_t *what)
{
    struct buf *freed = &s->locks.freed;

    if (freed->len == 0) return false;
    memcpy(what, freed->at, sizeof *what);
    buf_remove_prefix(freed, sizeof *what);
    return true;
}

uint64_t shard_locks(const struct shard *s)
{
    return s->locks.leases.count;
}

/* ---- arguments ---- */

static bool is_name(struct bytes b)
{
    return b.len > 0 && b.len <= NAME_MAX_BYTES;
}

static enum error_code read_ttl(struct bytes text, int64_t *ms)
{
    return parse_i64(text, ms) && *ms > 0 && *ms <= DAY_MS ? ERROR_NONE : ERROR_LOCK_TTL;
}

static enum error_code read_token(struct bytes text, uint64_t *token)
{
    int64_t v;

    if (!parse_i64(text, &v) || v <= 0 || v > TOKEN_MAX) return ERROR_LOCK_TOKEN;
    *token = (uint64_t)v;
    return ERROR_NONE;
}

/* Parses LOCK ACQUIRE name ttl-ms [OWNER id] [WAIT ms]. */
static enum error_code read_ask(const struct bytes *args, uint32_t n_args, struct ask *ask)
{
    *ask = (struct ask){.name = args[2]};
    enum error_code o = is_name(args[2]) ? read_ttl(args[3], &ask->ttl_ms) : ERROR_LOCK_NAME;

    for (uint32_t i = 4; o == ERROR_NONE && i < n_args; i += 2) {
        const struct bytes value = i + 1 < n_args ? args[i + 1] : (struct bytes){NULL, 0};
        if (i + 1 < n_args && bytes_equal_nocase(args[i], "owner")) {
            ask->owner = value;
            if (!is_name(value)) o = ERROR_LOCK_NAME;
        } else if (i + 1 < n_args && bytes_equal_nocase(args[i], "wait")) {
            if (!parse_i64(value, &ask->wait_ms) || ask->wait_ms < 0 || ask->wait_ms > DAY_MS)
                o = ERROR_LOCK_WAIT;
        } else {
            o = ERROR_SYNTAX;
        }
    }
    return o;
}

uint64_t shard_patience(const struct command *command, const struct bytes *args, uint32_t n_args)
{
    struct ask ask;

    if (command->id != COMMAND_LOCK_ACQUIRE) return 0;
    return read_ask(args, n_args, &ask) == ERROR_NONE ? (uint64_t)ask.wait_ms : 0;
}

/* ---- LOCK ACQUIRE ---- */

enum standing {
    STANDING_FREE = 1,
    /* The lock is already held by the owner that the request names with OWNER. */
    STANDING_OWN,
    /* Another client holds the lock, or earlier requests are waiting for it. */
    STANDING_HELD,
    /* The lock is free, but this new leader must first wait out the possible clock
     * difference between servers. No fencing token has been issued since the shard was
     * created or last recovered by force, so the next token depends on the clock alone to
     * be higher than all earlier ones. */
    STANDING_EARLY,
};

static bool is_early(struct shard *s)
{
    const struct bytes none = {NULL, 0};
    struct lock last;

    if (s->now.ns >= s->locks.begun.ns + EARLY_MS * NS_PER_MS) return false;
    return !find(s, SYSTEM_FENCING_TOKEN, none, &last) || last.ttl_ms != term_epoch(s->lead_term);
}

/* Returns the state of a lock for an acquire request. Fills in `lock` if the lock's item
 * exists. */
static enum standing standing(struct shard *s, const struct shard_request *q, const struct ask *ask,
                              struct lock *lock)
{
    const struct lease *lease = lease_find(s, ask->name);

    if (find(s, SYSTEM_LOCK, ask->name, lock) && lease != NULL && !has_ended(s, lease))
        return ask->owner.len > 0 && bytes_equal(ask->owner, lock->owner) ? STANDING_OWN
                                                                          : STANDING_HELD;
    if (q->lines != NULL && hmap_find(q->lines, name_hash(ask->name)) != NULL) return STANDING_HELD;
    return is_early(s) ? STANDING_EARLY : STANDING_FREE;
}

bool lock_parks(struct shard *s, const struct shard_request *q)
{
    struct shard_parking *p = &s->locks.parking;
    struct lock lock;
    struct ask ask;

    if (q->n_commands != 1 || q->commands[0]->id != COMMAND_LOCK_ACQUIRE) return false;
    if (q->no_locks != ERROR_NONE) return false;
    if (read_ask(q->args[0], q->n_args[0], &ask) != ERROR_NONE) return false;
    switch (standing(s, q, &ask, &lock)) {
    case STANDING_FREE:
    case STANDING_OWN: return false;
    case STANDING_HELD:
        p->what = name_hash(ask.name);
        p->until.ns = (q->since.ns != 0 ? q->since.ns : s->now.ns) +
                      (uint64_t)ask.wait_ms * NS_PER_MS;
        break;
    case STANDING_EARLY:
        p->what = TOKENS;
        p->until.ns = s->locks.early.ns = s->locks.begun.ns + EARLY_MS * NS_PER_MS;
        break;
    }
    return p->until.ns > s->now.ns;
}

struct shard_parking shard_parking(const struct shard *s)
{
    return s->locks.parking;
}

static uint64_t next_token(struct shard *s, struct wall_time now)
{
    const struct bytes none = {NULL, 0};
    const uint64_t now_us = now.ms > 0 ? (uint64_t)now.ms * 1000 : 0;
    struct lock last = {.token = 0};

    const bool found = find(s, SYSTEM_FENCING_TOKEN, none, &last);
    if (s->config.lock_bugs.forgets) last.token = 0;
    last.token++;
    if (now_us > last.token && now_us < (uint64_t)TOKEN_MAX) last.token = now_us;
    last.ttl_ms = term_epoch(s->lead_term);
    last.owner = none;
    put(s, SYSTEM_FENCING_TOKEN, none, &last, !found);
    s->locks.has_last = true;
    return last.token;
}

static void grant(struct shard *s, const struct ask *ask, struct wall_time now, struct reply *reply)
{
    struct lease *lease = lease_find(s, ask->name);
    const bool is_new = lease == NULL;

    if (is_new ? shard_locks(s) >= LOCKS_MAX : !bytes_equal(name_of(lease), ask->name)) {
        reply_error(reply, error_by_code(ERROR_LOCK_FULL)->text);
        return;
    }
    const struct lock lock = {next_token(s, now), (uint32_t)ask->ttl_ms, ask->owner, 0};
    put(s, SYSTEM_LOCK, ask->name, &lock, is_new);
    if (is_new) lease = lease_new(s, ask->name);
    lease->granted = s->next_index;
    lease_set(s, lease, lock.ttl_ms);
    reply_int(reply, (int64_t)lock.token);
}

/* Extends a lock to at least `ttl_ms` from now; never shortens it. A new leader would
 * restart the lock's timer with the remaining time that was last logged for the lock. So
 * the extension must be logged if `ttl_ms` exceeds that logged time. */
static void prolong(struct shard *s, struct bytes name, struct lock *lock, uint32_t ttl_ms)
{
    const struct lock_bugs *bugs = &s->config.lock_bugs;
    struct lease *lease = lease_find(s, name);

    const uint32_t logged_ms = bugs->stale_remainder ? lock->ttl_ms : remaining_ms(lock);
    if (ttl_ms > logged_ms && !bugs->unlogged) {
        if (ttl_ms > lock->ttl_ms) lock->ttl_ms = ttl_ms;
        lock->used_ms = lock->ttl_ms - ttl_ms;
        put(s, SYSTEM_LOCK, name, lock, false);
    }
    if (after(s, ttl_ms).ns > lease->end.key || bugs->shortens) lease_set(s, lease, ttl_ms);
}

static enum error_code acquire(struct shard *s, const struct shard_request *q,
                               const struct command_call *call)
{
    struct lock lock;
    struct ask ask;
    const enum error_code o = read_ask(call->args, call->n_args, &ask);

    if (o != ERROR_NONE) return o;
    switch (standing(s, q, &ask, &lock)) {
    case STANDING_FREE: grant(s, &ask, call->now, call->reply); break;
    case STANDING_OWN:
        reply_int(call->reply, (int64_t)lock.token);
        prolong(s, ask.name, &lock, (uint32_t)ask.ttl_ms);
        break;
    case STANDING_HELD:
    case STANDING_EARLY: reply_null(call->reply); break;
    }
    return ERROR_NONE;
}

/* ---- commands that take a token ---- */

/* Checks that the lock is held with the token in `text`. Returns ERROR_FENCED if it is
 * not. */
static enum error_code held(struct shard *s, struct bytes name, struct bytes text,
                            struct lock *lock)
{
    uint64_t token;
    const enum error_code o = is_name(name) ? read_token(text, &token) : ERROR_LOCK_NAME;

    if (o != ERROR_NONE) return o;
    return find(s, SYSTEM_LOCK, name, lock) && lock->token == token ? ERROR_NONE : ERROR_FENCED;
}

static enum error_code renew(struct shard *s, const struct command_call *call)
{
    struct lock lock;
    int64_t ttl_ms;
    enum error_code o = read_ttl(call->args[4], &ttl_ms);

    if (o == ERROR_NONE) o = held(s, call->args[2], call->args[3], &lock);
    if (o != ERROR_NONE) return o;
    prolong(s, call->args[2], &lock, (uint32_t)ttl_ms);
    reply_ok(call->reply);
    return ERROR_NONE;
}

static enum error_code release(struct shard *s, const struct command_call *call)
{
    const struct bytes name = call->args[2];
    struct lock lock;
    const enum error_code o = held(s, name, call->args[3], &lock);

    if (o != ERROR_NONE && o != ERROR_FENCED) return o;
    reply_int(call->reply, o == ERROR_NONE);
    if (o == ERROR_NONE) lock_drop(s, name);
    return ERROR_NONE;
}

/* Releasing the lock discarded its timer, so the actual time left is unknown. Each lock
 * restarts with its logged remaining time, as on a new leader. */
void lock_undone(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++) {
        struct lock lock;
        if (q->commands[i]->id != COMMAND_LOCK_RELEASE) continue;
        const struct bytes name = q->args[i][2];
        if (is_name(name) && find(s, SYSTEM_LOCK, name, &lock) && lease_find(s, name) == NULL)
            lease_set(s, lease_new(s, name), remaining_ms(&lock));
    }
}

enum error_code lock_fences(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++) {
        struct lock lock;
        if (LIKELY(q->commands[i]->id != COMMAND_FENCE)) continue;
        if (q->no_locks != ERROR_NONE) return q->no_locks;
        if (!q->exec && !q->claims) return ERROR_FENCE_ALONE;
        s->proves = true;
        const enum error_code o = held(s, q->args[i][1], q->args[i][2], &lock);
        if (o != ERROR_NONE) return o;
    }
    return ERROR_NONE;
}

/* ---- resharding ---- */

uint64_t lock_last_token(struct shard *s)
{
    struct lock last;

    return find(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last) ? last.token : 0;
}

bool lock_must_wait(struct shard *s)
{
    return s->locks.term.v != s->lead_term.v || is_early(s);
}

void lock_inherit_token(struct shard *s, uint64_t token)
{
    struct lock last = {.ttl_ms = term_epoch(s->lead_term)};
    const bool found = find(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last);

    if (token > last.token) last.token = token;
    put(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last, !found);
}

uint64_t lock_count_prefix(const struct shard *s, struct bytes prefix)
{
    struct key_position from = system_kind_start(SYSTEM_LOCK);
    struct bytes name, found;
    struct lock lock;
    uint64_t n = 0;

    for (uint32_t skip = 0; next_lock(s, &from, &skip, &name, &lock);)
        n += meta_key_prefix(name, &found) && bytes_equal(found, prefix);
    return n;
}

bool lock_was_granted(const struct shard *s)
{
    struct item_key key;
    struct item item;

    return store_find_system_item(s->store, key_of(&key, SYSTEM_FENCING_TOKEN, BYTES_OF("")),
                                  &item) &&
           read_lock(item.value).token > 0;
}

void lock_drop(struct shard *s, struct bytes name)
{
    clear(s, name);
    lease_free(s, lease_find(s, name));
    shard_note_freed(s, name_hash(name));
}

/* ---- LOCK INFO, LOCK LIST ---- */

static void reply_lock_info(const struct shard *s, const struct shard_request *q, struct bytes name,
                            const struct lock *lock, struct reply *reply)
{
    const struct lease *lease = lease_find(s, name);
    const struct shard_line *line = q->lines == NULL ? NULL : hmap_find(q->lines, name_hash(name));
    const uint64_t end_ns = lease == NULL ? 0 : lease->end.key;

    reply_map(reply, 6);
    reply_bulk_str(reply, "name");
    reply_bulk(reply, name);
    reply_map_field_uint(reply, "token", lock->token);
    reply_bulk_str(reply, "owner");
    reply_bulk(reply, lock->owner);
    reply_map_field_uint(reply, "ttl-ms", lock->ttl_ms);
    reply_map_field_uint(reply, "left-ms",
                         end_ns > s->now.ns ? (end_ns - s->now.ns) / NS_PER_MS : 0);
    reply_map_field_uint(reply, "waiting", line == NULL ? 0 : line->n);
}

static enum error_code info(struct shard *s, const struct shard_request *q,
                            const struct command_call *call)
{
    struct lock lock;

    if (!is_name(call->args[2])) return ERROR_LOCK_NAME;
    if (find(s, SYSTEM_LOCK, call->args[2], &lock))
        reply_lock_info(s, q, call->args[2], &lock, call->reply);
    else
        reply_null(call->reply);
    return ERROR_NONE;
}

/* Executes `LOCK LIST position` for one shard, where `position` says where to continue.
 * The reply is [next position, [lock ...]], like a shard's reply to SCAN
 * (data/command.h). */
static enum error_code list(struct shard *s, const struct shard_request *q,
                            const struct command_call *call)
{
    struct buf rows = buf_new(s->config.mem);
    struct reply told = {&rows, call->reply->version};
    const uint64_t first = system_kind_start(SYSTEM_LOCK).v;
    struct key_position at, before;
    struct bytes name;
    struct lock lock;
    uint32_t n = 0, looked = 0, skip = 0;
    int64_t place;
    bool more;

    if (call->n_args != 3 || !parse_i64(call->args[2], &place)) return ERROR_CURSOR;
    at.v = (uint64_t)place > first ? (uint64_t)place : first;
    for (before = at; (more = next_lock(s, &at, &skip, &name, &lock)); before = at) {
        if (looked++ >= LISTED && at.v != before.v) break;
        if (!caller_may_see_key(call->caller, call->command, name, EXPOSES_VALUE)) continue;
        reply_lock_info(s, q, name, &lock, &told);
        n++;
    }
    evaluation_saw(s, false, NULL);
    reply_array(call->reply, 2);
    if (more)
        reply_bulk_int(call->reply, (int64_t)at.v);
    else
        reply_bulk_str(call->reply, "end");
    reply_array(call->reply, n);
    buf_put(call->reply->out, rows.at, rows.len);
    buf_free(&rows);
    return ERROR_NONE;
}

void lock_run(void *ctx, const struct command_call *call)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->request;
    enum error_code o = q->no_locks;

    s->proves = true;
    if (o == ERROR_NONE) {
        /* Only commands with CF_LOCK reach this function. */
        switch ((int)call->command->id) {
        case COMMAND_LOCK_ACQUIRE: o = acquire(s, q, call); break;
        case COMMAND_LOCK_RENEW: o = renew(s, call); break;
        case COMMAND_LOCK_RELEASE: o = release(s, call); break;
        case COMMAND_LOCK_INFO: o = info(s, q, call); break;
        case COMMAND_LOCK_LIST: o = list(s, q, call); break;
        /* FENCE only replies OK here, because lock_fences() has checked its token before
         * the request's commands ran. */
        case COMMAND_FENCE: reply_ok(call->reply); break;
        }
    }
    if (o != ERROR_NONE) shard_reply_error(s, call->reply, o, call->command->name);
}
