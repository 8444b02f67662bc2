/* SPDX-License-Identifier: Apache-2.0 */
/* Parses, validates, prints and encodes the options of a keyspace. */
#include "meta/policy.h"

#include "base/text.h"
#include "meta/placement.h"
#include "meta/region_option.h"
#include "script/merge.h"

/* Maximum number of bytes of client input that an error repeats. */
enum { OPTION_TEXT_MAX = 64 };

enum keyspace_option {
    OPTION_MODE,
    OPTION_REPLICAS,
    OPTION_LEARNERS,
    OPTION_REGIONS,
    OPTION_SURVIVE,
    OPTION_SHARDS,
    OPTION_ACK,
    OPTION_DURABILITY,
    OPTION_FAILOVER,
    OPTION_READ,
    OPTION_MAXLAG,
    OPTION_CONFLICT,
    OPTION_STRICT,
    OPTION_MAXMEMORY,
    OPTION_EVICT,
    OPTION_MIRROR,
    OPTION_SCRIPT,
    OPTION_DATABASE,
    OPTION_END,
};

#define IN(mode) (1u << MODE_##mode)
/* `help` is printed in docs/reference/keyspace-options.md; after a change, run
 * tools/reference.sh. */
static const struct policy_option option_table[OPTION_END] = {
    [OPTION_MODE] = {"MODE", UINT8_MAX, "",
                     "How the keyspace is replicated. KEYSPACE CREATE requires this option.\n\n"
                     "KEYSPACE ALTER can change the mode only between `raft` and `primary`. "
                     "Such a change keeps REPLICAS, LEARNERS, REGIONS, SURVIVE, SHARDS and "
                     "DATABASE, and resets the other options to the defaults of the new mode."},
    [OPTION_REPLICAS] =
        {"REPLICAS", UINT8_MAX, "",
         "The number of servers that store each shard. A cluster with fewer servers "
         "adds the missing replicas when more servers join.\n\n"
         "Except in MODE multi, the number of voters is odd. If REPLICAS is "
         "even, the last replica is therefore a learner, which does not vote."},
    [OPTION_LEARNERS] =
        {"LEARNERS", IN(PRIMARY) | IN(RAFT), "MODE primary or raft",
         "The number of non-voting replicas of each shard, in addition to REPLICAS. "
         "A learner stores the data and can serve reads, but does not count toward "
         "a majority."},
    [OPTION_REGIONS] =
        {"REGIONS", UINT8_MAX, "",
         "The number of replicas of each shard in each region, such as `eu:3,us:1`. "
         "The names are those of the servers' `--region` setting. This option is used "
         "instead of REPLICAS and LEARNERS, and `none` removes it.\n\n"
         "The first region is the home region. Leadership goes to the first region "
         "that has a live voter. A region that is not listed never gets a replica, "
         "even if a listed region has too few servers.\n\n"
         "The list has at most 16 regions. The counts add up to at most 16 in MODE raft "
         "and primary, to 1, 3 or 5 in MODE paxos, and to at most 32 in MODE multi."},
    [OPTION_SURVIVE] =
        {"SURVIVE", UINT8_MAX, "",
         "The failure after which writes continue without an operator. This option "
         "requires REGIONS.\n\n"
         "- `zone`: in MODE raft and primary, only the replicas in the home "
         "region vote, so a write waits for no other region. There must be at least "
         "3 voters, or 2 replicas in MODE multi.\n"
         "- `region`: all replicas vote. There must be 3 or 5, and no region may have "
         "a majority. MODE multi only needs two regions.\n"
         "- `none`: like `zone`, but with any number of replicas.\n\n"
         "The default is `zone` if there are enough replicas, and otherwise `none`."},
    [OPTION_SHARDS] =
        {"SHARDS", UINT8_MAX, "",
         "The number of shards among which the hash slots of the keyspace are "
         "divided. Each shard is replicated independently, so more shards spread "
         "the load over more servers.\n\n"
         "In MODE raft and primary, KEYSPACE ALTER can change the number while clients "
         "use the keyspace. This resharding copies all keys into new shards."},
    [OPTION_ACK] = {"ACK", IN(PRIMARY), "MODE primary; raft always waits for a majority",
                    "How many followers must have a write before the primary replies.\n\n"
                    "- `async`: none. A failover can lose acknowledged writes.\n"
                    "- A number: that many followers.\n"
                    "- `all`: every follower. One unreachable follower stops all writes.\n\n"
                    "Only voters count as followers, unless the primary is the only voter. ACK "
                    "3 therefore needs REPLICAS 5 under FAILOVER auto."},
    [OPTION_DURABILITY] =
        {"DURABILITY", IN(PRIMARY) | IN(MULTI), "MODE primary or multi; raft always uses fsync",
         "When a replica counts a write as stored. MODE raft and paxos always use "
         "`fsync`.\n\n"
         "- `fsync`: after the write-ahead log is synced to disk.\n"
         "- `memory`: when the operating system has the write. The log is synced "
         "every second, so a power failure can lose about one second of writes."},
    [OPTION_FAILOVER] = {"FAILOVER", IN(PRIMARY),
                         "MODE primary; raft always fails over automatically",
                         "How a failed primary is replaced.\n\n"
                         "- `auto`: the voters elect a new primary.\n"
                         "- `manual`: there is no election. Writes fail until the primary returns "
                         "or an operator appoints another primary with `FAILOVER keyspace FORCE`."},
    [OPTION_READ] = {"READ", IN(PRIMARY) | IN(RAFT), "MODE primary or raft",
                     "Which replica serves a read, and how recent the result is.\n\n"
                     "- `linearizable`: the read sees every acknowledged write. This value "
                     "requires MODE raft.\n"
                     "- `lease`: the leader replies while it holds a lease, a period in which "
                     "no other leader can be elected. Leases assume that clocks run at nearly "
                     "the same rate.\n"
                     "- `leader`: the leader replies without a check. The result can be stale "
                     "if that server has been replaced as leader and has not noticed yet.\n"
                     "- `any`: the server that received the read replies, if it has a replica. "
                     "The result can be stale."},
    [OPTION_MAXLAG] = {"MAXLAG", IN(PRIMARY) | IN(RAFT), "MODE primary or raft",
                       "The maximum staleness of a read under READ any, in milliseconds; 0 means "
                       "unlimited. A replica that is further behind forwards the read to the "
                       "leader. If the leader does not reply either, the read fails with STALE."},
    [OPTION_CONFLICT] = {"CONFLICT", IN(MULTI), "MODE multi",
                         "How concurrent writes to one key on different replicas are resolved.\n\n"
                         "- `crdt`: increments of a counter add up. For other strings, "
                         "reads return the latest value.\n"
                         "- `lww`: last-writer-wins. The write with the latest timestamp is kept.\n"
                         "- `siblings`: all values are kept until the application resolves them "
                         "with VGET and VSET.\n"
                         "- `merge`: the Lua function in SCRIPT combines the values at each "
                         "read.\n\n"
                         "KEYSPACE ALTER can change `siblings` and `merge` into each other or into "
                         "`crdt`. Any other change needs a new keyspace."},
    [OPTION_STRICT] = {"STRICT", IN(MULTI), "MODE multi",
                       "With `yes`, the keyspace refuses commands that could wrongly succeed on "
                       "two replicas concurrently, such as SET NX, SETNX and writes with CLIENT "
                       "REQUEST."},
    [OPTION_MAXMEMORY] =
        {"MAXMEMORY", UINT8_MAX, "",
         "The limit on the data size of one replica of the keyspace; 0 means unlimited. "
         "Other values require MODE raft or primary.\n\n"
         "The data size consists of keys, values, collection pages and 64 bytes per "
         "key, whether they are in memory or on disk. The shards share the limit: "
         "nothing is evicted until their total exceeds it, and then the largest shards "
         "evict.\n\n"
         "Above the limit, the leader deletes keys according to EVICT. Above 105 % of "
         "the limit, writes that add data wait for that, and fail with OOM if no key "
         "can be evicted."},
    [OPTION_EVICT] =
        {"EVICT", UINT8_MAX, "",
         "Which keys are deleted when the keyspace exceeds MAXMEMORY. Values other than "
         "`none` require MODE raft or primary.\n\n"
         "- `none`: no keys.\n"
         "- `lru`: the least recently used keys.\n"
         "- `lfu`: the least frequently used keys.\n"
         "- `lrm`: the least recently modified keys.\n"
         "- `random`: any keys.\n"
         "- `volatile-lru`, `volatile-lfu`, `volatile-lrm`, `volatile-random`: the same, "
         "but only keys with a TTL.\n"
         "- `volatile-ttl`: the keys that expire first.\n\n"
         "The names of Redis, such as `noeviction` and `allkeys-lru`, also work."},
    [OPTION_MIRROR] = {"MIRROR", IN(RAFT) | IN(PRIMARY), "MODE primary or raft",
                       "With `yes`, the keyspace follows another database, as during "
                       "`sennit mirror` or "
                       "`sennit import --follow`. Writes of other clients fail with "
                       "READONLY, and keys are removed "
                       "neither by expiry nor by eviction."},
    [OPTION_SCRIPT] = {"SCRIPT", IN(MULTI), "MODE multi",
                       "The Lua source of the merge function. CONFLICT merge requires this "
                       "option, and the other CONFLICT values refuse it."},
    [OPTION_DATABASE] = {"DATABASE", UINT8_MAX, "",
                         "Makes the keyspace hold all keys of this numbered database. Clients then "
                         "choose the keyspace with SELECT instead of a key prefix. Only SWAPDB "
                         "changes the number later."},
};
#undef IN

