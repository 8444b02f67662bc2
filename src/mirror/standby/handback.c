/* SPDX-License-Identifier: Apache-2.0 */
/* Records and recognizes a handback. See handback.h. */
#include "mirror/standby/handback.h"

#include "libclient/report.h"
#include "mirror/feed/parse.h"

#define HANDBACK_STAMP ((uint64_t)2 << 32) /* The id of a mirror's session is odd. */

static bool has_followed(const struct target_keyspace *home, struct bytes cluster)
{
    struct keyspace_state state;
    struct stream_name_parts name;

    return home->record.state == RECORD_PROMOTED && get_saved_state(home, &state) &&
           parse_feed_stream_name(state.catalog_name, &name) && bytes_equal(name.cluster, cluster);
}

static bool has_valid_positions(const struct target *t)
{
    const struct target_keyspace *k;

    for (uint64_t at = 0; (k = target_next(t, &at)) != NULL;)
        if (k->record.state != RECORD_NONE && k->record.state != RECORD_PROMOTED) return true;
    return false;
}

/* Clears the evidence of the earlier writes, so that later writes can be recognized. */
static enum mirror_result store_stamp(struct target *t, const struct target_keyspace *home)
{
    struct mirror_record record = home->record;
    enum mirror_result result = MIRROR_OK;
    const struct target_keyspace *k;

    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(t, &at)) != NULL;)
        if (k->was_written) result = TARGET_CALL(t, -1, "MIRROR", "RESET", k->name);
    record.stamp = HANDBACK_STAMP;
    if (result != MIRROR_OK) return result;
    return target_store_record(t, home, &record,
                               (struct bytes){home->stored.at, RECORD_VERSION_BYTES});
}

void handback_record(const struct cli_target *source, const char *cluster)
{
    struct target t;
    struct target_keyspace *home;
    enum mirror_result result = target_open(&t, source);

    t.deadline_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (result == MIRROR_OK) result = target_get(&t, BYTES_OF("default"), &home);
    if (result == MIRROR_OK && has_followed(home, bytes_of_str(cluster))) {
        result = target_get_all(&t);
        if (result == MIRROR_OK && !has_valid_positions(&t)) result = store_stamp(&t, home);
        if (result != MIRROR_OK)
            print_problem("warning: a mirror to the former source will need --replace: %s",
                          t.error);
    }
    target_close(&t);
}

void handback_inherit_objects(struct session *s)
{
    struct target t;
    struct target_keyspace *home;
    struct keyspace_state state;
    struct bytes object;
    const bool is_open = target_open(&t, &s->standby->options->from) == MIRROR_OK;

    t.deadline_ms = clock_ms() + CALL_TIMEOUT_MS;
    if (is_open && target_get(&t, BYTES_OF("default"), &home) == MIRROR_OK &&
        target_identify(&s->target) == MIRROR_OK &&
        has_followed(home, bytes_of_str(s->target.cluster)) && get_saved_state(home, &state))
        for (struct cursor in = cursor_of(state.carried); get_blob(&in, &object);)
            if (!bytes_start_with(object, CATALOG_KEYSPACE))
                carried_set(&s->carried, "", object, true);
    target_close(&t);
}

bool handback_is_recorded(const struct target_keyspace *home)
{
    return home->is_mirror && home->record.state == RECORD_PROMOTED &&
           home->record.stamp == HANDBACK_STAMP;
}

enum mirror_result handback_admit(struct session *s)
{
    struct stream_name_parts source;
    struct target_keyspace *k;

    if (!standby_follows_all(s->standby) || s->standby->is_replacing) return MIRROR_OK;
    enum mirror_result result = target_get(&s->target, BYTES_OF("default"), &k);
    check(parse_feed_stream_name(bytes_of_str(s->feed.catalog_name), &source));
    if (result != MIRROR_OK || !handback_is_recorded(k) || !has_followed(k, source.cluster))
        return result;
    result = target_get_all(&s->target);
    if (result != MIRROR_OK) return result;
    for (uint64_t at = 0; (k = target_next(&s->target, &at)) != NULL;)
        if (!k->is_mirror || k->was_written)
            return session_fail(s, NULL, MIRROR_FAILED,
                                "keyspace %s of the target has been writable since the switchover; "
                                "to delete its data, set MIRROR yes and use --replace",
                                k->name);
    mirror_print("mirror", "following again, because the target has switched back to the source");
    s->standby->is_replacing = true;
    return MIRROR_OK;
}
