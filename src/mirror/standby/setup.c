/* SPDX-License-Identifier: Apache-2.0 */
/* Sets up a session from the source's catalog and the target's records. See session.h. */
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "data/feed/portable_item.h"
#include "mirror/feed/streams.h"
#include "mirror/legacy/legacy.h"
#include "mirror/standby/handback.h"
#include "mirror/standby/limits.h"
#include "mirror/standby/rewind.h"
#include "mirror/standby/session.h"
#include "mirror/standby/suspension.h"
#include "mirror/target/options.h"

enum { WATCH_MS = 250, IDLE_TAKEOVER_MS = 1000 };

/* A keyspace that the session follows. */
struct member {
    struct target_keyspace *copy;
    char *policy; /* In the source's catalog, or empty. */
    enum keyspace_start start;
    bool was_writable;
    /* If it is complete, it replaces the snapshot. For START_CURSORS, it has no keys. */
    struct difference difference;
};

struct setup {
    struct session *s;
    struct standby *p;
    struct source_entry catalog;
    struct buf members;          /* An array of struct member. */
    struct member *with_default; /* The member `default`, or NULL. */
    struct keyspace_state home;  /* The saved state of `default`, or zeros. */
    size_t difference_bytes;
};

#define FOR_MEMBERS(u, m)                                                                          \
    for (struct member *m = (struct member *)(void *)(u)->members.at;                              \
         (u)->members.len > 0 && (uint8_t *)m < (u)->members.at + (u)->members.len; m++)

static bool starts_with_snapshot(const struct member *m)
{
    return m->start == START_LOAD || m->start == START_REPLACE;
}

/* ---- both clusters ---- */

static enum mirror_result fail_in_source(struct session *s, const char *error)
{
    return session_fail(s, NULL, source_has_refused(&s->feed.reader) ? MIRROR_FAILED : MIRROR_RETRY,
                        "source: %s", error);
}

static enum mirror_result open_source(struct setup *u)
{
    struct session *s = u->s;
    const struct cluster_feed_options options = {&u->p->options->from, &u->p->options->keyspaces,
                                                 u->p->source_link, &u->p->options->prefixes};
    const struct cluster_feed_sink sink = session_make_sink(s);

    /* The server of --from may be the one that has just failed. */
    if (u->p->has_started) {
        options.link->current = 0;
        if (!link_reconnect(options.link) && !options.link->is_denied)
            return session_fail(s, NULL, MIRROR_RETRY, "source: %s", options.link->error);
    }
    s->is_feed_open = true;
    if (cluster_feed_open(&s->feed, &options, &sink) != CLUSTER_FEED_RUNNING)
        return fail_in_source(s, s->feed.error);
    if (!source_read_entry(&s->feed.reader, bytes_of_str(s->feed.catalog_stream), BYTES_OF("0"),
                           &u->catalog))
        return fail_in_source(s, s->feed.reader.link.error);
    cluster_feed_note_feature_level(&s->feed, u->catalog.fields);
    if (standby_follows_all(u->p) && row_get_text(u->catalog.fields, "omitted").len > 0)
        return session_fail(s, NULL, MIRROR_FAILED,
                            "source: NOPERM --all needs the permissions +function|dump and "
                            "+acl|dump");
    return MIRROR_OK;
}

static enum mirror_result check_clusters(struct setup *u)
{
    struct session *s = u->s;
    struct stream_name_parts source;
    const enum mirror_result result = target_identify(&s->target);

    if (result != MIRROR_OK) return result;
    session_check_versions(s);
    check(parse_feed_stream_name(bytes_of_str(s->feed.catalog_name), &source));
    if (!bytes_equal_str(source.cluster, s->target.cluster)) return handback_admit(s);
    return session_fail(s, NULL, MIRROR_FAILED,
                        "--from and --to are the same cluster; a mirror needs an independent "
                        "cluster");
}

/* ---- the members ---- */

static struct member *find_member(const struct setup *u, struct bytes name)
{
    FOR_MEMBERS(u, m)
    if (bytes_equal_str(name, m->copy->name)) return m;
    return NULL;
}

/* Returns whether `default` will follow the source's CREATE and DROP in a later session. */
static bool awaits_default(const struct standby *p)
{
    return standby_follows_all(p) ? standby_leaves_out(p, BYTES_OF("default"))
                                  : standby_is_suspended(p, BYTES_OF("default"));
}

static enum mirror_result add_member(struct setup *u, struct bytes name)
{
    struct catalog_item item;
    struct keyspace_state state;
    struct member m = {0};

