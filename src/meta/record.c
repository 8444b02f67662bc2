/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the keys and values of the meta shard. record.h describes the
 * format. */
#include "meta/record.h"

#include "base/hash.h"
#include "base/text.h"
#include "meta/former_shard.h"
#include "meta/region_option.h"

/* The longest key is "k/" followed by the longest keyspace name. */
enum { RECORD_KEY_MAX = 2 + META_NAME_MAX };
/* The byte that follows an empty list of withdrawn servers in a shard's record. */
enum { SHARD_IS_POSTPONED = 1, SHARD_IS_DROPPED, SHARD_HAS_IMPORTS, SHARD_HAS_JOINS };

bool meta_name_is_valid(struct bytes name)
{
    if (name.len == 0 || name.len > META_NAME_MAX) return false;
    for (size_t i = 0; i < name.len; i++) {
        const uint8_t c = name.at[i];
        const bool is_alpha = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (is_alpha || (c >= '0' && c <= '9')) continue;
        if (c != '_' && c != '.' && c != '-') return false;
    }
    return true;
}

int meta_printable_len(struct bytes text)
{
    return (int)(text.len < META_NAME_MAX ? text.len : META_NAME_MAX);
}

void meta_text_set(struct meta_text *out, struct bytes text)
{
    check(text.len <= META_ADDRESS_MAX);

    *out = (struct meta_text){.len = (uint8_t)text.len};
    if (text.len > 0) memcpy(out->at, text.at, text.len);
}

/* ---- keys ---- */

bool record_key_decode(struct bytes key, struct meta_record_key *out)
{
    if (key.len == 1 && (key.at[0] == 'c' || key.at[0] == 'r' || key.at[0] == 't')) {
        *out = (struct meta_record_key){.kind = key.at[0] == 'c'   ? RECORD_CLUSTER
                                                : key.at[0] == 'r' ? RECORD_RESHARD
                                                                   : RECORD_COMMIT_TIME};
        return true;
    }
    if (key.len < 3 || key.at[1] != '/') return false;

    const struct bytes rest = {key.at + 2, key.len - 2};
    if (key.at[0] == 'k') {
        if (!meta_name_is_valid(rest)) return false;
        *out = (struct meta_record_key){.kind = RECORD_KEYSPACE, .name = rest};
        return true;
    }
    if (key.at[0] == 'f') {
        if (!function_name_is_valid(rest)) return false;
        *out = (struct meta_record_key){.kind = RECORD_LIBRARY, .name = rest};
        return true;
    }

    int64_t id;
    if (!parse_i64(rest, &id) || id < 0 || id > UINT32_MAX) return false;
    if (key.at[0] != 's' && key.at[0] != 'g' && key.at[0] != 'h') return false;
    if (key.at[0] == 's' && id == 0) return false;
    *out = (struct meta_record_key){
        .kind = key.at[0] == 's'   ? RECORD_SERVER
                : key.at[0] == 'g' ? RECORD_SHARD
                                   : RECORD_CUTOVER,
        .id = (uint32_t)id,
    };
    return true;
}

static struct bytes record_key_for_id(uint8_t scratch[RECORD_KEY_MAX], char kind, uint32_t id)
{
    char digits[I64_TEXT_MAX];
    const size_t len = format_i64(digits, id);

    scratch[0] = (uint8_t)kind;
    scratch[1] = '/';
    memcpy(scratch + 2, digits, len);
    return (struct bytes){scratch, len + 2};
}

static struct bytes record_key_for_keyspace(uint8_t scratch[RECORD_KEY_MAX],
                                            const struct meta_text *name)
{
    check(meta_name_is_valid(meta_text_bytes(name)));

    scratch[0] = 'k';
    scratch[1] = '/';
    memcpy(scratch + 2, name->at, name->len);
    return (struct bytes){scratch, name->len + 2u};
}

/* ---- effects ---- */

