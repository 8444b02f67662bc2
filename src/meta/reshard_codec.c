/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and applies the records of resharding. See reshard_codec.h. */
#include "meta/reshard_codec.h"

#include <stdio.h>

#include "meta/record.h"
#include "meta/reshard.h"

enum {
    CUTOVER_KEY_MAX = 16,
    /* A staging keyspace is named NAME~ID. NAME is cut to this length, to leave space for "~" and a
     * 32-bit id. */
    STAGING_STEM_MAX = META_NAME_MAX - 11,
};

/* ---- the staging keyspace ---- */

static bool are_sources_staged(const struct meta_reshard *r)
{
    return r->phase == RESHARD_CLEANING && r->kind == RESHARD_SHARDS;
}

/* Returns the options of the destinations before the cutover. The destinations are placed
 * as `planned` says, but sync every write and have no limit on their data. Destinations with a
 * leader commit like MODE raft. */
static struct policy destination_policy(const struct policy *planned)
{
    const bool has_leader = policy_has_capability(planned, CAPABILITY_LEADER);
    struct policy p = policy_default(has_leader ? MODE_RAFT : planned->mode);

    p.conflict = planned->conflict;
    p.strict = planned->strict;
    p.has_whole_documents = planned->has_whole_documents;
    p.script = planned->script;
    p.replicas = planned->replicas;
    p.learners = planned->learners;
    p.n_regions = planned->n_regions;
    memcpy(p.regions, planned->regions, sizeof p.regions);
    p.survive = planned->survive;
    p.shards = planned->shards;
    p.mirror = planned->mirror;
    /* Only a shard with a limit measures its data, which the cutover needs for the real limit. */
    if (policy_has_memory_options(planned) && !planned->mirror) p.maxmemory_bytes = INT64_MAX;
    return p;
}

struct meta_keyspace reshard_staging_keyspace(const struct reshard_record *record)
{
    const struct meta_reshard *r = &record->reshard;
    struct meta_keyspace k = {.id = r->staging, .state = KEYSPACE_STAGING};
    char name[META_NAME_MAX + 1];

    if (are_sources_staged(r))
        k.policy = record->source_policy;
    else if (r->phase == RESHARD_COPYING || r->phase == RESHARD_SEALING)
        k.policy = destination_policy(&record->planned.policy);
    else
        return (struct meta_keyspace){.id = 0};
    /* No user's keyspace can have a "~" in its name. */
    snprintf(name, sizeof name, "%.*s~%u", STAGING_STEM_MAX, record->planned.name.at, k.id);
    meta_text_set(&k.name, bytes_of_str(name));
    return k;
}

struct reshard_record reshard_record_from_meta(const struct meta *m)
{
    return (struct reshard_record){m->reshard, m->planned, m->staging.policy};
}

/* ---- writing ---- */

static void encode_shard_lists(struct buf *out, struct group_list sources,
                               struct group_range destinations)
{
    buf_put_u32(out, destinations.first.v);
    buf_put_u32(out, destinations.n);
    buf_put_u32(out, sources.n);
    for (uint32_t i = 0; i < sources.n; i++)
        buf_put_u32(out, sources.at[i].v);
}

static void encode_keyspace_blob(struct buf *out, const struct meta_keyspace *k)
{
    struct buf value = buf_new(out->mem);

    record_keyspace_encode(&value, k);
    buf_put_blob(out, buf_bytes(&value));
    buf_free(&value);
}

static void encode_logical_fields(struct buf *out, const struct meta_reshard *r)
{
    buf_put_u8(out, (uint8_t)r->source_mode);
    buf_put_u8(out, (uint8_t)r->siblings);
    buf_put_u64(out, r->source_versions);
    for (uint32_t i = 0; i < r->sources.n; i++)
        buf_put_u32(out, r->senders[i].v);
    if (r->failed_key.len > 0) buf_put_blob(out, failed_key_for(&r->failed_key, VIEWER_CLUSTER));
}

