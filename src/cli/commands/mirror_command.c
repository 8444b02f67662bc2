/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the help and the options of `sennit mirror`. See mirror.h. */
#include <string.h>

#include "base/text.h"
#include "cli/cli.h"
#include "cli/connection.h"
#include "libclient/job_mode.h"
#include "mirror/mirror.h"

enum { TIMEOUT_S_MAX = 86400 };

static const char help[] =
    "usage: sennit mirror --from HOST:PORT --to HOST:PORT [options] --all\n"
    "       sennit mirror --from HOST:PORT --to HOST:PORT [options] KEYSPACE...\n"
    "       sennit mirror --to HOST:PORT --promote [KEYSPACE...]\n"
    "       sennit mirror --to HOST:PORT --accept-source [KEYSPACE...]\n"
    "\n"
    "  Copies a cluster or some of its keyspaces into another cluster, and then keeps\n"
    "  applying their changes. The target is read-only until you promote it, and\n"
    "  always has whole transactions. The target stores the progress, so you can stop\n"
    "  the command at any time, or run it on two machines.\n"
    "\n"
    "  --from HOST:PORT         any server of the source cluster\n"
    "  --to HOST:PORT           any server of the target cluster\n"
    "  --all                    mirror all keyspaces, including future ones, and the\n"
    "                           functions and users\n"
    "  --prefix PREFIX          copy or compare only the keys that start with PREFIX;\n"
    "                           may be repeated; such a copy is no standby\n"
    "  --promote                stop the mirror and make the target writable, without\n"
    "                           contacting the source\n"
    "  --compare                copy nothing; print the keys that differ, and exit\n"
    "                           with 1 if there are any\n"
    "  --json                   print the result of --compare as JSON\n"
    "  --resnapshot             if the source no longer has the next changes, take a\n"
    "                           new snapshot instead of stopping\n"
    "  --replace                start with a new snapshot, which replaces the data\n"
    "                           in the target; the target must have MIRROR yes\n"
    "  --accept-source          let the next mirror, or the job of mirror-from, run\n"
    "                           once as if with --replace; copy nothing\n"
    "  --no-regions             also copy keyspaces to servers outside their REGIONS\n"
    "  --switch                 compare, make the source read-only, wait for its last\n"
    "                           change, promote the target and exit\n"
    "  --no-compare             switch without comparing the keys\n"
    "  --timeout TIME           undo --switch if the last change has not arrived\n"
    "                           after this time (default 30s); --compare waits as\n"
    "                           long for a target that does not advance\n" HELP_VERIFY
    "  --profile FILE           file with connection options, or none; applies only to\n"
    "                           the cluster whose address it lists\n"
    "\n"
    "Connection to the source:\n"
    "  --from-profile FILE      profile of the source, instead of --from\n"
    "  --from-user NAME         user to log in as\n"
    "  --from-password-file FILE\n"
    "                           file that contains the password for AUTH\n"
    "  --from-tls               connect with TLS; implied by the next four options\n"
    "  --from-cacert FILE       authorities to trust (default: those of the system)\n"
    "  --from-cert FILE         client certificate, if the server requires one\n"
    "  --from-key FILE          its private key, unless the key is in the same file\n"
    "  --from-sni NAME          name to verify, instead of the host in the address\n"
    "\n"
    "Connection to the target:\n"
    "  --to-profile FILE        profile of the target, instead of --to\n"
    "  --to-user NAME           user to log in as\n"
    "  --to-password-file FILE  file that contains the password for AUTH\n"
    "  --to-tls                 connect with TLS; implied by the next four options\n"
    "  --to-cacert FILE         authorities to trust (default: those of the system)\n"
    "  --to-cert FILE           client certificate, if the server requires one\n"
    "  --to-key FILE            its private key, unless the key is in the same file\n"
    "  --to-sni NAME            name to verify, instead of the host in the address\n"
    "\n"
    "example: keep a standby cluster for disaster recovery\n"
    "  sennit mirror --from eu1:6379 --to dr1:6379 --all\n";

/* clang-format off */
#define SIDE_OPTIONS(prefix, o) \
    {prefix, .value = &(o)->server, .value_hint = "HOST:PORT"}, \
    {prefix "-profile", .value = &(o)->profile_flag, .value_hint = "a file, or none"}, \
    {prefix "-user", .value = &(o)->login.user, .value_hint = "a name"}, \
    {prefix "-password-file", .value = &(o)->login.password_file, .value_hint = "a file"}, \
    {prefix "-tls", .flag = &(o)->login.tls}, \
    {prefix "-cacert", .value = &(o)->login.cacert, .value_hint = "a file"}, \
    {prefix "-cert", .value = &(o)->login.cert, .value_hint = "a file"}, \
    {prefix "-key", .value = &(o)->login.key, .value_hint = "a file"}, \
    {prefix "-sni", .value = &(o)->login.sni, .value_hint = "a host name"}
/* clang-format on */

static bool is_side_given(const struct connection *side)
{
    return side->server != NULL ||
           (side->profile_flag != NULL && strcmp(side->profile_flag, PROFILE_NONE) != 0);
}

/* Loads the options of one cluster. `shared_profile` is the value of --profile, which applies only
 * if that profile lists the cluster's address. */
static int load_side(struct connection *side, const char *flag, const char *shared_profile,
                     struct cli_target *out)
{
    const bool has_own_profile = side->profile_flag != NULL;

