/* SPDX-License-Identifier: Apache-2.0 */
/* The rules for the warnings of administrative commands. See warnings.h. */
#include "meta/commands/warnings.h"

#include "meta/capability.h"
#include "meta/commands/keyspace_command.h"
#include "meta/option.h"
#include "meta/placement.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"

struct command_line {
    const struct bytes *args;
    uint32_t n_args;
};

static bool has_option(struct command_line line, const char *name)
{
    return keyspace_command_has_option(line.args, line.n_args, name);
}

static const char *plural(uint64_t n)
{
    return n == 1 ? "" : "s";
}

/* Returns whether the command's new keyspace options also apply to keys that already exist. */
static bool affects_existing_keys(const struct keyspace_transition *t)
{
    return t->kind == TRANSITION_ADOPT || t->kind == TRANSITION_ALTER;
}

/* ---- regions ---- */

static void warn_about_regions(const struct meta *m, const struct keyspace_transition *t,
                               struct command_line line, struct buf *out)
{
    const char *name = t->name.at;
    const bool inherits = t->kind == TRANSITION_ADOPT && t->before.n_regions > 0 &&
                          !has_option(line, "regions");

    if (inherits && m->cluster.feature_level < META_FEATURE_WARNINGS)
        buf_putf(out,
                 "until all servers are upgraded, ADOPT can copy the keys of keyspace %s "
                 "to any region; add REGIONS\n",
                 name);
    else if (inherits && (has_option(line, "replicas") || has_option(line, "learners")))
        buf_putf(out,
                 "keyspace %s gets the REGIONS of keyspace default, so REPLICAS and "
                 "LEARNERS are ignored; give the numbers with REGIONS\n",
                 name);
    if (!regions_are_widened(&t->before, &t->after)) return;
    if (t->kind == TRANSITION_CREATE && has_option(line, "regions")) return;
    if (affects_existing_keys(t))
        buf_putf(out, "the keys of keyspace %s can be copied to regions outside ", name);
    else if (t->kind == TRANSITION_DROP)
        buf_putf(out,
                 "after keyspace %s is dropped, new keys that it would have held can be "
                 "stored in regions outside ",
                 name);
    else
        buf_putf(out,
                 "keyspace %s has no REGIONS, so unlike keyspace default it can store "
                 "keys in regions outside ",
                 name);
    regions_print(out, &t->before);
    buf_put_u8(out, '\n');
}

void warnings_for_swapdb(const struct meta *m, const uint32_t databases[2], struct buf *out)
{
    const struct meta_keyspace *k[2];

    /* A database without a keyspace gets one with the options of `default`. */
    for (uint32_t i = 0; i < 2; i++) {
        k[i] = m->databases[databases[i]];
        if (k[i] == NULL) k[i] = meta_keyspace(m, KEYSPACE_DEFAULT);
        if (k[i] == NULL) return;
    }
    for (uint32_t i = 0; i < 2; i++) {
        if (!regions_are_widened(&k[i]->policy, &k[1 - i]->policy)) continue;
        buf_putf(out, "after SWAPDB, new keys of database %u can be stored in regions outside ",
                 databases[i]);
        regions_print(out, &k[i]->policy);
        buf_put_u8(out, '\n');
    }
}

/* ---- options that the command does not name ---- */

static bool can_lose_writes(const struct policy *p)
{
    return policy_replies_before_commit(p) && p->ack == ACK_ASYNC;
}

/* Warns of default values that give the existing keys weaker guarantees. */
static void warn_about_weaker_defaults(const struct keyspace_transition *t,
                                       struct command_line line, struct buf *out)
{
    const struct policy *before = &t->before, *after = &t->after;
    const char *name = t->name.at;

