/* SPDX-License-Identifier: Apache-2.0 */
/* Compares a backup's users with those of the cluster. See restore_warnings.h. */
#include "backup/restore/restore_warnings.h"

#include <string.h>

#include "backup/metadata.h"
#include "libclient/report.h"
#include "meta/users.h"

/* Returns the encoded user `name` of an ACL DUMP payload, or empty bytes. */
static struct bytes find_user(const struct buf *dump, const char *name)
{
    struct meta_user user;

    return meta_users_find(buf_bytes(dump), bytes_of_str(name), &user) ? user.encoded
                                                                       : BYTES_OF("");
}

/* Returns whether the cluster lets clients in as `default` without a password. */
static bool is_default_user_passwordless(struct cluster_link *l)
{
    const struct resp_value *user =
        l->is_open ? link_call_checked(l, COMMAND_WORDS("ACL", "GETUSER", "default")) : NULL;
    const struct resp_value *flags = user != NULL && user->kind == VALUE_ARRAY
                                         ? value_map_get(user, "flags")
                                         : NULL;

    if (flags == NULL) return l->target.credentials->password.len == 0;
    FOR_ELEMENTS (element, flags)
        if (bytes_equal_str(value_text(element), "nopass")) return true;
    return false;
}

/* Warns if the backup's user `name` differs from the existing one. The caller knows that
 * the restore replaces that user. */
static bool warn_if_user_changes(const struct buf *users, const struct buf *existing,
                                 const char *name)
{
    const struct bytes encoded = find_user(users, name);

    if (encoded.len == 0 || bytes_equal(encoded, find_user(existing, name))) return false;
    struct acl_user *user = acl_user_decode(users->mem, bytes_of_str(name), encoded);
    if (user == NULL) return false;
    /* A restore never makes an existing user `default` passwordless, so that case needs no
     * warning. */
    const bool is_unchanged = user->enabled && user->nopass && strcmp(name, "default") == 0 &&
                              find_user(existing, name).len > 0;
    if (!is_unchanged)
        print_problem("warning: the restore %s the user '%s' as in the backup, which can lock out "
                      "its clients; --no-users restores only the data",
                      user->enabled ? "sets the passwords and permissions of" : "disables", name);
    acl_user_free(user);
    return !is_unchanged;
}

bool restore_warn_about_users(struct cluster_link *l, const struct buf *users, bool overwrite)
{
    const char *own_user = l->target.credentials->user;
    struct buf existing = buf_new(users->mem);
    bool has_warned = false, is_denied;

    /* Without the existing users, each user of the backup counts as different. */
    if (!metadata_dump_users(l, &existing, &is_denied)) existing.len = 0;
    /* A user `default` that nobody has configured does not count as an existing user. */
    if (overwrite || (find_user(&existing, "default").len == 0 && is_default_user_passwordless(l)))
        has_warned = warn_if_user_changes(users, &existing, "default");
    if (overwrite && own_user != NULL && strcmp(own_user, "default") != 0)
        has_warned |= warn_if_user_changes(users, &existing, own_user);
    buf_free(&existing);
    return has_warned;
}
