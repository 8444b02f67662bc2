/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the keyspaces of a continuous backup equal to those of the cluster. A new keyspace
 * is found with KEYSPACE LIST. A dropped keyspace is found when its feed fails. */
#include <stdio.h>

#include "backup/archive/format1/recorder.h"
#include "base/hash.h"
#include "libclient/report.h"
#include "mirror/feed/parse.h"

enum { POLICY_REFRESH_INTERVAL_MS = 10000 };

void recorder_drop_keyspace(struct feed_recorder *r, const struct catalog_keyspace *k)
{
    const struct catalog_stream *s;

    for (uint64_t at = 0; (s = hmap_next_value(&r->generation.catalog.streams, &at)) != NULL;) {
        if (s->keyspace != k) continue;
        struct feed_stream *stream = feed_reader_find_stream(&r->reader, buf_bytes(&s->name));
        if (stream != NULL) feed_reader_remove_stream(&r->reader, stream);
        horizon_remove_stream(&r->horizon, s->shard);
    }
    printf("keyspace %s: no longer backed up\n", k->name);
    r->keyspace_list_hash = 0;
    (void)recorder_append_record(
        r, &(struct archive_record){.kind = ARCHIVE_DROP, .name = bytes_of_str(k->name)});
}

/* Sends a command and returns its array reply, or NULL. Stops the recorder if the failure is
 * permanent. */
static const struct resp_value *query_cluster(struct feed_recorder *r, int n,
                                              const char *const *args)
{
    const struct resp_value *reply = feed_reader_query(&r->reader, n, args);
    const struct cluster_link *l = &r->reader.link;

    if (reply != NULL && reply->kind == VALUE_ARRAY) return reply;
    /* A keyspace may be dropped between two commands. */
    if (reply != NULL || !l->is_open || has_error_code(l->client.values, "NOKEYSPACE")) {
        if (!l->is_open) recorder_report_problem(r, l->error);
        return NULL;
    }
    print_problem("%s %s failed: %s", args[0], args[1], l->error);
    r->state = RECORDER_FAILED;
    return NULL;
}

/* Returns whether a stream belongs to the same cluster as the streams that are already in the
 * catalog. */
static bool is_same_cluster(const struct archive_catalog *c, const struct stream_name_parts *name)
{
    char digits[17];

    snprintf(digits, sizeof digits, "%016llx", (unsigned long long)c->cluster);
    return memmem(digits, 16, name->cluster.at, name->cluster.len) != NULL;
}

/* Records a new keyspace and starts the snapshots of its shards. */
static bool add_keyspace(struct feed_recorder *r, const char *name,
                         const struct archive_record *keyspace)
{
    const struct archive_catalog *c = &r->generation.catalog;
    const struct resp_value *streams = query_cluster(r, COMMAND_WORDS("KEYSPACE", "FEED", name));
    struct buf raw = buf_new(c->mem);
    struct stream_name_parts parsed;

    if (streams == NULL || streams->n == 0) return false;
    if (!parse_feed_stream_name(value_text(streams + 1), &parsed) || !is_same_cluster(c, &parsed)) {
        print_problem("a server's address now belongs to a different cluster");
        r->state = RECORDER_FAILED;
    }
    (void)recorder_append_record(r, keyspace);
    for (uint32_t i = 0; i < streams->n && r->state == RECORDER_RUNNING; i++) {
        const struct bytes text = value_text(value_array_at(streams, i));
        raw.len = 0;
        buf_putf(&raw, "%.*s:raw", BYTES_ARGS(text));
        const struct archive_record stream = {ARCHIVE_STREAM, .name = buf_bytes(&raw),
                                              .position.flags = ARCHIVE_SNAPSHOT};
        if (recorder_append_record(r, &stream) && parse_feed_stream_name(stream.name, &parsed))
            recorder_start_stream(r, catalog_find_stream(c, parsed.shard));
    }
    buf_free(&raw);
    return r->state == RECORDER_RUNNING;
}

/* Adds one keyspace or updates its policy. Returns false on failure. Clears *is_active if
 * the keyspace is being created or dropped. */
static bool update_keyspace(struct feed_recorder *r, const char *name, struct buf *policy,
                            bool *is_active)
{
    const struct resp_value *info = query_cluster(r, COMMAND_WORDS("KEYSPACE", "INFO", name));

    if (info == NULL || !policy_from_keyspace_info(info, policy)) return false;
    const struct bytes state = row_get_text(info, "state");
    const struct bytes mode = row_get_text(info, "MODE");
    if (state.len > 0 && !bytes_equal_str(state, "active")) {
        *is_active = false;
        return true;
    }
    if (!bytes_equal_nocase(mode, "raft") && !bytes_equal_nocase(mode, "primary")) return true;

    const struct archive_record record = {ARCHIVE_KEYSPACE, .name = bytes_of_str(name),
                                          .policy = buf_bytes(policy)};
    const struct catalog_keyspace *k = catalog_find_keyspace(&r->generation.catalog, record.name);
    if (k == NULL) return add_keyspace(r, name, &record);
    return bytes_equal(buf_bytes(&k->policy), record.policy) || recorder_append_record(r, &record);
}

/* Adds or updates the selected keyspaces among `names`, which holds consecutive C strings. Returns
 * false on failure. */
static bool update_keyspaces(struct feed_recorder *r, const struct buf *names)
{
    const struct arg_list *wanted = r->options->keyspaces;
    struct buf policy = buf_new(names->mem);
    bool ok = true, are_active = true;

    for (size_t at = 0; ok && at < names->len;) {
        const char *name = (const char *)names->at + at;
        if (wanted->n == 0 || arg_list_contains(wanted, name))
            ok = update_keyspace(r, name, &policy, &are_active);
        at += strlen(name) + 1;
    }
    buf_free(&policy);
    r->keyspace_list_hash = ok && are_active ? hash64(buf_bytes(names)) : 0;
    r->policies_due_ms = clock_ms() + POLICY_REFRESH_INTERVAL_MS;
    if (ok && are_active && r->generation.catalog.keyspaces.count == 0)
        recorder_report_problem(r, "there is no keyspace of MODE raft or primary to follow");
    return ok;
}

bool recorder_refresh_keyspaces(struct feed_recorder *r)
{
    const struct resp_value *list = query_cluster(r, COMMAND_WORDS("KEYSPACE", "LIST"));
    struct buf names = buf_new(r->generation.catalog.mem);

    if (list == NULL) return false;
    FOR_ELEMENTS (name, list) {
        buf_put(&names, name->text.at, name->text.len);
        buf_put_u8(&names, 0);
    }
    const bool ok = (hash64(buf_bytes(&names)) == r->keyspace_list_hash &&
                     clock_ms() < r->policies_due_ms) ||
                    update_keyspaces(r, &names);
    buf_free(&names);
    return ok;
}
