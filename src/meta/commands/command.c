/* SPDX-License-Identifier: Apache-2.0 */
/* Evaluates changes to the cluster metadata: creating a cluster, the KEYSPACE commands,
 * and numbered databases. */
#include <stdio.h>

#include "base/hash.h"
#include "meta/commands/keyspace_command.h"
#include "meta/keyspace_shards.h"
#include "meta/meta.h"
#include "meta/option.h"
#include "meta/placement_region.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

enum { KEYSPACES_MAX = 1024, CLUSTER_SHARDS_MAX = 16384 };

void meta_create_cluster(struct meta_change *out, struct cluster_id id, uint32_t feature_level,
                         uint32_t forming_size, const struct meta_server *founder,
                         enum evict_policy evict)
{
    const struct meta_cluster cluster = {
        .id = id,
        .feature_level = feature_level,
        .next_server_id = SERVER_FOUNDER + 1,
        .next_keyspace_id = KEYSPACE_DEFAULT + 1,
        .next_group_id = GROUP_DEFAULT + 1,
        .forming_size = forming_size,
    };
    struct meta_server server = *founder;
    struct meta_keyspace keyspace = {
        .id = KEYSPACE_DEFAULT,
        .state = KEYSPACE_ACTIVE,
        .policy = policy_default(MODE_RAFT),
    };
    struct meta_shard shard = {
        .slot_last = SLOTS - 1,
        .founder = {SERVER_FOUNDER},
        .n_voters = 1,
        .voters = {{SERVER_FOUNDER}},
    };

    check(id.v != 0);
    server.id = (struct server_id){SERVER_FOUNDER};
    server.state = SERVER_ACTIVE;
    meta_text_set(&keyspace.name, BYTES_OF("default"));
    if (feature_level >= META_FEATURE_EVICT) keyspace.policy.evict = evict;

    record_put_cluster(out->effects, &cluster, true);
    record_put_server(out->effects, &server, true);
    shard.group = (struct group_id){META_GROUP};
    record_put_shard(out->effects, &shard, true);
    record_put_keyspace(out->effects, &keyspace, true);
    shard.group = (struct group_id){GROUP_DEFAULT};
    shard.keyspace = KEYSPACE_DEFAULT;
    shard.preferred_leader.v = SERVER_FOUNDER;
    record_put_shard(out->effects, &shard, true);
}

/* ---- KEYSPACE ---- */

#define MODE_UNAVAILABLE(name)                                                                     \
    "BADPOLICY MODE " name " is not available until all servers run a version that supports it; "  \
    "upgrade them, or use MODE raft"

/* Returns an error text if the keyspace options `p` need a feature that not all servers
 * support yet (the cluster's feature level). Otherwise returns NULL. */
static const char *missing_feature_error(const struct meta *m, const struct policy *p)
{
    const enum mode_column mode = policy_column(p);

    if (m->cluster.feature_level < BY_MODE(mode, 0u, META_FEATURE_MULTI, META_FEATURE_PAXOS))
        return BY_MODE(mode, NULL, MODE_UNAVAILABLE("multi"), MODE_UNAVAILABLE("paxos"));
    if (p->mirror && !policy_has_capability(p, CAPABILITY_LEADER) &&
        m->cluster.feature_level < META_FEATURE_FULL_FEED)
        return policy_options[OPTION_MIRROR].feature_error;
    if (policy_has_memory_options(p) && !policy_has_capability(p, CAPABILITY_LEADER) &&
        m->cluster.feature_level < META_FEATURE_MULTI_EVICT)
        return policy_options[OPTION_EVICT].feature_error;
    /* If several options are unavailable, report the one with the lowest level. */
    const struct policy_option *missing = NULL;
    for (enum policy_option_id id = 0; id < OPTION_END; id++) {
        const struct policy_option *o = &policy_options[id];
        if (o->feature_level <= m->cluster.feature_level || !policy_option_is_set(p, id)) continue;
        if (missing == NULL || o->feature_level < missing->feature_level) missing = o;
    }
    return missing != NULL ? missing->feature_error : NULL;
}

/* Returns whether each region in the new options `p` has an active server, and writes an error
 * reply if not. A region that is already in the previous options `old` is not checked, unless it
 * becomes the home region. `old` is NULL for a new keyspace. */