void reshard_record_put(struct buf *effects, const struct meta *m,
                        const struct reshard_record *record)
{
    const struct meta_reshard *r = &record->reshard;
    struct buf v = record_value_new(effects);

    buf_put_u64(&v, r->round);
    if (r->id != 0) {
        buf_put_u32(&v, r->id);
        buf_put_u8(&v, (uint8_t)r->phase);
        buf_put_u8(&v, (uint8_t)r->kind);
        buf_put_u8(&v, (uint8_t)r->failure);
        buf_put_u8(&v, r->cancelled);
        buf_put_u32(&v, r->staging);
        buf_put_u32(&v, r->attempt);
        encode_shard_lists(&v, r->sources, r->destinations);
        encode_keyspace_blob(&v, &record->planned);
    }
    if (are_sources_staged(r)) {
        struct meta_keyspace former = record->planned;
        former.policy = record->source_policy;
        encode_keyspace_blob(&v, &former);
    }
    if (r->failure == RESHARD_FAILURE_ATTACHED_KEY)
        buf_put_blob(&v, failed_key_for(&r->failed_key, VIEWER_CLUSTER));
    if (r->is_logical) encode_logical_fields(&v, r);
    record_put_encoded(effects, BYTES_OF("r"), &v, m->reshard.id == 0 && m->reshard.round == 0);
}

static struct bytes cutover_key(char key[CUTOVER_KEY_MAX], const struct meta_cutover *c)
{
    snprintf(key, CUTOVER_KEY_MAX, "h/%u", c->destinations.first.v);
    return bytes_of_str(key);
}

void reshard_append_cutover_put(struct buf *effects, const struct meta_cutover *cutover)
{
    struct buf v = record_value_new(effects);
    char key[CUTOVER_KEY_MAX];

    buf_put_u8(&v, (uint8_t)cutover->kind);
    buf_put_u32(&v, cutover->keyspace);
    buf_put_u64(&v, cutover->round);
    encode_shard_lists(&v, cutover->sources, cutover->destinations);
    if (cutover->epoch > 0 || cutover->source_mode != 0) buf_put_u32(&v, cutover->epoch);
    if (cutover->source_mode != 0) {
        buf_put_u8(&v, (uint8_t)cutover->source_mode);
        buf_put_u8(&v, (uint8_t)cutover->destination_mode);
    }
    record_put_encoded(effects, cutover_key(key, cutover), &v, true);
}

void reshard_append_cutover_delete(struct buf *effects, const struct meta_cutover *cutover)
{
    char key[CUTOVER_KEY_MAX];

    record_delete(effects, cutover_key(key, cutover));
}

/* ---- reading ---- */

static void free_group_list(struct meta *m, struct group_list list)
{
    mem_free(m->mem, (void *)(uintptr_t)list.at, list.n * sizeof *list.at);
}

/* Reads a byte whose value must be at least `min` and below `end`. */
static bool decode_enum_byte(struct cursor *in, uint8_t min, uint8_t end, uint8_t *out)
{
    return get_u8(in, out) && *out >= min && *out < end;
}

static bool is_valid_shard_count(uint32_t n)
{
    return n >= 1 && n <= POLICY_SHARDS_MAX;
}

/* Reads the output of encode_shard_lists(). On success, the caller must free `sources`. */
static bool decode_shard_lists(struct meta *m, struct cursor *in, struct group_list *sources,
                               struct group_range *destinations)
{
    uint32_t n;

    if (!get_u32(in, &destinations->first.v) || !get_u32(in, &destinations->n) || !get_u32(in, &n))
        return false;
    if (!is_valid_shard_count(destinations->n) || !is_valid_shard_count(n) ||
        destinations->first.v == META_GROUP || cursor_remaining(in) < n * sizeof(uint32_t))
        return false;
    struct group_id *ids = mem_alloc(m->mem, n * sizeof *ids);
    for (uint32_t i = 0; i < n; i++)
        check(get_u32(in, &ids[i].v));
    *sources = (struct group_list){ids, n};
    return true;
}

