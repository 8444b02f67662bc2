/* SPDX-License-Identifier: Apache-2.0 */
/* Chooses the protocol of `sennit mirror` by the feature levels of both clusters. See mirror.h. */
#include "libclient/report.h"
#include "mirror/diff/compare.h"
#include "mirror/feed/parse.h"
#include "mirror/legacy/legacy.h"
#include "mirror/standby/session.h"

enum { PROBE_PAUSE_MS = 200 };

/* Finds out whether a cluster has feature level 5, which the catalog stream needs too. Returns
 * false after printing an error. The caller must close the link. */
static bool open_and_probe(struct cluster_link *l, const struct cli_target *address,
                           const char *side, bool *has_level_5)
{
    const struct resp_value *reply = NULL;
    bool ok = link_open_at_least_one(l, address, CALL_TIMEOUT_MS);

    if (!ok) print_problem("%s: %s", side, l->is_denied ? l->error : l->client.error);
    for (bool has_warned = false; ok; has_warned = true) {
        reply = l->is_open || link_reconnect(l)
                    ? link_call(l, COMMAND_WORDS("KEYSPACE", "FEED", "*"))
                    : NULL;
        if (reply != NULL && !is_transient_error(reply)) break;
        if (!has_warned) print_problem("%s: the cluster is not ready; retrying", side);
        link_avoid_server(l);
        sleep_ms(PROBE_PAUSE_MS);
    }
    if (ok && (has_error_code(reply, "NOPERM") || has_error_code(reply, "NOAUTH"))) {
        print_problem("%s: %.*s", side, BYTES_ARGS(reply->text));
        ok = false;
    }
    *has_level_5 = ok && reply->kind == VALUE_ARRAY;
    return ok;
}

static bool probe_level(const struct cli_target *address, const char *side, bool *has_level_5)
{
    struct cluster_link l;
    const bool ok = open_and_probe(&l, address, side, has_level_5);

    link_close(&l);
    return ok;
}

/* `side` is a cluster that is below feature level 5. */
static int run_below_level_5(const struct mirror_options *options, const char *side)
{
    if (options->keyspaces.n == 0)
        return print_problem("--all requires feature level 5, which the %s lacks; finish its "
                             "upgrade, or name the keyspaces",
                             side);
    print_problem("warning: the %s is below feature level 5, so each shard is mirrored by itself, "
                  "without locks and keyspace changes; restart this command after the upgrade",
                  side);
    return legacy_mirror_run(options);
}

/* Returns whether the target may have keys with the prefixes through its copy of `default`, even if
 * another keyspace of the source has adopted those keys. `stream` has the prefixes in its name. */
static bool may_follow_adoption(const struct mirror_options *options, struct bytes stream)
{
    struct target t;
    struct target_keyspace *k;
    struct keyspace_state state;
    struct stream_name_parts name;
    bool follows = target_open(&t, &options->to) == MIRROR_OK &&
                   target_get(&t, BYTES_OF("default"), &k) == MIRROR_OK &&
                   get_saved_state(k, &state) && parse_feed_stream_name(stream, &name) &&
                   bytes_equal(keyspace_state_prefixes(&state), name.prefixes);

    for (int i = 0; !follows && t.link.is_open && i < options->prefixes.n; i++) {
        const struct bytes owner = manifest_key_prefix(bytes_of_str(options->prefixes.items[i]));
        follows = owner.len > 0 && target_get(&t, owner, &k) == MIRROR_OK &&
                  get_saved_state(k, &state) && (state.flags & KEYSPACE_IS_ADOPTED) != 0;
    }
    target_close(&t);
    return follows;
}

/* Returns whether a cluster accepts the values of --prefix, and prints an error if not. The target
 * needs the same feature level as the source, because it stores the names of the streams. */
static bool accepts_prefixes(const struct mirror_options *options, const struct cli_target *address,
                             const char *side)
{
    const struct resp_value *catalog = NULL;
    struct feed_reader r;

    if (options->prefixes.n == 0) return true;
    bool ok = feed_reader_open(&r, address,
                               &(struct feed_reader_options){.prefixes = &options->prefixes}) &&
              (catalog = feed_reader_list_streams(&r, "*")) != NULL;
    const bool is_source = address == &options->from;
    const bool skips_default = ok && is_source && catalog->n == 1 &&
                               arg_list_contains(&options->keyspaces, "default") &&
                               may_follow_adoption(options, value_text(catalog + 1));

    for (int i = 0; ok && is_source && i < options->keyspaces.n; i++)
        ok = (skips_default && strcmp(options->keyspaces.items[i], "default") == 0) ||
             feed_check_prefixes(&r.link, &options->prefixes, options->keyspaces.items[i]);
    if (!ok) print_problem("%s: cannot use --prefix: %s", side, r.link.error);
    feed_reader_close(&r);
    return ok;
}

static bool both_accept_prefixes(const struct mirror_options *options)
{
    return accepts_prefixes(options, &options->from, "source") &&
           accepts_prefixes(options, &options->to, "target");
}

/* The standby reuses the link to the source, because that cluster is usually distant. */
int mirror_run(const struct mirror_options *options)
{
    struct cluster_link source;
    bool is_source_new = false, is_target_new = false;
    const bool ok = open_and_probe(&source, &options->from, "source", &is_source_new) &&
                    probe_level(&options->to, "target", &is_target_new) &&
                    both_accept_prefixes(options);
    const bool is_standby = ok && is_source_new && is_target_new;
    const int code = is_standby ? standby_run(options, &source) : 1;

    link_close(&source);
    return ok && !is_standby ? run_below_level_5(options, is_source_new ? "target" : "source")
                             : code;
}

int mirror_compare(const struct mirror_options *options)
{
    bool is_source_new, is_target_new;

    if (!probe_level(&options->from, "source", &is_source_new) ||
        !probe_level(&options->to, "target", &is_target_new) || !both_accept_prefixes(options))
        return 1;
    if (is_source_new && is_target_new) return mirror_compare_clusters(options);
    return print_problem(
        "--compare requires feature level 5, which the %s lacks; finish its upgrade",
        is_source_new ? "target" : "source");
}

int mirror_promote(const struct mirror_options *options)
{
    bool is_target_new;

    if (!probe_level(&options->to, "target", &is_target_new)) return 1;
    if (is_target_new) return standby_promote(options);
    return print_problem(
        "--promote requires feature level 5, which the target lacks; send KEYSPACE "
        "ALTER name MIRROR no for each keyspace");
}
