/* SPDX-License-Identifier: Apache-2.0 */
/* Maintains the in-memory copy of the cluster metadata, and routes keys to shards.
 * Records may arrive in any order, for example a shard before its keyspace, because a
 * rebuild reads them in storage order. */
#include "meta/meta.h"

#include <stdio.h>

#include "base/hash.h"
#include "meta/former_shard.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "meta/reshard_codec.h"

enum { CAP_MIN = 8 };

/* The shards of one keyspace, sorted by hash slot. */
struct keyspace_shard_list {
    struct meta_shard **shards;
    uint32_t n_shards;
};

/* ---- arrays of pointers ---- */

/* Returns the allocated size in bytes of an array of `n` pointers. The capacity is the
 * next power of two, so the capacity need not be stored. */
static size_t array_capacity_bytes(uint32_t n)
{
    size_t cap = CAP_MIN;

    while (cap < n)
        cap *= 2;
    return n == 0 ? 0 : cap * sizeof(void *);
}

/* Makes space for one more pointer at index `at`. Returns the array, which may have
 * moved. */
static void *array_open_gap(struct mem *mem, void *array, uint32_t n, uint32_t at)
{
    uint8_t *p = array;

    if (array_capacity_bytes(n + 1) != array_capacity_bytes(n))
        p = mem_resize(mem, p, array_capacity_bytes(n), array_capacity_bytes(n + 1));
    uint8_t *gap = p + at * sizeof(void *);
    memmove(gap + sizeof(void *), gap, (n - at) * sizeof(void *));
    return p;
}

static void *array_close_gap(struct mem *mem, void *array, uint32_t n, uint32_t at)
{
    uint8_t *p = array;
    uint8_t *gap = p + at * sizeof(void *);

    memmove(gap, gap + sizeof(void *), (n - at - 1) * sizeof(void *));
    if (array_capacity_bytes(n - 1) == array_capacity_bytes(n)) return p;
    return mem_resize(mem, p, array_capacity_bytes(n), array_capacity_bytes(n - 1));
}

/* Server, keyspace and shard records all start with their id. */
static_assert(offsetof(struct meta_server, id) == 0, "read by id_at()");
static_assert(offsetof(struct meta_keyspace, id) == 0, "read by id_at()");
static_assert(offsetof(struct meta_shard, group) == 0, "read by id_at()");

static uint32_t record_id_at(const void *array, uint32_t i)
{
    const uint8_t *record;
    uint32_t id;

    memcpy(&record, (const uint8_t *)array + i * sizeof record, sizeof record);
    memcpy(&id, record, sizeof id);
    return id;
}

/* Returns the index of the record with this id in a sorted array, or the index at which
 * to insert the record. */
