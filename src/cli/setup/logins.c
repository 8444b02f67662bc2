/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the users of a new cluster. Servers get only the hashes of the passwords. */
#include "cli/setup/files.h"
#include "host/config/config_parse.h"
#include "host/config/text_file.h"
#include "meta/users.h"

static const struct {
    const char *name, *purpose, *rules;
} users[] = {
    {"admin", "An administrator.", "~* &* +@all"},
    {"app", "An application: all keys, but no administration and no FLUSHALL or KEYS.",
     "~* &* +@all -@dangerous +info +role +sentinel -script|flush -function"},
    {"monitor", "The dashboard, `sennit status` and Redis exporters: key names, but no GET.",
     "%R~* +@connection -@dangerous +info +config|get +cluster|info +cluster|nodes +server|list "
     "+shard|list +keyspace|list +keyspace|info +keyspace|health +backup|list +latency|latest "
     "+latency|histogram +slowlog|get +slowlog|len"},
};
enum { N_USERS = sizeof users / sizeof *users };

bool setup_create_users(struct setup *s)
{
    struct buf acl = buf_new(s->mem);
    char password[SECRET_DIGITS + 1];

    buf_putf(&acl, "# Once the cluster exists, this file is ignored. Use ACL SETUSER then.\n"
                   "user default off\n");
    for (size_t i = 0; i < N_USERS; i++) {
        const char *name = users[i].name;
        if (!setup_make_folder(s, name) || !setup_copy_authority(s, name, "ca.crt") ||
            !setup_write_random_secret(s, name, "password", password))
            return false;
        buf_putf(&acl, "\n# %s\nuser %s on ", users[i].purpose, name);
        meta_users_put_hash_rule(&acl, '#', bytes_of_str(password));
        buf_putf(&acl, " %s\n", users[i].rules);
    }
    return setup_write_file(s, "shared", "users.acl", buf_bytes(&acl), MODE_PRIVATE);
}

/* Appends the profile `old` with the current servers in its line `server`. */
static void put_updated_profile(const struct setup *s, struct bytes old, struct buf *out)
{
    struct config_line parsed;

    for (struct bytes line; text_next_line(&old, &line); buf_put_u8(out, '\n')) {
        if (config_split_line(line, &parsed) && bytes_equal_str(text_trim(parsed.name), "server")) {
            buf_putf(out, "server = ");
            setup_put_endpoints(s, s->n_hosts, SETUP_CLIENT_PORT, out);
        } else {
            buf_put(out, line.at, line.len);
        }
    }
}

/* Appends the lines with which `sennit restore` finds the backup. Copies the secrets that they
 * name, so that the administrator's folder works on its own. */
static bool add_backup_lines(struct setup *s, struct buf *profile)
{
    if (s->backup_to == NULL) return true;
    buf_putf(profile, "backup-to = %s\nbackup-key-file = backup.key\n", s->backup_to);
    if (s->s3_credentials_file != NULL)
        buf_putf(profile, "backup-credentials-file = " SETUP_S3_CREDENTIALS "\n");
    return setup_copy_file(s, "shared", "admin", "backup.key") &&
           (s->s3_credentials_file == NULL ||
            setup_copy_file(s, "shared", "admin", SETUP_S3_CREDENTIALS));
}

static bool put_first_profile(struct setup *s, const char *user, struct buf *out)
{
    buf_putf(out, "# For --profile, SENNIT_PROFILE or ~/.config/sennit/profile. Paths are relative "
                  "to this file.\nserver =\n");
    if (s->standby_of == NULL)
        buf_putf(out, "user = %s\npassword-file = password\ncacert = ca.crt\n", user);
    else if (!setup_inherit_profile(s, user, out))
        return false;
    return strcmp(user, "admin") != 0 || add_backup_lines(s, out);
}

static bool write_profile(struct setup *s, const char *user)
{
    struct buf first = buf_new(s->mem), new = buf_new(s->mem);
    struct bytes old = {0};

    if (!(s->is_first_run ? put_first_profile(s, user, &first)
                          : setup_read_file(s, user, "profile", &old)))
        return false;
    put_updated_profile(s, s->is_first_run ? buf_bytes(&first) : old, &new);
    return setup_write_file(s, user, "profile", buf_bytes(&new), MODE_PRIVATE);
}

bool setup_write_profiles(struct setup *s)
{
    for (size_t i = 0; i < N_USERS; i++) {
        /* The operator may have moved a user's folder to another machine. */
        if (!s->is_first_run && !setup_file_exists(users[i].name, "profile")) continue;
        if (s->standby_of != NULL && !setup_source_has_file(s, users[i].name, "profile")) continue;
        if (!write_profile(s, users[i].name)) return false;
    }
    return true;
}
