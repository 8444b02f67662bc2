/* SPDX-License-Identifier: Apache-2.0 */
/* Implements commands that visit every shard: SCAN, KEYS, LOCK LIST, DBSIZE, RANDOMKEY
 * and FLUSHALL. FLUSHDB and KEYSPACE FLUSH are a FLUSHALL of one keyspace's shards. Each
 * command is a task (task.h) that sends one request at a time. A "part" is one such
 * request or its reply.
 *
 * A SCAN cursor needs no state on the server. The upper 12 bits are the keyspace's
 * ordinal. The other 41 bits are the upper bits of a "place", which is a position in the
 * keyspace's key order (struct key_position). Cursor 0 begins and ends a scan. The ordinal
 * is the keyspace's id, so that a scan survives a KEYSPACE DROP. Once ids no longer fit
 * into 12 bits, the ordinal is the index in the keyspace list, and a DROP may make a
 * running scan miss keys.
 *
 * When the server presents itself as a Redis Cluster node (--present cluster), these
 * commands report only the keys in that node's hash slots, because clients query each
 * node and combine the results. Keys are ordered by hash slot, so the scan visits a
 * shard once for each range of such slots. RANDOMKEY still picks from all keys, because
 * clients send RANDOMKEY to a single node, which may have no keys. FLUSHALL empties all
 * slots.
 *
 * KEYS and SCAN MATCH skip the shards and hash slots that cannot contain a match.
 *
 * The shards leave out the keys that the client's user may not access. DBSIZE reveals no
 * names, and counts all keys.
 *
 * MIRROR WRITTEN and MIRROR RESET work like a DBSIZE of one keyspace. MIRROR STATUS returns
 * the shards' replies as an array.
 *
 * If a shard has been replaced since the command chose its shards, a flush continues with
 * the shards that it has not emptied yet. The other commands start again.
 *
 * A flush continues if its client disconnects. The other commands stop. */
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "meta/pattern.h"
#include "route/authorize.h"
#include "route/cutover.h"
#include "route/slot_set.h"
#include "shard/keyspace_error.h"

enum {
    SCAN_PARTS_MAX = 32, /* Maximum number of shards that one SCAN command visits. */
    /* When DBSIZE covers only a range of hash slots, a shard with at most this many keys
     * is scanned for an exact count. The count of a larger shard is estimated. */
    DBSIZE_WALKED_MAX = 4096,
    CURSOR_PLACE_BITS = KEY_POSITION_BITS - SCAN_CURSOR_DROPPED_BITS,
    CURSOR_KEYSPACES = 1 << 12,
    PLACE_SLOT_SHIFT = 48,
};
#define KEYS_BYTES_MAX (UINT64_C(64) << 20)

enum fanout_kind {
    FAN_SCAN = 1,
    FAN_KEYS,
    FAN_LOCKS,
    FAN_DBSIZE,
    FAN_RANDOMKEY,
    FAN_FLUSH,
    FAN_MIRROR, /* MIRROR WRITTEN, MIRROR RESET and MIRROR STATUS. */
};

struct fanout_shard {
    struct group_id group;
    uint32_t keyspace;
    /* Number of the shard's keyspace, as stored in the upper bits of a SCAN cursor. */
    uint32_t ordinal;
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
    bool imports;     /* The client has sent CLIENT IMPORT ON. */
    /* Holds a copy of the command's arguments. `args` points into this buffer. */
    struct buf text;
    struct bytes *args;
    uint32_t n_args;
    struct fanout_shard *shards;
    /* meta.version and cutover_adoption_round() at the time when `shards` was filled. */
    uint64_t listed, adoption_round;
    /* `at` is the index in `shards` of the shard being visited. `first` is the index of
     * the shard at which RANDOMKEY starts to look for a key. */
    uint32_t n_shards, at, first;
    struct slot_set slots; /* Only keys in these hash slots are reported. */
    uint64_t place, count;
    /* DBSIZE is scanning the current shard to count its keys, or RANDOMKEY is scanning for
     * a key that the client's user may access. */
    bool walks;
    /* The keys collected so far, as RESP bulk strings. */
    struct buf keys;
    uint64_t n_keys;
};

/* ---- task state ---- */

static struct fanout *fanout_of(struct task *t)
{
    return (struct fanout *)(void *)t;
}

static void fanout_end(struct server *s, struct task *t)
{
    struct fanout *f = fanout_of(t);

    buf_free(&f->text);
    buf_free(&f->keys);
    mem_free(s->mem, f->args, f->n_args * sizeof *f->args);
    mem_free(s->mem, f->shards, f->n_shards * sizeof *f->shards);
}

