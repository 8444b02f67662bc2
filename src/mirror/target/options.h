/* SPDX-License-Identifier: Apache-2.0 */
/* Decides which keyspace options the target gets. A *policy* is a keyspace's options in the text
 * form of a manifest (libclient/manifest.h). This module does no I/O. */
#pragma once

#include "base/buf.h"

/* Returns whether the policy is MODE raft or primary. */
bool options_have_leader(const char *policy);
/* Returns whether the keyspace is selected by a key prefix. */
bool options_have_prefix(struct bytes name, const char *policy);
/* Returns the value of DATABASE, or 0. */
uint8_t options_database(const char *policy);
/* Returns the value of SHARDS. */
uint32_t options_shards(const char *policy);
uint32_t options_replicas(const char *policy);
/* Returns whether keyspaces with these policies can apply each other's effects. */
bool options_are_compatible(const char *a, const char *b);
/* Returns whether a keyspace with the policy `inner` stays in the regions that `outer` allows. */
bool options_stay_in_regions(const char *inner, const char *outer);
/* Returns whether the policies differ in an option that a mirror copies. */
bool options_differ(const char *a, const char *b);
/* Returns the name of an option whose different values give clients different results, or NULL. */
const char *options_find_visible_difference(const char *a, const char *b);

/* Appends the options of a KEYSPACE CREATE for a copy of `policy`, as one blob per argument.
 * The values in `own`, from options_put_own(), take precedence. */
void options_put_create_args(struct buf *args, const char *policy, const char *own);
/* Appends the options of a KEYSPACE ALTER that repeats the source's change from `old` to `new`,
 * except for DATABASE and SHARDS. An option for which the target has another value than `old` is
 * left out, because the operator has chosen that value. */
void options_put_alter_args(struct buf *args, const char *old, const char *new, const char *target);
/* Appends the options of a target keyspace that its operator has chosen, and that a change of mode
 * keeps. `source` has the source's options that the target has followed, or is empty. SHARDS is
 * left out if `follows_shards` is true. */
void options_put_own(struct buf *out, const char *source, const char *target, bool follows_shards);
/* Reduces such options, which end with a zero byte, after a new mode has refused them: first to
 * REGIONS alone, and then to three replicas in the home region. Returns false if nothing changed. */
bool options_reduce_own(struct buf *own);
