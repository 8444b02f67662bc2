/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the metadata into the entries of the catalog stream. See catalog.h. */
#include "feed/catalog.h"

#include "context/users.h"
#include "feed/reshard.h"
#include "meta/record.h"
#include "meta/registration/registration.h"
#include "meta/reshard.h"
#include "meta/users.h"
#include "script/cache.h"

enum { CATALOG_KEY_MAX = sizeof "function/" + FUNCTION_NAME_MAX };
static_assert((int)META_NAME_MAX <= (int)FUNCTION_NAME_MAX, "a keyspace's key must fit too");

struct catalog_writer {
    const struct meta *meta; /* Only for the cluster's id. */
    const struct feed_job *job;
    struct catalog_entry *out;
};

struct catalog_entry catalog_entry_new(struct mem *mem)
{
    return (struct catalog_entry){buf_new(mem), buf_new(mem), buf_new(mem), ""};
}

void catalog_entry_free(struct catalog_entry *c)
{
    buf_free(&c->effects);
    buf_free(&c->streams);
    buf_free(&c->adopted);
}

void catalog_add_fields(const struct server *s, const struct feed_job *job, struct catalog_entry *c,
                        struct feed_entry_fields *fields)
{
    const bool omits_users = (job->query.flags & FEED_QUERY_OMITS_USERS) != 0;

    if (c->streams.len > 0) feed_fields_add(fields, "streams", buf_bytes(&c->streams));
    if (c->adopted.len > 0) feed_fields_add(fields, "adopted", buf_bytes(&c->adopted));
    /* A standby's user need not be allowed to run INFO. */
    if (feed_job_form(job) == FEED_FULL &&
        s->meta.cluster.feature_level >= META_FEATURE_VERIFICATION)
        feed_fields_add_number(fields, "level", s->meta.cluster.feature_level, c->level);
    if ((job->query.flags & FEED_QUERY_OMITS_FUNCTIONS) != 0)
        feed_fields_add(fields, "omitted",
                        bytes_of_str(omits_users ? "functions,users" : "functions"));
    else if (omits_users)
        feed_fields_add(fields, "omitted", BYTES_OF("users"));
}

/* ---- keys ---- */

/* Appends the effect that sets the key `prefix` `name`, or deletes that key if `value` is empty. */
static void put_key(const struct catalog_writer *w, const char *prefix, struct bytes name,
                    struct bytes value)
{
    const size_t len = strlen(prefix);
    uint8_t key[CATALOG_KEY_MAX];

    memcpy(key, prefix, len + 1);
    memcpy(key + len, name.at, name.len);
    effect_encode(&w->out->effects,
                  &(struct effect){.kind = value.len > 0 ? EFFECT_PUT : EFFECT_DELETE,
                                   .type = ITEM_STRING,
                                   .key = {key, len + name.len},
                                   .value = value});
}

static void put_keyspace(const struct catalog_writer *w, const struct meta_keyspace *k)
{
    struct buf options = buf_new(w->out->effects.mem);

    policy_print_for_manifest(&options, &k->policy);
    put_key(w, "keyspace/", meta_text_bytes(&k->name), buf_bytes(&options));
    buf_free(&options);
}

static void put_library(const struct catalog_writer *w, struct bytes name, struct bytes code)
{
    if ((w->job->query.flags & FEED_QUERY_OMITS_FUNCTIONS) == 0)
        put_key(w, "function/", name, code);
}

static void put_users(const struct catalog_writer *w, struct bytes record)
{
    if ((w->job->query.flags & FEED_QUERY_OMITS_USERS) == 0 && record.len > 0)
        put_key(w, "users", BYTES_OF(""), record);
}

static void put_epoch(const struct catalog_writer *w, const struct meta_shard *shard)
{
    char group[I64_TEXT_MAX], epoch[I64_TEXT_MAX];

    put_key(w, "epoch/", format_i64_as_bytes(group, shard->group.v),
            format_i64_as_bytes(epoch, shard->epoch));
}

