/* SPDX-License-Identifier: Apache-2.0 */
/* The rules for moving and converting keys. See admission.h. */
#include "meta/admission/admission.h"

#include "base/hash.h"
#include "base/minmax.h"
#include "base/text.h"
#include "data/item.h"
#include "data/multi/crdt_collection.h"
#include "meta/capability.h"
#include "meta/region_option.h"
#include "store/data_size.h"

enum {
    /* A resharding measures its size before the cutover. So its estimate warns from a tenth below
     * the limit, and refuses only if the keys would not fit without a third of the estimate. */
    WARNING_MARGIN_DIVISOR = 10,
    ESTIMATE_ERROR_DIVISOR = 3,
    EXAMPLES_SHOWN_MAX = 3, /* The text of an error has a limited length. */
};

/* ---- one key ---- */

const struct obstacle_text *obstacle_text(enum obstacle kind)
{
    static const struct obstacle_text texts[OBSTACLE_END] = {
        [OBSTACLE_STREAM] = {"stream", "stream", "streams", "move streams to another keyspace",
                             "streams are not supported"},
        [OBSTACLE_LARGE_COLLECTION] = {"large-collection",
                                       "collection with more than 10000 elements or 8 MB",
                                       "collections with more than 10000 elements or 8 MB",
                                       "split such collections",
                                       "a collection can have at most 10000 elements and 8 MB"},
        [OBSTACLE_LARGE_ELEMENT] = {"large-element", "collection with an element above 8 MB",
                                    "collections with an element above 8 MB", "split such elements",
                                    "an element can have at most 8 MB"},
        [OBSTACLE_SIBLINGS] = {"siblings", "key with unresolved siblings",
                               "keys with unresolved siblings",
                               "resolve siblings with VSET, or add SIBLINGS latest or merge",
                               "a key has only one value"},
        [OBSTACLE_LOCK] = {"lock", "held lock", "held locks",
                           "release the locks, because only MODE raft has locks",
                           "locks are not supported"},
    };

    return &texts[kind];
}

uint64_t admission_key_bytes(const struct key_shape *key, enum policy_mode mode)
{
    return data_size_of_key(
        key->name_bytes,
        item_is_string(key->type)
            ? key->string_bytes
            : size_estimate_bytes(&key->elements, policy_mode_has(mode, CAPABILITY_MERGES_WRITES)));
}

enum obstacle admission_key_obstacle(const struct key_shape *key, enum policy_mode mode)
{
    const struct size_estimate *z = &key->elements;

    if (item_is_string(key->type)) return OBSTACLE_NONE;
    if (policy_mode_has(mode, CAPABILITY_MERGES_WRITES) &&
        z->longest_element_bytes > CRDT_COLLECTION_ELEMENT_MAX)
        return OBSTACLE_LARGE_ELEMENT;
    if (policy_mode_has(mode, CAPABILITY_LARGE_COLLECTIONS)) return OBSTACLE_NONE;
    if (key->type == ITEM_STREAM) return OBSTACLE_STREAM;
    /* shard/paxos/acceptor_collection.c counts the key's name once for each element. */
    const uint64_t bytes = z->element_bytes + z->n_elements * key->name_bytes;
    return z->n_elements > PAXOS_ELEMENTS_MAX || bytes > PAXOS_COLLECTION_BYTES_MAX
               ? OBSTACLE_LARGE_COLLECTION
               : OBSTACLE_NONE;
}

/* ---- results ---- */

struct admission admission_new(struct mem *mem)
{
    return (struct admission){.refusal = buf_new(mem), .warnings = buf_new(mem)};
}

void admission_free(struct admission *a)
{
    buf_free(&a->refusal);
    buf_free(&a->warnings);
}

/* Refuses the move with the error `code`, and returns the buffer for the error's text. */
static struct buf *refuse(struct admission *a, const char *code)
{
    a->code = code;
    return &a->refusal;
}

/* ---- the capabilities and limits of the mode ---- */

