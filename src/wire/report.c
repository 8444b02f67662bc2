/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes REPORT messages. report.h describes the format. */
#include "wire/report.h"

#include "wire/status_record.h"

enum { ROLE_HAS_LOAD = 32, ROLE_HAS_MIRROR = 64, ROLE_HAS_USAGE = 128 };

static bool has_keyspace_field(enum report_kind kind)
{
    return kind == REPORT_GET_REPLICAS || kind == REPORT_GET_DIGESTS || kind == REPORT_GET_STATUS ||
           kind == REPORT_GET_ACTIVITY;
}

static bool has_rows(enum report_kind kind)
{
    return kind == REPORT_REPLICAS || kind == REPORT_DIGESTS || kind == REPORT_STATUS;
}

static bool has_records(enum report_kind kind)
{
    return kind == REPORT_STATUS || kind == REPORT_EVENTS || kind == REPORT_HISTORY ||
           kind == REPORT_GET_SPACE || kind == REPORT_SPACE || kind == REPORT_GET_ACTIVITY ||
           kind == REPORT_CHECK_DATA || kind == REPORT_DATA_CHECKED;
}

static bool has_mode_stats(enum report_role role)
{
    return role == REPORT_SITE || role == REPORT_ACCEPTOR;
}

void report_encode(struct buf *out, const struct report *r)
{
    check(r->kind >= REPORT_GET_REPLICAS && r->kind < REPORT_KIND_END);
    check(r->n_rows <= REPORT_ROWS_MAX);
    check(r->n_rows == 0 || has_rows(r->kind));

    buf_put_u8(out, REPORT_VERSION);
    buf_put_u8(out, (uint8_t)r->kind);
    buf_put_u64(out, r->id);
    if (has_keyspace_field(r->kind)) buf_put_u32(out, r->keyspace);
    if (has_records(r->kind)) buf_put_blob(out, r->records);
    if (has_rows(r->kind)) buf_put_varint(out, r->n_rows);
}

const char *mirror_state_name(enum mirror_state state)
{
    static const char *const names[MIRROR_STATE_END] = {"none", "snapshot", "following"};

    return names[state];
}

static void put_mirror(struct buf *out, const struct mirror_progress *mirror)
{
    buf_put_u8(out, (uint8_t)mirror->state);
    buf_put_u64(out, (uint64_t)mirror->lag_ms);
    buf_put_u64(out, (uint64_t)mirror->contact_ms);
}

void report_put_row(struct buf *out, enum report_kind kind, const struct report_row *row)
{
    check(has_rows(kind));

    buf_put_u32(out, row->group.v);
    if (kind == REPORT_DIGESTS) {
        buf_put_u64(out, row->applied.v);
        buf_put_u64(out, row->digest);
        buf_put_u64(out, row->keys);
        return;
    }
    check(row->role >= REPORT_LEADER && row->role < REPORT_ROLE_END);
    check(row->problem.len <= REPORT_PROBLEM_MAX);
    buf_put_u8(out, (uint8_t)(row->role | (row->has_usage ? ROLE_HAS_USAGE : 0) |
                              (row->commands_per_s > 0 ? ROLE_HAS_LOAD : 0) |
                              (row->mirror.state != MIRROR_NONE ? ROLE_HAS_MIRROR : 0)));
    buf_put_u32(out, row->leader.v);
    buf_put_u64(out, row->term.v);
    buf_put_u64(out, row->applied.v);
    buf_put_u64(out, row->commit.v);
    buf_put_u64(out, row->keys);
    buf_put_blob(out, row->problem);
    if (row->commands_per_s > 0) buf_put_u32(out, row->commands_per_s);
    if (has_mode_stats(row->role)) buf_put_blob(out, row->mode_stats);
    if (row->mirror.state != MIRROR_NONE) put_mirror(out, &row->mirror);
    if (!row->has_usage) return;
    buf_put_varint(out, row->usage.data_bytes);
    buf_put_varint(out, row->usage.limit_bytes);
    buf_put_varint(out, row->usage.evicted);
}

/* ---- statistics of a MODE multi replica (site) ---- */

enum { PEER_PROGRESS_BYTES = 4 + 3 * 8 };

void report_put_site(struct buf *out, const struct report_site *site)
{
    buf_put_u64(out, site->n_tombstones);
    buf_put_u64(out, site->oldest_tombstone_ms);
    buf_put_u32(out, site->waits_for.v);
    buf_put_u64(out, site->conflicts);
    buf_put_u64(out, site->recent_conflicts);
}

void report_put_peer_progress(struct buf *out, const struct report_peer_progress *progress)
{
    buf_put_u32(out, progress->to.v);
    buf_put_u64(out, progress->missing_writes);
    buf_put_u64(out, progress->lag_ms);
    buf_put_u64(out, progress->sent_bytes);
}

bool report_decode_site(struct bytes in, struct report_site *out)
{
    struct cursor c = cursor_of(in);
    struct report_site site;

    if (!get_u64(&c, &site.n_tombstones) || !get_u64(&c, &site.oldest_tombstone_ms) ||
        !get_u32(&c, &site.waits_for.v) || !get_u64(&c, &site.conflicts) ||
        !get_u64(&c, &site.recent_conflicts) || cursor_remaining(&c) % PEER_PROGRESS_BYTES != 0)
        return false;
    site.peers = c;
    *out = site;
    return true;
}

bool report_next_peer_progress(struct report_site *site, struct report_peer_progress *out)
{
    struct cursor *in = &site->peers;

    return get_u32(in, &out->to.v) && get_u64(in, &out->missing_writes) &&
           get_u64(in, &out->lag_ms) && get_u64(in, &out->sent_bytes);
}

/* ---- statistics of a MODE paxos replica (acceptor) ---- */

