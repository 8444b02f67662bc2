/* SPDX-License-Identifier: Apache-2.0 */
/* Adds and verifies the checksums of stored records. See checksum.h. */
#include "store/disk/checksum.h"

#include <string.h>

#include "base/check.h"
#include "base/hash.h"

enum { MARKER = 0, KEY_CHECKSUM_OFFSET = 1, VALUE_CHECKSUM_OFFSET = 5 };

static uint32_t checksum_of(struct bytes b)
{
    return (uint32_t)hash64(b);
}

static struct bytes skip_checksum_header(struct bytes copy)
{
    return (struct bytes){copy.at + CHECKSUM_HEADER_BYTES, copy.len - CHECKSUM_HEADER_BYTES};
}

size_t checksum_stored_bytes(struct bytes key, size_t len)
{
    return (CHECKSUM_HEADER_BYTES + len) * (kv_is_control_key(key) ? 2 : 1);
}

struct bytes checksum_corrupt_value(void)
{
    static const uint8_t marker;

    return (struct bytes){&marker, 0};
}

void checksum_encode(struct bytes key, struct bytes value, uint8_t *out)
{
    const size_t copy_bytes = CHECKSUM_HEADER_BYTES + value.len;

    out[0] = MARKER;
    store_u32le(out + KEY_CHECKSUM_OFFSET, checksum_of(key));
    store_u32le(out + VALUE_CHECKSUM_OFFSET,
                checksum_of(value) + (value.at == checksum_corrupt_value().at));
    if (value.len > 0) memcpy(out + CHECKSUM_HEADER_BYTES, value.at, value.len);
    if (kv_is_control_key(key)) memcpy(out + copy_bytes, out, copy_bytes);
}

/* Verifies one header and the value after it. */
static enum kv_check_result verify_record_copy(struct bytes key, struct bytes copy)
{
    if (copy.len < CHECKSUM_HEADER_BYTES) return KV_UNCHECKED;

    int n_valid_fields = (copy.at[0] == MARKER) +
                         (load_u32le(copy.at + KEY_CHECKSUM_OFFSET) == checksum_of(key));
    if (n_valid_fields > 0)
        n_valid_fields += load_u32le(copy.at + VALUE_CHECKSUM_OFFSET) ==
                          checksum_of(skip_checksum_header(copy));
    return n_valid_fields == 3 ? KV_VALID : n_valid_fields == 2 ? KV_CORRUPT : KV_UNCHECKED;
}

static NOT_INLINED enum kv_check_result decode_control_record(struct bytes key, struct bytes stored,
                                                              struct bytes *value)
{
    const struct bytes first = {stored.at, stored.len / 2};
    const struct bytes second = {stored.at + first.len, stored.len - first.len};
    const enum kv_check_result a = verify_record_copy(key, first),
                               b = verify_record_copy(key, second);

    if (a == KV_VALID || b == KV_VALID) {
        *value = skip_checksum_header(a == KV_VALID ? first : second);
        return a == b ? KV_VALID : KV_RECOVERED;
    }
    const bool has_header = a == KV_CORRUPT || b == KV_CORRUPT;
    *value = has_header ? KV_CORRUPT_VALUE : stored;
    return has_header ? KV_CORRUPT : KV_UNCHECKED;
}

enum kv_check_result checksum_decode(struct bytes key, struct bytes stored, struct bytes *value)
{
    if (UNLIKELY(kv_is_control_key(key))) return decode_control_record(key, stored, value);

    const enum kv_check_result result = verify_record_copy(key, stored);
    if (LIKELY(result != KV_CORRUPT)) {
        *value = result == KV_VALID ? skip_checksum_header(stored) : stored;
        return result;
    }
    /* An entry of the expiry index consists only of its key. */
    if (key.at[0] == 'T') {
        *value = (struct bytes){stored.at, 0};
        return KV_RECOVERED;
    }
    *value = KV_CORRUPT_VALUE;
    return KV_CORRUPT;
}

bool checksum_key_has_changed(struct bytes key, struct bytes stored)
{
    if (stored.len < CHECKSUM_HEADER_BYTES || stored.at[0] != MARKER) return false;
    if (LIKELY(load_u32le(stored.at + KEY_CHECKSUM_OFFSET) == checksum_of(key))) return false;

    /* Earlier releases never wrote an item or expiry index entry that starts with the first byte of
     * a checksum header. */
    if (key.at[0] == 'D' || key.at[0] == 'T') return true;
    /* The corruption may have changed the byte that identifies a control record, so try the layouts
     * of both control records and data records. */
    const uint32_t sum = load_u32le(stored.at + VALUE_CHECKSUM_OFFSET);
    const struct bytes half = {stored.at, stored.len / 2};
    return sum == checksum_of(skip_checksum_header(stored)) ||
           (half.len >= CHECKSUM_HEADER_BYTES && sum == checksum_of(skip_checksum_header(half)));
}

/* Returns true if exactly one byte of `a` and `b` differs. */
static bool differ_in_one_byte(uint32_t a, uint32_t b)
{
    uint32_t n = 0;

    for (uint32_t rest = a ^ b; rest != 0; rest >>= 8)
        n += (rest & 0xff) != 0;
    return n == 1;
}

bool checksum_restore_key(struct bytes key, struct bytes stored, uint8_t original[KV_KEY_MAX])
{
    const uint32_t sum = load_u32le(stored.at + KEY_CHECKSUM_OFFSET);

    if (key.len > KV_KEY_MAX) return false;
    memcpy(original, key.at, key.len);
    /* If the stored and the computed checksum differ in only one byte, the corruption is in the
     * stored checksum and the key is intact. */
    if (differ_in_one_byte(sum, checksum_of(key))) return true;
    for (size_t i = 0; i < key.len; i++) {
        for (uint32_t byte = 0; byte <= UINT8_MAX; byte++) {
            original[i] = (uint8_t)byte;
            if (checksum_of((struct bytes){original, key.len}) == sum) return true;
        }
        original[i] = key.at[i];
    }
    return false;
}
