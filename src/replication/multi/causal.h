/* SPDX-License-Identifier: Apache-2.0 */
/* The replication core of MODE multi (multi-master): reliable causal broadcast between
 * the replicas of one shard, as a state machine without I/O.
 *
 * Terms:
 *
 *    site     One server's replica of the shard. Every site accepts writes by itself.
 *    writer   One incarnation of a site, which numbers its changes from 1 (crdt/dot.h).
 *    dot      The id of a change: (writer, sequence number).
 *    entry    The changes of one command or MULTI, which are applied atomically.
 *    stamp    The header of an entry: its dot, timestamp and causal dependencies.
 *
 * Each site has its own log, which holds its own entries and those of other sites in the
 * order of their arrival. This core stamps local entries and sends them to the other
 * sites once they are durable. The core delivers remote entries in causal order: after
 * the writer's previous entry, and after every entry that the writer had seen. The core
 * also determines which entries are causally stable, so that their tombstones can be
 * removed (settled.c). The contents of entries are opaque here. The caller
 * (src/shard/multi) logs them and applies them to the CRDTs of src/crdt.
 *
 *      causal_stamp()         ─┐                   ┌─► messages to other sites
 *      causal_logged()         │                   ├─► the take() callback
 *      causal_receive()        ├──► struct causal ─┼─► requests to read entries from disk
 *      causal_durable()        │                   ├─► the causally stable point
 *      causal_end_iteration() ─┘                   └─► a request for a state transfer
 *
 * Sites exchange version vectors to detect missing entries. A site can request missing
 * entries from any site that has them, so two sites that cannot reach each other converge
 * through a third. If no log goes back far enough, the caller must perform a state
 * transfer, which merges another site's checkpoint into the local data. message.c
 * describes the messages. Once every site has every entry and knows that the others do,
 * there are no messages and no timers.
 *
 * Timestamps come from a hybrid logical clock, in microseconds. A timestamp is the wall
 * clock time, raised if necessary above every timestamp in the local log and every clock
 * value that this site has announced. A wall clock that jumps backward therefore does not
 * break the ordering.
 *
 * Duplicate and outdated messages, and messages from removed sites, have no effect.
 * Arguments are borrowed for the duration of a call. causal_state.h lists the invariants
 * N1 to N9. The rule ids M1 to M14 refer to the model in tests/model/multi; see
 * tests/model/README.md. */
#pragma once

#include "base/block.h"
#include "base/ids.h"
#include "crdt/dot.h"

enum { CAUSAL_SITES_MAX = 32 };

/* ---- entries and stamps ---- */

/* The header of an entry. An entry uses `changes` consecutive sequence numbers, and the
 * writer's next entry starts after them. */
struct stamp {
    struct dot dot;   /* The dot of the entry's first change. */
    uint16_t changes; /* The number of changes, at least 1 and capped at UINT16_MAX. */
    int64_t time;
    /* The causal dependencies: the part of the writer's version vector that has grown
     * since the writer's previous entry (M4). */
    const struct dot *grew;
    uint32_t n_grew;
};

/* Appends the encoding of a stamp, which is stored as the metadata of a log entry
 * (data/effect.h). The layout is u16 changes, u64 writer, varint n, i64 time, followed by
 * u64 writer, varint n for each dependency. */
void stamp_encode(struct buf *out, const struct stamp *s);
/* Overwrites the number of changes in an encoded stamp. That number is known only after
 * the command has run. */
void stamp_count(uint8_t *meta, uint16_t changes);
/* Returns the dot of the entry's last change. */
struct dot stamp_last(const struct stamp *s);
/* Decodes a stamp. The dependencies replace the contents of the initialized vector
 * `grew`, and out->grew points into that vector. Returns false if the stamp is
 * malformed. */
MUST_USE bool stamp_decode(struct bytes meta, struct vector *grew, struct stamp *out);

struct causal_entry {
    struct stamp stamp;
    struct bytes payload; /* The whole log entry, including the encoded stamp. */
    struct block *block;  /* The block that contains a large payload, or NULL. */
};

/* ---- the core ---- */

/* The result of the entry_at() callback. */
enum causal_at {
    CAUSAL_THERE = 1,
    CAUSAL_LOCAL, /* The entry has no stamp and is never replicated. */
    CAUSAL_AWAY,  /* The entry is only on disk. */
};