    if (can_lose_writes(after) && !can_lose_writes(before) && !has_option(line, "ack"))
        buf_putf(out,
                 "keyspace %s gets ACK async by default, so a failover can lose "
                 "acknowledged writes; add ACK to choose\n",
                 name);
    if (policy_has_capability(after, CAPABILITY_MERGES_WRITES) &&
        !policy_has_capability(before, CAPABILITY_MERGES_WRITES))
        buf_putf(out,
                 "in MODE multi, keyspace %s acknowledges a write on one server, so reads can be "
                 "stale and concurrent writes are merged by CONFLICT %s\n"
                 "in MODE multi, INCR can return the same number on two servers, so a job queue "
                 "that takes its ids from INCR, such as BullMQ, loses jobs in keyspace %s\n",
                 name, policy_conflict_name(after->conflict), name);
    else if (!policy_has_capability(after, CAPABILITY_MERGES_WRITES) && after->read == READ_ANY &&
             !has_option(line, "read") &&
             (before->read != READ_ANY ||
              (before->maxlag_ms > 0 && after->maxlag_ms == 0 && !has_option(line, "maxlag"))))
        buf_putf(out,
                 "keyspace %s gets READ any by default, so reads can be stale; add READ "
                 "to choose\n",
                 name);
    if (t->kind == TRANSITION_ALTER && before->maxmemory_bytes > 0 && after->maxmemory_bytes == 0 &&
        after->evict != EVICT_NONE && !has_option(line, "evict"))
        buf_putf(out,
                 "keyspace %s keeps EVICT %s, so without MAXMEMORY it evicts keys at its "
                 "share of --memory; add EVICT none for no limit\n",
                 name, policy_evict_name(after->evict));
    if (t->kind != TRANSITION_ADOPT) return;
    if (after->replicas < before->replicas && !has_option(line, "replicas") &&
        !has_option(line, "regions"))
        buf_putf(out,
                 "keyspace %s gets REPLICAS %u by default, but keyspace default has %u; "
                 "add REPLICAS to choose\n",
                 name, after->replicas, before->replicas);
    if (policy_has_memory_options(before) && !has_option(line, "maxmemory") &&
        !has_option(line, "evict"))
        buf_putf(out,
                 "keyspace %s does not get the MAXMEMORY and EVICT of keyspace default, so "
                 "its size is unlimited; add these options to choose\n",
                 name);
}

/* Names the options that a change from or to MODE multi or paxos resets, if they had a value other
 * than the old mode's default. */
static void warn_about_dropped_options(const struct keyspace_transition *t,
                                       struct command_line line, struct buf *out)
{
    const struct policy defaults = policy_default(t->before.mode);

    if (t->kind != TRANSITION_ALTER || policy_column(&t->before) == policy_column(&t->after))
        return;
    for (enum policy_option_id o = OPTION_MODE + 1; o < OPTION_END; o++) {
        const struct policy_option *option = &policy_options[o];
        const bool is_allowed = (option->modes & 1u << t->after.mode) != 0;
        const uint64_t value = policy_option_get(&t->before, o);
        if (option->flags & OPTION_KEPT_ACROSS_MODES || has_option(line, option->name) ||
            value == policy_option_get(&defaults, o) ||
            (is_allowed && value == policy_option_get(&t->after, o)))
            continue;
        buf_putf(out, "keyspace %s loses its setting of %s, ", t->name.at, option->name);
        if (is_allowed)
            buf_putf(out, "which a change of MODE resets; add %s to keep it\n", option->name);
        else
            buf_putf(out, "because MODE %s has no such option\n", policy_mode_name(t->after.mode));
    }
}

/* ---- the followers that ACK needs ---- */

/* Returns how many followers could acknowledge a write if the server `without` held no
 * replicas. Followers are the other voters, or the learners if there is a single voter. */
static uint32_t count_possible_followers(const struct meta *m, const struct policy *p,
                                         struct server_id without)
{
    uint32_t in_row[POLICY_REGIONS_MAX] = {0}, members = 0, may_vote = 0;

    for (uint32_t i = 0; i < m->n_servers; i++) {
        const struct meta_server *s = m->servers[i];
        const uint32_t row = regions_find_row(p, meta_text_bytes(&s->region));
        if (s->id.v == without.v || s->state != SERVER_ACTIVE) continue;
        if (p->n_regions > 0 && (row == p->n_regions || in_row[row]++ >= p->regions[row].count))
            continue;
        members++;
        may_vote += p->n_regions == 0 || regions_row_can_vote(p, row);
    }
    const uint32_t voters = placement_voter_count(
        may_vote, p->failover == FAILOVER_MANUAL ? 1 : p->replicas, false);
    return voters > 1 ? voters - 1 : members > 0 ? members - 1 : 0;
}

