/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps of `sennit mirror --switch` (mirror/switch/switch.h). The target has every
 * write when the source has no prepared transaction, and no entry after the target's positions. The
 * steps only read the target's records, so it does not matter which process is mirroring. */
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "meta/users.h"
#include "mirror/diff/switch_comparison.h"
#include "mirror/feed/streams.h"
#include "mirror/standby/handback.h"
#include "mirror/standby/limits.h"
#include "mirror/standby/session.h"
#include "mirror/switch/switch.h"
#include "mirror/target/options.h"

struct standby_switch {
    struct mirror_switch base;
    const struct standby *p;
    const struct standby *at_start; /* A copy from before the other thread was started. */
    struct switch_comparison comparison;
    char catalog_name[64];
    struct source_entry catalog; /* The source's, as of the current attempt. */
    int64_t start_ms;            /* On the source's clock. */
    struct buf recent; /* For carried_set(): the keyspaces that have a cut after `start_ms`. */
    bool has_found_promoted; /* A keyspace was promoted before this command promoted it. */
};

/* A keyspace of the source that is being switched over. */
struct keyspace_pair {
    const char *policy;
    struct target_keyspace *copy;
    bool is_read_only, is_promoted;
};

typedef enum mirror_result keyspace_step_fn(struct standby_switch *w,
                                            const struct keyspace_pair *k);

/* ---- iterating over the keyspaces ---- */

static bool is_switched(const struct standby_switch *w, const struct target_keyspace *copy)
{
    const struct arg_list *names = &w->p->options->keyspaces;
    struct keyspace_state state;

    return names->n == 0 || arg_list_contains(names, copy->name) ||
           (arg_list_contains(names, "default") && get_saved_state(copy, &state) &&
            (state.flags & KEYSPACE_IS_ADOPTED) != 0);
}

static enum mirror_result visit_keyspace(struct standby_switch *w, const struct catalog_item *item,
                                         keyspace_step_fn *step)
{
    struct keyspace_pair k;
    enum mirror_result result = target_get_fresh(&w->base.target, item->name, &k.copy);

    if (result == MIRROR_OK) result = target_refresh(&w->base.target, k.copy);
    if (result == MIRROR_OK && k.copy->exists)
        result = target_reload_record(&w->base.target, k.copy);
    if (result != MIRROR_OK || !is_switched(w, k.copy)) return result;
    char *policy = feed_copy_text(item->value);
    k.policy = policy;
    k.is_read_only = manifest_policy_option(policy, "MIRROR").len > 0;
    /* A running process is replacing the keys of a target that was promoted earlier. */
    k.is_promoted = k.copy->exists &&
                    (!k.copy->is_mirror ||
                     (k.copy->record.state == RECORD_PROMOTED &&
                      (w->at_start->has_ended || standby_has_stopped(w->at_start, item->name))));
    w->has_found_promoted |= k.is_promoted;
    result = step(w, &k);
    free(policy);
    if (result == MIRROR_OK) return result;
    return target_set_error(&w->base.target, result, "%s: %s", k.copy->name, w->base.target.error);
}

/* Reads the source's catalog again, and runs `step` on each keyspace until one fails. */
static enum mirror_result visit_keyspaces(struct standby_switch *w, keyspace_step_fn *step)
{
    const struct arg_list *names = &w->p->options->keyspaces;
    const bool may_imply = names->n == 0 || arg_list_contains(names, "default");
    enum mirror_result result = MIRROR_OK;
    struct catalog_item item;
    char name[KEYSPACE_NAME_SIZE];

    owned_reply_free(&w->catalog.reply);
    if (!source_read_entry(&w->base.source, bytes_of_str(w->catalog_name), BYTES_OF("0"),
                           &w->catalog))
        return mirror_switch_fail_in_source(&w->base);
    if (w->start_ms == 0) w->start_ms = w->catalog.commit_ms;
    for (struct cursor in = cursor_of(w->catalog.effects);
         result == MIRROR_OK && catalog_next(&in, CATALOG_KEYSPACE, &item);) {
        copy_to_str(name, sizeof name, item.name);
        if (may_imply || arg_list_contains(names, name)) result = visit_keyspace(w, &item, step);
    }
    return result;
}

