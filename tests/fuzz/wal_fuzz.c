/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes recovery of the write-ahead log, with the input as the content of one or two log
 * files. Recovery must terminate and must return only data that was in the files. If the
 * log opens, appending must work.
 *
 * The first input byte selects where the input is split into files. If that byte's high
 * bit is set, the checksums of apparent segment headers and records are corrected first,
 * so that the fuzzer reaches the code after the checksum tests.
 *
 * Each input runs a second time with I/O errors. The last three bytes select the first operation
 * that fails, the number of failing operations, and the errno. The log must then either report a
 * failure and stop, or make all records durable. */
#include <errno.h>
#include <stdlib.h>

#include "mem_test_alloc.h"
#include "wal/wal_format.h"

#include "base/hash.h"

enum { N_FILES = 2, SEGMENT_BYTES = 1024, OPS_MAX = 100000, QUEUE_MAX = 64, APPENDS = 40 };

struct log_file {
    uint8_t *at;
    size_t len;
};

struct io_fault {
    uint32_t first_op, n_ops;
    int error;
};

struct fuzz_state {
    struct io_fault fault;
    uint32_t n_performed;
    struct log_file files[N_FILES];
    /* Number of files from the input. Writes to files that the log creates later are
     * discarded. */
    uint32_t n_files;
    struct wal_op queue[QUEUE_MAX];
    uint32_t n_queue;
    uint64_t n_recovered;
    bool opened, has_failed;
};

static void fix_checksums(struct log_file *f)
{
    if (f->len < WAL_SEGMENT_HEADER_BYTES) return;
    store_u64le(f->at + 8, hash64_seed((struct bytes){f->at + 16, 48}, f->at[7]));
    if (f->len >= WAL_SEGMENT_HEADER_BYTES + WAL_NOTE_BYTES) {
        uint8_t *note = f->at + f->len - WAL_NOTE_BYTES;
        store_u64le(note + 8, hash64_seed((struct bytes){note + 16, 48}, note[7]));
    }
    const uint64_t seq = load_u64le(f->at + 16);
    for (size_t pos = WAL_SEGMENT_HEADER_BYTES; pos + WAL_RECORD_HEADER_BYTES <= f->len;) {
        uint8_t *at = f->at + pos;
        const uint64_t size = wal_record_size(load_u32le(at + 32));
        if (size > f->len - pos) return;
        store_u64le(at + 8, hash64((struct bytes){at + WAL_RECORD_HEADER_BYTES,
                                                  size - WAL_RECORD_HEADER_BYTES}));
        store_u64le(at, hash64_seed((struct bytes){at + 8, WAL_RECORD_HEADER_BYTES - 8}, seq));
        pos += size;
    }
}

static int perform_op(struct fuzz_state *fuzz, const struct wal_op *op, uint64_t *got)
{
    *got = 0;
    if (fuzz->n_performed++ - fuzz->fault.first_op < fuzz->fault.n_ops) return fuzz->fault.error;
    if (op->file >= fuzz->n_files) return 0;

    struct log_file *f = &fuzz->files[op->file];
    if (op->kind == WAL_OP_READ && op->offset < f->len) {
        *got = f->len - op->offset < op->length ? f->len - op->offset : op->length;
        if (*got > 0) memcpy(op->into, f->at + op->offset, *got);
    }
    if (op->kind == WAL_OP_WRITE) {
        check(op->offset + op->data.len <= f->len || op->data.len == 0);
        if (op->data.len > 0) memcpy(f->at + op->offset, op->data.at, op->data.len);
    }
    return 0;
}

static void collect_output(struct fuzz_state *fuzz, const struct wal_out *out)
{
    check(!fuzz->has_failed || out->n_ops == 0);
    fuzz->has_failed |= out->failed;
    for (uint32_t i = 0; i < out->n_ops; i++) {
        check(fuzz->n_queue < QUEUE_MAX);
        fuzz->queue[fuzz->n_queue++] = out->ops[i];
    }
    uint64_t sum = 0;
    for (uint32_t i = 0; i < out->n_recovered; i++) {
        const struct bytes body = out->recovered[i].body;
        for (size_t k = 0; k < body.len; k++)
            sum += body.at[k];
    }
    fuzz->n_recovered += out->n_recovered + (sum & 0);
    if (out->opened) fuzz->opened = out->open_error == WAL_OPEN_OK;
}

