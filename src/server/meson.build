core_sources += files(
    'access_reports.c',
    'evict_balance.c',
    'evict_memory.c',
    'lost_disk.c',
    'multi_budget.c',
    'recover.c',
    'dropped_groups.c',
    'role_log.c',
    'server.c',
    'stage.c',
    'start.c',
    'stop.c',
)
