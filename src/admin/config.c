/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the CONFIG subcommands for the settings in setting.def. Values that the host
 * owns, such as the log level and paths, are read and set through callbacks. */
#include <stdio.h>

#include "acl/user.h"
#include "admin/admin.h"
#include "admin/eviction.h"
#include "admin/info.h"
#include "base/coroutine.h"
#include "base/glob/glob.h"
#include "base/minmax.h"
#include "context/redact.h"
#include "context/setting.h"
#include "context/users.h"
#include "controller/controller.h"
#include "controller/propagation.h"
#include "meta/commands/default_eviction.h"
#include "peer/feature_level.h"
#include "route/request/task.h"
#include "shard/replica/feed_source.h"

enum { VALUE_TEXT_MAX = 4096, HOST_POLL_MS = 2 };

/* Sets *v to the current value of a numeric setting. Returns false if the host owns the
 * value. */
static bool get_numeric_setting(const struct server *s, const struct setting *setting, uint64_t *v)
{
    if (setting == &settings[SETTING_MEMORY])
        *v = s->mem->limit;
    else if (setting == &settings[SETTING_MAXMEMORY_POLICY])
        *v = admin_maxmemory_policy(s);
    else if (setting->limit_bytes > 0)
        *v = setting_get_limit(setting, &s->config.limits);
    else
        return false;
    return true;
}

static void set_numeric_setting(struct server *s, const struct setting *setting, uint64_t v)
{
    if (setting == &settings[SETTING_MEMORY])
        s->mem->limit = (size_t)v;
    else
        setting_set_limit(setting, &s->config.limits, v);
    if (setting == &settings[SETTING_MAX_FEATURE_LEVEL]) peers_announce_feature_level(s);
    s->transfer_rate.bytes_per_s = s->config.limits.transfer_bytes_per_s;
    if (s->wal != NULL) wal_set_keep_bytes(s->wal, s->config.limits.wal_keep_bytes);
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->shard != NULL)
            shard_set_log_keep_bytes(s->all_groups[i]->shard, s->config.limits.wal_keep_bytes);
}

/* ---- GET ---- */

static bool format_setting_value(const struct server *s, const struct setting *setting,
                                 char out[VALUE_TEXT_MAX])
{
    uint64_t v;

    if (setting == &settings[SETTING_CLUSTER_ENABLED]) {
        snprintf(out, VALUE_TEXT_MAX, "%s",
                 presentation_role_for_client(s, s->admin->current_client).cluster_enabled ? "yes"
                                                                                           : "no");
    } else if (setting->kind == SETTING_IS_FIXED) {
        snprintf(out, VALUE_TEXT_MAX, "%s", setting->text);
    } else if (setting == &settings[SETTING_NAME]) {
        snprintf(out, VALUE_TEXT_MAX, "%s", s->identity.name);
    } else if (setting->kind == SETTING_IS_OUTPUT_LIMITS) {
        output_limits_format(&s->config.limits.client_output_limits, out);
    } else if (get_numeric_setting(s, setting, &v)) {
        setting_format(setting, v, out);
    } else {
        return server_read_host_text(s, setting->name, out, VALUE_TEXT_MAX);
    }
    return true;
}

/* Works like format_setting_value(), for one of the setting's names. As in Redis, `dir` is an
 * absolute path, because backup scripts copy a file from there. */
static bool format_value_for_name(const struct server *s, const struct setting *setting,
                                  struct bytes name, char out[VALUE_TEXT_MAX])
{
    return (bytes_equal_nocase(name, "dir") &&
            server_read_host_text(s, "data_directory", out, VALUE_TEXT_MAX)) ||
           format_setting_value(s, setting, out);
}

bool admin_config_append_shared(const struct server *s, struct buf *out)
{
    const size_t start = out->len;

    for (const struct setting *setting = settings; setting < settings + SETTINGS; setting++) {
        char text[VALUE_TEXT_MAX];
        uint64_t v;
        if (!setting->is_shared) continue;
        check(setting_is_number(setting));
        if (get_numeric_setting(s, setting, &v))
            setting_format_with_unit(setting, v, text);
        else if (!format_setting_value(s, setting, text))
            continue;
        buf_putf(out, "%s%s=", out->len > start ? "," : "", setting->name);
        /* Redis clients split an INFO value at its commas. */
        for (const char *c = text; *c != 0; c++)
            buf_put_u8(out, (uint8_t)(*c == ',' ? '+' : *c));
    }
    return true;
}