static bool check_regions_have_servers(const struct meta *m, const struct policy *old,
                                       const struct policy *p, struct reply *reply)
{
    for (uint32_t i = 0; i < p->n_regions; i++) {
        const struct bytes name = bytes_of_str(p->regions[i].name);
        const uint32_t row = old == NULL ? 0 : regions_find_row(old, name);
        if (old != NULL && row < old->n_regions && (i > 0 || row == 0)) continue;
        if (placement_count_region_servers(m, name) > 0) continue;
        reply_errorf(reply,
                     "BADPOLICY REGIONS lists the unknown region '%s': no active server "
                     "has this --region; see SERVER LIST",
                     p->regions[i].name);
        return false;
    }
    return true;
}

/* Applies the options in `args` to `p`. On failure, writes an error reply and returns
 * false. */
static bool apply_policy_options(const struct meta *m, struct policy *p, bool create,
                                 const struct bytes *args, uint32_t n_args, struct reply *reply)
{
    struct policy next = *p;
    struct buf error_text = buf_new(m->mem);
    bool ok = policy_parse(&next, create, args, n_args, &error_text);

    const char *missing = ok ? missing_feature_error(m, &next) : NULL;
    if (!ok) reply_errorf(reply, "%.*s", BYTES_ARGS(error_text));
    if (missing != NULL) reply_error(reply, missing);
    ok = ok && missing == NULL && check_regions_have_servers(m, create ? NULL : p, &next, reply);
    buf_free(&error_text);
    if (ok) *p = next;
    return ok;
}

static bool check_new_keyspace_name(const struct meta *m, struct bytes name, struct reply *reply)
{
    if (!m->has_cluster) {
        reply_error(reply, "NOLEADER this server does not belong to a cluster yet");
        return false;
    }
    if (!meta_name_is_valid(name)) {
        reply_error(reply,
                    "ERR a keyspace name must be 1 to 64 of the characters A-Z a-z 0-9 _ . -");
        return false;
    }
    if (meta_reshard_adopting_keyspace(m, name) != NULL)
        return !meta_reject_if_resharding(m, m->planned.id, reply);
    const struct meta_keyspace *old = meta_keyspace_by_name(m, name);
    if (old != NULL) {
        reply_errorf(reply, "ERR keyspace '%.*s' %s", meta_printable_len(name),
                     (const char *)name.at,
                     old->state == KEYSPACE_DROPPING ? "is still being dropped; try again"
                                                     : "already exists");
        return false;
    }
    return true;
}

/* Copies the options of a CREATE or ALTER to `rest`, without those that only describe a resharding:
 * the first ADOPT of a CREATE, and the first SIBLINGS with its value. Returns the number of
 * arguments in `rest`. */
static uint32_t strip_reshard_options(const struct bytes *args, uint32_t n_args, bool create,
                                      struct bytes *rest)
{
    bool takes_adopt = create, takes_siblings = true;
    uint32_t n_rest = 0;

    for (uint32_t i = 3; i < n_args; i++) {
        const bool is_name = n_rest % 2 == 0;
        if (is_name && takes_adopt && bytes_equal_nocase(args[i], "adopt")) {
            takes_adopt = false;
        } else if (is_name && takes_siblings && bytes_equal_nocase(args[i], "siblings")) {
            takes_siblings = false;
            i++;
        } else {
            rest[n_rest++] = args[i];
        }
    }
    return n_rest;
}

/* Returns the index of the option `name` in the command, or n_args. */
static uint32_t find_option(const struct bytes *args, uint32_t n_args, const char *name)
{
    /* Each option except ADOPT is followed by a value. */
    for (uint32_t i = 3; i < n_args; i += bytes_equal_nocase(args[i], "adopt") ? 1 : 2)
        if (bytes_equal_nocase(args[i], name)) return i;
    return n_args;
}

bool keyspace_command_has_option(const struct bytes *args, uint32_t n_args, const char *name)
{
    return find_option(args, n_args, name) < n_args;
}

enum reshard_siblings keyspace_command_siblings(const struct bytes *args, uint32_t n_args)
{
    const uint32_t value = find_option(args, n_args, "siblings") + 1;

