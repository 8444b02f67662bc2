/* SPDX-License-Identifier: Apache-2.0 */
/* Checks MODE multi by inspecting the sites. A site is one server's replica of a MODE
 * multi shard. A writer is one incarnation of a site, and a dot is a (writer, sequence
 * number) pair.
 *
 * Each site's log records which writes the site has seen, and in which order. The oracle
 * (oracle.h) computes the values that follow from those writes. Each client write carries
 * a unique number, by which the checker finds the write in the logs.
 *
 *   Y1   A site receives an entry after the writer's previous entry, and after all
 *        entries that the writer had seen.
 *   Y2   No two entries have the same dot, and an entry is the same at every site.
 *        An entry is on its writer's disk before another site has it.
 *   Y3   A site's replies follow from exactly the writes that it has seen.
 *   Y4   An acknowledged write is logged once, and a rejected write is not logged.
 *   Y5   An EXEC is one log entry.
 *   Y6   A write's timestamp is later than those of all writes its writer had seen.
 *   Y7   A session that resumes at another site sees all that it saw before. Under
 *        DURABILITY memory, no write therefore gets the dot of a lost write.
 *   Y8   WAIT counts only sites that have the write.
 *   Y9   A site receives no write that is older than its causally stable point, or
 *        whose writer had not seen everything up to that point.
 *   Y10  In the quiet period, all sites have seen the same writes. Each
 *        acknowledged write is among them, unless no readable copy of it or of a write
 *        that it depends on is left. No tombstone remains.
 *   Y11  A joining site serves no request until it has the writes that all other
 *        sites had when it joined.
 *   Y12  Under CONFLICT lww, no element that is older than a DEL of its key remains
 *        in the quiet period.
 *   Y13  A site does not remove an expired element or counter row whose TTL another
 *        site has extended or may still extend.
 *   Y14  A site records a conflict when it receives the removal of an element that
 *        survives the removal.
 *   Y15  No write uses feature level 4 while a server supports only level 3.
 *   Y16  In the quiet period, every site has reset the increments that a mass removal
 *        had seen, unless the removing site has lost data.
 *   Y17  In the quiet period, the pages of replaced collections are freed.
 *   Y18  A site with a corrupt log serves no request until it has the writes that all other
 *        sites had when it started, unless no healthy site is reachable.
 *   Y19  A member of the cluster saves no write in rollback/ that all other sites have.
 *   Y20  No member has a write that rollback/ lists as discarded. */
#pragma once

#include "sim/checkers/multi/oracle.h"
#include "sim/world/world.h"

enum site_op_kind {
    SITE_OP_SET = 1,
    SITE_OP_APPEND,
    SITE_OP_ADD,
    SITE_OP_REMOVE,
    SITE_OP_EXPIRE,
    SITE_OP_PERSIST,
    /* A SETRANGE at the high offset SITE_SETRANGE_OFFSET, which makes the key's value large.
     * Clients send at most one such write per key. */
    SITE_OP_SETRANGE,
};

enum site_op_outcome {
    SITE_OP_PENDING = 0,
    SITE_OP_OK,
    SITE_OP_UNKNOWN,
    SITE_OP_FAILED, /* The write was rejected or changed nothing. */
};

/* Each client write (struct site_op) has a unique number n, starting at 1. The written value
 * contains n, so the checker can find the write in the logs. The key's name determines whether the
 * key holds text or an integer:
 *
 *   text      SET and APPEND write "n.", such as "17.". SETRANGE writes ".n." at
 *             SITE_SETRANGE_OFFSET.
 *   integer   SET writes n * SITE_SET_MULTIPLIER, and INCRBY adds n. */
#define SITE_SET_MULTIPLIER INT64_C(1000000)
enum { SITE_ANY_MACHINE = PLAN_MACHINES_MAX, SITE_SETRANGE_OFFSET = 1200000 };
struct site_op {
    enum site_op_kind kind;
    char key[24];
    /* The machine that got the request, or SITE_ANY_MACHINE if that machine may forward the
     * request to another replica. */
    uint32_t machine;
    int64_t expires_at_ms; /* The expiry time that the write sets, or 0. */
    bool has_context;      /* The command is VSET or VDEL. */
    struct dot *context;
    uint32_t n_context;
    /* Identifies the EXEC that contains this write, by the unique number of that EXEC's
     * first write. 0 outside an EXEC. */
    uint32_t exec_id;
    enum site_op_outcome outcome;
    /* 1 + the write's entry number in the reference model (oracle.h), or 0 if no replica
     * has logged the write. */
    uint32_t entry;
};

/* The increment that clients use in every ZINCRBY on a MODE multi sorted set. The checker
 * does not decode ZINCRBY increments from log entries, and assumes this constant
 * instead. */
enum { SITES_SCORE_STEP = 7 };

