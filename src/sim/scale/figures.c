/* SPDX-License-Identifier: Apache-2.0 */
/* Records the measurements (figures) of a large-cluster test. See figures.h. */
#include "sim/scale/figures.h"

#include <inttypes.h>
#include <stdio.h>

#include "peer/keepalive.h"
#include "sim/ci.h"

static const struct figure_spec {
    const char *text;
    uint64_t constant, per_server, per_1000_shards;
} figure_specs[FIGURE_END] = {
#define FIGURE(name, text, constant, per_server, per_1000_shards)                                  \
    {text, constant, per_server, per_1000_shards},
    SCALE_FIGURES
#undef FIGURE
};

/* Returns what keepalives add to a figure. Every server forwards a request to the meta leader at
 * its start. In a small cluster, the server then asks that leader for keepalives for a minute. */
static uint64_t keepalive_allowance(const struct plan *plan, enum figure figure)
{
    enum { KEEPALIVES_PER_SECOND = 10, KEEPALIVE_BYTES = 48 };
    const uint64_t sends = plan->machines <= FORWARDING_SERVERS_MAX
                               ? KEEPALIVES_PER_SECOND * plan->machines
                               : 0;

    if (figure == FIGURE_leader_sends) return sends;
    return figure == FIGURE_leader_bytes ? sends * KEEPALIVE_BYTES : 0;
}

static void check_figure_limit(const struct figures *f, enum figure figure)
{
    const struct plan *plan = f->world->plan;
    const struct figure_spec *spec = &figure_specs[figure];
    const uint64_t limit = spec->constant + spec->per_server * plan->machines +
                           spec->per_1000_shards * plan->scale.shards / 1000 +
                           keepalive_allowance(plan, figure);

    if (f->values[figure] > limit)
        world_fail(f->world, "%s: %" PRIu64 ", but the limit is %" PRIu64 " (SC4)", spec->text,
                   f->values[figure], limit);
}

void figure_record(struct figures *f, enum figure figure, uint64_t value)
{
    struct world *w = f->world;
    const char *name = figure_specs[figure].text;
    char *text = w->report.text;
    const size_t len = strlen(text);

    f->values[figure] = value;
    snprintf(text + len, sizeof w->report.text - len, "%10" PRIu64 "  %s\n", value, name);
    world_log(w, "==== %s: %" PRIu64, name, value);
    if (!ci_plan_is_long(w->plan))
        check_figure_limit(f, figure);
    else if (!w->verbose) /* Print each measurement to show a long run's progress. */
        fprintf(stderr, "%s at %.1f s: %s: %" PRIu64 "\n", w->plan->name,
                (double)w->time.now_ns / 1e9, name, value);
}

void figures_check_limits(const struct figures *f)
{
    for (uint32_t i = 0; i < FIGURE_END; i++)
        check_figure_limit(f, (enum figure)i);
}
