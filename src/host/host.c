/* SPDX-License-Identifier: Apache-2.0 */
/* Starts a server process: sets up resource limits, the data directory, the
 * storage engine and the event loop, in that order. Also supplies the CONFIG and INFO
 * values that only the host knows. */
#include "host/host.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "host/config/config_rewrite.h"
#include "host/config/launch.h"
#include "host/credentials_reload.h"
#include "host/disk/data_dir.h"
#include "host/disk/rollback.h"
#include "host/disk/usage.h"
#include "host/engine/store_dir.h"
#include "host/jobs/rdb_jobs.h"
#include "host/jobs/supervisor.h"
#include "host/loop/loop_state.h"
#include "host/os/clock.h"
#include "host/os/entropy.h"
#include "host/os/log.h"
#include "host/os/mac.h"
#include "host/os/memory.h"
#include "host/secret_files.h"

enum {
    /* File descriptors wanted for peer connections: two connections and one TLS handshake
     * with each of up to 512 servers. */
    FDS_PEERS = 1536,
    CLIENTS_MIN = 16,
    /* File descriptors wanted for the store, beyond those in FDS_RESERVED. Each file holds about
     * 32 MB, and the storage engine reopens files as needed. */
    FDS_STORE = 16384,
    /* How long a server that has created a new cluster waits before it serves keys. If
     * the server only looks new because it lost its disk, its old cluster makes contact
     * within this time, since peers reconnect at least once a second
     * (peer/connection.c). */
    NEW_CLUSTER_WAIT_MS = 1300,
};

struct host {
    const struct config *config;
    struct log log;
    struct data_dir dir;
    const struct config_secrets *secrets;
    struct tls_credentials *tls; /* NULL without TLS. */
    struct config_rewrite *rewrite;
    struct rdb_jobs *rdb;
    struct rdb_host rdb_host;
    struct mem mem;
    struct kv_rocksdb *engine;
    struct loop *loop;
    struct supervisor *supervisor;
    struct audit_file *audit;     /* NULL without an audit log. */
    struct members_file *members; /* NULL without --members-file. */
    uint32_t clients_max, store_files_max;
    char reload_error[4 * CONFIG_ERROR_MAX]; /* The last error reply to CONFIG RELOAD. */
};

static int log_startup_error(const struct host *h, int code, const char *text)
{
    log_line(&h->log, LOG_ERROR, text);
    return code;
}

/* Raises the limit of open files to fit --maxclients. If the hard limit is too low,
 * lowers the number of clients instead. */
static void raise_open_file_limit(struct host *h)
{
    const uint64_t reserved = loop_fds_reserved(h->config);
    const uint64_t needed = h->config->clients_max + reserved;
    const uint64_t wanted = needed + FDS_PEERS + FDS_STORE;
    struct rlimit limit;

    h->clients_max = (uint32_t)h->config->clients_max;
    h->store_files_max = FDS_STORE;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= wanted) return;
    const rlim_t before = limit.rlim_cur;
    limit.rlim_cur = limit.rlim_max < wanted ? limit.rlim_max : wanted;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0) limit.rlim_cur = before;
    h->store_files_max = limit.rlim_cur > needed + FDS_PEERS
                             ? (uint32_t)(limit.rlim_cur - needed - FDS_PEERS)
                             : 0;
    if (limit.rlim_cur >= needed) return;

    const uint64_t available = limit.rlim_cur > reserved ? limit.rlim_cur - reserved : 0;
    h->clients_max = available < CLIENTS_MIN ? CLIENTS_MIN : (uint32_t)available;
    log_linef(&h->log, LOG_WARNING,
              "client limit lowered: at most %u clients instead of %llu, because this process "
              "may open only %llu files; raise `ulimit -n`, or LimitNOFILE in the systemd unit",
              h->clients_max, (unsigned long long)h->config->clients_max,
              (unsigned long long)limit.rlim_cur);
}

/* Logs the memory limit and where it came from. */
static void log_memory_limit(const struct host *h)
{
    const struct config *c = h->config;
    const struct memory_size *available = &c->available_memory;
    const unsigned long long mb = c->memory_bytes >> 20;

    if (c->memory_bytes == 0)
        log_line(&h->log, LOG_INFO, "memory limit: none");
    else if (c->sources[SETTING_MEMORY].origin != CONFIG_FROM_DEFAULT)
        log_linef(&h->log, LOG_INFO, "memory limit: %llu MB (%s)", mb,
                  config_location(c, SETTING_MEMORY).at);
    else if (available->limit_file[0] != 0)
        log_linef(&h->log, LOG_INFO, "memory limit: %llu MB (half of the limit in %s)", mb,
                  available->limit_file);
    else
        log_linef(&h->log, LOG_INFO, "memory limit: %llu MB (half of the machine's memory)", mb);
}

