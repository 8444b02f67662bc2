/* SPDX-License-Identifier: Apache-2.0 */
/* Applies plans (plan.h) to the target, each of them completely or not at all.
 *
 * Most plans are one transaction. Any other plan goes through a *journal* in the target:
 *
 *  1. Stage: store the plan in *pages*. The keys are unchanged, and can be promoted.
 *  2. Commit: in one transaction, mark the journal's *head* and the record of each keyspace in the
 *     plan with RECORD_IN_JOURNAL. The server then refuses to promote those keyspaces.
 *  3. Finish: apply the plan in steps, each of which advances an offset in the head. Any process
 *     can do that. The plan's last operations replace the marked records.
 *
 * A step is a transaction with the head, or else is idempotent. Every transaction compares the head
 * and the records that it replaces, so only one of two processes proceeds.
 *
 * The head is the record "HOME:{0}journal/OWNER", and page n is "HOME:{n}journal/OWNER", from 1.
 * HOME is a keyspace with a leader. The head's state is RECORD_LOADING while staging, and
 * RECORD_AT_CUT while any pages are garbage. */
#pragma once

#include "mirror/target/plan.h"
#include "mirror/target/target.h"

enum {
    JOURNAL_PAGE_BYTES = 1 << 20,
    TRANSACTION_BYTES_MAX = 4 << 20,
    /* Another process takes over when the head of a busy journal has not changed for this long. */
    JOURNAL_TAKEOVER_MS = 3000,
    JOURNAL_CONFIRM_MS = JOURNAL_TAKEOVER_MS / 4,
};

struct journal_head {
    enum mirror_record_state state;
    uint64_t stamp;
    uint64_t id;           /* Identifies the committed plan. */
    uint64_t size, offset; /* The bytes in the pages, and those that are applied. */
};

/* The payload of an operation, as offsets in the journal. */
struct staged_payload {
    uint64_t from, to;
    struct target_keyspace *host; /* NULL if the payload stays in the pages. */
    bool is_guest;                /* The host is another keyspace than the operation's. */
};

struct journal {
    struct target *target;
    struct target_keyspace *home;
    char owner[KEYSPACE_NAME_SIZE], name[MIRROR_RECORD_NAME_MAX];
    struct journal_head head; /* As last read or written. */
    uint64_t last_stamp;
    uint64_t confirmed_ms; /* When the last successful transaction was sent. */
    bool has_foreign_key;  /* The last failed transaction had a key of another keyspace. */
    bool has_other_writer; /* A transaction has failed because another process has written. */
    struct buf plan;       /* The operations that are not staged yet. The caller appends to it. */
    bool is_for_promotion; /* A keyspace that the target refuses to create is left out. */

    /* For page.c. The lists are those of carried_set(). */
    struct buf hosts;   /* The keyspaces that have parts of the pages. The head stores this list. */
    struct buf dropped; /* The keyspaces that the staged operations drop. */
    struct staged_payload last_payload; /* Of the last operation that begins in a staged page. */
};

/* Reads the head. Call journal_close() whatever the result is. `session` must be random. */
enum mirror_result journal_open(struct journal *j, struct target *t, struct bytes home,
                                struct bytes owner, uint32_t session);
/* Works like journal_open(), for the name in record.journal. */
enum mirror_result journal_open_by_name(struct journal *j, struct target *t, struct bytes name,
                                        uint32_t session);
void journal_close(struct journal *j);
/* Reads the stored head into *out. */
enum mirror_result journal_load_head(struct journal *j, struct journal_head *out);
/* Replaces j->head and j->hosts with the stored ones. */
enum mirror_result journal_reload(struct journal *j);

/* Stages the complete pages of j->plan. If there are none, shows other processes that this one is
 * alive. */
enum mirror_result journal_stage(struct journal *j);
/* Applies the staged operations, j->plan, and `records`, which has an OP_RECORD for each keyspace
 * that those operations change. */
enum mirror_result journal_apply(struct journal *j, struct bytes records);
/* Finishes a committed journal, and deletes all pages. */
enum mirror_result journal_finish(struct journal *j);
/* Deletes all pages, even if they are committed. */
enum mirror_result journal_discard(struct journal *j);
/* Rewrites the head unless a transaction has just succeeded. Call this before a write that cannot
 * compare the head, because another process may have taken over. */