static void describe_obstacle(struct buf *out, enum obstacle kind,
                              const struct obstacle_summary *sum)
{
    const struct obstacle_text *text = obstacle_text(kind);
    struct cursor in = cursor_of(buf_bytes(&sum->examples));
    struct bytes key;
    uint32_t n = 0;

    buf_putf(out, "%llu %s", (unsigned long long)sum->count,
             sum->count == 1 ? text->singular : text->plural);
    for (; n < EXAMPLES_SHOWN_MAX && get_blob(&in, &key); n++)
        buf_putf(out, "%s'%.*s'", n == 0 ? " (" : ", ", BYTES_ARGS(key));
    if (n > 0) buf_putf(out, "%s)", sum->count > n ? ", ..." : "");
}

static void check_obstacles(const struct move *m, struct admission *a)
{
    for (enum obstacle kind = 1; m->obstacles != NULL && kind < OBSTACLE_END; kind++) {
        if (m->obstacles[kind].count == 0) continue;
        if (a->code != NULL)
            buf_putf(&a->refusal, ", ");
        else
            buf_putf(refuse(a, "MODE"),
                     "the keys of keyspace '%s' can't move to shards of MODE %s, because of ",
                     m->keyspace, policy_mode_name(m->to->mode));
        describe_obstacle(&a->refusal, kind, &m->obstacles[kind]);
    }
    if (a->code == NULL) return;
    if (m->kind != MOVE_RESHARD) {
        buf_putf(&a->refusal, "; give the keyspace MODE raft or primary");
        return;
    }
    buf_putf(&a->refusal, "; nothing was changed");
    for (enum obstacle kind = 1; kind < OBSTACLE_END; kind++)
        if (m->obstacles[kind].count > 0)
            buf_putf(&a->refusal, "; %s", obstacle_text(kind)->remedy);
}

/* ---- regions ---- */

static bool leaves_regions(const struct move *m)
{
    if (m->from == NULL || m->from->n_regions == 0 || m->ignores_regions) return false;
    switch (m->kind) {
    /* The command names the new REGIONS, or keeps the old ones. warnings.c reports a change. */
    case MOVE_RESHARD: return false;
    case MOVE_BACKUP:
    case MOVE_EXPORT:
    case MOVE_SAVE: return regions_find_row(m->from, m->region) == m->from->n_regions;
    case MOVE_MIRROR:
    case MOVE_RESTORE:
    case MOVE_IMPORT: break;
    }
    return regions_are_widened(m->from, m->to);
}

static void describe_file_region(const struct move *m, struct buf *out)
{
    const char *file = m->kind == MOVE_BACKUP ? "backup" : "file";

    if (m->region_source == REGION_UNKNOWN)
        buf_putf(out,
                 ", but the %s is in an unknown region; keep the %s in those regions, and "
                 "name its region with --region%s",
                 file, file, m->kind == MOVE_BACKUP ? " or the setting backup-region" : "");
    else if (m->region_source == REGION_ASSUMED)
        buf_putf(out,
                 ", but this command has connected to a server outside those regions; name "
                 "the region of the %s with --region, or pass --no-regions",
                 file);
    else
        buf_putf(out,
                 ", but the %s would be in region '%.*s'; store the %s in those regions, or "
                 "pass --no-regions instead of --region",
                 file, BYTES_ARGS(m->region), file);
}

