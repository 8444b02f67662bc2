/* SPDX-License-Identifier: Apache-2.0 */
/* Classifies error replies, and paces retries. See retry.h. */
#include "libclient/retry.h"

#include <string.h>
#include <time.h>

#include "data/error_code.h"
#include "libclient/job_mode.h"

/* ---- error replies ---- */

bool has_error_code(const struct resp_value *reply, const char *code)
{
    const size_t len = strlen(code);

    return reply->kind == VALUE_ERROR && reply->text.len > len &&
           memcmp(reply->text.at, code, len) == 0 && reply->text.at[len] == ' ';
}

static bool has_any_error_code(const struct resp_value *reply, const char *const *codes)
{
    while (*codes != NULL && !has_error_code(reply, *codes))
        codes++;
    return *codes != NULL;
}

/* Returns whether error_code.def has the code of `reply`, and allows a retry in every row with
 * that code. Texts are not compared, because they differ between releases. */
static bool has_retryable_code(const struct resp_value *reply)
{
    bool is_known = false;

    for (enum error_code code = ERROR_NONE + 1; code < ERROR_END; code++) {
        const struct error_info *row = error_by_code(code);
        if (!has_error_code(reply, row->code)) continue;
        if (row->retry == ERROR_not_retryable) return false;
        is_known = true;
    }
    return is_known;
}

static bool is_full_error(const struct resp_value *reply)
{
    return has_error_code(reply, "FULL") || has_error_code(reply, "OOM");
}

bool is_transient_error(const struct resp_value *reply)
{
    /* The temporary errors of Redis, which have no row in error_code.def. */
    static const char *const redis[] = {"LOADING", "CLUSTERDOWN", "BUSY", "NOMASTERLINK", NULL};
    /* A retry is safe after these errors, but waiting alone does not help or is not wanted. */
    static const char *const need_action[] = {"NOAUTH", "NOSCRIPT", "CLOCKSKEW", "UNBLOCKED", NULL};

    if (reply->kind != VALUE_ERROR || is_full_error(reply) ||
        has_any_error_code(reply, need_action))
        return false;
    return has_any_error_code(reply, redis) || has_retryable_code(reply);
}

bool is_transient_or_full_error(const struct resp_value *reply)
{
    return is_transient_error(reply) || is_full_error(reply);
}

/* ---- waiting ---- */

void sleep_ms(unsigned ms)
{
    struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};

    job_mode_send_heartbeat();
    nanosleep(&left, NULL);
}

uint64_t clock_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

struct retry retry_begin(uint64_t timeout_ms, unsigned pause_ms)
{
    return (struct retry){clock_ms() + timeout_ms, pause_ms};
}

bool retry_has_expired(const struct retry *r)
{
    return clock_ms() >= r->deadline_ms;
}

bool retry_wait(const struct retry *r)
{
    if (retry_has_expired(r)) return false;
    sleep_ms(r->pause_ms);
    return true;
}
