/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the in-memory Raft log. Payloads are stored in buffers called chunks, entry
 * descriptors (struct raft_entry) in arrays called pieces, and terms in run-length
 * encoded form. log.h explains the layout. */
#include "replication/raft/log.h"

#include <string.h>

/* The initial capacities are small, because on a server with many groups most logs have
 * only a few entries. */
enum { ENTRIES_CAP_MIN = 4, PIECES_CAP_MIN = 4, RUNS_CAP_MIN = 2, CHUNK_BYTES_MIN = 512 };

uint64_t raft_log_entry_bytes(struct bytes payload)
{
    return payload.len + sizeof(struct raft_entry);
}

static uint64_t count_in_memory(const struct raft_log *log)
{
    return log->last.v + 1 - log->first_in_memory.v;
}

void raft_log_init(struct raft_log *log, struct mem *mem, struct log_index base,
                   struct term base_term)
{
    *log = (struct raft_log){
        .mem = mem,
        .base = base,
        .last = base,
        .first_in_memory = {base.v + 1},
        .base_term = base_term,
    };
}

/* ---- payloads ---- */

static void chunk_free(struct raft_log *log, struct log_chunk *chunk)
{
    block_unref(chunk->block);
    mem_free(log->mem, chunk, sizeof *chunk + chunk->cap);
}

/* Frees a chunk, or keeps the chunk as a spare. Entries are appended and removed in
 * bursts, and the spares let a log of steady size avoid allocation. */
static void chunk_release(struct raft_log *log, struct log_chunk *chunk)
{
    if (log->n_spare == LOG_SPARE_MAX || chunk->cap != LOG_CHUNK_BYTES) {
        chunk_free(log, chunk);
        return;
    }
    chunk->next = log->spare;
    log->spare = chunk;
    log->n_spare++;
}

static void chunk_drop_oldest(struct raft_log *log)
{
    struct log_chunk *chunk = log->oldest;

    log->oldest = chunk->next;
    if (log->oldest != NULL)
        log->oldest->prev = NULL;
    else
        log->newest = NULL;
    chunk_release(log, chunk);
}

static void chunk_drop_newest(struct raft_log *log)
{
    struct log_chunk *chunk = log->newest;

    log->newest = chunk->prev;
    if (log->newest != NULL)
        log->newest->next = NULL;
    else
        log->oldest = NULL;
    chunk_release(log, chunk);
}

static void free_spare_chunks(struct raft_log *log)
{
    while (log->spare != NULL) {
        struct log_chunk *chunk = log->spare;
        log->spare = chunk->next;
        chunk_free(log, chunk);
    }
    log->n_spare = 0;
}

static struct log_chunk *chunk_add(struct raft_log *log, struct log_index index, size_t cap)
{
    struct log_chunk *chunk = log->spare;

    if (cap == LOG_CHUNK_BYTES && chunk != NULL) {
        log->spare = chunk->next;
        log->n_spare--;
    } else {
        chunk = mem_alloc(log->mem, sizeof *chunk + cap);
    }
    chunk->next = NULL;
    chunk->prev = log->newest;
    chunk->first = index;
    chunk->block = NULL;
    chunk->cap = cap;
    chunk->used = 0;
    if (log->newest != NULL)
        log->newest->next = chunk;
    else
        log->oldest = chunk;
    log->newest = chunk;
    return chunk;
}

/* Returns the capacity for the next chunk. Capacities double up to LOG_CHUNK_BYTES, so
 * that a group with few writes uses little memory. */
static size_t next_chunk_capacity(const struct raft_log *log)
{
    if (log->spare != NULL) return LOG_CHUNK_BYTES;
    if (log->newest == NULL || log->newest->cap < CHUNK_BYTES_MIN) return CHUNK_BYTES_MIN;
    return log->newest->cap < LOG_CHUNK_BYTES / 2 ? 2 * log->newest->cap : LOG_CHUNK_BYTES;
}

/* Reserves `len` bytes for the payload of entry `index` and returns their address. Starts
 * a new chunk if the newest chunk lacks space. An oversized payload gets a chunk of
 * exactly its size, which is freed when the entry is removed. */
