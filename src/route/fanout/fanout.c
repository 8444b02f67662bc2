/* SPDX-License-Identifier: Apache-2.0 */
/* Implements commands that visit every shard: SCAN, KEYS, LOCK LIST, DBSIZE, RANDOMKEY and
 * FLUSHALL. FLUSHDB and KEYSPACE FLUSH are a FLUSHALL of one keyspace's shards. Each command is a
 * task (task.h) that sends one request at a time.
 *
 * A SCAN cursor needs no state on the server. The upper 12 bits are the keyspace's ordinal. The
 * other 41 bits are the upper bits of the scan position, which is a position in the keyspace's key
 * order. Cursor 0 begins and ends a scan. The ordinal is the keyspace's id, so that a scan survives
 * a KEYSPACE DROP. Once ids no longer fit into 12 bits, the ordinal is the index in the keyspace
 * list, and a DROP may make a running scan miss keys.
 *
 * When the server presents itself as a Redis Cluster node (--present cluster), these commands
 * report only the keys in that node's hash slots, because clients query each node and combine the
 * results. Keys are ordered by hash slot, so the scan visits a shard once for each range of such
 * slots. RANDOMKEY still picks from all keys, because clients send RANDOMKEY to a single node,
 * which may have no keys. FLUSHALL empties all slots.
 *
 * KEYS and SCAN MATCH skip the shards and hash slots that cannot contain a match.
 *
 * The shards leave out the keys that the client's user may not access. DBSIZE reveals no names, and
 * counts all keys.
 *
 * MIRROR WRITTEN and MIRROR RESET work like a DBSIZE of one keyspace. MIRROR STATUS returns the
 * shards' replies as an array.
 *
 * If a shard has been replaced since the command chose its shards, a flush continues with the
 * shards that it has not emptied yet. The other commands start again.
 *
 * A flush continues if its client disconnects. The other commands stop. */

#include <string.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "base/text.h"
#include "data/scan_options.h"
#include "meta/pattern.h"
#include "route/fanout/slot_set.h"
#include "route/request/authorize.h"
#include "route/request/cutover.h"
#include "route/request/task.h"
#include "shard/keyspace_error.h"

enum {
    SCAN_SHARDS_MAX = 32, /* Maximum number of shards that one SCAN command visits. */
    /* When DBSIZE covers only a range of hash slots, a shard with at most this many keys
     * is scanned for an exact count. The count of a larger shard is estimated. */
    DBSIZE_SCANNED_KEYS_MAX = 4096,
    CURSOR_POSITION_BITS = KEY_POSITION_BITS - SCAN_CURSOR_DROPPED_BITS,
    CURSOR_KEYSPACES_MAX = 1 << 12,
    POSITION_SLOT_SHIFT = 48,
};
#define KEYS_BYTES_MAX (UINT64_C(64) << 20)

enum fanout_kind {
    FANOUT_SCAN = 1,
    FANOUT_KEYS,
    FANOUT_LOCK_LIST,
    FANOUT_DBSIZE,
    FANOUT_RANDOMKEY,
    FANOUT_FLUSH,
    FANOUT_MIRROR, /* MIRROR WRITTEN, MIRROR RESET and MIRROR STATUS. */
};

struct fanout_shard {
    struct group_id group;
    uint32_t keyspace;
    /* Number of the shard's keyspace, as stored in the upper bits of a SCAN cursor. */
    uint32_t keyspace_ordinal;
    enum policy_read read;
    uint64_t maxlag_ms;
    /* Only keys in these hash slots are reported. The range starts at 0 if it includes the
     * shard's first slot, and ends at SLOTS if it includes the shard's last slot. */
    struct slot_range slots;
};

struct fanout {
    struct task task;
    enum command_id command;
    enum fanout_kind kind;
    uint8_t database; /* The client's database. */
    bool is_import;   /* The client has sent CLIENT IMPORT ON. */
    struct buf shard_memory;
    struct fanout_shard *shards; /* Points into `shard_memory`. */
    /* meta.version and cutover_adoption_round() at the time when `shards` was filled. */
    uint64_t meta_version, adoption_round;
    /* The shard being visited, and the shard at which RANDOMKEY starts to look for a key. */
    uint32_t n_shards, shard_index, first_shard_index;
    struct slot_set slots; /* Only keys in these hash slots are reported. */
    uint64_t scan_position, scan_count;
    /* DBSIZE is scanning the current shard to count its keys, or RANDOMKEY to find a key. */
    bool is_scanning;
    bool scans_all_shards; /* The scan of RANDOMKEY has started at the first shard's first key. */
    /* The keys collected so far, as RESP bulk strings. */
    struct buf keys;
    uint64_t n_keys;
};

/* ---- task state ---- */

static void fanout_free(struct server *s, struct task *t)
{
    struct fanout *f = (struct fanout *)(void *)t;

    (void)s;
    buf_free(&f->keys);
    buf_free(&f->shard_memory);
}

/* ---- choosing the shards ---- */

static uint32_t keyspace_ordinal(const struct meta *m, uint32_t i)
{
    return m->cluster.next_keyspace_id <= CURSOR_KEYSPACES_MAX ? m->keyspaces[i]->id : i;
}