    if (standby_leaves_out(u->p, name) || find_member(u, name) != NULL) return MIRROR_OK;
    const enum mirror_result result = target_get(&u->s->target, name, &m.copy);
    if (result != MIRROR_OK) return result;
    const bool is_in_source = catalog_find(u->catalog.effects, CATALOG_KEYSPACE, name, &item);
    if (awaits_default(u->p) && !(is_in_source && get_saved_state(m.copy, &state)))
        return MIRROR_OK;
    m.policy = feed_copy_text(is_in_source ? item.value : BYTES_OF(""));
    m.was_writable = m.copy->exists && !m.copy->is_mirror;
    buf_put(&u->members, &m, sizeof m);
    u->with_default = find_member(u, BYTES_OF("default"));
    return MIRROR_OK;
}

/* Returns whether a keyspace that was not named belongs to the mirror because of its record. */
static bool is_implied_member(const struct setup *u, const struct target_keyspace *k)
{
    struct keyspace_state state;

    if (standby_follows_all(u->p) && u->p->is_replacing && k->is_mirror) return true;
    return get_saved_state(k, &state) &&
           bytes_equal_str(state.catalog_name, u->s->feed.catalog_name) &&
           (standby_follows_all(u->p) || (state.flags & KEYSPACE_IS_ADOPTED) != 0);
}

static enum mirror_result list_members(struct setup *u)
{
    const struct arg_list *names = &u->p->options->keyspaces;
    struct target *t = &u->s->target;
    enum mirror_result result = MIRROR_OK;
    struct target_keyspace *k;
    struct catalog_item item;

    for (int i = 0; result == MIRROR_OK && i < names->n; i++)
        result = add_member(u, bytes_of_str(names->items[i]));
    for (struct cursor in = cursor_of(u->catalog.effects);
         result == MIRROR_OK && names->n == 0 && catalog_next(&in, CATALOG_KEYSPACE, &item);)
        result = add_member(u, item.name);
    if (result != MIRROR_OK || (u->with_default == NULL && !awaits_default(u->p))) return result;
    result = target_get_all(t);
    for (uint64_t at = 0; result == MIRROR_OK && (k = target_next(t, &at)) != NULL;)
        if (is_implied_member(u, k)) result = add_member(u, bytes_of_str(k->name));
    return result;
}

static enum mirror_result check_any_member(struct setup *u)
{
    if (u->members.len > 0) return MIRROR_OK;
    if (u->p->suspended != NULL) return suspension_resume_all(u->s);
    return session_fail(u->s, NULL, MIRROR_FAILED, "%s", u->p->problem);
}

/* Returns whether the target keyspace has followed the source's number of shards so far. Otherwise
 * the operator has chosen the number, or the keyspace has no record. */
static bool has_followed_shards(const struct member *m)
{
    struct keyspace_state state;

    if (!get_saved_state(m->copy, &state)) return false;
    char *old = feed_copy_text(state.policy);
    const uint32_t n = options_shards(old);
    free(old);
    return n == m->copy->n_shards || state.wanted_shards != 0;
}

/* Returns whether the source's MODE multi or paxos keyspace has a new number of shards that the
 * target must follow. */
static bool has_new_leaderless_shards(const struct member *m)
{
    return !m->copy->has_leader && has_followed_shards(m) &&
           m->copy->n_shards != options_shards(m->policy);
}

/* Returns whether the target keyspace must be replaced by one with the source's mode and shards. */
static bool must_replace(const struct setup *u, const struct member *m)
{
    return m->copy->exists && m->policy[0] != 0 &&
           (!options_are_compatible(m->policy, (const char *)m->copy->policy.at) ||
            (standby_needs_snapshot(u->p, m->copy->name) && has_new_leaderless_shards(m)));
}

static bool must_recreate(const struct setup *u, const struct member *m)
{
    const struct bytes name = bytes_of_str(m->copy->name);
    const char *own = (const char *)m->copy->policy.at;

    return m->copy->exists &&
           (m->policy[0] == 0 || must_replace(u, m) ||
            (m->copy->record.state != RECORD_NONE &&
             options_have_prefix(name, m->policy) != options_have_prefix(name, own)));
}

/* The journal is in `default` if it may drop members: if `default` is a member, or a member must be
 * replaced. */
static enum mirror_result open_journal(struct setup *u)
{
    const struct member *owner = u->with_default;
    bool has_leader = owner != NULL, replaces = false;

    if (awaits_default(u->p))
        return journal_open(&u->s->journal, &u->s->target, BYTES_OF("default"), BYTES_OF("default"),
                            u->s->id);
    FOR_MEMBERS(u, m)
    {
        const bool can_be_home = options_have_leader(
            m->copy->exists ? (const char *)m->copy->policy.at : m->policy);
        if (owner == NULL || (can_be_home && !has_leader)) owner = m;
        has_leader |= can_be_home;
        replaces |= standby_needs_snapshot(u->p, m->copy->name) && must_replace(u, m);
    }
    check(owner != NULL);
    const struct bytes name = bytes_of_str(owner->copy->name);
    return journal_open(&u->s->journal, &u->s->target,
                        has_leader && !replaces ? name : BYTES_OF("default"), name, u->s->id);
}

/* ---- other processes ---- */

