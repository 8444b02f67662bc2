core_sources += files(
    'compute.c',
    'in_doubt.c',
    'move.c',
    'plan.c',
    'reserve.c',
    'streams.c',
    'take.c',
    'transact.c',
)
