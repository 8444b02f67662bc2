/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the reader of backup streams. An accepted record must encode to the same bytes,
 * and a refused record must leave the reader unchanged. The input is read unchanged, and
 * again with valid checksums so that the fuzzer reaches the code after the checksum
 * test. */
#include <stdint.h>

#include "base/hash.h"
#include "data/backup_format.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void reencode_record(struct backup_writer *w, struct buf *out, const struct backup_record *r)
{
    switch (r->kind) {
    case BACKUP_HEAD:
        backup_put_head(w, out, r->origin.group, r->origin.term, r->origin.index);
        return;
    case BACKUP_KEY:
        backup_put_key(w, out, r->type, r->expires_at_ms, r->key, r->length, r->value);
        return;
    case BACKUP_PIECE: backup_put_piece(w, out, r->value); return;
    case BACKUP_TRAILER: backup_put_trailer(w, out); return;
    case BACKUP_SIBLINGS: backup_put_siblings(w, out, r->n_siblings); return;
    case BACKUP_PART: backup_put_part(w, out, r->part); return;
    }
    check(false);
}

static void check_stream(struct mem *mem, struct bytes in)
{
    struct backup_reader r = {0};
    struct backup_writer w = {0};
    struct buf again = buf_new(mem);

    for (;;) {
        const struct backup_reader before = r;
        struct backup_record record;
        size_t used = 0;
        const enum backup_result result = backup_read_record(&r, in, &record, &used);

        if (result != BACKUP_OK) {
            check(r.prev_checksum == before.prev_checksum && r.n_keys == before.n_keys &&
                  r.value_bytes_left == before.value_bytes_left &&
                  r.siblings_left == before.siblings_left);
            break;
        }
        again.len = 0;
        reencode_record(&w, &again, &record);
        check(bytes_equal(buf_bytes(&again), (struct bytes){in.at, used}));
        in = (struct bytes){in.at + used, in.len - used};
    }
    buf_free(&again);
}

/* Splits `in` into record bodies, each preceded by a two-byte length, and appends the
 * bodies to `out` with valid lengths and checksums. */
static void add_framing(struct buf *out, struct bytes in)
{
    uint64_t chain = 0;

    while (in.len >= 2) {
        size_t len = load_u16le(in.at);
        in = (struct bytes){in.at + 2, in.len - 2};
        if (len > in.len) len = in.len;
        buf_put_u32(out, (uint32_t)len);
        buf_put(out, in.at, len);
        chain = hash64_seed((struct bytes){in.at, len}, chain);
        buf_put_u64(out, chain);
        in = (struct bytes){in.at + len, in.len - len};
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct buf framed = buf_new(&mem);

    check_stream(&mem, (struct bytes){data, size});
    add_framing(&framed, (struct bytes){data, size});
    check_stream(&mem, buf_bytes(&framed));
    buf_free(&framed);
    check(mem.used == 0);
    return 0;
}