struct buf record_value_new(const struct buf *effects)
{
    struct buf value = buf_new(effects->mem);

    buf_put_u8(&value, RECORD_VERSION);
    return value;
}

void record_put_encoded(struct buf *effects, struct bytes key, struct buf *value, bool is_new)
{
    effect_encode(effects, &(struct effect){
                               .kind = EFFECT_PUT,
                               .flags = is_new ? EFFECT_CREATED : 0,
                               .type = ITEM_STRING,
                               .key = key,
                               .value = buf_bytes(value),
                           });
    buf_free(value);
}

void record_put_cluster(struct buf *effects, const struct meta_cluster *c, bool is_new)
{
    struct buf v = record_value_new(effects);

    buf_put_u64(&v, c->id.v);
    buf_put_u32(&v, c->feature_level);
    buf_put_u32(&v, c->next_server_id);
    buf_put_u32(&v, c->next_keyspace_id);
    buf_put_u32(&v, c->next_group_id);
    if (c->forming_size != 0) buf_put_u32(&v, c->forming_size);
    record_put_encoded(effects, BYTES_OF("c"), &v, is_new);
}

void record_put_commit_time(struct buf *effects, int64_t time_ms, bool is_new)
{
    struct buf v = record_value_new(effects);

    buf_put_u64(&v, (uint64_t)time_ms);
    record_put_encoded(effects, BYTES_OF("t"), &v, is_new);
}

static bool has_extra_ports(const struct meta_server *s)
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (s->extra_addresses[port].len > 0) return true;
    return false;
}

void record_put_server(struct buf *effects, const struct meta_server *s, bool is_new)
{
    struct buf v = record_value_new(effects);
    uint8_t key[RECORD_KEY_MAX];

    buf_put_u32(&v, s->id.v);
    buf_put_u8(&v, (uint8_t)s->state);
    buf_put_blob(&v, meta_text_bytes(&s->name));
    buf_put_blob(&v, meta_text_bytes(&s->client_address));
    buf_put_blob(&v, meta_text_bytes(&s->peer_address));
    buf_put_blob(&v, meta_text_bytes(&s->zone));
    buf_put_u64(&v, s->join_incarnation.v);
    buf_put_u8(&v, s->allow_shrink);
    buf_put_u32(&v, s->successor.v);
    if (s->region.len > 0 || has_extra_ports(s)) buf_put_blob(&v, meta_text_bytes(&s->region));
    if (has_extra_ports(s))
        for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
            buf_put_blob(&v, meta_text_bytes(&s->extra_addresses[port]));
    record_put_encoded(effects, record_key_for_id(key, 's', s->id.v), &v, is_new);
}

void record_keyspace_encode(struct buf *out, const struct meta_keyspace *k)
{
    buf_put_u8(out, RECORD_VERSION);
    buf_put_u32(out, k->id);
    buf_put_u8(out, (uint8_t)k->state);
    buf_put_u64(out, k->n_conflicting_keys);
    buf_put_blob(out, meta_text_bytes(&k->name));
    policy_encode(out, &k->policy);
    /* Omit the database fields when they are unused, so that version 0.1.0 can read the
     * record. */
    if (k->policy.is_numbered_db || k->policy.database != 0 || k->policy.n_regions > 0 ||
        policy_has_extension(&k->policy)) {
        buf_put_u8(out, k->policy.is_numbered_db);
        buf_put_u8(out, k->policy.database);
    }
    policy_encode_extension(out, &k->policy);
    regions_encode(out, &k->policy);
}

void record_put_keyspace(struct buf *effects, const struct meta_keyspace *k, bool is_new)
{
    struct buf v = buf_new(effects->mem);
    uint8_t key[RECORD_KEY_MAX];

    record_keyspace_encode(&v, k);
    record_put_encoded(effects, record_key_for_keyspace(key, &k->name), &v, is_new);
}

