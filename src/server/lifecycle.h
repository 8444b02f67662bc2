/* SPDX-License-Identifier: Apache-2.0 */
/* life - how a server starts, and what only its turn knows.
 *
 *   start.c    identity, founding, joining, recovery of the log
 *   lost_disk.c  a founder that is a member of an older cluster
 *   recover.c  a cluster of one out of a survivor
 *   server.c   events in, actions out, the turn
 */
#pragma once

#include "client/client.h"

struct lifecycle {
    bool wal_alive;        /* the disk has done something since the last turn */
    uint32_t renew_at;     /* the one whose reader is renewed next */
    uint32_t trim_at;      /* the one that lets go of what it keeps next */
    uint32_t trim_in_vain; /* so many, one after the other, have nothing to let go */
    struct instant wal_wake;
    struct instant next_sweep; /* of client time-outs and gates */
    struct wall swept_wall;    /* when the last one was */
    struct instant expired_at; /* when keys were last removed between sweeps */
    struct instant stop_at;
    bool stop_noted;
    /* Rate limit of role_log.c: the time at which a full burst of lines is allowed again. */
    struct instant role_lines_refilled;
    uint64_t join_why; /* a hash of what it waits for, once that is told */
    struct identity_job *identity_job; /* start.c */
    uint32_t old_files;      /* of the log, that are being removed: lost_disk.c */
    struct recover *recover; /* recover.c; NULL: a start like any other */
};

/* ---- server.c ---- */
void server_take_wal(struct server *s, const struct wal_out *out);

/* ---- start.c ---- */
void start_begin(struct server *s);
void start_wal_out(struct server *s, const struct wal_out *out); /* while opening */
void start_join_on_iteration(struct server *s);
void start_joined(struct server *s, const struct joined *j);
void start_free(struct server *s);
void identity_save(struct server *s); /* a job; then start_job_done() */
/* From feature level 3 on there are shards that older versions can't open. */
void start_follow_level(struct server *s);
bool start_owns_job(const struct server *s, const struct kv_job *job);
void start_job_done(struct server *s, int error);

/* ---- lost_disk.c ---- */
/* A member of another cluster means us, and will say where that is joined: no key until then. */
void claimed_suspect(struct server *s);
/* It has; `join` is empty if it names nothing.  The end, once that is on disk. */
void claimed_by(struct server *s, const char *by, struct bytes join);
void claimed_refuse(struct server *s);
bool claimed_begin(
    struct server *s); /* a start; false: it has not been told where to join */
void claimed_file_gone(struct server *s, int error);
void claimed_join(struct server *s); /* its old life has gone from the disk */

/* ---- recover.c ---- */
void recover_begin(struct server *s); /* the log is open */
void recover_saved(struct server *s); /* so is the identity */
bool recover_job_done(struct server *s, struct kv_job *job, int error);
void recover_free(struct server *s);
