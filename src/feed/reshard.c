/* SPDX-License-Identifier: Apache-2.0 */
/* Handles the change feed at a resharding: ends the streams of the old shards (sources), and starts
 * those of the new shards (destinations). See reshard.h. */
#include "feed/reshard.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "meta/former_shard.h"
#include "meta/reshard.h"
#include "shard/reshard/reshard.h"
#include "store/corruption.h"

/* A new shard's log starts after index 1 (shard_bootstrap()), with an entry that Raft writes. */
enum { FIRST_ENTRY_INDEX = 2 };

/* ---- the ends of a stream ---- */

bool feed_reshard_has_ended(const struct feed_job *job)
{
    return shard_reshard_final_index(job->shard).v != 0;
}

struct log_index feed_reshard_start_index(const struct feed_job *job, struct log_index from)
{
    struct log_index start = {0};

    if (from.v < shard_reshard_last_record_index(job->shard).v)
        (void)shard_reshard_get_import_end(job->shard, &start);
    return start.v > from.v ? start : from;
}

struct log_index feed_reshard_last_index(const struct feed_job *job)
{
    const struct log_index final = shard_reshard_final_index(job->shard);
    const struct log_index applied = shard_applied_index(job->shard);

    return final.v != 0 && final.v < applied.v ? final : applied;
}

/* Replaces the placeholder cursor 1-0 with the position at which the stream of a new shard
 * starts. If no entry follows that position, the reader gets only the position's id, as
 * for the id $. Returns false and sets `step` if the job ends here. */
static bool resolve_start_cursor(struct server *s, struct feed_job *job, struct feed_id *cursor,
                                 enum feed_step *step)
{
    struct log_index start = {FIRST_ENTRY_INDEX};
    struct reshard_origin origin;
    char text[FEED_ID_MAX];
    struct store *store = shard_store(job->shard);
    const uint64_t failures = store_read_failure_count(store);

    if (meta_reshard_find_origin(&s->meta, job->group, &origin) &&
        !shard_reshard_get_import_end(job->shard, &start)) {
        /* An END whose record is corrupt still exists on the other replicas. */
        *step = store_clear_failures_since(store, failures) ? feed_job_end_corrupt(s, job)
                                                            : feed_job_fail(job, ERROR_FEED_LOST);
        return false;
    }
    if (IS_MUTANT(s->config.mutant, feed_destination_late) &&
        start.v < shard_applied_index(job->shard).v)
        start.v++;
    *cursor = feed_id_at(job->shard, start);
    if (cursor->term.v == 0) {
        *step = feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
        return false;
    }
    if (start.v != shard_applied_index(job->shard).v) return true;
    feed_job_put_empty(job, feed_id_format(*cursor, text), NULL);
    *step = FEED_STEP_DONE;
    return false;
}

bool feed_reshard_check_cursor(struct server *s, struct feed_job *job, struct feed_id *cursor,
                               enum feed_step *step)
{
    const struct log_index final = shard_reshard_final_index(job->shard);

    if (bytes_equal(job->query.id, BYTES_OF(FEED_START_ID)) &&
        !resolve_start_cursor(s, job, cursor, step))
        return false;
    if (feed_reshard_start_index(job, cursor->index).v > cursor->index.v) {
        *step = feed_job_fail(job, ERROR_FEED_GONE);
        return false;
    }
    if (final.v == 0 || final.v > shard_applied_index(job->shard).v || cursor->index.v < final.v)
        return true;
    /* The term is 0 if the log no longer has the final entry. */
    const struct term term = feed_id_at(job->shard, final).term;
    *step = cursor->index.v == final.v && (term.v == 0 || term.v == cursor->term.v)
                ? feed_reshard_put_next_streams(s, job, *cursor)
                : feed_job_fail(job, ERROR_FEED_FUTURE);
    return false;
}

/* ---- the field `next` ---- */

/* Appends a stream's name as a JSON string. The name of a keyspace needs no escapes. */
static void put_stream_name(struct buf *out, struct feed_name name, struct group_id group)
{
    char text[FEED_NAME_MAX];

    name.group = group;
    buf_putf(out, "\"%s\"", (const char *)feed_name_format(&name, text).at);
}

void feed_put_stream_object(struct buf *out, const struct feed_name *name, const char *id,
                            uint32_t first_slot, uint32_t last_slot, struct group_list after)
{
    buf_putf(out, "{\"stream\":");
    put_stream_name(out, *name, name->group);
    buf_putf(out, ",\"id\":\"%s\",\"first_slot\":%u,\"last_slot\":%u,\"after\":[", id, first_slot,
             last_slot);
    for (uint32_t k = 0; k < after.n; k++) {
        if (k > 0) buf_put_u8(out, ',');
        put_stream_name(out, *name, after.at[k]);
    }
    buf_putf(out, "]}");
}

/* Appends the JSON object that describes the stream `name`, whose shard was created by the
 * resharding `c`. */