static struct bytes copy_lowercase(struct bytes text, uint8_t *out, size_t capacity)
{
    const size_t len = text.len < capacity ? text.len : capacity;

    for (size_t i = 0; i < len; i++)
        out[i] = text.at[i] >= 'A' && text.at[i] <= 'Z' ? (uint8_t)(text.at[i] + 32) : text.at[i];
    return (struct bytes){out, len};
}

static bool matches_any_pattern(const char *name, const struct bytes *patterns, uint32_t n)
{
    for (uint32_t i = 0; name != NULL && i < n; i++) {
        uint8_t lower[128];
        if (glob_match(copy_lowercase(patterns[i], lower, sizeof lower), bytes_of_str(name)))
            return true;
    }
    return false;
}

uint32_t admin_config_drop_redundant_patterns(struct mem *mem, struct bytes *patterns, uint32_t n)
{
    const char *unmatched[3 * SETTINGS + 1] = {"requirepass"};
    uint32_t n_kept = 0;

    for (uint32_t i = 0; i < SETTINGS; i++) {
        unmatched[3 * i + 1] = settings[i].name;
        unmatched[3 * i + 2] = settings[i].redis_name;
        unmatched[3 * i + 3] = settings[i].old_name;
    }
    for (uint32_t i = 0; i < n; i++) {
        bool is_needed = false;
        coroutine_charge(mem, SETTINGS * (1 + min_u64(patterns[i].len, 128) / 8));
        for (size_t k = 0; k < sizeof unmatched / sizeof *unmatched; k++) {
            if (!matches_any_pattern(unmatched[k], &patterns[i], 1)) continue;
            unmatched[k] = NULL;
            is_needed = true;
        }
        if (is_needed) patterns[n_kept++] = patterns[i];
    }
    return n_kept;
}

/* Formats maxmemory or maxmemory-policy as it applies to the client's database. Returns false for
 * other names, including `memory`, which is always the limit of the server. */
static bool format_connection_limit(const struct server *s, const struct setting *setting,
                                    const char *name, char out[VALUE_TEXT_MAX])
{
    const struct connection_limit limit = admin_connection_limit(s, s->admin->current_client);

    if (setting == &settings[SETTING_MAXMEMORY_POLICY])
        setting_format(setting, limit.policy, out);
    else if (setting == &settings[SETTING_MEMORY] && name == setting->redis_name)
        setting_format(setting, limit.bytes, out);
    else
        return false;
    return true;
}

/* Executes CONFIG GET. A setting is returned under each of its names that matches a
 * pattern, because a program looks for the name that it asked for. */
void admin_config_get(struct server *s, const struct bytes *patterns, uint32_t n_patterns,
                      struct reply *r)
{
    struct buf text = buf_new(s->mem);
    struct reply found = {&text, r->version};
    uint32_t n = 0;

    for (uint32_t i = 0; i < SETTINGS; i++) {
        const char *const names[] = {settings[i].name, settings[i].redis_name,
                                     settings[i].old_name};
        for (uint32_t k = 0; k < sizeof names / sizeof *names; k++) {
            char value[VALUE_TEXT_MAX];
            if (!matches_any_pattern(names[k], patterns, n_patterns)) continue;
            if (!format_connection_limit(s, &settings[i], names[k], value) &&
                !format_value_for_name(s, &settings[i], bytes_of_str(names[k]), value))
                continue;
            reply_bulk_str(&found, names[k]);
            reply_bulk_str(&found, value);
            n++;
        }
    }
    /* The password of the user `default` is not a setting of this server. */
    if (matches_any_pattern("requirepass", patterns, n_patterns)) {
        reply_map_field_str(&found, "requirepass",
                            users_default(s)->nopass ? "" : USERS_HIDDEN_PASSWORD);
        n++;
    }
    reply_map(r, n);
    buf_put(r->out, text.at, text.len);
    buf_free(&text);
}

/* ---- SET ---- */

static void reply_config_set_error(struct reply *r, struct bytes name, const char *why)
{
    reply_errorf(r, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                 (int)(name.len < 128 ? name.len : 128), (const char *)name.at, why);
}

/* Returns whether CONFIG SET accepts `value` for the setting. If not, writes the error to
 * `r`. */
