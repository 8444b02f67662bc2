/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a server process: sets up resource limits, secrets, the data directory, the
 * storage engine and the event loop, in that order. Also supplies the CONFIG and INFO
 * values that only the host knows. */
#include "host/host.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "host/config/config_load.h"
#include "host/disk/data_dir.h"
#include "host/disk/kv_lmdb.h"
#include "host/loop.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/log.h"
#include "host/os/mac.h"
#include "host/os/memory.h"

enum {
    /* File descriptors wanted for peer connections: two connections with each of up to
     * 512 servers. */
    FDS_PEERS = 1024,
    CLIENTS_MIN = 16,
    READERS_MAX = 1 << 17,
    /* How long a server that has created a new cluster waits before it serves keys. If
     * the server only looks new because it lost its disk, its old cluster makes contact
     * within this time, since peers reconnect at least once a second
     * (peer/connection.c). */
    CLAIM_MS = 1300,
};

struct host {
    const struct config *config;
    struct log log;
    struct data_dir dir;
    struct secret password, secret;
    struct mem mem;
    struct kv_lmdb *engine;
    struct loop *loop;
    uint32_t clients_max;
};

static int fail(const struct host *h, int code, const char *text)
{
    log_line(&h->log, LOG_ERROR, text);
    return code;
}

/* Raises the limit of open files to fit --maxclients. If the hard limit is too low,
 * lowers the number of clients instead. */
static void raise_descriptors(struct host *h)
{
    const uint64_t needed = h->config->clients_max + FDS_RESERVED;
    const uint64_t wanted = needed + FDS_PEERS;
    struct rlimit limit;

    h->clients_max = (uint32_t)h->config->clients_max;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= wanted) return;
    const rlim_t before = limit.rlim_cur;
    limit.rlim_cur = limit.rlim_max < wanted ? limit.rlim_max : wanted;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0) limit.rlim_cur = before;
    if (limit.rlim_cur >= needed) return;

    const uint64_t room = limit.rlim_cur > FDS_RESERVED ? limit.rlim_cur - FDS_RESERVED
                                                        : 0;
    h->clients_max = room < CLIENTS_MIN ? CLIENTS_MIN : (uint32_t)room;
    log_linef(
        &h->log, LOG_WARNING,
        "client limit lowered: at most %u clients instead of %llu, because this process "
        "may open only %llu files; raise `ulimit -n`, or LimitNOFILE in the systemd unit",
        h->clients_max, (unsigned long long)h->config->clients_max,
        (unsigned long long)limit.rlim_cur);
}

/* Returns half of the machine's physical memory, or 0 if that is unknown. */
static size_t half_of_memory(void)
{
    const long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);

    return pages > 0 && page_bytes > 0 ? (size_t)pages / 2 * (size_t)page_bytes : 0;
}

static size_t memory_limit(const struct config *config)
{
    return config->memory_bytes == CONFIG_MEMORY_HALF ? half_of_memory()
                                                      : config->memory_bytes;
}

static bool load_secret(const struct host *h, const char *path, struct secret *out)
{
    struct config_error why;

    if (path[0] == 0) return true;
    if (!secret_load(path, out, &why)) {
        log_line(&h->log, LOG_ERROR, why.text);
        return false;
    }
    if (secret_looks_mistyped(out))
        log_linef(&h->log, LOG_WARNING,
                  "possible typo in %s: the whole first line is the secret, including "
                  "its quotes, spaces or leading #",
                  path);
    return true;
}

/* Warns about each time setting that has no unit, because the operator may have meant
 * another unit. */
static void warn_about_missing_units(const struct host *h)
{
    for (enum setting_id id = 0; id < SETTINGS; id++) {
        char ms[SETTING_TEXT_MAX], plain[SETTING_TEXT_MAX];
        if (!h->config->without_unit[id]) continue;
        config_value(h->config, id, ms, sizeof ms);
        setting_plain(&settings[id], strtoull(ms, NULL, 10) * MS_NS, plain);
        log_linef(
            &h->log, LOG_WARNING,
            "%s has no unit and is read as %s; add a unit (ms, s, m or h) to the value",
            settings[id].name, plain);
    }
}

/* Returns true, with an error in `why`, if the data is in a directory that version 0.1.0
 * named by mistake. That version read the comment and quotes on the config file's `data`
 * line as part of the path. Starting with an empty directory instead would look like a
 * loss of all data. */
static bool data_lies_elsewhere(const struct config *c, char why[DATA_DIR_ERROR_MAX])
{
    char before[CONFIG_PATH_MAX + 16], now[CONFIG_PATH_MAX + 16];

    if (c->data_verbatim[0] == 0) return false;
    snprintf(before, sizeof before, "%s/FORMAT", c->data_verbatim);
    snprintf(now, sizeof now, "%s/FORMAT", c->data);
    if (access(before, F_OK) != 0 || access(now, F_OK) == 0) return false;
    snprintf(why, DATA_DIR_ERROR_MAX,
             "%.400s: the data directory %.500s has no data. sennit 0.1.0 read the "
             "comment or quotes on that line as part of the name, and kept data in "
             "'%.500s'; rename that directory to the configured name, then start again",
             c->config_file, c->data, c->data_verbatim);
    return true;
}