static void args_keep(struct server *s, struct fanout *f, const struct bytes *args, uint32_t n_args)
{
    size_t total = 0;

    for (uint32_t i = 0; i < n_args; i++)
        total += args[i].len;
    buf_reserve(&f->text, total);
    f->args = mem_alloc(s->mem, n_args * sizeof *f->args);
    f->n_args = n_args;
    for (uint32_t i = 0; i < n_args; i++) {
        f->args[i] = (struct bytes){f->text.at + f->text.len, args[i].len};
        buf_put(&f->text, args[i].at, args[i].len);
    }
}

static struct reply reply_of(struct fanout *f)
{
    return (struct reply){&f->task.answer->bytes, f->task.resp};
}

/* ---- choosing the shards ---- */

static uint32_t ordinal_of(const struct meta *m, uint32_t i)
{
    return m->cluster.next_keyspace_id <= CURSOR_KEYSPACES ? m->keyspaces[i]->id : i;
}

static uint64_t place_of_slot(uint32_t slot)
{
    return (uint64_t)slot << PLACE_SLOT_SHIFT;
}

/* Appends one struct fanout_shard to `list` for each range of f->slots in the shard. */
static void shard_add(const struct fanout *f, const struct meta_shard *shard,
                      const struct policy *policy, uint32_t ordinal, struct buf *list)
{
    struct slot_range rest = {shard->slot_first, shard->slot_last + 1u}, run;

    while ((run = slot_set_first_run(&f->slots, rest)).first < rest.end) {
        const struct fanout_shard visit = {
            .group = shard->group,
            .keyspace = shard->keyspace,
            .ordinal = ordinal,
            .read = policy->read,
            .maxlag_ms = policy->maxlag_ms,
            .slots = {run.first > shard->slot_first ? run.first : 0,
                      run.end < rest.end ? run.end : SLOTS},
        };
        buf_put(list, &visit, sizeof visit);
        rest.first = run.end;
    }
}

/* Fills f->shards with the shards that the command must visit: those with hash slots in
 * f->slots. Skips keyspaces whose number, as stored in a SCAN cursor (ordinal_of()), is
 * below `from`. If `only` is not NULL, only that keyspace is used. Commands that report
 * keys use only the client's database. */
static void shards_list(struct server *s, struct fanout *f, uint32_t from,
                        const struct meta_keyspace *only)
{
    const struct meta *m = &s->meta;
    const bool tells_keys = f->kind != FAN_FLUSH && f->kind != FAN_LOCKS && f->kind != FAN_MIRROR;
    struct buf list = buf_new(s->mem);
    const struct meta_shard *shard;

    f->listed = m->version;
    f->adoption_round = cutover_adoption_round(m);
    for (uint32_t k = 0; k < m->n_keyspaces; k++) {
        const struct meta_keyspace *keyspace = m->keyspaces[k];
        if (keyspace->state != KEYSPACE_ACTIVE || ordinal_of(m, k) < from) continue;
        const bool spills = s->config.mutant == MUTANT_flush_spills &&
                            meta_keyspace_database(m, keyspace) != 0;
        if (only != NULL && keyspace != only && !spills) continue;
        if (tells_keys && meta_keyspace_database(m, keyspace) != f->database) continue;
        if (f->kind == FAN_LOCKS && keyspace->policy.mode != MODE_RAFT) continue;
        for (uint32_t i = 0; (shard = meta_keyspace_shard_at(m, keyspace->id, i)) != NULL; i++)
            shard_add(f, shard, &keyspace->policy, ordinal_of(m, k), &list);
    }
    f->shards = mem_alloc(s->mem, list.len);
    f->n_shards = (uint32_t)(list.len / sizeof *f->shards);
    if (list.len > 0) memcpy(f->shards, list.at, list.len);
    buf_free(&list);
}

/* Removes the shards and hash slots that cannot contain a match of `glob`. */
static void shards_filter(struct server *s, struct fanout *f, struct bytes glob)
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
    f->shards = mem_resize(s->mem, f->shards, f->n_shards * sizeof *f->shards,
                           n * sizeof *f->shards);
    f->n_shards = n;
}

/* ---- sending a request to one shard ---- */

static void part_submit(struct server *s, struct fanout *f, const struct bytes *args,
                        uint32_t n_args)
{
    const struct fanout_shard *shard = &f->shards[f->at];
    /* The entries of LOCK LIST and MIRROR STATUS go to the client unchanged, so they need
     * the client's RESP version. Other replies are parsed here as RESP2. */
    const uint8_t resp = f->kind == FAN_LOCKS || f->kind == FAN_MIRROR ? f->task.resp : 2;
    struct request *r = request_new(s, FORWARD_COMMANDS, shard->group, resp);
    struct forward head = {.kind = FORWARD_COMMANDS,
                           .resp_version = resp,
                           .is_import = f->imports,
                           .adoption_round = f->adoption_round,
                           .n_commands = 1};

    if (f->kind != FAN_FLUSH && f->kind != FAN_DBSIZE)
        head.caller = caller_encode_keys(s, f->task.answer->client_ctx, command_by_id(f->command),
                                         NULL);
    forward_encode(&r->body, &head);
    forward_put_command(&r->body, args, n_args);
    r->writes = (command_by_id(f->command)->flags & CF_WRITE) != 0;
    r->reads_only = !r->writes;
    r->at_leader = f->kind == FAN_LOCKS || f->kind == FAN_MIRROR || f->imports;
    r->routed = f->listed;
    if (f->kind != FAN_FLUSH && f->kind != FAN_LOCKS && f->kind != FAN_MIRROR)
        r->database = f->database;
    r->read = shard->read;
    r->maxlag_ms = shard->maxlag_ms;
    task_call(s, &f->task, r);
}