/* The names of the option values. Each array is indexed by the option's enum value, which
 * starts at 1. */
static const char *const mode_names[] = {NULL, "primary", "raft", "paxos", "multi"};
static const char *const read_names[] = {NULL, "linearizable", "lease", "leader", "any"};
static const char *const durability_names[] = {NULL, "fsync", "memory"};
static const char *const failover_names[] = {NULL, "auto", "manual"};
static const char *const conflict_names[] = {NULL, "crdt", "lww", "siblings", "merge"};
static const char *const survive_names[] = {NULL, "zone", "region", "none"};
static const char *const boolean_names[] = {NULL, "no", "yes"};
static const struct {
    const char *name, *redis_name;
} evict_names[EVICT_END] = {
    [EVICT_NONE] = {"none", "noeviction"},
    [EVICT_LRU] = {"lru", "allkeys-lru"},
    [EVICT_LFU] = {"lfu", "allkeys-lfu"},
    [EVICT_LRM] = {"lrm", "allkeys-lrm"},
    [EVICT_RANDOM] = {"random", "allkeys-random"},
    [EVICT_VOLATILE_LRU] = {"volatile-lru", "volatile-lru"},
    [EVICT_VOLATILE_LFU] = {"volatile-lfu", "volatile-lfu"},
    [EVICT_VOLATILE_LRM] = {"volatile-lrm", "volatile-lrm"},
    [EVICT_VOLATILE_RANDOM] = {"volatile-random", "volatile-random"},
    [EVICT_VOLATILE_TTL] = {"volatile-ttl", "volatile-ttl"},
};
static_assert(sizeof mode_names / sizeof *mode_names == MODE_END, "a name per mode");
static_assert(sizeof read_names / sizeof *read_names == READ_END, "a name per read");
static_assert(sizeof durability_names / sizeof *durability_names == DURABILITY_END, "");
static_assert(sizeof failover_names / sizeof *failover_names == FAILOVER_END, "");
static_assert(sizeof conflict_names / sizeof *conflict_names == CONFLICT_END, "");

