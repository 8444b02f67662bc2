/* SPDX-License-Identifier: Apache-2.0 */
/* Sends commands that a managed service may forbid, and reads the source's state from INFO.
 *
 * After a failure, the source's `error` is set, and `is_denied` says whether another attempt would
 * fail too. */
#pragma once

#include "migrate/source/source.h"

enum call_result {
    CALL_OK = 1,
    CALL_REFUSED, /* The server has replied with a permanent error, such as NOPERM. */
    CALL_FAILED,  /* The connection is broken, or the error is temporary. */
};

/* Sends a command, and sets *reply unless the connection fails. */
enum call_result inspect_call(struct import_source *s, const struct resp_value **reply, int n,
                              const char *const *args);
#define INSPECT_CALL(s, reply, ...) inspect_call(s, reply, COMMAND_WORDS(__VA_ARGS__))
/* Records an error reply to `command` as the source's error. Returns false. */
bool inspect_fail(struct import_source *s, const char *command, const struct resp_value *reply);
/* Records a permanent error. Returns false. */
bool inspect_fail_for_good(struct import_source *s, const char *what, struct bytes text);
/* Sets *has to whether the server executes a read command whose first argument is a key. The
 * command is tried, because COMMAND may be forbidden. */
MUST_USE bool inspect_has_command(struct import_source *s, const char *name, bool *has);

/* Short hashes of the ids in INFO. */
struct server_identity {
    uint64_t run_id, replication_id, previous_replication_id; /* 0 if absent. */
    bool is_replica, is_linked;                               /* As in struct source_info. */
    bool was_never_replica; /* Nothing was replicated to the server since its start. */
};
enum { IDENTITY_BITS = 40 };

struct server_state {
    struct server_identity identity;
    /* The number of writes since the last save, or -1 if INFO lacks it, and a hash that changes
     * with each save. */
    int64_t n_unsaved_writes;
    uint64_t saves;
    /* These numbers are 0 if INFO lacks them. */
    uint64_t offset, previous_id_end_offset; /* As in struct source_info. */
    uint64_t uptime_s, n_loaded_keys;        /* The keys are those of the last loaded RDB file. */
    bool is_loading, has_keys;
};

/* Hashes of the call counts of the commands that change data without a keyspace event. */
struct silent_writes {
    bool is_known;
    uint64_t any_key;   /* For example FLUSHALL and SWAPDB. */
    uint64_t streams;   /* For example XREADGROUP and XACK. */
    uint64_t libraries; /* For example FUNCTION LOAD. */
};

/* Returns the hash of an id, as in struct server_identity. */
uint64_t inspect_hash_id(struct bytes id);
MUST_USE bool inspect_read_state(struct import_source *s, struct server_state *out);
MUST_USE bool inspect_read_silent_writes(struct import_source *s, struct silent_writes *out);
/* Appends the number of each database that has keys to `out`, as a u32. */
MUST_USE bool inspect_list_databases(struct import_source *s, struct buf *out);