/* Sends a SCAN to the shard being visited, starting at position f->place in the key
 * order. COUNT is the largest that a shard processes in one call. */
static void walk_submit(struct server *s, struct fanout *f, struct bytes pattern)
{
    char place[I64_TEXT_MAX];
    const struct bytes args[6] = {
        BYTES_OF("SCAN"),  {(const uint8_t *)place, format_i64(place, (int64_t)f->place)},
        BYTES_OF("MATCH"), pattern,
        BYTES_OF("COUNT"), BYTES_OF("4096"),
    };
    part_submit(s, f, args, 6);
}

static void scan_submit(struct server *s, struct fanout *f)
{
    char place[I64_TEXT_MAX];
    const struct bytes cursor = f->args[1];

    f->args[1] = (struct bytes){(const uint8_t *)place, format_i64(place, (int64_t)f->place)};
    part_submit(s, f, f->args, f->n_args);
    f->args[1] = cursor;
}

static void flush_submit(struct server *s, struct fanout *f)
{
    char place[I64_TEXT_MAX];
    const struct bytes args[2] = {
        BYTES_OF("FLUSHALL"),
        {(const uint8_t *)place, format_i64(place, (int64_t)f->place)},
    };
    part_submit(s, f, args, f->place == 0 ? 1 : 2);
}

static void locks_submit(struct server *s, struct fanout *f)
{
    char place[I64_TEXT_MAX];
    const struct bytes args[3] = {
        BYTES_OF("LOCK"),
        BYTES_OF("LIST"),
        {(const uint8_t *)place, format_i64(place, (int64_t)f->place)},
    };
    part_submit(s, f, args, 3);
}

static void part_begin(struct server *s, struct fanout *f)
{
    static const struct bytes dbsize = {(const uint8_t *)"DBSIZE", 6};
    static const struct bytes randomkey = {(const uint8_t *)"RANDOMKEY", 9};

    switch (f->kind) {
    case FAN_SCAN: scan_submit(s, f); return;
    case FAN_KEYS: walk_submit(s, f, f->args[1]); return;
    case FAN_LOCKS: locks_submit(s, f); return;
    case FAN_DBSIZE:
    case FAN_RANDOMKEY:
        if (f->walks)
            walk_submit(s, f, BYTES_OF("*"));
        else
            part_submit(s, f, f->kind == FAN_DBSIZE ? &dbsize : &randomkey, 1);
        return;
    case FAN_FLUSH: flush_submit(s, f); return;
    case FAN_MIRROR: part_submit(s, f, f->args, f->n_args); return;
    }
}

/* ---- parsing a shard's reply ---- */

struct walk_part {
    bool end;
    /* Position in the shard's key order at which the scan continues. Not used if `end` is
     * set. */
    uint64_t place;
    uint64_t n_keys;
    struct bytes keys; /* The keys, as RESP bulk strings. */
};

static bool walk_read(struct bytes part, struct walk_part *out)
{
    struct cursor in = cursor_of(part);
    struct bytes place;
    int64_t n, v = 0;

    if (!reply_read_header(&in, '*', &n) || n != 2) return false;
    if (!reply_read_bulk(&in, &place)) return false;
    out->end = bytes_equal(place, BYTES_OF("end"));
    if (!out->end && (!parse_i64(place, &v) || v < 0)) return false;
    if (!reply_read_header(&in, '*', &n) || n < 0) return false;
    out->place = (uint64_t)v;
    out->n_keys = (uint64_t)n;
    out->keys = (struct bytes){in.at, cursor_remaining(&in)};
    return true;
}

/* Removes from a shard's SCAN result (`part`) the keys that come after the last hash slot
 * being visited, and ends the scan of this shard once that slot is passed. Returns false if
 * the result is malformed. */
static bool walk_cut(const struct fanout *f, struct walk_part *part)
{
    struct cursor in = cursor_of(part->keys);
    const uint32_t end = f->shards[f->at].slots.end;

    if (end == SLOTS) return true;
    if (!part->end && part->place < place_of_slot(end)) return true;
    part->end = true;
    for (uint64_t n = 0; n < part->n_keys; n++) {
        const size_t before = (size_t)(in.at - part->keys.at);
        struct bytes key;
        if (!reply_read_bulk(&in, &key)) return false;
        if (key_slot(key) < end) continue;
        part->keys.len = before;
        part->n_keys = n;
        return true;
    }
    return true;
}