static uint64_t scan_position_of_slot(uint32_t slot)
{
    return (uint64_t)slot << POSITION_SLOT_SHIFT;
}

/* Appends one struct fanout_shard to f->shard_memory for each range of f->slots in the shard. */
static void append_shard_ranges(struct fanout *f, const struct meta_shard *shard,
                                const struct policy *policy, uint32_t ordinal)
{
    struct slot_range rest = {shard->slot_first, shard->slot_last + 1u}, run;

    while ((run = slot_set_first_range(&f->slots, rest)).first < rest.end) {
        const struct fanout_shard visit = {
            .group = shard->group,
            .keyspace = shard->keyspace,
            .keyspace_ordinal = ordinal,
            .read = policy->read,
            .maxlag_ms = policy->maxlag_ms,
            .slots = {run.first > shard->slot_first ? run.first : 0,
                      run.end < rest.end ? run.end : SLOTS},
        };
        buf_put(&f->shard_memory, &visit, sizeof visit);
        rest.first = run.end;
    }
}

/* Fills f->shards with the shards that the command must visit: those with hash slots in f->slots.
 * Skips keyspaces whose keyspace_ordinal() is below `ordinal_min`. If `only` is not NULL, only that
 * keyspace is used. Commands that report keys use only the client's database. */
static void list_shards_to_visit(struct server *s, struct fanout *f, uint32_t ordinal_min,
                                 const struct meta_keyspace *only)
{
    const struct meta *m = &s->meta;
    const bool reports_keys = f->kind != FANOUT_FLUSH && f->kind != FANOUT_LOCK_LIST &&
                              f->kind != FANOUT_MIRROR;
    const struct meta_shard *shard;

    f->meta_version = m->version;
    f->adoption_round = cutover_adoption_round(m);
    for (uint32_t k = 0; k < m->n_keyspaces; k++) {
        const struct meta_keyspace *keyspace = m->keyspaces[k];
        if (keyspace->state != KEYSPACE_ACTIVE || keyspace_ordinal(m, k) < ordinal_min) continue;
        const bool flushes_other_databases = IS_MUTANT(s->config.mutant, flush_spills) &&
                                             meta_keyspace_database(m, keyspace) != 0;
        if (only != NULL && keyspace != only && !flushes_other_databases) continue;
        if (reports_keys && meta_keyspace_database(m, keyspace) != f->database) continue;
        if (f->kind == FANOUT_LOCK_LIST && !policy_supports_locks(&keyspace->policy)) continue;
        for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, keyspace->id, i)) != NULL; i++)
            append_shard_ranges(f, shard, &keyspace->policy, keyspace_ordinal(m, k));
    }
    f->shards = (void *)f->shard_memory.at;
    f->n_shards = (uint32_t)(f->shard_memory.len / sizeof *f->shards);
}

/* Removes the shards and hash slots that cannot contain a match of `glob`. */
static void filter_shards_by_pattern(struct server *s, struct fanout *f, struct bytes glob)
{
    struct key_pattern pattern;
    uint32_t n = 0;

    key_pattern_parse(&pattern, glob);
    for (uint32_t i = 0; i < f->n_shards; i++) {
        struct fanout_shard visit = f->shards[i];
        const struct meta_shard *shard = meta_shard(&s->meta, visit.group);

        if (!key_pattern_may_match(&pattern, &s->meta, f->database, shard)) continue;
        if (pattern.has_slot) {
            if (pattern.slot < visit.slots.first || pattern.slot >= visit.slots.end) continue;
            visit.slots = (struct slot_range){pattern.slot, pattern.slot + 1u};
        }
        f->shards[n++] = visit;
    }
    f->n_shards = n;
}

/* ---- sending a request to one shard ---- */

static void submit_to_current_shard(struct server *s, struct fanout *f, const struct bytes *args,
                                    uint32_t n_args)
{
    const struct fanout_shard *shard = &f->shards[f->shard_index];
    /* The entries of LOCK LIST and MIRROR STATUS go to the client unchanged, so they need
     * the client's RESP version. Other replies are parsed here as RESP2. */
    const uint8_t resp = f->kind == FANOUT_LOCK_LIST || f->kind == FANOUT_MIRROR ? f->task.resp : 2;
    struct forward head = {
        .resp_version = resp, .is_import = f->is_import, .adoption_round = f->adoption_round};

    if (f->kind != FANOUT_FLUSH && f->kind != FANOUT_DBSIZE)
        head.caller = caller_encode_key_permissions(
            s, f->task.reply->client_ctx, acl_database(meta_group_database(&s->meta, shard->group)),
            command_by_id(f->command), NULL);
    struct request *r = request_new_command(s, shard->group, head, args, n_args);
    r->writes = (command_by_id(f->command)->flags & CF_WRITE) != 0;
    r->reads_only = !r->writes;
    r->replica_read.needs_leader = f->kind == FANOUT_LOCK_LIST || f->kind == FANOUT_MIRROR ||
                                   f->is_import;
    r->routed_meta_version = f->meta_version;
    if (f->kind != FANOUT_FLUSH && f->kind != FANOUT_LOCK_LIST && f->kind != FANOUT_MIRROR)
        r->database = f->database;
    r->read = shard->read;
    r->replica_read.maxlag_ms = shard->maxlag_ms;
    task_submit_request(s, &f->task, r);
}

