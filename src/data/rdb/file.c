/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the records of an RDB file, and measures and validates each value. file.h
 * describes the format. */
#include "data/rdb/file.h"

#include <inttypes.h>

#include "base/hash.h"
#include "data/collection/elements.h"
#include "data/rdb/undump.h"
#include "script/functions.h"

enum {
    HEADER_BYTES = 9,
    FIRST_VERSION_WITH_CHECKSUM = 5,
    PROGRESS_BYTES = 1 << 20,
};

/* The state for reading one record. */
struct scan {
    struct rdb_file *f;
    struct rdb_record *record;
    uint64_t before_node; /* record->length before the current stream node. */
};

/* ---- Progress and checksum ---- */

static uint64_t offset_of(const struct rdb_file *f, const uint8_t *at)
{
    return (uint64_t)(at - f->all.at);
}

static void sum_upto(struct rdb_file *f, uint64_t offset)
{
    if (f->validated || offset <= f->summed) return;
    f->crc = crc64(f->crc, (struct bytes){f->all.at + f->summed, offset - f->summed});
    f->summed = offset;
}

void rdb_file_advance(struct rdb_file *f, const uint8_t *read)
{
    const uint64_t offset = offset_of(f, read);

    if (offset < f->reported) f->reported = offset;
    while (offset - f->reported >= PROGRESS_BYTES) {
        f->reported += PROGRESS_BYTES;
        sum_upto(f, f->reported);
        if (f->progress != NULL) f->progress(f->ctx, f->reported);
    }
}

/* ---- Duplicates ---- */

/* Remembers a name that must be unique in the current collection. Only a hash of the name
 * is kept, which has too many bits to collide by chance. */
static void note_name(struct rdb_file *f, struct bytes name)
{
    if (f->validated || f->names.len == RDB_NAMES_MAX * sizeof(struct hash128)) return;
    const struct hash128 hash = hash128(name);
    memcpy(buf_extend(&f->names, sizeof hash), &hash, sizeof hash);
}

/* Returns whether the remembered names are distinct. Inserts their numbers, plus 1, into
 * a hash table with linear probing. */
static bool names_are_distinct(struct rdb_file *f)
{
    const struct hash128 *hashes = (const void *)f->names.at;
    const size_t n = f->names.len / sizeof *hashes;
    size_t slots = 4;

    if (n < 2) return true;
    while (slots < 2 * n)
        slots *= 2;
    f->text.len = 0;
    uint32_t *table = memset(buf_extend(&f->text, slots * sizeof *table), 0, slots * sizeof *table);
    for (uint32_t i = 0; i < n; i++) {
        size_t at = hashes[i].lo & (slots - 1);
        for (; table[at] != 0; at = (at + 1) & (slots - 1))
            if (memcmp(&hashes[table[at] - 1], &hashes[i], sizeof *hashes) == 0) return false;
        table[at] = i + 1;
    }
    return true;
}

/* ---- Values ---- */

static void measure(struct reading *r, uint64_t elements, size_t name, size_t value)
{
    const struct scan *s = r->ctx;
    struct rdb_record *key = s->record;

    key->elements += elements;
    key->length += name + value;
    if (name > key->longest) key->longest = name;
    if (value > key->longest) key->longest = value;
    rdb_file_advance(s->f, r->in.at);
}

static bool scan_element(struct reading *r, const struct undump_element *e)
{
    const struct scan *s = r->ctx;

    if (r->type != ITEM_LIST) note_name(s->f, e->name);
    measure(r, 1, e->name.len, e->value.len);
    return true;
}

static bool scan_stream(struct reading *r, const struct stream_key *key, struct bytes value)
{
    const struct scan *s = r->ctx;

    if (key->part == PART_HEAD) {
        s->record->head = stream_head_decode(value);
        s->record->head.shapes = BYTES_OF("");
        return true;
    }
    if (key->part == PART_GROUPS || key->part == PART_CONSUMERS)
        note_name(s->f, stream_key_encode(&s->f->text, key));
    measure(r, key->part == PART_PENDING ? 2 : 1, key->group.len + key->consumer.len, value.len);
    /* A node is never split, so its entries must fit into one part. */
    return key->part != PART_ENTRIES ||
           undump_fits(r, "a stream node", s->record->length - s->before_node, ELEMENT_MAX,
                       ERROR_STRING_LONG);
}

static bool scan_node(struct reading *r, struct bytes node)
{
    struct scan *s = r->ctx;

    s->before_node = s->record->length;
    return undump_fits(r, "a stream node", node.len, ELEMENT_MAX + RDB_PART_BYTES,
                       ERROR_STRING_LONG);
}

static const struct undump_sink sink = {
    .element = scan_element, .stream = scan_stream, .node = scan_node};