/* ---- continuing or finishing ---- */

static bool shard_next(struct server *s, struct fanout *f)
{
    f->at++;
    f->place = place_of_slot(f->shards[f->at].slots.first);
    part_begin(s, f);
    return false;
}

static bool scan_end(struct fanout *f, uint64_t cursor)
{
    struct reply r = reply_of(f);
    char text[24];

    snprintf(text, sizeof text, "%llu", (unsigned long long)cursor);
    reply_array(&r, 2);
    reply_bulk_str(&r, text);
    reply_array(&r, f->n_keys);
    buf_put(r.out, f->keys.at, f->keys.len);
    return true;
}

static uint64_t cursor_of_place(uint32_t ordinal, uint64_t place)
{
    return (uint64_t)ordinal << CURSOR_PLACE_BITS | place >> SCAN_CURSOR_DROPPED_BITS;
}

static bool scan_step(struct server *s, struct fanout *f, const struct walk_part *part)
{
    if (!part->end) return scan_end(f, cursor_of_place(f->shards[f->at].ordinal, part->place));
    if (f->at + 1 == f->n_shards) return scan_end(f, 0);
    if (f->n_keys < f->count && f->task.n_calls < SCAN_PARTS_MAX) return shard_next(s, f);

    const struct fanout_shard *next = &f->shards[f->at + 1];
    const struct meta_shard *shard = meta_shard(&s->meta, next->group);
    uint32_t slot = next->slots.first;
    if (shard != NULL && shard->slot_first > slot) slot = shard->slot_first;
    return scan_end(f, cursor_of_place(next->ordinal, place_of_slot(slot)));
}

static bool keys_step(struct server *s, struct fanout *f, const struct walk_part *part)
{
    struct reply r = reply_of(f);

    if (f->keys.len > KEYS_BYTES_MAX) {
        reply_error(&r, f->kind == FAN_KEYS
                            ? "ERR reply too large: KEYS returns at most 64 MB of keys; use SCAN"
                            : "ERR reply too large: at most 64 MB of locks can be listed; "
                              "specify a keyspace");
        return true;
    }
    if (f->keys.len > REPLY_UNCHECKED_BYTES && !mem_has_space(s->mem, f->keys.len))
        /* Fail if there is no memory for the second copy of the keys that the reply
         * needs. */
        return task_fail(&f->task, ERROR_REPLY_MEMORY);
    if (!part->end) {
        f->place = part->place;
        part_begin(s, f);
        return false;
    }
    if (f->at + 1 < f->n_shards) return shard_next(s, f);
    reply_array(&r, f->n_keys);
    buf_put(r.out, f->keys.at, f->keys.len);
    return true;
}

static bool walk_step(struct server *s, struct fanout *f)
{
    struct walk_part part;

    if (!walk_read(f->task.last.bytes, &part) || !walk_cut(f, &part))
        /* The reply cannot be parsed, probably because the sender runs another
         * version. */
        return task_fail(&f->task, ERROR_NOLEADER);
    buf_put(&f->keys, part.keys.at, part.keys.len);
    f->n_keys += part.n_keys;
    return f->kind == FAN_SCAN ? scan_step(s, f, &part) : keys_step(s, f, &part);
}

/* Estimates how many of the shard's `n` keys are in hash slots below `slot`, assuming an
 * even distribution. */
static uint64_t keys_before(const struct meta_shard *shard, uint64_t n, uint32_t slot)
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
static void dbsize_count(struct server *s, struct fanout *f, uint64_t n)
{
    const struct meta_shard *shard = meta_shard(&s->meta, f->shards[f->at].group);
    const struct slot_range slots = f->shards[f->at].slots;
    const bool all = slots.first == 0 && slots.end == SLOTS;

    f->walks = !all && n > 0 && n <= DBSIZE_WALKED_MAX;
    if (all || shard == NULL)
        f->n_keys += n;
    else if (!f->walks)
        f->n_keys += keys_before(shard, n, slots.end) - keys_before(shard, n, slots.first);
}

static bool dbsize_read(struct server *s, struct fanout *f)
{
    struct cursor in = cursor_of(f->task.last.bytes);
    struct walk_part part;
    int64_t n;

    if (!f->walks) {
        if (!reply_read_header(&in, ':', &n) || n < 0) return false;
        dbsize_count(s, f, (uint64_t)n);
        return true;
    }
    if (!walk_read(f->task.last.bytes, &part) || !walk_cut(f, &part)) return false;
    f->n_keys += part.n_keys;
    f->place = part.place;
    f->walks = !part.end;
    return true;
}