const struct policy_option *policy_option_at(uint32_t i)
{
    return i < OPTION_END ? &option_table[i] : NULL;
}

const char *policy_mode_name(enum policy_mode mode)
{
    check(mode >= MODE_PRIMARY && mode < MODE_END);
    return mode_names[mode];
}

const char *policy_read_name(enum policy_read read)
{
    check(read >= READ_LINEARIZABLE && read < READ_END);
    return read_names[read];
}

const char *policy_durability_name(enum policy_durability durability)
{
    check(durability >= DURABILITY_FSYNC && durability < DURABILITY_END);
    return durability_names[durability];
}

const char *policy_failover_name(enum policy_failover failover)
{
    check(failover >= FAILOVER_AUTO && failover < FAILOVER_END);
    return failover_names[failover];
}

const char *policy_conflict_name(enum policy_conflict conflict)
{
    check(conflict >= CONFLICT_CRDT && conflict < CONFLICT_END);
    return conflict_names[conflict];
}

const char *policy_evict_name(enum evict_policy evict)
{
    check(evict < EVICT_END);
    return evict_names[evict].name;
}

const char *policy_evict_redis_name(enum evict_policy evict)
{
    check(evict < EVICT_END);
    return evict_names[evict].redis_name;
}

bool policy_evict_parse(struct bytes name, enum evict_policy *out)
{
    for (enum evict_policy evict = EVICT_NONE; evict < EVICT_END; evict++) {
        if (!bytes_equal_nocase(name, evict_names[evict].name) &&
            !bytes_equal_nocase(name, evict_names[evict].redis_name))
            continue;
        *out = evict;
        return true;
    }
    return false;
}

struct policy policy_default(enum policy_mode mode)
{
    check(mode >= MODE_PRIMARY && mode < MODE_END);

    const bool at_any_replica = mode == MODE_PRIMARY || mode == MODE_MULTI;
    struct policy p = {
        .mode = mode,
        .read = at_any_replica ? READ_ANY : READ_LINEARIZABLE,
        .durability = DURABILITY_FSYNC,
        .failover = FAILOVER_AUTO,
        .ack = ACK_ASYNC,
        .replicas = 3,
        .shards = 1,
    };
    if (mode == MODE_MULTI) p.conflict = CONFLICT_CRDT;
    return p;
}

/* With `READ any`, a leader normally replies to reads without holding a lease. But a
 * paused or partitioned leader can have stale data without knowing, and the MAXLAG option
 * limits the staleness of the leader's replies too. So with MAXLAG, the leader needs a
 * lease. */
enum policy_read policy_leader_read_level(const struct policy *p)
{
    return p->read == READ_ANY && p->maxlag_ms > 0 ? READ_LEASE : p->read;
}

/* ---- parsing ---- */

static int printable_len(struct bytes b)
{
    return (int)(b.len < OPTION_TEXT_MAX ? b.len : OPTION_TEXT_MAX);
}

/* Returns the index of `value` in `names`, or 0 if there is no match. */
static uint8_t name_index(const char *const *names, uint8_t n_names, struct bytes value)
{
    for (uint8_t i = 1; i < n_names; i++)
        if (bytes_equal_nocase(value, names[i])) return i;
    return 0;
}

