/* SPDX-License-Identifier: Apache-2.0 */
/* store - the state of one shard's replica: what is staged, what is committed since the last
 * checkpoint, and the checkpoint in the engine below.
 *
 *     overlay   staged, not yet committed: a leader's, and what a follower shows early
 *     table     committed, newer than the checkpoint
 *     frozen    the table being written by a checkpoint job
 *     engine    kv.h; as of the last checkpoint
 *
 * store_stage() puts an effect into the overlay as of a log index; store_commit() moves what
 * was staged up to an index down into the table; store_drop_staged() forgets it whole (leadership
 * lost), store_unstage() only what is newest: so an evaluation can be a trial.  A follower uses
 * store_apply(), which is stage and commit in one.  Checkpoints, snapshots, digests and followers
 * only ever see committed state.
 *
 *     store_stage(s, index, &effect);              at the leader, as it is evaluated
 *     store_commit(s, index);                      once the entry is committed
 *     struct kv_job *job = store_checkpoint(s, &base);
 *     store_job_done(s, job, error);               when the world has run it
 *
 * Engine keys: every shard's data lie under a generation, a number never used twice in
 * an engine, so that a wipe, a snapshot's arrival and a drop are one small write, and the
 * old data are swept later by bounded jobs.
 *
 *   'R' u32be group                              root of the shard: struct store_base, generation,
 *                                                number of keys, of system items
 *   'G'                                          the next generation, and those to be swept
 *   'D' u32be gen  u64be place  key...           data: one record
 *   'P' u32be gen  u64be place  key... u32be n   a piece (1 MB) of a large value
 *   'T' u32be gen  u64be deadline u64be place key...   deadline index
 *
 *   `place` is struct key_place (slot, 48 bits of hash): walks are in the order of slots, and
 *   equal on all replicas; system items (data/item.h) come behind all keys.  A key longer than STORE_KEY_INLINE bytes is cut there and
 *   followed by its 128-bit hash; the whole key then lies at the head of the record.
 *   A wipe copies the system items into the new generation.
 *   Record: u8 type, u8 flags, i64 deadline, u64 change, [blob key], [blob meta], value bytes
 *   or, with flag PIECES, u64 length.  Meta is what multi-master notes beside a value; a record
 *   without it is as 0.1.0 writes it.
 *
 * Its invariants, S1 to S8, are in store_state.h.
 *
 * Deadlines  nothing expires here; store_due() tells the leader what is due.
 * Memory     the overlay's bound is the core's (uncommitted bytes); the table's is the
 *            caller's: store_memtable_bytes() tells when a checkpoint is worth while.
 * Owner    arguments are borrowed and copied, but for a value in a block, which is kept there;
 *            what find and walk give is good until the next call on the store that changes or
 *            renews it.  A value that lies in pieces in the engine is left out: store_read()
 */
#pragma once

#include "data/item.h"
#include "store/disk/kv.h"

enum { STORE_EXPECTED = 16, STORE_KEY_INLINE = 400, STORE_PIECE_BYTES = 1 << 20 };

/* Memory that all stores of a server may use, and do, for data that are in the engine
 * already; and what they have no use for and did not give back yet. */
struct store_read_cache {
    uint64_t bytes_max, bytes, unused;
    uint64_t changed; /* what they hold beside that, and the engine has not got yet */
};

/* Mutants of the simulator (context/mutant.def); false in the product. */
struct tree_bugs {
    bool early, born, unburied;
};

struct store_config {
    struct group_id group;
    struct kv kv;
    struct mem *mem;
    struct store_read_cache *kept; /* NULL: nothing is */
    uint32_t part_keys;     /* of a checkpoint, written in one transaction; 0: all */
    bool bug_part_is_whole; /* a mutant of the simulator; false in the product */
    struct tree_bugs bugs;
};

/* The place in the log that a checkpoint or snapshot is as of.  `extra` is the caller's
 * (the membership). */
struct store_base {
    struct log_index index;
    struct term term;
    struct bytes extra; /* to 8 KB; given out: good until the next base is set */
};

struct store;

/* Collections (data/collection/collection.h): the key's record has their tree's root, and its further pages are items of
 * their own, of type ITEM_PAGE in places behind all others.  An effect on an element is applied here, at the leader
 * and at followers, and stages the pages that it changes.  Of a collection that is gone a system item tells
 * until EFFECT_SWEEP has taken its last page.
 *
 * Such an effect is not the same when it is applied once more.  So a checkpoint in parts writes pages, records
 * with elements, and what took their place, in its last part: a store that is opened in between has them
 * as of its base. */

