/* SPDX-License-Identifier: Apache-2.0 */
/* The catalog holds the keyspaces, streams and spans that result from the records of a continuous
 * backup. A span is a range of restorable times. Each segment begins by repeating the catalog, so
 * the last segment is enough to rebuild it. */
#pragma once

#include "backup/archive/format1/record.h"
#include "libclient/manifest.h"

struct catalog_keyspace {
    char name[MANIFEST_NAME_MAX + 1];
    struct buf policy;
    /* The number of records that were read before the keyspace was added. Feed entries in those
     * earlier records belong to a dropped keyspace of the same name. */
    uint64_t added_at_record;
};

struct catalog_stream {
    uint32_t shard;
    struct catalog_keyspace *keyspace;
    struct buf name, sources;
    struct archive_position position;
    uint64_t slot_first, slot_last, limit;
};

struct archive_catalog {
    struct mem *mem;
    uint64_t cluster, n_records;
    struct hmap keyspaces; /* Maps the hash of a name to its struct catalog_keyspace. */
    struct hmap streams;   /* Maps a shard to its struct catalog_stream. */
    struct buf spans;      /* An array of struct archive_span, oldest first. */
    /* The newest range of restorable times can be extended, because no keyspace was added or
     * dropped since the last horizon record. */
    bool is_span_open;
};

/* Returns an empty catalog. */
struct archive_catalog catalog_new(struct mem *mem);
/* Frees the catalog's contents, and leaves the catalog empty. */
void catalog_free(struct archive_catalog *c);
/* Applies the next record. Returns false if the record is inconsistent with the earlier records. */
MUST_USE bool catalog_apply_record(struct archive_catalog *c, const struct archive_record *r);

/* Returns the keyspace with this name, or NULL. */
struct catalog_keyspace *catalog_find_keyspace(const struct archive_catalog *c, struct bytes name);
/* Returns the stream of this shard, or NULL. */
struct catalog_stream *catalog_find_stream(const struct archive_catalog *c, uint32_t shard);
/* Returns the record that describes a stream. */
struct archive_record catalog_stream_record(const struct catalog_stream *s);
/* Returns the number of spans. */
size_t catalog_n_spans(const struct archive_catalog *c);
/* Returns span i, counted from the oldest. */
struct archive_span catalog_span_at(const struct archive_catalog *c, size_t i);
/* Returns the newest span, which must exist. */
struct archive_span catalog_last_span(const struct archive_catalog *c);
