/* SPDX-License-Identifier: Apache-2.0 */
/* Reloads the credentials. See credentials_reload.h. */
#include "host/credentials_reload.h"

#include <stdlib.h>
#include <time.h>

#include "base/hash.h"
#include "host/loop/loop_state.h"
#include "host/os/allocation.h"

/* A failed load is repeated once after this time. The first attempt may have read the old
 * certificate and the new key, while the operator or Kubernetes was replacing both. */
enum { RETRY_MS = 50 };

struct tls_reload {
    struct loop *loop;
    struct tls_credentials *credentials;
    uv_timer_t timer;
    uint64_t interval_ms;
    uint64_t warnings_hash; /* A hash of the last reload's warnings. */
};

struct loaded_credentials {
    struct tls_credentials *credentials;
    uint64_t interval_ms;
    struct config_problems problems;
};

/* ---- the reload thread ---- */

static struct loaded_credentials *load_credentials_once(const struct config *c,
                                                        struct config_error *why)
{
    struct loaded_credentials *l = calloc_or_exit(1, sizeof *l);

    l->interval_ms = c->tls_auto_reload_ns / NS_PER_MS;
    l->credentials = tls_credentials_load(c, &l->problems);
    if (l->credentials != NULL) return l;
    check(!config_has_no_error(&l->problems, why));
    free(l);
    return NULL;
}

static void *load_credentials_with_retry(void *ctx, const struct config *c,
                                         struct config_error *why)
{
    struct loaded_credentials *l = load_credentials_once(c, why);

    (void)ctx;
    if (l != NULL) return l;
    nanosleep(&(struct timespec){.tv_nsec = RETRY_MS * NS_PER_MS}, NULL);
    return load_credentials_once(c, why);
}

/* ---- the event loop ---- */

static void on_auto_reload_timer(uv_timer_t *timer)
{
    const struct tls_reload *r = timer->data;

    /* Skip this periodic reload if one is still running. Otherwise reloads that take longer than
     * the interval would keep CONFIG SET waiting forever. */
    if (!r->loop->is_exiting && !reload_is_running(r->loop->reload))
        reload_request(r->loop->reload, RELOAD_TLS);
}

static void set_auto_reload_interval(struct tls_reload *r, uint64_t ms)
{
    if (ms == r->interval_ms) return;
    r->interval_ms = ms;
    if (ms == 0)
        uv_timer_stop(&r->timer);
    else
        uv_timer_start(&r->timer, on_auto_reload_timer, ms, ms);
}

static void log_certificates(const struct tls_reload *r)
{
    static const char *const names[TLS_SETS] = {"TLS", "TLS peer"};

    for (unsigned i = 0; i < TLS_SETS; i++) {
        const struct tls_set_info *set = &r->credentials->sets[i];
        if (set->times.expiry_s != 0)
            log_linef(r->loop->log, LOG_INFO,
                      "%s certificate in use: %s, issued by %s, serial %s, expires on %s; "
                      "trusted authorities: %d",
                      names[i], set->subject.at, set->issuer.at, set->serial.at,
                      certificate_format_time(set->times.expiry_s).at,
                      (set->n_authorities > 0 ? set : &r->credentials->sets[TLS_SET_MAIN])
                          ->n_authorities);
        else if (set->n_authorities > 0)
            log_linef(r->loop->log, LOG_INFO, "%s authorities in use: %d", names[i],
                      set->n_authorities);
    }
}

/* Logs warnings, such as for a certificate that expires soon, unless the previous reload had the
 * same warnings. */
static void log_new_warnings(struct tls_reload *r, const struct config_problems *p)
{
    uint64_t hash = 0;

    for (unsigned i = 0; i < p->n_listed; i++)
        hash += hash64(bytes_of_str(p->listed[i].text));
    for (unsigned i = 0; hash != r->warnings_hash && i < p->n_listed; i++)
        log_line(r->loop->log, LOG_WARNING, p->listed[i].text);
    r->warnings_hash = hash;
}

static void free_loaded_credentials(void *loaded)
{
    struct loaded_credentials *l = loaded;

    tls_credentials_free(l->credentials);
    free(l);
}

static bool install_credentials(void *ctx, void *loaded)
{
    struct tls_reload *r = ctx;
    struct loaded_credentials *l = loaded;
    const struct tls_credentials old = *r->credentials;
    const bool changed = memcmp(old.digest, l->credentials->digest, sizeof old.digest) != 0;

    if (changed) {
        *r->credentials = *l->credentials;
        *l->credentials = old;
        if (r->loop->io != NULL) io_proxy_set_credentials(r->loop->io, r->credentials);
        log_certificates(r);
    }
    log_new_warnings(r, &l->problems);
    set_auto_reload_interval(r, l->interval_ms);
    free_loaded_credentials(l);
    return changed;
}

struct tls_reload *tls_reload_new(struct loop *loop, struct tls_credentials *credentials)
{
    struct tls_reload *r = calloc_or_exit(1, sizeof *r);

    r->loop = loop;
    r->credentials = credentials;
    check(uv_timer_init(&loop->uv, &r->timer) == 0);
    r->timer.data = r;
    set_auto_reload_interval(r,
                             reload_current_config(loop->reload)->tls_auto_reload_ns / NS_PER_MS);
    reload_register(loop->reload, RELOAD_TLS,
                    &(struct reloader){.description = "the TLS files",
                                       .load = load_credentials_with_retry,
                                       .install = install_credentials,
                                       .discard = free_loaded_credentials,
                                       .ctx = r});
    log_certificates(r);
    return r;
}

void tls_reload_free(struct tls_reload *r)
{
    free(r);
}