static uint8_t *alloc_payload(struct raft_log *log, struct log_index index, size_t len)
{
    struct log_chunk *chunk = log->newest;

    if (chunk == NULL || chunk->cap - chunk->used < len) {
        const size_t usual = next_chunk_capacity(log);
        chunk = chunk_add(log, index, len > usual ? len : usual);
    }
    uint8_t *at = chunk->data + chunk->used;
    chunk->used += len;
    return at;
}

/* ---- descriptors ---- */

static struct raft_entry *entry_at_position(const struct raft_log *log, uint64_t at)
{
    return log->pieces_cap == 0 ? &log->piece[at]
                                : &log->pieces[at / LOG_PIECE_ENTRIES][at % LOG_PIECE_ENTRIES];
}

static void piece_free(struct raft_log *log, struct raft_entry *piece)
{
    mem_free(log->mem, piece, LOG_PIECE_ENTRIES * sizeof *piece);
}

static void pieces_free(struct raft_log *log)
{
    if (log->pieces_cap == 0) {
        mem_free(log->mem, log->piece, log->entries_cap * sizeof *log->piece);
        return;
    }
    for (uint32_t i = 0; i < log->entries_cap / LOG_PIECE_ENTRIES; i++)
        piece_free(log, log->pieces[i]);
    mem_free(log->mem, log->pieces, log->pieces_cap * sizeof *log->pieces);
}

/* Makes space for another entry in a short log, which keeps all its entry descriptors in
 * one array (`piece`). If at least half of the array lies unused before `head`, moves the
 * descriptors to the front. Otherwise doubles the array. */
static void piece_grow(struct raft_log *log)
{
    if (log->head > 0 && log->head >= log->entries_cap / 2) {
        memmove(log->piece, log->piece + log->head, count_in_memory(log) * sizeof *log->piece);
        log->head = 0;
        return;
    }
    uint32_t cap = log->entries_cap > 0 ? 2 * log->entries_cap : ENTRIES_CAP_MIN;
    if (cap > LOG_PIECE_ENTRIES) cap = LOG_PIECE_ENTRIES;
    log->piece = mem_resize(log->mem, log->piece, log->entries_cap * sizeof *log->piece,
                            cap * sizeof *log->piece);
    log->entries_cap = cap;
}

/* Adds a piece, which is an array of LOG_PIECE_ENTRIES entry descriptors. This may reallocate the
 * array of pointers to the pieces. That copy is cheap, because the pointer array is
 * thousands of times smaller than the pieces. */
static void piece_add(struct raft_log *log)
{
    const uint32_t n = log->entries_cap / LOG_PIECE_ENTRIES;

    if (log->pieces_cap == 0) {
        struct raft_entry *first = log->piece;
        log->pieces = mem_alloc(log->mem, PIECES_CAP_MIN * sizeof *log->pieces);
        log->pieces[0] = first;
        log->pieces_cap = PIECES_CAP_MIN;
    } else if (n == log->pieces_cap) {
        log->pieces = mem_resize(log->mem, log->pieces, n * sizeof *log->pieces,
                                 2 * n * sizeof *log->pieces);
        log->pieces_cap = 2 * n;
    }
    log->pieces[n] = mem_alloc(log->mem, LOG_PIECE_ENTRIES * sizeof **log->pieces);
    log->entries_cap += LOG_PIECE_ENTRIES;
}

static struct raft_entry *alloc_entry(struct raft_log *log)
{
    const uint64_t count = count_in_memory(log);

    if (log->head + count == log->entries_cap) {
        if (log->entries_cap < LOG_PIECE_ENTRIES)
            piece_grow(log);
        else
            piece_add(log);
    }
    return entry_at_position(log, log->head + count);
}

/* Frees the arrays of entry descriptors (pieces) that no longer hold entries, except for
 * one spare at the end. With the spare, a log that drops old entries as fast as it
 * appends new ones needs no allocation. */
