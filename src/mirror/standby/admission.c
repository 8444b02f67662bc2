/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether the contents of a target keyspace can be continued or replaced. See session.h. */

#include "libclient/report.h"
#include "mirror/legacy/legacy.h"
#include "mirror/standby/rewind.h"
#include "mirror/standby/session.h"
#include "mirror/target/options.h"

struct contents {
    bool has_state;       /* The keyspace has a record with positions. */
    bool has_cursor;      /* Some shard has a cursor. */
    bool has_old_cursors; /* Every shard has a cursor of version 0.3.0. */
    bool is_partial;      /* The first snapshot is not complete. */
    bool has_other_source;
    bool has_other_prefixes; /* The keys were copied with other values of --prefix. */
};

static struct contents inspect_contents(const struct session *s, const struct target_keyspace *k)
{
    const struct bytes catalog_name = bytes_of_str(s->feed.catalog_name);
    struct keyspace_state state;
    struct stream_name_parts source;
    struct mirror_cursor cursor;

    check(parse_feed_stream_name(bytes_of_str(s->feed.catalog_stream), &source));
    if (get_saved_state(k, &state))
        return (struct contents){
            .has_other_prefixes = cursor_remaining(&state.streams) > 0 &&
                                  !bytes_equal(keyspace_state_prefixes(&state), source.prefixes),
            .has_state = true,
            .has_cursor = true,
            .is_partial = k->record.state == RECORD_LOADING,
            .has_other_source = !bytes_equal(state.catalog_name, catalog_name)};
    /* A claim has stored this record before the first MIRROR WRITE (claim.c). */
    if (!k->has_leader && k->record.state == RECORD_LOADING &&
        k->record.first_shard == k->first_shard)
        return (struct contents){.has_cursor = true, .is_partial = true};
    struct contents c = {.has_old_cursors = k->has_leader};
    for (const struct target_shard *shard = k->shards; shard < k->shards + k->n_shards; shard++) {
        const struct bytes text = bytes_of_str(shard->cursor);
        const bool is_old = mirror_cursor_parse(text, &cursor);
        c.has_cursor |= text.len > 0;
        c.has_old_cursors &= is_old;
        c.has_other_prefixes |= is_old && source.prefixes.len > 0;
        c.is_partial |= mirror_cursor_is_partial(text);
        c.has_other_source |= text.len > 0 &&
                              !(is_old && bytes_equal(cursor.name.cluster, source.cluster));
    }
    return c;
}

static enum mirror_result fail_as_promoted(struct session *s, const struct target_keyspace *k)
{
    return session_fail(s, k->name, MIRROR_PROMOTED,
                        "the target has been promoted; to delete its data, %s",
                        !k->is_mirror   ? "set MIRROR yes on the target and use --replace"
                        : k->has_leader ? "use --resnapshot"
                                        : "use --replace");
}

static enum mirror_result set_read_only(struct target *t, struct target_keyspace *k,
                                        const char *value)
{
    const enum mirror_result result = TARGET_CALL(t, -1, "KEYSPACE", "ALTER", k->name, "MIRROR",
                                                  value);

    return result == MIRROR_OK ? target_refresh(t, k) : result;
}

/* Handles a target with MIRROR no, such as the keyspace `default` of a new cluster. */
static enum mirror_result admit_writable(struct session *s, struct target_keyspace *k,
                                         struct contents c, enum keyspace_start *out)
{
    if (c.has_cursor && !c.has_other_source) return fail_as_promoted(s, k);
    if (!k->has_keys && !c.has_cursor) {
        enum mirror_result result = set_read_only(&s->target, k, "yes");
        *out = START_LOAD;
        if (result != MIRROR_OK || !k->has_keys) return result;
        /* A client has written just before the keyspace became read-only. */
        if (set_read_only(&s->target, k, "no") != MIRROR_OK)
            print_problem("%s: the target still has MIRROR yes: %s", k->name, s->target.error);
    }
    return session_fail(s, k->name, MIRROR_FAILED,
                        "the target already holds other data; to delete that data, set MIRROR yes "
                        "on the target and use --replace");
}

