/* SPDX-License-Identifier: Apache-2.0 */
/* Implements LOCK and FENCE. A lock is a lease with a fencing token, and the shard itself
 * checks the token.
 *
 * A lock is a system item (data/item.h). The entry that grants the lock writes the item
 * and the shard's last token. LOCK RELEASE removes the item, or the leader does when the
 * lease ends.
 *
 *    key u8 SYSTEM_LOCK, name      value u8 format 1, u64 token, u32 TTL in ms, owner
 *                                  or    u8 format 2, u64 token, u32 TTL, u32 ms used, owner
 *    key u8 SYSTEM_FENCING_TOKEN   value u8 format 1, u64 token, u32 epoch of the token
 *
 * Leases exist only in the leader's memory and use its monotonic clock, so wall clocks
 * cannot end them. A new leader restarts each lease with the item's remaining time: the
 * TTL minus the part that a planned leader transfer has logged as used (lock_handoff.c). A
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
 * The entry that removes a lock also deletes its attached keys (attachment.h), so the lock stays
 * until no transaction holds one of those keys.
 *
 * FENCE checks only the item, not the lease. While the item has the token, no other
 * client was granted the lock, even if the lease ended long ago. */
#include "base/hash.h"
#include "base/mutation.h"
#include "base/text.h"
#include "data/caller.h"
#include "meta/meta.h"
#include "shard/txn/attachment.h"
#include "shard/txn/hooks.h"
#include "shard/txn/lock_move.h"
#include "shard/txn/mirror_portable.h"
#include "shard/txn/record_codec.h"
#include "store/fetch.h"

enum {
    NAME_MAX_BYTES = SYSTEM_KEY_MAX - 1,
    LOCKS_MAX = 65536,
    DAY_MS = 86400000,
    TOKEN_WAIT_MS = 1000,
    EXPIRED_MAX = 128,     /* An entry removes no more locks after this many locks and keys. */
    LIST_PAGE_LOCKS = 256, /* Approximate number of locks per LOCK LIST page. */
    /* Retry delay if the leader cannot log the removal of an expired lock. */
    EXPIRE_RETRY_MS = 100,
    CLAIMED_RETRY_MS = 5, /* The same, if new transactions wait for the removal. */
};
#define EPOCH_OF_OTHER_CLUSTER UINT32_MAX /* The epoch of a token that a mirror has received. */
/* A new leader may have to wait before it issues the first fencing token. Requests that wait for
 * that use this value in shard_lock_wait.wakeup_id, instead of a lock's hash. */
#define TOKEN_WAKEUP_ID UINT64_MAX

struct lease {
    /* Heap node keyed by the lease's end time, in ns of the leader's monotonic clock. */
    struct heap_node end;
    struct log_index grant_index;
    uint32_t ttl_ms;
    uint16_t len;
    bool awaits_keys; /* The expiry waits in the queues of the attached keys. */
    uint8_t name[];
};

struct acquire_args { /* The arguments of LOCK ACQUIRE. */
    struct bytes name, owner;
    int64_t ttl_ms, wait_ms;
};

static struct bytes lease_name(const struct lease *lease)
{
    return (struct bytes){lease->name, lease->len};
}

static struct instant instant_after_ms(const struct shard *s, uint64_t ms)
{
    return (struct instant){s->now.ns + ms * NS_PER_MS};
}

/* ---- items ---- */

static uint32_t remaining_ms(const struct lock_record *lock)
{
    return lock->ttl_ms - lock->used_ms;
}

static struct bytes make_item_key(uint8_t scratch[SYSTEM_KEY_MAX], enum system_kind kind,
                                  struct bytes name)
{
    scratch[0] = (uint8_t)kind;
    if (name.len > 0) memcpy(scratch + 1, name.at, name.len);
    return (struct bytes){scratch, 1 + name.len};
}

/* Decodes a lock item. The WAL and the storage engine have checksums, and a resharding
 * validates the locks that it receives, so a malformed value is a bug and aborts. */
static struct lock_record decode_stored_lock(struct bytes value)
{
    struct lock_record lock;

    check(lock_decode(value, &lock));
    return lock;
}

static bool find_lock_item(struct shard *s, enum system_kind kind, struct bytes name,
                           struct lock_record *out)
{
    uint8_t key[SYSTEM_KEY_MAX];
    struct item item;
    const bool found = store_find_system_item(s->store, make_item_key(key, kind, name), &item);

    s->ops->record_read(s, found, &item);
    if (found) *out = decode_stored_lock(item.value);
    return found;
}

/* Adds a lock's item to the current entry. Older servers do not know `used_ms`; as new leaders they
 * restart a lock's timer from the TTL field. So while the cluster has older servers, this
 * function uses format 1 and puts the remaining time in the TTL field. */
