/* SPDX-License-Identifier: Apache-2.0 */
/* steward - the replicas that should be here and those that should not, and the keyspaces that come, go
 * and get other leaders.
 *
 *   reconcile.c  the meta shard's view, and what it asks of this server
 *   join_request.c      servers that ask to join
 *   keyspace.c   KEYSPACE CREATE, ALTER, DROP, as the client sees them
 *   keyspace_close.c    shards that close themselves for a keyspace that comes or goes
 *   functions.c  FUNCTION LOAD and its like, as the client sees them
 *   sites.c      multi-master shards: a list in place of a membership
 *   retire.c     replicas that are not to be here any more; rollback.c what only they know
 *   failover.c   FAILOVER; force.c without the old leaders' consent
 *
 * The view is made anew from the meta shard's state, entry after entry; each turn compares it with
 * what is here, and asks by orders to the meta shard's leader for what must change there.
 *
 *     keyspace_change(s, asker, command, args, n_args);      answered when it has come about
 *     failover_begin(s, asker, args, n_args);                likewise
 *     reconcile_on_iteration(s);                                     in each turn
 *
 * S1  a replica leaves only once a membership without it is committed, or its keyspace is dropped; a
 *     site, once the shard's record has it nowhere
 * S2  entries that only a leaving replica has, and a client may have been told of, are in
 *     rollback/ before it goes
 * S3  a group is founded once: a tombstone stays where its replica was
 */
#pragma once

#include "route/route.h"

struct force_reports;
struct closing;
struct settling;

struct controller_group { /* of a group */
    enum {
        RETIRE_NOT = 0,
        RETIRE_WAIT,
        RETIRE_KEEP,
        RETIRE_BURY,
        RETIRE_DROP,
        RETIRE_KEPT /* of a server that was removed: the rest goes with its data directory */
    } retiring;     /* retire.c; slot->withheld, unless it is RETIRE_NOT */
    struct kv_job *retire_job;
    struct log_index keep_from, keep_upto; /* to be kept aside, read back from the log */
    uint32_t n_keeping;        /* files of rollback/ that are not there yet: rollback.c */
    struct log_index released; /* the log may be cut up to here, once they are; 0: told */
    uint64_t
        opened_version; /* keyspace_close.c: names of keyspaces that this view lacks are */
    struct term opened_term;       /* open again, by the leadership of this term */
    uint64_t sweep, swept_version; /* sites.c: of the record for which it began */
    struct force_reports
        *fenced; /* at the meta leader, while an epoch waits for its leader */
};

enum { KEYSPACES_REFUSED_KEPT = 16 };
struct keyspace_refused {
    uint32_t keyspace; /* id */
    uint64_t keys;     /* that it would have hidden */
};

struct controller {
    bool meta_rebuild;     /* the meta shard's state was replaced whole */
    uint64_t meta_seen;    /* version of the view that placement was compared with */
    uint32_t feature_seen; /* the level that peers were compared with */
    struct instant plan_at, retire_at;
    struct instant plans_since;  /* leads the meta shard; 0: it does not */
    struct buf absences;         /* the last report of another meta leader: absence.c */
    struct instant absences_at;  /* when that report arrived */
    struct instant absences_due; /* when this server sends its next report */
    struct meta_planner planner;
    struct instant lead_at; /* a lead may be given back again */
    bool telling;           /* the meta leader is being told something: reconcile.c */
    uint64_t retire_seen;   /* version in which no replica here was out of place */
    struct keyspace_refused refused[KEYSPACES_REFUSED_KEPT]; /* the last ones */
    uint32_t n_refused;
    struct closing *closings;
    struct settling *settlings;
    uint64_t closings_seen; /* version of the view that they were compared with */
    struct instant closings_at;
};

/* ---- reconcile.c ---- */
void reconcile_refuse_newer(struct server *s); /* its end: what there is it can't read */
void reconcile_rebuild(struct server *s);      /* the view, from the store */
void reconcile_on_iteration(struct server *s);
void reconcile_follow(struct server *s); /* what a new view asks for, if it is new */
void reconcile_members(struct server *s, struct group_state *gs); /* towards its target */
/* The newest entry of the meta shard that the view shows. */
struct log_index reconcile_known(const struct server *s);
/* A change of the meta shard asked for by args, at its leader: a client's KEYSPACE or SERVER, or
 * what server `from` orders (wire/meta_command.def). */
void reconcile_evaluate(struct server *s, struct server_id from, const struct bytes *args,
                        uint32_t n_args, struct meta_change *change, struct reply *reply);
struct shard_config reconcile_shard_config(struct server *s, struct group_id group);
bool reconcile_alive(const struct server *s, struct server_id id); /* heard lately */
struct meta_judge reconcile_judge(struct server *s);               /* for meta/ */
void reconcile_effect(void *ctx, const struct effect *e);
void reconcile_reset(void *ctx);
void reconcile_begin(struct server *s); /* the log is open */
/* One order to the meta leader, from this server itself; false: one is under way. */
bool reconcile_tell(struct server *s, const struct meta_command *order);
const struct policy *reconcile_policy(const struct server *s,
                                      const struct meta_shard *shard);

