/* SPDX-License-Identifier: Apache-2.0 */
/* Refuses KEYSPACE ALTER ... MIRROR no while a shard of the mirror is receiving a snapshot,
 * because that shard lacks keys (M9 in shard/mirror/mirror_apply.h).
 *
 * The client's server asks each shard's leader for its MIRROR STATUS. From feature level 5, it then
 * sends MIRROR FENCE, after which no mirror process can begin another change (M10 in
 * shard/mirror/mirror_record.h). Finally it sends the command to the meta leader. Below level 5, a
 * new snapshot that begins between the check and the promotion is not noticed. */
#pragma once

#include "route/request/task.h"

struct promotion_check {
    /* The KEYSPACE ALTER that waits for the check, or NULL if no check is running. */
    struct request *command;
    uint32_t keyspace;
    uint32_t n_queried;
    bool must_fence, has_sent_fence;
};

/* Starts a check and returns true if the KEYSPACE ALTER in `args` promotes a mirror. */
bool promotion_check_begin(struct server *s, struct promotion_check *c, uint8_t resp,
                           const struct bytes *args, uint32_t n_args);
/* Asks the next shard or, after the last shard, submits the command as a request of the task `t`.
 * Returns true if the function has refused the command instead. */
bool promotion_check_step(struct server *s, struct promotion_check *c, struct task *t);
/* Frees a command that has not been submitted. */
void promotion_check_free(struct server *s, struct promotion_check *c);
