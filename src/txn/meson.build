core_sources += files(
    'attempt.c',
    'compute.c',
    'in_doubt.c',
    'move.c',
    'plan.c',
    'reserve.c',
    'round.c',
    'streams.c',
    'pop.c',
    'coordinator.c',
)
