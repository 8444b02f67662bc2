/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit import --compare`, which lists the keys that differ between Redis and
 * sennit.
 *
 * Each database is scanned on both sides. A key whose fingerprints differ is a "suspect",
 * because a write may be on its way. Suspects are collected and read again in rounds. In
 * each round, sennit is read after the import has applied everything that Redis had when it
 * was read. A key differs if Redis returns the same fingerprint in STABLE_ROUNDS rounds in a
 * row, and sennit never matches. A key that neither matches nor stays the same in Redis is
 * counted as changing.
 *
 * A switch knows which keys have changed (change_tracker.h), and leaves those to its next pass. */
#include "migrate/compare/compare.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "backup/load.h"
#include "base/text.h"
#include "host/os/allocation.h"
#include "host/os/memory.h"
#include "libclient/compare/fingerprint.h"
#include "libclient/output/json_print.h"
#include "libclient/report.h"
#include "migrate/apply/apply.h"
#include "migrate/apply/module_commands.h"
#include "migrate/apply/rounded_keys.h"
#include "migrate/apply/scan_position.h"
#include "migrate/compare/change_tracker.h"
#include "migrate/import.h"
#include "migrate/source/locator.h"
#include "migrate/source/source.h"
#include "migrate/target.h"

enum {
    SUSPECTS_MAX = 8192,
    SUSPECT_BYTES_MAX = 8 << 20,
    STABLE_ROUNDS = 3,
    ROUNDS_MAX = 8,
    ROUND_PAUSE_MS = 30,
    /* A switch refuses only after about a second, because a replica in MODE multi may lag. */
    SWITCH_STABLE_ROUNDS = 6,
    POSITION_POLL_MS = 2,
    DIFFERENCES_SHOWN_MAX = 10, /* For compare_run(). */
    CATCH_UP_TIMEOUT_MS = 5000, /* How long a round waits for the import. */
    /* Redis 6.2 replicates relative TTLs, which therefore end later by the import's lag. */
    ESTIMATED_TTL_TOLERANCE_MS = 10000,
};

struct suspect_key {
    size_t key_offset, key_len;  /* The location of the key's name in comparison.suspect_keys. */
    struct key_fingerprint last; /* The key's fingerprint in Redis, as of the latest round. */
    uint32_t stable_rounds;
};

struct comparison {
    struct import_options options;
    struct compare_request *request;
    bool lists_all; /* For --compare: all differences go to stdout. */
    struct mem mem;
    struct import_source source;
    struct source_master master;
    bool is_cluster;
    struct import_target target;
    /* Used to read the import's replication position. NULL if no import is keeping up with the
     * source. */
    struct applier *applier;
    /* Where the keys of the source database that is being compared are stored in sennit. */
    struct import_destination destination;
    struct fingerprint_reader redis, sennit;
    struct suspect_key suspects[SUSPECTS_MAX];
    uint32_t n_suspects;
    struct buf suspect_keys;
};

/* ---- differences ---- */

static const struct {
    const char *name, *text;
} differences[] = {
    [KEY_MISSING] = {"only_in_source", "missing in sennit"},
    [KEY_EXTRA] = {"only_in_sennit", "missing in the source"},
    [KEY_VALUE_DIFFERS] = {"value", "the values differ"},
    [KEY_TTL_DIFFERS] = {"ttl", "the TTLs differ"},
    [KEY_TYPE_DIFFERS] = {"type", "the types differ"},
    [KEY_FIELD_TTL_DIFFERS] = {"field_ttl", "the TTLs of hash fields differ"},
    [KEY_IS_ROUNDED] = {"value", "a JSON number is rounded to a double"},
};

static enum key_difference compare_fingerprints(const struct comparison *c,
                                                const struct key_fingerprint *redis,
                                                const struct key_fingerprint *sennit)
{
    return fingerprint_compare(redis, sennit,
                               c->redis.has_pexpiretime ? 0 : ESTIMATED_TTL_TOLERANCE_MS);
}

static void print_difference(struct comparison *c, struct bytes key, enum key_difference d)
{
    char text[LOAD_KEY_TEXT_MAX];

    c->request->counts.rounded += d == KEY_IS_ROUNDED;
    /* A one-time import has just named the keys with rounded numbers, and accepts them. */
    if (d == KEY_IS_ROUNDED && c->request->is_imported != NULL) return;
    if (!c->lists_all) {
        if (c->request->counts.different < DIFFERENCES_SHOWN_MAX)
            print_note("database %u, key '%s': %s", c->redis.database, load_format_key(key, text),
                       differences[d].text);
    } else if (c->options.json) {
        struct buf doc = json_begin();
        if (c->request->counts.different > 0) putchar(',');
        json_open(&doc, NULL, '{');
        json_add_uint(&doc, "database", c->redis.database);
        json_add_str(&doc, "difference", differences[d].name);
        json_add_text(&doc, "key", key);
        json_close(&doc, '}');
        json_print(stdout, &doc);
    } else {
        printf("database %u, key '%s': %s\n", c->redis.database, load_format_key(key, text),
               differences[d].text);
    }
    c->request->counts.different++;
}

/* ---- suspects ---- */

/* Prints a client's error and returns false. The hints of print_problem() refer to sennit's
 * options, so they are left out for the source. */
static bool report_read_error(struct comparison *c, const struct resp_client *client)
{
    c->request->is_denied = strstr(client->error, "NOPERM") != NULL;
    if (client != &c->source.client) return print_failure("%s", client->error);
    snprintf(c->source.error, sizeof c->source.error, "the source: %s", client->error);
    return source_print_error(&c->source);
}

static bool read_fingerprints(struct comparison *c, const struct fingerprint_reader *r,
                              const struct bytes *keys, uint32_t n, struct key_fingerprint *out)
{
    if (c->request->on_batch != NULL && !c->request->on_batch(c->request->context)) return false;
    return fingerprint_read_keys(r, keys, n, out) || report_read_error(c, r->client);
}

/* Handles an import that does not advance. A switch fails, and --compare continues without it. */
static bool stop_waiting(struct comparison *c)
{
    const bool is_switch = c->request->tracker != NULL;

    print_problem("the import is not running, or is more than %d seconds behind; %s",
                  CATCH_UP_TIMEOUT_MS / 1000,
                  is_switch ? "check that the import with --follow is running and keeps up"
                            : "recent writes count as differences");
    c->applier = NULL;
    return !is_switch;
}

/* Waits for an import without PSYNC, whose position is not an offset of Redis. */
static bool wait_for_scan_import(struct comparison *c)
{
    const enum round_wait result = position_wait_for_round(c->applier, NULL);

    if (result == ROUND_FAILED) return print_failure("%s", apply_error(c->applier));
    return result == ROUND_COMPLETE || stop_waiting(c);
}

bool compare_wait_for_import(struct comparison *c)
{
    const struct retry retry = retry_begin(CATCH_UP_TIMEOUT_MS, POSITION_POLL_MS);
    struct source_info info;
    struct import_position state;

    if (!source_read_info(&c->source, &info)) return source_print_error(&c->source);
    while (c->applier != NULL) {
        if (apply_read_position(c->applier, &state) != APPLY_OK)
            return print_failure("%s", apply_error(c->applier));
        if (state.phase == APPLY_PHASE_FOLLOWING && position_is_scan(&state))
            return wait_for_scan_import(c);
        if (state.phase == APPLY_PHASE_FOLLOWING ? state.offset >= info.offset
                                                 : c->request->tracker == NULL)
            break;
        if (!retry_wait(&retry)) return stop_waiting(c);
    }
    return true;
}

static struct bytes suspect_name(const struct comparison *c, const struct suspect_key *s)
{
    return (struct bytes){c->suspect_keys.at + s->key_offset, s->key_len};
}

/* Returns whether a key is left to the next pass of a switch. */
static bool is_postponed(struct comparison *c, struct bytes key, bool is_partial)
{
    struct change_tracker *tracker = c->request->tracker;

    if (is_partial) tracker_add_key(tracker, c->redis.database, key);
    return is_partial || (tracker != NULL && tracker_has_key(tracker, c->redis.database, key));
}

static bool read_changes(struct comparison *c)
{
    return c->request->tracker == NULL || tracker_catch_up(c->request->tracker);
}

/* Rechecks a key that differed earlier, by comparing its fingerprint in sennit with the one that
 * Redis returned afterwards. Prints a difference that has persisted. Returns whether the key needs
 * another round. */
static bool update_suspect(struct comparison *c, struct suspect_key *s,
                           const struct key_fingerprint *sennit,
                           const struct key_fingerprint *redis, struct bytes key)
{
    const enum key_difference d = compare_fingerprints(c, redis, sennit);
    const uint32_t rounds_needed = c->request->tracker != NULL ? SWITCH_STABLE_ROUNDS
                                                               : STABLE_ROUNDS;

    if (is_postponed(c, key, false) || d == KEY_EQUAL ||
        compare_fingerprints(c, &s->last, sennit) == KEY_EQUAL)
        return false;
    const bool is_stable = compare_fingerprints(c, &s->last, redis) == KEY_EQUAL;
    s->stable_rounds = is_stable ? s->stable_rounds + 1 : 0;
    s->last = *redis;
    if (s->stable_rounds == rounds_needed) print_difference(c, key, d);
    return s->stable_rounds < rounds_needed;
}

static bool run_recheck_round(struct comparison *c)
{
    struct key_fingerprint redis[FINGERPRINT_KEYS_MAX], sennit[FINGERPRINT_KEYS_MAX];
    struct bytes keys[FINGERPRINT_KEYS_MAX];
    uint32_t n_remaining = 0;

    for (uint32_t first = 0; first < c->n_suspects; first += FINGERPRINT_KEYS_MAX) {
        struct suspect_key *s = c->suspects + first;
        uint32_t n = 0;
        for (; n < FINGERPRINT_KEYS_MAX && first + n < c->n_suspects; n++)
            keys[n] = suspect_name(c, &s[n]);
        if (!read_fingerprints(c, &c->sennit, keys, n, sennit) ||
            !read_fingerprints(c, &c->redis, keys, n, redis) || !read_changes(c))
            return false;
        for (uint32_t i = 0; i < n; i++)
            if (update_suspect(c, &s[i], &sennit[i], &redis[i], keys[i]))
                c->suspects[n_remaining++] = s[i];
    }
    c->n_suspects = n_remaining;
    return true;
}

static bool recheck_suspects(struct comparison *c)
{
    struct change_tracker *tracker = c->request->tracker;
    uint32_t n = 0;

    if (c->n_suspects > 0 && !read_changes(c)) return false;
    for (uint32_t i = 0; i < c->n_suspects; i++)
        if (!is_postponed(c, suspect_name(c, &c->suspects[i]), false))
            c->suspects[n++] = c->suspects[i];
    c->n_suspects = n;
    /* A time limit must not excuse a mismatch. */
    c->redis.large_keys_until_ms = c->sennit.large_keys_until_ms = 0;
    for (uint32_t round = 0; round < ROUNDS_MAX && c->n_suspects > 0; round++) {
        sleep_ms(tracker != NULL ? ROUND_PAUSE_MS * round * round / 2 : ROUND_PAUSE_MS);
        if (!compare_wait_for_import(c) || !run_recheck_round(c)) return false;
    }
    for (uint32_t i = 0; tracker != NULL && i < c->n_suspects; i++)
        tracker_add_key(tracker, c->redis.database, suspect_name(c, &c->suspects[i]));
    c->request->counts.changing += c->n_suspects;
    c->suspect_keys.len = c->n_suspects = 0;
    return true;
}

/* Compares some keys, and records those that differ for a later recheck. For keys from sennit's
 * scan, only absence in Redis counts, because the scan of Redis covers the other keys. */
static bool compare_keys(struct comparison *c, const struct bytes *keys, uint32_t n,
                         bool from_sennit)
{
    struct key_fingerprint redis[FINGERPRINT_KEYS_MAX], sennit[FINGERPRINT_KEYS_MAX];

    c->redis.large_keys_until_ms = c->sennit.large_keys_until_ms =
        c->request->limits.large_keys_until_ms;
    struct fingerprint_reader reader = c->redis;
    reader.only_type = from_sennit;
    if (!read_fingerprints(c, &reader, keys, n, redis) ||
        (!from_sennit && !read_fingerprints(c, &c->sennit, keys, n, sennit)))
        return false;
    for (uint32_t i = 0; i < n; i++) {
        const bool is_suspect = from_sennit
                                    ? strcmp(redis[i].type, "none") == 0 && !redis[i].is_skipped
                                    : compare_fingerprints(c, &redis[i], &sennit[i]) != KEY_EQUAL;
        c->request->counts.module_keys += !from_sennit && redis[i].is_skipped;
        c->request->counts.keys += is_suspect || (!from_sennit && !redis[i].is_skipped);
        if (c->request->tracker != NULL && strcmp(redis[i].type, "stream") == 0)
            tracker_add_stream(c->request->tracker, c->redis.database, keys[i]);
        if (!from_sennit && is_postponed(c, keys[i], redis[i].is_partial || sennit[i].is_partial))
            continue;
        if (!is_suspect) continue;
        c->suspects[c->n_suspects++] = (struct suspect_key){c->suspect_keys.len, keys[i].len,
                                                            redis[i], 0};
        memcpy(buf_extend(&c->suspect_keys, keys[i].len), keys[i].at, keys[i].len);
    }
    return (c->n_suspects + FINGERPRINT_KEYS_MAX <= SUSPECTS_MAX &&
            c->suspect_keys.len < SUSPECT_BYTES_MAX) ||
           recheck_suspects(c);
}

/* ---- scanning ---- */

static bool is_named_by_rule(const struct comparison *c, const struct target_keyspace *k)
{
    for (int i = 0; i < c->options.n_rules; i++)
        if (strcmp(c->options.rules[i].destination, k->name) == 0) return true;
    return false;
}

/* Removes the prefix from a key of sennit. Returns false if the key comes from another
 * database of the source. */
static bool to_source_key(const struct comparison *c, struct bytes *key)
{
    const char *prefix = import_target_key_prefix(&c->target, c->destination.database, *key);

    if (strcmp(prefix, c->destination.prefix) != 0) return false;
    /* A live import leaves the keyspaces in MODE multi and paxos to their clients, unless --db
     * names them. */
    const struct target_keyspace *k = import_target_key_keyspace(&c->target,
                                                                 c->destination.database, *key);
    if (c->request->tracker != NULL && (k->mode == TARGET_MULTI || k->mode == TARGET_PAXOS) &&
        !is_named_by_rule(c, k))
        return false;
    if (c->request->is_imported != NULL &&
        !c->request->is_imported(c->request->context, c->destination.database, *key))
        return false;
    *key = (struct bytes){key->at + strlen(prefix), key->len - strlen(prefix)};
    return true;
}

static bool compare_scan_page(struct comparison *c, const struct resp_value *page, bool from_sennit)
{
    struct bytes keys[FINGERPRINT_KEYS_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < page->n; i++) {
        keys[n] = value_text(page + 1 + i);
        n += (!from_sennit || to_source_key(c, &keys[n])) &&
             (!c->is_cluster || apply_slots_contain_key(c->master.slots, keys[n]));
        if (n < FINGERPRINT_KEYS_MAX && i + 1 < page->n) continue;
        if (n > 0 && !compare_keys(c, keys, n, from_sennit)) return false;
        n = 0;
    }
    return true;
}

static bool scan_and_compare(struct comparison *c, const struct fingerprint_reader *side)
{
    char cursor[32] = "0", pattern[sizeof c->destination.prefix + 1], text[LOAD_KEY_TEXT_MAX];
    const struct resp_value *reply;
    bool ok = read_fingerprints(c, side, NULL, 0, NULL); /* Selects the database. */

    snprintf(pattern, sizeof pattern, "%s*", side->prefix);
    while (ok) {
        struct owned_reply page;
        if (!resp_client_call(side->client,
                              COMMAND_WORDS("SCAN", cursor, "MATCH", pattern, "COUNT", "1000"),
                              &reply))
            return report_read_error(c, side->client);
        if (reply->n != 2) {
            snprintf(side->client->error, sizeof side->client->error, "SCAN failed: %s",
                     load_format_key(reply->text, text));
            return report_read_error(c, side->client);
        }
        resp_client_take_reply(side->client, &page);
        copy_to_str(cursor, sizeof cursor, value_text(page.reply + 1));
        ok = compare_scan_page(c, value_array_at(page.reply, 1), side == &c->sennit);
        owned_reply_free(&page);
        if (strcmp(cursor, "0") == 0) break;
    }
    return ok;
}

/* Returns whether every sennit key at this database's destination is expected to exist in this
 * source database. That is not so if --db sends another database to the same destination. Nor is it
 * so if --db maps database 0 to a prefix and has no rule for this database. */
static bool is_exclusive_destination(const struct comparison *c, uint32_t database)
{
    struct import_destination first;
    bool has_rule = false;

    for (int i = 0; i < c->options.n_rules; i++)
        has_rule |= c->options.rules[i].source_database == database;
    return !import_target_merges_database(&c->target, database) &&
           (has_rule || !import_target_map_database(&c->target, 0, &first) || first.prefix[0] == 0);
}

/* Returns false if the database has no destination. */
static bool choose_database(struct comparison *c, uint32_t database)
{
    c->redis.database = database;
    if (!import_target_map_database(&c->target, database, &c->destination)) return false;
    c->sennit.database = c->destination.database;
    c->sennit.prefix = c->destination.prefix;
    return true;
}

static bool compare_database(struct comparison *c, uint32_t database, bool has_keys)
{
    if (!choose_database(c, database))
        return !has_keys || print_failure("the source has keys in database %u, but sennit has "
                                          "only 16 databases; give it a keyspace with --db",
                                          database);
    return (!has_keys || scan_and_compare(c, &c->redis)) &&
           (!is_exclusive_destination(c, database) || scan_and_compare(c, &c->sennit)) &&
           recheck_suspects(c);
}

/* Compares every database that the source can select. */
bool compare_all(struct comparison *c)
{
    for (uint32_t database = 0;; database++) {
        char number[16];
        snprintf(number, sizeof number, "%u", database);
        if (SOURCE_CALL(&c->source, "SELECT", number) == NULL && c->source.is_open &&
            database > 0 && !c->source.is_denied)
            return true;
        const struct resp_value *size = c->source.is_open ? SOURCE_CALL(&c->source, "DBSIZE")
                                                          : NULL;
        c->request->is_denied = c->source.is_denied;
        if (size == NULL || c->source.is_denied) return source_print_error(&c->source);
        if (!compare_database(c, database, size->integer > 0)) return false;
    }
}

/* Compares the keys of `database` in `set`. Sets *next to the next higher database in the set, or to
 * UINT32_MAX. */
static bool compare_listed_keys(struct comparison *c, const struct key_set *set, uint32_t database,
                                uint32_t *next)
{
    const uint64_t until_ms = c->request->limits.keys_until_ms;
    const bool is_mapped = choose_database(c, database);
    struct cursor at = cursor_of(buf_bytes(&set->keys));
    struct bytes keys[FINGERPRINT_KEYS_MAX];

    *next = UINT32_MAX;
    for (bool is_late = false; cursor_remaining(&at) > 0;) {
        uint32_t n = 0, other;
        while (n < FINGERPRINT_KEYS_MAX && key_set_next(&at, &other, &keys[n])) {
            if (other > database && other < *next) *next = other;
            if (other != database || !is_mapped ||
                (c->is_cluster && !apply_slots_contain_key(c->master.slots, keys[n])))
                continue;
            n += !is_postponed(c, keys[n], is_late);
        }
        if (n > 0 && !compare_keys(c, keys, n, false)) return false;
        is_late = until_ms != 0 && clock_ms() >= until_ms;
    }
    return recheck_suspects(c);
}

bool compare_key_set(struct comparison *c, const struct key_set *set, uint64_t databases)
{
    const struct compare_counts before = c->request->counts;
    bool ok = true;

    for (uint32_t database = 0; ok && database != UINT32_MAX;)
        ok = compare_listed_keys(c, set, database, &database);
    for (uint32_t database = 0; ok && database < 64; database++)
        if ((databases >> database & 1) != 0 && choose_database(c, database))
            ok = compare_database(c, database, true);
    c->request->counts.keys = before.keys;
    c->request->counts.module_keys = before.module_keys;
    return ok;
}

/* ---- the command ---- */

static bool open_source(struct comparison *c)
{
    struct source_info info;
    uint64_t layout;

    if (!source_connect(&c->source, &c->options) || !source_read_info(&c->source, &info) ||
        !source_find_own_master(&c->source, &info, &c->master, &layout))
        return source_print_error(&c->source);
    c->is_cluster = info.is_cluster;
    c->redis = (struct fingerprint_reader){
        .client = &c->source.client,
        .mem = &c->mem,
        .prefix = "",
        .skips_type = c->options.skip_module_keys ? is_module_type_name : NULL,
    };
    return (inspect_has_command(&c->source, "PEXPIRETIME", &c->redis.has_pexpiretime) &&
            inspect_has_command(&c->source, "HPEXPIRETIME", &c->redis.has_hpexpiretime)) ||
           source_print_error(&c->source);
}

static bool open_both_sides(struct comparison *c)
{
    if (!import_target_open(&c->target, &c->options, &c->mem) || !open_source(c)) return false;
    /* A page of a collection has a limited number of elements, but an element may be huge. */
    c->source.client.reply_max = c->target.link.client.reply_max = UINT32_MAX;
    c->sennit = c->redis;
    c->sennit.client = &c->target.link.client;
    return true;
}

bool compare_is_equal(const struct compare_counts *counts)
{
    return counts->different == 0 && counts->changing == 0;
}

void compare_print_counts(const struct compare_counts *counts)
{
    printf("keys compared: %" PRIu64 "; different: %" PRIu64 "\n", counts->keys, counts->different);
    if (counts->changing > 0)
        printf("keys that changed too often to be compared: %" PRIu64 "\n", counts->changing);
    if (counts->rounded > 0) printf(ROUNDED_KEYS_HEADING ": %" PRIu64 "\n", counts->rounded);
    if (counts->module_keys > 0)
        printf("keys of modules that were skipped: %" PRIu64 "\n", counts->module_keys);
}

static void add_counts(struct buf *doc, const struct compare_counts *counts)
{
    json_add_uint(doc, "keys", counts->keys);
    json_add_uint(doc, "different", counts->different);
    json_add_uint(doc, "changing", counts->changing);
    if (counts->rounded > 0) json_add_uint(doc, "rounded_json_keys", counts->rounded);
    if (counts->module_keys > 0) json_add_uint(doc, "module_keys", counts->module_keys);
}

void compare_add_json(struct buf *doc, const struct compare_counts *counts)
{
    json_open(doc, "comparison", '{');
    add_counts(doc, counts);
    json_close(doc, '}');
}

static bool compare_and_print(struct comparison *c)
{
    struct buf doc = json_begin();
    if (c->options.json) {
        /* The document is printed in parts, because every key may differ. */
        json_open(&doc, NULL, '{');
        json_open(&doc, "differences", '[');
        json_print(stdout, &doc);
    }
    const bool ok = compare_all(c);
    if (c->options.json) {
        json_close(&doc, ']');
        json_add_bool(&doc, "complete", ok);
        add_counts(&doc, &c->request->counts);
        json_close(&doc, '}');
        json_print_line(stdout, &doc);
    } else if (ok) {
        compare_print_counts(&c->request->counts);
    }
    return ok;
}

struct comparison *compare_open(const struct import_options *options,
                                struct compare_request *request)
{
    struct comparison *c = calloc_or_exit(1, sizeof *c);

    c->options = *options;
    /* The admin socket has the port 0, and also leads to the other servers. */
    if (request->server != NULL && options->target.server.port != 0)
        c->options.target.server = *request->server;
    c->request = request;
    c->applier = request->applier;
    c->mem = memory_malloc_allocator();
    c->suspect_keys = buf_new(&c->mem);
    if (open_both_sides(c)) return c;
    request->is_denied = c->source.is_denied;
    compare_close(c);
    return NULL;
}

void compare_close(struct comparison *c)
{
    import_target_close(&c->target);
    source_close(&c->source);
    buf_free(&c->suspect_keys);
    free(c);
}

bool compare_run(const struct import_options *options, struct compare_request *request)
{
    struct comparison *c = compare_open(options, request);
    const bool ok = c != NULL && compare_all(c);

    if (c != NULL) compare_close(c);
    return ok;
}

int import_compare_main(const struct import_options *options)
{
    struct compare_request request = {0};
    struct comparison *c = compare_open(options, &request);

    if (c == NULL) return 1;
    struct applier *applier = c->applier = apply_open(options, c->master.position_name, NULL);
    c->lists_all = true;
    const bool ok = applier != NULL && compare_and_print(c);
    apply_close(applier);
    compare_close(c);
    return ok && request.counts.different == 0 ? 0 : 1;
}