static void emit_lock_item(struct shard *s, enum system_kind kind, struct bytes name,
                           const struct lock_record *lock, bool is_new)
{
    const struct lock_record old_form = {lock->token, remaining_ms(lock), lock->owner, 0};
    struct buf value = buf_new(s->config.mem);
    uint8_t key[SYSTEM_KEY_MAX];

    lock_encode(&value, shard_has_feature(s, META_FEATURE_LOCK_REMAINDER) ? lock : &old_form);
    shard_emit_system_item(s, make_item_key(key, kind, name), buf_bytes(&value), is_new);
    buf_free(&value);
}

static void emit_lock_removal(struct shard *s, struct bytes name)
{
    uint8_t key[SYSTEM_KEY_MAX];
    const struct effect e = {.kind = EFFECT_DELETE,
                             .flags = EFFECT_SYSTEM,
                             .key = make_item_key(key, SYSTEM_LOCK, name)};

    s->ops->emit_effect(s, &e);
}

/* ---- leases ---- */

static struct lease *lease_find(const struct shard *s, struct bytes name)
{
    return hmap_find(&s->locks.leases, hash64(name));
}

static struct lease *lease_new(struct shard *s, struct bytes name)
{
    struct lease *lease = mem_alloc_zeroed(s->config.mem, sizeof *lease + name.len);

    lease->len = (uint16_t)name.len;
    memcpy(lease->name, name.at, name.len);
    hmap_put(&s->locks.leases, hash64(name), lease);
    return lease;
}

/* Returns the ticket under which the expiry of a lock waits for transactions. */
static uint64_t lease_ticket(const struct lease *lease)
{
    return ~hash64(lease_name(lease));
}

static void lease_leave_key_queues(struct shard *s, struct lease *lease)
{
    if (lease->awaits_keys) (void)shard_cancel_key_wait(s, lease_ticket(lease));
    lease->awaits_keys = false;
}

static void lease_set_ttl(struct shard *s, struct lease *lease, uint32_t ttl_ms)
{
    lease_leave_key_queues(s, lease);
    lease->ttl_ms = ttl_ms;
    heap_set(&s->locks.leases_by_end, &lease->end, instant_after_ms(s, ttl_ms).ns);
}

static void lease_free(struct shard *s, struct lease *lease)
{
    lease_leave_key_queues(s, lease);
    hmap_remove(&s->locks.leases, hash64(lease_name(lease)));
    heap_remove(&s->locks.leases_by_end, &lease->end);
    mem_free(s->config.mem, lease, sizeof *lease + lease->len);
}

/* Returns whether the lock's time has run out. The time does not begin before the entry
 * that grants the lock is committed. */
static bool is_lease_expired(const struct shard *s, const struct lease *lease)
{
    return lease->end.key <= s->now.ns && lease->grant_index.v <= s->applied.v;
}

void shard_queue_wakeup(struct shard *s, uint64_t wakeup_id)
{
    buf_put(&s->locks.wakeups, &wakeup_id, sizeof wakeup_id);
}

/* ---- the leader's duties ---- */

void lock_init_state(struct shard *s)
{
    s->locks.leases = hmap_new(s->config.mem);
    s->locks.leases_by_end = heap_new(s->config.mem);
    s->locks.wakeups = buf_new(s->config.mem);
}

void lock_reset_state(struct shard *s)
{
    lock_free_state(s);
    s->locks = (struct shard_locks){.term = {0}};
    lock_init_state(s);
}

static void free_all_leases(struct shard *s)
{
    struct heap_node *node;

    while ((node = heap_min(&s->locks.leases_by_end)) != NULL)
        lease_free(s, (struct lease *)(void *)node);
}

void lock_free_state(struct shard *s)
{
    free_all_leases(s);
    attachments_free(s);
    hmap_free(&s->locks.leases);
    heap_free(&s->locks.leases_by_end);
    buf_free(&s->locks.wakeups);
}

static bool next_lock(const struct shard *s, struct key_walk *w, struct bytes *name,
                      struct lock_record *lock)
{
    struct bytes key;
    struct item item;

    if (!store_walk(s->store, w, &key, &item)) return false;
    *name = (struct bytes){key.at + 1, key.len - 1};
    *lock = decode_stored_lock(item.value);
    return true;
}

/* Returns the current grant of a lock. Its token is 0 if the lock is free. */
static struct lock_grant find_grant(struct shard *s, struct bytes name)
{
    struct lock_record lock;

    return (struct lock_grant){name, find_lock_item(s, SYSTEM_LOCK, name, &lock) ? lock.token : 0};
}

static bool is_grant_current(struct shard *s, struct lock_grant grant)
{
    return find_grant(s, grant.name).token == grant.token;
}

void lock_update_leases(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    struct bytes name;
    struct lock_record lock;

    if (s->locks.term.v == s->leader_term.v && s->locks.is_mirror == mirror_keeps_portable_items(s))
        return;
    free_all_leases(s);
    if (s->locks.term.v != s->leader_term.v) attachments_load(s);
    s->locks.term = s->leader_term;
    s->locks.is_mirror = mirror_keeps_portable_items(s);
    s->locks.leader_since = s->now;
    while (!s->locks.is_mirror && next_lock(s, &w, &name, &lock))
        lease_set_ttl(s, lease_new(s, name), remaining_ms(&lock));
    s->locks.has_last_token = find_lock_item(s, SYSTEM_FENCING_TOKEN, (struct bytes){NULL, 0},
                                             &lock);
    attachments_find_orphans(s, is_grant_current);
}