static bool parse_enum_option(enum keyspace_option o, const char *const *names, uint8_t n_names,
                              struct bytes value, uint8_t *out, struct buf *error_text)
{
    const uint8_t i = name_index(names, n_names, value);

    if (i != 0) {
        *out = i;
        return true;
    }
    buf_putf(error_text, "BADPOLICY %s '%.*s' is not known; use", option_table[o].name,
             printable_len(value), (const char *)value.at);
    for (uint8_t k = 1; k < n_names; k++)
        buf_putf(error_text, "%s %s", k == 1 ? "" : k + 1 == n_names ? " or" : ",", names[k]);
    return false;
}

static bool parse_yes_no_option(enum keyspace_option o, struct bytes value, bool *out,
                                struct buf *error_text)
{
    uint8_t name = 0;

    if (!parse_enum_option(o, boolean_names, 3, value, &name, error_text)) return false;
    *out = name == 2;
    return true;
}

static bool parse_number_option(enum keyspace_option o, int64_t min, int64_t max,
                                struct bytes value, int64_t *out, struct buf *error_text)
{
    int64_t v;

    if (parse_i64(value, &v) && v >= min && v <= max) {
        *out = v;
        return true;
    }
    buf_putf(error_text, "BADPOLICY %s '%.*s' is not a number %sfrom %lld to %lld",
             option_table[o].name, printable_len(value), (const char *)value.at,
             o == OPTION_MAXLAG ? "of milliseconds " : "", (long long)min, (long long)max);
    return false;
}

static bool parse_ack_option(struct policy *p, struct bytes value, struct buf *error_text)
{
    int64_t v;

    if (bytes_equal_nocase(value, "async")) {
        p->ack = ACK_ASYNC;
    } else if (bytes_equal_nocase(value, "all")) {
        p->ack = ACK_ALL;
    } else if (parse_i64(value, &v) && v >= 1 && v < POLICY_REPLICAS_MAX) {
        p->ack = (uint8_t)v;
    } else {
        buf_putf(error_text, "BADPOLICY ACK '%.*s' is not async, all or a number from 1 to %d",
                 printable_len(value), (const char *)value.at, POLICY_REPLICAS_MAX - 1);
        return false;
    }
    return true;
}

static bool parse_evict_option(struct policy *p, struct bytes value, struct buf *error_text)
{
    if (policy_evict_parse(value, &p->evict)) return true;
    buf_putf(error_text, "BADPOLICY EVICT '%.*s' is not known; use none", printable_len(value),
             (const char *)value.at);
    for (int i = 1; i < EVICT_END; i++)
        buf_putf(error_text, "%s %s", i + 1 == EVICT_END ? " or" : ",", evict_names[i].name);
    return false;
}

static bool parse_maxmemory_option(struct policy *p, struct bytes value, struct buf *error_text)
{
    if (parse_size(value, &p->maxmemory_bytes)) return true;
    buf_putf(error_text, "BADPOLICY MAXMEMORY '%.*s' is not a size such as 0, 64mb or 2gb",
             printable_len(value), (const char *)value.at);
    return false;
}

static bool parse_script_option(struct policy *p, struct bytes value, struct buf *error_text)
{
    if (value.len > MERGE_TEXT_MAX) {
        buf_putf(error_text, "BADPOLICY SCRIPT has %zu bytes; at most %d are allowed", value.len,
                 MERGE_TEXT_MAX);
        return false;
    }
    p->script = value;
    return true;
}

/* Parses one option into `p`. MODE is skipped, because parse_mode_option() has already used that
 * option to set the defaults of the other options. */
static bool parse_option_value(struct policy *p, enum keyspace_option o, struct bytes value,
                               struct buf *error_text)
{
    int64_t n = 0;
    uint8_t name = 0;