/* ---- CONFIG and INFO values that the host owns ---- */

static bool format_os_name(char *out, size_t out_bytes)
{
    struct utsname name;

    if (uname(&name) != 0) return false;
    snprintf(out, out_bytes, "%s %s %s", name.sysname, name.release, name.machine);
    return true;
}

static bool format_system_memory(char *out, size_t out_bytes)
{
    const uint64_t bytes = memory_size_of_machine();

    snprintf(out, out_bytes, "%llu", (unsigned long long)bytes);
    return bytes > 0;
}

static bool format_rss(char *out, size_t out_bytes)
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

static bool format_cpu_time(bool is_system_time, char *out, size_t out_bytes)
{
    struct rusage usage;

    if (getrusage(RUSAGE_SELF, &usage) != 0) return false;
    const struct timeval t = is_system_time ? usage.ru_stime : usage.ru_utime;
    snprintf(out, out_bytes, "%lld.%06lld", (long long)t.tv_sec, (long long)t.tv_usec);
    return true;
}

/* Writes the value of an INFO field about the storage engine. Returns false if the field is
 * unknown. */
static bool get_store_info_field(const struct host *h, const char *name, char *out,
                                 size_t out_bytes)
{
    if (strncmp(name, "store_", strlen("store_")) != 0) return false;
    const struct kv_rocksdb_stats stats = kv_rocksdb_stats(h->engine);
    const struct {
        const char *name;
        uint64_t value;
    } fields[] = {{"store_used_bytes", stats.file_bytes},
                  {"store_missing_bytes", stats.missing_bytes},
                  {"store_files", stats.files},
                  {"store_unmerged_files", stats.unmerged_files},
                  {"store_compaction_backlog_bytes", stats.backlog_bytes}};

    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++)
        if (strcmp(name, fields[i].name) == 0)
            return snprintf(out, out_bytes, "%llu", (unsigned long long)fields[i].value) > 0;
    return false;
}

/* Writes the value of an INFO field about the process or the machine. Returns false if
 * the field is unknown or unavailable. */
static bool get_process_info_field(const struct host *h, const char *name, char *out,
                                   size_t out_bytes)
{
    if (strcmp(name, "os") == 0) return format_os_name(out, out_bytes);
    if (strcmp(name, "used_memory_rss") == 0) return format_rss(out, out_bytes);
    if (strcmp(name, "total_system_memory") == 0) return format_system_memory(out, out_bytes);
    if (strcmp(name, "used_cpu_sys") == 0) return format_cpu_time(true, out, out_bytes);
    if (strcmp(name, "used_cpu_user") == 0) return format_cpu_time(false, out, out_bytes);
    if (get_store_info_field(h, name, out, out_bytes)) return true;
    if (strcmp(name, "rollback_unreadable_shards") == 0) {
        rollback_format_unreadable_shards(out, out_bytes);
        return true;
    }
    if (strcmp(name, "rollback_files") != 0) return usage_get_info_field(name, out, out_bytes);
    snprintf(out, out_bytes, "%u", rollback_file_count());
    return true;
}

/* Writes a value of this server's profile (struct status_profile). Returns false if the
 * value is unknown or unavailable. */
static bool get_profile_field(const struct config *c, const char *name, char *out, size_t out_bytes)
{
    char path[PATH_MAX];

    if (strcmp(name, "launch") == 0) return launch_describe(out, out_bytes);
    if (strcmp(name, "usable_memory") == 0)
        return snprintf(out, out_bytes, "%llu", (unsigned long long)c->available_memory.bytes) > 0;
    return strcmp(name, "data_directory") == 0 && realpath(c->data, path) != NULL &&
           (size_t)snprintf(out, out_bytes, "%s", path) < out_bytes;
}

