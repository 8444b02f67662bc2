/* SPDX-License-Identifier: Apache-2.0 */
/* report - what a server says of its own replicas when another one asks: for KEYSPACE
 * DIGEST and SHARD LIST, which tell of all replicas wherever they are.
 *
 * The body of a REPORT message, version 1.  All integers little-endian.
 *
 *   u8 version (1)   u8 kind (enum report_kind)   u64 id
 *
 *   ASK_REPLICAS, ASK_DIGESTS   u32 keyspace, its id; REPORT_ALL: of every keyspace, and
 *                               the meta shard
 *   TAKEN      nothing more
 *   REPLICAS   varint n_rows, n_rows times:
 *              u32 group  u8 role (enum report_role)  u32 leader (0: none known)  u64 term
 *              u64 applied  u64 commit  u64 keys  blob trouble (to REPORT_PROBLEM_MAX):
 *              of a leader why it refuses writes, else why the replica can't take part;
 *              of a SITE then blob more:
 *                u64 to_forget  u64 to_forget_ms  u32 waits_for  u64 conflicts  u64 conflicts_lately,
 *                then for each other site: u32 to  u64 writes  u64 behind_ms  u64 sent_bytes
 *              of an ACCEPTOR then blob more:
 *                u64 owned  u64 taken  u64 duels  u64 ballot_conflicts_recent  u64 writes  u64 trips  u64 reads
 *                u64 again  u64 waits, then for each other acceptor that it can reach: u32 server
 *   DIGESTS    varint n_rows, n_rows times:
 *              u32 group  u64 position  u64 digest  u64 keys
 *
 * Rows are in ascending order of their groups, none twice.  The id is the asker's, drawn at
 * random and echoed, so that an answer to an older question, or to an older life of the
 * asker, is known for what it is.  Sites and acceptors are of feature level 3: there are none below it.
 *
 * Errors    report_decode() says false to anything else and leaves `out` as it was
 * Owner     rows point into the input
 */
#pragma once

#include "base/buf.h"
#include "base/ids.h"

enum { REPORT_VERSION = 1, REPORT_ROWS_MAX = 16384, REPORT_PROBLEM_MAX = 255 };
#define REPORT_ALL UINT32_MAX

enum report_kind {
    REPORT_ASK_REPLICAS = 1,
    REPORT_ASK_DIGESTS,
    REPORT_TAKEN, /* ASK_DIGESTS was heard; the answer comes when it is ready */
    REPORT_REPLICAS,
    REPORT_DIGESTS,
    REPORT_KIND_END,
};

enum report_role {
    REPORT_LEADER = 1,
    REPORT_FOLLOWER,
    REPORT_LEARNER,
    REPORT_CANDIDATE,
    REPORT_SITE,     /* of a multi-master shard: it has no leader */
    REPORT_ACCEPTOR, /* of a Paxos shard: nor has that */
    REPORT_ROLE_END,
};

struct report {
    enum report_kind kind;
    uint64_t id;
    uint32_t keyspace; /* ASK_ */
    uint32_t n_rows;
    struct cursor rows; /* report_next_row() */
};

struct report_row {
    struct group_id group;
    struct log_index applied; /* DIGESTS: what the digest is of */
    uint64_t keys;
    uint64_t digest; /* DIGESTS; what follows: REPLICAS */
    enum report_role role;
    struct server_id leader;
    struct term term;
    struct log_index commit;
    struct bytes problem;
    struct bytes more; /* SITE: report_site(); ACCEPTOR: report_acceptor() */
};

struct report_site {
    uint64_t to_forget, to_forget_ms; /* as in struct shard_site_info */
    struct server_id waits_for;
    uint64_t conflicts, conflicts_lately;
    struct cursor sends; /* report_next_send() */
};
#define REPORT_UNKNOWN UINT64_MAX
struct report_send {
    struct server_id to;
    uint64_t writes; /* that it lacks; REPORT_UNKNOWN: it has not told since a start */
    uint64_t behind_ms, sent_bytes;
};

struct report_acceptor { /* as in struct paxos_info; `waits`: of all requests here */
    uint64_t owned, taken, ballot_conflicts, ballot_conflicts_recent, writes, trips,
        reads, again, waits;
    struct cursor reaches; /* report_next_reached() */
};

/* Encodes the head; then report_put_row() n_rows times, in order of groups. */
void report_encode(struct buf *out, const struct report *r);
void report_put_row(struct buf *out, enum report_kind kind, const struct report_row *row);
/* Decodes and walks all rows once, so that report_next_row() cannot meet bad bytes. */
MUST_USE bool report_decode(struct bytes in, struct report *out);
void report_next_row(struct report *r, struct report_row *out);

/* The site of a row: its head, then each other site. */
void report_put_site(struct buf *out, const struct report_site *site);
void report_put_send(struct buf *out, const struct report_send *send);
MUST_USE bool report_site(struct bytes in, struct report_site *out);
bool report_next_send(struct report_site *site,
                      struct report_send *out); /* false: the end */

/* The acceptor of a row: its head, then each other that it can reach as u32. */
void report_put_acceptor(struct buf *out, const struct report_acceptor *a);
MUST_USE bool report_acceptor(struct bytes in, struct report_acceptor *out);
bool report_next_reached(struct report_acceptor *a,
                         struct server_id *out); /* false: the end */
