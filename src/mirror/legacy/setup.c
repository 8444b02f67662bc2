/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the two sides of a mirror, creates the target keyspace, and gives the target the
 * shards of the source and a cursor in each shard.
 *
 * To change the number of shards, the process first stores the cursors of the future shards,
 * and then reshards the target, which moves each cursor to its shard (data/mirror_cursor.h).
 * Every step can be repeated, by this process or by another one. */
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "libclient/report.h"
#include "libclient/tool_admission.h"
#include "meta/option.h"
#include "mirror/legacy/legacy.h"

enum { NUMBER_TEXT_MAX = 24 };

/* The replies to KEYSPACE INFO and KEYSPACE FEED on one side. */
struct keyspace_side {
    struct owned_reply info, streams;
    struct stream_name_parts first_stream;
};

static enum mirror_result fetch_keyspace_side(struct mirror *m, struct cluster_link *l,
                                              struct keyspace_side *side)
{
    const char *name = l == &m->target.link ? "target" : "source";
    enum mirror_result result = MIRROR_CALL(m, l, &side->info, "KEYSPACE", "INFO", m->keyspace);

    if (result != MIRROR_OK) return result;
    const struct bytes mode = row_get_text(side->info.reply, "mode");
    if (!bytes_equal_str(mode, "raft") && !bytes_equal_str(mode, "primary"))
        return target_set_error(&m->target, MIRROR_FAILED,
                                "the %s is MODE %.*s; a mirror requires MODE raft or primary", name,
                                BYTES_ARGS(mode));
    if (row_text_equals(side->info.reply, "state", "creating"))
        return target_set_error(&m->target, MIRROR_RETRY, "the %s is still being created", name);
    result = MIRROR_CALL(m, l, &side->streams, "KEYSPACE", "FEED", m->keyspace);
    if (result != MIRROR_OK) return result;
    const struct resp_value *streams = side->streams.reply;
    if (streams->kind == VALUE_ARRAY && streams->n > 0 &&
        parse_feed_stream_name(value_text(streams + 1), &side->first_stream))
        return MIRROR_OK;
    return target_set_error(&m->target, MIRROR_FAILED, "%s: unexpected reply to KEYSPACE FEED",
                            name);
}

/* ---- creating the target ---- */

static bool admit_target_without_regions(struct mirror *m, const struct resp_value *source_info)
{
    struct buf text = buf_new(&m->mem);

    if (!policy_from_keyspace_info(source_info, &text)) text.len = 0;
    buf_put_u8(&text, 0);
    const struct policy from = policy_from_text(&m->mem, (const char *)text.at);
    const struct policy to = policy_default(from.mode);
    buf_free(&text);
    return tool_admit_move(&m->mem, &(struct move){.kind = MOVE_MIRROR,
                                                   .keyspace = m->keyspace,
                                                   .from = &from,
                                                   .to = &to,
                                                   .ignores_regions = m->options->ignores_regions});
}

/* REGIONS and LEARNERS describe the source's servers, so they are not copied. */
static enum mirror_result create_target(struct mirror *m, const struct resp_value *info)
{
    const char *args[2 * OPTION_END + 6] = {"KEYSPACE", "CREATE", m->keyspace, "MIRROR", "yes"};
    char values[OPTION_END][NUMBER_TEXT_MAX];
    int n = 5;

    if (!admit_target_without_regions(m, info))
        return target_set_error(&m->target, MIRROR_FAILED, "the target is unchanged");
    for (size_t i = 0; i < OPTION_END; i++) {
        const struct bytes value = row_get_text(info, policy_options[i].info_name);
        if (value.len == 0 || policy_options[i].flags & OPTION_NOT_MIRRORED) continue;
        snprintf(values[i], sizeof values[i], "%.*s", BYTES_ARGS(value));
        args[n++] = policy_options[i].info_name;
        args[n++] = values[i];
    }
    enum mirror_result result = mirror_call(m, &m->target.link, NULL, n, args);
    if (result == MIRROR_OK) mirror_print(m->keyspace, "created the target keyspace");
    if (result == MIRROR_RETRY) return result;
    /* Another process may have created the keyspace. */
    char error[sizeof m->target.error];
    memcpy(error, m->target.error, sizeof error);
    result = MIRROR_CALL(m, &m->target.link, NULL, "KEYSPACE", "INFO", m->keyspace);
    return result == MIRROR_FAILED ? target_set_error(&m->target, result, "%s", error) : result;
}

static enum mirror_result fetch_or_create_target(struct mirror *m,
                                                 const struct keyspace_side *source,
                                                 struct keyspace_side *target)
{
    enum mirror_result result = fetch_keyspace_side(m, &m->target.link, target);