    if (value > n_args) return RESHARD_SIBLINGS_REFUSE;
    if (value < n_args && bytes_equal_nocase(args[value], "latest")) return RESHARD_SIBLINGS_LATEST;
    if (value < n_args && bytes_equal_nocase(args[value], "merge")) return RESHARD_SIBLINGS_MERGE;
    return RESHARD_SIBLINGS_END;
}

/* Returns whether `siblings` is valid for keys that get the options `to`, and writes an error reply
 * if not. `from` has the keys' present options, or is NULL if no keys move. */
static bool check_siblings_option(enum reshard_siblings siblings, const struct policy *from,
                                  const struct policy *to, struct reply *reply)
{
    if (siblings == RESHARD_SIBLINGS_REFUSE) return true;
    if (siblings == RESHARD_SIBLINGS_END)
        reply_error(reply, "BADPOLICY SIBLINGS must be latest or merge");
    else if (from == NULL || !policy_has_capability(from, CAPABILITY_MERGES_WRITES) ||
             reshard_keeps_siblings(from, to))
        reply_error(reply, "BADPOLICY SIBLINGS applies only to keys that leave MODE multi");
    else if (siblings == RESHARD_SIBLINGS_MERGE && from->conflict != CONFLICT_MERGE)
        reply_error(reply,
                    "BADPOLICY SIBLINGS merge needs the keyspace's merge function; first set "
                    "CONFLICT merge with a SCRIPT, or use SIBLINGS latest");
    else
        return true;
    return false;
}

/* Applies the options of the CREATE or ALTER `args` to `p`. On failure, writes an error reply and
 * returns false. */
static bool apply_command_options(const struct meta *m, struct policy *p, bool create,
                                  const struct bytes *args, uint32_t n_args, struct reply *reply)
{
    const struct meta_keyspace *fallback = meta_keyspace(m, KEYSPACE_DEFAULT);
    const bool adopts = fallback != NULL && keyspace_command_has_option(args, n_args, "adopt");
    const struct policy before = *p;
    const struct policy *from = !create ? &before : adopts ? &fallback->policy : NULL;
    struct bytes *options = mem_alloc(m->mem, n_args * sizeof *options);
    const uint32_t n_options = strip_reshard_options(args, n_args, create, options);
    const bool is_valid = apply_policy_options(m, p, create, options, n_options, reply);

    mem_free(m->mem, options, n_args * sizeof *options);
    return is_valid &&
           check_siblings_option(keyspace_command_siblings(args, n_args), from, p, reply);
}

/* Gives `p` the REGIONS and SURVIVE of keyspace `default`, so that ADOPT copies no key to
 * another region. If those do not suit the other options, writes an error reply and returns
 * false. */
static bool inherit_default_regions(const struct meta *m, struct policy *p, struct reply *reply)
{
    const struct meta_keyspace *source = meta_keyspace(m, KEYSPACE_DEFAULT);
    struct buf error_text = buf_new(m->mem);

    if (source == NULL || source->policy.n_regions == 0) return true;
    p->n_regions = source->policy.n_regions;
    memcpy(p->regions, source->policy.regions, sizeof p->regions);
    p->survive = source->policy.survive;
    regions_derive_replica_counts(p);
    const bool is_consistent = policy_is_consistent(p, &error_text);
    if (!is_consistent)
        reply_errorf(reply, "%.*s; without REGIONS, ADOPT uses those of keyspace 'default'",
                     BYTES_ARGS(error_text));
    buf_free(&error_text);
    return is_consistent;
}

/* Sets `p` to the options of a KEYSPACE CREATE. On failure, writes an error reply and
 * returns false. */
static bool parse_create_options(const struct meta *m, const struct bytes *args, uint32_t n_args,
                                 struct policy *p, struct reply *reply)
{
    *p = policy_default(MODE_RAFT);
    if (!apply_command_options(m, p, true, args, n_args, reply)) return false;
    return !keyspace_command_has_option(args, n_args, "adopt") ||
           keyspace_command_has_option(args, n_args, "regions") ||
           inherit_default_regions(m, p, reply);
}