static uint32_t lower_bound_by_id(const void *array, uint32_t n, uint32_t id)
{
    uint32_t lo = 0, hi = n;

    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (record_id_at(array, mid) < id)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

/* ---- shards of a keyspace ---- */

/* Returns the index of the first shard whose hash slots start at `slot` or later. */
static uint32_t lower_bound_by_slot(const struct keyspace_shard_list *l, uint32_t slot)
{
    uint32_t lo = 0, hi = l->n_shards;

    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo) / 2;
        if (l->shards[mid]->slot_first < slot)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static void add_to_keyspace_shards(struct meta *m, struct meta_shard *s)
{
    struct keyspace_shard_list *l = hmap_find(&m->by_keyspace, s->keyspace);

    if (l == NULL) {
        l = mem_alloc_zeroed(m->mem, sizeof *l);
        hmap_put(&m->by_keyspace, s->keyspace, l);
    }
    const uint32_t at = lower_bound_by_slot(l, s->slot_first);
    l->shards = array_open_gap(m->mem, l->shards, l->n_shards, at);
    l->shards[at] = s;
    l->n_shards++;
}

static void remove_from_keyspace_shards(struct meta *m, const struct meta_shard *s)
{
    struct keyspace_shard_list *l = hmap_find(&m->by_keyspace, s->keyspace);
    uint32_t at = 0;

    check(l != NULL);
    while (at < l->n_shards && l->shards[at] != s)
        at++;
    check(at < l->n_shards);
    l->shards = array_close_gap(m->mem, l->shards, l->n_shards, at);
    l->n_shards--;
    if (l->n_shards > 0) return;
    hmap_remove(&m->by_keyspace, s->keyspace);
    mem_free(m->mem, l, sizeof *l);
}

/* ---- changes ---- */

static uint64_t keyspace_name_hash(const struct meta_keyspace *k)
{
    return hash64(meta_text_bytes(&k->name));
}

static bool apply_cluster_record(struct meta *m, struct bytes value)
{
    struct meta_cluster c;

    if (!record_cluster_decode(value, &c)) return false;
    if (c.feature_level > m->supported_level) return false;
    m->cluster = c;
    m->has_cluster = true;
    return true;
}

static bool apply_server_record(struct meta *m, uint32_t id, struct bytes value)
{
    struct meta_server record;

    if (!record_server_decode(value, &record) || record.id.v != id) return false;

    const uint32_t at = lower_bound_by_id(m->servers, m->n_servers, id);
    if (at == m->n_servers || m->servers[at]->id.v != id) {
        m->servers = array_open_gap(m->mem, m->servers, m->n_servers, at);
        m->servers[at] = mem_alloc(m->mem, sizeof record);
        m->n_servers++;
    }
    *m->servers[at] = record;
    return true;
}

static void remove_server(struct meta *m, uint32_t id)
{
    const uint32_t at = lower_bound_by_id(m->servers, m->n_servers, id);

    if (at == m->n_servers || m->servers[at]->id.v != id) return;
    mem_free(m->mem, m->servers[at], sizeof *m->servers[at]);
    m->servers = array_close_gap(m->mem, m->servers, m->n_servers, at);
    m->n_servers--;
}

/* Returns a copy of `script` that the metadata owns, and frees the previous copy
 * `old`. */
static struct bytes replace_merge_script(struct meta *m, struct bytes old, struct bytes script)
{
    uint8_t *at = script.len == 0 ? NULL : mem_alloc(m->mem, script.len);

    if (at != NULL) memcpy(at, script.at, script.len);
    mem_free(m->mem, (void *)(uintptr_t)old.at, old.len);
    return (struct bytes){at, script.len};
}

static void remove_keyspace(struct meta *m, const struct meta_keyspace *k)
{
    const uint32_t at = lower_bound_by_id(m->keyspaces, m->n_keyspaces, k->id);
    const uint64_t hash = keyspace_name_hash(k);

    hmap_remove(&m->by_name, hash);
    (void)replace_merge_script(m, k->policy.script, (struct bytes){NULL, 0});
    mem_free(m->mem, m->keyspaces[at], sizeof *m->keyspaces[at]);
    m->keyspaces = array_close_gap(m->mem, m->keyspaces, m->n_keyspaces, at);
    m->n_keyspaces--;

    /* m->by_name holds only one keyspace per name hash. If another keyspace's name has
     * the same hash as the removed one, put that keyspace in the map. */
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (keyspace_name_hash(m->keyspaces[i]) == hash)
            hmap_put(&m->by_name, hash, m->keyspaces[i]);
}

/* Returns the keyspace with this id in m->keyspaces, or NULL. */
static const struct meta_keyspace *find_listed_keyspace(const struct meta *m, uint32_t id)
{
    const uint32_t at = lower_bound_by_id(m->keyspaces, m->n_keyspaces, id);

    return at < m->n_keyspaces && m->keyspaces[at]->id == id ? m->keyspaces[at] : NULL;
}

static bool apply_keyspace_record(struct meta *m, struct bytes name, struct bytes value)
{
    struct meta_keyspace record;

    if (!record_keyspace_decode(value, &record)) return false;
    if (!bytes_equal(meta_text_bytes(&record.name), name)) return false;

    const struct meta_keyspace *of_name = meta_keyspace_by_name(m, name);
    const struct meta_keyspace *of_id = find_listed_keyspace(m, record.id);
    if (of_id != NULL && of_id != of_name) return false;
    if (of_name != NULL && of_id == NULL) remove_keyspace(m, of_name);

    const uint32_t at = lower_bound_by_id(m->keyspaces, m->n_keyspaces, record.id);
    const struct bytes old = of_id == NULL ? (struct bytes){NULL, 0} : of_id->policy.script;
    record.policy.script = replace_merge_script(m, old, record.policy.script);
    if (of_id == NULL) {
        m->keyspaces = array_open_gap(m->mem, m->keyspaces, m->n_keyspaces, at);
        m->keyspaces[at] = mem_alloc(m->mem, sizeof record);
        m->n_keyspaces++;
    }
    *m->keyspaces[at] = record;
    if (of_id == NULL) hmap_put(&m->by_name, keyspace_name_hash(&record), m->keyspaces[at]);
    return true;
}

/* Adds a shard to its keyspace's list. Also adds it to m->shards, unless a resharding has replaced
 * the shard. */
static void index_shard(struct meta *m, struct meta_shard *s)
{
    add_to_keyspace_shards(m, s);
    if (meta_is_former_shard(s)) return;
    const uint32_t at = lower_bound_by_id(m->shards, m->n_shards, s->group.v);
    m->shards = array_open_gap(m->mem, m->shards, m->n_shards, at);
    m->shards[at] = s;
    m->n_shards++;
}

static void unindex_shard(struct meta *m, const struct meta_shard *s)
{
    remove_from_keyspace_shards(m, s);
    if (meta_is_former_shard(s)) return;
    const uint32_t at = lower_bound_by_id(m->shards, m->n_shards, s->group.v);
    m->shards = array_close_gap(m->mem, m->shards, m->n_shards, at);
    m->n_shards--;
}

static bool apply_shard_record(struct meta *m, uint32_t group, struct bytes value)
{
    struct meta_shard record;

    if (!record_shard_decode(value, &record) || record.group.v != group) return false;
    /* Record the metadata version that includes this change. meta_apply() increments
     * m->version only after this function returns. */
    record.changed_at_version = m->version + 1;

    struct meta_shard *s = hmap_find(&m->by_group, group);
    if (s == NULL) {
        s = mem_alloc(m->mem, sizeof *s);
        hmap_put(&m->by_group, group, s);
        *s = record;
        index_shard(m, s);
        return true;
    }
    const bool moved = s->keyspace != record.keyspace || s->slot_first != record.slot_first;
    if (moved) unindex_shard(m, s);
    *s = record;
    if (moved) index_shard(m, s);
    return true;
}

static void remove_shard(struct meta *m, uint32_t group)
{
    struct meta_shard *s = hmap_remove(&m->by_group, group);

    if (s == NULL) return;
    unindex_shard(m, s);
    mem_free(m->mem, s, sizeof *s);
}

static bool apply_record_put(struct meta *m, const struct meta_record_key *key, struct bytes value)
{
    switch (key->kind) {
    case RECORD_CLUSTER: return apply_cluster_record(m, value);
    case RECORD_SERVER: return apply_server_record(m, key->id, value);
    case RECORD_KEYSPACE: return apply_keyspace_record(m, key->name, value);
    /* Function libraries are not kept in struct meta; meta_apply_library_effect() applies these
     * records. */
    case RECORD_LIBRARY: return true;
    case RECORD_SHARD: return apply_shard_record(m, key->id, value);
    case RECORD_RESHARD: return reshard_record_apply(m, value);
    case RECORD_CUTOVER: return reshard_cutover_apply(m, key->id, value);
    case RECORD_COMMIT_TIME: return record_commit_time_decode(value, &m->commit_ms);
    }
    return false;
}

static bool apply_record_delete(struct meta *m, const struct meta_record_key *key)
{
    const struct meta_keyspace *k;

    switch (key->kind) {
    case RECORD_CLUSTER:
    case RECORD_COMMIT_TIME:
    case RECORD_RESHARD: return false; /* These records are never deleted. */
    case RECORD_CUTOVER: reshard_cutover_remove(m, key->id); return true;
    case RECORD_SERVER: remove_server(m, key->id); return true;
    case RECORD_KEYSPACE:
        k = meta_keyspace_by_name(m, key->name);
        if (k != NULL) remove_keyspace(m, k);
        return true;
    case RECORD_LIBRARY: return true;
    case RECORD_SHARD: remove_shard(m, key->id); return true;
    }
    return false;
}

/* Rebuilds m->databases from all keyspaces. An incremental update would be wrong: SWAPDB
 * changes two keyspace records in turn, and between the two changes both keyspaces have
 * the same database number. */
static void rebuild_database_index(struct meta *m)
{
    memset(m->databases, 0, sizeof m->databases);
    for (uint32_t i = 0; i < m->n_keyspaces; i++) {
        const struct meta_keyspace *k = m->keyspaces[i];
        if (k->policy.is_numbered_db || k->id == KEYSPACE_DEFAULT)
            m->databases[k->policy.database] = k;
    }
}

bool meta_apply(struct meta *m, const struct effect *e)
{
    struct meta_record_key key;
    bool known = false;
    const uint32_t n_keyspaces = m->n_keyspaces;

    if (e->kind != EFFECT_PUT && e->kind != EFFECT_DELETE) return false;
    if (e->field.len > 0 || !record_key_decode(e->key, &key)) return false;
    if (e->kind == EFFECT_DELETE) known = apply_record_delete(m, &key);
    if (e->kind == EFFECT_PUT && e->type == ITEM_STRING)
        known = apply_record_put(m, &key, e->value);
    if (!known || key.kind == RECORD_COMMIT_TIME) return known;
    m->version++;
    if (key.kind != RECORD_SHARD) m->version_non_shard = m->version;
    if (key.kind != RECORD_KEYSPACE) return true;
    rebuild_database_index(m);
    /* A change of version_keyspaces aborts clients' WATCHes, because keys may have moved.
     * Creating a numbered database moves no key, so leave the version unchanged in that
     * case. */
    if (m->n_keyspaces <= n_keyspaces || !meta_keyspace_by_name(m, key.name)->policy.is_numbered_db)
        m->version_keyspaces = m->version;
    return true;
}

void meta_init(struct meta *m, struct mem *mem, uint32_t supported_level)
{
    *m = (struct meta){
        .mem = mem,
        .supported_level = supported_level,
        .former = meta_former_keyspace(),
        .by_name = hmap_new(mem),
        .by_group = hmap_new(mem),
        .by_keyspace = hmap_new(mem),
    };
}

void meta_free(struct meta *m)
{
    while (m->n_servers > 0)
        remove_server(m, m->servers[m->n_servers - 1]->id.v);
    while (m->n_keyspaces > 0)
        remove_keyspace(m, m->keyspaces[m->n_keyspaces - 1]);
    while (m->n_shards > 0)
        remove_shard(m, m->shards[m->n_shards - 1]->group.v);
    for (const struct meta_shard *s; (s = meta_keyspace_shard_at(m, KEYSPACE_FORMER, 0)) != NULL;)
        remove_shard(m, s->group.v);
    reshard_records_free(m);
    hmap_free(&m->by_name);
    hmap_free(&m->by_group);
    hmap_free(&m->by_keyspace);
    meta_init(m, m->mem, m->supported_level);
}

/* ---- lookups ---- */

uint32_t meta_server_index(const struct meta *m, struct server_id id)
{
    /* Fast path: until a server is removed, ids are consecutive and the index is the id minus 1. */
    if (id.v - 1 < m->n_servers && m->servers[id.v - 1]->id.v == id.v) return id.v - 1;
    const uint32_t at = lower_bound_by_id(m->servers, m->n_servers, id.v);

    return at < m->n_servers && m->servers[at]->id.v == id.v ? at : m->n_servers;
}

const struct meta_server *meta_server(const struct meta *m, struct server_id id)
{
    const uint32_t at = meta_server_index(m, id);

    return at < m->n_servers ? m->servers[at] : NULL;
}

const char *meta_server_name(const struct meta *m, struct server_id id)
{
    const struct meta_server *server = meta_server(m, id);

    return server == NULL ? "?" : server->name.at;
}

const char *meta_server_label(const struct meta *m, struct server_id id, char out[META_LABEL_MAX])
{
    const struct meta_server *server = meta_server(m, id);

    if (server == NULL)
        snprintf(out, META_LABEL_MAX, "%u", id.v);
    else
        snprintf(out, META_LABEL_MAX, "'%.*s'", META_NAME_MAX, server->name.at);
    return out;
}

struct bytes meta_server_region(const struct meta *m, struct server_id id)
{
    const struct meta_server *server = meta_server(m, id);

    return server == NULL ? BYTES_OF("") : meta_text_bytes(&server->region);
}

bool meta_same_region(const struct meta *m, struct server_id a, struct server_id b)
{
    return bytes_equal(meta_server_region(m, a), meta_server_region(m, b));
}

const struct meta_server *meta_server_by_name(const struct meta *m, struct bytes name)
{
    for (uint32_t i = 0; i < m->n_servers; i++)
        if (bytes_equal(meta_text_bytes(&m->servers[i]->name), name)) return m->servers[i];
    return NULL;
}

const struct meta_keyspace *meta_keyspace_by_name(const struct meta *m, struct bytes name)
{
    const struct meta_keyspace *k = hmap_find(&m->by_name, hash64(name));

    if (k == NULL || bytes_equal(meta_text_bytes(&k->name), name)) return k;

    /* m->by_name holds one keyspace per name hash, and returned a keyspace with a
     * different name (a hash collision). Fall back to searching all keyspaces. */
    for (uint32_t i = 0; i < m->n_keyspaces; i++)
        if (bytes_equal(meta_text_bytes(&m->keyspaces[i]->name), name)) return m->keyspaces[i];
    return NULL;
}

const struct meta_keyspace *meta_keyspace(const struct meta *m, uint32_t id)
{
    const struct meta_keyspace *k = find_listed_keyspace(m, id);

    if (k != NULL || id == 0) return k;
    if (id == m->staging.id) return &m->staging;
    if (id == KEYSPACE_FORMER) return &m->former;
    return id == m->planned.id && meta_reshard_is_copying(m) ? &m->planned : NULL;
}

const struct meta_shard *meta_shard(const struct meta *m, struct group_id group)
{
    return hmap_find(&m->by_group, group.v);
}

/* Returns keyspace `default`, or NULL if there is none yet. That keyspace has the lowest
 * id and comes first in the array. */
static const struct meta_keyspace *find_default_keyspace(const struct meta *m)
{
    if (m->n_keyspaces == 0 || m->keyspaces[0]->id != KEYSPACE_DEFAULT) return NULL;
    return m->keyspaces[0];
}

bool meta_key_prefix(struct bytes key, struct bytes *name)
{
    if (key.len == 0) return false;

    const bool tagged = key.at[0] == '{';
    const uint8_t *start = key.at + tagged;
    size_t len = key.len - tagged;
    if (len > META_NAME_MAX + 1) len = META_NAME_MAX + 1;
    if (len == 0) return false;
    const uint8_t *colon = memchr(start, ':', len);
    if (colon == NULL) return false;
    *name = (struct bytes){start, (size_t)(colon - start)};
    return true;
}

static bool keyspace_has_shards(const struct meta_keyspace *k)
{
    return k->state == KEYSPACE_ACTIVE || k->state == KEYSPACE_DROPPING;
}

const struct meta_keyspace *meta_keyspace_for_key(const struct meta *m, uint8_t database,
                                                  struct bytes key)
{
    const struct meta_keyspace *fallback = m->databases[database];
    struct bytes name;

    if (m->n_keyspaces <= 1 || fallback == NULL || fallback->policy.is_numbered_db) return fallback;
    if (!meta_key_prefix(key, &name)) return fallback;
    const struct meta_keyspace *k = meta_keyspace_by_name(m, name);
    return k != NULL && keyspace_has_shards(k) && !k->policy.is_numbered_db ? k : fallback;
}

const struct meta_shard *meta_shard_for_key(const struct meta *m, uint8_t database,
                                            struct bytes key)
{
    const struct meta_keyspace *k = meta_keyspace_for_key(m, database, key);
    if (k == NULL) return NULL;
    const struct keyspace_shard_list *l = hmap_find(&m->by_keyspace, k->id);
    if (l == NULL) return NULL;
    if (l->n_shards == 1 && l->shards[0]->slot_last - l->shards[0]->slot_first == SLOTS - 1)
        return l->shards[0];

    const uint32_t slot = key_slot(key);
    const uint32_t after = lower_bound_by_slot(l, slot + 1);
    if (after == 0 || l->shards[after - 1]->slot_last < slot) return NULL;
    return l->shards[after - 1];
}

uint8_t meta_keyspace_database(const struct meta *m, const struct meta_keyspace *k)
{
    if (k->state == KEYSPACE_STAGING && k->id != KEYSPACE_FORMER)
        k = find_listed_keyspace(m, m->reshard.source);
    if (k == NULL || !k->policy.is_numbered_db) k = find_default_keyspace(m);
    return k == NULL ? 0 : k->policy.database;
}

uint8_t meta_group_database(const struct meta *m, struct group_id group)
{
    const struct meta_shard *s = meta_shard(m, group);
    const struct meta_keyspace *k = s == NULL ? NULL : meta_keyspace(m, s->keyspace);

    return k == NULL ? 0 : meta_keyspace_database(m, k);
}

bool meta_group_owns_key(const struct meta *m, struct group_id group, struct bytes key)
{
    const struct meta_shard *s = meta_shard_for_key(m, meta_group_database(m, group), key);

    return s != NULL && s->group.v == group.v;
}

const struct meta_shard *meta_keyspace_shard_at(const struct meta *m, uint32_t keyspace, uint32_t i)
{
    const struct keyspace_shard_list *l = hmap_find(&m->by_keyspace, keyspace);

    return l != NULL && i < l->n_shards ? l->shards[i] : NULL;
}

void meta_get_target_members(const struct meta *m, const struct meta_shard *s,
                             struct meta_target *out)
{
    out->version = s->version;
    out->n_voters = s->n_voters;
    out->n_learners = s->n_learners;
    memcpy(out->voters, s->voters, sizeof out->voters);
    memcpy(out->learners, s->learners, sizeof s->learners);
    if (s->group.v != META_GROUP) return;

    out->n_learners = 0;
    for (uint32_t i = 0; i < m->n_servers && out->n_learners < META_SERVERS_MAX; i++) {
        const struct server_id id = m->servers[i]->id;
        if (!meta_shard_has_voter(s, id)) out->learners[out->n_learners++] = id;
    }
}

bool meta_shard_is_unstarted(const struct meta_shard *s)
{
    return s->version == 0 && !s->settled && s->forced_failover == FORCED_FAILOVER_NONE;
}

bool meta_has_unstarted_shard(const struct meta *m, uint32_t keyspace)
{
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++)
        if (meta_shard_is_unstarted(s)) return true;
    return false;
}

