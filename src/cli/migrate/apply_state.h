/* SPDX-License-Identifier: Apache-2.0 */
/* The state and the functions that the files behind apply.h share.
 *
 * The "home" is the keyspace that stores the position: `default`, or the keyspace that --db
 * names for database 0. The "targets" are the keyspaces that become mirrors. If the home is
 * `default`, those are all keyspaces of MODE raft and primary, because a key's prefix can
 * select any of them. Otherwise they are the keyspaces that --db names.
 *
 * The stored position is one of these texts:
 *
 *    loading NUMBER                    NUMBER identifies the process that loads
 *    ID OFFSET DATABASE
 *    ID OFFSET DATABASE N KEYSPACE     the next command is a SWAPDB that may have been
 *                                      executed; before it, KEYSPACE was database N */
#pragma once

#include "cli/migrate/apply.h"
#include "cli/migrate/translate.h"

enum { POSITION_TEXT = 256, APPLY_LABEL_TEXT = 48 };

/* One command of the stream that is not committed yet. */
struct queued {
    size_t bytes; /* The size of its translation. */
    uint32_t n_commands;
    uint32_t database; /* In sennit. */
    uint32_t selected; /* The source's selected database after the command. */
    uint64_t offset;   /* After the command. */
    bool in_multi;     /* The command is followed by more of the same MULTI. */
    bool moves_data;   /* See struct translation. */
    /* The beginning of the command's name and first argument, for an error. */
    uint8_t label_len;
    uint8_t label[APPLY_LABEL_TEXT];
};

enum { PROMOTIONS_MAX = 64 };

struct apply {
    struct mem mem;
    struct import_target target;
    const char *home;
    unsigned home_database;
    char position_name[POSITION_TEXT];
    bool has_slots;
    uint8_t slots[APPLY_SLOT_BYTES];
    /* Identifies this process between apply_begin() and apply_loaded(). Else empty. */
    char loader[17];

    char position[POSITION_TEXT]; /* As last read or committed. */
    struct apply_state committed; /* The same position, parsed. */

    /* The stream's state after the last added command. */
    uint32_t selected;
    bool in_multi;
    struct translation translation;
    size_t translation_start; /* The offset in `commands` of the newest translation. */
    struct buf queue;         /* An array of struct queued. */
    struct buf commands;      /* Their translations. */
    uint32_t n_sent;          /* The number of queued commands in the batch that is in flight. */
    size_t sent_bytes;        /* The size of their translations. */
    uint32_t batch_max;       /* Halved after a failure, to find the failing command. */

    struct buf request;
    uint32_t n_replies;    /* The number of replies that `request` gets. */
    uint64_t retry_end_ms; /* When retrying ends; 0 if the last attempt succeeded. */
    char error[2 * LINK_ERROR_MAX];
    /* The connections on which apply_promote() waits for a reply. */
    struct client promotions[PROMOTIONS_MAX];
    uint32_t n_promotions;
};

/* ---- apply_link.c: requests to sennit ---- */

/* Sets the error and returns APPLY_FAILED. */
PRINTF_LIKE(2, 3) enum apply_result apply_fail(struct apply *a, const char *format, ...);
/* Executes an idempotent command in a database. Returns NULL and sets the error if the
 * command fails permanently. */
const struct value *apply_ask(struct apply *a, unsigned database, const struct bytes *args,
                              uint32_t n_args);
/* Works like apply_ask(), for a list of strings that ends with NULL. */
const struct value *apply_ask_words(struct apply *a, unsigned database, const char *const *words);
#define APPLY_ASK(a, database, ...)                                                                \
    apply_ask_words(a, database, (const char *const[]){__VA_ARGS__, NULL})
/* Waits before another attempt. Returns false if the attempts have lasted too long. */
MUST_USE bool apply_pause(struct apply *a);

enum batch_outcome {
    BATCH_COMMITTED,
    BATCH_UNKNOWN, /* The batch may have been applied, and can be sent again. */
    BATCH_MOVED,
    BATCH_NOT_MIRROR,
    BATCH_REFUSED, /* A command has failed, or the batch is too large. */
};
/* Begins a transaction in a->request that changes the position to `next`. */
void batch_begin(struct apply *a, const char *next);
/* Adds a SELECT to the transaction. */
void batch_select(struct apply *a, unsigned database);
/* Ends the transaction and sends it. batch_receive() reports any failure. */
void batch_send(struct apply *a);
/* Waits for the transaction's result. Sets the error unless it is BATCH_COMMITTED. */
enum batch_outcome batch_receive(struct apply *a);
/* Executes `command` in a database and changes the position to `next`, in one transaction.
 * `command` is encoded as RESP, and may be empty. */
MUST_USE enum apply_result apply_commit(struct apply *a, const char *next, unsigned database,
                                        struct bytes command);

/* Formats a position in the phase PHASE_FOLLOWING. */
void position_format(char text[POSITION_TEXT], const char *id, uint64_t offset, uint32_t database);
/* Sets a->position and a->committed. */
void position_set(struct apply *a, const char *text);
/* Reads the stored position into `text`. Sets *is_mirror to the home's MIRROR option. */
MUST_USE bool position_read(struct apply *a, char text[POSITION_TEXT], bool *is_mirror);

/* ---- apply_queue.c: batches ---- */

/* Queues the commands that a->translation has produced for the stream's command `args`. */
MUST_USE enum apply_result queue_add(struct apply *a, const struct bytes *args, uint32_t n_args,
                                     uint64_t offset);
/* Commits the queued commands. Commits those of an unfinished MULTI only if `all` is set. */
MUST_USE enum apply_result queue_commit(struct apply *a, bool all);
/* Discards the queued commands. */
void queue_clear(struct apply *a);

/* ---- apply_keyspaces.c: the targets ---- */

/* Sets *any if at least one target is a mirror. */
MUST_USE bool targets_have_mirror(struct apply *a, bool *any);
/* Deletes the source's keys in one of its databases, or in all if `only` is NULL. */
MUST_USE enum apply_result targets_flush(struct apply *a, const uint32_t *only);
/* Gives the connection the name by which other imports see that this one is loading. */
bool apply_name_connection(struct link *l);