bool keyspace_command_parse_policy(const struct meta *m, const struct bytes *args, uint32_t n_args,
                                   struct policy *out)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(m, args[2]);
    struct buf error = buf_new(m->mem);
    struct reply reply = {&error, 2};
    bool is_valid = false;

    if (bytes_equal_nocase(args[1], "create")) {
        is_valid = parse_create_options(m, args, n_args, out, &reply);
    } else if (k != NULL) {
        *out = k->policy;
        is_valid = apply_command_options(m, out, false, args, n_args, &reply);
    }
    buf_free(&error);
    return is_valid;
}

/* Returns the number of shards, including those of keyspaces that are still being
 * created. */
static uint32_t count_shards_with_pending(const struct meta *m)
{
    uint32_t n = m->n_shards;

    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (m->keyspaces[i]->state == KEYSPACE_CREATING) n += m->keyspaces[i]->policy.shards;
    return n;
}

/* Returns whether the cluster's limits allow `keyspaces` more keyspaces and `shards` more
 * shards, and writes an error reply if not. */
static bool check_cluster_limits(const struct meta *m, uint32_t keyspaces, uint32_t shards,
                                 struct reply *reply)
{
    const bool adopts = meta_reshard_adopting_keyspace(m, meta_reshard_adopted_prefix(m)) != NULL;

    if (m->n_keyspaces + adopts + keyspaces <= KEYSPACES_MAX &&
        count_shards_with_pending(m) + shards <= CLUSTER_SHARDS_MAX)
        return true;
    reply_errorf(reply, "FULL a cluster can have at most %d keyspaces and %d shards%s",
                 KEYSPACES_MAX, CLUSTER_SHARDS_MAX,
                 keyspaces == 0 ? "; during a resharding, the old and the new shards count" : "");
    return false;
}

/* Starts the creation of keyspace `k`, whose name and policy are already set. Replies
 * with the new id, or with an error. */
static void begin_keyspace_creation(const struct meta *m, const struct meta_observer *observer,
                                    struct meta_keyspace *k, struct meta_change *out,
                                    struct reply *reply)
{
    struct meta_cluster cluster = m->cluster;

    if (!check_cluster_limits(m, 1, k->policy.shards, reply)) return;
    check(cluster.next_keyspace_id < UINT32_MAX);
    k->id = cluster.next_keyspace_id++;
    k->state = KEYSPACE_CREATING;
    if (k->policy.is_numbered_db) {
        meta_activate_keyspace(m, observer, k, out);
    } else {
        record_put_cluster(out->effects, &cluster, false);
        record_put_keyspace(out->effects, k, true);
    }
    reply_int(reply, k->id);
}

static void handle_keyspace_create(const struct meta *m, const struct meta_observer *observer,
                                   const struct bytes *args, uint32_t n_args,
                                   struct meta_change *out, struct reply *reply)
{
    struct meta_keyspace k = {.id = 0};

    if (!check_new_keyspace_name(m, args[2], reply) ||
        !parse_create_options(m, args, n_args, &k.policy, reply))
        return;
    const struct meta_keyspace *other = m->databases[k.policy.database];
    if (k.policy.is_numbered_db && other != NULL) {
        reply_errorf(reply,
                     "ERR database %u already belongs to keyspace '%s'; use KEYSPACE "
                     "ALTER to change its options",
                     k.policy.database, other->name.at);
        return;
    }
    meta_text_set(&k.name, args[2]);
    if (!keyspace_command_has_option(args, n_args, "adopt"))
        begin_keyspace_creation(m, observer, &k, out, reply);
    else if (check_cluster_limits(m, 1, k.policy.shards, reply))
        meta_reshard_begin(m, observer, RESHARD_ADOPT, &k, keyspace_command_siblings(args, n_args),
                           out, reply);
}

/* Returns the keyspace with this name. If there is none, writes an error reply and
 * returns NULL. */
static const struct meta_keyspace *require_keyspace(const struct meta *m, struct bytes name,
                                                    struct reply *reply)
{
    const struct meta_keyspace *k = meta_keyspace_by_name(m, name);