static bool dbsize_step(struct server *s, struct fanout *f)
{
    struct reply r = reply_of(f);

    if (!dbsize_read(s, f)) return task_fail(&f->task, ERROR_NOLEADER);
    if (f->walks) {
        part_begin(s, f);
        return false;
    }
    if (f->at + 1 < f->n_shards) return shard_next(s, f);
    reply_int(&r, (int64_t)f->n_keys);
    return true;
}

static bool mirror_step(struct server *s, struct fanout *f)
{
    struct reply r = reply_of(f);

    if (f->command != COMMAND_MIRROR_STATUS) return dbsize_step(s, f);
    buf_put(&f->keys, f->task.last.bytes.at, f->task.last.bytes.len);
    if (f->at + 1 < f->n_shards) return shard_next(s, f);
    reply_array(&r, f->n_shards);
    buf_put(r.out, f->keys.at, f->keys.len);
    return true;
}

/* Continues the scan with which RANDOMKEY looks for a permitted key. */
static bool randomkey_scan_step(struct server *s, struct fanout *f)
{
    struct reply r = reply_of(f);
    struct walk_part part;
    struct bytes key = {NULL, 0};

    if (!walk_read(f->task.last.bytes, &part)) return task_fail(&f->task, ERROR_NOLEADER);
    if (part.n_keys > 0) {
        struct cursor in = cursor_of(part.keys);
        for (uint64_t left = prng_below(&s->prng, part.n_keys) + 1; left > 0; left--)
            if (!reply_read_bulk(&in, &key)) return task_fail(&f->task, ERROR_NOLEADER);
        reply_bulk(&r, key);
        return true;
    }
    if (!part.end) {
        f->place = part.place;
        part_begin(s, f);
        return false;
    }
    if (f->at + 1 < f->n_shards) return shard_next(s, f);
    reply_null(&r);
    return true;
}

static bool randomkey_step(struct server *s, struct fanout *f)
{
    struct reply r = reply_of(f);

    if (f->walks) return randomkey_scan_step(s, f);
    if (!bytes_equal(f->task.last.bytes, BYTES_OF("$-1\r\n"))) return task_pass(&f->task);
    if (f->task.n_calls < f->n_shards) {
        f->at = (f->first + f->task.n_calls) % f->n_shards;
        part_begin(s, f);
        return false;
    }
    if (!client_may_see_all(f->task.answer->client_ctx, COMMAND_RANDOMKEY)) {
        /* Each shard has examined only a sample, which may have had no permitted key. */
        f->walks = true;
        f->at = 0;
        part_begin(s, f);
        return false;
    }
    reply_null(&r);
    return true;
}

/* ---- starting a command ---- */

static bool cursor_parse(struct bytes text, uint64_t *out)
{
    uint64_t v = 0;

    if (text.len == 0) return false;
    for (size_t i = 0; i < text.len; i++) {
        const uint64_t digit = (uint64_t)text.at[i] - '0';
        if (digit > 9 || v > (UINT64_MAX - digit) / 10) return false;
        v = v * 10 + digit;
    }
    *out = v;
    return true;
}

/* Skips the shards that a SCAN has already covered according to its cursor. `ordinal` is
 * the cursor's keyspace number, and `place` is its position in that keyspace's key
 * order. */
static void scan_skip(struct server *s, struct fanout *f, uint32_t ordinal, uint64_t place)
{
    const uint64_t slot = place >> PLACE_SLOT_SHIFT;

    while (f->at < f->n_shards && f->shards[f->at].ordinal == ordinal) {
        const struct fanout_shard *visit = &f->shards[f->at];
        const struct meta_shard *shard = meta_shard(&s->meta, visit->group);
        if (shard == NULL || (slot <= shard->slot_last && slot < visit->slots.end)) {
            f->place = place;
            return;
        }
        f->at++;
    }
}

/* Reads the COUNT and MATCH options of SCAN. Returns the error if an option is
 * invalid. */
static enum error_code scan_options_parse(struct fanout *f, struct bytes *glob)
{
    int64_t count = 10;

    *glob = BYTES_OF("*");
    for (uint32_t i = 2; i < f->n_args; i += 2) {
        if (i + 1 == f->n_args) return ERROR_SYNTAX;
        if (bytes_equal_nocase(f->args[i], "count")) {
            if (!parse_i64(f->args[i + 1], &count)) return ERROR_NOT_INT;
            if (count < 1) return ERROR_SYNTAX;
        } else if (bytes_equal_nocase(f->args[i], "match")) {
            *glob = f->args[i + 1];
        } else if (!bytes_equal_nocase(f->args[i], "type")) {
            return ERROR_SYNTAX;
        }
    }
    f->count = (uint64_t)count;
    return ERROR_NONE;
}

/* Parses the arguments of SCAN and chooses the shards. Returns true if the command is
 * already finished, with a reply or an error. keys_begin(), flush_begin() and
 * locks_begin() return true in the same case. */
