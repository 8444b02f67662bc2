/* SPDX-License-Identifier: Apache-2.0 */
/* Plans the changes that repeat the source's catalog on the target. See session.h. */
#include "libclient/job_mode.h"
#include "libclient/report.h"
#include "meta/users.h"
#include "mirror/feed/parse.h"
#include "mirror/standby/handback.h"
#include "mirror/standby/limits.h"
#include "mirror/standby/session.h"
#include "mirror/standby/suspension.h"
#include "mirror/target/options.h"

#define CARRIED_USER "user/"

/* ---- keyspaces ---- */

/* The operator has chosen the target's number of shards if it differs from the source's old one. */
static void follow_shards(struct session *s, struct followed_keyspace *k, const char *old)
{
    const char *policy = (const char *)k->policy.at;
    struct target_keyspace *copy;

    if (options_shards(old) == options_shards(policy) || !options_have_leader(policy)) return;
    const enum mirror_result result = target_get_fresh(&s->target, bytes_of_str(k->name), &copy);

    if (result != MIRROR_OK)
        (void)session_fail(s, NULL, result, "%s", s->target.error);
    else if (k->wanted_shards != 0 || k->gets_source_shards ||
             copy->n_shards == options_shards(old))
        k->wanted_shards = options_shards(policy);
}

void catalog_plan_alter(struct session *s, struct followed_keyspace *k, const char *old)
{
    const char *policy = (const char *)k->policy.at;
    struct buf payload = buf_new(&s->mem);

    if (!options_differ(old, policy)) return;
    k->is_dirty = true;
    follow_shards(s, k, old);
    options_put_alter_args(&payload, old, policy, old);
    const bool has_change = payload.len > 0 || options_database(old) != options_database(policy);
    payload.len = 0;
    buf_put_blob(&payload, bytes_of_str(old));
    buf_put(&payload, policy, strlen(policy));
    if (has_change)
        plan_add(&s->journal.plan, &(struct operation){.kind = OP_ALTER,
                                                       .keyspace = bytes_of_str(k->name),
                                                       .payload = buf_bytes(&payload)});
    buf_free(&payload);
}

/* DROP and ADOPT change which keys belong to `default`. A snapshot of `default` from after such a
 * change does not fit the streams from before it. */
static void check_default_precedes(struct session *s, const char *keyspace, int64_t time_ms)
{
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next) {
        if (!bytes_equal_str(CUT_STREAM_OF(l)->keyspace, "default") ||
            cut_stream_position(CUT_STREAM_OF(l)).floor_ms <= time_ms ||
            !session_find_keyspace(s, BYTES_OF("default"))->is_copying)
            continue;
        s->standby->needs_snapshots = true;
        (void)session_fail(s, NULL, MIRROR_RETRY,
                           "keyspace %s has been created or dropped during a snapshot", keyspace);
    }
}

static void plan_drop(struct session *s, struct followed_keyspace *k, int64_t time_ms)
{
    struct followed_keyspace *home = session_find_keyspace(s, BYTES_OF("default"));
    const struct bytes name = bytes_of_str(k->name);

    /* Only `default` needs the DROP, because it gets the keys with that prefix. */
    if (standby_is_suspended(s->standby, BYTES_OF("default"))) {
        suspension_add_dependent(s, k);
        return;
    }
    if (home == NULL) {
        (void)session_fail(s, k->name, MIRROR_FAILED,
                           "source: NOKEYSPACE the keyspace has been dropped; the target is "
                           "unchanged; --replace replaces its data");
        return;
    }
    check_default_precedes(s, k->name, time_ms);
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        if (bytes_equal(CUT_STREAM_OF(l)->keyspace, name) &&
            cut_stream_exists(&s->queue, CUT_STREAM_OF(l)))
            FOLLOWED_STREAM_OF(l)->is_discarded = true;
    plan_add(&s->journal.plan, &(struct operation){.kind = OP_DROP, .keyspace = name});
    carried_set(&s->carried, CATALOG_KEYSPACE, name, false);
    home->is_dirty = true;
    session_remove_keyspace(s, k);
}

static bool has_stream(const struct session *s, struct bytes keyspace)
{
    for (struct dlist_link *l = s->queue.streams.first; l != NULL; l = l->next)
        if (bytes_equal(CUT_STREAM_OF(l)->keyspace, keyspace) &&
            cut_stream_exists(&s->queue, CUT_STREAM_OF(l)) && !FOLLOWED_STREAM_OF(l)->is_discarded)
            return true;
    return false;
}