static bool validate_setting(const struct server *s, const struct setting *setting,
                             struct bytes name, struct bytes value, struct reply *r)
{
    char current[VALUE_TEXT_MAX], wanted[SETTING_DESCRIPTION_MAX],
        why[SETTING_DESCRIPTION_MAX + 32];
    uint64_t v;

    if (setting == &settings[SETTING_MAX_FEATURE_LEVEL] && setting_parse(setting, value, &v) &&
        peers_have_passed_feature_level(s, (uint32_t)v)) {
        reply_config_set_error(r, name,
                               "the upgrade to a higher feature level is final, so a downgrade is "
                               "not possible");
        return false;
    }
    /* Setting the current value succeeds, even for a read-only setting, because tools set the
     * values that they expect. */
    if (format_value_for_name(s, setting, name, current) &&
        bytes_equal(value, bytes_of_str(current)))
        return true;
    if (!setting->may_set || (setting->reloads != RELOAD_NONE && s->config.config_reload == NULL)) {
        reply_config_set_error(r, name,
                               setting->is_flag
                                   ? "can't set immutable config: change the flag or the config "
                                     "file, and restart the server"
                                   : "can't set immutable config");
        return false;
    }
    /* These settings can send all data, or any file as a password, to another machine. */
    const struct client_ctx *c = s->admin->current_client;
    if (setting->reloads == RELOAD_JOBS &&
        (c == NULL || c->user != s->users->admin || c->is_tunnel_exit)) {
        reply_config_set_error(r, name,
                               "can't set protected config: connect to admin.sock in the data "
                               "directory, or change the config file and send SIGHUP");
        return false;
    }
    /* The host checks these values when it loads the files. */
    if (setting->reloads != RELOAD_NONE && !setting_is_number(setting)) return true;
    if (setting->kind == SETTING_IS_OUTPUT_LIMITS) {
        struct output_limits unused = {0};
        const char *error = output_limits_parse(value, &unused);
        if (error != NULL) reply_config_set_error(r, name, error);
        return error == NULL;
    }
    if (setting_parse(setting, value, &v)) return true;
    setting_describe_valid_values(setting, wanted);
    snprintf(why, sizeof why, "argument must be %s", wanted);
    reply_config_set_error(r, name, why);
    return false;
}

/* Returns whether a path or passphrase may be saved to the config file. Returns false for the
 * placeholder that CONFIG GET shows instead of a real value. */
static bool is_savable_value(const struct setting *setting, struct bytes value)
{
    if (setting->kind == SETTING_IS_PASSPHRASE)
        return !bytes_equal(value, BYTES_OF(SETTING_HIDDEN));
    return value.len > 0 || setting->may_be_empty;
}

/* Applies a value that validate_setting() has accepted, and reports the change to the host. */
static void apply_setting(struct server *s, const struct setting *setting, struct bytes value)
{
    struct output_limits *limits = &s->config.limits.client_output_limits;
    char text[VALUE_TEXT_MAX];
    uint64_t v;

    if (setting->kind == SETTING_IS_OUTPUT_LIMITS) {
        check(output_limits_parse(value, limits) == NULL);
        output_limits_format(limits, text);
    } else if (setting->may_set && setting_parse(setting, value, &v)) {
        if (setting == &settings[SETTING_MEMORY] || setting->limit_bytes > 0)
            set_numeric_setting(s, setting, v);
        setting_format_with_unit(setting, v, text);
    } else if (setting->reloads != RELOAD_NONE && is_savable_value(setting, value)) {
        snprintf(text, sizeof text, "%.*s", BYTES_ARGS(value));
    } else {
        return;
    }
    if (s->config.config_set != NULL) s->config.config_set(s->config.host_ctx, setting->name, text);
}