/* Refuses to store keys outside their REGIONS. */
static void check_regions(const struct move *m, struct admission *a)
{
    if (!leaves_regions(m)) return;
    const bool is_tool_file = m->kind == MOVE_BACKUP || m->kind == MOVE_EXPORT;
    /* A guess about the region must not cost the operator a backup. */
    const bool only_warns = m->is_running || (is_tool_file && m->region_source == REGION_UNKNOWN) ||
                            (m->kind == MOVE_BACKUP && m->region_source == REGION_ASSUMED);
    struct buf *out = only_warns ? &a->warnings : refuse(a, "ERR");

    buf_putf(out, "%skeyspace %s has REGIONS ",
             m->kind == MOVE_MIRROR    ? "the source of "
             : m->kind == MOVE_RESTORE ? "the data for "
                                       : "",
             m->keyspace);
    regions_print(out, m->from);
    if (is_tool_file)
        describe_file_region(m, out);
    else if (m->kind == MOVE_SAVE)
        buf_putf(out, ", so this server may not store its keys in an RDB file; send the command to "
                      "a server in those regions, or run `sennit export` there");
    else if (m->kind == MOVE_MIRROR)
        buf_putf(out,
                 ", but the target can store its keys in other regions; give the target "
                 "keyspace such REGIONS, or use --no-regions or the setting mirror-no-regions");
    else
        buf_putf(out, ", but the restore would store its keys in other regions; set REGIONS with "
                      "`sennit keyspace alter`, or pass --no-regions");
    if (only_warns) buf_put_u8(out, '\n');
}

/* ---- the limit on the data size ---- */

/* Returns whether a cache returns to its own options and displaces no other keys. A full cache is
 * always about as large as its limit, and must stay restorable and promotable. */
static bool restores_cache_alone(const struct move *m)
{
    /* No error of the estimate explains twice the limit. A restore fills in sparse strings. */
    if (m->kind == MOVE_RESTORE && m->to->maxmemory_bytes > 0 &&
        m->size.needed_bytes / 2 > m->size.limit_bytes)
        return false;
    return (m->kind == MOVE_RESTORE || m->kind == MOVE_MIRROR) && m->size.live_bytes == 0 &&
           m->from != NULL && m->from->maxmemory_bytes == m->to->maxmemory_bytes &&
           m->from->evict == m->to->evict && policy_column(m->from) == policy_column(m->to);
}

static void describe_limit(const struct move *m, struct buf *out)
{
    char limit[UNIT_TEXT_MAX];

    format_human_size(m->size.limit_bytes, limit);
    if (!policy_shares_server_limit(m->to))
        buf_putf(out, "keyspace %s is limited to %s", m->keyspace, limit);
    else
        buf_putf(out, "keyspace %s and all others with EVICT but no MAXMEMORY are limited to %s",
                 m->keyspace, limit);
    if (m->size.server != NULL) buf_putf(out, " on server '%s'", m->size.server);
}

static void describe_excess(const struct move *m, const char *verb, struct buf *out)
{
    const struct move_size *z = &m->size;
    const bool has_live_keys = z->live_bytes > 0;
    char total[UNIT_TEXT_MAX];

    describe_limit(m, out);
    if (m->kind == MOVE_RESHARD)
        buf_putf(out, ", but with the new shards of MODE %s the keys",
                 policy_mode_name(m->to->mode));
    else if (z->accuracy == SIZE_MEASURED)
        buf_putf(out, ", but the keys");
    else
        buf_putf(out, ", but %s of the %s", has_live_keys ? "its keys and those" : "the keys",
                 m->kind == MOVE_RESTORE  ? "backup"
                 : m->kind == MOVE_MIRROR ? "source"
                                          : "file");
    buf_putf(out, " need about %s, so keys %s be %s",
             format_human_size(z->live_bytes + z->needed_bytes, total), verb,
             m->to->evict != EVICT_NONE ? "evicted" : "refused");
    if (m->kind == MOVE_MIRROR) buf_putf(out, " after the promotion");
}

static void append_size_remedy(const struct move *m, struct buf *out)
{
    if (policy_shares_server_limit(m->to))
        buf_putf(out, "; raise the setting memory, or give the keyspace a MAXMEMORY or EVICT none");
    else
        buf_putf(out, "; raise MAXMEMORY");
    if (m->kind == MOVE_RESHARD)
        buf_putf(out, " in this command");
    else
        buf_putf(out, " with `sennit keyspace create` or `alter`");
}