static enum mirror_result check_for_writes(struct setup *u, bool *has_changed)
{
    struct journal *j = &u->s->journal;
    const uint64_t stamp = j->head.stamp;
    enum mirror_result result = journal_reload(j);

    *has_changed = j->head.stamp != stamp;
    FOR_MEMBERS(u, m)
    {
        const uint64_t record_stamp = m->copy->record.stamp;

        if (result != MIRROR_OK || !m->copy->exists || *has_changed) continue;
        result = target_reload_record(j->target, m->copy);
        *has_changed = result == MIRROR_OK && m->copy->record.stamp != record_stamp;
    }
    return result;
}

static bool is_unfinished_by_other(const struct setup *u, enum mirror_record_state state,
                                   uint64_t stamp)
{
    return (state == RECORD_LOADING || state == RECORD_IN_JOURNAL) &&
           stamp_session(stamp) != u->p->last_session;
}

/* Two processes that kept competing would restart each other's snapshots. So a process waits until
 * the other one has stopped writing, and then reads everything again. */
static enum mirror_result stand_by(struct setup *u)
{
    const struct journal_head *head = &u->s->journal.head;
    bool is_unfinished = is_unfinished_by_other(u, head->size > 0 ? RECORD_LOADING : head->state,
                                                head->stamp);
    bool has_changed = u->p->has_other_writer, has_seen_change = false;

    FOR_MEMBERS(u, m)
    is_unfinished |= is_unfinished_by_other(u, m->copy->record.state, m->copy->record.stamp);
    if (!is_unfinished && !has_changed) return MIRROR_OK;
    u->p->has_other_writer = false;
    for (uint64_t since_ms = clock_ms();
         clock_ms() < since_ms + (is_unfinished ? JOURNAL_TAKEOVER_MS : IDLE_TAKEOVER_MS);) {
        if (has_changed && !u->p->is_standing_by)
            mirror_print(u->s->journal.owner, "another process is copying; standing by");
        u->p->is_standing_by |= has_changed;
        if (u->p->is_standing_by && u->p->delays_switchover) return session_retry_quietly(u->s);
        sleep_ms(WATCH_MS);
        const enum mirror_result result = check_for_writes(u, &has_changed);
        if (result != MIRROR_OK) return result;
        if (has_changed) since_ms = clock_ms();
        has_seen_change |= has_changed;
    }
    if (!has_seen_change) return MIRROR_OK;
    return session_retry_quietly(u->s);
}

/* Finishes the journal that has marked a member. With --replace, gives up one that fails. */
static enum mirror_result finish_journal(struct setup *u, struct bytes name)
{
    struct session *s = u->s;
    struct journal j;
    enum mirror_result result = journal_open_by_name(&j, &s->target, name, s->id);
    const bool is_committed = result == MIRROR_OK && j.head.state == RECORD_IN_JOURNAL;

    if (is_committed) {
        u->p->last_session = s->id;
        result = journal_finish(&j);
        if (result == MIRROR_FAILED && u->p->is_replacing) result = journal_discard(&j);
        u->p->has_other_writer |= j.has_other_writer;
    }
    journal_close(&j);
    return result == MIRROR_OK && is_committed ? session_retry_quietly(s) : result;
}

static enum mirror_result finish_journals(struct setup *u)
{
    struct buf replacements = buf_new(&u->s->mem);
    enum mirror_result result = MIRROR_OK;
    struct replacement r;

    FOR_MEMBERS(u, m)
    {
        if (result == MIRROR_OK && m->copy->record.state == RECORD_IN_JOURNAL)
            result = finish_journal(u, m->copy->record.journal);
        if (result != MIRROR_OK || m->copy->record.state != RECORD_NONE) continue;
        result = replacements_load(&u->s->target, &replacements);
        if (replacement_find(buf_bytes(&replacements), m->copy->name, &r))
            result = finish_journal(u, bytes_of_str(r.journal));
    }
    buf_free(&replacements);
    return result == MIRROR_OK ? journal_finish(&u->s->journal) : result;
}

/* ---- admission ---- */

/* The other members resume from the stored cut while a resharded keyspace gets a snapshot from now.
 * That requires the keyspace to own the same keys at both times. plan_keyspace_change() detects a
 * DROP between the two. */
static bool can_replace_alone(const struct member *m)
{
    struct keyspace_state state;

    if (m == NULL) return false;
    const struct bytes name = bytes_of_str(m->copy->name);
    return get_saved_state(m->copy, &state) && m->copy->record.state == RECORD_AT_CUT &&
           m->policy[0] != 0 && options_have_prefix(name, m->policy) &&
           options_have_prefix(name, (const char *)m->copy->policy.at);
}

static enum mirror_result check_resharded_members(struct setup *u)
{
    for (uint32_t i = 0; !u->p->needs_snapshots && i < u->p->n_resharded; i++)
        if (!can_replace_alone(find_member(u, bytes_of_str(u->p->resharded[i]))))
            return session_restart_comparing_all(u->s, u->p->resharded[i]);
    return MIRROR_OK;
}

