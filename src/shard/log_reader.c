/* SPDX-License-Identifier: Apache-2.0 */
/* Reads log entries in order. See log_reader.h. */
#include "shard/log_reader.h"

#include "base/check.h"
#include "shard/shard.h"

struct log_reader log_reader_new(struct mem *mem, struct log_index first)
{
    return (struct log_reader){.next = first, .loaded = buf_new(mem)};
}

void log_reader_free(struct log_reader *r)
{
    buf_free(&r->loaded);
    r->loaded_at = 0;
}

static struct bytes effects_of(const struct raft_entry *entry)
{
    return entry->kind == RAFT_COMMAND ? entry->payload : BYTES_OF("");
}

static struct bytes first_loaded_payload(const struct log_reader *r)
{
    struct cursor in = {r->loaded.at + r->loaded_at, r->loaded.at + r->loaded.len};
    struct bytes payload;

    check(get_blob(&in, &payload));
    return payload;
}

bool log_reader_peek(struct log_reader *r, const struct raft *raft, struct bytes *payload)
{
    struct raft_entry entry;

    if (r->loaded.len > 0) {
        *payload = first_loaded_payload(r);
        return true;
    }
    if (raft_entry_at(raft, r->next, &entry)) {
        *payload = effects_of(&entry);
        return true;
    }
    if (r->load == LOAD_NONE) r->load = LOAD_WANTED;
    return false;
}

void log_reader_advance(struct log_reader *r)
{
    r->next.v++;
    if (r->loaded.len == 0) return;
    const struct bytes payload = first_loaded_payload(r);
    r->loaded_at = (size_t)(payload.at - r->loaded.at) + payload.len;
    if (r->loaded_at == r->loaded.len) log_reader_free(r);
}

bool log_reader_wants_load(struct log_reader *r)
{
    if (r->load != LOAD_WANTED) return false;
    r->load = LOAD_RUNNING;
    return true;
}

/* The result may be from a read that an earlier log_reader started, so check the indexes of its
 * entries. */
void log_reader_on_loaded(struct log_reader *r, const struct wal_read_result *done)
{
    struct raft_entry entry;

    if (r->load != LOAD_RUNNING) return;
    r->load = done->failed ? LOAD_FAILED : LOAD_NONE;
    for (uint32_t i = 0; !done->failed && i < done->n_records; i++) {
        if (done->records[i].index.v != r->next.v + i) return;
        if (!shard_decode_wal_entry(&done->records[i], &entry)) {
            r->load = LOAD_FAILED;
            return;
        }
        buf_put_blob(&r->loaded, effects_of(&entry));
    }
}