/* Reads the shard's root; *found false: this engine has never held the shard. */
struct store *store_open(const struct store_config *config, bool *found);
void store_free(struct store *s); /* nothing is written; no job runs now or ever will */
/* Lets go of the engine's older pages, which a reader keeps from being used again: to be
 * called now and then (each second).  The end of a job and store_sweep() do it too. */
void store_renew(struct store *s);
/* Gives back a part of what it does not use, and of what it keeps, if the stores keep more
 * than they may.  So does each write.  False: that was all. */
bool store_trim(struct store *s);
/* Nothing is written for a while: gives back a part of the room that it has ready for writes.  True: that was all. */
bool store_rest(struct store *s);
/* Checks each numbered sentence of store_state.h that can be told from the state, and compares memory
 * with the engine; O(all). */
void store_verify(const struct store *s);
uint64_t store_read_cache_bytes(const struct store *s);
struct store_base store_base(const struct store *s);

/* ---- state ---- */
bool store_find(struct store *s, struct bytes key, struct item *out);
/* These keys will be looked for soon: the processor fetches what memory has of all of them at once, in place of
 * waiting for one after the other.  store_expected() follows the last one; about STORE_EXPECTED are best. */
void store_prefetch_effect(struct store *s, const struct effect *e);
/* With the argument behind the key and the last one, which may name an element. */
void store_prefetch_command(struct store *s, struct bytes key, struct bytes next,
                            struct bytes last);
void store_expected(struct store *s);
/* Appends part of a value that find or walk left out, as those in pieces are. */
void store_read(struct store *s, struct bytes key, uint64_t from, uint64_t len,
                struct buf *out);
/* As struct view's walk (data/item.h): newest state, staged included, without marks. */
bool store_walk(struct store *s, struct key_place from, uint32_t skip,
                struct key_place *place, struct bytes *key, struct item *out);
/* The same with marks. */
bool store_walk_all(struct store *s, struct key_place from, uint32_t skip,
                    struct key_place *place, struct bytes *key, struct item *out);
uint64_t store_count(const struct store *s);
/* System items (data/item.h).  store_walk() from a place of theirs walks over them, from a
 * key's place over keys, and ends where the other begins. */
bool store_find_system(struct store *s, struct bytes key, struct item *out);
uint64_t store_count_system(const struct store *s);

/* A collection of which EFFECT_SWEEP has something to take; its key is that effect's.  False: there is none. */
bool store_dead(struct store *s, struct bytes *key);
/* Of struct view. */
struct bytes store_page(struct store *s, struct tree_id id, uint64_t number);
struct bytes store_peek_page(struct store *s, struct tree_id id, uint64_t number);
struct tree_finger *store_finger(struct store *s);
void store_read_page(struct store *s, struct tree_id id, uint64_t number,
                     struct buf *out);

/* A reference to a block that will hold such a value, as it is now; NULL: it has to be read.
 * store_fill(), once a turn, brings in a bounded part; true: there is more. */
struct block *store_share(struct store *s, struct bytes key, const struct item *item);
bool store_fill(struct store *s);

void store_stage(struct store *s, struct log_index index, const struct effect *e);
/* The same of a committed entry, with nothing of another one staged.  store_commit() has to follow before anybody looks:
 * pages may have changed where they lie. */
void store_stage_final(struct store *s, struct log_index index, const struct effect *e);
void store_commit(struct store *s, struct log_index upto);
void store_drop_staged(struct store *s);
/* Takes back what was staged as of this index and later ones.  O(what is taken back), if that is the
 * newest index alone, it wiped nothing and nothing was committed since it began; else O(all that
 * is staged). */
void store_unstage(struct store *s, struct log_index from);
bool store_has_staged(const struct store *s);
uint64_t store_count_staged(const struct store *s); /* versions of items and pages */
uint64_t store_staged_bytes(const struct store *s);
void store_apply(struct store *s, struct log_index index, const struct effect *e);

/* The earliest deadline that may be due and a key that has it; false: none.  A key that is
 * due stays due until it is cleared or given another deadline.  Each deadline looked at takes one
 * of *steps, those of keys that are gone by now, too; at 0 it stops, and there may be more. */
bool store_due(struct store *s, struct wall now, uint32_t *steps, struct bytes *key);
/* When the next one is due, at the earliest; false: no deadlines. */
bool store_next_deadline(struct store *s, struct wall *at);
/* About how many deadlines have passed, counted up to `most`: of keys that were written again since, some
 * count too. */
