/* SPDX-License-Identifier: Apache-2.0 */
/* Compares policies, and builds the arguments of KEYSPACE commands. See options.h. */
#include "mirror/target/options.h"

#include "base/hex.h"
#include "base/text.h"
#include "libclient/manifest.h"
#include "meta/option.h"

static struct bytes get_option(const char *policy, enum policy_option_id id)
{
    return manifest_policy_option(policy, policy_options[id].name);
}

static bool is_same(const char *a, const char *b, enum policy_option_id id)
{
    return bytes_equal(get_option(a, id), get_option(b, id));
}

static uint32_t get_number(const char *policy, enum policy_option_id id)
{
    int64_t n;

    return parse_i64(get_option(policy, id), &n) && n >= 0 && n <= policy_options[id].max
               ? (uint32_t)n
               : 0;
}

static bool is_mirrored(enum policy_option_id id)
{
    return (policy_options[id].flags & OPTION_NOT_MIRRORED) == 0;
}

bool options_have_leader(const char *policy)
{
    const struct bytes mode = get_option(policy, OPTION_MODE);

    return bytes_equal_str(mode, "raft") || bytes_equal_str(mode, "primary");
}

bool options_have_prefix(struct bytes name, const char *policy)
{
    return get_option(policy, OPTION_DATABASE).len == 0 && !bytes_equal_str(name, "default");
}

uint8_t options_database(const char *policy)
{
    return (uint8_t)get_number(policy, OPTION_DATABASE);
}

uint32_t options_shards(const char *policy)
{
    return get_number(policy, OPTION_SHARDS);
}

uint32_t options_replicas(const char *policy)
{
    return get_number(policy, OPTION_REPLICAS);
}

bool options_are_compatible(const char *a, const char *b)
{
    return is_same(a, b, OPTION_MODE) || (options_have_leader(a) && options_have_leader(b));
}

/* Reads the next name from a value of REGIONS, such as "eu:3,us:1". */
static bool next_region(struct cursor *in, struct bytes *name)
{
    for (name->at = in->at, name->len = 0; in->at < in->end && *in->at != ':'; in->at++)
        name->len++;
    while (in->at < in->end && *in->at++ != ',')
        continue;
    return name->len > 0;
}

static bool has_region(struct bytes regions, struct bytes wanted)
{
    struct bytes name;

    for (struct cursor in = cursor_of(regions); next_region(&in, &name);)
        if (bytes_equal(name, wanted)) return true;
    return false;
}

bool options_stay_in_regions(const char *inner, const char *outer)
{
    const struct bytes used = get_option(inner, OPTION_REGIONS);
    const struct bytes allowed = get_option(outer, OPTION_REGIONS);
    struct bytes name;

    if (allowed.len == 0) return true;
    for (struct cursor in = cursor_of(used); next_region(&in, &name);)
        if (!has_region(allowed, name)) return false;
    return used.len > 0;
}

void options_put_own(struct buf *out, const char *source, const char *target, bool follows_shards)
{
    for (enum policy_option_id id = 0; id < OPTION_END; id++) {
        const bool is_kept = (policy_options[id].flags & OPTION_KEPT_ACROSS_MODES) != 0 &&
                             id != OPTION_MIRROR && id != OPTION_DATABASE &&
                             !(id == OPTION_SHARDS && follows_shards);
        struct bytes value = get_option(target, id);
        const bool is_own = is_mirrored(id) ? source[0] != 0 && !is_same(source, target, id)
                                            : value.len > 0 && !bytes_equal_str(value, "0");

        if (value.len == 0 && id == OPTION_EVICT) value = BYTES_OF("none");
        if (value.len == 0 && id == OPTION_MAXMEMORY) value = BYTES_OF("0");
        if (is_kept && is_own && value.len > 0)
            buf_putf(out, "%s%s %.*s", out->len > 0 ? " " : "", policy_options[id].name,
                     BYTES_ARGS(value));
    }
}

bool options_reduce_own(struct buf *own)
{
    const struct bytes regions = get_option((const char *)own->at, OPTION_REGIONS);
    struct buf less = buf_new(own->mem);
    struct bytes home;

    if (next_region(&(struct cursor){regions.at, regions.at + regions.len}, &home)) {
        buf_putf(&less, "REGIONS %.*s", BYTES_ARGS(regions));
        if (less.len + 1 == own->len) {
            less.len = 0;
            buf_putf(&less, "REGIONS %.*s:3", BYTES_ARGS(home));
        }
    }
    buf_put_u8(&less, 0);
    const bool is_reduced = !bytes_equal(buf_bytes(&less), buf_bytes(own));
    buf_free(own);
    *own = less;
    return is_reduced;
}

bool options_differ(const char *a, const char *b)
{
    for (enum policy_option_id id = 0; id < OPTION_END; id++)
        if (is_mirrored(id) && !is_same(a, b, id)) return true;
    return false;
}

const char *options_find_visible_difference(const char *a, const char *b)
{
    static const enum policy_option_id visible[] = {
        OPTION_MODE,      OPTION_CONFLICT, OPTION_SCRIPT,   OPTION_STRICT,
        OPTION_MAXMEMORY, OPTION_EVICT,    OPTION_DOCUMENTS};

    for (size_t i = 0; i < sizeof visible / sizeof *visible; i++)
        if (!is_same(a, b, visible[i])) return policy_options[visible[i]].name;
    return options_database(a) != options_database(b) ? "DATABASE" : NULL;
}

static void put_option(struct buf *args, enum policy_option_id id, struct bytes value)
{
    struct buf script = buf_new(args->mem);

    /* A policy leaves out EVICT none. */
    if (id == OPTION_EVICT && value.len == 0) value = BYTES_OF("none");
    if (id == OPTION_SCRIPT && hex_decode(value, &script)) value = buf_bytes(&script);
    if (value.len > 0) {
        buf_put_blob(args, bytes_of_str(policy_options[id].name));
        buf_put_blob(args, value);
    }
    buf_free(&script);
}

void options_put_create_args(struct buf *args, const char *policy, const char *own)
{
    const bool has_regions = get_option(own, OPTION_REGIONS).len > 0;

    for (enum policy_option_id id = 0; id < OPTION_END; id++) {
        if (has_regions && (policy_options[id].flags & OPTION_IMPLIED_BY_REGIONS) != 0) continue;
        if (get_option(own, id).len > 0)
            put_option(args, id, get_option(own, id));
        else if (is_mirrored(id) && get_option(policy, id).len > 0)
            put_option(args, id, get_option(policy, id));
    }
}

void options_put_alter_args(struct buf *args, const char *old, const char *new, const char *target)
{
    const bool changes_mode = !is_same(old, new, OPTION_MODE) && is_same(old, target, OPTION_MODE);

    for (enum policy_option_id id = 0; id < OPTION_END; id++) {
        const bool is_reset = changes_mode &&
                              (policy_options[id].flags & OPTION_KEPT_ACROSS_MODES) == 0;
        if (is_mirrored(id) && id != OPTION_DATABASE && id != OPTION_SHARDS &&
            (is_reset || (!is_same(old, new, id) && is_same(old, target, id))))
            put_option(args, id, get_option(new, id));
    }
}