/* ---- absence.c ---- */
/* Returns for how long no meta leader has received anything from a server.  Only the meta leader knows. */
uint64_t absence_ns(const struct server *s, struct server_id id);
/* Sends the absences to the other servers, if a report is due.  The meta leader calls it regularly. */
void absence_report(struct server *s);
/* Stores a received report.  Returns false if the report is malformed. */
bool absence_message(struct server *s, const struct heard *heard);

/* ---- join_request.c ---- */
void admit_join(struct server *s, struct conn_id way, struct incarnation incarnation,
                const struct join *j);

/* ---- keyspace.c ---- */
void keyspace_change(struct server *s, struct client_ctx *c,
                     const struct command *command, const struct bytes *args,
                     uint32_t n_args);
void keyspace_swap(struct server *s, struct client_ctx *c, const uint8_t databases[2]);
void keyspaces_note(struct server *s, const struct effect *e); /* it is in the view now */

/* ---- keyspace_close.c ---- */
bool closings_on_iteration(struct server *s); /* true: there is more to do at once */
/* At the meta leader: what server `from` reports of a shard (META_COMMAND_CLOSED) is taken down; and the next
 * keyspace that is settled, if one can be. */
void closings_report(struct server *s, struct server_id from,
                     const struct meta_command *o);
bool closings_settle(struct server *s, struct meta_change *change);
void closings_free(struct server *s);

/* ---- functions.c ---- */
void functions_change(struct server *s, struct client_ctx *c, const struct bytes *args,
                      uint32_t n_args);
void functions_follow(struct server *s); /* lets FCALL go on once the view is regained */

/* ---- sites.c ---- */
/* The shard's record is another one, or the replica is. */
void sites_follow(struct server *s, struct group_state *gs,
                  const struct meta_shard *record);
/* The replica was stepped: it may serve now. */
void sites_look(struct server *s, struct group_state *gs,
                const struct meta_shard *record);
/* ... and other sites sent what it does not take. */
void sites_refused(struct server *s, const struct group_state *gs,
                   const struct shard_out *out);
/* As this site sees it, the shard is what its record says. */
bool sites_have_settled(struct server *s, struct group_state *gs,
                        const struct meta_shard *record);

/* ---- retire.c ---- */
void retire_begin(struct server *s, struct group_state *gs);
/* Of a server that was removed, each turn: once rollback/ has what only it knows of, it ends. */
void retire_all(struct server *s);
void retire_step(struct server *s, struct group_state *gs);
void retire_loaded(struct server *s, struct group_state *gs,
                   const struct wal_read_done *done);
bool retire_job_done(struct server *s, struct group_state *gs, struct kv_job *job,
                     int error);
heard_fn retire_message; /* false: malformed */
void retire_on_iteration(struct server *s);
/* A replica that is made anew where one was: it takes over what that promised.  False: none was. */
bool retire_return(const struct server *s, struct group_state *gs);
void retire_free(struct server *s, struct group_state *gs);

/* ---- rollback.c ---- */
/* Entries that have gone from a shard's log, and that a client may have been told of: to a file
 * of rollback/, as lines of JSON.  Until it is there slot->n_keeping counts it. */
void rollback_keep(struct server *s, struct group_state *gs,
                   const struct raft_entry *entries, uint32_t n);
/* The commands behind `from` in this log.  Those that are not in memory are left to
 * retire.c. */
void rollback_keep_behind(struct server *s, struct group_state *gs,
                          struct log_index from);

/* ---- failover.c ---- */
/* FAILOVER of a client, which is held until it is answered. */
void failover_begin(struct server *s, struct client_ctx *c, const struct bytes *args,
                    uint32_t n_args);
/* A server by its name or its number; NULL: none. */
const struct meta_server *failover_server(const struct server *s, struct bytes text);

/* ---- force.c ---- */
/* FAILOVER of a keyspace without its leaders' consent; `to` 0: the replica that has
 * most. */
void force_begin(struct server *s, struct client_ctx *c,
                 const struct meta_keyspace *keyspace, struct server_id to);
/* FAILOVER manual: the one voter moves. */
void force_move(struct server *s, struct client_ctx *c,
                const struct meta_keyspace *keyspace, struct server_id to);
/* At the meta leader: META_COMMAND_FORCE and META_COMMAND_MOVE, answered; and a row of META_COMMAND_FENCED. */
void force_evaluate(struct server *s, const struct meta_command *o,
                    struct meta_change *change, struct reply *reply);
void force_report(struct server *s, struct server_id from,
                  const struct meta_command_row *row);
bool force_plan(struct server *s,
                struct meta_change *change); /* the meta leader's next step */
void force_on_iteration(struct server *s);   /* now and then: fences, reports, decrees */
void force_group_free(struct server *s, struct group_state *gs);

/* ---- life ---- */
void controller_begin(struct server *s);
void controller_group_free(struct server *s, struct group_state *gs);
void controller_free(struct server *s);