/* Sends the next request to the shard being visited. The request starts at f->scan_position in the
 * key order. Returns false, which a step returns to continue the task. */
static bool submit_next_shard_request(struct server *s, struct fanout *f)
{
    char text[I64_TEXT_MAX];
    const struct bytes position = format_i64_as_bytes(text, (int64_t)f->scan_position);

    if (f->kind == FANOUT_KEYS || f->is_scanning) {
        /* COUNT is the largest that a shard processes in one call. */
        const struct bytes args[] = {
            BYTES_OF("SCAN"),  position,
            BYTES_OF("MATCH"), f->is_scanning ? BYTES_OF("*") : f->task.args[1],
            BYTES_OF("COUNT"), BYTES_OF("4096")};
        submit_to_current_shard(s, f, args, 6);
    } else if (f->kind == FANOUT_SCAN) {
        const struct bytes cursor = f->task.args[1];
        f->task.args[1] = position;
        submit_to_current_shard(s, f, f->task.args, f->task.n_args);
        f->task.args[1] = cursor;
    } else if (f->kind == FANOUT_LOCK_LIST) {
        submit_to_current_shard(s, f,
                                (struct bytes[]){BYTES_OF("LOCK"), BYTES_OF("LIST"), position}, 3);
    } else if (f->kind == FANOUT_FLUSH) {
        submit_to_current_shard(s, f, (struct bytes[]){BYTES_OF("FLUSHALL"), position},
                                f->scan_position == 0 ? 1 : 2);
    } else {
        submit_to_current_shard(s, f, f->task.args, f->task.n_args);
    }
    return false;
}

static bool continue_at(struct server *s, struct fanout *f, uint64_t position)
{
    f->scan_position = position;
    return submit_next_shard_request(s, f);
}

/* ---- parsing a shard's reply ---- */

struct shard_scan_result {
    bool is_finished;
    /* Position in the shard's key order at which the scan continues. Not used if `is_finished` is
     * set. */
    uint64_t next_position;
    uint64_t n_keys;
    struct bytes keys; /* The keys, as RESP bulk strings. */
};