static bool decode_keyspace_blob(struct cursor *in, struct meta_keyspace *out)
{
    struct bytes value;

    return get_blob(in, &value) && record_keyspace_decode(value, out);
}

static bool decode_mode(struct cursor *in, enum policy_mode *out)
{
    uint8_t mode;

    if (!decode_enum_byte(in, MODE_PRIMARY, MODE_END, &mode)) return false;
    *out = (enum policy_mode)mode;
    return true;
}

/* Reads the output of encode_logical_fields(). The caller must call free_shard_lists(). */
static bool decode_logical_fields(struct meta *m, struct cursor *in, struct meta_reshard *r)
{
    uint8_t siblings;
    struct bytes key;

    if (!decode_mode(in, &r->source_mode) ||
        !decode_enum_byte(in, 0, RESHARD_SIBLINGS_END, &siblings) ||
        !get_u64(in, &r->source_versions) || cursor_remaining(in) < r->sources.n * sizeof(uint32_t))
        return false;
    struct server_id *senders = mem_alloc(m->mem, r->sources.n * sizeof *senders);
    for (uint32_t i = 0; i < r->sources.n; i++)
        check(get_u32(in, &senders[i].v));
    r->senders = senders;
    r->siblings = (enum reshard_siblings)siblings;
    r->is_logical = true;
    if (cursor_remaining(in) == 0) return true;
    if (!r->cancelled || !get_blob(in, &key)) return false;
    r->failed_key = failed_key_of(key);
    return key.len > 0 && key.len == r->failed_key.len;
}

static void free_shard_lists(struct meta *m, const struct meta_reshard *r)
{
    if (r->is_logical)
        mem_free(m->mem, (void *)(uintptr_t)r->senders, r->sources.n * sizeof *r->senders);
    free_group_list(m, r->sources);
}

/* Replaces the merge script of `p`, which points into a stored value, with a copy. */
static void copy_script(struct meta *m, struct policy *p)
{
    uint8_t *copy = p->script.len == 0 ? NULL : mem_alloc(m->mem, p->script.len);

    if (copy != NULL) memcpy(copy, p->script.at, p->script.len);
    p->script.at = copy;
}

/* Frees what the record "r" uses in `m`. Destinations share the script of m->planned. */
static void free_applied_record(struct meta *m)
{
    const struct bytes planned = m->planned.policy.script, staged = m->staging.policy.script;

    if (are_sources_staged(&m->reshard)) mem_free(m->mem, (void *)(uintptr_t)staged.at, staged.len);
    mem_free(m->mem, (void *)(uintptr_t)planned.at, planned.len);
    free_shard_lists(m, &m->reshard);
}

/* Reads the fields after the round. The caller must call free_shard_lists(). */
static bool decode_reshard_fields(struct meta *m, struct cursor *in, struct reshard_record *out)
{
    struct meta_reshard *r = &out->reshard;
    struct meta_keyspace former;
    uint8_t phase, kind, failure, cancelled;

    if (!get_u32(in, &r->id) || r->id == 0 || !decode_enum_byte(in, 0, RESHARD_PHASE_END, &phase) ||
        !decode_enum_byte(in, 1, RESHARD_KIND_END, &kind) ||
        !decode_enum_byte(in, 0, RESHARD_FAILURE_END, &failure) ||
        !decode_enum_byte(in, 0, 2, &cancelled))
        return false;
    if (!get_u32(in, &r->staging) || r->staging < r->id || !get_u32(in, &r->attempt) ||
        !decode_shard_lists(m, in, &r->sources, &r->destinations) ||
        !decode_keyspace_blob(in, &out->planned))
        return false;
    r->phase = (enum reshard_phase)phase;
    r->kind = (enum reshard_kind)kind;
    r->failure = (enum reshard_failure)failure;
    r->cancelled = cancelled == 1;
    r->keyspace = out->planned.id;
    r->source = r->kind == RESHARD_ADOPT ? KEYSPACE_DEFAULT : r->keyspace;
    former = out->planned;
    if (are_sources_staged(r)) {
        if (!decode_keyspace_blob(in, &former)) return false;
        out->source_policy = former.policy;
    }
    if (r->failure == RESHARD_FAILURE_ATTACHED_KEY) {
        struct bytes key;
        if (!get_blob(in, &key)) return false;
        r->failed_key = failed_key_of(key);
    }
    if (cursor_remaining(in) > 0) return decode_logical_fields(m, in, r);
    return !reshard_is_logical(&former.policy, &out->planned.policy);
}

