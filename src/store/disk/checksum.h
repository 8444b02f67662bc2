/* SPDX-License-Identifier: Apache-2.0 */
/* The checksums of the storage engine's records. Both engines use these functions, so the
 * engines' users never see a checksum (kv.h).
 *
 * A value is stored after this header:
 *
 *      u8 0   u32 checksum of the key   u32 checksum of the value
 *
 * Each checksum is the low half of an XXH3-64 hash. Earlier releases stored a value without
 * a header, and such a value may consist of any bytes. A record therefore counts as having
 * a header if at least two of the header's three fields are right. A changed byte in the
 * key, the header or the value makes only one field wrong, so the record is recognized as
 * corrupt and never as a record of an earlier release.
 *
 * The separate checksum of the key serves the conversion of an LMDB store, whose keys have no
 * other protection. If one byte of a key has changed, trying all values of each byte finds the
 * original key.
 *
 * A server cannot start without its few control records, such as its identity and the
 * shards' root records. Header and value of a control record are stored twice in a row, and
 * a read uses the copy that is intact. */
#pragma once

#include "store/disk/kv.h"

enum { CHECKSUM_HEADER_BYTES = 1 + 4 + 4 };

/* Returns the size of a value of `len` bytes when it is stored with checksums. */
size_t checksum_stored_bytes(struct bytes key, size_t len);
/* Returns an empty value for which checksum_encode() deliberately writes a wrong checksum. Use it
 * to copy a corrupt record, so that the copy is corrupt too. */
struct bytes checksum_corrupt_value(void);
/* Writes `value` with its checksums to `out`, which has checksum_stored_bytes() bytes. */
void checksum_encode(struct bytes key, struct bytes value, uint8_t *out);
/* Verifies the record that has this key and the bytes `stored`. Sets *value to the value
 * without checksums, or to KV_CORRUPT_VALUE if the result is KV_CORRUPT. */
enum kv_check_result checksum_decode(struct bytes key, struct bytes stored, struct bytes *value);

/* Returns true if the record has checksums and the key does not match its checksum. */
bool checksum_key_has_changed(struct bytes key, struct bytes stored);
/* Searches for the original key of a record for which checksum_key_has_changed() is true.
 * Writes key.len bytes to `original`. Returns false if more than one byte has changed. */
bool checksum_restore_key(struct bytes key, struct bytes stored, uint8_t original[KV_KEY_MAX]);