/* ---- CONFIG and INFO values that the host owns ---- */

static bool system_text(char *out, size_t out_bytes)
{
    struct utsname name;

    if (uname(&name) != 0) return false;
    snprintf(out, out_bytes, "%s %s %s", name.sysname, name.release, name.machine);
    return true;
}

static bool memory_text(char *out, size_t out_bytes)
{
    const long pages = sysconf(_SC_PHYS_PAGES), page_bytes = sysconf(_SC_PAGESIZE);

    if (pages <= 0 || page_bytes <= 0) return false;
    snprintf(out, out_bytes, "%llu",
             (unsigned long long)pages * (unsigned long long)page_bytes);
    return true;
}

static bool rss_text(char *out, size_t out_bytes)
{
    const long page_bytes = sysconf(_SC_PAGESIZE);
    unsigned long long pages = 0;
    FILE *f = fopen("/proc/self/statm", "re");

    if (f == NULL) return false;
    const bool read = fscanf(f, "%*u %llu", &pages) == 1;
    fclose(f);
    if (read && page_bytes > 0)
        snprintf(out, out_bytes, "%llu", pages * (unsigned long long)page_bytes);
    return read && page_bytes > 0;
}

static bool cpu_text(bool of_kernel, char *out, size_t out_bytes)
{
    struct rusage usage;

    if (getrusage(RUSAGE_SELF, &usage) != 0) return false;
    const struct timeval t = of_kernel ? usage.ru_stime : usage.ru_utime;
    snprintf(out, out_bytes, "%lld.%06lld", (long long)t.tv_sec, (long long)t.tv_usec);
    return true;
}

/* Writes the value of an INFO field about the process or the machine. Returns false if
 * the field is unknown or unavailable. */
static bool process_text(const struct host *h, const char *name, char *out,
                         size_t out_bytes)
{
    if (strcmp(name, "os") == 0) return system_text(out, out_bytes);
    if (strcmp(name, "used_memory_rss") == 0) return rss_text(out, out_bytes);
    if (strcmp(name, "total_system_memory") == 0) return memory_text(out, out_bytes);
    if (strcmp(name, "used_cpu_sys") == 0) return cpu_text(true, out, out_bytes);
    if (strcmp(name, "used_cpu_user") == 0) return cpu_text(false, out, out_bytes);
    if (strcmp(name, "rollback_files") != 0) return false;
    snprintf(out, out_bytes, "%u", loop_rollback_files(h->loop));
    return true;
}

static bool config_get(void *ctx, const char *name, char *out, size_t out_bytes)
{
    const struct host *h = ctx;
    const struct setting *at = setting_find(bytes_of_str(name));

    if (at == NULL) return process_text(h, name, out, out_bytes);
    if (at == &settings[SETTING_LOG_LEVEL])
        snprintf(out, out_bytes, "%s", log_level_name(h->log.level));
    else if (at == &settings[SETTING_BIND])
        snprintf(out, out_bytes, "%s", h->config->client.host);
    else if (at == &settings[SETTING_PORT])
        snprintf(out, out_bytes, "%u", (unsigned)h->config->client.port);
    else if (at == &settings[SETTING_PROTECTED_MODE])
        snprintf(out, out_bytes, "%s", h->config->insecure ? "no" : "yes");
    else if (at->is_flag)
        config_value(h->config, (enum setting_id)(at - settings), out, out_bytes);
    else
        return false;
    return true;
}

static void config_set(void *ctx, const char *name, uint64_t value)
{
    struct host *h = ctx;

    if (strcmp(name, settings[SETTING_LOG_LEVEL].name) == 0)
        h->log.level = (enum server_log_level)value;
}

static struct instant now(void *ctx)
{
    const struct host *h = ctx;

    return loop_now(h->loop);
}

/* ---- startup ---- */

static int run_job(void *engine, struct kv_job *job)
{
    return kv_lmdb_run(engine, job);
}

static void rest_engine(void *engine)
{
    kv_lmdb_rest(engine);
}

static uint64_t boot_id_or_warn(const struct host *h)
{
    const uint64_t boot = entropy_boot();

    if (boot == 0)
        log_line(
            &h->log, LOG_WARNING,
            "boot id unavailable (/proc/sys/kernel/random/boot_id): keyspaces with "
            "DURABILITY memory treat every restart of this server as a power failure");
    return boot;
}

/* Executes the same command line again in this process, so that a supervisor sees no
 * exit. Returns only if that fails. */
static void restart_process(void)
{
    static char text[64 << 10];
    static char *args[512];
    const int fd = open("/proc/self/cmdline", O_RDONLY | O_CLOEXEC);
    const ssize_t len = fd < 0 ? -1 : read(fd, text, sizeof text - 1);
    uint32_t n = 0;

    if (fd >= 0) close(fd);
    if (len <= 0 || len == sizeof text - 1) return;
    for (char *at = text; at < text + len; at += strlen(at) + 1) {
        if (n == sizeof args / sizeof args[0] - 1) return;
        args[n++] = at;
    }
    execv("/proc/self/exe", args);
}