static void put_destination(struct buf *out, const struct server *s, const struct meta_cutover *c,
                            const struct feed_name *name)
{
    const uint32_t i = name->group.v - c->destinations.first.v, n = c->destinations.n;
    const char *id = c->destination_mode != 0 ? "0" : FEED_START_ID;
    struct reshard_origin origin;

    if (c->destination_mode != 0 && IS_MUTANT(s->config.mutant, feed_omits_snapshot)) id = "$";
    check(meta_reshard_find_origin(&s->meta, name->group, &origin));
    feed_put_stream_object(out, name, id, i * SLOTS / n, (i + 1) * SLOTS / n - 1, origin.sources);
    if (c->destination_mode == 0) return;
    out->len--;
    buf_putf(out, ",\"mode\":\"%s\"}", policy_mode_name(c->destination_mode));
}

/* Appends the field `next`. Returns false if this server's metadata does not show yet why the
 * stream has ended. */
static bool put_successors(struct buf *out, const struct server *s, const struct feed_job *job)
{
    const struct meta *m = &s->meta;
    const struct meta_cutover *c = meta_reshard_cutover_of_source(m, job->group);
    const struct meta_keyspace *k = c != NULL ? meta_keyspace(m, c->keyspace) : NULL;
    const struct group_range successors = meta_reshard_successor_shards(m, job->group);

    if (k == NULL && !meta_shard_is_dropped(job->meta_shard)) return false;
    struct feed_name name = feed_name_for_shard(
        m, bytes_of_str(k != NULL ? k->name.at : job->meta_shard->dropped.name), successors.first);
    name.form = feed_job_form(job);
    name.prefixes = job->query.prefixes;
    if (name.form == FEED_RAW && c != NULL && c->destination_mode != 0 &&
        !policy_mode_has(c->destination_mode, CAPABILITY_RAW_FEED))
        name.form = FEED_FULL;
    buf_put_u8(out, '[');
    for (uint32_t i = 0; c != NULL && i < successors.n; i++, name.group.v++) {
        if (i > 0) buf_put_u8(out, ',');
        put_destination(out, s, c, &name);
    }
    buf_put_u8(out, ']');
    return true;
}

enum feed_step feed_reshard_put_next_streams(struct server *s, struct feed_job *job,
                                             struct feed_id id)
{
    struct feed_entry_fields fields = {.commit_ms = shard_latest_write_ms(job->shard, s->wall)};
    struct buf next = buf_new(s->mem);
    char text[FEED_ID_MAX];

    if (!put_successors(&next, s, job)) return feed_job_defer_to_other_replica(job, FEED_REFUSED);
    feed_fields_add(&fields, "next", buf_bytes(&next));
    if (job->n_entries == 0 || job->out.len + job->external.len + next.len < FEED_REPLY_BYTES)
        feed_job_put_empty(job, feed_id_format(id, text), &fields);
    buf_free(&next);
    return FEED_STEP_DONE;
}

/* ---- logical reshardings ---- */

bool feed_reshard_is_superseded(const struct meta *m, struct group_id group, struct bytes id)
{
    const struct meta_cutover *c = meta_reshard_cutover_of_source(m, group);

    if (c == NULL || c->source_mode == 0 || meta_keyspace(m, c->keyspace) == NULL) return false;
    /* A source with a leader reports each change, except to a reader within a snapshot. */
    return !policy_mode_has(c->source_mode, CAPABILITY_LEADER) || bytes_equal(id, BYTES_OF("0")) ||
           bytes_start_with(id, "0-");
}

static bool has_form_of_id(struct bytes id)
{
    size_t n_dashes = 0;

    for (size_t i = 0; i < id.len; i++)
        if (id.at[i] == '-' && i > 0 && i + 1 < id.len)
            n_dashes++;
        else if (id.at[i] < '0' || id.at[i] > '9')
            return false;
    return n_dashes == 1;
}

/* The entry has no commit time, because the reader lacks the source's last state. */
enum feed_step feed_reshard_end_superseded(struct server *s, struct feed_job *job)
{
    const struct bytes id = bytes_equal(job->query.id, BYTES_OF("0")) ? BYTES_OF("0-0")
                                                                      : job->query.id;
    struct feed_entry_fields fields = {.n = 0};
    struct buf next = buf_new(s->mem);

    if ((job->query.flags & FEED_QUERY_INFO) != 0 || bytes_equal(id, BYTES_OF("$")))
        return feed_job_fail(job, ERROR_FEED_RESHARDED);
    if (!has_form_of_id(id)) return feed_job_fail(job, ERROR_FEED_ID);
    if (job->n_entries > 0) return FEED_STEP_DONE;
    check(put_successors(&next, s, job));
    feed_fields_add(&fields, "next", buf_bytes(&next));
    feed_job_put_empty(job, id, &fields);
    buf_free(&next);
    return FEED_STEP_DONE;
}

bool feed_reshard_awaits_cutover(const struct feed_job *job)
{
    struct shard_seal seal;

    return shard_is_leaderless(job->shard) && shard_reshard_find_seal(job->shard, &seal) &&
           seal.prefix.len == 0;
}