static void encode_server_ids(struct buf *out, const struct server_id *ids, uint8_t n)
{
    check(n <= META_REPLICAS_MAX);

    buf_put_u8(out, n);
    for (uint8_t i = 0; i < n; i++)
        buf_put_u32(out, ids[i].v);
}

static void encode_dropped_keyspace(struct buf *out, const struct dropped_keyspace *k)
{
    encode_server_ids(out, NULL, 0);
    buf_put_u8(out, SHARD_IS_DROPPED);
    buf_put_u32(out, k->number);
    buf_put_u8(out, k->is_numbered_db);
    buf_put_blob(out, bytes_of_str(k->name));
}

static uint8_t count_listed_joins(const struct meta_shard *s)
{
    uint8_t n = 0;

    for (uint8_t i = 0; i < s->n_joins; i++)
        n += meta_shard_may_have_replica(s, s->joins[i].server);
    return n;
}

static void encode_joins(struct buf *out, const struct meta_shard *s)
{
    buf_put_u8(out, SHARD_HAS_JOINS);
    buf_put_u8(out, count_listed_joins(s));
    for (const struct meta_shard_join *j = s->joins; j < s->joins + s->n_joins; j++) {
        if (!meta_shard_may_have_replica(s, j->server)) continue;
        buf_put_u32(out, j->server.v);
        buf_put_u32(out, j->version);
    }
}

/* Encodes the optional end of a shard's record. A removed server stops being the import replica
 * and loses its entry in `joins` here, whichever change has removed that server. */
static void encode_shard_state(struct buf *out, const struct meta_shard *s)
{
    const bool has_import_replica = server_ids_contain(s->voters, s->n_voters, s->import_replica);
    const bool has_imports = has_import_replica || s->import_token != 0;
    const bool has_joins = count_listed_joins(s) > 0;

    if (s->n_withdrawn == 0 && !s->is_postponed && !has_imports && !has_joins) return;
    encode_server_ids(out, s->withdrawn, s->n_withdrawn);
    if (s->is_postponed) buf_put_u8(out, SHARD_IS_POSTPONED);
    if (has_imports) {
        buf_put_u8(out, SHARD_HAS_IMPORTS);
        buf_put_u64(out, s->import_token);
        buf_put_u32(out, has_import_replica ? s->import_replica.v : 0);
    }
    if (has_joins) encode_joins(out, s);
}

void record_put_shard(struct buf *effects, const struct meta_shard *s, bool is_new)
{
    struct buf v = record_value_new(effects);
    uint8_t key[RECORD_KEY_MAX];

    buf_put_u32(&v, s->group.v);
    buf_put_u32(&v, s->keyspace);
    buf_put_u16(&v, s->slot_first);
    buf_put_u16(&v, s->slot_last);
    buf_put_u32(&v, s->epoch);
    buf_put_u32(&v, s->founder.v);
    buf_put_u64(&v, s->version);
    buf_put_u8(&v, s->settled);
    buf_put_u32(&v, s->preferred_leader.v);
    buf_put_u8(&v, s->is_leader_pinned);
    buf_put_u8(&v, (uint8_t)s->forced_failover);
    buf_put_u8(&v, s->failover_reports);
    buf_put_u32(&v, s->failover_leader.v);
    encode_server_ids(&v, s->voters, s->n_voters);
    encode_server_ids(&v, s->learners, s->n_learners);
    encode_server_ids(&v, s->old, s->n_old);
    if (s->dropped.number != 0)
        encode_dropped_keyspace(&v, &s->dropped);
    else
        encode_shard_state(&v, s);
    record_put_encoded(effects, record_key_for_id(key, 'g', s->group.v), &v, is_new);
}

static void append_library_effect(struct buf *effects, const struct function_library *l,
                                  struct effect e)
{
    uint8_t key[2 + FUNCTION_NAME_MAX] = "f/";