uint32_t meta_count_unsettled_shards(const struct meta *m, uint32_t keyspace)
{
    const struct meta_shard *s;
    uint32_t n = 0;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(m, keyspace, i)) != NULL; i++)
        n += !s->settled;
    return n;
}

bool meta_shard_has_member(const struct meta_shard *s, struct server_id id)
{
    return meta_shard_has_voter(s, id) || server_ids_contain(s->learners, s->n_learners, id);
}

bool meta_shard_has_voter(const struct meta_shard *s, struct server_id id)
{
    return server_ids_contain(s->voters, s->n_voters, id);
}

uint32_t meta_shard_list_members(const struct meta_shard *s,
                                 struct server_id out[2 * META_REPLICAS_MAX])
{
    memcpy(out, s->voters, s->n_voters * sizeof *out);
    memcpy(out + s->n_voters, s->learners, s->n_learners * sizeof *out);
    return (uint32_t)s->n_voters + s->n_learners;
}

uint32_t meta_shard_join_version(const struct meta_shard *s, struct server_id id)
{
    for (uint8_t i = 0; i < s->n_joins; i++)
        if (s->joins[i].server.v == id.v) return s->joins[i].version;
    return 0;
}

bool meta_shard_may_have_replica(const struct meta_shard *s, struct server_id id)
{
    return server_ids_contain(s->old, s->n_old, id) || meta_shard_has_member(s, id);
}

enum mode_column meta_shard_column(const struct meta *m, const struct meta_shard *s)
{
    const struct meta_keyspace *k = meta_keyspace(m, s->keyspace);

    return k == NULL ? COLUMN_LOG : policy_column(&k->policy);
}
