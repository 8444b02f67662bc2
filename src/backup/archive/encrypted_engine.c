/* SPDX-License-Identifier: Apache-2.0 */
/* Translates between plain and encrypted records. See encrypted_engine.h. */
#include "backup/archive/encrypted_engine.h"

#include <openssl/evp.h>

#include "base/minmax.h"
#include "host/os/entropy.h"
#include "store/disk/checksum.h"
#include "store/disk/held_records.h"
#include "store/disk/record.h"

enum { IV_BYTES = 16, NONCE_BYTES = 8, POSITION_BYTES = 8 };

struct encrypted_engine {
    struct mem *mem;
    struct kv inner;
    int (*run_job)(void *engine, struct kv_job *job);
    EVP_CIPHER_CTX *cipher;
    uint64_t last_nonce;
    struct buf scratch; /* The last value that was encrypted or decrypted. */
};

struct kv_reader {
    struct encrypted_engine *e;
    void *inner;
    struct held_records held;
    struct engine_key current;
    uint32_t prefix_len;
    enum kv_check_result check;
};

struct kv_txn {
    struct kv_job outer; /* The job that the inner engine runs. */
    struct kv_job *job;
    void *inner;
    struct kv_reader *reader;
};

/* ---- encrypting ---- */

/* Encrypts or decrypts in place. */
static void apply_cipher(struct encrypted_engine *e, const uint8_t iv[IV_BYTES], uint8_t *at,
                         size_t len)
{
    int n;

    check(EVP_EncryptInit_ex(e->cipher, NULL, NULL, NULL, iv) &&
          EVP_EncryptUpdate(e->cipher, at, &n, at, (int)len));
}

static struct bytes header_of(struct bytes key)
{
    if (kv_is_control_key(key)) return key;
    return (struct bytes){key.at, min_u64(key.len, key.at[0] == 'T' ? EXPIRY_KEY_HEADER_BYTES
                                                                    : DATA_KEY_HEADER_BYTES)};
}

/* Encrypts or decrypts an engine key into *out. A lookup needs the same result each time, so the
 * initialization vector is the key's kind, generation and position. */
static struct bytes convert_key(struct encrypted_engine *e, struct bytes key,
                                struct engine_key *out)
{
    const size_t start = header_of(key).len;
    uint8_t iv[IV_BYTES] = {0};

    engine_key_set(out, key);
    if (start == key.len) return engine_key_bytes(out);
    memcpy(iv, key.at, GEN_PREFIX_BYTES);
    memcpy(iv + GEN_PREFIX_BYTES, key.at + start - POSITION_BYTES, POSITION_BYTES);
    apply_cipher(e, iv, out->at + start, key.len - start);
    return engine_key_bytes(out);
}

/* Encrypts or decrypts the bytes after the nonce in e->scratch. */
static void convert_scratch(struct encrypted_engine *e)
{
    uint8_t iv[IV_BYTES] = {0}; /* No engine key starts with 0. */

    memcpy(iv + 1, e->scratch.at, NONCE_BYTES);
    apply_cipher(e, iv, e->scratch.at + NONCE_BYTES, e->scratch.len - NONCE_BYTES);
}

/* Returns a nonce, followed by the encryption of the value with its checksums. */
static struct bytes encrypt_value(struct encrypted_engine *e, struct bytes key, struct bytes value)
{
    e->scratch.len = 0;
    store_u64be(buf_extend(&e->scratch, NONCE_BYTES), ++e->last_nonce);
    checksum_encode(key, value, buf_extend(&e->scratch, checksum_stored_bytes(key, value.len)));
    convert_scratch(e);
    return buf_bytes(&e->scratch);
}

/* Decrypts a value of the inner engine, and lets the reader hold the result. */
static const struct held_record *hold_record(struct kv_reader *r, struct bytes key,
                                             struct bytes encrypted, bool is_transient)
{
    struct buf *scratch = &r->e->scratch;

    if (kv_is_corrupt(encrypted) || encrypted.len < NONCE_BYTES)
        return held_records_add_lost(&r->held, key);
    buf_set(scratch, encrypted);
    convert_scratch(r->e);
    const struct bytes stored = {scratch->at + NONCE_BYTES, scratch->len - NONCE_BYTES};
    return is_transient ? held_records_add_transient(&r->held, key, stored)
                        : held_records_add(&r->held, key, stored);
}

/* ---- reading ---- */

static struct kv_reader *reader_open(void *engine)
{
    struct encrypted_engine *e = engine;
    struct kv_reader *r = mem_alloc(e->mem, sizeof *r);

    *r = (struct kv_reader){e, e->inner.ops->reader_open(e->inner.engine),
                            .held = held_records_new(e->mem, false)};
    return r;
}

static void reader_release(struct kv_reader *r, const void *const *keep, uint32_t n)
{
    held_records_release(&r->held, keep, n);
}

static void reader_renew(void *engine, struct kv_reader *r)
{
    const struct encrypted_engine *e = engine;

    reader_release(r, NULL, 0);
    e->inner.ops->reader_renew(e->inner.engine, r->inner);
}

static void reader_close(void *engine, struct kv_reader *r)
{
    const struct encrypted_engine *e = engine;

    reader_release(r, NULL, 0);
    e->inner.ops->reader_close(e->inner.engine, r->inner);
    mem_free(e->mem, r, sizeof *r);
}

/* No event loop waits for these readers, so their reads are never deferred. */
static void reader_set_deferral(struct kv_reader *r, struct kv_deferral *deferral)
{
    (void)r;
    (void)deferral;
}