    switch (o) {
    case OPTION_REPLICAS:
        if (!parse_number_option(o, 1, POLICY_REPLICAS_MAX, value, &n, error_text)) return false;
        p->replicas = (uint8_t)n;
        return true;
    case OPTION_LEARNERS:
        if (!parse_number_option(o, 0, POLICY_LEARNERS_MAX, value, &n, error_text)) return false;
        p->learners = (uint8_t)n;
        return true;
    case OPTION_REGIONS: return regions_parse(p, value, error_text);
    case OPTION_SURVIVE:
        if (!parse_enum_option(o, survive_names, SURVIVE_END + 2, value, &name, error_text))
            return false;
        /* `none` assigns the same roles as `zone`, but accepts any replica counts. */
        p->survive = name == SURVIVE_REGION + 1 ? SURVIVE_REGION : SURVIVE_ZONE;
        return true;
    case OPTION_SHARDS:
        if (!parse_number_option(o, 1, POLICY_SHARDS_MAX, value, &n, error_text)) return false;
        p->shards = (uint16_t)n;
        return true;
    case OPTION_DATABASE:
        if (!parse_number_option(o, 0, N_DATABASES - 1, value, &n, error_text)) return false;
        p->is_numbered_db = true;
        p->database = (uint8_t)n;
        return true;
    case OPTION_MAXLAG:
        if (!parse_number_option(o, 0, POLICY_MAXLAG_MAX, value, &n, error_text)) return false;
        p->maxlag_ms = (uint64_t)n;
        return true;
    case OPTION_DURABILITY:
        if (!parse_enum_option(o, durability_names, DURABILITY_END, value, &name, error_text))
            return false;
        p->durability = (enum policy_durability)name;
        return true;
    case OPTION_FAILOVER:
        if (!parse_enum_option(o, failover_names, FAILOVER_END, value, &name, error_text))
            return false;
        p->failover = (enum policy_failover)name;
        return true;
    case OPTION_READ:
        if (!parse_enum_option(o, read_names, READ_END, value, &name, error_text)) return false;
        p->read = (enum policy_read)name;
        return true;
    case OPTION_ACK: return parse_ack_option(p, value, error_text);
    case OPTION_MAXMEMORY: return parse_maxmemory_option(p, value, error_text);
    case OPTION_EVICT: return parse_evict_option(p, value, error_text);
    case OPTION_MIRROR: return parse_yes_no_option(o, value, &p->mirror, error_text);
    case OPTION_CONFLICT:
        if (!parse_enum_option(o, conflict_names, CONFLICT_END, value, &name, error_text))
            return false;
        p->conflict = (enum policy_conflict)name;
        return true;
    case OPTION_STRICT: return parse_yes_no_option(o, value, &p->strict, error_text);
    case OPTION_SCRIPT: return parse_script_option(p, value, error_text);
    case OPTION_MODE: return true;
    case OPTION_END: break;
    }
    check(false);
    return false;
}

/* Returns whether each replica in this mode has its own independent log. A keyspace
 * cannot be altered to or from such a mode. */
static bool is_leaderless_mode(enum policy_mode mode)
{
    return mode == MODE_PAXOS || mode == MODE_MULTI;
}

static bool parse_mode_option(struct policy *p, bool create, struct bytes value,
                              struct buf *error_text)
{
    uint8_t name = 0;

    if (!parse_enum_option(OPTION_MODE, mode_names, MODE_END, value, &name, error_text))
        return false;

    const enum policy_mode mode = (enum policy_mode)name;
    if (!create && mode == p->mode) return true;
    if (!create && (is_leaderless_mode(mode) || is_leaderless_mode(p->mode))) {
        buf_putf(error_text,
                 "BADPOLICY MODE can't be altered from %s to %s; create another "
                 "keyspace and copy the keys",
                 mode_names[p->mode], mode_names[mode]);
        return false;
    }

    /* KEYSPACE ALTER keeps the options that the old and the new mode share. The other
     * options take the new mode's defaults. */
    const struct policy old = *p;
    *p = policy_default(mode);
    if (create) return true;
    p->replicas = old.replicas;
    p->learners = old.learners;
    p->n_regions = old.n_regions;
    memcpy(p->regions, old.regions, sizeof p->regions);
    p->survive = old.survive;
    p->shards = old.shards;
    p->is_numbered_db = old.is_numbered_db;
    p->database = old.database;
    p->maxmemory_bytes = old.maxmemory_bytes;
    p->evict = old.evict;
    p->mirror = old.mirror;
    return true;
}

static enum keyspace_option find_option_by_name(struct bytes name)
{
    for (enum keyspace_option o = OPTION_MODE; o < OPTION_END; o++)
        if (bytes_equal_nocase(name, option_table[o].name)) return o;
    return OPTION_END;
}

/* Stores each option's value in `values` and sets the option's bit in `provided`. Returns
 * false for an unknown or repeated option, or a missing value. */
static bool collect_option_values(const struct bytes *args, uint32_t n_args,
                                  struct bytes values[OPTION_END], uint32_t *provided,
                                  struct buf *error_text)
{
    for (uint32_t i = 0; i < n_args; i += 2) {
        const enum keyspace_option o = find_option_by_name(args[i]);

        if (o == OPTION_END) {
            buf_putf(error_text, "BADPOLICY the option '%.*s' is not known", printable_len(args[i]),
                     (const char *)args[i].at);
            return false;
        }
        if (i + 1 == n_args) {
            buf_putf(error_text, "BADPOLICY %s requires a value", option_table[o].name);
            return false;
        }
        if (*provided & 1u << o) {
            buf_putf(error_text, "BADPOLICY %s is given twice", option_table[o].name);
            return false;
        }
        *provided |= 1u << o;
        values[o] = args[i + 1];
    }
    return true;
}

/* Returns the largest number of followers whose acknowledgements the ACK option can wait
 * for when all replicas exist. These are the other voters, or the learners if there is a
 * single voter. */