static bool on_config_get(void *ctx, const char *name, char *out, size_t out_bytes)
{
    const struct host *h = ctx;
    const struct setting *setting = setting_find(bytes_of_str(name));

    if (setting == NULL)
        return reload_get_info_field(h->loop->reload, name, out, out_bytes) ||
               (h->audit != NULL && audit_file_get_info_field(h->audit, name, out, out_bytes)) ||
               supervisor_get_info_field(h->supervisor, name, out, out_bytes) ||
               rdb_jobs_get_info_field(h->rdb, name, out, out_bytes) ||
               loop_get_thread_info_field(h->loop, name, out, out_bytes) ||
               loop_get_tls_info_field(h->loop, name, out, out_bytes) ||
               tls_credentials_get_info_field(h->tls, name, out, out_bytes) ||
               get_process_info_field(h, name, out, out_bytes) ||
               get_profile_field(h->config, name, out, out_bytes);
    if (setting == &settings[SETTING_LOG_LEVEL])
        snprintf(out, out_bytes, "%s", log_level_name(h->log.level));
    else if (setting == &settings[SETTING_BIND])
        snprintf(out, out_bytes, "%s", h->config->client.host);
    else if (setting == &settings[SETTING_PORT])
        snprintf(out, out_bytes, "%u", (unsigned)h->config->client.port);
    else if (setting == &settings[SETTING_PROTECTED_MODE])
        snprintf(out, out_bytes, "%s", h->config->insecure ? "no" : "yes");
    else if (setting->is_flag)
        config_format_value(reload_current_config(h->loop->reload),
                            (enum setting_id)(setting - settings), out, out_bytes);
    else
        return false;
    return true;
}

static void on_config_set(void *ctx, const char *name, const char *value)
{
    struct host *h = ctx;
    const struct setting *setting = setting_find(bytes_of_str(name));
    uint64_t level;

    if (setting == &settings[SETTING_LOG_LEVEL] &&
        setting_parse(setting, bytes_of_str(value), &level))
        h->log.level = (enum server_log_level)level;
    config_rewrite_record_change(h->rewrite, (enum setting_id)(setting - settings), value);
}

static const char *on_config_rewrite(void *ctx, uint64_t *request)
{
    const struct host *h = ctx;
    const char *reply = config_rewrite_poll(h->rewrite, request);

    /* Read the saved lines, so that a later SIGHUP notices their removal. */
    if (reply != NULL && bytes_start_with(bytes_of_str(reply), "OK"))
        reload_request(h->loop->reload, RELOAD_JOBS);
    return reply;
}

static const char *on_config_reload(void *ctx, const struct bytes *pairs, uint32_t n,
                                    uint64_t *request)
{
    const struct host *h = ctx;

    return reload_poll_config_set(h->loop->reload, pairs, n, request);
}

static const char *on_config_reload_all(void *ctx, uint64_t *request)
{
    struct host *h = ctx;
    const struct reload *reload = h->loop->reload;

    if (*request == 0) loop_reload_all(h->loop);
    *request = 1;
    if (reload_is_running(reload) || (h->audit != NULL && audit_file_is_reopening(h->audit)))
        return NULL;
    const char *audit_error = h->audit != NULL ? audit_file_reopen_error(h->audit) : NULL;
    struct buf errors = buf_new(&h->mem);
    reload_append_errors(reload, &errors);
    if (audit_error != NULL)
        buf_putf(&errors, "cannot reopen the audit log %s: %s; ", h->config->audit_file,
                 audit_error);
    const bool has_failed = errors.len > 0;
    if (has_failed)
        snprintf(h->reload_error, sizeof h->reload_error, "ERR %.*sthe previous state stays in use",
                 BYTES_ARGS(errors));
    buf_free(&errors);
    return has_failed ? h->reload_error : "OK";
}

static void write_audit_record(void *ctx, const char *server_name, struct bytes fields)
{
    const struct host *h = ctx;

    audit_file_append(h->audit, server_name, fields);
}

static struct instant read_loop_clock(void *ctx)
{
    const struct host *h = ctx;

    return loop_now(h->loop);
}

/* ---- startup ---- */

