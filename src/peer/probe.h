/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out what runs at each address of a --join list. controller/bootstrap.c decides
 * what to do with the results.
 *
 * A probe is a short connection to one address. A round is one probe of every address,
 * including this server's own. The prober presents itself as a server without a cluster.
 *
 *    prober                         probed server
 *    HELLO, PROOF             ◄──►  HELLO, PROOF    a member's HELLO has its cluster id,
 *                                                   which ends the probe
 *    PROBE (list, init)       ──►
 *                             ◄──   PROBE (list, objection)
 *
 * Members receive only the handshake, so they may run any version. */
#pragma once

#include "peer/peer.h"

enum { PROBE_TEXT_MAX = 400 };

enum probe_result {
    PROBE_NO_REPLY = 0, /* `text` has the reason. */
    PROBE_MEMBER,       /* The server belongs to the cluster `cluster`. */
    /* The server belongs to no cluster, knows of none, and has the same --join list.
     * `text` has the problems that the server found in its own last round, if any. */
    PROBE_NO_CLUSTER,
    /* The server belongs to no cluster, but objects to a new one. `text` says why. */
    PROBE_OBJECTS,
};

struct probe {
    struct bytes address;
    bool is_open; /* The probe is in progress, and the fields below are not valid yet. */
    enum probe_result result;
    struct cluster_id cluster;
    struct incarnation incarnation;
    char name[META_NAME_MAX + 1];
    char text[PROBE_TEXT_MAX];
};

struct probes {
    /* The addresses, sorted, so that their order in --join does not matter. */
    struct probe at[SERVER_JOIN_MAX];
    uint32_t n, n_open;
    uint64_t list_hash;
    /* The probes of this round forward a request to create the cluster (init) to the first
     * address. */
    bool sends_init;
    /* Another server has forwarded a request to create the cluster (init) to this server. */
    bool received_init;
    /* The problems that the last round found, which this server reports when probed. */
    char problem[PROBE_TEXT_MAX];
    /* The member through which to join the cluster, or empty if none is known. */
    struct bytes member_address;
    /* When and from which address a cluster last connected to this server and addressed it as a
     * member. */
    struct instant claimed_at;
    char claimed_by[META_ADDRESS_MAX + 1];
};

/* Returns the state of the probes, or NULL unless --join has several addresses. */
struct probes *probes_get(const struct server *s);
/* Starts to probe every address of the --join list. That round has ended when `n_open` is 0. */
void probes_start_round(struct server *s, bool sends_init);
/* Copies a text from another server to `out`, truncated to fit and with a question mark
 * for each byte that is not printable. */
void probe_copy_text(char *out, size_t out_bytes, struct bytes text);