bool lock_emit_remaining_times(struct shard *s, struct key_position *place, uint32_t *skip,
                               uint32_t locks_max)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    struct bytes name;
    struct lock_record lock;

    w.at = *place;
    w.skip = *skip;
    for (; locks_max > 0; locks_max--) {
        if (!next_lock(s, &w, &name, &lock)) return false;
        *place = w.at;
        *skip = w.skip;
        const struct lease *lease = lease_find(s, name);
        /* The entry that grants the lock is not committed, so the lock's time has not
         * begun. */
        if (lease->grant_index.v > s->applied.v) continue;
        const uint64_t left_ns = lease->end.key > s->now.ns ? lease->end.key - s->now.ns : 1;
        const uint64_t left_ms = (left_ns + NS_PER_MS - 1) / NS_PER_MS;
        if (left_ms >= remaining_ms(&lock)) continue;
        /* A frozen lock may already belong to another shard. Looking for the seal uses the store,
         * so the item must be found again. */
        name = lease_name(lease);
        if (s->ops->is_key_frozen(s, name)) continue;
        check(find_lock_item(s, SYSTEM_LOCK, name, &lock));
        lock.used_ms = lock.ttl_ms - (uint32_t)left_ms;
        emit_lock_item(s, SYSTEM_LOCK, name, &lock, false);
    }
    return true;
}

bool lock_leases_are_valid(const struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    uint64_t n = 0;
    struct bytes name;
    struct lock_record lock;

    if (!s->is_ready || s->locks.term.v != s->leader_term.v) return true;
    for (; !s->locks.is_mirror && next_lock(s, &w, &name, &lock); n++)
        if (lease_find(s, name) == NULL) return false;
    return n == shard_count_locks(s) && attachments_are_valid(s);
}

static struct lease *first_expired_lease(const struct shard *s)
{
    struct heap_node *node = heap_min(&s->locks.leases_by_end);

    return node != NULL && node->key <= s->now.ns ? (struct lease *)(void *)node : NULL;
}

/* Deletes the keys of an expired lock, and adds their number to *n_keys. Returns false, and
 * postpones the expiry, if that is not possible now. Later transactions then wait for the keys, or
 * they could keep the lock alive for ever. */
static bool try_expire_keys(struct shard *s, struct lease *lease, uint32_t *n_keys)
{
    if (s->locks.attachments == NULL) return true;
    const struct lock_grant grant = find_grant(s, lease_name(lease));

    if (attachments_can_expire(s, grant)) {
        *n_keys += attachments_count(s, grant);
        attachments_delete_keys(s, grant, EFFECT_EXPIRED);
        return true;
    }
    const bool is_claimed = attachments_are_claimed(s, grant);
    if (is_claimed && !lease->awaits_keys) {
        struct buf claims = buf_new(s->config.mem);
        attachments_collect_claims(s, grant, &claims);
        txn_queue_for_claims(s, lease_ticket(lease), &claims);
    }
    if (!is_claimed) lease_leave_key_queues(s, lease);
    lease->awaits_keys = is_claimed;
    heap_set(&s->locks.leases_by_end, &lease->end,
             instant_after_ms(s, is_claimed ? CLAIMED_RETRY_MS : EXPIRE_RETRY_MS).ns);
    return false;
}

static void remove_expired_locks(struct shard *s)
{
    struct lease *lease;

    if (first_expired_lease(s) == NULL || raft_may_propose(s->raft) != RAFT_PROPOSED) return;
    s->ops->begin_entry(s, s->wall);
    for (uint32_t n = 0; n < EXPIRED_MAX && (lease = first_expired_lease(s)) != NULL; n++) {
        if (!is_lease_expired(s, lease)) {
            lease_set_ttl(s, lease, lease->ttl_ms);
            continue;
        }
        /* Postpone the release while a resharding has frozen this lock. The destination shards
         * would not learn of a release after this shard's END marker. */
        if (s->ops->is_key_frozen(s, lease_name(lease))) {
            lease_leave_key_queues(s, lease);
            heap_set(&s->locks.leases_by_end, &lease->end, instant_after_ms(s, EXPIRE_RETRY_MS).ns);
            continue;
        }
        if (!try_expire_keys(s, lease, &n)) continue;
        emit_lock_removal(s, lease_name(lease));
        shard_queue_wakeup(s, hash64(lease_name(lease)));
        lease_free(s, lease);
    }
    shard_end_entry(s);
}

