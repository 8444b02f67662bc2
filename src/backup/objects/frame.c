/* SPDX-License-Identifier: Apache-2.0 */
/* Compresses, encrypts and checks the frames of an object. See frame.h. */
#include "backup/objects/frame.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <zstd.h>

#include "base/hash.h"

/* The magic number and the length of a skippable zstd frame. */
#define HEADER_MAGIC "\x53\x2a\x4d\x18\x28\0\0\0"
#define PREFIX_MAGIC "\x54\x2a\x4d\x18\x10\0\0\0"
#define HEADER_LABEL "sennit"
#define LAST_FRAME_BIT UINT32_C(0x80000000)

enum {
    FORMAT = 1,
    COMPRESSION_LEVEL = 1,
    MAGIC_BYTES = 8,
    KEY_CHECK_BYTES = 8,
    NONCE_BYTES = 12,
    TAG_BYTES = 16,
    PAYLOAD_MAX = ZSTD_COMPRESSBOUND(FRAME_CONTENT_MAX) + TAG_BYTES,
};

enum {
    HEADER_LABEL_AT = 8,
    HEADER_FORMAT_AT = 14,
    HEADER_CIPHER_AT = 15,
    HEADER_SALT_AT = 16,
    HEADER_KEY_CHECK_AT = 32,
    HEADER_CHECKSUM_AT = 40,
};

enum { PREFIX_LENGTH_AT = 8, PREFIX_LENGTH_CHECK_AT = 12, PREFIX_CHECKSUM_AT = 16 };
enum { PREFIX_BYTES = 24 };

/* ---- encryption ---- */

/* Returns HMAC-SHA256(master, purpose, salt, name). */
static struct frame_key derive_key(struct mem *mem, const struct frame_key *master, char purpose,
                                   const uint8_t *salt, const char *name)
{
    struct buf text = buf_new(mem);
    struct frame_key key;

    buf_put_u8(&text, (uint8_t)purpose);
    buf_put(&text, salt, FRAME_SALT_BYTES);
    buf_put(&text, name, strlen(name));
    check(HMAC(EVP_sha256(), master->bytes, FRAME_KEY_BYTES, text.at, text.len, key.bytes, NULL) !=
          NULL);
    buf_free(&text);
    return key;
}

static EVP_CIPHER_CTX *begin_cipher(const struct frame_codec *c, uint64_t number, bool is_last,
                                    bool should_encrypt)
{
    EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
    uint8_t nonce[NONCE_BYTES];

    store_u64le(nonce, number);
    store_u32le(nonce + sizeof number, is_last);
    check(cipher != NULL);
    check(EVP_CipherInit_ex(cipher, EVP_aes_256_gcm(), NULL, c->key.bytes, nonce, should_encrypt));
    return cipher;
}

/* Encrypts `len` bytes in place, and writes the tag after them. */
static void encrypt_payload(const struct frame_codec *c, uint64_t number, bool is_last, uint8_t *at,
                            size_t len)
{
    EVP_CIPHER_CTX *cipher = begin_cipher(c, number, is_last, true);
    int n;

    check(EVP_CipherUpdate(cipher, at, &n, at, (int)len));
    check(EVP_CipherFinal_ex(cipher, at + len, &n));
    check(EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, at + len));
    EVP_CIPHER_CTX_free(cipher);
}

/* Replaces *payload with its decrypted bytes. Returns false if they are not authentic. */
static bool decrypt_payload(struct frame_codec *c, uint64_t number, bool is_last,
                            struct bytes *payload)
{
    if (payload->len < TAG_BYTES) return false;
    const size_t len = payload->len - TAG_BYTES;
    EVP_CIPHER_CTX *cipher = begin_cipher(c, number, is_last, false);
    uint8_t tag[TAG_BYTES];
    int n;