static uint64_t read_boot_id_or_warn(const struct host *h)
{
    const uint64_t boot = entropy_boot_id();

    if (boot == 0)
        log_line(&h->log, LOG_WARNING,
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

static int serve_until_exit(struct host *h, struct server *server)
{
    struct secret_files *files = secret_files_new(h->loop->reload, server, h->secrets, &h->log);
    struct tls_reload *tls = h->tls != NULL ? tls_reload_new(h->loop, h->tls) : NULL;

    initial_users_check_at_reload(h->loop->reload);
    h->supervisor = supervisor_new(h->loop);
    h->rdb = rdb_jobs_new(h->loop, h->config, &h->rdb_host);
    const int code = loop_run(h->loop, server);
    rdb_jobs_stop(h->rdb);
    supervisor_kill_all(h->supervisor);
    if (code != 0 && h->audit != NULL) audit_file_close(h->audit);
    log_writer_flush(h->log.writer);
    /* After an error, exit without joining the threads, because one may be stuck on the
     * disk that caused the error. Durable data is already on disk, so no cleanup is
     * needed. */
    if (code == SERVER_RESTART_CODE) restart_process();
    if (code != 0) _exit(code == SERVER_RESTART_CODE ? 1 : code);
    loop_free(h->loop);
    server_free(server);
    supervisor_free(h->supervisor);
    rdb_jobs_free(h->rdb);
    secret_files_free(files);
    tls_reload_free(tls);
    return 0;
}

/* Returns the addresses through which a server without data joins its cluster. If the result
 * is empty, such a server creates a cluster. */
static const char *choose_join_addresses(const struct host *h)
{
    const struct config *c = h->config;

    if (c->join[0] != 0 || h->members == NULL || h->dir.n_wal_files > 0) return c->join;
    const char *addresses = members_file_addresses(h->members);
    if (addresses[0] != 0)
        log_linef(&h->log, LOG_WARNING,
                  "rejoining the cluster at %s: this server has no data, but %s shows that "
                  "it was a member; to create a new cluster instead, remove that file",
                  addresses, c->members_file);
    return addresses;
}

/* Describes the extra ports to the core. `texts` receives the advertised addresses. */
static void describe_extra_ports(const struct config *c, struct server_config *out,
                                 char texts[N_CLIENT_PORTS][CONFIG_ENDPOINT_TEXT_MAX])
{
    for (enum client_port port = PORT_FIRST_EXTRA; port < N_CLIENT_PORTS; port++) {
        if (c->extra_client[port].port == 0) continue;
        endpoint_format(&c->advertise_extra_client[port], texts[port]);
        out->advertise_extra[port] = bytes_of_str(texts[port]);
        out->extra_ports[port] = c->extra_client[port].port;
    }
    out->sentinel_master_name = bytes_of_str(c->sentinel_master_name);
}

static int run_server(struct host *h)
{
    const struct config *c = h->config;
    char client[CONFIG_ENDPOINT_TEXT_MAX], peer[CONFIG_ENDPOINT_TEXT_MAX];
    char extra[N_CLIENT_PORTS][CONFIG_ENDPOINT_TEXT_MAX];

    struct server_config sc = {
        .name = bytes_of_str(c->name),
        .advertise_client = bytes_of_str(endpoint_format(&c->advertise_client, client)),
        .advertise_peer = bytes_of_str(endpoint_format(&c->advertise_peer, peer)),
        .advertise_http = bytes_of_str(h->loop->http.advertised),
        .zone = bytes_of_str(c->zone),
        .region = bytes_of_str(c->region),
        .join = bytes_of_str(choose_join_addresses(h)),
        .password = secret_bytes(&h->secrets->password.first),
        .password_second = secret_bytes(&h->secrets->password.second),
        .initial_users = {h->secrets->users.record, h->secrets->users.len},
        .secret = secret_bytes(&h->secrets->cluster.first),
        .secret_second = secret_bytes(&h->secrets->cluster.second),
        .version = SENNIT_VERSION,
        .config_file = bytes_of_str(c->config_file),
        .process_id = (uint32_t)getpid(),
        .client_port = c->client.port,
        .present = c->present,
        .is_exposed = !c->insecure && config_has_remote_client_port(c),
        .seed = entropy_u64(),
        .boot_id = read_boot_id_or_warn(h),
        .new_cluster_wait_ns = NEW_CLUSTER_WAIT_MS * NS_PER_MS,
        .limits = server_limits_default(),
        .kv = kv_rocksdb_as_kv(h->engine),
        .wal_files = h->dir.wal_files,
        .n_wal_files = h->dir.n_wal_files,
        .mem = &h->mem,
        .hmac = hmac_sha256,
        .entropy = entropy_u64,
        .config_get = on_config_get,
        .config_set = on_config_set,
        .config_rewrite = c->config_file[0] != 0 ? on_config_rewrite : NULL,
        .config_reload = on_config_reload,
        .config_reload_all = on_config_reload_all,
        .audit = h->audit != NULL ? write_audit_record : NULL,
        .clock = read_loop_clock,
        .run_time_ns = clock_script_time_ns,
        .rdb = &h->rdb_host,
        .host_ctx = h,
    };
    describe_extra_ports(c, &sc, extra);
    config_copy_limits(c, &sc.limits);
    sc.limits.clients_max = h->clients_max;
    return serve_until_exit(h, server_new(&sc, loop_now(h->loop), clock_wall()));
}

static int run_with_event_loop(struct host *h)
{
    char why[LOOP_ERROR_MAX];
    const struct loop_config lc = {
        .settings = h->config,
        .dir = &h->dir,
        .clients_max = h->clients_max,
        .log = &h->log,
        .engine = h->engine,
        .audit = h->audit,
        .tls = h->tls,
        .members = h->members,
    };

    h->loop = loop_new(&lc, why);
    if (h->loop == NULL) return log_startup_error(h, 1, why);
    return run_server(h);
}

static int run_with_engine(struct host *h)
{
    const struct store_dir_config config = {
        .dir = &h->dir,
        .log = &h->log,
        .memory_bytes = h->config->memory_bytes != 0 ? h->config->memory_bytes
                                                     : h->config->available_memory.bytes / 2,
        .files_max = h->store_files_max,
        .waits_for_space = true};
    struct data_dir_error why;

    h->engine = store_dir_open(&config, &why);
    if (h->engine == NULL) return log_startup_error(h, why.exit_code, why.text);
    const int usage_error = usage_start_thread(&h->dir);
    if (usage_error != 0)
        log_linef(&h->log, LOG_WARNING,
                  "disk usage will not be reported: cannot start a thread: %s",
                  strerror(usage_error));
    return run_with_event_loop(h);
}

/* Opens the optional files, and then runs the server. The caller closes what was opened. */
static int run_with_files(struct host *h)
{
    const struct config *c = h->config;
    char why[AUDIT_ERROR_MAX];

    if (c->members_file[0] != 0) {
        h->members = members_file_open(c->members_file, &c->advertise_peer, h->dir.n_wal_files > 0,
                                       &h->log);
        if (h->members == NULL) return 2;
    }
    if (c->audit_file[0] != 0) {
        h->audit = audit_file_open(c->audit_file, &h->log, why);
        if (h->audit == NULL) return log_startup_error(h, 1, why);
    }
    return run_with_engine(h);
}

/* Logs an error about the data directory, with the line or variable that names the
 * directory. Returns the exit code. */
static int log_data_dir_error(const struct host *h, const struct data_dir_error *why)
{
    const struct config_source *source = &h->config->sources[SETTING_DATA];

    if (source->origin != CONFIG_FROM_FILE && source->origin != CONFIG_FROM_VARIABLE)
        return log_startup_error(h, why->exit_code, why->text);
    log_linef(&h->log, LOG_ERROR, "%s: %s", config_location(h->config, SETTING_DATA).at, why->text);
    return why->exit_code;
}

static int run_with_data_dir(struct host *h)
{
    struct data_dir_error why;

    if (!data_dir_open(&h->dir, h->config->data, &why)) return log_data_dir_error(h, &why);
    if (h->dir.is_new)
        log_linef(&h->log, LOG_WARNING,
                  "created a new data directory, %s: this server starts without data", h->dir.path);
    h->rewrite = config_rewrite_new(h->config, &h->log);
    const int code = run_with_files(h);
    if (h->engine != NULL) kv_rocksdb_close(h->engine);
    if (h->audit != NULL) audit_file_close(h->audit);
    members_file_close(h->members);
    config_rewrite_free(h->rewrite);
    data_dir_close(&h->dir);
    return code;
}

int host_run(const struct config *config, const struct config_secrets *secrets,
             struct tls_credentials *tls, const struct config_problems *warnings)
{
    struct host h = {
        .config = config,
        .log = {.fd = STDERR_FILENO,
                .level = config->log_level,
                .writer = log_writer_start(STDERR_FILENO)},
        .secrets = secrets,
        .tls = tls,
        .mem = memory_new_allocator(config->memory_bytes),
    };

    log_linef(&h.log, LOG_INFO, "sennit %s, process %ld, data in %s", SENNIT_VERSION,
              (long)getpid(), config->data);
    for (unsigned i = 0; i < warnings->n_listed; i++)
        log_line(&h.log, LOG_WARNING, warnings->listed[i].text);
    log_memory_limit(&h);
    raise_open_file_limit(&h);
    loop_prepare_process();
    const int code = run_with_data_dir(&h);
    log_writer_flush(h.log.writer);
    return code;
}