/* Creates the MODE multi checker. Returns NULL unless the test plan has the flag
 * PLAN_MULTI. */
struct sites *sites_new(struct world *w);
/* Checks a shard after an event loop iteration. Returns true for MODE multi and MODE
 * paxos shards, to which the Raft invariants of checks.h do not apply. */
bool sites_after_iteration(struct world *w, uint32_t machine, struct shard *s);
/* Checks the version vector of the machine's MODE multi replica after a storage engine
 * job has completed. The job may have installed a full copy of another replica's data
 * (state transfer), which changes the vector. The check cannot wait for the end of the
 * event loop iteration, because the replica may accept new writes before then. */
void sites_after_job(struct world *w, uint32_t machine);
/* Checks the `entries` that a server saves in rollback/. No member may still have a write listed as
 * discarded, and a member must not save a write that all other replicas have (rules Y19 and
 * Y20). */
void sites_check_rollback(struct world *w, uint32_t machine, struct group_id group,
                          struct cursor entries);
/* Discards the record of the last state transfer if the machine's running server has removed
 * the MODE multi replica. A later replica starts empty, even if the server restarts first. */
void sites_detect_replica_removal(struct world *w, uint32_t machine);
/* Records what the machine's disk still has, before a server process starts there. */
void sites_on_process_start(struct world *w, uint32_t machine);
/* Records that the machine has lost its disk. */
void sites_on_disk_wiped(struct world *w, uint32_t machine);
/* Records that the machine's disk was restored from an older image. */
void sites_on_disk_restored(struct world *w, uint32_t machine);
/* Records that the machine is being removed from the cluster, so that writes that only
 * this machine has may be lost. */
void sites_on_server_removal(struct world *w, uint32_t machine);

/* Returns whether `session` includes a write whose loss a disk fault or a removal explains. */
bool sites_session_has_lost_write(const struct world *w, const struct oracle_vector *session);
/* Returns whether `session` includes a write that no replica has, acknowledged or not. */
bool sites_session_has_missing_write(const struct world *w, const struct oracle_vector *session);

/* Records a write that a client is about to send. Returns the write's unique number,
 * which the client must include in the written value. */
uint32_t sites_invoke_op(struct world *w, const struct site_op *op);
/* Records the outcome of the client write with this number. Checks that an acknowledged
 * write is in a replica's log, and that a rejected write is not (rule Y4 in the file
 * header). */
void sites_complete_op(struct world *w, uint32_t number, enum site_op_outcome outcome);
/* Returns the machine's replica of the MODE multi shard, or NULL. */
struct shard *sites_find_replica(const struct world *w, uint32_t machine);
/* Returns whether the checker would be able to match this write with a log entry. Most
 * writes contain a unique number. A DEL or PERSIST does not, and so is ambiguous while a
 * similar write to the same key is outstanding. */
bool sites_can_identify_op(const struct world *w, const struct site_op *op);
/* Decodes `text`, the causal context that VGET returned, into out->context. The context
 * lists the key's versions as (writer, sequence number) pairs. */
void sites_decode_context(struct world *w, struct bytes text, struct site_op *out);

/* Adds all writes of the machine's replica to the version vector `session`. */
void sites_session_add_replica(const struct world *w, struct oracle_vector *session,
                               uint32_t machine);
/* Records that a client session has seen the write with this `number` from sites_invoke_op().
 * Adds that write, and all writes that it depends on, to the session's version vector
 * `session`. */
void sites_session_add_op(const struct world *w, struct oracle_vector *session, uint32_t number);
/* Records that a client session has read `value`. Adds the write that produced the value
 * to the session's version vector `session`. */
void sites_session_add_read(struct world *w, struct oracle_vector *session, struct bytes value);
/* Returns the machine whose replica has logged the write with this number, or else `target`. */
uint32_t sites_op_replica(const struct world *w, uint32_t number, uint32_t target);
/* Checks that `machine`, which has replied to a request sent at `sent_ns`, has every
 * write in the client session's version vector `session` (rule Y7 in the file header). */
void sites_check_session(struct world *w, const struct oracle_vector *session, uint32_t machine,
                         uint64_t sent_ns);
/* Checks that at least `n` replicas other than `machine` have received the client write
 * with this number, as WAIT reported (rule Y8 in the file header). */
void sites_check_wait(struct world *w, uint32_t number, uint32_t machine, int64_t n);

/* Returns whether all MODE multi replicas have the same writes and no tombstones (rule
 * Y10 in the file header). If not, writes the reason to `why`, which may be NULL. */
bool sites_have_converged(struct world *w, struct buf *why);
/* Checks at the end of a run that every MODE multi replica has the expected value for
 * every key, and has every acknowledged write. */
void sites_check_final_state(struct world *w);
/* Appends a status line for each MODE multi replica to `out`. */
void sites_describe(struct world *w, struct buf *out);
