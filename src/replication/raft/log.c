/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the in-memory Raft log. Payloads are stored in buffers called chunks, entry
 * descriptors (struct raft_entry) in arrays called pieces, and terms in run-length
 * encoded form. log.h explains the layout. */
#include "replication/raft/log.h"

#include <string.h>

/* The initial capacities are small, because on a server with many groups most logs have
 * only a few entries. */
enum { ENTRIES_CAP_MIN = 4, PIECES_CAP_MIN = 4, RUNS_CAP_MIN = 2, CHUNK_BYTES_MIN = 512 };

uint64_t log_cost(struct bytes payload)
{
    return payload.len + sizeof(struct raft_entry);
}

static uint64_t count_in_memory(const struct log *log)
{
    return log->last.v + 1 - log->mem_first.v;
}

void log_init(struct log *log, struct mem *mem, struct log_index base, struct term base_term)
{
    *log = (struct log){
        .mem = mem,
        .base = base,
        .last = base,
        .mem_first = {base.v + 1},
        .base_term = base_term,
    };
}

/* ---- payloads ---- */

static void chunk_free(struct log *log, struct log_chunk *chunk)
{
    block_unref(chunk->block);
    mem_free(log->mem, chunk, sizeof *chunk + chunk->cap);
}

/* Frees a chunk, or keeps the chunk as a spare. Entries are appended and removed in
 * bursts, and the spares let a log of steady size avoid allocation. */
static void chunk_release(struct log *log, struct log_chunk *chunk)
{
    if (log->n_spare == LOG_SPARE_MAX || chunk->cap != LOG_CHUNK_BYTES) {
        chunk_free(log, chunk);
        return;
    }
    chunk->next = log->spare;
    log->spare = chunk;
    log->n_spare++;
}

static void chunk_drop_oldest(struct log *log)
{
    struct log_chunk *chunk = log->oldest;

    log->oldest = chunk->next;
    if (log->oldest != NULL)
        log->oldest->prev = NULL;
    else
        log->newest = NULL;
    chunk_release(log, chunk);
}

static void chunk_drop_newest(struct log *log)
{
    struct log_chunk *chunk = log->newest;

    log->newest = chunk->prev;
    if (log->newest != NULL)
        log->newest->next = NULL;
    else
        log->oldest = NULL;
    chunk_release(log, chunk);
}

static void spare_free(struct log *log)
{
    while (log->spare != NULL) {
        struct log_chunk *chunk = log->spare;
        log->spare = chunk->next;
        chunk_free(log, chunk);
    }
    log->n_spare = 0;
}

static struct log_chunk *chunk_add(struct log *log, struct log_index index, size_t cap)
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
static size_t chunk_bytes_next(const struct log *log)
{
    if (log->spare != NULL) return LOG_CHUNK_BYTES;
    if (log->newest == NULL || log->newest->cap < CHUNK_BYTES_MIN) return CHUNK_BYTES_MIN;
    return log->newest->cap < LOG_CHUNK_BYTES / 2 ? 2 * log->newest->cap : LOG_CHUNK_BYTES;
}

/* Reserves `len` bytes for the payload of entry `index` and returns their address. Starts
 * a new chunk if the newest chunk lacks space. An oversized payload gets a chunk of
 * exactly its size, which is freed when the entry is removed. */
static uint8_t *payload_place(struct log *log, struct log_index index, size_t len)
{
    struct log_chunk *chunk = log->newest;

    if (chunk == NULL || chunk->cap - chunk->used < len) {
        const size_t usual = chunk_bytes_next(log);
        chunk = chunk_add(log, index, len > usual ? len : usual);
    }
    uint8_t *at = chunk->data + chunk->used;
    chunk->used += len;
    return at;
}

/* ---- descriptors ---- */

static struct raft_entry *entry_in(const struct log *log, uint64_t at)
{
    return log->pieces_cap == 0 ? &log->piece[at] : &log->pieces[at / LOG_PIECE][at % LOG_PIECE];
}

static void piece_free(struct log *log, struct raft_entry *piece)
{
    mem_free(log->mem, piece, LOG_PIECE * sizeof *piece);
}

