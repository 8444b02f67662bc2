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

struct pem_output {
    char path[PATH_MAX];
    char temp_path[PATH_MAX + 8]; /* Empty while no temporary file exists. */
    bool is_key;
};

static bool set_write_error(const char *path, struct config_error *why)
{
    return config_error_set(why, "cannot write %.800s: %s", path, strerror(errno));
}

static bool check_output_path(const struct pem_output *o, bool overwrite, struct config_error *why)
{
    struct stat st;

    if (lstat(o->path, &st) != 0) return errno == ENOENT || set_write_error(o->path, why);
    if (S_ISDIR(st.st_mode)) return config_error_set(why, "%.800s is a directory", o->path);
    return overwrite ||
           config_error_set(why, "%.800s already exists; add --overwrite to replace it", o->path);
}

static bool set_owner_and_mode(const struct pem_output *o, int fd)
{
    mode_t mode = o->is_key ? 0600 : 0644;
    struct stat old;

    if (stat(o->path, &old) == 0 && fchown(fd, old.st_uid, old.st_gid) == 0)
        mode |= old.st_mode & S_IRGRP;
    return fchmod(fd, mode) == 0;
}

static bool write_temp_file(struct pem_output *o, const struct tls_identity *identity,
                            struct config_error *why)
{
    snprintf(o->temp_path, sizeof o->temp_path, "%s.XXXXXX", o->path);
    const int fd = mkostemp(o->temp_path, O_CLOEXEC);
    FILE *file = fd >= 0 ? fdopen(fd, "w") : NULL;

    if (fd < 0) o->temp_path[0] = 0;
    if (file == NULL) return set_write_error(o->path, why);
    const int written = o->is_key
                            ? PEM_write_PrivateKey(file, identity->key, NULL, NULL, 0, NULL, NULL)
                            : PEM_write_X509(file, identity->certificate);
    const bool ok = (written == 1 && fflush(file) == 0 && set_owner_and_mode(o, fd) &&
                     fsync(fd) == 0) ||
                    set_write_error(o->path, why);
    fclose(file);
    return ok;
}

static bool rename_into_place(struct pem_output *o, struct config_error *why)
{
    if (rename(o->temp_path, o->path) != 0) return set_write_error(o->path, why);
    o->temp_path[0] = 0;
    return true;
}

bool cert_save(const char *dir, const char *name, const struct tls_identity *identity,
               bool overwrite, struct config_error *why)
{
    struct pem_output key = {.is_key = true}, cert = {.is_key = false};
    const int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (dir_fd < 0) return set_write_error(dir, why);
    /* The lock keeps concurrent commands from leaving a key and a certificate that do not match. A
     * failure is ignored, because NFS may refuse the lock. */
    (void)flock(dir_fd, LOCK_EX);
    snprintf(key.path, sizeof key.path, "%s/%s.key", dir, name);
    snprintf(cert.path, sizeof cert.path, "%s/%s.crt", dir, name);
    const bool ok = check_output_path(&cert, overwrite, why) &&
                    check_output_path(&key, overwrite, why) &&
                    write_temp_file(&key, identity, why) && write_temp_file(&cert, identity, why) &&
                    rename_into_place(&key, why) && rename_into_place(&cert, why) &&
                    (fsync(dir_fd) == 0 || set_write_error(dir, why));
    if (key.temp_path[0] != 0) unlink(key.temp_path);
    if (cert.temp_path[0] != 0) unlink(cert.temp_path);
    close(dir_fd);
    return ok;
}