    memcpy(key + 2, l->name.at, l->name.len);
    e.key = (struct bytes){key, 2 + l->name.len};
    effect_encode(effects, &e);
}

void record_put_library(struct buf *effects, const struct function_library *l, bool is_new)
{
    append_library_effect(effects, l,
                          (struct effect){.kind = EFFECT_PUT,
                                          .flags = is_new ? EFFECT_CREATED : 0,
                                          .type = ITEM_STRING,
                                          .value = buf_bytes(&l->record)});
}

void record_delete_library(struct buf *effects, const struct function_library *l)
{
    append_library_effect(effects, l, (struct effect){.kind = EFFECT_DELETE});
}

void record_delete(struct buf *effects, struct bytes key)
{
    effect_encode(effects, &(struct effect){.kind = EFFECT_DELETE, .key = key});
}

void record_delete_keyspace(struct buf *effects, const struct meta_keyspace *k)
{
    record_delete(effects, record_key_for_keyspace((uint8_t[RECORD_KEY_MAX]){0}, &k->name));
}

void record_delete_server(struct buf *effects, const struct meta_server *s)
{
    record_delete(effects, record_key_for_id((uint8_t[RECORD_KEY_MAX]){0}, 's', s->id.v));
}

void record_delete_shard(struct buf *effects, const struct meta_shard *s)
{
    record_delete(effects, record_key_for_id((uint8_t[RECORD_KEY_MAX]){0}, 'g', s->group.v));
}

/* ---- reading ---- */

bool record_check_version(struct cursor *in)
{
    uint8_t version;

    return get_u8(in, &version) && version == RECORD_VERSION;
}

static bool decode_meta_text(struct cursor *in, struct meta_text *out)
{
    struct bytes text;

    if (!get_blob(in, &text) || text.len > META_ADDRESS_MAX) return false;
    meta_text_set(out, text);
    return true;
}

static bool decode_bool(struct cursor *in, bool *out)
{
    uint8_t v;

    if (!get_u8(in, &v) || v > 1) return false;
    *out = v == 1;
    return true;
}

bool record_commit_time_decode(struct bytes in, int64_t *out_ms)
{
    struct cursor c = cursor_of(in);
    uint64_t time_ms;

    if (!record_check_version(&c) || !get_u64(&c, &time_ms) || cursor_remaining(&c) > 0 ||
        time_ms == 0 || time_ms >= INT64_MAX)
        return false;
    *out_ms = (int64_t)time_ms;
    return true;
}

bool record_cluster_decode(struct bytes in, struct meta_cluster *out)
{
    struct cursor c = cursor_of(in);
    struct meta_cluster v = {.feature_level = 0};

    if (!record_check_version(&c)) return false;
    if (!get_u64(&c, &v.id.v) || v.id.v == 0) return false;
    if (!get_u32(&c, &v.feature_level)) return false;
    if (!get_u32(&c, &v.next_server_id)) return false;
    if (!get_u32(&c, &v.next_keyspace_id)) return false;
    if (!get_u32(&c, &v.next_group_id)) return false;
    if (cursor_remaining(&c) > 0 && (!get_u32(&c, &v.forming_size) || v.forming_size == 0))
        return false;
    if (cursor_remaining(&c) != 0) return false;
    *out = v;
    return true;
}

/* Decodes the optional end of a server's record. The region is empty only if ports follow. */
static bool decode_region_and_ports(struct cursor *in, struct meta_server *s)
{
    if (!decode_meta_text(in, &s->region)) return false;
    if (s->region.len > 0 && !meta_name_is_valid(meta_text_bytes(&s->region))) return false;
    if (cursor_remaining(in) == 0) return s->region.len > 0;
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++)
        if (!decode_meta_text(in, &s->extra_addresses[port])) return false;
    return has_extra_ports(s);
}

