/* SPDX-License-Identifier: Apache-2.0 */
/* Reads and validates the RDB files of Redis and Valkey. The reader does no I/O: the
 * caller maps the whole file into memory.
 *
 *   file    "REDIS" and 4 digits, or "VALKEY" and 3 digits; records; 0xFF; u64 CRC64 of
 *           all preceding bytes, or 0 if the server has checksums turned off
 *   record  an opcode and its data, or else a type, a key and a value (dump.h). Opcodes
 *           before a key give its expiry time, idle time and access frequency.
 *
 *      struct rdb_file f;
 *      rdb_file_open(&f, bytes, mem);
 *      while (rdb_file_next(&f, &record) && record.kind != RDB_END)
 *          ...
 *      if (f.error.text[0] != 0) ...
 *      rdb_file_close(&f);
 *
 * The reader decodes every value completely and checks it against the limits that hold in
 * all keyspace modes. Memory use depends on the largest element of a collection and on
 * the pending entries of one consumer group, but not on the size of a file or a key.
 * For that reason, the search for duplicate names covers only the first RDB_NAMES_MAX
 * elements of a collection, and duplicate keys are not detected. */
#pragma once

#include "data/rdb/dump.h"
#include "data/rdb/module.h"
#include "data/rdb/size_estimate.h"
#include "data/stream/stream_tree.h"

enum {
    RDB_FILE_ERROR_MAX = RDB_ERROR_TEXT_MAX,
    /* A larger collection is restored in parts of about this size. A string is passed on
     * in pieces of about this size. */
    RDB_PART_BYTES = 256 << 10,
    RDB_PART_ELEMENTS = 4096,
    RDB_NAMES_MAX = 1 << 19,
};

struct rdb_error {
    uint64_t offset; /* The position in the file at which the problem was found. */
    /* The cause and the remedy. Contains only printable ASCII, and no key names. */
    char text[RDB_FILE_ERROR_MAX];
};

enum rdb_record_kind {
    RDB_KEY = 1,
    RDB_FUNCTION, /* `value` is the source code of a library, for FUNCTION LOAD. */
    RDB_AUX,      /* `key` and `value` describe the file, such as "redis-ver" "7.0.15". */
    /* A key whose value only a module can decode. Has `key`, `database` and `expiry_ms`. */
    RDB_MODULE_KEY,
    /* A key that sennit cannot store. Only rdb_file_skip_key() returns this kind. Has `key`,
     * `database` and `expiry_ms`, and the file's `error` has the cause. */
    RDB_UNREADABLE_KEY,
    RDB_MODULE_AUX, /* The state of a module outside of keys. */
    /* The RDB data is complete, and its checksum is correct or absent. The caller must check
     * whether other bytes follow, such as the commands of an append-only file. */
    RDB_END,
};

/* The bytes in a record are valid until the next call of rdb_file_next(). */
struct rdb_record {
    enum rdb_record_kind kind;
    uint64_t offset; /* The position of the record in the file. */
    struct bytes key;
    /* For RDB_KEY: the encoded value, as a slice of the file. key.h decodes it. */
    struct bytes value;
    char module_type[RDB_MODULE_NAME_SIZE]; /* For RDB_MODULE_KEY and RDB_MODULE_AUX. */

    /* The remaining fields are for RDB_KEY. */
    uint64_t database;
    int64_t expiry_ms; /* A positive Unix time, or 0 if the key has no TTL. */
    int64_t idle_s;    /* -1 if the file does not have it. */
    int32_t frequency; /* -1 if the file does not have it. */
    enum item_type type;
    bool has_field_ttls;
    bool has_module_metadata; /* A module has attached data to the key, which `value` lacks. */
    bool has_rounded_number;  /* See json/text/rounding.h. Not set if the file `is_validated`. */
    /* The number of elements in a collection, counted as for the AT option of RESTORE. In a stream,
     * each entry, group and consumer counts once, and each pending entry twice. */
    uint64_t n_elements;
    uint64_t decoded_bytes;         /* The size of the string, or of all elements. */
    uint64_t longest_element_bytes; /* The size of the longest name or value in a collection. */
    uint64_t longest_name_bytes;    /* The size of the longest field name or member. */
    struct size_estimate size;      /* The stored size of a collection. */
    /* For key.h: the RDB type, and the counters of a stream. */
    enum rdb_kind encoding;
    struct stream_head head;
};

static inline bool rdb_record_has_key(const struct rdb_record *record)
{
    return record->kind == RDB_KEY || record->kind == RDB_MODULE_KEY ||
           record->kind == RDB_UNREADABLE_KEY;
}

/* Reports that the bytes before `offset` have been read. The caller can release their
 * pages and show progress. The bytes must stay readable, as they do in a mapped file
 * after MADV_DONTNEED. Called about once per megabyte, also within a large value. The
 * functions of key.h read a value again, so `offset` can be lower than before. */
typedef void rdb_progress_fn(void *ctx, uint64_t offset);

struct rdb_file {
    /* The caller may set these fields after rdb_file_open(). */
    rdb_progress_fn *progress;
    void *ctx;
    /* Set if the file was already validated, to skip the checksum and the search for duplicates. */
    bool is_validated;

    uint32_t version;  /* Set by the first rdb_file_next(). */
    bool has_checksum; /* Set with RDB_END. */
    struct rdb_error error;

    /* The remaining fields are private. */
    struct bytes contents;
    struct mem *mem;
    bool is_refused; /* The last failure was at data that is valid, but that sennit cannot store. */
    uint64_t offset, crc_offset, reported_offset, crc, database;
    uint64_t n_libraries, library_bytes;
    struct buf key, text, name_hashes;
};

/* Starts reading a file whose bytes are `contents`. */
void rdb_file_open(struct rdb_file *f, struct bytes contents, struct mem *mem);
/* Reads the next record. Returns false and sets f->error if the file is truncated or
 * corrupt, or contains data that sennit cannot store. If the problem is in the value of a
 * key, record->kind is then RDB_KEY, and record->key and record->database are set.
 * Otherwise record->kind is 0. Do not call again after RDB_END, or after false unless
 * rdb_file_skip_key() succeeds. */
MUST_USE bool rdb_file_next(struct rdb_file *f, struct rdb_record *record);
/* Continues after the `record` at which rdb_file_next() has failed, and turns that record into an
 * RDB_UNREADABLE_KEY. Returns false if the file is corrupt, or if the record is not a key of a
 * known layout. */
MUST_USE bool rdb_file_skip_key(struct rdb_file *f, struct rdb_record *record);
/* Reports to f->progress that the bytes before `read` have been read. For key.h. */
void rdb_file_report_progress(struct rdb_file *f, const uint8_t *read);
/* Frees the memory of the reader. */
void rdb_file_close(struct rdb_file *f);

/* Adds the elements of a collection's DUMP payload to `size`. Returns false if the payload is
 * invalid. Does not verify the checksum. */
MUST_USE bool rdb_measure_payload(struct bytes payload, struct mem *mem,
                                  struct size_estimate *size);
/* Returns false and sets *error if a DUMP payload is a JSON document that sennit cannot store. Sets
 * *is_rounded like `has_rounded_number` of a record. Does not verify the checksum. */
MUST_USE bool rdb_inspect_json_payload(struct bytes payload, struct mem *mem, bool *is_rounded,
                                       struct rdb_error *error);