/* ---- steps for one keyspace ---- */

/* Checks that the source has no write after the positions at which the target was promoted. That
 * holds if an interrupted switchover has promoted the target, but need not after --promote. */
static enum mirror_result check_promoted(struct standby_switch *w, const struct keyspace_pair *k)
{
    struct keyspace_state state;
    struct saved_stream s;
    struct source_entry e;
    bool is_complete = get_saved_state(k->copy, &state) &&
                       bytes_equal_str(state.catalog_name, w->catalog_name);

    while (is_complete && saved_stream_next(&state.streams, &s)) {
        const bool has_entry = source_read_entry(&w->base.source, s.name, s.position.id, &e);

        is_complete = has_entry && e.effects.len == 0 && row_get_text(e.fields, "next").len == 0;
        const bool is_proven =
            is_complete &&
            row_get_text(e.fields, k->copy->has_leader ? "promised" : "closed").len > 0;
        owned_reply_free(&e.reply);
        if (has_entry ? is_complete && !is_proven : !source_has_refused(&w->base.source))
            return target_set_error(&w->base.target, MIRROR_RETRY, "the source is unavailable");
    }
    if (is_complete) return MIRROR_OK;
    return target_set_error(
        &w->base.target, MIRROR_FAILED,
        "the target has already been promoted, and may lack the source's latest "
        "writes; keep the target's data with --promote, or overwrite that data: "
        "set MIRROR yes there and use --replace");
}

static enum mirror_result inspect_source(struct standby_switch *w, const struct keyspace_pair *k)
{
    const enum mirror_result result = mirror_switch_inspect(&w->base, k->copy->name, k->is_promoted,
                                                            NULL);

    return result == MIRROR_OK && k->is_promoted ? check_promoted(w, k) : result;
}

static enum mirror_result set_behind(struct standby_switch *w)
{
    return w->p->has_ended
               ? target_set_error(&w->base.target, MIRROR_FAILED, "the mirror has stopped")
               : target_set_error(&w->base.target, MIRROR_RETRY, "the target has not caught up");
}

static bool get_cut(const struct standby_switch *w, const struct keyspace_pair *k,
                    struct keyspace_state *out)
{
    return k->copy->record.state == RECORD_AT_CUT && get_saved_state(k->copy, out) &&
           bytes_equal_str(out->catalog_name, w->catalog_name);
}

static enum mirror_result check_recent(struct standby_switch *w, const struct keyspace_pair *k)
{
    const struct bytes name = bytes_of_str(k->copy->name);
    struct keyspace_state state;

    /* A busy mirror of MODE multi or paxos is mostly in a journal, so each success is
     * remembered. */
    if (k->is_promoted || carried_contains(buf_bytes(&w->recent), "", name)) return MIRROR_OK;
    if (!get_cut(w, k, &state) || state.cut_ms < w->start_ms) return set_behind(w);
    carried_set(&w->recent, "", name, true);
    return MIRROR_OK;
}

/* Also makes the keyspace a part of the comparison of keys. */
static enum mirror_result compare_options(struct standby_switch *w, const struct keyspace_pair *k)
{
    if (k->is_promoted) return MIRROR_OK;
    if (!k->copy->exists) return set_behind(w);
    switch_comparison_add(&w->comparison, k->copy->name, k->copy->database);
    const char *option = options_find_visible_difference(k->policy,
                                                         (const char *)k->copy->policy.at);
    if (option == NULL) return MIRROR_OK;
    return target_set_error(&w->base.target, MIRROR_FAILED,
                            "the two sides differ in the option %s; change it on one side, or "
                            "promote with --promote",
                            option);
}

