/* SPDX-License-Identifier: Apache-2.0 */
/* Corrupts one log entry of a shard's only voter. See lost_entry.h. */
#include "sim/faults/lost_entry.h"

#include "context/context.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "wal/wal_format.h"

struct search {
    struct group_id group;
    struct log_index wanted; /* The entry to corrupt. */
    /* The newest record of that entry. */
    struct disk_file *file;
    uint64_t offset, size, lsn;
    uint64_t watermark; /* Recovery would take a record after this LSN for an incomplete write. */
};

static void search_file(struct search *x, struct disk_file *f)
{
    struct wal_record_position position;
    struct wal_decoded_record r;
    uint64_t size;

    for (uint64_t at = WAL_SEGMENT_HEADER_BYTES; at + WAL_RECORD_HEADER_BYTES <= f->length;
         at += size) {
        const struct bytes in = {f->durable + at, f->length - at};
        if (!wal_probe_record_header(in, in.len, UINT16_MAX, &position, &size) ||
            wal_decode_record(in, in.len, position.seq, position.lsn, &r) != WAL_RECORD_OK)
            return;
        if (x->watermark < r.watermark) x->watermark = r.watermark;
        if (r.record.kind != WAL_ENTRY || r.record.group.v != x->group.v ||
            r.record.index.v != x->wanted.v || position.lsn < x->lsn)
            continue;
        x->file = f;
        x->offset = at;
        x->size = size;
        x->lsn = position.lsn;
    }
}

/* Returns the last entry of the only voter `s` that another replica has, or 0. */
static uint64_t last_shared_index(const struct world *w, const struct shard *s)
{
    const struct raft_info info = shard_raft_status(s);
    uint64_t last = 0;

    if (!info.ready || info.joint || !info.config_committed || info.config.n_voters != 1) return 0;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *other = machine_find_replica(&w->machines[i], shard_group(s));
        if (other != NULL && other != s && shard_raft_status(other).durable.v > last)
            last = shard_raft_status(other).durable.v;
    }
    return last;
}

void lost_entry_inject(struct world *w, struct machine *m)
{
    struct search x = {0};
    struct shard *s;
    uint64_t n = 0;

    if (m->process == NULL || !m->process->is_ready) return;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].is_disk_corrupt) return;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        const uint64_t last = last_shared_index(w, s);
        if (last == 0 || prng_below(&w->fault_prng, ++n) != 0) continue;
        x.group = shard_group(s);
        x.wanted.v = last - prng_below(&w->fault_prng, 2) *
                                prng_below(&w->fault_prng, last < 50 ? last : 50);
    }
    for (uint32_t i = 0; i < m->disk.n_files; i++)
        search_file(&x, m->disk.files[i]);
    if (x.file == NULL || x.watermark <= x.lsn) return;

    const uint64_t at = x.offset + prng_below(&w->fault_prng, x.size);
    x.file->visible[at] = x.file->durable[at] ^= (uint8_t)(1 +
                                                           prng_below(&w->fault_prng, UINT8_MAX));
    m->is_disk_corrupt = true;
    w->report.marks[MARK_bit_flips]++;
    world_log(w, "%s: entry %u of group %u becomes corrupt", m->name, (unsigned)x.wanted.v,
              x.group.v);
    world_kill_server(w, m->index, false);
}
