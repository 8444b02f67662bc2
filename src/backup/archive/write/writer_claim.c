/* SPDX-License-Identifier: Apache-2.0 */
/* Locks an archive and chooses a writer's epoch. See writer_claim.h. */
#include "backup/archive/write/writer_claim.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/minmax.h"
#include "host/os/memory.h"
#include "libclient/publish_file.h"
#include "libclient/report.h"

/* A writer's epoch is at least --epoch times this number, so that each restart with the same option
 * gets an epoch of its own. */
#define EPOCH_OPTION_FACTOR UINT64_C(1000000000)

static bool report_io_error(const char *what, const char *path)
{
    return print_failure("cannot %s %s: %s", what, path, strerror(errno));
}

static bool lock_directory(struct writer_claim *c, const struct archive_options *options)
{
    const char *path = options->dir;
    const bool was_created = mkdir(path, 0700) == 0;

    if (!was_created && errno != EEXIST) return report_io_error("create", path);
    c->lock_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (c->lock_fd < 0) return report_io_error("open", path);
    if (was_created && !sync_directory_at((struct path_at){c->lock_fd, ".."}))
        return report_io_error("create", path);
    if (flock(c->lock_fd, LOCK_EX | LOCK_NB) == 0 || options->epoch != 0) return true;
    if (errno != EWOULDBLOCK) return report_io_error("lock", path);
    return print_failure("another `sennit backup --follow` is writing to %s", path);
}

bool writer_claim_try_lock(const struct writer_claim *c)
{
    return c->lock_fd < 0 || flock(c->lock_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK;
}

bool writer_claim_is_of_job(const struct archive *a)
{
    return a->epoch >= EPOCH_OPTION_FACTOR;
}

/* The location comes last, because the status shows at most 255 bytes. */
void writer_claim_report_other_source(const char *location, const char *reason)
{
    print_problem("%s; use `sennit restore`, or start a new full backup: "
                  "sennit backup --accept-source %s",
                  reason, location);
}

bool writer_claim_check_cluster(const struct archive *a, uint64_t owner, uint64_t cluster)
{
    char reason[96];

    if (owner == 0 || owner == cluster) return true;
    snprintf(reason, sizeof reason, "this is a backup of cluster %016" PRIx64 ", not %016" PRIx64,
             owner, cluster);
    writer_claim_report_other_source(a->location, reason);
    return false;
}

bool writer_claim_prepare(struct writer_claim *c, struct archive *a,
                          const struct archive_options *options, uint64_t cluster)
{
    if (!object_location_is_s3(a->location) && !lock_directory(c, options)) return false;
    if (!archive_list(a)) return false;
    if (!a->is_continuous_backup && !a->is_empty)
        return print_failure(
            "%s is not empty and is not a continuous backup; choose a new directory", a->location);
    return writer_claim_check_cluster(a, a->cluster, cluster) && archive_check_key(a);
}

bool writer_claim_take(struct writer_claim *c, struct archive *a,
                       const struct archive_options *options, uint64_t cluster,
                       uint64_t highest_epoch)
{
    highest_epoch = max_u64(highest_epoch, a->epoch);
    if (options->epoch != 0 && !c->outranks_epochs &&
        highest_epoch / EPOCH_OPTION_FACTOR > options->epoch)
        return print_failure("a backup with epoch %" PRIu64 " has replaced this one in %s",
                             highest_epoch / EPOCH_OPTION_FACTOR, a->location);
    c->epoch = max_u64(highest_epoch + 1, options->epoch * EPOCH_OPTION_FACTOR);
    return archive_claim(a, c->epoch, cluster);
}

bool writer_claim_confirm(const struct writer_claim *c, struct archive *a)
{
    /* A listing can miss both claims while one replaces the other, so no claim is no proof. */
    return archive_list(a) && a->epoch == c->epoch;
}

bool writer_claim_is_current(const struct writer_claim *c, const struct archive *a)
{
    if (a->epoch <= c->epoch) return true;
    return print_failure("another `sennit backup --follow` has replaced this one in %s",
                         a->location);
}

bool writer_claim_renew(const struct writer_claim *c, struct archive *a, uint64_t cluster)
{
    if (!writer_claim_is_current(c, a) || !writer_claim_check_cluster(a, a->cluster, cluster))
        return false;
    /* The predecessor may have had the lock when this writer started. */
    (void)writer_claim_try_lock(c);
    if (a->has_marker && a->epoch == c->epoch) return true;
    print_warning("another program has deleted files in %s", a->location);
    return archive_claim(a, c->epoch, cluster);
}

int archive_check_claimed(const char *location, uint64_t epoch)
{
    struct mem mem = memory_malloc_allocator();
    struct archive a;
    const bool is_open = archive_open(&a, &mem,
                                      &(struct object_store_options){location, .key_file = NULL});
    const bool is_claimed = is_open && a.epoch / EPOCH_OPTION_FACTOR >= epoch;

    if (is_open && !is_claimed)
        print_problem(
            "%s lacks the backup that another server is writing; use shared storage or S3",
            location);
    archive_close(&a);
    return !is_claimed;
}

void writer_claim_close(struct writer_claim *c)
{
    if (c->lock_fd >= 0) close(c->lock_fd);
    c->lock_fd = -1;
}
