/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which writes a MODE multi shard may lose (rule Y10 in sites.h). After a corruption, the
 * checker reads the WAL files itself to find the writes that are still intact. */
#include "context/context.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/exemption.h"
#include "wal/wal_format.h"

static bool was_seen_elsewhere(const struct sites *s, uint32_t entry)
{
    const struct oracle_write *w = oracle_get_entry(s->oracle, entry);

    if (s->entries[entry].dot_reused_by != 0) return false;
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if (i != s->entries[entry].machine && s->logs[i].ever_seen.n[w->writer] >= w->first_seq)
            return true;
    return false;
}

/* Returns whether the machine's WAL has the only copy of the write, and is still responsible for
 * that copy. */
static bool depends_on_wal(const struct sites *s, uint32_t machine, uint32_t entry)
{
    const struct site_entry *e = &s->entries[entry];

    return e->machine == machine && !e->is_in_rollback && !was_seen_elsewhere(s, entry);
}

/* ---- reading the WAL files ---- */

static bool decode_segment_header(const struct disk_file *f, struct wal_segment_header *out)
{
    uint32_t chain;

    return f->length >= WAL_SEGMENT_HEADER_BYTES + WAL_NOTE_BYTES &&
           wal_decode_segment_header(f->visible, out, &chain) == WAL_HEADER_OK;
}

/* Returns the number of the oldest segment that is still part of the log. */
static uint64_t find_first_segment(const struct disk *d)
{
    struct wal_segment_header header;
    uint64_t first = 0, retired;

    for (uint32_t i = 0; i < d->n_files; i++) {
        const struct disk_file *f = d->files[i];
        if (!decode_segment_header(f, &header)) continue;
        if (header.oldest_needed_seq > first) first = header.oldest_needed_seq;
        if (wal_decode_retirement_note(f->visible + f->length - WAL_NOTE_BYTES, &retired) &&
            retired >= first)
            first = retired + 1;
    }
    return first;
}

static bool has_bad_sector(const struct disk *d, uint32_t file, uint64_t offset, uint64_t len)
{
    for (uint32_t i = 0; i < d->n_bad_sectors; i++) {
        const struct disk_bad_sector *bad = &d->bad_sectors[i];
        if (bad->file == file && bad->offset < offset + len &&
            offset < bad->offset + DISK_SECTOR_BYTES)
            return true;
    }
    return false;
}

static void mark_intact_writes(struct sites *s, uint32_t machine, const struct disk_file *f,
                               const struct wal_segment_header *header)
{
    const struct disk *d = &s->world->machines[machine].disk;
    struct wal_decoded_record r;
    struct raft_entry e;
    uint32_t entry;

    for (uint64_t at = WAL_SEGMENT_HEADER_BYTES; at + WAL_RECORD_HEADER_BYTES <= f->length;) {
        const struct bytes rest = {f->visible + at, f->length - at};
        const uint64_t lsn = header->base + at - WAL_SEGMENT_HEADER_BYTES;
        if (wal_decode_record(rest, rest.len, header->seq, lsn, &r) != WAL_RECORD_OK) {
            at += 8;
            continue;
        }
        if (r.record.group.v == s->group.v && !has_bad_sector(d, f->id, at, r.size) &&
            shard_decode_wal_entry(&r.record, &e) && sites_find_entry(s, &e, &entry) &&
            depends_on_wal(s, machine, entry))
            s->entries[entry].is_intact_in_wal = true;
        at += r.size;
    }
}

void sites_inspect_wal(struct sites *s, uint32_t machine)
{
    const struct disk *d = &s->world->machines[machine].disk;
    const uint64_t first = find_first_segment(d);
    struct wal_segment_header header;

    for (uint32_t entry = 0; entry < s->n_entries; entry++)
        if (depends_on_wal(s, machine, entry)) s->entries[entry].is_intact_in_wal = false;
    for (uint32_t i = 0; i < d->n_files; i++)
        if (decode_segment_header(d->files[i], &header) && header.seq >= first)
            mark_intact_writes(s, machine, d->files[i], &header);
}

/* ---- the allowed losses ---- */

void sites_detect_unreachable_removals(struct sites *s, uint32_t machine)
{
    const struct world *w = s->world;
    const struct meta *meta = &w->machines[machine].process->server->meta;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (w->net.n_cuts[i][machine] == 0 && w->machines[i].process != NULL) continue;
        const struct meta_server *server = meta_server(meta, s->logs[i].server);
        if (server != NULL && server->state == SERVER_LEAVING) s->logs[i].is_being_removed = true;
    }
}

static bool is_on_any_replica(const struct sites *s, uint32_t entry)
{
    for (uint32_t i = 0; i < s->world->plan->machines; i++)
        if (sites_find_replica(s->world, i) != NULL &&
            oracle_has_seen(s->oracle, &s->logs[i].seen, entry))
            return true;
    return false;
}

/* Returns whether faults have destroyed or removed every copy of the write. */
static bool has_no_copy(const struct sites *s, uint32_t entry)
{
    const struct site_entry *e = &s->entries[entry];
    const bool is_intact = e->is_intact_in_wal && !was_seen_elsewhere(s, entry);

    return !is_on_any_replica(s, entry) &&
           (EXEMPT(multi_write_of_removed_server, s->logs[e->machine].is_being_removed) ||
            EXEMPT(multi_write_unreadable, e->is_loss_allowed && !is_intact));
}

static bool follows_write_without_copy(const struct sites *s, uint32_t entry)
{
    const struct oracle_vector *dependencies = oracle_get_entry(s->oracle, entry)->dependencies;

    for (uint32_t earlier = 0; earlier < entry; earlier++) {
        const struct oracle_write *w = oracle_get_entry(s->oracle, earlier);
        const uint32_t reused_by = s->entries[earlier].dot_reused_by;
        if (w->first_seq <= dependencies->n[w->writer] && (reused_by == 0 || reused_by > entry) &&
            has_no_copy(s, earlier))
            return true;
    }
    return false;
}

bool sites_is_loss_allowed(const struct sites *s, uint32_t entry)
{
    if (is_on_any_replica(s, entry)) return false;
    return has_no_copy(s, entry) ||
           EXEMPT(multi_write_follows_unreadable,
                  s->entries[entry].is_in_rollback && follows_write_without_copy(s, entry));
}
