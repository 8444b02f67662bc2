/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the credentials of clients. See password.h. */
#include "context/password.h"

const struct user_entry *password_check(const struct server *s, struct bytes name,
                                        struct bytes password, bool is_trusted,
                                        uint8_t hash[ACL_HASH_BYTES])
{
    const struct user_entry *entry = users_find_entry(s, name);
    const struct acl_user *user = entry != NULL ? entry->user : users_default(s);

    acl_password_hash(password, hash);
    const bool matches = user->nopass ? is_trusted : acl_user_has_password(user, hash);
    return matches && user->enabled ? entry : NULL;
}

const char *password_failure_text(const struct server *s, struct bytes name)
{
    const struct acl_user *user = users_find(s, name);

    return user != NULL && user->enabled && user->nopass
               ? "a nopass user can log in only over loopback, or with --insecure"
               : "wrong user or password";
}

struct bytes password_loggable_name(const struct server *s, struct bytes name)
{
    return users_find(s, name) != NULL ? name : BYTES_OF(REDACTED);
}

bool address_is_loopback(const char *address)
{
    const struct bytes text = bytes_of_str(address);

    return bytes_start_with(text, "127.") || bytes_start_with(text, "[::1]") ||
           bytes_start_with(text, "[::ffff:127.");
}