static bool has_too_few_followers(const struct meta *m, const struct policy *p,
                                  struct server_id without)
{
    return policy_replies_before_commit(p) && p->ack != ACK_ALL &&
           p->ack > count_possible_followers(m, p, without);
}

static void warn_about_unwritable(const char *name, const struct policy *p, struct buf *out)
{
    buf_putf(out,
             "keyspace %s will refuse all writes, because too few servers are left for ACK "
             "%u; add a server, or lower ACK\n",
             name, p->ack);
}

static void warn_about_leaving_server(const struct meta *m, struct bytes server, struct buf *out)
{
    const struct meta_server *leaving = meta_server_by_name(m, server);

    for (uint32_t i = 0; leaving != NULL && i < m->n_keyspaces; i++) {
        const struct meta_keyspace *k = m->keyspaces[i];
        if (!has_too_few_followers(m, &k->policy, leaving->id)) continue;
        /* Skip a keyspace that already has too few followers, unless the server is already
         * draining. A draining server may still hold the keyspace's last follower. */
        if (leaving->state == SERVER_ACTIVE &&
            has_too_few_followers(m, &k->policy, (struct server_id){0}))
            continue;
        warn_about_unwritable(k->name.at, &k->policy, out);
    }
}

/* ---- keys, locks and requests ---- */

static bool disables_locks(const struct keyspace_transition *t)
{
    return policy_supports_locks(&t->before) && t->kind != TRANSITION_CREATE &&
           (t->kind == TRANSITION_DROP || !policy_supports_locks(&t->after));
}

/* Returns whether the command puts existing keys under a new or lower MAXMEMORY limit without
 * moving them. admission.h has the rules for keys that move. */
static bool lowers_maxmemory(const struct keyspace_transition *t)
{
    const struct policy *before = &t->before, *after = &t->after;

    if (t->kind != TRANSITION_ALTER || reshard_is_needed(before, after)) return false;
    if (after->maxmemory_bytes == 0 || after->mirror) return false;
    return before->maxmemory_bytes == 0 || before->mirror ||
           after->maxmemory_bytes < before->maxmemory_bytes;
}

static bool repartitions_slots(const struct keyspace_transition *t)
{
    return t->kind != TRANSITION_DROP && t->after.shards > 1 &&
           (t->kind != TRANSITION_ALTER || t->after.shards != t->before.shards);
}

static bool claims_key_prefix(const struct keyspace_transition *t)
{
    return (t->kind == TRANSITION_CREATE || t->kind == TRANSITION_ADOPT) &&
           !t->after.is_numbered_db;
}

static void warn_about_locks(const struct keyspace_transition *t, uint64_t locks, struct buf *out)
{
    if (locks == 0)
        buf_putf(out, "clients of keyspace %s have used locks, ", t->name.at);
    else
        buf_putf(out, "keyspace %s has %llu held lock%s, ", t->name.at, (unsigned long long)locks,
                 plural(locks));
    if (t->kind == TRANSITION_DROP)
        buf_putf(out, "which other clients can acquire immediately after the drop\n");
    else
        buf_putf(out, "but LOCK and FENCE fail in MODE %s; use MODE raft to keep locks\n",
                 policy_mode_name(t->after.mode));
}

static void warn_about_maxmemory(const struct keyspace_transition *t,
                                 const struct keyspace_activity *a, struct buf *out)
{
    const unsigned long long limit = t->after.maxmemory_bytes;

    if (a->keys == 0 || (a->is_size_known && a->data_bytes <= limit)) return;
    if (a->is_size_known)
        buf_putf(out, "keyspace %s holds %llu bytes, which exceeds MAXMEMORY %llu, so ", t->name.at,
                 (unsigned long long)a->data_bytes, limit);
    else
        buf_putf(out, "if the existing keys of keyspace %s exceed MAXMEMORY %llu, ", t->name.at,
                 limit);
    buf_putf(out, "%s\n",
             t->after.evict == EVICT_NONE ? "writes fail with OOM"
                                          : "keys are evicted immediately");
}