/* A later session checks only the keyspaces without a copy, so that no warning is repeated. */
static enum mirror_result check_limits(struct setup *u)
{
    enum mirror_result result = MIRROR_OK;

    FOR_MEMBERS(u, m)
    if (result == MIRROR_OK && !(u->p->has_started && m->copy->record.state != RECORD_NONE))
        result = limits_admit_keyspace(u->s, bytes_of_str(m->copy->name), m->policy,
                                       KEYSPACE_STARTS);
    return result;
}

/* Checks the disk space for the first copies. A standby that has started waits for space instead,
 * because stopping would protect nothing. */
static enum mirror_result check_disks(struct setup *u)
{
    struct buf disks = buf_new(&u->s->mem);
    enum mirror_result result = MIRROR_OK;

    FOR_MEMBERS(u, m)
    {
        const enum mirror_record_state state = m->copy->record.state;
        const bool needs_copy = u->p->is_replacing || state == RECORD_LOADING ||
                                (state == RECORD_NONE && !m->copy->has_keys);
        if (result == MIRROR_OK && needs_copy && !u->p->has_started)
            result = limits_add_to_disks(u->s, m->copy, m->policy, &disks);
    }
    if (result == MIRROR_OK) result = limits_admit_disks(u->s, &disks);
    buf_free(&disks);
    return result;
}

static enum mirror_result admit_member(struct setup *u, struct member *m)
{
    struct session *s = u->s;
    bool has_changed = false;
    enum mirror_result result = admit_keyspace(s, m->copy, m->policy, &m->start);

    if (result == MIRROR_OK && m->policy[0] == 0 &&
        (u->with_default == NULL || (!m->copy->exists && !u->p->has_started)))
        return session_fail(s, m->copy->name, MIRROR_FAILED, "source: %s",
                            error_by_code(ERROR_NOKEYSPACE)->text);
    if (result == MIRROR_OK && !m->copy->exists && u->p->has_started && u->with_default == NULL)
        return session_fail(s, m->copy->name, MIRROR_FAILED, "target: %s",
                            error_by_code(ERROR_NOKEYSPACE)->text);
    const bool is_refused = result == MIRROR_FAILED && s->result != MIRROR_OK;
    if (!is_refused && (result != MIRROR_OK || m->start != START_REPLACE || u->p->is_replacing))
        return result;
    /* The record and the cursors were read at different times. */
    char error[sizeof s->target.error];
    memcpy(error, s->target.error, sizeof error);
    if (check_for_writes(u, &has_changed) != MIRROR_OK || !has_changed)
        return target_set_error(&s->target, result, "%s", error);
    u->p->has_other_writer = true;
    return target_retry_quietly(&s->target);
}

/* Checks the read-only keyspaces and those with keys first, so that a refusal changes nothing. */
static enum mirror_result admit_members(struct setup *u)
{
    enum mirror_result result = MIRROR_OK;
    bool keeps_data = false;

    for (int pass = 0; pass < 2; pass++)
        FOR_MEMBERS(u, m)
        {
            const bool changes_target = m->was_writable && !m->copy->has_keys;
            if (result == MIRROR_OK && changes_target == (pass == 1)) result = admit_member(u, m);
            keeps_data |= m->start == START_REPLACE;
        }
    if (result != MIRROR_OK || u->with_default == NULL) return result;
    if (u->with_default->start == START_LOAD && keeps_data && !u->with_default->was_writable)
        u->with_default->start = START_REPLACE;
    /* The keyspaces that are created or dropped with the new snapshot of `default` wait for it. */
    FOR_MEMBERS(u, m)
    if (u->with_default->start == START_REPLACE && m->start == START_LOAD) m->start = START_REPLACE;
    if (!get_saved_state(u->with_default->copy, &u->home)) u->home = (struct keyspace_state){0};
    buf_put(&u->s->carried, u->home.carried.at, u->home.carried.len);
    return MIRROR_OK;
}

/* ---- a source that has gone back in time (rewind.h) ---- */

/* Starts again as if with --replace, if the operator has allowed that for all complete copies. */
static enum mirror_result check_accepted_source(struct setup *u)
{
    uint32_t n_copies = 0, n_accepting = 0;

    FOR_MEMBERS(u, m)
    {
        const int flags = rewind_get_flags(m->copy);
        n_copies += flags >= 0;
        n_accepting += flags >= 0 && (flags & KEYSPACE_ACCEPTS_SOURCE) != 0;
    }
    if (u->p->is_replacing || n_copies == 0 || n_accepting < n_copies) return MIRROR_OK;
    u->p->is_replacing = true;
    return session_retry_quietly(u->s);
}

/* Checks all positions before a snapshot replaces any data. Otherwise the feed checks them. */
static enum mirror_result check_history(struct setup *u)
{
    enum mirror_result result = MIRROR_OK;
    bool is_needed = false;