static void pieces_free(struct log *log)
{
    if (log->pieces_cap == 0) {
        mem_free(log->mem, log->piece, log->entries_cap * sizeof *log->piece);
        return;
    }
    for (uint32_t i = 0; i < log->entries_cap / LOG_PIECE; i++)
        piece_free(log, log->pieces[i]);
    mem_free(log->mem, log->pieces, log->pieces_cap * sizeof *log->pieces);
}

/* Makes space for another entry in a short log, which keeps all its entry descriptors in
 * one array (`piece`). If at least half of the array lies unused before `head`, moves the
 * descriptors to the front. Otherwise doubles the array. */
static void piece_grow(struct log *log)
{
    if (log->head > 0 && log->head >= log->entries_cap / 2) {
        memmove(log->piece, log->piece + log->head, count_in_memory(log) * sizeof *log->piece);
        log->head = 0;
        return;
    }
    uint32_t cap = log->entries_cap > 0 ? 2 * log->entries_cap : ENTRIES_CAP_MIN;
    if (cap > LOG_PIECE) cap = LOG_PIECE;
    log->piece = mem_resize(log->mem, log->piece, log->entries_cap * sizeof *log->piece,
                            cap * sizeof *log->piece);
    log->entries_cap = cap;
}

/* Adds a piece, which is an array of LOG_PIECE entry descriptors. This may reallocate the
 * array of pointers to the pieces. That copy is cheap, because the pointer array is
 * thousands of times smaller than the pieces. */
static void piece_add(struct log *log)
{
    const uint32_t n = log->entries_cap / LOG_PIECE;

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
    log->pieces[n] = mem_alloc(log->mem, LOG_PIECE * sizeof **log->pieces);
    log->entries_cap += LOG_PIECE;
}

static struct raft_entry *entry_place(struct log *log)
{
    const uint64_t count = count_in_memory(log);

    if (log->head + count == log->entries_cap) {
        if (log->entries_cap < LOG_PIECE)
            piece_grow(log);
        else
            piece_add(log);
    }
    return entry_in(log, log->head + count);
}

/* Frees the arrays of entry descriptors (pieces) that no longer hold entries, except for
 * one spare at the end. With the spare, a log that drops old entries as fast as it
 * appends new ones needs no allocation. */
static void pieces_fit(struct log *log)
{
    const uint32_t behind = log->head / LOG_PIECE;
    uint32_t n = log->entries_cap / LOG_PIECE;

    if (log->pieces_cap == 0) return;
    if (behind > 0) {
        struct raft_entry *next = log->pieces[0];
        for (uint32_t i = 1; i < behind; i++)
            piece_free(log, log->pieces[i]);
        n -= behind;
        memmove(log->pieces, log->pieces + behind, n * sizeof *log->pieces);
        log->pieces[n++] = next;
        log->head %= LOG_PIECE;
    }
    const uint64_t wanted = (log->head + count_in_memory(log)) / LOG_PIECE + 2;
    while (n > wanted)
        piece_free(log, log->pieces[--n]);
    log->entries_cap = n * LOG_PIECE;
}

/* ---- terms ---- */

static void run_add(struct log *log, struct log_index from, struct term term)
{
    if (log->n_runs > 0 && log->runs[log->runs_head + log->n_runs - 1].term.v == term.v) return;
    if (log->runs_head + log->n_runs == log->runs_cap) {
        if (log->runs_head > 0) {
            memmove(log->runs, log->runs + log->runs_head, log->n_runs * sizeof *log->runs);
            log->runs_head = 0;
        } else {
            const uint32_t cap = log->runs_cap > 0 ? 2 * log->runs_cap : RUNS_CAP_MIN;
            log->runs = mem_resize(log->mem, log->runs, log->runs_cap * sizeof *log->runs,
                                   cap * sizeof *log->runs);
            log->runs_cap = cap;
        }
    }
    log->runs[log->runs_head + log->n_runs++] = (struct log_run){from, term};
}

/* ---- the log ---- */

void log_free(struct log *log)
{
    while (log->oldest != NULL)
        chunk_drop_oldest(log);
    spare_free(log);
    pieces_free(log);
    mem_free(log->mem, log->runs, log->runs_cap * sizeof *log->runs);
    log_init(log, log->mem, log->base, log->base_term);
}