static bool scan_piece(void *ctx, struct bytes piece, const uint8_t *read)
{
    (void)piece;
    rdb_file_advance(ctx, read);
    return true;
}

static bool scan_value(struct reading *r, struct rdb_file *f, struct rdb_record *key)
{
    const uint8_t *start = r->in.at;
    struct undump_text text;

    if (key->type == ITEM_STRING) {
        if (!undump_locate(r, &text)) return false;
        key->length = text.len;
        return f->validated || undump_pieces(r, &text, RDB_PART_BYTES, &f->text, scan_piece, f);
    }
    f->names.len = 0;
    if (!undump_collection(r, key->encoding)) return false;
    r->item = start;
    return names_are_distinct(f) || undump_corrupt(r, "a collection contains the same name twice");
}

/* ---- Records ---- */

/* Reads a string of at most `most` bytes. */
static bool get_text(struct reading *r, const char *what, uint64_t most, struct buf *room,
                     struct bytes *out)
{
    struct undump_text text;

    return undump_locate(r, &text) && undump_fits(r, what, text.len, most, ERROR_DUMP_DATA) &&
           undump_decode(r, &text, room, out);
}

/* Fails for a type or opcode that sennit cannot store, and names the key if the record is
 * known to have one. */
static bool refuse(struct reading *r, struct rdb_file *f, struct rdb_record *record,
                   enum dump_kind kind)
{
    /* Types count up from 0, and opcodes count down from 255. */
    const bool is_type = (kind & 255) < 128;
    struct reading ahead = {.in = r->in, .mem = r->mem, .sink = r->sink};

    if (is_type && get_text(&ahead, "a key", KEY_MAX, &f->key, &record->key)) {
        record->kind = RDB_KEY;
        r->in = ahead.in;
    }
    return undump_refuse_kind(r, kind, f->version);
}

static bool read_key(struct reading *r, struct rdb_file *f, struct rdb_record *key,
                     enum dump_kind kind)
{
    key->database = f->database;
    key->encoding = kind;
    key->type = undump_type(kind);
    key->has_field_ttls = dump_has_field_ttls(kind);
    if (key->type == ITEM_NONE) return refuse(r, f, key, kind);
    if (!get_text(r, "a key", KEY_MAX, &f->key, &key->key)) return false;
    key->kind = RDB_KEY;
    key->value.at = r->in.at;
    if (!scan_value(r, f, key)) return false;
    key->value.len = (size_t)(r->in.at - key->value.at);
    return true;
}

static bool read_function(struct reading *r, struct rdb_file *f, struct rdb_record *record)
{
    if (!get_text(r, "a function library", LIBRARY_BYTES_MAX, &f->text, &record->value))
        return false;
    f->library_bytes += record->value.len;
    if (++f->libraries > LIBRARIES_MAX || f->library_bytes > LIBRARIES_BYTES_MAX)
        return undump_unsupported(r,
                                  "too many function libraries: at most %d, with at most "
                                  "%d bytes in total; delete some, then save again",
                                  LIBRARIES_MAX, LIBRARIES_BYTES_MAX);
    record->kind = RDB_FUNCTION;
    return true;
}

static bool read_aux(struct reading *r, struct rdb_file *f, struct rdb_record *record)
{
    if (!get_text(r, "the name of an auxiliary field", KEY_MAX, &f->key, &record->key) ||
        !undump_next(r, &f->text, &record->value))
        return false;
    record->kind = RDB_AUX;
    return true;
}

static bool read_end(struct reading *r, struct rdb_file *f, struct rdb_record *record)
{
    struct bytes sum;

    sum_upto(f, offset_of(f, r->in.at));
    if (f->version >= FIRST_VERSION_WITH_CHECKSUM) {
        if (!undump_bytes(r, sizeof f->crc, &sum)) return false;
        f->has_checksum = load_u64le(sum.at) != 0;
        if (f->has_checksum && !f->validated && load_u64le(sum.at) != f->crc)
            return undump_corrupt(r, "the checksum does not match the contents");
    }
    record->kind = RDB_END;
    return true;
}

/* Reads `n` lengths that only help Redis to size its tables. */
static bool skip_sizes(struct reading *r, uint32_t n)
{
    uint64_t size;

    for (; n > 0; n--)
        if (!undump_length(r, &size)) return false;
    return true;
}