/* Returns the size that the keys may have. They may stay above a limit that they already exceed. */
static uint64_t allowed_bytes(const struct move_size *z)
{
    return max_u64(z->limit_bytes, z->live_bytes + z->old_bytes);
}

static void check_unknown_size(const struct move *m, struct admission *a)
{
    if (m->kind == MOVE_RESHARD)
        buf_putf(&a->warnings,
                 "the new size of keyspace %s is unknown until all servers are upgraded; if the "
                 "keys exceed MAXMEMORY or the shared limit, keys will be %s\n",
                 m->keyspace, m->to->evict != EVICT_NONE ? "evicted" : "refused");
    else if (m->to->evict != EVICT_NONE)
        buf_putf(refuse(a, "ERR"),
                 "keyspace %s would get EVICT %s, which could evict its existing keys; set EVICT "
                 "and MAXMEMORY with `sennit keyspace alter` first",
                 m->keyspace, policy_evict_name(m->to->evict));
}

static void check_size(const struct move *m, struct admission *a)
{
    const struct move_size *z = &m->size;
    const uint64_t total = z->live_bytes + z->needed_bytes, allowed = allowed_bytes(z);
    const bool is_measured_later = m->kind == MOVE_RESHARD && z->accuracy == SIZE_ESTIMATED;
    const uint64_t margin = is_measured_later ? allowed / WARNING_MARGIN_DIVISOR : 0;

    if (z->limit_bytes == 0) return;
    if (z->accuracy == SIZE_UNKNOWN) {
        check_unknown_size(m, a);
        return;
    }
    if (z->evicted_keys == 0 && (z->needed_bytes == 0 || total <= allowed - margin)) return;
    /* A promotion is urgent, so only an eviction is a reason to refuse it. */
    const bool keeps_all_keys = m->kind == MOVE_MIRROR && z->accuracy == SIZE_MEASURED &&
                                m->to->evict == EVICT_NONE;
    const bool only_warns = restores_cache_alone(m) || m->is_running || keeps_all_keys ||
                            (is_measured_later &&
                             total - z->needed_bytes / ESTIMATE_ERROR_DIVISOR <= allowed);
    struct buf *out = only_warns ? &a->warnings : refuse(a, "BADPOLICY");
    if (z->evicted_keys > 0) {
        describe_limit(m, out);
        buf_putf(out, ", and %llu keys were evicted while the keys were loaded",
                 (unsigned long long)z->evicted_keys);
    } else {
        describe_excess(m, only_warns ? "may" : "would", out);
    }
    if (only_warns && is_measured_later) buf_putf(out, "; the resharding is then cancelled");
    append_size_remedy(m, out);
    if (only_warns) buf_put_u8(out, '\n');
}

/* ---- the disks ---- */

uint64_t admission_disk_bytes(uint64_t data_bytes, uint32_t n_hash_slots)
{
    /* The write-ahead log has the newest part of the copy too. */
    enum { COPY_PERCENT = 125 };

    return (uint64_t)((double)data_bytes * n_hash_slots / SLOTS * COPY_PERCENT / 100);
}

static void check_disk(const struct move *m, struct admission *a)
{
    const struct move_disk *d = &m->disk;

    if (d->needed_bytes <= d->free_bytes) return;
    buf_putf(refuse(a, "FULL"),
             "the %s needs about %llu MB of disk space on server '%s', but only %llu MB "
             "are free beyond the store's reserve; nothing was changed",
             m->kind == MOVE_MIRROR ? "copy" : "resharding",
             (unsigned long long)(d->needed_bytes + 999999) / 1000000, d->server,
             (unsigned long long)d->free_bytes / 1000000);
}

bool admission_check(const struct move *move, struct admission *out)
{
    check(out->code == NULL);
    check_obstacles(move, out);
    if (out->code == NULL) check_regions(move, out);
    if (out->code == NULL) check_size(move, out);
    if (out->code == NULL) check_disk(move, out);
    return out->code == NULL;
}