static uint32_t max_acking_followers(const struct policy *p)
{
    const uint32_t voters = p->failover == FAILOVER_MANUAL
                                ? 1
                                : placement_voter_count(p->replicas, p->replicas, false);

    if (voters > 1) return voters - 1;
    return p->replicas + (p->n_regions > 0 ? p->learners : 0u) - 1u;
}

static bool check_ack_option(const struct policy *p, struct buf *error_text)
{
    struct policy enough = *p;

    if (p->ack == ACK_ALL || p->ack <= max_acking_followers(p)) return true;
    if (p->n_regions > 0) {
        buf_putf(error_text,
                 "BADPOLICY ACK %u needs %u followers, but with home region '%s' only %u "
                 "count; lower ACK or change REGIONS",
                 p->ack, p->ack, p->regions[0].name, max_acking_followers(p));
        return false;
    }
    while (max_acking_followers(&enough) < p->ack)
        enough.replicas++;
    buf_putf(error_text, "BADPOLICY ACK %u needs REPLICAS %u, and REPLICAS is %u%s", p->ack,
             enough.replicas, p->replicas,
             p->ack < p->replicas ? ", including one learner, which ACK does not count" : "");
    return false;
}

static bool check_script_option(const struct policy *p, struct buf *error_text)
{
    if ((p->conflict == CONFLICT_MERGE) == (p->script.len > 0)) return true;
    if (p->conflict == CONFLICT_MERGE)
        buf_putf(error_text, "BADPOLICY CONFLICT merge requires SCRIPT, the Lua source of the "
                             "merge function");
    else
        buf_putf(error_text, "BADPOLICY SCRIPT requires CONFLICT merge");
    return false;
}

bool policy_is_consistent(const struct policy *p, struct buf *error_text)
{
    if (is_leaderless_mode(p->mode) && (p->maxmemory_bytes > 0 || p->evict != EVICT_NONE)) {
        buf_putf(error_text,
                 "BADPOLICY %s requires MODE primary or raft; in MODE %s, limit the data "
                 "with TTLs",
                 p->evict != EVICT_NONE ? "EVICT" : "MAXMEMORY", mode_names[p->mode]);
        return false;
    }
    if (p->mode == MODE_PRIMARY && p->read == READ_LINEARIZABLE) {
        buf_putf(error_text, "BADPOLICY READ linearizable requires MODE raft");
        return false;
    }
    if (p->maxlag_ms > 0 && p->read != READ_ANY) {
        buf_putf(error_text,
                 "BADPOLICY MAXLAG requires READ any, but READ is %s; use READ any or "
                 "MAXLAG 0",
                 read_names[p->read]);
        return false;
    }
    return regions_are_consistent(p, error_text) && check_ack_option(p, error_text) &&
           check_script_option(p, error_text);
}

/* Returns whether the options in the bit mask `provided` suit the REGIONS of the resulting policy
 * `p`. `survive` is the command's value of SURVIVE. If not, writes the error to `error_text`. */
static bool check_options_against_regions(const struct policy *p, uint32_t provided,
                                          struct bytes survive, struct buf *error_text)
{
    const bool has_survive = (provided & 1u << OPTION_SURVIVE) != 0;

    if (p->n_regions == 0 && has_survive)
        buf_putf(error_text, "BADPOLICY SURVIVE requires REGIONS");
    else if (p->n_regions > 0 && provided & (1u << OPTION_REPLICAS | 1u << OPTION_LEARNERS))
        buf_putf(error_text,
                 "BADPOLICY %s can't be used with REGIONS; change the counts in REGIONS, "
                 "or use REGIONS none",
                 provided & 1u << OPTION_REPLICAS ? "REPLICAS" : "LEARNERS");
    else if (bytes_equal_nocase(survive, "zone") && !regions_can_survive_zone(p))
        buf_putf(
            error_text, "BADPOLICY SURVIVE zone requires %s; change REGIONS or use SURVIVE none",
            p->mode == MODE_MULTI     ? "at least 2 replicas"
            : p->mode == MODE_PAXOS   ? "at least 3 replicas"
            : p->mode == MODE_PRIMARY ? "FAILOVER auto and at least 3 replicas in the home region"
                                      : "at least 3 replicas in the home region");
    else
        return true;
    return false;
}

/* Returns whether the CONFLICT option can be altered from `from` to `to`. If not, writes
 * the error to `error_text`. The stored data is not converted, and replicas learn of the change
 * at different times. So both settings must store the same data, which rules out a change
 * to or from `lww`. */
static bool check_conflict_change(enum policy_conflict from, enum policy_conflict to,
                                  struct buf *error_text)
{
    if (from == to) return true;
    if (from == CONFLICT_LWW || to == CONFLICT_LWW) {
        buf_putf(error_text,
                 "BADPOLICY CONFLICT can't be altered from %s to %s: lww keeps one value "
                 "per key, while the other settings keep all concurrent values; create "
                 "another keyspace and copy the keys",
                 conflict_names[from], conflict_names[to]);
        return false;
    }
    if (from != CONFLICT_CRDT) return true;
    buf_putf(error_text,
             "BADPOLICY CONFLICT can't be altered from crdt to %s, which does not "
             "support CRDT counters; create another keyspace and copy the keys",
             conflict_names[to]);
    return false;
}