static bool parse_shard_scan_reply(struct bytes shard_reply, struct shard_scan_result *out)
{
    struct cursor in = cursor_of(shard_reply);
    struct bytes position;
    int64_t n, v = 0;

    if (!reply_read_header(&in, '*', &n) || n != 2) return false;
    if (!reply_read_bulk(&in, &position)) return false;
    out->is_finished = bytes_equal(position, BYTES_OF("end"));
    if (!out->is_finished && (!parse_i64(position, &v) || v < 0)) return false;
    if (!reply_read_header(&in, '*', &n) || n < 0) return false;
    out->next_position = (uint64_t)v;
    out->n_keys = (uint64_t)n;
    out->keys = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

/* Removes from a shard's SCAN result the keys that come after the last hash slot being visited, and
 * ends the scan of this shard once that slot is passed. Returns false if the result is
 * malformed. */
static bool trim_scan_to_slot_range(const struct fanout *f, struct shard_scan_result *result)
{
    struct cursor in = cursor_of(result->keys);
    const uint32_t end = f->shards[f->shard_index].slots.end;

    if (end == SLOTS) return true;
    if (!result->is_finished && result->next_position < scan_position_of_slot(end)) return true;
    result->is_finished = true;
    for (uint64_t n = 0; n < result->n_keys; n++) {
        const size_t before = (size_t)(in.at - result->keys.at);
        struct bytes key;
        if (!reply_read_bulk(&in, &key)) return false;
        if (key_slot(key) < end) continue;
        result->keys.len = before;
        result->n_keys = n;
        return true;
    }
    return true;
}

/* ---- continuing or finishing ---- */

static bool visit_next_shard(struct server *s, struct fanout *f)
{
    f->shard_index++;
    return continue_at(s, f, scan_position_of_slot(f->shards[f->shard_index].slots.first));
}

/* Replies with the array of the collected keys. Returns true, which ends the task. */
static bool reply_with_keys(struct fanout *f)
{
    reply_array(TASK_REPLY(&f->task), f->n_keys);
    buf_put(&f->task.reply->bytes, f->keys.at, f->keys.len);
    return true;
}

static bool write_scan_reply(struct fanout *f, uint64_t cursor)
{
    reply_array(TASK_REPLY(&f->task), 2);
    reply_bulk_int(TASK_REPLY(&f->task), (int64_t)cursor);
    return reply_with_keys(f);
}

static uint64_t encode_scan_cursor(uint32_t ordinal, uint64_t position)
{
    return (uint64_t)ordinal << CURSOR_POSITION_BITS | position >> SCAN_CURSOR_DROPPED_BITS;
}

static bool continue_scan(struct server *s, struct fanout *f,
                          const struct shard_scan_result *result)
{
    if (!result->is_finished)
        return write_scan_reply(f, encode_scan_cursor(f->shards[f->shard_index].keyspace_ordinal,
                                                      result->next_position));
    if (f->shard_index + 1 == f->n_shards) return write_scan_reply(f, 0);
    if (f->n_keys < f->scan_count && f->task.n_requests < SCAN_SHARDS_MAX)
        return visit_next_shard(s, f);

    const struct fanout_shard *next = &f->shards[f->shard_index + 1];
    const struct meta_shard *shard = meta_shard(&s->meta, next->group);
    uint32_t slot = next->slots.first;
    if (shard != NULL && shard->slot_first > slot) slot = shard->slot_first;
    return write_scan_reply(
        f, encode_scan_cursor(next->keyspace_ordinal, scan_position_of_slot(slot)));
}

static bool continue_key_listing(struct server *s, struct fanout *f,
                                 const struct shard_scan_result *result)
{
    if (f->keys.len > KEYS_BYTES_MAX)
        return task_fail(&f->task, f->kind == FANOUT_KEYS ? ERROR_KEYS_LONG : ERROR_LOCKS_LONG);
    if (f->keys.len > REPLY_UNCHECKED_BYTES && !mem_has_space(s->mem, f->keys.len))
        /* Fail if there is no memory for the second copy of the keys that the reply
         * needs. */
        return task_fail(&f->task, ERROR_REPLY_MEMORY);
    if (!result->is_finished) return continue_at(s, f, result->next_position);
    return f->shard_index + 1 < f->n_shards ? visit_next_shard(s, f) : reply_with_keys(f);
}

static bool handle_shard_scan_reply(struct server *s, struct fanout *f)
{
    struct shard_scan_result result;

    if (!parse_shard_scan_reply(f->task.last_result.bytes, &result) ||
        !trim_scan_to_slot_range(f, &result))
        /* The reply cannot be parsed, probably because the sender runs another
         * version. */
        return task_fail(&f->task, ERROR_NOLEADER);
    buf_put(&f->keys, result.keys.at, result.keys.len);
    f->n_keys += result.n_keys;
    return f->kind == FANOUT_SCAN ? continue_scan(s, f, &result)
                                  : continue_key_listing(s, f, &result);
}

/* Estimates how many of the shard's `n` keys are in hash slots below `slot`, assuming an
 * even distribution. */
static uint64_t estimate_keys_before_slot(const struct meta_shard *shard, uint64_t n, uint32_t slot)
{
    if (slot <= shard->slot_first) return 0;
    if (slot > shard->slot_last) return n;
    return n * (slot - shard->slot_first) / (1u + shard->slot_last - shard->slot_first);
}

/* Adds a shard's `n` keys to the DBSIZE result. When this server acts as a Redis Cluster
 * node, DBSIZE counts only the node's range of hash slots, but a shard knows only its
 * total. So a small shard is scanned. Scanning a large shard would take seconds, so its
 * count is estimated by assuming evenly distributed keys. In both cases the results of
 * all nodes add up to the true total. */
static void add_shard_to_dbsize(struct server *s, struct fanout *f, uint64_t n)
{
    const struct meta_shard *shard = meta_shard(&s->meta, f->shards[f->shard_index].group);
    const struct slot_range slots = f->shards[f->shard_index].slots;
    const bool covers_shard = slots.first == 0 && slots.end == SLOTS;

    f->is_scanning = !covers_shard && n > 0 && n <= DBSIZE_SCANNED_KEYS_MAX;
    if (covers_shard || shard == NULL)
        f->n_keys += n;
    else if (!f->is_scanning)
        f->n_keys += estimate_keys_before_slot(shard, n, slots.end) -
                     estimate_keys_before_slot(shard, n, slots.first);
}

static bool parse_dbsize_reply(struct server *s, struct fanout *f)
{
    struct cursor in = cursor_of(f->task.last_result.bytes);
    struct shard_scan_result result;
    int64_t n;

    if (!f->is_scanning) {
        if (!reply_read_header(&in, ':', &n) || n < 0) return false;
        add_shard_to_dbsize(s, f, (uint64_t)n);
        return true;
    }
    if (!parse_shard_scan_reply(f->task.last_result.bytes, &result) ||
        !trim_scan_to_slot_range(f, &result))
        return false;
    f->n_keys += result.n_keys;
    f->scan_position = result.next_position;
    f->is_scanning = !result.is_finished;
    return true;
}

static bool continue_dbsize(struct server *s, struct fanout *f)
{
    if (!parse_dbsize_reply(s, f)) return task_fail(&f->task, ERROR_NOLEADER);
    if (f->is_scanning) return submit_next_shard_request(s, f);
    if (f->shard_index + 1 < f->n_shards) return visit_next_shard(s, f);
    reply_int(TASK_REPLY(&f->task), (int64_t)f->n_keys);
    return true;
}

static bool continue_mirror_command(struct server *s, struct fanout *f)
{
    if (f->command != COMMAND_MIRROR_STATUS) return continue_dbsize(s, f);
    buf_put(&f->keys, f->task.last_result.bytes.at, f->task.last_result.bytes.len);
    f->n_keys++;
    return f->shard_index + 1 < f->n_shards ? visit_next_shard(s, f) : reply_with_keys(f);
}

static bool scan_all_shards_for_key(struct server *s, struct fanout *f)
{
    f->is_scanning = f->scans_all_shards = true;
    f->scan_position = f->shard_index = 0;
    return submit_next_shard_request(s, f);
}

/* Starts a scan at a random position of the current shard, which has given up its own search. */
static bool scan_shard_for_key(struct server *s, struct fanout *f)
{
    const struct meta_shard *shard = meta_shard(&s->meta, f->shards[f->shard_index].group);

    if (shard == NULL) return scan_all_shards_for_key(s, f);
    f->is_scanning = true;
    return continue_at(
        s, f,
        scan_position_of_slot(shard->slot_first) +
            prng_below(&s->prng, scan_position_of_slot(1u + shard->slot_last - shard->slot_first)));
}

/* Continues the scan with which RANDOMKEY looks for a key. */
static bool continue_randomkey_scan(struct server *s, struct fanout *f)
{
    struct shard_scan_result result;
    struct bytes key = {NULL, 0};

    if (!parse_shard_scan_reply(f->task.last_result.bytes, &result))
        return task_fail(&f->task, ERROR_NOLEADER);
    if (result.n_keys > 0) {
        struct cursor in = cursor_of(result.keys);
        for (uint64_t left = prng_below(&s->prng, result.n_keys) + 1; left > 0; left--)
            if (!reply_read_bulk(&in, &key)) return task_fail(&f->task, ERROR_NOLEADER);
        reply_bulk(TASK_REPLY(&f->task), key);
        return true;
    }
    if (!result.is_finished) return continue_at(s, f, result.next_position);
    if (f->shard_index + 1 < f->n_shards) return visit_next_shard(s, f);
    if (!f->scans_all_shards) return scan_all_shards_for_key(s, f);
    reply_null(TASK_REPLY(&f->task));
    return true;
}

static bool continue_randomkey(struct server *s, struct fanout *f)
{
    if (f->is_scanning) return continue_randomkey_scan(s, f);
    if (bytes_equal(f->task.last_result.bytes, BYTES_OF(":0\r\n"))) return scan_shard_for_key(s, f);
    if (!bytes_equal(f->task.last_result.bytes, BYTES_OF("$-1\r\n")))
        return task_reply_with_last_result(&f->task);
    if (f->task.n_requests < f->n_shards) {
        f->shard_index = (f->first_shard_index + f->task.n_requests) % f->n_shards;
        return submit_next_shard_request(s, f);
    }
    /* Below META_FEATURE_RANDOMKEY_SCAN, a shard also replies null if its sample has no key that
     * the user may access. */
    if (!client_may_see_all_keys(f->task.reply->client_ctx, COMMAND_RANDOMKEY))
        return scan_all_shards_for_key(s, f);
    reply_null(TASK_REPLY(&f->task));
    return true;
}

/* ---- starting a command ---- */

/* Skips the shards that a SCAN has already covered according to its cursor. `ordinal` is the
 * cursor's keyspace number, and `position` is its position in that keyspace's key order. */
static void skip_scanned_shards(struct server *s, struct fanout *f, uint32_t ordinal,
                                uint64_t position)
{
    const uint64_t slot = position >> POSITION_SLOT_SHIFT;

    while (f->shard_index < f->n_shards && f->shards[f->shard_index].keyspace_ordinal == ordinal) {
        const struct fanout_shard *visit = &f->shards[f->shard_index];
        const struct meta_shard *shard = meta_shard(&s->meta, visit->group);
        if (shard == NULL || (slot <= shard->slot_last && slot < visit->slots.end)) {
            f->scan_position = position;
            return;
        }
        f->shard_index++;
    }
}

/* Parses the arguments of SCAN and chooses the shards. Returns true if the command is
 * already finished, with a reply or an error. prepare_keys_command(), prepare_flush() and
 * prepare_lock_list() return true in the same case. */
static bool prepare_scan(struct server *s, struct fanout *f)
{
    uint64_t cursor;
    struct scan_options o;

    if (!parse_u64(f->task.args[1], &cursor)) return task_fail(&f->task, ERROR_CURSOR);
    const uint32_t ordinal = (uint32_t)(cursor >> CURSOR_POSITION_BITS);
    const uint64_t mask = (UINT64_C(1) << CURSOR_POSITION_BITS) - 1;
    const enum error_code invalid = scan_options_parse(COMMAND_SCAN, f->task.args, f->task.n_args,
                                                       &o);
    if (invalid != ERROR_NONE) return task_fail(&f->task, invalid);
    f->scan_count = o.count;
    list_shards_to_visit(s, f, ordinal, NULL);
    if (f->n_shards == 0 && cursor == 0) /* The cluster metadata has not arrived yet. */
        return task_fail(&f->task, ERROR_NOLEADER);
    filter_shards_by_pattern(s, f, o.has_pattern ? o.pattern : BYTES_OF("*"));
    if (cursor != 0)
        skip_scanned_shards(s, f, ordinal, (cursor & mask) << SCAN_CURSOR_DROPPED_BITS);
    return f->shard_index < f->n_shards ? false : write_scan_reply(f, 0);
}

static bool prepare_keys_command(struct server *s, struct fanout *f)
{
    list_shards_to_visit(s, f, 0, NULL);
    if (f->n_shards == 0) return task_fail(&f->task, ERROR_NOLEADER);
    filter_shards_by_pattern(s, f, f->task.args[1]);
    return f->n_shards == 0 && reply_with_keys(f);
}

/* Prepares FLUSHALL, FLUSHDB or KEYSPACE FLUSH name, each with an optional ASYNC or SYNC.
 * FLUSHDB empties only the database's default keyspace, so that a framework that clears
 * its cache with FLUSHDB cannot delete data in named keyspaces. */
static bool prepare_flush(struct server *s, struct fanout *f)
{
    const bool named = f->command == COMMAND_KEYSPACE_FLUSH;
    /* Number of arguments, including the command name, before the optional ASYNC or
     * SYNC. */
    const uint32_t n = named ? 3 : 1;
    const struct meta_keyspace *only = NULL;

    if (f->task.n_args > n + 1 ||
        (f->task.n_args == n + 1 && !bytes_equal_nocase(f->task.args[n], "async") &&
         !bytes_equal_nocase(f->task.args[n], "sync")))
        return task_fail(&f->task, ERROR_SYNTAX);
    if (f->command != COMMAND_FLUSHALL) {
        only = named ? meta_keyspace_by_name(&s->meta, f->task.args[2])
                     : s->meta.databases[f->database];
        if (only == NULL || only->state != KEYSPACE_ACTIVE)
            return task_fail(&f->task, named ? ERROR_NOKEYSPACE : ERROR_NOLEADER);
    }
    list_shards_to_visit(s, f, 0, only);
    /* Check the mirror setting of every shard first. Each shard checks it too, but by then the
     * earlier shards would already have been flushed. */
    for (uint32_t i = 0; i < f->n_shards; i++)
        if (keyspace_of_group(&s->meta, f->shards[i].group)->policy.mirror != f->is_import)
            return task_fail(&f->task, f->is_import ? ERROR_NOT_MIRROR : ERROR_MIRROR);
    return false;
}

static bool is_leaderless_mirror_command(const struct fanout *f, const struct meta_keyspace *k)
{
    return f->command == COMMAND_MIRROR_WRITTEN ||
           (f->command == COMMAND_MIRROR_RESET &&
            policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES));
}

