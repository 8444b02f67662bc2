/* SPDX-License-Identifier: Apache-2.0 */
/* Implements switch.h. */
#include "mirror/switch/switch.h"

#include "base/text.h"
#include "libclient/report.h"
#include "mirror/feed/source.h"

/* The source counts as a running mirror of a third cluster if it had contact with that cluster
 * within this time. */
enum { RECENT_CONTACT_MS = 3 * HEARTBEAT_MS };

enum mirror_result mirror_switch_fail_in_source(struct mirror_switch *m)
{
    return target_set_error(&m->target,
                            source_has_refused(&m->source) ? MIRROR_FAILED : MIRROR_RETRY,
                            "source: %s", m->source.link.error);
}

enum mirror_result mirror_switch_inspect(struct mirror_switch *m, const char *keyspace,
                                         bool is_promoted, bool *is_read_only)
{
    const struct resp_value *info = feed_reader_query(&m->source,
                                                      COMMAND_WORDS("KEYSPACE", "INFO", keyspace));
    const int64_t contact_ms = row_get_integer(info, "mirror_contact_ms");
    const bool is_mirror = row_get_text(info, "mirror").len > 0;

    if (info == NULL) return mirror_switch_fail_in_source(m);
    if (is_read_only != NULL) *is_read_only = is_mirror;
    m->stays_frozen |= is_mirror && !is_promoted;
    if (is_promoted && !is_mirror)
        return target_set_error(&m->target, MIRROR_FAILED,
                                "the target has already been promoted, but the source is "
                                "writable; their data may differ");
    /* Only a contact during this command shows that the other mirror has not stopped since. */
    if (!is_promoted && contact_ms >= 0 && contact_ms < RECENT_CONTACT_MS)
        return target_set_error(&m->target,
                                (uint64_t)contact_ms < clock_ms() - m->opened_ms ? MIRROR_FAILED
                                                                                 : MIRROR_RETRY,
                                "the source is itself a running mirror; switch over to the "
                                "source first");
    return MIRROR_OK;
}

static enum mirror_result set_read_only(struct mirror_switch *m, const char *keyspace,
                                        bool is_read_only)
{
    const char *const args[] = {"KEYSPACE", "ALTER", keyspace, "MIRROR",
                                is_read_only ? "yes" : "no"};

    if (feed_reader_query(&m->source, 5, args) == NULL) return mirror_switch_fail_in_source(m);
    mirror_print(keyspace, "the source is %s", is_read_only ? "read-only" : "writable again");
    return MIRROR_OK;
}

enum mirror_result mirror_switch_freeze(struct mirror_switch *m, const char *keyspace,
                                        bool is_read_only)
{
    const enum mirror_result result = set_read_only(m, keyspace, true);

    /* A request without a reply may have taken effect. */
    if (!is_read_only && result != MIRROR_FAILED)
        carried_set(&m->frozen, "", bytes_of_str(keyspace), true);
    return result;
}

static enum mirror_result unfreeze_all(struct mirror_switch *m)
{
    struct buf remaining = buf_new(&m->target.mem);
    char name[KEYSPACE_NAME_SIZE];
    struct bytes text;

    for (struct cursor in = cursor_of(buf_bytes(&m->frozen)); get_blob(&in, &text);) {
        copy_to_str(name, sizeof name, text);
        const enum mirror_result result = set_read_only(m, name, false);
        if (result == MIRROR_RETRY) buf_put_blob(&remaining, text);
        m->stays_frozen |= result == MIRROR_FAILED;
    }
    buf_free(&m->frozen);
    m->frozen = remaining;
    if (remaining.len == 0 && !m->stays_frozen) return MIRROR_OK;
    return target_set_error(&m->target, remaining.len > 0 ? MIRROR_RETRY : MIRROR_FAILED,
                            "the source may still be read-only; repeat the switchover, or send "
                            "KEYSPACE ALTER name MIRROR no to the source for each keyspace");
}

static enum switch_result run_step(void *context, enum switch_step step)
{
    struct mirror_switch *m = context;
    const enum mirror_result result = step == STEP_UNDO ? unfreeze_all(m)
                                                        : m->run_step(m->context, step);

    if (result == MIRROR_OK) return SWITCH_DONE;
    return switchover_explain(&m->driver, result == MIRROR_RETRY ? SWITCH_PENDING : SWITCH_FAILED,
                              "%s%s", m->target.error,
                              step != STEP_PROMOTE
                                  ? ""
                                  : "; the source stays read-only, because the "
                                    "target may be writable; run this command again");
}

bool mirror_switch_open(struct mirror_switch *m, const struct mirror_options *options)
{
    static const struct feed_reader_options reading = {0};
    const bool is_open = target_open(&m->target, &options->to) == MIRROR_OK;

    m->target.deadline_ms = 1; /* The driver does the retrying. */
    m->opened_ms = clock_ms();
    m->frozen = buf_new(&m->target.mem);
    m->driver = (struct switchover){.run_step = run_step,
                                    .context = m,
                                    .timeout_ms = options->timeout_ms,
                                    .skips_comparison = options->skips_comparison};
    if (!is_open) return print_failure("%s", m->target.error);
    return feed_reader_open(&m->source, &options->from, &reading) ||
           print_failure("source: %s", m->source.link.error);
}

void mirror_switch_close(struct mirror_switch *m)
{
    buf_free(&m->frozen);
    feed_reader_close(&m->source);
    target_close(&m->target);
}