void lock_on_iteration(struct shard *s)
{
    struct shard_locks *l = &s->locks;

    if (!s->is_ready || !mode_has(s, CAPABILITY_LOCK_TIMERS)) return;
    if (l->token_wait_until.ns != 0 && l->token_wait_until.ns <= s->now.ns) {
        l->token_wait_until.ns = 0;
        shard_queue_wakeup(s, TOKEN_WAKEUP_ID);
    }
    if (mirror_keeps_portable_items(s)) return;
    if (UNLIKELY(l->attachments != NULL)) {
        lock_update_leases(s);
        if (attachments_have_orphans(s) && raft_may_propose(s->raft) == RAFT_PROPOSED)
            attachments_delete_orphans(s);
    }
    remove_expired_locks(s);
}

struct instant lock_wake_time(struct shard *s)
{
    /* A shard that is still importing data in a resharding starts its lock timers later, when it
     * begins to serve clients. */
    if (!s->is_ready || !mode_has(s, CAPABILITY_LOCK_TIMERS) || s->reshard.importing)
        return (struct instant){0};
    lock_update_leases(s);

    const struct heap_node *node = heap_min(&s->locks.leases_by_end);
    struct instant wake = s->locks.token_wait_until;
    if (node != NULL && (wake.ns == 0 || node->key < wake.ns)) wake.ns = node->key;
    if (UNLIKELY(s->locks.attachments != NULL) && attachments_have_orphans(s))
        return instant_after_ms(s, CLAIMED_RETRY_MS);
    return wake.ns != 0 && wake.ns <= s->now.ns ? instant_after_ms(s, EXPIRE_RETRY_MS) : wake;
}

bool shard_next_wakeup(struct shard *s, uint64_t *wakeup_id)
{
    struct buf *freed = &s->locks.wakeups;

    if (freed->len == 0) return false;
    memcpy(wakeup_id, freed->at, sizeof *wakeup_id);
    buf_remove_prefix(freed, sizeof *wakeup_id);
    return true;
}

uint64_t shard_count_locks(const struct shard *s)
{
    return s->locks.leases.count;
}

/* ---- arguments ---- */

static bool is_valid_name(struct bytes b)
{
    return b.len > 0 && b.len <= NAME_MAX_BYTES;
}

uint64_t lock_fetch_item(struct shard *s, struct bytes name)
{
    uint8_t key[SYSTEM_KEY_MAX];

    if (!is_valid_name(name)) return 0;
    const uint64_t tag = store_fetch_system_item(s->store, make_item_key(key, SYSTEM_LOCK, name));
    return tag != 0 ? tag
                    : store_fetch_system_item(
                          s->store, make_item_key(key, SYSTEM_FENCING_TOKEN, BYTES_OF("")));
}

static enum error_code parse_ttl(struct bytes text, int64_t *ms)
{
    return parse_i64(text, ms) && *ms > 0 && *ms <= DAY_MS ? ERROR_NONE : ERROR_LOCK_TTL;
}

static enum error_code parse_token(struct bytes text, uint64_t *token)
{
    int64_t v;

    if (!parse_i64(text, &v) || v <= 0 || v > LOCK_TOKEN_MAX) return ERROR_LOCK_TOKEN;
    *token = (uint64_t)v;
    return ERROR_NONE;
}

/* Parses LOCK ACQUIRE name ttl-ms [OWNER id] [WAIT ms]. */
static enum error_code parse_acquire_args(const struct bytes *args, uint32_t n_args,
                                          struct acquire_args *acquire)
{
    *acquire = (struct acquire_args){.name = args[2]};
    enum error_code error = is_valid_name(args[2]) ? parse_ttl(args[3], &acquire->ttl_ms)
                                                   : ERROR_LOCK_NAME;

    for (uint32_t i = 4; error == ERROR_NONE && i < n_args; i += 2) {
        const struct bytes value = i + 1 < n_args ? args[i + 1] : (struct bytes){NULL, 0};
        if (i + 1 < n_args && bytes_equal_nocase(args[i], "owner")) {
            acquire->owner = value;
            if (!is_valid_name(value)) error = ERROR_LOCK_NAME;
        } else if (i + 1 < n_args && bytes_equal_nocase(args[i], "wait")) {
            if (!parse_i64(value, &acquire->wait_ms) || acquire->wait_ms < 0 ||
                acquire->wait_ms > DAY_MS)
                error = ERROR_LOCK_WAIT;
        } else {
            error = ERROR_SYNTAX;
        }
    }
    return error;
}

uint64_t shard_lock_wait_ms(const struct command *command, const struct bytes *args,
                            uint32_t n_args)
{
    struct acquire_args acquire;

    if (command->id != COMMAND_LOCK_ACQUIRE) return 0;
    return parse_acquire_args(args, n_args, &acquire) == ERROR_NONE ? (uint64_t)acquire.wait_ms : 0;
}

/* ---- LOCK ACQUIRE ---- */