    if (!has_own_profile) side->profile_flag = shared_profile;
    if (connection_load_side(side, flag, out) != 0) return 2;
    return has_own_profile ? connection_require_named_profile(side, flag) : 0;
}

static int check_choice_of_keyspaces(const struct connection sides[2],
                                     const struct mirror_options *o, bool is_all, bool promotes)
{
    const struct arg_list *keyspaces = &o->keyspaces;

    if (promotes && (!is_side_given(&sides[1]) || o->is_switchover || o->may_replace))
        return usage_error("mirror: --promote requires --to, and cannot be combined with --switch "
                           "or --replace");
    if (o->accepts_source && (!is_side_given(&sides[1]) || is_side_given(&sides[0]) || promotes ||
                              o->compares || o->is_switchover || o->may_replace))
        return usage_error("mirror: --accept-source requires --to, and cannot be combined with "
                           "--from, --promote, --compare, --switch or --replace");
    if (!promotes && !o->accepts_source &&
        (!is_side_given(&sides[0]) || !is_side_given(&sides[1]) || (keyspaces->n == 0 && !is_all)))
        return usage_error("mirror: --from, --to and a keyspace are required, or --all instead of "
                           "the keyspace; see `sennit mirror --help`");
    if (o->compares && (promotes || o->is_switchover || o->may_replace || o->may_resnapshot))
        return usage_error("mirror: --compare cannot be combined with --promote, --switch, "
                           "--replace or --resnapshot");
    if (o->prefixes.n > 0 && (is_all || o->is_switchover || promotes || o->accepts_source))
        return usage_error("mirror: --prefix cannot be combined with --all, --switch, --promote or "
                           "--accept-source, because a partial copy is no standby");
    if (o->skips_comparison && !o->is_switchover)
        return usage_error("mirror: --no-compare requires --switch");
    if (o->prints_json && !o->compares) return usage_error("mirror: --json requires --compare");
    if (is_all && keyspaces->n > 0)
        return usage_error("mirror: --all cannot be combined with names of keyspaces");
    for (struct arg_list earlier = *keyspaces; --earlier.n >= 0;) {
        const char *name = keyspaces->items[earlier.n];
        if (arg_list_contains(&earlier, name))
            return usage_error("mirror: keyspace '%s' is named twice", name);
        if (!manifest_is_valid_name(bytes_of_str(name)))
            return print_problem("%s: %s", name, error_by_code(ERROR_NOKEYSPACE)->text);
    }
    return 0;
}

static int parse_mirror_options(int n, const char *const *args, struct connection sides[2],
                                struct mirror_options *o, bool *promotes)
{
    bool is_all = false;
    const char *timeout = NULL, *profile = NULL;
    int64_t seconds = 30;
    const struct cli_option options[] = {
        SIDE_OPTIONS("--from", &sides[0]),
        SIDE_OPTIONS("--to", &sides[1]),
        {"--profile", .value = &profile, .value_hint = "a file, or none"},
        VERIFY_OPTIONS(&o->verify),
        {"--prefix", .values = &o->prefixes, .value_hint = "the start of a key"},
        {"--all", .flag = &is_all},
        {"--promote", .flag = promotes},
        {"--compare", .flag = &o->compares},
        {"--json", .flag = &o->prints_json},
        {"--resnapshot", .flag = &o->may_resnapshot},
        {"--replace", .flag = &o->may_replace},
        {"--accept-source", .flag = &o->accepts_source},
        {"--no-regions", .flag = &o->ignores_regions},
        {"--no-compare", .flag = &o->skips_comparison},
        {"--switch", .flag = &o->is_switchover},
        /* For a server whose setting mirror-from has been removed. */
        {"--unregister", .flag = &o->only_unregisters},
        {"--timeout", .value = &timeout, .value_hint = "a number of seconds"},
        {0}};

    if (cli_parse_args("mirror", options, NULL, n, args, &o->keyspaces) != 0) return 2;
    const int code = check_choice_of_keyspaces(sides, o, is_all, *promotes);
    if (code != 0) return code;
    const char *error = verify_options_parse(&o->verify);
    if (error != NULL) return usage_error("mirror: %s", error);
    if (timeout != NULL && !o->is_switchover && !o->compares)
        return usage_error("mirror: --timeout requires --switch or --compare");
    if (timeout != NULL && (!parse_count_or_duration(bytes_of_str(timeout), 1000000000, &seconds) ||
                            seconds < 1 || seconds > TIMEOUT_S_MAX))
        return usage_error("mirror: --timeout must be 1 to %d seconds", TIMEOUT_S_MAX);
    o->timeout_ms = (uint64_t)seconds * 1000;
    if (!*promotes && !o->accepts_source && load_side(&sides[0], "--from", profile, &o->from) != 0)
        return 2;
    return load_side(&sides[1], "--to", profile, &o->to);
}

int command_mirror(int n, const char *const *args)
{
    static struct connection sides[2];
    struct mirror_options options = {0};
    bool promotes = false;

    if (print_help_if_requested(help, n, args)) return 0;
    const int code = parse_mirror_options(n, args, sides, &options, &promotes);
    if (code != 0) return code;
    if (job_mode_is_enabled()) return mirror_run_job(&options);
    if (options.only_unregisters) return usage_error("mirror: only a server uses --unregister");
    if (options.accepts_source) return mirror_accept_source(&options);
    if (options.compares) return mirror_compare(&options);
    return promotes ? mirror_promote(&options) : mirror_run(&options);
}