/* Fails if the promotion would delete attached keys (shard/txn/attachment.h). Until the source is
 * frozen, this waits for a resharding of the target, which may join the keys and their locks. */
static enum mirror_result check_no_orphans(struct standby_switch *w, const struct keyspace_pair *k)
{
    struct keyspace_state state;

    if (k->is_promoted || k->copy->n_orphans == 0) return MIRROR_OK;
    const bool may_change = !get_cut(w, k, &state) || state.wanted_shards != 0 ||
                            k->copy->is_resharding;
    return target_set_error(
        &w->base.target, may_change && w->base.driver.freeze_ms == 0 ? MIRROR_RETRY : MIRROR_FAILED,
        "the target would delete %llu attached keys, because their locks are in other shards "
        "there; complete KEYSPACE ALTER %s SHARDS %u on the target, and run this command again",
        (unsigned long long)k->copy->n_orphans, k->copy->name, options_shards(k->policy));
}

static enum mirror_result check_keyspace(struct standby_switch *w, const struct keyspace_pair *k)
{
    const enum mirror_result result = compare_options(w, k);

    return result == MIRROR_OK ? check_no_orphans(w, k) : result;
}

static enum mirror_result freeze_source(struct standby_switch *w, const struct keyspace_pair *k)
{
    return k->is_promoted ? MIRROR_OK
                          : mirror_switch_freeze(&w->base, k->copy->name, k->is_read_only);
}

/* Checks that a stream has no change after `id`. `proof` is a field that only the stream's last
 * entry has. */
static enum mirror_result check_at_end(struct standby_switch *w, struct bytes stream,
                                       struct bytes id, const char *proof)
{
    struct source_entry e;
    const bool has_entry = source_read_entry(&w->base.source, stream, id, &e);
    const bool is_at_end = has_entry && e.effects.len == 0 &&
                           row_get_text(e.fields, proof).len > 0 &&
                           row_get_text(e.fields, "next").len == 0;

    owned_reply_free(&e.reply);
    return is_at_end ? MIRROR_OK : set_behind(w);
}

static enum mirror_result check_no_prepared(struct standby_switch *w, struct bytes stream)
{
    char *name = feed_copy_text(stream);
    const struct resp_value *info = feed_reader_query(&w->base.source,
                                                      COMMAND_WORDS("XINFO", "STREAM", name));

    free(name);
    if (info == NULL)
        return strstr(w->base.source.link.error, "NOPERM") != NULL
                   ? mirror_switch_fail_in_source(&w->base)
                   : set_behind(w);
    if (row_get_integer(info, "prepared") == 0) return MIRROR_OK;
    return target_set_error(&w->base.target, MIRROR_RETRY, "the source has prepared transactions");
}

static enum mirror_result check_complete(struct standby_switch *w, const struct keyspace_pair *k)
{
    struct keyspace_state state;
    struct saved_stream s;

    if (k->is_promoted) return MIRROR_OK;
    /* The keyspace has been created during the switchover. */
    enum mirror_result result = k->is_read_only ? MIRROR_OK : freeze_source(w, k);
    if (result != MIRROR_OK) return result;
    if (!get_cut(w, k, &state)) return set_behind(w);
    result = check_at_end(w, state.catalog_name, state.catalog_id, "promised");
    while (result == MIRROR_OK && saved_stream_next(&state.streams, &s)) {
        if (k->copy->has_leader) result = check_no_prepared(w, s.name);
        if (result == MIRROR_OK)
            result = check_at_end(w, s.name, s.position.id,
                                  k->copy->has_leader ? "promised" : "closed");
    }
    /* The number of orphans was fetched before the record, and so may be older than the cut. */
    if (result == MIRROR_OK && k->copy->has_leader)
        result = target_refresh(&w->base.target, k->copy);
    return result == MIRROR_OK ? check_keyspace(w, k) : result;
}

/* ---- steps for the cluster ---- */