enum lock_availability {
    LOCK_AVAILABLE = 1,
    /* The lock is already held by the owner that the request names with OWNER. */
    LOCK_HELD_BY_CALLER,
    /* Another client holds the lock, or earlier requests are waiting for it. */
    LOCK_HELD_BY_OTHER,
    /* The lock is free, but this new leader must first wait out the possible clock
     * difference between servers. No fencing token has been issued since the shard was
     * created or last recovered by force, so the next token depends on the clock alone to
     * be higher than all earlier ones. */
    LOCK_AWAITS_TOKEN,
};

static bool must_wait_for_token(struct shard *s)
{
    const struct bytes none = {NULL, 0};
    struct lock_record last;

    if (s->now.ns >= s->locks.leader_since.ns + TOKEN_WAIT_MS * NS_PER_MS) return false;
    return !find_lock_item(s, SYSTEM_FENCING_TOKEN, none, &last) ||
           last.ttl_ms != term_epoch(s->leader_term);
}

/* Returns the state of a lock for an acquire request. Fills in `lock` if the lock's item
 * exists. An expired lock is taken over only if it has no keys to delete. */
static enum lock_availability check_availability(struct shard *s, const struct shard_request *q,
                                                 const struct acquire_args *acquire,
                                                 struct lock_record *lock)
{
    const struct lease *lease = lease_find(s, acquire->name);

    if (find_lock_item(s, SYSTEM_LOCK, acquire->name, lock) && lease != NULL &&
        (!is_lease_expired(s, lease) ||
         attachments_count(s, (struct lock_grant){acquire->name, lock->token}) > 0))
        return acquire->owner.len > 0 && bytes_equal(acquire->owner, lock->owner)
                   ? LOCK_HELD_BY_CALLER
                   : LOCK_HELD_BY_OTHER;
    if (q->lock_queues != NULL && hmap_find(q->lock_queues, hash64(acquire->name)) != NULL)
        return LOCK_HELD_BY_OTHER;
    return must_wait_for_token(s) ? LOCK_AWAITS_TOKEN : LOCK_AVAILABLE;
}

bool lock_acquire_must_wait(struct shard *s, const struct shard_request *q)
{
    struct shard_lock_wait *p = &s->locks.last_wait;
    struct lock_record lock;
    struct acquire_args acquire;

    if (q->n_commands != 1 || q->commands[0]->id != COMMAND_LOCK_ACQUIRE) return false;
    if (q->lock_error != ERROR_NONE) return false;
    lock_update_leases(s);
    if (parse_acquire_args(q->args[0], q->n_args[0], &acquire) != ERROR_NONE) return false;
    switch (check_availability(s, q, &acquire, &lock)) {
    case LOCK_AVAILABLE:
    case LOCK_HELD_BY_CALLER: return false;
    case LOCK_HELD_BY_OTHER:
        p->wakeup_id = hash64(acquire.name);
        p->until.ns = (q->arrived_at.ns != 0 ? q->arrived_at.ns : s->now.ns) +
                      (uint64_t)acquire.wait_ms * NS_PER_MS;
        break;
    case LOCK_AWAITS_TOKEN:
        p->wakeup_id = TOKEN_WAKEUP_ID;
        p->until.ns = s->locks.token_wait_until.ns = s->locks.leader_since.ns +
                                                     TOKEN_WAIT_MS * NS_PER_MS;
        break;
    }
    return p->until.ns > s->now.ns;
}

struct shard_lock_wait shard_last_lock_wait(const struct shard *s)
{
    return s->locks.last_wait;
}

static uint64_t issue_token(struct shard *s, struct wall_time now)
{
    const struct bytes none = {NULL, 0};
    const uint64_t now_us = now.ms > 0 ? (uint64_t)now.ms * 1000 : 0;
    struct lock_record last = {.token = 0};

    const bool found = find_lock_item(s, SYSTEM_FENCING_TOKEN, none, &last);
    if (IS_MUTANT(s->config.mutant, lock_forgets)) last.token = 0;
    last.token++;
    if (now_us > last.token && now_us < (uint64_t)LOCK_TOKEN_MAX) last.token = now_us;
    last.ttl_ms = term_epoch(s->leader_term);
    last.owner = none;
    emit_lock_item(s, SYSTEM_FENCING_TOKEN, none, &last, !found);
    s->locks.has_last_token = true;
    return last.token;
}

static void grant_lock(struct shard *s, const struct acquire_args *acquire, struct wall_time now,
                       struct reply *reply)
{
    struct lease *lease = lease_find(s, acquire->name);
    const bool is_new = lease == NULL;

    if (is_new ? shard_count_locks(s) >= LOCKS_MAX
               : !bytes_equal(lease_name(lease), acquire->name)) {
        reply_error(reply, error_by_code(ERROR_LOCK_FULL)->text);
        return;
    }
    const struct lock_record lock = {issue_token(s, now), (uint32_t)acquire->ttl_ms, acquire->owner,
                                     0};
    emit_lock_item(s, SYSTEM_LOCK, acquire->name, &lock, is_new);
    if (is_new) lease = lease_new(s, acquire->name);
    lease->grant_index = s->next_entry.index;
    lease_set_ttl(s, lease, lock.ttl_ms);
    reply_int(reply, (int64_t)lock.token);
}