bool reshard_record_apply(struct meta *m, struct bytes value)
{
    struct cursor in = cursor_of(value);
    struct reshard_record record = {.reshard.id = 0};

    if (!record_check_version(&in) || !get_u64(&in, &record.reshard.round)) return false;
    if ((cursor_remaining(&in) > 0 && !decode_reshard_fields(m, &in, &record)) ||
        cursor_remaining(&in) > 0) {
        free_shard_lists(m, &record.reshard);
        return false;
    }
    copy_script(m, &record.planned.policy);
    copy_script(m, &record.source_policy);
    free_applied_record(m);
    m->reshard = record.reshard;
    m->planned = record.planned;
    m->staging = reshard_staging_keyspace(&record);
    return true;
}

/* Returns the index of a cutover in the history, or the index at which to insert it. */
static uint32_t cutover_index(const struct meta *m, uint32_t first_destination)
{
    uint32_t at = m->n_cutovers;

    while (at > 0 && m->cutovers[at - 1].destinations.first.v >= first_destination)
        at--;
    return at;
}

static void resize_history(struct meta *m, uint32_t n)
{
    const size_t size = sizeof *m->cutovers;

    m->cutovers = mem_resize(m->mem, m->cutovers, m->n_cutovers * size, n * size);
    m->n_cutovers = n;
}

void reshard_cutover_remove(struct meta *m, uint32_t first_destination)
{
    const uint32_t at = cutover_index(m, first_destination);

    if (at == m->n_cutovers || m->cutovers[at].destinations.first.v != first_destination) return;
    free_group_list(m, m->cutovers[at].sources);
    memmove(&m->cutovers[at], &m->cutovers[at + 1], (m->n_cutovers - at - 1) * sizeof *m->cutovers);
    resize_history(m, m->n_cutovers - 1);
}

/* Reads the optional end of a cutover's record. */
static bool decode_cutover_extension(struct cursor *in, struct meta_cutover *c)
{
    if (cursor_remaining(in) == 0) return true;
    if (!get_u32(in, &c->epoch)) return false;
    if (cursor_remaining(in) == 0) return c->epoch > 0;
    return decode_mode(in, &c->source_mode) && decode_mode(in, &c->destination_mode);
}

bool reshard_cutover_apply(struct meta *m, uint32_t first_destination, struct bytes value)
{
    struct cursor in = cursor_of(value);
    struct meta_cutover c = {.epoch = 0};
    uint8_t kind;

    if (!record_check_version(&in) || !decode_enum_byte(&in, 1, RESHARD_KIND_END, &kind) ||
        !get_u32(&in, &c.keyspace) || !get_u64(&in, &c.round) ||
        !decode_shard_lists(m, &in, &c.sources, &c.destinations))
        return false;
    if (!decode_cutover_extension(&in, &c) || cursor_remaining(&in) > 0 ||
        c.destinations.first.v != first_destination) {
        free_group_list(m, c.sources);
        return false;
    }
    c.kind = (enum reshard_kind)kind;
    reshard_cutover_remove(m, first_destination);
    const uint32_t at = cutover_index(m, first_destination);
    resize_history(m, m->n_cutovers + 1);
    check(m->cutovers != NULL);
    memmove(&m->cutovers[at + 1], &m->cutovers[at], (m->n_cutovers - at - 1) * sizeof *m->cutovers);
    m->cutovers[at] = c;
    return true;
}

void reshard_records_free(struct meta *m)
{
    for (uint32_t i = 0; i < m->n_cutovers; i++)
        free_group_list(m, m->cutovers[i].sources);
    resize_history(m, 0);
    free_applied_record(m);
}