enum mirror_result journal_confirm(struct journal *j);
/* Writes the name of a page's record in the keyspace `k`. Page 0 is the head. */
struct bytes journal_page_name(const struct journal *j, const struct target_keyspace *k,
                               uint64_t page, char out[MIRROR_RECORD_NAME_MAX]);

/* ---- page.c ---- */

/* Stores the first bytes of `rest` as the next page, in one transaction with `plan` and a head in
 * the given state. `rest` must end with a whole operation. */
enum mirror_result page_append(struct journal *j, enum mirror_record_state state, struct bytes rest,
                               struct bytes plan);
/* Appends the journal's bytes from `offset` to the end of that page. Sets *is_complete to false if
 * some of them are lost. */
enum mirror_result page_load(struct journal *j, uint64_t offset, struct buf *out,
                             bool *is_complete);
/* Sends MIRROR LOAD for the name that journal_page_name() writes. */
enum mirror_result page_load_record(struct journal *j, const struct target_keyspace *k,
                                    uint64_t number);

/* ---- transaction.c ---- */

struct transaction {
    struct journal_head head; /* The new head, without the stamp. */
    struct bytes plan;
    /* Stores `page` in each of the `n_pages` pages from `first_page` on. Empty deletes them. */
    struct bytes page;
    struct bytes parts; /* For each part of `page`: blob host, blob value. */
    uint64_t first_page, n_pages;
    /* Set if nothing was applied, because the plan no longer fits the target's shards. */
    bool is_misfit;
    /* The caller sets the first flag if it has another way to apply the plan. The second is then
     * set, instead of a failure, if the target refuses the plan or several attempts fail. */
    bool may_give_up, has_given_up;
};

/* Sets *len to the length of the first operations of `plan` that can be one transaction. Outside a
 * committed journal, that excludes the keys of MODE multi and paxos, unless they are loading. */
enum mirror_result transaction_measure(struct journal *j, struct bytes plan, size_t *len);
/* Applies a plan that transaction_measure() has accepted, or one OP_RENAME, exactly once. */
enum mirror_result transaction_run(struct journal *j, struct transaction *x);
/* Appends the effects of an operation to the buffers of the keyspace's shards. */
void transaction_route(struct target_keyspace *k, const struct operation *op);
/* Returns whether this OP_RECORD of a MODE multi or paxos keyspace updates the shards' status. */
bool transaction_reports_progress(const struct target_keyspace *k, const struct operation *record);

/* ---- claim.c ---- */

/* Gets a token for each keyspace that the plan changes with MIRROR WRITE, unless it has one. */
enum mirror_result claim_keyspaces(struct journal *j, struct bytes plan);

/* ---- operation.c ---- */

/* Executes an operation that cannot be part of a transaction. Repeating it does no harm. */
enum mirror_result operation_execute(struct journal *j, const struct operation *op);
/* Applies an OP_EFFECTS to each shard by itself. Skips the shards that have just applied an
 * operation with the same `step`. */
enum mirror_result operation_apply_alone(struct journal *j, struct target_keyspace *k,
                                         const struct operation *op, uint64_t step);
/* Creates a keyspace with MIRROR yes, unless an empty one exists. */
enum mirror_result operation_create(struct target *t, const struct operation *op);

/* ---- rename.c ---- */

/* Copies the old key of an OP_RENAME to the new name, in pieces. Appends the operation that deletes
 * the old key to the plan `last_step`, which must be applied together with the head. */
enum mirror_result rename_by_copying(struct journal *j, const struct operation *op,
                                     struct buf *last_step);

/* ---- replacement.c ---- */

/* What the target stores about the last time that a journal replaced a keyspace. */
struct replacement {
    char keyspace[KEYSPACE_NAME_SIZE], journal[MIRROR_RECORD_NAME_MAX];
    struct bytes own_options; /* The output of options_put_own() for the replaced keyspace. */
};

/* Records that the journal is about to drop `k` and to create it again. `drop` is the OP_DROP
 * with OP_REPLACES. */
enum mirror_result replacement_store(struct journal *j, const struct target_keyspace *k,
                                     const struct operation *drop);
/* Replaces the contents of `list` with all stored replacements. */
enum mirror_result replacements_load(struct target *t, struct buf *list);
/* Reads the next replacement from such a list. Returns false at the end. */
bool replacement_next(struct cursor *in, struct replacement *out);
/* Finds the replacement of a keyspace in such a list. */
bool replacement_find(struct bytes list, const char *keyspace, struct replacement *out);