    if (k == NULL) k = meta_reshard_adopting_keyspace(m, name);
    if (k == NULL)
        reply_errorf(reply, "NOKEYSPACE there is no keyspace '%.*s'; see KEYSPACE LIST",
                     meta_printable_len(name), (const char *)name.at);
    return k;
}

void meta_alter_keyspace(const struct meta *m, const struct meta_observer *observer,
                         const struct meta_keyspace *old, const struct meta_keyspace *updated,
                         struct meta_change *out)
{
    record_put_keyspace(out->effects, updated, false);
    keyspace_shards_reassign(m, observer, old, updated, out);
}

static void handle_keyspace_alter(const struct meta *m, const struct meta_observer *observer,
                                  const struct bytes *args, uint32_t n_args,
                                  struct meta_change *out, struct reply *reply)
{
    const struct meta_keyspace *old = require_keyspace(m, args[2], reply);
    if (old == NULL || meta_reject_if_resharding(m, old->id, reply)) return;

    if (old->state == KEYSPACE_DROPPING) {
        reply_errorf(reply, "ERR keyspace '%.*s' is being dropped", meta_printable_len(args[2]),
                     (const char *)args[2].at);
        return;
    }
    struct meta_keyspace k = *old;
    if (!apply_command_options(m, &k.policy, false, args, n_args, reply)) return;
    if (reshard_is_needed(&old->policy, &k.policy)) {
        if (check_cluster_limits(m, 0, k.policy.shards, reply))
            meta_reshard_begin(m, observer, RESHARD_SHARDS, &k,
                               keyspace_command_siblings(args, n_args), out, reply);
        return;
    }
    if (keyspace_shards_need_reconfig(&old->policy, &k.policy) &&
        meta_has_unstarted_shard(m, k.id)) {
        /* Each initial voter of a new shard creates its replica independently from the
         * metadata, and all must use the same members and quorum rules. These options
         * therefore cannot change until the shard has started. */
        reply_errorf(reply, "ERR keyspace '%.*s' has shards that have not started yet; try again",
                     meta_printable_len(args[2]), (const char *)args[2].at);
        return;
    }
    meta_alter_keyspace(m, observer, old, &k, out);
    reply_int(reply, k.id);
}

static void handle_keyspace_drop(const struct meta *m, struct bytes name, struct meta_change *out,
                                 struct reply *reply)
{
    const struct meta_keyspace *k = require_keyspace(m, name, reply);

    if (k == NULL) return;
    if (k->id == KEYSPACE_DEFAULT) {
        reply_error(reply, "ERR keyspace 'default' can't be dropped");
        return;
    }
    if (meta_reject_if_resharding(m, k->id, reply)) return;

    /* Until the creation completes, keys with the new keyspace's prefix belong to
     * keyspace `default`. A DROP would appear to delete those keys but would leave
     * them. */
    if (k->state == KEYSPACE_CREATING) {
        reply_errorf(reply, "ERR keyspace '%s' is still being created; try again", k->name.at);
        return;
    }

    struct meta_keyspace dropped = *k;
    dropped.state = KEYSPACE_DROPPING;
    record_put_keyspace(out->effects, &dropped, false);
    reply_int(reply, k->id);
}

static void handle_keyspace_cancel(const struct meta *m, struct bytes name, struct meta_change *out,
                                   struct reply *reply)
{
    const struct meta_keyspace *k = require_keyspace(m, name, reply);

    if (k == NULL) return;

    if (m->reshard.phase == RESHARD_IDLE || m->reshard.keyspace != k->id) {
        reply_errorf(reply, "ERR keyspace '%s' is not being resharded", k->name.at);
    } else if (m->reshard.phase == RESHARD_CLEANING) {
        reply_errorf(reply,
                     "ERR the resharding of keyspace '%s' can't be cancelled, because the "
                     "new shards already serve its keys",
                     k->name.at);
    } else {
        meta_reshard_cancel(m, RESHARD_FAILURE_CANCELLED, out);
        reply_int(reply, k->id);
    }
}

static void handle_keyspace_list(const struct meta *m, struct reply *reply)
{
    reply_array(reply, m->n_keyspaces);
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        reply_bulk(reply, meta_text_bytes(&m->keyspaces[i]->name));
}