/* Prepares MIRROR WRITTEN, MIRROR RESET or MIRROR STATUS. */
static bool prepare_mirror_command(struct server *s, struct fanout *f)
{
    const struct meta_keyspace *only = meta_keyspace_by_name(&s->meta, f->task.args[2]);

    if (s->meta.cluster.feature_level < META_FEATURE_MIRROR)
        return task_fail(&f->task, ERROR_IMPORT_VERSION);
    if (only == NULL || only->state != KEYSPACE_ACTIVE)
        return task_fail(&f->task, ERROR_NOKEYSPACE);
    if (!policy_has_capability(&only->policy, CAPABILITY_LEADER) &&
        (!is_leaderless_mirror_command(f, only) ||
         s->meta.cluster.feature_level < META_FEATURE_STANDBY))
        return task_fail(&f->task, ERROR_NOT_MIRROR);
    list_shards_to_visit(s, f, 0, only);
    return false;
}

/* Prepares LOCK LIST [keyspace]. */
static bool prepare_lock_list(struct server *s, struct fanout *f)
{
    const struct meta_keyspace *only = NULL;

    if (f->task.n_args > 3) return task_fail(&f->task, ERROR_SYNTAX);
    if (f->task.n_args == 3) {
        only = meta_keyspace_by_name(&s->meta, f->task.args[2]);
        if (only == NULL || only->state != KEYSPACE_ACTIVE)
            return task_fail(&f->task, ERROR_NOKEYSPACE);
        if (!policy_supports_locks(&only->policy)) {
            char text[ERROR_FORMAT_MAX];
            reply_error(TASK_REPLY(&f->task),
                        keyspace_error_format(ERROR_NEEDS_RAFT, "lock", only, text));
            return true;
        }
    }
    list_shards_to_visit(s, f, 0, only);
    return f->n_shards == 0 && reply_with_keys(f);
}