static void run_queued_ops(struct fuzz_state *fuzz, struct wal *wal)
{
    struct wal_out out;
    uint64_t got;

    for (uint32_t n = 0; fuzz->n_queue > 0 && !fuzz->has_failed; n++) {
        check(n < OPS_MAX);
        const struct wal_op op = fuzz->queue[0];
        memmove(fuzz->queue, fuzz->queue + 1, --fuzz->n_queue * sizeof fuzz->queue[0]);
        const int error = perform_op(fuzz, &op, &got);
        wal_op_done(wal, op.id, error, got, (struct instant){1}, &out);
        collect_output(fuzz, &out);
    }
}

static void end_iteration(struct fuzz_state *fuzz, struct wal *wal, uint64_t now_ns)
{
    struct wal_out out;

    wal_allow_retry(wal);
    wal_end_iteration(wal, (struct instant){now_ns}, &out);
    collect_output(fuzz, &out);
    run_queued_ops(fuzz, wal);
}

static void append_and_read(struct fuzz_state *fuzz, struct wal *wal)
{
    struct lsn end = {0};
    uint64_t i = 1;

    for (; i < APPENDS && !fuzz->has_failed; i++) {
        const struct wal_record record = {
            .kind = WAL_ENTRY, .group = {1}, .index = {i}, .body = BYTES_OF("body")};
        end = wal_append(wal, &record);
        wal_read(wal, i, (struct group_id){(uint32_t)i % 3}, (struct log_index){i},
                 (struct log_index){i + 5}, 1000);
        end_iteration(fuzz, wal, i);
    }
    fuzz->fault.n_ops = 0;
    for (; !fuzz->has_failed && wal_durable_lsn(wal).v < end.v; i++) {
        check(i < 2 * APPENDS);
        end_iteration(fuzz, wal, i);
    }
}

static void recover_and_append(const uint8_t *data, size_t size, struct io_fault fault)
{
    struct fuzz_state fuzz = {.fault = fault};
    const size_t n = size - 1;
    const size_t split = (data[0] & 0x7f) == 0 ? n : n * (data[0] & 0x7f) / 0x80 / 8 * 8;
    fuzz.files[0] = (struct log_file){malloc(split + 1), split};
    fuzz.files[1] = (struct log_file){malloc(n - split + 1), n - split};
    memcpy(fuzz.files[0].at, data + 1, split);
    memcpy(fuzz.files[1].at, data + 1 + split, n - split);
    if (data[0] & 0x80)
        for (uint32_t i = 0; i < N_FILES; i++)
            fix_checksums(&fuzz.files[i]);

    struct mem mem = mem_for_test();
    const struct wal_config config = {
        .cluster = {77},
        .server = {3},
        .segment_bytes = SEGMENT_BYTES,
        .batch_bytes_max = 4096,
        .read_bytes_max = 4096,
        .idle_watermark_ns = 10,
        .mem = &mem,
    };
    const struct wal_file files[N_FILES] = {{0, split}, {1, n - split}};
    struct wal *wal = wal_new(&config);
    struct wal_out out;
    fuzz.n_files = n > split ? 2 : 1;
    wal_open(wal, files, fuzz.n_files, &out);
    collect_output(&fuzz, &out);
    run_queued_ops(&fuzz, wal);
    if (fuzz.opened) append_and_read(&fuzz, wal);
    wal_free(wal);
    check(mem.used == 0);
    free(fuzz.files[0].at);
    free(fuzz.files[1].at);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const int errors[] = {EIO, ENOSPC, EDQUOT, EMFILE, ENOMEM, EROFS};

    if (size < 1 || size > 1 << 16) return 0;
    recover_and_append(data, size, (struct io_fault){0});
    if (size < 3) return 0;
    recover_and_append(
        data, size,
        (struct io_fault){data[size - 3], 1u + data[size - 2] % 8u,
                          errors[data[size - 1] % (sizeof errors / sizeof *errors)]});
    return 0;
}