static void warn_about_crossslot_requests(const struct keyspace_transition *t,
                                          const struct keyspace_activity *a, struct buf *out)
{
    const uint64_t n = a->cross_slot_requests;
    const char *name = t->name.at;

    if (claims_key_prefix(t) && a->is_prefix_mixed)
        buf_putf(out,
                 "clients have sent scripts or blocking commands with keys inside and "
                 "outside the prefix of keyspace %s; such requests will fail with "
                 "CROSSSLOT\n",
                 name);
    if (n == 0 || !repartitions_slots(t)) return;
    buf_putf(out, "clients of keyspace %s have sent ", name);
    if (t->kind == TRANSITION_ALTER) buf_putf(out, "%llu ", (unsigned long long)n);
    const char *s = t->kind == TRANSITION_ALTER ? plural(n) : "s";
    buf_putf(out,
             "script%s or blocking command%s with keys in several hash slots; with %u "
             "shards, such requests may fail with CROSSSLOT; use hash tags for such keys\n",
             s, s, t->after.shards);
}

void warnings_for_activity(const struct keyspace_transition *t, const struct keyspace_activity *a,
                           struct buf *out)
{
    if (disables_locks(t) && (a->locks > 0 || (a->uses_locks && t->kind == TRANSITION_ALTER)))
        warn_about_locks(t, a->locks, out);
    if (lowers_maxmemory(t)) warn_about_maxmemory(t, a, out);
    warn_about_crossslot_requests(t, a, out);
    if (t->kind == TRANSITION_ADOPT && a->is_feed_read)
        buf_putf(out,
                 "clients have read the change feed of keyspace default, which reports the "
                 "moved keys as deleted; add keyspace %s to each mirror and feed reader\n",
                 t->name.at);
}

/* ---- commands ---- */

/* Fills `t` and returns true if the command is a valid CREATE, ALTER or DROP. */
static bool parse_keyspace_transition(const struct meta *m, struct command_line line,
                                      struct keyspace_transition *t)
{
    const struct meta_keyspace *fallback = meta_keyspace(m, KEYSPACE_DEFAULT);
    const bool creates = bytes_equal_nocase(line.args[1], "create");
    const struct meta_keyspace *source = creates ? fallback
                                                 : meta_keyspace_by_name(m, line.args[2]);

    if (source == NULL || fallback == NULL || !meta_name_is_valid(line.args[2])) return false;
    *t = (struct keyspace_transition){
        .source = source->id, .before = source->policy, .after = fallback->policy};
    meta_text_set(&t->name, line.args[2]);
    if (creates)
        t->kind = has_option(line, "adopt") ? TRANSITION_ADOPT : TRANSITION_CREATE;
    else if (bytes_equal_nocase(line.args[1], "alter"))
        t->kind = TRANSITION_ALTER;
    else if (bytes_equal_nocase(line.args[1], "drop"))
        t->kind = TRANSITION_DROP;
    else
        return false;
    return t->kind == TRANSITION_DROP ||
           keyspace_command_parse_policy(m, line.args, line.n_args, &t->after);
}

bool warnings_for_command(const struct meta *m, const struct bytes *args, uint32_t n_args,
                          struct keyspace_transition *t, struct buf *out)
{
    const struct command_line line = {args, n_args};
    const struct server_id none = {0};

    if (bytes_equal_nocase(args[0], "server")) {
        if (bytes_equal_nocase(args[1], "drain") || bytes_equal_nocase(args[1], "remove"))
            warn_about_leaving_server(m, args[2], out);
        return false;
    }
    if (!parse_keyspace_transition(m, line, t)) return false;
    warn_about_regions(m, t, line, out);
    if (affects_existing_keys(t)) warn_about_weaker_defaults(t, line, out);
    warn_about_dropped_options(t, line, out);
    if (affects_existing_keys(t) && has_too_few_followers(m, &t->after, none) &&
        !has_too_few_followers(m, &t->before, none))
        warn_about_unwritable(t->name.at, &t->after, out);
    if (t->kind == TRANSITION_ADOPT && t->before.mirror)
        buf_putf(out,
                 "keyspace default has MIRROR yes, so `sennit mirror` stops at the next key of "
                 "keyspace %s, unless the source has adopted those keys too\n",
                 t->name.at);
    return disables_locks(t) || lowers_maxmemory(t) || repartitions_slots(t) ||
           claims_key_prefix(t);
}
