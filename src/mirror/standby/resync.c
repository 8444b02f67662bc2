/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the search for a difference (diff/difference.h) during a session's setup. See session.h. */
#include "base/text.h"
#include "mirror/standby/session.h"

enum { ATTEMPTS_MAX = 3 };

struct resync {
    struct session *s;
    struct scanner sides[N_SIDES];
    uint64_t report_due_ms;
};

/* Asks the source to keep the logs after its snapshots. Failures do not matter. */
static void report_to_source(void *context)
{
    struct resync *r = context;

    if (clock_ms() < r->report_due_ms) return;
    r->report_due_ms = clock_ms() + HEARTBEAT_MS;
    session_report(r->s, 0);
}

/* Returns NULL, or the scanner that has failed. */
static const struct scanner *open_scanners(struct resync *r)
{
    const struct mirror_options *o = r->s->standby->options;

    for (int side = 0; side < N_SIDES; side++) {
        struct scanner *c = &r->sides[side];
        if (!scanner_open(c, &r->s->mem, (enum side)side, side == SIDE_SOURCE ? &o->from : &o->to))
            return c;
        c->on_progress = report_to_source;
        c->context = r;
    }
    return NULL;
}

static enum mirror_result handle_failure(struct session *s, const char *keyspace,
                                         const struct scanner *failed)
{
    if (!failed->is_error_permanent && ++s->standby->n_failed_comparisons < ATTEMPTS_MAX)
        return session_fail(s, NULL, MIRROR_RETRY, "%s", failed->error);
    mirror_print(keyspace, "all keys will be copied; %s", failed->error);
    return MIRROR_OK;
}

enum mirror_result session_find_difference(struct session *s,
                                           const struct difference_request *request,
                                           struct difference *out)
{
    struct resync *r = mem_alloc_zeroed(&s->mem, sizeof *r);
    enum mirror_result result = MIRROR_OK;
    char name[KEYSPACE_NAME_SIZE];

    r->s = s;
    copy_to_str(name, sizeof name, request->keyspace);
    mirror_print(name, request->skips_keys ? "copying the locks and request ids"
                                           : "comparing the target with the source");
    const struct scanner *failed = open_scanners(r);
    if (failed == NULL) failed = difference_find(r->sides, request, out);
    if (failed == NULL && !request->skips_keys)
        mirror_print(name, "keys that differ: %llu", (unsigned long long)out->n_keys);
    if (failed != NULL) result = handle_failure(s, name, failed);
    for (int side = 0; side < N_SIDES; side++)
        scanner_close(&r->sides[side]);
    mem_free(&s->mem, r, sizeof *r);
    return result;
}
