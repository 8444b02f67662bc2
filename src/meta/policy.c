/* SPDX-License-Identifier: Apache-2.0 */
/* Parses, validates, prints and encodes the options of a keyspace. */
#include "meta/policy.h"

#include "base/hex.h"
#include "meta/capability.h"
#include "meta/option.h"
#include "meta/placement.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "script/merge.h"

static_assert(OPTION_END <= 32, "policy_parse() keeps a set of options in 32 bits");

struct policy policy_default(enum policy_mode mode)
{
    check(mode >= MODE_PRIMARY && mode < MODE_END);

    struct policy p = {0};
    for (enum policy_option_id o = 0; o < OPTION_END; o++)
        policy_option_set(&p, o, policy_options[o].initial);
    p.mode = mode;
    if (BY_MODE(policy_column(&p), mode == MODE_PRIMARY, true, false)) p.read = READ_ANY;
    if (policy_has_capability(&p, CAPABILITY_MERGES_WRITES)) p.conflict = CONFLICT_CRDT;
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

static bool parse_mode_option(struct policy *p, bool create, struct bytes value,
                              struct buf *error_text)
{
    struct policy parsed = *p;

    if (!policy_option_parse(&parsed, OPTION_MODE, value, error_text)) return false;

    const enum policy_mode mode = parsed.mode;
    if (!create && mode == p->mode) return true;