static enum mirror_result set_different(struct standby_switch *w, const char *kind,
                                        struct bytes name)
{
    return target_set_error(&w->base.target, MIRROR_FAILED,
                            "the two sides differ in the %s '%.*s'; make them equal, or promote "
                            "with --promote",
                            kind, BYTES_ARGS(name));
}

static bool has_library(const struct resp_value *list, struct bytes code)
{
    FOR_ELEMENTS (row, list)
        if (bytes_equal(row_get_text(row, "library_code"), code)) return true;
    return false;
}

static enum mirror_result compare_functions(struct standby_switch *w)
{
    struct cursor in = cursor_of(w->catalog.effects);
    struct catalog_item item;

    if (!catalog_next(&in, CATALOG_FUNCTION, &item)) return MIRROR_OK;
    const enum mirror_result result = TARGET_CALL(&w->base.target, -1, "FUNCTION", "LIST",
                                                  "WITHCODE");
    if (result != MIRROR_OK) return result;
    do {
        if (!has_library(w->base.target.reply, item.value))
            return set_different(w, "function library", item.name);
    } while (catalog_next(&in, CATALOG_FUNCTION, &item));
    return MIRROR_OK;
}

/* A mirror of named keyspaces may serve a cluster with other passwords, so only the names count. */
static enum mirror_result compare_users(struct standby_switch *w)
{
    const bool is_all = standby_follows_all(w->p);
    const char *login = w->p->options->from.credentials->user;
    struct catalog_item users;
    struct meta_user user, copy;

    if (!catalog_find(w->catalog.effects, CATALOG_USERS, BYTES_OF(""), &users)) return MIRROR_OK;
    const enum mirror_result result = TARGET_CALL(&w->base.target, -1, "ACL", "DUMP");
    if (result != MIRROR_OK) return result;
    for (struct cursor in = meta_users_cursor(users.value); meta_users_next(&in, &user);) {
        const bool is_needed = is_all || !(bytes_equal(user.name, META_USER_DEFAULT) ||
                                           bytes_equal_str(user.name, login != NULL ? login : ""));
        const bool exists = meta_users_find(w->base.target.reply->text, user.name, &copy);
        if (is_needed && (!exists || (is_all && !bytes_equal(copy.encoded, user.encoded))))
            return set_different(w, "user", user.name);
    }
    return MIRROR_OK;
}

/* A keyspace that only the target has would take keys away from `default`. */
static enum mirror_result compare_keyspaces(struct standby_switch *w)
{
    struct catalog_item item;
    struct target_keyspace *k;
    enum mirror_result result = standby_follows_all(w->p) ? target_get_all(&w->base.target)
                                                          : MIRROR_OK;

    for (uint64_t at = 0; result == MIRROR_OK && standby_follows_all(w->p) &&
                          (k = target_next(&w->base.target, &at)) != NULL;) {
        if (catalog_find(w->catalog.effects, CATALOG_KEYSPACE, bytes_of_str(k->name), &item))
            continue;
        result = target_refresh(&w->base.target, k);
        if (result == MIRROR_OK && k->exists && !target_is_unused_database(k))
            return set_different(w, "keyspace", bytes_of_str(k->name));
    }
    return result;
}

/* Runs `step` on each keyspace, and then compares what belongs to no keyspace. */
static enum mirror_result compare_clusters(struct standby_switch *w, keyspace_step_fn *step)
{
    enum mirror_result result = visit_keyspaces(w, step);

    if (w->at_start->has_ended) return result; /* The target has already been promoted. */
    if (result == MIRROR_OK) result = compare_functions(w);
    if (result == MIRROR_OK) result = compare_users(w);
    return result == MIRROR_OK ? compare_keyspaces(w) : result;
}

/* The source keeps expecting a standby that has followed it. With --replace, the target has only
 * followed during this command. */
