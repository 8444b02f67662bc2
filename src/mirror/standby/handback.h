/* SPDX-License-Identifier: Apache-2.0 */
/* Lets a promoted standby follow its source again after a switchover in the other direction.
 *
 * A mirror never replaces a promoted standby's data by itself, because that may be the only copy.
 * After a complete switchover back, the old source is known to have all that data. The switchover
 * records this *handback* as a special stamp in the standby's record of `default`. Another
 * promotion changes that stamp. */
#pragma once

#include "mirror/standby/session.h"

/* Records a handback in the source of a switchover, if that source is a promoted standby of the
 * cluster with this id. Does nothing if the user may not read the source's records. */
void handback_record(const struct cli_target *source, const char *cluster);
/* If the session's source is a promoted standby of its target, counts the users and function
 * libraries that the standby has received as mirrored. The session then deletes those that the
 * standby has deleted since. */
void handback_inherit_objects(struct session *s);
/* Returns whether the keyspace `default` has the stamp of a handback. */
bool handback_is_recorded(const struct target_keyspace *home);
/* Makes the session act as with --replace, if its target has handed back to its source and has not
 * been written since. */
enum mirror_result handback_admit(struct session *s);