static bool check_options_allowed(const struct policy *p, bool create, uint32_t provided,
                                  struct buf *error_text)
{
    if (!create && provided & 1u << OPTION_DATABASE) {
        buf_putf(error_text, "BADPOLICY DATABASE is set by CREATE and changed by SWAPDB");
        return false;
    }
    for (enum keyspace_option o = OPTION_MODE; o < OPTION_END; o++) {
        if (!(provided & 1u << o) || option_table[o].modes & 1u << p->mode) continue;
        buf_putf(error_text, "BADPOLICY %s requires %s", option_table[o].name,
                 option_table[o].modes_text);
        return false;
    }
    return true;
}

static bool check_merge_script(struct bytes script, struct buf *error_text)
{
    struct buf error = buf_new(error_text->mem);
    struct merge_function *merge = merge_function_new(error_text->mem, script, &error);

    if (merge == NULL)
        buf_putf(error_text, "BADPOLICY SCRIPT can't be run: %.*s", (int)error.len,
                 (const char *)error.at);
    merge_function_free(merge);
    buf_free(&error);
    return merge != NULL;
}

bool policy_parse(struct policy *p, bool create, const struct bytes *args, uint32_t n_args,
                  struct buf *error_text)
{
    struct bytes values[OPTION_END] = {{NULL, 0}};
    struct policy next = *p;
    uint32_t provided = 0;

    if (!collect_option_values(args, n_args, values, &provided, error_text)) return false;
    if (create && !(provided & 1u << OPTION_MODE)) {
        buf_putf(error_text, "BADPOLICY MODE is missing; add MODE raft, primary, multi or paxos");
        return false;
    }
    if (provided == 0) {
        buf_putf(error_text, "BADPOLICY KEYSPACE ALTER requires at least one option");
        return false;
    }
    if (provided & 1u << OPTION_MODE)
        if (!parse_mode_option(&next, create, values[OPTION_MODE], error_text)) return false;
    if (!check_options_allowed(&next, create, provided, error_text)) return false;
    for (enum keyspace_option o = OPTION_MODE; o < OPTION_END; o++)
        if (provided & 1u << o && !parse_option_value(&next, o, values[o], error_text))
            return false;
    if (next.conflict != CONFLICT_MERGE && !(provided & 1u << OPTION_SCRIPT)) next.script.len = 0;
    regions_derive_replica_counts(&next);
    if (!check_options_against_regions(&next, provided, values[OPTION_SURVIVE], error_text))
        return false;
    if (!policy_is_consistent(&next, error_text)) return false;
    if (!create && !check_conflict_change(p->conflict, next.conflict, error_text)) return false;
    if (provided & 1u << OPTION_SCRIPT && !check_merge_script(next.script, error_text))
        return false;

    *p = next;
    return true;
}

/* ---- printing and encoding ---- */

static void print_primary_options(struct buf *out, const struct policy *p)
{
    if (p->ack == ACK_ASYNC)
        buf_putf(out, " ACK async");
    else if (p->ack == ACK_ALL)
        buf_putf(out, " ACK all");
    else
        buf_putf(out, " ACK %u", p->ack);
    buf_putf(out, " DURABILITY %s FAILOVER %s", durability_names[p->durability],
             failover_names[p->failover]);
}

static void print_region_options(struct buf *out, const struct policy *p)
{
    buf_putf(out, " REGIONS ");
    regions_print(out, p);
    buf_putf(out, " SURVIVE %s", regions_survive_name(p));
}

void policy_print(struct buf *out, const struct policy *p)
{
    const bool has_leader = p->mode == MODE_PRIMARY || p->mode == MODE_RAFT;

    buf_putf(out, "MODE %s", policy_mode_name(p->mode));
    if (p->n_regions > 0) print_region_options(out, p);
    if (p->n_regions == 0) buf_putf(out, " REPLICAS %u", p->replicas);
    if (p->n_regions == 0 && has_leader) buf_putf(out, " LEARNERS %u", p->learners);
    buf_putf(out, " SHARDS %u", p->shards);
    if (p->mode == MODE_PRIMARY) print_primary_options(out, p);
    if (p->mode == MODE_MULTI)
        buf_putf(out, " DURABILITY %s CONFLICT %s STRICT %s", durability_names[p->durability],
                 policy_conflict_name(p->conflict), boolean_names[1 + p->strict]);
    if (has_leader)
        buf_putf(out, " READ %s MAXLAG %llu", policy_read_name(p->read),
                 (unsigned long long)p->maxlag_ms);
    buf_putf(out, " MAXMEMORY %llu", (unsigned long long)p->maxmemory_bytes);
    if (p->evict != EVICT_NONE) buf_putf(out, " EVICT %s", policy_evict_name(p->evict));
    if (p->mirror) buf_putf(out, " MIRROR yes");
    if (p->is_numbered_db) buf_putf(out, " DATABASE %u", p->database);
    if (p->script.len > 0) buf_put(out, " SCRIPT ", 8);
    buf_put(out, p->script.at, p->script.len);
}