static void free_unused_pieces(struct raft_log *log)
{
    const uint32_t behind = log->head / LOG_PIECE_ENTRIES;
    uint32_t n = log->entries_cap / LOG_PIECE_ENTRIES;

    if (log->pieces_cap == 0) return;
    if (behind > 0) {
        struct raft_entry *next = log->pieces[0];
        for (uint32_t i = 1; i < behind; i++)
            piece_free(log, log->pieces[i]);
        n -= behind;
        memmove(log->pieces, log->pieces + behind, n * sizeof *log->pieces);
        log->pieces[n++] = next;
        log->head %= LOG_PIECE_ENTRIES;
    }
    const uint64_t wanted = (log->head + count_in_memory(log)) / LOG_PIECE_ENTRIES + 2;
    while (n > wanted)
        piece_free(log, log->pieces[--n]);
    log->entries_cap = n * LOG_PIECE_ENTRIES;
}

/* ---- terms ---- */

static void append_term_run(struct raft_log *log, struct log_index from, struct term term)
{
    if (log->n_runs > 0 && log->runs[log->runs_head + log->n_runs - 1].term.v == term.v) return;
    if (log->runs_head + log->n_runs == log->runs_cap) {
        if (log->runs_head > 0) {
            memmove(log->runs, log->runs + log->runs_head, log->n_runs * sizeof *log->runs);
            log->runs_head = 0;
        } else {
            log->runs = mem_grow_array(log->mem, log->runs, sizeof *log->runs, &log->runs_cap,
                                       RUNS_CAP_MIN);
        }
    }
    log->runs[log->runs_head + log->n_runs++] = (struct log_term_run){from, term};
}

/* ---- the log ---- */

void raft_log_free(struct raft_log *log)
{
    while (log->oldest != NULL)
        chunk_drop_oldest(log);
    free_spare_chunks(log);
    pieces_free(log);
    mem_free(log->mem, log->runs, log->runs_cap * sizeof *log->runs);
    raft_log_init(log, log->mem, log->base, log->base_term);
}

struct log_index raft_log_append(struct raft_log *log, struct term term, enum raft_entry_kind kind,
                                 struct bytes payload, struct block *block)
{
    const struct log_index index = {log->last.v + 1};
    struct raft_entry *entry = alloc_entry(log);

    *entry = (struct raft_entry){index, term, kind, payload, block};
    if (block != NULL) {
        chunk_add(log, index, 0)->block = block_ref(block);
    } else {
        uint8_t *at = alloc_payload(log, index, payload.len);
        if (payload.len > 0) memcpy(at, payload.at, payload.len);
        entry->payload.at = at;
    }
    append_term_run(log, index, term);
    log->last = index;
    log->bytes += raft_log_entry_bytes(payload);
    return index;
}

void raft_log_append_term_only(struct raft_log *log, struct term term)
{
    check(log->first_in_memory.v > log->last.v);
    log->last.v++;
    log->first_in_memory.v++;
    append_term_run(log, log->last, term);
}

void raft_log_prepend_terms(struct raft_log *log, struct raft_log *older)
{
    const struct raft_log original = *log;

    check(older->last.v == log->base.v);
    for (uint32_t i = 0; i < log->n_runs; i++)
        append_term_run(older, log->runs[log->runs_head + i].from,
                        log->runs[log->runs_head + i].term);
    log->base = older->base;
    log->base_term = older->base_term;
    log->runs = older->runs;
    log->runs_head = older->runs_head;
    log->n_runs = older->n_runs;
    log->runs_cap = older->runs_cap;
    older->runs = original.runs;
    older->runs_cap = original.runs_cap;
    raft_log_free(older);
}

/* Resets the payload storage when no entry is left in memory. Keeps at most one payload
 * buffer (chunk) for reuse. A chunk that is oversized or that references a shared large
 * payload (struct block) is freed, because `log->bytes` no longer accounts for that
 * memory. */
static void reset_empty_storage(struct raft_log *log)
{
    log->head = 0;
    free_unused_pieces(log);
    while (log->oldest != NULL && log->oldest != log->newest)
        chunk_drop_oldest(log);
    if (log->oldest == NULL) return;
    if (log->oldest->cap > LOG_CHUNK_BYTES || log->oldest->block != NULL) {
        chunk_drop_oldest(log);
        return;
    }
    log->oldest->first = (struct log_index){log->last.v + 1};
    log->oldest->used = 0;
}

