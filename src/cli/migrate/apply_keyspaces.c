/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the targets of an import (apply_state.h) into mirrors and back, and deletes the
 * source's keys in them.
 *
 * Keys are deleted with SCAN and UNLINK instead of a flush. Each UNLINK is in a transaction
 * that checks the position, so a delayed one cannot delete later writes. And the keys of
 * other masters of a Redis Cluster, or of other databases of the source, remain. */
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "base/hash.h"
#include "cli/backup/load.h"
#include "cli/migrate/apply_state.h"

enum { NAME_TEXT = MANIFEST_NAME_MAX + 1 };

/* ---- the targets ---- */

/* `database` is the number of a keyspace that is selected by its number, or else -1. */
static bool is_target(const struct apply *a, const char *name, int64_t database)
{
    const struct import_options *options = a->target.options;
    char number[24];

    snprintf(number, sizeof number, "%" PRId64, database);
    for (int i = 0; i < options->n_rules; i++)
        if (strcmp(options->rules[i].destination, name) == 0 ||
            strcmp(options->rules[i].destination, number) == 0)
            return true;
    return strcmp(a->home, "default") == 0;
}

/* Does something with a target. Returns false after setting the error. */
typedef bool target_fn(struct apply *a, const char *name, bool is_mirror, bool *result);

static bool visit_if_target(struct apply *a, const char *name, target_fn *visit, bool *result)
{
    const struct value *info = APPLY_ASK(a, 0, "KEYSPACE", "INFO", name);

    if (info == NULL) return false;
    const struct bytes mode = value_text(value_of(info, "mode"));
    const struct value *database = value_of(info, "database");
    if (!is_target(a, name, database != NULL ? database->integer : -1) ||
        !(bytes_equal(mode, BYTES_OF("raft")) || bytes_equal(mode, BYTES_OF("primary"))))
        return true;
    return visit(a, name, value_of(info, "mirror") != NULL, result);
}

/* Calls `visit` for each target. The home comes first, and the list is read after that,
 * because a new database gets the options of `default`. */
static enum apply_result visit_targets(struct apply *a, target_fn *visit, bool *result)
{
    struct owned_reply list = {0};

    if (!visit_if_target(a, a->home, visit, result) || APPLY_ASK(a, 0, "KEYSPACE", "LIST") == NULL)
        return APPLY_FAILED;
    client_take(&a->target.link.client, &list);
    bool good = true;
    for (uint32_t i = 0; good && i < list.reply->n; i++) {
        const struct bytes text = value_text(value_at(list.reply, i));
        char name[NAME_TEXT];
        snprintf(name, sizeof name, "%.*s", (int)text.len, (const char *)text.at);
        if (strcmp(name, a->home) != 0) good = visit_if_target(a, name, visit, result);
    }
    owned_reply_free(&list);
    return good ? APPLY_OK : APPLY_FAILED;
}

static bool note_mirror(struct apply *a, const char *name, bool is_mirror, bool *any)
{
    (void)a;
    (void)name;
    *any |= is_mirror;
    return true;
}

/* The command is sent even if the option has the value already, because the reply also
 * means that an earlier change is in effect. */
static bool set_mirror(struct apply *a, const char *name, bool is_mirror, bool *wanted)
{
    (void)is_mirror;
    return APPLY_ASK(a, 0, "KEYSPACE", "ALTER", name, "MIRROR", *wanted ? "yes" : "no") != NULL;
}

static bool note_written(struct apply *a, const char *name, bool is_mirror, bool *written)
{
    const struct value *reply = APPLY_ASK(a, 0, "MIRROR", "WRITTEN", name);

    (void)is_mirror;
    *written |= reply != NULL && reply->integer > 0;
    return reply != NULL;
}

static bool reset_written(struct apply *a, const char *name, bool is_mirror, bool *written)
{
    const struct value *reply = APPLY_ASK(a, 0, "MIRROR", "RESET", name);

    (void)is_mirror;
    *written |= reply != NULL && reply->integer > 0;
    return reply != NULL;
}

bool targets_have_mirror(struct apply *a, bool *any)
{
    *any = false;
    return visit_targets(a, note_mirror, any) == APPLY_OK;
}

/* Sends MIRROR no on a connection of its own, without waiting for the reply. Clears
 * *is_complete if the command could not be sent. */
static bool begin_promotion(struct apply *a, const char *name, bool is_mirror, bool *is_complete)
{
    const struct link *l = &a->target.link;
    char text[NAME_TEXT + 80];

    (void)is_mirror;
    snprintf(text, sizeof text,
             "*5\r\n$8\r\nKEYSPACE\r\n$5\r\nALTER\r\n$%zu\r\n%s\r\n"
             "$6\r\nMIRROR\r\n$2\r\nno\r\n",
             strlen(name), name);
    if (a->n_promotions < PROMOTIONS_MAX) {
        struct client *c = &a->promotions[a->n_promotions];
        if (client_open(c, &l->servers[l->at], CALL_TIMEOUT_MS, l->target.credentials) &&
            client_send(c, bytes_of_str(text))) {
            a->n_promotions++;
            return true;
        }
        client_close(c);
    }
    *is_complete = false;
    return true;
}

