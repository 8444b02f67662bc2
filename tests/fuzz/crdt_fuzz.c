/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the CRDT decoders. A version vector, counter, register or cell that decodes must encode to
 * the same bytes, and must not change when merged with itself. The first input byte selects the
 * type. A register's value is preceded by a blob of metadata. A cell is followed by a write from
 * another replica. A bulk write is followed by a cell. */
#include <stdint.h>

#include "crdt/bulk_write.h"
#include "mem_test_alloc.h"

enum { VECTOR, COUNTER, REG, REG_LWW, CELL, CELL_LWW, BULK, N_KINDS };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_vector(struct mem *mem, struct bytes input)
{
    struct cursor in = cursor_of(input);
    struct version_vector v = version_vector_new(mem);
    struct buf again = buf_new(mem);

    if (version_vector_decode(&in, &v)) {
        version_vector_merge(&v, &v);
        version_vector_encode(&again, &v);
    }
    check(bytes_equal(buf_bytes(&again), (struct bytes){input.at, (size_t)(in.at - input.at)}));
    buf_free(&again);
    version_vector_free(&v);
}

static void check_counter(struct mem *mem, struct writer_table *w, struct bytes input)
{
    struct cursor in = cursor_of(input);
    const struct version_vector seen = version_vector_new(mem);
    struct counter c = counter_new(mem), merged = counter_new(mem);
    struct buf again = buf_new(mem);

    if (counter_decode(&in, w, &c)) {
        counter_merge(&merged, &c, &seen, &c, &seen);
        counter_encode(&again, &merged, w);
        bool bounded;
        struct amount sum = {0};
        for (uint32_t row = 0; row < c.n; row++)
            sum = amount_add(sum, counter_row_sum(&c.at[row]));
        amount_clamp_i64(sum, &bounded);
    }
    check(bytes_equal(buf_bytes(&again), (struct bytes){input.at, (size_t)(in.at - input.at)}));
    buf_free(&again);
    counter_free(&merged);
    counter_free(&c);
}

static void check_register(struct mem *mem, struct writer_table *w, struct bytes input, bool lww)
{
    struct cursor in = cursor_of(input);
    struct bytes meta;
    if (!get_blob(&in, &meta)) return;

    const struct bytes value = {in.at, cursor_remaining(&in)};
    const struct version_vector seen = version_vector_new(mem);
    struct reg r = reg_new(mem, lww), merged = reg_new(mem, lww);
    struct buf again = buf_new(mem), scratch = buf_new(mem);
    if (reg_decode(meta, value, w, &r)) {
        reg_merge(&merged, &r, &seen, &r, &seen);
        check(bytes_equal(reg_encode(&again, &scratch, &merged, w), value));
        check(bytes_equal(buf_bytes(&again), meta));
        check(r.n > 0 || reg_visible_version(&r, 0) == NULL);
    }
    buf_free(&again);
    buf_free(&scratch);
    reg_free(&merged);
    reg_free(&r);
}

static void check_cell_bytes(const struct cell *c, struct writer_table *w, struct bytes meta,
                             struct bytes value)
{
    struct buf again = buf_new(w->mem), scratch = buf_new(w->mem);

    check(bytes_equal(cell_encode(&again, &scratch, c, w), value));
    check(bytes_equal(buf_bytes(&again), meta));
    buf_free(&again);
    buf_free(&scratch);
}

/* Applies the write `op` to the cell. An accepted write must leave a cell that can be encoded and
 * decoded, and must be idempotent. A refused write must change nothing. */
static void check_write(struct cell *c, struct writer_table *w, const struct cell_write *op,
                        struct bytes meta, struct bytes value)
{
    struct buf after = buf_new(w->mem), scratch = buf_new(w->mem);
    struct cell decoded = cell_new(w->mem, c->reg.lww);
    struct write_conflict conflict;

    if (cell_apply_write(c, op, &conflict)) {
        value = cell_encode(&after, &scratch, c, w);
        meta = buf_bytes(&after);
        check(cell_decode(meta, value, w, &decoded));
        check(cell_apply_write(c, op, NULL));
    }
    check_cell_bytes(c, w, meta, value);
    cell_free(&decoded);
    buf_free(&after);
    buf_free(&scratch);
}

/* Decodes a cell and applies a write. The layout of `input` is: blob metadata, blob value,
 * u8 kind of the write, and then the write's `seen` bytes. */
static void check_cell(struct mem *mem, struct writer_table *w, struct bytes input, bool lww)
{
    struct cursor in = cursor_of(input);
    struct bytes meta, value;
    uint8_t kind;
    if (!get_blob(&in, &meta) || !get_blob(&in, &value) || !get_u8(&in, &kind)) return;

    const struct version_vector seen = version_vector_new(mem);
    struct cell c = cell_new(mem, lww), merged = cell_new(mem, lww);
    struct cell_write op = {.kind = kind % WRITE_EXPIRY + 1, .dot = {UINT64_C(7) << 32, 9}};
    op.time = op.expires_at_ms = kind;
    op.seen = (struct bytes){in.at, cursor_remaining(&in)};
    if (cell_decode(meta, value, w, &c)) {
        struct visible_state visible;
        check(!cell_visible_state(&c, 0, &visible) || cell_counts_as_key(&c));
        cell_merge(&merged, &c, &seen, &c, &seen);
        check_cell_bytes(&merged, w, meta, value);
        check_write(&c, w, &op, meta, value);
    }
    cell_free(&merged);
    cell_free(&c);
}

/* Decodes a bulk write, and applies it to the cell in the next two blobs. The result must be a cell
 * that can be encoded and decoded. */
static void check_bulk_write(struct mem *mem, struct writer_table *w, struct bytes input)
{
    struct cursor in = cursor_of(input);
    struct bulk_write op = bulk_write_new(mem);
    struct cell c = cell_new(mem, false), decoded = cell_new(mem, false);
    struct buf again = buf_new(mem), scratch = buf_new(mem);
    struct bytes meta, value;

    if (bulk_write_decode(&in, &op)) {
        bulk_write_encode(&again, &op);
        check(bytes_equal(buf_bytes(&again), (struct bytes){input.at, (size_t)(in.at - input.at)}));
        again.len = 0;
        if (get_blob(&in, &meta) && get_blob(&in, &value) && cell_decode(meta, value, w, &c) &&
            bulk_write_apply(&op, &c)) {
            value = cell_encode(&again, &scratch, &c, w);
            check(cell_decode(buf_bytes(&again), value, w, &decoded));
        }
    }
    buf_free(&again);
    buf_free(&scratch);
    cell_free(&decoded);
    cell_free(&c);
    bulk_write_free(&op);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct writer_table w = writer_table_new(&mem);
    if (size == 0) return 0;

    const struct bytes input = {data + 1, size - 1};
    for (uint64_t i = 0; i < 40; i++)
        /* Fill the writer table in an order that differs from the order of the writer
         * ids. */
        writer_table_intern(&w, i * 7 % 40 << 32);
    switch (data[0] % N_KINDS) {
    case VECTOR: check_vector(&mem, input); break;
    case COUNTER: check_counter(&mem, &w, input); break;
    case BULK: check_bulk_write(&mem, &w, input); break;
    case REG:
    case REG_LWW: check_register(&mem, &w, input, data[0] % N_KINDS == REG_LWW); break;
    default: check_cell(&mem, &w, input, data[0] % N_KINDS == CELL_LWW); break;
    }
    writer_table_free(&w);
    check(mem.used == 0);
    return 0;
}