    memcpy(tag, payload->at + len, TAG_BYTES);
    c->decrypted.len = 0;
    uint8_t *out = buf_extend(&c->decrypted, len);
    const bool ok = EVP_CipherUpdate(cipher, out, &n, payload->at, (int)len) &&
                    EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag) &&
                    EVP_CipherFinal_ex(cipher, out + len, &n);
    EVP_CIPHER_CTX_free(cipher);
    *payload = buf_bytes(&c->decrypted);
    return ok;
}

/* ---- the header ---- */

static uint64_t header_checksum(const uint8_t *header)
{
    return hash64((struct bytes){header, HEADER_CHECKSUM_AT});
}

bool object_frame_looks_like_header(struct bytes start)
{
    if (start.len >= MAGIC_BYTES && memcmp(start.at, HEADER_MAGIC, MAGIC_BYTES) == 0) return true;
    return start.len >= HEADER_FORMAT_AT &&
           memcmp(start.at + HEADER_LABEL_AT, HEADER_LABEL, sizeof HEADER_LABEL - 1) == 0;
}

void object_frame_encode_header(struct frame_codec *c, const struct frame_key *master,
                                const char *name, struct frame_salt salt, struct buf *out)
{
    uint8_t header[FRAME_HEADER_BYTES] = HEADER_MAGIC HEADER_LABEL;

    *c = (struct frame_codec){.is_encrypted = master != NULL, .decrypted = buf_new(out->mem)};
    header[HEADER_FORMAT_AT] = FORMAT;
    header[HEADER_CIPHER_AT] = c->is_encrypted;
    memcpy(header + HEADER_SALT_AT, salt.bytes, FRAME_SALT_BYTES);
    if (master != NULL) {
        const struct frame_key key_check = derive_key(out->mem, master, 'c', salt.bytes, "");
        memcpy(header + HEADER_KEY_CHECK_AT, key_check.bytes, KEY_CHECK_BYTES);
        c->key = derive_key(out->mem, master, 'k', salt.bytes, name);
    }
    c->checksum_seed = header_checksum(header);
    store_u64le(header + HEADER_CHECKSUM_AT, c->checksum_seed);
    buf_put(out, header, sizeof header);
}

enum frame_result object_frame_decode_header(struct frame_codec *c, struct mem *mem,
                                             const struct frame_key *master, const char *name,
                                             struct bytes in)
{
    *c = (struct frame_codec){.is_encrypted = master != NULL, .decrypted = buf_new(mem)};
    if (in.len < FRAME_HEADER_BYTES) return FRAME_INCOMPLETE;
    c->checksum_seed = header_checksum(in.at);
    if (memcmp(in.at, HEADER_MAGIC HEADER_LABEL, HEADER_FORMAT_AT) != 0 ||
        load_u64le(in.at + HEADER_CHECKSUM_AT) != c->checksum_seed)
        return FRAME_CORRUPT;
    if (in.at[HEADER_FORMAT_AT] != FORMAT || in.at[HEADER_CIPHER_AT] > 1) return FRAME_NEWER_FORMAT;
    if (in.at[HEADER_CIPHER_AT] == 0) return master == NULL ? FRAME_OK : FRAME_NOT_ENCRYPTED;
    if (master == NULL) return FRAME_KEY_MISSING;

    const struct frame_key key_check = derive_key(mem, master, 'c', in.at + HEADER_SALT_AT, "");
    if (CRYPTO_memcmp(key_check.bytes, in.at + HEADER_KEY_CHECK_AT, KEY_CHECK_BYTES) != 0)
        return FRAME_KEY_WRONG;
    c->key = derive_key(mem, master, 'k', in.at + HEADER_SALT_AT, name);
    return FRAME_OK;
}

/* ---- frames ---- */

/* The length has its own checksum, so that a changed length does not look like a truncation. */
static uint32_t length_checksum(const struct frame_codec *c, uint64_t number, const uint8_t *prefix)
{
    return (uint32_t)hash64_seed((struct bytes){prefix, PREFIX_LENGTH_CHECK_AT},
                                 c->checksum_seed + number);
}

