/* SPDX-License-Identifier: Apache-2.0 */
/* Saves a certificate and its key. See save.h. */
#include "cli/cert/save.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

struct output {
    char path[PATH_MAX];
    char temporary[PATH_MAX + 8]; /* Empty while no temporary file exists. */
    bool is_key;
};

static bool fail(const char *path, struct config_error *why)
{
    return config_error_set(why, "cannot write %.800s: %s", path, strerror(errno));
}

static bool may_write(const struct output *o, bool overwrite, struct config_error *why)
{
    struct stat st;

    if (lstat(o->path, &st) != 0) return errno == ENOENT || fail(o->path, why);
    if (S_ISDIR(st.st_mode)) return config_error_set(why, "%.800s is a directory", o->path);
    return overwrite ||
           config_error_set(why, "%.800s already exists; add --overwrite to replace it", o->path);
}

static bool set_access(const struct output *o, int fd)
{
    mode_t mode = o->is_key ? 0600 : 0644;
    struct stat old;

    if (stat(o->path, &old) == 0 && fchown(fd, old.st_uid, old.st_gid) == 0)
        mode |= old.st_mode & S_IRGRP;
    return fchmod(fd, mode) == 0;
}

static bool write_temporary(struct output *o, const struct tls_identity *identity,
                            struct config_error *why)
{
    snprintf(o->temporary, sizeof o->temporary, "%s.XXXXXX", o->path);
    const int fd = mkostemp(o->temporary, O_CLOEXEC);
    FILE *file = fd >= 0 ? fdopen(fd, "w") : NULL;

    if (fd < 0) o->temporary[0] = 0;
    if (file == NULL) return fail(o->path, why);
    const int written = o->is_key
                            ? PEM_write_PrivateKey(file, identity->key, NULL, NULL, 0, NULL, NULL)
                            : PEM_write_X509(file, identity->certificate);
    const bool ok = (written == 1 && fflush(file) == 0 && set_access(o, fd) && fsync(fd) == 0) ||
                    fail(o->path, why);
    fclose(file);
    return ok;
}

static bool commit(struct output *o, struct config_error *why)
{
    if (rename(o->temporary, o->path) != 0) return fail(o->path, why);
    o->temporary[0] = 0;
    return true;
}

bool cert_save(const char *dir, const char *name, const struct tls_identity *identity,
               bool overwrite, struct config_error *why)
{
    struct output key = {.is_key = true}, cert = {.is_key = false};
    const int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (dir_fd < 0) return fail(dir, why);
    /* The lock keeps two commands from mixing their pairs. NFS may refuse the lock. */
    (void)flock(dir_fd, LOCK_EX);
    snprintf(key.path, sizeof key.path, "%s/%s.key", dir, name);
    snprintf(cert.path, sizeof cert.path, "%s/%s.crt", dir, name);
    const bool ok = may_write(&cert, overwrite, why) && may_write(&key, overwrite, why) &&
                    write_temporary(&key, identity, why) && write_temporary(&cert, identity, why) &&
                    commit(&key, why) && commit(&cert, why) &&
                    (fsync(dir_fd) == 0 || fail(dir, why));
    if (key.temporary[0] != 0) unlink(key.temporary);
    if (cert.temporary[0] != 0) unlink(cert.temporary);
    close(dir_fd);
    return ok;
}