static const char *const keyspace_state_names[KEYSPACE_STATE_END] = {
    [KEYSPACE_CREATING] = "creating",
    [KEYSPACE_ACTIVE] = "active",
    [KEYSPACE_REFUSED] = "refused",
    [KEYSPACE_DROPPING] = "dropping",
    [KEYSPACE_STAGING] = "staging"};

/* Appends the field of KEYSPACE INFO for one option, if the option is shown. */
static void reply_option(const struct meta *m, struct reply *reply, const struct policy *p,
                         enum policy_option_id id)
{
    if (!policy_option_is_shown(p, id)) return;

    const char *name = policy_options[id].info_name, *keyword = policy_option_keyword(p, id);
    if (keyword != NULL) {
        reply_map_field_str(reply, name, keyword);
    } else if (id == OPTION_ACK) {
        char ack[8];
        snprintf(ack, sizeof ack, "%u", p->ack);
        reply_map_field_str(reply, name, ack);
    } else if (id == OPTION_REGIONS) {
        struct buf text = buf_new(m->mem);
        regions_print(&text, p);
        reply_map_field_bytes(reply, name, buf_bytes(&text));
        buf_free(&text);
    } else if (id == OPTION_SCRIPT) {
        reply_map_field_bytes(reply, name, p->script);
    } else {
        reply_map_field_uint(reply, name, policy_option_get(p, id));
    }
}

static void handle_keyspace_info(const struct meta *m, struct bytes name, struct reply *reply)
{
    const struct meta_keyspace *k = require_keyspace(m, name, reply);

    if (k == NULL) return;

    const struct policy *p = &k->policy;
    const uint8_t database = meta_keyspace_database(m, k);
    const bool shows_database = p->is_numbered_db || (k->id == KEYSPACE_DEFAULT && database != 0);
    /* The reply also has the fields name, state and unsettled. */
    uint64_t n_pairs = shows_database ? 4 : 3;
    for (enum policy_option_id id = 0; id < OPTION_END; id++)
        n_pairs += id != OPTION_DATABASE && policy_option_is_shown(p, id);

    reply_map(reply, n_pairs);
    reply_map_field_bytes(reply, "name", meta_text_bytes(&k->name));
    reply_option(m, reply, p, OPTION_MODE);
    reply_map_field_str(reply, "state", keyspace_state_names[k->state]);
    if (shows_database) reply_map_field_uint(reply, "database", database);
    /* The reply has the order of the table, except for DATABASE and SCRIPT. */
    for (enum policy_option_id id = OPTION_MODE + 1; id < OPTION_END; id++) {
        if (id != OPTION_DATABASE && id != OPTION_SCRIPT) reply_option(m, reply, p, id);
        if (id == OPTION_SHARDS)
            reply_map_field_uint(reply, "unsettled", meta_count_unsettled_shards(m, k->id));
        if (id == OPTION_STRICT) reply_option(m, reply, p, OPTION_SCRIPT);
    }
}

void meta_eval_keyspace_command(const struct meta *m, const struct meta_observer *observer,
                                const struct bytes *args, uint32_t n_args, struct meta_change *out,
                                struct reply *reply)
{
    enum { CREATE, ALTER, DROP, CANCEL, LIST, INFO, UNKNOWN } sub = CREATE;
    static const char *const names[] = {"create", "alter", "drop", "cancel", "list", "info"};

    while (n_args >= 2 && sub < UNKNOWN && !bytes_equal_nocase(args[1], names[sub]))
        sub++;
    if (n_args < 2)
        reply_error(reply, "ERR wrong number of arguments for 'keyspace' command");
    else if (sub == UNKNOWN)
        reply_errorf(reply,
                     "ERR unknown subcommand '%.*s' of KEYSPACE; use CREATE, ALTER, DROP, "
                     "CANCEL, LIST or INFO",
                     meta_printable_len(args[1]), (const char *)args[1].at);
    else if (sub <= ALTER ? n_args < 3 : n_args != (sub == LIST ? 2u : 3u))
        reply_errorf(reply, "ERR wrong number of arguments for 'keyspace|%s' command", names[sub]);
    else if (sub == CREATE)
        handle_keyspace_create(m, observer, args, n_args, out, reply);
    else if (sub == ALTER)
        handle_keyspace_alter(m, observer, args, n_args, out, reply);
    else if (sub == DROP)
        handle_keyspace_drop(m, args[2], out, reply);
    else if (sub == CANCEL)
        handle_keyspace_cancel(m, args[2], out, reply);
    else if (sub == LIST)
        handle_keyspace_list(m, reply);
    else
        handle_keyspace_info(m, args[2], reply);
}