    if (result == MIRROR_FAILED && !m->has_started && target->info.reply != NULL &&
        has_error_code(target->info.reply, "NOKEYSPACE")) {
        result = create_target(m, source->info.reply);
        if (result == MIRROR_OK) result = fetch_keyspace_side(m, &m->target.link, target);
    }
    if (result == MIRROR_OK &&
        bytes_equal(source->first_stream.cluster, target->first_stream.cluster))
        return target_set_error(&m->target, MIRROR_FAILED,
                                "--from and --to are the same cluster; a mirror needs an "
                                "independent cluster");
    return result;
}

static enum mirror_result fetch_target_shards(struct mirror *m)
{
    const enum mirror_result result = MIRROR_CALL(m, &m->target.link, &m->target_shards, "MIRROR",
                                                  "STATUS", m->keyspace);

    if (result != MIRROR_OK) return result;
    if (m->target_shards.reply->kind != VALUE_ARRAY || m->target_shards.reply->n == 0)
        return target_set_error(&m->target, MIRROR_FAILED,
                                "target: unexpected reply to MIRROR STATUS");
    const unsigned database = (unsigned)row_get_integer(m->target_shards.reply + 1, "database");
    if (database != m->target.link.database) link_close(&m->target.link);
    m->target.link.database = database;
    return MIRROR_OK;
}

/* ---- what the target holds ---- */

struct target_contents {
    bool has_keys, has_cursor, has_missing_cursor;
    bool has_other_data; /* The target has keys that were not copied by a mirror. */
    /* A shard of the target has been mirroring a cluster other than this source. */
    bool has_other_source;
};

static struct target_contents inspect_target_contents(const struct resp_value *shards,
                                                      struct bytes cluster)
{
    struct target_contents c = {0};
    struct mirror_cursor cursor;

    FOR_ELEMENTS (row, shards) {
        const struct bytes text = row_get_text(row, "cursor");
        const bool has_keys = row_get_integer(row, "keys") > 0;
        c.has_keys |= has_keys;
        c.has_cursor |= text.len > 0;
        c.has_missing_cursor |= text.len == 0;
        if (text.len == 0) {
            c.has_other_data |= has_keys;
            continue;
        }
        c.has_other_data |= row_get_integer(row, "written") > 0 && !mirror_cursor_is_partial(text);
        c.has_other_source |= !mirror_cursor_parse(text, &cursor) ||
                              !bytes_equal(cursor.name.cluster, cluster);
    }
    return c;
}

static enum mirror_result set_target_option(struct mirror *m, const char *name, const char *value)
{
    return MIRROR_CALL(m, &m->target.link, NULL, "KEYSPACE", "ALTER", m->keyspace, name, value);
}

/* Handles a target with MIRROR no, such as the keyspace `default` of a new cluster. */
static enum mirror_result handle_writable_target(struct mirror *m, struct target_contents c)
{
    if (m->has_started || (c.has_cursor && !c.has_other_source)) return MIRROR_PROMOTED;
    if (c.has_keys || c.has_cursor)
        return target_set_error(&m->target, MIRROR_FAILED,
                                "the target already holds other data; to delete that data, "
                                "set MIRROR yes on the target and use --replace");
    m->made_read_only = true;
    const enum mirror_result result = set_target_option(m, "MIRROR", "yes");
    return result == MIRROR_OK ? target_retry_quietly(&m->target) : result;
}

static enum mirror_result check_target_contents(struct mirror *m, struct target_contents c)
{
    const bool may_replace = m->options->may_replace && !m->has_started;

    if (may_replace || !(c.has_other_data || c.has_other_source)) return MIRROR_OK;
    /* If this run made the target read-only, a client wrote to it just before that. Make the target
     * writable again. */
    if (m->made_read_only && !c.has_cursor && !m->has_started &&
        set_target_option(m, "MIRROR", "no") != MIRROR_OK)
        print_problem("%s: the target still has MIRROR yes: %s", m->keyspace, m->target.error);
    return target_set_error(&m->target, MIRROR_FAILED, "the target %s; --replace deletes its data",
                            c.has_other_source ? "mirrors another source"
                                               : "already holds other data");
}

/* ---- storing cursors ---- */

enum overwrite_rule {
    OVERWRITE_ALWAYS = 1,
    OVERWRITE_OTHER_STREAM, /* Overwrite the stored cursor unless it belongs to the same stream. */
    /* Overwrite the stored cursor unless it belongs to the same stream, or to the stream of a shard
     * with a higher number. */
    OVERWRITE_OLDER_STREAM,
};

static bool should_keep_stored_cursor(const char *stored, const char *cursor,
                                      enum overwrite_rule rule)
{
    struct mirror_cursor old, new;

    if (rule == OVERWRITE_ALWAYS || !mirror_cursor_parse(bytes_of_str(stored), &old) ||
        !mirror_cursor_parse(bytes_of_str(cursor), &new))
        return false;
    return bytes_equal(old.name.cluster, new.name.cluster) &&
           (old.name.shard == new.name.shard ||
            (rule == OVERWRITE_OLDER_STREAM && old.name.shard > new.name.shard));
}