/* Replies to SCAN, KEYS or DBSIZE with an empty result, on a server that presents itself as a Redis
 * Cluster master without hash slots. */
static bool reply_no_keys(struct fanout *f)
{
    if (f->kind == FANOUT_SCAN) return write_scan_reply(f, 0);
    if (f->kind == FANOUT_KEYS) return reply_with_keys(f);
    reply_int(TASK_REPLY(&f->task), 0);
    return true;
}

static bool fanout_prepare(struct server *s, struct fanout *f)
{
    if (slot_set_first_range(&f->slots, (struct slot_range){0, SLOTS}).first == SLOTS)
        return reply_no_keys(f);
    if (f->kind == FANOUT_SCAN) return prepare_scan(s, f);
    if (f->kind == FANOUT_KEYS) return prepare_keys_command(s, f);
    if (f->kind == FANOUT_LOCK_LIST) return prepare_lock_list(s, f);
    if (f->kind == FANOUT_FLUSH && prepare_flush(s, f)) return true;
    if (f->kind == FANOUT_MIRROR && prepare_mirror_command(s, f)) return true;
    if (f->kind == FANOUT_DBSIZE || f->kind == FANOUT_RANDOMKEY)
        list_shards_to_visit(s, f, 0, NULL);
    if (f->n_shards == 0) return task_fail(&f->task, ERROR_NOLEADER);
    if (f->kind == FANOUT_RANDOMKEY)
        f->shard_index = f->first_shard_index = (uint32_t)prng_below(&s->prng, f->n_shards);
    return false;
}