void raft_log_truncate(struct raft_log *log, struct log_index last)
{
    check(last.v >= log->base.v);

    while (log->last.v > last.v && log->last.v >= log->first_in_memory.v) {
        const struct raft_entry *entry = raft_log_entry(log, log->last);
        log->bytes -= raft_log_entry_bytes(entry->payload);
        log->last.v--;
    }
    if (log->last.v > last.v) {
        log->last = last;
        log->first_in_memory.v = last.v + 1;
    }
    while (log->n_runs > 0 && log->runs[log->runs_head + log->n_runs - 1].from.v > last.v)
        log->n_runs--;
    if (log->last.v < log->first_in_memory.v) {
        reset_empty_storage(log);
        return;
    }
    free_unused_pieces(log);
    while (log->newest->first.v > log->last.v)
        chunk_drop_newest(log);
    if (log->newest->block != NULL) return;
    const struct bytes end = raft_log_entry(log, log->last)->payload;
    log->newest->used = (size_t)(end.at + end.len - log->newest->data);
}

static void drop_oldest_entry(struct raft_log *log)
{
    log->bytes -= raft_log_entry_bytes(entry_at_position(log, log->head)->payload);
    log->head++;
    log->first_in_memory.v++;
}

static void free_evicted_storage(struct raft_log *log)
{
    if (log->first_in_memory.v > log->last.v) {
        reset_empty_storage(log);
        return;
    }
    free_unused_pieces(log);
    while (log->oldest->next != NULL && log->oldest->next->first.v <= log->first_in_memory.v)
        chunk_drop_oldest(log);
}

void raft_log_evict(struct raft_log *log, struct log_index upto, uint64_t bytes_max)
{
    if (log->bytes <= bytes_max || log->first_in_memory.v > upto.v) return;

    while (log->bytes > bytes_max && log->first_in_memory.v <= upto.v &&
           log->first_in_memory.v <= log->last.v)
        drop_oldest_entry(log);
    free_evicted_storage(log);
}

/* Minimizes the memory of an idle group's log. Copies the entries that are still in
 * memory, at most LOG_IDLE_BYTES, into allocations of exactly the required size and frees
 * the old allocations. */
static void repack_entries(struct raft_log *log)
{
    const uint64_t n = count_in_memory(log);
    struct log_chunk *old = log->oldest;
    struct raft_entry *entries = n > 0 ? mem_alloc(log->mem, n * sizeof *entries) : NULL;

    log->oldest = log->newest = NULL;
    if (n > 0) {
        const size_t len = log->bytes - n * sizeof *entries;
        uint8_t *at = chunk_add(log, log->first_in_memory, len)->data;
        for (uint64_t i = 0; i < n; i++) {
            entries[i] = *entry_at_position(log, log->head + i);
            const struct bytes payload = entries[i].payload;
            if (payload.len > 0) memcpy(at, payload.at, payload.len);
            entries[i].payload.at = at;
            entries[i].block = NULL;
            at += payload.len;
        }
        log->newest->used = len;
    }
    while (old != NULL) {
        struct log_chunk *next = old->next;
        chunk_free(log, old);
        old = next;
    }
    pieces_free(log);
    log->piece = entries;
    log->entries_cap = (uint32_t)n;
    log->pieces_cap = log->head = 0;
}

bool raft_log_shrink_idle(struct raft_log *log)
{
    const uint64_t step = log->bytes > LOG_SHRINK_STEP_BYTES ? log->bytes - LOG_SHRINK_STEP_BYTES
                                                             : 0;

    raft_log_evict(log, log->last, step > LOG_IDLE_BYTES ? step : LOG_IDLE_BYTES);
    if (log->bytes > LOG_IDLE_BYTES) return false;
    free_spare_chunks(log);
    repack_entries(log);
    return true;
}

void raft_log_free_spare_chunks(struct raft_log *log)
{
    if (log->bytes <= LOG_IDLE_BYTES && log->oldest != NULL &&
        (log->oldest->cap > LOG_IDLE_BYTES || log->entries_cap >= LOG_PIECE_ENTRIES))
        repack_entries(log);
    free_spare_chunks(log);
}