    /* KEYSPACE ALTER keeps the options that the old and the new mode share. The other
     * options take the new mode's defaults. */
    const struct policy defaults = policy_default(mode);
    if (create) *p = defaults;
    for (enum policy_option_id o = 0; o < OPTION_END; o++)
        if (!(policy_options[o].flags & OPTION_KEPT_ACROSS_MODES))
            policy_option_set(p, o, policy_option_get(&defaults, o));
    return true;
}

static enum policy_option_id find_option_by_name(struct bytes name)
{
    for (enum policy_option_id o = OPTION_MODE; o < OPTION_END; o++)
        if (bytes_equal_nocase(name, policy_options[o].name)) return o;
    return OPTION_END;
}

/* Stores each option's value in `values` and sets the option's bit in `provided`. Returns
 * false for an unknown or repeated option, or a missing value. */
static bool collect_option_values(const struct bytes *args, uint32_t n_args,
                                  struct bytes values[OPTION_END], uint32_t *provided,
                                  struct buf *error_text)
{
    for (uint32_t i = 0; i < n_args; i += 2) {
        const enum policy_option_id o = find_option_by_name(args[i]);

        if (o == OPTION_END) {
            buf_putf(error_text, "BADPOLICY the option '%.*s' is not known",
                     meta_printable_len(args[i]), (const char *)args[i].at);
            return false;
        }
        if (i + 1 == n_args) {
            buf_putf(error_text, "BADPOLICY %s requires a value", policy_options[o].name);
            return false;
        }
        if (*provided & 1u << o) {
            buf_putf(error_text, "BADPOLICY %s is given twice", policy_options[o].name);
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
    if (!policy_has_capability(p, CAPABILITY_EVICTION) &&
        (p->maxmemory_bytes > 0 || p->evict != EVICT_NONE)) {
        buf_putf(error_text,
                 "BADPOLICY %s requires MODE primary, raft or multi; in MODE %s, limit the data "
                 "with TTLs",
                 p->evict != EVICT_NONE ? "EVICT" : "MAXMEMORY", policy_mode_name(p->mode));
        return false;
    }
    if (!policy_has_capability(p, CAPABILITY_LEADER) && p->n_regions == 0 && p->learners > 0) {
        buf_putf(
            error_text,
            "BADPOLICY the keyspace has LEARNERS %u, but MODE %s has no learners; add LEARNERS 0",
            p->learners, policy_mode_name(p->mode));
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
                 policy_option_keyword(p, OPTION_READ));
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
        buf_putf(error_text,
                 "BADPOLICY SURVIVE zone requires %s; change REGIONS or use SURVIVE none",
                 BY_MODE(policy_column(p),
                         p->mode == MODE_PRIMARY
                             ? "FAILOVER auto and at least 3 replicas in the home region"
                             : "at least 3 replicas in the home region",
                         "at least 2 replicas", "at least 3 replicas"));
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
                 policy_conflict_name(from), policy_conflict_name(to));
        return false;
    }
    if (from != CONFLICT_CRDT) return true;
    buf_putf(error_text,
             "BADPOLICY CONFLICT can't be altered from crdt to %s, which does not "
             "support CRDT counters; create another keyspace and copy the keys",
             policy_conflict_name(to));
    return false;
}

/* Replicas learn of a change at different times, and an edit of one member would be lost to a
 * concurrent write of the whole document. */
static bool check_documents_change(const struct policy *from, const struct policy *to,
                                   struct buf *error_text)
{
    if (from->has_whole_documents == to->has_whole_documents) return true;
    buf_putf(error_text, "BADPOLICY DOCUMENTS can't be changed in MODE multi; create another "
                         "keyspace and copy the keys");
    return false;
}

static bool check_options_allowed(const struct policy *p, bool create, uint32_t provided,
                                  struct buf *error_text)
{
    if (!create && provided & 1u << OPTION_DATABASE) {
        buf_putf(error_text, "BADPOLICY DATABASE is set by CREATE and changed by SWAPDB");
        return false;
    }
    for (enum policy_option_id o = OPTION_MODE; o < OPTION_END; o++) {
        if (!(provided & 1u << o) || policy_options[o].modes & 1u << p->mode) continue;
        buf_putf(error_text, "BADPOLICY %s requires %s", policy_options[o].name,
                 policy_options[o].modes_text);
        return false;
    }
    return true;
}

static bool check_merge_script(struct bytes script, struct buf *error_text)
{
    struct buf error = buf_new(error_text->mem);
    struct merge_function *merge = merge_function_new(error_text->mem, script, false, &error);

    if (merge == NULL)
        buf_putf(error_text, "BADPOLICY SCRIPT can't be run: %.*s", BYTES_ARGS(error));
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
    /* LEARNERS 0 removes the learners of a keyspace whose new mode has none. */
    const bool removes_learners = !create && p->learners > 0 &&
                                  bytes_equal(values[OPTION_LEARNERS], BYTES_OF("0"));
    if (!check_options_allowed(
            &next, create, provided & ~((uint32_t)removes_learners << OPTION_LEARNERS), error_text))
        return false;
    for (enum policy_option_id o = OPTION_MODE + 1; o < OPTION_END; o++)
        if (provided & 1u << o && !policy_option_parse(&next, o, values[o], error_text))
            return false;
    if (next.conflict != CONFLICT_MERGE && !(provided & 1u << OPTION_SCRIPT)) next.script.len = 0;
    regions_derive_replica_counts(&next);
    if (!check_options_against_regions(&next, provided, values[OPTION_SURVIVE], error_text))
        return false;
    if (!policy_is_consistent(&next, error_text)) return false;
    if (!create && p->mode == next.mode &&
        !(check_conflict_change(p->conflict, next.conflict, error_text) &&
          check_documents_change(p, &next, error_text)))
        return false;
    if (provided & 1u << OPTION_SCRIPT && !check_merge_script(next.script, error_text))
        return false;

    *p = next;
    return true;
}

/* ---- printing and encoding ---- */

static void print_option(struct buf *out, const struct policy *p, enum policy_option_id o)
{
    const char *name = policy_options[o].name, *keyword = policy_option_keyword(p, o);

    if (o == OPTION_REGIONS) {
        buf_putf(out, " REGIONS ");
        regions_print(out, p);
    } else if (keyword != NULL) {
        buf_putf(out, " %s %s", name, keyword);
    } else {
        buf_putf(out, " %s %llu", name, (unsigned long long)policy_option_get(p, o));
    }
}

void policy_print(struct buf *out, const struct policy *p)
{
    buf_putf(out, "MODE %s", policy_mode_name(p->mode));
    for (enum policy_option_id o = OPTION_MODE + 1; o < OPTION_END; o++) {
        if (p->n_regions > 0 && policy_options[o].flags & OPTION_IMPLIED_BY_REGIONS) continue;
        if (o != OPTION_SCRIPT && policy_option_is_shown(p, o)) print_option(out, p, o);
    }
    /* SCRIPT comes last, because its value can contain spaces. */
    if (p->script.len > 0) buf_put(out, " SCRIPT ", 8);
    buf_put(out, p->script.at, p->script.len);
}

void policy_print_for_manifest(struct buf *out, const struct policy *p)
{
    struct policy shown = *p;

    shown.is_numbered_db |= p->database != 0;
    shown.script.len = 0;
    policy_print(out, &shown);
    if (p->script.len == 0) return;
    buf_putf(out, " SCRIPT ");
    hex_encode(out, p->script);
}

static bool is_conflict_valid(const struct policy *p)
{
    if (!policy_has_capability(p, CAPABILITY_MERGES_WRITES)) return p->conflict == 0;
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

/* The options in each section of the stored format. Released versions read these sections, so a
 * new option needs a new section and a feature level. */
static const uint8_t base_section[] = {
    OPTION_MODE,     OPTION_READ,     OPTION_DURABILITY, OPTION_FAILOVER, OPTION_ACK,
    OPTION_REPLICAS, OPTION_LEARNERS, OPTION_SHARDS,     OPTION_MAXLAG,   OPTION_MAXMEMORY};
static const uint8_t multi_section[] = {OPTION_CONFLICT, OPTION_STRICT, OPTION_SCRIPT};
static const uint8_t extension_section[] = {OPTION_EVICT, OPTION_MIRROR};
static const uint8_t documents_section[] = {OPTION_DOCUMENTS};
/* record.c stores DATABASE, and region_option.c stores REGIONS and SURVIVE. */
enum { OPTIONS_STORED_ELSEWHERE = 3 };
static_assert(sizeof base_section + sizeof multi_section + sizeof extension_section +
                      sizeof documents_section + OPTIONS_STORED_ELSEWHERE ==
                  OPTION_END,
              "each option needs a place in the stored format");

/* Returns the number of bytes in which a number or a keyword is stored. */
static size_t stored_size(const struct policy_option *option)
{
    return option->kind == OPTION_IS_KEYWORD ? 1 : option->size;
}

static void encode_section(struct buf *out, const struct policy *p, const uint8_t *ids, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        uint8_t value[sizeof(uint64_t)];

        store_u64le(value, policy_option_get(p, ids[i]));
        if (ids[i] == OPTION_SCRIPT)
            buf_put_blob(out, p->script);
        else
            buf_put(out, value, stored_size(&policy_options[ids[i]]));
    }
}

static bool decode_option(struct cursor *in, struct policy *p, enum policy_option_id o)
{
    const struct policy_option *option = &policy_options[o];
    uint8_t stored[sizeof(uint64_t)] = {0};

    if (o == OPTION_SCRIPT) return get_blob(in, &p->script);
    for (size_t i = 0; i < stored_size(option); i++)
        if (!get_u8(in, &stored[i])) return false;

    const uint64_t value = load_u64le(stored);
    if (option->kind == OPTION_IS_KEYWORD &&
        (value >= OPTION_KEYWORDS_MAX || option->keywords[value] == NULL))
        return false;
    policy_option_set(p, o, value);
    return true;
}

static bool decode_section(struct cursor *in, struct policy *p, const uint8_t *ids, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (!decode_option(in, p, ids[i])) return false;
    return true;
}

void policy_encode(struct buf *out, const struct policy *p)
{
    struct policy stored = *p;

    check(are_policy_fields_valid(p));
    /* With REGIONS, store placeholders. regions_decode() recomputes both counts. */
    if (p->n_regions > 0) {
        stored.replicas = 1;
        stored.learners = 0;
    }
    encode_section(out, &stored, base_section, sizeof base_section);
    if (policy_has_capability(p, CAPABILITY_MERGES_WRITES))
        encode_section(out, p, multi_section, sizeof multi_section);
}

bool policy_decode(struct cursor *in, struct policy *out)
{
    struct cursor c = *in;
    struct policy p = policy_default(MODE_RAFT);

    if (!decode_section(&c, &p, base_section, sizeof base_section)) return false;
    if (policy_has_capability(&p, CAPABILITY_MERGES_WRITES) &&
        !decode_section(&c, &p, multi_section, sizeof multi_section))
        return false;
    if (!are_policy_fields_valid(&p)) return false;
    *out = p;
    *in = c;
    return true;
}

/* The sections that are stored only if one of their options is set. Each starts with its tag, with
 * which the encoded REGIONS option never begins. */
static const struct extension {
    uint8_t tag;
    const uint8_t *ids;
    size_t n;
} extensions[] = {{255, extension_section, sizeof extension_section},
                  {254, documents_section, sizeof documents_section}};
enum { N_EXTENSIONS = sizeof extensions / sizeof *extensions };

static bool is_extension_used(const struct policy *p, const struct extension *x)
{
    for (size_t i = 0; i < x->n; i++)
        if (policy_option_is_set(p, x->ids[i])) return true;
    return false;
}

bool policy_has_extension(const struct policy *p)
{
    for (const struct extension *x = extensions; x < extensions + N_EXTENSIONS; x++)
        if (is_extension_used(p, x)) return true;
    return false;
}

void policy_encode_extension(struct buf *out, const struct policy *p)
{
    for (const struct extension *x = extensions; x < extensions + N_EXTENSIONS; x++) {
        if (!is_extension_used(p, x)) continue;
        buf_put_u8(out, x->tag);
        encode_section(out, p, x->ids, x->n);
    }
}

bool policy_decode_extension(struct cursor *in, struct policy *p)
{
    for (const struct extension *x = extensions; x < extensions + N_EXTENSIONS; x++) {
        if (cursor_remaining(in) == 0 || in->at[0] != x->tag) continue;
        in->at++;
        if (!decode_section(in, p, x->ids, x->n) || !is_extension_used(p, x)) return false;
    }
    return true;
}
