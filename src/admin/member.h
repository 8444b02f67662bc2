/* SPDX-License-Identifier: Apache-2.0 */
/* What this server knows about the members of the cluster. The files in status/ update it.
 *
 * A profile holds the facts about a server that the cluster metadata lacks, such as the
 * HTTP address (struct status_profile). */
#pragma once

#include "context/context.h"
#include "wire/status_record.h"

/* What this server knows about one member of the cluster, which may be itself. */
struct status_member {
    char name[META_NAME_MAX + 1];
    enum meta_server_state state; /* 0 until the local metadata lists the member. */
    struct buf profile;           /* The encoded STATUS_RECORD_PROFILE, or empty. */

    /* The reachability that the event log shows. */
    enum { MEMBER_UNKNOWN = 0, MEMBER_UP, MEMBER_DOWN } logged_reachability;
    struct incarnation incarnation; /* The member's process when it was last up. */
    struct instant missing_since;   /* 0 while the member is up. */

    /* The connection on which the member has received this server's profile, and its
     * events up to `sent_event_id`. */
    struct conn_id sent_on_conn;
    uint64_t sent_event_id;
};

/* Returns the member with this id, which is added if necessary. */
struct status_member *status_get_member(struct server *s, struct server_id id);
/* Returns the last profile of server `id`. All fields are empty if there is none. */
struct status_profile status_server_profile(const struct server *s, struct server_id id);
/* Returns the HTTP address that server `id` last announced, or an empty text. */
struct bytes status_http_address(const struct server *s, struct server_id id);