static void plan_create(struct session *s, const struct catalog_item *item,
                        const struct released_entry *e)
{
    struct followed_keyspace *k = session_add_keyspace(s, item->name, item->value, e->id);

    if (limits_admit_keyspace(s, item->name, (const char *)k->policy.at, KEYSPACE_CREATED) !=
        MIRROR_OK)
        return;
    k->gets_source_shards = true;
    k->is_adopted = bytes_equal(e->adopted, item->name);
    if (k->is_adopted) check_default_precedes(s, k->name, e->commit_ms);
    struct operation create = {.kind = OP_CREATE,
                               .flags = k->is_adopted ? OP_ADOPTS : 0,
                               .keyspace = item->name,
                               .payload = item->value};
    /* A mirror cannot adopt keys in MODE multi or paxos. A temporary keyspace takes them out of
     * `default`, and the new streams' snapshots bring them again. */
    if (k->is_adopted && !options_have_leader((const char *)k->policy.at)) {
        plan_add(&s->journal.plan, &(struct operation){OP_CREATE, OP_ADOPTS, item->name,
                                                       .payload = BYTES_OF("MODE raft")});
        plan_add(&s->journal.plan,
                 &(struct operation){OP_DROP, OP_REPLACES, .keyspace = item->name});
        create.flags = OP_REPLACES;
    }
    plan_add(&s->journal.plan, &create);
    carried_set(&s->carried, CATALOG_KEYSPACE, item->name, true);
    k->is_dirty = session_find_keyspace(s, BYTES_OF("default"))->is_dirty = true;
}

static void plan_keyspace_change(struct session *s, const struct catalog_item *item,
                                 const struct released_entry *e)
{
    struct followed_keyspace *k = session_find_keyspace(s, item->name);
    const struct followed_keyspace *home = session_find_keyspace(s, BYTES_OF("default"));

    if (k == NULL) {
        if (item->is_deleted && home != NULL && standby_is_suspended(s->standby, item->name))
            suspension_add_dependent(s, home);
        if (!item->is_deleted && has_stream(s, item->name)) plan_create(s, item, e);
    } else if (feed_id_compare(e->id, buf_bytes(&k->catalog_id)) <= 0) {
        /* After this DROP, `default` had keys that the new snapshot's keyspace now owns. */
        if (item->is_deleted && standby_is_resharded(s->standby, k->name))
            (void)session_restart_comparing_all(s, k->name);
    } else if (item->is_deleted) {
        plan_drop(s, k, e->commit_ms);
    } else {
        struct buf old = k->policy;
        k->policy = buf_new(&s->mem);
        followed_keyspace_set_policy(k, item->value);
        if (!options_stay_in_regions((const char *)old.at, (const char *)k->policy.at))
            (void)limits_admit_keyspace(s, item->name, (const char *)k->policy.at,
                                        KEYSPACE_ALTERED);
        if (options_are_compatible((const char *)old.at, (const char *)k->policy.at))
            catalog_plan_alter(s, k, (const char *)old.at);
        else
            session_restart_with_snapshots(s, k->name);
        buf_free(&old);
    }
}

/* ---- functions ---- */

static void plan_function(struct session *s, const struct catalog_item *item)
{
    if (item->is_deleted)
        plan_add_command(&s->journal.plan,
                         WORDS(BYTES_OF("FUNCTION"), BYTES_OF("DELETE"), item->name));
    else
        plan_add_command(&s->journal.plan, WORDS(BYTES_OF("FUNCTION"), BYTES_OF("LOAD"),
                                                 BYTES_OF("REPLACE"), item->value));
    carried_set(&s->carried, CATALOG_FUNCTION, item->name, !item->is_deleted);
}

/* Deletes first, because a function may have moved to another library. */
static void plan_functions(struct session *s, struct bytes effects)
{
    struct catalog_item item;

    for (int pass = 0; pass < 2; pass++)
        for (struct cursor in = cursor_of(effects); catalog_next(&in, CATALOG_FUNCTION, &item);)
            if (item.is_deleted == (pass == 0)) plan_function(s, &item);
}

/* Reads the next name of the given kind from a list of carried objects. */
static bool next_carried(struct cursor *in, const char *kind, struct bytes *name)
{
    while (get_blob(in, name))
        if (bytes_skip_prefix(name, kind)) return true;
    return false;
}

static struct buf copy_carried(struct session *s)
{
    struct buf copy = buf_new(&s->mem);

    buf_put(&copy, s->carried.at, s->carried.len);
    return copy;
}

/* ---- users ---- */

/* Returns the user as which this process logs in to the target, or an empty name for a job. */
static struct bytes standby_target_user(const struct mirror_options *options)
{
    const struct cli_credentials *login = options->to.credentials;

    if (job_mode_is_enabled()) return BYTES_OF(""); /* The admin socket needs no user. */
    return login != NULL && login->user != NULL ? bytes_of_str(login->user) : META_USER_DEFAULT;
}