    FOR_MEMBERS(u, m)
    {
        const int flags = rewind_get_flags(m->copy);
        is_needed |= flags >= 0 && (m->start != START_RESUME || (flags & KEYSPACE_SAW_REWIND) != 0);
    }
    FOR_MEMBERS(u, m)
    if (result == MIRROR_OK && is_needed && !u->p->is_replacing)
        result = rewind_check_keyspace(u->s, m->copy);
    return result;
}

/* ---- streams ---- */

static uint32_t find_epoch(const struct setup *u, uint32_t shard)
{
    char number[I64_TEXT_MAX];
    struct catalog_item item;
    int64_t epoch;

    return catalog_find(u->catalog.effects, "epoch/", format_i64_as_bytes(number, shard), &item) &&
                   parse_i64(item.value, &epoch)
               ? (uint32_t)epoch
               : 0;
}

static bool add_stream(struct setup *u, const struct followed_keyspace *k,
                       const struct saved_stream *saved, bool skips_flush)
{
    struct followed_stream *stream = session_resume_stream(u->s, saved);

    if (stream == NULL) return false;
    stream->cut.is_loading = k->is_loading;
    stream->cut.completeness = k->completeness;
    stream->skips_flush = skips_flush;
    return true;
}

/* Encodes the source's streams of a keyspace, at the id that starts a snapshot. */
static bool list_snapshot_streams(const struct setup *u, struct bytes keyspace, struct buf *out)
{
    struct bytes list = row_get_text(u->catalog.fields, "streams");
    struct stream_name_parts name;
    struct feed_successor item;

    while (feed_parse_next_successor(&list, &item)) {
        if (!parse_feed_stream_name(item.stream, &name)) return false;
        const struct saved_stream saved = {item.stream,
                                           item.first_slot,
                                           item.last_slot,
                                           find_epoch(u, name.shard),
                                           {.id = BYTES_OF("0"), .floor_ms = INT64_MAX}};
        if (bytes_equal(name.keyspace, keyspace)) saved_stream_encode(out, &saved);
    }
    return true;
}

static bool add_snapshot_streams(struct setup *u, const struct followed_keyspace *k)
{
    struct buf streams = buf_new(&u->s->mem);
    struct saved_stream saved;
    bool ok = list_snapshot_streams(u, bytes_of_str(k->name), &streams);

    for (struct cursor in = cursor_of(buf_bytes(&streams)); ok && saved_stream_next(&in, &saved);)
        ok = add_stream(u, k, &saved, true);
    buf_free(&streams);
    return ok;
}

/* Continues the streams after the snapshots that the difference stands for. */
static bool add_compared_streams(struct setup *u, const struct difference *d)
{
    struct saved_stream saved;

    for (struct cursor in = cursor_of(buf_bytes(&d->streams)); saved_stream_next(&in, &saved);) {
        struct followed_stream *stream = session_resume_stream(u->s, &saved);
        if (stream == NULL) return false;
        /* The feed must know whether a snapshot of `default` was taken after an ADOPT. */
        stream->source->snapshot_ms = saved.position.floor_ms - 1;
    }
    return true;
}

/* Version 0.3.0 copied each shard by itself, and no locks or request ids. Those come from
 * snapshots, and the log's older effects on them are harmless to repeat. So only a cut after those
 * snapshots includes all changes. */
static bool add_cursor_streams(struct setup *u, const struct followed_keyspace *k,
                               const struct member *m)
{
    const struct target_keyspace *copy = m->copy;
    int64_t floor_ms = u->catalog.commit_ms + 1;
    struct saved_stream scanned;
    char name[MIRROR_CURSOR_MAX + 1];
    struct mirror_cursor cursor;
    bool ok = true;

    for (struct cursor in = cursor_of(buf_bytes(&m->difference.streams));
         saved_stream_next(&in, &scanned);)
        floor_ms = max_i64(floor_ms, scanned.position.floor_ms);
    for (const struct target_shard *s = copy->shards; ok && s < copy->shards + copy->n_shards;
         s++) {
        check(mirror_cursor_parse(bytes_of_str(s->cursor), &cursor));
        snprintf(name, sizeof name, "%.*sfull", (int)(cursor.stream.len - strlen("raw")),
                 (const char *)cursor.stream.at);
        const struct saved_stream saved = {bytes_of_str(name),
                                           s->first_slot,
                                           s->last_slot,
                                           find_epoch(u, cursor.name.shard),
                                           {.id = cursor.id, .floor_ms = floor_ms}};
        ok = add_stream(u, k, &saved, false);
    }
    return ok;
}

