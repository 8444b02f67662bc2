/* SPDX-License-Identifier: Apache-2.0 */
/* Plans that measure large clusters. See scale/scale.h. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
#define SCALE(name_, machines_, zones_, shards_)                                                   \
    {                                                                                              \
        .name = name_,                                                                             \
        .about = #machines_ " servers and " #shards_ " shards in " #zones_ " zones: "              \
                 "idle traffic, a rolling restart, a lost server and a lost zone",                 \
        .machines = machines_, .shards = 1, .scale = {zones_, shards_},                            \
        .net_min_us = 100, .net_max_us = 300, .sync_min_us = 500, .sync_max_us = 2000,             \
        .measures_speed = true, .workload = &workload_scale,                                       \
    }

static const struct plan plans[] = {
    SCALE("scale-16", 16, 8, 256),
    SCALE("scale-32", 32, 8, 1024),
    SCALE("scale-128", 128, 8, 4096),
    SCALE("scale-512", 512, 8, 16384),
};
/* clang-format on */
const struct plan_table scale_plans = PLAN_TABLE(plans);
