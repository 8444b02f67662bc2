/* SPDX-License-Identifier: Apache-2.0 */
/* Status records: the statistics, events and addresses that REPORT messages carry for /api/status
 * and /api/events, from feature level 4.
 *
 * A record is a u8 kind, the numbers of that kind as varints, and then its texts as blobs. The
 * structs below list the numbers and the texts in the order of the encoding. Every number is below
 * 2^63, except for the last number of an event, a space or a data check. Times are Unix milliseconds below
 * 2^50. Texts may contain any bytes, so the receiver must escape them. Decoded texts point into the
 * input. */
#pragma once

#include "base/buf.h"
#include "base/private_text.h"

enum {
    STATUS_BUCKETS = 19, /* The number of buckets in a struct duration_histogram. */
    STATUS_TEXT_MAX = 32768,
    STATUS_RECORDS_MAX = 4096, /* Maximum number of records in one message. */
};
#define STATUS_TIME_END (UINT64_C(1) << 50)

enum status_record_kind {
    STATUS_RECORD_SERVER = 1,
    STATUS_RECORD_KEYSPACE,
    STATUS_RECORD_SLOW_COMMAND,
    STATUS_RECORD_CONFLICT,
    STATUS_RECORD_PROFILE,
    STATUS_RECORD_EVENT,
    STATUS_RECORD_SPACE,
    STATUS_RECORD_ACTIVITY, /* This kind and the later ones exist from feature level 5. */
    STATUS_RECORD_DATA_CHECK,
    STATUS_RECORD_OBSTACLE,
    STATUS_RECORD_OBSERVER,
    STATUS_RECORD_USAGE,
    STATUS_RECORD_ROUND_TRIP,
    STATUS_RECORD_END,
};

/* The sender's statistics. */
struct status_server {
    /* The keyspace records are complete for all ids below this value. A keyspace in that range
     * without a record has only zero statistics. */
    uint64_t keyspaces_end;
    uint64_t wal_sync[STATUS_BUCKETS];
    struct bytes version;
    struct bytes info; /* A JSON object, which the receiver must validate. */
};

/* The sender's statistics for one keyspace. These records are sorted by `id`. */
struct status_keyspace {
    uint64_t id, lag_ms, errors, conflicts;
    uint64_t reads[STATUS_BUCKETS], writes[STATUS_BUCKETS];
};

struct status_slow_command {
    uint64_t time_ms, duration_us;
    struct private_values args; /* One blob per argument. */
};

/* Concurrent writes to a key in MODE multi. */
struct status_conflict {
    uint64_t time_ms, keyspace;
    struct private_names key;
    struct private_values resolution; /* Only the error of a merge script can quote a value. */
};

/* The facts about a server that are needed while that server is down or full. */
struct status_profile {
    uint64_t server;
    uint64_t memory_limit, memory_available; /* In bytes; 0 if unlimited or unknown. */
    struct bytes http, data_directory;
    struct bytes launch; /* How the server was started; see host/config/launch.h. */
};

/* The fields of a struct cluster_event. */
struct status_event {
    uint64_t time_ms, until_ms, kind, merged, origin_id, origin;
    struct bytes server, keyspace, text;
};

/* A server's disk space, and a count of the data that a resharding would move. */
struct status_space {
    uint64_t is_known; /* 1 if `free_bytes` and `stored_bytes` are valid. */
    uint64_t free_bytes, stored_bytes;
    uint64_t group; /* The shard that is being counted, or 0 for no count. */
    uint64_t moving_key_bytes, page_bytes;
    /* Only elements of collections that have separate B+tree pages are counted. */
    uint64_t moving_elements, elements;
    /* Where the count continues, or UINT64_MAX at its end. A request with UINT64_MAX gets the disk
     * space of the group's keyspace in `moving_key_bytes`, or 0 from version 0.4.0. */
    uint64_t cursor;
    struct bytes prefix; /* The prefix of the moving keys, or empty if all keys move. */
};

/* One server's contribution to a struct keyspace_activity (meta/commands/warnings.h). */
struct status_activity {
    uint64_t locks, uses_locks, cross_slot_requests, is_prefix_mixed, feed_requests;
    struct bytes prefix; /* In a request: the key prefix of a new keyspace, or empty. */
};

/* One step of a struct suitability_search (shard/reshard/logical/suitability.h). */
struct status_data_check {
    uint64_t group, wanted;
    uint64_t is_done; /* In a reply: 1 if the replica has done the step. */
    uint64_t rank, position;
    struct bytes prefix;
};

/* Keys that such a step has found. */
struct status_obstacle {
    uint64_t kind, count;
    struct bytes example; /* One such key, or empty. */
};

/* Requests the next two kinds of record, or precedes them in a reply. */
struct status_observer {
    uint64_t uptime_ms, is_incomplete;
};

/* A struct usage_entry (data/usage/usage.h). */
struct status_usage {
    uint64_t kind, count;
    struct bytes command, script;
};

struct status_round_trip {
    uint64_t server, us;
};

struct status_record {
    enum status_record_kind kind;
    union {
        struct status_server server;
        struct status_keyspace keyspace;
        struct status_slow_command slow;
        struct status_conflict conflict;
        struct status_profile profile;
        struct status_event event;
        struct status_space space;
        struct status_activity activity;
        struct status_data_check data_check;
        struct status_obstacle obstacle;
        struct status_observer observer;
        struct status_usage usage;
        struct status_round_trip round_trip;
    } as;
};

/* Appends a record. A number or text that exceeds its limit is reduced to the limit. */
void status_record_put(struct buf *out, const struct status_record *record);
/* Decodes the next record. Returns false at the end of the input, or if the record is
 * malformed, and then leaves *in and *out unchanged. */
MUST_USE bool status_record_next(struct cursor *in, struct status_record *out);
/* Decodes the next record of `kind`, and skips others. Returns false if there is none. */
MUST_USE bool status_record_find(struct cursor *in, enum status_record_kind kind,
                                 struct status_record *out);
/* Returns whether `in` consists of at most STATUS_RECORDS_MAX well-formed records. */
MUST_USE bool status_records_are_valid(struct bytes in);