static enum fanout_kind fanout_kind_of_command(enum command_id command)
{
    switch ((int)command) {
    case COMMAND_SCAN: return FANOUT_SCAN;
    case COMMAND_KEYS: return FANOUT_KEYS;
    case COMMAND_LOCK_LIST: return FANOUT_LOCK_LIST;
    case COMMAND_DBSIZE: return FANOUT_DBSIZE;
    case COMMAND_MIRROR_STATUS:
    case COMMAND_MIRROR_WRITTEN:
    case COMMAND_MIRROR_RESET: return FANOUT_MIRROR;
    case COMMAND_RANDOMKEY: return FANOUT_RANDOMKEY;
    }
    check(command == COMMAND_FLUSHALL || command == COMMAND_FLUSHDB ||
          command == COMMAND_KEYSPACE_FLUSH);
    return FANOUT_FLUSH;
}

/* ---- task steps ---- */

/* Ends a flush whose earlier requests have deleted keys. The error has the first clause of the
 * shard's error as its reason, because the rest would claim that nothing was applied. */
static bool fail_partial_flush(struct server *s, struct fanout *f, struct bytes shard_error)
{
    const struct meta_shard *shard = meta_shard(&s->meta, f->shards[f->shard_index].group);
    const struct meta_keyspace *k = meta_keyspace(&s->meta, f->shards[f->shard_index].keyspace);
    char text[ERROR_FORMAT_MAX];
    size_t len = 0;

    keyspace_error_format(ERROR_FLUSH_PARTLY, NULL, k, text);
    while (len < shard_error.len && strchr(";\r", shard_error.at[len]) == NULL)
        len++;
    if (shard != NULL && policy_replies_before_commit(&k->policy) && k->policy.ack != ACK_ALL &&
        k->policy.ack >= shard->n_voters + shard->n_learners)
        reply_errorf(TASK_REPLY(&f->task),
                     "%s: ACK %u needs more followers than the keyspace has; add servers, or lower "
                     "ACK with KEYSPACE ALTER",
                     text, k->policy.ack);
    else
        reply_errorf(TASK_REPLY(&f->task), "%s: %.*s", text, (int)len,
                     (const char *)shard_error.at);
    if (f->task.reply->client_ctx != NULL) client_record_uncertain_write(f->task.reply->client_ctx);
    return true;
}

/* Ends the command and returns true if the last request failed. */
static bool finish_if_request_failed(struct server *s, struct fanout *f)
{
    const struct task_result *last = &f->task.last_result;
    const bool error = last->bytes.len > 0 && last->bytes.at[0] == '-';
    const enum error_code failure = last->outcome == ERROR_NONE ? ERROR_NOLEADER : last->outcome;

    if (last->outcome == ERROR_NONE && !error && last->bytes.len > 0) return false;
    if (f->kind == FANOUT_FLUSH && f->task.n_requests > 1)
        return fail_partial_flush(s, f,
                                  error ? (struct bytes){last->bytes.at + 1, last->bytes.len - 1}
                                        : bytes_of_str(error_by_code(failure)->text));
    return error ? task_reply_with_last_result(&f->task) : task_fail(&f->task, failure);
}

/* Continues FLUSHALL or FLUSHDB after a shard has replied. A MODE multi shard is emptied
 * in batches, and replies with an integer while keys remain. That integer is the position
 * in the key order at which the next batch starts. */
static bool continue_flush(struct server *s, struct fanout *f)
{
    struct cursor in = cursor_of(f->task.last_result.bytes);
    int64_t position;

    if (reply_read_header(&in, ':', &position)) return continue_at(s, f, (uint64_t)position);
    return f->shard_index + 1 < f->n_shards ? visit_next_shard(s, f)
                                            : task_reply_with_last_result(&f->task);
}

/* Discards the list of shards and the results, so that the command starts again. */
static void restart_fanout(struct fanout *f)
{
    f->shard_memory.len = 0;
    f->n_shards = f->shard_index = f->task.n_requests = 0;
    f->keys.len = f->n_keys = f->scan_position = f->scan_count = 0;
    f->is_scanning = f->scans_all_shards = false;
}

static bool shards_contain_group(const struct fanout_shard *shards, uint32_t n,
                                 struct group_id group)
{
    for (uint32_t i = 0; i < n; i++)
        if (shards[i].group.v == group.v) return true;
    return false;
}

/* Continues a flush after the list of shards has changed, and skips the shards that are already
 * flushed. Flushing such a shard again would delete keys that were written in between. */