static void warn_if_login_differs(struct session *s, const struct meta_user *user)
{
    struct meta_user own;

    if (TARGET_CALL(&s->target, -1, "ACL", "DUMP") == MIRROR_OK &&
        meta_users_find(s->target.reply->text, user->name, &own) &&
        bytes_equal(own.encoded, user->encoded))
        return;
    print_warning("the user '%.*s' differs from the source's and is not mirrored, because "
                  "this process logs in to the target with it; use a separate --to-user",
                  BYTES_ARGS(user->name));
}

static void plan_user_deletions(struct session *s, struct bytes users)
{
    struct buf old = copy_carried(s);
    struct bytes name;

    for (struct cursor in = cursor_of(buf_bytes(&old)); next_carried(&in, CARRIED_USER, &name);) {
        if (meta_users_find(users, name, &(struct meta_user){0})) continue;
        carried_set(&s->carried, CARRIED_USER, name, false);
        if (!bytes_equal(name, standby_target_user(s->standby->options)) &&
            !bytes_equal(name, META_USER_DEFAULT))
            plan_add_command(&s->journal.plan, WORDS(BYTES_OF("ACL"), BYTES_OF("DELUSER"), name));
    }
    buf_free(&old);
}

/* The operator may expect --replace to delete the users that only the target has. */
static void warn_of_own_users(struct session *s, struct bytes users)
{
    struct meta_user user, same;

    if (TARGET_CALL(&s->target, -1, "ACL", "DUMP") != MIRROR_OK) return;
    for (struct cursor in = meta_users_cursor(s->target.reply->text); meta_users_next(&in, &user);)
        if (!meta_users_find(users, user.name, &same) &&
            !carried_contains(buf_bytes(&s->carried), CARRIED_USER, user.name) &&
            !bytes_equal(user.name, standby_target_user(s->standby->options)) &&
            !bytes_equal(user.name, META_USER_DEFAULT))
            print_warning("the target keeps its user '%.*s', which the source does not have",
                          BYTES_ARGS(user.name));
}

/* Never changes the user as which this process logs in, because that could lock the process out. */
static void plan_users(struct session *s, struct bytes users)
{
    struct cursor in = meta_users_cursor(users);
    struct buf dump = buf_new(&s->mem);
    struct meta_user user;

    plan_user_deletions(s, users);
    if (users.len == 0) return;
    buf_put(&dump, users.at, users.len - cursor_remaining(&in));
    for (const uint8_t *at = in.at; meta_users_next(&in, &user); at = in.at) {
        if (bytes_equal(user.name, standby_target_user(s->standby->options))) {
            warn_if_login_differs(s, &user);
            continue;
        }
        buf_put(&dump, at, (size_t)(in.at - at));
        carried_set(&s->carried, CARRIED_USER, user.name, true);
    }
    plan_add_command(&s->journal.plan, WORDS(BYTES_OF("ACL"), BYTES_OF("RESTORE"), buf_bytes(&dump),
                                             BYTES_OF("REPLACE")));
    buf_free(&dump);
}

/* ---- entries ---- */

void catalog_plan_functions_and_users(struct session *s, struct bytes effects)
{
    if (s->standby->is_replacing) handback_inherit_objects(s);
    struct buf old = copy_carried(s);
    struct catalog_item item;
    struct bytes name;

    for (struct cursor in = cursor_of(buf_bytes(&old)); next_carried(&in, CATALOG_FUNCTION, &name);)
        if (!catalog_find(effects, CATALOG_FUNCTION, name, &item))
            plan_function(s, &(struct catalog_item){.name = name, .is_deleted = true});
    buf_free(&old);
    plan_functions(s, effects);
    if (!catalog_find(effects, CATALOG_USERS, BYTES_OF(""), &item)) item.value = BYTES_OF("");
    if (s->standby->options->may_replace && item.value.len > 0) warn_of_own_users(s, item.value);
    plan_users(s, item.value);
    session_find_keyspace(s, BYTES_OF("default"))->is_dirty = true;
}

void catalog_plan_entry(struct session *s, const struct released_entry *e)
{
    struct followed_keyspace *home = session_find_keyspace(s, BYTES_OF("default"));
    struct catalog_item item;

    for (struct cursor in = cursor_of(e->effects); catalog_next(&in, CATALOG_KEYSPACE, &item);)
        plan_keyspace_change(s, &item, e);
    if (!standby_follows_all(s->standby) || home == NULL ||
        feed_id_compare(e->id, buf_bytes(&home->catalog_id)) <= 0)
        return;
    plan_functions(s, e->effects);
    if (catalog_find(e->effects, CATALOG_USERS, BYTES_OF(""), &item))
        plan_users(s, item.is_deleted ? BYTES_OF("") : item.value);
    home->is_dirty = true;
}