/* Reads the data of an opcode that describes the next key. */
static bool read_attribute(struct reading *r, struct rdb_record *key, enum dump_kind kind)
{
    struct bytes b;
    uint64_t idle_s;
    int64_t ms;

    switch ((int)kind) {
    case OPCODE_IDLE:
        if (!undump_length(r, &idle_s)) return false;
        key->idle_s = idle_s < INT32_MAX ? (int64_t)idle_s : INT32_MAX;
        return true;
    case OPCODE_FREQUENCY:
        if (!undump_bytes(r, 1, &b)) return false;
        key->frequency = b.at[0];
        return true;
    case OPCODE_EXPIRY_S:
        if (!undump_bytes(r, sizeof(uint32_t), &b)) return false;
        ms = (int64_t)(int32_t)load_u32le(b.at) * 1000;
        break;
    default:
        if (!undump_time(r, &ms)) return false;
    }
    /* For Redis, -1 means no TTL, and any other time up to 0 has passed. */
    key->expiry_ms = ms == -1 ? 0 : ms < 1 ? 1 : ms;
    return true;
}

/* Reads one opcode or key. Leaves record->kind at 0 if the record is not complete. */
static bool read_item(struct reading *r, struct rdb_file *f, struct rdb_record *record)
{
    struct bytes first;

    rdb_file_advance(f, r->in.at);
    record->offset = offset_of(f, r->in.at);
    if (!undump_bytes(r, 1, &first)) return false;
    const enum dump_kind kind = undump_kind(first.at[0], f->version);
    switch ((int)kind) {
    case OPCODE_SLOT_INFO: return skip_sizes(r, 3);
    case OPCODE_TABLE_SIZES: return skip_sizes(r, 2);
    case OPCODE_DATABASE: return undump_length(r, &f->database);
    case OPCODE_IDLE:
    case OPCODE_FREQUENCY:
    case OPCODE_EXPIRY_S:
    case OPCODE_EXPIRY_MS: return read_attribute(r, record, kind);
    case OPCODE_FUNCTION: return read_function(r, f, record);
    case OPCODE_AUX: return read_aux(r, f, record);
    case OPCODE_END: return read_end(r, f, record);
    default: return read_key(r, f, record, kind);
    }
}

/* ---- Files ---- */

/* Parses a header that consists of `magic` and the digits of the version. */
static bool parse_header(struct bytes header, const char *magic, uint32_t *version)
{
    const size_t len = strlen(magic);

    if (memcmp(header.at, magic, len) != 0) return false;
    *version = 0;
    for (size_t i = len; i < header.len; i++) {
        if (header.at[i] < '0' || header.at[i] > '9') return false;
        *version = *version * 10 + (uint32_t)(header.at[i] - '0');
    }
    return true;
}

static bool read_header(struct reading *r, struct rdb_file *f)
{
    struct bytes header;

    if (!undump_bytes(r, HEADER_BYTES, &header)) return false;
    const bool is_valkey = parse_header(header, "VALKEY", &f->version);
    if (!is_valkey && !parse_header(header, "REDIS", &f->version))
        return undump_unsupported(r, "not an RDB file: it does not start with REDIS or "
                                     "VALKEY and a version; create one with SAVE");
    if (f->version > 0 && undump_knows_version(f->version) &&
        is_valkey == (f->version >= DUMP_VERSION_VALKEY))
        return true;
    return undump_unsupported(r,
                              "unknown RDB version %" PRIu32 " of %s: sennit knows the "
                              "versions up to %d of Redis and %d of Valkey; upgrade sennit",
                              f->version, is_valkey ? "Valkey" : "Redis", DUMP_VERSION_REDIS,
                              DUMP_VERSION_VALKEY);
}

/* Old releases of Redis could save an empty collection, and Redis skips one on load. */
static bool is_empty_collection(const struct rdb_record *record)
{
    return record->kind == RDB_KEY && record->elements == 0 && record->type != ITEM_STRING &&
           record->type != ITEM_STREAM;
}

void rdb_file_open(struct rdb_file *f, struct bytes all, struct mem *mem)
{
    *f = (struct rdb_file){.all = all.len > 0 ? all : BYTES_OF(""), .mem = mem};
    f->key = f->text = f->names = buf_new(mem);
}

bool rdb_file_next(struct rdb_file *f, struct rdb_record *record)
{
    struct scan s = {.f = f, .record = record};
    struct reading r = {.in = {f->all.at + f->offset, f->all.at + f->all.len},
                        .mem = f->mem,
                        .sink = &sink,
                        .ctx = &s,
                        .cause = f->error.text};
    bool good = f->offset > 0 || read_header(&r, f);

    do {
        *record = (struct rdb_record){.idle_s = -1, .frequency = -1};
        while (good && record->kind == 0)
            good = read_item(&r, f, record);
    } while (good && is_empty_collection(record));
    f->offset = offset_of(f, r.in.at);
    if (!good) f->error.offset = offset_of(f, r.item);
    return good;
}

void rdb_file_close(struct rdb_file *f)
{
    buf_free(&f->key);
    buf_free(&f->text);
    buf_free(&f->names);
}
