core_sources += files(
    '../shard/txn/reservation.c',
    'compute.c',
    'in_doubt.c',
    'move.c',
    'plan.c',
    'reserve.c',
    'streams.c',
    'take.c',
    'transact.c',
)