struct log_index log_append(struct log *log, struct term term, enum raft_entry_kind kind,
                            struct bytes payload, struct block *block)
{
    const struct log_index index = {log->last.v + 1};
    struct raft_entry *entry = entry_place(log);

    *entry = (struct raft_entry){index, term, kind, payload, block};
    if (block != NULL) {
        chunk_add(log, index, 0)->block = block_ref(block);
    } else {
        uint8_t *at = payload_place(log, index, payload.len);
        if (payload.len > 0) memcpy(at, payload.at, payload.len);
        entry->payload.at = at;
    }
    run_add(log, index, term);
    log->last = index;
    log->bytes += log_cost(payload);
    return index;
}

void log_pass(struct log *log, struct term term)
{
    check(log->mem_first.v > log->last.v);
    log->last.v++;
    log->mem_first.v++;
    run_add(log, log->last, term);
}

void log_reach_back(struct log *log, struct log *before)
{
    const struct log parted = *log;

    check(before->last.v == log->base.v);
    for (uint32_t i = 0; i < log->n_runs; i++)
        run_add(before, log->runs[log->runs_head + i].from, log->runs[log->runs_head + i].term);
    log->base = before->base;
    log->base_term = before->base_term;
    log->runs = before->runs;
    log->runs_head = before->runs_head;
    log->n_runs = before->n_runs;
    log->runs_cap = before->runs_cap;
    before->runs = parted.runs;
    before->runs_cap = parted.runs_cap;
    log_free(before);
}

/* Resets the payload storage when no entry is left in memory. Keeps at most one payload
 * buffer (chunk) for reuse. A chunk that is oversized or that references a shared large
 * payload (struct block) is freed, because `log->bytes` no longer accounts for that
 * memory. */