static void update_source(struct standby_switch *w)
{
    char name[MIRROR_RECORD_NAME_MAX];
    const char *const unregister[] = {"BACKUP", "UNREGISTER", name};
    const char *const report[] = {"BACKUP", "REPORT", name, "standby", "0", STANDBY_PROMOTED_TEXT};
    const struct mirror_options *o = w->p->options;

    standby_registration_name(w->p, w->base.target.cluster, name);
    (void)feed_reader_query(&w->base.source, o->may_replace ? 3 : 6,
                            o->may_replace ? unregister : report);
    /* Only this process's own checks prove that the target has all the source's writes. */
    if (standby_follows_all(w->p) && !w->has_found_promoted)
        handback_record(&o->from, w->base.target.cluster);
}

static enum mirror_result promote_target(struct standby_switch *w)
{
    struct arg_list names = w->p->options->keyspaces;
    const struct target_keyspace *k;

    for (uint64_t at = 0; names.n > 0 && (k = target_next(&w->base.target, &at)) != NULL;)
        if (is_switched(w, k) && !arg_list_contains(&names, k->name) && names.n < CLI_ARGS_MAX)
            names.items[names.n++] = k->name;
    if (promote_keyspaces(&w->base.target, &names, true) != MIRROR_OK) return MIRROR_FAILED;
    for (uint64_t at = 0; (k = target_next(&w->base.target, &at)) != NULL;)
        if (is_switched(w, k))
            mirror_print(k->name, "switched over; send the clients to the target");
    if (target_identify(&w->base.target) == MIRROR_OK) update_source(w);
    return MIRROR_OK;
}

static enum mirror_result inspect_cluster(struct standby_switch *w)
{
    const struct resp_value *names = feed_reader_query(&w->base.source,
                                                       COMMAND_WORDS("KEYSPACE", "FEED", "*"));

    if (names == NULL || names->n != 1) return mirror_switch_fail_in_source(&w->base);
    snprintf(w->catalog_name, sizeof w->catalog_name, "%.*s:full", BYTES_ARGS(names[1].text));
    return visit_keyspaces(w, inspect_source);
}

/* The comparison prints its own errors. */
static enum mirror_result check_comparison(struct standby_switch *w, bool ok)
{
    return ok ? MIRROR_OK : target_set_error(&w->base.target, MIRROR_FAILED, "%s", "");
}

static enum mirror_result run_step(void *context, enum switch_step step)
{
    struct standby_switch *w = context;
    struct switch_comparison *c = &w->comparison;
    const struct mirror_options *o = w->p->options;
    enum mirror_result result;

    switch ((int)step) {
    case STEP_INSPECT: return inspect_cluster(w);
    case STEP_CATCH_UP: return visit_keyspaces(w, check_recent);
    case STEP_CHECK:
        result = compare_clusters(w, check_keyspace);
        return result == MIRROR_OK ? limits_admit_promotion(&w->base.target, &o->keyspaces)
                                   : result;
    case STEP_COMPARE_ALL:
        return check_comparison(w, switch_comparison_begin(c, o, w->catalog_name));
    case STEP_COMPARE_CHANGES: return check_comparison(w, switch_comparison_continue(c));
    case STEP_FREEZE: return visit_keyspaces(w, freeze_source);
    case STEP_DRAIN: return compare_clusters(w, check_complete);
    case STEP_CONFIRM: switch_comparison_report(c); return MIRROR_OK;
    }
    return promote_target(w);
}

int standby_switch_over(const struct standby *p, const struct standby *at_start)
{
    struct standby_switch w = {
        .base = {.run_step = run_step, .context = &w}, .p = p, .at_start = at_start};
    bool ok = mirror_switch_open(&w.base, p->options);

    w.recent = buf_new(&w.base.target.mem);
    w.comparison = (struct switch_comparison){.driver = &w.base.driver, .mem = &w.base.target.mem};
    ok = ok && switchover_run(&w.base.driver);
    switch_comparison_close(&w.comparison);
    buf_free(&w.recent);
    owned_reply_free(&w.catalog.reply);
    mirror_switch_close(&w.base);
    return ok ? 0 : 1;
}