/* Returns why the stored positions may not describe the keys, or NULL. */
static const char *find_doubt(const struct target_keyspace *k, struct contents c)
{
    if (k->record.state == RECORD_IN_JOURNAL) return "the target's journal is lost";
    if (c.has_state && k->has_leader && k->record.first_shard == k->first_shard &&
        k->record.cursor_sum != target_cursor_sum(k))
        return "a shard of the target has lost changes, or another tool has written to it";
    if (!c.has_state && !c.has_old_cursors && k->has_keys && !c.is_partial)
        return "the target already holds other data";
    return NULL;
}

static enum mirror_result admit_read_only(struct session *s, const struct target_keyspace *k,
                                          struct contents c, enum keyspace_start *out)
{
    const struct standby *p = s->standby;
    const bool may_resnapshot = p->options->may_resnapshot;
    const bool is_promoted = k->record.state == RECORD_PROMOTED && c.has_cursor;
    const char *doubt = find_doubt(k, c);

    *out = k->has_keys && !c.is_partial ? START_REPLACE : START_LOAD;
    if (is_promoted && p->has_started && !p->is_replacing && !p->needs_snapshots)
        return fail_as_promoted(s, k);
    if (p->is_replacing) return MIRROR_OK;
    if (c.has_other_source && rewind_get_flags(k) >= 0)
        return rewind_fail(s, k->name, "the target mirrors another source");
    if (c.has_other_prefixes && !c.has_other_source)
        return session_fail(s, k->name, MIRROR_FAILED,
                            "the target was copied with other prefixes; repeat the --prefix "
                            "options of that run, or use --replace to change them");
    if (k->record.state != RECORD_IN_JOURNAL &&
        (c.has_other_source || (c.has_cursor ? k->was_written && !c.is_partial : k->has_keys)))
        return session_fail(s, k->name, MIRROR_FAILED, "the target %s; --replace deletes its data",
                            c.has_other_source ? "mirrors another source"
                                               : "already holds other data");
    /* Keys may have expired or been evicted after the promotion. */
    if (is_promoted) return may_resnapshot && k->has_leader ? MIRROR_OK : fail_as_promoted(s, k);
    if (doubt != NULL && !may_resnapshot && !c.is_partial)
        return session_fail(s, k->name, MIRROR_FAILED, "%s; --resnapshot replaces its data", doubt);
    if (doubt != NULL || p->needs_snapshots || (p->restarts_loading && c.is_partial))
        return MIRROR_OK;
    /* Even an empty keyspace stays at the cut of the others, so that a promotion is possible. */
    if (c.has_state) *out = standby_is_resharded(p, k->name) ? START_REPLACE : START_RESUME;
    if (c.has_old_cursors && !c.is_partial) *out = START_CURSORS;
    return MIRROR_OK;
}

enum mirror_result admit_keyspace(struct session *s, struct target_keyspace *k, const char *policy,
                                  enum keyspace_start *out)
{
    *out = START_LOAD;
    if (!k->exists) return MIRROR_OK;
    const struct contents c = inspect_contents(s, k);
    const bool is_compatible = policy[0] == 0 ||
                               options_are_compatible(policy, (const char *)k->policy.at);
    const enum mirror_result result = k->is_mirror    ? admit_read_only(s, k, c, out)
                                      : is_compatible ? admit_writable(s, k, c, out)
                                                      : MIRROR_OK;

    if (result != MIRROR_OK || is_compatible || *out == START_RESUME) return result;
    const struct bytes mode = manifest_policy_option(policy, "MODE");
    if (strcmp(k->name, "default") == 0)
        return session_fail(s, k->name, MIRROR_FAILED,
                            "the source is MODE %.*s, but a standby needs keyspace default in MODE "
                            "raft or primary; the target is unchanged; change the source's mode "
                            "back, or name the other keyspaces",
                            BYTES_ARGS(mode));
    /* The source has changed its mode, or the whole cluster is being replaced. The keyspace is then
     * dropped and created again. */
    if (k->is_mirror && *out != START_CURSORS &&
        (standby_follows_all(s->standby) ||
         (standby_needs_snapshot(s->standby, k->name) && c.has_state)))
        return MIRROR_OK;
    return session_fail(s, k->name, MIRROR_FAILED,
                        "the source is MODE %.*s, but the target has another mode; drop the "
                        "keyspace on the target",
                        BYTES_ARGS(mode));
}