static bool finish_promotion(struct apply *a, const char *name, bool is_mirror, bool *is_complete)
{
    return (*is_complete && !is_mirror) || set_mirror(a, name, is_mirror, &(bool){false});
}

/* A change of MIRROR takes about 200 ms, during which the source's writers are paused. So
 * the keyspaces are changed concurrently. The second pass repeats the changes after a
 * failure, and finds the databases that were created meanwhile. */
enum apply_result apply_promote(struct apply *a)
{
    bool is_complete = true;
    const enum apply_result result = visit_targets(a, begin_promotion, &is_complete);
    const struct value *reply;

    while (a->n_promotions > 0) {
        struct client *c = &a->promotions[--a->n_promotions];
        if (!client_receive(c, &reply) || reply->kind == VALUE_ERROR) is_complete = false;
        client_close(c);
    }
    return result == APPLY_OK ? visit_targets(a, finish_promotion, &is_complete) : result;
}

enum apply_result apply_demote(struct apply *a)
{
    return visit_targets(a, set_mirror, &(bool){true});
}

enum apply_result apply_was_written(struct apply *a, bool *written)
{
    *written = false;
    return visit_targets(a, note_written, written);
}

/* ---- the source's keys ---- */

/* Selects the keys of the source in one database of sennit. */
struct key_filter {
    unsigned database;
    /* The prefix of one database of the source, or NULL for all of its databases. */
    const char *prefix;
    bool deletes; /* Otherwise the first key that is found is an error. */
};

static bool has_prefix(struct bytes key, const char *prefix)
{
    return key.len >= strlen(prefix) && memcmp(key.at, prefix, strlen(prefix)) == 0;
}

bool apply_has_slot(const uint8_t *slots, struct bytes key)
{
    const uint16_t slot = key_slot(key);

    return (slots[slot / 8] >> slot % 8 & 1) != 0;
}

static bool is_selected(const struct apply *a, const struct key_filter *f, struct bytes key)
{
    const struct target_keyspace *k = import_target_keyspace(&a->target, f->database, key);
    const char *prefix = import_target_prefix(&a->target, f->database, key);
    const struct bytes original = {key.at + strlen(prefix), key.len - strlen(prefix)};

    return (k->mode == TARGET_RAFT || k->mode == TARGET_PRIMARY) &&
           is_target(a, k->name, k->has_prefix ? -1 : (int64_t)k->database) &&
           (f->prefix == NULL || strcmp(f->prefix, prefix) == 0) &&
           (!a->has_slots || apply_has_slot(a->slots, original));
}

/* Deletes or reports the selected keys in one reply to SCAN. */
static enum apply_result handle_keys(struct apply *a, const struct key_filter *f,
                                     const struct value *keys)
{
    struct buf names = buf_new(&a->mem), command = buf_new(&a->mem);
    enum apply_result result = APPLY_OK;
    char text[LOAD_KEY_TEXT];
    uint32_t n = 0;

    for (const struct value *key = keys + 1; key <= keys + keys->n; key++) {
        if (!is_selected(a, f, key->text)) continue;
        if (!f->deletes)
            return apply_fail(a,
                              "sennit already has keys, such as '%s' in database %u; "
                              "nothing was imported; --overwrite deletes ALL keys of the "
                              "target keyspaces first",
                              load_key_text(key->text, text), f->database);
        reply_bulk(&(struct reply){&names, 2}, key->text);
        n++;
    }
    if (n > 0) {
        buf_putf(&command, "*%u\r\n$6\r\nUNLINK\r\n", n + 1);
        buf_put(&command, names.at, names.len);
        result = apply_commit(a, a->position, f->database, buf_bytes(&command));
    }
    buf_free(&names);
    buf_free(&command);
    return result;
}

static enum apply_result scan_database(struct apply *a, const struct key_filter *f)
{
    char cursor[32] = "0", pattern[NAME_TEXT + 2];
    enum apply_result result;

    snprintf(pattern, sizeof pattern, "%s*", f->prefix != NULL ? f->prefix : "");
    do {
        const struct value *reply = APPLY_ASK(a, f->database, "SCAN", cursor, "MATCH", pattern,
                                              "COUNT", "1000");
        if (reply == NULL) return APPLY_FAILED;
        const struct bytes next = value_text(value_at(reply, 0));
        snprintf(cursor, sizeof cursor, "%.*s", (int)next.len, (const char *)next.at);
        result = handle_keys(a, f, value_at(reply, 1));
    } while (result == APPLY_OK && strcmp(cursor, "0") != 0);
    return result;
}