static void memory_restart(struct log *log)
{
    log->head = 0;
    pieces_fit(log);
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

void log_truncate(struct log *log, struct log_index last)
{
    check(last.v >= log->base.v);

    while (log->last.v > last.v && log->last.v >= log->mem_first.v) {
        const struct raft_entry *entry = log_at(log, log->last);
        log->bytes -= log_cost(entry->payload);
        log->last.v--;
    }
    if (log->last.v > last.v) {
        log->last = last;
        log->mem_first.v = last.v + 1;
    }
    while (log->n_runs > 0 && log->runs[log->runs_head + log->n_runs - 1].from.v > last.v)
        log->n_runs--;
    if (log->last.v < log->mem_first.v) {
        memory_restart(log);
        return;
    }
    pieces_fit(log);
    while (log->newest->first.v > log->last.v)
        chunk_drop_newest(log);
    if (log->newest->block != NULL) return;
    const struct bytes end = log_at(log, log->last)->payload;
    log->newest->used = (size_t)(end.at + end.len - log->newest->data);
}

static void drop_front(struct log *log)
{
    log->bytes -= log_cost(entry_in(log, log->head)->payload);
    log->head++;
    log->mem_first.v++;
}

static void drop_behind(struct log *log)
{
    if (log->mem_first.v > log->last.v) {
        memory_restart(log);
        return;
    }
    pieces_fit(log);
    while (log->oldest->next != NULL && log->oldest->next->first.v <= log->mem_first.v)
        chunk_drop_oldest(log);
}

void log_evict(struct log *log, struct log_index upto, uint64_t bytes_max)
{
    if (log->bytes <= bytes_max || log->mem_first.v > upto.v) return;

    while (log->bytes > bytes_max && log->mem_first.v <= upto.v && log->mem_first.v <= log->last.v)
        drop_front(log);
    drop_behind(log);
}

/* Minimizes the memory of an idle group's log. Copies the entries that are still in
 * memory, at most LOG_REST_BYTES, into allocations of exactly the required size and frees
 * the old allocations. */
static void repack(struct log *log)
{
    const uint64_t n = count_in_memory(log);
    struct log_chunk *old = log->oldest;
    struct raft_entry *entries = n > 0 ? mem_alloc(log->mem, n * sizeof *entries) : NULL;

    log->oldest = log->newest = NULL;
    if (n > 0) {
        const size_t len = log->bytes - n * sizeof *entries;
        uint8_t *at = chunk_add(log, log->mem_first, len)->data;
        for (uint64_t i = 0; i < n; i++) {
            entries[i] = *entry_in(log, log->head + i);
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

bool log_rest(struct log *log)
{
    const uint64_t step = log->bytes > LOG_REST_STEP ? log->bytes - LOG_REST_STEP : 0;

    log_evict(log, log->last, step > LOG_REST_BYTES ? step : LOG_REST_BYTES);
    if (log->bytes > LOG_REST_BYTES) return false;
    spare_free(log);
    repack(log);
    return true;
}

void log_free_spares(struct log *log)
{
    if (log->bytes <= LOG_REST_BYTES && log->oldest != NULL &&
        (log->oldest->cap > LOG_REST_BYTES || log->entries_cap >= LOG_PIECE))
        repack(log);
    spare_free(log);
}

void log_compact(struct log *log, struct log_index base)
{
    check(base.v >= log->base.v);
    check(base.v <= log->last.v);

    log->base_term = log_term_at(log, base);
    while (log->mem_first.v <= base.v && log->mem_first.v <= log->last.v)
        drop_front(log);
    drop_behind(log);
    while (log->n_runs > 1 && log->runs[log->runs_head + 1].from.v <= base.v + 1) {
        log->runs_head++;
        log->n_runs--;
    }
    if (base.v == log->last.v) log->n_runs = 0;
    if (log->n_runs > 0 && log->runs[log->runs_head].from.v <= base.v)
        log->runs[log->runs_head].from.v = base.v + 1;
    log->base = base;
}

void log_reset(struct log *log, struct log_index base, struct term base_term)
{
    log->base = log->last = base;
    log->base_term = base_term;
    log->mem_first.v = base.v + 1;
    log->runs_head = log->n_runs = 0;
    log->bytes = 0;
    memory_restart(log);
}

/* Returns the position, in the log's list of runs, of the run that contains `index`. A
 * run is a range of consecutive entries with the same term. `index` must be in base + 1
 * .. last. */
static uint32_t run_of(const struct log *log, struct log_index index)
{
    const struct log_run *runs = log->runs + log->runs_head;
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

struct term log_term_at(const struct log *log, struct log_index index)
{
    if (index.v == log->base.v) return log->base_term;
    if (index.v < log->base.v || index.v > log->last.v) return (struct term){0};
    return log->runs[log->runs_head + run_of(log, index)].term;
}

struct log_index log_find_term(const struct log *log, struct log_index index, struct term term)
{
    if (index.v > log->last.v) index = log->last;
    if (index.v <= log->base.v) return log->base;

    for (uint32_t i = run_of(log, index) + 1; i-- > 0;) {
        const struct log_run *run = &log->runs[log->runs_head + i];
        if (run->term.v <= term.v) return index;
        index.v = run->from.v - 1;
    }
    return log->base;
}

const struct raft_entry *log_at(const struct log *log, struct log_index index)
{
    if (index.v < log->mem_first.v || index.v > log->last.v) return NULL;
    return entry_in(log, log->head + (index.v - log->mem_first.v));
}

const struct raft_entry *log_slice(const struct log *log, struct log_index index, uint64_t *n)
{
    const struct raft_entry *entry = log_at(log, index);

    *n = 0;
    if (entry == NULL) return NULL;
    const uint64_t left = log->last.v + 1 - index.v;
    const uint64_t in_piece = LOG_PIECE - (log->head + (index.v - log->mem_first.v)) % LOG_PIECE;
    *n = left < in_piece ? left : in_piece;
    return entry;
}

void log_verify(const struct log *log)
{
    check(log->base.v <= log->last.v);
    check(log->mem_first.v > log->base.v);
    check(log->mem_first.v <= log->last.v + 1);
    check((log->n_runs == 0) == (log->base.v == log->last.v));
    check(log->n_runs == 0 || log->runs[log->runs_head].from.v == log->base.v + 1);
    check((log->oldest == NULL) == (log->newest == NULL));
    check(log->mem_first.v > log->last.v || log->oldest->first.v <= log->mem_first.v);
    check(log->head + count_in_memory(log) <= log->entries_cap);
    check(log->pieces_cap > 0 ? log->entries_cap % LOG_PIECE == 0 : log->entries_cap <= LOG_PIECE);
    check(log->bytes >= count_in_memory(log) * sizeof(struct raft_entry));
    check(log->mem_first.v <= log->last.v || log->bytes == 0);
}
