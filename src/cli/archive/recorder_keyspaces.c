/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the keyspaces of a continuous backup equal to those of the cluster. A new keyspace
 * is found with KEYSPACE LIST. A dropped keyspace is found when its feed fails. */
#include <stdio.h>

#include "base/hash.h"
#include "cli/archive/recorder.h"
#include "cli/feed/names.h"

enum { POLICIES_MS = 10000 }; /* The interval at which changed policies are recorded. */

void recorder_drop_keyspace(struct recorder *r, const struct catalog_keyspace *k)
{
    const struct catalog_stream *s;

    for (uint64_t at = 0; (s = catalog_next(&r->generation.catalog.streams, &at)) != NULL;) {
        if (s->keyspace != k) continue;
        struct feed_stream *stream = feed_reader_find(&r->reader, buf_bytes(&s->name));
        if (stream != NULL) feed_reader_remove(&r->reader, stream);
        horizon_remove_stream(&r->horizon, s->shard);
    }
    printf("keyspace %s: no longer backed up\n", k->name);
    r->names_hash = 0;
    (void)recorder_append(
        r, &(struct archive_record){.kind = ARCHIVE_DROP, .name = bytes_of_str(k->name)});
}

/* Sends a command. Stops the recorder if the failure is permanent. */
static const struct value *ask(struct recorder *r, int n, const char *const *args)
{
    const struct value *reply = feed_reader_ask(&r->reader, n, args);
    const struct link *l = &r->reader.link;

    if (reply != NULL && reply->kind == VALUE_ARRAY) return reply;
    /* A keyspace may be dropped between two commands. */
    if (reply != NULL || !l->open || is_code(l->client.values, "NOKEYSPACE")) {
        if (!l->open) recorder_report(r, l->error);
        return NULL;
    }
    problem("%s %s failed: %s", args[0], args[1], l->error);
    r->state = RECORDER_FAILED;
    return NULL;
}

/* Returns whether a stream belongs to the cluster of the streams so far. */
static bool is_same_cluster(const struct catalog *c, const struct feed_name *name)
{
    char digits[17];

    snprintf(digits, sizeof digits, "%016llx", (unsigned long long)c->cluster);
    return memmem(digits, 16, name->cluster.at, name->cluster.len) != NULL;
}

/* Records a new keyspace and starts the snapshots of its shards. */
static bool add_keyspace(struct recorder *r, const char *name,
                         const struct archive_record *keyspace)
{
    const struct catalog *c = &r->generation.catalog;
    const struct value *streams = ask(r, 3, (const char *const[]){"KEYSPACE", "FEED", name});
    struct buf raw = buf_new(c->mem);
    struct feed_name parsed;

    if (streams == NULL || streams->n == 0) return false;
    if (!feed_name_parse(value_text(streams + 1), &parsed) || !is_same_cluster(c, &parsed)) {
        problem("a server's address now belongs to a different cluster");
        r->state = RECORDER_FAILED;
    }
    (void)recorder_append(r, keyspace);
    for (uint32_t i = 0; i < streams->n && r->state == RECORDER_RUNS; i++) {
        const struct bytes text = value_text(value_at(streams, i));
        raw.len = 0;
        buf_putf(&raw, "%.*s:raw", (int)text.len, (const char *)text.at);
        const struct archive_record stream = {ARCHIVE_STREAM, .name = buf_bytes(&raw),
                                              .position.flags = ARCHIVE_SNAPSHOT};
        if (recorder_append(r, &stream) && feed_name_parse(stream.name, &parsed))
            recorder_start_stream(r, catalog_stream(c, parsed.shard));
    }
    buf_free(&raw);
    return r->state == RECORDER_RUNS;
}

/* Adds one keyspace or updates its policy. Returns false on failure. Clears *is_active if
 * the keyspace is being created or dropped. */
static bool update_keyspace(struct recorder *r, const char *name, struct buf *policy,
                            bool *is_active)
{
    const struct value *info = ask(r, 3, (const char *const[]){"KEYSPACE", "INFO", name});

    if (info == NULL || !link_policy_read(info, policy)) return false;
    const struct bytes state = value_text(value_of(info, "state"));
    const struct bytes mode = value_text(value_of(info, "MODE"));
    if (state.len > 0 && !bytes_equal(state, BYTES_OF("active"))) {
        *is_active = false;
        return true;
    }
    if (!bytes_equal_nocase(mode, "raft") && !bytes_equal_nocase(mode, "primary")) return true;

    const struct archive_record record = {ARCHIVE_KEYSPACE, .name = bytes_of_str(name),
                                          .policy = buf_bytes(policy)};
    const struct catalog_keyspace *k = catalog_keyspace(&r->generation.catalog, record.name);
    if (k == NULL) return add_keyspace(r, name, &record);
    return bytes_equal(buf_bytes(&k->policy), record.policy) || recorder_append(r, &record);
}

/* `names` holds the keyspaces as consecutive C strings. */
static bool update_keyspaces(struct recorder *r, const struct buf *names)
{
    const struct words *wanted = r->options->keyspaces;
    struct buf policy = buf_new(names->mem);
    bool good = true, are_active = true;

    for (size_t at = 0; good && at < names->len;) {
        const char *name = (const char *)names->at + at;
        if (wanted->n == 0 || words_have(wanted, name))
            good = update_keyspace(r, name, &policy, &are_active);
        at += strlen(name) + 1;
    }
    buf_free(&policy);
    r->names_hash = good && are_active ? hash64(buf_bytes(names)) : 0;
    r->policies_due_ms = clock_ms() + POLICIES_MS;
    if (good && are_active && r->generation.catalog.keyspaces.count == 0)
        recorder_report(r, "there is no keyspace of MODE raft or primary to follow");
    return good;
}

bool recorder_find_keyspaces(struct recorder *r)
{
    const struct value *list = ask(r, 2, (const char *const[]){"KEYSPACE", "LIST"});
    struct buf names = buf_new(r->generation.catalog.mem);

    if (list == NULL) return false;
    const struct value *name = list + 1;
    for (uint32_t i = 0; i < list->n; i++, name += name->span) {
        buf_put(&names, name->text.at, name->text.len);
        buf_put_u8(&names, 0);
    }
    const bool good = (hash64(buf_bytes(&names)) == r->names_hash &&
                       clock_ms() < r->policies_due_ms) ||
                      update_keyspaces(r, &names);
    buf_free(&names);
    return good;
}
