core_sources += files(
    'acl_log.c',
    'audit.c',
    'config.c',
    'context.c',
    'event_log.c',
    'keyspace_stats.c',
    'latency.c',
    'notice.c',
    'out_of_space.c',
    'output_limits.c',
    'password.c',
    'redact.c',
    'setting.c',
    'shell_command.c',
    'replica_tombstone.c',
    'users.c',
)

id_headers += custom_target('setting_ids',
    output: 'setting_ids.inc',
    command: [table_ids, 'setting_ids'],
    capture: true,
)