static bool look_up(struct kv_reader *r, struct bytes key, struct bytes *value, bool is_transient)
{
    struct engine_key encrypted;

    if (!r->e->inner.ops->get_transient(r->inner, convert_key(r->e, key, &encrypted), value))
        return false;
    *value = hold_record(r, key, *value, is_transient)->value;
    return true;
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return look_up(r, key, value, false);
}

static bool reader_get_transient(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    return look_up(r, key, value, true);
}

/* Moves the cursor to the first key at or after `from`, but never to `from` if that is excluded.
 * The encryption has reordered the keys that share a header, so all of those are compared. */
static bool find_first(struct kv_reader *r, struct bytes from, bool excludes_from,
                       struct bytes *key, struct bytes *value)
{
    const struct kv_ops *ops = r->e->inner.ops;
    const struct held_record *best = NULL;
    struct engine_key storage;
    struct bytes at, encrypted;

    for (bool more = ops->seek_in(r->inner, header_of(from), r->prefix_len, &at, &encrypted);
         more && (best == NULL || bytes_equal(header_of(at), header_of(best->key)));
         more = ops->next(r->inner, &at, &encrypted)) {
        const struct bytes plain = convert_key(r->e, at, &storage);
        if (kv_is_corrupt(encrypted) || (bytes_compare(plain, from) >= (int)excludes_from &&
                                         (best == NULL || bytes_compare(plain, best->key) < 0)))
            best = hold_record(r, plain, encrypted, false);
        if (kv_is_corrupt(encrypted)) break;
        ops->release(r->inner, NULL, 0);
    }
    ops->release(r->inner, NULL, 0);
    if (best == NULL) return false;
    engine_key_set(&r->current, *key = best->key);
    *value = best->value;
    r->check = best->check;
    return true;
}

static bool reader_seek_in(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                           struct bytes *key, struct bytes *value)
{
    check(prefix_len <= header_of(from).len);
    r->prefix_len = prefix_len;
    return find_first(r, from, false, key, value);
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    return r->check != KV_KEY_LOST &&
           find_first(r, engine_key_bytes(&r->current), true, key, value);
}

static enum kv_check_result reader_last_check(const struct kv_reader *r)
{
    return r->check;
}

/* ---- writing ---- */

static int txn_put(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    struct encrypted_engine *e = txn->reader->e;
    struct engine_key encrypted;

    return e->inner.ops->put(txn->inner, convert_key(e, key, &encrypted),
                             encrypt_value(e, key, value));
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    struct encrypted_engine *e = txn->reader->e;
    struct engine_key encrypted;

    return e->inner.ops->remove(txn->inner, convert_key(e, key, &encrypted));
}

static bool txn_get(struct kv_txn *txn, struct bytes key, struct bytes *value)
{
    struct encrypted_engine *e = txn->reader->e;
    struct engine_key encrypted;

    if (!e->inner.ops->txn_get(txn->inner, convert_key(e, key, &encrypted), value)) return false;
    *value = hold_record(txn->reader, key, *value, true)->value;
    return true;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key, struct bytes *value)
{
    reader_release(txn->reader, NULL, 0);
    return reader_seek_in(txn->reader, from, 0, key, value) && txn->reader->check != KV_KEY_LOST;
}

static int run_in_inner_txn(struct kv_job *outer, struct kv_txn *inner)
{
    struct kv_txn *txn = (struct kv_txn *)outer;

    txn->inner = inner;
    return txn->job->run(txn->job, txn);
}

int encrypted_engine_run_job(struct encrypted_engine *e, struct kv_job *job)
{
    struct kv_txn txn = {
        {run_in_inner_txn, job->writes, .ops = e->inner.ops}, job, .reader = reader_open(e)};
    const int error = e->run_job(e->inner.engine, &txn.outer);

    reader_close(e, txn.reader);
    return error;
}

/* ---- the engine ---- */

struct encrypted_engine *encrypted_engine_new(struct mem *mem, struct kv inner,
                                              int (*run_job)(void *engine, struct kv_job *job))
{
    struct encrypted_engine *e = mem_alloc(mem, sizeof *e);
    uint64_t key[] = {entropy_u64(), entropy_u64(), entropy_u64(), entropy_u64()};

    *e = (struct encrypted_engine){mem, inner, run_job, EVP_CIPHER_CTX_new(), 0, buf_new(mem)};
    check(e->cipher != NULL &&
          EVP_EncryptInit_ex(e->cipher, EVP_aes_256_ctr(), NULL, (const uint8_t *)key, NULL));
    OPENSSL_cleanse(key, sizeof key);
    /* The inner engine could otherwise mistake the start of a value for a checksum. */
    inner.ops->enable_checksums(inner.engine);
    return e;
}

void encrypted_engine_free(struct encrypted_engine *e)
{
    if (e == NULL) return;
    EVP_CIPHER_CTX_free(e->cipher);
    buf_free(&e->scratch);
    mem_free(e->mem, e, sizeof *e);
}

struct kv encrypted_engine_as_kv(struct encrypted_engine *e)
{
    static const struct kv_ops ops = {
        .reader_open = reader_open,
        .reader_renew = reader_renew,
        .reader_close = reader_close,
        .release = reader_release,
        .set_deferral = reader_set_deferral,
        .get = reader_get,
        .get_transient = reader_get_transient,
        .seek_in = reader_seek_in,
        .next = reader_next,
        .last_check = reader_last_check,
        .put = txn_put,
        .put_borrowed = txn_put,
        .remove = txn_remove,
        .txn_get = txn_get,
        .txn_seek = txn_seek,
    };
    return (struct kv){&ops, e};
}
