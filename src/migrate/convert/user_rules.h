/* SPDX-License-Identifier: Apache-2.0 */
/* Translates the ACL rules of one Redis user, without I/O. `sennit config convert` and `sennit
 * import --users` share this code. */
#pragma once

#include "acl/user.h"

struct redis_user {
    struct bytes name;
    const struct bytes *rules;
    uint32_t n_rules;
    bool all_channels; /* The user and each selector start with the rule `allchannels`. */
};

/* Builds the user with the server's own parser. Drops the rules for commands and categories that
 * sennit does not have, and counts them in *n_dropped. If another rule cannot be translated,
 * returns NULL and appends the reason, which contains no password, to `why`. */
struct acl_user *user_rules_translate(struct mem *mem, const struct redis_user *source,
                                      uint32_t *n_dropped, struct buf *why);
/* Returns whether sennit's parser accepts the rule. */
bool user_rule_is_valid(struct mem *mem, struct bytes rule);
/* Returns further rules, each after a space, that deny the sennit commands with which a user could
 * bypass `rule`, such as KEYSPACE FLUSH for -flushall. */
const char *user_rule_extra_denials(struct bytes rule);
/* Appends rules, each after a space, that deny those administrative commands that only sennit has
 * and that the user may run. */
void user_rules_deny_administration(const struct acl_user *user, struct buf *out);
/* Appends the user's rules, each after a space. No rule contains a space, so a selector spans
 * several rules. `denials` ends the root selector and every other selector. */
void user_rules_write(const struct acl_user *user, struct bytes denials, struct buf *out);