static void put_stream(const struct catalog_writer *w, const struct meta_keyspace *k,
                       const struct meta_shard *shard, const char *id)
{
    struct feed_name name = feed_name_for_shard(w->meta, meta_text_bytes(&k->name), shard->group);
    struct buf *list = &w->out->streams;

    name.form = feed_job_form(w->job);
    name.prefixes = w->job->query.prefixes;
    if (list->len == 0)
        buf_put_u8(list, '[');
    else
        list->at[list->len - 1] = ',';
    feed_put_stream_object(list, &name, id, shard->slot_first, shard->slot_last,
                           (struct group_list){.n = 0});
    buf_put_u8(list, ']');
}

/* ---- log entries ---- */

/* Moves to the next effect that stores a record of this kind. Returns false at the end. */
static bool next_stored_record(struct cursor *in, enum meta_record_kind kind, struct effect *e)
{
    struct meta_record_key key;

    while (effect_decode(in, e) == EFFECT_OK)
        if (e->kind == EFFECT_PUT && record_key_decode(e->key, &key) && key.kind == kind)
            return true;
    return false;
}

/* Returns whether a logical resharding has filled the shard. */
static bool needs_snapshot(const struct catalog_writer *w, const struct meta_keyspace *k,
                           const struct meta_shard *shard)
{
    struct reshard_origin origin;

    return !policy_has_capability(&k->policy, CAPABILITY_LEADER) ||
           (meta_reshard_find_origin(w->meta, shard->group, &origin) && origin.source_mode != 0);
}

/* Announces the streams of `k` if the log entry `entry` gives that keyspace its first shards.
 * Either the entry creates those shards, or it creates the keyspace in the cutover of an ADOPT. */
static void announce_streams(const struct catalog_writer *w, struct cursor entry,
                             const struct meta_keyspace *k, bool is_new_record)
{
    struct cursor in = entry;
    struct meta_shard shard;
    struct effect e;
    const bool adopts = is_new_record && next_stored_record(&in, RECORD_CUTOVER, &e);

    if (adopts) buf_put(&w->out->adopted, k->name.at, k->name.len);
    while (next_stored_record(&entry, RECORD_SHARD, &e))
        if ((adopts || (e.flags & EFFECT_CREATED) != 0) && record_shard_decode(e.value, &shard) &&
            shard.keyspace == k->id)
            put_stream(w, k, &shard, adopts && needs_snapshot(w, k, &shard) ? "0" : FEED_START_ID);
}

/* Returns whether the log entry refuses the creation of a keyspace, which therefore has no key. */
static bool refuses_keyspace(struct cursor entry)
{
    struct meta_keyspace k;
    struct effect e;

    return next_stored_record(&entry, RECORD_KEYSPACE, &e) && record_keyspace_decode(e.value, &k) &&
           k.state == KEYSPACE_REFUSED;
}

static void translate_keyspace(const struct catalog_writer *w, struct cursor entry,
                               const struct effect *e, struct bytes name)
{
    struct meta_keyspace k;

    if (e->kind == EFFECT_DELETE) {
        if (!refuses_keyspace(entry)) put_key(w, "keyspace/", name, BYTES_OF(""));
    } else if (record_keyspace_decode(e->value, &k) && k.state == KEYSPACE_ACTIVE) {
        put_keyspace(w, &k);
        announce_streams(w, entry, &k, (e->flags & EFFECT_CREATED) != 0);
    }
}