static int run_server(struct host *h, const char *version)
{
    const struct config *c = h->config;
    char client[CONFIG_ENDPOINT_TEXT], peer[CONFIG_ENDPOINT_TEXT];
    char join[CONFIG_ENDPOINT_TEXT] = "";

    endpoint_text(&c->advertise_client, client);
    endpoint_text(&c->advertise_peer, peer);
    if (c->join.host[0] != 0) endpoint_text(&c->join, join);

    struct server_config sc = {
        .name = bytes_of_str(c->name),
        .advertise_client = bytes_of_str(client),
        .advertise_peer = bytes_of_str(peer),
        .zone = bytes_of_str(c->zone),
        .join = bytes_of_str(join),
        .password = {h->password.at, h->password.len},
        .secret = {h->secret.at, h->secret.len},
        .version = version,
        .config_file = bytes_of_str(c->config_file),
        .process_id = (uint32_t)getpid(),
        .client_port = c->client.port,
        .present = c->present,
        .seed = entropy_u64(),
        .boot = boot_id_or_warn(h),
        .claim_ns = CLAIM_MS * MS_NS,
        .limits = server_limits_default(),
        .kv = kv_lmdb_kv(h->engine),
        .wal_files = h->dir.wal_files,
        .n_wal_files = h->dir.n_wal_files,
        .mem = &h->mem,
        .mac = mac_sha256,
        .config_get = config_get,
        .config_set = config_set,
        .clock = now,
        .run_time_ns = clock_run_time_ns,
        .world = h,
    };
    config_limits(c, &sc.limits);
    /* Limit the read cache to half of the machine's memory, even if --memory is
     * unlimited, to leave memory for the kernel's page cache. */
    if (half_of_memory() > 0) sc.limits.kept_bytes_max = half_of_memory();
    sc.limits.clients_max = h->clients_max;

    struct server *server = server_new(&sc, loop_now(h->loop), clock_wall());
    const int code = loop_run(h->loop, server);
    /* After an error, exit without joining the threads, because one may be stuck on the
     * disk that caused the error. Durable data is already on disk, so no cleanup is
     * needed. */
    if (code == SERVER_AGAIN) restart_process();
    if (code != 0) _exit(code == SERVER_AGAIN ? 1 : code);
    loop_free(h->loop);
    server_free(server);
    return 0;
}

static int run_loop(struct host *h, const char *version)
{
    char why[LOOP_ERROR_MAX];
    const struct loop_config lc = {
        .client = &h->config->client,
        .peer = &h->config->peer,
        .clients_max = h->clients_max,
        .log = &h->log,
        .wal_dir = h->dir.wal,
        .engine = {run_job, rest_engine, h->engine},
        .rollback_dir = h->dir.rollback,
    };

    h->loop = loop_new(&lc, why);
    if (h->loop == NULL) return fail(h, 1, why);
    return run_server(h, version);
}

static int run_engine(struct host *h, const char *version)
{
    const struct kv_lmdb_config kc = {
        .dir = h->dir.store, .readers = READERS_MAX, .log = &h->log};
    struct kv_lmdb_error error;
    struct data_dir_error why;

    h->engine = kv_lmdb_open(&kc, &error);
    if (h->engine == NULL) return fail(h, 1, error.text);
    const int code = data_dir_sync(&h->dir, &why) ? run_loop(h, version)
                                                  : fail(h, why.exit_code, why.text);
    kv_lmdb_close(h->engine);
    return code;
}

int host_run(const struct config *config, const char *version)
{
    struct host h = {
        .config = config,
        .log = {.fd = STDERR_FILENO, .level = config->log_level},
        .mem = memory_new(memory_limit(config)),
    };
    struct data_dir_error why;

    log_linef(&h.log, LOG_INFO, "sennit %s, process %ld, data in %s", version,
              (long)getpid(), config->data);
    if (config->http.host[0] != 0 && !config->http_off)
        log_line(&h.log, LOG_WARNING,
                 "--http ignored: this version does not serve metrics or health checks "
                 "over HTTP");
    warn_about_missing_units(&h);
    raise_descriptors(&h);
    if (!load_secret(&h, config->password_file, &h.password) ||
        !load_secret(&h, config->secret_file, &h.secret))
        return 2;
    if (data_lies_elsewhere(config, why.text)) return fail(&h, 2, why.text);
    if (!data_dir_open(&h.dir, config->data, &why))
        return fail(&h, why.exit_code, why.text);
    if (h.dir.is_new)
        log_linef(&h.log, LOG_WARNING,
                  "created a new data directory, %s: this server starts without data",
                  h.dir.path);
    const int code = run_engine(&h, version);
    data_dir_close(&h.dir);
    return code;
}