static bool scan_begin(struct server *s, struct fanout *f)
{
    uint64_t cursor;
    struct bytes glob;

    if (!cursor_parse(f->args[1], &cursor)) return task_fail(&f->task, ERROR_CURSOR);
    const uint32_t ordinal = (uint32_t)(cursor >> CURSOR_PLACE_BITS);
    const uint64_t mask = (UINT64_C(1) << CURSOR_PLACE_BITS) - 1;
    const enum error_code invalid = scan_options_parse(f, &glob);
    if (invalid != ERROR_NONE) return task_fail(&f->task, invalid);
    shards_list(s, f, ordinal, NULL);
    if (f->n_shards == 0 && cursor == 0) /* The cluster metadata has not arrived yet. */
        return task_fail(&f->task, ERROR_NOLEADER);
    shards_filter(s, f, glob);
    if (cursor != 0) scan_skip(s, f, ordinal, (cursor & mask) << SCAN_CURSOR_DROPPED_BITS);
    return f->at < f->n_shards ? false : scan_end(f, 0);
}

static bool keys_begin(struct server *s, struct fanout *f)
{
    struct reply r = reply_of(f);

    shards_list(s, f, 0, NULL);
    if (f->n_shards == 0) return task_fail(&f->task, ERROR_NOLEADER);
    shards_filter(s, f, f->args[1]);
    if (f->n_shards > 0) return false;
    reply_array(&r, 0);
    return true;
}

/* Prepares FLUSHALL, FLUSHDB or KEYSPACE FLUSH name, each with an optional ASYNC or SYNC.
 * FLUSHDB empties only the database's default keyspace, so that a framework that clears
 * its cache with FLUSHDB cannot delete data in named keyspaces. */
static bool flush_begin(struct server *s, struct fanout *f)
{
    const bool named = f->command == COMMAND_KEYSPACE_FLUSH;
    /* Number of arguments, including the command name, before the optional ASYNC or
     * SYNC. */
    const uint32_t n = named ? 3 : 1;
    const struct meta_keyspace *only = NULL;

    if (f->n_args > n + 1 || (f->n_args == n + 1 && !bytes_equal_nocase(f->args[n], "async") &&
                              !bytes_equal_nocase(f->args[n], "sync")))
        return task_fail(&f->task, ERROR_SYNTAX);
    if (f->command != COMMAND_FLUSHALL) {
        only = named ? meta_keyspace_by_name(&s->meta, f->args[2]) : s->meta.databases[f->database];
        if (only == NULL || only->state != KEYSPACE_ACTIVE)
            return task_fail(&f->task, named ? ERROR_NOKEYSPACE : ERROR_NOLEADER);
    }
    shards_list(s, f, 0, only);
    /* The shards check this too, but by then the earlier shards would be empty. */
    for (uint32_t i = 0; i < f->n_shards; i++)
        if (keyspace_of_group(&s->meta, f->shards[i].group)->policy.mirror != f->imports)
            return task_fail(&f->task, f->imports ? ERROR_NOT_MIRROR : ERROR_MIRROR);
    return false;
}

/* Prepares MIRROR WRITTEN, MIRROR RESET or MIRROR STATUS. */
static bool mirror_begin(struct server *s, struct fanout *f)
{
    const struct meta_keyspace *only = meta_keyspace_by_name(&s->meta, f->args[2]);

    if (s->meta.cluster.feature_level < META_FEATURE_MIRROR)
        return task_fail(&f->task, ERROR_IMPORT_VERSION);
    if (only == NULL || only->state != KEYSPACE_ACTIVE)
        return task_fail(&f->task, ERROR_NOKEYSPACE);
    if (only->policy.mode != MODE_RAFT && only->policy.mode != MODE_PRIMARY)
        return task_fail(&f->task, ERROR_NOT_MIRROR);
    shards_list(s, f, 0, only);
    return false;
}

/* Prepares LOCK LIST [keyspace]. */
static bool locks_begin(struct server *s, struct fanout *f)
{
    const struct meta_keyspace *only = NULL;

    if (f->n_args > 3) return task_fail(&f->task, ERROR_SYNTAX);
    if (f->n_args == 3) {
        only = meta_keyspace_by_name(&s->meta, f->args[2]);
        if (only == NULL || only->state != KEYSPACE_ACTIVE)
            return task_fail(&f->task, ERROR_NOKEYSPACE);
        if (only->policy.mode != MODE_RAFT) {
            char text[ERROR_FORMAT_MAX];
            struct reply r = reply_of(f);
            reply_error(&r, keyspace_error_format(ERROR_NEEDS_RAFT, "lock", only, text));
            return true;
        }
    }
    shards_list(s, f, 0, only);
    if (f->n_shards > 0) return false;
    struct reply r = reply_of(f);
    reply_array(&r, 0);
    return true;
}