/* Extends a lock to at least `ttl_ms` from now; never shortens it. A new leader would
 * restart the lock's timer with the remaining time that was last logged for the lock. So
 * the extension must be logged if `ttl_ms` exceeds that logged time. */
static void extend_lock(struct shard *s, struct bytes name, struct lock_record *lock,
                        uint32_t ttl_ms)
{
    struct lease *lease = lease_find(s, name);

    const uint32_t logged_ms = IS_MUTANT(s->config.mutant, lock_stale_remainder)
                                   ? lock->ttl_ms
                                   : remaining_ms(lock);
    if (ttl_ms > logged_ms && !IS_MUTANT(s->config.mutant, lock_unlogged)) {
        if (ttl_ms > lock->ttl_ms) lock->ttl_ms = ttl_ms;
        lock->used_ms = lock->ttl_ms - ttl_ms;
        emit_lock_item(s, SYSTEM_LOCK, name, lock, false);
    }
    if (instant_after_ms(s, ttl_ms).ns > lease->end.key ||
        IS_MUTANT(s->config.mutant, lock_shortens))
        lease_set_ttl(s, lease, ttl_ms);
}

static enum error_code run_lock_acquire(struct shard *s, const struct shard_request *q,
                                        const struct command_call *call)
{
    struct lock_record lock;
    struct acquire_args acquire;
    const enum error_code error = parse_acquire_args(call->args, call->n_args, &acquire);

    if (error != ERROR_NONE) return error;
    switch (check_availability(s, q, &acquire, &lock)) {
    case LOCK_AVAILABLE: grant_lock(s, &acquire, call->now, call->reply); break;
    case LOCK_HELD_BY_CALLER:
        reply_int(call->reply, (int64_t)lock.token);
        extend_lock(s, acquire.name, &lock, (uint32_t)acquire.ttl_ms);
        break;
    case LOCK_HELD_BY_OTHER:
    case LOCK_AWAITS_TOKEN: reply_null(call->reply); break;
    }
    return ERROR_NONE;
}

/* ---- commands that take a token ---- */

/* Checks that the lock is held with the token in `text`. Returns ERROR_FENCED if it is
 * not. */
static enum error_code check_token(struct shard *s, struct bytes name, struct bytes text,
                                   struct lock_record *lock)
{
    uint64_t token;
    const enum error_code error = is_valid_name(name) ? parse_token(text, &token) : ERROR_LOCK_NAME;

    if (error != ERROR_NONE) return error;
    return find_lock_item(s, SYSTEM_LOCK, name, lock) && lock->token == token ? ERROR_NONE
                                                                              : ERROR_FENCED;
}

static enum error_code run_lock_renew(struct shard *s, const struct command_call *call)
{
    struct lock_record lock;
    int64_t ttl_ms;
    enum error_code error = parse_ttl(call->args[4], &ttl_ms);

    if (error == ERROR_NONE) error = check_token(s, call->args[2], call->args[3], &lock);
    if (error != ERROR_NONE) return error;
    extend_lock(s, call->args[2], &lock, (uint32_t)ttl_ms);
    reply_ok(call->reply);
    return ERROR_NONE;
}

static enum error_code run_lock_release(struct shard *s, const struct command_call *call)
{
    const struct bytes name = call->args[2];
    struct lock_record lock;
    const enum error_code error = check_token(s, name, call->args[3], &lock);

    if (error != ERROR_NONE && error != ERROR_FENCED) return error;
    if (error == ERROR_NONE &&
        !attachments_may_be_released(s, (struct lock_grant){name, lock.token}, call))
        return ERROR_ATTACH_DENIED;
    reply_int(call->reply, error == ERROR_NONE);
    if (error == ERROR_FENCED) return ERROR_NONE;
    attachments_delete_keys(s, (struct lock_grant){name, lock.token}, 0);
    lock_remove(s, name);
    return ERROR_NONE;
}

bool lock_find_released(const struct command *c, const struct bytes *args, struct lock_grant *out)
{
    if (c->id != COMMAND_LOCK_RELEASE) return false;
    out->name = args[2];
    return parse_token(args[3], &out->token) == ERROR_NONE;
}

static enum error_code run_lock_attach(struct shard *s, const struct command_call *call)
{
    struct lock_record lock;

    if (!shard_has_feature(s, META_FEATURE_LOCK_ATTACH)) return ERROR_NEWER_COMMAND;
    const enum error_code error = check_token(s, call->args[2], call->args[3], &lock);
    if (error != ERROR_NONE) return error;
    return attachments_add(s, (struct lock_grant){call->args[2], lock.token}, call, 4);
}

/* Restarts the timer of each lock whose LOCK RELEASE in `q` was rolled back. The release discarded
 * the timer, so the actual time left is unknown. The lock gets its logged remaining time, as on a
 * new leader. */