/* Stores the cursor of shard `i` of `n`, which need not exist yet. */
static enum mirror_result store_cursor(struct mirror *m, uint32_t i, uint32_t n, const char *cursor,
                                       enum overwrite_rule rule)
{
    char name[MIRROR_NAME_MAX], old[MIRROR_CURSOR_MAX + 1];
    struct owned_reply reply = {0};

    mirror_cursor_name(name, bytes_of_str(m->keyspace), n, i * SLOTS / n, (i + 1) * SLOTS / n - 1);
    enum mirror_result result = MIRROR_CALL(m, &m->target.link, &reply, "MIRROR", "POSITION", name);
    copy_to_str(old, sizeof old, value_text(reply.reply));
    if (result == MIRROR_OK && !should_keep_stored_cursor(old, cursor, rule))
        result =
            n == m->target_shards.reply->n
                ? MIRROR_CALL(m, &m->target.link, &reply, "MIRROR", "APPLY", name, old, cursor, "")
                : MIRROR_CALL(m, &m->target.link, &reply, "MIRROR", "ADVANCE", name, old, cursor);
    if (result == MIRROR_FAILED && reply.reply != NULL && mirror_has_target_changed(reply.reply))
        result = MIRROR_RETRY;
    owned_reply_free(&reply);
    return result;
}

static enum mirror_result reshard_target(struct mirror *m, uint32_t n)
{
    char number[NUMBER_TEXT_MAX];

    if (n == m->target_shards.reply->n) return MIRROR_OK;
    snprintf(number, sizeof number, "%u", n);
    const enum mirror_result result = set_target_option(m, "SHARDS", number);
    if (result == MIRROR_OK) mirror_print(m->keyspace, "resharded the target to SHARDS %u", n);
    return result;
}

/* Makes the shards start with snapshots of the source's current streams. The first entry of
 * a snapshot deletes the shard's old keys. */
static enum mirror_result start_snapshots(struct mirror *m, const struct resp_value *streams)
{
    const bool may_keep_cursors = !m->needs_new_snapshots &&
                                  streams->n == m->target_shards.reply->n;
    const struct resp_value *stream = streams + 1;
    enum mirror_result result = MIRROR_OK;
    char cursor[MIRROR_CURSOR_MAX + 1];

    for (uint32_t i = 0; i < streams->n && result == MIRROR_OK; i++, stream += stream->span) {
        snprintf(cursor, sizeof cursor, "%.*s:raw 0", BYTES_ARGS(stream->text));
        result = store_cursor(m, i, streams->n, cursor,
                              may_keep_cursors ? OVERWRITE_OTHER_STREAM : OVERWRITE_ALWAYS);
    }
    if (result == MIRROR_OK) result = reshard_target(m, streams->n);
    if (result != MIRROR_OK) return result;
    m->needs_new_snapshots = false;
    return fetch_target_shards(m);
}

enum mirror_result mirror_follow_resharding(struct mirror *m, struct feed_stream *const *successors,
                                            uint32_t n)
{
    enum mirror_result result = MIRROR_OK;
    char cursor[MIRROR_CURSOR_MAX + 1];

    for (uint32_t i = 0; i < n && result == MIRROR_OK; i++) {
        snprintf(cursor, sizeof cursor, "%s %s", successors[i]->name, successors[i]->id);
        result = store_cursor(m, i, n, cursor, OVERWRITE_OLDER_STREAM);
    }
    return result == MIRROR_OK ? reshard_target(m, n) : result;
}

static enum mirror_result check_and_prepare_target(struct mirror *m, struct keyspace_side *source,
                                                   struct keyspace_side *target)
{
    enum mirror_result result = fetch_keyspace_side(m, &m->source.link, source);

    if (result == MIRROR_OK) result = fetch_or_create_target(m, source, target);
    if (result == MIRROR_OK) result = fetch_target_shards(m);
    if (result != MIRROR_OK) return result;
    const struct target_contents c = inspect_target_contents(m->target_shards.reply,
                                                             source->first_stream.cluster);
    if (row_get_text(target->info.reply, "mirror").len == 0) return handle_writable_target(m, c);
    result = check_target_contents(m, c);
    if (result != MIRROR_OK || !(c.has_missing_cursor || m->needs_new_snapshots)) return result;
    return start_snapshots(m, source->streams.reply);
}

enum mirror_result mirror_set_up(struct mirror *m)
{
    struct keyspace_side sides[2] = {0};
    const enum mirror_result result = check_and_prepare_target(m, &sides[0], &sides[1]);

    for (int i = 0; i < 2; i++) {
        owned_reply_free(&sides[i].info);
        owned_reply_free(&sides[i].streams);
    }
    m->has_started |= result == MIRROR_OK;
    return result;
}