bool record_server_decode(struct bytes in, struct meta_server *out)
{
    struct cursor c = cursor_of(in);
    struct meta_server v = {.region.len = 0};
    uint8_t state;

    if (!record_check_version(&c)) return false;
    if (!get_u32(&c, &v.id.v) || v.id.v == 0) return false;
    if (!get_u8(&c, &state) || state == 0 || state >= SERVER_STATE_END) return false;
    if (!decode_meta_text(&c, &v.name) || !decode_meta_text(&c, &v.client_address)) return false;
    if (!decode_meta_text(&c, &v.peer_address) || !decode_meta_text(&c, &v.zone)) return false;
    if (!get_u64(&c, &v.join_incarnation.v) || !decode_bool(&c, &v.allow_shrink)) return false;
    if (!get_u32(&c, &v.successor.v)) return false;
    if (cursor_remaining(&c) > 0 && !decode_region_and_ports(&c, &v)) return false;
    if (cursor_remaining(&c) != 0) return false;
    v.state = (enum meta_server_state)state;
    *out = v;
    return true;
}

static bool decode_database_option(struct cursor *in, struct policy *p)
{
    return decode_bool(in, &p->is_numbered_db) && get_u8(in, &p->database) &&
           p->database < N_DATABASES;
}

bool record_keyspace_decode(struct bytes in, struct meta_keyspace *out)
{
    struct cursor c = cursor_of(in);
    struct meta_keyspace v;
    uint8_t state;

    if (!record_check_version(&c)) return false;
    if (!get_u32(&c, &v.id) || v.id == 0) return false;
    if (!get_u8(&c, &state) || state == 0 || state >= KEYSPACE_STATE_END) return false;
    if (!get_u64(&c, &v.n_conflicting_keys)) return false;
    if (!decode_meta_text(&c, &v.name)) return false;
    if (!meta_name_is_valid(meta_text_bytes(&v.name))) return false;
    if (!policy_decode(&c, &v.policy)) return false;
    if (cursor_remaining(&c) > 0 && !decode_database_option(&c, &v.policy)) return false;
    if (!policy_decode_extension(&c, &v.policy)) return false;
    if (cursor_remaining(&c) > 0 && !regions_decode(&c, &v.policy)) return false;
    if (cursor_remaining(&c) != 0) return false;
    v.state = (enum meta_keyspace_state)state;
    *out = v;
    return true;
}

static bool decode_server_ids(struct cursor *in, struct server_id *ids, uint8_t *n)
{
    if (!get_u8(in, n) || *n > META_REPLICAS_MAX) return false;
    for (uint8_t i = 0; i < *n; i++)
        if (!get_u32(in, &ids[i].v) || ids[i].v == 0) return false;
    return true;
}

static bool are_ids_distinct(const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        for (uint32_t k = 0; k < i; k++)
            if (ids[i].v == ids[k].v) return false;
    return true;
}

/* Returns whether the shard has a voter, has at most META_REPLICAS_MAX members, and lists
 * no server twice. */
static bool are_members_valid(const struct meta_shard *s)
{
    struct server_id all[2 * META_REPLICAS_MAX];
    const uint32_t n = meta_shard_list_members(s, all);

    return s->n_voters > 0 && n <= META_REPLICAS_MAX && are_ids_distinct(all, n) &&
           are_ids_distinct(s->old, s->n_old);
}

static bool decode_dropped_keyspace(struct cursor *c, struct meta_shard *s)
{
    struct dropped_keyspace *k = &s->dropped;
    struct bytes name;

    if (!get_u32(c, &k->number) || k->number == 0 || !decode_bool(c, &k->is_numbered_db) ||
        !get_blob(c, &name) || !meta_name_is_valid(name))
        return false;
    memcpy(k->name, name.at, name.len);
    return s->keyspace == KEYSPACE_FORMER;
}

static bool decode_imports(struct cursor *c, struct meta_shard *s)
{
    if (!get_u64(c, &s->import_token) || !get_u32(c, &s->import_replica.v)) return false;
    return s->import_replica.v == 0 ? s->import_token != 0
                                    : server_ids_contain(s->voters, s->n_voters, s->import_replica);
}

