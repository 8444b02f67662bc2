/* SPDX-License-Identifier: Apache-2.0 */
/* A test fixture for the MODE multi replication core. The fixture has three sites (replicas),
 * numbered 1 to 3, with in-memory logs. Messages wait in a queue until the test delivers them. */
#pragma once

#include "replication/multi/causal_state.h"

enum { RIG_SITES = 3, RIG_LOG_MAX = 4096, RIG_PACKETS_MAX = 64 };

struct rig_entry {
    struct bytes payload;
    /* The block that holds the payload, or NULL for an entry that is not replicated. */
    struct block *block;
};

struct rig_site {
    struct rig *rig;
    struct causal *core;
    struct rig_entry log[RIG_LOG_MAX];
    uint64_t last;
    /* Entries before this index count as on disk only, so the core must load them. */
    uint64_t first_in_memory;
    struct causal_out out;
    bool declines_entries;
    bool is_sync_stalled; /* New entries do not become durable. */
    uint32_t n_delivered, n_loads;
};

struct rig_packet {
    uint32_t from, to;
    struct buf bytes;
    /* The sender passed the end of the message as a block reference, without copying. */
    bool has_external_block;
};

struct rig {
    struct mem mem;
    struct causal_config config;
    struct instant now;
    struct wall_time wall;
    bool has_tombstones;
    struct rig_site sites[RIG_SITES + 1];
    struct rig_packet packets[RIG_PACKETS_MAX];
    uint32_t n_packets;
    /* Indexed by sender, then by receiver. */
    bool drops_messages[RIG_SITES + 1][RIG_SITES + 1];
};

/* Returns three connected sites that have finished their initial exchange of messages. */
struct rig *rig_new(void);
void rig_free(struct rig *r); /* Frees the fixture and checks that no memory leaked. */

/* Makes a local write of `bytes` bytes on `site`, durable immediately, and returns the
 * write's dot. */
struct dot rig_write(struct rig *r, uint32_t site, size_t bytes);
/* Ends the site's event loop iteration, queues the messages, and returns the core's
 * output. */
const struct causal_out *rig_end_iteration(struct rig *r, uint32_t site);
void rig_deliver_next(struct rig *r); /* Delivers the first queued message. */
void rig_deliver_all(struct rig *r);  /* Delivers messages until no site sends any more. */
/* Advances time by `ns`, running the sites' timers. */
void rig_advance_time(struct rig *r, uint64_t ns);
/* Returns whether a message of this kind from `from` to `to` is queued. */
bool rig_is_queued(const struct rig *r, uint32_t from, uint32_t to, enum causal_msg_kind kind);
/* Restarts a site, either from a new checkpoint or from its entire log. */
void rig_restart(struct rig *r, uint32_t site, bool from_checkpoint);
/* Returns whether the site has the write `dot`. */
bool rig_has_write(const struct rig *r, uint32_t site, struct dot dot);
