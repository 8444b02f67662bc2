core_sources += files(
    'compute.c',
    'doubt.c',
    'move.c',
    'plan.c',
    'streams.c',
    'take.c',
    'transact.c',
)
