/* SPDX-License-Identifier: Apache-2.0 */
/* Classifies error replies, and paces retries. See retry.h. */
#include "libclient/retry.h"

#include <netdb.h>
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

/* The errors whose class does not follow from error_code.def, by the start of their text. The
 * first matching row applies. */
static const struct {
    const char *start;
    enum error_class class;
} error_classes[] = {
    /* The server is starting, busy or without its master. */
    {"LOADING ", ERROR_CLASS_TEMPORARY},
    {"BUSY ", ERROR_CLASS_TEMPORARY},
    {"CLUSTERDOWN ", ERROR_CLASS_TEMPORARY},
    {"MASTERDOWN ", ERROR_CLASS_TEMPORARY},
    {"NOMASTERLINK ", ERROR_CLASS_TEMPORARY},
    {"NOREPLICAS ", ERROR_CLASS_TEMPORARY},
    {"ERR max number of clients", ERROR_CLASS_TEMPORARY},
    /* Redis could not start the process that writes a snapshot. */
    {"ERR BGSAVE failed", ERROR_CLASS_TEMPORARY},
    {"ERR Unable to perform background save", ERROR_CLASS_TEMPORARY},
    /* Free space does not help against these limits. */
    {"OOM the value is larger", ERROR_CLASS_PERMANENT},
    {"FULL this database needs a new keyspace", ERROR_CLASS_PERMANENT},
    {"FULL ", ERROR_CLASS_NO_SPACE},
    {"OOM ", ERROR_CLASS_NO_SPACE},
    {"MISCONF ", ERROR_CLASS_NO_SPACE},
    /* A retry is safe after these errors, but waiting alone does not help or is not wanted. */
    {"NOAUTH ", ERROR_CLASS_PERMANENT},
    {"NOSCRIPT ", ERROR_CLASS_PERMANENT},
    {"CLOCKSKEW ", ERROR_CLASS_PERMANENT},
    {"UNBLOCKED ", ERROR_CLASS_PERMANENT},
};

/* Returns whether error_code.def has the code of `reply`, and allows a retry in every row with
 * that code. Texts are not compared, because they differ between releases. */
static bool has_retryable_code(const struct resp_value *reply)
{
    bool is_known = false;

    for (enum error_code code = ERROR_NONE + 1; code < ERROR_END; code++) {
        const struct error_info *row = error_by_code(code);
        if (!has_error_code(reply, row->code)) continue;
        if (row->retry == ERROR_not_retryable || row->retry == ERROR_over_limit) return false;
        is_known = true;
    }
    return is_known;
}

enum error_class classify_error(struct bytes text)
{
    const struct resp_value reply = {.kind = VALUE_ERROR, .text = text};

    for (size_t i = 0; i < sizeof error_classes / sizeof *error_classes; i++)
        if (bytes_start_with(text, error_classes[i].start)) return error_classes[i].class;
    return has_retryable_code(&reply) ? ERROR_CLASS_TEMPORARY : ERROR_CLASS_PERMANENT;
}

bool is_transient_error(const struct resp_value *reply)
{
    return reply->kind == VALUE_ERROR && classify_error(reply->text) == ERROR_CLASS_TEMPORARY;
}

bool is_transient_or_full_error(const struct resp_value *reply)
{
    return reply->kind == VALUE_ERROR && classify_error(reply->text) != ERROR_CLASS_PERMANENT;
}

bool is_transient_connect_error(const char *error)
{
    static const char auth[] = "AUTH: ";

    if (strncmp(error, auth, strlen(auth)) == 0)
        return classify_error(bytes_of_str(error + strlen(auth))) == ERROR_CLASS_TEMPORARY;
    return strstr(error, gai_strerror(EAI_AGAIN)) != NULL;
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