static bool is_conflict_valid(const struct policy *p)
{
    if (p->mode != MODE_MULTI) return p->conflict == 0;
    return p->conflict >= CONFLICT_CRDT && p->conflict < CONFLICT_END &&
           (p->conflict == CONFLICT_MERGE) == (p->script.len > 0) &&
           p->script.len <= MERGE_TEXT_MAX;
}

static bool are_policy_fields_valid(const struct policy *p)
{
    return p->mode >= MODE_PRIMARY && p->mode < MODE_END && p->read >= READ_LINEARIZABLE &&
           p->read < READ_END && p->durability >= DURABILITY_FSYNC &&
           p->durability < DURABILITY_END && p->failover >= FAILOVER_AUTO &&
           p->failover < FAILOVER_END && (p->ack == ACK_ALL || p->ack < POLICY_REPLICAS_MAX) &&
           p->replicas > 0 &&
           (p->n_regions > 0 ||
            (p->replicas <= POLICY_REPLICAS_MAX && p->learners <= POLICY_LEARNERS_MAX)) &&
           p->shards > 0 && p->shards <= POLICY_SHARDS_MAX && is_conflict_valid(p);
}

void policy_encode(struct buf *out, const struct policy *p)
{
    check(are_policy_fields_valid(p));

    buf_put_u8(out, (uint8_t)p->mode);
    buf_put_u8(out, (uint8_t)p->read);
    buf_put_u8(out, (uint8_t)p->durability);
    buf_put_u8(out, (uint8_t)p->failover);
    buf_put_u8(out, p->ack);
    /* With REGIONS, regions_decode() derives these two counts. */
    buf_put_u8(out, p->n_regions > 0 ? 1 : p->replicas);
    buf_put_u8(out, p->n_regions > 0 ? 0 : p->learners);
    buf_put_u16(out, p->shards);
    buf_put_u64(out, p->maxlag_ms);
    buf_put_u64(out, p->maxmemory_bytes);
    if (p->mode != MODE_MULTI) return;
    buf_put_u8(out, (uint8_t)p->conflict);
    buf_put_u8(out, p->strict);
    buf_put_blob(out, p->script);
}

static bool decode_multi_options(struct cursor *in, struct policy *p)
{
    uint8_t conflict, strict;

    if (!get_u8(in, &conflict) || !get_u8(in, &strict) || strict > 1) return false;
    p->conflict = (enum policy_conflict)conflict;
    p->strict = strict == 1;
    return get_blob(in, &p->script);
}

bool policy_decode(struct cursor *in, struct policy *out)
{
    struct cursor c = *in;
    uint8_t mode, read, durability, failover;
    struct policy p = {0};

    if (!get_u8(&c, &mode) || !get_u8(&c, &read)) return false;
    if (!get_u8(&c, &durability) || !get_u8(&c, &failover)) return false;
    if (!get_u8(&c, &p.ack) || !get_u8(&c, &p.replicas)) return false;
    if (!get_u8(&c, &p.learners) || !get_u16(&c, &p.shards)) return false;
    if (!get_u64(&c, &p.maxlag_ms) || !get_u64(&c, &p.maxmemory_bytes)) return false;

    p.mode = (enum policy_mode)mode;
    p.read = (enum policy_read)read;
    p.durability = (enum policy_durability)durability;
    p.failover = (enum policy_failover)failover;
    if (mode == MODE_MULTI && !decode_multi_options(&c, &p)) return false;
    if (!are_policy_fields_valid(&p)) return false;
    *out = p;
    *in = c;
    return true;
}

/* The first byte of the extension. The encoded REGIONS option never begins with it. */
enum { EXTENSION_TAG = 255 };

bool policy_has_extension(const struct policy *p)
{
    return p->evict != EVICT_NONE || p->mirror;
}

void policy_encode_extension(struct buf *out, const struct policy *p)
{
    if (!policy_has_extension(p)) return;
    buf_put_u8(out, EXTENSION_TAG);
    buf_put_u8(out, (uint8_t)p->evict);
    buf_put_u8(out, p->mirror);
}

bool policy_decode_extension(struct cursor *in, struct policy *p)
{
    struct cursor c = *in;
    uint8_t tag, evict, mirror;

    if (!get_u8(&c, &tag) || tag != EXTENSION_TAG) return true;
    if (!get_u8(&c, &evict) || evict >= EVICT_END) return false;
    if (!get_u8(&c, &mirror) || mirror > 1) return false;
    p->evict = (enum evict_policy)evict;
    p->mirror = mirror == 1;
    *in = c;
    return policy_has_extension(p);
}