void lock_on_rollback(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++) {
        struct lock_record lock;
        if (q->commands[i]->id != COMMAND_LOCK_RELEASE || s->locks.is_mirror) continue;
        const struct bytes name = q->args[i][2];
        if (is_valid_name(name) && find_lock_item(s, SYSTEM_LOCK, name, &lock) &&
            lease_find(s, name) == NULL)
            lease_set_ttl(s, lease_new(s, name), remaining_ms(&lock));
    }
}

enum error_code lock_check_fences(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++) {
        struct lock_record lock;
        if (LIKELY((q->commands[i]->flags & CF_LOCK) == 0)) continue;
        if (q->lock_error != ERROR_NONE && command_guards_exec(q->commands[i]) &&
            (q->is_exec || q->commands[i]->id == COMMAND_FENCE))
            return q->lock_error;
        if (q->commands[i]->id != COMMAND_FENCE) continue;
        if (!q->is_exec && !q->is_cross_shard) return ERROR_FENCE_ALONE;
        s->eval.must_confirm_leader = true;
        const enum error_code error = check_token(s, q->args[i][1], q->args[i][2], &lock);
        if (error != ERROR_NONE) return error;
    }
    return ERROR_NONE;
}

/* ---- resharding and mirrors ---- */

uint64_t lock_last_token(struct shard *s)
{
    struct lock_record last;

    return find_lock_item(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last) ? last.token : 0;
}

bool lock_must_wait_for_token(struct shard *s)
{
    return s->locks.term.v != s->leader_term.v || must_wait_for_token(s);
}

void lock_inherit_token(struct shard *s, uint64_t token)
{
    struct lock_record last = {.ttl_ms = term_epoch(s->leader_term)};
    const bool found = find_lock_item(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last);

    if (token > last.token) last.token = token;
    emit_lock_item(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last, !found);
}

void lock_inherit_mirrored_token(struct shard *s, uint64_t token)
{
    struct lock_record last = {.token = 0};
    const bool found = find_lock_item(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last);

    last = (struct lock_record){.token = token > last.token ? token : last.token,
                                .ttl_ms = EPOCH_OF_OTHER_CLUSTER};
    emit_lock_item(s, SYSTEM_FENCING_TOKEN, BYTES_OF(""), &last, !found);
}

void lock_update_lease(struct shard *s, struct bytes name)
{
    struct lock_record lock;

    lock_update_leases(s);
    if (s->locks.is_mirror) return;
    struct lease *lease = lease_find(s, name);
    if (find_lock_item(s, SYSTEM_LOCK, name, &lock)) {
        if (lease == NULL || lease->end.key < instant_after_ms(s, remaining_ms(&lock)).ns)
            lease_set_ttl(s, lease != NULL ? lease : lease_new(s, name), remaining_ms(&lock));
    } else if (lease != NULL) {
        lease_free(s, lease);
        shard_queue_wakeup(s, hash64(name));
    }
}

void lock_remove_in_slots(struct shard *s, uint32_t first_slot, uint32_t last_slot)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes name;
    struct lock_record lock;

    while (next_lock(s, &w, &name, &lock)) {
        if (key_slot(name) < first_slot || key_slot(name) > last_slot) continue;
        lock_remove(s, (struct bytes){memcpy(copy, name.at, name.len), name.len});
        w.skip--;
    }
    attachments_detach_slots(s, first_slot, last_slot);
}

uint64_t lock_count_prefix(const struct shard *s, struct bytes prefix)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    struct bytes name, found;
    struct lock_record lock;
    uint64_t n = 0;

    while (next_lock(s, &w, &name, &lock))
        n += meta_key_prefix(name, &found) && bytes_equal(found, prefix);
    return n;
}

uint64_t lock_count_orphans(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    struct bytes name;
    struct lock_record lock;

    if (!s->is_ready || !mode_has(s, CAPABILITY_LOCK_TIMERS) || !mirror_keeps_portable_items(s))
        return 0;
    lock_update_leases(s);
    uint64_t n = attachments_count_all(s);
    while (n > 0 && next_lock(s, &w, &name, &lock))
        n -= attachments_count(s, (struct lock_grant){name, lock.token});
    return n;
}

uint64_t lock_take_deleted_orphans(struct shard *s)
{
    return attachments_take_orphan_count(s);
}

bool lock_was_ever_granted(const struct shard *s)
{
    uint8_t key[SYSTEM_KEY_MAX];
    struct item item;

    return store_find_system_item(s->store, make_item_key(key, SYSTEM_FENCING_TOKEN, BYTES_OF("")),
                                  &item) &&
           decode_stored_lock(item.value).token > 0;
}

void lock_remove(struct shard *s, struct bytes name)
{
    emit_lock_removal(s, name);
    if (s->locks.is_mirror) return;
    lease_free(s, lease_find(s, name));
    shard_queue_wakeup(s, hash64(name));
}

/* ---- LOCK INFO, LOCK LIST ---- */