/* Returns whether CONFIG SET accepts all its arguments. If not, writes the error to `r`. */
static bool validate_all_settings(const struct server *s, const struct bytes *args, uint32_t n_args,
                                  struct reply *r)
{
    if (n_args % 2 != 0) {
        reply_errorf(r, error_by_code(ERROR_ARITY)->text, "config|set");
        return false;
    }
    for (uint32_t i = 2; i < n_args; i += 2) {
        const struct setting *setting = setting_find(args[i]);
        if (setting == NULL) {
            const struct bytes name = redact_argument(args, n_args, i, VIEWER_SENDER);
            reply_errorf(r, "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                         (int)(name.len < 128 ? name.len : 128), (const char *)name.at);
            return false;
        }
        if (!validate_setting(s, setting, args[i], args[i + 1], r)) return false;
    }
    return true;
}

/* Executes CONFIG SET. The command is atomic, because validate_all_settings() has accepted all
 * values. */
static void execute_config_set(struct server *s, const struct bytes *args, uint32_t n_args,
                               struct reply *r)
{
    for (uint32_t i = 2; i < n_args; i += 2)
        apply_setting(s, setting_find(args[i]), args[i + 1]);
    reply_ok(r);
}

/* ---- SET that has to wait ---- */

/* Returns whether the host has replied. If not, schedules the task's next step. */
static bool has_host_replied(struct server *s, const char *text)
{
    if (text == NULL)
        task_schedule_wakeup(s, (struct instant){s->now.ns + HOST_POLL_MS * NS_PER_MS});
    return text != NULL;
}

struct config_set_task {
    struct task task;
    struct buf texts, args;         /* A copy of the command; `args` points into `texts`. */
    uint64_t request;               /* The host's request to reload files. */
    struct propagation propagation; /* The progress of a new maxmemory-policy. */
};

static uint32_t count_args(const struct config_set_task *st)
{
    return (uint32_t)(st->args.len / sizeof(struct bytes));
}

/* Applies the task's settings and replies. */
static void finish_config_set(struct server *s, struct task *t)
{
    const struct config_set_task *st = (struct config_set_task *)(void *)t;

    execute_config_set(s, (const void *)st->args.at, count_args(st),
                       &(struct reply){&t->reply->bytes, t->resp});
}

static void free_config_set_task(struct server *s, struct task *t)
{
    struct config_set_task *st = (struct config_set_task *)(void *)t;

    propagation_cancel(s, &st->propagation);
    buf_free(&st->texts);
    buf_free(&st->args);
}

static struct task *new_config_set_task(struct server *s, struct client_ctx *c,
                                        const struct task_kind *kind, const struct bytes *args,
                                        uint32_t n_args)
{
    struct config_set_task *st = task_new(s, c, kind);
    size_t total_bytes = 0;

    for (uint32_t i = 0; i < n_args; i++)
        total_bytes += args[i].len;
    st->texts = buf_new(s->mem);
    st->args = buf_new(s->mem);
    buf_reserve(&st->texts, total_bytes);
    for (uint32_t i = 0; i < n_args; i++) {
        const struct bytes copy = {st->texts.at + st->texts.len, args[i].len};
        buf_put(&st->texts, args[i].at, args[i].len);
        buf_put(&st->args, &copy, sizeof copy);
    }
    return &st->task;
}

static bool reload_files_step(struct server *s, struct task *t)
{
    struct config_set_task *st = (struct config_set_task *)(void *)t;
    const struct bytes *args = (const void *)st->args.at;
    const char *text = s->config.config_reload(s->config.host_ctx, args + 2, count_args(st) - 2,
                                               &st->request);

    if (!has_host_replied(s, text)) return false;
    if (strcmp(text, "OK") == 0)
        finish_config_set(s, t);
    else
        reply_error(&(struct reply){&t->reply->bytes, t->resp}, text);
    return true;
}

/* Runs after the meta leader has replied. Waits a limited time until the reachable servers
 * use the new policy, and then applies the other settings. */
static bool eviction_policy_step(struct server *s, struct task *t)
{
    struct config_set_task *st = (struct config_set_task *)(void *)t;

    if (t->last_result.outcome != ERROR_NONE ||
        !bytes_equal(t->last_result.bytes, BYTES_OF("+OK\r\n")))
        return task_reply_with_last_result(t);
    t->deadline = t->last_result.deadline;
    if (controller_meta_applied_index(s).v < t->last_result.meta_index.v) return false;
    if (!propagation_is_done(s, &st->propagation)) return false;
    finish_config_set(s, t);
    return true;
}

/* The extra work that a CONFIG SET requires: reloading files, or changing maxmemory-policy in the
 * cluster. */
struct config_set_needs {
    bool reload, new_policy;
    enum evict_policy policy;
};

static struct config_set_needs find_config_set_needs(const struct server *s,
                                                     const struct bytes *args, uint32_t n_args)
{
    struct config_set_needs needs = {0};
    uint64_t v;

    for (uint32_t i = 2; i + 1 < n_args; i += 2) {
        const struct setting *setting = setting_find(args[i]);
        if (setting == NULL) continue;
        needs.reload |= setting->reloads != RELOAD_NONE && s->config.config_reload != NULL;
        if (setting != &settings[SETTING_MAXMEMORY_POLICY] ||
            !setting_parse(setting, args[i + 1], &v))
            continue;
        needs.policy = (enum evict_policy)v;
        needs.new_policy = needs.policy != admin_maxmemory_policy(s) ||
                           meta_default_eviction_differs(&s->meta, needs.policy);
    }
    return needs;
}

/* Returns whether maxmemory-policy can be changed now. If not, writes the error to `r`. */
static bool check_can_change_eviction(const struct server *s, struct config_set_needs needs,
                                      struct reply *r)
{
    const struct bytes name = BYTES_OF("maxmemory-policy");