static bool decode_joins(struct cursor *c, struct meta_shard *s)
{
    if (!get_u8(c, &s->n_joins) || s->n_joins > sizeof s->joins / sizeof *s->joins) return false;
    for (struct meta_shard_join *j = s->joins; j < s->joins + s->n_joins; j++)
        if (!get_u32(c, &j->server.v) || !get_u32(c, &j->version) || j->version > s->version ||
            !meta_shard_may_have_replica(s, j->server))
            return false;
    return s->n_joins > 0;
}

/* Reads what follows the list of withdrawn servers. */
static bool decode_shard_state(struct cursor *c, struct meta_shard *s)
{
    uint8_t state;

    if (!get_u8(c, &state)) return s->n_withdrawn > 0;
    if (state == SHARD_IS_DROPPED) return s->n_withdrawn == 0 && decode_dropped_keyspace(c, s);
    s->is_postponed = state == SHARD_IS_POSTPONED && s->n_withdrawn == 0;
    if (s->is_postponed && !get_u8(c, &state)) return true;
    if (state == SHARD_HAS_IMPORTS) {
        if (!decode_imports(c, s)) return false;
        if (!get_u8(c, &state)) return true;
    }
    return state == SHARD_HAS_JOINS && decode_joins(c, s);
}

/* Reads the optional end of a shard's record, which starts with the servers that have left the
 * shard to rebuild their replica. */
static bool decode_withdrawn_servers(struct cursor *c, struct meta_shard *s)
{
    struct server_id ids[META_REPLICAS_MAX];

    if (cursor_remaining(c) == 0) return true;
    if (!decode_server_ids(c, ids, &s->n_withdrawn) || s->n_withdrawn > META_WITHDRAWN_MAX)
        return false;
    for (uint8_t i = 0; i < s->n_withdrawn; i++) {
        if (meta_shard_has_member(s, ids[i])) return false;
        s->withdrawn[i] = ids[i];
    }
    return are_ids_distinct(ids, s->n_withdrawn) && decode_shard_state(c, s);
}

bool record_shard_decode(struct bytes in, struct meta_shard *out)
{
    struct cursor c = cursor_of(in);
    struct meta_shard v = {.n_voters = 0};

    if (!record_check_version(&c)) return false;
    if (!get_u32(&c, &v.group.v) || !get_u32(&c, &v.keyspace)) return false;
    if (!get_u16(&c, &v.slot_first) || !get_u16(&c, &v.slot_last)) return false;
    if (!get_u32(&c, &v.epoch)) return false;
    if (!get_u32(&c, &v.founder.v) || v.founder.v == 0) return false;
    if (!get_u64(&c, &v.version) || !decode_bool(&c, &v.settled)) return false;
    if (!get_u32(&c, &v.preferred_leader.v) || !decode_bool(&c, &v.is_leader_pinned)) return false;
    uint8_t failover_state;
    if (!get_u8(&c, &failover_state) || failover_state >= FORCED_FAILOVER_END ||
        !get_u8(&c, &v.failover_reports))
        return false;
    if (!get_u32(&c, &v.failover_leader.v)) return false;
    v.forced_failover = (enum forced_failover_state)failover_state;
    if (!decode_server_ids(&c, v.voters, &v.n_voters)) return false;
    if (!decode_server_ids(&c, v.learners, &v.n_learners)) return false;
    if (!decode_server_ids(&c, v.old, &v.n_old) || !decode_withdrawn_servers(&c, &v)) return false;
    if (cursor_remaining(&c) != 0) return false;

    if (v.slot_first > v.slot_last || v.slot_last >= SLOTS) return false;
    if ((v.group.v == META_GROUP) != (v.keyspace == 0)) return false;
    if (!are_members_valid(&v)) return false;
    *out = v;
    return true;
}