void raft_log_compact(struct raft_log *log, struct log_index base)
{
    check(base.v >= log->base.v);
    check(base.v <= log->last.v);

    log->base_term = raft_log_term(log, base);
    while (log->first_in_memory.v <= base.v && log->first_in_memory.v <= log->last.v)
        drop_oldest_entry(log);
    free_evicted_storage(log);
    while (log->n_runs > 1 && log->runs[log->runs_head + 1].from.v <= base.v + 1) {
        log->runs_head++;
        log->n_runs--;
    }
    if (base.v == log->last.v) log->n_runs = 0;
    if (log->n_runs > 0 && log->runs[log->runs_head].from.v <= base.v)
        log->runs[log->runs_head].from.v = base.v + 1;
    log->base = base;
}

void raft_log_reset(struct raft_log *log, struct log_index base, struct term base_term)
{
    log->base = log->last = base;
    log->base_term = base_term;
    log->first_in_memory.v = base.v + 1;
    log->runs_head = log->n_runs = 0;
    log->bytes = 0;
    reset_empty_storage(log);
}

/* Returns the position, in the log's list of runs, of the run that contains `index`. A
 * run is a range of consecutive entries with the same term. `index` must be in base + 1
 * .. last. */
static uint32_t find_term_run(const struct raft_log *log, struct log_index index)
{
    const struct log_term_run *runs = log->runs + log->runs_head;
    uint32_t lo = 0, hi = log->n_runs - 1;

    /* Check the newest term first, because most lookups are for recent entries. */
    if (runs[hi].from.v <= index.v) return hi;
    while (lo < hi) {
        const uint32_t mid = lo + (hi - lo + 1) / 2;
        if (runs[mid].from.v <= index.v)
            lo = mid;
        else
            hi = mid - 1;
    }
    return lo;
}

struct term raft_log_term(const struct raft_log *log, struct log_index index)
{
    if (index.v == log->base.v) return log->base_term;
    if (index.v < log->base.v || index.v > log->last.v) return (struct term){0};
    return log->runs[log->runs_head + find_term_run(log, index)].term;
}

struct log_index raft_log_find_conflict_by_term(const struct raft_log *log, struct log_index index,
                                                struct term term)
{
    if (index.v > log->last.v) index = log->last;
    if (index.v <= log->base.v) return log->base;

    for (uint32_t i = find_term_run(log, index) + 1; i-- > 0;) {
        const struct log_term_run *run = &log->runs[log->runs_head + i];
        if (run->term.v <= term.v) return index;
        index.v = run->from.v - 1;
    }
    return log->base;
}

const struct raft_entry *raft_log_entry(const struct raft_log *log, struct log_index index)
{
    if (index.v < log->first_in_memory.v || index.v > log->last.v) return NULL;
    return entry_at_position(log, log->head + (index.v - log->first_in_memory.v));
}

const struct raft_entry *raft_log_slice(const struct raft_log *log, struct log_index index,
                                        uint64_t *n)
{
    const struct raft_entry *entry = raft_log_entry(log, index);

    *n = 0;
    if (entry == NULL) return NULL;
    const uint64_t left = log->last.v + 1 - index.v;
    const uint64_t in_piece = LOG_PIECE_ENTRIES -
                              (log->head + (index.v - log->first_in_memory.v)) % LOG_PIECE_ENTRIES;
    *n = left < in_piece ? left : in_piece;
    return entry;
}

void raft_log_check_invariants(const struct raft_log *log)
{
    check(log->base.v <= log->last.v);
    check(log->first_in_memory.v > log->base.v);
    check(log->first_in_memory.v <= log->last.v + 1);
    check((log->n_runs == 0) == (log->base.v == log->last.v));
    check(log->n_runs == 0 || log->runs[log->runs_head].from.v == log->base.v + 1);
    check((log->oldest == NULL) == (log->newest == NULL));
    check(log->first_in_memory.v > log->last.v || log->oldest->first.v <= log->first_in_memory.v);
    check(log->head + count_in_memory(log) <= log->entries_cap);
    check(log->pieces_cap > 0 ? log->entries_cap % LOG_PIECE_ENTRIES == 0
                              : log->entries_cap <= LOG_PIECE_ENTRIES);
    check(log->bytes >= count_in_memory(log) * sizeof(struct raft_entry));
    check(log->first_in_memory.v <= log->last.v || log->bytes == 0);
}