static void reply_lock_info(const struct shard *s, const struct shard_request *q, struct bytes name,
                            const struct lock_record *lock, struct reply *reply)
{
    const struct lease *lease = lease_find(s, name);
    const struct shard_lock_queue *queue = q->lock_queues == NULL
                                               ? NULL
                                               : hmap_find(q->lock_queues, hash64(name));
    const uint64_t end_ns = lease != NULL ? lease->end.key
                                          : instant_after_ms(s, remaining_ms(lock)).ns;
    const uint32_t n_keys = attachments_count(s, (struct lock_grant){name, lock->token});

    reply_map(reply, n_keys > 0 ? 7 : 6); /* Some programs read "waiting" as the last element. */
    reply_bulk_str(reply, "name");
    reply_bulk(reply, name);
    reply_map_field_uint(reply, "token", lock->token);
    reply_bulk_str(reply, "owner");
    reply_bulk(reply, lock->owner);
    reply_map_field_uint(reply, "ttl-ms", lock->ttl_ms);
    reply_map_field_uint(reply, "left-ms",
                         end_ns > s->now.ns ? (end_ns - s->now.ns) / NS_PER_MS : 0);
    reply_map_field_uint(reply, "waiting", queue == NULL ? 0 : queue->n);
    if (n_keys > 0) reply_map_field_uint(reply, "keys", n_keys);
}

static enum error_code run_lock_info(struct shard *s, const struct shard_request *q,
                                     const struct command_call *call)
{
    struct lock_record lock;

    if (!is_valid_name(call->args[2])) return ERROR_LOCK_NAME;
    if (find_lock_item(s, SYSTEM_LOCK, call->args[2], &lock))
        reply_lock_info(s, q, call->args[2], &lock, call->reply);
    else
        reply_null(call->reply);
    return ERROR_NONE;
}

/* Executes `LOCK LIST position` for one shard, where `position` says where to continue.
 * The reply is [next position, [lock ...]], like a shard's reply to SCAN
 * (data/command.h). */
static enum error_code run_lock_list(struct shard *s, const struct shard_request *q,
                                     const struct command_call *call)
{
    struct buf rows = buf_new(s->config.mem);
    struct reply rows_reply = {&rows, call->reply->version};
    struct key_walk w = system_kind_walk(SYSTEM_LOCK);
    struct bytes name;
    struct lock_record lock;
    uint32_t n = 0, n_visited = 0;
    int64_t place;
    bool more;

    if (call->n_args != 3 || !parse_i64(call->args[2], &place)) return ERROR_CURSOR;
    if ((uint64_t)place > w.at.v) w.at.v = (uint64_t)place;
    for (uint64_t before = w.at.v; (more = next_lock(s, &w, &name, &lock)); before = w.at.v) {
        if (n_visited++ >= LIST_PAGE_LOCKS && w.at.v != before) break;
        if (!caller_may_see_key(call->caller, call->command, name, EXPOSES_VALUE)) continue;
        reply_lock_info(s, q, name, &lock, &rows_reply);
        n++;
    }
    s->ops->record_read(s, false, NULL);
    reply_array(call->reply, 2);
    if (more)
        reply_bulk_int(call->reply, (int64_t)w.at.v);
    else
        reply_bulk_str(call->reply, "end");
    reply_array(call->reply, n);
    buf_put(call->reply->out, rows.at, rows.len);
    buf_free(&rows);
    return ERROR_NONE;
}

void lock_run_command(void *ctx, const struct command_call *call)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->eval.request;
    enum error_code error = q->lock_error;

    s->eval.must_confirm_leader = true;
    if (error == ERROR_NONE && s->is_ready) lock_update_leases(s);
    if (s->locks.is_mirror && (call->command->flags & CF_WRITE) != 0) error = ERROR_MIRROR;
    if (error == ERROR_NONE) {
        /* Only commands with CF_LOCK reach this function. */
        switch ((int)call->command->id) {
        case COMMAND_LOCK_ACQUIRE: error = run_lock_acquire(s, q, call); break;
        case COMMAND_LOCK_RENEW: error = run_lock_renew(s, call); break;
        case COMMAND_LOCK_RELEASE: error = run_lock_release(s, call); break;
        case COMMAND_LOCK_ATTACH: error = run_lock_attach(s, call); break;
        case COMMAND_LOCK_INFO: error = run_lock_info(s, q, call); break;
        case COMMAND_LOCK_LIST: error = run_lock_list(s, q, call); break;
        /* FENCE only replies OK here, because lock_check_fences() has checked its token before
         * the request's commands ran. */
        case COMMAND_FENCE: reply_ok(call->reply); break;
        }
    }
    if (error == ERROR_NONE) return;
    s->ops->reply_error(s, call->reply, error, call->command->name);
    /* Undo the transaction, whose keys would otherwise exist without a lock. */
    if (call->command->id == COMMAND_LOCK_ATTACH && q->lock_error == ERROR_NONE &&
        !IS_MUTANT(s->config.mutant, attach_failure_commits))
        *call->aborted = true;
}
