core_sources += files(
    'acl_log.c',
    'config.c',
    'context.c',
    'event_log.c',
    'keyspace_stats.c',
    'latency.c',
    'log_repeats.c',
    'out_of_space.c',
    'output_limits.c',
    'password.c',
    'setting.c',
    'tombstone.c',
)