struct causal_config {
    struct mem *mem;
    struct server_id self;
    uint64_t start; /* A random, nonzero id of this incarnation of the server process. */
    /* The interval between BEAT requests to a site, while its reply is needed. 1 s in
     * production. */
    uint64_t beat_ns;
    /* Send ASK after lacking an entry that another site has for this long. 100 ms in
     * production. */
    uint64_t ask_ns;
    /* SEEN messages are batched over this interval. 5 ms in production. */
    uint64_t seen_ns;
    /* The minimum interval between ASK messages. 1 s in production. */
    uint64_t resend_ns;
    /* An entry is rejected while its timestamp is more than this far ahead of the local
     * wall clock. */
    int64_t ahead_us_max;
    /* Limit on the buffer for entries that arrive before their dependencies. */
    uint64_t aside_bytes_max;
    uint64_t flight_bytes_max;
    uint64_t message_bytes_max;
    /* Start a new span after this many log entries. Catch-up reads begin at a span
     * (spans.c). */
    uint32_t mark_entries;

    /* Delivers a new remote entry whose dependencies are all satisfied. The callback must
     * log and apply the entry, and call causal_logged(), before returning true. The
     * callback may return false to decline the entry for now; the entry is then delivered
     * again later. Only causal_receive() calls this callback. */
    bool (*take)(void *ctx, const struct causal_entry *e);
    /* Looks up a durable entry of the local log, and sets out->payload and out->block if
     * the entry is in memory. out->stamp need not be set, because the payload contains
     * the stamp. */
    enum causal_at (*entry_at)(void *ctx, struct log_index index,
                               struct causal_entry *out);
    void *ctx;

    /* Mutants: each flag deliberately breaks one rule, so that the simulator can be shown
     * to detect the bug. All are false in production. */
    bool bug_new_writer, bug_no_holes, bug_causal_order, bug_later_time,
        bug_settled_there, bug_settled_here, bug_settled_clocks, bug_same_members,
        bug_same_start, bug_removed, bug_before_durable;
};

struct causal;

/* Creates the core from `saved`, the output of causal_save() for the checkpoint at log
 * index `base`. `saved` is empty for a new site. Returns NULL if `saved` is malformed.
 *
 * To finish recovery, call causal_logged() for each log entry after the checkpoint, then
 * causal_log_begins(), then causal_begin(). The caller must supply the latest member list
 * before passing in any message. */
struct causal *causal_new(const struct causal_config *config, struct bytes saved,
                          struct log_index base);
/* Returns a new core for the result of a state transfer, in which the checkpoints of the
 * local site (`a`) and of another site (`b`) were merged. `base` is the index of the
 * merged checkpoint in the local log. */
struct causal *causal_joined(const struct causal *a, const struct causal *b,
                             struct log_index base);
/* Ends recovery. From now on, a logged entry is durable only after causal_durable(). */
void causal_begin(struct causal *c, struct instant now);
/* Frees the core. */
void causal_free(struct causal *c);
/* Appends the core's state to `out`, for a checkpoint of all entries reported to
 * causal_durable(). checkpoint.c describes the encoding. */
void causal_save(struct causal *c, struct buf *out);
/* Returns the table that maps writer ids to the short indexes used in stored items. A
 * writer is added to the table when its first entry is logged. */
struct writers *causal_writers(struct causal *c);

/* Sets the list of sites. `version` starts at 1, and an older version is ignored. The
 * list may or may not include this site. Afterwards, call causal_peer_up() for each
 * connected site.
 *
 * `ready` is false for a new site that has not caught up (M14). Such a site receives
 * entries or a state transfer, but does not take part in causal stability. The caller
 * sets `ready` after causal_out.joined was reported and a checkpoint has been written. */
void causal_members(struct causal *c, uint64_t version, const struct server_id *ids,
                    uint32_t n, bool ready);

/* ---- entries ---- */

/* Fills `out` with the stamp for the next local write. The stamp takes effect only when
 * passed to causal_logged(), and is valid until the next call to the core. */
void causal_stamp(struct causal *c, struct wall wall, struct stamp *out);
/* Reports that the entry with stamp `s` was appended to the log at `index`, or was
 * replayed at startup. Every stamped entry must be reported, in log order. */
void causal_logged(struct causal *c, struct log_index index, const struct stamp *s);
/* Reports that the log is durable and applied up to `upto`. Only such entries are sent or
 * acknowledged to other sites. */