static void translate_effect(const struct catalog_writer *w, struct cursor entry,
                             const struct effect *e)
{
    struct cursor value = cursor_of(e->value);
    struct meta_record_key key;
    struct meta_shard shard;
    struct bytes code = BYTES_OF("");

    if (bytes_equal(e->key, META_USERS_KEY)) put_users(w, e->value);
    if (!record_key_decode(e->key, &key)) return;
    if (key.kind == RECORD_KEYSPACE) translate_keyspace(w, entry, e, key.name);
    if (key.kind == RECORD_LIBRARY &&
        (e->kind == EFFECT_DELETE || library_decode_header(&value, &key.name, &code)))
        put_library(w, key.name, code);
    /* A forced failover first fences the shard, and names the new leader in a later entry. */
    if (key.kind == RECORD_SHARD && record_shard_decode(e->value, &shard) &&
        shard.forced_failover == FORCED_FAILOVER_FENCED)
        put_epoch(w, &shard);
}

struct bytes catalog_translate_entry(const struct server *s, const struct feed_job *job,
                                     struct bytes payload, struct catalog_entry *out)
{
    const struct catalog_writer w = {&s->meta, job, out};
    const struct cursor entry = entry_effects_cursor(payload, NULL);
    struct effect e;

    out->effects.len = out->streams.len = out->adopted.len = 0;
    for (struct cursor in = entry; effect_decode(&in, &e) == EFFECT_OK;)
        translate_effect(&w, entry, &e);
    return buf_bytes(&out->effects);
}

/* ---- snapshots ---- */

static void put_catalog(const struct server *s, const struct catalog_writer *w)
{
    const struct library_set *functions = &s->scripts->functions;
    const struct meta_shard *shard;

    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++) {
        const struct meta_keyspace *k = s->meta.keyspaces[i];
        if (k->state != KEYSPACE_ACTIVE && k->state != KEYSPACE_DROPPING) continue;
        put_keyspace(w, k);
        for (uint32_t n = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, n)) != NULL; n++) {
            put_stream(w, k, shard, "0");
            if (shard->forced_failover != FORCED_FAILOVER_NONE) put_epoch(w, shard);
        }
    }
    for (uint32_t i = 0; i < functions->n; i++)
        put_library(w, functions->libraries[i]->name, functions->libraries[i]->code);
    put_users(w, buf_bytes(&s->users->committed));
}

static void encode_snapshot(const struct feed_job *job, struct bytes effects, struct buf *out)
{
    struct feed_encoder encoder;
    size_t unlimited = SIZE_MAX;

    feed_job_begin_encoder(job, &encoder, out);
    feed_encoder_put_flush(&encoder, out);
    feed_encoder_add(&encoder, effects);
    check(feed_encoder_step(&encoder, &unlimited, out) == FEED_DONE);
    feed_encoder_put_snapshot_end(&encoder, out);
    feed_encoder_end(&encoder, out);
}

enum feed_step catalog_snapshot_step(struct server *s, struct feed_job *job)
{
    if (!feed_job_confirm_leadership(s, job)) return FEED_STEP_WAIT;
    const size_t large_bytes = s->scripts->functions.bytes + s->users->committed.len;
    /* The effects, the encoded changes and the outcome each hold a copy. */
    if (!mem_has_space(s->mem, FEED_REPLY_BYTES + 4 * large_bytes))
        return feed_job_fail(job, ERROR_FEED_MEMORY);

    struct feed_entry_fields fields = {.commit_ms = shard_latest_write_ms(job->shard, s->wall)};
    struct catalog_entry c = catalog_entry_new(s->mem);
    struct buf changes = buf_new(s->mem);
    size_t *budget = &s->feed->budget_bytes;
    char id[FEED_ID_MAX];

    put_catalog(s, &(struct catalog_writer){&s->meta, job, &c});
    encode_snapshot(job, buf_bytes(&c.effects), &changes);
    feed_fields_add(&fields, "snapshot", BYTES_OF("end"));
    catalog_add_fields(s, job, &c, &fields);
    feed_job_put_entry(job,
                       feed_id_format(feed_id_at(job->shard, shard_applied_index(job->shard)), id),
                       buf_bytes(&changes), NULL, &fields);
    *budget -= job->out.len < *budget ? job->out.len : *budget;
    buf_free(&changes);
    catalog_entry_free(&c);
    return FEED_STEP_DONE;
}