static enum apply_result scan_all(struct apply *a, bool deletes)
{
    enum apply_result result = APPLY_OK;

    if (!import_target_refresh(&a->target)) return apply_fail(a, "%s", a->target.link.error);
    for (unsigned database = 0; result == APPLY_OK && database < TARGET_DATABASES; database++)
        result = scan_database(a, &(struct key_filter){database, NULL, deletes});
    return result;
}

enum apply_result targets_flush(struct apply *a, const uint32_t *only)
{
    struct destination to;

    if (only == NULL) return scan_all(a, true);
    if (!import_target_map(&a->target, *only, &to)) return APPLY_OK;
    if (import_target_is_shared(&a->target, *only))
        return apply_fail(a, "--db has merged database %u with another database", *only);
    return scan_database(a, &(struct key_filter){to.database, to.prefix, true});
}

/* ---- beginning a snapshot ---- */

/* The name of a loading import's connection is this prefix and then a->loader. */
static void connection_prefix(const struct apply *a, char prefix[NAME_TEXT])
{
    snprintf(prefix, NAME_TEXT, "sennit-import-%016" PRIx64 "-",
             hash64(bytes_of_str(a->position_name)));
}

bool apply_name_connection(struct link *l)
{
    const struct apply *a = l->context;
    char prefix[NAME_TEXT], name[2 * NAME_TEXT];

    connection_prefix(a, prefix);
    snprintf(name, sizeof name, "%s%s", prefix, a->loader);
    return link_ask(l, 3, (const char *const[]){"CLIENT", "SETNAME", name}) != NULL;
}

static bool lists_other_loader(const struct apply *a, struct bytes clients)
{
    char prefix[NAME_TEXT];

    connection_prefix(a, prefix);
    for (size_t i = 0; i < clients.len; i++) {
        const struct bytes rest = {clients.at + i, clients.len - i};
        if (has_prefix(rest, prefix) &&
            !has_prefix((struct bytes){rest.at + strlen(prefix), rest.len - strlen(prefix)},
                        a->loader))
            return true;
    }
    return false;
}

/* The writes of a snapshot do not check the position, so two imports must not load one
 * concurrently. Each names its connection before it looks for the other's. */
static enum apply_result become_only_loader(struct apply *a)
{
    const struct link *l = &a->target.link;
    bool found = false;

    snprintf(a->loader, sizeof a->loader, "%016" PRIx64,
             hash64_seed(BYTES_OF(""), (uint64_t)getpid() << 40 ^ clock_ms()));
    link_close(&a->target.link);
    if (APPLY_ASK(a, 0, "PING") == NULL) return APPLY_FAILED;
    for (uint32_t i = 0; !found && i < l->n_servers; i++) {
        const struct value *reply;
        struct client c;
        found = client_open(&c, &l->servers[i], CALL_TIMEOUT_MS, l->target.credentials) &&
                client_call(&c, 2, (const char *const[]){"CLIENT", "LIST"}, &reply) &&
                lists_other_loader(a, value_text(reply));
        client_close(&c);
    }
    return !found ? APPLY_OK
                  : apply_fail(a, "another import is loading a snapshot of this source; stop "
                                  "it, or close its connection 'sennit-import-...' with "
                                  "CLIENT KILL");
}

/* Fails if the targets have keys that a new snapshot must not delete. */
static enum apply_result check_unused(struct apply *a, enum apply_phase phase)
{
    bool written = phase == PHASE_NONE || phase == PHASE_PROMOTED;

    if (a->target.options->overwrite) return APPLY_OK;
    if (!written && apply_was_written(a, &written) != APPLY_OK) return APPLY_FAILED;
    return written ? scan_all(a, false) : APPLY_OK;
}

enum apply_result apply_begin(struct apply *a)
{
    char next[POSITION_TEXT];
    struct apply_state state;
    enum apply_result result = become_only_loader(a);

    if (result == APPLY_OK) result = apply_read(a, &state);
    /* The first check avoids making a keyspace read-only that is in use. The second check
     * finds the keys that were written in between. */
    if (result == APPLY_OK) result = check_unused(a, state.phase);
    if (result == APPLY_OK) result = apply_demote(a);
    if (result == APPLY_OK) result = check_unused(a, state.phase);
    snprintf(next, sizeof next, "loading %s", a->loader);
    if (result == APPLY_OK) result = apply_commit(a, next, a->home_database, BYTES_OF(""));
    if (result == APPLY_PROMOTED)
        return apply_fail(a,
                          "keyspace '%s' can't be a mirror: a live import requires MODE "
                          "raft or primary",
                          a->home);
    if (result == APPLY_OK) result = targets_flush(a, NULL);
    if (result == APPLY_OK) result = visit_targets(a, reset_written, &(bool){false});
    return result;
}
