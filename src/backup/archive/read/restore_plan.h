/* SPDX-License-Identifier: Apache-2.0 */
/* Rebuilds the catalog of a generation of format 2 as of one point in time. Only the segments that
 * have catalog entries are read. */
#pragma once

#include "backup/archive/read/stored_generation.h"

struct catalog_item {
    struct buf key, value;
    /* For a keyspace: see struct segment_record. Is 0 if the backup does not follow it. */
    int64_t created_ms;
};

/* An ADOPT before the restored time. */
struct planned_adoption {
    char keyspace[MANIFEST_NAME_MAX + 1];
    int64_t time_ms;
    bool moves_keys; /* The new keyspace has no snapshot with the adopted keys. */
};

struct restore_plan {
    struct archive *archive;
    const struct stored_generation *generation;
    int64_t time_ms;
    const struct arg_list *wanted; /* Empty means all keyspaces. */
    struct buf items;              /* An array of struct catalog_item, sorted by key. */
    struct buf adoptions;          /* An array of struct planned_adoption, oldest first. */
    uint32_t omissions;            /* The flags CATALOG_OMITS_*. */
    bool is_corrupt;               /* Loading has failed at a corrupt or missing segment. */
};

/* Reads the catalog. Prints an error and returns false on failure. Call restore_plan_free() in
 * either case. */
MUST_USE bool restore_plan_load(struct restore_plan *p, struct archive *a,
                                const struct stored_generation *g, int64_t time_ms,
                                const struct arg_list *wanted);
void restore_plan_free(struct restore_plan *p);

/* Returns the next keyspace to restore and sets *name, or returns NULL. Start with *at 0. */
const struct catalog_item *restore_plan_next_keyspace(const struct restore_plan *p, size_t *at,
                                                      struct bytes *name);
/* Adds the keyspaces, in that order, and the functions and users to an empty manifest. */
void restore_plan_fill_manifest(const struct restore_plan *p, struct manifest *m);
/* Prints what the cluster had at the restored time, and the restore leaves out. */
void restore_plan_print_omissions(const struct restore_plan *p, bool without_users);