void object_frame_encode(struct frame_codec *c, uint64_t number, struct bytes content, bool is_last,
                         struct buf *out)
{
    const size_t capacity = ZSTD_compressBound(content.len);

    check(content.len <= FRAME_CONTENT_MAX);
    if (c->compressor == NULL) {
        c->compressor = ZSTD_createCCtx();
        check(c->compressor != NULL);
        ZSTD_CCtx_setParameter(c->compressor, ZSTD_c_compressionLevel, COMPRESSION_LEVEL);
        ZSTD_CCtx_setParameter(c->compressor, ZSTD_c_checksumFlag, 1);
    }
    buf_reserve(out, PREFIX_BYTES + capacity + TAG_BYTES);
    uint8_t *prefix = out->at + out->len, *payload = prefix + PREFIX_BYTES;
    size_t len = ZSTD_compress2(c->compressor, payload, capacity, content.at, content.len);
    check(!ZSTD_isError(len));
    if (c->is_encrypted) {
        encrypt_payload(c, number, is_last, payload, len);
        len += TAG_BYTES;
    }
    memcpy(prefix, PREFIX_MAGIC, MAGIC_BYTES);
    store_u32le(prefix + PREFIX_LENGTH_AT, (uint32_t)len | (is_last ? LAST_FRAME_BIT : 0));
    store_u32le(prefix + PREFIX_LENGTH_CHECK_AT, length_checksum(c, number, prefix));
    store_u64le(prefix + PREFIX_CHECKSUM_AT,
                hash64_seed((struct bytes){payload, len}, c->checksum_seed + number));
    out->len += PREFIX_BYTES + len;
}

static bool decompress_payload(struct frame_codec *c, struct bytes payload, struct buf *out)
{
    const unsigned long long len = ZSTD_getFrameContentSize(payload.at, payload.len);

    if (len > FRAME_CONTENT_MAX) return false;
    if (c->decompressor == NULL) c->decompressor = ZSTD_createDCtx();
    check(c->decompressor != NULL);
    uint8_t *content = buf_extend(out, len);
    if (ZSTD_decompressDCtx(c->decompressor, content, len, payload.at, payload.len) == len)
        return true;
    out->len -= len;
    return false;
}

enum frame_result object_frame_decode(struct frame_codec *c, uint64_t number, struct bytes in,
                                      struct frame_extent *extent, struct buf *out)
{
    if (in.len < PREFIX_BYTES) return FRAME_INCOMPLETE;
    const uint32_t length = load_u32le(in.at + PREFIX_LENGTH_AT);
    struct bytes payload = {in.at + PREFIX_BYTES, length & ~LAST_FRAME_BIT};

    if (load_u32le(in.at + PREFIX_LENGTH_CHECK_AT) != length_checksum(c, number, in.at) ||
        payload.len > PAYLOAD_MAX)
        return FRAME_CORRUPT;
    *extent = (struct frame_extent){PREFIX_BYTES + payload.len, (length & LAST_FRAME_BIT) != 0};
    if (in.len < extent->stored_bytes) return FRAME_INCOMPLETE;
    if (load_u64le(in.at + PREFIX_CHECKSUM_AT) != hash64_seed(payload, c->checksum_seed + number))
        return FRAME_CORRUPT;
    if (c->is_encrypted && !decrypt_payload(c, number, extent->is_last, &payload))
        return FRAME_NOT_AUTHENTIC;
    return decompress_payload(c, payload, out) ? FRAME_OK : FRAME_CORRUPT;
}

void object_frame_codec_free(struct frame_codec *c)
{
    ZSTD_freeCCtx(c->compressor);
    ZSTD_freeDCtx(c->decompressor);
    buf_free(&c->decrypted);
    OPENSSL_cleanse(c, sizeof *c);
}