/* Replies to SCAN, KEYS or DBSIZE on a server that appears as a master without slots. */
static bool reply_no_keys(struct fanout *f)
{
    struct reply r = reply_of(f);

    if (f->kind == FAN_SCAN) return scan_end(f, 0);
    if (f->kind == FAN_KEYS)
        reply_array(&r, 0);
    else
        reply_int(&r, 0);
    return true;
}

static bool fanout_prepare(struct server *s, struct fanout *f)
{
    if (slot_set_first_run(&f->slots, (struct slot_range){0, SLOTS}).first == SLOTS)
        return reply_no_keys(f);
    switch (f->kind) {
    case FAN_SCAN: return scan_begin(s, f);
    case FAN_LOCKS:
        if (locks_begin(s, f)) return true;
        break;
    case FAN_FLUSH:
        if (flush_begin(s, f)) return true;
        break;
    case FAN_MIRROR:
        if (mirror_begin(s, f)) return true;
        break;
    case FAN_KEYS: return keys_begin(s, f);
    case FAN_DBSIZE:
    case FAN_RANDOMKEY: shards_list(s, f, 0, NULL); break;
    }
    if (f->n_shards == 0) return task_fail(&f->task, ERROR_NOLEADER);
    if (f->kind == FAN_RANDOMKEY) f->at = f->first = (uint32_t)prng_below(&s->prng, f->n_shards);
    return false;
}

static enum fanout_kind kind_of(enum command_id command)
{
    switch ((int)command) {
    case COMMAND_SCAN: return FAN_SCAN;
    case COMMAND_KEYS: return FAN_KEYS;
    case COMMAND_LOCK_LIST: return FAN_LOCKS;
    case COMMAND_DBSIZE: return FAN_DBSIZE;
    case COMMAND_MIRROR_STATUS:
    case COMMAND_MIRROR_WRITTEN:
    case COMMAND_MIRROR_RESET: return FAN_MIRROR;
    case COMMAND_RANDOMKEY: return FAN_RANDOMKEY;
    }
    check(command == COMMAND_FLUSHALL || command == COMMAND_FLUSHDB ||
          command == COMMAND_KEYSPACE_FLUSH);
    return FAN_FLUSH;
}

/* ---- task steps ---- */

/* Ends the command and returns true if the last request failed. A flush then reports
 * UNCERTAIN if earlier requests have already deleted keys. */
static bool failed(struct fanout *f)
{
    const struct task_result *last = &f->task.last;
    const bool error = last->bytes.len > 0 && last->bytes.at[0] == '-';

    if (last->outcome == ERROR_NONE && !error && last->bytes.len > 0) return false;
    if (f->kind == FAN_FLUSH && f->task.n_calls > 1) return task_fail(&f->task, ERROR_UNCERTAIN);
    if (error) return task_pass(&f->task);
    return task_fail(&f->task, last->outcome == ERROR_NONE ? ERROR_NOLEADER : last->outcome);
}

/* Continues FLUSHALL or FLUSHDB after a shard has replied. A MODE multi shard is emptied
 * in batches, and replies with an integer while keys remain. That integer is the position
 * in the key order at which the next batch starts. */
static bool flush_step(struct server *s, struct fanout *f)
{
    struct cursor in = cursor_of(f->task.last.bytes);
    int64_t place;

    if (reply_read_header(&in, ':', &place)) {
        f->place = (uint64_t)place;
        part_begin(s, f);
        return false;
    }
    return f->at + 1 < f->n_shards ? shard_next(s, f) : task_pass(&f->task);
}

/* Discards the list of shards and the results, so that the command starts again. */
static void restart(struct server *s, struct fanout *f)
{
    mem_free(s->mem, f->shards, f->n_shards * sizeof *f->shards);
    f->shards = NULL;
    f->n_shards = f->at = f->task.n_calls = 0;
    f->keys.len = f->n_keys = f->place = f->count = 0;
    f->walks = false;
}

static bool has_group(const struct fanout_shard *shards, uint32_t n, struct group_id group)
{
    for (uint32_t i = 0; i < n; i++)
        if (shards[i].group.v == group.v) return true;
    return false;
}

/* Continues a flush with the new shards, and skips those that it has emptied. A second flush
 * of such a shard would delete keys that were written in between. */