static bool resume_member(struct setup *u, const struct member *m)
{
    struct keyspace_state state;
    struct saved_stream saved;
    bool ok = true;

    check(get_saved_state(m->copy, &state));
    struct followed_keyspace *k = session_add_keyspace(u->s, bytes_of_str(m->copy->name),
                                                       state.policy, state.catalog_id);
    k->cut_ms = state.cut_ms;
    k->completeness = state.completeness;
    k->wanted_shards = state.wanted_shards;
    k->is_adopted = (state.flags & KEYSPACE_IS_ADOPTED) != 0;
    k->is_loading = k->is_copying = m->copy->record.state == RECORD_LOADING;
    while (ok && saved_stream_next(&state.streams, &saved))
        ok = add_stream(u, k, &saved, false);
    return ok;
}

static bool start_member(struct setup *u, const struct member *m)
{
    const struct bytes name = bytes_of_str(m->copy->name);
    struct followed_keyspace *k = session_add_keyspace(u->s, name, bytes_of_str(m->policy),
                                                       u->catalog.id);
    struct keyspace_state state;

    k->is_adopted = get_saved_state(m->copy, &state) && (state.flags & KEYSPACE_IS_ADOPTED) != 0;
    k->is_loading = m->start == START_LOAD;
    k->is_copying = starts_with_snapshot(m);
    k->is_dirty = true;
    if (u->with_default != NULL) carried_set(&u->s->carried, CATALOG_KEYSPACE, name, true);
    if (m->start == START_CURSORS) return add_cursor_streams(u, k, m);
    return m->difference.is_complete ? add_compared_streams(u, &m->difference)
                                     : add_snapshot_streams(u, k);
}

/* A keyspace that the source has created since the stored cut starts when the catalog reaches
 * it. */
static bool starts_later(const struct setup *u, const struct member *m)
{
    return !m->copy->exists && u->with_default != NULL && u->with_default->start == START_RESUME &&
           standby_follows_all(u->p) && (u->home.flags & KEYSPACE_FOLLOWS_ALL) != 0 &&
           !carried_contains(u->home.carried, CATALOG_KEYSPACE, bytes_of_str(m->copy->name));
}

static enum mirror_result start_streams(struct setup *u)
{
    struct saved_stream catalog = {.name = bytes_of_str(u->s->feed.catalog_stream),
                                   .position.id = u->catalog.id};
    struct keyspace_state state;

    FOR_MEMBERS(u, m)
    if (m->start == START_RESUME && get_saved_state(m->copy, &state) &&
        feed_id_compare(state.catalog_id, catalog.position.id) < 0)
        catalog.position.id = state.catalog_id;
    bool ok = session_resume_stream(u->s, &catalog) != NULL;
    FOR_MEMBERS(u, m)
    {
        if (m->start == START_RESUME)
            ok = ok && resume_member(u, m);
        else if (m->policy[0] != 0 && !starts_later(u, m))
            ok = ok && start_member(u, m);
    }
    return ok ? MIRROR_OK
              : session_fail(u->s, NULL, MIRROR_FAILED,
                             "the target's positions are malformed; use --replace");
}

/* ---- preparing snapshots ---- */

/* A snapshot may contain a part of a transaction with a suspended keyspace. */
static enum mirror_result check_suspended(struct setup *u)
{
    FOR_MEMBERS(u, m)
    if (u->p->suspended != NULL && m->start != START_RESUME && !starts_later(u, m))
        return suspension_resume_all(u->s);
    return MIRROR_OK;
}

static enum mirror_result find_difference(struct setup *u, struct member *m)
{
    const struct difference *d = &m->difference;
    struct buf streams = buf_new(&u->s->mem);
    struct difference_request request = {.keyspace = bytes_of_str(m->copy->name),
                                         .is_leaderless = !m->copy->has_leader,
                                         .skips_keys = m->start == START_CURSORS,
                                         .bytes_max = DIFFERENCE_BYTES_MAX - u->difference_bytes};
    /* The difference is wrong if the target is promoted and written before it is committed. */
    enum mirror_result result = request.skips_keys ? MIRROR_OK
                                                   : target_ensure_stamp(&u->s->target, m->copy,
                                                                         (uint64_t)u->s->id << 32);

    if (result == MIRROR_OK && list_snapshot_streams(u, request.keyspace, &streams) &&
        streams.len > 0) {
        request.streams = buf_bytes(&streams);
        result = session_find_difference(u->s, &request, &m->difference);
        if (!d->is_complete) m->start = START_REPLACE;
    }
    u->difference_bytes = min_u64(u->difference_bytes + d->deletes.len + d->effects.len +
                                      d->request_ids.len,
                                  DIFFERENCE_BYTES_MAX);
    buf_free(&streams);
    return result;
}

/* Makes the source keep its logs before a snapshot begins. The periodic reports do not suffice,
 * because they can get lost. If the source refuses, session_follow() prints a warning. */
static enum mirror_result register_with_source(struct setup *u)
{
    struct feed_reader *reader = &u->s->feed.reader;
    bool has_snapshot = false;