uint64_t store_count_due(struct store *s, struct wall now, uint64_t most);

/* ---- checkpoint ---- */
uint64_t store_memtable_bytes(const struct store *s); /* without kept nodes */
/* Of these, what memory need not keep after a checkpoint: the elements of lists and streams, large ones of any
 * collection, and the marks of keys that are gone. */
uint64_t store_evict_first_bytes(const struct store *s);
/* Freezes the table as of base (everything applied), unless one is frozen already. */
void store_freeze(struct store *s, const struct store_base *base);
bool store_is_frozen(const struct store *s);
/* Freezes as above and returns the job that writes the frozen table, or NULL while another
 * job of this store is under way.  The old base stays in force until store_job_done(..., 0);
 * after an error the frozen table is kept and tried again by the next call.
 *
 * A large one is written in parts, a call and a job for each: in one transaction the engine
 * would hold copies of most of its pages, in memory and on disk.  Between two of them, and
 * after a crash in between, it is mixed: some keys are as of the base to come.  The store
 * itself never shows that, for the frozen table lies above; a store that is opened does,
 * until all entries up to store_mixed() are applied again.  So whoever begins with parts
 * must have them in a log that survives what the engine does.  A mixed engine gives no
 * snapshot, digest or export. */
struct kv_job *store_checkpoint(struct store *s, const struct store_base *base);
bool store_wants_parts(const struct store *s); /* the frozen table is written in parts */
/* Index and term of the checkpoint of which a part is written; 0: it is not mixed. */
struct log_index store_mixed(const struct store *s, struct term *term);
/* Bounded sweeping of dead generations of the whole engine; NULL: nothing to sweep. */
struct kv_job *store_sweep(struct store *s);
/* Ends any job of this store that was given out. */
void store_job_done(struct store *s, struct kv_job *job, int error);
bool store_busy(const struct store *s);

/* ---- snapshot, out: as of the last checkpoint ---- */
struct store_snapshot;
struct store_snapshot *store_snapshot_open(
    struct store *s); /* NULL: no checkpoint yet, half of one, or too many readers */
struct store_base store_snapshot_base(const struct store_snapshot *snap);
/* Appends the bytes of the stream from `offset` on, at most bytes_max, to out; *end when
 * they reach its end.  Offsets go up; one step back (a resend) is allowed to any offset
 * given before within the last bytes_max.  The stream is records, each with a checksum, and ends
 * with a checksum of the whole. */
void store_snapshot_read(struct store_snapshot *snap, uint64_t offset, size_t bytes_max,
                         struct buf *out, bool *end);
void store_snapshot_close(struct store_snapshot *snap);

/* ---- snapshot, in: into a new generation beside the old state, switched at the end ---- */
enum store_install_result {
    STORE_INSTALL_MORE = 1,
    STORE_INSTALL_WHOLE,
    STORE_INSTALL_BROKEN
};
void store_install_begin(struct store *s, const struct store_base *base);
uint64_t store_install_offset(const struct store *s); /* bytes taken so far */
/* Takes the next bytes of the stream.  Not to be called while store_install_job() has a job
 * to give or one is under way. */
MUST_USE enum store_install_result store_install_take(struct store *s,
                                                      struct bytes piece);
/* A batch of taken records to be written, or, once whole, the switch; NULL: none needed. */
struct kv_job *store_install_job(struct store *s);
bool store_installed(struct store *s); /* true once, after the switch's job is done: the
                                        * overlay, table and count are those of the snapshot */
void store_install_abort(struct store *s);

/* The shard leaves this server: its root goes and its generation is swept. */
struct kv_job *store_drop(struct store *s);

/* ---- another store in place of this one ----
 * A store that was filled under a group's id of its own takes the place of `old`, whose id it has from
 * then on; nobody may use `old` once that is done.  The log must have all that lies above its last
 * checkpoint. */
struct kv_job *store_take_place(struct store *s, const struct store *old);

/* ---- digest: a hash of all the shard holds as of the last checkpoint ---- */
struct cells;
struct digest {
    struct log_index index; /* of the checkpoint; 0: there is none yet */
    /* Replicas that are at the same have the same hash.  It is the index, but for sites of a
     * multi-master shard: there it has 53 bits, all that some clients can tell. */
    uint64_t position;
    uint64_t hash, keys;
};
/* Reads only; NULL while busy.  `cells`: of a multi-master shard; lent until the job is done.  `agreed`: of an
 * acceptor. */
struct kv_job *store_digest(struct store *s, struct cells *cells, bool agreed);
bool store_digest_result(const struct store *s, struct digest *out);