void causal_durable(struct causal *c, struct log_index upto);
/* Reports that the entries before index `first` have been removed from the log. */
void causal_log_begins(struct causal *c, struct log_index first);

/* ---- other sites ---- */

/* Processes a message from site `from`. `block` is the block that contains `body`, or
 * NULL. Returns false if the message is malformed. */
MUST_USE bool causal_receive(struct causal *c, struct server_id from, struct bytes body,
                             struct block *block, struct instant now, struct wall wall);
/* Reports that a site is connected. Sending starts after an exchange of BEAT messages. */
void causal_peer_up(struct causal *c, struct server_id peer, struct instant now);
/* Reports that the connection to a site broke. If this server merely dropped outgoing
 * messages, call this function and then causal_peer_up(). */
void causal_peer_lost(struct causal *c, struct server_id peer, struct instant now);
/* Reports the result of a read requested by causal_out.load_wanted. If `there` is true,
 * entry_at() can return the entries until the next such read. Otherwise the entries could
 * not be read. */
void causal_loaded(struct causal *c, bool there);

/* ---- the end of an event loop iteration ---- */

struct causal_msg {
    struct server_id to;
    struct bytes body;
    /* A large payload from the log, to send after `body` without copying. far.block is
     * NULL if there is none. */
    struct far far;
};

struct causal_out {
    const struct causal_msg *msgs;
    uint32_t n_msgs;
    /* True if the caller must read about one message's worth of entries from disk,
     * starting at load_from, and then call causal_loaded(). */
    bool load_wanted;
    struct log_index load_from;
    /* When to call causal_end_iteration() again; 0 if no timer is needed. */
    struct instant wake;
    /* True if another site reported its version vector, so clients blocked in WAIT should
     * be checked again. */
    bool progressed;
    bool settled; /* True if causal_settled() has advanced. */
    /* True if this new site has caught up and will be ready after its next checkpoint. */
    bool joined;
    /* A site from which a state transfer is needed, because no reachable log still has
     * the entries that are missing here; or 0. */
    struct server_id cut;
    /* A site whose clock is too far ahead for its entries to be accepted, or 0. */
    struct server_id early;
};
/* Fills `out` with the messages and results of this event loop iteration. `out` is valid
 * until the next call to the core.
 *
 * `forgets` must be true while tombstones or expired data are waiting for removal. Only
 * then does the core exchange the extra BEAT messages that advance causal_settled(). */
void causal_end_iteration(struct causal *c, struct instant now, struct wall wall,
                          bool forgets, struct causal_out *out);

/* ---- status ---- */

/* The causally stable point (M11). Every entry that can still arrive has a timestamp of
 * at least `time_ms`, and its writer had seen all entries of the local log up to `index`.
 * Both fields are 0 if nothing is stable yet. */
struct settled {
    int64_t time_ms;
    struct log_index index;
};
/* Returns the current causally stable point. */
struct settled causal_settled(const struct causal *c);
/* Returns the version vector of all logged entries, durable or not. */
const struct vector *causal_vector(const struct causal *c);
/* Returns the version vector of the durable entries. */
const struct vector *causal_durable_vector(const struct causal *c);
/* Returns the dot of this site's last change. Its n is 0 if the site has not written
 * since startup. */
struct dot causal_last(const struct causal *c);
/* Returns the log index of this site's last durable entry, or 0 if the core has seen
 * none. */
struct log_index causal_own_durable(const struct causal *c);
/* Returns the number of other sites that have reported the change `own` as durable. */
uint32_t causal_copies(const struct causal *c, struct dot own);

/* The replication status of one other site. */
struct causal_site {
    struct server_id id;
    bool up;
    /* True if the site uses the same member list and its clock is not too far ahead. */
    bool follows;
    uint64_t to_send; /* Number of changes that the site is not known to have. */
    /* Number of changes that the site has and that are not yet durable here. */
    uint64_t to_come;
    /* How long the site has been missing a change that is durable here. */
    uint64_t behind_ns;
    uint64_t bytes_sent;
    struct instant heard;
};
/* Fills `out` with the status of the other site number `i`. Returns false if `i` is past
 * the last site. */
bool causal_site(const struct causal *c, uint32_t i, struct instant now,
                 struct causal_site *out);
/* Returns a site that is holding up causal stability, or 0 if there is none. */
struct server_id causal_waits_for(const struct causal *c);
/* Checks the invariants listed in causal_state.h and aborts if one is violated. */
void causal_verify(const struct causal *c);