    FOR_MEMBERS(u, m)
    has_snapshot |= m->policy[0] != 0 && starts_with_snapshot(m) && !starts_later(u, m);
    if (!has_snapshot || session_report_and_wait(u->s, 0, "") || reader->link.is_open)
        return MIRROR_OK;
    return session_fail(u->s, NULL, MIRROR_RETRY, "source: %s", reader->link.error);
}

static enum mirror_result find_differences(struct setup *u)
{
    enum mirror_result result = MIRROR_OK;

    FOR_MEMBERS(u, m)
    if (result == MIRROR_OK &&
        (m->start == START_CURSORS ||
         (m->start == START_REPLACE && m->copy->has_keys && !must_recreate(u, m))))
        result = find_difference(u, m);
    if (result == MIRROR_OK) u->p->n_failed_comparisons = 0;
    return result;
}

/* Plans the deletes that take the place of the flush. Unlike a flush, they do not make the target
 * forget that clients have written to it. */
static void plan_deletes(struct buf *plan, const struct member *m)
{
    buf_put(plan, m->difference.deletes.at, m->difference.deletes.len);
    if (m->copy->was_written)
        plan_add_command(plan,
                         WORDS(BYTES_OF("MIRROR"), BYTES_OF("RESET"), bytes_of_str(m->copy->name)));
}

/* Plans a difference, whose deletes may have been planned before. Readers cannot see request ids,
 * which may be much larger than the keys, so those are not among the atomic changes. Neither is the
 * command that plan_deletes() may add. */
static void plan_difference(struct session *s, const struct member *m, bool has_planned_deletes)
{
    const struct difference *d = &m->difference;
    struct buf *plan = &s->journal.plan;
    struct buf *changes = m->copy->has_leader ? &s->atomic_changes : plan;

    if (!has_planned_deletes) plan_deletes(m->copy->was_written ? plan : changes, m);
    buf_put(plan, d->request_ids.at, d->request_ids.len);
    buf_put(changes, d->effects.at, d->effects.len);
}

/* Plans to delete the old locks of `default`, which would keep a keyspace with their prefix from
 * being created. The snapshot also deletes them, but only after that step. */
static void plan_lock_reset(struct setup *u, enum keyspace_start start)
{
    const struct member *m = u->with_default;
    struct buf reset = buf_new(&u->s->mem);

    if (m == NULL || m->start != start || m->copy->record.state == RECORD_NONE) return;
    lock_reset_encode(&reset, 0, SLOTS - 1);
    plan_add(&u->s->journal.plan, &(struct operation){.kind = OP_EFFECTS,
                                                      .keyspace = BYTES_OF("default"),
                                                      .last_slot = SLOTS - 1,
                                                      .payload = buf_bytes(&reset)});
    buf_free(&reset);
}

/* A keyspace that the operator has created with MIRROR yes keeps its options. */
static void plan_options(struct setup *u, const struct member *m, struct followed_keyspace *k)
{
    struct keyspace_state state;
    const bool copies_all = m->was_writable || (standby_follows_all(u->p) && u->p->is_replacing);

    if (!copies_all && !get_saved_state(m->copy, &state)) return;
    char *old = feed_copy_text(copies_all ? bytes_of_str((const char *)m->copy->policy.at)
                                          : state.policy);
    if (!copies_all) k->wanted_shards = state.wanted_shards;
    catalog_plan_alter(u->s, k, old);
    free(old);
}

/* Adds to the DROP of a replaced keyspace the source's options that the target has followed so far.
 * Adds nothing if the new source's options replace them all. */
static void add_followed_options(const struct setup *u, const struct member *m,
                                 struct operation *drop)
{
    struct keyspace_state state;

    if (u->p->is_replacing || !get_saved_state(m->copy, &state)) return;
    drop->payload = state.policy;
    if (state.wanted_shards != 0) drop->flags |= OP_FOLLOWS_SHARDS;
}

/* Plans to copy the functions and users together with a new snapshot of `default`. */
static void plan_functions_and_users(struct setup *u, enum keyspace_start start)
{
    const struct member *home = u->with_default;
    const bool is_new = home != NULL && (home->start != START_RESUME ||
                                         (u->home.flags & KEYSPACE_FOLLOWS_ALL) == 0);

    if (standby_follows_all(u->p) && is_new && (home->start == START_LOAD) == (start == START_LOAD))
        catalog_plan_functions_and_users(u->s, u->catalog.effects);
}

/* Returns whether a member gets a prefix whose keys belong to `default` on the target. */
static bool takes_prefix_from_default(const struct setup *u)
{
    FOR_MEMBERS(u, m)
    {
        const struct bytes name = bytes_of_str(m->copy->name);
        if (m->policy[0] != 0 && options_have_prefix(name, m->policy) &&
            !(m->copy->exists && options_have_prefix(name, (const char *)m->copy->policy.at)))
            return true;
    }
    return false;
}

