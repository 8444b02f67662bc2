/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the reader of RDB files. The input is a file. RESTORE must accept every key that
 * the reader accepts, whole and in parts, and the parts must add up to the key. The files
 * in the corpus have no checksum, so a mutated file can be valid. */
#include <stdint.h>

#include "data/rdb/key.h"
#include "mem_test_alloc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Each part of a stream may repeat a group and a consumer. */
enum { REPEATED_MAX = 2 };

struct sum {
    struct mem *mem;
    const struct rdb_record *key;
    uint64_t least, most; /* The range of the number of elements or bytes so far. */
};

/* Decodes a payload as RESTORE does, and returns its size as RESTORE ... AT counts it. */
static uint64_t restore(const struct sum *s, struct bytes payload)
{
    struct decoded_payload u = {.value = buf_new(s->mem)};
    struct effect e = {.kind = EFFECT_PUT, .type = s->key->type};
    uint64_t n = 0;

    check(dump_footer_is_valid(payload) && dump_decode_payload(payload, &u) == ERROR_NONE);
    check(u.type == s->key->type && u.has_field_ttls == s->key->has_field_ttls);
    struct cursor in = cursor_of(buf_bytes(&u.value));
    while (u.type != ITEM_STRING && cursor_remaining(&in) > 0) {
        check(get_blob(&in, &e.field) && get_blob(&in, &e.value) && effect_is_valid(&e));
        const uint8_t part = e.field.at[0];
        if (part != PART_HEAD && part != PART_TTLS) n += part == PART_PENDING ? 2 : 1;
    }
    if (u.type == ITEM_STRING) n = u.value.len;
    buf_free(&u.value);
    return n;
}

static bool take_piece(void *ctx, struct bytes piece)
{
    struct sum *s = ctx;

    s->least = s->most += piece.len;
    return true;
}

static bool take_part(void *ctx, struct bytes payload, uint64_t before)
{
    struct sum *s = ctx;

    check(s->least <= before && before <= s->most);
    s->least = s->most = before + restore(s, payload);
    if (s->key->type == ITEM_STREAM && before > 0)
        s->least = s->most > REPEATED_MAX ? s->most - REPEATED_MAX : 0;
    return true;
}

static void check_key(struct rdb_file *f, const struct rdb_record *key, struct mem *mem)
{
    const bool is_string = key->type == ITEM_STRING;
    const uint64_t size = is_string ? key->decoded_bytes : key->n_elements;
    struct sum s = {.mem = mem, .key = key};
    struct buf payload = buf_new(mem);

    rdb_key_append_payload(key, &payload);
    check(restore(&s, buf_bytes(&payload)) == size);
    buf_free(&payload);
    check(is_string ? rdb_key_read_string(f, key, take_piece, &s)
                    : rdb_key_split_into_parts(f, key, take_part, &s));
    check(s.least <= size && size <= s.most);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct mem mem = mem_for_test();
    struct rdb_record record;
    struct rdb_file f;
    bool good;

    rdb_file_open(&f, (struct bytes){data, size}, &mem);
    while ((good = rdb_file_next(&f, &record)) && record.kind != RDB_END)
        if (record.kind == RDB_KEY) check_key(&f, &record, &mem);
    check(good == (f.error.text[0] == 0) && f.error.offset <= size);
    for (const char *c = f.error.text; *c != 0; c++)
        check(*c >= ' ' && *c <= '~');
    rdb_file_close(&f);
    check(mem.used == 0);
    return 0;
}