static bool flush_resume(struct server *s, struct fanout *f)
{
    struct fanout_shard *old = f->shards;
    const uint32_t n_old = f->n_shards, n_done = f->at, keyspace = old[n_done].keyspace;
    uint32_t n = 0;

    f->shards = NULL;
    f->n_shards = f->at = 0;
    f->place = 0;
    /* A SWAPDB may have given the database of a FLUSHDB another keyspace. */
    const bool failed = flush_begin(s, f) || (f->command != COMMAND_FLUSHALL && f->n_shards > 0 &&
                                              f->shards[0].keyspace != keyspace);
    for (uint32_t i = 0; i < f->n_shards; i++)
        if (f->shards[i].keyspace >= keyspace && !has_group(old, n_done, f->shards[i].group))
            f->shards[n++] = f->shards[i];
    f->shards = mem_resize(s->mem, f->shards, f->n_shards * sizeof *f->shards,
                           n * sizeof *f->shards);
    f->n_shards = n;
    mem_free(s->mem, old, n_old * sizeof *old);
    if (failed) return task_fail(&f->task, ERROR_UNCERTAIN);
    if (n == 0) reply_ok(&(struct reply){&f->task.answer->bytes, f->task.resp});
    if (n > 0) part_begin(s, f);
    return n == 0;
}

static bool fanout_step(struct server *s, struct task *t)
{
    struct fanout *f = fanout_of(t);

    if (t->last.outcome == ERROR_CLOSED && f->listed < s->meta.version_keyspaces) {
        if (f->kind == FAN_FLUSH && t->n_calls > 1) return flush_resume(s, f);
        restart(s, f);
    }
    if (f->task.n_calls == 0) {
        if (fanout_prepare(s, f)) return true;
        const uint64_t first = place_of_slot(f->shards[f->at].slots.first);
        if (f->place < first) f->place = first;
        part_begin(s, f);
        return false;
    }
    if (t->answer->client_ctx != NULL && t->last.outcome == ERROR_NONE)
        client_ctx_note(t->answer->client_ctx, t->last.group, &t->last.seen, f->kind == FAN_FLUSH);
    if (failed(f)) return true;
    switch (f->kind) {
    case FAN_SCAN:
    case FAN_KEYS:
    case FAN_LOCKS: return walk_step(s, f);
    case FAN_MIRROR: return mirror_step(s, f);
    case FAN_DBSIZE: return dbsize_step(s, f);
    case FAN_RANDOMKEY: return randomkey_step(s, f);
    case FAN_FLUSH: break;
    }
    return flush_step(s, f);
}

static const struct task_kind fanout = {
    .size = sizeof(struct fanout),
    .walks = true,
    .step = fanout_step,
    .end = fanout_end,
};
static const struct task_kind flush = {
    .size = sizeof(struct fanout),
    .outlives = true,
    .walks = true,
    .step = fanout_step,
    .end = fanout_end,
};

void fanout_begin(struct server *s, struct client_ctx *c, const struct command *command,
                  const struct bytes *args, uint32_t n_args, const struct slot_set *slots)
{
    if (command->id == COMMAND_CONFLICTS) {
        conflicts_begin(s, c, args, n_args);
        return;
    }
    const enum fanout_kind kind = kind_of(command->id);
    struct fanout *f = task_new(s, c, kind == FAN_FLUSH ? &flush : &fanout);

    f->command = command->id;
    f->kind = kind;
    f->database = c->database;
    f->imports = c->imports;
    const bool all = kind == FAN_FLUSH || kind == FAN_RANDOMKEY || kind == FAN_LOCKS ||
                     kind == FAN_MIRROR;
    if (all || slots == NULL)
        slot_set_add(&f->slots, (struct slot_range){0, SLOTS});
    else
        f->slots = *slots;
    f->text = buf_new(s->mem);
    f->keys = buf_new(s->mem);
    args_keep(s, f, args, n_args);
    task_start(s, &f->task);
}

/* ---- SCAN as part of an EXEC in one shard ---- */

static uint32_t ordinal_of_group(const struct meta *m, struct group_id group)
{
    const struct meta_shard *shard = meta_shard(m, group);

    for (uint32_t k = 0; shard != NULL && k < m->n_keyspaces; k++)
        if (m->keyspaces[k]->id == shard->keyspace) return ordinal_of(m, k);
    return 0;
}

bool fanout_cursor_read(const struct meta *m, struct group_id group, struct bytes cursor,
                        uint64_t *place)
{
    uint64_t v;

    if (!cursor_parse(cursor, &v)) return false;
    *place = (v & ((UINT64_C(1) << CURSOR_PLACE_BITS) - 1)) << SCAN_CURSOR_DROPPED_BITS;
    return v == 0 || v >> CURSOR_PLACE_BITS == ordinal_of_group(m, group);
}

bool fanout_scan_reply(const struct meta *m, struct group_id group, struct bytes part,
                       struct buf *out)
{
    struct reply r = {out, 2}; /* The reply is the same in RESP2 and RESP3. */
    struct walk_part walk;

    if (!walk_read(part, &walk)) return false;
    const uint64_t next = cursor_of_place(ordinal_of_group(m, group), walk.place);
    reply_array(&r, 2);
    reply_bulk_int(&r, walk.end ? 0 : (int64_t)next);
    reply_array(&r, walk.n_keys);
    buf_put(out, walk.keys.at, walk.keys.len);
    return true;
}