static bool resume_flush_in_new_shards(struct server *s, struct fanout *f)
{
    struct buf old_memory = f->shard_memory;
    const struct fanout_shard *old = f->shards;
    const uint32_t n_done = f->shard_index, keyspace = old[n_done].keyspace;
    uint32_t n = 0;

    f->shard_memory = buf_new(s->mem);
    f->n_shards = f->shard_index = 0;
    f->scan_position = 0;
    /* SWAPDB may have assigned a different keyspace to the database that FLUSHDB is flushing. */
    const bool failed = prepare_flush(s, f) || (f->command != COMMAND_FLUSHALL && f->n_shards > 0 &&
                                                f->shards[0].keyspace != keyspace);
    for (uint32_t i = 0; i < f->n_shards; i++)
        if (f->shards[i].keyspace >= keyspace &&
            !shards_contain_group(old, n_done, f->shards[i].group))
            f->shards[n++] = f->shards[i];
    f->n_shards = n;
    buf_free(&old_memory);
    if (failed) return task_fail(&f->task, ERROR_UNCERTAIN);
    if (n > 0) return submit_next_shard_request(s, f);
    reply_ok(TASK_REPLY(&f->task));
    return true;
}

static bool fanout_step(struct server *s, struct task *t)
{
    struct fanout *f = (struct fanout *)(void *)t;

    if (t->last_result.outcome == ERROR_CLOSED && f->meta_version < s->meta.version_keyspaces) {
        if (f->kind == FANOUT_FLUSH && t->n_requests > 1) return resume_flush_in_new_shards(s, f);
        restart_fanout(f);
    }
    if (f->task.n_requests == 0) {
        if (fanout_prepare(s, f)) return true;
        const uint64_t first = scan_position_of_slot(f->shards[f->shard_index].slots.first);
        return continue_at(s, f, max_u64(f->scan_position, first));
    }
    if (t->reply->client_ctx != NULL && t->last_result.outcome == ERROR_NONE)
        client_record_position(t->reply->client_ctx, t->last_result.group, &t->last_result.seen,
                               f->kind == FANOUT_FLUSH);
    if (finish_if_request_failed(s, f)) return true;
    switch (f->kind) {
    case FANOUT_SCAN:
    case FANOUT_KEYS:
    case FANOUT_LOCK_LIST: return handle_shard_scan_reply(s, f);
    case FANOUT_MIRROR: return continue_mirror_command(s, f);
    case FANOUT_DBSIZE: return continue_dbsize(s, f);
    case FANOUT_RANDOMKEY: return continue_randomkey(s, f);
    case FANOUT_FLUSH: break;
    }
    return continue_flush(s, f);
}

static const struct task_kind fanout_task_kind = {
    .size = sizeof(struct fanout), .scans_keys = true, .step = fanout_step, .cleanup = fanout_free};
static const struct task_kind flush_task_kind = {.size = sizeof(struct fanout),
                                                 .outlives_client = true,
                                                 .scans_keys = true,
                                                 .step = fanout_step,
                                                 .cleanup = fanout_free};

void fanout_start(struct server *s, struct client_ctx *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args, const struct slot_set *slots)
{
    if (command->id == COMMAND_CONFLICTS) {
        conflicts_command_start(s, c, args, n_args);
        return;
    }
    const enum fanout_kind kind = fanout_kind_of_command(command->id);
    struct fanout *f = task_new(s, c, kind == FANOUT_FLUSH ? &flush_task_kind : &fanout_task_kind);

    f->command = command->id;
    f->kind = kind;
    f->database = c->database;
    f->is_import = c->is_importing;
    const bool covers_all_slots = kind == FANOUT_FLUSH || kind == FANOUT_RANDOMKEY ||
                                  kind == FANOUT_LOCK_LIST || kind == FANOUT_MIRROR ||
                                  c->is_importing;
    if (covers_all_slots || slots == NULL)
        slot_set_add_range(&f->slots, (struct slot_range){0, SLOTS});
    else
        f->slots = *slots;
    f->keys = f->shard_memory = buf_new(s->mem);
    task_keep_args(&f->task, args, n_args);
    task_start(s, &f->task);
}

/* ---- SCAN as part of an EXEC in one shard ---- */

static uint32_t keyspace_ordinal_of_group(const struct meta *m, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(m, group);

    for (uint32_t k = 0; shard != NULL && k < m->n_keyspaces; k++)
        if (m->keyspaces[k]->id == shard->keyspace) return keyspace_ordinal(m, k);
    return 0;
}

bool fanout_decode_cursor(const struct meta *m, struct group_id group, struct bytes cursor,
                          uint64_t *position)
{
    uint64_t v;

    if (!parse_u64(cursor, &v)) return false;
    *position = (v & ((UINT64_C(1) << CURSOR_POSITION_BITS) - 1)) << SCAN_CURSOR_DROPPED_BITS;
    return v == 0 || v >> CURSOR_POSITION_BITS == keyspace_ordinal_of_group(m, group);
}

bool fanout_convert_scan_reply(const struct meta *m, struct group_id group,
                               struct bytes shard_reply, struct buf *out)
{
    struct reply r = {out, 2}; /* The reply is the same in RESP2 and RESP3. */
    struct shard_scan_result result;

    if (!parse_shard_scan_reply(shard_reply, &result)) return false;
    const uint64_t next = encode_scan_cursor(keyspace_ordinal_of_group(m, group),
                                             result.next_position);
    reply_array(&r, 2);
    reply_bulk_int(&r, result.is_finished ? 0 : (int64_t)next);
    reply_array(&r, result.n_keys);
    buf_put(out, result.keys.at, result.keys.len);
    return true;
}
