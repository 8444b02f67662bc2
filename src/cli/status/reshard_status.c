/* SPDX-License-Identifier: Apache-2.0 */
/* Describes the running resharding for `sennit status` and `sennit keyspace`. */
#include "cli/status/reshard_status.h"

#include "base/utf8.h"

bool reshard_format_progress(const struct resp_value *info, char text[RESHARD_TEXT_MAX])
{
    const struct bytes phase = row_get_text(info, "reshard_phase");
    const long long percent = row_get_integer(info, "reshard_progress");
    const struct bytes awaited = row_get_text(info, "reshard_waiting_for");
    char lag[UNIT_TEXT_MAX];

    if (phase.len == 0) return false;
    if (bytes_equal(phase, BYTES_OF("cleaning")))
        snprintf(text, RESHARD_TEXT_MAX, "deleting the old copies of the keys");
    else if (bytes_equal(phase, BYTES_OF("sealing")))
        snprintf(text, RESHARD_TEXT_MAX, "cutting over");
    else if (awaited.len > 0)
        snprintf(text, RESHARD_TEXT_MAX, "%lld %% copied, waiting for server %.*s", percent,
                 BYTES_ARGS(awaited));
    else
        snprintf(text, RESHARD_TEXT_MAX, "%lld %% copied, %s of new writes pending", percent,
                 format_human_size((uint64_t)row_get_integer(info, "reshard_lag_bytes"), lag));
    return true;
}

static void print_resharding(FILE *out, const struct resp_value *info, const char *progress)
{
    const struct bytes name = row_get_text(info, "reshard_keyspace"),
                       failure = row_get_text(info, "reshard_last_failure"),
                       mode = row_get_text(info, "reshard_mode");
    const long long shards = row_get_integer(info, "reshard_shards");
    char text[STATUS_TEXT_MAX];

    fputc('\n', out);
    if (mode.len > 0)
        snprintf(text, sizeof text, "changing %.*s to MODE %.*s: %s", BYTES_ARGS(name),
                 BYTES_ARGS(mode), progress);
    else
        snprintf(text, sizeof text, "resharding %.*s into %lld new shard%s: %s", BYTES_ARGS(name),
                 shards, shards == 1 ? "" : "s", progress);
    print_wrapped(out, terminal_width(), 2, text);
    fputc('\n', out);
    if (failure.len == 0) return;
    snprintf(text, sizeof text, "  attempt %lld; the previous attempt ended because %.*s",
             (long long)row_get_integer(info, "reshard_attempt"), BYTES_ARGS(failure));
    print_wrapped(out, terminal_width(), 2, text);
    fputc('\n', out);
}

void reshard_format_cancellation(const struct resp_value *info, char text[STATUS_TEXT_MAX])
{
    const struct bytes cause = row_get_text(info, "reshard_last_failure");
    struct bytes rest = row_get_text(info, "reshard_failed_key");
    char key[96];
    const int len = (int)utf8_escape(&rest, key, sizeof key);

    snprintf(text, STATUS_TEXT_MAX, "%s%.*s%s%.*s%s%s", cause.len > 0 ? ", because " : "",
             BYTES_ARGS(cause), len > 0 ? " ('" : "", len, key, rest.len > 0 ? "..." : "",
             len > 0 ? "')" : "");
}

static void print_cancellation(FILE *out, const struct resp_value *info)
{
    const struct bytes name = row_get_text(info, "reshard_keyspace");
    char cause[STATUS_TEXT_MAX], text[2 * STATUS_TEXT_MAX];

    reshard_format_cancellation(info, cause);
    snprintf(text, sizeof text, "the last resharding of %.*s was cancelled%s", BYTES_ARGS(name),
             cause);
    fputc('\n', out);
    print_wrapped(out, terminal_width(), 2, text);
    fputc('\n', out);
}

void reshard_status_print(FILE *out, const struct cluster_snapshot *snap)
{
    char progress[RESHARD_TEXT_MAX];

    for (uint32_t i = 0; i < snap->n_keyspaces; i++) {
        const struct resp_value *info = snap->keyspace_infos[i].reply;

        if (reshard_format_progress(info, progress))
            print_resharding(out, info, progress);
        else if (row_get_text(info, "reshard_failed_key").len > 0)
            print_cancellation(out, info);
        else
            continue;
        return;
    }
}