void report_put_acceptor(struct buf *out, const struct report_acceptor *a)
{
    buf_put_u64(out, a->slots_owned);
    buf_put_u64(out, a->slots_acquired);
    buf_put_u64(out, a->ballot_conflicts);
    buf_put_u64(out, a->ballot_conflicts_recent);
    buf_put_u64(out, a->writes);
    buf_put_u64(out, a->round_trips);
    buf_put_u64(out, a->reads);
    buf_put_u64(out, a->read_retries);
    buf_put_u64(out, a->n_waiting);
}

bool report_decode_acceptor(struct bytes in, struct report_acceptor *out)
{
    struct cursor c = cursor_of(in);
    struct report_acceptor a;

    if (!get_u64(&c, &a.slots_owned) || !get_u64(&c, &a.slots_acquired) ||
        !get_u64(&c, &a.ballot_conflicts) || !get_u64(&c, &a.ballot_conflicts_recent) ||
        !get_u64(&c, &a.writes) || !get_u64(&c, &a.round_trips) || !get_u64(&c, &a.reads) ||
        !get_u64(&c, &a.read_retries) || !get_u64(&c, &a.n_waiting) ||
        cursor_remaining(&c) % sizeof(uint32_t) != 0)
        return false;
    a.reachable = c;
    *out = a;
    return true;
}

bool report_next_reachable(struct report_acceptor *a, struct server_id *out)
{
    return get_u32(&a->reachable, &out->v);
}

/* ---- decoding ---- */

static bool get_mode_stats(struct cursor *in, struct report_row *row)
{
    struct report_acceptor acceptor;
    struct report_site site;

    if (!has_mode_stats(row->role)) return true;
    if (!get_blob(in, &row->mode_stats)) return false;
    return row->role == REPORT_SITE ? report_decode_site(row->mode_stats, &site)
                                    : report_decode_acceptor(row->mode_stats, &acceptor);
}

static bool get_mirror(struct cursor *in, struct mirror_progress *mirror)
{
    uint64_t lag_ms, contact_ms;
    uint8_t state;

    if (!get_u8(in, &state) || !get_u64(in, &lag_ms) || !get_u64(in, &contact_ms)) return false;
    *mirror = (struct mirror_progress){(enum mirror_state)state, (int64_t)lag_ms,
                                       (int64_t)contact_ms};
    return state > MIRROR_NONE && state < MIRROR_STATE_END;
}

static bool get_usage(struct cursor *in, struct report_usage *usage)
{
    return get_varint(in, &usage->data_bytes) && get_varint(in, &usage->limit_bytes) &&
           get_varint(in, &usage->evicted);
}

static bool get_replica_row(struct cursor *in, struct report_row *row)
{
    uint8_t role;

    if (!get_u8(in, &role)) return false;
    row->has_usage = (role & ROLE_HAS_USAGE) != 0;
    const bool has_mirror = (role & ROLE_HAS_MIRROR) != 0, has_load = (role & ROLE_HAS_LOAD) != 0;
    role &= ROLE_HAS_LOAD - 1;
    if (role < REPORT_LEADER || role >= REPORT_ROLE_END) return false;
    row->role = (enum report_role)role;
    return get_u32(in, &row->leader.v) && get_u64(in, &row->term.v) &&
           get_u64(in, &row->applied.v) && get_u64(in, &row->commit.v) && get_u64(in, &row->keys) &&
           get_blob(in, &row->problem) && row->problem.len <= REPORT_PROBLEM_MAX &&
           (!has_load || (get_u32(in, &row->commands_per_s) && row->commands_per_s > 0)) &&
           get_mode_stats(in, row) && (!has_mirror || get_mirror(in, &row->mirror)) &&
           (!row->has_usage || get_usage(in, &row->usage));
}

static bool get_row(struct cursor *in, enum report_kind kind, struct report_row *row)
{
    *row = (struct report_row){.group = {0}};
    if (!get_u32(in, &row->group.v)) return false;
    if (kind != REPORT_DIGESTS) return get_replica_row(in, row);
    return get_u64(in, &row->applied.v) && get_u64(in, &row->digest) && get_u64(in, &row->keys);
}

static bool validate_rows(struct cursor in, enum report_kind kind, uint64_t n)
{
    uint64_t group_min = 0;

    for (uint64_t i = 0; i < n; i++) {
        struct report_row row;
        if (!get_row(&in, kind, &row)) return false;
        if (row.group.v < group_min) return false;
        group_min = (uint64_t)row.group.v + 1;
    }
    return cursor_remaining(&in) == 0;
}

bool report_decode(struct bytes in, struct report *out)
{
    struct cursor c = cursor_of(in);
    struct report r = {.keyspace = 0};
    uint8_t version, kind;
    uint64_t n = 0;

    if (!get_u8(&c, &version) || version != REPORT_VERSION) return false;
    if (!get_u8(&c, &kind) || kind == 0 || kind >= REPORT_KIND_END) return false;
    r.kind = (enum report_kind)kind;
    if (!get_u64(&c, &r.id)) return false;
    if (has_keyspace_field(r.kind) && !get_u32(&c, &r.keyspace)) return false;
    if (has_records(r.kind) && (!get_blob(&c, &r.records) || !status_records_are_valid(r.records)))
        return false;
    if (has_rows(r.kind) && !get_varint(&c, &n)) return false;
    if (n > REPORT_ROWS_MAX || !validate_rows(c, r.kind, n)) return false;

    r.n_rows = (uint32_t)n;
    r.rows = c;
    *out = r;
    return true;
}

void report_next_row(struct report *r, struct report_row *out)
{
    const bool ok = get_row(&r->rows, r->kind, out);

    check(ok);
}