/* ---- databases ---- */

static bool check_database_number(const struct meta *m, uint32_t database, struct reply *reply)
{
    if (m->cluster.feature_level >= META_FEATURE_DATABASES && database < N_DATABASES) return true;
    reply_error(reply, error_by_code(ERROR_DB_INDEX)->text);
    return false;
}

void meta_create_database(const struct meta *m, const struct meta_observer *observer,
                          uint32_t database, struct meta_change *out, struct reply *reply)
{
    char name[META_NAME_MAX];

    if (!check_database_number(m, database, reply)) return;
    if (m->databases[database] != NULL) {
        reply_int(reply, m->databases[database]->id);
        return;
    }
    struct meta_keyspace k = {.policy = meta_keyspace(m, KEYSPACE_DEFAULT)->policy};
    if (!placement_has_home_server(m, &k.policy)) {
        reply_errorf(reply,
                     "ERR database %u can't be created: it gets the REGIONS of keyspace "
                     "'default', whose home region '%s' has no active server",
                     database, k.policy.regions[0].name);
        return;
    }
    /* Use one shard, so that scripts and BLMOVE work in this database without hash tags. */
    k.policy.shards = 1;
    k.policy.is_numbered_db = true;
    k.policy.database = (uint8_t)database;
    snprintf(name, sizeof name, "db%u", database);
    for (uint32_t n = 2; meta_keyspace_by_name(m, bytes_of_str(name)) != NULL; n++)
        snprintf(name, sizeof name, "db%u.%u", database, n);
    meta_text_set(&k.name, bytes_of_str(name));
    begin_keyspace_creation(m, observer, &k, out, reply);
}

/* Returns whether SWAPDB may swap `database`, and writes an error reply if not. A
 * database with a MODE multi keyspace cannot be swapped, because a partitioned replica
 * would not learn of the swap and would keep accepting writes under the old database
 * number. */
static bool check_database_swappable(const struct meta *m, uint32_t database, struct reply *reply)
{
    for (uint32_t i = 0; i < m->n_keyspaces + meta_reshard_is_copying(m); i++) {
        const struct meta_keyspace *k = i < m->n_keyspaces ? m->keyspaces[i] : &m->planned;
        if (!policy_has_capability(&k->policy, CAPABILITY_MERGES_WRITES) ||
            meta_keyspace_database(m, k) != database)
            continue;
        reply_errorf(reply,
                     "MODE database %u can't be swapped: it contains keyspace '%s', "
                     "which is MODE multi",
                     database, k->name.at);
        return false;
    }
    return check_database_number(m, database, reply);
}

void meta_swap_databases(const struct meta *m, const uint32_t databases[2], struct bytes first,
                         struct meta_change *out, struct reply *reply)
{
    const bool is_mirror_swap = first.len > 0;

    if (!check_database_swappable(m, databases[0], reply) ||
        !check_database_swappable(m, databases[1], reply))
        return;
    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        const uint8_t database = meta_keyspace_database(m, m->keyspaces[i]);
        if (database != databases[0] && database != databases[1]) continue;
        if (m->keyspaces[i]->policy.mirror == is_mirror_swap) continue;
        reply_error(reply, error_by_code(is_mirror_swap ? ERROR_NOT_MIRROR : ERROR_MIRROR)->text);
        return;
    }
    const bool is_done = is_mirror_swap &&
                         meta_keyspace_by_name(m, first) != m->databases[databases[0]];
    for (uint32_t i = 0; i < 2 && !is_done; i++) {
        if (m->databases[databases[i]] == NULL) continue;
        struct meta_keyspace k = *m->databases[databases[i]];
        k.policy.database = (uint8_t)databases[1 - i];
        record_put_keyspace(out->effects, &k, false);
    }
    reply_int(reply, KEYSPACE_DEFAULT);
}
