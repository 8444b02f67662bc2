/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the steps of a switch and a rollback. */
#include "cli/migrate/switch_steps.h"

#include <stdio.h>
#include <stdlib.h>

#define CONNECTION_NAME "sennit-switch"
#define PAUSE_MS "30000"
#define TEN_YEARS_MS "315360000000"

static bool sennit_replied(const struct switch_master *m, enum apply_result result)
{
    if (result != APPLY_OK) problem("%s", apply_error(m->apply));
    return result == APPLY_OK;
}

/* ---- connecting ---- */

static bool open_master(struct switch_session *s, const struct source_master *found)
{
    const struct target target = {found->address, s->options->source.credentials};
    struct switch_master *m = &s->masters[s->n_masters++];

    if (!source_open(&m->source, &target) || !source_fence(&m->source, CONNECTION_NAME))
        return source_report(&m->source);
    m->apply = apply_open(s->options, found->name, NULL);
    return m->apply != NULL;
}

bool switch_open(struct switch_session *s, const struct import_options *options)
{
    struct source_master *found = NULL;
    struct source source;
    struct source_info info;
    uint32_t n;

    *s = (struct switch_session){.options = options};
    if (source_open(&source, &options->source) && source_inspect(&source, &info))
        found = source_masters(&source, &info, &n);
    source_close(&source);
    if (found == NULL) return source_report(&source);
    s->is_cluster = info.is_cluster;
    s->masters = calloc(n, sizeof *s->masters);
    check(s->masters != NULL);

    bool good = link_open(&s->link, &options->target, CALL_TIMEOUT_MS);
    if (!good) problem("%s", s->link.error);
    link_close(&s->link);
    for (uint32_t i = 0; good && i < n; i++)
        good = open_master(s, &found[i]);
    free(found);
    return good && switch_read_sources(s) && switch_read_positions(s);
}

void switch_close(struct switch_session *s)
{
    for (uint32_t i = 0; i < s->n_masters; i++) {
        source_close(&s->masters[i].source);
        if (s->masters[i].apply != NULL) apply_close(s->masters[i].apply);
    }
    free(s->masters);
}

/* ---- reading the state ---- */

bool switch_read_sources(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (!source_read_info(&m->source, &m->info)) return source_report(&m->source);
    return true;
}

bool switch_read_positions(struct switch_session *s)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (!sennit_replied(m, apply_read(m->apply, &m->position))) return false;
    return true;
}

const struct switch_master *switch_find_lagging(const struct switch_session *s)
{
    for (const struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (m->position.phase < PHASE_FOLLOWING || strcmp(m->position.id, m->info.id) != 0 ||
            m->position.offset < m->info.offset)
            return m;
    return NULL;
}

bool switch_is_replica_of_sennit(const struct switch_session *s, const struct switch_master *m)
{
    const struct endpoint *master = &m->info.master;

    if (s->is_cluster || !m->info.is_replica) return false;
    for (uint32_t i = 0; i < s->link.n_servers; i++)
        if (master->port == s->link.servers[i].port &&
            strcmp(master->host, s->link.servers[i].host) == 0)
            return true;
    return master->port == 0;
}

/* ---- changing the source ---- */

/* Returns the address for REPLICAOF. The link lists the address of --server first, so the
 * search runs backwards, to prefer an address that a server announces. */
static struct endpoint sennit_address(const struct switch_session *s)
{
    const bool is_local = endpoint_is_loopback(&s->options->source.server);

    for (uint32_t i = s->link.n_servers; i-- > 0;) {
        const struct endpoint *e = &s->link.servers[i];
        if (e->port != 0 && (is_local || !endpoint_is_loopback(e))) return *e;
    }
    /* On the source's machine, sennit's loopback address could belong to another Redis,
     * whose data would then replace the source's data. Nothing listens on port 0. */
    return (struct endpoint){.host = "127.0.0.1", .port = 0};
}

static bool pause_for(struct switch_session *s, const char *ms)
{
    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++)
        if (SOURCE_CALL(&m->source, "CLIENT", "PAUSE", ms, "WRITE") == NULL)
            return source_report(&m->source);
    return true;
}

bool switch_pause(struct switch_session *s)
{
    return pause_for(s, PAUSE_MS);
}

bool switch_unpause(struct switch_session *s)
{
    bool good = true;

    for (struct switch_master *m = s->masters; m < s->masters + s->n_masters; m++) {
        if (SOURCE_CALL(&m->source, "CLIENT", "UNPAUSE") != NULL) continue;
        if (s->is_cluster) {
            good = source_report(&m->source);
            continue;
        }
        struct source again;
        if (!source_open(&again, &m->source.target) ||
            SOURCE_CALL(&again, "CLIENT", "UNPAUSE") == NULL)
            good = source_report(&again);
        source_close(&again);
    }
    return good;
}

bool switch_freeze(struct switch_session *s)
{
    const struct endpoint address = sennit_address(s);
    struct source *source = &s->masters->source;
    char port[8];

    if (s->is_cluster) return pause_for(s, TEN_YEARS_MS);
    snprintf(port, sizeof port, "%u", (unsigned)address.port);
    return SOURCE_CALL(source, "REPLICAOF", address.host, port) != NULL || source_report(source);
}

bool switch_unfreeze(struct switch_session *s)
{
    struct switch_master *m = s->masters;

    if (s->is_cluster) return switch_unpause(s);
    const bool good = m->source.is_open && switch_read_sources(s) &&
                      (!m->info.is_replica ||
                       SOURCE_CALL(&m->source, "REPLICAOF", "NO", "ONE") != NULL ||
                       source_report(&m->source));
    return switch_unpause(s) && good;
}

/* ---- changing sennit; all masters share the same keyspaces ---- */

bool switch_promote(struct switch_session *s)
{
    return sennit_replied(s->masters, apply_promote(s->masters->apply));
}

bool switch_demote(struct switch_session *s)
{
    return sennit_replied(s->masters, apply_demote(s->masters->apply));
}

bool switch_was_written(struct switch_session *s, bool *written)
{
    return sennit_replied(s->masters, apply_was_written(s->masters->apply, written));
}