    if (needs.reload)
        reply_config_set_error(r, name,
                               "the policy cannot be set together with a setting that reloads "
                               "files; use two commands");
    else if (!s->meta.has_cluster)
        reply_config_set_error(r, name,
                               "this server does not belong to a cluster yet; try again later");
    else if (s->meta.cluster.feature_level < META_FEATURE_EVICT)
        reply_config_set_error(r, name,
                               "eviction is not available until all servers run a version that "
                               "supports it");
    else
        return true;
    return false;
}

bool admin_config_set_start_async(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args)
{
    static const struct task_kind reload = {.size = sizeof(struct config_set_task),
                                            .outlives_client = true,
                                            .step = reload_files_step,
                                            .cleanup = free_config_set_task};
    static const struct task_kind policy = {.size = sizeof(struct config_set_task),
                                            .outlives_client = true,
                                            .step = eviction_policy_step,
                                            .on_timeout = finish_config_set,
                                            .cleanup = free_config_set_task};
    const struct config_set_needs needs = find_config_set_needs(s, args, n_args);
    struct buf error = buf_new(s->mem);
    struct reply unused = {&error, 2};

    if (!needs.reload && !needs.new_policy) return false;
    s->admin->current_client = c;
    const bool is_valid = validate_all_settings(s, args, n_args, &unused) &&
                          (!needs.new_policy || check_can_change_eviction(s, needs, &unused));
    buf_free(&error);
    if (!is_valid) return false;
    struct task *t = new_config_set_task(s, c, needs.reload ? &reload : &policy, args, n_args);
    if (needs.new_policy) {
        const struct meta_command command = {.kind = META_COMMAND_EVICT, .evict = needs.policy};
        task_submit_request(s, t, request_new_meta_command(s, c->resp, &command));
    }
    task_start(s, t);
    return true;
}

/* ---- REWRITE and RELOAD ---- */

/* A command that the host executes. */
struct host_task {
    struct task task;
    const char *(*poll)(void *ctx, uint64_t *request);
    uint64_t request;
};

static bool host_task_step(struct server *s, struct task *t)
{
    struct host_task *ht = (struct host_task *)(void *)t;
    struct reply r = {&t->reply->bytes, t->resp};
    const char *text = ht->poll == NULL ? "ERR The server is running without a config file"
                                        : ht->poll(s->config.host_ctx, &ht->request);

    if (!has_host_replied(s, text)) return false;
    if (bytes_equal((struct bytes){(const uint8_t *)text, 2}, BYTES_OF("OK")))
        reply_simple(&r, text);
    else
        reply_error(&r, text);
    return true;
}

static void start_host_task(struct server *s, struct client_ctx *c,
                            const char *(*poll)(void *ctx, uint64_t *request))
{
    static const struct task_kind kind = {
        .size = sizeof(struct host_task), .outlives_client = true, .step = host_task_step};
    struct host_task *ht = task_new(s, c, &kind);

    ht->poll = poll;
    task_start(s, &ht->task);
}

void admin_config_rewrite(struct server *s, struct client_ctx *c)
{
    start_host_task(s, c, s->config.config_rewrite);
}

void admin_config_reload(struct server *s, struct client_ctx *c)
{
    start_host_task(s, c, s->config.config_reload_all);
}

void admin_config_set(struct server *s, const struct bytes *args, uint32_t n_args, struct reply *r)
{
    const struct config_set_needs needs = find_config_set_needs(s, args, n_args);

    if (validate_all_settings(s, args, n_args, r) &&
        (!needs.new_policy || check_can_change_eviction(s, needs, r)))
        execute_config_set(s, args, n_args, r);
}

void admin_config_resetstat(struct server *s, struct reply *r)
{
    info_reset_counters(s);
    reply_ok(r);
}
