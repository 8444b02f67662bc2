/* SPDX-License-Identifier: Apache-2.0 */
/* Marks the source's logs, and reads them from a mark. See in_flight.h. */
#include "mirror/diff/in_flight.h"

#include "base/minmax.h"
#include "mirror/feed/parse.h"

enum { POLL_MS = 100, TIMELESS_ENTRIES_MAX = 500 };

/* ---- marks ---- */

static const struct resp_value *read_end(struct scanner *source, struct bytes name)
{
    const struct resp_value *list = scanner_read(source, name, BYTES_OF("$"), NULL, 0);

    return list != NULL ? list + 1 : NULL;
}

static void set_id(struct buf *id, const struct resp_value *entry)
{
    buf_set(id, value_text(value_array_at(entry, 0)));
}

static int64_t get_latest_time(const struct resp_value *entry)
{
    const struct resp_value *fields = value_array_at(entry, 1);

    return max_i64(max_i64(row_parse_number(fields, "commit"), row_parse_number(fields, "closed")),
                   row_parse_number(fields, "promised"));
}

/* The entry for the id `$` may lack a time, so the time comes from a later entry. */
static bool mark_stream(struct scanner *source, struct bytes name, struct buf *id,
                        struct log_mark *mark)
{
    const struct bytes options[] = {BYTES_OF("COUNT"), BYTES_OF("1"), BYTES_OF("BLOCK"),
                                    BYTES_OF("20")};
    const struct resp_value *entry = read_end(source, name);

    if (entry == NULL) return false;
    set_id(id, entry);
    buf_put_blob(&mark->positions, name);
    buf_put_blob(&mark->positions, buf_bytes(id));
    for (int n = 0; get_latest_time(entry) == 0; n++) {
        if (n == TIMELESS_ENTRIES_MAX)
            return scanner_fail(source, "a shard reports no commit time");
        const struct resp_value *list = scanner_read(source, name, buf_bytes(id), options, 4);
        if (list == NULL) return false;
        set_id(id, entry = list + 1);
    }
    mark->time_ms = max_i64(mark->time_ms, get_latest_time(entry));
    return true;
}

bool log_mark_set(struct scanner *source, const struct keyspace_summary *k, struct log_mark *mark)
{
    struct buf id = buf_new(source->mem);
    struct bytes name;
    bool ok = true;

    mark->positions.len = 0;
    mark->time_ms = 0;
    for (struct cursor in = cursor_of(buf_bytes(&k->streams)); ok && get_blob(&in, &name);)
        ok = mark_stream(source, name, &id, mark);
    buf_free(&id);
    return ok;
}

/* ---- waiting ---- */

/* Sets *out to the writes that the keyspace has. Its time is 0 if it is not known yet, or INT64_MAX
 * if the keyspace does not mirror the source. */
static bool load_cut_time(struct target *t, struct target_keyspace *k, struct bytes catalog_name,
                          struct completeness *out)
{
    struct keyspace_state state;

    *out = (struct completeness){.time_ms = INT64_MAX};
    if (!k->is_mirror) return true;
    if (target_reload_record(t, k) != MIRROR_OK) return false;
    if (k->record.state == RECORD_IN_JOURNAL || k->record.state == RECORD_LOADING)
        out->time_ms = 0;
    else if (k->record.state == RECORD_AT_CUT && get_saved_state(k, &state) &&
             bytes_equal(state.catalog_name, catalog_name))
        *out = k->has_leader || state.completeness.time_ms == 0
                   ? (struct completeness){.time_ms = state.cut_ms}
                   : state.completeness;
    return true;
}

enum wait_result log_mark_await(const struct log_mark *mark, struct target *t,
                                struct bytes keyspace, struct bytes catalog_name,
                                uint64_t timeout_ms)
{
    struct target_keyspace *k;
    struct completeness stored;

    t->deadline_ms = clock_ms() + timeout_ms;
    if (target_get_fresh(t, keyspace, &k) != MIRROR_OK) return WAIT_FAILED;
    /* A mirror of `default` may be about to create the keyspace. */
    if (!k->exists && target_get(t, BYTES_OF("default"), &k) != MIRROR_OK) return WAIT_FAILED;
    for (uint64_t stamp = k->record.stamp; clock_ms() < t->deadline_ms; sleep_ms(POLL_MS)) {
        if (!load_cut_time(t, k, catalog_name, &stored)) return WAIT_FAILED;
        if (stored.time_ms > mark->time_ms)
            return completeness_has_exception(&stored) && !k->is_paxos ? WAIT_PASSED_PARTLY
                                                                       : WAIT_PASSED;
        if (k->record.stamp != stamp) t->deadline_ms = clock_ms() + timeout_ms;
        stamp = k->record.stamp;
    }
    return WAIT_STALLED;
}

/* ---- changes ---- */

struct log_reading {
    struct bytes name;
    /* The ids of MODE multi and paxos have no order. Their logs end at an entry with a time. */
    bool has_leader;
    struct buf id, end_id;
    void (*on_effects)(void *context, struct bytes effects);
    void *context;
};

static bool read_log(struct scanner *source, struct log_reading *r)
{
    const struct bytes options[] = {BYTES_OF("COUNT"), BYTES_OF("10000")};
    const struct resp_value *entry = read_end(source, r->name);
    bool is_at_end = false;

    if (entry == NULL) return false;
    set_id(&r->end_id, entry);
    while (!is_at_end) {
        const struct resp_value *list = scanner_read(source, r->name, buf_bytes(&r->id), options,
                                                     2);
        if (list == NULL) return false;
        entry = list + 1;
        for (uint32_t i = 0; i < list->n; i++, entry += entry->span) {
            const struct resp_value *fields = value_array_at(entry, 1);
            if (row_get_text(fields, "next").len > 0)
                return scanner_fail(source, "the keyspace was resharded or dropped");
            r->on_effects(r->context, row_get_text(fields, "effects"));
            set_id(&r->id, entry);
            is_at_end = r->has_leader
                            ? feed_id_compare(buf_bytes(&r->id), buf_bytes(&r->end_id)) >= 0
                            : row_get_text(fields, "commit").len > 0;
        }
    }
    return true;
}

bool log_mark_advance(struct scanner *source, const struct keyspace_summary *k,
                      struct log_mark *mark,
                      void (*on_effects)(void *context, struct bytes effects), void *context)
{
    struct log_reading r = {
        .has_leader = k->has_leader, .on_effects = on_effects, .context = context};
    struct cursor in = cursor_of(buf_bytes(&mark->positions));
    struct buf advanced = r.id = r.end_id = buf_new(source->mem);
    struct bytes id;
    bool ok = true;

    while (ok && get_blob(&in, &r.name) && get_blob(&in, &id)) {
        buf_set(&r.id, id);
        ok = read_log(source, &r);
        buf_put_blob(&advanced, r.name);
        buf_put_blob(&advanced, buf_bytes(&r.id));
    }
    buf_free(&mark->positions);
    mark->positions = advanced;
    buf_free(&r.id);
    buf_free(&r.end_id);
    return ok;
}