/* Plans the steps before the snapshots of the members that start as `start` says. A keyspace can
 * be created only when `default` has no key with its prefix, and when its database is free.
 *
 * A difference deletes each changed key and then writes it again. Where possible, both come after
 * all commands, so that they share one transaction with the changes up to the next cut. Readers of
 * the target then see no missing key and no partial transaction. */
static void plan_preparation(struct setup *u, enum keyspace_start start)
{
    enum { EMPTY, ALTER, CREATE, FILL, N_STEPS };
    struct buf *plan = &u->s->journal.plan;
    const struct member *emptied_first = takes_prefix_from_default(u) ? u->with_default : NULL;

    plan_functions_and_users(u, start);
    plan_lock_reset(u, start);
    for (int step = EMPTY; step < N_STEPS; step++)
        FOR_MEMBERS(u, m)
        {
            struct operation op = {.keyspace = bytes_of_str(m->copy->name), .last_slot = SLOTS - 1};
            struct followed_keyspace *k = session_find_keyspace(u->s, op.keyspace);
            const bool can_drop = u->with_default != NULL ? must_recreate(u, m)
                                                          : must_replace(u, m);
            if (m->start != start) continue;
            if (m->difference.is_complete) {
                if (step == EMPTY && m == emptied_first) plan_deletes(plan, m);
                if (step == FILL) plan_difference(u->s, m, m == emptied_first);
            } else if (step == EMPTY && (can_drop || m->copy->has_keys || m->copy->was_written)) {
                op.kind = can_drop ? OP_DROP : OP_FLUSH;
            }
            if (step == ALTER && m->copy->exists && !can_drop) plan_options(u, m, k);
            if (step == CREATE && k != NULL && (can_drop || !m->copy->exists)) op.kind = OP_CREATE;
            if (op.kind != OP_FLUSH && must_replace(u, m)) op.flags = OP_REPLACES;
            if (op.kind == OP_DROP && op.flags == OP_REPLACES) add_followed_options(u, m, &op);
            if (op.kind == OP_CREATE) {
                op.payload = bytes_of_str(m->policy);
                k->gets_source_shards = op.flags != OP_REPLACES || u->p->is_replacing ||
                                        has_followed_shards(m);
            }
            if (op.kind != 0) plan_add(plan, &op);
            if (k == NULL) carried_set(&u->s->carried, CATALOG_KEYSPACE, op.keyspace, false);
        }
}

/* Without `default`, the journal may be in a keyspace that does not exist yet. */
static enum mirror_result create_members(struct setup *u)
{
    enum mirror_result result = MIRROR_OK;

    FOR_MEMBERS(u, m)
    {
        if (result != MIRROR_OK || u->with_default != NULL || m->copy->exists) continue;
        result = operation_create(&u->s->target,
                                  &(struct operation){.keyspace = bytes_of_str(m->copy->name),
                                                      .payload = bytes_of_str(m->policy)});
        /* Another process has been faster, so its keys must be admitted. */
        if (result == MIRROR_FAILED && m->copy->exists)
            result = target_retry_quietly(&u->s->target);
    }
    return result;
}

static enum mirror_result prepare_target(struct setup *u)
{
    struct session *s = u->s;
    const struct followed_keyspace *k;

    plan_preparation(u, START_LOAD);
    enum mirror_result result = s->result;
    if (result == MIRROR_OK) result = session_commit(s, 0, false, false);
    if (result != MIRROR_OK) return result;
    plan_preparation(u, START_REPLACE);
    FOR_MEMBERS(u, m)
    if (m->start == START_CURSORS) plan_difference(s, m, true);
    s->is_staging = s->journal.plan.len > 0 || s->atomic_changes.len > 0;
    for (uint64_t at = 0; (k = session_next_keyspace(s, &at)) != NULL;)
        if (k->is_copying || !u->p->is_standing_by)
            mirror_print(k->name, k->is_copying ? "copying a snapshot" : "following the source");
    return s->result;
}

enum mirror_result session_set_up(struct session *s)
{
    static enum mirror_result (*const steps[])(struct setup *u) = {
        open_source,      check_clusters,        list_members,
        check_any_member, open_journal,          stand_by,
        finish_journals,  check_accepted_source, check_resharded_members,
        check_limits,     check_disks,           admit_members,
        check_suspended,  check_history,         register_with_source,
        find_differences, create_members,        start_streams,
        prepare_target};
    struct setup u = {.s = s, .p = s->standby, .members = buf_new(&s->mem)};
    enum mirror_result result = MIRROR_OK;

    for (size_t i = 0; result == MIRROR_OK && i < sizeof steps / sizeof *steps; i++)
        result = steps[i](&u);
    FOR_MEMBERS(&u, m)
    {
        free(m->policy);
        difference_free(&m->difference);
    }
    buf_free(&u.members);
    owned_reply_free(&u.catalog.reply);
    u.p->has_started |= result == MIRROR_OK;
    u.p->restarts_loading &= result != MIRROR_OK;
    return result;
}
